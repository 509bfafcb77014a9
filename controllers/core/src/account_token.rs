//! Tokens that last: a Secret that names a service account is given a token of it, and goes with it.
//!
//! The token holds as long as the Secret has it, so taking it out revokes it, and another is put in. No key is needed here: the API signs.
//! Source: `pkg/controller/serviceaccount/tokens_controller.go`.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use serde_json::{Value, json};

use crate::write::{Propagation, Target, Write};

/// Their Secrets' type.
pub const TYPE: &str = "kubernetes.io/service-account-token";
const NAME: &str = "kubernetes.io/service-account.name";
const UID: &str = "kubernetes.io/service-account.uid";
/// The most that a TokenRequest may ask for: 136 years.
const SECONDS: i64 = 1 << 32;

/// What the controller sees of such a Secret.
#[derive(Debug, Clone, Copy)]
pub struct Observed<'a> {
    /// The Secret itself.
    pub secret: &'a Secret,
    /// What the API has now under the name of [`account`].
    pub account: Option<&'a ServiceAccount>,
    /// The cluster's CA certificate, PEM.
    pub root_ca: &'a str,
}

fn annotation<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(key).map(String::as_str).filter(|text| !text.is_empty())
}

/// The name of the account that a Secret is for.
pub fn account(secret: &Secret) -> Option<&str> {
    annotation(secret, NAME)
}

impl Observed<'_> {
    /// The account's uid, unless it is gone or another of its name.
    fn uid(&self) -> Option<&str> {
        let uid = self.account?.metadata.uid.as_deref()?;
        annotation(self.secret, UID).is_none_or(|meant| meant == uid).then_some(uid)
    }

    fn data(&self, key: &str) -> &[u8] {
        self.secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[], |bytes| &bytes.0)
    }
}

/// The TokenRequest that is to be made before [`reconcile`], if the Secret lacks a token.
pub fn request(seen: &Observed<'_>) -> Option<Value> {
    seen.uid().filter(|_| seen.data("token").is_empty())?;
    let metadata = &seen.secret.metadata;
    let bound = json!({"apiVersion": "v1", "kind": "Secret", "name": metadata.name, "uid": metadata.uid});
    Some(json!({"spec": {"audiences": [], "expirationSeconds": SECONDS, "boundObjectRef": bound}}))
}

/// Decides what to write; `token` is what came of [`request`].
pub fn reconcile(seen: &Observed<'_>, token: Option<&str>) -> Option<Write> {
    let (metadata, target) = (&seen.secret.metadata, Target::of::<Secret>(&seen.secret.metadata));
    let Some(uid) = seen.uid() else {
        return Some(Write::Delete(target, metadata.uid.clone().unwrap_or_default(), Propagation::Background));
    };
    let wanted = [("ca.crt", seen.root_ca), ("namespace", &target.namespace)].into_iter();
    let lacking =
        wanted.chain(token.map(|token| ("token", token))).filter(|(key, text)| seen.data(key) != text.as_bytes());
    let data: serde_json::Map<_, _> =
        lacking.map(|(key, text)| (key.to_owned(), json!(ByteString(text.into())))).collect();
    let metadata = json!({"resourceVersion": metadata.resource_version, "annotations": {UID: uid}});
    (!data.is_empty()).then(|| Write::Patch(target, json!({"metadata": metadata, "data": data})))
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn a_secret_is_filled_once_and_goes_with_its_account() {
        let look = |secret: &Value, uid: Option<&str>| {
            let account = uid.map(|uid| from_value(json!({"metadata": {"uid": uid}})).expect("an account"));
            let secret = from_value(secret.clone()).expect("a Secret");
            let seen = Observed { secret: &secret, account: account.as_ref(), root_ca: "ca" };
            reconcile(&seen, request(&seen).map(|_| "t"))
        };
        let mut secret = json!({"metadata": {"name": "s", "namespace": "a", "annotations": {NAME: "robot"}}});
        let Some(Write::Patch(_, patch)) = look(&secret, Some("1")) else { panic!("it is filled") };
        assert_eq!(patch["data"], json!({"ca.crt": "Y2E=", "namespace": "YQ==", "token": "dA=="}));
        api::merge::merge_patch(&mut secret, &patch);
        assert_eq!(look(&secret, Some("1")), None);
        for other in [None, Some("2")] {
            assert!(matches!(look(&secret, other), Some(Write::Delete(..))), "{other:?}");
        }
    }
}
