//! Expressions in CEL about a write: conditions of webhooks, and what policies demand.
//!
//! Source: apiserver `pkg/admission/plugin/cel`.

use expressions::{Scope, Val};
use serde_json::Value;

use super::act::Act;
use super::authorizer;
use crate::meta;

/// Of all `matchConditions` of one webhook or policy.
const CONDITIONS_COST_MAX: usize = 2_500_000;

/// Why an expression has no value, or what it made is of no use.
pub(super) struct Fault {
    pub(super) why: String,
    /// It has reached a bound that Kubernetes doesn't have.
    pub(super) is_excess: bool,
}

impl Fault {
    /// The `error` of an expression that has just been run.
    pub(super) fn of(scope: &Scope<'_>, expression: &str, error: &str) -> Self {
        Self { why: format!("expression '{expression}' resulted in error: {error}"), is_excess: scope.is_overworked() }
    }

    /// Whether a webhook, or a policy's `spec`, lets the write pass. Never for a bound of ours: an author could pad his object to reach it.
    pub(super) fn is_ignored_by(&self, judge: &Value) -> bool {
        !self.is_excess && judge["failurePolicy"] == "Ignore"
    }
}

impl From<String> for Fault {
    fn from(why: String) -> Self {
        Self { why, is_excess: false }
    }
}

/// What expressions can name: the write, its [`Act::to_json`], and a policy's parameters, which are null if it has none.
pub(super) fn scope<'a>(act: &Act<'a>, request: &'a Value, params: &'a Value) -> Scope<'a> {
    let mut scope = Scope::default();
    for (name, value) in [
        ("object", act.new),
        ("oldObject", act.old),
        ("request", request),
        ("params", params),
        ("namespaceObject", act.namespace_object),
    ] {
        scope.set(name, Ok(Val::of(value, &Value::Null)));
    }
    authorizer::add(&mut scope, act);
    scope
}

/// Adds a policy's variables, each of which may name earlier ones.
pub(super) fn define<'a>(scope: &mut Scope<'a>, policy: &'a Value) {
    for variable in meta::items(policy, "/spec/variables") {
        scope.define(meta::text(variable, "/name"), meta::text(variable, "/expression"));
    }
}

/// Whether all `matchConditions` hold; what can't be said is an error unless another condition doesn't hold.
/// Source: `pkg/admission/plugin/webhook/matchconditions/matcher.go`.
pub(super) fn meets(of: &Value, act: &Act<'_>, params: &Value) -> Result<bool, Fault> {
    let conditions = meta::items(of, "/matchConditions");
    if conditions.is_empty() {
        return Ok(true);
    }
    let request = act.to_json();
    let (mut scope, mut verdict) = (scope(act, &request, params), Ok(true));
    scope.allow(CONDITIONS_COST_MAX);
    for expression in conditions.iter().map(|condition| meta::text(condition, "/expression")) {
        match scope.holds(expression) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => verdict = Err(Fault::of(&scope, expression, &error)),
        }
    }
    verdict
}
