//! Controllers' decisions: observed objects in, writes out.
//!
//! Each module but [`election`] (which of several processes acts) and what they share is one controller: a pure function from what informers have seen
//! to what should be written. Reading time, watching and writing is the shell's
//! work, and so are retries: a reconcile that is called twice with the same
//! objects asks for the same writes.
//!
//! Absences: no clock, no network, no order of events. A controller looks at
//! levels, never at edges.

pub mod account_token;
pub mod attachment;
pub mod autoscaler;
pub mod bootstrap_token;
pub mod bursts;
pub mod certificate;
pub mod cluster_info;
pub mod cron_job;
pub mod daemon_set;
mod dependents;
pub mod deployment;
pub mod device_claim;
pub mod disruption;
pub mod election;
pub mod endpoint_slice;
pub mod endpoints;
pub mod event;
mod families;
pub mod graph;
mod hash;
pub mod history;
pub mod ipam;
pub mod job;
pub mod load_balancer;
pub mod namespace;
pub mod node;
pub mod owner;
pub mod pod_gc;
pub mod pods;
pub mod policy_status;
pub mod protection;
pub mod queue;
pub mod quota;
pub mod replica_set;
pub mod replication_controller;
pub mod report;
pub mod role_aggregation;
pub mod service_range;
pub mod stateful_set;
pub mod unseen;
pub mod volume;
pub mod write;

pub use write::{Target, Write};
