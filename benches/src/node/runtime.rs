//! The container runtime, asked for what a pod needs and nothing else.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use hyper_util::rt::TokioIo;
use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use k8s_cri::v1::runtime_service_client::RuntimeServiceClient;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

pub(super) struct Runtime {
    calls: RuntimeServiceClient<Channel>,
    image: String,
    sandboxes: Vec<String>,
}

impl Runtime {
    pub(super) async fn connect(socket: &Path, image: &str) -> Result<Self> {
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        // The address is never used: the connector knows where to go.
        let channel = Endpoint::from_static("http://socket.invalid").connect_with_connector(connector).await;
        let channel = channel.with_context(|| format!("the container runtime at {}", socket.display()))?;
        let spec = Some(cri::ImageSpec { image: image.to_owned(), ..Default::default() });
        let status = cri::ImageStatusRequest { image: spec, verbose: false };
        let found = ImageServiceClient::new(channel.clone()).image_status(status).await?.into_inner().image;
        let image = found.with_context(|| format!("the node has no image {image}"))?.id;
        Ok(Self { calls: RuntimeServiceClient::new(channel), image, sandboxes: Vec::new() })
    }

    /// Starts a container in a sandbox of its own; how long that took.
    pub(super) async fn start(&mut self) -> Result<Duration> {
        let (name, logs) = (format!("bench-{}", self.sandboxes.len()), PathBuf::from("/tmp"));
        let config = cri::PodSandboxConfig {
            metadata: Some(cri::PodSandboxMetadata {
                name: name.clone(),
                uid: name.clone(),
                namespace: "bench".to_owned(),
                attempt: 0,
            }),
            hostname: name.clone(),
            log_directory: logs.display().to_string(),
            linux: Some(cri::LinuxPodSandboxConfig::default()),
            ..Default::default()
        };
        let (mut calls, begun) = (self.calls.clone(), Instant::now());
        let request = cri::RunPodSandboxRequest { config: Some(config.clone()), runtime_handler: String::new() };
        let pod_sandbox_id = calls.run_pod_sandbox(request).await?.into_inner().pod_sandbox_id;
        self.sandboxes.push(pod_sandbox_id.clone());
        let container = cri::ContainerConfig {
            metadata: Some(cri::ContainerMetadata { name: "main".to_owned(), attempt: 0 }),
            image: Some(cri::ImageSpec { image: self.image.clone(), ..Default::default() }),
            command: ["sleep", "100000"].map(str::to_owned).into(),
            linux: Some(cri::LinuxContainerConfig::default()),
            ..Default::default()
        };
        let request =
            cri::CreateContainerRequest { pod_sandbox_id, config: Some(container), sandbox_config: Some(config) };
        let container_id = calls.create_container(request).await?.into_inner().container_id;
        calls.start_container(cri::StartContainerRequest { container_id }).await?;
        Ok(begun.elapsed())
    }

    /// Removes all that it has started.
    pub(super) async fn clear(&mut self) -> Result<()> {
        let calls = &mut self.calls;
        while let Some(id) = self.sandboxes.pop() {
            calls.stop_pod_sandbox(cri::StopPodSandboxRequest { pod_sandbox_id: id.clone() }).await?;
            calls.remove_pod_sandbox(cri::RemovePodSandboxRequest { pod_sandbox_id: id }).await?;
        }
        Ok(())
    }
}
