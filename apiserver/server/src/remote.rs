//! Somebody outside who is asked about users: whose a token is, or what he may do.
//!
//! Where and how is said by a kubeconfig, as upstream: its server is the whole URL that is asked.
//! Source: apiserver `pkg/util/webhook`, `plugin/pkg/{authenticator/token,authorizer}/webhook`.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::authorization::Attributes;
use apiserver_core::meta;
use apiserver_core::user::User;
use http::Request;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use kube::client::ConfigExt as _;
use kube::config::{KubeConfigOptions, Kubeconfig};
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::config::{ConfigError, Webhook};
use crate::http::BoxError;
use crate::tls::Trust;

const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Answers that are remembered.
const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("more than nothing");
const ALLOWED_FOR: Duration = Duration::from_secs(5 * 60);
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// One who answers reviews.
pub(crate) struct Remote {
    client: kube::Client,
    path: String,
    version: String,
}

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
    let service = tower::ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).build(connector.enable_http1().build()));
    Ok(kube::Client::new(service, ""))
}

impl Remote {
    pub(crate) async fn new(setting: &'static str, webhook: &Webhook) -> Result<Self, ConfigError> {
        let refuse =
            |why: &dyn std::fmt::Display| ConfigError::of(setting, format!("{}: {why}", webhook.kubeconfig.display()));
        let read = Kubeconfig::read_from(&webhook.kubeconfig).map_err(|error| refuse(&error))?;
        let config = kube::Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await;
        let mut config = config.map_err(|error| refuse(&error))?;
        let path = config.cluster_url.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let mut parts = std::mem::take(&mut config.cluster_url).into_parts();
        parts.path_and_query = Some(http::uri::PathAndQuery::from_static("/"));
        config.cluster_url = http::Uri::from_parts(parts).map_err(|error| refuse(&error))?;
        let client = client(&config).map_err(|error| refuse(&error))?;
        Ok(Self { client, path, version: webhook.version.clone() })
    }

    /// Sends a review; what its status says.
    async fn ask(&self, group: &str, kind: &str, spec: Value) -> Result<Value, String> {
        let review = json!({"apiVersion": format!("{group}/{}", self.version), "kind": kind, "spec": spec});
        let request = Request::post(&self.path).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(review.to_string().into_bytes()).map_err(|error| error.to_string())?;
        let answer = tokio::time::timeout(ANSWER_MAX, self.client.request::<Value>(request)).await;
        let answer = answer.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))?;
        Ok(answer.map_err(|error| error.to_string())?["status"].take())
    }

    /// Whose a token is, and which of `audiences` it is meant for. One who doesn't speak of audiences means all.
    pub(crate) async fn user(&self, token: &str, audiences: &[String]) -> Option<(User, Vec<String>)> {
        let asked = json!({"token": token, "audiences": audiences});
        let status = match self.ask("authentication.k8s.io", "TokenReview", asked).await {
            Ok(status) => status,
            Err(why) => {
                tracing::warn!(why, "asking whose a token is");
                return None;
            }
        };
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
        let meant = strings(&status["audiences"]);
        let meant = audiences.iter().filter(|one| meant.is_empty() || meant.contains(one)).cloned().collect();
        (!user.name.is_empty()).then_some((user, meant))
    }
}

type Remembered = LruCache<String, (Result<String, String>, Instant)>;

/// One who is asked what a user may do when nobody here allows it.
pub(crate) struct Judge {
    remote: Remote,
    remembered: Mutex<Remembered>,
}

impl Judge {
    pub(crate) async fn new(webhook: &Webhook) -> Result<Self, ConfigError> {
        let remote = Remote::new("authorization webhook", webhook).await?;
        Ok(Self { remote, remembered: Mutex::new(LruCache::new(REMEMBERED_MAX)) })
    }

    /// Why a user may do this, or why not.
    pub(crate) async fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, String> {
        let mut spec = wanted.to_review();
        spec["user"] = user.name.as_str().into();
        // The first version of the API called them so.
        spec[if self.remote.version == "v1beta1" { "group" } else { "groups" }] = json!(user.groups);
        if !user.uid.is_empty() {
            spec["uid"] = user.uid.as_str().into();
        }
        if !user.extra.is_empty() {
            spec["extra"] = json!(user.extra);
        }
        let question = spec.to_string();
        if let Some((judged, until)) = self.remembered.lock().get(&question)
            && Instant::now() < *until
        {
            return judged.clone();
        }
        let status = self.remote.ask("authorization.k8s.io", "SubjectAccessReview", spec).await.map_err(|why| {
            tracing::warn!(why, "asking what a user may do");
            format!("webhook: {why}")
        })?;
        let reason = meta::text(&status, "/reason").to_owned();
        let (judged, time) =
            if status["allowed"] == true { (Ok(reason), ALLOWED_FOR) } else { (Err(reason), REFUSED_FOR) };
        self.remembered.lock().put(question, (judged.clone(), Instant::now() + time));
        judged
    }
}
