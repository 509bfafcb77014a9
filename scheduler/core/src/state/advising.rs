//! Pods about which others are asked before they get a node.
//!
//! Invariants
//!   A1  As long as they are asked about one pod nothing is decided for another: their answer is about the nodes as they are.
//!   A2  A pod goes to a node that nobody refused, unless its volumes or devices were promised there before.
//! Not covered: members of gangs, about whom nobody else is asked.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::{Act, State, uid};
use crate::choose::winner;
use crate::extension::{Advice, Managed};
use crate::failure::{Diagnosis, Failure};
use crate::filter::{Plugin, Rejection};
use crate::oracle::Decision;

/// Who is asked, and about whom.
#[derive(Debug, Clone, Default)]
pub(super) struct Advising {
    advisers: Vec<Managed>,
    /// A1: a pod's uid and the nodes that it could go to, with their scores.
    asked: Option<(String, Vec<(String, i64)>)>,
}

impl Advising {
    pub(super) fn is_pending(&self) -> bool {
        self.asked.is_some()
    }

    pub(super) fn concerns(&self, pod: &Pod) -> bool {
        self.advisers.iter().any(|managed| managed.concerns(pod))
    }

    /// Nobody waits for the answer any more.
    pub(super) fn forget(&mut self, uid: &str) {
        self.asked.take_if(|(asked, _)| asked == uid);
    }
}

impl State {
    /// Others are asked about pods. To be called before anything is known.
    #[must_use]
    pub fn advised_by(self, advisers: Vec<Managed>) -> Self {
        Self { advising: Advising { advisers, asked: None }, ..self }
    }

    /// Asks about the nodes that a pod could go to.
    pub(super) fn ask(&mut self, pod: &Arc<Pod>, decision: Decision) -> Act {
        let mut nodes: Vec<(String, i64)> = decision.scored.into_iter().map(|node| (node.node, node.total)).collect();
        if nodes.is_empty() {
            nodes.push((decision.node.to_string(), 0));
        }
        let names = nodes.iter().map(|(name, _)| name.clone()).collect();
        self.advising.asked = Some((uid(pod).to_owned(), nodes));
        Act::Ask { pod: pod.clone(), nodes: names }
    }

    /// What was said about a pod's nodes, or why nothing was.
    pub fn advised(&mut self, pod: &Arc<Pod>, advice: Result<Advice, String>, now: u64) -> Option<Act> {
        let (_, nodes) = self.advising.asked.take_if(|(asked, _)| asked == uid(pod))?;
        let Advice { nodes: liked, refused } = match advice {
            Ok(advice) => advice,
            Err(why) => {
                self.queue.failed(uid(pod), now);
                return self.tell(pod, &Failure::Unadvised(why), true);
            }
        };
        let left: Vec<(&String, i64)> =
            nodes.iter().filter_map(|(name, total)| Some((name, total + liked.get(name)?))).collect();
        let best = winner(&left.iter().map(|(_, total)| *total).collect::<Vec<_>>()).and_then(|at| left.get(at));
        if let Some((node, _)) = best {
            let node = (*node).clone();
            return self.find_node(pod, Some(&node), now);
        }
        let mut rejections: BTreeMap<Rejection, usize> = BTreeMap::new();
        for why in refused.into_values() {
            let why = Rejection { plugin: Plugin::Extender, reasons: vec![why.into()], resolvable: false };
            *rejections.entry(why).or_default() += 1;
        }
        let nodes = self.cluster.node_count();
        let failure =
            Failure::Unfit(Box::new(Diagnosis { nodes, rejections, is_refused: true, ..Diagnosis::default() }));
        self.rejected(pod, &failure, now);
        self.tell(pod, &failure, true)
    }
}
