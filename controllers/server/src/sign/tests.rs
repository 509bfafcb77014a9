//! The requests were made by `openssl req`: rcgen can't write such.

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;

use super::*;

const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const NODE_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";

/// `/CN=jane/O=dev/O=ops`, a key of P-384 that signed with SHA-256.
const TWO_GROUPS: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBJDCBqgIBADArMQ0wCwYDVQQDDARqYW5lMQwwCgYDVQQKDANkZXYxDDAKBgNV
BAoMA29wczB2MBAGByqGSM49AgEGBSuBBAAiA2IABB4vNSgXVr4WDlnkMjglmIuN
JIm/6xMqdyfbrE+EWOUDOMqx/Qh5vQD4uHT4K8tY0W1DYEnPUY6KDmL+s5hYBQHp
p0WaCkl1Q6JOpM0qyIFwFIiTdU4Diqk7uS6tCqnS3KAAMAoGCCqGSM49BAMCA2kA
MGYCMQCS3UzUNpYtubr9AxNPaHzznYy+4Hy2iaV/gm79pJ66wHz0k1g/Q0gER2vm
3Zwj0t4CMQC24VoDuFrXwpMTv1BcW8d188Eo9TZuPXGdWnlV6h8jw7+b7azCxMw+
ThIIT4nqda4=
-----END CERTIFICATE REQUEST-----";
/// `/O=dev+O=ops/CN=jane`, as Go writes groups; for `a.example` and 192.0.2.1.
const ONE_SET: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBEjCBuAIBADApMRgwCgYDVQQKDANkZXYwCgYDVQQKDANvcHMxDTALBgNVBAMM
BGphbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS4WPRywGBz+o5jN4dghQXC
XQPlgYJ62LB/3ZLhNruxHHjmCi7jTRaoahpEohJYOAHhgmmHR9wMHOrNYoeBibRK
oC0wKwYJKoZIhvcNAQkOMR4wHDAaBgNVHREEEzARgglhLmV4YW1wbGWHBMAAAgEw
CgYIKoZIzj0EAwIDSQAwRgIhANZBtt96bL4lWrnzXTDcIvFoqISvulu9MB/ULycl
JmNNAiEAoTuBbIKSkeLhqUk2uFL0Cz6JyE/lC4upRmrdKVRmKEE=
-----END CERTIFICATE REQUEST-----";
/// `/CN=jane/O=system:masters/O=dev`.
const MASTER: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIHwMIGYAgEAMDYxDTALBgNVBAMMBGphbmUxFzAVBgNVBAoMDnN5c3RlbTptYXN0
ZXJzMQwwCgYDVQQKDANkZXYwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS4WPRy
wGBz+o5jN4dghQXCXQPlgYJ62LB/3ZLhNruxHHjmCi7jTRaoahpEohJYOAHhgmmH
R9wMHOrNYoeBibRKoAAwCgYIKoZIzj0EAwIDRwAwRAIgdxP0pVHqhN1DjxUUeWVe
h/o/tzuMI+ru48x3Hl/lS5gCIEznGOVkbSF90cP8D0ngTlAI/O5M2QsVSkwo9r0Y
5moW
-----END CERTIFICATE REQUEST-----";
/// `/CN=system:node:a/O=dev/O=system:nodes`.
const MORE_THAN_A_NODE: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIH4MIGfAgEAMD0xFjAUBgNVBAMMDXN5c3RlbTpub2RlOmExDDAKBgNVBAoMA2Rl
djEVMBMGA1UECgwMc3lzdGVtOm5vZGVzMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcD
QgAEuFj0csBgc/qOYzeHYIUFwl0D5YGCetiwf92S4Ta7sRx45gou400WqGoaRKIS
WDgB4YJph0fcDBzqzWKHgYm0SqAAMAoGCCqGSM49BAMCA0gAMEUCIQDZBJG9dhcy
3uLneOBDxnIR142OI0Q/uM1NANU84kzvxwIgfRRfOEzKrhS93C3UEJRzvp2R/fG/
UfP6xs9/mX6FkUg=
-----END CERTIFICATE REQUEST-----";
/// `/CN=admin/CN=system:node:a/O=system:nodes`.
const TWO_NAMES: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIH5MIGhAgEAMD8xDjAMBgNVBAMMBWFkbWluMRYwFAYDVQQDDA1zeXN0ZW06bm9k
ZTphMRUwEwYDVQQKDAxzeXN0ZW06bm9kZXMwWTATBgcqhkjOPQIBBggqhkjOPQMB
BwNCAAS4WPRywGBz+o5jN4dghQXCXQPlgYJ62LB/3ZLhNruxHHjmCi7jTRaoahpE
ohJYOAHhgmmHR9wMHOrNYoeBibRKoAAwCgYIKoZIzj0EAwIDRwAwRAIgVUE7RtJ1
3Ir53RL1gR5U7EuKFcJvb3Z7+UAVsHVho80CIAx5e9OMzJm4FlGB9j3aN3BVwHsU
ITLcWrws4T14MYhg
-----END CERTIFICATE REQUEST-----";
/// `/CN=jane/O=system:masters` in UTF-16, which Go reads.
const WIDE_MASTER: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIH0MIGcAgEAMDoxETAPBgNVBAMeCABqAGEAbgBlMSUwIwYDVQQKHhwAcwB5AHMA
dABlAG0AOgBtAGEAcwB0AGUAcgBzMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE
uFj0csBgc/qOYzeHYIUFwl0D5YGCetiwf92S4Ta7sRx45gou400WqGoaRKISWDgB
4YJph0fcDBzqzWKHgYm0SqAAMAoGCCqGSM49BAMCA0cAMEQCIC6Mf0/a2v2WmI/T
8MV77K0W/eAH/+ouB4hOkf/5KJ/MAiBNXymwoBakOaf5odImzsA7+WZnogfLyVPV
i7BIAcUhyA==
-----END CERTIFICATE REQUEST-----";

fn authority() -> Authority {
    let (key, mut params) = (rcgen::KeyPair::generate().expect("a key"), rcgen::CertificateParams::default());
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    Authority { certificate: params.self_signed(&key).expect("a certificate").pem(), key: key.serialize_pem() }
}

fn request(signer: &str, pem: &str) -> CertificateSigningRequest {
    let spec = json!({"request": STANDARD.encode(pem), "signerName": signer, "usages": ["client auth"]});
    serde_json::from_value(json!({"metadata": {}, "spec": spec})).expect("a request")
}

#[test]
fn a_certificate_has_the_subject_and_the_key_that_were_asked_for() {
    let (authority, read) = (authority(), |pem: &str| parse_x509_pem(pem.as_bytes()).expect("PEM").1);
    for (pem, hosts) in [(TWO_GROUPS, 0), (ONE_SET, 2)] {
        let issued = issue(&authority, &request(CLIENT, pem)).expect("it is signed");
        let (asked, issued, own) = (read(pem), read(&issued), read(&authority.certificate));
        let asked = X509CertificationRequest::from_der(&asked.contents).expect("a request").1;
        let (asked, issued) = (asked.certification_request_info, issued.parse_x509().expect("a certificate"));
        assert_eq!(issued.subject().as_raw(), asked.subject.as_raw(), "{}", issued.subject());
        assert_eq!(issued.public_key().raw, asked.subject_pki.raw);
        let names = issued.subject_alternative_name().expect("at most one");
        assert_eq!(names.map_or(0, |names| names.value.general_names.len()), hosts);
        issued.verify_signature(Some(own.parse_x509().expect("a certificate").public_key())).expect("it is ours");
    }
}

#[test]
fn every_name_and_group_is_judged() {
    let authority = authority();
    for (signer, pem, why) in [
        (CLIENT, MASTER, "system:masters"),
        (NODE_CLIENT, MORE_THAN_A_NODE, "alone"),
        (NODE_CLIENT, TWO_NAMES, "more than one"),
        (CLIENT, WIDE_MASTER, "can't be read"),
    ] {
        let issued = issue(&authority, &request(signer, pem));
        assert!(issued.as_ref().is_err_and(|said| said.contains(why)), "{why}: {issued:?}");
    }
}

#[test]
fn a_request_that_its_key_did_not_sign_is_refused() {
    let mut der = parse_x509_pem(TWO_GROUPS.as_bytes()).expect("PEM").1.contents;
    let name = der.windows(4).position(|word| word == b"jane").expect("her name");
    der[name] = b'k';
    let forged =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n", STANDARD.encode(der));
    assert!(issue(&authority(), &request(CLIENT, &forged)).is_err_and(|said| said.contains("signature")));
}

#[test]
fn a_certificate_says_when_it_expires() {
    let mut request = request(CLIENT, TWO_GROUPS);
    request.spec.expiration_seconds = Some(600);
    assert_eq!(expires(&request), None);
    let now = || OffsetDateTime::now_utc().unix_timestamp();
    let (before, issued) = (now(), issue(&authority(), &request).expect("it is signed"));
    request.status = serde_json::from_value(json!({"certificate": STANDARD.encode(issued)})).expect("a status");
    assert!((before..=now()).contains(&(expires(&request).expect("a time") - 600)));
}
