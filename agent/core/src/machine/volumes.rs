//! When a pod's volumes are made and brought up to date.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PodSpec, Volume};

use super::{Plan, PodMachine, View, containers};
use crate::backoff::Retry;
use crate::csi::NO_ROOM;
use crate::runtime::{Action, Subject};
use crate::status::Ended;

/// How often volumes that follow API objects are brought up to date.
const VOLUME_REFRESH: SignedDuration = SignedDuration::from_secs(60);

/// So many tries take the two minutes for which kubelet waits.
const ATTACH_TRIES_MAX: u32 = 9;

/// Whether a volume shows API objects, which may change.
pub fn follows_api(volume: &Volume) -> bool {
    let Volume { config_map, secret, projected, downward_api, .. } = volume;
    config_map.is_some() || secret.is_some() || projected.is_some() || downward_api.is_some()
}

/// The volumes that some container uses. Others aren't made, and so keep nothing from running.
pub fn used_volumes(spec: &PodSpec) -> impl Iterator<Item = &Volume> {
    let debugging = spec.ephemeral_containers.iter().flatten().map(|one| (&one.volume_mounts, &one.volume_devices));
    let mut names = BTreeSet::new();
    for (mounts, devices) in containers::all(spec).map(|one| (&one.volume_mounts, &one.volume_devices)).chain(debugging)
    {
        names.extend(mounts.iter().flatten().map(|one| &one.name).chain(devices.iter().flatten().map(|one| &one.name)));
    }
    spec.volumes.iter().flatten().filter(move |volume| names.contains(&volume.name))
}

impl PodMachine {
    /// A pod whose volume this node has no room for fails, so that its controller tries another.
    pub(super) fn volumes_failed(&mut self, now: Timestamp, reason: &str, message: &str) {
        self.volumes.failed_early(now, reason, message);
        if message.contains(NO_ROOM) && self.volumes_ready_at.is_none() && self.volumes.failures() >= ATTACH_TRIES_MAX {
            self.ended.get_or_insert(Ended::rejected("VolumeAttachmentLimitExceeded", NO_ROOM));
        }
    }

    /// Returns whether the volumes are there.
    pub(super) fn plan_volumes(&mut self, view: &View<'_>, plan: &mut Plan) -> bool {
        let meta = &view.pod.metadata;
        let shown =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((meta.generation, &meta.labels, &meta.annotations));
        // A driver's may grow, or want to be published again.
        let may_change = view.spec.volumes.iter().flatten().any(|one| {
            follows_api(one) || one.persistent_volume_claim.is_some() || one.csi.is_some() || one.ephemeral.is_some()
        });
        let is_in_flight = self.in_flight.contains_key(&Subject::Volumes);
        let due = self.volumes.waits_until(view.now).or(match self.volumes_ready_at {
            Some(at) if shown == self.volumes_for && !is_in_flight && self.volumes.failures() == 0 => {
                may_change.then(|| at.checked_add(VOLUME_REFRESH).unwrap_or(Timestamp::MAX))
            }
            _ => Some(view.now),
        });
        match due {
            Some(at) if at > view.now => plan.wake_at(at),
            Some(_) => {
                self.volumes_for = if is_in_flight { self.volumes_for } else { shown };
                plan.actions.push(Action::PrepareVolumes);
            }
            None => {}
        }
        let Retry { reason, message, .. } = &self.volumes;
        if self.volumes_ready_at.is_none() && reason.starts_with("ErrImage") {
            let is_again = reason == "ErrImagePull" && self.volumes.failures() > 1;
            let reason = if is_again { "ImagePullBackOff" } else { reason };
            containers::all(view.spec).for_each(|one| plan.wait(&one.name, reason, message));
        }
        self.volumes_ready_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::super::model::Node;
    use super::*;
    use crate::runtime::Outcome;

    fn asks(node: &mut Node) -> Vec<Action> {
        node.machine.step(node.now, &node.pod, false, &node.observed).actions
    }

    /// Nothing tells a node that a token grows old.
    #[test]
    fn what_follows_the_api_is_brought_up_to_date_every_minute() {
        let mut node = Node::new("Always");
        let volumes = json!([{"name": "v", "projected": {}}]);
        node.pod.spec.as_mut().expect("a spec").volumes = from_value(volumes).expect("volumes");
        (0..20).for_each(|_| drop(node.step(None)));
        let due = node.machine.volumes_ready_at.expect("made") + VOLUME_REFRESH;
        assert_eq!(node.machine.step(node.now, &node.pod, false, &node.observed).wake_at, Some(due));
        node.now = due;
        assert_eq!(asks(&mut node), [Action::PrepareVolumes]);
    }

    #[test]
    fn a_pod_gives_up_on_a_node_only_if_that_can_attach_no_more() {
        let has_ended = |message: &str| {
            let mut node = Node::new("Always");
            for _ in 0..ATTACH_TRIES_MAX {
                assert_eq!(asks(&mut node), [Action::PrepareVolumes]);
                let outcome = Outcome::failed("ContainerCreating", message.to_owned());
                node.machine.handle_outcome(node.now, &node.pod, &Action::PrepareVolumes, &outcome);
                node.now += SignedDuration::from_mins(3);
            }
            node.machine.is_ended()
        };
        assert!(has_ended(NO_ROOM) && !has_ended("not yet"));
    }
}
