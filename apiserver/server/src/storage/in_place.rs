//! Pages of a member in this process, whose objects stay in the pieces that it read them into.
//!
//! etcd's client gathers an answer in one buffer and copies each value out of that: twice all bytes of a list, into memory that the
//! kernel must clear first.
//!
//! Source: gRPC over HTTP/2; etcd's `rpc.proto` and `kv.proto`, of which these are the fields that a page needs.

use std::pin::Pin;

use bytes::{Buf, Bytes};
use etcd_client::Error as EtcdError;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, header};
use http_body_util::{BodyExt as _, BodyStream, Full, LengthLimitError, Limited, StreamBody};
use prost::Message;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::{Bounds, Page, Storage, StorageError, within};

/// Before a message: that it isn't compressed, and its length.
const PREFIX_BYTES: usize = 5;

#[derive(Message)]
struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
    #[prost(int64, tag = "3")]
    limit: i64,
    #[prost(int64, tag = "4")]
    revision: i64,
}

#[derive(PartialEq, Message)]
struct RangeResponse {
    #[prost(message, required, tag = "1")]
    header: ResponseHeader,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
    #[prost(bool, tag = "3")]
    more: bool,
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(PartialEq, Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

impl Storage {
    /// As [`Storage::page`], for who lets go of all its objects together: one that is kept may keep its neighbours' memory.
    pub(crate) async fn page_in_place(
        &self,
        [start, end]: [&str; 2],
        bounds: Bounds,
        revision: i64,
    ) -> Result<Page, StorageError> {
        let Some(member) = &self.member else { return self.page([start, end], bounds, revision).await };
        let read = |limit, bytes_max| async move {
            let asked = &RangeRequest { key: self.place(start), range_end: self.place(end), limit, revision };
            let answered = self.retry(|_| async move {
                let response = member.clone().oneshot(request(asked)).await.map_err(Status::from_error)?;
                answer(response, bytes_max).await.map_err(EtcdError::GRpcStatus)
            });
            answered.await?.ok_or(StorageError::Excessive)
        };
        let RangeResponse { header, kvs, more, count } = within(bounds, read).await?;
        let unread = self.vault.unread(kvs.iter().map(|kv| &kv.value[..]));
        self.vault.learn(unread).await?;
        let items = kvs.into_iter().map(|kv| self.vault.open(&kv.key, kv.value, kv.mod_revision));
        let revision = if revision == 0 { header.revision } else { revision };
        Ok(Page { items: items.collect::<Result<_, _>>()?, revision, count, more })
    }
}

fn prefixed(message: &impl Message) -> Bytes {
    let message = message.encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}

fn request(range: &RangeRequest) -> Request<Body> {
    let mut request = Request::new(Body::new(Full::new(prefixed(range))));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static("/etcdserverpb.KV/Range");
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request
}

/// `None` if it has more than so many bytes.
async fn answer(response: Response<Body>, bytes_max: usize) -> Result<Option<RangeResponse>, Status> {
    // The head holds the answer's share of the member's memory.
    let (head, body) = response.into_parts();
    let mut frames = BodyStream::new(body).peekable();
    // The member stops reading when nobody takes its pieces.
    if let Some(Ok(first)) = Pin::new(&mut frames).peek().await
        && first.data_ref().and_then(|first| take_length(&mut &first[..])) > Some(bytes_max)
    {
        return Ok(None);
    }
    let pieces = match Limited::new(StreamBody::new(frames), PREFIX_BYTES + bytes_max).collect().await {
        Ok(pieces) => pieces,
        Err(error) if error.is::<LengthLimitError>() => return Ok(None),
        Err(error) => return Err(Status::from_error(error)),
    };
    went_well(pieces.trailers().unwrap_or(&head.headers))?;
    let mut message = pieces.aggregate();
    // Cut between two objects it would still be a message.
    if take_length(&mut message) != Some(message.remaining()) {
        return Err(Status::internal("the answer to a range isn't one whole message"));
    }
    RangeResponse::decode(message).map(Some).map_err(|error| Status::internal(error.to_string()))
}

/// How long a message says that it is.
fn take_length(prefixed: &mut impl Buf) -> Option<usize> {
    prefixed.try_get_u8().ok().filter(|compressed| *compressed == 0)?;
    prefixed.try_get_u32().ok().map(|length| length as usize)
}

fn went_well(last: &HeaderMap) -> Result<(), Status> {
    let status =
        Status::from_header_map(last).ok_or_else(|| Status::internal("a range was answered without a status"))?;
    if status.code() == Code::Ok { Ok(()) } else { Err(status) }
}

#[cfg(test)]
mod tests {
    use http_body::Frame;

    use super::*;

    fn range_of(objects: i64) -> RangeResponse {
        let kv = |mod_revision| KeyValue { key: "key".into(), mod_revision, value: "value".into() };
        RangeResponse { kvs: (1..=objects).map(kv).collect(), ..RangeResponse::default() }
    }

    fn response(pieces: &[Bytes], status: &Status) -> Response<Body> {
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).expect("plain words");
        let frames = pieces.iter().cloned().map(Frame::data).chain([Frame::trailers(trailers)]);
        Response::new(Body::new(StreamBody::new(futures::stream::iter(Vec::from_iter(frames.map(Ok::<_, Status>))))))
    }

    #[tokio::test]
    async fn wherever_an_answer_is_cut_no_value_is_copied_but_the_one_there() {
        let whole = prefixed(&range_of(3));
        for cut in 0..=whole.len() {
            let read = answer(response(&[whole.slice(..cut), whole.slice(cut..)], &Status::ok("")), whole.len()).await;
            let read = read.expect("a message").expect("a small one");
            assert_eq!(read, range_of(3));
            assert!(read.kvs.iter().filter(|kv| whole.as_ptr_range().contains(&kv.value.as_ptr())).count() >= 2);
        }
    }

    #[tokio::test]
    async fn an_answer_that_is_refused_breaks_off_or_is_too_large_is_no_page() {
        let code = async |response| answer(response, 1000).await.expect_err("no page").code();
        let (whole, ok) = (prefixed(&range_of(3)), Status::ok(""));
        let two_of_three = [whole.slice(..prefixed(&range_of(2)).len())];
        assert_eq!(code(Status::out_of_range("compacted").into_http()).await, Code::OutOfRange);
        assert_eq!(code(response(&two_of_three, &Status::data_loss("unreadable"))).await, Code::DataLoss);
        assert_eq!(code(response(&two_of_three, &ok)).await, Code::Internal);
        for pieces in [&[whole.slice(..PREFIX_BYTES)][..], &[whole.slice(..1), whole.slice(1..)]] {
            assert_eq!(answer(response(pieces, &ok), range_of(3).encoded_len() - 1).await.ok(), Some(None));
        }
    }
}
