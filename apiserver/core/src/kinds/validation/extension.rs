//! What custom resources have in common with Kubernetes' own kinds: fields that stay, and metadata.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation`, `pkg/apiserver/schema/objectmeta`.

use api::names;
use api::status::Cause;
use serde_json::Value;

use super::causes::{Causes, Place};
use crate::custom::{BUNDLE, has_usable_bundle, is_served};
use crate::meta::{self, at, text};

/// A definition keeps its name; once it is served, also what its objects are stored by, and once it is established, a converter
/// that can be trusted.
pub(super) fn definition_update(old: &Value, new: &Value, causes: &mut Causes) {
    let of_storage = ["/spec/scope", "/spec/names/kind"].into_iter().filter(|_| is_served(old));
    for pointer in of_storage.chain(["/spec/group", "/spec/names/plural"]) {
        if at(old, pointer) != at(new, pointer) {
            let field = pointer.trim_start_matches('/').replace('/', ".");
            causes.invalid(field, &text(new, pointer).into(), "field is immutable");
        }
    }
    if meta::has_condition(old, "Established") && has_usable_bundle(old) && !has_usable_bundle(new) {
        let why = "unable to load root certificates: unable to parse bytes as PEM block";
        causes.invalid("spec.conversion.webhookClientConfig.caBundle", &text(new, BUNDLE).into(), why);
    }
}

/// What is wrong with the type and the metadata of an object within a custom one. It needs no name.
pub(crate) fn embedded(object: &Value) -> Vec<Cause> {
    let mut causes = Causes::default();
    for (field, value) in ["apiVersion", "kind"].map(|field| (field, &object[field])) {
        match value.as_str() {
            None if value.is_null() => causes.required(field, ""),
            None => causes.invalid(field, value, "must be a string"),
            Some("") => causes.invalid(field, value, "must not be empty"),
            Some(kind) if field == "kind" => causes.invalid_text(field, kind, crate::custom::kind_name(kind)),
            Some(version) if version.matches('/').count() > 1 => {
                causes.invalid(field, value, &format!("unexpected GroupVersion string: {version}"));
            }
            Some(_) => {}
        }
    }
    let (name, namespace, place) = (meta::name(object), meta::namespace(object), Place::OBJECT.field("metadata"));
    causes.invalid_text(place.field("name"), name, names::path_segment(name));
    if !namespace.is_empty() {
        causes.invalid_text(place.field("namespace"), namespace, names::dns1123_label(namespace));
    }
    let beginning = meta::field(object, "generateName");
    // Whatever follows makes `.` a name.
    causes.invalid_text(place.field("generateName"), beginning, names::path_segment(&format!("{beginning}a")));
    super::metadata::beside_names(object, &place, &mut causes);
    causes.into_found()
}
