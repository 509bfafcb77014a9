//! Users and rights that a webhook is asked about.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use apiserver_server::{Authorization, Authorizer, AuthorizingWebhook, Webhook};
use http::request::Parts;
use serde_json::{Value, json};

use crate::access::Caller;
use crate::certificates::own_authority;
use crate::cluster::Cluster;
use crate::identity::who;
use crate::judges::{GROUP, until};
use crate::outside;
use crate::wire::{MAPS, post};

pub(crate) fn kubeconfig(dir: &Path, url: &str) -> Webhook {
    let file = dir.join("webhook.kubeconfig");
    std::fs::write(dir.join("webhook.token"), "ours\n").expect("written");
    let cluster = json!({"server": url, "certificate-authority": dir.join("ca.crt")});
    let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": "w", "clusters": [{"name": "w", "cluster": cluster}],
        "users": [{"name": "w", "user": {"tokenFile": "webhook.token"}}], "contexts": [{"name": "w", "context": {"cluster": "w", "user": "w"}}]});
    std::fs::write(&file, config.to_string()).expect("written");
    Webhook { kubeconfig: file, version: "v1".to_owned() }
}

/// As by `--authorization-mode=Node,RBAC,Webhook`.
pub(crate) fn asked_last(Webhook { kubeconfig, version }: Webhook) -> Authorization {
    let (timeout, remembered) = (AuthorizingWebhook::TIMEOUT_MAX, AuthorizingWebhook::REMEMBERED);
    let last = AuthorizingWebhook { kubeconfig, version, timeout, remembered, fails_closed: false, conditions: vec![] };
    Authorization::Chain(vec![Authorizer::Node, Authorizer::Roles, Authorizer::Webhook(last)])
}

/// Knows the token `theirs`, and allows its user to read config maps.
fn outsider(asked: &Parts, review: &Value) -> Value {
    assert_eq!((asked.uri.path(), asked.headers["authorization"].as_bytes()), ("/ask", &b"Bearer ours"[..]));
    let spec = &review["spec"];
    let status = match review["kind"].as_str() {
        Some("TokenReview") if spec["token"] == "theirs" => {
            json!({"authenticated": true, "user": {"username": "guest", "groups": ["guests"]}})
        }
        Some("SubjectAccessReview") => {
            let wanted = &spec["resourceAttributes"];
            json!({"allowed": spec["groups"][0] == "guests" && wanted["resource"] == "configmaps" && wanted["verb"] == "list"})
        }
        _ => json!({"authenticated": false}),
    };
    json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "status": status})
}

#[test]
fn who_is_asked_outside_knows_users_and_what_they_may_do() {
    let dir = tempfile::tempdir().expect("a folder");
    own_authority(dir.path(), "-addext subjectAltName=IP:127.0.0.1");
    let cluster = Cluster::told(&[], |config, _| {
        let address = outside::serve(dir.path(), outsider);
        let webhook = kubeconfig(dir.path(), &format!("https://{address}/ask"));
        config.authentication.webhook = Some(webhook.clone());
        config.authorization = asked_last(webhook);
    });
    let guest = Caller::with_token(&cluster, "theirs");
    assert_eq!(who(&guest)["username"], "guest");
    assert_eq!((guest.get(MAPS).0, guest.get("/api/v1/nodes").0), (200, 403));
    assert_eq!(guest.post(MAPS, &json!({"metadata": {"name": "m"}})).0, 403);
    assert_eq!(Caller::with_token(&cluster, "nobodys").get("/api").0, 401);
}

/// A cluster whose webhook answers as the token, or the object's name, says; and how often it was asked.
fn told_by_name() -> (Cluster, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let counted = asked.clone();
    let answer = move |_: &Parts, review: &Value| {
        let (spec, number) = (&review["spec"], counted.fetch_add(1, Ordering::Relaxed));
        let mut status = json!({"authenticated": true, "user": {"username": "guest"}, "allowed": true});
        match spec["token"].as_str().or(spec["resourceAttributes"]["name"].as_str()).unwrap_or_default() {
            "busy" if number % 2 == 0 => return json!({"@code": 500}),
            "away" => return json!({"@code": 503}),
            "list" => return json!([1]),
            "pod" => return json!({"kind": "Pod", "status": status}),
            "no" => status = json!({}),
            "for-another" => status["audiences"] = json!(["another"]),
            "lavish" => status["more"] = "x".repeat(2 << 20).into(),
            "never" => status = json!({"denied": true}),
            "both" => status["denied"] = true.into(),
            "of-v1" => status["allowed"] = (spec["resourceAttributes"]["version"] == "v1").into(),
            _ => {}
        }
        json!({"status": status})
    };
    let cluster = Cluster::told(&[], |config, place| {
        let webhook = kubeconfig(&place(""), &format!("https://{}/", outside::serve(&place(""), answer)));
        (config.authentication.webhook, config.authorization) = (Some(webhook.clone()), asked_last(webhook));
    });
    (cluster, asked)
}

/// As kube-apiserver 1.34 does.
#[test]
fn who_is_asked_outside_about_a_token_is_believed_only_for_its_audience() {
    let (cluster, asked) = told_by_name();
    let code = |token| Caller::with_token(&cluster, token).get("/api").0;
    assert_eq!(["busy", "no", "no"].map(code), [200, 401, 401]);
    assert_eq!(asked.load(Ordering::Relaxed), 3, "twice for the first, and a no is remembered");
    assert_eq!(["for-another", "away", "list", "pod", "lavish"].map(code), [401; 5]);
    let is_for_another = |token: &str| {
        let review = json!({"spec": {"token": token, "audiences": ["another"]}});
        post(&cluster, "/apis/authentication.k8s.io/v1/tokenreviews", &review).1["status"]["authenticated"] == true
    };
    assert_eq!(["for-another", "plain"].map(is_for_another), [true, false]);
}

/// As kube-apiserver 1.34 does.
#[test]
fn who_is_asked_outside_about_a_right_and_gives_no_answer_has_not_forbidden_it() {
    let (cluster, _) = told_by_name();
    let code = |name| Caller::with_token(&cluster, "s3cret").get(&format!("{MAPS}/{name}")).0;
    assert_eq!(["busy", "of-v1", "no"].map(code), [404, 404, 403]);
    assert_eq!(["away", "list", "pod", "both"].map(code), [500; 4]);
}

/// He has 30 s of his own, for each question: to act as another takes one for each group.
#[test]
fn who_is_asked_outside_has_no_more_time_than_the_request() {
    let cluster = Cluster::told(&[], |config, place| {
        let silent = outside::serve(&place(""), |_, _| Value::Null);
        config.authorization = asked_last(kubeconfig(&place(""), &format!("https://{silent}/")));
        config.request_timeout = Duration::from_secs(1);
    });
    let alice = Caller::with_token(&cluster, "s3cret");
    assert_eq!([MAPS, &format!("{MAPS}?watch=true")].map(|path| alice.get(path).0), [504; 2]);
    assert_eq!(alice.send(&["-H", "Impersonate-User: bob"], "/api").0, 504);
}

#[test]
fn reviews_tell_of_who_is_asked_outside() {
    let (cluster, _) = told_by_name();
    let review = |kind: &str, spec: Value| {
        let path = format!("/apis/authorization.k8s.io/v1/selfsubject{kind}reviews");
        Caller::with_token(&cluster, "s3cret").post(&path, &json!({"spec": spec})).1["status"].take()
    };
    let may = |name| review("access", json!({"resourceAttributes": {"verb": "get", "resource": "pods", "name": name}}));
    assert_eq!(["no", "never"].map(may), [json!({"allowed": false}), json!({"allowed": false, "denied": true})]);
    assert_eq!(review("rules", json!({"namespace": "default"}))["incomplete"], true);
}

#[test]
fn nobody_gets_past_a_webhook_by_making_its_answer_long() {
    let cluster = Cluster::told(&[], |config, place| {
        let refuse = |_: &Parts, review: &Value| json!({"spec": review["spec"], "status": {"denied": true}});
        let webhook = kubeconfig(&place(""), &format!("https://{}/", outside::serve(&place(""), refuse)));
        config.authorization = asked_last(webhook);
    });
    let wanted = json!({"verb": "get", "resource": "pods", "name": "x".repeat(2 << 20)});
    let review = json!({"spec": {"user": "eve", "resourceAttributes": wanted}});
    let (_, answer) = post(&cluster, "/apis/authorization.k8s.io/v1/subjectaccessreviews", &review);
    assert_eq!(answer["status"], json!({"allowed": false, "denied": true}));
}

#[test]
fn webhooks_come_and_move_with_their_file() {
    fn write(dir: &Path, authorizers: &[&Value]) {
        let file = json!({"kind": "AuthorizationConfiguration", "authorizers": authorizers});
        std::fs::write(dir.join("next"), file.to_string()).expect("written");
        std::fs::rename(dir.join("next"), dir.join("authorizers")).expect("renamed");
    }
    let roles = json!({"type": "RBAC", "name": "roles"});
    let cluster = Cluster::told(&[], |config, place| {
        write(&place(""), &[&roles]);
        config.authorization = Authorization::File(place("authorizers"));
    });
    let (dir, alice) = (cluster.dir.path(), Caller::with_token(&cluster, "s3cret"));
    let address = outside::serve(dir, |_, _| json!({"status": {"denied": true}}));
    let guard = json!({"type": "Webhook", "name": "guard", "webhook": {
        "timeout": "30s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny", "connectionInfo": {
            "type": "KubeConfigFile", "kubeConfigFile": kubeconfig(dir, &format!("https://{address}/")).kubeconfig}}});
    assert_eq!(alice.get("/api").0, 200);
    write(dir, &[&guard, &roles]);
    alice.until("/api", 403);
    write(dir, &[&roles, &guard]);
    alice.until("/api", 200);
}

#[test]
fn a_policy_asks_who_is_outside_too() {
    let (cluster, _) = told_by_name();
    let check = |name: &str| format!("authorizer.group('').resource('boats').name({name}).check('sail')");
    let (first, second) = (check("'yes'"), check("object.data.boat"));
    let rules =
        json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]);
    let validations = json!([{"expression": format!("{first}.allowed() ? variables.may.allowed() : false"),
        "messageExpression": "variables.may.errored() ? 'nobody knows' : 'he may not'"}]);
    let policy = json!({"matchConstraints": {"resourceRules": rules}, "validations": validations,
        "variables": [{"name": "may", "expression": second}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (resource, spec) in [("policies", policy), ("policybindings", binding)] {
        let object = json!({"metadata": {"name": "p"}, "spec": spec});
        let (code, made) = post(&cluster, &format!("{GROUP}/validatingadmission{resource}"), &object);
        assert_eq!(code, 201, "{made}");
    }
    let told = |boat: &str| {
        let map = json!({"metadata": {"generateName": "m"}, "data": {"boat": boat}});
        let (_, answer) = Caller::with_token(&cluster, "s3cret").post(MAPS, &map);
        answer["message"].as_str().and_then(|said| said.rsplit(": ").next()).map(str::to_owned)
    };
    until("the policy doesn't count", || told("no").as_deref() == Some("he may not"));
    assert_eq!((told("mine"), told("away").as_deref()), (None, Some("nobody knows")));
}
