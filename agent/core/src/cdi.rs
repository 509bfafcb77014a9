//! Devices by their names in the Container Device Interface: what a container is made with to have one.
//!
//! A runtime that knows CDI is told the names. For one that doesn't (containerd before 1.7), what the files say is put into the
//! container's own settings, as far as that can be.
//!
//! Source: CDI specification 1.0, `SPEC.md`.

use serde::Deserialize;

/// A file of CDI.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    kind: String,
    devices: Vec<Named>,
    container_edits: Edits,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Named {
    name: String,
    container_edits: Edits,
}

/// What is changed about a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Edits {
    /// Variables, as `NAME=value`.
    pub env: Vec<String>,
    /// Devices.
    pub device_nodes: Vec<Node>,
    /// Mounts.
    pub mounts: Vec<Mount>,
    /// Programs that the runtime is to call: not for others to do.
    hooks: Vec<serde_json::Value>,
    additional_gids: Vec<u32>,
    net_devices: Vec<serde_json::Value>,
    intel_rdt: Option<serde_json::Value>,
}

/// A device of the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    /// Where the container has it.
    pub path: String,
    /// Where the machine has it, if elsewhere.
    pub host_path: Option<String>,
    /// Of `rwm` what the container may.
    pub permissions: Option<String>,
}

/// A folder or file of the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mount {
    /// Where the machine has it.
    pub host_path: String,
    /// Where the container has it.
    pub container_path: String,
    /// As `mount` takes them.
    pub options: Vec<String>,
}

impl Edits {
    fn add(&mut self, more: Self) {
        self.env.extend(more.env);
        self.device_nodes.extend(more.device_nodes);
        self.mounts.extend(more.mounts);
        self.hooks.extend(more.hooks);
        self.additional_gids.extend(more.additional_gids);
        self.net_devices.extend(more.net_devices);
        self.intel_rdt = more.intel_rdt.or(self.intel_rdt.take());
    }
}

/// What these devices need; of files that have the same device the last one counts.
///
/// # Errors
/// No file has one of them, or it needs what only a runtime can do.
pub fn edits(specs: &[Spec], names: &[String]) -> Result<Edits, String> {
    let (mut edits, mut used) = (Edits::default(), Vec::new());
    for name in names {
        let (kind, device) = name.split_once('=').ok_or_else(|| format!("{name:?} is no name of a CDI device"))?;
        let has = |(at, spec): (usize, &Spec)| {
            let found = spec.devices.iter().find(|known| spec.kind == kind && known.name == device);
            found.map(|found| (at, found.clone()))
        };
        let found = specs.iter().enumerate().rev().find_map(has);
        let (at, found) = found.ok_or_else(|| format!("unresolvable CDI device {name}"))?;
        if !used.contains(&at) {
            used.push(at);
            edits.add(specs[at].container_edits.clone());
        }
        edits.add(found.container_edits);
    }
    let Edits { hooks, additional_gids, net_devices, intel_rdt, .. } = &edits;
    if !hooks.is_empty() || !additional_gids.is_empty() || !net_devices.is_empty() || intel_rdt.is_some() {
        return Err(format!("{} needs a runtime that knows CDI, such as containerd 1.7", names.join(", ")));
    }
    Ok(edits)
}

/// Whether a runtime knows CDI, by its name and version.
pub fn is_known(runtime: &str, version: &str) -> bool {
    runtime != "containerd" || crate::runtime::release(version).is_none_or(|release| release >= (1, 7))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn spec(devices: Value) -> Spec {
        let object = json!({"cdiVersion": "0.6.0", "kind": "example.org/lamp", "devices": devices,
            "containerEdits": {"env": ["LAMPS=on"]}});
        from_value(object).expect("a file of CDI")
    }

    #[test]
    fn a_device_is_what_the_last_file_says() {
        let desk = |path: &str| json!({"name": "desk", "containerEdits": {"deviceNodes": [{"path": path}]}});
        let hall = json!({"name": "hall", "containerEdits": {"mounts": [{"hostPath": "/h", "containerPath": "/c", "options": ["ro"]}]}});
        let specs = [spec(json!([desk("/dev/old"), hall])), spec(json!([desk("/dev/new")]))];
        let names = ["desk", "hall"].map(|name| format!("example.org/lamp={name}"));
        let found = edits(&specs, &names).expect("known");
        assert_eq!(found.env, ["LAMPS=on", "LAMPS=on"], "once for each file");
        assert_eq!(found.device_nodes.iter().map(|node| node.path.as_str()).collect::<Vec<_>>(), ["/dev/new"]);
        assert_eq!(found.mounts[0].options, ["ro"]);
        assert_eq!(
            edits(&specs, &["example.org/lamp=attic".to_owned()]).unwrap_err(),
            "unresolvable CDI device example.org/lamp=attic"
        );
    }

    #[test]
    fn what_only_a_runtime_can_do_is_refused() {
        let hooked =
            json!([{"name": "x", "containerEdits": {"hooks": [{"hookName": "createContainer", "path": "/bin/x"}]}}]);
        let refused = edits(&[spec(hooked)], &["example.org/lamp=x".to_owned()]).expect_err("hooks");
        assert!(refused.contains("needs a runtime that knows CDI"), "{refused}");
        let known =
            [("containerd", "1.6.20~ds1"), ("containerd", "v1.7.1"), ("containerd", "2.1.9+ds1"), ("cri-o", "1.3")];
        assert_eq!(known.map(|(name, version)| is_known(name, version)), [false, true, true, true]);
    }
}
