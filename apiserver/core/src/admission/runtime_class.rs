//! RuntimeClass: what a pod's runtime takes for itself, and on which nodes it is.
//!
//! Source: `plugin/pkg/admission/runtimeclass`, `staging/…/component-helpers/node/util/runtimeclass`.

use api::equality::alike_as;
use api::schema::{Element, Shape};
use api::status::Status;
use serde_json::Value;

use super::append;
use crate::meta;

/// Where a pod has its overhead, and a class.
const OWN: &str = "/spec/overhead";
const FIXED: &str = "/overhead/podFixed";
/// Tolerations that are each held against all others. A pod with more keeps its needless ones.
const COMPARED_MAX: usize = 128;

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
    let is_new = |wanted: &&Value| !meta::items(pod, "/spec/tolerations").iter().any(|own| covers(own, wanted));
    let wanted = meta::items(class, "/scheduling/tolerations").iter().filter(is_new).cloned().collect();
    append(&mut pod["spec"], "tolerations", wanted);
    if let Some(Value::Array(all)) = pod["spec"].get_mut("tolerations")
        && class.get("scheduling").is_some()
        && all.len() <= COMPARED_MAX
    {
        *all = needed(all);
    }
    Ok(())
}

/// The tolerations that no other covers, and the first of those that are the same. Source: `pkg/util/tolerations` MergeTolerations.
fn needed(all: &[Value]) -> Vec<Value> {
    let mut kept: Vec<Value> = Vec::new();
    for (index, one) in all.iter().enumerate() {
        let later = all.iter().skip(index).filter(|other| *other != one);
        if !kept.iter().chain(later).any(|other| covers(other, one)) {
            kept.push(one.clone());
        }
    }
    kept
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

/// Whether one toleration makes another needless. Source: `pkg/util/tolerations` isSuperset.
fn covers(wide: &Value, narrow: &Value) -> bool {
    let is_same = |field| meta::text(wide, field) == meta::text(narrow, field);
    let is_same_or_any = |field| is_same(field) || meta::text(wide, field).is_empty();
    let seconds = |of: &Value| of["tolerationSeconds"].as_i64().unwrap_or(i64::MAX);
    let takes_value = wide["operator"] == "Exists" || narrow["operator"] == "Equal" && is_same("/value");
    wide == narrow
        || is_same_or_any("/key") && is_same_or_any("/effect") && takes_value && seconds(wide) >= seconds(narrow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tolerations_are_held_against_each_other_only_while_they_are_few() {
        let left_of = |count| {
            let mut pod = json!({"spec": {"tolerations": vec![json!({"operator": "Exists"}); count]}});
            admit(&mut pod, Some(&json!({"scheduling": {}}))).expect("admitted");
            meta::items(&pod, "/spec/tolerations").len()
        };
        assert_eq!([128, 129].map(left_of), [1, 129]);
    }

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
