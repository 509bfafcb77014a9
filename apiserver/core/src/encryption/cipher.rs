//! The ciphers whose keys stand in the configuration itself. A value is `k8s:enc:CIPHER:v1:NAME:`, a nonce, and the sealed bytes.
//!
//! | | A change is noticed | So is another object's value |
//! |---|---|---|
//! | `aesgcm` | yes | yes |
//! | `secretbox` | yes | no |
//! | `aescbc` | no | no |
//!
//! Source: apiserver `pkg/storage/value/encrypt/{aes,secretbox}`.

use aes::{Aes128, Aes192, Aes256};
use bytes::Bytes;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt as _, BlockModeEncrypt as _};
use cbc::cipher::{KeyInit, KeyIvInit as _};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead as _, KeyInit as _};
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::Unique;

/// A provider of the configuration that has keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cipher {
    Gcm,
    Cbc,
    Secretbox,
}

/// A named secret.
pub(super) struct Key {
    cipher: Cipher,
    /// What its values begin with.
    prefix: String,
    secret: Vec<u8>,
}

impl Cipher {
    /// Its name, the lengths that a secret may have, and that of a nonce; in bytes.
    fn facts(self) -> (&'static str, &'static [usize], usize) {
        match self {
            Self::Gcm => ("aesgcm", &[16, 32], NONCE_LEN),
            Self::Cbc => ("aescbc", &[16, 24, 32], 16),
            Self::Secretbox => ("secretbox", &[32], 24),
        }
    }
}

impl Key {
    pub(super) fn new(cipher: Cipher, name: &str, secret: Vec<u8>) -> Result<Self, String> {
        let (called, lengths, _) = cipher.facts();
        if !lengths.contains(&secret.len()) {
            let lengths = lengths.iter().map(usize::to_string).collect::<Vec<_>>().join(" or ");
            return Err(format!("key {name:?} has {} bytes: {lengths} are needed", secret.len()));
        }
        Ok(Self { cipher, prefix: format!("k8s:enc:{called}:v1:{name}:"), secret })
    }

    /// A value as it is to lie at a `place`, which is its key in the store; `None` if it is too long for the cipher.
    pub(super) fn seal(&self, place: &str, value: &[u8], unique: &Unique) -> Option<Bytes> {
        let nonce = unique.get(..self.cipher.facts().2)?;
        let sealed = match (self.cipher, self.secret.len()) {
            (Cipher::Gcm, _) => {
                let (mut text, nonce) = (value.to_vec(), Nonce::try_assume_unique_for_key(nonce).ok()?);
                self.gcm()?.seal_in_place_append_tag(nonce, Aad::from(place), &mut text).ok()?;
                text
            }
            (Cipher::Cbc, 16) => self.chain::<Aes128>(nonce, value)?,
            (Cipher::Cbc, 24) => self.chain::<Aes192>(nonce, value)?,
            (Cipher::Cbc, _) => self.chain::<Aes256>(nonce, value)?,
            (Cipher::Secretbox, _) => self.secretbox()?.encrypt(nonce.into(), value).ok()?,
        };
        Some([self.prefix.as_bytes(), nonce, &sealed].concat().into())
    }

    /// What lies at a place; `None` if this key didn't seal it, as far as its cipher can tell.
    pub(super) fn open(&self, place: &str, stored: &[u8]) -> Option<Bytes> {
        let (nonce, sealed) = stored.strip_prefix(self.prefix.as_bytes())?.split_at_checked(self.cipher.facts().2)?;
        let value = match (self.cipher, self.secret.len()) {
            (Cipher::Gcm, _) => {
                let (mut text, nonce) = (sealed.to_vec(), Nonce::try_assume_unique_for_key(nonce).ok()?);
                let length = self.gcm()?.open_in_place(nonce, Aad::from(place), &mut text).ok()?.len();
                text.truncate(length);
                text
            }
            (Cipher::Cbc, 16) => self.unchain::<Aes128>(nonce, sealed)?,
            (Cipher::Cbc, 24) => self.unchain::<Aes192>(nonce, sealed)?,
            (Cipher::Cbc, _) => self.unchain::<Aes256>(nonce, sealed)?,
            (Cipher::Secretbox, _) => self.secretbox()?.decrypt(nonce.into(), sealed).ok()?,
        };
        Some(value.into())
    }

    /// What its values begin with, if nothing else tells them from another key's: one in 256 of those has a good padding by chance.
    pub(super) fn only_mark(&self) -> Option<&str> {
        (self.cipher == Cipher::Cbc).then_some(&self.prefix)
    }

    fn gcm(&self) -> Option<LessSafeKey> {
        let algorithm = if self.secret.len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
        UnboundKey::new(algorithm, &self.secret).ok().map(LessSafeKey::new)
    }

    fn secretbox(&self) -> Option<XSalsa20Poly1305> {
        XSalsa20Poly1305::new_from_slice(&self.secret).ok()
    }

    fn chain<Aes: BlockCipherEncrypt + KeyInit>(&self, nonce: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        Some(cbc::Encryptor::<Aes>::new_from_slices(&self.secret, nonce).ok()?.encrypt_padded_vec::<Pkcs7>(value))
    }

    fn unchain<Aes: BlockCipherDecrypt + KeyInit>(&self, nonce: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        cbc::Decryptor::<Aes>::new_from_slices(&self.secret, nonce).ok()?.decrypt_padded_vec::<Pkcs7>(sealed).ok()
    }
}

/// Without the secret.
impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// What kube-apiserver 1.34 wrote into its store, behind the length of the secret, which is all ones.
    const THEIRS: &str = include_str!("cipher/sealed.txt");

    #[test]
    fn values_are_sealed_as_by_kube_apiserver() {
        const PLACE: &str = "/registry/configmaps/default/m";
        let ciphers = [Cipher::Gcm, Cipher::Cbc, Cipher::Cbc, Cipher::Cbc, Cipher::Secretbox];
        assert_eq!(THEIRS.lines().count(), ciphers.len());
        for (cipher, line) in ciphers.into_iter().zip(THEIRS.lines()) {
            let (bytes, theirs) = line.split_once(' ').expect("two words");
            let key = Key::new(cipher, "a", vec![1; bytes.parse().expect("a length")]).expect("a key");
            let theirs = STANDARD.decode(theirs).expect("base64");
            let value = key.open(PLACE, &theirs).expect(line);
            assert!(value.starts_with(b"k8s\0"), "{line}");
            let unique = theirs[key.prefix.len()..].first_chunk().expect("a nonce");
            assert_eq!(key.seal(PLACE, &value, unique).expect(line), theirs);
            assert!((0..theirs.len()).all(|end| key.open(PLACE, &theirs[..end]).as_ref() != Some(&value)));
        }
    }
}
