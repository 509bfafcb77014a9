//! Custom resources: what a CustomResourceDefinition makes of the API.
//!
//! A definition becomes one [`Version`] for each version that it serves: a [`Resource`] like those of the table, and the
//! [`schema`] that takes the place of a type. Everything else treats both alike.
//! Source: `k8s.io/apiextensions-apiserver`.

mod approval;
mod check;
pub mod conversion;
mod definition;
mod dormant;
mod keywords;
mod lists;
mod outline;
mod prune;
mod rules;
pub mod schema;
mod structural;
#[cfg(test)]
mod tests;

pub(crate) use definition::{BUNDLE, finish, has_usable_bundle, kind_name, normalize, note_storage_version, too_many};
pub use definition::{accept_names, left_versions, misnamed, validate};
pub(crate) use rules::is_of_cost;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use api::decode::{self, DecodeError, Validation};
use api::resources::{self, Column, Custom, Resource, Scale};
use api::status::{Cause, Status};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use self::dormant::Dormant;
use self::outline::Steps;
use self::prune::{Nulls, Told};
use crate::lifecycle::Part;
use crate::{meta, stored};

const UNCHECKED: &str = "Invalid value: null: some validation rules were not checked because the object was invalid; \
    correct the existing errors to complete validation";

/// By `apiVersion`.
type Schemas = BTreeMap<String, Arc<Dormant>>;

/// One version of a custom resource, as it is served.
#[derive(Debug)]
pub struct Version {
    /// Its entry in the API.
    pub resource: &'static Resource,
    /// Those of `status` and `scale`, if it has them.
    pub subresources: Vec<&'static Resource>,
    schema: Arc<Dormant>,
    /// That of each version of its definition, served or not.
    schemas: Arc<Schemas>,
    /// The entry of each version of its definition, served or not: a rule of admission for one of them means all.
    pub equivalents: Arc<[&'static Resource]>,
    /// Its definition's.
    pub uid: String,
    /// Its definition's.
    pub generation: i64,
    /// Its definition is. Until then nobody is told of it, and only who knows it can use it.
    pub is_established: bool,
    /// What clients are told if the version is about to go.
    pub warning: Option<String>,
    /// Who converts its objects to and from other versions; `None`: all versions have the same fields.
    pub conversion: Option<Arc<Value>>,
    /// Of all that OpenAPI says of it, once that was asked for.
    pub(crate) digest: OnceLock<u64>,
}

fn leaked(text: &str) -> &'static str {
    resources::intern(text)
}

/// Whether a definition has had its names. While it waits for its converter's CA it isn't established, but the operator that
/// will fill that in may need the objects first. Source: `apiextensions-apiserver/pkg/apiserver/customresource_handler.go`.
pub fn is_served(definition: &Value) -> bool {
    let mut conditions = meta::items(definition, "/status/conditions").iter();
    conditions.any(|it| it["type"] == "Established" && (it["status"] == "True" || it["reason"] == "InvalidCABundle"))
}

/// Every version that a definition serves. One that was never accepted serves none.
pub fn versions(definition: &Value) -> Vec<Arc<Version>> {
    if !is_served(definition) || approval::is_in_a_built_in_group(definition) {
        return Vec::new();
    }
    let all = meta::items(definition, "/spec/versions");
    let stored =
        all.iter().find(|version| version["storage"] == true).map(|version| resource(definition, version, None));
    let each = schemas(all);
    let name = |version| format!("{}/{}", meta::text(definition, "/spec/group"), meta::text(version, "/name"));
    let schemas = Arc::new(all.iter().map(name).zip(each.clone()).collect());
    let equivalents: Arc<[_]> = all.iter().map(|version| resource(definition, version, stored)).collect();
    let served = all.iter().zip(equivalents.iter().copied().zip(each)).filter(|(version, _)| version["served"] == true);
    let (shared, conversion) = ((&equivalents, &schemas), conversion::webhook(definition).map(Arc::new));
    served
        .map(|(version, own)| Arc::new(self::version(definition, version, own, shared, conversion.as_ref())))
        .collect()
}

/// Whether a change of a definition is of those that make other resources each time, which stay until the process ends. `old` is null
/// if it is new. Other changes add a few at most, and only once.
pub fn adds_resources(old: &Value, new: &Value) -> bool {
    fn parts(definition: &Value) -> impl Iterator<Item = &Value> {
        let of_versions = meta::items(definition, "/spec/versions").iter().flat_map(|version| {
            ["name", "storage", "additionalPrinterColumns", "selectableFields", "subresources"]
                .map(|field| &version[field])
        });
        let spec = &definition["spec"];
        [&spec["scope"], &spec["names"], &definition["status"]["acceptedNames"]].into_iter().chain(of_versions)
    }
    parts(old).ne(parts(new))
}

/// Those of versions, in their order. Many say the same, and share it.
fn schemas(versions: &[Value]) -> Vec<Arc<Dormant>> {
    let mut all: Vec<Arc<Dormant>> = Vec::new();
    for version in versions {
        let own = Dormant::new(&version["schema"]["openAPIV3Schema"]);
        all.push(all.iter().find(|other| other.text() == own.text()).cloned().unwrap_or_else(|| own.into()));
    }
    all
}

fn resource(definition: &Value, version: &Value, storage: Option<&'static Resource>) -> &'static Resource {
    let text = |path: &str| leaked(meta::text(definition, path));
    let list = |path: &str| -> Vec<&'static str> {
        meta::items(definition, path).iter().filter_map(Value::as_str).map(leaked).collect()
    };
    let name = leaked(meta::text(version, "/name"));
    let is_status = meta::at(version, "/subresources/status").is_some();
    // No object is so deep. A tree along a longer one would overflow the stack.
    let pointer = |path: &str| leaked(&Vec::from_iter(path.split(['.', '/']).take(128)).join("/"));
    let scale = meta::at(version, "/subresources/scale").map(|scale| Scale {
        spec: pointer(meta::text(scale, "/specReplicasPath")),
        status: pointer(meta::text(scale, "/statusReplicasPath")),
        selector: pointer(meta::text(scale, "/labelSelectorPath")),
    });
    let column = |column: &Value| Column {
        name: leaked(meta::text(column, "/name")),
        ty: leaked(meta::text(column, "/type")),
        format: leaked(meta::text(column, "/format")),
        description: leaked(meta::text(column, "/description")),
        priority: column.get("priority").and_then(Value::as_i64).unwrap_or(0),
        path: leaked(meta::text(column, "/jsonPath")),
    };
    let selectable = |field: &Value| {
        let path = meta::text(field, "/jsonPath");
        (leaked(path.trim_start_matches('.')), leaked(path))
    };
    let stored_as =
        [text("/spec/group"), storage.map_or(name, |storage| storage.version), text("/spec/names/kind")].join("/");
    resources::add(Resource {
        group: text("/spec/group"),
        version: name,
        name: text("/spec/names/plural"),
        singular: text("/status/acceptedNames/singular"),
        kind: text("/spec/names/kind"),
        namespaced: meta::text(definition, "/spec/scope") == "Namespaced",
        verbs: vec!["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"],
        short_names: list("/status/acceptedNames/shortNames"),
        categories: list("/spec/names/categories"),
        storage_version_hash: leaked(&STANDARD.encode(&digest(&SHA256, stored_as.as_bytes()).as_ref()[..8])),
        subresource: None,
        kind_group: None,
        kind_version: None,
        ty: None,
        custom: Some(Custom {
            storage: storage.filter(|storage| storage.version != name),
            list_kind: text("/status/acceptedNames/listKind"),
            is_mixed: definition["metadata"]["generation"].as_i64() > Some(1),
            has_status: is_status,
            scale,
            columns: meta::items(version, "/additionalPrinterColumns").iter().map(column).collect(),
            selectable: meta::items(version, "/selectableFields").iter().map(selectable).collect(),
        }),
    })
}

fn subresource(of: &'static Resource, name: &'static str) -> &'static Resource {
    let is_scale = name == "scale";
    resources::add(Resource {
        singular: "",
        kind: if is_scale { "Scale" } else { of.kind },
        verbs: vec!["get", "patch", "update"],
        short_names: Vec::new(),
        categories: Vec::new(),
        storage_version_hash: "",
        subresource: Some(name),
        kind_group: is_scale.then_some("autoscaling"),
        kind_version: is_scale.then_some("v1"),
        ty: if is_scale { api::schema::kind_type("autoscaling", "v1", "Scale") } else { None },
        custom: None,
        ..*of
    })
}

fn version(
    definition: &Value,
    version: &Value,
    (resource, schema): (&'static Resource, Arc<Dormant>),
    (equivalents, schemas): (&Arc<[&'static Resource]>, &Arc<Schemas>),
    conversion: Option<&Arc<Value>>,
) -> Version {
    let (has_status, has_scale) =
        resource.custom.as_ref().map_or((false, false), |custom| (custom.has_status, custom.scale.is_some()));
    let subresources = [("status", has_status), ("scale", has_scale)];
    let warning = (version["deprecated"] == true).then(|| match meta::text(version, "/deprecationWarning") {
        "" => deprecation(definition, resource),
        text => text.to_owned(),
    });
    Version {
        resource,
        subresources: subresources
            .iter()
            .filter(|(_, has)| *has)
            .map(|(name, _)| subresource(resource, name))
            .collect(),
        schema,
        schemas: schemas.clone(),
        equivalents: equivalents.clone(),
        uid: meta::uid(definition).to_owned(),
        generation: definition["metadata"]["generation"].as_i64().unwrap_or(0),
        is_established: meta::has_condition(definition, "Established"),
        warning,
        conversion: conversion.cloned(),
        digest: OnceLock::new(),
    }
}

/// That a version is about to go, and which newer one stays.
fn deprecation(definition: &Value, &Resource { group, version, kind, .. }: &Resource) -> String {
    let staying = meta::items(definition, "/spec/versions")
        .iter()
        .filter(|other| other["served"] == true && other["deprecated"] != true);
    let newest = staying
        .map(|other| meta::text(other, "/name"))
        .chain([version])
        .max_by_key(|name| resources::version_rank(name));
    let advice = newest.filter(|newest| *newest != version).map(|newest| format!("; use {group}/{newest} {kind}"));
    format!("{group}/{version} {kind} is deprecated{}", advice.unwrap_or_default())
}

impl Version {
    /// A subresource of it.
    pub fn subresource(&self, name: &str) -> Option<&'static Resource> {
        self.subresources.iter().copied().find(|resource| resource.subresource == Some(name))
    }

    /// Its `openAPIV3Schema`, which from now on is kept as a tree.
    pub fn schema(&self) -> &Value {
        self.schema.tree()
    }

    /// The same of any `apiVersion` that its definition has.
    pub fn schema_of(&self, version: &str) -> Option<&Value> {
        self.schemas.get(version).map(|schema| schema.tree())
    }

    /// One of its [equivalents](Self::equivalents), for whoever is shown objects in that; `None` of another resource.
    #[must_use]
    pub fn equivalent(&self, resource: &'static Resource) -> Option<Self> {
        Some(Self {
            resource,
            subresources: Vec::new(),
            schema: self.schemas.get(&resource.api_version())?.clone(),
            schemas: self.schemas.clone(),
            equivalents: self.equivalents.clone(),
            uid: self.uid.clone(),
            warning: None,
            conversion: self.conversion.clone(),
            digest: OnceLock::new(),
            ..*self
        })
    }

    /// Its schema as JSON.
    pub(crate) fn schema_text(&self) -> &str {
        self.schema.text()
    }

    /// Its schema as a tree that isn't kept.
    pub(crate) fn copy_schema(&self) -> Value {
        self.schema.decode()
    }

    /// Removes what the schema doesn't know; returns what strict decoding says of that.
    ///
    /// # Errors
    /// If its metadata is none.
    pub fn prune(&self, object: &mut Value) -> Result<Vec<String>, DecodeError> {
        prune::unknown(self.schema(), object, "", Told::All)
    }

    /// The same of what is applied, where only some places may have what is unknown.
    ///
    /// # Errors
    /// If its metadata is none; [`DecodeError::Strict`] for all other places.
    pub fn prune_applied(&self, applied: &mut Value) -> Result<(), DecodeError> {
        decode::judge(prune::unknown(self.schema(), applied, "", Told::Typed)?, Validation::Strict).map(drop)
    }

    /// The same of what an apply has made of an object; and removes the nulls that no type will refuse, and no reader would be shown.
    ///
    /// # Errors
    /// If its metadata is none.
    pub fn prune_merged(&self, merged: &mut Value) -> Result<(), DecodeError> {
        prune::nulls(self.schema(), merged, Nulls::Untyped);
        prune::unknown(self.schema(), merged, "", Told::Nothing).map(drop)
    }

    /// Removes the nulls that the schema has no use for. Those that are applied stay, and are refused: to take one for nothing would
    /// remove all that its author had there.
    pub fn drop_nulls(&self, object: &mut Value) {
        prune::nulls(self.schema(), object, Nulls::All);
    }

    /// Fills in the schema's defaults.
    ///
    /// # Errors
    /// 413 if they are too many; some are filled in then.
    pub fn fill(&self, object: &mut Value) -> Result<(), Status> {
        schema::fill(self.schema(), object).map_err(Status::request_entity_too_large)
    }

    /// Makes an object of any version what the schema of that version has it be today: pruned, and with its defaults. One of a
    /// version that is no more is taken for one of this.
    ///
    /// # Errors
    /// If its metadata is none, or its defaults are too many.
    pub fn conform(&self, object: &mut Value) -> Result<(), DecodeError> {
        let own = self.schema_of(meta::text(object, "/apiVersion")).unwrap_or_else(|| self.schema());
        prune::unknown(own, object, "", Told::Nothing)?;
        prune::nulls(own, object, Nulls::All);
        schema::fill(own, object).map_err(|error| DecodeError::Value(error.to_string()))
    }

    /// Stored bytes of any version as those of this one, if they need nothing but its `apiVersion`: no webhook, no pruning, no defaults.
    pub fn as_served(&self, bytes: &Bytes) -> Option<Bytes> {
        let (stored_as, own) = (stored::api_version(bytes)?, self.resource.api_version());
        let fits = |version: &str, steps| self.schemas.get(version).is_some_and(|it| it.outline().fits(bytes, steps));
        if stored_as == own {
            return fits(&own, Steps::PruningAndDefaulting).then(|| bytes.clone());
        }
        let is_enough =
            self.conversion.is_none() && fits(stored_as, Steps::PruningAndDefaulting) && fits(&own, Steps::Pruning);
        is_enough.then(|| stored::with_api_version(bytes, &own))?
    }

    /// What the author of a change is warned of: rules that are broken by what he left as it was.
    pub fn warnings(&self, old: &Value, new: &Value) -> Vec<String> {
        let broken = if self.schema.has_rules() && !old.is_null() {
            rules::ratcheted(self.schema(), new, old)
        } else {
            Vec::new()
        };
        broken.iter().map(Cause::to_string).collect()
    }

    /// Checks the part of the object that is written; `old` is what it was, if it was there. A new one gets the schema's defaults.
    /// Any other has had them before its other part was put back, which they mustn't change.
    ///
    /// # Errors
    /// 422 with a cause for each field at fault; 413 for too many defaults.
    pub fn complete(&self, part: Part, old: Option<&Value>, object: &mut Value) -> Result<(), Status> {
        if old.is_none() {
            self.fill(object)?;
        }
        // Replicas are judged as they were written: `2.0` is no number of them.
        let unscalable: Vec<Cause> = crate::scale::faults(self.resource, part, object).collect();
        // All else as it will be stored: `[1, 1.0]` would pass for a set, and for equal to `[1, 2]`.
        schema::round(object);
        let mut causes = check::written(self.schema(), part, object, old);
        causes.extend(unscalable);
        // Rules count on types and bounds.
        let is_typed = causes.iter().all(|cause| matches!(cause.reason(), "FieldValueInvalid" | "FieldValueDuplicate"));
        if self.schema.has_rules() && is_typed {
            causes.extend(rules::broken(self.schema(), object, old));
        } else if self.schema.has_rules() {
            causes.push(Cause::worded("<nil>", UNCHECKED));
        }
        if causes.is_empty() {
            return Ok(());
        }
        Err(Status::invalid(self.resource.group, self.resource.kind, meta::name(object), causes))
    }
}
