//! Pods that wait are tried again for what may help them, and for nothing else.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::ResourceClaim;

use crate::devices::{Allocation, Stored};
use crate::fast::tests::{Dice, history, shrink};
use crate::queue::tests::asleep;
use crate::scenario::{self, budget, devices, namespace, profiles, stored};
use crate::state::{Act, Pod, Seen, State};

/// A cluster whose API does at once what the state says.
struct Whole {
    state: State,
    /// Claims of devices as they are stored.
    claims: BTreeMap<String, ResourceClaim>,
    dice: Dice,
    now: u64,
    /// What no pod is woken by.
    deaf_to: Option<&'static str>,
}

impl Whole {
    fn new(deaf_to: Option<&'static str>) -> Self {
        let state = State::new("default-scheduler".to_owned());
        Self { state, claims: BTreeMap::new(), dice: Dice(1), now: 0, deaf_to }
    }

    fn see(&mut self, seen: Seen) {
        let _ = self.state.see(seen, self.now);
    }

    fn place(&mut self, mut pod: Pod, node: &str) {
        pod.spec.get_or_insert_default().node_name = Some(node.to_owned());
        self.see(Seen::Pod(Box::new(pod)));
    }

    fn see_devices(&mut self, stored: Stored) {
        if let Stored::Claim(place, claim) = &stored {
            self.claims.remove(place);
            self.claims.extend(claim.iter().map(|claim| (place.clone(), ResourceClaim::clone(claim))));
        }
        self.see(Seen::Devices(stored));
    }

    /// A claim has what it was promised.
    fn write(&mut self, allocation: &Allocation) {
        let place = &allocation.claim.place;
        let Some(mut claim) = self.claims.get(place).cloned() else { return };
        let status = claim.status.get_or_insert_default();
        status.allocation = allocation.result.as_deref().cloned().or(status.allocation.take());
        status.reserved_for = Some(allocation.reserved_for.clone());
        self.see_devices(Stored::Claim(place.clone(), Some(Box::new(claim))));
    }

    fn take(&mut self, line: &str) {
        self.now += 60_000;
        let words: Vec<&str> = line.split_whitespace().collect();
        let queue = (self.deaf_to == Some(words[0])).then(|| self.state.queue.clone());
        self.hear(&words);
        if let Some(queue) = queue {
            self.state.queue = queue;
        }
        for _ in 0..200 {
            if !self.state.ready(self.now) {
                break;
            }
            let act = self.state.decide(self.now);
            self.carry_out(act);
        }
    }

    fn hear(&mut self, words: &[&str]) {
        match words[0] {
            "profile" => self.state = State::with_profiles(profiles(words)),
            "node" => self.see(Seen::Node(Box::new(scenario::node(&words[1..])))),
            "remove" => self.see(Seen::NodeGone(words[1].to_owned())),
            "delete" => self.see(Seen::PodGone(words[1].to_owned())),
            "pod" => self.place(scenario::pod(&[&words[1..2], &words[3..]].concat()), words[2]),
            "schedule" => {
                // It is another pod.
                self.see(Seen::PodGone(words[1].to_owned()));
                self.see(Seen::Pod(Box::new(scenario::pod(&words[1..]))));
            }
            "namespace" => self.see(Seen::Namespace(words[1].to_owned(), Some(namespace(&words[2..])))),
            "budget" => self.see(Seen::Budget(words[1].to_owned(), Some(budget(&words[1..])))),
            "slice" | "kind" | "devices" => self.see_devices(devices(words)),
            "gone" if ["slice", "kind", "devices"].contains(&words[1]) => self.see_devices(devices(words)),
            _ => self.see(Seen::Storage(stored(words))),
        }
    }

    fn carry_out(&mut self, act: Option<Act>) {
        match act {
            Some(Act::Bind { pod, node, .. }) => {
                self.state.bound(&pod, &node, Ok(None), self.now);
                self.place(Pod::clone(&pod), &node);
            }
            Some(Act::Promise { pod, node, plan }) => {
                let is_written = plan.claims().next().is_none() && !self.dice.one_in(4);
                let result = if is_written { Ok(()) } else { Err("conflict".to_owned()) };
                if is_written {
                    plan.devices.iter().for_each(|allocation| self.write(allocation));
                }
                self.state.promised(&pod, &node, BTreeMap::new(), result, self.now);
            }
            Some(Act::Evict(evict)) => {
                // Whether it is gone before that is said depends.
                if self.dice.one_in(2) {
                    self.see(Seen::PodGone(evict.uid.clone()));
                }
                self.state.evicted(&evict, !self.dice.one_in(5), self.now);
                self.see(Seen::PodGone(evict.uid));
            }
            Some(Act::Free(claim)) => {
                let Some(mut freed) = self.claims.get(&claim.place).cloned() else { return };
                freed.status = None;
                self.see_devices(Stored::Claim(claim.place, Some(Box::new(freed))));
            }
            Some(Act::Ask { .. } | Act::Tell(_) | Act::TellGang(_) | Act::Warn(_)) | None => {}
        }
    }

    /// H1: scheduling everything again gives no pod a node that waits for something else to happen.
    fn check(&self) -> Result<(), String> {
        let mut cluster = self.state.cluster.clone();
        for uid in asleep(&self.state.queue) {
            let pod = &self.state.pending[&uid];
            if let Ok(decision) = cluster.schedule(pod, &self.state.groups.defaults(pod)) {
                return Err(format!("{uid} sleeps though it would fit on {}", decision.node));
            }
        }
        Ok(())
    }
}

/// How often a pod slept, or after which line one slept that would have a node.
fn run(lines: &[String], deaf_to: Option<&'static str>) -> Result<usize, (usize, String)> {
    let (mut whole, mut slept) = (Whole::new(deaf_to), 0);
    for (at, line) in lines.iter().enumerate() {
        whole.take(line);
        whole.check().map_err(|why| (at, why))?;
        slept += asleep(&whole.state.queue).len();
    }
    Ok(slept)
}

#[test]
fn no_pod_sleeps_that_would_have_a_node() {
    let mut slept = 0;
    for seed in 1.. {
        let lines = history(seed, 7, 120);
        match run(&lines, None) {
            Ok(more) => slept += more,
            Err((at, _)) => panic!("seed {seed}:\n{}", shrink(lines[..=at].to_vec(), &|lines| run(lines, None))),
        }
        if slept > 300_000 {
            return;
        }
    }
}

/// Hints that miss some kind of change are noticed before long.
#[test]
fn a_missing_hint_is_noticed() {
    for deaf_to in ["node", "namespace", "claim", "volume", "slice", "devices"] {
        let is_noticed = |seed: u64| run(&history(seed, 7, 120), Some(deaf_to)).is_err();
        assert!((1..400).any(is_noticed), "{deaf_to}");
    }
}
