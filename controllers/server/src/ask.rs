//! What is asked of the API itself, where informers may be late and a mistake would last.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use controllers_core::namespace::{self, Remaining};
use controllers_core::queue::Key;
use controllers_core::{account_token, node, protection};
use http::Request;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolumeClaim, Pod, Secret, ServiceAccount};
use kube::{Api, Client};
use serde_json::Value;
use tokio::time::Instant;

use crate::execute::{ExecuteError, JSON, Made, Writer, execute, send};
use crate::informers::owners;
use crate::kinds::Custom;
use crate::owner::Worked;
use crate::{metadata, names};

/// A namespace that isn't empty yet is looked at again after so long. The longest is kube-controller-manager's, where finalizers wait.
const EMPTYING_PAUSE_MS: RangeInclusive<i64> = 500..=8_000;
/// And one that waits for another server alone, which may be away for good.
const DISCOVERY_PAUSE_MS: u64 = 5_000;
/// How long a list of the definitions serves namespaces that aren't empty anyway.
const DEFINITIONS_LAST: Duration = Duration::from_secs(30);

/// Lets a claim go that no pod uses, as the API says: one may have been bound that isn't shown yet.
pub(crate) async fn release(writer: Writer, key: Key, claim: Arc<PersistentVolumeClaim>) -> Worked {
    let namespace = claim.metadata.namespace.as_deref().unwrap_or("");
    let (made, result) = match Api::<Pod>::namespaced(writer.client.clone(), namespace).list(&Default::default()).await
    {
        Ok(pods) => {
            let pods: Vec<_> = pods.items.into_iter().map(Arc::new).collect();
            execute(&writer, protection::claim(&claim, &pods).as_slice()).await
        }
        Err(error) => (Made::default(), Err(error.into())),
    };
    Worked { key, made, result, again: None }
}

/// Keeps the Secret of a service account's token. The API is asked for the account: both are often made together.
pub(crate) async fn keep_token(writer: &Writer, secret: &Secret, root_ca: &str) -> Result<(), ExecuteError> {
    let Some(name) = account_token::account(secret) else { return Ok(()) };
    let namespace = secret.metadata.namespace.as_deref().unwrap_or("");
    let accounts = Api::<ServiceAccount>::namespaced(writer.client.clone(), namespace);
    let account = names::find(&accounts, name).await?;
    let seen = account_token::Observed { secret, account: account.as_ref(), root_ca };
    let mut answer = Value::Null;
    if let Some(request) = account_token::request(&seen) {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token");
        let text = send(&writer.client, http::Method::POST, &path, JSON, &request).await?;
        answer = serde_json::from_str(&text).map_err(kube::Error::SerdeError)?;
    }
    execute(writer, account_token::reconcile(&seen, answer["status"]["token"].as_str()).as_slice()).await.1
}

/// Asks the API which of a workload's pods are there, and which are gone: to another owner, to none, or for good.
pub(crate) async fn ask_for(client: &Client, of: (&str, &Key), names: Vec<String>) -> (Made, Result<(), ExecuteError>) {
    let (mut made, (namespace, key)) = (Made::default(), of);
    let api = Api::<Pod>::namespaced(client.clone(), namespace);
    for name in names {
        match api.get_opt(&name).await {
            Ok(None) => made.gone.push(name),
            Ok(Some(pod)) if owners(&pod.metadata).first() != Some(key) => made.gone.push(name),
            // The informer is late.
            Ok(Some(_)) => made.created.push(name),
            Err(error) => return (made, Err(error.into())),
        }
    }
    (made, Ok(()))
}

/// Ends the pods of a node that the informer doesn't show, once the API says that it is gone: it may be new.
pub(crate) async fn end_orphans(
    writer: &Writer,
    node: &str,
    pods: &[Arc<Pod>],
    now: &str,
) -> (Made, Result<(), ExecuteError>) {
    let writes = node::orphans(node, pods.iter(), now);
    if writes.is_empty() {
        return (Made::default(), Ok(()));
    }
    match names::find(&Api::<Node>::all(writer.client.clone()), node).await {
        Ok(None) => execute(writer, &writes).await,
        Ok(Some(_)) => (Made::default(), Ok(())),
        Err(error) => (Made::default(), Err(error.into())),
    }
}

/// What the API says of owners that the graph doesn't know.
#[derive(Default)]
pub(crate) struct Owners {
    /// Not there, or another object is under the name.
    pub(crate) gone: BTreeSet<String>,
    /// Whether one is there.
    pub(crate) is_one_there: bool,
    /// Whether one is of a kind that nobody serves, so far.
    pub(crate) is_one_unknown: bool,
}

/// Asks the API which owners are gone.
pub(crate) async fn check_owners(
    writer: &Writer,
    owners: &[k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference],
    namespace: &str,
) -> Result<Owners, ExecuteError> {
    let mut said = Owners::default();
    for owner in owners {
        // An owner of an unknown kind can't be looked at: it counts as there.
        let Some(is_namespaced) = writer.kinds.is_namespaced(&owner.api_version, &owner.kind) else {
            said.is_one_unknown = true;
            continue;
        };
        if is_namespaced && namespace.is_empty() {
            // Nobody can say in which namespace it would be.
            continue;
        }
        let scope = if is_namespaced { namespace } else { "" };
        let collection = writer.kinds.collection(&owner.api_version, &owner.kind, scope)?;
        // One of an impossible name can't be looked at either.
        let Ok(path) = names::below(&collection, &owner.name) else { continue };
        match writer.client.request::<Value>(Request::get(path).body(Vec::new())?).await {
            Ok(found) if found.pointer("/metadata/uid").and_then(Value::as_str) == Some(&owner.uid) => {
                said.is_one_there = true;
            }
            Ok(_) => {
                said.gone.insert(owner.uid.clone());
            }
            Err(kube::Error::Api(status)) if status.code == 404 => {
                said.gone.insert(owner.uid.clone());
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(said)
}

/// Counts what is left in a namespace and has it deleted. The time is given as text, and in seconds.
pub(crate) async fn empty_namespace(
    writer: Writer,
    key: Key,
    namespace: &Namespace,
    (now, unix): (&str, i64),
) -> Worked {
    let since = namespace.metadata.deletion_timestamp.as_ref().map_or(unix, |since| since.0.as_second());
    let pause = Some(emptying_pause(unix - since));
    // The first look leaves conditions behind.
    let is_first = namespace.status.iter().flat_map(|status| status.conditions.iter().flatten()).next().is_none();
    let slack = if is_first { Duration::ZERO } else { DEFINITIONS_LAST };
    let (made, result, again) = match remaining_in(&writer, namespace, slack).await {
        Err(error) => (Made::default(), Err(error), pause),
        Ok(None) => (Made::default(), Ok(()), None),
        Ok(Some((left, undiscovered))) => {
            let (made, result) = execute(&writer, &namespace::empty(namespace, &left, &undiscovered, now)).await;
            if let Err(error) = &result {
                let told = namespace::refused(namespace, &left, &undiscovered, &error.to_string(), now);
                // The first error is the one to tell; both are tried again.
                let _ = execute(&writer, told.as_slice()).await;
            }
            let again = (!undiscovered.is_empty()).then_some(DISCOVERY_PAUSE_MS);
            (made, result, if left.is_empty() { again } else { pause })
        }
    };
    Worked { key, made, result, again }
}

/// Milliseconds until a namespace is looked at again that has been waiting for so many seconds: a finalizer may keep it for months, and
/// each look lists every kind.
fn emptying_pause(waited: i64) -> u64 {
    waited.saturating_mul(50).clamp(*EMPTYING_PAUSE_MS.start(), *EMPTYING_PAUSE_MS.end()).unsigned_abs()
}

/// [`remaining`]; `None` if the namespace has ended meanwhile. Deletions go by its name, which another may have by now.
async fn remaining_in(
    writer: &Writer,
    namespace: &Namespace,
    slack: Duration,
) -> Result<Option<(Vec<Remaining>, Vec<String>)>, ExecuteError> {
    let name = namespace.metadata.name.as_deref().unwrap_or("");
    let left = remaining(writer, name, slack).await?;
    let now: Option<Namespace> = names::find(&Api::all(writer.client.clone()), name).await?;
    Ok(now.filter(|now| now.metadata.uid == namespace.metadata.uid).map(|_| left))
}

/// What is in a namespace; and of the servers that can't say, why. The list of definitions may be as old as `slack`, unless
/// nothing is found by it.
async fn remaining(
    writer: &Writer,
    namespace: &str,
    slack: Duration,
) -> Result<(Vec<Remaining>, Vec<String>), ExecuteError> {
    let (Writer { client, kinds, .. }, begun) = (writer, Instant::now());
    let verbs = ["list", "delete", "deletecollection"];
    let own = api::resources::all()
        .iter()
        .filter(|r| r.namespaced && r.subresource.is_none() && verbs.iter().all(|v| r.has_verb(v)))
        .map(|r| (r.api_version(), r.kind.to_owned(), format!("{}.{}", r.name, r.group)));
    let namespaced = |customs: Vec<Custom>| -> BTreeSet<Listable> {
        let resources = customs.into_iter().filter(|custom| custom.is_namespaced).map(|custom| custom.resource);
        resources.map(|r| (r.api_version, r.kind, format!("{}.{}", r.plural, r.group))).collect()
    };
    let (others, undiscovered) = kinds.discover_all(client).await?;
    let lately = namespaced(kinds.defined(client, begun, slack).await?);
    let mut left = count(writer, namespace, own.chain(namespaced(others)).chain(lately.clone()).collect()).await?;
    if left.is_empty() {
        let now = namespaced(kinds.defined(client, begun, Duration::ZERO).await?);
        left = count(writer, namespace, now.difference(&lately).cloned().collect()).await?;
    }
    Ok((left, undiscovered))
}

/// `apiVersion`, kind, and the resource with its group.
type Listable = (String, String, String);

/// What a namespace has of some kinds.
async fn count(writer: &Writer, namespace: &str, kinds: Vec<Listable>) -> Result<Vec<Remaining>, ExecuteError> {
    let mut all = Vec::new();
    for (api_version, kind, resource) in kinds {
        let path = writer.kinds.collection(&api_version, &kind, namespace)?;
        let request = Request::get(path).header(http::header::ACCEPT, metadata::LIST).body(Vec::new())?;
        let list: Value = match writer.client.request(request).await {
            // Its definition has just gone, or its path is another's, as with the plural `status`.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 405) => continue,
            list => list?,
        };
        let items = list["items"].as_array().map_or(&[][..], Vec::as_slice);
        if !items.is_empty() {
            let deleting = items.iter().filter(|i| i.pointer("/metadata/deletionTimestamp").is_some()).count();
            let finalizers = items.iter().filter_map(|i| i["metadata"]["finalizers"].as_array()).flatten();
            let finalizers = finalizers.filter_map(Value::as_str).map(str::to_owned).collect();
            all.push(Remaining { api_version, kind, resource, count: items.len(), deleting, finalizers });
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_namespace_that_waits_long_is_looked_at_seldom() {
        assert_eq!([-3, 0, 10, 60, 86_400, i64::MAX].map(emptying_pause), [500, 500, 500, 3_000, 8_000, 8_000]);
    }

    /// The informer still shows the one that has ended.
    #[tokio::test]
    async fn a_new_namespace_of_the_same_name_is_not_emptied() {
        let api = tower::service_fn(async |request: Request<kube::client::Body>| {
            assert_eq!(request.method(), http::Method::GET, "{}", request.uri());
            let answer = match request.uri().path() {
                "/api/v1/namespaces/a" => json!({"metadata": {"name": "a", "uid": "new"}}),
                "/api/v1/namespaces/a/secrets" => json!({"metadata": {}, "items": [{"metadata": {"name": "its"}}]}),
                _ => json!({"metadata": {}, "items": []}),
            };
            http::Response::builder().body(kube::client::Body::from(answer.to_string().into_bytes()))
        });
        let (client, reign) = (Client::new(api, "a"), crate::elect::Reign::without_end());
        let writer = Writer { client, reign, kinds: Default::default(), subject: None };
        let old = json!({"metadata": {"name": "a", "uid": "old", "deletionTimestamp": "2026-01-01T00:00:00Z"}});
        let old = serde_json::from_value(old).expect("a Namespace");
        let worked = empty_namespace(writer, Key::Namespace("a".into()), &old, ("2026-01-01T00:00:00Z", 0)).await;
        assert!(worked.result.is_ok() && worked.again.is_none(), "{:?}", worked.result);
    }
}
