//! Storage drivers: what they can, where they run, and what they say of their volumes.
//!
//! Source: `pkg/apis/storage/validation/validation.go`.

use std::collections::{BTreeMap, BTreeSet};

use api::names;
use api::quantity::Quantity;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Must, Of, Selector, Whole};
use super::seen::Seen;
use super::volume;
use crate::meta::{at, items, string_map, text};

pub(super) const LINES: &[Line] = &[
    ("CSIDriverSpec", "fsGroupPolicy", Of(&["File", "None", "ReadWriteOnceWithFSType"])),
    ("CSIDriverSpec", "", Whole(driver)),
    ("CSINodeDriver", "name", Must("")),
    ("CSINodeDriver", "name", Always(volume::driver)),
    ("CSINodeDriver", "nodeID", Must("")),
    ("CSINodeDriver", "", Whole(on_node)),
    ("CSINodeSpec", "", Whole(drivers)),
    ("CSIStorageCapacity", "storageClassName", Always(names::dns1123_subdomain)),
    ("CSIStorageCapacity", "nodeTopology", Selector),
    ("CSIStorageCapacity", "", Whole(capacity)),
    ("VolumeAttachmentSpec", "attacher", Must("")),
    ("VolumeAttachmentSpec", "nodeName", Always(names::dns1123_subdomain)),
    ("VolumeAttachmentSpec", "", Whole(attachment)),
    ("VolumeAttributesClass", "driverName", Must("")),
    ("VolumeAttributesClass", "", Whole(|class, _, causes| provisioner(class, "driverName", causes))),
    ("VolumeAttributesClass", "parameters", Must("must contain at least one key/value pair")),
    ("VolumeAttributesClass", "", Whole(parameters)),
    ("StorageClass", "", Whole(|class, _, causes| provisioner(class, "provisioner", causes))),
    ("StorageClass", "", Whole(parameters)),
    ("StorageClass", "", Whole(topologies)),
];

const NAME_BYTES_MAX: usize = 63;
const NODE_ID_BYTES_MAX: usize = 256;
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
const PARAMETERS_MAX: usize = 512;
/// Of all keys and values that a driver is given or tells.
const MAP_BYTES_MAX: usize = 256 * 1024;
const ERROR_BYTES_MAX: usize = 1024;

/// An element is told to be a duplicate if one before it is the same by what is compared.
fn duplicates<'a>(list: &'a [Value], key: impl Fn(&'a Value) -> &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    let mut seen = Seen::new();
    list.iter().map(key).enumerate().filter(move |(_, key)| seen.again(*key))
}

fn driver(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    const MODES: [&str; 2] = ["Persistent", "Ephemeral"];
    for mode in items(spec, "/volumeLifecycleModes").iter().filter_map(Value::as_str) {
        if !MODES.contains(&mode) {
            causes.unsupported(place.field("volumeLifecycleModes"), mode, &MODES);
        }
    }
    if let Some(seconds) = spec["nodeAllocatableUpdatePeriodSeconds"].as_i64().filter(|seconds| *seconds < 10) {
        causes.invalid(
            place.field("nodeAllocatableUpdatePeriodSeconds"),
            &seconds.into(),
            "must be greater than or equal to 10 seconds",
        );
    }
    let requests = items(spec, "/tokenRequests");
    if let Some(is_secret) = spec.get("serviceAccountTokenInSecrets").filter(|_| requests.is_empty()) {
        let why = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        causes.invalid(place.field("serviceAccountTokenInSecrets"), is_secret, why);
    }
    for (index, audience) in duplicates(requests, |request| text(request, "/audience")) {
        causes.duplicate(place.item("tokenRequests", index).field("audience"), audience);
    }
    for (index, request) in requests.iter().enumerate() {
        let why = match request["expirationSeconds"].as_i64() {
            Some(..TOKEN_SECONDS_MIN) => "may not specify a duration less than 10 minutes",
            Some(seconds) if seconds > TOKEN_SECONDS_MAX => "may not specify a duration larger than 2^32 seconds",
            _ => continue,
        };
        causes.invalid(
            place.item("tokenRequests", index).field("expirationSeconds"),
            &request["expirationSeconds"],
            why,
        );
    }
}

fn drivers(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (index, name) in duplicates(items(spec, "/drivers"), |driver| text(driver, "/name")) {
        causes.duplicate(place.item("drivers", index).field("name"), name);
    }
}

fn on_node(driver: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(driver, "/name").len() > NAME_BYTES_MAX {
        causes.too_long(place.field("name"), NAME_BYTES_MAX);
    }
    let id = text(driver, "/nodeID");
    if id.len() > NODE_ID_BYTES_MAX {
        let why = format!("must be {NODE_ID_BYTES_MAX} characters or less");
        causes.invalid(place.field("nodeID"), &id.into(), &why);
    }
    causes.not_negative(place.field("allocatable").field("count"), driver["allocatable"]["count"].as_i64());
    let keys = items(driver, "/topologyKeys");
    for (_, key) in duplicates(keys, |key| key.as_str().unwrap_or("")) {
        causes.duplicate(place, key);
    }
    for key in keys.iter().filter_map(Value::as_str) {
        if key.is_empty() {
            causes.required(place, "");
        }
        causes.invalid_text(place, key, names::qualified_name(key));
    }
}

fn capacity(object: &Value, place: &Place<'_>, causes: &mut Causes) {
    let amount = text(object, "/capacity");
    if amount.parse::<Quantity>().is_ok_and(|amount| amount.sign() < 0) {
        causes.invalid(place.field("capacity"), &amount.into(), "must be greater than or equal to 0");
    }
}

fn attachment(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let at_source = place.field("source");
    match (at(spec, "/source/persistentVolumeName"), at(spec, "/source/inlineVolumeSpec")) {
        (None, None) => {
            causes.required(at_source, "must specify exactly one of inlineVolumeSpec and persistentVolumeName");
        }
        (Some(_), Some(_)) => {
            causes.forbidden(at_source, "must specify exactly one of inlineVolumeSpec and persistentVolumeName");
            causes.pass_over(at_source.field("inlineVolumeSpec"));
        }
        (Some(name), None) if name == "" => {
            causes.required(at_source.field("persistentVolumeName"), "must specify non empty persistentVolumeName");
        }
        _ => {}
    }
}

/// The names in it, which stay.
pub(super) fn new_attachment(spec: &Value, causes: &mut Causes) {
    let driver = text(spec, "/attacher");
    causes.invalid_text("spec.attacher", driver, volume::driver(driver));
    if driver.len() > NAME_BYTES_MAX {
        causes.too_long("spec.attacher", NAME_BYTES_MAX);
    }
    if let Some(name) = spec["source"]["persistentVolumeName"].as_str() {
        causes.invalid_text("spec.source.persistentVolumeName", name, names::dns1123_subdomain(name));
    }
}

pub(super) fn attachment_status(status: &Value, causes: &mut Causes) {
    let place = Place::OBJECT.field("status");
    if bytes(status, "/attachmentMetadata") > MAP_BYTES_MAX {
        causes.too_long(place.field("attachmentMetadata"), MAP_BYTES_MAX);
    }
    for (error, place) in ["attachError", "detachError"].map(|field| (&status[field], place.field(field))) {
        if text(error, "/message").len() > ERROR_BYTES_MAX {
            // Kubernetes tells the other bound.
            causes.too_long(place.field("message"), MAP_BYTES_MAX);
        }
        super::rules::within(&place.field("errorCode"), error["errorCode"].as_i64(), 0, i32::MAX.into(), causes);
    }
}

fn bytes(part: &Value, map: &str) -> usize {
    string_map(part, map).map(|(key, value)| key.len() + value.len()).sum()
}

fn provisioner(class: &Value, field: &str, causes: &mut Causes) {
    if let Some(name) = class[field].as_str().filter(|name| !name.is_empty()).map(str::to_lowercase) {
        causes.invalid_text(field, &name, names::qualified_name(&name));
    }
}

fn parameters(class: &Value, _: &Place<'_>, causes: &mut Causes) {
    if string_map(class, "/parameters").count() > PARAMETERS_MAX {
        return causes.too_long("parameters", PARAMETERS_MAX);
    }
    if class["parameters"].get("").is_some() {
        causes.invalid("parameters", &"".into(), "field can not be empty.");
    }
    if bytes(class, "/parameters") > MAP_BYTES_MAX {
        causes.too_long("parameters", MAP_BYTES_MAX);
    }
}

/// Where volumes of a class may be.
fn topologies(class: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (terms, mut seen) = (items(class, "/allowedTopologies"), Seen::new());
    for (index, term) in terms.iter().enumerate() {
        let of_term = place.item("allowedTopologies", index);
        let expressions = items(term, "/matchLabelExpressions");
        let values = |one| items(one, "/values").iter().map(Value::as_str).collect::<BTreeSet<_>>();
        let meaning: BTreeMap<_, _> = expressions.iter().map(|one| (text(one, "/key"), values(one))).collect();
        // Kubernetes takes one that says nothing for the same as nothing before it.
        if seen.again(meaning) || expressions.is_empty() {
            causes.duplicate(of_term.field("matchLabelExpressions"), "");
        }
        for (index, key) in duplicates(expressions, |one| text(one, "/key")) {
            causes.duplicate(of_term.item("matchLabelExpressions", index).field("key"), key);
        }
        for (index, one) in expressions.iter().enumerate() {
            let place = of_term.item("matchLabelExpressions", index);
            let (key, values) = (text(one, "/key"), items(one, "/values"));
            causes.invalid_text(place.field("key"), key, names::qualified_name(key));
            if values.is_empty() {
                causes.required(place.field("values"), "");
            }
            for (index, value) in duplicates(values, |value| value.as_str().unwrap_or("")) {
                causes.duplicate(place.item("values", index), value);
            }
        }
    }
}

/// What of a driver, its place on a node or a class of it stays.
pub(super) fn update(kind: &str, old: &Value, new: &Value, causes: &mut Causes) {
    let is_immutable = "field is immutable";
    match kind {
        "csidrivers" => {
            // Kubernetes misspells the first.
            for (field, told) in
                [("attachRequired", "attachedRequired"), ("volumeLifecycleModes", "volumeLifecycleModes")]
            {
                if old["spec"][field] != new["spec"][field] {
                    causes.invalid(format_args!("spec.{told}"), &new["spec"][field], is_immutable);
                }
            }
        }
        "csinodes" => {
            // A driver may come and go, not change while it is there.
            let known: BTreeMap<_, _> =
                items(old, "/spec/drivers").iter().map(|one| (text(one, "/name"), one)).collect();
            let is_changed = |driver: &&Value| {
                let before = known.get(text(driver, "/name")).copied();
                before.is_some_and(|before| before != *driver && !only_count_differs(before, driver))
            };
            for driver in items(new, "/spec/drivers").iter().filter(is_changed) {
                causes.invalid("spec.drivers", driver, is_immutable);
            }
        }
        "csistoragecapacities" => {
            for field in ["nodeTopology", "storageClassName"].into_iter().filter(|field| old[field] != new[field]) {
                causes.invalid(field, &new[field], is_immutable);
            }
        }
        "volumeattributesclasses" => {
            if old["driverName"] != new["driverName"] {
                causes.forbidden("driverName", "updates to driverName are forbidden.");
            }
            if string_map(old, "/parameters").ne(string_map(new, "/parameters")) {
                causes.forbidden("parameters", "updates to parameters are forbidden.");
            }
        }
        _ => {}
    }
}

/// How many volumes a node takes may be learned anew.
fn only_count_differs(old: &Value, new: &Value) -> bool {
    let without = |driver: &Value| {
        let mut driver = driver.clone();
        driver["allocatable"] = Value::Null;
        driver
    };
    without(old) == without(new)
}
