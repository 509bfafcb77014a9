//! An object of every kind that kube-apiserver itself has stored, as it is served once the cluster has moved.
//!
//! Nothing of this is recorded: `KEELSON_KUBERNETES` names the folder that has the program; `cargo xtask test` fetches it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use api::resources;
use apiserver_core::meta;
use serde_json::{Value, json};

use super::OFF_FOR_SUBJECTS;
use super::server::{Kubernetes, Server};
use super::variations::{Subject, make_namespaces, root, subjects};
use crate::cluster::Cluster;
use crate::migration::{below, migrate, migration, serve_moved};
use crate::outages::Watch;
use crate::settings::{ENCRYPTION, stored};
use crate::wire::{MAPS, post};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const BOATS: &str = "/apis/sea.example/v1/namespaces/default/boats";
const SERVICES: &str = "/api/v1/namespaces/default/services";
/// Admission that would need somebody to answer, for all that is written behind it.
const OF_ADMISSION: &str = "admissionregistration.k8s.io";

/// By their paths, in each version.
type Objects = BTreeMap<String, Value>;

/// Its versions differ, and its status has a default, which kube-apiserver only gives to readers.
fn boats() -> Value {
    let status = json!({"type": "object", "default": {"afloat": true}, "x-kubernetes-preserve-unknown-fields": true});
    let version = |name: &str, spec: &str| {
        let schema = json!({"type": "object", "properties": {"status": status, spec: {"type": "number"}}});
        json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema},
            "subresources": {"status": {}}, "additionalPrinterColumns": [{"name": "N", "type": "number", "jsonPath": format!(".{spec}")}]})
    };
    json!({"metadata": {"name": "boats.sea.example"}, "spec": {"group": "sea.example", "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat"}, "versions": [version("v1", "length"), version("v2", "beam")]}})
}

fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30_077}]}})
}

/// Creates the corpus, with its states; returns the uids.
async fn fill(server: &Server) -> BTreeSet<String> {
    let mut uids = BTreeSet::new();
    let mut make = async |collection: &str, object: &Value| {
        let made = server.json("POST", collection, object).await;
        assert_eq!(made.code, 201, "{collection}: {}", made.body);
        uids.insert(meta::uid(&made.body).to_owned());
        made.body
    };
    make_namespaces(server).await;
    make(DEFINITIONS, &boats()).await;
    make(SERVICES, &service("first")).await;
    server.settle().await;
    make(BOATS, &json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "b"}, "length": 7.5}))
        .await;
    let mut subjects = subjects();
    subjects.sort_by_key(|subject| subject.resource.group == OF_ADMISSION);
    for Subject { collection, object, .. } in subjects {
        let mut made = make(&collection, &object).await;
        if let Some(status) = object.get("status") {
            made["status"] = status.clone();
            server.json("PUT", &format!("{collection}/{}/status", meta::name(&made)), &made).await;
        }
    }
    server.settle().await;
    uids
}

async fn all(server: &Server) -> Objects {
    let kept = resources::all().iter().filter(|resource| resource.has_verb("watch"));
    let custom = ["v1", "v2"].map(|version| (format!("/apis/sea.example/{version}"), "boats"));
    let mut objects = Objects::new();
    for (root, plural) in kept.map(|resource| (root(resource), resource.name)).chain(custom) {
        let list = server.json("GET", &format!("{root}/{plural}"), &Value::Null).await.body;
        for object in meta::items(&list, "/items") {
            let namespace = Some(meta::namespace(object)).filter(|it| !it.is_empty());
            let within = namespace.map(|name| format!("/namespaces/{name}")).unwrap_or_default();
            objects.insert(format!("{root}{within}/{plural}/{}", meta::name(object)), object.clone());
        }
    }
    objects
}

/// The places at which two objects differ. What is null, or an empty list, may be absent: `docs/differences.md`.
fn differences(place: &str, theirs: &Value, ours: &Value, out: &mut Vec<String>) {
    let is_void = |value: &Value| value.is_null() || *value == json!([]);
    match (theirs, ours) {
        _ if place.ends_with("/metadata/resourceVersion") || is_void(theirs) && is_void(ours) => {}
        (Value::Object(one), Value::Object(other)) => {
            for field in one.keys().chain(other.keys()).collect::<BTreeSet<_>>() {
                differences(&format!("{place}/{field}"), &theirs[field], &ours[field], out);
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            for (at, (theirs, ours)) in one.iter().zip(other).enumerate() {
                differences(&format!("{place}/{at}"), theirs, ours, out);
            }
        }
        _ if theirs == ours => {}
        _ => out.push(format!("{place}: theirs {theirs}, ours {ours}")),
    }
}

#[test]
fn kubernetes_own_objects_are_the_same_after_their_move() {
    let programs = PathBuf::from(std::env::var_os("KEELSON_KUBERNETES").expect("KEELSON_KUBERNETES names a folder"));
    let keys = ENCRYPTION.replace("[secrets]", "[secrets, boats.sea.example]");
    let mut cluster = Cluster::told(&[("encryption", &keys)], |config, place| {
        (config.prefix, config.encryption) = ("/unused".parse().expect("a prefix"), Some(place("encryption")));
    });
    cluster.end();
    let flags = "--encryption-provider-config=encryption";
    let kubernetes = Kubernetes::over(&cluster.store, &programs, cluster.dir.path(), OFF_FOR_SUBJECTS, flags);
    let (made, theirs) = cluster.runtime.block_on(async {
        let server = kubernetes.server(&cluster).await;
        (fill(&server).await, all(&server).await)
    });
    // Killed, it leaves a key that says it runs.
    drop(kubernetes);
    let before = below(&cluster, "/registry/");

    let migrated = migrate(&cluster, migration(&cluster)).expect("moved");
    assert_eq!((migrated.objects["boats.sea.example"], migrated.unserved.len()), (1, 0), "{migrated:?}");
    let lasting = |all: BTreeMap<_, _>| Vec::from_iter(all.into_iter().filter(|(_, (_, lease))| *lease == 0));
    assert!(lasting(below(&cluster, "/registry/")) == lasting(before), "M1");
    assert!(stored(&cluster, "/keelson/sea.example/boats/default/b").starts_with("k8s:enc:aesgcm:"));
    let mut moved = below(&cluster, "/keelson/").into_iter();
    assert!(moved.all(|(place, (_, lease))| (lease != 0) == place.starts_with("/keelson/core/events/")));

    serve_moved(&mut cluster);
    let ours = cluster.runtime.block_on(async { all(&Server::ours(&cluster).await).await });
    let (mut differing, mut compared) = (Vec::new(), BTreeSet::new());
    for (path, theirs) in &theirs {
        let ours = ours.get(path).unwrap_or(&Value::Null);
        // Others the server brings up to date: roles, its own endpoints.
        if made.contains(meta::uid(theirs)) {
            compared.insert(meta::uid(theirs).to_owned());
            differences(path, theirs, ours, &mut differing);
        } else if meta::uid(theirs) != meta::uid(ours) {
            differing.push(format!("{path} is gone, or another"));
        }
    }
    // That field came after 1.34.
    differing.retain(|line| !(line.contains("/devicetaintrules/") && line.ends_with("/status: theirs null, ours {}")));
    assert!(differing.is_empty(), "{}", differing.join("\n"));
    assert_eq!(compared.len(), made.len());
    println!("{} objects were compared, {} found", compared.len(), theirs.len());

    let refusal = post(&cluster, SERVICES, &service("second")).1;
    assert!(meta::text(&refusal, "/message").contains("provided port is already allocated"), "{refusal}");
    // M4.
    cluster.trust_alice();
    let seen = meta::resource_version(&theirs[&format!("{SERVICES}/first")]);
    assert_eq!(Watch::open(&cluster, &format!("{MAPS}?watch=true&resourceVersion={seen}")).next(), "410");
}
