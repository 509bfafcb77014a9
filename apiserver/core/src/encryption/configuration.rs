//! An `EncryptionConfiguration`, read strictly: a slip in it shows nowhere else than on a stolen disk.
//!
//! Source: apiserver `pkg/apis/apiserver/validation/validation_encryption.go`.

use std::collections::BTreeSet;
use std::time::Duration;

use api::resources;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;

use super::cipher::{self, Cipher};
use super::envelope::Envelopes;
use super::{Provider, Rule, is_meant};

/// How long a key management service may take, unless that is said.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Configuration {
    kind: String,
    #[serde(rename = "apiVersion")]
    _api_version: Option<String>,
    resources: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    resources: Vec<String>,
    providers: Vec<Way>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase", rename_all_fields = "camelCase")]
enum Way {
    Identity {},
    Aesgcm { keys: Vec<Key> },
    Aescbc { keys: Vec<Key> },
    Secretbox { keys: Vec<Key> },
    Kms { api_version: Option<String>, name: String, endpoint: String, timeout: Option<String> },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    name: String,
    secret: String,
}

pub(super) fn rules(configuration: &Value) -> Result<Vec<Rule>, String> {
    let read: Configuration = serde_path_to_error::deserialize(configuration).map_err(|error| error.to_string())?;
    if read.kind != "EncryptionConfiguration" || read.resources.is_empty() {
        return Err("it is no EncryptionConfiguration with resources".to_owned());
    }
    let mut rules = Vec::new();
    for (at, Entry { resources, providers }) in read.resources.into_iter().enumerate() {
        if resources.is_empty() || providers.is_empty() {
            return Err(format!("resources[{at}] needs resources and providers"));
        }
        for pattern in &resources {
            check_pattern(pattern, &rules).map_err(|why| format!("resources[{at}].resources: {pattern:?} {why}"))?;
        }
        let mut rule = Rule { resources, providers: Vec::new() };
        for (number, way) in providers.into_iter().enumerate() {
            let made = provider(way, rules.iter().chain([&rule]));
            rule.providers.push(made.map_err(|why| format!("resources[{at}].providers[{number}]: {why}"))?);
        }
        check_names(&rule).map_err(|why| format!("resources[{at}].providers: {why}"))?;
        rules.push(rule);
    }
    Ok(rules)
}

/// Refuses keys that would open each other's values as rubbish.
fn check_names(rule: &Rule) -> Result<(), String> {
    let keys = rule.providers.iter().flat_map(|one| if let Provider::Own(keys) = one { &keys[..] } else { &[] });
    let mut seen = BTreeSet::new();
    match keys.filter_map(cipher::Key::only_mark).find(|mark| !seen.insert(*mark)) {
        Some(mark) => Err(format!("values of two keys of aescbc would begin with {mark}: give them different names")),
        None => Ok(()),
    }
}

/// Refuses a pattern that can mean no stored object.
fn check_pattern(pattern: &str, earlier: &[Rule]) -> Result<(), String> {
    let (plural, group) = pattern.split_once('.').unwrap_or((pattern, ""));
    // A custom resource's group has a dot; it may be defined later.
    let is_known = group.contains('.')
        || pattern == "*.*"
        || resources::all().iter().any(|one| one.group == group && [one.name, "*"].contains(&plural));
    if !is_known || pattern == "*" || pattern.contains(char::is_uppercase) {
        return Err("is no resource: they are written as secrets, deployments.apps, *.apps, *. or *.*".to_owned());
    }
    if group == "events.k8s.io" {
        return Err("is stored as \"events\": name these".to_owned());
    }
    match earlier.iter().flat_map(|rule| &rule.resources).find(|before| is_meant(before, (group, plural))) {
        Some(before) => Err(format!("is masked by the earlier {before:?}")),
        None => Ok(()),
    }
}

fn provider<'a>(way: Way, earlier: impl Iterator<Item = &'a Rule>) -> Result<Provider, String> {
    match way {
        Way::Identity {} => Ok(Provider::Identity),
        Way::Aesgcm { keys } => own(Cipher::Gcm, &keys),
        Way::Aescbc { keys } => own(Cipher::Cbc, &keys),
        Way::Secretbox { keys } => own(Cipher::Secretbox, &keys),
        Way::Kms { api_version, name, endpoint, timeout } => {
            if api_version.as_deref() != Some("v2") {
                return Err("of kms only apiVersion v2 is offered".to_owned());
            }
            if name.is_empty() || name.contains(':') || endpoint.is_empty() {
                return Err("kms needs a name, without colons, and an endpoint".to_owned());
            }
            let is_other =
                |one: &Provider| matches!(one, Provider::Kms(kms) if kms.name == name && kms.endpoint != endpoint);
            if earlier.flat_map(|rule| &rule.providers).any(is_other) {
                return Err(format!("another service is called {name:?}"));
            }
            let timeout = timeout.map_or(Some(TIMEOUT), |text| positive(&text));
            let timeout = timeout.ok_or("its timeout must be a positive time, such as 3s")?;
            Ok(Provider::Kms(Box::new(Envelopes::new(&name, &endpoint, timeout))))
        }
    }
}

fn positive(time: &str) -> Option<Duration> {
    time.parse().ok().filter(jiff::SignedDuration::is_positive).map(jiff::SignedDuration::unsigned_abs)
}

fn own(cipher: Cipher, keys: &[Key]) -> Result<Provider, String> {
    if keys.is_empty() {
        return Err("it needs a key".to_owned());
    }
    let mut read = Vec::new();
    for Key { name, secret } in keys {
        if name.is_empty() || name.contains(':') {
            return Err("a key needs a name, without colons".to_owned());
        }
        let secret =
            STANDARD.decode(secret).map_err(|error| format!("the secret of key {name:?} is not base64: {error}"))?;
        read.push(cipher::Key::new(cipher, name, secret)?);
    }
    Ok(Provider::Own(read))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn refusal(entries: &[Value]) -> String {
        rules(&json!({"kind": "EncryptionConfiguration", "resources": entries})).err().unwrap_or_default()
    }

    fn of_patterns(patterns: &[&str]) -> String {
        let entry = |pattern| json!({"resources": [pattern], "providers": [{"identity": {}}]});
        refusal(&patterns.iter().map(entry).collect::<Vec<_>>())
    }

    #[test]
    fn a_pattern_that_would_encrypt_nothing_is_refused() {
        assert_eq!(
            of_patterns(&["secrets", "events", "*.", "deployments.apps", "*.apps", "boats.sea.example", "*.*"]),
            ""
        );
        for wrong in ["Secrets", "secret", "*", "secrets.*", "deployments", "*.extensions", "Boats.sea.example"] {
            assert!(of_patterns(&[wrong]).contains("is no resource"), "{wrong}");
        }
        assert!(of_patterns(&["events.events.k8s.io"]).contains("is stored as"));
        for masked in [["*.*", "secrets"], ["*.", "secrets"], ["secrets", "secrets"], ["*.*", "*.apps"]] {
            assert!(of_patterns(&masked).contains("is masked by"), "{masked:?}");
        }
        assert!(!refusal(&[]).is_empty());
    }

    #[test]
    fn a_faulty_provider_says_where() {
        let of = |providers: Value| refusal(&[json!({"resources": ["secrets"], "providers": providers})]);
        let kms = |endpoint, timeout| json!({"kms": {"apiVersion": "v2", "name": "k", "endpoint": endpoint, "timeout": timeout}});
        let short = json!({"keys": [{"name": "a", "secret": "YWJj"}]});
        let good = json!({"name": "a", "secret": STANDARD.encode([1; 16])});
        assert_eq!(of(json!([kms("unix:///a", "1.5s"), {"identity": {}}])), "");
        for (providers, why) in [
            (json!([{"aesgcm": short}]), r#"resources[0].providers[0]: key "a" has 3 bytes: 16 or 32 are needed"#),
            (
                json!([{"identity": {}, "aesgcm": short}]),
                "resources[0].providers[0]: invalid value: map, expected map with a single key",
            ),
            (json!([{"secretbox": short}]), "has 3 bytes: 32 are needed"),
            (json!([{"aescbc": {"keys": [good, good]}}]), "two keys of aescbc"),
            (json!([{"aescbc": {"keys": [good]}}, {"aescbc": {"keys": [good]}}]), "two keys of aescbc"),
            (json!([{"aesctr": short}]), "unknown variant `aesctr`"),
            (json!([{"kms": {"name": "k", "endpoint": "unix:///a"}}]), "only apiVersion v2"),
            (json!([kms("unix:///a", "0s")]), "positive"),
            (json!([kms("unix:///a", "1s"), kms("unix:///b", "1s")]), "providers[1]: another service"),
            (json!([]), "needs resources and providers"),
        ] {
            assert!(of(providers.clone()).contains(why), "{}", of(providers));
        }
    }
}
