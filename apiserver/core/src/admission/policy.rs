//! Validating admission policies: what a cluster demands of writes, in CEL.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating`; KEP-3488.

use api::resources::Resource;
use api::status::Status;
use expressions::Scope;
use serde_json::{Value, json};

use super::Remarks;
use super::act::Act;
use super::expression::{self, Fault};
use crate::meta;

/// Of what a policy notes in the audit log under one key.
const ANNOTATION_CHARS_MAX: usize = 10 * 1024;
/// The key of the first fault that is to be audited.
const FAILURE: &str = "validation.policy.admission.k8s.io/validation_failure";

/// Whether a binding makes its policy count for a write, and in which version of the resource.
pub fn concerns(policy: &Value, binding: &Value, act: &Act<'_>) -> Option<&'static Resource> {
    // A binding narrows what its policy means.
    meant(&binding["spec"]["matchResources"], act).and_then(|_| meant(&policy["spec"]["matchConstraints"], act))
}

fn meant(constraints: &Value, act: &Act<'_>) -> Option<&'static Resource> {
    let (policy, rules) = (meta::text(constraints, "/matchPolicy"), meta::items(constraints, "/resourceRules"));
    let shown = if rules.is_empty() { act.resource } else { act.meant_by(rules, policy)? };
    (act.meant_by(meta::items(constraints, "/excludeResourceRules"), policy).is_none() && act.is_selected(constraints))
        .then_some(shown)
}

/// Judges a write by a policy, with the parameters that its binding names (null without any).
///
/// # Errors
/// The refusal, if the binding says that faults are refused.
pub fn judge(
    policy: &Value,
    binding: &Value,
    act: &Act<'_>,
    params: &Value,
    remarks: &mut Remarks,
) -> Result<(), Status> {
    let counts = |fault: Fault| (!fault.is_ignored_by(&policy["spec"])).then_some(fault.why);
    match expression::meets(&policy["spec"], act, params) {
        Ok(true) => {}
        Ok(false) => return Ok(()),
        Err(fault) => return answer(policy, binding, act, counts(fault).map(|why| (0, why, "")).as_slice(), remarks),
    }
    let (request, mut faults) = (act.to_json(), Vec::new());
    let mut scope = expression::scope(act, &request, params);
    expression::define(&mut scope, policy);
    for (index, validation) in meta::items(policy, "/spec/validations").iter().enumerate() {
        let expression = meta::text(validation, "/expression").trim();
        match scope.holds(expression) {
            Ok(true) => {}
            Err(error) => faults.extend(counts(Fault::of(&scope, expression, &error)).map(|why| (index, why, ""))),
            Ok(false) => {
                let made = scope.message(validation["messageExpression"].as_str());
                let message = made.unwrap_or_else(|| match meta::text(validation, "/message") {
                    "" => format!("failed expression: {expression}"),
                    message => message.trim().to_owned(),
                });
                faults.push((index, message, meta::text(validation, "/reason")));
            }
        }
    }
    let noted = annotate(policy, &mut scope, remarks);
    answer(policy, binding, act, &faults, remarks)?;
    // Whatever the binding says: the write would be missing from the log.
    noted.err().and_then(counts).map_or(Ok(()), |why| Err(denial(policy, binding, act, &why, "")))
}

/// Notes what a policy has for the audit log; tells of the first expression that fails.
fn annotate(policy: &Value, scope: &mut Scope<'_>, remarks: &mut Remarks) -> Result<(), Fault> {
    let mut noted = Ok(());
    for annotation in meta::items(policy, "/spec/auditAnnotations") {
        let key = format!("{}/{}", meta::name(policy), meta::text(annotation, "/key"));
        let text = meta::text(annotation, "/valueExpression").trim();
        match scope.run(text) {
            Ok(made) => {
                let value = made.as_str().map(str::trim).filter(|value| !value.is_empty());
                remarks.annotations.extend(value.map(|value| (key, format!("{value:.ANNOTATION_CHARS_MAX$}"))));
            }
            Err(error) => noted = noted.and(Err(Fault::of(scope, text, &error))),
        }
    }
    noted
}

/// Adds what a policy said with one binding and one parameter to what was said before. Different values of a key are joined.
/// Source: `validating/dispatcher.go` auditAnnotationCollector.
pub fn gather(all: &mut Remarks, more: Remarks) {
    all.warn(more.warnings);
    for (key, value) in more.annotations {
        let joins = key != FAILURE;
        let known = all.annotations.entry(key).or_insert_with(|| value.clone());
        if joins && known.len() < ANNOTATION_CHARS_MAX && !format!(", {known}, ").contains(&format!(", {value}, ")) {
            known.extend([", ", &value]);
        }
    }
}

fn whose(policy: &Value, binding: &Value) -> String {
    format!("ValidatingAdmissionPolicy '{}' with binding '{}'", meta::name(policy), meta::name(binding))
}

fn denial(policy: &Value, binding: &Value, act: &Act<'_>, message: &str, reason: &str) -> Status {
    let why = format!("{} denied request: {message}", whose(policy, binding));
    Status::refused_by_policy(act.resource.group, act.resource.name, act.name, &why, reason)
}

/// Does what a binding says about faults: each with its validation's index, a message and a reason.
fn answer(
    policy: &Value,
    binding: &Value,
    act: &Act<'_>,
    faults: &[(usize, String, &str)],
    remarks: &mut Remarks,
) -> Result<(), Status> {
    let Some((index, message, reason)) = faults.first() else { return Ok(()) };
    let actions = meta::items(binding, "/spec/validationActions");
    let does = |action: &str| actions.iter().any(|known| known == action);
    if does("Warn") {
        let whose = whose(policy, binding);
        remarks
            .warnings
            .extend(faults.iter().map(|(_, message, _)| format!("Validation failed for {whose}: {message}")));
    }
    if does("Audit") {
        let failure = json!([{"message": message, "policy": meta::name(policy), "binding": meta::name(binding),
            "expressionIndex": index, "validationActions": actions}]);
        remarks.annotations.entry(FAILURE.to_owned()).or_insert(failure.to_string());
    }
    if does("Deny") { Err(denial(policy, binding, act, message, reason)) } else { Ok(()) }
}
