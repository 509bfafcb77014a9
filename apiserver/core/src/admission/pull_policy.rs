//! AlwaysPullImages: a node asks the registry at each start, so a pod runs only what its own credentials may pull.
//!
//! Unlike in Kubernetes that holds for a container that is added for debugging too.
//! Source: `plugin/pkg/admission/alwayspullimages`.

use std::collections::BTreeSet;

use api::status::Status;
use serde_json::Value;

use crate::meta;

const LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Makes all of a pod's policies `Always`, if it has an image that it hadn't; `old` is null if it is new.
pub fn admit(old: &Value, pod: &mut Value) {
    for place in lax(old, pod) {
        let Some((parent, field)) = place.rsplit_once('/') else { continue };
        if let Some(Value::Object(parent)) = pod.pointer_mut(parent) {
            parent.insert(field.to_owned(), "Always".into());
        }
    }
}

/// Refuses such a pod if somebody has undone that.
///
/// # Errors
/// 403.
pub fn check(old: &Value, pod: &Value) -> Result<(), Status> {
    let Some(place) = lax(old, pod).into_iter().next() else { return Ok(()) };
    let step = |step: &str| if step.parse::<usize>().is_ok() { format!("[{step}]") } else { format!(".{step}") };
    let (field, policy) = (place.split('/').skip(2).map(step).collect::<String>(), pod.pointer(&place));
    let why =
        format!(r#"spec{field}: Unsupported value: {}: supported values: "Always""#, policy.unwrap_or(&Value::Null));
    Err(Status::forbidden("", "pods", meta::name(pod), &why))
}

/// JSON pointers to the policies that should be `Always`, and aren't.
fn lax(old: &Value, pod: &Value) -> Vec<String> {
    let had: BTreeSet<&str> = containers(old).map(|(.., one)| meta::text(one, "/image")).collect();
    let known: BTreeSet<&str> = containers(old).map(|(.., one)| meta::text(one, "/name")).collect();
    let is_added = |list: &str, one: &Value| list == "ephemeralContainers" && !known.contains(meta::text(one, "/name"));
    // Policies can't be changed, and who debugs a pod that is older than this plugin needs no more than his own.
    let is_debugged = !old.is_null() && containers(pod).any(|(list, _, one)| is_added(list, one));
    if !is_debugged && containers(pod).all(|(.., one)| had.contains(meta::text(one, "/image"))) {
        return Vec::new();
    }
    let of_containers = containers(pod)
        .filter(|(list, _, one)| one["imagePullPolicy"] != "Always" && (!is_debugged || is_added(list, one)))
        .map(|(list, index, _)| format!("/spec/{list}/{index}/imagePullPolicy"));
    let volumes = meta::items(pod, "/spec/volumes").iter().enumerate();
    let of_volumes = volumes
        .filter(|(_, one)| !is_debugged && one.get("image").is_some_and(|image| image["pullPolicy"] != "Always"))
        .map(|(index, _)| format!("/spec/volumes/{index}/image/pullPolicy"));
    of_containers.chain(of_volumes).collect()
}

fn containers(pod: &Value) -> impl Iterator<Item = (&'static str, usize, &Value)> {
    let of =
        |list| pod["spec"][list].as_array().into_iter().flatten().enumerate().map(move |(at, one)| (list, at, one));
    LISTS.into_iter().flat_map(of)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn never(name: &str) -> Value {
        json!({"name": name, "image": "i", "imagePullPolicy": "Never"})
    }

    #[test]
    fn who_debugs_an_older_pod_pulls_his_own_image_wherever_he_stands_in_the_list() {
        let with = |debuggers: Value| json!({"spec": {"containers": [never("c")], "ephemeralContainers": debuggers}});
        let (old, sent) = (with(json!([never("first")])), with(json!([never("second"), never("first")])));
        let refusal = check(&old, &sent).expect_err("it isn't pulled").to_string();
        assert!(
            refusal.contains(r#"spec.ephemeralContainers[0].imagePullPolicy: Unsupported value: "Never""#),
            "{refusal}"
        );
        let (mut admitted, mut wanted) = (sent.clone(), sent);
        admit(&old, &mut admitted);
        wanted["spec"]["ephemeralContainers"][0]["imagePullPolicy"] = "Always".into();
        assert_eq!((&admitted, check(&old, &admitted)), (&wanted, Ok(())));
    }
}
