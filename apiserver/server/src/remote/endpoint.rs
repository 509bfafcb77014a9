//! Where somebody outside is sent JSON. As upstream that is said by a kubeconfig, whose server is the whole URL.

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use kube::client::ConfigExt as _;
use kube::config::KubeConfigOptions;
use transport::proxy::{self, Proxy};
use transport::tls::Trust;
use transport::whole::whole;

use crate::config::{ConfigError, read_kubeconfig};
use crate::http::BoxError;

/// Beside what it repeats of the request, which JSON's escapes make six times as long at most. Else a user could pad what he asks for,
/// and get past a webhook that fails open.
const ANSWER_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Endpoint {
    client: kube::Client,
    path: String,
    /// Read for each request, and not by kube, which would send its last line break too.
    token_file: Option<PathBuf>,
}

/// Why there is no answer.
pub(crate) struct Failure {
    pub(crate) why: String,
    /// That of his refusal, if it came to one.
    pub(crate) code: Option<u16>,
}

impl Endpoint {
    pub(crate) async fn new(setting: &'static str, kubeconfig: &Path) -> Result<Self, ConfigError> {
        let refuse = |why: &dyn std::fmt::Display| ConfigError::of_file(setting, kubeconfig, why);
        let read = read_kubeconfig(kubeconfig).map_err(|error| refuse(&error))?;
        let config = kube::Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await;
        let mut config = config.map_err(|error| refuse(&error))?;
        let path = config.cluster_url.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let mut parts = std::mem::take(&mut config.cluster_url).into_parts();
        parts.path_and_query = Some(http::uri::PathAndQuery::from_static("/"));
        config.cluster_url = http::Uri::from_parts(parts).map_err(|error| refuse(&error))?;
        let token_file = config.auth_info.token_file.take().filter(|_| config.auth_info.token.is_none());
        let client = client(&config).map_err(|error| refuse(&error))?;
        let endpoint = Self { client, path, token_file: token_file.map(PathBuf::from) };
        endpoint.token().await.map_err(|why| refuse(&why))?;
        Ok(endpoint)
    }

    /// Sends it once, and waits for as long as he takes; the body of his answer.
    pub(crate) async fn post(&self, json: &str) -> Result<Bytes, Failure> {
        let unsent = |why| Failure { why, code: None };
        let mut request = Request::post(&self.path).header(http::header::CONTENT_TYPE, "application/json");
        if let Some(token) = self.token().await.map_err(unsent)? {
            request = request.header(http::header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(json.as_bytes().to_vec()).map_err(|error| unsent(error.to_string()))?;
        let answer = self.client.send(request.map(Into::into)).await.map_err(|error| unsent(causes(&error)))?;
        let code = answer.status();
        let body = whole(answer.into_body(), ANSWER_BYTES_MAX + 6 * json.len()).await;
        let body = body.map_err(|error| unsent(error.to_string()))?;
        if !code.is_success() {
            let why = format!("it has answered {code} {:.256}", String::from_utf8_lossy(&body)).trim_end().to_owned();
            return Err(Failure { why, code: Some(code.as_u16()) });
        }
        Ok(body)
    }

    async fn token(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let text = tokio::fs::read_to_string(file).await.map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(Some(text.trim().to_owned()))
    }
}

/// The outermost only says that a client has failed.
fn causes(error: &kube::Error) -> String {
    let all = std::iter::successors(error.source(), |cause| (*cause).source());
    Some(all.map(ToString::to_string).collect::<Vec<_>>().join(": "))
        .filter(|all| !all.is_empty())
        .unwrap_or_else(|| error.to_string())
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
    let proxy = Proxy::of_kubeconfig(&config.cluster_url, config.proxy_url.as_ref());
    let tcp = proxy::connector(transport::tcp::connector(), proxy);
    let service = tower::ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).build(connector.enable_http1().wrap_connector(tcp)));
    Ok(kube::Client::new(service, ""))
}
