//! Resources: what may be asked for, and how much.
//!
//! Source: `pkg/apis/core/validation/validation.go` validateResourceRequirements, `pkg/apis/core/helper/helpers.go`.

use api::quantity::Quantity;
use api::{names, usage};
use serde_json::Value;

use super::causes::{Causes, Place};
use crate::meta::{at, items, string_map};

const OF_CONTAINERS: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// Objects that quotas count.
const COUNTED: [&str; 9] = [
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
];

pub(super) fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Whether the name is Kubernetes' own.
pub(super) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether more of it can be promised than there is.
pub(super) fn is_overcommitted(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

/// Whether it is that of an extended resource, such as a vendor's devices.
pub(crate) fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.")
}

fn is_whole(name: &str) -> bool {
    COUNTED.contains(&name) || is_extended(name)
}

/// A name that quotas know.
pub(super) fn is_of_quota(name: &str) -> bool {
    let amount = name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits.")).unwrap_or(name);
    COUNTED.contains(&name)
        || OF_CONTAINERS.contains(&amount)
        || name == "requests.storage"
        || is_huge_page(amount) && !name.starts_with("limits.")
}

/// The name of any resource.
pub(super) fn name(name: &str, place: &Place<'_>, causes: &mut Causes) -> bool {
    let objections = names::qualified_name(name);
    let is_fine = objections.is_empty();
    causes.invalid_text(place, name, objections);
    if is_fine && !name.contains('/') && name != "storage" && !is_of_quota(name) {
        causes.invalid(place, &name.into(), "must be a standard resource type or fully qualified");
    }
    is_fine
}

/// The name of one that containers use.
pub(super) fn name_of_container(one: &str, place: &Place<'_>, causes: &mut Causes) {
    let is_fine = name(one, place, causes);
    if !one.contains('/') && !OF_CONTAINERS.contains(&one) && !is_huge_page(one) {
        causes.invalid(place, &one.into(), "must be a standard resource for containers");
    } else if is_fine
        && !is_native(one)
        && (one.starts_with("requests.") || !names::qualified_name(&["requests.", one].concat()).is_empty())
    {
        causes.invalid(place, &one.into(), "doesn't follow extended resource name standard");
    }
}

/// An amount that there can be.
pub(super) fn amount(name: &str, text: &str, place: &Place<'_>, causes: &mut Causes) -> Option<Quantity> {
    let amount: Quantity = text.parse().ok()?;
    if amount.sign() < 0 {
        causes.invalid(place, &text.into(), "must be greater than or equal to 0");
    }
    if is_whole(name) && !amount.round_up_milli().is_whole() {
        causes.invalid(place, &text.into(), "must be an integer");
    }
    Some(amount)
}

/// What a runtime takes beside its containers.
pub(super) fn overhead(overhead: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes reads it as limits.
    requirements(&serde_json::json!({"limits": overhead["podFixed"]}), place, causes);
}

/// What is asked for and what is allowed at most.
pub(super) fn requirements(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for side in ["limits", "requests"] {
        for (resource, text) in string_map(one, &["/", side].concat()) {
            let place = place.key(side, resource);
            // The most usual names need no look at their form.
            if !OF_CONTAINERS.contains(&resource) {
                name_of_container(resource, &place, causes);
            }
            if amount(resource, text, &place, causes).is_some_and(|amount| !fills_pages(resource, amount)) {
                causes.invalid(place, &text.into(), &format!("{text} is not positive integer multiple of {resource}"));
            }
        }
    }
    let limits = at(one, "/limits");
    for (resource, text) in string_map(one, "/requests") {
        let limit = limits.and_then(|limits| limits.get(resource)).and_then(Value::as_str);
        let (Some(limit), Ok(asked)) = (limit, text.parse::<Quantity>()) else {
            if !is_overcommitted(resource) {
                causes.required(place.field("limits"), "Limit must be set for non overcommitable resources");
            }
            continue;
        };
        if limit == text {
            continue;
        }
        let Ok(most) = limit.parse::<Quantity>() else { continue };
        let relation = match asked.cmp(&most) {
            std::cmp::Ordering::Equal => continue,
            _ if !is_overcommitted(resource) => "equal to",
            std::cmp::Ordering::Greater => "less than or equal to",
            std::cmp::Ordering::Less => continue,
        };
        let why = format!("must be {relation} {resource} limit of {limit}");
        causes.invalid(place.field("requests"), &text.into(), &why);
    }
    let has = |is: fn(&str) -> bool| {
        ["/limits", "/requests"].iter().any(|side| string_map(one, side).any(|(resource, _)| is(resource)))
    };
    if has(is_huge_page) && !has(|name| matches!(name, "cpu" | "memory")) {
        causes.forbidden(place, "HugePages require cpu or memory");
    }
}

/// Whether it is a number of whole pages, if the resource is pages.
fn fills_pages(resource: &str, amount: Quantity) -> bool {
    let Some(size) = resource.strip_prefix("hugepages-") else { return true };
    size.parse::<Quantity>()
        .is_ok_and(|page| page.milli_value() % 1000 == 0 && page.value() > 0 && amount.value() % page.value() == 0)
}

/// What the pod asks for as a whole is enough for its containers.
pub(super) fn of_pod(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if let Some(overhead) = spec.get("overhead") {
        requirements(&serde_json::json!({"limits": overhead}), &place.field("overhead"), causes);
    }
    let Some(whole) = spec.get("resources").filter(|whole| !whole.is_null()) else { return };
    let place = place.field("resources");
    if spec["os"]["name"] == "windows" {
        return causes.forbidden(place, "may not be set for a windows pod");
    }
    if whole.get("claims").is_some() {
        causes.forbidden(place.field("claims"), "claims may not be set for Resources at pod-level");
    }
    let (limits, asked) = (usage::amounts(whole, "/limits"), usage::amounts(whole, "/requests"));
    // A request may only be the default from its limit.
    let own = asked.keys().filter(|name| !limits.contains_key(*name)).map(|name| ("requests", name));
    for (side, name) in limits.keys().map(|name| ("limits", name)).chain(own) {
        if !matches!(name.as_str(), "cpu" | "memory") && !is_huge_page(name) {
            causes.unsupported(place.key(side, name), name, &["cpu", "hugepages-", "memory"]);
        }
    }
    for (index, container) in items(spec, "/containers").iter().enumerate() {
        for (name, own) in usage::amounts(container, "/resources/limits") {
            if let Some(most) = limits.get(&name).filter(|most| own > **most) {
                causes.invalid(
                    format_args!("{place}.containers[{index}][{name}].limits"),
                    &own.to_string().into(),
                    &format!("must be less than or equal to pod limits of {most}"),
                );
            }
        }
    }
    let mut parts = serde_json::json!({ "spec": spec });
    if let Some(spec) = parts["spec"].as_object_mut() {
        spec.remove("resources");
        spec.remove("overhead");
    }
    for (side, all) in [("requests", &asked), ("limits", &limits)] {
        for (name, sum) in usage::of_pod(&parts, side) {
            if let Some(own) = all.get(&name).filter(|own| **own < sum && (side == "requests" || is_huge_page(&name))) {
                let why = format!("must be greater than or equal to aggregate container {side} of {sum}");
                causes.invalid(place.key(side, &name), &own.to_string().into(), &why);
            }
        }
    }
}
