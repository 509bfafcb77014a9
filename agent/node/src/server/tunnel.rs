//! Streams in a protocol that the runtime speaks, SPDY or the older ones over WebSocket: carried to it byte for byte.
//!
//! Every kubectl forwards ports in SPDY, and those before 1.30 exec in it. So does the runtime's streaming server: there is
//! nothing to translate. Since 1.31 kubectl forwards ports in SPDY within a WebSocket (KEP-4006), which is taken off here.

use axum::body::Body;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{FromRequestParts as _, Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use k8s_cri::v1 as cri;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::sync::CancellationToken;

use super::spdy::{self, SpdyError};
use super::{Refusal, Shared};
use crate::cri::{CriError, POD_NAME, POD_NAMESPACE};

/// SPDY within a WebSocket.
const WITHIN: &str = "SPDY/3.1+portforward.k8s.io";
const FORWARD: &str = "portforward.k8s.io";
const BYTES: usize = 32 << 10;
/// Of one message from a client.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Whether a request offers a protocol over WebSocket.
pub(super) fn offers(headers: &HeaderMap, protocol: &str) -> bool {
    let offered = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|all| all.to_str().ok());
    offered.flat_map(|all| all.split(',')).any(|one| one.trim() == protocol)
}

/// `/portForward/NS/POD`, upgraded.
pub(super) async fn port_forward(
    State(shared): State<Shared>,
    Path((namespace, pod)): Path<(String, String)>,
    Query(query): Query<Vec<(String, String)>>,
    request: Request,
) -> Result<Response, Refusal> {
    let labels = [(POD_NAMESPACE, &namespace), (POD_NAME, &pod)];
    let label_selector = labels.into_iter().map(|(key, value)| (key.to_owned(), value.clone())).collect();
    let ready = cri::PodSandboxStateValue { state: cri::PodSandboxState::SandboxReady as i32 };
    let filter = cri::PodSandboxFilter { state: Some(ready), label_selector, ..Default::default() };
    let list = cri::ListPodSandboxRequest { filter: Some(filter) };
    let found = shared.cri.runtime().list_pod_sandbox(list).await.map_err(CriError::from)?.into_inner().items;
    let Some(sandbox) = found.into_iter().max_by_key(|sandbox| sandbox.created_at) else {
        return Err(Refusal(StatusCode::NOT_FOUND, format!("pod {namespace}/{pod} is not running")));
    };
    // In SPDY each of the client's streams says its port; a WebSocket has two channels for each of these.
    let named = query.iter().filter(|(name, _)| name == "ports" || name == "port").flat_map(|(_, all)| all.split(','));
    let number = |text: &str| {
        text.parse::<u16>().map(i32::from).map_err(|_| Refusal(StatusCode::BAD_REQUEST, format!("{text:?} is no port")))
    };
    let ask =
        cri::PortForwardRequest { pod_sandbox_id: sandbox.id, port: named.map(number).collect::<Result<_, _>>()? };
    let url = shared.cri.runtime().port_forward(ask).await.map_err(CriError::from)?.into_inner().url;
    if offers(request.headers(), WITHIN) {
        unwrap(shared, request, url).await
    } else {
        carry(shared, request, &url).await
    }
}

/// The client's fault stays his: by that he knows to offer another protocol.
fn failed(error: &SpdyError) -> Refusal {
    match error {
        SpdyError::Refused(code) if code.is_client_error() => Refusal(*code, error.to_string()),
        _ => Refusal(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

/// Joins a client and the runtime's server at `url`.
pub(super) async fn carry(shared: Shared, mut request: Request, url: &str) -> Result<Response, Refusal> {
    let Some(client) = request.extensions_mut().remove::<OnUpgrade>() else {
        return Err(Refusal(StatusCode::BAD_REQUEST, "the connection can't be upgraded: use HTTP/1.1".to_owned()));
    };
    let (headers, runtime) = spdy::upgrade(url, request.headers()).await.map_err(|error| failed(&error))?;
    tokio::spawn(until(shared.shutdown, async move {
        join(TokioIo::new(client.await.map_err(std::io::Error::other)?), runtime).await
    }));
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *answer.headers_mut() = headers;
    Ok(answer)
}

/// Carries bytes both ways until the runtime is through. A runtime that no longer listens may still have said something: what it
/// said last is carried too.
async fn join(client: impl AsyncRead + AsyncWrite, runtime: impl AsyncRead + AsyncWrite) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let there = async {
        if let Err(error) = tokio::io::copy(&mut from_client, &mut to_runtime).await {
            tracing::debug!(%error, "the runtime is told no more");
        }
        // It learns that nobody will say more, and ends if that is its end.
        let _ = to_runtime.shutdown().await;
        std::future::pending().await
    };
    let back = async {
        tokio::io::copy(&mut from_runtime, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::select! {
        result = back => result,
        result = there => result,
    }
}

async fn unwrap(shared: Shared, request: Request, url: String) -> Result<Response, Refusal> {
    let (mut parts, _) = request.into_parts();
    let upgrade = match WebSocketUpgrade::from_request_parts(&mut parts, &()).await {
        Ok(upgrade) => upgrade.protocols([WITHIN]).max_message_size(MESSAGE_BYTES_MAX),
        Err(refused) => return Ok(refused.into_response()),
    };
    // Asked before the client is answered: he learns at once if nobody is there.
    let (_, runtime) = spdy::upgrade(&url, &spdy::asking(FORWARD)).await.map_err(|error| failed(&error))?;
    Ok(upgrade.on_upgrade(async move |socket| until(shared.shutdown, unwrapped(socket, runtime)).await))
}

async fn until(shutdown: CancellationToken, joined: impl Future<Output = std::io::Result<()>>) {
    tokio::select! {
        () = shutdown.cancelled() => {}
        result = joined => if let Err(error) = result {
            tracing::debug!(%error, "a tunnel ended");
        }
    }
}

/// Carries what is in a WebSocket's messages, until one side is through.
async fn unwrapped(socket: WebSocket, runtime: TokioIo<Upgraded>) -> std::io::Result<()> {
    let (mut to_client, mut from_client) = socket.split();
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let there = async {
        let mut listens = true;
        while let Some(message) = from_client.next().await {
            match message.map_err(std::io::Error::other)? {
                // As in `join`: what it said last still comes.
                Message::Binary(bytes) if listens => listens = to_runtime.write_all(&bytes).await.is_ok(),
                Message::Close(_) => break,
                _ => {}
            }
        }
        Ok(())
    };
    let back = async {
        let mut read = vec![0; BYTES];
        loop {
            let count = from_runtime.read(&mut read).await?;
            if count == 0 {
                return to_client.close().await.map_err(std::io::Error::other);
            }
            let bytes = read.get(..count).unwrap_or_default().to_vec();
            to_client.send(Message::Binary(bytes.into())).await.map_err(std::io::Error::other)?;
        }
    };
    tokio::select! {
        result = there => result,
        result = back => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_the_runtime_said_last_arrives_though_it_no_longer_listens() {
        let (mut client, ours) = tokio::io::duplex(64);
        let (mut runtime, theirs) = tokio::io::duplex(64);
        client.write_all(b"more").await.expect("taken");
        runtime.write_all(b"last words").await.expect("taken");
        drop(runtime);
        join(ours, theirs).await.expect("carried");
        let mut heard = String::new();
        client.read_to_string(&mut heard).await.expect("read");
        assert_eq!(heard, "last words");
    }
}
