//! Encryption at rest: what of the store's values only this server can read.
//!
//! Values begin with the name of the key that sealed them, so that keys can be changed one after another: the first key writes,
//! all read, and an object that isn't as the first would write it is written anew by any update.
//!
//! Invariants
//!   C1  What `aesgcm` or a service sealed is read again as it was, or not at all; nor can it be put in another object's place.
//!       The other [`cipher`]s promise less, as in Kubernetes.
//! Source: apiserver `pkg/storage/value/encrypt`, `EncryptionConfiguration`. Absences: the first version of key management services.

mod cipher;
mod configuration;
mod envelope;

use std::time::Duration;

use bytes::Bytes;
use ring::aead::NONCE_LEN;
use serde_json::Value;

use cipher::Key;
use envelope::Envelopes;
pub use envelope::{Sealed, Seed};

const SEALED: &[u8] = b"k8s:enc:";

/// Random bytes that no two values may share: a nonce, and what a key of an envelope follows from.
pub type Unique = [u8; NONCE_LEN + 32];

#[derive(Debug)]
enum Provider {
    /// As it is.
    Identity,
    /// Keys of one cipher, which stand in the file; the first writes.
    Own(Vec<Key>),
    /// Keys that a service looks after.
    Kms(Box<Envelopes>),
}

#[derive(Debug)]
struct Rule {
    resources: Vec<String>,
    /// The first writes.
    providers: Vec<Provider>,
}

/// Whether a stored value is sealed, by whatever key.
#[must_use]
pub fn is_sealed(stored: &[u8]) -> bool {
    stored.starts_with(SEALED)
}

/// What is encrypted, and how.
#[derive(Debug)]
pub struct Encryption(Vec<Rule>);

/// A value that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The object's bytes.
    pub bytes: Bytes,
    /// Whether it would be written otherwise today.
    pub is_stale: bool,
}

/// The group and plural of a stored object's key, as `EncryptionConfiguration` writes them.
fn resource_of(key: &str) -> Option<(&str, &str)> {
    let (group, rest) = key.strip_prefix("/registry/")?.split_once('/')?;
    let (plural, _) = rest.split_once('/')?;
    Some((if group == "core" { "" } else { group }, plural))
}

fn is_meant(pattern: &str, (group, plural): (&str, &str)) -> bool {
    let (wanted, of) = pattern.split_once('.').unwrap_or((pattern, ""));
    (wanted == "*" || wanted == plural) && (of == group || (of == "*" && wanted == "*"))
}

impl Encryption {
    /// Reads an `EncryptionConfiguration`.
    ///
    /// # Errors
    /// What can't be, and where; also what would leave objects in the open that its author takes for encrypted.
    pub fn parse(configuration: &Value) -> Result<Self, String> {
        configuration::rules(configuration).map(Self)
    }

    /// Prepares it to take another's place: a seed that a service reads for one of them is known to both. So a reader who has
    /// asked for one just before the change can open his value just after it.
    pub fn succeed(&mut self, earlier: &Self) {
        for provider in self.0.iter_mut().flat_map(|rule| &mut rule.providers) {
            if let Provider::Kms(envelopes) = provider {
                envelopes.share_seeds(earlier.services());
            }
        }
    }

    fn providers(&self, key: &str) -> &[Provider] {
        let Some(resource) = resource_of(key) else { return &[] };
        let means = |rule: &&Rule| rule.resources.iter().any(|pattern| is_meant(pattern, resource));
        self.0.iter().find(means).map_or(&[], |rule| &rule.providers)
    }

    fn services(&self) -> impl Iterator<Item = &Envelopes> {
        self.0.iter().flat_map(|rule| &rule.providers).filter_map(|provider| match provider {
            Provider::Kms(envelopes) => Some(&**envelopes),
            _ => None,
        })
    }

    /// Names and endpoints of the key management services, and how long each may take.
    pub fn endpoints(&self) -> impl Iterator<Item = (&str, &str, Duration)> {
        self.services().map(|service| (service.name.as_str(), service.endpoint.as_str(), service.timeout))
    }

    /// The key by which a service sealed the seed that is in use; `None` before the first.
    pub fn key_in_use(&self, service: &str) -> Option<String> {
        self.services().find(|known| known.name == service)?.current_key()
    }

    /// Takes a seed that a service sealed or read; values are written under it if it `is_current`.
    pub fn take(&self, service: &str, seed: Seed, sealed: &Sealed, is_current: bool) {
        let known = self.services().filter(|known| known.name == service);
        known.for_each(|known| known.take(seed, sealed.clone(), is_current));
    }

    /// The service that must read a seed before a stored value can be opened, and what it is to read.
    pub fn unread(&self, stored: &[u8]) -> Option<(&str, Sealed)> {
        if !is_sealed(stored) {
            return None;
        }
        self.services().find_map(|service| Some((service.name.as_str(), service.unread(stored)?)))
    }

    /// A key's value as it is to lie at a [place](crate::prefix) of the store.
    ///
    /// # Panics
    /// If a service's first seed wasn't taken: nothing is written before that.
    #[must_use]
    pub fn seal(&self, key: &str, place: &str, value: &Bytes, unique: Unique) -> Bytes {
        let sealed = match self.providers(key).first() {
            None | Some(Provider::Identity) => return value.clone(),
            Some(Provider::Own(keys)) => keys.first().and_then(|own| own.seal(place, value, &unique)),
            Some(Provider::Kms(envelopes)) => envelopes.seal(place, value, &unique),
        };
        // Else it fails for values beyond 64 GiB alone, which no store takes.
        assert!(sealed.is_some(), "a value of {} bytes can't be sealed", value.len());
        sealed.unwrap_or_default()
    }

    /// What lies at a place of the store, as the value of a key.
    ///
    /// # Errors
    /// If no key opens it.
    pub fn open(&self, key: &str, place: &str, stored: Bytes) -> Result<Opened, String> {
        let providers = self.providers(key);
        if !is_sealed(&stored) {
            let is_stale = matches!(providers.first(), Some(Provider::Own(_) | Provider::Kms(_)));
            return Ok(Opened { bytes: stored, is_stale });
        }
        let opened = providers.iter().enumerate().find_map(|(at, provider)| {
            let (bytes, is_older) = match provider {
                Provider::Identity => None,
                Provider::Own(keys) => {
                    keys.iter().enumerate().find_map(|(number, own)| Some((own.open(place, &stored)?, number > 0)))
                }
                Provider::Kms(envelopes) => envelopes.open(place, &stored),
            }?;
            Some(Opened { bytes, is_stale: is_older || at > 0 })
        });
        opened.ok_or_else(|| "no key of the encryption configuration opens it".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    const SECRET: &str = "/registry/core/secrets/default/s";
    const PLACE: &str = "/cluster/core/secrets/default/s";

    fn with(keys: &[(&str, u8)]) -> Encryption {
        let keys: Vec<Value> =
            keys.iter().map(|(name, byte)| json!({"name": name, "secret": STANDARD.encode([*byte; 32])})).collect();
        let providers = json!([{"aesgcm": {"keys": keys}}, {"identity": {}}]);
        let configuration = json!({"kind": "EncryptionConfiguration", "resources": [{"resources": ["secrets"], "providers": providers}]});
        Encryption::parse(&configuration).expect("a configuration")
    }

    /// C1.
    #[test]
    fn a_sealed_value_is_read_in_its_place_alone() {
        let (old, value) = (with(&[("a", 1)]), Bytes::from_static(b"{\"kind\":\"Secret\"}"));
        let sealed = old.seal(SECRET, PLACE, &value, [7; 44]);
        assert!(sealed.starts_with(b"k8s:enc:aesgcm:v1:a:") && !sealed.windows(6).any(|part| part == b"Secret"));
        assert_eq!(old.open(SECRET, PLACE, sealed.clone()), Ok(Opened { bytes: value.clone(), is_stale: false }));
        assert!(old.open(SECRET, "/another/core/secrets/default/s", sealed.clone()).is_err());
        let mut changed = sealed.to_vec();
        *changed.last_mut().expect("bytes") ^= 1;
        assert!(old.open(SECRET, PLACE, changed.into()).is_err());
        assert!(old.open(SECRET, PLACE, Bytes::from_static(b"k8s:enc:aesgcm:v1:a:short")).is_err());
        // A new key writes, the old one still reads.
        let new = with(&[("b", 2), ("a", 1)]);
        assert_eq!(new.open(SECRET, PLACE, sealed.clone()), Ok(Opened { bytes: value.clone(), is_stale: true }));
        assert!(new.seal(SECRET, PLACE, &value, [8; 44]).starts_with(b"k8s:enc:aesgcm:v1:b:"));
        assert!(with(&[("a", 3)]).open(SECRET, PLACE, sealed).is_err());
        assert_eq!(new.open(SECRET, PLACE, value.clone()), Ok(Opened { bytes: value, is_stale: true }), "from before");
    }

    #[test]
    fn one_cipher_follows_another() {
        let of = |ciphers: &[&str]| {
            let keys = json!({"keys": [{"name": "a", "secret": STANDARD.encode([1; 32])}]});
            let providers: Vec<Value> = ciphers.iter().map(|&cipher| json!({cipher: keys})).collect();
            let resources = json!([{"resources": ["secrets"], "providers": providers}]);
            Encryption::parse(&json!({"kind": "EncryptionConfiguration", "resources": resources})).expect("ciphers")
        };
        let (all, value) = (of(&["secretbox", "aescbc", "aesgcm"]), Bytes::from_static(b"{}"));
        for (cipher, is_stale) in [("secretbox", false), ("aescbc", true), ("aesgcm", true)] {
            let sealed = of(&[cipher]).seal(SECRET, PLACE, &value, [7; 44]);
            assert!(sealed.starts_with(format!("k8s:enc:{cipher}:v1:a:").as_bytes()));
            assert_eq!(all.open(SECRET, PLACE, sealed), Ok(Opened { bytes: value.clone(), is_stale }));
        }
    }

    #[test]
    fn a_seed_that_is_read_while_the_configuration_changes_is_not_lost() {
        let at = |endpoint: &str| {
            let providers = json!([{"kms": {"apiVersion": "v2", "name": "k", "endpoint": endpoint}}]);
            let resources = json!([{"resources": ["secrets"], "providers": providers}]);
            Encryption::parse(&json!({"kind": "EncryptionConfiguration", "resources": resources})).expect("a service")
        };
        let [writer, old, mut new, mut moved] = ["a", "a", "a", "b"].map(at);
        let seed = Sealed { encrypted: b"seed".to_vec(), ..Sealed::default() };
        writer.take("k", [1; 32], &seed, true);
        let sealed = writer.seal(SECRET, PLACE, &Bytes::from_static(b"{}"), [7; 44]);
        new.succeed(&old);
        moved.succeed(&old);
        old.take("k", [1; 32], &seed, false);
        assert_eq!([new, moved].map(|it| it.open(SECRET, PLACE, sealed.clone()).is_ok()), [true, false]);
    }

    #[test]
    fn what_is_not_named_stays_as_it_is() {
        let value = Bytes::from_static(b"{}");
        assert_eq!(with(&[("a", 1)]).seal("/registry/core/pods/default/p", PLACE, &value, [7; 44]), value);
        for (pattern, is_it) in
            [("secrets", true), ("*.", true), ("*.*", true), ("*.apps", false), ("secrets.apps", false)]
        {
            assert_eq!(is_meant(pattern, ("", "secrets")), is_it, "{pattern}");
        }
        assert!(is_meant("*.apps", ("apps", "deployments")) && is_meant("deployments.apps", ("apps", "deployments")));
    }
}
