//! Telling Ingresses by which addresses they are reached.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use tokio::time::Instant;

/// No Ingress is written more often. Controllers that were given different addresses undo each other's writes, and would do so
/// as fast as the API answers.
const AGAIN: Duration = Duration::from_secs(10);

/// This controller's addresses, and who was told them.
pub(super) struct Addresses {
    client: Client,
    own: BTreeSet<String>,
    /// When Ingresses were written, by namespace, name and UID; none before [`AGAIN`].
    written: HashMap<(String, String, Option<String>), Instant>,
}

impl Addresses {
    pub(super) fn new(client: Client, addresses: &[IpAddr]) -> Self {
        Self { client, own: addresses.iter().map(ToString::to_string).collect(), written: HashMap::new() }
    }

    /// Tells those that say something else; when to look again whether they still do.
    pub(super) async fn tell(&mut self, ingresses: &[&Ingress]) -> Option<Instant> {
        self.written.retain(|_, at| at.elapsed() < AGAIN);
        let mut due = Vec::new();
        for ingress in ingresses.iter().filter(|ingress| !said(ingress).eq(&self.own)) {
            let key = (ingress.namespace().unwrap_or_default(), ingress.name_any(), ingress.uid());
            if !self.written.contains_key(&key) {
                self.write(&key.0, &key.1, said(ingress).collect()).await;
            }
            due.push(*self.written.entry(key).or_insert_with(Instant::now) + AGAIN);
        }
        due.into_iter().min()
    }

    async fn write(&self, namespace: &str, name: &str, before: Vec<&String>) {
        if !before.is_empty() {
            let why = "an ingress names other addresses; if that goes on, give all controllers the same `--address`";
            tracing::warn!(namespace, name, theirs = ?before, ours = ?self.own, "{why}");
        }
        let all: Vec<_> = self.own.iter().map(|ip| json!({"ip": ip})).collect();
        let patch = json!({"status": {"loadBalancer": {"ingress": all}}});
        let api = Api::<Ingress>::namespaced(self.client.clone(), namespace);
        match api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => {}
            // It is gone, and so is the matter.
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            Err(error) => tracing::warn!(%error, namespace, name, "an ingress isn't told its address"),
        }
    }
}

/// The addresses in its status.
fn said(ingress: &Ingress) -> impl Iterator<Item = &String> {
    let status = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.into_iter().flat_map(|status| status.ingress.iter().flatten()).filter_map(|ingress| ingress.ip.as_ref())
}
