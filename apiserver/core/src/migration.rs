//! What kube-apiserver has stored, as this server stores it.
//!
//! Problem. kube-apiserver keeps an object as it was last written, in protobuf and in the version of that day, and converts and
//!          completes it for each reader. This server splices answers from stored JSON.
//! Idea.    Do once what kube-apiserver does on each read. Nothing is validated or admitted: the object is there already.
//!
//! Invariant
//!   T1  An object is served as kube-apiserver 1.36 would serve it, but for its `resourceVersion`; or it is refused, with what to do.
//!
//! Source: kube-apiserver `pkg/kubeapiserver/default_storage_factory_builder.go`, apiserver `pkg/storage/etcd3`.

mod definition;

use std::collections::HashMap;
use std::sync::Arc;

use api::decode::{self, Validation};
use api::resources::{self, Resource};
use api::{gvk, protobuf};
use bytes::Bytes;
use serde_json::Value;

use crate::custom::{self, Version};
use crate::{kinds, lifecycle, meta, storage_form, stored};

/// The folder of CustomResourceDefinitions.
pub const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";
/// The one that has a key for each kube-apiserver that runs.
pub const SERVERS: &str = "masterleases";
/// Those of what it keeps for itself; `ranges` has the addresses and ports that Services hold.
const BOOKKEEPING: [&str; 3] = [SERVERS, "peerserverleases", "ranges"];
/// Those that aren't called as their resource is.
const RENAMED: [(&str, &str); 5] = [
    ("controllers", "replicationcontrollers"),
    ("ingress", "ingresses"),
    ("minions", "nodes"),
    ("services/endpoints", "endpoints"),
    ("services/specs", "services"),
];
/// An update that changes nothing for readers still stores an object as that server would.
const REWRITE: &str = "have kube-apiserver write it anew: kubectl get … -o json | kubectl replace -f -";

/// What a key of kube-apiserver's is for.
#[derive(Debug)]
pub enum Entry<'a> {
    /// An object.
    Object(Move),
    /// Something that this server keeps in its own way.
    Bookkeeping,
    /// Something in a folder that nobody serves: of a kind or definition that is gone, or of an aggregated server.
    Unserved(&'a str),
}

/// An object's way here.
#[derive(Debug)]
pub struct Move {
    /// What it is stored as.
    pub resource: &'static Resource,
    /// The key that it is to have.
    pub key: String,
    custom: Option<Arc<Version>>,
}

/// Which folders hold objects, as far as the definitions say that it has learnt.
#[derive(Debug, Default)]
pub struct Layout {
    /// By folder.
    defined: HashMap<String, Arc<Version>>,
}

impl Layout {
    /// Takes note of a definition that was [translated](Move::translate).
    pub fn learn(&mut self, mut definition: Value) {
        // Its objects stay while no version is served.
        if let Some(Value::Array(versions)) = definition.pointer_mut("/spec/versions") {
            versions.iter_mut().for_each(|version| version["served"] = version["storage"].clone());
        }
        if let Some(version) = custom::versions(&definition).pop() {
            self.defined.insert(format!("{}/{}", version.resource.group, version.resource.name), version);
        }
    }

    /// What lies at a path below kube-apiserver's prefix, such as `pods/default/web`.
    #[must_use]
    pub fn entry<'a>(&self, path: &'a str) -> Entry<'a> {
        let (folder, rest) = split(path);
        let custom = self.defined.get(folder).cloned();
        match custom.as_ref().map(|version| version.resource).or_else(|| built_in(folder)) {
            Some(resource) => Entry::Object(Move { resource, key: storage_form::prefix(resource) + rest, custom }),
            None if BOOKKEEPING.contains(&folder) => Entry::Bookkeeping,
            None => Entry::Unserved(folder),
        }
    }
}

/// A path's folder, and what follows. That is a plural, or else a group with its plural.
fn split(path: &str) -> (&str, &str) {
    let first = path.split('/').next().unwrap_or(path);
    let depth = usize::from(first.contains('.') || first == "services");
    path.match_indices('/').nth(depth).map_or((path, ""), |(at, _)| (&path[..at], &path[at + 1..]))
}

fn built_in(folder: &str) -> Option<&'static Resource> {
    let folder = RENAMED.iter().find(|(theirs, _)| *theirs == folder).map_or(folder, |(_, plural)| plural);
    let (group, plural) = folder.split_once('/').map_or((None, folder), |(group, plural)| (Some(group), plural));
    let is_it = |it: &&Resource| it.name == plural && it.has_verb("watch") && group.is_none_or(|own| own == it.group);
    resources::all().iter().find(is_it).map(storage_form::storage_resource)
}

impl Move {
    /// The object that kube-apiserver's bytes hold, once they are decrypted, and the bytes that it is here.
    ///
    /// # Errors
    /// Why it can't be moved, and what would help.
    pub fn translate(&self, theirs: &[u8]) -> Result<(Value, Bytes), String> {
        let mut object = if theirs.starts_with(b"{") {
            decode::json(theirs, None, Validation::Ignore).map_err(|error| error.to_string())?.object
        } else {
            protobuf::decode_object(theirs).map_err(|error| format!("{error}; if kubectl shows it, {REWRITE}"))?
        };
        let name = meta::name(&object);
        if name.is_empty() || storage_form::key(self.resource, meta::namespace(&object), name) != self.key {
            return Err(format!("it holds an object of another name, {name:?}"));
        }
        meta::unset(&mut object, "selfLink");
        match &self.custom {
            Some(version) => conform(version, &mut object)?,
            None => complete(self.resource, &mut object)?,
        }
        let bytes = stored::encode(&object, meta::text(&object, "/apiVersion"), self.resource.kind, None);
        if stored::is_too_branched(&bytes) {
            return Err("it has more objects and lists in it than this server takes".to_owned());
        }
        stored::objection(&bytes).map_or(Ok((object, bytes)), Err)
    }
}

/// A custom object stays in its version, for which a webhook may have to be asked. Those of a definition that has never changed are
/// served as they lie, and so must have all defaults: kube-apiserver stores a new one without those of its status.
fn conform(version: &Version, object: &mut Value) -> Result<(), String> {
    if version.generation > 1 || version.schema_of(meta::text(object, "/apiVersion")).is_none() {
        return Ok(());
    }
    version.conform(object).map_err(|error| error.to_string())
}

/// Makes a built-in object one of the version that is stored here, with today's defaults.
fn complete(resource: &'static Resource, object: &mut Value) -> Result<(), String> {
    match meta::text(object, "/apiVersion") {
        "apiextensions.k8s.io/v1beta1" => definition::to_v1(object),
        // They have the same fields.
        "apiregistration.k8s.io/v1beta1" => object["apiVersion"] = resource.api_version().into(),
        _ => {}
    }
    let (api_version, kind) = (meta::text(object, "/apiVersion"), meta::text(object, "/kind"));
    let (group, version) = gvk::split_api_version(api_version);
    let written = resources::by_kind(group, version, kind).filter(|it| storage_form::storage_resource(it) == resource);
    let written = written.ok_or_else(|| format!("it is stored as {kind} of {api_version}; {REWRITE}"))?;
    decode::object(object, written.ty, Validation::Ignore).map_err(|error| error.to_string())?;
    lifecycle::default(written, object);
    storage_form::convert(written, resource, object);
    kinds::finish(resource, object);
    match (resource.name, &object["spec"]) {
        ("customresourcedefinitions", spec) if spec["preserveUnknownFields"] == true => {
            let advice = "give it a structural schema, and set spec.preserveUnknownFields to false";
            Err(format!("its objects would be pruned here, and aren't there: {advice}"))
        }
        // kube-apiserver says these by its flags when it reads one from before 1.21.
        ("services", spec) if spec["type"] != "ExternalName" && spec["ipFamilies"].is_null() => {
            Err(format!("it is stored without ipFamilies; {REWRITE}"))
        }
        ("persistentvolumeclaims", _) => {
            kinds::settle_sources(object, false);
            Ok(())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
