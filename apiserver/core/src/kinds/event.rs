//! Events, of either group.

use api::resources::Resource;
use api::schema::Presence;
use serde_json::Value;

/// Whether a resource is one of the two. A definition may have the same plural.
pub fn is_event(resource: &Resource) -> bool {
    matches!((resource.group, resource.name), ("" | "events.k8s.io", "events"))
}

/// Makes a null of each time that nobody set, as Go writes it.
///
/// Other kinds leave theirs out. But the two sorts of recorders each set other times, and people sort events by one of them:
/// if no row has the field, `kubectl get --sort-by` says that there are no events.
pub(crate) fn show_unset_times(resource: &Resource, event: &mut Value) {
    let (Some(ty), Value::Object(members)) = (resource.ty, event) else { return };
    for field in ty.fields().iter().filter(|field| field.presence == Presence::OrNull) {
        members.entry(field.name).or_insert(Value::Null);
    }
}
