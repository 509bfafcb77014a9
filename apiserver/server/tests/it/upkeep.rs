//! What servers do by themselves: several over one store, and objects that come back.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use apiserver_server::{Apiserver, Config, start};
use etcd_client::AlarmAction;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::access::Caller;
use crate::cluster::{Cluster, authority};
use crate::judges::until;
use crate::wire::{MAPS, call, post};

const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";
const TRUST: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const FLOWS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";

/// A further server over a cluster's store, at `127.0.0.N` and the same port. To drop it is its crash.
struct Other {
    apiserver: Apiserver,
    shutdown: CancellationToken,
    runtime: Runtime,
}

impl Other {
    fn start(cluster: &Cluster, number: u8, change: impl FnOnce(&mut Config)) -> Self {
        let advertise = IpAddr::from([127, 0, 0, number]);
        let listen = SocketAddr::new(advertise, cluster.address.port());
        let mut config = Config { listen, advertise, ..cluster.config.clone() };
        change(&mut config);
        let (runtime, shutdown) = (Runtime::new().expect("a runtime"), CancellationToken::new());
        Self { apiserver: runtime.block_on(start(config, shutdown.clone())).expect("a server"), shutdown, runtime }
    }

    fn end(self) {
        self.shutdown.cancel();
        self.runtime.block_on(self.apiserver.join());
    }
}

fn diligent() -> Cluster {
    Cluster::told(&[], |config, _| config.upkeep_every = Duration::from_millis(200))
}

fn get(cluster: &Cluster, path: &str) -> Value {
    call(cluster, Method::GET, path, &[], b"").1
}

fn merge(cluster: &Cluster, path: &str, patch: &Value) {
    let headers = [("content-type", "application/merge-patch+json")];
    let (code, answer) = call(cluster, Method::PATCH, path, &headers, patch.to_string().as_bytes());
    assert_eq!(code, StatusCode::OK, "{answer}");
}

/// Whether both forms of the endpoints lead to the servers of these numbers.
fn leads_to(cluster: &Cluster, numbers: &[u8]) -> bool {
    let all = |list: &Value, pointer: &str| -> Vec<Value> {
        list.as_array().into_iter().flatten().filter_map(|one| one.pointer(pointer).cloned()).collect()
    };
    let wanted: Vec<Value> = numbers.iter().map(|number| format!("127.0.0.{number}").into()).collect();
    all(&get(cluster, SLICE)["endpoints"], "/addresses/0") == wanted
        && all(&get(cluster, ENDPOINTS)["subsets"][0]["addresses"], "/ip") == wanted
}

#[test]
fn a_server_is_among_the_endpoints_from_its_start_to_its_end() {
    let cluster = Cluster::start();
    let [second, third] = std::thread::scope(|scope| {
        let cluster = &cluster;
        [2, 3].map(|number| scope.spawn(move || Other::start(cluster, number, |_| {}))).map(|it| it.join().expect("up"))
    });
    assert!(leads_to(&cluster, &[1, 2, 3]), "{}", get(&cluster, SLICE));
    second.end();
    assert!(leads_to(&cluster, &[1, 3]), "{}", get(&cluster, SLICE));
    third.end();
}

#[test]
fn a_server_that_crashes_is_taken_out_by_the_others_and_one_that_lives_is_not() {
    let cluster = diligent();
    let [crashing, _living] = [2, 3].map(|number| Other::start(&cluster, number, |_| {}));
    until("all are there", || leads_to(&cluster, &[1, 2, 3]));
    drop(crashing);
    until("it is gone", || leads_to(&cluster, &[1, 3]));
}

#[test]
fn a_server_that_is_to_end_says_so_and_serves_on_for_as_long_as_it_was_told() {
    let mut cluster = Cluster::start();
    let other = Other::start(&cluster, 2, |config| config.shutdown_delay = Duration::from_secs(3600));
    other.shutdown.cancel();
    until("clients are led away", || leads_to(&cluster, &[1]));
    cluster.address = other.apiserver.address();
    let admin = Caller::with_certificate(&cluster, "admin");
    assert_eq!(["/readyz", "/livez", SLICE].map(|path| admin.send(&["-k"], path).0), [500, 200, 200]);
}

#[test]
fn what_every_cluster_has_comes_back() {
    let cluster = diligent();
    let (schema, level) =
        (format!("{FLOWS}/flowschemas/catch-all"), format!("{FLOWS}/prioritylevelconfigurations/exempt"));
    let (service, namespace) = ("/api/v1/namespaces/default/services/kubernetes", "/api/v1/namespaces/kube-node-lease");
    let all = [SLICE, ENDPOINTS, service, TRUST, &schema, &level, RANGES, namespace];
    let uid = |path: &str| get(&cluster, path)["metadata"]["uid"].as_str().map(str::to_owned);
    let before = all.map(uid);
    all.iter().for_each(|path| assert!(call(&cluster, Method::DELETE, path, &[], b"").0.is_success(), "{path}"));
    let emptied = br#"{"metadata": {"name": "kube-node-lease"}, "spec": {"finalizers": []}}"#;
    call(&cluster, Method::PUT, &format!("{namespace}/finalize"), &[("content-type", "application/json")], emptied);
    for (path, before) in all.into_iter().zip(before) {
        until(path, || uid(path).is_some_and(|now| Some(now) != before));
        let owners = get(&cluster, path)["metadata"]["managedFields"].take();
        assert!(owners[0]["fieldsV1"].is_object(), "{path}");
    }
    assert_eq!(get(&cluster, service)["spec"]["clusterIP"], "10.96.0.1");
}

#[test]
fn so_do_the_labels_and_annotations_that_it_works_by() {
    let cluster = diligent();
    let schema = format!("{FLOWS}/flowschemas/probes");
    for (path, map) in [(SLICE, "labels"), (ENDPOINTS, "labels"), (&schema, "annotations")] {
        let wanted = get(&cluster, path)["metadata"][map].take();
        merge(&cluster, path, &json!({"metadata": {map: null}}));
        until(path, || get(&cluster, path)["metadata"][map] == wanted);
    }
}

#[test]
fn a_change_of_how_requests_are_sorted_is_undone_unless_it_is_said_to_last() {
    let cluster = diligent();
    let [exempt, lasting, passing] =
        ["prioritylevelconfigurations/exempt", "flowschemas/probes", "flowschemas/global-default"]
            .map(|name| format!("{FLOWS}/{name}"));
    merge(&cluster, &exempt, &json!({"spec": {"exempt": {"lendablePercent": 7}}}));
    let metadata = json!({"annotations": {"apf.kubernetes.io/autoupdate-spec": "false"}});
    merge(&cluster, &lasting, &json!({"metadata": metadata, "spec": {"matchingPrecedence": 7}}));
    // Twice, so that a whole round lies between.
    for _ in 0..2 {
        merge(&cluster, &passing, &json!({"spec": {"matchingPrecedence": 7}}));
        until("it is undone", || get(&cluster, &passing)["spec"]["matchingPrecedence"] == 9900);
    }
    assert_eq!(get(&cluster, &lasting)["spec"]["matchingPrecedence"], 7);
    assert_eq!(get(&cluster, &exempt)["spec"]["exempt"]["lendablePercent"], 7);
}

#[test]
fn a_server_renews_its_lease_and_deletes_those_of_servers_long_gone() {
    let cluster = diligent();
    let own = get(&cluster, LEASES)["items"][0].take();
    let spec = json!({"leaseDurationSeconds": 3600, "renewTime": "2020-01-01T00:00:00.000000Z"});
    for (name, labels) in [("of-another", &Value::Null), ("gone", &own["metadata"]["labels"])] {
        let lease = json!({"metadata": {"name": name, "labels": labels}, "spec": spec});
        assert_eq!(post(&cluster, LEASES, &lease).0, StatusCode::CREATED);
    }
    until("it is deleted", || get(&cluster, &format!("{LEASES}/gone"))["code"] == 404);
    assert_eq!(get(&cluster, LEASES)["items"][1]["metadata"]["name"], "of-another");
    until("its own is renewed", || get(&cluster, LEASES)["items"][0]["spec"]["renewTime"] != own["spec"]["renewTime"]);
    assert_eq!(get(&cluster, LEASES)["items"][0]["metadata"]["uid"], own["metadata"]["uid"]);
}

#[test]
fn servers_with_different_authorities_tell_of_all_and_come_to_rest() {
    let cluster = diligent();
    authority(cluster.dir.path(), "next");
    let _other = Other::start(&cluster, 2, |config| config.client_ca = Some(cluster.dir.path().join("next-ca.crt")));
    let first = get(&cluster, TRUST);
    let files =
        ["ca.crt", "next-ca.crt"].map(|file| std::fs::read_to_string(cluster.dir.path().join(file)).expect(file));
    assert_eq!(first["data"]["client-ca-file"], files.concat());
    // Each round ends with a look at the CAs, behind a new time in the Lease.
    for _ in 0..6 {
        let lease = get(&cluster, LEASES)["items"].take();
        until("another round", || get(&cluster, LEASES)["items"] != lease);
    }
    assert_eq!(get(&cluster, TRUST), first);
}

fn restart_with(cluster: &mut Cluster, ranges: &[&str]) {
    cluster.config.service_networks = ranges.iter().map(|range| range.parse().expect("a range")).collect();
    cluster.restart();
}

#[test]
fn a_cluster_that_becomes_dual_stack_says_so() {
    let mut cluster = Cluster::start();
    restart_with(&mut cluster, &["10.96.0.0/16", "fd00::/112"]);
    assert_eq!(get(&cluster, RANGES)["spec"]["cidrs"], json!(["10.96.0.0/16", "fd00::/112"]));
}

/// As Kubernetes' documentation has it: "Kubernetes Default ServiceCIDR Reconfiguration".
#[test]
fn another_range_counts_once_the_first_one_is_deleted() {
    let mut cluster = diligent();
    let is_given = |cluster: &Cluster, ip: &str| {
        let service = json!({"metadata": {"name": "s"}, "spec": {"clusterIP": ip, "ports": [{"port": 80}]}});
        post(cluster, &format!("{SERVICES}?dryRun=All"), &service).0 == StatusCode::CREATED
    };
    let given = |cluster: &Cluster| ["10.96.0.7", "10.200.0.7"].map(|ip| is_given(cluster, ip));
    restart_with(&mut cluster, &["10.200.0.0/16"]);
    assert_eq!(given(&cluster), [true, false]);
    // Its own Service can't be made again yet, and it starts none the less.
    let own = format!("{SERVICES}/kubernetes");
    assert!(call(&cluster, Method::DELETE, &own, &[], b"").0.is_success());
    cluster.restart();
    merge(&cluster, RANGES, &json!({"metadata": {"finalizers": ["example.com/in-use"]}}));
    assert!(call(&cluster, Method::DELETE, RANGES, &[], b"").0.is_success());
    until("a range that is being deleted gives addresses", || given(&cluster) == [false, false]);
    merge(&cluster, RANGES, &json!({"metadata": {"finalizers": null}}));
    until("its own Service stays away", || get(&cluster, &own)["spec"]["clusterIP"] == "10.200.0.1");
    assert_eq!(given(&cluster), [false, true]);
}

#[test]
fn the_address_of_a_service_is_shown_again_after_its_deletion() {
    let cluster = diligent();
    let service = post(&cluster, SERVICES, &json!({"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}})).1;
    let ip = service["spec"]["clusterIP"].as_str().expect("an address");
    let path = format!("/apis/networking.k8s.io/v1/ipaddresses/{ip}");
    let was = get(&cluster, &path);
    assert_eq!(call(&cluster, Method::DELETE, &path, &[], b"").0, StatusCode::OK);
    until("it never comes back", || get(&cluster, &path)["spec"] == was["spec"]);
    assert_eq!(get(&cluster, &path)["metadata"]["labels"], was["metadata"]["labels"]);
    call(&cluster, Method::DELETE, &format!("{SERVICES}/web"), &[], b"");
    assert_eq!(get(&cluster, &path)["code"], 404);
}

/// Or nobody could make room.
#[test]
fn a_server_starts_over_a_store_that_is_full() {
    let mut cluster = diligent();
    assert_eq!(post(&cluster, MAPS, &json!({"metadata": {"name": "large"}})).0, StatusCode::CREATED);
    cluster.lack_of_space(AlarmAction::Activate);
    cluster.restart();
    let refused = post(&cluster, MAPS, &json!({"metadata": {"name": "more"}})).1;
    assert!(refused["message"].as_str().is_some_and(|why| why.contains("database space exceeded")), "{refused}");
    assert_eq!(get(&cluster, &format!("{MAPS}/large"))["kind"], "ConfigMap");
    cluster.lack_of_space(AlarmAction::Deactivate);
    let port = cluster.address.port();
    until("it never comes among the endpoints", || get(&cluster, SLICE)["ports"][0]["port"] == port);
}

/// From the first request on, however late the server hears of what it has mended.
#[test]
fn a_default_binding_that_was_given_another_role_does_not_give_that_to_everybody() {
    const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    let (mut cluster, relay) = Cluster::behind_a_relay();
    let path = format!("{BINDINGS}/system:basic-user");
    let wanted = call(&cluster, Method::GET, &path, &[], b"").1;
    call(&cluster, Method::DELETE, &path, &[], b"");
    let own = json!({"metadata": {"name": "system:basic-user"}, "subjects": [{"kind": "User", "name": "ann"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
    assert_eq!(post(&cluster, BINDINGS, &own).0, StatusCode::CREATED);
    relay.delay_watches(Duration::from_secs(2));
    cluster.restart();
    let found = get(&cluster, &path);
    assert_eq!([&found["roleRef"], &found["subjects"]], [&wanted["roleRef"], &wanted["subjects"]]);
    for user in ["ann", "bob"] {
        assert_eq!(call(&cluster, Method::GET, MAPS, &[("impersonate-user", user)], b"").0, 403, "{user}");
    }
}

#[test]
fn no_server_advertises_an_address_that_leads_nowhere() {
    let cluster = diligent();
    for address in ["0.0.0.0", "::"] {
        let config = Config { advertise: address.parse().expect("an address"), ..cluster.config.clone() };
        let refused = config.validate().expect_err(address).to_string();
        assert!(refused.contains("leads nowhere"), "{refused}");
    }
}
