//! How programs are reached that are asked about pods.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::{Client, Config};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use scheduler_core::extension::Managed;
use serde::Deserialize;

use super::ConfigError;

/// How long one may take unless it is told otherwise.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extender {
    /// Where it is.
    pub url: String,
    /// What is added to the URL to ask which nodes are out.
    pub filter: Option<String>,
    /// What is added to ask for scores.
    pub prioritize: Option<String>,
    /// What is added to ask who may be evicted.
    pub preempt: Option<String>,
    /// What is added to have it bind pods.
    pub bind: Option<String>,
    /// How much its scores count.
    pub weight: i64,
    /// How long it may take.
    pub timeout: Duration,
    /// Whether nodes' names are enough for it.
    pub caches_nodes: bool,
    /// Which pods are its business.
    pub managed: Managed,
    /// Whether pods are scheduled without it if it doesn't answer.
    pub is_ignorable: bool,
    /// Its certificates.
    pub tls: Tls,
}

/// Certificates, as files or as base64.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Tls {
    /// Whether its certificate isn't checked.
    pub insecure: bool,
    /// The name in its certificate, if that isn't the URL's.
    pub server_name: Option<String>,
    /// Our certificate.
    pub cert_file: Option<String>,
    /// Its key.
    pub key_file: Option<String>,
    /// Who signed its certificate.
    pub ca_file: Option<PathBuf>,
    /// Our certificate.
    pub cert_data: Option<String>,
    /// Its key.
    pub key_data: Option<String>,
    /// Who signed its certificate.
    pub ca_data: Option<String>,
}

/// The file's form.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct File {
    url_prefix: String,
    #[serde(default)]
    filter_verb: String,
    #[serde(default)]
    preempt_verb: String,
    #[serde(default)]
    prioritize_verb: String,
    #[serde(default)]
    bind_verb: String,
    #[serde(default)]
    weight: i64,
    #[serde(default, rename = "enableHTTPS")]
    enable_https: bool,
    #[serde(default)]
    tls_config: Option<Tls>,
    #[serde(default, rename = "httpTimeout")]
    timeout: Option<String>,
    #[serde(default)]
    node_cache_capable: bool,
    #[serde(default)]
    managed_resources: Vec<Resource>,
    #[serde(default)]
    ignorable: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Resource {
    name: String,
    #[serde(default)]
    ignored_by_scheduler: bool,
}

impl File {
    /// The resources that the scheduler itself isn't to count.
    pub(super) fn ignored(&self) -> impl Iterator<Item = &String> {
        self.managed_resources.iter().filter(|resource| resource.ignored_by_scheduler).map(|resource| &resource.name)
    }

    pub(super) fn read(&self) -> Result<Extender, ConfigError> {
        let verb = |verb: &String| Some(verb.clone()).filter(|verb| !verb.is_empty());
        if !self.prioritize_verb.is_empty() && self.weight <= 0 {
            return Err(ConfigError::new("weight", "must be greater than 0 for scores to count"));
        }
        let managed: BTreeSet<String> = self.managed_resources.iter().map(|resource| resource.name.clone()).collect();
        if managed.len() < self.managed_resources.len() {
            return Err(ConfigError::new("managedResources", "has one twice"));
        }
        let timeout = match &self.timeout {
            None => TIMEOUT,
            Some(text) => Duration::from_millis(super::file::milliseconds(text, "httpTimeout")?),
        };
        let mut tls = self.tls_config.clone().unwrap_or_default();
        // As upstream: without a CA nothing is checked.
        tls.insecure |= self.enable_https && tls.ca_file.is_none() && tls.ca_data.is_none();
        Ok(Extender {
            url: self.url_prefix.clone(),
            filter: verb(&self.filter_verb),
            prioritize: verb(&self.prioritize_verb),
            preempt: verb(&self.preempt_verb),
            bind: verb(&self.bind_verb),
            weight: self.weight,
            timeout,
            caches_nodes: self.node_cache_capable,
            managed: Managed(managed),
            is_ignorable: self.ignorable,
            tls,
        })
    }
}

impl Extender {
    /// A client whose requests begin with the URL.
    pub(crate) fn client(&self) -> Result<Client, ConfigError> {
        let url = self.url.parse::<http::Uri>().ok().filter(|url| url.authority().is_some());
        let url = url.ok_or_else(|| ConfigError::new("urlPrefix", format!("{:?} is no URL", self.url)))?;
        let mut config = Config::new(url);
        config.accept_invalid_certs = self.tls.insecure;
        config.tls_server_name.clone_from(&self.tls.server_name);
        config.root_cert_file.clone_from(&self.tls.ca_file);
        let unreadable = || ConfigError::new("tlsConfig.caData", "is not base64 of certificates in PEM");
        config.root_cert =
            self.tls.ca_data.as_ref().map(|data| certificates(data).ok_or_else(unreadable)).transpose()?;
        config.auth_info.client_certificate.clone_from(&self.tls.cert_file);
        config.auth_info.client_key.clone_from(&self.tls.key_file);
        config.auth_info.client_certificate_data.clone_from(&self.tls.cert_data);
        config.auth_info.client_key_data = self.tls.key_data.clone().map(Into::into);
        // Who doesn't answer is asked again with the next attempt.
        config.default_retry = false;
        Client::try_from(config).map_err(|error| ConfigError::new("tlsConfig", error.to_string()))
    }
}

fn certificates(base64: &str) -> Option<Vec<Vec<u8>>> {
    let pem = STANDARD.decode(base64).ok()?;
    let all: Vec<_> =
        CertificateDer::pem_slice_iter(&pem).map(|der| Some(der.ok()?.to_vec())).collect::<Option<_>>()?;
    (!all.is_empty()).then_some(all)
}
