//! Pods about which others are asked before they get a node, or before room is made for them.
//!
//! A gang is decided on at once, which leaves no time to ask. So it is rehearsed first: its pods are placed one after the other
//! up to the first that wasn't asked about, and taken back while that is done.
//!
//! Invariants
//!   A1  As long as they are asked about one pod nothing is decided for another: their answer is about the nodes as they are.
//!   A2  A pod goes to a node that nobody refused, unless its volumes or devices were promised there before.
//!   A3  Whatever they say, only the less important are evicted.
//! Not covered: who is evicted for a gang is nobody else's business.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::preempting::{nominated, with_nomination};
use super::{Act, State, is_gated, priority, uid};
use crate::choose::winner;
use crate::extension::{Advice, Advisers, Question};
use crate::failure::{Diagnosis, Failure};
use crate::filter::{Plugin, Rejection};
use crate::gangs;
use crate::oracle::Decision;
use crate::preemption::Preemption;

/// Who is asked, and about whom.
#[derive(Debug, Clone, Default)]
pub(super) struct Advising {
    advisers: Advisers,
    /// A1.
    asked: Option<Asked>,
    /// While a gang is rehearsed: what was found for its pods so far, by their uids.
    rehearsed: Option<BTreeMap<String, Result<String, Failure>>>,
}

#[derive(Debug, Clone)]
struct Asked {
    /// The pod in flight, and the uid of the one that is asked about: its own, or of its gang.
    turn: Arc<Pod>,
    about: String,
    open: Open,
}

/// What is decided by the answer.
#[derive(Debug, Clone)]
enum Open {
    /// One of these nodes, which have these scores so far.
    Node(Vec<(String, i64)>),
    /// The preemption of this.
    Victims(Box<Diagnosis>),
}

impl Advising {
    pub(super) fn is_pending(&self) -> bool {
        self.asked.is_some()
    }

    pub(super) fn concerns(&self, pod: &Pod) -> bool {
        self.advisers.of_nodes.iter().any(|managed| managed.concerns(pod))
    }

    /// Nobody waits for the answer any more.
    pub(super) fn forget(&mut self, pod: &str) {
        self.asked.take_if(|asked| uid(&asked.turn) == pod);
        self.end_rehearsal();
    }

    /// What was rehearsed is good for one turn.
    pub(super) fn end_rehearsal(&mut self) {
        self.rehearsed.take_if(|_| self.asked.is_none());
    }

    fn rehearsed(&self, pod: &Pod) -> Option<&Result<String, Failure>> {
        self.rehearsed.as_ref()?.get(uid(pod))
    }
}

impl State {
    /// Others are asked about pods. To be called before anything is known.
    #[must_use]
    pub fn advised_by(self, advisers: Advisers) -> Self {
        Self { advising: Advising { advisers, ..Advising::default() }, ..self }
    }

    /// Asks about the nodes that a pod could go to, in its own turn or in that of another of its gang.
    pub(super) fn ask(&mut self, turn: &Arc<Pod>, pod: &Arc<Pod>, decision: Decision) -> Act {
        let mut nodes: Vec<(String, i64)> = decision.scored.into_iter().map(|node| (node.node, node.total)).collect();
        if nodes.is_empty() {
            nodes.push((decision.node.to_string(), 0));
        }
        let names = nodes.iter().map(|(name, _)| name.clone()).collect();
        self.advising.asked = Some(Asked { turn: turn.clone(), about: uid(pod).to_owned(), open: Open::Node(nodes) });
        Act::Ask { pod: pod.clone(), question: Question::Nodes(names) }
    }

    /// A pod in flight has no node. Before anybody is evicted for it, those are asked who want to be.
    pub(super) fn found_none(&mut self, pod: &Arc<Pod>, failure: Failure, now: u64) -> Option<Act> {
        if failure.eviction().is_some()
            && self.advising.advisers.of_victims.iter().any(|managed| managed.concerns(pod))
            && let Ok((_, proposals)) = self.cluster.diagnose(pod, &self.groups.defaults(pod))
            && let Failure::Unfit(diagnosis) = failure
        {
            let open = Open::Victims(diagnosis);
            self.advising.asked = Some(Asked { turn: pod.clone(), about: uid(pod).to_owned(), open });
            return Some(Act::Ask { pod: pod.clone(), question: Question::Victims(proposals) });
        }
        self.rejected(pod, &failure, now);
        self.tell(pod, &failure, true)
    }

    /// What was said about a pod, or why nothing was.
    pub fn advised(&mut self, pod: &Arc<Pod>, advice: Result<Advice, String>, now: u64) -> Option<Act> {
        let Asked { turn, open, .. } = self.advising.asked.take_if(|asked| asked.about == uid(pod))?;
        let act = match (advice, open) {
            (Err(why), _) => {
                self.queue.failed(uid(&turn), now);
                self.tell(&turn, &Failure::Unadvised(why), true)
            }
            (Ok(advice), Open::Node(nodes)) => {
                let chosen = self.choose(pod, &nodes, advice);
                match (self.advising.rehearsed.as_mut().zip(gangs::of(&turn)), chosen) {
                    (Some((rehearsed, group)), chosen) => {
                        rehearsed.insert(uid(pod).to_owned(), chosen);
                        self.find_nodes(&turn, &group, now)
                    }
                    (None, Ok(node)) => self.find_node(pod, Some(&node), now),
                    // Only the node was tried on which it was to have room.
                    (None, Err(_)) if matches!(&nodes[..], [(only, _)] if nominated(pod) == Some(only)) => {
                        self.find_node(&with_nomination(pod, ""), None, now)
                    }
                    (None, Err(failure)) => self.found_none(pod, failure, now),
                }
            }
            (Ok(advice), Open::Victims(mut diagnosis)) => {
                // A3.
                diagnosis.preemption = match self.cluster.least_loss(advice.proposals, priority(pod)) {
                    Some(proposal) => Preemption::Evicts(proposal.eviction),
                    None => Preemption::Useless("no candidate node for preemption".to_owned()),
                };
                let failure = Failure::Unfit(diagnosis);
                self.rejected(pod, &failure, now);
                self.tell(pod, &failure, true)
            }
        };
        self.advising.end_rehearsal();
        act
    }

    /// The best of the nodes that nobody refused.
    fn choose(&mut self, pod: &Pod, nodes: &[(String, i64)], advice: Advice) -> Result<String, Failure> {
        let left =
            nodes.iter().filter_map(|(name, total)| Some((name, total.saturating_add(*advice.nodes.get(name)?))));
        let (names, totals): (Vec<&String>, Vec<i64>) = left.unzip();
        if let Some(best) = winner(&totals) {
            return Ok(names[best].clone());
        }
        let (mut diagnosis, _) = self.cluster.diagnose(pod, &self.groups.defaults(pod)).map_err(Failure::Refused)?;
        for why in nodes.iter().filter_map(|(name, _)| advice.refused.get(name)) {
            let why = Rejection { plugin: Plugin::Extender, reasons: vec![why.clone().into()], resolvable: false };
            *diagnosis.rejections.entry(why).or_default() += 1;
        }
        Err(Failure::Unfit(Box::new(Diagnosis { is_refused: true, ..diagnosis })))
    }

    /// What is to be asked before a gang can be decided on, in the turn of one of its pods.
    pub(super) fn rehearse(&mut self, turn: &Arc<Pod>, group: &str) -> Option<Act> {
        if self.advising.advisers.of_nodes.is_empty() {
            return None;
        }
        let waiting = self.gangs.members(group).filter(|id| !self.is_assumed(id)).filter_map(|id| self.pending.get(id));
        let mut waiting: Vec<Arc<Pod>> = waiting.filter(|pod| !is_gated(pod)).cloned().collect();
        if !waiting.iter().any(|pod| self.advising.concerns(pod)) {
            return None;
        }
        waiting.sort_by_key(|pod| self.queue.turn(uid(pod)));
        let mut placed = Vec::new();
        let act = waiting.iter().find_map(|pod| {
            let (decision, is_allowed) = self.follow_rehearsal(pod).ok()?;
            let rehearsed = self.advising.rehearsed.get_or_insert_default();
            if !is_allowed {
                return Some(self.ask(turn, pod, decision));
            }
            rehearsed.insert(uid(pod).to_owned(), Ok(decision.node.to_string()));
            self.cluster.assume(pod, &decision.node).ok()?;
            placed.push((pod, self.cluster.reserve(pod, &decision.node)));
            None
        });
        placed.iter().for_each(|(pod, plan)| self.take_member_back(pod, plan.as_ref()));
        act
    }

    /// Decides for a pod of a gang, as it was rehearsed if that can be. Also says whether A2 lets it go there.
    pub(super) fn follow_rehearsal(&mut self, pod: &Pod) -> Result<(Decision, bool), Failure> {
        let first = self.advising.rehearsed(pod).cloned().transpose()?;
        let steered = first.as_ref().map(|node| with_nomination(pod, node));
        let (pod, defaults) = (steered.as_deref().unwrap_or(pod), self.groups.defaults(pod));
        if !self.advising.concerns(pod) {
            return Ok((self.cluster.schedule(pod, &defaults)?, true));
        }
        let decision = self.cluster.score(pod, &defaults)?;
        let is_allowed = first.as_deref() == Some(&*decision.node);
        Ok((decision, is_allowed))
    }
}
