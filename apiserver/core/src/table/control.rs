//! Cells of the kinds by which a cluster is run: quotas, autoscalers, roles, policies, flow control, certificates.

use api::quantity::Quantity;
use serde_json::Value;

use super::cells::{NONE, UNKNOWN, UNSET, condition, duration, flag, joined, map_cell, number, or, reference};
use crate::meta::{self, at, items, string_map, text};

/// Targets of an autoscaler that are shown.
const TARGETS_SHOWN: usize = 2;

/// A number, or `<none>`.
fn scalar(object: &Value, pointer: &str) -> Value {
    at(object, pointer).cloned().unwrap_or(NONE.into())
}

/// A selector as Go's generated `String` prints it.
fn go_selector(selector: &Value) -> String {
    let requirement = |one: &Value| {
        let values: Vec<&str> = items(one, "/values").iter().filter_map(Value::as_str).collect();
        let (key, operator, values) = (text(one, "/key"), text(one, "/operator"), values.join(" "));
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},")
    };
    let labels: String =
        string_map(selector, "/matchLabels").flat_map(|(key, value)| [key, ": ", value, ","]).collect();
    let others: String = items(selector, "/matchExpressions").iter().map(requirement).collect();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{others}}},}}"
    )
}

/// The condition that holds and came last.
fn last_condition(object: &Value, none: &str) -> Value {
    let held = items(object, "/status/conditions").iter().filter(|one| text(one, "/status") != "False");
    held.max_by_key(|one| text(one, "/lastTransitionTime")).map_or(none, |one| text(one, "/type")).into()
}

/// `cpu: 1/2, pods: 3/10`: what is used of what a quota allows.
fn quota(object: &Value, is_meant: impl Fn(&str) -> bool) -> Value {
    let hard = at(object, "/status/hard").and_then(Value::as_object).into_iter().flatten();
    let all: Vec<String> = hard
        .filter(|(name, _)| is_meant(name))
        .map(|(name, most)| {
            let used = object["status"]["used"].get(name).and_then(Value::as_str).unwrap_or("0");
            format!("{name}: {used}/{}", most.as_str().unwrap_or(""))
        })
        .collect();
    all.join(", ").into()
}

/// What an autoscaler aims at: `cpu: 20%/80%`. Source: printers `formatHPAMetrics`.
fn targets(object: &Value) -> String {
    let percent = |value: Option<&Value>| value.map_or(UNKNOWN.to_owned(), |value| format!("{value}%"));
    let metrics = items(object, "/spec/metrics");
    let target = |(index, metric): (usize, &Value)| {
        let kind = text(metric, "/type");
        let mut field = kind.to_owned();
        field.get_mut(..1).map(str::make_ascii_lowercase);
        let (wanted, now) = (&metric[&field], &object["status"]["currentMetrics"][index][&field]["current"]);
        if !wanted.is_object() {
            return "<unknown type>".to_owned();
        }
        let name = if kind.ends_with("Resource") { format!("{}: ", text(wanted, "/name")) } else { String::new() };
        let amount = |field: &str| {
            let now = now.get(field).and_then(Value::as_str).filter(|now| now.parse::<Quantity>().is_ok());
            format!("{}/{}", now.unwrap_or(UNKNOWN), text(wanted, &format!("/target/{field}")))
        };
        let has = |field: &str| wanted["target"].get(field).is_some_and(|value| !value.is_null());
        if kind.ends_with("Resource") && has("averageUtilization") {
            format!("{name}{}/{}%", percent(now.get("averageUtilization")), wanted["target"]["averageUtilization"])
        } else if has("averageValue") {
            let mark = if matches!(kind, "External" | "Object") { " (avg)" } else { "" };
            format!("{name}{}{mark}", amount("averageValue"))
        } else {
            format!("{name}{}", amount("value"))
        }
    };
    let all: Vec<String> = metrics.iter().enumerate().map(target).collect();
    match all.len() {
        0 => NONE.to_owned(),
        count if count > TARGETS_SHOWN => {
            format!("{} + {} more...", all[..TARGETS_SHOWN].join(", "), count - TARGETS_SHOWN)
        }
        _ => all.join(", "),
    }
}

fn role_ref(object: &Value) -> Value {
    format!("{}/{}", text(object, "/roleRef/kind"), text(object, "/roleRef/name")).into()
}

fn subjects(object: &Value, kind: &str) -> Value {
    let name = |s: &Value| match kind {
        "ServiceAccount" => format!("{}/{}", text(s, "/namespace"), text(s, "/name")),
        _ => text(s, "/name").to_owned(),
    };
    let all: Vec<String> = items(object, "/subjects").iter().filter(|s| text(s, "/kind") == kind).map(name).collect();
    all.join(", ").into()
}

fn budget(object: &Value, pointer: &str) -> Value {
    match at(object, pointer) {
        Some(Value::String(percent)) => percent.as_str().into(),
        Some(Value::Number(n)) => n.to_string().into(),
        _ => "N/A".into(),
    }
}

/// The cell of a column of one of these kinds.
pub(super) fn cell(kind: &str, column: &str, object: &Value) -> Value {
    match (kind, column) {
        ("Namespace", "Status") => text(object, "/status/phase").into(),
        ("APIService", "Service") => match at(object, "/spec/service") {
            Some(service) => format!("{}/{}", text(service, "/namespace"), text(service, "/name")).into(),
            None => "Local".into(),
        },
        ("APIService", "Available") => {
            let available = items(object, "/status/conditions").iter().find(|one| text(one, "/type") == "Available");
            match available.map(|one| (text(one, "/status"), text(one, "/reason"))) {
                None => "Unknown".into(),
                Some(("True", _) | (_, "")) => available.map_or("", |one| text(one, "/status")).into(),
                Some((status, reason)) => format!("{status} ({reason})").into(),
            }
        }
        ("Secret", "Type") => text(object, "/type").into(),
        ("Secret" | "ConfigMap", "Data") => {
            let count = |field: &str| object.get(field).and_then(Value::as_object).map_or(0, serde_json::Map::len);
            (count("data") + count("binaryData")).into()
        }
        ("Lease" | "LeaseCandidate", "Holder") => text(object, "/spec/holderIdentity").into(),
        ("LeaseCandidate", "LeaseName") => text(object, "/spec/leaseName").into(),
        ("LeaseCandidate", "BinaryVersion") => text(object, "/spec/binaryVersion").into(),
        ("LeaseCandidate", "EmulationVersion") => text(object, "/spec/emulationVersion").into(),
        ("RoleBinding" | "ClusterRoleBinding", "Role") => role_ref(object),
        ("RoleBinding" | "ClusterRoleBinding", "Users") => subjects(object, "User"),
        ("RoleBinding" | "ClusterRoleBinding", "Groups") => subjects(object, "Group"),
        ("RoleBinding" | "ClusterRoleBinding", "ServiceAccounts") => subjects(object, "ServiceAccount"),
        ("PodDisruptionBudget", "Min Available") => budget(object, "/spec/minAvailable"),
        ("PodDisruptionBudget", "Max Unavailable") => budget(object, "/spec/maxUnavailable"),
        ("PodDisruptionBudget", "Allowed Disruptions") => number(object, "/status/disruptionsAllowed").into(),
        ("PriorityClass", "Value") => number(object, "/value").into(),
        ("PriorityClass", "Global-Default") => flag(object, "/globalDefault").into(),
        ("PriorityClass", "PreemptionPolicy") => or(text(object, "/preemptionPolicy"), "PreemptLowerPriority"),
        ("RuntimeClass", "Handler") => text(object, "/handler").into(),
        ("HorizontalPodAutoscaler", "Reference") => {
            format!("{}/{}", text(object, "/spec/scaleTargetRef/kind"), text(object, "/spec/scaleTargetRef/name"))
                .into()
        }
        ("HorizontalPodAutoscaler", "MinPods") => number(object, "/spec/minReplicas").to_string().into(),
        ("HorizontalPodAutoscaler", "MaxPods") => number(object, "/spec/maxReplicas").into(),
        ("HorizontalPodAutoscaler", "Replicas") => number(object, "/status/currentReplicas").into(),
        ("ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration", "Webhooks") => {
            items(object, "/webhooks").len().into()
        }
        ("ValidatingAdmissionPolicy", "Validations") => items(object, "/spec/validations").len().into(),
        ("MutatingAdmissionPolicy", "Mutations") => items(object, "/spec/mutations").len().into(),
        (_, "ParamKind") => reference(&object["spec"]["paramKind"], ["", "", "apiVersion", "kind"], UNSET),
        (_, "PolicyName") => text(object, "/spec/policyName").into(),
        (_, "ParamRef")
            if text(object, "/spec/paramRef/name").is_empty()
                && object["spec"]["paramRef"].get("selector").is_some() =>
        {
            go_selector(&object["spec"]["paramRef"]["selector"]).into()
        }
        (_, "ParamRef") => match ["/spec/paramRef/namespace", "/spec/paramRef/name"].map(|path| text(object, path)) {
            [_, ""] => UNSET.into(),
            ["", name] => format!("*/{name}").into(),
            [namespace, name] => format!("{namespace}/{name}").into(),
        },
        ("CertificateSigningRequest" | "ClusterTrustBundle", "SignerName") => {
            or(text(object, "/spec/signerName"), NONE)
        }
        ("CertificateSigningRequest", "Requestor") => text(object, "/spec/username").into(),
        ("CertificateSigningRequest", "RequestedDuration") => match number(object, "/spec/expirationSeconds") {
            0 => NONE.into(),
            seconds => duration(seconds).into(),
        },
        ("CertificateSigningRequest", "Condition") => {
            let decided =
                ["Denied", "Approved"].into_iter().find(|ty| condition(object, ty).is_some()).or(Some("Pending"));
            joined(
                [
                    decided,
                    condition(object, "Failed").map(|_| "Failed"),
                    at(object, "/status/certificate").map(|_| "Issued"),
                ]
                .into_iter()
                .flatten(),
                "",
            )
        }
        ("HorizontalPodAutoscaler", "Targets") => targets(object).into(),
        ("ResourceQuota", "Request") => quota(object, |name| !name.starts_with("limits.")),
        ("ResourceQuota", "Limit") => quota(object, |name| name.starts_with("limits.")),
        ("FlowSchema", "MissingPL") => condition(object, "Dangling").map_or("?", |one| text(one, "/status")).into(),
        ("FlowSchema", "PriorityLevel") => text(object, "/spec/priorityLevelConfiguration/name").into(),
        ("FlowSchema", "MatchingPrecedence") => number(object, "/spec/matchingPrecedence").into(),
        ("FlowSchema", "DistinguisherMethod") => or(text(object, "/spec/distinguisherMethod/type"), NONE),
        ("PriorityLevelConfiguration", "Type") => text(object, "/spec/type").into(),
        ("PriorityLevelConfiguration", "NominalConcurrencyShares") => {
            scalar(object, "/spec/limited/nominalConcurrencyShares")
        }
        ("PriorityLevelConfiguration", "Queues") => scalar(object, "/spec/limited/limitResponse/queuing/queues"),
        ("PriorityLevelConfiguration", "HandSize") => scalar(object, "/spec/limited/limitResponse/queuing/handSize"),
        ("PriorityLevelConfiguration", "QueueLengthLimit") => {
            scalar(object, "/spec/limited/limitResponse/queuing/queueLengthLimit")
        }
        ("ResourceClaim", "State") => {
            let states = [
                ("deleted", meta::is_deleting(object)),
                ("allocated", at(object, "/status/allocation").is_some()),
                ("reserved", !items(object, "/status/reservedFor").is_empty()),
            ];
            joined(states.into_iter().filter_map(|(state, holds)| holds.then_some(state)), "pending")
        }
        ("ResourceSlice", "Node") => text(object, "/spec/nodeName").into(),
        ("ResourceSlice", "Driver") => text(object, "/spec/driver").into(),
        ("ResourceSlice", "Pool") => text(object, "/spec/pool/name").into(),
        ("ComponentStatus", column) => {
            let healthy = items(object, "/conditions").iter().find(|one| text(one, "/type") == "Healthy");
            match (column, healthy.map_or("", |one| text(one, "/status"))) {
                ("Status", "True") => "Healthy".into(),
                ("Status", "False") => "Unhealthy".into(),
                ("Status", _) => "Unknown".into(),
                (column, _) => healthy.map_or("", |one| text(one, &format!("/{}", column.to_lowercase()))).into(),
            }
        }
        ("PodCertificateRequest", "UnverifiedUserAnnotations") => map_cell(object, "/spec/unverifiedUserAnnotations"),
        ("PodCertificateRequest", "State") => last_condition(object, "Pending"),
        ("PodCertificateRequest", column) => {
            let mut field = column.to_owned();
            field[..1].make_ascii_lowercase();
            text(object, &format!("/spec/{field}")).into()
        }
        ("StorageVersion", "CommonEncodingVersion") => or(text(object, "/status/commonEncodingVersion"), UNSET),
        ("StorageVersion", "StorageVersions") => {
            let shown = |one: &Value| format!("{}={}", text(one, "/apiServerID"), text(one, "/encodingVersion"));
            let all: Vec<String> = items(object, "/status/storageVersions").iter().map(shown).collect();
            or(&all.join(","), UNSET)
        }
        ("StorageVersionMigration", "Resource") => {
            let place = |field: &str| text(object, &format!("/spec/resource/{field}"));
            [place("resource"), place("group")].join(".").trim_end_matches('.').into()
        }
        ("StorageVersionMigration", "Status") => last_condition(object, "Pending"),
        ("ResourcePoolStatusRequest", "Driver") => text(object, "/spec/driver").into(),
        ("ResourcePoolStatusRequest", "Pools") => items(object, "/status/pools").len().into(),
        ("ResourcePoolStatusRequest", "Errors") => {
            let errors =
                items(object, "/status/pools").iter().filter(|pool| !text(pool, "/validationError").is_empty());
            errors.count().to_string().into()
        }
        ("ResourcePoolStatusRequest", "Status") => last_condition(object, "Pending"),
        ("ResourcePoolStatusRequest", "Completed") => {
            condition(object, "Complete").map_or(UNSET, |one| text(one, "/lastTransitionTime")).into()
        }
        ("ResourcePoolStatusRequest", column) => {
            let field = format!("/{}Devices", column.to_lowercase());
            let sum: i64 = items(object, "/status/pools").iter().map(|pool| number(pool, &field)).sum();
            sum.to_string().into()
        }

        ("DeviceTaintRule", column) => text(object, &format!("/spec/taint/{}", column.to_lowercase())).into(),
        ("PodGroup", "Policy") => {
            if at(object, "/spec/schedulingPolicy/gang").is_some() { "Gang" } else { "Basic" }.into()
        }
        ("PodGroup", "Status") => last_condition(object, "Pending"),
        ("PodGroup", "Workload") => text(object, "/spec/podGroupTemplateRef/workload/workloadName").into(),
        _ => UNKNOWN.into(),
    }
}
