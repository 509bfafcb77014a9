//! Requests for resources: how many, how long, with what outcome.

use std::collections::HashSet;
use std::sync::Arc;

use api::resources::Resource;
use apiserver_core::admission::Remarks;
use http::header;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::{Labels, Transient, labels};
use crate::http::{Call, is_stream};
use crate::router::Target;

/// Those of kube-apiserver's at which rules look, and finer ones below: most requests take less than its first, 5 ms.
const SECONDS: [f64; 13] = [0.000_25, 0.001, 0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 1.0, 2.0, 5.0, 30.0, 60.0];

/// What is asked of what.
#[derive(Debug, Clone, Copy, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Asked {
    dry_run: &'static str,
    group: &'static str,
    resource: &'static str,
    scope: &'static str,
    subresource: &'static str,
    verb: &'static str,
    version: &'static str,
}

#[derive(Debug, Clone, Copy, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Answered {
    code: u16,
    #[prometheus(flatten)]
    asked: Asked,
}

/// Authorization's verb as metrics call it.
fn verb(call: &Call, target: &Target, verb: &str) -> &'static str {
    match verb {
        _ if is_stream(target.subresource()) => "CONNECT",
        "get" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" => "POST",
        "update" => "PUT",
        "patch" if call.header(header::CONTENT_TYPE).starts_with("application/apply-patch") => "APPLY",
        "patch" => "PATCH",
        "delete" | "deletecollection" => "DELETE",
        _ => "other",
    }
}

impl Asked {
    fn of(target: &Target, verb: &'static str, dry_run: &'static str) -> Self {
        let scope = match target.namespace.as_str() {
            _ if target.name.is_some() || verb == "POST" => "resource",
            "" => "cluster",
            _ => "namespace",
        };
        let (&Resource { group, version, name: resource, .. }, subresource) = (target.resource, target.subresource());
        Self { dry_run, group, resource, scope, subresource, verb, version }
    }
}

/// Their series.
pub(crate) struct Requests {
    answered: Transient<Answered, Counter>,
    durations: Transient<Asked, Histogram>,
    own_durations: Transient<Asked, Histogram>,
    watches: Transient<Asked, Gauge>,
    reading: Gauge,
    mutating: Gauge,
}

impl Requests {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let inflight = Family::<Labels, Gauge>::default();
        let of_kind = |kind| inflight.get_or_create_owned(&labels(&[("request_kind", kind)]));
        let new = Self {
            answered: Transient::new(Counter::default),
            durations: Transient::new(|| Histogram::new(SECONDS)),
            own_durations: Transient::new(|| Histogram::new(SECONDS)),
            watches: Transient::new(Gauge::default),
            reading: of_kind("readOnly"),
            mutating: of_kind("mutating"),
        };
        registry.register("apiserver_current_inflight_requests", "Requests that are being answered", inflight);
        let registry = registry.sub_registry_with_label(("component".into(), "apiserver".into()));
        registry.register("apiserver_request", "Requests for resources", new.answered.family());
        let help = "From a request's head to its answer's";
        registry.register("apiserver_request_duration_seconds", help, new.durations.family());
        let help = "The same, from when it has its seat and without admission webhooks";
        registry.register("apiserver_request_sli_duration_seconds", help, new.own_durations.family());
        registry.register("apiserver_longrunning_requests", "Watches being served", new.watches.family());
        new
    }

    /// A request has its seat.
    pub(crate) fn begin(&self, call: &Call, target: &Target, verb: &str) -> Measured<'_> {
        let inflight = if call.method.is_safe() { &self.reading } else { &self.mutating };
        inflight.inc();
        let dry_run = if call.query.get("dryRun") == Some("All") { "All" } else { "" };
        let (asked, remarks) = (Asked::of(target, self::verb(call, target, verb), dry_run), call.remarks.clone());
        Measured { all: self, asked, inflight, received: call.received, seated: Instant::now(), remarks, code: None }
    }

    pub(crate) fn watch(&self, target: &Target) -> Watching {
        let gauge = self.watches.of(&Asked::of(target, "WATCH", "")).clone();
        gauge.inc();
        Watching(gauge)
    }

    /// Keeps the series of these resources alone, each by group, version and plural.
    pub(super) fn retain(&self, served: &HashSet<[&str; 3]>) {
        let stays = |asked: &Asked| served.contains(&[asked.group, asked.version, asked.resource]);
        self.answered.retain(|answered| stays(&answered.asked));
        self.durations.retain(stays);
        self.own_durations.retain(stays);
        self.watches.retain(stays);
    }
}

/// A request under way. It is counted when it is dropped: also if it is given up, at its deadline or by its client.
pub(crate) struct Measured<'a> {
    all: &'a Requests,
    asked: Asked,
    inflight: &'a Gauge,
    received: Instant,
    seated: Instant,
    remarks: Arc<Mutex<Remarks>>,
    code: Option<u16>,
}

impl Measured<'_> {
    pub(crate) fn answered(mut self, code: u16) {
        self.code = Some(code);
    }
}

impl Drop for Measured<'_> {
    fn drop(&mut self) {
        self.inflight.dec();
        let code = self.code.unwrap_or_else(|| if std::thread::panicking() { 500 } else { 504 });
        self.all.answered.of(&Answered { code, asked: self.asked }).inc();
        if matches!(self.asked.verb, "WATCH" | "CONNECT") {
            return;
        }
        let now = Instant::now();
        let own = (now - self.seated).saturating_sub(self.remarks.lock().with_webhooks);
        self.all.durations.of(&self.asked).observe((now - self.received).as_secs_f64());
        self.all.own_durations.of(&self.asked).observe(own.as_secs_f64());
    }
}

/// A watch is counted for as long as it has this.
pub(crate) struct Watching(Gauge);

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.dec();
    }
}
