//! What a cluster is asked about a pod: each question finds the pod's class, lets it catch up, and searches.

use std::sync::Arc;

use k8s_openapi::api::core::v1 as wire;

use super::class::Own;
use super::search::Search;
use super::templates::Known;
use super::{Cluster, Wishes};
use crate::explain::{Explanation, unbound};
use crate::extension::Proposal;
use crate::failure::{Diagnosis, Failure, Objection};
use crate::oracle::{Decision, Scored};
use crate::pod::{Incoming, Refusal};
use crate::preemption::Loss;
use crate::spread::SpreadDefaults;

/// Up to so many nodes and pods, every decision is audited: it takes microseconds there, and tests, models and simulations are
/// of this size.
const AUDITED_NODES_MAX: usize = 64;
const AUDITED_PODS_MAX: usize = 512;

impl Cluster {
    /// What a pod wants; `None` if that can't be read.
    pub fn wishes(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Option<Arc<Wishes>> {
        self.class_of(pod, defaults).ok().map(|(_, wishes)| wishes)
    }

    /// Decides where a pod goes, as [`crate::oracle::schedule`] does, but keeps no scores.
    ///
    /// # Errors
    /// [`Failure`] says why there is no node for it.
    pub fn schedule(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<Decision, Failure> {
        self.decide(pod, defaults, |_| Vec::new())
    }

    /// The same, and why: with the scores of all feasible nodes.
    ///
    /// # Errors
    /// [`Failure`] says why there is no node for it.
    pub fn score(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<Decision, Failure> {
        self.decide(pod, defaults, |search| search.compared())
    }

    fn decide(
        &mut self,
        pod: &wire::Pod,
        defaults: &SpreadDefaults,
        scored: impl Fn(&mut Search<'_>) -> Vec<Scored>,
    ) -> Result<Decision, Failure> {
        let decided = self.search(pod, defaults, |search, start, before| {
            let node = search.find(start, before)?;
            search.assert_room(node);
            let (node, evaluated) = (search.name(node), search.evaluated());
            Ok(Decision { node, evaluated, scored: scored(search) })
        });
        decided.map_err(Failure::Refused)?
    }

    /// What [`crate::explain::explain`] says. A pod that has a node is taken from it.
    ///
    /// # Errors
    /// [`Refusal`] if it isn't scheduled at all.
    pub fn explain(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<Explanation, Refusal> {
        let pod = unbound(pod, |uid| self.remove_pod(uid).is_some());
        self.search(&pod, defaults, |search, _, before| search.explain(before))
    }

    /// Why nodes are out for a pod, though there may be others; and all ways that were found to make room on one.
    ///
    /// # Errors
    /// [`Refusal`] if it isn't scheduled at all.
    pub fn diagnose(
        &mut self,
        pod: &wire::Pod,
        defaults: &SpreadDefaults,
    ) -> Result<(Diagnosis, Vec<Proposal>), Refusal> {
        self.search(pod, defaults, |search, _, before| {
            let nodes = if before.is_some() { Arc::default() } else { search.ledger.order() };
            let mut proposals = Vec::new();
            (search.diagnose(&nodes, before, false, Some(&mut proposals)), proposals)
        })
    }

    /// The proposal by which least is lost, of those whose victims are on their node and below a priority.
    #[must_use]
    pub fn least_loss(&self, proposals: Vec<Proposal>, below: i32) -> Option<Proposal> {
        let loss = |Proposal { eviction, violations }: &Proposal| {
            let node = self.ledger.slot(&eviction.node)?;
            let victim = |uid: &String| {
                let pod = self.ledger.pod_of(uid).filter(|pod| pod.node == node)?;
                Some((self.ledger.shapes.get(pod.shape).priority, pod.started))
                    .filter(|(priority, _)| *priority < below)
            };
            let victims: Vec<_> = eviction.victims.iter().map(victim).collect::<Option<_>>()?;
            (!victims.is_empty()).then(|| Loss::of(*violations, victims.into_iter()))
        };
        let possible = proposals.into_iter().filter_map(|proposal| Some((loss(&proposal)?, proposal)));
        possible.min_by_key(|(loss, _)| *loss).map(|(_, proposal)| proposal)
    }

    /// Prepares a search for a pod. `ask` is also given where a scan begins, and what keeps the pod from all nodes.
    fn search<T>(
        &mut self,
        pod: &wire::Pod,
        defaults: &SpreadDefaults,
        ask: impl FnOnce(&mut Search<'_>, &mut usize, Option<Objection>) -> T,
    ) -> Result<T, Refusal> {
        let (class, _) = self.class_of(pod, defaults)?;
        let devices = self.want_devices(pod);
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let nominated = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref());
        self.recycle();
        let Self { classes, ledger, budgets, found, profiles, next_start, .. } = self;
        Ok(classes.with(class, |class| {
            class.catch_up(ledger);
            if ledger.node_count() <= AUDITED_NODES_MAX && ledger.pod_count() <= AUDITED_PODS_MAX {
                ledger.audit();
                class.audit(ledger);
            }
            let nominated = nominated.and_then(|name| ledger.slot(name));
            let (wanted, devices, before) = match (ledger.want(pod, profiles.of(pod).filters), devices) {
                (Ok(wanted), Ok(devices)) => (wanted, devices, None),
                (Err(objection), _) | (_, Err(objection)) => (None, None, Some(objection)),
            };
            let stock = devices.as_ref().and_then(|wanted| ledger.take_stock(wanted));
            let own = Own { uid, room: ledger.room(uid), wanted: wanted.as_ref(), devices: devices.as_ref(), stock };
            found.clear();
            ask(&mut Search { ledger, class, budgets, found, own, nominated, out: 0 }, next_start, before)
        }))
    }

    /// The number of a pod's class, and all that it wants.
    fn class_of(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<(u64, Arc<Wishes>), Refusal> {
        self.latest.uid.clear();
        self.latest.kind = None;
        self.classes.shed(self.ledger.node_count());
        self.known_class(pod, defaults).map_or_else(|| self.read(pod, defaults), Ok)
    }

    /// The same, if one like it was read.
    fn known_class(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Option<(u64, Arc<Wishes>)> {
        let (uid, node) = (pod.metadata.uid.as_ref()?, pod.spec.as_ref()?.node_name.as_ref());
        if uid.is_empty() || node.is_some_and(|node| !node.is_empty()) {
            return None;
        }
        let template = self.ledger.templates.find(pod)?;
        let known = &mut template.wishes;
        // Which resources are devices may be known better by now.
        if known.defaults != *defaults || !Arc::ptr_eq(&known.wishes.pod.profile, self.profiles.of(pod)) {
            return None;
        }
        self.latest.kind = Some((template.group, template.shape));
        self.latest.uid.push_str(uid);
        if !self.classes.ask_for(known.class) {
            known.class = self.classes.of(Wishes::clone(&known.essence));
        }
        Some((known.class, known.wishes.clone()))
    }

    /// The same by reading the pod, which is kept as an example.
    fn read(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<(u64, Arc<Wishes>), Refusal> {
        let mut read = Incoming::read(pod, self.profiles.of(pod), defaults)?;
        read.forget_itself();
        let is_example = read.node_name.is_none() && pod.metadata.deletion_timestamp.is_none();
        let wishes = Arc::new(Wishes::new(read));
        let class = self.classes.of(self.ledger.opinions.essence(&wishes));
        if is_example {
            let essence = self.classes.with(class, |class| class.wishes.clone());
            self.ledger.keep(pod, Known { defaults: defaults.clone(), wishes: wishes.clone(), essence, class });
        }
        Ok((class, wishes))
    }
}
