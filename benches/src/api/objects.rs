//! What is asked for.

use std::sync::LazyLock;

use http::Method;
use serde_json::json;

use super::{Args, Workload};

/// A label of all that is made here.
const LABEL: &str = "bench=api";

pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// The body's media type; empty without one.
    pub(crate) media: &'static str,
    pub(crate) body: Vec<u8>,
}

fn pods(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods")
}

fn deployments(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}/deployments")
}

pub(super) fn maps(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps")
}

const MADE: &str = "made-at-";

/// Makes a small map that says when it was made.
pub(super) fn map(namespace: &str, number: u64, micros: u64) -> Request {
    let metadata = json!({"name": format!("bench-{number}"), "labels": {"bench": "api"}});
    let body = json!({"metadata": metadata, "data": {"when": format!("{MADE}{micros:020}")}}).to_string();
    Request { method: Method::POST, path: maps(namespace), media: "application/json", body: body.into_bytes() }
}

/// When the maps in these bytes were made.
pub(super) fn times(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let text = String::from_utf8_lossy(bytes).into_owned();
    let found: Vec<u64> = text.split(MADE).skip(1).filter_map(|rest| rest.get(..20)?.parse().ok()).collect();
    found.into_iter()
}

/// The objects that may be left, to delete them.
pub(super) fn collections(namespace: &str) -> [String; 3] {
    [pods(namespace), deployments(namespace), maps(namespace)].map(|path| format!("{path}?labelSelector={LABEL}"))
}

/// A pod of 5 KB as it is served, but for its name: the client should cost little itself.
static POD: LazyLock<String> = LazyLock::new(|| {
    let setting = |at: i32| json!({"name": format!("SETTING_{at}"), "value": format!("value of setting {at}")});
    let probe = json!({"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": 5, "periodSeconds": 10});
    let resources = json!({"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}});
    let container = json!({"name": "main", "image": "registry.example/web:1.2.3", "ports": [{"containerPort": 8080}],
        "env": (0..24).map(setting).collect::<Vec<_>>(), "resources": resources, "livenessProbe": probe,
        "readinessProbe": probe, "volumeMounts": [{"name": "config", "mountPath": "/etc/web"}]});
    let metadata = json!({"name": NAME, "labels": {"bench": "api", "app": "web"}});
    // Nobody gives it a node.
    let spec = json!({"schedulerName": "nobody", "automountServiceAccountToken": false, "containers": [container],
        "volumes": [{"name": "config", "configMap": {"name": "web"}}]});
    json!({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": spec}).to_string()
});
const NAME: &str = "NAME-OF-THE-POD";

/// The pod that is made, as JSON.
pub fn pod(name: &str) -> String {
    POD.replacen(NAME, name, 1)
}

/// Makes a pod.
pub(super) fn create(namespace: &str, name: &str, number: u64) -> Request {
    let body = pod(&format!("{name}-{number}")).into_bytes();
    Request { method: Method::POST, path: pods(namespace), media: "application/json", body }
}

fn apply(namespace: &str, clients: u16, number: u64) -> Request {
    // One for each client, so that none waits for another's version.
    let name = format!("bench-{}", number % u64::from(clients));
    let template = json!({"metadata": {"labels": {"app": name}},
        "spec": {"containers": [{"name": "main", "image": format!("web:{number}")}]}});
    let deployment = json!({"kind": "Deployment", "apiVersion": "apps/v1",
        "metadata": {"name": name, "labels": {"bench": "api"}},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template}});
    Request {
        method: Method::PATCH,
        path: format!("{}/{name}?fieldManager=bench&force=true", deployments(namespace)),
        media: "application/apply-patch+yaml",
        body: deployment.to_string().into_bytes(),
    }
}

fn read(path: String) -> Request {
    Request { method: Method::GET, path, media: "", body: Vec::new() }
}

/// The request of a number.
pub(super) fn request(args: &Args, number: u64) -> Request {
    let (namespace, there) = (&args.namespace, pods(&args.namespace));
    match args.workload {
        Workload::Create => create(namespace, "new", number),
        Workload::Get => read(format!("{there}/there-{}", number % args.objects)),
        Workload::List => read(format!("{there}?limit=500")),
        Workload::ListAll => read(there),
        // It asks by itself.
        Workload::Watch => read(maps(namespace)),
        Workload::Apply => apply(namespace, args.clients, number),
    }
}
