//! What browsers need, and Java's and JavaScript's clients use: watches and logs over a WebSocket, and a token among its protocols.
//!
//! Source: apiserver `pkg/endpoints/handlers/watch.go`, `pkg/authentication/request/websocket`.

use api::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::http::{Body, Call, Upgraded, full};

const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";
const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";
/// A watcher has nothing to say.
const READ_BYTES_MAX: usize = 4096;
/// What a connection that is upgraded counts as, beside its largest message.
const HELD_BYTES: usize = 32 << 10;

/// Makes an `Authorization` header of a token among the protocols, so that it isn't passed on with them.
pub(crate) fn take_token(headers: &mut HeaderMap) {
    if !is_asked(headers) {
        return;
    }
    let (tokens, others): (Vec<_>, Vec<_>) = offered(headers).partition(|one| one.starts_with(TOKEN));
    let Some(token) = tokens.first().and_then(|token| URL_SAFE_NO_PAD.decode(&token[TOKEN.len()..]).ok()) else {
        return;
    };
    if let (Ok(bearer), Ok(others)) = ([b"Bearer ", &token[..]].concat().try_into(), others.join(", ").try_into()) {
        headers.entry(header::AUTHORIZATION).or_insert(bearer);
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    }
}

/// Whether a request asks for a WebSocket.
pub(crate) fn is_asked(headers: &HeaderMap) -> bool {
    crate::outgoing::upgrade(headers).is_some_and(|protocol| protocol.eq_ignore_ascii_case("websocket"))
}

/// The connection, if it does.
pub(crate) fn asked(call: &Call) -> Option<OnUpgrade> {
    call.extensions.get().filter(|_| is_asked(&call.headers)).cloned()
}

/// Sends each frame of a watch as a message: JSON as text, protobuf without its length.
pub(crate) fn watch(
    call: &Call,
    upgrade: OnUpgrade,
    frames: BoxStream<'static, Bytes>,
) -> Result<Response<Body>, Status> {
    let message = |frame: Bytes| {
        if frame.starts_with(b"{") {
            Message::text(String::from_utf8_lossy(&frame).as_ref())
        } else {
            Message::Binary(frame.slice(4..))
        }
    };
    serve(call, upgrade, offered(&call.headers).next(), frames.map(message).boxed())
}

/// Sends a log, behind an empty message that says it has begun. Source: apimachinery `httpstream/wsstream/stream.go`.
pub(crate) fn log(call: &Call, upgrade: OnUpgrade, log: Body) -> Result<Response<Body>, Status> {
    let protocol = offered(&call.headers).find(|one| [BINARY, BASE64].contains(one));
    let message =
        if protocol == Some(BASE64) { |piece| Message::text(STANDARD.encode(piece)) } else { Message::Binary };
    let pieces = tokio_stream::StreamExt::map_while(log.into_data_stream(), Result::ok);
    serve(call, upgrade, protocol, futures::stream::iter([Bytes::new()]).chain(pieces).map(message).boxed())
}

fn offered(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let offered = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|all| all.to_str().ok());
    offered.flat_map(|all| all.split(',')).map(str::trim).filter(|one| !one.is_empty())
}

fn serve(
    call: &Call,
    upgrade: OnUpgrade,
    protocol: Option<&str>,
    messages: BoxStream<'static, Message>,
) -> Result<Response<Body>, Status> {
    let upgraded = Upgraded::default();
    let (held, ended) = (call.account.hold(HELD_BYTES), upgraded.0.clone());
    // A message is copied into a buffer, which stays as large. Who has no room for that is cut off, and may come again.
    let (mut buffer, mut largest) = (call.account.hold(0), 0);
    let messages = messages.take_while(move |message| {
        let more = message.len().saturating_sub(largest);
        largest += more;
        std::future::ready(more == 0 || buffer.grow_alone(2 * more).is_ok())
    });
    tokio::spawn(async move {
        let _open = (ended.drop_guard_ref(), held);
        let Ok(connection) = upgrade.await else { return };
        let bounds = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES_MAX)
            .write_buffer_size(HELD_BYTES / 2)
            .max_frame_size(Some(READ_BYTES_MAX))
            .max_message_size(Some(READ_BYTES_MAX));
        let socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(bounds)).await;
        ended.run_until_cancelled(relay(socket, messages.boxed())).await;
    });
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .extension(upgraded)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, derive_accept_key(call.header(header::SEC_WEBSOCKET_KEY).as_bytes()));
    if let Some(protocol) = protocol {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response.body(full(Bytes::new())).map_err(Status::internal)
}

/// Sends messages until they end, or the client does.
async fn relay(
    mut socket: WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>,
    mut messages: BoxStream<'static, Message>,
) -> tungstenite::Result<()> {
    loop {
        tokio::select! {
            message = messages.next() => match message {
                Some(message) => socket.send(message).await?,
                None => return socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await,
            },
            // Reading notices the end, and answers pings. Nothing more is read until that answer has left: they would pile up.
            heard = socket.try_next() => match heard? {
                Some(_) => socket.flush().await?,
                None => return Ok(()),
            },
        }
    }
}
