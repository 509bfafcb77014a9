//! Owners who write another version of an object, in which its fields have other names.
//!
//! Each owner's fields are noted in his own version. So a change is converted to that, and looked at there too.
//! Source: `structured-merge-diff` merge/update.go.

use std::collections::BTreeMap;

use api::resources::Resource;
use serde_json::Value;

use super::schema::Schema;
use super::{Conflicts, compare, managers};
use crate::{meta, storage_form};

/// Whether the versions of a built-in resource name fields differently.
pub fn differ(resource: &Resource) -> bool {
    (resource.group, resource.name) == ("autoscaling", "horizontalpodautoscalers")
}

/// Takes what a write changes from the owners in `new` who write other versions. Returns what of it they had wanted otherwise.
pub fn yield_changes(resource: &'static Resource, old: &Value, new: &mut Value) -> Option<Conflicts> {
    if !differ(resource) {
        return None;
    }
    let (before, mut at_issue) = (managers::read(new), BTreeMap::new());
    let mut owners = before.clone();
    for other in storage_form::versions(resource).into_iter().filter(|other| other.version != resource.version) {
        let version = other.api_version();
        let mut theirs = owners.iter_mut().filter(|(manager, _)| manager.api_version == version).peekable();
        if theirs.peek().is_none() {
            continue;
        }
        let [old, new] = [old, &*new].map(|object| {
            let mut object = object.clone();
            meta::unset(&mut object, "managedFields");
            storage_form::convert(resource, other, &mut object);
            object
        });
        let difference = compare::objects(Schema::of_type(other.ty), &old, &new);
        let changed = difference.modified.union(&difference.added);
        for (manager, owned) in theirs {
            at_issue.insert(manager.clone(), owned.set.both(&changed));
            owned.set = owned.set.minus(&changed).minus(&difference.removed);
        }
    }
    if owners != before {
        owners.retain(|_, owned| !owned.set.is_empty());
        managers::write(new, &owners);
    }
    at_issue.retain(|_, set| !set.is_empty());
    (!at_issue.is_empty()).then_some(Conflicts(at_issue))
}
