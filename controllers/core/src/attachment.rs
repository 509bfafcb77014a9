//! Volumes that must be attached to a node before a pod there can have them: asked for here, done by their drivers.
//!
//! Invariants
//!   A1  A volume that one node at a time may have is asked for on another only once it is let go.
//!   A2  What a node has mounted stays attached, as long as there is a node that is ready. Of one that isn't, it is taken once no
//!       pod there has wanted it for six minutes.
//! Source: `pkg/controller/volume/attachdetach` (reconciler, attach_detach_controller), `pkg/volume/csi/csi_attacher.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use serde_json::json;
use volume_plugins::Attachable;

use crate::event::{Said, event};
use crate::node::{OUT_OF_SERVICE, ready_status};
use crate::owner::is_deleting;
use crate::pods::has_ended;
use crate::write::{Propagation, Target, Write};

const NAME: &str = "attachdetach-controller";
/// A2. Source: `maxWaitForUnmountDuration`.
const UNMOUNT_MAX_MS: u64 = 6 * 60 * 1000;

/// After so long an attachment that was asked for is shown, or was never made.
const SHOWN_MAX_MS: u64 = 60_000;

/// What is remembered from look to look. A new leader begins anew.
#[derive(Debug, Default)]
pub struct Memory {
    /// Since when no pod wants an attachment that its node holds on to, by node and name.
    unwanted: BTreeMap<String, BTreeMap<String, u64>>,
    /// A1: for which node a volume was asked for, and when, while no attachment shows that.
    asked: BTreeMap<String, (String, u64)>,
}

/// What the controller sees of a node's volumes.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The node's name.
    pub name: String,
    /// The node, if it is there.
    pub node: Option<Arc<Node>>,
    /// The node's pods that have volumes from outside, each with those: its claims', and the ones that it [`names_itself`].
    pub pods: Vec<(Arc<Pod>, Vec<Arc<PersistentVolume>>)>,
    /// Every driver.
    pub drivers: Vec<Arc<CSIDriver>>,
    /// The node's attachments, and those of these volumes elsewhere.
    pub attachments: Vec<Arc<VolumeAttachment>>,
    /// Now, RFC 3339.
    pub now: String,
    /// Now, by a clock that nobody sets.
    pub now_ms: u64,
}

/// The volumes to attach that a pod has without a claim.
pub fn names_itself(pod: &Pod) -> impl Iterator<Item = PersistentVolume> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let all = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    all.filter_map(move |volume| volume_plugins::inline(volume, namespace)).filter(|it| Attachable::of(it).is_some())
}

/// Whether several nodes may have it.
fn is_shared(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.into_iter().any(|mode| matches!(mode.as_str(), "ReadWriteMany" | "ReadOnlyMany"))
}

fn volume_of(attachment: &VolumeAttachment) -> &str {
    attachment.spec.source.persistent_volume_name.as_deref().unwrap_or("")
}

/// What an attachment is of; `None` if its volume is gone.
fn attached(one: &VolumeAttachment, volume: &impl Fn(&str) -> Option<Arc<PersistentVolume>>) -> Option<Attachable> {
    match one.spec.source.inline_volume_spec.clone() {
        None => Attachable::of(&*volume(volume_of(one))?),
        spec => Attachable::of(&PersistentVolume { spec, ..PersistentVolume::default() }),
    }
}

impl Observed {
    fn needs_attachment(&self, driver: &str) -> bool {
        let known = self.drivers.iter().find(|known| known.metadata.name.as_deref() == Some(driver));
        known.is_none_or(|driver| driver.spec.attach_required != Some(false))
    }

    /// A2.
    fn may_let_go(&self, attachment: &VolumeAttachment, volume: Option<Attachable>, since_ms: u64) -> bool {
        let Some(node) = &self.node else { return true };
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_given_up = ready_status(node) != Some("True") && self.now_ms.saturating_sub(since_ms) >= UNMOUNT_MAX_MS;
        if is_given_up || taints.into_iter().any(|taint| taint.key == OUT_OF_SERVICE) {
            return true;
        }
        let mut mounted = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let any = Attachable { driver: attachment.spec.attacher.clone(), handle: String::new() };
        match volume {
            Some(volume) => !mounted.any(|used| *used == volume.unique_name()),
            // Nobody knows any more what the driver called it.
            None => !mounted.any(|used| used.starts_with(&any.unique_name())),
        }
    }
}

/// Decides which attachments are made and which end. `volume` finds one by its name.
pub fn reconcile(
    observed: &Observed,
    memory: &mut Memory,
    volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>,
) -> Vec<Write> {
    let Observed { name: node, attachments, now, .. } = observed;
    let mut wanted: BTreeMap<String, (&Arc<Pod>, &PersistentVolume, String)> = BTreeMap::new();
    for (pod, volumes) in observed.pods.iter().filter(|(pod, _)| !has_ended(pod)) {
        for volume in volumes {
            let Some(it) = Attachable::of(volume).filter(|it| observed.needs_attachment(&it.driver)) else { continue };
            wanted.insert(it.attachment_name(node), (pod, volume, it.driver));
        }
    }
    let named = |name: &str| attachments.iter().any(|one| one.metadata.name.as_deref() == Some(name));
    memory.asked.retain(|of, (on, at_ms)| {
        let is_shown = attachments.iter().any(|one| volume_of(one) == of && one.spec.node_name == *on);
        !is_shown && observed.now_ms.saturating_sub(*at_ms) < SHOWN_MAX_MS
    });
    let mut writes = Vec::new();
    for (name, (pod, volume, attacher)) in wanted.iter().filter(|(name, _)| !named(name)) {
        let of = volume.metadata.name.as_deref().unwrap_or("");
        // A1.
        let elsewhere = attachments.iter().any(|one| volume_of(one) == of && one.spec.node_name != *node)
            || memory.asked.get(of).is_some_and(|(on, _)| on != node);
        if elsewhere && !is_shared(volume) {
            let message = format!(
                "Multi-Attach error for volume {of:?} Volume is already exclusively attached to one node \
                and can't be attached to another"
            );
            let said = Said { by: NAME, is_warning: true, reason: "FailedAttachVolume", message: &message, now };
            writes.push(event::<Pod>(&pod.metadata, said));
            continue;
        }
        if !of.is_empty() && !is_shared(volume) {
            memory.asked.insert(of.to_owned(), (node.clone(), observed.now_ms));
        }
        let source =
            if of.is_empty() { json!({"inlineVolumeSpec": volume.spec}) } else { json!({"persistentVolumeName": of}) };
        writes.push(Write::Create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
            "metadata": {"name": name},
            "spec": {"attacher": attacher, "nodeName": node, "source": source}})));
    }
    let (before, mut held) = (memory.unwanted.remove(node).unwrap_or_default(), BTreeMap::new());
    for one in attachments.iter().filter(|one| one.spec.node_name == *node && one.metadata.deletion_timestamp.is_none())
    {
        let Some(name) = one.metadata.name.as_ref().filter(|name| !wanted.contains_key(*name)) else { continue };
        // Somebody else made it, of a volume that nobody knows: it is his to end.
        if !name.starts_with("csi-") && attached(one, &volume).is_none() {
            continue;
        }
        let since_ms = before.get(name).copied().unwrap_or(observed.now_ms);
        held.insert(name.clone(), since_ms);
        if observed.may_let_go(one, attached(one, &volume), since_ms) {
            let uid = one.metadata.uid.clone().unwrap_or_default();
            writes.push(Write::Delete(Target::of::<VolumeAttachment>(&one.metadata), uid, Propagation::Background));
        }
    }
    writes.extend(tell(observed, &volume));
    if !held.is_empty() && observed.node.is_some() {
        memory.unwanted.insert(node.clone(), held);
    }
    writes
}

/// Tells the node what is attached to it: a kubelet mounts nothing before.
fn tell(observed: &Observed, volume: &impl Fn(&str) -> Option<Arc<PersistentVolume>>) -> Option<Write> {
    let node = observed.node.as_ref()?;
    let own = observed.attachments.iter().filter(|one| one.spec.node_name == observed.name);
    let done = |one: &Arc<VolumeAttachment>| {
        attached(one, volume).filter(|it| it.needs_no_attacher() || one.status.as_ref().is_some_and(|it| it.attached))
    };
    let names: BTreeSet<String> =
        own.filter(|one| !is_deleting(&one.metadata)).filter_map(done).map(|it| it.unique_name()).collect();
    let told = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    if told.map(|one| &one.name).eq(&names) {
        return None;
    }
    let all: Vec<_> = names.iter().map(|name| json!({"name": name, "devicePath": ""})).collect();
    let patch = json!({"metadata": {"uid": node.metadata.uid}, "status": {"volumesAttached": all}});
    Some(Write::PatchStatus(Target::of::<Node>(&node.metadata), patch))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn volume(mode: &str) -> Arc<PersistentVolume> {
        let csi = json!({"driver": "d", "volumeHandle": "h"});
        from_value(json!({"metadata": {"name": "v"}, "spec": {"accessModes": [mode], "csi": csi}})).expect("a volume")
    }

    /// Node `n`, which has this mounted, with a pod that has the volume or without one.
    fn observed(mode: Option<&str>, in_use: Value, attachments: &[(&str, &str)]) -> Observed {
        let attachment = |(name, node): &(&str, &str)| {
            let source = json!({"persistentVolumeName": "v"});
            let spec = json!({"attacher": "d", "nodeName": node, "source": source});
            Arc::new(from_value(json!({"metadata": {"name": name, "uid": "u"}, "spec": spec})).expect("an attachment"))
        };
        let pod: Arc<Pod> = from_value(json!({"metadata": {"name": "p", "namespace": "ns"}})).expect("a pod");
        let node = from_value(json!({"metadata": {"name": "n"}, "status": {"volumesInUse": in_use}})).expect("a node");
        Observed {
            name: "n".to_owned(),
            node: Some(node),
            pods: mode.map(|mode| (pod, vec![volume(mode)])).into_iter().collect(),
            drivers: Vec::new(),
            attachments: attachments.iter().map(attachment).collect(),
            now: String::new(),
            now_ms: 0,
        }
    }

    fn own_name() -> String {
        Attachable { driver: "d".to_owned(), handle: "h".to_owned() }.attachment_name("n")
    }

    fn look(observed: &Observed) -> Vec<Write> {
        reconcile(observed, &mut Memory::default(), |_| Some(volume("ReadWriteOnce")))
    }

    #[test]
    fn a_pods_volume_is_attached_to_its_node_once() {
        let name = own_name();
        let writes = look(&observed(Some("ReadWriteOnce"), json!([]), &[]));
        let [Write::Create(made)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!((made["metadata"]["name"].as_str(), &made["spec"]["nodeName"]), (Some(name.as_str()), &json!("n")));
        assert_eq!(look(&observed(Some("ReadWriteOnce"), json!([]), &[(&name, "n")])), []);
        let mut free = observed(Some("ReadWriteOnce"), json!([]), &[]);
        let spec = json!({"metadata": {"name": "d"}, "spec": {"attachRequired": false}});
        free.drivers.push(from_value(spec).expect("a driver"));
        assert_eq!(look(&free), []);
    }

    /// What is written for a pod with this volume, and then for the attachment that was made.
    fn attach(volume: PersistentVolume) -> (Value, Vec<Write>) {
        let (mut seen, volume) = (observed(Some("ReadWriteOnce"), json!([]), &[]), Arc::new(volume));
        seen.pods[0].1 = vec![volume.clone()];
        let look = |seen: &Observed| reconcile(seen, &mut Memory::default(), |_| Some(volume.clone()));
        let [Write::Create(made)] = &look(&seen)[..] else { panic!("{:?}", look(&seen)) };
        seen.attachments.push(from_value(made.clone()).expect("an attachment"));
        (made["spec"]["source"].clone(), look(&seen))
    }

    #[test]
    fn a_lun_is_attached_at_once_and_a_pods_own_disk_by_its_driver() {
        let lun = json!({"metadata": {"name": "v"}, "spec": {"fc": {"targetWWNs": ["a", "b"], "lun": 1}}});
        let (_, then) = attach(from_value(lun).expect("a volume"));
        let [Write::PatchStatus(_, patch)] = &then[..] else { panic!("{then:?}") };
        assert_eq!(patch["status"]["volumesAttached"][0]["name"], "kubernetes.io/fc/[a b]:1");

        let pod =
            from_value(json!({"spec": {"volumes": [{"name": "v", "cinder": {"volumeID": "h"}}]}})).expect("a pod");
        let (source, then) = attach(names_itself(&pod).next().expect("a disk"));
        assert_eq!((&source["inlineVolumeSpec"]["csi"]["volumeHandle"], then), (&json!("h"), vec![]));
    }

    /// A1.
    #[test]
    fn what_another_node_has_is_waited_for() {
        let writes = look(&observed(Some("ReadWriteOnce"), json!([]), &[("other", "m")]));
        assert!(matches!(&writes[..], [Write::Create(event)] if event["reason"] == "FailedAttachVolume"), "{writes:?}");
        let writes = look(&observed(Some("ReadWriteMany"), json!([]), &[("other", "m")]));
        assert!(matches!(&writes[..], [Write::Create(made)] if made["kind"] == "VolumeAttachment"), "{writes:?}");
    }

    /// A1.
    #[test]
    fn what_was_asked_for_another_node_is_waited_for_before_it_is_shown() {
        let (mut seen, mut memory) = (observed(Some("ReadWriteOnce"), json!([]), &[]), Memory::default());
        let mut made_on = |node: &str, now_ms| {
            (seen.name, seen.now_ms) = (node.to_owned(), now_ms);
            let writes = reconcile(&seen, &mut memory, |_| None);
            let [Write::Create(made)] = &writes[..] else { panic!("{writes:?}") };
            made["kind"].clone()
        };
        let made = [made_on("n", 0), made_on("m", 1), made_on("m", SHOWN_MAX_MS)];
        assert_eq!(made, ["VolumeAttachment", "Event", "VolumeAttachment"]);
    }

    #[test]
    fn of_a_volume_that_is_gone_only_its_own_attachment_is_ended() {
        let ended =
            |name: &str| reconcile(&observed(None, json!([]), &[(name, "n")]), &mut Memory::default(), |_| None);
        assert!(matches!(&ended(&own_name())[..], [Write::Delete(..)]));
        assert_eq!(ended("by-hand"), []);
    }

    /// A2.
    #[test]
    fn what_is_mounted_stays_attached() {
        let name = own_name();
        let mut left = observed(None, json!(["kubernetes.io/csi/d^h"]), &[(&name, "n"), ("other", "m")]);
        assert_eq!(look(&left), []);
        left.node = None;
        assert!(matches!(&look(&left)[..], [Write::Delete(target, ..)] if target.name == name));
        assert_eq!(look(&observed(None, json!([]), &[(&name, "n")])).len(), 1);
    }

    /// A2.
    #[test]
    fn a_node_that_is_not_ready_loses_what_nobody_has_wanted_for_six_minutes() {
        let (name, mut unwanted) = (own_name(), Memory::default());
        let mut is_taken = |minute: u64, mode, ready: &str| {
            let mut seen = Observed { now_ms: minute * 60_000, ..observed(mode, json!([]), &[(&name, "n")]) };
            let status =
                json!({"volumesInUse": ["kubernetes.io/csi/d^h"], "conditions": [{"type": "Ready", "status": ready}]});
            seen.node = from_value(json!({"metadata": {}, "status": status})).expect("a node");
            !reconcile(&seen, &mut unwanted, |_| Some(volume("ReadWriteOnce"))).is_empty()
        };
        assert!(!is_taken(0, None, "Unknown") && !is_taken(10, Some("ReadWriteOnce"), "Unknown"));
        assert!(!is_taken(11, None, "Unknown") && !is_taken(16, None, "Unknown") && !is_taken(17, None, "True"));
        assert!(is_taken(17, None, "Unknown"));
    }
}
