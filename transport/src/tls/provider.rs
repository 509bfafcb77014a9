//! What encrypts and signs: `ring`, and of ECDSA what Go has beyond it.
//!
//! `ring` knows neither the curve P-521 nor ECDSA over SHA-512, and cfssl, Vault and cert-manager make such certificates when they are
//! asked for their strongest. Source: Go `crypto/x509`, `checkSignature`; RFC 8446 §4.2.3.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::pkcs8::DecodePrivateKey as _;
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme, SupportedCipherSuite};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

type Ways = &'static [&'static dyn SignatureVerificationAlgorithm];

/// What the scheme `ecdsa_secp521r1_sha512` means: in TLS 1.3 the first alone, in 1.2 its hash on any curve.
const BY_SHA512: Ways =
    &[&Ecdsa(Curve::P521, Hash::Sha512), &Ecdsa(Curve::P384, Hash::Sha512), &Ecdsa(Curve::P256, Hash::Sha512)];
const BY_SHA384: Ways = &[&Ecdsa(Curve::P521, Hash::Sha384)];
const BY_SHA256: Ways = &[&Ecdsa(Curve::P521, Hash::Sha256)];

/// What every configuration of TLS is built with. Libraries that make their own take it once it is installed as the process's default.
#[must_use]
pub fn provider() -> CryptoProvider {
    CryptoProvider { signature_verification_algorithms: algorithms(), key_provider: &Keys, ..ring::default_provider() }
}

/// The same with those suites of TLS 1.2 that are named as by Go and IANA, or all if none is; and the names that mean none here.
/// Those of 1.3 aren't chosen, as in Go.
#[must_use]
pub fn provider_of(names: &[String]) -> (CryptoProvider, Vec<&String>) {
    let means = |named: &str, suite: &SupportedCipherSuite| {
        let name = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
        // Go's older names of two suites have no hash in them.
        name == named || name.strip_suffix("_SHA256") == Some(named)
    };
    let mut provider = provider();
    let unknown = names.iter().filter(|named| !provider.cipher_suites.iter().any(|it| means(named, it))).collect();
    let is_named = |suite: &SupportedCipherSuite| names.iter().any(|named| means(named, suite));
    provider.cipher_suites.retain(|suite| names.is_empty() || suite.tls13().is_some() || is_named(suite));
    (provider, unknown)
}

/// The ways in which others may have signed. Those of `ring` come first, for they are several times as fast.
pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    // rustls wants them to last for ever, and they are made once.
    static ALL: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
        let known = ring::default_provider().signature_verification_algorithms;
        let widened = known.mapping.iter().map(|&(scheme, ways)| match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (scheme, &*[ways, BY_SHA256].concat().leak()),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (scheme, &*[ways, BY_SHA384].concat().leak()),
            _ => (scheme, ways),
        });
        WebPkiSupportedAlgorithms {
            all: [known.all, BY_SHA512, BY_SHA384, BY_SHA256].concat().leak(),
            mapping: Vec::from_iter(widened.chain([(SignatureScheme::ECDSA_NISTP521_SHA512, BY_SHA512)])).leak(),
        }
    });
    *ALL
}

/// A private key of any kind that can be signed with.
///
/// # Errors
/// If it is of none, or damaged.
pub fn signing_key(der: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, Error> {
    ring::sign::any_supported_type(der).or_else(|error| Ok(Arc::new(P521Key::read(der).ok_or(error)?)))
}

#[derive(Debug, Clone, Copy)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug, Clone, Copy)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl Ecdsa {
    fn verify(&self, point: &[u8], message: &[u8], signature: &[u8]) -> p521::ecdsa::Result<()> {
        let hash = match self.1 {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };
        match self.0 {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(point)?
                .verify_prehash(&hash, &p256::ecdsa::Signature::from_der(signature)?),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(point)?
                .verify_prehash(&hash, &p384::ecdsa::Signature::from_der(signature)?),
            // The same number: the library takes none of less than half the curve's 66 bytes.
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(point)?
                .verify_prehash(&[&[0], &*hash].concat(), &p521::ecdsa::Signature::from_der(signature)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, point: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify(point, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        signing_key(&der)
    }
}

#[derive(Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    fn read(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let secret = match der {
            PrivateKeyDer::Pkcs8(der) => p521::SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok()?,
            PrivateKeyDer::Sec1(der) => p521::SecretKey::from_sec1_der(der.secret_sec1_der()).ok()?,
            _ => return None,
        };
        p521::ecdsa::SigningKey::from_bytes(&secret.to_bytes()).ok().map(Self)
    }
}

impl std::fmt::Debug for P521Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("P521Key")
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = p521::ecdsa::VerifyingKey::from(&self.0).to_encoded_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature =
            self.0.try_sign(message).map_err(|error| Error::General(format!("signing by P-521: {error}")))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::authorities::is_signed;

    #[test]
    fn what_openssl_signs_by_any_curve_and_hash_is_believed_and_nothing_else() {
        let dir = tempfile::tempdir().expect("a folder");
        let openssl = |words: &str| {
            let output = std::process::Command::new("openssl").args(words.split(' ')).current_dir(&dir).output();
            Some(output.expect("openssl")).filter(|output| output.status.success()).expect(words).stdout
        };
        std::fs::write(dir.path().join("message"), "said").expect("written");
        for curve in ["P-256", "P-384", "P-521"] {
            openssl(&format!("genpkey -out key -algorithm EC -pkeyopt ec_paramgen_curve:{curve}"));
            let key = openssl("pkey -in key -pubout -outform DER").into();
            for (hash, scheme) in [
                ("sha256", SignatureScheme::ECDSA_NISTP256_SHA256),
                ("sha384", SignatureScheme::ECDSA_NISTP384_SHA384),
                ("sha512", SignatureScheme::ECDSA_NISTP521_SHA512),
            ] {
                let signature = openssl(&format!("dgst -{hash} -sign key message"));
                let (_, of_scheme) = algorithms().mapping.iter().find(|(it, _)| *it == scheme).expect("offered");
                for ways in [algorithms().all, of_scheme] {
                    assert!(is_signed(&key, ways, b"said", &signature), "{curve} {hash}");
                    assert!(!is_signed(&key, ways, b"unsaid", &signature), "{curve} {hash}");
                }
            }
        }
    }
}
