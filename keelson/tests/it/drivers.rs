//! A storage driver that speaks CSI, as a pod's claim meets it: attached, made ready, mounted, and given back.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use agent_node::plugin_api::csi::node_server::{Node, NodeServer};
use agent_node::plugin_api::csi::node_service_capability::{Rpc, rpc::Type};
use agent_node::plugin_api::csi::*;
use agent_node::plugin_api::registration::registration_server::{Registration, RegistrationServer};
use agent_node::plugin_api::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use crate::cluster::{Cluster, Running};
use crate::containers::{Machine, cluster_with_image};

/// That of a driver which has taken over a kind of volume from Kubernetes.
const NAME: &str = "pxd.portworx.com";

/// Makes this program the driver, in the cluster's folder that it names.
const DRIVER: &str = "KEELSON_TEST_DRIVER";

/// Its volumes are folders; what it was asked is noted in a file.
#[derive(Clone)]
struct Folders {
    root: PathBuf,
    socket: PathBuf,
    asked: PathBuf,
}

fn run(program: &str, arguments: &[&str]) -> Result<(), Status> {
    let output = Command::new(program).args(arguments).output()?;
    if output.status.success() { Ok(()) } else { Err(Status::internal(String::from_utf8_lossy(&output.stderr))) }
}

impl Folders {
    fn of(dir: &Path) -> Self {
        Self { root: dir.join("far"), socket: dir.join("csi.sock"), asked: dir.join("asked") }
    }

    fn note(&self, what: String) {
        let mut file = std::fs::File::options().append(true).create(true).open(&self.asked).expect("a file");
        writeln!(file, "{what}").expect("written");
    }

    /// Serves on its two sockets until the test has gone, and with it its end of the standard input.
    fn serve(&self, registry: &Path) {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let listen = |path: &Path| {
            let _inside = runtime.enter();
            // A driver that was killed has left its own.
            let _ = std::fs::remove_file(path);
            tokio_stream::wrappers::UnixListenerStream::new(tokio::net::UnixListener::bind(path).expect("a socket"))
        };
        let (own, told) = (listen(&self.socket), listen(&registry.join("folders-reg.sock")));
        let driver = tonic::transport::Server::builder().add_service(NodeServer::new(self.clone()));
        runtime.spawn(driver.serve_with_incoming(own));
        let plugin = tonic::transport::Server::builder().add_service(RegistrationServer::new(self.clone()));
        runtime.spawn(plugin.serve_with_incoming(told));
        let _ = std::io::stdin().read_line(&mut String::new());
    }
}

#[tonic::async_trait]
impl Registration for Folders {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        let (endpoint, supported_versions) = (self.socket.display().to_string(), vec!["1.0.0".to_owned()]);
        let info = PluginInfo { r#type: "CSIPlugin".to_owned(), name: NAME.to_owned(), endpoint, supported_versions };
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

#[tonic::async_trait]
impl Node for Folders {
    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note(format!("stage {} at {}", request.volume_id, request.publish_context["device"]));
        let folder = self.root.join(&request.volume_id);
        std::fs::create_dir_all(&folder)?;
        run("mount", &["--bind", &folder.display().to_string(), &request.staging_target_path])?;
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note(format!("unstage {}", request.volume_id));
        run("umount", &[&request.staging_target_path])?;
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        let pod = &request.volume_context["csi.storage.k8s.io/pod.name"];
        assert!(request.volume_context["csi.storage.k8s.io/serviceAccount.tokens"].starts_with(r#"{"vault":{"expi"#));
        self.note(format!("publish {} to {pod}", request.volume_id));
        std::fs::create_dir_all(&request.target_path)?;
        let source = match request.staging_target_path.as_str() {
            "" => ["-t", "tmpfs", "none"],
            staged => ["-o", "bind", staged],
        };
        run("mount", &[&source[..], &[&request.target_path]].concat())?;
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note(format!("unpublish {}", request.volume_id));
        run("umount", &[&request.target_path])?;
        std::fs::remove_dir(&request.target_path)?;
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>, Status> {
        assert!(std::path::Path::new(&request.into_inner().volume_path).join("file").exists());
        let usage = VolumeUsage { available: 7, total: 10, used: 3, unit: volume_usage::Unit::Bytes.into() };
        let volume_condition = Some(VolumeCondition { abnormal: true, message: "it creaks".to_owned() });
        Ok(Response::new(NodeGetVolumeStatsResponse { usage: vec![usage], volume_condition }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<NodeExpandVolumeRequest>,
    ) -> Result<Response<NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        let capacity_bytes = request.capacity_range.map_or(0, |range| range.required_bytes);
        self.note(format!("expand {} to {} GiB", request.volume_id, capacity_bytes >> 30));
        Ok(Response::new(NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        let able = [Type::StageUnstageVolume, Type::GetVolumeStats, Type::ExpandVolume, Type::VolumeCondition];
        let capabilities = able.map(|able| NodeServiceCapability { rpc: Some(Rpc { r#type: able.into() }) }).into();
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Result<Response<NodeGetInfoResponse>, Status> {
        // With its first volume it learns that there is room for fewer.
        let max_volumes_per_node = if self.root.exists() { 7 } else { 8 };
        let info = NodeGetInfoResponse { node_id: "here".to_owned(), max_volumes_per_node, accessible_topology: None };
        Ok(Response::new(info))
    }
}

const OBJECTS: &str = r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: pxd.portworx.com}
spec:
  attachRequired: true
  podInfoOnMount: true
  tokenRequests: [{audience: vault}]
  volumeLifecycleModes: [Persistent, Ephemeral]
  nodeAllocatableUpdatePeriodSeconds: 10
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: far}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: ""
  csi: {driver: pxd.portworx.com, volumeHandle: far-1}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: far, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "echo kept > /data/file; until test -e /done; do sleep 1; done"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"#;

const ATTACHMENTS: [&str; 4] = ["get", "volumeattachments", "-o", "jsonpath={.items[*].metadata.name}"];

/// Plays the driver's other half, which attaches volumes to nodes. Returns what it was asked for.
fn attach(cluster: &Cluster) -> Value {
    let name = cluster.until(&ATTACHMENTS, |name| name.starts_with("csi-"));
    let path = format!("/apis/storage.k8s.io/v1/volumeattachments/{name}");
    let mut attachment: Value = serde_json::from_str(&cluster.ok(&["get", "--raw", &path])).expect("an attachment");
    attachment["status"] = json!({"attached": true, "attachmentMetadata": {"device": "/dev/far"}});
    cluster.feed(&["replace", "--raw", &format!("{path}/status"), "-f", "-"], &attachment.to_string());
    attachment["spec"]["source"].take()
}

#[test]
fn a_claim_may_be_a_drivers() {
    if let Some(dir) = std::env::var_os(DRIVER).map(PathBuf::from) {
        return Folders::of(&dir).serve(&dir.join("data/agent/plugins_registry"));
    }
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let Folders { root, asked: noted, .. } = Folders::of(cluster.dir.path());
    let start = || {
        let mut own = Command::new(std::env::current_exe().expect("this program"));
        own.args(["--exact", "drivers::a_claim_may_be_a_drivers"]).env(DRIVER, cluster.dir.path());
        Running(own.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("a driver"))
    };
    cluster.feed(&["apply", "-f", "-"], OBJECTS);
    let driver = start();
    let known = ["get", "csinodes", "-o", "jsonpath={.items[*].spec.drivers[*].name}"];
    cluster.until(&known, |names| names == NAME);

    // Whoever made the volume has made it larger since.
    cluster.ok(&["patch", "pv", "far", "-p", r#"{"spec": {"capacity": {"storage": "2Gi"}}}"#]);
    assert_eq!(attach(&cluster)["persistentVolumeName"], "far");

    cluster.ok(&["wait", "--for=condition=Ready", "pod/writer", "--timeout=60s"]);
    assert_eq!(std::fs::read_to_string(root.join("far-1/file")).expect("written").trim(), "kept");
    let used = ["get", "nodes", "-o", "jsonpath={.items[0].status.volumesInUse[0]}"];
    assert_eq!(cluster.ok(&used), "kubernetes.io/csi/pxd.portworx.com^far-1", "that is said before it is mounted");
    let size = ["get", "pvc", "data", "-o", "jsonpath={.status.capacity.storage}"];
    cluster.until(&size, |size| size == "2Gi");
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let measures = cluster.ok(&["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/metrics")]);
    let used = "kubelet_volume_stats_used_bytes{namespace=\"default\",persistentvolumeclaim=\"data\"} 3";
    let ill = used.replace("used_bytes", "health_status_abnormal").replace("} 3", "} 1");
    assert!(measures.contains(used) && measures.contains(&ill), "{measures}");
    let attached = ["get", "nodes", "-o", "jsonpath={.items[0].status.volumesAttached[*].name}"];
    cluster.until(&attached, |names| names == "kubernetes.io/csi/pxd.portworx.com^far-1");
    cluster.until(&["get", "csinodes", "-o", "jsonpath={..allocatable.count}"], |count| count == "7");
    // A pod that is done lets go, though nobody deletes it, and once its driver is back.
    drop(driver);
    cluster.kubectl(&["exec", "writer", "--", "busybox", "touch", "/done"]);
    cluster.until(&["get", "pod", "writer", "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    let driver = start();
    cluster.until(&ATTACHMENTS, str::is_empty);
    cluster.until(&attached, str::is_empty);
    let asked = std::fs::read_to_string(noted).expect("notes");
    let wanted = [
        "stage far-1 at /dev/far",
        "publish far-1 to writer",
        "expand far-1 to 2 GiB",
        "unpublish far-1",
        "unstage far-1",
    ];
    assert_eq!(asked.trim(), wanted.join("\n"));

    // A pod may name the same disk itself, as it was done before there were drivers, and have a volume that is made for it.
    let volumes =
        json!([{"name": "old", "portworxVolume": {"volumeID": "far-1"}}, {"name": "own", "csi": {"driver": NAME}}]);
    let mounts = ["old", "own"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let script = "cp /old/file /own; cat /own/file";
    let spec = json!({"restartPolicy": "Never", "volumes": volumes});
    crate::limits::run(&cluster, "reader", spec, script, json!({"volumeMounts": mounts}));
    assert_eq!(attach(&cluster)["inlineVolumeSpec"]["csi"]["volumeHandle"], "far-1");
    cluster.until(&["logs", "reader"], |said| said == "kept");
    cluster.until(&ATTACHMENTS, str::is_empty);

    // The agent makes its node's object anew, and the one that tells of its drivers: also if no recount would.
    let never = r#"{"spec": {"nodeAllocatableUpdatePeriodSeconds": null}}"#;
    cluster.ok(&["patch", "csidriver", NAME, "--type=merge", "-p", never]);
    let owner = ["get", "csinodes", "-o", "jsonpath={..ownerReferences[*].uid} {..drivers[*].name}"];
    let before = cluster.ok(&owner);
    cluster.ok(&["delete", "node", "--all"]);
    cluster.until(&owner, |now| now != before && now.ends_with(NAME));
    drop(driver);
}
