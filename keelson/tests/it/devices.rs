//! A device plugin, and pods that want what it has.

use std::pin::Pin;

use agent_node::plugin_api::devices::device_plugin_server::{DevicePlugin, DevicePluginServer};
use agent_node::plugin_api::devices::registration_client::RegistrationClient;
use agent_node::plugin_api::devices::*;
use futures::{Stream, StreamExt as _};
use tokio::net::{UnixListener, UnixStream};
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_flags, cluster_with_image};
use crate::limits::shows;

/// How a pod's devices are.
pub(crate) const HEALTH: &str = "{..allocatedResourcesStatus[*].name} {..resourceID} {..health}";

/// Has two lamps, which are always full, each near a memory node of its own; and says how the second is.
struct Lamps(&'static str);

#[tonic::async_trait]
impl DevicePlugin for Lamps {
    type ListAndWatchStream = Pin<Box<dyn Stream<Item = Result<ListAndWatchResponse, Status>> + Send>>;

    async fn list_and_watch(&self, _: Request<Empty>) -> Result<Response<Self::ListAndWatchStream>, Status> {
        let device = |id: &str, health: &str, node| {
            let topology = Some(TopologyInfo { nodes: vec![NumaNode { id: node }] });
            Device { id: id.to_owned(), health: health.to_owned(), topology }
        };
        let devices = vec![device("desk", "Healthy", 0), device("hall", self.0, 1)];
        let first = futures::stream::iter([Ok(ListAndWatchResponse { devices })]);
        Ok(Response::new(first.chain(futures::stream::pending()).boxed()))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Result<Response<AllocateResponse>, Status> {
        let one = |request: ContainerAllocateRequest| ContainerAllocateResponse {
            envs: [("LAMP".to_owned(), request.devices_ids.join(","))].into(),
            devices: vec![DeviceSpec {
                container_path: "/dev/lamp".to_owned(),
                host_path: "/dev/full".to_owned(),
                permissions: "rw".to_owned(),
            }],
            ..ContainerAllocateResponse::default()
        };
        let container_responses = request.into_inner().container_requests.into_iter().map(one).collect();
        Ok(Response::new(AllocateResponse { container_responses }))
    }

    async fn pre_start_container(
        &self,
        _: Request<PreStartContainerRequest>,
    ) -> Result<Response<PreStartContainerResponse>, Status> {
        Err(Status::unimplemented("nobody was to ask"))
    }
}

fn reader(name: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "echo $LAMP; echo on > /dev/lamp; sleep 1234"]
    resources: {{limits: {{example.org/lamp: 1}}}}
"#
    )
}

/// Registers a plugin, which serves as long as what is returned lives.
fn offer(cluster: &Cluster, lamps: Lamps) -> tokio::runtime::Runtime {
    let (folder, endpoint) = (cluster.data().join("agent/device-plugins"), format!("{}.sock", lamps.0));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let socket = UnixListener::bind(folder.join(&endpoint)).expect("a socket");
        let served = tonic::transport::Server::builder().add_service(DevicePluginServer::new(lamps));
        tokio::spawn(served.serve_with_incoming(tokio_stream::wrappers::UnixListenerStream::new(socket)));
        let agent = folder.join("kubelet.sock");
        let connector = tower::service_fn(move |_: tonic::transport::Uri| {
            let agent = agent.clone();
            async move { UnixStream::connect(agent).await.map(hyper_util::rt::TokioIo::new) }
        });
        let address = tonic::transport::Endpoint::from_static("http://agent.invalid");
        let mut agent = RegistrationClient::new(address.connect_with_connector(connector).await.expect("the agent"));
        let (version, resource_name) = ("v1beta1".to_owned(), "example.org/lamp".to_owned());
        agent.register(RegisterRequest { version, endpoint, resource_name, options: None }).await.expect("registered");
    });
    runtime
}

const AMOUNTS: &str =
    "jsonpath={.items[0].status.capacity.example\\.org/lamp} {.items[0].status.allocatable.example\\.org/lamp}";

#[test]
fn devices_that_are_far_from_each_other_are_not_given_together() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&["--agent-arg=topology-manager-policy=single-numa-node"]);
    let _plugin = offer(&cluster, Lamps("Healthy"));
    cluster.until(&["get", "nodes", "-o", AMOUNTS], |amounts| amounts == "2 2");
    cluster.feed(&["apply", "-f", "-"], &reader("both").replace("lamp: 1", "lamp: 2"));
    shows(&cluster, "both", "{.status.reason}", "TopologyAffinityError");
    cluster.feed(&["apply", "-f", "-"], &reader("one"));
    shows(&cluster, "one", "{.status.phase}", "Running");
}

#[test]
fn who_asks_for_a_device_gets_one_that_works() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    // As when a plugin is rolled out: the old one ends when the new one is there.
    let old = offer(&cluster, Lamps("Healthy"));
    let _plugin = offer(&cluster, Lamps("Unhealthy"));
    cluster.until(&["get", "nodes", "-o", AMOUNTS], |amounts| amounts == "2 1");
    drop(old);
    cluster.feed(&["apply", "-f", "-"], &reader("one"));
    let said = cluster.until(&["logs", "one"], |said| said.contains("desk"));
    assert!(said.contains("No space left on device"), "{said}");
    shows(&cluster, "one", HEALTH, "example.org/lamp desk Healthy");
    cluster.feed(&["apply", "-f", "-"], &reader("two"));
    cluster.until(&["get", "events"], |said| said.contains("Insufficient example.org/lamp"));
    // Who asks no scheduler fails, so that his controller can try elsewhere.
    let named = format!("spec:\n  nodeName: {}", crate::nodes::near(&cluster));
    cluster.feed(&["apply", "-f", "-"], &reader("bold").replace("spec:", &named));
    cluster.ok(&["wait", "--for=jsonpath={.status.reason}=UnexpectedAdmissionError", "pod/bold", "--timeout=60s"]);
    shows(&cluster, "bold", "{.status.phase} {.status.message}", "Failed Pod was rejected: Allocate failed");
    cluster.ok(&["delete", "pod", "one"]);
    cluster.until(&["logs", "two"], |said| said.contains("desk"));

    // This plugin doesn't register with the next agent, which knows all the same that lamps take one.
    cluster.meanwhile_without_agent(|| {
        drop(cluster.feed(&["apply", "-f", "-"], &reader("early").replace("spec:", &named)))
    });
    shows(&cluster, "early", "{.status.reason}", "UnexpectedAdmissionError");
    cluster.until(&["get", "nodes", "-o", AMOUNTS], |amounts| amounts == "0 0");
}

/// As Kubernetes' documentation has it: "Advertise Extended Resources for a Node".
#[test]
fn what_is_written_into_a_nodes_capacity_is_given_to_pods() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let node = crate::nodes::near(&cluster);
    let advertise = |amount: &str| {
        let patch = format!(r#"--patch={{"status": {{"capacity": {{"example.org/lamp": {amount}}}}}}}"#);
        cluster.ok(&["patch", "node", &node, "--subresource=status", "--type=merge", &patch]);
    };
    advertise("1");
    cluster.feed(&["apply", "-f", "-"], &reader("one"));
    cluster.until(&["get", "nodes", "-o", AMOUNTS], |amounts| amounts == "1 1");
    cluster.until(&["get", "pod", "one", "-o", "jsonpath={.status.phase}"], |phase| phase == "Running");
    advertise("null");
    cluster.until(&["get", "nodes", "-o", AMOUNTS], str::is_empty);
}
