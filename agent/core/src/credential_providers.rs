//! Programs of the node that have credentials for registries, as clouds supply them: whom to ask, what to say, what an answer is good for.
//!
//! Invariants
//!   V1  What was answered to a service account's token is remembered for that account alone.
//! Source: kubelet `pkg/credentialprovider/plugin`; KEP-2133, KEP-4412.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{EnvVar, ServiceAccount};
use serde::Deserialize;
use serde_json::json;

use crate::registry::{Credential, DockerAuth, full_name, is_for, registry, select};

/// How long a token holds that a provider is shown.
pub const TOKEN_LASTS: SignedDuration = SignedDuration::from_hours(1);
/// All three say the same.
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
const GROUP: &str = "credentialprovider.kubelet.k8s.io/";

/// One of the `providers` of a `CredentialProviderConfig`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Provider {
    /// Its program's.
    pub name: String,
    /// What that is run with.
    #[serde(default)]
    pub args: Vec<String>,
    /// Its variables beside the agent's.
    #[serde(default)]
    pub env: Vec<EnvVar>,
    /// If it is shown who a pod is.
    pub token_attributes: Option<TokenAttributes>,
    match_images: Vec<String>,
    default_cache_duration: String,
    api_version: String,
}

/// What a provider is shown of a pod's service account.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenAttributes {
    /// Whom the token is for.
    pub service_account_token_audience: String,
    /// Whether a pod that has no account gets nothing.
    pub require_service_account: bool,
    cache_type: CacheType,
    #[serde(default)]
    required_service_account_annotation_keys: Vec<String>,
    #[serde(default)]
    optional_service_account_annotation_keys: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum CacheType {
    Token,
    ServiceAccount,
}

/// For whom a provider is asked; the default is the node itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Asker {
    /// The UID of a service account.
    pub account: Option<String>,
    /// The UID of the pod, if the answer is good for its token alone.
    pod: Option<String>,
    annotations: BTreeMap<String, String>,
}

/// For which images an answer may be used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
pub enum Scope {
    /// The one that was asked about, in all its versions.
    Image,
    /// Those of its registry.
    Registry,
    /// All.
    Global,
}

/// A `CredentialProviderResponse`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Answer {
    /// What it is good for.
    pub cache_key_type: Scope,
    api_version: String,
    cache_duration: Option<String>,
    auth: Option<BTreeMap<String, DockerAuth>>,
}

/// An image's name in full, without its tag or digest.
fn repository(image: &str) -> String {
    let full = full_name(image.split('@').next().unwrap_or_default());
    let untagged = full.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    untagged.map_or(full.as_str(), |(name, _)| name).to_owned()
}

fn duration(text: &str) -> Result<SignedDuration, String> {
    let read = if text == "0" { Some(SignedDuration::ZERO) } else { text.parse().ok() };
    read.filter(|it| !it.is_negative()).ok_or_else(|| format!("{text:?} is no duration such as 12h"))
}

impl Provider {
    /// Checks its settings.
    ///
    /// # Errors
    /// The first that can't work.
    pub fn validate(&self) -> Result<(), String> {
        if self.name.contains('/') {
            return Err("its name is a path, not a program's name".to_owned());
        }
        if self.match_images.is_empty() {
            return Err("matchImages is empty".to_owned());
        }
        if !self.api_version.strip_prefix(GROUP).is_some_and(|version| VERSIONS.contains(&version)) {
            return Err(format!("apiVersion {:?} isn't {GROUP}v1", self.api_version));
        }
        duration(&self.default_cache_duration).map(drop)
    }

    /// Whether it is asked about an image.
    pub fn covers(&self, image: &str) -> bool {
        self.match_images.iter().any(|written| is_for(written, image))
    }

    /// What its program reads.
    pub fn request(&self, image: &str, asker: &Asker, token: Option<&str>) -> String {
        let mut request =
            json!({"apiVersion": self.api_version, "kind": "CredentialProviderRequest", "image": repository(image)});
        if let Some(token) = token {
            (request["serviceAccountToken"], request["serviceAccountAnnotations"]) =
                (token.into(), json!(asker.annotations));
        }
        request.to_string()
    }

    /// What its program has printed when it was shown a token, or none; and how long that holds.
    ///
    /// # Errors
    /// What is wrong with it, without repeating any: there may be a password in it.
    pub fn answer(&self, printed: &str, token: Option<&str>) -> Result<(Answer, SignedDuration), String> {
        let answer: Answer = serde_json::from_str(printed)
            .map_err(|error| format!("its answer is no CredentialProviderResponse (line {})", error.line()))?;
        if answer.api_version != self.api_version {
            return Err(format!("its answer isn't of the version {}", self.api_version));
        }
        let lasts = duration(answer.cache_duration.as_deref().unwrap_or(&self.default_cache_duration))?;
        match self.token_attributes.as_ref().zip(token) {
            // A fifth of its time is left for the pull.
            Some((wanted, _)) if wanted.cache_type == CacheType::Token => Ok((answer, lasts.min(TOKEN_LASTS / 5 * 4))),
            Some((_, token)) if printed.contains(token) => {
                Err("it answers with one pod's token: its cacheType must be Token".to_owned())
            }
            _ => Ok((answer, lasts)),
        }
    }
}

impl TokenAttributes {
    /// Who the pod of a UID is to the provider (V1); `None` if its account lacks an annotation that is required.
    pub fn asker(&self, pod: &str, account: ServiceAccount) -> Option<Asker> {
        let (required, optional) =
            (&self.required_service_account_annotation_keys, &self.optional_service_account_annotation_keys);
        let mut annotations = account.metadata.annotations.unwrap_or_default();
        annotations.retain(|key, _| required.contains(key) || optional.contains(key));
        required.iter().all(|key| annotations.contains_key(key)).then(|| Asker {
            account: Some(account.metadata.uid.unwrap_or_default()),
            pod: (self.cache_type == CacheType::Token).then(|| pod.to_owned()),
            annotations,
        })
    }
}

impl Scope {
    /// The narrowest first.
    pub const ALL: [Self; 3] = [Self::Image, Self::Registry, Self::Global];

    /// What all images have in common that share an answer with this one.
    pub fn key(self, image: &str) -> String {
        match self {
            Self::Image => repository(image),
            Self::Registry => registry(image).to_owned(),
            Self::Global => String::new(),
        }
    }
}

impl Answer {
    /// What it has for an image.
    pub fn credentials(&self, image: &str) -> Vec<Credential> {
        self.auth.as_ref().map(|auths| select(auths, image)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    const V1: &str = "credentialprovider.kubelet.k8s.io/v1";

    fn provider(cache_type: &str) -> Provider {
        let token = json!({"serviceAccountTokenAudience": "a", "requireServiceAccount": true, "cacheType": cache_type,
            "requiredServiceAccountAnnotationKeys": ["role"]});
        let provider = json!({"name": "p", "matchImages": ["*.example.com:5000"], "defaultCacheDuration": "12h0m0s",
            "apiVersion": V1, "tokenAttributes": token});
        from_value(provider).expect("a provider")
    }

    #[test]
    fn a_provider_is_asked_about_repositories_and_says_how_long_its_answer_holds() {
        let (provider, image) = (provider("Token"), "eu.example.com:5000/app:1@sha256:0");
        assert!(provider.validate().is_ok() && provider.covers(image) && !provider.covers("eu.example.com/app"));
        assert_eq!(Scope::ALL.map(|it| it.key(image)), ["eu.example.com:5000/app", "eu.example.com:5000", ""]);
        let hours = |mut answer: serde_json::Value| {
            answer["cacheKeyType"] = "Global".into();
            provider.answer(&answer.to_string(), None).map(|(_, lasts)| lasts.as_hours())
        };
        assert_eq!(hours(json!({"apiVersion": V1, "auth": null})), Ok(12));
        assert_eq!(hours(json!({"apiVersion": V1, "cacheDuration": "0s"})), Ok(0));
        assert!(hours(json!({"apiVersion": "v0"})).is_err());
        assert!(hours(json!({"apiVersion": V1, "auth": "hush"})).is_err_and(|why| !why.contains("hush")));
    }

    #[test]
    fn a_token_is_no_password_for_other_pods_or_beyond_its_time() {
        let answer =
            json!({"apiVersion": V1, "cacheKeyType": "Global", "auth": {"h": {"username": "u", "password": "jwt"}}});
        let minutes = |kind| provider(kind).answer(&answer.to_string(), Some("jwt")).ok().map(|(_, it)| it.as_mins());
        assert_eq!(["Token", "ServiceAccount"].map(minutes), [Some(48), None]);
    }

    /// V1.
    #[test]
    fn pods_share_answers_only_by_their_account() {
        let asker = |cache_type: &str, pod: &str, uid: &str, key: &str| {
            let account = json!({"metadata": {"uid": uid, "annotations": {key: "reader", "private": pod}}});
            provider(cache_type).token_attributes?.asker(pod, from_value(account).expect("an account"))
        };
        assert_eq!(asker("ServiceAccount", "a", "ours", "role"), asker("ServiceAccount", "b", "ours", "role"));
        assert_ne!(asker("ServiceAccount", "a", "ours", "role"), asker("ServiceAccount", "a", "theirs", "role"));
        assert_ne!(asker("Token", "a", "ours", "role"), asker("Token", "b", "ours", "role"));
        assert_eq!(asker("Token", "a", "ours", "other"), None);
    }
}
