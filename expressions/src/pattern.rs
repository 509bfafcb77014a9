//! Regular expressions as Go reads them ([`syntax`]), compiled and [`search`]ed within bounds.

mod search;
mod syntax;

use std::collections::HashMap;
use std::error::Error as _;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};

pub use self::search::{Pattern, Searched};
use self::syntax::Translation;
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
    if is_too_long(pattern) {
        return Err(TOO_LARGE.to_owned());
    }
    let config = NFA::config().which_captures(WhichCaptures::None).nfa_size_limit(Some(BYTES_MAX));
    let built = syntax::translate(pattern).and_then(|translation| {
        let built = NFA::compiler().configure(config).build(&translation.text);
        built.map_err(|error| error.source().map_or(TOO_LARGE.to_owned(), ToString::to_string))
    });
    let bytes = ENTRY_BYTES + pattern.len() + built.as_ref().map_or_else(String::len, NFA::memory_usage);
    KNOWN.keep(pattern, built.map(|automaton| Arc::new(Pattern(automaton))), bytes)
}

fn is_too_long(pattern: &str) -> bool {
    pattern.len() > TEXT_BYTES_MAX || [r"\p", r"\P"].iter().any(|class| pattern.matches(class).count() > CLASSES_MAX)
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
    match (pattern.contains("(?") && !is_too_long(pattern)).then(|| syntax::translate(pattern)) {
        Some(Ok(Translation { ignores_case: true, wide_classes, .. })) => FOLDING_STEPS * wide_classes,
        _ => 0,
    }
}

/// A pattern of this crate's, for the library's own search: that is faster and has no bound, which these don't need.
pub(crate) fn own(pattern: &str) -> Option<Arc<Regex>> {
    let compiled = || Regex::new(&syntax::translate(pattern).ok()?.text).ok().map(Arc::new);
    OWN.get(pattern).unwrap_or_else(|| OWN.keep(pattern, compiled(), 1))
}

/// Whether a whole text is like one of these.
pub(crate) fn is_like(text: &str, like: &str) -> bool {
    own(&format!("^(?:{like})$")).is_some_and(|regex| regex.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_costly_to_compile_is_paid_for_before_and_by_all_selectors_of_an_object() {
        let selector = |flags: &str, name: char| format!("''.matches('{flags}{name}{}')", r"[a-\\x80]".repeat(60));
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
        assert!(!fit("(?i)", "[[:^alpha:]]") && !fit("(?i)", r"[a\D]"));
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
            (r"^a*(?i)?b{01}[^\x{d800}-\x{dfff}]\x{d800}?$", "aB{01}c", "Ab{01}c"),
            (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,1000}$", "é 1", "é?"),
        ] {
            let is_match = |text| compile(pattern).expect(pattern).any(text, usize::MAX).found.is_some();
            assert!(is_match(matched) && !is_match(other), "{pattern}");
        }
    }

    #[test]
    fn patterns_are_refused_in_gos_words() {
        for (pattern, why) in [
            ("a(b", "missing closing ): `a(b`"),
            ("a[b", "missing closing ]: `[b`"),
            ("a*?+", "invalid nested repetition operator: `*?+`"),
            ("(a{1,63}|b){1,253}", "invalid repeat count: `{1,253}`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            (r"[\u0041]", r"invalid escape sequence: `\u`"),
            (r"\p{Alphabetic}", r"invalid character class range: `\p{Alphabetic}`"),
        ] {
            assert_eq!(compile(pattern).err(), Some(format!("error parsing regexp: {why}")));
        }
    }
}
