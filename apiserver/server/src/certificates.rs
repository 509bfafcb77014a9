//! Certificates as their files are now, and whom a client's proves now.
//!
//! Problem. A connection lasts for days; certificates expire meanwhile, and are renewed, and authorities are withdrawn. And who
//!          is refused within the handshake gets no 401, upon which client-go would fetch new credentials or try its token.
//! Idea.    The handshake only proves that the client has the key of what he shows. That is judged for each request; a
//!          verdict is kept until a certificate that it rests on expires, or a file changes.
//!
//! Source: apiserver `pkg/authentication/request/x509`, `pkg/server/dynamiccertificates`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use apiserver_core::user::User;
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use transport::tls::{self, Authorities, Clients, Role, TlsError, Trust};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::app::{App, unix_now};
use crate::config::{Config, KubeletClient, NamedCertificate};
use crate::reload::LOOK_EVERY;
use crate::{authn, front_proxy};

/// What the files said when they were last of use.
pub(crate) struct Certificates {
    now: RwLock<Arc<Reading>>,
    /// The second in which the log last said why one was refused: anybody can make it say so.
    told_at: AtomicI64,
}

/// One reading of all files.
struct Reading {
    server: Arc<ServerConfig>,
    /// Instead of it for who asks for such a name; in lower case.
    named: HashMap<String, Arc<ServerConfig>>,
    kubelet: Option<Arc<ClientConfig>>,
    clients: Authorities,
    /// Of the proxies that say who is asking.
    proxies: Authorities,
}

/// What the files hold; `None` of those that can't be read.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents(Vec<Option<Vec<u8>>>);

/// What a client showed in his handshake, his own certificate first.
pub(crate) struct Shown {
    chain: Vec<CertificateDer<'static>>,
    last: Mutex<Option<Verdict>>,
}

/// Whom a certificate proves.
#[derive(Clone, Default)]
pub(crate) struct Proven {
    pub(crate) user: Option<User>,
    /// Whether he may say who is asking.
    pub(crate) vouches: bool,
}

/// Marks requests whose sender has shown a certificate that proves nobody.
#[derive(Clone, Copy)]
pub(crate) struct Unproven;

struct Verdict {
    proven: Proven,
    by: Arc<Reading>,
    /// The last second for which it holds.
    until: i64,
    /// That of the client's own certificate, if it proves somebody: else anybody could set off the alert of those that expire.
    expires: Option<i64>,
}

impl Contents {
    /// To be read before the files are used: what changes in between is then seen as a change.
    pub(crate) async fn read(config: &Config) -> Self {
        let mut files: Vec<&PathBuf> = vec![&config.tls_cert, &config.tls_key];
        files.extend(config.named_certificates.iter().flat_map(|named| [&named.cert, &named.key]));
        files.extend(&config.client_ca);
        files.extend(config.authentication.front_proxy.iter().map(|proxy| &proxy.ca));
        files
            .extend(config.kubelet.iter().flat_map(|client| [&client.cert, &client.key].into_iter().chain(&client.ca)));
        let mut contents = Vec::with_capacity(files.len());
        for file in files {
            contents.push(tokio::fs::read(file).await.ok());
        }
        Self(contents)
    }
}

impl Reading {
    fn of(config: &Config) -> Result<Arc<Self>, TlsError> {
        let clients = config.client_ca.as_deref().map(Authorities::read).transpose()?.unwrap_or_default();
        let proxy = config.authentication.front_proxy.as_ref();
        let proxies = proxy.map(|proxy| Authorities::read(&proxy.ca)).transpose()?.unwrap_or_default();
        // Source: kubernetes#131411.
        if proxy.is_some_and(|proxy| proxy.names.is_empty()) && proxies.overlap(&clients) {
            let why = "clients and proxies share a CA: without --requestheader-allowed-names any client can be anybody";
            return Err(TlsError::Settings(why.to_owned()));
        }
        let serve = |cert, key| tls::server(Clients::unjudged(&[&clients, &proxies]), (cert, key), &config.tls);
        let (server, mut named) = (serve(&config.tls_cert, &config.tls_key)?, HashMap::new());
        // Names that are said go before those that certificates have, and then the earlier.
        let (unsaid, said): (Vec<_>, Vec<_>) = config.named_certificates.iter().partition(|it| it.names.is_empty());
        for NamedCertificate { cert, key, names } in said.into_iter().chain(unsaid) {
            let (own, names) = (serve(cert, key)?, if names.is_empty() { &tls::names(cert)? } else { names });
            for name in names {
                named.entry(name.to_ascii_lowercase()).or_insert_with(|| own.clone());
            }
        }
        let kubelet = config.kubelet.as_ref().map(towards_nodes).transpose()?;
        Ok(Arc::new(Self { server, named, kubelet, clients, proxies }))
    }
}

fn towards_nodes(KubeletClient { cert, key, ca }: &KubeletClient) -> Result<Arc<ClientConfig>, TlsError> {
    let trust = if ca.is_some() { Trust::of_file(ca.as_deref())? } else { Trust::Anyone };
    tls::client(trust, Some((cert, key)))
}

impl Certificates {
    pub(crate) fn read(config: &Config) -> Result<Self, TlsError> {
        let (offered, unknown) = tls::provider_of(&config.tls.cipher_suites);
        if !config.tls.is_tls13_only && offered.cipher_suites.iter().all(|suite| suite.tls13().is_some()) {
            let why = "none of the cipher suites is offered, only those of ECDHE with AES-GCM or ChaCha20";
            return Err(TlsError::Settings(why.to_owned()));
        }
        if !unknown.is_empty() {
            tracing::warn!(?unknown, "these cipher suites aren't offered");
        }
        Ok(Self { now: Reading::of(config)?.into(), told_at: AtomicI64::new(0) })
    }

    /// For a new connection of a client's, who has asked for a name, or else has only dialled an address.
    pub(crate) fn server(&self, name: Option<&str>, dialled: IpAddr) -> Arc<ServerConfig> {
        let now = self.now.read();
        let name = name.map_or_else(|| dialled.to_canonical().to_string(), str::to_ascii_lowercase);
        let wildcard = || now.named.get(&format!("*.{}", name.split_once('.')?.1));
        now.named.get(&name).or_else(wildcard).unwrap_or(&now.server).clone()
    }

    /// For a new connection to a node's agent, if this server has a certificate for them.
    pub(crate) fn kubelet(&self) -> Option<Arc<ClientConfig>> {
        self.now.read().kubelet.clone()
    }
}

/// Follows the files until shutdown. While they are of no use, as between the writing of a certificate and of its key, the last
/// that were go on.
pub(crate) async fn look_after(app: Arc<App>, mut known: Contents) {
    let mut has_failed = false;
    while app.shutdown.run_until_cancelled(tokio::time::sleep(LOOK_EVERY)).await.is_some() {
        let contents = Contents::read(&app.config).await;
        let is_new = contents != known;
        // A failure may have been the system's, and not the files'.
        if !is_new && !has_failed {
            continue;
        }
        let reading = Reading::of(&app.config);
        (known, has_failed) = (contents, reading.is_err());
        match reading {
            Ok(reading) => {
                *app.certificates.now.write() = reading;
                tracing::info!("files of certificates have changed, and were read anew");
            }
            Err(error) if is_new => {
                tracing::warn!(error = &error as &dyn std::error::Error, "going on with the earlier certificates");
            }
            Err(_) => {}
        }
    }
}

impl Shown {
    pub(crate) fn new(chain: Option<&[CertificateDer<'static>]>) -> Self {
        Self { chain: chain.unwrap_or_default().to_vec(), last: Mutex::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chain.is_empty()
    }

    /// Whom it proves at this moment.
    pub(crate) fn proven(&self, app: &App) -> Proven {
        let Some((own, others)) = self.chain.split_first() else { return Proven::default() };
        let (reading, now, mut last) = (app.certificates.now.read().clone(), unix_now(), self.last.lock());
        last.take_if(|last| now > last.until || !Arc::ptr_eq(&last.by, &reading));
        let Verdict { proven, expires, .. } = last.get_or_insert_with(|| Verdict::of(app, reading, (own, others), now));
        if let Some(expires) = *expires {
            app.metrics.certificates_left.observe((expires - now) as f64);
        }
        proven.clone()
    }
}

impl Verdict {
    fn of(
        app: &App,
        reading: Arc<Reading>,
        (own, others): (&CertificateDer<'static>, &[CertificateDer<'static>]),
        now: i64,
    ) -> Self {
        let user = authn::certificate_user(own);
        let as_client = reading.clients.verify(own, others, Role::Client, now);
        let is_named = app.config.authentication.front_proxy.as_ref();
        let is_named = is_named.is_some_and(|proxy| front_proxy::is_named(proxy, user.as_ref()));
        let as_proxy = is_named.then(|| reading.proxies.verify(own, others, Role::Client, now).ok()).flatten();
        if let (Err(why), None) = (&as_client, as_proxy)
            && app.certificates.told_at.swap(now, Ordering::Relaxed) != now
        {
            tracing::warn!(name = user.as_ref().map(|user| &user.name), %why, "a client's certificate proves nobody");
        }
        // One that is refused may only be early.
        let until = as_client.iter().chain(&as_proxy).copied().min().unwrap_or(now);
        let proven = Proven { user: user.filter(|_| as_client.is_ok()), vouches: as_proxy.is_some() };
        let good = (as_client.is_ok() || proven.vouches).then(|| X509Certificate::from_der(own).ok()).flatten();
        Self { proven, by: reading, until, expires: good.map(|(_, own)| own.validity().not_after.timestamp()) }
    }
}
