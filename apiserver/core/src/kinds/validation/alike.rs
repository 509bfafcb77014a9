//! Whether what may not change has stayed: `1Ki` is `1024`.
//!
//! Source: apimachinery `pkg/api/equality`.

use api::quantity::Quantity;
use api::schema::{Element, Shape, type_named};
use serde_json::Value;

/// Whether two parts of a type, such as `core.v1.PodSpec`, differ at most in how amounts are written.
pub(super) fn alike(ty: &str, one: &Value, other: &Value) -> bool {
    one == other
        || type_named(&["io.k8s.api.", ty].concat()).is_some_and(|ty| parts(Shape::One(Element::Ref(ty)), one, other))
}

fn parts(shape: Shape, one: &Value, other: &Value) -> bool {
    let element = Shape::One(shape.element());
    let shape_of = |name: &str| match shape {
        Shape::One(Element::Ref(ty)) => ty.field(name).map_or(Shape::One(Element::String), |field| field.shape),
        _ => element,
    };
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| parts(element, one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(name, one)| other.get(name).is_some_and(|other| parts(shape_of(name), one, other)))
        }
        (Value::String(one), Value::String(other)) if matches!(shape.element(), Element::Quantity) => {
            one.parse::<Quantity>().ok() == other.parse().ok()
        }
        _ => one == other,
    }
}
