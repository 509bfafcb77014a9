//! The rules that the types of Kubernetes 1.36 declare for their fields (KEP-5073), which no recorded answer of 1.34 vouches for.
//!
//! `cargo xtask facts` takes them from Go's source into `declared.txt`. Wherever a stored kind has such a field, an object with
//! nothing else breaks each rule and another just keeps it: only the first may be blamed there, for the rule's reason.

use api::resources::Resource;
use api::schema::{Element, Field, Presence, Shape, TypeId};

use super::*;
use crate::storage_form::storage_resource;

/// A field of a kind.
struct Spot {
    resource: &'static Resource,
    /// From the object down to it, through the first element of each list.
    above: Vec<&'static Field>,
    field: &'static Field,
}

impl Spot {
    /// As it is blamed.
    fn path(&self) -> String {
        let step = |field: &&Field| [field.name, if matches!(field.shape, Shape::List(_)) { "[0]." } else { "." }];
        self.above.iter().flat_map(step).chain([self.field.name]).collect()
    }

    /// Null leaves the field out.
    fn object(&self, value: &Value) -> Value {
        let around = |part, field: &&Field| match field.shape {
            Shape::List(_) => json!({field.name: [part]}),
            _ => json!({field.name: part}),
        };
        let part = merged(json!({}), &json!({self.field.name: value}));
        merged(self.above.iter().rev().fold(part, around), &json!({"metadata": {"name": "x"}}))
    }

    /// What the field then holds, and all that is said against the object.
    fn write(&self, before: Option<&Value>, value: &Value) -> (Value, String) {
        let (mut new, bare) = (self.object(value), json!({"metadata": {"name": "x"}}));
        let verdict = match before {
            Some(before) => prepare_update(self.resource, Part::Main, &self.object(before), &mut new),
            None if self.path().starts_with("status.") => prepare_update(self.resource, Part::Status, &bare, &mut new),
            None => prepare_create(self.resource, "default", &moment(), &mut new),
        };
        let pointer = format!("/{}", self.path().replace("[0]", ".0").replace('.', "/"));
        (new.pointer(&pointer).cloned().unwrap_or_default(), causes(verdict))
    }

    /// One of many values of its type.
    fn sample(&self, number: usize) -> Value {
        sample(self.field.shape, number)
    }

    fn list(&self, numbers: impl IntoIterator<Item = usize>) -> Value {
        numbers.into_iter().map(|number| self.sample(number)[0].take()).collect()
    }

    fn holds(&self, rule: &str) -> bool {
        let (name, argument) = rule.split_once('=').unwrap_or((rule, ""));
        let (bound, mut place, mut before) = (argument.parse::<usize>().unwrap_or(0), self.path(), None);
        let (reason, kept, broken) = match name {
            "default" => return self.write(None, &Value::Null).0.to_string().trim_matches('"') == argument,
            "required" => ("Required", self.sample(1), Value::Null),
            // A zero may count as none.
            "minimum" if self.field.presence != Presence::IfSet => ("Invalid", json!(bound), json!(-1)),
            "minimum" => ("Invalid", json!(bound), json!(bound as i64 - 1)),
            "maximum" => ("Invalid", json!(bound), json!(bound + 1)),
            "maxBytes" | "maxLength" => ("TooLong", json!("x".repeat(bound)), json!("x".repeat(bound + 1))),
            "maxItems" => ("TooMany", self.list(0..bound), self.list(0..=bound)),
            "format" => ("Invalid", json!(of_format(argument)[0]), json!(of_format(argument)[1])),
            "unique" => {
                place += "[1]";
                ("Duplicate", self.list([1, 2]), self.list([1, 1]))
            }
            "immutable" => {
                before = Some(self.write(None, &self.sample(1)).0);
                ("Invalid", self.sample(1), self.sample(2))
            }
            _ => panic!("how is {rule} broken?"),
        };
        let end = if before.is_some() { format!("immutable ({reason})") } else { format!("({reason})") };
        let is_blamed = |value| {
            let is_it = |line: &str| line.starts_with(&format!("{place}: ")) && line.ends_with(&end);
            self.write(before.as_ref(), value).1.lines().any(is_it)
        };
        is_blamed(&broken) && !is_blamed(&kept)
    }
}

fn sample(shape: Shape, number: usize) -> Value {
    match shape {
        Shape::List(element) => json!([sample(Shape::One(element), number)]),
        Shape::Map(element) => json!({"a": sample(Shape::One(element), number)}),
        Shape::One(Element::Ref(ty)) => {
            ty.fields().iter().take(2).map(|field| (field.name, sample(field.shape, number))).collect()
        }
        Shape::One(Element::Int32 | Element::Int64) => number.into(),
        Shape::One(_) => number.to_string().into(),
    }
}

/// A text that just has a format, and one that just hasn't.
fn of_format(format: &str) -> [&'static str; 2] {
    match format {
        "k8s-short-name" => ["a-b", "a.b"],
        "k8s-long-name" => ["a.b", "A.b"],
        "k8s-long-name-caseless" => ["A.b", "a_b"],
        "k8s-label-key" => ["a.io/B_c", "a/b/c"],
        "k8s-path-segment-name" => ["A b", "a/b"],
        "k8s-resource-pool-name" => ["a.b/c", "a//c"],
        "k8s-extended-resource-name" | "k8s-resource-fully-qualified-name" => ["a.io/b", "b"],
        "k8s-uuid" => ["6b1e4a2c-2f0c-4d0e-9c53-0a1b2c3d4e5f", "6B1E4A2C-2F0C-4D0E-9C53-0A1B2C3D4E5F"],
        _ => panic!("what has the format {format}?"),
    }
}

/// Shows each rule of a type and of those below it.
fn walk(resource: &'static Resource, ty: TypeId, above: &[&'static Field], each: &mut dyn FnMut(&Spot, &str)) {
    let Some(name) = ty.full_name().strip_prefix("io.k8s.api.").map(|name| format!("{name} ")) else { return };
    for line in include_str!("declared.txt").lines().filter_map(|line| line.strip_prefix(&name)) {
        let (field, rules) = line.split_once(' ').expect("a field and its rules");
        let spot = Spot { resource, above: above.to_vec(), field: ty.field(field).expect(line) };
        rules.split(' ').for_each(|rule| each(&spot, rule));
    }
    for field in ty.fields() {
        if let Shape::One(Element::Ref(inner)) | Shape::List(Element::Ref(inner)) = field.shape {
            walk(resource, inner, &[above, &[field]].concat(), each);
        }
    }
}

#[test]
fn what_the_types_declare_is_enforced() {
    let (mut tried, mut broken) = (0, Vec::new());
    let is_stored = |one: &&'static Resource| one.has_verb("watch") && storage_resource(one) == *one;
    for resource in api::resources::all().iter().filter(is_stored) {
        walk(resource, resource.ty.expect("built in"), &[], &mut |spot, rule| {
            // Fields of features that are off are dropped. A default of zero is that of any field.
            if spot.write(None, &spot.sample(1)).0.is_null() || matches!(rule, "default=" | "default=0") {
                return;
            }
            tried += 1;
            broken.extend((!spot.holds(rule)).then(|| format!("{} {} {rule}", resource.kind, spot.path())));
        });
    }
    assert!(broken.is_empty(), "{broken:#?}");
    expect!["324"].assert_eq(&tried.to_string());
}
