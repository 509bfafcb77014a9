//! What is to be done for each key, where that may take questions to the API.

use std::collections::BTreeMap;

use controllers_core::graph::Verdict;
use controllers_core::queue::{Key, Workload};
use controllers_core::{Write, certificate, device_claim, disruption, protection, volume};
use futures::future::BoxFuture;

use super::{Owner, Worked};
use crate::ask::{Owners, ask_for, check_owners, empty_namespace, end_orphans, keep_token, release};
use crate::cache::Place;
use crate::execute::{Made, execute};
use crate::{autoscalers, budgets, device_claims, policies, quotas, service_ranges, sign, volumes, workloads};

/// An object whose owner is there and wasn't shown yet is looked at again after this.
const UNSHOWN_PAUSE_MS: u64 = 5_000;
/// And one whose owner is of an unknown kind.
const UNKNOWN_PAUSE_MS: u64 = 30_000;

/// What is left to do for a key once the caches have been read.
type Work = BoxFuture<'static, Worked>;

/// G5: an owner that goes before it was ever shown leaves no trace in the graph, nor does one that never was.
fn until_next_check(said: &Owners) -> Option<u64> {
    said.is_one_there.then_some(UNSHOWN_PAUSE_MS).or(said.is_one_unknown.then_some(UNKNOWN_PAUSE_MS))
}

impl Owner {
    /// `None` if it has to wait for its turn.
    pub(super) fn work(&mut self, key: Key) -> Option<Work> {
        let writer = self.writer.clone();
        match &key {
            Key::Object(uid) => {
                let verdict = self.graph.look(uid);
                match verdict {
                    Verdict::Keep => self.write(key, Vec::new(), None),
                    Verdict::Act(writes) => self.write(key, writes, None),
                    Verdict::Check(owners) => {
                        // G2: the API says who is gone; the graph may have changed by then, so it decides again here.
                        let object_namespace = self.graph.namespace_of(uid).unwrap_or_default();
                        let decide = self.graph.around(uid);
                        let (warning, uid) = (self.graph.misplaced(uid, &self.clock().0), uid.clone());
                        Some(Box::pin(async move {
                            // Nothing depends on an event.
                            let _ = execute(&writer, warning.as_slice()).await;
                            let checked = check_owners(&writer, &owners, &object_namespace).await;
                            let (made, result, again) = match checked {
                                Err(error) => (Made::default(), Err(error), None),
                                Ok(said) => match decide.after_check(&uid, &said.gone) {
                                    Verdict::Act(writes) => {
                                        let (made, result) = execute(&writer, &writes).await;
                                        (made, result, None)
                                    }
                                    _ => (Made::default(), Ok(()), until_next_check(&said)),
                                },
                            };
                            Worked { key, made, result, again }
                        }))
                    }
                }
            }
            Key::Namespace(name) => {
                let Some(namespace) = self.caches.namespaces.get("", name) else {
                    return self.write(key, Vec::new(), None);
                };
                if namespace.metadata.deletion_timestamp.is_some() {
                    let (now, unix) = self.clock();
                    return Some(Box::pin(async move { empty_namespace(writer, key, &namespace, (&now, unix)).await }));
                }
                let writes = self.furnish(&namespace, name);
                self.write(key, writes, None)
            }
            Key::Workload(Workload::Autoscaler, namespace, name) => {
                let Some(autoscaler) = self.caches.workloads.autoscalers.get(namespace, name) else {
                    return self.write(key, Vec::new(), None);
                };
                let pods = self.caches.pods.clone();
                Some(Box::pin(autoscalers::keep(writer, key, autoscaler, pods, self.memories.clone())))
            }
            Key::ReplicaSet(namespace, _) | Key::Workload(_, namespace, _) => {
                let doubted = self.doubted(&key, namespace);
                if doubted.is_empty() {
                    let (writes, again) = self.decide(&key);
                    return self.write(key, writes, again);
                }
                let namespace = namespace.clone();
                Some(Box::pin(async move {
                    let (made, result) = ask_for(&writer.client, (&namespace, &key), doubted).await;
                    Worked { key, made, result, again: Some(0) }
                }))
            }
            Key::Certificate(name) => {
                let request = self.caches.certificates.get("", name);
                if let Some(request) = request.clone().filter(|request| certificate::is_undecided(request)) {
                    let nodes = self.caches.nodes.clone();
                    return Some(Box::pin(sign::approve(writer, key, request, nodes, self.clock())));
                }
                match request.filter(|request| certificate::waits(request)).zip(self.config.authority.clone()) {
                    Some((request, authority)) => {
                        Some(Box::pin(sign::sign(writer, key, authority, request, self.clock().0)))
                    }
                    None => self.write(key, Vec::new(), None),
                }
            }
            Key::AccountToken(namespace, name) => {
                let Some(secret) = self.caches.account_tokens.get(namespace, name) else {
                    return self.write(key, Vec::new(), None);
                };
                let root_ca = self.config.root_ca.clone();
                Some(Box::pin(async move {
                    Worked {
                        key,
                        made: Made::default(),
                        result: keep_token(&writer, &secret, &root_ca).await,
                        again: None,
                    }
                }))
            }
            Key::Quota(namespace, name) => {
                let (namespace, name) = (namespace.clone(), name.clone());
                Some(Box::pin(quotas::keep(writer, key, namespace, name, self.clock().1)))
            }
            Key::Claim(namespace, name) => {
                let pods = self.caches.pods.at(&[Place::Claim(namespace.clone(), name.clone())]);
                let (claim, now) = (self.caches.claims.get(namespace, name), self.now_ms());
                // Nothing else says to a volume that its claim is gone, or has found another.
                let left = volumes::left_by(&self.caches, (namespace, name), claim.as_deref());
                left.into_iter().for_each(|volume| self.queue.add(volume, now));
                match claim {
                    Some(claim) if protection::claim(&claim, &pods).is_some() => {
                        Some(Box::pin(release(writer, key, claim)))
                    }
                    Some(claim) => {
                        let seen = volumes::seen(&self.caches, claim, pods, self.clock().0);
                        Some(Box::pin(volumes::keep_claim(writer, key, seen)))
                    }
                    None => {
                        let own = volume::ephemeral(name, &pods);
                        self.write(key, own.into_iter().collect(), None)
                    }
                }
            }
            Key::DeviceClaim(namespace, name) => match self.caches.device_claims.get(namespace, name) {
                Some(claim) => {
                    let pods = device_claim::users(&claim).into_iter();
                    let pods = pods.filter_map(|(pod, _)| self.caches.pods.get(namespace, pod)).collect();
                    Some(Box::pin(device_claims::free(writer, key, claim, pods)))
                }
                None => self.write(key, Vec::new(), None),
            },
            Key::ServiceRange(name) => match self.caches.service_ranges.get("", name) {
                Some(range) => {
                    let all = self.caches.service_ranges.all();
                    Some(Box::pin(service_ranges::keep(writer, key, range, all, self.clock())))
                }
                None => self.write(key, Vec::new(), None),
            },
            Key::Policy(name) => match self.caches.policies.get("", name) {
                Some(policy) => Some(Box::pin(policies::check(writer, key, policy))),
                None => self.write(key, Vec::new(), None),
            },
            Key::Volume(name) => {
                let Some(volume) = self.caches.volumes.get("", name) else {
                    return self.write(key, Vec::new(), None);
                };
                let claim = volume::claimant(&volume).and_then(|(ns, name, _)| self.caches.claims.get(ns, name));
                Some(Box::pin(volumes::keep_volume(writer, key, volume, claim, self.clock().0)))
            }
            Key::Budget(namespace, name) => {
                let Some(budget) = self.caches.budgets.get(namespace, name) else {
                    return self.write(key, Vec::new(), None);
                };
                let (now, unix) = self.clock();
                let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()?.match_labels.clone());
                let pods = match selector.filter(|labels| !labels.is_empty()) {
                    Some(labels) => self.caches.pods.selected(namespace, &labels),
                    None => self.caches.pods.of_namespace(namespace),
                };
                let seen = disruption::Observed { budget, pods, scales: BTreeMap::new(), now, unix };
                Some(Box::pin(budgets::keep(writer, self.caches.clone(), key, seen)))
            }
            Key::Node(name) if self.caches.nodes.get("", name).is_none() => {
                self.renewals.forget(name);
                self.jumps.forget(name);
                let pods = self.caches.pods.at(&[Place::Node(name.clone())]);
                let (name, now, now_ms) = (name.clone(), self.clock().0, self.now_ms());
                let free = volumes::attachments(&self.caches, &mut self.attaching, &name, (now.clone(), now_ms));
                Some(Box::pin(async move {
                    let (made, mut result) = end_orphans(&writer, &name, &pods, &now).await;
                    if result.is_ok() {
                        result = execute(&writer, &free).await.1;
                    }
                    Worked { key, made, result, again: None }
                }))
            }
            _ => {
                let (writes, again) = self.decide(&key);
                self.write(key, writes, again)
            }
        }
    }

    fn write(&mut self, key: Key, writes: Vec<Write>, again: Option<u64>) -> Option<Work> {
        if !self.bursts.admit(&key, &writes) {
            return None;
        }
        let mut writer = self.writer.clone();
        writer.subject = workloads::subject(&self.caches, &key);
        Some(Box::pin(async move {
            let (made, result) = execute(&writer, &writes).await;
            Worked { key, made, result, again }
        }))
    }

    /// Pods that a ReplicaSet made and that aren't shown though they should be.
    fn doubted(&self, key: &Key, namespace: &str) -> Vec<String> {
        let now = self.now_ms();
        self.unseen.get(key).map_or_else(Vec::new, |u| u.doubted(&workloads::pods(&self.caches, namespace, key), now))
    }
}
