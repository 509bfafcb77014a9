//! Priority: a pod's number comes from its PriorityClass.
//!
//! Source: `plugin/pkg/admission/priority/admission.go`.

use api::status::Status;
use serde_json::Value;

use crate::meta;

/// Classes that are there without being stored; bootstrapping stores them as well.
pub(crate) const SYSTEM: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

fn number(class: &Value) -> i64 {
    class.get("value").and_then(Value::as_i64).unwrap_or(0)
}

/// Sets a pod's priority and whether it may evict others. `classes` are all there are.
///
/// # Errors
/// 403 for a class that isn't there, or a number of the pod's own that isn't its class's.
pub fn admit<'a>(pod: &mut Value, classes: impl Iterator<Item = &'a Value> + Clone) -> Result<(), Status> {
    let refuse = |pod: &Value, why: &str| Err(Status::forbidden("", "pods", meta::called(pod), why));
    let wanted = meta::text(pod, "/spec/priorityClassName").to_owned();
    let class = if wanted.is_empty() {
        // Of several defaults the lowest counts.
        classes.filter(|class| class.get("globalDefault") == Some(&Value::Bool(true))).min_by_key(|class| number(class))
    } else {
        classes.clone().find(|class| meta::name(class) == wanted)
    };
    let system = SYSTEM.iter().find(|(name, _)| *name == wanted);
    let value = match (class, system) {
        (Some(class), _) => number(class),
        (None, Some((_, value))) => *value,
        (None, None) if wanted.is_empty() => 0,
        (None, None) => return refuse(pod, &format!("no PriorityClass with name {wanted} was found")),
    };
    let own = meta::at(pod, "/spec/priority").and_then(Value::as_i64);
    if own.is_some_and(|own| own != value) {
        let why = format!(
            "the integer value of priority ({}) must not be provided in pod spec; priority admission controller computed {value} from the given PriorityClass name",
            own.unwrap_or(0)
        );
        return refuse(pod, &why);
    }
    let policy = class.map(|class| meta::text(class, "/preemptionPolicy")).filter(|policy| !policy.is_empty());
    let policy = policy.unwrap_or("PreemptLowerPriority").to_owned();
    if let Some(asked) =
        meta::at(pod, "/spec/preemptionPolicy").and_then(Value::as_str).filter(|asked| *asked != policy)
    {
        let why = format!(
            "the string value of PreemptionPolicy ({asked}) must not be provided in pod spec; priority admission controller computed {policy} from the given PriorityClass name"
        );
        return refuse(pod, &why);
    }
    if let (true, Some(class)) = (wanted.is_empty(), class) {
        pod["spec"]["priorityClassName"] = meta::name(class).into();
    }
    pod["spec"]["priority"] = value.into();
    pod["spec"]["preemptionPolicy"] = policy.into();
    Ok(())
}

/// Refuses a second class that pods have by default, and the deletion of one of the system's (`new` is null then).
///
/// # Errors
/// 403.
pub fn check_class<'a>(name: &str, new: &Value, mut classes: impl Iterator<Item = &'a Value>) -> Result<(), Status> {
    let why = match classes.find(|class| class["globalDefault"] == true && meta::name(class) != name) {
        Some(other) if new["globalDefault"] == true => {
            format!("PriorityClass {} is already marked as default. Only one default can exist", meta::name(other))
        }
        _ if new.is_null() && SYSTEM.iter().any(|(system, _)| *system == name) => {
            "this is a system priority class and cannot be deleted".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Status::forbidden("scheduling.k8s.io", "priorityclasses", name, &why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn classes() -> [Value; 3] {
        let class = |name: &str, value: i64, default: bool| json!({"metadata": {"name": name}, "value": value, "globalDefault": default});
        let mut gentle = class("gentle", 5, false);
        gentle["preemptionPolicy"] = "Never".into();
        [class("high", 100, false), gentle, class("usual", 7, true)]
    }

    fn admitted(spec: Value, classes: &[Value]) -> Result<Value, Status> {
        let mut pod = json!({"metadata": {"name": "p"}, "spec": spec});
        admit(&mut pod, classes.iter())?;
        Ok(pod["spec"].take())
    }

    #[test]
    fn the_class_says_the_number() {
        let classes = classes();
        let high = admitted(json!({"priorityClassName": "high"}), &classes).expect("a class");
        assert_eq!((&high["priority"], &high["preemptionPolicy"]), (&json!(100), &json!("PreemptLowerPriority")));
        let gentle = admitted(json!({"priorityClassName": "gentle"}), &classes).expect("a class");
        assert_eq!(gentle["preemptionPolicy"], "Never");
        let silent = admitted(json!({}), &classes).expect("the default");
        assert_eq!((&silent["priority"], &silent["priorityClassName"]), (&json!(7), &json!("usual")));
        assert_eq!(admitted(json!({}), &[]).expect("none")["priority"], 0);
        let system = admitted(json!({"priorityClassName": "system-node-critical"}), &[]).expect("always there");
        assert_eq!(system["priority"], 2_000_001_000);
    }

    #[test]
    fn a_number_of_ones_own_is_refused() {
        let classes = classes();
        assert!(admitted(json!({"priorityClassName": "nothing"}), &classes).is_err());
        assert!(admitted(json!({"priorityClassName": "high", "priority": 100}), &classes).is_ok());
        let refused = admitted(json!({"priority": 1000}), &classes).expect_err("not the class's");
        assert!(refused.to_string().contains("must not be provided in pod spec"), "{refused}");
        assert!(
            admitted(json!({"priorityClassName": "gentle", "preemptionPolicy": "PreemptLowerPriority"}), &classes)
                .is_err()
        );
    }
}
