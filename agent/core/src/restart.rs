//! Whether a container that ended is started again: by its own rules, then its own policy, then its pod's.
//!
//! Source: KEP-5307; kubelet `container/helpers.go` (`ShouldContainerBeRestarted`).

use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, PodSpec};

const ALL: &str = "RestartAllContainers";
/// The exit code of what SIGKILL has ended.
pub(crate) const KILLED: i32 = 137;

/// Whether it is one of the pod's init containers, sidecars included.
pub(crate) fn is_init(pod: &PodSpec, container: &Container) -> bool {
    pod.init_containers.iter().flatten().any(|one| one.name == container.name)
}

/// Whether an init container runs beside the others, and is started again whenever it ends.
pub(crate) fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Whether a container of the pod that ended with this code is to be started again.
pub(crate) fn restarts(pod: &PodSpec, container: &Container, exit_code: i32) -> bool {
    let by = |policy: &str, always: bool| match policy {
        "Never" => false,
        "OnFailure" => exit_code != 0,
        _ => always,
    };
    if let Some(own) = &container.restart_policy {
        return container.restart_policy_rules.iter().flatten().any(|rule| fits(rule, exit_code)) || by(own, true);
    }
    // One that came to its end lets the others begin.
    by(pod.restart_policy.as_deref().unwrap_or("Always"), !is_init(pod, container) || exit_code != 0)
}

/// Whether the first rule that fits an exit has all containers of the pod begin anew (KEP-5532).
pub(crate) fn restarts_all(container: &Container, exit_code: i32) -> bool {
    container
        .restart_policy_rules
        .iter()
        .flatten()
        .find(|rule| fits(rule, exit_code))
        .is_some_and(|rule| rule.action == ALL)
}

/// Whether any exit could.
pub(crate) fn may_restart_all(pod: &PodSpec) -> bool {
    let all = pod.init_containers.iter().flatten().chain(&pod.containers);
    all.flat_map(|one| one.restart_policy_rules.iter().flatten()).any(|rule| rule.action == ALL)
}

fn fits(rule: &ContainerRestartRule, exit_code: i32) -> bool {
    let Some(codes) = &rule.exit_codes else { return false };
    let is_listed = codes.values.iter().flatten().any(|code| *code == exit_code);
    match codes.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn restarted(pod: &str, container: Value, codes: [i32; 3]) -> [bool; 3] {
        let spec = json!({"restartPolicy": pod, "containers": [container]});
        let spec: PodSpec = serde_json::from_value(spec).expect("a spec");
        codes.map(|code| restarts(&spec, &spec.containers[0], code))
    }

    #[test]
    fn a_container_may_know_better_than_its_pod() {
        let codes = [0, 1, 42];
        assert_eq!(restarted("Always", json!({"name": "a"}), codes), [true; 3]);
        assert_eq!(restarted("OnFailure", json!({"name": "a"}), codes), [false, true, true]);
        assert_eq!(restarted("Always", json!({"name": "a", "restartPolicy": "Never"}), codes), [false; 3]);
        assert_eq!(restarted("Never", json!({"name": "a", "restartPolicy": "OnFailure"}), codes), [false, true, true]);
        let rule = |operator: &str| json!([{"action": "Restart", "exitCodes": {"operator": operator, "values": [42]}}]);
        let own = |operator: &str| json!({"name": "a", "restartPolicy": "Never", "restartPolicyRules": rule(operator)});
        assert_eq!(restarted("Always", own("In"), codes), [false, false, true]);
        assert_eq!(restarted("Never", own("NotIn"), codes), [true, true, false]);
    }

    #[test]
    fn an_init_container_that_succeeded_is_through() {
        let spec = |own: Value| -> PodSpec {
            serde_json::from_value(json!({"initContainers": [own], "containers": []})).expect("a spec")
        };
        let codes =
            |spec: PodSpec| [0, 1].map(|code| restarts(&spec, &spec.init_containers.as_ref().expect("one")[0], code));
        assert_eq!(codes(spec(json!({"name": "i"}))), [false, true]);
        assert_eq!(codes(spec(json!({"name": "i", "restartPolicy": "Always"}))), [true, true], "a sidecar");
        assert_eq!(codes(spec(json!({"name": "i", "restartPolicy": "Never"}))), [false, false]);
    }
}
