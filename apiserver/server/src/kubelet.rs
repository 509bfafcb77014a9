//! Logs, exec, attach and forwarded ports: requests passed on to the agent of the pod's node.
//!
//! The apiserver shows its own client certificate. A log is text, whatever its node says of it: a container writes it, and a
//! browser would run it with the rights of who reads it.

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::{meta, options, storage_form, stored};
use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, header};
use serde_json::Value;

use crate::app::App;
use crate::http::{Body, Call, full};
use crate::outgoing::{self, Destination};
use crate::read::{self, storage_status};
use crate::router::Target;
use crate::websocket;

/// For answers that are read here.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// A summary has some 600 bytes for each container.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// Where a node's agent answers.
pub(crate) struct Agent {
    host: String,
    pub(crate) port: u16,
}

impl Agent {
    fn address(&self) -> String {
        crate::app::host_port(&self.host, self.port)
    }

    /// The node's address.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// With this server's certificate for agents.
    pub(crate) fn destination(&self, app: &App) -> Result<Destination, Status> {
        let tls = app
            .certificates
            .kubelet()
            .ok_or_else(|| Status::internal("this server has no client certificate for node agents".to_owned()))?;
        Ok(Destination { host: self.address(), address: self.address(), tls: Some(tls), proxy: None })
    }

    /// The answer to a request that didn't reach it.
    pub(crate) fn unreachable(&self, why: &dyn std::fmt::Display) -> Status {
        Status::internal(format!("the node's agent at {} can't be reached: {why}", self.address()))
    }
}

/// Where a pod's containers run.
struct Place {
    agent: Agent,
    /// `None` if the pod as a whole is meant.
    container: Option<String>,
}

/// `GET` or `POST …/pods/NAME/{exec,attach,portforward}`, upgraded.
pub(crate) async fn stream(
    app: &Arc<App>,
    mut call: Call,
    target: &Target,
    what: &str,
) -> Result<Response<Body>, Status> {
    let unbound = || Status::bad_request(format!("pod {} does not have a host assigned", target.name()));
    let place = place(app, &call, target).await?.ok_or_else(unbound)?;
    let upgrade = outgoing::upgrade(&call.headers).unwrap_or("").to_ascii_lowercase();
    if !matches!(upgrade.as_str(), "websocket" | "spdy/3.1") {
        let asked = if upgrade.is_empty() { "no upgrade" } else { &upgrade };
        return Err(Status::bad_request(format!(
            "{what} is served over WebSocket and SPDY/3.1, and the request asked for {asked}"
        )));
    }
    let path = agent_path(what, target, &place, &options::for_kubelet(&call.query));
    let (to, headers) = (place.agent.destination(app)?, outgoing::passed_on(&call.headers));
    outgoing::forward(app, &mut call, (&to, &path), headers, |why| place.agent.unreachable(&why)).await
}

/// `GET …/pods/NAME/log`.
pub(crate) async fn log(app: &Arc<App>, mut call: Call, target: &Target) -> Result<Response<Body>, Status> {
    let query = options::for_log(target.name(), &call.query)?;
    let Some(place) = place(app, &call, target).await? else {
        return Response::builder().status(StatusCode::NO_CONTENT).body(full("")).map_err(Status::internal);
    };
    let (path, mut to) = (agent_path("containerLogs", target, &place, &query), place.agent.destination(app)?);
    // For who wants to know why a node's certificate has expired. Source: KEP-1295.
    if call.query.flag("insecureSkipTLSVerifyBackend") {
        to.tls = to.tls.as_deref().map(transport::tls::believing);
    }
    // Agents serve logs plainly.
    let socket = call.extensions.remove().filter(|_| websocket::is_asked(&call.headers));
    let unreachable = |why| place.agent.unreachable(&why);
    let answer = outgoing::forward(app, &mut call, (&to, &path), HeaderMap::new(), unreachable).await?;
    if !answer.status().is_success() {
        return Err(refusal(answer, target.name()).await);
    }
    match socket {
        Some(socket) => websocket::log(&call, socket, answer.into_body()),
        None => {
            let head = Response::builder().header(header::CONTENT_TYPE, "text/plain");
            head.body(answer.into_body()).map_err(Status::internal)
        }
    }
}

/// Why an agent gives no log. It says that plainly, and clients show only a `Status`. Source: `GenericHttpResponseChecker`.
async fn refusal(answer: Response<Body>, pod: &str) -> Status {
    let code = answer.status();
    let bytes = outgoing::reason(answer.into_body()).await;
    let why = bytes.map_or_else(|| code.to_string(), |bytes| String::from_utf8_lossy(&bytes).trim_end().to_owned());
    match code {
        StatusCode::BAD_REQUEST => Status::bad_request(why),
        StatusCode::UNAUTHORIZED => Status::unauthorized(format!("the pod's node doesn't know this server: {why}")),
        StatusCode::FORBIDDEN => Status::forbidden("", "pods/log", pod, &why),
        StatusCode::NOT_FOUND => Status::not_found_generic(why),
        StatusCode::TOO_MANY_REQUESTS => Status::too_many_requests(why, 1),
        StatusCode::SERVICE_UNAVAILABLE => Status::service_unavailable(why),
        _ => Status::internal(why),
    }
}

fn agent_path(what: &str, target: &Target, place: &Place, raw_query: &str) -> String {
    let query = if raw_query.is_empty() { String::new() } else { format!("?{raw_query}") };
    let container = place.container.as_ref().map_or_else(String::new, |container| format!("/{container}"));
    format!("/{what}/{}/{}{container}{query}", target.namespace, target.name())
}

/// `None` if the pod has no node yet.
async fn place(app: &App, call: &Call, target: &Target) -> Result<Option<Place>, Status> {
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?.ok_or_else(|| target.not_found())?;
    let pod = read::decode(target.resource, &found)?;
    let is_whole = target.sub.and_then(|sub| sub.subresource) == Some("portforward");
    let container = if is_whole { None } else { Some(container(&pod, call.query.filled("container"))?) };
    let node_name = meta::text(&pod, "/spec/nodeName").to_owned();
    // No seat bounds how many such requests wait for the store, and a tree may be large.
    drop(pod);
    if node_name.is_empty() {
        return Ok(None);
    }
    Ok(Some(Place { agent: agent_of(app, &node_name).await?, container }))
}

/// Where the agent of the node of that name answers.
pub(crate) async fn agent_of(app: &App, node_name: &str) -> Result<Agent, Status> {
    let nodes = api::resources::find("", "v1", "nodes")
        .ok_or_else(|| Status::internal("the schema has no nodes".to_owned()))?;
    let node = app.storage.get(&storage_form::key(nodes, "", node_name)).await.map_err(storage_status)?;
    let node = node.ok_or_else(|| Status::not_found("", "nodes", node_name))?;
    agent(app, &stored::decode(&node.value, node.revision).map_err(|e| Status::internal(e.to_string()))?)
}

/// Where the agent of a node answers.
pub(crate) fn agent(app: &App, node: &Value) -> Result<Agent, Status> {
    let address = |ty: &str| {
        let addresses = meta::items(node, "/status/addresses");
        addresses.iter().find(|a| meta::text(a, "/type") == ty).map(|a| meta::text(a, "/address").to_owned())
    };
    let host = app.config.node_address_types.iter().find_map(|ty| address(ty));
    let host = host.ok_or_else(|| Status::internal(format!("node {} has no address", meta::name(node))))?;
    let port = node.pointer("/status/daemonEndpoints/kubeletEndpoint/Port").and_then(Value::as_u64);
    let port = port.and_then(|p| u16::try_from(p).ok()).filter(|p| *p != 0).unwrap_or(10250);
    Ok(Agent { host, port })
}

/// What an agent has at a path.
pub(crate) async fn get(app: &App, agent: &Agent, path: &str) -> Result<Bytes, Status> {
    let to = agent.destination(app)?;
    let asked = outgoing::ask(&to, Method::GET, path, HeaderMap::new(), Bytes::new(), ANSWER_BYTES_MAX);
    let answered = tokio::time::timeout(ANSWER_MAX, asked).await.map_err(|_| agent.unreachable(&"no answer"))?;
    match answered.map_err(|why| agent.unreachable(&why))? {
        (StatusCode::OK, body) => Ok(body),
        (other, _) => Err(agent.unreachable(&other)),
    }
}

/// The container that is meant. Source: `pkg/registry/core/pod/strategy.go` podContainer checks.
fn container(pod: &Value, asked: Option<&str>) -> Result<String, Status> {
    let lists = ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"];
    let names: Vec<_> =
        lists.iter().flat_map(|list| meta::items(pod, list)).map(|one| meta::text(one, "/name")).collect();
    match (asked, meta::items(pod, "/spec/containers")) {
        (Some(asked), _) if names.contains(&asked) => Ok(asked.to_owned()),
        (Some(asked), _) => {
            Err(Status::bad_request(format!("container {asked} is not valid for pod {}", meta::name(pod))))
        }
        (None, [only]) => Ok(meta::text(only, "/name").to_owned()),
        (None, _) => Err(Status::bad_request(format!(
            "a container name must be specified for pod {}, choose one of: [{}]",
            meta::name(pod),
            names.join(" ")
        ))),
    }
}
