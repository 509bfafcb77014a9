//! What the node's disks have, and what pods have on them: their volumes, their logs, what their containers write.

use std::path::Path;
use std::time::Duration;

use agent_core::local_storage::is_local;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{Pods, Shared};
use crate::pressure::{disk, size, volume_size};
use crate::volumes::usage::Measured;
use crate::{spec, volumes};

/// After that the summary goes without pods' files: one may have millions.
const COUNT_MAX: Duration = Duration::from_secs(5);

/// Files are counted for one asker at a time, whether or not he waits for it.
static COUNTING: Mutex<()> = Mutex::const_new(());

/// The file system that a path is on, with these bytes and inodes in use; without them, with all that are.
fn usage(path: &Path, used: Option<(i64, i64)>, now: &str) -> Value {
    let Some((bytes, inodes)) = disk(path) else { return Value::Null };
    let used = used.unwrap_or((bytes.capacity - bytes.available, inodes.capacity - inodes.available));
    json!({"time": now, "capacityBytes": bytes.capacity, "availableBytes": bytes.available, "usedBytes": used.0,
        "inodes": inodes.capacity, "inodesFree": inodes.available, "inodesUsed": used.1})
}

fn used(usage: &Value) -> (i64, i64) {
    (usage["usedBytes"].as_i64().unwrap_or(0), usage["inodesUsed"].as_i64().unwrap_or(0))
}

fn claimed(measured: &Measured, now: &str) -> Value {
    let Measured { bytes, inodes, .. } = measured;
    json!({"time": now, "name": measured.volume, "pvcRef": {"name": measured.claim, "namespace": measured.namespace},
        "capacityBytes": bytes.total, "availableBytes": bytes.available, "usedBytes": bytes.used,
        "inodes": inodes.total, "inodesFree": inodes.available, "inodesUsed": inodes.used})
}

/// Adds to what is `told` of a pod what it has in the agent's folder, and its containers beside their `images`.
fn count(told: &mut Value, pod: &Pod, (data_dir, images): (&Path, &Path), now: &str) {
    let meta = &pod.metadata;
    let [namespace, name, uid] = [&meta.namespace, &meta.name, &meta.uid].map(|it| it.as_deref().unwrap_or_default());
    let (logs, paths) = (spec::log_dir(data_dir, namespace, name, uid), volumes::paths(data_dir, pod));
    let (mut on_disk, mut own) = (Vec::new(), Vec::new());
    for container in told["containers"].as_array_mut().into_iter().flatten() {
        let (wrote, log) =
            (used(&container["rootfs"]), size(&logs.join(container["name"].as_str().unwrap_or_default()), &[]));
        (container["rootfs"], container["logs"]) = (usage(images, Some(wrote), now), usage(&logs, Some(log), now));
        on_disk.extend([wrote, log]);
    }
    let all = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    for volume in all.filter(|one| one.empty_dir.is_some() || agent_core::machine::follows_api(one)) {
        let Some(path) = paths.get(&volume.name) else { continue };
        let Some(size) = volume_size(path) else { continue };
        let mut one = usage(path, Some(size), now);
        on_disk.extend(
            (volume.config_map.is_some() || volume.empty_dir.as_ref().is_some_and(is_local)).then(|| used(&one)),
        );
        one["name"] = volume.name.as_str().into();
        own.push(one);
    }
    let sum = on_disk.into_iter().fold((0_i64, 0), |sum, one| (sum.0.saturating_add(one.0), sum.1 + one.1));
    (told["ephemeral-storage"], told["volume"]) = (usage(data_dir, Some(sum), now), own.into());
}

pub(super) async fn add(shared: &Shared, node: &mut Value, pods: &mut Pods, now: &str) {
    let told = shared.cri.image_disk().await.unwrap_or_default();
    let images = told.fs_id.map_or_else(|| shared.data_dir.clone(), |id| id.mountpoint.into());
    let [bytes, inodes] = [told.used_bytes, told.inodes_used].map(|it| it.map_or(0, |it| it.value.cast_signed()));
    let of_images = usage(&images, Some((bytes, inodes)), now);
    (node["fs"], node["runtime"]) =
        (usage(&shared.data_dir, None, now), json!({"imageFs": of_images, "containerFs": of_images}));
    let running = crate::pods::running(&shared.owner).await;
    let (mut counted, data_dir, at) = (pods.clone(), shared.data_dir.clone(), now.to_owned());
    let counting = async {
        let turn = COUNTING.lock().await;
        let count_all = move || {
            for pod in running {
                if let Some(told) = pod.metadata.uid.as_ref().and_then(|uid| counted.get_mut(uid)) {
                    count(told, &pod, (&data_dir, &images), &at);
                }
            }
            drop(turn);
            counted
        };
        tokio::task::spawn_blocking(count_all).await
    };
    match tokio::time::timeout(COUNT_MAX, counting).await {
        Ok(Ok(counted)) => *pods = counted,
        _ => tracing::warn!("pods' files weren't counted within {COUNT_MAX:?}: the summary goes without them"),
    }
    for one in shared.volumes().await {
        let Some(pod) = pods.get_mut(&one.uid) else { continue };
        let own = pod["volume"].as_array().into_iter().flatten().cloned();
        pod["volume"] = own.chain([claimed(&one, now)]).collect();
    }
}
