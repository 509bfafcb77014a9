//! The apiserver's decisions: what a request means, what an object becomes.
//!
//! Pure: no clock, no socket, no store. The shell reads what is stored, calls a
//! function here, and commits what it says.
//!
//! In reading order: a request's [`request`] path, [`options`] and [`negotiate`]d
//! form; an object's [`lifecycle`] with what is special about [`kinds`]; what keeps two of them
//! from one place ([`fence`]); how it is [`stored`], and read for little of it ([`sparse`]); how it is shown ([`render`], [`table`]); the documents that
//! describe it all ([`discovery`], [`openapi`]).

pub mod admission;
pub mod aggregation;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod bootstrap_token;
pub mod cache;
pub mod custom;
pub mod deprecation;
pub mod discovery;
pub mod encryption;
pub mod eviction;
pub mod fairness;
pub mod fence;
pub mod fieldset;
pub mod history;
pub mod kinds;
pub mod legacy_token;
pub mod lifecycle;
pub mod links;
pub mod meta;
pub mod migration;
pub mod negotiate;
pub mod openapi;
pub mod options;
pub mod ownership;
pub mod packing;
pub mod page;
pub mod pod_index;
pub mod prefix;
pub mod render;
pub mod request;
pub mod review;
pub mod runtime_config;
pub mod scale;
pub mod sparse;
pub mod storage_form;
pub mod stored;
mod strict;
pub mod table;
pub mod token;
pub mod usage;
pub mod user;
pub mod zpages;
