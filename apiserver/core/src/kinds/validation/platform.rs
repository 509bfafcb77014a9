//! What a pod can't have of its operating system, and of namespaces that it shares with its node.
//!
//! Source: `pkg/apis/core/validation/validation.go` validateLinux, validateWindows, validateSysctls.

use serde_json::Value;

use super::causes::{Causes, Place};
use super::pod::containers;
use crate::meta::{items, text};

/// Sysctls of the namespace for messages between processes, below `kernel.`.
const OF_IPC: [&str; 10] =
    ["sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni"];

/// The system that a pod is made for. Kubernetes blames the whole for its name.
pub(super) fn system(os: &Value, place: &Place<'_>, causes: &mut Causes) {
    let name = text(os, "/name");
    if !matches!(name, "" | "linux" | "windows") {
        causes.unsupported(place, name, &["linux", "windows"]);
    }
}

/// Objections to what a container on Windows proves its account with.
pub(super) fn credentials(spec: &str) -> Vec<String> {
    const KIB_MAX: usize = 64;
    match spec.len() {
        0 => vec!["gmsaCredentialSpec cannot be an empty string".to_owned()],
        bytes if bytes > KIB_MAX << 10 => vec![format!("gmsaCredentialSpec size must be under {KIB_MAX} KiB")],
        _ => Vec::new(),
    }
}

/// Objections to as whom a container runs on Windows: `[DOMAIN\]USER`.
pub(super) fn user(name: &str) -> Vec<String> {
    const RESERVED: &str = r#""/\:;|=,+*?<>@[]"#;
    let (domain, user) = name.split_once('\\').map_or((None, name), |(domain, user)| (Some(domain), user));
    let of_whole = [
        (name.is_empty(), "be an empty string"),
        (name.contains(|one: char| one.is_ascii_control()), "contain control characters"),
        (user.contains('\\'), "contain more than one backslash"),
    ];
    if let Some((_, why)) = of_whole.into_iter().find(|(is_so, _)| *is_so) {
        return vec![format!("runAsUserName cannot {why}")];
    }
    let reserved = format!("User cannot contain the following characters: {RESERVED}");
    let of_parts = [
        (domain.is_some_and(|domain| domain.len() >= 256), "Domain length must be under 256 characters"),
        (!domain.is_none_or(is_domain), "Domain doesn't match the NetBios nor the DNS format"),
        (user.is_empty(), "User cannot be empty"),
        (user.len() > 104, "User length must not be longer than 104 characters"),
        (!user.is_empty() && user.trim_matches(['.', ' ']).is_empty(), "User cannot contain only periods or spaces"),
        (user.contains(|one| RESERVED.contains(one)), reserved.as_str()),
    ];
    of_parts.into_iter().filter(|(is_so, _)| *is_so).map(|(_, why)| format!("runAsUserName's {why}")).collect()
}

fn is_domain(name: &str) -> bool {
    let is_net_bios = (1..=15).contains(&name.chars().count())
        && !name.starts_with('.')
        && !name.contains(['/', ':', '*', '?', '"', '<', '>', '|']);
    is_net_bios || name.to_ascii_lowercase().split('.').all(|label| api::names::dns1123_label(label).is_empty())
}

/// All containers are processes of their Windows node, and then have its network too, or none is.
fn host_processes(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let asks = |part: &Value| part["securityContext"]["windowsOptions"]["hostProcess"].as_bool();
    let (of_pod, mut any, mut all) = (asks(spec), false, true);
    for (one, place) in containers(spec, place) {
        let is_so = asks(one).or(of_pod).unwrap_or(false);
        if of_pod == Some(!is_so) {
            let why = format!("pod hostProcess value must be identical if both are specified, was {}", !is_so);
            causes.invalid(place.field("securityContext.windowsOptions.hostProcess"), &is_so.into(), &why);
        }
        (any, all) = (any || is_so, all && is_so);
    }
    if any && !all {
        let why = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        causes.invalid(place, &"".into(), why);
    }
    if any && spec["hostNetwork"] != true {
        let why = "hostNetwork must be true if pod contains any hostProcess containers";
        causes.invalid(place.field("hostNetwork"), &false.into(), why);
    }
}

pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    host_processes(spec, place, causes);
    for (index, sysctl) in items(spec, "/securityContext/sysctls").iter().enumerate() {
        let shared = match text(sysctl, "/name").replace('/', ".").split_once('.') {
            Some(("net", _)) => "hostNetwork",
            Some(("kernel", rest)) if OF_IPC.contains(&rest) => "hostIPC",
            Some(("fs", rest)) if rest.starts_with("mqueue.") => "hostIPC",
            _ => continue,
        };
        if spec[shared] == true {
            let why = format!("may not be specified when '{shared}' is true");
            causes.invalid(place.item("securityContext.sysctls", index).field("name"), &sysctl["name"], &why);
        }
    }
    let (is_windows, why) = match text(spec, "/os/name") {
        "linux" => (false, "windows options cannot be set for a linux pod"),
        "windows" => (true, "cannot be set for a windows pod"),
        _ => return,
    };
    for field in ["hostPID", "hostIPC", "hostUsers", "shareProcessNamespace"]
        .into_iter()
        .filter(|field| is_windows && spec.get(field).is_some())
    {
        causes.forbidden(place.field(field), why);
    }
    for (owner, place) in containers(spec, place).chain([(spec, *place)]) {
        let said = owner["securityContext"].as_object().into_iter().flat_map(|context| context.keys());
        for field in said.filter(|field| *field != "runAsNonRoot" && (*field == "windowsOptions") != is_windows) {
            causes.forbidden(place.field("securityContext").field(field), why);
        }
    }
}
