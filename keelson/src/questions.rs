//! Questions for a scheduler: why a pod is where it is, and where others would go.
//!
//! Problem. To answer takes milliseconds; to list a large cluster first takes seconds.
//! Idea.    The scheduler of `keelson server` knows the cluster already, and answers on a fork of its state. Over any other API
//!          the one who asks lists the cluster, and answers himself by the same function.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use apiserver_server::{Asked, QUESTIONS_PATH};
use kube::Client;
use scheduler_core::state::State;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::{explain, simulate};

/// Questions that wait while one is answered.
pub(crate) const WAITING_MAX: usize = 8;
/// What a question may take of a server's memory; see [`simulate::Question::bytes`].
const BYTES_MAX: u64 = 128 << 20;
/// The longest that listing the cluster may take.
const LISTED_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Question {
    Explain(explain::Question),
    Simulate(simulate::Question),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// For people.
    pub(crate) text: String,
    /// How full nodes are before and after a simulation.
    pub(crate) fill: [simulate::Fill; 2],
}

impl Question {
    fn is_small(&self) -> bool {
        !matches!(self, Self::Simulate(question) if question.bytes() > BYTES_MAX)
    }

    fn answer(self, state: &mut State) -> Result<Answer> {
        match self {
            Self::Explain(question) => question.answer(state),
            Self::Simulate(question) => question.answer(state),
        }
    }

    /// Has it answered about a cluster, or an empty one; by the settings in a file, or by its scheduler's own.
    pub(crate) async fn ask(self, cluster: Option<&Client>, config: Option<&Path>) -> Result<Answer> {
        if let Some(client) = cluster.filter(|_| config.is_none() && self.is_small()) {
            let request = http::Request::post(QUESTIONS_PATH).body(serde_json::to_vec(&self)?)?;
            match client.request(request).await {
                Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404 | 413) => {
                    tracing::info!(
                        code = status.code,
                        "the API passes the question to no scheduler; listing the cluster"
                    );
                }
                Err(kube::Error::Api(status)) => anyhow::bail!("{}", status.message),
                answered => return answered.context("asking the scheduler"),
            }
        }
        let settings = config.map(crate::scheduler::read).transpose()?;
        let mut state = State::with_profiles(settings.map(|settings| settings.config).unwrap_or_default().profiles());
        if let Some(client) = cluster {
            let listed = scheduler_server::list(client, state, LISTED_MAX).await;
            state = listed.with_context(|| format!("the cluster wasn't listed within {} s", LISTED_MAX.as_secs()))?;
        }
        // The process ends soon; to take a large cluster apart first would keep its user waiting.
        self.answer(&mut std::mem::ManuallyDrop::new(state))
    }
}

/// Answers what the API passes on, one question at a time, as long as the scheduler runs.
pub(crate) async fn serve(mut asked: mpsc::Receiver<Asked>, scheduler: mpsc::Sender<oneshot::Sender<State>>) {
    while let Some(Asked { question, answer }) = asked.recv().await {
        let (wanted, fork) = oneshot::channel();
        let Ok(()) = scheduler.send(wanted).await else { return };
        let Ok(mut fork) = fork.await else { return };
        let work = move || answer.send(answer_json(&question, &mut fork).map_err(|error| format!("{error:#}")));
        // Whoever asked has gone, or learns that there is no answer.
        let _ = tokio::task::spawn_blocking(work).await;
    }
}

fn answer_json(question: &[u8], fork: &mut State) -> Result<Vec<u8>> {
    let question: Question = serde_json::from_slice(question).context("reading the question")?;
    ensure!(question.is_small(), "so many pods and nodes aren't simulated here; `keelson simulate` does it by itself");
    Ok(serde_json::to_vec(&question.answer(fork)?)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_question_that_is_malformed_or_too_large_is_refused() {
        let refusal = |object| {
            let question = json!({"simulate": {"objects": [object], "like": null, "nodes": 0}}).to_string();
            let answer = answer_json(question.as_bytes(), &mut State::new("default-scheduler".to_owned()));
            format!("{:#}", answer.expect_err("no answer"))
        };
        assert!(refusal(json!({"kind": "Pod", "metadata": "web"})).starts_with("object 1: invalid type"));
        assert!(refusal(json!({"kind": "Job", "spec": {"parallelism": u64::MAX}})).starts_with("so many pods"));
    }
}
