//! When a pod's volumes are made and brought up to date.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PodSpec, Volume};

use super::{Plan, PodMachine, View, containers};
use crate::runtime::{Action, Subject};

/// How often volumes that follow API objects are brought up to date.
const VOLUME_REFRESH: SignedDuration = SignedDuration::from_secs(60);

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
    /// Returns whether the volumes are there.
    pub(super) fn plan_volumes(&mut self, view: &View<'_>, plan: &mut Plan) -> bool {
        let meta = &view.pod.metadata;
        let shown =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((meta.generation, &meta.labels, &meta.annotations));
        let may_change =
            view.spec.volumes.iter().flatten().any(|one| follows_api(one) || one.persistent_volume_claim.is_some());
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
        self.volumes_ready_at.is_some()
    }
}
