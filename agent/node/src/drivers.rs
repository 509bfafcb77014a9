//! Storage drivers of this node (CSI): found by their sockets, told of in the API, and kept at hand for pods' volumes. Drivers of
//! devices (DRA) are found in the same way; they tell the API of their devices themselves.
//!
//! ```text
//!   plugins_registry/SOCKET ──► what are you? ──► the driver's own socket ──► CSINode, the node's annotation and labels
//! ```
//! A driver that restarts has a new socket there, and is asked anew. One whose socket goes is no longer offered.
//!
//! Source: kubelet `pkg/volume/csi/csi_plugin.go`, `nodeinfomanager`; `node-driver-registrar`.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::resource::v1::ResourceSlice;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::cri;
use crate::device_claims::Claims;
use crate::plugin_api::csi::node_client::NodeClient;
use crate::plugin_api::csi::node_service_capability::rpc::Type;
use crate::plugin_api::csi::{NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetInfoResponse};
use crate::plugin_api::registration::registration_client::RegistrationClient;
use crate::plugin_api::registration::{InfoRequest, RegistrationStatus};

/// How often the folder of sockets is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a plugin may take to say what it is.
pub(crate) const ASK_MAX: Duration = Duration::from_secs(10);
/// How long a driver may take over a volume.
const WORK_MAX: Duration = Duration::from_secs(120);
/// How long a driver of devices may be away before its devices aren't offered any more, as kubelet has it.
const AWAY_MAX: Duration = Duration::from_secs(30);
/// How often it is looked whether a driver wants to be asked again and again for how many volumes its node has room.
const RECOUNT_EVERY: Duration = Duration::from_secs(60);
/// Pause before the API is told again what it hasn't taken.
const TELL_AGAIN: Duration = Duration::from_secs(5);
/// The node's annotation with what each driver calls it.
const NODE_ID: &str = "csi.volume.kubernetes.io/nodeid";

/// A driver that can be asked.
pub(crate) struct Driver {
    pub(crate) node: NodeClient<Channel>,
    /// Whether a volume is made ready once for all pods of the node.
    pub(crate) stages: bool,
    /// Whether it can tell pods of one node apart.
    pub(crate) tells_pods_apart: bool,
    /// Whether it gives volumes to a group itself.
    pub(crate) gives_to_group: bool,
    /// Whether it has something to do on the node when a volume grew.
    pub(crate) expands: bool,
    /// Whether it knows how full its volumes are.
    pub(crate) measures: bool,
    /// By the handles of volumes that somebody is at.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    recount_at: Mutex<Instant>,
    /// What it last said of this node.
    info: Mutex<NodeGetInfoResponse>,
}

impl Driver {
    /// One pod at a time for each volume: who is the last to leave it is clear then, and one that hangs holds up no other.
    pub(crate) async fn turn(&self, handle: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(handle).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(handle.to_owned(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }
}

/// The node's storage drivers.
#[derive(Default)]
pub(crate) struct Drivers {
    /// By name.
    here: Mutex<BTreeMap<String, Arc<Driver>>>,
    /// Those of which the API may not know whether they are here, and when it is told.
    untold: Mutex<BTreeMap<String, Instant>>,
}

/// What a plugin is, with its name.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Plugin {
    Storage(String),
    Devices(String),
    /// This node has no use for it.
    Other,
}

/// Whom a node's drivers are told to.
pub(crate) struct Place<'a> {
    pub(crate) client: &'a Client,
    pub(crate) node: &'a str,
    pub(crate) claims: &'a Claims,
}

/// A socket: its path, and what tells it from an earlier one there.
type Socket = (PathBuf, u64, i64);

impl Drivers {
    /// # Errors
    /// That no such driver is here: it may come yet.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<Driver>, String> {
        let found = self.here.lock().get(name).cloned();
        found.ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }

    /// The node's object was gone, and with it goes what the API knew of its drivers.
    pub(crate) fn tell_anew(&self) {
        let names = Vec::from_iter(self.here.lock().keys().cloned());
        self.untold.lock().extend(names.into_iter().map(|name| (name, Instant::now())));
    }

    async fn tell_untold(&self, place: &Place<'_>) {
        let due = Vec::from_iter(self.untold.lock().extract_if(.., |_, at| *at <= Instant::now()));
        for (name, _) in due {
            let info = self.find(&name).ok().map(|driver| driver.info.lock().clone());
            if !is_told(tell(place, &name, info.as_ref()).await, &name) {
                self.untold.lock().insert(name, Instant::now() + TELL_AGAIN);
            }
        }
    }

    /// Keeps to the sockets in the folder until `shutdown`.
    pub(crate) async fn watch(&self, folder: &Path, place: &Place<'_>, shutdown: &CancellationToken) {
        let mut known: BTreeMap<Socket, Plugin> = BTreeMap::new();
        // Until when drivers of devices may come back, and at first whatever an agent before this one knew.
        let mut away = BTreeMap::from([(String::new(), Instant::now() + AWAY_MAX)]);
        loop {
            let there = sockets(folder);
            let gone: Vec<Socket> = known.keys().filter(|socket| !there.contains(socket)).cloned().collect();
            for socket in gone {
                // One that came back has been found again by then, or is about to be.
                let Some(plugin) = known.remove(&socket).filter(|plugin| !known.values().any(|it| it == plugin)) else {
                    continue;
                };
                tracing::info!(?plugin, "a driver is gone");
                match plugin {
                    Plugin::Storage(name) => {
                        self.here.lock().remove(&name);
                        self.untold.lock().insert(name, Instant::now());
                    }
                    Plugin::Devices(name) => {
                        place.claims.go(&name);
                        away.insert(name, Instant::now() + AWAY_MAX);
                    }
                    Plugin::Other => {}
                }
            }
            for socket in there.into_iter().filter(|socket| !known.contains_key(socket)).collect::<Vec<_>>() {
                match self.register(&socket.0, place).await {
                    Ok(plugin) => drop(known.insert(socket, plugin)),
                    // It is asked again at the next look.
                    Err(error) => {
                        tracing::debug!(error, socket = %socket.0.display(), "a plugin doesn't say what it is")
                    }
                }
            }
            self.tell_untold(place).await;
            for (name, _) in Vec::from_iter(away.extract_if(.., |_, until| *until < Instant::now())) {
                if !place.claims.has(&name) && !is_told(withdraw(place, &name).await, &name) {
                    away.insert(name, Instant::now() + TELL_AGAIN);
                }
            }
            let due =
                self.here.lock().clone().into_iter().filter(|(_, driver)| *driver.recount_at.lock() <= Instant::now());
            for (name, driver) in due {
                is_told(recount(place, &name, &driver).await, &name);
            }
            if shutdown.run_until_cancelled(sleep(LOOK_EVERY)).await.is_none() {
                return;
            }
        }
    }

    /// Asks a plugin what it is, and tells it whether it can be used.
    async fn register(&self, socket: &Path, place: &Place<'_>) -> Result<Plugin, String> {
        let mut plugin = RegistrationClient::new(cri::channel(socket, Some(ASK_MAX)));
        let info = plugin.get_info(InfoRequest {}).await.map_err(|status| status.to_string())?.into_inner();
        let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
        let name = info.name.clone();
        let (found, told) = match info.r#type.as_str() {
            "CSIPlugin" => (Plugin::Storage(name), self.add(place, &info.name, &endpoint).await),
            "DRAPlugin" => (Plugin::Devices(name), place.claims.come(&info.name, &endpoint, &info.supported_versions)),
            kind => {
                tracing::info!(kind, name, "a plugin of a kind that this node has no use for");
                return Ok(Plugin::Other);
            }
        };
        let error = told.clone().err().unwrap_or_default();
        let status = RegistrationStatus { plugin_registered: told.is_ok(), error };
        plugin.notify_registration_status(status).await.map_err(|status| status.to_string())?;
        told?;
        tracing::info!(name = info.name, endpoint = %endpoint.display(), kind = info.r#type, "a driver is here");
        Ok(found)
    }

    /// A storage driver is here.
    async fn add(&self, place: &Place<'_>, name: &str, endpoint: &Path) -> Result<(), String> {
        let driver = ask(endpoint).await.map_err(|status| status.to_string())?;
        let info = driver.info.lock().clone();
        self.here.lock().insert(name.to_owned(), Arc::new(driver));
        tell(place, name, Some(&info)).await.map_err(|error| error.to_string())
    }
}

/// Tells the API anew how many volumes a driver can attach here, if it wants that. Source: KEP-4876.
async fn recount(place: &Place<'_>, name: &str, driver: &Driver) -> Result<(), kube::Error> {
    *driver.recount_at.lock() = Instant::now() + RECOUNT_EVERY;
    let about = Api::<CSIDriver>::all(place.client.clone()).get_opt(name).await?;
    let Some(seconds) = about.and_then(|it| it.spec.node_allocatable_update_period_seconds) else { return Ok(()) };
    *driver.recount_at.lock() = Instant::now() + Duration::from_secs(u32::try_from(seconds).unwrap_or(u32::MAX).into());
    // What it said last holds until it answers.
    let Ok(info) = driver.node.clone().node_get_info(NodeGetInfoRequest {}).await else { return Ok(()) };
    driver.info.lock().clone_from(info.get_ref());
    tell(place, name, Some(info.get_ref())).await
}

/// Takes what a driver of devices said of this node out of the API; of an empty name, what all did.
async fn withdraw(place: &Place<'_>, name: &str) -> Result<(), kube::Error> {
    let of_driver = if name.is_empty() { String::new() } else { format!(",spec.driver={name}") };
    let its = ListParams::default().fields(&format!("spec.nodeName={}{of_driver}", place.node));
    let slices = Api::<ResourceSlice>::all(place.client.clone());
    slices.delete_collection(&DeleteParams::default(), &its).await.map(drop)
}

async fn ask(endpoint: &Path) -> Result<Driver, tonic::Status> {
    let mut node = NodeClient::new(cri::channel(endpoint, Some(WORK_MAX)));
    let info = node.node_get_info(NodeGetInfoRequest {}).await?.into_inner();
    let able = node.node_get_capabilities(NodeGetCapabilitiesRequest {}).await?.into_inner().capabilities;
    let can = |what: Type| able.iter().any(|one| one.rpc.is_some_and(|rpc| rpc.r#type() == what));
    Ok(Driver {
        node,
        stages: can(Type::StageUnstageVolume),
        tells_pods_apart: can(Type::SingleNodeMultiWriter),
        gives_to_group: can(Type::VolumeMountGroup),
        expands: can(Type::ExpandVolume),
        measures: can(Type::GetVolumeStats),
        turns: Mutex::default(),
        recount_at: Instant::now().into(),
        info: info.into(),
    })
}

fn sockets(folder: &Path) -> Vec<Socket> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let socket = |entry: std::fs::DirEntry| {
        let found = entry.metadata().ok().filter(|found| found.file_type().is_socket())?;
        Some((entry.path(), found.ino(), found.ctime()))
    };
    entries.filter_map(socket).collect()
}

/// Logs it if not.
fn is_told(told: Result<(), kube::Error>, name: &str) -> bool {
    told.inspect_err(|error| tracing::warn!(%error, name, "the API isn't told of a driver")).is_ok()
}

/// Tells the API that a driver is here and what it calls the node, or that it is gone.
async fn tell(place: &Place<'_>, name: &str, driver: Option<&NodeGetInfoResponse>) -> Result<(), kube::Error> {
    let Place { client, node, .. } = *place;
    let api = Api::<Node>::all(client.clone());
    let object = api.get(node).await?;
    let patch = json!({"metadata": metadata(&object, name, driver)});
    api.patch(node, &PatchParams::default(), &Patch::Merge(patch)).await?;
    let api = Api::<CSINode>::all(client.clone());
    let found = api.get_opt(node).await?;
    let others = found.iter().flat_map(|found| &found.spec.drivers).filter(|other| other.name != name);
    let mut drivers: Vec<Value> = others.filter_map(|other| serde_json::to_value(other).ok()).collect();
    drivers.extend(driver.map(|info| entry(name, info)));
    // So that saying the same again changes nothing.
    drivers.sort_by_key(|one| one["name"].to_string());
    let spec = json!({"drivers": drivers});
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node, "uid": object.metadata.uid});
    if let Some(found) = &found {
        // It may be that of an earlier object of the node, and about to be collected.
        let metadata = json!({"resourceVersion": found.metadata.resource_version, "ownerReferences": [owner]});
        let patch = Patch::Merge(json!({"metadata": metadata, "spec": spec}));
        return api.patch(node, &PatchParams::default(), &patch).await.map(drop);
    }
    let object = json!({"metadata": {"name": node, "ownerReferences": [owner]}, "spec": spec});
    let object = serde_json::from_value(object).map_err(kube::Error::SerdeError)?;
    api.create(&PostParams::default(), &object).await.map(drop)
}

/// The driver as `CSINode` has it.
fn entry(name: &str, info: &NodeGetInfoResponse) -> Value {
    let topology = info.accessible_topology.iter().flat_map(|topology| topology.segments.keys());
    let mut keys: Vec<&String> = topology.collect();
    keys.sort();
    let mut entry = json!({"name": name, "nodeID": info.node_id, "topologyKeys": keys});
    if info.max_volumes_per_node > 0 {
        let most = i32::try_from(info.max_volumes_per_node).unwrap_or(i32::MAX);
        entry["allocatable"] = json!({"count": most});
    }
    entry
}

/// The node's annotation, and labels that say where the driver's volumes can be.
fn metadata(node: &Node, name: &str, driver: Option<&NodeGetInfoResponse>) -> Value {
    let known = node.metadata.annotations.as_ref().and_then(|annotations| annotations.get(NODE_ID));
    let mut ids: BTreeMap<String, String> = known.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let Some(driver) = driver else {
        ids.remove(name);
        let left = if ids.is_empty() { Value::Null } else { json!(ids).to_string().into() };
        return json!({"annotations": {NODE_ID: left}});
    };
    ids.insert(name.to_owned(), driver.node_id.clone());
    let labels = driver.accessible_topology.iter().flat_map(|topology| &topology.segments);
    json!({"annotations": {NODE_ID: json!(ids).to_string()}, "labels": labels.collect::<BTreeMap<_, _>>()})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin_api::csi::Topology;

    #[test]
    fn the_node_says_what_drivers_call_it() {
        let segments = [("zone".to_owned(), "a".to_owned())].into();
        let info = NodeGetInfoResponse {
            node_id: "n-1".to_owned(),
            max_volumes_per_node: 5,
            accessible_topology: Some(Topology { segments }),
        };
        let expected = json!({"name": "d", "nodeID": "n-1", "topologyKeys": ["zone"], "allocatable": {"count": 5}});
        assert_eq!(entry("d", &info), expected);
        let annotations = json!({NODE_ID: r#"{"other":"x"}"#});
        let node: Node = serde_json::from_value(json!({"metadata": {"annotations": annotations}})).expect("a node");
        let told = metadata(&node, "d", Some(&info));
        assert_eq!(told, json!({"annotations": {NODE_ID: r#"{"d":"n-1","other":"x"}"#}, "labels": {"zone": "a"}}));
        assert_eq!(metadata(&node, "other", None), json!({"annotations": {NODE_ID: null}}));
    }
}
