//! Tokens of service accounts: signed here, and checked against what is stored.
//!
//! Source: `pkg/serviceaccount/{jwt,openidmetadata}.go`.

mod keys;

use std::collections::BTreeSet;

use api::status::Status;
use apiserver_core::legacy_token;
use apiserver_core::token::{self, Making, Needed};
use apiserver_core::user::User;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Validation;
use serde_json::{Value, json};

use self::keys::{KeyError, Known, Private};
use crate::app::unix_now;
use crate::config::AccountTokens;
use crate::storage::{Storage, StorageError};
use crate::tokens::glance_at;

/// Makes and checks tokens.
pub(crate) struct Issuer {
    settings: AccountTokens,
    /// Who takes the API's own tokens.
    pub(crate) audiences: Vec<String>,
    key: Private,
    /// The first is the signing key's.
    keys: Vec<Known>,
}

impl Issuer {
    pub(crate) fn new(settings: &AccountTokens) -> Result<Self, KeyError> {
        let (key, own) = keys::signing(&settings.signing_key)?;
        let mut keys = vec![own];
        for path in &settings.other_keys {
            keys.extend(keys::checking(path)?);
        }
        // kubeadm names the signing key's public half too.
        let mut ids = BTreeSet::new();
        keys.retain(|known| ids.insert(known.id.clone()));
        let audiences = if settings.audiences.is_empty() { &settings.issuers } else { &settings.audiences };
        Ok(Self { settings: settings.clone(), audiences: audiences.clone(), key, keys })
    }

    fn url(&self) -> &str {
        self.settings.issuers.first().map_or("", String::as_str)
    }

    /// How long a token may hold.
    pub(crate) fn seconds_max(&self) -> i64 {
        self.settings.lifetime_max.and_then(|most| most.as_secs().try_into().ok()).unwrap_or(i64::MAX)
    }

    /// For a token of this id that is made at this second.
    pub(crate) fn making<'a>(&'a self, unix: i64, id: &'a str) -> Making<'a> {
        Making { issuer: self.url(), own_audiences: &self.audiences, extends: self.settings.extends_mounted, unix, id }
    }

    /// Signs what a token says. Source: RFC 7515 §7.1.
    pub(crate) fn sign(&self, claims: &Value) -> Result<String, Status> {
        let own = &self.keys[0];
        let header = json!({"alg": own.algorithm, "kid": own.id});
        let said = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature =
            self.key.sign(said.as_bytes()).map_err(|error| Status::internal(format!("signing a token: {error}")))?;
        Ok(format!("{said}.{signature}"))
    }

    /// What a token says, if it was signed here, holds now and is meant for one of `audiences`.
    fn claims(&self, token: &str, audiences: &[String]) -> Option<Value> {
        self.signed(token, |validation| {
            validation.validate_nbf = true;
            validation.set_issuer(&self.settings.issuers);
            validation.set_audience(audiences);
        })
    }

    /// Why a token that [`Issuer::check`] has refused is no good, if it was signed here.
    pub(crate) fn objection(&self, token: &str, audiences: &[String]) -> Option<String> {
        let claims = self.signed(token, |validation| {
            (validation.validate_exp, validation.validate_aud) = (false, false);
            validation.set_issuer(&self.settings.issuers);
        })?;
        Some(token::objection(&claims, if audiences.is_empty() { &self.audiences } else { audiences }, unix_now()))
    }

    /// What a token of a Secret says, if it was signed by a key that is known here.
    pub(crate) fn legacy_claims(&self, token: &str) -> Option<Value> {
        self.signed(token, |validation| {
            validation.set_required_spec_claims(&["iss"]);
            validation.set_issuer(&[legacy_token::ISSUER]);
        })
    }

    fn signed(&self, token: &str, demand: impl Fn(&mut Validation)) -> Option<Value> {
        let header = jsonwebtoken::decode_header(token).ok()?;
        // The key's id isn't looked at: older tokens have none or another, and there are few keys to try.
        self.keys.iter().filter(|known| known.algorithm == header.alg).find_map(|known| {
            let mut validation = Validation::new(known.algorithm);
            demand(&mut validation);
            jsonwebtoken::decode::<Value>(token, &known.key, &validation).ok().map(|decoded| decoded.claims)
        })
    }

    /// Whom a token proves to one of `audiences`, and which of them it is meant for.
    pub(crate) async fn check(
        &self,
        storage: &Storage,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<(User, Vec<String>)>, StorageError> {
        let Some(claims) = self.claims(token, audiences) else { return Ok(None) };
        let Some((user, needed)) = token::user(&claims) else { return Ok(None) };
        for needed in &needed {
            let found = glance_at(storage, (needed.resource, &needed.namespace, &needed.name), &Needed::FIELDS).await?;
            if !needed.is_met(found.as_ref(), unix_now()) {
                return Ok(None);
            }
        }
        let meant = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let meant: Vec<&str> = meant.iter().filter_map(Value::as_str).collect();
        Ok(Some((user, token::among(audiences, &meant))))
    }

    /// `/openid/v1/jwks`: what others check tokens with.
    pub(crate) fn key_set(&self) -> Value {
        json!({"keys": self.keys.iter().map(|known| known.shown.clone()).collect::<Vec<_>>()})
    }

    /// `/.well-known/openid-configuration`.
    pub(crate) fn discovery(&self, server: &str) -> Value {
        let mut algorithms: Vec<String> = self.keys.iter().map(|known| format!("{:?}", known.algorithm)).collect();
        algorithms.sort();
        algorithms.dedup();
        let keys = self.settings.keys_url.clone().unwrap_or_else(|| format!("https://{server}/openid/v1/jwks"));
        json!({"issuer": self.url(), "jwks_uri": keys,
            "response_types_supported": ["id_token"], "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms})
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn issuer(dir: &Path, name: &str, others: &[&str]) -> Issuer {
        let path = dir.join(name);
        if !path.exists() {
            let pair = rcgen::KeyPair::generate().expect("a key");
            std::fs::write(&path, pair.serialize_pem()).expect("written");
            std::fs::write(dir.join(format!("{name}.pub")), pair.public_key_pem()).expect("written");
        }
        let other_keys = others.iter().map(|other| dir.join(other)).collect();
        let settings = AccountTokens {
            signing_key: path,
            other_keys,
            issuers: vec!["https://api".to_owned()],
            audiences: Vec::new(),
            keys_url: None,
            lifetime_max: None,
            extends_mounted: true,
        };
        Issuer::new(&settings).expect("an issuer")
    }

    /// Rotation: what the old key signed is good as long as the old key is known.
    #[test]
    fn tokens_are_good_by_known_keys_alone() {
        let dir = tempfile::tempdir().expect("a folder");
        let old = issuer(dir.path(), "old", &[]);
        let claims = json!({"iss": "https://api", "aud": ["https://api"], "exp": unix_now() + 100, "nbf": unix_now()});
        let token = old.sign(&claims).expect("signed");
        let own = ["https://api".to_owned()];
        assert_eq!(old.claims(&token, &own), Some(claims.clone()));
        assert_eq!(old.claims(&token, &["vault".to_owned()]), None);
        assert_eq!(issuer(dir.path(), "new", &[]).claims(&token, &own), None);
        for other in ["old.pub", "old"] {
            let new = issuer(dir.path(), "new", &[other, "new.pub"]);
            assert_eq!(new.claims(&token, &own), Some(claims.clone()));
            assert_eq!(new.key_set()["keys"].as_array().map(Vec::len), Some(2));
        }
        let mut over = claims;
        over["exp"] = (unix_now() - 100).into();
        assert_eq!(old.claims(&old.sign(&over).expect("signed"), &own), None);
        assert_eq!(old.claims("a.b.c", &own), None);
    }
}
