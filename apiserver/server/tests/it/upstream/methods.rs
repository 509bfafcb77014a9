//! Each method on each path, of objects that are there and of those that aren't.
//!
//! Generic programs, such as those that back up, prune or reconcile, try what discovery lists and go by the refusal: a 404 means
//! that they are done, a 405 that they never will be. All writes are only tried, so no answer depends on another.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use http::request::Builder;
use serde_json::{Value, json};

use super::variations::{Subject, TOGETHER, subjects};
use super::{Answers, Server};

/// The name of an object that nobody made.
const MISSING: &str = "missing";
/// They lead to somebody else, and take no `dryRun`.
const STREAMS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];

/// A path, and a valid object of what it takes.
struct Place {
    path: String,
    object: Value,
}

impl Place {
    /// Each with its name, method, media type and body.
    fn requests(&self) -> Vec<(&'static str, &'static str, &'static str, String)> {
        let (object, nothing) = (&self.object, || "{}".to_owned());
        let least = least(&object["apiVersion"], &object["kind"], &object["metadata"]["name"]);
        vec![
            ("GET", "GET", "json", String::new()),
            ("HEAD", "HEAD", "json", String::new()),
            ("OPTIONS", "OPTIONS", "json", String::new()),
            ("DELETE", "DELETE", "json", String::new()),
            ("POST nothing", "POST", "json", nothing()),
            ("POST", "POST", "json", object.to_string()),
            ("PUT nothing", "PUT", "json", nothing()),
            ("PUT", "PUT", "json", object.to_string()),
            ("MERGE", "PATCH", "merge-patch+json", nothing()),
            ("MERGE no body", "PATCH", "merge-patch+json", String::new()),
            ("JSON", "PATCH", "json-patch+json", "[]".to_owned()),
            ("STRATEGIC", "PATCH", "strategic-merge-patch+json", nothing()),
            ("APPLY nothing", "PATCH", "apply-patch+yaml", least.to_string()),
            ("APPLY", "PATCH", "apply-patch+yaml", object.to_string()),
        ]
    }
}

fn least(api_version: &Value, kind: &Value, name: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}})
}

/// All paths of a collection that has the object. A subresource comes with what it takes, if that is of another kind.
fn places(collection: &str, object: &Value, subresources: &[(&str, Option<[Value; 2]>)]) -> Vec<Place> {
    let mut places = vec![Place { path: collection.to_owned(), object: object.clone() }];
    if let Some((root, rest)) = collection.split_once("/namespaces/")
        && let Some((_, plural)) = rest.split_once('/')
    {
        places.push(Place { path: format!("{root}/{plural}"), object: object.clone() });
    }
    for name in [object["metadata"]["name"].as_str().expect("a name"), MISSING] {
        let (path, mut object) = (format!("{collection}/{name}"), object.clone());
        object["metadata"]["name"] = name.into();
        // Nothing listens behind a proxy.
        for (subresource, other) in subresources.iter().filter(|(sub, _)| *sub != "proxy" || name == MISSING) {
            let other = other.as_ref().map(|[api_version, kind]| least(api_version, kind, &name.into()));
            places
                .push(Place { path: format!("{path}/{subresource}"), object: other.unwrap_or_else(|| object.clone()) });
        }
        places.push(Place { path, object });
    }
    places
}

/// Makes one object of each built-in kind.
async fn built_in(server: &Server) -> Vec<Place> {
    let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
    for Subject { name, resource, collection, object } in subjects() {
        let named = (resource.group, resource.version, resource.name);
        if !object["metadata"]["name"].is_string() || !seen.insert(named) {
            continue;
        }
        let made = server.json("POST", &collection, &object).await;
        assert_eq!(made.code, 201, "{name}: {}", made.body);
        let same = api::resources::all().iter().filter(|one| (one.group, one.version, one.name) == named);
        let subresources = same.filter_map(|sub| {
            let other = (sub.kind != resource.kind).then(|| [sub.kind_api_version().into(), sub.kind.into()]);
            Some((sub.subresource?, other))
        });
        all.extend(places(&collection, &object, &Vec::from_iter(subresources)));
    }
    all
}

/// Defines a kind of each scope, and makes an object of each.
async fn custom(server: &Server) -> Vec<Place> {
    let mut all = Vec::new();
    for (plural, kind, scope, place) in
        [("boats", "Boat", "Namespaced", "/namespaces/default"), ("ports", "Port", "Cluster", "")]
    {
        let version = json!({"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.crew", "statusReplicasPath": ".status.crew"}}});
        let definition = json!({"metadata": {"name": format!("{plural}.sea.example")},
            "spec": {"group": "sea.example", "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]}});
        server.json("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
        server.settle().await;
        let collection = format!("/apis/sea.example/v1{place}/{plural}");
        let object =
            json!({"apiVersion": "sea.example/v1", "kind": kind, "metadata": {"name": "a"}, "spec": {"crew": 1}});
        assert_eq!(server.json("POST", &collection, &object).await.code, 201);
        let scale = ["autoscaling/v1", "Scale"].map(Value::from);
        all.extend(places(&collection, &object, &[("status", None), ("scale", Some(scale))]));
    }
    all
}

/// What a server says to every case. Of an object that is only what kind it is.
pub(super) async fn answers(server: &Server) -> Answers {
    server.json("POST", "/api/v1/namespaces", &json!({"metadata": {"name": "team-limits"}})).await;
    let mut places = built_in(server).await;
    places.extend(custom(server).await);
    let cases = places.iter().flat_map(|place| place.requests().into_iter().map(|request| (&place.path, request)));
    let asked = stream::iter(cases).map(async |(path, (name, method, media, body))| {
        let is_stream = STREAMS.iter().any(|stream| path.rsplit('/').next() == Some(stream));
        let query = if is_stream { "" } else { "?dryRun=All&fieldManager=other" };
        let request = Builder::new().method(method).uri(format!("{path}{query}"));
        let answer = server.ask(request.header("content-type", format!("application/{media}")), body).await;
        (format!("{name} {path}"), answer.facts_about(|place| matches!(place, "/kind" | "/apiVersion")))
    });
    asked.buffer_unordered(TOGETHER).collect().await
}
