//! Whether a TLS Secret's key is its certificate's. A server that is given another refuses to start, long after the Secret was made.
//!
//! Only public halves are compared, as keys state them: nothing is computed that a large key would make costly.
//! Source: Go's `tls.X509KeyPair`, whose words these are; RFC 5958, RFC 8017 A.1.2, RFC 5915.

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use x509_parser::asn1_rs::{Any, FromDer as _, Oid, Tag};
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519};
use x509_parser::pem::Pem;

/// The public half of a private key.
struct Public {
    algorithm: Oid<'static>,
    /// What a certificate's key holds as well: a modulus, or a point. A key on a curve needn't state it.
    bytes: Option<Vec<u8>>,
}

/// Of two texts in PEM; the error is what their author is told.
pub(super) fn check(certificate: &[u8], key: &[u8]) -> Result<(), String> {
    let certificate = first(certificate, |label| label == "CERTIFICATE").map_err(|others| no_certificate(&others))?;
    let is_key = |label: &str| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY");
    let key = first(key, is_key).map_err(|others| no_key(&others))?;
    let certificate = certificate.parse_x509().map_err(|_| "x509: malformed certificate")?;
    let (certified, own) = (certificate.public_key(), public(&key.contents).ok_or("tls: failed to parse private key")?);
    if certified.algorithm.algorithm != own.algorithm {
        return Err("tls: private key type does not match public key type".to_owned());
    }
    let certified = &*certified.subject_public_key.data;
    let modulus = fields(certified).filter(|_| own.algorithm == OID_PKCS1_RSAENCRYPTION);
    let certified = modulus.and_then(|fields| Some(fields.first()?.data)).unwrap_or(certified);
    if own.bytes.is_some_and(|own| own != certified) {
        return Err("tls: private key does not match public key".to_owned());
    }
    Ok(())
}

/// The first block that is wanted, or else the labels of all.
fn first(text: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Pem, Vec<String>> {
    let mut others = Vec::new();
    for block in Pem::iter_from_buffer(text).map_while(Result::ok) {
        if is_wanted(&block.label) {
            return Ok(block);
        }
        others.push(block.label);
    }
    Err(others)
}

fn no_certificate(others: &[String]) -> String {
    match others {
        [one] if one.ends_with("PRIVATE KEY") => "tls: failed to find certificate PEM data in certificate input, \
            but did find a private key; PEM inputs may have been switched"
            .to_owned(),
        _ => not_among(others, r#""CERTIFICATE" PEM block"#, "certificate"),
    }
}

fn no_key(others: &[String]) -> String {
    match others {
        [one] if one == "CERTIFICATE" => {
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        _ => not_among(others, r#"PEM block with type ending in "PRIVATE KEY""#, "key"),
    }
}

fn not_among(others: &[String], wanted: &str, input: &str) -> String {
    if others.is_empty() {
        return format!("tls: failed to find any PEM data in {input} input");
    }
    let others = others.join(" ");
    format!(
        "tls: failed to find {wanted} in {input} input after skipping PEM blocks of the following types: [{others}]"
    )
}

/// The first fields of a sequence in DER; those of keys that count here are among four.
fn fields(der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut rest = Any::from_der(der).ok().filter(|(_, whole)| whole.tag() == Tag::Sequence)?.1.data;
    let next = || {
        let field;
        (rest, field) = Any::from_der(rest).ok()?;
        Some(field)
    };
    Some(std::iter::from_fn(next).take(4).collect())
}

/// A key's form is told by what follows its version, whatever its label says.
fn public(key: &[u8]) -> Option<Public> {
    let outer = fields(key)?;
    if outer.get(1)?.tag() != Tag::Sequence {
        return unwrapped(&outer);
    }
    if Oid::from_der(outer[1].data).ok()?.1 == OID_SIG_ED25519 {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?;
        return Some(Public { algorithm: OID_SIG_ED25519, bytes: Some(pair.public_key().as_ref().to_vec()) });
    }
    unwrapped(&fields(outer.get(2)?.data)?)
}

/// Of an `RSAPrivateKey` or an `ECPrivateKey`.
fn unwrapped(key: &[Any<'_>]) -> Option<Public> {
    let second = key.get(1)?;
    match second.tag() {
        Tag::Integer => Some(Public { algorithm: OID_PKCS1_RSAENCRYPTION, bytes: Some(second.data.to_vec()) }),
        Tag::OctetString => {
            let stated = key[2..].iter().find(|field| field.tag() == Tag(1));
            // A string of bits begins with how many of them are padding.
            let point = stated.and_then(|field| Some(Any::from_der(field.data).ok()?.1.data.get(1..)?.to_vec()));
            Some(Public { algorithm: OID_KEY_TYPE_EC_PUBLIC_KEY, bytes: point })
        }
        _ => None,
    }
}
