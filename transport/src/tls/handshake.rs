//! What is looked at within a handshake. Whoever may be believed for his certificate, now or later, must sign with its key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};

use super::authorities::{Authorities, Distrust, Role, is_signed, parse};
use super::provider::algorithms;

/// What a server wants of its clients' certificates.
#[derive(Debug)]
pub struct Clients {
    asked_for: Vec<DistinguishedName>,
    /// Without them, whoever has the connection judges.
    judges: Option<Authorities>,
    is_demanded: bool,
}

impl Clients {
    /// Asks for a certificate of these authorities, and takes any, or none: it is yet to be judged, by [`Authorities::verify`].
    #[must_use]
    pub fn unjudged(asked_for: &[&Authorities]) -> Self {
        Self { asked_for: asked_for.iter().flat_map(|it| it.names()).collect(), judges: None, is_demanded: false }
    }

    /// Takes a certificate of these authorities, or none.
    #[must_use]
    pub fn optional(judges: Authorities) -> Self {
        Self { asked_for: judges.names().collect(), judges: Some(judges), is_demanded: false }
    }

    /// Takes nothing but a certificate of these authorities.
    #[must_use]
    pub fn demanded(judges: Authorities) -> Self {
        Self { is_demanded: true, ..Self::optional(judges) }
    }
}

/// By these the client is sent the alert that tells him what to mend.
fn refusal(why: Distrust) -> CertificateError {
    match why {
        Distrust::Malformed => CertificateError::BadEncoding,
        Distrust::Untimely(..) => CertificateError::Expired,
        Distrust::UnknownAuthority => CertificateError::UnknownIssuer,
        Distrust::Usage => CertificateError::InvalidPurpose,
        Distrust::Name => CertificateError::ApplicationVerificationFailure,
        Distrust::Other(webpki::Error::CertRevoked) => CertificateError::Revoked,
        Distrust::Other(other) => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

/// By whose certificates another server is known.
#[derive(Debug)]
pub enum Trust {
    /// Those that these authorities signed.
    Authorities(Arc<Authorities>),
    /// Any: what is asked is known by its address alone. As anybody can make one, it may have a key of any kind and size.
    Anyone,
}

/// rustls would refuse to look into a certificate of version 1.
fn key_of<'a>(der: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, CertificateError> {
    parse(der).map(|own| own.tbs_certificate.subject_pki.raw.into()).ok_or(CertificateError::BadEncoding)
}

fn verify_tls12(
    message: &[u8],
    own: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let ways = algorithms().mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let is_his = is_signed(&key_of(own)?, ways.map_or(&[], |(_, ways)| ways), message, signed.signature());
    is_his.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_demanded
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.asked_for
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(judges) = &self.judges {
            judges.verify(own, others, Role::Client, now.as_secs().cast_signed()).map_err(refusal)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(own)?, signed, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Self::Authorities(authorities) = self {
            let verified = authorities.verify(own, others, Role::Server, now.as_secs().cast_signed());
            verified.map_err(|why| Error::General(why.to_string()))?;
            rustls::client::verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Self::Authorities(_) => verify_tls12(message, own, signed),
            Self::Anyone => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Self::Authorities(_) => verify_tls13_signature_with_raw_key(message, &key_of(own)?, signed, &algorithms()),
            Self::Anyone => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
