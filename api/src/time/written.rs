//! A time's text, read as by Go and refused in its words. Go takes an hour of one digit and a comma before the fraction; it knows no
//! leap second, no small `t` or `z`, and no blank.
//!
//! Source: `time.Parse` with the layout `RFC3339`.

use std::ops::RangeInclusive;
use std::str::FromStr;

use jiff::civil::Date;

const EPOCH: Date = Date::constant(1970, 1, 1);

/// A time in a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Since 1970 in UTC.
    pub seconds: i64,
    /// What is less than one is passed over.
    pub nanos: i32,
    /// By how many seconds its zone is ahead of UTC: 25 hours at most.
    pub offset: i32,
}

/// Why a text is no time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("parsing time {text:?}{why}")]
pub struct TimeError {
    text: String,
    why: String,
}

impl TimeError {
    pub(crate) fn out_of_range(text: &str, part: &str) -> Self {
        Self { text: text.to_owned(), why: format!(": {part} out of range") }
    }
}

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
}

impl FromStr for Written {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        let mut reader = Reader { text, rest: text };
        let year = reader.number("", ("2006", 4), ("year", 0..=9999))?;
        let month = reader.number("-", ("01", 2), ("month", 1..=12))?;
        let day = reader.number("-", ("02", 2), ("day", 0..=99))?;
        let hour = reader.number("T", ("15", 1), ("hour", 0..=23))?;
        let minute = reader.number(":", ("04", 2), ("minute", 0..=59))?;
        let second = reader.number(":", ("05", 2), ("second", 0..=59))?;
        let (nanos, offset) = (reader.fraction(), reader.zone()?);
        if !reader.rest.is_empty() {
            return Err(TimeError { text: text.to_owned(), why: format!(": extra text: {:?}", reader.rest) });
        }
        let date = Date::new(year as i16, month as i8, day as i8).map_err(|_| TimeError::out_of_range(text, "day"))?;
        let seconds = date.duration_since(EPOCH).as_secs() + i64::from(3600 * hour + 60 * minute + second - offset);
        Ok(Self { seconds, nanos, offset })
    }
}

/// The number that all of these digits are.
fn value(digits: &[u8]) -> Option<i32> {
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i32::from(digit - b'0')))
}

impl Reader<'_> {
    /// What comes next isn't like this part of the layout.
    fn unlike(&self, part: &str) -> TimeError {
        let why = format!(" as \"2006-01-02T15:04:05Z07:00\": cannot parse {:?} as {part:?}", self.rest);
        TimeError { text: self.text.to_owned(), why }
    }

    /// A number behind a sign. It has as many digits as its `sample` at most.
    fn number(
        &mut self,
        sign: &str,
        (sample, digits_min): (&str, usize),
        (name, range): (&str, RangeInclusive<i32>),
    ) -> Result<i32, TimeError> {
        self.rest = self.rest.strip_prefix(sign).ok_or_else(|| self.unlike(sign))?;
        let (digits, rest) =
            self.rest.split_at(self.rest.bytes().take(sample.len()).take_while(u8::is_ascii_digit).count());
        let number =
            value(digits.as_bytes()).filter(|_| digits.len() >= digits_min).ok_or_else(|| self.unlike(sample))?;
        self.rest = rest;
        if range.contains(&number) { Ok(number) } else { Err(TimeError::out_of_range(self.text, name)) }
    }

    /// In nanoseconds; there may be none.
    fn fraction(&mut self) -> i32 {
        let [b'.' | b',', b'0'..=b'9', ..] = self.rest.as_bytes() else { return 0 };
        let (digits, rest) = self.rest[1..].split_at(self.rest[1..].bytes().take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        digits.bytes().chain([b'0'; 9]).take(9).fold(0, |sum, digit| sum * 10 + i32::from(digit - b'0'))
    }

    fn zone(&mut self) -> Result<i32, TimeError> {
        let unlike = || self.unlike("Z07:00");
        let (offset, length) = match *self.rest.as_bytes() {
            [b'Z', ..] => (0, 1),
            [sign @ (b'+' | b'-'), tens, hours, b':', sixths, minutes, ..] => {
                let seconds = match value(&[tens, hours]).zip(value(&[sixths, minutes])).ok_or_else(unlike)? {
                    (_, 61..) => return Err(TimeError::out_of_range(self.text, "time zone offset minute")),
                    (25.., _) => return Err(TimeError::out_of_range(self.text, "time zone offset hour")),
                    (hours, minutes) => 3600 * hours + 60 * minutes,
                };
                (if sign == b'-' { -seconds } else { seconds }, 6)
            }
            _ => return Err(unlike()),
        };
        self.rest = &self.rest[length..];
        Ok(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_go_takes_is_taken() {
        let written = Written { seconds: -3600 - 1, nanos: 123_456_789, offset: 25 * 3600 };
        assert_eq!("1970-01-01T23:59:59,1234567891+24:60".parse(), Ok(written));
        assert_eq!("1970-01-02T1:00:00Z".parse::<Written>().map(|time| time.seconds), Ok(25 * 3600));
    }

    #[test]
    fn the_part_that_is_at_fault_is_named() {
        for (text, why) in [
            ("2024-01-01", r#"cannot parse "" as "T""#),
            ("2024-1-01T00:00:00Z", r#"cannot parse "1-01T00:00:00Z" as "01""#),
            ("2024-01-01T00:00:00+0100", r#"cannot parse "+0100" as "Z07:00""#),
            ("2024-01-01T00:00:00.Z", r#"cannot parse ".Z" as "Z07:00""#),
            ("2024-01-01T00:00:00+é:00", r#"as "Z07:00""#),
            ("2023-02-29T00:00:00Z", ": day out of range"),
            ("2024-01-01T00:00:00Zx", r#": extra text: "x""#),
        ] {
            let told = text.parse::<Written>().expect_err(text).to_string();
            assert!(told.ends_with(why), "{told}");
        }
    }
}
