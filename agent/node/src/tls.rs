//! TLS of the agent's server, and of probes that ask pods over HTTPS.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};

use crate::config::Serving;

/// Why the agent can't serve.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM file is missing or damaged.
    #[error("reading {path}: {what}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// Certificate and key don't fit, or the CA is of no use.
    #[error("the serving certificate can't be used: {0}")]
    Unusable(String),
}

fn file_error(path: &Path, what: &dyn std::fmt::Display) -> TlsError {
    TlsError::File { path: path.to_path_buf(), what: what.to_string() }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let list = CertificateDer::pem_file_iter(path).map_err(|e| file_error(path, &e))?;
    list.collect::<Result<_, _>>().map_err(|e| file_error(path, &e))
}

/// The server's TLS, which follows its files: whoever renews a certificate needn't restart the agent.
pub(crate) struct Renewed {
    serving: Serving,
    /// When the files were written that `config` is of.
    written: [Option<SystemTime>; 3],
    config: Arc<ServerConfig>,
}

fn written(serving: &Serving) -> [Option<SystemTime>; 3] {
    [&serving.cert, &serving.key, &serving.client_ca].map(|file| file.metadata().and_then(|it| it.modified()).ok())
}

impl Renewed {
    pub(crate) fn read(serving: &Serving) -> Result<Self, TlsError> {
        Ok(Self { written: written(serving), config: server(serving)?, serving: serving.clone() })
    }

    /// What a new connection gets. Until certificate and key fit each other again, that is the old pair.
    pub(crate) fn config(&mut self) -> Arc<ServerConfig> {
        if self.written != written(&self.serving) {
            match Self::read(&self.serving) {
                Ok(renewed) => *self = renewed,
                Err(error) => tracing::warn!(%error, "the agent goes on with the certificate that it had"),
            }
        }
        self.config.clone()
    }
}

/// TLS that checks a client's certificate, if it shows one, against the CA.
fn server(serving: &Serving) -> Result<Arc<ServerConfig>, TlsError> {
    let unusable = |error: &dyn std::fmt::Display| TlsError::Unusable(error.to_string());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&serving.client_ca)? {
        roots.add(certificate).map_err(|e| file_error(&serving.client_ca, &e))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let verifier = verifier.allow_unauthenticated().build().map_err(|e| unusable(&e))?;
    let key = PrivateKeyDer::from_pem_file(&serving.key).map_err(|e| file_error(&serving.key, &e))?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| unusable(&e))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates(&serving.cert)?, key)
        .map_err(|e| unusable(&e))?;
    Ok(Arc::new(config))
}

/// Whose a certificate is, and how long: its connection may last longer.
#[derive(Clone)]
pub(crate) struct Certified {
    /// The common name; of several the last, as in Go.
    pub(crate) name: String,
    /// The organisations.
    pub(crate) groups: Vec<String>,
    /// The last second, since the epoch.
    pub(crate) until: i64,
}

/// What a certificate says, once it was verified.
pub(crate) fn certified(certificate: &CertificateDer<'_>) -> Option<Certified> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let subject = parsed.subject();
    let name = subject.iter_common_name().last()?.as_str().ok()?.to_owned();
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok().map(str::to_owned)).collect();
    Some(Certified { name, groups, until: parsed.validity().not_after.timestamp() })
}

/// TLS that believes any certificate: a probe asks whether a pod answers, not who it is; and who joins a cluster looks at what
/// the server shows before he says anything.
///
/// # Panics
/// Never: the provider has the versions that are asked for.
///
/// Source: kubelet `prober`, whose transport sets `InsecureSkipVerify`.
pub fn unverified() -> Arc<ClientConfig> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        // The provider was made with the versions that are asked for.
        .unwrap_or_else(|error| panic!("ring lacks the default TLS versions: {error}"));
    let config = builder.dangerous().with_custom_certificate_verifier(Arc::new(Anyone { schemes }));
    Arc::new(config.with_no_client_auth())
}

#[derive(Debug)]
struct Anyone {
    schemes: Vec<SignatureScheme>,
}

impl ServerCertVerifier for Anyone {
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
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}
