//! What a node and its pods show of who they are, and ask of others.

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use serde_json::{Value, json};

use crate::cluster::text;
use crate::containers::{Machine, cluster_with_image};
use crate::limits::{REST, run, shows};

/// Writes `brief.crt` and `brief.key` of one of the masters.
fn issue_for(pki: &Path, time: Duration) {
    let read = |file: &str| std::fs::read_to_string(pki.join(file)).expect(file);
    let ca = KeyPair::from_pem(&read("cluster-ca.key")).expect("a key");
    let ca = Issuer::from_ca_cert_pem(&read("cluster-ca.crt"), ca).expect("a CA");
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
    params.distinguished_name.push(DnType::OrganizationName, "system:masters");
    params.not_after = (SystemTime::now() + time).into();
    std::fs::write(pki.join("brief.crt"), params.signed_by(&key, &ca).expect("signed").pem()).expect("written");
    std::fs::write(pki.join("brief.key"), key.serialize_pem()).expect("written");
}

#[test]
fn a_node_knows_clients_by_certificates_and_shows_its_own_as_it_is_renewed() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (pki, port) =
        (cluster.data().join("pki"), cluster.ok(&["get", "nodes", "-o", "jsonpath={..kubeletEndpoint.Port}"]));
    let silent = ["90", "openssl", "s_client", "-quiet", "-connect", &format!("127.0.0.1:{port}")];
    let silent = Command::new("timeout").args(silent).stderr(Stdio::piped()).spawn().expect("openssl");
    let ask = |more: &[&str]| {
        let mut curl = Command::new("curl");
        curl.current_dir(&pki).args(["-sk", "--max-time", "10", "-o", "/dev/null", "-w", "%{http_code}"]).args(more);
        text(&curl.arg(format!("https://127.0.0.1:{port}/pods")).output().expect("curl"))
    };
    let by = |user: &str| ask(&["--cert", &format!("{user}.crt"), "--key", &format!("{user}.key")]);
    assert_eq!([ask(&[]), by("proxy"), by("admin"), by("store-client")], ["401", "403", "200", "000"]);

    // Nine requests on one connection, a second apart.
    issue_for(&pki, Duration::from_secs(6));
    let first = format!("https://127.0.0.1:{port}/pods?[1-8]");
    let codes = ask(&["--cert", "brief.crt", "--key", "brief.key", "--rate", "1/s", &first, "-o", "/dev/null"]);
    assert!(codes.starts_with("200") && codes.ends_with("401"), "{codes}");

    let subject = || ask(&["-v"]).lines().find(|line| line.contains("subject:")).expect("a certificate").to_owned();
    let old = subject();
    std::fs::copy(pki.join("apiserver.key"), pki.join("agent.key")).expect("copied");
    assert_eq!(subject(), old, "half a pair is none");
    std::fs::copy(pki.join("apiserver.crt"), pki.join("agent.crt")).expect("copied");
    assert_ne!(subject(), old);

    // The only way to be rid of a stolen certificate, whose thief keeps his connection.
    let mut curl = Command::new("curl");
    curl.current_dir(&pki).args(["-sk", "--max-time", "10", "-o", "/dev/null", "-w", "%{stderr}%{http_code}"]);
    curl.args(["--cert", "admin.crt", "--key", "admin.key", "--rate", "1/s", &first]);
    let (mut thief, mut code) = (curl.stderr(Stdio::piped()).spawn().expect("curl"), [0; 3]);
    thief.stderr.as_mut().expect("piped").read_exact(&mut code).expect("an answer");
    std::fs::copy(pki.join("store-ca.crt"), pki.join("cluster-ca.crt")).expect("copied");
    let later = text(&thief.wait_with_output().expect("an end"));
    assert!(code == *b"200" && later.ends_with("401"), "{later}");

    let ended = silent.wait_with_output().expect("an end");
    assert!(text(&ended).contains("depth=0") && ended.status.code() != Some(124), "who asks nothing keeps his place");
}

#[test]
fn a_pod_has_a_token_that_ends_with_it_and_the_authorities_of_a_signer() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let authority =
        |name: &str| std::fs::read_to_string(cluster.data().join(format!("pki/{name}-ca.crt"))).expect(name);
    for (name, live) in [("cluster", "yes"), ("store", "no")] {
        let bundle = json!({"apiVersion": "certificates.k8s.io/v1beta1", "kind": "ClusterTrustBundle",
            "metadata": {"name": format!("example.org:own:{name}"), "labels": {"live": live}},
            "spec": {"signerName": "example.org/own", "trustBundle": authority(name)}});
        cluster.feed(&["create", "-f", "-"], &bundle.to_string());
    }
    let sources = json!([{"serviceAccountToken": {"path": "token", "audience": "vault"}},
        {"clusterTrustBundle": {"path": "live", "signerName": "example.org/own", "labelSelector": {"matchLabels": {"live": "yes"}}}},
        {"clusterTrustBundle": {"path": "none", "name": "nobodys", "optional": true}}]);
    let spec = json!({"volumes": [{"name": "v", "projected": {"sources": sources}}]});
    run(&cluster, "holder", spec, REST, json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}));
    shows(&cluster, "holder", "{.status.phase}", "Running");
    let read = |file: &str| cluster.ok(&["exec", "holder", "--", "cat", &format!("/v/{file}")]);
    assert_eq!([read("live"), read("none")], [authority("cluster"), String::new()]);

    // One that was issued in 1970 is replaced, under the eyes of its container, when the volume is next looked after.
    let (uid, old) = (
        cluster.ok(&["get", "pod", "holder", "-o", "jsonpath={.metadata.uid}"]),
        "a.eyJpYXQiOjEwMDAsImV4cCI6MjAwMH0.b",
    );
    let file = cluster.data().join("agent/pods").join(uid).join("volumes/kubernetes.io~projected/v/token");
    std::fs::write(file, old).expect("written");
    cluster.ok(&["annotate", "pod", "holder", "looked=after"]);
    cluster.until(&["exec", "holder", "--", "cat", "/v/token"], |token| token.starts_with("eyJ"));
    // Without what kubectl may have said beside it.
    let token = cluster.kubectl(&["exec", "holder", "--", "cat", "/v/token"]).stdout;
    let token = String::from_utf8(token).expect("a token");

    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
        "spec": {"token": token, "audiences": ["vault"]}});
    let reviewed = || -> Value {
        serde_json::from_str(&cluster.feed(&["create", "-f", "-", "-o", "json"], &review.to_string()))
            .expect("a review")
    };
    let holder = |answer: &Value| answer["status"]["user"]["extra"]["authentication.kubernetes.io/pod-name"][0].clone();
    let answer = reviewed();
    assert_eq!(holder(&answer), "holder", "{token}: {answer}");
    cluster.ok(&["delete", "pod", "holder"]);
    cluster.until(&["get", "pods"], |_| holder(&reviewed()).is_null());
}
