//! All that one user may do in one place, and what of it he may give away.

use std::sync::Arc;

use super::rule::{self, Rule};

/// Rights that are looked at when roles are given away, and their bytes: a long name stands in each. The next counts as lacking: a role of
/// more takes the right to `escalate`.
const SINGLE_RULES_MAX: usize = 100_000;
const SINGLE_BYTES_MAX: usize = 64 << 20;
/// Lacking rights that are told, and their bytes but for the last one's.
pub(super) const TOLD_MAX: usize = 1_000;
const TOLD_BYTES_MAX: usize = 1 << 20;

/// The roles that somebody had at some moment. They are apart from the [policy](super::Policy), which every request needs and which
/// must go on changing: to hold large roles against each other takes seconds.
#[derive(Debug)]
pub struct Rights(pub(super) Vec<Arc<[Rule]>>);

impl Rights {
    /// Their rules.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.0.iter().flat_map(|role| role.iter())
    }

    /// What rules would give beyond these (R2); nothing: he may give them away.
    pub fn uncovered(&self, given: &[Rule]) -> Vec<Rule> {
        let lacks = |one: &Rule| !self.rules().any(|rule| rule.covers(one));
        let (mut lacking, mut bytes, mut told_bytes) = (Vec::new(), 0, 0);
        for (count, one) in given.iter().filter(|whole| lacks(whole)).flat_map(Rule::breakdown).enumerate() {
            bytes += one.bytes();
            let is_beyond = count >= SINGLE_RULES_MAX || bytes > SINGLE_BYTES_MAX;
            if lacks(&one) || is_beyond && lacking.is_empty() {
                told_bytes += one.bytes();
                lacking.push(one);
            }
            if is_beyond || lacking.len() == TOLD_MAX || told_bytes > TOLD_BYTES_MAX {
                break;
            }
        }
        rule::compact(lacking.into_iter())
    }

    /// About how many words [`Rights::uncovered`] compares at the worst.
    pub fn effort(&self, given: &[Rule]) -> usize {
        let single = given.iter().map(|rule| rule.singles().max(rule.words().count())).fold(0, usize::saturating_add);
        single.saturating_mul(self.rules().flat_map(Rule::words).count())
    }
}
