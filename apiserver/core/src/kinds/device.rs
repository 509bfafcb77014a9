//! The devices that a ResourceClaim has.
//!
//! Source: `pkg/registry/resource/resourceclaim/strategy.go`.

use std::collections::HashSet;

use serde_json::Value;

use crate::meta::{items, text};

/// What tells a device, or a share of one, from all others.
pub(super) fn id(device: &Value) -> [&str; 4] {
    ["/driver", "/pool", "/device", "/shareID"].map(|field| text(device, field))
}

pub(super) fn allocated(claim: &Value) -> HashSet<[&str; 4]> {
    items(claim, "/status/allocation/devices/results").iter().map(id).collect()
}

/// What drivers said of devices goes when these are given back: who takes them may not know of it.
pub(super) fn forget_returned(old: &Value, new: &mut Value) {
    let (had, has) = (allocated(old), allocated(new));
    let is_returned = |device: &Value| had.contains(&id(device)) && !has.contains(&id(device));
    let kept: Vec<Value> = items(new, "/status/devices").iter().filter(|one| !is_returned(one)).cloned().collect();
    if kept.is_empty() {
        crate::meta::take(new, "/status/devices");
    } else {
        new["status"]["devices"] = kept.into();
    }
}
