//! Certificate signing requests: nobody can say that another asks, and who approves can't do more than that.
//!
//! Source: `pkg/registry/certificates/certificates/strategy.go`.

use std::collections::HashMap;

use api::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, X509CertificationRequest, parse_x509_pem};

use crate::lifecycle::Part;
use crate::meta;
use crate::user::{MASTERS, User};

/// Notes who asks, whatever the request says.
pub fn note_author(request: &mut Value, user: &User) {
    if !request["spec"].is_object() {
        // What it lacks is told by validation.
        return;
    }
    let Value::Object(who) = user.to_json() else { return };
    for field in ["username", "uid", "groups", "extra"] {
        match who.get(field) {
            Some(value) => request["spec"][field] = value.clone(),
            None => drop(request["spec"].as_object_mut().map(|spec| spec.remove(field))),
        }
    }
}

/// Keeps what this part of a request may not change.
pub(super) fn keep(part: Part, old: &Value, new: &mut Value) {
    match (part, meta::at(old, "/status/certificate")) {
        (Part::Main, _) => new["spec"] = old["spec"].clone(),
        (Part::Approval, Some(issued)) => new["status"]["certificate"] = issued.clone(),
        (Part::Approval, None) => drop(meta::take(new, "/status/certificate")),
        _ => keep_decision(old, new),
    }
}

fn conditions(request: &mut Value) -> impl Iterator<Item = &mut Value> {
    let all = request.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    all.into_iter().flatten().filter(|condition| condition.is_object())
}

/// A signer can't reword what an approver said.
fn keep_decision(old: &Value, new: &mut Value) {
    for ty in ["Approved", "Denied"] {
        let said = meta::items(old, "/status/conditions").iter().filter(|condition| condition["type"] == ty);
        conditions(new).filter(|condition| condition["type"] == ty).zip(said).for_each(|(is, was)| is.clone_from(was));
    }
}

/// Gives conditions the times that they lack. One that is as it was has been so since then.
pub(super) fn stamp(old: &Value, new: &mut Value, now: &str) {
    let known: HashMap<_, _> =
        meta::items(old, "/status/conditions").iter().map(|one| (meta::text(one, "/type"), one)).collect();
    for condition in conditions(new) {
        let same = known.get(meta::text(condition, "/type")).filter(|was| was["status"] == condition["status"]);
        let since = same.and_then(|was| was["lastTransitionTime"].as_str()).unwrap_or(now).to_owned();
        for (field, time) in [("lastUpdateTime", now), ("lastTransitionTime", &since)] {
            if condition[field].is_null() {
                condition[field] = time.into();
            }
        }
    }
}

/// The common name and the organizations that are asked for; `None` if that can't be read.
pub(super) fn subject(spec: &Value) -> Option<(String, Vec<String>)> {
    let (_, pem) = parse_x509_pem(&STANDARD.decode(meta::text(spec, "/request")).ok()?).ok()?;
    let subject = X509CertificationRequest::from_der(&pem.contents).ok()?.1.certification_request_info.subject;
    let text = |part: &AttributeTypeAndValue<'_>| part.as_str().ok().map(str::to_owned);
    Some((
        subject.iter_common_name().map(text).collect::<Option<Vec<_>>>()?.join(","),
        subject.iter_organization().map(text).collect::<Option<_>>()?,
    ))
}

/// Whether a node asks for the certificate of another.
pub(crate) fn is_for_another_node(request: &Value, node: &str) -> bool {
    matches!(
        meta::text(request, "/spec/signerName"),
        "kubernetes.io/kubelet-serving" | "kubernetes.io/kube-apiserver-client-kubelet"
    ) && subject(&request["spec"]).is_none_or(|(name, _)| name.strip_prefix("system:node:") != Some(node))
}

/// Refuses to ask for a client certificate of those who may do everything.
/// Source: `plugin/pkg/admission/certificates/subjectrestriction`.
///
/// # Errors
/// 403.
pub fn check_subject(request: &Value) -> Result<(), Status> {
    const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
    if request["spec"]["signerName"] != SIGNER
        || subject(&request["spec"]).is_some_and(|(_, groups)| groups.iter().all(|group| group != MASTERS))
    {
        return Ok(());
    }
    let why = format!("use of {SIGNER} signer with {MASTERS} group is not allowed");
    Err(Status::forbidden(super::CERTIFICATES, "certificatesigningrequests", meta::name(request), &why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn who_asks_is_who_is_asking() {
        let mut request = json!({"spec": {"username": "admin", "uid": "1", "groups": ["system:masters"]}});
        note_author(&mut request, &User::authenticated("eve", []));
        assert_eq!(request["spec"], json!({"username": "eve", "groups": ["system:authenticated"]}));
    }

    #[test]
    fn each_part_changes_its_own() {
        let (approved, failed) = (json!({"type": "Approved"}), json!({"type": "Failed"}));
        let old = json!({"spec": {"signerName": "a/b"}, "status": {"conditions": [approved]}});
        let after = |part: Part, status: Value| {
            let mut new = json!({"spec": {"signerName": "c/d"}, "status": status});
            keep(part, &old, &mut new);
            new["status"].clone()
        };
        let signed = json!({"certificate": "x", "conditions": [approved, failed]});

        assert_eq!(after(Part::Status, signed.clone()), signed);
        assert_eq!(after(Part::Approval, signed), json!({"conditions": [approved, failed]}));
        let mut new = json!({"spec": {"signerName": "c/d"}});
        keep(Part::Main, &old, &mut new);
        assert_eq!(new["spec"], old["spec"]);
    }
}
