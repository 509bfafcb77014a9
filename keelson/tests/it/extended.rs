//! Kinds that aren't Kubernetes' own are owners like any other, and go with their namespace.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, Running};

/// A cluster that has the kind Boat by a definition.
fn with_boats() -> Cluster {
    let cluster = Cluster::new();
    cluster.up_with("none", &["--store-members=1"]);
    define(&cluster, "boats", "Boat");
    cluster.ok(&["create", "namespace", "bay"]);
    cluster
}

fn define(cluster: &Cluster, plural: &str, kind: &str) {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.sea.example")},
        "spec": {"group": "sea.example", "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, "versions": [version]}});
    cluster.feed(&["create", "-f", "-"], &definition.to_string());
    cluster.ok(&["wait", "--for=condition=Established", &format!("crd/{plural}.sea.example")]);
}

/// In the namespace `bay` of `cluster`; `keeper` has the boats.
fn boats_own_and_go(cluster: &Cluster, keeper: &Cluster) {
    cluster.until(&["api-resources"], |all| all.contains("sea.example/v1"));
    let [uid, _] = ["ferry", "dinghy"].map(|name| {
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": name}});
        cluster.feed(
            &["create", "-n", "bay", "--validate=false", "-o", "jsonpath={.metadata.uid}", "-f", "-"],
            &boat.to_string(),
        )
    });
    let owners = json!([{"apiVersion": "sea.example/v1", "kind": "Boat", "name": "ferry", "uid": uid}]);
    let log = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "log", "ownerReferences": owners}});
    cluster.feed(&["create", "-n", "bay", "-f", "-"], &log.to_string());
    cluster.ok(&["get", "-n", "bay", "cm/log"]);
    cluster.ok(&["delete", "-n", "bay", "boat/ferry"]);
    cluster.until(&["get", "-n", "bay", "cm/log"], |said| said.contains("NotFound"));
    cluster.ok(&["delete", "namespace", "bay", "--timeout=30s"]);
    assert_eq!(keeper.ok(&["get", "boats", "-A", "-o", "name"]), "");
}

#[test]
fn custom_resources_own_and_go() {
    let cluster = with_boats();
    boats_own_and_go(&cluster, &cluster);
}

/// Definitions may have a hundred megabytes, and a finalizer may keep a namespace for months.
#[test]
fn a_namespace_that_waits_reads_no_definitions_and_one_that_ends_misses_none() {
    let cluster = with_boats();
    let asked = |resource: &str, verb: &str| -> u64 {
        let labels = [format!("resource=\"{resource}\""), format!("verb=\"{verb}\"")];
        let page = cluster.ok(&["get", "--raw", "/metrics"]);
        let series = page.lines().filter(|line| line.starts_with("apiserver_request_total{"));
        let own = series.filter(|line| labels.iter().all(|label| line.contains(label)));
        own.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    };
    let launch = |kind: &str, namespace: &str, finalizers: &[&str]| {
        let object =
            json!({"apiVersion": "sea.example/v1", "kind": kind, "metadata": {"name": "a", "finalizers": finalizers}});
        cluster.feed(&["create", "-n", namespace, "--validate=false", "-f", "-"], &object.to_string());
    };
    launch("Boat", "bay", &["sea.example/moored"]);
    cluster.ok(&["delete", "namespace", "bay", "--wait=false"]);
    cluster.ok(&["wait", "--for=condition=NamespaceFinalizersRemaining", "namespace/bay"]);
    let [looks, lists] = ["boats", "customresourcedefinitions"].map(|resource| asked(resource, "LIST"));
    cluster.until(&["version"], |_| asked("boats", "LIST") >= looks + 5);
    assert!(asked("customresourcedefinitions", "LIST") <= lists + 1, "one may have grown old meanwhile");

    // That list doesn't have this kind, and the namespace seems to have been looked at before.
    define(&cluster, "rafts", "Raft");
    cluster.ok(&["create", "namespace", "cove"]);
    let looked_at = r#"{"status": {"conditions": [{"type": "NamespaceContentRemaining", "status": "False"}]}}"#;
    cluster.ok(&["patch", "namespace", "cove", "--subresource=status", "--type=merge", "-p", looked_at]);
    launch("Raft", "cove", &[]);
    cluster.ok(&["delete", "namespace", "cove", "--timeout=60s"]);
    assert_eq!(cluster.ok(&["get", "rafts", "-A", "-o", "name"]), "");
}

/// Passes what comes by TLS on to a port without.
async fn unwrap_tls(listener: TcpListener, port: u16) {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![own.cert.der().clone()], key).expect("a key"));
    while let Ok((stream, _)) = listener.accept().await {
        let accepting = tokio_rustls::TlsAcceptor::from(tls.clone()).accept(stream);
        tokio::spawn(async move {
            let mut behind = TcpStream::connect(("127.0.0.1", port)).await?;
            tokio::io::copy_bidirectional(&mut accepting.await?, &mut behind).await
        });
    }
}

/// The other server is a second cluster, to which `kubectl proxy` lets everybody.
#[test]
fn what_another_server_has_owns_and_goes() {
    let (harbour, cluster) = (with_boats(), Cluster::new());
    let mut proxy = harbour.kubectl_command(&["proxy", "--port=0", "--accept-hosts=.*"]);
    let mut proxy = Running(proxy.stdout(Stdio::piped()).spawn().expect("kubectl"));
    let said = BufReader::new(proxy.0.stdout.as_mut().expect("piped")).lines().next().expect("a line").expect("text");
    let behind = said.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
    let port = listener.local_addr().expect("an address").port();
    runtime.spawn(unwrap_tls(listener, behind));

    cluster.up_with("none", &["--store-members=1"]);
    cluster.ok(&["create", "service", "externalname", "harbour", "--external-name=localhost"]);
    let api = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.sea.example"},
        "spec": {"group": "sea.example", "version": "v1", "service": {"name": "harbour", "namespace": "default", "port": port},
            "insecureSkipTLSVerify": true, "groupPriorityMinimum": 1000, "versionPriority": 15}});
    cluster.feed(&["create", "-f", "-"], &api.to_string());
    cluster.ok(&["wait", "--for=condition=Available", "apiservice/v1.sea.example"]);
    cluster.ok(&["create", "namespace", "bay"]);
    boats_own_and_go(&cluster, &harbour);

    // While it is away, nobody can say that a namespace is empty.
    drop(runtime);
    cluster.ok(&["create", "namespace", "cove"]);
    cluster.ok(&["delete", "namespace", "cove", "--wait=false"]);
    cluster.ok(&["wait", "--for=condition=NamespaceDeletionDiscoveryFailure", "namespace/cove"]);
    cluster.ok(&["delete", "apiservice", "v1.sea.example"]);
    cluster.until(&["get", "namespace", "cove"], |said| said.contains("NotFound"));
}
