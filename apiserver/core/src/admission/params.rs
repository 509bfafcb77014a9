//! The parameters of a policy: where they are looked for, and what comes of it if they can't be.
//!
//! A policy that lacks them judges nothing, so it refuses the write unless it fails open, whatever its binding does about faults.
//! Source: apiserver `pkg/admission/plugin/policy/generic/policy_dispatcher.go` CollectParams.

use api::resources::Resource;
use api::status::Status;
use serde_json::Value;

use super::act::Act;
use crate::meta;

/// Where the objects of a `paramRef` are; empty if their kind has no namespaces.
///
/// # Errors
/// Why there is no such place.
pub fn namespace<'a>(kind: &Resource, reference: &'a Value, act: &Act<'a>) -> Result<&'a str, &'static str> {
    match (kind.namespaced, meta::text(reference, "/namespace"), act.namespace) {
        (true, "", "") => Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"),
        (true, "", namespace) | (true, namespace, _) => Ok(namespace),
        (false, "", _) => Ok(""),
        (false, ..) => Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`"),
    }
}

/// Those that a policy is judged with, of what was `found`.
///
/// # Errors
/// The refusal of the write.
pub fn given<T>(policy: &Value, binding: &Value, act: &Act<'_>, found: Result<Vec<T>, &str>) -> Result<Vec<T>, Status> {
    let why = match found {
        Ok(found) if !found.is_empty() || binding["spec"]["paramRef"]["parameterNotFoundAction"] == "Allow" => {
            return Ok(found);
        }
        Ok(_) => "no params found for policy binding with `Deny` parameterNotFoundAction",
        Err(why) => why,
    };
    let binding = meta::name(binding);
    lack(policy, act, &format!("with binding '{binding}' denied request: failed to configure binding: {why}"))
}

/// The same if no resource is of its `paramKind`.
///
/// # Errors
/// The refusal of the write.
pub fn unknown_kind<T>(policy: &Value, act: &Act<'_>) -> Result<Vec<T>, Status> {
    let [version, kind] = ["/spec/paramKind/apiVersion", "/spec/paramKind/kind"].map(|path| meta::text(policy, path));
    let why = format!("failed to find resource referenced by paramKind: '{version}, Kind={kind}'");
    lack(policy, act, &format!("denied request: failed to configure policy: {why}"))
}

fn lack<T>(policy: &Value, act: &Act<'_>, told: &str) -> Result<Vec<T>, Status> {
    if policy["spec"]["failurePolicy"] == "Ignore" {
        return Ok(Vec::new());
    }
    let (Resource { group, name: resource, .. }, name) = (act.resource, meta::name(policy));
    Err(match meta::text(policy, "/kind") {
        "MutatingAdmissionPolicy" => {
            Status::failed_policy(group, resource, act.name, &format!("policy '{name}' {told}"), "Forbidden")
        }
        kind => Status::refused_by_policy(group, resource, act.name, &format!("{kind} '{name}' {told}"), ""),
    })
}
