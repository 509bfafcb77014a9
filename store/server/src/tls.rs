//! TLS from PEM files, which are read again when they change: certificates are renewed while the
//! member runs.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use transport::tls::{Authorities, Clients, Restrictions, TlsError, Trust, identity};

use crate::config::{Tls, TlsVersion};
use crate::peers::PeerTls;

fn wrong(error: impl std::fmt::Display) -> TlsError {
    TlsError::Settings(error.to_string())
}

/// The files of the certificate and its key.
fn pair(tls: &Tls) -> Option<(&Path, &Path)> {
    tls.cert_file.as_deref().zip(tls.key_file.as_deref())
}

/// How often the files are looked at, at most.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The server's side, as its files are now.
pub(crate) type ServerTls = Arc<Reloading<ServerConfig>>;
/// The client's side, as its files are now.
pub(crate) type ClientTls = Arc<Reloading<ClientConfig>>;

/// Settings from files, and what the files looked like.
pub(crate) struct Reloading<C> {
    tls: Tls,
    build: fn(&Tls) -> Result<C, TlsError>,
    current: Mutex<Current<C>>,
}

struct Current<C> {
    config: Arc<C>,
    seen: Vec<Seen>,
    looked: Instant,
}

/// When a file was written, and how long it is; `None` for one that isn't there.
type Seen = Option<(SystemTime, u64)>;

fn look(tls: &Tls) -> Vec<Seen> {
    let own = [&tls.cert_file, &tls.key_file, &tls.dial_cert_file, &tls.dial_key_file];
    let files = own.into_iter().chain([&tls.trusted_ca_file, &tls.crl_file]);
    let seen = |path: &std::path::PathBuf| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    files.flatten().map(seen).collect()
}

impl<C> Reloading<C> {
    fn new(tls: &Tls, build: fn(&Tls) -> Result<C, TlsError>) -> Result<Arc<Self>, TlsError> {
        // Looked at before they are read: what changes in between is read once more.
        let seen = look(tls);
        let current = Current { config: Arc::new(build(tls)?), seen, looked: Instant::now() };
        Ok(Arc::new(Self { tls: tls.clone(), build, current: Mutex::new(current) }))
    }

    /// What new connections use.
    pub(crate) fn get(&self) -> Arc<C> {
        let mut current = self.current.lock();
        if current.looked.elapsed() >= LOOK_EVERY {
            current.looked = Instant::now();
            let seen = look(&self.tls);
            if seen != current.seen {
                match (self.build)(&self.tls) {
                    Ok(config) => {
                        tracing::info!("certificates changed and were read again");
                        current.config = Arc::new(config);
                        current.seen = seen;
                    }
                    // Half of a renewal; the next look sees the other half.
                    Err(error) => tracing::warn!(%error, "certificates changed and can't be used; the old ones stay"),
                }
            }
        }
        current.config.clone()
    }
}

/// Towards clients; `None` without a certificate.
pub(crate) fn for_clients(tls: &Tls) -> Result<Option<ServerTls>, TlsError> {
    if pair(tls).is_none() {
        return Ok(None);
    }
    let build = |tls: &Tls| {
        let mut config = server(tls)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    };
    Reloading::new(tls, build).map(Some)
}

/// Both sides between peers; `None` without a certificate.
pub(crate) fn for_peers(tls: &Tls) -> Result<Option<PeerTls>, TlsError> {
    if pair(tls).is_none() {
        return Ok(None);
    }
    Ok(Some(PeerTls { server: Reloading::new(tls, server)?, client: Reloading::new(tls, client)? }))
}

fn needed_pair(tls: &Tls) -> Result<(&Path, &Path), TlsError> {
    pair(tls).ok_or_else(|| wrong("a certificate and its key are needed"))
}

/// Whose certificates are taken, of who dials and of who is dialled.
fn authorities(ca: &Path, tls: &Tls) -> Result<Authorities, TlsError> {
    let restrictions = Restrictions::new(tls.crl_file.as_deref(), &tls.allowed_cns, &tls.allowed_hostnames)?;
    Ok(Authorities::read(ca)?.restricted(restrictions))
}

fn versions(tls: &Tls) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::V12, &rustls::version::TLS12), (TlsVersion::V13, &rustls::version::TLS13)];
    all.into_iter().filter(|(version, _)| tls.speaks(*version)).map(|(_, version)| version).collect()
}

/// What encrypts and signs, with the suites that were chosen.
fn provider(tls: &Tls) -> Result<Arc<CryptoProvider>, TlsError> {
    let (provider, unknown) = transport::tls::provider_of(&tls.cipher_suites);
    let refuse =
        |named| wrong(format!("--cipher-suites: {named} isn't offered, only those of ECDHE with AES-GCM or ChaCha20"));
    unknown.first().map_or_else(|| Ok(Arc::new(provider)), |named| Err(refuse(named)))
}

fn server(tls: &Tls) -> Result<ServerConfig, TlsError> {
    let (cert, key) = needed_pair(tls)?;
    let builder =
        ServerConfig::builder_with_provider(provider(tls)?).with_protocol_versions(&versions(tls)).map_err(wrong)?;
    let builder = match &tls.trusted_ca_file {
        Some(ca) => builder.with_client_cert_verifier(Arc::new(Clients::demanded(authorities(ca, tls)?))),
        None if tls.client_cert_auth => {
            return Err(wrong("client certificates are demanded, but no trusted CA is named"));
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(identity(cert, key)?);
    // Who resumes a session isn't judged again, and would outlast his certificate.
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(config)
}

/// Says why somebody's handshake failed; who just went away isn't worth a line.
pub(crate) fn tell_refused(error: &std::io::Error, what: &'static str) {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset => tracing::debug!(%error, "{what}"),
        _ => tracing::warn!(%error, "{what}"),
    }
}

/// The name in a client's certificate. There is none unless certificates are demanded and checked.
pub(crate) fn common_name(shown: Option<&[CertificateDer<'_>]>) -> Option<Arc<str>> {
    transport::tls::common_name(shown?.first()?).map(Into::into)
}

fn client(tls: &Tls) -> Result<ClientConfig, TlsError> {
    let Some(ca) = &tls.trusted_ca_file else {
        return Err(wrong("peers use TLS, but no trusted CA is named"));
    };
    let dialling = tls.dial_cert_file.as_deref().zip(tls.dial_key_file.as_deref());
    let (cert, key) = dialling.map_or_else(|| needed_pair(tls), Ok)?;
    Ok(ClientConfig::builder_with_provider(provider(tls)?)
        .with_protocol_versions(&versions(tls))
        .map_err(wrong)?
        // The library's word for a verifier of one's own.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Trust::Authorities(authorities(ca, tls)?.into())))
        .with_client_cert_resolver(identity(cert, key)?))
}

#[cfg(test)]
mod tests;
