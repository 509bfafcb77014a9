//! Owners who write another version of an object, in which its fields have other names.
//!
//! Each owner's fields are noted in his own version. So a change is converted to that, and looked at there too. Converting may take
//! a webhook and is the caller's: here are the steps that are taken in one version.
//! Source: `structured-merge-diff` merge/update.go.

use api::resources::Resource;
use serde_json::Value;

use super::schema::Schema;
use super::{Conflicts, Manager, Managers, Set, compare};

/// Whether the versions of a built-in resource name fields differently.
pub fn differ(resource: &Resource) -> bool {
    (resource.group, resource.name) == ("autoscaling", "horizontalpodautoscalers")
}

/// All that some of the owners own.
pub fn owned_by(owners: &Managers, is_meant: impl Fn(&Manager) -> bool) -> Set {
    let theirs = owners.iter().filter(|(manager, _)| is_meant(manager));
    Set::of_all(theirs.map(|(_, owned)| &owned.set))
}

/// Every place of an object, also those that only hold others.
pub fn places(schema: Schema<'_>, object: &Value) -> Set {
    let made = compare::objects(schema, &Value::Null, object);
    made.added.union(&made.modified)
}

/// The places of `whole` that `pruned` still has. One that a conversion has filled in again with a default is not among them.
pub fn left(schema: Schema<'_>, whole: &Value, pruned: &Value) -> Set {
    places(schema, pruned).minus(&compare::objects(schema, whole, pruned).modified)
}

/// Takes a change from those who write an `apiVersion`, of which `old` and `new` are. Returns what of it they had wanted otherwise.
pub fn yield_changes(schema: Schema<'_>, version: &str, [old, new]: [&Value; 2], owners: &mut Managers) -> Conflicts {
    let difference = compare::objects(schema, old, new);
    let (changed, mut conflicts) = (difference.modified.union(&difference.added), Conflicts::default());
    for (manager, owned) in owners.iter_mut().filter(|(manager, _)| manager.api_version == version) {
        conflicts.0.insert(manager.clone(), owned.set.both(&changed));
        owned.set = owned.set.minus(&changed).minus(&difference.removed);
    }
    owners.retain(|_, owned| !owned.set.is_empty());
    conflicts.0.retain(|_, set| !set.is_empty());
    conflicts
}
