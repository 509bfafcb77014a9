//! Certificate signing requests: which need no person's approval, which that were approved may be signed, for how long, and
//! when they go.
//!
//! Source: `pkg/controller/certificates/{approver/sarapprove.go,signer/signer.go,cleaner/cleaner.go,certificate_controller_utils.go}`, `pkg/apis/certificates/helpers.go`.

use std::net::IpAddr;

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use crate::write::{Propagation, Target, Write};

const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const NODE_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const NODE_SERVING: &str = "kubernetes.io/kubelet-serving";
const NODES: &str = "system:nodes";
/// Who may do everything. Source: `plugin/pkg/admission/certificates/subjectrestriction`.
const MASTERS: &str = "system:masters";
const NODE: &str = "system:node:";
/// The user of nodes' service proxies.
const PROXY: &str = "system:kube-proxy";
/// A year: as long as a certificate is good at most.
const SECONDS_MAX: i64 = 365 * 24 * 3600;
/// So long a request stays that has its answer, and one that has none.
const ANSWERED_SECONDS: i64 = 3600;
const UNANSWERED_SECONDS: i64 = 24 * 3600;

/// What a request wants to be known as.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    /// Common name: the user.
    pub name: String,
    /// Organizations: his groups.
    pub groups: Vec<String>,
    /// Other names, of hosts or addresses.
    pub hosts: Vec<String>,
}

fn has(request: &CertificateSigningRequest, kind: &str) -> bool {
    let mut conditions = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == kind)
}

fn is_open(request: &CertificateSigningRequest) -> bool {
    [CLIENT, NODE_CLIENT, NODE_SERVING].contains(&request.spec.signer_name.as_str())
        && !has(request, "Denied")
        && !has(request, "Failed")
        && request.status.as_ref().is_none_or(|status| status.certificate.is_none())
}

/// Whether a request waits to be signed here.
pub fn waits(request: &CertificateSigningRequest) -> bool {
    is_open(request) && has(request, "Approved")
}

/// Whether nobody has approved or denied a request yet that would be signed here.
pub fn is_undecided(request: &CertificateSigningRequest) -> bool {
    is_open(request) && !has(request, "Approved")
}

/// The node that a request is made out to; `None` if it is for somebody else.
pub fn node_of(subject: &Subject) -> Option<&str> {
    subject.name.strip_prefix(NODE)
}

/// What whoever made a request must be allowed to create so that no person is asked: a subresource of requests that stands
/// for it. `None`: a person is. `node` is the one that it is made out to.
pub fn recognise(request: &CertificateSigningRequest, subject: &Subject, node: Option<&Node>) -> Option<&'static str> {
    judge(request, subject).ok()?;
    let is_own = request.spec.username.as_ref() == Some(&subject.name);
    let known = |host: &String| {
        let addresses = node.and_then(|node| node.status.as_ref()).and_then(|status| status.addresses.as_ref());
        addresses.into_iter().flatten().any(|address| address.address == *host)
    };
    match request.spec.signer_name.as_str() {
        NODE_CLIENT => Some(if is_own { "selfnodeclient" } else { "nodeclient" }),
        // Not a name or address that isn't its own.
        NODE_SERVING if is_own && subject.hosts.iter().all(known) => Some("selfnodeserver"),
        CLIENT if subject.name == PROXY && subject.groups.is_empty() => {
            Some(if is_own { "selfnodeproxy" } else { "nodeproxy" })
        }
        _ => None,
    }
}

/// Whether clients may take a host for the API, which is at these `addresses`. A node writes its own addresses, and the authority
/// that signs for them is the one that the API is known by: with such a certificate it could collect the tokens of others.
pub fn is_of_the_api(host: &str, addresses: &[IpAddr]) -> bool {
    if let Ok(address) = host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        return address.is_loopback() || addresses.contains(&address);
    }
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    ["localhost", "kubernetes", "kubernetes.default"].contains(&host.as_str())
        || format!("{host}.").starts_with("kubernetes.default.svc.")
        || host.contains('*')
}

/// Approves a request whose maker may ask for such.
pub fn approve(request: &CertificateSigningRequest, now: &str) -> Write {
    let known = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut conditions: Vec<Value> = known.map(crate::write::json).collect();
    conditions.push(json!({"type": "Approved", "status": "True", "reason": "AutoApproved",
        "message": "Auto approving a certificate after SubjectAccessReview.", "lastUpdateTime": now, "lastTransitionTime": now}));
    let patch = json!({"metadata": {"resourceVersion": request.metadata.resource_version},
        "status": {"conditions": conditions}});
    Write::Approve(Target::of::<CertificateSigningRequest>(&request.metadata), patch)
}

/// For how many seconds a request may be signed.
///
/// # Errors
/// Why its signer doesn't sign such.
pub fn judge(request: &CertificateSigningRequest, subject: &Subject) -> Result<i64, String> {
    let usages: Vec<&str> = request.spec.usages.iter().flatten().map(String::as_str).collect();
    let purpose = if request.spec.signer_name == NODE_SERVING { "server auth" } else { "client auth" };
    if !usages.contains(&purpose) {
        return Err(format!("the usage {purpose:?} is missing"));
    }
    if let Some(other) = usages.iter().find(|usage| ![purpose, "digital signature", "key encipherment"].contains(usage))
    {
        return Err(format!("the usage {other:?} isn't given by this signer"));
    }
    if subject.groups.iter().any(|group| group == MASTERS) {
        return Err(format!("nobody gets a certificate for {MASTERS} by asking"));
    }
    if request.spec.signer_name != CLIENT {
        if subject.groups != [NODES] || !subject.name.starts_with(NODE) {
            return Err(format!("a node is called {NODE}NAME, in the organization {NODES} alone"));
        }
        if subject.hosts.is_empty() == (request.spec.signer_name == NODE_SERVING) {
            return Err(
                "a node's serving certificate names its hosts or addresses, its client certificate none".to_owned()
            );
        }
    }
    Ok(request.spec.expiration_seconds.map_or(SECONDS_MAX, |seconds| i64::from(seconds).clamp(600, SECONDS_MAX)))
}

/// The write that ends a request: with its certificate (PEM in base64), or with why there is none.
pub fn end(request: &CertificateSigningRequest, signed: Result<String, String>, now: &str) -> Write {
    let mut patch = json!({"metadata": {"resourceVersion": request.metadata.resource_version}});
    match signed {
        Ok(certificate) => patch["status"]["certificate"] = certificate.into(),
        Err(why) => {
            let known = request.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let mut conditions: Vec<Value> = known.map(crate::write::json).collect();
            conditions
                .push(json!({"type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": why,
                "lastUpdateTime": now, "lastTransitionTime": now}));
            patch["status"]["conditions"] = conditions.into();
        }
    }
    Write::PatchStatus(Target::of::<CertificateSigningRequest>(&request.metadata), patch)
}

/// Deletes a request, of whichever signer, that nobody will ask for any more, or says in how many seconds to look again.
/// `expires` is when its certificate does; times are seconds since the epoch.
pub fn clean(request: &CertificateSigningRequest, expires: Option<i64>, now: i64) -> (Option<Write>, Option<i64>) {
    let (metadata, status) = (&request.metadata, request.status.as_ref());
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is_issued = status.is_some_and(|status| status.certificate.is_some());
    let decided = conditions.iter().filter_map(|condition| {
        let stays = match condition.type_.as_str() {
            "Approved" if !is_issued => UNANSWERED_SECONDS,
            "Approved" | "Denied" | "Failed" => ANSWERED_SECONDS,
            _ => return None,
        };
        Some(condition.last_update_time.as_ref()?.0.as_second() + stays)
    });
    let pending = metadata.creation_timestamp.as_ref().filter(|_| conditions.is_empty());
    let pending = pending.map(|made| made.0.as_second() + UNANSWERED_SECONDS);
    let left = decided.chain(pending).chain(expires).min().map(|end| end - now);
    if left.is_none_or(|left| left > 0) {
        return (None, left);
    }
    let (target, uid) = (Target::of::<CertificateSigningRequest>(metadata), metadata.uid.clone().unwrap_or_default());
    (Some(Write::Delete(target, uid, Propagation::Background)), None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::from_value;

    fn request(signer: &str, usages: &[&str], conditions: &[&str]) -> CertificateSigningRequest {
        let conditions: Vec<Value> = conditions.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
        let spec = json!({"request": "", "signerName": signer, "usages": usages, "expirationSeconds": 3600});
        from_value(json!({"metadata": {"name": "r"}, "spec": spec, "status": {"conditions": conditions}}))
            .expect("a request")
    }

    #[test]
    fn only_what_was_approved_is_signed() {
        let waits = |signer: &str, conditions: &[&str]| waits(&request(signer, &[], conditions));
        assert!(waits(CLIENT, &["Approved"]) && !waits(CLIENT, &[]) && !waits("example.com/own", &["Approved"]));
        assert!(!waits(CLIENT, &["Approved", "Denied"]) && !waits(CLIENT, &["Approved", "Failed"]));
    }

    #[test]
    fn a_node_is_a_node_and_nobody_serves_as_a_client() {
        let subject = |name: &str, group: &str| Subject {
            name: name.to_owned(),
            groups: vec![group.to_owned()],
            hosts: Vec::new(),
        };
        let judge = |signer: &str, usages: &[&str], subject: &Subject| judge(&request(signer, usages, &[]), subject);
        let (jane, node) = (subject("jane", "dev"), subject("system:node:a", NODES));
        assert_eq!(judge(CLIENT, &["client auth", "digital signature"], &jane), Ok(3600));
        assert!(
            judge(CLIENT, &["server auth"], &jane).is_err()
                && judge(CLIENT, &["client auth", "cert sign"], &jane).is_err()
        );
        assert!(judge(CLIENT, &["client auth"], &subject("jane", MASTERS)).is_err());
        assert!(judge(NODE_CLIENT, &["client auth"], &jane).is_err());
        assert_eq!(judge(NODE_CLIENT, &["client auth"], &node), Ok(3600));
        assert!(judge(NODE_SERVING, &["server auth"], &node).is_err(), "it names no host");
    }

    #[test]
    fn nodes_and_who_may_become_one_wait_for_nobody() {
        let subject = |name: &str, groups: &[&str], hosts: &[&str]| {
            let all = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            Subject { name: name.to_owned(), groups: all(groups), hosts: all(hosts) }
        };
        let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
        let node: Node = from_value(json!({"metadata": {}, "status": {"addresses": addresses}})).expect("a node");
        let recognise = |signer: &str, usage: &str, by: &str, subject: Subject| {
            let mut request = request(signer, &[usage], &[]);
            request.spec.username = Some(by.to_owned());
            recognise(&request, &subject, Some(&node))
        };
        let own = subject("system:node:a", &[NODES], &[]);
        assert_eq!(recognise(NODE_CLIENT, "client auth", "system:bootstrap:x", own.clone()), Some("nodeclient"));
        assert_eq!(recognise(NODE_CLIENT, "client auth", "system:node:a", own), Some("selfnodeclient"));
        let serves = |host: &str| {
            recognise(NODE_SERVING, "server auth", "system:node:a", subject("system:node:a", &[NODES], &[host]))
        };
        assert_eq!((serves("192.0.2.1"), serves("192.0.2.9")), (Some("selfnodeserver"), None));
        assert_eq!(recognise(CLIENT, "client auth", "x", subject(PROXY, &[], &[])), Some("nodeproxy"));
        assert_eq!(recognise(CLIENT, "client auth", "jane", subject("jane", &["dev"], &[])), None);
    }

    #[test]
    fn the_api_is_known_by_its_addresses_and_its_service_however_they_are_written() {
        let is = |host| is_of_the_api(host, &[[10, 96, 0, 1].into()]);
        for host in
            ["10.96.0.1", "::ffff:10.96.0.1", "::1", "Kubernetes.", "kubernetes.default.svc.corp", "*.default.svc"]
        {
            assert!(is(host), "{host}");
        }
        assert_eq!(["10.96.0.2", "kubernetes-1", "kubernetes.corp.example"].map(is), [false; 3]);
    }

    #[test]
    fn a_request_goes_an_hour_after_its_answer_or_a_day_without_one() {
        // Made at 0 and decided at 60. Conditions and when its certificate expires, then when it goes.
        let cases: [(&[&str], _, _); 6] = [
            (&[], None, 86_400),
            (&["Approved"], None, 86_460),
            (&["Denied"], None, 3660),
            (&["Approved", "Failed"], None, 3660),
            (&["Approved"], Some(9000), 3660),
            (&["Approved"], Some(660), 660),
        ];
        for (conditions, expires, end) in cases {
            let mut seen = crate::write::json(&request("example.com/own", &[], conditions));
            seen["metadata"]["creationTimestamp"] = "1970-01-01T00:00:00Z".into();
            seen["status"]["certificate"] = json!(expires.map(|_| "UEVN"));
            for condition in seen["status"]["conditions"].as_array_mut().expect("conditions") {
                condition["lastUpdateTime"] = "1970-01-01T00:01:00Z".into();
            }
            let seen = from_value(seen).expect("a request");
            assert_eq!(clean(&seen, expires, 100), (None, Some(end - 100)), "{conditions:?}");
            assert!(matches!(clean(&seen, expires, end), (Some(Write::Delete(..)), None)), "{conditions:?}");
        }
    }
}
