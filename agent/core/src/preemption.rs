//! Which pods make way for a critical one that has named a full node: as few as do, of the lowest quality of service.
//!
//! Source: kubelet `preemption/preemption.go`, `types.Preemptable`.

use std::array::from_fn;

use k8s_openapi::api::core::v1::{Pod, PodSpec};

use crate::admission::{Demand, demand, lacks};
use crate::amounts::Amounts;
use crate::eviction::is_critical;
use crate::resources::qos_class;

type Candidate<'a> = (&'a Pod, Demand);

/// Those of `others` that end so that `pod` fits. None if it fits already, isn't critical, or wouldn't fit even then.
pub fn victims<'a>(pod: &Pod, others: &[&'a Pod], allocatable: Amounts) -> Vec<&'a Pod> {
    let Some(spec) = pod.spec.as_ref().filter(|_| is_critical(pod)) else { return Vec::new() };
    let others: Vec<(&Pod, &PodSpec)> = others.iter().filter_map(|one| Some((*one, one.spec.as_ref()?))).collect();
    let lacks = lacks(spec, &others.iter().map(|(_, spec)| *spec).collect::<Vec<_>>(), allocatable);
    let yields = |(other, its): &&(&Pod, &PodSpec)| {
        !is_critical(other) || spec.priority.zip(its.priority).is_some_and(|(own, its)| own > its)
    };
    let [best_effort, burstable, guaranteed] = ["BestEffort", "Burstable", "Guaranteed"].map(|class| {
        let of_class = others.iter().filter(yields).filter(|(_, its)| qos_class(its) == class);
        of_class.map(|(other, its)| (*other, demand(its))).collect::<Vec<_>>()
    });
    if !is_met(left(lacks, &[&best_effort, &burstable, &guaranteed])) {
        return Vec::new();
    }
    // Of a higher class go only those without which all of the lower ones wouldn't do.
    let guaranteed = nearest(left(lacks, &[&best_effort, &burstable]), guaranteed);
    let burstable = nearest(left(lacks, &[&best_effort, &guaranteed]), burstable);
    let best_effort = nearest(left(lacks, &[&burstable, &guaranteed]), best_effort);
    [best_effort, burstable, guaranteed].into_iter().flatten().map(|(pod, _)| pod).collect()
}

fn is_met(lacks: Demand) -> bool {
    lacks == Demand::default()
}

/// What is still lacking once these have gone.
fn left(lacks: Demand, gone: &[&[Candidate<'_>]]) -> Demand {
    let less = |lacks: Demand, (_, freed): &Candidate<'_>| from_fn(|at| lacks[at].saturating_sub(freed[at]).max(0));
    gone.iter().copied().flatten().fold(lacks, less)
}

/// Takes the pod that leaves least lacking, the smaller of two that are as good, until nothing is.
fn nearest(mut lacks: Demand, mut candidates: Vec<Candidate<'_>>) -> Vec<Candidate<'_>> {
    let mut taken = Vec::new();
    while !is_met(lacks) {
        let rank = |one: &Candidate<'_>| {
            let shares = left(lacks, &[&[*one]]).into_iter().zip(lacks).filter(|(_, whole)| *whole > 0);
            let distance: f64 = shares.map(|(rest, whole)| (rest as f64 / whole as f64).powi(2)).sum();
            let [_, cpu, memory, _] = one.1;
            // The bits of numbers that aren't negative are in their order.
            (distance.to_bits(), memory, cpu)
        };
        let Some((at, _)) = candidates.iter().enumerate().min_by_key(|(_, one)| rank(one)) else { break };
        let one = candidates.remove(at);
        lacks = left(lacks, &[&[one]]);
        taken.push(one);
    }
    taken
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::eviction::CRITICAL;

    /// One whose name begins with `g` is guaranteed what it asks for.
    fn pod(name: &str, priority: i32, cpu: i64) -> Pod {
        let amounts = json!({"cpu": format!("{cpu}m"), "memory": "1"});
        let resources = json!({"requests": amounts, "limits": name.starts_with('g').then_some(&amounts)});
        let spec = json!({"priority": priority, "containers": [{"resources": resources}]});
        from_value(json!({"metadata": {"name": name}, "spec": spec})).expect("a pod")
    }

    #[test]
    fn few_go_and_those_that_were_promised_least() {
        let there = [pod("g", 0, 400), pod("large", 0, 300), pod("small", 0, 100), pod("critical", CRITICAL, 200)];
        let go = |priority, cpu| {
            let node = Amounts::parse("cpu=1,memory=1Gi").expect("amounts");
            let victims = victims(&pod("new", priority, cpu), &there.each_ref(), node).into_iter();
            victims.filter_map(|pod| pod.metadata.name.as_deref()).collect::<Vec<_>>().join(" ")
        };
        let asked = [0, 50, 200, 400, 450, 800, 801].map(|cpu| go(CRITICAL, cpu));
        assert_eq!(asked, ["", "small", "large", "large small", "small g", "large small g", ""]);
        assert_eq!(go(CRITICAL + 1000, 1000), "large critical small g");
        assert_eq!(go(CRITICAL - 1, 50), "");
    }
}
