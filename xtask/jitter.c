// Holds threads up at random where they meet disks, sockets and each other, so that races show in minutes which a quiet
// machine shows in months. `cargo xtask test --jitter` loads it into a suite and all that the suite starts.
//
// In C, as it takes the place of functions of libc: in Rust every line would be `unsafe`.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// Far below any timeout, so that a test which fails has found a fault: in the program, or in what it takes for granted.
enum { SOCKET_ONE_IN = 10, SOCKET_MICROS = 40000, DISK_ONE_IN = 2, DISK_MICROS = 60000 };

static __thread uint64_t state, awake_until;

static uint64_t micros(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000ull + now.tv_nsec / 1000;
}

// Source: Marsaglia, "Xorshift RNGs".
static uint64_t below(uint64_t bound) {
    if (!state) state = micros() * 0x9e3779b97f4a7c15ull ^ (uintptr_t)&state;
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    return (state >> 8) % bound;
}

// A thread sleeps for a third of its time at most; half of all pauses are short.
static void hold_up(uint64_t one_in, uint64_t most) {
    if (below(one_in) || micros() < awake_until) return;
    int error = errno;
    uint64_t pause = below(below(2) ? most : most / 8);
    usleep(pause);
    awake_until = micros() + 2 * pause;
    errno = error;
}

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

int fsync(int file) {
    REAL(fsync);
    hold_up(DISK_ONE_IN, DISK_MICROS);
    return real(file);
}

int fdatasync(int file) {
    REAL(fdatasync);
    hold_up(DISK_ONE_IN, DISK_MICROS);
    return real(file);
}

ssize_t writev(int file, const struct iovec *pieces, int count) {
    REAL(writev);
    hold_up(SOCKET_ONE_IN, SOCKET_MICROS);
    return real(file, pieces, count);
}

ssize_t send(int file, const void *bytes, size_t length, int flags) {
    REAL(send);
    hold_up(SOCKET_ONE_IN, SOCKET_MICROS);
    return real(file, bytes, length, flags);
}

ssize_t recv(int file, void *bytes, size_t length, int flags) {
    REAL(recv);
    hold_up(SOCKET_ONE_IN, SOCKET_MICROS);
    return real(file, bytes, length, flags);
}

int epoll_wait(int poll, struct epoll_event *events, int most, int timeout) {
    REAL(epoll_wait);
    int ready = real(poll, events, most, timeout);
    hold_up(SOCKET_ONE_IN, SOCKET_MICROS);
    return ready;
}
