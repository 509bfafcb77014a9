//! Tokens of an OpenID Connect provider, checked by the keys that it shows.
//!
//! Keys are fetched when none that is known has signed a token, and not more often than [`AGAIN`] allows: anybody can bring such a
//! token. Those whose keys are known don't wait for that.
//! Source: OpenID Connect Discovery 1.0; apiserver `plugin/pkg/authenticator/token/oidc`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::authentication::{Authenticator, Issuer};
use apiserver_core::user::User;
use bytes::Bytes;
use http::{HeaderMap, Method, header};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use parking_lot::RwLock;
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::Mutex;
use transport::tls::{self, TlsError, Trust};
use url::Url;

use crate::outgoing::{self, Destination};

/// Keys are fetched again after this at the earliest, whatever keys tokens name.
const AGAIN: Duration = Duration::from_secs(10);
const ANSWER_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// For one document, redirections included; as in Go.
const REQUESTS_MAX: usize = 10;
/// How far a provider's clock may be ahead. A token's end has no such grace.
const EARLY_SECONDS_MAX: u64 = 60;

/// A provider, and how its tokens are read.
pub(crate) struct Provider {
    pub(crate) authenticator: Authenticator,
    algorithms: Vec<Algorithm>,
    tls: Arc<ClientConfig>,
    keys: RwLock<Arc<[Jwk]>>,
    /// When they were asked for last; locked meanwhile.
    asked: Arc<Mutex<Option<Instant>>>,
}

/// Claims are looked at once the signature is found good.
fn is_of_claims(fault: &ErrorKind) -> bool {
    matches!(
        fault,
        ErrorKind::ExpiredSignature
            | ErrorKind::ImmatureSignature
            | ErrorKind::InvalidAudience
            | ErrorKind::InvalidIssuer
            | ErrorKind::MissingRequiredClaim(_)
    )
}

impl Provider {
    /// It begins with the keys of the one that it replaces, if that had them from the same place: it may be away just now.
    pub(crate) fn new(
        authenticator: Authenticator,
        algorithms: &[Algorithm],
        earlier: Option<&Self>,
    ) -> Result<Self, TlsError> {
        let issuer = &authenticator.issuer;
        let tls = tls::client(Trust::of_bundle(issuer.certificate_authority.as_bytes()), None)?;
        let source = |of: &Issuer| (of.discovery(), of.certificate_authority.clone());
        let same = earlier.filter(|earlier| source(&earlier.authenticator.issuer) == source(issuer));
        let keys = same.map(|same| same.keys.read().clone()).unwrap_or_default();
        Ok(Self { authenticator, algorithms: algorithms.to_vec(), tls, keys: keys.into(), asked: Arc::default() })
    }

    /// Whom a token proves.
    ///
    /// # Errors
    /// Why it proves nobody.
    pub(crate) async fn user(self: &Arc<Self>, token: &str) -> Result<User, String> {
        let header = jsonwebtoken::decode_header(token).map_err(|error| error.to_string())?;
        if !self.algorithms.contains(&header.alg) {
            return Err(format!("it is signed by {:?}", header.alg));
        }
        if let Some(judged) = self.judge(token, &header) {
            return judged;
        }
        self.refresh().await?;
        self.judge(token, &header).unwrap_or_else(|| Err("no key of the provider's has signed it".to_owned()))
    }

    /// `None` if none of the keys that are known has signed it.
    fn judge(&self, token: &str, header: &Header) -> Option<Result<User, String>> {
        let mut validation = Validation::new(header.alg);
        validation.validate_nbf = true;
        // The leeway is for both ends; the other setting takes it back from one.
        (validation.leeway, validation.reject_tokens_expiring_in_less_than) = (EARLY_SECONDS_MAX, EARLY_SECONDS_MAX);
        validation.set_issuer(&[&self.authenticator.issuer.url]);
        validation.set_audience(&self.authenticator.issuer.audiences);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        let keys = self.keys.read().clone();
        let named = keys.iter().filter(|jwk| header.kid.is_none() || jwk.common.key_id == header.kid);
        named.filter_map(|jwk| DecodingKey::from_jwk(jwk).ok()).find_map(|key| {
            match jsonwebtoken::decode::<Value>(token, &key, &validation) {
                Ok(decoded) => Some(self.authenticator.user(&decoded.claims)),
                Err(error) => is_of_claims(error.kind()).then(|| Err(error.to_string())),
            }
        })
    }

    async fn refresh(self: &Arc<Self>) -> Result<(), String> {
        // Whoever comes meanwhile waits for the same answer.
        let (mut asked, provider) = (self.asked.clone().lock_owned().await, self.clone());
        if asked.is_some_and(|asked| asked.elapsed() < AGAIN) {
            return Ok(());
        }
        // In a task: else who hangs up would use up everybody's turn, and he needs no credentials for that.
        let fetching = tokio::spawn(async move {
            let fetched = tokio::time::timeout(ANSWER_MAX, provider.fetch()).await;
            // One that has taken long isn't followed by the next at once.
            *asked = Some(Instant::now());
            *provider.keys.write() = fetched.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))??;
            Ok(())
        });
        fetching.await.map_err(|error| error.to_string())?
    }

    /// Keys of kinds that aren't known here are left out.
    async fn fetch(&self) -> Result<Arc<[Jwk]>, String> {
        let issuer = &self.authenticator.issuer;
        let about = self.get(&issuer.discovery()).await?;
        let about: Value = api::raw::read(&about).map_err(|error| error.to_string())?;
        if about["issuer"] != issuer.url {
            return Err(format!("{} calls itself {}", issuer.url, about["issuer"]));
        }
        let keys = self.get(about["jwks_uri"].as_str().ok_or("it names no jwks_uri")?).await?;
        let keys: Value = api::raw::read(&keys).map_err(|error| format!("its keys: {error}"))?;
        let keys = keys["keys"].as_array().ok_or("its keys are no list")?;
        Ok(keys.iter().filter_map(|key| serde_json::from_value(key.clone()).ok()).collect())
    }

    /// Follows redirections, but none to where anybody on the way could put in keys of his own.
    async fn get(&self, first: &str) -> Result<Bytes, String> {
        let mut url = first.to_owned();
        for _ in 0..REQUESTS_MAX {
            let (to, path) = Destination::of_url(&url, Some(self.tls.clone()))?;
            let answer =
                outgoing::ask_whole(&to, Method::GET, &path, HeaderMap::new(), Bytes::new(), ANSWER_BYTES_MAX).await?;
            let location = answer.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            url = match (answer.status().as_u16(), location) {
                (200, _) => return Ok(answer.into_body()),
                (301..=303 | 307 | 308, Some(location)) => redirected(&url, location)
                    .ok_or_else(|| format!("{url} leads to {location}, which isn't of https"))?,
                _ => return Err(format!("{url} answered {}", answer.status())),
            };
        }
        Err(format!("{first} leads on after {REQUESTS_MAX} requests"))
    }
}

/// The URL that a `Location` names, if it is of `https`.
fn redirected(from: &str, location: &str) -> Option<String> {
    let to = Url::parse(from).ok()?.join(location).ok()?;
    (to.scheme() == "https").then(|| to.into())
}
