//! What plugins of a node speak: how they are found, the node's part of CSI, device plugins and drivers. Whoever writes one
//! in Rust may serve these.

/// Kubernetes' registration of plugins, version 1.
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from registration.proto"
)]
pub mod registration {
    include!(concat!(env!("OUT_DIR"), "/pluginregistration.rs"));
}

/// The Container Storage Interface, as far as it concerns a node.
#[allow(missing_docs, clippy::all, clippy::allow_attributes_without_reason, reason = "generated from csi.proto")]
pub mod csi {
    include!(concat!(env!("OUT_DIR"), "/csi.v1.rs"));
}

/// Device plugins, `v1beta1`.
#[allow(missing_docs, clippy::all, clippy::allow_attributes_without_reason, reason = "generated from devices.proto")]
pub mod devices {
    include!(concat!(env!("OUT_DIR"), "/v1beta1.rs"));
}

/// Drivers of devices that pods have by claims (DRA), version 1.
#[allow(missing_docs, clippy::all, clippy::allow_attributes_without_reason, reason = "generated from dra.proto")]
pub mod dra {
    include!(concat!(env!("OUT_DIR"), "/k8s.io.kubelet.pkg.apis.dra.v1.rs"));
}

/// How those devices are, `v1alpha1`.
#[allow(missing_docs, clippy::all, clippy::allow_attributes_without_reason, reason = "generated from dra_health.proto")]
pub mod dra_health {
    include!(concat!(env!("OUT_DIR"), "/v1alpha1.rs"));
}
