//! `/metrics/resource` and `/metrics`: the same as `/stats/summary`, in Prometheus' words; `/metrics/probes`: how probes went.
//!
//! Source: kubelet `pkg/kubelet/metrics/collectors/resource_metrics.go`, whose names metrics-server and dashboards know.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::header::{self, HeaderName};
use axum::response::IntoResponse;

use super::summary::{Running, busy, held, read, running, value};
use super::{Refusal, Shared};
use crate::cri::{CONTAINER_NAME, POD_NAME, POD_NAMESPACE, Spent};
use crate::volumes::usage::Measured;

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Samples of one measure.
struct Family {
    name: String,
    help: &'static str,
    kind: &'static str,
    /// What follows the name, as it is written; the value; and when it was so in milliseconds, if that is known.
    samples: Vec<(String, f64, Option<i64>)>,
}

impl Family {
    fn new(name: impl Into<String>, help: &'static str, kind: &'static str) -> Self {
        Self { name: name.into(), help, kind, samples: Vec::new() }
    }

    fn of_node(mut self, value: f64) -> Self {
        self.samples.push((String::new(), value, None));
        self
    }

    fn write(&self, text: &mut String) {
        // Writing to a string can't fail.
        let _ = writeln!(text, "# HELP {0} {1}\n# TYPE {0} {2}", self.name, self.help, self.kind);
        for (labels, value, at) in &self.samples {
            let at = at.map(|at| format!(" {at}")).unwrap_or_default();
            let _ = writeln!(text, "{}{labels} {value}{at}", self.name);
        }
    }
}

/// Names of Kubernetes have nothing in them that would have to be escaped.
fn labels(named: &[(&str, &str)]) -> String {
    let named: Vec<String> = named.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
    format!("{{{}}}", named.join(","))
}

/// What containers and their pods use: seconds of CPU, and bytes.
fn families(running: &[Running]) -> Vec<Family> {
    let mut of_containers = [
        Family::new(
            "container_cpu_usage_seconds_total",
            "Cumulative cpu time consumed by the container in core-seconds",
            "counter",
        ),
        Family::new("container_memory_working_set_bytes", "Current working set of the container in bytes", "gauge"),
    ];
    let mut pods: BTreeMap<(String, String), [(f64, i64); 2]> = BTreeMap::new();
    let mut starts =
        Family::new("container_start_time_seconds", "Start time of the container since unix epoch in seconds", "gauge");
    for Running { stats, since, .. } in running {
        let Some(attributes) = &stats.attributes else { continue };
        let label = |name: &str| attributes.labels.get(name).cloned().unwrap_or_default();
        let (container, namespace, pod) = (label(CONTAINER_NAME), label(POD_NAMESPACE), label(POD_NAME));
        let cpu = stats
            .cpu
            .as_ref()
            .map(|cpu| (cpu.usage_core_nano_seconds.map_or(0.0, |used| used.value as f64 / 1e9), cpu.timestamp));
        let memory = stats
            .memory
            .as_ref()
            .map(|memory| (memory.working_set_bytes.map_or(0.0, |used| used.value as f64), memory.timestamp));
        let named = labels(&[("container", &container), ("namespace", &namespace), ("pod", &pod)]);
        starts.samples.push((named.clone(), since.as_duration().as_secs_f64(), None));
        let of_pod = pods.entry((namespace.clone(), pod.clone())).or_default();
        for (at, measured) in [cpu, memory].into_iter().enumerate() {
            let Some((value, time)) = measured else { continue };
            of_containers[at].samples.push((named.clone(), value, Some(time / 1_000_000)));
            of_pod[at] = (of_pod[at].0 + value, of_pod[at].1.max(time));
        }
    }
    let mut of_pods = [
        Family::new(
            "pod_cpu_usage_seconds_total",
            "Cumulative cpu time consumed by the pod in core-seconds",
            "counter",
        ),
        Family::new("pod_memory_working_set_bytes", "Current working set of the pod in bytes", "gauge"),
    ];
    for ((namespace, pod), measured) in &pods {
        for (family, (value, time)) in of_pods.iter_mut().zip(measured) {
            family.samples.push((labels(&[("namespace", namespace), ("pod", pod)]), *value, Some(time / 1_000_000)));
        }
    }
    of_containers.into_iter().chain([starts]).chain(of_pods).collect()
}

fn answer(families: &[Family]) -> ([(HeaderName, &'static str); 1], String) {
    let mut text = String::new();
    families.iter().for_each(|family| family.write(&mut text));
    ([(header::CONTENT_TYPE, TEXT)], text)
}

/// `GET /metrics/resource`.
pub(super) async fn resource(State(shared): State<Shared>) -> impl IntoResponse {
    let (found, now) = (running(&shared.cri).await, jiff::Timestamp::now().as_millisecond());
    let failed = Family::new(
        "resource_scrape_error",
        "1 if there was an error while getting container metrics, 0 otherwise",
        "gauge",
    );
    let mut all = vec![
        Family::new(
            "node_cpu_usage_seconds_total",
            "Cumulative cpu time consumed by the node in core-seconds",
            "counter",
        )
        .of_node(busy(&read("/proc/stat")) as f64 / 1e9),
        Family::new("node_memory_working_set_bytes", "Current working set of the node in bytes", "gauge")
            .of_node(held(&read("/proc/meminfo")) as f64),
    ];
    // metrics-server passes over a node whose samples have no time.
    all.iter_mut().flat_map(|family| &mut family.samples).for_each(|(.., at)| *at = Some(now));
    all.push(failed.of_node(if found.is_err() { 1.0 } else { 0.0 }));
    all.extend(families(&found.unwrap_or_default()));
    answer(&all)
}

/// `GET /metrics/probes`. Source: kubelet `pkg/kubelet/prober/prober_manager.go`.
pub(super) async fn probes(State(shared): State<Shared>) -> impl IntoResponse {
    let help = "Cumulative number of a liveness, readiness or startup probe for a container by result.";
    let mut total = Family::new("prober_probe_total", help, "counter");
    for ((uid, namespace, pod, container, kind), counts) in shared.probed.all() {
        for (result, count) in ["failed", "successful"].into_iter().zip(counts).filter(|(_, count)| *count > 0) {
            let named = [
                ("container", container.as_str()),
                ("namespace", &namespace),
                ("pod", &pod),
                ("pod_uid", &uid),
                ("probe_type", kind.as_str()),
                ("result", result),
            ];
            total.samples.push((labels(&named), count as f64, None));
        }
    }
    answer(&[total])
}

/// How long the runtime took to bring pods up, as a summary without quantiles. Source: kubelet `metrics.go`.
fn of_runtime(spent: &Spent) -> Family {
    let help = "Duration in seconds of runtime operations. Broken down by operation type.";
    let mut family = Family::new("kubelet_runtime_operations_duration_seconds", help, "summary");
    for (operation, (count, time)) in spent {
        let named = labels(&[("operation_type", operation)]);
        family.samples.push((format!("_sum{named}"), time.as_secs_f64(), None));
        family.samples.push((format!("_count{named}"), *count as f64, None));
    }
    family
}

/// How full the volumes of claims are. Source: kubelet `pkg/kubelet/metrics/collectors/volume_stats.go`.
fn of_volumes(volumes: &[Measured]) -> Vec<Family> {
    type Read = fn(&Measured) -> Option<f64>;
    let measures: [(&str, &str, Read); 7] = [
        ("capacity_bytes", "Capacity in bytes of the volume", |one| Some(one.bytes.total as f64)),
        ("available_bytes", "Number of available bytes in the volume", |one| Some(one.bytes.available as f64)),
        ("used_bytes", "Number of used bytes in the volume", |one| Some(one.bytes.used as f64)),
        ("inodes", "Maximum number of inodes in the volume", |one| Some(one.inodes.total as f64)),
        ("inodes_free", "Number of free inodes in the volume", |one| Some(one.inodes.available as f64)),
        ("inodes_used", "Number of used inodes in the volume", |one| Some(one.inodes.used as f64)),
        ("health_status_abnormal", "1 if the volume is unhealthy, 0 otherwise", |one| {
            one.is_abnormal.map(|is_abnormal| f64::from(u8::from(is_abnormal)))
        }),
    ];
    // Several pods may have one claim.
    let by_claim: BTreeMap<(&str, &str), &Measured> =
        volumes.iter().map(|one| ((one.namespace.as_str(), one.claim.as_str()), one)).collect();
    let family = |(name, help, read): (&str, &'static str, Read)| {
        let mut family = Family::new(format!("kubelet_volume_stats_{name}"), help, "gauge");
        for ((namespace, claim), one) in &by_claim {
            let named = labels(&[("namespace", namespace), ("persistentvolumeclaim", claim)]);
            family.samples.extend(read(one).map(|value| (named, value, None)));
        }
        family
    };
    measures.into_iter().map(family).filter(|family| !family.samples.is_empty()).collect()
}

/// `GET /metrics`: the agent itself, and claims' volumes.
pub(super) async fn agent(State(shared): State<Shared>) -> Result<impl IntoResponse, Refusal> {
    let found = shared.cri.observe_all().await?;
    let running = found.values().filter(|found| found.pod.newest_sandbox().is_some_and(|sandbox| sandbox.ready));
    let mut containers = Family::new("kubelet_running_containers", "Number of containers currently running", "gauge");
    let mut states: BTreeMap<&str, f64> = BTreeMap::new();
    for container in found.values().flat_map(|found| &found.pod.containers) {
        use agent_core::runtime::ContainerState::{Created, Exited, Running, Unknown};
        let state = match container.state {
            Created => "created",
            Running => "running",
            Exited => "exited",
            Unknown => "unknown",
        };
        *states.entry(state).or_default() += 1.0;
    }
    containers.samples =
        states.into_iter().map(|(state, count)| (labels(&[("container_state", state)]), count, None)).collect();
    let resident = value(&read("/proc/self/status"), "VmRSS:") << 10;
    let mut all = vec![
        Family::new("kubelet_running_pods", "Number of pods that have a running pod sandbox", "gauge")
            .of_node(running.count() as f64),
        containers,
        Family::new("process_resident_memory_bytes", "Resident memory size in bytes.", "gauge")
            .of_node(resident as f64),
        Family::new("keelson_evented_relists_total", "Relists that a container event has brought forward", "counter")
            .of_node(shared.cri.evented_looks.load(Ordering::Relaxed) as f64),
    ];
    all.push(of_runtime(&shared.cri.spent()));
    all.extend(of_volumes(&shared.volumes().await));
    Ok(answer(&all))
}

#[cfg(test)]
mod tests {
    use k8s_cri::v1 as cri;

    use super::*;

    #[test]
    fn a_pod_uses_what_its_containers_do() {
        let stats = |name: &str, seconds: u64| {
            let labels = [(CONTAINER_NAME, name), (POD_NAMESPACE, "ns"), (POD_NAME, "p")];
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let used = Some(cri::UInt64Value { value: seconds * 1_000_000_000 });
            let stats = cri::ContainerStats {
                attributes: Some(cri::ContainerAttributes { labels, ..Default::default() }),
                cpu: Some(cri::CpuUsage { timestamp: 7_000_000, usage_core_nano_seconds: used, ..Default::default() }),
                ..Default::default()
            };
            Running { stats, since: Default::default(), pod_since: Default::default() }
        };
        let mut text = String::new();
        families(&[stats("a", 2), stats("b", 3)]).iter().for_each(|family| family.write(&mut text));
        assert!(
            text.contains("container_cpu_usage_seconds_total{container=\"a\",namespace=\"ns\",pod=\"p\"} 2 7\n"),
            "{text}"
        );
        assert!(text.contains("pod_cpu_usage_seconds_total{namespace=\"ns\",pod=\"p\"} 5 7\n"), "{text}");
    }
}
