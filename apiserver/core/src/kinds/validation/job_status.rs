//! What is observed of a Job: whoever runs it tells its course as Kubernetes' own controller does (KEP-4368).
//!
//! Source: `pkg/apis/batch/validation/validation.go` ValidateJobStatusUpdate.

use serde_json::Value;

use super::Seen;
use super::batch::ranges;
use super::causes::Causes;
use crate::meta::{has_condition, items};

const WILL_SUCCEED: &str = "SuccessCriteriaMet";
const WILL_FAIL: &str = "FailureTarget";

pub(super) fn check(old: &Value, new: &Value, causes: &mut Causes) {
    counts(old, new, causes);
    conditions(old, new, causes);
    times(old, new, causes);
    indexes(old, new, causes);
    if has_condition(new, "Complete") || has_condition(new, "Failed") {
        ended(new, causes);
    }
}

/// Each pod is counted once, and for good.
fn counts(old: &Value, new: &Value, causes: &mut Causes) {
    let (spec, status, mut seen) = (&new["spec"], &new["status"], Seen::new());
    if status["ready"].as_i64() > status["active"].as_i64().or(Some(0)) {
        causes.invalid("status.ready", &status["ready"], "cannot set more ready pods than active");
    }
    // An indexed Job that shrinks forgets the successes of the indexes that it loses.
    let may_shrink = spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"];
    for (end, may_shrink) in [("succeeded", may_shrink), ("failed", false)] {
        let [was, is] = [old, new].map(|job| job["status"][end].as_i64().unwrap_or(0));
        if is < was && !may_shrink {
            causes.invalid(format_args!("status.{end}"), &is.into(), &format!("cannot decrease the {end} counter"));
        }
        for (index, uid) in status["uncountedTerminatedPods"][end].as_array().into_iter().flatten().enumerate() {
            let field = format_args!("status.uncountedTerminatedPods.{end}[{index}]");
            if uid == "" {
                causes.invalid(field, uid, "must not be empty");
            } else if seen.again(uid) {
                causes.duplicate(field, uid.clone());
            }
        }
    }
}

/// It has one end, which is announced first and then stays.
fn conditions(old: &Value, new: &Value, causes: &mut Causes) {
    let has = |ty: &str| has_condition(new, ty);
    let mut refuse = |what: String| causes.invalid_part("status.conditions", &format!("cannot {what}"));
    for end in ["Complete", "Failed", WILL_FAIL, WILL_SUCCEED] {
        if has_condition(old, end) && !has(end) {
            refuse(format!("disable the {}{end}=True condition", if end == WILL_SUCCEED { "" } else { "terminal " }));
        }
    }
    for (last, first) in [("Complete", WILL_SUCCEED), ("Failed", WILL_FAIL)] {
        if has(last) && !has(first) {
            refuse(format!("set {last}=True condition without the {first}=true condition"));
        }
    }
    for good in ["Complete", WILL_SUCCEED].into_iter().filter(|ty| has(ty)) {
        for bad in ["Failed", WILL_FAIL].into_iter().filter(|ty| has(ty)) {
            refuse(format!("set {good}=True and {bad}=true conditions"));
        }
    }
}

fn times(old: &Value, new: &Value, causes: &mut Causes) {
    const END: &str = "status.completionTime";
    let [[old_start, old_end], [start, end]] =
        [old, new].map(|job| ["startTime", "completionTime"].map(|time| job["status"][time].as_str()));
    match (has_condition(new, "Complete"), end) {
        (true, None) => causes.required(END, "completionTime is required for Complete jobs"),
        (false, Some(_)) => {
            causes.invalid(END, &end.into(), "cannot set completionTime when there is no Complete=True condition")
        }
        _ => {}
    }
    // All are in UTC and whole seconds by now, so their texts sort as they do.
    if end.is_some() && end < start && (start, end) != (old_start, old_end) {
        causes.invalid(END, &end.into(), "must be equal to or after `startTime`");
    }
    if old_end.zip(end).is_some_and(|(was, is)| was != is) {
        causes.invalid(END, &end.into(), "field is immutable");
    }
    let is_resumed = has_condition(old, "Suspended") && !has_condition(new, "Suspended");
    if old_start.is_some() && start != old_start && new["spec"]["suspend"] != true && !is_resumed {
        causes.invalid("status.startTime", &start.into(), "field is immutable for unsuspended job once set");
    }
}

/// Only a list that changes is judged: the Job may have shrunk since.
fn indexes(old: &Value, new: &Value, causes: &mut Causes) {
    let (spec, status) = (&new["spec"], &new["status"]);
    let read = |list: &str| ranges(status[list].as_str().unwrap_or(""), spec["completions"].as_i64().unwrap_or(0));
    let mut is_changed = false;
    for (list, may_be, unless) in [
        (
            "completedIndexes",
            spec["completionMode"] == "Indexed",
            "non-empty completedIndexes when non-indexed completion mode",
        ),
        (
            "failedIndexes",
            !spec["backoffLimitPerIndex"].is_null(),
            "non-null failedIndexes when backoffLimitPerIndex is null",
        ),
    ] {
        let Some(all) = status.get(list).filter(|all| **all != old["status"][list]) else { continue };
        is_changed = true;
        if !may_be {
            causes.invalid(format_args!("status.{list}"), all, &format!("cannot set {unless}"));
        } else if let Err(why) = read(list) {
            causes.invalid(format_args!("status.{list}"), all, &format!("error parsing {list}: {why}"));
        }
    }
    if is_changed {
        let mut all = ["completedIndexes", "failedIndexes"].map(|list| read(list).unwrap_or_default()).concat();
        all.sort_unstable();
        if let Some((_, (index, _))) = all.iter().zip(all.iter().skip(1)).find(|((_, last), (next, _))| next <= last) {
            let why = format!("failedIndexes and completedIndexes overlap at index: {index}");
            causes.invalid("status.failedIndexes", &status["failedIndexes"], &why);
        }
    }
}

/// Nothing is left of a Job that has ended.
fn ended(job: &Value, causes: &mut Causes) {
    let (status, uncounted) = (&job["status"], &job["status"]["uncountedTerminatedPods"]);
    for count in ["active", "terminating"].into_iter().filter(|count| status[count].as_i64() > Some(0)) {
        causes.invalid(
            format_args!("status.{count}"),
            &status[count],
            &format!("{count}>0 is invalid for finished job"),
        );
    }
    if !items(uncounted, "/succeeded").is_empty() || !items(uncounted, "/failed").is_empty() {
        causes.invalid("status.uncountedTerminatedPods", uncounted, "must be empty for finished job");
    }
    // One that is suspended ends without a start if it has nothing to do.
    let needs_no_start = job["spec"]["suspend"] == true && job["spec"]["completions"] == 0;
    if status.get("startTime").is_none() && !needs_no_start {
        causes.required("status.startTime", "startTime is required for finished job");
    }
}
