//! Calls to admission webhooks: a review out, an answer back, each over a connection of its own.

use std::sync::Arc;
use std::time::Duration;

use api::resources;
use apiserver_core::admission::webhook;
use apiserver_core::{meta, storage_form};
use base64::Engine as _;
use http::{HeaderValue, Method, header};
use rustls::ClientConfig;
use serde_json::Value;

use crate::app::App;
use crate::outgoing::{self, Destination};
use crate::read;
use crate::tls::{self, Trust};

/// Largest answer: an object and a patch of it.
const ANSWER_BYTES_MAX: usize = 2 * crate::http::BODY_BYTES_MAX;
/// The port of a service that doesn't name one.
const PORT: u64 = 443;

/// Sends a review; the answer, or why there is none.
pub(crate) async fn ask(app: &App, hook: &Value, review: &Value) -> Result<Value, String> {
    let most = Duration::from_secs(webhook::seconds(hook));
    match tokio::time::timeout(most, Box::pin(send(app, &hook["clientConfig"], review))).await {
        Ok(answered) => answered,
        Err(_) => Err(format!("no answer within {most:?}")),
    }
}

/// Where a `clientConfig` points, and the path there.
pub(crate) async fn place(app: &App, config: &Value) -> Result<(Destination, String), String> {
    let bundle = base64::engine::general_purpose::STANDARD.decode(meta::text(config, "/caBundle"));
    let bundle = bundle.map_err(|error| format!("caBundle: {error}"))?;
    let trust = if bundle.is_empty() { Trust::System } else { tls::authorities(&bundle) };
    let tls = Some(tls::client(trust, None).map_err(|error| error.to_string())?);
    let url = meta::text(config, "/url");
    if !url.is_empty() {
        if !url.starts_with("https://") {
            return Err(format!("{url:?} is no https URL"));
        }
        return Destination::of_url(url, tls);
    }
    let service = config.get("service").ok_or("it names neither a URL nor a service")?;
    let path = format!("/{}", meta::text(service, "/path").trim_start_matches('/'));
    Ok((of_service(app, service, tls).await?, path))
}

/// The service that a `{namespace, name, port}` refers to.
pub(crate) async fn of_service(
    app: &App,
    service: &Value,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Destination, String> {
    let (name, namespace) = (meta::text(service, "/name"), meta::text(service, "/namespace"));
    let port = service.get("port").and_then(Value::as_u64).unwrap_or(PORT);
    let services = resources::find("", "v1", "services").ok_or("the schema has no services")?;
    let found =
        app.storage.get(&storage_form::key(services, namespace, name)).await.map_err(|error| error.to_string())?;
    let found = found.ok_or_else(|| format!("service {name:?} not found"))?;
    let found = read::decode(services, &found).map_err(|error| error.to_string())?;
    let address = match meta::text(&found, "/spec/clusterIP") {
        _ if found["spec"]["type"] == "ExternalName" => {
            format!("{}:{port}", meta::text(&found, "/spec/externalName"))
        }
        "" | "None" => return Err(format!("service {namespace}/{name} has no cluster IP")),
        ip if ip.contains(':') => format!("[{ip}]:{port}"),
        ip => format!("{ip}:{port}"),
    };
    Ok(Destination { host: format!("{name}.{namespace}.svc"), address, tls })
}

async fn send(app: &App, config: &Value, review: &Value) -> Result<Value, String> {
    let (to, path) = place(app, config).await?;
    let json = HeaderValue::from_static("application/json");
    let headers = [(header::CONTENT_TYPE, json.clone()), (header::ACCEPT, json)].into_iter().collect();
    let asked = outgoing::ask(&to, Method::POST, &path, headers, review.to_string().into(), ANSWER_BYTES_MAX);
    let (code, body) = asked.await?;
    if !code.is_success() {
        let text = String::from_utf8_lossy(&body[..body.len().min(256)]).into_owned();
        return Err(format!("{} answered {code}: {text}", to.address));
    }
    serde_json::from_slice(&body).map_err(|error| format!("decoding the answer of {}: {error}", to.address))
}
