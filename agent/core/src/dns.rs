//! Which name servers a pod asks, and what it appends to short names.
//!
//! Source: kubelet `network/dns/dns.go`; `apis/core/validation` for the limits.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodDNSConfig};

/// glibc looks at no more.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_CHARACTERS_MAX: usize = 2048;
/// A name with fewer dots is looked for in the cluster first.
const CLUSTER_OPTION: &str = "ndots:5";

/// What `resolv.conf` says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    /// Addresses of name servers.
    pub servers: Vec<String>,
    /// Domains that are appended to short names.
    pub searches: Vec<String>,
    /// `NAME` or `NAME:VALUE`.
    pub options: Vec<String>,
}

/// The cluster's own DNS.
#[derive(Debug, Clone, Copy)]
pub struct Cluster<'a> {
    /// Its servers' addresses; empty if it has none.
    pub servers: &'a [String],
    /// Its domain, such as `cluster.local`.
    pub domain: &'a str,
}

impl Resolver {
    /// Reads a `resolv.conf`; the last line of searches and of options counts.
    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => found.servers.extend(words.next()),
                Some("search" | "domain") => {
                    // systemd-resolved writes the root, which musl takes for the end of all searching.
                    let domains = words.map(|word| word.trim_end_matches('.').to_owned());
                    found.searches = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => found.options = words.collect(),
                _ => {}
            }
        }
        found
    }
}

fn append(list: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for one in more {
        if !list.contains(&one) {
            list.push(one);
        }
    }
}

/// What a pod's `resolv.conf` is to say on a node that itself asks `host`; and what had to be left out.
pub fn of_pod(pod: &Pod, host: Resolver, cluster: Cluster<'_>) -> (Resolver, Vec<String>) {
    let spec = pod.spec.as_ref();
    let is_on_host = spec.is_some_and(|spec| spec.host_network == Some(true));
    let mut found = match spec.and_then(|spec| spec.dns_policy.as_deref()).unwrap_or("ClusterFirst") {
        "None" => Resolver::default(),
        "ClusterFirst" if is_on_host => host,
        "ClusterFirst" | "ClusterFirstWithHostNet" if !cluster.servers.is_empty() => {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let domain = cluster.domain;
            let mut searches = Vec::new();
            if !domain.is_empty() {
                append(
                    &mut searches,
                    [format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.to_owned()],
                );
            }
            append(&mut searches, host.searches);
            Resolver { servers: cluster.servers.to_vec(), searches, options: vec![CLUSTER_OPTION.to_owned()] }
        }
        _ => host,
    };
    if let Some(own) = spec.and_then(|spec| spec.dns_config.as_ref()) {
        add(&mut found, own);
    }
    let left_out = fit(&mut found);
    (found, left_out)
}

/// The pod's own settings come on top; its options replace those of the same name.
fn add(found: &mut Resolver, own: &PodDNSConfig) {
    append(&mut found.servers, own.nameservers.iter().flatten().cloned());
    append(&mut found.searches, own.searches.iter().flatten().cloned());
    let split = |option: String| match option.split_once(':') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        None => (option, String::new()),
    };
    let mut options: BTreeMap<String, String> = std::mem::take(&mut found.options).into_iter().map(split).collect();
    for option in own.options.iter().flatten() {
        options.insert(option.name.clone().unwrap_or_default(), option.value.clone().unwrap_or_default());
    }
    let join = |(name, value): (String, String)| if value.is_empty() { name } else { format!("{name}:{value}") };
    found.options = options.into_iter().map(join).collect();
}

fn fit(found: &mut Resolver) -> Vec<String> {
    let mut left_out = Vec::new();
    if found.servers.len() > SERVERS_MAX {
        found.servers.truncate(SERVERS_MAX);
        let line = found.servers.join(" ");
        left_out.push(format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {line}"
        ));
    }
    let before = found.searches.len();
    found.searches.truncate(SEARCHES_MAX);
    while found.searches.join(" ").len() > SEARCH_CHARACTERS_MAX {
        found.searches.pop();
    }
    if found.searches.len() < before {
        let line = found.searches.join(" ");
        left_out.push(format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {line}"
        ));
    }
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use serde_json::{Value, from_value, json};

    fn check(spec: &Value, servers: &[&str], wanted: &Expect) {
        let pod = from_value(json!({"metadata": {"namespace": "ns"}, "spec": spec})).expect("a pod");
        let host = "# mine\nnameserver 192.0.2.1\nsearch old\nsearch example.org\noptions edns0\n";
        let servers: Vec<String> = servers.iter().map(|server| (*server).to_owned()).collect();
        let cluster = Cluster { servers: &servers, domain: "cluster.local" };
        let (Resolver { servers, searches, options }, left_out) = of_pod(&pod, Resolver::parse(host), cluster);
        let lines = [servers.join(" "), searches.join(" "), options.join(" "), left_out.join("\n")];
        wanted.assert_eq(lines.join("\n").trim_end());
    }

    #[test]
    fn the_root_is_no_domain_to_search() {
        assert_eq!(Resolver::parse("search example.org. .").searches, ["example.org"]);
    }

    #[test]
    fn the_policy_says_whom_a_pod_asks() {
        let own = ["10.96.0.10"];
        let in_cluster = expect![[r#"
            10.96.0.10
            ns.svc.cluster.local svc.cluster.local cluster.local example.org
            ndots:5"#]];
        let as_host = expect![[r#"
            192.0.2.1
            example.org
            edns0"#]];
        check(&json!({}), &own, &in_cluster);
        check(&json!({"dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true}), &own, &in_cluster);
        check(&json!({"dnsPolicy": "ClusterFirst", "hostNetwork": true}), &own, &as_host);
        check(&json!({"dnsPolicy": "Default"}), &own, &as_host);
        check(&json!({}), &[], &as_host);
    }

    #[test]
    fn a_pods_own_settings_come_on_top() {
        let config = json!({"nameservers": ["192.0.2.9", "10.96.0.10"], "searches": ["my.domain"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}]});
        check(
            &json!({"dnsConfig": config}),
            &["10.96.0.10"],
            &expect![[r#"
                10.96.0.10 192.0.2.9
                ns.svc.cluster.local svc.cluster.local cluster.local example.org my.domain
                ndots:2 rotate"#]],
        );
        check(
            &json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.2", "192.0.2.3", "192.0.2.4", "192.0.2.5"]}}),
            &[],
            &expect![[r#"
                192.0.2.2 192.0.2.3 192.0.2.4


                Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: 192.0.2.2 192.0.2.3 192.0.2.4"#]],
        );
    }
}
