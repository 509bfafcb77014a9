use serde_json::json;

use super::*;

fn binding(role_kind: &str, role: &str, subject: Value) -> Value {
    json!({"roleRef": {"kind": role_kind, "name": role}, "subjects": [subject]})
}

fn reader() -> Value {
    json!({"rules": [{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "*/scale"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["s"]},
        {"verbs": ["get"], "nonResourceURLs": ["/healthz", "/logs/*"]}]})
}

/// dev reads all of the cluster, the account a/robot what is in b.
fn policy() -> Policy {
    let mut policy = Policy::default();
    policy.set("clusterroles", "", "reader", Some(&reader()));
    let dev = binding("ClusterRole", "reader", json!({"kind": "Group", "name": "dev"}));
    policy.set("clusterrolebindings", "", "devs", Some(&dev));
    let robot = binding("ClusterRole", "reader", json!({"kind": "ServiceAccount", "name": "robot", "namespace": "a"}));
    policy.set("rolebindings", "b", "robots", Some(&robot));
    policy
}

fn wants<'a>(verb: &'a str, namespace: &'a str, resource: &'a str, name: &'a str) -> Attributes<'a> {
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    Attributes { verb, namespace, resource, subresource, name: name.into(), ..Attributes::default() }
}

#[test]
fn roles_allow_what_their_rules_say() {
    let (policy, dev) = (policy(), User::authenticated("eve", ["dev".to_owned()]));
    let allows = |wanted: Attributes<'_>| policy.allows(&dev, &wanted).is_some();
    assert!(allows(wants("get", "x", "pods", "p")));
    assert!(allows(wants("list", "", "pods", "")));
    assert!(!allows(wants("delete", "x", "pods", "p")));
    assert!(!allows(wants("get", "x", "pods/log", "p")), "a subresource is a resource of its own");
    assert!(allows(wants("get", "x", "replicationcontrollers/scale", "r")));
    assert!(allows(wants("get", "x", "secrets", "s")));
    assert!(!allows(wants("get", "x", "secrets", "other")));
    assert!(!allows(Attributes { group: "apps", ..wants("get", "x", "pods", "p") }));
    assert!(allows(Attributes::of_path("get", "/logs/a")));
    assert!(!allows(Attributes::of_path("get", "/healthz/a")));
}

#[test]
fn a_binding_gives_within_its_namespace_and_says_so() {
    let (policy, robot) = (policy(), User::of_service_account("a", "robot", "u"));
    let why = policy.allows(&robot, &wants("get", "b", "pods", "p"));
    let text = r#"RBAC: allowed by RoleBinding "robots/b" of ClusterRole "reader" to ServiceAccount "robot/a""#;
    assert_eq!(why.as_deref(), Some(text));
    assert_eq!(policy.allows(&robot, &wants("get", "a", "pods", "p")), None);
    assert_eq!(policy.allows(&robot, &wants("list", "", "pods", "")), None);
    assert_eq!(policy.allows(&User::of_service_account("b", "robot", "u"), &wants("get", "b", "pods", "p")), None);
}

#[test]
fn what_is_taken_away_is_gone() {
    let (mut policy, dev) = (policy(), User::authenticated("eve", ["dev".to_owned()]));
    let wanted = wants("get", "x", "pods", "p");
    let other = binding("ClusterRole", "reader", json!({"kind": "Group", "name": "ops"}));
    policy.set("clusterrolebindings", "", "devs", Some(&other));
    assert_eq!((policy.allows(&dev, &wanted), policy.bindings[""].given.len()), (None, 1));
    assert!(policy.allows(&User::authenticated("olaf", ["ops".to_owned()]), &wanted).is_some());
    policy.set("clusterroles", "", "reader", None);
    assert_eq!(policy.allows(&User::authenticated("olaf", ["ops".to_owned()]), &wanted), None);
    policy.set("clusterrolebindings", "", "devs", None);
    assert_eq!(Vec::from_iter(policy.bindings.keys()), ["b"], "namespaces come and go");
}

/// R2.
#[test]
fn nobody_gives_away_what_he_has_not() {
    let (policy, dev) = (policy(), User::authenticated("eve", ["dev".to_owned()]));
    let uncovered = |rules: Value| {
        let missing = policy.rights(&dev, "").uncovered(&Rule::all_of(&json!({"rules": rules})));
        missing.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(uncovered(reader()["rules"].clone()), [""; 0]);
    let more = json!([{"verbs": ["get", "delete", "patch"], "apiGroups": [""], "resources": ["pods"]}]);
    assert_eq!(uncovered(more), [r#"{APIGroups:[""], Resources:["pods"], Verbs:["delete" "patch"]}"#]);
    let all_secrets = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"]}]);
    assert_eq!(uncovered(all_secrets), [r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get"]}"#]);
    let paths = json!([{"verbs": ["get"], "nonResourceURLs": ["/logs/x", "/*"]}]);
    assert_eq!(uncovered(paths), [r#"{NonResourceURLs:["/*"], Verbs:["get"]}"#]);
}

#[test]
fn a_rule_of_a_billion_rights_is_refused_without_listing_them() {
    let many: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
    let role = json!({"rules": [{"verbs": many, "apiGroups": many, "resources": many}]});
    let (rights, given) = (policy().rights(&User::authenticated("eve", ["dev".to_owned()]), ""), Rule::all_of(&role));
    assert_eq!(rights.uncovered(&given).len(), rights::TOLD_MAX);
    assert!(rights.effort(&given) > 1_000_000_000 && rights.effort(&Rule::all_of(&reader())) < 1000);
}

#[test]
fn a_long_name_is_not_copied_for_each_right_that_has_it() {
    let rule = |verbs: &[&str], resource: &str, names: &[&str]| {
        let rule =
            json!({"verbs": verbs, "apiGroups": [""], "resources": vec![resource; 1000], "resourceNames": names});
        Rule::all_of(&json!({"rules": [rule]}))
    };
    let (long, own) =
        ("a".repeat(2 << 20), ["get", "list"].map(|verb| std::sync::Arc::from(rule(&[verb], "pods", &[]))));
    let rights = rights::Rights(own.into());
    assert_eq!(rights.uncovered(&rule(&["get", "list"], "pods", &["short"])), []);
    for resource in ["pods", "secrets"] {
        let lacking = rights.uncovered(&rule(&["get", "list"], resource, &[&long]));
        assert_eq!(Vec::from_iter(lacking.iter().map(|one| one.verbs.len())), [1], "{resource}");
    }
}

#[test]
fn a_role_counts_a_few_times_however_often_it_is_bound() {
    let (mut policy, names) = (Policy::default(), Vec::from_iter((0..1000).map(|number| number.to_string())));
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": names});
    policy.set("roles", "a", "large", Some(&json!({"rules": [rule]})));
    for name in &names {
        policy.set("rolebindings", "a", name, Some(&binding("Role", "large", json!({"kind": "User", "name": "bob"}))));
    }
    let bob = User::authenticated("bob", []);
    assert_eq!(policy.rights(&bob, "a").rules().count(), 5);
    assert!(policy.allows(&bob, &wants("get", "a", "pods", "999")).is_some());
    // What comes behind all these is still found.
    policy.set("roles", "a", "reader", Some(&reader()));
    policy.set("rolebindings", "a", "z", Some(&binding("Role", "reader", json!({"kind": "User", "name": "bob"}))));
    assert!(policy.allows(&bob, &wants("list", "a", "pods", "")).is_some());
}

#[test]
fn a_group_counts_once_however_often_it_is_named() {
    let eve = User { groups: vec!["dev".to_owned(); 100], ..User::default() };
    assert_eq!(policy().rights(&eve, "a").rules().count(), 3);
}

#[test]
fn what_is_told_of_missing_roles_grows_neither_with_their_number_nor_with_their_names() {
    let mut policy = Policy::default();
    for number in 0..100 {
        let lost = binding("Role", &format!("{number}{}", "é".repeat(10_000)), json!({"kind": "User", "name": "bob"}));
        policy.set("rolebindings", "a", &number.to_string(), Some(&lost));
    }
    let told = policy.missing_roles(&User::authenticated("bob", []), "a");
    assert_eq!(told.len(), 16);
    assert!(told.iter().all(|one| one.len() < 1000), "a name is told whole");
}
