//! Functions to which the libraries answer otherwise than CEL for Go, or not at all.
//!
//! Each was found by `apiserver/server/tests/upstream/expressions.txt`.

use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use kube_cel::cel::Value as Cel;

use crate::functions::library;
use crate::value::{Made, NO_OVERLOAD, Val};

/// `None` if the libraries are right.
pub(crate) fn call<'a>(name: &str, args: &[Cel]) -> Option<Made<'a>> {
    let theirs = |name, is_method, arg: Cel| library(name, is_method, vec![arg]).map_err(|error| error.to_string());
    let made: Result<Cel, String> = match (name, args) {
        ("duration", [same @ Cel::Duration(_)]) | ("timestamp", [same @ Cel::Timestamp(_)]) => Ok(same.clone()),
        ("int", [Cel::Timestamp(time)]) => Ok(time.timestamp().into()),
        ("int", [Cel::Duration(span)]) => Ok(span.num_nanoseconds()?.into()),
        ("string", [Cel::Duration(span)]) => Ok(format!("{}s", span.as_seconds_f64()).into()),
        ("string", [Cel::Timestamp(time)]) => Ok(time.to_rfc3339().replace("+00:00", "Z").into()),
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
        ("indexOf" | "lastIndexOf", [_, _, Cel::Int(from @ ..0)]) => Err(format!("index out of range: {from}")),
        ("lastIndexOf", [Cel::String(text), Cel::String(part), Cel::Int(from)])
            if !part.is_empty() && *from >= text.chars().count() as i64 =>
        {
            Ok(Cel::Int(-1))
        }
        ("lists.range", [Cel::Int(..0)]) => Ok(Vec::<Cel>::new().into()),
        ("format.named", [format @ Cel::String(_)]) => {
            let known = theirs(name, false, format.clone()).ok().filter(|known| *known != Cel::Null);
            return Some(Ok(Val::optional(known.map(Val::Plain))));
        }
        // A URL is its text: the library's forgets a port that is its scheme's own.
        ("url", [text @ Cel::String(_)]) => theirs(name, false, text.clone()).map(|_| text.clone()),
        ("getHost", [Cel::String(url)]) => Ok(host(url).into()),
        ("getPort", [Cel::String(url)]) => Ok(host(url)
            .rsplit_once(':')
            .map(|(_, port)| port)
            .filter(|port| !port.ends_with(']'))
            .unwrap_or("")
            .into()),
        ("getScheme" | "getHostname" | "getEscapedPath" | "getQuery", [url]) => {
            theirs("url", false, url.clone()).and_then(|url| theirs(name, true, url))
        }
        _ => return None,
    };
    Some(made.map(|made| Val::of_library(&made)))
}

/// With its port.
fn host(url: &str) -> &str {
    let rest = url.split_once(':').and_then(|(_, rest)| rest.strip_prefix("//")).filter(|_| !url.starts_with('/'));
    rest.and_then(|rest| rest.split(['/', '?', '#']).next()?.rsplit('@').next()).unwrap_or("")
}

/// By its name or its offset.
fn zone(given: &[Cel]) -> Result<TimeZone, String> {
    match given {
        [] => Ok(TimeZone::UTC),
        [Cel::String(name)] if name.is_empty() => Ok(TimeZone::UTC),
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
