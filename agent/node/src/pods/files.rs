//! Pods of files: read from a folder, run like others, mirrored in the API.
//!
//! Source: kubelet `config/file.go`, `pod/mirror_client.go`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use agent_core::manifest;
use api::decode::{self, Decoded, Validation};
use k8s_openapi::api::core::v1::{Node, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::arrivals::are_namesakes;
use super::{Owner, Told, is_running};
use crate::actions;

/// How often the folder is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause before a mirror that couldn't be made is tried again.
const AGAIN: Duration = Duration::from_secs(2);
/// Times that a deletion is tried again: for an hour. After such an outage pods are listed anew.
const DELETE_TRIES: u32 = 60;
/// A larger file is no pod: bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// What stands for a file's pod in the API.
#[derive(Default)]
pub(super) struct Mirror {
    pub(super) object: Option<Arc<Pod>>,
    /// Whether one is being made.
    is_asked: bool,
}

/// By path: when a file was written, and how long it is.
type Seen = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

fn look(folder: &Path) -> Seen {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| {
        let (path, found) = (entry.path(), std::fs::metadata(entry.path()).ok()?);
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        (found.is_file() && !is_hidden).then(|| (path, (found.modified().ok(), found.len())))
    });
    files.collect()
}

/// The pods of all files; one that can't be read is told of and left out.
pub(super) fn read(folder: &Path, node: &str) -> Vec<Pod> {
    let read = |path: &Path, length: u64| -> Result<Pod, String> {
        if length > FILE_BYTES_MAX {
            return Err(format!("it has {length} bytes"));
        }
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
        // As the API would: `0644` is a number there, and `<<` a merge.
        let decoded = decode::yaml(text.as_bytes(), api::schema::kind_type("", "v1", "Pod"), Validation::Warn);
        let Decoded { object, warnings } = decoded.map_err(|error| error.to_string())?;
        if !warnings.is_empty() {
            tracing::warn!(file = %path.display(), "parts of a pod's file are passed over: {}", warnings.join(", "));
        }
        let pod: Pod = serde_json::from_value(object).map_err(|error| error.to_string())?;
        manifest::own(pod, &path.display().to_string(), &text, node)
    };
    let pod = |(path, (_, length)): (PathBuf, (Option<SystemTime>, u64))| match read(&path, length) {
        Ok(pod) => Some(pod),
        Err(error) => {
            tracing::warn!(error, file = %path.display(), "a file of the pods' folder holds no pod that can run here");
            None
        }
    };
    look(folder).into_iter().filter_map(pod).collect()
}

/// Tells of all files' pods whenever a file has changed.
pub(super) async fn watch(folder: PathBuf, node: String, inbox: mpsc::Sender<Told>, shutdown: CancellationToken) {
    // The owner has read what was there at its start; what came since is a change as well.
    let mut before = Seen::new();
    loop {
        let now = look(&folder);
        if now != before {
            before = now;
            if inbox.send(Told::Files(read(&folder, &node))).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

impl Owner {
    /// These are the pods of all files.
    pub(super) fn handle_files(&mut self, pods: Vec<Pod>) {
        self.files = pods.iter().map(|pod| Pod { status: None, ..pod.clone() }).collect();
        let is_wanted = |uid: &String| pods.iter().any(|pod| pod.metadata.uid.as_ref() == Some(uid));
        let own = self.pods.iter().filter(|(_, entry)| entry.mirror.is_some() && !entry.removed);
        let gone: Vec<String> = own.map(|(uid, _)| uid.clone()).filter(|uid| !is_wanted(uid)).collect();
        gone.iter().for_each(|uid| self.handle_removed(uid));
        for pod in &pods {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            // An earlier one of the name ends first.
            if self.pods.values().any(|entry| are_namesakes(&entry.pod, pod)) {
                continue;
            }
            self.insert(&uid, Arc::new(pod.clone()), false);
            if let Some(entry) = self.pods.get_mut(&uid) {
                entry.mirror = Some(Mirror::default());
            }
            if self.is_new(&uid) {
                self.preempt(&uid, self.victims(&uid, pod));
            }
            self.keep_mirror(&uid);
            self.touch(&uid);
        }
    }

    /// The API has something that stands for the pod of this UID.
    pub(super) fn handle_mirror(&mut self, uid: &str, object: Pod) {
        let object = Arc::new(object);
        // A pod whose file is gone is shown until it has ended.
        let entry = self.pods.get_mut(uid).filter(|entry| !entry.removed || entry.mirror.is_some());
        // Anybody can name its UID, in any namespace.
        let entry = entry.filter(|entry| are_namesakes(&entry.pod, &object));
        let Some((entry, is_going)) = entry.map(|entry| (entry, object.metadata.deletion_timestamp.is_some())) else {
            return self.delete_object(object);
        };
        let Some(mirror) = entry.mirror.as_mut() else { return };
        if is_going {
            return self.delete_object(object);
        }
        if mirror.object.replace(object.clone()).is_none() {
            // What it says is from before this agent's start, or nothing.
            entry.published.clone_from(&object.status);
            entry.version = None;
            let runs = |status: &PodStatus| status.phase.as_deref() == Some("Running") && status.reason.is_none();
            if object.status.as_ref().is_some_and(runs) && entry.observed.containers.iter().any(is_running) {
                Arc::make_mut(&mut entry.pod).status.clone_from(&object.status);
                entry.machine.adopt_late(jiff::Timestamp::now());
                return self.touch(uid);
            }
        }
        self.publish(uid);
    }

    /// An object of this UID is gone; if it stood for a pod, there is another soon.
    pub(super) fn lose_mirror(&mut self, object: &str) {
        let stands =
            |mirror: &Mirror| mirror.object.as_ref().is_some_and(|it| it.metadata.uid.as_deref() == Some(object));
        let found = self.pods.iter_mut().find(|(_, entry)| entry.mirror.as_ref().is_some_and(stands));
        let Some((uid, entry)) = found else { return };
        entry.mirror = Some(Mirror::default());
        let uid = uid.clone();
        self.keep_mirror(&uid);
    }

    /// All objects of the API are these: mirrors that aren't among them are gone.
    pub(super) fn check_mirrors(&mut self, is_there: impl Fn(&str) -> bool) {
        let uids: Vec<String> =
            self.pods.iter().filter(|(_, entry)| entry.mirror.is_some()).map(|(uid, _)| uid.clone()).collect();
        for uid in uids {
            let mirror = self.pods.get(&uid).and_then(|entry| entry.mirror.as_ref()?.object.clone());
            match mirror.and_then(|object| object.metadata.uid.clone()) {
                Some(object) if !is_there(&object) => self.lose_mirror(&object),
                Some(_) => {}
                None => self.keep_mirror(&uid),
            }
        }
    }

    /// The API was asked for a mirror; if it made one, the watch shows it.
    pub(super) fn handle_mirrored(&mut self, uid: &str) {
        if let Some(mirror) = self.pods.get_mut(uid).and_then(|entry| entry.mirror.as_mut()) {
            mirror.is_asked = false;
            if mirror.object.is_none() {
                self.keep_mirror(uid);
            }
        }
    }

    fn keep_mirror(&mut self, uid: &str) {
        // What the API has isn't known before its list is.
        let Some(entry) = self.pods.get_mut(uid).filter(|entry| self.listed && !entry.removed) else { return };
        let Some(mirror) = entry.mirror.as_mut().filter(|mirror| mirror.object.is_none() && !mirror.is_asked) else {
            return;
        };
        mirror.is_asked = true;
        let (client, node, inbox) = (self.hands.client.clone(), self.hands.node.name.clone(), self.inbox.clone());
        let (uid, pod) = (uid.to_owned(), entry.pod.clone());
        tokio::spawn(async move {
            if let Err(error) = make(&client, &node, &pod).await {
                tracing::debug!(%error, pod = pod.metadata.name, "a file's pod isn't shown by the API yet");
            }
            // Either the watch shows it by then, or it is asked for again.
            tokio::time::sleep(AGAIN).await;
            let _ = inbox.send(Told::Mirrored(uid)).await;
        });
    }

    /// Deletes an object that has nothing of its own on this node.
    pub(super) fn delete_object(&self, object: Arc<Pod>) {
        let client = self.hands.client.clone();
        tokio::spawn(async move {
            // A watch that goes on where it was doesn't show the object again.
            let mut pauses = (0..DELETE_TRIES).map(|tried| AGAIN * 2_u32.pow(tried.min(5)));
            while let Err(error) = actions::delete(&client, &object).await {
                tracing::warn!(%error, pod = object.metadata.name, "a pod's object was not deleted");
                let Some(pause) = pauses.next() else { return };
                tokio::time::sleep(pause).await;
            }
        });
    }
}

async fn make(client: &Client, node: &str, pod: &Pod) -> Result<(), kube::Error> {
    let node = Api::<Node>::all(client.clone()).get(node).await?;
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.metadata.name.unwrap_or_default(),
        uid: node.metadata.uid.unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let api = Api::<Pod>::namespaced(client.clone(), pod.metadata.namespace.as_deref().unwrap_or_default());
    match api.create(&PostParams::default(), &manifest::mirror(pod, &owner)).await {
        Err(kube::Error::Api(status)) if status.code == 409 => {
            // That of the file's last version stays if the API was away when its pod ended.
            let found = api.get(pod.metadata.name.as_deref().unwrap_or_default()).await?;
            let is_old = manifest::mirrored(&found).is_some_and(|of| Some(of) != pod.metadata.uid.as_deref());
            if is_old { actions::delete(client, &found).await } else { Ok(()) }
        }
        made => made.map(|_| ()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_and_what_is_no_pod_is_left_out() {
        let dir = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("written");
        write("a.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: c, image: i}]}\n");
        write("b.json", r#"{"metadata": {"name": "b"}, "spec": {"containers": []}}"#);
        write("c.yaml", "metadata: [");
        write(".a.yaml.swp", "metadata: {name: x}\nspec: {containers: []}\n");
        let names: Vec<String> = read(dir.path(), "n").into_iter().filter_map(|pod| pod.metadata.name).collect();
        assert_eq!(names, ["a-n", "b-n"]);
        assert!(read(&dir.path().join("nothing"), "n").is_empty());
    }

    #[test]
    fn a_file_means_what_it_means_to_kubectl() {
        let dir = tempfile::tempdir().expect("a folder");
        let text = "metadata: {name: a}
spec:
  hostNetwork: yes
  volumes: [{name: v, downwardAPI: {defaultMode: 0644}}]
  containers:
  - &first {name: c, image: i, securityContext: {runAsUser: 7}, resources: {limits: {cpu: 0.5}}}
  - {<<: *first, name: d}
";
        std::fs::write(dir.path().join("a.yaml"), text).expect("written");
        let spec = serde_json::json!(read(dir.path(), "n").first().expect("a pod").spec);
        assert_eq!(spec["hostNetwork"], true);
        assert_eq!(spec["volumes"][0]["downwardAPI"]["defaultMode"], 0o644);
        assert_eq!(spec["containers"][1]["securityContext"]["runAsUser"], 7);
        assert_eq!(spec["containers"][1]["resources"]["limits"]["cpu"], "500m");
    }
}
