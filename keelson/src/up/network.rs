//! What the network of Services needs in the API: a name server's address, and a class for Ingresses.
//!
//! Created if missing; what is there stays as it is. A name server of one's own, say, is a selector in the Service.

use anyhow::{Context, Result, bail};
use kube::Client;
use proxy_node::ingress::CONTROLLER;
use serde_json::{Value, json};

use super::networks::Networks;

/// Creates what is missing.
pub(super) async fn ensure(client: &Client, networks: &Networks) -> Result<()> {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53});
    let labels = json!({"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true"});
    // Without a selector: each node answers by itself.
    let dns = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kube-dns", "labels": labels},
        "spec": {"type": "ClusterIP", "clusterIP": networks.dns()?, "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")]}});
    create(client, "/api/v1/namespaces/kube-system/services", &dns).await?;
    let is_default = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    let class = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": "keelson", "annotations": is_default}, "spec": {"controller": CONTROLLER}});
    create(client, "/apis/networking.k8s.io/v1/ingressclasses", &class).await
}

async fn create(client: &Client, path: &str, object: &Value) -> Result<()> {
    let what = format!("the {} {}", object["kind"].as_str().unwrap_or_default(), object["metadata"]["name"]);
    // A Service that is there would be refused for its own address.
    let known = http::Request::get(format!("{path}/{}", object["metadata"]["name"].as_str().unwrap_or_default()));
    if client.request_text(known.body(Vec::new())?).await.is_ok() {
        return Ok(());
    }
    let request = http::Request::post(path).header("content-type", "application/json");
    match client.request::<Value>(request.body(object.to_string().into_bytes())?).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        // Another Service has the address, say.
        Err(kube::Error::Api(status)) if status.code == 422 => {
            bail!("{what} is refused, without which pods have no names: {}", status.message)
        }
        Err(error) => Err(error).with_context(|| format!("creating {what}")),
    }
}
