//! Disks that a node reaches by itself: its own, and logical units (LUNs) by iSCSI or Fibre Channel.
//!
//! Source: kubelet `pkg/volume/{local,iscsi,fc}`; udev's `path_id`, which names the links in `/dev/disk/by-path`.

use k8s_openapi::api::core::v1::{FCVolumeSource, ISCSIPersistentVolumeSource, PersistentVolume};
use serde::{Deserialize, Serialize};

use crate::csi::{Attachable, is_block};

/// The port of iSCSI. Source: RFC 7143.
const PORT: u16 = 3260;

/// A disk, as a pod wants it.
#[derive(Debug, Clone, PartialEq)]
pub struct Disk {
    /// Where it is.
    pub reach: Reach,
    /// What is made on it if it is empty, and mounted; `None`: containers get the device itself.
    pub fs_type: Option<String>,
    /// Options of the mount.
    pub options: Vec<String>,
    /// The secret to log in with (CHAP): namespace and name.
    pub secret: Option<(String, String)>,
    /// What the node's `volumesAttached` must name first, if it may be another node's turn.
    pub attached_as: Option<String>,
}

/// Where a disk is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// A device of the node.
    Local(String),
    /// A unit of an iSCSI target.
    Iscsi(Target, i32),
    /// A unit behind these ports of Fibre Channel (WWNs).
    Ports(Vec<String>, i32),
    /// The unit that has one of these identifiers (WWIDs).
    Identified(Vec<String>),
}

/// An iSCSI target, and who the node is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Its name.
    pub iqn: String,
    /// Each way to it, as `HOST:PORT`.
    pub portals: Vec<String>,
    /// The interface of open-iscsi.
    pub interface: String,
    /// The node's name there, unless it is the usual one.
    pub initiator: Option<String>,
}

impl Disk {
    /// A volume of iSCSI or Fibre Channel, or a local one whose path is a device. Secrets that name no namespace are in this one.
    pub fn of(volume: &PersistentVolume, namespace: &str) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let (reach, fs_type) = match (&spec.local, &spec.iscsi, &spec.fc) {
            (Some(it), ..) => (Reach::Local(it.path.clone()), &it.fs_type),
            (_, Some(it), _) => (Reach::Iscsi(Target::of(it), it.lun), &it.fs_type),
            (.., it) => it.as_ref().map(|it| (Reach::by_fibre(it), &it.fs_type))?,
        };
        let fs_type = fs_type.as_deref().filter(|name| !name.is_empty()).unwrap_or("ext4");
        let secret = spec.iscsi.as_ref().filter(|it| it.chap_auth_session == Some(true));
        let secret = secret
            .and_then(|it| it.secret_ref.clone())
            .map(|secret| (secret.namespace.unwrap_or_else(|| namespace.to_owned()), secret.name.unwrap_or_default()));
        Some(Self {
            reach,
            fs_type: (!is_block(volume)).then(|| fs_type.to_owned()),
            options: spec.mount_options.clone().unwrap_or_default(),
            secret,
            attached_as: Attachable::of(volume).map(|it| it.unique_name()),
        })
    }
}

impl Target {
    fn of(source: &ISCSIPersistentVolumeSource) -> Self {
        let with_port = |portal: &String| match portal.rsplit(']').next().is_some_and(|rest| rest.contains(':')) {
            true => portal.clone(),
            false => format!("{portal}:{PORT}"),
        };
        let mut portals: Vec<_> =
            source.portals.iter().flatten().chain([&source.target_portal]).map(with_port).collect();
        portals.sort();
        portals.dedup();
        let interface = source.iscsi_interface.clone().unwrap_or_else(|| "default".to_owned());
        Self { iqn: source.iqn.clone(), portals, interface, initiator: source.initiator_name.clone() }
    }
}

impl Reach {
    fn by_fibre(source: &FCVolumeSource) -> Self {
        match source.target_wwns.clone().filter(|ports| !ports.is_empty()).zip(source.lun) {
            Some((ports, lun)) => Self::Ports(ports, lun),
            None => Self::Identified(source.wwids.clone().unwrap_or_default()),
        }
    }

    /// Whether a link below `/dev/disk`, such as `by-id/scsi-36001…`, leads to it. One that leads to a partition doesn't.
    pub fn is_linked_by(&self, link: &str) -> bool {
        let unit = |lun: i32| match lun {
            ..256 => format!("lun-{lun}"),
            _ => format!("lun-0x{:04x}{:04x}00000000", lun & 0xffff, lun >> 16),
        };
        // Before that may stand which adapter has it.
        let ends = |end: String| {
            let before = link.strip_prefix("by-path/").and_then(|path| path.strip_suffix(&end));
            before.is_some_and(|before| before.is_empty() || before.ends_with('-'))
        };
        match self {
            Self::Local(_) => false,
            Self::Iscsi(Target { iqn, portals, .. }, lun) => portals
                .iter()
                .any(|portal| ends(format!("ip-{}-iscsi-{iqn}-{}", portal.replace(['[', ']'], ""), unit(*lun)))),
            Self::Ports(ports, lun) => {
                ports.iter().any(|port| ends(format!("fc-0x{}-{}", port.to_lowercase(), unit(*lun))))
            }
            Self::Identified(ids) => ids.iter().any(|id| link == format!("by-id/scsi-{}", id.replace(' ', "_"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn is_linked(kind: &str, source: &Value, link: &str) -> bool {
        let volume = from_value(json!({"metadata": {}, "spec": {kind: source}})).expect("a volume");
        Disk::of(&volume, "ns").expect("a disk").reach.is_linked_by(link)
    }

    /// The wrong one would be formatted.
    #[test]
    fn a_unit_is_not_taken_for_its_neighbour_or_its_partition() {
        let source = json!({"targetPortal": "192.0.2.1", "portals": ["[fd00::1]"], "iqn": "iqn.a:b", "lun": 1});
        for (link, is_it) in [
            ("ip-192.0.2.1:3260-iscsi-iqn.a:b-lun-1", true),
            ("pci-0000:01:00.0-ip-fd00::1:3260-iscsi-iqn.a:b-lun-1", true),
            ("ip-192.0.2.1:3260-iscsi-iqn.a:b-lun-11", false),
            ("ip-192.0.2.1:3260-iscsi-iqn.a:b-lun-1-part1", false),
            ("ip-192.0.2.11:3260-iscsi-iqn.a:b-lun-1", false),
        ] {
            assert_eq!(is_linked("iscsi", &source, &format!("by-path/{link}")), is_it, "{link}");
        }
        let source = json!({"targetWWNs": ["500A0982"], "lun": 256});
        assert!(is_linked("fc", &source, "by-path/pci-0000:41:00.0-fc-0x500a0982-lun-0x0100000000000000"));
        let source = json!({"wwids": ["36001"]});
        assert!(is_linked("fc", &source, "by-id/scsi-36001") && !is_linked("fc", &source, "by-id/scsi-36001-part1"));
    }
}
