//! Objects every cluster has: the first namespaces, the `kubernetes` Service and its [`endpoints`], the ranges of Services'
//! addresses, the priority classes of system pods, how requests are sorted, roles; and what servers say of themselves.
//!
//! They are made before the first request is answered, and come back if they are deleted, as in Kubernetes; but roles only with
//! the next start. One that is there is left as it is, but for what says that it is to be kept up to date.

mod endpoints;
mod identity;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::fairness::schema;
use apiserver_core::{kinds, legacy_token, meta};
use serde_json::{Value, json};

use self::endpoints::Presence;
use self::identity::Identity;
use crate::app::{App, unix_now};
use crate::create::by_server as create;
use crate::read::{self, storage_status};
use crate::router::Target;
use crate::write;

/// Who owns the fields of most of these.
pub(crate) const SERVER: &str = "kube-apiserver";
const FLOW_PRODUCER: &str = "api-priority-and-fairness-config-producer-v1";
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Who changes a flow schema or a priority level of ours for good sets it to "false". Source: KEP-1040.
const AUTOUPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
/// What is seldom lost is looked for in one of so many rounds.
const ROUNDS_FOR_ALL: u64 = 6;
/// How long a server that ends tries to say so.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// Group, version and resource.
type At = (&'static str, &'static str, &'static str);

/// What a server goes on saying of itself.
pub(crate) struct Upkeep {
    presence: Presence,
    identity: Identity,
}

/// Makes what is missing.
pub(crate) async fn run(app: &Arc<App>) -> Result<Upkeep, Status> {
    namespaces(app).await?;
    priority_classes(app).await?;
    flow_control(app).await?;
    if app.access.heeds_roles() {
        crate::roles::ensure(app).await?;
    }
    let metadata = json!({"name": legacy_token::TRACKING, "namespace": "kube-system"});
    let tracking = json!({"metadata": metadata, "data": {"since": legacy_token::day(unix_now())}});
    ensure(app, ("", "v1", "configmaps"), SERVER, tracking).await?;
    let mut upkeep = Upkeep { presence: Presence::default(), identity: Identity::new() };
    // What fails of this is tried again, and is no reason not to serve: over a store that is full, somebody has to make room.
    upkeep.round(app, false).await;
    Ok(upkeep)
}

impl Upkeep {
    /// Keeps it all there until the server is told to end; then leads clients away from it.
    pub(crate) async fn look_after(mut self, app: &Arc<App>) {
        let rounds = async {
            for round in 1_u64.. {
                tokio::time::sleep(app.config.upkeep_every).await;
                self.round(app, round.is_multiple_of(ROUNDS_FOR_ALL)).await;
            }
        };
        app.leaving.run_until_cancelled(rounds).await;
        let why = match tokio::time::timeout(FAREWELL_MAX, self.presence.withdraw(app)).await {
            Ok(Ok(())) => return,
            Ok(Err(status)) => status.to_string(),
            Err(late) => late.to_string(),
        };
        tracing::info!(why, "this server stays among the API's endpoints until its lease has run out");
    }

    /// No part waits for another to succeed.
    async fn round(&mut self, app: &Arc<App>, is_for_all: bool) {
        tell("this server's key", self.presence.renew(app).await);
        tell("the ServiceCIDR kubernetes", service_ranges(app).await);
        tell("the Service kubernetes", kubernetes_service(app).await);
        tell("the endpoints of the Service kubernetes", endpoints::reconcile(app).await);
        tell("this server's Lease", self.identity.renew(app).await);
        tell("the CAs that other servers are told of", trust::publish(app).await);
        if is_for_all {
            tell("the system's namespaces", namespaces(app).await);
            tell("flow schemas and priority levels", flow_control(app).await);
            tell("the IPAddresses of Services", crate::claims::restore_addresses(app).await);
            tell("the Leases of other servers", identity::sweep(app).await);
        }
    }
}

fn tell(what: &str, outcome: Result<(), Status>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, "keeping {what} up to date");
    }
}

async fn namespaces(app: &Arc<App>) -> Result<(), Status> {
    for name in NAMESPACES {
        ensure(app, ("", "v1", "namespaces"), SERVER, json!({"metadata": {"name": name}})).await?;
    }
    Ok(())
}

/// Nobody may delete these.
async fn priority_classes(app: &Arc<App>) -> Result<(), Status> {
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
        ensure(app, ("scheduling.k8s.io", "v1", "priorityclasses"), SERVER, class).await?;
    }
    Ok(())
}

async fn flow_control(app: &Arc<App>) -> Result<(), Status> {
    for (resource, mut object) in schema::defaults() {
        object["metadata"]["annotations"][AUTOUPDATE] = "true".into();
        let spec = object["spec"].clone();
        // What the exempt level lends and counts as is the administrator's to say, and nothing else of it can be changed.
        let restore = |kept: &mut Value| {
            if kept["metadata"]["annotations"].get(AUTOUPDATE).is_none() {
                let is_unchanged = kept["metadata"]["generation"] == 1;
                kept["metadata"]["annotations"][AUTOUPDATE] = is_unchanged.to_string().into();
            }
            if kept["metadata"]["annotations"][AUTOUPDATE] == "true" && spec["type"] != "Exempt" {
                kept["spec"] = spec.clone();
            }
        };
        keep(app, (schema::GROUP, "v1", resource), FLOW_PRODUCER, object, restore).await?;
    }
    crate::seats::note_dangling(app).await
}

/// The first ServiceCIDR has the ranges that the first server was told, and a second family once one is told of that.
/// Source: `pkg/controlplane/controller/defaultservicecidr`.
async fn service_ranges(app: &Arc<App>) -> Result<(), Status> {
    let told: Vec<Value> = app.config.service_networks.iter().map(|network| network.to_string().into()).collect();
    let ranges = json!({"metadata": {"name": kinds::FIRST_RANGES}, "spec": {"cidrs": told}});
    let extend = |kept: &mut Value| match meta::items(kept, "/spec/cidrs") {
        has if told.starts_with(has) => kept["spec"]["cidrs"] = told.clone().into(),
        _ => tracing::warn!(
            has = %kept["spec"]["cidrs"],
            "the ServiceCIDR kubernetes isn't what --service-cluster-ip-range says; it counts until it is deleted"
        ),
    };
    keep(app, ("networking.k8s.io", "v1", "servicecidrs"), SERVER, ranges, extend).await
}

async fn kubernetes_service(app: &Arc<App>) -> Result<(), Status> {
    let first = app.config.service_networks.first().and_then(|network| network.nth(1)).map(|ip| ip.to_string());
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let service = json!({"metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
        "spec": {"type": "ClusterIP", "clusterIP": first,
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": app.address.port()}]}});
    ensure(app, ("", "v1", "services"), SERVER, service).await.map(drop)
}

fn find(at: At) -> Result<&'static Resource, Status> {
    resources::find(at.0, at.1, at.2).ok_or_else(|| Status::internal(format!("the schema has no {}", at.2)))
}

async fn stored(app: &App, target: &Target) -> Result<Option<Value>, Status> {
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?;
    found.map(|found| read::decode(target.resource, &found)).transpose()
}

/// Creates the object unless it exists; returns the one that was there.
pub(crate) async fn ensure(app: &App, at: At, manager: &str, object: Value) -> Result<Option<Value>, Status> {
    let target = Target::of(find(at)?, meta::namespace(&object), meta::name(&object));
    if let Some(found) = stored(app, &target).await? {
        return Ok(Some(found));
    }
    match create(app, &target, manager, object).await {
        Ok(_) => Ok(None),
        // Another server may have come first. A Service is refused for its address then, not its name.
        Err(status) => stored(app, &target).await?.map(Some).ok_or(status),
    }
}

/// The same; one that was there is amended.
async fn keep(
    app: &Arc<App>,
    at: At,
    manager: &str,
    object: Value,
    amend: impl Fn(&mut Value) + Sync,
) -> Result<(), Status> {
    let Some(kept) = ensure(app, at, manager, object).await? else { return Ok(()) };
    let amended = |old: &Value| {
        let mut new = old.clone();
        amend(&mut new);
        new
    };
    if amended(&kept) != kept {
        let target = Target::of(find(at)?, meta::namespace(&kept), meta::name(&kept));
        write::modify(app, &target, |old| Ok(amended(old))).await?;
    }
    Ok(())
}
