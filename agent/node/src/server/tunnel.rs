//! Streams in a protocol that the runtime speaks, SPDY or the older ones over WebSocket: carried to it byte for byte.
//!
//! Every kubectl forwards ports in SPDY, and those before 1.30 exec in it. So does the runtime's streaming server: there is
//! nothing to translate. Since 1.31 kubectl forwards ports in SPDY within a WebSocket (KEP-4006), which is taken off here.

use std::pin::pin;

use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use futures::SinkExt as _;
use futures::future::{self, Either};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use k8s_cri::v1 as cri;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::Message;

use super::socket::{self, FromClient, GOODBYE_MAX, ToClient, send};
use super::spdy::{self, SpdyError};
use super::{Refusal, Shared};
use crate::cri::{CriError, POD_NAME, POD_NAMESPACE};

/// SPDY within a WebSocket.
const WITHIN: &str = "SPDY/3.1+portforward.k8s.io";
const FORWARD: &str = "portforward.k8s.io";
const BYTES: usize = 32 << 10;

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
    let joined = async move { join(TokioIo::new(client.await.map_err(std::io::Error::other)?), runtime).await };
    tokio::spawn(shared.shutdown.run_until_cancelled_owned(async { tell_end(joined.await) }));
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *answer.headers_mut() = headers;
    Ok(answer)
}

/// Carries bytes both ways until the runtime is through. A runtime that no longer listens may still have said something: what it
/// said last is carried too. The client is listened to until he hangs up, or his connection would be reset, and he would lose what he
/// hasn't read yet.
async fn join(client: impl AsyncRead + AsyncWrite, runtime: impl AsyncRead + AsyncWrite) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let there = async {
        if let Err(error) = tokio::io::copy(&mut from_client, &mut to_runtime).await {
            tracing::debug!(%error, "the runtime is told no more");
        }
        // It learns that nobody will say more, and ends if that is its end.
        let _ = to_runtime.shutdown().await;
        // Nor does it matter how he goes.
        let _ = tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await;
    };
    let back = async {
        let carried = tokio::io::copy(&mut from_runtime, &mut to_client).await;
        to_client.shutdown().await.and(carried.map(drop))
    };
    match future::select(pin!(there), pin!(back)).await {
        Either::Left(((), back)) => back.await,
        Either::Right((carried, there)) => tokio::time::timeout(GOODBYE_MAX, there).await.map(|()| carried)?,
    }
}

async fn unwrap(shared: Shared, request: Request, url: String) -> Result<Response, Refusal> {
    // Asked before the client is answered: he learns at once if nobody is there.
    let (_, runtime) = spdy::upgrade(&url, &spdy::asking(FORWARD)).await.map_err(|error| failed(&error))?;
    socket::accept(shared, request, WITHIN, async move |mut to_client, mut from_client| {
        tell_end(unwrapped(&mut to_client, &mut from_client, runtime).await);
        socket::part(to_client, from_client).await;
    })
}

fn tell_end(joined: std::io::Result<()>) {
    if let Err(error) = joined {
        tracing::debug!(%error, "a tunnel ended");
    }
}

/// Carries what is in a WebSocket's messages, until one side is through.
async fn unwrapped(
    to_client: &mut ToClient,
    from_client: &mut FromClient,
    runtime: TokioIo<Upgraded>,
) -> std::io::Result<()> {
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let there = async {
        let mut listens = true;
        while let Some(bytes) = from_client.next().await.map_err(std::io::Error::other)? {
            // As in `join`: what it said last still comes.
            listens = listens && to_runtime.write_all(&bytes).await.is_ok();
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
            send(to_client, Message::Binary(bytes.into())).await.map_err(std::io::Error::other)?;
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
    async fn what_the_runtime_said_last_arrives_though_it_no_longer_listens_and_the_client_speaks_on() {
        let (mut client, ours) = tokio::io::duplex(64);
        let (mut runtime, theirs) = tokio::io::duplex(64);
        client.write_all(b"more").await.expect("taken");
        runtime.write_all(b"last words").await.expect("taken");
        drop(runtime);
        let (joined, mut heard) = (tokio::spawn(join(ours, theirs)), String::new());
        client.read_to_string(&mut heard).await.expect("read");
        assert_eq!(heard, "last words");
        client.write_all(&[0; 1000]).await.expect("still listened to");
        drop(client);
        joined.await.expect("no panic").expect("carried");
    }
}
