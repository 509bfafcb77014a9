//! What drivers offer: slices of pools of devices.
//!
//! Source: `pkg/apis/resource/validation/validation.go`; KEP-4815 (counters), KEP-5075 (shares), KEP-5007 (binding).

use api::names;
use api::quantity::{Format, Quantity};
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Filled, Most, Must, Text, Whole};
use super::{Seen, devices, volume};
use crate::meta::{items, string_map, text};

pub(super) const LINES: &[Line] = &[
    ("ResourceSliceSpec", "driver", Must("")),
    ("ResourceSliceSpec", "driver", Always(volume::driver)),
    ("ResourceSliceSpec", "", Whole(slice)),
    ("ResourcePool", "name", Must("")),
    ("ResourcePool", "", Whole(pool)),
    ("Device", "name", Always(names::dns1123_label)),
    ("Device", "", Whole(device)),
    ("DeviceTaint", "key", Always(names::qualified_name)),
    ("DeviceTaint", "value", Text(names::label_value)),
    ("DeviceTaint", "effect", Filled(&["NoExecute", "NoSchedule", "None"])),
    ("DeviceTaintSelector", "driver", Text(volume::driver)),
    ("DeviceTaintSelector", "device", Text(names::dns1123_label)),
    ("DeviceTaintSelector", "", Whole(tainted)),
    ("DeviceTaintRuleStatus", "conditions", Most(8)),
    ("ResourceSliceSpec", "sharedCounters", Most(8)),
    ("Device", "taints", Most(16)),
    ("Device", "consumesCounters", Most(2)),
    ("Device", "", Whole(binding)),
    ("CounterSet", "name", Must("")),
    ("CounterSet", "name", Text(names::dns1123_label)),
    ("CounterSet", "", Whole(counters)),
    ("DeviceCounterConsumption", "counterSet", Must("")),
    ("DeviceCounterConsumption", "counterSet", Text(names::dns1123_label)),
    ("DeviceCounterConsumption", "", Whole(counters)),
    ("CapacityRequestPolicy", "validValues", Most(10)),
];

const POOL_BYTES_MAX: usize = 253;
const ATTRIBUTE_BYTES_MAX: usize = 64;
/// Devices of a slice; half as many if any has taints or counters.
const DEVICES_MAX: usize = 128;
/// Attributes and capacities of a device together; counters of a set.
const ENTRIES_MAX: usize = 32;
const CONDITIONS_MAX: usize = 4;
/// How it is said from where devices are reached.
const WAYS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];

/// A slice has devices, which are reached from a node, from some or from all; or what the devices of its pool share.
fn slice(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    devices::driver(spec, place, causes);
    let told = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    one_way(
        spec,
        "must be either unset or set to a non-empty string",
        [told, ", but multiple fields are set"],
        place,
        causes,
    );
    if spec.get("nodeSelector").is_some() && items(spec, "/nodeSelector/nodeSelectorTerms").len() != 1 {
        let terms = &spec["nodeSelector"]["nodeSelectorTerms"];
        causes.invalid(
            place.field("nodeSelector.nodeSelectorTerms"),
            terms,
            "must have exactly one node selector term",
        );
    }
    let (all, sets) = (items(spec, "/devices"), items(spec, "/sharedCounters"));
    if !all.is_empty() && !sets.is_empty() {
        causes.invalid(place, &"".into(), "only one of `sharedCounters` or `devices` is allowed");
    }
    let is_large =
        all.iter().any(|one| !items(one, "/taints").is_empty() || !items(one, "/consumesCounters").is_empty());
    let most = if is_large { DEVICES_MAX / 2 } else { DEVICES_MAX };
    if all.len() > most {
        causes.too_many(place.field("devices"), all.len(), most);
    }
    for (list, named) in [("devices", all), ("sharedCounters", sets)] {
        for (index, name) in devices::twice(named) {
            causes.duplicate(place.item(list, index), name);
        }
    }
    for (index, device) in all.iter().enumerate() {
        let place = place.item("devices", index);
        if spec["perDeviceNodeSelection"] == true {
            let told = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            one_way(device, "must not be empty", [told, ""], &place, causes);
        } else if WAYS.iter().any(|way| device.get(way).is_some()) {
            let why = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            causes.invalid(place, &Value::Null, why);
        }
    }
}

/// A slice or a device says in one way from where it is reached. `of_empty` is told of a name that is; `more` of too many ways.
fn one_way(part: &Value, of_empty: &str, [told, more]: [&str; 2], place: &Place<'_>, causes: &mut Causes) {
    let mut ways = Vec::new();
    for (way, value) in WAYS.iter().filter_map(|way| Some((way, part.get(way)?))) {
        match value {
            Value::Bool(false) => causes.invalid(place.field(way), value, "must be either unset or set to true"),
            Value::String(name) if name.is_empty() => causes.invalid(place.field(way), value, of_empty),
            _ => ways.push(format!("`{way}`")),
        }
    }
    if let Some(name) = part["nodeName"].as_str().filter(|name| !name.is_empty()) {
        causes.invalid_text(place.field("nodeName"), name, names::dns1123_subdomain(name));
    }
    match ways.len() {
        0 => causes.required(place, told),
        1 => {}
        _ => causes.invalid(place, &format!("{{{}}}", ways.join(", ")).into(), &[told, more].concat()),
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

/// Which devices a rule taints.
fn tainted(selector: &Value, place: &Place<'_>, causes: &mut Causes) {
    for field in ["driver", "pool"].into_iter().filter(|field| selector[field] == "") {
        causes.required(place.field(field), "");
    }
    devices::driver(selector, place, causes);
    pool_name(text(selector, "/pool"), &place.field("pool"), causes);
}

/// A name as it is blamed: without its middle if it is longer than any may be.
fn shortened(name: &str) -> String {
    const BYTES_MAX: usize = 96;
    let ends = || Some([name.get(..BYTES_MAX / 2 - 1)?, name.get(name.len() + 2 - BYTES_MAX / 2..)?].join("..."));
    (name.len() > BYTES_MAX).then(ends).flatten().unwrap_or_else(|| name.to_owned())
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

fn device(device: &Value, place: &Place<'_>, causes: &mut Causes) {
    let entries = |field: &str| device[field].as_object().into_iter().flatten();
    let count = entries("attributes").chain(entries("capacity")).count();
    if count > ENTRIES_MAX {
        causes.invalid(
            place,
            &count.into(),
            &format!("the total number of attributes and capacities must not exceed {ENTRIES_MAX}"),
        );
    }
    attributes(device, place, causes);
    for (name, capacity) in entries("capacity") {
        let key = shortened(name);
        let place = place.key("capacity", &key);
        devices::qualified_name(name, &place, causes);
        match (capacity.get("requestPolicy"), place.field("requestPolicy")) {
            (None, _) => {}
            (Some(policy), place) if device["allowMultipleAllocations"] == true => {
                shares(
                    policy,
                    amount(&capacity["value"]).unwrap_or(Quantity::new(0, Format::DecimalSi)),
                    &place,
                    causes,
                );
            }
            (Some(_), place) => causes.forbidden(place, "allowMultipleAllocations must be true"),
        }
    }
    let mut seen = Seen::new();
    for (index, one) in items(device, "/consumesCounters").iter().enumerate() {
        if seen.again(&one["counterSet"]) {
            causes.duplicate(place.item("consumesCounters", index), one["counterSet"].clone());
        }
    }
}

fn counters(set: &Value, place: &Place<'_>, causes: &mut Causes) {
    let names: Vec<&String> = set["counters"].as_object().into_iter().flat_map(|all| all.keys()).collect();
    match names.len() {
        0 => causes.required(place.field("counters"), ""),
        1..=ENTRIES_MAX => names
            .iter()
            .for_each(|name| causes.invalid_text(place.key("counters", name), name, names::dns1123_label(name))),
        count => causes.too_many(place.field("counters"), count, ENTRIES_MAX),
    }
}

/// Who waits for a device to be ready must also be able to hear that it never will be.
pub(super) fn binding(device: &Value, place: &Place<'_>, causes: &mut Causes) {
    let lists =
        ["bindingConditions", "bindingFailureConditions"].map(|list| (list, items(device, &["/", list].concat())));
    for ((list, conditions), (other, others)) in [(lists[0], lists[1]), (lists[1], lists[0])] {
        if conditions.is_empty() && !others.is_empty() {
            causes.invalid(place.field(list), &Value::Null, &format!("{list} are required to use {other}"));
        } else if conditions.len() > CONDITIONS_MAX {
            causes.too_many(place.field(list), conditions.len(), CONDITIONS_MAX);
            continue;
        }
        for (index, name) in conditions.iter().filter_map(Value::as_str).enumerate() {
            causes.invalid_text(place.item(list, index), name, names::qualified_name(name));
            if conditions[..index].iter().any(|earlier| earlier == name) {
                causes.duplicate(place.item(list, index), name);
            }
            if list == lists[1].0 && others.iter().any(|awaited| awaited == name) {
                causes.invalid(place.item(list, index), &name.into(), &format!("{list} must not overlap with {other}"));
            }
        }
    }
}

fn amount(value: &Value) -> Option<Quantity> {
    value.as_str()?.parse().ok()
}

/// How much of a capacity a claim may have: one of some amounts, or any in a range.
fn shares(policy: &Value, whole: Quantity, place: &Place<'_>, causes: &mut Causes) {
    let listed: Vec<Quantity> = items(policy, "/validValues").iter().filter_map(amount).collect();
    match (listed.is_empty(), policy.get("validRange"), amount(&policy["default"])) {
        (true, None, _) => {}
        (false, Some(_), _) => {
            causes.forbidden(place, r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#);
        }
        (true, _, None) => causes.required(place.field("default"), "required when validRange is defined"),
        (false, _, None) => causes.required(place.field("default"), "required when validValues is defined"),
        (true, Some(range), Some(usual)) => ranged(range, usual, whole, &place.field("validRange"), causes),
        (false, None, Some(usual)) => {
            let mut seen = Seen::new();
            for (index, one) in listed.iter().enumerate() {
                let (place, shown) = (place.item("validValues", index), one.to_string().into());
                if listed[..index].last().is_some_and(|before| before > one) {
                    causes.invalid(place, &shown, "values must be sorted in ascending order");
                }
                if *one > whole {
                    causes.invalid(place, &shown, &format!("option is larger than capacity value: {whole}"));
                }
                if seen.again(one.value()) {
                    causes.duplicate(place, one.value().to_string());
                }
            }
            if !listed.contains(&usual) {
                causes.invalid(
                    place.field("validValues"),
                    &usual.to_string().into(),
                    "default value is not valid according to the requestPolicy",
                );
            }
        }
    }
}

fn ranged(range: &Value, usual: Quantity, whole: Quantity, place: &Place<'_>, causes: &mut Causes) {
    let [min, max, step] = ["min", "max", "step"].map(|field| amount(&range[field]));
    let Some(min) = min else { return causes.required(place.field("min"), "required when validRange is defined") };
    let mut refuse = |is_wrong: bool, field: &str, value: Quantity, why: String| {
        if is_wrong {
            causes.invalid(place.field(field), &value.to_string().into(), &why);
        }
    };
    refuse(min > whole, "min", min, format!("min is larger than capacity value: {whole}"));
    refuse(usual < min, "min", usual, format!("default is less than min: {min}"));
    if let Some(max) = max {
        refuse(min > max, "max", min, format!("min is larger than max: {max}"));
        refuse(max > whole, "max", max, format!("max is larger than capacity value: {whole}"));
        refuse(usual > max, "max", usual, format!("default is more than max: {max}"));
    }
    if let Some(step) = step {
        let first = min.add(step);
        refuse(first > whole, "step", step, format!("one step {first} is larger than capacity value: {whole}"));
        for value in [usual].into_iter().chain(max) {
            let is_between = value.sub(min).value().checked_rem(step.value()) != Some(0);
            refuse(is_between, "step", value, format!("value is not a multiple of a given step ({step}) from ({min})"));
        }
    }
}

/// An attribute has one value, of whatever type.
fn attributes(device: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, attribute) in device["attributes"].as_object().into_iter().flatten() {
        let key = shortened(name);
        let place = place.key("attributes", &key);
        devices::qualified_name(name, &place, causes);
        match attribute.as_object().map_or(0, serde_json::Map::len) {
            0 => causes.required(place, "exactly one value must be specified"),
            1 => {}
            _ => causes.invalid(place, attribute, "exactly one value must be specified"),
        }
        for (field, value) in string_map(attribute, "") {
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
