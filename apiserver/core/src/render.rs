//! Answers: objects and lists in the form that was negotiated.

mod gzip;
pub mod indent;
mod list;
mod rope;

use api::protobuf::{Transcoder, write_envelope};
use api::resources::Resource;
use api::schema::{TypeId, kind_type};
use api::status::Status;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::negotiate::{Encoding, Form, Shape};
use crate::table::{self, Include};
use crate::{meta, stored};

pub use gzip::{Gzip, Zipped};
pub use list::List;
pub use rope::Rope;

const PARTIAL: &str = "PartialObjectMetadata";

/// An answer's bytes and what they are.
#[derive(Debug, Clone)]
pub struct Rendered {
    /// The `Content-Type`.
    pub content_type: String,
    /// The encoded answer.
    pub body: Bytes,
}

/// What rendering needs to know besides the object.
#[derive(Debug, Clone, Copy)]
pub struct View {
    /// Encoding and shape.
    pub form: Form,
    /// How much of each object a table row carries.
    pub include: Include,
    /// Now, in seconds since the epoch, for ages.
    pub now: i64,
}

impl View {
    /// Whether the answer is the object's own JSON, which can be spliced from stored bytes.
    pub fn is_plain(&self) -> bool {
        self.form == Form { encoding: Encoding::Json, shape: Shape::Object }
    }
}

/// The `Content-Type` of a form.
pub fn content_type(form: Form) -> String {
    form.encoding.media_type().to_owned()
}

/// The tree that is served for one object: itself, its table or its metadata.
pub fn shaped(resource: &Resource, view: View, object: Value) -> Value {
    match view.form.shape {
        Shape::Object => object,
        Shape::PartialMetadata(version) => table::partial(&object, version),
        Shape::Table(version) => {
            let row = table::row(resource, &object, view.now, view.include, version);
            let metadata = json!({"resourceVersion": meta::at(&object, "/metadata/resourceVersion")});
            table_document(resource, version, metadata, vec![row])
        }
    }
}

fn table_document(resource: &Resource, version: &str, metadata: Value, rows: Vec<Value>) -> Value {
    json!({"kind": "Table", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": metadata,
        "columnDefinitions": table::column_definitions(resource), "rows": rows})
}

/// The kind of a list of the resource.
fn list_kind(resource: &Resource) -> String {
    resource.custom.as_ref().map_or_else(|| format!("{}List", resource.kind), |custom| custom.list_kind.to_owned())
}

/// Metadata of a list.
pub fn list_metadata(revision: i64, continue_token: Option<String>, remaining: Option<i64>) -> Value {
    let mut metadata = Map::new();
    metadata.insert("resourceVersion".into(), revision.to_string().into());
    if let Some(token) = continue_token {
        metadata.insert("continue".into(), token.into());
    }
    if let Some(remaining) = remaining {
        metadata.insert("remainingItemCount".into(), remaining.into());
    }
    metadata.into()
}

/// An object that is stored as it is served, encoded without a tree; `None` if its form needs one.
pub fn straight(resource: &Resource, form: Form, bytes: &[u8], revision: i64) -> Option<Bytes> {
    let mut out = Vec::with_capacity(room(form, bytes));
    write_straight(resource, form, (bytes, revision), &mut Transcoder::default(), &mut out)?;
    out.extend((form.encoding == Encoding::Json).then_some(b'\n'));
    Some(out.into())
}

/// The bytes that are worth having ready for that, and for an event around it.
pub fn room(form: Form, stored: &[u8]) -> usize {
    const AROUND_BYTES: usize = 96;
    AROUND_BYTES + if form.shape == Shape::Object { stored.len() } else { 0 }
}

/// Appends what [`straight`] gives, without its line feed. If that is `None` something may have been appended.
pub fn write_straight(
    resource: &Resource,
    form: Form,
    (bytes, revision): (&[u8], i64),
    transcoder: &mut Transcoder,
    out: &mut Vec<u8>,
) -> Option<()> {
    let (api_version, kind) = match (form.encoding, form.shape) {
        (Encoding::Yaml, _) | (_, Shape::Table(_)) => return None,
        (Encoding::Json, Shape::Object) => return stored::write_served(bytes, revision, out).ok(),
        (Encoding::Json, Shape::PartialMetadata(version)) => {
            return stored::write_metadata(bytes, revision, version, out);
        }
        (Encoding::Protobuf, Shape::Object) => (resource.api_version(), resource.kind),
        (Encoding::Protobuf, Shape::PartialMetadata(version)) => (format!("meta.k8s.io/{version}"), PARTIAL),
    };
    let ty = message_type(resource, form.shape)?;
    write_envelope(&api_version, kind, out, |out| transcoder.transcode(ty, bytes, &revision.to_string(), out).ok())
}

/// What one object is in protobuf.
fn message_type(resource: &Resource, shape: Shape) -> Option<TypeId> {
    if shape == Shape::Object { resource.ty } else { kind_type("meta.k8s.io", "v1", PARTIAL) }
}

/// Encodes a tree. JSON is a line, as Go's encoder writes it: scripts count and join them.
///
/// # Errors
/// 406 if the tree's kind has no protobuf form, or it is too large as YAML.
pub fn encode(encoding: Encoding, tree: &Value) -> Result<Rendered, Status> {
    let body = match encoding {
        Encoding::Json => json_line(tree),
        Encoding::Yaml => yaml(tree)?.into_bytes(),
        Encoding::Protobuf => protobuf(tree)?,
    };
    Ok(Rendered { content_type: encoding.media_type().to_owned(), body: body.into() })
}

fn yaml(tree: &Value) -> Result<String, Status> {
    api::yaml::to_string(tree).map_err(|why| Status::not_acceptable(why.to_string()))
}

fn json_line(tree: &Value) -> Vec<u8> {
    let mut line = serde_json::to_vec(tree).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Encodes a document of discovery that isn't aggregated. Those of the core group name no version, nor does their envelope.
///
/// # Errors
/// 500 if it isn't what its kind says.
///
/// Source: apiserver `pkg/endpoints/discovery/util.go`.
pub fn listing(encoding: Encoding, document: &Value) -> Result<Rendered, Status> {
    let kind = meta::text(document, "/kind");
    let Some(ty) = kind_type("", "v1", kind).filter(|_| encoding == Encoding::Protobuf) else {
        return encode(encoding, document);
    };
    let message = api::protobuf::encode(ty, document).map_err(Status::internal)?;
    let body = api::protobuf::encode_envelope(meta::text(document, "/apiVersion"), kind, &message);
    Ok(Rendered { content_type: encoding.media_type().to_owned(), body: body.into() })
}

/// Encodes a tree as protobuf in Kubernetes' envelope.
///
/// # Errors
/// 406 if its kind has no protobuf form.
pub fn protobuf(tree: &Value) -> Result<Vec<u8>, Status> {
    let text = |field: &str| tree.get(field).and_then(Value::as_str).unwrap_or("");
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    api::protobuf::encode_object(tree)
        .map_err(|error| Status::not_acceptable(format!("{api_version} {kind} can't be encoded as protobuf: {error}")))
}
