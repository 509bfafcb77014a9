//! A connection as its calls see it, on whichever task they run.
//!
//! Invariant
//!   T1  Who leaves the connection something to send wakes its task, unless that runs: then it looks before it waits.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body::Frame;
use parking_lot::Mutex;
use store_http2::{Code, Connection, Field, Gone, Head, Sealed, StreamId, Ticket};
use tonic::Status;

/// A connection that is shared.
#[derive(Clone)]
pub(super) struct Link(Arc<Mutex<Linked>>);

struct Linked {
    connection: Connection,
    /// The task with the socket, while it waits.
    task: Option<Waker>,
}

/// Where a request is answered. Dropped before the answer's end, it is reset.
pub(super) struct Stream {
    link: Link,
    ticket: Ticket,
}

/// A request's body, taken as fast as it is read.
pub(super) struct Incoming {
    link: Link,
    id: StreamId,
    has_ended: bool,
}

impl Link {
    pub(super) fn new(connection: Connection) -> Self {
        Self(Arc::new(Mutex::new(Linked { connection, task: None })))
    }

    /// T1.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Connection) -> T) -> T {
        let mut linked = self.0.lock();
        let Linked { connection, task } = &mut *linked;
        let done = work(connection);
        let task = task.take_if(|_| connection.has_output());
        drop(linked);
        if let Some(task) = task {
            task.wake();
        }
        done
    }

    /// The task runs.
    pub(super) fn attend(&self) {
        self.0.lock().task = None;
    }

    /// The task waits from now on, unless it has work; returns whether it does wait.
    pub(super) fn leave_unless(&self, has_work: impl FnOnce(&Connection) -> bool, task: &Waker) -> bool {
        let mut linked = self.0.lock();
        linked.task = (!has_work(&linked.connection)).then(|| task.clone());
        linked.task.is_some()
    }

    pub(super) fn accept(&self) -> Option<(Stream, Head)> {
        self.with(Connection::accept).map(|(ticket, head)| (Stream { link: self.clone(), ticket }, head))
    }
}

impl Stream {
    /// For one reader.
    pub(super) fn body(&self) -> Incoming {
        Incoming { link: self.link.clone(), id: self.ticket.id, has_ended: false }
    }

    /// Ready once the client has given up.
    pub(super) fn gone(&self) -> impl Future<Output = Gone> {
        poll_fn(|cx| self.link.with(|connection| connection.poll_gone(self.ticket.id, cx.waker())))
    }

    pub(super) fn send_headers<'a>(&self, fields: impl IntoIterator<Item = Field<'a>>, is_end: bool) {
        self.link.with(|connection| connection.send_headers(self.ticket.id, fields, is_end));
    }

    /// Ready once the client has room for all of it. Who doesn't wait for that can only reset the stream.
    pub(super) fn send_data(&self, data: Bytes) -> impl Future<Output = Result<(), Gone>> {
        let mut data = Some(data);
        poll_fn(move |cx| {
            self.link.with(|connection| {
                if let Some(data) = data.take() {
                    connection.send_data(self.ticket.id, data);
                }
                connection.poll_sent(self.ticket.id, cx.waker())
            })
        })
    }

    /// The same of a piece, and a sealed one of this stream behind it.
    pub(super) fn send_sealed(&self, before: Bytes, sealed: Arc<Sealed>) -> impl Future<Output = Result<(), Gone>> {
        self.link.with(|connection| connection.send_sealed(before, sealed));
        poll_fn(|cx| self.link.with(|connection| connection.poll_sent(self.ticket.id, cx.waker())))
    }

    pub(super) fn id(&self) -> StreamId {
        self.ticket.id
    }

    pub(super) fn send_end(&self) {
        self.link.with(|connection| connection.send_end(self.ticket.id));
    }

    pub(super) fn reset(&self, code: Code) {
        self.link.with(|connection| connection.reset(self.ticket.id, code));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.link.with(|connection| connection.finish(&mut self.ticket));
    }
}

impl http_body::Body for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let piece = ready!(self.link.with(|connection| connection.poll_read(self.id, cx.waker())));
        let piece = piece.map_err(|gone| Status::cancelled(gone.to_string()))?;
        self.has_ended = piece.is_last;
        Poll::Ready((!piece.bytes.is_empty()).then(|| Ok(Frame::data(piece.bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}
