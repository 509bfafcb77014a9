//! An `AdmissionConfiguration`: what plugins are told for the whole cluster.
//!
//! Source: apiserver `pkg/admission/config.go`.

use serde::Deserialize;
use serde_json::Value;

use super::pod_security::PodSecurity;
use crate::strict;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Configuration {
    #[serde(default)]
    plugins: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    #[serde(default)]
    path: String,
    configuration: Option<Value>,
}

/// What a file tells PodSecurity. `read` gives the object in a further file that it names.
///
/// # Errors
/// Where it is at fault. Settings of other plugins are refused: who wrote them would believe that they hold.
pub fn pod_security(file: &Value, read: impl Fn(&str) -> Result<Value, String>) -> Result<PodSecurity, String> {
    let Configuration { plugins } = strict::read("AdmissionConfiguration", file)?;
    strict::each("plugins", &plugins, |Entry { name, .. }, earlier| {
        strict::demand(name == "PodSecurity", &format!(": {name:?} takes no settings here, only PodSecurity does"))?;
        strict::demand(earlier.is_empty(), ": PodSecurity is named twice")
    })?;
    let told = match plugins.into_iter().next() {
        None => return Ok(PodSecurity::default()),
        Some(Entry { configuration: Some(told), .. }) => told,
        Some(Entry { path, .. }) if path.is_empty() => return Err("plugins[0]: give a configuration or a path".into()),
        Some(Entry { path, .. }) => read(&path)?,
    };
    PodSecurity::read(&told).map_err(|fault| format!("PodSecurity: {fault}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(plugins: Value) -> Result<PodSecurity, String> {
        let other = |path: &str| Ok(json!({"kind": "PodSecurityConfiguration", "defaults": {"enforce": path}}));
        pod_security(&json!({"kind": "AdmissionConfiguration", "plugins": plugins}), other)
    }

    fn told(mut configuration: Value) -> Value {
        configuration["kind"] = "PodSecurityConfiguration".into();
        json!([{"name": "PodSecurity", "configuration": configuration}])
    }

    #[test]
    fn settings_may_lie_in_a_file_of_their_own() {
        let within = read(told(json!({"defaults": {"enforce": "baseline"}, "exemptions": {"usernames": null}})));
        assert_ne!(within, Ok(PodSecurity::default()));
        assert_eq!(read(json!([{"name": "PodSecurity", "path": "baseline"}])), within);
    }

    #[test]
    fn what_would_not_hold_is_refused() {
        let twice = json!({"name": "PodSecurity", "path": "baseline"});
        for (plugins, fault) in [
            (json!([{"name": "EventRateLimit", "path": "a"}]), r#"plugins[0]: "EventRateLimit" takes no settings"#),
            (json!([twice, twice]), "plugins[1]: PodSecurity is named twice"),
            (json!([{"name": "PodSecurity"}]), "give a configuration or a path"),
            (json!([{"name": "PodSecurity", "configuration": {}}]), "it is no PodSecurityConfiguration"),
            (told(json!({"default": {}})), "unknown field `default`"),
            (told(json!({"defaults": {"enforced": "baseline"}})), "defaults.enforced: is none of"),
            (told(json!({"defaults": {"warn": "Baseline"}})), "defaults.warn: must be one of"),
            (told(json!({"defaults": {"audit-version": "1.30"}})), r#"defaults.audit-version: must be "latest""#),
            (told(json!({"exemptions": {"namespaces": ["kube-*"]}})), "exemptions.namespaces[0]: a lowercase RFC 1123"),
            (told(json!({"exemptions": {"runtimeClasses": [""]}})), "exemptions.runtimeClasses[0]: a lowercase"),
        ] {
            let refusal = read(plugins).expect_err(fault);
            assert!(refusal.contains(fault), "{refusal}");
        }
    }
}
