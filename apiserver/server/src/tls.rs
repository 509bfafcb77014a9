//! TLS material: the server's own, and the client's towards node agents.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};

use crate::config::{Config, KubeletClient};

/// A certificate or key that can't be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file can't be read.
    #[error("reading {path}")]
    Read {
        /// The file.
        path: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// The file holds nothing usable.
    #[error("{path} holds no {what}")]
    Empty {
        /// The file.
        path: String,
        /// What was looked for.
        what: &'static str,
    },
    /// The pieces don't fit together.
    #[error("TLS settings: {0}")]
    Settings(String),
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.display().to_string(), source })
}

/// Those of a file; there is one at least.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read(path)?;
    let certs: Vec<_> = rustls_pemfile::certs(&mut pem.as_slice()).filter_map(Result::ok).collect();
    if certs.is_empty() {
        return Err(TlsError::Empty { path: path.display().to_string(), what: "certificate" });
    }
    Ok(certs)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read(path)?;
    let key = rustls_pemfile::private_key(&mut pem.as_slice()).ok().flatten();
    key.ok_or_else(|| TlsError::Empty { path: path.display().to_string(), what: "private key" })
}

fn roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for cert in certificates(path)? {
        roots.add(cert).map_err(|e| TlsError::Settings(format!("{}: {e}", path.display())))?;
    }
    Ok(roots)
}

fn settings(error: impl std::fmt::Display) -> TlsError {
    TlsError::Settings(error.to_string())
}

/// The server's side; `verifier` looks at what clients show.
pub(crate) fn server(config: &Config, verifier: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(settings)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates(&config.tls_cert)?, key(&config.tls_key)?)
        .map_err(settings)?;
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(server))
}

/// By whose certificates another server is known.
pub(crate) enum Trust {
    /// Those that these authorities signed.
    Authorities(RootCertStore),
    /// Those that the system trusts.
    System,
    /// Any: what is asked is known by its address alone.
    Anyone,
}

/// The client's side towards node agents.
pub(crate) fn kubelet(client: &KubeletClient) -> Result<Arc<ClientConfig>, TlsError> {
    self::client(Trust::Authorities(roots(&client.ca)?), Some((&client.cert, &client.key)))
}

/// The client's side, with a certificate of its own if one is given.
pub(crate) fn client(trust: Trust, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.map_err(settings)?;
    let builder = match trust {
        Trust::Anyone => builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(provider))),
        Trust::System => builder.with_root_certificates(store(rustls_native_certs::load_native_certs().certs)),
        Trust::Authorities(roots) => builder.with_root_certificates(roots),
    };
    let config = match identity {
        None => builder.with_no_client_auth(),
        Some((cert, own)) => builder.with_client_auth_cert(certificates(cert)?, key(own)?).map_err(settings)?,
    };
    Ok(Arc::new(config))
}

/// The authorities of a file, or, without one, the system's.
pub(crate) fn trust(file: Option<&Path>) -> Result<Trust, TlsError> {
    file.map_or(Ok(Trust::System), |file| roots(file).map(Trust::Authorities))
}

/// Authorities in PEM.
pub(crate) fn authorities(mut pem: &[u8]) -> Trust {
    Trust::Authorities(store(rustls_pemfile::certs(&mut pem).filter_map(Result::ok)))
}

fn store(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

/// Takes whatever certificate is shown, but not that another server shows it: who signs the handshake must have its key.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
