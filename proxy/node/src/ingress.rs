//! The Ingress controller: watches in, HTTP in front of Services out.
//!
//! One task owns the watches and makes the routes; servers read what it made last. Requests go straight to endpoints, so
//! that one which ends gets no new ones as soon as its slice says so, and finishes those that it has.
//!
//! Absences: no request waits for the API; no certificate is read but those that Ingresses of ours name.

mod addresses;
mod certificates;
mod forward;
mod http2;
mod lent;
mod serve;
mod turns;

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};
pub use proxy_core::ingress::CONTROLLER;
use proxy_core::ingress::{Objects, build, ours};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::mirror::Mirror;
use crate::owner::{at, interrupted};
use addresses::Addresses;
use certificates::Certificates;
use turns::Turns;

/// How long the first of several changes waits for the others.
const COALESCE: Duration = Duration::from_millis(5);

/// What the controller is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Where HTTP is served.
    pub http: SocketAddr,
    /// Where HTTPS is served.
    pub https: SocketAddr,
    /// By which addresses clients come; written into Ingresses. Controllers of one cluster are all told the same.
    pub addresses: Vec<IpAddr>,
}

/// What servers read.
#[derive(Default)]
pub(crate) struct Shared {
    turns: ArcSwap<Turns>,
    certificates: Certificates,
}

struct Controller {
    client: Client,
    addresses: Addresses,
    shared: Arc<Shared>,
    classes: Mirror<IngressClass>,
    ingresses: Mirror<Ingress>,
    services: Mirror<Service>,
    slices: Mirror<EndpointSlice>,
    secrets: Mirror<Secret>,
    /// Told whenever routes were made.
    routed: Arc<Notify>,
}

/// Runs the controller until `shutdown`; then what is being answered gets some seconds to end.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
pub fn run(client: Client, config: Config, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
    let shared = Arc::new(Shared::default());
    let http = serve::run(Arc::clone(&shared), config.http, false, shutdown.clone());
    let https = serve::run(Arc::clone(&shared), config.https, true, shutdown.clone());
    let routed = Arc::new(Notify::new());
    let controller = Controller {
        addresses: Addresses::new(client.clone(), &config.addresses),
        client,
        shared,
        classes: Mirror::new(),
        ingresses: Mirror::new(),
        services: Mirror::new(),
        slices: Mirror::new(),
        secrets: Mirror::new(),
        routed: Arc::clone(&routed),
    };
    Box::pin(async move {
        // Earlier every answer would be 404, which clients and caches believe; a closed port sends them to another node.
        let serve = async {
            if shutdown.run_until_cancelled(routed.notified()).await.is_some() {
                tokio::join!(http, https);
            }
        };
        tokio::join!(serve, shutdown.run_until_cancelled(controller.run()));
    })
}

fn hear<K: Resource>(mirror: &mut Mirror<K>, kind: &str, event: Option<watcher::Result<Event<K>>>) -> bool {
    match event {
        Some(Ok(event)) => mirror.hear(event),
        Some(Err(error)) => interrupted(kind, &error),
        // A watch never ends by itself.
        None => false,
    }
}

impl Controller {
    async fn run(mut self) {
        let all = watcher::Config::default;
        let client = self.client.clone();
        let mut classes = pin!(watcher(Api::<IngressClass>::all(client.clone()), all()).default_backoff());
        let mut ingresses = pin!(watcher(Api::<Ingress>::all(client.clone()), all()).default_backoff());
        let mut services = pin!(watcher(Api::<Service>::all(client.clone()), all()).default_backoff());
        let mut slices = pin!(watcher(Api::<EndpointSlice>::all(client.clone()), all()).default_backoff());
        let tls = all().fields("type=kubernetes.io/tls");
        let mut secrets = pin!(watcher(Api::<Secret>::all(client), tls).default_backoff());
        let mut due: Option<Instant> = None;
        loop {
            let changed = tokio::select! {
                event = classes.next() => hear(&mut self.classes, "ingressclasses", event),
                event = ingresses.next() => hear(&mut self.ingresses, "ingresses", event),
                event = services.next() => hear(&mut self.services, "services", event),
                event = slices.next() => hear(&mut self.slices, "endpointslices", event),
                event = secrets.next() => hear(&mut self.secrets, "secrets", event),
                () = at(due) => {
                    due = self.reconcile().await;
                    false
                }
            };
            if changed {
                let soon = Instant::now() + COALESCE;
                due = Some(due.map_or(soon, |due| due.min(soon)));
            }
        }
    }

    /// Makes routes and certificates of what is known; when Ingresses are to be looked at again.
    async fn reconcile(&mut self) -> Option<Instant> {
        let (classes, ingresses) = (self.classes.all()?, self.ingresses.all()?);
        let (services, slices, secrets) = (self.services.all()?, self.slices.all()?, self.secrets.all()?);
        let ours = ours(classes, ingresses);
        let routes = build(&ours, &Objects::new(services, slices));
        self.shared.certificates.set(&routes, secrets);
        let before = self.shared.turns.load_full();
        for (namespace, name) in routes.left_out.iter().filter(|place| !before.routes.left_out.contains(place)) {
            tracing::warn!(
                "Ingress {namespace}/{name} isn't served: its namespace's paths times their endpoints are too many"
            );
        }
        if before.routes != routes {
            self.shared.turns.store(Arc::new(Turns::new(routes)));
        }
        self.routed.notify_one();
        self.addresses.tell(&ours).await
    }
}
