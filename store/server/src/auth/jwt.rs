//! Signed tokens: who they are for, by which revision, until when.
//!
//! Members keep nothing of them. A change of users or roles makes them old for keys.
//! Source: etcd `server/auth/jwt.go`, `options.go`.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::rand::SystemRandom;
use ring::signature::{self, RsaEncoding, RsaKeyPair};
use serde::{Deserialize, Serialize};
use store_core::errors::RequestError;

use crate::config::{ConfigError, JwtSettings};

#[derive(Serialize)]
struct Claims<'a> {
    username: &'a str,
    revision: u64,
    exp: u64,
}

/// What counts of a token. Its end is checked by the library.
#[derive(Deserialize)]
struct Claimed {
    username: String,
    /// Numbers of JSON may come with a fraction.
    revision: f64,
}

/// Makes and checks tokens.
pub(super) struct Jwt {
    algorithm: Algorithm,
    ttl_seconds: u64,
    /// `None` if tokens are made elsewhere.
    private: Option<Private>,
    public: DecodingKey,
    validation: Validation,
}

/// A key that signs.
enum Private {
    /// By ring. How long jsonwebtoken's own RSA takes depends on the key (RUSTSEC-2023-0071), and any user can measure it.
    Rsa(Box<RsaKeyPair>, &'static dyn RsaEncoding),
    Other(EncodingKey, Algorithm),
}

impl Private {
    fn new(key: EncodingKey, algorithm: Algorithm) -> Self {
        let padding: &dyn RsaEncoding = match algorithm {
            Algorithm::RS256 => &signature::RSA_PKCS1_SHA256,
            Algorithm::RS384 => &signature::RSA_PKCS1_SHA384,
            Algorithm::RS512 => &signature::RSA_PKCS1_SHA512,
            Algorithm::PS256 => &signature::RSA_PSS_SHA256,
            Algorithm::PS384 => &signature::RSA_PSS_SHA384,
            Algorithm::PS512 => &signature::RSA_PSS_SHA512,
            _ => return Self::Other(key, algorithm),
        };
        match RsaKeyPair::from_der(key.as_bytes()) {
            Ok(pair) => Self::Rsa(Box::new(pair), padding),
            // etcd takes such a key, so a cluster that moves in may have one.
            Err(why) => {
                tracing::warn!(%why, "tokens aren't signed in constant time: take a key of 2,048, 3,072 or 4,096 bits");
                Self::Other(key, algorithm)
            }
        }
    }

    /// The signature, as it stands in a token.
    fn sign(&self, said: &[u8]) -> Option<String> {
        match self {
            Self::Rsa(pair, padding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*padding, &SystemRandom::new(), said, &mut signature).ok()?;
                Some(URL_SAFE_NO_PAD.encode(signature))
            }
            Self::Other(key, algorithm) => jsonwebtoken::crypto::sign(said, key, *algorithm).ok(),
        }
    }
}

/// A header or claims, as they stand in a token. Source: RFC 7515 §7.1.
fn part(value: &impl Serialize) -> Option<String> {
    serde_json::to_vec(value).ok().map(|json| URL_SAFE_NO_PAD.encode(json))
}

fn wrong(what: &str, why: impl std::fmt::Display) -> ConfigError {
    ConfigError::of(format!("--auth-token: {what}: {why}"))
}

fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|error| wrong(&path.display().to_string(), error))
}

impl Jwt {
    pub(super) fn new(settings: &JwtSettings) -> Result<Self, ConfigError> {
        let algorithm = settings.sign_method.parse().map_err(|error| wrong(&settings.sign_method, error))?;
        let private = settings.private_key.as_deref().map(read).transpose()?;
        let public = settings.public_key.as_deref().map(read).transpose()?;
        let (private, public) = keys(algorithm, private.as_deref(), public.as_deref())?;
        let private = private.map(|key| Private::new(key, algorithm));
        let mut validation = Validation::new(algorithm);
        validation.leeway = 0;
        validation.validate_nbf = true;
        // As in etcd: a token without an end has none, and nobody says for whom else it may be.
        validation.required_spec_claims.clear();
        validation.validate_aud = false;
        let jwt = Self { algorithm, ttl_seconds: settings.ttl.as_secs(), private, public, validation };
        jwt.check_pair()?;
        Ok(jwt)
    }

    /// Two keys that don't belong together would make tokens that nobody takes.
    fn check_pair(&self) -> Result<(), ConfigError> {
        if self.private.is_none() {
            return Ok(());
        }
        let probe = self.make("probe", 1).map_err(|error| wrong("priv-key", error))?;
        let own = jsonwebtoken::decode::<Claimed>(&probe, &self.public, &{
            let mut validation = self.validation.clone();
            validation.validate_exp = false;
            validation
        });
        own.map(|_| ()).map_err(|_| wrong("pub-key", "public and private keys don't match"))
    }

    pub(super) fn make(&self, name: &str, revision: u64) -> Result<String, RequestError> {
        let key = self.private.as_ref().ok_or(RequestError::VerifyOnly)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let claims = Claims { username: name, revision, exp: now.saturating_add(self.ttl_seconds) };
        let signed = || {
            let said = [part(&Header::new(self.algorithm))?, part(&claims)?].join(".");
            Some(format!("{said}.{}", key.sign(said.as_bytes())?))
        };
        // The key was tried at the start.
        signed().ok_or(RequestError::VerifyOnly)
    }

    /// Name and revision; `None` unless the signature is right, by the configured method alone, and
    /// its time hasn't passed.
    pub(super) fn check(&self, token: &str) -> Option<(String, u64)> {
        // The header is read before the signature is checked, and a hundred kilobytes of one can overflow the stack: serde_json reads
        // the text under a key of its own as another document, with a new bound on depth. Ours have a few dozen bytes.
        token.find('.').filter(|header_bytes| *header_bytes <= 512)?;
        let claimed = jsonwebtoken::decode::<Claimed>(token, &self.public, &self.validation).ok()?.claims;
        // A revision is never negative; what is no number of ours becomes 0, by which nobody is known.
        Some((claimed.username, claimed.revision as u64))
    }
}

/// The keys for an algorithm from the files' contents.
fn keys(
    algorithm: Algorithm,
    private: Option<&[u8]>,
    public: Option<&[u8]>,
) -> Result<(Option<EncodingKey>, DecodingKey), ConfigError> {
    type Keys = jsonwebtoken::errors::Result<(Option<EncodingKey>, DecodingKey)>;
    if let Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 = algorithm {
        let secret =
            private.filter(|secret| !secret.is_empty()).ok_or_else(|| wrong("priv-key", "missing key data"))?;
        return Ok((Some(EncodingKey::from_secret(secret)), DecodingKey::from_secret(secret)));
    }
    let public = public.ok_or_else(|| wrong("pub-key", "missing key data"))?;
    if private.is_some_and(|pem| String::from_utf8_lossy(pem).contains("BEGIN EC PRIVATE KEY")) {
        return Err(wrong("priv-key", "it must be in the form PKCS #8; `openssl pkcs8 -topk8 -nocrypt` converts it"));
    }
    let pair: Keys = match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => private
            .map(EncodingKey::from_ec_pem)
            .transpose()
            .and_then(|private| Ok((private, DecodingKey::from_ec_pem(public)?))),
        Algorithm::EdDSA => private
            .map(EncodingKey::from_ed_pem)
            .transpose()
            .and_then(|private| Ok((private, DecodingKey::from_ed_pem(public)?))),
        _ => private
            .map(EncodingKey::from_rsa_pem)
            .transpose()
            .and_then(|private| Ok((private, DecodingKey::from_rsa_pem(public)?))),
    };
    pair.map_err(|error| wrong(&format!("{algorithm:?}"), error))
}

#[cfg(test)]
mod tests;
