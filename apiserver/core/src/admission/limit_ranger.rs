//! LimitRanger: what a namespace's LimitRanges give to containers that ask for nothing, and what they refuse.
//!
//! Source: `plugin/pkg/admission/limitranger/admission.go`.

use api::resources::Resource;
use api::status::Status;
use api::usage::{Amounts, amounts, of_pod};
use serde_json::Value;

use crate::meta;

/// Gives containers the requests and limits that they don't name. The pod's own defaults were applied before.
pub fn fill<'a>(pod: &mut Value, ranges: impl Iterator<Item = &'a Value>) {
    let (items, mut told) = (ranges.flat_map(|range| meta::items(range, "/spec/limits")), Vec::new());
    for item in items.filter(|item| item["type"] == "Container") {
        for (list, what) in [("containers", "container"), ("initContainers", "init container")] {
            for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                for (side, from) in [("request", "/defaultRequest"), ("limit", "/default")] {
                    let given = fill_side(container, &format!("{side}s"), meta::string_map(item, from)).join(", ");
                    told.extend(
                        (!given.is_empty())
                            .then(|| format!("{given} {side} for {what} {}", meta::text(container, "/name"))),
                    );
                }
            }
        }
    }
    if !told.is_empty() {
        pod["metadata"]["annotations"]["kubernetes.io/limit-ranger"] =
            format!("LimitRanger plugin set: {}", told.join("; ")).into();
    }
}

/// Returns the resources that were missing.
fn fill_side<'a>(
    container: &mut Value,
    side: &str,
    defaults: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<&'a str> {
    let mut given = Vec::new();
    for (resource, amount) in defaults {
        let own = &mut container["resources"][side][resource];
        if own.is_null() {
            *own = amount.into();
            given.push(resource);
        }
    }
    given
}

/// Refuses what is beyond a range: containers, the pod as a whole, or a claim's storage.
///
/// # Errors
/// 403 that names every limit that is not kept.
pub fn check<'a>(resource: &Resource, object: &Value, ranges: impl Iterator<Item = &'a Value>) -> Result<(), Status> {
    let mut faults = Vec::new();
    for item in ranges.flat_map(|range| meta::items(range, "/spec/limits")) {
        match (meta::text(item, "/type"), resource.name) {
            ("Container", "pods") => {
                let lists = ["/spec/initContainers", "/spec/containers"].into_iter();
                for container in lists.flat_map(|list| meta::items(object, list)) {
                    let (requests, limits) =
                        (amounts(container, "/resources/requests"), amounts(container, "/resources/limits"));
                    within(item, "Container", &requests, &limits, &mut faults);
                }
            }
            ("Pod", "pods") => {
                within(item, "Pod", &of_pod(object, "requests"), &of_pod(object, "limits"), &mut faults);
            }
            ("PersistentVolumeClaim", "persistentvolumeclaims") => {
                let requests = amounts(object, "/spec/resources/requests");
                within(item, "PersistentVolumeClaim", &requests, &requests, &mut faults);
            }
            _ => {}
        }
    }
    match faults.as_slice() {
        [] => Ok(()),
        [one] => Err(Status::forbidden(resource.group, resource.name, meta::name(object), one)),
        many => {
            let all = format!("[{}]", many.join(", "));
            Err(Status::forbidden(resource.group, resource.name, meta::name(object), &all))
        }
    }
}

fn within(item: &Value, kind: &str, requests: &Amounts, limits: &Amounts, faults: &mut Vec<String>) {
    for (name, least) in amounts(item, "/min") {
        match requests.get(&name).or_else(|| limits.get(&name)) {
            None => faults.push(format!("minimum {name} usage per {kind} is {least}.  No request is specified")),
            Some(asked) if *asked < least => {
                faults.push(format!("minimum {name} usage per {kind} is {least}, but request is {asked}"));
            }
            Some(_) => {}
        }
    }
    for (name, most) in amounts(item, "/max") {
        match limits.get(&name) {
            None => faults.push(format!("maximum {name} usage per {kind} is {most}.  No limit is specified")),
            Some(asked) if *asked > most => {
                let side = if kind == "PersistentVolumeClaim" { "request" } else { "limit" };
                faults.push(format!("maximum {name} usage per {kind} is {most}, but {side} is {asked}"));
            }
            Some(_) => {}
        }
    }
    for (name, most) in amounts(item, "/maxLimitRequestRatio") {
        let why = match [requests, limits].map(|side| side.get(&name).map_or(0, |amount| amount.milli_value())) {
            [0, _] => "no request is specified or request is 0".to_owned(),
            [_, 0] => "no limit is specified or limit is 0".to_owned(),
            [request, limit] if limit as f64 * 1000.0 <= request as f64 * most.milli_value() as f64 => continue,
            [request, limit] => format!("provided ratio is {:.6}", limit as f64 / request as f64),
        };
        faults.push(format!("{name} max limit to request ratio per {kind} is {most}, but {why}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pods() -> &'static Resource {
        api::resources::find("", "v1", "pods").expect("a resource")
    }

    fn range(limits: Value) -> Value {
        json!({"spec": {"limits": [limits]}})
    }

    fn pod(resources: Value) -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    #[test]
    fn a_silent_container_gets_what_the_namespace_gives() {
        let range = range(
            json!({"type": "Container", "default": {"cpu": "1"}, "defaultRequest": {"cpu": "100m", "memory": "1Gi"}}),
        );
        let mut asked = pod(json!({"requests": {"cpu": "200m"}}));
        fill(&mut asked, [&range].into_iter());
        let expected = json!({"requests": {"cpu": "200m", "memory": "1Gi"}, "limits": {"cpu": "1"}});
        assert_eq!(asked["spec"]["containers"][0]["resources"], expected);
    }

    #[test]
    fn what_is_beyond_a_range_is_refused() {
        let check = |resources: Value, limits: Value| {
            let refused = check(pods(), &pod(resources), [&range(limits)].into_iter());
            refused.err().map(|status| status.to_string())
        };
        let most = json!({"type": "Container", "max": {"cpu": "1"}});
        assert_eq!(check(json!({"limits": {"cpu": "1"}}), most.clone()), None);
        let text = r#"pods "p" is forbidden: maximum cpu usage per Container is 1, but limit is 1500m"#;
        assert_eq!(check(json!({"limits": {"cpu": "1500m"}}), most.clone()).as_deref(), Some(text));
        assert!(check(json!({}), most).expect("refused").contains("No limit is specified"));
        let least = json!({"type": "Pod", "min": {"memory": "1Gi"}});
        let text = r#"pods "p" is forbidden: minimum memory usage per Pod is 1Gi, but request is 1Mi"#;
        assert_eq!(check(json!({"requests": {"memory": "1Mi"}}), least).as_deref(), Some(text));
    }
}
