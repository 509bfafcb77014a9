//! The two ways that ARCHITECTURE.md draws, seen hop by hop: how a Deployment becomes a running pod that is found, and how a
//! request gets to it.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_flags};

const POLICY: &str = r#"
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Request
  verbs: [patch]
  resources: [{resources: [pods/status]}]
- level: Metadata
  verbs: [create, update, patch]
  namespaces: [default]
"#;

const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: keelson.local/demo:1
        command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -v -p 8080 -h /www"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {rules: [{host: web.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
"#;

/// The writes in the audit log. One over a version that is old changes nothing, and is made anew.
fn entries(log: &Path) -> Vec<Value> {
    let log = std::fs::read_to_string(log).expect("an audit log");
    let entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    entries.filter(|entry| entry["responseStatus"]["code"] != 409).collect()
}

/// When each was, by whom, and of what.
fn written(log: &Path) -> Vec<(String, String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let entry = |entry: Value| {
        let object = &entry["objectRef"];
        let what = format!("{}/{}", text(&object["resource"]), text(&object["subresource"]));
        (text(&entry["requestReceivedTimestamp"]), text(&entry["user"]["username"]), what)
    };
    entries(log).into_iter().map(entry).collect()
}

/// When containerd was first told to do something, by its own log.
fn told(cluster: &Cluster, what: &str, pod: &str) -> String {
    let log = std::fs::read_to_string(cluster.data().join("logs/containerd.log")).expect("a log");
    let line = log.lines().find(|line| line.contains(what) && line.contains(pod));
    let line = line.unwrap_or_else(|| panic!("containerd wasn't told {what}"));
    line.split('"').nth(1).expect("a time").to_owned()
}

/// The revision of the first event that a watch from `since` on has for which something holds.
fn heard(cluster: &Cluster, since: &str, (group, resource): (&str, &str), holds: fn(&str, &Value) -> bool) -> u64 {
    let path = format!("/{group}/v1/namespaces/default/{resource}?watch=1&timeoutSeconds=1&resourceVersion={since}");
    let events = cluster.ok(&["get", "--raw", &path]);
    let mut all = events.lines().map(|line| serde_json::from_str::<Value>(line).expect("an event"));
    let found = all.find(|event| holds(event["type"].as_str().expect("a type"), &event["object"]));
    let found = found.unwrap_or_else(|| panic!("not among {events}"));
    found["object"]["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a revision")
}

/// What each who acts was waiting to hear, in the order in which the store took it.
fn events_follow_each_other(cluster: &Cluster, since: &str) {
    let (pods, slices) = (("api", "pods"), ("apis/discovery.k8s.io", "endpointslices"));
    let revisions = [
        heard(cluster, since, ("apis/apps", "deployments"), |how, _| how == "ADDED"),
        heard(cluster, since, ("apis/apps", "replicasets"), |how, _| how == "ADDED"),
        heard(cluster, since, pods, |how, pod| how == "ADDED" && pod["spec"]["nodeName"].is_null()),
        heard(cluster, since, pods, |how, pod| how == "MODIFIED" && pod["spec"]["nodeName"].is_string()),
        heard(cluster, since, pods, |_, pod| pod["status"]["podIP"].is_string()),
        heard(cluster, since, pods, |_, pod| pod["status"]["containerStatuses"][0]["ready"] == true),
        heard(cluster, since, slices, |_, slice| slice["endpoints"][0]["conditions"]["ready"] == true),
    ];
    assert!(revisions.is_sorted_by(|one, next| one < next), "{revisions:?}");
}

#[test]
fn each_hop_of_the_drawn_ways_is_seen() {
    let _machine = Machine::take();
    let dir = tempfile::tempdir().expect("a folder");
    let policy = dir.path().join("policy.yaml");
    std::fs::write(&policy, POLICY).expect("written");
    let log = dir.path().join("audit.log");
    let flags = [
        format!("--server-arg=audit-policy-file={}", policy.display()),
        format!("--server-arg=audit-log-path={}", log.display()),
    ];
    let cluster = cluster_with_flags(&flags.each_ref().map(String::as_str));
    let since = cluster.ok(&["create", "configmap", "before", "-o", "jsonpath={.metadata.resourceVersion}"]);
    cluster.feed(&["apply", "-f", "-"], WEB);
    cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let pod = cluster.ok(&["get", "pods", "-lapp=web", "-o", "jsonpath={.items[0].metadata.name}"]);
    let ip = cluster.ok(&["get", "pod", &pod, "-o", "jsonpath={.status.podIP}"]);
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"]);
    let ready = "jsonpath={.items[0].endpoints[0].conditions.ready}";
    let slices = ["get", "endpointslices", "-lkubernetes.io/service-name=web", "-o", ready];
    cluster.until(&slices, |ready| ready == "true");

    // The way of a pod.
    let written = written(&log);
    let at = |by: &str, what: &[&str]| {
        let found = written.iter().find(|(_, user, written)| user.starts_with(by) && what.contains(&written.as_str()));
        found.unwrap_or_else(|| panic!("{by} wrote no {what:?}: {written:#?}")).0.clone()
    };
    let controllers = "system:kube-controller-manager";
    let started = told(&cluster, "StartContainer for", "");
    let told_then = |(at, user, what): &&(String, String, String)| {
        user.starts_with("system:node:") && what == "pods/status" && *at > started
    };
    let found = |(_, user, what): &&(String, String, String)| user == controllers && what == "endpointslices/";
    let hops = [
        at("kubernetes-admin", &["deployments/"]),
        at(controllers, &["replicasets/"]),
        at(controllers, &["pods/"]),
        at("system:kube-scheduler", &["pods/binding", "bindings/"]),
        told(&cluster, "RunPodSandbox for", &pod),
        told(&cluster, "CreateContainer within", "Name:main"),
        started.clone(),
        written.iter().find(told_then).expect("the node told how it runs").0.clone(),
        written.iter().rfind(found).expect("its address was listed").0.clone(),
    ];
    let mut sorted = hops.clone();
    sorted.sort();
    assert_eq!(hops, sorted, "one after the other");
    events_follow_each_other(&cluster, &since);

    // The way of a request: by the Ingress to the pod, and by the Service's address, which the kernel translates.
    let ask = |url: &str, host: &str| {
        let output = Command::new("curl").args(["-s", "--max-time", "5", "-H", host, url]).output().expect("curl");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    // Each hears of the endpoint in its own time; requests before that don't get to the pod.
    cluster.until(&slices, |_| ask(&format!("http://{node}/"), "Host: web.example") == pod);
    let service = cluster.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]);
    cluster.until(&slices, |_| ask(&format!("http://{service}/"), "Host: web") == pod);
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let rules = Command::new("nft").args(["list", "ruleset"]).env("PATH", path).output().expect("nft");
    let rules = String::from_utf8_lossy(&rules.stdout).into_owned();
    assert!(rules.contains(&service) && rules.contains(&ip), "{rules}");
    let seen = cluster.ok(&["logs", &pod]);
    assert_eq!(seen.matches("response:200").count(), 2, "{seen}");

    // The node wrote a status only where it had something new to say.
    let statuses: Vec<Value> = entries(&log).iter().map(|entry| entry["requestObject"]["status"].clone()).collect();
    let statuses: Vec<&Value> = statuses.iter().filter(|status| !status.is_null()).collect();
    assert!(statuses.len() > 1 && statuses.windows(2).all(|two| two[0] != two[1]), "{statuses:#?}");
}
