//! The node agent's decisions, as plain functions of plain data.
//!
//! Nothing here reads a clock, opens a socket or starts a thread: the shell
//! (`agent-node`) says what time it is, what the API wants and what the
//! container runtime has, and is told what to do next.
//!
//! - [`runtime`]: the nouns: what was observed, what is to be done, what came of it.
//! - [`machine`]: one pod's life: (pod, observed, now) → actions and status.
//! - [`status`]: the pod status that is published.
//! - [`probe`]: when a probe is due and what its results mean.
//! - [`backoff`]: how long to wait after failures.
//! - [`claims`]: where a pod's claims are on the node.
//! - [`disks`]: how it reaches those that are devices.
//! - [`hosts`]: what a pod is called, and whom it knows by name.
//! - [`dns`]: whom it asks for other names.
//! - [`eviction`]: what a node runs out of, and which pod goes first.
//! - [`preemption`]: which make way for a critical one.
//! - [`node_shutdown`]: which pods end first when the machine goes down.
//! - [`images`]: those that nobody uses.
//! - [`env`]: `$(NAME)` references in commands and variables.
//! - [`amounts`]: what a node has, and what of it isn't for pods.
//! - [`resources`]: quantities to shares, quotas, bytes; quality of service.
//! - `restart`: whether what ended is started again.
//! - [`groups`]: what the kernel is told of whole pods.
//! - [`local_storage`]: who has more on the node's disk than he may.
//! - [`cpus`]: processors of one's own.
//! - [`topology`]: which of a machine's parts lie near each other.
//! - [`hollow`]: pods of simulated nodes.
//! - [`huge_pages`]: memory in large pages.
//! - [`users`]: users that are a pod's own.
//! - [`manifest`]: pods of files, and what stands for them in the API.
//! - [`logs`]: a container's log: its lines, and the last of them.
//! - [`streams`]: exec and attach: what clients say, and which stream it is for.
//! - [`spdy`]: those streams on their way from and to the runtime.
//! - [`registration`]: what a node is given when it registers.
//! - [`registry`]: whose an image is, and who one is there.
//! - [`credential_providers`]: programs that know that.
//! - [`pulls`]: who may use one that another has pulled.
//! - [`archive`]: whether an image archive is whole, and what is in it.

pub mod admission;
pub mod amounts;
pub mod archive;
pub mod backoff;
pub mod cdi;
pub mod claims;
pub mod cpus;
pub mod credential_providers;
pub mod csi;
pub mod device_claims;
pub mod devices;
pub mod disks;
pub mod dns;
pub mod env;
pub mod events;
pub mod eviction;
pub mod groups;
pub mod hollow;
pub mod hosts;
pub mod huge_pages;
pub mod images;
pub mod local_storage;
pub mod logs;
pub mod machine;
pub mod manifest;
pub mod node_shutdown;
pub mod preemption;
pub mod probe;
pub mod pulls;
pub mod registration;
pub mod registry;
pub mod resources;
mod restart;
pub mod runtime;
pub mod spdy;
pub mod status;
pub mod streams;
pub mod topology;
pub mod users;
