//! Classes: pods that want the same, and what is known of each node for them.
//!
//! Invariants
//!   C1  A verdict that isn't unknown is what the filters and scores that look at one node alone would say now.
//!   C2  With the pods that are to have room on a node it is remembered too, but not for those pods themselves.
//! Checked by: fast/tests.rs.

use std::ops::Range;
use std::sync::Arc;

use super::around::{Around, Changes};
use super::evict::Attempt;
use super::ledger::{Epochs, Ledger, Record};
use super::mounting::{mounts_on, volumes, volumes_now};
use super::{Slot, Verdict, Wishes, usual};
use crate::devices;
use crate::filter::{Barrier, Plugin, Rejection, declares, fixed};
use crate::fit::{self, Lack};
use crate::resources::Load;
use crate::volumes::{Mounts, Wanted};
use crate::{balanced, plugin, ports, spread};

/// What a class knows.
#[derive(Debug, Clone)]
pub(super) struct Class {
    pub(super) wishes: Arc<Wishes>,
    /// [`usual::is_usual`].
    is_usual: bool,
    /// By the order of visits: what no pod changes, with the score of images; and all that is about one node.
    fixed: Vec<Verdict>,
    verdicts: Vec<Verdict>,
    /// C2: the same as `verdicts`, with a say for the pods that are to have room there.
    shared: Vec<Verdict>,
    /// What nodes lack, by the numbers in verdicts.
    lacks: Vec<Lack>,
    pub(super) around: Around,
    /// Who would have to leave a node, by the order of visits, as far as it was tried; nothing before any was.
    pub(super) attempts: Vec<Option<Attempt>>,
    /// Up to when it knows.
    epochs: Option<Epochs>,
    read: u64,
}

/// What is a pod's own and no other's of its class.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    pub(super) uid: &'a str,
    /// The node that counts it among those that are to have room there.
    pub(super) room: Option<Slot>,
    /// What it mounts.
    pub(super) wanted: Option<&'a Wanted>,
    /// The devices that its claims ask for.
    pub(super) devices: Option<&'a devices::Wanted>,
    /// Their kind in the ledger's stock.
    pub(super) stock: Option<usize>,
}

impl Own<'_> {
    /// Whether it asks for nothing that others of its class don't.
    pub(super) fn is_none(&self) -> bool {
        self.wanted.is_none() && self.devices.is_none()
    }
}

/// What others see of a pod.
#[derive(Debug, Clone, PartialEq)]
struct Seen {
    group: u32,
    shape: u32,
    mounts: Option<Arc<Mounts>>,
}

impl Seen {
    fn new(pod: &Record) -> Self {
        Self { group: pod.group, shape: pod.shape, mounts: pod.mounts.clone() }
    }

    /// Its namespace and what it mounts, if that matters.
    fn mounts<'a>(&'a self, ledger: &'a Ledger) -> Option<(&'a str, &'a Mounts)> {
        Some((ledger.groups.get(self.group).namespace.as_str(), &**self.mounts.as_ref()?))
    }
}

/// A node with other pods than it has.
#[derive(Debug, Clone)]
pub(super) struct Trial {
    node: Slot,
    pods: Vec<Seen>,
    load: Load,
    changes: Changes,
}

impl Class {
    pub(super) fn new(wishes: Arc<Wishes>) -> Self {
        Self {
            is_usual: usual::is_usual(&wishes.pod),
            wishes,
            fixed: Vec::new(),
            verdicts: Vec::new(),
            shared: Vec::new(),
            lacks: Vec::new(),
            around: Around::default(),
            attempts: Vec::new(),
            epochs: None,
            read: 0,
        }
    }

    /// Becomes the class of wishes that differ from its own in their requests at most.
    pub(super) fn request(&mut self, wishes: Arc<Wishes>) {
        self.is_usual = usual::is_usual(&wishes.pod);
        self.wishes = wishes;
        self.verdicts.fill(Verdict::UNKNOWN);
        self.shared.fill(Verdict::UNKNOWN);
        self.lacks.clear();
        self.attempts.clear();
    }

    /// About how many bytes it takes beside its wishes.
    pub(super) fn weight(&self) -> usize {
        3 * size_of_val(&*self.verdicts) + size_of_val(&*self.attempts) + self.around.weight()
    }

    /// Takes in what happened since the last time.
    pub(super) fn catch_up(&mut self, ledger: &mut Ledger) {
        let nodes = ledger.order().len();
        let known = self.epochs.filter(|epochs| epochs.places == ledger.epochs.places);
        if known.is_none() || !ledger.journal.reaches_back_to(self.read) {
            self.forget(nodes);
            self.lacks.clear();
            self.around = Around::count(ledger, &self.wishes);
        } else {
            if known.is_some_and(|epochs| epochs.offers != ledger.epochs.offers) {
                self.forget(nodes);
            }
            if known.is_some_and(|epochs| epochs.budgets != ledger.epochs.budgets) {
                self.attempts.clear();
            }
            while let Some(change) = ledger.journal.get(self.read) {
                self.read += 1;
                if let Some(position) = ledger.position(change.node) {
                    self.verdicts[position] = Verdict::UNKNOWN;
                    self.shared[position] = Verdict::UNKNOWN;
                    if let Some(attempt) = self.attempts.get_mut(position) {
                        *attempt = None;
                    }
                }
                self.around.change(ledger, &self.wishes, change.node, change.group, i64::from(change.sign));
            }
            self.around.refresh(&self.wishes);
        }
        (self.epochs, self.read) = (Some(ledger.epochs), ledger.journal.end());
    }

    fn forget(&mut self, nodes: usize) {
        self.attempts.clear();
        for verdicts in [&mut self.fixed, &mut self.verdicts, &mut self.shared] {
            verdicts.clear();
            verdicts.resize(nodes, Verdict::UNKNOWN);
        }
    }

    /// Finds out what is said of the nodes at these positions, but for what pods elsewhere say. `false` if a pod isn't told the
    /// same as others of the class: that may come out only now, as those that are to have room somewhere may bring terms that
    /// nobody had.
    pub(super) fn learn(&mut self, ledger: &mut Ledger, nodes: &[Slot], positions: Range<usize>, own: Own<'_>) -> bool {
        if !self.is_told_alike(ledger, own) {
            return false;
        }
        if !ledger.has_nominated() {
            self.all_alone(ledger, nodes, positions);
            return true;
        }
        if self.shared[positions.clone()].iter().fold(false, is_unknown) {
            positions.for_each(|position| {
                self.verdict(ledger, (position, nodes[position]), own);
            });
        }
        self.is_told_alike(ledger, own)
    }

    /// What was learnt.
    pub(super) fn learnt(&self, ledger: &Ledger, positions: Range<usize>) -> &[Verdict] {
        if ledger.has_nominated() { &self.shared[positions] } else { &self.verdicts[positions] }
    }

    /// C1, of the nodes at these positions.
    fn all_alone(&mut self, ledger: &Ledger, nodes: &[Slot], positions: Range<usize>) {
        if self.verdicts[positions.clone()].iter().fold(false, is_unknown) {
            positions.for_each(|position| {
                self.alone(ledger, position, nodes[position]);
            });
        }
    }

    /// C1: what is to be said of a node without looking at others.
    fn alone(&mut self, ledger: &Ledger, position: usize, node: Slot) -> Verdict {
        let known = self.verdicts[position];
        if known != Verdict::UNKNOWN {
            return known;
        }
        let pods = || ledger.site(node).pods.iter().map(|pod| ledger.pod(*pod).shape);
        let verdict = self.with_load(ledger, (position, node), &ledger.site(node).load, pods);
        self.verdicts[position] = verdict;
        verdict
    }

    fn with_load<Pods: Iterator<Item = u32>>(
        &mut self,
        ledger: &Ledger,
        (position, node): (usize, Slot),
        load: &Load,
        pods: impl Fn() -> Pods,
    ) -> Verdict {
        let fixed = self.fixed(ledger, position, node);
        if fixed.is_out() {
            return fixed;
        }
        let (own, profile) = (&self.wishes.pod.pod, &self.wishes.pod.profile);
        if !own.ports.is_empty() && profile.filters.ask(Plugin::NodePorts) {
            let taken = |shape: u32| ports::any_conflict(&ledger.shapes.get(shape).ports, &own.ports);
            if pods().any(taken) {
                return Verdict::PORTS;
            }
        }
        let offered = &ledger.node(node).allocatable;
        if self.is_usual
            && let Some(score) = usual::score(&self.wishes.pod, offered, load)
        {
            return Verdict::fits(fixed.score() + score);
        }
        let shortages = || fit::shortages(&own.requests, offered, load, &profile.ignored);
        if profile.filters.ask(Plugin::NodeResourcesFit) && shortages().next().is_some() {
            // There are as many as ways in which nodes lack something of what one pod asks for: few.
            let known = self.lacks.iter().position(|known| known.is_of(shortages()));
            return Verdict::lacks(known.unwrap_or_else(|| {
                self.lacks.push(Lack::of(shortages()));
                self.lacks.len() - 1
            }));
        }
        let fit = profile.weights.resources_fit * profile.scoring.score(&own.requests, offered, load);
        let balance = balanced::score(&profile.balanced, &own.requests, offered, load).unwrap_or(0);
        Verdict::fits(fixed.score() + fit + profile.weights.balanced_allocation * balance)
    }

    fn fixed(&mut self, ledger: &Ledger, position: usize, node: Slot) -> Verdict {
        if self.fixed[position] == Verdict::UNKNOWN {
            let facts = ledger.node(node);
            self.fixed[position] = match fixed(&self.wishes.pod, facts) {
                Ok(()) => {
                    let score = ledger.images.score(&facts.name, &self.wishes.pod.images, ledger.node_count());
                    let weight = self.wishes.pod.profile.weights.image_locality;
                    Verdict::fits(weight * score + plugin::score(&self.wishes.pod, facts))
                }
                Err(Barrier::Closed) => Verdict::CLOSED,
                Err(Barrier::OtherName) => Verdict::OTHER_NAME,
                Err(Barrier::Tainted) => Verdict::TAINTED,
                Err(Barrier::NotForProfile) => Verdict::NOT_FOR_PROFILE,
                Err(Barrier::NotForPod) => Verdict::UNLIKE,
                Err(Barrier::Other(at)) => Verdict::other(at),
            };
        }
        self.fixed[position]
    }

    /// Asserts C1 and [`Around`]'s A1, by finding out anew all that it knows. It must have caught up.
    pub(super) fn audit(&mut self, ledger: &mut Ledger) {
        for (position, node) in ledger.order().iter().enumerate() {
            let known = std::mem::take(&mut self.verdicts[position]);
            if known == Verdict::UNKNOWN {
                continue;
            }
            // Other authors' plugins may change their minds, which is no fault of ours.
            if self.wishes.pod.profile.plugins.is_empty() {
                self.fixed[position] = Verdict::UNKNOWN;
            }
            assert_eq!(known, self.alone(ledger, position, *node), "C1: of {}", ledger.site(*node).name);
        }
        assert_eq!(self.around.counted(), Around::count(ledger, &self.wishes).counted(), "A1");
    }

    /// A node as it is.
    pub(super) fn trial(ledger: &Ledger, node: Slot) -> Trial {
        let site = ledger.site(node);
        let pods = site.pods.iter().map(|pod| Seen::new(ledger.pod(*pod))).collect();
        Trial { node, pods, load: site.load.clone(), changes: Changes::default() }
    }

    /// Puts a pod on a node that is tried.
    pub(super) fn put(&mut self, ledger: &mut Ledger, trial: &mut Trial, pod: u32) {
        let pod = Seen::new(ledger.pod(pod));
        self.put_one(ledger, trial, pod);
    }

    fn put_one(&mut self, ledger: &mut Ledger, trial: &mut Trial, pod: Seen) {
        trial.load.add(&ledger.shapes.get(pod.shape).requests);
        self.around.add_effects(ledger, &self.wishes, (trial.node, pod.group), 1, &mut trial.changes);
        trial.pods.push(pod);
    }

    /// Takes one away that is there.
    pub(super) fn take(&mut self, ledger: &mut Ledger, trial: &mut Trial, pod: u32) {
        let pod = Seen::new(ledger.pod(pod));
        if let Some(at) = trial.pods.iter().position(|other| *other == pod) {
            trial.pods.swap_remove(at);
        }
        if !trial.load.subtract(&ledger.shapes.get(pod.shape).requests) {
            trial.load = Load::default();
            trial.pods.iter().for_each(|pod| trial.load.add(&ledger.shapes.get(pod.shape).requests));
        }
        self.around.add_effects(ledger, &self.wishes, (trial.node, pod.group), -1, &mut trial.changes);
    }

    /// What all filters say of a node that is tried.
    fn judge(&mut self, ledger: &Ledger, trial: &Trial, own: Own<'_>) -> Verdict {
        // Whoever tries a node has it from the order.
        let Some(position) = ledger.position(trial.node) else { return Verdict::CLOSED };
        let pods = || trial.pods.iter().map(|pod| pod.shape);
        let mut verdict = self.with_load(ledger, (position, trial.node), &trial.load, pods);
        if let Some(wanted) = own.wanted
            && !verdict.is_out()
        {
            let mounts = trial.pods.iter().filter_map(|pod| pod.mounts(ledger));
            let uses = |(namespace, mounts): (&str, &Mounts)| wanted.uses(namespace, mounts);
            let more = mounts.clone().map(uses).sum::<i64>() - mounts_on(ledger, trial.node).map(uses).sum::<i64>();
            verdict = volumes(ledger, wanted, trial.node, mounts, more).unwrap_or(verdict);
        }
        if !verdict.is_out() && self.around.rejects() {
            verdict = self.around.verdict(ledger, &self.wishes, trial.node, &trial.changes);
        }
        if verdict.is_out() { verdict } else { self.last(ledger, trial.node, own).unwrap_or(verdict) }
    }

    /// The filters that are asked last, and seldom.
    fn last(&self, ledger: &Ledger, node: Slot, own: Own<'_>) -> Option<Verdict> {
        let facts = ledger.node(node);
        if let Some(Err(unfit)) = own.devices.map(|wanted| wanted.fits(&ledger.devices, facts)) {
            return Some(unfit.into());
        }
        (!declares(&self.wishes.pod, facts)).then_some(Verdict::UNDECLARED)
    }

    /// C2: whether all pods of the class are told the same of a node, until its pods are others.
    pub(super) fn is_shared(&self, node: Slot, own: Own<'_>) -> bool {
        own.is_none() && own.room != Some(node) && self.is_plain() && !self.around.rejects()
    }

    /// Whether a pod is told the same as others of the class, of each node.
    fn is_told_alike(&self, ledger: &Ledger, own: Own<'_>) -> bool {
        let by_one_node = self.is_plain() && !(ledger.has_nominated() && self.around.rejects());
        own.is_none() && own.room.is_none() && by_one_node
    }

    /// Whether [`Class::alone`] and what pods elsewhere say are all that there is to say of a node.
    pub(super) fn is_plain(&self) -> bool {
        self.wishes.pod.features.is_empty()
    }

    /// The same, and first as if those of `nominated` had come that go before a pod.
    pub(super) fn judge_beside(&mut self, ledger: &mut Ledger, trial: &Trial, own: Own<'_>) -> Verdict {
        let first = |other: &&Record| {
            ledger.shapes.get(other.shape).priority >= self.wishes.pod.pod.priority && *other.uid != *own.uid
        };
        let others = ledger.nominated(trial.node).iter().filter(first);
        let others: Vec<Seen> = others.map(Seen::new).collect();
        if !others.is_empty() {
            let mut fuller = trial.clone();
            others.into_iter().for_each(|other| self.put_one(ledger, &mut fuller, other));
            let verdict = self.judge(ledger, &fuller, own);
            if verdict.is_out() {
                return verdict;
            }
        }
        self.judge(ledger, trial, own)
    }

    /// What all filters say of a node.
    pub(super) fn verdict(&mut self, ledger: &mut Ledger, at: (usize, Slot), own: Own<'_>) -> Verdict {
        if !self.is_shared(at.1, own) {
            return self.ask(ledger, at, own);
        }
        if self.shared[at.0] == Verdict::UNKNOWN {
            self.shared[at.0] = self.ask(ledger, at, own);
        }
        self.shared[at.0]
    }

    fn ask(&mut self, ledger: &mut Ledger, (position, node): (usize, Slot), own: Own<'_>) -> Verdict {
        if !ledger.nominated(node).is_empty() {
            let verdict = self.judge_beside(ledger, &Self::trial(ledger, node), own);
            if verdict.is_out() {
                return verdict;
            }
        }
        let mut verdict = self.alone(ledger, position, node);
        if let Some(wanted) = own.wanted
            && !verdict.is_out()
        {
            verdict = volumes_now(ledger, wanted, node).unwrap_or(verdict);
        }
        if !verdict.is_out() && self.around.rejects() {
            let around = self.around.verdict_now(ledger, node);
            if around.is_out() {
                return around;
            }
        }
        if verdict.is_out() || own.devices.is_none() && self.is_plain() {
            return verdict;
        }
        match own.stock.zip(own.devices) {
            Some((kind, wanted)) if !ledger.has_in_stock(kind, wanted, node) => Verdict::LACKING,
            Some(_) => self.last(ledger, node, Own { devices: None, ..own }).unwrap_or(verdict),
            None => self.last(ledger, node, own).unwrap_or(verdict),
        }
    }

    /// Whether evicting pods might help.
    pub(super) fn is_resolvable(&self, verdict: Verdict) -> bool {
        match verdict.lack() {
            Some(number) => self.lacks.get(number).is_some_and(|lack| !lack.hopeless),
            None => match verdict.volumes() {
                Some(unfit) => Rejection::from(unfit).resolvable,
                None => matches!(verdict, Verdict::PORTS | Verdict::SKEWED | Verdict::TOO_NEAR | Verdict::UNWANTED),
            },
        }
    }

    /// A verdict in words.
    pub(super) fn rejection(&self, verdict: Verdict) -> Rejection {
        if let Some(lack) = verdict.lack().and_then(|number| self.lacks.get(number)) {
            return Rejection::lacking(lack.clone());
        }
        if let Some(unfit) = verdict.volumes() {
            return unfit.into();
        }
        let barred = |barrier| Rejection::barred(barrier, &self.wishes.pod.profile);
        if let Some(at) = verdict.plugin() {
            return barred(Barrier::Other(at));
        }
        match verdict {
            Verdict::CLOSED => barred(Barrier::Closed),
            Verdict::OTHER_NAME => barred(Barrier::OtherName),
            Verdict::TAINTED => barred(Barrier::Tainted),
            Verdict::NOT_FOR_PROFILE => barred(Barrier::NotForProfile),
            Verdict::PORTS => Rejection::ports(),
            Verdict::LACKING => devices::Unfit::Lacking.into(),
            Verdict::UNREACHABLE => devices::Unfit::Unreachable.into(),
            Verdict::UNDECLARED => Rejection::undeclared(),
            Verdict::NO_LABEL => spread::Unfit::NoLabel.into(),
            Verdict::SKEWED => spread::Unfit::Skew.into(),
            Verdict::ALONE => crate::pod_affinity::Unfit::Alone.into(),
            Verdict::TOO_NEAR => crate::pod_affinity::Unfit::TooNear.into(),
            Verdict::UNWANTED => crate::pod_affinity::Unfit::Unwanted.into(),
            _ => barred(Barrier::NotForPod),
        }
    }
}

/// Whether a verdict is missing, or was before: without an end before the last, many are looked at in one instruction.
fn is_unknown(any: bool, verdict: &Verdict) -> bool {
    any | (*verdict == Verdict::UNKNOWN)
}
