//! Devices: what drivers offer, what pods ask for, and classes of both.
//!
//! Source: `pkg/apis/resource/validation/validation.go`.

use std::collections::HashSet;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Filled, Must, Of, Text, Whole};
use super::seen::Seen;
use super::volume;
use crate::cel::{Type, check};
use crate::meta::{items, string_map, text};

pub(super) const LINES: &[Line] = &[
    ("DeviceClaim", "", Whole(claim)),
    ("ResourceClaimTemplateSpec", "", Whole(volume::claim_template)),
    ("DeviceRequest", "name", Always(names::dns1123_label)),
    ("DeviceRequest", "", Whole(request)),
    ("ExactDeviceRequest", "deviceClassName", Must("")),
    ("ExactDeviceRequest", "deviceClassName", Text(names::dns1123_subdomain)),
    ("ExactDeviceRequest", "allocationMode", Of(MODES)),
    ("ExactDeviceRequest", "", Whole(count)),
    ("DeviceSubRequest", "name", Always(names::dns1123_label)),
    ("DeviceSubRequest", "deviceClassName", Must("")),
    ("DeviceSubRequest", "deviceClassName", Text(names::dns1123_subdomain)),
    ("DeviceSubRequest", "allocationMode", Of(MODES)),
    ("DeviceSubRequest", "", Whole(count)),
    ("DeviceSelector", "cel", Must("")),
    ("CELDeviceSelector", "", Whole(selector)),
    ("DeviceConstraint", "", Whole(constraint)),
    ("DeviceClaimConfiguration", "opaque", Must("")),
    ("DeviceClassConfiguration", "opaque", Must("")),
    ("OpaqueDeviceConfiguration", "driver", Must("")),
    ("OpaqueDeviceConfiguration", "driver", Always(names::dns1123_subdomain)),
    ("OpaqueDeviceConfiguration", "parameters", Must("")),
    ("OpaqueDeviceConfiguration", "", Whole(driver)),
    ("ResourceSliceSpec", "driver", Must("")),
    ("ResourceSliceSpec", "driver", Always(names::dns1123_subdomain)),
    ("ResourceSliceSpec", "", Whole(slice)),
    ("ResourcePool", "name", Must("")),
    ("ResourcePool", "", Whole(pool)),
    ("Device", "name", Always(names::dns1123_label)),
    ("Device", "", Whole(device)),
    ("DeviceTaint", "key", Always(names::qualified_name)),
    ("DeviceTaint", "value", Text(names::label_value)),
    ("DeviceTaint", "effect", Filled(&["NoExecute", "NoSchedule", "None"])),
    ("DeviceRequestAllocationResult", "driver", Must("")),
    ("DeviceRequestAllocationResult", "driver", Always(volume::driver)),
    ("DeviceRequestAllocationResult", "pool", Must("")),
    ("DeviceRequestAllocationResult", "device", Always(names::dns1123_label)),
    ("DeviceRequestAllocationResult", "", Whole(driver)),
    ("ResourceClaimConsumerReference", "resource", Must("")),
    ("ResourceClaimConsumerReference", "name", Must("")),
    ("ResourceClaimConsumerReference", "uid", Must("")),
];

const MODES: &[&str] = &["All", "ExactCount"];
const DRIVER_BYTES_MAX: usize = 63;
const POOL_BYTES_MAX: usize = 253;
const ATTRIBUTE_BYTES_MAX: usize = 64;
const IDENTIFIER_BYTES_MAX: usize = 32;

/// Names of a list's elements that an element before them has.
fn twice(all: &[Value]) -> impl Iterator<Item = (usize, &str)> {
    let mut seen = Seen::new();
    let named = all.iter().map(|one| text(one, "/name")).enumerate();
    named.filter(move |(_, name)| !name.is_empty() && seen.again(*name))
}

/// Constraints and configurations are about requests that there are.
fn claim(devices: &Value, place: &Place<'_>, causes: &mut Causes) {
    let requests = items(devices, "/requests");
    for (index, name) in twice(requests) {
        causes.duplicate(place.item("requests", index).field("name"), name);
    }
    let known = request_names(requests);
    for field in ["constraints", "config"] {
        for (index, one) in items(devices, &["/", field].concat()).iter().enumerate() {
            let (of_one, about) = (place.item(field, index), items(one, "/requests"));
            let mut seen = Seen::new();
            for (index, name) in about.iter().filter_map(Value::as_str).enumerate() {
                let place = of_one.item("requests", index);
                if seen.again(name) {
                    causes.duplicate(place, name);
                }
                request_name(name, &known, &place, causes);
            }
        }
    }
}

fn request_names(requests: &[Value]) -> HashSet<String> {
    let mut known: HashSet<String> = HashSet::new();
    for request in requests {
        let name = text(request, "/name");
        known.insert(name.to_owned());
        known.extend(items(request, "/firstAvailable").iter().map(|sub| format!("{name}/{}", text(sub, "/name"))));
    }
    known
}

fn request_name(name: &str, known: &HashSet<String>, place: &Place<'_>, causes: &mut Causes) {
    for part in name.split('/') {
        causes.invalid_text(place, part, names::dns1123_label(part));
    }
    if !known.contains(name) {
        let why =
            "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        causes.invalid(place, &name.into(), why);
    }
}

fn request(request: &Value, place: &Place<'_>, causes: &mut Causes) {
    let subrequests = items(request, "/firstAvailable");
    match (request.get("exactly").is_some(), !subrequests.is_empty()) {
        (false, false) => causes.required(place, "exactly one of `exactly` or `firstAvailable` is required"),
        (true, true) => {
            causes.invalid(
                place,
                &Value::Null,
                "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set",
            );
        }
        _ => {}
    }
    for (index, name) in twice(subrequests) {
        causes.duplicate(place.item("firstAvailable", index).field("name"), name);
    }
}

fn count(request: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (mode, count) = (text(request, "/allocationMode"), request["count"].as_i64().unwrap_or(0));
    if mode == "ExactCount" && count <= 0 {
        causes.invalid(place.field("count"), &count.into(), "must be greater than zero");
    } else if mode == "All" && count != 0 {
        causes.invalid(place.field("count"), &count.into(), "must not be specified when allocationMode is 'All'");
    }
}

/// The longest expression. Source: `CELSelectorExpressionMaxLength`.
const BYTES_MAX: usize = 10 * 1024;
/// Brackets within each other, alternatives, and words: the scheduler's parser goes down the stack for each, and one that ends takes the
/// process with it. With half as many again it does, where a thread has 2 MiB and the program isn't optimised.
const BRACKETS_MAX: usize = 10;
const ALTERNATIVES_MAX: usize = 30;
const WORDS_MAX: usize = 1000;

/// Whether a parser could exhaust its stack by the expression.
fn is_deep(expression: &str) -> bool {
    let (mut open, mut most, mut alternatives, mut words, mut is_within) = (0_usize, 0, 0, 0, false);
    for byte in expression.bytes() {
        match byte {
            b'(' | b'[' | b'{' => open += 1,
            b')' | b']' | b'}' => open = open.saturating_sub(1),
            b'?' => alternatives += 1,
            _ => {}
        }
        most = most.max(open);
        let is_word = byte.is_ascii_alphanumeric() || byte == b'_';
        words += usize::from(is_word && !is_within);
        is_within = is_word;
    }
    most > BRACKETS_MAX || alternatives > ALTERNATIVES_MAX || words > WORDS_MAX
}

fn selector(selector: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (expression, place) = (text(selector, "/expression"), place.field("expression"));
    if expression.len() > BYTES_MAX {
        return causes.too_long(place, BYTES_MAX);
    }
    let why = if is_deep(expression) {
        Some(format!(
            "compilation failed: more than {BRACKETS_MAX} brackets within each other, {ALTERNATIVES_MAX} alternatives or {WORDS_MAX} words"
        ))
    } else {
        match check::expression(expression, &[("device", Type::named("Device")), check::BINDINGS]) {
            Ok(known) if known.cost > crate::cel::CALL_COST_MAX as f64 => {
                return causes.forbidden(place, "too complex, exceeds cost limit");
            }
            Ok(known) => (!known.ty.may_be(&["bool"]))
                .then(|| format!("must evaluate to bool or the unknown type, not {}", known.ty)),
            Err(why) => Some(why),
        }
    };
    causes.invalid_text(place, expression, Vec::from_iter(why));
}

/// Devices of a constraint agree in an attribute, which has a domain.
fn constraint(constraint: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (whole, place) = (place, place.field("matchAttribute"));
    match constraint.get("matchAttribute").and_then(Value::as_str) {
        None if constraint.get("distinctAttribute").is_some() => {}
        None => causes.required(whole, r#"exactly one of "matchAttribute" or "distinctAttribute" is required"#),
        Some("") => causes.required(place, "name required"),
        Some(name) => {
            let identifier = match name.split_once('/') {
                None => {
                    causes.invalid(place, &name.into(), "must include a domain");
                    name
                }
                Some((domain, identifier)) => {
                    causes.invalid_text(place, domain, names::dns1123_subdomain(domain));
                    identifier
                }
            };
            causes.invalid_text(place, identifier, names::c_identifier(identifier));
            if identifier.len() > IDENTIFIER_BYTES_MAX {
                causes.too_long(place, IDENTIFIER_BYTES_MAX);
            }
        }
    }
}

fn driver(config: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(config, "/driver").len() > DRIVER_BYTES_MAX {
        causes.too_long(place.field("driver"), DRIVER_BYTES_MAX);
    }
}

/// Devices of a slice are reached from a node, from some or from all.
fn slice(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    driver(spec, place, causes);
    let places = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
    let told = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match places.iter().filter(|field| spec.get(**field).is_some_and(|value| *value != false && *value != "")).count() {
        0 => causes.required(place, told),
        1 => {}
        _ => causes.invalid(place, &Value::Null, &format!("{told}, but multiple fields are set")),
    }
    match spec["nodeName"].as_str() {
        None => {}
        Some("") => {
            causes.invalid(place.field("nodeName"), &"".into(), "must be either unset or set to a non-empty string");
        }
        Some(name) => causes.invalid_text(place.field("nodeName"), name, names::dns1123_subdomain(name)),
    }
    for (index, name) in twice(items(spec, "/devices")) {
        causes.duplicate(place.item("devices", index).field("name"), name);
    }
}

pub(super) fn pool_name(name: &str, place: &Place<'_>, causes: &mut Causes) {
    if name.len() > POOL_BYTES_MAX {
        causes.too_long(place, POOL_BYTES_MAX);
    }
    for part in name.split('/').filter(|_| !name.is_empty()) {
        causes.invalid_text(place, part, names::dns1123_subdomain(part));
    }
}

fn pool(pool: &Value, place: &Place<'_>, causes: &mut Causes) {
    pool_name(text(pool, "/name"), &place.field("name"), causes);
    if let Some(generation) = pool["generation"].as_i64().filter(|generation| *generation < 0) {
        causes.invalid(place.field("generation"), &generation.into(), "must be greater than or equal to zero");
    }
    let count = pool["resourceSliceCount"].as_i64().unwrap_or(0);
    if count <= 0 {
        causes.invalid(place.field("resourceSliceCount"), &count.into(), "must be greater than zero");
    }
}

/// An attribute has one value, of whatever type.
fn device(device: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, attribute) in device["attributes"].as_object().into_iter().flatten() {
        let place = place.key("attributes", name);
        match attribute.as_object().map_or(0, serde_json::Map::len) {
            0 => causes.required(place, "exactly one value must be specified"),
            1 => {}
            _ => causes.invalid(place, attribute, "exactly one value must be specified"),
        }
        for (field, value) in string_map(device, &format!("/attributes/{}", name.replace('~', "~0").replace('/', "~1")))
        {
            if value.len() > ATTRIBUTE_BYTES_MAX {
                causes.too_long(place.field(field), ATTRIBUTE_BYTES_MAX);
            }
            if field == "version" && !is_version(value) {
                let why = "must be a string compatible with semver.org spec 2.0.0";
                causes.invalid(place.field(field), &value.into(), why);
            }
        }
    }
}

/// Three numbers without zeros before them, and what may follow a `-` or a `+`. Source: semver.org.
pub(super) fn is_version(text: &str) -> bool {
    let (rest, build) = text.split_once('+').map_or((text, None), |(rest, build)| (rest, Some(build)));
    let (numbers, pre) = rest.split_once('-').map_or((rest, None), |(numbers, pre)| (numbers, Some(pre)));
    let is_number = |part: &str| {
        part.bytes().all(|b| b.is_ascii_digit()) && !part.is_empty() && (part == "0" || !part.starts_with('0'))
    };
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_pre = |part: &str| is_word(part) && (is_number(part) || !part.bytes().all(|b| b.is_ascii_digit()));
    numbers.split('.').count() == 3
        && numbers.split('.').all(is_number)
        && pre.is_none_or(|pre| pre.split('.').all(is_pre))
        && build.is_none_or(|build| build.split('.').all(is_word))
}

/// A claim has devices for its own requests, keeps them until it gives them back, and is reserved only while it has any.
pub(super) fn status(old: &Value, new: &Value, causes: &mut Causes) {
    let (known, place) =
        (request_names(items(new, "/spec/devices/requests")), Place::OBJECT.field("status.allocation.devices"));
    for (index, result) in items(new, "/status/allocation/devices/results").iter().enumerate() {
        let place = place.item("results", index);
        request_name(text(result, "/request"), &known, &place.field("request"), causes);
        pool_name(text(result, "/pool"), &place.field("pool"), causes);
    }
    let (users, mut seen) = (items(new, "/status/reservedFor"), Seen::new());
    for (index, user) in users.iter().enumerate().filter(|(_, user)| seen.again(&user["uid"])) {
        causes.duplicate(format_args!("status.reservedFor[{index}].uid"), user["uid"].clone());
    }
    match [old, new].map(|claim| claim["status"].get("allocation")) {
        [_, None] if !users.is_empty() => {
            causes.forbidden("status.reservedFor", "may not be specified when `allocated` is not set")
        }
        [Some(was), Some(is)] if was != is => causes.invalid("status.allocation", is, "field is immutable"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::is_version;

    #[test]
    fn versions_are_semantic() {
        for fine in ["1.2.3", "0.0.0", "1.0.0-alpha.1+build.5", "1.0.0+001"] {
            assert!(is_version(fine), "{fine}");
        }
        for wrong in ["", "1.2", "01.2.3", "1.2.3-", "1.2.3-01", "v1.2.3", "1.2.3+a_b"] {
            assert!(!is_version(wrong), "{wrong}");
        }
    }
}
