//! When the cluster is ready: the API answers, which it does once the store has a leader,
//! and a node is there to run pods. In between the cluster gets its default class of volumes, if it has none of that name.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::Client;
use serde_json::{Value, json};

use super::READY_MAX;
use super::cluster::Layout;
use super::networks::Networks;
use crate::kubeconfig::{self, Program};

const ASK_EVERY: Duration = Duration::from_millis(20);

/// Waits until the API answers and, with `nodes`, a node is ready.
pub(super) async fn wait(layout: &Layout, networks: &Networks, nodes: bool) -> Result<()> {
    let client = client(layout).await?;
    let answers = async {
        while !api_answers(&client).await || !has_volumes(&client).await {
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let begun = tokio::time::Instant::now();
    if tokio::time::timeout(READY_MAX, answers).await.is_err() {
        bail!("the API did not answer in {READY_MAX:?}");
    }
    super::network::ensure(&client, networks).await?;
    let node = async {
        while nodes && !has_node(&client).await {
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    match tokio::time::timeout(READY_MAX.saturating_sub(begun.elapsed()), node).await {
        Ok(()) => Ok(()),
        Err(_) => bail!("no node was ready in {READY_MAX:?}"),
    }
}

async fn has_node(client: &Client) -> bool {
    let listed = tokio::time::timeout(Duration::from_secs(2), nodes(client)).await;
    listed.is_ok_and(|nodes| nodes.is_ok_and(|nodes| nodes.iter().any(is_ready)))
}

/// All nodes, as JSON: little of them is asked for.
pub(crate) async fn nodes(client: &Client) -> Result<Vec<Value>> {
    let mut list: Value = client.request(http::Request::get("/api/v1/nodes").body(Vec::new())?).await?;
    Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

/// Whether a node says that it can run pods.
pub(crate) fn is_ready(node: &Value) -> bool {
    let conditions = node["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// A client with the administrator's kubeconfig.
pub(crate) async fn client(layout: &Layout) -> Result<Client> {
    kubeconfig::client(&layout.kubeconfig(), Program::Other).await
}

/// Makes the class of claims that name none: folders on the disk of the node that their first pod goes to.
async fn has_volumes(client: &Client) -> bool {
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "local-path", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": controllers_server::LOCAL_VOLUMES, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer"});
    let request = http::Request::post("/apis/storage.k8s.io/v1/storageclasses");
    let request = request.header(http::header::CONTENT_TYPE, "application/json").body(class.to_string().into_bytes());
    let Ok(request) = request else { return false };
    let made = tokio::time::timeout(Duration::from_secs(2), client.request::<Value>(request)).await;
    match made {
        Ok(Ok(_)) => true,
        // What somebody made of it stays.
        Ok(Err(kube::Error::Api(status))) => status.code == 409,
        _ => false,
    }
}

async fn api_answers(client: &Client) -> bool {
    let Ok(request) = http::Request::get("/readyz").body(Vec::new()) else { return false };
    let answer = tokio::time::timeout(Duration::from_secs(2), client.request_text(request)).await;
    matches!(answer, Ok(Ok(_)))
}
