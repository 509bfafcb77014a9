//! Where each kind is served: Kubernetes' own by the table, custom ones by their definitions.

use std::collections::HashMap;
use std::sync::Arc;

use api::gvk::{api_version, split_api_version};
use http::Request;
use kube::Client;
use kube::api::ApiResource;
use parking_lot::RwLock;
use serde_json::Value;

use crate::execute::ExecuteError;

/// A custom resource, in the version that it is stored in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Custom {
    pub(crate) resource: ApiResource,
    pub(crate) is_namespaced: bool,
}

/// All kinds that are known. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Kinds(Arc<RwLock<HashMap<(String, String), Custom>>>);

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

impl Kinds {
    /// Takes in a CustomResourceDefinition: all its versions, each as the one that is stored. `None` if it isn't served yet.
    fn learn(&self, definition: &Value) -> Option<Custom> {
        let text = |path: &str| definition.pointer(path).and_then(Value::as_str).unwrap_or("").to_owned();
        let is_true = |condition: &Value| condition["type"] == "Established" && condition["status"] == "True";
        let conditions = definition.pointer("/status/conditions")?.as_array()?;
        let versions = definition.pointer("/spec/versions")?.as_array()?;
        conditions.iter().find(|condition| is_true(condition))?;
        let served = || versions.iter().filter(|version| version["served"] == true);
        let chosen = served().find(|version| version["storage"] == true).or_else(|| served().next())?;
        let (group, kind, version) = (text("/spec/group"), text("/spec/names/kind"), chosen["name"].as_str()?);
        let custom = Custom {
            resource: ApiResource {
                api_version: api_version(&group, version),
                version: version.to_owned(),
                plural: text("/spec/names/plural"),
                kind: kind.clone(),
                group: group.clone(),
            },
            is_namespaced: text("/spec/scope") == "Namespaced",
        };
        let mut known = self.0.write();
        for version in served().filter_map(|version| version["name"].as_str()) {
            known.insert((api_version(&group, version), kind.clone()), custom.clone());
        }
        Some(custom)
    }

    /// Reads one definition; `None` if it isn't there, or serves nothing yet.
    pub(crate) async fn read(&self, client: &Client, name: &str) -> Result<Option<Custom>, ExecuteError> {
        match client.request::<Value>(Request::get(format!("{DEFINITIONS}/{name}")).body(Vec::new())?).await {
            Ok(definition) => Ok(self.learn(&definition)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads all definitions.
    pub(crate) async fn read_all(&self, client: &Client) -> Result<Vec<Custom>, ExecuteError> {
        let list: Value = client.request(Request::get(DEFINITIONS).body(Vec::new())?).await?;
        Ok(list["items"].as_array().into_iter().flatten().filter_map(|definition| self.learn(definition)).collect())
    }

    /// Whether objects of a kind live in namespaces; `None` if nobody serves it.
    pub(crate) fn is_namespaced(&self, api_version: &str, kind: &str) -> Option<bool> {
        let (group, version) = split_api_version(api_version);
        if let Some(resource) = api::resources::by_kind(group, version, kind) {
            return Some(resource.namespaced);
        }
        self.0.read().get(&(api_version.to_owned(), kind.to_owned())).map(|custom| custom.is_namespaced)
    }

    /// The path of a kind's collection.
    pub(crate) fn collection(&self, api_version: &str, kind: &str, namespace: &str) -> Result<String, ExecuteError> {
        let (group, version) = split_api_version(api_version);
        let plural = self.plural(api_version, kind)?;
        let root = if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{api_version}") };
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        Ok(format!("{root}{scope}/{plural}"))
    }

    /// A kind's resource with its group, such as `deployments.apps`.
    pub(crate) fn qualified(&self, api_version: &str, kind: &str) -> Result<String, ExecuteError> {
        let (plural, (group, _)) = (self.plural(api_version, kind)?, split_api_version(api_version));
        Ok(if group.is_empty() { plural } else { format!("{plural}.{group}") })
    }

    fn plural(&self, api_version: &str, kind: &str) -> Result<String, ExecuteError> {
        let (group, version) = split_api_version(api_version);
        Ok(match api::resources::by_kind(group, version, kind) {
            Some(resource) => resource.name.to_owned(),
            None => {
                let known = self.0.read();
                let custom = known.get(&(api_version.to_owned(), kind.to_owned()));
                custom.ok_or_else(|| ExecuteError::Kind(format!("{api_version} {kind}")))?.resource.plural.clone()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_definition_says_where_its_objects_are() {
        let kinds = Kinds::default();
        let version = |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage});
        let mut definition = json!({"spec": {"group": "sea.example", "scope": "Namespaced", "names": {"plural": "boats", "kind": "Boat"},
            "versions": [version("v2", false), version("v1", true)]}, "status": {"conditions": []}});
        assert_eq!(kinds.learn(&definition), None, "nobody serves it yet");
        assert!(kinds.collection("sea.example/v1", "Boat", "a").is_err());
        definition["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
        assert_eq!(kinds.learn(&definition).expect("served").resource.version, "v1");
        let path = kinds.collection("sea.example/v2", "Boat", "a").expect("known");
        assert_eq!(path, "/apis/sea.example/v2/namespaces/a/boats");
        assert_eq!(kinds.collection("v1", "Node", "").expect("known"), "/api/v1/nodes");
        assert_eq!(
            (kinds.is_namespaced("sea.example/v1", "Boat"), kinds.is_namespaced("v1", "Node")),
            (Some(true), Some(false))
        );
    }
}
