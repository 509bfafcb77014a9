//! How many pods it takes to bring what they use to the target.
//!
//! Pods that have just begun, and those whose use isn't known, count as it is the more careful: as using nothing if the others
//! ask for more pods, and as using all they may if the others ask for fewer.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::quantity::{Format, Quantity};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::MetricValueStatus;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::Observed;
use crate::owner::is_deleting;
use crate::pods::phase;

/// Seconds after its start in which a pod may use more than it will.
const SETTLES_WITHIN: i64 = 300;
/// Seconds after its start until which a pod that isn't ready never was.
const FIRST_READY_WITHIN: i64 = 30;
/// How far from the target is near enough, if the behaviour doesn't say.
const TOLERANCE: f64 = 0.1;

/// What a pod used, in thousandths.
pub(super) struct Sample {
    milli: i64,
    /// When it was measured, and over how many seconds.
    at: i64,
    window: i64,
}

pub(super) fn milli(text: &str) -> Option<i64> {
    text.parse::<Quantity>().ok().map(|amount| amount.milli_value())
}

impl Sample {
    /// A pod's value of a metric that isn't about resources.
    pub(super) fn of(milli: i64) -> Self {
        Self { milli, at: 0, window: 0 }
    }

    /// Reads a pod's use of a resource: one container's, or all of theirs.
    pub(super) fn read(metrics: &Value, resource: &str, container: Option<&str>) -> Option<Self> {
        let containers = metrics["containers"].as_array()?;
        let meant = containers.iter().filter(|one| container.is_none_or(|name| one["name"] == name));
        let used: Option<Vec<i64>> = meant.map(|one| milli(one["usage"][resource].as_str()?)).collect();
        let used = used.filter(|used| !used.is_empty())?;
        let at = metrics["timestamp"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        let window = metrics["window"].as_str().and_then(|window| window.parse::<SignedDuration>().ok());
        Some(Self {
            milli: used.into_iter().fold(0, i64::saturating_add),
            at: at.map_or(0, Timestamp::as_second),
            window: window.map_or(0, |window| window.as_secs()),
        })
    }
}

/// The use of one resource, and what is asked of it.
pub(super) struct Use<'a> {
    pub(super) observed: &'a Observed,
    pub(super) resource: &'a str,
    pub(super) container: Option<&'a str>,
    pub(super) samples: BTreeMap<&'a str, Sample>,
    pub(super) current: i32,
}

/// Pods by what their use says.
#[derive(Default)]
struct Groups<'a> {
    /// Their use counts.
    settled: BTreeMap<&'a str, i64>,
    /// They haven't got to work yet.
    unready: Vec<&'a str>,
    /// Nobody knows what they use.
    missing: Vec<&'a str>,
}

impl<'a> Use<'a> {
    /// Whether a pod's use of processor time says nothing yet.
    fn is_unready(&self, pod: &Pod, sample: &Sample) -> bool {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.into_iter().find(|condition| condition.type_ == "Ready");
        let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let Some((ready, started)) = ready.zip(started) else { return true };
        let (started, is_ready) = (started.0.as_second(), ready.status == "True");
        let changed = ready.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
        if started + SETTLES_WITHIN > self.observed.now {
            !is_ready || sample.at < changed + sample.window
        } else {
            !is_ready && started + FIRST_READY_WITHIN > changed
        }
    }

    fn groups(&self) -> Groups<'_> {
        let mut groups = Groups::default();
        for pod in self.observed.pods.iter().filter(|pod| !is_deleting(&pod.metadata) && phase(pod) != "Failed") {
            let name = pod.metadata.name.as_deref().unwrap_or("");
            match self.samples.get(name) {
                _ if phase(pod) == "Pending" => groups.unready.push(name),
                None => groups.missing.push(name),
                Some(sample) if self.resource == "cpu" && self.is_unready(pod, sample) => groups.unready.push(name),
                Some(sample) => drop(groups.settled.insert(name, sample.milli)),
            }
        }
        groups
    }

    /// What a pod asked for as a whole, in thousandths, if it did and no container is meant (KEP-2837).
    fn whole_request(&self, pod: &Pod) -> Option<i64> {
        let spec = pod.spec.as_ref().filter(|_| self.container.is_none())?;
        let request = milli(&spec.resources.as_ref()?.requests.as_ref()?.get(self.resource)?.0)?;
        let overhead = spec.overhead.as_ref().and_then(|overhead| milli(&overhead.get(self.resource)?.0));
        Some(request.saturating_add(overhead.unwrap_or(0)))
    }

    /// What each pod asked for, in thousandths.
    fn requests(&self) -> Result<BTreeMap<&str, i64>, String> {
        let of = |pod: &'a Arc<Pod>| {
            let name = pod.metadata.name.as_deref().unwrap_or("");
            if let Some(whole) = self.whole_request(pod) {
                return Ok((name, whole));
            }
            let spec = pod.spec.as_ref();
            let sidecars = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
            let sidecars = sidecars.filter(|one| one.restart_policy.as_deref() == Some("Always"));
            let all = spec.iter().flat_map(|spec| &spec.containers).chain(sidecars);
            let mut sum = 0_i64;
            for one in all.filter(|one| self.container.is_none_or(|name| one.name == name)) {
                let requests = one.resources.as_ref().and_then(|resources| resources.requests.as_ref());
                let amount = requests.and_then(|requests| milli(&requests.get(self.resource)?.0));
                let missing =
                    || format!("missing request for {} in container {} of Pod {name}", self.resource, one.name);
                sum = sum.saturating_add(amount.ok_or_else(missing)?);
            }
            Ok((name, sum))
        };
        self.observed.pods.iter().map(of).collect()
    }

    fn tolerance(&self, is_up: bool) -> f64 {
        let behavior = self.observed.autoscaler.spec.behavior.as_ref();
        let rules =
            behavior.and_then(|behavior| if is_up { &behavior.scale_up } else { &behavior.scale_down }.as_ref());
        let said = rules.and_then(|rules| milli(&rules.tolerance.as_ref()?.0));
        said.map_or(TOLERANCE, |milli| milli as f64 / 1000.0)
    }

    pub(super) fn is_near(&self, ratio: f64) -> bool {
        1.0 - self.tolerance(false) <= ratio && ratio <= 1.0 + self.tolerance(true)
    }

    /// How many pods it takes. `ratio` compares uses with the target; `all` is what a pod uses that uses all it may.
    fn replicas(
        &self,
        groups: &Groups<'_>,
        ratio: impl Fn(&BTreeMap<&str, i64>) -> f64,
        all: impl Fn(&str) -> i64,
    ) -> i32 {
        let first = ratio(&groups.settled);
        let up_with_unready = !groups.unready.is_empty() && first > 1.0;
        if !up_with_unready && groups.missing.is_empty() {
            return if self.is_near(first) {
                self.current
            } else {
                (first * groups.settled.len() as f64).ceil() as i32
            };
        }
        let mut uses = groups.settled.clone();
        if first != 1.0 {
            uses.extend(groups.missing.iter().map(|pod| (*pod, if first < 1.0 { all(pod) } else { 0 })));
        }
        if up_with_unready {
            uses.extend(groups.unready.iter().map(|pod| (*pod, 0)));
        }
        let second = ratio(&uses);
        let replicas = (second * uses.len() as f64).ceil() as i32;
        let turns = (first < 1.0 && second > 1.0) || (first > 1.0 && second < 1.0);
        let is_odd = (second < 1.0 && replicas > self.current) || (second > 1.0 && replicas < self.current);
        if self.is_near(second) || turns || is_odd { self.current } else { replicas }
    }

    fn known(&self) -> Result<Groups<'_>, String> {
        if self.observed.pods.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned());
        }
        let groups = self.groups();
        if groups.settled.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        Ok(groups)
    }

    /// By how much of what they asked for the pods use, in percent.
    pub(super) fn by_utilization(&self, target: i32) -> Result<(i32, MetricValueStatus), String> {
        let groups = self.known()?;
        let requests = self.requests()?;
        let request = |pod: &str| requests.get(pod).copied().unwrap_or(0);
        let percent = |uses: &BTreeMap<&str, i64>| {
            let (used, asked) = uses
                .iter()
                .fold((0.0, 0.0), |(used, asked), (pod, milli)| (used + *milli as f64, asked + request(pod) as f64));
            if asked > 0.0 { used * 100.0 / asked } else { 0.0 }
        };
        if groups.settled.keys().all(|pod| request(pod) == 0) {
            return Err("no metrics returned matched known pods".to_owned());
        }
        let full = i64::from(target.max(100));
        let all = |pod: &str| request(pod).saturating_mul(full) / 100;
        // Whole percents, as they are shown.
        let ratio = |uses: &BTreeMap<&str, i64>| percent(uses).trunc() / f64::from(target.max(1));
        let replicas = self.replicas(&groups, ratio, all);
        let now = MetricValueStatus {
            average_utilization: Some(percent(&groups.settled) as i32),
            ..self.average(&groups.settled)
        };
        Ok((replicas, now))
    }

    /// By how much a pod uses on average.
    pub(super) fn by_value(&self, target: &str) -> Result<(i32, MetricValueStatus), String> {
        let groups = self.known()?;
        let target = milli(target).filter(|milli| *milli > 0).ok_or("the target's average value can't be read")?;
        let ratio = |uses: &BTreeMap<&str, i64>| mean(uses) as f64 / target as f64;
        let replicas = self.replicas(&groups, ratio, |_| target);
        Ok((replicas, self.average(&groups.settled)))
    }

    fn average(&self, uses: &BTreeMap<&str, i64>) -> MetricValueStatus {
        let format = if self.resource == "memory" { Format::BinarySi } else { Format::DecimalSi };
        let value = Quantity::from_milli(mean(uses), format).to_string();
        let value = k8s_openapi::apimachinery::pkg::api::resource::Quantity(value);
        MetricValueStatus { average_value: Some(value), ..MetricValueStatus::default() }
    }
}

fn mean(uses: &BTreeMap<&str, i64>) -> i64 {
    let sum = uses.values().copied().fold(0, i64::saturating_add);
    sum / i64::try_from(uses.len()).unwrap_or(1).max(1)
}
