//! What is added to objects and what is refused: kube-apiserver's flags for its plugins of admission.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use apiserver_server::Plugin;
use clap::Args;

/// The flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct AdmissionArgs {
    /// Admission plugins to switch on, separated by commas. Those that Kubernetes has on are so anyway, and NodeRestriction but
    /// under the name kube-apiserver
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    enable_admission_plugins: Vec<String>,
    /// Those to switch off
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    disable_admission_plugins: Vec<String>,
    /// Their settings, such as what Pod Security demands of namespaces without labels: an `AdmissionConfiguration`
    #[arg(long, value_name = "FILE")]
    pub(super) admission_control_config_file: Option<PathBuf>,
    /// How long a pod stays on a node that isn't ready, unless it says so itself
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    default_not_ready_toleration_seconds: i64,
    /// The same of one that can't be reached
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    default_unreachable_toleration_seconds: i64,
}

impl AdmissionArgs {
    /// Those that are on; it `stands_in` if it is called kube-apiserver.
    pub(super) fn plugins(&self, stands_in: bool) -> Result<BTreeSet<Plugin>> {
        let plugins = |flag: &str, names: Vec<&String>| -> Result<BTreeSet<Plugin>> {
            let named = names.into_iter().filter(|name| !name.is_empty());
            named.map(|name| name.parse().map_err(|why| anyhow!("--{flag}-admission-plugins: {why}"))).collect()
        };
        let asked = self.enable_admission_plugins.iter().filter(|name| !Plugin::ALWAYS_ON.contains(&name.as_str()));
        let mut on = plugins("enable", asked.collect())?;
        let off = plugins("disable", self.disable_admission_plugins.iter().collect())?;
        if let Some(both) = on.intersection(&off).next() {
            bail!("the admission plugin {both:?} is both enabled and disabled");
        }
        on.extend(Plugin::usual().difference(&off).filter(|plugin| !stands_in || **plugin != Plugin::NodeRestriction));
        Ok(on)
    }

    pub(super) fn tolerated_seconds(&self) -> [i64; 2] {
        [self.default_not_ready_toleration_seconds, self.default_unreachable_toleration_seconds]
    }
}
