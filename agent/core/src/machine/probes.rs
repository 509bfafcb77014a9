//! Probing running containers: which probe is due, and what its answers mean.
//!
//! What a container's probes have said is of its id: a restarted container begins anew.
//! P1 (the other probes wait for the startup probe) is `crate::probe`'s.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container as ContainerSpec, Pod};

use super::containers::{self, Doom};
use super::{Note, Plan, PodMachine, View};
use crate::probe::{self, ProbeState, Verdict};
use crate::restart::{KILLED, restarts};
use crate::runtime::{Action, Container, ContainerState, Outcome, ProbeKind};

const ADOPTED_WITHIN: SignedDuration = SignedDuration::from_secs(30);

impl PodMachine {
    /// What was ready under the last agent is so until a probe says otherwise: its restart takes no pod out of its services.
    pub(super) fn adopt_probes(&mut self, view: &View<'_>) {
        for spec in containers::all(view.spec) {
            let Some(container) = containers::newest(view, &spec.name) else { continue };
            let Some(told) = super::resize::published(view.pod, container) else { continue };
            for (kind, succeeds) in
                [(ProbeKind::Startup, told.started == Some(true)), (ProbeKind::Readiness, told.ready)]
            {
                let Some(probe) = probe::spec(spec, kind).filter(|_| succeeds) else { continue };
                let state = ProbeState::new(kind, probe, view.now, container.created_at, view.now).succeeding();
                self.probes.insert((spec.name.clone(), kind), (container.id.clone(), state));
            }
        }
    }

    /// The pod's status is only now what the last agent said: a file's pod runs before the API is heard. After long, this one knows better.
    pub fn adopt_late(&mut self, now: Timestamp) {
        self.start_time = self.start_time.filter(|at| now.duration_since(*at) > ADOPTED_WITHIN);
    }

    pub(super) fn plan_probes(&mut self, view: &View<'_>, kinds: &[ProbeKind], plan: &mut Plan) {
        for spec in containers::all(view.spec) {
            let Some(container) = view.history.get(&spec.name).and_then(|h| h.first()) else {
                continue;
            };
            if container.state != ContainerState::Running {
                continue;
            }
            // One that is being stopped says by its readiness when it serves no more.
            let is_doomed = self.doomed.contains_key(&container.id);
            for kind in kinds.iter().filter(|kind| !is_doomed || **kind == ProbeKind::Readiness) {
                self.plan_probe(view.now, spec, container, *kind, plan);
            }
        }
    }

    fn plan_probe(
        &mut self,
        now: Timestamp,
        spec: &ContainerSpec,
        container: &Container,
        kind: ProbeKind,
        plan: &mut Plan,
    ) {
        let Some(probe) = probe::spec(spec, kind) else {
            return;
        };
        // P1: the others wait for the startup probe.
        if kind != ProbeKind::Startup && !self.is_started(spec, &container.id) {
            return;
        }
        let (pod_since, started_at) = (self.start_time.unwrap_or(now), container.started_at.unwrap_or(now));
        let fresh = || (container.id.clone(), ProbeState::new(kind, probe, pod_since, started_at, now));
        let entry = self.probes.entry((spec.name.clone(), kind)).or_insert_with(fresh);
        if entry.0 != container.id {
            *entry = fresh();
        }
        let Some(next) = entry.1.next() else {
            return;
        };
        if next > now {
            plan.wake_at(next);
            return;
        }
        plan.actions.push(Action::Probe { container: spec.name.clone(), id: container.id.clone(), kind });
    }

    /// Whether the running container's startup probe, if any, has succeeded.
    pub(super) fn is_started(&self, spec: &ContainerSpec, id: &str) -> bool {
        spec.startup_probe.is_none() || self.verdict(&spec.name, ProbeKind::Startup, id)
    }

    pub(super) fn is_ready(&self, spec: &ContainerSpec, id: &str) -> bool {
        self.is_started(spec, id)
            && (spec.readiness_probe.is_none() || self.verdict(&spec.name, ProbeKind::Readiness, id))
    }

    fn verdict(&self, name: &str, kind: ProbeKind, id: &str) -> bool {
        let state = self.probes.get(&(name.to_owned(), kind));
        state.is_some_and(|(of, state)| of == id && state.succeeds())
    }

    pub(super) fn handle_probe(
        &mut self,
        now: Timestamp,
        pod: &Pod,
        name: &str,
        id: &str,
        kind: ProbeKind,
        outcome: &Outcome,
    ) -> Vec<Note> {
        let spec = pod.spec.as_ref().and_then(|s| containers::all(s).find(|c| c.name == name));
        let Some((spec, probe)) = spec.and_then(|spec| Some((spec, probe::spec(spec, kind)?))) else {
            return Vec::new();
        };
        let Some((of, state)) = self.probes.get_mut(&(name.to_owned(), kind)) else {
            return Vec::new();
        };
        if of != id {
            return Vec::new();
        }
        let note = |what: &str, why: &str| {
            vec![Note {
                warning: true,
                reason: "Unhealthy",
                message: format!("{} probe {what}: {why}", kind.as_str()),
                container: Some(name.to_owned()),
            }]
        };
        let (verdict, notes) = match outcome {
            Outcome::Done => (state.handle(now, probe, true), Vec::new()),
            Outcome::Failed { reason, message } if reason == probe::ERRORED => {
                state.pass(now, probe);
                return note("errored and resulted in unknown state", message);
            }
            Outcome::Failed { message, .. } => (state.handle(now, probe, false), note("failed", message)),
        };
        if verdict == Verdict::Fails && kind != ProbeKind::Readiness {
            let doom =
                Doom { why: verdict_on(pod, spec, kind), grace: probe.termination_grace_period_seconds, is_ill: true };
            self.doomed.insert(id.to_owned(), doom);
        }
        notes
    }
}

/// What the event says of a container that is stopped for a probe. With the last one, kubelet stops the pod.
fn verdict_on(pod: &Pod, spec: &ContainerSpec, kind: ProbeKind) -> String {
    let (name, why) = (&spec.name, format!("failed {} probe", kind.as_str().to_lowercase()));
    let told = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let is_last = told.filter(|one| one.name != *name).all(|one| one.state.iter().any(|it| it.terminated.is_some()));
    match &pod.spec {
        Some(whole) if restarts(whole, spec, KILLED) => containers::for_restart(whole, spec, &why),
        _ if is_last => format!("Stopping container {name}"),
        _ => format!("Container {name} {why}"),
    }
}
