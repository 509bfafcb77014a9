//! Functions to which the libraries answer otherwise than CEL for Go, or not at all.
//!
//! Each was found by `apiserver/server/tests/upstream/{expressions,odd-expressions}.txt`.

pub(crate) mod opaque;
pub(crate) mod time;

use std::cmp::Ordering;

use kube_cel::cel::Value as Cel;

use crate::functions::library;
use crate::value::{Made, NO_OVERLOAD, Val};
use crate::{format, formatting, meter, pattern};

const OVERFLOW: &str = "integer overflow";

/// A value, or why there is none; `None` if the libraries are right.
type Answer = Option<Result<Cel, String>>;

/// `None` if the libraries are right.
pub(crate) fn call<'a>(name: &str, args: &[Cel]) -> Option<Made<'a>> {
    let optional = match (name, args) {
        ("optional.ofNonZeroValue", [Cel::Timestamp(at)]) if at.timestamp() == *time::SECONDS.start() => None,
        ("format.named", [format @ Cel::String(_)]) => {
            function(name, format.clone()).ok().filter(|known| *known != Cel::Null)
        }
        ("validate", [named, Cel::String(text)]) => {
            let faults = format::faults(meter::format_of(named)?.0, text);
            (!faults.is_empty()).then(|| faults.into())
        }
        _ => {
            let families = [
                time::call,
                of_numbers,
                of_texts,
                of_lists,
                opaque::of_quantities,
                opaque::of_urls,
                of_addresses,
                of_versions,
            ];
            let made = families.iter().find_map(|family| family(name, args))?;
            return Some(made.map(|made| Val::of_library(&made)));
        }
    };
    Some(Ok(Val::optional(optional.as_ref().map(Val::of_library))))
}

/// The libraries' own answer.
pub(crate) fn function(name: &str, arg: impl Into<Cel>) -> Result<Cel, String> {
    library(name, false, vec![arg.into()]).map_err(|error| error.to_string())
}

fn of_numbers(name: &str, args: &[Cel]) -> Answer {
    let unconvertible = || Err(format!("type conversion error from 'string' to '{name}'"));
    Some(match (name, args) {
        ("string", [Cel::Float(number)]) => Ok(formatting::shortest(*number).into()),
        ("int", [Cel::Float(number)]) if !(0.0..i64::MAX as f64).contains(&number.abs()) => Err(OVERFLOW.to_owned()),
        ("uint", [Cel::Float(number)]) if !(0.0..u64::MAX as f64).contains(number) => Err(OVERFLOW.to_owned()),
        ("-_", [Cel::Int(i64::MIN)]) => Err(OVERFLOW.to_owned()),
        ("uint", [Cel::String(text)]) if text.starts_with('+') => unconvertible(),
        // What is infinite or no number must say so.
        ("double", [Cel::String(text)])
            if !text.parse().is_ok_and(f64::is_finite) && !pattern::is_like(text, "(?i:[+-]?inf(inity)?|nan)") =>
        {
            unconvertible()
        }
        // The sum of nothing is a zero of the elements' type, which isn't known here: it takes that of what it meets.
        (_, [Cel::Int(0), other]) if name.starts_with('_') => {
            library(name, false, vec![zero_like(other)?, other.clone()]).map_err(|error| error.to_string())
        }
        (_, [other, Cel::Int(0)]) if name.starts_with('_') => {
            library(name, false, vec![other.clone(), zero_like(other)?]).map_err(|error| error.to_string())
        }
        _ => return None,
    })
}

fn zero_like(value: &Cel) -> Option<Cel> {
    match value {
        Cel::Float(_) => Some(Cel::Float(0.0)),
        Cel::UInt(_) => Some(Cel::UInt(0)),
        Cel::Duration(_) | Cel::Timestamp(_) => time::span(jiff::SignedDuration::ZERO),
        _ => None,
    }
}

fn of_texts(name: &str, args: &[Cel]) -> Answer {
    Some(match (name, args) {
        ("bytes", [same @ Cel::Bytes(_)]) => Ok(same.clone()),
        ("string", [Cel::Bytes(bytes)]) if str::from_utf8(bytes).is_err() => {
            Err("invalid UTF-8 in bytes, cannot convert to string".to_owned())
        }
        ("split", [Cel::String(text), Cel::String(by)]) if by.is_empty() => Ok(letters(text, -1)),
        ("split", [Cel::String(text), Cel::String(by), Cel::Int(most)]) if by.is_empty() => Ok(letters(text, *most)),
        ("replace", [Cel::String(text), Cel::String(old), Cel::String(new), Cel::Int(..0)]) => {
            Ok(text.replace(old.as_str(), new).into())
        }
        ("join", [Cel::List(texts), ..]) if !texts.iter().all(|text| matches!(text, Cel::String(_))) => {
            Err(NO_OVERLOAD.to_owned())
        }
        ("indexOf" | "lastIndexOf", [_, Cel::String(part), from @ Cel::Int(_)]) if part.is_empty() => Ok(from.clone()),
        ("indexOf" | "lastIndexOf", [_, _, Cel::Int(from @ ..0)]) => Err(format!("index out of range: {from}")),
        ("lastIndexOf", [Cel::String(text), _, Cel::Int(from)]) if *from >= text.chars().count() as i64 => {
            Ok(Cel::Int(-1))
        }
        ("lists.range", [Cel::Int(..0)]) => Ok(Vec::<Cel>::new().into()),
        _ => return None,
    })
}

/// A text in so many parts at most, or in any number if that is negative. All but the last are one character.
fn letters(text: &str, most: i64) -> Cel {
    let starts: Vec<_> = text.char_indices().map(|(at, _)| at).take(most.try_into().unwrap_or(usize::MAX)).collect();
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    starts.iter().zip(ends).map(|(&start, end)| &text[start..end]).collect::<Vec<_>>().into()
}

/// Elements that can't be compared are passed over. Source: apiserver `pkg/cel/library/lists.go`.
fn of_lists(name: &str, args: &[Cel]) -> Answer {
    let [Cel::List(list)] = args else { return None };
    let order = |one: &Cel, other: &Cel| match (one, other) {
        (Cel::Bytes(one), Cel::Bytes(other)) => Some(one.cmp(other)),
        _ => one.partial_cmp(other),
    };
    let wrong = match name {
        "isSorted" | "min" => Some(Ordering::Greater),
        "max" => Some(Ordering::Less),
        _ => return None,
    };
    if list.iter().any(|element| matches!(element, Cel::List(_) | Cel::Map(_) | Cel::Null | Cel::Opaque(_))) {
        return Some(Err(NO_OVERLOAD.to_owned()));
    }
    if name == "isSorted" {
        return Some(Ok(list.is_sorted_by(|one, next| order(one, next) != wrong).into()));
    }
    let best = list.iter().reduce(|best, next| if order(best, next) == wrong { next } else { best });
    Some(best.cloned().ok_or_else(|| format!("{name} called on empty list")))
}

fn of_addresses(name: &str, args: &[Cel]) -> Answer {
    let is_padded = |cidr: &str| cidr.split_once("/0").is_some_and(|(_, rest)| !rest.is_empty());
    Some(match (name, args) {
        ("isCIDR", [Cel::String(text)]) if is_padded(text) => Ok(false.into()),
        ("cidr" | "containsCIDR", [.., Cel::String(text)]) if is_padded(text) => {
            Err(format!("network address parse error during conversion from string: {text:.256}"))
        }
        _ => return None,
    })
}

fn of_versions(name: &str, args: &[Cel]) -> Answer {
    let version = match (name, args) {
        ("semver" | "isSemver", [Cel::String(text)] | [Cel::String(text), Cel::Bool(false)]) => text.to_string(),
        ("semver" | "isSemver", [Cel::String(text), Cel::Bool(true)]) => completed(text),
        _ => return None,
    };
    let is_too_large = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit()) && part.parse::<u64>().is_err();
    let early = version.split('+').next().and_then(|bare| bare.split_once('-'));
    let is_refused = early.is_some_and(|(_, early)| early.split('.').any(is_too_large));
    let made = function(name, if is_refused { "" } else { &version });
    // The library orders by what is said of the build too, against §10 of Semantic Versioning.
    Some(match version.split_once('+') {
        Some((bare, _)) if name == "semver" => made.and(function(name, bare)),
        _ => made,
    })
}

/// A version without its `v` and zeros before its numbers, and with three of these.
fn completed(version: &str) -> String {
    let plain = |part: &str| match part.trim_start_matches('0') {
        rest if part.len() > 1 && !rest.starts_with(|c: char| c.is_ascii_digit()) => format!("0{rest}"),
        rest if part.len() > 1 => rest.to_owned(),
        _ => part.to_owned(),
    };
    let mut parts: Vec<_> = version.strip_prefix('v').unwrap_or(version).splitn(3, '.').map(plain).collect();
    parts.resize(3, "0".to_owned());
    parts.join(".")
}
