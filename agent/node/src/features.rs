//! What a pod may ask for only of a runtime that has it: users of its own, and mounts that are read-only all the way down.
//! Without it the pod is refused; it would otherwise run with less than it relies on.
//!
//! Source: KEP-127, KEP-3857; kubelet `pkg/kubelet/userns`, `kubelet_pods.go` (`resolveRecursiveReadOnly`).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use agent_core::users::{LENGTH, Range};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;

use crate::notes::{read_note, write_note};
use crate::volumes::{names, pod_dir};

/// The file in a pod's folder that says which users are its own.
const FILE: &str = "userns";

/// Whether the pod asks for users of its own.
pub(crate) fn has_own_users(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false)
}

/// Gives pods their users, one at a time.
#[derive(Debug, Default)]
pub(crate) struct Users(Mutex<()>);

impl Users {
    /// Those of a pod, which keeps them until its folder goes.
    ///
    /// # Errors
    /// There are none left, or a file can't be read or written.
    pub(crate) fn of_pod(&self, data_dir: &Path, uid: &str) -> io::Result<Range> {
        let _turn = self.0.lock();
        if let Some(range) = read(data_dir, uid)? {
            return Ok(range);
        }
        let others = names(&data_dir.join("pods"))?;
        let taken =
            others.iter().filter_map(|other| read(data_dir, other).transpose()).collect::<io::Result<Vec<_>>>()?;
        let subuid = std::fs::read_to_string("/etc/subuid").unwrap_or_default();
        let range =
            Range::free(&taken, &subuid).ok_or_else(|| io::Error::other("other pods have all users of this node"))?;
        write_note(&pod_dir(data_dir, uid).join(FILE), &range)?;
        Ok(range)
    }
}

fn read(data_dir: &Path, uid: &str) -> io::Result<Option<Range>> {
    read_note(&pod_dir(data_dir, uid).join(FILE))
}

/// The users of a range, as the runtime is told.
pub(crate) fn mapping(range: Range) -> Vec<cri::IdMapping> {
    vec![cri::IdMapping { host_id: range.first, container_id: 0, length: LENGTH }]
}

/// The mounts of a container, by index, below which everything is to be read-only.
///
/// # Errors
/// One insists on it, and the runtime can't.
pub(crate) fn recursive(container: &Container, is_able: bool) -> Result<BTreeSet<usize>, String> {
    let mut found = BTreeSet::new();
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        match mount.recursive_read_only.as_deref() {
            Some("Enabled") if !is_able => {
                let name = &mount.name;
                return Err(format!(
                    "volume {name:?} requested recursive read-only mode, but it is not supported by the runtime"
                ));
            }
            Some("Enabled" | "IfPossible") if is_able => {
                found.insert(index);
            }
            _ => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_keeps_its_users_over_a_restart() {
        let dir = tempfile::tempdir().expect("a folder");
        let of = |users: &Users, uid| users.of_pod(dir.path(), uid).expect("users").first;
        let before = Users::default();
        let (one, two) = (of(&before, "one"), of(&before, "two"));
        assert_ne!(one, two);
        let after = Users::default();
        assert_eq!([of(&after, "two"), of(&after, "one")], [two, one]);
        std::fs::remove_dir_all(pod_dir(dir.path(), "one")).expect("removed");
        assert_eq!(of(&after, "three"), one, "they are free again");
    }

    #[test]
    fn who_insists_on_what_the_runtime_has_not_is_refused() {
        let container = |wish: &str| -> Container {
            let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": wish});
            serde_json::from_value(json!({"name": "c", "volumeMounts": [mount]})).expect("a container")
        };
        assert_eq!(recursive(&container("Enabled"), true), Ok(BTreeSet::from([0])));
        assert_eq!(recursive(&container("IfPossible"), false), Ok(BTreeSet::new()));
        assert_eq!(recursive(&container("Disabled"), true), Ok(BTreeSet::new()));
        assert!(recursive(&container("Enabled"), false).expect_err("refused").contains("not supported by the runtime"));
    }
}
