//! The API, as far as a load of pods needs it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;
use kube::Client;
use kube::core::WatchEvent;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::workloads::{Workload, is_urgent, pod};
use super::{Args, all};
use crate::api::connection::{Connection, Place};
use crate::api::objects::Request;

/// What makes others give way.
const PRIORITY_CLASS: &str = "bench-schedule";
/// Stands in a template for the pod's name.
const NAME: &str = "@name@";
/// The API refused something: its code, and why.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
struct Refused(u16, String);

#[derive(Clone)]
pub(super) struct Cluster {
    client: Client,
    /// For pods, which are many: what their clients compute is taken from the API and the scheduler.
    place: Arc<Place>,
    idle: Arc<Mutex<Vec<Connection>>>,
    nodes: u32,
    clients: u16,
    scheduler_name: String,
    /// Where the pods are.
    namespace: String,
}

/// Pods that differ in their number.
pub(super) struct Pods {
    prefix: String,
    /// The object before and behind its name.
    parts: (String, String),
}

impl Pods {
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }
}

/// What is read of a pod that has a node.
#[derive(Debug, Clone, Deserialize)]
struct Seen {
    #[serde(default)]
    metadata: Named,
}

#[derive(Debug, Clone, Default, Deserialize)]
struct Named {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "resourceVersion")]
    resource_version: String,
}

/// When pods had their nodes, by their numbers.
pub(super) struct Bound {
    count: watch::Receiver<u32>,
    times: tokio::task::JoinHandle<Result<Vec<Option<Duration>>>>,
    stop: watch::Sender<bool>,
}

impl Bound {
    /// Waits for all of them, or until a time; tells `progress` each second how many there are.
    ///
    /// # Errors
    /// If they can't be watched any more.
    pub(super) async fn wait(mut self, deadline: Instant, progress: impl Fn(u32)) -> Result<Vec<Option<Duration>>> {
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        seconds.tick().await;
        while Instant::now() < deadline {
            tokio::select! {
                changed = self.count.changed() => if changed.is_err() { break },
                _ = seconds.tick() => progress(*self.count.borrow()),
            }
        }
        self.stop.send_replace(true);
        self.times.await?
    }
}

impl Cluster {
    pub(super) fn new(config: kube::Config, args: &Args) -> Result<Self> {
        let (place, idle) = (Arc::new(Place::new(&config)?), Arc::default());
        let client = Client::try_from(config)?;
        let (scheduler_name, namespace) = (args.scheduler_name.clone(), args.namespace.clone());
        Ok(Self { client, place, idle, nodes: args.nodes, clients: args.clients, scheduler_name, namespace })
    }

    async fn ask(&self, method: Method, path: &str, body: Vec<u8>) -> Result<String> {
        let request =
            http::Request::builder().method(method.clone()).uri(path).header("content-type", "application/json");
        let answer = match self.client.request_text(request.body(body)?).await {
            Err(kube::Error::Api(status)) => Err(Refused(status.code, status.message.clone()).into()),
            other => other.map_err(anyhow::Error::from),
        };
        answer.with_context(|| format!("{method} {path}"))
    }

    /// Makes what may be there already.
    async fn ensure(&self, path: &str, object: &Value) -> Result<()> {
        match self.ask(Method::POST, path, object.to_string().into_bytes()).await {
            Err(error) if !is_status(&error, 409) => Err(error),
            _ => Ok(()),
        }
    }

    /// Whether nothing is left of an earlier run.
    pub(super) async fn is_free(&self) -> Result<bool> {
        let pods = format!("{}?labelSelector=bench%3Dschedule&limit=1", self.pods_path());
        let pods: Value = serde_json::from_str(&self.ask(Method::GET, &pods, Vec::new()).await?)?;
        Ok(pods["items"].as_array().is_none_or(Vec::is_empty))
    }

    /// What pods of a workload need beside nodes.
    pub(super) async fn begin(&self, workload: &Workload) -> Result<()> {
        // Where no controller makes it.
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
        self.ensure(&format!("/api/v1/namespaces/{}/serviceaccounts", self.namespace), &account).await?;
        if is_urgent(workload.measured.0) || workload.churn.is_some_and(is_urgent) {
            let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 10,
                "metadata": {"name": PRIORITY_CLASS}});
            self.ensure("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await?;
        }
        Ok(())
    }

    pub(super) async fn create_node(&self, node: &Value) -> Result<()> {
        self.ensure("/api/v1/nodes", node).await
    }

    fn pods_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.namespace)
    }

    /// What pods of a kind are called and look like.
    pub(super) fn pods(&self, kind: &str, turn: &str) -> Pods {
        let mut object = pod(kind, &self.namespace);
        object["metadata"]["name"] = json!(NAME);
        object["spec"]["schedulerName"] = json!(self.scheduler_name);
        if is_urgent(kind) {
            object["spec"]["priorityClassName"] = json!(PRIORITY_CLASS);
        }
        let whole = object.to_string();
        let (before, behind) = whole.split_once(NAME).unwrap_or((&whole, ""));
        let prefix = format!("{turn}-{}-", kind.replace(' ', "-"));
        Pods { prefix, parts: (before.to_owned(), behind.to_owned()) }
    }

    pub(super) async fn create_pod(&self, pods: &Pods, number: u32) -> Result<()> {
        let ((before, behind), prefix) = (&pods.parts, &pods.prefix);
        let body = format!("{before}{prefix}{number}{behind}").into_bytes();
        let request = Request { method: Method::POST, path: self.pods_path(), media: "application/json", body };
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.place).await.context("connecting")?,
        };
        let answer = connection.ask(&request).await.context("creating a pod")?;
        ensure!(answer.status.is_success(), "{}: {}", answer.status, String::from_utf8_lossy(&answer.body));
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(connection);
        Ok(())
    }

    /// What happens to pods that have a node, each when it gets one, after a version.
    async fn events(&self, path: &str, from: &str) -> Result<BoxStream<'static, kube::Result<WatchEvent<Seen>>>> {
        let query = "watch=1&fieldSelector=spec.nodeName%21%3D&timeoutSeconds=86400";
        let request = http::Request::get(format!("{path}?{query}&resourceVersion={from}")).body(Vec::new())?;
        Ok(self.client.request_events::<Seen>(request).await.context("watching pods")?.boxed())
    }

    /// Watches so many pods whose names begin so, from now on; times are since `begun`.
    pub(super) async fn watch(&self, prefix: &str, count: u32, begun: Instant) -> Result<Bound> {
        let path = self.pods_path();
        let list: Seen = serde_json::from_str(&self.ask(Method::GET, &format!("{path}?limit=1"), Vec::new()).await?)?;
        let mut from = list.metadata.resource_version;
        let mut events = self.events(&path, &from).await?;
        let (counted, counter) = watch::channel(0);
        let (stop, mut stopped) = watch::channel(false);
        let (prefix, api) = (prefix.to_owned(), self.clone());
        let times = tokio::spawn(async move {
            let (mut times, mut seen) = (vec![None; count as usize], 0);
            while seen < count {
                let event = tokio::select! {
                    event = events.try_next() => event.context("watching pods")?,
                    _ = stopped.changed() => break,
                };
                let Some(event) = event else {
                    // kube-apiserver ends a watch that falls behind; the next goes on from there.
                    events = api.events(&path, &from).await?;
                    continue;
                };
                let pod = match event {
                    WatchEvent::Added(pod) | WatchEvent::Modified(pod) => pod,
                    WatchEvent::Error(status) => bail!("watching pods: {}", status.message),
                    WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => continue,
                };
                let number = pod.metadata.name.strip_prefix(&prefix).and_then(|number| number.parse::<usize>().ok());
                if let Some(time @ None) = number.and_then(|number| times.get_mut(number)) {
                    *time = Some(begun.elapsed());
                    seen += 1;
                    counted.send_replace(seen);
                }
                from = pod.metadata.resource_version;
            }
            Ok(times)
        });
        Ok(Bound { count: counter, times, stop })
    }

    /// Removes what may be gone already.
    async fn remove(&self, path: &str) -> Result<()> {
        match self.ask(Method::DELETE, path, Vec::new()).await {
            Err(error) if !is_status(&error, 404) => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes what was made.
    pub(super) async fn clear(self: &Arc<Self>) -> Result<()> {
        let pods = format!("{}?labelSelector=bench%3Dschedule&gracePeriodSeconds=0", self.pods_path());
        self.ask(Method::DELETE, &pods, Vec::new()).await?;
        self.remove(&format!("/apis/scheduling.k8s.io/v1/priorityclasses/{PRIORITY_CLASS}")).await?;
        all(self, self.clients, self.nodes, None, |cluster, number| async move {
            cluster.remove(&format!("/api/v1/nodes/bench-{number:06}")).await
        })
        .await
        .map(drop)
    }
}

fn is_status(error: &anyhow::Error, code: u16) -> bool {
    error.downcast_ref::<Refused>().is_some_and(|Refused(answered, _)| *answered == code)
}
