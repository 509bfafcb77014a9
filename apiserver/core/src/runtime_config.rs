//! Which alpha and beta versions of Kubernetes' own groups are served.
//!
//! The flag is kube-apiserver's, but all is on unless it says otherwise, and what is stable can't be switched off: the server and
//! the controllers rely on it. Source: `MergeAPIResourceConfigs`.

use std::collections::BTreeMap;
use std::str::FromStr;

use api::gvk::api_version;
use api::resources::{self, GroupVersion};

/// The keys that stand for many versions.
const ALL: &str = "api/all";
const BY_RANK: [&str; 3] = ["api/alpha", "api/beta", "api/ga"];

/// What `--runtime-config` says, such as `api/alpha=false,scheduling.k8s.io/v1alpha2=true`. The more exact key wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuntimeConfig {
    off: Vec<GroupVersion>,
}

impl RuntimeConfig {
    /// Whether a version was switched off. Those of other groups than Kubernetes' own never are.
    pub fn is_off(&self, group: &str, version: &str) -> bool {
        self.off.iter().any(|off| (off.group, off.version) == (group, version))
    }
}

/// The keys that say something of a version, the most exact first.
fn keys_of(own: &GroupVersion) -> [String; 3] {
    let exact = api_version(if own.group.is_empty() { "api" } else { own.group }, own.version);
    [exact, BY_RANK[usize::from(resources::version_rank(own.version).0)].to_owned(), ALL.to_owned()]
}

fn setting(text: &str) -> Result<(&str, bool), String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let key = key.trim();
    if !resources::group_versions().iter().flat_map(keys_of).any(|known| known == key) {
        return Err(format!("{key} is no GROUP/VERSION of Kubernetes 1.36, nor {ALL}, {}", BY_RANK.join(", ")));
    }
    match value.trim() {
        "" | "true" => Ok((key, true)),
        "false" => Ok((key, false)),
        other => Err(format!("{key} must be true or false, not {other:?}")),
    }
}

impl FromStr for RuntimeConfig {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let settings = text.split(',').filter(|text| !text.is_empty()).map(setting);
        let said = settings.collect::<Result<BTreeMap<_, _>, _>>()?;
        let is_off = |own: &GroupVersion| keys_of(own).iter().find_map(|key| said.get(key.as_str())) == Some(&false);
        let off: Vec<_> = resources::group_versions().iter().copied().filter(is_off).collect();
        match off.iter().map(keys_of).find(|[_, rank, _]| rank == "api/ga") {
            Some([stable, ..]) => {
                Err(format!("{stable} is stable, and can't be switched off; add {stable}=true or api/ga=true"))
            }
            None => Ok(Self { off }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_exact_key_wins_wherever_it_stands() {
        let on = |text: &str| {
            let config: RuntimeConfig = text.parse().expect("valid");
            ["v1alpha3", "v1beta1", "v1beta2", "v1"].map(|version| !config.is_off("resource.k8s.io", version))
        };
        assert_eq!(on(""), [true; 4]);
        assert_eq!(on("api/alpha=false"), [false, true, true, true]);
        assert_eq!(on("resource.k8s.io/v1beta2,api/ga=true,api/all=false"), [false, false, true, true]);
        assert_eq!(on("api/all=true,resource.k8s.io/v1beta1=false"), [true, false, true, true]);
    }

    #[test]
    fn what_cannot_be_done_is_refused_by_name() {
        for (text, told) in [
            ("api/all=false", "api/v1 is stable"),
            ("batch/v1=false", "batch/v1 is stable"),
            ("batch/v2alpha1", "batch/v2alpha1 is no GROUP/VERSION"),
            ("resource.k8s.io/v1beta1/deviceclasses=false", "deviceclasses is no GROUP/VERSION"),
            ("api/beta=no", "api/beta must be true or false"),
        ] {
            let refusal = text.parse::<RuntimeConfig>().expect_err(text);
            assert!(refusal.contains(told), "{refusal}");
        }
    }
}
