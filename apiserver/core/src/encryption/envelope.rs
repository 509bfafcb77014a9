//! Envelopes: values sealed under keys that follow from a seed, which only a key management service can read again.
//!
//! Each value carries its seed as the service sealed it, and has a key of its own. So the service is asked once for a seed,
//! not for a value, and can change its key at any time: a value of an older one is written anew by any update.
//! Source: apiserver `pkg/storage/value/encrypt/envelope/kmsv2`; KEP-3299.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message as _;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk};

use super::Unique;

const BY_KMS: &str = "k8s:enc:kms:v2:";
/// `HKDF_SHA256_XNONCE_AES_GCM_SEED`.
const BY_SEED: i32 = 1;
const SEED_BYTES: usize = 32;
/// Seeds that are remembered; all go when they are too many.
const SEEDS_MAX: usize = 4096;

/// What keys follow from.
pub type Seed = [u8; SEED_BYTES];

/// A seed as a service sealed it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sealed {
    /// What the service made of it.
    pub encrypted: Vec<u8>,
    /// The service's own key.
    pub key_id: String,
    /// What the service wants to see again.
    pub annotations: HashMap<String, Vec<u8>>,
}

/// `EncryptedObject` of kmsv2.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(bytes = "vec", tag = "3")]
    source: Vec<u8>,
    #[prost(map = "string, bytes", tag = "4")]
    annotations: HashMap<String, Vec<u8>>,
    #[prost(int32, tag = "5")]
    kind: i32,
}

#[derive(Default)]
struct Seeds {
    current: Option<(Seed, Sealed)>,
    known: HashMap<Vec<u8>, Seed>,
}

/// Envelopes of one service.
pub(super) struct Envelopes {
    pub(super) name: String,
    /// Where the service is.
    pub(super) endpoint: String,
    /// How long it may take.
    pub(super) timeout: Duration,
    seeds: Arc<RwLock<Seeds>>,
}

impl std::fmt::Debug for Envelopes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Envelopes").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The key of one value: `info` tells it from all others of its seed.
fn key(seed: &Seed, info: &[u8]) -> Option<LessSafeKey> {
    let (seed, info) = (Prk::new_less_safe(HKDF_SHA256, seed), [info]);
    let made = seed.expand(&info, &AES_256_GCM).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(made)))
}

impl Envelopes {
    pub(super) fn new(name: &str, endpoint: &str, timeout: Duration) -> Self {
        Self { name: name.to_owned(), endpoint: endpoint.to_owned(), timeout, seeds: Arc::default() }
    }

    /// Has one memory of seeds with the same service as another configuration names it.
    pub(super) fn share_seeds<'a>(&mut self, mut others: impl Iterator<Item = &'a Self>) {
        if let Some(same) = others.find(|other| other.name == self.name && other.endpoint == self.endpoint) {
            self.seeds = same.seeds.clone();
        }
    }

    fn read(&self, stored: &[u8]) -> Option<Envelope> {
        let rest = stored.strip_prefix(BY_KMS.as_bytes())?.strip_prefix(self.name.as_bytes())?.strip_prefix(b":")?;
        Envelope::decode(rest).ok().filter(|envelope| envelope.kind == BY_SEED)
    }

    /// Takes a seed that the service sealed or read; new values are written under it if it `is_current`.
    pub(super) fn take(&self, seed: Seed, sealed: Sealed, is_current: bool) {
        let mut seeds = self.seeds.write();
        if seeds.known.len() >= SEEDS_MAX {
            seeds.known.clear();
        }
        seeds.known.insert(sealed.encrypted.clone(), seed);
        if is_current {
            seeds.current = Some((seed, sealed));
        }
    }

    /// The key by which the service sealed what is written now.
    pub(super) fn current_key(&self) -> Option<String> {
        self.seeds.read().current.as_ref().map(|(_, sealed)| sealed.key_id.clone())
    }

    /// The seed that the service must read before a value can be opened.
    pub(super) fn unread(&self, stored: &[u8]) -> Option<Sealed> {
        let Envelope { source, key_id, annotations, .. } = self.read(stored)?;
        let is_known = self.seeds.read().known.contains_key(&source);
        (!is_known).then_some(Sealed { encrypted: source, key_id, annotations })
    }

    /// `None` before the first seed.
    pub(super) fn seal(&self, place: &str, value: &[u8], unique: &Unique) -> Option<Bytes> {
        let seeds = self.seeds.read();
        let (seed, sealed) = seeds.current.as_ref()?;
        let (nonce, info) = unique.split_first_chunk::<NONCE_LEN>()?;
        let mut text = value.to_vec();
        let nonce_bytes = Nonce::assume_unique_for_key(*nonce);
        key(seed, info)?.seal_in_place_append_tag(nonce_bytes, Aad::from(place), &mut text).ok()?;
        let envelope = Envelope {
            data: [info, nonce, &text].concat(),
            key_id: sealed.key_id.clone(),
            source: sealed.encrypted.clone(),
            annotations: sealed.annotations.clone(),
            kind: BY_SEED,
        };
        Some([format!("{BY_KMS}{}:", self.name).as_bytes(), &envelope.encode_to_vec()].concat().into())
    }

    /// The value, and whether it would be written under another seed's key today. `None` if it isn't one of these envelopes, or its
    /// seed is unread.
    pub(super) fn open(&self, place: &str, stored: &[u8]) -> Option<(Bytes, bool)> {
        let envelope = self.read(stored)?;
        let seeds = self.seeds.read();
        let seed = seeds.known.get(&envelope.source)?;
        let (info, rest) = envelope.data.split_at_checked(size_of::<Unique>() - NONCE_LEN)?;
        let (nonce, text) = rest.split_first_chunk::<NONCE_LEN>()?;
        let mut text = text.to_vec();
        let opened = key(seed, info)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(place), &mut text);
        let length = opened.ok()?.len();
        text.truncate(length);
        let is_stale = seeds.current.as_ref().is_none_or(|(_, sealed)| sealed.key_id != envelope.key_id);
        Some((text.into(), is_stale))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: &str = "/registry/core/secrets/default/s";
    const UNIQUE: Unique = [7; size_of::<Unique>()];

    fn sealed(key_id: &str, encrypted: &[u8]) -> Sealed {
        Sealed { encrypted: encrypted.to_vec(), key_id: key_id.to_owned(), annotations: HashMap::new() }
    }

    #[test]
    fn a_value_is_read_once_the_service_has_read_its_seed() {
        let here = Envelopes::new("vault", "unix:///run/kms.sock", Duration::ZERO);
        assert_eq!(here.seal(PLACE, b"value", &UNIQUE), None, "nobody knows a seed yet");
        here.take([1; 32], sealed("k1", b"one"), true);
        let stored = here.seal(PLACE, b"value", &UNIQUE).expect("sealed");
        assert!(stored.starts_with(b"k8s:enc:kms:v2:vault:") && !stored.windows(5).any(|part| part == b"value"));
        assert_eq!(here.open(PLACE, &stored), Some((Bytes::from_static(b"value"), false)));
        assert_eq!(here.open("/registry/core/secrets/default/t", &stored), None);
        // The service changes its key.
        here.take([2; 32], sealed("k2", b"two"), true);
        assert_eq!(here.open(PLACE, &stored), Some((Bytes::from_static(b"value"), true)));

        let elsewhere = Envelopes::new("vault", "", Duration::ZERO);
        assert_eq!(elsewhere.open(PLACE, &stored), None);
        assert_eq!(elsewhere.unread(&stored), Some(sealed("k1", b"one")));
        elsewhere.take([1; 32], sealed("k1", b"one"), false);
        assert_eq!(elsewhere.unread(&stored), None);
        assert_eq!(elsewhere.open(PLACE, &stored), Some((Bytes::from_static(b"value"), true)));
    }
}
