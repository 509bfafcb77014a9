//! Who may ask the agent what: the apiserver everything, others what the API says.
//!
//! ```text
//!   certificate ─┬─ the apiserver's ───────────────────────────────► served
//!                └─ another's ─► user ─┐
//!   token ──► TokenReview ─────► user ─┴─► SubjectAccessReview on nodes/WHAT ─► served, or 403
//! ```
//! What the API said is believed for a while, so that somebody who measures every few seconds costs it nothing.
//!
//! Source: kubelet `pkg/kubelet/server/auth.go`, `--authentication-token-webhook`, `--authorization-mode=Webhook`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Refusal;
use super::crowd::Standing;
use crate::config::CLIENT_NAME;
use crate::tls::Certified;

/// Answers that are remembered; the one asked for least lately goes.
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// Reviews that are under way. Any pod can ask for them, and the node's heartbeats take the same connection.
const REVIEWS_MAX: usize = 32;
/// How long a token, a yes and a no are believed. Source: kubelet's defaults.
const TOKEN_LASTS: Duration = Duration::from_secs(120);
const YES_LASTS: Duration = Duration::from_secs(300);
const NO_LASTS: Duration = Duration::from_secs(30);

/// Who asks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct User {
    name: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
}

/// A user, the verb and the part of the node.
type Question = (User, &'static str, &'static str);

/// Answers, and until when each holds.
struct Remembered<K: std::hash::Hash + Eq, V>(Mutex<LruCache<K, (V, Instant)>>);

impl<K: std::hash::Hash + Eq, V: Clone> Remembered<K, V> {
    fn new() -> Self {
        Self(Mutex::new(LruCache::new(ANSWERS_MAX)))
    }

    fn get(&self, key: &K) -> Option<V> {
        let mut answers = self.0.lock();
        let (value, until) = answers.get(key)?;
        (*until > Instant::now()).then(|| value.clone())
    }

    fn put(&self, key: K, value: V, lasts: Duration) {
        self.0.lock().put(key, (value, Instant::now() + lasts));
    }
}

/// Asks the API who may do what.
pub(super) struct Access {
    client: Client,
    node: String,
    users: Remembered<String, User>,
    allowed: Remembered<Question, bool>,
    reviews: Semaphore,
}

/// The verb and the part of the node that a request is about.
fn asked_for(method: &Method, path: &str) -> (&'static str, &'static str) {
    let verb = match *method {
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "get",
    };
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    let part = match first {
        "stats" => "stats",
        "metrics" => "metrics",
        "healthz" => "healthz",
        "pods" => "pods",
        "configz" => "configz",
        _ => "proxy",
    };
    (verb, part)
}

impl Access {
    pub(super) fn new(client: Client, node: &str) -> Self {
        let reviews = Semaphore::new(REVIEWS_MAX);
        Self { client, node: node.to_owned(), users: Remembered::new(), allowed: Remembered::new(), reviews }
    }

    fn begin_review(&self) -> Result<SemaphorePermit<'_>, Refusal> {
        let why = "too many credentials are being checked; try again";
        self.reviews.try_acquire().map_err(|_| Refusal(StatusCode::TOO_MANY_REQUESTS, why.to_owned()))
    }

    /// Whose token this is.
    async fn user_of(&self, token: String) -> Result<User, Refusal> {
        if let Some(user) = self.users.get(&token) {
            return Ok(user);
        }
        let _reviewing = self.begin_review()?;
        let spec = TokenReviewSpec { token: token.clone(), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let answer = Api::<TokenReview>::all(self.client.clone()).create(&PostParams::default(), &review).await;
        let status = answer.map_err(|error| unsure(&error))?.status.unwrap_or_default();
        let user = status.user.filter(|_| status.authenticated == Some(true));
        let user = user.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?;
        let user = User {
            name: user.username.unwrap_or_default(),
            uid: user.uid.unwrap_or_default(),
            groups: user.groups.unwrap_or_default(),
            extra: user.extra.unwrap_or_default(),
        };
        self.users.put(token, user.clone(), TOKEN_LASTS);
        Ok(user)
    }

    async fn allows(&self, user: &User, verb: &'static str, part: &'static str) -> Result<bool, Refusal> {
        let question = (user.clone(), verb, part);
        if let Some(answer) = self.allowed.get(&question) {
            return Ok(answer);
        }
        let _reviewing = self.begin_review()?;
        let attributes = ResourceAttributes {
            verb: Some(verb.to_owned()),
            version: Some("v1".to_owned()),
            resource: Some("nodes".to_owned()),
            subresource: Some(part.to_owned()),
            name: Some(self.node.clone()),
            ..ResourceAttributes::default()
        };
        let spec = SubjectAccessReviewSpec {
            user: Some(user.name.clone()),
            uid: Some(user.uid.clone()),
            groups: Some(user.groups.clone()),
            extra: Some(user.extra.clone()),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        };
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let answer = Api::<SubjectAccessReview>::all(self.client.clone()).create(&PostParams::default(), &review).await;
        let allowed = answer.map_err(|error| unsure(&error))?.status.is_some_and(|status| status.allowed);
        self.allowed.put(question, allowed, if allowed { YES_LASTS } else { NO_LASTS });
        Ok(allowed)
    }

    /// Whether somebody, by certificate or token, may do this.
    async fn judge(
        &self,
        (certified, token): (Option<User>, Option<String>),
        (verb, part): (&'static str, &'static str),
    ) -> Result<(), Refusal> {
        if certified.as_ref().is_some_and(|user| user.name == CLIENT_NAME) {
            return Ok(());
        }
        let user = match (certified, token) {
            (Some(user), _) => user,
            (None, Some(token)) => self.user_of(token).await?,
            (None, None) => return Err(Refusal(StatusCode::UNAUTHORIZED, "Unauthorized".to_owned())),
        };
        // Who may do everything there may do this.
        if self.allows(&user, verb, part).await? || (part != "proxy" && self.allows(&user, verb, "proxy").await?) {
            return Ok(());
        }
        let what = format!("Forbidden (user={}, verb={verb}, resource=nodes, subresource(s)=[{part}])", user.name);
        Err(Refusal(StatusCode::FORBIDDEN, what))
    }
}

fn unsure(error: &kube::Error) -> Refusal {
    tracing::warn!(%error, "the API doesn't say who may ask this node");
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the API doesn't say who you are and what you may do".to_owned())
}

/// Lets a request pass, or answers it.
pub(super) async fn guard(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    let certified = request.extensions().get::<Option<Certified>>().cloned().flatten();
    let certified = certified.map(|Certified { name, groups }| User { name, groups, ..User::default() });
    let token =
        request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let (token, asked) = (token.map(str::to_owned), asked_for(request.method(), request.uri().path()));
    access.judge((certified, token), asked).await?;
    request.extensions().get().into_iter().for_each(Standing::earn);
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_request_is_about_a_part_of_the_node() {
        let asked = |method: Method, path: &str| asked_for(&method, path);
        assert_eq!(asked(Method::GET, "/metrics/resource"), ("get", "metrics"));
        assert_eq!(asked(Method::GET, "/stats/summary"), ("get", "stats"));
        assert_eq!(asked(Method::POST, "/exec/ns/p/c"), ("create", "proxy"));
        assert_eq!(asked(Method::DELETE, "/volumes/v"), ("delete", "proxy"));
    }

    #[tokio::test]
    async fn forged_tokens_make_the_api_no_queue() {
        let silent = tower::service_fn(|_| std::future::pending::<Result<Response, std::io::Error>>());
        let access = Access::new(Client::new(silent, "default"), "node");
        let mut asking = Vec::from_iter((0..=REVIEWS_MAX).map(|number| Box::pin(access.user_of(number.to_string()))));
        let answers = asking.iter_mut().map(|one| one.now_or_never().map(|answer| answer.map_err(|refusal| refusal.0)));
        assert!(answers.eq(vec![None; REVIEWS_MAX].into_iter().chain([Some(Err(StatusCode::TOO_MANY_REQUESTS))])));
    }

    #[test]
    fn answers_are_believed_for_a_while() {
        let answers = Remembered::new();
        answers.put("old", 1, Duration::ZERO);
        answers.put("new", 2, YES_LASTS);
        assert_eq!((answers.get(&"old"), answers.get(&"new"), answers.get(&"none")), (None, Some(2), None));
    }
}
