//! What controllers do about taints, labels, zones, owners and accounts, on hollow nodes.

use std::time::Duration;

use serde_json::json;

use crate::cluster::{Cluster, signal, text};

fn with_web() -> Cluster {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &["--nodes", "2"]);
    cluster.ok(&["create", "deployment", "web", "--image=web:1", "--replicas=2"]);
    cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    cluster
}

#[test]
fn a_taint_sends_pods_elsewhere() {
    let cluster = with_web();
    let nodes = ["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"];
    assert!(cluster.ok(&nodes).contains("hollow-0"));
    cluster.ok(&["taint", "node", "hollow-0", "repair:NoExecute"]);
    cluster.until(&nodes, |nodes| nodes == "hollow-1 hollow-1");
    cluster.ok(&["cordon", "hollow-1"]);
    let said = r"jsonpath={.spec.taints[*].key} {.metadata.annotations.node\.alpha\.kubernetes\.io/ttl}";
    cluster.until(&["get", "node", "hollow-1", "-o", said], |said| said == "node.kubernetes.io/unschedulable 0");
}

#[test]
fn endpoints_follow_labels_of_pods_and_zones_of_nodes() {
    let cluster = with_web();
    cluster.ok(&["run", "lone", "--image=web:1", "--labels=app=web"]);
    cluster.ok(&[
        "expose",
        "deployment/web",
        "--port=80",
        r#"--overrides={"spec":{"trafficDistribution":"PreferSameZone"}}"#,
    ]);
    let endpoints = |field: &str, expected: &str| {
        let path = format!("jsonpath={{.items[*].endpoints[*].{field}}}");
        cluster
            .until(&["get", "endpointslices", "-lkubernetes.io/service-name=web", "-o", &path], |all| all == expected)
    };
    endpoints("conditions.ready", "true true true");
    cluster.ok(&["label", "pod", "lone", "app-"]);
    endpoints("conditions.ready", "true true");
    cluster.ok(&["label", "nodes", "--all", "topology.kubernetes.io/zone=a"]);
    endpoints("hints.forZones[0].name", "a a");
}

#[test]
fn owners_in_a_circle_or_elsewhere_keep_nothing() {
    let cluster = with_web();
    let own = |namespace: &str, name: &str, owner: &str| {
        let uid = cluster.ok(&["get", "cm", owner, "-o", "jsonpath={.metadata.uid}"]);
        let owner =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": uid, "blockOwnerDeletion": true});
        cluster.ok(&[
            "patch",
            "-n",
            namespace,
            "cm",
            name,
            "-p",
            &json!({"metadata": {"ownerReferences": [owner]}}).to_string(),
        ]);
    };
    for (namespace, name) in [("default", "hen"), ("default", "egg"), ("kube-public", "stray")] {
        cluster.ok(&["create", "-n", namespace, "cm", name]);
    }
    own("kube-public", "stray", "hen");
    cluster.until(&["get", "-n", "kube-public", "cm", "stray"], |said| said.contains("NotFound"));
    cluster.until(&["get", "-n", "kube-public", "events"], |said| said.contains("OwnerRefInvalidNamespace"));
    own("default", "hen", "egg");
    own("default", "egg", "hen");
    cluster.ok(&["delete", "cm", "hen", "--cascade=foreground", "--timeout=30s"]);
    assert_eq!(cluster.maps(), ["kube-root-ca.crt"]);
}

#[test]
fn names_that_mean_something_in_a_url_are_only_names() {
    let cluster = with_web();
    let owned = |version: &str, kind: &str, name: &str, owner: &str| {
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": "gone"});
        let metadata = json!({"name": name, "labels": {"odd": "yes"}, "ownerReferences": [owner]});
        cluster
            .feed(&["create", "-f-"], &json!({"apiVersion": version, "kind": kind, "metadata": metadata}).to_string());
    };
    owned("v1", "ConfigMap", "waits", "?watch=true");
    for name in ["a b", "a?b", "a#b"] {
        owned("rbac.authorization.k8s.io/v1", "Role", name, "gone");
    }
    cluster.until(&["get", "configmaps,roles", "-lodd"], |left| left.contains("No resources found"));
}

#[test]
fn a_kind_that_cannot_be_listed_keeps_no_namespace() {
    let cluster = with_web();
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "finalize.sea.example"},
        "spec": {"group": "sea.example", "scope": "Namespaced", "names": {"plural": "finalize", "kind": "Final"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
    cluster.feed(&["create", "-f-"], &definition.to_string());
    cluster.ok(&["create", "namespace", "ending"]);
    cluster.ok(&["delete", "namespace", "ending", "--timeout=60s"]);
}

#[test]
fn a_secret_has_its_accounts_token_for_as_long_as_that_is_there() {
    let cluster = with_web();
    cluster.ok(&["create", "serviceaccount", "robot"]);
    let metadata = json!({"name": "robot", "annotations": {"kubernetes.io/service-account.name": "robot"}});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token", "metadata": metadata});
    cluster.feed(&["create", "-f", "-"], &secret.to_string());
    let read = ["get", "secret", "robot", "-o", "go-template={{base64decode .data.token}}"];
    let old = cluster.until(&read, |said| said.starts_with("ey"));
    cluster.ok(&["patch", "secret", "robot", "-p", r#"{"data": {"token": null}}"#]);
    let new = cluster.until(&read, |said| said.starts_with("ey"));
    let server = format!("--server=https://127.0.0.1:{}", cluster.port);
    for (token, answer) in
        [(new, r#"User "system:serviceaccount:default:robot" cannot list"#), (old, "must be logged in")]
    {
        let words = ["--kubeconfig=/dev/null", &server, "--insecure-skip-tls-verify", "--token", &token, "get", "pods"];
        let said = text(&cluster.kubectl(&words));
        assert!(said.contains(answer), "{said}");
    }
    cluster.ok(&["delete", "serviceaccount", "robot"]);
    cluster.until(&["get", "secret", "robot"], |said| said.contains("NotFound"));
}

#[test]
fn nodes_are_not_blamed_for_the_time_in_which_nobody_could_hear_them() {
    let cluster = with_web();
    let since = cluster.ok(&["create", "configmap", "before", "-o", "jsonpath={.metadata.resourceVersion}"]);
    let all = |name, components: &[&str]| components.iter().for_each(|one| signal(name, cluster.pid(one)));
    // For longer than a node may be silent; and nodes take some seconds to find their way back.
    all("-STOP", &["store-1", "store-2", "store-3", "agent"]);
    std::thread::sleep(Duration::from_secs(55));
    all("-CONT", &["store-1", "store-2", "store-3"]);
    cluster.maps();
    std::thread::sleep(Duration::from_secs(7));
    all("-CONT", &["agent"]);
    let history =
        cluster.ok(&["get", "--raw", &format!("/api/v1/nodes?watch=1&timeoutSeconds=1&resourceVersion={since}")]);
    assert!(!history.contains("Unknown"), "{history}");
}

#[test]
fn a_port_of_the_nodes_goes_to_who_waited_for_it_and_back_to_who_is_older() {
    let cluster = with_web();
    let is_served = |service: &str, wanted: bool| {
        let addresses = ["get", "service", service, "-o", "jsonpath={.status.loadBalancer.ingress}"];
        cluster.until(&addresses, |all| all.contains("ip") == wanted);
    };
    cluster.ok(&["create", "service", "loadbalancer", "old", "--tcp=8080"]);
    // Ages are told in seconds.
    std::thread::sleep(Duration::from_secs(1));
    cluster.ok(&["create", "service", "loadbalancer", "new", "--tcp=8080"]);
    is_served("old", true);
    cluster.until(&["get", "events"], |events| events.contains("leads to default/old already"));
    for (port, is_free) in [(8081, true), (8080, false)] {
        let patch = json!([{"op": "replace", "path": "/spec/ports/0/port", "value": port}]);
        cluster.ok(&["patch", "service", "old", "--type=json", "-p", &patch.to_string()]);
        is_served("new", is_free);
    }
}

#[test]
fn a_deployment_adopts_the_sets_that_it_selects() {
    let cluster = with_web();
    let pods = ["get", "pods", "--sort-by=.metadata.uid", "-o", "jsonpath={.items[*].metadata.uid}"];
    let owners = ["get", "replicasets", "-o", "jsonpath={.items[*].metadata.ownerReferences[*].name}"];
    let before = cluster.ok(&pods);
    cluster.ok(&["delete", "deployment", "web", "--cascade=orphan"]);
    assert_eq!(cluster.ok(&owners), "");
    cluster.ok(&["create", "deployment", "web", "--image=web:1", "--replicas=2"]);
    cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    assert_eq!((cluster.ok(&owners).as_str(), cluster.ok(&pods)), ("web", before));

    // Also one that comes when it is at rest.
    let labels = json!({"app": "web", "stray": "yes"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "web:0"}]}});
    let stray = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "stray", "labels": labels},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}});
    cluster.feed(&["create", "-f", "-"], &stray.to_string());
    cluster.until(&owners, |owners| owners == "web web");
}

#[test]
fn what_is_older_than_deployments_and_slices_is_kept_as_well() {
    let cluster = with_web();
    let template =
        json!({"metadata": {"labels": {"app": "old"}}, "spec": {"containers": [{"name": "c", "image": "old:1"}]}});
    let controller = json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old"},
        "spec": {"replicas": 3, "template": template}});
    cluster.feed(&["create", "-f", "-"], &controller.to_string());
    cluster.ok(&["expose", "rc/old", "--port=80"]);
    let addresses = ["get", "endpoints", "old", "-o", "jsonpath={.subsets[*].addresses[*].ip}"];
    cluster.until(&addresses, |all| all.matches("100.64.").count() == 3);

    // Without a selector they are somebody's own, and slices are their mirror.
    cluster.ok(&["patch", "service", "old", "-p", r#"{"spec": {"selector": null}}"#]);
    let own = json!({"subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 80}]}]}).to_string();
    let path = "jsonpath={.items[*].endpoints[*].addresses[*]}";
    let mirrored = ["get", "endpointslices", "-lkubernetes.io/service-name=old", "-o", path];
    cluster.until(&["get", "endpointslices", "--show-labels"], |all| all.contains("mirroring"));
    cluster.ok(&["patch", "endpoints", "old", "-p", &own]);
    cluster.until(&mirrored, |all| all == "192.0.2.1");
    cluster.ok(&["delete", "service", "old"]);
    cluster.until(&addresses, |said| said.contains("NotFound"));
}

#[test]
fn pods_of_a_node_that_is_not_there_are_collected() {
    let cluster = with_web();
    cluster.ok(&["run", "lost", "--image=web:1", r#"--overrides={"spec":{"nodeName":"gone"}}"#]);
    cluster.until(&["get", "pod", "lost"], |said| said.contains("NotFound"));
}

#[test]
fn a_new_namespace_is_told_the_clusters_authority() {
    let cluster = Cluster::new();
    cluster.up("hollow");
    let ca = std::fs::read_to_string(cluster.data().join("pki/cluster-ca.crt")).expect("the cluster's CA");
    cluster.ok(&["create", "namespace", "new"]);
    let told = ["-n", "new", "get", "cm", "kube-root-ca.crt", "-o", r"jsonpath={.data.ca\.crt}"];
    cluster.until(&told, |said| said == ca.trim());
}

/// As if its eviction had been broken off long ago.
#[test]
fn a_pod_that_was_not_disrupted_after_all_says_so() {
    let cluster = with_web();
    let pod = cluster.ok(&["get", "pods", "-o", "jsonpath={.items[0].metadata.name}"]);
    let mark = json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
        "lastTransitionTime": "2020-01-01T00:00:00Z"});
    let patch = json!({"status": {"conditions": [mark]}}).to_string();
    cluster.ok(&["patch", "pod", pod.trim(), "--subresource=status", "-p", &patch]);
    let said = r#"jsonpath={.status.conditions[?(@.type=="DisruptionTarget")].status} {.status.phase}"#;
    cluster.until(&["get", "pod", pod.trim(), "-o", said], |said| said == "False Running");
}
