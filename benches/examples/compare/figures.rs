//! Figures as people read them.

/// Median, lowest, highest.
pub(crate) fn spread(mut values: Vec<f64>) -> Option<(f64, f64, f64)> {
    values.sort_by(f64::total_cmp);
    Some((*values.get(values.len() / 2)?, *values.first()?, *values.last()?))
}

/// Three digits that count.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        v if v >= 100.0 => {
            let digits = format!("{value:.0}");
            let groups: Vec<&str> =
                digits.as_bytes().rchunks(3).rev().map(|g| std::str::from_utf8(g).unwrap_or("")).collect();
            groups.join(",")
        }
        v if v >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// A median with what it lies between.
pub(crate) fn cell(spread: Option<(f64, f64, f64)>, unit: &str) -> String {
    let Some((median, low, high)) = spread else { return "failed".to_owned() };
    format!("{} ({}–{})", amount(median, unit), number(low), number(high))
}

/// A number with its unit, if it has one.
pub(crate) fn amount(value: f64, unit: &str) -> String {
    let gap = if unit.is_empty() || unit.starts_with('/') { "" } else { " " };
    format!("{}{gap}{unit}", number(value))
}
