//! Rights that a write takes besides that to write: to a role, a signer, a policy's parameters, a token's audience, a
//! claim that quotas spare, a part of a claim's status.

use std::collections::HashSet;

use api::status::{Cause, Status};
use api::usage::{OF_EXTENDED_RESOURCES, is_of_extended_resources};
use apiserver_core::admission::node_restriction;
use apiserver_core::authorization::{Attributes, devices};
use apiserver_core::user::User;
use apiserver_core::{kinds, meta};
use http::Method;
use serde_json::Value;

use crate::admission::find;
use crate::app::App;
use crate::http::Call;
use crate::router::Target;
use crate::{access, definitions, judges};

/// Refuses a write whose author lacks such a right; `old` is null for a creation.
pub(crate) async fn check(app: &App, call: &Call, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let user = &call.user;
    match target.resource.group {
        access::RBAC => Box::pin(access::check_grant(app, user, target, old, new)).await,
        kinds::CERTIFICATES => Box::pin(signer(app, user, target, old, new)).await,
        judges::GROUP => Box::pin(parameters(app, user, target, old, new)).await,
        "resource.k8s.io" if (target.resource.name, target.subresource()) == ("resourceclaims", "status") => {
            Box::pin(claim_status(app, call, target, old, new)).await
        }
        "resource.k8s.io" => Box::pin(spared(app, user, target, old, new)).await,
        _ => Ok(()),
    }
}

async fn may(app: &App, user: &User, verb: &str, [group, resource, namespace, name]: [&str; 4]) -> bool {
    let wanted = Attributes { verb, group, resource, namespace, name: name.into(), ..Attributes::default() };
    app.access.judge(user, &wanted).await.is_ok()
}

/// Quotas take a claim's word that a pod is charged for its devices, so only schedulers may say so. Kubernetes looks for the pod
/// instead, which may be gone when the claim goes: what is given back wouldn't be what was taken.
async fn spared(app: &App, user: &User, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let (old_claim, new_claim) = match target.resource.name {
        "resourceclaims" => (old, new),
        // A controller with more rights gives its claims these annotations.
        "resourceclaimtemplates" => (&old["spec"], &new["spec"]),
        _ => return Ok(()),
    };
    let is_marked = is_of_extended_resources(new_claim) && !is_of_extended_resources(old_claim);
    if !is_marked || may(app, user, "create", ["", "bindings", &target.namespace, ""]).await {
        return Ok(());
    }
    let why = format!("only who may create bindings may set the annotation {OF_EXTENDED_RESOURCES}");
    Err(Status::forbidden(target.resource.group, target.resource.name, meta::name(new), &why))
}

/// Schedulers say which devices a claim has, and each driver how its own fare; one that runs on a node may be kept to that.
async fn claim_status(app: &App, call: &Call, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let (user, resource, mut causes) = (&call.user, target.resource, Vec::new());
    let verb = if call.method == Method::PATCH { "patch" } else { "update" };
    let claims = Attributes { verb, group: resource.group, resource: resource.name, ..Attributes::default() };
    if devices::binds(old, new)
        && let Err(refusal) = access::demand(app, user, &Attributes { subresource: "binding", ..claims.clone() }).await
    {
        let what = r#"changing status.allocation or status.reservedFor requires resource="resourceclaims/binding""#;
        causes.push(Cause::worded(
            "status.allocation",
            format!("Forbidden: {what}, verb={verb:?} permission: {refusal}"),
        ));
    }
    let is_near = user.associated_node().is_some_and(|node| devices::is_on(new, node));
    let verbs = [format!("associated-node:{verb}"), format!("arbitrary-node:{verb}")];
    let verbs = if is_near { &verbs[..] } else { &verbs[1..] };
    for driver in devices::drivers(old, new) {
        let of_driver =
            Attributes { subresource: "driver", namespace: &target.namespace, name: driver.into(), ..claims.clone() };
        let mut refusals = Vec::new();
        for verb in verbs {
            refusals.push(access::demand(app, user, &Attributes { verb, ..of_driver.clone() }).await.err());
        }
        if let Some([refusal, ..]) = refusals.into_iter().collect::<Option<Vec<_>>>().as_deref() {
            let (what, verbs) =
                (r#"changing status.devices requires resource="resourceclaims/driver""#, verbs.join(" "));
            causes.push(Cause::worded(
                "status.devices",
                format!("Forbidden: {what}, verb=\"[{verbs}]\" permission: {refusal}"),
            ));
        }
    }
    if causes.is_empty() {
        Ok(())
    } else {
        Err(Status::invalid(resource.group, resource.kind, meta::name(new), causes))
    }
}

/// Source: `plugin/pkg/admission/certificates/{approval,signing,ctbattest}`.
async fn signer(app: &App, user: &User, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let signer = meta::text(new, "/spec/signerName");
    let verb = match target.subresource() {
        "approval" => "approve",
        "status" if old["status"] != new["status"] => "sign",
        _ if target.resource.name == "clustertrustbundles"
            && !signer.is_empty()
            && ["/spec", "/metadata/labels", "/metadata/annotations"]
                .iter()
                .any(|path| meta::at(old, path) != meta::at(new, path)) =>
        {
            "attest"
        }
        _ => return Ok(()),
    };
    let domain = signer.split_once('/').map_or("", |(domain, _)| domain);
    for name in [signer, &format!("{domain}/*")] {
        if may(app, user, verb, [kinds::CERTIFICATES, "signers", "", name]).await {
            return Ok(());
        }
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(Status::forbidden(target.resource.group, target.resource.name, meta::name(new), &why))
}

/// A policy can tell what its parameters hold, so who names them must be allowed to read them.
/// Source: `pkg/registry/admissionregistration/*/authz.go`.
async fn parameters(app: &App, user: &User, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let is_kept = ["paramKind", "paramRef", "policyName"].iter().all(|field| old["spec"][field] == new["spec"][field]);
    let Some(field) = ["paramKind", "paramRef"].into_iter().find(|field| !is_kept && new["spec"].get(field).is_some())
    else {
        return Ok(());
    };
    let (policies, _) =
        if target.resource.name.starts_with("mutating") { judges::MUTATING } else { judges::VALIDATING };
    let bound = find(app, judges::GROUP, policies, "", meta::text(new, "/spec/policyName")).await?;
    let kind = definitions::of_kind(app, &bound.as_ref().unwrap_or(new)["spec"]["paramKind"]);
    let (group, resource) = kind.map_or(("*", "*"), |kind| (kind.resource.group, kind.resource.name));
    if may(
        app,
        user,
        "get",
        [group, resource, meta::text(new, "/spec/paramRef/namespace"), meta::text(new, "/spec/paramRef/name")],
    )
    .await
    {
        return Ok(());
    }
    let why =
        format!("Forbidden: user {:?} must have \"get\" permission on the objects referenced by {field}", user.name);
    Err(Status::invalid(
        judges::GROUP,
        target.resource.kind,
        meta::name(new),
        vec![Cause::worded(format!("spec.{field}"), why)],
    ))
}

/// A node asks for tokens of its own pods, and for audiences that these or their volumes' drivers name.
/// Source: `plugin/pkg/admission/noderestriction`, KEP-4412.
pub(crate) async fn token(
    app: &App,
    (user, node): (&User, &str),
    account: &Target,
    request: &Value,
    pod: Option<&Value>,
) -> Result<(), Status> {
    let refuse = |why: &str| Err(Status::forbidden("", "serviceaccounts", account.name(), why));
    let Some(pod) = pod else { return refuse("node requested token not bound to a pod") };
    if meta::text(request, "/spec/boundObjectRef/uid").is_empty() {
        return refuse("node requested token with a pod binding without a uid");
    }
    if !node_restriction::is_on(node, pod) {
        return refuse("node requested token bound to a pod scheduled on a different node");
    }
    // Who is shown a token of two audiences could use it at the other. The empty one is the API's own.
    let audience = match meta::items(request, "/spec/audiences") {
        [] => "",
        [one] => one.as_str().unwrap_or(""),
        _ => return refuse("node may only request 0 or 1 audiences"),
    };
    let asked = ["", audience, &account.namespace, account.name()];
    if names_audience(app, pod, audience).await?
        || may(app, user, "request-serviceaccounts-token-audience", asked).await
    {
        return Ok(());
    }
    refuse(&format!("audience {audience:?} not found in pod spec volume"))
}

async fn names_audience(app: &App, pod: &Value, audience: &str) -> Result<bool, Status> {
    let is_it = |token: &Value| meta::text(token, "/audience") == audience;
    let volumes = meta::items(pod, "/spec/volumes");
    let sources = volumes.iter().flat_map(|volume| meta::items(volume, "/projected/sources"));
    if sources.filter_map(|source| source.get("serviceAccountToken")).any(is_it) {
        return Ok(true);
    }
    // The node pays for these reads, and the pod's author may name one large claim thousands of times.
    let mut seen = HashSet::new();
    for volume in volumes {
        let own = volume.get("ephemeral").map(|_| format!("{}-{}", meta::name(pod), meta::text(volume, "/name")));
        let claim = own.as_deref().unwrap_or(meta::text(volume, "/persistentVolumeClaim/claimName"));
        if !seen.insert((claim.to_owned(), meta::text(volume, "/csi/driver"))) {
            continue;
        }
        let claim = find(app, "", "persistentvolumeclaims", meta::namespace(pod), claim).await?.unwrap_or_default();
        let bound = find(app, "", "persistentvolumes", "", meta::text(&claim, "/spec/volumeName")).await?;
        let driver = meta::text(bound.as_ref().map_or(volume, |bound| &bound["spec"]), "/csi/driver");
        let driver = find(app, "storage.k8s.io", "csidrivers", "", driver).await?.unwrap_or_default();
        if meta::items(&driver, "/spec/tokenRequests").iter().any(is_it) {
            return Ok(true);
        }
    }
    Ok(false)
}
