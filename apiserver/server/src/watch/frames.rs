//! What a watch sends: an event a frame, as a line of JSON or as protobuf behind its length.

use std::collections::VecDeque;
use std::task::{Poll, ready};

use api::protobuf::{Transcoder, write_event};
use api::resources::Resource;
use api::status::Status;
use apiserver_core::negotiate::{Encoding, Form, Shape};
use apiserver_core::render::{self, View};
use apiserver_core::table::Include;
use bytes::{BufMut, Bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use serde_json::{Value, json};

use crate::app::unix_now;
use crate::conversion;
use crate::router::Target;
use crate::storage::Stored;

/// No more events are added to a piece of so many bytes: a record of TLS is full then.
const GATHERED_BYTES: usize = 16 << 10;
/// What a watch begins with is written into pieces of about so many.
const JOINED_BYTES: usize = 4 * GATHERED_BYTES;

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
pub(super) fn straight(target: &Target, view: View, kind: &str, found: &Stored) -> Option<Bytes> {
    let (served, mut out) =
        (serving(target, view)(&found.value)?, Vec::with_capacity(render::room(view.form, &found.value)));
    write_straight(target.resource, view, kind, (&served, found.revision), &mut Transcoder::default(), &mut out)?;
    Some(tight(out))
}

/// The frames that add objects, many to a piece, as far as they need no tree; and the objects that are left.
pub(super) fn joined<'a>(target: &Target, view: View, mut items: &'a [Stored]) -> (VecDeque<Bytes>, &'a [Stored]) {
    let (serving, mut transcoder) = (serving(target, view), Transcoder::default());
    let (mut pieces, mut piece) = (VecDeque::new(), Vec::new());
    while let [item, rest @ ..] = items
        && let Some(served) = serving(&item.value)
    {
        if !piece.is_empty() && piece.len() + render::room(view.form, &served) > JOINED_BYTES {
            pieces.push_back(tight(std::mem::replace(&mut piece, Vec::with_capacity(JOINED_BYTES))));
        }
        if write_straight(target.resource, view, "ADDED", (&served, item.revision), &mut transcoder, &mut piece)
            .is_none()
        {
            break;
        }
        items = rest;
    }
    pieces.extend((!piece.is_empty()).then(|| tight(piece)));
    (pieces, items)
}

/// What gives the bytes that a frame can be made of.
fn serving(target: &Target, view: View) -> impl Fn(&Bytes) -> Option<Bytes> {
    // Only a webhook could change metadata. The garbage collector watches that of everything, in JSON, and is to need none.
    let is_as_stored = matches!(view.form.shape, Shape::PartialMetadata(_))
        && (view.form.encoding == Encoding::Json || !conversion::has_webhook(target));
    let served = conversion::serving(target);
    move |bytes| if is_as_stored { Some(bytes.clone()) } else { served(bytes) }
}

/// Appends a whole frame or nothing.
fn write_straight(
    resource: &Resource,
    view: View,
    kind: &str,
    served: (&[u8], i64),
    transcoder: &mut Transcoder,
    out: &mut Vec<u8>,
) -> Option<()> {
    let before = out.len();
    let mut object = |out: &mut Vec<u8>| render::write_straight(resource, view.form, served, transcoder, out);
    let written = if view.form.encoding == Encoding::Protobuf {
        write_event(kind, out, object)
    } else {
        [r#"{"type":""#, kind, r#"","object":"#].iter().for_each(|part| out.put_slice(part.as_bytes()));
        object(out).map(|()| {
            out.push(b'}');
            end_line(out, before);
        })
    };
    if written.is_none() {
        out.truncate(before);
    }
    written
}

/// Makes one line of the JSON from `start` on, also for who splits wherever Unicode lets a line end, as the clients of JavaScript and
/// some of Python do. They would lose the event. Those letters stand only within texts, where an escape means the same.
fn end_line(out: &mut Vec<u8>, start: usize) {
    const ENDS: [(&str, &str); 3] = [("\u{85}", r"\u0085"), ("\u{2028}", r"\u2028"), ("\u{2029}", r"\u2029")];
    let has_end = |json: &[u8]| {
        memchr::memchr2_iter(0xc2, 0xe2, json)
            .any(|at| ENDS.iter().any(|(end, _)| json[at..].starts_with(end.as_bytes())))
    };
    if has_end(&out[start..]) {
        let json = String::from_utf8_lossy(&out.split_off(start)).into_owned();
        out.put_slice(ENDS.iter().fold(json, |json, (end, escape)| json.replace(end, escape)).as_bytes());
    }
    out.push(b'\n');
}

/// Without room to spare, which nobody would count.
fn tight(frames: Vec<u8>) -> Bytes {
    frames.into_boxed_slice().into()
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
        let mut out = json!({"type": kind, "object": object}).to_string().into_bytes();
        end_line(&mut out, 0);
        return Ok(out.into());
    }
    let (raw, mut out) = (render::protobuf(&object)?, Vec::new());
    write_event(kind, &mut out, |out| out.put_slice(&raw));
    Ok(tight(out))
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
