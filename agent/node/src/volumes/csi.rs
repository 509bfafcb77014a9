//! Volumes that a storage driver has: asked for when a pod comes, given back when it goes.
//!
//! Beside each is a file that says whose it is, written before the driver is asked and removed after it has let go, so that
//! an agent that is killed at any moment gives back what it asked for:
//! `pods/UID/volumes/kubernetes.io~csi/NAME/{vol_data.json,mount}`.
//! Where the driver makes a volume ready once for all pods of the node, the last of them has it put away.
//!
//! Source: kubelet `pkg/volume/csi/{csi_mounter,csi_attacher}.go`.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_core::csi::{Attachable, NO_ROOM, Wanted, needs_attachment};
use agent_core::resources::units;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;

use super::claims::{give, group_of};
use super::files::request_token;
use super::{digest, is_mount_point, names, pod_dir, read_note, volume_dir, write_note};
use crate::cri::Cri;
use crate::drivers::{ASK_MAX, Driver, Drivers};
use crate::events::in_brief;
use crate::named;
use crate::plugin_api::csi::volume_capability::{AccessMode, BlockVolume, MountVolume};
use crate::plugin_api::csi::{
    CapacityRange, NodeExpandVolumeRequest, NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse,
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
    VolumeCapability,
};

pub(super) const PLUGIN: &str = "kubernetes.io~csi";
const DATA: &str = "vol_data.json";
/// Beside that once the volume is mounted and its files are the pod's.
const READY: &str = "ready";
/// Under which a driver finds the tokens that it asks for.
const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";
/// Before each look whether the node has said that it uses a volume.
const REPORT_PAUSES_MS: [u64; 4] = [20, 100, 400, 1500];

/// Whose a volume is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Data {
    driver_name: String,
    volume_handle: String,
    /// Where the driver made it ready for all pods; empty if it doesn't.
    staged: PathBuf,
}

/// What volumes of drivers are had with.
#[derive(Clone, Copy)]
pub(crate) struct Mounter<'a> {
    pub(crate) client: &'a Client,
    pub(crate) node: &'a str,
    pub(crate) data_dir: &'a Path,
    pub(crate) drivers: &'a Drivers,
    pub(crate) cri: &'a Cri,
    /// Has the node's status written out of turn.
    pub(crate) report: &'a Notify,
    /// Whether the runtime mounts images by itself.
    pub(crate) mounts_images: bool,
}

/// Where a pod has the volume of this name.
pub(super) fn place(data_dir: &Path, uid: &str, name: &str) -> PathBuf {
    volume_dir(data_dir, uid, PLUGIN, name).join("mount")
}

impl Data {
    /// Where the driver made it ready for all pods, as it is told; empty if it doesn't.
    fn staging_path(&self) -> String {
        if self.staged.as_os_str().is_empty() {
            String::new()
        } else {
            self.staged.join("globalmount").display().to_string()
        }
    }
}

/// How full a volume is that a driver has mounted at a path, as it says; `None` if it doesn't, or isn't a driver's.
pub(super) async fn measure(drivers: &Drivers, path: &Path) -> Option<NodeGetVolumeStatsResponse> {
    let data = read(path.parent()?).ok().flatten()?;
    let driver = drivers.find(&data.driver_name).ok().filter(|driver| driver.measures)?;
    let (staging_target_path, volume_path) = (data.staging_path(), path.display().to_string());
    let request = NodeGetVolumeStatsRequest { volume_id: data.volume_handle, volume_path, staging_target_path };
    // Those who ask wait for all volumes of the node.
    let answer = tokio::time::timeout(ASK_MAX, driver.node.clone().node_get_volume_stats(request)).await.ok()?;
    answer
        .inspect_err(|status| tracing::debug!(%status, "a driver doesn't say how full a volume is"))
        .ok()
        .map(tonic::Response::into_inner)
}

impl Mounter<'_> {
    /// Gives the pod a volume; returns where it is.
    ///
    /// # Errors
    /// What is missing, or what the driver says.
    pub(super) async fn publish(&self, pod: &Pod, name: &str, wanted: &Wanted) -> Result<PathBuf, String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let target = place(self.data_dir, uid, name);
        let absent = |why| format!("kubernetes.io/csi: mounter.SetUpAt failed to get CSI client: {why}");
        let driver = self.drivers.find(&wanted.driver).map_err(absent)?;
        let ask = |error| in_brief(&error);
        let about = Api::<CSIDriver>::all(self.client.clone()).get_opt(&wanted.driver).await.map_err(ask)?;
        wanted.is_offered_by(about.as_ref())?;
        let ready = target.with_file_name(READY);
        let was_ready = ready.exists() && is_mount_point(&target);
        if was_ready && about.as_ref().is_none_or(|about| about.spec.requires_republish != Some(true)) {
            return Ok(target);
        }
        let is_attached = !wanted.is_ephemeral && needs_attachment(about.as_ref());
        let attached = if is_attached { self.attached(wanted, about.as_ref()).await? } else { HashMap::new() };
        let stage_secrets = self.secret(wanted.secrets[0].as_ref()).await?;
        let mut publish_secrets = self.secret(wanted.secrets[1].as_ref()).await?;
        let mut context: HashMap<_, _> = wanted.context(pod, about.as_ref()).into_iter().collect();
        if let Some(about) = &about {
            let is_secret = about.spec.service_account_token_in_secrets == Some(true);
            (if is_secret { &mut publish_secrets } else { &mut context }).extend(self.tokens(pod, about).await?);
        }
        let stages = driver.stages && !wanted.is_ephemeral;
        let staged = match stages {
            true => self.data_dir.join("plugins/kubernetes.io/csi").join(&wanted.driver).join(digest(&wanted.handle)),
            false => PathBuf::new(),
        };
        let data = Data { driver_name: wanted.driver.clone(), volume_handle: wanted.handle.clone(), staged };
        let file = |error: io::Error| format!("noting whose the volume is: {error}");
        let group = group_of(pod).filter(|_| !wanted.read_only && !wanted.is_block);
        let by_driver = group.filter(|_| driver.gives_to_group);
        let capability = Some(capability(wanted, &driver, by_driver));
        let (volume_id, path) = (wanted.handle.clone(), |path: &Path| path.display().to_string());
        let _turn = driver.turn(&wanted.handle).await;
        write_note(&target.with_file_name(DATA), &data).map_err(file)?;
        if is_attached && !was_ready {
            self.hold_attachment(wanted).await?;
        }
        if !was_ready && ready.exists() {
            // Of a mount that went with the machine: it would vouch for the next one.
            std::fs::remove_file(&ready).map_err(file)?;
        }
        let mut node = driver.node.clone();
        let staging_target_path = data.staging_path();
        if stages {
            std::fs::create_dir_all(&staging_target_path).map_err(file)?;
            let request = NodeStageVolumeRequest {
                volume_id: volume_id.clone(),
                publish_context: attached.clone(),
                staging_target_path: staging_target_path.clone(),
                volume_capability: capability.clone(),
                secrets: stage_secrets,
                volume_context: wanted.attributes.clone().into_iter().collect(),
            };
            node.node_stage_volume(request).await.map_err(|status| status.to_string())?;
        }
        let request = NodePublishVolumeRequest {
            volume_id,
            publish_context: attached,
            staging_target_path,
            target_path: path(&target),
            volume_capability: capability,
            readonly: wanted.read_only,
            secrets: publish_secrets,
            volume_context: context,
        };
        node.node_publish_volume(request).await.map_err(|status| status.to_string())?;
        let is_ours_to_give = !was_ready && by_driver.is_none() && wanted.is_given_to_group(about.as_ref());
        if let Some(group) = group.filter(|_| is_ours_to_give) {
            give(pod, &target, group).await.map_err(|error| format!("giving it to group {group}: {error}"))?;
        }
        std::fs::write(ready, "").map_err(file)?;
        Ok(target)
    }

    /// Tells the driver, and then the claim, that a volume that is mounted has grown.
    ///
    /// # Errors
    /// What either says.
    pub(super) async fn expand(
        &self,
        claim: &PersistentVolumeClaim,
        wanted: &Wanted,
        path: &Path,
        size: &Quantity,
    ) -> Result<(), String> {
        let driver = self.drivers.find(&wanted.driver)?;
        // Without a part in it on the node, whoever made the volume tells the claim.
        let Some(data) = read(path.parent().unwrap_or(path)).ok().flatten().filter(|_| driver.expands) else {
            return Ok(());
        };
        let staging_target_path = data.staging_path();
        let request = NodeExpandVolumeRequest {
            volume_id: data.volume_handle,
            volume_path: path.display().to_string(),
            capacity_range: Some(CapacityRange { required_bytes: units(size).unwrap_or(0) }),
            staging_target_path,
            volume_capability: Some(capability(wanted, &driver, None)),
            secrets: self.secret(wanted.expand_secret.as_ref()).await?,
        };
        driver.node.clone().node_expand_volume(request).await.map_err(|status| status.to_string())?;
        let (namespace, name) = (claim.metadata.namespace.as_deref(), claim.metadata.name.as_deref());
        let open = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let left: Vec<_> =
            open.filter(|one| one.type_ != "FileSystemResizePending" && one.type_ != "Resizing").collect();
        let patch = json!({"status": {"capacity": {"storage": size}, "conditions": left,
            "allocatedResourceStatuses": {"storage": null}}});
        let api = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), namespace.unwrap_or_default());
        let written = api.patch_status(name.unwrap_or_default(), &PatchParams::default(), &Patch::Merge(patch)).await;
        written.map(drop).map_err(|error| in_brief(&error))
    }

    /// Sees to it that a volume stays attached: nobody detaches what the node says it uses. Source: kubelet `ReportedInUse`.
    async fn hold_attachment(&self, wanted: &Wanted) -> Result<(), String> {
        let volume = Attachable { driver: wanted.driver.clone(), handle: wanted.handle.clone() };
        let (name, ask) = (volume.unique_name(), |error| in_brief(&error));
        self.report.notify_one();
        for pause in REPORT_PAUSES_MS {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let node = Api::<Node>::all(self.client.clone()).get(self.node).await.map_err(ask)?;
            if !node.status.and_then(|status| status.volumes_in_use).is_some_and(|all| all.contains(&name)) {
                continue;
            }
            // It says that it is attached until its attacher is through.
            let attachments = Api::<VolumeAttachment>::all(self.client.clone());
            let found = attachments.get_opt(&volume.attachment_name(self.node)).await.map_err(ask)?;
            let stays = found.is_some_and(|it| {
                it.metadata.deletion_timestamp.is_none() && it.status.is_some_and(|status| status.attached)
            });
            return if stays { Ok(()) } else { Err("volume attachment is being deleted".to_owned()) };
        }
        Err("Volume has not been added to the list of VolumesInUse in the node's volume status".to_owned())
    }

    /// What whoever attached the volume to this node says of it.
    async fn attached(&self, wanted: &Wanted, driver: Option<&CSIDriver>) -> Result<HashMap<String, String>, String> {
        let name =
            Attachable { driver: wanted.driver.clone(), handle: wanted.handle.clone() }.attachment_name(self.node);
        let found = Api::<VolumeAttachment>::all(self.client.clone()).get_opt(&name).await;
        let status = found.map_err(|error| in_brief(&error))?.and_then(|found| found.status);
        let status = status.ok_or_else(|| format!("volume {} isn't attached to this node yet", wanted.handle))?;
        let code = status.attach_error.as_ref().and_then(|error| error.error_code).map(tonic::Code::from);
        let counts_anew = driver.is_some_and(|it| it.spec.node_allocatable_update_period_seconds.is_some());
        if code == Some(tonic::Code::ResourceExhausted) && counts_anew && !status.attached {
            return Err(NO_ROOM.to_owned());
        }
        match status.attach_error.and_then(|error| error.message).filter(|_| !status.attached) {
            Some(why) => Err(format!("volume {} can't be attached: {why}", wanted.handle)),
            None if !status.attached => Err(format!("volume {} isn't attached to this node yet", wanted.handle)),
            None => Ok(status.attachment_metadata.unwrap_or_default().into_iter().collect()),
        }
    }

    pub(super) async fn secret(&self, place: Option<&(String, String)>) -> Result<HashMap<String, String>, String> {
        let Some((namespace, name)) = place else { return Ok(HashMap::new()) };
        let api = Api::<Secret>::namespaced(self.client.clone(), namespace);
        let found = named::find(&api, name).await.map_err(|error| in_brief(&error));
        let found = found.and_then(|found| found.ok_or_else(|| format!("secrets {name:?} not found")));
        let secret = found.map_err(|why| format!("secret {namespace}/{name}: {why}"))?;
        let data = secret.data.unwrap_or_default().into_iter();
        Ok(data.map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect())
    }

    /// The pod's tokens, by audience, if the driver asks for any. Source: KEP-1855.
    async fn tokens(&self, pod: &Pod, driver: &CSIDriver) -> Result<Option<(String, String)>, String> {
        let mut tokens = serde_json::Map::new();
        for wish in driver.spec.token_requests.iter().flatten() {
            let issued = request_token(self.client, pod, Some(&wish.audience), wish.expiration_seconds).await;
            let issued = issued.map_err(|error| format!("a token for {:?}: {}", wish.audience, in_brief(&error)))?;
            tokens.insert(wish.audience.clone(), json!(issued));
        }
        Ok((!tokens.is_empty()).then(|| (TOKENS.to_owned(), json!(tokens).to_string())))
    }

    /// Gives back all that drivers, servers and the runtime have given to a pod.
    ///
    /// # Errors
    /// What a driver says, or that it isn't there: what it mounted stays until it is.
    pub(crate) async fn release(&self, uid: &str) -> Result<(), String> {
        // One that can't be given back keeps no other from going to another node.
        let mut all = vec![
            self.release_images(uid).await,
            super::nfs::release(self.data_dir, uid).await.map_err(|error| error.to_string()),
            super::flex::release(self.data_dir, self.node, uid).await,
            super::disks::release(self.data_dir, uid).await,
        ];
        for (folder, data) in held(self.data_dir, uid).map_err(|error| error.to_string())? {
            all.push(self.unpublish(&folder, data).await);
        }
        all.into_iter().collect()
    }

    async fn unpublish(&self, folder: &Path, data: Data) -> Result<(), String> {
        let driver = self.drivers.find(&data.driver_name)?;
        let _turn = driver.turn(&data.volume_handle).await;
        let mut node = driver.node.clone();
        let (volume_id, target) = (data.volume_handle.clone(), folder.join("mount"));
        let request = NodeUnpublishVolumeRequest { volume_id, target_path: target.display().to_string() };
        node.node_unpublish_volume(request).await.map_err(|status| status.to_string())?;
        let is_last = !is_needed(self.data_dir, folder, &data).map_err(|error| error.to_string())?;
        if !data.staged.as_os_str().is_empty() && is_last {
            let staging_target_path = data.staging_path();
            let request = NodeUnstageVolumeRequest { volume_id: data.volume_handle, staging_target_path };
            node.node_unstage_volume(request).await.map_err(|status| status.to_string())?;
            super::remove_tree(&data.staged).map_err(|error| error.to_string())?;
        }
        std::fs::remove_file(folder.join(DATA)).map_err(|error| error.to_string())
    }
}

fn capability(wanted: &Wanted, driver: &Driver, group: Option<u32>) -> VolumeCapability {
    let mount = MountVolume {
        fs_type: wanted.fs_type.clone(),
        mount_flags: wanted.mount_flags.clone(),
        volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
    };
    let mode = wanted.mode(driver.tells_pods_apart) as i32;
    VolumeCapability {
        block: wanted.is_block.then(BlockVolume::default),
        mount: Some(mount).filter(|_| !wanted.is_block),
        access_mode: Some(AccessMode { mode }),
    }
}

/// Whose the volume is that is in a folder; `None` if it is nobody's.
fn read(folder: &Path) -> io::Result<Option<Data>> {
    read_note(&folder.join(DATA))
}

/// What drivers have given to a pod, by folder.
fn held(data_dir: &Path, uid: &str) -> io::Result<BTreeMap<PathBuf, Data>> {
    let folder = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    let mut found = BTreeMap::new();
    for name in names(&folder)? {
        if let Some(data) = read(&folder.join(&name))? {
            found.insert(folder.join(&name), data);
        }
    }
    Ok(found)
}

/// The names under which a pod's volumes are attached. What can't be read is told of when the pod goes.
pub(super) fn in_use(data_dir: &Path, uid: &str) -> impl Iterator<Item = String> + use<> {
    let all = held(data_dir, uid).unwrap_or_default().into_values();
    all.map(|data| Attachable { driver: data.driver_name, handle: data.volume_handle }.unique_name())
}

/// Whether the volume that is in a folder is in another too, of whichever pod.
fn is_needed(data_dir: &Path, folder: &Path, data: &Data) -> io::Result<bool> {
    let is_same = |held: &Data| held.driver_name == data.driver_name && held.volume_handle == data.volume_handle;
    for uid in names(&data_dir.join("pods"))? {
        if held(data_dir, &uid)?.iter().any(|(other, held)| other != folder && is_same(held)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_known_who_has_what_after_a_restart() {
        let dir = tempfile::tempdir().expect("a folder");
        let data = Data { driver_name: "d".to_owned(), volume_handle: "h".to_owned(), staged: "/s".into() };
        let folder = |uid| place(dir.path(), uid, "v").parent().expect("a folder").to_owned();
        write_note(&folder("one").join(DATA), &data).expect("written");
        assert!(!is_needed(dir.path(), &folder("one"), &data).expect("read"));
        write_note(&folder("two").join(DATA), &data).expect("written");
        assert!(is_needed(dir.path(), &folder("one"), &data).expect("read"));
        assert_eq!(held(dir.path(), "one").expect("read"), BTreeMap::from([(folder("one"), data.clone())]));
        assert_eq!(in_use(dir.path(), "two").collect::<Vec<_>>(), ["kubernetes.io/csi/d^h"]);
        std::fs::rename(folder("two"), folder("one").with_file_name("again")).expect("moved");
        assert!(is_needed(dir.path(), &folder("one"), &data).expect("read"), "a pod may have it twice");
    }
}
