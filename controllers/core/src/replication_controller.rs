//! ReplicationController: what ReplicaSets were before, and decided as they are.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ReplicaSetCondition;
use k8s_openapi::api::core::v1::{
    Pod, ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::from_value;

use crate::owner::{self, is_controlled_by};
use crate::pods::{self, is_active};
use crate::replica_set::{self, Seen, Wanted, keep};
use crate::write::{Write, json};

/// What the controller sees of a ReplicationController.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The ReplicationController itself.
    pub controller: Arc<ReplicationController>,
    /// Every pod of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// Creations asked for earlier that the informer hasn't shown yet.
    pub creating: usize,
    /// UIDs of pods whose deletion was asked for and isn't shown yet.
    pub deleting: Vec<String>,
    /// Why a pod that was asked for last couldn't be made.
    pub failure: Option<String>,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

fn selector(controller: &ReplicationController) -> LabelSelector {
    let labels = controller.spec.as_ref().and_then(|spec| spec.selector.clone());
    LabelSelector { match_labels: labels, match_expressions: None }
}

/// Decides what to write for a ReplicationController. The second value is when to look again, in seconds.
pub fn reconcile(observed: &Observed) -> (Vec<Write>, Option<i64>) {
    let controller = &observed.controller;
    let Some(spec) = &controller.spec else { return (Vec::new(), None) };
    let min_ready_seconds = i64::from(spec.min_ready_seconds.unwrap_or(0));
    let wanted = Wanted {
        metadata: &controller.metadata,
        selector: &selector(controller),
        template: spec.template.as_ref(),
        replicas: spec.replicas.unwrap_or(1),
        min_ready_seconds,
    };
    let Observed { pods, creating, deleting, now, .. } = observed;
    let seen = Seen { pods, creating: *creating, deleting, now: *now };
    let (mut writes, counts) = keep::<ReplicationController>(&wanted, &seen);
    let old = controller.status.clone().unwrap_or_default();
    let new = ReplicationControllerStatus {
        replicas: counts.replicas,
        fully_labeled_replicas: counts.labelled,
        ready_replicas: counts.ready,
        available_replicas: counts.available,
        observed_generation: controller.metadata.generation,
        conditions: conditions(observed, &old),
    };
    if new != old {
        let mut changed = ReplicationController::clone(controller);
        changed.status = Some(new);
        writes.push(Write::UpdateStatus(json(&changed)));
    }
    let uid = controller.metadata.uid.as_deref().unwrap_or("");
    let own = pods.iter().filter(|pod| is_active(pod) && is_controlled_by(&pod.metadata, uid));
    (writes, pods::next_available(own, min_ready_seconds, *now))
}

/// A ReplicaSet's, in a type of their own.
fn conditions(observed: &Observed, old: &ReplicationControllerStatus) -> Option<Vec<ReplicationControllerCondition>> {
    let old: Vec<ReplicaSetCondition> = from_value(json(&old.conditions)).unwrap_or_default();
    from_value(json(&replica_set::conditions(observed.failure.as_ref(), observed.now, &old))).unwrap_or_default()
}

/// Whether it would adopt a pod that nobody controls.
pub fn would_adopt(controller: &ReplicationController, pod: &Pod) -> bool {
    let is_said =
        controller.spec.as_ref().and_then(|spec| spec.selector.as_ref()).is_some_and(|labels| !labels.is_empty());
    is_said && owner::selects(&selector(controller), pod.metadata.labels.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_has_as_many_pods_as_it_wants() {
        let controller = json!({"metadata": {"name": "old", "namespace": "a", "uid": "rc"}, "spec": {"replicas": 2,
            "selector": {"app": "old"}, "template": {"metadata": {"labels": {"app": "old"}}, "spec": {"containers": []}}}});
        let stray = json!({"metadata": {"name": "stray", "namespace": "a", "uid": "p", "labels": {"app": "old"}}});
        let (controller, stray): (Arc<ReplicationController>, Arc<Pod>) =
            (from_value(controller).expect("a controller"), from_value(stray).expect("a Pod"));
        assert!(would_adopt(&controller, &stray) && !would_adopt(&controller, &Pod::default()));
        let observed =
            Observed { controller, pods: vec![stray], creating: 0, deleting: Vec::new(), failure: None, now: 0 };
        let (writes, _) = reconcile(&observed);
        let [Write::Confirm(target, _), Write::Patch(..), Write::Create(pod), Write::UpdateStatus(status)] =
            &writes[..]
        else {
            panic!("{writes:?}")
        };
        assert_eq!((target.api_version.as_str(), target.kind.as_str()), ("v1", "ReplicationController"));
        assert_eq!(pod["metadata"]["ownerReferences"][0]["kind"], "ReplicationController");
        assert_eq!((&status["kind"], &status["status"]["replicas"]), (&json!("ReplicationController"), &json!(1)));
    }

    #[test]
    fn it_says_why_pods_are_missing_until_they_are_made() {
        let mut object = json!({"metadata": {"name": "old", "uid": "rc"}, "spec": {"selector": {"app": "old"}}});
        for failure in [Some("no room".to_owned()), None] {
            let (controller, expected) = (from_value(object).expect("a controller"), json!(failure));
            let observed = Observed { controller, pods: vec![], creating: 1, deleting: vec![], failure, now: 0 };
            let Some(Write::UpdateStatus(written)) = reconcile(&observed).0.pop() else { panic!("a new status") };
            assert_eq!(written["status"]["conditions"][0]["message"], expected);
            object = written;
        }
    }
}
