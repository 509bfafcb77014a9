//! Policies about writes, in CEL.
//!
//! Source: `pkg/apis/admissionregistration/validation/validation.go`.

use api::names;
use expressions::{Type, check};
use serde_json::Value;

use super::Seen;
use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Filled, Must, Of, Selector, Text, Whole};
use crate::meta::{items, text};

pub(super) const LINES: &[Line] = &[
    ("ValidatingAdmissionPolicySpec", "failurePolicy", Of(&["Fail", "Ignore"])),
    ("ValidatingAdmissionPolicySpec", "matchConstraints", Must("")),
    ("ValidatingAdmissionPolicy", "", Whole(policy)),
    ("MutatingAdmissionPolicySpec", "failurePolicy", Of(&["Fail", "Ignore"])),
    ("MutatingAdmissionPolicySpec", "matchConstraints", Must("")),
    ("MutatingAdmissionPolicySpec", "", Whole(mutations)),
    ("MutatingAdmissionPolicySpec", "mutations", Must("mutations must contain at least one item")),
    ("MutatingAdmissionPolicySpec", "reinvocationPolicy", Must("")),
    ("MutatingAdmissionPolicySpec", "reinvocationPolicy", Of(&["IfNeeded", "Never"])),
    ("Mutation", "patchType", Filled(&["ApplyConfiguration", "JSONPatch"])),
    ("ParamKind", "apiVersion", Must("")),
    ("ParamKind", "kind", Must("")),
    ("ParamKind", "", Whole(param_kind)),
    ("MatchResources", "matchPolicy", Of(&["Equivalent", "Exact"])),
    ("MatchResources", "namespaceSelector", Selector),
    ("MatchResources", "objectSelector", Selector),
    ("NamedRuleWithOperations", "scope", Of(&["*", "Cluster", "Namespaced"])),
    ("NamedRuleWithOperations", "", Whole(super::webhook::rule)),
    ("ValidatingAdmissionPolicyBindingSpec", "policyName", Must("")),
    ("ValidatingAdmissionPolicyBindingSpec", "policyName", Text(names::dns1123_subdomain)),
    ("ValidatingAdmissionPolicyBindingSpec", "validationActions", Must("at least one validation action is required")),
    ("ValidatingAdmissionPolicyBindingSpec", "validationActions", Of(&["Audit", "Deny", "Warn"])),
    ("ValidatingAdmissionPolicyBindingSpec", "", Whole(binding)),
    ("MutatingAdmissionPolicyBindingSpec", "policyName", Must("")),
    ("MutatingAdmissionPolicyBindingSpec", "policyName", Text(names::dns1123_subdomain)),
    (
        "MutatingAdmissionPolicyBindingSpec",
        "",
        Whole(|spec, place, causes| operations(spec, "matchResources", place, causes)),
    ),
    ("ParamRef", "parameterNotFoundAction", Must("")),
    ("ParamRef", "parameterNotFoundAction", Filled(&["Deny", "Allow"])),
    ("ParamRef", "name", Text(names::path_segment)),
    ("ParamRef", "selector", Selector),
    ("ParamRef", "", Whole(parameters)),
];

/// What every expression may speak of, with its type.
const VARIABLES: [(&str, Type<'static>); 6] = [
    ("object", Type::ANY),
    ("oldObject", Type::ANY),
    ("namespaceObject", Type::DYN),
    ("request", Type::named("Request")),
    ("authorizer", Type::named("Authorizer")),
    ("variables", Type::named("Variables")),
];
/// A field that holds an expression, and what is said if it holds nothing.
const NOT_SPECIFIED: (&str, &str) = ("expression", "expression is not specified");
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
const CONDITIONS_MAX: usize = 64;
const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;
/// What CEL lets nothing be called.
const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package return true var void while";

/// What the expressions of a policy or a webhook may speak of.
struct Declared(Vec<(String, Type<'static>)>);

impl Declared {
    fn by(spec: &Value) -> Self {
        let all = VARIABLES.into_iter().chain(spec.get("paramKind").map(|_| ("params", Type::ANY)));
        Self(all.map(|(name, ty)| (name.to_owned(), ty)).collect())
    }

    fn without(&self, name: &str) -> Self {
        Self(self.0.iter().filter(|(known, _)| known != name).cloned().collect())
    }

    /// An expression that must be there and be one; `types` are those that its value may have, all if there are none.
    fn expression(
        &self,
        of: &Value,
        (field, missing): (&str, &str),
        types: &[&str],
        place: &Place<'_>,
        causes: &mut Causes,
    ) -> Type<'static> {
        let one = text(of, &["/", field].concat()).trim();
        if one.is_empty() {
            causes.required(place.field(field), missing);
            return Type::DYN;
        }
        let variables: Vec<_> = self.0.iter().map(|(name, ty)| (name.as_str(), ty.clone())).collect();
        let why = match (check::expression(one, &variables).map(|known| known.ty), types) {
            (Ok(own), _) if types.is_empty() || own.may_be(types) && !own.is_any() => return own,
            (Ok(own), [only]) => format!("must evaluate to {only} but got {own}"),
            (Ok(own), several) => format!("must evaluate to one of [{}] but got {own}", several.join(" ")),
            (Err(why), _) => why,
        };
        causes.invalid(place.field(field), &one.into(), &why);
        Type::DYN
    }
}

/// Conditions under which a policy or a webhook is asked at all.
pub(super) fn conditions(of: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (all, declared, mut seen) = (items(of, "/matchConditions"), Declared::by(of).without("variables"), Seen::new());
    if all.len() > CONDITIONS_MAX {
        causes.too_many(place.field("matchConditions"), all.len(), CONDITIONS_MAX);
    }
    for (index, condition) in all.iter().enumerate() {
        let (name, place) = (text(condition, "/name"), place.item("matchConditions", index));
        declared.expression(condition, ("expression", ""), &["bool"], &place, causes);
        if name.is_empty() {
            causes.required(place.field("name"), "");
        } else if seen.again(name) {
            causes.duplicate(place.field("name"), name);
        } else {
            causes.invalid_text(place.field("name"), name, names::qualified_name(name));
        }
    }
}

/// The kind of a policy's settings.
fn param_kind(reference: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (version, kind) = (text(reference, "/apiVersion"), text(reference, "/kind"));
    let at_version = place.field("apiVersion");
    match version.split_once('/').unwrap_or(("", version)) {
        _ if version.is_empty() => {}
        (_, number) if number.contains('/') => {
            causes.invalid(at_version, &version.into(), &format!("unexpected GroupVersion string: {version}"));
        }
        (group, number) => {
            if !group.is_empty() {
                causes.invalid_text(at_version, group, names::dns1123_subdomain(group));
            }
            match number {
                "" => causes.invalid(at_version, &version.into(), "version must be specified"),
                number => causes.invalid_text(at_version, number, names::dns1035_label(number)),
            }
        }
    }
    if !kind.is_empty() {
        causes.invalid_text(place.field("kind"), kind, crate::custom::kind_name(kind));
    }
}

/// What is deleted can't be changed.
fn operations(spec: &Value, field: &str, place: &Place<'_>, causes: &mut Causes) {
    const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
    let all = items(&spec[field], "/resourceRules").iter().flat_map(|rule| items(rule, "/operations"));
    for other in all.filter_map(Value::as_str).filter(|operation| !OPERATIONS.contains(operation)) {
        causes.unsupported(format_args!("{place}.{field}.resourceRules.operations"), other, OPERATIONS);
    }
}

/// What a policy makes of objects.
fn mutations(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut declared = common(spec, place, causes);
    declared.0.push((check::PATCHES.0.to_owned(), check::PATCHES.1));
    operations(spec, "matchConstraints", place, causes);
    for (index, mutation) in items(spec, "/mutations").iter().enumerate() {
        let (kind, place) = (text(mutation, "/patchType"), place.item("mutations", index));
        let (way, ty, other) = match kind {
            "ApplyConfiguration" => ("applyConfiguration", "Object", "jsonPatch"),
            "JSONPatch" => ("jsonPatch", "list", "applyConfiguration"),
            _ => continue,
        };
        if mutation.get(other).is_some() {
            let why = format!("must not be specified when patchType is {kind}");
            causes.invalid(place.field(other), &format!("{{{other}}}").into(), &why);
        }
        match mutation.get(way) {
            Some(how) => _ = declared.expression(how, ("expression", ""), &[ty], &place.field(way), causes),
            None => causes.required(place.field(way), &format!("must be specified when patchType is {kind}")),
        }
    }
}

/// What policies of both kinds have.
fn common(spec: &Value, place: &Place<'_>, causes: &mut Causes) -> Declared {
    if spec.get("matchConstraints").is_some_and(|constraints| items(constraints, "/resourceRules").is_empty()) {
        causes.required(place.field("matchConstraints").field("resourceRules"), "");
    }
    conditions(spec, place, causes);
    variables(spec, place, causes)
}

/// Each may speak of those before it.
fn variables(spec: &Value, place: &Place<'_>, causes: &mut Causes) -> Declared {
    let mut declared = Declared::by(spec);
    for (index, variable) in items(spec, "/variables").iter().enumerate() {
        let (name, place) = (text(variable, "/name"), place.item("variables", index));
        let is_name = |name: &str| {
            name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                && !name.starts_with(|c: char| c.is_ascii_digit())
                && !RESERVED.split(' ').any(|word| word == name)
        };
        if name.trim().is_empty() {
            causes.required(place.field("name"), "name is not specified");
        } else if !is_name(name) {
            causes.invalid(place.field("name"), &name.into(), "must be a valid CEL identifier");
        }
        let ty = declared.expression(variable, NOT_SPECIFIED, &[], &place, causes);
        declared.0.push((format!("variables.{name}"), ty));
    }
    declared
}

fn policy(policy: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (name, spec, place) = (text(policy, "/metadata/name"), &policy["spec"], &place.field("spec"));
    let declared = common(spec, place, causes);
    let (validations, annotations) = (items(spec, "/validations"), items(spec, "/auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        for field in ["validations", "auditAnnotations"] {
            causes.required(place.field(field), "validations or auditAnnotations must contain at least one item");
        }
    }
    let of_messages = declared.without("authorizer");
    for (index, validation) in validations.iter().enumerate() {
        let place = place.item("validations", index);
        declared.expression(validation, NOT_SPECIFIED, &["bool"], &place, causes);
        for (field, said) in ["message", "messageExpression"].map(|field| (field, &validation[field])) {
            match said.as_str().filter(|said| !said.is_empty()).map(str::trim) {
                Some("") => causes.invalid(place.field(field), said, "must be non-empty if specified"),
                Some(_) if field != "message" => {
                    _ = of_messages.expression(validation, (field, ""), &["string"], &place, causes)
                }
                Some(lines) if lines.contains(['\n', '\r']) => {
                    causes.invalid(place.field(field), said, "must not contain line breaks")
                }
                _ => {}
            }
        }
        if let Some(reason) = validation["reason"].as_str().filter(|reason| !REASONS.contains(reason)) {
            causes.unsupported(place.field("reason"), reason, &REASONS);
        }
    }
    audited(annotations, name, &declared, place, causes);
}

/// What a policy notes in the audit log, each under its own name and a key.
fn audited(annotations: &[Value], policy: &str, declared: &Declared, place: &Place<'_>, causes: &mut Causes) {
    if annotations.len() > ANNOTATIONS_MAX {
        let why = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        return causes.invalid(place.field("auditAnnotations"), &annotations.into(), &why);
    }
    let mut seen = Seen::new();
    for (index, annotation) in annotations.iter().enumerate() {
        let (key, place) = (text(annotation, "/key"), place.item("auditAnnotations", index));
        if seen.again(key) {
            causes.duplicate(place.field("key"), key);
        }
        let key = format!("{policy}/{key}");
        causes.invalid_text(place.field("key"), &key, names::qualified_name(&key));
        if text(annotation, "/valueExpression").trim().len() > ANNOTATION_BYTES_MAX {
            let why = format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length");
            causes.required(place.field("valueExpression"), &why);
        } else {
            let told = ("valueExpression", "valueExpression is not specified");
            declared.expression(annotation, told, &["string", "null_type"], &place, causes);
        }
    }
}

fn binding(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (actions, mut seen) = (items(spec, "/validationActions"), Seen::new());
    for (index, action) in actions.iter().enumerate().filter(|(_, action)| seen.again(*action)) {
        causes.duplicate(place.item("validationActions", index), action.clone());
    }
    let has = |name: &str| actions.iter().any(|action| action == name);
    if has("Deny") && has("Warn") {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        causes.invalid(place.field("validationActions"), &spec["validationActions"], why);
    }
}

fn parameters(reference: &Value, place: &Place<'_>, causes: &mut Causes) {
    match (!text(reference, "/name").is_empty(), reference.get("selector").is_some()) {
        (false, false) => causes.required(place, "one of name or selector must be specified"),
        (true, true) => {
            for field in ["name", "selector"] {
                causes.forbidden(place.field(field), "name and selector are mutually exclusive");
            }
        }
        _ => {}
    }
}
