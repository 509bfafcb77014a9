//! What can't be applied, since nobody could say what its author owns: values of the wrong type, and elements of a list that
//! can't be told apart. That is said before any conflict, and also of parts that the write would ignore.
//!
//! Types of built-in kinds were checked when the object was decoded.
//! Source: `sigs.k8s.io/structured-merge-diff` typed/validate.go, `kube-openapi/pkg/schemaconv`.

use std::collections::HashSet;
use std::fmt::{Display, Write as _};

use serde_json::Value;

use super::schema::{Keys, Schema};
use crate::custom::schema::member;
use crate::meta;

/// So many faults are told.
const FAULTS_MAX: usize = 16;

/// What is wrong with an object, in the words of Kubernetes; `None` if nothing is.
#[must_use]
pub fn objection(schema: Schema<'_>, object: &Value) -> Option<String> {
    let mut walk = Walk::default();
    walk.look(schema, object);
    match walk.faults.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        all => Some(format!("errors:\n  {}", all.join("\n  "))),
    }
}

/// The first list, map or struct in an object that is owned as a whole, as `.spec.tolerations`.
#[must_use]
pub fn first_atomic(schema: Schema<'_>, value: &Value) -> Option<String> {
    match (value, schema.elements()) {
        (Value::Object(map), _) if schema.has_members() => map.iter().find_map(|(name, inner)| {
            let member = schema.member(name).filter(|member| member.is_named)?;
            Some(format!(".{name}{}", first_atomic(member.schema, inner)?))
        }),
        (Value::Array(list), Some((element, _))) => list
            .iter()
            .enumerate()
            .find_map(|(index, inner)| Some(format!("[{index}]{}", first_atomic(element, inner)?))),
        (Value::Object(_) | Value::Array(_), _) => Some(String::new()),
        _ => None,
    }
}

#[derive(Default)]
struct Walk {
    place: String,
    faults: Vec<String>,
}

impl Walk {
    fn tell(&mut self, fault: impl Display) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(format!("{}: {fault}", self.place));
        }
    }

    fn below(&mut self, step: impl Display, schema: Schema<'_>, value: &Value) {
        if !(value.is_object() || value.is_array() || matches!(schema, Schema::Custom(_))) {
            return;
        }
        let length = self.place.len();
        // Writing to memory can't fail.
        let _ = write!(self.place, "{step}");
        self.look(schema, value);
        self.place.truncate(length);
    }

    fn look(&mut self, schema: Schema<'_>, value: &Value) {
        // What a custom object owns as a whole has types within it too.
        let own = if let Schema::Custom(own) = schema { own } else { &Value::Null };
        if let Some(expected) = expected(own, value) {
            return self.tell(format_args!("expected {expected}, got {:.64}", value.to_string()));
        }
        match (value, schema.elements()) {
            (Value::Object(map), _) => {
                for (name, inner) in map {
                    let owned = schema.member(name).map(|member| member.schema);
                    if let Some(known) = owned.or_else(|| member(own, name).map(Schema::Custom)) {
                        self.below(format_args!(".{name}"), known, inner);
                    }
                }
            }
            (Value::Array(list), Some((element, keys))) => {
                self.elements(own.get("items").map_or(element, Schema::Custom), keys, list)
            }
            (Value::Array(list), None) => {
                let Some(element) = own.get("items") else { return };
                for (index, inner) in list.iter().enumerate() {
                    self.below(format_args!("[{index}]"), Schema::Custom(element), inner);
                }
            }
            _ => {}
        }
    }

    fn elements(&mut self, schema: Schema<'_>, keys: Keys<'_>, list: &[Value]) {
        let mut seen = HashSet::new();
        for (index, element) in list.iter().enumerate() {
            if let Some(why) = nameless(keys, element) {
                return self.tell(format_args!("element {index}: associative list {why}"));
            }
            let name = named(keys, element);
            self.below(&name, schema, element);
            if !seen.insert(name.clone()) {
                self.tell(format_args!("duplicate entries for key {name}"));
            }
        }
    }
}

/// What a value should be by a JSON schema, if it isn't. A null passes for anything.
fn expected(schema: &Value, value: &Value) -> Option<&'static str> {
    let (is_so, what) = match (meta::text(schema, "/type"), meta::text(schema, "/format")) {
        ("object", _) => (value.is_object(), "map"),
        ("array", _) => (value.is_array(), "list"),
        ("integer" | "number", _) => (value.is_number(), "numeric (int or float)"),
        ("boolean", _) => (value.is_boolean(), "boolean"),
        ("string", "" | "byte") => (value.is_string(), "string"),
        ("string", _) => (!value.is_object() && !value.is_array(), "any scalar"),
        _ => return None,
    };
    (!is_so && !value.is_null()).then_some(what)
}

/// Why nothing tells an element of a custom object's list from others.
fn nameless(keys: Keys<'_>, element: &Value) -> Option<&'static str> {
    match keys {
        Keys::Value if element.is_null() => Some("without keys has an element that's an explicit null"),
        Keys::Custom(..) if element.is_null() => Some("with keys may not have a null element"),
        Keys::Custom(..) if !element.is_object() => Some("with keys may not have non-map elements"),
        Keys::Custom(names, schema) => {
            let has = |name| element.get(name).is_some() || schema["properties"][name].get("default").is_some();
            let has_any = names.iter().filter_map(Value::as_str).any(has);
            (!has_any).then_some("with keys has an element that omits all key fields")
        }
        Keys::Value | Keys::Named(_) => None,
    }
}

/// What tells an element from others, as `[name="a"]`.
fn named(keys: Keys<'_>, element: &Value) -> String {
    let step = keys.step(element);
    let named = step.strip_prefix("k:").and_then(|keys| api::raw::read::<Value>(keys).ok());
    match named {
        Some(Value::Object(keys)) => {
            let keys: Vec<String> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        _ => format!("[={element}]"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn two_containers_of_one_name_are_told() {
        let deployment = Schema::of_type(api::schema::kind_type("apps", "v1", "Deployment"));
        let told = |containers: Value| {
            objection(deployment, &json!({"spec": {"template": {"spec": {"containers": containers}}}}))
        };
        let ports = json!([{"containerPort": 80}, {"containerPort": 80, "protocol": "TCP"}]);
        assert_eq!(told(json!([{"name": "a"}, {"name": "b"}])), None);
        assert_eq!(
            told(json!([{"name": "a"}, {"name": "a"}])).as_deref(),
            Some(r#".spec.template.spec.containers: duplicate entries for key [name="a"]"#)
        );
        let place = r#".spec.template.spec.containers[name="a"]"#;
        assert_eq!(
            told(json!([{"name": "a", "ports": ports, "env": [{"name": "A"}, {"name": "A"}]}])),
            Some(format!(
                "errors:\n  {place}.env: duplicate entries for key [name=\"A\"]\n  {place}.ports: duplicate entries for key [containerPort=80,protocol=\"TCP\"]"
            ))
        );
        let kept = json!({"metadata": {"finalizers": ["a.b/c", "a.b/c"]}});
        let told = objection(deployment, &kept);
        assert_eq!(told.as_deref(), Some(r#".metadata.finalizers: duplicate entries for key [="a.b/c"]"#));
    }
}
