//! RuntimeClass: what a pod's runtime takes for itself, and on which nodes it is.
//!
//! Source: `plugin/pkg/admission/runtimeclass`, `staging/…/component-helpers/node/util/runtimeclass`.

use api::equality::alike_as;
use api::schema::{Element, Shape};
use api::status::Status;
use serde_json::Value;

use super::tolerations;
use crate::meta;

/// Where a pod has its overhead, and a class.
const OWN: &str = "/spec/overhead";
const FIXED: &str = "/overhead/podFixed";

fn amounts<'a>(of: &'a Value, path: &str) -> Option<&'a Value> {
    meta::at(of, path).filter(|amounts| amounts.as_object().is_some_and(|amounts| !amounts.is_empty()))
}

fn refused(pod: &Value, why: &str) -> Status {
    Status::forbidden("", "pods", meta::called(pod), &format!("pod rejected: {why}"))
}

/// Adds to a new pod what its RuntimeClass says.
///
/// # Errors
/// 403 if there is no such class, or the pod contradicts it.
pub fn admit(pod: &mut Value, class: Option<&Value>) -> Result<(), Status> {
    if let Some(fixed) = class.and_then(|class| amounts(class, FIXED))
        && amounts(pod, OWN).is_none_or(|own| alike_as(Shape::Map(Element::Quantity), own, fixed))
    {
        pod["spec"]["overhead"] = fixed.clone();
    }
    // An overhead that no class has fixed is left to `check`: a webhook may yet give the pod a class that has.
    check_class(pod, class)?;
    let Some(class) = class else { return Ok(()) };
    for (key, value) in meta::string_map(class, "/scheduling/nodeSelector") {
        let held = pod["spec"]["nodeSelector"][key].as_str();
        if let Some(held) = held.filter(|held| *held != value) {
            let why = format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {held}"
            );
            return Err(Status::forbidden("", "pods", meta::called(pod), &why));
        }
        pod["spec"]["nodeSelector"][key] = value.into();
    }
    if class.get("scheduling").is_some() {
        tolerations::merge(pod, meta::items(class, "/scheduling/tolerations"));
    }
    Ok(())
}

/// Holds a new pod against its class.
///
/// # Errors
/// 403 if there is no such class, or the overhead isn't the class's.
pub fn check(pod: &Value, class: Option<&Value>) -> Result<(), Status> {
    check_class(pod, class)?;
    if amounts(pod, OWN).is_some() && class.and_then(|class| amounts(class, FIXED)).is_none() {
        return Err(refused(pod, "Pod Overhead set without corresponding RuntimeClass defined Overhead"));
    }
    Ok(())
}

fn check_class(pod: &Value, class: Option<&Value>) -> Result<(), Status> {
    let name = meta::text(pod, "/spec/runtimeClassName");
    if class.is_none() && !name.is_empty() {
        return Err(refused(pod, &format!("RuntimeClass {name:?} not found")));
    }
    match (amounts(pod, OWN), class.and_then(|class| amounts(class, FIXED))) {
        (_, None) => Ok(()),
        (Some(own), Some(fixed)) if alike_as(Shape::Map(Element::Quantity), own, fixed) => Ok(()),
        (_, Some(_)) => Err(refused(pod, "Pod's Overhead doesn't match RuntimeClass's defined Overhead")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_gets_what_its_runtime_needs() {
        let toleration = json!({"key": "sandbox", "operator": "Exists"});
        let class = json!({"metadata": {"name": "vm"}, "overhead": {"podFixed": {"memory": "100Mi"}},
            "scheduling": {"nodeSelector": {"vm": "yes"}, "tolerations": [toleration]}});
        let mut pod = json!({"spec": {"runtimeClassName": "vm"}});
        admit(&mut pod, Some(&class)).expect("admitted");
        let wanted = json!({"runtimeClassName": "vm", "overhead": {"memory": "100Mi"}, "nodeSelector": {"vm": "yes"},
            "tolerations": [toleration]});
        assert_eq!(pod["spec"], wanted);
        let once = pod.clone();
        admit(&mut pod, Some(&class)).expect("admitted again");
        assert_eq!(pod, once);

        let refusal = |mut pod: Value, class: Option<&Value>| {
            let judged = admit(&mut pod, class).and_then(|()| check(&pod, class));
            judged.expect_err("refused").to_json()["message"].as_str().unwrap_or("").to_owned()
        };
        let elsewhere = json!({"spec": {"runtimeClassName": "vm", "nodeSelector": {"vm": "no"}}});
        assert!(refusal(elsewhere, Some(&class)).contains("pod.spec.nodeSelector[vm] = no"));
        let without = json!({"spec": {"overhead": {"memory": "1Mi"}}});
        assert!(refusal(without, None).contains("without corresponding RuntimeClass"));
        assert!(refusal(json!({"spec": {"runtimeClassName": "x"}}), None).contains("RuntimeClass \"x\" not found"));
    }
}
