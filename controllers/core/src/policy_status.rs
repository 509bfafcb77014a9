//! A ValidatingAdmissionPolicy's status: which of its expressions don't fit the kinds that it is for.
//!
//! To the API `object` may be anything, so a misspelt field would show only when a write is refused for it, or let by. Warnings
//! change nothing of what a policy does.
//! Source: KEP-3488, "Type checking"; `pkg/controller/validatingadmissionpolicystatus`.

mod schemas;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use api::gvk::split_api_version;
use api::resources;
use expressions::{Type, check};
use k8s_openapi::api::admissionregistration::v1::{
    ExpressionWarning, TypeChecking, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use serde_json::Value;

use crate::write::{Write, json};

/// Kinds that a policy is held against, as in Kubernetes.
const KINDS_MAX: usize = 10;

/// Whether a policy has changed since it was last checked. That the definitions of its kinds change doesn't count.
#[must_use]
pub fn is_unchecked(policy: &ValidatingAdmissionPolicy) -> bool {
    policy.metadata.generation > policy.status.as_ref().and_then(|status| status.observed_generation)
}

/// Whether a policy names a kind that isn't built in.
#[must_use]
pub fn needs_definitions(policy: &ValidatingAdmissionPolicy) -> bool {
    policy.spec.iter().any(|spec| {
        resources_of(spec).any(|(group, version, plural)| resources::find(group, version, plural).is_none())
            || param_kind(spec).is_some_and(|(group, version, kind)| resources::by_kind(group, version, kind).is_none())
    })
}

/// Whether a policy judges a kind, or takes its parameters from it, in whichever version.
#[must_use]
pub fn names(policy: &ValidatingAdmissionPolicy, group: &str, plural: &str, kind: &str) -> bool {
    policy.spec.iter().any(|spec| {
        let mut rules = spec.match_constraints.iter().flat_map(|all| all.resource_rules.iter().flatten());
        let has = |all: &Option<Vec<String>>, name: &str| all.iter().flatten().any(|one| one == name);
        rules.any(|rule| has(&rule.api_groups, group) && has(&rule.resources, plural))
            || param_kind(spec).is_some_and(|named| (named.0, named.2) == (group, kind))
    })
}

/// Checks a policy against its kinds. Those that neither are built in nor have one of the `definitions` are passed over.
#[must_use]
pub fn reconcile(policy: &ValidatingAdmissionPolicy, definitions: &[Value]) -> Option<Write> {
    let warnings = warnings(policy.spec.as_ref().filter(|_| is_unchecked(policy))?, definitions);
    let mut checked = policy.clone();
    let status = checked.status.get_or_insert_default();
    status.observed_generation = policy.metadata.generation;
    status.type_checking = Some(TypeChecking { expression_warnings: Some(warnings).filter(|all| !all.is_empty()) });
    Some(Write::UpdateStatus(json(&checked)))
}

fn warnings(spec: &ValidatingAdmissionPolicySpec, definitions: &[Value]) -> Vec<ExpressionWarning> {
    let kinds = resources_of(spec).filter_map(|resource| schemas::kind_of(resource, definitions));
    let kinds = kinds.collect::<BTreeSet<_>>().into_iter().take(KINDS_MAX);
    let kinds: Vec<_> = kinds.filter_map(|kind| Some((kind, schemas::of(kind, definitions)?))).collect();
    let [params, namespace] = [param_kind(spec), Some(("", "v1", "Namespace"))]
        .map(|kind| kind.and_then(|kind| schemas::of(kind, definitions)).unwrap_or_default());
    let scopes: Vec<_> =
        kinds.iter().map(|(kind, object)| (kind, Scope::of(spec, object, &params, &namespace))).collect();
    let mut warnings = Vec::new();
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        let message = validation.message_expression.as_ref().map(|text| ("messageExpression", text));
        for (field, text) in [("expression", &validation.expression)].into_iter().chain(message) {
            let faults = scopes.iter().filter_map(|((group, version, kind), scope)| {
                let why = scope.check(text).err()?;
                Some(format!("{group}/{version}, Kind={kind}: {}\n", why.trim_start_matches("compilation failed: ")))
            });
            let warning = faults.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() {
                warnings.push(ExpressionWarning { field_ref: format!("spec.validations[{index}].{field}"), warning });
            }
        }
    }
    warnings
}

/// What a policy's expressions may speak of when it judges one kind.
struct Scope<'a>(Vec<(String, Type<'a>)>);

impl<'a> Scope<'a> {
    fn of(spec: &ValidatingAdmissionPolicySpec, object: &'a Value, params: &'a Value, namespace: &'a Value) -> Self {
        let given = [
            ("object", Type::of(object)),
            ("oldObject", Type::of(object)),
            ("params", Type::of(params)),
            ("namespaceObject", Type::of(namespace)),
            ("request", Type::named("Request")),
            ("authorizer", Type::named("Authorizer")),
            ("variables", Type::named("Variables")),
        ];
        let mut scope = Self(given.map(|(name, ty)| (name.to_owned(), ty)).into());
        for variable in spec.variables.iter().flatten() {
            let ty = scope.check(&variable.expression).unwrap_or(Type::DYN);
            scope.0.push((format!("variables.{}", variable.name), ty));
        }
        scope
    }

    fn check(&self, text: &str) -> Result<Type<'a>, String> {
        let variables: Vec<_> = self.0.iter().map(|(name, ty)| (name.as_str(), ty.clone())).collect();
        check::expression(text, &variables).map(|known| known.ty)
    }
}

/// Group, version and plural of what a policy's rules name one by one: wildcards and subresources aren't checked.
fn resources_of(spec: &ValidatingAdmissionPolicySpec) -> impl Iterator<Item = (&str, &str, &str)> {
    fn plain(names: &Option<Vec<String>>) -> impl Iterator<Item = &str> {
        // Each is combined with each: of long lists that would take for ever.
        names.iter().flatten().map(String::as_str).filter(|name| !name.contains(['*', '/'])).take(KINDS_MAX)
    }
    let rules = spec.match_constraints.iter().flat_map(|constraints| constraints.resource_rules.iter().flatten());
    rules.flat_map(|rule| {
        let versions = plain(&rule.api_groups).flat_map(|group| plain(&rule.api_versions).map(move |it| (group, it)));
        versions.flat_map(|(group, version)| plain(&rule.resources).map(move |plural| (group, version, plural)))
    })
}

fn param_kind(spec: &ValidatingAdmissionPolicySpec) -> Option<(&str, &str, &str)> {
    let named = spec.param_kind.as_ref()?;
    let (group, version) = split_api_version(named.api_version.as_deref()?);
    Some((group, version, named.kind.as_deref()?))
}
