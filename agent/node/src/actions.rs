//! Carrying actions out: each is one or a few calls to the runtime, the API or the file system.
//!
//! Nothing is decided here. An action that turns out to be done already is done.

mod images;
mod running;
mod sandbox;
mod turn;

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_core::events::pod_name;
use agent_core::machine::{self, Note, find};
use agent_core::runtime::{Action, ContainerState, ObservedPod, Outcome, ProbeKind};
use agent_core::status;
use agent_core::{devices, hosts};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::api::{DeleteParams, Preconditions};
use kube::{Api, Client};

use crate::cri::{Cri, CriError};
use crate::device_claims::Claims;
use crate::devices::{Devices, Equipment};
use crate::drivers::Drivers;
use crate::env::{Environments, Facts};
use crate::events::Recorder;
use crate::features::{self, Users};
use crate::groups::Groups;
use crate::keyring::Keyring;
use crate::probes::{self, Miss, Probed};
use crate::spec::{self, ImageUser, Made, NodeFacts};
use crate::volumes::{mounts, sub_paths};
use crate::{log_folders, rotation, volumes};

pub(crate) use running::PreStops;
pub(crate) use turn::{Pulling, Turn};

/// What actions are carried out with; shared by all.
pub(crate) struct Hands {
    pub(crate) cri: Cri,
    pub(crate) client: Client,
    pub(crate) node: NodeFacts,
    pub(crate) events: Recorder,
    pub(crate) drivers: Arc<Drivers>,
    /// Has the node's status written out of turn.
    pub(crate) report: Arc<tokio::sync::Notify>,
    pub(crate) devices: Devices,
    pub(crate) claims: Arc<Claims>,
    /// Whether the runtime finds devices by their names.
    pub(crate) knows_cdi: bool,
    pub(crate) groups: Groups,
    pub(crate) probed: Probed,
    pub(crate) environments: Environments,
    pub(crate) users: Users,
    pub(crate) pre_stops: PreStops,
    pub(crate) keyring: Keyring,
    pub(crate) isolator: Option<crate::Isolator>,
}

/// Pause before a storage driver is asked again to let go of what a pod had that is gone.
const LET_GO_AGAIN: Duration = Duration::from_secs(10);

/// An action that failed: the word for the status, and the text for a person.
struct Failure {
    reason: &'static str,
    message: String,
}

fn failure(reason: &'static str, error: &dyn std::error::Error) -> Failure {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(next) = source {
        let text = next.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        source = next.source();
    }
    Failure { reason, message }
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

impl Hands {
    /// Carries one action out. `observed` is what the decision was made from.
    pub(crate) async fn perform(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        action: &Action,
        turn: &mut Turn<'_>,
    ) -> Outcome {
        match self.attempt(pod, observed, action, turn).await {
            Ok(()) => Outcome::Done,
            Err(Failure { reason, message }) => {
                tracing::debug!(pod = pod.metadata.name, ?action, reason, message, "an action failed");
                Outcome::failed(reason, message)
            }
        }
    }

    pub(crate) fn note(&self, pod: &Pod, note: &Note) {
        self.events.pod(pod, note.container.as_deref(), note.warning, note.reason, &note.message);
    }

    /// Each is boxed by itself: a pod that waits for its sandbox would hold the room of the largest, 48 KB.
    fn attempt<'a>(
        &'a self,
        pod: &'a Pod,
        observed: &'a ObservedPod,
        action: &'a Action,
        turn: &'a mut Turn<'_>,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        match action {
            Action::PrepareVolumes => self.prepare_volumes(pod, observed, turn).boxed(),
            Action::RunSandbox { attempt } => self.run_sandbox(pod, *attempt).boxed(),
            Action::EnsureImage { container, image } => {
                self.ensure_image(pod, observed, container, image, turn).boxed()
            }
            Action::CreateContainer { container, sandbox_id, attempt } => {
                self.create_container(pod, observed, container, sandbox_id, *attempt).boxed()
            }
            Action::StartContainer { container, id } => {
                self.start_container(pod, observed, container, id, turn).boxed()
            }
            Action::StopContainer { container, id, grace_seconds, why } => {
                self.stop_container(pod, observed, container, id, *grace_seconds, why).boxed()
            }
            Action::PreStop { container, id, grace_seconds } => {
                self.pre_stop(pod, observed, container, id, *grace_seconds).map(Ok).boxed()
            }
            Action::ResizeContainer { container, id, resources } => {
                self.resize_container(pod, container, id, resources).boxed()
            }
            Action::ResizePod { .. } => self.resize_pod(pod, observed).boxed(),
            Action::RemoveContainer { container, id } => self.remove_container(pod, observed, container, id).boxed(),
            Action::StopSandbox { id } => {
                let request = cri::StopPodSandboxRequest { pod_sandbox_id: id.clone() };
                async { gone(self.cri.runtime().stop_pod_sandbox(request).await) }.boxed()
            }
            Action::RemoveSandbox { id } => {
                let request = cri::RemovePodSandboxRequest { pod_sandbox_id: id.clone() };
                async { gone(self.cri.runtime().remove_pod_sandbox(request).await) }.boxed()
            }
            Action::Probe { container, id, kind } => self.probe(pod, observed, container, id, *kind).boxed(),
            Action::Release => self.release(pod).boxed(),
            Action::CleanUp => self.clean_up(pod).boxed(),
            Action::DeleteObject => self.delete_object(pod).boxed(),
        }
    }

    async fn probe(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        id: &str,
        kind: ProbeKind,
    ) -> Result<(), Failure> {
        let Some(spec) = find(pod, name) else { return Ok(()) };
        let ip = self.pod_ips(pod, observed).into_iter().next().unwrap_or_default();
        let answer = probes::run(&self.cri, &spec, id, kind, &ip).await;
        self.probed.count(pod, name, kind, answer.is_ok());
        if let Ok(Some(warning)) = &answer {
            self.events.pod(
                pod,
                Some(name),
                true,
                "ProbeWarning",
                &format!("{} probe warning: {warning}", kind.as_str()),
            );
        }
        answer.map(drop).map_err(|miss| match miss {
            Miss::Failed(message) => Failure { reason: "Unhealthy", message },
            Miss::Errored(message) => Failure { reason: agent_core::probe::ERRORED, message },
        })
    }

    /// The pod's addresses, the primary one first.
    fn pod_ips(&self, pod: &Pod, observed: &ObservedPod) -> Vec<String> {
        let on_host = pod.spec.as_ref().is_some_and(spec::host_network);
        let ips = observed.newest_sandbox().map(|sandbox| sandbox.ips.as_slice()).unwrap_or_default();
        status::pod_ips(on_host, &self.node.host.ips, ips)
    }

    async fn prepare_volumes(&self, pod: &Pod, observed: &ObservedPod, turn: &mut Turn<'_>) -> Result<(), Failure> {
        self.claims.prepare(&self.client, pod).await.map_err(|message| {
            let text = format!("Failed to prepare dynamic resources: prepare dynamic resources: {message}");
            self.events.pod(pod, None, true, "FailedPrepareDynamicResources", &text);
            Failure { reason: "ContainerCreating", message: text }
        })?;
        let pod_ips = self.pod_ips(pod, observed);
        let facts = self.facts(&pod_ips);
        let has_begun = observed.containers.iter().any(|one| one.state == ContainerState::Running);
        self.ensure_volumes_images(pod, has_begun, turn).await?;
        let errors = volumes::prepare(&self.mounter(), pod, &facts).await;
        let failures: Vec<_> = errors.iter().map(|error| failure("ContainerCreating", error)).collect();
        failures.iter().for_each(|one| self.events.pod(pod, None, true, "FailedMount", &one.message));
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    fn facts<'a>(&'a self, pod_ips: &'a [String]) -> Facts<'a> {
        Facts {
            host_ips: &self.node.host.ips,
            pod_ips,
            allocatable: self.node.allocatable,
            data_dir: &self.node.data_dir,
        }
    }

    async fn create_container(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        sandbox_id: &str,
        attempt: u32,
    ) -> Result<(), Failure> {
        let Some(container) = find(pod, name) else { return Ok(()) };
        let container = machine::granted(pod, &container);
        // It may be made anew to have more, which its pod must have first.
        if attempt > 0
            && matches!(container, Cow::Borrowed(_))
            && let Err(error) = self.bound(pod)
        {
            tracing::warn!(%error, pod = pod.metadata.name, "a pod keeps the bounds that it had");
        }
        let created = self.try_create(pod, observed, &container, sandbox_id, attempt).await;
        match created {
            Ok(()) => {
                self.events.pod(pod, Some(name), false, "Created", "Container created");
                Ok(())
            }
            Err(failure) => {
                self.events.pod(pod, Some(name), true, "Failed", &format!("Error: {}", failure.message));
                Err(failure)
            }
        }
    }

    async fn try_create(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        container: &Container,
        sandbox_id: &str,
        attempt: u32,
    ) -> Result<(), Failure> {
        const CONFIG: &str = "CreateContainerConfigError";
        spec::check_listed(container).map_err(|message| Failure { reason: CONFIG, message })?;
        let pod_ips = self.pod_ips(pod, observed);
        let equipment = self.equip(pod, container, attempt == 0).await?;
        let facts = self.facts(&pod_ips);
        let env = self.environments.resolve(&self.client, pod, container, &facts);
        let (env, image_id) = tokio::join!(env, self.image_for(container));
        let mut env = env.map_err(|e| failure(CONFIG, &e))?;
        env.extend(equipment.env.clone());
        let paths = volumes::paths(&self.node.data_dir, pod);
        let folder = sub_paths::folder(&self.node.data_dir, uid(pod));
        let sub_paths =
            sub_paths::mount_apart(folder, container, &paths, &env).await.map_err(|e| failure(CONFIG, &e))?;
        let hosts_file = self.write_files(pod, &container.name, attempt, observed).map_err(|e| failure(CONFIG, &e))?;
        let image_id = image_id?;
        let refuse = |message| Failure { reason: CONFIG, message };
        refuse_root(pod, container, &image_id)
            .map_err(|why| refuse(format!("{why} (pod: {:?}, container: {})", pod_name(pod), container.name)))?;
        let recursive = features::recursive(container, self.is_able(pod, container).await?)
            .map_err(|why| refuse(format!("failed to resolve recursive read-only mode: {why}")))?;
        let sandbox_attempt = observed.sandboxes.iter().find(|s| s.id == sandbox_id).map_or(0, |s| s.attempt);
        let place = self.place(pod, sandbox_attempt)?;
        let made = Made {
            attempt,
            image_id: &image_id.id,
            image_user: &image_id.user,
            env: &env,
            volumes: &paths,
            sub_paths: &sub_paths,
            hosts_file: &hosts_file,
            target: machine::target(pod, observed, &container.name),
            equipment: &equipment,
            recursive: &recursive,
            users: place.users,
        };
        let request = cri::CreateContainerRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
            config: Some(spec::container(pod, container, &self.node, &made)),
            sandbox_config: Some(spec::sandbox(pod, place, &self.node)),
        };
        let answer = self.cri.timed("create_container", self.cri.runtime().create_container(request)).await;
        answer.map(|_| ()).map_err(|e| failure("CreateContainerError", &CriError::from(e)))
    }

    /// The devices that a container gets, of plugins and of its pod's claims.
    async fn equip(&self, pod: &Pod, container: &Container, is_first: bool) -> Result<Equipment, Failure> {
        let waits = |message| Failure { reason: "CreateContainerError", message };
        let refuse = |message| if is_first { Failure { reason: devices::UNEQUIPPED, message } } else { waits(message) };
        let mut equipment = self.devices.equip(pod, container).await.map_err(refuse)?;
        equipment.named.extend(self.claims.equip(pod, container).map_err(waits)?);
        if !self.knows_cdi {
            equipment.resolve_names().map_err(waits)?;
        }
        Ok(equipment)
    }

    /// The hosts file and an empty termination message; returns the hosts file.
    fn write_files(
        &self,
        pod: &Pod,
        container: &str,
        attempt: u32,
        observed: &ObservedPod,
    ) -> std::io::Result<PathBuf> {
        let data = &self.node.data_dir;
        let message = spec::message_file(data, uid(pod), container, attempt);
        if let Some(dir) = message.parent() {
            std::fs::create_dir_all(dir)?;
        }
        std::fs::write(&message, "")?;
        // Any user of the container may write it.
        volumes::set_mode(&message, 0o666)?;
        log_folders::make(&self.logs(pod), self.node.pod_logs.as_deref())?;
        std::fs::create_dir_all(self.logs(pod).join(container))?;
        let on_host = pod.spec.as_ref().is_some_and(spec::host_network);
        let of_node = on_host.then(|| std::fs::read_to_string("/etc/hosts")).transpose()?;
        let ips = self.pod_ips(pod, observed);
        let name = hosts::of_pod(pod, &self.node.cluster_domain);
        let file = spec::hosts_file(data, uid(pod));
        std::fs::write(&file, hosts::file(pod, &ips, &name, of_node.as_deref()))?;
        volumes::set_mode(&file, 0o644)?;
        Ok(file)
    }

    /// Forgets a container that ended, and what it said: nobody can ask for it any more.
    async fn remove_container(&self, pod: &Pod, observed: &ObservedPod, name: &str, id: &str) -> Result<(), Failure> {
        let request = cri::RemoveContainerRequest { container_id: id.to_owned() };
        gone(self.cri.runtime().remove_container(request).await)?;
        let made = observed.containers.iter().find(|made| made.id == id);
        let Some(attempt) = made.map(|made| made.attempt) else { return Ok(()) };
        let message = spec::message_file(&self.node.data_dir, uid(pod), name, attempt);
        let (logs, log) = (self.logs(pod), spec::log_file(name, attempt));
        let removed = match std::fs::remove_file(message) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => log_folders::unlink(&logs, &log).and_then(|()| rotation::remove(&logs.join(log))),
        };
        removed.map_err(|error| failure("RemoveContainer", &error))
    }

    /// The folder of a pod's logs.
    fn logs(&self, pod: &Pod) -> PathBuf {
        let (namespace, name) = (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref());
        spec::log_dir(&self.node.data_dir, namespace.unwrap_or_default(), name.unwrap_or_default(), uid(pod))
    }

    fn mounter(&self) -> volumes::Mounter<'_> {
        let (node, data_dir) = (self.node.name.as_str(), self.node.data_dir.as_path());
        volumes::Mounter {
            report: &self.report,
            client: &self.client,
            node,
            data_dir,
            drivers: &self.drivers,
            cri: &self.cri,
            mounts_images: self.node.mounts_images,
        }
    }

    /// Has drivers take back a pod's volumes, which they can't while parts of them are mounted.
    async fn release_volumes(&self, uid: &str) -> Result<(), String> {
        let folder = sub_paths::folder(&self.node.data_dir, uid);
        if folder.exists() {
            mounts::unmount_below(&folder).map_err(|error| error.to_string())?;
        }
        self.mounter().release(uid).await
    }

    /// Removes what is left of a pod that went while no agent ran, once storage drivers have let go.
    pub(crate) async fn let_go(self: Arc<Self>, uid: String) {
        while let Err(error) = self.release_volumes(&uid).await {
            tracing::debug!(error, uid, "a storage driver hasn't let go of a volume yet");
            tokio::time::sleep(LET_GO_AGAIN).await;
        }
        self.clone().give_back(uid.clone()).await;
        if let Err(error) = remove(volumes::pod_dir(&self.node.data_dir, &uid)).await {
            tracing::warn!(%error, uid, "removing what was left of a pod that is gone");
        }
        self.remove_group(&uid);
    }

    /// Has drivers take back the devices of a pod that is over.
    pub(crate) async fn give_back(self: Arc<Self>, uid: String) {
        while let Err(error) = self.claims.release(&uid).await {
            tracing::debug!(error, uid, "a driver hasn't taken a pod's devices back yet");
            tokio::time::sleep(LET_GO_AGAIN).await;
        }
        self.claims.has_ended(&uid);
    }

    async fn release(&self, pod: &Pod) -> Result<(), Failure> {
        self.release_volumes(uid(pod)).await.map_err(|message| Failure { reason: "Release", message })?;
        self.remove_group(uid(pod));
        let folder = volumes::pod_dir(&self.node.data_dir, uid(pod)).join("volumes");
        remove(folder).await.map_err(|error| failure("Release", &error))
    }

    async fn clean_up(&self, pod: &Pod) -> Result<(), Failure> {
        let refuse = |message| Failure { reason: "CleanUp", message };
        self.release_volumes(uid(pod)).await.map_err(refuse)?;
        self.claims.release(uid(pod)).await.map_err(refuse)?;
        self.devices.release(uid(pod));
        self.probed.forget(uid(pod));
        self.remove_group(uid(pod));
        remove(volumes::pod_dir(&self.node.data_dir, uid(pod))).await.map_err(|e| failure("CleanUp", &e))?;
        let logs = self.logs(pod);
        let removed = tokio::task::spawn_blocking(move || log_folders::remove(&logs)).await;
        removed.unwrap_or_else(|error| Err(error.into())).map_err(|error| failure("CleanUp", &error))
    }

    /// Removes the group of a pod that is over.
    pub(crate) fn remove_group(&self, uid: &str) {
        if let Err(error) = self.groups.remove_pod(uid) {
            tracing::warn!(%error, uid, "a group stays that nobody needs");
        }
    }

    async fn delete_object(&self, pod: &Pod) -> Result<(), Failure> {
        delete(&self.client, pod).await.map_err(|e| failure("DeleteObject", &e))
    }
}

/// Removes a folder of a pod's, on a thread that may take its time: there may be millions of files in it.
async fn remove(folder: PathBuf) -> std::io::Result<()> {
    tokio::task::spawn_blocking(move || mounts::remove_tree(&folder)).await?
}

/// Deletes the pod object for good; one that is another's by now stays.
pub(crate) async fn delete(client: &Client, pod: &Pod) -> Result<(), kube::Error> {
    let (namespace, name) = (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref());
    let api = Api::<Pod>::namespaced(client.clone(), namespace.unwrap_or_default());
    let preconditions = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
    let params = DeleteParams::default().grace_period(0).preconditions(preconditions);
    match api.delete(name.unwrap_or_default(), &params).await {
        Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
        result => result.map(|_| ()),
    }
}

/// Of a call that makes something go: it being gone already is success.
fn gone<T>(result: Result<T, tonic::Status>) -> Result<(), Failure> {
    match result {
        Err(status) if status.code() != tonic::Code::NotFound => Err(failure("RuntimeError", &CriError::from(status))),
        _ => Ok(()),
    }
}

/// `runAsNonRoot`. Source: kubelet `verifyRunAsNonRoot`.
fn refuse_root(pod: &Pod, container: &Container, image: &images::Image) -> Result<(), String> {
    let whole = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
    let own = container.security_context.as_ref();
    let asked = own.and_then(|c| c.run_as_non_root).or(whole.and_then(|c| c.run_as_non_root));
    if asked != Some(true) {
        return Ok(());
    }
    match own.and_then(|c| c.run_as_user).or(whole.and_then(|c| c.run_as_user)) {
        Some(0) => Err("container's runAsUser breaks non-root policy".to_owned()),
        Some(_) => Ok(()),
        None => match &image.user {
            ImageUser::Number(0) => Err("container has runAsNonRoot and image will run as root".to_owned()),
            ImageUser::Number(_) => Ok(()),
            ImageUser::Name(name) => Err(format!(
                "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root"
            )),
        },
    }
}
