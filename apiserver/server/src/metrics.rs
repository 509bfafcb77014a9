//! What the apiserver measures, under the names and labels that dashboards and alerts for kube-apiserver ask for.
//!
//! Bounds: labels name only what is served or configured, never what a client says; their series [go](forget) with it.
//!
//! Source: apiserver `pkg/endpoints/metrics`, `pkg/admission/metrics`, `pkg/util/flowcontrol/metrics`.

mod requests;
mod transient;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::fairness::census::Census;
use apiserver_core::{discovery, meta, storage_form};
use futures::{StreamExt as _, stream};
use process_metrics::{Process, as_classic};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use self::requests::Requests;
pub(crate) use self::requests::Watching;
pub(crate) use self::transient::Transient;
use crate::app::App;
use crate::docs::VERSION;
use crate::http::timed_out;
use crate::read::prefix_end;
use crate::{held, seats};

/// How long a scrape waits for the store: what it tells is needed most when that is away.
const COUNTING_MAX: Duration = Duration::from_secs(2);
const COUNTED_AT_ONCE: usize = 16;
/// Between looks for series of what is gone, should nobody scrape.
const FORGET_EVERY: Duration = Duration::from_secs(300);
const DAY: f64 = 86_400.0;
/// kube-apiserver's, from an hour on: alerts look at a day and a week.
const CERTIFICATE_SECONDS: [f64; 8] =
    [3600.0, DAY / 4.0, DAY, 2.0 * DAY, 7.0 * DAY, 30.0 * DAY, 90.0 * DAY, 360.0 * DAY];
const WEBHOOK_SECONDS: [f64; 8] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];

/// Of what is seldom counted.
pub(crate) type Labels = Vec<(&'static str, String)>;

pub(crate) fn labels(pairs: &[(&'static str, &str)]) -> Labels {
    pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

fn label<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.iter().find(|(own, _)| *own == name).map_or("", |(_, value)| value)
}

/// All series.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) requests: Requests,
    pub(crate) cached_pages: Counter,
    /// Seconds for which a request's certificate will still prove somebody.
    pub(crate) certificates_left: Histogram,
    terminations: Family<Labels, Counter>,
    outages: Transient<Labels, Counter>,
    webhooks: Transient<Labels, Histogram>,
    /// It only grows; the name of a counter would have to end with `_total`.
    passed_over: Transient<Labels, Gauge>,
    deprecated: Transient<Labels, Gauge>,
}

impl Metrics {
    /// `rejected` are the requests that got no seat.
    pub(crate) fn new(rejected: &Transient<Labels, Counter>) -> Self {
        let mut registry = Registry::default();
        let (major, minor, git) = VERSION;
        let build = Family::<Labels, Gauge>::default();
        build.get_or_create(&labels(&[("major", major), ("minor", minor), ("git_version", git)])).set(1);
        registry.register("kubernetes_build_info", "The version of the API that is served", build);
        registry.register("apiserver_flowcontrol_rejected_requests", "Requests that got no seat", rejected.family());
        let mut new = Self {
            requests: Requests::new(&mut registry),
            registry,
            cached_pages: Counter::default(),
            certificates_left: Histogram::new(CERTIFICATE_SECONDS),
            terminations: Family::default(),
            outages: Transient::new(Counter::default),
            webhooks: Transient::new(|| Histogram::new(WEBHOOK_SECONDS)),
            passed_over: Transient::new(Gauge::default),
            deprecated: Transient::new(Gauge::default),
        };
        let registry = &mut new.registry;
        registry.register(
            "apiserver_cache_list",
            "Pages of lists that were served from memory",
            new.cached_pages.clone(),
        );
        let name = "apiserver_admission_webhook_admission_duration_seconds";
        registry.register(name, "Calls of admission webhooks", new.webhooks.family());
        let name = "apiserver_admission_webhook_fail_open_count";
        registry.register(name, "Webhooks that failed, and were passed over", new.passed_over.family());
        let name = "apiserver_requested_deprecated_apis";
        registry.register(name, "Deprecated resources that were asked for", new.deprecated.family());
        let name = "apiserver_client_certificate_expiration_seconds";
        registry.register(name, "Time that is left to the certificates of requests", new.certificates_left.clone());
        let name = "apiserver_request_terminations";
        registry.register(name, "Requests that were ended in self-defence", new.terminations.clone());
        let name = "aggregator_unavailable_apiservice";
        registry.register(name, "Times that an APIService became unavailable", new.outages.family());
        new
    }

    /// A request was refused. It counts if that was for this server's own sake: a budget, for one, answers 429 too.
    pub(crate) fn refused(&self, refusal: &Status) {
        let is_self_defence = match refusal.code() {
            429 => [seats::too_many(), held::too_much()].contains(refusal),
            504 => *refusal == timed_out(),
            _ => false,
        };
        if is_self_defence {
            let code = refusal.code().to_string();
            self.terminations.get_or_create(&labels(&[("code", &code), ("component", "apiserver")])).inc();
        }
    }

    /// An APIService that was available, or new, is unavailable.
    pub(crate) fn became_unavailable(&self, name: &str, reason: &str) {
        self.outages.of(&labels(&[("name", name), ("reason", reason)])).inc();
    }

    /// A webhook was called. `kind` is `admit` for one that may change objects, else `validating`.
    pub(crate) fn webhook_called(&self, [name, kind, operation]: [&str; 3], is_rejected: bool, took: Duration) {
        let rejected = if is_rejected { "true" } else { "false" };
        let labels = labels(&[("name", name), ("operation", operation), ("rejected", rejected), ("type", kind)]);
        self.webhooks.of(&labels).observe(took.as_secs_f64());
    }

    pub(crate) fn webhook_passed_over(&self, name: &str, kind: &str) {
        self.passed_over.of(&labels(&[("name", name), ("type", kind)])).inc();
    }

    pub(crate) fn asked_for_deprecated(
        &self,
        &Resource { group, version, name, .. }: &Resource,
        subresource: &str,
        removed_in: &str,
    ) {
        let pairs = [
            ("group", group),
            ("removed_release", removed_in),
            ("resource", name),
            ("subresource", subresource),
            ("version", version),
        ];
        self.deprecated.of(&labels(&pairs)).set(1);
    }
}

/// The answer to a scrape.
pub(crate) async fn render(app: &App) -> String {
    let (mut counted, mut now, mut kept) = (Registry::default(), String::new(), String::new());
    counted.register("apiserver_storage_objects", "Objects in the store", objects(app).await);
    counted.register("aggregator_unavailable_apiservice", "Whether an APIService is unavailable", unavailable(app));
    register_seats(&app.seats.census(), &mut counted);
    let process = Process::default();
    process.register(&mut counted);
    // It counts open files, which are as many as connections.
    let _ = tokio::task::spawn_blocking(move || process.look()).await;
    // Writing to a string can't fail.
    let _ = text::encode_registry(&mut now, &counted).and_then(|()| text::encode(&mut kept, &app.metrics.registry));
    forget(app);
    // Each by itself: in OpenMetrics the gauge of unavailable APIServices has the name of their counter.
    as_classic(&now) + &as_classic(&kept)
}

/// Until shutdown, lets go of series that nobody comes for.
pub(crate) async fn look_after(app: Arc<App>) {
    while app.shutdown.run_until_cancelled(tokio::time::sleep(FORGET_EVERY)).await.is_some() {
        forget(&app);
    }
}

/// Removes the series of definitions, webhooks, APIServices and flow schemas that are gone.
fn forget(app: &App) {
    let (all, defined) = (&app.metrics, app.definitions.read().served());
    let served: HashSet<_> = resources::all().iter().chain(defined).map(|it| [it.group, it.version, it.name]).collect();
    all.requests.retain(&served);
    all.deprecated.retain(|of| served.contains(&["group", "version", "resource"].map(|name| label(of, name))));

    let webhooks: HashSet<String> = {
        let known = app.known.read();
        let kinds = ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"];
        let each = kinds.into_iter().flat_map(|kind| known.all(kind, "")).flat_map(|it| meta::items(it, "/webhooks"));
        each.map(|webhook| meta::text(webhook, "/name").to_owned()).collect()
    };
    all.webhooks.retain(|of| webhooks.contains(label(of, "name")));
    all.passed_over.retain(|of| webhooks.contains(label(of, "name")));

    let services: HashSet<String> = app.aggregation.last_looks().into_iter().map(|(name, _)| name).collect();
    all.outages.retain(|of| services.contains(label(of, "name")));
    app.seats.rejected.retain(|of| app.seats.has(label(of, "flow_schema"), label(of, "priority_level")));
}

/// What priority levels may use, and use now. A flow schema without requests has no series.
fn register_seats(all: &[Census], registry: &mut Registry) {
    let [shares, running, waiting]: [Family<Labels, Gauge>; 3] = Default::default();
    for Census { level, share, queues, .. } in all {
        shares.get_or_create(&labels(&[("priority_level", level)])).set(share.unwrap_or(0).into());
        for queue in queues {
            let whose = labels(&[("flow_schema", &queue.schema), ("priority_level", level)]);
            running.get_or_create(&whose).inc_by(queue.running as i64);
            waiting.get_or_create(&whose).inc_by(queue.waiting as i64);
        }
    }
    let registry = registry.sub_registry_with_prefix("apiserver_flowcontrol");
    registry.register("nominal_limit_seats", "A priority level's share of the seats", shares);
    registry.register("current_executing_requests", "Requests that have seats", running);
    registry.register("current_inqueue_requests", "Requests that wait for seats", waiting);
}

/// 1 or 0 for each APIService of another server.
fn unavailable(app: &App) -> Family<Labels, Gauge> {
    let all = Family::<Labels, Gauge>::default();
    for (name, has_failed) in app.aggregation.last_looks() {
        all.get_or_create(&labels(&[("name", &name)])).set(has_failed.into());
    }
    all
}

/// How many each resource has. What can't be counted in time is left out.
async fn objects(app: &App) -> Family<Labels, Gauge> {
    let mut all = app.definitions.read().resources(None);
    all.extend(resources::all().iter().filter(|resource| discovery::is_served(resource)));
    all.retain(|resource| resource.subresource.is_none() && resource.has_verb("watch"));
    let mut stored: Vec<_> = all.into_iter().map(storage_form::storage_resource).collect();
    stored.sort_by_key(|resource| (resource.group, resource.name));
    stored.dedup_by_key(|resource| (resource.group, resource.name));
    let counts = Family::<Labels, Gauge>::default();
    let count = async |resource: &'static Resource| {
        let (prefix, name) = (storage_form::prefix(resource), format!("{}.{}", resource.name, resource.group));
        if let Ok(count) = app.storage.count(&prefix, &prefix_end(&prefix)).await {
            counts.get_or_create(&labels(&[("resource", name.trim_end_matches('.'))])).set(count);
        }
    };
    let _ = tokio::time::timeout(COUNTING_MAX, stream::iter(stored).for_each_concurrent(COUNTED_AT_ONCE, count)).await;
    counts
}
