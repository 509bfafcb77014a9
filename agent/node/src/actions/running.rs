//! A container from its start to its stop: its hooks, and what it may have of the machine.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use agent_core::machine::find;
use agent_core::resources;
use agent_core::runtime::{ContainerState, ObservedPod};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, Lifecycle, LifecycleHandler, Pod};
use lru::LruCache;

use super::{Failure, Hands, Turn, failure, gone};
use crate::cri::CriError;
use crate::probes::{self, Miss, http};
use crate::{log_folders, spec};

/// Kubelet would wait for ever.
const POST_START_MAX: Duration = Duration::from_secs(3600);
/// So that neither a hook's overrun nor the last place in the order is a kill. Source: `minimumGracePeriodInSeconds`.
const GRACE_SECONDS_MIN: i64 = 2;
const RESIZE: &str = "ResizeError";
/// Containers of which it is known that their preStop hooks have run.
const PRE_STOPS_MAX: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");

/// By container: whether its preStop hook has run. It is locked while it does.
pub(crate) struct PreStops(parking_lot::Mutex<LruCache<String, Arc<tokio::sync::Mutex<bool>>>>);

impl Default for PreStops {
    fn default() -> Self {
        Self(LruCache::new(PRE_STOPS_MAX).into())
    }
}

impl Hands {
    pub(super) async fn start_container(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        id: &str,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        self.isolate(pod, observed).await?;
        let request = cri::StartContainerRequest { container_id: id.to_owned() };
        if let Err(status) = self.cri.timed("start_container", self.cri.runtime().start_container(request)).await {
            let failure = failure("RunContainerError", &CriError::from(status));
            self.events.pod(pod, Some(name), true, "Failed", &format!("Error: {}", failure.message));
            return Err(failure);
        }
        self.events.pod(pod, Some(name), false, "Started", "Container started");
        if let Some(made) = observed.containers.iter().find(|made| made.id == id)
            && let Err(error) = log_folders::link(&self.logs(pod), made)
        {
            tracing::warn!(%error, pod = pod.metadata.name, "who collects logs won't find a container's");
        }
        let hook = find(pod, name).and_then(|c| c.lifecycle.clone()).and_then(|l: Lifecycle| l.post_start);
        let Some(hook) = hook else { return Ok(()) };
        turn.give_way();
        let Err(message) = self.hook(pod, observed, name, id, &hook, POST_START_MAX).await else { return Ok(()) };
        // What a hook says may be secret, and events are widely read.
        self.events.pod(pod, Some(name), true, "FailedPostStartHook", "PostStartHook failed");
        let grace = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or_default();
        self.stop_container(pod, observed, name, id, grace, "FailedPostStartHook").await?;
        Err(Failure { reason: "PostStartHookError", message })
    }

    pub(super) async fn stop_container(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        id: &str,
        grace_seconds: i64,
        why: &str,
    ) -> Result<(), Failure> {
        self.events.pod(pod, Some(name), false, "Killing", why);
        let begun = std::time::Instant::now();
        self.pre_stop(pod, observed, name, id, grace_seconds).await;
        let spent = i64::try_from(begun.elapsed().as_secs()).unwrap_or(i64::MAX);
        let timeout = if grace_seconds > 0 { grace_seconds.saturating_sub(spent).max(GRACE_SECONDS_MIN) } else { 0 };
        // gRPC can't say a deadline of any length, and Go no such duration.
        let timeout = timeout.min(i32::MAX.into());
        let request = cri::StopContainerRequest { container_id: id.to_owned(), timeout };
        let mut call = tonic::Request::new(request);
        call.set_timeout(Duration::from_secs(timeout.unsigned_abs()) + Duration::from_secs(60));
        gone(self.cri.patient().runtime().stop_container(call).await)
    }

    /// Runs a container's preStop hook, or waits for the one that was begun before.
    pub(super) async fn pre_stop(&self, pod: &Pod, observed: &ObservedPod, name: &str, id: &str, grace_seconds: i64) {
        let hook = find(pod, name).and_then(|c| c.lifecycle.clone()).and_then(|l| l.pre_stop);
        let Some(hook) = hook.filter(|_| grace_seconds > 0) else { return };
        let most = Duration::from_secs(grace_seconds.unsigned_abs());
        let once = self.pre_stops.0.lock().get_or_insert(id.to_owned(), Arc::default).clone();
        let Ok(mut has_run) = tokio::time::timeout(most, once.lock()).await else { return };
        if !std::mem::replace(&mut *has_run, true)
            && let Err(message) = self.hook(pod, observed, name, id, &hook, most).await
        {
            tracing::info!(pod = pod.metadata.name, container = name, message, "a preStop hook failed");
            self.events.pod(pod, Some(name), true, "FailedPreStopHook", "PreStopHook failed");
        }
    }

    async fn hook(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        id: &str,
        hook: &LifecycleHandler,
        most: Duration,
    ) -> Result<(), String> {
        let Some(container) = find(pod, name) else { return Ok(()) };
        let ip = self.pod_ips(pod, observed).into_iter().next().unwrap_or_default();
        let run = async {
            if let Some(exec) = &hook.exec {
                let (cri, id, command) = (self.cri.clone(), id.to_owned(), exec.command.clone().unwrap_or_default());
                // One that is no longer waited for runs on while its container does: to drop the call would kill it.
                let most = most.saturating_add(Duration::from_secs(GRACE_SECONDS_MIN.unsigned_abs()));
                let ran = tokio::spawn(async move { probes::exec(&cri, &id, &command, most).await });
                return ran.await.map_err(|error| Miss::Errored(error.to_string()))?;
            }
            if let Some(get) = &hook.http_get {
                return self.call(pod, &container, get, &ip, most).await;
            }
            let sleep = hook.sleep.as_ref().ok_or_else(|| Miss::Failed("a hook can't be a tcpSocket".to_owned()))?;
            tokio::time::sleep(Duration::from_secs(sleep.seconds.unsigned_abs())).await;
            Ok(())
        };
        let ran = tokio::time::timeout(most, run).await.map_err(|_| format!("the hook took longer than {most:?}"))?;
        ran.map_err(|(Miss::Failed(why) | Miss::Errored(why))| why)
    }

    /// A hook's GET; any answer will do. Kubelet once took no notice of the scheme, so specs that name the wrong one still work.
    async fn call(
        &self,
        pod: &Pod,
        container: &Container,
        get: &HTTPGetAction,
        ip: &str,
        most: Duration,
    ) -> Result<(), Miss> {
        const AGENT: &str = "kube-lifecycle/1.36";
        let secured = http::get(container, get, ip, AGENT, most).await.map(drop);
        if !matches!(&secured, Err(Miss::Failed(why)) if why.ends_with(http::NO_TLS)) {
            return secured;
        }
        let mut plain = HTTPGetAction { scheme: None, ..get.clone() };
        plain.http_headers.iter_mut().for_each(|all| all.retain(|one| !one.name.eq_ignore_ascii_case("authorization")));
        if http::get(container, &plain, ip, AGENT, most).await.is_err() {
            return secured;
        }
        let server = http::server(container, get, ip)?;
        let what = format!("request to HTTPS lifecycle hook {server} got HTTP response, retry with HTTP succeeded");
        self.events.pod(pod, None, true, "LifecycleHTTPFallback", &what);
        Ok(())
    }

    pub(super) async fn resize_container(
        &self,
        pod: &Pod,
        name: &str,
        id: &str,
        resources: &str,
    ) -> Result<(), Failure> {
        let resources = serde_json::from_str(resources).map_err(|e| failure(RESIZE, &e))?;
        self.resize(pod, Vec::from_iter(find(pod, name).map(|spec| (id, Container { resources, ..spec.into_owned() }))))
            .await
    }

    pub(super) async fn resize_pod(&self, pod: &Pod, observed: &ObservedPod) -> Result<(), Failure> {
        let running = observed.containers.iter().filter(|one| one.state == ContainerState::Running);
        self.resize(
            pod,
            running.filter_map(|one| Some((one.id.as_str(), find(pod, &one.name)?.into_owned()))).collect(),
        )
        .await
    }

    /// Version 2 of the kernel's groups takes any limit, and kills. Source: kubelet `validateMemoryResizeAction`.
    async fn may_shrink(&self, pod: &Pod, id: &str, container: &Container) -> Result<(), Failure> {
        let Some(limit) = resources::bound(pod, container, "memory") else { return Ok(()) };
        let request = cri::ContainerStatsRequest { container_id: id.to_owned() };
        let answer =
            self.cri.runtime().container_stats(request).await.map_err(|e| failure(RESIZE, &CriError::from(e)))?;
        let used =
            answer.into_inner().stats.and_then(|stats| stats.memory?.working_set_bytes).map_or(0, |used| used.value);
        if used <= limit.unsigned_abs() {
            return Ok(());
        }
        let name = &container.name;
        let message = format!(
            "cannot decrease memory limits: attempting to set container {name:?} memory limit ({limit}) below current usage ({used})"
        );
        Err(Failure { reason: RESIZE, message })
    }

    async fn resize(&self, pod: &Pod, containers: Vec<(&str, Container)>) -> Result<(), Failure> {
        for (id, container) in &containers {
            self.may_shrink(pod, id, container).await?;
        }
        // The pod's group bounds them: it grows before them, and shrinks after them.
        let grown = self.bound(pod);
        for (id, container) in containers {
            let request = cri::UpdateContainerResourcesRequest {
                container_id: id.to_owned(),
                linux: Some(spec::limits(pod, &container, &self.node)),
                ..Default::default()
            };
            self.cri
                .runtime()
                .update_container_resources(request)
                .await
                .map_err(|e| failure(RESIZE, &CriError::from(e)))?;
        }
        grown.or_else(|_| self.bound(pod)).map_err(|e| failure(RESIZE, &e))
    }
}
