//! Kernel settings that services need.

use std::io;
use std::path::Path;

use proxy_core::node::Family;

/// Passing packets from one interface to another.
fn forwarding(family: Family) -> &'static Path {
    Path::new(match family {
        Family::V4 => "/proc/sys/net/ipv4/ip_forward",
        Family::V6 => "/proc/sys/net/ipv6/conf/all/forwarding",
    })
}

/// Whether what a bridge switches is seen by connection tracking. It is there once the module br_netfilter is loaded.
fn bridge_tracking(family: Family) -> &'static Path {
    Path::new(match family {
        Family::V4 => "/proc/sys/net/bridge/bridge-nf-call-iptables",
        Family::V6 => "/proc/sys/net/bridge/bridge-nf-call-ip6tables",
    })
}

/// Settings of each interface.
const INTERFACES: &str = "/proc/sys/net/ipv6/conf";
/// All ways by IPv6. Source: `rt6_info_route` of the kernel's `net/ipv6/route.c`.
const WAYS: &str = "/proc/net/ipv6_route";
/// `RTF_ADDRCONF`: a router's advertisement has made the way.
const ADVERTISED: u32 = 0x4_0000;

/// Whether the kernel speaks it at all.
pub(crate) fn has(family: Family) -> bool {
    forwarding(family).exists()
}

/// Sets a switch to 1; if it is already, nothing is written, which matters where the settings are read-only.
fn enable(path: &Path) -> io::Result<()> {
    if is(path, "1")? {
        return Ok(());
    }
    std::fs::write(path, "1")
}

fn is(path: &Path, value: &str) -> io::Result<bool> {
    Ok(std::fs::read_to_string(path)?.trim() == value)
}

/// Lets the node forward packets.
pub(crate) fn enable_forwarding(family: Family) -> io::Result<()> {
    let path = forwarding(family);
    if family == Family::V6 && !is(path, "1")? {
        keep_hearing_routers()?;
    }
    enable(path)
}

/// Who forwards IPv6 no longer hears routers, and forgets the default way that one has told, unless `accept_ra` is 2. Only
/// interfaces that have such a way go on hearing: pods must not pass for routers.
fn keep_hearing_routers() -> io::Result<()> {
    for interface in std::fs::read_to_string(WAYS)?.lines().filter_map(advertised) {
        std::fs::write(Path::new(INTERFACES).join(interface).join("accept_ra"), "2")?;
    }
    Ok(())
}

/// The interface of a line of [`WAYS`], if that is a default way that a router has told.
fn advertised(line: &str) -> Option<&str> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [_, "00", _, _, _, _, _, _, flags, interface] = words.as_slice() else { return None };
    let flags = u32::from_str_radix(flags, 16).ok()?;
    (flags & ADVERTISED != 0).then_some(interface)
}

/// Lets connection tracking see what bridges switch, so that the answer of a pod to its neighbour is translated back.
///
/// `false` if that can't be had; then [`proxy_core::node::Node::masquerade_neighbours`] takes its place.
pub(crate) fn enable_bridge_tracking(family: Family) -> bool {
    let setting = bridge_tracking(family);
    if !setting.exists() {
        // Few machines load it by themselves. If this fails, so does what follows, and says what is missing.
        let _ = std::process::Command::new("/sbin/modprobe").arg("br_netfilter").output();
    }
    match enable(setting) {
        Ok(()) => true,
        Err(error) => {
            tracing::info!(%error, setting = %setting.display(), "pods that call pods of this node through a service are masqueraded");
            false
        }
    }
}

/// Has a segment of TCP that is out of its window translated like any other. Else it reaches the client from the endpoint's own
/// address, and the reset that answers it ends the connection (kubernetes#74839). The setting is there once a table tracks connections.
pub(crate) fn track_liberally() {
    if let Err(error) = enable(Path::new("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")) {
        tracing::info!(%error, "a busy connection to a service may be reset");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routers_default_way_is_known_from_others() {
        let line = |prefix: &str, flags: &str| {
            let zeros = "0".repeat(32);
            let way =
                format!("{zeros} {prefix} {zeros} 00 fe80{zeros:.28} 00000400 00000001 00000000 {flags}     eth0");
            advertised(&way).map(str::to_owned)
        };
        assert_eq!(line("00", "00450003").as_deref(), Some("eth0"));
        assert_eq!(line("00", "00000003"), None, "somebody wrote it");
        assert_eq!(line("40", "00440001"), None, "the way to the link");
    }
}
