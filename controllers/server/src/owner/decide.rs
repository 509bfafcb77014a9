//! What controllers are shown that decide by the caches alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use controllers_core::queue::{Key, Workload};
use controllers_core::write::apart;
use controllers_core::{
    Write, bootstrap_token, certificate, cluster_info, deployment, device_claim, disruption, endpoint_slice, endpoints,
    namespace, node, pod_gc, protection, replica_set, role_aggregation,
};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};

use super::{Owner, after};
use crate::cache::Place;
use crate::informers::{has_pods, place};
use crate::workloads::{self, Unshown};
use crate::{balancers, device_claims, sign, volumes};

impl Owner {
    /// O1.
    fn unshown(&mut self, key: &Key, pods: &[Arc<Pod>]) -> Unshown {
        let now = self.now_ms();
        self.unseen.get_mut(key).map_or_else(Default::default, |unseen| unseen.not_seen_yet(pods, now))
    }

    pub(super) fn furnish(&self, object: &Arc<Namespace>, name: &str) -> Vec<Write> {
        namespace::reconcile(&namespace::Observed {
            namespace: object.clone(),
            service_account: self.caches.accounts.get(name, "default"),
            root_ca: self.caches.root_cas.get(name, namespace::ROOT_CA),
            root_ca_pem: self.config.root_ca.clone(),
        })
    }

    /// The writes that a key's controller asks for, and after how long to look again.
    pub(super) fn decide(&mut self, key: &Key) -> (Vec<Write>, Option<u64>) {
        let (now, unix) = self.clock();
        match key {
            Key::Deployment(ns, name) => {
                let Some(deployment) = self.caches.deployments.get(ns, name) else { return (Vec::new(), None) };
                let mut sets = self.caches.replica_sets.of(ns, key);
                let name = deployment::set_name(&deployment);
                if !sets.iter().any(|set| set.metadata.name.as_ref() == Some(&name)) {
                    sets.extend(self.caches.replica_sets.get(ns, &name));
                }
                let remains = |set: &&Arc<ReplicaSet>| {
                    deployment::waits_for(&deployment, set) && has_pods(&self.caches.pods, set)
                };
                let pods_remain = sets.iter().filter(remains).filter_map(|set| set.metadata.name.clone()).collect();
                let observed = deployment::Observed { deployment, sets, pods_remain, now, unix };
                (deployment::reconcile(&observed), after(deployment::next_look(&observed)))
            }
            Key::ReplicaSet(ns, name) => {
                let Some(set) = self.caches.replica_sets.get(ns, name) else {
                    self.unseen.remove(key);
                    self.failures.remove(key);
                    return (Vec::new(), None);
                };
                let pods = workloads::pods(&self.caches, ns, key);
                let (creating, deleting) = self.unshown(key, &pods);
                let failure = self.failures.get(key).cloned();
                let observed = replica_set::Observed { set, pods, creating, deleting, failure, now: unix };
                (replica_set::reconcile(&observed), after(replica_set::next_look(&observed)))
            }
            Key::Service(ns, name) => (self.of_service(ns, name, &now), None),
            Key::Port(port) => {
                self.look_at_balancers(Place::Port(*port));
                (Vec::new(), None)
            }
            Key::Node(name) => (self.of_node(name, now, unix), None),
            Key::EndedPods => (pod_gc::reconcile(self.caches.pods.at(&[Place::Ended]), pod_gc::ENDED_MAX), None),
            Key::StrandedPod(ns, name) => {
                let pod = self.caches.pods.get(ns, name).filter(|pod| pod_gc::is_stranded(pod));
                let (writes, again) = pod.map(|pod| pod_gc::free(&pod, unix)).unwrap_or_default();
                (writes, after(again))
            }
            Key::Disruption(ns, name) => {
                let pod = self.caches.pods.get(ns, name);
                let (writes, again) = pod.map(|pod| disruption::call_off(&pod, &now, unix)).unwrap_or_default();
                (writes, after(again))
            }
            Key::BootstrapToken(name) => {
                let Some(token) = self.caches.tokens.get("kube-system", name) else { return (Vec::new(), None) };
                let (write, again) = bootstrap_token::reconcile(&token, unix);
                if write.is_some() {
                    self.queue.add(Key::ClusterInfo, self.now_ms());
                }
                (write.into_iter().collect(), after(again))
            }
            Key::CertificateAge(name) => {
                let Some(request) = self.caches.certificates.get("", name) else { return (Vec::new(), None) };
                let (write, again) = certificate::clean(&request, sign::expires(&request), unix);
                (write.into_iter().collect(), after(again))
            }
            Key::Workload(kind, ns, name) => {
                // A CronJob has Jobs.
                let pods = if *kind == Workload::CronJob { Vec::new() } else { workloads::pods(&self.caches, ns, key) };
                let unshown = self.unshown(key, &pods);
                let failure = self.failures.get(key).cloned();
                let (writes, again) = workloads::decide(&self.caches, (*kind, ns, name), pods, unshown, failure, unix);
                (writes, after(again))
            }
            Key::PodDevices(ns, name) => {
                let pod = self.caches.pods.get(ns, name);
                let seen = pod.map(|pod| device_claims::seen(&self.caches, pod, ns, now));
                (seen.as_ref().map(device_claim::reconcile).unwrap_or_default(), None)
            }
            Key::ClusterInfo => {
                let map = self.caches.cluster_info.get(cluster_info::NAMESPACE, cluster_info::NAME);
                let write = map.and_then(|map| cluster_info::reconcile(&map, &self.caches.tokens.all(), unix));
                (write.into_iter().collect(), None)
            }
            Key::AttributesClass(name) => {
                let class = self.caches.attributes.get("", name);
                let having = [Place::Attributes(name.clone())];
                let (claims, volumes) = (self.caches.claims.at(&having), self.caches.volumes.at(&having));
                (class.and_then(|class| protection::attributes(&class, &claims, &volumes)).into_iter().collect(), None)
            }
            Key::PodGroup(ns, name) => {
                let (group, pods) = (self.caches.groups.get(ns, name), || self.caches.pods.of_namespace(ns));
                (group.and_then(|group| protection::group(&group, pods)).into_iter().collect(), None)
            }
            Key::ClusterRoles => (role_aggregation::reconcile(&self.caches.cluster_roles.all()), None),
            Key::Budget(..)
            | Key::Claim(..)
            | Key::Volume(_)
            | Key::ServiceRange(_)
            | Key::Policy(_)
            | Key::DeviceClaim(..)
            | Key::Quota(..)
            | Key::AccountToken(..)
            | Key::Certificate(_)
            | Key::Namespace(_)
            | Key::Object(_) => (Vec::new(), None),
        }
    }

    fn of_service(&self, namespace: &str, name: &str, now: &str) -> Vec<Write> {
        let endpoints = self.caches.endpoints.get(namespace, name);
        let Some(service) = self.caches.services.get(namespace, name) else {
            // Nobody owns them, but they are a Service's.
            return endpoints.and_then(|left| endpoints::left(&left)).into_iter().collect();
        };
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default();
        let pods = self.caches.pods.selected(namespace, &selector);
        let own = Place::Label(namespace.to_owned(), endpoint_slice::SERVICE_NAME.to_owned(), name.to_owned());
        let nodes = if endpoint_slice::weighs_zones(&service) {
            self.caches.nodes.all()
        } else {
            let names: BTreeSet<&str> = pods.iter().filter_map(|pod| node::node_of(pod)).collect();
            names.into_iter().filter_map(|name| self.caches.nodes.get("", name)).collect()
        };
        let nodes = nodes.into_iter().map(|node| (place(&node.metadata).1, node)).collect();
        let observed =
            endpoint_slice::Observed { service, pods, slices: self.caches.slices.at(&[own]), endpoints, nodes };
        apart([
            endpoint_slice::reconcile(&observed),
            Vec::from_iter(endpoints::reconcile(&observed)),
            Vec::from_iter(balancers::keep(&self.caches, &observed, self.config.balanced_by_nodes.as_deref(), now)),
        ])
    }

    fn of_node(&mut self, name: &str, now: String, unix: i64) -> Vec<Write> {
        let Some(node) = self.caches.nodes.get("", name) else { return Vec::new() };
        let lease = self.caches.leases.get("kube-node-lease", name);
        let silent_for = self.renewals.silence(name, lease.as_deref(), self.now_ms());
        let silent_for = silent_for.min(self.contact.unbroken_seconds());
        let pods = node::concerns_pods(&node, silent_for).then(|| Place::Node(name.to_owned()));
        let (pods, is_given_up) = (self.caches.pods.at(pods.as_slice()), self.zones.is_given_up(name));
        let jumps = self.jumps.since_taints(name, &node, unix, self.now_ms());
        let observed = node::Observed { node, pods, silent_for, is_given_up, jumps, now, unix };
        let now = (observed.now.clone(), self.now_ms());
        apart([
            node::reconcile(&observed),
            volumes::attachments(&self.caches, &mut self.attaching, name, now),
            Vec::from_iter(self.parts.reconcile(&observed.node)),
            Vec::from_iter(node::ttl::reconcile(&observed.node, self.caches.nodes.len())),
        ])
    }
}
