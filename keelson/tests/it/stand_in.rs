//! The binary under the names `etcd` and `kube-apiserver`, started by the command lines that are written for these.

use std::fs::File;
use std::process::Command;

use crate::cluster::{Cluster, Running, text};
use crate::ports::free_port;
use crate::upstream::program;

const TOKEN: &str = "abcdef.0123456789abcdef";

/// A cluster's folder with nothing in it but the binary under both names.
fn prepared() -> Cluster {
    let cluster = Cluster::new();
    std::fs::create_dir_all(cluster.data().join("logs")).expect("a folder");
    for name in ["etcd", "kube-apiserver"] {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_keelson"), cluster.data().join(name)).expect("a link");
    }
    cluster
}

/// A command line in that folder; a program that isn't there is Kubernetes' own.
fn command(cluster: &Cluster, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let name = words.next().expect("a program");
    let own = cluster.data().join(name);
    let mut command = Command::new(if own.exists() { own } else { program(name) });
    command.args(words).current_dir(cluster.data());
    command
}

fn start(cluster: &Cluster, line: &str) -> Running {
    let name = line.split_whitespace().next().expect("a program");
    let log = File::create(cluster.data().join(format!("logs/{name}.log"))).expect("a log");
    Running(command(cluster, line).stderr(log).spawn().expect(name))
}

fn must(mut command: Command) -> String {
    let output = command.output().expect("a program");
    assert!(output.status.success(), "{command:?}: {}", text(&output));
    text(&output)
}

/// A line of `kube-apiserver --help` as a flag that says what holds there anyway, if the line tells that.
fn with_its_default(line: &str) -> Option<String> {
    let (flag, told) = line.trim_start().trim_start_matches("-v, ").strip_prefix("--")?.split_once("  ")?;
    let default = told.rsplit_once("(default ").and_then(|(_, default)| default.strip_suffix(')'));
    let default = default.map(|default| default.trim_matches(['"', '[', ']'])).filter(|default| !default.is_empty());
    Some(match (flag.split_once(' '), default) {
        (None, default) => format!("--{flag}={}", default.unwrap_or("false")),
        (Some((name, _)), Some(default)) => format!("--{name}={default}"),
        (Some((name, _)), None) => format!("--{name}"),
    })
}

#[test]
fn no_flag_of_kube_apiserver_is_unexpected_and_none_of_its_defaults_refused() {
    let cluster = prepared();
    let mut theirs = Command::new(program("kube-apiserver"));
    theirs.arg("--help");
    let flags: Vec<String> = must(theirs).lines().filter_map(with_its_default).collect();
    assert!(flags.len() > 160, "{flags:?}");
    for flag in flags {
        // None of them starts it: it has no store.
        let said = text(&command(&cluster, &format!("kube-apiserver {flag}")).output().expect("keelson"));
        let is_taken = said.contains("required arguments were not provided");
        assert!(if flag.contains('=') { is_taken } else { !said.contains("unexpected argument") }, "{flag}: {said}");
    }
    let refused = command(&cluster, "kube-apiserver --goaway-chance 0.01").output().expect("keelson");
    assert!(text(&refused).contains("--goaway-chance=0.01: the server doesn't have this: no client is sent"));
}

/// Source: controller-runtime `pkg/internal/testing/controlplane`, but for the token, where that has a certificate.
#[test]
fn the_command_lines_of_envtest_make_an_api_of_stable_versions() {
    let (cluster, store) = (prepared(), format!("http://127.0.0.1:{}", free_port()));
    let (data, port) = (cluster.data(), cluster.port);
    let mut key = Command::new("openssl");
    key.args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=sa -keyout sa.key -out sa.crt"
            .split(' '),
    );
    key.current_dir(&data);
    must(key);
    std::fs::write(data.join("tokens"), "s3cret,admin,1,system:masters").expect("written");
    let kubeconfig = format!(
        "---\n{{apiVersion: v1, kind: Config, current-context: it, contexts: [{{name: it, context: {{cluster: it, user: it}}}}],
        clusters: [{{name: it, cluster: {{server: 'https://127.0.0.1:{port}', certificate-authority: certs/apiserver.crt}}}}],
        users: [{{name: it, user: {{token: s3cret}}}}]}}"
    );
    std::fs::write(data.join("kubeconfig"), kubeconfig).expect("written");
    // It gives these where the help names them.
    assert!(!must(command(&cluster, "etcd --help")).contains("--unsafe-no-fsync"));
    assert!(!must(command(&cluster, "kube-apiserver --help")).contains("--insecure-port"));

    let of_store = format!(
        "etcd --advertise-client-urls={store} --data-dir=store --listen-client-urls={store} --listen-peer-urls=http://localhost:0"
    );
    let of_api = format!(
        "kube-apiserver --allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=certs
        --disable-admission-plugins=ServiceAccount --etcd-servers={store} --secure-port={port} --token-auth-file=tokens
        --service-account-issuer=https://127.0.0.1:{port}/ --service-account-key-file=sa.crt
        --service-account-signing-key-file=sa.key --service-cluster-ip-range=10.0.0.0/24"
    );
    let (_store, api) = (start(&cluster, &of_store), start(&cluster, &of_api));
    cluster.until(&["get", "--raw=/healthz"], |shown| shown == "ok");
    let versions = cluster.ok(&["api-versions"]);
    assert!(versions.contains("apps/v1") && !versions.contains("alpha") && !versions.contains("v1beta2"), "{versions}");
    cluster.ok(&["run", "p", "--image=i", "--privileged"]);

    // Whoever trusts the certificate that was made goes on doing so.
    let made = std::fs::read(data.join("certs/apiserver.crt")).expect("a certificate");
    drop(api);
    let _api = start(&cluster, &of_api);
    cluster.until(&["get", "pods,serviceaccounts", "-o=name"], |shown| shown == "pod/p");
    assert_eq!(std::fs::read(data.join("certs/apiserver.crt")).expect("a certificate"), made);
}

/// kubeadm takes no loopback address, and nothing may be served on another.
fn settings_of_kubeadm(port: u16, flags: &str) -> String {
    let flags = flags.split_whitespace().filter_map(|flag| flag.strip_prefix("--")?.split_once('='));
    let flags: String = flags.map(|(name, value)| format!(", {{name: {name}, value: '{value}'}}")).collect();
    format!(
        "
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{{token: {TOKEN}}}]
localAPIEndpoint: {{advertiseAddress: 192.0.2.7, bindPort: {port}}}
nodeRegistration: {{name: first, criSocket: 'unix:///none'}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: '127.0.0.1:{port}'
apiServer: {{extraArgs: [{{name: bind-address, value: 127.0.0.1}}{flags}]}}
controllerManager: {{extraArgs: [{{name: master, value: 'https://127.0.0.1:{port}'}}, {{name: secure-port, value: '0'}},
    {{name: leader-elect, value: 'false'}}]}}"
    )
}

/// The command of one of kubeadm's static pods, with the cluster's folder as its root and the store on ports that are free.
fn of_manifest(cluster: &Cluster, name: &str) -> String {
    let manifest = cluster.data().join(format!("etc/kubernetes/manifests/{name}.yaml"));
    let manifest = std::fs::read_to_string(manifest).expect(name);
    let flags = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    let line = flags.fold(name.to_owned(), |line, flag| format!("{line} --{flag}"));
    let line = line.replace("=/", "=./").replace("https://192.0.2.7:", "https://127.0.0.2:");
    // No port that a test is given begins as one of these does.
    (0..3).fold(line, |line, n| line.replace(&format!(":{}", 2379 + n), &format!(":{}", cluster.port + 1 + n)))
}

/// Has kubeadm make a cluster whose API has these further flags, until the controllers have made its first pods.
fn made_by_kubeadm(cluster: &Cluster, flags: &str) -> [Running; 3] {
    let data = cluster.data();
    std::fs::write(data.join("kubeadm.yaml"), settings_of_kubeadm(cluster.port, flags)).expect("written");
    let phases = |all: &[&str]| {
        for phase in all {
            must(command(cluster, &format!("kubeadm init phase {phase} --config=kubeadm.yaml --rootfs=.")));
        }
    };
    phases(&["certs all", "kubeconfig all", "control-plane all", "etcd local"]);
    std::fs::copy(data.join("etc/kubernetes/admin.conf"), data.join("kubeconfig")).expect("copied");
    let [store, api] = ["etcd", "kube-apiserver"].map(|name| start(cluster, &of_manifest(cluster, name)));
    cluster.until(&["get", "--raw=/readyz"], |shown| shown == "ok");
    let controllers = start(cluster, &of_manifest(cluster, "kube-controller-manager"));
    phases(&["upload-config kubeadm"]);
    // In the place of its kubelet.
    cluster.feed(
        &["create", "-f-"],
        "---\n{apiVersion: v1, kind: Node, metadata: {name: first, labels: {kubernetes.io/hostname: first}}}",
    );
    phases(&["upload-config kubelet", "mark-control-plane", "bootstrap-token", "addon all"]);
    cluster.until(&["-n=kube-system", "get", "pods", "-l=k8s-app=kube-dns", "-o=name"], |pods| {
        pods.matches("pod/").count() == 2
    });
    [controllers, api, store]
}

#[test]
fn kubeadm_makes_a_cluster_that_another_machine_finds() {
    let cluster = prepared();
    let (data, port, _running) = (cluster.data(), cluster.port, made_by_kubeadm(&cluster, ""));

    // It asks without credentials, and believes what the controllers have signed by the token.
    std::fs::create_dir(data.join("second")).expect("a folder");
    must(command(
        &cluster,
        &format!(
            "kubeadm join phase kubelet-start 127.0.0.1:{port} --token={TOKEN} --discovery-token-unsafe-skip-ca-verification
            --cri-socket=unix:///none --node-name=second --rootfs=second"
        ),
    ));
    let authority = |root: &str| std::fs::read(data.join(root).join("etc/kubernetes/pki/ca.crt")).expect("a CA");
    assert_eq!(authority("second"), authority("."));
}

#[test]
fn kubeadms_cluster_moves_from_kube_apiserver_under_its_controllers() {
    let cluster = prepared();
    let (link, aside) = (cluster.data().join("kube-apiserver"), cluster.data().join("aside"));
    std::fs::rename(&link, &aside).expect("renamed");
    let [_controllers, theirs, _store] = made_by_kubeadm(&cluster, "");
    let pods = ["-n=kube-system", "get", "pods", "-l=k8s-app=kube-dns", "-o=jsonpath={.items[*].metadata.uid}"];
    let (before, token) = (cluster.ok(&pods), cluster.ok(&["-n=kube-system", "create", "token", "coredns"]));
    let of_api = of_manifest(&cluster, "kube-apiserver");
    let migrate = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
        command.arg("migrate").args(of_api.split(' ').filter(|flag| flag.starts_with("--etcd-"))).args(more);
        command.current_dir(cluster.data());
        must(command)
    };
    assert!(migrate(&["--dry-run"]).contains("nothing was written"));

    drop(theirs);
    assert!(migrate(&[]).contains("start the servers with --etcd-prefix=/keelson"));
    std::fs::rename(aside, link).expect("renamed");
    let _ours = start(&cluster, &format!("{of_api} --etcd-prefix=/keelson"));
    cluster.until(&["get", "--raw=/version"], |shown| shown.contains("v1.36"));
    let review = format!("---\n{{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {{token: {token}}}}}");
    let proven = cluster.feed(&["create", "-f-", "-o=jsonpath={.status.user.username}"], &review);
    assert_eq!(proven, "system:serviceaccount:kube-system:coredns");

    // The controllers have run all the while. They know their ReplicaSet and its pods again.
    cluster.ok(&["-n=kube-system", "scale", "deployment/coredns", "--replicas=3"]);
    let after = cluster.until(&pods, |uids| uids.split(' ').count() == 3);
    assert!(before.split(' ').all(|uid| after.contains(uid)), "{before} in {after}");
    assert_eq!(cluster.ok(&["-n=kube-system", "get", "replicasets", "-o=name"]).lines().count(), 1);
}

/// What the CIS benchmark, Talos and Kubespray's guide to hardening ask for beyond kubeadm's own flags.
const HARDENING: &str = "--authorization-config=authorizers --admission-control-config-file=plugins --profiling=False
    --enable-admission-plugins=EventRateLimit,AlwaysPullImages,NodeRestriction,PodNodeSelector,DenyServiceExternalIPs,\
    OwnerReferencesPermissionEnforcement --encryption-provider-config=keys --audit-policy-file=policy --audit-log-path=audit.log
    --tls-min-version=VersionTLS13 --tls-cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_256_GCM_SHA384
    --request-timeout=120s --enable-aggregator-routing=True --feature-gates=RotateKubeletServerCertificate=true
    --default-not-ready-toleration-seconds=30";

#[test]
fn kubeadm_makes_a_hardened_cluster() {
    let cluster = prepared();
    for (name, text) in [
        (
            "authorizers",
            "{kind: AuthorizationConfiguration, authorizers: [{type: Node, name: node}, {type: RBAC, name: rbac}]}",
        ),
        ("plugins", "{kind: AdmissionConfiguration, plugins: [{name: EventRateLimit, path: rates}]}"),
        ("rates", "{kind: Configuration, limits: [{type: Namespace, qps: 1, burst: 2}]}"),
        ("policy", "{kind: Policy, rules: [{level: Metadata}]}"),
        (
            "keys",
            "{kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [
            {secretbox: {keys: [{name: a, secret: AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=}]}}, {identity: {}}]}]}",
        ),
    ] {
        std::fs::write(cluster.data().join(name), text).expect("written");
    }
    let _running = made_by_kubeadm(&cluster, HARDENING);
    let given =
        "-o=jsonpath={.items[0].spec.containers[0].imagePullPolicy} {.items[0].spec.tolerations[*].tolerationSeconds}";
    assert_eq!(cluster.ok(&["-n=kube-system", "get", "pods", "-l=k8s-app=kube-dns", given]), "Always 30 300");
    let secret = format!("bootstrap-token-{}", &TOKEN[..6]);
    assert_eq!(cluster.ok(&["-n=kube-system", "get", "secret", &secret, "-o=jsonpath={.data.token-id}"]), "YWJjZGVm");

    // All in one go: no machine is so slow that it takes a second for each.
    let event =
        "---\n{apiVersion: v1, kind: Event, metadata: {generateName: e}, involvedObject: {namespace: default}}\n";
    std::fs::write(cluster.data().join("events"), event.repeat(50)).expect("written");
    let flood = cluster.kubectl(&["create", "-f", &cluster.data().join("events").to_string_lossy()]);
    assert!(text(&flood).contains("limit reached on type Namespace for key default"), "{}", text(&flood));
}
