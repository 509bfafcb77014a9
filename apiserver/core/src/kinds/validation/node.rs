//! Nodes: their taints, which addresses their pods get, that they live, and what happens on them.

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::metadata::is_worth_reading;
use super::placement;
use crate::meta::{items, text};

const OLDEST: &str = "OldestEmulationVersion";

pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes blames a field of the metadata.
    placement::taints(items(spec, "/taints"), "taints", &Place::OBJECT.field("metadata"), causes);
    let networks = items(spec, "/podCIDRs");
    for (index, network) in networks.iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item("podCIDRs", index), network, names::network(network));
    }
    let families: Vec<bool> = networks.iter().filter_map(Value::as_str).map(|one| one.contains(':')).collect();
    if families.len() > 2 || matches!(families[..], [first, second] if first == second) {
        let why = "may specify no more than one CIDR for each IP family";
        causes.invalid(place.field("podCIDRs"), &spec["podCIDRs"], why);
    }
}

/// What kept pods away before there were fields for it.
pub(super) fn annotations(node: &Value, _: &Place<'_>, causes: &mut Causes) {
    const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
    const AVOIDED: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";
    let place = Place::OBJECT.field("metadata.annotations");
    let json = |key: &str| {
        node["metadata"]["annotations"][key].as_str().filter(|json| is_worth_reading(json)).unwrap_or("null")
    };
    match api::raw::read::<Option<Vec<Value>>>(json(TAINTS)) {
        Ok(taints) => placement::taints(&taints.unwrap_or_default(), TAINTS, &place, causes),
        Err(why) => causes.invalid(place, &TAINTS.into(), &why.to_string()),
    }
    match api::raw::read(json(AVOIDED)) {
        Ok(avoided) => {
            for (index, one) in items(&avoided, "/preferAvoidPods").iter().enumerate() {
                let (owner, place) = (&one["podSignature"]["podController"], place.item(AVOIDED, index));
                if owner.is_null() {
                    causes.required(place.field("PodSignature"), "");
                } else if owner["controller"] != true {
                    let place = place.field("PodSignature.PodController.Controller");
                    causes.invalid(place, &false.into(), "must point to a controller");
                }
            }
        }
        Err(why) => causes.invalid(place.field("AvoidPods"), &AVOIDED.into(), &why.to_string()),
    }
}

/// Kubernetes looks at this only when a node registers, and blames a field of the metadata.
pub(super) fn created(node: &Value, causes: &mut Causes) {
    if let Some(bytes) = node["status"]["nodeInfo"]["swap"]["capacity"].as_i64().filter(|bytes| *bytes <= 0) {
        causes.invalid("metadata.nodeSwapStatus.capacity", &bytes.into(), "must be greater than zero");
    }
}

/// What is given to a node once stays.
pub(super) fn update(old: &Value, new: &Value, causes: &mut Causes) {
    if !items(old, "/spec/podCIDRs").is_empty() && old["spec"]["podCIDRs"] != new["spec"]["podCIDRs"] {
        let why = r#"node updates may not change podCIDR except from "" to valid"#;
        causes.forbidden("spec.podCIDRs", why);
    }
    if old["spec"]["externalID"] != new["spec"]["externalID"] {
        causes.forbidden("spec.externalID", "may not be updated");
    }
    let provider = text(old, "/spec/providerID");
    if !provider.is_empty() && provider != text(new, "/spec/providerID") {
        let why = r#"node updates may not change providerID except from "" to valid"#;
        causes.forbidden("spec.providerID", why);
    }
}

/// What keeps a namespace is known by its domain, or is Kubernetes itself.
pub(super) fn finalizers(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    items(spec, "/finalizers").iter().for_each(|name| finalizer(name, &place.field("finalizers"), causes));
}

/// The same as `finalize` tells it.
pub(super) fn finalizers_by_index(namespace: &Value, causes: &mut Causes) {
    for (index, name) in items(namespace, "/spec/finalizers").iter().enumerate() {
        finalizer(name, &Place::OBJECT.field("spec").item("finalizers", index), causes);
    }
}

fn finalizer(name: &Value, place: &Place<'_>, causes: &mut Causes) {
    let text = name.as_str().unwrap_or("");
    if !text.contains('/') && !super::metadata::FINALIZERS.contains(&text) {
        causes.invalid(place, name, "name is neither a standard finalizer name nor is it fully qualified");
    }
    causes.invalid_text(place, text, names::qualified_name(text));
}

/// Longest words of an event.
const WORD_CHARS_MAX: usize = 128;
const MESSAGE_CHARS_MAX: usize = 1024;

/// What only the older kind of events may say, by its names in the newer and in the older.
const OUTDATED: [(&str, &str); 4] = [
    ("deprecatedCount", "count"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedSource", "source"),
];

/// A field, unless it is null or a part with nothing in it.
fn said<'a>(event: &'a Value, field: &str) -> Option<&'a Value> {
    event.get(field).filter(|value| !value.is_null() && value.as_object().is_none_or(|part| !part.is_empty()))
}

/// An event of the newer kind says when, what, and who tells it.
/// Source: `pkg/apis/core/validation/events.go`.
pub(super) fn new_event(event: &Value, causes: &mut Causes) {
    if said(event, "eventTime").is_none() {
        causes.required("eventTime", "");
    } else {
        reporter(event, "reportingController", causes);
    }
    let kind = text(event, "/type");
    if !matches!(kind, "Normal" | "Warning") {
        causes.invalid("type", &"".into(), &format!("has invalid value: {kind}"));
    }
    for (field, told) in OUTDATED {
        if said(event, field).is_some() {
            causes.invalid(told, &"".into(), "needs to be unset");
        }
    }
    if text(event, "/regarding/namespace").is_empty()
        && !matches!(crate::meta::namespace(event), "default" | "kube-system")
    {
        causes.invalid("involvedObject.namespace", &"".into(), "does not match event.namespace");
    }
    series(event, causes);
}

/// Each of the two kinds of events has its own `field` for who tells it.
fn reporter(event: &Value, field: &str, causes: &mut Causes) {
    let reporter = event[field].as_str().unwrap_or("");
    if reporter.is_empty() {
        causes.required(field, "");
    }
    causes.invalid_text(field, reporter, names::qualified_name(reporter));
    if ["/message", "/note"].iter().any(|field| text(event, field).len() > MESSAGE_CHARS_MAX) {
        causes.invalid("message", &"".into(), &format!("can have at most {MESSAGE_CHARS_MAX} characters"));
    }
    for field in ["reportingInstance", "action", "reason"] {
        match text(event, &["/", field].concat()) {
            "" => causes.required(field, ""),
            word if word.len() > WORD_CHARS_MAX => {
                causes.invalid(field, &"".into(), &format!("can have at most {WORD_CHARS_MAX} characters"));
            }
            _ => {}
        }
    }
}

fn series(event: &Value, causes: &mut Causes) {
    if let Some(series) = event.get("series") {
        if series["count"].as_i64().unwrap_or(0) < 2 {
            causes.invalid("series.count", &"".into(), "should be at least 2");
        }
        if series.get("lastObservedTime").is_none() {
            causes.required("series.lastObservedTime", "");
        }
    }
}

/// What an event is about, and who told it, stays.
pub(super) fn event_update(old: &Value, new: &Value, causes: &mut Causes) {
    // One that was written by the older API needn't say all of this, and may have any name.
    causes.excuse("metadata.name");
    if said(new, "eventTime").is_some() {
        reporter(new, "reportingController", causes);
    }
    if old.get("series") != new.get("series") {
        series(new, causes);
    }
    for (field, told) in OUTDATED.into_iter().filter(|(field, _)| said(old, field) != said(new, field)) {
        causes.invalid(told, &new[field], "field is immutable");
    }
    for (field, told) in [
        ("eventTime", "eventTime"),
        ("regarding", "involvedObject"),
        ("reason", "reason"),
        ("reportingController", "reportingController"),
        ("reportingInstance", "reportingInstance"),
        ("action", "action"),
        ("related", "related"),
        ("type", "type"),
        ("note", "message"),
    ] {
        if old[field] != new[field] {
            // A text that nobody set is an empty one.
            let unset = if matches!(field, "eventTime" | "regarding" | "related") { Value::Null } else { "".into() };
            causes.invalid(told, new.get(field).unwrap_or(&unset), "field is immutable");
        }
    }
}

pub(super) fn lease(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if let Some(seconds) = spec["leaseDurationSeconds"].as_i64().filter(|seconds| *seconds <= 0) {
        causes.invalid(place.field("leaseDurationSeconds"), &seconds.into(), "must be greater than 0");
    }
    causes.not_negative(place.field("leaseTransitions"), spec["leaseTransitions"].as_i64());
    if let Some(name) = spec["strategy"].as_str() {
        strategy(name, place, causes);
    }
    if !text(spec, "/preferredHolder").is_empty() && text(spec, "/strategy").is_empty() {
        causes.forbidden(place.field("preferredHolder"), "may only be specified if `strategy` is defined");
    }
}

/// How a leader is chosen: in Kubernetes' own way, or in one with a domain.
fn strategy(name: &str, spec: &Place<'_>, causes: &mut Causes) {
    if name.contains('/') {
        causes.invalid_text(spec.field("strategy").field("strategy"), name, names::qualified_name(name));
    } else if name != OLDEST {
        causes.unsupported(spec.field("strategy").field("strategy"), name, &[OLDEST]);
    }
}

/// An event is beside what it is about; one about what has no namespace is in the default one.
pub(super) fn event(event: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (own, about) = (crate::meta::namespace(event), text(event, "/involvedObject/namespace"));
    let is_placed = match (about, said(event, "eventTime")) {
        ("", time) => own == "default" || own == "kube-system" && time.is_some(),
        (_, time) => own == about || time.is_some(),
    };
    if !is_placed {
        let of_object = place.field("involvedObject");
        causes.invalid(of_object.field("namespace"), &about.into(), "does not match event.namespace");
    }
    if said(event, "eventTime").is_some() {
        reporter(event, "reportingComponent", causes);
    }
}

/// Who would lead says which version he is (KEP-4355).
pub(super) fn candidate(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let [binary, emulated] = ["binaryVersion", "emulationVersion"].map(|field| {
        let version = spec[field].as_str().filter(|version| !version.is_empty())?;
        if !super::slices::is_version(version) {
            causes.invalid(place.field(field), &spec[field], "must be a valid semantic version");
            return None;
        }
        let numbers: Option<Vec<u64>> =
            version.split(['.', '-', '+']).take(3).map(|number| number.parse().ok()).collect();
        let is_released = !version.split('+').next()?.contains('-');
        Some((numbers?, is_released))
    });
    if binary < emulated && spec["binaryVersion"] != "" {
        causes.invalid(
            place.field("binaryVersion"),
            &spec["binaryVersion"],
            "must be greater than or equal to `emulationVersion`",
        );
    }
    match text(spec, "/strategy") {
        OLDEST if emulated.is_none() => causes
            .required(place.field("emulationVersion"), &format!("must be specified when `strategy` is '{OLDEST}'")),
        "" => {}
        other => strategy(other, place, causes),
    }
}
