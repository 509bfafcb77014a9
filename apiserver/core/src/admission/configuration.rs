//! An `AdmissionConfiguration`: what plugins are told for the whole cluster.
//!
//! Source: apiserver `pkg/admission/config.go`.

use serde::Deserialize;
use serde_json::Value;

use super::pod_security::PodSecurity;
use crate::strict;

/// The plugins that take settings.
const TOLD: [&str; 3] = ["PodSecurity", "MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"];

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

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OfWebhooks {
    kube_config_file: String,
}

/// What plugins are told.
#[derive(Debug, Default, PartialEq)]
pub struct Settings {
    /// Its defaults and exemptions.
    pub pod_security: PodSecurity,
    /// The path of a kubeconfig, whose users are what webhooks that change objects are shown.
    pub mutating: Option<String>,
    /// The same for those that only judge them.
    pub validating: Option<String>,
}

/// What a file tells plugins. `read` gives the object in a further file that it names.
///
/// # Errors
/// Where it is at fault. Settings of other plugins are refused: who wrote them would believe that they hold.
pub fn settings(file: &Value, read: impl Fn(&str) -> Result<Value, String>) -> Result<Settings, String> {
    let Configuration { plugins } = strict::read("AdmissionConfiguration", file)?;
    strict::each("plugins", &plugins, |Entry { name, path, configuration }, earlier| {
        strict::demand(TOLD.contains(&&**name), &format!(": {name:?} takes no settings here, only {TOLD:?} do"))?;
        strict::demand(earlier.iter().all(|one| one.name != *name), &format!(": {name} is named twice"))?;
        strict::demand(configuration.is_some() || !path.is_empty(), ": give a configuration or a path")
    })?;
    let mut settings = Settings::default();
    for Entry { name, path, configuration } in plugins {
        let (told, at) = (configuration.map_or_else(|| read(&path), Ok)?, |fault| format!("{name}: {fault}"));
        match &*name {
            "PodSecurity" => settings.pod_security = PodSecurity::read(&told).map_err(at)?,
            "MutatingAdmissionWebhook" => settings.mutating = Some(kubeconfig(&told).map_err(at)?),
            _ => settings.validating = Some(kubeconfig(&told).map_err(at)?),
        }
    }
    Ok(settings)
}

fn kubeconfig(told: &Value) -> Result<String, String> {
    strict::read("WebhookAdmissionConfiguration", told).map(|OfWebhooks { kube_config_file }| kube_config_file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(plugins: Value) -> Result<PodSecurity, String> {
        let other = |path: &str| Ok(json!({"kind": "PodSecurityConfiguration", "defaults": {"enforce": path}}));
        settings(&json!({"kind": "AdmissionConfiguration", "plugins": plugins}), other).map(|all| all.pod_security)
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
            (json!([{"name": "MutatingAdmissionWebhook", "path": "a"}]), "it is no WebhookAdmissionConfiguration"),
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
