//! Watches: one task for each kind, all into one channel.
//!
//! What was known before a new listing and isn't in it went unseen: the task says so.

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Namespace, Node, ReplicationController, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ListMeta, ObjectMeta};
use kube::api::{ListParams, Request, WatchEvent, WatchParams};
use kube::{Client, Resource};
use scheduler_core::devices;
use scheduler_core::gangs::Policy;
use scheduler_core::groups::{Group, GroupKind, GroupSelector};
use scheduler_core::preemption::Budget;
use scheduler_core::state::Seen;
use scheduler_core::volumes::Stored;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Pause after an interrupted watch.
const PAUSE: Duration = Duration::from_millis(200);
/// Pause after it was forbidden to look at what isn't needed, or there was no such thing.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(60);
/// Objects listed at once.
const PAGE: u32 = 500;
/// Pages of one kind that are decoded at once.
const DECODING_MAX: usize = 4;

/// What the owner is told.
#[derive(Debug)]
pub(crate) enum Told {
    Seen(Seen),
    /// One kind was listed for the first time.
    Listed,
}

/// How many kinds are watched, each of which is once [`Told::Listed`].
pub(crate) const KINDS: usize = 19;

/// An object that was read.
struct Object {
    /// Stays with the object.
    key: String,
    version: Option<String>,
    /// Nothing if it can't be read: what was known of it stays.
    seen: Option<Seen>,
}

/// Reads an object from JSON.
type Read = dyn Fn(&str) -> serde_json::Result<Object> + Send + Sync;

/// What is to be known of a kind. Only here is its type known: the rest is compiled once for all kinds, and so is what
/// comes of each in JSON.
struct Kind {
    name: Cow<'static, str>,
    path: String,
    key: fn(&ObjectMeta) -> String,
    read: Box<Read>,
    gone: Box<dyn Fn(String) -> Seen + Send + Sync>,
    /// How it is said that all up to a revision was told, if that matters.
    reached: Option<fn(u64) -> Seen>,
    /// Whether nothing waits for it where the scheduler may not see it.
    is_optional: bool,
}

impl Kind {
    fn new<K: Resource<DynamicType = ()> + DeserializeOwned + 'static>(
        key: fn(&ObjectMeta) -> String,
        seen: impl Fn(K) -> Seen + Send + Sync + 'static,
        gone: impl Fn(String) -> Seen + Send + Sync + 'static,
    ) -> Self {
        let read = move |json: &str| {
            let object: K = serde_json::from_str(&without_owners(json))?;
            let (key, version) = (key(object.meta()), object.meta().resource_version.clone());
            Ok(Object { key, version, seen: Some(seen(object)) })
        };
        let (name, path) = (K::kind(&()), K::url_path(&(), None));
        Self { name, path, key, read: Box::new(read), gone: Box::new(gone), reached: None, is_optional: false }
    }

    /// An object that can't be read keeps nobody else from being seen, and its end is seen as well.
    fn object(&self, json: &RawValue) -> Option<Object> {
        let error = match (self.read)(json.get()) {
            Ok(object) => return Some(object),
            Err(error) => error,
        };
        tracing::warn!(%error, kind = %self.name, "an object can't be read; what was known of it stays");
        let Named { metadata } = serde_json::from_str(json.get()).ok()?;
        Some(Object { key: (self.key)(&metadata), version: metadata.resource_version, seen: None })
    }
}

/// An object without who owns which of its fields: no decision looks at that, and a fifth of the scheduler's time went
/// into reading it.
fn without_owners(json: &str) -> Cow<'_, str> {
    const OWNERS: &str = "\"managedFields\":";
    // Within a text, its quotation marks would have backslashes before them.
    let Some(start) = memchr::memmem::find(json.as_bytes(), OWNERS.as_bytes()).map(|at| at + OWNERS.len()) else {
        return json.into();
    };
    let mut values = serde_json::Deserializer::from_str(&json[start..]).into_iter::<Vec<IgnoredAny>>();
    match values.next() {
        Some(Ok(_)) => format!("{}null{}", &json[..start], &json[start + values.byte_offset()..]).into(),
        _ => json.into(),
    }
}

fn place(metadata: &ObjectMeta) -> String {
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    format!("{}/{}", part(&metadata.namespace), part(&metadata.name))
}

fn group(kind: GroupKind, place: &str) -> Group {
    let (namespace, name) = place.split_once('/').unwrap_or(("", place));
    Group { kind, namespace: namespace.to_owned(), name: name.to_owned() }
}

/// The name of an object, after its namespace if it has one.
fn key(metadata: &ObjectMeta) -> String {
    match &metadata.namespace {
        Some(_) => place(metadata),
        None => metadata.name.clone().unwrap_or_default(),
    }
}

/// A service or controller, with what it selects by.
fn selecting<K: Resource<DynamicType = ()> + DeserializeOwned + 'static>(
    kind: GroupKind,
    selector: fn(K) -> Option<GroupSelector>,
) -> Kind {
    let seen = move |object: K| Seen::Group(group(kind, &place(object.meta())), selector(object));
    Kind::new(place, seen, move |place| Seen::Group(group(kind, &place), None))
}

/// An object about storage.
fn stored<K: Resource<DynamicType = ()> + DeserializeOwned + 'static>(
    stored: fn(String, Option<Box<K>>) -> Stored,
) -> Kind {
    let seen = move |object: K| Seen::Storage(stored(key(object.meta()), Some(Box::new(object))));
    Kind::new(key, seen, move |place| Seen::Storage(stored(place, None)))
}

/// An object about devices: an API that is younger than others.
fn about_devices<K: Resource<DynamicType = ()> + DeserializeOwned + 'static>(
    stored: fn(String, Option<Box<K>>) -> devices::Stored,
) -> Kind {
    let seen = move |object: K| Seen::Devices(stored(key(object.meta()), Some(Box::new(object))));
    Kind { is_optional: true, ..Kind::new(key, seen, move |place| Seen::Devices(stored(place, None))) }
}

/// Starts the watches.
pub(crate) fn start(client: &Client, told: &mpsc::Sender<Told>, shutdown: &CancellationToken) {
    for kind in kinds() {
        tokio::spawn(watch(client.clone(), kind, told.clone(), shutdown.clone()));
    }
}

fn kinds() -> [Kind; KINDS] {
    let uid = |metadata: &ObjectMeta| metadata.uid.clone().unwrap_or_default();
    let pods = Kind::new(uid, |pod| Seen::Pod(Box::new(pod)), Seen::PodGone);
    [
        Kind { reached: Some(Seen::PodsUpTo), ..pods },
        Kind::new::<Node>(key, |node| Seen::Node(Box::new(node)), Seen::NodeGone),
        Kind::new::<Namespace>(
            key,
            |namespace| Seen::Namespace(key(&namespace.metadata), Some(namespace.metadata.labels.unwrap_or_default())),
            |name| Seen::Namespace(name, None),
        ),
        Kind::new::<PodDisruptionBudget>(
            key,
            |budget| Seen::Budget(key(&budget.metadata), Some(Budget::read(&budget))),
            |place| Seen::Budget(place, None),
        ),
        selecting::<Service>(GroupKind::Service, |service| service.spec?.selector.map(GroupSelector::Labels)),
        selecting::<ReplicationController>(GroupKind::ReplicationController, |rc| {
            rc.spec?.selector.map(GroupSelector::Labels)
        }),
        selecting::<ReplicaSet>(GroupKind::ReplicaSet, |set| Some(GroupSelector::Selector(set.spec?.selector))),
        selecting::<StatefulSet>(GroupKind::StatefulSet, |set| Some(GroupSelector::Selector(set.spec?.selector))),
        stored(Stored::Claim),
        stored(Stored::Volume),
        stored(Stored::Class),
        stored(Stored::Node),
        stored(Stored::Driver),
        stored(Stored::Capacity),
        about_devices(devices::Stored::Claim),
        about_devices(devices::Stored::Class),
        about_devices(devices::Stored::Slice),
        // An API that clusters have only if they were told to.
        Kind {
            is_optional: true,
            ..Kind::new::<PodGroup>(
                key,
                |group| Seen::Gang(key(&group.metadata), Some(Policy::read(&group))),
                |place| Seen::Gang(place, None),
            )
        },
        // Schedulers' roles in older releases of Kubernetes don't have it.
        Kind { is_optional: true, ..stored(Stored::Attachment) },
    ]
}

/// Watches one kind until shutdown, or until nobody listens.
async fn watch(client: Client, kind: Kind, told: mpsc::Sender<Told>, shutdown: CancellationToken) {
    let requests = Request::new(kind.path.as_str());
    let mut watch = Watch { client, requests, kind: Arc::new(kind), told, known: HashSet::new(), first: true };
    tokio::select! {
        () = shutdown.cancelled() => {}
        Err(Deaf) = watch.run() => {}
    }
}

/// Objects as they come.
#[derive(Deserialize)]
struct Page {
    metadata: ListMeta,
    items: Option<Vec<Box<RawValue>>>,
}

/// What of an object can be read if not all can.
#[derive(Deserialize)]
struct Named {
    metadata: ObjectMeta,
}

/// Nobody listens any more.
struct Deaf;

/// The watch of one kind.
struct Watch {
    client: Client,
    requests: Request,
    kind: Arc<Kind>,
    told: mpsc::Sender<Told>,
    /// What was told and isn't gone.
    known: HashSet<String>,
    /// Whether nothing was listed yet.
    first: bool,
}

impl Watch {
    async fn run(&mut self) -> Result<Infallible, Deaf> {
        loop {
            match self.list().await {
                Ok((objects, version)) => {
                    self.listed(objects, &version).await?;
                    self.follow(version).await?;
                }
                Err(kube::Error::Api(status)) if self.kind.is_optional && matches!(status.code, 403 | 404) => {
                    if std::mem::take(&mut self.first) {
                        tracing::info!(%status, kind = %self.kind.name, "can't list; it goes without them");
                        self.tell(Told::Listed).await?;
                    }
                    tokio::time::sleep(FORBIDDEN_PAUSE).await;
                }
                Err(error) if self.first => {
                    tracing::warn!(%error, kind = %self.kind.name, "can't list; nothing is scheduled before");
                }
                Err(error) => tracing::debug!(%error, kind = %self.kind.name, "can't list"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// All objects, and the version as of which they are.
    async fn list(&self) -> kube::Result<(Vec<Object>, String)> {
        let mut params = ListParams::default().limit(PAGE);
        // Pages are decoded on other threads while the next one comes.
        let (mut objects, mut decoding) = (Vec::new(), VecDeque::new());
        loop {
            let request = self.requests.list(&params).map_err(kube::Error::BuildRequest)?;
            let Page { metadata, items } = self.client.request(request).await?;
            if let Some(items) = items.filter(|items| !items.is_empty()) {
                let kind = self.kind.clone();
                let decode = move || items.iter().filter_map(|item| kind.object(item)).collect::<Vec<_>>();
                decoding.push_back(tokio::task::spawn_blocking(decode));
            }
            let next = metadata.continue_.filter(|token| !token.is_empty());
            let left = if next.is_some() { DECODING_MAX } else { 0 };
            for page in decoding.drain(..decoding.len().saturating_sub(left)) {
                objects.extend(page.await.map_err(|error| kube::Error::Service(error.into()))?);
            }
            match next {
                Some(token) => params = ListParams::default().limit(PAGE).continue_token(&token),
                None => return Ok((objects, metadata.resource_version.unwrap_or_default())),
            }
        }
    }

    async fn listed(&mut self, objects: Vec<Object>, version: &str) -> Result<(), Deaf> {
        let mut gone = std::mem::take(&mut self.known);
        for Object { key, seen, .. } in objects {
            if gone.remove(&key) || seen.is_some() {
                self.known.insert(key);
            }
            if let Some(seen) = seen {
                self.tell(Told::Seen(seen)).await?;
            }
        }
        for key in gone {
            self.tell(Told::Seen((self.kind.gone)(key))).await?;
        }
        self.reached(version).await?;
        if std::mem::take(&mut self.first) { self.tell(Told::Listed).await } else { Ok(()) }
    }

    /// Watches from a version on, until a new listing is needed.
    async fn follow(&mut self, mut version: String) -> Result<(), Deaf> {
        loop {
            match self.events(&version).await {
                Ok(stream) => {
                    let mut stream = stream.boxed();
                    while let Some(event) = stream.next().await {
                        match event {
                            Ok(WatchEvent::Error(status)) if status.code == 410 => return Ok(()),
                            Ok(WatchEvent::Error(status)) => {
                                tracing::debug!(%status, kind = %self.kind.name, "a watch ended");
                                break;
                            }
                            Ok(event) => self.event(event, &mut version).await?,
                            Err(error) => {
                                tracing::debug!(%error, kind = %self.kind.name, "a watch was interrupted");
                                break;
                            }
                        }
                    }
                }
                Err(kube::Error::Api(status)) if status.code == 410 => return Ok(()),
                Err(error) => tracing::debug!(%error, kind = %self.kind.name, "can't watch"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn events(
        &self,
        version: &str,
    ) -> kube::Result<impl Stream<Item = kube::Result<WatchEvent<Box<RawValue>>>> + use<>> {
        let request = self.requests.watch(&WatchParams::default(), version).map_err(kube::Error::BuildRequest)?;
        self.client.request_events(request).await
    }

    async fn event(&mut self, event: WatchEvent<Box<RawValue>>, version: &mut String) -> Result<(), Deaf> {
        let is_gone = matches!(event, WatchEvent::Deleted(_));
        let reached = match event {
            WatchEvent::Added(json) | WatchEvent::Modified(json) | WatchEvent::Deleted(json) => {
                let Some(Object { key, version, seen }) = self.kind.object(&json) else { return Ok(()) };
                if is_gone {
                    self.known.remove(&key);
                    self.tell(Told::Seen((self.kind.gone)(key))).await?;
                } else if let Some(seen) = seen {
                    self.known.insert(key);
                    self.tell(Told::Seen(seen)).await?;
                }
                version
            }
            WatchEvent::Bookmark(bookmark) => Some(bookmark.metadata.resource_version),
            WatchEvent::Error(_) => None,
        };
        if let Some(reached) = reached {
            self.reached(&reached).await?;
            *version = reached;
        }
        Ok(())
    }

    /// Everything up to a version was told: what it comes after, never before.
    async fn reached(&self, version: &str) -> Result<(), Deaf> {
        match (self.kind.reached, version.parse()) {
            (Some(seen), Ok(revision)) => self.tell(Told::Seen(seen(revision))).await,
            _ => Ok(()),
        }
    }

    async fn tell(&self, told: Told) -> Result<(), Deaf> {
        self.told.send(told).await.map_err(|_| Deaf)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response, StatusCode};
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    /// An API that has nothing, and shows all kinds but one.
    async fn answer(request: Request<Body>, hidden: &str) -> Result<Response<Body>, Infallible> {
        let (code, body) = if request.uri().path().ends_with(hidden) {
            let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                "message": "forbidden", "reason": "Forbidden", "code": 403});
            (StatusCode::FORBIDDEN, status)
        } else {
            (
                StatusCode::OK,
                json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": []}),
            )
        };
        let mut response = Response::new(Body::from(body.to_string().into_bytes()));
        *response.status_mut() = code;
        Ok(response)
    }

    #[test]
    fn who_owns_which_field_is_left_out_and_nothing_else() {
        let owners = json!([{"manager": "m\"]", "fieldsV1": {"f:spec": {}}}]);
        let pod = |owners: &Value| {
            let note = json!("\"managedFields\":[1]");
            json!({"metadata": {"annotations": {"note": note}, "managedFields": owners, "name": "p"}, "spec": {}})
        };
        let cut = without_owners(&pod(&owners).to_string()).into_owned();
        assert_eq!(serde_json::from_str::<Value>(&cut).expect("JSON"), pod(&Value::Null));
        for other in [r#"{"metadata":{"name":"p"}}"#, r#"{"managedFields":7}"#, r#"{"managedFields":["#] {
            assert_eq!(without_owners(other), other);
        }
    }

    /// One node isn't an object of its kind: the other is told of.
    #[tokio::test]
    async fn who_cannot_be_read_keeps_nobody_else_from_being() {
        let answer = async |request: Request<Body>| -> Result<Response<Body>, Infallible> {
            let node = |name: &str, spec: Value| json!({"metadata": {"name": name}, "spec": spec});
            let nodes = [node("bad", json!({"unschedulable": "maybe"})), node("good", json!({}))];
            let items = if request.uri().path().ends_with("/nodes") { json!(nodes) } else { json!([]) };
            let list =
                json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": items});
            Ok(Response::new(Body::from(list.to_string().into_bytes())))
        };
        let client = Client::new(tower::service_fn(answer), "default");
        let mut seen = Vec::new();
        crate::list_all(&client, Duration::from_secs(1), |one| seen.push(one)).await.expect("all kinds");
        let names = seen.iter().filter_map(|seen| match seen {
            Seen::Node(node) => node.metadata.name.as_deref(),
            _ => None,
        });
        assert_eq!(names.collect::<Vec<_>>(), ["good"]);
    }

    #[tokio::test]
    async fn who_cannot_be_read_any_more_stays_until_it_goes() {
        let (told, mut inbox) = mpsc::channel(10);
        let client = Client::new(tower::service_fn(|request| answer(request, "")), "default");
        let kind = kinds().into_iter().find(|kind| kind.name == "Node").expect("nodes are watched");
        let requests = kube::api::Request::new(kind.path.as_str());
        let mut watch = Watch { client, requests, kind: Arc::new(kind), told, known: HashSet::new(), first: true };
        let node = |spec: Value| {
            let node = json!({"metadata": {"name": "n", "resourceVersion": "7"}, "spec": spec});
            serde_json::value::to_raw_value(&node).expect("JSON")
        };
        let (good, bad) = (node(json!({})), node(json!({"unschedulable": "maybe"})));
        for json in [&good, &bad] {
            let object = watch.kind.object(json).expect("it has a name");
            assert!(watch.listed(vec![object], "1").await.is_ok());
        }
        let mut version = "1".to_owned();
        assert!(watch.event(WatchEvent::Modified(bad.clone()), &mut version).await.is_ok());
        assert_eq!(version, "7");
        assert!(watch.event(WatchEvent::Deleted(bad), &mut version).await.is_ok());
        drop(watch);
        let mut heard = Vec::new();
        while let Some(told) = inbox.recv().await {
            heard.push(match told {
                Told::Seen(Seen::Node(_)) => "seen",
                Told::Seen(Seen::NodeGone(_)) => "gone",
                Told::Listed => "listed",
                Told::Seen(_) => "something else",
            });
        }
        assert_eq!(heard, ["seen", "listed", "gone"]);
    }

    /// As for a scheduler with the role that Kubernetes gave it before it looked at attachments.
    #[tokio::test]
    async fn only_what_older_releases_lack_may_be_hidden() {
        let list = async |hidden: &'static str| {
            let service = tower::service_fn(move |request| answer(request, hidden));
            crate::list_all(&Client::new(service, "default"), Duration::from_secs(1), drop).await.is_ok()
        };
        assert!(list("/volumeattachments").await);
        assert!(list("/podgroups").await);
        assert!(list("/resourceslices").await);
        assert!(!list("/nodes").await);
    }
}
