//! An amount that is applied is compared as it is spelled: `0.5` is a conflict with who owns `500m`.
//!
//! Decoding gives each its canonical form. So, as with [`super::nulls`], other spellings are put back for the merge, and what comes
//! of that is decoded once more.

use api::quantity::Quantity;
use api::schema::{Element, Shape, TypeId};
use serde_json::Value;

/// The amounts of an object that Kubernetes would store otherwise than they are spelled, by their JSON pointers.
pub fn unusual(ty: Option<TypeId>, object: &Value) -> Vec<(String, Value)> {
    ty.map(|ty| within(Shape::One(Element::Ref(ty)), object)).unwrap_or_default()
}

/// Puts what was [`unusual`] back into an object that was decoded. The pointers hold: decoding takes no element out of a list,
/// but fills one that is null, and refuses one of another type.
pub fn restore(unusual: Vec<(String, Value)>, decoded: &mut Value) {
    for (pointer, said) in unusual {
        if let Some(amount) = decoded.pointer_mut(&pointer) {
            *amount = said;
        }
    }
}

fn within(shape: Shape, value: &Value) -> Vec<(String, Value)> {
    let below = |step: &str, shape: Shape, inner: &Value| {
        let mut found = within(shape, inner);
        for (pointer, _) in &mut found {
            *pointer = format!("/{}{pointer}", step.replace('~', "~0").replace('/', "~1"));
        }
        found
    };
    match (shape, value) {
        (Shape::One(Element::Quantity), _) if is_unusual(value) => vec![(String::new(), value.clone())],
        (Shape::One(Element::Ref(ty)), Value::Object(map)) => {
            map.iter().filter_map(|(name, inner)| Some(below(name, ty.field(name)?.shape, inner))).flatten().collect()
        }
        (Shape::Map(element), Value::Object(map)) => {
            map.iter().flat_map(|(name, inner)| below(name, Shape::One(element), inner)).collect()
        }
        (Shape::List(element @ Element::Ref(_)), Value::Array(list)) => {
            list.iter().enumerate().flat_map(|(at, inner)| below(&at.to_string(), Shape::One(element), inner)).collect()
        }
        _ => Vec::new(),
    }
}

fn is_unusual(amount: &Value) -> bool {
    let Some(text) = amount.as_str() else { return amount.is_number() };
    // Kubernetes stores `1.025` as it is, so two who say that agree.
    let is_kept = text.split_once('.').is_some_and(|(whole, rest)| {
        whole != "0"
            && !rest.ends_with('i')
            && rest.bytes().take_while(u8::is_ascii_digit).count() == 3
            && !rest.starts_with("000")
    });
    !is_kept && text.parse::<Quantity>().is_ok_and(|amount| amount.to_string() != text)
}
