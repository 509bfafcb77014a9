//! `proxy`: requests passed on to pods, services and nodes, whose pages lead back here.
//!
//! Source: `pkg/registry/core/{pod,service,node}` ResourceLocation, apimachinery `pkg/util/proxy`.

mod linked;

use std::net::IpAddr;
use std::sync::Arc;

use api::resources;
use api::status::Status;
use apiserver_core::links::Shown;
use apiserver_core::meta;
use apiserver_core::options::{ListOptions, Query};
use futures::future::BoxFuture;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use rand::seq::SliceRandom as _;
use serde_json::Value;
use transport::tls::{self, Trust};

use crate::app::{App, host_port};
use crate::http::{Body, Call, reply};
use crate::outgoing::{self, Destination};
use crate::read::{self, storage_status};
use crate::router::Target;
use crate::tokens::look_up;
use crate::{kubelet, outgoing::passed_on};

/// What can't stand in a path as it is.
const IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'`')
    .add(b'\\')
    .add(b'^')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Of a service, for one request.
const ENDPOINTS_TRIED_MAX: usize = 16;

/// What a proxied name says: `[SCHEME:]NAME[:PORT]`.
struct Named<'a> {
    is_https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> Named<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        let is_https = match scheme {
            "" | "http" => false,
            "https" => true,
            _ => return None,
        };
        (!name.is_empty()).then_some(Self { is_https, name, port })
    }
}

/// What to ask for, from a decoded path and a query as it came.
pub(crate) fn path_and_query(path: &str, raw_query: &str) -> String {
    let query = if raw_query.is_empty() { String::new() } else { format!("?{raw_query}") };
    format!("{}{query}", utf8_percent_encode(path, IN_PATH))
}

/// The usual methods on `…/{pods,services,nodes}/[SCHEME:]NAME[:PORT]/proxy/…`.
pub(crate) async fn pass(app: &Arc<App>, mut call: Call, target: &Target) -> Result<Response<Body>, Status> {
    if !matches!(call.method.as_str(), "GET" | "HEAD" | "OPTIONS" | "POST" | "PUT" | "PATCH" | "DELETE") {
        return Err(Status::method_not_allowed_generic());
    }
    // Whoever is at the other end would do it in earnest.
    if !matches!(call.method, Method::GET | Method::HEAD) && call.query.get("dryRun").is_some() {
        return Err(Status::bad_request("dryRun is not supported"));
    }
    let invalid = || Status::bad_request(format!("invalid {} request {:?}", target.resource.singular, target.name()));
    let named = Named::parse(target.name()).ok_or_else(invalid)?;
    let to = match target.resource.name {
        "nodes" => node(app, &named).await?,
        "services" => service(app, &target.namespace, &named).await?,
        _ => pod(app, target, &named).await?,
    };
    if target.rest.is_empty() && matches!(call.method, Method::GET | Method::HEAD) && !call.path.ends_with('/') {
        // What a page refers to by relative links must lie below it.
        return moved(&path_and_query(&format!("{}/", call.path), &call.raw_query));
    }
    let below = call.path.strip_suffix(&target.rest).unwrap_or(&call.path).trim_end_matches('/');
    let below = utf8_percent_encode(below, IN_PATH).to_string();
    if below.len() > linked::BELOW_BYTES_MAX {
        return Err(Status::bad_request("the path before what is proxied is too long"));
    }
    let path = path_and_query(&format!("/{}", target.rest), &call.raw_query);
    let mut headers = passed_on(&call.headers);
    note_origin(&mut headers, &call);
    let unreachable = |why| Status::service_unavailable(format!("error trying to reach service: {why}"));
    let response = outgoing::forward(app, &mut call, (&to, &path), headers, unreachable).await?;
    Ok(linked::below(response, Shown { below, server: to.host, asked: call.header(header::HOST).to_owned() }))
}

fn moved(to: &str) -> Result<Response<Body>, Status> {
    let mut response = reply(StatusCode::MOVED_PERMANENTLY, "text/plain", "");
    let to = HeaderValue::from_str(to).map_err(|error| Status::bad_request(error.to_string()))?;
    response.headers_mut().insert(header::LOCATION, to);
    Ok(response)
}

/// Where the client thinks it is.
fn note_origin(headers: &mut HeaderMap, call: &Call) {
    let host = call.header(header::HOST);
    let said = [("x-forwarded-uri", call.path.as_str()), ("x-forwarded-host", host), ("x-forwarded-proto", "https")];
    for (name, value) in said {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
}

fn at(address: &str, port: u16, is_https: bool) -> Result<Destination, Status> {
    let ip: IpAddr = address.parse().map_err(|_| Status::bad_request("address not allowed"))?;
    let ip = ip.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    // This server's own host is not what a pod's status may lead to.
    if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || is_link_local {
        return Err(Status::bad_request("address not allowed"));
    }
    let tls = is_https.then(|| tls::client(Trust::Anyone, None)).transpose().map_err(Status::internal)?;
    let address = host_port(address, port);
    Ok(Destination { host: address.clone(), address, tls, proxy: None })
}

async fn pod(app: &App, target: &Target, named: &Named<'_>) -> Result<Destination, Status> {
    let target = Target::of(target.resource, &target.namespace, named.name);
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?.ok_or_else(|| target.not_found())?;
    let pod = read::decode(target.resource, &found)?;
    let first = || {
        let ports = meta::items(&pod, "/spec/containers").iter().flat_map(|one| meta::items(one, "/ports"));
        ports.filter_map(|port| port["containerPort"].as_u64()).find_map(|port| u16::try_from(port).ok())
    };
    let port = match named.port {
        "" => first().unwrap_or(if named.is_https { 443 } else { 80 }),
        port => port.parse().map_err(|_| Status::bad_request(format!("invalid port {port:?}")))?,
    };
    at(meta::text(&pod, "/status/podIP"), port, named.is_https)
}

async fn node(app: &App, named: &Named<'_>) -> Result<Destination, Status> {
    let agent = kubelet::agent_of(app, named.name).await?;
    match named.port {
        "" => agent.destination(app),
        port if port.parse() == Ok(agent.port) => agent.destination(app),
        port => {
            let port = port.parse().map_err(|_| Status::bad_request(format!("invalid port {port:?}")))?;
            at(agent.host(), port, named.is_https)
        }
    }
}

/// A service and its EndpointSlices.
pub(crate) async fn with_slices(app: &App, namespace: &str, name: &str) -> Result<(Value, Vec<Value>), Status> {
    let (Some(services), Some(slices)) =
        (resources::find("", "v1", "services"), resources::find("discovery.k8s.io", "v1", "endpointslices"))
    else {
        return Err(Status::internal("the schema has no services"));
    };
    let target = Target::of(services, namespace, name);
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?.ok_or_else(|| target.not_found())?;
    let query = Query::parse(&format!("labelSelector=kubernetes.io/service-name%3D{name}"));
    let listed = read::collect(app, &Target::of(slices, namespace, ""), &ListOptions::parse(&query, false)?).await?;
    let slices = listed.iter().map(|found| read::decode(slices, found)).collect::<Result<_, _>>()?;
    Ok((read::decode(services, &found)?, slices))
}

/// One of a service's endpoints that take requests, and are pods. Whoever may write slices can name any address, and this server
/// reaches networks that he doesn't.
async fn service(app: &App, namespace: &str, named: &Named<'_>) -> Result<Destination, Status> {
    let (service, slices) = with_slices(app, namespace, named.name).await?;
    let port = named.port.parse().map_or(Ok(named.port), |number| port_name(&service, number))?;
    let of_pods = ready(&slices, port).into_iter().filter(|(.., whose)| whose["kind"] == "Pod");
    for (address, port, pod) in of_pods.take(ENDPOINTS_TRIED_MAX) {
        let pod = look_up(&app.storage, "pods", meta::text(pod, "/namespace"), meta::text(pod, "/name")).await;
        let pod = pod.map_err(storage_status)?.unwrap_or_default();
        if meta::items(&pod, "/status/podIPs").iter().any(|own| own["ip"] == address) {
            return at(address, port, named.is_https);
        }
    }
    Err(no_endpoints(named.name))
}

/// `ADDRESS:PORT` of any that takes requests at a port of a service which an administrator has named.
/// Boxed: within a write's futures, those of a list lie too deep for the compiler.
pub(crate) fn endpoint<'a>(
    app: &'a App,
    namespace: &'a str,
    name: &'a str,
    port: u64,
) -> BoxFuture<'a, Result<String, Status>> {
    Box::pin(async move {
        let (service, slices) = with_slices(app, namespace, name).await?;
        let any = ready(&slices, port_name(&service, port)?).pop();
        any.map(|(address, port, _)| host_port(address, port)).ok_or_else(|| no_endpoints(name))
    })
}

fn no_endpoints(service: &str) -> Status {
    Status::service_unavailable(format!("no endpoints available for service {service:?}"))
}

/// A port's number is the service's own; endpoints know its name.
fn port_name(service: &Value, number: u64) -> Result<&str, Status> {
    let port = meta::items(service, "/spec/ports").iter().find(|port| port["port"] == number);
    let none = || format!("no service port {number} found for service {:?}", meta::name(service));
    port.map(|port| meta::text(port, "/name")).ok_or_else(|| Status::service_unavailable(none()))
}

/// The addresses that take requests at the port of that name, shuffled, each with whose it is said to be.
fn ready<'a>(slices: &'a [Value], port: &str) -> Vec<(&'a str, u16, &'a Value)> {
    let of_slice = |slice: &'a Value| {
        let number = meta::items(slice, "/ports").iter().find(|one| meta::text(one, "/name") == port);
        let number = number.and_then(|one| u16::try_from(one["port"].as_u64()?).ok());
        let endpoints = meta::items(slice, "/endpoints").iter().filter(|one| one["conditions"]["ready"] != false);
        endpoints.filter_map(move |one| Some((one["addresses"].get(0)?.as_str()?, number?, &one["targetRef"])))
    };
    let mut all: Vec<_> = slices.iter().flat_map(of_slice).collect();
    all.shuffle(&mut rand::rng());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_say_how_and_where() {
        let parse = |text| Named::parse(text).map(|named| (named.is_https, named.name, named.port));
        assert_eq!(parse("web"), Some((false, "web", "")));
        assert_eq!(parse("web:80"), Some((false, "web", "80")));
        assert_eq!(parse("https:web:"), Some((true, "web", "")));
        assert_eq!(parse("ftp:web:21"), None);
        assert_eq!(parse(":80"), None);
    }

    #[test]
    fn a_pod_that_speaks_https_has_a_name_to_be_greeted_by() {
        for address in ["10.244.0.2", "fd00::2"] {
            let name = at(address, 8443, true).expect("allowed").server_name().expect("a name");
            assert_eq!(name.to_str(), address);
        }
    }

    #[test]
    fn this_host_is_out_of_reach() {
        for address in ["127.0.0.1", "::1", "169.254.169.254", "0.0.0.0", "", "web"] {
            assert!(at(address, 80, false).is_err(), "{address}");
        }
        assert_eq!(at("fd00::1", 80, false).map(|to| to.address).ok().as_deref(), Some("[fd00::1]:80"));
    }
}
