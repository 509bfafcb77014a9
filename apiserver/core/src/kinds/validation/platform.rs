//! What a pod can't have of its operating system, and of namespaces that it shares with its node.
//!
//! Source: `pkg/apis/core/validation/validation.go` validateLinux, validateWindows, validateSysctls.

use serde_json::Value;

use super::causes::{Causes, Place};
use super::pod::LISTS;
use crate::meta::{items, text};

/// How sysctls begin that belong to the namespaces that a pod may share.
const SYSCTLS: [(&str, &[&str]); 2] =
    [("hostNetwork", &["net."]), ("hostIPC", &["kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue."])];

/// The system that a pod is made for. Kubernetes blames the whole for its name.
pub(super) fn system(os: &Value, place: &Place<'_>, causes: &mut Causes) {
    let name = text(os, "/name");
    if !matches!(name, "" | "linux" | "windows") {
        causes.unsupported(place, name, &["linux", "windows"]);
    }
}

/// As whom a container runs on Windows.
pub(super) fn windows(options: &Value, place: &Place<'_>, causes: &mut Causes) {
    const USER_BYTES_MAX: usize = 104;
    for field in ["gmsaCredentialSpec", "runAsUserName"].into_iter().filter(|field| options[field] == "") {
        causes.invalid(place.field(field), &"".into(), &format!("{field} cannot be an empty string"));
    }
    // A domain may stand before it.
    if text(options, "/runAsUserName").rsplit('\\').next().is_some_and(|user| user.len() > USER_BYTES_MAX) {
        let why = format!("runAsUserName's User length must not be longer than {USER_BYTES_MAX} characters");
        causes.invalid(place.field("runAsUserName"), &options["runAsUserName"], &why);
    }
}

/// A process of a Windows node has its network too.
fn host_processes(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let asks = |part: &Value| part["securityContext"]["windowsOptions"]["hostProcess"] == true;
    let mut containers = LISTS.iter().filter_map(|list| spec[list].as_array()).flatten();
    if spec["hostNetwork"] != true && (asks(spec) || containers.any(asks)) {
        let why = "hostNetwork must be true if pod contains any hostProcess containers";
        causes.invalid(place.field("hostNetwork"), &false.into(), why);
    }
}

pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    host_processes(spec, place, causes);
    for (index, sysctl) in items(spec, "/securityContext/sysctls").iter().enumerate() {
        let name = text(sysctl, "/name").replace('/', ".");
        for (shared, _) in SYSCTLS
            .iter()
            .filter(|(shared, starts)| spec[shared] == true && starts.iter().any(|start| name.starts_with(start)))
        {
            causes.invalid(
                format_args!("{place}.securityContext.sysctls[{index}].name"),
                &sysctl["name"],
                &format!("may not be specified when '{shared}' is true"),
            );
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
    let containers = LISTS.into_iter().flat_map(|list| {
        spec[list].as_array().into_iter().flatten().enumerate().map(move |(index, one)| (one, place.item(list, index)))
    });
    for (owner, place) in containers.chain([(spec, *place)]) {
        let said = owner["securityContext"].as_object().into_iter().flat_map(|context| context.keys());
        for field in said.filter(|field| *field != "runAsNonRoot" && (*field == "windowsOptions") != is_windows) {
            causes.forbidden(place.field("securityContext").field(field), why);
        }
    }
}
