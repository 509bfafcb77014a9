//! Tokens that kube-controller-manager puts into Secrets: they have no end and no audience, and hold as long as their Secret does.
//!
//! Source: `pkg/serviceaccount/legacy.go`; KEP-2799 (tracking and cleaning up).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::meta;
use crate::user::{User, service_account_name};

/// Whom they name as their issuer, whoever signs them.
pub const ISSUER: &str = "kubernetes/serviceaccount";
/// The config map of `kube-system` that tells since when their use is noted; without it none is cleaned up.
pub const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
/// The Secret's label that has the day of the last use.
pub const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
/// The label of one that wasn't used for a year.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
const GENERATED: &str = "Use tokens from the TokenRequest API or manually created secret-based tokens instead of auto-generated secret-based tokens.";

/// What such a token says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claims<'a> {
    /// Of the account and the Secret.
    pub namespace: &'a str,
    /// The account's name.
    pub account: &'a str,
    /// The name of the Secret that holds the token.
    pub secret: &'a str,
    uid: &'a str,
}

impl<'a> Claims<'a> {
    /// What is looked at of its Secret.
    pub const SECRET_FIELDS: [&'static str; 3] = ["/data/token", "/metadata/deletionTimestamp", "/metadata/labels"];

    /// Reads those of a token whose signature was checked; `None` if one is missing.
    pub fn read(claims: &'a Value) -> Option<Self> {
        let text = |name: &str| {
            claims[format!("kubernetes.io/serviceaccount/{name}")].as_str().filter(|text| !text.is_empty())
        };
        let (namespace, account) = (text("namespace")?, text("service-account.name")?);
        let read = Self { namespace, account, secret: text("secret.name")?, uid: text("service-account.uid")? };
        (claims["sub"] == service_account_name(namespace, account)).then_some(read)
    }

    /// Whether the objects that it names still stand for the token.
    pub fn hold(&self, token: &str, secret: &Value, account: &Value) -> bool {
        // Who asks has shown the signed token already: how long comparing takes tells him nothing.
        meta::text(secret, "/data/token") == STANDARD.encode(token)
            && meta::uid(account) == self.uid
            && !meta::is_deleting(secret)
            && !meta::is_deleting(account)
    }

    /// Whom it proves, unless its Secret was marked as long unused. One that its account lists was generated, and will be cleaned up.
    pub fn user(&self, secret: &Value, account: &Value) -> Option<User> {
        let is_valid = secret["metadata"]["labels"][INVALID_SINCE].as_str().is_none_or(str::is_empty);
        let warning =
            meta::items(account, "/secrets").iter().any(|one| one["name"] == self.secret).then_some(GENERATED);
        is_valid.then(|| User { warning, ..User::of_service_account(self.namespace, self.account, self.uid) })
    }
}

/// What the token of an account says that is made for a Secret of this name. `id` tells it from those that the Secret held before:
/// signatures of RSA leave nothing to chance.
pub fn claims(account: &Value, secret: &str, id: &str) -> Value {
    let (namespace, name) = (meta::namespace(account), meta::name(account));
    json!({"iss": ISSUER, "sub": service_account_name(namespace, name), "jti": id,
        "kubernetes.io/serviceaccount/namespace": namespace,
        "kubernetes.io/serviceaccount/secret.name": secret,
        "kubernetes.io/serviceaccount/service-account.name": name,
        "kubernetes.io/serviceaccount/service-account.uid": meta::uid(account)})
}

/// The day of a time in seconds since the epoch, as these labels have it: `2026-01-31`.
pub fn day(unix: i64) -> String {
    api::time::format_seconds(unix).unwrap_or_default().chars().take_while(|c| *c != 'T').collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_holds_while_its_secret_has_it_and_its_account_is_the_same() {
        let mut said = json!({"sub": "system:serviceaccount:a:robot"});
        for (name, text) in
            [("namespace", "a"), ("secret.name", "s"), ("service-account.name", "robot"), ("service-account.uid", "u")]
        {
            assert_eq!(Claims::read(&said), None);
            said[format!("kubernetes.io/serviceaccount/{name}")] = text.into();
        }
        let claims = Claims::read(&said).expect("all are there");
        let (secret, account) = (json!({"data": {"token": STANDARD.encode("t")}}), json!({"metadata": {"uid": "u"}}));
        assert!(claims.hold("t", &secret, &account));
        assert!(!claims.hold("earlier", &secret, &account));
        assert!(!claims.hold("t", &secret, &json!({"metadata": {"uid": "another"}})));
        let going =
            json!({"metadata": {"uid": "u", "deletionTimestamp": "2026-01-01T00:00:00Z"}, "data": secret["data"]});
        assert!(!claims.hold("t", &going, &account) && !claims.hold("t", &secret, &going));
        let user = claims.user(&secret, &account).expect("valid");
        assert_eq!((user.name.as_str(), user.warning), ("system:serviceaccount:a:robot", None));
        assert_eq!(claims.user(&secret, &json!({"secrets": [{"name": "s"}]})).expect("valid").warning, Some(GENERATED));
        assert_eq!(claims.user(&json!({"metadata": {"labels": {INVALID_SINCE: day(0)}}}), &account), None);
    }
}
