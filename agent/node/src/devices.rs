//! Devices of plugins: the agent listens for plugins, hears which devices they have, and asks for them for containers. What
//! processors containers have to themselves is kept here too.
//!
//! Who has which device stands on the containers themselves, so that a restarted agent knows it.
//!
//! Source: kubelet `pkg/kubelet/cm/devicemanager`; Kubernetes "Device Plugins".

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_core::devices::{CPU, Device, Given, Pool};
use agent_core::status::Ended;
use agent_core::{cdi, cpus};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceStatus};
use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::sync::Notify;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};

use crate::cri::{CONTAINER_NAME, Cri, CriError, POD_UID, channel};
use crate::notes::{read_note, write_note};
use crate::plugin_api::devices::device_plugin_client::DevicePluginClient;
use crate::plugin_api::devices::registration_server::{Registration, RegistrationServer};
use crate::plugin_api::devices::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, Empty, PreStartContainerRequest,
    RegisterRequest,
};

/// What a container has, as JSON.
pub(crate) const DEVICES: &str = "io.keelson.container.devices";
const VERSION: &str = "v1beta1";
const HEALTHY: &str = "Healthy";
/// The resources that plugins have offered. While one may come back, a pod that asks for its devices mustn't start without them.
const OFFERED: &str = "resources.json";
/// How long after the agent's start that is. Source: kubelet `endpointStopGracePeriod`.
const BACK_WITHIN: Duration = Duration::from_secs(300);
/// How long a plugin may take to hand out a device.
const ASK_MAX: Duration = Duration::from_secs(30);

struct Plugin {
    client: DevicePluginClient<Channel>,
    /// Whether it wants to know before a container starts.
    is_told: bool,
}

/// The node's devices; clones share them.
#[derive(Clone)]
pub(crate) struct Devices {
    pool: Arc<Mutex<Pool>>,
    plugins: Arc<Mutex<BTreeMap<String, Arc<Plugin>>>>,
    /// Told when processors are somebody's, or nobody's any more.
    cpus_changed: Arc<Notify>,
    /// Told when a device may have broken, or been mended.
    pub(crate) health_changed: Arc<Notify>,
    folder: PathBuf,
    shutdown: CancellationToken,
}

/// What a container is made with because of its devices.
#[derive(Debug, Default)]
pub(crate) struct Equipment {
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) mounts: Vec<cri::Mount>,
    pub(crate) devices: Vec<cri::Device>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) named: Vec<cri::CdiDevice>,
    /// The processors that it runs on, as the kernel lists them; empty: all.
    pub(crate) cpus: String,
}

impl Devices {
    /// Listens for plugins in a folder, and reads from the runtime who has what of the pool.
    ///
    /// # Errors
    /// The socket can't be had.
    pub(crate) async fn start(
        folder: PathBuf,
        mut pool: Pool,
        cri: &Cri,
        shutdown: CancellationToken,
    ) -> io::Result<Self> {
        std::fs::create_dir_all(&folder)?;
        let socket = folder.join("kubelet.sock");
        // A plugin registers anew when its own socket goes, or this one does.
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            if std::os::unix::fs::FileTypeExt::is_socket(&entry.file_type()?) {
                std::fs::remove_file(entry.path())?;
            }
        }
        restore(&mut pool, cri).await.map_err(io::Error::other)?;
        match read_note::<Vec<String>>(&folder.join(OFFERED)) {
            Ok(offered) => offered.iter().flatten().for_each(|resource| pool.lose(resource)),
            Err(error) => tracing::warn!(%error, "pods won't wait for device plugins that haven't come back yet"),
        }
        let (pool, cpus_changed, health_changed) = (Arc::new(Mutex::new(pool)), Arc::default(), Arc::default());
        let own = Self { pool, plugins: Arc::default(), cpus_changed, health_changed, folder, shutdown };
        let served = Server::builder().add_service(RegistrationServer::new(own.clone()));
        let ends = own.shutdown.clone().cancelled_owned();
        let served = served.serve_with_incoming_shutdown(UnixListenerStream::new(UnixListener::bind(&socket)?), ends);
        tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::error!(%error, "device plugins can't register any more");
            }
        });
        tokio::spawn(own.clone().forget_the_missing());
        Ok(own)
    }

    /// Something else may offer the resource of a plugin that was removed.
    async fn forget_the_missing(self) {
        tokio::time::sleep(BACK_WITHIN).await;
        let plugins = self.plugins.lock();
        self.pool.lock().retain(|resource| plugins.contains_key(resource));
        if let Err(error) = write_note(&self.folder.join(OFFERED), &Vec::from_iter(plugins.keys())) {
            tracing::warn!(%error, "the next agent will wait for device plugins that are gone");
        }
    }

    /// By resource: how many devices there are, and how many work.
    pub(crate) fn amounts(&self) -> BTreeMap<String, (usize, usize)> {
        self.pool.lock().amounts()
    }

    /// [`Pool::admits`].
    pub(crate) fn admits(&self, pod: &Pod, others: &[&Pod]) -> Result<(), Ended> {
        self.pool.lock().admits(pod, others)
    }

    /// [`Pool::health`].
    pub(crate) fn health(&self, pod: &str, container: &str) -> Vec<ResourceStatus> {
        self.pool.lock().health(pod, container)
    }

    /// A pod is over.
    pub(crate) fn release(&self, pod: &str) {
        if self.pool.lock().release(pod) {
            self.cpus_changed.notify_one();
        }
    }

    /// The processors of who has none of his own, if anybody may have some.
    pub(crate) fn shared_cpus(&self) -> Option<cpus::Set> {
        self.pool.lock().shared_cpus()
    }

    /// Waits until those may be others.
    pub(crate) async fn cpus_changed(&self) {
        self.cpus_changed.notified().await;
    }

    /// Has plugins hand out what a container asks for.
    ///
    /// # Errors
    /// What is missing, or what a plugin says.
    pub(crate) async fn equip(&self, pod: &Pod, container: &Container) -> Result<Equipment, String> {
        let given = self.pool.lock().take(pod, container)?;
        let mut equipment = Equipment::default();
        let own_cpus: Option<cpus::Set> =
            given.get(CPU).map(|ids| ids.iter().filter_map(|id| id.parse().ok()).collect());
        if own_cpus.is_some() {
            self.cpus_changed.notify_one();
        }
        equipment.cpus = own_cpus.or_else(|| self.shared_cpus()).map(|set| cpus::to_list(&set)).unwrap_or_default();
        for (resource, ids) in given.iter().filter(|(resource, _)| *resource != CPU) {
            let plugin = self.plugins.lock().get(resource).cloned();
            let plugin = plugin.ok_or_else(|| format!("the plugin of {resource} is gone"))?;
            let mut client = plugin.client.clone();
            let devices_ids: Vec<String> = ids.iter().cloned().collect();
            let container_requests = vec![ContainerAllocateRequest { devices_ids: devices_ids.clone() }];
            let say = |status: Status| format!("{resource}: {}", status.message());
            let answer = client.allocate(AllocateRequest { container_requests }).await.map_err(say)?.into_inner();
            answer.container_responses.into_iter().for_each(|response| equipment.add(response));
            if plugin.is_told {
                client.pre_start_container(PreStartContainerRequest { devices_ids }).await.map_err(say)?;
            }
        }
        if !given.is_empty() {
            let text = serde_json::to_string(&given).map_err(|error| error.to_string())?;
            equipment.annotations.insert(DEVICES.to_owned(), text);
        }
        Ok(equipment)
    }

    /// Hears from a plugin until it goes. Once another has registered for its resource, it has no say in that any more.
    async fn follow(self, resource: String, plugin: Arc<Plugin>, mut client: DevicePluginClient<Channel>) {
        let tell = |news: &dyn Fn(&mut Pool)| {
            let plugins = self.plugins.lock();
            if plugins.get(&resource).is_some_and(|newest| Arc::ptr_eq(newest, &plugin)) {
                news(&mut self.pool.lock());
                self.health_changed.notify_one();
            }
        };
        let listen = async {
            let mut lists = client.list_and_watch(Empty {}).await?.into_inner();
            while let Some(list) = lists.message().await? {
                let devices = list.devices.into_iter().map(|device| {
                    let nodes = device.topology.into_iter().flat_map(|topology| topology.nodes);
                    let near = nodes.filter_map(|node| u32::try_from(node.id).ok()).collect();
                    (device.id, Device { works: device.health == HEALTHY, near })
                });
                tell(&|pool| pool.set(&resource, devices.clone().collect()));
            }
            Ok::<(), Status>(())
        };
        let ended = self.shutdown.run_until_cancelled(listen).await;
        if let Some(Err(status)) = &ended {
            tracing::debug!(%status, resource, "listening to a device plugin");
        }
        tracing::info!(resource, "a device plugin is gone");
        tell(&|pool| pool.lose(&resource));
    }
}

/// Tells a pool who has which devices, by what stands on the containers.
async fn restore(pool: &mut Pool, cri: &Cri) -> Result<(), CriError> {
    let listed = cri.runtime().list_containers(cri::ListContainersRequest { filter: None }).await?;
    for container in listed.into_inner().containers {
        let given = container.annotations.get(DEVICES).and_then(|text| serde_json::from_str::<Given>(text).ok());
        let label = |name: &str| container.labels.get(name).map(String::as_str).unwrap_or_default();
        if let Some(given) = given {
            pool.restore(label(POD_UID), label(CONTAINER_NAME), given);
        }
    }
    Ok(())
}

/// Where files of CDI are; what the later ones say counts.
const CDI_FOLDERS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// The files of CDI that can be read; one that can't is nobody's concern but its devices'.
fn cdi_specs() -> Vec<cdi::Spec> {
    let mut specs = Vec::new();
    for folder in CDI_FOLDERS {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_spec = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "json" || kind == "yaml");
        let mut files: Vec<PathBuf> = entries.filter(is_spec).collect();
        files.sort();
        // JSON is YAML.
        let read = |file: &PathBuf| serde_norway::from_slice(&std::fs::read(file).ok()?).ok();
        specs.extend(files.iter().filter_map(read));
    }
    specs
}

impl Equipment {
    /// Does itself what a runtime would do that finds devices by their names.
    ///
    /// # Errors
    /// Only a runtime could do it.
    pub(crate) fn resolve_names(&mut self) -> Result<(), String> {
        if self.named.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = self.named.drain(..).map(|device| device.name).collect();
        let edits = cdi::edits(&cdi_specs(), &names)?;
        let variables = edits.env.iter().filter_map(|text| text.split_once('='));
        self.env.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        self.devices.extend(edits.device_nodes.into_iter().map(|node| cri::Device {
            host_path: node.host_path.unwrap_or_else(|| node.path.clone()),
            container_path: node.path,
            permissions: node.permissions.unwrap_or_else(|| "rwm".to_owned()),
        }));
        self.mounts.extend(edits.mounts.into_iter().map(|mount| cri::Mount {
            container_path: mount.container_path,
            host_path: mount.host_path,
            readonly: mount.options.iter().any(|option| option == "ro"),
            ..Default::default()
        }));
        Ok(())
    }

    fn add(&mut self, response: ContainerAllocateResponse) {
        self.env.extend(response.envs);
        self.annotations.extend(response.annotations);
        self.mounts.extend(response.mounts.into_iter().map(|mount| cri::Mount {
            container_path: mount.container_path,
            host_path: mount.host_path,
            readonly: mount.read_only,
            ..Default::default()
        }));
        self.devices.extend(response.devices.into_iter().map(|device| cri::Device {
            container_path: device.container_path,
            host_path: device.host_path,
            permissions: device.permissions,
        }));
        self.named.extend(response.cdi_devices.into_iter().map(|device| cri::CdiDevice { name: device.name }));
    }
}

#[tonic::async_trait]
impl Registration for Devices {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let RegisterRequest { version, endpoint, resource_name, options } = request.into_inner();
        if version != VERSION {
            return Err(Status::invalid_argument(format!("version {version:?} isn't {VERSION}")));
        }
        let is_plain = |text: &str| !text.is_empty() && !text.contains("..");
        if !resource_name.contains('/') || !is_plain(&endpoint) || endpoint.contains('/') {
            let why = format!(
                "{resource_name:?} at {endpoint:?}: a name such as example.org/lamp and a socket beside this one are needed"
            );
            return Err(Status::invalid_argument(why));
        }
        let socket = self.folder.join(endpoint);
        let is_told = options.is_some_and(|options| options.pre_start_required);
        let plugin = Arc::new(Plugin { client: DevicePluginClient::new(channel(&socket, Some(ASK_MAX))), is_told });
        tracing::info!(resource = resource_name, "a device plugin is here");
        let mut plugins = self.plugins.lock();
        plugins.insert(resource_name.clone(), plugin.clone());
        let offered: BTreeSet<String> = self.amounts().into_keys().chain(plugins.keys().cloned()).collect();
        if let Err(error) = write_note(&self.folder.join(OFFERED), &offered) {
            tracing::warn!(%error, resource = resource_name, "the next agent won't wait for this device plugin");
        }
        // This one answers for as long as there is something to tell.
        let listening = DevicePluginClient::new(channel(&socket, None));
        tokio::spawn(self.clone().follow(resource_name, plugin, listening));
        Ok(Response::new(Empty {}))
    }
}
