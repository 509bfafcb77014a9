//! Functions to which the libraries answer otherwise than CEL for Go, or not at all.
//!
//! Each was found by `apiserver/server/tests/upstream/{expressions,odd-expressions}.txt`.

use std::ops::RangeInclusive;

use api::quantity::{Format, Quantity};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use kube_cel::cel::Value as Cel;
use percent_encoding::percent_decode_str;

use crate::functions::library;
use crate::url::{self, Url};
use crate::value::{Made, NO_OVERLOAD, Val};
use crate::{duration, format, formatting, meter};

const OVERFLOW: &str = "integer overflow";
/// The years 1 to 9999, from 1970.
const SECONDS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

/// `None` if the libraries are right.
pub(crate) fn call<'a>(name: &str, args: &[Cel]) -> Option<Made<'a>> {
    let theirs = |name, is_method, arg: Cel| library(name, is_method, vec![arg]).map_err(|error| error.to_string());
    let made: Result<Cel, String> = match (name, args) {
        ("duration", [same @ Cel::Duration(_)])
        | ("timestamp", [same @ Cel::Timestamp(_)])
        | ("bytes", [same @ Cel::Bytes(_)]) => Ok(same.clone()),
        ("int", [Cel::Timestamp(time)]) => Ok(time.timestamp().into()),
        ("int", [Cel::Duration(span)]) => Ok(span.num_nanoseconds()?.into()),
        ("string", [Cel::Duration(span)]) => Ok(format!("{}s", span.as_seconds_f64()).into()),
        ("string", [Cel::Timestamp(time)]) => Ok(without_zeros(&time.to_rfc3339()).replace("+00:00", "Z").into()),
        ("string", [Cel::Float(number)]) => Ok(formatting::shortest(*number).into()),
        ("string", [Cel::Bytes(bytes)]) if str::from_utf8(bytes).is_err() => {
            Err("invalid UTF-8 in bytes, cannot convert to string".to_owned())
        }
        ("int", [Cel::Float(number)]) if number.abs() >= i64::MAX as f64 => Err(OVERFLOW.to_owned()),
        ("-_", [Cel::Int(i64::MIN)]) => Err(OVERFLOW.to_owned()),
        ("_+_", [span @ Cel::Duration(_), time @ Cel::Timestamp(_)]) => {
            (time.clone() + span.clone()).map_err(|error| error.to_string())
        }
        ("sum", [Cel::List(spans)]) if matches!(spans.first(), Some(Cel::Duration(_))) => spans[1..]
            .iter()
            .try_fold(spans[0].clone(), |sum, span| sum + span.clone())
            .map_err(|error| error.to_string()),
        ("isQuantity", [Cel::String(text)]) => Ok(plain_quantity(text).is_ok().into()),
        ("quantity", [Cel::String(text)]) => plain_quantity(text).and_then(|plain| theirs(name, false, plain.into())),
        ("isInteger", [amount]) if theirs("asInteger", true, amount.clone()).is_err() => {
            theirs(name, true, amount.clone()).map(|_| false.into())
        }
        ("optional.ofNonZeroValue", [Cel::Timestamp(time)]) if time.timestamp() == *SECONDS.start() => {
            return Some(Ok(Val::optional(None)));
        }
        ("timestamp", [Cel::Int(seconds)]) => {
            theirs(name, false, Timestamp::from_second(*seconds).ok()?.to_string().into())
        }
        (_, [Cel::Timestamp(time), zone @ ..]) if name.starts_with("get") => {
            let time = Timestamp::from_millisecond(time.timestamp_millis()).ok()?;
            self::zone(zone).and_then(|zone| part(name, &time.to_zoned(zone)))
        }
        ("split", [Cel::String(text), Cel::String(by)]) if by.is_empty() => {
            Ok(text.chars().map(String::from).collect::<Vec<_>>().into())
        }
        ("indexOf" | "lastIndexOf", [_, Cel::String(part), from @ Cel::Int(_)]) if part.is_empty() => Ok(from.clone()),
        ("indexOf" | "lastIndexOf", [_, _, Cel::Int(from @ ..0)]) => Err(format!("index out of range: {from}")),
        ("lastIndexOf", [Cel::String(text), _, Cel::Int(from)]) if *from >= text.chars().count() as i64 => {
            Ok(Cel::Int(-1))
        }
        ("lists.range", [Cel::Int(..0)]) => Ok(Vec::<Cel>::new().into()),
        ("format.named", [format @ Cel::String(_)]) => {
            let known = theirs(name, false, format.clone()).ok().filter(|known| *known != Cel::Null);
            return Some(Ok(Val::optional(known.map(Val::Plain))));
        }
        ("validate", [named, Cel::String(text)]) => {
            let faults = format::faults(meter::format_of(named)?.0, text);
            return Some(Ok(Val::optional((!faults.is_empty()).then(|| Val::of_library(&faults.into())))));
        }
        ("semver" | "isSemver", [Cel::String(text), Cel::Bool(true)]) => theirs(name, false, completed(text).into()),
        ("duration", [Cel::String(text)]) => match duration::of_go(text) {
            Some(span) => theirs(name, false, format!("{}ns", span.as_nanos()).into()),
            None => Err("type conversion error from 'string' to 'google.protobuf.Duration'".to_owned()),
        },
        // A URL is its text: the library's is the WHATWG's, which mends and completes what Go's leaves alone.
        ("isURL", [Cel::String(text)]) => Ok(url::is_of_request(text).into()),
        ("url", [Cel::String(text)]) if url::is_of_request(text) => url::parse(text).map(|_| args[0].clone()),
        ("url", [Cel::String(text)]) => Err(format!("URL parse error during conversion from string: {text:.256}")),
        ("getScheme" | "getHost" | "getHostname" | "getPort" | "getEscapedPath" | "getQuery", [Cel::String(text)]) => {
            url::parse(text).map(|url| of_url(name, &url))
        }
        _ => return None,
    };
    Some(made.map(|made| Val::of_library(&made)))
}

/// An error for a time or a duration that Go's types can't hold.
pub(crate) fn within_range(made: Val<'_>) -> Made<'_> {
    match &made {
        Val::Plain(Cel::Duration(span)) if span.num_nanoseconds().is_none() => Err(OVERFLOW.to_owned()),
        Val::Plain(Cel::Timestamp(time)) if !SECONDS.contains(&time.timestamp()) => {
            Err("timestamp overflow".to_owned())
        }
        _ => Ok(made),
    }
}

/// A quantity in a form that the library can't get wrong. It refuses 40 digits, and overflows when it compares `1e200` with
/// `1`. What is beyond 2^63 becomes 10^19.
fn plain_quantity(text: &str) -> Result<String, String> {
    if let Ok(whole) = text.parse::<i64>() {
        return Ok(whole.to_string());
    }
    let amount = text.parse::<Quantity>().map_err(|error| error.to_string())?;
    // Go itself caps those with a binary suffix.
    let is_capped = amount.value().saturating_abs() == i64::MAX && amount.format() != Format::BinarySi;
    Ok(if is_capped { format!("{}e19", amount.sign()) } else { amount.to_string() })
}

/// A time without those that end its fraction.
fn without_zeros(time: &str) -> String {
    let Some(zone) = time.rfind(['+', '-']).filter(|_| time.contains('.')) else { return time.to_owned() };
    [time[..zone].trim_end_matches('0'), &time[zone..]].concat()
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

fn of_url(function: &str, url: &Url<'_>) -> Cel {
    let ((name, port), decoded) =
        (url.name_and_port(), |text| percent_decode_str(text).decode_utf8_lossy().into_owned());
    match function {
        "getScheme" => url.scheme.to_ascii_lowercase().into(),
        "getHost" => decoded(url.host).into(),
        "getHostname" => decoded(name).into(),
        "getPort" => port.into(),
        "getEscapedPath" => url.escaped_path().into(),
        _ => url.parameters().into(),
    }
}

/// By its name or its offset.
fn zone(given: &[Cel]) -> Result<TimeZone, String> {
    match given {
        [] => Ok(TimeZone::UTC),
        [Cel::String(name)] if name.is_empty() => Ok(TimeZone::UTC),
        [Cel::String(offset)] if offset.starts_with(|c: char| c.is_ascii_digit()) => {
            zone(&[format!("+{offset}").into()])
        }
        [Cel::String(name)] => DateTimeParser::new().parse_time_zone(name.as_str()).map_err(|error| error.to_string()),
        _ => Err(NO_OVERLOAD.to_owned()),
    }
}

/// All but the date count from 0.
fn part(name: &str, time: &Zoned) -> Result<Cel, String> {
    Ok(Cel::Int(match name {
        "getFullYear" => time.year().into(),
        "getMonth" => (time.month() - 1).into(),
        "getDate" => time.day().into(),
        "getDayOfMonth" => (time.day() - 1).into(),
        "getDayOfWeek" => time.weekday().to_sunday_zero_offset().into(),
        "getDayOfYear" => (time.day_of_year() - 1).into(),
        "getHours" => time.hour().into(),
        "getMinutes" => time.minute().into(),
        "getSeconds" => time.second().into(),
        "getMilliseconds" => time.millisecond().into(),
        _ => return Err(NO_OVERLOAD.to_owned()),
    }))
}
