//! Requests and answers as the `http` crate has them, for whatever goes the general way.

use std::future::poll_fn;
use std::time::SystemTime;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version, header};
use http_body::Body as _;
use store_http2::{Code, Field, Gone, Head};

use super::repeats::{Part, Repeats};
use super::stream::Stream;
use crate::admission::Held;

/// Who takes so much of a large answer has shown that he reads it.
const PROGRESS_BYTES: usize = 128 << 10;
/// Parts of more are copied: one that waits for the socket behind its stream's end would keep all of it, counted by nobody.
const SHARED_BYTES_MAX: usize = 512 << 10;

/// `None` if its head has bytes that none may have.
pub(super) fn request(head: &Head, body: Body) -> Option<Request<Body>> {
    let request = Request::builder().version(Version::HTTP_2).method(head.method()).uri(head.path());
    let mut request = request.body(body).ok()?;
    head.headers().try_for_each(|field| append(request.headers_mut(), field))?;
    Some(request)
}

/// `None` if it can be no header.
pub(super) fn append(headers: &mut HeaderMap, (name, value): Field<'_>) -> Option<()> {
    headers.try_append(HeaderName::from_lowercase(name).ok()?, HeaderValue::from_bytes(value).ok()?).ok().map(drop)
}

pub(super) fn fields(headers: &HeaderMap) -> impl Iterator<Item = Field<'_>> {
    headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()))
}

/// Sends an answer, as fast as its body is made and the client takes it.
pub(super) async fn send(stream: &Stream, response: Response<Body>, mut repeats: Repeats) -> Result<(), Gone> {
    let (mut head, mut body) = response.into_parts();
    let held = head.extensions.remove::<Held>();
    let is_all = body.is_end_stream();
    if let (false, Some(bytes)) = (is_all, body.size_hint().exact()) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| bytes.into());
    }
    // Calls of gRPC have none.
    if head.headers.get(header::CONTENT_TYPE).is_none_or(|kind| !kind.as_bytes().starts_with(b"application/grpc"))
        && let Ok(date) = httpdate::fmt_http_date(SystemTime::now()).parse()
    {
        head.headers.entry(header::DATE).or_insert(date);
    }
    let status = (&b":status"[..], head.status.as_str().as_bytes());
    stream.send_headers([status].into_iter().chain(fields(&head.headers)), is_all);
    if is_all {
        return Ok(());
    }
    loop {
        let part = tokio::select! {
            biased;
            gone = stream.gone() => return Err(gone),
            part = poll_fn(|cx| repeats.poll_part(stream.id(), &mut body, cx)) => part,
        };
        match part {
            Part::Data(data) => send_data(stream, data, held.as_ref()).await?,
            Part::Sealed(before, sealed) => stream.send_sealed(before, sealed).await?,
            Part::Trailers(last) => break stream.send_headers(fields(&last), true),
            Part::Failure => break stream.reset(Code::Internal),
            Part::End => break stream.send_end(),
        }
    }
    Ok(())
}

/// Sends bytes of an answer that goes on behind them, as fast as the client takes them. `held` is what the answer holds meanwhile.
pub(super) async fn send_data(stream: &Stream, mut data: Bytes, held: Option<&Held>) -> Result<(), Gone> {
    let is_shared = data.len() <= SHARED_BYTES_MAX;
    while !data.is_empty() {
        let part = data.split_to(data.len().min(PROGRESS_BYTES));
        let sending = stream.send_data(if is_shared { part } else { Bytes::copy_from_slice(&part) });
        let Some(held) = held else {
            sending.await?;
            continue;
        };
        tokio::select! {
            biased;
            sent = sending => sent?,
            () = held.overdue() => {
                stream.reset(Code::EnhanceYourCalm);
                return Err(Gone);
            }
        }
    }
    Ok(())
}
