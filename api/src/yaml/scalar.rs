//! What a scalar means.
//!
//! Source: yaml.org/type/{null,bool,int,float,binary}.html, as far as `go.yaml.in/yaml/v2` follows them; `sigs.k8s.io/yaml` for keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// What `!!` stands for.
pub(super) const OWN_TAGS: &str = "tag:yaml.org,2002:";

/// The value of a scalar. A tag that nobody knows makes a text of it.
pub(super) fn value(text: String, tag: Option<&str>, is_plain: bool) -> Result<Value, String> {
    let wanted = tag.map(|tag| tag.strip_prefix(OWN_TAGS).unwrap_or("str"));
    let fits = match wanted {
        None if is_plain => |_: &Value| true,
        Some("null") => Value::is_null,
        Some("bool") => Value::is_boolean,
        Some("int") => |value: &Value| value.is_i64() || value.is_u64(),
        Some("float") => Value::is_number,
        Some("binary") => {
            let bytes = STANDARD.decode(text.replace(['\r', '\n'], ""));
            let bytes = bytes.map_err(|_| "!!binary value contains invalid base64 data")?;
            return Ok(String::from_utf8_lossy(&bytes).into());
        }
        _ => return Ok(text.into()),
    };
    if is_not_finite(&text) {
        return Err(format!("JSON has no number {text}"));
    }
    match (meaning(&text).filter(fits), wanted) {
        (None, Some(wanted)) => Err(format!("cannot decode `{text:.64}` as a !!{wanted}")),
        (meant, _) => Ok(meant.unwrap_or_else(|| text.into())),
    }
}

fn is_not_finite(word: &str) -> bool {
    matches!(unsigned(word), ".inf" | ".Inf" | ".INF") || matches!(word, ".nan" | ".NaN" | ".NAN")
}

fn unsigned(word: &str) -> &str {
    word.strip_prefix(['-', '+']).unwrap_or(word)
}

/// What a word without quotes means, unless it is a text: `yes`, `~`, `0644`, `1_000`.
pub(super) fn meaning(word: &str) -> Option<Value> {
    match word {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => Some(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => Some(false.into()),
        _ if word.starts_with('.') => {
            let is_parted = |part: &str| !(part.starts_with('_') || part.ends_with('_') || part.contains("__"));
            word.split(['.', 'e', 'E', '-', '+']).all(is_parted).then(|| float(&word.replace('_', "")))?
        }
        _ if word.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '+')) => {
            let bare = word.replace('_', "");
            integer(&bare).or_else(|| float(&bare))
        }
        _ => None,
    }
}

/// As a literal of Go, if 64 bits hold it.
fn integer(word: &str) -> Option<Value> {
    let (radix, digits) = match unsigned(word).split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (16, digits),
        Some(("0o" | "0O", digits)) => (8, digits),
        Some(("0b" | "0B", digits)) => (2, digits),
        _ => (if unsigned(word).starts_with('0') { 8 } else { 10 }, unsigned(word)),
    };
    let size = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if word.starts_with('-') { 0_i64.checked_sub_unsigned(size).map(Value::from) } else { Some(size.into()) }
}

fn float(word: &str) -> Option<Value> {
    word.parse().ok().and_then(serde_json::Number::from_f64).map(Value::Number)
}

/// The name that a scalar gives to a member of a map, if it can be one.
pub(super) fn key(scalar: &Value) -> Option<String> {
    match scalar {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => Some(as_short_float(number.as_f64()? as f32)),
        Value::Number(_) | Value::Bool(_) => Some(scalar.to_string()),
        _ => None,
    }
}

/// As Go's `%g` writes it.
fn as_short_float(number: f32) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((_, -4..6)) => number.to_string(),
        Some((digits, power)) => format!("{digits}e{power:+03}"),
        None => scientific.replace("inf", ".inf"),
    }
}
