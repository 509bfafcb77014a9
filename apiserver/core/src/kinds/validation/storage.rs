//! Volumes, claims to them, and classes of them.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePersistentVolume, ValidatePersistentVolumeClaim,
//! `pkg/apis/storage/validation/validation.go`.

use std::collections::BTreeSet;

use api::names;
use api::quantity::Quantity;
use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::resources;
use crate::meta::{at, items, string_map, text};

const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Where a volume's content may lie, in the order in which Kubernetes looks.
const SOURCES: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

fn access_modes(spec: &Value, missing: &str, place: &Place<'_>, causes: &mut Causes) {
    let modes: Vec<&str> = items(spec, "/accessModes").iter().filter_map(Value::as_str).collect();
    let place = place.field("accessModes");
    if modes.is_empty() {
        causes.required(place, missing);
    }
    for mode in modes.iter().filter(|mode| !ACCESS_MODES.contains(mode)) {
        causes.unsupported(place, mode, ACCESS_MODES);
    }
    if modes.contains(&"ReadWriteOncePod") && modes.iter().any(|mode| *mode != "ReadWriteOncePod") {
        causes.forbidden(place, "may not use ReadWriteOncePod with other access modes");
    }
}

/// An amount of which there is some.
fn size(text: &str, place: &Place<'_>, causes: &mut Causes) {
    if text.parse::<Quantity>().is_ok_and(|size| size.sign() <= 0) {
        causes.invalid(place, &text.into(), "must be greater than zero");
    }
}

/// What is asked for, by a claim or by what makes claims.
pub(super) fn claim(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let is_other = |source: &Value| {
        spec.get("dataSourceRef").is_some_and(|other| {
            ["apiGroup", "kind", "name"]
                .iter()
                .any(|field| text(source, &["/", field].concat()) != text(other, &["/", field].concat()))
        })
    };
    if let Some(source) = spec.get("dataSource").filter(|source| is_other(source)) {
        causes.invalid(place, source, "must match dataSourceRef");
    }
    access_modes(spec, "at least 1 access mode is required", place, causes);
    let at_size = place.key("resources", "storage");
    match text(spec, "/resources/requests/storage") {
        "" => causes.required(at_size, ""),
        amount => size(amount, &at_size, causes),
    }
    for field in ["dataSource", "dataSourceRef"] {
        let (Some(source), place) = (at(spec, &["/", field].concat()), place.field(field)) else { continue };
        let kind = text(source, "/kind");
        for needed in ["name", "kind"] {
            if text(source, &["/", needed].concat()).is_empty() {
                causes.required(place.field(needed), "");
            }
        }
        match text(source, "/apiGroup") {
            "" if kind != "PersistentVolumeClaim" => {
                let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
                causes.invalid(place, &kind.into(), why);
            }
            "" => {}
            group => causes.invalid_text(place.field("apiGroup"), group, names::dns1123_subdomain(group)),
        }
    }
}

/// A claim may grow, and be given its volume; all else stays.
pub(super) fn claim_update(old: &Value, new: &Value, causes: &mut Causes) {
    let is_bound = text(old, "/status/phase") == "Bound";
    causes.excuse("spec.dataSource.apiGroup");
    causes.excuse("spec.dataSourceRef.apiGroup");
    let fixed = |claim: &Value| {
        let mut spec = claim["spec"].clone();
        let is_free = |field: &str| old["spec"].get(field).is_none_or(|value| value.is_null() || value == "");
        if let Some(spec) = spec.as_object_mut() {
            if is_bound {
                spec.remove("volumeAttributesClassName");
                let resources = spec.get_mut("resources").and_then(|one| one.get_mut("requests"));
                if let Some(requests) = resources.and_then(Value::as_object_mut) {
                    requests.remove("storage");
                }
            }
            for field in ["volumeName", "storageClassName"].into_iter().filter(|field| is_free(field)) {
                spec.remove(field);
            }
        }
        spec
    };
    if fixed(old) != fixed(new) {
        let why =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        causes.forbidden("spec", why);
    }
    if old["spec"]["volumeMode"] != new["spec"]["volumeMode"] {
        causes.invalid("volumeMode", &new["spec"]["volumeMode"], "field is immutable");
    }
    let amount = |claim: &Value, path: &str| text(claim, path).parse::<Quantity>().unwrap_or(Quantity::ZERO);
    let (was, now) = (amount(old, "/spec/resources/requests/storage"), amount(new, "/spec/resources/requests/storage"));
    // One that couldn't grow as asked may ask for less, as long as it is more than there is.
    if now < was && now <= amount(old, "/status/capacity/storage") {
        causes.forbidden("spec.resources.requests.storage", "field can not be less than status.capacity");
    }
}

/// What an attachment says of a volume that a pod names itself, and that a driver has taken over.
fn inline_volume(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    const CONTEXT: &str = "in the context of inline volumes";
    let is_said = |field: &&str| spec.get(*field).is_some_and(|it| !it.is_null() && it != "" && *it != json!({}));
    for field in ["claimRef", "capacity", "storageClassName", "nodeAffinity"].into_iter().filter(is_said) {
        causes.forbidden(place.field(field), &format!("may not be specified {CONTEXT}"));
    }
    if !is_said(&"csi") {
        causes.required(place.field("csi"), &format!("has to be specified {CONTEXT}"));
    }
    if !matches!(text(spec, "/persistentVolumeReclaimPolicy"), "" | "Retain") {
        causes.forbidden(place.field("persistentVolumeReclaimPolicy"), &format!("may only be Retain {CONTEXT}"));
    }
    if !matches!(text(spec, "/volumeMode"), "" | "Filesystem") {
        let why = format!("may not specify volumeMode other than Filesystem {CONTEXT}");
        causes.forbidden(place.field("volumeMode"), &why);
    }
}

fn one_source(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut own = SOURCES.iter().filter(|source| spec.get(**source).is_some_and(|value| !value.is_null()));
    if own.next().is_none() {
        causes.required(place, "must specify a volume type");
    }
    for source in own {
        causes.forbidden(place.field(source), "may not specify more than 1 volume type");
    }
}

pub(super) fn volume(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    access_modes(spec, "", place, causes);
    if place.to_string().ends_with("inlineVolumeSpec") {
        inline_volume(spec, place, causes);
        return one_source(spec, place, causes);
    }
    let sizes: Vec<(&str, &str)> = string_map(spec, "/capacity").collect();
    if sizes.is_empty() {
        causes.required(place.field("capacity"), "");
    }
    if !matches!(sizes[..], [("storage", _)]) {
        causes.unsupported_value(place.field("capacity"), &spec["capacity"], &["storage"]);
    }
    for (name, amount) in sizes {
        size(amount, &place.key("capacity", name), causes);
        if let Some(amount) = amount.parse::<Quantity>().ok().filter(|amount| amount.sign() < 0) {
            causes.invalid(place.key("capacity", name), &amount.value().into(), "must be a valid resource quantity");
        }
    }
    one_source(spec, place, causes);
    match spec["volumeAttributesClassName"].as_str() {
        None => {}
        Some("") => causes.required(place.field("volumeAttributesClassName"), "an empty string is disallowed"),
        Some(name) => {
            causes.invalid_text(place.field("volumeAttributesClassName"), name, names::dns1123_subdomain(name))
        }
    }
    if spec.get("volumeAttributesClassName").is_some() && spec.get("csi").is_none() {
        causes.required(place.field("csi"), "has to be specified when using volumeAttributesClassName");
    }
    if spec.get("local").is_some() && spec.get("nodeAffinity").is_none() {
        causes.required(place.field("nodeAffinity"), "Local volume requires node affinity");
    }
    if text(spec, "/hostPath/path") == "/" && text(spec, "/persistentVolumeReclaimPolicy") == "Recycle" {
        let why = "may not be 'recycle' for a hostPath mount of '/'";
        causes.forbidden(place.field("persistentVolumeReclaimPolicy"), why);
    }
}

/// Where a volume's content lies stays.
pub(super) fn volume_update(old: &Value, new: &Value, causes: &mut Causes) {
    let source = |volume: &Value| {
        let mut sources: Vec<Value> = SOURCES.iter().map(|source| volume["spec"][source].clone()).collect();
        // A driver's secret for growing it may be named later.
        if old["spec"]["csi"]["controllerExpandSecretRef"].is_null()
            && let Some(Value::Object(csi)) = sources.last_mut()
        {
            csi.remove("controllerExpandSecretRef");
        }
        sources
    };
    if source(old) != source(new) {
        let why = "spec.persistentvolumesource is immutable after creation";
        causes.forbidden("spec.persistentvolumesource", why);
    }
    if old["spec"]["volumeMode"] != new["spec"]["volumeMode"] {
        causes.invalid("volumeMode", &new["spec"]["volumeMode"], "field is immutable");
    }
    if [old, new].map(|volume| volume["spec"].get("volumeAttributesClassName").is_some()) == [true, false] {
        causes.forbidden("spec.volumeAttributesClassName", "update from non-nil value to nil is forbidden");
    }
    let [was, is] = [old, new].map(|volume| &volume["spec"]["nodeAffinity"]);
    if !was.is_null() && !is_same_or_renamed(was, is) {
        let why = "field is immutable, except for updating from beta label to GA";
        causes.invalid("nodeAffinity", is, why);
    }
}

/// Whether two selectors of nodes differ in no more than labels that have left beta.
fn is_same_or_renamed(was: &Value, is: &Value) -> bool {
    const RENAMED: [(&str, &str); 5] = [
        ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
        ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
        ("beta.kubernetes.io/os", "kubernetes.io/os"),
        ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ];
    match (was, is) {
        (Value::Array(was), Value::Array(is)) => {
            was.len() == is.len() && was.iter().zip(is).all(|(was, is)| is_same_or_renamed(was, is))
        }
        (Value::Object(was), Value::Object(is)) => {
            let is_renamed =
                |name| name == "key" && RENAMED.iter().any(|(beta, now)| was[name] == *beta && is[name] == *now);
            was.keys().eq(is.keys())
                && was.keys().all(|name| is_renamed(name) || is_same_or_renamed(&was[name], &is[name]))
        }
        _ => was == is,
    }
}

pub(super) fn class(class: &Value, _: &Place<'_>, causes: &mut Causes) {
    // Kubernetes takes an empty word for none here.
    let policy = text(class, "/reclaimPolicy");
    if !matches!(policy, "" | "Delete" | "Retain") {
        causes.unsupported("reclaimPolicy", policy, &["Delete", "Retain"]);
    }
    let provisioner = text(class, "/provisioner").to_lowercase();
    if !provisioner.is_empty() {
        causes.invalid_text("provisioner", text(class, "/provisioner"), names::qualified_name(&provisioner));
    }
}

pub(super) fn class_update(old: &Value, new: &Value, causes: &mut Causes) {
    for field in ["parameters", "provisioner", "reclaimPolicy"] {
        if old[field] != new[field] {
            causes.forbidden(field, &format!("updates to {field} are forbidden."));
        }
    }
    if old["volumeBindingMode"] != new["volumeBindingMode"] {
        causes.invalid("volumeBindingMode", &new["volumeBindingMode"], "field is immutable");
    }
}

/// Pods that a quota may be about.
const SCOPES: [&str; 7] = [
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];

/// What a namespace may use.
pub(super) fn quota(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, amount) in string_map(spec, "/hard") {
        let place = place.key("hard", name);
        if resources::name(name, &place, causes) && !name.contains('/') && !resources::is_of_quota(name) {
            causes.invalid(place, &name.into(), "must be a standard resource for quota");
        }
        resources::amount(name, amount, &place, causes);
    }
    let scopes = items(spec, "/scopes");
    let has = |scope: &str| scopes.iter().any(|one| one == scope);
    for _ in scopes.iter().filter(|scope| !SCOPES.iter().any(|known| *scope == known)) {
        causes.invalid(place.field("scopes"), &spec["scopes"], "unsupported scope");
    }
    for (one, other) in [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")] {
        if has(one) && has(other) {
            causes.invalid(place.field("scopes"), &spec["scopes"], "conflicting scopes");
        }
    }
}

/// What a quota is about stays.
pub(super) fn quota_update(old: &Value, new: &Value, causes: &mut Causes) {
    let scopes = |quota: &Value| items(quota, "/spec/scopes").iter().map(ToString::to_string).collect::<BTreeSet<_>>();
    if scopes(old) != scopes(new) {
        causes.invalid("spec.scopes", &new["spec"]["scopes"], "field is immutable");
    }
}

/// Which pods a quota counts.
pub(super) fn scope(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes names the list for its elements.
    let at_list = place.above();
    let (scope, operator) = (text(one, "/scopeName"), text(one, "/operator"));
    if !SCOPES.contains(&scope) {
        causes.invalid(format_args!("{at_list}.scopeName"), &scope.into(), "unsupported scope");
    }
    match operator {
        "In" | "NotIn" if items(one, "/values").is_empty() => {
            let why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            causes.required(format_args!("{at_list}.values"), why);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => causes.invalid(format_args!("{at_list}.operator"), &operator.into(), "not a valid selector operator"),
    }
}

/// Objections to a class of volumes; none at all may be asked for.
pub(super) fn class_or_none(name: &str) -> Vec<String> {
    if name.is_empty() { Vec::new() } else { names::dns1123_subdomain(name) }
}

/// What each of a namespace's pods, containers or claims may use.
pub(super) fn limits(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all = items(spec, "/limits");
    for (index, one) in all.iter().enumerate() {
        let (kind, place) = (text(one, "/type"), place.item("limits", index));
        causes.invalid_text(place.field("type"), kind, names::qualified_name(kind));
        if names::qualified_name(kind).is_empty()
            && !kind.contains('/')
            && !matches!(kind, "Pod" | "Container" | "PersistentVolumeClaim" | "")
        {
            causes.invalid(place.field("type"), &kind.into(), "must be a standard limit type or fully qualified");
        }
        if all[..index].iter().any(|other| text(other, "/type") == kind) {
            causes.duplicate(place.field("type"), kind);
        }
        for side in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            let path = ["/", side].concat();
            if kind == "Pod" && side.starts_with("default") && one.get(side).is_some() {
                causes.forbidden(place.field(side), "may not be specified when `type` is 'Pod'");
                continue;
            }
            for (name, _) in string_map(one, &path) {
                let place = place.key(side, name);
                if matches!(kind, "Pod" | "Container") {
                    resources::name_of_container(name, &place, causes);
                } else {
                    resources::name(name, &place, causes);
                }
            }
        }
        in_order(one, &place, causes);
        ratios(one, &place, causes);
    }
}

/// How many times what is asked for the limit may be: at least once, and no more than the limits allow.
fn ratios(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, text) in string_map(one, "/maxLimitRequestRatio") {
        let (Ok(ratio), place) = (text.parse::<Quantity>(), place.key("maxLimitRequestRatio", name)) else { continue };
        let milli = |quantity: &Quantity| quantity.milli_value() as f64;
        if milli(&ratio) < 1000.0 {
            causes.invalid(place, &text.into(), &format!("ratio {text} is less than 1"));
        }
        let amount = |side: &str| one[side].get(name)?.as_str()?.parse::<Quantity>().ok();
        if let Some((most, least)) = amount("max").zip(amount("min")) {
            let allowed = milli(&most) / milli(&least);
            if milli(&ratio) / 1000.0 > allowed {
                let why = format!("ratio {text} is greater than max/min = {allowed:.6}");
                causes.invalid(place, &text.into(), &why);
            }
        }
    }
}

/// Two amounts of a limit, which of the fields is blamed if the first is more, with whose value, and what they are called.
type Pair = (&'static str, &'static str, &'static str, bool, &'static str, &'static str);

/// The least, what is asked for if nothing is said, what is allowed then, and the most.
fn in_order(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    const PAIRS: [Pair; 6] = [
        ("min", "max", "min", false, "min value", "max value"),
        ("min", "defaultRequest", "defaultRequest", true, "min value", "default request value"),
        ("defaultRequest", "max", "defaultRequest", false, "default request value", "max value"),
        ("defaultRequest", "default", "defaultRequest", false, "default request value", "default limit value"),
        ("min", "default", "default", false, "min value", "default value"),
        ("default", "max", "default", true, "default value", "max value"),
    ];
    for (less, more, blamed, is_second_told, less_told, more_told) in PAIRS {
        for (name, low) in string_map(one, &["/", less].concat()) {
            let Some(high) = one[more].get(name).and_then(Value::as_str) else { continue };
            let (Ok(least), Ok(most)) = (low.parse::<Quantity>(), high.parse::<Quantity>()) else { continue };
            if least > most {
                let value = if is_second_told { high } else { low };
                let why = format!("{less_told} {low} is greater than {more_told} {high}");
                causes.invalid(place.key(blamed, name), &value.into(), &why);
            }
        }
    }
}
