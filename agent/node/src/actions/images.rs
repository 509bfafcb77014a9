//! Images: present already, or pulled, as the container's policy says.
//!
//! Source: kubelet `images/image_manager.go`.

use std::pin::pin;
use std::time::Duration;

use agent_core::registry::{Credential, is_reference, matching};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::time::Instant;

use agent_core::machine::find;

use super::{Failure, Hands, failure, uid};
use crate::cri::CriError;
use crate::env;
use crate::spec::ImageUser;
use crate::volumes::{is_left_to_runtime, is_there};

/// How long a pull may take before it counts as failed.
const PULL_MAX: Duration = Duration::from_secs(1800);
/// A pull is told to go on after this, and each time that it has taken twice as long. CRI doesn't say how far it is.
const PULL_SLOW: Duration = Duration::from_secs(10);

/// An image in the runtime.
pub(super) struct Image {
    pub(super) id: String,
    pub(super) user: ImageUser,
    bytes: u64,
}

impl Hands {
    pub(super) async fn ensure_image(&self, pod: &Pod, name: &str, image: &str) -> Result<(), Failure> {
        let Some(container) = find(pod, name) else { return Ok(()) };
        let ensured = self.ensure(pod, Some(name), image, container.image_pull_policy.as_deref()).await;
        ensured.inspect_err(|failure| {
            self.events.pod(pod, Some(name), true, "Failed", &format!("Error: {}", failure.reason))
        })
    }

    /// Those that volumes of the pod are, unless they are mounted already.
    pub(super) async fn ensure_volumes_images(&self, pod: &Pod, has_begun: bool) -> Result<(), Failure> {
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some(source) = &volume.image else { continue };
            let is_runtimes = self.node.mounts_images && is_left_to_runtime(pod, volume);
            // Volumes are looked after again and again; a running pod has its images.
            let is_done = if is_runtimes { has_begun } else { is_there(&self.node.data_dir, uid(pod), &volume.name) };
            if !is_done {
                let image = source.reference.as_deref().unwrap_or_default();
                self.ensure(pod, None, image, source.pull_policy.as_deref()).await?;
            }
        }
        Ok(())
    }

    /// `container`: whose it is, if it isn't a volume's.
    async fn ensure(
        &self,
        pod: &Pod,
        container: Option<&str>,
        image: &str,
        policy: Option<&str>,
    ) -> Result<(), Failure> {
        let policy = policy.unwrap_or("IfNotPresent");
        let say = |is_bad: bool, reason: &str, what: &str| self.events.pod(pod, container, is_bad, reason, what);
        if !is_reference(image) {
            let message = format!("couldn't parse image name {image:?}: invalid reference format");
            say(true, "InspectFailed", &message);
            return Err(Failure { reason: "InvalidImageName", message });
        }
        let present = self.image(image).await.map_err(|e| failure("ImageInspectError", &e))?.is_some();
        if present && policy != "Always" {
            let text = format!("Container image {image:?} already present on machine");
            say(false, "Pulled", &text);
            return Ok(());
        }
        if policy == "Never" {
            let message = format!("Container image {image:?} is not present with pull policy of Never");
            say(true, "ErrImageNeverPull", &message);
            return Err(Failure { reason: "ErrImageNeverPull", message });
        }
        say(false, "Pulling", &format!("Pulling image {image:?}"));
        let (begun, mut pulling, mut slow) = (Instant::now(), pin!(self.pull(pod, image)), PULL_SLOW);
        let pulled = loop {
            match tokio::time::timeout_at(begun + slow, &mut pulling).await {
                Ok(pulled) => break pulled,
                Err(_) => say(false, "Pulling", &format!("Still pulling image {image:?} after {slow:?}")),
            }
            slow *= 2;
        };
        match pulled {
            Ok(()) => {
                let took = begun.elapsed();
                let text = format!("Successfully pulled image {image:?} in {took:.3?} ({took:.3?} including waiting).");
                let size = self.image(image).await.ok().flatten().map(|it| format!(" Image size: {} bytes.", it.bytes));
                say(false, "Pulled", &(text + &size.unwrap_or_default()));
                Ok(())
            }
            Err(failure) => {
                let text = format!("Failed to pull image {image:?}: {}", failure.message);
                say(true, "Failed", &text);
                Err(failure)
            }
        }
    }

    /// The image a container is made from, which was ensured just before.
    pub(super) async fn image_for(&self, container: &Container) -> Result<Image, Failure> {
        let name = container.image.as_deref().unwrap_or_default();
        let found = self.image(name).await.map_err(|e| failure("ImageInspectError", &e))?;
        found.ok_or_else(|| Failure {
            reason: "ErrImagePull",
            message: format!("image {name:?} went after it was pulled"),
        })
    }

    async fn image(&self, name: &str) -> Result<Option<Image>, CriError> {
        let image = cri::ImageSpec { image: name.to_owned(), ..Default::default() };
        let request = cri::ImageStatusRequest { image: Some(image), verbose: false };
        let answer = self.cri.images().image_status(request).await?.into_inner();
        Ok(answer.image.map(|image| {
            let user = match image.uid {
                None if !image.username.is_empty() => ImageUser::Name(image.username),
                uid => ImageUser::Number(uid.map_or(0, |uid| uid.value)),
            };
            Image { id: image.id, user, bytes: image.size }
        }))
    }

    async fn pull(&self, pod: &Pod, name: &str) -> Result<(), Failure> {
        let mut last = None;
        // Each credential that fits in turn, or none.
        let mut credentials: Vec<Option<cri::AuthConfig>> =
            self.credentials(pod, name).await?.into_iter().map(Some).collect();
        if credentials.is_empty() {
            credentials.push(None);
        }
        for auth in credentials {
            let image = cri::ImageSpec { image: name.to_owned(), ..Default::default() };
            let mut request =
                tonic::Request::new(cri::PullImageRequest { image: Some(image), auth, sandbox_config: None });
            request.set_timeout(PULL_MAX);
            match self.cri.timed("pull_image", self.cri.patient().images().pull_image(request)).await {
                Ok(_) => return Ok(()),
                Err(status) => last = Some(status),
            }
        }
        let status = last.unwrap_or_else(|| tonic::Status::internal("no attempt was made"));
        Err(failure("ErrImagePull", &CriError::from(status)))
    }

    /// What the pod's pull secrets hold for the image's registry.
    async fn credentials(&self, pod: &Pod, image: &str) -> Result<Vec<cri::AuthConfig>, Failure> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut found = Vec::new();
        for reference in pod.spec.iter().flat_map(|s| s.image_pull_secrets.iter().flatten()) {
            let secret = env::secret(&self.client, namespace, &reference.name, Some(true)).await;
            let secret = secret.map_err(|e| failure("ErrImagePull", &e))?;
            let data = secret.and_then(|s| s.data).unwrap_or_default();
            // The older form is what the newer one has under `auths`.
            let older = || data.get(".dockercfg").map(|auths| [br#"{"auths":"#, &auths.0[..], b"}"].concat());
            if let Some(config) = data.get(".dockerconfigjson").map(|bytes| bytes.0.clone()).or_else(older) {
                found.extend(matching(&config, image).into_iter().map(shown));
            }
        }
        Ok(found)
    }
}

fn shown(credential: Credential) -> cri::AuthConfig {
    let Credential { username, password, auth } = credential;
    cri::AuthConfig { username, password, auth, ..Default::default() }
}
