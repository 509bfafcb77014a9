//! Claims and volumes: before something is decided for good, the API is asked for what informers may not show yet.

use std::sync::Arc;

use controllers_core::queue::Key;
use controllers_core::volume::{self, local};
use controllers_core::{Write, attachment, protection};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{Api, Client};

use crate::cache::Place;
use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::informers::{Caches, place};
use crate::names;
use crate::owner::Worked;

/// What informers show around a claim.
pub(crate) fn seen(
    caches: &Caches,
    claim: Arc<PersistentVolumeClaim>,
    pods: Vec<Arc<Pod>>,
    now: String,
) -> volume::Observed {
    let (namespace, name) = place(&claim.metadata);
    let volumes = match claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).filter(|name| !name.is_empty())
    {
        Some(volume) => caches.volumes.get("", volume).into_iter().collect(),
        None => caches.volumes.at(&[Place::Claim(namespace, name), Place::Unclaimed]),
    };
    volume::Observed { claim, volumes, classes: caches.classes.all(), pods, node: None, now }
}

/// What is to be attached to a node and what no longer.
pub(crate) fn attachments(
    caches: &Caches,
    attaching: &mut attachment::Memory,
    name: &str,
    (now, now_ms): (String, u64),
) -> Vec<Write> {
    let volume = |name: &str| caches.volumes.get("", name);
    let volumes_of = |pod: &Arc<Pod>| -> Vec<Arc<PersistentVolume>> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let claims = protection::claims_of(pod).filter_map(|claim| caches.claims.get(namespace, &claim));
        let claimed = claims.filter_map(|claim| volume(claim.spec.as_ref()?.volume_name.as_deref()?));
        claimed.chain(attachment::names_itself(pod).map(Arc::new)).collect()
    };
    let pods = caches.pods.at(&[Place::Mounting(name.to_owned())]);
    let pods: Vec<_> =
        pods.iter().map(|pod| (pod.clone(), volumes_of(pod))).filter(|(_, volumes)| !volumes.is_empty()).collect();
    let wanted = pods.iter().flat_map(|(_, volumes)| volumes).map(|volume| Place::Volume(place(&volume.metadata).1));
    let mut attachments = caches.attachments.at(&wanted.collect::<Vec<_>>());
    attachments.retain(|attachment| attachment.spec.node_name != name);
    attachments.extend(caches.attachments.at(&[Place::Node(name.to_owned())]));
    let observed = attachment::Observed {
        name: name.to_owned(),
        node: caches.nodes.get("", name),
        pods,
        drivers: caches.drivers.all(),
        attachments,
        now,
        now_ms,
    };
    attachment::reconcile(&observed, attaching, volume)
}

/// The volumes that are meant for a claim of this name, and that the `claim` which has it now, if any, isn't bound to.
pub(crate) fn left_by(
    caches: &Caches,
    (namespace, name): (&str, &str),
    claim: Option<&PersistentVolumeClaim>,
) -> Vec<Key> {
    let own = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref());
    let meant = caches.volumes.at(&[Place::Claim(namespace.to_owned(), name.to_owned())]).into_iter();
    let names = meant.filter_map(|volume| volume.metadata.name.clone());
    names.filter(|volume| Some(volume) != own).map(Key::Volume).collect()
}

async fn find_node(client: &Client, name: Option<&str>) -> Result<Option<Node>, ExecuteError> {
    match name {
        Some(name) => Ok(names::find(&Api::all(client.clone()), name).await?),
        None => Ok(None),
    }
}

/// Makes writes; if a node refuses, `tell` says so.
async fn carry_out(
    writer: &Writer,
    writes: &[Write],
    tell: impl FnOnce(&str) -> Write,
) -> (Made, Result<(), ExecuteError>) {
    let (made, result) = execute(writer, writes).await;
    if let Err(error @ ExecuteError::Folder(..)) = &result {
        let told = execute(writer, &[tell(&error.to_string())]).await;
        if let Err(error) = told.1 {
            tracing::warn!(%error, "an event about a volume was not written");
        }
    }
    (made, result)
}

/// Brings a claim closer to its volume.
pub(crate) async fn keep_claim(writer: Writer, key: Key, mut seen: volume::Observed) -> Worked {
    let (made, result) = match find_node(&writer.client, volume::selected_node(&seen.claim)).await {
        Ok(node) => {
            seen.node = node;
            let tell = |why: &str| local::not_provisioned(&seen.claim, why, &seen.now);
            let mut writes = volume::claim(&seen);
            writes.extend(protection::hold_claim(&seen.claim));
            carry_out(&writer, &writes, tell).await
        }
        Err(error) => (Made::default(), Err(error)),
    };
    Worked { key, made, result, again: None }
}

/// Says what a volume is now, and ends it if nobody needs it any more. `shown`: the claim of the name that it has.
pub(crate) async fn keep_volume(
    writer: Writer,
    key: Key,
    volume: Arc<PersistentVolume>,
    shown: Option<Arc<PersistentVolumeClaim>>,
    now: String,
) -> Worked {
    let (made, result) = match look(&writer.client, &volume, shown).await {
        Ok((claim, node)) => {
            let seen = volume::ObservedVolume { volume, claim, node, now };
            let mut writes = volume::volume(&seen);
            if writes.is_empty() {
                writes.extend(protection::volume(&seen.volume));
            }
            let tell = |why: &str| local::not_deleted(&seen.volume, why, &seen.now);
            carry_out(&writer, &writes, tell).await
        }
        Err(error) => (Made::default(), Err(error)),
    };
    Worked { key, made, result, again: None }
}

/// A volume's claim, if it is there, and the volume's node, if it isn't.
async fn look(
    client: &Client,
    volume: &PersistentVolume,
    shown: Option<Arc<PersistentVolumeClaim>>,
) -> Result<(Option<Arc<PersistentVolumeClaim>>, Option<Node>), ExecuteError> {
    let Some((namespace, name, uid)) = volume::claimant(volume) else { return Ok((None, None)) };
    let is_it = |claim: &Arc<PersistentVolumeClaim>| claim.metadata.uid.as_deref() == Some(uid);
    if let Some(claim) = shown.filter(is_it) {
        return Ok((Some(claim), None));
    }
    let found = match names::segment(namespace) {
        Some(namespace) => {
            names::find(&Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace), name).await?
        }
        None => None,
    };
    match found.map(Arc::new).filter(is_it) {
        Some(claim) => Ok((Some(claim), None)),
        None => Ok((None, find_node(client, local::node_of(volume)).await?)),
    }
}
