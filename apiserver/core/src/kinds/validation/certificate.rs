//! Requests for certificates, the names of their signers, and bundles of whom to trust.
//!
//! Source: `pkg/apis/certificates/validation/validation.go`.

use std::collections::BTreeMap;

use api::names;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_parser::prelude::{FromDer as _, Pem, X509CertificationRequest, parse_x509_certificate, parse_x509_pem};

use super::causes::{Causes, Place};
use super::{Seen, pem, signature};
use crate::lifecycle::Part;
use crate::meta::{self, items, text};

/// Shortest life of a certificate, in seconds.
const SECONDS_MIN: i64 = 600;
const DOMAIN_BYTES_MAX: usize = 253;
/// Room for `domain/namespace.name`.
const SIGNER_BYTES_MAX: usize = 571;
const BUNDLE_BYTES_MAX: usize = 1 << 20;
/// Conditions that are true for ever once they are there.
const DECISIONS: [&str; 3] = ["Approved", "Denied", "Failed"];
/// What a key may be used for.
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

pub(super) fn check(spec: &Value, causes: &mut Causes) {
    if crate::kinds::certificate::subject(spec).is_none() {
        causes.invalid("spec.request", &spec["request"], "PEM block type must be CERTIFICATE REQUEST");
    } else if is_self_signed(spec) == Some(false) {
        causes.invalid("spec.request", &spec["request"], "its signature is not by its key");
    }
    match text(spec, "/signerName") {
        "" => causes.required("spec.signerName", ""),
        name @ "kubernetes.io/legacy-unknown" => {
            causes.invalid(
                "spec.signerName",
                &name.into(),
                "the legacy signerName is not allowed via this API version",
            );
        }
        name => signer(name, causes),
    }
    let (usages, mut seen) = (items(spec, "/usages"), Seen::new());
    if usages.is_empty() {
        causes.required("spec.usages", "");
    }
    for (index, usage) in usages.iter().filter_map(Value::as_str).enumerate() {
        let place = format!("spec.usages[{index}]");
        if !USAGES.contains(&usage) {
            causes.unsupported(&place, usage, &USAGES);
        }
        if seen.again(usage) {
            causes.duplicate(place, usage);
        }
    }
    if let Some(seconds) = spec["expirationSeconds"].as_i64().filter(|seconds| *seconds < SECONDS_MIN) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        causes.invalid("spec.expirationSeconds", &seconds.into(), why);
    }
}

/// `None` leaves the question to the signer.
fn is_self_signed(spec: &Value) -> Option<bool> {
    let (_, pem) = parse_x509_pem(&STANDARD.decode(text(spec, "/request")).ok()?).ok()?;
    signature::is_self_signed(&X509CertificationRequest::from_der(&pem.contents).ok()?.1)
}

pub(super) fn signer(name: &str, causes: &mut Causes) {
    signer_at(name, &Place::OBJECT.field("spec.signerName"), causes);
}

/// The name of a signer: a domain and one step of a path.
pub(super) fn signer_at(name: &str, place: &Place<'_>, causes: &mut Causes) {
    if name.is_empty() {
        return causes.required(place, "");
    }
    let Some((domain, path)) = name.split_once('/').filter(|(_, path)| !path.contains('/')) else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return causes.invalid(place, &name.into(), why);
    };
    if domain.len() > DOMAIN_BYTES_MAX {
        causes.too_long(place, DOMAIN_BYTES_MAX);
    }
    causes.invalid_text(place, domain, first_bad_label(domain, names::dns1123_label));
    if !domain.contains('.') {
        causes.invalid(place, &domain.into(), "should be a domain with at least two segments separated by dots");
    }
    causes.invalid_text(place, path, first_bad_label(path, names::dns1123_subdomain));
    if name.len() > SIGNER_BYTES_MAX {
        causes.too_long(place, SIGNER_BYTES_MAX);
    }
}

fn first_bad_label(name: &str, objections: fn(&str) -> Vec<String>) -> Vec<String> {
    let Some(label) = name.split('.').find(|label| !objections(label).is_empty()) else { return Vec::new() };
    objections(label).iter().map(|why| format!("validating label {label:?}: {why}")).collect()
}

pub(super) fn has_certificates(pem: &[u8]) -> bool {
    let mut blocks = Pem::iter_from_buffer(pem).peekable();
    blocks.peek().is_some() && blocks.all(|block| block.is_ok_and(|block| block.parse_x509().is_ok()))
}

/// A decision is made by `approval`, once, and a certificate is issued once.
pub(super) fn status(part: Part, old: &Value, new: &Value, causes: &mut Causes) {
    const FIELD: &str = "status.conditions";
    let find =
        |request: &Value, ty: &str| items(request, "/status/conditions").iter().position(|one| one["type"] == ty);
    conditions(new, causes);
    for ty in DECISIONS {
        match (find(old, ty), find(new, ty)) {
            (Some(_), None) => causes.forbidden(FIELD, &format!("updates may not remove a condition of type {ty:?}")),
            (None, Some(_)) if part != Part::Approval && ty != "Failed" => {
                causes.forbidden(FIELD, &format!("updates may not add a condition of type {ty:?}"))
            }
            _ => {}
        }
    }
    if find(new, "Approved").and(find(new, "Denied")).is_some() {
        causes.invalid_part(FIELD, "Approved and Denied conditions are mutually exclusive");
    }
    match [old, new].map(|request| text(request, "/status/certificate")) {
        [was, is] if was == is => {}
        ["", is] => causes.invalid_text("status.certificate", "<certificate data>", Vec::from_iter(fault_of_chain(is))),
        _ => causes.forbidden("status.certificate", "updates may not modify existing certificate content"),
    }
}

fn conditions(request: &Value, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, condition) in items(request, "/status/conditions").iter().enumerate() {
        let (ty, place) = (text(condition, "/type"), Place::OBJECT.item("status.conditions", index));
        if ty.is_empty() {
            causes.required(place.field("type"), "");
        }
        let states: &[&str] = if DECISIONS.contains(&ty) { &["True"] } else { &["False", "True", "Unknown"] };
        match text(condition, "/status") {
            "" => causes.required(place.field("status"), ""),
            state if !states.contains(&state) => causes.unsupported(place.field("status"), state, states),
            _ => {}
        }
        if seen.again(ty) {
            causes.duplicate(place.field("type"), ty);
        }
    }
}

fn fault_of_chain(base64: &str) -> Option<String> {
    let blocks = pem::blocks(&String::from_utf8_lossy(&STANDARD.decode(base64).unwrap_or_default()));
    if blocks.is_empty() {
        return Some("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    blocks.iter().find_map(|block| match block.label.as_str() {
        "CERTIFICATE" if block.has_headers => Some("no PEM block headers are permitted".to_owned()),
        "CERTIFICATE" => parse_x509_certificate(&block.content).err().map(|_| "x509: malformed certificate".to_owned()),
        other => Some(format!("only CERTIFICATE PEM blocks are allowed, found {other:?}")),
    })
}

/// A signer's bundle is named after it, and no other looks as if it were.
pub(super) fn bundle(bundle: &Value, causes: &mut Causes) {
    let (name, of) = (meta::name(bundle), text(bundle, "/spec/signerName"));
    let prefix = format!("{of}/").replace('/', ":");
    let objections = match (of, name.strip_prefix(&prefix)) {
        _ if name.is_empty() => Vec::new(),
        ("", _) if name.contains(':') => {
            vec![r#"ClusterTrustBundle without signer name must not have ":" in its name"#.to_owned()]
        }
        ("", _) => names::dns1123_subdomain(name),
        (_, Some(own)) => names::dns1123_subdomain(own),
        (_, None) => vec![format!("ClusterTrustBundle for signerName {of} must be named with prefix {prefix}")],
    };
    causes.invalid_text("metadata.name", name, objections);
    if !of.is_empty() {
        signer(of, causes);
    }
    match text(bundle, "/spec/trustBundle") {
        all if all.len() > BUNDLE_BYTES_MAX => causes.too_long("spec.trustBundle", BUNDLE_BYTES_MAX),
        all => causes.invalid_text("spec.trustBundle", "<value omitted>", anchors(&pem::blocks(all))),
    }
}

/// Objections to what should be certificates of authorities, each once.
fn anchors(blocks: &[pem::Block]) -> Vec<String> {
    let (mut objections, mut places) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (index, block) in blocks.iter().enumerate() {
        let why = if block.label != "CERTIFICATE" {
            &format!("has bad block type: {}", block.label)
        } else if block.has_headers {
            "has PEM block headers"
        } else {
            places.entry(&block.content).or_default().push(index.to_string());
            match parse_x509_certificate(&block.content) {
                Ok(([], anchor)) if anchor.is_ca() => continue,
                Ok(([], _)) => "does not have the CA bit set",
                _ => "does not parse as X.509",
            }
        };
        objections.push(format!("entry {index} {why}"));
    }
    if places.is_empty() {
        objections.push("at least one trust anchor must be provided".to_owned());
    }
    let repeated = places.values().filter(|indices| indices.len() > 1);
    objections.extend(repeated.map(|indices| format!("duplicate trust anchor (indices [{}])", indices.join(" "))));
    objections
}
