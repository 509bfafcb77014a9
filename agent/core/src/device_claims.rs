//! Claims of devices (DRA): which a pod has, whether it may use them, and which devices each of its containers gets.
//!
//! ```text
//!   pod ──[`claims_of`]──► claims ──[`drivers`]──► drivers make devices ready ──[`devices_of`]──► a container's devices
//! ```
//! Source: kubelet `pkg/kubelet/cm/dra`; KEP-4381, KEP-5004 (extended resources that are devices of a class).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod, PodResourceClaim, ResourceHealth, ResourceStatus};
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde::{Deserialize, Serialize};

/// A claim that a pod has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Named {
    /// Its name.
    pub name: String,
    /// Whether it was made for this pod, and must be its own.
    pub is_own: bool,
}

/// What a driver made ready of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// What its driver calls it: `POOL/DEVICE`.
    #[serde(default)]
    pub id: String,
    /// For which of the claim's requests; none: for all.
    pub requests: Vec<String>,
    /// What the runtime is told, such as `example.org/lamp=desk` (CDI).
    pub names: Vec<String>,
}

impl Device {
    fn suits(&self, request: &str) -> bool {
        request.is_empty() || self.requests.is_empty() || self.requests.iter().any(|own| own == request)
    }
}

/// A claim whose devices are ready, or are being made so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// The uids of pods that use it.
    pub pods: BTreeSet<String>,
    /// By driver; `None` as long as it hasn't answered.
    pub devices: BTreeMap<String, Option<Vec<Device>>>,
}

impl Prepared {
    /// Whether a pod can have the devices.
    pub fn is_ready_for(&self, pod: &str) -> bool {
        self.pods.contains(pod) && self.devices.values().all(Option::is_some)
    }
}

/// The claim of one that a pod's spec names; `None` if it turned out that none is needed.
fn named(pod: &Pod, claim: &PodResourceClaim) -> Result<Option<Named>, String> {
    if let Some(name) = &claim.resource_claim_name {
        return Ok(Some(Named { name: name.clone(), is_own: false }));
    }
    let statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let made = statuses.into_iter().find(|status| status.name == claim.name);
    let made = made.ok_or_else(|| format!("the claim for {:?} isn't made yet", claim.name))?;
    Ok(made.resource_claim_name.clone().map(|name| Named { name, is_own: true }))
}

fn in_spec(pod: &Pod) -> impl Iterator<Item = &PodResourceClaim> {
    pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten())
}

/// All claims that a pod has.
///
/// # Errors
/// One isn't made yet.
pub fn claims_of(pod: &Pod) -> Result<BTreeSet<Named>, String> {
    let status = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    let extended = status.map(|status| Ok(Named { name: status.resource_claim_name.clone(), is_own: true }));
    in_spec(pod).filter_map(|claim| named(pod, claim).transpose()).chain(extended).collect()
}

/// The drivers that have devices of a claim.
///
/// # Errors
/// Why the pod can't use it.
pub fn drivers(pod: &Pod, named: &Named, claim: &ResourceClaim) -> Result<BTreeSet<String>, String> {
    let (name, uid) = (&named.name, pod.metadata.uid.as_deref().unwrap_or_default());
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if named.is_own && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid) {
        return Err(format!("ResourceClaim {name} was not created for this pod: the pod is not its owner"));
    }
    let status = claim.status.clone().unwrap_or_default();
    let Some(allocation) = status.allocation else { return Err(format!("ResourceClaim {name} has no devices yet")) };
    if !status.reserved_for.iter().flatten().any(|user| user.uid == uid) {
        return Err(format!("pod {uid} is not allowed to use ResourceClaim {name}"));
    }
    let results = allocation.devices.and_then(|devices| devices.results).unwrap_or_default();
    Ok(results.into_iter().map(|result| result.driver).collect())
}

/// The devices that a container gets of its pod's claims, by the names that the runtime is told.
///
/// # Errors
/// A claim isn't ready.
pub fn devices_of<'a>(
    pod: &Pod,
    container: &Container,
    ready: impl Fn(&str) -> Option<&'a Prepared>,
) -> Result<Vec<String>, String> {
    let mut devices = Vec::new();
    for (claim, request) in asked(pod, container)? {
        let prepared = ready(&claim).ok_or_else(|| format!("ResourceClaim {claim} isn't ready"))?;
        let all = prepared.devices.values().flatten().flatten();
        for name in all.filter(|device| device.suits(&request)).flat_map(|device| &device.names) {
            // Two requests may have led to the same device.
            if !devices.contains(name) {
                devices.push(name.clone());
            }
        }
    }
    Ok(devices)
}

/// How the devices are that a container has of the claims that it names. `said`: what a driver last said of a device, in a word
/// and for a person. Source: KEP-4680.
pub fn health<'a>(
    pod: &Pod,
    container: &Container,
    ready: impl Fn(&str) -> Option<&'a Prepared>,
    said: impl Fn(&str, &str) -> Option<(&'static str, String)>,
) -> Vec<ResourceStatus> {
    let of_device = |(driver, device): (&String, &Device)| {
        let (word, message) = said(driver, &device.id).unwrap_or(("Unknown", String::new()));
        let id = device.names.first().cloned().unwrap_or_else(|| format!("{driver}/{}", device.id));
        let (health, message) = (Some(word.to_owned()), Some(message).filter(|text| !text.is_empty()));
        (id.clone(), ResourceHealth { resource_id: id, health, message })
    };
    let claims = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
    let statuses = claims.filter_map(|wanted| {
        let named = named(pod, in_spec(pod).find(|claim| claim.name == wanted.name)?).ok()??;
        let (request, by_driver) = (wanted.request.as_deref().unwrap_or_default(), &ready(&named.name)?.devices);
        let all = by_driver.iter().flat_map(|(driver, all)| all.iter().flatten().map(move |one| (driver, one)));
        let own: BTreeMap<_, _> = all.filter(|(_, device)| device.suits(request)).map(of_device).collect();
        let name = format!("claim:{}/{request}", wanted.name).trim_end_matches('/').to_owned();
        (!own.is_empty()).then(|| ResourceStatus { name, resources: Some(own.into_values().collect()) })
    });
    statuses.collect()
}

/// The claims that a container names, each with the request that it means; an empty one is all.
fn asked(pod: &Pod, container: &Container) -> Result<Vec<(String, String)>, String> {
    let resources = container.resources.as_ref();
    let mut asked = Vec::new();
    for wanted in resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        for claim in in_spec(pod).filter(|claim| claim.name == wanted.name) {
            let named = named(pod, claim)?;
            asked.extend(named.map(|named| (named.name, wanted.request.clone().unwrap_or_default())));
        }
    }
    if let Some(status) = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref()) {
        let mappings = status.request_mappings.iter().filter(|mapping| mapping.container_name == container.name);
        asked.extend(mappings.map(|mapping| (status.resource_claim_name.clone(), mapping.request_name.clone())));
    }
    Ok(asked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn pod(status: Value) -> Pod {
        let container = |name: &str, claims: Value| json!({"name": name, "resources": {"claims": claims}});
        let claims =
            json!([{"name": "lamp", "resourceClaimTemplateName": "t"}, {"name": "all", "resourceClaimName": "ours"}]);
        let containers = [
            container("one", json!([{"name": "lamp", "request": "left"}])),
            container("both", json!([{"name": "lamp"}, {"name": "all"}])),
            container("none", json!([])),
        ];
        from_value(
            json!({"metadata": {"name": "p", "uid": "pu"}, "spec": {"resourceClaims": claims, "containers": containers},
            "status": status}),
        )
        .expect("a pod")
    }

    #[test]
    fn a_container_gets_what_it_names() {
        let made = json!([{"name": "lamp", "resourceClaimName": "p-lamp"}]);
        let mappings = json!([{"containerName": "none", "requestName": "x", "resourceName": "example.org/x"}]);
        let extended = json!({"resourceClaimName": "p-more", "requestMappings": mappings});
        let pod = pod(json!({"resourceClaimStatuses": made, "extendedResourceClaimStatus": extended}));
        let names: Vec<String> = claims_of(&pod).expect("made").into_iter().map(|named| named.name).collect();
        assert_eq!(names, ["ours", "p-lamp", "p-more"]);
        let device = |request: &str, name: &str| Device {
            id: String::new(),
            requests: [request].into_iter().filter(|request| !request.is_empty()).map(str::to_owned).collect(),
            names: vec![name.to_owned()],
        };
        let prepared = |devices: Vec<Device>| Prepared {
            namespace: "n".to_owned(),
            name: String::new(),
            uid: "u".to_owned(),
            pods: BTreeSet::from(["pu".to_owned()]),
            devices: BTreeMap::from([("d".to_owned(), Some(devices))]),
        };
        let lamps = prepared(vec![device("left", "l=1"), device("right", "l=2")]);
        let (ours, more) = (prepared(vec![device("", "l=1"), device("", "l=3")]), prepared(vec![device("x", "x=1")]));
        let ready = |name: &str| match name {
            "p-lamp" => Some(&lamps),
            "p-more" => Some(&more),
            _ => Some(&ours),
        };
        let of = |at: usize| devices_of(&pod, &pod.spec.as_ref().expect("a spec").containers[at], ready);
        assert_eq!(of(0), Ok(vec!["l=1".to_owned()]));
        assert_eq!(of(1), Ok(vec!["l=1".to_owned(), "l=2".to_owned(), "l=3".to_owned()]));
        assert_eq!(of(2), Ok(vec!["x=1".to_owned()]));
    }

    #[test]
    fn a_pod_uses_what_is_reserved_for_it() {
        assert_eq!(claims_of(&pod(json!({}))), Err("the claim for \"lamp\" isn't made yet".to_owned()));
        let claim = |owner: &str, status: Value| -> ResourceClaim {
            let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": owner, "controller": true});
            from_value(json!({"metadata": {"ownerReferences": [owner]}, "spec": {}, "status": status}))
                .expect("a claim")
        };
        let result = json!({"request": "r", "driver": "d", "pool": "p", "device": "x"});
        let allocation = json!({"devices": {"results": [result]}});
        let user = json!({"resource": "pods", "name": "p", "uid": "pu"});
        let full = json!({"allocation": allocation, "reservedFor": [user]});
        let ask = |claim: &ResourceClaim, is_own: bool| {
            drivers(&pod(json!({})), &Named { name: "c".to_owned(), is_own }, claim)
        };
        assert_eq!(ask(&claim("pu", full.clone()), true), Ok(BTreeSet::from(["d".to_owned()])));
        assert!(ask(&claim("other", full.clone()), true).is_err_and(|why| why.contains("not its owner")));
        assert!(ask(&claim("other", full), false).is_ok());
        assert!(ask(&claim("pu", json!({})), true).is_err_and(|why| why.contains("no devices yet")));
        let others = json!({"allocation": allocation});
        assert!(ask(&claim("pu", others), true).is_err_and(|why| why.contains("not allowed")));
    }
}
