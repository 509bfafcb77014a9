//! A pod's request for a certificate. Signers trust that who asks has the key, and nodes that the certificate is for it.
//!
//! Source: KEP-4317; `pkg/apis/certificates/validation/validation.go`.

use api::{names, time};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509CertificationRequest};

use super::causes::{Causes, Place};
use super::certificate::{has_certificates, signer, signer_at};
use super::metadata::ANNOTATION_BYTES_MAX;
use super::rules::Line;
use super::rules::Rule::{Always, Bytes, One, Text, Whole};
use super::signature::{self, Kind};
use super::volume::stays_unreserved;
use crate::meta::{items, string_map, text};

pub(super) const LINES: &[Line] = &[
    ("PodCertificateRequestSpec", "podName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "podUID", Bytes(128)),
    ("PodCertificateRequestSpec", "serviceAccountName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "serviceAccountUID", Bytes(128)),
    ("PodCertificateRequestSpec", "nodeName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "nodeUID", Bytes(128)),
    ("PodCertificateRequestSpec", "", Whole(request)),
];

/// Of the volume that has a node make such requests.
pub(super) const OF_VOLUMES: &[Line] = &[
    (
        "PodCertificateProjection",
        "keyType",
        One(&["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"]),
    ),
    ("PodCertificateProjection", "credentialBundlePath", Text(stays_unreserved)),
    ("PodCertificateProjection", "keyPath", Text(stays_unreserved)),
    ("PodCertificateProjection", "certificateChainPath", Text(stays_unreserved)),
    ("PodCertificateProjection", "", Whole(projection)),
];

const OUTCOMES: [&str; 3] = ["Issued", "Denied", "Failed"];
const HOUR_SECONDS: i64 = 3600;
const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;
/// Between the time to renew a certificate and either end of its life.
const MARGIN_SECONDS: i64 = 600;
/// Between the beginning of a new certificate and the time when it is handed in.
const SKEW_SECONDS_MAX: u64 = 300;

/// A field, and what is wrong with it.
type Fault = (&'static str, &'static str);

fn request(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let name = text(spec, "/signerName");
    signer(name, causes);
    for field in ["podUID", "serviceAccountUID", "nodeUID"].into_iter().filter(|field| spec[field] == "") {
        causes.invalid(place.field(field), &spec[field], "must not be empty");
    }
    notes(spec, "/unverifiedUserAnnotations", place, causes);
    let (seconds, most) = (life_max(spec), life_granted(name));
    if !(HOUR_SECONDS..=most).contains(&seconds) {
        causes.invalid(
            place.field("maxExpirationSeconds"),
            &seconds.into(),
            &format!("must be in the range [{HOUR_SECONDS}, {most}]"),
        );
    }
    if let Err((field, why)) = proven_key(spec) {
        causes.invalid_part(field, why);
    }
}

fn projection(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    let name = text(source, "/signerName");
    signer_at(name, &place.field("signerName"), causes);
    notes(source, "/userAnnotations", place, causes);
    let seconds = life_max(source);
    let nearest = seconds.clamp(HOUR_SECONDS, life_granted(name));
    if nearest != seconds {
        let how = if seconds < nearest { ">=" } else { "<=" };
        let why = format!("if provided, maxExpirationSeconds must be {how} {nearest}");
        causes.invalid(place.field("maxExpirationSeconds"), &seconds.into(), &why);
    }
    if files(source).next().is_none() {
        causes.required(place, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
}

/// The paths that such a source fills.
pub(super) fn files(source: &Value) -> impl Iterator<Item = &str> {
    let all = ["/credentialBundlePath", "/keyPath", "/certificateChainPath"].map(|field| text(source, field));
    all.into_iter().filter(|path| !path.is_empty())
}

/// What a pod's author tells the signer: annotations, each under a domain.
fn notes(part: &Value, field: &str, place: &Place<'_>, causes: &mut Causes) {
    let (place, mut bytes) = (place.field(&field[1..]), 0);
    for (key, value) in string_map(part, field) {
        bytes += key.len() + value.len();
        let mut objections = names::qualified_name(&key.to_lowercase());
        if objections.is_empty() && !key.contains('/') {
            objections.push(r#"must be a domain-prefixed key (such as "acme.io/foo")"#.to_owned());
        }
        causes.invalid_text(place, key, objections);
    }
    if bytes > ANNOTATION_BYTES_MAX {
        causes.too_long(place, ANNOTATION_BYTES_MAX);
    }
}

/// The most seconds that a signer may be asked for.
fn life_granted(signer: &str) -> i64 {
    let is_kubernetes = signer.starts_with("kubernetes.io/") || signer.contains(".kubernetes.io/");
    if is_kubernetes { DAY_SECONDS } else { 91 * DAY_SECONDS }
}

fn life_max(spec: &Value) -> i64 {
    spec["maxExpirationSeconds"].as_i64().unwrap_or(DAY_SECONDS)
}

/// The public key, in DER, if its owner has signed the request.
fn proven_key(spec: &Value) -> Result<Vec<u8>, Fault> {
    const STUB: &str = "spec.stubPKCS10Request";
    const KEY: &str = "spec.pkixPublicKey";
    let given = ["/stubPKCS10Request", "/pkixPublicKey", "/proofOfPossession"]
        .map(|field| STANDARD.decode(text(spec, field)).unwrap_or_default());
    match given.each_ref().map(Vec::as_slice) {
        [stub @ [_, ..], [], []] => {
            let (_, stub) =
                X509CertificationRequest::from_der(stub).map_err(|_| (STUB, "must be a valid PKCS#10 CSR"))?;
            let key = &stub.certification_request_info.subject_pki;
            may_be_certified(key).map_err(|why| (STUB, why))?;
            (signature::is_self_signed(&stub) == Some(true))
                .then(|| key.raw.to_vec())
                .ok_or((STUB, "invalid signature"))
        }
        [[], key @ [_, ..], proof @ [_, ..]] => {
            let (_, key) =
                SubjectPublicKeyInfo::from_der(key).map_err(|_| (KEY, "must be a valid PKIX-serialized public key"))?;
            may_be_certified(&key).map_err(|why| (KEY, why))?;
            signature::proves(&key, text(spec, "/podUID").as_bytes(), proof)
                .then(|| key.raw.to_vec())
                .ok_or(("spec.proofOfPossession", "could not verify proof-of-possession signature"))
        }
        _ => Err(("spec", "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set")),
    }
}

fn may_be_certified(key: &SubjectPublicKeyInfo<'_>) -> Result<(), &'static str> {
    match Kind::of(key) {
        Kind::P256 | Kind::P384 | Kind::P521 | Kind::Ed25519 | Kind::Rsa { bits: 3072 | 4096 } => Ok(()),
        Kind::OtherCurve => Err("elliptic public keys must use curve P256, P384, or P521"),
        Kind::Rsa { .. } => Err("RSA keys must have modulus size 3072 or 4096"),
        Kind::Other => Err("unknown public key type; supported types are Ed25519, ECDSA, and RSA"),
    }
}

/// A request has one outcome, for ever.
pub(super) fn outcome(old: &Value, status: &Value, causes: &mut Causes) {
    let conditions = items(status, "/conditions");
    for (index, condition) in conditions.iter().enumerate() {
        let (ty, field) = (text(condition, "/type"), |name| format!("status.conditions.[{index}].{name}"));
        if !OUTCOMES.contains(&ty) {
            return causes.unsupported(field("type"), ty, &OUTCOMES);
        } else if index > 0 {
            return causes.invalid(
                field("type"),
                &ty.into(),
                "a request is issued, denied or failed, and only one of them",
            );
        } else if condition["status"] != "True" {
            return causes.unsupported_value(field("status"), &condition["status"], &["True"]);
        }
    }
    let verdict = match conditions.first() {
        _ if *status == old["status"] => Ok(()),
        _ if !items(old, "/status/conditions").is_empty() => {
            Err(("status", "is immutable once the request is issued, denied or failed"))
        }
        Some(outcome) if outcome["type"] == "Issued" => issued(&old["spec"], status),
        Some(_) if status.as_object().is_some_and(|fields| fields.len() == 1) => Ok(()),
        _ => Err(("status", "may have nothing but conditions unless the request is issued")),
    };
    if let Err((field, why)) = verdict {
        causes.invalid_part(field, why);
    }
}

/// A certificate begins when it is issued. `now` is in seconds since the epoch.
pub(super) fn begins_now(old: &Value, new: &Value, now: i64, causes: &mut Causes) {
    let [was, is] = [old, new].map(|request| text(request, "/status/notBefore"));
    if was != is && time::parse(is).is_ok_and(|(from, _)| from.abs_diff(now) > SKEW_SECONDS_MAX) {
        causes.invalid("status.notBefore", &is.into(), "must be within 5 minutes of the server's time");
    }
}

/// The certificate is the one that was asked for, and the status tells the truth about it.
fn issued(spec: &Value, status: &Value) -> Result<(), Fault> {
    const CHAIN: &str = "status.certificateChain";
    let chain = text(status, "/certificateChain").as_bytes();
    let first = parse_x509_pem(chain).ok().filter(|_| has_certificates(chain));
    let leaf = first
        .as_ref()
        .and_then(|(_, pem)| pem.parse_x509().ok())
        .ok_or((CHAIN, "must be one or more certificates in PEM"))?;
    let (from, until) = (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    let told = |field| time::parse(text(status, field)).ok().map(|(seconds, _)| seconds);
    let is_renewed_in_time =
        told("/beginRefreshAt").is_some_and(|at| (from + MARGIN_SECONDS..=until - MARGIN_SECONDS).contains(&at));
    let demands = [
        (
            leaf.public_key().raw == proven_key(spec)?,
            CHAIN,
            "leaf certificate was not issued to the requested public key",
        ),
        (told("/notBefore") == Some(from), "status.notBefore", "must be that of the leaf certificate"),
        (told("/notAfter") == Some(until), "status.notAfter", "must be that of the leaf certificate"),
        (
            (HOUR_SECONDS..=life_max(spec)).contains(&(until - from)),
            CHAIN,
            "must last between an hour and spec.maxExpirationSeconds",
        ),
        (is_renewed_in_time, "status.beginRefreshAt", "must be 10 minutes or more after notBefore and before notAfter"),
    ];
    demands.into_iter().try_for_each(|(holds, field, why)| if holds { Ok(()) } else { Err((field, why)) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_of_go_prove_themselves_both_ways() {
        for line in include_str!("tests/signatures.txt").lines().skip(1) {
            let [name, key, proof, stub] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let proven = |spec: Value| proven_key(&spec).is_ok_and(|found| STANDARD.encode(found) == key);
            let of = |uid| json!({"pkixPublicKey": key, "proofOfPossession": proof, "podUID": uid});
            assert!(proven(of("uid")) && !proven(of("another")), "{name}");
            let mut forged = STANDARD.decode(stub).expect("base64");
            *forged.last_mut().expect("a signature") ^= 1;
            assert!(proven(json!({"stubPKCS10Request": stub})), "{name}");
            assert!(!proven(json!({"stubPKCS10Request": STANDARD.encode(forged)})), "{name}");
        }
    }
}
