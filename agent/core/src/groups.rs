//! What the kernel is told of a pod as a whole, and of all pods of a node together: the groups (cgroups) that those of
//! containers are in.
//!
//! Source: kubelet `pkg/kubelet/cm/helpers_linux.go` (`ResourceConfigForPod`), KEP-2837; Linux `cgroup-v1`, `cgroup-v2`.

use k8s_openapi::api::core::v1::{Container, PodSpec};

use crate::amounts::Amounts;
use crate::resources::{
    CPU_PERIOD_MICROSECONDS, cpu_quota, cpu_shares, limit, overhead, pod_level, qos_class, request,
};
use crate::restart::is_sidecar;

/// What a group may have of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// Weight beside its neighbours.
    pub cpu_shares: i64,
    /// Microseconds of CPU in each period; `None`: as many as there are.
    pub cpu_quota: Option<i64>,
    /// Bytes of memory.
    pub memory: Option<i64>,
    /// Processes and threads.
    pub processes: Option<i64>,
}

/// What containers have together at the most: init containers run one after the other, before the rest.
pub fn together(spec: &PodSpec, amount: impl Fn(&Container) -> i64) -> i64 {
    let (mut sidecars, mut first) = (0_i64, 0_i64);
    for init in spec.init_containers.iter().flatten() {
        let own = amount(init);
        first = first.max(sidecars.saturating_add(own));
        sidecars = sidecars.saturating_add(if is_sidecar(init) { own } else { 0 });
    }
    spec.containers.iter().map(amount).fold(sidecars, i64::saturating_add).max(first)
}

/// What a pod asks for as a whole.
pub fn request_of(spec: &PodSpec, name: &str) -> i64 {
    let whole = pod_level(spec).and_then(|whole| request(&whole, name));
    whole.unwrap_or_else(|| together(spec, |one| request(one, name).unwrap_or(0))).saturating_add(overhead(spec, name))
}

/// The limit of a pod; `None` if one of its containers has none.
fn limit_of(spec: &PodSpec, name: &str) -> Option<i64> {
    if let Some(whole) = pod_level(spec).and_then(|whole| limit(&whole, name)).filter(|limit| *limit > 0) {
        return Some(whole);
    }
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let is_bounded = all.all(|one| limit(one, name).is_some_and(|limit| limit > 0));
    is_bounded.then(|| together(spec, |one| limit(one, name).unwrap_or(0)))
}

impl Share {
    /// A pod's, which may have so many processes.
    pub fn of_pod(spec: &PodSpec, processes: Option<i64>) -> Self {
        let asked = if qos_class(spec) == "BestEffort" { 0 } else { request_of(spec, "cpu") };
        let [cpu, memory] =
            ["cpu", "memory"].map(|name| Some(limit_of(spec, name)?.saturating_add(overhead(spec, name))));
        Self { cpu_shares: cpu_shares(asked), cpu_quota: cpu.map(cpu_quota), memory, processes }
    }

    /// That of all pods, which have so much of the machine.
    pub fn of_all(amounts: Amounts) -> Self {
        let memory = Some(amounts.memory).filter(|bytes| *bytes > 0);
        Self { cpu_shares: cpu_shares(amounts.milli_cpus), cpu_quota: None, memory, processes: None }
    }

    /// Controllers, their files and what is written there, where each has a tree of its own (version 1).
    pub fn apart(&self) -> Vec<(&'static str, &'static str, String)> {
        let or = |value: Option<i64>, none: &str| value.map_or_else(|| none.to_owned(), |value| value.to_string());
        vec![
            ("cpu", "cpu.shares", self.cpu_shares.to_string()),
            ("cpu", "cpu.cfs_period_us", CPU_PERIOD_MICROSECONDS.to_string()),
            ("cpu", "cpu.cfs_quota_us", or(self.cpu_quota, "-1")),
            ("memory", "memory.limit_in_bytes", or(self.memory, "-1")),
            ("pids", "pids.max", or(self.processes, "max")),
        ]
    }

    /// 2 to 262144 become 1 to 10000, as runc translates them.
    fn weight(&self) -> i64 {
        1 + (self.cpu_shares.clamp(2, 262_144) - 2) * 9999 / 262_142
    }

    /// The same as properties of a slice. Source: systemd.resource-control(5).
    pub fn of_slice(&self) -> [String; 4] {
        let or = |value: Option<i64>| value.map_or_else(|| "infinity".to_owned(), |value| value.to_string());
        let percent =
            |quota: i64| format!("{}%", quota.unsigned_abs().div_ceil(CPU_PERIOD_MICROSECONDS.unsigned_abs() / 100));
        [
            format!("CPUWeight={}", self.weight()),
            format!("CPUQuota={}", self.cpu_quota.map(percent).unwrap_or_default()),
            format!("MemoryMax={}", or(self.memory)),
            format!("TasksMax={}", or(self.processes)),
        ]
    }

    /// The same where all have one tree (version 2).
    pub fn unified(&self) -> Vec<(&'static str, &'static str, String)> {
        let or = |value: Option<i64>| value.map_or_else(|| "max".to_owned(), |value| value.to_string());
        vec![
            ("cpu", "cpu.weight", self.weight().to_string()),
            ("cpu", "cpu.max", format!("{} {CPU_PERIOD_MICROSECONDS}", or(self.cpu_quota))),
            ("memory", "memory.max", or(self.memory)),
            ("pids", "pids.max", or(self.processes)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn share(spec: Value) -> Share {
        Share::of_pod(&serde_json::from_value(spec).expect("a spec"), None)
    }

    #[test]
    fn a_pod_has_what_its_containers_have_together() {
        let one =
            |cpu: &str, memory: &str| json!({"name": "c", "resources": {"limits": {"cpu": cpu, "memory": memory}}});
        let both = share(json!({"containers": [one("500m", "64Mi"), one("250m", "32Mi")]}));
        assert_eq!(both, Share { cpu_shares: 768, cpu_quota: Some(75_000), memory: Some(96 << 20), processes: None });
        let first = share(json!({"initContainers": [one("1", "16Mi")], "containers": [one("500m", "64Mi")]}));
        assert_eq!((first.cpu_quota, first.memory), (Some(100_000), Some(64 << 20)));
        let free = share(json!({"containers": [one("500m", "64Mi"), {"name": "d"}]}));
        assert_eq!((free.cpu_quota, free.memory), (None, None), "one of them has no bound");
    }

    #[test]
    fn a_pod_may_be_bounded_as_a_whole() {
        let spec = json!({"resources": {"requests": {"cpu": "1"}, "limits": {"memory": "64Mi"}}, "containers": [{"name": "c"}]});
        assert_eq!(share(spec), Share { cpu_shares: 1024, cpu_quota: None, memory: Some(64 << 20), processes: None });
    }

    #[test]
    fn each_version_of_the_kernels_groups_is_told_in_its_words() {
        let share = Share { cpu_shares: 1024, cpu_quota: Some(50_000), memory: None, processes: Some(100) };
        let words = |all: Vec<(&str, &str, String)>| {
            all.into_iter().map(|(_, file, value)| format!("{file}={value}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            words(share.apart()),
            "cpu.shares=1024 cpu.cfs_period_us=100000 cpu.cfs_quota_us=50000 memory.limit_in_bytes=-1 pids.max=100"
        );
        assert_eq!(words(share.unified()), "cpu.weight=39 cpu.max=50000 100000 memory.max=max pids.max=100");
    }

    #[test]
    fn a_runtimes_overhead_is_the_pods_too() {
        let limits = serde_json::json!({"resources": {"limits": {"cpu": "255m", "memory": "1000"}}});
        let spec = serde_json::json!({"overhead": {"cpu": "250m", "memory": "24"}, "containers": [limits]});
        let share = Share::of_pod(&serde_json::from_value(spec).expect("a spec"), None);
        assert_eq!(share.of_slice(), ["CPUWeight=20", "CPUQuota=51%", "MemoryMax=1024", "TasksMax=infinity"]);
    }
}
