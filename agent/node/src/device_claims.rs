//! Claims of devices (DRA): their drivers make them ready before a pod's sandbox is made, and take them back when no pod of this
//! node uses them any more.
//!
//! Invariants
//!   L1  A claim that a driver was asked to make ready is in a file before: a restarted agent has it taken back.
//!   L2  One thing is done about a claim at a time.
//! Source: kubelet `pkg/kubelet/cm/dra/manager.go`.

mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent_core::device_claims::{self, Device, Named, Prepared};
use http::uri::PathAndQuery;
use k8s_cri::v1::CdiDevice;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::{Api, Client};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use crate::cri;
use crate::events::in_brief;
use crate::notes::write_note;
use crate::plugin_api::dra::{
    Claim, NodePrepareResourcesRequest, NodePrepareResourcesResponse, NodeUnprepareResourcesRequest,
    NodeUnprepareResourcesResponse,
};

/// How long a driver may take over a claim, as kubelet has it.
const WORK_MAX: Duration = Duration::from_secs(45);
/// Versions that drivers may speak, the newest first.
const VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// A driver that can be asked.
#[derive(Clone)]
struct Driver {
    channel: Channel,
    version: &'static str,
    health: Arc<health::Reports>,
    /// With the last of these it is no longer listened to.
    _listening: Arc<DropGuard>,
}

impl Driver {
    async fn ask<Q, A>(&self, method: &str, request: Q) -> Result<A, String>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let say = |error: &dyn std::fmt::Display| format!("{method}: {error}");
        let path = format!("/k8s.io.kubelet.pkg.apis.dra.{}.DRAPlugin/{method}", self.version);
        let path = PathAndQuery::from_maybe_shared(path).map_err(|error| say(&error))?;
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|error| say(&error))?;
        let answer = client.unary(tonic::Request::new(request), path, ProstCodec::default()).await;
        answer.map(tonic::Response::into_inner).map_err(|status| say(&status.message()))
    }
}

/// L2. `None` once it was taken back.
type Held = Arc<tokio::sync::Mutex<Option<Prepared>>>;

/// Drivers of devices, and the claims that they made ready.
pub(crate) struct Claims {
    drivers: Mutex<BTreeMap<String, Driver>>,
    /// By `namespace/name`.
    held: Mutex<BTreeMap<String, Held>>,
    /// The same as it is in the files, for who can't wait for a driver.
    noted: Mutex<BTreeMap<String, Prepared>>,
    /// Told when a device may have broken, or been mended.
    pub(crate) health_changed: Arc<Notify>,
    /// Pods that ended, whose devices are being given back.
    leaving: Mutex<BTreeSet<String>>,
    folder: PathBuf,
}

fn place(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

impl Claims {
    /// Reads what an agent before this one had.
    ///
    /// # Errors
    /// The folder can't be had or read.
    pub(crate) fn open(folder: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&folder)?;
        let mut noted = BTreeMap::new();
        for entry in std::fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|kind| kind == "json") {
                match serde_json::from_slice::<Prepared>(&std::fs::read(&path)?) {
                    Ok(prepared) => {
                        noted.insert(place(&prepared.namespace, &prepared.name), prepared);
                    }
                    // All other pods are worth more than what one claim has.
                    Err(error) => {
                        let file = path.display();
                        tracing::warn!(%error, %file, "what a driver made ready can't be read: it isn't taken back");
                    }
                }
            }
        }
        let held = noted.iter().map(|(place, one)| (place.clone(), Held::new(Some(one.clone()).into()))).collect();
        let (held, noted, health_changed) = (Mutex::new(held), Mutex::new(noted), Arc::default());
        Ok(Self { drivers: Mutex::default(), held, noted, health_changed, leaving: Mutex::default(), folder })
    }

    /// A driver is here, and speaks these versions.
    ///
    /// # Errors
    /// None of them is known.
    pub(crate) fn come(&self, name: &str, endpoint: &Path, versions: &[String]) -> Result<(), String> {
        let speaks = |version: &&&str| versions.iter().any(|spoken| *spoken == format!("{version}.DRAPlugin"));
        let version = *VERSIONS
            .iter()
            .find(speaks)
            .ok_or_else(|| format!("it speaks {}; v1.DRAPlugin or v1beta1.DRAPlugin is needed", versions.join(", ")))?;
        let (health, gone) = (Arc::<health::Reports>::default(), CancellationToken::new());
        let follow = health.clone().follow(cri::channel(endpoint, None), self.health_changed.clone());
        tokio::spawn(gone.clone().run_until_cancelled_owned(follow));
        let channel = cri::channel(endpoint, Some(WORK_MAX));
        let driver = Driver { channel, version, health, _listening: Arc::new(gone.drop_guard()) };
        self.drivers.lock().insert(name.to_owned(), driver);
        Ok(())
    }

    /// A driver is gone.
    pub(crate) fn go(&self, name: &str) {
        self.drivers.lock().remove(name);
        self.health_changed.notify_one();
    }

    /// Whether a driver of this name is here; of an empty one, whether there is any.
    pub(crate) fn has(&self, name: &str) -> bool {
        let drivers = self.drivers.lock();
        if name.is_empty() { !drivers.is_empty() } else { drivers.contains_key(name) }
    }

    fn driver(&self, name: &str) -> Result<Driver, String> {
        let found = self.drivers.lock().get(name).cloned();
        found.ok_or_else(|| format!("DRA driver {name} is not registered"))
    }

    /// Has all devices of a pod's claims made ready.
    ///
    /// # Errors
    /// Why it can't have them yet.
    pub(crate) async fn prepare(&self, client: &Client, pod: &Pod) -> Result<(), String> {
        let (namespace, uid) = names_of(pod);
        for named in device_claims::claims_of(pod)? {
            let held = self.held.lock().entry(place(namespace, &named.name)).or_default().clone();
            let mut held = held.lock().await;
            // Who has it already doesn't depend on the API.
            if !held.as_ref().is_some_and(|prepared| prepared.is_ready_for(uid)) {
                self.prepare_one(client, pod, &named, &mut held).await?;
            }
        }
        Ok(())
    }

    async fn prepare_one(
        &self,
        client: &Client,
        pod: &Pod,
        named: &Named,
        held: &mut Option<Prepared>,
    ) -> Result<(), String> {
        let (namespace, pod_uid) = names_of(pod);
        let found = Api::<ResourceClaim>::namespaced(client.clone(), namespace).get(&named.name).await;
        let found = found.map_err(|error| format!("fetch ResourceClaim {}: {}", named.name, in_brief(&error)))?;
        let names = device_claims::drivers(pod, named, &found)?;
        // Before anything is noted: a driver that isn't here has nothing to take back.
        let drivers = names.iter().map(|name| Ok((name, self.driver(name)?))).collect::<Result<Vec<_>, String>>()?;
        let uid = found.metadata.uid.unwrap_or_default();
        let prepared = held.get_or_insert_with(|| Prepared {
            namespace: namespace.to_owned(),
            name: named.name.clone(),
            uid: uid.clone(),
            pods: BTreeSet::new(),
            devices: names.iter().map(|name| (name.clone(), None)).collect(),
        });
        if prepared.uid != uid {
            return Err(format!("an older ResourceClaim {} is still in use here", named.name));
        }
        prepared.pods.insert(pod_uid.to_owned());
        self.note(prepared)?;
        for (name, driver) in drivers {
            if prepared.devices.get(name).is_some_and(Option::is_some) {
                continue;
            }
            let devices = make_ready(&driver, prepared).await?;
            prepared.devices.insert(name.clone(), Some(devices));
            self.note(prepared)?;
        }
        Ok(())
    }

    /// The devices that a container gets.
    ///
    /// # Errors
    /// They aren't ready.
    pub(crate) fn equip(&self, pod: &Pod, container: &Container) -> Result<Vec<CdiDevice>, String> {
        let noted = self.noted.lock();
        let names = device_claims::devices_of(pod, container, |name| ready(&noted, pod, name))?;
        Ok(names.into_iter().map(|name| CdiDevice { name }).collect())
    }

    /// How those devices are.
    pub(crate) fn health(&self, pod: &Pod, container: &Container) -> Vec<ResourceStatus> {
        let (noted, said) =
            (self.noted.lock(), |driver: &str, device: &str| self.driver(driver).ok()?.health.of(device));
        device_claims::health(pod, container, |name| ready(&noted, pod, name), said)
    }

    /// The UIDs of the pods that claims were made ready for.
    pub(crate) fn users(&self) -> BTreeSet<String> {
        self.noted.lock().values().flat_map(|prepared| prepared.pods.iter().cloned()).collect()
    }

    /// A pod ended, and its object stays: whether somebody is to give its devices back now, which he says when he has.
    pub(crate) fn ends(&self, pod: &str) -> bool {
        // One that somebody works on is looked at again when there is news of the pod.
        let has = |held: &Held| held.try_lock().is_ok_and(|one| one.as_ref().is_some_and(|it| it.pods.contains(pod)));
        let is_some = self.held.lock().values().any(has);
        is_some && self.leaving.lock().insert(pod.to_owned())
    }

    /// Its devices are given back.
    pub(crate) fn has_ended(&self, pod: &str) {
        self.leaving.lock().remove(pod);
    }

    /// A pod is over: what nobody else here uses is taken back.
    ///
    /// # Errors
    /// A driver didn't; it has to be asked again.
    pub(crate) async fn release(&self, pod: &str) -> Result<(), String> {
        let all: Vec<(String, Held)> =
            self.held.lock().iter().map(|(place, held)| (place.clone(), held.clone())).collect();
        for (place, held) in all {
            let mut one = held.lock().await;
            if let Some(prepared) = one.as_mut().filter(|prepared| prepared.pods.contains(pod)) {
                if prepared.pods.len() > 1 {
                    prepared.pods.remove(pod);
                    self.note(prepared)?;
                    continue;
                }
                for name in prepared.devices.keys() {
                    take_back(&self.driver(name)?, prepared).await?;
                }
                self.forget(prepared)?;
                *one = None;
            }
            drop(one);
            // Somebody else may be about to have it again: then it stays.
            let mut all = self.held.lock();
            let is_unused = Arc::strong_count(&held) == 2 && held.try_lock().is_ok_and(|one| one.is_none());
            if is_unused {
                all.remove(&place);
            }
        }
        Ok(())
    }

    fn file(&self, prepared: &Prepared) -> PathBuf {
        self.folder.join(format!("{}.json", prepared.uid))
    }

    /// L1.
    fn note(&self, prepared: &Prepared) -> Result<(), String> {
        let file = self.file(prepared);
        write_note(&file, prepared).map_err(|error| format!("noting a claim in {}: {error}", file.display()))?;
        self.noted.lock().insert(place(&prepared.namespace, &prepared.name), prepared.clone());
        Ok(())
    }

    fn forget(&self, prepared: &Prepared) -> Result<(), String> {
        let file = self.file(prepared);
        self.noted.lock().remove(&place(&prepared.namespace, &prepared.name));
        std::fs::remove_file(&file).map_err(|error| format!("removing {}: {error}", file.display()))
    }
}

fn names_of(pod: &Pod) -> (&str, &str) {
    (pod.metadata.namespace.as_deref().unwrap_or_default(), pod.metadata.uid.as_deref().unwrap_or_default())
}

fn ready<'a>(noted: &'a BTreeMap<String, Prepared>, pod: &Pod, claim: &str) -> Option<&'a Prepared> {
    let (namespace, uid) = names_of(pod);
    noted.get(&place(namespace, claim)).filter(|prepared| prepared.is_ready_for(uid))
}

fn told(prepared: &Prepared) -> Vec<Claim> {
    let Prepared { namespace, name, uid, .. } = prepared;
    vec![Claim { namespace: namespace.clone(), uid: uid.clone(), name: name.clone() }]
}

async fn make_ready(driver: &Driver, prepared: &Prepared) -> Result<Vec<Device>, String> {
    const METHOD: &str = "NodePrepareResources";
    let request = NodePrepareResourcesRequest { claims: told(prepared) };
    let mut answer: NodePrepareResourcesResponse = driver.ask(METHOD, request).await?;
    let of_claim = answer.claims.remove(&prepared.uid);
    let of_claim = of_claim.ok_or_else(|| format!("{METHOD} skipped ResourceClaim {}", prepared.name))?;
    if !of_claim.error.is_empty() {
        return Err(format!("{METHOD} failed for ResourceClaim {}: {}", prepared.name, of_claim.error));
    }
    let device = |device: crate::plugin_api::dra::Device| Device {
        id: format!("{}/{}", device.pool_name, device.device_name),
        requests: device.request_names,
        names: device.cdi_device_ids,
    };
    Ok(of_claim.devices.into_iter().map(device).collect())
}

async fn take_back(driver: &Driver, prepared: &Prepared) -> Result<(), String> {
    const METHOD: &str = "NodeUnprepareResources";
    let request = NodeUnprepareResourcesRequest { claims: told(prepared) };
    let answer: NodeUnprepareResourcesResponse = driver.ask(METHOD, request).await?;
    match answer.claims.get(&prepared.uid) {
        Some(of_claim) if of_claim.error.is_empty() => Ok(()),
        Some(of_claim) => Err(format!("{METHOD} failed for ResourceClaim {}: {}", prepared.name, of_claim.error)),
        None => Err(format!("{METHOD} skipped ResourceClaim {}", prepared.name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// L1.
    #[test]
    fn a_restarted_agent_knows_what_was_made_ready() {
        let dir = tempfile::tempdir().expect("a folder");
        let open = || Claims::open(dir.path().to_path_buf()).expect("a folder");
        let prepared = Prepared {
            namespace: "n".to_owned(),
            name: "c".to_owned(),
            uid: "cu".to_owned(),
            pods: BTreeSet::from(["pu".to_owned()]),
            devices: BTreeMap::new(),
        };
        open().note(&prepared).expect("written");
        // Damaged, as by a disk that lost it.
        std::fs::write(dir.path().join("other.json"), "").expect("written");
        let after = open();
        assert!(after.ends("pu") && !after.ends("pu"), "one gives them back");
        assert!(!after.ends("another"));
    }
}
