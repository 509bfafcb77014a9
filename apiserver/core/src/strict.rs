//! Files of settings, read strictly: a field that is misspelt would leave open what it was meant to close.

use std::time::Duration;

use serde::Deserialize as _;
use serde::de::{DeserializeOwned, Deserializer, Error as _};
use serde_json::Value;

/// What a file of a kind says, in any `apiVersion`. As for Go, what is null isn't there.
///
/// # Errors
/// The place of the first fault, and the fault.
pub(crate) fn read<T: DeserializeOwned>(kind: &str, file: &Value) -> Result<T, String> {
    let mut file = file.clone();
    let members = file.as_object_mut().filter(|members| members.get("kind").is_some_and(|own| own == kind));
    members.ok_or_else(|| format!("it is no {kind}"))?.retain(|name, _| name != "kind" && name != "apiVersion");
    read_kindless(&file)
}

/// The same of a file that names no kind.
pub(crate) fn read_kindless<T: DeserializeOwned>(file: &Value) -> Result<T, String> {
    let mut file = file.clone();
    drop_nulls(&mut file);
    serde_path_to_error::deserialize(file).map_err(|error| error.to_string())
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => map.retain(|_, inner| {
            drop_nulls(inner);
            !inner.is_null()
        }),
        Value::Array(list) => list.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// Checks each element of a list, beside those before it. A fault begins with its place within the element, or with `: `.
pub(crate) fn each<T>(place: &str, list: &[T], check: impl Fn(&T, &[T]) -> Result<(), String>) -> Result<(), String> {
    let checked = |(at, one)| check(one, &list[..at]).map_err(|fault| format!("{place}[{at}]{fault}"));
    list.iter().enumerate().try_for_each(checked)
}

/// Tells a fault unless something holds.
pub(crate) fn demand(holds: bool, fault: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(fault.to_owned()) }
}

/// A field that holds a time as Go writes it, such as `1m30s`.
pub(crate) fn duration<'de, D: Deserializer<'de>>(field: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(field)?;
    let nanos = api::time::duration_nanos(&text).and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| D::Error::custom(format!("{text:?} is no time such as 30s")))
}
