//! Workloads beside Deployments and ReplicaSets: their informers, and what their controllers are shown.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use controllers_core::queue::{Key, Workload};
use controllers_core::report::Subject;
use controllers_core::{Write, cron_job, daemon_set, history, job, owner, replication_controller, stateful_set};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Node, Pod, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde_json::{Value, json};

use crate::cache::{Cache, Place};
use crate::informers::{Caches, Informers, Watched, adopting, owners, place};

/// What is observed of them.
#[derive(Clone)]
pub(crate) struct Workloads {
    stateful_sets: Cache<StatefulSet>,
    daemon_sets: Cache<DaemonSet>,
    revisions: Cache<ControllerRevision>,
    jobs: Cache<Job>,
    cron_jobs: Cache<CronJob>,
    controllers: Cache<ReplicationController>,
    pub(crate) autoscalers: Cache<HorizontalPodAutoscaler>,
}

fn key(kind: Workload, metadata: &ObjectMeta) -> Key {
    let (namespace, name) = place(metadata);
    Key::Workload(kind, namespace, name)
}

fn by_owner(object: &impl kube::Resource) -> Vec<Place> {
    vec![Place::of_owner(object.meta())]
}

fn by_selector(metadata: &ObjectMeta, selector: Option<&LabelSelector>) -> Place {
    Place::of_selector(metadata, selector.and_then(|selector| selector.match_labels.as_ref()))
}

impl Workloads {
    /// Starts the informers.
    pub(crate) fn start(informers: &Informers) -> Self {
        let of_daemons = |set: &DaemonSet| vec![by_selector(&set.metadata, set.spec.as_ref().map(|it| &it.selector))];
        let of_job = |job: &Job| {
            let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            vec![Place::of_owner(&job.metadata), by_selector(&job.metadata, selector)]
        };
        let of_controller = |one: &ReplicationController| {
            vec![Place::of_selector(&one.metadata, one.spec.as_ref().and_then(|spec| spec.selector.as_ref()))]
        };
        let as_text = Watched { trim: history::trim_data, page: 8, ..Watched::at(by_owner) };
        Self {
            stateful_sets: informers
                .watch::<StatefulSet>(Watched::all(), |set| vec![key(Workload::StatefulSet, &set.metadata)]),
            daemon_sets: informers
                .watch::<DaemonSet>(Watched::at(of_daemons), |set| vec![key(Workload::DaemonSet, &set.metadata)]),
            revisions: informers.watch::<ControllerRevision>(as_text, |revision| owners(&revision.metadata)),
            jobs: informers.watch::<Job>(Watched::at(of_job), |job| {
                let mut keys = owners(&job.metadata);
                keys.push(key(Workload::Job, &job.metadata));
                keys
            }),
            cron_jobs: informers.watch::<CronJob>(Watched::all(), |cron| vec![key(Workload::CronJob, &cron.metadata)]),
            controllers: informers.watch::<ReplicationController>(Watched::at(of_controller), |one| {
                vec![key(Workload::ReplicationController, &one.metadata)]
            }),
            autoscalers: informers.watch::<HorizontalPodAutoscaler>(Watched::all(), |one| {
                // What is measured changes all the time, and one that was looked at is looked at again every while: only a
                // new one calls for a look out of turn.
                let is_new = one.status.as_ref().is_none_or(|status| status.conditions.is_none());
                is_new.then(|| key(Workload::Autoscaler, &one.metadata)).into_iter().collect()
            }),
        }
    }

    /// See [`Caches::shown`].
    pub(crate) fn shown(&self) -> usize {
        self.revisions.shown() + self.jobs.shown()
    }

    /// Those whom a pod concerns though it isn't theirs: they may adopt it, let it go, or wait for its name.
    pub(crate) fn others(&self, pod: &Pod) -> Vec<Key> {
        let (namespace, name) = place(&pod.metadata);
        let set = name.rsplit_once('-').and_then(|(set, _)| self.stateful_sets.get(&namespace, set));
        let mut keys: Vec<Key> = set.iter().map(|set| key(Workload::StatefulSet, &set.metadata)).collect();
        if owner::controller(&pod.metadata).is_some() {
            return keys;
        }
        if job::is_tracked(pod) {
            keys.push(Key::Workload(Workload::Job, namespace.clone(), String::new()));
        }
        let (labels, places) = (pod.metadata.labels.as_ref(), adopting(&pod.metadata));
        let daemons = self.daemon_sets.at(&places).into_iter();
        let daemons =
            daemons.filter(|set| set.spec.as_ref().is_some_and(|spec| owner::selects(&spec.selector, labels)));
        keys.extend(daemons.map(|set| key(Workload::DaemonSet, &set.metadata)));
        let selector = |job: &Job| job.spec.as_ref().and_then(|spec| spec.selector.clone());
        let jobs = self.jobs.at(&places).into_iter();
        let jobs = jobs.filter(|job| selector(job).is_some_and(|selector| owner::selects(&selector, labels)));
        keys.extend(jobs.map(|job| key(Workload::Job, &job.metadata)));
        let controllers = self.controllers.at(&places).into_iter();
        let controllers = controllers.filter(|one| replication_controller::would_adopt(one, pod));
        keys.extend(controllers.map(|one| key(Workload::ReplicationController, &one.metadata)));
        keys
    }

    /// All that have a pod on each node.
    pub(crate) fn of_nodes(&self) -> Vec<Key> {
        self.daemon_sets.all().iter().map(|set| key(Workload::DaemonSet, &set.metadata)).collect()
    }

    /// All that look at what pods use.
    pub(crate) fn of_uses(&self) -> Vec<Key> {
        self.autoscalers.all().iter().map(|one| key(Workload::Autoscaler, &one.metadata)).collect()
    }
}

/// What nodes were like when they were last seen, as far as it decides which pods belong on them and by which addresses they are reached.
#[derive(Default)]
pub(crate) struct Faces(HashMap<String, Value>);

impl Faces {
    /// Whether a node isn't what it was, or is gone.
    pub(crate) fn has_changed(&mut self, name: &str, node: Option<&Arc<Node>>) -> bool {
        let face = |node: &Arc<Node>| json!([daemon_set::face(node), node.status.as_ref().map(|it| &it.addresses)]);
        let Some(face) = node.map(face) else { return self.0.remove(name).is_some() };
        if self.0.get(name) == Some(&face) {
            return false;
        }
        self.0.insert(name.to_owned(), face);
        true
    }
}

/// The workload of a key, if people are told of what is done for it.
pub(crate) fn subject(caches: &Caches, key: &Key) -> Option<Subject> {
    let workloads = &caches.workloads;
    Some(match key {
        Key::Deployment(ns, name) => {
            Subject::of::<Deployment>("deployment-controller", &caches.deployments.get(ns, name)?.metadata)
        }
        Key::ReplicaSet(ns, name) => {
            Subject::of::<ReplicaSet>("replicaset-controller", &caches.replica_sets.get(ns, name)?.metadata)
        }
        Key::Workload(kind, ns, name) => match kind {
            Workload::StatefulSet => {
                Subject::of::<StatefulSet>("statefulset-controller", &workloads.stateful_sets.get(ns, name)?.metadata)
            }
            Workload::DaemonSet => {
                Subject::of::<DaemonSet>("daemonset-controller", &workloads.daemon_sets.get(ns, name)?.metadata)
            }
            Workload::Job => Subject::of::<Job>("job-controller", &workloads.jobs.get(ns, name)?.metadata),
            Workload::CronJob => {
                Subject::of::<CronJob>("cronjob-controller", &workloads.cron_jobs.get(ns, name)?.metadata)
            }
            Workload::ReplicationController => Subject::of::<ReplicationController>(
                "replication-controller",
                &workloads.controllers.get(ns, name)?.metadata,
            ),
            Workload::Autoscaler => return None,
        },
        _ => return None,
    })
}

/// The pods that a workload has, and those of nobody's that it may adopt.
pub(crate) fn pods(caches: &Caches, namespace: &str, key: &Key) -> Vec<Arc<Pod>> {
    caches.pods.of_and_selected(namespace, key, &selected_labels(caches, key).unwrap_or_default())
}

/// Labels that each pod has which a workload selects.
fn selected_labels(caches: &Caches, key: &Key) -> Option<BTreeMap<String, String>> {
    let Workloads { stateful_sets, daemon_sets, jobs, controllers, .. } = &caches.workloads;
    match key {
        Key::ReplicaSet(ns, name) => caches.replica_sets.get(ns, name)?.spec.as_ref()?.selector.match_labels.clone(),
        Key::Workload(kind, ns, name) => match kind {
            Workload::StatefulSet => stateful_sets.get(ns, name)?.spec.as_ref()?.selector.match_labels.clone(),
            Workload::DaemonSet => daemon_sets.get(ns, name)?.spec.as_ref()?.selector.match_labels.clone(),
            Workload::Job => jobs.get(ns, name)?.spec.as_ref()?.selector.as_ref()?.match_labels.clone(),
            Workload::ReplicationController => controllers.get(ns, name)?.spec.as_ref()?.selector.clone(),
            Workload::CronJob | Workload::Autoscaler => None,
        },
        _ => None,
    }
}

/// Pods that were made, by number, and deleted, by UID, and aren't shown as such yet.
pub(crate) type Unshown = (usize, Vec<String>);

/// The writes that a workload's controller asks for, and after how many seconds to look again.
pub(crate) fn decide(
    caches: &Caches,
    of: (Workload, &str, &str),
    pods: Vec<Arc<Pod>>,
    (creating, deleting): Unshown,
    failure: Option<String>,
    now: i64,
) -> (Vec<Write>, Option<i64>) {
    let (kind, namespace, name) = of;
    let (workloads, nothing) = (&caches.workloads, (Vec::new(), None));
    let is_behind = creating > 0 || !deleting.is_empty();
    let key = Key::Workload(kind, namespace.to_owned(), name.to_owned());
    let revisions = || workloads.revisions.of(namespace, &key);
    match kind {
        Workload::StatefulSet => {
            let Some(set) = workloads.stateful_sets.get(namespace, name) else { return nothing };
            let stems = stateful_set::claim_stems(&set).map(|stem| Place::Numbered(namespace.to_owned(), stem));
            let claims = caches.claims.at(&stems.collect::<Vec<_>>());
            let observed = stateful_set::Observed { set, pods, revisions: revisions(), claims, now };
            let writes = stateful_set::reconcile(&observed);
            let again = stateful_set::next_look(&observed, &writes);
            (writes, again)
        }
        Workload::DaemonSet => {
            let Some(set) = workloads.daemon_sets.get(namespace, name) else { return nothing };
            let nodes = caches.nodes.all();
            let observed = daemon_set::Observed { set, nodes, pods, revisions: revisions(), is_behind, now };
            (daemon_set::reconcile(&observed), daemon_set::next_look(&observed))
        }
        Workload::Job => {
            let job = workloads.jobs.get(namespace, name);
            let mut writes = job::abandoned(job.as_deref(), name, &pods);
            let Some(job) = job else { return (writes, None) };
            let (more, again) = job::reconcile(&job::Observed { job, pods, is_behind, now });
            writes.extend(more);
            (writes, again)
        }
        Workload::CronJob => {
            let Some(cron) = workloads.cron_jobs.get(namespace, name) else { return nothing };
            cron_job::reconcile(&cron_job::Observed { cron, jobs: workloads.jobs.of(namespace, &key), now })
        }
        Workload::ReplicationController => {
            let Some(controller) = workloads.controllers.get(namespace, name) else { return nothing };
            let observed = replication_controller::Observed { controller, pods, creating, deleting, failure, now };
            replication_controller::reconcile(&observed)
        }
        // It has to ask for what it decides upon (`autoscalers`).
        Workload::Autoscaler => nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_matters_to_pods_changes_a_node() {
        let node = |labels: Value, status: Value| -> Option<Arc<Node>> {
            let node = json!({"metadata": {"name": "n", "labels": labels}, "status": {"phase": status}});
            Some(Arc::new(serde_json::from_value(node).expect("a Node")))
        };
        let mut faces = Faces::default();
        let mut see = |node: Option<Arc<Node>>| faces.has_changed("n", node.as_ref());
        assert_eq!([see(node(json!({}), json!("a"))), see(node(json!({}), json!("b")))], [true, false]);
        assert_eq!([see(node(json!({"x": "y"}), json!("b"))), see(None), see(None)], [true, true, false]);
    }
}
