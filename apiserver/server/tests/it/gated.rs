//! Kinds that no packaged kube-apiserver serves as 1.36 does: pods' certificates, groups of pods, pools' status, migrations.

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _, SigningKey as _};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::wire::{call, post};

const NODE: [(&str, &str); 2] = [("impersonate-user", "system:node:n"), ("impersonate-group", "system:nodes")];
const REQUESTS: &str = "/apis/certificates.k8s.io/v1beta1/namespaces/default/podcertificaterequests";

fn with(object: &Value, change: Value) -> Value {
    let mut changed = object.clone();
    api::merge::merge_patch(&mut changed, &change);
    changed
}

#[track_caller]
fn is_refused(answer: &Value, why: &str) {
    assert!(answer["message"].as_str().is_some_and(|said| said.contains(why)), "{answer}");
}

/// A pod that mounts a certificate, and what its node says of it.
fn pod(cluster: &Cluster) -> Value {
    let make = |path, name, spec| {
        post(cluster, path, &json!({"metadata": {"name": name}, "spec": spec})).1["metadata"]["uid"].take()
    };
    let source =
        json!({"podCertificate": {"signerName": "a.io/b", "keyType": "ECDSAP256", "credentialBundlePath": "p"}});
    let spec = json!({"nodeName": "n", "serviceAccountName": "a", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "projected": {"sources": [source]}}]});
    json!({"signerName": "a.io/b", "nodeName": "n", "nodeUID": make("/api/v1/nodes", "n", Value::Null),
        "serviceAccountName": "a", "serviceAccountUID": make("/api/v1/namespaces/default/serviceaccounts", "a", Value::Null),
        "podName": "p", "podUID": make("/api/v1/namespaces/default/pods", "p", spec)})
}

fn stub(key: &KeyPair) -> Vec<u8> {
    CertificateParams::default().serialize_request(key).expect("a request").der().to_vec()
}

#[test]
fn a_node_asks_for_its_own_pods_and_with_a_key_that_it_has() {
    let cluster = Cluster::start();
    let pod = pod(&cluster);
    let ask = |spec: &Value| {
        let request = json!({"metadata": {"generateName": "r"}, "spec": spec}).to_string();
        call(&cluster, Method::POST, REQUESTS, &NODE, request.as_bytes()).1
    };
    for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519] {
        let key = KeyPair::generate_for(algorithm).expect("a key");
        let proving = |uid: &str| {
            let proof = STANDARD.encode(key.sign(uid.as_bytes()).expect("a signature"));
            with(
                &pod,
                json!({"pkixPublicKey": STANDARD.encode(key.subject_public_key_info()), "proofOfPossession": proof}),
            )
        };
        assert_eq!(ask(&proving(pod["podUID"].as_str().expect("a UID")))["message"], Value::Null);
        is_refused(&ask(&proving("another pod")), "could not verify");

        let mut stub = stub(&key);
        let spec = with(&pod, json!({"stubPKCS10Request": STANDARD.encode(&stub)}));
        assert_eq!(ask(&spec)["spec"]["maxExpirationSeconds"], 86_400);
        for field in ["nodeUID", "podName", "podUID", "serviceAccountName", "serviceAccountUID"] {
            is_refused(&ask(&with(&spec, json!({field: "other"}))), "not that of the running pod");
        }
        is_refused(&ask(&with(&spec, json!({"signerName": "a.io/other"}))), "mounts no certificate");
        *stub.last_mut().expect("a signature") ^= 1;
        is_refused(&ask(&with(&pod, json!({"stubPKCS10Request": STANDARD.encode(stub)}))), "invalid signature");
    }
    let list =
        |selector: &str| call(&cluster, Method::GET, &format!("{REQUESTS}?fieldSelector={selector}"), &NODE, b"");
    let own = list("spec.nodeName%3Dn,spec.podName%3Dp,spec.signerName%3Da.io/b").1;
    assert_eq!(own["items"].as_array().map(Vec::len), Some(4), "{own}");
    assert_eq!(list("spec.nodeName%3Dother").0.as_u16(), 403);
}

#[test]
fn a_signer_issues_what_was_asked_for_once() {
    let (cluster, [key, other]) = (Cluster::start(), [(); 2].map(|()| KeyPair::generate().expect("a key")));
    let spec = with(&pod(&cluster), json!({"stubPKCS10Request": STANDARD.encode(stub(&key))}));
    let request = post(&cluster, REQUESTS, &json!({"metadata": {"name": "r"}, "spec": spec})).1;
    assert_eq!(request["message"], Value::Null);
    let now = Timestamp::now();
    // In minutes from now.
    let issue = |key: &KeyPair, times: [i64; 3]| {
        let [from, renewal, until] = times.map(|minutes| now + SignedDuration::from_mins(minutes));
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (SystemTime::from(from).into(), SystemTime::from(until).into());
        let chain = params.self_signed(key).expect("a certificate").pem();
        let [from, renewal, until] = [from, renewal, until].map(|time| format!("{time:.0}"));
        let status = json!({"status": {"certificateChain": chain, "notBefore": from, "notAfter": until, "beginRefreshAt": renewal,
            "conditions": [{"type": "Issued", "status": "True", "reason": "Fine", "lastTransitionTime": from}]}});
        let merge = [("content-type", "application/merge-patch+json")];
        call(&cluster, Method::PATCH, &format!("{REQUESTS}/r/status"), &merge, status.to_string().as_bytes()).1
    };
    is_refused(&issue(&other, [0, 60, 120]), "not issued to the requested public key");
    is_refused(&issue(&key, [0, 60, 25 * 60]), "maxExpirationSeconds");
    is_refused(&issue(&key, [0, 115, 120]), "beginRefreshAt");
    for from in [-10, 10] {
        is_refused(&issue(&key, [from, 60, 120]), "within 5 minutes");
    }
    assert_eq!(issue(&key, [0, 60, 120])["message"], Value::Null);
    is_refused(&issue(&key, [0, 70, 120]), "immutable");
}

#[test]
fn a_group_is_made_of_a_template_that_is_there() {
    let cluster = Cluster::start();
    let make = |resource: &str, spec: Value| {
        let path = format!("/apis/scheduling.k8s.io/v1alpha2/namespaces/default/{resource}");
        post(&cluster, &path, &json!({"metadata": {"name": "w"}, "spec": spec})).1
    };
    let group = |template: &str| {
        let named = json!({"workload": {"workloadName": "w", "podGroupTemplateName": template}});
        make("podgroups", json!({"schedulingPolicy": {"basic": {}}, "podGroupTemplateRef": named}))
    };
    is_refused(&group("t"), r#"Workload "w" not found"#);
    make("workloads", json!({"podGroupTemplates": [{"name": "t", "schedulingPolicy": {"basic": {}}}]}));
    is_refused(&group("u"), r#"PodGroupTemplate "u" not found"#);
    assert_eq!(group("t")["metadata"]["finalizers"], json!(["scheduling.k8s.io/podgroup-protection"]));
}

#[test]
fn a_job_whose_pods_are_a_gang_keeps_its_parallelism() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let cluster = Cluster::start();
    let job = |name: &str, group: Value| {
        let pod =
            json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}], "schedulingGroup": group});
        let (code, made) =
            post(&cluster, JOBS, &json!({"metadata": {"name": name}, "spec": {"template": {"spec": pod}}}));
        assert_eq!(code, 201, "{made}");
        json!([{"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": made["metadata"]["uid"], "controller": true}])
    };
    for group in ["gang", "basic", "absent"] {
        job(group, json!({"podGroupName": group}));
    }
    job("plain", Value::Null);
    let (gang, basic) = (json!({"gang": {"minCount": 1}}), json!({"basic": {}}));
    let owner = job("owner", Value::Null);
    for (name, policy, owners) in [("gang", &gang, json!([])), ("basic", &basic, json!([])), ("owned", &gang, owner)] {
        let group =
            json!({"metadata": {"name": name, "ownerReferences": owners}, "spec": {"schedulingPolicy": policy}});
        assert_eq!(post(&cluster, "/apis/scheduling.k8s.io/v1alpha2/namespaces/default/podgroups", &group).0, 201);
    }
    let change = |name: &str, spec: Value| {
        let (merge, patch) = ([("content-type", "application/merge-patch+json")], json!({"spec": spec}).to_string());
        call(&cluster, Method::PATCH, &format!("{JOBS}/{name}"), &merge, patch.as_bytes()).0.as_u16()
    };
    let codes = ["gang", "owner", "basic", "absent", "plain"].map(|name| change(name, json!({"parallelism": 2})));
    assert_eq!(codes, [403, 403, 200, 200, 200]);
    assert_eq!(change("gang", json!({"suspend": true})), 200);
}

#[test]
fn a_version_that_is_switched_off_is_neither_served_nor_told_of() {
    let cluster = Cluster::told(&[], |config, _| {
        config.runtime_config = "api/alpha=false,api/beta=false,resource.k8s.io/v1beta2".parse().expect("valid");
    });
    let get = |path: &str, accept| call(&cluster, Method::GET, path, &[("accept", accept)], b"");
    for (version, code) in [("v1", 200), ("v1beta2", 200), ("v1beta1", 404)] {
        let own = format!("/apis/resource.k8s.io/{version}");
        for path in [format!("{own}/deviceclasses"), format!("/openapi/v3{own}"), own] {
            assert_eq!(get(&path, "*/*").0, code, "{path}");
        }
    }
    assert_eq!(get("/apis/storagemigration.k8s.io", "*/*").0, 404, "it has no other version");
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    crate::judges::until("versions are registered", || get(services, "*/*").1.to_string().contains("v1beta2"));
    for path in ["/", "/apis", "/openapi/v2", "/openapi/v3", services] {
        let told = get(path, "*/*").1.to_string();
        let names = |version| {
            [
                format!("/apis/resource.k8s.io/{version}"),
                format!("{version}.resource.k8s.io"),
                format!("\"resource.k8s.io/{version}\",\"version"),
            ]
        };
        let has = |version| names(version).iter().any(|name| told.contains(name));
        assert_eq!(["v1beta2", "v1beta1", "v1alpha3"].map(has), [true, false, false], "{path}");
    }
    assert!(!get("/apis", aggregated).1.to_string().contains("v1alpha"));
}

#[test]
fn a_question_about_pools_is_answered_once_and_a_migration_has_one_end() {
    const QUESTIONS: &str = "/apis/resource.k8s.io/v1alpha3/resourcepoolstatusrequests";
    const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";
    let cluster = Cluster::start();
    let make = |path, spec| post(&cluster, path, &json!({"metadata": {"name": "a"}, "spec": spec})).1;
    let say = |path, status: Value| {
        let (media, patch) = ([("content-type", "application/merge-patch+json")], json!({"status": status}));
        call(&cluster, Method::PATCH, &format!("{path}/a/status"), &media, patch.to_string().as_bytes()).1
    };
    is_refused(&make(QUESTIONS, json!({})), "spec.driver: Required value");
    make(QUESTIONS, json!({"driver": "gpu.example"}));
    assert_eq!(say(QUESTIONS, json!({"poolCount": 0}))["status"]["poolCount"], 0);
    is_refused(&say(QUESTIONS, json!({"poolCount": 1})), "field is immutable");

    make(MIGRATIONS, json!({"resource": {"group": "apps", "resource": "deployments"}}));
    let end = |end| {
        json!({"conditions": [{"type": end, "status": "True", "reason": "R", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]})
    };
    assert_eq!(say(MIGRATIONS, end("Succeeded"))["status"]["conditions"][0]["type"], "Succeeded");
    is_refused(&say(MIGRATIONS, end("Failed")), "Succeeded condition cannot be set to false");
}
