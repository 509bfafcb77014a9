//! Certificates from Secrets, by the name that a client calls.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use k8s_openapi::api::core::v1::Secret;
use proxy_core::ingress::{Place, Routes};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use transport::tls::{provider, signing_key};

use super::Shared;

/// A certificate with the version of the Secret it is from; `None` if that holds none.
type Kept = (String, Option<Arc<CertifiedKey>>);

/// Those that Ingresses name.
#[derive(Default)]
pub(super) struct Certificates(ArcSwap<HashMap<Place, Kept>>);

/// Reads the pair of a Secret; what is wrong with it, for people.
fn read(secret: &Secret) -> Result<CertifiedKey, String> {
    let part = |name: &str| {
        let data = secret.data.as_ref().and_then(|data| data.get(name));
        data.map(|bytes| bytes.0.as_slice()).ok_or_else(|| format!("it has no {name}"))
    };
    let chain: Result<Vec<_>, _> = rustls::pki_types::CertificateDer::pem_slice_iter(part("tls.crt")?).collect();
    let chain = chain.map_err(|error| format!("tls.crt: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(part("tls.key")?).map_err(|error| format!("tls.key: {error}"))?;
    let key = signing_key(&key).map_err(|error| format!("tls.key: {error}"))?;
    let certified = CertifiedKey::new(chain, key);
    certified.keys_match().map_err(|error| format!("tls.crt and tls.key: {error}"))?;
    Ok(certified)
}

impl Certificates {
    /// Takes the Secrets that routes name; those that didn't change aren't read again.
    pub(super) fn set<'a>(&self, routes: &Routes, secrets: impl Iterator<Item = &'a Secret>) {
        let secrets: HashMap<(&str, &str), &Secret> = secrets
            .filter_map(|secret| {
                Some(((secret.metadata.namespace.as_deref()?, secret.metadata.name.as_deref()?), secret))
            })
            .collect();
        let old = self.0.load();
        let mut new = HashMap::new();
        for place in routes.secrets() {
            let Some(secret) = secrets.get(&(place.0.as_str(), place.1.as_str())) else { continue };
            let version = secret.metadata.resource_version.clone().unwrap_or_default();
            let kept = old.get(place).filter(|(known, _)| *known == version).cloned();
            let kept = kept.unwrap_or_else(|| {
                let certified = read(secret).inspect_err(|why| {
                    tracing::warn!(namespace = place.0, name = place.1, why, "a secret holds no certificate");
                });
                (version, certified.ok().map(Arc::new))
            });
            new.insert(place.clone(), kept);
        }
        self.0.store(Arc::new(new));
    }
}

/// Chooses by the name that the client calls (SNI).
struct ByName(Arc<Shared>);

impl std::fmt::Debug for ByName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ByName")
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let turns = self.0.turns.load();
        let place = turns.routes.certificate(hello.server_name().unwrap_or_default())?;
        self.0.certificates.0.load().get(place)?.1.clone()
    }
}

/// How connections are secured: with HTTP/2 for whoever speaks it.
pub(super) fn config(shared: Arc<Shared>) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(ByName(shared)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
