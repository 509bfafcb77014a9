//! Asking the API for what informers may not show yet, as `controllers/server/src/ask.rs`.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::super::apiserver::{Ask, Failure, Place};
use super::super::client::Client;
use super::super::objects::Kind;

/// What the API says of owners that the graph doesn't know.
#[derive(Default)]
pub(super) struct Owners {
    /// Not there, or another object is under the name.
    pub(super) gone: BTreeSet<String>,
    pub(super) is_one_there: bool,
}

/// Asks the API which owners are gone.
pub(super) async fn check_owners(
    client: &Client,
    owners: &[OwnerReference],
    namespace: &str,
) -> Result<Owners, Failure> {
    let mut said = Owners::default();
    for owner in owners {
        let Some(kind) = Kind::named(&owner.kind) else { continue };
        let scope = if kind.resource().namespaced { namespace } else { "" };
        match client.object(Ask::Get(Place::new(kind, scope, &owner.name))).await {
            Ok(found) if apiserver_core::meta::uid(&found) == owner.uid => said.is_one_there = true,
            Ok(_) => {
                said.gone.insert(owner.uid.clone());
            }
            Err(failure) if failure.is(404) => {
                said.gone.insert(owner.uid.clone());
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(said)
}
