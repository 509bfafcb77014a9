//! Autoscalers between `v2`, which is stored, and `v1`, which has fields for the processor alone. The rest travels in
//! annotations, so that nothing is lost when a client of `v1` writes back what it has read.
//!
//! Source: `pkg/apis/autoscaling/v1/conversion.go`.

use serde_json::{Value, json};

use crate::meta::{self, put, take};

const ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/";
/// Annotations, and what each carries.
const CARRIED: [(&str, &str); 4] = [
    ("metrics", "/spec/metrics"),
    ("behavior", "/spec/behavior"),
    ("current-metrics", "/status/currentMetrics"),
    ("conditions", "/status/conditions"),
];
const TARGET: &str = "/spec/targetCPUUtilizationPercentage";
/// Fields of a metric's source in `v2` and in `v1`. The first line counts that names the source, or none.
const FIELDS: [(&str, &str, &str); 14] = [
    ("object", "/describedObject", "/target"),
    ("object", "/target/averageValue", "/averageValue"),
    ("object", "/current/averageValue", "/averageValue"),
    ("external", "/metric/selector", "/metricSelector"),
    ("", "/metric/selector", "/selector"),
    ("", "/metric/name", "/metricName"),
    ("", "/name", "/name"),
    ("", "/container", "/container"),
    ("object external", "/target/value", "/targetValue"),
    ("", "/target/averageValue", "/targetAverageValue"),
    ("resource containerResource", "/target/averageUtilization", "/targetAverageUtilization"),
    ("object external", "/current/value", "/currentValue"),
    ("", "/current/averageValue", "/currentAverageValue"),
    ("resource containerResource", "/current/averageUtilization", "/currentAverageUtilization"),
];
/// Amounts of a source that `v1` writes even if there are none.
const ZEROS: [(&str, &str, &str); 6] = [
    ("metrics", "object", "targetValue"),
    ("current-metrics", "object", "currentValue"),
    ("current-metrics", "external", "currentValue"),
    ("current-metrics", "pods", "currentAverageValue"),
    ("current-metrics", "resource", "currentAverageValue"),
    ("current-metrics", "containerResource", "currentAverageValue"),
];
/// Fields in the order of Go's types; the others follow by their names.
const ORDER: &str = "type status lastTransitionTime reason kind name target metricName metricSelector targetValue \
    currentValue targetAverageUtilization currentAverageUtilization targetAverageValue currentAverageValue selector \
    matchLabels ScaleUp StabilizationWindowSeconds SelectPolicy Type Value";

pub(super) fn to_v1(object: &mut Value) {
    let cpu = |metric: &Value, side: &str| {
        metric["resource"][side].get("averageUtilization").filter(|_| metric["resource"]["name"] == "cpu").cloned()
    };
    for (list, side, field) in [
        ("/spec/metrics", "target", TARGET),
        ("/status/currentMetrics", "current", "/status/currentCPUUtilizationPercentage"),
    ] {
        if let Some(share) = meta::items(object, list).iter().find_map(|metric| cpu(metric, side)) {
            put(object, field, share);
        }
    }
    for (name, path) in CARRIED {
        let carried = match take(object, path) {
            Some(Value::Array(list)) => list
                .into_iter()
                .filter(|one| cpu(one, "target").is_none())
                .map(|one| metric(one, path, false))
                .collect(),
            other => with_initials(other.unwrap_or_default(), str::make_ascii_uppercase),
        };
        if !carried.is_null() && carried != json!([]) {
            object["metadata"]["annotations"][[ANNOTATION, name].concat()] = written(&with_zeros(name, carried)).into();
        }
    }
}

/// What an annotation carries, with the fields that Go never leaves out.
fn with_zeros(name: &str, mut carried: Value) -> Value {
    let fill = |part: Option<&mut Value>, field: &str, zero: Value| {
        if let Some(Value::Object(part)) = part {
            part.entry(field).or_insert(zero);
        }
    };
    for one in carried.as_array_mut().into_iter().flatten() {
        for (_, source, field) in ZEROS.iter().filter(|(of, ..)| *of == name) {
            fill(one.get_mut(source), field, "0".into());
        }
        fill((name == "conditions").then_some(one), "lastTransitionTime", Value::Null);
    }
    for way in ["ScaleUp", "ScaleDown"] {
        for field in ["StabilizationWindowSeconds", "Tolerance"] {
            fill(carried.get_mut(way), field, Value::Null);
        }
    }
    carried
}

fn written(part: &Value) -> String {
    match part {
        Value::Array(list) => format!("[{}]", list.iter().map(written).collect::<Vec<_>>().join(",")),
        Value::Object(map) => {
            let mut fields = Vec::from_iter(map);
            fields.sort_by_cached_key(|(name, _)| ORDER.split(' ').take_while(|known| *known != name.as_str()).count());
            let field = |(name, inner): (&String, &Value)| {
                format!("{name:?}:{}", if name == "matchLabels" { inner.to_string() } else { written(inner) })
            };
            format!("{{{}}}", fields.into_iter().map(field).collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

/// Removes the annotations that carry what is `below` a path.
pub(crate) fn forget_carried(object: &mut Value, below: &str) {
    let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) else { return };
    for (name, _) in CARRIED.iter().filter(|(_, path)| path.starts_with(below)) {
        annotations.remove(&[ANNOTATION, name].concat());
    }
    if annotations.is_empty() {
        meta::unset(object, "annotations");
    }
}

/// Makes them what they were: a write to the status can't change the spec, nor the other way round.
pub(crate) fn keep_carried(old: &Value, new: &mut Value, below: &str) {
    forget_carried(new, below);
    for key in CARRIED.iter().filter(|(_, path)| path.starts_with(below)).map(|(name, _)| [ANNOTATION, name].concat()) {
        if let Some(carried) = old["metadata"]["annotations"].get(&key) {
            new["metadata"]["annotations"][key] = carried.clone();
        }
    }
}

pub(super) fn to_v2(object: &mut Value) {
    let ty = api::schema::kind_type("autoscaling", "v2", "HorizontalPodAutoscaler");
    for (name, path) in CARRIED {
        let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
        let text = annotations.and_then(|all| all.remove(&[ANNOTATION, name].concat()));
        let carried = text.and_then(|text| api::decode::value(text.as_str()?.as_bytes()).ok());
        let Some(carried) = carried.filter(|all| !api::schema::is_zero(all)) else { continue };
        put(
            object,
            path,
            match carried {
                Value::Array(list) => list.into_iter().map(|one| metric(one, path, true)).collect(),
                other => with_initials(other, str::make_ascii_lowercase),
            },
        );
        // Anybody may have written it.
        if ty.is_some_and(|ty| api::decode::check(ty, &mut object.clone(), api::decode::Validation::Ignore).is_err()) {
            take(object, path);
        }
    }
    let cpu = |side: &str, amount: Value| json!({"type": "Resource", "resource": {"name": "cpu", side: amount}});
    if let Some(share) = take(object, TARGET) {
        let own = cpu("target", json!({"type": "Utilization", "averageUtilization": share}));
        object["spec"]["metrics"] = [meta::items(object, "/spec/metrics"), &[own]].concat().into();
    }
    if let Some(share) = take(object, "/status/currentCPUUtilizationPercentage")
        && meta::items(object, "/status/currentMetrics").is_empty()
    {
        object["status"]["currentMetrics"] = json!([cpu("current", json!({"averageUtilization": share}))]);
    }
}

/// An element of a `list` in the other version.
fn metric(mut metric: Value, list: &str, is_to_v2: bool) -> Value {
    let other_side = if list.starts_with("/spec") { "/current" } else { "/target" };
    for (kind, source) in metric.as_object_mut().into_iter().flatten().filter(|(_, source)| source.is_object()) {
        let mut given = source.take();
        if given["targetValue"] == "0" && given.get("averageValue").is_some() {
            take(&mut given, "/targetValue");
        }
        let is_own = |sources: &str| sources.is_empty() || sources.split(' ').any(|source| source == kind);
        let fields = FIELDS.iter().filter(|(of, v2, _)| is_own(of) && !v2.starts_with(other_side));
        for (from, to) in fields.map(|(_, v2, v1)| if is_to_v2 { (v1, v2) } else { (v2, v1) }) {
            if let Some(value) = take(&mut given, from) {
                put(source, to, value);
            }
        }
        let types = [
            ("/target/averageUtilization", "Utilization"),
            ("/target/averageValue", "AverageValue"),
            ("/target/value", "Value"),
        ];
        if let Some((_, ty)) = types.into_iter().find(|(field, _)| meta::at(source, field).is_some()) {
            put(source, "/target/type", ty.into());
        }
    }
    metric
}

/// Behaviour is written by the names of Go's fields.
fn with_initials(value: Value, change: fn(&mut str)) -> Value {
    match value {
        Value::Array(list) => list.into_iter().map(|one| with_initials(one, change)).collect(),
        Value::Object(map) => map
            .into_iter()
            .map(|(mut name, inner)| {
                name.get_mut(..1).into_iter().for_each(change);
                (name, with_initials(inner, change))
            })
            .collect(),
        other => other,
    }
}
