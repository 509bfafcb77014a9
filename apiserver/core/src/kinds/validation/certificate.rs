//! Requests for certificates.
//!
//! Source: `pkg/apis/certificates/validation/validation.go`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_parser::pem::Pem;

use super::causes::Causes;
use crate::lifecycle::Part;
use crate::meta::{self, items, text};

/// Shortest life of a certificate, in seconds.
const SECONDS_MIN: i64 = 600;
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
    }
    match text(spec, "/signerName") {
        "" => causes.required("spec.signerName", ""),
        name => signer(name, causes),
    }
    let usages = items(spec, "/usages");
    if usages.is_empty() {
        causes.required("spec.usages", "");
    }
    for (index, usage) in usages.iter().filter_map(Value::as_str).enumerate() {
        let place = format!("spec.usages[{index}]");
        if !USAGES.contains(&usage) {
            causes.unsupported(place, usage, &USAGES);
        } else if usages[..index].iter().any(|other| other == usage) {
            causes.duplicate(place, usage);
        }
    }
    if let Some(seconds) = spec["expirationSeconds"].as_i64().filter(|seconds| *seconds < SECONDS_MIN) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        causes.invalid("spec.expirationSeconds", &seconds.into(), why);
    }
}

pub(super) fn signer(name: &str, causes: &mut Causes) {
    causes.invalid_text("spec.signerName", name, signer_name(name));
}

/// Objections to the name of a signer.
pub(super) fn signer_name(name: &str) -> Vec<String> {
    let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
    Vec::from_iter((!name.contains('/')).then(|| why.to_owned()))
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
    for ty in ["Approved", "Denied", "Failed"] {
        match (find(old, ty), find(new, ty)) {
            (Some(_), None) => causes.forbidden(FIELD, &format!("updates may not remove a condition of type {ty:?}")),
            (None, Some(_)) if part != Part::Approval && ty != "Failed" => {
                causes.forbidden(FIELD, &format!("updates may not add a condition of type {ty:?}"))
            }
            (_, Some(index)) if !meta::has_condition(new, ty) => causes.unsupported_value(
                format_args!("{FIELD}[{index}].status"),
                &new["status"]["conditions"][index]["status"],
                &["True"],
            ),
            _ => {}
        }
    }
    if find(new, "Approved").and(find(new, "Denied")).is_some() {
        causes.invalid_part(FIELD, "Approved and Denied conditions are mutually exclusive");
    }
    match [old, new].map(|request| text(request, "/status/certificate")) {
        [was, is] if was == is => {}
        ["", is] if has_certificates(&STANDARD.decode(is).unwrap_or_default()) => {}
        ["", _] => causes.invalid(
            "status.certificate",
            &"<certificate data>".into(),
            "must contain at least one CERTIFICATE PEM block",
        ),
        _ => causes.forbidden("status.certificate", "updates may not modify existing certificate content"),
    }
}

/// A signer's bundle is named after it, and no other looks as if it were.
pub(super) fn bundle(bundle: &Value, causes: &mut Causes) {
    let (name, of) = (meta::name(bundle), text(bundle, "/spec/signerName"));
    let prefix = format!("{of}/").replace('/', ":");
    let why = if of.is_empty() {
        name.contains(':').then(|| r#"ClusterTrustBundle without signer name must not have ":" in its name"#.to_owned())
    } else {
        signer(of, causes);
        (!name.starts_with(&prefix))
            .then(|| format!("ClusterTrustBundle for signerName {of} must be named with prefix {prefix}"))
    };
    causes.invalid_text("metadata.name", name, Vec::from_iter(why));
    if !has_certificates(text(bundle, "/spec/trustBundle").as_bytes()) {
        causes.invalid("spec.trustBundle", &"<value omitted>".into(), "at least one trust anchor must be provided");
    }
}
