//! Forks: copies of what a scheduler knows, to be asked "why" and "what if" while it goes on.

use k8s_openapi::api::core::v1::Pod;

use super::{State, is_gated, priority};
use crate::explain::Explanation;
use crate::gangs::{self, Policy};
use crate::pod::Refusal;
use crate::profile::Weights;

impl State {
    /// A scheduler that knows the same and has nothing on its way: assumed pods are on their nodes, all that wait are ready
    /// at time 0, and no extender is asked.
    #[must_use]
    pub fn fork(&self) -> Self {
        let (cluster, groups, gangs) = (self.cluster.fork(), self.groups.clone(), self.gangs.clone());
        let mut fork = Self { cluster, groups, gangs, ..Self::with_profiles(self.profiles.clone()) };
        for (uid, pod) in self.pending.iter().filter(|(uid, pod)| !self.is_assumed(uid) && !is_gated(pod)) {
            fork.pending.insert(uid.clone(), pod.clone());
            fork.queue.add(uid, priority(pod), 0);
        }
        fork
    }

    /// Where a pod would go and why not elsewhere, and how much each score counts. For a fork: the pod is taken from its node.
    ///
    /// # Errors
    /// [`Refusal`] if it isn't scheduled at all.
    pub fn explain(&mut self, pod: &Pod) -> Result<(Explanation, Weights), Refusal> {
        Ok((self.cluster.explain(pod, &self.groups.defaults(pod))?, self.profiles.of(pod).weights))
    }

    /// What a pod's group asks for beyond the pod's own wishes, in a sentence.
    #[must_use]
    pub fn explain_gang(&self, pod: &Pod) -> Option<String> {
        let group = gangs::of(pod)?;
        let there = self.gangs.members(&group).count();
        let placed = self.gangs.members(&group).filter(|uid| self.cluster.place_of(uid).is_some()).count();
        match self.gangs.policy(&group) {
            None => Some(format!("It waits for its group {group}, which isn't there.")),
            Some(Policy::Basic) => None,
            Some(Policy::Unsupported(what)) => Some(format!("Its group {group} isn't scheduled: {what}.")),
            Some(Policy::Gang { least }) => Some(format!(
                "Its group {group} has nodes for {least} pods at once or for none; {there} are there, {placed} have one."
            )),
        }
    }
}
