//! How a store across the network is spoken to.

use std::path::PathBuf;

use anyhow::Result;
use apiserver_server::{StoreConfig, StoreTls};
use clap::Args;

use super::read;

#[derive(Debug, Clone, Args)]
pub(crate) struct StoreCredentials {
    /// CA of the store's certificates
    #[arg(long, visible_alias = "etcd-cafile")]
    store_ca_file: Option<PathBuf>,
    /// Client certificate for the store
    #[arg(long, visible_alias = "etcd-certfile", requires_all = ["store_key_file", "store_ca_file"])]
    store_cert_file: Option<PathBuf>,
    /// Key of the client certificate for the store
    #[arg(long, visible_alias = "etcd-keyfile", requires = "store_cert_file")]
    store_key_file: Option<PathBuf>,
}

impl StoreCredentials {
    /// The store whose members have these URLs.
    pub(crate) fn towards(&self, endpoints: &[String]) -> Result<StoreConfig> {
        let identity_pem = match (&self.store_cert_file, &self.store_key_file) {
            (Some(cert), Some(key)) => Some((read(cert)?, read(key)?)),
            _ => None,
        };
        let tls = self.store_ca_file.as_deref().map(read).transpose()?.map(|ca_pem| StoreTls { ca_pem, identity_pem });
        Ok(StoreConfig::Remote { endpoints: endpoints.to_vec(), tls })
    }
}
