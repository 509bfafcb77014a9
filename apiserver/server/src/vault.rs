//! Where objects lie in the store (`apiserver_core::prefix`), and what of them only this server can read (`apiserver_core::encryption`).

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use apiserver_core::encryption::{Encryption, Sealed, is_sealed};
use apiserver_core::packing;
use apiserver_core::prefix::Prefix;
use bytes::Bytes;
use parking_lot::RwLock;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::config::{ConfigError, read_yaml};
use crate::kms::Kms;
use crate::reload;
use crate::storage::{StorageError, Stored};

/// Services are asked this often whether they have another key.
const KEYS_EVERY: Duration = Duration::from_secs(60);
const SETTING: &str = "encryption";

/// What one reading of the file has given.
struct Keys {
    /// The file itself, secrets and all.
    said: Value,
    encryption: Encryption,
    /// Key management services, by name.
    services: HashMap<String, Kms>,
    /// Whether the last seed that was asked for wasn't given.
    is_failing: AtomicBool,
}

/// Seals and opens values, if a configuration asks for it. Clones share the keys.
#[derive(Clone, Default)]
pub(crate) struct Vault {
    pub(crate) prefix: Prefix,
    keys: Option<Arc<RwLock<Arc<Keys>>>>,
}

impl Vault {
    /// Reads an `EncryptionConfiguration`; without a file, everything lies open.
    pub(crate) async fn read(prefix: Prefix, file: Option<&Path>) -> Result<Self, ConfigError> {
        let Some(file) = file else { return Ok(Self { prefix, keys: None }) };
        let keys = Keys::of(file, read_yaml(SETTING, file)?, None).await?;
        Ok(Self { prefix, keys: Some(Arc::new(RwLock::new(Arc::new(keys)))) })
    }

    fn keys(&self) -> Option<Arc<Keys>> {
        self.keys.as_ref().map(|keys| keys.read().clone())
    }

    /// Follows the file until shutdown. A change counts once all its services have answered.
    pub(crate) async fn follow(self, file: PathBuf, shutdown: CancellationToken) {
        let Some(keys) = &self.keys else { return };
        let take = async |said| {
            let earlier = keys.read().clone();
            if said == earlier.said {
                return Ok(false);
            }
            let next = Keys::of(&file, said, Some(&earlier)).await?;
            *keys.write() = Arc::new(next);
            Ok(true)
        };
        reload::follow(&shutdown, SETTING, &file, take).await;
    }

    /// Takes a new seed whenever a service has another key, until shutdown.
    pub(crate) async fn keep(self, shutdown: CancellationToken) {
        while shutdown.run_until_cancelled(tokio::time::sleep(KEYS_EVERY)).await.is_some() {
            let Some(keys) = self.keys() else { return };
            for (name, service) in &keys.services {
                match keys.renew(name, service).await {
                    Ok(()) => keys.is_failing.store(false, Ordering::Relaxed),
                    Err(why) => tracing::warn!(name, why, "a key management service doesn't say which key it has"),
                }
            }
        }
    }

    /// Seeds that services must read before these values can be opened: see [`Vault::learn`].
    pub(crate) fn unread<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> Vec<(String, Sealed)> {
        let Some(keys) = self.keys().filter(|keys| !keys.services.is_empty()) else { return Vec::new() };
        let mut unread: Vec<(String, Sealed)> = Vec::new();
        for (name, sealed) in values.filter_map(|value| keys.encryption.unread(value)) {
            if !unread.iter().any(|(_, known)| *known == sealed) {
                unread.push((name.to_owned(), sealed));
            }
        }
        unread
    }

    /// Has services read seeds.
    pub(crate) async fn learn(&self, unread: Vec<(String, Sealed)>) -> Result<(), StorageError> {
        for (name, sealed) in unread {
            let Some(keys) = self.keys() else { break };
            let Some(service) = keys.services.get(&name) else { continue };
            let failed = |why| StorageError::Unavailable(format!("key management service {name:?}: {why}"));
            let seed = Box::pin(service.open(&sealed)).await;
            keys.is_failing.store(seed.is_err(), Ordering::Relaxed);
            keys.encryption.take(&name, seed.map_err(failed)?, &sealed, false);
        }
        Ok(())
    }

    /// Whether [`Vault::learn`] has failed, and no service has answered since.
    pub(crate) fn is_failing(&self) -> bool {
        self.keys().is_some_and(|keys| keys.is_failing.load(Ordering::Relaxed))
    }

    /// A key's value as it is to lie in the store.
    pub(crate) fn seal(&self, key: &str, value: &Bytes) -> Bytes {
        let value = packing::pack(key, value);
        match self.keys() {
            None => value,
            Some(keys) => keys.encryption.seal(key, &self.prefix.place(key), &value, rand::random()),
        }
    }

    /// The key that lies at a place.
    pub(crate) fn key(&self, place: &[u8]) -> String {
        self.prefix.key(&String::from_utf8_lossy(place))
    }

    /// An object that was found at a place.
    pub(crate) fn open(&self, place: &[u8], value: Bytes, revision: i64) -> Result<Stored, StorageError> {
        let place = String::from_utf8_lossy(place);
        self.open_as(self.prefix.key(&place), &place, value, revision)
    }

    /// The same by the rule for a key, though that would lie elsewhere.
    pub(crate) fn open_as(
        &self,
        key: String,
        place: &str,
        value: Bytes,
        revision: i64,
    ) -> Result<Stored, StorageError> {
        let opened = match self.keys() {
            Some(keys) => keys.encryption.open(&key, place, value).map(|opened| (opened.bytes, opened.is_stale)),
            None if is_sealed(&value) => {
                Err("it is encrypted: give the --encryption-provider-config that wrote it".to_owned())
            }
            None => Ok((value, false)),
        };
        match opened.and_then(|(value, is_stale)| Ok((packing::unpack(value)?, is_stale))) {
            Ok((value, is_stale)) => Ok(Stored { key, value, revision, is_stale }),
            Err(why) => Err(StorageError::Other(format!("{place} can't be read: {why}"))),
        }
    }
}

impl Keys {
    /// What a file has said, with a first seed of each of its services.
    async fn of(file: &Path, said: Value, earlier: Option<&Self>) -> Result<Self, ConfigError> {
        let refuse = |why: String| ConfigError::of_file(SETTING, file, why);
        let mut encryption = Encryption::parse(&said).map_err(refuse)?;
        if let Some(earlier) = earlier {
            encryption.succeed(&earlier.encryption);
        }
        let mut services = HashMap::new();
        for (name, endpoint, timeout) in encryption.endpoints() {
            let service = Kms::new(endpoint, timeout).map_err(|why| refuse(format!("kms {name:?}: {why}")))?;
            services.insert(name.to_owned(), service);
        }
        let keys = Self { said, encryption, services, is_failing: AtomicBool::new(false) };
        for (name, service) in &keys.services {
            keys.renew(name, service).await.map_err(|why| refuse(format!("kms {name:?}: {why}")))?;
        }
        Ok(keys)
    }

    /// Makes a new seed if the one in use isn't sealed by the service's present key.
    async fn renew(&self, name: &str, service: &Kms) -> Result<(), String> {
        let key = service.key().await?;
        if self.encryption.key_in_use(name).as_deref() != Some(key.as_str()) {
            let seed = rand::random();
            let sealed = service.seal(&seed).await?;
            self.encryption.take(name, seed, &sealed, true);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_keys_what_is_sealed_is_no_object() {
        let open =
            |value: &'static [u8]| Vault::default().open(b"/registry/core/secrets/a/b", Bytes::from_static(value), 1);
        assert!(open(b"{}").is_ok());
        let refused = open(b"k8s:enc:aesgcm:v1:a:x").expect_err("nobody can read it").to_string();
        assert!(refused.contains("--encryption-provider-config"), "{refused}");
    }
}
