//! Mutating admission policies: what a cluster changes of writes, in CEL.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating`; KEP-3962.

use api::decode::{self, DecodeError, Validation};
use api::merge::{self, PatchError};
use api::resources::Resource;
use api::status::Status;
use serde_json::Value;

use super::act::Act;
use super::expression::{self, Fault};
use crate::custom::Version;
use crate::ownership::schema::Schema;
use crate::ownership::{self, typed};
use crate::{lifecycle, meta};

/// What an object may come to between those who change it. More than is stored: it may yet lose its `managedFields`, or be deflated.
const BRANCHES_MAX: usize = 2 * decode::BRANCHES_MAX;
const BYTES_MAX: usize = 8 << 20;

/// Ends a write before the next policy or webhook doubles its object once more.
///
/// # Errors
/// 413 if it is far beyond what can be stored.
pub fn check_size(object: &Value) -> Result<(), Status> {
    fn bytes(value: &Value) -> usize {
        2 + match value {
            Value::Object(map) => map.iter().map(|(key, member)| key.len() + bytes(member)).sum(),
            Value::Array(list) => list.iter().map(bytes).sum(),
            _ => value.as_str().map_or(0, str::len),
        }
    }
    if decode::branches(object) > BRANCHES_MAX || bytes(object) > BYTES_MAX {
        return Err(Status::request_entity_too_large("admission has made the object larger than can be stored"));
    }
    Ok(())
}

/// The kind of what a policy is shown.
#[derive(Clone, Copy)]
pub enum Kind<'a> {
    /// That of a resource of Kubernetes' own, or of a subresource that takes another.
    Own(&'static Resource),
    /// That of a definition.
    Custom(&'a Version),
}

impl<'a> Kind<'a> {
    fn schema(self) -> Schema<'a> {
        match self {
            Self::Own(resource) => Schema::of_type(resource.ty),
            Self::Custom(version) => Schema::CustomObject(version.schema()),
        }
    }

    /// Refuses fields that it doesn't have.
    fn check(self, object: &mut Value) -> Result<(), DecodeError> {
        match self {
            Self::Own(resource) => decode::object(object, resource.ty, Validation::Strict).map(drop),
            Self::Custom(version) => version.prune_applied(object),
        }
    }

    fn default(self, object: &mut Value) -> Result<(), Status> {
        match self {
            Self::Own(resource) if resource.subresource.is_none() => lifecycle::default(resource, object),
            Self::Own(_) => {}
            Self::Custom(version) => version.fill(object)?,
        }
        Ok(())
    }
}

/// The object as a policy makes it, with the parameters that its binding names (null without any); `None` if its conditions
/// don't hold. Of one that may fail, just the mutations that do are left out.
///
/// # Errors
/// What the policy couldn't do, unless it may fail; 500 for a patch after which the object isn't of its kind, and as
/// [`check_size`].
pub fn change(
    policy: &Value,
    binding: &Value,
    act: &Act<'_>,
    params: &Value,
    kind: Kind<'_>,
) -> Result<Option<Value>, Status> {
    let fail = |fault: Fault| {
        if fault.is_ignored_by(&policy["spec"]) {
            return Ok(());
        }
        let why = fault.why;
        let why =
            format!("policy '{}' with binding '{}' denied request: {why}", meta::name(policy), meta::name(binding));
        Err(Status::failed_policy(act.resource.group, act.resource.name, act.name, &why, "Invalid"))
    };
    if !expression::meets(&policy["spec"], act, params).or_else(|fault| fail(fault).map(|()| false))? {
        return Ok(None);
    }
    let mut new = act.new.clone();
    for mutation in meta::items(policy, "/spec/mutations") {
        // Each sees what the last one made, with its defaults.
        match mutated(policy, mutation, &Act { new: &new, ..*act }, params, kind) {
            Ok(made) => new = made,
            Err(fault) => fail(fault)?,
        }
        check_size(&new)?;
        if matches!(kind, Kind::Own(_)) {
            kind.check(&mut new).map_err(Status::internal)?;
        }
        kind.default(&mut new)?;
    }
    Ok(Some(new))
}

/// What one mutation makes of the object.
fn mutated(policy: &Value, mutation: &Value, act: &Act<'_>, params: &Value, kind: Kind<'_>) -> Result<Value, Fault> {
    let is_patch = meta::text(mutation, "/patchType") == "JSONPatch";
    let text = meta::text(mutation, if is_patch { "/jsonPatch/expression" } else { "/applyConfiguration/expression" });
    let (mut new, request) = (act.new.clone(), act.to_json());
    let mut scope = expression::scope(act, &request, params);
    expression::define(&mut scope, policy);
    let mut made = scope.json(text).map_err(|error| Fault::of(&scope, text, &error))?;
    decode::whole_numbers(&mut made);
    if is_patch {
        return match merge::json_patch(&mut new, made.to_string().as_bytes()) {
            // A test is the condition of its patch.
            Ok(_) | Err(PatchError::Test(_)) => Ok(new),
            Err(error) => {
                // What CEL has made is JSON, unless it has too many objects or levels.
                let is_excess =
                    matches!(error, PatchError::Syntax(_) | PatchError::TooLong(_) | PatchError::Excessive(_));
                Err(Fault { why: format!("JSON Patch: {error}"), is_excess: is_excess && made.is_array() })
            }
        };
    }
    let untyped = |why: String| {
        Fault::from(format!("error applying patch: failed to convert patch object to typed object: {why}"))
    };
    if !made.is_object() {
        return Err(untyped("it is no object".to_owned()));
    }
    kind.check(&mut made).map_err(|error| untyped(error.to_string()))?;
    typed::objection(kind.schema(), &made).map_or(Ok(()), |why| Err(untyped(why)))?;
    // What others have put there would be lost without a word.
    if let Some(place) = typed::first_atomic(kind.schema(), &made) {
        let why = "may not mutate atomic arrays, maps or structs";
        return Err(format!("error applying patch: invalid ApplyConfiguration: {why}: {place}").into());
    }
    ownership::merge_into(kind.schema(), &mut new, &made);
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
        changed_by(json!({"matchConditions": conditions, "mutations": mutations,
            "variables": [{"name": "who", "expression": "request.userInfo.username"}]}))
    }

    fn changed_by(spec: Value) -> Result<Value, Status> {
        let pods = api::resources::find("", "v1", "pods").expect("pods");
        let pod = json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let user = User::authenticated("ann", []);
        let may = |user: &User, wanted: &Attributes<'_>| {
            if user.name == "ann" && wanted.verb == "mark" { Ok(String::new()) } else { Err(Denial::because("no")) }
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
        let policy = json!({"metadata": {"name": "x"}, "spec": spec});
        change(&policy, &json!({"metadata": {"name": "y"}}), &act, &Value::Null, Kind::Own(pods))
            .map(|changed| changed.unwrap_or_else(|| pod.clone()))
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

    #[test]
    fn an_object_is_not_doubled_again_and_again() {
        let patch = |expression: String| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}});
        let args = "/spec/containers/0/args";
        let first = patch(format!("[JSONPatch{{op: 'add', path: '{args}', value: ['{}']}}]", "x".repeat(90_000)));
        let again = format!("JSONPatch{{op: 'copy', from: '{args}/0', path: '{args}/-'}}");
        let more = patch(format!("[{}]", [again.as_str(); 10].join(",")));
        let grown = |times| {
            let mutations: Value =
                [first.clone()].into_iter().chain(std::iter::repeat_n(more.clone(), times)).collect();
            changed(mutations, json!([])).map(drop).map_err(|status| status.code())
        };
        assert_eq!([grown(3), grown(10)], [Ok(()), Err(413)]);
    }

    /// An author would bring as many containers as it takes.
    #[test]
    fn a_policy_that_fails_open_is_not_left_out_for_the_length_of_its_patch() {
        let patched = |path: &str, times: u32| {
            let expression = format!("lists.range({times}).map(n, JSONPatch{{op: 'add', path: '{path}', value: 'x'}})");
            let mutation = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}});
            let new = changed_by(json!({"failurePolicy": "Ignore", "mutations": [mutation]}));
            new.map(|new| new["metadata"]["labels"]["a"] == "x")
                .map_err(|status| status.to_string().contains("maximum"))
        };
        let label = "/metadata/labels/a";
        assert_eq!(
            [patched(label, 2), patched("/no/where", 2), patched(label, 10_001)],
            [Ok(true), Ok(false), Err(true)]
        );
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
