//! How fast an autoscaler may change its mind.
//!
//! It follows the least of what was lately asked for upwards and the most of it downwards, and then only as far as its policies
//! let it within their periods. Source: normalizeDesiredReplicasWithBehaviors in `pkg/controller/podautoscaler/horizontal.go`.

use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules};

use super::Observed;
use super::status::Report;

/// Seconds for which pods that were needed lately are kept, if nothing else is said.
const DOWN_WINDOW: i32 = 300;
/// No window and no period is longer, in seconds.
const KEPT: i64 = 3600;
/// Entries that are remembered: more than are made in that time.
const ENTRIES_MAX: usize = 1024;

/// What an autoscaler remembers of the last hour.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// What was asked for, with when that was.
    asked: Vec<(i64, i32)>,
    /// By how much the number of pods was changed, with when that was.
    changes: Vec<(i64, i32)>,
}

fn push(list: &mut Vec<(i64, i32)>, now: i64, value: i32) {
    list.retain(|(at, _)| at + KEPT > now);
    if list.len() >= ENTRIES_MAX {
        list.remove(0);
    }
    list.push((now, value));
}

impl Memory {
    /// What there is at the first look counts as asked for: it may have been a moment ago. Source: recordInitialRecommendation.
    pub(super) fn begin(&mut self, now: i64, current: i32) {
        if self.asked.is_empty() {
            self.asked.push((now, current));
        }
    }

    pub(super) fn note(&mut self, now: i64, change: i32) {
        push(&mut self.changes, now, change);
    }

    /// The last change wasn't made, and policies are not to count it.
    pub(super) fn take_back(&mut self) {
        self.changes.pop();
    }
}

/// Says nothing about policies: they are as the API's defaults are.
fn policies(rules: Option<&HPAScalingRules>, is_up: bool) -> Vec<HPAScalingPolicy> {
    let policy = |type_: &str, value| HPAScalingPolicy { type_: type_.to_owned(), value, period_seconds: 15 };
    let said = rules.and_then(|rules| rules.policies.clone()).filter(|policies| !policies.is_empty());
    let all_at_once = policy("Percent", 100);
    said.unwrap_or_else(|| if is_up { vec![policy("Pods", 4), all_at_once] } else { vec![all_at_once] })
}

/// How far the number may go in one direction now.
fn limit(rules: Option<&HPAScalingRules>, memory: &Memory, current: i32, now: i64, is_up: bool) -> i32 {
    let select = rules.and_then(|rules| rules.select_policy.as_deref()).unwrap_or("Max");
    if select == "Disabled" {
        return current;
    }
    let allowed = policies(rules, is_up).into_iter().map(|policy| {
        let recent = memory.changes.iter().filter(|(at, _)| at + i64::from(policy.period_seconds) > now);
        let before = f64::from(current) - recent.map(|(_, change)| f64::from(*change)).sum::<f64>();
        let value = f64::from(policy.value);
        match (policy.type_.as_str(), is_up) {
            ("Pods", true) => before + value,
            ("Pods", false) => before - value,
            (_, true) => (before * (1.0 + value / 100.0)).ceil(),
            (_, false) => (before * (1.0 - value / 100.0)).trunc(),
        }
    });
    // The largest change is the highest number upwards and the lowest downwards.
    let farthest = if (select == "Min") == is_up { allowed.reduce(f64::min) } else { allowed.reduce(f64::max) };
    let farthest = farthest.map_or(current, |limit| limit as i32);
    if is_up { farthest.max(current) } else { farthest.min(current) }
}

/// Follows what is asked for no faster than the rules allow.
pub(super) fn bound(observed: &Observed, memory: &mut Memory, asked: i32, current: i32, report: &mut Report) -> i32 {
    let spec = &observed.autoscaler.spec;
    let behavior = spec.behavior.as_ref();
    let up = behavior.and_then(|behavior| behavior.scale_up.as_ref());
    let down = behavior.and_then(|behavior| behavior.scale_down.as_ref());
    push(&mut memory.asked, observed.now, asked);
    let steady = steady(memory, observed.now, asked, current, (up, down));
    match steady.cmp(&asked) {
        std::cmp::Ordering::Greater => report.tell(
            "AbleToScale",
            true,
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        ),
        std::cmp::Ordering::Less => report.tell(
            "AbleToScale",
            true,
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        ),
        std::cmp::Ordering::Equal => {
            report.tell("AbleToScale", true, "ReadyForNewScale", "recommended size matches current size");
        }
    }
    let (least, most) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
    let highest = if behavior.is_some() {
        limit(up, memory, current, observed.now, true)
    } else {
        current.saturating_mul(2).max(4)
    };
    let lowest = limit(down, memory, current, observed.now, false);
    let (is_limited, reason, why, bounded) = if steady > most.min(highest) && steady > current {
        if most > highest {
            let why = "the desired replica count is increasing faster than the maximum scale rate";
            (true, "ScaleUpLimit", why, highest)
        } else {
            (true, "TooManyReplicas", "the desired replica count is more than the maximum replica count", most)
        }
    } else if steady < least.max(lowest) && steady < current {
        if least < lowest {
            let why = "the desired replica count is decreasing faster than the maximum scale rate";
            (true, "ScaleDownLimit", why, lowest)
        } else {
            (true, "TooFewReplicas", "the desired replica count is less than the minimum replica count", least)
        }
    } else {
        (false, "DesiredWithinRange", "the desired count is within the acceptable range", steady)
    };
    report.tell("ScalingLimited", is_limited, reason, why);
    bounded.clamp(least, most.max(least))
}

type Rules<'a> = (Option<&'a HPAScalingRules>, Option<&'a HPAScalingRules>);

/// Upwards no more than was asked for all the time, downwards no less than was ever asked for, each within its window.
fn steady(memory: &Memory, now: i64, asked: i32, current: i32, (up, down): Rules<'_>) -> i32 {
    let window = |rules: Option<&HPAScalingRules>, default| {
        i64::from(rules.and_then(|rules| rules.stabilization_window_seconds).unwrap_or(default))
    };
    let recent = |window: i64| memory.asked.iter().filter(move |(at, _)| *at > now - window).map(|(_, asked)| *asked);
    let floor = recent(window(up, 0)).fold(asked, i32::min);
    let ceiling = recent(window(down, DOWN_WINDOW)).fold(asked, i32::max);
    current.max(floor).min(ceiling)
}
