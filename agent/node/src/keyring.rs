//! Credentials for registries, and with which of them each image was pulled.
//!
//! They are tried in this order: the pod's pull secrets, what `docker login` has written for the node, what providers answer.

mod providers;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_core::pulls::{Pulls, proofs};
use agent_core::registry::{Credential, matching};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use parking_lot::{Mutex, MutexGuard};

pub use providers::Providers;

use crate::cri::Cri;
use crate::env::{self, EnvError};
use crate::notes::{read_note, write_note};

/// In the agent's folder.
const PULLS: &str = "pulls.json";
const NODES_KEYS: &str = "config.json";

/// A credential, and what a pod shows by it; nothing if it is the node's, which is for all pods.
pub(crate) type Key = (Credential, Option<[String; 2]>);

pub(crate) struct Keyring {
    pulls: Mutex<Pulls>,
    /// Where those are noted; held while they are written.
    file: Arc<tokio::sync::Mutex<PathBuf>>,
    nodes_keys: PathBuf,
    providers: Providers,
    answers: providers::Answers,
}

impl Keyring {
    /// Reads what agents before this one have noted, and settles the pulls that they didn't live to end.
    pub(crate) async fn open(data_dir: &Path, providers: Providers, cri: &Cri) -> io::Result<Self> {
        let file = data_dir.join(PULLS);
        let advise = |error| io::Error::other(format!("{error}; without it the node's images are for all pods"));
        let mut pulls: Pulls = read_note(&file).map_err(advise)?.unwrap_or_default();
        for name in pulls.unfinished() {
            // Or it stays unfinished, which is as safe.
            if let Ok(left) = cri.image(&name).await {
                pulls.abandon(&name, left.map(|image| image.id));
            }
        }
        let (file, nodes_keys) = (Arc::new(file.into()), data_dir.join(NODES_KEYS));
        Ok(Self { pulls: pulls.into(), file, nodes_keys, providers, answers: providers::Answers::default() })
    }

    pub(crate) fn pulls(&self) -> MutexGuard<'_, Pulls> {
        self.pulls.lock()
    }

    /// Changes what is known of pulls, on the disk too.
    pub(crate) async fn note(&self, change: impl FnOnce(&mut Pulls)) -> io::Result<()> {
        change(&mut self.pulls());
        let file = self.file.clone().lock_owned().await;
        let newest = self.pulls().clone();
        tokio::task::spawn_blocking(move || write_note(&file, &newest)).await?
    }

    /// All that a pod may show for an image.
    pub(crate) async fn keys(&self, client: &Client, pod: &Pod, image: &str) -> Result<Vec<Key>, EnvError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut found = Vec::new();
        for reference in pod.spec.iter().flat_map(|s| s.image_pull_secrets.iter().flatten()) {
            let Some(secret) = env::secret(client, namespace, &reference.name, Some(true)).await? else { continue };
            let data = secret.data.unwrap_or_default();
            // The older form is what the newer one has under `auths`.
            let older = || data.get(".dockercfg").map(|auths| [br#"{"auths":"#, &auths.0[..], b"}"].concat());
            if let Some(config) = data.get(".dockerconfigjson").map(|bytes| bytes.0.clone()).or_else(older) {
                found.extend(keys(matching(&config, image), Some(&secret.metadata.uid.unwrap_or_default())));
            }
        }
        found.extend(keys(matching(&std::fs::read(&self.nodes_keys).unwrap_or_default(), image), None));
        // Boxed: few nodes have any, and each pull would hold its room.
        found.extend(Box::pin(self.providers.keys(&self.answers, client, pod, image)).await);
        Ok(found)
    }
}

/// Credentials of the secret or the service account of a UID, or of the node.
fn keys(credentials: Vec<Credential>, owner: Option<&str>) -> Vec<Key> {
    credentials.into_iter().map(|one| (one.clone(), owner.map(|uid| proofs(&one, uid)))).collect()
}
