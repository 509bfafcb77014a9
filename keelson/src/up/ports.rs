//! The ports of a cluster: chosen once, and looked at before each start.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::cluster::Cluster;

/// Where ports are looked for unless told otherwise: above etcd's own, below the node ports of services.
const FROM: u16 = 12379;
/// Each cluster begins somewhere in this many ports, so that a new one seldom takes those of one that is stopped.
const SPREAD: u16 = 15_000;
/// So many ports are tried.
const TRIED_MAX: u16 = 2000;

/// Chooses ports. Nobody listens on them until the components have started; meanwhile, and as long as this lives,
/// no other cluster chooses them.
pub(crate) struct Choice {
    from: u16,
    /// A socket for each port, whose name the kernel gives to nobody else. Such names are a network namespace's, as
    /// ports are, and go with their process.
    claims: Vec<UnixDatagram>,
}

impl Choice {
    /// Begins at the port given, or at one by chance.
    pub(crate) fn new(from: Option<u16>) -> Self {
        let [high, low, ..] = uuid::Uuid::new_v4().into_bytes();
        Self { from: from.unwrap_or(FROM + u16::from_be_bytes([high, low]) % SPREAD), claims: Vec::new() }
    }

    /// The lowest port that is neither in use nor chosen.
    pub(crate) fn free_port(&mut self) -> Result<u16> {
        let (from, to) = (self.from, self.from.saturating_add(TRIED_MAX));
        let found = (from..=to).find_map(|port| Some((port, claim(port)?)));
        let (port, claim) =
            found.with_context(|| format!("no free port between {from} and {to}: choose others with --ports-from"))?;
        self.claims.push(claim);
        Ok(port)
    }
}

fn claim(port: u16) -> Option<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("keelson-port-{port}")).ok()?;
    // First the name: who tries a port that is another's to be would keep that one from listening.
    let claim = UnixDatagram::bind_addr(&name).ok()?;
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok().then_some(claim)
}

/// Refuses a port that somebody else listens on and doesn't leave before the deadline.
async fn check_port(port: u16, what: &str, hint: &str, deadline: Instant) -> Result<()> {
    loop {
        match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)) {
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(error) => bail!("port {port} ({what}) is not free: {error}; {hint}"),
        }
    }
}

/// Refuses ports that are in use before anything is started. After a cluster that was killed, its components
/// are still being ended by the kernel and have this long to leave theirs.
pub(crate) async fn check(cluster: &Cluster, api_port: u16, patience: Duration) -> Result<()> {
    let deadline = Instant::now() + patience;
    check_port(api_port, "the Kubernetes API", "stop what uses it or choose another with --port", deadline).await?;
    let hint = "stop what uses it; the port belongs to this data folder";
    for member in &cluster.members {
        check_port(member.client_port, &format!("{}'s clients", member.name), hint, deadline).await?;
        check_port(member.peer_port, &format!("{}'s peers", member.name), hint, deadline).await?;
    }
    check_port(cluster.agent_port, "logs and exec", hint, deadline).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_that_begin_together_at_one_port_get_different_ones() {
        let mut first = Choice::new(None);
        let mut second = Choice::new(Some(first.from));
        let mut ports = [first.free_port(), second.free_port(), first.free_port()].map(|port| port.expect("a port"));
        ports.sort_unstable();
        assert!(ports[0] < ports[1] && ports[1] < ports[2], "{ports:?}");
    }

    #[tokio::test]
    async fn a_port_may_be_left_in_time_but_not_later() {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let taken = check_port(port, "a test", "leave it", Instant::now()).await.expect_err("in use");
        assert!(taken.to_string().contains("is not free"), "{taken}");
        let check = check_port(port, "a test", "leave it", Instant::now() + Duration::from_secs(30));
        let leave = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            drop(listener);
        };
        tokio::join!(check, leave).0.expect("left in time");
    }
}
