//! Lists, encoded item by item: there is never a tree of more than one object.

use api::protobuf::{self, Transcoder};
use api::resources::Resource;
use api::schema::TypeId;
use api::status::Status;
use bytes::{BufMut as _, Bytes};
use serde_json::{Value, json};

use super::{Rope, View, list_kind, message_type, table_document};
use crate::negotiate::{Encoding, Shape};
use crate::stored;
use crate::table::{self, Include};

/// A deep object is a hundred times as large when it is indented, and what a list takes is held against its user only page by page.
const YAML_BYTES_MAX: usize = 256 << 20;

/// A list that is being written.
#[derive(Debug)]
pub struct List {
    resource: &'static Resource,
    view: View,
    /// What was written since the last [`List::take`].
    items: Vec<u8>,
    /// What that is expected to come to: growing to it would copy all once more.
    room: usize,
    /// Stored bytes, each with the place in `items` where it belongs.
    spliced: Vec<(usize, Bytes)>,
    spliced_bytes: usize,
    /// Bytes of the items that were taken.
    taken: usize,
    is_empty: bool,
    transcoder: Transcoder,
}

impl List {
    /// One without items.
    pub fn new(resource: &'static Resource, view: View) -> Self {
        Self {
            resource,
            view,
            items: Vec::new(),
            room: 0,
            spliced: Vec::new(),
            spliced_bytes: 0,
            taken: 0,
            is_empty: true,
            transcoder: Transcoder::default(),
        }
    }

    /// One for items that follow some of this one's, and are then given to [`List::push_taken`]. YAML, which is bounded as a whole, has none.
    pub fn sequel(&self) -> Option<Self> {
        (!self.is_empty && self.view.form.encoding != Encoding::Yaml)
            .then(|| Self { is_empty: false, ..Self::new(self.resource, self.view) })
    }

    /// Bytes of the items that weren't taken yet.
    pub fn pending(&self) -> usize {
        self.items.len() + self.spliced_bytes
    }

    /// Bytes of all items.
    pub fn bytes(&self) -> usize {
        self.taken + self.pending()
    }

    /// Puts stored objects, which come by name, into the order in which they are shown: flow schemas' rows stand as they are tried.
    pub fn order<T>(&self, page: &mut [T], bytes: impl Fn(&T) -> &[u8]) {
        if matches!(self.view.form.shape, Shape::Table(_))
            && (self.resource.group, self.resource.name) == ("flowcontrol.apiserver.k8s.io", "flowschemas")
        {
            page.sort_by_cached_key(|one| stored::decode(bytes(one), 0).ok()?["spec"]["matchingPrecedence"].as_i64());
        }
    }

    /// Adds an object that is stored as it is served.
    ///
    /// # Errors
    /// 500 if the bytes are no such object.
    pub fn push_stored(&mut self, bytes: &Bytes, revision: i64) -> Result<(), Status> {
        let name = self.resource.name;
        let damaged =
            |why| Status::internal(format!("one of the stored {name}, of revision {revision}, is no object: {why}"));
        let (before, was_empty) = (self.items.len(), self.is_empty);
        self.separate();
        let written = match (self.view.form.encoding, self.view.form.shape) {
            (Encoding::Json, Shape::Object) => {
                let is_typed = self.resource.custom.is_some();
                let rest = stored::write_head(bytes, revision, is_typed, &mut self.items).map_err(damaged)?;
                self.spliced.push((self.items.len(), bytes.slice_ref(rest)));
                self.spliced_bytes += rest.len();
                Some(())
            }
            (Encoding::Json, Shape::PartialMetadata(version)) => {
                stored::write_metadata(bytes, revision, version, &mut self.items)
            }
            (Encoding::Json, Shape::Table(version)) => self.write_row(bytes, revision, version),
            (Encoding::Protobuf, _) => {
                let (ty, version) = (self.item_type()?, revision.to_string());
                protobuf::write_item(&mut self.items, |out| self.transcoder.transcode(ty, bytes, &version, out).ok())
            }
            (Encoding::Yaml, _) => None,
        };
        if written.is_none() {
            self.items.truncate(before);
            self.is_empty = was_empty;
            self.push(stored::decode(bytes, revision).map_err(damaged)?)?;
        }
        Ok(())
    }

    /// The row that kubectl asks for, whose metadata is handed on: who owns what would be most of the tree.
    fn write_row(&mut self, bytes: &[u8], revision: i64, version: &str) -> Option<()> {
        if self.view.include != Include::Metadata {
            return None;
        }
        let out = &mut self.items;
        serde_json::to_writer(&mut *out, &table::of_stored(self.resource, bytes, revision, self.view.now)?).ok()?;
        // Its closing brace.
        out.pop();
        out.put_slice(b",\"object\":");
        stored::write_metadata(bytes, revision, version, out).map(|()| out.push(b'}'))
    }

    /// Adds an object.
    ///
    /// # Errors
    /// 500 if it isn't of the resource; 406 for too much YAML.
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
            Encoding::Yaml if self.bytes() > YAML_BYTES_MAX => {
                return Err(Status::not_acceptable("the list is too large as YAML; ask for JSON, or for pages"));
            }
            Encoding::Yaml => self.items.put_slice(super::yaml(&vec![item].into())?.as_bytes()),
            Encoding::Protobuf => {
                let message = protobuf::encode(self.item_type()?, &item).map_err(Status::internal)?;
                protobuf::write_item(&mut self.items, |out| out.put_slice(&message));
            }
        }
        Ok(())
    }

    /// Counts items of so many bytes that are sent from elsewhere, behind those that were taken.
    pub fn push_taken(&mut self, bytes: usize) {
        (self.taken, self.is_empty) = (self.taken + bytes, false);
    }

    fn separate(&mut self) {
        self.items.reserve(std::mem::take(&mut self.room));
        if !std::mem::take(&mut self.is_empty) && self.view.form.encoding == Encoding::Json {
            self.items.push(b',');
        }
    }

    fn item_type(&self) -> Result<TypeId, Status> {
        let ty = message_type(self.resource, self.view.form.shape);
        ty.ok_or_else(|| Status::not_acceptable(format!("{} has no protobuf form", self.resource.kind)))
    }

    /// The items that were added since the last time.
    pub fn take(&mut self) -> Rope {
        (self.taken, self.spliced_bytes) = (self.bytes(), 0);
        self.room = self.items.len() + self.items.len() / 8;
        // Without room to spare, which nobody would count.
        let written = Bytes::from(std::mem::take(&mut self.items).into_boxed_slice());
        let (mut from, mut rope) = (0, Rope::default());
        for (at, stored) in self.spliced.drain(..) {
            rope.push(written.slice(from..at));
            rope.push(stored);
            from = at;
        }
        rope.push(written.slice(from..));
        rope
    }

    /// What stands before and behind all items. Only in JSON may more be added afterwards.
    ///
    /// # Errors
    /// 406 if the list has no protobuf form.
    pub fn frame(&self, mut metadata: Value) -> Result<[Bytes; 2], Status> {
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
                [format!("{open},\"{field}\":[").into(), "]}\n".into()]
            }
            Encoding::Yaml => {
                [format!("{}{field}:\n", super::yaml(&head)?).into(), if self.is_empty { "  []\n" } else { "" }.into()]
            }
            Encoding::Protobuf => {
                let without_items = super::protobuf(&head)?;
                let protobuf::Envelope { api_version, kind, raw } =
                    protobuf::decode_envelope(&without_items).map_err(Status::internal)?;
                [
                    [&protobuf::envelope_start(&api_version, &kind, raw.len() + self.bytes()), raw].concat().into(),
                    protobuf::ENVELOPE_END.into(),
                ]
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::negotiate::Form;

    #[test]
    fn what_is_spliced_is_what_a_tree_would_give() {
        let maps = api::resources::find("", "v1", "configmaps").expect("a resource");
        let owners = json!([{"manager": "m", "fieldsV1": {"f:data": {}}}]);
        let object =
            json!({"metadata": {"name": "a", "labels": {"b": "c"}, "managedFields": owners}, "data": {"d": "e"}});
        let bytes = stored::encode(&object, "v1", "ConfigMap", None);
        for (encoding, shape) in [
            (Encoding::Json, Shape::Object),
            (Encoding::Json, Shape::PartialMetadata("v1")),
            (Encoding::Json, Shape::Table("v1")),
            (Encoding::Protobuf, Shape::Object),
            (Encoding::Protobuf, Shape::PartialMetadata("v1")),
        ] {
            let view = View { form: Form { encoding, shape }, include: Include::Metadata, now: 0 };
            let [mut spliced, mut decoded] = [(); 2].map(|()| List::new(maps, view));
            for revision in [7, 8] {
                spliced.push_stored(&bytes, revision).expect("an object");
                decoded.push(stored::decode(&bytes, revision).expect("JSON")).expect("an object");
            }
            let read = |mut list: List| {
                let items = Bytes::from_iter(list.take().flatten());
                let [head, tail] = list.frame(json!({})).expect("a frame");
                let whole = [head, items, tail].concat();
                match encoding {
                    Encoding::Json => serde_json::from_slice(&whole).expect("JSON"),
                    _ => protobuf::decode_object(&whole).expect("protobuf"),
                }
            };
            assert_eq!(read(spliced), read(decoded), "{encoding:?} {shape:?}");
        }
    }
}
