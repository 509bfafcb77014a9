//! Tokens in Secrets, as kube-controller-manager makes them (`apiserver_core::legacy_token`): they are looked up, and their use is noted.

use std::sync::Arc;

use api::resources;
use apiserver_core::legacy_token::{self, Claims, LAST_USED};
use apiserver_core::user::User;
use serde_json::Value;

use crate::app::{App, unix_now};
use crate::router::Target;
use crate::{read, write};

/// Whom a token proves to the API itself, if it is one of these.
pub(crate) async fn user(app: &Arc<App>, token: &str) -> Option<User> {
    let claims = app.tokens.issuer.as_ref()?.legacy_claims(token)?;
    let claims = Claims::read(&claims)?;
    let named = |resource, name| Some(Target::of(resources::find("", "v1", resource)?, claims.namespace, name));
    let (place, account) = (named("secrets", claims.secret)?, named("serviceaccounts", claims.account)?);
    let (secret, account) = (found(app, &place).await?, found(app, &account).await?);
    if !claims.hold(token, &secret, &account) {
        return None;
    }
    // Of one that is refused as long unused too: that tells the administrator who still needs it.
    let today = legacy_token::day(unix_now());
    if secret["metadata"]["labels"][LAST_USED] != today {
        let noted = |old: &Value| {
            let mut new = old.clone();
            new["metadata"]["labels"][LAST_USED] = today.as_str().into();
            Ok(new)
        };
        if let Err(status) = write::modify(app, &place, noted).await {
            tracing::warn!(%status, claims.namespace, claims.secret, "the use of a token wasn't noted in its Secret");
        }
    }
    claims.user(&secret, &account)
}

async fn found(app: &App, target: &Target) -> Option<Value> {
    read::decode(target.resource, &app.storage.get(&target.key()).await.ok()??).ok()
}
