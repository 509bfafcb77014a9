//! The service proxy's pure half: services and endpoints in, an nftables ruleset out.
//!
//! Getters: everything in [`ruleset::Ruleset`]. Order of use: [`build`] a ruleset from all that is observed, then
//! [`transaction::between`] the one that the kernel has and the new one; its `Display` is a script for `nft -f -`,
//! which the kernel takes as a whole or not at all. [`transaction::afresh`] is for a kernel of which nothing is known.
//!
//! What a packet meets (table `ip keelson`, or `ip6 keelson`, and nothing outside it):
//! ```text
//! prerouting, output ─► services ─┬─ clusterIP . protocol . port ──► pick/… ─► dnat by the map of all endpoints
//!                                 ├─ the same, if more is asked ───► cluster/… or local/… ─► endpoint/… ─► dnat
//!                                 └─ node's address, node port ────► external/… ─┘
//! input, forward, output: whatever still has a clusterIP as its destination is refused
//! postrouting: what carries the mark 0x4000 is masqueraded
//! ```
//!
//! Beside it stand the names of Services ([`dns`]), who may speak with whom ([`policy`]), and the way of HTTP requests
//! ([`ingress`]).
//!
//! A ruleset is for one family of addresses; scripts of both are one transaction if nft gets them together.
//!
//! Not done: node ports on loopback.
//!
//! Source: KEP-3866 (nftables proxy), `pkg/proxy/nftables/proxier.go` and `pkg/proxy/topology.go`.

pub mod dns;
pub mod fronts;
pub mod ingress;
pub mod node;
pub mod observed;
pub mod pick;
pub mod policy;
pub mod routes;
pub mod rule;
pub mod ruleset;
pub mod transaction;

pub use ruleset::build;
