//! Garbage collection: the graph of owners and what dangles from it.
//!
//! Invariants
//!   G1  An object is collected only if each of its owners is known to be gone,
//!       or waits in the foreground for this object's end.
//!   G2  "Gone" is confirmed with the API before anything is deleted: informers
//!       may lag behind a creation.
//!   G3  An owner that is deleted in the foreground goes after the dependents that block it, as far as they were shown,
//!       unless they wait for it in turn: then nobody would ever go.
//!   G4  What is written counts only for the version of the object that was decided upon: who was adopted, or changed
//!       otherwise, in between isn't deleted, and nobody's change is undone.
//!   G5  Who is looked at once is looked at again when that may lead to something else.
//!   G6  What is in a namespace owns nothing outside it.
//! Checked by: models/src/collection (G1–G5), graph/tests.rs.
//! Source: `pkg/controller/garbagecollector` (graph.go, attemptToDeleteItem).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};

use crate::event::{self, Said};
use crate::write::{Propagation, Target, Write};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// What the collector knows of an object: metadata alone.
#[derive(Debug, Clone, PartialEq)]
pub struct Object {
    /// Which object.
    pub target: Target,
    /// Its uid, which all that name the object share.
    pub uid: Arc<str>,
    /// Its resourceVersion.
    pub version: String,
    /// Its owners. In the graph, siblings share them.
    pub owners: Arc<[OwnerReference]>,
    /// Its finalizers.
    pub finalizers: Vec<String>,
    /// Whether it is being deleted.
    pub deleting: bool,
}

impl Object {
    fn waits(&self, finalizer: &str) -> bool {
        self.deleting && self.finalizers.iter().any(|f| f == finalizer)
    }

    fn without_finalizer(&self, finalizer: &str) -> Write {
        let left: Vec<&String> = self.finalizers.iter().filter(|f| *f != finalizer).collect();
        let left: Value = if left.is_empty() { Value::Null } else { json!(left) };
        self.patch("finalizers", left)
    }

    /// The object without the owners that match.
    fn without_owners(&self, matches: impl Fn(&OwnerReference) -> bool) -> Write {
        let left: Vec<&OwnerReference> = self.owners.iter().filter(|owner| !matches(owner)).collect();
        self.patch("ownerReferences", if left.is_empty() { Value::Null } else { json!(left) })
    }

    /// A list of the metadata replaced (G4).
    fn patch(&self, field: &str, list: Value) -> Write {
        let mut patch = json!({"metadata": {"uid": *self.uid, "resourceVersion": self.version}});
        patch["metadata"][field] = list;
        Write::Patch(self.target.clone(), patch)
    }
}

/// The graph: objects by uid, dependents by owner.
#[derive(Debug, Default)]
pub struct Graph {
    /// Boxed, as the nodes of a tree are half empty.
    objects: BTreeMap<Arc<str>, Box<Object>>,
    dependents: BTreeMap<String, BTreeSet<Arc<str>>>,
}

fn unlink(dependents: &mut BTreeMap<String, BTreeSet<Arc<str>>>, owner: &str, uid: &str) {
    if dependents.get_mut(owner).is_some_and(|set| set.remove(uid) && set.is_empty()) {
        dependents.remove(owner);
    }
}

/// What to do about an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// Nothing.
    Keep,
    /// Ask the API whether these owners are gone (G2), then call [`Graph::after_check`].
    Check(Vec<OwnerReference>),
    /// Make these writes.
    Act(Vec<Write>),
}

impl Graph {
    /// Takes in an object's present state; returns the uids to look at.
    pub fn observe(&mut self, mut object: Object) -> Vec<String> {
        if let Some(sibling) = self.sibling(&object).filter(|sibling| sibling.owners == object.owners) {
            object.owners = sibling.owners.clone();
        }
        let uid = object.uid.clone();
        let mut look = Vec::new();
        if let Some(old) = self.objects.get(&uid) {
            let kept: BTreeMap<_, _> = object.owners.iter().map(|owner| (&owner.uid, owner)).collect();
            for owner in old.owners.iter() {
                unlink(&mut self.dependents, &owner.uid, &uid);
                // An owner in the foreground may have waited for this one (G5).
                if kept.get(&owner.uid) != Some(&owner) {
                    look.push(owner.uid.clone());
                }
            }
        }
        for owner in object.owners.iter() {
            self.dependents.entry(owner.uid.clone()).or_default().insert(uid.clone());
        }
        let interesting = object.deleting || !object.owners.is_empty();
        if object.waits(FOREGROUND) || object.waits(ORPHAN) {
            look.extend(self.dependents_of(&uid));
        }
        self.objects.insert(uid.clone(), Box::new(object));
        if interesting {
            look.push(uid.to_string());
        }
        look
    }

    /// Takes in that an object is gone; returns the uids to look at.
    pub fn forget(&mut self, uid: &str) -> Vec<String> {
        let mut look = self.dependents_of(uid);
        if let Some(old) = self.objects.remove(uid) {
            for owner in old.owners.iter() {
                unlink(&mut self.dependents, &owner.uid, uid);
                // An owner in the foreground may have waited for this one.
                look.push(owner.uid.clone());
            }
        }
        look
    }

    /// Some dependent of the object's first owner.
    fn sibling(&self, object: &Object) -> Option<&Object> {
        self.objects.get(self.dependents.get(&object.owners.first()?.uid)?.first()?).map(Box::as_ref)
    }

    fn dependents_of(&self, uid: &str) -> Vec<String> {
        self.dependents.get(uid).into_iter().flatten().map(ToString::to_string).collect()
    }

    /// The namespace of an object.
    pub fn namespace_of(&self, uid: &str) -> Option<String> {
        self.objects.get(uid).map(|object| object.target.namespace.clone())
    }

    /// The object and its owners alone, for [`Graph::after_check`] elsewhere. That asks for nobody's dependents, and each owner may
    /// have thousands of owners himself.
    #[must_use]
    pub fn around(&self, uid: &str) -> Graph {
        let owners = self.objects.get(uid).into_iter().flat_map(|object| object.owners.iter());
        let uids = BTreeSet::from_iter(owners.map(|owner| owner.uid.as_str()).chain([uid]));
        let known = uids.into_iter().filter_map(|uid| self.objects.get_key_value(uid));
        Graph {
            objects: known.map(|(uid, object)| (uid.clone(), object.clone())).collect(),
            dependents: BTreeMap::new(),
        }
    }

    /// Objects known.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Decides what to do about an object.
    pub fn look(&self, uid: &str) -> Verdict {
        let Some(object) = self.objects.get(uid) else { return Verdict::Keep };
        if object.waits(ORPHAN) {
            return Verdict::Act(self.orphan(object));
        }
        if object.waits(FOREGROUND) {
            return self.foreground(object);
        }
        if object.deleting || object.owners.is_empty() {
            return Verdict::Keep;
        }
        let unknown: Vec<OwnerReference> =
            object.owners.iter().filter(|o| self.owner(object, o).is_none()).cloned().collect();
        if !unknown.is_empty() {
            return Verdict::Check(unknown);
        }
        self.after_check(uid, &BTreeSet::new())
    }

    /// Whom an object's reference means, if that is known and can be its owner (G6).
    fn owner(&self, object: &Object, reference: &OwnerReference) -> Option<&Object> {
        let is_near = |owner: &&Object| ["", &object.target.namespace].contains(&owner.target.namespace.as_str());
        self.objects.get(&*reference.uid).map(Box::as_ref).filter(is_near)
    }

    /// The event that tells of an owner in another namespace (G6), if the object names one. `now` is RFC 3339.
    pub fn misplaced(&self, uid: &str, now: &str) -> Option<Write> {
        let object = self.objects.get(uid)?;
        let is_far = |one: &&OwnerReference| self.objects.contains_key(&*one.uid) && self.owner(object, one).is_none();
        let (owner, Target { api_version, kind, namespace, name }) =
            (object.owners.iter().find(is_far)?, &object.target);
        let message = format!(
            "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
            owner.api_version, owner.kind, owner.name, owner.uid
        );
        let (by, reason) = ("garbage-collector-controller", "OwnerRefInvalidNamespace");
        let namespace = Some(namespace.clone()).filter(|namespace| !namespace.is_empty());
        let metadata =
            ObjectMeta { name: Some(name.clone()), namespace, uid: Some(uid.to_owned()), ..ObjectMeta::default() };
        let said = Said { by, is_warning: true, reason, message: &message, now };
        Some(Write::Create(event::object((api_version, kind), &metadata, said, "")))
    }

    /// G1: decides once the API has said which owners are gone.
    pub fn after_check(&self, uid: &str, gone: &BTreeSet<String>) -> Verdict {
        let Some(object) = self.objects.get(uid) else { return Verdict::Keep };
        if object.deleting {
            return Verdict::Keep;
        }
        let lost = |owner: &OwnerReference| gone.contains(&owner.uid);
        let waits = |owner: &OwnerReference| self.owner(object, owner).is_some_and(|owner| owner.waits(FOREGROUND));
        let waiting = object.owners.iter().filter(|owner| !lost(owner) && waits(owner)).count();
        let living = object.owners.iter().filter(|owner| !lost(owner) && !waits(owner)).count();
        if living == object.owners.len() {
            return Verdict::Keep;
        }
        // Another owner lives: those that are gone, or wait for this object's end, are only taken off the list.
        if living > 0 {
            return Verdict::Act(vec![object.without_owners(|owner| lost(owner) || waits(owner))]);
        }
        // Who waits in the foreground waits for this object's own dependents too.
        let propagation = if waiting > 0 { Propagation::Foreground } else { Propagation::Background };
        Verdict::Act(vec![self.delete(object, propagation)])
    }

    /// An object's own finalizers decide how it goes, if it has any.
    fn delete(&self, object: &Object, propagation: Propagation) -> Write {
        let propagation = if object.finalizers.iter().any(|f| f == ORPHAN) {
            Propagation::Orphan
        } else if object.finalizers.iter().any(|f| f == FOREGROUND) {
            Propagation::Foreground
        } else {
            propagation
        };
        Write::DeleteAt(object.target.clone(), object.uid.to_string(), object.version.clone(), propagation)
    }

    fn orphan(&self, owner: &Object) -> Vec<Write> {
        let mut writes: Vec<Write> = self
            .dependents_of(&owner.uid)
            .iter()
            .filter_map(|uid| self.objects.get(uid.as_str()))
            .map(|dependent| dependent.without_owners(|reference| reference.uid == *owner.uid))
            .collect();
        writes.push(owner.without_finalizer(ORPHAN));
        writes
    }

    /// G3: deletes the dependents, or lets the owner go if none blocks it any more.
    fn foreground(&self, owner: &Object) -> Verdict {
        let above = self.waiting_for(owner);
        let dependents =
            self.dependents.get(&*owner.uid).into_iter().flatten().filter(|uid| !above.contains(uid.as_ref()));
        let mut dependents = dependents.filter_map(|uid| self.objects.get(uid));
        if dependents.any(|dependent| self.blocked_by(dependent).any(|blocked| blocked.uid == owner.uid)) {
            return Verdict::Keep;
        }
        Verdict::Act(vec![owner.without_finalizer(FOREGROUND)])
    }

    /// The owners that wait in the foreground for an object's end.
    fn blocked_by<'a>(&'a self, object: &'a Object) -> impl Iterator<Item = &'a Object> {
        let blocked = object.owners.iter().filter(|owner| owner.block_owner_deletion == Some(true));
        blocked.filter_map(|owner| self.owner(object, owner)).filter(|owner| owner.waits(FOREGROUND))
    }

    /// Those, and all that wait for them.
    fn waiting_for<'a>(&'a self, object: &'a Object) -> BTreeSet<&'a str> {
        let (mut found, mut next) = (BTreeSet::new(), vec![object]);
        while let Some(object) = next.pop() {
            next.extend(self.blocked_by(object).filter(|owner| found.insert(&*owner.uid)));
        }
        found
    }
}

#[cfg(test)]
mod tests;
