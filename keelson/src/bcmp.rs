//! Equality of bytes, without the price that glibc has for empty ones.
//!
//! Problem. Kubernetes calls its core group, and much else, `""`: a read compares twenty empty texts, a pod's creation eighty. Rust gives
//!          them the address 1, and leaves `==` to `bcmp`. With AVX-512 glibc's loads from there under an empty mask, and the processor
//!          takes 130 ns instead of 2 to find that this is no fault.
//! Idea.    The program has a `bcmp` of its own, which the linker prefers.

use std::ffi::{c_int, c_void};

/// Zero if so many bytes are the same at both places.
///
/// # Safety
/// They can be read there.
#[allow(unsafe_code, reason = "it stands in the place of a function of C")]
#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(one: *const c_void, other: *const c_void, bytes: usize) -> c_int {
    // SAFETY: `memcmp` asks the same of its caller. Its whole result is used, or the compiler would make a call of `bcmp` of it.
    if bytes == 0 { 0 } else { unsafe { libc::memcmp(one, other, bytes) } }
}
