//! Whether authorities have signed a certificate.
//!
//! Some that Go takes and the web doesn't are taken here, for `openssl` makes them when it is used as everybody does: those of
//! version 1 (`x509 -req`), those that are authorities themselves (`req -x509`), and those for any extended usage.

use std::path::Path;
use std::time::Duration;

use rustls::DistinguishedName;
use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage, RawPublicKeyEntity, RevocationOptionsBuilder, UnknownStatusPolicy};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use super::provider::algorithms;
use super::{Pem, Restrictions, TlsError};

/// Of the certificates that come with one, the first so many may lie on its path.
const INTERMEDIATES_MAX: usize = 4;

/// `anyExtendedKeyUsage`, 2.5.29.37.0. Source: RFC 5280 §4.2.1.12.
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

/// Those who are trusted.
#[derive(Debug, Default)]
pub struct Authorities {
    all: Vec<Authority>,
    restrictions: Restrictions,
}

#[derive(Debug)]
struct Authority {
    der: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
    subject: Vec<u8>,
    key: SubjectPublicKeyInfoDer<'static>,
    /// Its first and last second.
    period: (i64, i64),
    /// Else it is trusted as itself alone.
    may_sign: bool,
}

/// As what a certificate is shown.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// By who dials.
    Client,
    /// By who is dialled.
    Server,
}

/// Why a certificate isn't believed; in Go's words, which people search for.
#[derive(Debug, thiserror::Error)]
pub enum Distrust {
    /// It can't be read.
    #[error("x509: malformed certificate")]
    Malformed,
    /// Its time is another.
    #[error("x509: certificate has expired or is not yet valid: it is good from {0} to {1}")]
    Untimely(String, String),
    /// Nobody who is trusted has signed it.
    #[error("x509: certificate signed by unknown authority")]
    UnknownAuthority,
    /// It is for the other [`Role`].
    #[error("x509: certificate specifies an incompatible key usage")]
    Usage,
    /// It has none of the names that [`Restrictions`] ask for.
    #[error("x509: certificate has none of the allowed names")]
    Name,
    /// Something about its chain, or it is revoked.
    #[error("x509: {0}")]
    Other(Error),
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, certificate)| certificate)
}

/// Whether a key has signed a message, in one of these ways.
pub(super) fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    ways: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = RawPublicKeyEntity::try_from(key);
    key.is_ok_and(|key| ways.iter().any(|way| key.verify_signature(*way, message, signature).is_ok()))
}

fn period(certificate: &X509Certificate<'_>) -> (i64, i64) {
    (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp())
}

fn is_within((first, last): (i64, i64), now: i64) -> bool {
    (first..=last).contains(&now)
}

impl Role {
    fn is_of(self, certificate: &X509Certificate<'_>) -> bool {
        match (certificate.extended_key_usage(), self) {
            (Ok(Some(usage)), Self::Client) => usage.value.any || usage.value.client_auth,
            (Ok(Some(usage)), Self::Server) => usage.value.any || usage.value.server_auth,
            (unsaid, _) => unsaid.is_ok(),
        }
    }
}

impl Authority {
    fn of(der: CertificateDer<'static>) -> Option<Self> {
        let (anchor, parsed) = (webpki::anchor_from_trusted_cert(&der).ok()?.to_owned(), parse(&der)?);
        let (subject, key) = (parsed.subject().as_raw().to_vec(), parsed.public_key().raw.to_vec().into());
        // Source: Go's `CheckSignatureFrom`.
        let may_sign = (parsed.version() == X509Version::V1 || parsed.is_ca())
            && parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        Some(Self { period: period(&parsed), may_sign, der, anchor, subject, key })
    }

    /// With nobody between. Names aren't looked at, so there must be no constraints on them.
    fn has_signed(&self, own: &X509Certificate<'_>) -> bool {
        self.may_sign
            && self.subject == own.issuer().as_raw()
            && self.anchor.name_constraints.is_none()
            && is_signed(&self.key, algorithms().all, own.tbs_certificate.as_ref(), &own.signature_value.data)
    }
}

impl Authorities {
    /// Those of a file, which must have some, and nothing that is unreadable.
    ///
    /// # Errors
    /// If it hasn't.
    pub fn read(file: &Path) -> Result<Self, TlsError> {
        let all: Option<_> = Pem::read(file)?.certificates()?.into_iter().map(Authority::of).collect();
        let all = all.ok_or_else(|| TlsError::Settings(format!("{}: a certificate can't be read", file.display())))?;
        Ok(Self { all, ..Self::default() })
    }

    /// Those among some certificates that can be read.
    pub(super) fn among(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self { all: certificates.into_iter().filter_map(Authority::of).collect(), ..Self::default() }
    }

    /// The same, but not for all that they have signed.
    #[must_use]
    pub fn restricted(self, restrictions: Restrictions) -> Self {
        Self { restrictions, ..self }
    }

    /// Whether a certificate is among both.
    #[must_use]
    pub fn overlap(&self, others: &Self) -> bool {
        self.all.iter().any(|one| others.all.iter().any(|other| one.der == other.der))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = DistinguishedName> {
        self.all.iter().map(|one| one.subject.clone().into())
    }

    /// The last second up to which a certificate, with the `others` that came with it, is surely as good as it is `now`. Whose
    /// it is isn't looked at.
    ///
    /// # Errors
    /// Why it isn't good.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: i64,
    ) -> Result<i64, Distrust> {
        let own = parse(der).ok_or(Distrust::Malformed)?;
        if !is_within(period(&own), now) {
            return Err(Distrust::Untimely(
                own.validity().not_before.to_string(),
                own.validity().not_after.to_string(),
            ));
        }
        if !role.is_of(&own) {
            return Err(Distrust::Usage);
        }
        if !self.restrictions.allow_name(der) {
            return Err(Distrust::Name);
        }
        let current = || self.all.iter().filter(|one| is_within(one.period, now));
        let anchors: Vec<TrustAnchor<'_>> =
            current().filter(|one| one.may_sign).map(|one| one.anchor.clone()).collect();
        match self.find_path(der, others, &anchors, role, now) {
            Ok(()) => {}
            // Only along a path is it known that nothing is revoked.
            Err(error) if !self.restrictions.revoked.is_empty() => return Err(Distrust::Other(error)),
            Err(_) if current().any(|one| one.der == *der) => {}
            Err(Error::UnsupportedCertVersion | Error::CaUsedAsEndEntity)
                if current().any(|one| one.has_signed(&own)) => {}
            Err(Error::UnsupportedCertVersion | Error::CaUsedAsEndEntity | Error::UnknownIssuer) => {
                return Err(Distrust::UnknownAuthority);
            }
            Err(other) => return Err(Distrust::Other(other)),
        }
        let others = others.iter().filter_map(|der| parse(der)).map(|one| period(&one));
        let ends = others.chain(current().map(|one| one.period)).map(|(_, last)| last);
        Ok(ends.filter(|last| *last >= now).fold(period(&own).1, i64::min))
    }

    fn find_path(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        anchors: &[TrustAnchor<'_>],
        role: Role,
        now: i64,
    ) -> Result<(), Error> {
        let (own, now) =
            (EndEntityCert::try_from(own)?, UnixTime::since_unix_epoch(Duration::from_secs(now.unsigned_abs())));
        // Nobody is known yet, and every order of them is tried, each time parsing them all: fifty small ones take a minute.
        let others = &others[..others.len().min(INTERMEDIATES_MAX)];
        let lists: Vec<_> = self.restrictions.revoked.iter().collect();
        // A list is one authority's; of others' certificates it says nothing.
        let revoked = RevocationOptionsBuilder::new(&lists)
            .ok()
            .map(|it| it.with_status_policy(UnknownStatusPolicy::Allow).build());
        let good_for =
            |usage| own.verify_for_usage(algorithms().all, anchors, others, now, usage, revoked, None).map(drop);
        let usage = match role {
            Role::Client => KeyUsage::client_auth(),
            Role::Server => KeyUsage::server_auth(),
        };
        good_for(usage).or_else(|error| match error {
            Error::RequiredEkuNotFoundContext(_) => good_for(KeyUsage::required_if_present(ANY_USAGE)),
            other => Err(other),
        })
    }
}
