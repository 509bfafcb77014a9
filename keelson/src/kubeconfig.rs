//! The API that a kubeconfig names.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use http::HeaderValue;
use http::header::USER_AGENT;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::ConfigExt as _;
use kube::client::retry::RetryPolicy;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tower::{BoxError, ServiceBuilder};
use transport::proxy::{self, Connector, Proxy};

/// A connection that was silent for so long is asked whether it lives, and has so long to answer. Together they are less than a
/// node's lease has left when it is renewed. Source: client-go's health check of HTTP/2, which takes 30 and 15 s.
const PING_AFTER: Duration = Duration::from_secs(10);
const PING_WITHIN: Duration = Duration::from_secs(10);
/// Bytes of one answer that may be unread, and of all: watches that aren't read for a while hold up nobody else.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 64 * STREAM_WINDOW;

/// Who asks. The API takes a user agent up to its slash for the manager of the fields that he writes, and tools know those of Kubernetes'
/// programs by name: Argo CD, for one, is told to ignore the replicas that `kube-controller-manager` has set.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Program {
    Controllers,
    Scheduler,
    Agent,
    Proxy,
    /// What has no namesake in Kubernetes.
    Other,
}

impl Program {
    pub(crate) fn user_agent(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Controllers => "kube-controller-manager/keelson",
            Self::Scheduler => "kube-scheduler/keelson",
            Self::Agent => "kubelet/keelson",
            Self::Proxy => "kube-proxy/keelson",
            Self::Other => "keelson",
        })
    }

    /// The same settings, for its requests.
    pub(crate) fn asking_by(self, mut config: kube::Config) -> kube::Config {
        config.headers.push((USER_AGENT, self.user_agent()));
        config
    }
}

/// A client for the current context of a file, with a connection for each request that is under way.
pub(crate) async fn client(path: &Path, program: Program) -> Result<kube::Client> {
    over_http1(&program.asking_by(read(path).await?)).with_context(|| format!("a client by {}", path.display()))
}

/// The same with one connection for all requests, which is given up soon when the other end falls silent. For a node: a hundred pods
/// that start would leave a hundred connections, and a heartbeat sent to a machine that has lost its power would wait for ever.
pub(crate) async fn multiplexed(path: &Path, program: Program) -> Result<kube::Client> {
    over_http2(&program.asking_by(read(path).await?)).with_context(|| format!("a client by {}", path.display()))
}

async fn read(path: &Path) -> Result<kube::Config> {
    let kubeconfig = Kubeconfig::read_from(path).with_context(|| format!("reading {}", path.display()))?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    config.with_context(|| format!("what {} says", path.display()))
}

/// What kube builds has no TCP keepalive: its watches would listen for five minutes to a machine that is gone.
fn over_http1(config: &kube::Config) -> Result<kube::Client> {
    let connector = config.rustls_https_connector_with_connector(tcp(config))?;
    client_over(config, legacy::Client::builder(TokioExecutor::new()).build(connector))
}

/// What kube builds offers only HTTP/1.
fn over_http2(config: &kube::Config) -> Result<kube::Client> {
    let mut tls = HttpsConnectorBuilder::new().with_tls_config(config.rustls_client_config()?).https_or_http();
    if let Some(name) = &config.tls_server_name {
        tls = tls.with_server_name_resolver(FixedServerNameResolver::new(name.clone().try_into()?));
    }
    let http = legacy::Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .http2_keep_alive_interval(PING_AFTER)
        .http2_keep_alive_timeout(PING_WITHIN)
        .http2_initial_stream_window_size(STREAM_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        .build(tls.enable_http1().enable_http2().wrap_connector(tcp(config)));
    client_over(config, http)
}

fn tcp(config: &kube::Config) -> Connector {
    let mut tcp = transport::tcp::connector();
    tcp.set_connect_timeout(config.connect_timeout);
    proxy::connector(tcp, Proxy::of_kubeconfig(&config.cluster_url, config.proxy_url.as_ref()))
}

fn client_over(
    config: &kube::Config,
    http: legacy::Client<HttpsConnector<Connector>, kube::client::Body>,
) -> Result<kube::Client> {
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .retry(RetryPolicy::server_retry())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(kube::Client::new(service, config.default_namespace.clone()))
}
