//! What is asked for.

use std::sync::LazyLock;

use http::Method;
use serde_json::json;

use super::{Args, Workload, custom};

/// A label of all that is made here.
const LABEL: &str = "bench=api";
pub(super) const APPLY: &str = "application/apply-patch+yaml";
/// The query of a watch that begins with all there is (KEP-3157).
pub(super) const INITIAL_EVENTS: &str =
    "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&timeoutSeconds=60";

pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// The body's media type; empty without one.
    pub(crate) media: &'static str,
    pub(crate) body: Vec<u8>,
}

/// Where objects of a kind of the core group are, or the custom ones that stand for them.
fn collection(args: &Args, plural: &str) -> String {
    let namespace = &args.namespace;
    if args.custom { custom::collection(namespace) } else { format!("/api/v1/namespaces/{namespace}/{plural}") }
}

fn pods(args: &Args) -> String {
    collection(args, "pods")
}

fn deployments(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}/deployments")
}

pub(super) fn maps(args: &Args) -> String {
    collection(args, "configmaps")
}

const MADE: &str = "made-at-";

/// Makes a small map that says when it was made.
pub(super) fn map(args: &Args, number: u64, micros: u64) -> Request {
    let metadata = json!({"name": format!("bench-{number}"), "labels": {"bench": "api"}});
    let mut map = json!({"metadata": metadata, "data": {"when": format!("{MADE}{micros:020}")}});
    if args.custom {
        (map["apiVersion"], map["kind"]) = (custom::API_VERSION.into(), custom::KIND.into());
    }
    Request { method: Method::POST, path: maps(args), media: "application/json", body: map.to_string().into_bytes() }
}

/// When the maps in these bytes were made.
pub(super) fn times(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let text = String::from_utf8_lossy(bytes).into_owned();
    let found: Vec<u64> = text.split(MADE).skip(1).filter_map(|rest| rest.get(..20)?.parse().ok()).collect();
    found.into_iter()
}

/// What may be left, to delete it.
pub(super) fn leftovers(args: &Args) -> Vec<String> {
    if args.custom {
        return vec![custom::DEFINITION.to_owned()];
    }
    if args.workload == Workload::Define {
        return vec![format!("{}?labelSelector={LABEL}", custom::DEFINITIONS)];
    }
    [pods(args), deployments(&args.namespace), maps(args)]
        .map(|path| format!("{path}?labelSelector={LABEL}&gracePeriodSeconds=0"))
        .into()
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

/// Makes a pod, or a custom object like it.
pub(super) fn create(args: &Args, name: &str, number: u64) -> Request {
    let mut body = pod(&format!("{name}-{number}"));
    if let Some(replicas) = args.replicas {
        let set = number / replicas;
        body = body.replace("SETTING", &format!("S{set}")).replace("web", &format!("w{set}"));
        body =
            body.replace(":8080", &format!(":{}", 1024 + set % 9000)).replace("100m", &format!("{}m", 1 + set % 900));
        // As the volume of a pod's token, it has another name in each.
        body = body.replace(r#""config""#, &format!(r#""c{number}""#));
    }
    if args.custom {
        let typed = |version: &str, kind: &str| format!(r#"{{"apiVersion":"{version}","kind":"{kind}","#);
        body = body.replacen(&typed("v1", "Pod"), &typed(custom::API_VERSION, custom::KIND), 1);
    }
    if args.workload == Workload::OfNode {
        body = body.replacen(r#""spec":{"#, &format!(r#""spec":{{"nodeName":"{}","#, node(args, number)), 1);
    }
    Request { method: Method::POST, path: pods(args), media: "application/json", body: body.into_bytes() }
}

/// The node of a pod, or of a request. No agent runs there, so these pods go only when they are given no time.
fn node(args: &Args, number: u64) -> String {
    format!("bench-{}", number % args.objects.div_ceil(30))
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
        media: APPLY,
        body: deployment.to_string().into_bytes(),
    }
}

pub(super) fn read(path: String) -> Request {
    Request { method: Method::GET, path, media: "", body: Vec::new() }
}

/// The request of a number.
pub(super) fn request(args: &Args, number: u64) -> Request {
    let (namespace, there) = (&args.namespace, pods(args));
    match args.workload {
        Workload::Create => create(args, "new", number),
        Workload::Define => custom::one_of_many(number),
        Workload::Get => read(format!("{there}/there-{}", number % args.objects)),
        Workload::List => read(format!("{there}?limit=500")),
        Workload::ListAll => read(there),
        Workload::Inform => read(format!("{there}?{INITIAL_EVENTS}")),
        Workload::Select => read(format!("{there}?labelSelector=app%3Dother")),
        Workload::OfNode => {
            read(format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{}", node(args, number)))
        }
        // It asks by itself.
        Workload::Watch => read(maps(args)),
        Workload::Apply => apply(namespace, args.clients, number),
    }
}
