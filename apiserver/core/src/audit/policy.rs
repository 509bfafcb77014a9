//! What the audit log has of which requests.
//!
//! A rule means all that it doesn't exclude, so one misspelt field can silence the log: unknown ones are refused.
//! Source: apiserver `pkg/audit/policy/checker.go`, `pkg/apis/audit/validation`.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::authorization::Attributes;
use crate::user::User;

/// How much is written of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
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

/// When a request is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Stage {
    /// Before anything is done for it.
    RequestReceived,
    /// When a stream begins, or credentials are refused.
    ResponseStarted,
    /// When it is answered.
    ResponseComplete,
    /// Policies may name it; a panic is written as the 500 that it is answered with.
    Panic,
}

/// A list that may be missing or null; then, as when it is empty, it excludes nothing.
type Names = Option<Vec<String>>;

/// What is written of which requests.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Policy {
    kind: String,
    #[serde(rename = "apiVersion")]
    _api_version: Option<String>,
    #[serde(rename = "metadata")]
    _metadata: Option<IgnoredAny>,
    rules: Vec<Rule>,
    omit_stages: Option<Vec<Stage>>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    level: Level,
    users: Names,
    user_groups: Names,
    verbs: Names,
    resources: Option<Vec<Resources>>,
    namespaces: Names,
    #[serde(rename = "nonResourceURLs")]
    paths: Names,
    omit_stages: Option<Vec<Stage>>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Resources {
    group: Option<String>,
    resources: Names,
    resource_names: Names,
}

/// What is to be written of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// How much.
    pub level: Level,
    /// Whether objects are written without `managedFields`.
    pub omit_managed_fields: bool,
    pub(super) omitted: [bool; 4],
}

impl Wanted {
    /// Whether it is written at a stage.
    pub fn has(self, stage: Stage) -> bool {
        !self.omitted[stage as usize]
    }
}

fn items<T>(list: &Option<Vec<T>>) -> &[T] {
    list.as_deref().unwrap_or_default()
}

/// Whether a list is empty, or has one that fits.
fn admits<T>(list: &Option<Vec<T>>, fits: impl Fn(&T) -> bool) -> bool {
    items(list).is_empty() || items(list).iter().any(fits)
}

impl Resources {
    fn mean(&self, wanted: &Attributes<'_>) -> bool {
        let is_one = |pattern: &String| match pattern.split_once('/') {
            _ if pattern == "*" || *pattern == wanted.qualified_resource() => true,
            Some(("*", sub)) => sub == wanted.subresource,
            Some((resource, "*")) => resource == wanted.resource,
            _ => false,
        };
        ["*", wanted.group].contains(&self.group.as_deref().unwrap_or(""))
            && admits(&self.resources, is_one)
            && admits(&self.resource_names, |name| *name == wanted.name)
    }
}

impl Rule {
    fn is_of_resources(&self) -> bool {
        !items(&self.resources).is_empty() || !items(&self.namespaces).is_empty()
    }

    fn means(&self, user: &User, wanted: &Attributes<'_>) -> bool {
        let is_meant = if self.is_of_resources() {
            wanted.path.is_empty()
                && admits(&self.resources, |some| some.mean(wanted))
                && admits(&self.namespaces, |namespace| namespace == wanted.namespace)
        } else {
            let fits =
                |url: &str| url.strip_suffix('*').map_or(url == wanted.path, |start| wanted.path.starts_with(start));
            admits(&self.paths, |url| !wanted.path.is_empty() && fits(url))
        };
        is_meant
            && admits(&self.users, |name| *name == user.name)
            && admits(&self.user_groups, |group| user.groups.contains(group))
            && admits(&self.verbs, |verb| verb == wanted.verb)
    }

    /// Why it can't be meant as it stands.
    fn fault(&self) -> Option<&'static str> {
        let is_path = |url: &String| url == "*" || (url.starts_with('/') && !url.trim_end_matches('*').contains('*'));
        let is_versioned = |some: &Resources| some.group.as_ref().is_some_and(|group| group.contains('/'));
        if !items(&self.paths).iter().all(is_path) {
            Some("nonResourceURLs begin with a slash, and only their end may be a star")
        } else if self.is_of_resources() && !items(&self.paths).is_empty() {
            Some("a rule is for resources or for nonResourceURLs, not both")
        } else {
            items(&self.resources).iter().any(is_versioned).then_some("a group is named without a version")
        }
    }
}

impl Policy {
    /// Reads an `audit.k8s.io` Policy.
    ///
    /// # Errors
    /// What can't be, and where.
    pub fn parse(policy: &Value) -> Result<Self, String> {
        let policy: Self = serde_path_to_error::deserialize(policy).map_err(|error| error.to_string())?;
        if policy.kind != "Policy" || policy.rules.is_empty() {
            return Err("it is no audit Policy with rules, so that nothing would be written".to_owned());
        }
        match policy.rules.iter().enumerate().find_map(|(at, rule)| Some((at, rule.fault()?))) {
            Some((at, fault)) => Err(format!("rules[{at}]: {fault}")),
            None => Ok(policy),
        }
    }

    /// What is to be written of a request: the first rule that means it says.
    pub fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Wanted {
        let rule = self.rules.iter().find(|rule| rule.means(user, wanted));
        let mut omitted = [false; 4];
        for stage in items(&self.omit_stages).iter().chain(rule.map_or(&[][..], |rule| items(&rule.omit_stages))) {
            omitted[*stage as usize] = true;
        }
        let omit_managed_fields = rule.and_then(|rule| rule.omit_managed_fields).or(self.omit_managed_fields);
        Wanted {
            level: rule.map_or(Level::None, |rule| rule.level),
            omit_managed_fields: omit_managed_fields == Some(true),
            omitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Query;
    use crate::request;
    use serde_json::json;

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
    fn an_empty_list_excludes_nothing() {
        let rules = json!([{"level": "Request", "users": null, "nonResourceURLs": [], "namespaces": []}]);
        let level = |path| level(rules.clone(), &User::authenticated("eve", []), path);
        assert_eq!(["/version", "/api/v1/nodes"].map(level), [Level::Request; 2]);
    }

    #[test]
    fn a_faulty_policy_says_where() {
        for (rule, why) in [
            (json!({"level": "All"}), "rules[0].level: unknown variant `All`"),
            (json!({"level": "None", "users": "bob"}), "rules[0].users: invalid type"),
            (json!({"level": "None", "user": ["bob"]}), "rules[0].user: unknown field"),
            (json!({"level": "None", "omitStages": ["Received"]}), "rules[0].omitStages[0]: unknown variant"),
            (json!({"level": "None", "nonResourceURLs": ["healthz"]}), "rules[0]: nonResourceURLs begin"),
            (json!({"level": "None", "nonResourceURLs": ["/a"], "namespaces": ["b"]}), "rules[0]: a rule is for"),
            (json!({"level": "None", "resources": [{"group": "apps/v1"}]}), "rules[0]: a group is"),
        ] {
            let refusal = Policy::parse(&json!({"kind": "Policy", "rules": [rule]})).err().unwrap_or_default();
            assert!(refusal.starts_with(why), "{refusal}");
        }
        assert!(Policy::parse(&json!({"kind": "Policy", "rules": []})).is_err());
    }
}
