//! Pods that get nodes together, or none.
//!
//! Problem. A gang's pods need each other: those that came where the others can't follow hold room in vain.
//! Idea.    All that wait are decided on at once, each on a cluster where those before it have their nodes. If enough of
//!          them have one, they are bound; otherwise they are taken back, and nobody outside has noticed.
//!
//! Invariants
//!   G1  Nothing is bound, and nobody evicted, unless the gang has enough pods with nodes then.
//!   G2  What was decided in vain leaves the cluster as it was, but for where the next search begins.
//! Checked by: state/tests/gangs.rs.
//! Source: scheduler `schedule_one_podgroup.go`, where evictions are made for gangs that can't be all the same.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::{Act, State, TellGang, uid};
use crate::failure::Failure;
use crate::gangs::Policy;
use crate::hints::Event;
use crate::pod::Refusal;
use crate::preemption::Eviction;
use crate::queue::WaitsFor;
use crate::volumes::Plan;

const TOO_FEW: Failure = Failure::Gang("waiting for minCount pods from a gang to be scheduled");
const PREEMPTING: Failure = Failure::Gang("pod group is waiting for preemption to complete");

/// What was found for one pod of a gang.
enum Found {
    /// It is on this node now, and its claims are promised this.
    Node(String, Option<Plan>),
    /// It is to have room where others go.
    Room(Eviction, Failure),
    Nothing(Failure),
}

/// What becomes of a gang.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Bound,
    Preempting,
    Unschedulable,
}

impl State {
    /// A group came, changed or went.
    pub(super) fn see_gang(&mut self, group: &str, policy: Option<Policy>, now: u64) {
        if self.gangs.set(group, policy) {
            self.gang_changed(group, now);
        }
    }

    /// A pod has a node already; those that waited for it look again. One that needs a node takes them along by itself.
    pub(super) fn join_gang(&mut self, pod: &Pod, now: u64) {
        if let Some(group) = self.gangs.join(uid(pod), pod) {
            self.gang_changed(&group, now);
        }
    }

    fn gang_changed(&mut self, group: &str, now: u64) {
        for member in self.gangs.members(group) {
            self.queue.gang_changed(member, now);
        }
    }

    /// Decides for a pod in flight that belongs to a group, and for all others of it that wait.
    pub(super) fn find_nodes(&mut self, pod: &Arc<Pod>, group: &str, now: u64) -> Option<Act> {
        let least = match self.gangs.policy(group) {
            Some(Policy::Basic) => return self.find_node(pod, None, now),
            Some(Policy::Gang { least }) if self.gangs.members(group).count() >= least => least,
            Some(Policy::Unsupported(what)) => {
                let failure = Failure::Refused(Refusal::Unsupported(what));
                self.rejected(pod, &failure, now);
                return self.tell(pod, &failure, true);
            }
            // Too few pods so far, or nobody knows how many there are to be: nothing was tried.
            Some(Policy::Gang { .. }) | None => {
                self.queue.wait(uid(pod), now);
                return None;
            }
        };
        if let Some(ask) = self.rehearse(pod, group) {
            return Some(ask);
        }
        let settled = self.gangs.members(group).filter(|member| self.cluster.pod(member).is_some()).count();
        let before = self.cluster.pod_count();
        let found: Vec<_> =
            self.take_gang(pod, group).into_iter().map(|pod| (self.try_member(&pod, now), pod)).collect();
        self.advising.end_rehearsal();
        let fitting = found.iter().filter(|(found, _)| !matches!(found, Found::Nothing(_))).count();
        let verdict = if settled + fitting < least {
            Verdict::Unschedulable
        } else if found.iter().any(|(found, _)| matches!(found, Found::Room(..))) {
            Verdict::Preempting
        } else {
            Verdict::Bound
        };
        let (mut victims, mut placed) = (BTreeSet::new(), Vec::new());
        for (found, pod) in found {
            match (found, verdict) {
                (Found::Node(node, plan), Verdict::Bound) => {
                    placed.extend(self.cluster.resident(uid(&pod)));
                    self.place_member(&pod, node, plan, now);
                }
                (Found::Node(node, plan), _) => {
                    self.take_member_back(&pod, plan.as_ref());
                    let room = (verdict == Verdict::Preempting).then_some(node);
                    self.member_waits(&pod, room.as_deref(), WaitsFor::Gang, now);
                }
                (Found::Room(mut eviction, failure), Verdict::Preempting) => {
                    // One that goes for two pods goes once.
                    eviction.victims.retain(|victim| victims.insert(victim.clone()));
                    let waits_for = self.waits_for(&pod, &failure);
                    self.preempt(&pod, &eviction, waits_for, now);
                    self.tell_later(&pod, &failure);
                }
                (Found::Room(_, failure), _) => {
                    let waits_for = self.waits_for(&pod, &failure);
                    self.member_waits(&pod, None, waits_for, now);
                }
                (Found::Nothing(failure), _) => {
                    self.rejected(&pod, &failure, now);
                    self.tell_later(&pod, &failure);
                }
            }
        }
        assert!(placed.is_empty() || settled + placed.len() >= least, "G1: enough of {group} have nodes, or none");
        assert_eq!(self.cluster.pod_count(), before + placed.len(), "G2: the others of {group} were taken back");
        // Those of the gang that found no node wait by now, and these may be what they wait for.
        placed.iter().for_each(|resident| self.happened(&Event::PodPlaced(resident), now));
        self.tell_of_gang(group, verdict, settled + fitting, least);
        self.carry_out().or_else(|| self.send(now))
    }

    /// One pod that was taken and all others of its group that wait, the most important and the oldest first.
    fn take_gang(&mut self, taken: &Pod, group: &str) -> Vec<Arc<Pod>> {
        let members = self.gangs.members(group);
        let mut members: Vec<&String> = members.filter(|id| *id == uid(taken) || self.queue.take_too(id)).collect();
        members.sort_by_key(|id| self.queue.turn(id));
        members.into_iter().filter_map(|id| self.pending.get(id).cloned()).collect()
    }

    /// Looks for a node for one pod of a gang, and puts it there.
    fn try_member(&mut self, pod: &Arc<Pod>, now: u64) -> Found {
        match self.follow_rehearsal(pod) {
            // The node that it was asked about is kept for another of the gang, for which room is being made there.
            Ok((_, false)) => Found::Nothing(PREEMPTING),
            Ok((decision, true)) => match self.cluster.assume(pod, &decision.node) {
                Ok(_) => {
                    let plan = self.cluster.reserve(pod, &decision.node);
                    Found::Node(decision.node.to_string(), plan)
                }
                Err(error) => Found::Nothing(Failure::Refused(Refusal::Unreadable(error))),
            },
            Err(failure) => match failure.eviction().cloned() {
                Some(eviction) => {
                    self.nominate(pod, Some(&eviction.node), now);
                    Found::Room(eviction, failure)
                }
                None => Found::Nothing(failure),
            },
        }
    }

    fn place_member(&mut self, pod: &Arc<Pod>, node: String, plan: Option<Plan>, now: u64) {
        self.leave_room(uid(pod), now);
        match plan {
            Some(plan) => {
                let promise = self.promise(pod, node, plan, now);
                self.later.push_back(promise);
            }
            None => self.bindings.assume(uid(pod), &node, self.reached),
        }
    }

    /// G2.
    pub(super) fn take_member_back(&mut self, pod: &Pod, plan: Option<&Plan>) {
        if let Some(plan) = plan {
            self.cluster.release(plan);
        }
        self.cluster.remove_pod(uid(pod));
    }

    /// A pod would have a node if the others of its gang had; perhaps it keeps room until they do.
    fn member_waits(&mut self, pod: &Arc<Pod>, room: Option<&str>, waits_for: WaitsFor, now: u64) {
        self.nominate(pod, room, now);
        self.queue.rejected(uid(pod), waits_for, now);
        self.tell_later(pod, if room.is_some() { &PREEMPTING } else { &TOO_FEW });
    }

    fn tell_later(&mut self, pod: &Arc<Pod>, failure: &Failure) {
        let tell = self.tell(pod, failure, true);
        self.later.extend(tell);
    }

    /// Tells the group itself, if it is news.
    fn tell_of_gang(&mut self, group: &str, verdict: Verdict, placed: usize, least: usize) {
        let (is_scheduled, message) = match verdict {
            Verdict::Bound => (true, "enough pods have nodes".to_owned()),
            Verdict::Preempting => (false, PREEMPTING.to_string()),
            Verdict::Unschedulable => (false, format!("{placed} pods can have nodes, and {least} are needed")),
        };
        if self.gangs.is_news(group, is_scheduled, &message) {
            self.later.push_back(Act::TellGang(TellGang { group: group.to_owned(), is_scheduled, message }));
        }
    }
}
