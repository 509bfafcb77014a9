//! A pod's sandbox, and the group of processes that its containers are in.

use std::pin::pin;
use std::time::Duration;

use agent_core::dns::{self, Resolver};
use agent_core::groups::Share;
use agent_core::runtime::ObservedPod;
use agent_core::{admission, hosts, manifest};
use futures::future::{Either, select};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod, PodIP, PodStatus};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use tokio::sync::oneshot;

use super::{Failure, Hands, failure, uid};
use crate::cri::in_full;
use crate::spec::{self, Place};
use crate::{features, log_folders};

const REASON: &str = "FailedCreatePodSandBox";
/// After this a container's start has failed, and is tried again.
const ISOLATED_WITHIN: Duration = Duration::from_secs(10);

impl Hands {
    pub(super) async fn run_sandbox(&self, pod: &Pod, attempt: u32) -> Result<(), Failure> {
        if attempt > 0 {
            self.events.pod(
                pod,
                None,
                false,
                "SandboxChanged",
                "Pod sandbox changed, it will be killed and re-created.",
            );
        }
        self.warn_of_pull_secrets(pod);
        let made = async {
            self.may_run(pod)?;
            let config = spec::sandbox(pod, self.place(pod, attempt)?, &self.node);
            log_folders::make(&self.logs(pod), self.node.pod_logs.as_deref()).map_err(|e| failure(REASON, &e))?;
            self.bound(pod).map_err(|e| failure(REASON, &e))?;
            let runtime_handler = self.handler(pod).await?;
            if features::has_own_users(pod) && !self.features(&runtime_handler).await?.user_namespaces {
                let message = "can't set `spec.hostUsers: false`, runtime does not support user namespaces".to_owned();
                return Err(Failure { reason: REASON, message });
            }
            let request = cri::RunPodSandboxRequest { config: Some(config), runtime_handler };
            let mut runtime = self.cri.runtime();
            let made = pin!(self.cri.timed("run_podsandbox", runtime.run_pod_sandbox(request)));
            // The API is asked in the runtime's time, and not waited for.
            let answer = match select(made, Box::pin(self.environments.foresee(&self.client, pod))).await {
                Either::Left((answer, _)) => answer,
                Either::Right(((), made)) => made.await,
            };
            answer.map_err(|status| Failure { reason: REASON, message: in_full(&status) })
        };
        made.await.map(|_| ()).inspect_err(|failure: &Failure| {
            let text = format!("Failed to create pod sandbox: {}", failure.message);
            self.events.pod(pod, None, true, REASON, &text);
        })
    }

    /// What would leave a pod with more rights than it asks for, or than it may have, keeps it from running. Pods of files, and those
    /// that came while no agent ran, weren't asked before.
    fn may_run(&self, pod: &Pod) -> Result<(), Failure> {
        let Some(spec) = &pod.spec else { return Ok(()) };
        let refuse = |message| Failure { reason: REASON, message };
        admission::allows(spec, &self.node.unsafe_sysctls).map_err(|why| refuse(why.message))?;
        if self.node.has_strict_groups {
            Ok(())
        } else {
            admission::has_merged_groups(spec).map_err(|why| refuse(why.message))
        }
    }

    /// Waits until network policies hold for a pod of which nothing has run yet. One of a file starts without the API, and so
    /// without them.
    pub(super) async fn isolate(&self, pod: &Pod, observed: &ObservedPod) -> Result<(), Failure> {
        let (Some(isolator), Some(sandbox)) = (&self.isolator, observed.newest_sandbox()) else { return Ok(()) };
        let has_run = observed.containers.iter().any(|one| one.sandbox_id == sandbox.id && one.started_at.is_some());
        if has_run || manifest::is_own(pod) || pod.spec.as_ref().is_some_and(spec::host_network) {
            return Ok(());
        }
        let pod_ips = Some(self.pod_ips(pod, observed).into_iter().map(|ip| PodIP { ip }).collect());
        let told = Pod { status: Some(PodStatus { pod_ips, ..PodStatus::default() }), ..pod.clone() };
        let (answer, answered) = oneshot::channel();
        let asked = async { isolator.send((told, answer)).await.is_ok() && answered.await.is_ok() };
        if tokio::time::timeout(ISOLATED_WITHIN, asked).await == Ok(true) {
            return Ok(());
        }
        let message = "network policies don't hold for the pod yet: the node's log says what its proxy lacks";
        self.events.pod(pod, None, true, "NetworkNotReady", message);
        Err(Failure { reason: "ContainerCreating", message: message.to_owned() })
    }

    /// Tells the kernel what the pod may have as a whole.
    pub(super) fn bound(&self, pod: &Pod) -> std::io::Result<()> {
        let spec = pod.spec.clone().unwrap_or_default();
        let mut share = Share::of_pod(&spec, self.node.processes_max);
        let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        if all.any(|one| self.node.gives_own_cpus(pod, one)) {
            share.cpu_quota = None;
        }
        self.groups.set_pod(uid(pod), &share)
    }

    async fn features(&self, handler: &str) -> Result<cri::RuntimeHandlerFeatures, Failure> {
        self.cri.features(handler).await.map_err(|error| failure(REASON, &error))
    }

    /// Whether the runtime can make what a container mounts read-only all the way down; it is asked only if the container asks.
    pub(super) async fn is_able(&self, pod: &Pod, container: &Container) -> Result<bool, Failure> {
        let mut mounts = container.volume_mounts.iter().flatten();
        if !mounts.any(|mount| matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"))) {
            return Ok(false);
        }
        Ok(self.features(&self.handler(pod).await?).await?.recursive_read_only_mounts)
    }

    /// What the runtime calls the class of containers that the pod asks for; empty: the usual.
    async fn handler(&self, pod: &Pod) -> Result<String, Failure> {
        let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
        let Some(class) = class.filter(|class| !class.is_empty()) else { return Ok(String::new()) };
        let found =
            Api::<RuntimeClass>::all(self.client.clone()).get_opt(class).await.map_err(|e| failure(REASON, &e))?;
        let missing = || Failure { reason: REASON, message: format!("RuntimeClass {class:?} not found") };
        found.map(|class| class.handler).ok_or_else(missing)
    }

    /// What a pod's sandbox is called, and whom it asks for names.
    pub(super) fn place(&self, pod: &Pod, attempt: u32) -> Result<Place, Failure> {
        let refuse = |message| Failure { reason: REASON, message };
        let file = &self.node.resolv_conf;
        let host =
            std::fs::read_to_string(file).map_err(|error| refuse(format!("reading {}: {error}", file.display())))?;
        let cluster = dns::Cluster { servers: &self.node.dns_servers, domain: &self.node.cluster_domain };
        let (resolver, left_out) = dns::of_pod(pod, Resolver::parse(&host), cluster);
        left_out.iter().for_each(|what| self.events.pod(pod, None, true, "DNSConfigForming", what));
        let host_name = if pod.spec.as_ref().is_some_and(spec::host_network) {
            // It has the node's, and can't be given one.
            String::new()
        } else {
            hosts::of_pod(pod, &self.node.cluster_domain).for_kernel(pod).map_err(refuse)?
        };
        let users = features::has_own_users(pod).then(|| self.users.of_pod(&self.node.data_dir, uid(pod))).transpose();
        let users = users.map_err(|error| refuse(format!("finding users for the pod: {error}")))?;
        Ok(Place { attempt, host_name, resolver, users })
    }
}
