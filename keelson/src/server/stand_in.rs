//! Standing where kube-apiserver stood: its defaults, and those of its flags that the server doesn't have.
//!
//! Source: `kube-apiserver --help` of 1.34, and what apiserver 1.36 has added in `pkg/server/options`.

use crate::foreign_flags::ForeignFlags;

/// Under this name the binary is the apiserver alone, with kube-apiserver's defaults.
pub(crate) const NAME: &str = "kube-apiserver";

/// Where they aren't those of `keelson server`. Three more are no single value of a flag: see `ServerArgs::stands_in`.
const DEFAULTS: [(&str, &str); 9] = [
    ("allow_privileged", "false"),
    ("anonymous_auth", "true"),
    ("api_only", "true"),
    ("audit_log_maxage", "366"),
    ("audit_log_maxbackup", "100"),
    ("authorization_mode", "AlwaysAllow"),
    ("cert_dir", "/var/run/kubernetes"),
    ("kubelet_preferred_address_types", "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP"),
    ("service_cluster_ip_range", "10.0.0.0/24"),
];

pub(super) fn with_its_defaults(server: clap::Command) -> clap::Command {
    let server = server.about("The API alone, by kube-apiserver's flags").override_usage("kube-apiserver [OPTIONS]");
    DEFAULTS.into_iter().fold(server, |server, (id, value)| server.mut_arg(id, |flag| flag.default_value(value)))
}

pub(super) const KUBE_APISERVER: ForeignFlags =
    ForeignFlags { here: "the server", idle: IDLE, idle_switches: IDLE_SWITCHES, fixed: FIXED, missing: MISSING };

const AUDIT_IN_TURN: &str = "lines of the audit log are written as they come, and whole";
const AUDIT_SENT: &str =
    "events are sent whole, a batch after the other; 32 MiB may wait, and a batch is tried for five minutes";
const NO_CANDIDATES: &str = "nobody here elects among the candidates for a lease";
const NO_PEERS: &str = "all servers over a store serve the same, and pass nothing on";
const NO_PROFILER: &str = "there is no profiler in it";
const ONE_LOG: &str = "the log is text on stderr, and KEELSON_LOG says how much";
const ONE_VERSION: &str = "the API is that of Kubernetes 1.36, with the features that are on there by default";
const OWN_CACHE: &str = "watches and lists keep what --list-cache-mib allows";
const OWN_METRICS: &str = "all metrics are always there";

const IDLE: &[(&str, &str)] = &[
    ("apiserver-count", "servers say by leases that they live"),
    ("audit-log-batch-buffer-size", AUDIT_IN_TURN),
    ("audit-log-batch-max-size", AUDIT_IN_TURN),
    ("audit-log-batch-max-wait", AUDIT_IN_TURN),
    ("audit-log-batch-throttle-burst", AUDIT_IN_TURN),
    ("audit-log-batch-throttle-enable", AUDIT_IN_TURN),
    ("audit-log-batch-throttle-qps", AUDIT_IN_TURN),
    ("audit-log-truncate-max-batch-size", AUDIT_IN_TURN),
    ("audit-log-truncate-max-event-size", AUDIT_IN_TURN),
    ("audit-webhook-batch-buffer-size", AUDIT_SENT),
    ("audit-webhook-batch-initial-backoff", AUDIT_SENT),
    ("audit-webhook-batch-throttle-burst", AUDIT_SENT),
    ("audit-webhook-batch-throttle-enable", AUDIT_SENT),
    ("audit-webhook-batch-throttle-qps", AUDIT_SENT),
    ("audit-webhook-initial-backoff", AUDIT_SENT),
    ("audit-webhook-truncate-enabled", AUDIT_SENT),
    ("audit-webhook-truncate-max-batch-size", AUDIT_SENT),
    ("audit-webhook-truncate-max-event-size", AUDIT_SENT),
    ("contention-profiling", NO_PROFILER),
    ("coordinated-leadership-lease-duration", NO_CANDIDATES),
    ("coordinated-leadership-renew-deadline", NO_CANDIDATES),
    ("coordinated-leadership-retry-period", NO_CANDIDATES),
    ("debug-socket-path", NO_PROFILER),
    ("default-watch-cache-size", OWN_CACHE),
    ("delete-collection-workers", "the objects of a collection are deleted sixteen at a time"),
    ("etcd-count-metric-poll-period", "objects are counted for each scrape"),
    ("etcd-db-metric-poll-interval", "the store tells its size itself"),
    ("etcd-healthcheck-timeout", "the checks of health have their own patience"),
    ("etcd-readycheck-timeout", "the checks of health have their own patience"),
    ("http2-max-streams-per-connection", "a connection may have 1,000"),
    ("kubelet-read-only-port", "no node is asked without TLS"),
    ("kubelet-timeout", "a node has 5 s to take a connection"),
    ("lease-reuse-duration-seconds", "events share a lease for a minute at most"),
    ("livez-grace-period", "nothing is answered before all is ready"),
    ("log-flush-frequency", ONE_LOG),
    ("log-json-info-buffer-size", ONE_LOG),
    ("log-json-split-stream", ONE_LOG),
    ("log-text-info-buffer-size", ONE_LOG),
    ("peer-advertise-ip", NO_PEERS),
    ("peer-advertise-port", NO_PEERS),
    ("peer-ca-file", NO_PEERS),
    ("permit-address-sharing", "addresses are always taken over"),
    ("profiling", NO_PROFILER),
    ("show-hidden-metrics-for-version", OWN_METRICS),
    ("shutdown-send-retry-after", "what is under way at the end is answered, and nothing more is taken"),
    ("shutdown-watch-termination-grace-period", "watches end with the server, all at once"),
    ("storage-initialization-timeout", "the store is waited for a minute"),
    ("storage-media-type", "objects are stored as JSON"),
    ("v", ONE_LOG),
    ("vmodule", ONE_LOG),
    ("watch-cache", OWN_CACHE),
    ("watch-cache-sizes", OWN_CACHE),
];

const IDLE_SWITCHES: &[&str] = &[
    "audit-log-batch-throttle-enable",
    "audit-webhook-batch-throttle-enable",
    "audit-webhook-truncate-enabled",
    "contention-profiling",
    "log-json-split-stream",
    "permit-address-sharing",
    "profiling",
    "shutdown-send-retry-after",
    "watch-cache",
];

const FIXED: &[(&str, &[&str], &str)] = &[
    ("aggregator-reject-forwarding-redirect", &["true"], "other servers' redirections aren't passed on"),
    ("audit-log-compress", &["false"], "earlier audit logs stay as they are"),
    ("audit-log-format", &["json"], "the audit log is JSON"),
    ("audit-log-mode", &["blocking", "batch"], "requests wait only while 8 MiB of the audit log aren't written"),
    ("audit-log-truncate-enabled", &["false"], AUDIT_IN_TURN),
    ("audit-log-version", &["audit.k8s.io/v1"], "the audit log is of audit.k8s.io/v1"),
    ("audit-webhook-mode", &["batch"], "no request waits for the audit webhook; for --audit-log-path they do"),
    ("audit-webhook-version", &["audit.k8s.io/v1"], "the audit log is of audit.k8s.io/v1"),
    ("authentication-token-webhook-cache-ttl", &["2m", "2m0s", "10s"], "a token's verdict is kept for 10 s"),
    ("cors-allowed-origins", &[""], "the API isn't for other sites' scripts"),
    ("disable-http2-serving", &["false"], "HTTP/2 is always offered"),
    ("emulated-version", &["", "1.36", "kube=1.36"], ONE_VERSION),
    ("emulation-forward-compatible", &["false"], ONE_VERSION),
    ("enable-garbage-collector", &["true"], "deletions always heed their policy"),
    ("enable-logs-handler", &["false"], "the machine's logs aren't served"),
    ("enable-priority-and-fairness", &["true"], "flow schemas always count"),
    ("endpoint-reconciler-type", &["lease"], "servers say by leases that they live"),
    ("goaway-chance", &["0"], "no client is sent away by chance"),
    ("kubelet-port", &["10250"], "a node says its port itself, or has 10250"),
    ("kubernetes-service-node-port", &["0"], "the Service kubernetes has a cluster IP alone"),
    ("log-text-split-stream", &["false"], ONE_LOG),
    ("logging-format", &["text"], ONE_LOG),
    ("max-connection-bytes-per-sec", &["0"], "streams aren't slowed down"),
    ("min-compatibility-version", &[""], ONE_VERSION),
    ("permit-port-sharing", &["false"], "a port is one server's"),
    ("runtime-config-emulation-forward-compatible", &["false"], ONE_VERSION),
    ("service-account-lookup", &["true"], "tokens are always looked up"),
    ("storage-backend", &["etcd3"], "the store speaks etcd's v3 API"),
];

const MISSING: &[(&str, &str)] = &[
    ("admission-control", "say it with --enable-admission-plugins and --disable-admission-plugins"),
    ("allow-metric-labels", OWN_METRICS),
    ("allow-metric-labels-manifest", OWN_METRICS),
    ("authorization-policy-file", "there is no ABAC: give roles"),
    ("disabled-metrics", OWN_METRICS),
    ("egress-selector-config-file", "nodes, pods and Services are dialled directly"),
    ("etcd-servers-overrides", "all resources lie in one store"),
    ("external-hostname", "name the place of service accounts' keys by --service-account-jwks-uri"),
    ("requestheader-uid-headers", "proxies tell a user's name, groups and extras, and no uid"),
    ("service-account-signing-endpoint", "tokens are signed by --service-account-signing-key-file"),
    ("strict-transport-security-directives", "the API isn't for browsers"),
    ("tls-curve-preferences", "curves can't be chosen"),
    ("tracing-config-file", "there is no tracing"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Args as _;

    use super::*;

    /// Else one that works would be taken out before it is read.
    #[test]
    fn a_flag_has_one_fate() {
        let server = super::super::ServerArgs::augment_args(clap::Command::new("server"));
        let names: Vec<&str> = KUBE_APISERVER.names().collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        let is_own = |name: &&str| server.get_arguments().any(|flag| crate::is_named(flag, name));
        assert_eq!(names.into_iter().find(is_own), None);
        assert!(IDLE_SWITCHES.iter().all(|name| IDLE.iter().any(|(known, _)| known == name)));
    }
}
