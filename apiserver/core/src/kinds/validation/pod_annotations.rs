//! Annotations of pods that Kubernetes itself reads, most of them from before there were fields.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePodSpecificAnnotations and its updates.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::metadata::is_worth_reading;
use super::pod::containers;
use super::{rules, volume};
use crate::kinds::pod::{APP_ARMOR, SECCOMP, SECCOMP_OF_POD, profile};
use crate::meta::{at, string_map, text};

pub(super) const MIRROR: &str = "kubernetes.io/config.mirror";
const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const ALL: &str = "/metadata/annotations";

/// Those of a pod or of a template, whose metadata is blamed at `place`.
pub(super) fn check(pod: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (of_all, mut names) = (place.field("annotations"), HashSet::new());
    for (key, value) in string_map(pod, ALL) {
        let at_key = place.key("annotations", key);
        if key == COST && (value.parse::<i32>().is_err() || value != "0" && value.starts_with(['+', '0'])) {
            causes.invalid(at_key, &value.into(), "must be a 32bit integer");
        } else if key == MIRROR && text(pod, "/spec/nodeName").is_empty() {
            causes.invalid(at_key, &value.into(), "must set spec.nodeName if mirror pod annotation is set");
        } else if key == TOLERATIONS && is_worth_reading(value) {
            tolerations(value, &of_all, causes);
        } else if key == SECCOMP_OF_POD || key.starts_with(SECCOMP) {
            if let Some(file) = value.strip_prefix("localhost/") {
                causes.invalid_text(of_all.field(key), file, volume::descends(file));
            } else if seccomp_profile(value).is_none() {
                causes.invalid(of_all.field(key), &value.into(), "must be a valid seccomp profile");
            }
        } else if let Some(name) = key.strip_prefix(APP_ARMOR) {
            if names.is_empty() {
                names.extend(containers(&pod["spec"], place).map(|(one, _)| text(one, "/name")));
            }
            if !names.contains(name) {
                causes.invalid(at_key, &name.into(), "container not found");
            }
            if !value.is_empty() && profile(value).is_none() {
                causes.invalid(at_key, &value.into(), &format!("invalid AppArmor profile name: {value:?}"));
            }
        }
    }
}

fn tolerations(written: &str, place: &Place<'_>, causes: &mut Causes) {
    let Some(ty) = api::schema::type_named("io.k8s.api.core.v1.Toleration") else { return };
    match api::raw::read::<Option<Vec<serde_json::Map<String, Value>>>>(written) {
        Ok(all) => {
            for (index, one) in all.into_iter().flatten().enumerate() {
                rules::check(ty, &one.into(), &place.item(TOLERATIONS, index), causes);
            }
        }
        Err(why) => causes.invalid(place, &TOLERATIONS.into(), &why.to_string()),
    }
}

fn seccomp_profile(annotation: &str) -> Option<Value> {
    if annotation == "docker/default" { Some(json!({"type": "RuntimeDefault"})) } else { profile(annotation) }
}

/// A profile that is named both by an annotation and by a field of the spec at `place` is the same.
pub(super) fn profiles(pod: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (Some(annotations), spec) = (at(pod, ALL), &pod["spec"]) else { return };
    let mut compare = |what: &str, key: &str, owner: &Value, place: &Place<'_>| {
        let Some(annotation) = annotations[key].as_str() else { return };
        let Some(own) = owner["securityContext"].get([what, "Profile"].concat()) else { return };
        let named = seccomp_profile(annotation).unwrap_or_default();
        let mut fields = [("type", "type"), ("localhostProfile", "profile")].into_iter();
        if let Some((field, told)) = fields.find(|(field, _)| own[field] != named[field]) {
            let why = format!("{} {told} in annotation and field must match", what.to_lowercase());
            causes.forbidden(format_args!("{place}.securityContext.{what}Profile.{field}"), &why);
        }
    };
    compare("seccomp", SECCOMP_OF_POD, spec, place);
    // A name that is given twice is refused elsewhere.
    let mut names = HashSet::new();
    for (one, place) in containers(spec, place).filter(|(one, _)| names.insert(text(one, "/name"))) {
        compare("seccomp", &[SECCOMP, text(one, "/name")].concat(), one, &place);
        let owner = if at(one, "/securityContext/appArmorProfile").is_some() { one } else { spec };
        // There the field is refused whatever it says.
        if spec["os"]["name"] != "windows" {
            compare("appArmor", &[APP_ARMOR, text(one, "/name")].concat(), owner, &place);
        }
    }
}

/// What a node has acted on stays, whether the pod is written or its status.
pub(super) fn update(old: &Value, new: &Value, causes: &mut Causes) {
    let [was, now] = [old, new].map(|pod| &pod["metadata"]["annotations"]);
    if was == now {
        return;
    }
    let place = Place::OBJECT.field("metadata");
    let changed =
        string_map(old, ALL).filter(|(key, value)| now[key] != *value).map(|(key, _)| (key, "remove or update"));
    let added = string_map(new, ALL).filter(|(key, _)| was.get(key).is_none()).map(|(key, _)| (key, "add"));
    for (key, how) in changed.chain(added).filter(|(key, _)| *key == MIRROR || key.starts_with(APP_ARMOR)) {
        let what = if key == MIRROR { "mirror pod annotation" } else { "AppArmor annotations" };
        causes.forbidden(place.key("annotations", key), &format!("may not {how} {what}"));
    }
    check(new, &place, causes);
    if was[COST] == now[COST] {
        causes.excuse(&place.key("annotations", COST).to_string());
    }
}
