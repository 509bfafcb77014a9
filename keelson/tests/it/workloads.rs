//! Workloads beside rolling Deployments, on nodes that run nothing, and one that grows with what its containers use.

use crate::cluster::{pid, signal};
use crate::containers::{Machine, cluster_with_image};
use crate::unprivileged::Unprivileged;

const DATABASE: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 3
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: main, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

#[test]
fn pods_of_a_stateful_set_keep_their_names_and_claims() {
    let user = Unprivileged::with_nodes(2);
    user.apply(DATABASE);
    user.kubectl(&["rollout", "status", "statefulset/db", "--timeout=60s"]);
    let names = ["get", "pods", "-o", "jsonpath={.items[*].metadata.name}"];
    assert_eq!(user.kubectl(&names), "db-0 db-1 db-2");
    let claims = ["get", "pvc", "-o", "jsonpath={range .items[*]}{.metadata.name}={.status.phase} {end}"];
    let all = "data-db-0=Bound data-db-1=Bound data-db-2=Bound";
    user.until(&claims, all);
    user.kubectl(&["scale", "statefulset", "db", "--replicas=1"]);
    user.until(&names, "db-0");
    // What they wrote waits for their return.
    user.until(&claims, all);
    let volume = ["get", "pvc", "data-db-1", "-o", "jsonpath={.spec.volumeName}"];
    let before = user.kubectl(&volume);
    user.kubectl(&["scale", "statefulset", "db", "--replicas=2"]);
    user.kubectl(&["set", "image", "statefulset/db", "main=db:2"]);
    user.kubectl(&["rollout", "status", "statefulset/db", "--timeout=60s"]);
    let images = ["get", "pods", "-o", "jsonpath={.items[*].spec.containers[0].image}"];
    user.until(&images, "db:2 db:2");
    assert_eq!(user.kubectl(&volume), before);
    user.kubectl(&["rollout", "undo", "statefulset/db"]);
    user.until(&images, "db:1 db:1");
}

const ALONE: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: alone}
spec:
  replicas: 2
  strategy: {type: Recreate}
  selector: {matchLabels: {app: alone}}
  template:
    metadata: {labels: {app: alone}}
    spec: {containers: [{name: main, image: "alone:1"}]}
"#;

#[test]
fn a_deployment_recreates_its_pods_and_is_scaled_while_paused() {
    let user = Unprivileged::with_nodes(2);
    let images = ["get", "pods", "-o", "jsonpath={.items[*].spec.containers[0].image}"];
    let sizes = ["get", "replicasets", "-o", "jsonpath={.items[*].spec.replicas}"];
    let available = r#"jsonpath={.status.conditions[?(@.type=="Available")].status}"#;
    user.apply(ALONE);
    user.kubectl(&["rollout", "status", "deployment/alone", "--timeout=60s"]);
    // Hollow nodes end pods at once; these are to take their time.
    let nodes = pid(&user.data(), "agent");
    signal("-STOP", nodes);
    user.kubectl(&["set", "image", "deployment/alone", "main=alone:2"]);
    user.until(&["get", "replicasets", "-o", "jsonpath={.items[*].status.replicas}"], "0");
    user.until(&["get", "deployment", "alone", "-o", available], "False");
    user.until(&images, "alone:1 alone:1");
    assert_eq!(user.kubectl(&sizes), "0", "no new set beside an old pod");
    signal("-CONT", nodes);
    // Long before the progress deadline has it looked at again.
    user.kubectl(&["rollout", "status", "deployment/alone", "--timeout=30s"]);
    user.until(&images, "alone:2 alone:2");
    user.kubectl(&["rollout", "pause", "deployment/alone"]);
    user.kubectl(&["set", "image", "deployment/alone", "main=alone:3"]);
    user.kubectl(&["scale", "deployment", "alone", "--replicas=3"]);
    user.until(&images, "alone:2 alone:2 alone:2");
    user.kubectl(&["rollout", "resume", "deployment/alone"]);
    user.until(&images, "alone:3 alone:3 alone:3");
}

const DAEMON: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: collector}
spec:
  selector: {matchLabels: {app: collector}}
  template:
    metadata: {labels: {app: collector}}
    spec:
      nodeSelector: {disk: ssd}
      containers: [{name: main, image: "collector:1"}]
"#;

#[test]
fn a_daemon_is_on_every_node_that_fits_as_soon_as_it_does() {
    let user = Unprivileged::with_nodes(3);
    user.comes("hollow-2");
    user.apply(DAEMON);
    let places = ["get", "pods", "--sort-by=.spec.nodeName", "-o", "jsonpath={.items[*].spec.nodeName}"];
    user.kubectl(&["label", "node", "hollow-0", "hollow-2", "disk=ssd"]);
    user.until(&places, "hollow-0 hollow-2");
    user.kubectl(&["rollout", "status", "daemonset/collector", "--timeout=60s"]);
    user.until(&["get", "pods", "-o", "jsonpath={.items[*].metadata.labels.pod-template-generation}"], "1 1");
    // One that is cordoned keeps what every node has.
    user.kubectl(&["cordon", "hollow-2"]);
    user.kubectl(&["label", "node", "hollow-0", "disk-"]);
    user.kubectl(&["label", "node", "hollow-1", "disk=ssd"]);
    user.until(&places, "hollow-1 hollow-2");
}

#[test]
fn fields_are_managed_under_the_names_of_kubernetes_programs() {
    let user = Unprivileged::with_nodes(1);
    user.kubectl(&["create", "deployment", "web", "--image=web:1"]);
    user.kubectl(&["run", "waiting", "--image=web:1", r#"--overrides={"spec": {"nodeSelector": {"disk": "none"}}}"#]);
    let managers = "-o=jsonpath={.items[*].metadata.managedFields[*].manager}";
    user.until(&["get", "pods", "-l=app=web", "--show-managed-fields", managers], "kube-controller-manager kubelet");
    let of_status = r#"-o=jsonpath={.metadata.managedFields[?(@.subresource=="status")].manager}"#;
    user.until(&["get", "pod", "waiting", "--show-managed-fields", of_status], "kube-scheduler");
}

/// Pods that end by themselves; `more` are fields of the Job.
fn job(name: &str, more: &str) -> String {
    format!(
        r#"
apiVersion: batch/v1
kind: Job
metadata: {{name: {name}}}
spec:
  {more}
  template:
    metadata: {{annotations: {{hollow.keelson.io/complete-after-seconds: "0"}}}}
    spec: {{restartPolicy: Never, containers: [{{name: main, image: "work:1"}}]}}
"#
    )
}

const TICK: &str = r#"
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "@every 1s"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "work:1"}]}}}}
"#;

#[test]
fn jobs_end_and_are_made_when_they_are_due() {
    let user = Unprivileged::with_nodes(1);
    user.apply(&job("five", "completions: 5\n  parallelism: 2\n  completionMode: Indexed"));
    user.kubectl(&["wait", "--for=condition=complete", "job/five", "--timeout=60s"]);
    let status = ["get", "job", "five", "-o", "jsonpath={.status.succeeded} {.status.completedIndexes}"];
    assert_eq!(user.kubectl(&status), "5 0-4");
    let completed = ["get", "events", "--field-selector=reason=Completed", "-o", "jsonpath={.items[*].message}"];
    user.until(&completed, "Job completed");
    let said = user.kubectl(&["describe", "job", "five"]);
    assert!(said.contains("Created pod: five-0-"), "{said}");
    user.apply(&job("brief", "ttlSecondsAfterFinished: 0"));
    user.until(&["get", "jobs", "-o", "name"], "job.batch/five");
    user.apply(TICK);
    let jobs = || user.kubectl(&["get", "jobs", "-o", "name"]);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while !jobs().contains("job.batch/tick-") {
        assert!(std::time::Instant::now() < deadline, "{}", jobs());
    }
    user.kubectl(&["patch", "cronjob", "tick", "-p", r#"{"spec": {"suspend": true}}"#]);
    user.kubectl(&["delete", "cronjob", "tick"]);
    user.until(&["get", "jobs", "-o", "name"], "job.batch/five");
}

#[test]
fn a_busy_deployment_gets_more_pods() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let busy = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: keelson.local/demo:1
        command: [sh, -c, "while true; do :; done"]
        resources: {requests: {cpu: 50m}, limits: {cpu: 100m}}
"#;
    cluster.feed(&["apply", "-f", "-"], busy);
    cluster.ok(&["rollout", "status", "deployment/busy", "--timeout=30s"]);
    cluster.ok(&["autoscale", "deployment", "busy", "--min=1", "--max=2", "--cpu-percent=80"]);
    cluster.until(&["get", "deployment", "busy", "-o", "jsonpath={.spec.replicas}"], |count| count == "2");
    let said = cluster.ok(&["describe", "hpa", "busy"]);
    assert!(said.contains("SuccessfulRescale") && said.contains("cpu resource utilization"), "{said}");
}
