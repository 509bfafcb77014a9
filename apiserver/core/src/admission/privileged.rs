//! A cluster in which no container is privileged, whatever its namespace allows.
//!
//! Source: kube-apiserver's `--allow-privileged=false`, which is part of its validation: `ValidateSecurityContext`,
//! `validateWindowsHostProcessPod`.

use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use crate::{kinds, meta};

/// Refuses a pod, or a template of one, that has such a container. One whose `spec` stays as it is can still be labelled or deleted.
///
/// # Errors
/// 422.
pub fn check(resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let Some(path) = kinds::pod_template(resource).map(|template| format!("{template}/spec")) else { return Ok(()) };
    let Some(spec) = meta::at(new, &path).filter(|spec| meta::at(old, &path) != Some(spec)) else { return Ok(()) };
    let place = path.trim_start_matches('/').replace('/', ".");
    let is_host_process = |one: &Value| one["securityContext"]["windowsOptions"]["hostProcess"] == true;
    let (mut causes, mut has_host_process) = (Vec::new(), is_host_process(spec));
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for (index, container) in spec[list].as_array().into_iter().flatten().enumerate() {
            has_host_process |= is_host_process(container);
            if container["securityContext"]["privileged"] == true {
                let field = format!("{place}.{list}[{index}].securityContext.privileged");
                causes.push(Cause::worded(field, "Forbidden: disallowed by cluster policy"));
            }
        }
    }
    if has_host_process {
        causes.push(Cause::worded(place, "Forbidden: hostProcess containers are disallowed by cluster policy"));
    }
    if causes.is_empty() {
        Ok(())
    } else {
        Err(Status::invalid(resource.group, resource.kind, meta::name(new), causes))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn blamed(group: &str, resource: &str, old: &Value, new: &Value) -> Value {
        let resource = api::resources::find(group, "v1", resource).expect("built in");
        let refusal = check(resource, old, new).err().map(|status| status.to_json()).unwrap_or_default();
        meta::items(&refusal, "/details/causes").iter().map(|cause| cause["field"].clone()).collect()
    }

    #[test]
    fn a_privileged_container_is_blamed_wherever_it_is_new() {
        let with = |context: Value| json!([{"name": "plain"}, {"securityContext": context}]);
        let pod = json!({"spec": {"ephemeralContainers": with(json!({"privileged": true}))}});
        let field = "spec.ephemeralContainers[1].securityContext.privileged";
        assert_eq!(blamed("", "pods", &json!({"spec": {}}), &pod), json!([field]));
        assert_eq!(blamed("", "pods", &pod, &pod), json!([]));
        assert_eq!(blamed("", "services", &Value::Null, &pod), json!([]));

        let pod = json!({"spec": {"initContainers": with(json!({"windowsOptions": {"hostProcess": true}}))}});
        let set = json!({"spec": {"template": pod}});
        assert_eq!(blamed("apps", "daemonsets", &Value::Null, &set), json!(["spec.template.spec"]));
    }
}
