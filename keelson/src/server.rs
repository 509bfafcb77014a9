//! `keelson server`: the control plane in one process.
//!
//! The controllers talk to the apiserver through a client that is its own service: no
//! socket, no TLS, the same code as across a network. So does the apiserver to a member
//! of the store, if one is to run here.

mod admission;
mod audit;
mod authentication;
mod authorization;
mod gates;
mod serving;
pub(crate) mod stand_in;
mod store_credentials;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admission::AdmissionArgs;
use anyhow::{Context, Result, anyhow, ensure};
use apiserver_server::{
    Cidr, Config, KubeletClient, MemberCalls, MemberTxn, Plugin, Prefix, RuntimeConfig, StoreConfig,
};
use audit::AuditArgs;
use authentication::AuthenticationArgs;
use authorization::AuthorizationArgs;
use clap::{ArgAction, Args, FromArgMatches as _};
use serving::{Serving, ServingArgs};
pub(crate) use store_credentials::StoreCredentials;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::foreign_flags::switch;
use crate::kubeconfig::Program;
use crate::questions;

/// Arguments of `keelson server`.
#[derive(Debug, Clone, Args)]
#[command(args_override_self = true)]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    serving: ServingArgs,
    /// URLs of the etcd v3 store, separated by commas
    #[arg(long, visible_alias = "etcd-servers", value_delimiter = ',', required_unless_present = "store_config_file")]
    store: Vec<String>,
    /// Run a member of the store in this process, with the settings of this file, which are those of etcd's; instead of --store
    #[arg(long, value_name = "FILE", conflicts_with = "store")]
    store_config_file: Option<PathBuf>,
    #[command(flatten)]
    store_credentials: StoreCredentials,
    /// What all keys begin with, so that several clusters can share a store
    #[arg(long, visible_alias = "etcd-prefix", value_name = "PATH", default_value_t)]
    store_prefix: Prefix,
    /// CA of client certificates, and the one by which the controllers tell pods to know the API
    #[arg(long)]
    client_ca_file: Option<PathBuf>,
    #[command(flatten)]
    authentication: AuthenticationArgs,
    #[command(flatten)]
    authorization: AuthorizationArgs,
    /// Alpha and beta versions to switch on or off, as `api/alpha=false,resource.k8s.io/v1beta1=false`. Unless it says so all are
    /// served, and none under the name kube-apiserver
    #[arg(long, value_name = "KEY=BOOL,…")]
    runtime_config: Vec<String>,
    /// Taken where they say what holds anyway, which is what Kubernetes 1.36 has by default
    #[arg(long, value_name = "NAME=BOOL,…", value_delimiter = ',', value_parser = gates::check)]
    feature_gates: Vec<String>,
    #[command(flatten)]
    admission: AdmissionArgs,
    /// Whether containers may be privileged at all
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", value_parser = switch, action = ArgAction::Set)]
    allow_privileged: bool,
    /// Requests that are answered at once, together with --max-mutating-requests-inflight; flow schemas say who comes first
    #[arg(long, default_value_t = 400)]
    max_requests_inflight: u32,
    /// See --max-requests-inflight
    #[arg(long, default_value_t = 200)]
    max_mutating_requests_inflight: u32,
    /// How long a request may take, unless it is a watch or a stream; it may ask for less
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = crate::store_args::duration)]
    request_timeout: Duration,
    /// A watch that asks for no timeout ends after so many seconds, or up to twice as many
    #[arg(long, value_name = "SECONDS", default_value = "1800")]
    min_request_timeout: NonZeroU32,
    /// Connections that are served at once, and no more than three quarters of the files that may be open. For a further one, the
    /// oldest of the user who has most is closed; those without credentials count as one user's
    #[arg(long, default_value_t = 65_536, value_parser = clap::value_parser!(u32).range(16..))]
    max_connections: u32,
    /// MiB that one user may hold by unread answers, unfinished requests and open watches; beyond, he is answered 429.
    /// For each 32 of them he has one list or large object worked on at a time
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(16..))]
    max_mib_per_user: u16,
    /// MiB for collections that are often listed; those that don't fit are read from the store. A quarter as much is for lists as they were zipped
    #[arg(long, default_value_t = 64)]
    list_cache_mib: u16,
    /// MiB for the names and columns of custom and aggregated resources, which stay until the server ends, also after they have
    /// changed or gone. Beyond, no new ones are taken
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..))]
    max_mib_for_definitions: u16,
    /// How often the store's history is compacted, and oftener if it would fill the store; 0 leaves that to the store
    #[arg(long, default_value = "5m", value_parser = crate::store_args::duration)]
    etcd_compaction_interval: Duration,
    /// How long to serve on after being told to end, while /readyz fails and the `kubernetes` Service leads to the other servers
    #[arg(long, default_value = "0s", value_parser = crate::store_args::duration)]
    shutdown_delay_duration: Duration,
    /// What lies encrypted in the store, and by which keys: an `EncryptionConfiguration`
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Let a change of that file count without a restart; replace it by renaming another
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", value_parser = switch, action = ArgAction::Set)]
    encryption_provider_config_automatic_reload: bool,
    #[command(flatten)]
    audit: AuditArgs,
    /// Client certificate shown to node agents
    #[arg(long, visible_alias = "kubelet-client-certificate", requires = "kubelet_key_file")]
    kubelet_cert_file: Option<PathBuf>,
    /// Key of the client certificate shown to node agents
    #[arg(long, visible_alias = "kubelet-client-key", requires = "kubelet_cert_file")]
    kubelet_key_file: Option<PathBuf>,
    /// CA of node agents' certificates; without it that of clients, and under the name kube-apiserver any is believed
    #[arg(long, value_name = "FILE")]
    kubelet_certificate_authority: Option<PathBuf>,
    /// Types of a node's addresses, separated by commas: it is dialled at the first that it has
    #[arg(
        long,
        value_name = "TYPES",
        default_value = "InternalIP,Hostname,InternalDNS,ExternalIP,ExternalDNS",
        value_delimiter = ',',
        value_parser = ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"]
    )]
    kubelet_preferred_address_types: Vec<String>,
    /// Client certificate shown to other servers behind this one, which an APIService names
    #[arg(long, value_name = "FILE", requires = "proxy_client_key_file")]
    proxy_client_cert_file: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "proxy_client_cert_file")]
    proxy_client_key_file: Option<PathBuf>,
    /// Dial those, and webhooks, at an endpoint of their Service instead of its cluster IP: for a host that has no proxy of Services
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", value_parser = switch, action = ArgAction::Set)]
    enable_aggregator_routing: bool,
    /// Range of cluster IPs, or one of IPv4 and one of IPv6, separated by a comma; Services that don't ask get one of the first
    #[arg(long, alias = "service-network", default_value = "10.96.0.0/16", value_delimiter = ',')]
    service_cluster_ip_range: Vec<Cidr>,
    /// First and last port that Services are given on all nodes
    #[arg(long, value_name = "FIRST-LAST", default_value = "30000-32767", value_parser = port_range)]
    service_node_port_range: (u16, u16),
    /// How long an Event is kept
    #[arg(long, default_value = "1h", value_parser = crate::store_args::duration)]
    event_ttl: Duration,
    #[command(flatten)]
    controllers: crate::controllers::Settings,
    /// Serve the API alone, without scheduler and controllers
    #[arg(long)]
    api_only: bool,
    /// It is called kube-apiserver. As there, unless it is told to, it then serves no alpha or beta version, leaves NodeRestriction off,
    /// and doesn't check nodes' certificates.
    #[arg(skip)]
    stands_in: bool,
    /// All of the above that have a value, as they were given or by default. They name the files of secrets, and hold none.
    #[arg(skip)]
    flags: BTreeMap<String, String>,
}

/// Reads a command line of the server's, which may be kube-apiserver's; what to say of the flags that are passed over.
pub(crate) fn read_flags(command: clap::Command, arguments: Vec<String>) -> Result<(ServerArgs, Vec<String>)> {
    let stands_in = crate::is_called(&arguments, stand_in::NAME);
    let mut command = if stands_in { command.mut_subcommand("server", stand_in::with_its_defaults) } else { command };
    // klog's is the only flag with a short form.
    let long = |word: String| if word == "-v" || word.starts_with("-v=") { format!("-{word}") } else { word };
    let (given, mut words) = stand_in::KUBE_APISERVER.sort_out(arguments.into_iter().map(long).collect())?;
    let matches = command.try_get_matches_from_mut(given).unwrap_or_else(|error| error.exit());
    let both = command.find_subcommand("server").zip(matches.subcommand_matches("server"));
    let (server, own) = both.context("these aren't the server's arguments")?;
    let value = |flag: &clap::Arg| {
        let values = own.try_get_raw(flag.get_id().as_str()).ok()??;
        Some((flag.get_long()?.to_owned(), values.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(",")))
    };
    let flags = server.get_arguments().filter_map(value).collect();
    let args = ServerArgs { stands_in, flags, ..ServerArgs::from_arg_matches(own)? };
    if !args.feature_gates.is_empty() {
        words.push(
            "--feature-gates changes nothing here: they say what holds anyway, or are meant for others".to_owned(),
        );
    }
    Ok((args, words))
}

impl ServerArgs {
    fn runtime_config(&self) -> Result<RuntimeConfig> {
        let said = self.runtime_config.join(",");
        // Of a key that stands twice the later counts.
        let unstable = if self.stands_in && !said.contains("api/all") { "api/alpha=false,api/beta=false," } else { "" };
        format!("{unstable}{said}").parse().map_err(|why| anyhow!("--runtime-config: {why}"))
    }

    fn kubelet(&self) -> Option<KubeletClient> {
        let (cert, key) = self.kubelet_cert_file.clone().zip(self.kubelet_key_file.clone())?;
        let of_clients = self.client_ca_file.clone().filter(|_| !self.stands_in);
        let ca = self.kubelet_certificate_authority.clone().or(of_clients);
        if ca.is_none() {
            tracing::warn!("without --kubelet-certificate-authority, whoever answers at a node's address is believed");
        }
        Some(KubeletClient { cert, key, ca })
    }
}

fn port_range(text: &str) -> Result<(u16, u16), String> {
    let range = text.split_once('-').and_then(|(first, last)| first.parse().ok().zip(last.parse().ok()));
    range.ok_or_else(|| format!("{text:?} is no range of ports such as 30000-32767"))
}

pub(crate) fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

/// The other descriptors are for the store, webhooks, nodes and logs.
fn connections_max(asked: u32) -> Result<usize> {
    let (files, _) = rlimit::Resource::NOFILE.get().context("asking how many files may be open")?;
    Ok(usize::try_from(u64::from(asked).min(files / 4 * 3))?)
}

fn config(args: &ServerArgs, store: StoreConfig) -> Result<Config> {
    let services = args.service_cluster_ip_range.first().context("--service-cluster-ip-range is empty")?;
    let (authorization, runtime_config) = (args.authorization.settings()?, args.runtime_config()?);
    let mut plugins = args.admission.plugins(args.stands_in)?;
    // A pod that is promised a token that nobody makes would never start.
    plugins.retain(|plugin| *plugin != Plugin::ServiceAccount || args.authentication.has_account_tokens());
    let Serving { listen, advertise, certificate } = args.serving.settings(*services)?;
    Ok(Config {
        listen,
        advertise,
        tls_cert: certificate.cert,
        tls_key: certificate.key,
        named_certificates: args.serving.tls_sni_cert_key.clone(),
        tls: args.serving.terms(),
        client_ca: args.client_ca_file.clone(),
        authentication: args.authentication.settings(&authorization),
        authorization,
        runtime_config,
        plugins,
        tolerated_seconds: args.admission.tolerated_seconds(),
        allows_privileged: args.allow_privileged,
        admission: args.admission.admission_control_config_file.clone(),
        kubelet: args.kubelet(),
        node_address_types: args.kubelet_preferred_address_types.clone(),
        proxy_client: args.proxy_client_cert_file.clone().zip(args.proxy_client_key_file.clone()),
        dials_endpoints: args.enable_aggregator_routing,
        store,
        prefix: args.store_prefix.clone(),
        scheduler: None,
        service_networks: args.service_cluster_ip_range.clone(),
        node_ports: args.service_node_port_range,
        event_ttl: u32::try_from(args.event_ttl.as_secs()).context("--event-ttl")?.into(),
        request_timeout: args.request_timeout,
        watch_seconds_min: args.min_request_timeout,
        compact_every: args.etcd_compaction_interval,
        upkeep_every: Duration::from_secs(10),
        shutdown_delay: args.shutdown_delay_duration,
        requests_max: args.max_requests_inflight.saturating_add(args.max_mutating_requests_inflight),
        connections_max: connections_max(args.max_connections)?,
        user_bytes_max: usize::from(args.max_mib_per_user) << 20,
        cache_bytes_max: usize::from(args.list_cache_mib) << 20,
        definitions_bytes_max: usize::from(args.max_mib_for_definitions) << 20,
        encryption: args.encryption_provider_config.clone(),
        follows_encryption: args.encryption_provider_config_automatic_reload,
        flags: args.flags.clone(),
        audit: args.audit.settings(),
    })
}

/// Runs the control plane until `shutdown`.
pub(crate) async fn run(args: ServerArgs, shutdown: CancellationToken) -> Result<()> {
    let Some(file) = &args.store_config_file else {
        let store = args.store_credentials.towards(&args.store)?;
        return serve(args, store, shutdown).await;
    };
    let (settings, words) = crate::member_settings(file)?;
    words.iter().for_each(|word| tracing::info!("{word}"));
    let member = store_server::start(settings).await.context("starting the member of the store")?;
    let (calls, txn) = (MemberCalls::new(member.calls()), Some(MemberTxn::new(member.calls())));
    let store = StoreConfig::Member { calls, txn };
    // Whoever asks the member ends before it; and without it there is nothing to serve.
    let (nobody_asks, ends) = (CancellationToken::new(), shutdown.clone());
    let member = member.run(nobody_asks.clone());
    let stored = async {
        let ended = member.await;
        ends.cancel();
        ended
    };
    let served = async {
        let ended = serve(args, store, shutdown).await;
        nobody_asks.cancel();
        ended
    };
    let (stored, served) = tokio::join!(stored, served);
    stored.context("the member of the store")?;
    served
}

async fn serve(args: ServerArgs, store: StoreConfig, shutdown: CancellationToken) -> Result<()> {
    let root_ca = args.client_ca_file.as_deref().filter(|_| !args.api_only).map(read).transpose()?;
    ensure!(args.api_only || root_ca.is_some(), "the controllers need --client-ca-file: give it, or --api-only");
    let (scheduler, asked) = mpsc::channel(questions::WAITING_MAX);
    let config = Config { scheduler: (!args.api_only).then_some(scheduler), ..config(&args, store)? };
    let apiserver = tokio::select! {
        started = apiserver_server::start(config, shutdown.clone()) => started.context("starting the apiserver")?,
        // It may wait long for a store that has no leader.
        () = shutdown.cancelled() => return Ok(()),
    };
    tracing::info!(address = %apiserver.address(), "serving the API");
    if let Some(root_ca) = root_ca {
        let config = args.controllers.config(root_ca)?;
        let controllers = apiserver.client("system:kube-controller-manager", Program::Controllers.user_agent());
        let controllers = controllers_server::run(controllers, config, shutdown.clone());
        let scheduler = apiserver.client("system:kube-scheduler", Program::Scheduler.user_agent());
        let (config, metrics) = Default::default();
        let (wanted, forks) = mpsc::channel(1);
        tokio::spawn(questions::serve(asked, wanted));
        let (ends, runtime) = (shutdown.child_token(), tokio::runtime::Handle::current());
        let scheduler = scheduler_server::run_forking(scheduler, config, metrics, forks, ends.clone());
        // Each has a thread that is none of the apiserver's: while one computes for long, the others go on.
        let scheduler = tokio::task::spawn_blocking(move || runtime.block_on(scheduler));
        let _with_the_controllers = ends.drop_guard();
        // They end only at shutdown, or by a fault that the supervisor answers with a restart.
        tokio::try_join!(async { controllers.await.context("controllers") }, async {
            scheduler.await?.context("scheduler")
        })?;
    }
    apiserver.join().await;
    Ok(())
}

#[cfg(test)]
mod tests;
