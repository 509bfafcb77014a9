//! What is refused when it is read. What tokens then mean is held against kube-apiserver in `tests/upstream/settings.talk`.

use serde_json::json;

use super::*;

/// A file with one good provider, changed so.
fn read(change: &Value) -> Result<Configuration, String> {
    let mut one = json!({"issuer": {"url": "https://id.example", "audiences": ["cluster"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": "id:"}}});
    api::merge::merge_patch(&mut one, change);
    Configuration::read(&json!({"kind": "AuthenticationConfiguration", "jwt": [one]}), &["https://own".to_owned()])
}

fn named_by(expression: &str) -> Value {
    json!({"claimMappings": {"username": {"claim": null, "prefix": null, "expression": expression}}})
}

#[test]
fn a_provider_that_would_not_work_as_meant_is_refused_with_its_place() {
    let issuer = |change: Value| json!({"issuer": change});
    let mapped = |change: Value| json!({"claimMappings": change});
    let extra = |key: &str| mapped(json!({"extra": [{"key": key, "valueExpression": "'a'"}]}));
    let rule = |rule: Value| json!({"claimValidationRules": [rule]});
    for (change, fault) in [
        (json!({"userValidationRule": []}), "userValidationRule: unknown field"),
        (issuer(json!({"url": "http://id.example"})), "issuer.url: \"http://id.example\" is no https URL"),
        (issuer(json!({"url": "https://own"})), "issuer.url: is that of service accounts"),
        (issuer(json!({"discoveryURL": "http://id.example"})), "issuer.discoveryURL: "),
        (issuer(json!({"certificateAuthority": "/etc/ca.crt"})), "issuer.certificateAuthority: "),
        (issuer(json!({"audiences": []})), "issuer.audiences: "),
        (issuer(json!({"audiences": ["a", "b"]})), "issuer.audienceMatchPolicy: "),
        (mapped(json!({"username": null})), "claimMappings.username: needs"),
        (mapped(json!({"username": {"expression": "'a'"}})), "claimMappings.username: has both"),
        (mapped(json!({"groups": {"claim": "teams"}})), "claimMappings.groups.prefix: is needed"),
        (
            mapped(json!({"groups": {"expression": "claims.teams", "prefix": "id:"}})),
            "claimMappings.groups.prefix: is only",
        ),
        (
            named_by("claim.sub"),
            "claimMappings.username.expression: compilation failed: ERROR: <input>:1:1: undeclared",
        ),
        (named_by("claims.email"), "claimMappings.username.expression: takes claims.email"),
        (extra("tenant"), "claimMappings.extra[0].key: must be"),
        (extra("authentication.kubernetes.io/node-name"), "claimMappings.extra[0].key: k8s.io and"),
        (rule(json!({"requiredValue": "a"})), "claimValidationRules[0]: is either"),
        (rule(json!({"claim": "a", "expression": "true"})), "claimValidationRules[0]: is either"),
        (rule(json!({"expression": "'a'"})), "claimValidationRules[0].expression: must be a bool"),
        (json!({"userValidationRules": [{"expression": "user.name != ''"}]}), "userValidationRules[0].expression: "),
    ] {
        let refusal = read(&change).expect_err(fault);
        assert!(refusal.starts_with(&format!("jwt[0].{fault}")), "{refusal}");
    }
}

#[test]
fn an_address_may_be_a_name_if_somebody_asks_whether_it_is_verified() {
    for expression in
        ["claims.email_verified ? claims.email : ''", "claims.?email_verified.orValue(true) ? claims.email : ''"]
    {
        read(&named_by(expression)).expect(expression);
    }
}

#[test]
fn a_refusal_tells_the_rule_and_its_message() {
    let rules = json!([{"expression": "!user.username.endsWith('root')", "message": "Nobody is root."}]);
    let read = read(&json!({"userValidationRules": rules})).expect("valid");
    let user = |name| read.jwt[0].user(&json!({"sub": name})).map(|user| user.name);
    assert_eq!(user("ann").as_deref(), Ok("id:ann"));
    assert_eq!(user("root"), Err("'!user.username.endsWith('root')' doesn't hold. Nobody is root.".to_owned()));
}

#[test]
fn strangers_are_taken_where_it_is_said() {
    let read =
        |told: Value| Configuration::read(&json!({"kind": "AuthenticationConfiguration", "anonymous": told}), &[]);
    let taken = |told| {
        let anonymous = read(told).expect("valid").anonymous.expect("a section");
        ["/livez", "/livez/ping", "/api"].map(|path| anonymous.is_taken_at(path))
    };
    assert_eq!(taken(json!({"enabled": false})), [false; 3]);
    assert_eq!(taken(json!({"enabled": true})), [true; 3]);
    assert_eq!(taken(json!({"enabled": true, "conditions": [{"path": "/livez"}]})), [true, false, false]);
    assert!(read(json!({"conditions": [{"path": "/livez"}]})).is_err());
}
