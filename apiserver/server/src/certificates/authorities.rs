//! Whether authorities have signed a client's certificate, and whether he has its key.
//!
//! Two things that Go takes and the web doesn't are taken here: any extended usage, and certificates of version 1. That is what
//! `openssl x509 -req` makes, by which most users of clusters got theirs.

use std::path::Path;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use crate::tls::{self, TlsError};

/// `anyExtendedKeyUsage`, 2.5.29.37.0. Source: RFC 5280 §4.2.1.12.
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

/// Those of one file.
#[derive(Default)]
pub(super) struct Authorities(Vec<Authority>);

struct Authority {
    anchor: TrustAnchor<'static>,
    subject: Vec<u8>,
    key: SubjectPublicKeyInfoDer<'static>,
    /// Its first and last second.
    period: (i64, i64),
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    ring::default_provider().signature_verification_algorithms
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, certificate)| certificate)
}

fn period(certificate: &X509Certificate<'_>) -> (i64, i64) {
    (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp())
}

fn is_within((first, last): (i64, i64), now: i64) -> bool {
    (first..=last).contains(&now)
}

fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    ways: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = RawPublicKeyEntity::try_from(key);
    key.is_ok_and(|key| ways.iter().any(|way| key.verify_signature(*way, message, signature).is_ok()))
}

impl Authority {
    fn of(der: &CertificateDer<'_>) -> Option<Self> {
        let (anchor, parsed) = (webpki::anchor_from_trusted_cert(der).ok()?.to_owned(), parse(der)?);
        let (subject, key) = (parsed.subject().as_raw().to_vec(), parsed.public_key().raw.to_vec().into());
        Some(Self { anchor, subject, key, period: period(&parsed) })
    }

    /// Of a certificate that has no extensions to look at. Nobody looks at its name either, so there must be no constraints.
    fn has_signed(&self, own: &X509Certificate<'_>) -> bool {
        self.subject == own.issuer().as_raw()
            && self.anchor.name_constraints.is_none()
            && is_signed(&self.key, algorithms().all, own.tbs_certificate.as_ref(), &own.signature_value.data)
    }
}

impl Authorities {
    pub(super) fn read(file: &Path) -> Result<Self, TlsError> {
        let all: Option<_> = tls::certificates(file)?.iter().map(Authority::of).collect();
        all.map(Self).ok_or_else(|| TlsError::Settings(format!("{}: a certificate can't be read", file.display())))
    }

    /// The last second up to which a chain, the client's certificate first, is surely as good as `now`.
    ///
    /// # Errors
    /// Why it isn't good.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], now: i64) -> Result<i64, String> {
        let (der, others) = chain.split_first().ok_or("there is none")?;
        let own = parse(der).ok_or("it can't be read")?;
        if !is_within(period(&own), now) {
            return Err(format!("it is good from {} to {}", own.validity().not_before, own.validity().not_after));
        }
        let current: Vec<&Authority> = self.0.iter().filter(|one| is_within(one.period, now)).collect();
        if own.version() != X509Version::V1 {
            let anchors: Vec<TrustAnchor<'_>> = current.iter().map(|one| one.anchor.clone()).collect();
            find_path(der, others, &anchors, now).map_err(|error| error.to_string())?;
        } else if !current.iter().any(|one| one.has_signed(&own)) {
            return Err(webpki::Error::UnknownIssuer.to_string());
        }
        let shown = chain.iter().filter_map(|der| parse(der)).map(|one| period(&one));
        let ends = shown.chain(current.iter().map(|one| one.period)).map(|(_, last)| last);
        Ok(ends.filter(|last| *last >= now).min().unwrap_or(now))
    }
}

fn find_path(
    own: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    now: i64,
) -> Result<(), webpki::Error> {
    let (own, now) =
        (EndEntityCert::try_from(own)?, UnixTime::since_unix_epoch(Duration::from_secs(now.unsigned_abs())));
    let good_for = |usage| own.verify_for_usage(algorithms().all, anchors, others, now, usage, None, None).map(drop);
    good_for(KeyUsage::client_auth()).or_else(|error| match error {
        webpki::Error::RequiredEkuNotFoundContext(_) => good_for(KeyUsage::required_if_present(ANY_USAGE)),
        other => Err(other),
    })
}

/// Asks for a certificate and takes any, or none; but who shows one must sign the handshake with its key.
#[derive(Debug)]
pub(super) struct KeyHolder {
    /// By these a client chooses among his certificates.
    authorities: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl KeyHolder {
    pub(super) fn new(all: [&Authorities; 2]) -> Self {
        let names = all.iter().flat_map(|file| &file.0).map(|one| one.subject.clone().into());
        Self { authorities: names.collect(), algorithms: algorithms() }
    }
}

fn key_of<'a>(der: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, CertificateError> {
    parse(der).map(|own| own.tbs_certificate.subject_pki.raw.into()).ok_or(CertificateError::BadEncoding)
}

impl ClientCertVerifier for KeyHolder {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let ways = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let is_his = is_signed(&key_of(own)?, ways.map_or(&[], |(_, ways)| ways), message, signed.signature());
        is_his.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(own)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
