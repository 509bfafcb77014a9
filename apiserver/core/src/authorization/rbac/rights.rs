//! All that one user may do in one place, and what of it he may give away.

use std::sync::Arc;

use super::rule::{self, Rule};

/// Rights that are looked at when roles are given away. The next counts as lacking: a role of more takes the right to `escalate`.
const SINGLE_RULES_MAX: usize = 100_000;
/// Lacking rights that are told.
pub(super) const TOLD_MAX: usize = 1_000;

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
        let mut single = given.iter().filter(|whole| lacks(whole)).flat_map(Rule::breakdown);
        let mut lacking: Vec<Rule> = single.by_ref().take(SINGLE_RULES_MAX).filter(lacks).take(TOLD_MAX).collect();
        if lacking.is_empty() {
            lacking.extend(single.next());
        }
        rule::compact(lacking.into_iter())
    }

    /// About how many words [`Rights::uncovered`] compares at the worst.
    pub fn effort(&self, given: &[Rule]) -> usize {
        let single = given.iter().map(|rule| rule.singles().max(rule.words().count())).fold(0, usize::saturating_add);
        single.saturating_mul(self.rules().flat_map(Rule::words).count())
    }
}
