//! Whether two objects mean the same: `1Ki` is `1024`.
//!
//! Source: apimachinery `pkg/api/equality`.

use serde_json::Value;

use crate::quantity::Quantity;
use crate::schema::{Element, Shape, type_named};

/// Whether two parts of a type, such as `core.v1.PodSpec`, differ at most in how amounts are written.
#[must_use]
pub fn alike(ty: &str, one: &Value, other: &Value) -> bool {
    one == other
        || type_named(&["io.k8s.api.", ty].concat())
            .is_some_and(|ty| alike_as(Shape::One(Element::Ref(ty)), one, other))
}

/// The same of what a field holds.
#[must_use]
pub fn alike_as(shape: Shape, one: &Value, other: &Value) -> bool {
    let element = Shape::One(shape.element());
    let shape_of = |name: &str| match shape {
        Shape::One(Element::Ref(ty)) => ty.field(name).map_or(Shape::One(Element::String), |field| field.shape),
        _ => element,
    };
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| alike_as(element, one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one
                    .iter()
                    .all(|(name, one)| other.get(name).is_some_and(|other| alike_as(shape_of(name), one, other)))
        }
        (Value::String(one), Value::String(other)) if matches!(shape.element(), Element::Quantity) => {
            one == other || one.parse::<Quantity>().is_ok_and(|one| other.parse().ok() == Some(one))
        }
        _ => one == other,
    }
}
