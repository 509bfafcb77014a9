//! When a CronJob's schedule falls due.
//!
//! Invariants
//!   C1  What this reads is what the API accepts: both ask here.
//!   C2  If both days of the month and days of the week are restricted, either will do, as Vixie's cron has it.
//!   C3  A time that a clock skips falls due at none; one that it shows twice does so twice.
//! Source: `robfig/cron` (parser.go, spec.go, constantdelay.go), which Kubernetes uses.

use jiff::{SignedDuration, Timestamp, ToSpan as _, Zoned};

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// What falls due on no day of so many years never does, such as on the 30th of February.
const YEARS_MAX: i16 = 5;

/// A schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Schedule {
    /// At these times of the clock.
    Clock(Clock),
    /// So many seconds after the last time.
    Every(i64),
}

/// Values of one field, a bit for each; `is_any` if it says nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Field {
    bits: u64,
    is_any: bool,
}

/// Times of the clock, by minute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clock {
    minutes: Field,
    hours: Field,
    days: Field,
    months: Field,
    weekdays: Field,
}

impl Field {
    fn has(self, value: i8) -> bool {
        u32::try_from(value).is_ok_and(|value| self.bits & (1_u64 << value.min(63)) != 0)
    }
}

impl Schedule {
    /// Reads a schedule.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(text: &str) -> Result<Self, String> {
        if text.starts_with("TZ=") || text.starts_with("CRON_TZ=") {
            return Err("cannot use TZ or CRON_TZ in schedule, use timeZone field instead".to_owned());
        }
        if let Some(pause) = text.strip_prefix("@every ") {
            return every(pause)
                .ok_or_else(|| format!("failed to parse duration {text}: time: invalid duration {pause:?}"));
        }
        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
            _ => text,
        };
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields.as_slice() else {
            return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
        };
        Ok(Self::Clock(Clock {
            minutes: field(minutes, 0, 59, &[])?,
            hours: field(hours, 0, 23, &[])?,
            days: field(days, 1, 31, &[])?,
            months: field(months, 1, 12, &MONTHS)?,
            weekdays: field(weekdays, 0, 6, &DAYS)?,
        }))
    }

    /// The first time after this one; `None` if there is none.
    #[must_use]
    pub fn after(&self, time: &Zoned) -> Option<Zoned> {
        match self {
            Self::Clock(clock) => clock.after(time),
            Self::Every(seconds) => time.checked_add(seconds.seconds()).ok(),
        }
    }

    /// The last time after `since` that isn't after `now`.
    #[must_use]
    pub fn last(&self, since: &Zoned, now: &Zoned) -> Option<Zoned> {
        if let Self::Every(seconds) = self {
            let passed = (now.timestamp().as_second() - since.timestamp().as_second()) / seconds;
            return (passed > 0).then(|| since.checked_add((passed * seconds).seconds()).ok()).flatten();
        }
        // What is due often was due lately: no more than some thousand times are looked at.
        for hours in [1, 24, 24 * 32, 24 * 366 * i64::from(YEARS_MAX)] {
            let from = now.checked_sub(SignedDuration::from_hours(hours)).ok().filter(|from| from > since);
            let is_all = from.is_none();
            let mut due = self.after(&from.unwrap_or_else(|| since.clone())).filter(|time| time <= now);
            let mut last = None;
            while let Some(time) = due {
                due = self.after(&time).filter(|next| next <= now);
                last = Some(time);
            }
            if last.is_some() || is_all {
                return last;
            }
        }
        None
    }
}

impl Clock {
    /// C2.
    fn has_day(&self, time: &Zoned) -> bool {
        let (day, weekday) = (self.days.has(time.day()), self.weekdays.has(time.weekday().to_sunday_zero_offset()));
        if self.days.is_any || self.weekdays.is_any { day && weekday } else { day || weekday }
    }

    fn after(&self, time: &Zoned) -> Option<Zoned> {
        let limit = time.year().saturating_add(YEARS_MAX);
        let next = |time: &Zoned, unit: i64| {
            let second = time.timestamp().as_second();
            // Whole minutes of the clock; all zones of today keep them.
            let into = if unit == 60 { 0 } else { i64::from(time.minute()) * 60 } + i64::from(time.second());
            Timestamp::from_second(second - into + unit).ok().map(|at| at.to_zoned(time.time_zone().clone()))
        };
        let mut at = next(time, 60)?;
        while at.year() <= limit {
            at = if !self.months.has(at.month()) {
                at.first_of_month().ok()?.checked_add(1.month()).ok()?.start_of_day().ok()?
            } else if !self.has_day(&at) {
                at.tomorrow().ok()?.start_of_day().ok()?
            } else if !self.hours.has(at.hour()) {
                next(&at, 3600)?
            } else if !self.minutes.has(at.minute()) {
                next(&at, 60)?
            } else {
                return Some(at);
            };
        }
        None
    }
}

/// A duration as Go writes it, in seconds; none is shorter than one.
fn every(text: &str) -> Option<Schedule> {
    Some(Schedule::Every((crate::time::duration_nanos(text)? / 1_000_000_000).max(1)))
}

fn field(text: &str, least: u32, most: u32, names: &[&str]) -> Result<Field, String> {
    let mut field = Field::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let range = range(part, least, most, names)?;
        field = Field { bits: field.bits | range.bits, is_any: field.is_any || range.is_any };
    }
    // Its next time would be looked for minute by minute, for years.
    if field.bits == 0 { Err(format!("no value in {text}")) } else { Ok(field) }
}

fn range(part: &str, least: u32, most: u32, names: &[&str]) -> Result<Field, String> {
    let digits = |text: &str| -> Result<u32, String> {
        text.parse()
            .map_err(|_| format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax"))
    };
    let number = |text: &str| -> Result<u32, String> {
        let named = names.iter().position(|name| text.eq_ignore_ascii_case(name));
        let named = named.and_then(|at| u32::try_from(at).ok()).map(|at| at + least);
        named.map_or_else(|| digits(text), Ok)
    };
    let (span, step) = part.split_once('/').map_or((part, None), |(span, step)| (span, Some(step)));
    if step.is_some_and(|step| step.contains('/')) {
        return Err(format!("too many slashes: {part}"));
    }
    let step_number = digits(step.unwrap_or("1"))?;
    if step_number == 0 {
        return Err(format!("step of range should be a positive number: {part}"));
    }
    // What follows a star and a dash isn't looked at there.
    let is_any = matches!(span.split('-').next(), Some("*" | "?"));
    let (first, last) = if is_any {
        (least, most)
    } else {
        let (first, last) = span.split_once('-').map_or((span, None), |(first, last)| (first, Some(last)));
        let first = number(first)?;
        // `5/10` is every tenth from the fifth on.
        (first, last.map_or_else(|| Ok(if step.is_some() { most } else { first }), number)?)
    };
    if first < least {
        return Err(format!("beginning of range ({first}) below minimum ({least}): {part}"));
    }
    if last > most {
        return Err(format!("end of range ({last}) above maximum ({most}): {part}"));
    }
    if first > last {
        return Err(format!("beginning of range ({first}) beyond end of range ({last}): {part}"));
    }
    let bits = (first..=last).step_by(usize::try_from(step_number).unwrap_or(usize::MAX));
    Ok(Field { bits: bits.fold(0, |bits, value| bits | 1_u64 << value), is_any: is_any && step_number == 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next three times after one.
    fn due(schedule: &str, from: &str) -> Vec<String> {
        let schedule = Schedule::read(schedule).expect("a schedule");
        let from: Zoned = from.parse().expect("a time");
        let times = std::iter::successors(schedule.after(&from), |time| schedule.after(time));
        times.take(3).map(|time| time.strftime("%a %F %H:%M %Z").to_string()).collect()
    }

    #[test]
    fn schedules_are_read_as_cron_does() {
        for good in ["*/5 * * * *", "0 9-17/2 1,15 jan-mar mon", "@hourly", "@every 1h30m", "0 0 ? * 6"] {
            assert!(Schedule::read(good).is_ok(), "{good}");
        }
        let why = |text| Schedule::read(text).expect_err("refused");
        assert_eq!(why("* * *"), "expected exactly 5 fields, found 3: [* * *]");
        assert_eq!(why("60 * * * *"), "end of range (60) above maximum (59): 60");
        assert_eq!(why("* * 0 * *"), "beginning of range (0) below minimum (1): 0");
        assert!(why("x * * * *").contains("failed to parse int from x"));
        assert!(why("*/0 * * * *").contains("positive"));
        assert!(why("CRON_TZ=UTC * * * * *").contains("use timeZone field instead"));
        assert!(why("@every 200000000h").contains("invalid duration"), "Go's end after 292 years");
        assert!(why("@every soon").contains("invalid duration") && why("@never").contains("unrecognized"));
    }

    #[test]
    fn times_follow_each_other() {
        let from = "2026-12-31T23:58:30[UTC]";
        let expected = ["Fri 2027-01-01 00:00 UTC", "Fri 2027-01-01 00:15 UTC", "Fri 2027-01-01 00:30 UTC"];
        assert_eq!(due("*/15 * * * *", from), expected);
        assert_eq!(due("50/5 23 * * *", from)[..2], ["Fri 2027-01-01 23:50 UTC", "Fri 2027-01-01 23:55 UTC"]);
        assert_eq!(due("0 0 29 2 *", from)[0], "Tue 2028-02-29 00:00 UTC");
        assert_eq!(due("0 0 30 2 *", from), Vec::<String>::new());
        assert_eq!(due("@every 90s", from)[1], "Fri 2027-01-01 00:01 UTC");
    }

    /// C2. The 13th or a Friday; and every second day that is a Friday as well, for a step isn't `*`.
    #[test]
    fn either_day_will_do_if_both_are_said() {
        let from = "2026-03-01T00:00[UTC]";
        let days = |schedule| due(schedule, from).iter().map(|time| time[..14].to_owned()).collect::<Vec<_>>();
        assert_eq!(days("0 0 13 * fri"), ["Fri 2026-03-06", "Fri 2026-03-13", "Fri 2026-03-20"]);
        assert_eq!(days("0 0 13 * *"), ["Fri 2026-03-13", "Mon 2026-04-13", "Wed 2026-05-13"]);
        assert_eq!(days("0 0 * * fri")[0], "Fri 2026-03-06");
        assert_eq!(days("0 0 */2 * fri"), ["Tue 2026-03-03", "Thu 2026-03-05", "Fri 2026-03-06"]);
    }

    /// C3.
    #[test]
    fn clocks_that_are_changed_skip_and_repeat() {
        let spring = due("30 2 * * *", "2026-03-28T12:00[Europe/Berlin]");
        assert_eq!(spring[0], "Mon 2026-03-30 02:30 CEST");
        let autumn = due("30 2 * * *", "2026-10-24T12:00[Europe/Berlin]");
        assert_eq!(autumn[..2], ["Sun 2026-10-25 02:30 CEST", "Sun 2026-10-25 02:30 CET"]);
        let hourly = due("@hourly", "2026-03-29T00:30[Europe/Berlin]");
        assert_eq!(hourly[..2], ["Sun 2026-03-29 01:00 CET", "Sun 2026-03-29 03:00 CEST"]);
    }

    #[test]
    fn the_last_time_is_found_however_long_ago_that_was() {
        let last = |schedule: &str, since: &str| {
            let now: Zoned = "2026-06-15T12:34:56[UTC]".parse().expect("a time");
            let last = Schedule::read(schedule).expect("a schedule").last(&since.parse().expect("a time"), &now);
            last.map(|time| time.strftime("%F %H:%M").to_string()).unwrap_or_default()
        };
        assert_eq!(last("* * * * *", "2020-01-01T00:00[UTC]"), "2026-06-15 12:34");
        assert_eq!(last("0 6 * * *", "2020-01-01T00:00[UTC]"), "2026-06-15 06:00");
        assert_eq!(last("@yearly", "2020-01-01T00:00[UTC]"), "2026-01-01 00:00");
        assert_eq!(last("@yearly", "2026-01-01T00:00[UTC]"), "");
        assert_eq!(last("@every 1h", "2026-06-15T10:04[UTC]"), "2026-06-15 12:04");
        assert_eq!(last("@every 1h", "2026-06-15T12:04[UTC]"), "");
    }
}
