//! Devices: what pods ask for and are given, and classes of them.
//!
//! Source: `pkg/apis/resource/validation/validation.go`.

use std::collections::HashSet;
use std::net::IpAddr;

use api::names;
use expressions::{CALL_COST_MAX, check};
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Bytes, Most, Must, Of, Text, Whole};
use super::seen::Seen;
use super::{slices, volume};
use crate::kinds::device::{allocated, id};
use crate::meta::{self, items, text};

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
    ("DeviceClaim", "requests", Most(32)),
    ("DeviceClaim", "constraints", Most(32)),
    ("DeviceClaim", "config", Most(32)),
    ("DeviceClassSpec", "selectors", Most(32)),
    ("DeviceClassSpec", "config", Most(32)),
    ("DeviceRequest", "firstAvailable", Most(SUBREQUESTS_MAX)),
    ("ExactDeviceRequest", "selectors", Most(32)),
    ("DeviceSubRequest", "selectors", Most(32)),
    ("DeviceAllocationResult", "results", Most(32)),
    ("DeviceAllocationResult", "config", Most(64)),
    ("DeviceConstraint", "requests", Most(32)),
    ("DeviceClaimConfiguration", "requests", Most(32)),
    ("DeviceAllocationConfiguration", "requests", Most(32)),
    ("ResourceClaimStatus", "reservedFor", Most(256)),
    ("DeviceRequestAllocationResult", "", Whole(slices::binding)),
    ("DeviceToleration", "key", Text(names::qualified_name)),
    ("DeviceToleration", "operator", Of(&["Equal", "Exists"])),
    ("DeviceToleration", "", Whole(toleration)),
    ("DeviceToleration", "effect", Of(&["NoExecute", "NoSchedule", "None"])),
    ("DeviceClassSpec", "extendedResourceName", Text(extended_name)),
    ("DeviceAllocationConfiguration", "opaque", Must("")),
    ("DeviceAllocationConfiguration", "source", Must("")),
    ("DeviceAllocationConfiguration", "source", Of(&["FromClaim", "FromClass"])),
    ("DeviceRequestAllocationResult", "shareID", Text(uuid)),
    ("AllocatedDeviceStatus", "driver", Must("")),
    ("AllocatedDeviceStatus", "driver", Always(volume::driver)),
    ("AllocatedDeviceStatus", "pool", Must("")),
    ("AllocatedDeviceStatus", "device", Always(names::dns1123_label)),
    ("AllocatedDeviceStatus", "conditions", Most(8)),
    ("AllocatedDeviceStatus", "", Whole(driver)),
    ("AllocatedDeviceStatus", "shareID", Text(uuid)),
    ("AllocatedDeviceStatus", "", Whole(|status, place, causes| opaque(status, "data", place, causes))),
    ("NetworkDeviceData", "interfaceName", Bytes(256)),
    ("NetworkDeviceData", "hardwareAddress", Bytes(128)),
    ("NetworkDeviceData", "ips", Most(16)),
    ("NetworkDeviceData", "", Whole(addresses)),
    ("DeviceSelector", "cel", Must("")),
    ("CELDeviceSelector", "", Whole(selector)),
    ("DeviceConstraint", "", Whole(constraint)),
    ("DeviceClaimConfiguration", "opaque", Must("")),
    ("DeviceClassConfiguration", "opaque", Must("")),
    ("OpaqueDeviceConfiguration", "driver", Must("")),
    ("OpaqueDeviceConfiguration", "driver", Always(volume::driver)),
    ("OpaqueDeviceConfiguration", "parameters", Must("")),
    ("OpaqueDeviceConfiguration", "", Whole(driver)),
    ("OpaqueDeviceConfiguration", "", Whole(|config, place, causes| opaque(config, "parameters", place, causes))),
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
const SUBREQUESTS_MAX: usize = 8;
const DRIVER_BYTES_MAX: usize = 63;
const OPAQUE_BYTES_MAX: usize = 10 * 1024;
const IDENTIFIER_BYTES_MAX: usize = 32;

/// Names of a list's elements that an element before them has.
pub(super) fn twice(all: &[Value]) -> impl Iterator<Item = (usize, &str)> {
    let mut seen = Seen::new();
    let named = all.iter().map(|one| text(one, "/name")).enumerate();
    named.filter(move |(_, name)| !name.is_empty() && seen.again(*name))
}

/// Constraints and configurations are about requests that there are.
fn claim(devices: &Value, place: &Place<'_>, causes: &mut Causes) {
    let requests = items(devices, "/requests");
    for (index, name) in twice(requests) {
        causes.duplicate(place.item("requests", index), name);
    }
    let known = request_names(requests);
    about_requests(devices, "constraints", &known, place, causes);
    about_requests(devices, "config", &known, place, causes);
}

fn about_requests(devices: &Value, list: &str, known: &HashSet<String>, place: &Place<'_>, causes: &mut Causes) {
    for (index, one) in items(devices, &["/", list].concat()).iter().enumerate() {
        let (of_one, mut seen) = (place.item(list, index), Seen::new());
        for (index, name) in items(one, "/requests").iter().filter_map(Value::as_str).enumerate() {
            let place = of_one.item("requests", index);
            if seen.again(name) {
                causes.duplicate(place, name);
            }
            request_name(name, known, &place, causes);
        }
    }
}

fn request_names(requests: &[Value]) -> HashSet<String> {
    let mut known: HashSet<String> = HashSet::new();
    for request in requests {
        let name = text(request, "/name");
        known.insert(name.to_owned());
        // More are refused, and each would repeat a name of any length.
        known.extend(
            items(request, "/firstAvailable")
                .iter()
                .take(SUBREQUESTS_MAX)
                .map(|sub| format!("{name}/{}", text(sub, "/name"))),
        );
    }
    known
}

fn request_name(name: &str, known: &HashSet<String>, place: &Place<'_>, causes: &mut Causes) {
    let has_parts = name.matches('/').count() < 2;
    for part in name.split('/').filter(|_| has_parts) {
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
        causes.duplicate(place.item("firstAvailable", index), name);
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

fn toleration(toleration: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (value, place) = (text(toleration, "/value"), place.field("value"));
    match text(toleration, "/operator") {
        "Exists" if !value.is_empty() => causes.invalid(place, &value.into(), "must be empty for operator `Exists`"),
        "Equal" => causes.invalid_text(place, value, names::label_value(value)),
        _ => {}
    }
}

/// What only a driver understands is a small object.
fn opaque(part: &Value, field: &str, place: &Place<'_>, causes: &mut Causes) {
    match &part[field] {
        value if value.to_string().len() > OPAQUE_BYTES_MAX => causes.too_long(place.field(field), OPAQUE_BYTES_MAX),
        Value::Null | Value::Object(_) => {}
        _ => causes.invalid(place.field(field), &"<value omitted>".into(), "must be a valid JSON object"),
    }
}

/// The longest expression. Source: `CELSelectorExpressionMaxLength`.
const BYTES_MAX: usize = 10 * 1024;

fn selector(selector: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (expression, place) = (text(selector, "/expression"), place.field("expression"));
    if expression.len() > BYTES_MAX {
        return causes.too_long(place, BYTES_MAX);
    }
    match check::selector(expression, causes.budget.get_or_insert_default()) {
        Ok(known) if known.cost > CALL_COST_MAX as f64 => causes.forbidden(place, "too complex, exceeds cost limit"),
        Ok(_) => {}
        Err(why) => causes.invalid_text(place, expression, vec![why]),
    }
}

/// Devices of a constraint agree in an attribute, or differ in it; it has a domain.
fn constraint(constraint: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut named = ["matchAttribute", "distinctAttribute"]
        .into_iter()
        .filter_map(|field| Some((field, constraint[field].as_str()?)));
    let Some((field, name)) = named.next() else {
        return causes.required(
            place,
            r#"exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set"#,
        );
    };
    if !name.is_empty() && !name.contains('/') {
        causes.invalid(place.field(field), &name.into(), "must include a domain");
    }
    qualified_name(name, &place.field(field), causes);
}

/// The name of an attribute or a capacity, perhaps behind a domain.
pub(super) fn qualified_name(name: &str, place: &Place<'_>, causes: &mut Causes) {
    if name.is_empty() {
        return causes.required(place, "name required");
    }
    let (domain, identifier) = name.split_once('/').map_or((None, name), |(domain, rest)| (Some(domain), rest));
    // Kubernetes overlooks a name with several slashes.
    if identifier.contains('/') {
        return;
    }
    if domain == Some("") || identifier.is_empty() {
        let part = if identifier.is_empty() { "name" } else { "domain" };
        return causes.required(place, &format!("the {part} must not be empty"));
    }
    if let Some(domain) = domain {
        if domain.len() > DRIVER_BYTES_MAX {
            causes.too_long(place, DRIVER_BYTES_MAX);
        }
        causes.invalid_text(place, domain, volume::driver(domain));
    }
    causes.invalid_text(place, identifier, names::c_identifier(identifier));
    if identifier.len() > IDENTIFIER_BYTES_MAX {
        causes.too_long(place, IDENTIFIER_BYTES_MAX);
    }
}

pub(super) fn driver(config: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(config, "/driver").len() > DRIVER_BYTES_MAX {
        causes.too_long(place.field("driver"), DRIVER_BYTES_MAX);
    }
}

/// A claim has devices for its own requests, keeps them until it gives them back, and is reserved only while it has any.
pub(super) fn status(old: &Value, new: &Value, causes: &mut Causes) {
    let (known, place) =
        (request_names(items(new, "/spec/devices/requests")), Place::OBJECT.field("status.allocation.devices"));
    for (index, result) in items(new, "/status/allocation/devices/results").iter().enumerate() {
        let place = place.item("results", index);
        request_name(text(result, "/request"), &known, &place.field("request"), causes);
        slices::pool_name(text(result, "/pool"), &place.field("pool"), causes);
    }
    about_requests(&new["status"]["allocation"]["devices"], "config", &known, &place, causes);
    of_drivers(new, causes);
    let (users, mut seen) = (items(new, "/status/reservedFor"), Seen::new());
    for (index, user) in users.iter().enumerate().filter(|(_, user)| seen.again(&user["uid"])) {
        causes.duplicate(format_args!("status.reservedFor[{index}]"), user["uid"].clone());
    }
    if meta::is_deleting(new) && new["status"].get("allocation").is_some() {
        let known: HashSet<&Value> = items(old, "/status/reservedFor").iter().collect();
        if !users.iter().all(|user| known.contains(user)) {
            let why = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
            causes.forbidden("status.reservedFor", why);
        }
    }
    match [old, new].map(|claim| claim["status"].get("allocation")) {
        [_, None] if !users.is_empty() => {
            causes.forbidden("status.reservedFor", "may not be specified when `allocated` is not set")
        }
        [Some(was), Some(is)] => {
            causes.excuse("status.allocation.");
            if was != is {
                causes.invalid("status.allocation", is, "field is immutable");
            }
        }
        _ => {}
    }
}

/// Drivers speak once of each device, and only of those that the claim has.
fn of_drivers(claim: &Value, causes: &mut Causes) {
    let (given, mut seen) = (allocated(claim), Seen::new());
    for (index, device) in items(claim, "/status/devices").iter().enumerate() {
        let place = Place::OBJECT.item("status.devices", index);
        slices::pool_name(text(device, "/pool"), &place.field("pool"), causes);
        if !given.contains(&id(device)) {
            causes.invalid(place, &id(device).into(), "must be an allocated device in the claim");
        }
        if seen.again(id(device)) {
            causes.duplicate(place, id(device));
        }
        super::status::conditions(device, &place, causes);
    }
}

/// An interface's addresses, each with the length of its network.
fn addresses(data: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, address) in items(data, "/ips").iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item("ips", index), address, interface(address));
        if seen.again(address) {
            causes.duplicate(place.item("ips", index), address);
        }
    }
}

fn interface(address: &str) -> Vec<String> {
    let read = address.split_once('/').and_then(|(ip, bits)| ip.parse::<IpAddr>().ok().zip(bits.parse::<u8>().ok()));
    let read = read.filter(|(ip, bits)| *bits <= if ip.is_ipv4() { 32 } else { 128 });
    match read.map(|(ip, bits)| format!("{ip}/{bits}")) {
        Some(canonical) if canonical == address => Vec::new(),
        Some(canonical) => vec![format!("must be in canonical form ({canonical:?})")],
        None => vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()],
    }
}

fn extended_name(name: &str) -> Vec<String> {
    let is_valid =
        !super::resources::is_native(name) && !name.starts_with("requests.") && names::qualified_name(name).is_empty();
    Vec::from_iter((!is_valid).then(|| "must be a valid extended resource name".to_owned()))
}

fn uuid(text: &str) -> Vec<String> {
    // Without dashes, with them, in braces, and as a URN.
    if !matches!(text.len(), 32 | 36 | 38 | 45) {
        return vec![format!("error validating uid: invalid UUID length: {}", text.len())];
    }
    let is_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    let is_valid = is_hex && text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    Vec::from_iter((!is_valid).then(|| "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal characters".to_owned()))
}
