//! `metadata.managedFields`: who owns what, as it is stored.
//!
//! Source: `meta/v1` ManagedFieldsEntry, `managedfields/internal/managedfields.go`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::set::Set;
use crate::meta;

/// How a manager writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// It says what it wants.
    Apply,
    /// It changes what is there.
    Update,
}

/// Whoever writes: a name, and how it writes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Manager {
    /// How it writes.
    pub operation: Operation,
    /// Such as `kubectl`.
    pub name: String,
    /// `apiVersion` of the objects that it writes.
    pub api_version: String,
    /// Such as `status`; empty for the object itself.
    pub subresource: String,
}

impl Manager {
    /// Whether it is the same as one who applies: that he is in every version.
    pub fn is(&self, applier: &Self) -> bool {
        (self.operation, &self.name, &self.subresource) == (applier.operation, &applier.name, &applier.subresource)
    }

    /// As conflicts name it.
    pub(super) fn shown(&self) -> String {
        let mut out = format!("{:?}", self.name);
        if !self.subresource.is_empty() {
            out.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if self.operation == Operation::Update {
            out.push_str(&format!(" using {}", self.api_version));
        }
        out
    }
}

/// What a manager owns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Owned {
    /// Its fields.
    pub set: Set,
    /// When it last got any, RFC 3339; may be empty.
    pub time: String,
}

/// All managers of an object.
pub type Managers = BTreeMap<Manager, Owned>;

/// The managers of an object.
pub fn read(object: &Value) -> Managers {
    let entry = |entry: &Value| {
        let text = |field: &str| meta::text(entry, field).to_owned();
        let operation = if meta::text(entry, "/operation") == "Apply" { Operation::Apply } else { Operation::Update };
        let manager = Manager {
            operation,
            name: text("/manager"),
            api_version: text("/apiVersion"),
            subresource: text("/subresource"),
        };
        let set = Set::of_json(entry.get("fieldsV1")?);
        Some((manager, Owned { set, time: text("/time") }))
    };
    meta::items(object, "/metadata/managedFields").iter().filter_map(entry).collect()
}

/// Why the `managedFields` that a client or a webhook has written can't be read. Then they are passed over as a whole.
pub fn fault(object: &Value) -> Option<String> {
    fn has_steps(fields: &Value) -> bool {
        let is_step = |step: &str| step == "." || step.as_bytes().get(1) == Some(&b':');
        fields.as_object().is_some_and(|all| all.iter().all(|(step, below)| is_step(step) && has_steps(below)))
    }
    meta::items(object, "/metadata/managedFields").iter().enumerate().find_map(|(index, entry)| {
        Some(if !matches!(meta::text(entry, "/operation"), "Apply" | "Update") {
            "operation must be `Apply` or `Update`".to_owned()
        } else if meta::text(entry, "/apiVersion").is_empty() {
            "apiVersion must not be empty".to_owned()
        } else if meta::text(entry, "/fieldsType").is_empty() {
            format!("missing fieldsType in managed fields entry {index}")
        } else if entry["fieldsType"] != "FieldsV1" || !entry.get("fieldsV1").is_none_or(has_steps) {
            format!("invalid fields in managed fields entry {index}")
        } else {
            return None;
        })
    })
}

/// Puts back the `managedFields` that were `asked` for if judges have spoilt them; returns what the author is warned of then.
/// Source: apiserver `pkg/endpoints/handlers/fieldmanager/admission.go`.
pub fn restore(asked: &Value, judged: &mut Value) -> Option<String> {
    let before = meta::at(asked, "/metadata/managedFields");
    let why = fault(judged).filter(|_| before != meta::at(judged, "/metadata/managedFields"))?;
    match before {
        Some(before) => meta::set(judged, "managedFields", before.clone()),
        None => meta::unset(judged, "managedFields"),
    }
    Some(format!(
        ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated mutating admission \
        controller; please fix your requests: {why}"
    ))
}

/// Writes the managers into an object's metadata.
pub fn write(object: &mut Value, managers: &Managers) {
    if managers.is_empty() {
        meta::unset(object, "managedFields");
        return;
    }
    let mut sorted: Vec<(&Manager, &Owned)> = managers.iter().collect();
    sorted.sort_by_key(|(manager, owned)| (manager.operation, owned.time.as_str(), *manager));
    let entry = |(manager, owned): (&Manager, &Owned)| {
        let operation = if manager.operation == Operation::Apply { "Apply" } else { "Update" };
        let mut entry = json!({"manager": manager.name, "operation": operation, "apiVersion": manager.api_version});
        if !owned.time.is_empty() {
            entry["time"] = owned.time.as_str().into();
        }
        entry["fieldsType"] = "FieldsV1".into();
        entry["fieldsV1"] = owned.set.to_json();
        if !manager.subresource.is_empty() {
            entry["subresource"] = manager.subresource.as_str().into();
        }
        entry
    };
    meta::set(object, "managedFields", sorted.into_iter().map(entry).collect::<Vec<_>>());
}
