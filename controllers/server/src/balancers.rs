//! Services that want a load balancer: what their controller is shown.

use controllers_core::queue::Key;
use controllers_core::{Write, endpoint_slice, load_balancer};

use crate::cache::Place;
use crate::informers::{Caches, place};

/// The keys of those at a place.
pub(crate) fn at(caches: &Caches, wanted: Place) -> Vec<Key> {
    let places = caches.services.at(&[wanted]).into_iter().map(|service| place(&service.metadata));
    places.map(|(namespace, name)| Key::Service(namespace, name)).collect()
}

/// Tells a Service its addresses. `kept`: ports of the nodes; `None`: somebody else sees to load balancers.
pub(crate) fn keep(caches: &Caches, seen: &endpoint_slice::Observed, kept: Option<&[u16]>, now: &str) -> Vec<Write> {
    let service = &*seen.service;
    let has_one = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()).is_some();
    let Some(kept) = kept.filter(|_| has_one || load_balancer::wants(service)) else { return Vec::new() };
    let ports: Vec<Place> = load_balancer::wanted_ports(service).into_iter().map(Place::Port).collect();
    let (others, nodes) = (caches.services.at(&ports), caches.nodes.all());
    load_balancer::reconcile(&load_balancer::Observed { service, others, slices: &seen.slices, nodes, kept, now })
}
