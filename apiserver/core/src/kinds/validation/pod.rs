//! Pods: what their containers, volumes and settings must be together.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePodSpec.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::seen::Seen;
use super::{mounts, placement, pod_annotations, volume};
use crate::kinds::pod::{LABEL_KEYS_MAX, names_too_many_labels};
use crate::meta::{self, items, text};

const LISTS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
/// Name servers and search domains that a resolver takes.
const NAME_SERVERS_MAX: usize = 3;
const SEARCH_DOMAINS_MAX: usize = 32;
const SEARCH_BYTES_MAX: usize = 2048;

/// All containers of the spec at `place`, and where each is.
pub(super) fn containers<'a>(spec: &'a Value, place: &'a Place<'a>) -> impl Iterator<Item = (&'a Value, Place<'a>)> {
    LISTS.into_iter().flat_map(move |list| {
        spec[list].as_array().into_iter().flatten().enumerate().map(move |(index, one)| (one, place.item(list, index)))
    })
}

/// What makes pods labels them. Kubernetes blames the template for its metadata.
pub(super) fn template(template: &Value, place: &Place<'_>, causes: &mut Causes) {
    placement::labels(meta::at(template, "/metadata/labels"), &place.field("labels"), causes);
    super::metadata::annotations(template, &place.field("annotations"), causes);
    pod_annotations::check(template, place, causes);
    pod_annotations::profiles(template, &place.field("spec"), causes);
    if !items(template, "/spec/ephemeralContainers").is_empty() {
        let why = "ephemeral containers not allowed in pod template";
        causes.forbidden(place.field("spec").field("ephemeralContainers"), why);
    }
}

pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    for list in ["volumes", "resourceClaims"] {
        named_once(spec, list, place, causes);
    }
    placement::spreads(spec, place, causes);
    names_of_containers(spec, place, causes);
    let volumes = mounts::volumes(spec);
    let names = |list| items(spec, list).iter().map(|one| text(one, "/name")).filter(|name| !name.is_empty());
    let promised = names("/resourceClaims").collect();
    let targets = LazyCell::new(|| names("/containers").chain(names("/initContainers")).collect::<HashSet<_>>());
    for list in LISTS {
        for (index, one) in items(spec, &["/", list].concat()).iter().enumerate() {
            let place = place.item(list, index);
            mounts::check(one, &volumes, &place, causes);
            claims(one, &promised, &place, causes);
            of_its_pod(one, spec, &place, causes);
            match list {
                "containers" => restart(one, &place, causes),
                "initContainers" => before_others(one, &place, causes),
                _ => for_debugging(one, &targets, &place, causes),
            }
        }
    }
    host_ports(items(spec, "/containers"), &place.field("containers"), causes);
    for one in items(spec, "/initContainers") {
        host_ports(std::slice::from_ref(one), &place.field("initContainers"), causes);
    }
    on_host(spec, place, causes);
    resolver(spec, place, causes);
    gates(spec, place, causes);
    super::resources::of_pod(spec, place, causes);
    claims(spec, &promised, place, causes);
    if causes.is_pod {
        not_of_templates(spec, place, causes);
    }
}

/// Each element of a list has a name of its own.
fn named_once(spec: &Value, list: &str, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, one) in items(spec, &["/", list].concat()).iter().enumerate() {
        let name = text(one, "/name");
        if !name.is_empty() && seen.again(name) {
            causes.duplicate(place.item(list, index).field("name"), name);
        }
    }
}

/// Each container has a name of its own, whatever list it is in.
fn names_of_containers(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (one, place) in containers(spec, place) {
        let name = text(one, "/name");
        if seen.again(name) {
            causes.duplicate(place.field("name"), name);
        }
    }
}

/// A container uses what its pod was promised: a whole claim, or some of its requests.
fn claims(one: &Value, known: &BTreeSet<&str>, place: &Place<'_>, causes: &mut Causes) {
    let (mut seen, mut names) = (HashSet::new(), Seen::new());
    for (index, claim) in items(one, "/resources/claims").iter().enumerate() {
        let (name, request, place) =
            (text(claim, "/name"), text(claim, "/request"), place.item("resources.claims", index));
        if name.is_empty() {
            causes.required(place, "");
            continue;
        }
        if names.again(name) && request.is_empty() || seen.contains(&(name, "")) {
            causes.duplicate(place, name);
        } else if !seen.insert((name, request)) {
            causes.duplicate(place, format!("{name}/{request}"));
        }
        if !known.contains(name) && !causes.is_full() {
            let all = Vec::from_iter(known.iter().copied()).join(", ");
            let lead = if known.is_empty() { " which is empty" } else { ": " };
            let why = format!("must be one of the names in pod.spec.resourceClaims{lead}{all}");
            causes.not_found_because(place, name, &why);
        }
    }
}

/// What a container says that depends on its pod.
fn of_its_pod(one: &Value, spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if spec["restartPolicy"] == "Never" {
        for policy in items(one, "/resizePolicy").iter().filter(|policy| policy["restartPolicy"] != "NotRequired") {
            let why = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            causes.invalid(place.field("resizePolicy"), &policy["restartPolicy"], why);
        }
    }
    if one["securityContext"]["procMount"] == "Unmasked" && spec["hostUsers"] != false {
        let why = "`hostUsers` must be false to use `Unmasked`";
        causes.invalid(place.field("securityContext").field("procMount"), &"Unmasked".into(), why);
    }
    if spec["hostUsers"] == false && !items(one, "/volumeDevices").is_empty() {
        causes.forbidden(place.field("volumeDevices"), "when `hostUsers` is false");
    }
    let Some(grace) = spec["terminationGracePeriodSeconds"].as_i64() else { return };
    for hook in ["postStart", "preStop"] {
        let Some(seconds) = one["lifecycle"][hook]["sleep"]["seconds"].as_i64() else { continue };
        if seconds < 0 || seconds > grace {
            let why = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
            causes.invalid(place.field("lifecycle").field(hook).field("sleep"), &seconds.into(), &why);
        }
    }
}

const RESTARTS: &[&str] = &["Always", "Never", "OnFailure"];
/// Rules of one container about its restarts.
const RESTART_RULES_MAX: usize = 20;

fn restart(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (policy, rules) = (text(one, "/restartPolicy"), items(one, "/restartPolicyRules"));
    let is_said = one.get("restartPolicy").is_some();
    if !is_said && !rules.is_empty() {
        causes.required(place.field("restartPolicy"), "must specify restartPolicy when restart rules are used");
    } else if is_said && !RESTARTS.contains(&policy) {
        causes.unsupported(place.field("restartPolicy"), policy, RESTARTS);
    }
    if rules.len() > RESTART_RULES_MAX {
        causes.too_many(place.field("restartPolicyRules"), rules.len(), RESTART_RULES_MAX);
    }
}

/// What only a container has that runs as long as its pod.
const OF_LASTING: [&str; 4] = ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"];

/// What runs before the others isn't asked how it is, unless it runs on beside them.
fn before_others(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    restart(one, place, causes);
    if one["restartPolicy"] == "Always" {
        return;
    }
    super::container::never_restarted(one, place, causes);
    for field in OF_LASTING {
        if one.get(field).is_some_and(|value| !value.is_null()) {
            let why = "may not be set for init containers without restartPolicy=Always";
            causes.forbidden(place.field(field), why);
            causes.pass_over(place.field(field));
        }
    }
}

/// What a container for debugging can't have: it is never restarted, and nothing is set aside for it.
const NOT_FOR_DEBUGGING: [&str; 9] = [
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
];

fn for_debugging(one: &Value, targets: &HashSet<&str>, place: &Place<'_>, causes: &mut Causes) {
    const WHY: &str = "cannot be set for an Ephemeral Container";
    let target = text(one, "/targetContainerName");
    if !target.is_empty() && !targets.contains(target) {
        causes.not_found(place.field("targetContainerName"), target);
    }
    let is_set = |field: &&&str| match one.get(**field) {
        None | Some(Value::Null) => false,
        Some(Value::Array(list)) => !list.is_empty(),
        Some(Value::Object(map)) => **field != "resources" || !map.is_empty(),
        Some(_) => true,
    };
    for field in NOT_FOR_DEBUGGING.iter().filter(is_set) {
        causes.forbidden(place.field(field), WHY);
        if OF_LASTING.contains(field) {
            causes.pass_over(place.field(field));
        }
    }
    for (index, mount) in items(one, "/volumeMounts").iter().enumerate() {
        for field in ["subPath", "subPathExpr"] {
            if !text(mount, &["/", field].concat()).is_empty() {
                causes.forbidden(place.item("volumeMounts", index).field(field), WHY);
            }
        }
    }
}

/// Ports of the node are one container's each.
fn host_ports(containers: &[Value], place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (at_container, one) in containers.iter().enumerate() {
        for (index, port) in items(one, "/ports").iter().enumerate() {
            let number = port["hostPort"].as_i64().unwrap_or(0);
            if number == 0 {
                continue;
            }
            let taken = format!("{}/{}/{number}", text(port, "/protocol"), text(port, "/hostIP"));
            if seen.again(taken.clone()) {
                let field = format!("{place}[{at_container}].ports[{index}].hostPort");
                causes.duplicate(field, taken.as_str());
            }
        }
    }
}

/// What depends on whose namespaces the pod is in.
fn on_host(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let is = |field: &str| spec[field] == true;
    if is("hostNetwork") {
        for (index, one) in items(spec, "/containers").iter().enumerate() {
            let place = place.item("containers", index);
            for (index, port) in items(one, "/ports").iter().enumerate() {
                let (host, own) = (port["hostPort"].as_i64().unwrap_or(0), port["containerPort"].as_i64().unwrap_or(0));
                if host != own && (causes.is_pod || host != 0) {
                    let why = "must match `containerPort` when `hostNetwork` is true";
                    causes.invalid(place.item("ports", index).field("hostPort"), &host.into(), why);
                }
            }
        }
    }
    for field in ["setHostnameAsFQDN", "hostNetwork"]
        .into_iter()
        .filter(|field| is(field) && spec.get("hostnameOverride").is_some())
    {
        causes.forbidden(place.field("hostnameOverride"), &format!("may not be specified when {field} is true"));
    }
    if is("hostPID") && is("shareProcessNamespace") {
        let why = "ShareProcessNamespace and HostPID cannot both be enabled";
        causes.invalid(place.field("securityContext").field("shareProcessNamespace"), &true.into(), why);
    }
    if spec["hostUsers"] == false {
        for (field, told) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
            if is(field) {
                causes.forbidden(place.field(told), "when `hostUsers` is false");
            }
        }
    }
}

fn resolver(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (config, place) = (spec.get("dnsConfig"), place.field("dnsConfig"));
    if spec["dnsPolicy"] == "None" {
        if config.is_none() {
            return causes.required(place, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        if items(spec, "/dnsConfig/nameservers").is_empty() {
            let why = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return causes.required(place.field("nameservers"), why);
        }
    }
    let Some(config) = config else { return };
    let servers = items(config, "/nameservers");
    if servers.len() > NAME_SERVERS_MAX {
        let why = format!("must not have more than {NAME_SERVERS_MAX} nameservers");
        causes.invalid(place.field("nameservers"), &config["nameservers"], &why);
    }
    for (index, server) in servers.iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item("nameservers", index), server, names::address(server));
    }
    let domains: Vec<&str> = items(config, "/searches").iter().filter_map(Value::as_str).collect();
    if domains.len() > SEARCH_DOMAINS_MAX {
        let why = format!("must not have more than {SEARCH_DOMAINS_MAX} search paths");
        causes.invalid(place.field("searches"), &config["searches"], &why);
    }
    if domains.join(" ").len() > SEARCH_BYTES_MAX {
        let why =
            format!("must not have more than {SEARCH_BYTES_MAX} characters (including spaces) in the search list");
        causes.invalid(place.field("searches"), &config["searches"], &why);
    }
    for (index, domain) in domains.into_iter().enumerate().filter(|(_, domain)| *domain != ".") {
        let domain = domain.strip_suffix('.').unwrap_or(domain);
        causes.invalid_text(place.item("searches", index), domain, names::search_domain(domain));
    }
    for (index, _) in items(config, "/options").iter().enumerate().filter(|(_, one)| text(one, "/name").is_empty()) {
        causes.required(place.item("options", index), "must not be empty");
    }
}

fn gates(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, gate) in items(spec, "/schedulingGates").iter().enumerate() {
        let (name, place) = (text(gate, "/name"), place.item("schedulingGates", index));
        causes.invalid_text(place, name, names::qualified_name(name));
        if seen.again(name) {
            causes.duplicate(place, name);
        }
    }
}

/// What a template may leave for later.
fn not_of_templates(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (one, place) in containers(spec, place) {
        let image = text(one, "/image");
        if image.trim() != image {
            causes.invalid(place.field("image"), &image.into(), "must not have leading or trailing whitespace");
        }
    }
    if !text(spec, "/serviceAccountName").is_empty() {
        return;
    }
    for (index, volume) in items(spec, "/volumes").iter().enumerate() {
        let (volume_place, sources) = (place.item("volumes", index), items(volume, "/projected/sources"));
        for (index, _) in sources.iter().enumerate().filter(|(_, one)| one.get("serviceAccountToken").is_some()) {
            let why = "must not be specified when serviceAccountName is not set";
            let of_volume = volume_place.field("projected");
            causes.forbidden(of_volume.item("sources", index).field("serviceAccountToken"), why);
        }
    }
}

/// What a pod can't have from the start.
pub(super) fn created(pod: &Value, causes: &mut Causes) {
    if !items(pod, "/spec/ephemeralContainers").is_empty() {
        causes.forbidden("spec.ephemeralContainers", "cannot be set on create");
    }
    if names_too_many_labels(pod) {
        causes.forbidden("spec", &format!("may have {LABEL_KEYS_MAX} matchLabelKeys and mismatchLabelKeys in all"));
    }
    if !text(pod, "/spec/nodeName").is_empty() && !items(pod, "/spec/schedulingGates").is_empty() {
        causes.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
    }
    if pod["metadata"]["annotations"].get(pod_annotations::MIRROR).is_some()
        && !items(pod, "/spec/resourceClaims").is_empty()
    {
        causes.forbidden("[]", "static pods do not support resource claims");
    }
    pod_annotations::check(pod, &Place::OBJECT.field("metadata"), causes);
    pod_annotations::profiles(pod, &Place::OBJECT.field("spec"), causes);
    volume::own_claims(pod, causes);
}

/// A claim is there already or made from a template.
pub(super) fn resource_claim(claim: &Value, place: &Place<'_>, causes: &mut Causes) {
    match (claim.get("resourceClaimName"), claim.get("resourceClaimTemplateName")) {
        (Some(_), Some(_)) => {
            let why = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified";
            causes.invalid(place, claim, why);
        }
        (None, None) => {
            let why = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`";
            causes.invalid(place, claim, why);
        }
        _ => {}
    }
}
