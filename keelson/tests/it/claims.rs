//! A driver of devices (DRA), and pods whose claims get what it has: made ready, seen inside, and taken back.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use agent_node::plugin_api::dra::dra_plugin_server::{DraPlugin, DraPluginServer};
use agent_node::plugin_api::dra::*;
use agent_node::plugin_api::dra_health::dra_resource_health_server::{DraResourceHealth, DraResourceHealthServer};
use agent_node::plugin_api::dra_health::*;
use agent_node::plugin_api::registration::registration_server::{Registration, RegistrationServer};
use agent_node::plugin_api::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::Notify;
use tonic::{Request, Response, Status};

use crate::containers::{Machine, cluster_with_image};
use crate::devices::HEALTH;
use crate::limits::shows;

const NAME: &str = "lamps.example.org";

/// Has one lamp, which is always full; what it was asked is noted.
#[derive(Clone)]
struct Lamps {
    socket: PathBuf,
    asked: Arc<Mutex<Vec<String>>>,
    breaks: Arc<Notify>,
}

/// A file that says what the lamp is, where runtimes look for such; it goes with this.
struct Description(PathBuf);

impl Description {
    fn write() -> Self {
        let edits = r#"{"env": ["LAMP=desk"], "deviceNodes": [{"path": "/dev/lamp", "hostPath": "/dev/full"}]}"#;
        let text = format!(
            r#"{{"cdiVersion": "0.6.0", "kind": "{NAME}/lamp", "devices": [{{"name": "desk", "containerEdits": {edits}}}]}}"#
        );
        std::fs::create_dir_all("/var/run/cdi").expect("a folder");
        let own = Self(PathBuf::from(format!("/var/run/cdi/keelson-test-{}.json", std::process::id())));
        std::fs::write(&own.0, text).expect("written");
        own
    }
}

impl Drop for Description {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[tonic::async_trait]
impl Registration for Lamps {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        let endpoint = self.socket.display().to_string();
        let supported_versions = vec!["v1beta1.DRAPlugin".to_owned(), "v1.DRAPlugin".to_owned()];
        let info = PluginInfo { r#type: "DRAPlugin".to_owned(), name: NAME.to_owned(), endpoint, supported_versions };
        Ok(Response::new(info))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        assert_eq!(status.into_inner().error, "");
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

impl Lamps {
    fn note(&self, what: &str, claims: &[Claim]) -> Vec<String> {
        let names = claims.iter().map(|claim| format!("{what} {}", claim.name));
        self.asked.lock().expect("whole").extend(names);
        claims.iter().map(|claim| claim.uid.clone()).collect()
    }

    fn asked(&self) -> Vec<String> {
        self.asked.lock().expect("whole").clone()
    }

    /// Serves on one socket as long as the runtime lives.
    fn until_asked(&self, times: usize) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while self.asked().len() < times {
            assert!(Instant::now() < deadline, "{:?}", self.asked());
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn serve(&self) -> tokio::runtime::Runtime {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let _inside = runtime.enter();
        let socket = tokio::net::UnixListener::bind(&self.socket).expect("a socket");
        let served = tonic::transport::Server::builder()
            .add_service(RegistrationServer::new(self.clone()))
            .add_service(DraResourceHealthServer::new(self.clone()))
            .add_service(DraPluginServer::new(self.clone()));
        runtime.spawn(served.serve_with_incoming(tokio_stream::wrappers::UnixListenerStream::new(socket)));
        drop(_inside);
        runtime
    }
}

#[tonic::async_trait]
impl DraPlugin for Lamps {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let device = Device {
            // For all: there is one.
            request_names: Vec::new(),
            pool_name: "room".to_owned(),
            device_name: "desk".to_owned(),
            cdi_device_ids: vec![format!("{NAME}/lamp=desk")],
        };
        let ready = NodePrepareResourceResponse { devices: vec![device], error: String::new() };
        let claims = self.note("prepare", &request.into_inner().claims);
        let claims: HashMap<_, _> = claims.into_iter().map(|uid| (uid, ready.clone())).collect();
        Ok(Response::new(NodePrepareResourcesResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let claims = self.note("unprepare", &request.into_inner().claims);
        let claims = claims.into_iter().map(|uid| (uid, NodeUnprepareResourceResponse::default())).collect();
        Ok(Response::new(NodeUnprepareResourcesResponse { claims }))
    }
}

#[tonic::async_trait]
impl DraResourceHealth for Lamps {
    type NodeWatchResourcesStream = BoxStream<'static, Result<NodeWatchResourcesResponse, Status>>;

    /// Says nothing until the lamp breaks, and that holds for five seconds.
    async fn node_watch_resources(
        &self,
        _: Request<NodeWatchResourcesRequest>,
    ) -> Result<Response<Self::NodeWatchResourcesStream>, Status> {
        let device = Some(DeviceIdentifier { pool_name: "room".to_owned(), device_name: "desk".to_owned() });
        let (health, message) = (HealthStatus::Unhealthy.into(), "it flickers".to_owned());
        let devices = vec![DeviceHealth { device, health, message, health_check_timeout_seconds: 5 }];
        let breaks = self.breaks.clone();
        let broken = futures::stream::once(async move {
            breaks.notified().await;
            Ok(NodeWatchResourcesResponse { devices })
        });
        Ok(Response::new(broken.chain(futures::stream::pending()).boxed()))
    }
}

fn offer(node: &str) -> String {
    format!(
        r#"
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {{name: room}}
spec:
  driver: {NAME}
  nodeName: {node}
  pool: {{name: room, generation: 1, resourceSliceCount: 1}}
  devices: [{{name: desk}}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {{name: lamp}}
spec:
  extendedResourceName: example.org/lamp
  selectors: [{{cel: {{expression: "device.driver == '{NAME}'"}}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {{name: lamp}}
spec:
  spec: {{devices: {{requests: [{{name: light, exactly: {{deviceClassName: lamp}}}}]}}}}
"#
    )
}

/// Ends when it is told to: it says what it has before.
fn reader(name: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  resourceClaims: [{{name: lamp, resourceClaimTemplateName: lamp}}]
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "echo $LAMP; echo on > /dev/lamp; while ! test -e /end; do sleep 0.1; done"]
    resources: {{claims: [{{name: lamp, request: light}}]}}
  - {{name: dark, image: 'keelson.local/demo:1', command: [sh, -c, "test -e /dev/lamp || echo dark"]}}
"#
    )
}

/// Knows nothing of claims: it asks for an amount of a resource.
const PLAIN: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: plain}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "echo $LAMP; sleep 1234"]
    resources: {limits: {example.org/lamp: 1}}
"#;

#[test]
fn pods_take_turns_at_a_device_that_they_claim() {
    let _machine = Machine::take();
    let _description = Description::write();
    let cluster = cluster_with_image();
    let socket = Path::new(&cluster.data()).join("agent/plugins_registry/lamps.sock");
    let lamps = Lamps { socket, asked: Arc::default(), breaks: Arc::default() };
    let _driver = lamps.serve();
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    cluster.feed(&["apply", "-f", "-"], &offer(&node));

    cluster.feed(&["apply", "-f", "-"], &reader("one"));
    let said = cluster.until(&["logs", "one", "-c", "main"], |said| said.contains("desk"));
    assert!(said.contains("No space left on device"), "{said}");
    cluster.until(&["logs", "one", "-c", "dark"], |said| said == "dark");
    let claim = ["get", "resourceclaims", "-o", "jsonpath={.items[*].metadata.name}"];
    let of_one = cluster.ok(&claim);
    assert!(of_one.starts_with("one-lamp-"), "{of_one}");
    assert_eq!(lamps.asked(), [format!("prepare {of_one}")]);

    shows(&cluster, "one", HEALTH, &format!("claim:lamp/light {NAME}/lamp=desk Unknown"));
    lamps.breaks.notify_one();
    shows(&cluster, "one", "{..health} {..allocatedResourcesStatus[*].resources[*].message}", "Unhealthy it flickers");
    shows(&cluster, "one", "{..health}", "Unknown");

    cluster.feed(&["apply", "-f", "-"], &reader("two"));
    cluster.until(&["get", "events"], |said| said.contains("cannot allocate all claims"));
    // It ends by itself: its object stays, and its lamp is free.
    cluster.ok(&["exec", "one", "-c", "main", "--", "touch", "/end"]);
    cluster.until(&["logs", "two", "-c", "main"], |said| said.contains("desk"));
    cluster.until(&claim, |names| names.starts_with("two-lamp-"));
    let asked = lamps.asked();
    assert_eq!(asked[1], format!("unprepare {of_one}"), "{asked:?}");
    assert_eq!(asked.len(), 3, "{asked:?}");
    cluster.ok(&["delete", "pod", "--all"]);
    cluster.until(&claim, |names| names.is_empty());
    // Without grace the object goes first.
    lamps.until_asked(4);

    // It never has a sandbox, by which the next agent could know of it.
    let waits = "spec:\n  volumes: [{name: v, configMap: {name: none}}]";
    let mounts = "    volumeMounts: [{name: v, mountPath: /v}]\n    resources:";
    cluster.feed(&["apply", "-f", "-"], &reader("early").replace("spec:", waits).replace("    resources:", mounts));
    lamps.until_asked(5);
    cluster.meanwhile_without_agent(|| drop(cluster.ok(&["delete", "pod", "early", "--force"])));
    lamps.until_asked(6);
    assert!(lamps.asked()[5].starts_with("unprepare early-"), "{:?}", lamps.asked());

    cluster.feed(&["apply", "-f", "-"], PLAIN);
    cluster.until(&["logs", "plain"], |said| said == "desk");
    let told = ["get", "pod", "plain", "-o", "jsonpath={.status.extendedResourceClaimStatus.resourceClaimName}"];
    assert_eq!(cluster.ok(&told), cluster.ok(&claim));
    cluster.ok(&["delete", "pod", "plain"]);
    cluster.until(&claim, |names| names.is_empty());
}
