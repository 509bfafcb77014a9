//! Acting as another for some deeds only (KEP-5284).

use serde_json::json;

use crate::access::{Caller, grant, robot_on, rule};
use crate::cluster::Cluster;
use crate::settings::{audited, noted};
use crate::wire::MAPS;

const IDENTITIES: &str = "authentication.k8s.io";

#[test]
fn who_may_list_as_another_may_do_nothing_else_as_him() {
    let policy = "{kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata, resources: [{resources: [configmaps]}]}]}";
    let cluster = audited(policy);
    grant(&cluster, "bob", json!({"kind": "User", "name": "bob"}), &[rule("*", "", "*", &[])]);
    let rules = [
        rule("impersonate:user-info", IDENTITIES, "users", &["bob", "system:node:n"]),
        rule("impersonate:user-info", IDENTITIES, "groups", &[]),
        rule("impersonate:user-info", IDENTITIES, "*", &["x"]),
        rule("impersonate-on:user-info:list", "", "configmaps", &[]),
        rule("impersonate-on:user-info:get", "", "pods/exec", &[]),
    ];
    grant(&cluster, "alice", json!({"kind": "User", "name": "alice"}), &rules);
    let alice = Caller::with_token(&cluster, "s3cret");
    let ask = |user: &str, more: &str, path: &str| {
        let (code, answer) = alice.send(&["-H", &format!("Impersonate-User: {user}"), "-H", more], path);
        if code == 200 { "yes".to_owned() } else { answer["message"].as_str().expect("a refusal").to_owned() }
    };
    assert_eq!(ask("bob", "", MAPS), "yes");
    let event = noted(&cluster, 1).remove(0);
    assert_eq!(event["impersonatedUser"], json!({"username": "bob", "groups": ["system:authenticated"]}));
    assert_eq!(event["authenticationMetadata"]["impersonationConstraint"], "impersonate:user-info");
    for (user, more, path, said) in [
        ("bob", "Impersonate-Group: ops", MAPS, "yes"),
        ("bob", "Impersonate-Extra-a.io%2fb: x", MAPS, "yes"),
        ("bob", "", "/api/v1/secrets", r#"cannot impersonate-on:user-info:list resource "secrets""#),
        ("bob", "", &format!("{MAPS}/a"), "cannot impersonate-on:user-info:get"),
        ("bob", "", "/api/v1/namespaces/default/pods/p/exec", "cannot impersonate-on:user-info:create"),
        ("eve", "", MAPS, r#"cannot impersonate:user-info resource "users""#),
        ("bob", "Impersonate-Uid: 7", MAPS, r#"resource "uids""#),
        ("bob", "Impersonate-Extra-a.io%2fb: y", MAPS, r#"resource "userextras/a.io/b""#),
        ("bob", "Impersonate-Extra-plain: x", MAPS, "an invalid key in extra"),
        ("bob", "Impersonate-Group: system:masters", MAPS, "the system:masters group is not allowed"),
        // A node is no user, and its groups are nobody's to choose.
        ("system:node:n", "", MAPS, "cannot impersonate-on:arbitrary-node:list"),
        ("system:node:n", "Impersonate-Group: ops", MAPS, r#"cannot impersonate resource "users""#),
        ("system:serviceaccount:a:b", "", MAPS, "cannot impersonate-on:serviceaccount:list"),
    ] {
        let told = ask(user, more, path);
        assert!(told.contains(said), "{user}, {more}: {told}");
    }
}

#[test]
fn a_pod_may_act_as_the_node_that_it_runs_on() {
    let cluster = Cluster::start();
    let rules = [
        rule("impersonate:associated-node", IDENTITIES, "nodes", &[]),
        rule("impersonate-on:associated-node:list", "", "pods", &[]),
    ];
    grant(&cluster, "robots", json!({"kind": "Group", "name": "system:serviceaccounts"}), &rules);
    let robot = robot_on(&cluster, "here");
    let pods_of = |node: &str| {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
        robot.send(&["-H", &format!("Impersonate-User: system:node:{node}")], &path).0
    };
    assert_eq!((pods_of("here"), pods_of("there")), (200, 403));
}
