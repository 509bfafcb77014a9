//! From a pod's spec to what CRI is told: pure but for the folders it names.
//!
//! Source: kubelet `kuberuntime_sandbox.go`, `kuberuntime_container.go`, `security_context.go`.

mod security;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use agent_core::admission::{host_ports, sysctl_name};
use agent_core::amounts::Amounts;
use agent_core::dns::Resolver;
use agent_core::env::expand;
use agent_core::groups::{Share, together};
use agent_core::huge_pages::HugePages;
use agent_core::machine::follows_api;
use agent_core::resources;
use agent_core::status::Host;
use agent_core::users::Range;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod, PodSpec, ResourceRequirements, VolumeDevice};

use crate::cri::{CONTAINER_NAME, IMAGE, MESSAGE_FILE, MESSAGE_POLICY, POD_NAME, POD_NAMESPACE, POD_UID, RESOURCES};
use crate::devices::Equipment;
use crate::features::mapping;
use crate::groups::{Driver, Kernel};
use crate::volumes::mounts::resolved;
use crate::volumes::{VolumePaths, is_left_to_runtime, is_read_only};

/// What a node gives to all its pods.
#[derive(Debug, Clone)]
pub(crate) struct NodeFacts {
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) data_dir: PathBuf,
    /// The cluster's name servers, if it has any, and its domain.
    pub(crate) dns_servers: Vec<String>,
    pub(crate) cluster_domain: String,
    /// The file that says whom the node asks.
    pub(crate) resolv_conf: PathBuf,
    /// The folder of files that hold pods.
    pub(crate) manifests: Option<PathBuf>,
    /// Where their logs are, unless in the data folder.
    pub(crate) pod_logs: Option<PathBuf>,
    pub(crate) memory_bytes: i64,
    /// What pods may have.
    pub(crate) allocatable: Amounts,
    pub(crate) huge_pages: Vec<HugePages>,
    /// Processes and threads that one may have; `None`: as many as the machine can.
    pub(crate) processes_max: Option<i64>,
    pub(crate) unsafe_sysctls: Vec<String>,
    pub(crate) group_driver: Driver,
    pub(crate) kernel: Kernel,
    pub(crate) has_apparmor: bool,
    /// Whether the runtime mounts images when a container names them.
    pub(crate) mounts_images: bool,
    /// Whether it can leave out the groups that an image gives its user.
    pub(crate) has_strict_groups: bool,
    /// Whether containers may have processors to themselves.
    pub(crate) has_own_cpus: bool,
}

impl NodeFacts {
    /// Whether a container has processors to itself. It has no quota then, which could only stall it.
    pub(crate) fn gives_own_cpus(&self, pod: &Pod, container: &Container) -> bool {
        self.has_own_cpus && agent_core::cpus::wanted(pod, container) > 0
    }
}

/// Folder of a pod's logs.
pub(crate) fn log_dir(data_dir: &Path, namespace: &str, name: &str, uid: &str) -> PathBuf {
    data_dir.join("logs").join(format!("{namespace}_{name}_{uid}"))
}

/// A container's log, below its pod's folder.
pub(crate) fn log_file(container: &str, attempt: u32) -> PathBuf {
    Path::new(container).join(format!("{attempt}.log"))
}

/// Where a container's termination message is written, on the node.
pub(crate) fn message_file(data_dir: &Path, uid: &str, container: &str, attempt: u32) -> PathBuf {
    messages_dir(data_dir, uid).join(container).join(attempt.to_string())
}

/// Where a pod's termination messages are.
pub(crate) fn messages_dir(data_dir: &Path, uid: &str) -> PathBuf {
    crate::volumes::pod_dir(data_dir, uid).join("containers")
}

/// What a pod's containers have as `/etc/hosts`.
pub(crate) fn hosts_file(data_dir: &Path, uid: &str) -> PathBuf {
    crate::volumes::pod_dir(data_dir, uid).join("etc-hosts")
}

fn name_of(pod: &Pod) -> (&str, &str, &str) {
    let meta = &pod.metadata;
    (
        meta.namespace.as_deref().unwrap_or_default(),
        meta.name.as_deref().unwrap_or_default(),
        meta.uid.as_deref().unwrap_or_default(),
    )
}

pub(crate) fn host_network(spec: &PodSpec) -> bool {
    spec.host_network == Some(true)
}

/// What a sandbox is made with beyond the pod's spec.
pub(crate) struct Place {
    /// Its number.
    pub(crate) attempt: u32,
    /// What `hostname` says in it.
    pub(crate) host_name: String,
    /// What its `resolv.conf` says.
    pub(crate) resolver: Resolver,
    /// The users that are its own; `None`: the node's.
    pub(crate) users: Option<Range>,
}

/// Of a pod's labels and annotations, as far as its sandbox gets them. A runtime lists all sandboxes in one message of 16 MiB at
/// most, and without that list nothing is seen of any pod.
const LABELS_BYTES_MAX: usize = 8 << 10;
const ANNOTATIONS_BYTES_MAX: usize = 32 << 10;
/// The same of a container's image and resources, which it is annotated with.
const NOTES_BYTES_MAX: usize = 8 << 10;
/// What protobuf puts around an entry of a map.
const ENTRY_BYTES: usize = 8;

/// As many entries as fit, the smallest first: what runtimes and networks go by is small.
fn smallest(all: Option<&BTreeMap<String, String>>, bytes_max: usize) -> HashMap<String, String> {
    let bytes = |(key, value): &(&String, &String)| key.len() + value.len() + ENTRY_BYTES;
    let mut all: Vec<_> = all.into_iter().flatten().collect();
    all.sort_by_key(bytes);
    let mut taken = 0;
    let fitting = all.into_iter().take_while(|entry| {
        taken += bytes(entry);
        taken <= bytes_max
    });
    fitting.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// A pod's sandbox.
pub(crate) fn sandbox(pod: &Pod, place: Place, node: &NodeFacts) -> cri::PodSandboxConfig {
    let (namespace, name, uid) = name_of(pod);
    let default = PodSpec::default();
    let spec = pod.spec.as_ref().unwrap_or(&default);
    let mut labels = smallest(pod.metadata.labels.as_ref(), LABELS_BYTES_MAX);
    for (key, value) in [(POD_NAME, name), (POD_NAMESPACE, namespace), (POD_UID, uid)] {
        labels.insert(key.to_owned(), value.to_owned());
    }
    cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: name.to_owned(),
            uid: uid.to_owned(),
            namespace: namespace.to_owned(),
            attempt: place.attempt,
        }),
        hostname: place.host_name,
        log_directory: log_dir(&node.data_dir, namespace, name, uid).display().to_string(),
        dns_config: Some(cri::DnsConfig {
            servers: place.resolver.servers,
            searches: place.resolver.searches,
            options: place.resolver.options,
        }),
        port_mappings: ports(spec),
        labels,
        annotations: smallest(pod.metadata.annotations.as_ref(), ANNOTATIONS_BYTES_MAX),
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent: node.group_driver.of_pod(uid),
            security_context: Some(security::of_sandbox(spec, place.users)),
            sysctls: sysctls(spec),
            // A runtime whose sandboxes are virtual machines makes them so large.
            resources: Some(size(&PodSpec { overhead: None, ..spec.clone() })),
            overhead: spec.overhead.as_ref().map(|_| overhead(spec)),
        }),
        ..Default::default()
    }
}

/// The limits that are named, together: one that has none counts as nothing. Source: kubelet `calculateSandboxResources`.
fn size(spec: &PodSpec) -> cri::LinuxContainerResources {
    let Share { cpu_shares, cpu_quota, memory, .. } = Share::of_pod(spec, None);
    let named = |name| together(spec, |one| resources::limit(one, name).unwrap_or(0));
    let quota = || Some(named("cpu")).filter(|millicores| *millicores > 0).map(resources::cpu_quota);
    cri::LinuxContainerResources {
        cpu_period: resources::CPU_PERIOD_MICROSECONDS,
        cpu_quota: cpu_quota.or_else(quota).unwrap_or(0),
        cpu_shares,
        memory_limit_in_bytes: memory.unwrap_or_else(|| named("memory")),
        ..Default::default()
    }
}

fn overhead(spec: &PodSpec) -> cri::LinuxContainerResources {
    let resources = Some(ResourceRequirements { limits: spec.overhead.clone(), ..Default::default() });
    size(&PodSpec { containers: vec![Container { resources, ..Container::default() }], ..PodSpec::default() })
}

fn sysctls(spec: &PodSpec) -> HashMap<String, String> {
    let asked = spec.security_context.iter().flat_map(|c| c.sysctls.iter().flatten());
    asked.map(|s| (sysctl_name(&s.name), s.value.clone())).collect()
}

/// The ports of the node that lead to the pod's.
fn ports(spec: &PodSpec) -> Vec<cri::PortMapping> {
    let mapping = |port: &ContainerPort| cri::PortMapping {
        protocol: match port.protocol.as_deref() {
            Some("UDP") => cri::Protocol::Udp as i32,
            Some("SCTP") => cri::Protocol::Sctp as i32,
            _ => cri::Protocol::Tcp as i32,
        },
        container_port: port.container_port,
        host_port: port.host_port.unwrap_or(0),
        host_ip: port.host_ip.clone().unwrap_or_default(),
    };
    // On the node's own network they are the same.
    host_ports(spec).filter(|_| !host_network(spec)).map(mapping).collect()
}

/// Who an image runs as, unless its container says.
pub(crate) enum ImageUser {
    Number(i64),
    /// Only the image's own files tell which number that is.
    Name(String),
}

/// What a container is made with beyond its spec.
pub(crate) struct Made<'a> {
    pub(crate) attempt: u32,
    /// The image's id in the runtime.
    pub(crate) image_id: &'a str,
    pub(crate) image_user: &'a ImageUser,
    pub(crate) env: &'a BTreeMap<String, String>,
    pub(crate) volumes: &'a VolumePaths,
    /// Sources of mounts with a `subPath`, by index in `volumeMounts`.
    pub(crate) sub_paths: &'a BTreeMap<usize, PathBuf>,
    /// The pod's hosts file, on the node.
    pub(crate) hosts_file: &'a Path,
    /// The id of the container whose processes it is to see.
    pub(crate) target: Option<&'a str>,
    pub(crate) equipment: &'a Equipment,
    /// Mounts below which everything is read-only, by index in `volumeMounts`.
    pub(crate) recursive: &'a BTreeSet<usize>,
    /// The users that are its pod's own.
    pub(crate) users: Option<Range>,
}

/// Whether a container is small enough for the runtime's list of all.
pub(crate) fn check_listed(spec: &Container) -> Result<(), String> {
    let bytes = spec.image.as_ref().map_or(0, String::len) + resources::as_text(spec).len();
    if bytes > NOTES_BYTES_MAX {
        return Err(format!("its image's name and its resources have {bytes} bytes, and may have {NOTES_BYTES_MAX}"));
    }
    Ok(())
}

/// A container.
pub(crate) fn container(pod: &Pod, spec: &Container, node: &NodeFacts, made: &Made<'_>) -> cri::ContainerConfig {
    let (namespace, name, uid) = name_of(pod);
    let expanded = |texts: Option<&Vec<String>>| -> Vec<String> {
        let lookup = |name: &str| made.env.get(name).map(String::as_str);
        texts.into_iter().flatten().map(|text| expand(text, lookup)).collect()
    };
    let labels = [(POD_NAME, name), (POD_NAMESPACE, namespace), (POD_UID, uid), (CONTAINER_NAME, spec.name.as_str())];
    let message = message_file(&node.data_dir, uid, &spec.name, made.attempt);
    let image = spec.image.clone().unwrap_or_default();
    let notes = [
        (IMAGE, image),
        (MESSAGE_FILE, message.display().to_string()),
        (RESOURCES, resources::as_text(spec)),
        (MESSAGE_POLICY, spec.termination_message_policy.clone().unwrap_or_default()),
    ];
    let given = made.equipment.annotations.clone();
    let resources =
        cri::LinuxContainerResources { cpuset_cpus: made.equipment.cpus.clone(), ..limits(pod, spec, node) };
    cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata { name: spec.name.clone(), attempt: made.attempt }),
        image: Some(cri::ImageSpec {
            image: made.image_id.to_owned(),
            // CRI-O checks signatures by this name.
            user_specified_image: spec.image.clone().unwrap_or_default(),
            ..Default::default()
        }),
        command: expanded(spec.command.as_ref()),
        args: expanded(spec.args.as_ref()),
        working_dir: spec.working_dir.clone().unwrap_or_default(),
        envs: made.env.iter().map(|(key, value)| cri::KeyValue { key: key.clone(), value: value.clone() }).collect(),
        mounts: mounts(pod, spec, node, made, &message),
        devices: made.equipment.devices.iter().cloned().chain(devices(pod, spec, made)).collect(),
        cdi_devices: made.equipment.named.clone(),
        labels: labels.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
        annotations: notes.map(|(key, value)| (key.to_owned(), value)).into_iter().chain(given).collect(),
        log_path: log_file(&spec.name, made.attempt).display().to_string(),
        stdin: spec.stdin == Some(true),
        stdin_once: spec.stdin_once == Some(true),
        tty: spec.tty == Some(true),
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(resources),
            security_context: Some(security::of_container(pod, spec, node, made)),
        }),
        ..Default::default()
    }
}

/// What the kernel is told of a container's share.
pub(crate) fn limits(pod: &Pod, spec: &Container, node: &NodeFacts) -> cri::LinuxContainerResources {
    let limits = resources::linux(pod, spec, node.memory_bytes);
    let large = |pages: &HugePages| cri::HugepageLimit {
        page_size: pages.of_kernel(),
        limit: resources::bound(pod, spec, &pages.resource()).map_or(0, i64::unsigned_abs),
    };
    // As kubelet: none swaps, and one that runs out of memory is killed as a whole.
    let Kernel { is_unified, bounds_swap } = node.kernel;
    let unified = [("memory.oom.group", "1", is_unified), ("memory.swap.max", "0", is_unified && bounds_swap)];
    let unified = unified.into_iter().filter(|(.., is_there)| *is_there);
    cri::LinuxContainerResources {
        memory_swap_limit_in_bytes: if bounds_swap { limits.memory_limit } else { 0 },
        unified: unified.map(|(file, value, _)| (file.to_owned(), value.to_owned())).collect(),
        cpu_period: resources::CPU_PERIOD_MICROSECONDS,
        cpu_quota: if node.gives_own_cpus(pod, spec) { -1 } else { limits.cpu_quota },
        cpu_shares: limits.cpu_shares,
        memory_limit_in_bytes: limits.memory_limit,
        oom_score_adj: limits.oom_score_adj,
        hugepage_limits: node.huge_pages.iter().map(large).collect(),
        ..Default::default()
    }
}

fn absolute(inside: &str) -> String {
    Path::new("/").join(inside).display().to_string()
}

fn mounts(pod: &Pod, spec: &Container, node: &NodeFacts, made: &Made<'_>, message: &Path) -> Vec<cri::Mount> {
    let volume = |name: &str| pod.spec.as_ref()?.volumes.as_ref()?.iter().find(|volume| volume.name == name);
    let mut mounts = made.equipment.mounts.clone();
    for (index, mount) in spec.volume_mounts.iter().flatten().enumerate() {
        let Some(source) = made.sub_paths.get(&index).or_else(|| made.volumes.get(&mount.name)) else { continue };
        let propagation = match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => cri::MountPropagation::PropagationHostToContainer,
            Some("Bidirectional") => cri::MountPropagation::PropagationBidirectional,
            _ => cri::MountPropagation::PropagationPrivate,
        };
        // containerd looks a path up among the mounts as it is written, and /var/lib/kubelet is a link.
        let real = (propagation != cri::MountPropagation::PropagationPrivate).then(|| resolved(source));
        let (source, volume) = (real.as_ref().unwrap_or(source), volume(&mount.name));
        let image = volume.filter(|volume| node.mounts_images && is_left_to_runtime(pod, volume));
        let image = image.and_then(|volume| volume.image.as_ref()?.reference.clone());
        mounts.push(cri::Mount {
            container_path: absolute(&mount.mount_path),
            host_path: if image.is_some() { String::new() } else { source.display().to_string() },
            image: image.map(|name| cri::ImageSpec {
                image: name.clone(),
                user_specified_image: name,
                ..Default::default()
            }),
            readonly: mount.read_only == Some(true) || volume.is_some_and(is_read_only),
            recursive_read_only: made.recursive.contains(&index),
            propagation: propagation as i32,
            selinux_relabel: volume.zip(made.volumes.get(&mount.name)).is_some_and(|(volume, path)| {
                // What is the node's keeps its label, and what can't be written can't have another.
                let is_writable = follows_api(volume) || !is_read_only(volume);
                volume.host_path.is_none() && path.starts_with(&node.data_dir) && is_writable
            }),
            ..Default::default()
        });
    }
    let mut file = |inside: &str, outside: &Path| {
        let taken = spec.volume_mounts.iter().flatten().any(|m| m.mount_path == inside);
        if !taken {
            let (container_path, host_path) = (absolute(inside), outside.display().to_string());
            mounts.push(cri::Mount { container_path, host_path, selinux_relabel: true, ..Default::default() });
        }
    };
    file("/etc/hosts", made.hosts_file);
    file(spec.termination_message_path.as_deref().unwrap_or("/dev/termination-log"), message);
    // What is root's outside is that of the pod's own root inside.
    let users = made.users.map(mapping).unwrap_or_default();
    for mount in &mut mounts {
        (mount.uid_mappings, mount.gid_mappings) = (users.clone(), users.clone());
    }
    mounts
}

/// Volumes that the container gets as devices.
fn devices(pod: &Pod, spec: &Container, made: &Made<'_>) -> Vec<cri::Device> {
    let volumes = || pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let asked = spec.volume_devices.iter().flatten();
    let device = |device: &VolumeDevice| {
        let source = made.volumes.get(&device.name)?;
        let only_read = volumes().filter(|volume| volume.name == device.name).any(is_read_only);
        Some(cri::Device {
            container_path: device.device_path.clone(),
            host_path: source.display().to_string(),
            permissions: if only_read { "r" } else { "mrw" }.to_owned(),
        })
    };
    asked.filter_map(device).collect()
}

#[cfg(test)]
mod tests;
