//! Calls of keys, which are most of all calls: what is done before and behind them is as for other calls, but from the
//! request's bytes to the answer's there is nothing in between. Clients in this process ask the same way, without HTTP/2.
//!
//! Source: gRPC over HTTP/2; for what is wrong with a request, tonic, which serves the others, and grpc-go's
//! `rpc_util.go` where clients know its words.

use std::future::{poll_fn, ready};
use std::pin::{Pin, pin};

use axum::body::Body;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use store_core::errors::RequestError;
use store_http2::{Field, Gone, Head};
use tonic::{Code, Status};

use super::messages;
use super::repeats::Repeats;
use super::stream::Stream;
use crate::admission::Held;
use crate::auth::{Caller, CommonName, Credentials, guard};
use crate::grpc::{self, Made, Service};
use crate::metrics::Watched;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const OK: HeaderValue = HeaderValue::from_static("0");
/// Before and behind an answer that went well.
const HEADERS: [Field<'_>; 2] = [(b":status", b"200"), (b"content-type", b"application/grpc")];
const TRAILERS: [Field<'_>; 1] = [(b"grpc-status", b"0")];
/// Before a message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;

/// What is asked of keys.
#[derive(Debug, Clone, Copy)]
enum Method {
    Range,
    Put,
    DeleteRange,
    Txn,
}

impl Method {
    const ALL: [Self; 4] = [Self::Range, Self::Put, Self::Txn, Self::DeleteRange];

    fn path(self) -> &'static str {
        match self {
            Self::Range => "/etcdserverpb.KV/Range",
            Self::Put => "/etcdserverpb.KV/Put",
            Self::DeleteRange => "/etcdserverpb.KV/DeleteRange",
            Self::Txn => "/etcdserverpb.KV/Txn",
        }
    }
}

/// A call of keys that is made as clients do: whatever is special goes the general way.
pub(crate) struct Call {
    method: Method,
    /// Without those that clients always send and nobody reads: mostly there are none.
    headers: HeaderMap,
}

impl Call {
    pub(super) fn of_head(head: &Head) -> Option<Self> {
        Self::of(head.method(), head.path(), head.headers())
    }

    pub(crate) fn of_request<B>(request: &Request<B>) -> Option<Self> {
        let (verb, path) = (request.method().as_str(), request.uri().path());
        Self::of(verb.as_bytes(), path.as_bytes(), messages::fields(request.headers()))
    }

    fn of<'a>(verb: &[u8], path: &[u8], fields: impl Iterator<Item = Field<'a>>) -> Option<Self> {
        let method = Method::ALL.into_iter().find(|method| method.path().as_bytes() == path)?;
        let (mut headers, mut is_grpc) = (HeaderMap::new(), false);
        for (name, value) in fields {
            match name {
                b"content-type" => is_grpc = value == GRPC.as_bytes(),
                b"grpc-encoding" => return None,
                b"te" | b"user-agent" | b"grpc-timeout" | b"grpc-accept-encoding" | b"client-api-version" => {}
                _ => messages::append(&mut headers, (name, value))?,
            }
        }
        (is_grpc && verb == b"POST").then_some(Self { method, headers })
    }
}

/// An answer.
enum Answer {
    /// As it is sent, and what it holds until then.
    Whole(Bytes, Option<Held>),
    /// It is made while it is sent.
    Pieces(Response<Body>),
}

/// Carries a call out and answers it, unless the client gives it up.
pub(super) async fn answer(service: &Service, call: Call, name: &CommonName, stream: Stream) {
    let watched = Watched::begin(&service.engine.metrics, call.method.path());
    let answered = tokio::select! {
        biased;
        answered = carry_out(service, &call, name, stream.body(), &watched) => answered,
        _ = stream.gone() => return,
    };
    // The client may have gone.
    let _ = send(&stream, answered, watched).await;
}

/// Carries a call of a client in this process out.
pub(crate) async fn answer_here(service: &Service, call: Call, body: tonic::body::Body) -> Response<Body> {
    let watched = Watched::begin(&service.engine.metrics, call.method.path());
    match carry_out(service, &call, &CommonName::default(), body, &watched).await {
        Ok(Answer::Whole(bytes, held)) => {
            watched.ended(Code::Ok, bytes.len());
            let body = Full::new(bytes).with_trailers(ready(Some(Ok(said_well()))));
            let mut response = Response::new(Body::new(body));
            response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
            held.map(|held| response.extensions_mut().insert(held));
            response
        }
        Ok(Answer::Pieces(response)) => watched.answered(response),
        Err(status) => {
            watched.ended(status.code(), 0);
            status.into_http()
        }
    }
}

/// Carries a transaction of a client in this process out, from the request's bytes to the answer's.
pub(crate) async fn txn_here(service: &Service, request: Bytes) -> Result<Bytes, Status> {
    let watched = Watched::begin(&service.engine.metrics, Method::Txn.path());
    watched.received(request.len());
    let answered = async {
        let caller = let_in(service, Method::Txn.path(), &HeaderMap::new(), &CommonName::default()).await?;
        service.commit_txn(&caller, decoded(request)?).await
    };
    let answered = answered.await.map(|answer| Bytes::from(answer.into_inner().encode_to_vec()));
    match &answered {
        Ok(bytes) => watched.ended(Code::Ok, bytes.len()),
        Err(status) => watched.ended(status.code(), 0),
    }
    answered
}

async fn let_in(service: &Service, path: &str, headers: &HeaderMap, name: &CommonName) -> Result<Caller, Status> {
    let caller = guard::admit(service, path, Credentials::of(headers, Some(name))).await?;
    service.refuse_early(path, headers)?;
    Ok(caller)
}

async fn carry_out(
    service: &Service,
    call: &Call,
    name: &CommonName,
    mut body: impl http_body::Body<Data = Bytes> + Unpin,
    watched: &Watched,
) -> Result<Answer, Status> {
    let let_in = || let_in(service, call.method.path(), &call.headers, name);
    let caller = let_in().await?;
    let mut coming = pin!(message(&mut body, service.config.max_message_bytes()));
    let (message, caller) = match coming.as_mut().now_or_never() {
        Some(message) => (message?, caller),
        // `auth` R4.
        None => (coming.await?, let_in().await?),
    };
    watched.received(HEAD_BYTES + message.len());
    match call.method {
        Method::Range => encoded(service.answer_range(caller, decoded(message)?).await?),
        Method::Put => encoded(service.answer_put(&caller, decoded(message)?).await?),
        Method::DeleteRange => encoded(service.answer_delete(&caller, decoded(message)?).await?),
        Method::Txn => encoded(service.answer_txn(caller, decoded(message)?).await?),
    }
}

/// A request's one message; in the memory that it was received in, if it came at once. What stands behind it is passed over.
async fn message(body: &mut (impl http_body::Body<Data = Bytes> + Unpin), bytes_max: usize) -> Result<Bytes, Status> {
    let mut came = next(body).await?.ok_or_else(|| ended(false))?;
    let mut whole = loop {
        let length = length(&came, bytes_max)?;
        if let Some(length) = length.filter(|length| came.len() - HEAD_BYTES >= *length) {
            came.truncate(HEAD_BYTES + length);
            break came;
        }
        // What is said to come isn't there yet: room is made for what is.
        let mut more = BytesMut::from(&came[..]);
        let wanted = length.map_or(HEAD_BYTES, |length| HEAD_BYTES + length);
        while more.len() < wanted {
            let is_begun = !more.is_empty();
            more.extend_from_slice(&next(body).await?.ok_or_else(|| ended(is_begun))?);
        }
        came = more.freeze();
    };
    while !body.is_end_stream() && next(body).await?.is_some() {}
    whole.advance(HEAD_BYTES);
    Ok(whole)
}

/// There is no whole message.
fn ended(is_begun: bool) -> Status {
    Status::internal(if is_begun { "Unexpected EOF decoding stream." } else { "Missing request message." })
}

/// The next bytes of a request.
async fn next(body: &mut (impl http_body::Body<Data = Bytes> + Unpin)) -> Result<Option<Bytes>, Status> {
    loop {
        let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose();
        match frame.map_err(|_| Status::cancelled("the request was broken off"))?.map(http_body::Frame::into_data) {
            None => return Ok(None),
            Some(Ok(data)) => return Ok(Some(data)),
            // A request's trailers say nothing.
            Some(Err(_)) => {}
        }
    }
}

/// How long a message is, once its head has come.
fn length(came: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    let Some(([flag, length @ ..], _)) = came.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    match flag {
        0 if length > bytes_max => Err(grpc::too_large(length, bytes_max)),
        0 => Ok(Some(length)),
        1 => Err(Status::internal(
            "protocol error: received message with compressed-flag but no grpc-encoding was specified",
        )),
        flag => {
            Err(Status::internal(format!("protocol error: received message with invalid compression flag: {flag}")))
        }
    }
}

fn decoded<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// An answer as it is sent.
fn encoded<T: Message>(answer: tonic::Response<T>) -> Result<Answer, Status> {
    let (_, message, mut extensions) = answer.into_parts();
    let held = extensions.remove::<Held>();
    if let Some(body) = extensions.remove::<Made>().and_then(Made::into_body) {
        let mut response = Response::new(body);
        response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
        if let Some(held) = held {
            response.extensions_mut().insert(held);
        }
        return Ok(Answer::Pieces(response));
    }
    let length = message.encoded_len();
    let prefix = u32::try_from(length).map_err(|_| grpc::status(RequestError::TooLarge))?;
    let mut bytes = BytesMut::with_capacity(HEAD_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(prefix);
    message.encode_raw(&mut bytes);
    Ok(Answer::Whole(bytes.freeze(), held))
}

/// What stands behind an answer.
fn said_well() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert("grpc-status", OK);
    trailers
}

async fn send(stream: &Stream, answered: Result<Answer, Status>, watched: Watched) -> Result<(), Gone> {
    let response = match answered {
        Ok(Answer::Whole(bytes, held)) => {
            let length = bytes.len();
            stream.send_headers(HEADERS, false);
            messages::send_data(stream, bytes, held.as_ref()).await?;
            stream.send_headers(TRAILERS, true);
            watched.ended(Code::Ok, length);
            return Ok(());
        }
        Ok(Answer::Pieces(response)) => response,
        Err(status) => status.into_http(),
    };
    Box::pin(messages::send(stream, watched.answered(response), Repeats::default())).await
}

#[cfg(test)]
mod tests;
