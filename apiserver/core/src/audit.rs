//! The audit log: who asked for what, and what came of it.
//!
//! Source: `audit.k8s.io/v1`, apiserver `pkg/audit/policy/checker.go`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::authorization::Attributes;
use crate::authorization::impersonation::Mode;
use crate::meta;
use crate::request::ResourcePath;
use crate::user::User;

/// How much is written of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Nothing.
    None,
    /// Who, what and how it went.
    Metadata,
    /// And what was sent.
    Request,
    /// And what was answered.
    RequestResponse,
}

impl Level {
    fn parse(text: &str) -> Option<Self> {
        let all = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];
        all.into_iter().find(|level| level.name() == text)
    }

    fn name(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

/// When a request is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Before anything is done for it.
    RequestReceived,
    /// When a stream begins, or credentials are refused.
    ResponseStarted,
    /// When it is answered.
    ResponseComplete,
}

/// Whether a policy or a rule omits each [`Stage`].
fn omitted(part: &Value) -> [bool; 3] {
    ["RequestReceived", "ResponseStarted", "ResponseComplete"]
        .map(|stage| meta::items(part, "/omitStages").iter().any(|one| one == stage))
}

/// What is written of which requests.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<(Level, Value)>,
    omitted: [bool; 3],
    omit_managed_fields: bool,
}

/// What is to be written of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// How much.
    pub level: Level,
    /// Whether objects are written without `managedFields`.
    pub omit_managed_fields: bool,
    omitted: [bool; 3],
}

impl Wanted {
    /// Whether it is written at a stage.
    pub fn has(self, stage: Stage) -> bool {
        !self.omitted[stage as usize]
    }
}

/// Whether a rule's list names one of these; an empty list names all.
fn names(rule: &Value, field: &str, found: &[&str]) -> bool {
    let list = rule[field].as_array().map_or(&[][..], Vec::as_slice);
    list.is_empty() || list.iter().filter_map(Value::as_str).any(|name| found.contains(&name))
}

fn means_resource(rule: &Value, wanted: &Attributes<'_>) -> bool {
    let resources = meta::items(rule, "/resources");
    let qualified = wanted.qualified_resource();
    let is_one = |pattern: &str| match pattern.split_once('/') {
        _ if pattern == "*" || pattern == qualified => true,
        Some(("*", sub)) => sub == wanted.subresource,
        Some((resource, "*")) => resource == wanted.resource,
        _ => false,
    };
    let is_meant = |entry: &Value| {
        let list = meta::items(entry, "/resources");
        ["*", wanted.group].contains(&meta::text(entry, "/group"))
            && (list.is_empty() || list.iter().filter_map(Value::as_str).any(is_one))
            && names(entry, "resourceNames", &[&wanted.name])
    };
    rule.get("nonResourceURLs").is_none()
        && (resources.is_empty() || resources.iter().any(is_meant))
        && names(rule, "namespaces", &[wanted.namespace])
}

fn means_path(rule: &Value, path: &str) -> bool {
    let is_url = |url: &str| url.strip_suffix('*').map_or(url == path, |start| path.starts_with(start));
    let urls = rule["nonResourceURLs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let is_for_resources =
        ["resources", "namespaces"].iter().any(|field| !meta::items(rule, &format!("/{field}")).is_empty());
    match rule.get("nonResourceURLs") {
        Some(_) => urls.into_iter().any(is_url),
        None => !is_for_resources,
    }
}

impl Policy {
    /// Reads an `audit.k8s.io` Policy.
    ///
    /// # Errors
    /// What can't be, and where.
    pub fn parse(policy: &Value) -> Result<Self, String> {
        if meta::text(policy, "/kind") != "Policy" {
            return Err("it is no audit Policy".to_owned());
        }
        let rule = |(at, rule): (usize, &Value)| {
            let level = meta::text(rule, "/level");
            let level = Level::parse(level).ok_or_else(|| format!("rules[{at}].level: {level:?} is no level"))?;
            Ok((level, rule.clone()))
        };
        let rules: Result<Vec<_>, String> = meta::items(policy, "/rules").iter().enumerate().map(rule).collect();
        match rules? {
            none if none.is_empty() => Err("it has no rules, so that nothing would be written".to_owned()),
            rules => {
                Ok(Self { rules, omitted: omitted(policy), omit_managed_fields: policy["omitManagedFields"] == true })
            }
        }
    }

    /// What is to be written of a request: the first rule that means it says.
    pub fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Wanted {
        let groups: Vec<&str> = user.groups.iter().map(String::as_str).collect();
        let means = |(_, rule): &&(Level, Value)| {
            names(rule, "users", &[&user.name])
                && names(rule, "userGroups", &groups)
                && names(rule, "verbs", &[wanted.verb])
                && if wanted.path.is_empty() { means_resource(rule, wanted) } else { means_path(rule, wanted.path) }
        };
        let (level, rule) =
            self.rules.iter().find(means).map_or((Level::None, &Value::Null), |(level, rule)| (*level, rule));
        let (own, stages) = (rule["omitManagedFields"].as_bool(), omitted(rule));
        Wanted {
            level,
            omitted: std::array::from_fn(|stage| stages[stage] || self.omitted[stage]),
            omit_managed_fields: own.unwrap_or(self.omit_managed_fields),
        }
    }
}

/// A request, as the log tells it.
#[derive(Debug)]
pub struct Entry<'a> {
    /// What is written of it.
    pub wanted: Wanted,
    /// How far it is.
    pub stage: Stage,
    /// A UID of its own.
    pub id: &'a str,
    /// Path and query.
    pub uri: &'a str,
    /// What was asked for.
    pub verb: &'a str,
    /// By whom.
    pub user: &'a User,
    /// Whom he acted as, if that is another, and how.
    pub impersonated: Option<&'a (User, Mode)>,
    /// Where he is; empty within the server.
    pub address: &'a str,
    /// His program.
    pub agent: &'a str,
    /// The resource, if one was meant.
    pub place: Option<&'a ResourcePath>,
    /// What was sent, and what was answered; null if that isn't known or wanted.
    pub bodies: [Value; 2],
    /// The HTTP code of the answer.
    pub code: u16,
    /// When it came and when it was answered, RFC 3339 with microseconds.
    pub times: [&'a str; 2],
    /// What authorizers and admission had to say.
    pub annotations: BTreeMap<String, String>,
}

impl Entry<'_> {
    /// An Event of `audit.k8s.io/v1`.
    pub fn to_json(self) -> Value {
        let mut event = json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": self.wanted.level.name(),
            "auditID": self.id, "stage": format!("{:?}", self.stage), "requestURI": self.uri, "verb": self.verb,
            "user": self.user.to_json()});
        if let Some((user, mode)) = self.impersonated {
            event["impersonatedUser"] = user.to_json();
            if let Some(constraint) = mode.constraint() {
                event["authenticationMetadata"] = json!({"impersonationConstraint": constraint});
            }
        }
        if !self.address.is_empty() {
            event["sourceIPs"] = json!([self.address]);
        }
        event["userAgent"] = self.agent.into();
        let [sent, answered] = self.bodies.map(|body| bare(body, self.wanted.omit_managed_fields));
        if let Some(place) = self.place {
            event["objectRef"] = reference(place, &sent);
        }
        let status = match &answered {
            told if told["kind"] == "Status" => {
                let mut status = told.clone();
                if let Some(status) = status.as_object_mut() {
                    status.retain(|field, _| !matches!(field.as_str(), "kind" | "apiVersion"));
                    // That of a deletion that succeeded has none.
                    status.entry("code").or_insert(self.code.into());
                }
                status
            }
            _ => json!({"metadata": {}, "code": self.code}),
        };
        if self.stage != Stage::RequestReceived {
            event["responseStatus"] = status;
        }
        for (field, body, least) in
            [("requestObject", sent, Level::Request), ("responseObject", answered, Level::RequestResponse)]
        {
            if self.wanted.level >= least && !body.is_null() {
                event[field] = body;
            }
        }
        event["requestReceivedTimestamp"] = self.times[0].into();
        event["stageTimestamp"] = self.times[1].into();
        if !self.annotations.is_empty() {
            event["annotations"] = json!(self.annotations);
        }
        event
    }
}

fn bare(mut body: Value, omit_managed_fields: bool) -> Value {
    if omit_managed_fields {
        let items = body.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten();
        items.for_each(|item| drop(item["metadata"].as_object_mut().map(|metadata| metadata.remove("managedFields"))));
        if let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    }
    body
}

fn reference(place: &ResourcePath, sent: &Value) -> Value {
    let name = place.name.as_deref().unwrap_or_else(|| meta::name(sent));
    let parts = [
        ("resource", place.resource.as_str()),
        ("namespace", place.namespace.as_deref().unwrap_or("")),
        ("name", name),
        ("uid", meta::uid(sent)),
        ("apiGroup", &place.group),
        ("apiVersion", &place.version),
        ("resourceVersion", meta::resource_version(sent)),
        ("subresource", place.subresource.as_deref().unwrap_or("")),
    ];
    parts
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(field, value)| (field.to_owned(), Value::from(value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Query;
    use crate::request;

    fn level(rules: Value, user: &User, path: &str) -> Level {
        let policy = Policy::parse(&json!({"kind": "Policy", "rules": rules})).expect("a policy");
        let (place, query) = (request::parse(path), Query::default());
        let wanted = place
            .as_ref()
            .map_or_else(|| Attributes::of_path("get", path), |place| Attributes::of_request("GET", place, &query));
        policy.judge(user, &wanted).level
    }

    #[test]
    fn the_first_rule_that_means_a_request_says_how_much() {
        let rules = json!([
            {"level": "None", "users": ["system:kube-proxy"], "verbs": ["watch"]},
            {"level": "None", "nonResourceURLs": ["/healthz*"]},
            {"level": "Metadata", "resources": [{"group": "", "resources": ["secrets", "pods/*"]}]},
            {"level": "RequestResponse", "namespaces": ["shop"]},
            {"level": "Request", "userGroups": ["dev"]}]);
        let level = |user: &User, path: &str| level(rules.clone(), user, path);
        let (eve, dev) = (User::authenticated("eve", []), User::authenticated("bob", ["dev".to_owned()]));
        assert_eq!(level(&eve, "/healthz/ping"), Level::None);
        assert_eq!(level(&eve, "/api/v1/namespaces/shop/secrets/a"), Level::Metadata);
        assert_eq!(level(&eve, "/api/v1/namespaces/shop/pods/a/log"), Level::Metadata);
        assert_eq!(level(&eve, "/api/v1/namespaces/shop/configmaps"), Level::RequestResponse);
        assert_eq!(level(&eve, "/api/v1/namespaces/other/configmaps"), Level::None);
        assert_eq!((level(&dev, "/api/v1/nodes"), level(&dev, "/version")), (Level::Request, Level::Request));
    }

    #[test]
    fn an_entry_is_an_event_of_upstreams() {
        let (place, user) = (request::parse("/apis/apps/v1/namespaces/a/deployments"), User::authenticated("eve", []));
        let object = json!({"kind": "Deployment", "metadata": {"name": "d", "managedFields": []}});
        let wanted = Wanted { level: Level::Request, omit_managed_fields: true, omitted: [false; 3] };
        let entry = Entry {
            wanted,
            stage: Stage::ResponseComplete,
            id: "1",
            uri: "/apis/apps/v1/namespaces/a/deployments?dryRun=All",
            verb: "create",
            user: &user,
            impersonated: None,
            address: "10.0.0.1",
            agent: "kubectl",
            place: place.as_ref(),
            bodies: [object.clone(), object],
            code: 201,
            annotations: Default::default(),
            times: ["2026-01-01T00:00:00.000000Z", "2026-01-01T00:00:00.002000Z"],
        };
        let event = entry.to_json();
        let reference =
            json!({"resource": "deployments", "namespace": "a", "name": "d", "apiGroup": "apps", "apiVersion": "v1"});
        assert_eq!(event["objectRef"], reference);
        assert_eq!(event["requestObject"], json!({"kind": "Deployment", "metadata": {"name": "d"}}));
        assert!(event.get("responseObject").is_none());
        assert_eq!(event["responseStatus"]["code"], 201);
    }

    #[test]
    fn a_faulty_policy_says_where() {
        let faulty = Policy::parse(&json!({"kind": "Policy", "rules": [{"level": "All"}]}));
        assert_eq!(faulty.err().as_deref(), Some(r#"rules[0].level: "All" is no level"#));
        assert!(Policy::parse(&json!({"kind": "Policy"})).is_err());
    }
}
