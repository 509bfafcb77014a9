//! Where the `kubernetes` Service leads: to all servers over this store that live.
//!
//! Each has a key with its address under a lease of the store, so that no two clocks are compared. Each brings the endpoints up
//! to date with all keys, now and then and when it comes or goes.
//!
//! Invariants
//!   E1  Endpoints are written on the version that was read before the keys were: an older view never replaces a newer one.
//!   E2  Servers that see the same keys write the same.
//!   E3  The last one to go leaves the endpoints as they are.
//!
//! Source: `pkg/controlplane/reconcilers/lease.go`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::cidr::Family;
use api::status::Status;
use apiserver_core::meta;
use serde_json::{Value, json};

use super::{At, SERVER, create, find, stored};
use crate::app::App;
use crate::read::{prefix_end, storage_status};
use crate::router::Target;
use crate::storage::{Change, Stored, Write};
use crate::write;

const KEYS: &str = "/registry/apiservers/";
/// Each conflict means that another server has just done the same.
const TRIES: usize = 8;
const SLICES: At = ("discovery.k8s.io", "v1", "endpointslices");
/// For those who know nothing newer.
const ENDPOINTS: At = ("", "v1", "endpoints");

/// This server's key, by the lease that it is under.
#[derive(Default)]
pub(super) struct Presence(Option<i64>);

/// Addresses of one family, with one port.
#[derive(Debug, PartialEq, Eq)]
struct Servers {
    family: Family,
    addresses: BTreeSet<IpAddr>,
    port: u16,
}

impl Presence {
    /// Says that this server lives, for half as long again as it is until the next time.
    pub(super) async fn renew(&mut self, app: &App) -> Result<(), Status> {
        if let Some(lease) = self.0
            && app.storage.renew_lease(lease).await.map_err(storage_status)?
        {
            return Ok(());
        }
        let seconds = i64::try_from((app.config.upkeep_every * 3 / 2).as_secs()).unwrap_or(i64::MAX);
        let lease = app.storage.grant_lease(seconds.max(2)).await.map_err(storage_status)?;
        let write = Write {
            key: format!("{KEYS}{lease:x}"),
            expected: 0,
            change: Change::Put { value: app.advertised().into(), lease },
            claim: Vec::new(),
            release: Vec::new(),
            fence: None,
            beside: [None, None],
            together: Vec::new(),
        };
        app.storage.write(write).await.map_err(storage_status)?;
        self.0 = Some(lease);
        Ok(())
    }

    /// Takes this server out of the endpoints.
    pub(super) async fn withdraw(self, app: &Arc<App>) -> Result<(), Status> {
        if let Some(lease) = self.0 {
            app.storage.revoke_lease(lease).await.map_err(storage_status)?;
        }
        reconcile(app).await
    }
}

impl Servers {
    /// A slice has one family and one port. If servers differ in these, the one that came last says which (E2).
    fn of(keys: &[Stored]) -> Option<Self> {
        let address = |key: &Stored| str::from_utf8(&key.value).ok()?.parse::<SocketAddr>().ok();
        let all: Vec<(i64, SocketAddr)> = keys.iter().filter_map(|key| Some((key.revision, address(key)?))).collect();
        let (_, newest) = all.iter().max()?;
        let is_alike = |other: &&SocketAddr| (other.is_ipv4(), other.port()) == (newest.is_ipv4(), newest.port());
        let addresses = all.iter().map(|(_, address)| address).filter(is_alike).map(SocketAddr::ip).collect();
        Some(Self { family: Family::of(newest.ip()), addresses, port: newest.port() })
    }

    fn object(&self, at: At) -> Value {
        let metadata = |labels| json!({"name": "kubernetes", "namespace": "default", "labels": labels});
        let (ports, all) = (json!([{"name": "https", "port": self.port, "protocol": "TCP"}]), self.addresses.iter());
        if at == SLICES {
            let ready: Value = all.map(|ip| json!({"addresses": [ip], "conditions": {"ready": true}})).collect();
            let metadata = metadata(json!({"kubernetes.io/service-name": "kubernetes"}));
            json!({"metadata": metadata, "addressType": self.family.name(), "endpoints": ready, "ports": ports})
        } else {
            let addresses: Value = all.map(|ip| json!({"ip": ip})).collect();
            // Nobody needs to copy it into slices.
            let metadata = metadata(json!({"endpointslice.kubernetes.io/skip-mirror": "true"}));
            json!({"metadata": metadata, "subsets": [{"addresses": addresses, "ports": ports}]})
        }
    }
}

/// Makes both forms of the endpoints say who lives.
pub(super) async fn reconcile(app: &Arc<App>) -> Result<(), Status> {
    for at in [SLICES, ENDPOINTS] {
        let mut tries = 1..TRIES;
        while let Err(status) = attempt(app, at).await {
            if !matches!(status.code(), 404 | 409) || tries.next().is_none() {
                return Err(status);
            }
        }
    }
    Ok(())
}

async fn attempt(app: &Arc<App>, at: At) -> Result<(), Status> {
    let target = Target::of(find(at)?, "default", "kubernetes");
    let kept = stored(app, &target).await?;
    let keys = app.storage.list(KEYS, &prefix_end(KEYS), 0, 0).await.map_err(storage_status)?;
    let Some(servers) = Servers::of(&keys.items) else { return Ok(()) };
    let wanted = servers.object(at);
    let Some(kept) = kept else { return create(app, &target, SERVER, wanted).await.map(drop) };
    let mut new = kept.clone();
    // With its labels: by them proxies find the slice.
    api::merge::merge_patch(&mut new, &wanted);
    if new == kept {
        return Ok(());
    }
    // Unchecked, for no client may change a slice's family; so E1 is looked at here.
    let guarded = |old: &Value| match meta::resource_version(old) == meta::resource_version(&kept) {
        true => Ok(new.clone()),
        false => Err(Status::conflict(at.0, at.2, "kubernetes", "another server has changed it")),
    };
    write::overwrite(app, &target, write::Terms::default(), guarded).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_differ_in_port_or_family_go_by_the_newest() {
        let key = |(revision, value): (i64, &'static str)| Stored {
            key: String::new(),
            value: value.into(),
            revision,
            is_stale: false,
        };
        let keys = [(4, "10.0.0.2:6443"), (1, "10.0.0.3:443"), (2, "[fd00::1]:6443"), (3, "10.0.0.1:6443"), (5, "?")];
        let servers = Servers::of(&keys.map(key)).expect("some");
        assert_eq!(json!([servers.addresses, servers.port]), json!([["10.0.0.1", "10.0.0.2"], 6443]));
        assert_eq!(Servers::of(&[]), None);
    }
}
