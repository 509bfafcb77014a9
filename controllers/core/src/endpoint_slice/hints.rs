//! Where endpoints are, and whose traffic each is meant for.
//!
//! Source: KEP-4444 and KEP-3015 (`trafficDistribution`); KEP-2433 (`topology-mode: Auto`).

use std::collections::BTreeMap;

use api::quantity::Quantity;
use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::{Value, json};

use super::Observed;
use crate::node::{ready_status, zone_of};

/// How much more than its share an endpoint may have to bear, for traffic to stay in its zone.
const OVERLOAD_MAX: f64 = 1.2;

/// Whether a Service wants its endpoints shared among zones by the processors that these have.
pub fn weighs_zones(service: &Service) -> bool {
    let keys = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
    let mode = keys.iter().find_map(|key| service.metadata.annotations.as_ref()?.get(*key));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Adds zones and hints to all endpoints of one family.
pub(super) fn add(observed: &Observed, mut endpoints: Vec<&mut Value>) {
    for endpoint in &mut endpoints {
        if let Some(zone) = endpoint["nodeName"].as_str().and_then(|node| zone_of(observed.nodes.get(node)?)) {
            endpoint["zone"] = zone.into();
        }
    }
    endpoints.retain(|endpoint| endpoint["conditions"]["ready"] == true);
    if weighs_zones(&observed.service) {
        let own: Option<Vec<&str>> = endpoints.iter().map(|endpoint| endpoint["zone"].as_str()).collect();
        let meant = own.and_then(|own| share(own, &processors(observed)?)).unwrap_or_default();
        endpoints.into_iter().zip(meant).for_each(|(one, zone)| one["hints"] = json!({"forZones": [{"name": zone}]}));
        return;
    }
    let hints = match observed.service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref()) {
        Some("PreferClose" | "PreferSameZone") => &[("zone", "forZones")][..],
        Some("PreferSameNode") => &[("zone", "forZones"), ("nodeName", "forNodes")],
        _ => &[],
    };
    for endpoint in endpoints {
        for (fact, hint) in hints {
            if let Some(name) = endpoint.get(fact).cloned() {
                endpoint["hints"][hint] = json!([{"name": name}]);
            }
        }
    }
}

/// Thousandths of processors by zone, of nodes that run clients; `None` if one of them doesn't say.
fn processors(observed: &Observed) -> Option<BTreeMap<&str, f64>> {
    let is_control_plane = |node: &Node| {
        let roles = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
        node.metadata.labels.as_ref().is_some_and(|labels| roles.iter().any(|role| labels.contains_key(*role)))
    };
    let mut zones = BTreeMap::new();
    for node in observed.nodes.values().filter(|node| ready_status(node) == Some("True") && !is_control_plane(node)) {
        let cpu: Quantity = node.status.as_ref()?.allocatable.as_ref()?.get("cpu")?.0.parse().ok()?;
        *zones.entry(zone_of(node)?).or_default() += Some(cpu.milli_value()).filter(|milli| *milli > 0)? as f64;
    }
    Some(zones)
}

/// The zone that each endpoint serves, given the one that it is in; `None` if some would be overloaded.
fn share<'a>(mut zones: Vec<&'a str>, processors: &BTreeMap<&'a str, f64>) -> Option<Vec<String>> {
    let each = zones.len() as f64 / processors.values().sum::<f64>();
    let least = |milli: &f64| (milli * each / OVERLOAD_MAX).ceil() as usize;
    let mut lacking: BTreeMap<&str, usize> = processors.iter().map(|(zone, milli)| (*zone, least(milli))).collect();
    if processors.len() < 2 || lacking.values().sum::<usize>() > zones.len() {
        return None;
    }
    // Those that their own zone can spare go where others lack.
    let mut spare = Vec::new();
    for zone in &mut zones {
        match lacking.get_mut(*zone) {
            Some(lacks @ 1..) => *lacks -= 1,
            _ => spare.push(zone),
        }
    }
    let needy = lacking.into_iter().flat_map(|(zone, lacks)| std::iter::repeat_n(zone, lacks));
    spare.into_iter().zip(needy).for_each(|(zone, other)| *zone = other);
    Some(zones.into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_have_endpoints_by_their_processors() {
        let shared = |own: &str, a: f64| {
            let processors = BTreeMap::from([("a", a), ("b", 1.0)]);
            share(own.split(' ').collect(), &processors).map(|zones| zones.join(" "))
        };
        assert_eq!(shared("a b a b", 1.0).as_deref(), Some("a b a b"));
        assert_eq!(shared("a a a b", 1.0).as_deref(), Some("a a b b"));
        assert_eq!(shared("a b b b", 3.0).as_deref(), Some("a b a a"));
        assert_eq!(shared("a a b", 1.0), None, "one would bear half");
    }
}
