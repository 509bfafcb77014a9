//! What the scheduler counts, in Prometheus' text form under kube-scheduler's names.
//!
//! Source of the names: scheduler `metrics/metrics.go`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use scheduler_core::state::Counts;

/// What became of an attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Attempt {
    Scheduled,
    Unschedulable,
    Error,
}

impl Attempt {
    fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Unschedulable => "unschedulable",
            Self::Error => "error",
        }
    }
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ResultLabels {
    profile: String,
    result: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct AttemptsLabel {
    attempts: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct QueueLabel {
    queue: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PluginLabel {
    plugin: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TypeLabel {
    r#type: &'static str,
}

/// The counters; clones count together.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: std::sync::Arc<Registry>,
    attempts: Family<ResultLabels, Counter>,
    attempt_seconds: Family<ResultLabels, Histogram>,
    algorithm_seconds: Histogram,
    waited_seconds: Family<AttemptsLabel, Histogram>,
    attempts_each: Histogram,
    pending: Family<QueueLabel, Gauge>,
    unschedulable: Family<PluginLabel, Gauge>,
    cache: Family<TypeLabel, Gauge>,
    victims: Histogram,
    preemptions: Counter,
}

/// From a millisecond up to 16 s.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 15))
}

/// From ten milliseconds up to 90 minutes.
fn long_seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.01, 2.0, 20))
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let attempts = Family::<ResultLabels, Counter>::default();
        let attempt_seconds = Family::<ResultLabels, Histogram>::new_with_constructor(seconds);
        let algorithm_seconds = seconds();
        let waited_seconds = Family::<AttemptsLabel, Histogram>::new_with_constructor(long_seconds);
        let attempts_each = Histogram::new(exponential_buckets(1.0, 2.0, 5));
        let pending = Family::<QueueLabel, Gauge>::default();
        let unschedulable = Family::<PluginLabel, Gauge>::default();
        let cache = Family::<TypeLabel, Gauge>::default();
        let victims = Histogram::new(exponential_buckets(1.0, 2.0, 7));
        let preemptions = Counter::default();
        registry.register("scheduler_schedule_attempts", "Attempts to schedule pods, by result", attempts.clone());
        registry.register(
            "scheduler_scheduling_attempt_duration_seconds",
            "Time of attempts, with the binding",
            attempt_seconds.clone(),
        );
        registry.register(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Time of decisions",
            algorithm_seconds.clone(),
        );
        registry.register(
            "scheduler_pod_scheduling_sli_duration_seconds",
            "Time from a pod's coming to its being bound, by attempts",
            waited_seconds.clone(),
        );
        registry.register("scheduler_pod_scheduling_attempts", "Attempts that pods needed", attempts_each.clone());
        registry.register("scheduler_pending_pods", "Pods that wait, by queue", pending.clone());
        registry.register("scheduler_unschedulable_pods", "Pods that plugins keep from nodes", unschedulable.clone());
        registry.register("scheduler_cache_size", "Nodes, pods and assumed pods that are known", cache.clone());
        registry.register("scheduler_preemption_victims", "Pods evicted at once for another", victims.clone());
        registry.register("scheduler_preemption_attempts", "Pods that others were evicted for", preemptions.clone());
        Self {
            registry: std::sync::Arc::new(registry),
            attempts,
            attempt_seconds,
            algorithm_seconds,
            waited_seconds,
            attempts_each,
            pending,
            unschedulable,
            cache,
            victims,
            preemptions,
        }
    }
}

impl Metrics {
    /// All of them as text.
    #[must_use]
    pub fn render(&self) -> String {
        let mut out = String::new();
        // Writing to a string can't fail.
        let _ = text::encode(&mut out, &self.registry);
        process_metrics::as_classic(&out)
    }

    pub(crate) fn decided(&self, took: Duration) {
        self.algorithm_seconds.observe(took.as_secs_f64());
    }

    pub(crate) fn attempted(&self, profile: &str, attempt: Attempt, took: Duration) {
        let labels = ResultLabels { profile: profile.to_owned(), result: attempt.name() };
        self.attempts.get_or_create(&labels).inc();
        self.attempt_seconds.get_or_create(&labels).observe(took.as_secs_f64());
    }

    pub(crate) fn preempted(&self, victims: usize) {
        self.preemptions.inc();
        self.victims.observe(victims as f64);
    }

    pub(crate) fn count(&self, counts: &Counts) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let queues = [
            ("active", counts.active),
            ("backoff", counts.backoff),
            ("unschedulable", counts.parked),
            ("gated", counts.gated),
        ];
        for (queue, count) in queues {
            self.pending.get_or_create(&QueueLabel { queue }).set(number(count));
        }
        let caches = [("nodes", counts.nodes), ("pods", counts.pods), ("assumed_pods", counts.assumed)];
        for (r#type, count) in caches {
            self.cache.get_or_create(&TypeLabel { r#type }).set(number(count));
        }
        self.unschedulable.clear();
        for (plugin, count) in &counts.waits_for {
            self.unschedulable.get_or_create(&PluginLabel { plugin: plugin.to_string() }).set(number(*count));
        }
    }
}

/// Since when pods wait, and how often each was tried.
#[derive(Debug, Default)]
pub(crate) struct Waits(HashMap<String, (Instant, u32)>);

impl Waits {
    /// A pod was shown that has no node.
    pub(crate) fn begin(&mut self, uid: &str) {
        if !self.0.contains_key(uid) {
            self.0.insert(uid.to_owned(), (Instant::now(), 0));
        }
    }

    pub(crate) fn tried(&mut self, uid: &str) {
        if let Some((_, attempts)) = self.0.get_mut(uid) {
            *attempts += 1;
        }
    }

    /// A pod has a node or is gone.
    pub(crate) fn end(&mut self, uid: &str) -> Option<(Duration, u32)> {
        self.0.remove(uid).map(|(since, attempts)| (since.elapsed(), attempts))
    }
}

impl Metrics {
    pub(crate) fn bound(&self, waited: Duration, attempts: u32) {
        // More than this many are one label, as upstream.
        let label = if attempts >= 16 { "16+".to_owned() } else { attempts.to_string() };
        self.waited_seconds.get_or_create(&AttemptsLabel { attempts: label }).observe(waited.as_secs_f64());
        self.attempts_each.observe(f64::from(attempts));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_dashboards_know() {
        let metrics = Metrics::default();
        metrics.attempted("default-scheduler", Attempt::Scheduled, Duration::from_millis(3));
        metrics.count(&Counts { active: 2, nodes: 5, ..Counts::default() });
        let mut waits = Waits::default();
        waits.begin("p");
        waits.tried("p");
        let (waited, attempts) = waits.end("p").unwrap();
        metrics.bound(waited, attempts);
        let text = metrics.render();
        for line in [
            "scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"scheduled\"} 1",
            "scheduler_pending_pods{queue=\"active\"} 2",
            "scheduler_cache_size{type=\"nodes\"} 5",
            "scheduler_pod_scheduling_sli_duration_seconds_count{attempts=\"1\"} 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line}\n{text}");
        }
        assert_eq!(waits.end("p"), None);
    }
}
