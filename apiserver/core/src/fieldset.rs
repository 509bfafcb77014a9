//! The fields of a kind that field selectors may name.
//!
//! Source: the label conversion functions in Kubernetes' `pkg/apis/*/v1/conversion.go`.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use api::resources::Resource;
use serde_json::Value;

use crate::options::ListOptions;
use crate::sparse::{Fields, steps};
use crate::stored;

/// The selectable fields of a resource besides name and namespace, as (selector, pointer).
fn extra(resource: &Resource) -> &[(&'static str, &'static str)] {
    if let Some(custom) = &resource.custom {
        return &custom.selectable;
    }
    match (resource.group, resource.name) {
        ("", "pods") => &[
            ("spec.nodeName", "/spec/nodeName"),
            // Its name before 1.0.
            ("spec.host", "/spec/nodeName"),
            ("spec.restartPolicy", "/spec/restartPolicy"),
            ("spec.schedulerName", "/spec/schedulerName"),
            ("spec.serviceAccountName", "/spec/serviceAccountName"),
            ("spec.hostNetwork", "/spec/hostNetwork"),
            ("status.phase", "/status/phase"),
            ("status.podIP", "/status/podIP"),
            ("status.podIPs", "/status/podIP"),
            ("status.nominatedNodeName", "/status/nominatedNodeName"),
        ],
        ("", "events") => &[
            ("involvedObject.kind", "/involvedObject/kind"),
            ("involvedObject.namespace", "/involvedObject/namespace"),
            ("involvedObject.name", "/involvedObject/name"),
            ("involvedObject.uid", "/involvedObject/uid"),
            ("involvedObject.apiVersion", "/involvedObject/apiVersion"),
            ("involvedObject.resourceVersion", "/involvedObject/resourceVersion"),
            ("involvedObject.fieldPath", "/involvedObject/fieldPath"),
            ("reason", "/reason"),
            ("reportingComponent", "/reportingComponent"),
            ("source", "/source/component"),
            ("type", "/type"),
        ],
        ("events.k8s.io", "events") => &[
            ("regarding.kind", "/regarding/kind"),
            ("regarding.namespace", "/regarding/namespace"),
            ("regarding.name", "/regarding/name"),
            ("regarding.uid", "/regarding/uid"),
            ("regarding.apiVersion", "/regarding/apiVersion"),
            ("regarding.resourceVersion", "/regarding/resourceVersion"),
            ("regarding.fieldPath", "/regarding/fieldPath"),
            ("reason", "/reason"),
            ("reportingController", "/reportingController"),
            ("type", "/type"),
        ],
        ("", "nodes") => &[("spec.unschedulable", "/spec/unschedulable")],
        ("", "secrets") => &[("type", "/type")],
        ("", "namespaces") => &[("status.phase", "/status/phase")],
        ("", "services") => &[("spec.clusterIP", "/spec/clusterIP"), ("spec.type", "/spec/type")],
        ("", "replicationcontrollers") | ("apps", "replicasets") => &[("status.replicas", "/status/replicas")],
        ("resource.k8s.io", "resourceslices") => {
            &[("spec.nodeName", "/spec/nodeName"), ("spec.driver", "/spec/driver")]
        }
        ("batch", "jobs") => &[("status.successful", "/status/succeeded")],
        ("certificates.k8s.io", "certificatesigningrequests" | "clustertrustbundles") => {
            &[("spec.signerName", "/spec/signerName")]
        }
        ("certificates.k8s.io", "podcertificaterequests") => &[
            ("spec.signerName", "/spec/signerName"),
            ("spec.podName", "/spec/podName"),
            ("spec.nodeName", "/spec/nodeName"),
        ],
        _ => &[],
    }
}

/// The pointer behind a selectable field; `None` if the kind doesn't offer it.
fn pointer(resource: &Resource, field: &str) -> Option<&'static str> {
    match field {
        "metadata.name" => Some("/metadata/name"),
        // Kinds with fields of their own list all that they have.
        "metadata.namespace" if !resource.namespaced && (resource.custom.is_some() || !extra(resource).is_empty()) => {
            None
        }
        "metadata.namespace" => Some("/metadata/namespace"),
        _ => extra(resource).iter().find(|(name, _)| *name == field).map(|(_, pointer)| *pointer),
    }
}

/// What selectors look at in an object's JSON: its names, labels and selectable fields, and nothing else.
/// `None` if it is no object.
#[must_use]
pub fn glance(resource: &Resource, json: &[u8]) -> Option<Value> {
    static LOOKED_AT: LazyLock<HashMap<(&str, &str), Fields>> = LazyLock::new(|| {
        let all = api::resources::all().iter();
        all.map(|resource| ((resource.group, resource.name), looked_at(resource))).collect()
    });
    match &resource.custom {
        Some(_) => looked_at(resource).decode(json),
        None => LOOKED_AT.get(&(resource.group, resource.name))?.decode(json),
    }
}

fn looked_at(resource: &Resource) -> Fields {
    let mut paths = vec!["/metadata/name", "/metadata/namespace", "/metadata/labels"];
    paths.extend(extra(resource).iter().map(|(_, path)| *path));
    Fields::at(&paths)
}

/// Whether field selectors on the resource may name `field`.
pub fn is_selectable(resource: &Resource, field: &str) -> bool {
    pointer(resource, field).is_some()
}

/// Why field selectors on the resource may not name `field`, as the kind's conversion of labels words it.
#[must_use]
pub fn refusal(resource: &Resource, field: &str) -> String {
    let has_own = resource.custom.is_some() || !extra(resource).is_empty();
    match (resource.group, resource.name) {
        ("batch", "jobs") => format!("field label {field:?} not supported for Job"),
        ("resource.k8s.io", "resourceslices") => {
            format!("field label not supported for {}, Kind=ResourceSlice: {field}", resource.api_version())
        }
        (group, _) if has_own && group != "apps" => format!("field label not supported: {field}"),
        _ => format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""),
    }
}

/// The field's value as a selector compares it; an absent one is empty, a boolean or number its text.
pub fn value<'a>(resource: &Resource, object: &'a Value, field: &str) -> Cow<'a, str> {
    let found = pointer(resource, field).and_then(|path| steps(path).try_fold(object, |value, name| value.get(name)));
    // An event of the newer kind names its source otherwise.
    let found =
        found.or_else(|| object.get("reportingComponent").filter(|_| field == "source" && resource.custom.is_none()));
    match found {
        None | Some(Value::Null) => absent(resource, field).into(),
        Some(Value::String(text)) => text.into(),
        Some(other) => other.to_string().into(),
    }
}

/// What an absent field counts as: Go's zero value of its type, which a custom object's hasn't.
fn absent(resource: &Resource, field: &str) -> &'static str {
    match field {
        _ if resource.custom.is_some() => "",
        "spec.unschedulable" | "spec.hostNetwork" => "false",
        "status.replicas" | "status.successful" => "0",
        _ => "",
    }
}

/// Whether an object's labels and fields match the selectors of a list.
pub fn matches(resource: &Resource, options: &ListOptions, object: &Value) -> bool {
    let label = |key: &str| object["metadata"]["labels"][key].as_str();
    options.labels.matches_by(label) && options.fields.matches(|field| value(resource, object, field))
}

/// The same of a built-in object as it is stored, for selectors of another version: all of them name their fields alike, but events.
pub fn matches_stored(stored_as: &Resource, options: &ListOptions, object: &Value) -> bool {
    let stored = |field: &str| match field.strip_prefix("regarding.") {
        Some(part) => value(stored_as, object, &format!("involvedObject.{part}")),
        None if field == "reportingController" => value(stored_as, object, "reportingComponent"),
        None => value(stored_as, object, field),
    };
    options.labels.matches_by(|key| object["metadata"]["labels"][key].as_str()) && options.fields.matches(stored)
}

/// The labels that one selector was last held against, as JSON, and whether they matched. Neighbours in a collection, such as
/// the pods of a ReplicaSet, have the same.
#[derive(Debug, Default)]
pub struct LastLabels<'a>(Option<(&'a str, bool)>);

impl<'a> LastLabels<'a> {
    fn matches(&mut self, options: &ListOptions, json: &'a [u8]) -> Option<bool> {
        let labels = stored::labels(json)?;
        if self.0.is_none_or(|(last, _)| last != labels) {
            self.0 = Some((labels, options.labels.matches(&serde_json::from_str(labels).ok()?)));
        }
        self.0.map(|(_, matches)| matches)
    }
}

/// What [`matches`] says, if that follows from what an object's JSON doesn't contain: a pod without the word `Failed` hasn't
/// failed, and one without `nodeName` has no node. Or from its labels, which stand near its beginning. Either takes
/// a fraction of what a [`glance`] does.
pub fn evident<'a>(
    resource: &Resource,
    options: &ListOptions,
    json: &'a [u8],
    last: &mut LastLabels<'a>,
) -> Option<bool> {
    // Of other characters JSON has several spellings.
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'));
    let lacks = |text: &str| is_plain(text) && memchr::memmem::find(json, text.as_bytes()).is_none();
    if !options.labels.is_everything() && !last.matches(options, json)? {
        return Some(false);
    }
    let mut all_hold = true;
    for (field, value, must_have) in options.fields.terms() {
        let has = if value == absent(resource, field) {
            // An event has its source in either of two fields.
            (field != "source" && lacks(pointer(resource, field)?.rsplit(['/', '.']).next()?)).then_some(true)
        } else {
            lacks(value).then_some(false)
        };
        match has {
            Some(has) if has != must_have => return Some(false),
            Some(_) => {}
            None => all_hold = false,
        }
    }
    all_hold.then_some(true)
}

/// The node of a pod, by its JSON. Of one that has none it may be what a label called `nodeName` says.
#[must_use]
pub fn node_of(json: &[u8]) -> Option<Cow<'_, str>> {
    const FIELD: &[u8] = br#""nodeName""#;
    let mut found = memchr::memmem::find_iter(json, FIELD);
    let rest = &json[found.next()? + FIELD.len()..];
    let plain = rest.strip_prefix(br#":""#).filter(|_| found.next().is_none()).and_then(|rest| {
        let end = memchr::memchr2(b'"', b'\\', rest).filter(|end| rest[*end] == b'"')?;
        str::from_utf8(&rest[..end]).ok()
    });
    let decoded = || {
        let pod = glance(api::resources::find("", "v1", "pods")?, json)?;
        Some(Cow::Owned(pod["spec"]["nodeName"].as_str()?.to_owned()))
    };
    plain.map(Cow::Borrowed).or_else(decoded)
}

/// The one node whose pods are asked for, if that is so.
#[must_use]
pub fn node_asked<'a>(resource: &Resource, options: &'a ListOptions) -> Option<&'a str> {
    let is_of_pods = (resource.group, resource.name) == ("", "pods");
    options.fields.required("spec.nodeName").filter(|node| is_of_pods && !node.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Query;
    use crate::storage_form;
    use serde_json::json;

    #[test]
    fn a_pods_node_is_found_whatever_else_is_called_so() {
        for node in ["n1", "a\"b\\"] {
            for labels in [json!({}), json!({"nodeName": "n2"}), json!({"a": "nodeName"})] {
                let pod = json!({"metadata": {"labels": labels}, "spec": {"nodeName": node}});
                for text in [format!("{pod}"), format!("{pod:#}")] {
                    assert_eq!(node_of(text.as_bytes()).as_deref(), Some(node), "{text}");
                }
            }
        }
        assert_eq!(node_of(br#"{"spec":{}}"#), None);
    }

    #[test]
    fn what_is_evident_is_what_decoding_finds() {
        let pods = api::resources::find("", "v1", "pods").expect("pods");
        let objects = [
            json!({"metadata": {"name": "p"}, "spec": {"metadata": {"labels": {"nodeName": "n2"}}}, "status": {"phase": "Pending"}}),
            json!({"metadata": {"name": "Failed", "labels": {"nodeName": "n1"}}, "spec": {"hostNetwork": false}}),
            json!({"metadata": {"name": "a\"b"}, "spec": {"nodeName": "n1", "hostNetwork": true}, "status": {"phase": "Failed"}}),
        ];
        let terms = [
            "spec.nodeName=",
            "spec.nodeName=n1",
            "status.phase=Failed",
            "spec.hostNetwork=false",
            "metadata.name=a\"b",
        ];
        let terms: Vec<String> = terms.iter().flat_map(|term| [term.to_string(), term.replace('=', "!=")]).collect();
        let (texts, mut told) = (objects.each_ref().map(Value::to_string), [0, 0]);
        for both in terms.iter().flat_map(|one| terms.iter().map(move |other| format!("{one},{other}"))) {
            for labels in ["", "nodeName", "!nodeName", "nodeName%3Dn2"] {
                let query = Query::parse(&format!("labelSelector={labels}&fieldSelector={}", both.replace('=', "%3D")));
                let options = ListOptions::parse(&query, false).expect("selectors");
                let mut last = LastLabels::default();
                for (object, json) in objects.iter().zip(&texts).flat_map(|twice| [twice; 2]) {
                    let Some(evident) = evident(pods, &options, json.as_bytes(), &mut last) else { continue };
                    assert_eq!(evident, matches(pods, &options, object), "{both} of {object}");
                    told[usize::from(evident)] += 1;
                }
            }
        }
        assert!(told.iter().all(|times| *times > 10), "{told:?}");
    }

    #[test]
    fn every_field_of_another_version_is_found_in_a_glance_at_what_is_stored() {
        let mut seen = 0;
        for resource in api::resources::all().iter().filter(|resource| resource.subresource.is_none()) {
            let stored_as = storage_form::storage_resource(resource);
            for (field, pointer) in extra(resource).iter().filter(|_| !std::ptr::eq(stored_as, resource)) {
                let mut object = json!({});
                *pointer.split('/').skip(1).fold(&mut object, |part, name| &mut part[name]) = "x".into();
                storage_form::convert(resource, stored_as, &mut object);
                let glance = glance(stored_as, object.to_string().as_bytes()).expect("an object");
                let is_selected = |value: &str| {
                    let options = ListOptions::parse(&Query::parse(&format!("fieldSelector={field}%3D{value}")), false);
                    matches_stored(stored_as, &options.expect("a selector"), &glance)
                };
                assert_eq!(["x", "y"].map(is_selected), [true, false], "{field} of {}", resource.name);
                seen += 1;
            }
        }
        assert!(seen >= 10, "{seen}");
    }
}
