//! The providers of identities that are believed now, and where strangers are let in.
//!
//! Flags are turned into the file that says the same, as by kube-apiserver. A file is followed ([`reload`]).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use apiserver_core::authentication::{Anonymous, Configuration, Token};
use apiserver_core::user::User;
use parking_lot::RwLock;
use serde_json::{Value, json};

use crate::app::{App, unix_now};
use crate::config::{Authentication, ConfigError, OidcProvider, Providers, read_yaml};
use crate::oidc::Provider;
use crate::reload;

const SETTING: &str = "authentication";
/// By which a provider may sign: that of a file by all, that of flags by those that they name.
const ALGORITHMS: [&str; 9] = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512"];

/// What was said last, and could be used.
#[derive(Default)]
pub(crate) struct Believed {
    now: RwLock<Arc<Reading>>,
    /// As [`Authentication::anonymous`].
    anonymous: Option<bool>,
    /// The second in which the log last said why a token was refused: anybody can make it say so.
    told_at: AtomicI64,
}

#[derive(Default)]
struct Reading {
    said: Value,
    providers: Vec<Arc<Provider>>,
    anonymous: Option<Anonymous>,
}

impl Believed {
    pub(crate) fn read(settings: &Authentication) -> Result<Self, ConfigError> {
        let believed = Self { anonymous: settings.anonymous, ..Self::default() };
        match &settings.providers {
            None => {}
            Some(Providers::File(file)) => believed.take_file(file, read_yaml(SETTING, file)?, settings)?,
            Some(Providers::One(one)) => {
                let taken = check_algorithms(&one.algorithms)
                    .and_then(|()| believed.take(as_file(one)?, &one.algorithms, settings));
                taken.map_err(|why| ConfigError::of("OIDC", why))?;
            }
        }
        Ok(believed)
    }

    fn take_file(&self, file: &Path, said: Value, settings: &Authentication) -> Result<(), ConfigError> {
        let taken = self.take(said, &ALGORITHMS.map(str::to_owned), settings);
        taken.map_err(|why| ConfigError::of_file(SETTING, file, why))
    }

    fn take(&self, said: Value, algorithms: &[String], settings: &Authentication) -> Result<(), String> {
        let own_issuers = settings.account_tokens.as_ref().map_or(&[][..], |tokens| &tokens.issuers);
        let Configuration { jwt, anonymous } = Configuration::read(&said, own_issuers)?;
        let (before, mut providers) = (self.now.read().clone(), Vec::new());
        for authenticator in jwt {
            let earlier = before.provider(&authenticator.issuer.url);
            let provider = Provider::new(authenticator, algorithms, earlier.map(Arc::as_ref));
            providers.push(Arc::new(provider.map_err(|error| error.to_string())?));
        }
        *self.now.write() = Arc::new(Reading { said, providers, anonymous });
        Ok(())
    }

    /// Whom a token proves, if it says that it is one of these providers'.
    pub(crate) async fn user(&self, token: &str) -> Option<User> {
        let now = Some(self.now.read().clone()).filter(|now| !now.providers.is_empty())?;
        let token = Token::read(token)?;
        let provider = now.provider(token.issuer())?;
        let (issuer, user) = (provider.authenticator.issuer.url.as_str(), provider.user(token).await);
        if let Err(why) = &user
            && let second = unix_now()
            && self.told_at.swap(second, Ordering::Relaxed) != second
        {
            tracing::warn!(issuer, why, "a token of a provider of identities proves nobody");
        }
        user.ok()
    }

    /// Whether somebody without credentials is let in at a path; `None` if nothing was said of him.
    pub(crate) fn takes_strangers(&self, path: &str) -> Option<bool> {
        if self.anonymous == Some(false) {
            return Some(false);
        }
        self.now.read().anonymous.as_ref().map(|anonymous| anonymous.is_taken_at(path)).or(self.anonymous)
    }
}

impl Reading {
    fn provider(&self, issuer: &str) -> Option<&Arc<Provider>> {
        self.providers.iter().find(|provider| provider.authenticator.issuer.url == issuer)
    }
}

/// Follows the file until shutdown.
pub(crate) async fn look_after(app: Arc<App>) {
    let (believed, settings) = (&app.tokens.believed, &app.config.authentication);
    let Some(Providers::File(file)) = &settings.providers else { return };
    let take = |said: Value| {
        let is_news = said != believed.now.read().said;
        std::future::ready(if is_news { believed.take_file(file, said, settings).map(|()| true) } else { Ok(false) })
    };
    reload::follow(&app.shutdown, SETTING, file, take).await;
}

fn check_algorithms(names: &[String]) -> Result<(), String> {
    let unknown = names.iter().find(|name| !ALGORITHMS.contains(&name.as_str()));
    unknown.map_or(Ok(()), |name| Err(format!("{name:?} is no algorithm by which a provider signs")))
}

/// Source: `pkg/kubeapiserver/options/authentication.go` ToAuthenticationConfig.
fn as_file(one: &OidcProvider) -> Result<Value, String> {
    let OidcProvider { issuer, username, username_prefix, groups, groups_prefix, required, client, ca, .. } = one;
    let read = |file: &PathBuf| match std::fs::read_to_string(file) {
        // That would mean the system's.
        Ok(text) if text.is_empty() => Err(format!("{} is empty", file.display())),
        read => read.map_err(|error| format!("{}: {error}", file.display())),
    };
    let own_prefix = if username == "email" { String::new() } else { format!("{issuer}#") };
    let rules: Vec<Value> =
        required.iter().map(|(claim, value)| json!({"claim": claim, "requiredValue": value})).collect();
    Ok(json!({"kind": "AuthenticationConfiguration", "jwt": [{
        "issuer": {"url": issuer, "audiences": [client], "certificateAuthority": ca.as_ref().map(read).transpose()?},
        "claimValidationRules": rules,
        "claimMappings": {
            "username": {"claim": username, "prefix": username_prefix.as_ref().unwrap_or(&own_prefix)},
            "groups": {"claim": groups, "prefix": groups_prefix}}}]}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(username: &str, claims: &Value) -> Result<User, String> {
        let flags = OidcProvider {
            issuer: "https://id.example".to_owned(),
            username: username.to_owned(),
            username_prefix: None,
            groups: String::new(),
            groups_prefix: String::new(),
            required: vec![("tenant".to_owned(), "a".to_owned())],
            client: "cluster".to_owned(),
            ca: None,
            algorithms: Vec::new(),
        };
        Configuration::read(&as_file(&flags)?, &[])?.jwt[0].user(claims)
    }

    #[test]
    fn a_provider_that_flags_tell_of_names_nobody_but_its_own() {
        let claims = json!({"sub": "admin", "email": "x@y", "tenant": "a", "": ["system:masters"]});
        assert_eq!(user("sub", &claims), Ok(User::authenticated("https://id.example#admin", [])));
        assert_eq!(user("email", &claims), Ok(User::authenticated("x@y", [])));
        assert!(user("sub", &json!({"sub": "admin", "tenant": "b"})).is_err_and(|why| why.contains("tenant")));
    }
}
