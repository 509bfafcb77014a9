//! The node object: registered, its lease renewed, its conditions kept true.
//!
//! Source: kubelet `kubelet_node_status.go`; KEP-589 (leases).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use agent_core::admission::PODS_MAX;
use agent_core::amounts::Amounts;
use agent_core::eviction::Pressure;
use agent_core::registration::Registration;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::drivers::Drivers;
use crate::machine::Machine;

/// How long a lease holds without renewal, and how often it is renewed.
pub(crate) const LEASE_SECONDS: i32 = 40;
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(10);
/// A status that doesn't change is written this often all the same.
const REPORT_EVERY: Duration = Duration::from_secs(300);
/// The annotation that says where volumes are: whoever has them made puts it into them.
const VOLUMES: &str = "keelson.io/volumes";
/// What the scheduler and the API let pods ask only of nodes that say they can, sorted (KEP-5328).
const FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];
/// Pause between attempts to register.
const AGAIN: Duration = Duration::from_millis(500);

/// What is said of a node.
#[derive(Debug, Clone)]
pub(crate) struct Described {
    pub(crate) name: String,
    /// One of each family that it has.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) port: u16,
    pub(crate) pod_networks: Vec<String>,
    pub(crate) machine: Machine,
    /// What of it is for pods.
    pub(crate) allocatable: Amounts,
    /// Such as `containerd://1.6.20`.
    pub(crate) runtime: String,
    pub(crate) hollow: bool,
    /// The folder of volumes that outlive pods; a hollow node only says so.
    pub(crate) volumes: PathBuf,
    pub(crate) registration: Registration,
}

/// Why the node isn't ready, the images it has, as the status shows them, and what it is short of.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Health {
    pub(crate) not_ready: Option<String>,
    pub(crate) images: Vec<Value>,
    /// The runtime's ways to run containers.
    pub(crate) handlers: Vec<Value>,
    /// Whether it can leave out the groups that an image gives its user.
    pub(crate) has_strict_groups: bool,
    pub(crate) lacks: BTreeSet<Pressure>,
    /// Volumes that storage drivers have mounted here, under the names that who attaches them knows.
    pub(crate) volumes: Vec<String>,
    /// By resource: how many devices plugins offer, and how many of them work.
    pub(crate) devices: BTreeMap<String, (usize, usize)>,
}

impl Described {
    fn labels(&self) -> BTreeMap<&str, &str> {
        let arch = self.machine.architecture;
        let mut labels = BTreeMap::from([
            ("kubernetes.io/hostname", self.name.as_str()),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", arch),
            ("beta.kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", arch),
        ]);
        if self.hollow {
            labels.insert("keelson.io/hollow", "true");
        }
        labels
    }

    fn metadata(&self) -> Value {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let mut annotations = json!(self.registration.annotations(&addresses));
        annotations[VOLUMES] = json!(self.volumes);
        if !self.hollow {
            // Kubernetes' own controllers attach nothing to a node that doesn't say so.
            annotations["volumes.kubernetes.io/controller-managed-attach-detach"] = "true".into();
        }
        json!({"labels": self.labels(), "annotations": annotations})
    }

    fn object(&self) -> Value {
        let mut metadata = self.metadata();
        metadata["name"] = self.name.as_str().into();
        self.registration.labels.iter().for_each(|(key, value)| metadata["labels"][key] = value.as_str().into());
        json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": metadata,
            "spec": self.registration.spec(&self.pod_networks),
        })
    }

    /// `old` holds the conditions so far, whose transition times are kept.
    fn status(&self, health: &Health, old: &[Value], now: Timestamp) -> Value {
        let with = |amounts: Amounts, count: fn(&(usize, usize)) -> usize| {
            let mut amounts = quantities(amounts);
            health.devices.iter().for_each(|(name, devices)| amounts[name] = count(devices).to_string().into());
            self.machine.huge_pages.iter().for_each(|pages| amounts[pages.resource()] = pages.amount().into());
            amounts
        };
        let internal =
            self.addresses.iter().map(|address| json!({"type": "InternalIP", "address": address.to_string()}));
        let addresses: Vec<Value> = internal.chain([json!({"type": "Hostname", "address": self.name})]).collect();
        json!({
            "capacity": with(self.machine.amounts(), |devices| devices.0),
            "allocatable": with(self.allocatable, |devices| devices.1),
            "addresses": addresses,
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.port}},
            "conditions": conditions(health, old, now),
            "images": health.images,
            "runtimeHandlers": health.handlers,
            "features": health.has_strict_groups.then(|| json!({"supplementalGroupsPolicy": true})),
            "declaredFeatures": if self.hollow { &[][..] } else { &FEATURES },
            "volumesInUse": health.volumes,
            "nodeInfo": {
                "architecture": self.machine.architecture,
                "operatingSystem": "linux",
                "osImage": self.machine.os_image,
                "kernelVersion": self.machine.kernel,
                "machineID": self.machine.machine_id,
                "systemUUID": self.machine.machine_id,
                "bootID": self.machine.boot_id,
                "containerRuntimeVersion": self.runtime,
                "kubeletVersion": concat!("v1.36.2-keelson.", env!("CARGO_PKG_VERSION")),
                "kubeProxyVersion": "",
            },
        })
    }
}

fn quantities(amounts: Amounts) -> Value {
    let cpu = match amounts.milli_cpus {
        milli if milli % 1000 == 0 => (milli / 1000).to_string(),
        milli => format!("{milli}m"),
    };
    json!({
        "cpu": cpu,
        "memory": format!("{}Ki", amounts.memory / 1024),
        "ephemeral-storage": format!("{}Ki", amounts.disk / 1024),
        "pods": PODS_MAX.to_string(),
    })
}

fn conditions(health: &Health, old: &[Value], now: Timestamp) -> Vec<Value> {
    let ready = health.not_ready.is_none();
    let message = health.not_ready.clone().unwrap_or_else(|| "the node agent is posting ready status".to_owned());
    let stocks = [
        (
            Pressure::Memory,
            ["KubeletHasSufficientMemory", "KubeletHasInsufficientMemory"],
            ["sufficient memory available", "insufficient memory available"],
        ),
        (Pressure::Disk, ["KubeletHasNoDiskPressure", "KubeletHasDiskPressure"], ["no disk pressure", "disk pressure"]),
        (
            Pressure::Processes,
            ["KubeletHasSufficientPID", "KubeletHasInsufficientPID"],
            ["sufficient PID available", "insufficient PID available"],
        ),
    ];
    let stock = |(lack, reasons, texts): (Pressure, [&'static str; 2], [&str; 2])| {
        let is_low = health.lacks.contains(&lack);
        let at = usize::from(is_low);
        (lack.condition(), is_low, reasons[at], format!("kubelet has {}", texts[at]))
    };
    let mut all: Vec<(&str, bool, &str, String)> = stocks.into_iter().map(stock).collect();
    all.push(("Ready", ready, if ready { "KubeletReady" } else { "KubeletNotReady" }, message));
    let condition = |(kind, on, reason, message): (&str, bool, &str, String)| {
        let status = if on { "True" } else { "False" };
        let same = old.iter().find(|c| c["type"] == kind && c["status"] == status);
        let since = same.map_or_else(|| json!(Time(now)), |c| c["lastTransitionTime"].clone());
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": Time(now), "lastTransitionTime": since,
        })
    };
    all.into_iter().map(condition).collect()
}

/// Makes the node object if it isn't there, with its status.
async fn register(client: &Client, node: &Described, health: &Health) -> Result<Vec<Value>, kube::Error> {
    let api = Api::<Node>::all(client.clone());
    let object = serde_json::from_value(node.object()).map_err(kube::Error::SerdeError)?;
    let found = match api.create(&PostParams::default(), &object).await {
        Ok(made) => made,
        Err(kube::Error::Api(status)) if status.code == 409 => {
            let patch = json!({"metadata": node.metadata()});
            api.patch(&node.name, &PatchParams::default(), &Patch::Merge(patch)).await?
        }
        Err(error) => return Err(error),
    };
    let others = Others::of(node, health, &found);
    let old = found.status.and_then(|s| s.conditions).unwrap_or_default();
    let old: Vec<Value> = old.iter().filter_map(|c| serde_json::to_value(c).ok()).collect();
    report(client, node, health, &old, &others).await
}

/// Who has been given the pod networks of a node whose object is gone. With two such nodes, pods would have the same addresses.
async fn heir(client: &Client, node: &Described) -> Result<Option<String>, kube::Error> {
    // Thousands of those may be deleted at once, and nothing is sent to their pods.
    if node.hollow {
        return Ok(None);
    }
    let has_them = |other: &Node| {
        let mut parts = other.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        parts.any(|part| node.pod_networks.contains(part))
    };
    let all = match Api::<Node>::all(client.clone()).list(&ListParams::default()).await {
        // kube-apiserver shows a node itself alone.
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
        all => all?,
    };
    Ok(all.into_iter().filter(has_them).filter_map(|other| other.metadata.name).find(|name| *name != node.name))
}

/// What others wrote into the node's status.
#[derive(Default)]
struct Others {
    /// Somebody who knows better said how the node is reached.
    keeps_addresses: bool,
    /// Resources that were put into its capacity, or taken out, and whose allocatable amounts have yet to follow.
    allocatable: BTreeMap<String, Option<Quantity>>,
}

impl Others {
    /// Source: kubelet `nodestatus.MachineInfo`.
    fn of(node: &Described, health: &Health, shown: &Node) -> Self {
        let Some(status) = &shown.status else { return Self::default() };
        let none = BTreeMap::new();
        let [capacity, allocatable] = [&status.capacity, &status.allocatable].map(|all| all.as_ref().unwrap_or(&none));
        let extended = capacity.keys().chain(allocatable.keys()).filter(|name| name.contains('/'));
        let behind = extended
            .filter(|name| !health.devices.contains_key(*name) && capacity.get(*name) != allocatable.get(*name));
        Self {
            keeps_addresses: node.registration.has_cloud
                && status.addresses.as_ref().is_some_and(|all| !all.is_empty()),
            allocatable: behind.map(|name| (name.clone(), capacity.get(name).cloned())).collect(),
        }
    }
}

/// Writes the status; returns the conditions written.
async fn report(
    client: &Client,
    node: &Described,
    health: &Health,
    old: &[Value],
    others: &Others,
) -> Result<Vec<Value>, kube::Error> {
    let mut status = node.status(health, old, Timestamp::now());
    others.allocatable.iter().for_each(|(name, amount)| status["allocatable"][name] = json!(amount));
    if others.keeps_addresses
        && let Some(status) = status.as_object_mut()
    {
        status.remove("addresses");
    }
    // Conditions that others keep stay. Addresses would be merged too, by their type, which those of two families share.
    if let Some(Value::Array(addresses)) = status.get_mut("addresses") {
        addresses.push(json!({"$patch": "replace"}));
    }
    let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    let api = Api::<Node>::all(client.clone());
    api.patch_status(&node.name, &PatchParams::default(), &Patch::Strategic(json!({"status": status}))).await?;
    Ok(conditions)
}

/// Renews the node's lease; makes it if it is missing.
async fn renew(client: &Client, name: &str) -> Result<(), kube::Error> {
    let api = Api::<Lease>::namespaced(client.clone(), "kube-node-lease");
    let now = Timestamp::now();
    let spec = json!({
        "holderIdentity": name,
        "leaseDurationSeconds": LEASE_SECONDS,
        // MicroTime has exactly six digits.
        "renewTime": now.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string(),
    });
    match api.patch(name, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            // A node that was deleted registers anew before it has one.
            let Some(node) = Api::<Node>::all(client.clone()).get_opt(name).await? else { return Ok(()) };
            let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid}]);
            let metadata = json!({"name": name, "namespace": "kube-node-lease", "ownerReferences": owners});
            let lease = json!({"metadata": metadata, "spec": spec});
            let lease = serde_json::from_value(lease).map_err(kube::Error::SerdeError)?;
            api.create(&PostParams::default(), &lease).await.map(|_| ())
        }
        result => result.map(|_| ()),
    }
}

/// What became of the node object since it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// It says what was written.
    AsWritten,
    /// Somebody wrote other conditions: whoever took the node for silent, say.
    Otherwise,
    Gone,
}

/// Source: kubelet `tryUpdateNodeStatus`, which reads the object each time and writes what differs.
fn shown(found: Option<&Node>, written: &[Value]) -> Shown {
    let Some(node) = found else { return Shown::Gone };
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is_there =
        |wanted: &Value| conditions.iter().any(|c| wanted["type"] == *c.type_ && wanted["status"] == *c.status);
    if written.iter().all(is_there) { Shown::AsWritten } else { Shown::Otherwise }
}

/// A node that is registered, and what was said of it last.
pub(crate) struct Kept {
    node: Described,
    conditions: Vec<Value>,
    said: Health,
    said_at: Instant,
}

impl Kept {
    /// Registers the node, trying until it works or `shutdown`.
    pub(crate) async fn register(
        client: &Client,
        node: Described,
        health: Health,
        shutdown: &CancellationToken,
    ) -> Option<Self> {
        loop {
            match register(client, &node, &health).await {
                Ok(conditions) => return Some(Self { node, conditions, said: health, said_at: Instant::now() }),
                Err(error) => tracing::info!(%error, node = node.name, "the node isn't registered yet"),
            }
            tokio::select! {
                () = shutdown.cancelled() => return None,
                () = tokio::time::sleep(AGAIN) => {}
            }
        }
    }

    /// Renews the node's lease; whether that worked.
    pub(crate) async fn renew(&self, client: &Client) -> bool {
        let renewed = renew(client, &self.node.name).await;
        renewed
            .inspect_err(|error| tracing::warn!(%error, node = self.node.name, "the node's lease was not renewed"))
            .is_ok()
    }

    /// Writes what the node object doesn't say as it is; makes the object again if it is gone, and returns whether it was.
    pub(crate) async fn report(&mut self, client: &Client, health: Health) -> bool {
        let found = Api::<Node>::all(client.clone()).get_opt(&self.node.name).await;
        let others = match &found {
            Ok(Some(shown)) => Others::of(&self.node, &health, shown),
            _ => Others { keeps_addresses: self.node.registration.has_cloud, ..Others::default() },
        };
        // Who can't be asked shows nothing new.
        let shown = found.map_or(Shown::AsWritten, |found| shown(found.as_ref(), &self.conditions));
        let is_due = self.said_at.elapsed() >= REPORT_EVERY
            || health != self.said
            || shown == Shown::Otherwise
            || !others.allocatable.is_empty();
        let written = match shown {
            // As kubelet does.
            Shown::Gone => match heir(client, &self.node).await {
                Ok(None) => register(client, &self.node, &health).await,
                Ok(Some(heir)) => {
                    tracing::error!(heir, "this node was deleted, and another has its pods' addresses now; join anew");
                    return false;
                }
                Err(error) => Err(error),
            },
            _ if is_due => report(client, &self.node, &health, &self.conditions, &others).await,
            _ => return false,
        };
        match written {
            Ok(conditions) => (self.conditions, self.said, self.said_at) = (conditions, health, Instant::now()),
            Err(error) => tracing::warn!(%error, node = self.node.name, "the node's status was not written"),
        }
        shown == Shown::Gone
    }
}

/// Keeps the node's lease and status until `shutdown`. `ask` finds out how the node is, out of turn if `changed` or `report` says so.
/// The `drivers` are told of again if the node's object was gone.
pub(crate) async fn keep<F>(
    client: Client,
    mut node: Kept,
    ask: impl Fn() -> F,
    mut changed: watch::Receiver<bool>,
    report: &tokio::sync::Notify,
    drivers: &Drivers,
    shutdown: CancellationToken,
) where
    F: Future<Output = Health>,
{
    loop {
        // First, as finding out may take its time.
        node.renew(&client).await;
        if node.report(&client, ask().await).await {
            drivers.tell_anew();
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(RENEW_EVERY) => {}
            // Who could say so may be gone, or never come.
            Ok(()) = changed.changed() => {}
            () = report.notified() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_wrote_over_the_status_is_noticed() {
        let written = [json!({"type": "Ready", "status": "True"}), json!({"type": "DiskPressure", "status": "False"})];
        let node = |ready: &str| {
            let conditions = json!([{"type": "Ready", "status": ready}, {"type": "DiskPressure", "status": "False"}]);
            serde_json::from_value::<Node>(json!({"metadata": {}, "status": {"conditions": conditions}}))
                .expect("a node")
        };
        assert_eq!(shown(Some(&node("True")), &written), Shown::AsWritten);
        assert_eq!(shown(Some(&node("Unknown")), &written), Shown::Otherwise, "a controller took it for silent");
        assert_eq!(shown(Some(&Node::default()), &written), Shown::Otherwise);
        assert_eq!(shown(None, &written), Shown::Gone);
    }
}
