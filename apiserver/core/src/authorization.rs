//! Who may do what: what a request wants to do, and how a refusal reads.
//!
//! [`rbac`] answers from roles and bindings, which [`bootstrap`] gives a new cluster; [`node`] keeps nodes to what
//! their pods need; the [`configuration`] says in which order they and others are asked. What nobody allows is refused.
//! [`impersonation`] and [`devices`] say which further rights a request takes.
//! Source: apiserver `pkg/endpoints/request/requestinfo.go`, `pkg/endpoints/handlers/responsewriters/errors.go`.

pub mod bootstrap;
pub mod configuration;
pub mod devices;
pub mod impersonation;
pub mod node;
pub mod rbac;
mod selector;

use std::borrow::Cow;

use api::selector::fields;
use api::status::{Status, aggregate};
use serde_json::{Value, json};

pub use self::selector::Selector;
use crate::meta;
use crate::options::Query;
use crate::request::ResourcePath;
use crate::user::User;

/// Why somebody isn't let do something, by one authorizer or by several in turn. By default nobody has an opinion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Denial {
    /// What they have said, a line each; often nothing.
    pub reason: String,
    /// One is against it, and nobody behind him is asked.
    pub is_final: bool,
    /// Of those who have given no answer of use.
    pub faults: Vec<String>,
}

impl Denial {
    /// That of one who doesn't allow it, and leaves it to others.
    #[must_use]
    pub fn because(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..Self::default() }
    }

    /// That of one who has given no answer of use.
    #[must_use]
    pub fn unanswered(fault: impl Into<String>, is_final: bool) -> Self {
        Self { reason: String::new(), is_final, faults: vec![fault.into()] }
    }

    /// Takes in what the next authorizer says; the decision, if he has made it. Source: apiserver `pkg/authorization/union`.
    pub fn hear(&mut self, opinion: Result<String, Self>) -> Option<Result<String, Self>> {
        let Err(Self { reason, is_final: false, faults }) = opinion else { return Some(opinion) };
        if !self.reason.is_empty() && !reason.is_empty() {
            self.reason.push('\n');
        }
        self.reason.push_str(&reason);
        self.faults.extend(faults);
        None
    }

    /// The faults in one text; empty if there are none.
    #[must_use]
    pub fn error(&self) -> String {
        if self.faults.is_empty() { String::new() } else { aggregate(&self.faults) }
    }

    /// What the user is answered. A client gives up upon 403, and tries again upon 500.
    #[must_use]
    pub fn refusal(self, user: &User, wanted: &Attributes<'_>) -> Status {
        if self.faults.is_empty() { wanted.refusal(user, &self.reason) } else { Status::internal(self.error()) }
    }
}

/// What somebody wants to do: to a resource, or else with a path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes<'a> {
    /// Such as `list`; for paths the HTTP method in lower case.
    pub verb: &'a str,
    /// API group; empty for the core group.
    pub group: &'a str,
    /// Of the API; empty if it isn't known. Only who is asked outside may care.
    pub version: &'a str,
    /// Plural name.
    pub resource: &'a str,
    /// Such as `status`; empty if none.
    pub subresource: &'a str,
    /// Empty at the cluster's scope.
    pub namespace: &'a str,
    /// Empty for collections.
    pub name: Cow<'a, str>,
    /// The node that a field selector narrows a list of pods to; empty if none.
    pub of_node: Cow<'a, str>,
    /// By which fields objects are picked. Only who is asked outside may care.
    pub fields: Selector<'a>,
    /// By which labels.
    pub labels: Selector<'a>,
    /// The path, if no resource is meant; else empty.
    pub path: &'a str,
}

fn heeds_selectors(verb: &str) -> bool {
    matches!(verb, "list" | "watch" | "deletecollection")
}

impl<'a> Attributes<'a> {
    /// The `spec` of a SubjectAccessReview that asks for this, but for the user.
    pub fn to_review(&self) -> Value {
        if !self.path.is_empty() {
            return json!({"nonResourceAttributes": {"path": self.path, "verb": self.verb}});
        }
        let version = if self.version.is_empty() { "*" } else { self.version };
        let mut asked = json!({"verb": self.verb, "version": version, "resource": self.resource});
        let others = [("group", self.group), ("subresource", self.subresource), ("namespace", self.namespace)];
        for (field, value) in others.into_iter().chain([("name", &*self.name)]).filter(|(_, value)| !value.is_empty()) {
            asked[field] = value.into();
        }
        for (field, all) in [("fieldSelector", self.fields.of_fields()), ("labelSelector", self.labels.of_labels())] {
            if !all.is_empty() {
                asked[field] = json!({"requirements": all});
            }
        }
        json!({"resourceAttributes": asked})
    }

    /// What a request to a resource wants.
    pub fn of_request(method: &str, path: &'a ResourcePath, query: &Query) -> Self {
        let name = path.name.as_deref().unwrap_or("");
        let mut wanted = Self {
            verb: path.verb(method, query),
            group: &path.group,
            version: &path.version,
            resource: &path.resource,
            subresource: path.subresource.as_deref().unwrap_or(""),
            namespace: path.namespace.as_deref().unwrap_or(""),
            name: name.into(),
            ..Self::default()
        };
        // A namespace is in itself: its own roles may allow to read it.
        if (wanted.group, wanted.resource) == ("", "namespaces") && wanted.namespace.is_empty() {
            wanted.namespace = name;
        }
        let [fields, labels] = ["fieldSelector", "labelSelector"].map(|name| query.get(name).unwrap_or(""));
        if heeds_selectors(wanted.verb) {
            [wanted.fields, wanted.labels] = [fields, labels].map(|text| Selector::Text(text.to_owned().into()));
        }
        wanted.narrowed(fields)
    }

    /// The same of the objects that a field selector picks: a list of one object by its name is as good as reading it. Other verbs
    /// don't heed a selector.
    #[must_use]
    pub fn narrowed(mut self, selector: &str) -> Self {
        if heeds_selectors(self.verb)
            && self.name.is_empty()
            && !selector.is_empty()
            && let Ok(selector) = fields::parse(selector)
        {
            // The right to delete a collection isn't given by names.
            let name = selector.required("metadata.name").filter(|_| self.verb != "deletecollection");
            self.name = name.unwrap_or("").to_owned().into();
            self.of_node = selector.required("spec.nodeName").unwrap_or("").to_owned().into();
        }
        self
    }

    /// What a request to any other path wants.
    pub fn of_path(verb: &'a str, path: &'a str) -> Self {
        Self { verb, path, ..Self::default() }
    }

    /// What the `spec` of a SubjectAccessReview asks about. `None` if it asks about nothing, or about two things.
    pub fn of_review(spec: &'a Value) -> Option<Self> {
        let text = |place: &str| meta::text(spec, place);
        match (spec.get("resourceAttributes"), spec.get("nonResourceAttributes")) {
            (Some(_), None) => Some(
                Self {
                    verb: text("/resourceAttributes/verb"),
                    group: text("/resourceAttributes/group"),
                    version: text("/resourceAttributes/version"),
                    resource: text("/resourceAttributes/resource"),
                    subresource: text("/resourceAttributes/subresource"),
                    namespace: text("/resourceAttributes/namespace"),
                    name: text("/resourceAttributes/name").into(),
                    of_node: Self::required_node(&spec["resourceAttributes"]).unwrap_or("").into(),
                    fields: Selector::of_review(&spec["resourceAttributes"]["fieldSelector"]),
                    labels: Selector::of_review(&spec["resourceAttributes"]["labelSelector"]),
                    path: "",
                }
                .narrowed(text("/resourceAttributes/fieldSelector/rawSelector")),
            ),
            (None, Some(_)) => {
                Some(Self::of_path(text("/nonResourceAttributes/verb"), text("/nonResourceAttributes/path")))
            }
            _ => None,
        }
    }

    /// The one node to which the requirements of a review's field selector narrow a collection.
    fn required_node(asked: &Value) -> Option<&str> {
        if !heeds_selectors(meta::text(asked, "/verb")) {
            return None;
        }
        meta::items(asked, "/fieldSelector/requirements").iter().find_map(|one| match meta::items(one, "/values") {
            [node] if one["key"] == "spec.nodeName" && one["operator"] == "In" => node.as_str(),
            _ => None,
        })
    }

    /// `pods`, or `pods/log`.
    pub fn qualified_resource(&self) -> Cow<'a, str> {
        if self.subresource.is_empty() {
            self.resource.into()
        } else {
            format!("{}/{}", self.resource, self.subresource).into()
        }
    }

    /// The 403 for a user whom nobody allowed this; `reason` is what the authorizers had to say, often nothing.
    pub fn refusal(&self, user: &User, reason: &str) -> Status {
        let (user, verb) = (&user.name, self.verb);
        let mut why = if self.path.is_empty() {
            let place = match self.namespace {
                "" => "at the cluster scope".to_owned(),
                namespace => format!("in the namespace {namespace:?}"),
            };
            let (resource, group) = (self.qualified_resource(), self.group);
            format!("User {user:?} cannot {verb} resource {resource:?} in API group {group:?} {place}")
        } else {
            format!("User {user:?} cannot {verb} path {:?}", self.path)
        };
        if !reason.is_empty() {
            why = format!("{why}: {reason}");
        }
        Status::forbidden(self.group, self.resource, &self.name, &why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request;

    fn wanted(method: &str, path: &str, query: &str) -> String {
        let path = request::parse(path).expect("a resource");
        let wanted = Attributes::of_request(method, &path, &Query::parse(query));
        let refused = wanted.refusal(&User::authenticated("eve", []), "");
        format!("{} {refused}", wanted.verb)
    }

    #[test]
    fn refusals_read_as_upstreams() {
        assert_eq!(
            wanted("GET", "/api/v1/namespaces/a/pods", ""),
            r#"list pods is forbidden: User "eve" cannot list resource "pods" in API group "" in the namespace "a""#
        );
        assert_eq!(
            wanted("GET", "/apis/apps/v1/namespaces/a/deployments/d/scale", ""),
            r#"get deployments.apps "d" is forbidden: User "eve" cannot get resource "deployments/scale" in API group "apps" in the namespace "a""#
        );
        assert_eq!(
            wanted("GET", "/api/v1/nodes", "watch=1"),
            r#"watch nodes is forbidden: User "eve" cannot watch resource "nodes" in API group "" at the cluster scope"#
        );
        let path = Attributes::of_path("get", "/metrics").refusal(&User::authenticated("eve", []), "");
        assert_eq!(path.to_string(), r#"forbidden: User "eve" cannot get path "/metrics""#);
    }

    #[test]
    fn a_namespace_is_in_itself_and_a_name_may_come_by_a_selector() {
        let path = request::parse("/api/v1/namespaces/a").expect("a resource");
        assert_eq!(Attributes::of_request("GET", &path, &Query::default()).namespace, "a");
        let path = request::parse("/api/v1/namespaces/a/secrets").expect("a resource");
        let query = Query::parse("fieldSelector=metadata.name%3Ds&watch=true");
        let wanted = Attributes::of_request("GET", &path, &query);
        assert_eq!((wanted.verb, &*wanted.name), ("watch", "s"));
    }
}
