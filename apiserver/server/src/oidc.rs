//! Tokens of an OpenID Connect provider, checked by the keys that it shows.
//!
//! Keys are fetched when a token names one that isn't known, and not more often than that allows.
//! Source: OpenID Connect Discovery 1.0; apiserver `plugin/pkg/authenticator/token/oidc`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::oidc::Claims;
use apiserver_core::user::User;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::config::{ConfigError, OidcProvider};
use crate::outgoing::{self, Destination};
use crate::tls::{self, Trust};

/// Keys are fetched again after this at the earliest, whatever keys tokens name.
const AGAIN: Duration = Duration::from_secs(10);
const ANSWER_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// What the provider showed, and when it was asked last.
#[derive(Default)]
struct Keys {
    set: Option<Arc<JwkSet>>,
    asked: Option<Instant>,
}

/// A provider, and how its tokens are read.
pub(crate) struct Provider {
    claims: Claims,
    client: String,
    algorithms: Vec<Algorithm>,
    tls: Arc<ClientConfig>,
    keys: Mutex<Keys>,
}

impl Provider {
    pub(crate) fn new(settings: &OidcProvider) -> Result<Self, ConfigError> {
        let refuse = |why: String| ConfigError::of("OIDC", why);
        if !settings.claims.issuer.starts_with("https://") {
            return Err(refuse(format!("the issuer {:?} is no https URL", settings.claims.issuer)));
        }
        let named = |name: &String| {
            let algorithm = name.parse::<Algorithm>().ok().filter(|_| !name.starts_with("HS"));
            algorithm.ok_or_else(|| refuse(format!("{name:?} is no algorithm by which a provider signs")))
        };
        let algorithms = settings.algorithms.iter().map(named).collect::<Result<_, _>>()?;
        let tls = tls::client(Trust::of_file(settings.ca.as_deref()).map_err(|error| refuse(error.to_string()))?, None);
        Ok(Self {
            claims: settings.claims.clone(),
            client: settings.client.clone(),
            algorithms,
            tls: tls.map_err(|error| refuse(error.to_string()))?,
            keys: Mutex::default(),
        })
    }

    /// Whether a token says that it is this provider's: others are somebody else's business.
    pub(crate) fn made(&self, token: &str) -> bool {
        jsonwebtoken::dangerous::insecure_decode::<Value>(token)
            .is_ok_and(|decoded| decoded.claims["iss"] == self.claims.issuer.as_str())
    }

    /// Whom a token proves.
    ///
    /// # Errors
    /// Why it proves nobody.
    pub(crate) async fn user(&self, token: &str) -> Result<User, String> {
        let header = jsonwebtoken::decode_header(token).map_err(|error| error.to_string())?;
        if !self.algorithms.contains(&header.alg) {
            return Err(format!("it is signed by {:?}", header.alg));
        }
        let keys = self.keys(header.kid.as_deref()).await?;
        let mut validation = Validation::new(header.alg);
        validation.validate_nbf = true;
        validation.set_issuer(&[&self.claims.issuer]);
        validation.set_audience(&[&self.client]);
        let mut why = "the provider has no such key".to_owned();
        for jwk in keys.keys.iter().filter(|jwk| header.kid.is_none() || jwk.common.key_id == header.kid) {
            let decoded =
                DecodingKey::from_jwk(jwk).and_then(|key| jsonwebtoken::decode::<Value>(token, &key, &validation));
            match decoded {
                Ok(decoded) => return self.claims.user(&decoded.claims),
                Err(error) => why = error.to_string(),
            }
        }
        Err(why)
    }

    /// The provider's keys, the one of this id among them if it has it.
    async fn keys(&self, id: Option<&str>) -> Result<Arc<JwkSet>, String> {
        // Whoever comes meanwhile waits for the same answer.
        let mut keys = self.keys.lock().await;
        let has = |set: &&Arc<JwkSet>| id.is_none_or(|id| set.find(id).is_some());
        if let Some(set) = keys.set.as_ref().filter(has) {
            return Ok(set.clone());
        }
        if keys.asked.is_some_and(|asked| asked.elapsed() < AGAIN) {
            return keys.set.clone().ok_or_else(|| "the provider's keys couldn't be fetched".to_owned());
        }
        keys.asked = Some(Instant::now());
        let fetched = tokio::time::timeout(ANSWER_MAX, self.fetch()).await;
        let set = Arc::new(fetched.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))??);
        keys.set = Some(set.clone());
        Ok(set)
    }

    async fn fetch(&self) -> Result<JwkSet, String> {
        let issuer = self.claims.issuer.trim_end_matches('/');
        let about = self.get(&format!("{issuer}/.well-known/openid-configuration")).await?;
        let about: Value = serde_json::from_slice(&about).map_err(|error| error.to_string())?;
        if about["issuer"] != self.claims.issuer.as_str() {
            return Err(format!("{issuer} calls itself {}", about["issuer"]));
        }
        let keys = self.get(about["jwks_uri"].as_str().ok_or("it names no jwks_uri")?).await?;
        serde_json::from_slice(&keys).map_err(|error| format!("its keys: {error}"))
    }

    async fn get(&self, url: &str) -> Result<Bytes, String> {
        let (to, path) = Destination::of_url(url, Some(self.tls.clone()))?;
        match outgoing::ask(&to, Method::GET, &path, HeaderMap::new(), Bytes::new(), ANSWER_BYTES_MAX).await? {
            (StatusCode::OK, body) => Ok(body),
            (code, _) => Err(format!("{url} answered {code}")),
        }
    }
}
