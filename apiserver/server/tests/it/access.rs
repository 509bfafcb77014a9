//! Who may do what, over TLS: by roles, as a service account, as a node.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{Txn, TxnOp};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::{until, within};
use crate::wire::{call, post};

/// Somebody with credentials, and curl.
pub(crate) struct Caller<'a> {
    cluster: &'a Cluster,
    credentials: Vec<String>,
}

impl<'a> Caller<'a> {
    pub(crate) fn with_token(cluster: &'a Cluster, token: &str) -> Self {
        Self { cluster, credentials: vec!["-H".to_owned(), format!("Authorization: Bearer {token}")] }
    }

    pub(crate) fn stranger(cluster: &'a Cluster) -> Self {
        Self { cluster, credentials: Vec::new() }
    }

    pub(crate) fn with_certificate(cluster: &'a Cluster, name: &str) -> Self {
        let file = |kind: &str| cluster.dir.path().join(format!("{name}.{kind}")).display().to_string();
        Self { cluster, credentials: vec!["--cert".to_owned(), file("crt"), "--key".to_owned(), file("key")] }
    }

    pub(crate) fn send(&self, arguments: &[&str], path: &str) -> (u16, Value) {
        let output = Command::new("curl")
            .args(["-s", "-w", "\n%{http_code}", "--cacert"])
            .arg(self.cluster.dir.path().join("ca.crt"))
            .args(&self.credentials)
            .args(arguments)
            .arg(format!("https://{}{path}", self.cluster.address))
            .output()
            .expect("curl");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let (body, code) = text.rsplit_once('\n').expect("a code");
        (code.parse().expect("a number"), serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }

    pub(crate) fn get(&self, path: &str) -> (u16, Value) {
        self.send(&[], path)
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        self.send(&["-H", "Content-Type: application/json", "-d", &body.to_string()], path)
    }

    /// What is asked for is known a moment after it was written.
    pub(crate) fn until(&self, path: &str, code: u16) {
        within(Duration::from_secs(20), || match self.get(path) {
            (got, _) if got == code => Ok(()),
            (got, body) => Err(format!("{path}: {got} instead of {code}: {body}")),
        });
    }
}

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn made(answer: (StatusCode, Value)) -> Value {
    assert_eq!(answer.0, StatusCode::CREATED, "{}", answer.1);
    answer.1
}

fn role(name: &str, verbs: &[&str], resources: &[&str]) -> Value {
    json!({"metadata": {"name": name}, "rules": [{"verbs": verbs, "apiGroups": [""], "resources": resources}]})
}

fn binding(name: &str, role: &str, subject: Value) -> Value {
    json!({"metadata": {"name": name}, "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": role},
        "subjects": [subject]})
}

/// Gives a subject these rules everywhere, and waits until that is known.
pub(crate) fn grant(cluster: &Cluster, name: &str, subject: Value, rules: &[Value]) {
    let sign = format!("/granted/{name}");
    let rules = [rules, &[json!({"verbs": ["get"], "nonResourceURLs": [sign]})]].concat();
    made(post(cluster, &format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": rules})));
    let binding =
        json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name}, "subjects": [subject]});
    made(post(cluster, &format!("{RBAC}/clusterrolebindings"), &binding));
    let review = json!({"spec": {"user": subject["name"], "groups": [subject["name"]], "nonResourceAttributes": {"verb": "get", "path": sign}}});
    until("the role isn't known", || {
        post(cluster, "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).1["status"]["allowed"] == true
    });
}

pub(crate) fn rule(verb: &str, group: &str, resource: &str, names: &[&str]) -> Value {
    json!({"verbs": [verb], "apiGroups": [group], "resources": [resource], "resourceNames": names})
}

/// The token of a pod of the account `robot` on a node, which is made too.
pub(crate) fn robot_on<'a>(cluster: &'a Cluster, node: &str) -> Caller<'a> {
    let namespace = "/api/v1/namespaces/default";
    post(cluster, &format!("{namespace}/serviceaccounts"), &json!({"metadata": {"name": "robot"}}));
    made(post(cluster, "/api/v1/nodes", &json!({"metadata": {"name": node}})));
    let spec = json!({"nodeName": node, "serviceAccountName": "robot", "containers": [{"name": "c", "image": "i"}]});
    made(post(cluster, &format!("{namespace}/pods"), &json!({"metadata": {"name": node}, "spec": spec})));
    let bound = json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": node}}});
    let token = made(post(cluster, &format!("{namespace}/serviceaccounts/robot/token"), &bound));
    Caller::with_token(cluster, token["status"]["token"].as_str().expect("a token"))
}

/// Browsers can begin a WebSocket only by GET, so that does as much as POST.
#[test]
fn who_may_only_get_runs_nothing_in_a_pod() {
    let cluster = Cluster::start();
    let (alice, subject) = (Caller::with_token(&cluster, "s3cret"), json!({"kind": "User", "name": "alice"}));
    let codes = || {
        ["exec", "attach", "portforward", "log"]
            .map(|what| alice.get(&format!("/api/v1/namespaces/default/pods/none/{what}")).0)
    };
    grant(&cluster, "reader", subject.clone(), &[rule("get", "", "*", &[])]);
    assert_eq!(codes(), [403, 403, 403, 404]);
    grant(&cluster, "runner", subject, &[rule("create", "", "pods/exec", &[])]);
    assert_eq!(codes(), [404, 403, 403, 404]);
}

#[test]
fn roles_say_what_a_user_may_do() {
    let cluster = Cluster::start();
    let alice = Caller::with_token(&cluster, "s3cret");
    let (code, refused) = alice.get(MAPS);
    let why = r#"configmaps is forbidden: User "alice" cannot list resource "configmaps" in API group "" in the namespace "default""#;
    assert_eq!((code, &refused["message"], &refused["reason"]), (403, &json!(why), &json!("Forbidden")));
    assert_eq!(alice.get("/api").0, 200, "everybody may discover what there is");
    assert_eq!(alice.get("/metrics").1["message"], r#"forbidden: User "alice" cannot get path "/metrics""#);

    let roles = format!("{RBAC}/namespaces/default/roles");
    let bindings = format!("{RBAC}/namespaces/default/rolebindings");
    made(post(&cluster, &roles, &role("reader", &["get", "list"], &["configmaps"])));
    let dev = json!({"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": "dev"});
    made(post(&cluster, &bindings, &binding("devs", "reader", dev)));
    alice.until(MAPS, 200);
    assert_eq!(alice.get("/api/v1/configmaps").0, 403, "not in all namespaces");
    assert_eq!(alice.post(MAPS, &json!({"metadata": {"name": "x"}})).0, 403);

    let asked =
        json!({"spec": {"resourceAttributes": {"verb": "list", "resource": "configmaps", "namespace": "default"}}});
    let (code, review) = alice.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &asked);
    assert_eq!((code, &review["status"]["allowed"]), (201, &json!(true)), "{review}");
    let reason = r#"RBAC: allowed by RoleBinding "devs/default" of Role "reader" to Group "dev""#;
    assert_eq!(review["status"]["reason"], reason);
    let rules = json!({"spec": {"namespace": "default"}});
    let (_, all) = alice.post("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &rules);
    let list = all["status"]["resourceRules"].as_array().expect("rules");
    assert!(list.iter().any(|rule| rule["resources"] == json!(["configmaps"])), "{all}");

    // As somebody else, if one may.
    let admin = Caller::with_certificate(&cluster, "admin");
    let (_, me) = admin.send(
        &[
            "-H",
            "Impersonate-User: bob",
            "-H",
            "Impersonate-Group: dev",
            "-H",
            "Content-Type: application/json",
            "-d",
            "{}",
        ],
        "/apis/authentication.k8s.io/v1/selfsubjectreviews",
    );
    assert_eq!(me["status"]["userInfo"], json!({"username": "bob", "groups": ["dev", "system:authenticated"]}), "{me}");
    assert_eq!(alice.send(&["-H", "Impersonate-User: bob"], MAPS).0, 403);
}

#[test]
fn nobody_gives_away_what_he_may_not_do() {
    let cluster = Cluster::start();
    let alice = Caller::with_token(&cluster, "s3cret");
    let roles = format!("{RBAC}/namespaces/default/roles");
    let granted = json!({"metadata": {"name": "granter"}, "rules": [
        {"verbs": ["create", "list"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]});
    made(post(&cluster, &roles, &granted));
    let subject = json!({"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "alice"});
    made(post(&cluster, &format!("{RBAC}/namespaces/default/rolebindings"), &binding("alice", "granter", subject)));
    alice.until(&roles, 200);
    let (code, refused) = alice.post(&roles, &role("greedy", &["get", "delete"], &["pods"]));
    let why = refused["message"].as_str().unwrap_or("");
    assert!(code == 403 && why.contains("attempting to grant RBAC permissions not currently held"), "{refused}");
    assert!(why.ends_with(r#"{APIGroups:[""], Resources:["pods"], Verbs:["delete"]}"#), "{why}");
    assert_eq!(alice.post(&roles, &role("modest", &["get"], &["pods"])).0, 201);
}

#[test]
fn a_service_account_proves_itself_by_a_token_as_long_as_it_is_there() {
    let cluster = Cluster::start();
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    made(post(&cluster, accounts, &json!({"metadata": {"name": "robot"}})));
    let request = json!({"spec": {"expirationSeconds": 600}});
    let token = made(post(&cluster, &format!("{accounts}/robot/token"), &request));
    let text = token["status"]["token"].as_str().expect("a token");
    let robot = Caller::with_token(&cluster, text);
    let (_, me) = robot.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({}));
    assert_eq!(me["status"]["userInfo"]["username"], "system:serviceaccount:default:robot", "{me}");
    assert_eq!(robot.get(MAPS).0, 403);
    let review = json!({"spec": {"token": text}});
    let (_, reviewed) = post(&cluster, "/apis/authentication.k8s.io/v1/tokenreviews", &review);
    let issuer = "https://kubernetes.default.svc.cluster.local";
    assert_eq!(reviewed["status"]["audiences"], json!([issuer]), "{reviewed}");
    let (_, elsewhere) = post(
        &cluster,
        "/apis/authentication.k8s.io/v1/tokenreviews",
        &json!({"spec": {"token": text, "audiences": ["vault"]}}),
    );
    assert!(elsewhere["status"]["authenticated"].is_null() && elsewhere["status"]["error"].is_string(), "{elsewhere}");
    // What others check it with.
    let (_, discovery) = robot.get("/.well-known/openid-configuration");
    assert_eq!(discovery["issuer"], issuer);
    let (_, keys) = robot.get("/openid/v1/jwks");
    assert_eq!((&keys["keys"][0]["kty"], &keys["keys"][0]["alg"]), (&json!("EC"), &json!("ES256")), "{keys}");
    // With its account it ends, within the seconds for which it is trusted.
    assert_eq!(call(&cluster, Method::DELETE, &format!("{accounts}/robot"), &[], b"").0, StatusCode::OK);
    robot.until("/api", 401);
}

#[test]
fn a_node_reads_what_its_pods_need_and_writes_its_own() {
    let cluster = Cluster::start();
    let node = Caller::with_certificate(&cluster, "node");
    let (secrets, pods) = ("/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/pods");
    for name in ["mine", "theirs"] {
        made(post(&cluster, secrets, &json!({"metadata": {"name": name}})));
    }
    made(post(&cluster, "/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "robot"}})));
    let pod = |name: &str, node: &str, secret: &str| {
        json!({"metadata": {"name": name}, "spec": {"nodeName": node, "serviceAccountName": "robot",
            "containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "secret": {"secretName": secret}},
                {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]}})
    };
    let own = made(post(&cluster, pods, &pod("a", "n1", "mine")));
    let other = made(post(&cluster, pods, &pod("b", "n2", "theirs")));
    node.until(&format!("{secrets}/mine"), 200);
    assert_eq!(node.get(&format!("{secrets}/theirs")).0, 403);
    assert_eq!(node.get(secrets).0, 403);
    assert_eq!(node.get("/api/v1/pods?fieldSelector=spec.nodeName%3Dn1").0, 200);
    assert_eq!(node.get("/api/v1/pods").0, 403);
    // Its proxy follows services everywhere.
    assert_eq!(node.get("/apis/discovery.k8s.io/v1/endpointslices").0, 200);

    let status = |name: &str| {
        let body = r#"{"status":{"phase":"Running"}}"#;
        let patch = ["-X", "PATCH", "-H", "Content-Type: application/merge-patch+json", "-d", body];
        node.send(&patch, &format!("{pods}/{name}/status")).0
    };
    assert_eq!((status("a"), status("b")), (200, 403));
    let create = |name: &str| node.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).0;
    assert_eq!((create("n1"), create("n2")), (201, 403));
    let token = |bound: Value| {
        let path = "/api/v1/namespaces/default/serviceaccounts/robot/token";
        node.post(path, &json!({"spec": {"boundObjectRef": bound}})).0
    };
    let reference = |pod: &Value| json!({"kind": "Pod", "apiVersion": "v1", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]});
    assert_eq!(token(reference(&own)), 201);
    assert_eq!((token(reference(&other)), token(Value::Null)), (403, 403));

    assert_eq!(own["metadata"]["name"], "a");
    call(&cluster, Method::DELETE, &format!("{pods}/a?gracePeriodSeconds=0"), &[], b"");
    node.until(&format!("{secrets}/mine"), 403);
}

#[test]
fn a_node_does_not_pay_for_each_time_that_a_pod_names_a_claim() {
    let cluster = Cluster::start();
    let (namespace, node) = ("/api/v1/namespaces/default", Caller::with_certificate(&cluster, "node"));
    made(post(&cluster, &format!("{namespace}/serviceaccounts"), &json!({"metadata": {"name": "robot"}})));
    let volume = |number| json!({"name": format!("v{number}"), "persistentVolumeClaim": {"claimName": "c"}});
    let spec = json!({"nodeName": "n1", "serviceAccountName": "robot", "containers": [{"name": "c", "image": "i"}],
        "volumes": Vec::from_iter((0..1000).map(volume))});
    let pod = made(post(&cluster, &format!("{namespace}/pods"), &json!({"metadata": {"name": "p"}, "spec": spec})));
    node.until(&format!("{namespace}/persistentvolumeclaims/c"), 404);
    let bound = json!({"kind": "Pod", "apiVersion": "v1", "name": "p", "uid": pod["metadata"]["uid"]});
    let request = json!({"spec": {"boundObjectRef": bound, "audiences": ["other"]}});
    let before = cluster.store_metric("etcd_mvcc_range_total");
    let told = node.post(&format!("{namespace}/serviceaccounts/robot/token"), &request).1;
    assert!(told.to_string().contains("not found in pod spec volume"), "{told}");
    assert!(cluster.store_metric("etcd_mvcc_range_total") - before < 500);
}

/// What nodes' pods need is read from all pods, and nobody waits for that but the nodes.
#[test]
fn a_node_that_asks_right_after_a_start_waits_and_is_not_refused() {
    let mut cluster = Cluster::start();
    made(post(&cluster, "/api/v1/namespaces/default/secrets", &json!({"metadata": {"name": "mine"}})));
    let pod = |name: &str| {
        json!({"metadata": {"name": name, "annotations": {"long": "x".repeat(200_000)}}, "spec": {"nodeName": "n1",
            "containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "secret": {"secretName": "mine"}}]}})
    };
    for number in 0..400 {
        made(post(&cluster, "/api/v1/namespaces/default/pods", &pod(&format!("p{number}"))));
    }
    cluster.restart();
    let node = Caller::with_certificate(&cluster, "node");
    let (code, answer) = node.get("/api/v1/namespaces/default/secrets/mine");
    assert_eq!(code, 200, "{answer}");
}

/// Pods are counted by their changes: one that is also in a page of the list, or is missed, would leave a wrong right for good.
#[test]
fn a_node_has_its_rights_though_its_pods_came_and_went_during_a_start() {
    const PODS: usize = 5000;
    let (mut cluster, relay) = Cluster::behind_a_relay();
    let store = cluster.runtime.block_on(etcd_client::Client::connect([&cluster.store], None)).expect("etcd");
    let key = |number: usize| format!("/registry/core/pods/default/p{number:04}");
    let put = move |number: usize, secrets: &[&str]| {
        let volumes = Vec::from_iter(secrets.iter().map(|name| json!({"secret": {"secretName": name}})));
        let metadata = json!({"namespace": "default", "name": format!("p{number:04}")});
        let pod = json!({"metadata": metadata, "spec": {"nodeName": "n1", "volumes": volumes}});
        TxnOp::put(key(number), apiserver_core::stored::encode(&pod, "v1", "Pod", None).to_vec(), None)
    };
    let write = async move |writes: Vec<TxnOp>| {
        store.kv_client().txn(Txn::new().and_then(writes)).await.expect("written");
    };
    for first in (0..PODS).step_by(100) {
        cluster.runtime.block_on(write(Vec::from_iter((first + 1..first + 100).map(|number| put(number, &[])))));
    }
    cluster.runtime.block_on(write(vec![put(1, &["kept"])]));
    let (stop, runtime) = (AtomicBool::new(false), cluster.runtime.handle().clone());
    let secret = |name| format!("/api/v1/namespaces/default/secrets/{name}");
    for lag in [0, 5].map(Duration::from_millis) {
        relay.delay_watches(lag);
        stop.store(false, Ordering::Relaxed);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let some = (0..PODS).step_by(500);
                for _ in (0..5000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    runtime.block_on(write(some.clone().map(|number| put(number, &["kept", "passing"])).collect()));
                    runtime.block_on(write(some.clone().map(|number| TxnOp::delete(key(number), None)).collect()));
                }
            });
            cluster.restart();
            // It may read that, and finds none.
            Caller::with_certificate(&cluster, "node").until(&secret("kept"), 404);
            stop.store(true, Ordering::Relaxed);
        });
        let node = Caller::with_certificate(&cluster, "node");
        cluster.runtime.block_on(write(vec![put(PODS, &["last"])]));
        node.until(&secret("last"), 404);
        assert_eq!(["kept", "passing"].map(|name| node.get(&secret(name)).0), [404, 403]);
        cluster.runtime.block_on(write(vec![TxnOp::delete(key(PODS), None)]));
    }
}

/// What the cluster adds to a pod.
#[test]
fn a_pod_has_the_priority_of_its_class_and_the_limits_of_its_namespace() {
    let cluster = Cluster::start();
    let class = json!({"metadata": {"name": "high"}, "value": 1000});
    made(post(&cluster, "/apis/scheduling.k8s.io/v1/priorityclasses", &class));
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "100m"}, "max": {"memory": "1Gi"},
        "default": {"memory": "1Gi"}}]);
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": limits}});
    made(post(&cluster, "/api/v1/namespaces/default/limitranges", &range));
    let pod = |name: &str, memory: &str| {
        let resources = json!({"limits": {"memory": memory}});
        let spec =
            json!({"priorityClassName": "high", "containers": [{"name": "c", "image": "i", "resources": resources}]});
        post(&cluster, "/api/v1/namespaces/default/pods", &json!({"metadata": {"name": name}, "spec": spec}))
    };
    let admitted = within(Duration::from_secs(10), || {
        let (status, pod) = pod("p", "1Gi");
        if status == StatusCode::CREATED && pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "100m" {
            return Ok(pod);
        }
        call(&cluster, Method::DELETE, "/api/v1/namespaces/default/pods/p", &[], b"");
        Err(pod)
    });
    assert_eq!(admitted["spec"]["priority"], 1000);
    assert_eq!(admitted["spec"]["tolerations"].as_array().map(Vec::len), Some(2));
    let (status, refused) = pod("q", "2Gi");
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert_eq!(
        refused["message"],
        r#"pods "q" is forbidden: maximum memory usage per Container is 1Gi, but limit is 2Gi"#
    );
}

#[test]
fn a_signers_anchors_are_published_by_who_may_attest_for_it() {
    let cluster = Cluster::start();
    let (alice, subject) = (Caller::with_token(&cluster, "s3cret"), json!({"kind": "User", "name": "alice"}));
    let anchor = std::fs::read_to_string(cluster.dir.path().join("ca.crt")).expect("the CA");
    let bundle = json!({"metadata": {"name": "a.io:s:b"}, "spec": {"signerName": "a.io/s", "trustBundle": anchor}});
    let publish = || alice.post("/apis/certificates.k8s.io/v1beta1/clustertrustbundles", &bundle);
    let group = "certificates.k8s.io";
    let rules = [rule("create", group, "clustertrustbundles", &[]), rule("attest", group, "signers", &["b.io/*"])];
    grant(&cluster, "publisher", subject.clone(), &rules);
    let (code, refused) = publish();
    assert!(code == 403 && refused.to_string().contains("not permitted to attest"), "{refused}");
    grant(&cluster, "attester", subject, &[rule("attest", group, "signers", &["a.io/*"])]);
    assert_eq!(publish().0, 201);
}

#[test]
fn a_token_outlives_the_rotation_of_its_key_until_that_is_forgotten() {
    let mut cluster = Cluster::start();
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    made(post(&cluster, accounts, &json!({"metadata": {"name": "robot"}})));
    let issue =
        |cluster: &Cluster| made(post(cluster, &format!("{accounts}/robot/token"), &json!({})))["status"].take();
    let code = |cluster: &Cluster, issued: &Value| {
        Caller::with_token(cluster, issued["token"].as_str().expect("a token")).get("/api").0
    };
    let old = issue(&cluster);

    let keys = cluster.config.authentication.account_tokens.as_mut().expect("keys");
    keys.other_keys = vec![std::mem::replace(&mut keys.signing_key, cluster.dir.path().join("node.key"))];
    cluster.restart();
    let new = issue(&cluster);
    assert_eq!([code(&cluster, &old), code(&cluster, &new)], [200, 200]);

    cluster.config.authentication.account_tokens.as_mut().expect("keys").other_keys.clear();
    cluster.restart();
    assert_eq!([code(&cluster, &old), code(&cluster, &new)], [401, 200]);
}

#[test]
fn all_rights_in_a_group_are_none_in_one_whose_name_ends_with_it() {
    let cluster = Cluster::start();
    let definition = json!({"metadata": {"name": "boats.deep.sea.example"}, "spec": {"group": "deep.sea.example", "scope": "Cluster",
        "names": {"plural": "boats", "kind": "Boat"}, "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
    assert_eq!(post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0, 201);
    grant(&cluster, "sea", json!({"kind": "User", "name": "eve"}), &[rule("*", "sea.example", "*", &[])]);
    let code = |path: &str| call(&cluster, Method::GET, path, &[("impersonate-user", "eve")], b"").0.as_u16();
    assert_eq!(["/apis/deep.sea.example/v1/boats", "/apis/sea.example/v1/boats.deep"].map(code), [403, 404]);
}

#[test]
fn what_is_authorized_as_a_watch_of_usage_is_not_answered_as_a_list() {
    let cluster = Cluster::start();
    let code = |rest| call(&cluster, Method::GET, &format!("/apis/metrics.k8s.io/v1beta1/{rest}"), &[], b"").0.as_u16();
    assert_eq!(["pods", "pods?watch=1", "watch/pods"].map(code), [200, 405, 405]);
}
