//! Arithmetic and order of two whole numbers, and order of two texts: most of what loops do.
//!
//! The library would do, but to check a call's types and make a scope for it takes ten times as long as all else.
//! Source: cel-go `common/types/{int,string}.go`.

use std::cmp::Ordering;

use kube_cel::cel::objects::Value as Cel;

use crate::{Made, Val};

/// `None` of any other call.
pub(crate) fn apply<'a>(name: &str, args: &[Val<'a>]) -> Option<Made<'a>> {
    match args {
        &[Val::Plain(Cel::Int(one)), Val::Plain(Cel::Int(other))] => {
            ordered(name, || one.cmp(&other)).or_else(|| reckoned(name, one, other))
        }
        [one, other] => one.as_str().zip(other.as_str()).and_then(|(one, other)| ordered(name, || one.cmp(other))),
        _ => None,
    }
}

fn ordered<'a>(name: &str, order: impl FnOnce() -> Ordering) -> Option<Made<'a>> {
    let holds = match name {
        "_<_" => Ordering::is_lt,
        "_<=_" => Ordering::is_le,
        "_>_" => Ordering::is_gt,
        "_>=_" => Ordering::is_ge,
        _ => return None,
    };
    Some(Ok(Val::plain(holds(order()))))
}

fn reckoned<'a>(name: &str, one: i64, other: i64) -> Option<Made<'a>> {
    let made = match (name, other) {
        ("_/_", 0) => return Some(Err("division by zero".to_owned())),
        ("_%_", 0) => return Some(Err("modulus by zero".to_owned())),
        ("_+_", _) => one.checked_add(other),
        ("_-_", _) => one.checked_sub(other),
        ("_*_", _) => one.checked_mul(other),
        ("_/_", _) => one.checked_div(other),
        ("_%_", _) => one.checked_rem(other),
        _ => return None,
    };
    Some(made.map(Val::plain).ok_or_else(|| "integer overflow".to_owned()))
}
