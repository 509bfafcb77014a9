//! Paths and operations of the served resources and of discovery. Generators of clients name their functions by these.
//!
//! Source: apiserver `pkg/endpoints/installer.go` registerResourceHandlers, `pkg/endpoints/openapi/openapi.go`.

use api::resources::Resource;
use serde_json::{Map, Value, json};

use super::schemas::{DELETE_OPTIONS, Dialect, PATCH, STATUS, WATCH_EVENT, reference};
use crate::kinds;

/// A resource or subresource, and the names of its schemas.
pub(super) struct Served<'a> {
    pub(super) resource: &'a Resource,
    /// The resource itself, if that is a subresource of it.
    pub(super) of: &'a Resource,
    pub(super) body: String,
    pub(super) list: String,
}

/// What an HTTP method does at a path.
struct Action {
    method: &'static str,
    /// As discovery has it.
    verb: &'static str,
    /// As `x-kubernetes-action` has it.
    name: &'static str,
    /// How its `operationId` begins.
    id: &'static str,
    query: &'static str,
    /// Codes of success beside 200.
    codes: &'static [&'static str],
}

const WRITE_QUERY: &str = "dryRun fieldManager fieldValidation";
const LIST: Action = Action {
    method: "get",
    verb: "list",
    name: "list",
    id: "list",
    query: "allowWatchBookmarks continue fieldSelector labelSelector limit resourceVersion resourceVersionMatch \
        sendInitialEvents timeoutSeconds watch",
    codes: &[],
};
const WATCH: Action = Action { verb: "watch", name: "watch", id: "watch", ..LIST };
const WATCH_ALL: Action = Action { name: "watchlist", ..WATCH };
const CREATE: Action =
    Action { method: "post", verb: "create", name: "post", id: "create", query: WRITE_QUERY, codes: &["201", "202"] };
const DELETE_ALL: Action = Action {
    method: "delete",
    verb: "deletecollection",
    name: "deletecollection",
    id: "delete",
    query: "continue dryRun fieldSelector gracePeriodSeconds ignoreStoreReadErrorWithClusterBreakingPotential labelSelector \
        limit orphanDependents propagationPolicy resourceVersion resourceVersionMatch sendInitialEvents timeoutSeconds",
    codes: &[],
};
const GET: Action = Action { method: "get", verb: "get", name: "get", id: "read", query: "", codes: &[] };
const UPDATE: Action =
    Action { method: "put", verb: "update", name: "put", id: "replace", query: WRITE_QUERY, codes: &["201"] };
const CHANGE: Action = Action {
    method: "patch",
    verb: "patch",
    name: "patch",
    id: "patch",
    query: "dryRun fieldManager fieldValidation force",
    codes: &["201"],
};
const DELETE: Action = Action {
    method: "delete",
    verb: "delete",
    name: "delete",
    id: "delete",
    query: "dryRun gracePeriodSeconds ignoreStoreReadErrorWithClusterBreakingPotential orphanDependents propagationPolicy",
    codes: &["202"],
};
const LOG: Action = Action {
    query: "container follow insecureSkipTLSVerifyBackend limitBytes previous sinceSeconds stream tailLines timestamps",
    ..GET
};

const ANY: &str = "*/*";
/// Of each, the last takes a type of the table.
const MEDIA: [&str; 3] = ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];
const PATCH_MEDIA: [&str; 4] = [
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
];
const WATCH_MEDIA: [&str; 2] = ["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];

/// An operation, in no dialect yet.
struct Operation {
    method: &'static str,
    action: &'static str,
    id: String,
    description: String,
    query: Vec<&'static str>,
    consumes: Vec<&'static str>,
    /// Its schema, and whether it is required.
    body: Option<(Value, bool)>,
    produces: Vec<&'static str>,
    answer: Value,
    codes: &'static [&'static str],
}

impl Served<'_> {
    /// Adds its paths to a document's.
    pub(super) fn add_to(&self, paths: &mut Map<String, Value>, dialect: Dialect) {
        let Resource { group, version, name, namespaced, subresource, .. } = *self.resource;
        let root = format!("/{}", super::path_of(group, version));
        let scope = if namespaced { "/namespaces/{namespace}" } else { "" };
        let collection = format!("{root}{scope}/{name}");
        let what = format!(
            "{}{}{}",
            if namespaced { "Namespaced" } else { "" },
            self.of.kind,
            subresource.map_or_else(String::new, capital)
        );
        let of = |actions: &[Action], what: &str| -> Vec<Operation> {
            let served = actions.iter().filter(|action| self.resource.has_verb(action.verb));
            // The deprecated paths under `/watch` aren't told of a custom resource.
            let told = served.filter(|action| action.verb != WATCH.verb || self.of.custom.is_none());
            told.map(|action| self.operation(action, what, dialect)).collect()
        };
        let mut add = |path: String, operations: Vec<Operation>| {
            if !operations.is_empty() {
                let item = self.item(&path, &operations, dialect);
                paths.insert(path, item);
            }
        };
        let one = format!("{collection}/{{name}}");
        match subresource {
            None => {
                add(collection, of(&[LIST, CREATE, DELETE_ALL], &what));
                add(one, of(&[GET, UPDATE, CHANGE, DELETE], &what));
                add(format!("{root}/watch{scope}/{name}"), of(&[WATCH_ALL], &format!("{what}List")));
                add(format!("{root}/watch{scope}/{name}/{{name}}"), of(&[WATCH], &what));
                if namespaced {
                    let kind = self.of.kind;
                    add(format!("{root}/{name}"), of(&[LIST], &format!("{kind}ForAllNamespaces")));
                    add(format!("{root}/watch/{name}"), of(&[WATCH_ALL], &format!("{kind}ListForAllNamespaces")));
                }
            }
            Some("log") => add(format!("{one}/log"), of(&[LOG], &what)),
            Some("proxy") => {
                add(format!("{one}/proxy"), self.connections(&what));
                add(format!("{one}/proxy/{{path}}"), self.connections(&format!("{what}WithPath")));
            }
            Some(sub @ ("attach" | "exec" | "portforward")) => add(format!("{one}/{sub}"), self.connections(&what)),
            Some(sub) => add(format!("{one}/{sub}"), of(&[GET, UPDATE, CHANGE, CREATE], &what)),
        }
    }

    fn id(&self, verb: &str, what: &str) -> String {
        format!("{verb}{}{}{what}", capital(&group_name(self.resource.group)), capital(self.resource.version))
    }

    /// What generated clients say of their functions.
    fn description(&self, action: &Action) -> String {
        const INSTEAD: &str = "deprecated: use the 'watch' parameter with a list operation instead";
        let (kind, is_built_in) = (self.of.kind, self.of.custom.is_none());
        let part = self.resource.subresource.map_or_else(String::new, |part| format!("{part} of "));
        let article = if kind.starts_with(['A', 'E', 'I', 'O', 'U']) { "an" } else { "a" };
        match action.name {
            "list" if is_built_in && self.resource.has_verb("watch") => format!("list or watch objects of kind {kind}"),
            "list" => format!("list objects of kind {kind}"),
            "watchlist" => format!("watch individual changes to a list of {kind}. {INSTEAD}."),
            "watch" => format!(
                "watch changes to an object of kind {kind}. {INSTEAD}, filtered to a single item with the 'fieldSelector' parameter."
            ),
            "deletecollection" => format!("delete collection of {kind}"),
            // Endpoints.
            "post" | "delete" if kind.ends_with('s') && !kind.ends_with("ss") => format!("{} {part}{kind}", action.id),
            "post" | "delete" => format!("{} {part}{article} {kind}", action.id),
            "patch" => format!("partially update {part}the specified {kind}"),
            _ => format!("{} {part}the specified {kind}", action.id),
        }
    }

    fn operation(&self, action: &Action, what: &str, dialect: Dialect) -> Operation {
        let is_built_in = self.of.custom.is_none();
        let known = |media: &[&'static str]| media[..media.len() - usize::from(!is_built_in)].to_vec();
        let named = |name: &str| reference(name, dialect);
        let mut operation = Operation {
            method: action.method,
            action: action.name,
            id: self
                .id(action.id, &format!("{}{what}", if action.verb == DELETE_ALL.verb { "Collection" } else { "" })),
            description: self.description(action),
            query: query(action),
            // kubectl merges strategically where this says that it can.
            consumes: match action.method {
                "patch" => known(&PATCH_MEDIA),
                _ if is_built_in => vec![ANY],
                _ => known(&MEDIA),
            },
            body: match action.method {
                "post" | "put" => Some((named(&self.body), true)),
                "patch" => Some((named(PATCH), true)),
                "delete" => Some((named(DELETE_OPTIONS), false)),
                _ => None,
            },
            produces: known(&MEDIA),
            answer: named(match action.verb {
                "list" => &self.list,
                "watch" => WATCH_EVENT,
                // Kubernetes says so, though it shows the namespace too.
                "delete" if is_built_in && self.of.name == "namespaces" => STATUS,
                "delete" if kinds::is_shown_when_gone(self.resource) => &self.body,
                "delete" | "deletecollection" => STATUS,
                _ => &self.body,
            }),
            codes: action.codes,
        };
        // Of a custom resource Kubernetes says other things than it does. Source: apiextensions-apiserver's `openapi/builder`.
        match (action.verb, is_built_in) {
            ("list" | "watch", true) => operation.produces.extend(WATCH_MEDIA),
            ("get", false) => operation.query.push("resourceVersion"),
            ("patch", false) => operation.codes = &[],
            ("deletecollection", false) => (operation.query, operation.body) = (query(&LIST), None),
            _ => {}
        }
        if self.resource.subresource == Some("log") {
            operation.produces.push("text/plain");
            operation.answer = json!({"type": "string"});
        }
        operation
    }

    /// Of a subresource that connects to somebody else.
    fn connections(&self, what: &str) -> Vec<Operation> {
        let (methods, query) = match self.resource.subresource {
            Some("attach") => ("get post", "container stderr stdin stdout tty"),
            Some("exec") => ("get post", "command container stderr stdin stdout tty"),
            Some("portforward") => ("get post", "ports"),
            _ => ("get put post delete options head patch", "path"),
        };
        let (part, kind) = (self.resource.subresource.unwrap_or(""), self.of.kind);
        let connection = |method: &'static str| Operation {
            method,
            action: "connect",
            id: self.id("connect", &format!("{}{what}", capital(method))),
            description: format!("connect {} requests to {part} of {kind}", method.to_uppercase()),
            query: query.split(' ').collect(),
            consumes: vec![ANY],
            body: None,
            produces: vec![ANY],
            answer: json!({"type": "string"}),
            codes: &[],
        };
        methods.split(' ').map(connection).collect()
    }

    fn item(&self, path: &str, operations: &[Operation], dialect: Dialect) -> Value {
        // Of a custom resource's `scale` Kubernetes says the resource's own kind.
        let named = if self.of.custom.is_some() { self.of } else { self.resource };
        let Resource { group, version, kind_group, kind_version, kind, .. } = *named;
        let kind =
            json!({"group": kind_group.unwrap_or(group), "version": kind_version.unwrap_or(version), "kind": kind});
        let mut item = Map::new();
        for operation in operations {
            let mut written = operation.written(&format!("{}_{version}", group_name(group)), dialect);
            written["x-kubernetes-action"] = operation.action.into();
            written["x-kubernetes-group-version-kind"] = kind.clone();
            item.insert(operation.method.to_owned(), written);
        }
        let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let parameters: Vec<Value> = names.map(|name| parameter("path", name, dialect)).collect();
        item.extend((!parameters.is_empty()).then(|| ("parameters".to_owned(), parameters.into())));
        item.into()
    }
}

/// A path of discovery.
pub(super) struct Listing {
    path: String,
    tag: String,
    id: String,
    /// The name of its answer's type.
    pub(super) answer: &'static str,
}

impl Listing {
    /// Of a group version's resources.
    pub(super) fn of_resources(group: &str, version: &str) -> Self {
        let name = group_name(group);
        Self {
            path: format!("/{}/", super::path_of(group, version)),
            tag: format!("{name}_{version}"),
            id: format!("get{}{}APIResources", capital(&name), capital(version)),
            answer: "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList",
        }
    }

    /// Of a group's versions.
    pub(super) fn of_versions(group: &str) -> Self {
        let tag = group_name(group);
        if group.is_empty() {
            return Self::fixed(
                "/api/",
                &tag,
                "getCoreAPIVersions",
                "io.k8s.apimachinery.pkg.apis.meta.v1.APIVersions",
            );
        }
        let (path, id) = (format!("/apis/{group}/"), format!("get{}APIGroup", capital(&tag)));
        Self { path, tag, id, answer: "io.k8s.apimachinery.pkg.apis.meta.v1.APIGroup" }
    }

    /// Of all groups, and of the server's version.
    pub(super) fn of_server() -> [Self; 2] {
        [
            Self::fixed("/apis/", "apis", "getAPIVersions", "io.k8s.apimachinery.pkg.apis.meta.v1.APIGroupList"),
            Self::fixed("/version/", "version", "getCodeVersion", "io.k8s.apimachinery.pkg.version.Info"),
        ]
    }

    fn fixed(path: &str, tag: &str, id: &str, answer: &'static str) -> Self {
        Self { path: path.to_owned(), tag: tag.to_owned(), id: id.to_owned(), answer }
    }

    /// Adds it to a document's paths. The version is answered in JSON alone.
    pub(super) fn add_to(self, paths: &mut Map<String, Value>, dialect: Dialect) {
        let media = if self.path == "/version/" { MEDIA[..1].to_vec() } else { MEDIA.to_vec() };
        let description = match self.answer.rsplit('.').next() {
            Some("APIResourceList") => "get available resources",
            Some("APIGroup") => "get information of a group",
            Some("Info") => "get the version information for this server",
            _ => "get available API versions",
        };
        let operation = Operation {
            method: GET.method,
            action: GET.name,
            id: self.id,
            description: description.to_owned(),
            query: Vec::new(),
            consumes: media.clone(),
            body: None,
            produces: media,
            answer: reference(self.answer, dialect),
            codes: &[],
        };
        paths.insert(self.path, json!({"get": operation.written(&self.tag, dialect)}));
    }
}

impl Operation {
    fn written(&self, tag: &str, dialect: Dialect) -> Value {
        let mut written = match dialect {
            Dialect::V2 => self.as_v2(),
            Dialect::V3 => self.as_v3(),
        };
        (written["operationId"], written["tags"]) = (self.id.as_str().into(), json!([tag]));
        written["description"] = self.description.as_str().into();
        written
    }

    fn as_v2(&self) -> Value {
        let mut parameters = self.parameters(Dialect::V2);
        if let Some((schema, is_required)) = &self.body {
            parameters.push(required(json!({"in": "body", "name": "body", "schema": schema}), *is_required));
        }
        json!({"consumes": self.consumes, "produces": self.produces, "schemes": ["https"], "parameters": parameters,
            "responses": self.responses("schema", &self.answer)})
    }

    fn as_v3(&self) -> Value {
        let content = |media: &[&str], schema: &Value| -> Value {
            media.iter().map(|media| (*media, json!({"schema": schema}))).collect()
        };
        let responses = self.responses("content", &content(&self.produces, &self.answer));
        let mut out = json!({"parameters": self.parameters(Dialect::V3), "responses": responses});
        if let Some((schema, is_required)) = &self.body {
            out["requestBody"] = required(json!({"content": content(&self.consumes, schema)}), *is_required);
        }
        out
    }

    fn parameters(&self, dialect: Dialect) -> Vec<Value> {
        self.query.iter().map(|name| parameter("query", name, dialect)).collect()
    }

    fn responses(&self, field: &str, answer: &Value) -> Value {
        let mut responses = json!({"401": {"description": "Unauthorized"}});
        for (code, description) in [("200", "OK"), ("201", "Created"), ("202", "Accepted")] {
            if code == "200" || self.codes.contains(&code) {
                responses[code] = json!({"description": description, field: answer});
            }
        }
        responses
    }
}

fn query(action: &Action) -> Vec<&'static str> {
    action.query.split_whitespace().chain(["pretty"]).collect()
}

fn required(mut part: Value, is_required: bool) -> Value {
    if is_required {
        part["required"] = true.into();
    }
    part
}

fn parameter(place: &str, name: &str, dialect: Dialect) -> Value {
    let ty = match name {
        "gracePeriodSeconds" | "limit" | "limitBytes" | "ports" | "sinceSeconds" | "tailLines" | "timeoutSeconds" => {
            "integer"
        }
        "allowWatchBookmarks"
        | "force"
        | "ignoreStoreReadErrorWithClusterBreakingPotential"
        | "orphanDependents"
        | "sendInitialEvents"
        | "watch" => "boolean",
        "follow" | "insecureSkipTLSVerifyBackend" | "previous" | "timestamps" => "boolean",
        "stderr" | "stdin" | "stdout" | "tty" => "boolean",
        _ => "string",
    };
    let out = match dialect {
        Dialect::V2 => json!({"in": place, "name": name, "type": ty, "uniqueItems": true}),
        Dialect::V3 => json!({"in": place, "name": name, "schema": {"type": ty, "uniqueItems": true}}),
    };
    required(out, place == "path")
}

/// `rbacAuthorization` of `rbac.authorization.k8s.io`.
fn group_name(group: &str) -> String {
    let group = group.strip_suffix(".k8s.io").unwrap_or(group);
    let mut words = if group.is_empty() { "core" } else { group }.split(['.', '-']);
    words.next().map(str::to_owned).into_iter().chain(words.map(capital)).collect()
}

fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}
