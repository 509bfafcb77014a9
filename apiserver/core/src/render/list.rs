//! Lists, encoded item by item: there is never a tree of more than one object.

use api::protobuf;
use api::resources::Resource;
use api::schema::{TypeId, kind_type};
use api::status::Status;
use bytes::{BufMut as _, Bytes, BytesMut};
use serde_json::{Value, json};

use super::{View, list_kind, table_document};
use crate::negotiate::{Encoding, Shape};
use crate::{stored, table};

/// A list that is being written.
#[derive(Debug)]
pub struct List {
    resource: &'static Resource,
    view: View,
    /// What was written since the last [`List::take`].
    items: Vec<u8>,
    is_empty: bool,
}

impl List {
    /// One without items.
    pub fn new(resource: &'static Resource, view: View) -> Self {
        Self { resource, view, items: Vec::new(), is_empty: true }
    }

    /// Makes room for so many bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.items.reserve(bytes);
    }

    /// Adds an object that is stored as it is served.
    ///
    /// # Errors
    /// 500 if the bytes are no such object.
    pub fn push_stored(&mut self, bytes: &[u8], revision: i64) -> Result<(), Status> {
        let name = self.resource.name;
        let damaged =
            |why| Status::internal(format!("one of the stored {name}, of revision {revision}, is no object: {why}"));
        if self.view.is_plain() {
            self.separate();
            return stored::write_item(bytes, revision, self.resource.custom.is_some(), &mut self.items)
                .map_err(damaged);
        }
        if self.view.form.encoding != Encoding::Protobuf {
            return self.push(stored::decode(bytes, revision).map_err(damaged)?);
        }
        let (mut served, mut message) = (BytesMut::new(), Vec::with_capacity(bytes.len()));
        stored::write_served(bytes, revision, &mut served).map_err(damaged)?;
        protobuf::transcode(self.item_type()?, &served, &mut message).map_err(Status::internal)?;
        protobuf::list_item(&message, &mut self.items);
        Ok(())
    }

    /// Adds an object.
    ///
    /// # Errors
    /// 500 if it isn't of the resource.
    pub fn push(&mut self, mut object: Value) -> Result<(), Status> {
        let item = match self.view.form.shape {
            Shape::Table(version) => table::row(self.resource, &object, self.view.now, self.view.include, version),
            Shape::PartialMetadata(version) => table::partial(&object, version),
            Shape::Object => {
                if let Some(map) = object.as_object_mut().filter(|_| self.resource.custom.is_none()) {
                    map.retain(|field, _| field != "kind" && field != "apiVersion");
                }
                object
            }
        };
        self.separate();
        match self.view.form.encoding {
            Encoding::Json => serde_json::to_writer(&mut self.items, &item).map_err(Status::internal)?,
            Encoding::Yaml => self.items.put_slice(api::yaml::to_string(&vec![item].into()).as_bytes()),
            Encoding::Protobuf => protobuf::list_item(
                &protobuf::encode(self.item_type()?, &item).map_err(Status::internal)?,
                &mut self.items,
            ),
        }
        Ok(())
    }

    fn separate(&mut self) {
        if !std::mem::take(&mut self.is_empty) && self.view.form.encoding == Encoding::Json {
            self.items.push(b',');
        }
    }

    fn item_type(&self) -> Result<TypeId, Status> {
        let ty = if self.view.form.shape == Shape::Object {
            self.resource.ty
        } else {
            kind_type("meta.k8s.io", "v1", "PartialObjectMetadata")
        };
        ty.ok_or_else(|| Status::not_acceptable(format!("{} has no protobuf form", self.resource.kind)))
    }

    /// The items that were added since the last time.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.items).into()
    }

    /// What stands before and behind all items. JSON needn't know how many `bytes` they take, nor wait for them.
    ///
    /// # Errors
    /// 406 if the list has no protobuf form.
    pub fn frame(&self, mut metadata: Value, bytes: usize) -> Result<[Bytes; 2], Status> {
        if self.resource.custom.is_some() && self.view.form.shape == Shape::Object && metadata.get("continue").is_none()
        {
            metadata["continue"] = "".into();
        }
        let head = |kind: &str, version: &str| json!({"kind": kind, "apiVersion": version, "metadata": metadata});
        let (mut head, field) = match self.view.form.shape {
            Shape::Object => (head(&list_kind(self.resource), &self.resource.api_version()), "items"),
            Shape::PartialMetadata(version) => {
                (head("PartialObjectMetadataList", &format!("meta.k8s.io/{version}")), "items")
            }
            Shape::Table(version) => (table_document(self.resource, version, metadata, Vec::new()), "rows"),
        };
        crate::meta::take(&mut head, "/rows");
        Ok(match self.view.form.encoding {
            Encoding::Json => {
                let mut open = head.to_string();
                open.pop();
                [format!("{open},\"{field}\":[").into(), "]}".into()]
            }
            Encoding::Yaml => [
                format!("{}{field}:\n", api::yaml::to_string(&head)).into(),
                if self.is_empty { "  []\n" } else { "" }.into(),
            ],
            Encoding::Protobuf => {
                let without_items = super::protobuf(&head)?;
                let protobuf::Envelope { api_version, kind, raw } =
                    protobuf::decode_envelope(&without_items).map_err(Status::internal)?;
                [
                    [&protobuf::envelope_start(&api_version, &kind, raw.len() + bytes), raw].concat().into(),
                    protobuf::ENVELOPE_END.into(),
                ]
            }
        })
    }
}
