//! Mutating admission policies: what a cluster changes of writes, in CEL.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating`; KEP-3962.

use api::merge;
use api::status::Status;
use serde_json::Value;

use super::act::Act;
use super::expression;
use crate::meta;
use crate::ownership::{self, schema::Schema};

/// The object as a policy makes it, with the parameters that its binding names (null without any).
///
/// # Errors
/// What the policy couldn't do, unless it may fail.
pub fn change(
    policy: &Value,
    binding: &Value,
    act: &Act<'_>,
    params: &Value,
    schema: Schema<'_>,
) -> Result<Value, Status> {
    let fails_open = meta::text(policy, "/spec/failurePolicy") == "Ignore";
    match changed(policy, act, params, schema) {
        Ok(new) => Ok(new),
        Err(_) if fails_open => Ok(act.new.clone()),
        Err(why) => {
            let why =
                format!("policy '{}' with binding '{}' denied request: {why}", meta::name(policy), meta::name(binding));
            Err(Status::refused_by_policy(act.resource.group, act.resource.name, act.name, &why, ""))
        }
    }
}

fn changed(policy: &Value, act: &Act<'_>, params: &Value, schema: Schema<'_>) -> Result<Value, String> {
    let mut new = act.new.clone();
    if !expression::meets(&policy["spec"], act, params)? {
        return Ok(new);
    }
    for mutation in meta::items(policy, "/spec/mutations") {
        // Each sees what the last one made.
        let (before, request) = (new.clone(), act.to_json());
        let mut scope = expression::scope(&Act { new: &before, ..*act }, &request, params);
        expression::define(&mut scope, policy);
        let of = |error: String| format!("evaluating a mutation: {error}");
        if meta::text(mutation, "/patchType") == "JSONPatch" {
            let patch = scope.json(meta::text(mutation, "/jsonPatch/expression")).map_err(of)?;
            match merge::json_patch(&mut new, patch.to_string().as_bytes()) {
                // A test is the condition of its patch.
                Ok(()) | Err(merge::PatchError::Test(_)) => {}
                Err(error) => return Err(of(error.to_string())),
            }
        } else {
            let applied = scope.json(meta::text(mutation, "/applyConfiguration/expression")).map_err(of)?;
            if !applied.is_object() {
                return Err(of("an apply configuration is an object".to_owned()));
            }
            ownership::merge_into(schema, &mut new, &applied);
        }
    }
    Ok(new)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::admission::authorizer::Authorizer;
    use crate::authorization::{Attributes, Denial};
    use crate::user::User;

    fn changed(mutations: Value, conditions: Value) -> Result<Value, Status> {
        let pods = api::resources::find("", "v1", "pods").expect("pods");
        let pod = json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let user = User::authenticated("ann", []);
        let may = |user: &User, wanted: &Attributes<'_>| {
            if user.name == "ann" && wanted.verb == "mark" {
                Ok(String::new())
            } else {
                Err(Denial::Forbidden("no".to_owned()))
            }
        };
        let authorizer = Authorizer(Arc::new(may));
        let act = Act {
            operation: "CREATE",
            resource: pods,
            subresource: "",
            namespace: "a",
            name: "p",
            user: &user,
            old: &Value::Null,
            new: &pod,
            options: &Value::Null,
            versions: &[],
            shown: pods,
            namespace_object: &Value::Null,
            authorizer: &authorizer,
        };
        let policy = json!({"metadata": {"name": "x"}, "spec": {"matchConditions": conditions, "mutations": mutations,
            "variables": [{"name": "who", "expression": "request.userInfo.username"}]}});
        change(&policy, &json!({"metadata": {"name": "y"}}), &act, &Value::Null, Schema::of_type(pods.ty))
    }

    #[test]
    fn a_policy_applies_and_patches() {
        let sidecar = r#"Object{spec: Object.spec{containers: [Object.spec.containers{name: "side", image: "s"}]}}"#;
        let patch = r#"[JSONPatch{op: "add", path: "/metadata/labels/" + jsonpatch.escapeKey("by/who"), value: variables.who},
            JSONPatch{op: "add", path: "/metadata/labels/count", value: string(size(object.spec.containers))}]"#;
        let mutations = json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": sidecar}},
            {"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}]);
        let new = changed(mutations.clone(), json!([])).expect("changed");
        let names: Vec<_> = meta::items(&new, "/spec/containers").iter().map(meta_name).collect();
        assert_eq!(names, ["c", "side"]);
        assert_eq!(new["metadata"]["labels"], json!({"a": "1", "by/who": "ann", "count": "2"}));

        let may = |expression: &str| json!([{"name": "may", "expression": expression}]);
        let as_user = may("authorizer.requestResource.check('mark').allowed()");
        assert_eq!(changed(mutations.clone(), as_user).expect("changed"), new);
        let as_robot =
            may("authorizer.serviceAccount('a', 'robot').group('').resource('pods').check('mark').allowed()");
        assert_eq!(changed(mutations, as_robot).expect("left")["metadata"]["labels"], json!({"a": "1"}));
    }

    fn meta_name(one: &Value) -> &str {
        one["name"].as_str().unwrap_or("")
    }

    #[test]
    fn what_a_policy_cannot_do_refuses_the_write() {
        let broken = json!([{"patchType": "JSONPatch", "jsonPatch": {"expression": "object.spec.nothing"}}]);
        let refused = changed(broken, json!([])).expect_err("refused").to_json();
        assert!(refused["message"].to_string().contains("policy 'x' with binding 'y' denied request"), "{refused}");
    }
}
