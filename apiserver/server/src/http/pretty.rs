//! JSON for people: indented for who asks by `?pretty`, and for curl, wget and browsers unless they decline by it. Scripts that were
//! written against kube-apiserver look through that line by line.
//!
//! Source: apiserver `pkg/endpoints/handlers/negotiation`, `isPrettyPrint`.

use apiserver_core::options::Query;
use apiserver_core::render::indent::Indenter;
use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use http::request::Parts;
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};

use super::Body;

/// How the names of programs begin that show an answer as it comes.
const VIEWERS: [&[u8]; 3] = [b"curl", b"Wget", b"Mozilla/5.0"];
/// Indented at a time: a piece may grow a hundred times.
const PIECE_BYTES: usize = 4096;

pub(super) fn is_wanted(request: &Parts) -> bool {
    let query = request.uri.query().filter(|query| query.contains("pretty")).map(Query::parse);
    if let Some(said) = query.as_ref().and_then(|query| query.filled("pretty")) {
        // Go's `strconv.ParseBool`.
        return matches!(said, "1" | "t" | "T" | "true" | "True" | "TRUE");
    }
    let agent = request.headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
    VIEWERS.iter().any(|viewer| agent.starts_with(viewer))
}

/// Indents an answer as it leaves, if it is JSON. That must be compact, and not zipped.
pub(super) fn indented(mut response: Response<Body>) -> Response<Body> {
    let media = response.headers().get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    if !media.starts_with(b"application/json") {
        return response;
    }
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response.map(|body| {
        let pieces = body.into_data_stream().map_ok(|data| {
            stream::iter(data.chunks(PIECE_BYTES).map(|piece| Ok(data.slice_ref(piece))).collect::<Vec<_>>())
        });
        let mut indenter = Indenter::default();
        StreamBody::new(pieces.try_flatten().map_ok(move |piece: Bytes| Frame::data(indenter.piece(&piece).into())))
            .boxed_unsync()
    })
}
