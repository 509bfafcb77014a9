//! Jobs and what makes them at their times.
//!
//! Source: `pkg/apis/batch/validation/validation.go`.

use std::fmt::Display;

use api::cron::Schedule;
use api::equality::alike;
use api::names;
use api::selector::labels;
use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::{Seen, placement};
use crate::kinds::workload;
use crate::meta::{self, at, items, string_map, text};

/// Longest name, which leaves room for that of its Jobs.
const CRON_NAME_MAX: usize = 52;
/// Pods of an indexed Job that run at once.
const PARALLEL_MAX: i64 = 100_000;
/// The same, and indexes that may fail, if it has more completions than that and counts failures by index.
const OF_HUGE_MAX: i64 = 10_000;
/// The longest name of who manages a Job.
const MANAGER_BYTES_MAX: usize = 63;
/// Rules of a Job about its pods' failures, and values of one of them.
const FAILURE_RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

/// What a Job must say, here or in what makes Jobs.
pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let number = |name: &str| spec[name].as_i64();
    let is_set = |name: &str| spec.get(name).is_some_and(|value| !value.is_null());
    let mode = spec["completionMode"].as_str().unwrap_or("NonIndexed");
    if !matches!(mode, "Indexed" | "NonIndexed") {
        causes.unsupported(place.field("completionMode"), mode, &["NonIndexed", "Indexed"]);
    }
    if is_set("maxFailedIndexes") && !is_set("backoffLimitPerIndex") {
        causes.required(place.field("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    if mode == "Indexed" {
        if !is_set("completions") {
            causes.required(place.field("completions"), "when completion mode is Indexed");
        }
        if is_set("backoffLimitPerIndex") && number("completions") > Some(PARALLEL_MAX) {
            huge(spec, place, causes);
        }
        if let Some(many) = number("parallelism").filter(|many| *many > PARALLEL_MAX) {
            let why = format!("must be less than or equal to {PARALLEL_MAX} when completion mode is Indexed");
            causes.invalid(place.field("parallelism"), &many.into(), &why);
        }
        if let Some(most) = number("maxFailedIndexes").filter(|most| *most > PARALLEL_MAX) {
            let why = format!("must be less than or equal to {PARALLEL_MAX}");
            causes.invalid(place.field("maxFailedIndexes"), &most.into(), &why);
        }
        if let Some(most) =
            number("maxFailedIndexes").filter(|most| number("completions").is_some_and(|all| *most > all))
        {
            causes.invalid(place.field("maxFailedIndexes"), &most.into(), "must be less than or equal to completions");
        }
    } else {
        // What the mode can't be isn't told of once more for the limits.
        let limits: &[&str] = if mode == "NonIndexed" { &["backoffLimitPerIndex", "maxFailedIndexes"] } else { &[] };
        for field in limits.iter().copied().chain(["successPolicy"]).filter(|field| is_set(field)) {
            causes.invalid(place.field(field), &spec[field], "requires indexed completion mode");
        }
    }
    failures(spec, &place.field("podFailurePolicy"), causes);
    successes(spec, &place.field("successPolicy"), causes);
    if let Some(manager) = spec["managedBy"].as_str() {
        let place = place.field("managedBy");
        if manager.is_empty() {
            causes.required(place, "");
        } else {
            causes.invalid_text(place, manager, super::networking::domain_path(manager));
        }
        if manager.len() > MANAGER_BYTES_MAX {
            causes.too_long(place, MANAGER_BYTES_MAX);
        }
    }
    let (replace, at_replace) = (text(spec, "/podReplacementPolicy"), place.field("podReplacementPolicy"));
    match replace {
        "" if !is_set("podReplacementPolicy") => {}
        "Failed" => {}
        _ if is_set("podFailurePolicy") => causes.unsupported(at_replace, replace, &["Failed"]),
        "TerminatingOrFailed" => {}
        _ => causes.unsupported(at_replace, replace, &["Failed", "TerminatingOrFailed"]),
    }
    let restart = text(spec, "/template/spec/restartPolicy");
    let template = place.field("template");
    let of_pods = template.field("spec");
    let at_restart = of_pods.field("restartPolicy");
    match restart {
        // What isn't said is `Always`.
        "" | "Always" => causes.required(at_restart, r#"valid values: "OnFailure", "Never""#),
        "OnFailure" | "Never" if !is_set("podFailurePolicy") => {}
        "Never" => {}
        "OnFailure" if is_set("podFailurePolicy") => {
            causes.invalid(
                at_restart,
                &restart.into(),
                r#"only "Never" is supported when podFailurePolicy is specified"#,
            );
        }
        _ => causes.unsupported(at_restart, restart, &["OnFailure", "Never"]),
    }
}

/// Which of so many indexes have failed must fit into a status.
fn huge(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if spec["maxFailedIndexes"].is_null() {
        let why = format!("must be specified when completions is above {PARALLEL_MAX}");
        causes.required(place.field("maxFailedIndexes"), &why);
    }
    for field in
        ["parallelism", "maxFailedIndexes"].into_iter().filter(|field| spec[field].as_i64() > Some(OF_HUGE_MAX))
    {
        let when = format!("when completions are above {PARALLEL_MAX} and used with backoff limit per index");
        causes.invalid(
            place.field(field),
            &spec[field],
            &format!("must be less than or equal to {OF_HUGE_MAX} {when}"),
        );
    }
}

/// When enough pods have succeeded.
fn successes(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(policy) = at(spec, "/successPolicy").filter(|_| text(spec, "/completionMode") == "Indexed") else {
        return;
    };
    let (rules, all) = (items(policy, "/rules"), spec["completions"].as_i64().unwrap_or(0));
    if rules.is_empty() {
        causes
            .required(place.field("rules"), "at least one rules must be specified when the successPolicy is specified");
    } else if rules.len() > FAILURE_RULES_MAX {
        causes.too_many(place.field("rules"), rules.len(), FAILURE_RULES_MAX);
    }
    for (index, rule) in rules.iter().enumerate() {
        let place = place.item("rules", index);
        let (indexes, count) = (rule["succeededIndexes"].as_str(), rule["succeededCount"].as_i64());
        if indexes.is_none() && count.is_none() {
            causes.required(place, "at least one of succeededCount or succeededIndexes must be specified");
        }
        let known = indexes.map(|indexes| match ranges(indexes, all) {
            Ok(known) => known.iter().map(|(first, last)| last - first + 1).sum::<i64>(),
            Err(why) => {
                let why = format!("error parsing succeededIndexes: {why}");
                causes.invalid(place.field("succeededIndexes"), &indexes.into(), &why);
                0
            }
        });
        let Some(count) = count else { continue };
        let at_count = place.field("succeededCount");
        causes.not_negative(at_count, Some(count));
        let told = [
            (Some(all), "the number of specified completions"),
            (known, "the number of indexes in the specified succeededIndexes field"),
        ];
        for (most, told) in
            told.into_iter().filter_map(|(most, told)| Some((most?, told))).filter(|(most, _)| count > *most)
        {
            causes.invalid(at_count, &count.into(), &format!("must be less than or equal to {most} ({told})"));
        }
    }
}

/// The first and the last index of each range in a text such as `1,3-5`, all rising and below `end`.
pub(super) fn ranges(text: &str, end: i64) -> Result<Vec<(i64, i64)>, String> {
    const PARTS: &str = "violates the requirement that an index interval can have at most two parts separated by '-'";
    let mut previous = -1;
    let mut read = |part: &str| match part.parse::<i64>() {
        Err(_) => Err(format!("cannot convert string to integer for index: {part:?}")),
        Ok(index) if index >= end => Err(format!("too large index: {part:?}")),
        Ok(index) if index <= previous => Err(format!("non-increasing order, previous: {previous}, current: {index}")),
        Ok(index) => {
            previous = index;
            Ok(index)
        }
    };
    let range = |range: &str| match range.split_once('-') {
        None => read(range).map(|only| (only, only)),
        Some((_, rest)) if rest.contains('-') => Err(format!("the fragment {range:?} {PARTS}")),
        Some((first, last)) => Ok((read(first)?, read(last)?)),
    };
    text.split(',').filter(|_| !text.is_empty()).map(range).collect()
}

fn word(value: &str, place: impl Display, words: &[&str], causes: &mut Causes) {
    if value.is_empty() {
        let list: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
        causes.required(place, &format!("valid values: [{}]", list.join(" ")));
    } else if !words.contains(&value) {
        causes.unsupported(place, value, words);
    }
}

/// What is done about pods that fail.
fn failures(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let rules = items(spec, "/podFailurePolicy/rules");
    if rules.len() > FAILURE_RULES_MAX {
        causes.too_many(place.field("rules"), rules.len(), FAILURE_RULES_MAX);
    }
    for (index, rule) in rules.iter().enumerate().take(FAILURE_RULES_MAX) {
        let place = place.item("rules", index);
        let action = text(rule, "/action");
        word(action, place.field("action"), &["Count", "FailIndex", "FailJob", "Ignore"], causes);
        if action == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
            causes.invalid(place.field("action"), &action.into(), "requires the backoffLimitPerIndex to be set");
        }
        let (codes, conditions) = (at(rule, "/onExitCodes"), items(rule, "/onPodConditions"));
        if let Some(codes) = codes {
            exit_codes(codes, spec, &place.field("onExitCodes"), causes);
        }
        for (index, one) in conditions.iter().enumerate() {
            let place = place.item("onPodConditions", index);
            causes.invalid_text(place.field("type"), text(one, "/type"), names::qualified_name(text(one, "/type")));
            word(text(one, "/status"), place.field("status"), &["False", "True", "Unknown"], causes);
        }
        match (codes.is_some(), !conditions.is_empty()) {
            (true, true) => {
                causes.invalid_part(place, "specifying both OnExitCodes and OnPodConditions is not supported");
            }
            (false, false) => {
                causes.invalid_part(place, "specifying one of OnExitCodes and OnPodConditions is required");
            }
            _ => {}
        }
    }
}

fn exit_codes(codes: &Value, spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let operator = text(codes, "/operator");
    word(operator, place.field("operator"), &["In", "NotIn"], causes);
    let name = text(codes, "/containerName");
    let mut containers = ["containers", "initContainers"]
        .into_iter()
        .flat_map(|list| items(spec, &["/template/spec/", list].concat()))
        .map(|one| text(one, "/name"));
    if codes.get("containerName").is_some() && !containers.any(|one| one == name) {
        let why = "must be one of the container or initContainer names in the pod template";
        causes.invalid(place.field("containerName"), &name.into(), why);
    }
    let values: Vec<i64> = items(codes, "/values").iter().filter_map(Value::as_i64).collect();
    let of_list = place.field("values");
    if values.is_empty() {
        causes.invalid(of_list, &codes["values"], "at least one value is required");
    } else if values.len() > EXIT_CODES_MAX {
        causes.too_many(of_list, values.len(), EXIT_CODES_MAX);
    }
    let mut seen = Seen::new();
    for (index, value) in values.iter().enumerate() {
        let place = place.item("values", index);
        if operator == "In" && *value == 0 {
            causes.invalid(place, &0.into(), "must not be 0 for the In operator");
        }
        if seen.again(value) {
            causes.duplicate(place, *value);
        }
    }
    if !values.is_sorted() {
        causes.invalid(of_list, &codes["values"], "must be ordered");
    }
}

/// What is chosen for a Job selects its pods alone: by its UID and its name.
/// Source: `ValidateGeneratedSelector`.
fn chosen(object: &Value, causes: &mut Causes) {
    let (own, known) = ("/spec/template/metadata/labels", workload::job_labels(object));
    for (label, value) in &known {
        let place = format_args!("spec.template.metadata.labels[{label}]");
        let why = format!("must be '{value}'");
        match string_map(object, own).find(|(key, _)| key == label) {
            None => causes.required(place, &why),
            Some((_, told)) if told != value => {
                causes.invalid(place, &object["spec"]["template"]["metadata"]["labels"], &why)
            }
            Some(_) => {}
        }
    }
    let known = known.into_iter().map(|(label, value)| (label.to_owned(), value)).collect();
    let selector = &object["spec"]["selector"];
    if labels::from_label_selector(selector).is_ok_and(|selector| !selector.matches(&known)) {
        causes.invalid("spec.selector", selector, "`selector` not auto-generated");
    }
}

/// A Job finds its own pods.
pub(super) fn job(object: &Value, causes: &mut Causes) {
    if object["spec"]["manualSelector"] != true && !object["spec"]["selector"].is_null() {
        chosen(object, causes);
    }
    if object["spec"]["completionMode"] == "Indexed"
        && let Some(all @ 1..) = object["spec"]["completions"].as_i64()
    {
        let host = format!("{}-{}", meta::name(object), all - 1);
        if !names::dns1123_label(&host).is_empty() {
            let why = format!("will not able to create pod with invalid DNS label: {host}");
            causes.invalid("metadata.name", &meta::name(object).into(), &why);
        }
    }
    let selector = at(object, "/spec/selector");
    match selector {
        None => causes.required("spec.selector", ""),
        Some(_) => {
            placement::selector(selector, &Place::OBJECT.field("spec").field("selector"), causes);
        }
    }
    let own = "/spec/template/metadata/labels";
    let labels = string_map(object, own).map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    // None selects nothing.
    let selects = |selector| labels::from_label_selector(selector).map_or(true, |parsed| parsed.matches(&labels));
    if !selector.is_some_and(selects) {
        let labels = at(object, own).unwrap_or(&Value::Null);
        causes.invalid("spec.template.metadata.labels", labels, "`selector` does not match template `labels`");
    }
}

pub(super) fn cron_job(object: &Value, causes: &mut Causes) {
    let (name, spec) = (meta::name(object), &object["spec"]);
    if name.len() > CRON_NAME_MAX {
        causes.invalid("metadata.name", &name.into(), "must be no more than 52 characters");
    }
    let when = text(spec, "/schedule");
    if when.is_empty() {
        causes.required("spec.schedule", "");
    } else if let Err(why) = Schedule::read(when) {
        causes.invalid("spec.schedule", &when.into(), &why);
    }
    let job = &spec["jobTemplate"]["spec"];
    if let Some(selector) = at(job, "/selector") {
        causes.invalid("spec.jobTemplate.spec.selector", selector, "`selector` will be auto-generated");
    }
    if job["manualSelector"] == true {
        causes.unsupported_value("spec.jobTemplate.spec.manualSelector", &true.into(), &["nil", "false"]);
    }
}

/// Objections to the name of a time zone, in which case matters.
pub(super) fn time_zone(name: &str) -> Vec<String> {
    match name {
        "" => vec!["timeZone must be nil or non-empty string".to_owned()],
        "Local" => {
            vec!["timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()]
        }
        _ if jiff::tz::TimeZone::get(name).is_ok_and(|zone| zone.iana_name() == Some(name)) => Vec::new(),
        _ => vec![format!("unknown time zone {name}")],
    }
}

/// A template without what may change while a Job is free of pods: where they go, and what they take.
fn template(spec: &Value, is_free: bool) -> Value {
    let mut template = spec["template"].clone();
    if !is_free {
        return template;
    }
    template["metadata"].take();
    if let Some(pod) = template.get_mut("spec").and_then(Value::as_object_mut) {
        for field in ["nodeSelector", "tolerations", "schedulingGates"] {
            pod.remove(field);
        }
        let lists = pod.iter_mut().filter(|(list, _)| matches!(list.as_str(), "containers" | "initContainers"));
        for container in lists.filter_map(|(_, list)| list.as_array_mut()).flatten() {
            container["resources"].take();
        }
        if let Some(affinity) = pod.get_mut("affinity").and_then(Value::as_object_mut) {
            affinity.remove("nodeAffinity");
        }
        if pod.get("affinity") == Some(&json!({})) {
            pod.remove("affinity");
        }
    }
    template
}

/// What a Job was asked to do stays; how many at once, and how often it may fail, may change.
pub(super) fn job_update(old: &Value, new: &Value, causes: &mut Causes) {
    let (was, now) = (&old["spec"], &new["spec"]);
    // One that began without the newer labels needn't get them.
    if workload::job_labels(old).iter().any(|(label, _)| was["template"]["metadata"]["labels"].get(label).is_none()) {
        causes.excuse("spec.template.metadata.labels[batch.kubernetes.io/");
    }
    if was["completions"] != now["completions"] {
        // An indexed Job grows and shrinks as a whole.
        let (is_indexed, is_whole) = (now["completionMode"] == "Indexed", now["completions"] == now["parallelism"]);
        let why =
            if is_indexed { "can only be modified in tandem with spec.parallelism" } else { "field is immutable" };
        // That it has none at all is said already.
        if !is_indexed || !is_whole && !now["completions"].is_null() {
            causes.invalid("spec.completions", &now["completions"], why);
        }
    }
    for field in
        ["selector", "completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"]
    {
        if was[field] != now[field] {
            causes.invalid(format_args!("spec.{field}"), &now[field], "field is immutable");
        }
    }
    // Queues fit a Job to the room that they found for it, while it has no pods (KEP-2926, KEP-5440).
    let has_stopped = old["status"]["startTime"].is_null() || crate::meta::has_condition(old, "Suspended");
    let is_free = was["suspend"] == true && has_stopped && old["status"]["active"].as_i64().unwrap_or(0) == 0;
    if !alike("core.v1.PodTemplateSpec", &template(was, is_free), &template(now, is_free)) {
        let (field, part) = if is_free {
            ("spec.template.spec", &now["template"]["spec"])
        } else {
            ("spec.template", &now["template"])
        };
        causes.invalid(field, part, "field is immutable");
    }
}
