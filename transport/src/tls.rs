//! TLS from PEM files. Certificates are judged as by Go, for which the recipes that make them are written.

mod authorities;
mod handshake;
mod provider;
mod restrictions;

use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, ServerConfig};

pub use self::authorities::{Authorities, Distrust, Role};
pub use self::handshake::{Clients, Trust};
pub use self::provider::{provider, provider_of, signing_key};
pub use self::restrictions::{Restrictions, common_name};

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

/// Certificates or a key, and what errors call them.
pub struct Pem {
    /// A file's path, or a field's place.
    pub name: String,
    /// The text.
    pub bytes: Vec<u8>,
}

impl Pem {
    /// That of a file.
    ///
    /// # Errors
    /// If it can't be read.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let name = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|source| TlsError::Read { path: name.clone(), source })?;
        Ok(Self { name, bytes })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certs: Vec<_> = rustls_pemfile::certs(&mut self.bytes.as_slice()).filter_map(Result::ok).collect();
        if certs.is_empty() {
            return Err(TlsError::Empty { path: self.name.clone(), what: "certificate" });
        }
        Ok(certs)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let key = rustls_pemfile::private_key(&mut self.bytes.as_slice()).ok().flatten();
        key.ok_or_else(|| TlsError::Empty { path: self.name.clone(), what: "private key" })
    }
}

fn settings(error: impl std::fmt::Display) -> TlsError {
    TlsError::Settings(error.to_string())
}

/// The hosts that the first certificate of a file is for, and its common name.
///
/// # Errors
/// If the file holds none.
pub fn names(cert: &Path) -> Result<Vec<String>, TlsError> {
    let chain = Pem::read(cert)?.certificates()?;
    let own = chain.first().and_then(|der| webpki::EndEntityCert::try_from(der).ok());
    let hosts = own.iter().flat_map(|own| own.valid_dns_names()).map(str::to_owned);
    Ok(hosts.chain(chain.first().and_then(common_name)).collect())
}

/// A certificate and its key, from files.
///
/// # Errors
/// If a file can't be read, or the key is another's.
pub fn identity(cert: &Path, own: &Path) -> Result<Arc<SingleCertAndKey>, TlsError> {
    pair(&Pem::read(cert)?, &Pem::read(own)?)
}

/// A certificate and its key. rustls would refuse one of version 1 when it holds them against each other.
///
/// # Errors
/// If one of them isn't there, or the key is another's.
pub fn pair(cert: &Pem, own: &Pem) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let chain = cert.certificates()?;
    let signer = signing_key(&own.key()?).map_err(settings)?;
    let shown = chain.first().and_then(|der| authorities::parse(der)).map(|it| it.tbs_certificate.subject_pki.raw);
    if shown.is_none() || shown != signer.public_key().as_deref() {
        return Err(settings(format!("{} isn't the key of {}", own.name, cert.name)));
    }
    Ok(Arc::new(CertifiedKey::new(chain, signer).into()))
}

/// What a server speaks; by default all that is safe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// Not TLS 1.2.
    pub is_tls13_only: bool,
    /// As for [`provider_of`].
    pub cipher_suites: Vec<String>,
}

/// The server's side, for HTTP/2 and HTTP/1.1.
///
/// # Errors
/// As [`identity`].
pub fn server(clients: Clients, (cert, key): (&Path, &Path), terms: &Terms) -> Result<Arc<ServerConfig>, TlsError> {
    let (mut provider, _) = provider_of(&terms.cipher_suites);
    let versions = if terms.is_tls13_only { &[&rustls::version::TLS13][..] } else { rustls::DEFAULT_VERSIONS };
    // This order counts only in `suited`.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let mut server = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)
        .map_err(settings)?
        .with_client_cert_verifier(Arc::new(clients))
        .with_cert_resolver(identity(cert, key)?);
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(server))
}

/// A [`server`] for a client who offers these suites. Who likes AES-256 best, as OpenSSL and rustls do, gets AES-128 if he has it: ten
/// rounds instead of fourteen. Who begins with ChaCha has no AES in his processor, and gets that. Source: Go `crypto/tls`, `aesgcmPreferred`.
#[must_use]
pub fn suited(mut server: Arc<ServerConfig>, offered: &[CipherSuite]) -> Arc<ServerConfig> {
    if offered.first() == Some(&CipherSuite::TLS13_AES_256_GCM_SHA384) {
        Arc::make_mut(&mut server).ignore_client_order = true;
    }
    server
}

/// The client's side, with a certificate of its own if one is given.
///
/// # Errors
/// As [`identity`].
pub fn client(trust: Trust, own: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(settings)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    Ok(Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => builder.with_client_cert_resolver(identity(cert, key)?),
    }))
}

/// The same client, who takes any server's certificate. It resumes no sessions: they would be the other's too.
#[must_use]
pub fn believing(client: &ClientConfig) -> Arc<ClientConfig> {
    let mut believing = client.clone();
    believing.dangerous().set_certificate_verifier(Arc::new(Trust::Anyone));
    believing.resumption = rustls::client::Resumption::disabled();
    Arc::new(believing)
}

impl Trust {
    /// The authorities of a file, or, without one, the system's.
    ///
    /// # Errors
    /// As [`Authorities::read`].
    pub fn of_file(file: Option<&Path>) -> Result<Self, TlsError> {
        file.map_or_else(|| Ok(Self::system()), |file| Ok(Self::Authorities(Authorities::read(file)?.into())))
    }

    /// Those of a `caBundle`, in PEM, or, if it is empty, the system's.
    #[must_use]
    pub fn of_bundle(mut pem: &[u8]) -> Self {
        if pem.is_empty() {
            return Self::system();
        }
        Self::among(rustls_pemfile::certs(&mut pem).filter_map(Result::ok))
    }

    /// Those among these that can be read.
    pub fn among(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::Authorities(Authorities::among(certificates).into())
    }

    /// Read once, as by Go: they are hundreds of files.
    fn system() -> Self {
        static SYSTEM: LazyLock<Arc<Authorities>> =
            LazyLock::new(|| Authorities::among(rustls_native_certs::load_native_certs().certs).into());
        Self::Authorities(SYSTEM.clone())
    }
}
