//! Who uses which claim, and whether a node can have the volumes of one more pod.

use k8s_openapi::api::core::v1 as wire;

use super::ledger::{Ledger, Record};
use super::{Slot, Verdict};
use crate::failure::Objection;
use crate::profile::Filters;
use crate::volumes::{Mounts, Owner, Wanted};

impl Ledger {
    /// A pod comes to its node.
    pub(super) fn use_claims(&mut self, record: &Record) {
        for claim in self.uses(record) {
            self.users.entry(claim).or_default().push(record.node);
        }
    }

    /// A pod leaves its node.
    pub(super) fn leave_claims(&mut self, record: &Record) {
        for claim in self.uses(record) {
            let Some(slots) = self.users.get_mut(&claim) else { continue };
            if let Some(at) = slots.iter().position(|slot| *slot == record.node) {
                slots.swap_remove(at);
            }
            if slots.is_empty() {
                self.users.remove(&claim);
            }
        }
    }

    /// Claims that others may use as well, by `namespace/name`.
    fn uses(&self, record: &Record) -> Vec<String> {
        let Some(mounts) = &record.mounts else { return Vec::new() };
        let namespace = &self.groups.get(record.group).namespace;
        mounts.lasting().map(|name| format!("{namespace}/{name}")).collect()
    }

    /// What a pod mounts, looked up for these filters; `None` if it mounts nothing that matters.
    ///
    /// # Errors
    /// [`Objection`] if there is no node for it as things are.
    pub(super) fn want(&self, pod: &wire::Pod, filters: Filters) -> Result<Option<Wanted>, Objection> {
        let Some(mounts) = Mounts::read(pod) else { return Ok(None) };
        let part = |text: &Option<String>| text.clone().unwrap_or_default();
        let metadata = &pod.metadata;
        let (namespace, name, uid) = (part(&metadata.namespace), part(&metadata.name), part(&metadata.uid));
        let has_node = |slot: &Slot| self.site(*slot).node.is_some();
        let is_used = |claim: &str| self.users.get(claim).is_some_and(|slots| slots.iter().any(has_node));
        let owner = Owner { namespace: &namespace, name: &name, uid: &uid };
        Wanted::look_up(&self.storage, owner, &mounts, filters, is_used).map(Some)
    }
}

/// What the pods of a node mount.
pub(super) fn mounts_on(ledger: &Ledger, node: Slot) -> impl Iterator<Item = (&str, &Mounts)> + Clone {
    let pods = ledger.site(node).pods.iter().map(|pod| ledger.pod(*pod));
    pods.filter_map(|pod| Some((ledger.groups.get(pod.group).namespace.as_str(), &**pod.mounts.as_ref()?)))
}

/// Why a node can't have a pod's volumes beside what others mount there.
pub(super) fn volumes<'a>(
    ledger: &Ledger,
    wanted: &Wanted,
    node: Slot,
    others: impl Iterator<Item = (&'a str, &'a Mounts)> + Clone,
    more: i64,
) -> Option<Verdict> {
    wanted.fits(&ledger.storage, ledger.node(node), others, more).err().map(Verdict::from)
}

/// The same of a node as it is. One that is far from its limits isn't asked what its pods mount.
pub(super) fn volumes_now(ledger: &Ledger, wanted: &Wanted, node: Slot) -> Option<Verdict> {
    let site = ledger.site(node);
    if wanted.attaches().is_none_or(|more| site.volumes + more > site.volumes_max) {
        return volumes(ledger, wanted, node, mounts_on(ledger, node), 0);
    }
    if wanted.is_everywhere() {
        None
    } else {
        wanted.reaches(&ledger.storage, ledger.node(node)).err().map(Verdict::from)
    }
}
