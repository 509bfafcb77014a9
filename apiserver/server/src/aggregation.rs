//! Aggregated APIs: requests for group versions of other servers are passed on to them, and they are looked after.
//!
//! Each group version has an APIService: who runs another server makes its own, and this server makes those of what it
//! answers itself.
//!
//! Source: `kube-aggregator` `pkg/apiserver/handler_proxy.go`, `pkg/controllers/status`; KEP "Aggregated API Servers".

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::aggregation::{self, GROUP};
use apiserver_core::options::DeleteOptions;
use apiserver_core::user::{MASTERS, User};
use apiserver_core::{discovery, meta, openapi};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use hyper::body::Incoming;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;
use transport::tls::{self, Trust};

use crate::app::{App, moment};
use crate::follow::{Follower, Seen};
use crate::http::{Body, Call, full, reply};
use crate::outgoing::{self, Destination, Sender, passed_on};
use crate::router::Target;
use crate::storage::StorageError;
use crate::write::{Terms, overwrite};
use crate::{bootstrap, delete, large, proxy, webhooks};

/// Between looks at what changed, and at everything.
const SOON: Duration = Duration::from_millis(250);
const EVERY: Duration = Duration::from_secs(10);
/// Between looks at one that is unavailable: until the next, its requests are refused.
const WHILE_AWAY: Duration = Duration::from_secs(2);
/// Questions of one look, and the time between them. One answer is enough: each may reach another of a Service's pods.
const TRIES: u32 = 5;
const TRY_EVERY: Duration = Duration::from_millis(200);
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// An adapter lists each metric as a resource, once for each kind that has it.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Of what it says of its types: twice what so many bytes of OpenAPI have.
const DOCUMENT_BRANCHES_MAX: usize = 4 * api::decode::BRANCHES_MAX;
/// Between looks at what another server says of its types.
const DOCUMENT_EVERY: Duration = Duration::from_secs(60);

/// The APIServices, by name.
#[derive(Debug, Default)]
pub(crate) struct Services {
    /// Those that other servers answer.
    remote: BTreeMap<String, Arc<Value>>,
    /// Those that this server answers; of those that go with a definition, the revision at which they said so.
    local: BTreeMap<String, Option<i64>>,
}

/// Group version, and what is there.
type Listed = BTreeMap<String, Vec<&'static Resource>>;

/// What another server says in OpenAPI v2 of a group version.
struct Document {
    part: Arc<Value>,
    /// The APIService that led to it.
    service: Arc<Value>,
    etag: Option<HeaderValue>,
    seen: Instant,
}

/// Other servers, and what they said they have.
pub(crate) struct Aggregation {
    known: Arc<RwLock<Services>>,
    listed: Mutex<Listed>,
    /// Why the last look at an APIService failed, by its name. Its status may be by another server, which is cut off itself.
    failures: Mutex<BTreeMap<String, &'static str>>,
    documents: Mutex<BTreeMap<String, Document>>,
}

impl Services {
    fn take(&mut self, seen: &Seen<'_>) {
        let name = seen.name.to_owned();
        self.remote.remove(&name);
        self.local.remove(&name);
        let Some(service) = seen.now.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok()) else { return };
        // APIServices themselves are never another server's: there would be no way to take that back.
        if aggregation::remote(&service).is_some_and(|(group, _)| group != GROUP) {
            self.remote.insert(name, Arc::new(service));
        } else {
            self.local.insert(name, aggregation::goes_with_definition(&service).then_some(seen.revision));
        }
    }
}

async fn reach(app: &App, service: &Value) -> Result<Destination, String> {
    let bundle = STANDARD.decode(meta::text(service, "/spec/caBundle"));
    let bundle = bundle.map_err(|error| format!("caBundle: {error}"))?;
    let trust =
        if service["spec"]["insecureSkipTLSVerify"] == true { Trust::Anyone } else { Trust::of_bundle(&bundle) };
    let identity = app.config.proxy_client.as_ref().map(|(cert, key)| -> (&Path, &Path) { (cert, key) });
    let tls = tls::client(trust, identity).map_err(|error| error.to_string())?;
    webhooks::of_service(app, &service["spec"]["service"], Some(tls)).await
}

fn headers(user: &User, mut headers: HeaderMap) -> HeaderMap {
    for (name, value) in aggregation::identity(user) {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::from_str(&value)) {
            headers.append(name, value);
        }
    }
    headers
}

impl Aggregation {
    /// Reads all APIServices; they are kept up to date from then on.
    pub(crate) async fn follow(follower: Follower) -> Result<Self, StorageError> {
        let kinds = resources::find(GROUP, "v1", "apiservices").into_iter().collect();
        let known = follower.follow(kinds, Services::take).await?;
        Ok(Self { known, listed: Mutex::default(), failures: Mutex::default(), documents: Mutex::default() })
    }

    /// The APIService of a group version that another server answers.
    pub(crate) fn find(&self, group: &str, version: &str) -> Option<Arc<Value>> {
        // Its name is fixed. A version with a dot would make that of another group.
        self.known.read().remote.get(&aggregation::name(group, version)).filter(|_| !version.contains('.')).cloned()
    }

    /// Where all of them stand in discovery.
    pub(crate) fn ranked(&self) -> Vec<aggregation::Ranked> {
        self.known.read().remote.values().filter_map(|service| aggregation::Ranked::of(service)).collect()
    }

    /// What all of them have, for discovery.
    pub(crate) fn resources(&self) -> Vec<&'static Resource> {
        self.listed.lock().values().flatten().copied().collect()
    }

    /// Groups and versions of those that didn't answer last time, or haven't yet. Left out, they would seem to have no objects.
    pub(crate) fn unavailable(&self) -> Vec<(String, String)> {
        let (known, listed) = (self.known.read(), self.listed.lock());
        let is_listed = |service: &Value| group_version(service).is_some_and(|it| listed.contains_key(&it));
        let silent = known.remote.values().filter(|service| self.failure(service).is_some() || !is_listed(service));
        let places = silent.filter_map(|service| aggregation::remote(service));
        places.map(|(group, version)| (group.to_owned(), version.to_owned())).collect()
    }

    /// The name of each one's APIService, and whether the last look at it failed.
    pub(crate) fn last_looks(&self) -> Vec<(String, bool)> {
        self.known.read().remote.iter().map(|(name, service)| (name.clone(), self.failure(service).is_some())).collect()
    }

    fn failure(&self, service: &Value) -> Option<&'static str> {
        self.failures.lock().get(meta::name(service)).copied()
    }

    /// What all of them say of their types, in OpenAPI v2.
    pub(crate) fn documents(&self) -> Vec<Arc<Value>> {
        self.documents.lock().values().map(|document| document.part.clone()).collect()
    }

    /// Group versions that others answer.
    pub(crate) fn group_versions(&self) -> Vec<String> {
        self.listed.lock().keys().cloned().collect()
    }
}

/// Passes a request on to the server that answers it.
pub(crate) async fn pass(app: &App, mut call: Call, service: &Value) -> Result<Response<Body>, Status> {
    let unavailable = |why: String| Status::service_unavailable(format!("{}: {why}", meta::name(service)));
    if let Some(why) = app.aggregation.failure(service) {
        return Err(unavailable(why.to_owned()));
    }
    let to = reach(app, service).await.map_err(unavailable)?;
    // As it was authorized.
    let path = proxy::path_and_query(&call.path, &call.query.encode()?);
    if let Some(proxy) = &app.config.authentication.front_proxy {
        crate::front_proxy::clear(proxy, &mut call.headers);
    }
    // He would be somebody else there: what no header can hold is left out, and blanks around a value are trimmed.
    let is_odd = |value: &str| value.trim_ascii() != value || HeaderValue::from_str(value).is_err();
    if aggregation::identity(&call.user).iter().any(|(_, value)| is_odd(value)) {
        return Err(Status::bad_request("this user's name, groups or extras can't be passed on in headers"));
    }
    let headers = headers(&call.user, passed_on(&call.headers));
    let answer = large::wait_for(outgoing::forward(app, &mut call, (&to, &path), headers, unavailable)).await?;
    // Clients would follow, with their credentials (CVE-2022-3172).
    if answer.status().is_redirection() && answer.headers().contains_key(header::LOCATION) {
        let why = "the backend attempted to redirect this request, which is not permitted\n";
        return Ok(reply(StatusCode::BAD_GATEWAY, "text/plain; charset=utf-8", why));
    }
    Ok(answer)
}

/// Looks after the other servers until shutdown: whether they answer, and what they have.
pub(crate) async fn look_after(app: Arc<App>) {
    // Each has a task: one that hangs keeps no other waiting.
    let mut watched: BTreeMap<String, (Arc<Value>, AbortOnDropHandle<()>)> = BTreeMap::new();
    // Across changes of an APIService, or each would let its server list as much again.
    let mut ever_listed: BTreeMap<String, Arc<Mutex<aggregation::Listed>>> = BTreeMap::new();
    let mut is_start = true;
    loop {
        match register(&app, is_start).await {
            Ok(()) => is_start = false,
            Err(error) => tracing::debug!(%error, "telling what this server answers itself"),
        }
        let known = app.aggregation.known.read().remote.clone();
        watched.retain(|name, (seen, _)| known.get(name).is_some_and(|service| is_same(seen, service)));
        app.aggregation.failures.lock().retain(|name, _| watched.contains_key(name));
        let served: Vec<String> = known.values().filter_map(|service| group_version(service)).collect();
        app.aggregation.listed.lock().retain(|group_version, _| served.contains(group_version));
        app.aggregation.documents.lock().retain(|group_version, _| served.contains(group_version));
        ever_listed.retain(|name, _| known.contains_key(name));
        for (name, service) in known {
            watched.entry(name).or_insert_with_key(|name| {
                let listed = ever_listed.entry(name.clone()).or_default().clone();
                (service.clone(), AbortOnDropHandle::new(tokio::spawn(keep_looking(app.clone(), service, listed))))
            });
        }
        tokio::select! {
            () = app.shutdown.cancelled() => return,
            () = tokio::time::sleep(SOON) => {}
        }
    }
}

/// Makes the APIServices of what this server answers itself, and ends those whose definition is gone.
async fn register(app: &Arc<App>, is_start: bool) -> Result<(), Status> {
    let customs = app.definitions.read().resources(None);
    let served =
        discovery::groups(discovery::Offer { config: &app.config.runtime_config, customs: &customs, remote: &[] });
    let served = served.iter().flat_map(|(group, versions)| versions.iter().map(move |version| (*group, *version)));
    // This server's way to know of them is not told of.
    let wanted: BTreeMap<String, (&str, &str)> = served
        .filter(|(group, _)| *group != GROUP)
        .map(|(group, version)| (aggregation::name(group, version), (group, version)))
        .collect();
    let (missing, left) = {
        let known = app.aggregation.known.read();
        let is_kept = |service: &Arc<Value>| !aggregation::is_taken_back(service, is_start);
        let is_there = |name: &String| known.local.contains_key(name) || known.remote.get(name).is_some_and(is_kept);
        let missing: Vec<_> = wanted.iter().filter(|(name, _)| !is_there(name)).map(|(_, place)| *place).collect();
        let left = known.local.iter().filter(|(name, _)| !wanted.contains_key(*name));
        (missing, left.filter_map(|(name, seen)| Some((name.clone(), (*seen)?))).collect::<Vec<_>>())
    };
    let Some(resource) = resources::find(GROUP, "v1", "apiservices") else { return Ok(()) };
    for (group, version) in missing {
        let is_custom = customs.iter().any(|resource| (resource.group, resource.version) == (group, version));
        let service = aggregation::local(group, version, is_custom);
        if bootstrap::ensure(app, (GROUP, "v1", "apiservices"), bootstrap::SERVER, service.clone()).await?.is_some() {
            let own = |old: &Value| {
                let mut new = old.clone();
                if aggregation::remote(old).is_some() && aggregation::is_taken_back(old, is_start) {
                    (new["spec"], new["status"]) = (service["spec"].clone(), aggregation::first_status(&service));
                }
                Ok(new)
            };
            overwrite(app, &Target::of(resource, "", meta::name(&service)), Terms::default(), own).await?;
        }
    }
    for (name, revision) in left {
        // As it was seen: it may lead to another server by now.
        let seen = DeleteOptions { resource_version: Some(revision.to_string()), ..DeleteOptions::default() };
        match delete::remove(app, &Target::of(resource, "", &name), &seen).await {
            Err(status) if !matches!(status.code(), 404 | 409) => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

fn group_version(service: &Value) -> Option<String> {
    aggregation::remote(service).map(|(group, version)| format!("{group}/{version}"))
}

/// Whether what was found of the one holds for the other.
fn is_same(one: &Value, other: &Value) -> bool {
    meta::uid(one) == meta::uid(other) && one["spec"] == other["spec"]
}

async fn keep_looking(app: Arc<App>, service: Arc<Value>, listed: Arc<Mutex<aggregation::Listed>>) {
    let Some((group, version)) = aggregation::remote(&service) else { return };
    loop {
        let found =
            list(&app, &service, group, version).await.map(|list| listed.lock().resources(group, version, &list));
        let judged = match found {
            Ok(found) => {
                note(&app, &service, group, version, found).await;
                Ok(())
            }
            Err(fault) => Err(fault),
        };
        let name = meta::name(&service);
        let before = match &judged {
            Ok(()) => app.aggregation.failures.lock().remove(name),
            Err((reason, _)) => app.aggregation.failures.lock().insert(name.to_owned(), reason),
        };
        if let (None, Err((reason, _))) = (before, &judged) {
            app.metrics.became_unavailable(name, reason);
        }
        tell(&app, &service, &judged).await;
        tokio::time::sleep(if judged.is_ok() { EVERY } else { WHILE_AWAY }).await;
    }
}

/// Notes what another server has, and its types.
async fn note(app: &App, service: &Arc<Value>, group: &str, version: &str, found: Vec<&'static Resource>) {
    app.aggregation.listed.lock().insert(format!("{group}/{version}"), found);
    if let Err(why) = describe(app, service, group, version).await {
        tracing::debug!(why, name = meta::name(service), "asking for an API's types");
    }
}

/// Says in an APIService's status what was found, unless it has become another meanwhile.
async fn tell(app: &Arc<App>, service: &Value, judged: &Result<(), (&'static str, String)>) {
    let Some(resource) = resources::find(GROUP, "v1", "apiservices") else { return };
    let target = Target::of(resource, "", meta::name(service));
    let now = moment().now;
    let change = |old: &Value| {
        let mut new = old.clone();
        if let Some(status) = aggregation::status(old, judged.clone(), &now).filter(|_| is_same(old, service)) {
            new["status"] = status;
        }
        Ok(new)
    };
    if let Err(error) = overwrite(app, &target, Terms::default(), change).await {
        tracing::debug!(%error, name = meta::name(service), "telling whether an API is available");
    }
}

fn aggregator() -> HeaderMap {
    headers(&User::authenticated("system:kube-aggregator", [MASTERS.to_owned()]), HeaderMap::new())
}

/// Asks another server for its types, unless it was asked lately; what it said last stays if it says nothing.
async fn describe(app: &App, service: &Arc<Value>, group: &str, version: &str) -> Result<(), String> {
    let name = format!("{group}/{version}");
    let etag = match app.aggregation.documents.lock().get(&name).filter(|last| is_same(&last.service, service)) {
        Some(document) if document.seen.elapsed() < DOCUMENT_EVERY => return Ok(()),
        document => document.and_then(|document| document.etag.clone()),
    };
    let mut headers = aggregator();
    headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
    headers.extend(etag.map(|etag| (header::IF_NONE_MATCH, etag)));
    let to = reach(app, service).await?;
    let asked = outgoing::ask_whole(&to, Method::GET, "/openapi/v2", headers, Default::default(), ANSWER_BYTES_MAX);
    let answer =
        tokio::time::timeout(ANSWER_MAX, asked).await.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))??;
    let documents = &app.aggregation.documents;
    match answer.status() {
        StatusCode::OK => {
            let whole =
                api::decode::value_within(answer.body(), DOCUMENT_BRANCHES_MAX).map_err(|error| error.to_string())?;
            let (part, etag) =
                (openapi::part(&whole, group, version).into(), answer.headers().get(header::ETAG).cloned());
            documents.lock().insert(name, Document { part, service: service.clone(), etag, seen: Instant::now() });
        }
        StatusCode::NOT_MODIFIED => {
            documents.lock().entry(name).and_modify(|document| document.seen = Instant::now());
        }
        code => return Err(format!("bad status: {code}")),
    }
    Ok(())
}

/// What another server has, or a reason and what happened.
async fn list(app: &App, service: &Value, group: &str, version: &str) -> Result<Value, (&'static str, String)> {
    let reference = &service["spec"]["service"];
    let fault = match proxy::with_slices(app, meta::text(reference, "/namespace"), meta::text(reference, "/name")).await
    {
        Ok((found, slices)) => aggregation::unbacked(reference, Some(&found), &slices),
        Err(status) if status.code() == 404 => aggregation::unbacked(reference, None, &[]),
        Err(status) => Some(("ServiceAccessError", status.to_string())),
    };
    if let Some(fault) = fault {
        return Err(fault);
    }
    let to = reach(app, service).await.map_err(|why| ("FailedDiscoveryCheck", why))?;
    let path = format!("/apis/{group}/{version}");
    let failed = |why: String| {
        let place = format!("https://{}{path}", to.address);
        ("FailedDiscoveryCheck", format!("failing or missing response from {place}: {why}"))
    };
    let answered = tokio::time::timeout(ANSWER_MAX, first_answer(&to, &path)).await;
    answered.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_MAX:?}"))).map_err(failed)
}

/// Asks until an answer begins well, and reads that one alone: each may have megabytes.
async fn first_answer(to: &Destination, path: &str) -> Result<Value, String> {
    let asked = futures::future::select_ok((0..TRIES).map(|nth| Box::pin(ask_after(TRY_EVERY * nth, to, path))));
    let ((_open, answer), others) = asked.await?;
    drop(others);
    let answer = outgoing::read_body(to, answer, ANSWER_BYTES_MAX).await?;
    api::decode::value(answer.body()).map_err(|error| error.to_string())
}

async fn ask_after(pause: Duration, to: &Destination, path: &str) -> Result<(Sender, Response<Incoming>), String> {
    tokio::time::sleep(pause).await;
    let mut sender = outgoing::connect(to).await?;
    let request = outgoing::request(to, Method::GET, path, aggregator(), full(Bytes::new()))?;
    let answer = outgoing::ask_head(&mut sender, to, request).await?;
    match answer.status() {
        StatusCode::OK => Ok((sender, answer)),
        code => Err(format!("bad status from {path}: {code}")),
    }
}
