//! The plugins that are off unless they are asked for, each with what it needs of the cluster.

use api::resources::Resource;
use api::status::Status;
use apiserver_core::admission::{
    Plugin, check_anti_affinity, check_external_ips, image_policy, newly_blocked, pull_policy, tolerations,
};
use apiserver_core::authorization::Attributes;
use apiserver_core::meta;
use apiserver_core::user::User;
use serde_json::Value;

use super::find;
use crate::app::App;
use crate::http::Call;
use crate::router::Target;
use crate::{definitions, large};

/// Gives a pod its pull policies, selector and tolerations; `old` is null if it is new.
pub(super) async fn complete(app: &App, target: &Target, old: &Value, pod: &mut Value) -> Result<(), Status> {
    if app.admits(Plugin::AlwaysPullImages) {
        pull_policy::admit(old, pod);
    }
    if target.sub.is_some() {
        return Ok(());
    }
    let namespace = namespace(app, target).await?;
    if app.admits(Plugin::PodNodeSelector) && old.is_null() {
        app.plugins.node_selectors.admit(pod, &namespace)?;
    }
    if app.admits(Plugin::PodTolerationRestriction) {
        app.plugins.tolerations.admit(pod, old.is_null(), &namespace)?;
    }
    if app.admits(Plugin::ExtendedResourceToleration) {
        tolerations::of_extended_resources(pod);
    }
    Ok(())
}

/// A pod's namespace; null if no plugin that is on looks at it.
async fn namespace(app: &App, target: &Target) -> Result<Value, Status> {
    if !app.admits(Plugin::PodNodeSelector) && !app.admits(Plugin::PodTolerationRestriction) {
        return Ok(Value::Null);
    }
    find(app, "", "namespaces", "", &target.namespace).await.map(Option::unwrap_or_default)
}

/// What they have against an object as it is to be stored.
pub(super) async fn check(app: &App, call: &Call, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    match (target.resource.group, target.resource.name, target.subresource()) {
        ("", "pods", "" | "ephemeralcontainers") => check_pod(app, call, target, old, new).await?,
        ("", "services", "") if app.admits(Plugin::DenyServiceExternalIPs) => check_external_ips(old, new)?,
        // As in Kubernetes those of `events.k8s.io` aren't counted.
        ("", "events", _) if !call.options()?.dry_run => {
            if let Some((rates, since)) = &app.plugins.event_rates {
                let mut rates = rates.lock();
                rates.take(since.elapsed(), &call.user.name, new)?;
            }
        }
        _ => {}
    }
    if app.admits(Plugin::OwnerReferencesPermissionEnforcement) {
        check_owners(app, &call.user, target, old, new).await?;
    }
    Ok(())
}

async fn check_pod(app: &App, call: &Call, target: &Target, old: &Value, pod: &Value) -> Result<(), Status> {
    if app.admits(Plugin::LimitPodHardAntiAffinityTopology) && target.sub.is_none() {
        check_anti_affinity(pod)?;
    }
    if app.admits(Plugin::AlwaysPullImages) {
        pull_policy::check(old, pod)?;
    }
    if let Some((policy, remote)) = &app.plugins.image_policy {
        let answer = large::wait_for(remote.ask(image_policy::review(pod, target.subresource()))).await;
        let answer = answer.inspect_err(|why| tracing::warn!(why, "asking about a pod's images"));
        policy.judge(pod, answer, &mut call.remarks.lock())?;
    }
    let namespace = namespace(app, target).await?;
    if app.admits(Plugin::PodNodeSelector) && old.is_null() {
        app.plugins.node_selectors.check(pod, &namespace)?;
    }
    if app.admits(Plugin::PodTolerationRestriction) && target.sub.is_none() {
        app.plugins.tolerations.check(pod, &namespace)?;
    }
    Ok(())
}

/// By its owners an object can be made to go, and they can be kept from going. Source: `plugin/pkg/admission/gc`.
async fn check_owners(app: &App, user: &User, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    const OWNERS: &str = "/metadata/ownerReferences";
    let (resource, namespace, name) = (target.resource, target.namespace.as_str(), meta::name(new));
    let refusal = |what: String| Status::forbidden(resource.group, resource.name, name, &format!("cannot set {what}"));
    let demand = async |wanted: Attributes<'_>, what: &str| {
        app.access.judge(user, &wanted).await.map(drop).map_err(|why| {
            let error = if why.faults.is_empty() { "<nil>".to_owned() } else { why.error() };
            refusal(format!("{what}: {}, {error}", why.reason))
        })
    };
    if !old.is_null() && meta::items(old, OWNERS) != meta::items(new, OWNERS) {
        let wanted = right(resource, target.subresource(), "delete", namespace, name);
        demand(wanted, "an ownerRef on a resource you can't delete").await?;
    }
    let blocked = newly_blocked(old, new);
    // Who may that of everything needn't wait for a kind to be known.
    let of_all =
        Attributes { group: "*", version: "*", resource: "*", ..right(resource, "finalizers", "update", "", "*") };
    if blocked.is_empty() || app.access.judge(user, &of_all).await.is_ok() {
        return Ok(());
    }
    for owner in blocked {
        let [version, kind, name] = ["/apiVersion", "/kind", "/name"].map(|field| meta::text(owner, field));
        let Some(of) = resource_of(app, owner) else {
            let why = format!("cannot find RESTMapping for APIVersion {version} Kind {kind}");
            return Err(refusal(format!("blockOwnerDeletion in this case because {why}")));
        };
        let what = "blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on";
        demand(right(of, "finalizers", "update", namespace, name), what).await?;
    }
    Ok(())
}

fn right<'a>(
    of: &'a Resource,
    subresource: &'a str,
    verb: &'a str,
    namespace: &'a str,
    name: &'a str,
) -> Attributes<'a> {
    let (&Resource { group, version, name: resource, .. }, name) = (of, name.into());
    let namespace = if of.namespaced { namespace } else { "" };
    Attributes { verb, group, version, resource, subresource, namespace, name, ..Attributes::default() }
}

/// That of an owner's kind, which may be another server's.
fn resource_of(app: &App, owner: &Value) -> Option<&'static Resource> {
    let is_it = |one: &&Resource| {
        owner["kind"] == one.kind && !one.name.contains('/') && owner["apiVersion"] == one.api_version()
    };
    let own = definitions::of_kind(app, owner).map(|all| all.resource);
    own.or_else(|| app.aggregation.resources().into_iter().find(is_it))
}
