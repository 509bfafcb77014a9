//! The metadata of any object, as far as the owner graph looks at it.
//!
//! kube's own type for it copies each object once to tell apart its fields, and decodes who manages which of them. Every object
//! of the cluster comes through here.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use kube::Resource;
use kube::api::ApiResource;
use kube::core::DynamicResourceScope;
use serde::{Deserialize, Deserializer};

/// What is accepted of a list of which no more is wanted.
pub(crate) const LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// An object's metadata: name, owners, finalizers, and whether it is being deleted.
#[derive(Debug, Clone)]
pub(crate) struct Metadata(pub(crate) ObjectMeta);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Seen {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    owner_references: Option<Vec<OwnerReference>>,
    finalizers: Option<Vec<String>>,
    deletion_timestamp: Option<Time>,
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Object {
            #[serde(default)]
            metadata: Seen,
        }
        let seen = Object::deserialize(deserializer)?.metadata;
        Ok(Self(ObjectMeta {
            name: seen.name,
            namespace: seen.namespace,
            uid: seen.uid,
            resource_version: seen.resource_version,
            owner_references: seen.owner_references,
            finalizers: seen.finalizers,
            deletion_timestamp: seen.deletion_timestamp,
            ..ObjectMeta::default()
        }))
    }
}

impl Resource for Metadata {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    /// The API sends no more than metadata.
    fn metadata_api() -> bool {
        true
    }

    fn kind(of: &ApiResource) -> Cow<'_, str> {
        of.kind.as_str().into()
    }

    fn group(of: &ApiResource) -> Cow<'_, str> {
        of.group.as_str().into()
    }

    fn version(of: &ApiResource) -> Cow<'_, str> {
        of.version.as_str().into()
    }

    fn api_version(of: &ApiResource) -> Cow<'_, str> {
        of.api_version.as_str().into()
    }

    fn plural(of: &ApiResource) -> Cow<'_, str> {
        of.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.0
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn what_the_graph_needs_is_read() {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u"});
        let object = json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": {"name": "p",
            "uid": "v", "ownerReferences": [owner], "managedFields": [{"manager": "kubectl"}], "labels": {"a": "b"}}});
        let Metadata(read) = from_value(object).expect("metadata");
        assert_eq!(read.owner_references.expect("owners")[0].uid, "u");
        assert_eq!((read.uid.as_deref(), read.managed_fields, read.deletion_timestamp), (Some("v"), None, None));
    }
}
