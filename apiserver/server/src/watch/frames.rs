//! What a watch sends: an event a frame, as a line of JSON or as protobuf behind its length.

use std::task::{Poll, ready};

use api::protobuf::Transcoder;
use api::resources::Resource;
use api::status::Status;
use apiserver_core::negotiate::{Encoding, Form, Shape};
use apiserver_core::render::{self, View};
use apiserver_core::stored;
use apiserver_core::table::Include;
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use serde_json::{Value, json};

use crate::app::unix_now;
use crate::conversion;
use crate::router::Target;

/// No more events are added to a piece of so many bytes: a record of TLS is full then.
const GATHERED_BYTES: usize = 16 << 10;

/// Events that are there together leave together: each piece of a body costs both ends more than copying an event does.
pub(super) fn gathered(frames: BoxStream<'static, Bytes>) -> impl Stream<Item = Bytes> {
    let mut frames = frames.fuse();
    futures::stream::poll_fn(move |context| {
        let Some(first) = ready!(frames.poll_next_unpin(context)) else { return Poll::Ready(None) };
        let (mut bytes, mut more) = (first.len(), Vec::new());
        while bytes < GATHERED_BYTES
            && let Poll::Ready(Some(frame)) = frames.poll_next_unpin(context)
        {
            bytes += frame.len();
            more.push(frame);
        }
        if more.is_empty() {
            return Poll::Ready(Some(first));
        }
        more.insert(0, first);
        Poll::Ready(Some(more.concat().into()))
    })
}

/// The frame of stored bytes without a tree of them; `None` if it needs one.
pub(super) fn straight(
    target: &Target,
    view: View,
    kind: &str,
    bytes: &Bytes,
    revision: i64,
    transcoder: &mut Transcoder,
) -> Option<Bytes> {
    // Only a webhook could change metadata. The garbage collector watches that of everything, in JSON, and is to need none.
    let is_as_stored = matches!(view.form.shape, Shape::PartialMetadata(_))
        && (view.form.encoding == Encoding::Json || !conversion::has_webhook(target));
    let served = if is_as_stored { bytes.clone() } else { conversion::as_served(target, bytes)? };
    if view.is_plain() {
        let mut out = begin_frame(kind, served.len());
        stored::write_served(&served, revision, &mut out).ok()?;
        return Some(end_frame(out));
    }
    let object = render::straight(target.resource, view.form, &served, revision, transcoder)?;
    if view.form.encoding == Encoding::Protobuf {
        return Some(api::protobuf::watch_frame(kind, &object).into());
    }
    let mut out = begin_frame(kind, object.len());
    out.put_slice(&object);
    Some(end_frame(out))
}

fn begin_frame(kind: &str, size: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(size + 96);
    out.put_slice(b"{\"type\":\"");
    out.put_slice(kind.as_bytes());
    out.put_slice(b"\",\"object\":");
    out
}

fn end_frame(mut out: BytesMut) -> Bytes {
    out.put_slice(b"}\n");
    out.freeze()
}

/// Errors are a Status, whatever shape objects take.
pub(super) fn plain_json(view: View) -> View {
    View { form: Form { shape: Shape::Object, ..view.form }, ..view }
}

/// An event's frame: JSON lines, or length-prefixed protobuf.
pub(super) fn frame(resource: &Resource, view: View, kind: &str, object: Value) -> Result<Bytes, Status> {
    // Ages are of the event's time, not of the request's.
    let object = render::shaped(resource, View { now: unix_now(), ..view }, object);
    if view.form.encoding != Encoding::Protobuf {
        let mut out = json!({"type": kind, "object": object}).to_string();
        out.push('\n');
        return Ok(out.into());
    }
    let raw = render::protobuf(&object)?;
    Ok(api::protobuf::watch_frame(kind, &raw).into())
}

pub(super) fn bookmark(resource: &Resource, mut view: View, revision: i64, initial_end: bool) -> Result<Bytes, Status> {
    let mut object = json!({"kind": resource.kind, "apiVersion": resource.api_version(),
        "metadata": {"resourceVersion": revision.to_string()}});
    if initial_end {
        object["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        // A row of cells alone couldn't say so.
        if view.include == Include::None {
            view.include = Include::Metadata;
        }
    }
    frame(resource, view, "BOOKMARK", object)
}

/// Of a watch's tables only the first says what its columns are.
pub(super) fn columns_once(frames: impl Stream<Item = Bytes>) -> impl Stream<Item = Bytes> {
    frames.enumerate().map(|(index, frame)| without_columns(&frame).filter(|_| index > 0).unwrap_or(frame))
}

/// The columns stand before all that an object could say, and in a text its quotation marks would be escaped.
fn without_columns(frame: &[u8]) -> Option<Bytes> {
    const COLUMNS: &[u8] = br#""columnDefinitions":"#;
    let (before, columns) = frame.split_at(memchr::memmem::find(frame, COLUMNS)? + COLUMNS.len());
    let mut values = serde_json::Deserializer::from_slice(columns).into_iter::<Value>();
    values.next()?.ok()?;
    Some([before, b"null", &columns[values.byte_offset()..]].concat().into())
}
