//! What is told of a pod: its status, and what is worth an event.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodStatus;

use super::{Plan, PodMachine, View, containers, granted};
use crate::events::pod_name;
use crate::runtime::{Container, ContainerState};
use crate::status::{StatusInputs, ended, pod_status};

/// Something worth an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Whether it is a warning.
    pub warning: bool,
    /// One word.
    pub reason: &'static str,
    /// For a person.
    pub message: String,
    /// The container it is about, if one.
    pub container: Option<String>,
}

impl PodMachine {
    pub(super) fn note_waiting(&mut self, view: &View<'_>, plan: &mut Plan) {
        for (name, why) in &plan.waiting {
            let before = self.waiting.get(name).map(|w| w.reason.as_str());
            if before == Some(why.reason.as_str()) {
                continue;
            }
            let mut note = |warning, reason, message| {
                plan.notes.push(Note { warning, reason, message, container: Some(name.clone()) })
            };
            match why.reason.as_str() {
                "CrashLoopBackOff" => note(
                    true,
                    "BackOff",
                    format!("Back-off restarting failed container {name} in pod {}", pod_name(view.pod)),
                ),
                "ImagePullBackOff" => {
                    note(false, "BackOff", why.message.split(": ").take(1).collect());
                    note(true, "Failed", "Error: ImagePullBackOff".to_owned());
                }
                _ => {}
            }
        }
        self.waiting.clone_from(&plan.waiting);
    }

    pub(super) fn status(&self, view: &View<'_>, plan: &Plan, start_time: Timestamp) -> PodStatus {
        let mut ready = BTreeSet::new();
        let mut started = BTreeSet::new();
        for spec in containers::all(view.spec) {
            let Some(container) = view.history.get(&spec.name).and_then(|h| h.first()) else {
                continue;
            };
            if container.state != ContainerState::Running {
                continue;
            }
            if self.is_started(spec, &container.id) {
                started.insert(spec.name.clone());
            }
            if self.ended.is_none() && !view.removed && self.is_ready(spec, &container.id) {
                ready.insert(spec.name.clone());
            }
        }
        let held = view.history.iter().filter_map(|(name, lives)| {
            let newest = lives.first().filter(|newest| !newest.id.is_empty())?;
            Some((name.clone(), self.held(view.pod, newest)))
        });
        let mut held: BTreeMap<_, _> = held.collect();
        // What will never run again has nothing to be told: its size is what its spec says.
        for spec in containers::all(view.spec) {
            let is_over = |life: &Container| ended(life) && !containers::restarts(view, spec, life);
            if let Some(held) =
                held.get_mut(&spec.name).filter(|_| containers::newest(view, &spec.name).is_some_and(is_over))
            {
                *held = granted(view.pod, spec).resources.clone().unwrap_or_default();
            }
        }
        pod_status(&StatusInputs {
            held: &held,
            resizing: self.resizing.as_ref(),
            pod: view.pod,
            now: view.now,
            host: &self.host,
            whole: self.whole.as_ref(),
            start_time,
            sandbox: view.sandbox,
            history: &view.history,
            waiting: &plan.waiting,
            ready: &ready,
            started: &started,
            course: plan.course,
            round_ended_at: view.trigger.as_ref().and_then(|trigger| trigger.finished_at),
            ended: self.ended.as_ref(),
        })
    }
}
