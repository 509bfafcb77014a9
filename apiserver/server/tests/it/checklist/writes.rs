//! Writes: their options, refusals, scales and owners.

use http::{Method, header};
use serde_json::{Value, json};

use super::{get, json_of};
use crate::access::Caller;
use crate::cluster::Cluster;
use crate::wire::{MAPS, call, post};

#[test]
fn what_cannot_be_told_apart_is_not_applied() {
    let cluster = Cluster::start();
    let container = json!({"name": "c", "image": "i"});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container, container]}});
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let path = "/apis/apps/v1/namespaces/default/deployments/d?fieldManager=t";
    let headers = [("content-type", "application/apply-patch+yaml")];
    let answer = json_of(&cluster.ask(Method::PATCH, path, &headers, object.to_string().as_bytes()));
    let why = r#"failed to create typed patch object (default/d; apps/v1, Kind=Deployment): .spec.template.spec.containers: duplicate entries for key [name="c"]"#;
    assert_eq!((&answer["code"], &answer["message"]), (&json!(500), &json!(why)));
}

#[test]
fn a_hundred_unknown_fields_are_warned_of_and_no_more() {
    let cluster = Cluster::start();
    let mut object = Value::from_iter((0..150).map(|number| (format!("u{number}"), 0)));
    object["metadata"] = json!({"name": "x"});
    // hyper's client takes no answer with so many headers.
    let asked = ["-i", "-H", "Content-Type: application/json", "-d", &object.to_string()];
    let (code, answer) = Caller::with_certificate(&cluster, "admin").send(&asked, MAPS);
    assert_eq!((code, answer.as_str().map(|text| text.matches("\nwarning: ").count())), (201, Some(100)));
}

#[test]
fn writes_are_tried_and_checked_as_asked() {
    let cluster = Cluster::start();
    let json = [("content-type", "application/json")];
    let tried = cluster.ask(Method::POST, &format!("{MAPS}?dryRun=All"), &json, br#"{"metadata": {"name": "x"}}"#);
    assert_eq!((tried.status().as_u16(), &json_of(&tried)["metadata"]["name"]), (201, &json!("x")));
    assert_eq!(get(&cluster, &format!("{MAPS}/x"), "*/*").status(), 404);
    let odd = br#"{"metadata": {"name": "x"}, "foo": 1, "data": {"a": "1", "a": "2"}}"#;
    let warned = cluster.ask(Method::POST, &format!("{MAPS}?fieldValidation=Warn"), &json, odd);
    let warnings: Vec<&str> =
        warned.headers().get_all(header::WARNING).iter().filter_map(|one| one.to_str().ok()).collect();
    assert_eq!(warnings, [r#"299 - "duplicate field \"data.a\"""#, r#"299 - "unknown field \"foo\"""#]);
    let ignored = cluster.ask(Method::PUT, &format!("{MAPS}/x?fieldValidation=Ignore"), &json, odd);
    assert!(ignored.status() == 200 && ignored.headers().get(header::WARNING).is_none());
    let (status, named) = post(&cluster, MAPS, &json!({"metadata": {"generateName": "web-"}}));
    let name = named["metadata"]["name"].as_str().expect("a name");
    assert!(status == 201 && name.starts_with("web-") && name.len() == 9, "{name}");
    let yaml = cluster.ask(Method::POST, MAPS, &[("content-type", "application/yaml")], b"metadata:\n  name: z\n");
    assert_eq!(yaml.status(), 201);
}

#[test]
fn refusals_say_what_programs_act_on() {
    let cluster = Cluster::start();
    let refused = |answer: (http::StatusCode, Value)| answer.1["details"].clone();
    assert_eq!(
        refused(call(&cluster, Method::GET, "/apis/apps/v1/namespaces/default/deployments/x", &[], b"")),
        json!({"name": "x", "group": "apps", "kind": "deployments"})
    );
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
    assert_eq!(
        refused(post(&cluster, "/api/v1/namespaces/default/pods", &pod)),
        json!({"name": "p", "kind": "Pod", "causes": [{"reason": "FieldValueRequired", "message": "Required value",
            "field": "spec.containers[0].image"}]})
    );
}

/// A ReplicationController's selector is a plain map, which its template's labels fill.
#[test]
fn replica_sets_and_replication_controllers_are_scaled() {
    let cluster = Cluster::start();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let of_set = json!({"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": template});
    for (all, spec) in [
        ("/apis/apps/v1/namespaces/default/replicasets", of_set),
        ("/api/v1/namespaces/default/replicationcontrollers", json!({"replicas": 2, "template": template})),
    ] {
        assert_eq!(post(&cluster, all, &json!({"metadata": {"name": "w"}, "spec": spec})).0, 201, "{all}");
        let path = format!("{all}/w/scale");
        let mut scale = json_of(&get(&cluster, &path, "application/json"));
        let said = json!([scale["apiVersion"], scale["spec"]["replicas"], scale["status"]["selector"]]);
        assert_eq!(said, json!(["autoscaling/v1", 2, "a=b"]), "{all}");
        let write = |method: Method, form: &str, body: &Value| {
            let code = call(&cluster, method, &path, &[("content-type", form)], body.to_string().as_bytes()).0;
            let workload = json_of(&get(&cluster, &format!("{all}/w"), "application/json"));
            json!([code.as_u16(), workload["spec"]["replicas"], workload["metadata"]["generation"]])
        };
        scale["spec"]["replicas"] = 0.into();
        assert_eq!(write(Method::PUT, "application/json", &scale), json!([200, 0, 2]), "{all}");
        let more = json!({"spec": {"replicas": 3}});
        assert_eq!(write(Method::PATCH, "application/merge-patch+json", &more), json!([200, 3, 3]), "{all}");
        assert_eq!(write(Method::PUT, "application/json", &scale), json!([409, 3, 3]), "{all}: it is out of date");
    }
}

#[test]
fn ten_writers_are_remembered() {
    let cluster = Cluster::start();
    post(&cluster, MAPS, &json!({"metadata": {"name": "x"}, "data": {"first": "v"}}));
    for number in 0..15 {
        let patch = json!({"data": {format!("k{number}"): "v"}}).to_string();
        let path = format!("{MAPS}/x?fieldManager=m{number}");
        let kind = [("content-type", "application/merge-patch+json")];
        assert_eq!(call(&cluster, Method::PATCH, &path, &kind, patch.as_bytes()).0, 200);
    }
    let object = json_of(&get(&cluster, &format!("{MAPS}/x"), "application/json"));
    let managers = object["metadata"]["managedFields"].as_array().expect("managers");
    assert_eq!(managers.len(), 10);
    assert!(managers.iter().any(|one| one["manager"] == "ancient-changes"));
}
