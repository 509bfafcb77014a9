//! Regular expressions as Go reads them.
//!
//! RE2 takes for letters what the `regex` crate refuses or gives a meaning, and its `\w`, `\d` and `\s` are ASCII.
//! Source: `regexp/syntax`.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use regex::Regex;

/// Those that were compiled, by their text. All go when they are too many.
static KNOWN: LazyLock<Mutex<HashMap<String, Arc<Regex>>>> = LazyLock::new(Mutex::default);
const KNOWN_MAX: usize = 1024;

/// A pattern that is ready to match.
///
/// # Errors
/// Why it is none.
pub fn compile(pattern: &str) -> Result<Arc<Regex>, String> {
    if let Some(regex) = KNOWN.lock().get(pattern) {
        return Ok(regex.clone());
    }
    let regex = Arc::new(Regex::new(&translated(pattern)).map_err(|error| error.to_string())?);
    let mut known = KNOWN.lock();
    if known.len() >= KNOWN_MAX {
        known.clear();
    }
    known.insert(pattern.to_owned(), regex.clone());
    Ok(regex)
}

/// Whether a whole text is like a pattern.
pub(crate) fn is_like(text: &str, like: &str) -> bool {
    compile(&format!("^(?:{like})$")).is_ok_and(|regex| regex.is_match(text))
}

/// The same expression for the `regex` crate.
pub(crate) fn translated(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while !rest.is_empty() {
        if let Some(class) = rest.strip_prefix('[') {
            rest = self::class(class, &mut out);
        } else if let Some((_, group)) = rest.strip_prefix("(?P<").and_then(|named| named.split_once('>')) {
            // Go lets groups share a name, and nobody asks for one.
            out.push('(');
            rest = group;
        } else if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let letters;
            (letters, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(letters));
        } else {
            let is_letter = rest.strip_prefix('{').is_some_and(|counts| !is_repetition(counts));
            out.push_str(&token(&mut rest, is_letter));
        }
    }
    out
}

fn is_repetition(counts: &str) -> bool {
    counts.starts_with(|c: char| c.is_ascii_digit())
        && counts.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',').starts_with('}')
}

/// Translates a class from behind its bracket; returns what follows it.
fn class<'a>(mut rest: &'a str, out: &mut String) -> &'a str {
    out.push('[');
    if let Some(negated) = rest.strip_prefix('^') {
        out.push('^');
        rest = negated;
    }
    while !rest.is_empty() {
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|named| named.split_once(":]")) {
            out.push_str(&format!("[:{name}:]"));
            rest = after;
        } else {
            let low = token(&mut rest, true);
            out.push_str(&low);
            let is_set = ["[", r"\p", r"\P"].iter().any(|start| low.starts_with(start));
            if let Some(high) = rest.strip_prefix('-').filter(|high| !is_set && !high.starts_with(']')) {
                rest = high;
                out.push('-');
                out.push_str(&token(&mut rest, true));
            }
        }
        if let Some(after) = rest.strip_prefix(']') {
            out.push(']');
            return after;
        }
    }
    rest
}

/// Takes an escape or a character; `is_letter`: that stands for itself.
fn token(rest: &mut &str, is_letter: bool) -> String {
    let mut chars = rest.chars();
    let letter = |c: char| regex::escape(&c.to_string());
    let token = match chars.next() {
        Some('\\') => match chars.next() {
            Some('d') => "[0-9]".to_owned(),
            Some('D') => "[^0-9]".to_owned(),
            Some('w') => "[[:word:]]".to_owned(),
            Some('W') => "[^[:word:]]".to_owned(),
            Some('s') => r"[\t\n\f\r ]".to_owned(),
            Some('S') => r"[^\t\n\f\r ]".to_owned(),
            Some(c @ ('p' | 'P' | 'x')) if chars.as_str().starts_with('{') => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                match name.strip_prefix("{^") {
                    Some(name) => format!(r"\{}{{{name}}}", if c == 'p' { 'P' } else { 'p' }),
                    None => format!(r"\{c}{name}}}"),
                }
            }
            Some('x') => format!(r"\x{}", chars.by_ref().take(2).collect::<String>()),
            Some(c @ '0'..='7') if c == '0' || chars.as_str().starts_with(|next: char| next.is_digit(8)) => {
                let digits = rest[1..].chars().take(3).map_while(|digit| digit.to_digit(8));
                chars = rest[1 + digits.clone().count()..].chars();
                format!(r"\x{{{:x}}}", digits.fold(0, |code, digit| code * 8 + digit))
            }
            Some(c) if c.is_ascii_alphanumeric() => format!(r"\{c}"),
            Some(c) => letter(c),
            None => r"\".to_owned(),
        },
        Some(c) if is_letter => letter(c),
        other => other.into_iter().collect(),
    };
    *rest = chars.as_str();
    token
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, matched, other) in [
            (r"^[\w-.]+$", "a-b.c", "ä"),
            (r"^{a}b{2}$", "{a}bb", "{a}b"),
            (r"^[[\]&&]+\<$", "[]&<", "[]"),
            (r"^[]a-c-]+$", "]b-", "d"),
            (r"^[^[:digit:]\x00-\x20]\p{L}\Q.*\E$", "aä.*", "1ä.*"),
            (r"^[+--]\d$", ",1", ",١"),
            (r"^(?P<n>\141)(?P<n>[\0-\12])\p{^L}$", "a\n1", "a\nb"),
        ] {
            let regex = compile(pattern).expect(pattern);
            assert!(regex.is_match(matched) && !regex.is_match(other), "{pattern}");
        }
        assert!(["(", "[a", r"\"].iter().all(|pattern| compile(pattern).is_err()));
    }
}
