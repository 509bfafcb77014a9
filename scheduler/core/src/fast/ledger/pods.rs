//! Pods in the ledger: those that come to nodes and go, and those that are to have room there.

use std::sync::Arc;

use k8s_openapi::api::core::v1 as wire;

use super::{Change, Ledger, Record, Resident, Site, Uid};
use crate::fast::templates::{Example, Known, Template};
use crate::fast::{Group, Shape, Slot, journal};
use crate::pod::{self, Placed, PodError};
use crate::resources::Load;
use crate::volumes::Mounts;

impl Ledger {
    /// What others see of a pod whose group and shape are known.
    fn record_like(&mut self, wire: &wire::Pod, node: &str, uid: Uid, (group, shape): (u32, u32)) -> Record {
        self.groups.again(group);
        self.shapes.again(shape);
        Record {
            uid,
            name: wire.metadata.name.as_deref().unwrap_or_default().into(),
            node: self.site_of(node),
            group,
            shape,
            started: pod::started(wire),
            preempted: false,
            mounts: Mounts::read(wire),
        }
    }

    /// Reads what others see of a pod on a node.
    fn record(&mut self, wire: &wire::Pod, node: &str) -> Result<Record, PodError> {
        let uid = wire.metadata.uid.as_deref().filter(|uid| !uid.is_empty()).ok_or(PodError::Unstored)?;
        if let Some(template) = self.templates.find(wire) {
            let kind = (template.group, template.shape);
            return Ok(self.record_like(wire, node, uid.into(), kind));
        }
        let Placed {
            uid,
            name,
            namespace,
            labels,
            terminating,
            preempted,
            started,
            priority,
            requests,
            ports,
            affinity,
            mounts,
        } = Placed::read(wire)?;
        let node = self.site_of(node);
        Ok(Record {
            uid: uid.into(),
            name: name.into(),
            node,
            group: self.take_group(Group { namespace, labels, affinity, terminating }),
            shape: self.shapes.take(Shape { priority, requests, ports }),
            started,
            preempted,
            mounts,
        })
    }

    /// Keeps a pod that can be scheduled as an example of others, unless it is too large.
    pub(in crate::fast) fn keep(&mut self, pod: &wire::Pod, wishes: Known) {
        let Some(example) = Example::of(pod) else { return };
        let Placed { namespace, labels, affinity, priority, requests, ports, .. } = wishes.wishes.pod.pod.clone();
        let group = self.take_group(Group { namespace, labels, affinity, terminating: false });
        let shape = self.shapes.take(Shape { priority, requests, ports });
        let forgotten = self.templates.keep(example, (group, shape), wishes);
        self.release(&forgotten);
    }

    fn release(&mut self, forgotten: &[Template]) {
        for template in forgotten {
            self.groups.release(template.group);
            self.shapes.release(template.shape);
        }
    }

    /// The number of a group, which has one more member now.
    fn take_group(&mut self, group: Group) -> u32 {
        if self.opinions.hear(&group) {
            // They name classes that lack a label which matters now.
            let forgotten = self.templates.clear();
            self.release(&forgotten);
        }
        self.groups.take(group)
    }

    fn store(&mut self, record: Record) -> u32 {
        match self.free_pods.pop() {
            Some(number) => {
                self.pods[number as usize] = Some(record);
                number
            }
            None => {
                self.pods.push(Some(record));
                u32::try_from(self.pods.len() - 1).unwrap_or(u32::MAX)
            }
        }
    }

    /// A pod is on a node; one that was known before is replaced.
    ///
    /// # Errors
    /// [`PodError`] if it can't be read; what was known of it stays.
    pub(in crate::fast) fn add_pod(&mut self, wire: &wire::Pod, node: &str) -> Result<Change, PodError> {
        let record = self.record(wire, node)?;
        Ok(self.add(record))
    }

    /// The same of a pod whose group and shape are known.
    pub(in crate::fast) fn add_like(&mut self, wire: &wire::Pod, node: &str, kind: (u32, u32)) -> Change {
        let uid = wire.metadata.uid.as_deref().unwrap_or_default().into();
        let record = self.record_like(wire, node, uid, kind);
        self.add(record)
    }

    fn add(&mut self, record: Record) -> Change {
        let slot = record.node;
        let Some(number) = self.by_uid.get(&record.uid).copied() else {
            let after = Some(self.resident(&record));
            self.put(record);
            return Change { after, ..Change::default() };
        };
        let known = self.pod(number);
        let is_same = (known.node, known.group, known.shape) == (slot, record.group, record.shape);
        if is_same && known.mounts == record.mounts {
            // Most often nothing of it matters to anybody.
            if known.started != record.started {
                // It is more or less of a loss now.
                self.journal.write(journal::Change { node: slot, group: record.group, sign: 0 });
            }
            self.let_go(&record);
            self.pods[number as usize] = Some(record);
            return Change::default();
        }
        let (before, after) = (Some(self.resident(known)), Some(self.resident(&record)));
        let change = Change { before, after, moved: known.node != slot };
        let uid = record.uid.clone();
        let known = self.take_out(&uid);
        self.put(record);
        known.iter().for_each(|known| self.forget(known));
        change
    }

    /// What others see of a pod.
    pub(in crate::fast) fn resident(&self, record: &Record) -> Resident {
        let (group, shape) = (self.groups.get(record.group).clone(), self.shapes.get(record.shape).clone());
        Resident { group, shape, mounts: record.mounts.clone() }
    }

    /// A pod comes to its node that wasn't there.
    pub(in crate::fast) fn put(&mut self, record: Record) {
        let (slot, group, uid) = (record.node, record.group, record.uid.clone());
        self.use_claims(&record);
        self.sites[slot as usize].volumes += record.volumes();
        self.sites[slot as usize].load.add(&self.shapes.get(record.shape).requests);
        let number = self.store(record);
        self.sites[slot as usize].pods.push(number);
        self.by_uid.insert(uid, number);
        self.journal.write(journal::Change { node: slot, group, sign: 1 });
    }

    /// A pod leaves its node.
    fn take_out(&mut self, uid: &str) -> Option<Record> {
        let number = self.by_uid.remove(uid)?;
        let record = self.pods[number as usize].take()?;
        self.free_pods.push(number);
        let site = &mut self.sites[record.node as usize];
        site.pods.retain(|other| *other != number);
        site.volumes -= record.volumes();
        if !site.load.subtract(&self.shapes.get(record.shape).requests) {
            // A sum that hit the limit can't be subtracted from.
            self.sites[record.node as usize].load = self.recount(record.node);
        }
        self.leave_claims(&record);
        self.journal.write(journal::Change { node: record.node, group: record.group, sign: -1 });
        Some(record)
    }

    fn let_go(&mut self, record: &Record) {
        self.groups.release(record.group);
        self.shapes.release(record.shape);
    }

    fn forget(&mut self, record: &Record) {
        self.let_go(record);
        self.clear(record.node);
    }

    /// A pod went: what it was, if it was known.
    pub(in crate::fast) fn remove_pod(&mut self, uid: &str) -> Option<Resident> {
        let record = self.take_out(uid)?;
        let resident = self.resident(&record);
        self.forget(&record);
        Some(resident)
    }

    /// A pod that has no node yet is to have room on this one, or on none.
    ///
    /// # Errors
    /// [`PodError`] if it can't be read; it is to have room nowhere then.
    pub(in crate::fast) fn nominate(&mut self, wire: &wire::Pod, node: Option<&str>) -> Result<(), PodError> {
        self.remove_nomination(wire.metadata.uid.as_deref().unwrap_or_default());
        if let Some(node) = node {
            let record = self.record(wire, node)?;
            let slot = record.node;
            self.journal.write(journal::Change { node: slot, group: record.group, sign: 0 });
            self.nominations.insert(record.uid.clone(), slot);
            self.nominated.entry(slot).or_default().push(record);
        }
        Ok(())
    }

    /// A pod isn't to have room anywhere. What it was to those that it kept away, if there was room for it that it doesn't
    /// take itself.
    pub(in crate::fast) fn remove_nomination(&mut self, uid: &str) -> Option<Resident> {
        let slot = self.nominations.remove(uid)?;
        let records = self.nominated.get_mut(&slot)?;
        let gone: Vec<Record> = records.extract_if(.., |record| *record.uid == *uid).collect();
        if records.is_empty() {
            self.nominated.remove(&slot);
        }
        let is_there = self.pod_of(uid).is_some_and(|pod| pod.node == slot);
        let resident = gone.first().filter(|_| !is_there).map(|record| self.resident(record));
        for record in &gone {
            self.journal.write(journal::Change { node: slot, group: record.group, sign: 0 });
            self.forget(record);
        }
        resident
    }

    /// Pods that are to have room on a node once others went.
    pub(in crate::fast) fn nominated(&self, node: Slot) -> &[Record] {
        if self.nominated.is_empty() { &[] } else { self.nominated.get(&node).map_or(&[], Vec::as_slice) }
    }

    /// Whether there are any.
    pub(in crate::fast) fn has_nominated(&self) -> bool {
        !self.nominated.is_empty()
    }

    /// The node on which a pod that has none yet is to have room.
    pub(in crate::fast) fn room(&self, uid: &str) -> Option<Slot> {
        self.nominations.get(uid).copied()
    }

    /// Its name.
    pub(in crate::fast) fn nomination(&self, uid: &str) -> Option<&Arc<str>> {
        self.room(uid).map(|slot| &self.site(slot).name)
    }

    fn recount(&self, slot: Slot) -> Load {
        let mut load = Load::default();
        let shapes = self.site(slot).pods.iter().map(|number| self.shapes.get(self.pod(*number).shape));
        shapes.for_each(|shape| load.add(&shape.requests));
        load
    }

    /// Asserts L1.
    pub(in crate::fast) fn audit(&self) {
        for (slot, node) in self.nodes() {
            let [kept, counted] = [self.site(slot).load.clone(), self.recount(slot)].map(|mut load| {
                load.exact.scalars.retain(|_, amount| *amount != 0);
                load
            });
            assert_eq!(kept, counted, "L1: of {}", node.name);
            let Site { pods, volumes, volumes_max, .. } = self.site(slot);
            let counted = pods.iter().map(|pod| self.pod(*pod).volumes()).sum();
            assert_eq!(
                (*volumes, *volumes_max),
                (counted, self.storage.surely_takes(&node.name)),
                "volumes of {}",
                node.name
            );
        }
    }
}
