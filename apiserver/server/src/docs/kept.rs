//! Documents that take long to make and seldom change: those of OpenAPI, and aggregated discovery.
//!
//! Helm and every fresh kubectl ask for them at each run, and with hundreds of definitions they take milliseconds to seconds. Each is
//! made by the first who asks after a change, and kept zipped, as nearly all clients take it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io::{self, Read as _, Write};
use std::sync::Arc;

use api::status::Status;
use apiserver_core::custom::Version;
use apiserver_core::discovery::{self, Offer};
use apiserver_core::negotiate::Encoding;
use apiserver_core::openapi::{self, Whole, gnostic};
use apiserver_core::render;
use apiserver_core::runtime_config::RuntimeConfig;
use bytes::Bytes;
use flate2::CrcWriter;
use http::{HeaderValue, Response, StatusCode, header};
use parking_lot::Mutex;
use serde_json::Value;

use crate::http::{Body, Call, accepts_gzip, reply, zipper};
use crate::large;
use crate::router::unknown_path;

/// About what making a document of OpenAPI takes, at the least.
const DOCUMENT_BYTES: usize = 512 << 10;
/// All go when they take more than this beside the newest: those of groups that are gone would stay for ever.
const KEPT_BYTES_MAX: usize = 16 << 20;
const JSON: &str = "application/json";
/// kubectl before 1.29 takes nothing else.
const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const V3_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v3.v1.0+protobuf";

/// The first media type that is asked for, of JSON and a version's protobuf.
fn accepted(call: &Call, protobuf: &'static str) -> Option<&'static str> {
    // Clients ask with an `@` before the version, which Go's own parser of media types refuses in an answer.
    let accept = call.header(header::ACCEPT).replace('@', ".");
    accept.split(',').find_map(|range| match range.split(';').next()?.trim() {
        "" | JSON | "application/*" | "*/*" => Some(JSON),
        other => (other == protobuf).then_some(protobuf),
    })
}

#[derive(Clone)]
struct Document {
    /// Changes with what it is made of.
    source: String,
    etag: String,
    zipped: Bytes,
    /// Unzipped.
    bytes: usize,
}

impl Document {
    /// Of what `write` writes, which is zipped as it comes.
    fn new(source: &str, etag: &str, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<Self, Status> {
        let mut counted = CrcWriter::new(zipper());
        write(&mut counted).map_err(Status::internal)?;
        let bytes = counted.crc().amount() as usize;
        // Without room to spare, which nobody would count.
        let zipped = counted.into_inner().finish().map_err(Status::internal)?.into_boxed_slice().into();
        Ok(Self { source: source.to_owned(), etag: etag.to_owned(), zipped, bytes })
    }
}

/// The documents that were asked for.
#[derive(Default)]
pub(crate) struct Kept {
    /// By name and media type.
    all: Mutex<HashMap<(String, String), Document>>,
    /// Version 2 is one document of everything: one makes it for all who ask meanwhile.
    making_v2: tokio::sync::Mutex<()>,
}

impl Kept {
    fn get(&self, name: &str, content_type: &str, source: &str) -> Option<Document> {
        self.all.lock().get(&(name.to_owned(), content_type.to_owned())).filter(|kept| kept.source == source).cloned()
    }

    fn keep(&self, name: &str, content_type: &str, document: Document) -> Document {
        let mut all = self.all.lock();
        if all.values().map(|kept| kept.zipped.len()).sum::<usize>() > KEPT_BYTES_MAX {
            all.clear();
        }
        all.insert((name.to_owned(), content_type.to_owned()), document.clone());
        document
    }

    /// `GET /api` (`core`) or `/apis` in a `version` of the aggregated form. `silent` are groups and versions of other servers that
    /// don't answer.
    pub(super) async fn discovery(
        &self,
        call: &Call,
        core: bool,
        (encoding, version): (Encoding, &str),
        offer: Offer<'_>,
        silent: &[(String, String)],
    ) -> Result<Response<Body>, Status> {
        let name = if core { "api" } else { "apis" };
        let content_type =
            format!("{};g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList", encoding.media_type());
        // A resource never changes, and no other takes its place in memory.
        let addresses = offer.customs.iter().map(|resource| std::ptr::from_ref(*resource).addr()).collect::<Vec<_>>();
        let source = hash((addresses, offer.remote, silent));
        if let Some(kept) = self.get(name, &content_type, &source) {
            return answer(call, &content_type, kept).await;
        }
        let mut document = discovery::aggregated(core, version, offer);
        for (group, version) in silent.iter().filter(|_| !core) {
            discovery::mark_stale(&mut document, group, version);
        }
        let bytes = render::encode(encoding, &document)?.body;
        let document = Document::new(&source, &hash(&bytes), |out| out.write_all(&bytes))?;
        answer(call, &content_type, self.keep(name, &content_type, document)).await
    }

    /// `GET /openapi/v2`, with the parts of other servers.
    pub(super) async fn v2(
        &self,
        call: &Call,
        config: &RuntimeConfig,
        customs: &[Arc<Version>],
        others: &[Arc<Value>],
    ) -> Result<Response<Body>, Status> {
        let others_text: String = others.iter().map(|part| part.to_string()).collect();
        let etag = openapi::hash(&format!("v2{config:?}{others_text}"), customs);
        let Some(content_type) = accepted(call, V2_PROTOBUF) else { return Ok(unacceptable()) };
        if let Some(answer) = unmodified(call, content_type, &etag) {
            return Ok(answer);
        }
        large::meet(DOCUMENT_BYTES).await?;
        let making = self.making_v2.lock().await;
        let document = match self.get("v2", content_type, &etag) {
            Some(kept) => kept,
            None => {
                let whole = Whole::new(config, customs, others);
                let write = if content_type == JSON { Whole::write_json } else { Whole::write_protobuf };
                self.keep("v2", content_type, Document::new(&etag, &etag, |out| write(&whole, out))?)
            }
        };
        drop(making);
        answer(call, content_type, document).await
    }

    /// `GET /openapi/v3/…`: of one group version.
    pub(super) async fn v3(
        &self,
        call: &Call,
        config: &RuntimeConfig,
        group: &str,
        version: &str,
        customs: &[Arc<Version>],
    ) -> Result<Response<Body>, Status> {
        let Some(content_type) = accepted(call, V3_PROTOBUF) else { return Ok(unacceptable()) };
        let (name, etag) = (format!("{group}/{version}"), openapi::v3_hash(group, version, customs));
        let is_outdated = call.query.get("hash").is_some_and(|asked| !asked.is_empty() && asked != etag);
        if let Some(answer) = unmodified(call, content_type, &etag).filter(|_| !is_outdated) {
            return Ok(answer);
        }
        let document = match self.get(&name, content_type, &etag) {
            Some(kept) => kept,
            None => {
                large::meet(DOCUMENT_BYTES).await?;
                let tree = openapi::v3(config, group, version, customs).ok_or_else(unknown_path)?;
                let text = if content_type == JSON { tree.to_string().into_bytes() } else { gnostic::v3(&tree) };
                self.keep(&name, content_type, Document::new(&etag, &etag, |out| out.write_all(&text))?)
            }
        };
        if is_outdated {
            return moved(&openapi::v3_url(group, version, customs));
        }
        answer(call, content_type, document).await
    }
}

/// Not to be kept: a hash comes back when a change is undone, and two of these would then lead to each other.
fn moved(url: &str) -> Result<Response<Body>, Status> {
    let mut response = reply(StatusCode::MOVED_PERMANENTLY, JSON, Vec::new());
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, HeaderValue::from_str(url).map_err(Status::internal)?);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    Ok(response)
}

/// Without a body, as upstream's.
fn unacceptable() -> Response<Body> {
    let mut response = reply(StatusCode::NOT_ACCEPTABLE, JSON, Vec::new());
    response.headers_mut().remove(header::CONTENT_TYPE);
    response
}

fn hash(value: impl Hash) -> String {
    format!("{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(value))
}

/// The answer for who has a document already.
fn unmodified(call: &Call, content_type: &str, etag: &str) -> Option<Response<Body>> {
    let has_it = call.header(header::IF_NONE_MATCH) == format!("\"{etag}\"");
    has_it.then(|| cacheable(call, etag, reply(StatusCode::NOT_MODIFIED, content_type, Vec::new())))
}

/// A document as its reader takes it.
async fn answer(call: &Call, content_type: &str, document: Document) -> Result<Response<Body>, Status> {
    let Document { etag, zipped, bytes, .. } = document;
    if let Some(answer) = unmodified(call, content_type, &etag) {
        return Ok(answer);
    }
    let response = if accepts_gzip(&call.headers) {
        let mut response = reply(StatusCode::OK, content_type, zipped);
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        response
    } else {
        large::meet(bytes).await?;
        let mut text = Vec::with_capacity(bytes);
        flate2::read::GzDecoder::new(&zipped[..]).read_to_end(&mut text).map_err(Status::internal)?;
        reply(StatusCode::OK, content_type, text)
    };
    Ok(cacheable(call, &etag, response))
}

/// With what caches go by. A 304 repeats it, for they take its headers in the place of those they have. Source: RFC 9110, 15.4.5.
fn cacheable(call: &Call, etag: &str, mut response: Response<Body>) -> Response<Body> {
    let headers = response.headers_mut();
    if let Ok(etag) = HeaderValue::from_str(&format!("\"{etag}\"")) {
        headers.insert(header::ETAG, etag);
    }
    headers.insert(header::VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    let is_for_ever = call.query.get("hash") == Some(etag);
    let cache = if is_for_ever { "public, immutable, max-age=31536000" } else { "no-cache, private" };
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
    response
}
