//! Who a pod's processes are, what they see, and what they may do.
//!
//! Source: kubelet `kuberuntime/security_context.go`.

use agent_core::admission::has_strict_groups;
use agent_core::users::Range;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{
    AppArmorProfile, Capabilities, Container, Pod, PodSecurityContext, PodSpec, SELinuxOptions, SeccompProfile,
    SecurityContext,
};

use super::{ImageUser, Made, NodeFacts};
use crate::features::mapping;

/// Paths of `/proc` and `/sys` that containers don't see, and see read-only.
/// Source: kubelet's `defaultMaskedPaths`, `defaultReadonlyPaths`.
const MASKED: [&str; 12] = [
    "/proc/interrupts",
    "/sys/devices/virtual/powercap",
    "/proc/asound",
    "/proc/acpi",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

fn namespaces(spec: &PodSpec, users: Option<Range>) -> cri::NamespaceOption {
    let mode = |host: Option<bool>, own: cri::NamespaceMode| {
        if host == Some(true) { cri::NamespaceMode::Node as i32 } else { own as i32 }
    };
    let shared = spec.share_process_namespace == Some(true);
    let pid = if shared { cri::NamespaceMode::Pod } else { cri::NamespaceMode::Container };
    cri::NamespaceOption {
        network: mode(spec.host_network, cri::NamespaceMode::Pod),
        pid: mode(spec.host_pid, pid),
        ipc: mode(spec.host_ipc, cri::NamespaceMode::Pod),
        userns_options: users.map(|range| cri::UserNamespace {
            mode: cri::NamespaceMode::Pod as i32,
            uids: mapping(range),
            gids: mapping(range),
        }),
        ..Default::default()
    }
}

/// A container that has its own processes alone may see another's instead.
fn beside(mut options: cri::NamespaceOption, target: Option<&str>) -> cri::NamespaceOption {
    if let Some(target) = target.filter(|_| options.pid == cri::NamespaceMode::Container as i32) {
        options.pid = cri::NamespaceMode::Target as i32;
        options.target_id = target.to_owned();
    }
    options
}

fn int(value: Option<i64>) -> Option<cri::Int64Value> {
    value.map(|value| cri::Int64Value { value })
}

pub(super) fn of_sandbox(spec: &PodSpec, users: Option<Range>) -> cri::LinuxSandboxSecurityContext {
    let context = spec.security_context.clone().unwrap_or_default();
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    // The runtime holds each container against what it is told of the sandbox then, not against how that was made.
    let debuggers = spec.ephemeral_containers.iter().flatten().map(|c| &c.security_context);
    let privileged =
        containers.map(|c| &c.security_context).chain(debuggers).flatten().any(|c| c.privileged == Some(true));
    cri::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(spec, users)),
        run_as_user: int(context.run_as_user),
        run_as_group: int(context.run_as_group.filter(|_| context.run_as_user.is_some())),
        supplemental_groups: groups(&context),
        privileged,
        // The runtime's own profile: the pod's is written for its programs, not for the one that holds the sandbox.
        seccomp: Some(cri::SecurityProfile::default()),
        selinux_options: context.se_linux_options.clone().map(label),
        ..Default::default()
    }
}

fn groups(context: &PodSecurityContext) -> Vec<i64> {
    context.fs_group.into_iter().chain(context.supplemental_groups.clone().unwrap_or_default()).collect()
}

fn label(SELinuxOptions { user, role, type_, level }: SELinuxOptions) -> cri::SeLinuxOption {
    let [user, role, r#type, level] = [user, role, type_, level].map(Option::unwrap_or_default);
    cri::SeLinuxOption { user, role, r#type, level }
}

/// A node's own profiles lie in `seccomp` in its data folder.
fn profile(asked: Option<&SeccompProfile>, node: &NodeFacts) -> cri::SecurityProfile {
    use cri::security_profile::ProfileType;
    let (kind, localhost_ref) = match asked {
        Some(p) if p.type_ == "RuntimeDefault" => (ProfileType::RuntimeDefault, String::new()),
        Some(p) if p.type_ == "Localhost" => {
            let file = node.data_dir.join("seccomp").join(p.localhost_profile.as_deref().unwrap_or_default());
            (ProfileType::Localhost, file.display().to_string())
        }
        _ => (ProfileType::Unconfined, String::new()),
    };
    cri::SecurityProfile { profile_type: kind as i32, localhost_ref }
}

pub(super) fn of_container(
    pod: &Pod,
    container: &Container,
    node: &NodeFacts,
    made: &Made<'_>,
) -> cri::LinuxContainerSecurityContext {
    let default_spec = PodSpec::default();
    let spec = pod.spec.as_ref().unwrap_or(&default_spec);
    let whole = spec.security_context.clone().unwrap_or_default();
    let own: SecurityContext = container.security_context.clone().unwrap_or_default();
    let privileged = own.privileged == Some(true);
    let group = own.run_as_group.or(whole.run_as_group);
    // CRI takes no group without a user.
    let (user, run_as_username) = match (own.run_as_user.or(whole.run_as_user), group, made.image_user) {
        (None, Some(_), ImageUser::Number(number)) => (Some(*number), String::new()),
        (None, Some(_), ImageUser::Name(name)) => (None, name.clone()),
        (user, ..) => (user, String::new()),
    };
    let policy = if has_strict_groups(spec) {
        cri::SupplementalGroupsPolicy::Strict
    } else {
        cri::SupplementalGroupsPolicy::Merge
    };
    let paths = |list: &[&str]| -> Vec<String> {
        let open = privileged || own.proc_mount.as_deref() == Some("Unmasked");
        if open { Vec::new() } else { list.iter().map(|p| (*p).to_owned()).collect() }
    };
    cri::LinuxContainerSecurityContext {
        capabilities: own.capabilities.as_ref().map(capabilities),
        privileged,
        namespace_options: Some(beside(namespaces(spec, made.users), made.target)),
        run_as_user: int(user),
        run_as_username,
        run_as_group: int(group),
        supplemental_groups_policy: policy as i32,
        selinux_options: own.se_linux_options.clone().or(whole.se_linux_options.clone()).map(label),
        readonly_rootfs: own.read_only_root_filesystem == Some(true),
        supplemental_groups: groups(&whole),
        no_new_privs: own.allow_privilege_escalation == Some(false) && !privileged,
        masked_paths: paths(&MASKED),
        readonly_paths: paths(&READ_ONLY),
        seccomp: Some(profile(own.seccomp_profile.as_ref().or(whole.seccomp_profile.as_ref()), node)),
        apparmor: own.app_armor_profile.as_ref().or(whole.app_armor_profile.as_ref()).map(confinement),
        ..Default::default()
    }
}

/// AppArmor's profile. The runtime says so if the machine has no such profile.
fn confinement(asked: &AppArmorProfile) -> cri::SecurityProfile {
    use cri::security_profile::ProfileType;
    let kind = match asked.type_.as_str() {
        "RuntimeDefault" => ProfileType::RuntimeDefault,
        "Localhost" => ProfileType::Localhost,
        _ => ProfileType::Unconfined,
    };
    cri::SecurityProfile {
        profile_type: kind as i32,
        localhost_ref: asked.localhost_profile.clone().unwrap_or_default(),
    }
}

fn capabilities(asked: &Capabilities) -> cri::Capability {
    let list = |names: Option<&Vec<String>>| names.cloned().unwrap_or_default();
    cri::Capability {
        add_capabilities: list(asked.add.as_ref()),
        drop_capabilities: list(asked.drop.as_ref()),
        ..Default::default()
    }
}
