//! Tokens in Secrets, as kube-controller-manager makes them (`apiserver_core::legacy_token`): they are looked up, and their use is noted.

use std::sync::Arc;

use api::resources;
use apiserver_core::legacy_token::{self, Claims, LAST_USED};
use apiserver_core::token::Needed;
use apiserver_core::user::User;
use serde_json::Value;

use crate::app::{App, unix_now};
use crate::router::Target;
use crate::storage::StorageError;
use crate::tokens::{glance_at, look_up};
use crate::write;

/// Whom a token proves to the API itself, if it is one of these.
pub(crate) async fn user(app: &Arc<App>, token: &str) -> Result<Option<User>, StorageError> {
    let claims = app.tokens.issuer.as_ref().and_then(|issuer| issuer.legacy_claims(token));
    let Some(claims) = claims.as_ref().and_then(Claims::read) else { return Ok(None) };
    let of_secret = glance_at(&app.storage, ("secrets", claims.namespace, claims.secret), &Claims::SECRET_FIELDS);
    let Some(secret) = of_secret.await? else { return Ok(None) };
    let of_account = glance_at(&app.storage, ("serviceaccounts", claims.namespace, claims.account), &Needed::FIELDS);
    if !of_account.await?.is_some_and(|account| claims.hold(token, &secret, &account)) {
        return Ok(None);
    }
    // All of it only for a token that holds, and so is remembered.
    let account = look_up(&app.storage, "serviceaccounts", claims.namespace, claims.account).await?;
    let Some(account) = account else { return Ok(None) };
    // Of one that is refused as long unused too: that tells the administrator who still needs it.
    let today = legacy_token::day(unix_now());
    if secret["metadata"]["labels"][LAST_USED] != today
        && let Some(secrets) = resources::find("", "v1", "secrets")
    {
        let place = Target::of(secrets, claims.namespace, claims.secret);
        let noted = |old: &Value| {
            let mut new = old.clone();
            new["metadata"]["labels"][LAST_USED] = today.as_str().into();
            Ok(new)
        };
        if let Err(status) = write::modify(app, &place, noted).await {
            tracing::warn!(%status, claims.namespace, claims.secret, "the use of a token wasn't noted in its Secret");
        }
    }
    Ok(claims.user(&secret, &account))
}
