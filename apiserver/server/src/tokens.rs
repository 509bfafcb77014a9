//! Bearer tokens: who takes them, one after the other, and for how long what was found is believed.
//!
//! A token that can't be looked up isn't thereby a bad one: that is the store's error, upon which clients try again.
//!
//! Source: apiserver `pkg/authentication/{request/bearertoken,token/union,token/cache}`.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::resources;
use apiserver_core::sparse::Fields;
use apiserver_core::user::User;
use apiserver_core::{bootstrap_token, storage_form};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::app::{App, unix_now};
use crate::authn::StaticTokens;
use crate::issuer::Issuer;
use crate::providers::Believed;
use crate::remote::Remote;
use crate::storage::{Storage, StorageError};
use crate::{legacy_tokens, read};

/// How long a token counts as good without another look.
const TRUSTED: Duration = Duration::from_secs(10);
/// Tokens of which that is remembered.
const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("more than nothing");

/// All that takes tokens here.
pub(crate) struct Tokens {
    pub(crate) fixed: StaticTokens,
    /// `None`: there are no tokens of service accounts.
    pub(crate) issuer: Option<Issuer>,
    /// Whether nodes that begin have tokens.
    pub(crate) takes_bootstrap: bool,
    pub(crate) believed: Believed,
    pub(crate) remote: Option<Remote>,
    /// By their digests: who asks for a token can make it a hundred kilobytes long.
    trusted: Mutex<LruCache<[u8; 32], (User, Instant)>>,
}

impl Tokens {
    pub(crate) fn new(
        fixed: StaticTokens,
        issuer: Option<Issuer>,
        takes_bootstrap: bool,
        believed: Believed,
        remote: Option<Remote>,
    ) -> Self {
        Self { fixed, issuer, takes_bootstrap, believed, remote, trusted: Mutex::new(LruCache::new(REMEMBERED_MAX)) }
    }

    /// Who takes the API's own tokens.
    pub(crate) fn own_audiences(&self) -> &[String] {
        self.issuer.as_ref().map_or(&[], |issuer| &issuer.audiences)
    }

    /// Whom a token proves to the API itself.
    pub(crate) async fn user(&self, app: &Arc<App>, token: &str) -> Result<Option<User>, StorageError> {
        if let Some(user) = self.fixed.user(token) {
            return Ok(Some(user));
        }
        let digest: [u8; 32] = Sha256::digest(token).into();
        if let Some((user, until)) = self.trusted.lock().get(&digest)
            && Instant::now() < *until
        {
            return Ok(Some(user.clone()));
        }
        let Some((user, _)) = self.check(app, token, &[]).await? else { return Ok(None) };
        self.trusted.lock().put(digest, (user.clone(), Instant::now() + TRUSTED));
        Ok(Some(user))
    }

    /// Whom a token proves to one of `audiences`, and which of them it is meant for. No audiences: the API itself.
    pub(crate) async fn check(
        &self,
        app: &Arc<App>,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<(User, Vec<String>)>, StorageError> {
        if hides_documents(token) {
            return Ok(None);
        }
        let wanted = if audiences.is_empty() { self.own_audiences() } else { audiences };
        if let Some(issuer) = &self.issuer
            && let Some(found) = issuer.check(&app.storage, token, wanted).await?
        {
            return Ok(Some(found));
        }
        let meant: Vec<String> = self.own_audiences().iter().filter(|one| wanted.contains(one)).cloned().collect();
        if (audiences.is_empty() || !meant.is_empty())
            && let Some(user) = self.own(app, token).await?
        {
            return Ok(Some((user, meant)));
        }
        let Some(remote) = &self.remote else { return Ok(None) };
        Ok(remote.user(token, wanted, self.own_audiences()).await)
    }

    /// What a review says of a token that proves nobody.
    pub(crate) fn refusal(&self, token: &str, audiences: &[String]) -> String {
        let issuer = self.issuer.as_ref().filter(|_| !hides_documents(token));
        match issuer.and_then(|issuer| issuer.objection(token, audiences)) {
            Some(why) => format!("[invalid bearer token, {why}]"),
            None => "invalid bearer token".to_owned(),
        }
    }

    /// Users of tokens that speak of no audiences of ours.
    async fn own(&self, app: &Arc<App>, token: &str) -> Result<Option<User>, StorageError> {
        if let Some(user) = self.fixed.user(token) {
            return Ok(Some(user));
        }
        if self.takes_bootstrap
            && let Some((id, secret)) = bootstrap_token::parse(token)
        {
            return bootstrapping(&app.storage, id, secret).await;
        }
        if let Some(user) = Box::pin(legacy_tokens::user(app, token)).await? {
            return Ok(Some(user));
        }
        Ok(self.believed.user(token).await)
    }
}

/// Whether a JWT's header or claims are JSON that mustn't be [read](api::raw::read). They would be, before any signature is checked.
pub(crate) fn hides_documents(token: &str) -> bool {
    let mut parts = token.split('.').take(2).filter_map(|part| URL_SAFE_NO_PAD.decode(part).ok());
    parts.any(|part| api::raw::has_reserved_key(&part))
}

async fn bootstrapping(storage: &Storage, id: &str, secret: &str) -> Result<Option<User>, StorageError> {
    let kept = look_up(storage, "secrets", bootstrap_token::NAMESPACE, &bootstrap_token::secret_name(id)).await?;
    let Some(kept) = kept else { return Ok(None) };
    let user = bootstrap_token::user(id, secret, &kept, unix_now());
    Ok(user.inspect_err(|why| tracing::debug!(id, why, "a bootstrap token proves nobody")).ok())
}

/// Some fields of an object of the core group. A token is checked before anybody's turns are known, and names an object that its
/// bearer may have made as large as he likes.
pub(crate) async fn glance_at(
    storage: &Storage,
    (resource, namespace, name): (&str, &str, &str),
    paths: &[&'static str],
) -> Result<Option<Value>, StorageError> {
    let Some(resource) = resources::find("", "v1", resource) else { return Ok(None) };
    let key = storage_form::key(resource, namespace, name);
    let Some(found) = storage.get(&key).await? else { return Ok(None) };
    let seen = Fields::at(paths).decode(&found.value);
    seen.map(Some).ok_or_else(|| StorageError::Other(format!("what is stored at {key} is no object")))
}

/// An object of the core group.
pub(crate) async fn look_up(
    storage: &Storage,
    resource: &str,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, StorageError> {
    let Some(resource) = resources::find("", "v1", resource) else { return Ok(None) };
    let found = storage.get(&storage_form::key(resource, namespace, name)).await?;
    let found = found.map(|found| read::decode(resource, &found)).transpose();
    found.map_err(|status| StorageError::Other(status.to_string()))
}
