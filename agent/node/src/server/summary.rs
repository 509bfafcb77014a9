//! `/stats/summary`: what the node and its containers use.
//!
//! Times are sums since the start; who asks twice knows the rate. Source: kubelet `pkg/apis/stats/v1alpha1`. Absences: swap, the
//! runtime's own use, and what only a sampler could tell.

mod disks;
mod networks;

use std::collections::BTreeMap;

use agent_core::runtime::ContainerState;
use axum::extract::{RawQuery, State};
use axum::http::header;
use axum::response::IntoResponse;
use jiff::Timestamp;
use k8s_cri::v1 as cri;
use serde_json::{Value, json};

use super::{Refusal, Shared};
use crate::cri::{CONTAINER_NAME, Cri, CriError, POD_NAME, POD_NAMESPACE, POD_UID};

/// What is told of each pod, by its UID.
type Pods = BTreeMap<String, Value>;

/// Nanoseconds of a tick, in which Linux tells CPU times on every architecture.
const TICK_NS: u64 = 10_000_000;

fn time(nanoseconds: i64) -> String {
    Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default().to_string()
}

/// Nanoseconds that all cores were busy, by the first line of `/proc/stat`.
pub(super) fn busy(stat: &str) -> u64 {
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).map(|tick| tick.parse().unwrap_or(0)).collect();
    // The fourth and fifth are idle, and waiting for disks.
    let busy: u64 = ticks.iter().enumerate().filter(|(at, _)| !matches!(at, 3 | 4)).map(|(_, ticks)| ticks).sum();
    busy * TICK_NS
}

/// Bytes that can't be had without taking them from somebody, by `/proc/meminfo`.
pub(super) fn held(meminfo: &str) -> u64 {
    value(meminfo, "MemTotal:").saturating_sub(value(meminfo, "MemAvailable:")) << 10
}

/// The number that follows a name in a file of `/proc`; 0 if there is none.
pub(super) fn value(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The figures that the runtime tells, at their time.
fn figures(nanoseconds: i64, named: &[(&str, Option<cri::UInt64Value>)]) -> Value {
    let known = named.iter().filter_map(|(name, figure)| Some((*name, json!((*figure)?.value))));
    known.chain([("time", time(nanoseconds).into())]).collect()
}

fn container(stats: &cri::ContainerStats, name: &str, since: Timestamp) -> Value {
    let mut told = json!({"name": name, "startTime": since.to_string()});
    if let Some(cpu) = &stats.cpu {
        let named = [("usageCoreNanoSeconds", cpu.usage_core_nano_seconds), ("usageNanoCores", cpu.usage_nano_cores)];
        told["cpu"] = figures(cpu.timestamp, &named);
    }
    if let Some(it) = &stats.memory {
        let named = [
            ("workingSetBytes", it.working_set_bytes),
            ("availableBytes", it.available_bytes),
            ("usageBytes", it.usage_bytes),
            ("rssBytes", it.rss_bytes),
            ("pageFaults", it.page_faults),
            ("majorPageFaults", it.major_page_faults),
        ];
        told["memory"] = figures(it.timestamp, &named);
    }
    if let Some(it) = &stats.writable_layer {
        told["rootfs"] = figures(it.timestamp, &[("usedBytes", it.used_bytes), ("inodesUsed", it.inodes_used)]);
    }
    told
}

/// What containers have together of one of their parts.
fn sums(containers: &[Value], part: &str, now: &str) -> Value {
    let mut sums = BTreeMap::<&str, u64>::new();
    for (name, figure) in containers.iter().filter_map(|one| one[part].as_object()).flatten() {
        if let Some(figure) = figure.as_u64().filter(|_| name != "availableBytes") {
            sums.entry(name).and_modify(|sum| *sum = sum.saturating_add(figure)).or_insert(figure);
        }
    }
    sums.into_iter().map(|(name, sum)| (name, json!(sum))).chain([("time", now.into())]).collect()
}

/// `ours`: what all pods' containers use.
fn node(shared: &Shared, ours: &[Value], now: &str) -> Value {
    let (stat, meminfo) = (read("/proc/stat"), read("/proc/meminfo"));
    let started = time(i64::try_from(value(&stat, "btime")).unwrap_or(0).saturating_mul(1_000_000_000));
    let memory = json!({"time": now, "workingSetBytes": held(&meminfo), "availableBytes": value(&meminfo, "MemAvailable:") << 10});
    let [cpu, held] = ["cpu", "memory"].map(|part| sums(ours, part, now));
    let pods = json!({"name": "pods", "startTime": started, "cpu": cpu, "memory": held});
    json!({"nodeName": shared.node, "startTime": started, "memory": memory, "systemContainers": [agent(&stat, now), pods],
        "cpu": {"time": now, "usageCoreNanoSeconds": busy(&stat)}})
}

/// This process, by kubelet's name. Source: proc_pid_stat(5).
fn agent(stat: &str, now: &str) -> Value {
    let own = read("/proc/self/stat");
    // Its name, the second field, may have blanks.
    let fields: Vec<&str> = own.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let spent = |field: usize| fields.get(field - 3).and_then(|ticks| ticks.parse().ok()).unwrap_or(0_u64) * TICK_NS;
    let started = i64::try_from(value(stat, "btime") * 1_000_000_000 + spent(22)).unwrap_or(0);
    let resident = value(&read("/proc/self/status"), "VmRSS:") << 10;
    json!({"name": "kubelet", "startTime": time(started), "cpu": {"time": now, "usageCoreNanoSeconds": spent(14) + spent(15)},
        "memory": {"time": now, "workingSetBytes": resident, "rssBytes": resident}})
}

/// What a container uses, and when it and its pod's sandbox began.
pub(super) struct Running {
    pub(super) stats: cri::ContainerStats,
    pub(super) since: Timestamp,
    pub(super) pod_since: Timestamp,
}

/// Those that run: the runtime tells of former lives too, under the same names.
pub(super) async fn running(cri: &Cri) -> Result<Vec<Running>, CriError> {
    let listed = cri.runtime().list_container_stats(cri::ListContainerStatsRequest::default()).await?;
    let pods = cri.observe(None).await?;
    let running = |stats: cri::ContainerStats| {
        let own = stats.attributes.as_ref()?;
        let pod = &pods.get(own.labels.get(POD_UID)?)?.pod;
        let life = pod.containers.iter().find(|one| one.id == own.id && one.state == ContainerState::Running)?;
        Some(Running { since: life.started_at?, pod_since: pod.newest_sandbox()?.created_at, stats })
    };
    Ok(listed.into_inner().stats.into_iter().filter_map(running).collect())
}

/// `GET /stats/summary`.
pub(super) async fn serve(
    State(shared): State<Shared>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse, Refusal> {
    let mut pods: BTreeMap<([String; 3], Timestamp), Vec<Value>> = BTreeMap::new();
    for Running { stats, since, pod_since } in &running(&shared.cri).await? {
        let Some(attributes) = &stats.attributes else { continue };
        let label = |name: &str| attributes.labels.get(name).cloned().unwrap_or_default();
        let pod = [POD_NAMESPACE, POD_NAME, POD_UID].map(label);
        pods.entry((pod, *pod_since)).or_default().push(container(stats, &label(CONTAINER_NAME), *since));
    }
    let (now, containers) = (Timestamp::now().to_string(), pods.values().flatten().cloned().collect::<Vec<_>>());
    let mut node = node(&shared, &containers, &now);
    let pod = |(([namespace, name, uid], since), containers): (([String; 3], Timestamp), Vec<Value>)| {
        let [cpu, memory] = ["cpu", "memory"].map(|part| sums(&containers, part, &now));
        let told = json!({"podRef": {"name": name, "namespace": namespace, "uid": uid}, "startTime": since.to_string(),
            "containers": containers, "cpu": cpu, "memory": memory});
        (uid, told)
    };
    let mut pods: Pods = pods.into_iter().map(pod).collect();
    // Who scales or shows pods wants to know no more.
    if !query.is_some_and(|query| query.contains("only_cpu_and_memory=true")) {
        let processes = crate::pressure::all_processes();
        node["rlimit"] = json!(
            processes.map(|it| json!({"time": now, "maxpid": it.capacity, "curproc": it.capacity - it.available}))
        );
        networks::add(&shared.cri, &mut node, &mut pods, &now).await;
        disks::add(&shared, &mut node, &mut pods, &now).await;
    }
    let summary = json!({"node": node, "pods": Vec::from_iter(pods.into_values())}).to_string();
    Ok(([(header::CONTENT_TYPE, "application/json")], summary))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_tells_what_is_in_use() {
        assert_eq!(busy("cpu  100 0 50 9000 700 0 10 5 0 0\ncpu0 1 2"), 165 * TICK_NS);
        assert_eq!(held("MemTotal:  1000 kB\nMemFree: 10 kB\nMemAvailable:  600 kB\n"), 400 << 10);
        assert_eq!((busy(""), held("")), (0, 0));
    }
}
