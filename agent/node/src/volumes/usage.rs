//! How full the volumes of claims are, as people's dashboards and alerts ask.
//!
//! Source: kubelet `pkg/kubelet/server/stats/volume_stat_calculator.go`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_core::claims;
use k8s_openapi::api::core::v1::Pod;

use super::csi;
use crate::drivers::Drivers;
use crate::plugin_api::csi::NodeGetVolumeStatsResponse;
use crate::plugin_api::csi::volume_usage::Unit;

/// How long a file system may take to say how full it is.
const ASK_MAX: Duration = Duration::from_secs(1);

/// Those that haven't answered yet. Their server may never: each keeps one thread waiting, not one for every time it is asked.
static ASKED: parking_lot::Mutex<BTreeSet<PathBuf>> = parking_lot::Mutex::new(BTreeSet::new());

/// An amount of bytes or inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) total: i64,
    pub(crate) available: i64,
    pub(crate) used: i64,
}

/// A claim's volume, as a pod has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Measured {
    /// The pod's UID, and its namespace.
    pub(crate) uid: String,
    pub(crate) namespace: String,
    /// The volume's name in the pod, and its claim's.
    pub(crate) volume: String,
    pub(crate) claim: String,
    pub(crate) bytes: Room,
    pub(crate) inodes: Room,
    /// Whether its driver says that something is wrong with it, if it looks.
    pub(crate) is_abnormal: Option<bool>,
}

fn told(answer: &NodeGetVolumeStatsResponse, unit: Unit) -> Room {
    let found = answer.usage.iter().find(|usage| usage.unit() == unit);
    found.map_or(Room::default(), |usage| Room { total: usage.total, available: usage.available, used: usage.used })
}

/// What the file system says that a path is on, if it does in time.
async fn seen_in_time(path: PathBuf) -> Option<(Room, Room)> {
    if !ASKED.lock().insert(path.clone()) {
        return None;
    }
    let asked = tokio::task::spawn_blocking(move || {
        let rooms = seen(&path);
        ASKED.lock().remove(&path);
        rooms
    });
    tokio::time::timeout(ASK_MAX, asked).await.ok()?.ok()?
}

fn seen(path: &Path) -> Option<(Room, Room)> {
    // A device has none: its path is on the node's own.
    if !path.is_dir() {
        return None;
    }
    let found = nix::sys::statvfs::statvfs(path).ok()?;
    let room = |total: u64, free: u64, available: u64, unit: u64| {
        let int = |count: u64| i64::try_from(count.saturating_mul(unit)).unwrap_or(i64::MAX);
        Room { total: int(total), available: int(available), used: int(total.saturating_sub(free)) }
    };
    let bytes = room(found.blocks(), found.blocks_free(), found.blocks_available(), found.fragment_size());
    Some((bytes, room(found.files(), found.files_free(), found.files_available(), 1)))
}

/// Measures the volumes of all claims that these pods have.
pub(crate) async fn measure(data_dir: &Path, drivers: &Drivers, pods: &[Arc<Pod>]) -> Vec<Measured> {
    let mut all = Vec::new();
    for pod in pods {
        let paths = super::paths(data_dir, pod);
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some((claim, path)) = claims::claim_of(pod, volume).zip(paths.get(&volume.name)) else { continue };
            let answer = csi::measure(drivers, path).await;
            let of_driver = answer.as_ref().map(|answer| (told(answer, Unit::Bytes), told(answer, Unit::Inodes)));
            let rooms = if of_driver.is_some() { of_driver } else { seen_in_time(path.clone()).await };
            let Some((bytes, inodes)) = rooms else { continue };
            all.push(Measured {
                uid: pod.metadata.uid.clone().unwrap_or_default(),
                namespace: pod.metadata.namespace.clone().unwrap_or_default(),
                volume: volume.name.clone(),
                claim,
                bytes,
                inodes,
                is_abnormal: answer.and_then(|answer| answer.volume_condition).map(|condition| condition.abnormal),
            });
        }
    }
    all
}
