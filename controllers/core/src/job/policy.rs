//! What a Job's policies say: what a failed pod means, and which successes are enough.
//!
//! Source: `pkg/controller/job` (pod_failure_policy.go, success_policy.go).

use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern,
};
use k8s_openapi::api::core::v1::Pod;

use super::indexes::Indexes;

/// What a failed pod means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Meaning {
    /// One failure more.
    Counts,
    /// Nothing: the pod is made again.
    Ignored,
    /// Its index has failed, however often it might be tried again.
    FailsIndex,
    /// The Job has failed, for this reason.
    FailsJob(String),
}

/// The name and exit code of the first container that ended as the rule has it.
fn by_exit_code(pod: &Pod, rule: &PodFailurePolicyOnExitCodesRequirement) -> Option<(String, i32)> {
    let status = pod.status.as_ref()?;
    let all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let named = all.filter(|one| rule.container_name.as_ref().is_none_or(|name| *name == one.name));
    let ended = named.filter_map(|one| Some((one.name.clone(), one.state.as_ref()?.terminated.as_ref()?.exit_code)));
    let is_meant = |code: i32| match rule.operator.as_str() {
        "In" => rule.values.contains(&code),
        "NotIn" => !rule.values.contains(&code),
        _ => false,
    };
    ended.into_iter().find(|(_, code)| *code != 0 && is_meant(*code))
}

fn by_condition<'a>(pod: &'a Pod, patterns: &[PodFailurePolicyOnPodConditionsPattern]) -> Option<&'a str> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let is_meant = |pattern: &PodFailurePolicyOnPodConditionsPattern, ty: &str, status: &str| {
        pattern.type_ == ty && pattern.status.as_deref().unwrap_or("True") == status
    };
    let found = conditions.find(|one| patterns.iter().any(|pattern| is_meant(pattern, &one.type_, &one.status)));
    found.map(|condition| condition.type_.as_str())
}

/// What the pod's failure means: the first rule that fits says so.
pub(super) fn meaning(spec: &JobSpec, pod: &Pod) -> Meaning {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or("");
    let name = pod.metadata.name.as_deref().unwrap_or("");
    for (index, rule) in rules.enumerate() {
        let action = rule.action.as_str();
        let why = if let Some(codes) = &rule.on_exit_codes {
            by_exit_code(pod, codes).map(|(container, code)| {
                format!("Container {container} for pod {namespace}/{name} failed with exit code {code}")
            })
        } else {
            let patterns = rule.on_pod_conditions.as_deref().unwrap_or_default();
            by_condition(pod, patterns).map(|ty| format!("Pod {namespace}/{name} has condition {ty}"))
        };
        let Some(why) = why else { continue };
        return match action {
            "Ignore" => Meaning::Ignored,
            "FailIndex" => Meaning::FailsIndex,
            "FailJob" => Meaning::FailsJob(format!("{why} matching {action} rule at index {index}")),
            _ => Meaning::Counts,
        };
    }
    Meaning::Counts
}

/// Why the successes are enough, if they are by the success policy.
pub(super) fn is_enough(spec: &JobSpec, succeeded: &Indexes) -> Option<String> {
    let rules = spec.success_policy.iter().flat_map(|policy| &policy.rules);
    let completions = spec.completions.unwrap_or(0);
    let fits = |indexes: Option<&str>, count: Option<i32>| match indexes {
        Some(indexes) => {
            let required = Indexes::read(indexes, completions);
            let met = required.common(succeeded);
            required.len() > 0 && met >= count.unwrap_or_else(|| required.len())
        }
        None => count.is_some_and(|count| succeeded.len() >= count),
    };
    let mut fitting =
        rules.enumerate().filter(|(_, rule)| fits(rule.succeeded_indexes.as_deref(), rule.succeeded_count));
    let is_any = succeeded.len() > 0;
    fitting.next().filter(|_| is_any).map(|(index, _)| format!("Matched rules at index {index}"))
}
