//! APIs that others serve.
//!
//! Source: kube-aggregator `pkg/apis/apiregistration/validation/validation.go`.

use api::names;
use serde_json::Value;

use super::causes::Causes;
use crate::meta::{self, text};

const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1_000;

pub(super) fn check(service: &Value, causes: &mut Causes) {
    let spec = &service["spec"];
    let (group, version) = (text(spec, "/group"), text(spec, "/version"));
    let name = format!("{version}.{group}");
    if ![name.as_str(), ""].contains(&meta::name(service)) {
        let why = format!("must be `spec.version+\".\"+spec.group`: {name:?}");
        causes.invalid("metadata.name", &meta::name(service).into(), &why);
    }
    if !group.is_empty() {
        causes.invalid_text("spec.group", group, names::dns1123_subdomain(group));
    } else if version != "v1" {
        causes.required("spec.group", "only v1 may have an empty group and it better be legacy kube");
    }
    causes.invalid_text("spec.version", version, names::dns1035_label(version));
    for (field, most) in [("groupPriorityMinimum", GROUP_PRIORITY_MAX), ("versionPriority", VERSION_PRIORITY_MAX)] {
        let priority = spec[field].as_i64().unwrap_or(0);
        if priority <= 0 || priority > most {
            let why = format!("must be positive and less than {most}");
            causes.invalid(format_args!("spec.{field}"), &priority.into(), &why);
        }
    }
    let Some(server) = spec.get("service") else {
        if let Some(bundle) = spec["caBundle"].as_str() {
            let size = format!("{} bytes", super::decoded_len(bundle));
            causes.invalid("spec.caBundle", &size.into(), "local APIServices may not have a caBundle");
        }
        if spec["insecureSkipTLSVerify"] == true {
            causes.invalid(
                "spec.insecureSkipTLSVerify",
                &true.into(),
                "local APIServices may not have insecureSkipTLSVerify",
            );
        }
        return;
    };
    for field in ["namespace", "name"].into_iter().filter(|field| text(server, &["/", field].concat()).is_empty()) {
        causes.required(format_args!("spec.service.{field}"), "");
    }
    if let Some(port) = server["port"].as_i64().filter(|port| !(1..=65535).contains(port)) {
        let why = "port is not valid: must be between 1 and 65535, inclusive";
        causes.invalid("spec.service.port", &port.into(), why);
    }
    if spec["insecureSkipTLSVerify"] == true && spec.get("caBundle").is_some() {
        causes.invalid("spec.insecureSkipTLSVerify", &true.into(), "may not be true if caBundle is present");
    }
}

pub(super) fn status(status: &Value, causes: &mut Causes) {
    const STATES: &[&str] = &["True", "False", "Unknown"];
    let states = meta::items(status, "/conditions").iter().map(|condition| text(condition, "/status"));
    for (index, state) in states.enumerate().filter(|(_, state)| !STATES.contains(state)) {
        causes.unsupported(format_args!("status.conditions[{index}].status"), state, STATES);
    }
}
