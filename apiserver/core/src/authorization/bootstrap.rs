//! The roles and bindings that every cluster begins with, made from a table of Kubernetes' own.
//!
//! They are kept as complete as they were: what somebody took from a default role or binding comes back at the next start,
//! unless its annotation `rbac.authorization.kubernetes.io/autoupdate` says `false`.
//! Source: `plugin/pkg/auth/authorizer/rbac/bootstrappolicy`, `pkg/registry/rbac/reconciliation`.

use serde_json::{Value, json};

use super::rbac::Rule;
use crate::meta;

static TABLE: &str = include_str!("bootstrap.txt");
const GROUP: &str = "rbac.authorization.k8s.io";
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

const READ: [&str; 3] = ["get", "list", "watch"];
const WRITE: [&str; 5] = ["create", "delete", "deletecollection", "patch", "update"];

/// Every default role and binding, as objects of `rbac.authorization.k8s.io/v1`. Roles that are aggregated from others have no
/// rules: a controller writes them.
pub fn objects() -> Vec<Value> {
    let mut objects: Vec<Value> = Vec::new();
    for line in TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["clusterrole", name, options @ ..] => objects.push(cluster_role(name, options)),
            ["controller", name] => {
                let role = format!("system:controller:{name}");
                let account = format!("account:kube-system/{name}");
                objects.push(binding("ClusterRoleBinding", "", &role, "ClusterRole", &role, &[&account]));
                objects.push(cluster_role(&role, &[]));
            }
            ["role", namespace, name] => {
                let mut role = object("Role", namespace, name);
                role["rules"] = json!([]);
                objects.push(role);
            }
            ["give", role, subjects @ ..] => {
                let (role, name) = role.split_once('=').unwrap_or((role, role));
                objects.push(binding("ClusterRoleBinding", "", name, "ClusterRole", role, subjects));
            }
            ["given", namespace, name, role, subjects @ ..] => {
                objects.push(binding("RoleBinding", namespace, name, "Role", role, subjects));
            }
            words => {
                let rules = objects.last_mut().and_then(|role| role["rules"].as_array_mut());
                if let (Some(rules), Some(rule)) = (rules, rule(words)) {
                    rules.push(rule.to_json());
                }
            }
        }
    }
    objects
}

fn object(kind: &str, namespace: &str, name: &str) -> Value {
    let mut object = json!({"kind": kind, "apiVersion": format!("{GROUP}/v1"), "metadata": {"name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}, "annotations": {AUTO_UPDATE: "true"}}});
    if !namespace.is_empty() {
        meta::set(&mut object, "namespace", namespace);
    }
    object
}

fn cluster_role(name: &str, options: &[&str]) -> Value {
    let mut role = object("ClusterRole", "", name);
    role["rules"] = json!([]);
    for option in options {
        match option.split_once('=') {
            Some(("from", label)) => {
                let selector = json!({"matchLabels": {format!("{GROUP}/{label}"): "true"}});
                role["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
            }
            Some((_, label)) => role["metadata"]["labels"][format!("{GROUP}/{label}")] = "true".into(),
            None => {}
        }
    }
    role
}

fn binding(kind: &str, namespace: &str, name: &str, role_kind: &str, role: &str, subjects: &[&str]) -> Value {
    let subject = |subject: &&str| match subject.split_once(':') {
        Some(("account", place)) => {
            let (namespace, name) = place.split_once('/').unwrap_or(("", place));
            json!({"kind": "ServiceAccount", "name": name, "namespace": namespace})
        }
        Some(("group", name)) => json!({"kind": "Group", "apiGroup": GROUP, "name": name}),
        Some((_, name)) => json!({"kind": "User", "apiGroup": GROUP, "name": name}),
        None => Value::Null,
    };
    let mut binding = object(kind, namespace, name);
    binding["roleRef"] = json!({"apiGroup": GROUP, "kind": role_kind, "name": role});
    if !subjects.is_empty() {
        binding["subjects"] = subjects.iter().map(subject).collect::<Vec<_>>().into();
    }
    binding
}

fn rule(words: &[&str]) -> Option<Rule> {
    let sorted = |mut words: Vec<String>| {
        words.sort();
        words
    };
    let list = |text: &str| sorted(text.split(',').map(str::to_owned).collect());
    let verbs = |text: &str| {
        let verb = |verb: &str| match verb {
            "read" => READ.map(str::to_owned).to_vec(),
            "write" => WRITE.map(str::to_owned).to_vec(),
            verb => vec![verb.to_owned()],
        };
        sorted(text.split(',').flat_map(verb).collect())
    };
    let groups = |text: &str| sorted(text.split(',').map(|g| if g == "core" { "" } else { g }.to_owned()).collect());
    match words {
        ["events"] => rule(&["create,update,patch", "core,events.k8s.io", "events"]),
        ["url", allowed, urls] => Some(Rule { verbs: verbs(allowed), urls: list(urls), ..Rule::default() }),
        [allowed, in_groups, resources, names @ ..] => Some(Rule {
            verbs: verbs(allowed),
            groups: groups(in_groups),
            resources: list(resources),
            names: names.iter().flat_map(|names| list(names)).collect(),
            urls: Vec::new(),
        }),
        _ => None,
    }
}

/// A default role or binding that is there already with what it lacks of `wanted`, if it lacks anything. A binding to another role
/// begins anew: else the default subjects, who may be everybody, would get that role. Source: `computeReconciledRoleBinding`,
/// `computeReconciledRole`.
pub fn completed(found: &Value, wanted: &Value) -> Option<Value> {
    if meta::string_map(found, "/metadata/annotations").any(|(key, value)| key == AUTO_UPDATE && value == "false") {
        return None;
    }
    let mut complete = found.clone();
    if found.get("roleRef") != wanted.get("roleRef") {
        complete["roleRef"] = wanted["roleRef"].clone();
        meta::take(&mut complete, "/subjects");
    }
    for map in ["labels", "annotations"] {
        for (key, value) in wanted["metadata"][map].as_object().into_iter().flatten() {
            if found["metadata"][map].get(key).is_none() {
                complete["metadata"][map][key] = value.clone();
            }
        }
    }
    let subject = |subject| ["/kind", "/name", "/namespace"].map(|part| meta::text(subject, part));
    let subjects = Vec::from_iter(meta::items(&complete, "/subjects").iter().map(subject));
    let missing = meta::items(wanted, "/subjects").iter().filter(|one| !subjects.contains(&subject(one)));
    let missing = missing.cloned().collect();
    extend(&mut complete, "/subjects", missing);

    let rules = Rule::all_of(found);
    let lacks = |rule: &&Rule| rule.breakdown().any(|one| !rules.iter().any(|known| known.covers(&one)));
    extend(&mut complete, "/rules", Rule::all_of(wanted).iter().filter(lacks).map(Rule::to_json).collect());

    const SELECTORS: &str = "/aggregationRule/clusterRoleSelectors";
    let missing = meta::items(wanted, SELECTORS).iter().filter(|one| !meta::items(found, SELECTORS).contains(one));
    extend(&mut complete, SELECTORS, missing.cloned().collect());
    (complete != *found).then_some(complete)
}

fn extend(object: &mut Value, list: &str, more: Vec<Value>) {
    if !more.is_empty() {
        let all = meta::items(object, list).iter().cloned().chain(more).collect();
        meta::put(object, list, all);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(kind: &str, name: &str) -> Value {
        objects().into_iter().find(|o| o["kind"] == kind && meta::name(o) == name).expect("a default object")
    }

    /// Each is an object that the API takes, and none is there twice.
    #[test]
    fn the_table_holds_objects() {
        let mut seen = std::collections::BTreeSet::new();
        for object in objects() {
            let kind = object["kind"].as_str().expect("a kind").to_owned();
            let ty = api::schema::kind_type(GROUP, "v1", &kind).expect("a kind of RBAC");
            let strict = api::decode::check(ty, &mut object.clone(), api::decode::Validation::Strict);
            assert_eq!(strict, Ok(Vec::new()), "{object}");
            let place = (kind, meta::namespace(&object).to_owned(), meta::name(&object).to_owned());
            assert!(seen.insert(place.clone()), "{place:?} is there twice");
            let aggregated = object.get("aggregationRule").is_some();
            let rules = object.get("rules").map(|rules| rules.as_array().expect("a list").len());
            assert!(rules != Some(0) || aggregated, "{place:?} has no rules");
        }
        assert!(seen.len() > 120, "{}", seen.len());
    }

    #[test]
    fn what_was_taken_from_a_default_role_comes_back() {
        let wanted = find("ClusterRole", "system:kube-dns");
        let mut found = wanted.clone();
        assert_eq!(completed(&found, &wanted), None);
        // A wider rule is as good.
        found["rules"] = json!([{"verbs": ["*"], "apiGroups": [""], "resources": ["*"]}]);
        assert_eq!(completed(&found, &wanted), None);
        found["rules"] = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["services"]}]);
        let complete = completed(&found, &wanted).expect("something is missing");
        assert_eq!(complete["rules"].as_array().map(Vec::len), Some(2));
        found["metadata"]["annotations"][AUTO_UPDATE] = "false".into();
        assert_eq!(completed(&found, &wanted), None);
    }

    #[test]
    fn what_aggregates_default_roles_comes_back() {
        for (name, part) in [("edit", "/aggregationRule"), ("system:aggregate-to-view", "/metadata/labels")] {
            let wanted = find("ClusterRole", name);
            let mut found = wanted.clone();
            meta::take(&mut found, part).expect(part);
            assert_eq!(completed(&found, &wanted), Some(wanted));
        }
    }

    #[test]
    fn who_was_taken_from_a_default_binding_comes_back() {
        let wanted = find("ClusterRoleBinding", "system:public-info-viewer");
        let mut found = wanted.clone();
        found["subjects"] = json!([{"kind": "Group", "name": "system:authenticated"}, {"kind": "User", "name": "x"}]);
        let complete = completed(&found, &wanted).expect("somebody is missing");
        assert_eq!(complete["subjects"][2]["name"], "system:unauthenticated");
    }
}
