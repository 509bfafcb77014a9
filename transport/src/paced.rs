//! Connections that are read in turns.
//!
//! Problem. Much of HTTP/2 never becomes a request: pings, updates of windows, frames of unknown types. Each takes a moment, and
//!          nobody need prove who he is for them. Behind 200 connections full of these every other task waited for seconds.
//! Idea.    Whatever the bytes mean, after each few of them a connection waits for a turn, and a round of the runtime has few.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, Join, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

const TURNS_A_ROUND: usize = 4;
const BYTES_A_TURN: usize = 16 << 10;
/// What a read counts as at least: to be woken for it costs as much.
const BYTES_A_READ: usize = 512;

/// A connection that is read in turns.
pub type Paced = Join<Reader, OwnedWriteHalf>;

/// What some connections share; its clones are the same.
#[derive(Clone)]
pub struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TURNS_A_ROUND)))
    }
}

impl Turns {
    async fn take(self) {
        // It is never closed.
        let _taken = self.0.acquire().await;
        // This has the runtime ask the kernel for news of everybody else; a busy one does that by itself only after 61 tasks.
        tokio::task::yield_now().await;
    }
}

/// `turns` is asked each time: whose a connection is may come out later.
pub fn pace(stream: TcpStream, turns: impl Fn() -> Turns + Send + Sync + 'static) -> Paced {
    let (socket, writer) = stream.into_split();
    tokio::io::join(Reader { socket, turns: Box::new(turns), bytes: 0, waiting: None }, writer)
}

/// The half of it that waits.
pub struct Reader {
    socket: OwnedReadHalf,
    turns: Box<dyn Fn() -> Turns + Send + Sync>,
    /// Since its last turn.
    bytes: usize,
    /// A task, as the reader may not be polled for long, and the other connections would wait behind it.
    waiting: Option<JoinHandle<()>>,
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let Self { socket, turns, bytes, waiting } = self.get_mut();
        if *bytes >= BYTES_A_TURN {
            let taken = ready!(Pin::new(waiting.get_or_insert_with(|| tokio::spawn(turns().take()))).poll(context));
            (*bytes, *waiting) = (0, None);
            taken?;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(socket).poll_read(context, buffer))?;
        *bytes += BYTES_A_READ.max(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connections_that_are_not_read_on_keep_no_other_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (turns, mut all, mut bytes) = (Turns::default(), Vec::new(), [0; BYTES_A_TURN]);
        for _ in 0..3 * TURNS_A_ROUND {
            let mut client = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("room");
            client.write_all(&[0; BYTES_A_TURN + 1]).await.expect("sent");
            let turns = turns.clone();
            let mut served = pace(listener.accept().await.expect("a client").0, move || turns.clone());
            served.read_exact(&mut bytes).await.expect("as much");
            all.push(served);
        }
        for served in &mut all {
            let has_read = poll_fn(|context| Poll::Ready(pin!(served.read_u8()).poll(context).is_ready())).await;
            assert!(!has_read, "it waits for its turn");
        }
        let last = all.last_mut().expect("some").read_u8();
        assert!(matches!(tokio::time::timeout(Duration::from_secs(60), last).await, Ok(Ok(0))));
    }
}
