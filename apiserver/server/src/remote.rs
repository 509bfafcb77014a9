//! Somebody outside who is asked about users: whose a token is, or what he may do.
//!
//! Where and how is said by a kubeconfig, as upstream: its server is the whole URL that is asked.
//! Source: apiserver `pkg/util/webhook`, `plugin/pkg/{authenticator/token,authorizer}/webhook`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::authorization::Denial;
use apiserver_core::meta;
use apiserver_core::user::User;
use http::{Request, Response};
use http_body_util::Limited;
use hyper::body::Incoming;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use kube::client::ConfigExt as _;
use kube::config::KubeConfigOptions;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;
use transport::proxy::{self, Proxy};
use transport::tls::Trust;

use crate::config::{ConfigError, Webhook, read_kubeconfig};
use crate::http::BoxError;

const ANSWER_MAX: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Answers that are remembered, and the JSON of the status of one.
const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("more than nothing");
const REMEMBERED_BYTES_MAX: usize = 4 << 10;
const ALLOWED_FOR: Duration = Duration::from_secs(5 * 60);
const REFUSED_FOR: Duration = Duration::from_secs(30);
/// A client goes on with a bad token; each of his requests would be a question.
const NOBODYS_FOR: Duration = Duration::from_secs(10);
/// Before he is asked again who says that he can't just now. Source: `DefaultAuthWebhookRetryBackoff`.
const PAUSES_MS: [u64; 4] = [500, 750, 1125, 1690];

/// One who answers reviews.
pub(crate) struct Remote {
    client: kube::Client,
    path: String,
    version: String,
    /// Read for each question, and not by kube, which would send its last line break too.
    token_file: Option<PathBuf>,
    /// By the digest of its question what a status said, and until when it holds.
    remembered: Mutex<LruCache<[u8; 32], (Value, Instant)>>,
}

/// A kind of review.
struct Question {
    group: &'static str,
    kind: &'static str,
    /// The member of its status that says yes or no.
    verdict: &'static str,
    /// How long a yes and a no are remembered.
    lasts: [Duration; 2],
}

/// A good token is remembered with all others.
const WHOSE: Question = Question {
    group: "authentication.k8s.io",
    kind: "TokenReview",
    verdict: "authenticated",
    lasts: [Duration::ZERO, NOBODYS_FOR],
};
const MAY_HE: Question = Question {
    group: "authorization.k8s.io",
    kind: "SubjectAccessReview",
    verdict: "allowed",
    lasts: [ALLOWED_FOR, REFUSED_FOR],
};

/// As kube would make it, but that certificates are judged as all others here.
fn client(config: &kube::Config) -> Result<kube::Client, BoxError> {
    let mut tls = config.rustls_client_config()?;
    if let Some(authorities) = config.root_cert.clone().filter(|_| !config.accept_invalid_certs) {
        tls.dangerous().set_certificate_verifier(Arc::new(Trust::among(authorities.into_iter().map(Into::into))));
    }
    let mut connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        connector = connector.with_server_name_resolver(FixedServerNameResolver::new(name.try_into()?));
    }
    let proxy = Proxy::of_kubeconfig(&config.cluster_url, config.proxy_url.as_ref());
    let tcp = proxy::connector(transport::tcp::connector(), proxy);
    let service = tower::ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .map_err(BoxError::from)
        .map_response(|answer: Response<Incoming>| answer.map(|body| Limited::new(body, ANSWER_BYTES_MAX)))
        .service(legacy::Client::builder(TokioExecutor::new()).build(connector.enable_http1().wrap_connector(tcp)));
    Ok(kube::Client::new(service, ""))
}

impl Remote {
    pub(crate) async fn new(setting: &'static str, webhook: &Webhook) -> Result<Self, ConfigError> {
        let refuse =
            |why: &dyn std::fmt::Display| ConfigError::of(setting, format!("{}: {why}", webhook.kubeconfig.display()));
        let read = read_kubeconfig(&webhook.kubeconfig).map_err(|error| refuse(&error))?;
        let config = kube::Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await;
        let mut config = config.map_err(|error| refuse(&error))?;
        let path = config.cluster_url.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let mut parts = std::mem::take(&mut config.cluster_url).into_parts();
        parts.path_and_query = Some(http::uri::PathAndQuery::from_static("/"));
        config.cluster_url = http::Uri::from_parts(parts).map_err(|error| refuse(&error))?;
        let token_file = config.auth_info.token_file.take().filter(|_| config.auth_info.token.is_none());
        let remote = Self {
            client: client(&config).map_err(|error| refuse(&error))?,
            path,
            version: webhook.version.clone(),
            token_file: token_file.map(PathBuf::from),
            remembered: Mutex::new(LruCache::new(REMEMBERED_MAX)),
        };
        remote.token().await.map_err(|why| refuse(&why))?;
        Ok(remote)
    }

    async fn token(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let text = tokio::fs::read_to_string(file).await.map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(Some(text.trim().to_owned()))
    }

    /// What the status of a review says.
    async fn ask(&self, question: &Question, spec: Value) -> Result<Value, String> {
        let version = format!("{}/{}", question.group, self.version);
        let review = json!({"apiVersion": version, "kind": question.kind, "spec": spec}).to_string();
        let digest = Sha256::digest(&review).into();
        if let Some((status, _)) = self.remembered.lock().get(&digest).filter(|(_, until)| Instant::now() < *until) {
            return Ok(status.clone());
        }
        let token = self.token().await?;
        let answer = tokio::time::timeout(ANSWER_MAX, self.send(&review, token.as_deref())).await;
        let answer =
            answer.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))?.map_err(|error| error.to_string())?;
        let status = &answer["status"];
        let is_of_kind = answer.is_object() && (answer["kind"].is_null() || answer["kind"] == question.kind);
        let lasts = match &status[question.verdict] {
            Value::Bool(true) if is_of_kind => question.lasts[0],
            Value::Bool(false) | Value::Null if is_of_kind && (status.is_object() || status.is_null()) => {
                question.lasts[1]
            }
            _ => return Err(format!("the answer is no {}", question.kind)),
        };
        if !lasts.is_zero() && status.to_string().len() <= REMEMBERED_BYTES_MAX {
            self.remembered.lock().put(digest, (status.clone(), Instant::now() + lasts));
        }
        Ok(status.clone())
    }

    async fn send(&self, review: &str, token: Option<&str>) -> kube::Result<Value> {
        let mut pauses = PAUSES_MS.into_iter().map(Duration::from_millis);
        loop {
            let mut request = Request::post(&self.path).header(http::header::CONTENT_TYPE, "application/json");
            if let Some(token) = token {
                request = request.header(http::header::AUTHORIZATION, format!("Bearer {token}"));
            }
            let answer = self.client.request(request.body(review.into()).map_err(kube::Error::HttpError)?).await;
            match (&answer, pauses.next()) {
                (Err(kube::Error::Api(status)), Some(pause)) if matches!(status.code, 429 | 500 | 504) => {
                    sleep(pause).await
                }
                _ => return answer,
            }
        }
    }

    /// Whose a token is, and which of the `wanted` audiences it is meant for; one at least, if any is wanted. Who doesn't speak of
    /// audiences means the API's `own`.
    pub(crate) async fn user(&self, token: &str, wanted: &[String], own: &[String]) -> Option<(User, Vec<String>)> {
        let status = self.ask(&WHOSE, json!({"token": token, "audiences": wanted})).await;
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

    /// Why a user may do what the `spec` of a review says, or why not.
    pub(crate) async fn judge(&self, user: &User, mut spec: Value) -> Result<String, Denial> {
        spec["user"] = user.name.as_str().into();
        // The first version of the API called them so.
        spec[if self.version == "v1beta1" { "group" } else { "groups" }] = json!(user.groups);
        if !user.uid.is_empty() {
            spec["uid"] = user.uid.as_str().into();
        }
        if !user.extra.is_empty() {
            spec["extra"] = json!(user.extra);
        }
        let status = self.ask(&MAY_HE, spec).await.map_err(|why| {
            tracing::warn!(why, "asking what a user may do");
            Denial::Unanswered(format!("webhook: {why}"))
        })?;
        let reason = meta::text(&status, "/reason").to_owned();
        match (status["allowed"] == true, status["denied"] == true) {
            (true, true) => {
                Err(Denial::Unanswered("webhook subject access review returned both allow and deny response".into()))
            }
            (true, false) => Ok(reason),
            (false, true) => Err(Denial::Denied(reason)),
            (false, false) => Err(Denial::Forbidden(reason)),
        }
    }
}
