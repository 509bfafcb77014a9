//! What Prometheus is told.

use http::{Method, StatusCode};
use serde_json::json;

use crate::cluster::Cluster;
use crate::judges::until;
use crate::outages::Watch;
use crate::wire::{MAPS, call, post};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// The sum of those series of a name that have these labels, given as `a=b,c=d`.
pub(crate) fn sum(cluster: &Cluster, name: &str, labels: &str) -> f64 {
    let page = call(cluster, Method::GET, "/metrics", &[], b"").1;
    let series = page.as_str().expect("text").lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{'));
    let value = |series: &str| {
        let (has, value) = series.split_once("} ").expect("labels and a value");
        let has = has.replace('"', "");
        labels.split(',').all(|one| has.split(',').any(|it| it == one)).then(|| value.parse::<f64>().expect("a number"))
    };
    series.filter_map(value).sum()
}

#[test]
fn requests_and_objects_are_counted_as_dashboards_for_kubernetes_ask() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let watch = Watch::open(&cluster, &format!("{SECRETS}?watch=true"));
    for path in [SECRETS, SECRETS, &format!("{SECRETS}?dryRun=All")] {
        post(&cluster, path, &json!({"metadata": {"name": "a"}}));
    }
    for path in [SECRETS, "/api/v1/endpoints", "/api/v1/made-up", "/apis/networking.k8s.io/v1beta1/servicecidrs"] {
        call(&cluster, Method::GET, path, &[], b"");
    }
    let watches = || sum(&cluster, "apiserver_longrunning_requests", "verb=WATCH,resource=secrets,scope=namespace");
    assert_eq!(watches(), 1.0);
    for (name, labels, wanted) in [
        ("request_total", "verb=POST,resource=secrets,code=201,component=apiserver,group=,version=v1", 1.0),
        ("request_total", "verb=POST,resource=secrets,code=409,dry_run=", 1.0),
        ("request_total", "verb=POST,resource=secrets,code=409,dry_run=All", 1.0),
        ("request_total", "resource=made-up", 0.0),
        ("request_duration_seconds_count", "verb=POST,resource=secrets,scope=resource", 3.0),
        ("request_sli_duration_seconds_bucket", "verb=LIST,resource=secrets,scope=namespace,le=30.0", 1.0),
        ("requested_deprecated_apis", "resource=endpoints,removed_release=", 1.0),
        ("requested_deprecated_apis", "resource=servicecidrs,version=v1beta1,removed_release=1.37", 1.0),
    ] {
        assert_eq!(sum(&cluster, &format!("apiserver_{name}"), labels), wanted, "{name} {labels}");
    }
    drop(watch);
    until("the watch's end", || watches() == 0.0);
    until("a count", || sum(&cluster, "apiserver_storage_objects", "resource=secrets") == 1.0);
    let page = call(&cluster, Method::GET, "/metrics", &[], b"").1;
    assert!(page.as_str().expect("text").contains("\n# TYPE apiserver_request_total counter\n"));
    for name in ["process_resident_memory_bytes ", "process_cpu_seconds_total ", "process_start_time_seconds "] {
        let value = page.as_str().expect("text").lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        assert!(value > Some(0.0), "{name}{value:?}");
    }
}

#[test]
fn who_has_a_seat_is_told() {
    let cluster = Cluster::start();
    // The request that asks has one itself. Eve is given all rights, but isn't exempt as a master is.
    let binding = json!({"metadata": {"name": "all"}, "subjects": [{"kind": "User", "name": "eve"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
    let made = post(&cluster, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding);
    assert_eq!(made.0, StatusCode::CREATED, "{}", made.1);
    let shows = |path: &str, line: &str| {
        let page = call(&cluster, Method::GET, path, &[("impersonate-user", "eve")], b"").1;
        page.as_str().is_some_and(|page| page.lines().any(|shown| shown.replace(' ', "").starts_with(line)))
    };
    until("her seat", || {
        shows("/debug/api_priority_and_fairness/dump_queues", "global-default,global-default,eve,0,1")
    });
    assert!(shows("/debug/api_priority_and_fairness/dump_priority_levels", "global-default,1,false,0,1,1,"));
    let whose = r#"{flow_schema="global-default",priority_level="global-default"}"#;
    assert!(shows("/metrics", &format!("apiserver_flowcontrol_current_executing_requests{whose}1")));
}

#[test]
fn the_checks_of_readiness_are_metrics_too() {
    let page = call(&Cluster::start(), Method::GET, "/metrics/slis", &[], b"").1;
    assert!(
        page.as_str().expect("text").contains("kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 1\n"),
        "{page}"
    );
}

#[test]
fn a_webhook_that_is_passed_over_is_told_of_and_its_time_is_not_the_servers() {
    let cluster = Cluster::start();
    // It takes connections and says nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let hook = json!({"name": "silent.a.io", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "failurePolicy": "Ignore", "timeoutSeconds": 1,
        "clientConfig": {"url": format!("https://{}", silent.local_addr().expect("an address"))},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]});
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let made = post(&cluster, configurations, &json!({"metadata": {"name": "a"}, "webhooks": [hook]}));
    assert_eq!(made.0, StatusCode::CREATED, "{}", made.1);
    until("a call", || {
        assert_eq!(post(&cluster, MAPS, &json!({"metadata": {"generateName": "a"}})).0, StatusCode::CREATED);
        sum(&cluster, "apiserver_admission_webhook_fail_open_count", "name=silent.a.io,type=validating") == 1.0
    });
    let its =
        sum(&cluster, "apiserver_admission_webhook_admission_duration_seconds_sum", "name=silent.a.io,rejected=false");
    let [all, own] = ["duration", "sli_duration"]
        .map(|which| sum(&cluster, &format!("apiserver_request_{which}_seconds_sum"), "verb=POST,resource=configmaps"));
    assert!(its > 0.0 && own + its <= all, "{own} s and the webhook's {its} s are more than {all} s");

    let calls = || {
        let names = ["fail_open_count", "admission_duration_seconds_count"];
        names.map(|name| sum(&cluster, &format!("apiserver_admission_webhook_{name}"), "name=silent.a.io"))
    };
    assert_eq!(calls(), [1.0; 2]);
    call(&cluster, Method::DELETE, &format!("{configurations}/a"), &[], b"");
    until("its series to go", || calls() == [0.0; 2]);
}

#[test]
fn the_series_of_a_definition_go_with_it() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let cluster = Cluster::start();
    for (plural, kind) in [("boats", "Boat"), ("ports", "Port")] {
        let version = json!({"name": "v1", "served": true, "storage": true, "deprecated": true,
            "schema": {"openAPIV3Schema": {"type": "object"}}});
        let spec = json!({"group": "sea.example", "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version]});
        post(&cluster, DEFINITIONS, &json!({"metadata": {"name": format!("{plural}.sea.example")}, "spec": spec}));
        until("it to be known", || {
            call(&cluster, Method::GET, "/apis/sea.example/v1", &[], b"").1.to_string().contains(plural)
        });
        assert_eq!(call(&cluster, Method::GET, &format!("/apis/sea.example/v1/{plural}"), &[], b"").0, StatusCode::OK);
    }
    let series = |plural: &str| {
        let page = call(&cluster, Method::GET, "/metrics", &[], b"").1;
        page.as_str().expect("text").matches(&format!("resource=\"{plural}\"")).count()
    };
    let [boats, ports] = ["boats", "ports"].map(series);
    assert!(boats > 0 && boats == ports, "{boats} and {ports}");
    call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/boats.sea.example"), &[], b"");
    until("its series to go", || series("boats") == 0);
    assert_eq!(series("ports"), ports);
}
