//! Volumes that a program of the node mounts (FlexVolume), which is called for each: `pods/UID/volumes/PLUGIN/NAME/{driver,mount}`.
//!
//! Source: Kubernetes' "Flexvolume" specification. Absences: drivers that attach, which the control plane would have to run too.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::{FlexPersistentVolumeSource, Pod};
use serde_json::{Value, json};

use super::claims::group_of;
use super::csi::Mounter;
use super::{
    is_mount_point, names, pod_dir, programs, read_note, remove_mount_point, remove_tree, volume_dir, write_note,
};

pub(super) const PLUGIN: &str = "kubernetes.io~flexvolume";
/// Where drivers install themselves; `volume-plugins` in the agent's folder comes first.
const INSTALLED: &str = "/usr/libexec/kubernetes/kubelet-plugins/volume/exec";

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
            let options = json!(self.options(pod, name, source, is_read_only).await?).to_string();
            let noted = write_note(&folder.join("driver"), &program).and_then(|()| std::fs::create_dir_all(&place));
            noted.map_err(|error| format!("making {}: {error}", place.display()))?;
            let attaches = || format!("{program} only attaches, which this node doesn't: use a CSI driver");
            call(&program, &["mount", &place.to_string_lossy(), &options]).await?.ok_or_else(attaches)?;
        }
        Ok((place, able["fsGroup"] != false))
    }

    async fn options(
        &self,
        pod: &Pod,
        name: &str,
        source: &FlexPersistentVolumeSource,
        is_read_only: bool,
    ) -> Result<BTreeMap<String, String>, String> {
        let meta = pod.metadata.clone();
        let named = source.secret_ref.clone().and_then(|it| it.namespace.or(meta.namespace.clone()).zip(it.name));
        let secret = self.secret(named.as_ref()).await?.into_iter();
        let secret = secret.map(|(key, value)| (format!("secret/{key}"), STANDARD.encode(value)));
        let facts = [
            ("fsType", Some(source.fs_type.clone().unwrap_or_default())),
            ("readwrite", Some(if is_read_only { "ro" } else { "rw" }.to_owned())),
            ("pvOrVolumeName", Some(name.to_owned())),
            ("mounterArgs.FsGroup", group_of(pod).map(|group| group.to_string())),
            ("pod.name", meta.name),
            ("pod.namespace", meta.namespace),
            ("pod.uid", meta.uid),
            ("serviceAccount.name", pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone())),
        ];
        let facts = facts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).chain(secret);
        let facts = facts.map(|(key, value)| (format!("kubernetes.io/{key}"), value));
        Ok(source.options.clone().unwrap_or_default().into_iter().chain(facts).collect())
    }
}

/// Has drivers take back a pod's volumes.
pub(super) async fn release(data_dir: &Path, uid: &str) -> Result<(), String> {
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
        }
        remove_mount_point(&place).and_then(|()| remove_tree(&folder)).map_err(file)?;
    }
    Ok(())
}
