//! Timestamps and durations. The library passes durations through floats and 32 bits, and knows no zones.
//!
//! Source: cel-go `common/types/{timestamp,duration}.go`.

use std::ops::RangeInclusive;

use api::time::Written;
use chrono::{DateTime, Datelike as _, FixedOffset, TimeDelta, Timelike as _};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kube_cel::cel::Value as Cel;

use super::{Answer, OVERFLOW};
use crate::duration;
use crate::value::{Made, NO_OVERLOAD, Val};

/// The years 1 to 9999, from 1970.
pub(super) const SECONDS: RangeInclusive<i64> = api::time::ZERO_SECONDS..=253_402_300_799;
const OUT_OF_RANGE: &str = "timestamp overflow";

pub(super) fn call(name: &str, args: &[Cel]) -> Answer {
    Some(match (name, args) {
        ("duration", [same @ Cel::Duration(_)]) | ("timestamp", [same @ Cel::Timestamp(_)]) => Ok(same.clone()),
        ("duration", [Cel::String(text)]) => duration::of_go(text)
            .and_then(span)
            .ok_or_else(|| "type conversion error from 'string' to 'google.protobuf.Duration'".to_owned()),
        ("timestamp", [Cel::String(text)]) => read(text)
            .map(Cel::Timestamp)
            .ok_or_else(|| "type conversion error from 'string' to 'google.protobuf.Timestamp'".to_owned()),
        ("timestamp", [Cel::Int(seconds)]) => DateTime::from_timestamp(*seconds, 0)
            .map(|time| Cel::Timestamp(time.fixed_offset()))
            .ok_or_else(|| OUT_OF_RANGE.to_owned()),
        ("int", [Cel::Timestamp(time)]) => Ok(time.timestamp().into()),
        ("int", [Cel::Duration(span)]) => Ok(span.num_nanoseconds()?.into()),
        ("string", [Cel::Duration(span)]) => {
            Ok(format!("{}s", span.num_seconds() as f64 + f64::from(span.subsec_nanos()) / 1e9).into())
        }
        ("string", [Cel::Timestamp(time)]) => Ok(without_zeros(&time.to_rfc3339()).replace("+00:00", "Z").into()),
        ("_+_", [span @ Cel::Duration(_), time @ Cel::Timestamp(_)]) => {
            (time.clone() + span.clone()).map_err(|error| error.to_string())
        }
        ("sum", [Cel::List(spans)]) if matches!(spans.first(), Some(Cel::Duration(_))) => spans[1..]
            .iter()
            .try_fold(spans[0].clone(), |sum, span| sum + span.clone())
            .map_err(|error| error.to_string()),
        ("getHours", [Cel::Duration(span)]) => Ok(span.num_hours().into()),
        ("getMinutes", [Cel::Duration(span)]) => Ok(span.num_minutes().into()),
        ("getSeconds", [Cel::Duration(span)]) => Ok(span.num_seconds().into()),
        ("getMilliseconds", [Cel::Duration(span)]) => Ok(span.num_milliseconds().into()),
        (_, [Cel::Timestamp(time), zone @ ..]) if name.starts_with("get") => part(name, time, zone),
        _ => return None,
    })
}

/// A zone that is a day or more ahead becomes UTC: the library has no such.
pub(crate) fn read(text: &str) -> Option<DateTime<FixedOffset>> {
    let Written { seconds, nanos, offset } = text.parse().ok()?;
    let time = DateTime::from_timestamp(seconds, nanos.unsigned_abs())?;
    Some(FixedOffset::east_opt(offset).map_or_else(|| time.fixed_offset(), |zone| time.with_timezone(&zone)))
}

/// A duration as CEL has it, unless it has more nanoseconds than 64 bits hold.
pub(crate) fn span(span: jiff::SignedDuration) -> Option<Cel> {
    Some(Cel::Duration(TimeDelta::nanoseconds(span.as_nanos().try_into().ok()?)))
}

/// An error for a time or a duration that Go's types can't hold.
pub(crate) fn within_range(made: Val<'_>) -> Made<'_> {
    match &made {
        Val::Plain(Cel::Duration(span)) if span.num_nanoseconds().is_none() => Err(OVERFLOW.to_owned()),
        Val::Plain(Cel::Timestamp(time)) if !SECONDS.contains(&time.timestamp()) => Err(OUT_OF_RANGE.to_owned()),
        _ => Ok(made),
    }
}

/// A time without those that end its fraction.
fn without_zeros(time: &str) -> String {
    let Some(zone) = time.rfind(['+', '-']).filter(|_| time.contains('.')) else { return time.to_owned() };
    [time[..zone].trim_end_matches('0'), &time[zone..]].concat()
}

/// How far a zone is ahead of UTC at a time. It is given as hours and minutes, or by its exact name.
fn offset(zone: &str, time: &DateTime<FixedOffset>) -> Option<TimeDelta> {
    if let Some((hours, minutes)) = zone.split_once(':') {
        let [hours, minutes] = [hours, minutes].map(|number| number.parse::<i32>().ok().map(i64::from));
        return TimeDelta::try_minutes(60 * hours? + if zone.starts_with('-') { -minutes? } else { minutes? });
    }
    // `Local` is the server's zone in Go. Here a verdict doesn't depend on the server.
    if matches!(zone, "" | "Local") {
        return Some(TimeDelta::zero());
    }
    let known = TimeZone::get(zone).ok().filter(|known| known.iana_name() == Some(zone))?;
    // The last day of 9999 is beyond this library's times.
    let time = Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX);
    TimeDelta::try_seconds(known.to_offset(time).seconds().into())
}

/// All but the year and the date count from 0.
fn part(name: &str, time: &DateTime<FixedOffset>, zone: &[Cel]) -> Result<Cel, String> {
    let time = match zone {
        [] => time.naive_utc(),
        [Cel::String(zone)] => offset(zone, time)
            .and_then(|offset| time.naive_utc().checked_add_signed(offset))
            .ok_or_else(|| format!("unknown time zone {zone:.256}"))?,
        _ => return Err(NO_OVERLOAD.to_owned()),
    };
    Ok(Cel::Int(match name {
        "getFullYear" => time.year().into(),
        "getMonth" => time.month0().into(),
        "getDate" => time.day().into(),
        "getDayOfMonth" => time.day0().into(),
        "getDayOfWeek" => time.weekday().num_days_from_sunday().into(),
        "getDayOfYear" => time.ordinal0().into(),
        "getHours" => time.hour().into(),
        "getMinutes" => time.minute().into(),
        "getSeconds" => time.second().into(),
        "getMilliseconds" => (time.nanosecond() / 1_000_000).into(),
        _ => return Err(NO_OVERLOAD.to_owned()),
    }))
}
