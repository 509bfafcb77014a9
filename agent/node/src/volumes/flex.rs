//! Volumes that a program of the node mounts (FlexVolume), which is called for each: `pods/UID/volumes/PLUGIN/NAME/{driver,mount}`.
//!
//! A driver that attaches does so from the node, once for all its pods: `disks/DIGEST/mount`. It is then the driver's to refuse a disk
//! that another node has.
//!
//! Source: Kubernetes' "Flexvolume" specification, as kubelet follows it with `--enable-controller-attach-detach=false`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::{FlexPersistentVolumeSource, Pod};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::claims::group_of;
use super::csi::Mounter;
use super::{
    digest, disks, is_mount_point, names, pod_dir, programs, read_note, remove_mount_point, remove_tree, volume_dir,
    write_note,
};

pub(super) const PLUGIN: &str = "kubernetes.io~flexvolume";
/// Where drivers install themselves; `volume-plugins` in the agent's folder comes first.
const INSTALLED: &str = "/usr/libexec/kubernetes/kubelet-plugins/volume/exec";

/// In a pod's folder from before a driver is asked to attach until it has detached, or another pod has the same.
const ATTACHED: &str = "attached";

#[derive(Debug, Serialize, Deserialize)]
struct Attached {
    program: String,
    /// The volume's: a driver is told no more when it is to detach.
    name: String,
    /// What it was told of it, as JSON.
    options: String,
    /// Of all that tells it from another.
    digest: String,
}

impl Attached {
    fn folder(&self, data_dir: &Path) -> PathBuf {
        data_dir.join("disks").join(&self.digest)
    }

    /// What pods have of this driver under this name, one for each.
    fn namesakes(&self, data_dir: &Path) -> std::io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for uid in names(&data_dir.join("pods"))? {
            let note = read_note::<Self>(&volume_dir(data_dir, &uid, PLUGIN, &self.name).join(ATTACHED))?;
            all.extend(note.filter(|other| other.program == self.program));
        }
        Ok(all)
    }
}

/// `vendor/name` is `vendor~name/name`.
fn program(data_dir: &Path, driver: &str) -> Result<String, String> {
    let below = Path::new(&driver.replace('/', "~")).join(driver.rsplit('/').next().unwrap_or_default());
    let mut places = [data_dir.join("volume-plugins"), INSTALLED.into()].into_iter().map(|folder| folder.join(&below));
    let found = places.find(|file| file.is_file()).map(|file| file.display().to_string());
    found.ok_or_else(|| format!("the driver {driver:?} isn't installed in {INSTALLED}"))
}

/// A driver's answer; `None` if it leaves that call to the node.
async fn call(program: &str, arguments: &[&str]) -> Result<Option<Value>, String> {
    let output = programs::output(program, arguments).await?;
    let said = [output.stdout, output.stderr].concat();
    let answer: Value = serde_json::from_slice(&said).unwrap_or_default();
    match answer["status"].as_str() {
        Some("Success") if output.status.success() => Ok(Some(answer)),
        Some("Not supported") => Ok(None),
        _ => Err(format!("{program} answers {}", String::from_utf8_lossy(&said).trim())),
    }
}

impl Mounter<'_> {
    /// Gives a pod the volume of a name. Returns where it is, and whether its files are to be given to the pod's group.
    pub(super) async fn mount_by_program(
        &self,
        pod: &Pod,
        name: &str,
        source: &FlexPersistentVolumeSource,
        is_read_only: bool,
    ) -> Result<(PathBuf, bool), String> {
        let folder = volume_dir(self.data_dir, pod.metadata.uid.as_deref().unwrap_or_default(), PLUGIN, name);
        let (place, program) = (folder.join("mount"), program(self.data_dir, &source.driver)?);
        let able = call(&program, &["init"]).await?.unwrap_or_default()["capabilities"].take();
        if !is_mount_point(&place) {
            let noted = write_note(&folder.join("driver"), &program).and_then(|()| std::fs::create_dir_all(&place));
            noted.map_err(|error| format!("making {}: {error}", place.display()))?;
            let mut options = options(name, source, is_read_only);
            let whole = match able["attach"] == false {
                true => None,
                false => self.attach(&program, &folder, (name, source), is_read_only).await?,
            };
            options.extend(self.pods_options(pod, source).await?);
            let target = place.to_string_lossy();
            if call(&program, &["mount", &target, &json!(options).to_string()]).await?.is_none() {
                let whole = whole.ok_or_else(|| format!("{program} neither mounts nor attaches"))?;
                programs::mount(("none", &whole.to_string_lossy()), &["bind".to_owned()], is_read_only, &place).await?;
            }
        }
        Ok((place, able["fsGroup"] != false))
    }

    /// Has a volume attached to the node and mounted there, for the pod's `folder`. Returns where, unless there is no device.
    async fn attach(
        &self,
        program: &str,
        folder: &Path,
        (name, source): (&str, &FlexPersistentVolumeSource),
        is_read_only: bool,
    ) -> Result<Option<PathBuf>, String> {
        let (digest, options) = (
            digest(&json!([program, name, source.options]).to_string()),
            json!(options(name, source, is_read_only)).to_string(),
        );
        let attached =
            Attached { program: program.to_owned(), name: name.to_owned(), options: options.clone(), digest };
        let (_turn, whole) = (disks::turn_at(name).await, attached.folder(self.data_dir).join("mount"));
        let file = |error: std::io::Error| format!("noting whose the disk is: {error}");
        if attached.namesakes(self.data_dir).map_err(file)?.iter().any(|other| other.digest != attached.digest) {
            return Err(format!("{program} has attached another volume by the name {name:?}: give this one another"));
        }
        write_note(&folder.join(ATTACHED), &attached).and_then(|()| std::fs::create_dir_all(&whole)).map_err(file)?;
        if is_mount_point(&whole) {
            return Ok(Some(whole));
        }
        let named = |answer: Option<Value>| Some(answer?["device"].as_str()?.to_owned());
        let device = named(call(program, &["attach", &options, self.node]).await?).unwrap_or_default();
        let device = named(call(program, &["waitforattach", &device, &options]).await?).unwrap_or(device);
        if call(program, &["mountdevice", &whole.to_string_lossy(), &device, &options]).await?.is_none() {
            if device.is_empty() {
                return Ok(None);
            }
            let kind = source.fs_type.as_deref().filter(|kind| !kind.is_empty()).unwrap_or("ext4");
            disks::make_fit(&device, kind, is_read_only).await?;
            programs::mount((kind, &device), &[], is_read_only, &whole).await?;
        }
        Ok(Some(whole))
    }

    /// What a driver is told only when it mounts for a pod.
    async fn pods_options(
        &self,
        pod: &Pod,
        source: &FlexPersistentVolumeSource,
    ) -> Result<BTreeMap<String, String>, String> {
        let meta = pod.metadata.clone();
        let named = source.secret_ref.clone().and_then(|it| it.namespace.or(meta.namespace.clone()).zip(it.name));
        let secret = self.secret(named.as_ref()).await?.into_iter();
        let secret = secret.map(|(key, value)| (format!("secret/{key}"), STANDARD.encode(value)));
        let facts = [
            ("mounterArgs.FsGroup", group_of(pod).map(|group| group.to_string())),
            ("pod.name", meta.name),
            ("pod.namespace", meta.namespace),
            ("pod.uid", meta.uid),
            ("serviceAccount.name", pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone())),
        ];
        let facts = facts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).chain(secret);
        Ok(facts.map(|(key, value)| (format!("kubernetes.io/{key}"), value)).collect())
    }
}

/// What a driver is told of the volume of a name.
fn options(name: &str, source: &FlexPersistentVolumeSource, is_read_only: bool) -> BTreeMap<String, String> {
    let facts = [
        ("fsType", source.fs_type.as_deref().unwrap_or_default()),
        ("readwrite", if is_read_only { "ro" } else { "rw" }),
        ("pvOrVolumeName", name),
    ];
    let facts = facts.map(|(key, value)| (format!("kubernetes.io/{key}"), value.to_owned()));
    source.options.clone().unwrap_or_default().into_iter().chain(facts).collect()
}

/// Gives up what a pod's `folder` has had attached; the last who has it has it detached.
async fn detach(data_dir: &Path, node: &str, program: &str, folder: &Path) -> Result<(), String> {
    let file = |error: std::io::Error| format!("giving back a disk: {error}");
    let Some(attached) = read_note::<Attached>(&folder.join(ATTACHED)).map_err(file)? else { return Ok(()) };
    let _turn = disks::turn_at(&attached.name).await;
    if attached.namesakes(data_dir).map_err(file)?.len() == 1 {
        let whole = attached.folder(data_dir).join("mount");
        if is_mount_point(&whole) {
            call(program, &["unmountdevice", &whole.to_string_lossy()]).await?;
        }
        disks::unmount(&attached.folder(data_dir)).await?;
        // One that had attached nothing may well complain.
        if let Err(error) = call(program, &["detach", &attached.name, node]).await {
            match call(program, &["isattached", &attached.options, node]).await? {
                Some(answer) if answer["attached"] == true => return Err(error),
                Some(_) => {}
                None => tracing::warn!(error, volume = attached.name, "a disk may still be attached"),
            }
        }
    }
    std::fs::remove_file(folder.join(ATTACHED)).map_err(file)
}

/// Has drivers take back a pod's volumes.
pub(super) async fn release(data_dir: &Path, node: &str, uid: &str) -> Result<(), String> {
    let all = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    let file = |error: std::io::Error| format!("emptying {}: {error}", all.display());
    for folder in names(&all).map_err(file)?.into_iter().map(|name| all.join(name)) {
        let (program, place) = (read_note::<String>(&folder.join("driver")).map_err(file)?, folder.join("mount"));
        if let Some(program) = program {
            // One that had mounted nothing may well complain.
            call(&program, &["unmount", &place.to_string_lossy()]).await.or_else(|why| {
                match is_mount_point(&place) {
                    true => Err(why),
                    false => Ok(None),
                }
            })?;
            remove_mount_point(&place).map_err(file)?;
            detach(data_dir, node, &program, &folder).await?;
        }
        remove_tree(&folder).map_err(file)?;
    }
    Ok(())
}
