//! From a path and a method to the handler that answers.

use std::sync::Arc;

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::custom::Version;
use apiserver_core::deprecation::{self, Deprecation};
use apiserver_core::negotiate::Shape;
use apiserver_core::ownership::schema::Schema;
use apiserver_core::render::View;
use apiserver_core::request::ResourcePath;
use apiserver_core::table::Include;
use apiserver_core::{discovery, lifecycle, meta, negotiate, options, usage};
use http::{Method, Response, StatusCode};
use serde_json::Value;

use crate::admission::Admission;
use crate::app::App;
use crate::body::MEDIA_TYPES;
use crate::http::{Body, Call, reply};
use crate::{
    aggregation, binding, components, create, definitions, delete, docs, eviction, kubelet, list, proxy, read, review,
    scale, scheduler, top, watch, write,
};

/// A request for a resource, resolved.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) resource: &'static Resource,
    /// The subresource's own entry, if one is named.
    pub(crate) sub: Option<&'static Resource>,
    /// Empty for cluster-scoped resources and for all namespaces.
    pub(crate) namespace: String,
    pub(crate) name: Option<String>,
    /// The path behind `proxy/`.
    pub(crate) rest: String,
    /// The schema of a custom resource.
    pub(crate) custom: Option<Arc<Version>>,
}

impl Target {
    /// An object of a resource, or, without a name, all of them.
    pub(crate) fn of(resource: &'static Resource, namespace: &str, name: &str) -> Self {
        let name = (!name.is_empty()).then(|| name.to_owned());
        Self { resource, sub: None, namespace: namespace.to_owned(), name, rest: String::new(), custom: None }
    }

    /// An object of its collection.
    pub(crate) fn one(&self, object: &Value) -> Self {
        Self { custom: self.custom.clone(), ..Self::of(self.resource, meta::namespace(object), meta::name(object)) }
    }

    /// How the object's fields are owned.
    pub(crate) fn schema(&self) -> Schema<'_> {
        match &self.custom {
            Some(custom) => Schema::CustomObject(custom.schema()),
            None => Schema::of_type(self.resource.ty),
        }
    }

    /// Such as `status`; empty for the object itself.
    pub(crate) fn subresource(&self) -> &'static str {
        self.sub.and_then(|sub| sub.subresource).unwrap_or("")
    }

    /// Gives an object its defaults. If a custom one's are too many, that is told when it is completed.
    pub(crate) fn default(&self, object: &mut Value) {
        match &self.custom {
            Some(custom) => _ = custom.fill(object),
            None => lifecycle::default(self.resource, object),
        }
    }

    /// Completes and checks a custom object; `old` is what it was. Its faults are told together with those that
    /// were found when it was `prepared`.
    pub(crate) fn complete(
        &self,
        prepared: Result<(), Status>,
        old: Option<&Value>,
        object: &mut Value,
    ) -> Result<(), Status> {
        match (prepared, &self.custom) {
            (Ok(()), Some(custom)) => custom.complete(crate::write::part(self), old, object),
            (Err(first), Some(custom)) if first.code() == 422 => {
                Err(custom.complete(crate::write::part(self), old, object).err().iter().fold(first, Status::and))
            }
            (prepared, _) => prepared,
        }
    }

    /// The object's name; collections were routed elsewhere.
    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("")
    }

    pub(crate) fn key(&self) -> String {
        apiserver_core::storage_form::key(self.resource, &self.namespace, self.name())
    }

    /// The 404 for the object.
    pub(crate) fn not_found(&self) -> Status {
        Status::not_found(self.resource.group, self.resource.name, self.name())
    }
}

/// The APIService whose server answers at a path, which may name the `place` of a resource.
pub(crate) fn elsewhere(app: &App, path: &str, place: Option<&ResourcePath>) -> Option<Arc<Value>> {
    if let Some(place) = place {
        return app.aggregation.find(&place.group, &place.version);
    }
    match path.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
        ["apis", group, version] | ["openapi", "v3", "apis", group, version] => app.aggregation.find(group, version),
        _ => None,
    }
}

/// Answers an authenticated request.
pub(crate) async fn route(app: Arc<App>, mut call: Call) -> Result<Response<Body>, Status> {
    let place = call.place.take();
    if let Some(service) = elsewhere(&app, &call.path, place.as_ref()) {
        return aggregation::pass(&app, call, &service).await;
    }
    let Some(path) = place else {
        return match call.path.as_str() {
            scheduler::QUESTIONS_PATH => scheduler::ask(&app, &call).await,
            _ => docs::answer(&app, &call).await,
        };
    };
    if !path.rest.is_empty() && path.subresource.as_deref() != Some("proxy") {
        return docs::answer(&app, &call).await;
    }
    if path.group == usage::GROUP {
        return top::answer(&app, &call, &path).await;
    }
    let verb = path.verb(call.method.as_str(), &call.query);
    let target = resolve(&app, path, verb).await?;
    let measured = app.metrics.requests.begin(&call, &target, verb);
    let routed = check_method(&call.method, &target, verb);
    if routed.is_ok() || target.custom.is_some() {
        note_deprecation(&app, &call, &target);
    }
    let is_of_seats = target.resource.group == apiserver_core::fairness::schema::GROUP
        && target.sub.is_none()
        && !call.method.is_safe();
    let is_redefined = target.resource.group == definitions::GROUP && matches!(verb, "update" | "patch");
    let redefined = is_redefined.then(|| target.name().to_owned());
    let result = match routed {
        Ok(()) => dispatch(&app, call, target, verb).await,
        Err(refusal) => Err(refusal),
    };
    if let Some(name) = redefined.filter(|_| result.is_ok()) {
        Box::pin(definitions::establish(&app, &name)).await;
    }
    if is_of_seats && let Err(error) = Box::pin(crate::seats::note_dangling(&app)).await {
        tracing::warn!(%error, "noting whether flow schemas have their levels");
    }
    measured.answered(result.as_ref().map_or_else(Status::code, |response| response.status().as_u16()));
    result
}

/// If the version is deprecated, tells the client, the metrics and the audit log.
fn note_deprecation(app: &App, call: &Call, target: &Target) {
    let deprecation = match &target.custom {
        Some(custom) => custom.warning.clone().map(|warning| Deprecation { warning, removed_in: None }),
        None => deprecation::of(target.resource),
    };
    let Some(Deprecation { warning, removed_in }) = deprecation else { return };
    app.metrics.asked_for_deprecated(target.resource, target.subresource(), removed_in.as_deref().unwrap_or(""));
    call.warn([warning]);
    let annotations = &mut call.remarks.lock().annotations;
    annotations.insert("k8s.io/deprecated".to_owned(), "true".to_owned());
    annotations.extend(removed_in.map(|release| ("k8s.io/removed-release".to_owned(), release)));
}

/// The 404 of a path that nothing serves. Most of these leave [as text](unserved).
pub(crate) fn unknown_path() -> Status {
    Status::not_found_generic("the server could not find the requested resource")
}

/// Outside of Kubernetes' own groups an [`unknown_path`] gets the 404 of Go's web server. By that a client tells a kind that isn't
/// installed from an object that isn't there (`IsUnexpectedServerError`), and names the kind in its message.
///
/// # Errors
/// Any other refusal, as it is.
pub(crate) fn unserved(refusal: Status, path: &str) -> Result<Response<Body>, Status> {
    if refusal.code() != 404 || refusal != unknown_path() {
        return Err(refusal);
    }
    match path.trim_start_matches('/').split('/').take(2).collect::<Vec<_>>()[..] {
        ["api" | "version", ..] | ["apis", usage::GROUP] => Err(refusal),
        ["apis", group] if resources::group_versions().iter().any(|own| own.group == group) => Err(refusal),
        _ => Ok(reply(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")),
    }
}

async fn resolve(app: &App, path: ResourcePath, verb: &str) -> Result<Target, Status> {
    if app.config.runtime_config.is_off(&path.group, &path.version) {
        return Err(unknown_path());
    }
    let own = resources::find(&path.group, &path.version, &path.resource).filter(|r| discovery::is_served(r));
    let custom = match own {
        Some(_) => None,
        None => definitions::find(app, &path.group, &path.version, &path.resource).await?,
    };
    let resource = own.or(custom.as_ref().map(|custom| custom.resource)).ok_or_else(unknown_path)?;
    let sub = match (&path.subresource, &custom) {
        (None, _) => None,
        // As if the object weren't there. Source: apiextensions-apiserver `crdHandler.ServeHTTP`.
        (Some(sub), Some(custom)) => {
            let lacking = || Status::not_found(resource.group, resource.name, path.name.as_deref().unwrap_or(""));
            Some(custom.subresource(sub).ok_or_else(lacking)?)
        }
        (Some(sub), None) => {
            let found = resources::find_subresource(&path.group, &path.version, &path.resource, sub);
            Some(found.filter(|r| discovery::is_served(r)).ok_or_else(unknown_path)?)
        }
    };
    if !resource.namespaced && path.namespace.is_some() {
        return Err(unknown_path());
    }
    // Generated clients put whatever they are given between the slashes, and no namespace commonly means all.
    let is_of_one = path.name.is_some();
    if custom.is_none() && path.namespace.as_deref() == Some("") && (is_of_one || !matches!(verb, "list" | "watch")) {
        return Err(Status::bad_request("Namespace parameter required."));
    }
    let namespace = path.namespace.unwrap_or_default();
    if resource.namespaced && is_of_one && namespace.is_empty() {
        return Err(unknown_path());
    }
    if let Some(name) = &path.name
        && let Some(why) = api::names::path_segment(name).first()
    {
        return Err(Status::bad_request(format!("Name parameter invalid: {name:?}: {why}")));
    }
    Ok(Target { resource, sub, namespace, name: path.name, rest: path.rest, custom })
}

/// Whether a path has a method. Of a built-in subresource that is found out later.
fn check_method(method: &Method, target: &Target, verb: &str) -> Result<(), Status> {
    let resource = target.resource;
    let is_of_all_namespaces = resource.namespaced && target.namespace.is_empty();
    let lacks_namespace = is_of_all_namespaces && !matches!(verb, "list" | "watch");
    // `create` is authorized by the name in the path, and would go by its body's.
    let is_misnamed = verb == "create" && target.name.is_some() && target.sub.is_none();
    if target.custom.is_some() {
        // Source: apiextensions-apiserver `crdHandler.ServeHTTP`.
        return match verb {
            // Programs that clean up pass over a 404, and not over a 405.
            _ if lacks_namespace => Err(unknown_path()),
            "unknown" if matches!(*method, Method::PUT | Method::PATCH) && target.name.is_none() => {
                Err(Status::bad_request("name must be provided"))
            }
            _ if is_misnamed || !target.sub.unwrap_or(resource).has_verb(verb) => {
                Err(Status::method_not_allowed(resource.group, resource.name, verb.trim_start_matches("unknown")))
            }
            "watch" if method == Method::HEAD => Err(Status::method_not_allowed_generic()),
            _ => Ok(()),
        };
    }
    let is_head = method == Method::HEAD && target.subresource() != "proxy";
    // What can only be sent has no objects, and no collection of all namespaces.
    if !is_head && !resource.has_verb("get") && (target.name.is_some() || is_of_all_namespaces) {
        return Err(unknown_path());
    }
    if is_head || is_misnamed || lacks_namespace || (target.sub.is_none() && !resource.has_verb(verb)) {
        return Err(Status::method_not_allowed_generic());
    }
    Ok(())
}

async fn dispatch(app: &Arc<App>, call: Call, target: Target, verb: &'static str) -> Result<Response<Body>, Status> {
    if let Some(sub) = target.sub {
        return dispatch_sub(app, call, target, sub, verb).await;
    }
    // With its group: a definition may have any plural.
    let named = (target.resource.group, target.resource.name);
    match verb {
        "get" | "list" if named == ("", "componentstatuses") => components::answer(app, &call, &target).await,
        "get" => read::get(app, &call, &target).await,
        "list" => list::list(app, &call, &target).await,
        "watch" => Box::pin(watch::watch(app, &call, &target)).await,
        "create" if review::is_review(target.resource) => review::answer(app, &call, &target).await,
        "create" if named == ("", "bindings") => binding::bind_named(app, &call, &target).await,
        "create" => create::create(app, &call, &target).await,
        "update" => write::update(app, &call, &target).await,
        "patch" => write::patch(app, &call, &target).await,
        "delete" => delete::delete(app, &call, &target).await,
        "deletecollection" => delete::delete_collection(app, &call, &target).await,
        _ => Err(Status::method_not_allowed_generic()),
    }
}

async fn dispatch_sub(
    app: &Arc<App>,
    mut call: Call,
    mut target: Target,
    sub: &'static Resource,
    verb: &'static str,
) -> Result<Response<Body>, Status> {
    if let Some(options) = options::connect(sub, &call.query, &target.rest) {
        // It would be done in earnest. A proxy's query may be its backend's, and is looked at there.
        if sub.subresource != Some("proxy") && call.query.get("dryRun").is_some() {
            return Err(Status::bad_request("dryRun is not supported"));
        }
        let judged = Admission::of(app, &call, &target, "CONNECT").sent(options.clone()).await?;
        match sub.subresource {
            _ if judged == options => {}
            Some("proxy") => target.rest = meta::text(&judged, "/path").trim_start_matches('/').to_owned(),
            _ => {
                call.raw_query = options::connect_query(&judged);
                call.query = options::Query::parse(&call.raw_query);
            }
        }
    }
    match (sub.subresource.unwrap_or(""), verb) {
        // Parts of the object that are written apart.
        ("status" | "approval" | "ephemeralcontainers" | "resize", _) => match verb {
            "get" => read::get(app, &call, &target).await,
            "update" => write::update(app, &call, &target).await,
            "patch" => write::patch(app, &call, &target).await,
            _ => Err(Status::method_not_allowed_generic()),
        },
        ("scale", "get" | "update" | "patch") => Box::pin(scale::answer(app, &call, &target, verb)).await,
        ("token", "create") => review::make_token(app, &call, &target).await,
        ("binding", "create") => binding::bind(app, &call, &target).await,
        ("eviction", "create") => eviction::evict(app, &call, &target).await,
        ("finalize", "update") => write::update(app, &call, &target).await,
        ("log", "get") => kubelet::log(app, call, &target).await,
        ("exec", "get" | "create") => kubelet::stream(app, call, &target, "exec").await,
        ("attach", "get" | "create") => kubelet::stream(app, call, &target, "attach").await,
        ("portforward", "get" | "create") => kubelet::stream(app, call, &target, "portForward").await,
        ("proxy", _) => proxy::pass(app, call, &target).await,
        _ => Err(Status::method_not_allowed_generic()),
    }
}

/// The form of the answer, or the 406 that says what could be had.
pub(crate) fn view(call: &Call, target: &Target, verb: &str) -> Result<View, Status> {
    const STREAM_TYPES: &str = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";
    let form_for =
        |verb| negotiate::form_of(call.header(http::header::ACCEPT), target.sub.unwrap_or(target.resource), verb);
    let offered = || if verb == "watch" && form_for("get").is_some() { STREAM_TYPES } else { MEDIA_TYPES };
    let form = form_for(verb).ok_or_else(|| unacceptable(offered()))?;
    let asked = call.query.get("includeObject").filter(|_| matches!(form.shape, Shape::Table(_)));
    let include = Include::parse(asked).ok_or_else(|| {
        let (asked, known) = (asked.unwrap_or(""), "'Metadata', 'Object', 'None', or empty");
        Status::bad_request(format!(
            "Unable to convert to Table as requested: includeObject: Invalid value: {asked:?}: must be {known}"
        ))
    })?;
    Ok(View { form, include, now: crate::app::unix_now() })
}

/// The 406 for who takes none of the media types that there are.
pub(crate) fn unacceptable(offered: &str) -> Status {
    Status::not_acceptable(format!("only the following media types are accepted: {offered}"))
}
