//! Pods that the node's agent is about to start: it knows their addresses before the API does.
//!
//! Invariant
//!   S1  Such a pod counts with those addresses until the watch has caught up with it and shows them too, or its end.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodIP};

use super::objects::is_done;

/// By their first address, so there are no more than the node has of those.
#[derive(Debug, Default)]
pub struct Starting {
    pods: BTreeMap<String, Pod>,
    /// The newest version that the watch has shown of any pod. Versions are numbers, later ones larger (KEP-5504).
    heard: u64,
}

fn version(pod: &Pod) -> u64 {
    pod.metadata.resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

fn addresses(pod: &Pod) -> &[PodIP] {
    pod.status.as_ref().and_then(|status| status.pod_ips.as_deref()).unwrap_or_default()
}

impl Starting {
    /// The agent tells of a pod, with the addresses of its sandbox in its status.
    pub fn add(&mut self, pod: Pod) {
        self.pods.retain(|_, other| other.metadata.uid != pod.metadata.uid);
        if let Some(first) = addresses(&pod).first() {
            self.pods.insert(first.ip.clone(), pod);
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// The watch has shown all up to this pod's version.
    pub fn hear(&mut self, pod: &Pod) {
        self.heard = self.heard.max(version(pod));
    }

    /// S1: forgets those of which the watch knows as much. `watched` finds what that has under a pod's name.
    pub fn follow<'a>(&mut self, watched: impl Fn(&Pod) -> Option<&'a Pod>) {
        self.pods.retain(|_, pod| match watched(pod).filter(|shown| shown.metadata.uid == pod.metadata.uid) {
            Some(shown) if version(shown) >= version(pod) => {
                pod.metadata.labels.clone_from(&shown.metadata.labels);
                addresses(shown) != addresses(pod) && !is_done(shown)
            }
            Some(_) => true,
            None => self.heard < version(pod),
        });
    }

    /// The pods that policies look at.
    pub fn over<'a>(&'a self, watched: impl Iterator<Item = &'a Pod>) -> impl Iterator<Item = &'a Pod> {
        let is_own = |shown: &Pod| self.pods.values().any(|pod| pod.metadata.uid == shown.metadata.uid);
        watched.filter(move |shown| !is_own(shown)).chain(self.pods.values())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn pod(uid: &str, version: u64, app: &str, address: Option<&str>) -> Pod {
        let metadata = json!({"uid": uid, "resourceVersion": version.to_string(), "labels": {"app": app}});
        let status = json!({"podIPs": address.map(|ip| json!([{"ip": ip}]))});
        from_value(json!({"metadata": metadata, "status": status})).expect("a pod")
    }

    /// What counts once the watch has shown this under the pod's name.
    fn after(starting: &mut Starting, shown: &Pod) -> String {
        starting.hear(shown);
        starting.follow(|_| Some(shown));
        let tell = |pod: &Pod| {
            let app = pod.metadata.labels.iter().flat_map(BTreeMap::values);
            app.chain(addresses(pod).iter().map(|one| &one.ip)).cloned().collect::<Vec<_>>().join("@")
        };
        starting.over([shown].into_iter()).map(tell).collect::<Vec<_>>().join(" ")
    }

    /// S1.
    #[test]
    fn the_agents_word_counts_until_the_watch_knows_as_much() {
        let mut starting = Starting::default();
        starting.add(pod("new", 10, "web", Some("10.0.0.2")));
        assert_eq!(after(&mut starting, &pod("old", 5, "old", Some("10.0.0.1"))), "old@10.0.0.1 web@10.0.0.2");
        assert_eq!(after(&mut starting, &pod("new", 9, "early", None)), "web@10.0.0.2");
        assert_eq!(after(&mut starting, &pod("new", 11, "db", None)), "db@10.0.0.2");
        assert_eq!(after(&mut starting, &pod("new", 12, "db", Some("10.0.0.2"))), "db@10.0.0.2");
        assert!(starting.pods.is_empty());
        starting.add(pod("new", 12, "db", Some("10.0.0.3")));
        assert_eq!(after(&mut starting, &pod("next", 14, "next", None)), "next", "it has been deleted since");
    }
}
