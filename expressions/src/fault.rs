//! A fault of an expression as its author is shown it: line and column, and a mark below that place.
//!
//! Source: cel-go `common/error.go`.

/// A longer line isn't shown.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Lines and columns are counted from 1, the latter in characters.
pub(crate) fn at(text: &str, line: usize, column: usize, why: &str) -> String {
    let told = format!("ERROR: <input>:{line}:{}: {why}", if text.is_empty() { 0 } else { column });
    let shown = line.checked_sub(1).and_then(|before| text.split('\n').nth(before));
    let Some(shown) = shown.filter(|shown| !text.is_empty() && shown.len() <= LINE_BYTES_MAX) else { return told };
    // What isn't ASCII is taken to be twice as wide.
    let mut is_wide = shown.chars().map(|letter| !letter.is_ascii());
    let dots: String = is_wide.by_ref().take(column.saturating_sub(1)).map(|is| if is { '．' } else { '.' }).collect();
    let mark = if is_wide.next() == Some(true) { '＾' } else { '^' };
    format!("{told}\n | {}\n | {dots}{mark}", shown.replace('\t', " "))
}

/// The same by the bytes of the text that stand before it.
pub(crate) fn behind(text: &str, bytes: usize, why: &str) -> String {
    let mut lines = text.get(..bytes).unwrap_or("").rsplit('\n');
    let column = lines.next().map_or(0, |last| last.chars().count());
    at(text, lines.count() + 1, column + 1, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_stands_below_the_fault_whatever_comes_before_it() {
        let text = "true &&\n\t'世' == x";
        assert_eq!(behind(text, text.len() - 1, "who?"), "ERROR: <input>:2:9: who?\n |  '世' == x\n | ..．.....^");
        assert_eq!(at(text, 3, 1, "where?"), "ERROR: <input>:3:1: where?");
    }
}
