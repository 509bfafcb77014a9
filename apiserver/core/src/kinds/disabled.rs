//! Fields of features that are off in Kubernetes 1.36, and that nothing here acts on: they are dropped without a word. Programs
//! learn whether a cluster has a feature by writing its field and reading it back.
//!
//! An object that has such a field already keeps it: it may come from a cluster that had the feature on.
//! Source: `dropDisabledFields` of `pkg/api/pod/util.go` and of each kind's strategy.

use api::resources::Resource;
use serde_json::Value;

use crate::meta;

/// Steps to the fields of one feature. A step names its alternatives; one without any takes each element or entry.
type Path<'a> = &'a [&'a [&'a str]];

const EACH: &[&str] = &[];
const CONTAINERS: &[&str] = &["containers", "initContainers", "ephemeralContainers"];
const STATUSES: &[&str] = &["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
const LISTS: &[&str] = &["bools", "ints", "strings", "versions"];
const OF_GROUPS: &[&str] = &["disruptionMode", "priority", "priorityClassName", "resourceClaims"];

const FIELDS: &[(&str, Path<'_>)] = &[
    // ImageVolumeWithDigest
    ("Pod", &[&["status"], STATUSES, EACH, &["volumeMounts"], EACH, &["volumeStatus"]]),
    // DRANodeAllocatableResources; in v1beta1 a device has all below `basic`.
    ("Pod", &[&["status"], &["nodeAllocatableResourceClaimStatuses"]]),
    ("ResourceSlice", &[&["spec"], &["devices"], EACH, &["nodeAllocatableResourceMappings"]]),
    ("ResourceSlice", &[&["spec"], &["devices"], EACH, &["basic"], &["nodeAllocatableResourceMappings"]]),
    // DRAListTypeAttributes
    ("ResourceSlice", &[&["spec"], &["devices"], EACH, &["attributes"], EACH, LISTS]),
    ("ResourceSlice", &[&["spec"], &["devices"], EACH, &["basic"], &["attributes"], EACH, LISTS]),
    // VolumeLimitScaling
    ("CSIDriver", &[&["spec"], &["preventPodSchedulingIfMissing"]]),
    // WorkloadAwarePreemption, DRAWorkloadResourceClaims
    ("Workload", &[&["spec"], &["podGroupTemplates"], EACH, OF_GROUPS]),
    ("PodGroup", &[&["spec"], OF_GROUPS]),
    ("PodGroup", &[&["status"], &["resourceClaimStatuses"]]),
];

/// Drops them from an object; `old` is null if it is new.
pub(super) fn drop_fields(resource: &Resource, old: &Value, new: &mut Value) {
    if resource.custom.is_some() {
        return;
    }
    for (_, path) in FIELDS.iter().filter(|(kind, _)| *kind == resource.kind) {
        drop_unless_used(path, old, new);
    }
    if let Some(place) = super::pod_template(resource)
        && let Some(pod) = new.pointer_mut(place)
    {
        // ContainerStopSignals
        let old = meta::at(old, place).unwrap_or(&Value::Null);
        drop_unless_used(&[&["spec"], CONTAINERS, EACH, &["lifecycle"], &["stopSignal"]], old, pod);
    }
    // CrossNamespaceVolumeDataSource: without its namespace the reference would mean another object.
    if (resource.group, resource.name) == ("", "persistentvolumeclaims")
        && !meta::text(new, "/spec/dataSourceRef/namespace").is_empty()
    {
        drop_unless_used(&[&["spec"], &["dataSourceRef"]], old, new);
    }
}

fn drop_unless_used(path: Path<'_>, old: &Value, new: &mut Value) {
    if has(new, path) && !has(old, path) {
        remove(new, path);
    }
}

fn has(part: &Value, path: Path<'_>) -> bool {
    match (path, part) {
        ([], _) => true,
        ([[], rest @ ..], Value::Array(list)) => list.iter().any(|one| has(one, rest)),
        ([[], rest @ ..], Value::Object(map)) => map.values().any(|one| has(one, rest)),
        ([names, rest @ ..], _) => names.iter().filter_map(|name| part.get(name)).any(|one| has(one, rest)),
    }
}

/// Also removes a field that held nothing else.
fn remove(part: &mut Value, path: Path<'_>) {
    match (path, part) {
        ([[], rest @ ..], Value::Array(list)) => list.iter_mut().for_each(|one| remove(one, rest)),
        ([[], rest @ ..], Value::Object(map)) => map.values_mut().for_each(|one| remove(one, rest)),
        ([names, rest @ ..], Value::Object(map)) => map.retain(|name, inner| {
            if !names.contains(&name.as_str()) || !has(inner, rest) {
                return true;
            }
            remove(inner, rest);
            !rest.is_empty() && inner.as_object().is_none_or(|left| !left.is_empty())
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use api::schema::{Element, TypeId};
    use serde_json::json;

    use super::*;

    fn is_in_schema(ty: TypeId, path: Path<'_>) -> bool {
        match path {
            [] => true,
            [[], rest @ ..] => is_in_schema(ty, rest),
            [names, rest @ ..] => names.iter().all(|name| match ty.field(name).map(|field| field.shape.element()) {
                Some(Element::Ref(inner)) => is_in_schema(inner, rest),
                other => other.is_some() && rest.is_empty(),
            }),
        }
    }

    #[test]
    fn every_path_leads_to_a_field() {
        for (kind, path) in FIELDS {
            assert!(TypeId::all().any(|ty| ty.name() == *kind && is_in_schema(ty, path)), "{kind} {path:?}");
        }
    }

    #[test]
    fn a_field_stays_only_in_an_object_that_had_it() {
        let slices = api::resources::find("resource.k8s.io", "v1", "resourceslices").expect("served");
        let slice = |a: Value| json!({"spec": {"devices": [{"attributes": {"a": a, "b": {"int": 1}}}]}});
        let written = |old: Value| {
            let mut new = slice(json!({"ints": [1]}));
            drop_fields(slices, &old, &mut new);
            new
        };
        assert_eq!(written(Value::Null), slice(json!({})));
        assert_eq!(written(slice(json!({"int": 1}))), slice(json!({})));
        assert_eq!(written(slice(json!({"bools": [true]}))), slice(json!({"ints": [1]})));
    }
}
