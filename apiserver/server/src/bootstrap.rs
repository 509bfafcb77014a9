//! Objects every cluster has: the first namespaces, the `kubernetes` Service and
//! its endpoints, the ranges of Services' addresses, the priority classes of system pods, how requests are sorted, roles.
//!
//! Created if missing, at every start; an existing object is left as it is, but
//! for the address that leads to this server, and what says that it is to be kept up to date.

use std::sync::Arc;

use api::cidr::Family;
use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::fairness::schema;
use apiserver_core::{legacy_token, lifecycle, meta};
use serde_json::{Value, json};

use crate::app::{App, moment, unix_now};
use crate::router::Target;
use crate::{create, write};

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Who changes a flow schema or a priority level of ours for good sets it to "false". Source: KEP-1040.
const AUTOUPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

/// Makes what is missing.
pub(crate) async fn run(app: &Arc<App>) -> Result<(), Status> {
    for name in NAMESPACES {
        ensure(app, ("", "v1", "namespaces"), json!({"metadata": {"name": name}})).await?;
    }
    for (name, value, description) in [
        (
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
        (
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
    ] {
        let class = json!({"metadata": {"name": name}, "value": value, "description": description});
        ensure(app, ("scheduling.k8s.io", "v1", "priorityclasses"), class).await?;
    }
    for (resource, mut object) in schema::defaults() {
        object["metadata"]["annotations"][AUTOUPDATE] = "true".into();
        let at = (schema::GROUP, "v1", resource);
        let kept = ensure(app, at, object.clone()).await?;
        if kept["metadata"]["annotations"][AUTOUPDATE] == "true" {
            replace(app, at, &kept, &object, &["spec"]).await?;
        }
    }
    crate::seats::note_dangling(app).await?;
    if app.access.is_some() {
        crate::roles::ensure(app).await?;
    }
    let metadata = json!({"name": legacy_token::TRACKING, "namespace": "kube-system"});
    let tracking = json!({"metadata": metadata, "data": {"since": legacy_token::day(unix_now())}});
    ensure(app, ("", "v1", "configmaps"), tracking).await?;
    for_other_servers(app).await?;
    kubernetes_service(app).await
}

/// How servers behind this one know their callers: the CAs of clients, and of this server as a proxy.
/// Source: `pkg/controlplane/controller/clusterauthenticationtrust`.
async fn for_other_servers(app: &Arc<App>) -> Result<(), Status> {
    let read = |file: &std::path::Path| {
        std::fs::read_to_string(file).map_err(|error| Status::internal(format!("{}: {error}", file.display())))
    };
    let mut data = json!({"client-ca-file": read(&app.config.client_ca)?});
    if let Some(proxy) = &app.config.authentication.front_proxy {
        let list = |names: &[String]| json!(names).to_string();
        data["requestheader-client-ca-file"] = read(&proxy.ca)?.into();
        data["requestheader-allowed-names"] = list(&proxy.names).into();
        data["requestheader-username-headers"] = list(&proxy.user_headers).into();
        data["requestheader-group-headers"] = list(&proxy.group_headers).into();
        data["requestheader-extra-headers-prefix"] = list(&proxy.extra_prefixes).into();
    }
    let metadata = json!({"name": "extension-apiserver-authentication", "namespace": "kube-system"});
    let map = json!({"metadata": metadata, "data": data});
    let kept = ensure(app, ("", "v1", "configmaps"), map.clone()).await?;
    replace(app, ("", "v1", "configmaps"), &kept, &map, &["data"]).await
}

/// Brings fields of an object that is there up to date.
async fn replace(
    app: &Arc<App>,
    at: (&str, &str, &str),
    kept: &Value,
    wanted: &Value,
    fields: &[&str],
) -> Result<(), Status> {
    if fields.iter().all(|field| kept[*field] == wanted[*field]) {
        return Ok(());
    }
    let change = |old: &Value| {
        let mut new = old.clone();
        fields.iter().for_each(|field| new[*field] = wanted[*field].clone());
        Ok(new)
    };
    write::modify(app, &target(at, wanted)?, change).await.map(drop)
}

async fn kubernetes_service(app: &Arc<App>) -> Result<(), Status> {
    let first = app.config.service_networks.first().and_then(|network| network.nth(1)).map(|ip| ip.to_string());
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let service = json!({"metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "spec": {"type": "ClusterIP", "clusterIP": first,
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": app.address.port()}]}});
    ensure(app, ("", "v1", "services"), service).await?;
    let networks: Vec<String> = app.config.service_networks.iter().map(ToString::to_string).collect();
    let ranges = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": networks}});
    ensure(app, ("networking.k8s.io", "v1", "servicecidrs"), ranges).await?;
    let slice = json!({"metadata": {"name": "kubernetes", "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": Family::of(app.config.advertise).name(),
        "endpoints": [{"addresses": [app.config.advertise.to_string()], "conditions": {"ready": true}}],
        "ports": [{"name": "https", "port": app.address.port(), "protocol": "TCP"}]});
    let slices = ("discovery.k8s.io", "v1", "endpointslices");
    let kept = ensure(app, slices, slice.clone()).await?;
    replace(app, slices, &kept, &slice, &["endpoints", "ports"]).await?;
    // The same for those who know nothing newer. Nobody needs to copy it into slices.
    let subsets = json!([{"addresses": [{"ip": app.config.advertise.to_string()}],
        "ports": [{"name": "https", "port": app.address.port(), "protocol": "TCP"}]}]);
    let metadata = json!({"name": "kubernetes", "namespace": "default",
        "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}});
    let (old, endpoints) = (("", "v1", "endpoints"), json!({"metadata": metadata, "subsets": subsets}));
    let kept = ensure(app, old, endpoints.clone()).await?;
    replace(app, old, &kept, &endpoints, &["subsets"]).await
}

fn find(at: (&str, &str, &str)) -> Result<&'static Resource, Status> {
    resources::find(at.0, at.1, at.2).ok_or_else(|| Status::internal(format!("the schema has no {}", at.2)))
}

fn target(at: (&str, &str, &str), object: &Value) -> Result<Target, Status> {
    Ok(Target::of(find(at)?, meta::namespace(object), meta::name(object)))
}

/// Creates the object unless it exists; returns what is stored.
pub(crate) async fn ensure(app: &Arc<App>, at: (&str, &str, &str), mut object: Value) -> Result<Value, Status> {
    let target = target(at, &object)?;
    let found = app.storage.get(&target.key()).await.map_err(crate::read::storage_status)?;
    if let Some(found) = found {
        return crate::read::decode(target.resource, &found);
    }
    object["kind"] = target.resource.kind.into();
    object["apiVersion"] = target.resource.api_version().into();
    lifecycle::prepare_create(target.resource, &target.namespace, &moment(), &mut object)?;
    match create::insert(app, target.resource, object.clone(), create::Entry::default()).await {
        // Another server started at the same time. A Service is refused for its address then, not its name.
        Err(_) if matches!(app.storage.get(&target.key()).await, Ok(Some(_))) => Ok(object),
        created => created?.object(target.resource),
    }
}
