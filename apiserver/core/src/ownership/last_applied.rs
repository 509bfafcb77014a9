//! What kubectl applied before it applied through the server: an annotation with the whole object.
//!
//! Who changes over from one way to the other meets no conflict with himself.
//! Source: `managedfields/internal/{lastappliedmanager,lastappliedupdater}.go`.

use serde_json::Value;

use super::managers::Managers;
use super::schema::Schema;
use super::{Conflicts, Writer, apply, compare};
use crate::kinds::ANNOTATION_BYTES_MAX;
use crate::meta;

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const KUBECTL: &str = "kubectl";

fn annotation(object: &Value) -> Option<&str> {
    meta::string_map(object, "/metadata/annotations").find(|(key, _)| *key == ANNOTATION).map(|(_, text)| text)
}

/// As [`apply`]; kubectl may change what it applied before by itself unless somebody has changed it since, and
/// its annotation is kept true.
///
/// # Errors
/// See [`apply`].
pub fn apply_with_annotation(
    schema: Schema<'_>,
    live: &Value,
    applied: &Value,
    managers: &mut Managers,
    writer: Writer<'_>,
    force: bool,
) -> Result<Value, Conflicts> {
    let first = apply(schema, live, applied, managers, writer, force);
    let Some(before) = annotation(live).filter(|_| writer.manager.name == KUBECTL) else { return first };
    let mut merged = match first {
        Ok(merged) => merged,
        Err(conflicts) => {
            let before: Value = api::raw::read(before).unwrap_or_default();
            let since = compare::objects(schema, &before, live);
            let still_his = compare::fields(schema, &before).minus(&since.modified).minus(&since.removed);
            if let Some(left) = conflicts.except(&still_his) {
                return Err(left);
            }
            apply(schema, live, applied, managers, writer, true)?
        }
    };
    if annotation(&merged).is_some() {
        note(&mut merged, applied.clone());
    }
    Ok(merged)
}

/// Without the annotation, if that would be too large: it is why people change over.
fn note(merged: &mut Value, mut applied: Value) {
    let forget = |object: &mut Value| {
        if let Some(Value::Object(all)) = meta::metadata_mut(object).get_mut("annotations") {
            all.remove(ANNOTATION);
        }
    };
    forget(&mut applied);
    merged["metadata"]["annotations"][ANNOTATION] = format!("{applied}\n").into();
    let bytes = meta::string_map(merged, "/metadata/annotations").map(|(key, value)| key.len() + value.len());
    if bytes.sum::<usize>() > ANNOTATION_BYTES_MAX {
        forget(merged);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::{Manager, Operation, update};
    use serde_json::json;

    #[test]
    fn kubectl_takes_over_from_itself() {
        let schema = Schema::of_type(api::schema::kind_type("", "v1", "ConfigMap"));
        let map = |a: &str| json!({"metadata": {"name": "m"}, "data": {"a": a}});
        let mut live = map("1");
        live["metadata"]["annotations"][ANNOTATION] = map("1").to_string().into();
        let manager = |name: &str, operation| Manager {
            operation,
            name: name.to_owned(),
            api_version: "v1".to_owned(),
            subresource: String::new(),
        };
        let mut managers = Managers::new();
        let before = manager("kubectl-client-side-apply", Operation::Update);
        update(schema, &Value::Null, &live, &mut managers, Writer { manager: &before, now: "" });
        let mut apply = |name: &str, object: &Value| {
            let manager = manager(name, Operation::Apply);
            apply_with_annotation(schema, &live, object, &mut managers, Writer { manager: &manager, now: "" }, false)
        };
        assert!(apply("other", &map("2")).is_err());
        let merged = apply("kubectl", &map("2")).expect("its own field");
        assert_eq!(merged["data"]["a"], "2");
        assert_eq!(annotation(&merged), Some(format!("{}\n", map("2")).as_str()));
        let large = apply("kubectl", &map(&"x".repeat(ANNOTATION_BYTES_MAX))).expect("its own field");
        assert_eq!(annotation(&large), None);
    }
}
