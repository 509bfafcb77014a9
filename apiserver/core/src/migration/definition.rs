//! CustomResourceDefinitions of `v1beta1`. That is served no more, and still is what kube-apiserver stores: it says only once what
//! all versions share.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/{v1,v1beta1}/conversion.go`, `v1beta1/defaults.go`.

use serde_json::{Map, Value, json};

/// What may be said for all versions, and what it is called in each.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

pub(super) fn to_v1(definition: &mut Value) {
    definition["apiVersion"] = "apiextensions.k8s.io/v1".into();
    let Some(Value::Object(spec)) = definition.get_mut("spec") else { return };
    spec.entry("preserveUnknownFields").or_insert(true.into());
    let only = spec.remove("version");
    let shared = Vec::from_iter(SHARED.iter().filter_map(|(all, each)| Some((*each, spec.remove(*all)?))));
    let versions = spec.entry("versions").or_insert_with(|| json!([{"name": only, "served": true, "storage": true}]));
    for version in objects(Some(versions)) {
        version.extend(shared.iter().map(|(field, value)| ((*field).to_owned(), value.clone())));
        for column in objects(version.get_mut("additionalPrinterColumns")) {
            let path = column.remove("JSONPath");
            column.extend(path.map(|path| ("jsonPath".to_owned(), path)));
        }
    }
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion")
        && let Some(config) = conversion.remove("webhookClientConfig")
    {
        let reviews = conversion.remove("conversionReviewVersions").unwrap_or_else(|| json!(["v1beta1"]));
        conversion.insert("webhook".to_owned(), json!({"clientConfig": config, "conversionReviewVersions": reviews}));
    }
}

fn objects(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
