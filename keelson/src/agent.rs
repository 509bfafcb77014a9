//! `keelson agent`: a node, with its service proxy, in one process.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use agent_node::{GroupDriver, Runtime, Serving};
use anyhow::{Context, Result, anyhow};
use clap::Args;
use jiff::SignedDuration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::kubeconfig::{self, Program};

const KUBELETS: &str = "/var/lib/kubelet";

/// Pods that wait for the proxy to hear of them; more wait to tell.
const STARTS_MAX: usize = 16;

/// Arguments of `keelson agent`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AgentArgs {
    /// Kubeconfig of the node's user
    #[arg(long)]
    kubeconfig: PathBuf,
    /// Kubeconfig of the service proxy's user, who sees all pods; network policies need it [default: the node's]
    #[arg(long)]
    proxy_kubeconfig: Option<PathBuf>,
    /// Folder for pods' volumes and logs
    #[arg(long, default_value = "/var/lib/keelson-agent")]
    data_dir: PathBuf,
    /// The node's name
    #[arg(long, required_unless_present = "hollow_nodes")]
    node_name: Option<String>,
    /// Address by which the API and other nodes reach this node, or one of IPv4 and one of IPv6, separated by a comma
    #[arg(long, required = true, value_delimiter = ',')]
    node_ip: Vec<IpAddr>,
    /// Network from which this node's pods get addresses, or one of each family
    #[arg(long, default_value = "10.244.0.0/24", value_delimiter = ',')]
    pod_network: Vec<String>,
    /// Network from which all nodes' pods get addresses, or one of each family
    #[arg(long, default_value = "10.244.0.0/16", value_delimiter = ',')]
    cluster_cidr: Vec<String>,
    /// Unix socket of a container runtime that speaks CRI v1
    #[arg(long, default_value = "/run/containerd/containerd.sock")]
    container_runtime_endpoint: PathBuf,
    /// Archive of the image that pods' sandboxes run, imported if it is missing
    #[arg(long)]
    images_dir: Option<PathBuf>,
    /// Port for logs and exec
    #[arg(long, default_value_t = 10250)]
    port: u16,
    /// Certificate for logs and exec
    #[arg(long, required_unless_present = "hollow_nodes")]
    tls_cert_file: Option<PathBuf>,
    /// Key of the certificate for logs and exec
    #[arg(long, required_unless_present = "hollow_nodes")]
    tls_key_file: Option<PathBuf>,
    /// CA of the apiserver's client certificate
    #[arg(long, required_unless_present = "hollow_nodes")]
    client_ca_file: Option<PathBuf>,
    /// Name servers for pods, separated by commas [default: the node's own]
    #[arg(long, value_delimiter = ',')]
    cluster_dns: Vec<String>,
    /// Domain of the names that the cluster's DNS gives
    #[arg(long, default_value = "cluster.local")]
    cluster_domain: String,
    /// Folder of files that each hold a pod which this node runs, whatever the API says
    #[arg(long)]
    pod_manifest_path: Option<PathBuf>,
    /// Below what pods are evicted at once, as `SIGNAL<AMOUNT`, separated by commas
    #[arg(long, default_value = agent_node::EVICTION_HARD)]
    eviction_hard: String,
    /// Below what pods are evicted after a grace period
    #[arg(long, requires = "eviction_soft_grace_period")]
    eviction_soft: Option<String>,
    /// How long that may last, as `SIGNAL=DURATION`, separated by commas
    #[arg(long)]
    eviction_soft_grace_period: Option<String>,
    /// What the system needs and pods don't get, as `cpu=200m,memory=512Mi,ephemeral-storage=1Gi`
    #[arg(long, default_value = "")]
    system_reserved: String,
    /// What the agent and the runtime need, in the same way
    #[arg(long, default_value = "")]
    kube_reserved: String,
    /// Percent of their disk's use from which on images are removed that nobody uses; 100: never
    #[arg(long, default_value_t = 85)]
    image_gc_high_threshold: u8,
    /// Percent of their disk's use down to which they are removed
    #[arg(long, default_value_t = 80)]
    image_gc_low_threshold: u8,
    /// How long the agent must have known an image to remove it
    #[arg(long, default_value = "2m")]
    minimum_image_ttl_duration: SignedDuration,
    /// File that says which programs have credentials for which registries: kubelet's CredentialProviderConfig
    #[arg(long, requires = "image_credential_provider_bin_dir")]
    image_credential_provider_config: Option<PathBuf>,
    /// Folder of those programs
    #[arg(long, requires = "image_credential_provider_config")]
    image_credential_provider_bin_dir: Option<PathBuf>,
    /// Folder of pods' logs, with links to them in `containers` beside it [default: /var/log/pods if the data folder is in
    /// /var/lib, or else within that]
    #[arg(long)]
    pod_logs_dir: Option<PathBuf>,
    /// Size of a container's log from which on it goes on in a new file
    #[arg(long, default_value = "10Mi")]
    container_log_max_size: String,
    /// Files that are kept of a container's log
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..))]
    container_log_max_files: u32,
    /// Processes and threads that a pod may have [default: as many as the machine can]
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    pod_max_pids: Option<i64>,
    /// Whether containers that are guaranteed whole processors have them to themselves
    #[arg(long, value_enum, default_value_t = CpuPolicy::None)]
    cpu_manager_policy: CpuPolicy,
    /// What is done about processors and devices of a container that aren't near each other: none, best-effort, restricted or
    /// single-numa-node
    #[arg(long, default_value = "none")]
    topology_manager_policy: agent_node::TopologyPolicy,
    /// How long the machine waits for pods before it goes down, as `30s` [default: it doesn't]
    #[arg(long)]
    shutdown_grace_period: Option<SignedDuration>,
    /// How much of that is left for critical pods, which end last
    #[arg(long, default_value = "0s")]
    shutdown_grace_period_critical_pods: SignedDuration,
    /// Labels that the node gets when it registers, as `zone=a,disk=fast`
    #[arg(long, default_value = "")]
    node_labels: String,
    /// Taints that it gets then, as `dedicated=db:NoSchedule`, separated by commas
    #[arg(long, default_value = "")]
    register_with_taints: String,
    /// By which a cloud knows the machine
    #[arg(long)]
    provider_id: Option<String>,
    /// `external`: no pod comes before a cloud's controller manager has seen the node, which says its addresses
    #[arg(long, value_parser = ["external"])]
    cloud_provider: Option<String>,
    /// Settings of the kernel that pods may change beside the safe ones, separated by commas; each may end in `*`
    #[arg(long, value_delimiter = ',')]
    allowed_unsafe_sysctls: Vec<String>,
    /// Who makes the runtime's cgroups, if it is too old to say
    #[arg(long, default_value = "cgroupfs", value_parser = ["cgroupfs", "systemd"])]
    cgroup_driver: String,
    /// Leave routes, tunnels and masquerading of pods to the runtime's CNI plugin
    #[arg(long)]
    foreign_cni: bool,
    /// Leave services to another proxy
    #[arg(long)]
    no_proxy: bool,
    /// Where load balancers ask whether the node is to get traffic (`/healthz`); 0: nowhere
    #[arg(long, default_value_t = 10_256)]
    proxy_healthz_port: u16,
    /// Simulate this many nodes that run nothing
    #[arg(long)]
    pub(crate) hollow_nodes: Option<u32>,
}

/// `--cpu-manager-policy`, in kubelet's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum CpuPolicy {
    /// They share all
    None,
    /// They have them to themselves
    Static,
}

/// Whether a data folder is that of the machine's own node. One that is tried in another leaves nothing elsewhere.
pub(crate) fn is_installed(data_dir: &Path) -> bool {
    data_dir.starts_with("/var/lib")
}

fn pod_logs(args: &AgentArgs) -> Result<Option<PathBuf>> {
    let usual = || is_installed(&args.data_dir).then(|| "/var/log/pods".into());
    args.pod_logs_dir.clone().or_else(usual).map(std::path::absolute).transpose().context("--pod-logs-dir")
}

/// The data folder by kubelet's name for it, unless that is another's: manifests of device plugins and storage drivers mount this, and
/// must find in it the paths that they are told.
fn as_kubelets(data_dir: &Path) -> Result<PathBuf> {
    let usual = Path::new(KUBELETS);
    if is_installed(data_dir) && !data_dir.starts_with(usual) && !usual.exists() {
        // A link may be left of a folder that is gone.
        let _ = std::fs::remove_file(usual);
        let made = std::fs::create_dir_all(data_dir).and_then(|()| std::os::unix::fs::symlink(data_dir, usual));
        made.with_context(|| format!("linking {KUBELETS} to {}", data_dir.display()))?;
    }
    Ok(if leads_to(data_dir) { usual } else { data_dir }.to_owned())
}

fn leads_to(data_dir: &Path) -> bool {
    std::fs::read_link(KUBELETS).is_ok_and(|to| to == data_dir)
}

/// Removes what the agent of a data folder has outside of that.
pub(crate) fn purge(data_dir: &Path) -> Result<()> {
    agent_node::sweep_logs(data_dir, |_| false).context("removing pods' logs")?;
    if leads_to(data_dir) { std::fs::remove_file(KUBELETS).context(KUBELETS) } else { Ok(()) }
}

/// Runs the node until `shutdown`.
pub(crate) async fn run(args: AgentArgs, shutdown: CancellationToken) -> Result<()> {
    let client = kubeconfig::multiplexed(&args.kubeconfig, Program::Agent).await?;
    let runtime = runtime(&args)?;
    if let (Runtime::Cri { socket, .. }, Some(images)) = (&runtime, &args.images_dir) {
        crate::image::import_waiting(socket, images, &shutdown).await?;
    }
    let (address, second_address) = match args.node_ip.as_slice() {
        [address] => (*address, None),
        [address, second] if address.is_ipv4() != second.is_ipv4() => (*address, Some(*second)),
        _ => return Err(anyhow!("--node-ip: give one address, or one of IPv4 and one of IPv6")),
    };
    let hollow = matches!(runtime, Runtime::Hollow { .. });
    let config = agent_node::Config {
        runtime,
        data_dir: if hollow { args.data_dir.clone() } else { as_kubelets(&args.data_dir)? },
        address,
        second_address,
        pod_networks: args.pod_network.clone(),
        cluster_networks: args.cluster_cidr.clone(),
        dns_servers: args.cluster_dns.clone(),
        cluster_domain: args.cluster_domain.clone(),
        manifests: args.pod_manifest_path.clone(),
        pod_logs: pod_logs(&args)?,
        evictions: evictions(&args)?,
        credential_providers: credential_providers(&args)?,
        reserved: reserved(&args)?,
        logs: logs(&args)?,
        sharing: agent_node::Sharing {
            own_cpus: args.cpu_manager_policy == CpuPolicy::Static,
            topology: args.topology_manager_policy,
            processes_max: args.pod_max_pids,
        },
        shutdown_grace: shutdown_grace(&args)?,
        registration: registration(&args)?,
        unsafe_sysctls: args.allowed_unsafe_sysctls.clone(),
        group_driver: if args.cgroup_driver == "systemd" { GroupDriver::Systemd } else { GroupDriver::Cgroupfs },
        owns_network: !args.foreign_cni,
    };
    let (has_proxy, (isolator, starts)) = (!hollow && !args.no_proxy, tokio::sync::mpsc::channel(STARTS_MAX));
    let node = agent_node::run(client.clone(), config, has_proxy.then_some(isolator), shutdown.clone());
    if !has_proxy {
        crate::memory::forget_start();
        return node.await.context("node agent");
    }
    let proxy = proxy_node::Config {
        node_name: args.node_name.clone().unwrap_or_default(),
        node_ips: args.node_ip.clone(),
        pod_cidrs: args.pod_network.clone(),
        keeps_routes: !args.foreign_cni,
        healthz_port: Some(args.proxy_healthz_port).filter(|port| *port != 0),
        cluster_domain: args.cluster_domain.clone(),
        ..proxy_node::Config::default()
    };
    let client = match &args.proxy_kubeconfig {
        Some(path) => kubeconfig::multiplexed(path, Program::Proxy).await?,
        None => client,
    };
    let proxy = proxy_node::run(client, proxy, starts, shutdown.clone());
    crate::memory::forget_start();
    // This thread is left to the proxy: while it works out the rules of a large Service, pods start all the same.
    let node = AbortOnDropHandle::new(tokio::spawn(node));
    // One without the other is no node: the supervisor starts both again.
    tokio::try_join!(async { node.await?.context("node agent") }, async { proxy.await.context("service proxy") })?;
    Ok(())
}

fn credential_providers(args: &AgentArgs) -> Result<agent_node::CredentialProviders> {
    let (file, folder) = (&args.image_credential_provider_config, &args.image_credential_provider_bin_dir);
    let Some((file, folder)) = file.as_ref().zip(folder.as_ref()) else { return Ok(Default::default()) };
    agent_node::CredentialProviders::read(file, folder).map_err(|why| anyhow!("{}: {why}", file.display()))
}

fn registration(args: &AgentArgs) -> Result<agent_node::Registration> {
    use agent_node::registration::{labels, taints};
    Ok(agent_node::Registration {
        labels: labels(&args.node_labels).map_err(|why| anyhow!("--node-labels: {why}"))?,
        taints: taints(&args.register_with_taints).map_err(|why| anyhow!("--register-with-taints: {why}"))?,
        provider_id: args.provider_id.clone(),
        has_cloud: args.cloud_provider.is_some(),
    })
}

fn evictions(args: &AgentArgs) -> Result<agent_node::Evictions> {
    let hard = agent_node::Threshold::parse_all(&args.eviction_hard, None);
    let mut thresholds = hard.map_err(|why| anyhow!("--eviction-hard: {why}"))?;
    if let Some(soft) = &args.eviction_soft {
        let graces = args.eviction_soft_grace_period.as_deref().unwrap_or_default();
        let soft = agent_node::Threshold::parse_all(soft, Some(graces));
        thresholds.extend(soft.map_err(|why| anyhow!("--eviction-soft: {why}"))?);
    }
    let images = agent_node::ImageLimits {
        high: args.image_gc_high_threshold,
        low: args.image_gc_low_threshold,
        age_min: args.minimum_image_ttl_duration,
    };
    Ok(agent_node::Evictions { thresholds, images })
}

fn reserved(args: &AgentArgs) -> Result<agent_node::Amounts> {
    let read = |flag: &str, text: &str| agent_node::Amounts::parse(text).map_err(|why| anyhow!("{flag}: {why}"));
    let (system, own) =
        (read("--system-reserved", &args.system_reserved)?, read("--kube-reserved", &args.kube_reserved)?);
    Ok(system.and(own))
}

fn logs(args: &AgentArgs) -> Result<agent_node::LogLimits> {
    let size = &args.container_log_max_size;
    let bytes = agent_node::Amounts::parse(&format!("memory={size}")).map(|amounts| amounts.memory);
    let bytes = bytes.ok().and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
    let bytes_max = bytes.with_context(|| format!("--container-log-max-size: {size:?} is no size"))?;
    Ok(agent_node::LogLimits { bytes_max, files_max: usize::try_from(args.container_log_max_files)? })
}

fn shutdown_grace(args: &AgentArgs) -> Result<Option<agent_node::ShutdownGrace>> {
    let Some(all) = args.shutdown_grace_period.filter(|all| all.is_positive()) else { return Ok(None) };
    let grace = agent_node::ShutdownGrace::new(all, args.shutdown_grace_period_critical_pods);
    grace.map(Some).map_err(|why| anyhow!("--shutdown-grace-period-critical-pods: {why}"))
}

fn runtime(args: &AgentArgs) -> Result<Runtime> {
    if let Some(count) = args.hollow_nodes {
        return Ok(Runtime::Hollow { count });
    }
    // The parser has seen to these: they are required without --hollow-nodes.
    let needed = |path: &Option<PathBuf>| path.clone().context("a certificate's file is missing");
    Ok(Runtime::Cri {
        node: args.node_name.clone().context("--node-name is missing")?,
        socket: args.container_runtime_endpoint.clone(),
        serving: Serving {
            port: args.port,
            cert: needed(&args.tls_cert_file)?,
            key: needed(&args.tls_key_file)?,
            client_ca: needed(&args.client_ca_file)?,
        },
    })
}
