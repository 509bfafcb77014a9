//! Around: how many pods of the kinds that matter to a class are in each domain.
//!
//! Problem. How pods are to be spread, and whom they want near or far, is about pods on other nodes: the oracle counts
//!          them all for each pod.
//! Idea.    A sum for each constraint or term, by the domains of its key. What a group of pods adds to which sums is
//!          found out once; each pod that comes or goes then costs one addition for each of these.
//!
//! Invariants
//!   A1  Each sum is what the oracle counts.
//! Checked by: fast/tests.rs.

mod scores;

use std::collections::BTreeMap;

pub(super) use self::scores::Scratch;
use super::ledger::Ledger;
use super::topology::{Domain, EMPTY, NONE, NOWHERE};
use super::{Group, Slot, Verdict, Wishes};
use crate::filter::Plugin;
use crate::pod::Placed;
use crate::pod_affinity::{Term, cares};
use crate::spread::HOSTNAME;

/// What a sum is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// The hard spread constraint of this number.
    Hard(usize),
    /// The soft one of this number.
    Soft(usize),
    /// The soft one of this number, by hostname: pods of the same node.
    Beside(usize),
    /// Pods that must be near.
    Near,
    /// Pods that must be far.
    Far,
    /// Pods that want the class to be far.
    Repels,
    /// Weights of who is liked, or likes the class.
    Company,
}

#[derive(Debug, Clone)]
struct Sum {
    role: Role,
    topology: usize,
    by_domain: Vec<i64>,
    total: i64,
}

/// The domains that count for a hard constraint.
#[derive(Debug, Clone, Default)]
struct Reach {
    counts: Vec<bool>,
    domains: usize,
    /// The smallest sum, where it is, and the smallest elsewhere.
    least: i64,
    at: Domain,
    second: i64,
    /// What a pod of the class adds to its own domain's sum, and the most that this may be before.
    adds: i64,
    limit: i64,
}

/// What a group's pods add: a sum's number, and how much.
type Effects = Box<[(usize, i64)]>;

#[derive(Debug, Clone, Default)]
pub(super) struct Around {
    sums: Vec<Sum>,
    /// Their numbers, by role and topology.
    numbers: BTreeMap<(Role, usize), usize>,
    /// By the groups' numbers.
    effects: Vec<Option<Effects>>,
    /// How many there are of all groups together.
    effect_count: usize,
    /// Sums by the order of constraints or terms, or in that of their finding.
    hard: Vec<(usize, Reach)>,
    soft: Vec<usize>,
    near: Vec<usize>,
    far: Vec<usize>,
    repels: Vec<usize>,
    company: Vec<usize>,
    /// Whether sums of hard constraints have changed since `least` was found.
    stale: bool,
    /// Whether pods of the class are those that they must be near.
    likes_itself: bool,
}

fn filters_by_company(wishes: &Wishes) -> bool {
    wishes.pod.profile.filters.ask(Plugin::InterPodAffinity)
}

/// Whether only pods matter to it that have an opinion themselves: so it is with most.
fn is_indifferent(wishes: &Wishes) -> bool {
    wishes.hard.is_empty() && wishes.soft.is_empty() && wishes.pod.pod.affinity.is_empty()
}

/// One effect for each sum, however many terms a pod has of its key.
fn merged(mut effects: Vec<(usize, i64)>) -> Effects {
    effects.sort_unstable();
    effects.chunk_by(|a, b| a.0 == b.0).map(|same| (same[0].0, same.iter().map(|(_, weight)| weight).sum())).collect()
}

impl Around {
    /// Counts everything anew.
    pub(super) fn count(ledger: &mut Ledger, wishes: &Wishes) -> Self {
        let mut all = Self::default();
        for (at, constraint) in wishes.hard.iter().enumerate() {
            let sum = all.sum(ledger, Role::Hard(at), &constraint.key);
            all.hard.push((sum, Reach::default()));
        }
        for (at, constraint) in wishes.soft.iter().enumerate() {
            let role = if constraint.key == HOSTNAME { Role::Beside(at) } else { Role::Soft(at) };
            let sum = all.sum(ledger, role, &constraint.key);
            all.soft.push(sum);
        }
        let Placed { namespace, labels, affinity, .. } = &wishes.pod.pod;
        all.likes_itself = affinity.is_near_to(namespace, labels, &ledger.namespaces);
        if filters_by_company(wishes) {
            all.near = affinity.near.iter().map(|term| all.sum(ledger, Role::Near, &term.key)).collect();
            all.far = affinity.far.iter().map(|term| all.sum(ledger, Role::Far, &term.key)).collect();
        }
        all.find_reach(ledger, wishes);
        let matter = !is_indifferent(wishes) || ledger.opinions.are_any();
        let nodes: Vec<Slot> = if matter { ledger.nodes().map(|(node, _)| node).collect() } else { Vec::new() };
        for node in nodes {
            for at in 0..ledger.site(node).pods.len() {
                let group = ledger.pod(ledger.site(node).pods[at]).group;
                all.change(ledger, wishes, node, group, 1);
            }
        }
        all.refresh(wishes);
        all
    }

    /// The number of a sum, a new one if there is none.
    fn sum(&mut self, ledger: &mut Ledger, role: Role, key: &str) -> usize {
        let topology = ledger.topology(key);
        *self.numbers.entry((role, topology)).or_insert_with(|| {
            self.sums.push(Sum { role, topology, by_domain: Vec::new(), total: 0 });
            self.sums.len() - 1
        })
    }

    /// Which domains have a node that counts.
    fn find_reach(&mut self, ledger: &Ledger, wishes: &Wishes) {
        for at in 0..self.hard.len() {
            let sum = self.hard[at].0;
            let mut reach = Reach { adds: wishes.hard[at].adds(&wishes.pod.pod.labels), ..Reach::default() };
            for (node, _) in ledger.nodes() {
                let Some(domain) = self.domain(ledger, wishes, sum, node) else { continue };
                if reach.counts.len() <= domain {
                    reach.counts.resize(domain + 1, false);
                }
                reach.domains += usize::from(!std::mem::replace(&mut reach.counts[domain], true));
            }
            self.hard[at].1 = reach;
            self.stale = true;
        }
    }

    /// Where a node's pods count in a sum, if they do.
    fn domain(&self, ledger: &Ledger, wishes: &Wishes, sum: usize, node: Slot) -> Option<usize> {
        let Sum { role, topology, .. } = &self.sums[sum];
        let domain = ledger.topologies.domain(*topology, node);
        let has = |sum: usize| ledger.topologies.domain(self.sums[sum].topology, node) != NONE;
        match role {
            Role::Beside(_) => Some(node as usize),
            Role::Hard(at) => {
                let has_keys = self.hard.iter().all(|(sum, _)| has(*sum));
                (has_keys && wishes.hard[*at].counts_node(&wishes.pod, ledger.node(node))).then_some(domain as usize)
            }
            Role::Soft(at) => {
                let has_keys = !wishes.pod.needs_keys || self.soft.iter().all(|sum| has(*sum));
                let counts = has_keys && wishes.soft[*at].counts_node(&wishes.pod, ledger.node(node));
                counts.then_some(domain.max(EMPTY) as usize)
            }
            Role::Near | Role::Far | Role::Repels | Role::Company => (domain != NONE).then_some(domain as usize),
        }
    }

    /// What pods of a group add.
    fn effects(&mut self, ledger: &mut Ledger, wishes: &Wishes, group: u32) -> &Effects {
        let at = group as usize;
        if self.effects.len() <= at {
            self.effects.resize(at + 1, None);
        }
        if self.effects[at].is_none() {
            let found = self.find_effects(ledger, wishes, group);
            self.effect_count += found.len();
            self.effects[at] = Some(found);
        }
        // It was just put there if it wasn't.
        self.effects[at].get_or_insert_default()
    }

    fn find_effects(&mut self, ledger: &mut Ledger, wishes: &Wishes, group: u32) -> Effects {
        let group = ledger.groups.get(group).clone();
        let other: &Group = &group;
        if is_indifferent(wishes) && other.affinity.is_empty() {
            return Effects::default();
        }
        let mut found: Vec<(usize, i64)> = Vec::new();
        let own = &wishes.pod.pod;
        let spread =
            wishes.hard.iter().zip(self.hard.iter().map(|(sum, _)| sum)).chain(wishes.soft.iter().zip(&self.soft));
        let counted =
            spread.filter(|(c, _)| c.counts(&own.namespace, &other.namespace, &other.labels, other.terminating));
        found.extend(counted.map(|(_, sum)| (*sum, 1)));
        let names = &ledger.namespaces;
        let likes = |term: &Term| term.matches(&other.namespace, names, &other.labels);
        let liked = |term: &Term| term.matches(&own.namespace, names, &own.labels);
        if !own.affinity.near.is_empty() && own.affinity.near.iter().all(likes) {
            found.extend(self.near.iter().map(|sum| (*sum, 1)));
        }
        found.extend(own.affinity.far.iter().zip(&self.far).filter(|(term, _)| likes(term)).map(|(_, sum)| (*sum, 1)));
        let repels = other.affinity.far.iter().filter(|term| filters_by_company(wishes) && liked(term));
        let repels = repels.map(|term| (Role::Repels, term, 1));
        let wanted = own.affinity.preferred.iter().filter(|(term, _)| likes(term));
        let wanted = wanted.chain(other.affinity.preferred.iter().filter(|(term, _)| liked(term)));
        let wanted = wanted.map(|(term, weight)| (Role::Company, term, *weight));
        let weight = wishes.pod.profile.company.required_weight;
        let required = other.affinity.near.iter().filter(|term| weight != 0 && liked(term));
        let required = required.map(|term| (Role::Company, term, weight));
        let company = wanted.chain(required).filter(|_| cares(&wishes.pod));
        let more: Vec<(Role, &Term, i64)> = repels.chain(company).collect();
        for (role, term, weight) in more {
            if ledger.topology(&term.key) != NOWHERE {
                found.push((self.sum(ledger, role, &term.key), weight));
            }
        }
        self.list();
        merged(found)
    }

    /// Notes new sums.
    fn list(&mut self) {
        let of = |role: Role| {
            let sums = self.sums.iter().enumerate().filter(|(_, sum)| sum.role == role);
            sums.map(|(at, _)| at).collect::<Vec<_>>()
        };
        (self.repels, self.company) = (of(Role::Repels), of(Role::Company));
    }

    /// A pod of a group comes to a node (1) or goes (-1).
    pub(super) fn change(&mut self, ledger: &mut Ledger, wishes: &Wishes, node: Slot, group: u32, sign: i64) {
        if self.effects(ledger, wishes, group).is_empty() || ledger.site(node).node.is_none() {
            return;
        }
        let effects = self.effects[group as usize].take().unwrap_or_default();
        for (sum, weight) in &effects {
            let Some(domain) = self.domain(ledger, wishes, *sum, node) else { continue };
            let Sum { role, by_domain, total, .. } = &mut self.sums[*sum];
            if by_domain.len() <= domain {
                by_domain.resize(domain + 1, 0);
            }
            by_domain[domain] += sign * weight;
            *total += sign * weight;
            self.stale |= matches!(role, Role::Hard(_));
        }
        self.effects[group as usize] = Some(effects);
    }

    /// To be called after changes.
    pub(super) fn refresh(&mut self, wishes: &Wishes) {
        if !std::mem::take(&mut self.stale) {
            return;
        }
        for (constraint, (sum, reach)) in wishes.hard.iter().zip(&mut self.hard) {
            let sums = &self.sums[*sum].by_domain;
            (reach.least, reach.at, reach.second) = (i64::MAX, NONE, i64::MAX);
            for (domain, _) in (0..).zip(&reach.counts).filter(|(_, counts)| **counts) {
                let sum = sums.get(domain as usize).copied().unwrap_or(0);
                if sum < reach.least {
                    (reach.second, reach.least, reach.at) = (reach.least, sum, domain);
                } else {
                    reach.second = reach.second.min(sum);
                }
            }
            let fewest = constraint.fewest((reach.domains > 0).then_some(reach.least), reach.domains);
            reach.limit = constraint.max_skew + fewest - reach.adds;
        }
    }

    /// What a pod of a group would add to each sum if it were on a node.
    pub(super) fn add_effects(
        &mut self,
        ledger: &mut Ledger,
        wishes: &Wishes,
        (node, group): (Slot, u32),
        sign: i64,
        changes: &mut Changes,
    ) {
        self.effects(ledger, wishes, group);
        let effects = self.effects[group as usize].take().unwrap_or_default();
        for (sum, weight) in &effects {
            if self.domain(ledger, wishes, *sum, node).is_some() {
                changes.add(*sum, sign * weight);
            }
        }
        self.effects[group as usize] = Some(effects);
    }

    /// Whether any node can be out, or liked better, because of pods elsewhere.
    pub(super) fn rejects(&self) -> bool {
        !(self.hard.is_empty() && self.near.is_empty() && self.far.is_empty() && self.repels.is_empty())
    }

    /// About how many bytes it takes.
    pub(super) fn weight(&self) -> usize {
        let sums = self.sums.iter().map(|sum| size_of::<Sum>() + size_of_val(&*sum.by_domain));
        sums.sum::<usize>() + size_of_val(&*self.effects) + self.effect_count * size_of::<(usize, i64)>()
    }

    /// All sums that aren't 0, by role, topology and domain.
    pub(super) fn counted(&self) -> BTreeMap<(Role, usize, usize), i64> {
        let all = self.sums.iter().flat_map(|sum| {
            sum.by_domain.iter().enumerate().map(|(domain, here)| ((sum.role, sum.topology, domain), *here))
        });
        all.filter(|(_, here)| *here != 0).collect()
    }

    fn at(&self, sum: usize, domain: Domain) -> i64 {
        self.sums[sum].by_domain.get(domain as usize).copied().unwrap_or(0)
    }

    /// The filters of PodTopologySpread and InterPodAffinity on one node as it is.
    pub(super) fn verdict_now(&self, ledger: &Ledger, node: Slot) -> Verdict {
        for (sum, reach) in &self.hard {
            let domain = ledger.topologies.domain(self.sums[*sum].topology, node);
            if domain == NONE {
                return Verdict::NO_LABEL;
            }
            // Domains that don't count have no sum.
            if self.at(*sum, domain) > reach.limit {
                return Verdict::SKEWED;
            }
        }
        self.affinity(ledger, node, &Changes::default())
    }

    /// Which of up to 64 nodes as they are [`Around::verdict_now`] has out: a bit for each.
    pub(super) fn block(&self, ledger: &Ledger, nodes: &[Slot]) -> u64 {
        let spread = self
            .hard
            .iter()
            .map(|(sum, reach)| self.each(ledger, nodes, *sum, |domain, here| domain == NONE || here > reach.limit));
        // The first of pods that want to be near each other.
        let is_first = self.likes_itself && self.near.iter().all(|sum| self.sums[*sum].total == 0);
        let near = self
            .near
            .iter()
            .map(|sum| self.each(ledger, nodes, *sum, |domain, here| domain == NONE || here <= 0 && !is_first));
        let far = self.far.iter().chain(&self.repels);
        let far = far.map(|sum| self.each(ledger, nodes, *sum, |domain, here| domain != NONE && here > 0));
        spread.chain(near).chain(far).fold(0, |out, more| out | more)
    }

    /// A bit for each node whose domain in a sum, and what the sum is there, is so.
    fn each(&self, ledger: &Ledger, nodes: &[Slot], sum: usize, is_so: impl Fn(Domain, i64) -> bool) -> u64 {
        let Sum { topology, by_domain, .. } = &self.sums[sum];
        let domains = ledger.topologies.domains(*topology);
        let bit = |(at, node): (usize, &Slot)| {
            let domain = domains.get(*node as usize).copied().unwrap_or(NONE);
            u64::from(is_so(domain, by_domain.get(domain as usize).copied().unwrap_or(0))) << at
        };
        nodes.iter().enumerate().map(bit).fold(0, |bits, bit| bits | bit)
    }

    /// The same with changes of its pods.
    pub(super) fn verdict(&self, ledger: &Ledger, wishes: &Wishes, node: Slot, changes: &Changes) -> Verdict {
        for (constraint, (sum, reach)) in wishes.hard.iter().zip(&self.hard) {
            let domain = ledger.topologies.domain(self.sums[*sum].topology, node);
            if domain == NONE {
                return Verdict::NO_LABEL;
            }
            let counts = reach.counts.get(domain as usize).copied().unwrap_or(false);
            let here = if counts { self.at(*sum, domain) + changes.of(*sum) } else { 0 };
            let elsewhere = if reach.at == domain { reach.second } else { reach.least };
            let least = if counts { elsewhere.min(here) } else { elsewhere };
            let fewest = constraint.fewest((reach.domains > 0).then_some(least), reach.domains);
            if here + reach.adds - fewest > constraint.max_skew {
                return Verdict::SKEWED;
            }
        }
        self.affinity(ledger, node, changes)
    }

    fn affinity(&self, ledger: &Ledger, node: Slot, changes: &Changes) -> Verdict {
        let domain = |sum: usize| ledger.topologies.domain(self.sums[sum].topology, node);
        let any = |sum: &usize| {
            let domain = domain(*sum);
            domain != NONE && self.at(*sum, domain) + changes.of(*sum) > 0
        };
        if !self.near.is_empty() {
            let has_keys = self.near.iter().all(|sum| domain(*sum) != NONE);
            // The first of pods that want to be near each other.
            let alone = || self.near.iter().all(|sum| self.sums[*sum].total + changes.of(*sum) == 0);
            if !has_keys || !(self.near.iter().all(any) || self.likes_itself && alone()) {
                return Verdict::ALONE;
            }
        }
        if self.far.iter().any(any) {
            return Verdict::TOO_NEAR;
        }
        if self.repels.iter().any(any) { Verdict::UNWANTED } else { Verdict::FITS }
    }
}

/// What would be different of each sum if a node had other pods.
#[derive(Debug, Clone, Default)]
pub(super) struct Changes(Vec<i64>);

impl Changes {
    fn add(&mut self, sum: usize, amount: i64) {
        if self.0.len() <= sum {
            self.0.resize(sum + 1, 0);
        }
        self.0[sum] += amount;
    }

    fn of(&self, sum: usize) -> i64 {
        self.0.get(sum).copied().unwrap_or(0)
    }
}
