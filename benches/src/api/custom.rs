//! A custom resource whose objects hold what a pod does, so that both can be compared; and definitions in great numbers.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use http::{Method, StatusCode};
use serde_json::{Map, Value, json};

use super::connection::Connection;
use super::objects::{self, Request};

pub(super) const API_VERSION: &str = "bench.example/v1";
pub(super) const KIND: &str = "Sample";
pub(super) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(super) const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/samples.bench.example";
/// How often, and how many times, a new definition is asked after.
const PAUSE: Duration = Duration::from_millis(100);
const LOOKS_MAX: usize = 300;
/// The same of one that is being deleted: its objects go one by one.
const LOOKS_AT_OLD_MAX: usize = 6000;

pub(super) fn collection(namespace: &str) -> String {
    format!("/apis/{API_VERSION}/namespaces/{namespace}/samples")
}

/// The schema that knows just what is in a value.
fn schema_of(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let properties: Map<_, _> = map.iter().map(|(name, inner)| (name.clone(), schema_of(inner))).collect();
            json!({"type": "object", "properties": properties})
        }
        Value::Array(list) => json!({"type": "array", "items": list.first().map(schema_of)}),
        Value::Bool(_) => json!({"type": "boolean"}),
        Value::Number(_) => json!({"type": "integer"}),
        Value::String(_) | Value::Null => json!({"type": "string"}),
    }
}

/// Makes the definition of a number: two versions of a hundred fields each, which differ in what they say of them.
pub(super) fn one_of_many(number: u64) -> Request {
    let version = |name: &str| {
        let field = |at| {
            let said =
                format!("Field {at} of kind {number} in {name} says how the thing is to be set up, and is optional. ");
            (format!("field{at}"), json!({"type": "string", "description": said.repeat(2)}))
        };
        let part = json!({"type": "object", "properties": (0..50).map(field).collect::<Map<_, _>>()});
        let schema = json!({"type": "object", "properties": {"spec": part, "status": part}});
        json!({"name": name, "served": true, "storage": name == "v1", "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": schema}})
    };
    // Those of an earlier run may still be on their way out.
    let (group, plural) =
        (format!("g{}.p{}.bench.example", number / 10, std::process::id()), format!("things{number}"));
    let definition = json!({"metadata": {"name": format!("{plural}.{group}"), "labels": {"bench": "api"}},
        "spec": {"group": group, "scope": "Cluster", "names": {"plural": plural, "kind": format!("Thing{number}")},
            "versions": [version("v1"), version("v1beta1")]}});
    let body = definition.to_string().into_bytes();
    Request { method: Method::POST, path: DEFINITIONS.to_owned(), media: "application/json", body }
}

/// Waits for the end of an earlier run's definition, which takes no new objects.
async fn until_gone(connection: &mut Connection) -> Result<()> {
    for _ in 0..LOOKS_AT_OLD_MAX {
        let status = connection.ask(&objects::read(DEFINITION.to_owned())).await?.status;
        if status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        ensure!(status.is_success(), "{DEFINITION}: {status}");
        tokio::time::sleep(PAUSE).await;
    }
    bail!("that of an earlier run is still being deleted")
}

/// Makes the definition and changes it once, as an upgrade does: a server can't count on its objects' being of its schema then.
pub(super) async fn define(connection: &mut Connection) -> Result<()> {
    until_gone(connection).await?;
    let pod: Value = serde_json::from_str(&objects::pod(""))?;
    let mut schema = schema_of(&json!({"spec": pod["spec"], "data": {"when": ""}}));
    for release in ["the first", "the second"] {
        schema["description"] = release.into();
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "samples.bench.example"}, "spec": {"group": "bench.example", "scope": "Namespaced",
            "names": {"plural": "samples", "kind": KIND}, "versions": [version]}});
        let (path, body) = (format!("{DEFINITION}?fieldManager=bench"), definition.to_string().into_bytes());
        let answer = connection.ask(&Request { method: Method::PATCH, path, media: objects::APPLY, body }).await?;
        ensure!(answer.status.is_success(), "{}: {}", answer.status, String::from_utf8_lossy(&answer.body));
    }
    for _ in 0..LOOKS_MAX {
        tokio::time::sleep(PAUSE).await;
        if connection.ask(&objects::read(collection("default"))).await?.status.is_success() {
            return Ok(());
        }
    }
    bail!("its objects aren't served")
}
