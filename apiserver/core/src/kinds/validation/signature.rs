//! Whether who asks for a certificate has the key. `ring` checks what it can; it has no P-521, and of PSS only one length of salt.
//!
//! Source: RFC 2986 §3; KEP-4317.

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::signature::{ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA256_ASN1, ED25519, UnparsedPublicKey};
use rsa::pkcs1::DecodeRsaPublicKey as _;
use rsa::{Pss, RsaPublicKey};
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{SubjectPublicKeyInfo, X509CertificationRequest, X509Error};
use x509_parser::public_key::PublicKey;

/// What kind of key it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    P256,
    P384,
    P521,
    OtherCurve,
    Ed25519,
    Rsa { bits: usize },
    Other,
}

impl Kind {
    pub(super) fn of(key: &SubjectPublicKeyInfo<'_>) -> Self {
        let curve = key.algorithm.parameters.as_ref().and_then(|named| named.as_oid().ok());
        match key.parsed() {
            Ok(PublicKey::EC(_)) if curve == Some(oid::OID_EC_P256) => Self::P256,
            Ok(PublicKey::EC(_)) if curve == Some(oid::OID_NIST_EC_P384) => Self::P384,
            Ok(PublicKey::EC(_)) if curve == Some(oid::OID_NIST_EC_P521) => Self::P521,
            Ok(PublicKey::EC(_)) => Self::OtherCurve,
            Ok(PublicKey::RSA(key)) => Self::Rsa { bits: key.key_size() },
            _ if key.algorithm.algorithm == oid::OID_SIG_ED25519 => Self::Ed25519,
            _ => Self::Other,
        }
    }
}

/// Whether a request is signed by the key in it; `None` if it is signed in a way that isn't known here.
pub(super) fn is_self_signed(request: &X509CertificationRequest<'_>) -> Option<bool> {
    let (info, how) = (&request.certification_request_info, &request.signature_algorithm.algorithm);
    let by_p521 = |hash: &[u8]| Some(is_of_p521(&info.subject_pki, hash, &request.signature_value.data));
    match (request.verify_signature(), Kind::of(&info.subject_pki)) {
        (Ok(()), _) => Some(true),
        (_, Kind::P521) if *how == oid::OID_SIG_ECDSA_WITH_SHA256 => by_p521(&Sha256::digest(info.raw)),
        (_, Kind::P521) if *how == oid::OID_SIG_ECDSA_WITH_SHA384 => by_p521(&Sha384::digest(info.raw)),
        (_, Kind::P521) if *how == oid::OID_SIG_ECDSA_WITH_SHA512 => by_p521(&Sha512::digest(info.raw)),
        (Err(X509Error::SignatureUnsupportedAlgorithm), _) | (_, Kind::Rsa { bits: ..2048 | 8193.. }) => None,
        (Err(_), _) => Some(false),
    }
}

/// Whether the proof is a key's signature of a message: by SHA-256 whatever the key's size, and with RSA by PSS.
pub(super) fn proves(key: &SubjectPublicKeyInfo<'_>, message: &[u8], proof: &[u8]) -> bool {
    let (bytes, hash) = (&*key.subject_public_key.data, Sha256::digest(message));
    match Kind::of(key) {
        Kind::P256 => UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, bytes).verify(message, proof).is_ok(),
        Kind::P384 => UnparsedPublicKey::new(&ECDSA_P384_SHA256_ASN1, bytes).verify(message, proof).is_ok(),
        Kind::Ed25519 => UnparsedPublicKey::new(&ED25519, bytes).verify(message, proof).is_ok(),
        Kind::P521 => is_of_p521(key, &hash, proof),
        Kind::Rsa { bits } => RsaPublicKey::from_pkcs1_der(bytes).is_ok_and(|key| {
            // Go takes the longest salt that fits, others one as long as the hash.
            let salts = [(bits / 8).saturating_sub(hash.len() + 2), hash.len()];
            salts.into_iter().any(|salt| key.verify(Pss::new_with_salt::<Sha256>(salt), &hash, proof).is_ok())
        }),
        Kind::OtherCurve | Kind::Other => false,
    }
}

fn is_of_p521(key: &SubjectPublicKeyInfo<'_>, hash: &[u8], signature: &[u8]) -> bool {
    // The same number: the library takes none of less than half the curve's 66 bytes.
    let hash = [&[0], hash].concat();
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&key.subject_public_key.data);
    key.and_then(|key| key.verify_prehash(&hash, &p521::ecdsa::Signature::from_der(signature)?)).is_ok()
}
