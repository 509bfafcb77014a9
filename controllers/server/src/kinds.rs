//! Where each kind is served: Kubernetes' own by the table, custom ones by their definitions, and those of other servers by
//! what these say.
//!
//! Definitions may have a hundred megabytes together. They are listed by their metadata, and read one by one when they have changed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::gvk::{api_version, split_api_version};
use http::Request;
use http::header::ACCEPT;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;
use kube::Client;
use kube::api::{ApiResource, ObjectList};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::time::Instant;

use crate::execute::{ExecuteError, text};
use crate::metadata::{self, Metadata};
use crate::names;

/// A custom resource, in the version that it is stored in; or a resource of an aggregated API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Custom {
    pub(crate) resource: ApiResource,
    pub(crate) is_namespaced: bool,
    pub(crate) is_watchable: bool,
}

/// All kinds that are known. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Kinds {
    /// By `apiVersion` and kind.
    known: Arc<RwLock<HashMap<(String, String), Custom>>>,
    /// Held by who lists them: those who wait meanwhile may be content with what he finds.
    defined: Arc<tokio::sync::Mutex<Defined>>,
}

/// The definitions, as they were last listed.
#[derive(Default)]
struct Defined {
    /// When that list was asked for.
    asked: Option<Instant>,
    /// By name: its resourceVersion, and what it serves.
    all: BTreeMap<String, (Option<String>, Option<Custom>)>,
}

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
/// How long another server may take to say what it has.
const DISCOVERY_MAX: Duration = Duration::from_secs(5);

fn has_condition(object: &Value, name: &str) -> bool {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.any(|condition| condition["type"] == name && condition["status"] == "True")
}

/// `None` if nothing is at the path.
async fn get(client: &Client, path: &str) -> Result<Option<Value>, ExecuteError> {
    match client.request(Request::get(path).body(Vec::new())?).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Whether a definition may have objects. One that waits for its converter's CA has, though nobody discovers it.
fn is_served(definition: &Value) -> bool {
    let mut conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
    has_condition(definition, "Established") || conditions.any(|condition| condition["reason"] == "InvalidCABundle")
}

/// The CustomResourceDefinition of a name, which may be anybody's text.
pub(crate) async fn definition(client: &Client, name: &str) -> Result<Option<Value>, ExecuteError> {
    let Ok(path) = names::below(DEFINITIONS, name) else { return Ok(None) };
    get(client, &path).await
}

impl Kinds {
    /// Takes in a CustomResourceDefinition: all its versions, each as the one that is stored. `None` if it isn't served yet.
    fn learn(&self, definition: &Value) -> Option<Custom> {
        let text = |path: &str| text(definition, path).to_owned();
        let versions = definition["spec"]["versions"].as_array().filter(|_| is_served(definition))?;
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
            is_watchable: true,
        };
        let mut known = self.known.write();
        for version in served().filter_map(|version| version["name"].as_str()) {
            known.insert((api_version(&group, version), kind.clone()), custom.clone());
        }
        Some(custom)
    }

    /// Asks the server behind an APIService what it has that can be listed and deleted. Nothing if the API answers itself.
    async fn discover(&self, client: &Client, service: &Value) -> Result<Vec<Custom>, ExecuteError> {
        if service["spec"]["service"].is_null() {
            return Ok(Vec::new());
        }
        let (group, version) = (text(service, "/spec/group"), text(service, "/spec/version"));
        let api_version = api_version(group, version);
        let unavailable = || ExecuteError::Unavailable(api_version.clone());
        if !has_condition(service, "Available") {
            return Err(unavailable());
        }
        let asking = client.list_api_group_resources(&api_version);
        let APIResourceList { resources, .. } =
            tokio::time::timeout(DISCOVERY_MAX, asking).await.map_err(|_| unavailable())??;
        let mut all = Vec::new();
        for one in resources {
            let has = |verb: &str| one.verbs.iter().any(|known| known == verb);
            // Another's text, which is to be part of a path; that of a subresource has a slash.
            if has("list") && has("delete") && api::names::dns1123_subdomain(&one.name).is_empty() {
                let (is_namespaced, is_watchable) = (one.namespaced, has("watch"));
                let (group, version, api_version) = (group.to_owned(), version.to_owned(), api_version.clone());
                let resource = ApiResource { group, version, api_version, kind: one.kind, plural: one.name };
                all.push(Custom { resource, is_namespaced, is_watchable });
            }
        }
        self.known
            .write()
            .extend(all.iter().map(|one| ((api_version.clone(), one.resource.kind.clone()), one.clone())));
        Ok(all)
    }

    /// What a CustomResourceDefinition or an APIService adds; nothing if it isn't there, or serves nothing yet.
    pub(crate) async fn read(&self, client: &Client, kind: &str, name: &str) -> Result<Vec<Custom>, ExecuteError> {
        if kind != "APIService" {
            return self.read_definition(client, name).await.map(Vec::from_iter);
        }
        match get(client, &format!("{API_SERVICES}/{name}")).await? {
            Some(service) => self.discover(client, &service).await,
            None => Ok(Vec::new()),
        }
    }

    /// What the definition of a name serves.
    pub(crate) async fn read_definition(&self, client: &Client, name: &str) -> Result<Option<Custom>, ExecuteError> {
        Ok(definition(client, name).await?.and_then(|definition| self.learn(&definition)))
    }

    /// What all other servers have; and of those that can't be asked, why.
    pub(crate) async fn discover_all(&self, client: &Client) -> Result<(Vec<Custom>, Vec<String>), ExecuteError> {
        let list = get(client, API_SERVICES).await?.unwrap_or_default();
        let (mut all, mut failures) = (Vec::new(), Vec::new());
        for service in list["items"].as_array().into_iter().flatten() {
            match self.discover(client, service).await {
                Ok(found) => all.extend(found),
                Err(error) => failures.push(format!("{}: {error}", text(service, "/metadata/name"))),
            }
        }
        Ok((all, failures))
    }

    /// What all definitions serve, by a list that was asked for no more than `slack` before a moment.
    pub(crate) async fn defined(
        &self,
        client: &Client,
        at: Instant,
        slack: Duration,
    ) -> Result<Vec<Custom>, ExecuteError> {
        let mut defined = self.defined.lock().await;
        if defined.asked.is_none_or(|asked| asked + slack < at) {
            let asked = Instant::now();
            let request = Request::get(DEFINITIONS).header(ACCEPT, metadata::LIST).body(Vec::new())?;
            let listed: ObjectList<Metadata> = client.request(request).await?;
            let versions: HashMap<_, _> =
                listed.into_iter().filter_map(|Metadata(it)| Some((it.name?, it.resource_version))).collect();
            // Until all are read it is no answer for anybody.
            defined.asked = None;
            defined.all.retain(|name, (version, _)| versions.get(name) == Some(version));
            for (name, version) in versions {
                if let Entry::Vacant(unread) = defined.all.entry(name) {
                    let served = self.read_definition(client, unread.key()).await?;
                    unread.insert((version, served));
                }
            }
            defined.asked = Some(asked);
        }
        Ok(defined.all.values().filter_map(|(_, served)| served.clone()).collect())
    }

    /// Whether objects of a kind live in namespaces; `None` if nobody serves it.
    pub(crate) fn is_namespaced(&self, api_version: &str, kind: &str) -> Option<bool> {
        let (group, version) = split_api_version(api_version);
        if let Some(resource) = api::resources::by_kind(group, version, kind) {
            return Some(resource.namespaced);
        }
        self.known.read().get(&(api_version.to_owned(), kind.to_owned())).map(|custom| custom.is_namespaced)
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
                let known = self.known.read();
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
        definition["status"]["conditions"] =
            json!([{"type": "Established", "status": "False", "reason": "InvalidCABundle"}]);
        assert!(kinds.learn(&definition).is_some(), "its objects would outlast their namespace");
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
