//! The search for a node: [`crate::oracle`]'s, by what a class knows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::around::Scratch;
use super::class::{Class, Own};
use super::evict::Preemptor;
use super::ledger::Ledger;
use super::{Slot, Verdict};
use crate::choose::winner;
use crate::explain::{Explanation, Rejected};
use crate::extension::Proposal;
use crate::failure::{Diagnosis, Failure, Objection};
use crate::filter::Plugin;
use crate::node::Node;
use crate::oracle::{Scored, normalize};
use crate::preemption::Budget;
use crate::profile::Weights;
use crate::{balanced, fit, plugin, taints};

/// Nodes that are looked at together: as many as a number has bits.
const CHUNK: usize = 64;

/// Feasible nodes in the order found, and what each scores alone. Kept between searches for its memory.
#[derive(Debug, Clone, Default)]
pub(super) struct Found {
    nodes: Vec<Slot>,
    scores: Vec<Verdict>,
    /// The scores of one plugin that compares them, and the sums of all.
    relative: Vec<i64>,
    totals: Vec<i64>,
    scratch: Scratch,
}

impl Found {
    pub(super) fn clear(&mut self) {
        self.nodes.clear();
        self.scores.clear();
    }

    fn push(&mut self, node: Slot, verdict: Verdict) {
        self.nodes.push(node);
        self.scores.push(verdict);
    }
}

/// One search.
pub(super) struct Search<'a> {
    pub(super) ledger: &'a mut Ledger,
    pub(super) class: &'a mut Class,
    pub(super) budgets: &'a BTreeMap<String, Budget>,
    pub(super) found: &'a mut Found,
    pub(super) own: Own<'a>,
    pub(super) nominated: Option<Slot>,
    /// How many were out.
    pub(super) out: usize,
}

impl Search<'_> {
    pub(super) fn name(&self, node: Slot) -> Arc<str> {
        self.ledger.site(node).name.clone()
    }

    /// How many nodes were looked at.
    pub(super) fn evaluated(&self) -> usize {
        self.found.nodes.len() + self.out
    }

    fn verdict(&mut self, node: Slot) -> Verdict {
        // Nodes that are asked for are in the order.
        let Some(position) = self.ledger.position(node) else { return Verdict::CLOSED };
        self.class.verdict(self.ledger, (position, node), self.own)
    }

    /// The pod's node. `start` is where the scan begins, and then where the next one will; `before` keeps the pod from all.
    ///
    /// # Errors
    /// [`Failure`] says why there is none.
    pub(super) fn find(&mut self, start: &mut usize, before: Option<Objection>) -> Result<Slot, Failure> {
        if self.ledger.node_count() == 0 {
            return Err(Failure::NoNodes);
        }
        let wishes = self.class.wishes.clone();
        let only = wishes.pod.only();
        if only.is_some_and(BTreeSet::is_empty) {
            return Err(self.failure(&[], Some(Objection::contradiction()), false));
        }
        if before.is_some() {
            return Err(self.failure(&[], before, false));
        }
        if let Some(node) = self.nominated {
            let verdict = self.verdict(node);
            if !verdict.is_out() {
                self.found.push(node, verdict);
                return Ok(node);
            }
            self.out = 1;
        }
        let named = only.map(|names| names.iter().filter_map(|name| self.ledger.slot(name)).collect::<Vec<Slot>>());
        let is_narrowed = named.is_some();
        let nodes = named.map_or_else(|| self.ledger.order(), Into::into);
        let begin = start.checked_rem(nodes.len()).unwrap_or(0);
        let most = wishes.pod.profile.feasible_to_find(nodes.len());
        if is_narrowed {
            self.scan_named(&nodes, begin, most);
        }
        let has_more =
            !is_narrowed && (self.scan(&nodes, begin..nodes.len(), most) || self.scan(&nodes, 0..begin, most));
        *start = (*start + self.evaluated()) % self.ledger.node_count();
        if has_more && self.nominated.is_none() {
            assert!(!self.verdict(nodes[*start]).is_out(), "the next scan begins with the node that was left over");
        }
        match self.found.nodes[..] {
            [] => Err(self.failure(&nodes, None, is_narrowed)),
            [only] => Ok(only),
            _ => Ok(self.choose()),
        }
    }

    /// Asserts, by nothing that was remembered, that the node has what the pod asks for.
    pub(super) fn assert_room(&self, node: Slot) {
        let (pod, site) = (&self.class.wishes.pod, self.ledger.site(node));
        let offered = &self.ledger.node(node).allocatable;
        let mut shortages = fit::shortages(&pod.pod.requests, offered, &site.load, &pod.profile.ignored);
        let is_asked = pod.profile.filters.ask(Plugin::NodeResourcesFit);
        assert!(!is_asked || shortages.next().is_none(), "{} would be overcommitted", site.name);
    }

    /// Looks at nodes until one more than wanted was found, which is left for the next scan. Whether it was.
    fn scan(&mut self, nodes: &[Slot], positions: Range<usize>, most: usize) -> bool {
        let mut chunks = positions.clone().step_by(CHUNK).map(|from| from..(from + CHUNK).min(positions.end));
        chunks.any(|chunk| {
            let is_alike = self.nominated.is_none() && self.class.learn(self.ledger, nodes, chunk.clone(), self.own);
            if is_alike { self.look_at_all(nodes, chunk, most) } else { self.look_at_each(nodes, chunk, most) }
        })
    }

    /// The same of a chunk.
    fn look_at_each(&mut self, nodes: &[Slot], chunk: Range<usize>, most: usize) -> bool {
        for position in chunk {
            let node = nodes[position];
            let verdict = self.class.verdict(self.ledger, (position, node), self.own);
            if verdict.is_out() {
                // The nominated one was counted before.
                self.out += usize::from(self.nominated != Some(node));
            } else if self.found.nodes.len() == most {
                return true;
            } else {
                self.found.push(node, verdict);
            }
        }
        false
    }

    /// The same where a class's verdicts are its pods': nearly all of a chunk is done at once.
    fn look_at_all(&mut self, nodes: &[Slot], chunk: Range<usize>, most: usize) -> bool {
        let here = &nodes[chunk.clone()];
        let verdicts = self.class.learnt(self.ledger, chunk.clone());
        let is_out = |any: bool, verdict: &Verdict| any | verdict.is_out();
        let mut out = 0;
        if verdicts.iter().fold(false, is_out) {
            out = verdicts.iter().enumerate().fold(0, |out, (at, verdict)| out | u64::from(verdict.is_out()) << at);
        }
        let all = u64::MAX >> (64 - here.len());
        if self.class.around.rejects() && out != all {
            out |= self.class.around.block(self.ledger, here);
        }
        let verdicts = self.class.learnt(self.ledger, chunk);
        let room = most - self.found.nodes.len();
        if out == 0 && here.len() <= room {
            self.found.nodes.extend_from_slice(here);
            self.found.scores.extend_from_slice(verdicts);
            return false;
        }
        let mut fitting = !out & all;
        for _ in 0..room.min(fitting.count_ones() as usize) {
            let at = fitting.trailing_zeros() as usize;
            self.found.push(here[at], verdicts[at]);
            fitting &= fitting - 1;
        }
        // Those behind the first that is left over weren't looked at.
        let seen = if fitting == 0 { all } else { (1 << fitting.trailing_zeros()) - 1 };
        self.out += (out & seen).count_ones() as usize;
        fitting != 0
    }

    /// The same of a few nodes.
    fn scan_named(&mut self, nodes: &[Slot], begin: usize, most: usize) {
        for node in nodes[begin..].iter().chain(&nodes[..begin]).copied() {
            let verdict = self.verdict(node);
            if verdict.is_out() {
                self.out += usize::from(self.nominated != Some(node));
            } else if self.found.nodes.len() == most {
                return;
            } else {
                self.found.push(node, verdict);
            }
        }
    }

    fn choose(&mut self) -> Slot {
        self.found.totals.clear();
        for plugin in Relative::ALL {
            if !self.compare(plugin) {
                continue;
            }
            let weight = plugin.weight(&self.class.wishes.pod.profile.weights);
            let Found { scores, relative, totals, .. } = &mut *self.found;
            if totals.is_empty() {
                totals.extend(scores.iter().map(|verdict| verdict.score()));
            }
            totals.iter_mut().zip(relative).for_each(|(total, score)| *total += weight * *score);
        }
        let best = if self.found.totals.is_empty() { winner(&self.found.scores) } else { winner(&self.found.totals) };
        // There are at least two nodes, so there is a best one.
        best.map_or(0, |at| self.found.nodes[at])
    }

    /// Leaves a plugin's scores, 0..=100, in [`Found::relative`]; `false` if they would be 0 for all.
    fn compare(&mut self, plugin: Relative) -> bool {
        let (ledger, Class { wishes, around, .. }) = (&*self.ledger, &*self.class);
        let Found { nodes, relative, scratch, .. } = &mut *self.found;
        relative.resize(nodes.len(), 0);
        let mut by = |raw: &dyn Fn(&Node) -> i64| {
            relative.iter_mut().zip(&*nodes).for_each(|(score, node)| *score = raw(ledger.node(*node)));
            normalize(relative);
            true
        };
        let pod = &wishes.pod;
        match plugin {
            Relative::Unwelcome => {
                ledger.soft_taints > 0 && by(&|node| taints::unwelcome(&node.taints, &pod.tolerations))
            }
            Relative::Liked => !pod.preferred.is_empty() && by(&|node| pod.preferred.score(&node.name, &node.labels)),
            Relative::Devices => {
                let wanted = self.own.devices.filter(|wanted| wanted.prefers());
                wanted.is_some_and(|wanted| by(&|node| wanted.score(&ledger.devices, node)))
            }
            Relative::Spread => around.spread_scores(ledger, wishes, nodes, scratch, relative),
            Relative::Company => around.company_scores(ledger, nodes, relative),
        }
    }

    /// What is said of every node.
    pub(super) fn explain(&mut self, before: Option<Objection>) -> Explanation {
        if before.is_some() {
            return Explanation { before, ..Explanation::default() };
        }
        let mut rejected = Vec::new();
        for node in self.ledger.order().iter().copied() {
            let verdict = self.verdict(node);
            if verdict.is_out() {
                let (facts, load) = (self.ledger.node(node), &self.ledger.site(node).load);
                rejected.push(Rejected::new(&self.class.wishes.pod, facts, load, self.class.rejection(verdict)));
            } else {
                self.found.push(node, verdict);
            }
        }
        Explanation::new(if self.found.nodes.is_empty() { Vec::new() } else { self.scored() }, rejected)
    }

    /// All scores of the nodes found; none if only one was.
    pub(super) fn compared(&mut self) -> Vec<Scored> {
        if self.found.nodes.len() < 2 { Vec::new() } else { self.scored() }
    }

    fn scored(&mut self) -> Vec<Scored> {
        let mut all: Vec<Scored> = self.found.nodes.iter().map(|node| self.scored_alone(*node)).collect();
        for plugin in Relative::ALL {
            if self.compare(plugin) {
                all.iter_mut().zip(&self.found.relative).for_each(|(scored, score)| plugin.note(*score, scored));
            }
        }
        all.iter_mut().for_each(|scored| scored.total = scored.weighted(&self.class.wishes.pod.profile.weights));
        all
    }

    /// The scores that no other node matters to.
    fn scored_alone(&self, node: Slot) -> Scored {
        let (pod, load, facts) = (&self.class.wishes.pod, &self.ledger.site(node).load, self.ledger.node(node));
        let (requests, offered) = (&pod.pod.requests, &facts.allocatable);
        Scored {
            node: facts.name.clone(),
            taint_toleration: 100,
            resources_fit: pod.profile.scoring.score(requests, offered, load),
            balanced_allocation: balanced::score(&pod.profile.balanced, requests, offered, load).unwrap_or(0),
            image_locality: self.ledger.images.score(&facts.name, &pod.images, self.ledger.node_count()),
            others: plugin::score(pod, facts),
            ..Scored::default()
        }
    }

    fn failure(&mut self, nodes: &[Slot], before: Option<Objection>, is_narrowed: bool) -> Failure {
        Failure::Unfit(Box::new(self.diagnose(nodes, before, is_narrowed, None)))
    }

    /// Why these nodes are out, and whom to evict. Whoever asks for `proposals` may name nodes that aren't.
    pub(super) fn diagnose(
        &mut self,
        nodes: &[Slot],
        before: Option<Objection>,
        is_narrowed: bool,
        proposals: Option<&mut Vec<Proposal>>,
    ) -> Diagnosis {
        let first = self.nominated.filter(|node| before.is_none() && !nodes.contains(node));
        let is_alike = !is_narrowed
            && first.is_none()
            && !self.class.around.rejects()
            && self.class.learn(self.ledger, nodes, 0..nodes.len(), self.own);
        let mut rejected: Vec<(Slot, Verdict)> = if is_alike {
            let verdicts = self.class.learnt(self.ledger, 0..nodes.len());
            nodes.iter().copied().zip(verdicts.iter().copied()).collect()
        } else {
            first.into_iter().chain(nodes.iter().copied()).map(|node| (node, self.verdict(node))).collect()
        };
        if proposals.is_some() {
            rejected.retain(|(_, verdict)| verdict.is_out());
        }
        if is_narrowed {
            rejected.sort_by_key(|(node, _)| self.ledger.position(*node));
        }
        let rejections = count(&rejected).into_iter().map(|(why, times)| (self.class.rejection(why), times)).collect();
        let (own, nominated, budgets) = (self.own, self.nominated, self.budgets);
        let mut preemptor =
            Preemptor { ledger: self.ledger, class: self.class, budgets, own, nominated, latest: Err(None) };
        let preemption = preemptor.preempt(&rejected, proposals);
        let unvisited = is_narrowed.then_some("node(s) didn't satisfy plugin(s) [NodeAffinity]");
        let nodes = self.ledger.node_count();
        let has_claims = self.own.devices.is_some();
        Diagnosis { nodes, before, rejections, unvisited, has_claims, preemption, ..Diagnosis::default() }
    }
}

/// How many nodes are out for each reason. Neighbours are often out for the same.
fn count(rejected: &[(Slot, Verdict)]) -> BTreeMap<Verdict, usize> {
    let mut counts = BTreeMap::new();
    for run in rejected.chunk_by(|a, b| a.1 == b.1) {
        *counts.entry(run[0].1).or_default() += run.len();
    }
    counts
}

/// Scores that depend on all nodes found.
#[derive(Debug, Clone, Copy)]
enum Relative {
    /// By TaintToleration: 100 for those that are the least welcome.
    Unwelcome,
    Liked,
    Spread,
    Company,
    Devices,
}

impl Relative {
    const ALL: [Self; 5] = [Self::Unwelcome, Self::Liked, Self::Spread, Self::Company, Self::Devices];

    fn weight(self, weights: &Weights) -> i64 {
        match self {
            Self::Unwelcome => -weights.taint_toleration,
            Self::Liked => weights.node_affinity,
            Self::Spread => weights.topology_spread,
            Self::Company => weights.pod_affinity,
            Self::Devices => weights.dynamic_resources,
        }
    }

    fn note(self, score: i64, scored: &mut Scored) {
        match self {
            Self::Unwelcome => scored.taint_toleration = 100 - score,
            Self::Liked => scored.node_affinity = score,
            Self::Spread => scored.topology_spread = score,
            Self::Company => scored.pod_affinity = score,
            Self::Devices => scored.dynamic_resources = score,
        }
    }
}
