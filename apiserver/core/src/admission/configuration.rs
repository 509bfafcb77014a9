//! An `AdmissionConfiguration`: what plugins are told for the whole cluster.
//!
//! Source: apiserver `pkg/admission/config.go`.

use serde::Deserialize;
use serde_json::Value;

use super::Plugin;
use super::event_rate::EventRates;
use super::image_policy::ImagePolicy;
use super::node_selector::NodeSelectors;
use super::pod_security::PodSecurity;
use super::tolerations::Restriction;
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct OfWebhooks {
    kube_config_file: String,
}

/// What plugins are told.
#[derive(Debug, Default)]
pub struct Settings {
    /// Those that were told something.
    pub told: Vec<Plugin>,
    /// Its defaults and exemptions.
    pub pod_security: PodSecurity,
    /// The path of a kubeconfig, whose users are what webhooks that change objects are shown.
    pub mutating: Option<String>,
    /// The same for those that only judge them.
    pub validating: Option<String>,
    /// Of EventRateLimit.
    pub event_rates: Option<EventRates>,
    /// Of ImagePolicyWebhook.
    pub image_policy: Option<ImagePolicy>,
    /// Of PodNodeSelector.
    pub node_selectors: NodeSelectors,
    /// Of PodTolerationRestriction.
    pub tolerations: Restriction,
}

/// What a file tells plugins. `read` gives the object in a further file that it names.
///
/// # Errors
/// Where it is at fault. Settings of other plugins are refused: who wrote them would believe that they hold.
pub fn settings(file: &Value, read: impl Fn(&str) -> Result<Value, String>) -> Result<Settings, String> {
    let Configuration { plugins } = strict::read("AdmissionConfiguration", file)?;
    strict::each("plugins", &plugins, |Entry { name, path, configuration }, earlier| {
        strict::demand(earlier.iter().all(|one| one.name != *name), &format!(": {name} is named twice"))?;
        strict::demand(configuration.is_some() || !path.is_empty(), ": give a configuration or a path")
    })?;
    let mut settings = Settings::default();
    for Entry { name, path, configuration } in plugins {
        let told = configuration.map_or_else(|| read(&path), Ok)?;
        name.parse().and_then(|plugin| settings.take(plugin, &told)).map_err(|fault| format!("{name}: {fault}"))?;
    }
    Ok(settings)
}

impl Settings {
    fn take(&mut self, plugin: Plugin, told: &Value) -> Result<(), String> {
        match plugin {
            Plugin::PodSecurity => self.pod_security = PodSecurity::read(told)?,
            Plugin::MutatingAdmissionWebhook => self.mutating = Some(kubeconfig(told)?),
            Plugin::ValidatingAdmissionWebhook => self.validating = Some(kubeconfig(told)?),
            Plugin::EventRateLimit => self.event_rates = Some(EventRates::read(told)?),
            Plugin::ImagePolicyWebhook => self.image_policy = Some(ImagePolicy::read(told)?),
            Plugin::PodNodeSelector => self.node_selectors = NodeSelectors::read(told)?,
            Plugin::PodTolerationRestriction => self.tolerations = Restriction::read(told)?,
            _ => return Err("it takes no settings here".to_owned()),
        }
        self.told.push(plugin);
        Ok(())
    }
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
        let of = |name: &str, told: Value| json!([{"name": name, "configuration": told}]);
        for (plugins, fault) in [
            (json!([{"name": "ResourceQuota", "path": "a"}]), "ResourceQuota: it takes no settings"),
            (of("EventRateLimit", json!({"kind": "Configuration", "limits": []})), "limits: one at least"),
            (
                of("EventRateLimit", json!({"kind": "Configuration", "limits": [{"qps": 0}]})),
                "limits[0].qps: invalid value",
            ),
            (of("ImagePolicyWebhook", json!({"imagePolicy": {"denyTTL": 1801}})), "seconds up to 1800"),
            (of("PodNodeSelector", json!({"podNodeSelectorPluginConfig": {"a": "b"}})), r#"a: "b" is not KEY=VALUE"#),
            (
                of("PodTolerationRestriction", json!({"kind": "Configuration", "defaults": []})),
                "unknown field `defaults`",
            ),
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
