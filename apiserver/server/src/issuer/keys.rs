//! The files of keys that tokens are signed and checked with, in the forms that kube-apiserver takes. Source: client-go `util/keyutil`.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use p256::pkcs8::EncodePrivateKey as _;
use pem::Pem;
use pkcs1::der::Encode as _;
use pkcs1::{RsaPublicKey, UintRef};
use rustls::SignatureScheme;
use rustls::pki_types::{AlgorithmIdentifier, PrivateKeyDer, alg_id};
use rustls::sign::{Signer, public_key_to_spki};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::http::BoxError;

/// A file that can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("reading {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    #[error("{} isn't PEM", .0.display())]
    Form(PathBuf, #[source] pem::PemError),
    #[error("{} holds no {}", .0.display(), .1)]
    Lacks(PathBuf, &'static str),
    #[error("the {} in {} is no key of RSA, P-256 or P-384, or is damaged", .1, .0.display())]
    Unfit(PathBuf, String),
}

/// A key that signatures are checked with.
pub(super) struct Known {
    pub(super) id: String,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
    pub(super) shown: Value,
}

/// A key that signs.
pub(super) enum Private {
    /// RSA by ring, which takes keys of 2,048 to 4,096 bits. jsonwebtoken's own is several times slower, and how long it takes depends on
    /// the key (RUSTSEC-2023-0071).
    Ring(Box<dyn Signer>),
    Other(EncodingKey, Algorithm),
}

impl Private {
    /// The signature, as it stands in a token.
    pub(super) fn sign(&self, said: &[u8]) -> Result<String, BoxError> {
        Ok(match self {
            Self::Ring(signer) => URL_SAFE_NO_PAD.encode(signer.sign(said)?),
            Self::Other(key, algorithm) => jsonwebtoken::crypto::sign(said, key, *algorithm)?,
        })
    }
}

/// The first private key of a file.
pub(super) fn signing(path: &Path) -> Result<(Private, Known), KeyError> {
    let block = blocks(path)?.into_iter().find(is_private);
    let block = block.ok_or_else(|| KeyError::Lacks(path.to_owned(), "private key"))?;
    let (key, known) = private(&block).ok_or_else(|| KeyError::Unfit(path.to_owned(), block.tag().to_owned()))?;
    let signer = rsa_signer(&block);
    if signer.is_none() && known.algorithm == Algorithm::RS256 {
        tracing::warn!(path = %path.display(), "tokens are signed slowly, and not in constant time: take a key of 2,048, 3,072 or 4,096 bits");
    }
    Ok((signer.map_or(Private::Other(key, known.algorithm), Private::Ring), known))
}

fn rsa_signer(block: &Pem) -> Option<Box<dyn Signer>> {
    let key = rustls::crypto::ring::sign::any_supported_type(&PrivateKeyDer::try_from(block.contents()).ok()?).ok()?;
    key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256])
}

/// The public halves of all keys in a file, be they public, private or in certificates. One that is of no use isn't passed over:
/// its tokens would be refused, and nobody told why.
pub(super) fn checking(path: &Path) -> Result<Vec<Known>, KeyError> {
    let one = |block: &Pem| {
        let known = if is_private(block) { private(block).map(|(_, known)| known) } else { public(block) };
        known.ok_or_else(|| KeyError::Unfit(path.to_owned(), block.tag().to_owned()))
    };
    let all = blocks(path)?.iter().map(one).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(KeyError::Lacks(path.to_owned(), "key in PEM")) } else { Ok(all) }
}

fn blocks(path: &Path) -> Result<Vec<Pem>, KeyError> {
    let text = std::fs::read(path).map_err(|error| KeyError::Read(path.to_owned(), error))?;
    let mut blocks = pem::parse_many(text).map_err(|error| KeyError::Form(path.to_owned(), error))?;
    // `openssl ecparam -genkey` puts these before its key.
    blocks.retain(|block| block.tag() != "EC PARAMETERS");
    Ok(blocks)
}

fn is_private(block: &Pem) -> bool {
    block.tag().ends_with("PRIVATE KEY")
}

fn private(block: &Pem) -> Option<(EncodingKey, Known)> {
    let (text, der) = (pem::encode(block), block.contents());
    let key = if block.tag() == "EC PRIVATE KEY" {
        let pkcs8 = match p256::SecretKey::from_sec1_der(der) {
            Ok(key) => key.to_pkcs8_der(),
            Err(_) => p384::SecretKey::from_sec1_der(der).ok()?.to_pkcs8_der(),
        };
        EncodingKey::from_ec_der(pkcs8.ok()?.as_bytes())
    } else {
        EncodingKey::from_ec_pem(text.as_bytes()).or_else(|_| EncodingKey::from_rsa_pem(text.as_bytes())).ok()?
    };
    // A key of a curve is read as one of the curve that the algorithm names; of RSA the algorithm isn't looked at.
    let mut algorithms = [Algorithm::ES256, Algorithm::ES384].into_iter();
    let known = known(&algorithms.find_map(|algorithm| Jwk::from_encoding_key(&key, algorithm).ok())?)?;
    Some((key, known))
}

fn public(block: &Pem) -> Option<Known> {
    let text = if block.tag() == "CERTIFICATE" {
        let (_, certificate) = x509_parser::parse_x509_certificate(block.contents()).ok()?;
        pem::encode(&Pem::new("PUBLIC KEY", certificate.public_key().raw))
    } else {
        pem::encode(block)
    };
    let key = DecodingKey::from_ec_pem(text.as_bytes()).or_else(|_| DecodingKey::from_rsa_pem(text.as_bytes())).ok()?;
    known(&Jwk::from_decoding_key(&key, None).ok()?)
}

fn known(jwk: &Jwk) -> Option<Known> {
    let (algorithm, kind) = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => (Algorithm::RS256, alg_id::RSA_ENCRYPTION),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            (Algorithm::ES256, alg_id::ECDSA_P256)
        }
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
            (Algorithm::ES384, alg_id::ECDSA_P384)
        }
        _ => return None,
    };
    let key = DecodingKey::from_jwk(jwk).ok()?;
    let (id, mut shown) = (key_id(&key, &kind).ok()?, serde_json::to_value(jwk).ok()?);
    shown["use"] = "sig".into();
    shown["kid"] = id.as_str().into();
    shown["alg"] = format!("{algorithm:?}").into();
    Some(Known { id, algorithm, key, shown })
}

/// The digest of its SubjectPublicKeyInfo. Whoever checks tokens looks a key up by this, so it is the one that Kubernetes gives the
/// same key. Source: `keyIDFromPublicKey`.
fn key_id(key: &DecodingKey, kind: &AlgorithmIdentifier) -> pkcs1::der::Result<String> {
    let info = match key.kind() {
        DecodingKeyKind::SecretOrDer(point) => public_key_to_spki(kind, point),
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            let numbers = RsaPublicKey { modulus: UintRef::new(n)?, public_exponent: UintRef::new(e)? };
            public_key_to_spki(kind, numbers.to_der()?)
        }
    };
    Ok(URL_SAFE_NO_PAD.encode(Sha256::digest(info)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn openssl(dir: &Path, words: &str) -> Vec<u8> {
        let output = std::process::Command::new("openssl").args(words.split(' ')).current_dir(dir).output();
        let output = output.expect("openssl");
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    #[test]
    fn in_whatever_form_a_key_is_known_by_the_digest_that_kubernetes_takes() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        for making in [
            "genpkey -out key -algorithm RSA",
            "genrsa -out key -traditional",
            "genrsa -out key 1024",
            "genpkey -out key -algorithm EC -pkeyopt ec_paramgen_curve:P-256",
            "ecparam -out key -genkey -name prime256v1",
            "genpkey -out key -algorithm EC -pkeyopt ec_paramgen_curve:P-384",
            "ecparam -out key -genkey -name secp384r1",
        ] {
            openssl(dir, making);
            let id = URL_SAFE_NO_PAD.encode(Sha256::digest(openssl(dir, "pkey -in key -pubout -outform DER")));
            let (key, own) = signing(&dir.join("key")).expect(making);
            let signature = key.sign(b"said").expect(making);
            assert_eq!(matches!(key, Private::Ring(_)), own.algorithm == Algorithm::RS256 && !making.ends_with("1024"));
            assert!(jsonwebtoken::crypto::verify(&signature, b"said", &own.key, own.algorithm).expect(making));
            assert_eq!(own.id, id);
            let forms = ["pkey -in key -pubout", "pkey -in key -traditional", "req -x509 -key key -subj /CN=any"];
            std::fs::write(dir.join("all"), forms.map(|form| openssl(dir, form)).concat()).expect("written");
            let all = checking(&dir.join("all")).expect(making);
            assert_eq!(Vec::from_iter(all.iter().map(|known| &known.id)), [&id; 3], "{making}");
        }
    }

    #[test]
    fn a_file_that_is_of_no_use_is_told_why() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        openssl(dir, "ecparam -out key -genkey -name secp521r1");
        openssl(dir, "pkey -in key -pubout -out public");
        std::fs::write(dir.join("empty"), "").expect("written");
        let (key, public) = (dir.join("key"), dir.join("public"));
        assert!(matches!(signing(&key), Err(KeyError::Unfit(_, tag)) if tag == "EC PRIVATE KEY"));
        assert!(matches!(checking(&public), Err(KeyError::Unfit(_, tag)) if tag == "PUBLIC KEY"));
        assert!(matches!(signing(&public), Err(KeyError::Lacks(..))));
        assert!(matches!(checking(&dir.join("empty")), Err(KeyError::Lacks(..))));
    }
}
