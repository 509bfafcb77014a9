//! `keelson up` as a person uses it: real processes, real kubectl, real containers, kill -9.

mod claims;
mod clocks;
mod cloud;
mod cluster;
mod containers;
mod control;
mod devices;
mod drivers;
mod dual_stack;
mod durability;
mod endings;
mod failover;
mod failures;
mod flags;
mod guestbook;
mod healing;
mod hollow;
mod hops;
mod hostile;
mod import;
mod isolation;
mod killed;
mod kubelet;
mod leader;
mod limits;
mod node_shutdown;
mod nodes;
mod offers;
mod partitions;
#[path = "../../../store/server/tests/it/ports.rs"]
mod ports;
#[path = "../../../apiserver/server/tests/it/programs.rs"]
mod programs;
mod registry;
mod rights;
mod shares;
mod shortages;
mod silence;
mod snapshot;
mod specs;
mod steps;
mod streams;
mod troubles;
mod upstream;
mod volumes;
mod workloads;
