//! What browsers need, and Java's and JavaScript's clients use: watches over a WebSocket, and a token among its protocols.
//!
//! Source: apiserver `pkg/endpoints/handlers/watch.go`, `pkg/authentication/request/websocket`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::http::{Body, Call, full};

const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";
/// A watcher has nothing to say.
const READ_BYTES_MAX: usize = 4096;
/// What a connection that is upgraded counts as.
const HELD_BYTES: usize = 32 << 10;

/// Makes an `Authorization` header of a token among the protocols, so that it isn't passed on with them.
pub(crate) fn take_token(headers: &mut HeaderMap) {
    let offered = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|all| all.to_str().ok());
    let (tokens, others): (Vec<_>, Vec<_>) =
        offered.flat_map(|all| all.split(',')).map(str::trim).partition(|one| one.starts_with(TOKEN));
    let Some(token) = tokens.first().and_then(|token| URL_SAFE_NO_PAD.decode(&token[TOKEN.len()..]).ok()) else {
        return;
    };
    if let (Ok(bearer), Ok(others)) = ([b"Bearer ", &token[..]].concat().try_into(), others.join(", ").try_into()) {
        headers.entry(header::AUTHORIZATION).or_insert(bearer);
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    }
}

/// The connection, if the request asks for a WebSocket.
pub(crate) fn asked(call: &Call) -> Option<OnUpgrade> {
    call.extensions.get().filter(|_| call.header(header::UPGRADE).eq_ignore_ascii_case("websocket")).cloned()
}

/// Sends each frame of a watch as a message: JSON as text, protobuf without its length.
pub(crate) fn serve(
    call: &Call,
    upgrade: OnUpgrade,
    frames: BoxStream<'static, Bytes>,
) -> http::Result<Response<Body>> {
    let held = call.account.hold(HELD_BYTES);
    tokio::spawn(async move {
        let (Ok(connection), _held) = (upgrade.await, held) else { return };
        let bounds = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES_MAX)
            .max_frame_size(Some(READ_BYTES_MAX))
            .max_message_size(Some(READ_BYTES_MAX));
        let (out, heard) =
            WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(bounds)).await.split();
        let message = |frame: Bytes| {
            Ok(if frame.starts_with(b"{") {
                Message::Text(frame.try_into()?)
            } else {
                Message::Binary(frame.slice(4..))
            })
        };
        // Reading answers pings, and notices the end.
        tokio::select! {
            _ = frames.map(message).forward(out) => {}
            _ = heard.try_for_each(async |_| Ok(())) => {}
        }
    });
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, derive_accept_key(call.header(header::SEC_WEBSOCKET_KEY).as_bytes()));
    if let Some(protocol) = call.header(header::SEC_WEBSOCKET_PROTOCOL).split(',').find(|protocol| !protocol.is_empty())
    {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response.body(full(Bytes::new()))
}
