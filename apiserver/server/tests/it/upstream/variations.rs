//! Every kind, with each of its fields wrong in turn.
//!
//! `tests/upstream/*.yaml` has an object of every kind, with much of what the kind can say. Each is created; then again with
//! each of its fields left out, emptied, and set to what it can't be; then changed in all these ways, and so is its status.

use std::path::PathBuf;

use api::resources::Resource;
use futures::{StreamExt as _, stream};
use http::request::Builder;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::answer::news;
use super::{Answers, Server, folder};

/// Requests that are answered side by side.
pub(super) const TOGETHER: usize = 16;

/// An object of the corpus, and where objects of its kind are created.
pub(crate) struct Subject {
    pub(crate) name: String,
    pub(super) resource: &'static Resource,
    pub(crate) collection: String,
    pub(crate) object: Value,
}

pub(crate) fn subjects() -> Vec<Subject> {
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(folder()).expect("the corpus").map(|file| file.expect("a file").path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    let texts = files.iter().map(|file| std::fs::read_to_string(file).expect("readable"));
    let read = |text: String| -> Vec<Value> {
        serde_norway::Deserializer::from_str(&text).map(|one| Value::deserialize(one).expect("YAML")).collect()
    };
    texts.flat_map(read).map(subject).collect()
}

fn subject(object: Value) -> Subject {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or("");
    let (version, kind) = (text("/apiVersion"), text("/kind"));
    let (group, number) = version.split_once('/').unwrap_or(("", version));
    let all = api::resources::all().iter();
    let mut same =
        all.filter(|one| (one.group, one.version, one.kind) == (group, number, kind) && one.subresource.is_none());
    let resource = same.next().unwrap_or_else(|| panic!("no resource for {version} {kind}"));
    let place =
        if resource.namespaced { format!("/namespaces/{}", text("/metadata/namespace")) } else { String::new() };
    let collection = format!("{}{place}/{}", root(resource), resource.name);
    let name = format!("{kind} {}{}", text("/metadata/name"), text("/metadata/generateName"));
    Subject { name, resource, collection, object }
}

/// The path of a resource's group and version.
pub(super) fn root(resource: &Resource) -> String {
    format!("/{}/{}", if resource.group.is_empty() { "api" } else { "apis" }, resource.api_version())
}

/// Objects that were changed, each with a name that begins with the place.
pub(super) type Changes = Vec<(String, Value)>;

/// All that may be done to one field of an object.
fn changes(object: &Value) -> Changes {
    let mut places = Vec::new();
    walk(object, "", &mut places);
    let mut out = Vec::new();
    for place in places {
        let Some((parent, last)) = place.rsplit_once('/') else { continue };
        if matches!(place.as_str(), "/apiVersion" | "/kind" | "/metadata" | "/metadata/namespace" | "/metadata/name") {
            continue;
        }
        let mut without = object.clone();
        match without.pointer_mut(parent) {
            Some(Value::Object(map)) => drop(map.remove(&last.replace("~1", "/").replace("~0", "~"))),
            Some(Value::Array(list)) => drop(list.remove(last.parse().expect("an index"))),
            _ => continue,
        }
        out.push((format!("{place} gone"), without));
        let value = object.pointer(&place).expect("walked").clone();
        let others: Vec<(&str, Value)> = match value {
            Value::Bool(flag) => vec![("not", json!(!flag))],
            Value::Number(_) => {
                vec![("-1", json!(-1)), ("0", json!(0)), ("7", json!(7)), ("99999999", json!(99_999_999))]
            }
            Value::String(_) => {
                let long = "x".repeat(300);
                vec![
                    ("empty", json!("")),
                    ("bad", json!("Not_Valid!")),
                    ("long", json!(long)),
                    ("-5", json!("-5")),
                    ("other", json!("other")),
                ]
            }
            Value::Array(list) if !list.is_empty() => {
                let twice: Vec<Value> = list.iter().chain(&list[..1]).cloned().collect();
                vec![("empty", json!([])), ("twice", json!(twice))]
            }
            Value::Object(map) if !map.is_empty() => vec![("empty", json!({}))],
            _ => Vec::new(),
        };
        for (name, other) in others {
            let mut changed = object.clone();
            *changed.pointer_mut(&place).expect("walked") = other;
            out.push((format!("{place} {name}"), changed));
        }
    }
    out
}

fn walk(value: &Value, place: &str, out: &mut Vec<String>) {
    let mut below = |key: &str, value: &Value| {
        let place = format!("{place}/{}", key.replace('~', "~0").replace('/', "~1"));
        out.push(place.clone());
        walk(value, &place, out);
    };
    match value {
        Value::Object(map) => {
            map.iter().filter(|(_, value)| !value.is_null()).for_each(|(key, value)| below(key, value))
        }
        Value::Array(list) => list.iter().enumerate().for_each(|(index, value)| below(&index.to_string(), value)),
        _ => {}
    }
}

/// What a server says to every case.
pub(super) async fn answers(server: &Server) -> Answers {
    answers_to(server, |_, object| changes(object)).await
}

/// Those that subjects live in.
pub(super) async fn make_namespaces(server: &Server) {
    for namespace in ["default", "team-limits"] {
        server.json("POST", "/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await;
    }
}

/// What a server says to any changes of a subject's object, as it is to be made or as it was.
pub(super) async fn answers_to(server: &Server, changes: impl Fn(&Subject, &Value) -> Changes) -> Answers {
    make_namespaces(server).await;
    let (subjects, mut answers) = (subjects(), Answers::new());
    for subject @ Subject { name, collection, object, .. } in &subjects {
        let is_read = |how: &str| object["kind"] == "Node" || !how.starts_with("/status");
        answers.extend(
            vary(server, &format!("create {name}"), ("POST", collection), (object, changes(subject, object)), is_read)
                .await,
        );
    }
    let named = subjects.iter().filter(|one| one.object["metadata"]["name"].is_string());
    for Subject { name, collection, object, .. } in named.clone() {
        let made = server.json("POST", collection, object).await;
        assert_eq!(made.code, 201, "{name}: {}", made.body);
        answers.insert(format!("own {name}"), made.facts_about(|place| place.contains("/managedFields")));
    }
    // Controllers within kube-apiserver say at once what they think of some.
    server.settle().await;
    for subject @ Subject { name, collection, object, .. } in named {
        let path = format!("{collection}/{}", object["metadata"]["name"].as_str().expect("a name"));
        let mut made = server.json("GET", &path, &Value::Null).await.body;
        for field in ["uid", "creationTimestamp", "managedFields"] {
            made["metadata"].as_object_mut().expect("metadata").remove(field);
        }
        let is_read = |how: &str| !how.contains("resourceVersion") && !how.starts_with("/status");
        answers.extend(
            vary(server, &format!("change {name}"), ("PUT", &path), (&made, changes(subject, &made)), is_read).await,
        );
        let table = Builder::new().uri(&path).header("accept", "application/json;as=Table;v=v1;g=meta.k8s.io");
        let shown = server
            .ask(table, String::new())
            .await
            .facts_about(|place| !place.contains("/object/") && !place.ends_with("/description"));
        let deleted =
            server.json("DELETE", &path, &json!({"dryRun": ["All"]})).await.facts_about(|place| place == "/kind");
        answers.extend([(format!("show {name}"), shown), (format!("delete {name}"), deleted)]);
        if let Some(status) = object.get("status") {
            made["status"] = status.clone();
            let (name, path) = (format!("observe {name}"), format!("{path}/status"));
            answers.extend(
                vary(server, &name, ("PUT", &path), (&made, changes(subject, &made)), |how| {
                    how.starts_with("/status/")
                })
                .await,
            );
        }
    }
    answers
}

/// Tries an object, and those of its changes that the request would read. Of what is accepted, only that is noted in which
/// it differs from the answer to the object itself.
async fn vary(
    server: &Server,
    name: &str,
    (method, path): (&str, &str),
    (object, changes): (&Value, Changes),
    is_read: impl Fn(&str) -> bool,
) -> Answers {
    let path = format!("{path}?dryRun=All");
    let usual = server.json(method, &path, object).await.facts();
    let changes = changes.into_iter().filter(|(how, _)| is_read(how));
    let asked = stream::iter(changes).map(async |(how, body)| {
        let answer = server.json(method, &path, &body).await;
        let facts = if answer.is_success() { news(&usual, &answer.facts()) } else { answer.facts() };
        (format!("{name}: {how}"), facts)
    });
    let mut answers: Answers = asked.buffer_unordered(TOGETHER).collect().await;
    answers.insert(name.to_owned(), usual);
    answers
}
