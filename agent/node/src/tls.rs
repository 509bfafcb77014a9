//! TLS of the agent's server.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use transport::tls::{self, Authorities, Clients, Role, TlsError};

use crate::config::Serving;

/// The server's TLS, which follows its files: whoever renews a certificate needn't restart the agent.
pub(crate) struct Renewed {
    serving: Serving,
    /// When the files were written that `config` is of.
    written: [Option<SystemTime>; 3],
    config: Arc<ServerConfig>,
    clients: Arc<Authorities>,
}

fn written(serving: &Serving) -> [Option<SystemTime>; 3] {
    [&serving.cert, &serving.key, &serving.client_ca].map(|file| file.metadata().and_then(|it| it.modified()).ok())
}

impl Renewed {
    pub(crate) fn read(serving: &Serving) -> Result<Self, TlsError> {
        let written = written(serving);
        let greeted = Clients::optional(Authorities::read(&serving.client_ca)?);
        let config = tls::server(greeted, (&serving.cert, &serving.key), &tls::Terms::default())?;
        Ok(Self { written, config, clients: Authorities::read(&serving.client_ca)?.into(), serving: serving.clone() })
    }

    /// What a new connection gets.
    pub(crate) fn config(&mut self) -> Arc<ServerConfig> {
        self.renew();
        self.config.clone()
    }

    /// Who vouches for clients now.
    pub(crate) fn clients(&mut self) -> Arc<Authorities> {
        self.renew();
        self.clients.clone()
    }

    /// Until certificate and key fit each other again, the old pair goes on.
    fn renew(&mut self) {
        if self.written != written(&self.serving) {
            match Self::read(&self.serving) {
                Ok(renewed) => *self = renewed,
                Err(error) => tracing::warn!(%error, "the agent goes on with the certificate that it had"),
            }
        }
    }
}

/// Whose a certificate is.
#[derive(Clone)]
pub(crate) struct Certified {
    /// The common name; of several the last, as in Go.
    pub(crate) name: String,
    /// The organisations.
    pub(crate) groups: Vec<String>,
}

/// Whom the chain of a client's handshake proves now: his connection may outlast his certificate, and its authority.
pub(crate) fn certified(chain: &[CertificateDer<'_>], by: &Authorities) -> Option<Certified> {
    let (certificate, others) = chain.split_first()?;
    by.verify(certificate, others, Role::Client, jiff::Timestamp::now().as_second()).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = tls::common_name(certificate)?;
    let groups =
        parsed.subject().iter_organization().filter_map(|group| group.as_str().ok().map(str::to_owned)).collect();
    Some(Certified { name, groups })
}
