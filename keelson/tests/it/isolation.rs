//! Network policies hold from a pod's first packet.

use serde_json::json;

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_image};
use crate::limits::{run, shows};
use crate::nodes::{near, server};

/// Nothing leaves pods without labels.
const DENY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny}
spec: {podSelector: {matchExpressions: [{key: app, operator: DoesNotExist}]}, policyTypes: [Egress]}
"#;

/// No pod that wants to call out can tell its address, as if the API were slow.
const UNHEARD: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: unheard}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/status]}]}
  validations: [{expression: "!has(object.status.podIP) || object.status.phase == 'Succeeded'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: unheard}
spec: {policyName: unheard, validationActions: [Deny]}
"#;

/// What a new pod gets that calls at once.
fn first_call(cluster: &Cluster, name: &str, url: &str) -> String {
    let script = format!("exec 2>&1; timeout 2 wget -q -O - {url} || echo nothing");
    run(cluster, name, json!({"restartPolicy": "Never"}), &script, json!({}));
    shows(cluster, name, "{.status.phase}", "Succeeded");
    cluster.ok(&["logs", name]).lines().last().unwrap_or_default().to_owned()
}

#[test]
fn a_pod_is_isolated_before_the_api_has_heard_of_its_address() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.feed(&["apply", "-f", "-"], &server("web", &near(&cluster)));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/web", "--timeout=60s"]);
    let url = format!("http://{}:8080/", cluster.ok(&["get", "pod", "web", "-o", "jsonpath={.status.podIP}"]));
    cluster.feed(&["apply", "-f", "-"], UNHEARD);
    assert_eq!(first_call(&cluster, "free", &url), "web");
    cluster.feed(&["apply", "-f", "-"], DENY);
    assert_eq!(first_call(&cluster, "held", &url), "nothing");
}

/// The pod `there` lets only friends in, and so does `here`, on another machine.
pub(crate) fn policies_hold_between_machines(cluster: &Cluster) {
    let from = json!([{"namespaceSelector": {"matchLabels": {"friend": "yes"}}}]);
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "friends"},
        "spec": {"podSelector": {}, "ingress": [{"from": from}]}});
    let calls_pass = |pass: bool| {
        for (from, to) in [("here", "there"), ("there", "here")] {
            let address = cluster.ok(&["get", "pod", to, "-o", "jsonpath={.status.podIP}"]);
            let call = format!("exec 2>&-; timeout 1 wget -q -O - http://{address}:8080/ || echo nothing");
            cluster.until(&["exec", from, "--", "sh", "-c", &call], |said| said == if pass { to } else { "nothing" });
        }
    };
    cluster.feed(&["create", "-f", "-"], &policy.to_string());
    calls_pass(false);
    cluster.ok(&["label", "namespace", "default", "friend=yes"]);
    calls_pass(true);
    cluster.ok(&["delete", "networkpolicy", "friends"]);
}
