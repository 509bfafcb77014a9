//! Claims of devices (DRA) that pods bring along: made from templates, and given back when nobody uses them any more.
//!
//! Invariants
//!   V1  A claim keeps its devices as long as a pod that may use them can run.
//!   V2  A pod has one claim for each template that it names: its name follows from the pod's uid.
//! Source: `pkg/controller/resourceclaim`; KEP-4381.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use serde_json::{Value, json};

use crate::event::{Said, event};
use crate::hash::short;
use crate::owner::{controlled_by, controller, is_deleting};
use crate::pods::has_ended;
use crate::write::{Propagation, Target, Write, json};

/// Says which claim of its pod's spec a claim was made for.
const MADE_FOR: &str = "resource.kubernetes.io/pod-claim-name";
/// Keeps a claim from vanishing while it has devices; the scheduler sets it.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// Characters of a claim's name before what tells it from others.
const NAME_MAX: usize = 52;
/// Claims that one reconcile creates; each wakes the next. A pod may name thousands, of a template of a megabyte.
const CLAIMS_AT_ONCE: usize = 16;

/// What the controller sees of a pod's claims.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The claims of its names that are there.
    pub claims: Vec<Arc<ResourceClaim>>,
    /// Those of its namespace.
    pub templates: Vec<Arc<ResourceClaimTemplate>>,
    /// Now, RFC 3339.
    pub now: String,
}

/// The claims of a pod's spec, each with the name of the claim that it has for it, if it has one.
fn named(pod: &Pod) -> impl Iterator<Item = (&PodResourceClaim, Option<&str>)> {
    let statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let made: BTreeMap<_, _> =
        statuses.filter_map(|status| Some((&status.name, status.resource_claim_name.as_deref()?))).collect();
    let claims = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    claims.map(move |claim| (claim, claim.resource_claim_name.as_deref().or(made.get(&claim.name).copied())))
}

/// The names of the claims that a pod has.
pub fn claims_of(pod: &Pod) -> BTreeSet<&str> {
    let extended = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    let extended = extended.map(|status| status.resource_claim_name.as_str());
    named(pod).filter_map(|(_, name)| name).chain(extended).collect()
}

/// Whether a pod waits for a claim that is made from this template.
pub fn waits_for(pod: &Pod, template: &str) -> bool {
    let is_its = |claim: &PodResourceClaim| claim.resource_claim_template_name.as_deref() == Some(template);
    named(pod).any(|(claim, name)| is_its(claim) && name.is_none())
}

/// Makes the claims that a pod lacks, and lets it use those that it has if no scheduler saw to that.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let Observed { pod, claims, templates, now } = observed;
    if is_deleting(&pod.metadata) || has_ended(pod) {
        return Vec::new();
    }
    let there: BTreeSet<_> = claims.iter().filter_map(|claim| claim.metadata.name.as_ref()).collect();
    let templates: BTreeMap<_, _> =
        templates.iter().filter_map(|one| Some((one.metadata.name.as_ref()?, one))).collect();
    let (mut writes, mut statuses, mut is_new, mut created) = (Vec::new(), Vec::new(), false, 0);
    // Upstream tells of the first failure alone, too. A pod may have thousands.
    let mut is_told = false;
    for (claim, known) in named(pod) {
        let Some(wanted) = &claim.resource_claim_template_name else { continue };
        let name = known.map_or_else(|| name_of(pod, &claim.name), str::to_owned);
        // One that went by mistake comes back.
        if !there.contains(&name) {
            let Some(template) = templates.get(wanted) else {
                if !std::mem::replace(&mut is_told, true) {
                    writes.push(no_template(pod, &claim.name, wanted, now));
                }
                continue;
            };
            if created < CLAIMS_AT_ONCE {
                writes.push(Write::Create(from_template(pod, &claim.name, &name, template)));
                created += 1;
            }
        }
        is_new |= known.is_none();
        statuses.push(json!({"name": claim.name, "resourceClaimName": name}));
    }
    if is_new {
        let patch = json!({"status": {"resourceClaimStatuses": statuses}});
        writes.push(Write::PatchStatus(Target::of::<Pod>(&pod.metadata), patch));
    }
    if crate::node::node_of(pod).is_some() {
        writes.extend(claims.iter().filter_map(|claim| reserve(pod, claim)));
    }
    writes
}

fn no_template(pod: &Pod, claim: &str, template: &str, now: &str) -> Write {
    let message = &format!("PodResourceClaim {claim}: resource claim template {template:?} not found");
    let said = Said { by: "resource_claim", is_warning: true, reason: "FailedResourceClaimCreation", message, now };
    event::<Pod>(&pod.metadata, said)
}

/// V2. Both names are shortened alike if they are too long together.
fn name_of(pod: &Pod, claim: &str) -> String {
    let (name, uid) = (pod.metadata.name.as_deref().unwrap_or(""), pod.metadata.uid.as_deref().unwrap_or(""));
    let whole = (name.len() + 1 + claim.len()).max(NAME_MAX);
    let cut = |text: &str| text.chars().take(text.len() * NAME_MAX / whole).collect::<String>();
    format!("{}-{}-{}", cut(name), cut(claim), short(&format!("{uid}/{claim}"), 0))
}

fn from_template(pod: &Pod, claim: &str, name: &str, template: &ResourceClaimTemplate) -> Value {
    let metadata = template.spec.metadata.clone().unwrap_or_default();
    let mut notes = metadata.annotations.unwrap_or_default();
    notes.insert(MADE_FOR.to_owned(), claim.to_owned());
    json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
        "metadata": {"name": name, "namespace": pod.metadata.namespace, "annotations": notes,
            "labels": metadata.labels, "ownerReferences": [controlled_by::<Pod>(&pod.metadata)]},
        "spec": template.spec.spec})
}

fn reserve(pod: &Pod, claim: &ResourceClaim) -> Option<Write> {
    let status = claim.status.as_ref().filter(|status| status.allocation.is_some())?;
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    if status.reserved_for.iter().flatten().any(|user| user.uid == uid) || is_deleting(&claim.metadata) {
        return None;
    }
    let mut claim = claim.clone();
    let user = ResourceClaimConsumerReference {
        resource: "pods".to_owned(),
        name: pod.metadata.name.clone().unwrap_or_default(),
        uid,
        ..ResourceClaimConsumerReference::default()
    };
    claim.status.get_or_insert_default().reserved_for.get_or_insert_default().push(user);
    Some(update(&claim))
}

fn update(claim: &ResourceClaim) -> Write {
    let mut object = json(claim);
    (object["apiVersion"], object["kind"]) = ("resource.k8s.io/v1".into(), "ResourceClaim".into());
    Write::UpdateStatus(object)
}

/// The pods that decide what becomes of a claim, by name and uid: who may use it, and whose it is.
pub fn users(claim: &ResourceClaim) -> BTreeSet<(&str, &str)> {
    let reserved = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    let owner = controller(&claim.metadata).filter(|owner| owner.kind == "Pod");
    let reserved = reserved.map(|user| (user.name.as_str(), user.uid.as_str()));
    reserved.chain(owner.map(|owner| (owner.name.as_str(), owner.uid.as_str()))).collect()
}

/// Whether a pod won't run any more: not while its node may still have it.
fn is_done(pod: &Pod) -> bool {
    has_ended(pod) || is_deleting(&pod.metadata) && crate::node::node_of(pod).is_none()
}

/// Gives a claim's devices back once nobody uses them, and ends it if it was made for a pod that needs it no more. `pods` are
/// all of its [`users`] that there are.
pub fn free(claim: &ResourceClaim, pods: &[Arc<Pod>]) -> Vec<Write> {
    // V1.
    let may_run = |uid: &str| pods.iter().any(|pod| pod.metadata.uid.as_deref() == Some(uid) && !is_done(pod));
    let status = claim.status.clone().unwrap_or_default();
    let before = status.reserved_for.unwrap_or_default();
    // Who is no pod isn't known here.
    let stays = |user: &&ResourceClaimConsumerReference| user.resource != "pods" || may_run(&user.uid);
    let left: Vec<ResourceClaimConsumerReference> = before.iter().filter(stays).cloned().collect();
    let is_held = claim.metadata.finalizers.iter().flatten().any(|one| one == FINALIZER);
    let (is_left, is_going) = (left.is_empty(), is_deleting(&claim.metadata));
    let mut writes = Vec::new();
    if left.len() < before.len() || is_left && is_going && status.allocation.is_some() {
        let mut freed = claim.clone();
        let status = freed.status.get_or_insert_default();
        status.reserved_for = Some(left).filter(|left| !left.is_empty());
        if is_left {
            (status.allocation, status.devices) = (None, None);
        }
        writes.push(update(&freed));
    } else if is_left && is_going && is_held {
        let others = claim.metadata.finalizers.iter().flatten().filter(|one| *one != FINALIZER);
        // Guarded by the version: a scheduler may be about to give it devices.
        let patch = json!({"metadata": {"resourceVersion": claim.metadata.resource_version,
            "finalizers": others.collect::<Vec<_>>()}});
        writes.push(Write::Patch(Target::of::<ResourceClaim>(&claim.metadata), patch));
    }
    // Of a pod that is gone the collector ends what it had.
    let owner = controller(&claim.metadata).filter(|owner| owner.kind == "Pod");
    let is_needless = |uid: &str| pods.iter().any(|pod| pod.metadata.uid.as_deref() == Some(uid) && is_done(pod));
    if is_left && !is_going && owner.is_some_and(|owner| is_needless(&owner.uid)) {
        let uid = claim.metadata.uid.clone().unwrap_or_default();
        writes.push(Write::Delete(Target::of::<ResourceClaim>(&claim.metadata), uid, Propagation::Background));
    }
    writes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::from_value;

    fn pod(phase: &str, made: Value) -> Arc<Pod> {
        let claims =
            json!([{"name": "gpu", "resourceClaimTemplateName": "big"}, {"name": "own", "resourceClaimName": "mine"}]);
        let metadata = json!({"name": "p", "namespace": "n", "uid": "pu"});
        let object = json!({"metadata": metadata, "spec": {"containers": [], "resourceClaims": claims},
            "status": {"phase": phase, "resourceClaimStatuses": made}});
        Arc::new(from_value(object).expect("a pod"))
    }

    fn claim(status: Value, deleted: bool) -> Arc<ResourceClaim> {
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "pu", "controller": true});
        let deleted = deleted.then_some("2026-01-01T00:00:00Z");
        let metadata = json!({"name": "c", "uid": "cu", "resourceVersion": "7", "deletionTimestamp": deleted,
            "finalizers": ["x", FINALIZER], "ownerReferences": [owner]});
        Arc::new(from_value(json!({"metadata": metadata, "spec": {}, "status": status})).expect("a claim"))
    }

    #[test]
    fn a_pod_gets_its_claims_from_templates() {
        let template = json!({"metadata": {"name": "big"}, "spec": {"metadata": {"labels": {"a": "b"}},
            "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}}});
        let template = Arc::new(from_value(template).expect("a template"));
        let mut seen =
            Observed { pod: pod("Pending", json!([])), claims: vec![], templates: vec![], now: String::new() };
        assert!(waits_for(&seen.pod, "big") && !waits_for(&seen.pod, "small"));
        let writes = reconcile(&seen);
        let [Write::Create(told)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!(told["reason"], "FailedResourceClaimCreation");
        seen.templates.push(template);
        let writes = reconcile(&seen);
        let [Write::Create(made), Write::PatchStatus(_, told)] = writes.as_slice() else { panic!("{writes:?}") };
        let name = made["metadata"]["name"].as_str().expect("a name");
        assert!(name.starts_with("p-gpu-") && name.len() < 64, "{name}");
        assert_eq!(made["metadata"]["annotations"], json!({MADE_FOR: "gpu"}));
        assert_eq!(made["spec"]["devices"]["requests"][0]["exactly"]["deviceClassName"], "gpu");
        assert_eq!(told["status"]["resourceClaimStatuses"], json!([{"name": "gpu", "resourceClaimName": name}]));
        // V2: told, it is there once.
        let mut there = (*claim(json!({}), false)).clone();
        there.metadata.name = Some(name.to_owned());
        seen.claims.push(Arc::new(there));
        seen.pod = pod("Pending", told["status"]["resourceClaimStatuses"].clone());
        assert_eq!(reconcile(&seen), []);
        assert_eq!(claims_of(&seen.pod), BTreeSet::from([name, "mine"]));
    }

    /// A new pod with so many claims of one template.
    fn many(count: usize) -> Observed {
        let claims: Value =
            (0..count).map(|n| json!({"name": format!("c{n}"), "resourceClaimTemplateName": "t"})).collect();
        let pod = from_value(json!({"metadata": {"name": "p"}, "spec": {"containers": [], "resourceClaims": claims}}));
        let template = from_value(json!({"metadata": {"name": "t"}, "spec": {"spec": {}}}));
        let (pod, template) = (Arc::new(pod.expect("a pod")), Arc::new(template.expect("a template")));
        Observed { pod, claims: vec![], templates: vec![template], now: String::new() }
    }

    #[test]
    fn of_many_claims_without_a_template_the_first_is_told_of() {
        let writes = reconcile(&Observed { templates: vec![], ..many(100) });
        let [Write::Create(told)] = writes.as_slice() else { panic!("{} writes", writes.len()) };
        assert_eq!(told["message"], r#"PodResourceClaim c0: resource claim template "t" not found"#);
    }

    #[test]
    fn many_claims_are_all_named_and_made_a_few_at_a_time() {
        let writes = reconcile(&many(100));
        let [made @ .., Write::PatchStatus(_, told)] = writes.as_slice() else { panic!("{writes:?}") };
        let named = told["status"]["resourceClaimStatuses"].as_array().map(Vec::len);
        assert_eq!((made.len(), named), (CLAIMS_AT_ONCE, Some(100)));
    }

    #[test]
    fn claims_that_are_there_are_not_searched_for_each_of_a_pod() {
        let once = |seen: &Observed| {
            let began = std::time::Instant::now();
            (reconcile(seen), began.elapsed())
        };
        // On a busy machine any one run may be held up.
        let timed = |seen: &Observed| (0..3).map(|_| once(seen)).min_by_key(|(_, took)| *took).expect("a run");
        let mut seen = many(20_000);
        let (writes, new) = timed(&seen);
        let Some(Write::PatchStatus(_, told)) = writes.last() else { panic!("nothing is told") };
        Arc::make_mut(&mut seen.pod).status = from_value(told["status"].clone()).expect("a status");
        let claim = |name| from_value(json!({"metadata": {"name": name}, "spec": {}})).expect("a claim");
        seen.claims = claims_of(&seen.pod).into_iter().map(claim).collect();
        let (writes, settled) = timed(&seen);
        assert_eq!(writes, []);
        assert!(settled < 10 * new, "{settled:?} with its claims, {new:?} without");
    }

    #[test]
    fn long_names_are_shortened_alike() {
        let mut long = (*pod("", json!([]))).clone();
        long.metadata.name = Some("p".repeat(200));
        let name = name_of(&long, &"c".repeat(50));
        assert!(name.len() < 64 && name.contains("p-c"), "{name}");
    }

    /// V1.
    #[test]
    fn devices_are_given_back_when_no_pod_can_use_them() {
        let user = json!({"resource": "pods", "name": "p", "uid": "pu"});
        let used = claim(json!({"allocation": {}, "reservedFor": [user]}), false);
        assert_eq!(users(&used), BTreeSet::from([("p", "pu")]));
        assert_eq!(free(&used, &[pod("Running", json!([]))]), []);
        let writes = free(&used, &[pod("Succeeded", json!([]))]);
        let [Write::UpdateStatus(freed), Write::Delete(..)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!((&freed["status"], &freed["kind"]), (&json!({}), &json!("ResourceClaim")));
        let writes = free(&used, &[]);
        assert!(matches!(writes.as_slice(), [Write::UpdateStatus(_)]), "{writes:?}");
    }

    #[test]
    fn a_claim_that_is_deleted_goes_once_it_is_free() {
        let writes = free(&claim(json!({"allocation": {}}), true), &[]);
        assert!(matches!(writes.as_slice(), [Write::UpdateStatus(_)]), "{writes:?}");
        let writes = free(&claim(json!({}), true), &[]);
        let [Write::Patch(_, left)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!(left, &json!({"metadata": {"resourceVersion": "7", "finalizers": ["x"]}}));
        assert_eq!(free(&claim(json!({}), false), &[pod("Running", json!([]))]), []);
    }
}
