//! Objects that a pod names.
//!
//! Of a volume's Secret, ConfigMap or claim the API takes any text for a name, and the client puts it into a URL as it is:
//! `?watch=true` would wait for a day, with one of the node's permits, and `data?x` be the claim `data`.

use std::fmt::Debug;

use kube::Api;
use serde::de::DeserializeOwned;

/// The object of a name, if there is one.
pub(crate) async fn find<K: Clone + DeserializeOwned + Debug>(api: &Api<K>, name: &str) -> kube::Result<Option<K>> {
    if is_name(name) { api.get_opt(name).await } else { Ok(None) }
}

/// All of them are called as in DNS; a bundle of trust has colons too.
fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric) && text.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_means_more_in_a_url_is_nobodys_name() {
        assert_eq!(["kube-root-ca.crt", "a.example:signer:one"].map(is_name), [true; 2]);
        assert_eq!(["", "..", "?watch=true", "data?x", "data#x", "a/status", "a%2Fb"].map(is_name), [false; 7]);
    }
}
