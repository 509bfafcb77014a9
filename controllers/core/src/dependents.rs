//! Whose objects are whose: a controller adopts what nobody controls and it selects, and lets go of what it selects no more.
//!
//! Invariants
//!   P1  What another controller owns is never touched.
//!   P2  An object is adopted only by an owner that the API, asked anew, has and isn't deleting (upstream's CanAdoptFunc): one
//!       that is adopted by an owner that is gone would be collected. Owners change only in the version that was seen.
//! Source: `pkg/controller/controller_ref_manager.go`.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, Resource};
use serde_json::{Value, json};

use crate::owner::{controlled_by, controller, is_controlled_by, is_deleting};
use crate::write::{Target, Write, json};

/// The objects that are the owner's from now on, and the writes that make them so.
pub(crate) fn claim<'a, O: Resource, K: Metadata<Ty = ObjectMeta> + 'a>(
    owner: &ObjectMeta,
    objects: impl Iterator<Item = &'a Arc<K>>,
    selects: impl Fn(&K) -> bool,
) -> (Vec<&'a Arc<K>>, Vec<Write>) {
    let uid = owner.uid.as_deref().unwrap_or("");
    let (mut own, mut writes, mut adopting) = (Vec::new(), Vec::new(), Vec::new());
    for object in objects {
        let metadata = object.metadata();
        match (is_controlled_by(metadata, uid), selects(object)) {
            (true, true) => own.push(object),
            // Its labels were changed: it is let go, and replaced.
            (true, false) => writes.push(release::<K>(metadata, uid)),
            // P1: adopted only if nobody controls it.
            (false, true) if controller(metadata).is_none() && !is_deleting(metadata) && !is_deleting(owner) => {
                adopting.push(adopt::<O, K>(owner, metadata));
                own.push(object);
            }
            _ => {}
        }
    }
    if !adopting.is_empty() {
        writes.push(Write::Confirm(Target::of::<O>(owner), uid.to_owned()));
        writes.append(&mut adopting);
    }
    (own, writes)
}

fn adopt<O: Resource, K: Resource>(owner: &ObjectMeta, metadata: &ObjectMeta) -> Write {
    let mut owners = metadata.owner_references.clone().unwrap_or_default();
    // Who owned it without controlling it is named once.
    owners.retain(|other| Some(&other.uid) != owner.uid.as_ref());
    owners.push(controlled_by::<O>(owner));
    own::<K>(metadata, &json(&owners))
}

fn release<K: Resource>(metadata: &ObjectMeta, uid: &str) -> Write {
    let owners: Vec<_> = metadata.owner_references.iter().flatten().filter(|o| o.uid != uid).collect();
    own::<K>(metadata, &if owners.is_empty() { Value::Null } else { json(&owners) })
}

/// P2: who owns the object from now on, if it is as it was seen.
pub(crate) fn own<K: Resource>(metadata: &ObjectMeta, owners: &Value) -> Write {
    let patch = json!({"metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version,
        "ownerReferences": owners}});
    Write::Patch(Target::of::<K>(metadata), patch)
}
