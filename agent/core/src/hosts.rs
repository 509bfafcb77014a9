//! A pod's host name, and its `/etc/hosts`.
//!
//! Source: kubelet `kubelet_pods.go` (`GeneratePodHostNameAndDomain`, `managedHostsFileContent`), `util` `GetNodenameForKernel`.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{Pod, PodSpec};

/// A label of a host name has at most this many characters.
const LABEL_MAX: usize = 63;
/// The kernel keeps no longer name.
const KERNEL_NAME_MAX: usize = 64;

/// What a pod is called on its network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName {
    /// Without its domain.
    pub name: String,
    /// `SUBDOMAIN.NAMESPACE.svc.DOMAIN`; empty without a subdomain.
    pub domain: String,
}

/// The name of a pod in a cluster of this domain.
pub fn of_pod(pod: &Pod, cluster_domain: &str) -> HostName {
    let spec = pod.spec.as_ref();
    let given = |field: fn(&PodSpec) -> &Option<String>| {
        spec.and_then(|spec| field(spec).clone()).filter(|text| !text.is_empty())
    };
    if let Some(name) = given(|spec| &spec.hostname_override) {
        return HostName { name, domain: String::new() };
    }
    let name = given(|spec| &spec.hostname).or_else(|| pod.metadata.name.clone()).unwrap_or_default();
    let cut: String = name.chars().take(LABEL_MAX).collect();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let domain = given(|spec| &spec.subdomain).map(|sub| format!("{sub}.{namespace}.svc.{cluster_domain}"));
    HostName { name: cut.trim_end_matches(['-', '.']).to_owned(), domain: domain.unwrap_or_default() }
}

impl HostName {
    /// With its domain, if it has one.
    pub fn full(&self) -> String {
        if self.domain.is_empty() { self.name.clone() } else { format!("{}.{}", self.name, self.domain) }
    }

    /// What `hostname` says in the pod.
    ///
    /// # Errors
    /// The pod asks for its whole name there, and the kernel keeps none of that length.
    pub fn for_kernel(&self, pod: &Pod) -> Result<String, String> {
        if pod.spec.as_ref().and_then(|spec| spec.set_hostname_as_fqdn) != Some(true) {
            return Ok(self.name.clone());
        }
        let full = self.full();
        if full.len() <= KERNEL_NAME_MAX {
            return Ok(full);
        }
        Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long ({KERNEL_NAME_MAX} \
             characters is the max, {} characters requested)",
            full.len()
        ))
    }
}

/// The text of a pod's `/etc/hosts`. `of_node`: what the node's own file says, for a pod on the node's network.
pub fn file(pod: &Pod, ips: &[String], name: &HostName, of_node: Option<&str>) -> String {
    let mut text = String::from("# Kubernetes-managed hosts file");
    if let Some(own) = of_node {
        text.push_str(" (host network).\n");
        text.push_str(own);
    } else {
        text.push_str(
            ".\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
             fe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
        );
        let full = if name.domain.is_empty() { String::new() } else { format!("{}\t", name.full()) };
        for ip in ips {
            // Writing to a string can't fail.
            let _ = writeln!(text, "{ip}\t{full}{}", name.name);
        }
    }
    let aliases = pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten());
    for (index, alias) in aliases.enumerate() {
        if index == 0 {
            text.push_str("\n# Entries added by HostAliases.\n");
        }
        let _ = writeln!(text, "{}\t{}", alias.ip, alias.hostnames.clone().unwrap_or_default().join("\t"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use serde_json::{Value, from_value, json};

    fn pod(spec: &Value) -> Pod {
        from_value(json!({"metadata": {"name": "p".repeat(62) + ".x", "namespace": "ns"}, "spec": spec}))
            .expect("a pod")
    }

    #[test]
    fn a_name_is_what_the_spec_says_or_the_pods_own() {
        let name = |spec: &Value| of_pod(&pod(spec), "cluster.local").full();
        assert_eq!(name(&json!({})), "p".repeat(62));
        assert_eq!(name(&json!({"hostname": "a", "subdomain": "web"})), "a.web.ns.svc.cluster.local");
        assert_eq!(name(&json!({"hostname": "a", "subdomain": "web", "hostnameOverride": "b.c"})), "b.c");
    }

    #[test]
    fn the_kernel_is_told_the_whole_name_if_it_can_keep_it() {
        let told = |spec: &Value| {
            let pod = pod(spec);
            of_pod(&pod, "cluster.local").for_kernel(&pod)
        };
        assert_eq!(told(&json!({"hostname": "a", "subdomain": "web"})).as_deref(), Ok("a"));
        let whole = json!({"hostname": "a", "subdomain": "web", "setHostnameAsFQDN": true});
        assert_eq!(told(&whole).as_deref(), Ok("a.web.ns.svc.cluster.local"));
        assert!(told(&json!({"subdomain": "web", "setHostnameAsFQDN": true})).expect_err("long").contains("too long"));
    }

    #[test]
    fn the_hosts_file_names_the_pod_and_its_aliases() {
        let spec =
            json!({"hostname": "a", "subdomain": "web", "hostAliases": [{"ip": "192.0.2.7", "hostnames": ["x", "y"]}]});
        let pod = pod(&spec);
        let name = of_pod(&pod, "cluster.local");
        let text = file(&pod, &["10.244.0.2".to_owned()], &name, None);
        let tail: Vec<&str> = text.lines().skip(7).collect();
        expect![[r#"
            10.244.0.2	a.web.ns.svc.cluster.local	a

            # Entries added by HostAliases.
            192.0.2.7	x	y"#]]
        .assert_eq(&tail.join("\n"));
        let on_host = file(&pod, &[], &name, Some("127.0.0.1\tlocalhost\n"));
        assert!(on_host.starts_with("# Kubernetes-managed hosts file (host network).\n127.0.0.1"), "{on_host}");
    }
}
