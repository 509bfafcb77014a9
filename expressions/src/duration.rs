//! Durations as schemas have them. Source: kube-openapi `pkg/validation/strfmt/duration.go`.

use jiff::SignedDuration;

use crate::pattern;

/// Nanoseconds, their abbreviations, and how their word begins.
const UNITS: [(i64, &[&str], &str); 8] = [
    (1, &["ns"], "nano"),
    (1_000, &["us", "µs", "μs"], "micro"),
    (1_000_000, &["ms"], "milli"),
    (SECOND, &["s"], "sec"),
    (60 * SECOND, &["m"], "min"),
    (3_600 * SECOND, &["h", "hr"], "hour"),
    (86_400 * SECOND, &["d"], "day"),
    (604_800 * SECOND, &["w", "wk"], "week"),
];
const SECOND: i64 = 1_000_000_000;

fn is_of_go(text: &str) -> bool {
    pattern::is_like(text, r"[+-]?(0|((\d+\.?\d*|\.\d+)([nuµμm]?s|m|h))+)")
}

/// A duration as Go writes it.
pub(crate) fn of_go(text: &str) -> Option<SignedDuration> {
    parse(text).filter(|_| is_of_go(text))
}

/// The same, or else the sum of all whole numbers in a text that have a unit.
pub(crate) fn parse(text: &str) -> Option<SignedDuration> {
    if matches!(text, "0" | "+0" | "-0") {
        return Some(SignedDuration::ZERO);
    }
    let is_go = is_of_go(text);
    let terms = pattern::own(if is_go { r"\d*(\.\d*)?[a-zµμ]+" } else { r"\d+\s*[A-Za-zµ]+" })?;
    let mut sum = None;
    for term in terms.find_iter(text).map(|term| &text[term.range()]) {
        let (number, unit) = term.split_at(term.find(char::is_alphabetic)?);
        let (whole, fraction) = number.trim_end().split_at(number.find('.').unwrap_or(number.trim_end().len()));
        let unit = unit.to_lowercase();
        let Some((each, ..)) = UNITS.iter().find(|(_, short, long)| short.contains(&&*unit) || unit.starts_with(long))
        else {
            continue;
        };
        let whole = if whole.is_empty() { 0 } else { each.checked_mul(whole.parse().ok()?)? };
        // As Go reckons: the digits that fit, times what the last of them is worth, cut off.
        let digits = fraction.get(1..fraction.len().min(19)).unwrap_or("");
        let fraction = (digits.parse().unwrap_or(0.0) * (*each as f64 / 10_f64.powi(digits.len() as i32))) as i64;
        sum = Some(whole.checked_add(fraction)?.checked_add(sum.unwrap_or(0))?);
    }
    sum.map(|sum| SignedDuration::from_nanos(if is_go && text.starts_with('-') { -sum } else { sum }))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn durations_add_up() {
        for (text, millis) in [("-1.5m.5s", -90_500), ("1 day, 2 Seconds", 86_402_000), ("1ms1m", 60_001)] {
            assert_eq!(parse(text).map(|sum| sum.as_millis()), Some(millis), "{text}");
        }
        assert_eq!(parse("9999999999h"), None);
    }
}
