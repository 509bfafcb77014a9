//! TLS of the agent's server.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use transport::tls::{self, Authorities, Clients, TlsError};

use crate::config::Serving;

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
        let written = written(serving);
        let clients = Clients::optional(Authorities::read(&serving.client_ca)?);
        Ok(Self { written, config: tls::server(clients, (&serving.cert, &serving.key))?, serving: serving.clone() })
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
    let name = tls::common_name(certificate)?;
    let groups =
        parsed.subject().iter_organization().filter_map(|group| group.as_str().ok().map(str::to_owned)).collect();
    Some(Certified { name, groups, until: parsed.validity().not_after.timestamp() })
}
