//! Everything that isn't a resource: health, version, metrics, discovery, OpenAPI.

mod kept;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::admission::Remarks;
use apiserver_core::authorization::Attributes;
use apiserver_core::discovery::Offer;
use apiserver_core::fairness::census;
use apiserver_core::negotiate::{self, Discovery};
use apiserver_core::options::Query;
use apiserver_core::render::{self, Rendered};
use apiserver_core::user::User;
use apiserver_core::{discovery, openapi, usage, zpages};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use parking_lot::Mutex;
use serde_json::{Value, json};

pub(crate) use self::kept::Kept;
use crate::app::{App, unix_now};
use crate::body::MEDIA_TYPES;
use crate::http::{Body, Call, reply, reply_status};
use crate::router::{unacceptable, unknown_path, unserved};
use crate::{access, authn};

/// The Kubernetes version the API is of.
pub(crate) const VERSION: (&str, &str, &str) = ("1", "36", "v1.36.0");
/// How long a public path waits to learn whose a token is: probes have a second, and the store may be away.
const PROOF_MAX: Duration = Duration::from_millis(500);

/// Paths that are answered without credentials, unless the settings say otherwise.
pub(crate) fn is_public(path: &str) -> bool {
    let first = path.trim_start_matches('/').split('/').next().unwrap_or("");
    matches!(first, "livez" | "readyz" | "healthz" | "version")
}

/// Answers a public path, whoever asks. Who that is matters to the audit log alone.
pub(crate) async fn answer_anybody(
    app: &Arc<App>,
    certified: Option<User>,
    parts: &Parts,
    path: &str,
    remarks: &Arc<Mutex<Remarks>>,
) -> Result<Response<Body>, Status> {
    let answer = public(app, &parts.method, path, parts.uri.query().unwrap_or(""));
    let Some(audit) = &app.audit else { return Ok(answer.await) };
    let proven = tokio::time::timeout(PROOF_MAX, authn::proven(app, certified, parts)).await;
    let user = proven.ok().and_then(Result::ok).flatten().unwrap_or_else(User::anonymous);
    let verb = parts.method.as_str().to_lowercase();
    let Some(mut note) = audit.begin(&user, None, &Attributes::of_path(&verb, path), parts, None) else {
        return Ok(answer.await);
    };
    note.take_up(remarks).await;
    remarks.lock().annotations.extend(access::annotations(&Ok(String::new())));
    note.end(false, Ok(answer.await)).await
}

/// Answers a public path.
async fn public(app: &Arc<App>, method: &Method, path: &str, query: &str) -> Response<Body> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return reply_status(&Status::method_not_allowed_generic(), "");
    }
    let path = path.trim_matches('/');
    let known = match path.split_once('/').unwrap_or((path, "")) {
        ("version", rest) => rest.is_empty().then(|| for_people(&version())),
        (endpoint, check) => health(app, endpoint, check, &Query::parse(query)).await,
    };
    known.map_or_else(|| unserved(unknown_path(), path), Ok).unwrap_or_else(|refusal| reply_status(&refusal, ""))
}

fn version() -> Value {
    let (major, minor, git) = VERSION;
    json!({"major": major, "minor": minor, "gitVersion": git,
        "emulationMajor": major, "emulationMinor": minor, "minCompatibilityMajor": major, "minCompatibilityMinor": "35",
        "gitCommit": option_env!("KEELSON_COMMIT").unwrap_or("unknown"),
        "gitTreeState": "clean", "buildDate": "1970-01-01T00:00:00Z", "goVersion": "none (rust)", "compiler": "rustc",
        "platform": format!("linux/{}", if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" })})
}

fn json_reply(document: &Value) -> Response<Body> {
    reply(StatusCode::OK, "application/json", document.to_string())
}

/// Indented whoever asks, as in Kubernetes.
fn for_people(document: &Value) -> Response<Body> {
    reply(StatusCode::OK, "application/json", format!("{document:#}"))
}

/// An endpoint's checks and whether each passes: `ping` is this process, `etcd` is the store behind it.
async fn checks(app: &App, endpoint: &str, asks_store: bool) -> Vec<(&'static str, bool)> {
    let mut checks = vec![("ping", true)];
    checks.extend((endpoint == "readyz").then(|| ("shutdown", !app.leaving.is_cancelled())));
    if asks_store {
        let store = tokio::time::timeout(Duration::from_secs(2), app.storage.answers()).await;
        checks.push(("etcd", store == Ok(true)));
    }
    checks
}

/// The checks of readiness as metrics, which monitoring that was made for Kubernetes scrapes. Source: KEP-3466.
async fn indicators(app: &App) -> Response<Body> {
    let mut text = "# TYPE kubernetes_healthcheck gauge\n".to_owned();
    for (name, ok) in checks(app, "readyz", true).await {
        text += &format!("kubernetes_healthcheck{{name=\"{name}\",type=\"readyz\"}} {}\n", u8::from(ok));
    }
    reply(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
}

/// The check that answers for one of kube-apiserver's. What that one does after its start is done here before anything is served.
fn own_check(check: &str) -> &str {
    match check {
        "etcd-readiness" => "etcd",
        "log" | "informer-sync" => "ping",
        _ if check.starts_with("poststarthook/") => "ping",
        own => own,
    }
}

/// `None` if there is no such check.
async fn health(app: &App, endpoint: &str, check: &str, query: &Query) -> Option<Response<Body>> {
    let check = own_check(check);
    let is_excluded = |name: &str| query.all("exclude").any(|excluded| excluded == name);
    let asks_store = check == "etcd" || (check.is_empty() && endpoint != "livez" && !is_excluded("etcd"));
    let mut checks = checks(app, endpoint, asks_store).await;
    if !check.is_empty() {
        let (_, ok) = checks.iter().find(|(name, _)| *name == check)?;
        let code = if *ok { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
        return Some(reply(code, "text/plain; charset=utf-8", if *ok { "ok" } else { "failed" }));
    }
    checks.extend((endpoint != "livez" && !asks_store).then_some(("etcd", true)));
    let healthy = checks.iter().all(|(name, ok)| *ok || is_excluded(name));
    let mut text = String::new();
    if query.get("verbose").is_some() || !healthy {
        for (name, ok) in &checks {
            text.push_str(&match (is_excluded(name), ok) {
                (true, _) => format!("[+]{name} excluded: ok\n"),
                (false, true) => format!("[+]{name} ok\n"),
                (false, false) => format!("[-]{name} failed\n"),
            });
        }
        text.push_str(&unknown_exclusions(query, &checks));
        text.push_str(&format!("{endpoint} check {}\n", if healthy { "passed" } else { "failed" }));
    } else {
        text.push_str("ok");
    }
    let code = if healthy { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    Some(reply(code, "text/plain; charset=utf-8", text))
}

/// A line that warns of what is excluded and no check, if anything is. Those of kube-apiserver are no slips.
fn unknown_exclusions(query: &Query, checks: &[(&str, bool)]) -> String {
    let is_known = |name: &str| name == "etcd" || checks.iter().any(|(known, _)| *known == name);
    let unknown: BTreeSet<&str> = query.all("exclude").filter(|name| !is_known(own_check(name))).collect();
    if unknown.is_empty() {
        return String::new();
    }
    let names: Vec<String> = unknown.iter().map(|name| format!("{name:?}")).collect();
    format!("warn: some health checks cannot be excluded: no matches for {}\n", names.join(","))
}

/// Answers an authenticated path that names no resource.
pub(crate) async fn answer(app: &Arc<App>, call: &Call) -> Result<Response<Body>, Status> {
    if is_public(&call.path) {
        return Ok(public(app, &call.method, &call.path, &call.raw_query).await);
    }
    // What isn't there is missing by any method.
    let found = document(app, call).await?;
    if matches!(call.method, Method::GET | Method::HEAD) {
        Ok(found)
    } else {
        Err(Status::method_not_allowed_generic())
    }
}

async fn document(app: &Arc<App>, call: &Call) -> Result<Response<Body>, Status> {
    let parts: Vec<&str> = call.path.trim_matches('/').split('/').collect();
    match parts.as_slice() {
        [""] | ["api" | "apis", ..] => discover(app, call, &parts).await,
        ["openapi", below @ ..] => describe(app, call, below).await,
        ["metrics"] => {
            let content_type = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
            Ok(reply(StatusCode::OK, content_type, Box::pin(crate::metrics::render(app)).await))
        }
        ["metrics", "slis"] => Ok(Box::pin(indicators(app)).await),
        ["statusz"] => {
            let version = VERSION.2.trim_start_matches('v');
            zpages::statusz(call.header(header::ACCEPT), version, app.started, unix_now()).map(page)
        }
        ["debug", "api_priority_and_fairness", "dump_priority_levels"] => {
            Ok(plain(census::levels(&app.seats.census())))
        }
        ["debug", "api_priority_and_fairness", "dump_queues"] => Ok(plain(census::queues(&app.seats.census()))),
        ["flagz"] => zpages::flagz(call.header(header::ACCEPT), &app.config.flags).map(page),
        [".well-known", "openid-configuration"] => {
            let issuer = app.tokens.issuer.as_ref().ok_or_else(unknown_path)?;
            Ok(for_an_hour(json_reply(&issuer.discovery(&app.advertised()))))
        }
        ["openid", "v1", "jwks"] => {
            let issuer = app.tokens.issuer.as_ref().ok_or_else(unknown_path)?;
            Ok(for_an_hour(reply(StatusCode::OK, "application/jwk-set+json", issuer.key_set().to_string())))
        }
        _ => Err(unknown_path()),
    }
}

/// A document of discovery, by the parts of its path.
async fn discover(app: &App, call: &Call, parts: &[&str]) -> Result<Response<Body>, Status> {
    // Older clients ask for each of hundreds of groups.
    let group = if parts.first() == Some(&"api") { Some("") } else { parts.get(1).copied() };
    let (config, remote) = (&app.config.runtime_config, app.aggregation.ranked());
    let customs: Vec<_> = {
        let definitions = app.definitions.read();
        let own = definitions.resources(group).into_iter().map(|resource| definitions.as_discovered(resource));
        let own = own.chain(usage::served());
        let own = own.filter(|own| remote.iter().all(|other| other.place != (own.group, own.version)));
        own.chain(app.aggregation.resources()).collect()
    };
    let offer = Offer { config, customs: &customs, remote: &remote };
    match parts {
        [""] => Ok(for_people(&root(offer))),
        [root @ ("api" | "apis")] => {
            let (core, silent) = (*root == "api", app.aggregation.unavailable());
            match negotiate::discovery(call.header(header::ACCEPT)) {
                Discovery::Aggregated(encoding, version) => {
                    app.documents.discovery(call, core, (encoding, version), offer, &silent).await
                }
                _ if core => listing(call, &discovery::core_versions(&app.advertised())),
                _ => listing(call, &discovery::group_list(offer)),
            }
        }
        ["api", version] => {
            listing(call, &discovery::resource_list("", version, Offer::built_in(config)).ok_or_else(unknown_path)?)
        }
        ["apis", group] => listing(call, &discovery::group(group, offer).ok_or_else(unknown_path)?),
        ["apis", group, version] => {
            listing(call, &discovery::resource_list(group, version, offer).ok_or_else(unknown_path)?)
        }
        _ => Err(unknown_path()),
    }
}

/// A document of OpenAPI, by the parts of its path behind `/openapi`.
async fn describe(app: &App, call: &Call, parts: &[&str]) -> Result<Response<Body>, Status> {
    let (config, schemas) = (&app.config.runtime_config, app.definitions.read().all());
    match parts {
        ["v2"] => app.documents.v2(call, config, &schemas, &app.aggregation.documents()).await,
        ["v3"] => {
            let mut index = openapi::v3_index(config, &schemas);
            for group_version in app.aggregation.group_versions() {
                let path = format!("apis/{group_version}");
                index["paths"][&path] = json!({"serverRelativeURL": format!("/openapi/v3/{path}")});
            }
            Ok(json_reply(&index))
        }
        ["v3", "api", version] => app.documents.v3(call, config, "", version, &schemas).await,
        ["v3", "apis", group, version] => app.documents.v3(call, config, group, version, &schemas).await,
        _ => Err(unknown_path()),
    }
}

/// A document of discovery that isn't aggregated, in the encoding that its reader prefers.
fn listing(call: &Call, document: &Value) -> Result<Response<Body>, Status> {
    let encoding = negotiate::plain(call.header(header::ACCEPT)).ok_or_else(|| unacceptable(MEDIA_TYPES))?;
    render::listing(encoding, document).map(page)
}

/// Or who checks tokens would fetch the keys for each. Source: kube-apiserver `routes/openidmetadata.go`.
fn for_an_hour(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    response
}

fn plain(text: String) -> Response<Body> {
    reply(StatusCode::OK, "text/plain; charset=utf-8", text)
}

fn page(rendered: Rendered) -> Response<Body> {
    reply(StatusCode::OK, &rendered.content_type, rendered.body)
}

fn root(offer: Offer<'_>) -> Value {
    let mut paths = vec!["/api".to_owned(), "/api/v1".to_owned(), "/apis".to_owned()];
    for (group, versions) in discovery::groups(offer).iter().filter(|(g, _)| !g.is_empty()) {
        paths.push(format!("/apis/{group}"));
        paths.extend(versions.iter().map(|v| format!("/apis/{group}/{v}")));
    }
    paths.extend(
        ["/flagz", "/healthz", "/livez", "/metrics", "/openapi/v2", "/openapi/v3", "/readyz", "/statusz", "/version"]
            .map(str::to_owned),
    );
    paths.extend(["/.well-known/openid-configuration", "/openid/v1/jwks", "/metrics/slis"].map(str::to_owned));
    paths.sort();
    json!({"paths": paths})
}
