//! Runs credential providers, and remembers their answers for as long as they say.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::credential_providers::{Answer, Asker, Provider, Scope, TOKEN_LASTS};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::{Api, Client};
use lru::LruCache;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::{Key, keys};
use crate::volumes::request_token;

/// As kubelet has it.
const RUN_MAX: Duration = Duration::from_secs(60);
/// Of what a provider prints; its pipe is closed on more.
const PRINTED_BYTES_MAX: u64 = 1 << 20;
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// Programs that have credentials for registries; by default none.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Providers {
    providers: Vec<Provider>,
    #[serde(skip)]
    folder: PathBuf,
}

/// A provider's name, who asks it, and a [`Scope::key`].
type Question = (String, Asker, String);

/// What providers have said.
pub(super) struct Answers {
    /// What was answered, when, and for how long.
    known: parking_lot::Mutex<LruCache<Question, (Answer, Instant, Duration)>>,
    /// By image. Pods that need one at the same time ask in turn, and all but the first find the answer.
    turns: parking_lot::Mutex<LruCache<Question, Arc<tokio::sync::Mutex<()>>>>,
}

impl Default for Answers {
    fn default() -> Self {
        Self { known: LruCache::new(ANSWERS_MAX).into(), turns: LruCache::new(ANSWERS_MAX).into() }
    }
}

impl Answers {
    fn find(&self, provider: &Provider, asker: &Asker, image: &str) -> Option<Answer> {
        let mut known = self.known.lock();
        Scope::ALL.into_iter().find_map(|scope| {
            let (answer, since, lasts) = known.get(&(provider.name.clone(), asker.clone(), scope.key(image)))?;
            (since.elapsed() < *lasts).then(|| answer.clone())
        })
    }
}

impl Providers {
    /// Those of a `CredentialProviderConfig`, whose programs are in a folder.
    ///
    /// # Errors
    /// What is wrong with the file, or which program is missing.
    pub fn read(file: &Path, folder: &Path) -> Result<Self, String> {
        let text = std::fs::read(file).map_err(|error| error.to_string())?;
        let Self { providers, .. } = serde_norway::from_slice(&text).map_err(|error| error.to_string())?;
        for provider @ Provider { name, .. } in &providers {
            provider.validate().map_err(|why| format!("provider {name:?}: {why}"))?;
            if !folder.join(name).is_file() {
                return Err(format!("provider {name:?}: there is no such program in {}", folder.display()));
            }
        }
        Ok(Self { providers, folder: folder.to_owned() })
    }

    /// What they have for a pod's image. One that fails keeps no other from it, nor a pull that needs none.
    pub(super) async fn keys(&self, answers: &Answers, client: &Client, pod: &Pod, image: &str) -> Vec<Key> {
        let mut found = Vec::new();
        for provider in self.providers.iter().filter(|one| one.covers(image)) {
            match self.ask(provider, answers, client, pod, image).await {
                Ok(keys) => found.extend(keys),
                Err(error) => tracing::warn!(error, provider = provider.name, image, "a provider gave no credentials"),
            }
        }
        found
    }

    async fn ask(
        &self,
        provider: &Provider,
        answers: &Answers,
        client: &Client,
        pod: &Pod,
        image: &str,
    ) -> Result<Vec<Key>, String> {
        let Some(asker) = asker(provider, client, pod).await.map_err(|error| error.to_string())? else {
            return Ok(Vec::new());
        };
        let question = (provider.name.clone(), asker.clone(), image.to_owned());
        let turns = answers.turns.lock().get_or_insert(question, Arc::default).clone();
        // Behind a provider that hangs, nobody waits for more than one run.
        let _turn = tokio::time::timeout(RUN_MAX, turns.lock()).await;
        if let Some(answer) = answers.find(provider, &asker, image) {
            return Ok(keys(answer.credentials(image), asker.account.as_deref()));
        }
        let mut token = None;
        if let Some(wanted) = provider.token_attributes.as_ref().filter(|_| asker.account.is_some()) {
            let issued =
                request_token(client, pod, Some(&wanted.service_account_token_audience), Some(TOKEN_LASTS.as_secs()))
                    .await;
            token = issued.map_err(|error| error.to_string())?.token;
        }
        let (request, begun) = (provider.request(image, &asker, token.as_deref()), Instant::now());
        let printed = tokio::time::timeout(RUN_MAX, self.run(provider, &request)).await;
        let printed = printed.map_err(|_| format!("it took over {RUN_MAX:?}"))?.map_err(|error| error.to_string())?;
        let (answer, lasts) = provider.answer(&String::from_utf8_lossy(&printed), token.as_deref())?;
        let found = keys(answer.credentials(image), asker.account.as_deref());
        let place = (provider.name.clone(), asker, answer.cache_key_type.key(image));
        answers.known.lock().put(place, (answer, begun, lasts.unsigned_abs()));
        Ok(found)
    }

    async fn run(&self, provider: &Provider, request: &str) -> std::io::Result<Vec<u8>> {
        let mut command = Command::new(self.folder.join(&provider.name));
        command.args(&provider.args).kill_on_drop(true);
        command.envs(provider.env.iter().map(|one| (&one.name, one.value.as_deref().unwrap_or_default())));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // It may answer without having read.
            let _ = input.write_all(request.as_bytes()).await;
        }
        let (answer, complaint) = tokio::try_join!(printed(child.stdout.take()), printed(child.stderr.take()))?;
        let status = child.wait().await?;
        let failed = format!("it ended with {status}: {}", String::from_utf8_lossy(&complaint).trim());
        if status.success() { Ok(answer) } else { Err(std::io::Error::other(failed)) }
    }
}

async fn printed(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(PRINTED_BYTES_MAX).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

/// Who a pod is to a provider; `None` if that has nothing for it.
async fn asker(provider: &Provider, client: &Client, pod: &Pod) -> Result<Option<Asker>, kube::Error> {
    let Some(wanted) = &provider.token_attributes else { return Ok(Some(Asker::default())) };
    let name = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).filter(|name| !name.is_empty());
    let Some(name) = name else { return Ok((!wanted.require_service_account).then(Asker::default)) };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let account = Api::<ServiceAccount>::namespaced(client.clone(), namespace).get(name).await?;
    Ok(wanted.asker(pod.metadata.uid.as_deref().unwrap_or_default(), account))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_provider_that_prints_without_end_is_cut_off() {
        let provider = json!({"name": "yes", "matchImages": ["a"], "defaultCacheDuration": "1m",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1"});
        let providers = Providers { providers: Vec::new(), folder: "/usr/bin".into() };
        let ran = providers.run(&serde_json::from_value(provider).expect("a provider"), "").await;
        assert!(ran.is_err_and(|error| error.to_string().starts_with("it ended with")));
    }
}
