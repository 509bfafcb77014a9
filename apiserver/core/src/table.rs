//! Tables: how `kubectl get` sees objects.
//!
//! Columns come from the facts table; a cell's text is made here, one function
//! a kind. A kind without printers of its own has Name and Created At, as in
//! Kubernetes. Source: `pkg/printers/internalversion/printers.go`.

mod cells;
mod control;
mod custom;
mod meanings;
mod network;
mod pod;
mod workload;

pub use cells::duration;

use std::sync::LazyLock;

use api::columns::{self, Column};
use api::resources::Resource;
use serde_json::{Value, json};

use crate::sparse::Fields;
use crate::{meta, storage_form, stored};

/// How much of each object a table row carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include {
    /// Cells alone.
    None,
    /// PartialObjectMetadata.
    Metadata,
    /// The whole object.
    Object,
}

impl Include {
    /// Reads `includeObject`; `None` if the value is unknown.
    pub fn parse(text: Option<&str>) -> Option<Self> {
        match text {
            None | Some("" | "Metadata") => Some(Include::Metadata),
            Some("None") => Some(Include::None),
            Some("Object") => Some(Include::Object),
            Some(_) => None,
        }
    }

    /// What a row carries of an object.
    pub(crate) fn of(self, object: &Value, version: &str) -> Value {
        match self {
            Include::None => Value::Null,
            Include::Object => object.clone(),
            Include::Metadata => partial(object, version),
        }
    }
}

/// The table's columns, as the client reads them.
pub fn column_definitions(resource: &Resource) -> Value {
    if let Some(custom) = &resource.custom {
        return custom::definitions(&custom.columns);
    }
    let columns = columns::columns(resource.kind);
    if columns.is_empty() {
        return json!([definition("", &NAME), definition("", &Column { name: "Created At", ..AGE })]);
    }
    columns.iter().map(|column| definition(resource.kind, column)).collect()
}

const NAME: Column = Column { name: "Name", ty: "string", format: "name", priority: 0, description: "" };
const AGE: Column = Column { name: "Age", ty: "date", format: "", ..NAME };

/// All that the row of a kind without columns looks at.
static NAME_AND_BIRTH: LazyLock<Fields> =
    LazyLock::new(|| Fields::at(&["/metadata/name", "/metadata/creationTimestamp"]));

fn definition(kind: &'static str, column: &Column) -> Value {
    json!({"name": column.name, "type": column.ty, "format": column.format, "description": meanings::of(kind, column.name),
        "priority": column.priority})
}

/// The row of one object. `now`: seconds since the epoch, for ages.
pub fn row(resource: &Resource, object: &Value, now: i64, include: Include, version: &str) -> Value {
    let mut row = without_object(resource, object, now);
    row["object"] = include.of(object, version);
    row
}

/// The cells and conditions of stored bytes, of which no more is decoded than they show; `None` if that takes all.
pub(crate) fn of_stored(resource: &Resource, bytes: &[u8], revision: i64, now: i64) -> Option<Value> {
    let shown = match (resource.group, resource.name) {
        ("", "pods") => pod::SHOWN.decode(bytes)?,
        _ if shows_owners(resource) => return None,
        // Such as definitions, of up to a megabyte each.
        _ if resource.custom.is_none() && columns::columns(resource.kind).is_empty() => NAME_AND_BIRTH.decode(bytes)?,
        _ => stored::decode_apart(bytes, revision)?.0,
    };
    Some(without_object(resource, &shown, now))
}

/// A row's cells and conditions.
fn without_object(resource: &Resource, object: &Value, now: i64) -> Value {
    let conditions = ((resource.group, resource.name) == ("", "pods")).then(|| pod::conditions(object)).flatten();
    let cells = ("cells", cells_of(resource, object, now).into());
    std::iter::once(cells).chain(conditions.map(|conditions| ("conditions", conditions))).collect()
}

fn cells_of(resource: &Resource, object: &Value, now: i64) -> Vec<Value> {
    // The older version of an autoscaler has most of its targets in annotations.
    if let Some(stored) = storage_form::judged_as(resource).filter(|_| resource.group == "autoscaling") {
        let mut object = object.clone();
        storage_form::convert(resource, stored, &mut object);
        return cells_of(stored, &object, now);
    }
    match (&resource.custom, columns::columns(resource.kind)) {
        (Some(custom), _) => custom::cells(&custom.columns, object, now),
        (None, []) => vec![meta::name(object).into(), meta::field(object, "creationTimestamp").into()],
        (None, columns) => columns.iter().map(|c| cells::cell(resource.kind, c.name, object, now)).collect(),
    }
}

/// Whether a cell may show something of `managedFields`.
fn shows_owners(resource: &Resource) -> bool {
    let mut columns = resource.custom.iter().flat_map(|custom| &custom.columns);
    columns.any(|column| column.path.contains("managedFields") || column.path.contains(".."))
}

/// An object's metadata alone, as PartialObjectMetadata.
pub fn partial(object: &Value, version: &str) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"),
        "metadata": object.get("metadata")})
}

#[cfg(test)]
mod tests;
