//! Kubernetes' own controllers and scheduler over our API: the most demanding programs that there are of client-go's.
//!
//! `KEELSON_KUBERNETES` names the folder that has them; `cargo xtask test` fetches it.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::cluster::{Cluster, Running};

const OBJECTS: &str = "tests/upstream/objects.yaml";

/// What is asked for in the namespace, and what it comes to.
const OUTCOMES: [(&str, &str, &str); 10] = [
    // Three were asked for, and the autoscaler wants four.
    ("deployment/d", "{.status.availableReplicas}", "4"),
    ("daemonset/ds", "{.status.numberAvailable}", "3"),
    ("statefulset/s", "{.status.readyReplicas}", "2"),
    ("rc/rc", "{.status.readyReplicas}", "1"),
    ("pvc", "{.items[*].status.phase}", "Bound Bound"),
    ("pdb/b", "{.status.disruptionsAllowed}", "1"),
    ("resourceclaims", "{.items[*].status.allocation.devices.results[*].device}", "d"),
    ("endpointslices -l kubernetes.io/service-name=m", "{.items[*].endpoints[*].addresses[*]}", "192.0.2.1"),
    ("quota/q", "{.status.used.services}", "3"),
    (
        "validatingadmissionpolicy/v",
        "{.status.typeChecking.expressionWarnings[*].fieldRef}",
        "spec.validations[0].expression",
    ),
];

/// One of Kubernetes' own.
pub(crate) fn program(name: &str) -> PathBuf {
    let folder =
        std::env::var_os("KEELSON_KUBERNETES").expect("KEELSON_KUBERNETES names a folder of Kubernetes' programs");
    PathBuf::from(folder).join(name)
}

fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Running {
    let log = File::create(cluster.data().join(format!("logs/{name}.log"))).expect("a log");
    let mut command = Command::new(program(name));
    command.current_dir(cluster.data()).args(["--kubeconfig=kubeconfig", "--secure-port=0"]).args(flags);
    Running(command.stderr(log).spawn().expect(name))
}

/// How often what keeps pods was written, and their revisions.
fn writes(cluster: &Cluster) -> Vec<String> {
    let kinds = ["deployments", "replicasets", "daemonsets", "statefulsets", "controllerrevisions", "endpointslices"];
    let verbs = ["POST", "PUT", "PATCH", "APPLY", "DELETE"];
    let is_write =
        |line: &&str| line.starts_with("apiserver_request_total") && verbs.iter().any(|verb| line.contains(verb));
    let metrics = cluster.ok(&["get", "--raw", "/metrics"]);
    let lines = metrics.lines().filter(is_write).filter(|line| kinds.iter().any(|kind| line.contains(kind)));
    let mut lines: Vec<String> = lines.map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{metrics}");
    lines.sort();
    lines
}

/// kube-controller-manager makes them in a form of its own.
fn tokens_in_secrets_prove_their_account(cluster: &Cluster) {
    let secret = |path: &str| cluster.ok(&["-n=t", "get", "secret", "token", &format!("-o=jsonpath={path}")]);
    cluster.until(&["-n=t", "get", "secret", "token", "-o=jsonpath={.data.token}"], |token| !token.is_empty());
    let token = cluster.ok(&["-n=t", "get", "secret", "token", "-o=go-template={{base64decode .data.token}}"]);
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
    let file = cluster.data().join("review.json");
    std::fs::write(&file, review.to_string()).expect("a file");
    let proved = || cluster.ok(&["create", "-f", &file.to_string_lossy(), "-o=jsonpath={.status.user.username}"]);
    assert_eq!(secret("{.metadata.labels}"), "");
    assert_eq!(proved(), "system:serviceaccount:t:default");
    assert!(secret("{.metadata.labels}").contains("kubernetes.io/legacy-token-last-used"));
    cluster.ok(&["-n=t", "patch", "serviceaccount", "default", r#"-p={"secrets": [{"name": "token"}]}"#]);
    let server = cluster.ok(&["config", "view", "-o=jsonpath={.clusters[0].cluster.server}"]);
    let mut curl = Command::new("curl");
    curl.args(["-ksi", "--oauth2-bearer", &token, &format!("{server}/api")]);
    let answer = crate::cluster::text(&curl.output().expect("curl runs"));
    assert!(answer.contains("instead of auto-generated secret-based tokens"), "{answer}");
    cluster.ok(&["-n=t", "label", "secret", "token", "kubernetes.io/legacy-token-invalid-since=2026-01-01"]);
    assert_eq!(proved(), "");
}

#[test]
fn kubernetes_own_controllers_do_their_work_and_come_to_rest() {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &["--nodes=3", "--server-arg=api-only"]);
    let own = cluster.ok(&["get", "--raw=/flagz"]);
    for flag in ["api-only=true", "max-requests-inflight=400", "max-mutating-requests-inflight=200"] {
        assert!(own.lines().any(|line| line == flag), "{own}");
    }
    assert!(cluster.ok(&["get", "--raw=/statusz"]).contains("Emulation version: 1.36"));
    let flags = [
        "--kube-api-qps=200",
        // Each by its own role, which must be there under the name that it knows.
        "--use-service-account-credentials",
        "--root-ca-file=pki/cluster-ca.crt",
        "--service-account-private-key-file=pki/service-accounts.key",
    ];
    let _running = (start(&cluster, "kube-controller-manager", &flags), start(&cluster, "kube-scheduler", &[]));
    cluster.ok(&["create", "namespace", "t"]);
    cluster.until(&["-n", "t", "get", "serviceaccounts", "-o", "name"], |shown| shown == "serviceaccount/default");
    cluster.ok(&["apply", "-f", OBJECTS]);
    for (what, path, wanted) in OUTCOMES {
        let asked = format!("-n t get {what} -o jsonpath={path}");
        cluster.until(&asked.split(' ').collect::<Vec<_>>(), |shown| shown == wanted);
    }

    tokens_in_secrets_prove_their_account(&cluster);

    // A controller that doesn't know again what it wrote writes for ever.
    let is_at_rest = (0..10).any(|_| {
        let before = writes(&cluster);
        std::thread::sleep(Duration::from_secs(3));
        !before.is_empty() && before == writes(&cluster)
    });
    assert!(is_at_rest, "{:#?}", writes(&cluster));
    assert_eq!(cluster.ok(&["-n", "t", "get", "controllerrevisions", "-o", "name"]).lines().count(), 2);

    cluster.ok(&["delete", "namespace", "t", "--timeout=120s"]);
}
