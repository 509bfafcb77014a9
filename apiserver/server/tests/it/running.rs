//! Pods that run, and what may still be asked of them; objects that get what their classes say.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

const PODS: &str = "/api/v1/namespaces/default/pods";

fn patch(cluster: &Cluster, path: &str, patch: &Value) -> (StatusCode, Value) {
    let headers = [("content-type", "application/strategic-merge-patch+json")];
    call(cluster, Method::PATCH, path, &headers, patch.to_string().as_bytes())
}

fn made(answer: (StatusCode, Value)) -> Value {
    assert_eq!(answer.0, StatusCode::CREATED, "{}", answer.1);
    answer.1
}

#[test]
fn a_running_pod_gets_a_shell_and_more_memory_and_nothing_else() {
    let cluster = Cluster::start();
    let resources = json!({"requests": {"memory": "64Mi"}, "limits": {"memory": "128Mi"}});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "web:1", "resources": resources}]}});
    assert_eq!(made(post(&cluster, PODS, &pod))["metadata"]["generation"], 1);

    let more = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "web:2", "resources": {"limits": {"memory": "256Mi"}}}]}});
    let (code, refused) = patch(&cluster, &format!("{PODS}/p"), &more);
    assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY, "{refused}");
    let resize = |spec: Value| patch(&cluster, &format!("{PODS}/p/resize?dryRun=All"), &json!({"spec": spec})).1;
    made(post(
        &cluster,
        "/api/v1/nodes",
        &json!({"metadata": {"name": "n"}, "status": {"capacity": {"memory": "100Mi"}}}),
    ));
    let too_much = resize(json!({"containers": [{"name": "c", "resources": {"requests": {"memory": "101Mi"}}}]}));
    assert_eq!(too_much["details"]["causes"][0]["reason"], "NodeCapacity", "{too_much}");
    let whole = json!({"resources": {"requests": {"memory": "90Mi"}}});
    assert_eq!(resize(whole.clone())["code"], 403);
    patch(
        &cluster,
        "/api/v1/nodes/n/status",
        &json!({"status": {"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]}}),
    );
    assert_eq!(resize(whole)["spec"]["resources"]["requests"]["memory"], "90Mi");
    let (code, resized) = patch(&cluster, &format!("{PODS}/p/resize"), &more);
    assert_eq!(code, StatusCode::OK, "{resized}");
    let container = &resized["spec"]["containers"][0];
    assert_eq!((&container["image"], &container["resources"]["limits"]["memory"]), (&json!("web:1"), &json!("256Mi")));
    assert_eq!((&resized["metadata"]["generation"], &resized["metadata"]["labels"]), (&json!(2), &Value::Null));

    let shell =
        json!({"spec": {"ephemeralContainers": [{"name": "sh", "image": "busybox", "targetContainerName": "c"}]}});
    let (code, given) = patch(&cluster, &format!("{PODS}/p/ephemeralcontainers"), &shell);
    assert_eq!((code, &given["spec"]["ephemeralContainers"][0]["name"]), (StatusCode::OK, &json!("sh")), "{given}");
    assert_eq!(given["metadata"]["generation"], 3);
    let gone = json!({"spec": {"ephemeralContainers": [{"$patch": "delete", "name": "sh"}]}});
    let (code, refused) = patch(&cluster, &format!("{PODS}/p/ephemeralcontainers"), &gone);
    assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY, "{refused}");

    // What the namespace forbids can't come in by this door either.
    let strict = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    assert_eq!(patch(&cluster, "/api/v1/namespaces/default", &strict).0, StatusCode::OK);
    let root = json!({"spec": {"ephemeralContainers": [{"name": "root", "image": "busybox", "securityContext": {"privileged": true}}]}});
    until("a privileged container is let in", || {
        let (code, answer) = patch(&cluster, &format!("{PODS}/p/ephemeralcontainers?dryRun=All"), &root);
        code == StatusCode::FORBIDDEN && answer["message"].as_str().unwrap_or("").contains("privileged")
    });
}

#[test]
fn a_pod_is_resized_only_on_a_node_that_can_do_it() {
    let cluster = Cluster::start();
    let asks =
        |name: &str, memory: &str| json!([{"name": name, "image": "i", "resources": {"requests": {"memory": memory}}}]);
    let spec = json!({"nodeName": "n", "initContainers": asks("first", "32Mi"), "containers": asks("c", "64Mi")});
    made(post(&cluster, PODS, &json!({"metadata": {"name": "p"}, "spec": spec})));
    let resize = |spec: &Value| patch(&cluster, &format!("{PODS}/p/resize?dryRun=All"), &json!({"spec": spec})).1;
    let is_refused = |answer: Value, why: &str| {
        assert!(answer["code"] == 403 && answer["message"].as_str().unwrap_or("").contains(why), "{answer}");
    };
    let (first, usual) = (json!({"initContainers": asks("first", "48Mi")}), json!({"containers": asks("c", "96Mi")}));
    is_refused(resize(&usual), r#"node "n" not found"#);

    let node = json!({"metadata": {"name": "n"}, "status": {"capacity": {"memory": "1Gi"}}});
    made(post(&cluster, "/api/v1/nodes", &node));
    let feature = "InPlacePodVerticalScalingInitContainers";
    is_refused(resize(&first), feature);
    patch(&cluster, "/api/v1/nodes/n/status", &json!({"status": {"declaredFeatures": [feature]}}));
    assert_eq!(resize(&first)["spec"]["initContainers"][0]["resources"]["requests"]["memory"], "48Mi");

    patch(&cluster, "/api/v1/nodes/n", &json!({"metadata": {"labels": {"kubernetes.io/os": "windows"}}}));
    assert_eq!(resize(&usual)["details"]["causes"][0]["reason"], "UnsupportedPlatform");
}

#[test]
fn what_names_no_class_gets_the_default_one() {
    let cluster = Cluster::start();
    let class = |mark: &str| json!({"metadata": {"name": "usual", "annotations": {mark: "true"}}, "provisioner": "p", "spec": {}});
    let storage = class("storageclass.kubernetes.io/is-default-class");
    made(post(&cluster, "/apis/storage.k8s.io/v1/storageclasses", &storage));
    let runtime = json!({"metadata": {"name": "vm"}, "handler": "vm", "overhead": {"podFixed": {"memory": "100Mi"}}});
    made(post(&cluster, "/apis/node.k8s.io/v1/runtimeclasses", &runtime));
    let claim = json!({"metadata": {"generateName": "data-"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    let mut given = Value::Null;
    until("no claim gets the class", || {
        given = made(post(&cluster, claims, &claim));
        given["spec"]["storageClassName"] == "usual"
    });
    assert_eq!(given["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    let pod = |class: &str| json!({"metadata": {"name": class}, "spec": {"runtimeClassName": class, "containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(made(post(&cluster, PODS, &pod("vm")))["spec"]["overhead"]["memory"], "100Mi");
    let (code, refused) = post(&cluster, PODS, &pod("none"));
    assert_eq!(code, StatusCode::FORBIDDEN, "{refused}");
}
