//! Whose part of a ResourceClaim's status a write changes: the scheduler's, or some drivers'.
//!
//! The right to `resourceclaims/status` alone would let any node's driver give devices away, or speak for other drivers.
//! Source: KEP-4817, `pkg/registry/resource/utils.go`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::meta;

/// Whether it changes which devices a claim has or who may use them, which takes a right to `resourceclaims/binding`.
pub fn binds(old: &Value, new: &Value) -> bool {
    old["status"]["allocation"] != new["status"]["allocation"]
        || meta::items(old, "/status/reservedFor") != meta::items(new, "/status/reservedFor")
}

/// The drivers of which it changes what they say, each of which takes a right to `resourceclaims/driver`. None if the
/// devices are given back: all that was said of them goes with them.
pub fn drivers<'a>(old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    let [before, after] = [old, new].map(|claim| meta::items(claim, "/status/devices"));
    let changed =
        before.iter().filter(|one| !after.contains(one)).chain(after.iter().filter(|one| !before.contains(one)));
    changed.filter(|_| new["status"]["allocation"].is_object()).map(|device| meta::text(device, "/driver")).collect()
}

/// Whether a claim's devices are those of this node alone.
pub fn is_on(claim: &Value, node: &str) -> bool {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    meta::items(claim, "/status/allocation/nodeSelector/nodeSelectorTerms") == [term]
}
