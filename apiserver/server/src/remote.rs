//! Somebody outside who answers reviews: whose a token is, or what a user may do.
//!
//! Source: apiserver `pkg/util/webhook`, `plugin/pkg/{authenticator/token,authorizer}/webhook`.

mod endpoint;

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::{Duration, Instant};

use apiserver_core::meta;
use apiserver_core::user::User;
use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

pub(crate) use self::endpoint::{Endpoint, Failure};
use crate::config::{ConfigError, Webhook};

/// Unless it is said.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Answers that are remembered, and the JSON of the status of one.
const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("more than nothing");
const REMEMBERED_BYTES_MAX: usize = 4 << 10;
/// A client goes on with a bad token; each of his requests would be a question.
const NOBODYS_FOR: Duration = Duration::from_secs(10);
/// Before he is asked again who says that he can't just now. Source: `DefaultAuthWebhookRetryBackoff`.
const PAUSES_MS: [u64; 4] = [500, 750, 1125, 1690];

/// One who answers reviews of one kind.
pub(crate) struct Remote {
    endpoint: Endpoint,
    question: Question,
    /// By the digest of its question what a status said, and until when it holds.
    remembered: Mutex<LruCache<[u8; 32], (Value, Instant)>>,
}

/// A kind of review, and on what terms it is asked.
pub(crate) struct Question {
    pub(crate) api_version: String,
    pub(crate) kind: &'static str,
    /// The member of its status that says yes or no.
    pub(crate) verdict: &'static str,
    /// How long a yes and a no are remembered.
    pub(crate) lasts: [Duration; 2],
    /// For all tries together.
    pub(crate) timeout: Duration,
}

impl Remote {
    pub(crate) async fn new(setting: &'static str, kubeconfig: &Path, question: Question) -> Result<Self, ConfigError> {
        let endpoint = Endpoint::new(setting, kubeconfig).await?;
        Ok(Self { endpoint, question, remembered: Mutex::new(LruCache::new(REMEMBERED_MAX)) })
    }

    /// One for [`Self::user`].
    pub(crate) async fn of_tokens(webhook: &Webhook) -> Result<Self, ConfigError> {
        let question = Question {
            api_version: format!("authentication.k8s.io/{}", webhook.version),
            kind: "TokenReview",
            verdict: "authenticated",
            // A good token is remembered with all others.
            lasts: [Duration::ZERO, NOBODYS_FOR],
            timeout: ANSWER_MAX,
        };
        Self::new("token webhook", &webhook.kubeconfig, question).await
    }

    /// What the status of a review says.
    pub(crate) async fn ask(&self, spec: Value) -> Result<Value, String> {
        let Question { api_version, kind, verdict, lasts: [yes, no], timeout } = &self.question;
        let review = json!({"apiVersion": api_version, "kind": kind, "spec": spec}).to_string();
        let digest = Sha256::digest(&review).into();
        if let Some((status, _)) = self.remembered.lock().get(&digest).filter(|(_, until)| Instant::now() < *until) {
            return Ok(status.clone());
        }
        let answer = tokio::time::timeout(*timeout, self.send(&review)).await;
        let answer = answer.map_err(|_| format!("no answer within {timeout:?}"))??;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        let status = &answer["status"];
        let is_of_kind = answer.is_object() && (answer["kind"].is_null() || answer["kind"] == *kind);
        let lasts = match &status[verdict] {
            Value::Bool(true) if is_of_kind => *yes,
            Value::Bool(false) | Value::Null if is_of_kind && (status.is_object() || status.is_null()) => *no,
            _ => return Err(format!("the answer is no {kind}")),
        };
        if !lasts.is_zero() && status.to_string().len() <= REMEMBERED_BYTES_MAX {
            self.remembered.lock().put(digest, (status.clone(), Instant::now() + lasts));
        }
        Ok(status.clone())
    }

    async fn send(&self, review: &str) -> Result<Bytes, String> {
        let mut pauses = PAUSES_MS.into_iter().map(Duration::from_millis);
        loop {
            match (self.endpoint.post(review).await, pauses.next()) {
                (Err(Failure { code: Some(429 | 500 | 504), .. }), Some(pause)) => sleep(pause).await,
                (answer, _) => return answer.map_err(|failure| failure.why),
            }
        }
    }

    /// Whose a token is, and which of the `wanted` audiences it is meant for; one at least, if any is wanted. Who doesn't speak of
    /// audiences means the API's `own`.
    pub(crate) async fn user(&self, token: &str, wanted: &[String], own: &[String]) -> Option<(User, Vec<String>)> {
        let status = self.ask(json!({"token": token, "audiences": wanted})).await;
        let status = status.inspect_err(|why| tracing::warn!(why, "asking whose a token is")).ok()?;
        if status["authenticated"] != true {
            return None;
        }
        let strings = |value: &Value| -> Vec<String> {
            value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let mut user = User::authenticated(meta::text(&status, "/user/username"), strings(&status["user"]["groups"]));
        user.uid = meta::text(&status, "/user/uid").to_owned();
        let extra = status["user"]["extra"].as_object().into_iter().flatten();
        user.extra = extra.map(|(key, value)| (key.clone(), strings(value))).collect();
        let said = strings(&status["audiences"]);
        let said = if said.is_empty() { own } else { &said };
        let meant = apiserver_core::token::among(wanted, said);
        (!user.name.is_empty() && (wanted.is_empty() || !meant.is_empty())).then_some((user, meant))
    }
}
