//! Nodes that run nothing, as somebody without root uses them.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::cluster::{Running, signal, text};
use crate::ports::free_port;
use crate::unprivileged::Unprivileged;

#[test]
fn without_root_nodes_are_hollow_and_it_says_so() {
    let user = Unprivileged::new();
    let refused = text(&user.keelson(&["up", "--runtime", "containerd"]));
    assert!(refused.contains("--runtime containerd can't work here: containers need root"), "{refused}");
    let port = free_port().to_string();
    let shown = user.keelson(&["up", "--port", &port, "--detach", "--nodes", "1"]);
    let said = text(&shown);
    assert!(shown.status.success(), "{said}");
    assert!(said.contains("runtime: hollow") && said.contains("because containers need root"), "{said}");
    user.kubectl(&["create", "deployment", "web", "--image=web:1", "--replicas=4"]);
    user.kubectl(&["wait", "--for=condition=Available", "deployment/web", "--timeout=30s"]);
    let pods =
        user.kubectl(&["get", "pods", "-o", "jsonpath={range .items[*]}{.status.phase} {.status.podIP}{'\\n'}{end}"]);
    let mut addresses: Vec<&str> = pods.lines().filter_map(|line| line.strip_prefix("Running ")).collect();
    addresses.sort_unstable();
    addresses.dedup();
    assert_eq!(addresses.len(), 4, "{pods}");
    user.kubectl(&["delete", "deployment", "web", "--cascade=foreground", "--timeout=30s"]);
    assert!(user.kubectl(&["get", "pods"]).contains("No resources found"));
    assert!(user.keelson(&["down", "--purge"]).status.success());
}

#[test]
fn many_hollow_nodes_share_the_pods() {
    let user = Unprivileged::with_nodes(20);
    // A node that somebody deletes comes back while its agent lives.
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    user.kubectl(&["delete", "node", "hollow-3"]);
    user.comes("hollow-3");
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    user.kubectl(&["create", "deployment", "web", "--image=web:1", "--replicas=40"]);
    user.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let nodes = user.kubectl(&["get", "pods", "-o", "jsonpath={range .items[*]}{.spec.nodeName}{'\\n'}{end}"]);
    let mut counts = std::collections::BTreeMap::<&str, usize>::new();
    nodes.lines().for_each(|node| *counts.entry(node).or_default() += 1);
    // LeastAllocated and the default spread leave no node with more than three.
    assert_eq!(counts.values().sum::<usize>(), 40, "{counts:?}");
    assert!(counts.len() >= 18 && counts.values().all(|n| *n <= 3), "{counts:?}");
}

#[test]
fn ten_thousand_hollow_pods_take_one_process_little_memory() {
    let user = Unprivileged::with_nodes(100);
    user.kubectl(&["create", "deployment", "many", "--image=web:1", "--replicas=10000"]);
    user.kubectl(&["rollout", "status", "deployment/many", "--timeout=600s"]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", crate::cluster::pid(&user.data(), "agent")));
    let status = status.expect("it runs");
    let most =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok());
    println!("hollow nodes with 10,000 pods have had {most:?} KiB at the most");
    assert!(most.is_some_and(|kibibytes| kibibytes << 10 <= 200_000_000));
}

#[test]
fn a_drained_node_takes_no_more_than_a_service_can_spare() {
    let user = Unprivileged::with_nodes(3);
    user.comes("hollow-2");
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    user.kubectl(&["create", "deployment", "web", "--image=web:1", "--replicas=6"]);
    user.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    // Not by `create`: the oldest kubectl knows another version of it.
    user.apply(
        "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: web}\n\
         spec: {minAvailable: 100%, selector: {matchLabels: {app: web}}}\n",
    );
    user.until(&["get", "pdb", "web", "-o", "jsonpath={.status.currentHealthy}"], "6");
    let drain = |limit: &str| {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(["drain", "hollow-0", limit]).env("KUBECONFIG", user.data().join("kubeconfig"));
        kubectl.output().expect("kubectl")
    };
    let refused = drain("--timeout=1s");
    assert!(
        !refused.status.success() && text(&refused).contains("violate the pod's disruption budget"),
        "{}",
        text(&refused)
    );
    user.kubectl(&["patch", "pdb", "web", "--type=merge", "-p", r#"{"spec":{"minAvailable":"80%"}}"#]);
    let drained = drain("--timeout=60s");
    assert!(drained.status.success(), "{}", text(&drained));
    user.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let nodes = user.kubectl(&["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"]);
    assert!(nodes.split(' ').count() == 6 && !nodes.contains("hollow-0"), "{nodes}");
}

/// As people give others access: they ask, somebody approves, and the certificate says who they are.
#[test]
fn who_asks_for_a_certificate_gets_one_when_it_is_approved() {
    let user = Unprivileged::with_nodes(1);
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut wanted = rcgen::CertificateParams::default();
    wanted.distinguished_name.push(rcgen::DnType::CommonName, "jane");
    wanted.distinguished_name.push(rcgen::DnType::OrganizationName, "dev");
    let asked = wanted.serialize_request(&key).and_then(|request| request.pem()).expect("a request");
    let (place, read) = (|name: &str| user.dir.path().join(name).display().to_string(), std::fs::read_to_string);
    std::fs::write(place("request.pem"), asked).expect("a file");
    std::fs::write(place("jane.key"), key.serialize_pem()).expect("a file");
    let encoded = Command::new("base64").args(["-w0", &place("request.pem")]).output().expect("base64");
    let request = format!(
        "apiVersion: certificates.k8s.io/v1\nkind: CertificateSigningRequest\nmetadata: {{name: jane}}\nspec: {{signerName: \
         kubernetes.io/kube-apiserver-client, usages: [client auth], request: {}}}\n",
        text(&encoded)
    );
    std::fs::write(place("jane.yaml"), request).expect("a file");
    user.kubectl(&["apply", "-f", &place("jane.yaml")]);
    assert!(user.kubectl(&["get", "csr", "jane"]).contains("Pending"));
    user.kubectl(&["certificate", "approve", "jane"]);
    let certificate = user.until_some(&["get", "csr", "jane", "-o", "jsonpath={.status.certificate}"]);
    std::fs::write(place("jane.b64"), certificate).expect("a file");
    let decoded = Command::new("base64").args(["-d", &place("jane.b64")]).output().expect("base64");
    std::fs::write(place("jane.crt"), text(&decoded)).expect("a file");
    assert!(read(place("jane.crt")).expect("a file").starts_with("-----BEGIN CERTIFICATE-----"));
    let server = user.kubectl(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let mut curl = Command::new("curl");
    curl.args(["-sk", "--cert", &place("jane.crt"), "--key", &place("jane.key"), &format!("{server}/api/v1/nodes")]);
    let said = text(&curl.output().expect("curl"));
    assert!(said.contains(r#"User \"jane\" cannot list resource \"nodes\""#), "{said}");
}

#[test]
fn a_node_gets_no_certificate_to_pass_for_the_api_by_saying_that_it_is_there() {
    let user = Unprivileged::with_nodes(1);
    let found = |kind, path| user.kubectl(&["get", kind, "kubernetes", "-o", &format!("jsonpath={{{path}}}")]);
    let (service, server) = (found("service", ".spec.clusterIP"), found("endpointslice", ".endpoints[0].addresses[0]"));
    let hosts = [service.trim(), server.trim(), "kubernetes.default.svc", "192.0.2.99"];
    let addresses = hosts.map(|host| json!({"type": "InternalIP", "address": host}));
    let mut items = vec![
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "rogue"}, "status": {"addresses": addresses}}),
    ];
    for (number, host) in hosts.into_iter().enumerate() {
        let mut wanted = rcgen::CertificateParams::new([host.to_owned()]).expect("a host");
        wanted.distinguished_name.push(rcgen::DnType::CommonName, "system:node:rogue");
        wanted.distinguished_name.push(rcgen::DnType::OrganizationName, "system:nodes");
        let asked =
            wanted.serialize_request(&rcgen::KeyPair::generate().expect("a key")).and_then(|request| request.pem());
        let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "usages": ["digital signature", "server auth"],
            "request": STANDARD.encode(asked.expect("a request"))});
        items.push(json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": format!("r{number}")}, "spec": spec}));
    }
    let file = user.dir.path().join("rogue.json").display().to_string();
    std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).expect("a file");
    user.kubectl(&["create", "-f", &file, "--validate=false", "--as=system:node:rogue", "--as-group=system:nodes"]);
    // The others were asked for before it.
    user.until_some(&["get", "csr", "r3", "-o", "jsonpath={.status.certificate}"]);
    assert_eq!(user.kubectl(&["get", "csr", "r0", "r1", "r2"]).matches("Pending").count(), 3);
}

/// A pod that takes all CPUs of a node. Without a priority class it is as important as any.
fn greedy(name: &str, class: &str, cpu: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  priorityClassName: \"{class}\"\n  containers:\n  \
         - {{name: main, image: \"web:1\", resources: {{requests: {{cpu: \"{cpu}\"}}}}}}\n"
    )
}

#[test]
fn the_more_important_have_room() {
    let user = Unprivileged::with_nodes(1);
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    let cpu = user.kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].status.allocatable.cpu}"]);
    for (name, priority) in [("low", "--value=1"), ("high", "--value=1000")] {
        user.kubectl(&["create", "priorityclass", name, priority]);
        let file = user.dir.path().join(name);
        std::fs::write(&file, greedy(name, name, &cpu)).expect("a file");
        user.kubectl(&["apply", "-f", &file.display().to_string()]);
        user.kubectl(&["wait", "--for=condition=Ready", &format!("pod/{name}"), "--timeout=60s"]);
    }
    assert_eq!(user.kubectl(&["get", "pods", "-o", "name"]), "pod/high\n");
    let events =
        user.kubectl(&["get", "events", "--field-selector=reason=Preempted", "-o", "jsonpath={.items[*].message}"]);
    assert!(events.starts_with("Preempted by pod ") && events.ends_with(" on node hollow-0"), "{events}");
}

/// A group of pods that get nodes together, and as many of them, each of which needs a node for itself.
fn gang(name: &str, pods: usize, cpu: &str) -> String {
    let group = format!(
        "apiVersion: scheduling.k8s.io/v1alpha2\nkind: PodGroup\nmetadata: {{name: {name}}}\n\
         spec: {{schedulingPolicy: {{gang: {{minCount: {pods}}}}}}}\n"
    );
    let pod = |number: usize| {
        let pod = greedy(&format!("{name}-{number}"), "", cpu);
        format!("---\n{pod}  schedulingGroup: {{podGroupName: {name}}}\n")
    };
    group + &(0..pods).map(pod).collect::<String>()
}

#[test]
fn a_gang_has_all_its_nodes_or_none() {
    let user = Unprivileged::with_nodes(2);
    user.comes("hollow-1");
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    let cpu = user.kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].status.allocatable.cpu}"]);
    let file = user.dir.path().join("gang");
    let path = file.display().to_string();
    std::fs::write(&file, gang("three", 3, &cpu)).expect("a file");
    user.kubectl(&["apply", "-f", &path]);
    user.kubectl(&["wait", "--for=condition=PodGroupScheduled=false", "podgroup/three", "--timeout=30s"]);
    user.kubectl(&["wait", "--for=condition=PodScheduled=false", "pods", "--all", "--timeout=30s"]);
    assert_eq!(user.kubectl(&["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"]), "");
    user.kubectl(&["delete", "-f", &path]);
    std::fs::write(&file, gang("two", 2, &cpu)).expect("a file");
    user.kubectl(&["apply", "-f", &path]);
    user.kubectl(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=30s"]);
    user.kubectl(&["wait", "--for=condition=PodGroupScheduled", "podgroup/two", "--timeout=30s"]);
    // A group stays for as long as its pods do.
    user.kubectl(&["delete", "podgroup/two", "--wait=false"]);
    user.kubectl(&["delete", "pod/two-0"]);
    user.kubectl(&["get", "podgroup/two"]);
    user.kubectl(&["delete", "pods,podgroups", "--all", "--timeout=30s"]);
}

/// A volume that one node reaches, a claim that may have it, and a pod that needs the claim.
const WITH_VOLUME: &str = r#"
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: disks
  local: {path: /data}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [hollow-1]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: disks, accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers: [{name: main, image: "web:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"#;

#[test]
fn a_pod_goes_where_its_volume_is_once_that_is_bound() {
    let user = Unprivileged::with_nodes(3);
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    let file = user.dir.path().join("with-volume");
    std::fs::write(&file, WITH_VOLUME).expect("a file");
    user.kubectl(&["apply", "-f", &file.display().to_string()]);
    user.kubectl(&["wait", "--for=condition=Ready", "pod/web", "--timeout=30s"]);
    assert_eq!(user.kubectl(&["get", "pod", "web", "-o", "jsonpath={.spec.nodeName}"]), "hollow-1");
    let phases = ["get", "pv/disk", "pvc/data", "-o", "jsonpath={.items[*].status.phase}"];
    user.until(&phases, "Bound Bound");
    // As when they are replaced by their manifests.
    for (object, finalizer) in
        [("pv/disk", "kubernetes.io/pv-protection"), ("pvc/data", "kubernetes.io/pvc-protection")]
    {
        user.kubectl(&["patch", object, "--type=merge", "-p", r#"{"metadata": {"finalizers": null}}"#]);
        user.until(&["get", object, "-o", "jsonpath={.metadata.finalizers[*]}"], finalizer);
    }
    // Nobody's any more, and kept.
    user.kubectl(&["delete", "pod/web", "pvc/data", "--wait=false"]);
    user.until(&["get", "pv/disk", "-o", "jsonpath={.status.phase}"], "Released");
}

/// Two ways to ask for a volume that isn't there yet: a claim without a class, and one that is the pod's own.
const WITH_CLAIMS: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: "web:1", volumeMounts: [{name: data, mountPath: /data}, {name: own, mountPath: /own}]}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - name: own
    ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
"#;

#[test]
fn volumes_are_made_where_their_pod_goes_and_go_with_their_claims() {
    let user = Unprivileged::with_nodes(3);
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    let file = user.dir.path().join("with-claims");
    std::fs::write(&file, WITH_CLAIMS).expect("a file");
    user.kubectl(&["apply", "-f", &file.display().to_string()]);
    user.kubectl(&["wait", "--for=condition=Ready", "pod/web", "--timeout=30s"]);
    user.until(&["get", "pvc", "-o", "jsonpath={.items[*].status.phase}"], "Bound Bound");
    let node = user.kubectl(&["get", "pod", "web", "-o", "jsonpath={.spec.nodeName}"]);
    let places = "jsonpath={.items[*].spec.nodeAffinity.required.nodeSelectorTerms[*].matchExpressions[*].values[*]}";
    assert_eq!(user.kubectl(&["get", "pv", "-o", places]), format!("{node} {node}"));
    user.kubectl(&["delete", "pod", "web"]);
    user.until(&["get", "pvc", "-o", "name"], "persistentvolumeclaim/data");
    user.kubectl(&["delete", "pvc", "data"]);
    user.until(&["get", "pv", "-o", "name"], "");
}

#[test]
fn it_says_why_a_pod_is_where_it_is_and_where_others_would_go() {
    let user = Unprivileged::with_nodes(3);
    user.kubectl(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=30s"]);
    let (kubeconfig, pods) = (user.data().join("kubeconfig"), user.dir.path().join("pods"));
    let ask = |arguments: &[&str]| {
        let mut keelson = Command::new(env!("CARGO_BIN_EXE_keelson"));
        let answer = keelson.args(arguments).arg("--kubeconfig").arg(&kubeconfig).output().expect("keelson");
        assert!(answer.status.success(), "{arguments:?}: {}", text(&answer));
        text(&answer)
    };
    user.kubectl(&["run", "web", "--image=web:1"]);
    user.kubectl(&["wait", "--for=condition=Ready", "pod/web", "--timeout=30s"]);
    let web = ask(&["explain", "pod", "default/web"]);
    assert!(web.starts_with("default/web is on hollow-") && web.contains("it fits 3 of 3 nodes."), "{web}");
    std::fs::write(&pods, greedy("large", "", "5000")).expect("a file");
    user.kubectl(&["apply", "-f", &pods.display().to_string()]);
    let large = ask(&["explain", "pod", "large"]);
    assert!(large.contains("default/large fits none of 3 nodes. It would fit hollow-"), "{large}");
    // With settings of its own the command lists the cluster, and says what the running scheduler said.
    std::fs::write(&pods, "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration}")
        .expect("a file");
    assert_eq!(ask(&["explain", "pod", "large", "--config", &pods.display().to_string()]), large);
    let more = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: more}\nspec: {replicas: 7, template: {spec: \
                {containers: [{name: main, image: a, resources: {requests: {cpu: 10m}}}]}}}\n";
    std::fs::write(&pods, more).expect("a file");
    let plot = user.dir.path().join("fill.svg").display().to_string();
    let would = ask(&["simulate", "-f", &pods.display().to_string(), "--svg", &plot]);
    assert!(would.starts_with("7 of 7 pods would have a node, on "), "{would}");
    assert!(std::fs::read_to_string(&plot).expect("a plot").contains("memory before"));
    assert_eq!(user.kubectl(&["get", "deployments", "-o", "name"]), "");
}

/// How long that takes depends on the machine, and is printed.
#[test]
fn five_thousand_nodes_are_explained_and_simulated() {
    let cluster = crate::cluster::Cluster::new();
    cluster.up("none");
    let (kubeconfig, pods) = (cluster.data().join("kubeconfig").display().to_string(), cluster.dir.path().join("pods"));
    let ask = |arguments: &[&str]| {
        let begun = std::time::Instant::now();
        let answer = cluster.keelson_plain(&[arguments, &["--kubeconfig", &kubeconfig]].concat());
        println!("{}: {:?}", arguments[0], begun.elapsed());
        assert!(answer.status.success(), "{arguments:?}: {}", text(&answer));
        text(&answer)
    };
    ask(&["bench", "schedule", "--workload=SchedulingBasic", "--pods=10", "--keep"]);
    let why = ask(&["explain", "pod", "measured-plain-5", "--all"]);
    assert_eq!(why.lines().filter(|line| line.starts_with("bench-")).count(), 5000);
    assert!(!why.contains("listing the cluster"), "the running scheduler answers");
    let stranger = cluster.kubectl(&["--as=stranger", "create", "--raw=/scheduler/questions", "-f", "/dev/null"]);
    assert!(text(&stranger).contains("Forbidden"), "{}", text(&stranger));
    // Nobody speaks for these nodes: on a slow machine they are tainted by now.
    let more = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: more}\nspec: {replicas: 100, template: {spec: \
                {tolerations: [{operator: Exists}], containers: [{name: main, image: a, resources: {requests: {cpu: '3'}}}]}}}\n";
    std::fs::write(&pods, more).expect("a file");
    let would = ask(&["simulate", "-f", &pods.display().to_string()]);
    assert!(would.starts_with("100 of 100 pods would have a node, on 100 of 5000 nodes"), "{would}");
}

#[test]
fn another_scheduler_has_its_own_pods() {
    let user = Unprivileged::with_nodes(1);
    user.kubectl(&["run", "web", "--image=web:1", "--overrides", r#"{"spec":{"schedulerName":"mine"}}"#]);
    let port = free_port();
    let mut scheduler = Command::new(env!("CARGO_BIN_EXE_keelson"));
    scheduler.arg("scheduler").arg("--kubeconfig").arg(user.data().join("kubeconfig"));
    scheduler.args([
        "--scheduler-name=mine",
        "--leader-elect-resource-name=mine",
        &format!("--metrics-address=127.0.0.1:{port}"),
    ]);
    let mut scheduler = Running(scheduler.spawn().expect("a scheduler"));
    user.kubectl(&["wait", "--for=condition=Ready", "pod/web", "--timeout=30s"]);
    let holder = ["-n", "kube-system", "get", "lease", "mine", "-o", "jsonpath={.spec.holderIdentity}"];
    assert_ne!(user.kubectl(&holder), "");
    let metrics =
        Command::new("curl").args(["-s", &format!("http://127.0.0.1:{port}/metrics")]).output().expect("curl");
    let counted = "scheduler_schedule_attempts_total{profile=\"mine\",result=\"scheduled\"} 1";
    assert!(text(&metrics).contains(counted), "{}", text(&metrics));
    assert!(text(&metrics).contains("scheduler_pod_scheduling_sli_duration_seconds_count"), "{}", text(&metrics));
    // Who ends in order leaves the lease to the next.
    signal("-TERM", scheduler.0.id().into());
    assert!(scheduler.0.wait().expect("its end").success());
    assert_eq!(user.kubectl(&holder), "");
}

/// There are as many pods as there is room for: one that was lost, or counted twice, or a node that got one too many, shows.
#[test]
fn nodes_are_filled_exactly_while_two_schedulers_and_the_stores_leader_are_killed() {
    let cluster = crate::cluster::Cluster::new();
    cluster.up("none");
    let start = |arguments: &str| {
        let mut keelson = Command::new(env!("CARGO_BIN_EXE_keelson"));
        keelson.args(arguments.split(' ')).args(["--scheduler-name=mine", "--kubeconfig"]);
        Running(keelson.arg(cluster.data().join("kubeconfig")).spawn().expect("keelson"))
    };
    let scheduler = || start("scheduler --leader-elect=false --metrics-address=127.0.0.1:0");
    let mut schedulers = [scheduler(), scheduler()];
    let mut load =
        start("bench schedule --workload=SchedulingBasic --nodes=10 --pods=398 --rate=100 --seconds=90 --keep");
    let nodes = ["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"];
    for turn in 1..=6 {
        cluster.until(&nodes, |nodes| nodes.split_whitespace().count() >= 50 * turn);
        schedulers[turn % 2] = scheduler();
        if turn == 2 {
            crate::cluster::kill(cluster.pid(&cluster.leader()));
        }
    }
    assert!(load.0.wait().expect("its end").success(), "all pods have nodes");
    let nodes = cluster.ok(&nodes);
    let loads: Vec<usize> = (0..10).map(|number| nodes.matches(&format!("bench-{number:06}")).count()).collect();
    assert_eq!(loads, [40; 10]);
}

#[test]
fn a_load_of_pods_says_how_fast_they_had_nodes_and_leaves_nothing() {
    let user = Unprivileged::with_nodes(1);
    let load = |workload: &str, more: &[&str]| {
        let mut bench = Command::new(env!("CARGO_BIN_EXE_keelson"));
        bench.args(["bench", "schedule", "--nodes=10", "--workload", workload]).args(more);
        let shown = bench.arg("--kubeconfig").arg(user.data().join("kubeconfig")).output().expect("a load");
        (shown.status.success(), text(&shown))
    };
    for workload in ["MixedSchedulingBasePod", "PreemptionAsync"] {
        let (is_done, said) = load(workload, &["--pods=8"]);
        let last = said.lines().last().unwrap_or_default();
        assert!(is_done && last.starts_with(&format!("{workload}, 10 nodes: 8 pods in ")), "{said}");
    }
    // Eleven nodes have room for no more than eleven that keep away from each other.
    let (is_done, said) = load("PodAntiAffinity", &["--pods=11", "--seconds=8"]);
    assert!(!is_done && said.contains(" of 11 pods have no node"), "{said}");
    assert_eq!(user.kubectl(&["get", "nodes,pods", "-o", "name"]), "node/hollow-0\n");
}

#[test]
fn load_is_put_on_the_api_whatever_the_last_run_has_left() {
    let cluster = crate::cluster::Cluster::new();
    cluster.up("none");
    let kubeconfig = format!("--kubeconfig={}", cluster.data().join("kubeconfig").display());
    let load = ["bench", "api", "create", "--clients=2", "--total=20", &kubeconfig];
    for more in [&["--custom", "--keep"][..], &["--custom"], &["--custom"], &["--keep"], &[]] {
        let output = cluster.keelson_plain(&[&load[..], more].concat());
        assert!(output.status.success(), "{more:?}: {}", text(&output));
    }
    for (more, left) in [(&["--keep"][..], 20), (&[], 0)] {
        let output = cluster.keelson_plain(&[&["bench", "api", "define"], &load[3..], more].concat());
        assert!(output.status.success(), "{more:?}: {}", text(&output));
        cluster.until(&["get", "crd", "-o", "name"], |all| all.matches("/things").count() == left);
    }
}
