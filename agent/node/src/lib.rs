//! The node agent's shell: a container runtime over CRI, the pods' network and volumes,
//! and what a node tells the API of itself.
//!
//! `agent-core` decides what is done with a pod; here it is done.
//!
//! - [`config`]: what the agent is told.
//! - [`run`]: a node with a runtime, or hollow nodes.
//! - [`containerd`]: the configuration of a containerd of our own.
//! - [`image`]: images made without a registry, and their import.
//! - [`network`]: what pods need beyond their bridge.
//!
//! Absences: nothing is kept in a database of the agent's own. What runs is in the
//! runtime, what should run is in the API; a restarted agent asks both.

mod actions;
pub mod config;
pub mod containerd;
mod cpus;
mod cri;
mod device_claims;
mod devices;
mod drivers;
mod env;
mod events;
mod features;
mod groups;
mod hollow;
pub mod image;
mod keyring;
mod log_folders;
mod machine;
mod named;
pub mod network;
mod node;
mod node_shutdown;
mod notes;
pub mod plugin_api;
mod pods;
mod pressure;
mod probes;
mod rotation;
mod run;
pub mod server;
mod spec;
mod stop;
mod tls;
mod volumes;

pub use agent_core::amounts::Amounts;
pub use agent_core::eviction::{DEFAULT as EVICTION_HARD, Threshold};
pub use agent_core::images::Limits as ImageLimits;
pub use agent_core::node_shutdown::Grace as ShutdownGrace;
pub use agent_core::registration::{self, Registration};
pub use agent_core::topology::Policy as TopologyPolicy;
pub use config::{CLIENT_NAME, Config, ConfigError, Evictions, LogLimits, Runtime, Serving, Sharing};
pub use groups::Driver as GroupDriver;
pub use keyring::Providers as CredentialProviders;
pub use log_folders::sweep_logs;
pub use run::{Isolator, RunError, run};
pub use stop::{StopError, end_orphans, stop_all};
pub use transport::tls::TlsError;
pub use volumes::mounts::{unmount_all, unmount_below, unmount_within};
