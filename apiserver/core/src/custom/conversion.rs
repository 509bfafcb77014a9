//! Conversion by webhook: what is asked for objects of another version, and what of the answer counts.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go`.

use api::names;
use serde_json::{Value, json};

use crate::admission::webhook::review_version;
use crate::kinds::ANNOTATION_BYTES_MAX;
use crate::meta;

/// How a definition's objects are converted, if somebody outside does it: its `spec.conversion.webhook`.
pub fn webhook(definition: &Value) -> Option<Value> {
    let conversion = &definition["spec"]["conversion"];
    (conversion["strategy"] == "Webhook").then(|| conversion["webhook"].clone())
}

/// The ConversionReview that asks for objects in another version.
pub fn review(webhook: &Value, objects: &[&Value], api_version: &str, id: &str) -> Value {
    let version = review_version(&webhook["conversionReviewVersions"]);
    json!({"kind": "ConversionReview", "apiVersion": format!("apiextensions.k8s.io/{version}"),
        "request": {"uid": id, "desiredAPIVersion": api_version, "objects": objects}})
}

/// The objects of an answer, in the order in which they were asked for. Of their metadata a webhook changes labels and
/// annotations alone.
///
/// # Errors
/// What is wrong with the answer, to follow the words "conversion webhook for …".
pub fn answered(
    webhook: &Value,
    objects: &[&Value],
    api_version: &str,
    id: &str,
    answer: &Value,
) -> Result<Vec<Value>, String> {
    let response = &answer["response"];
    // Webhooks of `v1beta1` never had to say what they answer.
    let is_strict = review_version(&webhook["conversionReviewVersions"]) == "v1";
    let (version, kind) = (meta::text(answer, "/apiVersion"), meta::text(answer, "/kind"));
    if is_strict && (version, kind) != ("apiextensions.k8s.io/v1", "ConversionReview") {
        return Err(format!(
            "failed: expected a ConversionReview of apiextensions.k8s.io/v1, got {kind:?} of {version:?}"
        ));
    }
    if is_strict && response["uid"] != id {
        return Err(format!("failed: expected response.uid={id:?}, got {}", response["uid"]));
    }
    if response["result"]["status"] != "Success" {
        let (status, message) = (meta::text(response, "/result/status"), meta::text(response, "/result/message"));
        return Err(match message {
            "" => format!("failed: response.result.status was '{status}', not 'Success'"),
            _ => format!("failed: {message}"),
        });
    }
    let converted = meta::items(response, "/convertedObjects");
    if converted.len() != objects.len() {
        return Err(format!("returned {} objects, expected {}", converted.len(), objects.len()));
    }
    let one = |(converted, original): (&Value, &&Value)| {
        if converted["apiVersion"] != api_version || converted["kind"] != original["kind"] {
            let got = (&converted["apiVersion"], &converted["kind"]);
            return Err(format!("returned an invalid converted object: {}, Kind={}", got.0, got.1));
        }
        // Or objects that come back in another order would be shown, and stored, with each other's contents.
        let is_other = |field: &&str| meta::field(converted, field) != meta::field(original, field);
        if let Some(field) = ["name", "namespace", "uid"].into_iter().find(is_other) {
            let (was, is) = (meta::field(original, field), meta::field(converted, field));
            return Err(format!("returned an invalid object: must have the same {field}: {was} != {is}"));
        }
        let mut kept = converted.clone();
        kept["metadata"] = original["metadata"].clone();
        for field in ["labels", "annotations"] {
            match &converted["metadata"][field] {
                Value::Null => meta::unset(&mut kept, field),
                Value::Object(all) if all.is_empty() => meta::unset(&mut kept, field),
                same if *same == original["metadata"][field] => {}
                other if are_valid(field, other) => meta::set(&mut kept, field, other.clone()),
                _ => return Err(format!("returned invalid metadata.{field}")),
            }
        }
        Ok(kept)
    };
    converted.iter().zip(objects).map(one).collect()
}

/// Whether these could be an object's `labels`, or its `annotations`.
fn are_valid(field: &str, all: &Value) -> bool {
    let is_valid = |(key, value): (&String, &Value)| match (field, value.as_str()) {
        (_, None) => false,
        ("labels", Some(value)) => names::qualified_name(key).is_empty() && names::label_value(value).is_empty(),
        (_, Some(_)) => names::qualified_name(&key.to_lowercase()).is_empty(),
    };
    let bytes = |(key, value): (&String, &Value)| key.len() + value.as_str().map_or(0, str::len);
    all.as_object().is_some_and(|all| {
        all.iter().all(is_valid) && (field == "labels" || all.iter().map(bytes).sum::<usize>() <= ANNOTATION_BYTES_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook_of(version: &str) -> Value {
        json!({"conversionReviewVersions": [version]})
    }

    #[test]
    fn a_webhook_changes_no_identity() {
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "a", "uid": "u"}, "spec": {"sails": 2}});
        let answer = |converted: Value| {
            let response = json!({"uid": "i", "result": {"status": "Success"}, "convertedObjects": [converted]});
            answered(&webhook_of("v1beta1"), &[&boat], "sea.example/v2", "i", &json!({"response": response}))
        };
        let with =
            |metadata: Value| answer(json!({"apiVersion": "sea.example/v2", "kind": "Boat", "metadata": metadata}));
        let kept =
            with(json!({"name": "a", "uid": "u", "finalizers": ["f"], "labels": {"x": "y"}})).expect("converted");
        assert_eq!(kept[0]["metadata"], json!({"name": "a", "uid": "u", "labels": {"x": "y"}}));
        for (metadata, why) in [
            (json!({"name": "b", "uid": "u"}), "same name: a != b"),
            (json!({"name": "a", "uid": "u", "namespace": "n"}), "same namespace"),
            (json!({"name": "a"}), "same uid"),
            (json!({"name": "a", "uid": "u", "labels": {"x": 1}}), "metadata.labels"),
            (json!({"name": "a", "uid": "u", "labels": {"x": "y z"}}), "metadata.labels"),
            (json!({"name": "a", "uid": "u", "annotations": {"x y": ""}}), "metadata.annotations"),
            (json!({"name": "a", "uid": "u", "annotations": {"x": "y".repeat(256 << 10)}}), "metadata.annotations"),
        ] {
            assert!(with(metadata).expect_err(why).contains(why), "{why}");
        }
        assert!(answer(boat.clone()).expect_err("the same version").contains("invalid converted object"));
    }

    #[test]
    fn only_an_answer_of_v1_must_say_what_it_is_and_to_what() {
        for (version, kind, uid, is_right) in [
            ("apiextensions.k8s.io/v1", "ConversionReview", "i", true),
            ("apiextensions.k8s.io/v1", "ConversionReview", "", false),
            ("apiextensions.k8s.io/v1", "", "i", false),
            ("apiextensions.k8s.io/v1beta1", "ConversionReview", "i", false),
        ] {
            let response = json!({"uid": uid, "result": {"status": "Success"}});
            let answer = json!({"apiVersion": version, "kind": kind, "response": response});
            let is_taken = |asked: &str| answered(&webhook_of(asked), &[], "sea.example/v2", "i", &answer).is_ok();
            assert_eq!(["v1", "v1beta1"].map(is_taken), [is_right, true], "{answer}");
        }
    }
}
