//! RFC 3339 times as Kubernetes writes them: UTC, whole seconds or microseconds.
//!
//! Always holds: what [`parse`] accepts, Go's `time.RFC3339` accepts.

mod written;

use jiff::Timestamp;

pub use self::written::{TimeError, Written};

/// In seconds since 1970. RFC 3339 can't write what lies before, though a zone may lead there.
const YEAR_ZERO: i64 = -62_167_219_200;

/// Go's zero time, in seconds since 1970. Kubernetes takes it for none.
pub const ZERO_SECONDS: i64 = -62_135_596_800;

/// Seconds since 1970 and nanoseconds of an RFC 3339 time.
///
/// # Errors
/// If the text isn't in the form of Go's `time.RFC3339`, or tells of the last day of 9999.
pub fn parse(text: &str) -> Result<(i64, i32), TimeError> {
    let Written { seconds, nanos, .. } = text.parse()?;
    Timestamp::new(seconds, nanos).map(|_| (seconds, nanos)).map_err(|_| TimeError::out_of_range(text, "day"))
}

/// `2004-01-01T01:01:01Z`; nothing if out of the calendar's range.
#[must_use]
pub fn format_seconds(seconds: i64) -> Option<String> {
    let at = Timestamp::from_second(seconds).ok().filter(|_| seconds >= YEAR_ZERO)?;
    Some(at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

/// `2004-01-01T01:01:01.000001Z`; nothing if out of the calendar's range.
#[must_use]
pub fn format_micros(seconds: i64, nanos: i32) -> Option<String> {
    let at =
        Timestamp::new(seconds, nanos).ok().filter(|at| at.as_nanosecond() >= i128::from(YEAR_ZERO) * 1_000_000_000)?;
    Some(at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string())
}

/// Nanoseconds of a duration such as `1m30.5s`; `None` if it is none, or longer than Go's 292 years. Source: `time.ParseDuration`.
#[must_use]
pub fn duration_nanos(text: &str) -> Option<i64> {
    const UNITS: [(&str, f64); 8] =
        [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("μs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3600e9)];
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total = 0f64;
    loop {
        let (amount, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (scale, after) = UNITS.iter().find_map(|(unit, scale)| Some((scale, after.strip_prefix(unit)?)))?;
        total += amount.parse::<f64>().ok()? * scale;
        rest = after;
        if rest.is_empty() {
            return (total <= i64::MAX as f64).then_some(if text.starts_with('-') { -total } else { total } as i64);
        }
    }
}

/// Go's print of a duration: `1m30s`.
#[must_use]
pub fn format_duration(nanos: i64) -> String {
    if nanos == 0 {
        return "0s".to_owned();
    }
    let sign = if nanos < 0 { "-" } else { "" };
    let total = nanos.unsigned_abs();
    let fraction = |value: u64, unit: u64| {
        let text = format!("{}.{:0width$}", value / unit, value % unit, width = unit.ilog10() as usize);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    if total < 1_000_000_000 {
        let (unit, name) = if total < 1_000 {
            (1, "ns")
        } else if total < 1_000_000 {
            (1_000, "µs")
        } else {
            (1_000_000, "ms")
        };
        return format!("{sign}{}{name}", if unit == 1 { total.to_string() } else { fraction(total, unit) });
    }
    let (hours, minutes) = (total / 3_600_000_000_000, total / 60_000_000_000 % 60);
    let seconds = fraction(total % 60_000_000_000, 1_000_000_000);
    match (hours, minutes) {
        (0, 0) => format!("{sign}{seconds}s"),
        (0, m) => format!("{sign}{m}m{seconds}s"),
        (h, m) => format!("{sign}{h}h{m}m{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_and_fractions_normalise() {
        let (seconds, nanos) = parse("2024-01-01T02:00:00.5+02:00").unwrap();
        assert_eq!(format_seconds(seconds).unwrap(), "2024-01-01T00:00:00Z");
        assert_eq!(format_micros(seconds, nanos).unwrap(), "2024-01-01T00:00:00.500000Z");
        for bad in ["", "2024-01-01", "2024-01-01 00:00:00Z", "2024-01-01T00:00:00", "2024-13-01T00:00:00Z"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn durations_are_read_as_by_go() {
        let seconds = |text| duration_nanos(text).map(|nanos| nanos as f64 / 1e9);
        assert_eq!([".5s", "1.5h30m", "0", "-1s", "+2000ms"].map(seconds), [0.5, 7200.0, 0.0, -1.0, 2.0].map(Some));
        assert_eq!(["99999999999h", "5", "-", "", "s", "PT5S", "1 s"].map(seconds), [None; 7]);
    }
}
