//! Exec and attach: the client's WebSocket on one side, the runtime's streams on the other. Who asks for an older protocol speaks with
//! the runtime himself.
//!
//! What either says is `agent_core::streams`' matter.

use std::time::Duration;

use agent_core::spdy::Received;
use agent_core::streams::{Options, RESULT, Streams, message};
use axum::extract::{RawQuery, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use futures::SinkExt as _;
use k8s_cri::v1 as cri;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::socket::{self, FromClient, ToClient, TooLarge, part, send};
use super::spdy::{self, SpdyError};
use super::{Place, Refusal, Shared, locate, tunnel};
use crate::cri::CriError;

/// The one in which input can end (KEP-4006); runtimes don't speak it.
const PROTOCOL: &str = "v5.channel.k8s.io";
/// How long a runtime may take to pass on the input of a client that has gone.
const LINGER_MAX: Duration = Duration::from_secs(10);
/// How long a runtime may keep its streams after it told the result.
const END_MAX: Duration = Duration::from_secs(2);

/// `GET /exec/…`, upgraded.
pub(super) async fn exec(
    State(shared): State<Shared>,
    place: Place,
    RawQuery(query): RawQuery,
    request: Request,
) -> Result<Response, Refusal> {
    let options = options(query)?;
    if options.command.is_empty() {
        return Err(Refusal(
            StatusCode::BAD_REQUEST,
            "you must specify at least 1 command for the container".to_owned(),
        ));
    }
    let id = running(&shared, &place).await?;
    let ask = cri::ExecRequest {
        container_id: id,
        cmd: options.command.clone(),
        tty: options.tty,
        stdin: options.stdin,
        stdout: options.stdout,
        stderr: options.stderr,
    };
    let answer = shared.cri.runtime().exec(ask).await.map_err(CriError::from)?;
    bridge(shared, request, answer.into_inner().url, options).await
}

/// `GET /attach/…`, upgraded.
pub(super) async fn attach(
    State(shared): State<Shared>,
    place: Place,
    RawQuery(query): RawQuery,
    request: Request,
) -> Result<Response, Refusal> {
    let options = options(query)?;
    let id = running(&shared, &place).await?;
    let ask = cri::AttachRequest {
        container_id: id,
        tty: options.tty,
        stdin: options.stdin,
        stdout: options.stdout,
        stderr: options.stderr,
    };
    let answer = shared.cri.runtime().attach(ask).await.map_err(CriError::from)?;
    bridge(shared, request, answer.into_inner().url, options).await
}

fn options(query: Option<String>) -> Result<Options, Refusal> {
    let options = Options::parse(&query.unwrap_or_default());
    if !(options.stdin || options.stdout || options.stderr) {
        return Err(Refusal(
            StatusCode::BAD_REQUEST,
            "you must specify at least 1 of stdin, stdout, stderr".to_owned(),
        ));
    }
    Ok(options)
}

async fn running(shared: &Shared, place: &Place) -> Result<String, Refusal> {
    let newest = locate(shared, place).await?.into_iter().next();
    let absent = || Refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("container not found ({:?})", place.2));
    newest.filter(|c| c.running).map(|c| c.id).ok_or_else(absent)
}

async fn bridge(shared: Shared, request: Request, url: String, options: Options) -> Result<Response, Refusal> {
    if !tunnel::offers(request.headers(), PROTOCOL) {
        return tunnel::carry(shared, request, &url).await;
    }
    socket::accept(shared, request, PROTOCOL, async move |to_client, from_client| {
        if let Err(error) = run(to_client, from_client, &url, &options).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "a stream ended");
        }
    })
}

async fn run(
    mut to_client: ToClient,
    mut from_client: FromClient,
    url: &str,
    options: &Options,
) -> Result<(), SpdyError> {
    let (sender, mut receiver, streams) = match open(url, options).await {
        Ok(opened) => opened,
        Err(error) => {
            say_failure(&mut to_client, &error.to_string()).await;
            part(to_client, from_client).await;
            return Err(error);
        }
    };
    // Clients wait for this sign that the streams stand. Source: apiserver `util/proxy/websocket.go`.
    if let Some(first) = [streams.stdout, streams.stderr, streams.result].into_iter().find_map(|id| streams.channel(id))
    {
        // That he has gone is found out by reading.
        let _ = send(&mut to_client, Message::Binary(message(first, &[]))).await;
    }
    let sender = Mutex::new(sender);
    let (answered, too_large) = tokio::select! {
        fed = feed(&mut from_client, &sender, streams) => (None, fed.err()),
        result = answer(&mut to_client, &mut receiver, &sender, streams) => (Some(result), None),
    };
    if let Some(too_large) = too_large {
        // He may not read before he has written all.
        let _ = timeout(END_MAX, say_failure(&mut to_client, &too_large.to_string())).await;
    }
    // A socket that is closed while the other end still speaks is reset, and what that hasn't read yet is lost: the goodbye for a client,
    // the input for a runtime.
    let linger = async {
        if answered.is_none() && options.stdin {
            let _ = timeout(LINGER_MAX, discard(&mut receiver)).await;
        }
        drop((sender, receiver));
    };
    tokio::join!(part(to_client, from_client), linger);
    answered.unwrap_or(Ok(()))
}

/// Reads until the runtime is through.
async fn discard(receiver: &mut spdy::Receiver) {
    while !matches!(receiver.next().await, Ok(Received::End) | Err(_)) {}
}

async fn open(url: &str, options: &Options) -> Result<(spdy::Sender, spdy::Receiver, Streams), SpdyError> {
    let (mut sender, receiver) = spdy::connect(url).await?;
    let mut streams = Streams { result: sender.open("error").await?, ..Streams::default() };
    if options.stdin {
        streams.stdin = sender.open("stdin").await?;
    }
    if options.stdout {
        streams.stdout = sender.open("stdout").await?;
    }
    if options.stderr {
        streams.stderr = sender.open("stderr").await?;
    }
    if options.tty {
        streams.resize = sender.open("resize").await?;
    }
    Ok((sender, receiver, streams))
}

/// From the client to the runtime, until the client goes or says too much at once. His input ends then at the latest.
async fn feed(from_client: &mut FromClient, sender: &Mutex<spdy::Sender>, streams: Streams) -> Result<(), TooLarge> {
    // Who no longer listens may have said something that is still on its way.
    let (mut listens, mut has_input) = (true, streams.stdin != 0);
    let ended = loop {
        let bytes = match from_client.next().await {
            Ok(Some(bytes)) => bytes,
            ended => break ended.map(drop),
        };
        if let Some((stream, bytes, last)) = streams.input(&bytes).filter(|_| listens) {
            listens = sender.lock().await.send(stream, bytes, last).await.is_ok();
            has_input &= !last;
        }
    };
    if listens && has_input {
        // If it fails, the runtime is through.
        let _ = sender.lock().await.send(streams.stdin, &[], true).await;
    }
    if ended.is_ok() {
        // His goodbye is answered by the next read.
        let _ = timeout(END_MAX, from_client.next()).await;
    }
    ended
}

/// From the runtime to the client, until the runtime is through.
async fn answer(
    to_client: &mut ToClient,
    receiver: &mut spdy::Receiver,
    sender: &Mutex<spdy::Sender>,
    streams: Streams,
) -> Result<(), SpdyError> {
    let mut open = streams.outputs();
    let (mut deadline, mut has_result) = (None::<Instant>, false);
    while !open.is_empty() {
        let received = match deadline {
            None => receiver.next().await,
            // Outputs that a child of the command holds open may stay so for ever.
            Some(at) => match timeout_at(at, receiver.next()).await {
                // A runtime that has told the result may hang up without a word.
                Ok(Err(_)) | Err(_) => break,
                Ok(received) => received,
            },
        };
        let received = match received {
            Ok(received) => received,
            Err(error) => {
                say_failure(to_client, &error.to_string()).await;
                return Err(error);
            }
        };
        match received {
            Received::Data { stream, bytes, last } => {
                if let Some(channel) = streams.channel(stream).filter(|_| !bytes.is_empty()) {
                    // His input may still be on its way, and the command wait with it until its output is taken.
                    if send(to_client, Message::Binary(message(channel, &bytes))).await.is_err() {
                        deadline.get_or_insert_with(|| Instant::now() + LINGER_MAX);
                    }
                    if channel == RESULT {
                        (deadline, has_result) = (Some(Instant::now() + END_MAX), true);
                    }
                }
                if last {
                    open.retain(|id| *id != stream);
                }
            }
            Received::Reset { stream } => open.retain(|id| *id != stream),
            // One that can't be answered is no reason to hear no more.
            Received::Ping { id } => drop(sender.lock().await.pong(id).await),
            Received::End => break,
        }
    }
    if has_result {
        close(to_client).await;
    } else {
        // Clients take silence for success.
        say_failure(to_client, "the container runtime hung up without telling how the command ended").await;
    }
    Ok(())
}

async fn close(to_client: &mut ToClient) {
    // A client that is gone needs no goodbye.
    let goodbye = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    let _ = send(to_client, Message::Close(Some(goodbye))).await;
    let _ = to_client.close().await;
}

/// Tells the client in the words of a result.
async fn say_failure(to_client: &mut ToClient, reason: &str) {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "reason": "InternalError", "message": reason, "code": 500,
    });
    let _ = send(to_client, Message::Binary(message(RESULT, status.to_string().as_bytes()))).await;
    close(to_client).await;
}
