//! A client's WebSocket, and what he can make the agent hold by it.
//!
//! Problem. Whoever has a pod may open thousands of streams to it. The agent's memory is no pod's, and the kernel kills all of them first.
//! Idea.    A message is held whole, and kubectl's have 32 KiB. So all streams may send small ones, and few large ones.
//!
//! Bounds: of a stream, [`SMALL_BYTES_MAX`] that are no message yet, and [`UNSENT_BYTES_MAX`]; [`MESSAGE_BYTES_MAX`] for
//! [`LARGE_STREAMS_MAX`] streams of a node.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, Join, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Refusal, Shared};

/// As in Go's `x/net/websocket`: libraries send whatever they are given as one message.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Node's streams of files come in messages of 64 KiB.
const SMALL_BYTES_MAX: usize = 128 << 10;
const LARGE_STREAMS_MAX: usize = 8;
/// Twice the largest message that a client is sent. Beyond it only his last ping is answered (RFC 6455 §5.5.3).
const UNSENT_BYTES_MAX: usize = 64 << 10;
const READ_BYTES: usize = 32 << 10;
/// The head of a client's ping or pong, with its mask. Source: RFC 6455 §5.2.
const CONTROL_HEAD_BYTES: usize = 6;
/// How long a client may take to read the rest and hang up: megabytes may lie in the kernels' buffers.
pub(super) const GOODBYE_MAX: Duration = Duration::from_secs(60);

/// Not axum's, which keeps its connection to itself.
type WebSocket = WebSocketStream<Join<Metered, Pin<Box<dyn AsyncWrite + Send>>>>;
pub(super) type ToClient = SplitSink<WebSocket, Message>;

/// What a client says.
pub(super) struct FromClient {
    messages: SplitStream<WebSocket>,
    unfinished: Arc<AtomicUsize>,
}

/// The places of a node's streams that have large messages. A stream keeps its place to its end, as it does its buffer.
#[derive(Clone)]
pub(crate) struct Places(Arc<Semaphore>);

/// Why a client's message isn't taken, in words for him.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct TooLarge(String);

/// Reads on in a large message only with a place for it.
pub(super) struct Metered {
    reader: Pin<Box<dyn AsyncRead + Send>>,
    /// Bytes that were read since the last message.
    unfinished: Arc<AtomicUsize>,
    places: Places,
    place: Option<OwnedSemaphorePermit>,
}

/// Answers a request for a WebSocket in `protocol`, which is then served until the agent ends.
pub(super) fn accept<Served: Future<Output = ()> + Send>(
    shared: Shared,
    request: Request,
    protocol: &'static str,
    serve: impl FnOnce(ToClient, FromClient) -> Served + Send + 'static,
) -> Result<Response, Refusal> {
    let refused = |error| Refusal(StatusCode::BAD_REQUEST, format!("this asks for no WebSocket: {error}"));
    let mut switched = create_response_with_body(&request, Body::empty).map_err(refused)?;
    switched.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(shared.shutdown.run_until_cancelled_owned(async move {
        // He may have gone before he was answered.
        let Ok(connection) = upgrade.await else { return };
        let (to_client, from_client) = halves(TokioIo::new(connection), shared.places).await;
        serve(to_client, from_client).await;
    }));
    Ok(switched)
}

async fn halves(connection: impl AsyncRead + AsyncWrite + Send + 'static, places: Places) -> (ToClient, FromClient) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
        .write_buffer_size(0)
        .max_write_buffer_size(UNSENT_BYTES_MAX);
    let ((reader, writer), unfinished) = (tokio::io::split(connection), Arc::<AtomicUsize>::default());
    let reader = Metered { reader: Box::pin(reader), unfinished: unfinished.clone(), places, place: None };
    let connection = tokio::io::join(reader, Box::pin(writer) as _);
    let (to_client, messages) = WebSocket::from_raw_socket(connection, Role::Server, Some(config)).await.split();
    (to_client, FromClient { messages, unfinished })
}

/// Sends a message, once the answers to his pings have left it room.
pub(super) async fn send(to_client: &mut ToClient, message: Message) -> Result<(), Error> {
    to_client.flush().await?;
    to_client.send(message).await
}

/// Closes this half of the connection, and reads until the client has closed his. One who waits for his socket, not for what TLS has read
/// ahead, sees no goodbye before that.
pub(super) async fn part(to_client: ToClient, from_client: FromClient) {
    // They are halves of one.
    let Ok(socket) = to_client.reunite(from_client.messages) else { return };
    let (Metered { mut reader, place, .. }, mut writer) = socket.into_inner().into_inner();
    drop(place);
    let parted = async {
        writer.shutdown().await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    // He may be gone already.
    let _ = tokio::time::timeout(GOODBYE_MAX, parted).await;
}

impl FromClient {
    /// His next message; `None` if he has said goodbye, or is gone. Pings are answered meanwhile, and a goodbye by the next call.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, TooLarge> {
        loop {
            match self.messages.next().await {
                // These may stand between the frames of a message.
                Some(Ok(Message::Ping(bytes) | Message::Pong(bytes))) => {
                    let unfinished = self.unfinished.load(Ordering::Relaxed);
                    self.unfinished
                        .store(unfinished.saturating_sub(CONTROL_HEAD_BYTES + bytes.len()), Ordering::Relaxed);
                }
                Some(Err(Error::Capacity(why))) => return Err(TooLarge(why.to_string())),
                Some(Err(Error::Io(why))) if why.kind() == io::ErrorKind::QuotaExceeded => {
                    return Err(TooLarge(why.to_string()));
                }
                None | Some(Ok(Message::Close(_)) | Err(_)) => return Ok(None),
                Some(Ok(message)) => {
                    self.unfinished.store(0, Ordering::Relaxed);
                    return Ok(Some(message.into_data()));
                }
            }
        }
    }
}

impl Default for Places {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LARGE_STREAMS_MAX)))
    }
}

impl AsyncRead for Metered {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.place.is_none() && self.unfinished.load(Ordering::Relaxed) > SMALL_BYTES_MAX {
            let place = self.places.0.clone().try_acquire_owned().map_err(|_| {
                let kib = SMALL_BYTES_MAX >> 10;
                let why = format!(
                    "{LARGE_STREAMS_MAX} other streams to this node have messages above {kib} KiB: send smaller ones"
                );
                io::Error::new(io::ErrorKind::QuotaExceeded, why)
            })?;
            self.place = Some(place);
        }
        let before = into.filled().len();
        ready!(self.reader.as_mut().poll_read(context, into))?;
        self.unfinished.fetch_add(into.filled().len() - before, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::DuplexStream;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;
    use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

    use super::*;

    type Stream = (WebSocketStream<DuplexStream>, ToClient, FromClient);

    async fn open(places: &Places) -> Stream {
        let (his, ours) = tokio::io::duplex(4096);
        let (to_client, from_client) = halves(ours, places.clone()).await;
        (WebSocketStream::from_raw_socket(his, Role::Client, None).await, to_client, from_client)
    }

    /// The length of the first message that the agent makes of these frames.
    async fn heard((client, _, from_client): &mut Stream, frames: Vec<Message>) -> Result<usize, TooLarge> {
        let saying = async {
            client.send_all(&mut futures::stream::iter(frames).map(Ok)).await.expect("sent");
            std::future::pending().await
        };
        tokio::select! {
            heard = from_client.next() => Ok(heard?.expect("a message").len()),
            never = saying => never,
        }
    }

    fn message(bytes: usize) -> Vec<Message> {
        vec![Message::binary(vec![0; bytes])]
    }

    #[tokio::test]
    async fn few_streams_may_have_large_messages_and_all_small_ones() {
        let (places, mut large) = (Places::default(), Vec::new());
        for _ in 0..LARGE_STREAMS_MAX {
            let mut stream = open(&places).await;
            assert_eq!(heard(&mut stream, message(1 << 20)).await.expect("a place"), 1 << 20);
            large.push(stream);
        }
        let mut late = open(&places).await;
        for _ in 0..10 {
            assert_eq!(heard(&mut late, message(100_000)).await.expect("small"), 100_000);
        }
        let refused = heard(&mut late, message(1 << 20)).await.expect_err("no place");
        assert_eq!(refused.to_string(), "8 other streams to this node have messages above 128 KiB: send smaller ones");

        // Nor does one get in by pieces, with pings between.
        let piece =
            |kind| [Message::Frame(Frame::message(vec![0; 1000], OpCode::Data(kind), false)), Message::Ping("".into())];
        let pieces = [Data::Binary].into_iter().chain([Data::Continue; 200]).flat_map(piece).chain(message(1));
        heard(&mut open(&places).await, pieces.collect()).await.expect_err("no place");

        large.pop();
        assert_eq!(heard(&mut open(&places).await, message(1 << 20)).await.expect("a place"), 1 << 20);
    }

    #[tokio::test]
    async fn pongs_do_not_pile_up_for_who_does_not_read() {
        // Pings make no large message either.
        let mut stream = open(&Places(Arc::new(Semaphore::new(0)))).await;
        let pings = [vec![Message::Ping(vec![0; 125].into()); 10_000], message(1)].concat();
        assert_eq!(heard(&mut stream, pings).await.expect("small"), 1);
        let (client, mut to_client, _from_client) = stream;
        let pongs = client.take_while(|heard| std::future::ready(matches!(heard, Ok(Message::Pong(_))))).count();
        let (ended, pongs) = tokio::join!(send(&mut to_client, Message::binary(vec![0; 32 << 10])), pongs);
        ended.expect("sent");
        assert!((1..2 * UNSENT_BYTES_MAX / 125).contains(&pongs), "{pongs}");
    }
}
