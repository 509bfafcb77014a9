//! Tokens of an OpenID Connect provider, checked by the keys that it shows.
//!
//! Keys are fetched when none that is known has signed a token, and not more often than [`AGAIN`] allows: anybody can bring such a
//! token. Those whose keys are known don't wait for that.
//! Source: OpenID Connect Discovery 1.0; apiserver `plugin/pkg/authenticator/token/oidc`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::authentication::{Authenticator, Header, Issuer, Source, Token};
use apiserver_core::user::User;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use p521::ecdsa::signature::Verifier as _;
use parking_lot::RwLock;
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use transport::tls::{self, TlsError, Trust};
use url::Url;

use crate::app::unix_now;
use crate::http::BoxError;
use crate::outgoing::{self, Destination, REQUESTS_MAX};

/// Keys are fetched again after this at the earliest, whatever keys tokens name.
const AGAIN: Duration = Duration::from_secs(10);
const ANSWER_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Of a token with groups that lie elsewhere: some 5,000 that are named by UUIDs.
const CLAIMS_BYTES_MAX: usize = 256 << 10;
/// Such tokens that are fetched at once.
const SOURCES_MAX: usize = 32;

/// A provider, and how its tokens are read.
pub(crate) struct Provider {
    pub(crate) authenticator: Authenticator,
    algorithms: Vec<String>,
    tls: Arc<ClientConfig>,
    keys: RwLock<Arc<[Jwk]>>,
    /// When they were asked for last; locked meanwhile.
    asked: Arc<Mutex<Option<Instant>>>,
    sources: Semaphore,
}

/// Whether one of these keys has signed a token, by the algorithm that it names.
fn is_signed(token: &Token<'_>, keys: &[Jwk]) -> bool {
    let Header { alg, kid, .. } = &token.header;
    let is_by = |jwk: &Jwk| match alg.as_str() {
        "ES512" => check_es512(token, jwk).is_ok(),
        other => check_by_library(token, jwk, other).unwrap_or(false),
    };
    keys.iter().filter(|jwk| kid.is_none() || jwk.common.key_id == *kid).any(is_by)
}

/// It fails for a key of another family than the algorithm's.
fn check_by_library(token: &Token<'_>, jwk: &Jwk, algorithm: &str) -> jsonwebtoken::errors::Result<bool> {
    let key = DecodingKey::from_jwk(jwk)?;
    jsonwebtoken::crypto::verify(token.signature, token.signed.as_bytes(), &key, algorithm.parse()?)
}

/// Source: RFC 7518 §3.4, §6.2.1.
fn check_es512(token: &Token<'_>, jwk: &Jwk) -> Result<(), BoxError> {
    let AlgorithmParameters::EllipticCurve(key) = &jwk.algorithm else { return Err("it is of no curve".into()) };
    let uncompressed = [vec![4], URL_SAFE_NO_PAD.decode(&key.x)?, URL_SAFE_NO_PAD.decode(&key.y)?].concat();
    let signature = p521::ecdsa::Signature::from_slice(&URL_SAFE_NO_PAD.decode(token.signature)?)?;
    Ok(p521::ecdsa::VerifyingKey::from_sec1_bytes(&uncompressed)?.verify(token.signed.as_bytes(), &signature)?)
}

impl Provider {
    /// It begins with the keys of the one that it replaces, if that had them from the same place: it may be away just now.
    pub(crate) fn new(
        authenticator: Authenticator,
        algorithms: &[String],
        earlier: Option<&Self>,
    ) -> Result<Self, TlsError> {
        let issuer = &authenticator.issuer;
        let tls = tls::client(Trust::of_bundle(issuer.certificate_authority.as_bytes()), None)?;
        let source = |of: &Issuer| (of.discovery(), of.certificate_authority.clone());
        let same = earlier.filter(|earlier| source(&earlier.authenticator.issuer) == source(issuer));
        let keys = same.map(|same| same.keys.read().clone()).unwrap_or_default();
        Ok(Self {
            authenticator,
            algorithms: algorithms.to_vec(),
            tls,
            keys: keys.into(),
            asked: Arc::default(),
            sources: Semaphore::new(SOURCES_MAX),
        })
    }

    /// Whom a token proves.
    ///
    /// # Errors
    /// Why it proves nobody.
    pub(crate) async fn user(self: &Arc<Self>, token: Token<'_>) -> Result<User, String> {
        let mut claims = self.claims(token).await?;
        if let Some((claim, source)) = self.authenticator.groups_elsewhere(&claims)? {
            let fetched = tokio::time::timeout(ANSWER_MAX, Box::pin(self.claims_at(&source))).await;
            let fetched = fetched.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_MAX:?}")));
            let mut fetched = fetched.map_err(|why| format!("the source of its claim {claim:?}: {why}"))?;
            let groups = fetched.get_mut(claim).ok_or_else(|| format!("the source of its claim {claim:?} lacks it"))?;
            claims[claim] = groups.take();
        }
        self.authenticator.user(&claims)
    }

    fn check_algorithm(&self, token: &Token<'_>) -> Result<(), String> {
        let named = &token.header.alg;
        if self.algorithms.contains(named) { Ok(()) } else { Err(format!("it is signed by {named:.16}")) }
    }

    /// What a token of this provider's says.
    async fn claims(self: &Arc<Self>, token: Token<'_>) -> Result<Value, String> {
        self.check_algorithm(&token)?;
        let keys = || self.keys.read().clone();
        if !is_signed(&token, &keys()) {
            self.refresh().await?;
            if !is_signed(&token, &keys()) {
                return Err("no key of the provider's has signed it".to_owned());
            }
        }
        token.claims(&self.authenticator.issuer, unix_now())
    }

    /// What the token says that a source answers with. The provider has named him, and he may name any issuer.
    async fn claims_at(self: &Arc<Self>, source: &Source) -> Result<Value, String> {
        let _turn = self.sources.acquire().await;
        if !source.endpoint.starts_with("https://") {
            return Err("it isn't of https".to_owned());
        }
        let token = self.get(&source.endpoint, &source.access_token, CLAIMS_BYTES_MAX).await?;
        let token = str::from_utf8(token.trim_ascii()).ok().and_then(Token::read).ok_or("it gave no token")?;
        let own = &self.authenticator.issuer;
        if token.issuer() == own.url {
            return self.claims(token).await;
        }
        let issuer = own.another(token.issuer())?;
        self.check_algorithm(&token)?;
        if !is_signed(&token, &self.fetch(&issuer).await?) {
            return Err(format!("no key of {} has signed its token", issuer.url));
        }
        token.claims(&issuer, unix_now())
    }

    async fn refresh(self: &Arc<Self>) -> Result<(), String> {
        // Whoever comes meanwhile waits for the same answer.
        let (mut asked, provider) = (self.asked.clone().lock_owned().await, self.clone());
        if asked.is_some_and(|asked| asked.elapsed() < AGAIN) {
            return Ok(());
        }
        // In a task: else who hangs up would use up everybody's turn, and he needs no credentials for that.
        let fetching = tokio::spawn(async move {
            let fetched = tokio::time::timeout(ANSWER_MAX, provider.fetch(&provider.authenticator.issuer)).await;
            // One that has taken long isn't followed by the next at once.
            *asked = Some(Instant::now());
            *provider.keys.write() = fetched.map_err(|_| format!("no answer within {ANSWER_MAX:?}"))??;
            Ok(())
        });
        fetching.await.map_err(|error| error.to_string())?
    }

    /// Keys of kinds that aren't known here are left out.
    async fn fetch(&self, issuer: &Issuer) -> Result<Arc<[Jwk]>, String> {
        let about = self.get(&issuer.discovery(), "", ANSWER_BYTES_MAX).await?;
        let about: Value = api::raw::read(&about).map_err(|error| error.to_string())?;
        if about["issuer"] != issuer.url {
            return Err(format!("{} calls itself {}", issuer.url, about["issuer"]));
        }
        let keys = self.get(about["jwks_uri"].as_str().ok_or("it names no jwks_uri")?, "", ANSWER_BYTES_MAX).await?;
        let keys: Value = api::raw::read(&keys).map_err(|error| format!("its keys: {error}"))?;
        let keys = keys["keys"].as_array().ok_or("its keys are no list")?;
        Ok(keys.iter().filter_map(|key| serde_json::from_value(key.clone()).ok()).collect())
    }

    /// Follows redirections, but none to where anybody on the way could put in keys of his own. Only the first host is shown
    /// the token, if there is one.
    async fn get(&self, first: &str, token: &str, most: usize) -> Result<Bytes, String> {
        let shown = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| "a token must be one line of text")?;
        let (mut url, (meant, _)) = (first.to_owned(), Destination::of_url(first, None)?);
        for _ in 0..REQUESTS_MAX {
            let (to, path) = Destination::of_url(&url, Some(self.tls.clone()))?;
            let is_shown = !token.is_empty() && to.address == meant.address;
            let headers = HeaderMap::from_iter(is_shown.then(|| (header::AUTHORIZATION, shown.clone())));
            let answer = outgoing::ask_whole(&to, Method::GET, &path, headers, Bytes::new(), most).await?;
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
