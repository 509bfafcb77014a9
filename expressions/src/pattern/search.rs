//! A search that counts what it does, and ends when that is too much.
//!
//! Problem. A search takes the text's length times the states that the automaton is in at once, which may be one or a hundred
//!          thousand. The library's engines can't be stopped, and no look at a pattern tells: that for an address of IPv6 has a
//!          thousand states and is in few of them.
//! Idea.    The library makes the automaton, and it is walked here, in all states at once, as Go does. The count depends on
//!          pattern and text alone.
//! Checked by: the library's own search, in the tests below.
//! Source: Russ Cox, "Regular Expression Matching: the Virtual Machine Approach".

use std::ops::Range;

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;

/// To make room for a search takes the time of so many visits.
const SETUP_VISITS: usize = 16;
/// The marks of so many states are wiped in the time of a visit.
const MARKS_EACH_VISIT: usize = 256;

/// A pattern that is ready to match.
pub struct Pattern(pub(super) NFA);

/// What a search came to.
pub struct Searched {
    /// Where the pattern matches. It means nothing if there were more visits than allowed.
    pub found: Option<Range<usize>>,
    /// To states of the automaton, of some nine nanoseconds each.
    pub visits: usize,
}

/// A state, and where the match that has led to it began.
type Thread = (StateID, usize);

struct Walk<'a> {
    automaton: &'a NFA,
    text: &'a [u8],
    /// For the next byte; the preferred ones are first.
    threads: Vec<Thread>,
    /// By state: whether one of the threads is in it.
    marks: Vec<bool>,
    /// States that are still to be entered, the last one first.
    left: Vec<StateID>,
    visits: usize,
}

impl Pattern {
    /// Any match, within so many visits.
    pub fn any(&self, text: &str, visits_max: usize) -> Searched {
        self.search(text, 0, true, visits_max)
    }

    /// The leftmost match from a place on, and of those the one that the pattern prefers.
    pub(super) fn first(&self, text: &str, from: usize, visits_max: usize) -> Searched {
        self.search(text, from, false, visits_max)
    }

    fn search(&self, text: &str, from: usize, takes_any: bool, visits_max: usize) -> Searched {
        let (automaton, states) = (&self.0, self.0.states().len());
        let (marks, visits) = (vec![false; states], SETUP_VISITS + states / MARKS_EACH_VISIT);
        let mut walk = Walk { automaton, text: text.as_bytes(), threads: Vec::new(), marks, left: Vec::new(), visits };
        let (mut found, mut spare) = (None, Vec::new());
        for at in from..=text.len() {
            let may_begin = found.is_none() && (at == 0 || !automaton.is_always_start_anchored());
            if may_begin && text.is_char_boundary(at) {
                walk.enter((automaton.start_anchored(), at), at);
            }
            if !may_begin && walk.threads.is_empty() {
                break;
            }
            found = walk.step(at, &mut spare).or(found);
            if takes_any && found.is_some() || walk.visits > visits_max {
                break;
            }
        }
        Searched { found, visits: walk.visits }
    }
}

impl Walk<'_> {
    /// Adds a thread, and all that it becomes without reading.
    fn enter(&mut self, (state, start): Thread, at: usize) {
        self.left.push(state);
        while let Some(state) = self.left.pop() {
            self.visits += 1;
            if std::mem::replace(&mut self.marks[state], true) {
                continue;
            }
            self.threads.push((state, start));
            match self.automaton.state(state) {
                State::Union { alternates } => self.left.extend(alternates.iter().rev()),
                State::BinaryUnion { alt1, alt2 } => self.left.extend([alt2, alt1]),
                State::Look { look, next } if self.automaton.look_matcher().matches(*look, self.text, at) => {
                    self.left.push(*next)
                }
                State::Capture { next, .. } => self.left.push(*next),
                _ => {}
            }
        }
    }

    /// Has the threads read a byte; returns the match that ends before it, with which all that are less preferred end.
    fn step(&mut self, at: usize, spare: &mut Vec<Thread>) -> Option<Range<usize>> {
        std::mem::swap(&mut self.threads, spare);
        for (state, _) in spare.iter() {
            self.marks[*state] = false;
        }
        let byte = self.text.get(at);
        for (state, start) in spare.drain(..) {
            let state = self.automaton.state(state);
            if matches!(state, State::Match { .. }) {
                return Some(start..at);
            }
            if let Some(next) = byte.and_then(|byte| after(state, *byte)) {
                self.enter((next, start), at + 1);
            }
        }
        None
    }
}

/// Where a byte leads.
fn after(state: &State, byte: u8) -> Option<StateID> {
    let way = match state {
        State::ByteRange { trans } => trans,
        // The library would try each of a hundred.
        State::Sparse(ways) => ways.transitions.get(ways.transitions.partition_point(|way| way.end < byte))?,
        State::Dense(ways) => return ways.matches_byte(byte),
        _ => return None,
    };
    way.matches_byte(byte).then_some(way.next)
}

#[cfg(test)]
mod tests {
    use regex_automata::meta::Regex;

    use crate::meter::Meter;
    use crate::pattern::compile;

    #[test]
    fn it_finds_what_the_library_finds() {
        let parts = ["", "a", "a*", "b+?", "(a|ab)", "(|a)*", "[^a]{1,2}", "(é|b|ba)?", "^", "$", r"\b", "(?m:^)", "."];
        let texts = ["", "a", "b", "ab", "aab", "baba", "éa", "aéébb", "a b\nab", "\n€a"];
        for pattern in
            parts.iter().flat_map(|one| parts.map(|other| [format!("{one}{other}"), format!("{one}|{other}")]))
        {
            for pattern in pattern.iter().flat_map(|pair| [pair.clone(), format!("(?:{pair})+b")]) {
                let ours = compile(&pattern).expect("a pattern");
                let theirs = Regex::new(&pattern.replace(r"\b", r"(?-u:\b)")).expect("a pattern");
                for text in texts {
                    let all = Vec::from_iter(theirs.find_iter(text).map(|found| &text[found.range()]));
                    assert_eq!(ours.any(text, usize::MAX).found.is_some(), !all.is_empty(), "{pattern} in {text:?}");
                    assert_eq!(Meter::allowing(1000).matches(text, &pattern, 99), Ok(all), "{pattern} in {text:?}");
                }
            }
        }
    }

    #[test]
    fn it_ends_when_it_has_done_enough() {
        let searched = compile("[ab]*a[ab]{1000}c").expect("a pattern").any(&"a".repeat(5000), 100_000);
        assert!((100_001..102_000).contains(&searched.visits), "{}", searched.visits);
    }
}
