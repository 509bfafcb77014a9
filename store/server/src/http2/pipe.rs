//! A pipe through which a socket is lent pages, instead of being given copies.
//!
//! Packets refer to these pages until the client has them, long after the call that sent them. So only pages go this way that are
//! never written again, but unmapped: those of [`repeats`](super::repeats), and the pipe's own copies of what is between them.
//!
//! Invariants
//!   V1  What is in a pipe is the beginning of its socket's output. Only an empty one goes to another socket.
//!   V2  Bytes that were lent are never written again.
//! Source: vmsplice(2), splice(2).

use std::io::{self, IoSlice, PipeReader, PipeWriter};
use std::os::fd::AsFd;

use memmap2::MmapMut;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, SpliceFFlags, fcntl, splice, vmsplice};
use parking_lot::Mutex;
use store_http2::Output;
use tokio::sync::{Semaphore, SemaphorePermit};

/// More than a connection transmits at once; each small piece counts as a page.
const PIPE_BYTES: i32 = 512 << 10;
/// Pieces that are lent at once.
const PIECES_MAX: usize = 32;
/// What isn't sealed is copied to go along, up to this length.
const SMALL_BYTES_MAX: usize = 2 << 10;
const COPIES_BYTES: usize = 8 * SMALL_BYTES_MAX;
/// Empty pipes that are kept: they count toward what a user's may have together.
const EMPTY_MAX: usize = 16;

/// A process's room for pipes. Sockets that stall may hold all of it; who finds none writes.
static ROOM: Semaphore = Semaphore::const_new(64);
static EMPTY: Mutex<Vec<Pipe>> = Mutex::new(Vec::new());

pub(super) struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    /// Bytes that are in it.
    held: usize,
    /// Small pieces, one behind the other up to `copied` (V2).
    copies: MmapMut,
    copied: usize,
    _room: SemaphorePermit<'static>,
}

impl Pipe {
    /// One with the beginning of an output in it; `None` if that is to be written.
    pub(super) fn with(output: &Output) -> Option<Self> {
        let (_, is_sealed) = output.pieces().find(|(piece, is_sealed)| *is_sealed || piece.len() > SMALL_BYTES_MAX)?;
        if !is_sealed {
            return None;
        }
        let empty = EMPTY.lock().pop();
        let pipe = empty.map(Ok).or_else(|| ROOM.try_acquire().ok().map(Self::new))?;
        pipe.and_then(|pipe| pipe.filled(output)).inspect_err(note_failure).ok()
    }

    fn new(room: SemaphorePermit<'static>) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        // It moves nothing. Where it is forbidden, that must come out before a connection's bytes are in here.
        splice(&reader, None, &writer, None, 0, SpliceFFlags::SPLICE_F_NONBLOCK)?;
        // It may be refused; a narrow one works too.
        let _ = fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
        Ok(Self { reader, writer, held: 0, copies: MmapMut::map_anon(COPIES_BYTES)?, copied: 0, _room: room })
    }

    fn filled(mut self, output: &Output) -> io::Result<Self> {
        if self.copied + SMALL_BYTES_MAX > COPIES_BYTES {
            (self.copies, self.copied) = (MmapMut::map_anon(COPIES_BYTES)?, 0);
        }
        let (mut free, mut lent) = (&mut self.copies[self.copied..][..SMALL_BYTES_MAX], Vec::with_capacity(PIECES_MAX));
        for (piece, is_sealed) in output.pieces().take(PIECES_MAX) {
            if is_sealed {
                lent.push(IoSlice::new(piece));
                continue;
            }
            let Some(copy) = free.split_off_mut(..piece.len()) else { break };
            copy.copy_from_slice(piece);
            self.copied += piece.len();
            lent.push(IoSlice::new(copy));
        }
        self.held = vmsplice(&self.writer, &lent, SpliceFFlags::SPLICE_F_NONBLOCK)?;
        Ok(self)
    }

    /// Hands on as much as a socket takes, and says how much that was.
    pub(super) fn pour(&mut self, socket: impl AsFd) -> io::Result<usize> {
        let poured = splice(&self.reader, None, socket, None, self.held, SpliceFFlags::SPLICE_F_NONBLOCK)?;
        self.held -= poured;
        Ok(poured)
    }

    /// Itself while something is in it; else it is left to others (V1).
    pub(super) fn unless_empty(self) -> Option<Self> {
        if self.held > 0 {
            return Some(self);
        }
        let mut empty = EMPTY.lock();
        if empty.len() < EMPTY_MAX {
            empty.push(self);
        }
        None
    }
}

/// Some containers forbid `vmsplice` or `splice`: there they aren't tried again.
fn note_failure(error: &io::Error) {
    if matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EPERM | Errno::ENOSYS)) {
        tracing::info!(%error, "sockets can't be lent pages here: events are copied for each watcher");
        ROOM.close();
    } else {
        tracing::debug!(%error, "no pipe for events: they are copied");
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::sync::Arc;

    use bytes::Buf as _;
    use store_http2::Connection;

    use super::super::repeats::seal;
    use super::super::repeats::tests::asked;
    use super::*;

    /// V2. Another pipe holds the pages, as packets would.
    #[test]
    fn what_was_lent_stays_as_it_was_while_more_is() {
        let (_, link, stream) = asked();
        let (mut reader, writer) = io::pipe().expect("a pipe");
        fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES)).expect("room");
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        for number in 0..30 {
            let sealed = Arc::new(seal(stream.id(), &vec![number; 100].into()).expect("memory"));
            link.with(|connection| connection.send_sealed(vec![!number; 1500].into(), sealed));
            let mut output = link.with(Connection::transmit);
            let mut pipe = Pipe::with(&output).expect("a pipe");
            assert_eq!(pipe.pour(&writer).expect("poured"), output.remaining());
            assert!(pipe.unless_empty().is_none());
            sent.extend(output.copy_to_bytes(output.remaining()));
        }
        drop(writer);
        reader.read_to_end(&mut received).expect("read");
        assert!(received == sent);
    }
}
