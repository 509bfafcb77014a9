//! gzip of large answers, for who takes it. Lists zip themselves while they are made, unless they are to be indented.

use std::io::Write as _;

use bytes::Bytes;
use flate2::write::GzEncoder;
use futures::{TryStreamExt as _, future, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};

use super::{Body, BoxError, GZIP_BYTES_MIN, full, holding};
use crate::held::Account;
use crate::large;

/// What a [`zipper`] takes: its window, its tables and its buffer.
const ZIPPER_BYTES: usize = 384 << 10;

/// Not with a weight, which may be none. Source: apiserver `responsewriters.negotiateContentEncoding`.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|v| v.to_str().ok()).unwrap_or("");
    accepted.split(',').any(|coding| coding.trim() == "gzip")
}

/// Compresses at the fastest level that has codes of its own: without these a Secret's base64 wouldn't shrink.
pub(crate) fn zipper() -> GzEncoder<Vec<u8>> {
    GzEncoder::new(Vec::new(), flate2::Compression::new(2))
}

/// Says of an answer that it is zipped.
pub(crate) fn mark_zipped(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses a large answer whose bytes are all there; streams go as they are.
pub(super) async fn whole(response: Response<Body>, account: &Account) -> Response<Body> {
    let size = response.body().size_hint().exact().unwrap_or(0);
    if size < GZIP_BYTES_MIN as u64 || response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(collected) = body.collect().await else {
        return Response::from_parts(parts, full(Bytes::new()));
    };
    let bytes = collected.to_bytes();
    let _waiting = account.hold(bytes.len());
    let zipped = Box::pin(large::compute(account, bytes.len(), || gzip(&bytes))).await;
    mark_zipped(&mut parts.headers);
    Response::from_parts(parts, full(zipped))
}

/// Compresses a stream of objects piece by piece. An answer whose bytes are all there is left to [`whole`], and a log as it is.
pub(super) fn as_it_leaves(mut response: Response<Body>, account: &Account) -> Response<Body> {
    let is_text =
        response.headers().get(header::CONTENT_TYPE).is_none_or(|media| media.as_bytes().starts_with(b"text/"));
    if is_text || response.body().size_hint().exact().is_some() {
        return response;
    }
    mark_zipped(response.headers_mut());
    response.map(|body| {
        let pieces = stream::try_unfold(Some((body.into_data_stream(), zipper())), async |rest| {
            let Some((mut body, mut encoder)) = rest else { return Ok::<_, BoxError>(None) };
            let Some(piece) = body.try_next().await? else { return Ok(Some((encoder.finish()?, None))) };
            encoder.write_all(&piece)?;
            Ok(Some((std::mem::take(encoder.get_mut()), Some((body, encoder)))))
        });
        let frames =
            pieces.try_filter(|piece| future::ready(!piece.is_empty())).map_ok(|piece| Frame::data(piece.into()));
        holding(StreamBody::new(frames).boxed_unsync(), account.hold(ZIPPER_BYTES))
    })
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = zipper();
    // Writing to memory can't fail.
    let _ = encoder.write_all(bytes);
    encoder.finish().unwrap_or_default()
}
