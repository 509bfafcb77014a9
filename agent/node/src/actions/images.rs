//! Images: present already, or pulled, as the container's policy says.
//!
//! Source: kubelet `images/image_manager.go`.

use std::pin::pin;
use std::time::Duration;

use agent_core::pulls::Pulls;
use agent_core::registry::{Credential, flaw};
use agent_core::runtime::ObservedPod;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::time::Instant;

use agent_core::machine::{find, used_volumes};

use super::{Failure, Hands, Turn, failure, uid};
use crate::cri::CriError;
use crate::env;
use crate::keyring::Key;
use crate::spec::ImageUser;
use crate::volumes::{is_left_to_runtime, is_there};

/// How long a pull may take before it counts as failed.
const PULL_MAX: Duration = Duration::from_secs(1800);
/// A pull is told to go on after this, and each time that it has taken twice as long. CRI doesn't say how far it is.
const PULL_SLOW: Duration = Duration::from_secs(10);
/// After this nobody is warned of a missing pull secret.
const SECRETS_WITHIN: Duration = Duration::from_secs(10);

/// An image in the runtime.
pub(super) struct Image {
    pub(super) id: String,
    pub(super) user: ImageUser,
    bytes: u64,
}

impl Hands {
    pub(super) async fn ensure_image(
        &self,
        pod: &Pod,
        observed: &ObservedPod,
        name: &str,
        image: &str,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let Some(container) = find(pod, name) else { return Ok(()) };
        // A container that is restarted needn't ask the API for the secret again.
        let has_had = observed.containers.iter().any(|one| one.image == image);
        let policy = container.image_pull_policy.as_deref();
        let ensured = self.ensure(pod, Some(name), (image, has_had), policy, turn).await;
        ensured.inspect_err(|failure| {
            self.events.pod(pod, Some(name), true, "Failed", &format!("Error: {}", failure.reason))
        })
    }

    /// Tells of pull secrets that aren't there, without waiting for the API. A node that has the image would hide that.
    pub(super) fn warn_of_pull_secrets(&self, pod: &Pod) {
        let named = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
        let names: Vec<String> = named.map(|one| one.name.clone()).filter(|name| !name.is_empty()).collect();
        if names.is_empty() {
            return;
        }
        let (client, events, pod) = (self.client.clone(), self.events.clone(), pod.clone());
        tokio::spawn(tokio::time::timeout(SECRETS_WITHIN, async move {
            let (namespace, mut missing) = (pod.metadata.namespace.as_deref().unwrap_or_default(), Vec::new());
            for name in names {
                if matches!(env::secret(&client, namespace, &name, Some(true)).await, Ok(None)) {
                    missing.push(name);
                }
            }
            if !missing.is_empty() {
                let names = missing.join(", ");
                let text = format!(
                    "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
                );
                events.pod(&pod, None, true, "FailedToRetrieveImagePullSecret", &text);
            }
        }));
    }

    /// Those that volumes of the pod are, unless they are mounted already.
    pub(super) async fn ensure_volumes_images(
        &self,
        pod: &Pod,
        has_begun: bool,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        for volume in pod.spec.iter().flat_map(used_volumes) {
            let Some(source) = &volume.image else { continue };
            let is_runtimes = self.node.mounts_images && is_left_to_runtime(pod, volume);
            // Volumes are looked after again and again; a running pod has its images.
            let is_done = if is_runtimes { has_begun } else { is_there(&self.node.data_dir, uid(pod), &volume.name) };
            if !is_done {
                let image = source.reference.as_deref().unwrap_or_default();
                self.ensure(pod, None, (image, false), source.pull_policy.as_deref(), turn).await?;
            }
        }
        Ok(())
    }

    /// `container`: whose it is, if it isn't a volume's.
    async fn ensure(
        &self,
        pod: &Pod,
        container: Option<&str>,
        (image, has_had): (&str, bool),
        policy: Option<&str>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        let policy = policy.unwrap_or("IfNotPresent");
        let say = |is_bad: bool, reason: &str, what: &str| self.events.pod(pod, container, is_bad, reason, what);
        if let Some(why) = flaw(image) {
            let message =
                format!("Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {why}");
            say(true, "InspectFailed", &message);
            return Err(Failure { reason: "InvalidImageName", message });
        }
        let present = self.image(image).await.map_err(|e| failure("ImageInspectError", &e))?;
        if let Some(present) = present.filter(|_| policy != "Always")
            && (has_had || self.may_use(pod, image, &present.id).await?)
        {
            let text = format!("Container image {image:?} already present on machine and can be accessed by the pod");
            say(false, "Pulled", &text);
            return Ok(());
        }
        if policy == "Never" {
            let message = format!("Container image {image:?} is not present with pull policy of Never");
            say(true, "ErrImageNeverPull", &message);
            return Err(Failure { reason: "ErrImageNeverPull", message });
        }
        say(false, "Pulling", &format!("Pulling image {image:?}"));
        let mut pulling = pin!(self.pull(pod, image, turn));
        let (begun, mut slow) = (Instant::now(), PULL_SLOW);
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
        Ok(self.cri.image(name).await?.map(|image| {
            let user = match image.uid {
                None if !image.username.is_empty() => ImageUser::Name(image.username),
                uid => ImageUser::Number(uid.map_or(0, |uid| uid.value)),
            };
            Image { id: image.id, user, bytes: image.size }
        }))
    }

    /// Whether a pod may use the image of an id, which it calls by a name.
    async fn may_use(&self, pod: &Pod, name: &str, id: &str) -> Result<bool, Failure> {
        let (is_public, unfinished) = {
            let pulls = self.keyring.pulls();
            (pulls.allows(id, &[]), pulls.unfinished())
        };
        if is_public == Some(false) {
            let shown: Vec<String> =
                self.keys(pod, name).await?.into_iter().filter_map(|(_, shown)| shown).flatten().collect();
            return Ok(self.keyring.pulls().allows(id, &shown) == Some(true));
        }
        for name in unfinished.iter().filter(|_| is_public.is_none()) {
            if self.image(name).await.map_err(|e| failure("ImageInspectError", &e))?.is_some_and(|it| it.id == id) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn note_pulls(&self, change: impl FnOnce(&mut Pulls)) -> Result<(), Failure> {
        self.keyring.note(change).await.map_err(|e| failure("ErrImagePull", &e))
    }

    async fn pull(&self, pod: &Pod, name: &str, turn: &mut Turn<'_>) -> Result<(), Failure> {
        let keys = self.keys(pod, name).await?;
        let is_private = keys.iter().any(|(_, shown)| shown.is_some());
        if is_private {
            self.note_pulls(|pulls| pulls.begin(name)).await?;
        }
        let ended = || Err(Failure { reason: "ErrImagePull", message: "the pod is ending".to_owned() });
        let pulled = turn.pull(is_private, self.pull_by(keys, name)).await.unwrap_or_else(ended);
        if let Ok(shown) = &pulled {
            // If that fails the pull stays unfinished, and its image nobody's.
            self.note_pulled(name, shown.clone()).await?;
        }
        if is_private {
            self.note_pulls(|pulls| pulls.end(name)).await?;
        }
        pulled.map(drop)
    }

    async fn note_pulled(&self, name: &str, shown: Option<[String; 2]>) -> Result<(), Failure> {
        let say = |error: CriError| failure("ErrImagePull", &error);
        // Before the list: what another pull notes meanwhile isn't in that.
        let mut gone = self.keyring.pulls().images();
        let listed =
            self.cri.images().list_images(cri::ListImagesRequest::default()).await.map_err(|e| say(e.into()))?;
        listed.into_inner().images.iter().for_each(|image| _ = gone.remove(&image.id));
        let Some(image) = self.image(name).await.map_err(say)? else { return Ok(()) };
        self.note_pulls(|pulls| {
            pulls.forget(&gone);
            pulls.note(&image.id, shown);
        })
        .await
    }

    /// Tries each credential in turn, or none; returns what is shown by the one that did.
    async fn pull_by(&self, keys: Vec<Key>, name: &str) -> Result<Option<[String; 2]>, Failure> {
        let (mut last, none) = (None, keys.is_empty().then_some(None));
        for key in keys.into_iter().map(Some).chain(none) {
            let (auth, proofs) = key.map(|(credential, proofs)| (shown(credential), proofs)).unzip();
            let image = cri::ImageSpec { image: name.to_owned(), ..Default::default() };
            let mut request =
                tonic::Request::new(cri::PullImageRequest { image: Some(image), auth, sandbox_config: None });
            request.set_timeout(PULL_MAX);
            match self.cri.timed("pull_image", self.cri.patient().images().pull_image(request)).await {
                Ok(_) => return Ok(proofs.flatten()),
                Err(status) => last = Some(status),
            }
        }
        let status = last.unwrap_or_else(|| tonic::Status::internal("no attempt was made"));
        Err(failure("ErrImagePull", &CriError::from(status)))
    }

    async fn keys(&self, pod: &Pod, image: &str) -> Result<Vec<Key>, Failure> {
        self.keyring.keys(&self.client, pod, image).await.map_err(|e| failure("ErrImagePull", &e))
    }
}

fn shown(credential: Credential) -> cri::AuthConfig {
    let Credential { username, password, auth } = credential;
    cri::AuthConfig { username, password, auth, ..Default::default() }
}
