//! A write as webhooks and policies see it, and which of them it concerns.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/{predicates,generic}`.

use api::resources::{self, Resource};
use api::selector::labels;
use serde_json::{Value, json};

use super::authorizer::Authorizer;
use crate::meta;
use crate::user::User;

/// A write that is to be judged.
#[derive(Debug, Clone, Copy)]
pub struct Act<'a> {
    /// `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
    pub operation: &'static str,
    /// What is written.
    pub resource: &'static Resource,
    /// All versions that it is served in.
    pub versions: &'a [&'static Resource],
    /// The one that `old` and `new` are of.
    pub shown: &'static Resource,
    /// Such as `status`; empty for the object itself.
    pub subresource: &'a str,
    /// Empty at the cluster's scope.
    pub namespace: &'a str,
    /// Empty if it is still to be generated.
    pub name: &'a str,
    /// Who writes.
    pub user: &'a User,
    /// What is there; null if nothing is.
    pub old: &'a Value,
    /// What is to be there; null for a deletion.
    pub new: &'a Value,
    /// Its `CreateOptions` or their like; null if it connects.
    pub options: &'a Value,
    /// The Namespace that it is in; null at the cluster's scope.
    pub namespace_object: &'a Value,
    /// Who says what its user may do.
    pub authorizer: &'a Authorizer,
}

fn lists(rule: &Value, field: &str, wanted: &str) -> bool {
    let all = rule.get(field).and_then(Value::as_array).into_iter().flatten();
    all.filter_map(Value::as_str).any(|one| one == "*" || one == wanted)
}

/// Whether a rule's resource, such as `pods`, `pods/*`, `*/scale` or `*/*`, is this one.
fn is_resource(pattern: &str, resource: &str, subresource: &str) -> bool {
    let (of, sub) = pattern.split_once('/').unwrap_or((pattern, ""));
    (of == "*" || of == resource) && (sub == subresource || (sub == "*" && pattern.contains('/')))
}

/// Whether rules name an operation on a resource, or on another of its `versions`, at all. Of most writes no more need be asked.
pub fn may_mean(rules: &[Value], operation: &str, versions: &[&Resource], subresource: &str) -> bool {
    let names = |rule: &Value, resource: &Resource| {
        let mut patterns = meta::items(rule, "/resources").iter().filter_map(Value::as_str);
        lists(rule, "apiGroups", resource.group) && patterns.any(|one| is_resource(one, resource.name, subresource))
    };
    rules.iter().any(|rule| lists(rule, "operations", operation) && versions.iter().any(|one| names(rule, one)))
}

impl Act<'_> {
    fn is_meant(&self, rule: &Value, resource: &Resource) -> bool {
        let scope = match meta::text(rule, "/scope") {
            "Cluster" => !resource.namespaced,
            "Namespaced" => resource.namespaced,
            _ => true,
        };
        let names = meta::items(rule, "/resourceNames");
        scope
            && lists(rule, "apiVersions", resource.version)
            && may_mean(std::slice::from_ref(rule), self.operation, &[resource], self.subresource)
            && (names.is_empty() || names.iter().any(|name| name == self.name))
    }

    /// The version of the resource that rules mean, `None` if none. By `policy` `Equivalent` a rule for one version means the
    /// object in all others as well.
    pub fn meant_by(&self, rules: &[Value], policy: &str) -> Option<&'static Resource> {
        if rules.iter().any(|rule| self.is_meant(rule, self.resource)) {
            return Some(self.resource);
        }
        if policy == "Exact" {
            return None;
        }
        rules.iter().find_map(|rule| self.versions.iter().copied().find(|other| self.is_meant(rule, other)))
    }

    /// Whether the selectors of a webhook or policy pick the object and its namespace.
    pub fn is_selected(&self, by: &Value) -> bool {
        let selects = |selector: Option<&Value>, object: &Value| {
            let Some(selector) = selector else { return true };
            let label = |key: &str| object["metadata"]["labels"][key].as_str();
            labels::from_label_selector(selector).is_ok_and(|selector| selector.matches_by(label))
        };
        let is_namespace = (self.resource.group, self.resource.name) == ("", "namespaces");
        let place = match is_namespace {
            // Who may only write its status can change its labels, and mustn't leave a selector that way.
            true if !self.subresource.is_empty() => self.old,
            true => self.object(),
            false => self.namespace_object,
        };
        (place.is_null() || selects(by.get("namespaceSelector"), place))
            && [self.old, self.new].iter().any(|object| !object.is_null() && selects(by.get("objectSelector"), object))
    }

    fn object(&self) -> &Value {
        if self.new.is_null() { self.old } else { self.new }
    }

    /// What is said of the write itself. Source: `admission/v1` AdmissionRequest.
    pub fn to_json(&self) -> Value {
        // What is sent to a subresource is of a kind of its own.
        let is_sent = !self.subresource.is_empty() && self.operation != "UPDATE";
        let kind = |r: &Resource| {
            let sub = resources::find_subresource(r.group, r.version, r.name, self.subresource).filter(|_| is_sent);
            let own =
                if self.subresource == "scale" { ["autoscaling", "v1", "Scale"] } else { [r.group, r.version, r.kind] };
            let [group, version, kind] = sub.map_or(own, |sub| {
                sub.ty.and_then(|ty| ty.gvks().first().copied()).unwrap_or([sub.group, sub.version, sub.kind])
            });
            json!({"group": group, "version": version, "kind": kind})
        };
        let place = |r: &Resource| json!({"group": r.group, "version": r.version, "resource": r.name});
        let mut request = json!({"kind": kind(self.shown), "resource": place(self.shown), "options": self.options,
            "requestKind": kind(self.resource), "requestResource": place(self.resource), "operation": self.operation,
            "userInfo": self.user.to_json(), "dryRun": !meta::items(self.options, "/dryRun").is_empty()});
        let namespace =
            if (self.resource.group, self.resource.name) == ("", "namespaces") { self.name } else { self.namespace };
        for (field, text) in [
            ("name", self.name),
            ("namespace", namespace),
            ("subResource", self.subresource),
            ("requestSubResource", self.subresource),
        ] {
            if !text.is_empty() {
                request[field] = text.into();
            }
        }
        request
    }
}
