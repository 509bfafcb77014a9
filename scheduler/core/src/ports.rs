//! NodePorts: host ports that pods of a node share.
//!
//! Source: scheduler framework `HostPortInfo`, plugin `nodeports`.

use k8s_openapi::api::core::v1::PodSpec;

use crate::resources::is_sidecar;

const ANY_IP: &str = "0.0.0.0";

/// A port of the host that a pod takes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    port: i32,
    protocol: String,
    ip: String,
}

impl HostPort {
    /// Whether the two can't be had at once: the same port, and the same address or any address.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || self.ip == ANY_IP || other.ip == ANY_IP)
    }
}

/// Whether any of some ports [conflicts](HostPort::conflicts) with any of `sorted`, without trying each pair.
#[must_use]
pub fn any_conflict(some: &[HostPort], sorted: &[HostPort]) -> bool {
    some.iter().any(|one| {
        let order = |other: &HostPort| (other.port, &other.protocol).cmp(&(one.port, &one.protocol));
        let same = &sorted[sorted.partition_point(|other| order(other).is_lt())..];
        let same = &same[..same.partition_point(|other| order(other).is_eq())];
        let has = |ip: &str| same.binary_search_by(|other| other.ip.as_str().cmp(ip)).is_ok();
        !same.is_empty() && (one.ip == ANY_IP || has(ANY_IP) || has(&one.ip))
    })
}

/// The host ports of a pod's containers and sidecars, sorted.
#[must_use]
pub fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|c| is_sidecar(c));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    let or = |text: &Option<String>, default: &str| match text.as_deref() {
        None | Some("") => default.to_owned(),
        Some(text) => text.to_owned(),
    };
    let mut ports: Vec<HostPort> = ports
        .filter_map(|p| Some((p, p.host_port.filter(|port| *port > 0)?)))
        .map(|(p, port)| HostPort { ip: or(&p.host_ip, ANY_IP), protocol: or(&p.protocol, "TCP"), port })
        .collect();
    ports.sort_unstable();
    ports
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn port(ip: &str, protocol: &str, port: i32) -> HostPort {
        HostPort { ip: ip.to_owned(), protocol: protocol.to_owned(), port }
    }

    #[test]
    fn any_address_meets_every_address() {
        let taken = port("10.0.0.1", "TCP", 80);
        let cases = [
            (port("10.0.0.1", "TCP", 80), true),
            (port("0.0.0.0", "TCP", 80), true),
            (port("10.0.0.2", "TCP", 80), false),
            (port("10.0.0.1", "UDP", 80), false),
            (port("10.0.0.1", "TCP", 81), false),
        ];
        for (wanted, conflicts) in cases {
            assert_eq!(wanted.conflicts(&taken), conflicts, "{wanted:?}");
            assert_eq!(taken.conflicts(&wanted), conflicts, "{wanted:?}");
        }
    }

    #[test]
    fn a_search_finds_what_trying_each_pair_does() {
        let of_ip = |ip| [port(ip, "TCP", 80), port(ip, "UDP", 80), port(ip, "TCP", 81)];
        let mut all = ["0.0.0.0", "0.0.0", "10.0.0.1", "::"].map(of_ip).concat();
        all.sort_unstable();
        for chosen in 0..1 << all.len() {
            let sorted: Vec<HostPort> =
                (0..all.len()).filter(|at| chosen >> at & 1 == 1).map(|at| all[at].clone()).collect();
            for one in &all {
                let expected = sorted.iter().any(|other| other.conflicts(one));
                assert_eq!(any_conflict(std::slice::from_ref(one), &sorted), expected, "{one:?} in {sorted:?}");
            }
        }
    }

    #[test]
    fn containers_and_sidecars_take_ports() {
        let with =
            |port: i32| json!({"name": "c", "ports": [{"containerPort": 1, "hostPort": port}, {"containerPort": 2}]});
        let mut sidecar = with(3);
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({"containers": [with(4)], "initContainers": [with(2), sidecar]});
        let ports = host_ports(&serde_json::from_value(spec).unwrap());
        assert_eq!(ports, [port("0.0.0.0", "TCP", 3), port("0.0.0.0", "TCP", 4)]);
    }
}
