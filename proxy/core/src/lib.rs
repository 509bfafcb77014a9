//! The service proxy's pure half: services and endpoints in, an nftables ruleset out.
//!
//! Getters: everything in [`ruleset::Ruleset`]. Order of use: [`build`] a ruleset from all that is observed, then
//! [`transaction::between`] the one that the kernel has and the new one; its `Display` is a script for `nft -f -`,
//! which the kernel takes as a whole or not at all. [`transaction::afresh`] is for a kernel of which nothing is known.
//!
//! What a packet meets (table `ip keelson`, or `ip6 keelson`, and nothing outside it):
//! ```text
//! prerouting, output ─► services ─► source ranges ─► ports, node-ports ─┬─ pick/… ─► dnat by the map of endpoints
//!                                       strangers, if kept local ─► local-… ┴─ stay ───► dnat by the client's tag
//! input, forward, output: whatever still has a clusterIP as its destination is refused
//! postrouting: what carries the mark 0x4000 is masqueraded
//! ```
//!
//! These rules are fixed. Whatever a Service asks for is an [`element`] of a set or map, so that a change costs the same however
//! many Services there are.
//!
//! Beside it stand the names of Services ([`dns`]), who may speak with whom ([`policy`]), and the way of HTTP requests
//! ([`ingress`]).
//!
//! A ruleset is for one family of addresses; scripts of both are one transaction if nft gets them together.
//!
//! Not done: node ports on loopback.
//!
//! Source: KEP-3866 (nftables proxy), `pkg/proxy/nftables/proxier.go` and `pkg/proxy/topology.go`.

pub mod affinity;
pub mod dns;
pub mod element;
pub mod fronts;
pub mod ingress;
pub mod node;
pub mod observed;
pub mod pick;
pub mod policy;
pub mod routes;
pub mod ruleset;
pub mod table;
pub mod transaction;

pub use ruleset::build;
