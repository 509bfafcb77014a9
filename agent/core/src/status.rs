//! The pod status that is published, from what is known of the pod.
//!
//! Source: kubelet `kubelet_pods.go` `getPhase`, `status/generate.go`.

mod conditions;
mod last_state;
mod totals;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container as ContainerSpec, ContainerState as ApiState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus, ContainerUser, HostIP, LinuxContainerUser, Pod, PodIP, PodSpec, PodStatus,
    ResourceRequirements, VolumeMount, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub use self::conditions::{ConditionInputs, conditions};
pub use self::last_state::told;
use crate::machine::{Resizing, debugging};
use crate::resources::qos_class;
use crate::restart::{is_sidecar, restarts};
use crate::runtime::{Container, ContainerState, Sandbox, User};

const REJECTED: &str = "Pod was rejected: ";
/// Reason and message of a container that is stopped because all begin anew.
pub(crate) const RESTARTING_ALL: (&str, &str) =
    ("RestartingAllContainers", "The container is removed because RestartAllContainers in place");
const NEVER_STARTED: (&str, &str) =
    ("ContainerStatusUnknown", "The container could not be located when the pod was terminated");
/// What all containers of a pod may say of their ends together. Source: `MaxPodTerminationMessageLogLength`.
const MESSAGES_BYTES_MAX: usize = 12 << 10;

/// Whether a status says that its pod has ended for good.
pub fn is_final(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// The newest version of a pod's object that its agent knows: the one at hand, or the one that it `wrote` last, which the
/// watch may not have shown yet. Versions are numbers, later ones larger. Source: KEP-5504.
pub fn newest_version(pod: &Pod, wrote: Option<&str>) -> Option<String> {
    let versions = [pod.metadata.resource_version.as_deref(), wrote];
    versions.into_iter().flatten().max_by_key(|version| version.parse::<u64>().unwrap_or(0)).map(str::to_owned)
}

/// A waiting state: its one word and its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// One word, such as `CrashLoopBackOff`.
    pub reason: String,
    /// For a person; may be empty.
    pub message: String,
}

/// Why a pod was ended as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// One word, such as `DeadlineExceeded`.
    pub reason: String,
    /// For a person.
    pub message: String,
}

impl Ended {
    /// Of a pod whose node needs what it holds.
    pub fn evicted(message: String) -> Self {
        Self { reason: "Evicted".to_owned(), message }
    }

    /// Of a pod whose room a critical one needs.
    pub fn preempted() -> Self {
        Self { reason: "Preempting".to_owned(), message: "Preempted in order to admit critical pod".to_owned() }
    }

    /// Of a pod that the node doesn't take on.
    pub fn rejected(reason: &str, why: &str) -> Self {
        Self { reason: reason.to_owned(), message: format!("{REJECTED}{why}") }
    }

    /// Why the pod wasn't taken on, if it wasn't.
    pub fn rejection(&self) -> Option<&str> {
        self.message.strip_prefix(REJECTED)
    }

    /// Whether the node needed what the pod held.
    pub(crate) fn is_eviction(&self) -> bool {
        self.reason == "Evicted"
    }

    /// Whether it was the node that ended a pod which might have gone on.
    pub(crate) fn is_disruption(&self) -> bool {
        matches!(self.reason.as_str(), "Evicted" | "Preempting" | "Terminated")
    }
}

/// What statuses say of the node.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// One of each family that it has; the first is of its pods' first family.
    pub ips: Vec<String>,
    /// Such as `containerd` or `cri-o`.
    pub runtime: String,
    /// Whether that can make mounts read-only all the way down.
    pub has_recursive_mounts: bool,
}

impl Host {
    /// A node of one address, with Debian's containerd.
    pub fn at(ip: &str) -> Self {
        Self { ips: vec![ip.to_owned()], runtime: "containerd".to_owned(), has_recursive_mounts: false }
    }

    fn id(&self, container: &Container) -> Option<String> {
        (!container.id.is_empty()).then(|| format!("{}://{}", self.runtime, container.id))
    }
}

/// What goes on with a pod as a whole, beyond what its containers show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Course {
    /// Nothing.
    #[default]
    Usual,
    /// An init container has failed for good.
    InitFailed,
    /// All containers are being stopped, to begin anew.
    Restarting,
    /// They were, or one for another image, and not all have begun anew yet.
    Restarted,
    /// It is being deleted, and nothing of it can run any more.
    Down,
}

/// All that a status is made of.
#[derive(Debug)]
pub struct StatusInputs<'a> {
    /// The object.
    pub pod: &'a Pod,
    /// The time.
    pub now: Timestamp,
    /// The node.
    pub host: &'a Host,
    /// When this node took the pod on.
    pub start_time: Timestamp,
    /// The sandbox in use.
    pub sandbox: Option<&'a Sandbox>,
    /// What containers hold of the machine, by name.
    pub held: &'a BTreeMap<String, ResourceRequirements>,
    /// What the pod holds as a whole, if its spec says so.
    pub whole: Option<&'a ResourceRequirements>,
    /// How it stands with a change of that.
    pub resizing: Option<&'a Resizing>,
    /// Containers by name, newest first.
    pub history: &'a BTreeMap<String, Vec<Container>>,
    /// Why containers that don't run don't.
    pub waiting: &'a BTreeMap<String, Waiting>,
    /// Running containers whose readiness probe (if any) succeeds.
    pub ready: &'a BTreeSet<String>,
    /// Running containers whose startup probe (if any) has succeeded.
    pub started: &'a BTreeSet<String>,
    /// What goes on with it.
    pub course: Course,
    /// When all its containers last had to begin anew.
    pub round_ended_at: Option<Timestamp>,
    /// Why the pod was ended as a whole, if it was.
    pub ended: Option<&'a Ended>,
}

/// The status to publish.
pub fn pod_status(inputs: &StatusInputs<'_>) -> PodStatus {
    let unknown = PodSpec::default();
    let spec = inputs.pod.spec.as_ref().unwrap_or(&unknown);
    let least = PodStatus {
        reason: inputs.ended.map(|e| e.reason.clone()),
        message: inputs.ended.map(|e| e.message.clone()),
        start_time: Some(Time(inputs.start_time)),
        qos_class: Some(qos_class(spec).to_owned()),
        observed_generation: inputs.pod.metadata.generation,
        ..PodStatus::default()
    };
    if inputs.ended.is_some_and(|ended| ended.rejection().is_some()) {
        return PodStatus { phase: Some("Failed".to_owned()), ..least };
    }
    let all_main = |is_over| spec.containers.iter().map(move |one| container_status(inputs, one, false, is_over));
    let mut main: Vec<_> = all_main(inputs.course == Course::Down).collect();
    let phase = phase(inputs, spec, &main);
    let is_over = matches!(phase, "Succeeded" | "Failed");
    if is_over {
        main = all_main(true).collect();
    }
    let init =
        spec.init_containers.iter().flatten().map(|one| container_status(inputs, one, !is_sidecar(one), is_over));
    let init: Vec<_> = init.collect();
    let debugging = spec.ephemeral_containers.iter().flatten().map(|one| ContainerStatus {
        started: None,
        ready: false,
        ..container_status(inputs, &debugging::container(one), false, is_over)
    });
    let conditions = conditions::all(inputs, spec, phase, &init, &main);
    main.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let ips = inputs
        .sandbox
        .map(|sandbox| pod_ips(spec.host_network == Some(true), &inputs.host.ips, &sandbox.ips))
        .unwrap_or_default();
    let whole = inputs.whole.cloned().unwrap_or_else(|| totals::of(spec, inputs.held));
    PodStatus {
        phase: Some(phase.to_owned()),
        conditions: Some(conditions),
        host_ip: inputs.host.ips.first().cloned(),
        host_ips: Some(inputs.host.ips.iter().map(|ip| HostIP { ip: ip.clone() }).collect()),
        pod_ip: ips.first().cloned(),
        pod_ips: any(ips.into_iter().map(|ip| PodIP { ip }).collect()),
        init_container_statuses: any(init),
        container_statuses: Some(main),
        ephemeral_container_statuses: any(debugging.collect()),
        allocated_resources: whole.requests.clone(),
        resources: Some(whole),
        ..least
    }
}

fn exit_code(state: &Option<ApiState>) -> Option<i32> {
    Some(state.as_ref()?.terminated.as_ref()?.exit_code)
}

fn any<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|list| !list.is_empty())
}

/// The addresses of a pod that has a sandbox with `ips`: the node's, if it is on the node's network.
///
/// Runtimes tell IPv4 first; as with kubelet (`sortPodIPs`), the node's first address says which family is the cluster's first.
pub fn pod_ips(on_host: bool, host_ips: &[String], ips: &[String]) -> Vec<String> {
    if on_host {
        return host_ips.to_vec();
    }
    let is_v6 = |ip: &String| ip.contains(':');
    let first = host_ips.first().is_some_and(is_v6);
    let mut sorted = ips.to_vec();
    sorted.sort_by_key(|ip| is_v6(ip) != first);
    sorted
}

fn phase<'a>(inputs: &StatusInputs<'a>, spec: &PodSpec, main: &[ContainerStatus]) -> &'a str {
    if let Some(told) =
        inputs.pod.status.as_ref().filter(|status| is_final(status)).and_then(|status| status.phase.as_deref())
    {
        return told;
    }
    let codes: Vec<_> = main.iter().map(|one| exit_code(&one.state).or(exit_code(&one.last_state))).collect();
    let is = |one: &ContainerSpec, state| {
        inputs.history.get(&one.name).and_then(|all| all.first()).is_some_and(|newest| newest.state == state)
    };
    let runs = |one: &ContainerSpec| is(one, ContainerState::Running);
    let each = || spec.containers.iter().zip(&codes);
    let outcome = if codes.iter().all(|code| *code == Some(0)) { "Succeeded" } else { "Failed" };
    let any_runs = spec.init_containers.iter().flatten().chain(&spec.containers).any(runs);
    let has_failed = inputs.ended.is_some() || inputs.course == Course::InitFailed;
    match inputs.course {
        // Not before: whoever hears of it gives the pod's volumes and its name to another. Source: kubelet `mergePodStatus`.
        _ if has_failed && !any_runs => "Failed",
        Course::Down => outcome,
        _ if each().any(|(one, code)| code.is_none() && !runs(one)) => "Pending",
        Course::InitFailed | Course::Restarting | Course::Restarted => "Running",
        // What a sidecar holds is free for others only when it has ended too.
        Course::Usual if any_runs || spec.containers.iter().any(|one| is(one, ContainerState::Created)) => "Running",
        Course::Usual if each().any(|(one, code)| code.is_some_and(|code| restarts(spec, one, code))) => "Running",
        Course::Usual => outcome,
    }
}

/// A container's lives, newest first. One counts once it has started, its hook included, or has failed to.
fn lives<'a>(inputs: &StatusInputs<'a>, spec: &ContainerSpec) -> &'a [Container] {
    let all = inputs.history.get(&spec.name).map_or(&[][..], Vec::as_slice);
    let [newest, before @ ..] = all else { return all };
    let last_told = told(inputs.pod, &spec.name).filter(|told| told.container_id.is_some());
    let is_told = inputs.waiting.contains_key(&spec.name)
        || last_told.is_some_and(|told| i64::from(told.restart_count) >= i64::from(newest.attempt));
    // Any other end would be taken for the last.
    let restarted = |last: &Container| inputs.pod.spec.as_ref().is_some_and(|pod| restarts(pod, spec, last.exit_code));
    let is_usual = before.first().map_or(newest.attempt == 0, restarted);
    if newest.state == ContainerState::Created && is_usual && !is_told { before } else { all }
}

/// Whether a container could have been started: no init container before it was still to succeed. Source: `hasPodInitialized`.
fn had_its_turn(inputs: &StatusInputs<'_>, spec: &ContainerSpec) -> bool {
    let first = inputs.pod.spec.iter().flat_map(|pod| pod.init_containers.iter().flatten());
    first.take_while(|one| one.name != spec.name).all(|one| {
        let newest = inputs.history.get(&one.name).and_then(|all| all.first());
        newest.is_some_and(
            |life| if is_sidecar(one) { life.started_at.is_some() } else { ended(life) && life.exit_code == 0 },
        )
    })
}

/// `runs_first`: it is ready when it has succeeded, not while it runs. `is_over`: the pod has ended.
fn container_status(
    inputs: &StatusInputs<'_>,
    spec: &ContainerSpec,
    runs_first: bool,
    is_over: bool,
) -> ContainerStatus {
    let history = lives(inputs, spec);
    let newest = history.first();
    let has_init = inputs.pod.spec.iter().any(|pod| pod.init_containers.iter().any(|all| !all.is_empty()));
    let former = |container: &Container| match inputs.round_ended_at {
        Some(at) if container.created_at <= at => unseen_end(RESTARTING_ALL, inputs.host.id(container)),
        _ => terminated(inputs, container),
    };
    let mut last_state = match history {
        [only] => last_state::as_told(inputs.pod, only),
        _ => history.get(1).filter(|c| ended(c)).map(former),
    };
    let state = match (newest, inputs.waiting.get(&spec.name)) {
        (Some(c), _) if c.state == ContainerState::Running => ApiState {
            running: Some(ContainerStateRunning { started_at: c.started_at.map(Time) }),
            ..ApiState::default()
        },
        (Some(c), Some(why)) if ended(c) => {
            last_state = Some(former(c));
            waiting_state(&why.reason, &why.message)
        }
        (Some(c), None) if ended(c) && last_state::waits_in_vain(inputs, c, is_over) => {
            last_state = Some(former(c));
            unseen_end(NEVER_STARTED, None)
        }
        (Some(c), None) if ended(c) => {
            // Kubelet keeps one record of a container's ends, which is this one.
            last_state = last_state.filter(|_| !runs_first && !is_over);
            terminated(inputs, c)
        }
        (_, Some(why)) => waiting_state(&why.reason, &why.message),
        _ if is_over && had_its_turn(inputs, spec) => unseen_end(NEVER_STARTED, None),
        _ => waiting_state(if has_init { "PodInitializing" } else { "ContainerCreating" }, ""),
    };
    let held = newest.and_then(|_| inputs.held.get(&spec.name));
    ContainerStatus {
        name: spec.name.clone(),
        image: newest
            .map(|c| c.image_name.clone())
            .filter(|name| !name.is_empty())
            .or(spec.image.clone())
            .unwrap_or_default(),
        image_id: newest.map(|c| c.image_ref.clone()).unwrap_or_default(),
        container_id: newest.and_then(|c| inputs.host.id(c)),
        restart_count: newest.map_or(0, |c| i32::try_from(c.attempt).unwrap_or(i32::MAX)),
        ready: if runs_first {
            state.terminated.as_ref().is_some_and(|t| t.exit_code == 0)
        } else {
            inputs.ready.contains(&spec.name)
        },
        started: Some(inputs.started.contains(&spec.name)),
        state: Some(state),
        last_state: Some(last_state.unwrap_or_default()),
        allocated_resources: held.and_then(|held| held.requests.clone()),
        resources: held.cloned(),
        user: newest.and_then(|c| c.user.as_ref()).map(user),
        volume_mounts: any(spec.volume_mounts.iter().flatten().map(|one| mount_status(inputs.host, one)).collect()),
        ..ContainerStatus::default()
    }
}

fn user(User { uid, gid, groups }: &User) -> ContainerUser {
    ContainerUser { linux: Some(LinuxContainerUser { uid: *uid, gid: *gid, supplemental_groups: any(groups.clone()) }) }
}

fn mount_status(host: &Host, mount: &VolumeMount) -> VolumeMountStatus {
    let read_only = mount.read_only.filter(|is_so| *is_so);
    let is_recursive =
        host.has_recursive_mounts && matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
    VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only,
        recursive_read_only: read_only.map(|_| if is_recursive { "Enabled" } else { "Disabled" }.to_owned()),
        ..VolumeMountStatus::default()
    }
}

/// An end that is the node's doing, whatever the runtime says of it.
fn unseen_end((reason, message): (&str, &str), container_id: Option<String>) -> ApiState {
    let end = ContainerStateTerminated {
        container_id,
        exit_code: 137,
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        ..ContainerStateTerminated::default()
    };
    ApiState { terminated: Some(end), ..ApiState::default() }
}

/// Whether the container's process is over.
pub(crate) fn ended(container: &Container) -> bool {
    matches!(container.state, ContainerState::Exited | ContainerState::Unknown)
}

fn waiting_state(reason: &str, message: &str) -> ApiState {
    ApiState {
        waiting: Some(ContainerStateWaiting {
            reason: Some(reason.to_owned()),
            message: (!message.is_empty()).then(|| message.to_owned()),
        }),
        ..ApiState::default()
    }
}

fn terminated(inputs: &StatusInputs<'_>, container: &Container) -> ApiState {
    let count = |spec: &PodSpec| spec.containers.len() + spec.init_containers.as_ref().map_or(0, Vec::len);
    let share = MESSAGES_BYTES_MAX / inputs.pod.spec.as_ref().map_or(1, count).max(1);
    let message = &container.message[..container.message.floor_char_boundary(share)];
    let default_reason = if container.exit_code == 0 { "Completed" } else { "Error" };
    let reason = if container.reason.is_empty() { default_reason } else { &container.reason };
    ApiState {
        terminated: Some(ContainerStateTerminated {
            container_id: inputs.host.id(container),
            exit_code: container.exit_code,
            reason: Some(reason.to_owned()),
            message: (!message.is_empty()).then(|| message.to_owned()),
            // As kubelet: a start that failed was in 1970.
            started_at: container.started_at.or(container.finished_at.map(|_| Timestamp::UNIX_EPOCH)).map(Time),
            finished_at: container.finished_at.map(Time),
            signal: None,
        }),
        ..ApiState::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_is_the_largest_number() {
        let of = |version: &str, wrote: Option<&str>| {
            let mut pod = Pod::default();
            pod.metadata.resource_version = Some(version.to_owned());
            newest_version(&pod, wrote)
        };
        assert_eq!(of("9", Some("10")).as_deref(), Some("10"), "the watch is behind");
        assert_eq!(of("11", Some("10")).as_deref(), Some("11"), "others wrote since");
        assert_eq!(of("11", None).as_deref(), Some("11"));
        assert_eq!(newest_version(&Pod::default(), None), None);
    }
}
