//! The `scale` subresource: replicas of a workload, whatever its kind.

use api::resources::{Resource, Scale};
use api::selector::labels;
use api::status::{Cause, Status};
use serde_json::{Value, json};

use crate::lifecycle::Part;
use crate::meta;
use crate::ownership::schema::Schema;
use crate::ownership::{BEFORE_FIRST_APPLY, Manager, Managers, Operation, compare, managers};

/// The Scale of a workload. Source: `autoscaling/v1` ScaleStatus.
pub fn scale_of(resource: &Resource, object: &Value) -> Value {
    let metadata: serde_json::Map<String, Value> = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"]
        .into_iter()
        .filter_map(|f| Some((f.to_owned(), meta::metadata(object)?.get(f)?.clone())))
        .collect();
    let replicas = |pointer: &str| object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0);
    let (spec, status, selector) = match custom(resource) {
        Some(scale) => (scale.spec, scale.status, meta::text(object, scale.selector).to_owned()),
        None => ("/spec/replicas", "/status/replicas", selector_text(resource, object)),
    };
    let mut scale = json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata,
        "spec": {"replicas": replicas(spec)}, "status": {"replicas": replicas(status)}});
    if !selector.is_empty() {
        scale["status"]["selector"] = selector.into();
    }
    scale
}

/// Where a custom resource has its replicas.
fn custom(resource: &Resource) -> Option<&Scale> {
    resource.custom.as_ref()?.scale.as_ref()
}

/// The selector in text form. A ReplicationController's is a plain map.
fn selector_text(resource: &Resource, object: &Value) -> String {
    let selector = &object["spec"]["selector"];
    let selector = if resource.group.is_empty() { &json!({"matchLabels": selector}) } else { selector };
    labels::from_label_selector(selector).map(|selector| selector.to_string()).unwrap_or_default()
}

/// Puts a Scale's replicas into the workload.
///
/// # Errors
/// 422 for fewer than none, or invalid labels.
pub fn with_scale(resource: &Resource, object: &Value, scale: &Value) -> Result<Value, Status> {
    let replicas = scale.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    let mut causes = crate::kinds::label_faults(scale);
    if replicas < 0 {
        let why = format!("Invalid value: {replicas}: must be greater than or equal to 0");
        causes.push(Cause::new("FieldValueInvalid", "spec.replicas", why));
    }
    if !causes.is_empty() {
        return Err(Status::invalid("autoscaling", "Scale", meta::name(object), causes));
    }
    let mut changed = object.clone();
    meta::put(&mut changed, replicas_path(resource), replicas.into());
    guard(&mut changed, scale);
    Ok(changed)
}

/// What a Scale was read of guards the write of its workload.
pub fn guard(workload: &mut Value, scale: &Value) {
    for field in ["resourceVersion", "uid"].into_iter().filter(|field| !meta::field(scale, field).is_empty()) {
        meta::set(workload, field, meta::field(scale, field));
    }
}

/// The workload whose Scale a patch has changed.
///
/// # Errors
/// The patch's; as [`with_scale`]; 400 if a custom object had no number and is given none.
pub fn patched(
    resource: &Resource,
    object: &Value,
    patch: impl FnOnce(&Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    // There is something to replace, and it shows if nobody does.
    const NONE: i32 = i32::MIN;
    let mut scale = scale_of(resource, object);
    let had_none = meta::at(object, replicas_path(resource)).is_none();
    if had_none {
        scale["spec"]["replicas"] = NONE.into();
    }
    let scale = patch(&scale)?;
    if had_none && scale["spec"]["replicas"] == NONE {
        Err(without_number(resource))
    } else {
        with_scale(resource, object, &scale)
    }
}

/// Gives replicas that nobody owns to whoever wrote before a Scale was applied, so that it takes force to change them.
///
/// Only their owners are a Scale's, and one without any is an object whose fields were never noted: [`crate::ownership::begin`].
pub fn begin(resource: &Resource, schema: Schema<'_>, live: &Value, applier: &Manager, owners: &mut Managers) {
    let path = replicas_path(resource);
    // Who scaled another version may know them by another name.
    let is_owned = owners.iter().any(|(manager, owned)| manager.subresource == "scale" || owned.set.has_field(path));
    let Some(replicas) = meta::at(live, path).filter(|replicas| !is_owned && **replicas != 0) else { return };
    let mut written = Value::Null;
    meta::put(&mut written, path, replicas.clone());
    let before = Manager { operation: Operation::Update, name: BEFORE_FIRST_APPLY.to_owned(), ..applier.clone() };
    owners.entry(before).or_default().set = compare::fields(schema, &written);
}

/// Who applies a Scale without the replicas that he owned means none, not the workload's default.
///
/// # Errors
/// 400 if a custom object had no number and is given none.
pub fn settle_applied(resource: &Resource, old: &Value, new: &mut Value) -> Result<(), Status> {
    let path = replicas_path(resource);
    if meta::at(new, path).is_none() {
        meta::at(old, path).ok_or_else(|| without_number(resource))?;
        meta::put(new, path, 0.into());
    }
    Ok(())
}

fn without_number(resource: &Resource) -> Status {
    let path = replicas_path(resource).replace('/', ".");
    Status::bad_request(format!("the spec replicas field {path:?} cannot be empty"))
}

/// Corrects what was noted of a manager who wrote a Scale, as if he had written the workload.
///
/// He has no time. And unless he applied, he has the replicas only if somebody had them before, and they aren't none, which a Scale
/// can't tell from saying nothing. So whoever applies the workload next meets no conflict after `kubectl scale --replicas=0`.
/// Source: `managedfields/scalehandler.go`.
pub fn settle_owner(resource: &Resource, manager: &Manager, old: &Value, new: &mut Value) {
    let (path, mut owners) = (replicas_path(resource), managers::read(new));
    let was_owned = || managers::read(old).values().any(|owned| owned.set.has_field(path));
    let is_none = meta::at(new, path).is_none_or(|replicas| replicas == 0);
    if manager.operation == Operation::Update && meta::at(old, path) != meta::at(new, path) && (is_none || !was_owned())
    {
        owners.remove(manager);
    }
    owners.entry(manager.clone()).and_modify(|owned| owned.time.clear());
    managers::write(new, &owners);
}

/// Where a workload says how many replicas it wants.
pub fn replicas_path(resource: &Resource) -> &'static str {
    custom(resource).map_or("/spec/replicas", |scale| scale.spec)
}

/// What of a custom resource a Scale could not show. Who writes its status isn't blamed for its spec.
pub(crate) fn faults(resource: &Resource, part: Part, object: &Value) -> impl Iterator<Item = Cause> {
    let paths = custom(resource).into_iter().flat_map(move |scale| {
        [(if part == Part::Status { "" } else { scale.spec }, true), (scale.status, true), (scale.selector, false)]
    });
    paths.filter(|(path, _)| !path.is_empty()).filter_map(|(path, is_count)| {
        let value = meta::at(object, path)?;
        let why = match (is_count, value.as_u64().map(i32::try_from)) {
            (true, None) => "should be a non-negative integer",
            (true, Some(Err(_))) => "should be less than or equal to 2147483647",
            (false, _) if !value.is_string() => "should be a string",
            _ => return None,
        };
        Some(Cause::worded(path.replace('/', "."), format!("Invalid value: {value}: {why}")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_shows_and_sets_replicas() {
        let resource = api::resources::find("apps", "v1", "deployments").expect("a resource");
        let deployment = json!({"metadata": {"name": "d", "resourceVersion": "3"},
            "spec": {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}}, "status": {"replicas": 1}});
        let scale = scale_of(resource, &deployment);
        assert_eq!(scale["status"], json!({"replicas": 1, "selector": "a=b"}));
        let mut wanted = scale;
        wanted["spec"]["replicas"] = 5.into();
        assert_eq!(with_scale(resource, &deployment, &wanted).expect("valid")["spec"]["replicas"], 5);
        wanted["spec"]["replicas"] = (-1).into();
        assert!(with_scale(resource, &deployment, &wanted).is_err());
    }
}
