//! What an apiserver is told at start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use api::cidr::Cidr;
use api::cidr::Family;
use api::decode::{self, Validation};
pub use apiserver_core::admission::Plugin;
pub use apiserver_core::authorization::configuration::{Authorizer, Webhook as AuthorizingWebhook};
pub use apiserver_core::prefix::Prefix;
pub use apiserver_core::runtime_config::RuntimeConfig;
use bytes::Bytes;
use kube::config::Kubeconfig;
use serde_json::Value;
use tower::util::BoxCloneSyncService;
pub use transport::tls::Terms as TlsTerms;

/// Settings of an apiserver. Read once; only files of certificates, of providers, of authorizers and of keys are looked at again.
#[derive(Debug, Clone)]
pub struct Config {
    /// Address and port to serve HTTPS on.
    pub listen: SocketAddr,
    /// Address that the `kubernetes` Service leads to.
    pub advertise: IpAddr,
    /// Serving certificate chain, PEM.
    pub tls_cert: PathBuf,
    /// Serving key, PEM.
    pub tls_key: PathBuf,
    /// Further ones, for clients who ask for certain names.
    pub named_certificates: Vec<NamedCertificate>,
    /// What clients may speak.
    pub tls: TlsTerms,
    /// CA that signs client certificates, PEM; `None`: no certificate proves a user.
    pub client_ca: Option<PathBuf>,
    /// How users prove who they are, other than by client certificates.
    pub authentication: Authentication,
    /// Who may do what.
    pub authorization: Authorization,
    /// Which alpha and beta versions are served.
    pub runtime_config: RuntimeConfig,
    /// Admission plugins that are on.
    pub plugins: BTreeSet<Plugin>,
    /// How long a pod stays on a node that isn't ready, and on one that can't be reached, unless it says so itself.
    pub tolerated_seconds: [i64; 2],
    /// Whether a container may be privileged at all.
    pub allows_privileged: bool,
    /// An `AdmissionConfiguration`, which has the settings of plugins.
    pub admission: Option<PathBuf>,
    /// Client certificate and key shown to node agents, and the CA their certificates are checked with; PEM.
    pub kubelet: Option<KubeletClient>,
    /// The types of a node's addresses, such as `InternalIP`: it is dialled at the first that it has.
    pub node_address_types: Vec<String>,
    /// Client certificate and key shown to other servers behind this one, PEM.
    pub proxy_client: Option<(PathBuf, PathBuf)>,
    /// Whether those, and webhooks, are dialled at an endpoint of their Service and not at its cluster IP, which only a host with
    /// a proxy of Services reaches.
    pub dials_endpoints: bool,
    /// The etcd v3 store.
    pub store: StoreConfig,
    /// What all its keys begin with there.
    pub prefix: Prefix,
    /// Where questions for the scheduler go, if it and the controllers run in this process too.
    pub scheduler: Option<tokio::sync::mpsc::Sender<crate::Asked>>,
    /// The ranges that cluster IPs are taken from: one, or one of each family. The first is that of Services that don't ask.
    pub service_networks: Vec<Cidr>,
    /// First and last port given to NodePort services.
    pub node_ports: (u16, u16),
    /// Seconds an Event is kept.
    pub event_ttl: i64,
    /// How long a request may take, unless it is one that goes on. Kubernetes takes a minute.
    pub request_timeout: Duration,
    /// Seconds that a watch without a timeout of its own lasts, to twice as many.
    pub watch_seconds_min: NonZeroU32,
    /// How often the store's history is compacted, each time up to the time before; zero: never.
    pub compact_every: Duration,
    /// How often the server says that it lives, and looks for the objects that every cluster has. Kubernetes takes 10 s.
    pub upkeep_every: Duration,
    /// How long it serves on once it is told to end and says that it isn't ready, so that balancers can notice.
    pub shutdown_delay: Duration,
    /// Requests that are answered at once; more wait, or are told to come back.
    pub requests_max: u32,
    /// Connections that are served at once; for a further one, one of who has most is closed.
    pub connections_max: usize,
    /// Bytes that one user may hold by unread answers, unfinished requests and open watches.
    pub user_bytes_max: usize,
    /// Bytes for collections that are often listed.
    pub cache_bytes_max: usize,
    /// Bytes for the names and columns of all resources that are defined in the life of the process, also of those that have gone.
    pub definitions_bytes_max: usize,
    /// An `EncryptionConfiguration`, which says what lies encrypted in the store. `None`: nothing.
    pub encryption: Option<PathBuf>,
    /// Whether a change of that file counts while the server runs.
    pub follows_encryption: bool,
    /// The flags that all this was made of, for `/flagz`. Monitoring may read them.
    pub flags: BTreeMap<String, String>,
    /// Which requests are noted, and where; `None`: none.
    pub audit: Option<Auditing>,
}

/// A serving certificate for some of the server's names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedCertificate {
    /// Its chain, PEM.
    pub cert: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// Such as `api.example`, `*.example`, or an address for who names nothing; empty: those that it has itself.
    pub names: Vec<String>,
}

/// How users prove who they are, other than by client certificates.
#[derive(Debug, Clone, Default)]
pub struct Authentication {
    /// Static bearer tokens, a line `token,user,uid[,"group,group"]` each.
    pub token_file: Option<PathBuf>,
    /// How tokens of service accounts are made and checked; without it there are none.
    pub account_tokens: Option<AccountTokens>,
    /// Whether nodes that begin may use the tokens in Secrets of `kube-system`.
    pub bootstrap_tokens: bool,
    /// Providers whose users are known here.
    pub providers: Option<Providers>,
    /// Who is asked whose a token is when nobody here knows it.
    pub webhook: Option<Webhook>,
    /// Proxies that say in headers who is asking.
    pub front_proxy: Option<FrontProxy>,
    /// Whether who has no credentials is `system:anonymous`; `None`: for health and the version. A file of providers may say
    /// where he is, unless this refuses him.
    pub anonymous: Option<bool>,
}

/// Where it is said which providers of identities are believed.
#[derive(Debug, Clone)]
pub enum Providers {
    /// There is one, whose claims are taken as they are.
    One(Box<OidcProvider>),
    /// In an `AuthenticationConfiguration`, which may change while the server runs.
    File(PathBuf),
}

/// An OpenID Connect provider.
#[derive(Debug, Clone)]
pub struct OidcProvider {
    /// Its URL, which tokens name as their issuer.
    pub issuer: String,
    /// The claim that is the user's name.
    pub username: String,
    /// Put before it; `None`: `ISSUER#`, unless the claim is `email`. So no provider can name the cluster's own users.
    pub username_prefix: Option<String>,
    /// The claim that holds his groups; empty if none does.
    pub groups: String,
    /// Put before each.
    pub groups_prefix: String,
    /// Claims that must be there with this value.
    pub required: Vec<(String, String)>,
    /// Whom its tokens must be meant for.
    pub client: String,
    /// CA of its certificate, PEM; `None`: the system's.
    pub ca: Option<PathBuf>,
    /// Algorithms that it may sign by, such as `RS256`.
    pub algorithms: Vec<String>,
}

/// Somebody outside who answers reviews of tokens.
#[derive(Debug, Clone)]
pub struct Webhook {
    /// Where he is and how he is spoken to, as a kubeconfig; its server is the whole URL.
    pub kubeconfig: PathBuf,
    /// Version of the reviews, `v1` or `v1beta1`.
    pub version: String,
}

/// Proxies that say in headers who is asking.
#[derive(Debug, Clone)]
pub struct FrontProxy {
    /// CA of their client certificates, PEM.
    pub ca: PathBuf,
    /// Common names of theirs that are believed; empty: all that the CA signed, which then can't be the clients'.
    pub names: Vec<String>,
    /// Headers that hold the user's name; the first that is there counts.
    pub user_headers: Vec<String>,
    /// Headers that hold his groups.
    pub group_headers: Vec<String>,
    /// What headers begin with that hold something else about him.
    pub extra_prefixes: Vec<String>,
}

/// Which requests are noted, and where.
#[derive(Debug, Clone)]
pub struct Auditing {
    /// A `Policy` of `audit.k8s.io`, which says what is noted.
    pub policy: PathBuf,
    /// Requests wait for it if they must.
    pub log: Option<AuditLog>,
    /// No request waits for him.
    pub webhook: Option<AuditWebhook>,
}

/// Somebody outside who is sent the events of the audit log.
#[derive(Debug, Clone)]
pub struct AuditWebhook {
    /// Where he is and how he is spoken to; its server is the whole URL.
    pub kubeconfig: PathBuf,
    /// Events that are sent together.
    pub batch_max: NonZeroUsize,
    /// How long the first of them waits for the others.
    pub wait_max: Duration,
}

/// The audit log's file.
#[derive(Debug, Clone)]
pub struct AuditLog {
    /// The file, a line of JSON for each request; `-`: standard output.
    pub file: PathBuf,
    /// Bytes after which another file is begun; 0: never.
    pub bytes_max: u64,
    /// Earlier files that are kept; 0: all.
    pub backups_max: usize,
    /// Days for which an earlier file is kept, by the time in its name; 0: for ever.
    pub days_max: u32,
}

/// Where it is said who decides whether a request may be answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorization {
    /// These are asked in turn.
    Chain(Vec<Authorizer>),
    /// In an `AuthorizationConfiguration`, whose webhooks may change while the server runs.
    File(PathBuf),
}

/// Tokens of service accounts.
#[derive(Debug, Clone)]
pub struct AccountTokens {
    /// Private key that signs them, RSA, P-256 or P-384, PEM.
    pub signing_key: PathBuf,
    /// Further keys whose tokens are good: earlier ones, and those of other servers. Public or private, PEM.
    pub other_keys: Vec<PathBuf>,
    /// URLs that name who made them. New ones name the first; the others are those of earlier times.
    pub issuers: Vec<String>,
    /// Whom those must be meant for that the API itself takes; empty: the issuers.
    pub audiences: Vec<String>,
    /// Where others are told to fetch the keys; `None`: at this server's own address.
    pub keys_url: Option<String>,
    /// How long one may hold, whatever is asked for; an hour at least.
    pub lifetime_max: Option<Duration>,
    /// Whether one that is mounted in a pod holds for a year, for programs that read it but once.
    pub extends_mounted: bool,
}

impl AccountTokens {
    fn validate(&self) -> Result<(), ConfigError> {
        if self.issuers.is_empty() || self.issuers.iter().chain(&self.audiences).any(String::is_empty) {
            return refuse("issuers and audiences of service accounts", "must not be empty");
        }
        if self.keys_url.as_ref().is_some_and(|url| !url.starts_with("https://")) {
            return refuse("URL of service accounts' keys", "must begin with https://");
        }
        if self.lifetime_max.is_some_and(|most| most < Duration::from_secs(3600)) {
            return refuse("longest time of a service account's token", "must be an hour at least");
        }
        Ok(())
    }
}

/// How the apiserver shows itself to node agents.
#[derive(Debug, Clone)]
pub struct KubeletClient {
    /// Client certificate, PEM.
    pub cert: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// CA of node agents' certificates, PEM; `None`: any certificate is believed.
    pub ca: Option<PathBuf>,
}

/// Where the store is.
#[derive(Debug, Clone)]
pub enum StoreConfig {
    /// An etcd v3 store across the network.
    Remote {
        /// URLs of all members.
        endpoints: Vec<String>,
        /// TLS towards them; `None` for `http://` endpoints.
        tls: Option<StoreTls>,
    },
    /// A member in this process.
    Member {
        /// All that it can be asked.
        calls: MemberCalls,
        /// Its transactions alone, from the request's bytes to the answer's: most of what writes ask, and HTTP around it took a
        /// twentieth of a pod's creation. `None`: they are calls like others.
        txn: Option<MemberTxn>,
    },
}

/// etcd's gRPC services without a socket.
pub type MemberCalls =
    BoxCloneSyncService<http::Request<tonic::body::Body>, http::Response<tonic::body::Body>, tower::BoxError>;

/// What carries out etcd's transactions without HTTP around them.
pub type MemberTxn = BoxCloneSyncService<Bytes, Bytes, tonic::Status>;

/// TLS towards the store. PEM text.
#[derive(Debug, Clone)]
pub struct StoreTls {
    /// CA of the members' certificates.
    pub ca_pem: String,
    /// Client certificate and key.
    pub identity_pem: Option<(String, String)>,
}

/// A setting that can't work.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {why}")]
pub struct ConfigError {
    setting: &'static str,
    why: String,
}

impl ConfigError {
    /// A setting, and why it can't work.
    pub(crate) fn of(setting: &'static str, why: String) -> Self {
        Self { setting, why }
    }

    /// The same of one that a file holds.
    pub(crate) fn of_file(setting: &'static str, file: &Path, why: impl std::fmt::Display) -> Self {
        Self { setting, why: format!("{}: {why}", file.display()) }
    }
}

/// The object that a file holds, in YAML or JSON.
pub(crate) fn read_yaml(setting: &'static str, file: &Path) -> Result<Value, ConfigError> {
    let refuse = |why: &dyn std::fmt::Display| ConfigError::of_file(setting, file, why);
    let bytes = std::fs::read(file).map_err(|error| refuse(&error))?;
    decode::yaml(&bytes, None, Validation::Ignore).map(|read| read.object).map_err(|error| refuse(&error))
}

/// Of a fault only the first line is told: the others quote the file, with its secrets.
pub(crate) fn read_kubeconfig(file: &Path) -> Result<Kubeconfig, String> {
    Kubeconfig::read_from(file).map_err(|error| error.to_string().lines().take(1).collect())
}

fn refuse(setting: &'static str, why: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError { setting, why: why.into() })
}

impl Config {
    /// Checks settings against each other.
    ///
    /// # Errors
    /// The first setting that can't work, and why.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if matches!(&self.store, StoreConfig::Remote { endpoints, .. } if endpoints.is_empty()) {
            return refuse("store endpoints", "at least one URL is needed");
        }
        if self.advertise.to_canonical().is_unspecified() {
            return refuse("advertised address", format!("{} leads nowhere: name one that pods reach", self.advertise));
        }
        for network in &self.service_networks {
            let (smallest, largest) = match network.family() {
                Family::V4 => (8, 29),
                Family::V6 => (64, 125),
            };
            if !(smallest..=largest).contains(&network.prefix()) {
                return refuse("service network", format!("{network} is not between /{smallest} and /{largest}"));
            }
        }
        match self.service_networks.as_slice() {
            [_] => {}
            [first, second] if first.family() != second.family() => {}
            _ => return refuse("service network", "choose one range, or one of IPv4 and one of IPv6"),
        }
        let (first, last) = self.node_ports;
        if first == 0 || first > last {
            return refuse("node ports", format!("{first}-{last} is not a range"));
        }
        self.authentication.account_tokens.as_ref().map_or(Ok(()), AccountTokens::validate)?;
        if self.requests_max < 1 {
            return refuse("requests at once", "at least one is needed");
        }
        if self.request_timeout.is_zero() {
            return refuse("timeout of requests", "must be more than nothing");
        }
        if self.upkeep_every.is_zero() {
            return refuse("time between rounds of upkeep", "must be more than nothing");
        }
        if self.event_ttl < 1 {
            return refuse("event TTL", "must be at least a second");
        }
        Ok(())
    }
}
