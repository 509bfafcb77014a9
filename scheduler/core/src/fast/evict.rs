//! Whom to evict: [`crate::preemption`] by what classes know.
//!
//! What it takes to make room on a node is found out once, and again when the node's pods have changed, or those that are
//! to have room there. That holds only as long as no other node has a say.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::class::{Class, Own};
use super::ledger::Ledger;
use super::{Slot, Verdict};
use crate::extension::Proposal;
use crate::failure::histogram;
use crate::preemption::{Budget, Eviction, Importance, Loss, Preemption, importance};

/// A pod that needs a node, and what is known about it.
pub(super) struct Preemptor<'a> {
    pub(super) ledger: &'a mut Ledger,
    pub(super) class: &'a mut Class,
    pub(super) budgets: &'a BTreeMap<String, Budget>,
    pub(super) own: Own<'a>,
    pub(super) nominated: Option<Slot>,
    /// What came of the latest attempt that isn't to be remembered.
    pub(super) latest: Attempt,
}

/// Who would have to leave a node.
#[derive(Debug)]
pub(super) struct Candidate {
    node: Slot,
    loss: Loss,
    /// By their numbers, the most important first.
    victims: Vec<u32>,
}

/// Or why that doesn't help: nobody there is less important, or what is in the way still.
pub(super) type Attempt = Result<Arc<Candidate>, Option<Verdict>>;

impl Preemptor<'_> {
    fn priority(&self, pod: u32) -> i32 {
        self.ledger.shapes.get(self.ledger.pod(pod).shape).priority
    }

    fn importance(&self, pod: u32) -> Importance<'_> {
        let record = self.ledger.pod(pod);
        importance(self.priority(pod), record.started, &record.uid)
    }

    /// The same as [`crate::preemption::preempt`]: `rejected` has the nodes that were looked at, in the order of visits.
    /// `proposals` gets every candidate, not only the best.
    pub(super) fn preempt(
        &mut self,
        rejected: &[(Slot, Verdict)],
        mut proposals: Option<&mut Vec<Proposal>>,
    ) -> Preemption {
        let Some(settings) = self.class.wishes.pod.profile.candidates else { return Preemption::Untried };
        if let Some(why) = self.ineligible(rejected) {
            return Preemption::Ineligible(why);
        }
        let runs = rejected.chunk_by(|a, b| a.1 == b.1);
        let runs: Vec<&[(Slot, Verdict)]> = runs.filter(|run| self.class.is_resolvable(run[0].1)).collect();
        let potential = runs.iter().map(|run| run.len()).sum();
        let enough = settings.enough(potential);
        let (mut best, mut candidates, mut breaks_nothing) = (None::<Arc<Candidate>>, 0, false);
        let mut reasons: BTreeMap<Option<Verdict>, usize> = BTreeMap::new();
        for (node, _) in runs.into_iter().flatten() {
            match self.attempt(*node) {
                Ok(candidate) => {
                    breaks_nothing |= candidate.loss.breaks_nothing();
                    candidates += 1;
                    // Of equal ones the first.
                    if best.as_ref().is_none_or(|best| candidate.loss < best.loss) {
                        best = Some(candidate.clone());
                    }
                    if let Some(proposals) = &mut proposals {
                        let candidate = candidate.clone();
                        proposals.push(Proposal {
                            eviction: self.eviction(&candidate),
                            violations: candidate.loss.violations,
                        });
                    }
                }
                Err(why) => *reasons.entry(*why).or_default() += 1,
            }
            if candidates >= enough && breaks_nothing {
                break;
            }
        }
        if let Some(best) = best {
            let own = self.class.wishes.pod.pod.priority;
            assert!(best.victims.iter().all(|victim| self.priority(*victim) < own), "only the less important go");
            return Preemption::Evicts(self.eviction(&best));
        }
        Preemption::Useless(self.useless(&reasons, self.ledger.node_count() - potential))
    }

    fn eviction(&self, candidate: &Candidate) -> Eviction {
        let victims = candidate.victims.iter().map(|victim| self.ledger.pod(*victim).uid.to_string()).collect();
        Eviction { node: self.ledger.site(candidate.node).name.to_string(), victims }
    }

    fn useless(&self, reasons: &BTreeMap<Option<Verdict>, usize>, rest: usize) -> String {
        let words = |(why, times): (&Option<Verdict>, &usize)| {
            let reasons = match why {
                None => vec!["No preemption victims found for incoming pod".into()],
                Some(verdict) => self.class.rejection(*verdict).reasons,
            };
            reasons.into_iter().map(|reason| (reason, *times)).collect::<Vec<_>>()
        };
        let reasons: Vec<_> = reasons.iter().flat_map(words).collect();
        let rest = (rest > 0).then_some(("Preemption is not helpful for scheduling", rest));
        let all = histogram(reasons.iter().map(|(reason, times)| (&**reason, *times)).chain(rest));
        format!("0/{} nodes are available: {all}.", self.ledger.node_count())
    }

    fn ineligible(&self, rejected: &[(Slot, Verdict)]) -> Option<&'static str> {
        if !self.class.wishes.pod.preempts {
            return Some("not eligible due to preemptionPolicy=Never.");
        }
        let nominated = self.nominated?;
        let verdict = rejected.iter().find(|(node, _)| *node == nominated).map(|(_, verdict)| *verdict);
        let is_hopeless = verdict.is_some_and(|verdict| !self.class.is_resolvable(verdict));
        let own = self.class.wishes.pod.pod.priority;
        let goes_for_it = |pod: &u32| self.priority(*pod) < own && self.ledger.pod(*pod).preempted;
        let waits = !is_hopeless && self.ledger.site(nominated).pods.iter().any(goes_for_it);
        waits.then_some("not eligible due to a terminating pod on the nominated node.")
    }

    fn attempt(&mut self, node: Slot) -> &Attempt {
        // Whoever is tried was rejected, and has its place in the order.
        let position = self.ledger.position(node).unwrap_or(0);
        if !self.class.is_shared(node, self.own) {
            self.latest = self.victims(node).map(Arc::new);
            return &self.latest;
        }
        if self.class.attempts.is_empty() {
            self.class.attempts.resize(self.ledger.order().len(), None);
        }
        if self.class.attempts[position].is_none() {
            let attempt = self.victims(node).map(Arc::new);
            self.class.attempts[position] = Some(attempt);
        }
        // It was just put there if it wasn't.
        self.class.attempts[position].get_or_insert(Err(None))
    }

    fn victims(&mut self, node: Slot) -> Result<Candidate, Option<Verdict>> {
        let own = self.class.wishes.pod.pod.priority;
        let pods = self.ledger.site(node).pods.iter().copied();
        let mut lower: Vec<u32> = pods.filter(|pod| self.priority(*pod) < own).collect();
        if lower.is_empty() {
            return Err(None);
        }
        let mut trial = Class::trial(self.ledger, node);
        for pod in &lower {
            self.class.take(self.ledger, &mut trial, *pod);
        }
        let verdict = self.class.judge_beside(self.ledger, &trial, self.own);
        if verdict.is_out() {
            return Err(Some(verdict));
        }
        lower.sort_by(|a, b| self.importance(*a).cmp(&self.importance(*b)));
        let (protected, others) = self.by_budget(lower);
        let (mut gone, mut violations) = (Vec::new(), 0);
        for (pod, is_protected) in
            protected.into_iter().map(|p| (p, true)).chain(others.into_iter().map(|p| (p, false)))
        {
            // Whoever can stay does.
            self.class.put(self.ledger, &mut trial, pod);
            if self.class.judge_beside(self.ledger, &trial, self.own).is_out() {
                self.class.take(self.ledger, &mut trial, pod);
                violations += usize::from(is_protected);
                gone.push(pod);
            }
        }
        gone.sort_by(|a, b| self.importance(*a).cmp(&self.importance(*b)));
        let victims = gone.iter().map(|pod| (self.priority(*pod), self.ledger.pod(*pod).started));
        Ok(Candidate { node, loss: Loss::of(violations, victims), victims: gone })
    }

    /// Parts pods into those whose eviction would break a budget, and the others, if they are evicted in their order.
    fn by_budget(&self, pods: Vec<u32>) -> (Vec<u32>, Vec<u32>) {
        let mut budgets: Vec<_> = self.budgets.values().map(|budget| (budget, budget.allowed())).collect();
        pods.into_iter().partition(|pod| {
            let record = self.ledger.pod(*pod);
            let group = self.ledger.groups.get(record.group);
            let mut breaks = false;
            let counts = |budget: &Budget| budget.counts(&group.namespace, &record.name, &group.labels);
            for (_, allowed) in budgets.iter_mut().filter(|(budget, _)| counts(budget)) {
                *allowed -= 1;
                breaks |= *allowed < 0;
            }
            breaks
        })
    }
}
