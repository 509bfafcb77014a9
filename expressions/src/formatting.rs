//! `format`, and numbers as Go writes them.
//!
//! Messages of rules are made with it, and may be compared. The library's follows a later version than Kubernetes asks for.
//! Source: cel-go `ext/formatting.go`, version 2 of its strings; `golang.org/x/text/number` for English.

use kube_cel::cel::objects::Value as Cel;

use crate::meter::Meter;
use crate::value::{NO_OVERLOAD, Val};
use crate::{descend, pattern};

/// Digits behind the point, unless a clause says otherwise; and the most that it may ask for.
const PRECISION: usize = 6;
const PRECISION_MAX: usize = 1000;

impl Meter {
    /// A text with a value in the place of each clause, such as `%.2f`.
    pub(crate) fn formatted(&mut self, template: &str, values: &Val<'_>) -> Result<String, String> {
        let (mut out, mut rest, mut values) = (String::new(), template, values.entries()?);
        while let Some((before, clause)) = rest.split_once('%') {
            out.push_str(before);
            let (precision, behind) = precision(clause)?;
            let mut letters = behind.chars();
            let made = match letters.next().ok_or("unexpected end of string")? {
                '%' if behind.len() == clause.len() => "%".to_owned(),
                verb => self.clause(verb, precision, &values.next().ok_or("index out of range")?.1)?,
            };
            self.work(made.len())?;
            out.push_str(&made);
            rest = letters.as_str();
        }
        Ok(out + rest)
    }

    fn clause(&mut self, verb: char, precision: usize, value: &Val<'_>) -> Result<String, String> {
        let wrong = || format!("error during formatting: %{verb} doesn't take a value of type {}", value.type_name());
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(match (verb, value, value.as_str()) {
            ('s', ..) => self.shown(value)?,
            ('X', ..) => self.clause('x', precision, value)?.to_uppercase(),
            ('d' | 'b' | 'o' | 'x', Val::Plain(Cel::Int(number)), _) => whole(verb, (*number).into()),
            ('d' | 'b' | 'o' | 'x', Val::Plain(Cel::UInt(number)), _) => whole(verb, (*number).into()),
            ('b', Val::Plain(Cel::Bool(flag)), _) => whole(verb, (*flag).into()),
            ('x', Val::Plain(Cel::Bytes(bytes)), _) => hex(bytes),
            ('x', _, Some(text)) => hex(text.as_bytes()),
            ('e' | 'f', Val::Plain(Cel::Float(number)), _) => fraction(verb, precision, *number),
            ('e' | 'f', _, Some(name @ ("NaN" | "Infinity" | "-Infinity"))) => {
                fraction(verb, precision, name.parse().map_err(|_| wrong())?)
            }
            _ => return Err(wrong()),
        })
    }

    /// What `%s` makes of a value.
    fn shown(&mut self, value: &Val<'_>) -> Result<String, String> {
        let shown = match (value, value.type_name()) {
            (Val::Type(name @ ("Duration" | "Timestamp")), _) => format!("google.protobuf.{name}"),
            (Val::Type(name), _) => (*name).to_owned(),
            (_, "null_type") => "null".to_owned(),
            (_, "opaque" | "optional_type") => return Err(NO_OVERLOAD.to_owned()),
            (_, "list") => {
                let elements = value.entries()?.map(|(_, element)| self.written(&element));
                format!("[{}]", elements.collect::<Result<Vec<_>, _>>()?.join(", "))
            }
            (_, "map") => {
                let members = value.entries()?.map(|(key, member)| Ok([self.written(&key)?, self.written(&member)?]));
                let mut members = members.collect::<Result<Vec<_>, String>>()?;
                members.sort();
                format!("{{{}}}", Vec::from_iter(members.iter().map(|member| member.join(":"))).join(", "))
            }
            _ => self.apply("string", false, vec![value.clone()])?.as_str().ok_or(NO_OVERLOAD)?.to_owned(),
        };
        self.work(1 + shown.len()).map(|()| shown)
    }

    /// A part of a list or a map, as an expression would have it.
    fn written(&mut self, value: &Val<'_>) -> Result<String, String> {
        let shown = descend(|| self.shown(value))?;
        Ok(match (value, value.type_name()) {
            (Val::Plain(Cel::Float(number)), _) if number.is_finite() => format!("{number:.PRECISION$}"),
            (_, "string" | "double") => quoted(&shown),
            (_, "bytes") => format!("b{}", quoted(&shown)),
            (_, name @ ("Duration" | "Timestamp")) => format!("{}({})", name.to_lowercase(), quoted(&shown)),
            _ => shown,
        })
    }
}

/// The digits that a clause asks for, and what follows them.
fn precision(clause: &str) -> Result<(usize, &str), String> {
    let Some(digits) = clause.strip_prefix('.') else { return Ok((PRECISION, clause)) };
    let (digits, rest) = digits.split_at(digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len()));
    let precision = digits.parse().ok().filter(|precision| *precision <= PRECISION_MAX);
    Ok((precision.ok_or_else(|| format!("a precision is a number up to {PRECISION_MAX}"))?, rest))
}

fn whole(verb: char, number: i128) -> String {
    let (sign, size) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
    match verb {
        'b' => format!("{sign}{size:b}"),
        'o' => format!("{sign}{size:o}"),
        'x' => format!("{sign}{size:x}"),
        _ => number.to_string(),
    }
}

fn fraction(verb: char, precision: usize, number: f64) -> String {
    let size = match number.abs() {
        size if size.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "∞".to_owned(),
        size if verb == 'f' => in_thousands(&format!("{size:.precision$}")),
        size => {
            let (digits, power) = with_power(&format!("{size:.PRECISION$e}"));
            let raised = |sign: char| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(sign.to_digit(10)? as usize);
            let power = format!("{power:+03}").replace('+', "");
            format!("{digits}×10{}", power.chars().map(|sign| raised(sign).unwrap_or('⁻')).collect::<String>())
        }
    };
    // `%e` takes its precision for a width.
    let width = if verb == 'e' { precision } else { 0 };
    format!("{:>width$}", if number < 0.0 { format!("-{size}") } else { size })
}

fn in_thousands(number: &str) -> String {
    let mut grouped = number.to_owned();
    let point = number.find('.').unwrap_or(number.len());
    (1..point).rev().skip(2).step_by(3).for_each(|at| grouped.insert(at, ','));
    grouped
}

/// The two parts of a number as Rust writes it for `{:e}`.
fn with_power(number: &str) -> (String, i32) {
    let (digits, power) = number.split_once('e').unwrap_or((number, "0"));
    (digits.to_owned(), power.parse().unwrap_or(0))
}

/// A number with as few digits as tell it from others: Go's `%g`.
pub(crate) fn shortest(number: f64) -> String {
    match with_power(&format!("{number:e}")) {
        _ if number.is_infinite() => if number > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        (_, -4..=5) => number.to_string(),
        (digits, power) => format!("{digits}e{power:+03}"),
    }
}

/// Go's `%q`.
fn quoted(text: &str) -> String {
    let escaped = |c: char| match "\"\\\x07\x08\x0c\n\r\t\x0b".find(c) {
        Some(at) => format!(r"\{}", &r#""\abfnrtv"#[at..=at]),
        None if c.is_ascii_control() => format!(r"\x{:02x}", u32::from(c)),
        None if c.is_ascii() || pattern::is_like(c.encode_utf8(&mut [0; 4]), r"[^\pC\pZ]") => c.to_string(),
        None if c.len_utf16() == 1 => format!(r"\u{:04x}", u32::from(c)),
        None => format!(r"\U{:08x}", u32::from(c)),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}
