//! The Lease by which clients know of this server: one for each host, held by whichever process serves there.
//!
//! Source: KEP-1965.

use std::sync::Arc;

use api::status::Status;
use apiserver_core::meta;
use apiserver_core::options::DeleteOptions;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{At, SERVER, find, keep};
use crate::app::{App, fresh_uid};
use crate::router::Target;
use crate::{definitions, delete};

const LEASES: At = ("coordination.k8s.io", "v1", "leases");
const NAMESPACE: &str = "kube-system";
const LABEL: &str = "apiserver.kubernetes.io/identity";
const SECONDS: i64 = 3600;

/// Who this process is.
pub(super) struct Identity {
    host: String,
    name: String,
    holder: String,
}

/// Source: `genericapiserver.NewConfig`, which hashes each part behind its length in two bytes.
fn name(host: &str) -> String {
    let mut hash = Sha256::new();
    for part in [host, SERVER] {
        hash.update(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
        hash.update(part);
    }
    format!("apiserver-{}", data_encoding::BASE32_NOPAD.encode(&hash.finalize()[..16]).to_lowercase())
}

fn is_expired(lease: &Value, now: Timestamp) -> bool {
    let lasts = SignedDuration::from_secs(lease["spec"]["leaseDurationSeconds"].as_i64().unwrap_or(0));
    meta::text(lease, "/spec/renewTime").parse().ok().is_none_or(|renewed| now.duration_since(renewed) > lasts)
}

impl Identity {
    pub(super) fn new() -> Self {
        let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
        let name = name(&host);
        Self { host, holder: format!("{name}_{}", fresh_uid()), name }
    }

    pub(super) async fn renew(&self, app: &Arc<App>) -> Result<(), Status> {
        let labels = json!({LABEL: SERVER, "kubernetes.io/hostname": self.host});
        let now = format!("{:.6}", Timestamp::now());
        let spec = json!({"holderIdentity": self.holder, "leaseDurationSeconds": SECONDS, "renewTime": now});
        let lease = json!({"metadata": {"name": self.name, "namespace": NAMESPACE, "labels": labels}, "spec": spec});
        keep(app, LEASES, SERVER, lease, |kept| kept["spec"] = spec.clone()).await
    }
}

/// Deletes those of hosts that have been away for an hour.
pub(super) async fn sweep(app: &Arc<App>) -> Result<(), Status> {
    let kind = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"});
    let all =
        definitions::objects(app, &kind, NAMESPACE, &json!({"selector": {"matchLabels": {LABEL: SERVER}}})).await?;
    for lease in all.iter().filter(|lease| is_expired(lease, Timestamp::now())) {
        let as_seen =
            DeleteOptions { resource_version: Some(meta::resource_version(lease).into()), ..Default::default() };
        match delete::remove(app, &Target::of(find(LEASES)?, NAMESPACE, meta::name(lease)), &as_seen).await {
            Err(status) if !matches!(status.code(), 404 | 409) => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_host_has_the_name_that_kube_apiserver_gives_it() {
        assert_eq!(super::name("vm"), "apiserver-wlv32tlttr4jl3gtroqexyxapa");
    }
}
