//! Workloads that are about the queue: they go through all of the scheduler's state.

use std::time::{Duration, Instant};

use benches::schedule::node;
use k8s_openapi::api::core::v1::Pod;
use scheduler_core::gangs::Policy;
use scheduler_core::state::{Act, Seen, State, uid};
use serde_json::json;

use crate::placing::{pods, pods_with, typed};

fn state(nodes: u32, waiting: Vec<Pod>) -> State {
    let mut state = State::new("default-scheduler".to_owned());
    let nodes = (0..nodes).map(|number| Seen::Node(typed(&node(number, 1))));
    for seen in nodes.chain(waiting.into_iter().map(|pod| Seen::Pod(Box::new(pod)))) {
        state.see(seen, 0);
    }
    state
}

/// A gang of a thousand pods that needs all of them, one of which fits nowhere. The function says how long it takes to place all
/// and take them back.
pub(crate) fn gang(nodes: u32) -> impl Fn() -> Duration {
    const PODS: u32 = 1000;
    let pods = pods_with("plain", "member", PODS, |number, pod| {
        pod["spec"]["schedulingGroup"] = json!({"podGroupName": "gang"});
        if number + 1 == PODS {
            pod["spec"]["nodeSelector"] = json!({"no": "where"});
        }
    });
    let mut state = state(nodes, pods);
    state.see(Seen::Gang("default/gang".to_owned(), Some(Policy::Gang { least: PODS as usize })), 0);
    move || {
        let mut state = state.clone();
        let begun = Instant::now();
        assert!(matches!(state.decide(0), Some(Act::Tell(_))), "no pod is bound");
        begun.elapsed()
    }
}

/// Pods that WhileGated measures.
pub(crate) const WHILE_GATED_PODS: u32 = 20_000;

/// WhileGated: ten thousand pods wait at their gates. The function says how long it takes the others to come, be bound, and go.
pub(crate) fn while_gated(nodes: u32) -> impl Fn() -> Duration {
    let gated =
        pods_with("plain", "gated", 10_000, |_, pod| pod["spec"]["schedulingGates"] = json!([{"name": "shut"}]));
    let (state, pods) = (state(nodes, gated), pods("plain", "measured", WHILE_GATED_PODS));
    move || {
        let (mut state, pods) = (state.clone(), pods.clone());
        let begun = Instant::now();
        for pod in pods {
            state.see(Seen::Pod(Box::new(pod)), 0);
            let Some(Act::Bind { pod, node, .. }) = state.decide(0) else { panic!("there is room for all") };
            state.bound(&pod, &node, Ok(None), 0);
            state.see(Seen::PodGone(uid(&pod).to_owned()), 0);
        }
        begun.elapsed()
    }
}
