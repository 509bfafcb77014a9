//! A custom resource whose objects hold what a pod does, so that both can be compared.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use http::{Method, StatusCode};
use serde_json::{Map, Value, json};

use super::connection::Connection;
use super::objects::{self, Request};

pub(super) const API_VERSION: &str = "bench.example/v1";
pub(super) const KIND: &str = "Sample";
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
