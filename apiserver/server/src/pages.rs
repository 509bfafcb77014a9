//! Lists that are too long to be put together first: each page is sent while the next one is read.
//!
//! Invariant: all pages are of one revision. If one can't be read the answer breaks off, it doesn't end early.
//! A slow reader holds two pages, however long the list is.

use std::io::Write as _;
use std::sync::Arc;

use api::status::Status;
use apiserver_core::{render, stored};
use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::write::GzEncoder;
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::app::App;
use crate::held::Held;
use crate::http::{Body, BoxError, Call, accepts_gzip, reply};
use crate::read::{begin_list, collection_prefix, prefix_end, splice, storage_status};
use crate::router::Target;
use crate::storage::{Page, Stored};

/// What a page is to take; how many objects that is follows from the last one.
const PAGE_BYTES: usize = 4 << 20;
const FIRST_OBJECTS: i64 = 500;
const OBJECTS_MAX: usize = 5000;

/// Where an answer's bytes go, compressed if its reader takes that.
struct Reader {
    sender: mpsc::Sender<Result<Frame<Bytes>, BoxError>>,
    zipped: Option<GzEncoder<Vec<u8>>>,
    /// The page that the connection hasn't taken yet counts from the beginning: by the time that he stops reading, many
    /// more of his lists could have been let in.
    _held: Held,
}

impl Reader {
    /// Sends bytes, and waits until the connection has taken them; whether anybody still reads.
    async fn send(&mut self, bytes: Bytes, is_last: bool) -> bool {
        let bytes = match &mut self.zipped {
            None => bytes,
            Some(zipped) => {
                // Writing to memory can't fail.
                let _ = zipped.write_all(&bytes);
                let _ = if is_last { zipped.try_finish() } else { Ok(()) };
                std::mem::take(zipped.get_mut()).into()
            }
        };
        bytes.is_empty()
            || (self.sender.send(Ok(Frame::data(bytes))).await.is_ok() && self.sender.reserve().await.is_ok())
    }
}

/// `GET` of a whole collection as plain JSON, each object as it is stored.
pub(crate) async fn list(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let prefix = collection_prefix(target);
    let first = app.storage.list(&prefix, &prefix_end(&prefix), FIRST_OBJECTS, 0).await.map_err(storage_status)?;
    app.seats.note_size(target.resource.group, target.resource.name, &target.namespace, first.count);
    let metadata = render::list_metadata(first.revision, None, None);
    if !first.more {
        return Ok(splice(target.resource, &metadata, &first.items));
    }
    let mut held = call.account.hold(0);
    held.grow(PAGE_BYTES)?;
    let head = begin_list(target.resource, &metadata, 0);
    let (sender, receiver) = mpsc::channel(1);
    let is_zipped = accepts_gzip(&call.headers);
    let zipped = is_zipped.then(|| GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    tokio::spawn(send(app.clone(), prefix, first, head, Reader { sender, zipped, _held: held }));
    let mut response = reply(http::StatusCode::OK, "application/json", Bytes::new());
    *response.body_mut() = StreamBody::new(ReceiverStream::new(receiver)).boxed_unsync();
    if is_zipped {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    Ok(response)
}

async fn send(app: Arc<App>, prefix: String, first: Page, head: BytesMut, mut reader: Reader) {
    let (end, revision) = (prefix_end(&prefix), first.revision);
    let (mut page, mut chunk, mut is_first) = (first, head, true);
    loop {
        let size: usize = page.items.iter().map(|item| item.value.len() + 64).sum();
        chunk.reserve(size + 2);
        for Stored { value, revision, .. } in &page.items {
            if !std::mem::take(&mut is_first) {
                chunk.put_u8(b',');
            }
            stored::write_served(value, *revision, &mut chunk);
        }
        let Some(last) = page.items.last().filter(|_| page.more) else { break };
        let next = (PAGE_BYTES * page.items.len() / size.max(1)).clamp(1, OBJECTS_MAX);
        let start = format!("{}\0", last.key);
        drop(page);
        if !reader.send(chunk.split().freeze(), false).await {
            return;
        }
        page = match app.storage.list(&start, &end, next as i64, revision).await {
            Ok(page) => page,
            Err(error) => {
                tracing::warn!(%error, prefix, "a list broke off");
                let _ = reader.sender.send(Err(error.into())).await;
                return;
            }
        };
    }
    drop(page);
    chunk.put_slice(b"]}");
    reader.send(chunk.freeze(), true).await;
}
