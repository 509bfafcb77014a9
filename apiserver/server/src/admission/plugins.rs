//! What plugins were told for the whole cluster.

use std::path::Path;
use std::time::Instant;

use apiserver_core::admission::Plugin;
use apiserver_core::admission::configuration::{self, Settings};
use apiserver_core::admission::event_rate::EventRates;
use apiserver_core::admission::image_policy::ImagePolicy;
use apiserver_core::admission::node_selector::NodeSelectors;
use apiserver_core::admission::pod_security::PodSecurity;
use apiserver_core::admission::tolerations::Restriction;
use parking_lot::Mutex;

use crate::config::{Config, ConfigError, read_yaml};
use crate::remote::{ANSWER_MAX, Question, Remote};
use crate::webhooks::Credentials;

const SETTING: &str = "admission";

pub(crate) struct Plugins {
    pub(super) pod_security: PodSecurity,
    pub(crate) mutating: Credentials,
    pub(crate) validating: Credentials,
    /// Whether any is on that usually isn't.
    pub(super) has_optional: bool,
    /// With the moment from which their time is counted; `None` if the plugin is off, as of the next.
    pub(super) event_rates: Option<(Mutex<EventRates>, Instant)>,
    pub(super) image_policy: Option<(ImagePolicy, Remote)>,
    pub(super) node_selectors: NodeSelectors,
    pub(super) tolerations: Restriction,
}

impl Plugins {
    /// Reads the `AdmissionConfiguration`, if there is one. Paths in it begin at its own folder.
    pub(crate) async fn read(config: &Config) -> Result<Self, ConfigError> {
        let told = config.admission.as_deref().map(settings).transpose()?.unwrap_or_default();
        for plugin in told.told.iter().filter(|plugin| !config.plugins.contains(plugin)) {
            tracing::warn!("the admission plugin {plugin:?} is off: its settings count for nothing");
        }
        let beside = |path: &Path| config.admission.as_deref().map_or(path.into(), |file| file.with_file_name(path));
        let [mutating, validating] = [told.mutating, told.validating].map(|path| {
            let Some(path) = path.map(|path| beside(path.as_ref())) else { return Ok(Credentials::default()) };
            Credentials::read(&path).map_err(|why| ConfigError::of_file(SETTING, &path, why))
        });
        let image_policy = match needed(config, Plugin::ImagePolicyWebhook, told.image_policy)? {
            None => None,
            Some(policy) => {
                let (api_version, lasts) = ("imagepolicy.k8s.io/v1alpha1".to_owned(), policy.remembered());
                let question =
                    Question { api_version, kind: "ImageReview", verdict: "allowed", lasts, timeout: ANSWER_MAX };
                let remote = Remote::new("ImagePolicyWebhook", &beside(&policy.kube_config_file), question).await?;
                Some((policy, remote))
            }
        };
        let event_rates = needed(config, Plugin::EventRateLimit, told.event_rates)?;
        Ok(Self {
            pod_security: told.pod_security,
            mutating: mutating?,
            validating: validating?,
            has_optional: !config.plugins.is_subset(&Plugin::usual()),
            event_rates: event_rates.map(|rates| (Mutex::new(rates), Instant::now())),
            image_policy,
            node_selectors: told.node_selectors,
            tolerations: told.tolerations,
        })
    }
}

fn settings(file: &Path) -> Result<Settings, ConfigError> {
    let further = |path: &str| read_yaml("path", &file.with_file_name(path)).map_err(|error| error.to_string());
    configuration::settings(&read_yaml(SETTING, file)?, further).map_err(|why| ConfigError::of_file(SETTING, file, why))
}

/// The settings of a plugin that can't work without; `None` if it is off.
fn needed<T>(config: &Config, plugin: Plugin, told: Option<T>) -> Result<Option<T>, ConfigError> {
    let lacks =
        || ConfigError::of(SETTING, format!("{plugin:?} needs its settings in --admission-control-config-file"));
    config.plugins.contains(&plugin).then(|| told.ok_or_else(lacks)).transpose()
}
