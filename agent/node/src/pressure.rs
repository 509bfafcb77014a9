//! Sees to it that the node doesn't run out of memory, disk or processes: removes what is left of pods that are over and images that
//! nobody uses, then evicts pods.
//!
//! What to do is decided in `agent_core::eviction` and `agent_core::images`; here it is measured and done.

mod local;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::eviction::{self, Pressure, Shortage, Signal, Stock, Usage, Watcher};
use agent_core::groups::request_of;
use agent_core::images::{Image, Images};
use agent_core::machine::find;
use agent_core::resources::request;
use jiff::Timestamp;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::actions::Hands;
use crate::config::Evictions;
use crate::cri::{CONTAINER_NAME, CriError, POD_UID};
use crate::pods::{Told, evicted, make_room, running};
use crate::volumes;

/// Source: kubelet `evictionMonitoringPeriod`.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// How long the next look waits for what an evicted pod held. Source: kubelet `podCleanupTimeout`.
const FREED_MAX: Duration = Duration::from_secs(30);
/// Looks between two at whether images fill their disk. Source: kubelet `ImageGCPeriod`, five minutes.
const LOOKS_AN_IMAGE: u32 = 30;

/// Looks after the node's stocks until `shutdown`. What the node lacks is told to `lacks`.
pub(crate) async fn run(
    hands: Arc<Hands>,
    settings: Evictions,
    lacks: watch::Sender<BTreeSet<Pressure>>,
    owner: mpsc::Sender<Told>,
    shutdown: CancellationToken,
) {
    let mut watcher = Watcher::new(settings.thresholds.clone());
    let mut images = Images::new(settings.images);
    for count in 0_u32.. {
        let stocks = stocks(&hands).await;
        let (pressures, shortages) = watcher.look(Timestamp::now(), &stocks);
        lacks.send_if_modified(|known| std::mem::replace(known, pressures.clone()) != pressures);
        let disk = stocks.get(&Signal::ImageDisk).copied();
        let is_turn = count.is_multiple_of(LOOKS_AN_IMAGE);
        let mut excess = disk.filter(|_| is_turn).and_then(|disk| settings.images.excess(disk));
        let lacks_disk = shortages.iter().any(|one| is_of_disk(one.threshold.signal));
        let has_discarded = lacks_disk && make_room(&owner).await;
        if lacks_disk && settings.images.high < 100 {
            // All that nobody uses, before a pod goes.
            excess = Some(i64::MAX);
        }
        let looks = is_turn || excess.is_some();
        let freed = if looks { collect(&hands, &owner, &mut images, excess.unwrap_or(0)).await } else { Ok(false) };
        let freed = freed.unwrap_or_else(|error| {
            tracing::warn!(%error, "images that nobody uses were not removed");
            false
        });
        let pods = running(&owner).await;
        let has_gone = local::check(&hands, pods.clone(), &owner).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "nobody knows what pods have on the node's disk");
            false
        });
        // One that went may have been what there was too much of.
        let acts = shortages
            .first()
            .filter(|one| !has_gone && !((freed || has_discarded) && is_of_disk(one.threshold.signal)));
        let victim = match acts {
            None => None,
            Some(shortage) => evict(&hands, shortage, &pods, &owner).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "no pod was evicted though the node is short of {}", shortage.threshold.signal.resource());
                None
            }),
        };
        let pause = futures::future::join(tokio::time::sleep(LOOK_EVERY), await_freed(&hands, victim));
        if shutdown.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

fn is_of_disk(signal: Signal) -> bool {
    !matches!(signal, Signal::Memory | Signal::Processes)
}

/// Or another pod would go for what the last one still holds.
async fn await_freed(hands: &Hands, victim: Option<String>) {
    let Some(folder) = victim.map(|uid| volumes::pod_dir(&hands.node.data_dir, &uid)) else { return };
    let begun = Instant::now();
    while folder.exists() && begun.elapsed() < FREED_MAX {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn number(text: &str) -> i64 {
    text.trim().parse().unwrap_or(0)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Memory as cAdvisor counts it: what was read of files and not looked at since can be had at once.
fn memory(meminfo: &str) -> Option<Stock> {
    let of = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        Some(number(line.split_whitespace().next()?) << 10)
    };
    Some(Stock { capacity: of("MemTotal:")?, available: of("MemFree:")? + of("Inactive(file):")? })
}

/// How many processes and threads the machine can have, and how many more.
pub(crate) fn all_processes() -> Option<Stock> {
    processes(&read("/proc/loadavg"), &read("/proc/sys/kernel/pid_max"))
}

/// Processes, by the fourth field of `/proc/loadavg`: `RUNNING/ALL`.
fn processes(loadavg: &str, most: &str) -> Option<Stock> {
    let all = loadavg.split_whitespace().nth(3)?.split_once('/')?.1;
    let capacity = Some(number(most)).filter(|most| *most > 0)?;
    Some(Stock { capacity, available: capacity - number(all) })
}

/// Bytes and inodes of the disk that a path is on.
pub(crate) fn disk(path: &Path) -> Option<(Stock, Stock)> {
    let found = nix::sys::statvfs::statvfs(path).ok()?;
    let int = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let bytes = |blocks: u64| int(blocks.saturating_mul(found.fragment_size()));
    let inodes = Stock { capacity: int(found.files()), available: int(found.files_available()) };
    Some((Stock { capacity: bytes(found.blocks()), available: bytes(found.blocks_available()) }, inodes))
}

/// What can be measured of the node's stocks.
async fn stocks(hands: &Hands) -> BTreeMap<Signal, Stock> {
    let mut stocks = BTreeMap::new();
    // With memory reserved for others, pods run out before the machine does: kubelet's `allocatableMemory.available`.
    let left = hands.groups.memory_left().unwrap_or(i64::MAX);
    let memory = memory(&read("/proc/meminfo")).map(|stock| Stock { available: stock.available.min(left), ..stock });
    stocks.extend(memory.map(|stock| (Signal::Memory, stock)));
    stocks.extend(all_processes().map(|stock| (Signal::Processes, stock)));
    let images = hands.cri.image_disk().await.and_then(|one| Some(one.fs_id?.mountpoint));
    let places = [
        (Some(hands.node.data_dir.clone()), Signal::Disk, Signal::Inodes),
        (images.map(PathBuf::from), Signal::ImageDisk, Signal::ImageInodes),
    ];
    for (path, bytes, inodes) in places {
        if let Some((room, files)) = path.as_deref().and_then(disk) {
            stocks.insert(bytes, room);
            // Some file systems make inodes as they need them, and say that there are none.
            stocks.extend((files.capacity > 0).then_some((inodes, files)));
        }
    }
    stocks
}

/// Removes images that nobody uses until so many bytes are free. Returns whether any went.
async fn collect(hands: &Hands, owner: &mpsc::Sender<Told>, images: &mut Images, bytes: i64) -> Result<bool, CriError> {
    let all = hands.cri.images().list_images(cri::ListImagesRequest { filter: None }).await?.into_inner().images;
    let containers = hands.cri.runtime().list_containers(cri::ListContainersRequest { filter: None }).await?;
    let mut used = BTreeSet::new();
    for container in containers.into_inner().containers {
        used.insert(container.image_ref);
        used.extend(container.image.map(|image| image.image));
    }
    for pod in crate::pods::running(owner).await {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        for name in volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_ref()).cloned().collect::<Vec<_>>()
        {
            // A name that is none has no image.
            let found = hands.cri.image(&name).await.ok().flatten();
            used.extend(found.map(|image| image.id));
        }
    }
    let known: Vec<Image> = all
        .into_iter()
        .map(|image| Image {
            size: i64::try_from(image.size).unwrap_or(i64::MAX),
            // No registry has what was imported, the sandbox's image among it.
            is_pinned: image.pinned || image.repo_digests.is_empty(),
            id: image.id,
        })
        .collect();
    let now = Timestamp::now();
    images.look(now, &known, &used);
    let gone = images.to_remove(now, &known, &used, bytes);
    for id in &gone {
        tracing::info!(id, "removing an image that nobody uses");
        let image = cri::ImageSpec { image: id.clone(), ..Default::default() };
        hands.cri.images().remove_image(cri::RemoveImageRequest { image: Some(image) }).await?;
    }
    Ok(!gone.is_empty())
}

/// Has the pod go that should go first, and returns its UID.
async fn evict(
    hands: &Arc<Hands>,
    shortage: &Shortage,
    pods: &[Arc<Pod>],
    owner: &mpsc::Sender<Told>,
) -> Result<Option<String>, CriError> {
    let signal = shortage.threshold.signal;
    let what = format!("Attempting to reclaim {}", signal.resource());
    hands.events.node(&hands.node.name, true, "EvictionThresholdMet", &what);
    let stats = hands.cri.runtime().list_container_stats(cri::ListContainerStatsRequest::default()).await?;
    let mut used: BTreeMap<(String, String), i64> = BTreeMap::new();
    for one in stats.into_inner().stats {
        let labels = one.attributes.as_ref().map(|attributes| attributes.labels.clone()).unwrap_or_default();
        let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
        *used.entry((label(POD_UID), label(CONTAINER_NAME))).or_default() += by_container(signal, &one);
    }
    let (node, pods) = (hands.clone(), pods.to_vec());
    let measure = move || -> Vec<Usage> {
        let candidates = pods.iter().filter(|pod| !eviction::is_critical(pod));
        candidates.map(|pod| usage(pod, signal, &used, besides(&node, pod, signal))).collect()
    };
    // Counting files may take its time. It can't panic, and is only given up at shutdown.
    let usages = tokio::task::spawn_blocking(measure).await.unwrap_or_default();
    let Some(victim) = eviction::victim(signal, &usages) else {
        tracing::warn!("the node is short of {}, and no pod may be evicted", signal.resource());
        return Ok(None);
    };
    let message = eviction::message(shortage, victim);
    let is_soft = shortage.threshold.grace.is_some();
    // The owner only goes at shutdown.
    let _ = owner.send(evicted(victim.uid.clone(), message, is_soft)).await;
    Ok(Some(victim.uid.clone()))
}

fn by_container(signal: Signal, stats: &cri::ContainerStats) -> i64 {
    let value = |value: Option<&cri::UInt64Value>| value.map_or(0, |v| i64::try_from(v.value).unwrap_or(i64::MAX));
    match signal {
        Signal::Memory => value(stats.memory.as_ref().and_then(|memory| memory.working_set_bytes.as_ref())),
        Signal::Disk | Signal::ImageDisk => {
            value(stats.writable_layer.as_ref().and_then(|layer| layer.used_bytes.as_ref()))
        }
        Signal::Inodes | Signal::ImageInodes => {
            value(stats.writable_layer.as_ref().and_then(|layer| layer.inodes_used.as_ref()))
        }
        Signal::Processes => 0,
    }
}

fn usage(pod: &Pod, signal: Signal, used: &BTreeMap<(String, String), i64>, besides: i64) -> Usage {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let Some(spec) = &pod.spec else { return Usage { uid, priority: 0, containers: Vec::new(), besides } };
    let asked = |name: &str| find(pod, name).and_then(|one| request(&one, signal.resource())).unwrap_or(0);
    let own = used.iter().filter(|((of, _), _)| *of == uid);
    let containers: Vec<_> = own.map(|((_, name), used)| (name.clone(), *used, asked(name))).collect();
    // What the pod asks for as a whole, and for containers that don't run, is its own too.
    let rest =
        containers.iter().fold(request_of(spec, signal.resource()), |rest, (.., asked)| rest.saturating_sub(*asked));
    Usage { uid, priority: spec.priority.unwrap_or(0), containers, besides: besides.saturating_sub(rest) }
}

/// What a pod uses that is no container's: its volumes on the node's disk, or its processes, which are counted together.
fn besides(hands: &Hands, pod: &Pod, signal: Signal) -> i64 {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    match signal {
        Signal::Memory => 0,
        Signal::Processes => hands.groups.processes(uid).unwrap_or(0),
        _ => {
            let (bytes, files) = local::held(&hands.node.data_dir, pod);
            if matches!(signal, Signal::Disk | Signal::ImageDisk) { bytes } else { files }
        }
    }
}

/// Bytes and files of a volume, without what its pod has mounted there; `None` if that covers all of it.
pub(crate) fn volume_size(path: &Path) -> Option<(i64, i64)> {
    let foreign = volumes::mounts::foreign(path);
    (foreign.iter().all(|point| point != path) && path.exists()).then(|| size(path, &foreign))
}

/// Bytes and files below a folder, on its own file system; links aren't followed, and what is `spared` isn't touched.
/// No recursion: a pod says how deep it is.
pub(crate) fn size(path: &Path, spared: &[PathBuf]) -> (i64, i64) {
    use std::os::unix::fs::MetadataExt as _;
    let device = path.metadata().map(|found| found.dev()).ok();
    let (mut open, mut bytes, mut files) = (Vec::from_iter(std::fs::read_dir(path)), 0_i64, 0);
    while let Some(folder) = open.last_mut() {
        let Some(Ok(entry)) = folder.next() else {
            open.pop();
            continue;
        };
        if spared.contains(&entry.path()) {
            continue;
        }
        let Some(found) = entry.metadata().ok().filter(|found| Some(found.dev()) == device || !found.is_dir()) else {
            continue;
        };
        bytes = bytes.saturating_add(found.blocks().cast_signed().saturating_mul(512));
        files += 1;
        if found.is_dir() {
            open.extend(std::fs::read_dir(entry.path()));
        }
    }
    (bytes, files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_figures_are_read() {
        let meminfo = "MemTotal: 1000 kB\nMemFree: 100 kB\nMemAvailable: 900 kB\nInactive(file): 50 kB\n";
        assert_eq!(memory(meminfo), Some(Stock { capacity: 1000 << 10, available: 150 << 10 }));
        assert_eq!(processes("0.1 0.2 0.3 2/150 4711", "32768\n"), Some(Stock { capacity: 32768, available: 32618 }));
        assert_eq!((memory(""), processes("", "")), (None, None));
    }

    #[test]
    fn a_sidecar_counts_and_so_does_what_a_pod_asks_for_as_a_whole() {
        let pod = |uid: &str, resources: serde_json::Value| {
            let spec = serde_json::json!({"resources": resources, "containers": [{"name": "main"}],
                "initContainers": [{"name": "side", "restartPolicy": "Always"}]});
            serde_json::from_value(serde_json::json!({"metadata": {"uid": uid}, "spec": spec})).expect("a pod")
        };
        let used = [("a", "main", 90), ("b", "main", 10), ("b", "side", 40), ("c", "main", 30)];
        let used = used.into_iter().map(|(uid, name, used)| ((uid.to_owned(), name.to_owned()), used)).collect();
        let whole = serde_json::json!({"requests": {"memory": "100"}});
        let pods = [pod("a", whole), pod("b", serde_json::Value::Null), pod("c", serde_json::Value::Null)];
        let usages = pods.map(|pod| usage(&pod, Signal::Memory, &used, 0));
        assert_eq!(eviction::victim(Signal::Memory, &usages).expect("somebody").uid, "b");
    }

    #[test]
    fn a_folder_is_as_large_as_what_is_in_it() {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(dir.path().join("sub")).expect("made");
        std::fs::write(dir.path().join("sub/file"), vec![1; 100_000]).expect("written");
        std::os::unix::fs::symlink("/usr", dir.path().join("link")).expect("linked");
        let (bytes, files) = size(dir.path(), &[]);
        assert!((98_304..1_000_000).contains(&bytes) && files == 3, "{bytes} {files}");
    }
}
