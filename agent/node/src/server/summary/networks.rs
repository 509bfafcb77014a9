//! What has gone through the interfaces of the node and of its pods, and how many processes those have.

use k8s_cri::v1 as cri;
use serde_json::{Value, json};

use super::{Pods, read};
use crate::cri::{Cri, POD_UID};

/// The other ends of pods' interfaces, which would count their bytes again. Source: cAdvisor `isIgnoredDevice`.
const PASSED_OVER: [&str; 3] = ["lo", "veth", "docker"];

fn interface(name: &str, [rx_bytes, rx_errors, tx_bytes, tx_errors]: [u64; 4]) -> Value {
    json!({"name": name, "rxBytes": rx_bytes, "rxErrors": rx_errors, "txBytes": tx_bytes, "txErrors": tx_errors})
}

/// Those of `/proc/net/dev`.
fn interfaces(table: &str) -> Vec<Value> {
    let row = |line: &str| {
        let (name, counts) = line.trim_start().split_once(':')?;
        let counts: Vec<u64> = counts.split_whitespace().filter_map(|count| count.parse().ok()).collect();
        let [rx_bytes, _, rx_errors, _, _, _, _, _, tx_bytes, _, tx_errors, ..] = *counts.as_slice() else {
            return None;
        };
        let counts = [rx_bytes, rx_errors, tx_bytes, tx_errors];
        (!PASSED_OVER.iter().any(|start| name.starts_with(start))).then(|| interface(name, counts))
    };
    table.lines().filter_map(row).collect()
}

/// `eth0` stands for all.
fn network(interfaces: Vec<Value>, now: &str) -> Value {
    let mut told = interfaces.iter().find(|one| one["name"] == "eth0").cloned().unwrap_or_else(|| json!({"name": ""}));
    (told["time"], told["interfaces"]) = (now.into(), interfaces.into());
    told
}

pub(super) async fn add(cri: &Cri, node: &mut Value, pods: &mut Pods, now: &str) {
    node["network"] = network(interfaces(&read("/proc/net/dev")), now);
    for (uid, pod) in pods {
        // One by one: containerd tells of none if one has just gone.
        let label_selector = [(POD_UID.to_owned(), uid.clone())].into();
        let filter = Some(cri::PodSandboxStatsFilter { label_selector, ..Default::default() });
        let told = cri.runtime().list_pod_sandbox_stats(cri::ListPodSandboxStatsRequest { filter }).await;
        let told = told.inspect_err(|status| tracing::debug!(%status, uid, "the runtime doesn't tell what a pod uses"));
        let Some(stats) = told.ok().and_then(|told| told.into_inner().stats.pop()?.linux) else { continue };
        if let Some(own) = stats.network.and_then(|network| network.default_interface) {
            let counts = [own.rx_bytes, own.rx_errors, own.tx_bytes, own.tx_errors];
            pod["network"] = network(vec![interface(&own.name, counts.map(|it| it.map_or(0, |it| it.value)))], now);
        }
        if let Some(count) = stats.process.and_then(|process| process.process_count) {
            pod["process_stats"] = json!({"process_count": count.value});
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_own_interfaces_are_read() {
        let row = |name: &str| format!("{name:>6}: 100 2 3 0 0 0 0 0 900 8 7 0 0 0 0 0\n");
        let table = format!("Inter-| Receive\n face |bytes packets\n{}{}{}", row("lo"), row("eth0"), row("veth12ab"));
        assert_eq!(interfaces(&table), [interface("eth0", [100, 3, 900, 7])]);
        assert_eq!(network(interfaces(&table), "")["txBytes"], 900);
    }
}
