//! Conversion by webhook: what is asked for objects of another version, and what of the answer counts.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go`.

use serde_json::{Value, json};

use crate::meta;

/// How a definition's objects are converted, if somebody outside does it: its `spec.conversion.webhook`.
pub fn webhook(definition: &Value) -> Option<Value> {
    let conversion = &definition["spec"]["conversion"];
    (conversion["strategy"] == "Webhook").then(|| conversion["webhook"].clone())
}

/// The ConversionReview that asks for objects in another version.
pub fn review(webhook: &Value, objects: &[&Value], api_version: &str, id: &str) -> Value {
    let version = crate::admission::webhook::review_version(&webhook["conversionReviewVersions"]);
    json!({"kind": "ConversionReview", "apiVersion": format!("apiextensions.k8s.io/{version}"),
        "request": {"uid": id, "desiredAPIVersion": api_version, "objects": objects}})
}

/// The objects of an answer, in the order in which they were asked for. Of their metadata a webhook changes labels and
/// annotations alone.
///
/// # Errors
/// What is wrong with the answer.
pub fn answered(objects: &[&Value], api_version: &str, id: &str, answer: &Value) -> Result<Vec<Value>, String> {
    let response = &answer["response"];
    if response["uid"] != id {
        return Err(format!("expected response.uid={id:?}, got {}", response["uid"]));
    }
    if response["result"]["status"] != "Success" {
        return Err(meta::text(response, "/result/message").to_owned());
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
        let mut kept = converted.clone();
        kept["metadata"] = original["metadata"].clone();
        for field in ["labels", "annotations"] {
            match converted["metadata"].get(field) {
                Some(value) => meta::set(&mut kept, field, value.clone()),
                None => meta::unset(&mut kept, field),
            }
        }
        Ok(kept)
    };
    converted.iter().zip(objects).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_changes_no_identity() {
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "a", "uid": "u"}, "spec": {"sails": 2}});
        let answer = |converted: Value| {
            let response = json!({"uid": "i", "result": {"status": "Success"}, "convertedObjects": [converted]});
            answered(&[&boat], "sea.example/v2", "i", &json!({"response": response}))
        };
        let other =
            json!({"apiVersion": "sea.example/v2", "kind": "Boat", "metadata": {"name": "b", "labels": {"x": "y"}}});
        let kept = answer(other.clone()).expect("converted").remove(0);
        assert_eq!(kept["metadata"], json!({"name": "a", "uid": "u", "labels": {"x": "y"}}));
        assert!(answer(boat.clone()).expect_err("the same version").contains("invalid converted object"));
        assert!(answered(&[&boat], "sea.example/v2", "j", &json!({"response": {"uid": "i"}})).is_err());
    }
}
