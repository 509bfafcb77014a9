//! A cluster whose owner has made all its keys on the curve P-521.

use std::process::Command;

use crate::cluster::{Cluster, Running, text};
use crate::ports::free_port;

/// A server's key in the form of SEC 1, as by cfssl, and a client's in that of PKCS #8.
const MAKING: &str = "
    new='-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes'
    signed='-x509 -sha512 -CA pki/cluster-ca.crt -CAkey ca.key -addext basicConstraints=CA:false'
    mkdir pki
    openssl req -x509 -sha512 $new -keyout ca.key -subj /CN=ca -out pki/cluster-ca.crt
    openssl ecparam -genkey -name secp521r1 -out server.key
    openssl req $signed -key server.key -subj /CN=server -addext subjectAltName=IP:127.0.0.1 -out server.crt
    openssl req $signed $new -keyout admin.key -subj /O=system:masters/CN=admin -out admin.crt";

const ADMIN: &str = "--cacert=pki/cluster-ca.crt --cert=admin.crt --key=admin.key";

/// The store speaks TLS 1.2, and the API 1.3. Each has Go's client and one of Keelson's.
#[test]
fn store_api_and_controllers_know_each_other_by_keys_of_p521() {
    let cluster = Cluster::new();
    let (data, port) = (cluster.data(), cluster.port);
    std::fs::create_dir(&data).expect("a folder");
    let command = |program: &str, words: &str| {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).current_dir(&data);
        command
    };
    let made = command("sh", "-ec").arg(MAKING).output().expect("a shell");
    assert!(made.status.success(), "{}", text(&made));
    let kubeconfig = format!(
        "{{apiVersion: v1, kind: Config, current-context: it, contexts: [{{name: it, context: {{cluster: it, user: it}}}}],
        clusters: [{{name: it, cluster: {{server: 'https://127.0.0.1:{port}', certificate-authority: pki/cluster-ca.crt}}}}],
        users: [{{name: it, user: {{client-certificate: admin.crt, client-key: admin.key}}}}]}}"
    );
    std::fs::write(data.join("kubeconfig"), format!("---\n{kubeconfig}")).expect("written");

    let start = |words: &str| Running(command(env!("CARGO_BIN_EXE_keelson"), words).spawn().expect("keelson"));
    let (store, peer) = (format!("https://127.0.0.1:{}", free_port()), format!("http://127.0.0.1:{}", free_port()));
    let _store = start(&format!(
        "store --data-dir=store --listen-client-urls={store} --advertise-client-urls={store} --listen-peer-urls={peer}
        --initial-advertise-peer-urls={peer} --cert-file=server.crt --key-file=server.key --trusted-ca-file=pki/cluster-ca.crt
        --tls-max-version=TLS1.2"
    ));
    let _server = start(&format!(
        "server --api-only --advertise-address=127.0.0.1 --listen=127.0.0.1:{port} --tls-cert-file=server.crt
        --tls-key-file=server.key --client-ca-file=pki/cluster-ca.crt --store={store} --store-ca-file=pki/cluster-ca.crt
        --store-cert-file=admin.crt --store-key-file=admin.key"
    ));
    cluster.until(&["get", "namespace", "default", "-o", "name"], |shown| shown == "namespace/default");
    let _controllers = cluster.controllers();
    cluster.until(&["get", "serviceaccount", "default", "-o", "name"], |shown| shown == "serviceaccount/default");

    let get = format!("--endpoints={store} {ADMIN} get --keys-only --prefix /");
    let got = command("etcdctl", &get).output().expect("etcdctl");
    assert!(got.status.success() && text(&got).contains("/serviceaccounts/default/default"), "{}", text(&got));
}
