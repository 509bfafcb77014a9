//! Answers of what is proxied: redirections and pages lead to where their reader finds the rest.
//!
//! Bounds: a page is rewritten as it comes; what is held of it is one piece, one tag and [`AT_ONCE`] of what came of that.

use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use apiserver_core::links::{Pages, Shown};
use bytes::{Buf as _, Bytes};
use flate2::write::{DeflateDecoder, GzDecoder};
use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;

use crate::http::{Body, BoxError};

/// Of a rewritten page, sent at a time.
const AT_ONCE: usize = 64 * 1024;
/// Of a compressed page, unpacked at a time: it may become a thousand times as much.
const PACKED_AT_ONCE: usize = 256;
/// Of the proxy's path, which each of the thousands of links in such a piece gets. The longest names come to less.
pub(super) const BELOW_BYTES_MAX: usize = 512;
/// What a page would allow other pages is for this server to say.
const CORS: [HeaderName; 4] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
];

/// The answer with a redirection, or the links of a page, that stay below the proxy's path.
pub(super) fn below(mut response: Response<Body>, shown: Shown) -> Response<Body> {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return response;
    }
    for name in CORS {
        response.headers_mut().remove(name);
    }
    let text = |name: HeaderName| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    let location = text(header::LOCATION);
    if !location.is_empty() {
        if let Some(Ok(found)) = shown.find(location).map(|found| HeaderValue::from_str(&found)) {
            response.headers_mut().insert(header::LOCATION, found);
        }
        return response;
    }
    let is_page = text(header::CONTENT_TYPE).split(';').next().is_some_and(|kind| kind.trim() == "text/html");
    let packed = match text(header::CONTENT_ENCODING) {
        "" => Packed::No(Vec::new()),
        "gzip" => Packed::Gzip(GzDecoder::new(Vec::new())),
        "deflate" => Packed::Deflate(DeflateDecoder::new(Vec::new())),
        _ => return response,
    };
    if !is_page {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_ENCODING);
    parts.headers.remove(header::CONTENT_LENGTH);
    let page = Page { body, packed, pages: Pages::new(shown), piece: Bytes::new(), has_ended: false };
    Response::from_parts(parts, page.boxed_unsync())
}

/// How a page comes, and what of it was unpacked.
enum Packed {
    No(Vec<u8>),
    Gzip(GzDecoder<Vec<u8>>),
    Deflate(DeflateDecoder<Vec<u8>>),
}

impl Packed {
    fn unpack(&mut self, packed: &[u8]) -> std::io::Result<Vec<u8>> {
        let unpacked = match self {
            Self::No(unpacked) => {
                unpacked.extend(packed);
                unpacked
            }
            Self::Gzip(decoder) => {
                decoder.write_all(packed)?;
                decoder.flush()?;
                decoder.get_mut()
            }
            Self::Deflate(decoder) => {
                decoder.write_all(packed)?;
                decoder.flush()?;
                decoder.get_mut()
            }
        };
        Ok(std::mem::take(unpacked))
    }
}

struct Page {
    body: Body,
    packed: Packed,
    pages: Pages,
    /// What came and wasn't looked at.
    piece: Bytes,
    has_ended: bool,
}

impl http_body::Body for Page {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let (this, mut out) = (self.get_mut(), Vec::new());
        while !this.has_ended && out.len() < AT_ONCE {
            if this.piece.is_empty() {
                // What is ready goes before more is waited for.
                let polled = Pin::new(&mut this.body).poll_frame(context);
                let frame = if out.is_empty() {
                    ready!(polled)
                } else if let Poll::Ready(frame) = polled {
                    frame
                } else {
                    break;
                };
                match frame.transpose()?.map(Frame::into_data) {
                    Some(Ok(piece)) => this.piece = piece,
                    Some(Err(_)) => {}
                    None => {
                        this.has_ended = true;
                        this.pages.end(&mut out);
                    }
                }
                continue;
            }
            let packed = this.piece.split_to(this.piece.remaining().min(PACKED_AT_ONCE));
            this.pages.push(&this.packed.unpack(&packed)?, &mut out);
        }
        Poll::Ready((!out.is_empty()).then(|| Ok(Frame::data(out.into()))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;
    use crate::http::{full, reply};

    fn shown() -> Shown {
        Shown { below: "/proxy".to_owned(), server: "10.0.0.1:80".to_owned(), asked: "here".to_owned() }
    }

    async fn text(response: Response<Body>) -> String {
        let bytes = response.into_body().collect().await.expect("a body").to_bytes();
        String::from_utf8(bytes.to_vec()).expect("text")
    }

    #[tokio::test]
    async fn a_page_leads_below_the_proxy_however_it_comes() {
        let page = "<a href=/x>x</a>".repeat(20_000);
        let expected = page.replace("/x", "/proxy/x");
        let plain = reply(StatusCode::OK, "text/html; charset=utf-8", page.clone());
        assert_eq!(text(below(plain, shown())).await, expected);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(page.as_bytes()).expect("in memory");
        let mut packed = reply(StatusCode::OK, "text/html", encoder.finish().expect("in memory"));
        packed.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let answer = below(packed, shown());
        assert!(answer.headers().get(header::CONTENT_ENCODING).is_none());
        assert_eq!(text(answer).await, expected);
        assert_eq!(text(below(reply(StatusCode::OK, "text/plain", page.clone()), shown())).await, page);
    }

    #[tokio::test]
    async fn a_page_that_unpacks_to_much_is_unpacked_in_pieces() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&vec![b' '; 100 << 20]).expect("in memory");
        let mut packed = Response::new(full(encoder.finish().expect("in memory")));
        packed.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
        packed.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let (mut body, mut sum) = (below(packed, shown()).into_body(), 0);
        while let Some(frame) = body.frame().await {
            let piece = frame.expect("a frame").into_data().expect("data");
            assert!(piece.len() <= AT_ONCE + PACKED_AT_ONCE * 1100, "{}", piece.len());
            sum += piece.len();
        }
        assert_eq!(sum, 100 << 20);
    }

    #[test]
    fn a_redirection_leads_below_the_proxy() {
        let mut response = reply(StatusCode::FOUND, "text/html", "<a href=/x>");
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("http://10.0.0.1:80/x"));
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        let answer = below(response, shown());
        assert_eq!(answer.headers()[header::LOCATION], "/proxy/x");
        assert!(answer.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN).is_none());
    }
}
