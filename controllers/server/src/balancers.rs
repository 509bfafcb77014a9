//! Services that want a load balancer: what their controller is shown.

use std::sync::Arc;

use controllers_core::queue::Key;
use controllers_core::{Write, endpoint_slice, load_balancer};
use k8s_openapi::api::core::v1::Service;

use crate::cache::Place;
use crate::informers::{Caches, place};

/// All of them.
pub(crate) fn all(caches: &Caches) -> Vec<Arc<Service>> {
    caches.services.at(&[Place::Balanced])
}

pub(crate) fn key(service: &Service) -> Key {
    let (namespace, name) = place(&service.metadata);
    Key::Service(namespace, name)
}

/// Tells a Service its addresses. `kept`: ports of the nodes; `None`: somebody else sees to load balancers.
pub(crate) fn keep(caches: &Caches, seen: &endpoint_slice::Observed, kept: Option<&[u16]>, now: &str) -> Vec<Write> {
    let service = &*seen.service;
    let has_one = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()).is_some();
    let Some(kept) = kept.filter(|_| has_one || load_balancer::wants(service)) else { return Vec::new() };
    let (others, nodes) = (all(caches), caches.nodes.all());
    load_balancer::reconcile(&load_balancer::Observed { service, others, slices: &seen.slices, nodes, kept, now })
}
