//! The documents of OpenAPI. Each is made only for who hasn't got it.

use std::collections::HashMap;
use std::sync::Arc;

use api::status::Status;
use apiserver_core::custom::Version;
use apiserver_core::openapi;
use bytes::Bytes;
use http::{Response, header};
use serde_json::Value;
use tokio::sync::Mutex;

use super::Tag;
use crate::http::{Body, Call};
use crate::large;
use crate::router::unknown_path;

/// About what a document takes, at the least.
const DOCUMENT_BYTES: usize = 512 << 10;
const JSON: &str = "application/json";
/// Clients ask with an `@` before the version, which Go's own parser of media types
/// refuses in an answer: upstream answers with a dot.
const GNOSTIC: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Version 2, which is one document of everything, in the forms that were asked for: with hundreds of definitions it takes
/// seconds to make, and Helm asks for it at each run.
#[derive(Default)]
pub(crate) struct Swagger(Mutex<Made>);

#[derive(Default)]
struct Made {
    etag: String,
    /// By media type, and whether it is zipped: four at most.
    forms: HashMap<(&'static str, bool), Bytes>,
}

impl Swagger {
    /// `GET /openapi/v2`, with the parts of other servers.
    pub(super) async fn answer(
        &self,
        call: &Call,
        customs: &[Arc<Version>],
        others: &[Arc<Value>],
    ) -> Result<Response<Body>, Status> {
        let others_text: String = others.iter().map(|part| part.to_string()).collect();
        let etag = openapi::hash(&["v2", &others_text].concat(), customs);
        // kubectl before 1.29 takes nothing but the protobuf form.
        let is_protobuf = call.header(header::ACCEPT).contains("application/com.github.proto-openapi.spec.v2");
        let content_type = if is_protobuf { GNOSTIC } else { JSON };
        let tag = Tag { call, content_type, etag: &etag };
        if let Some(answer) = tag.unmodified() {
            return Ok(answer);
        }
        large::meet(DOCUMENT_BYTES).await?;
        // One makes it for all who ask meanwhile.
        let mut made = self.0.lock().await;
        if made.etag != etag {
            *made = Made { etag: etag.clone(), forms: HashMap::new() };
        }
        let encoded = made.forms.entry((content_type, tag.is_zipped())).or_insert_with(|| {
            tag.encode(match is_protobuf {
                true => openapi::v2_protobuf(customs, others),
                false => openapi::v2(customs, others).to_string().into_bytes(),
            })
        });
        Ok(tag.answer(encoded.clone(), false))
    }
}

/// `GET /openapi/v3/…`: of one group version.
pub(super) async fn v3(
    call: &Call,
    group: &str,
    version: &str,
    customs: &[Arc<Version>],
) -> Result<Response<Body>, Status> {
    let etag = openapi::v3_hash(group, version, customs);
    let tag = Tag { call, content_type: JSON, etag: &etag };
    if let Some(answer) = tag.unmodified() {
        return Ok(answer);
    }
    large::meet(DOCUMENT_BYTES).await?;
    let document = openapi::v3(group, version, customs).ok_or_else(unknown_path)?;
    Ok(tag.answer(tag.encode(document.to_string().into_bytes()), call.query.get("hash") == Some(&etag)))
}
