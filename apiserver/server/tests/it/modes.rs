//! What kube-apiserver is often told otherwise than Keelson's own clusters are, and a store that it has left.

use std::time::Duration;

use apiserver_server::{Authorization, Authorizer, Config, Providers, StartError, start};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_client::{DeleteOptions, GetOptions};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::access::Caller;
use crate::cluster::Cluster;
use crate::judges::{GROUP, until};
use crate::outside;
use crate::wire::{MAPS, post};

#[test]
fn by_roles_alone_a_node_may_do_nothing_of_its_own() {
    let mut cluster = Cluster::start();
    let own_pods = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1";
    assert_eq!(Caller::with_certificate(&cluster, "node").get(own_pods).0, 200);
    cluster.config.authorization = Authorization::Chain(vec![Authorizer::Roles]);
    cluster.restart();
    let node = Caller::with_certificate(&cluster, "node");
    assert_eq!([own_pods, "/api"].map(|path| node.get(path).0), [403, 200]);
}

#[test]
fn a_file_may_keep_strangers_out_and_lets_none_in_against_the_flag() {
    let said = "{kind: AuthenticationConfiguration, anonymous: {enabled: true, conditions: [{path: /livez}]}}";
    let mut cluster = Cluster::told(&[("users", said)], |_, _| {});
    let file = Some(Providers::File(cluster.dir.path().join("users")));
    for (anonymous, providers, codes) in
        [(true, None, [200, 403]), (true, file.clone(), [200, 401]), (false, file, [401, 401])]
    {
        (cluster.config.authentication.anonymous, cluster.config.authentication.providers) =
            (Some(anonymous), providers);
        cluster.restart();
        assert_eq!(["/livez", "/api"].map(|path| Caller::stranger(&cluster).get(path).0), codes);
    }
}

#[test]
fn without_a_ca_no_certificate_proves_anybody() {
    let cluster = Cluster::told(&[], |config, _| {
        (config.client_ca, config.authorization) = (None, Authorization::Chain(vec![Authorizer::AlwaysAllow]));
    });
    assert_eq!(Caller::with_certificate(&cluster, "admin").get("/api").0, 401);
    let (alice, told) = (Caller::with_token(&cluster, "s3cret"), "extension-apiserver-authentication");
    assert_eq!(alice.get(&format!("/api/v1/namespaces/kube-system/configmaps/{told}")).0, 404);
}

#[test]
fn a_cluster_may_have_no_privileged_containers() {
    let cluster = Cluster::told(&[], |config, _| config.allows_privileged = false);
    let code = |privileged: bool| {
        let container = json!({"name": "c", "image": "i", "securityContext": {"privileged": privileged}});
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}});
        post(&cluster, "/api/v1/namespaces/default/pods", &pod).0
    };
    assert_eq!([true, false].map(code), [422, 201]);
}

/// Makes `clientConfig` that of a webhook for new ConfigMaps in `default`.
fn guard_maps(cluster: &Cluster, mut config: Value) {
    config["caBundle"] = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA")).into();
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    let hook = json!({"name": "guard.sea.example", "clientConfig": config, "rules": [rule], "timeoutSeconds": 30,
        "sideEffects": "None", "admissionReviewVersions": ["v1"]});
    let all = json!({"metadata": {"name": "guard"}, "webhooks": [hook]});
    assert_eq!(post(cluster, &format!("{GROUP}/validatingwebhookconfigurations"), &all).0, 201);
}

fn refusal(cluster: &Cluster) -> String {
    post(cluster, MAPS, &json!({"metadata": {"generateName": "m"}})).1["message"].to_string()
}

#[test]
fn a_request_may_be_given_less_than_a_minute() {
    let cluster = Cluster::told(&[], |config, _| config.request_timeout = Duration::from_secs(8));
    guard_maps(
        &cluster,
        json!({"url": format!("https://{}/", outside::serve(cluster.dir.path(), |_, _| Value::Null))}),
    );
    until("it waits as long as the webhook may", || refusal(&cluster).contains("within the allotted timeout"));
}

#[test]
fn a_webhook_may_be_dialled_at_an_endpoint_of_its_service() {
    let cluster = Cluster::told(&[], |config, _| config.dials_endpoints = true);
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": false, "status": {"message": "reached"}});
        json!({"kind": review["kind"], "apiVersion": review["apiVersion"], "response": response})
    });
    let service = json!({"metadata": {"name": "hook"}, "spec": {"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 443}]}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/default/services", &service).0, 201);
    guard_maps(&cluster, json!({"service": {"namespace": "default", "name": "hook"}}));
    until("its cluster IP is dialled", || refusal(&cluster).contains("no endpoints available"));

    // Past the API, which takes no address on loopback.
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "hook", "namespace": "default", "labels": {"kubernetes.io/service-name": "hook"}},
        "endpoints": [{"addresses": ["127.0.0.1"]}, {"addresses": ["127.0.0.2"], "conditions": {"ready": false}}],
        "ports": [{"name": "a", "port": 1}, {"name": "b", "port": address.port()}]});
    let stored = apiserver_core::stored::encode(&slice, "discovery.k8s.io/v1", "EndpointSlice", None);
    let mut store = cluster.runtime.block_on(etcd_client::Client::connect([&cluster.store], None)).expect("etcd");
    let key = "/registry/discovery.k8s.io/endpointslices/default/hook";
    cluster.runtime.block_on(store.put(key, stored, None)).expect("put");
    until("its endpoint isn't dialled", || refusal(&cluster).contains("reached"));
}

/// Its nodes would find no pods here, and end all that they run.
#[test]
fn no_empty_cluster_is_begun_beside_kube_apiservers() {
    let mut cluster = Cluster::start();
    let mut store = cluster.runtime.block_on(etcd_client::Client::connect([&cluster.store], None)).expect("etcd");
    cluster.runtime.block_on(store.put("/registry/namespaces/kube-system", "k8s\0", None)).expect("put");
    // One that is there already goes on.
    cluster.restart();
    cluster.end();
    cluster.runtime.block_on(async {
        store.delete("/registry/core/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
        for prefix in ["/registry", "/other"] {
            let config = Config { prefix: prefix.parse().expect("a prefix"), ..cluster.config.clone() };
            let refusal = start(config, CancellationToken::new()).await.err();
            assert!(matches!(refusal, Some(StartError::Foreign)), "{refusal:?}");
        }
        let written = store.get("/registry/core/", Some(GetOptions::new().with_prefix())).await.expect("read");
        assert_eq!(written.count(), 0);
    });
}
