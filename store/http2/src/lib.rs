//! The server's side of HTTP/2, as a state machine: bytes in, requests out; answers in, bytes out. Of the [`Client`]'s side
//! there is what the store's load needs.
//!
//! Problem. A put costs the store about as much as its five frames cost a general library, which builds maps of headers both
//!          ways and queues each frame by itself. Such a library also decides alone what etcd's clients need decided otherwise:
//!          how often they may ping, and whether a URL is an `:authority`.
//! Idea.    Frames are read where they lie and written where they leave from. Headers stay bytes until somebody asks for one.
//!
//! Absences: no socket, clock or runtime; no server push, priorities or `CONNECT`; no trailers of requests, which gRPC hasn't.
//! `content-length` isn't held against a body: nothing is passed on to a server that would go by it.
//! Source: RFC 9113; RFC 7541.

mod client;
mod connection;
mod frame;
mod head;
mod hpack;
mod output;
mod pings;
mod window;

pub use client::{Client, Event};
pub use connection::{Connection, Gone, Piece, Settings, Ticket};
pub use frame::{Code, Fault, PREFACE, StreamId};
pub use head::Head;
pub use hpack::Field;
pub use output::{Output, Sealed};
