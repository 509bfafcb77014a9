//! What pods and nodes use, as `kubectl top` and autoscalers ask for it: `metrics.k8s.io/v1beta1`.
//!
//! Agents tell sums since the start; a rate is the difference of two looks. A kubelet measures seldom: if both looks find the same
//! sample, the rate is the one that it tells with that.

use std::collections::BTreeMap;

use api::quantity::Quantity;
use api::resources::{self, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admission::service_account::is_mirror;
use crate::meta;
use crate::table::Include;

/// The API group.
pub const GROUP: &str = "metrics.k8s.io";
const API_VERSION: &str = "metrics.k8s.io/v1beta1";
/// Nanoseconds between a kubelet's samples, at least. Source: `pkg/kubelet/cadvisor`, `defaultHousekeepingInterval`.
const KUBELET_WINDOW: i128 = 10_000_000_000;

/// The resources, for discovery.
pub fn served() -> [&'static Resource; 2] {
    [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)].map(|(name, kind, namespaced)| {
        resources::add(Resource {
            group: GROUP,
            version: "v1beta1",
            name,
            singular: "",
            kind,
            namespaced,
            verbs: vec!["get", "list"],
            short_names: Vec::new(),
            categories: Vec::new(),
            storage_version_hash: "",
            subresource: None,
            kind_group: None,
            kind_version: None,
            ty: None,
            custom: None,
        })
    })
}

/// What is needed of an agent's `/stats/summary`. A node isn't trusted, and a tree of whatever it says may be 200 times its bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Summary {
    node: Sample,
    pods: Option<Vec<Pod>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Pod {
    pod_ref: PodRef,
    containers: Option<Vec<Container>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodRef {
    namespace: Box<str>,
    name: Box<str>,
    uid: Box<str>,
}

#[derive(Debug, Deserialize)]
struct Container {
    name: Box<str>,
    cpu: Option<Cpu>,
    memory: Option<Memory>,
}

#[derive(Debug, Default, Deserialize)]
struct Sample {
    cpu: Option<Cpu>,
    memory: Option<Memory>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: Option<Box<str>>,
    usage_core_nano_seconds: Option<u64>,
    usage_nano_cores: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    working_set_bytes: Option<u64>,
}

impl Summary {
    /// Those of a pod. A static pod has another uid than its mirror.
    fn containers(&self, pod: &Value) -> impl Iterator<Item = &Container> {
        let (is_mirror, uid, place) = (is_mirror(pod), meta::uid(pod), (meta::namespace(pod), meta::name(pod)));
        let is_own = |told: &PodRef| *told.uid == *uid || is_mirror && (&*told.namespace, &*told.name) == place;
        let own = self.pods.iter().flatten().find(|told| is_own(&told.pod_ref));
        own.into_iter().flat_map(|pod| &pod.containers).flatten()
    }
}

impl Cpu {
    /// When it was measured, and how much had been spent; nanoseconds.
    fn read(&self) -> Option<(i128, i128)> {
        let time = self.time.as_ref()?.parse::<jiff::Timestamp>().ok()?;
        Some((time.as_nanosecond(), self.usage_core_nano_seconds.unwrap_or(0).into()))
    }
}

/// What is used between two looks at the same: cores and memory, and over which time.
fn usage([before, after]: [Option<&Cpu>; 2], memory: Option<&Memory>) -> Option<(Value, i128)> {
    let (earlier, later) = (before?.read()?, after?.read()?);
    let (cores, time) = match (later.0 - earlier.0, later.1 - earlier.1) {
        (0, _) => (after?.usage_nano_cores?.into(), KUBELET_WINDOW),
        (time @ 1.., spent @ 0..) => (spent * 1_000_000_000 / time, time),
        // It was started anew between them, or the clock was set back.
        _ => return None,
    };
    let memory = memory.and_then(|memory| memory.working_set_bytes).unwrap_or(0) / 1024;
    Some((json!({"cpu": format!("{cores}n"), "memory": format!("{memory}Ki")}), time))
}

fn shown(kind: &str, of: &Value, now: &str, window: i128) -> Value {
    let mut metadata = json!({"name": meta::name(of), "creationTimestamp": now});
    if !meta::namespace(of).is_empty() {
        metadata["namespace"] = meta::namespace(of).into();
    }
    if let Some(labels) = meta::at(of, "/metadata/labels") {
        metadata["labels"] = labels.clone();
    }
    let window = format!("{}.{:03}s", window / 1_000_000_000, window / 1_000_000 % 1000);
    json!({"kind": kind, "apiVersion": API_VERSION, "metadata": metadata, "timestamp": now, "window": window})
}

/// What a node uses, by two summaries of its agent; `None` if they don't say.
pub fn of_node(node: &Value, [before, after]: [&Summary; 2], now: &str) -> Option<Value> {
    let (usage, window) = usage([before, after].map(|summary| summary.node.cpu.as_ref()), after.node.memory.as_ref())?;
    let mut metrics = shown("NodeMetrics", node, now, window);
    metrics["usage"] = usage;
    Some(metrics)
}

/// What a pod uses, by two summaries of its node's agent; `None` if they don't say.
pub fn of_pod(pod: &Value, [before, after]: [&Summary; 2], now: &str) -> Option<Value> {
    let before: BTreeMap<_, _> = before.containers(pod).map(|one| (&one.name, one)).collect();
    let (mut all, mut window) = (Vec::new(), 0);
    for Container { name, cpu, memory } in after.containers(pod) {
        let earlier = before.get(name).and_then(|earlier| earlier.cpu.as_ref());
        if let Some((usage, time)) = usage([earlier, cpu.as_ref()], memory.as_ref()) {
            window = time;
            all.push(json!({"name": name, "usage": usage}));
        }
    }
    let mut metrics = shown("PodMetrics", pod, now, window);
    (!all.is_empty()).then(|| {
        metrics["containers"] = all.into();
        metrics
    })
}

/// Metrics as a Table of a `version`, which has no columns if it has no rows. Source: metrics-server `pkg/api/table.go`.
pub fn table(items: &[Value], include: Include, version: &str) -> Value {
    let columns = [("Name", "name"), ("cpu", "quantity"), ("memory", "quantity"), ("Window", "duration")].map(
        |(name, format)| json!({"name": name, "type": "string", "format": format, "description": "", "priority": 0}),
    );
    let row = |metrics: &Value| {
        let window = api::time::duration_nanos(meta::text(metrics, "/window")).unwrap_or(0);
        // It is read as a float, which may be a nanosecond short.
        let window = api::time::format_duration(window.saturating_add(500) / 1000 * 1000);
        json!({"cells": [meta::name(metrics), total(metrics, "cpu"), total(metrics, "memory"), window],
            "object": include.of(metrics, version)})
    };
    let rows: Vec<Value> = items.iter().map(row).collect();
    json!({"kind": "Table", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": {},
        "columnDefinitions": (!rows.is_empty()).then_some(columns), "rows": rows})
}

/// What a node uses of a resource, or all containers of a pod.
fn total(metrics: &Value, resource: &str) -> String {
    let users = meta::items(metrics, "/containers").iter().chain([metrics]);
    let amounts = users.filter_map(|user| user["usage"][resource].as_str()?.parse::<Quantity>().ok());
    amounts.fold(Quantity::ZERO, Quantity::add).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(second: u32, cpu: u64) -> Summary {
        let usage = json!({"cpu": {"time": format!("2026-01-01T00:00:{second:02}Z"), "usageCoreNanoSeconds": cpu},
            "memory": {"workingSetBytes": 3 << 20}});
        let mut container = usage.clone();
        container["name"] = "c".into();
        let pods = json!([{"podRef": {"namespace": "a", "name": "p", "uid": "u"}, "containers": [container, {"name": "new", "cpu": null}]}]);
        serde_json::from_value(json!({"node": usage, "pods": pods, "unknown": [{"": 0}]})).expect("a summary")
    }

    #[test]
    fn a_row_sums_up_containers() {
        let one = json!({"usage": {"cpu": "250000000n", "memory": "1536Ki"}});
        let pod = json!({"metadata": {"name": "p"}, "window": "1.001s", "containers": [one, one]});
        let shown = table(&[pod], Include::Metadata, "v1");
        assert_eq!(shown["rows"][0]["cells"], json!(["p", "500m", "3Mi", "1.001s"]));
        assert_eq!(shown["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    }

    #[test]
    fn a_kubelet_that_has_not_measured_anew_tells_the_rate_itself() {
        let cpu = json!({"time": "2026-01-01T00:00:00Z", "usageCoreNanoSeconds": 9, "usageNanoCores": 7});
        let (same, node) = (serde_json::from_value(json!({"node": {"cpu": cpu}})).expect("a summary"), json!({}));
        let metrics = of_node(&node, [&same, &same], "now").expect("it says");
        assert_eq!([&metrics["usage"]["cpu"], &metrics["window"]], ["7n", "10.000s"]);
        assert_eq!(of_node(&node, [&summary(0, 9), &summary(0, 9)], "now"), None, "no rate is made up");
    }

    #[test]
    fn the_mirror_of_a_static_pod_is_known_by_its_name() {
        let looks = [summary(0, 1), summary(1, 2)];
        let is_found = |namespace: &str, annotation: &str| {
            let metadata =
                json!({"namespace": namespace, "name": "p", "uid": "other", "annotations": {annotation: "u"}});
            of_pod(&json!({"metadata": metadata}), looks.each_ref(), "now").is_some()
        };
        let mirror = "kubernetes.io/config.mirror";
        assert_eq!([is_found("a", mirror), is_found("b", mirror), is_found("a", "any")], [true, false, false]);
    }

    #[test]
    fn two_looks_tell_a_rate() {
        let (first, second) = (summary(0, 1_000_000_000), summary(10, 6_000_000_000));
        let node = of_node(&json!({"metadata": {"name": "n"}}), [&first, &second], "now").expect("it says");
        assert_eq!(
            (&node["usage"], &node["window"]),
            (&json!({"cpu": "500000000n", "memory": "3072Ki"}), &json!("10.000s"))
        );
        let pod = json!({"metadata": {"name": "p", "namespace": "a", "uid": "u"}});
        let metrics = of_pod(&pod, [&first, &second], "now").expect("it says");
        assert_eq!(metrics["containers"], json!([{"name": "c", "usage": node["usage"]}]));
        assert_eq!(of_pod(&pod, [&second, &first], "now"), None, "it was started anew");
        assert_eq!(of_pod(&json!({"metadata": {"uid": "other"}}), [&first, &second], "now"), None);
    }
}
