//! `metrics.k8s.io`: what pods and nodes use, asked of the agents when somebody wants to know.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use api::resources;
use api::status::Status;
use apiserver_core::negotiate::Shape;
use apiserver_core::options::ListOptions;
use apiserver_core::request::ResourcePath;
use apiserver_core::sparse::Fields;
use apiserver_core::usage::Summary;
use apiserver_core::{meta, render, usage};
use futures::StreamExt as _;
use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::app::{App, moment};
use crate::http::{Body, Call, reply};
use crate::kubelet::{self, Agent};
use crate::read;
use crate::router::{Target, unknown_path, view};

/// Agents that are asked side by side.
const AGENTS_AT_ONCE: usize = 32;
/// Between two looks there is at least this, and at most that: who asks seldom is told of the last second.
const APART: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

static PLACE: LazyLock<Fields> = LazyLock::new(|| Fields::at(&["/metadata/name", "/spec/nodeName"]));

/// When each node's agent was last asked, and what it said.
#[derive(Default)]
pub(crate) struct Looks(Mutex<HashMap<String, (Instant, Arc<Summary>)>>);

/// Two summaries of one node, a while apart.
type Pair = [Arc<Summary>; 2];

/// `GET` of metrics, of one or all.
pub(crate) async fn answer(app: &Arc<App>, call: &Call, place: &ResourcePath) -> Result<Response<Body>, Status> {
    if !matches!(call.method, Method::GET | Method::HEAD) {
        return Err(Status::method_not_allowed_generic());
    }
    // As metrics-server: what is measured when it is asked for can't be watched.
    if place.is_watch || call.query.flag("watch") {
        return Err(Status::method_not_allowed_generic());
    }
    let measure = usage::served().into_iter().find(|it| it.name == place.resource && place.subresource.is_none());
    let measure = measure.ok_or_else(unknown_path)?;
    let resource = resources::find("", "v1", &place.resource).ok_or_else(unknown_path)?;
    let mut options = ListOptions::parse(&call.query, false)?;
    (options.limit, options.continue_token) = (0, None);
    let [namespace, name] = [&place.namespace, &place.name].map(|part| part.as_deref().unwrap_or(""));
    let target = Target::of(resource, namespace, name);
    let view = view(call, &Target::of(measure, namespace, name), if name.is_empty() { "list" } else { "get" })?;
    // Objects are decoded only for the answer, one at a time: a tree may take fifty times their bytes.
    let mut wanted = Vec::new();
    for found in read::collect(app, &target, &options).await? {
        let place = PLACE.decode(&found.value).unwrap_or_default();
        let node = if measure.namespaced { meta::text(&place, "/spec/nodeName") } else { meta::name(&place) };
        if !node.is_empty() && (name.is_empty() || name == meta::name(&place)) {
            wanted.push((node.to_owned(), found));
        }
    }
    let pairs = ask(app, wanted.iter().map(|(node, _)| node.clone()).collect()).await?;
    let (now, of) = (moment().now, if measure.namespaced { usage::of_pod } else { usage::of_node });
    let mut items = Vec::new();
    for (node, found) in &wanted {
        if let Some([before, after]) = pairs.get(node) {
            items.extend(of(&read::decode(resource, found)?, [before, after], &now));
        }
    }
    match (&place.name, view.form.shape) {
        (Some(name), _) if items.is_empty() => Err(Status::not_found(usage::GROUP, &place.resource, name)),
        (_, Shape::Table(version)) => {
            let table = render::encode(view.form.encoding, &usage::table(&items, view.include, version))?;
            Ok(reply(StatusCode::OK, &table.content_type, table.body))
        }
        (Some(_), _) => read::answer_object(measure, view, StatusCode::OK, items.pop().unwrap_or_default()),
        (None, _) => {
            let mut list = render::List::new(measure, view);
            items.into_iter().try_for_each(|item| list.push(item))?;
            crate::list::whole(list, view, json!({}))
        }
    }
}

/// Looks at nodes twice; those whose agents don't answer are left out.
async fn ask(app: &Arc<App>, mut names: Vec<String>) -> Result<HashMap<String, Pair>, Status> {
    names.sort();
    names.dedup();
    let nodes = resources::find("", "v1", "nodes").ok_or_else(unknown_path)?;
    let looks = names.into_iter().map(|name| async move {
        let found = app.storage.get(&Target::of(nodes, "", &name).key()).await.ok()??;
        let node = read::decode(nodes, &found).ok().filter(|node| !is_silent(node))?;
        let agent = kubelet::agent(app, &node).ok()?;
        let known = app.looks.0.lock().get(&name).cloned();
        let first = match known.filter(|(at, _)| (APART.0..APART.1).contains(&at.elapsed())) {
            Some(known) => known,
            None => look(app, &name, &agent).await?,
        };
        Some((name, agent, first))
    });
    // All are asked once before any is waited for: else the pauses would add up.
    let firsts: Vec<_> =
        futures::stream::iter(looks).buffer_unordered(AGENTS_AT_ONCE).filter_map(std::future::ready).collect().await;
    app.looks.0.lock().retain(|_, (at, _)| at.elapsed() < APART.1);
    let looks = firsts.into_iter().map(|(name, agent, (at, before))| async move {
        tokio::time::sleep(APART.0.saturating_sub(at.elapsed())).await;
        let (at, after) = look(app, &name, &agent).await?;
        app.looks.0.lock().insert(name.clone(), (at, after.clone()));
        Some((name, [before, after]))
    });
    Ok(futures::stream::iter(looks).buffer_unordered(AGENTS_AT_ONCE).filter_map(std::future::ready).collect().await)
}

/// Whether a node hasn't been heard of for long: each request would wait for it in vain.
fn is_silent(node: &Value) -> bool {
    meta::items(node, "/status/conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "Unknown")
}

async fn look(app: &App, name: &str, agent: &Agent) -> Option<(Instant, Arc<Summary>)> {
    let said = summary(app, agent).await;
    let said = said.inspect_err(|error| tracing::debug!(%error, name, "a node doesn't say what it uses")).ok()?;
    Some((Instant::now(), said))
}

async fn summary(app: &App, agent: &Agent) -> Result<Arc<Summary>, Status> {
    let bytes = kubelet::get(app, agent, "/stats/summary?only_cpu_and_memory=true").await?;
    api::raw::read(&bytes).map(Arc::new).map_err(|error| Status::internal(format!("a node's summary: {error}")))
}
