//! Regular expressions as Go reads them.
//!
//! RE2 takes for letters what Rust's syntax refuses or gives a meaning, and its `\w`, `\d`, `\s` and `\b` are ASCII.
//! Source: `regexp/syntax`.

mod search;

use std::collections::HashMap;
use std::error::Error as _;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};

pub use self::search::{Pattern, Searched};
use crate::cache::Cache;
use crate::meter::Meter;

/// Also what is no pattern: to find that out takes as long.
static KNOWN: LazyLock<Cache<Result<Arc<Pattern>, String>>> = LazyLock::new(|| Cache::new(256 << 20));
/// Those of this crate, by number.
static OWN: LazyLock<Cache<Option<Arc<Regex>>>> = LazyLock::new(|| Cache::new(256));
/// The longest pattern, and the most classes of Unicode in one: each is some kilobytes before anything is compiled.
const TEXT_BYTES_MAX: usize = 100_000;
const CLASSES_MAX: usize = 1000;
/// The largest automaton. Go counts a class as one step, here `\pL` has hundreds of states, and may be repeated a thousand times.
const BYTES_MAX: usize = 32 << 20;
/// What it takes to keep anything.
const ENTRY_BYTES: usize = 256;
/// Of the automata that belong together: some seconds of compiling.
const TOGETHER_BYTES_MAX: usize = 128 << 20;
/// Of ignoring case in one class, and in all that belong together: two seconds.
const FOLDING_STEPS: usize = 100_000;
const TOGETHER_FOLDING_STEPS_MAX: usize = 256 * FOLDING_STEPS;
/// Of a search, in a step of work. Kubernetes' price ends one at as many, if it is in a state for each letter of its pattern.
const VISITS_EACH_STEP: usize = 4;
const TOO_LARGE: &str = "error parsing regexp: expression too large";

/// The patterns that one piece of work has needed. It compiles each once at most, whatever others do to the cache meanwhile; so
/// those that [`fit_together`] need no price, which would make a verdict depend on what is in the cache.
#[derive(Default)]
pub struct Held(HashMap<String, Option<Arc<Pattern>>>);

impl Held {
    /// `None` if it is no pattern.
    pub fn get(&mut self, pattern: &str) -> Option<Arc<Pattern>> {
        let held = self.0.get(pattern).cloned();
        held.unwrap_or_else(|| self.0.entry(pattern.to_owned()).or_insert(compile(pattern).ok()).clone())
    }
}

/// A pattern that is ready to match.
///
/// # Errors
/// Why it is none.
pub fn compile(pattern: &str) -> Result<Arc<Pattern>, String> {
    if let Some(known) = KNOWN.get(pattern) {
        return known;
    }
    if pattern.len() > TEXT_BYTES_MAX || [r"\p", r"\P"].iter().any(|class| pattern.matches(class).count() > CLASSES_MAX)
    {
        return Err(TOO_LARGE.to_owned());
    }
    let config = NFA::config().which_captures(WhichCaptures::None).nfa_size_limit(Some(BYTES_MAX));
    let built = NFA::compiler().configure(config).build(&translated(pattern));
    let built = built.map_err(|error| error.source().map_or(TOO_LARGE.to_owned(), ToString::to_string));
    let bytes = ENTRY_BYTES + pattern.len() + built.as_ref().map_or_else(String::len, NFA::memory_usage);
    KNOWN.keep(pattern, built.map(|automaton| Arc::new(Pattern(automaton))), bytes)
}

/// Whether different patterns can be compiled, and kept, together. It stops compiling once it knows that they can't.
pub fn fit_together<'a>(patterns: impl IntoIterator<Item = &'a str> + Clone) -> bool {
    let mut bytes = 0;
    patterns.clone().into_iter().map(folding).sum::<usize>() <= TOGETHER_FOLDING_STEPS_MAX
        && patterns.into_iter().all(|pattern| {
            bytes += made_bytes(pattern, &compile(pattern));
            bytes <= TOGETHER_BYTES_MAX
        })
}

/// What compiling has made, also if it was in vain: before a fault is met, each few letters may have become a class of Unicode.
fn made_bytes(pattern: &str, compiled: &Result<Arc<Pattern>, String>) -> usize {
    match compiled {
        Ok(compiled) => compiled.0.memory_usage(),
        Err(why) if why == TOO_LARGE => BYTES_MAX,
        Err(_) => BYTES_MAX.min(pattern.len() * 4096),
    }
}

impl Meter {
    /// Kubernetes charges nothing for compiling, and an expression can compute as many patterns as it likes.
    pub(crate) fn compiled(&mut self, pattern: &str) -> Result<Arc<Pattern>, String> {
        KNOWN.get(pattern).unwrap_or_else(|| {
            self.work(folding(pattern))?;
            let compiled = compile(pattern);
            self.work(made_bytes(pattern, &compiled) / 16).and(compiled)
        })
    }

    /// Whether a pattern matches anywhere in a text.
    pub(crate) fn is_match(&mut self, text: &str, pattern: &str) -> Result<bool, String> {
        let compiled = self.compiled(pattern)?;
        Ok(self.searched(|visits_max| compiled.any(text, visits_max))?.is_some())
    }

    /// The first so many matches.
    pub(crate) fn matches<'t>(&mut self, text: &'t str, pattern: &str, most: usize) -> Result<Vec<&'t str>, String> {
        let compiled = self.compiled(pattern)?;
        let (mut all, mut from, mut end) = (Vec::new(), 0, None);
        while all.len() < most
            && let Some(found) = self.searched(|visits_max| compiled.first(text, from, visits_max))?
        {
            from = found.end + usize::from(found.is_empty());
            // An empty one right behind another is none.
            if end.replace(found.end) != Some(found.end) {
                all.push(&text[found]);
            }
        }
        Ok(all)
    }

    /// Has a search go as far as the work that is left allows.
    fn searched(&mut self, search: impl FnOnce(usize) -> Searched) -> Result<Option<Range<usize>>, String> {
        let Searched { found, visits } = search(self.work * VISITS_EACH_STEP);
        self.work(1 + visits / VISITS_EACH_STEP).map(|()| found)
    }
}

/// The work of ignoring case, at the worst: each letter of a class is looked at, and it may have a million.
fn folding(pattern: &str) -> usize {
    let is_flag = |letter: &char| letter.is_ascii_alphabetic() || *letter == '-';
    // As it is compiled; after `x`, which Go hasn't, blanks may stand anywhere.
    let text = if pattern.len() <= TEXT_BYTES_MAX { translated(pattern) } else { return 0 };
    let has_flag = |flag| text.split("(?").skip(1).any(|group| group.chars().take_while(is_flag).any(|it| it == flag));
    let count = |signs: &[&str]| signs.iter().map(|sign| pattern.matches(sign).count()).sum::<usize>();
    // Between letters of ASCII there are few, and a class is negated afterwards, unless it stands within another.
    let is_narrow = pattern.is_ascii() && count(&[r"\x", r"\u", r"\U", "[:"]) == 0 && !has_flag('x');
    let classes = count(&[r"\p", r"\P", r"\D", r"\S", r"\W"]) + if is_narrow { 0 } else { count(&["["]) };
    if has_flag('i') || has_flag('x') { FOLDING_STEPS * classes } else { 0 }
}

/// A pattern of this crate's, for the library's own search: that is faster and has no bound, which these don't need.
pub(crate) fn own(pattern: &str) -> Option<Arc<Regex>> {
    OWN.get(pattern).unwrap_or_else(|| OWN.keep(pattern, Regex::new(&translated(pattern)).ok().map(Arc::new), 1))
}

/// Whether a whole text is like one of these.
pub(crate) fn is_like(text: &str, like: &str) -> bool {
    own(&format!("^(?:{like})$")).is_some_and(|regex| regex.is_match(text))
}

/// The same expression in Rust's syntax.
fn translated(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while !rest.is_empty() {
        if let Some(class) = rest.strip_prefix('[') {
            rest = self::class(class, &mut out);
        } else if let Some(edge) = [r"\b", r"\B"].into_iter().find(|edge| rest.starts_with(edge)) {
            out.push_str(&format!("(?-u:{edge})"));
            rest = &rest[edge.len()..];
        } else if let Some(group) = behind_name(rest) {
            // Go lets groups share a name, and nobody asks for one.
            out.push('(');
            rest = group;
        } else if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let letters;
            (letters, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.extend(letters.chars().map(letter));
        } else {
            let is_letter = rest.strip_prefix('{').is_some_and(|counts| !is_repetition(counts));
            out.push_str(&token(&mut rest, is_letter));
        }
    }
    out
}

/// What follows `(?P<name>` or `(?<name>`, if a pattern begins so.
fn behind_name(pattern: &str) -> Option<&str> {
    let named = pattern.strip_prefix("(?P<").or(pattern.strip_prefix("(?<"))?;
    let behind = named.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    behind.strip_prefix('>').filter(|_| behind.len() < named.len())
}

/// What matches a character and nothing else.
fn letter(c: char) -> String {
    if r"\.+*?()|[]{}^$#&-~".contains(c) { format!(r"\{c}") } else { c.to_string() }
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
    fn what_is_costly_to_compile_is_paid_for_before_and_by_all_selectors_of_an_object() {
        let selector = |flags: &str, name: char| format!("''.matches('{flags}{name}{}')", r"[a-\\x7a]".repeat(60));
        let budget = crate::check::Budget::default();
        let is_taken = |(flags, name)| crate::check::selector(&selector(flags, name), &budget).is_ok();
        assert_eq!([("", 'a'), ("", 'b'), ("(?i)", 'c'), ("(?i)", 'd')].map(is_taken), [true, true, true, false]);
    }

    #[test]
    fn wide_classes_whose_case_is_ignored_are_counted_together() {
        let fit = |flags: &str, class: &str| {
            let patterns = ["a", "b"].map(|name| format!("{flags}{name}{}", class.repeat(150)));
            fit_together(patterns.iter().map(String::as_str))
        };
        assert_eq!([fit("", "[a-ž]"), fit("(?i)", "[^a-z]"), fit("(?i)", "[a-ž]")], [true, true, false]);
        assert!(!fit("(?i)", "[[:a[^b]:]]") && !fit("(?ix)", "[ ]a[^b]]"));
    }

    /// One test, as it empties the cache.
    #[test]
    fn neither_what_was_refused_nor_what_is_held_is_compiled_again() {
        assert!(compile("(refused").is_err() && KNOWN.get("(refused").is_some());

        let mut held = Held::default();
        let first = held.get("held").expect("a pattern");
        drop(KNOWN.keep("another", compile("another"), 256 << 20));
        assert!(KNOWN.get("held").is_none());
        assert!(held.get("held").is_some_and(|again| Arc::ptr_eq(&first, &again)));
    }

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
            (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,1000}$", "é 1", "é?"),
        ] {
            let is_match = |text| compile(pattern).expect(pattern).any(text, usize::MAX).found.is_some();
            assert!(is_match(matched) && !is_match(other), "{pattern}");
        }
        assert!(["(", "[a", r"\"].iter().all(|pattern| compile(pattern).is_err_and(|why| why != TOO_LARGE)));
    }
}
