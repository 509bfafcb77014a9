//! Containers for debugging, which come to a pod that runs: each is started once, whatever else the pod does.
//!
//! Source: kubelet `kuberuntime_manager.go` (`computePodActions`, `NextEphemeralContainersToStart`), KEP-277.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Container as ContainerSpec, EphemeralContainer, Pod};

use super::containers::{self, newest};
use super::{Plan, PodMachine, View};
use crate::runtime::{ContainerState, ObservedPod, Sandbox};

/// As any other container; what only it has is its target.
pub(crate) fn container(one: &EphemeralContainer) -> ContainerSpec {
    let one = one.clone();
    ContainerSpec {
        name: one.name,
        image: one.image,
        image_pull_policy: one.image_pull_policy,
        command: one.command,
        args: one.args,
        working_dir: one.working_dir,
        env: one.env,
        env_from: one.env_from,
        volume_mounts: one.volume_mounts,
        volume_devices: one.volume_devices,
        security_context: one.security_context,
        stdin: one.stdin,
        stdin_once: one.stdin_once,
        tty: one.tty,
        termination_message_path: one.termination_message_path,
        termination_message_policy: one.termination_message_policy,
        // The API refuses probes, ports, hooks and resources here.
        ..ContainerSpec::default()
    }
}

/// A pod's container of this name, of whichever kind.
pub fn find<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, ContainerSpec>> {
    let spec = pod.spec.as_ref()?;
    let usual = containers::all(spec).find(|one| one.name == name).map(Cow::Borrowed);
    let debugging = || spec.ephemeral_containers.iter().flatten().find(|one| one.name == name);
    usual.or_else(|| debugging().map(|one| Cow::Owned(container(one))))
}

fn target_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let mut all = pod.spec.as_ref()?.ephemeral_containers.iter().flatten();
    all.find(|one| one.name == name)?.target_container_name.as_deref().filter(|target| !target.is_empty())
}

/// The id of the running container whose processes a debugging one is to see.
pub fn target<'a>(pod: &Pod, observed: &'a ObservedPod, name: &str) -> Option<&'a str> {
    let target = target_of(pod, name)?;
    let mut running = observed.containers.iter().filter(|one| one.state == ContainerState::Running);
    running.find(|one| one.name == target).map(|one| one.id.as_str())
}

impl PodMachine {
    pub(super) fn plan_debugging(&mut self, view: &View<'_>, sandbox: &Sandbox, plan: &mut Plan) {
        for one in view.spec.ephemeral_containers.iter().flatten() {
            let spec = container(one);
            match newest(view, &one.name) {
                None if target_of(view.pod, &one.name).is_some()
                    && target(view.pod, view.observed, &one.name).is_none() =>
                {
                    let target = one.target_container_name.as_deref().unwrap_or_default();
                    plan.wait(&one.name, "ContainerCreating", &format!("target container {target:?} doesn't run"));
                }
                None => self.plan_launch(view, sandbox, &spec, 0, plan),
                Some(made) if made.state == ContainerState::Created && made.sandbox_id == sandbox.id => {
                    self.plan_start(view, &spec, made, plan);
                }
                Some(_) => {}
            }
        }
    }
}
