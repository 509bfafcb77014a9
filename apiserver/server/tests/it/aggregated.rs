//! Another server behind this one, found by kubectl as if it were part of it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use http::request::Parts;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::until;
use crate::kubectl::Kubectl;
use crate::metrics::sum;
use crate::outside;
use crate::programs::kubectls;
use crate::wire::{call, post};

/// A server of boats: there is one, called as who asks.
fn harbour(asked: &Parts, _: &Value) -> Value {
    let who = asked.headers.get("x-remote-user").and_then(|user| user.to_str().ok()).expect("a user");
    let certificate = asked.extensions.get::<Option<Vec<CertificateDer<'static>>>>();
    assert!(certificate.is_some_and(Option::is_some), "nobody is believed who says so without a certificate");
    let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": who}});
    match asked.uri.path() {
        "/apis/sea.example/v1" => {
            json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "sea.example/v1",
            "resources": [{"name": "boats", "singularName": "boat", "namespaced": true, "kind": "Boat", "verbs": ["get", "list"], "shortNames": ["bt"]}]})
        }
        "/apis/sea.example/v1/namespaces/default/boats" => {
            json!({"kind": "BoatList", "apiVersion": "sea.example/v1", "metadata": {}, "items": [boat]})
        }
        "/apis/sea.example/v1/echoes" => json!({"query": asked.uri.query()}),
        "/openapi/v2" => {
            let list = json!({"get": {"responses": {"200": {"schema": {"$ref": "#/definitions/example.Boat"}}}}});
            json!({"swagger": "2.0", "paths": {"/apis/sea.example/v1/boats": list, "/version": {}},
                "definitions": {"example.Boat": {"description": "It floats.", "type": "object"}, "example.Other": {}}})
        }
        _ => boat,
    }
}

/// A cluster with the harbour behind it.
fn beside_the_sea() -> Cluster {
    let cluster = Cluster::told(&[], |config, path| config.proxy_client = Some((path("node.crt"), path("node.key"))));
    put_behind(&cluster, outside::serve(cluster.dir.path(), harbour).port());
    cluster
}

/// Makes a server on this machine that of `sea.example`.
pub(crate) fn put_behind(cluster: &Cluster, port: u16) {
    let service =
        json!({"metadata": {"name": "harbour"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    assert_eq!(post(cluster, "/api/v1/namespaces/default/services", &service).0.as_u16(), 201);
    let place = json!({"name": "harbour", "namespace": "default", "port": port});
    let api = json!({"metadata": {"name": "v1.sea.example"}, "spec": {"group": "sea.example", "version": "v1", "service": place,
        "insecureSkipTLSVerify": true, "groupPriorityMinimum": 1000, "versionPriority": 15}});
    assert_eq!(post(cluster, "/apis/apiregistration.k8s.io/v1/apiservices", &api).0.as_u16(), 201);
}

#[test]
fn what_another_server_says_of_its_types_is_told_as_part_of_all() {
    let cluster = beside_the_sea();
    let document = || call(&cluster, Method::GET, "/openapi/v2", &[], b"").1;
    until("its types are known", || document()["definitions"].get("example.Boat").is_some());
    let document = document();
    assert!(document["paths"].get("/apis/sea.example/v1/boats").is_some());
    assert!(document["paths"].get("/apis/apps/v1/namespaces/{namespace}/deployments").is_some());
    assert!(document["definitions"].get("example.Other").is_none(), "nothing of its API needs it");
    let ended = call(&cluster, Method::DELETE, "/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example", &[], b"");
    assert_eq!(ended.0.as_u16(), 200);
    let gone = || call(&cluster, Method::GET, "/openapi/v2", &[], b"").1["definitions"].get("example.Boat").is_none();
    until("and go with it", gone);
}

#[test]
fn an_api_that_is_pointed_to_another_server_has_that_ones_types() {
    let cluster = beside_the_sea();
    let says = |text: &str| call(&cluster, Method::GET, "/openapi/v2", &[], b"").1.to_string().contains(text);
    until("its types are known", || says("It floats."));
    let successor = outside::serve(cluster.dir.path(), |asked, body| {
        serde_json::from_str(&harbour(asked, body).to_string().replace("floats", "sails")).expect("JSON")
    });
    let patch = json!({"spec": {"service": {"port": successor.port()}}}).to_string();
    let (path, merge) = ("/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example", "application/merge-patch+json");
    assert_eq!(call(&cluster, Method::PATCH, path, &[("content-type", merge)], patch.as_bytes()).0, 200);
    until("they are its successor's", || says("It sails."));
}

/// Each server has Kubernetes' common types, of its own release, and names its own groups in some.
#[test]
fn types_that_servers_share_are_defined_once_for_each_meaning() {
    const KINDS: &str = "x-kubernetes-group-version-kind";
    let [options, status, listed] =
        ["DeleteOptions", "Status", "ListMeta"].map(|name| format!("io.k8s.apimachinery.pkg.apis.meta.v1.{name}"));
    let all = |others: &[_]| apiserver_core::openapi::v2(&Default::default(), &[], others)["definitions"].take();
    let ours = all(&[]);
    let kind = |group: &str| json!({"group": group, "version": "v1", "kind": "DeleteOptions"});
    let part = |group: &str| {
        let mut theirs = json!({&options: ours[&options], &status: ours[&status], &listed: {"type": "object"}});
        theirs[&options][KINDS] = json!([kind(""), kind(group)]);
        theirs[&status]["description"] = "Older.".into();
        json!({"definitions": theirs}).into()
    };
    let merged = all(&[part("sea.example"), part("air.example")]);
    let added = merged.as_object().expect("definitions").keys().filter(|name| ours.get(name).is_none());
    assert_eq!(Vec::from_iter(added.cloned()), [format!("{listed}_v2"), format!("{status}_v2")]);
    let kinds = [ours[&options][KINDS].as_array().expect("kinds"), &[kind("sea.example"), kind("air.example")][..]];
    assert_eq!(merged[&options][KINDS], json!(kinds.concat()));
}

/// As KubeVirt's `…/portforward/22`.
#[test]
fn what_stands_behind_a_subresource_is_passed_on_but_no_name_that_would_be_trimmed() {
    const DEEP: &str = "/apis/sea.example/v1/namespaces/default/boats/a/hatches/22";
    let cluster = beside_the_sea();
    let code = |path: &str| call(&cluster, Method::GET, path, &[], b"").0.as_u16();
    until("it isn't passed on", || code(DEEP) == 200);
    assert_eq!(code("/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example/status/22"), 404);
    // From within the process: HTTP/1.1 would trim it on its way here already.
    let root =
        http::Request::get(DEEP).header("impersonate-user", "root ").header("impersonate-group", "system:masters");
    let answer = cluster.runtime.block_on(cluster.client().send(root.body(Vec::new().into()).expect("a request")));
    assert_eq!(answer.expect("an answer").status(), 400);
}

#[test]
fn kubectl_finds_what_another_server_has() {
    let cluster = beside_the_sea();
    for program in kubectls() {
        let kubectl = Kubectl { program, cluster: &cluster };
        kubectl.ok("wait --for=condition=Available apiservice/v1.sea.example --timeout=10s");
        until("discovery doesn't tell of boats", || {
            kubectl.ok("api-resources --cached=false").contains("sea.example/v1")
        });
        assert_eq!(kubectl.ok("get bt -o name").trim(), "boat.sea.example/admin");
        assert!(kubectl.ok("get apiservice v1.sea.example").contains("default/harbour"));
    }
}

#[test]
fn what_this_server_answers_itself_is_told_of_too() {
    let cluster = Cluster::start();
    let definition = json!({"metadata": {"name": "boats.sea.example"}, "spec": {"group": "sea.example", "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat"}, "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    assert_eq!(post(&cluster, definitions, &definition).0.as_u16(), 201);
    let services = || call(&cluster, Method::GET, "/apis/apiregistration.k8s.io/v1/apiservices", &[], b"").1;
    let names = || -> Vec<String> {
        let list = services();
        let items = list["items"].as_array().expect("a list").iter();
        items.map(|one| one["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
    };
    let has = |name: &str| names().iter().any(|known| known == name);
    until("the definition's API is told of", || has("v1.sea.example"));
    assert!(has("v1.") && has("v1.apps") && !has("v1.apiregistration.k8s.io"), "{:?}", names());
    assert_eq!(services()["items"][0]["status"]["conditions"][0]["reason"], "Local");
    for program in kubectls() {
        let shown = Kubectl { program, cluster: &cluster }.ok("get apiservice v1.apps --no-headers");
        assert_eq!(shown.split_whitespace().take(3).collect::<Vec<_>>(), ["v1.apps", "Local", "True"]);
    }
    let gone = call(&cluster, Method::DELETE, &format!("{definitions}/boats.sea.example"), &[], b"");
    assert_eq!(gone.0.as_u16(), 200);
    until("and goes with it", || !has("v1.sea.example"));
    assert!(has("v1.apps"));
}

/// Whoever deletes a namespace must know that there may be more in it.
#[test]
fn a_server_that_is_not_believed_or_never_answered_is_told_of_as_stale() {
    let (cluster, services) = (beside_the_sea(), "/apis/apiregistration.k8s.io/v1/apiservices");
    let versions = || {
        let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
        let all = call(&cluster, Method::GET, "/apis", &accept, b"").1;
        let sea = all["items"].as_array().into_iter().flatten().find(|one| one["metadata"]["name"] == "sea.example");
        let versions = sea.and_then(|group| group["versions"].as_array()).into_iter().flatten();
        json!(
            versions
                .map(|one| [&one["version"], &one["freshness"], &one["resources"][0]["resource"]])
                .collect::<Vec<_>>()
        )
    };
    until("it isn't found", || versions() == json!([["v1", "Current", "boats"]]));
    let told_of = |suffix| sum(&cluster, &format!("aggregator_unavailable_apiservice{suffix}"), "name=v1.sea.example");
    assert_eq!(["", "_total"].map(told_of), [0.0, 0.0]);

    // Its certificate is of this CA, but not for the Service's name.
    let bundle = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA"));
    let patch = json!({"spec": {"insecureSkipTLSVerify": false, "caBundle": bundle}}).to_string();
    let merge = [("content-type", "application/merge-patch+json")];
    call(&cluster, Method::PATCH, &format!("{services}/v1.sea.example"), &merge, patch.as_bytes());
    let never = json!({"metadata": {"name": "v2.sea.example"}, "spec": {"group": "sea.example", "version": "v2",
        "service": {"name": "none", "namespace": "default"}, "groupPriorityMinimum": 1000, "versionPriority": 10}});
    assert_eq!(post(&cluster, services, &never).0.as_u16(), 201);
    until("they seem well", || versions() == json!([["v1", "Stale", "boats"], ["v2", "Stale", null]]));
    until("no metric says so", || ["", "_total"].map(told_of) == [1.0, 1.0]);
    // Told when to, client-go would send again what another server may have done already.
    let (code, refusal) = post(&cluster, "/apis/sea.example/v1/boats", &json!({}));
    assert_eq!((code.as_u16(), &refusal["details"]["retryAfterSeconds"]), (503, &Value::Null));
    // Older clients find the version, ask for it, and are refused.
    let groups = call(&cluster, Method::GET, "/apis", &[], b"").1;
    assert!(groups.to_string().contains("sea.example/v2"), "{groups}");

    let shared = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let told = call(&cluster, Method::GET, shared, &[], b"").1;
    assert_eq!(told["data"]["client-ca-file"].as_str().map(|pem| STANDARD.encode(pem)), Some(bundle));
}

#[test]
fn servers_that_hang_are_told_of_at_once_and_keep_nobody_waiting() {
    let cluster = Cluster::told(&[], |config, path| config.proxy_client = Some((path("node.crt"), path("node.key"))));
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"");
    let reason = |name: &str| get(&format!("{services}/{name}")).1["status"]["conditions"][0]["reason"].clone();
    let swamp = json!({"metadata": {"name": "swamp"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/default/services", &swamp).0.as_u16(), 201);
    let place = json!({"name": "swamp", "namespace": "default", "port": outside::serve(cluster.dir.path(), |_, _| Value::Null).port()});
    let groups = ["a", "b", "c", "d", "e", "f"].map(|letter| format!("{letter}.example"));
    for group in &groups {
        let api = json!({"metadata": {"name": format!("v1.{group}")}, "spec": {"group": group, "version": "v1", "service": place,
            "insecureSkipTLSVerify": true, "groupPriorityMinimum": 1000, "versionPriority": 15}});
        assert_eq!(post(&cluster, services, &api).0.as_u16(), 201);
    }
    until("the last isn't told of", || get("/apis/f.example").0.as_u16() == 200);
    put_behind(&cluster, outside::serve(cluster.dir.path(), harbour).port());
    // It moves in here while it is being looked at.
    let local = br#"{"spec": {"service": null, "insecureSkipTLSVerify": null}}"#;
    call(
        &cluster,
        Method::PATCH,
        &format!("{services}/v1.a.example"),
        &[("content-type", "application/merge-patch+json")],
        local,
    );
    until("the harbour isn't found", || reason("v1.sea.example") == "Passed");
    until("the others aren't given up", || {
        groups[1..].iter().all(|group| reason(&format!("v1.{group}")) == "FailedDiscoveryCheck")
    });
    assert_eq!(reason("v1.a.example"), "Local");
    assert_eq!(get("/apis/f.example/v1?timeout=5s").0.as_u16(), 503, "it isn't tried");
}

#[test]
fn a_group_of_this_server_that_was_pointed_elsewhere_can_be_had_back() {
    const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
    let mut cluster = Cluster::start();
    let code = |cluster: &Cluster, path: &str| call(cluster, Method::GET, path, &[], b"").0.as_u16();
    let spec = json!({"service": {"namespace": "default", "name": "none"}, "insecureSkipTLSVerify": true});
    let mut own = json!({"metadata": {"name": "v1.apiregistration.k8s.io"},
        "spec": {"group": "apiregistration.k8s.io", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}});
    api::merge::merge_patch(&mut own["spec"], &spec);
    let (batch, merge) = (format!("{SERVICES}/v1.batch"), [("content-type", "application/merge-patch+json")]);
    until("batch is registered", || code(&cluster, &batch) == 200);
    assert_eq!(post(&cluster, SERVICES, &own).0, 201);
    assert_eq!(call(&cluster, Method::PATCH, &batch, &merge, json!({"spec": spec}).to_string().as_bytes()).0, 200);
    until("jobs are another's", || code(&cluster, "/apis/batch/v1/jobs") == 503);
    assert_eq!(code(&cluster, SERVICES), 200);
    cluster.restart();
    until("jobs are back", || code(&cluster, "/apis/batch/v1/jobs") == 200);
}

#[test]
fn what_was_authorized_for_another_group_is_not_passed_on() {
    let cluster = beside_the_sea();
    let code = |path: &str| call(&cluster, Method::GET, path, &[], b"").0.as_u16();
    until("it isn't passed on", || code("/apis/sea.example/v1/boats") == 200);
    assert_eq!(code("/apis/example/v1.sea/boats"), 404);
}

/// Go would drop the selector by whose name a list was allowed, and list all.
#[test]
fn a_query_is_passed_on_as_it_was_authorized() {
    let cluster = beside_the_sea();
    let ask = |query: &str, headers: &[(&str, &str)]| {
        call(&cluster, Method::GET, &format!("/apis/sea.example/v1/echoes?{query}"), headers, b"")
    };
    until("it isn't passed on", || ask("", &[]).0 == 200);
    let selector = "fieldSelector=metadata.name%3Dmine%2Cmetadata.name%21%3D";
    for (sent, passed) in [(";", "%3B"), ("%zz", "%25zz")] {
        assert_eq!(ask(&format!("{selector}{sent}"), &[]).1["query"], format!("{selector}{passed}"));
    }
    let refusal = ask("watch=fAlse", &[("impersonate-user", "eve")]).1;
    assert!(refusal["message"].as_str().is_some_and(|why| why.contains("cannot list")), "{refusal}");
}

/// Calico has `ippools` in both `projectcalico.org` and `crd.projectcalico.org`, and kubectl takes the first.
#[test]
fn other_servers_stand_by_their_priorities_though_they_have_no_resources() {
    let (cluster, services) = (beside_the_sea(), "/apis/apiregistration.k8s.io/v1/apiservices");
    let get = |path: &str, accept: &str| call(&cluster, Method::GET, path, &[("accept", accept)], b"").1;
    let service = |name: &str| get(&format!("{services}/{name}"), "*/*");
    for (version, priority) in [("v1", 20), ("v2", 10)] {
        let name = format!("{version}.tide.example");
        let api = json!({"metadata": {"name": name}, "spec": {"group": "tide.example", "version": version,
            "service": service("v1.sea.example")["spec"]["service"], "insecureSkipTLSVerify": true,
            "groupPriorityMinimum": 1500, "versionPriority": priority}});
        assert_eq!(post(&cluster, services, &api).0, 201);
        until("it isn't available", || service(&name)["status"]["conditions"][0]["reason"] == "Passed");
    }
    assert_eq!(get("/apis/tide.example", "*/*")["preferredVersion"]["version"], "v1");
    for accept in ["*/*", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"] {
        let all = get("/apis", accept).to_string();
        let [tide, sea] = ["tide.example", "sea.example"].map(|group| all.find(group).expect("listed"));
        assert!(tide < sea, "{accept}");
    }
}

/// As if one of its pods were gone, and still among the endpoints.
#[test]
fn one_question_without_an_answer_makes_no_server_unavailable() {
    let (cluster, is_first) = (Cluster::start(), AtomicBool::new(true));
    let address = outside::serve(cluster.dir.path(), move |_, _| match is_first.swap(false, Ordering::Relaxed) {
        true => Value::Null,
        false => json!({"resources": []}),
    });
    put_behind(&cluster, address.port());
    let service = "/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example";
    let reason = || call(&cluster, Method::GET, service, &[], b"").1["status"]["conditions"][0]["reason"].clone();
    until("it isn't looked at", || !reason().is_null());
    assert_eq!(reason(), "Passed");
}

/// As prometheus-adapter does, with each of its metrics.
#[test]
fn a_server_that_lists_megabytes_of_resources_is_available() {
    let cluster = Cluster::start();
    let list = json!({"resources": [{"name": "pods/hits", "kind": "MetricValueList"}], "more": "x".repeat(5 << 20)});
    let answer = move |asked: &Parts, _: &Value| {
        if asked.uri.path() == "/apis/sea.example/v1" { list.clone() } else { json!({}) }
    };
    put_behind(&cluster, outside::serve(cluster.dir.path(), answer).port());
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example";
    let reason = || call(&cluster, Method::GET, path, &[], b"").1["status"]["conditions"][0]["reason"].clone();
    until("it isn't available", || reason() == "Passed");
}

#[test]
fn another_server_does_not_lower_a_group_that_has_a_definition() {
    let (cluster, services) = (beside_the_sea(), "/apis/apiregistration.k8s.io/v1/apiservices");
    let merge = [("content-type", "application/merge-patch+json")];
    let lower = br#"{"spec": {"groupPriorityMinimum": 500}}"#;
    assert_eq!(call(&cluster, Method::PATCH, &format!("{services}/v1.sea.example"), &merge, lower).0, 200);
    let api = json!({"metadata": {"name": "v2.tide.example"}, "spec": {"group": "tide.example", "version": "v2",
        "service": {"name": "none", "namespace": "default"}, "groupPriorityMinimum": 100, "versionPriority": 10}});
    assert_eq!(post(&cluster, services, &api).0, 201);
    let definition = json!({"metadata": {"name": "waves.tide.example"}, "spec": {"group": "tide.example", "scope": "Cluster",
        "names": {"plural": "waves", "kind": "Wave"}, "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
    assert_eq!(post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0, 201);
    let all = |accept: &str| call(&cluster, Method::GET, "/apis", &[("accept", accept)], b"").1.to_string();
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    for (accept, part) in [("*/*", "tide.example/v2"), (aggregated, "waves"), (aggregated, "boats")] {
        until(&format!("nothing is told of {part}"), || all(accept).contains(part));
    }
    for accept in ["*/*", aggregated] {
        let [tide, sea] = ["tide.example", "sea.example"].map(|group| all(accept).find(group).expect("listed"));
        assert!(tide < sea, "{accept}");
    }
}

/// As kube-apiserver 1.34 has them.
#[test]
fn plain_discovery_has_groups_of_one_priority_by_the_names_of_their_services() {
    let cluster = Cluster::start();
    for (group, names) in [("air", &["v1beta1"][..]), ("bay", &["v2", "v1alpha1"]), ("sea", &["v1"])] {
        let version = |name: &&str| json!({"name": name, "served": true, "storage": *name == names[0], "schema": {"openAPIV3Schema": {"type": "object"}}});
        let definition = json!({"metadata": {"name": format!("kites.{group}.example")},
            "spec": {"group": format!("{group}.example"), "scope": "Cluster", "names": {"plural": "kites", "kind": "Kite"},
                "versions": Vec::from_iter(names.iter().map(version))}});
        assert_eq!(post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0, 201);
    }
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    for (accept, order) in [("*/*", ["sea", "bay", "air"]), (aggregated, ["air", "bay", "sea"])] {
        let places = || {
            let all = call(&cluster, Method::GET, "/apis", &[("accept", accept)], b"").1.to_string();
            order.map(|group| all.find(&format!("{group}.example")))
        };
        until("not all are listed", || !places().contains(&None));
        assert!(places().is_sorted(), "{accept}");
    }
}

#[test]
fn a_server_that_has_begun_to_answer_is_not_asked_again() {
    static QUESTIONS: AtomicUsize = AtomicUsize::new(0);
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |asked, _| {
        let is_list = asked.uri.path() == "/apis/sea.example/v1";
        QUESTIONS.fetch_add(usize::from(is_list), Ordering::Relaxed);
        json!({"resources": [], "@slow": is_list})
    });
    put_behind(&cluster, address.port());
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.sea.example";
    let reason = || call(&cluster, Method::GET, path, &[], b"").1["status"]["conditions"][0]["reason"].clone();
    until("it isn't available", || reason() == "Passed");
    // One, unless this machine is so busy that the head is late too.
    assert!(QUESTIONS.load(Ordering::Relaxed) < 5, "every try was made");
}

/// Go would read none of them, not even the selector by which the list was allowed.
#[test]
fn a_query_of_more_parameters_than_go_reads_is_not_passed_on() {
    let cluster = beside_the_sea();
    let code = |parameters: usize| {
        let others = "&a".repeat(parameters - 1);
        let path = format!("/apis/sea.example/v1/echoes?fieldSelector=metadata.name%3Dmine{others}");
        call(&cluster, Method::GET, &path, &[], b"").0.as_u16()
    };
    until("it isn't passed on", || code(1) == 200);
    assert_eq!([code(10_000), code(10_001)], [200, 400]);
}
