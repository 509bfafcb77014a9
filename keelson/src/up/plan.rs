//! What `up` runs: every component with its command line.

use std::net::IpAddr;

use agent_node::containerd::Cni;
use anyhow::{Context, Result};

use super::UpArgs;
use super::cluster::{Cluster, Layout};
use super::networks::Networks;
use super::node_args::NodeArgs;
use super::runtime::Chosen;
use super::supervise::Component;
use crate::pki::{self, Names, Pair, Pki};

/// Writes certificates and kubeconfig; lists what to run, in order of start.
pub(crate) fn make(layout: &Layout, cluster: &Cluster, args: &UpArgs, chosen: &Chosen) -> Result<Vec<Component>> {
    let networks = &cluster.networks;
    let own = networks.own_addresses()?;
    let address = *own.first().context("pods have no network")?;
    let mut addresses = vec![IpAddr::from([127, 0, 0, 1])];
    addresses.extend(own.iter().filter(|own| !own.is_loopback()));
    let names = Names { node: cluster.node.clone(), addresses, service_ip: networks.api()? };
    let pki = pki::ensure(&layout.pki(), &names)?;
    let server = format!("https://127.0.0.1:{}", args.port);
    let admin = pki::kubeconfig(&server, &pki.cluster_ca, "kubernetes-admin", &pki.admin)?;
    pki::write_private(&layout.kubeconfig(), &admin)?;
    let members = (0..cluster.members.len()).map(|index| member(layout, cluster, &pki, index));
    let mut components = members.collect::<Result<Vec<_>>>()?;
    components.push(control_plane(layout, cluster, args, &pki, address)?);
    if *chosen != Chosen::None {
        // Hollow nodes are many, under one user: an administrator.
        let (user, pair) = match chosen {
            Chosen::Hollow { .. } => ("kubernetes-admin".to_owned(), &pki.admin),
            _ => (format!("system:node:{}", cluster.node), &pki.node),
        };
        let kubeconfig = pki::kubeconfig(&server, &pki.cluster_ca, &user, pair)?;
        pki::write_private(&layout.pki().join("node.kubeconfig"), &kubeconfig)?;
        let kubeconfig = pki::kubeconfig(&server, &pki.cluster_ca, "system:kube-proxy", &pki.proxy)?;
        pki::write_private(&layout.pki().join("proxy.kubeconfig"), &kubeconfig)?;
    }
    match chosen {
        Chosen::None => {}
        Chosen::Hollow { nodes } => components.push(hollow_agent(layout, *nodes, address)?),
        Chosen::Containerd { cni_bin_dir } => {
            let node = Node {
                name: &cluster.node,
                addresses: &own,
                pod_networks: &networks.first_parts()?,
                networks,
                port: cluster.agent_port,
                settings: &args.node,
                cluster_ca: &pki.cluster_ca,
                serving: &pki.agent,
            };
            components.extend(self::node(layout, cni_bin_dir, &node)?);
            components.push(ingress(layout, &pki, &server, &own, networks)?);
        }
    }
    Ok(components)
}

fn component(layout: &Layout, name: &str, command: Vec<String>) -> Component {
    Component { name: name.to_owned(), command, log: layout.log(name) }
}

fn own() -> Result<String> {
    Ok(std::env::current_exe().context("finding this program's own file")?.display().to_string())
}

fn text(path: &std::path::Path) -> String {
    path.display().to_string()
}

fn peer_url(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

fn member(layout: &Layout, cluster: &Cluster, pki: &Pki, index: usize) -> Result<Component> {
    let member = &cluster.members[index];
    let peers: Vec<String> = cluster.members.iter().map(|m| format!("{}={}", m.name, peer_url(m.peer_port))).collect();
    let (client, peer) = (peer_url(member.client_port), peer_url(member.peer_port));
    let (cert, key, ca) = (text(&pki.store_member.cert), text(&pki.store_member.key), text(&pki.store_ca));
    let flags = [
        ("name", member.name.clone()),
        ("data-dir", text(&layout.member(&member.name))),
        ("listen-client-urls", client.clone()),
        ("advertise-client-urls", client),
        ("listen-peer-urls", peer.clone()),
        ("initial-advertise-peer-urls", peer),
        ("initial-cluster", peers.join(",")),
        ("initial-cluster-token", cluster.token.clone()),
        // Objects may be 3 MiB, as large as a request to the API.
        ("max-request-bytes", (4 * 1024 * 1024).to_string()),
        ("cert-file", cert.clone()),
        ("key-file", key.clone()),
        ("trusted-ca-file", ca.clone()),
        ("peer-cert-file", cert),
        ("peer-key-file", key),
        ("peer-trusted-ca-file", ca),
        // Like the other components' logs; a member's last line is shown to people.
        ("log-format", "console".to_owned()),
    ];
    let mut command = vec![own()?, "store".to_owned()];
    command.extend(flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")));
    command.extend(["--client-cert-auth".to_owned(), "--peer-client-cert-auth".to_owned()]);
    Ok(component(layout, &member.name, command))
}

fn control_plane(layout: &Layout, cluster: &Cluster, args: &UpArgs, pki: &Pki, address: IpAddr) -> Result<Component> {
    let endpoints: Vec<String> = cluster.members.iter().map(|m| peer_url(m.client_port)).collect();
    let flags = [
        ("listen", format!("{}:{}", everywhere(&cluster.networks), args.port)),
        ("advertise-address", address.to_string()),
        ("store", endpoints.join(",")),
        ("store-ca-file", text(&pki.store_ca)),
        ("store-cert-file", text(&pki.store_client.cert)),
        ("store-key-file", text(&pki.store_client.key)),
        ("tls-cert-file", text(&pki.apiserver.cert)),
        ("tls-key-file", text(&pki.apiserver.key)),
        ("client-ca-file", text(&pki.cluster_ca)),
        ("kubelet-cert-file", text(&pki.kubelet_client.cert)),
        ("kubelet-key-file", text(&pki.kubelet_client.key)),
        ("requestheader-client-ca-file", text(&pki.front_proxy_ca)),
        ("requestheader-allowed-names", crate::pki::FRONT_PROXY.to_owned()),
        ("proxy-client-cert-file", text(&pki.front_proxy.cert)),
        ("proxy-client-key-file", text(&pki.front_proxy.key)),
        ("service-account-signing-key-file", text(&pki.service_accounts)),
        ("cluster-signing-cert-file", text(&pki.cluster_ca)),
        ("cluster-signing-key-file", text(&pki.cluster_ca.with_extension("key"))),
        // There is one, and it isn't to wait for the end of a lease that it held when it was killed.
        ("leader-elect", "false".to_owned()),
    ];
    // Other machines join by tokens.
    let mut command = vec![own()?, "server".to_owned(), "--enable-bootstrap-token-auth".to_owned()];
    command.extend(flags.into_iter().chain(cluster.networks.flags()).map(|(flag, value)| format!("--{flag}={value}")));
    if args.node.cloud_provider.is_none() {
        // Nodes serve their administrators, Ingresses, the API, and logs and exec.
        command.push(format!("--balance-by-nodes=22,80,443,{},{}", args.port, cluster.agent_port));
    }
    command.extend(args.server_arg.iter().map(|more| format!("--{}", more.trim_start_matches("--"))));
    Ok(component(layout, "control-plane", command))
}

/// What a node's components are told. Its users' kubeconfigs lie in the folder already.
pub(crate) struct Node<'a> {
    pub(crate) name: &'a str,
    /// One of each family that its pods have.
    pub(crate) addresses: &'a [IpAddr],
    /// From which its pods get addresses.
    pub(crate) pod_networks: &'a [String],
    /// The cluster's.
    pub(crate) networks: &'a Networks,
    /// Where it serves logs and exec.
    pub(crate) port: u16,
    pub(crate) settings: &'a NodeArgs,
    pub(crate) cluster_ca: &'a std::path::Path,
    /// With what it serves them.
    pub(crate) serving: &'a Pair,
}

/// A node with containers: the runtime, and the agent with its service proxy.
pub(crate) fn node(layout: &Layout, cni_bin_dir: &str, node: &Node<'_>) -> Result<Vec<Component>> {
    Ok(vec![containerd(layout, cni_bin_dir, node)?, agent(layout, node)?])
}

fn containerd(layout: &Layout, bin_dir: &str, node: &Node<'_>) -> Result<Component> {
    let places = layout.containerd();
    let pod_networks = (!node.settings.has_foreign_cni()).then_some(node.pod_networks);
    let cni = match pod_networks {
        // Where manifests of CNI plugins put theirs.
        None if crate::agent::is_installed(&places.root) => {
            Cni { bin_dir: "/opt/cni/bin", conf_dir: "/etc/cni/net.d".into(), pod_networks }
        }
        _ => Cni { bin_dir, conf_dir: places.cni_config(), pod_networks },
    };
    agent_node::containerd::write_config(&places, &cni, agent_node::image::pause::REFERENCE)
        .with_context(|| format!("configuring containerd in {}", places.root.display()))?;
    crate::image::stage_pause(layout)?;
    let command = vec!["containerd".to_owned(), "--config".to_owned(), text(&places.config())];
    Ok(component(layout, "containerd", command))
}

fn agent(layout: &Layout, node: &Node<'_>) -> Result<Component> {
    let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
    let flags = [
        ("kubeconfig", text(&layout.pki().join("node.kubeconfig"))),
        ("proxy-kubeconfig", text(&layout.pki().join("proxy.kubeconfig"))),
        ("data-dir", text(&layout.agent())),
        ("node-name", node.name.to_owned()),
        ("node-ip", addresses.join(",")),
        ("pod-network", node.pod_networks.join(",")),
        ("cluster-cidr", node.networks.cluster_cidr.clone()),
        ("cluster-dns", node.networks.dns()?.to_string()),
        ("container-runtime-endpoint", text(&layout.containerd().socket())),
        ("images-dir", text(&layout.images())),
        ("pod-manifest-path", text(&layout.manifests())),
        ("port", node.port.to_string()),
        ("tls-cert-file", text(&node.serving.cert)),
        ("tls-key-file", text(&node.serving.key)),
        ("client-ca-file", text(node.cluster_ca)),
    ];
    let mut command = vec![own()?, "agent".to_owned()];
    command.extend(flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")));
    command.extend(node.settings.flags());
    Ok(component(layout, "agent", command))
}

/// Every address of the machine: a socket of IPv6 hears IPv4 as well.
fn everywhere(networks: &Networks) -> &'static str {
    if networks.has_v6() { "[::]" } else { "0.0.0.0" }
}

fn ingress(layout: &Layout, pki: &Pki, server: &str, addresses: &[IpAddr], networks: &Networks) -> Result<Component> {
    let path = layout.pki().join("ingress.kubeconfig");
    pki::write_private(&path, &pki::kubeconfig(server, &pki.cluster_ca, pki::INGRESS, &pki.ingress)?)?;
    let flags = [
        ("kubeconfig", text(&path)),
        ("address", addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")),
        ("http", format!("{}:80", everywhere(networks))),
        ("https", format!("{}:443", everywhere(networks))),
    ];
    let mut command = vec![own()?, "ingress".to_owned()];
    command.extend(flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")));
    Ok(component(layout, "ingress", command))
}

fn hollow_agent(layout: &Layout, nodes: u32, address: IpAddr) -> Result<Component> {
    let flags = [
        ("kubeconfig", text(&layout.pki().join("node.kubeconfig"))),
        ("data-dir", text(&layout.agent())),
        ("node-ip", address.to_string()),
        ("hollow-nodes", nodes.to_string()),
    ];
    let mut command = vec![own()?, "agent".to_owned()];
    command.extend(flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")));
    Ok(component(layout, "agent", command))
}
