//! Webhooks and policies: what a cluster's owner adds to its rules.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::outside;
use crate::settings::{audited, noted};
use crate::wire::{MAPS, call, post};

/// What the webhook says: a label for every object, no to those called `bad`.
fn judge(review: &Value) -> Value {
    let request = &review["request"];
    let mut response = json!({"uid": request["uid"], "allowed": request["name"] != "bad", "warnings": ["seen"]});
    if request["operation"] != "DELETE" && response["allowed"] == true {
        let labels =
            json!([{"op": "add", "path": "/metadata/labels", "value": {"by": request["userInfo"]["username"]}}]);
        response["patchType"] = "JSONPatch".into();
        response["patch"] = STANDARD.encode(labels.to_string()).into();
    }
    json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
}

pub(crate) const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

pub(crate) fn configure(cluster: &Cluster, resource: &str, name: &str, address: SocketAddr, policy: &str) {
    configure_for(cluster, "*", resource, name, address, policy);
}

fn configure_for(cluster: &Cluster, operation: &str, resource: &str, name: &str, address: SocketAddr, policy: &str) {
    let bundle = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA"));
    let rules =
        json!([{"operations": [operation], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    let hook = json!({"name": name, "rules": rules, "failurePolicy": policy, "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"url": format!("https://{address}/"), "caBundle": bundle}});
    let (status, made) =
        post(cluster, &format!("{GROUP}/{resource}"), &json!({"metadata": {"name": name}, "webhooks": [hook]}));
    assert_eq!(status, StatusCode::CREATED, "{made}");
}

/// What was configured counts a moment later.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    within(Duration::from_secs(10), || holds().then_some(()).ok_or(what));
}

/// What the first attempt that succeeds gives. If none does in time, the test fails with what the last one said.
pub(crate) fn within<T, E: Display>(patience: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + patience;
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_webhook_is_told_of_no_more_time_than_its_request_has() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |head, review| {
        let response =
            json!({"uid": review["request"]["uid"], "allowed": false, "status": {"message": head.uri.query()}});
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
    });
    configure(&cluster, "validatingwebhookconfigurations", "clock.sea.example", address, "Fail");
    for (asked, told) in [("50s", "timeout=10s"), ("5s", "timeout=5s")] {
        until(told, || {
            let path = format!("{MAPS}?dryRun=All&timeout={asked}");
            post(&cluster, &path, &json!({"metadata": {"name": "m"}})).1["message"].to_string().contains(told)
        });
    }
}

#[test]
fn each_sort_of_judges_can_be_switched_off() {
    let (mut cluster, nowhere) = (Cluster::start(), SocketAddr::from(([127, 0, 0, 1], 1)));
    let rules =
        json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    let impossible =
        json!({"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/a'}]"}});
    for sort in ["mutating", "validating"] {
        configure(&cluster, &format!("{sort}webhookconfigurations"), &format!("{sort}.sea.example"), nowhere, "Fail");
        // Each kind drops the fields of the others.
        let spec = json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "false"}],
            "mutations": [impossible], "reinvocationPolicy": "Never", "policyName": sort, "validationActions": ["Deny"]});
        for kind in ["policies", "policybindings"] {
            post(
                &cluster,
                &format!("{GROUP}/{sort}admission{kind}"),
                &json!({"metadata": {"name": sort}, "spec": spec}),
            );
        }
    }
    let write = |cluster: &mut Cluster| {
        cluster.restart();
        post(cluster, MAPS, &json!({"metadata": {"name": "m"}}))
    };
    for (plugin, judge) in [
        ("MutatingAdmissionPolicy", "'mutating'"),
        ("MutatingAdmissionWebhook", "mutating.sea"),
        ("ValidatingAdmissionPolicy", "'validating'"),
        ("ValidatingAdmissionWebhook", "validating.sea"),
    ] {
        let refusal = write(&mut cluster).1.to_string();
        assert!(refusal.contains(judge), "{judge}: {refusal}");
        cluster.config.plugins.remove(&plugin.parse().expect("a plugin"));
    }
    assert_eq!(write(&mut cluster).0, StatusCode::CREATED);
}

#[test]
fn webhooks_change_and_refuse_what_is_written() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| judge(review));
    configure(&cluster, "mutatingwebhookconfigurations", "label.sea.example", address, "Fail");
    let mut count = 0;
    until("the webhook isn't asked", || {
        count += 1;
        let (_, made) = post(&cluster, MAPS, &json!({"metadata": {"name": format!("m{count}")}}));
        made["metadata"]["labels"]["by"] == "admin"
    });
    let (status, refused) = post(&cluster, MAPS, &json!({"metadata": {"name": "bad"}}));
    let why = r#"admission webhook "label.sea.example" denied the request without explanation"#;
    assert_eq!((status.as_u16(), &refused["message"]), (400, &json!(why)));
    let (_, dry) = post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "dry"}}));
    assert_eq!(dry["metadata"]["labels"]["by"], "admin");
    // An update is judged as well.
    let patch = [("content-type", "application/merge-patch+json")];
    let path = format!("{MAPS}/m{count}");
    let (_, patched) = call(&cluster, Method::PATCH, &path, &patch, br#"{"metadata":{"labels":{"x":"y"}}}"#);
    assert_eq!(patched["metadata"]["labels"], json!({"by": "admin"}));

    // Nobody answers there: by its policy nothing is written, or all.
    let nowhere: SocketAddr = "127.0.0.1:1".parse().expect("an address");
    configure(&cluster, "validatingwebhookconfigurations", "open.sea.example", nowhere, "Ignore");
    configure(&cluster, "validatingwebhookconfigurations", "closed.sea.example", nowhere, "Fail");
    until("the second webhook isn't asked", || {
        count += 1;
        let (status, refused) = post(&cluster, MAPS, &json!({"metadata": {"name": format!("m{count}")}}));
        let why = refused["message"].as_str().unwrap_or("");
        status.as_u16() == 500 && why.contains(r#"failed calling webhook "closed.sea.example": dial tcp 127.0.0.1:1"#)
    });
    let closed = format!("{GROUP}/validatingwebhookconfigurations/closed.sea.example");
    assert_eq!(call(&cluster, Method::DELETE, &closed, &[], b"").0, StatusCode::OK);
    until("the open one refuses", || call(&cluster, Method::DELETE, &path, &[], b"").0 == StatusCode::OK);
}

/// kube-apiserver goes anywhere, also without TLS, and shows its credentials there.
#[test]
fn a_webhook_is_not_followed_to_another_host() {
    let cluster = Cluster::start();
    let other = outside::serve(cluster.dir.path(), |_, review| judge(review));
    let moved = move |_: &_, _: &_| json!({"@code": 307, "@location": format!("https://{other}/")});
    let address = outside::serve(cluster.dir.path(), moved);
    configure(&cluster, "mutatingwebhookconfigurations", "moved.sea.example", address, "Fail");
    until("it is followed, or not asked", || {
        let (_, answer) = post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "m"}}));
        answer["message"].as_str().is_some_and(|why| why.contains("answered 307"))
    });
}

#[test]
fn a_deletion_is_judged_again_if_its_object_changes_meanwhile() {
    let cluster = Cluster::start();
    let (asked, is_asked) = mpsc::channel();
    let (go_on, may_go_on) = mpsc::channel::<()>();
    let may_go_on = Mutex::new(may_go_on);
    let address = outside::serve(cluster.dir.path(), move |_, review| {
        let request = &review["request"];
        if request["dryRun"] != true {
            _ = asked.send(());
            _ = may_go_on.lock().recv();
        }
        let allowed = request["oldObject"]["metadata"]["labels"]["keep"].is_null();
        let response = json!({"uid": request["uid"], "allowed": allowed});
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
    });
    post(&cluster, MAPS, &json!({"metadata": {"name": "kept", "labels": {"keep": "yes"}}}));
    post(&cluster, MAPS, &json!({"metadata": {"name": "late"}}));
    let hooks = "validatingwebhookconfigurations";
    configure_for(&cluster, "DELETE", hooks, "keep.sea.example", address, "Fail");
    let delete = |name: &str| call(&cluster, Method::DELETE, &format!("{MAPS}/{name}"), &[], b"").0.as_u16();
    until("the webhook isn't asked", || delete("kept?dryRun=All") == 400);

    std::thread::scope(|scope| {
        let deleting = scope.spawn(|| delete("late"));
        is_asked.recv().expect("a review");
        let (media, label) = ([("content-type", "application/merge-patch+json")], json!({"labels": {"keep": "yes"}}));
        let label = json!({"metadata": label}).to_string();
        let (labelled, _) = call(&cluster, Method::PATCH, &format!("{MAPS}/late"), &media, label.as_bytes());
        drop(go_on);
        assert_eq!(labelled, StatusCode::OK);
        assert_eq!(deleting.join().expect("an answer"), 400);
    });
}

#[test]
fn a_pods_deletion_is_judged_by_the_grace_that_it_gets() {
    let (cluster, pods) = (Cluster::start(), "/api/v1/namespaces/default/pods");
    let rules = json!([{"operations": ["DELETE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    let expression = "!has(request.options.gracePeriodSeconds) || request.options.gracePeriodSeconds > 0";
    let policy = json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": expression}]});
    let binding = json!({"policyName": "a", "validationActions": ["Deny"]});
    let pod = json!({"nodeName": "n", "terminationGracePeriodSeconds": 0, "containers": [{"name": "c", "image": "i"}]});
    for (path, spec) in [
        (pods.to_owned(), pod),
        (format!("{GROUP}/validatingadmissionpolicies"), policy),
        (format!("{GROUP}/validatingadmissionpolicybindings"), binding),
    ] {
        let (status, made) = post(&cluster, &path, &json!({"metadata": {"name": "a"}, "spec": spec}));
        assert_eq!(status, StatusCode::CREATED, "{made}");
    }
    let delete = |rest: &str| call(&cluster, Method::DELETE, &format!("{pods}{rest}dryRun=All"), &[], b"").0.as_u16();
    until("the policy doesn't count", || delete("/a?gracePeriodSeconds=0&") == 422);
    assert_eq!(["/a?", "/a?gracePeriodSeconds=-1&", "?"].map(delete), [422, 200, 200]);
}

#[test]
fn policies_demand_what_their_expressions_say() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let rules = json!([{"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    let validation = json!({"expression": "size(object.data) <= int(params.data.most)", "message": "too many keys"});
    let policy = json!({"metadata": {"name": "few"}, "spec": {"matchConstraints": {"resourceRules": rules},
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "validations": [validation]}});
    let binding = json!({"metadata": {"name": "few-here"}, "spec": {"policyName": "few", "validationActions": ["Deny"],
        "paramRef": {"name": "limits", "namespace": "kube-public", "parameterNotFoundAction": "Deny"}}});
    let limits = json!({"metadata": {"name": "limits"}, "data": {"most": "1"}});
    for (path, object) in [
        ("/api/v1/namespaces/kube-public/configmaps".to_owned(), &limits),
        (format!("{GROUP}/validatingadmissionpolicies"), &policy),
        (format!("{GROUP}/validatingadmissionpolicybindings"), &binding),
    ] {
        let (status, made) = post(&cluster, &path, object);
        assert_eq!(status, StatusCode::CREATED, "{made}");
    }
    let mut count = 0;
    until("the policy doesn't count", || {
        count += 1;
        let object = json!({"metadata": {"name": format!("m{count}")}, "data": {"a": "1", "b": "2"}});
        let (status, refused) = post(&cluster, MAPS, &object);
        let why = refused["message"].as_str().unwrap_or("");
        status.as_u16() == 422
            && why.ends_with("ValidatingAdmissionPolicy 'few' with binding 'few-here' denied request: too many keys")
    });
    assert_eq!(
        post(&cluster, MAPS, &json!({"metadata": {"name": "small"}, "data": {"a": "1"}})).0,
        StatusCode::CREATED
    );

    // Parameters are followed, not read for each write.
    let raised = json!({"metadata": {"name": "limits"}, "data": {"most": "2"}});
    let media = [("content-type", "application/json")];
    let path = "/api/v1/namespaces/kube-public/configmaps/limits";
    assert_eq!(call(&cluster, Method::PUT, path, &media, raised.to_string().as_bytes()).0, StatusCode::OK);
    let make = |data| post(&cluster, MAPS, &json!({"metadata": {"generateName": "m"}, "data": data})).0;
    assert_eq!(make(json!({"a": "1", "b": "2"})), 201);
    relay.close();
    assert_eq!(make(json!({"a": "1", "b": "2", "c": "3"})), 422);
    relay.open();
}

/// Who judges a kind of write is remembered, and so is that nobody does.
#[test]
fn a_policy_whose_rules_change_judges_what_they_name_now() {
    let (cluster, merge) = (Cluster::start(), [("content-type", "application/merge-patch+json")]);
    let naming = |resource: &str| {
        let rules =
            json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [resource]}]);
        json!({"metadata": {"name": "no"},
            "spec": {"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "false"}]}})
    };
    let codes = || {
        let make = |of| {
            post(&cluster, &format!("/api/v1/namespaces/default/{of}"), &json!({"metadata": {"generateName": "a"}}))
        };
        ["secrets", "configmaps"].map(|of| make(of).0.as_u16())
    };
    let policies = format!("{GROUP}/validatingadmissionpolicies");
    post(&cluster, &policies, &naming("secrets"));
    let binding = json!({"metadata": {"name": "no"}, "spec": {"policyName": "no", "validationActions": ["Deny"]}});
    post(&cluster, &format!("{GROUP}/validatingadmissionpolicybindings"), &binding);
    until("secrets to be refused", || codes() == [422, 201]);
    call(&cluster, Method::PATCH, &format!("{policies}/no"), &merge, naming("configmaps").to_string().as_bytes());
    until("maps to be refused instead", || codes() == [201, 422]);
}

#[test]
fn policies_change_what_is_written() {
    let cluster = Cluster::start();
    let rules =
        json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    let label = r#"Object{metadata: Object.metadata{labels: {"by": request.userInfo.username}}}"#;
    let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}});
    let policy = json!({"metadata": {"name": "who"}, "spec": {"matchConstraints": {"resourceRules": rules},
        "reinvocationPolicy": "Never", "mutations": [mutation]}});
    let binding = json!({"metadata": {"name": "who-here"}, "spec": {"policyName": "who"}});
    assert_eq!(post(&cluster, &format!("{GROUP}/mutatingadmissionpolicies"), &policy).0, StatusCode::CREATED);
    assert_eq!(post(&cluster, &format!("{GROUP}/mutatingadmissionpolicybindings"), &binding).0, StatusCode::CREATED);
    let mut count = 0;
    until("the policy doesn't count", || {
        count += 1;
        let (_, made) = post(&cluster, MAPS, &json!({"metadata": {"name": format!("m{count}")}, "data": {"a": "1"}}));
        made["metadata"]["labels"]["by"] == "admin" && made["data"]["a"] == "1"
    });
}

#[test]
fn neither_authors_nor_policies_forge_what_the_cluster_says_of_an_object() {
    let cluster = Cluster::start();
    let rules = json!([{"operations": ["CREATE", "UPDATE"], "apiGroups": ["*"], "apiVersions": ["v1"], "resources": ["certificatesigningrequests"]}]);
    let forged = r#"[JSONPatch{op: "add", path: "/metadata/labels", value: {"seen": request.operation}},
        JSONPatch{op: "add", path: oldObject == null ? "/spec/username" : "/metadata/namespace", value: "forged"}]"#;
    let policy = json!({"matchConstraints": {"resourceRules": rules}, "reinvocationPolicy": "IfNeeded",
        "matchConditions": [{"name": "alive", "expression": "!has(object.metadata.deletionTimestamp)"}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": forged}}]});
    for (resource, spec) in [("policies", policy), ("policybindings", json!({"policyName": "p"}))] {
        let (code, answer) = post(
            &cluster,
            &format!("{GROUP}/mutatingadmission{resource}"),
            &json!({"metadata": {"name": "p"}, "spec": spec}),
        );
        assert_eq!(code, 201, "{answer}");
    }
    let key = rcgen::KeyPair::generate().expect("a key");
    let request =
        rcgen::CertificateParams::default().serialize_request(&key).and_then(|it| it.pem()).expect("a request");
    let asked = json!({"metadata": {"generateName": "r", "deletionTimestamp": "2001-01-01T00:00:00Z"},
        "spec": {"request": STANDARD.encode(request), "signerName": "sea.example/s", "usages": ["client auth"]}});
    let (requests, mut made) = ("/apis/certificates.k8s.io/v1/certificatesigningrequests", Value::Null);
    until("the policy is passed over", || {
        made = post(&cluster, requests, &asked).1;
        assert_eq!(made["spec"]["username"], "admin", "{made}");
        made["metadata"]["labels"]["seen"] == "CREATE"
    });
    let path = format!("{requests}/{}", made["metadata"]["name"].as_str().expect("a name"));
    let (_, changed) = call(&cluster, Method::PUT, &path, &[], made.to_string().as_bytes());
    assert_eq!(changed["metadata"]["labels"]["seen"], "UPDATE", "{changed}");
    assert_eq!(changed["metadata"].get("namespace"), None);
}

#[test]
fn bindings_evictions_and_connections_are_judged() {
    let cluster = Cluster::start();
    let rules = json!([{"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/*"]}]);
    let validations = json!([
        {"expression": "request.kind.kind != 'Binding' || object.target.name != 'closed'"},
        {"expression": "request.kind.kind != 'PodExecOptions' || object.command != ['rm', '-r']"},
        {"expression": "request.kind.group != 'policy'"},
    ]);
    let policy = json!({"matchConstraints": {"resourceRules": rules}, "validations": validations});
    let pods = "/api/v1/namespaces/default/pods";
    for (path, spec) in [
        (pods.to_owned(), json!({"containers": [{"name": "c", "image": "i"}]})),
        (format!("{GROUP}/validatingadmissionpolicies"), policy),
        (
            format!("{GROUP}/validatingadmissionpolicybindings"),
            json!({"policyName": "p", "validationActions": ["Deny"]}),
        ),
    ] {
        assert_eq!(post(&cluster, &path, &json!({"metadata": {"name": "p"}, "spec": spec})).0, StatusCode::CREATED);
    }
    let exec = |query: &str| call(&cluster, Method::GET, &format!("{pods}/p/exec?{query}"), &[], b"").0;
    until("the policy doesn't count", || exec("command=rm&command=-r") == 422);
    assert_eq!(exec("command=rm&command=-r&dryRun=All"), 400, "it doesn't come so far");
    assert_eq!(exec("command=ls"), 400, "it is let through, and asks for no upgrade");
    assert_eq!(post(&cluster, &format!("{pods}/p/eviction"), &json!({"metadata": {"name": "p"}})).0, 422);
    let binding = |node: &str| json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": node}});
    assert_eq!(post(&cluster, &format!("{pods}/p/binding"), &binding("closed")).0, 422);
    let both = json!({"kind": "List", "items": [binding("closed"), binding("open")]});
    let (_, answer) = post(&cluster, "/api/v1/namespaces/default/bindings", &both);
    assert_eq!([&answer["items"][0]["code"], &answer["items"][1]["code"]], [422, 201], "{answer}");
}

#[test]
fn a_webhook_keeps_its_connection_and_has_its_say_in_the_audit_log() {
    let cluster = audited("{kind: Policy, rules: [{level: Metadata}]}");
    let address = outside::serve(cluster.dir.path(), |request, review| {
        let mut answer = judge(review);
        answer["response"]["auditAnnotations"]["from"] = json!(request.extensions.get::<SocketAddr>());
        answer
    });
    configure(&cluster, "mutatingwebhookconfigurations", "label.sea.example", address, "Fail");
    let mut senders = Vec::new();
    until("nothing is noted", || {
        post(&cluster, MAPS, &json!({"metadata": {"generateName": "m"}}));
        let events = noted(&cluster, 1).into_iter();
        senders = events.filter_map(|event| event["annotations"].get("label.sea.example/from").cloned()).collect();
        senders.len() >= 10
    });
    senders.dedup();
    assert!(senders.len() < 5, "{senders:?}");
}

/// Changes what [`configure`] made.
fn set(cluster: &Cluster, name: &str, field: &str, value: Value) {
    let patch = json!([{"op": "add", "path": format!("/webhooks/0/{field}"), "value": value}]).to_string();
    let (path, kind) = (format!("{GROUP}/validatingwebhookconfigurations/{name}"), "application/json-patch+json");
    let (status, changed) = call(cluster, Method::PATCH, &path, &[("content-type", kind)], patch.as_bytes());
    assert_eq!(status, StatusCode::OK, "{changed}");
}

#[test]
fn a_webhook_is_told_how_long_it_has_and_is_not_waited_for_longer() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |asked, review| {
        // Time is the subject: it takes longer than it is told that it has.
        std::thread::sleep(Duration::from_secs(if asked.uri.query() == Some("timeout=1s") { 2 } else { 0 }));
        judge(review)
    });
    configure(&cluster, "validatingwebhookconfigurations", "slow.sea.example", address, "Fail");
    set(&cluster, "slow.sea.example", "timeoutSeconds", 1.into());
    // Kubernetes' conformance test looks for these words.
    let why = format!("Post \"https://{address}/?timeout=1s\": context deadline exceeded");
    until("it isn't given up", || {
        post(&cluster, MAPS, &json!({"metadata": {"generateName": "m"}})).1["message"]
            .as_str()
            .is_some_and(|message| message.ends_with(&why))
    });
}

#[test]
fn a_webhook_behind_a_service_proves_that_it_is_of_that_service() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| judge(review));
    let name = "served.sea.example";
    configure(&cluster, "validatingwebhookconfigurations", name, address, "Fail");
    let bundle = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA"));
    // Its certificate is for the Service `hook`.
    for (service, said) in [("other", "certificate"), ("hook", "denied the request")] {
        let spec = json!({"type": "ExternalName", "externalName": "localhost"});
        post(&cluster, "/api/v1/namespaces/default/services", &json!({"metadata": {"name": service}, "spec": spec}));
        let place = json!({"name": service, "namespace": "default", "port": address.port()});
        set(&cluster, name, "clientConfig", json!({"service": place, "caBundle": bundle}));
        let answer = || post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "bad"}})).1;
        until(said, || answer()["message"].as_str().is_some_and(|message| message.contains(said)));
    }
}

#[test]
fn a_namespace_is_exempt_by_its_labels_from_its_first_moment() {
    let cluster = Cluster::start();
    let (name, nowhere) = ("closed.sea.example", "127.0.0.1:1".parse().expect("an address"));
    configure(&cluster, "validatingwebhookconfigurations", name, nowhere, "Fail");
    set(&cluster, name, "namespaceSelector", json!({"matchLabels": {"kubernetes.io/metadata.name": "default"}}));
    let write = |maps: &str| post(&cluster, maps, &json!({"metadata": {"generateName": "m"}})).0.as_u16();
    until("it isn't in force", || write(MAPS) == 500 && write("/api/v1/namespaces/kube-public/configmaps") == 201);
    // Large objects keep the news of a namespace waiting.
    let large = json!({"metadata": {"generateName": "s"}, "stringData": {"a": "a".repeat(500_000)}});
    std::thread::scope(|scope| {
        scope.spawn(|| (0..60).for_each(|_| drop(post(&cluster, "/api/v1/namespaces/default/secrets", &large))));
        for young in (0..200).map(|number| format!("young-{number}")) {
            post(&cluster, "/api/v1/namespaces", &json!({"metadata": {"name": young}}));
            assert_eq!(write(&format!("/api/v1/namespaces/{young}/configmaps")), 201);
        }
    });
}

#[test]
fn the_audit_log_tells_what_webhooks_did_and_their_patches_only_beside_the_object() {
    let rules = "[{level: Metadata, namespaces: [default]}, {level: Request, namespaces: [kube-public]}]";
    let cluster = audited(&format!("{{kind: Policy, omitStages: [RequestReceived], rules: {rules}}}"));
    let address = outside::serve(cluster.dir.path(), |_, review| judge(review));
    configure(&cluster, "mutatingwebhookconfigurations", "away.sea.example", ([127, 0, 0, 1], 1).into(), "Ignore");
    configure(&cluster, "mutatingwebhookconfigurations", "label.sea.example", address, "Fail");
    let mut count = 0;
    let mut make = |path: &str| {
        count += 1;
        post(&cluster, path, &json!({"metadata": {"generateName": "m"}})).1["metadata"]["labels"]["by"] == "admin"
    };
    until("the webhook isn't asked", || make(MAPS));
    make("/api/v1/namespaces/kube-public/configmaps");
    let events = noted(&cluster, count);
    let [.., brief, whole] = &events[..] else { panic!("{events:?}") };
    let told = |event: &Value, what: &str, index: u8| {
        event["annotations"][format!("{what}.webhook.admission.k8s.io/round_0_index_{index}")]
            .as_str()
            .map(str::to_owned)
    };
    assert_eq!(told(brief, "failed-open.mutation", 0).as_deref(), Some("away.sea.example"));
    let mutated = r#"{"configuration":"label.sea.example","mutated":true,"webhook":"label.sea.example"}"#;
    assert_eq!((told(brief, "mutation", 1).as_deref(), told(brief, "patch", 1)), (Some(mutated), None));
    assert!(told(whole, "patch", 1).is_some_and(|patch| patch.contains("/metadata/labels")), "{whole}");
}

#[test]
fn a_second_round_takes_neither_overhead_nor_account_from_a_pod() {
    let cluster = Cluster::told(&[], |config, _| config.plugins = apiserver_server::Plugin::usual());
    post(&cluster, "/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}}));
    let class = json!({"metadata": {"name": "vm"}, "handler": "h", "overhead": {"podFixed": {"cpu": "1"}}});
    assert_eq!(post(&cluster, "/apis/node.k8s.io/v1/runtimeclasses", &class).0, 201);
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let fields = review["request"]["object"]["metadata"]["annotations"]["drop"].as_str().unwrap_or("");
        let patch: Value = fields.split(' ').map(|it| json!({"op": "remove", "path": format!("/spec/{it}")})).collect();
        let mut answer = judge(review);
        answer["response"]["patch"] = STANDARD.encode(patch.to_string()).into();
        answer
    });
    configure(&cluster, "mutatingwebhookconfigurations", "drop.sea.example", address, "Fail");
    let change = br#"[{"op": "add", "path": "/webhooks/0/reinvocationPolicy", "value": "IfNeeded"},
        {"op": "add", "path": "/webhooks/0/rules/0/resources", "value": ["pods"]}]"#;
    let path = format!("{GROUP}/mutatingwebhookconfigurations/drop.sea.example");
    assert_eq!(call(&cluster, Method::PATCH, &path, &[("content-type", "application/json-patch+json")], change).0, 200);
    let without = |fields: &str| {
        let pod = json!({"metadata": {"name": "p", "annotations": {"drop": fields}}, "spec": {"runtimeClassName": "vm",
            "automountServiceAccountToken": false, "containers": [{"name": "c", "image": "i"}]}});
        post(&cluster, "/api/v1/namespaces/default/pods?dryRun=All", &pod)
    };
    until("its overhead is taken", || without("overhead").1.to_string().contains("Overhead doesn't match"));
    assert!(without("serviceAccountName serviceAccount").1.to_string().contains("no service account specified"));
    assert_eq!(without("tolerations").0, 201);
}
