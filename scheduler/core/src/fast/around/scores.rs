//! What pods elsewhere make nodes score.

use super::{Around, Role, Sum};
use crate::fast::ledger::Ledger;
use crate::fast::topology::{Domain, EMPTY, NONE};
use crate::fast::{Slot, Wishes};
use crate::pod_affinity;
use crate::spread::{self, NO_SCORE};

/// Room for working out how pods are spread, kept between decisions.
#[derive(Debug, Clone, Default)]
pub(in crate::fast) struct Scratch {
    /// By the nodes found.
    sums: Vec<f64>,
    /// By domain: the last round that met it. So nothing is cleared between rounds.
    met: Vec<u64>,
    round: u64,
}

impl Scratch {
    /// How many of these differ.
    fn distinct(&mut self, domains: impl Iterator<Item = Domain>) -> usize {
        self.round += 1;
        let mut count = 0;
        for domain in domains.map(|domain| domain as usize) {
            if self.met.get(domain) != Some(&self.round) {
                self.met.resize(self.met.len().max(domain + 1), 0);
                self.met[domain] = self.round;
                count += 1;
            }
        }
        count
    }
}

impl Sum {
    fn domains<'a>(&self, ledger: &'a Ledger, nodes: &'a [Slot]) -> impl Iterator<Item = Domain> + use<'a> {
        let all = ledger.topologies.domains(self.topology);
        nodes.iter().map(|node| all.get(*node as usize).copied().unwrap_or(NONE))
    }
}

impl Around {
    /// Writes PodTopologySpread's score for each node found, 0..=100, if anything asks for it. Whether it did.
    pub(in crate::fast) fn spread_scores(
        &self,
        ledger: &Ledger,
        wishes: &Wishes,
        found: &[Slot],
        scratch: &mut Scratch,
        scores: &mut [i64],
    ) -> bool {
        if self.soft.is_empty() {
            return false;
        }
        let soft = || self.soft.iter().map(|sum| &self.sums[*sum]);
        scores.fill(0);
        for sum in soft().filter(|_| wishes.pod.needs_keys) {
            let lacking = scores.iter_mut().zip(sum.domains(ledger, found)).filter(|(_, domain)| *domain == NONE);
            lacking.for_each(|(score, _)| *score = NO_SCORE);
        }
        scratch.sums.clear();
        scratch.sums.resize(found.len(), 0.0);
        for (constraint, sum) in wishes.soft.iter().zip(soft()) {
            let is_beside = matches!(sum.role, Role::Beside(_));
            let scored = sum.domains(ledger, found).zip(&*scores).filter(|(_, score)| **score != NO_SCORE);
            let scored = scored.map(|(domain, _)| domain.max(EMPTY));
            let domains = if is_beside { scored.count() } else { scratch.distinct(scored) };
            let (weight, skew) = (spread::ln((domains + 2) as f64), (constraint.max_skew - 1) as f64);
            let counts = sum.by_domain.as_slice();
            for ((score, domain), node) in scratch.sums.iter_mut().zip(sum.domains(ledger, found)).zip(found) {
                if domain != NONE {
                    let at = if is_beside { *node } else { domain };
                    *score += counts.get(at as usize).copied().unwrap_or(0) as f64 * weight + skew;
                }
            }
        }
        let scored = scores.iter_mut().zip(&scratch.sums).filter(|(score, _)| **score != NO_SCORE);
        scored.for_each(|(score, sum)| *score = spread::rounded(*sum));
        spread::normalize(scores);
        true
    }

    /// The same of InterPodAffinity.
    pub(in crate::fast) fn company_scores(&self, ledger: &Ledger, found: &[Slot], scores: &mut [i64]) -> bool {
        if self.company.is_empty() {
            return false;
        }
        scores.fill(0);
        for sum in self.company.iter().map(|sum| &self.sums[*sum]) {
            let weights = sum.by_domain.as_slice();
            for (score, domain) in scores.iter_mut().zip(sum.domains(ledger, found)) {
                // Nothing is ever counted for nodes without the label.
                *score += weights.get(domain as usize).copied().unwrap_or(0);
            }
        }
        pod_affinity::normalize(scores);
        true
    }
}
