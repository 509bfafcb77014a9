//! LimitRanger: what a namespace's LimitRanges give to containers that ask for nothing, and what they refuse.
//!
//! Source: `plugin/pkg/admission/limitranger/admission.go`.

use api::quantity::Quantity;
use api::resources::Resource;
use api::status::{Status, aggregate};
use api::usage::{Amounts, amounts, of_pod};
use serde_json::{Value, json};

use crate::meta;

/// Of all annotations of an object, in bytes.
const ANNOTATIONS_MAX: usize = 256 << 10;
/// Faults that are told: they may be as many as containers times bounds.
const FAULTS_MAX: usize = 100;

/// Gives containers the requests and limits that they don't name. The pod's own defaults were applied before.
pub fn fill<'a>(pod: &mut Value, ranges: impl Iterator<Item = &'a Value>) {
    let (items, mut told) = (ranges.flat_map(|range| meta::items(range, "/spec/limits")), String::new());
    for item in items.filter(|item| item["type"] == "Container") {
        for (list, what) in [("containers", "container"), ("initContainers", "init container")] {
            for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                // Its annotation has made the pod invalid already.
                if told.len() > ANNOTATIONS_MAX {
                    break;
                }
                for (side, from) in [("request", "/defaultRequest"), ("limit", "/default")] {
                    let given = fill_side(container, &format!("{side}s"), meta::string_map(item, from)).join(", ");
                    if !given.is_empty() {
                        told += &format!("; {given} {side} for {what} {}", meta::text(container, "/name"));
                    }
                }
            }
        }
    }
    if let Some(told) = told.strip_prefix("; ") {
        pod["metadata"]["annotations"]["kubernetes.io/limit-ranger"] = format!("LimitRanger plugin set: {told}").into();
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
/// 403 that names the limits that are not kept, each once.
pub fn check<'a>(resource: &Resource, object: &Value, ranges: impl Iterator<Item = &'a Value>) -> Result<(), Status> {
    let mut faults = Vec::new();
    for item in ranges.flat_map(|range| meta::items(range, "/spec/limits")) {
        match (meta::text(item, "/type"), resource.name) {
            ("Container", "pods") => {
                let lists = ["/spec/containers", "/spec/initContainers"].into_iter();
                for container in lists.flat_map(|list| meta::items(object, list)) {
                    if faults.len() == FAULTS_MAX {
                        break;
                    }
                    let (requests, limits) =
                        (amounts(container, "/resources/requests"), amounts(container, "/resources/limits"));
                    within(item, "Container", &requests, &limits, &mut faults);
                }
            }
            ("Pod", "pods") => {
                // What its runtime takes isn't its author's to choose.
                let mut own = json!({"spec": object["spec"]});
                meta::take(&mut own, "/spec/overhead");
                within(item, "Pod", &of_pod(&own, "requests"), &of_pod(&own, "limits"), &mut faults);
            }
            ("PersistentVolumeClaim", "persistentvolumeclaims") => {
                let requests = amounts(object, "/spec/resources/requests");
                within(item, "PersistentVolumeClaim", &requests, &requests, &mut faults);
            }
            _ => {}
        }
    }
    if faults.is_empty() {
        return Ok(());
    }
    Err(Status::forbidden(resource.group, resource.name, meta::name(object), &aggregate(&faults)))
}

fn within(item: &Value, kind: &str, requests: &Amounts, limits: &Amounts, faults: &mut Vec<String>) {
    let mut tell = |fault: String| {
        if faults.len() < FAULTS_MAX && !faults.contains(&fault) {
            faults.push(fault);
        }
    };
    // Of a pod both count: a container without a limit adds to its request alone.
    let sides = |name: &String| [("request", requests.get(name).copied()), ("limit", limits.get(name).copied())];
    for (name, least) in amounts(item, "/min") {
        if let Some(fault) = breach(sides(&name), |asked| asked < least) {
            tell(format!("minimum {name} usage per {kind} is {least}{fault}"));
        }
    }
    for (name, most) in amounts(item, "/max") {
        let [request, limit] = sides(&name);
        let sides = if kind == "PersistentVolumeClaim" { [request, limit] } else { [limit, request] };
        if let Some(fault) = breach(sides, |asked| asked > most) {
            tell(format!("maximum {name} usage per {kind} is {most}{fault}"));
        }
    }
    for (name, most) in amounts(item, "/maxLimitRequestRatio").into_iter().filter(|_| kind != "PersistentVolumeClaim") {
        let both = [requests, limits].map(|side| side.get(&name).copied().unwrap_or(Quantity::ZERO));
        let fit_in_millis = both.iter().all(|amount| amount.value() <= i64::MAX / 1000);
        let why = match both.map(|amount| if fit_in_millis { amount.milli_value() } else { amount.value() }) {
            [0, _] => "no request is specified or request is 0".to_owned(),
            [_, 0] => "no limit is specified or limit is 0".to_owned(),
            [request, limit] if limit as f64 * 1000.0 <= request as f64 * most.milli_value() as f64 => continue,
            [request, limit] => format!("provided ratio is {:.6}", limit as f64 / request as f64),
        };
        tell(format!("{name} max limit to request ratio per {kind} is {most}, but {why}"));
    }
}

/// How the sentence ends that tells of a bound which isn't kept. The first side must be given.
fn breach(sides: [(&str, Option<Quantity>); 2], is_beyond: impl Fn(Quantity) -> bool) -> Option<String> {
    if let (side, None) = sides[0] {
        return Some(format!(".  No {side} is specified"));
    }
    let beyond = |(side, asked): (&str, Option<Quantity>)| {
        asked.filter(|asked| is_beyond(*asked)).map(|asked| format!(", but {side} is {asked}"))
    };
    sides.into_iter().find_map(beyond)
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn neither_a_refusal_nor_a_pod_grows_as_containers_times_bounds() {
        let many: serde_json::Map<_, _> = (0..1000).map(|n| (format!("a.io/{n}"), json!("1"))).collect();
        let ranges = [range(json!({"type": "Container", "default": many, "maxLimitRequestRatio": many}))];
        let mut pod = json!({"spec": {"containers": vec![json!({"name": "c"}); 600]}});
        let refusal = check(pods(), &pod, ranges.iter()).expect_err("refused").to_string();
        assert_eq!(refusal.matches("max limit to request ratio").count(), FAULTS_MAX);
        fill(&mut pod, ranges.iter());
        assert!((ANNOTATIONS_MAX..4 * ANNOTATIONS_MAX).contains(&pod.to_string().len()));
    }
}
