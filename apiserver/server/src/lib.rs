//! The apiserver's shell: HTTPS, credentials, the store, watches.
//!
//! Decisions about objects are made in `apiserver-core`; here they meet the
//! network. Objects live in any etcd v3 store.
//!
//! Absences: no handler decides what an object may be; no request is answered
//! without credentials but for health and version, nor without its user being allowed it.

mod access;
mod admission;
mod aggregation;
mod app;
mod audit;
mod authn;
mod binding;
mod bootstrap;
mod claims;
mod client;
mod compact;
mod components;
pub mod config;
mod conversion;
mod create;
mod definitions;
mod delete;
mod docs;
mod eviction;
mod follow;
mod front_proxy;
mod held;
mod http;
mod hub;
mod issuer;
mod judges;
mod kms;
mod kubelet;
mod managed;
mod members;
mod metrics;
mod oidc;
mod outgoing;
mod pages;
mod proxy;
mod quotas;
mod read;
mod recent;
mod remote;
mod review;
mod roles;
mod router;
mod scale;
mod scheduler;
mod seats;
mod shared;
mod storage;
mod subresource;
mod tls;
mod tokens;
mod top;
mod vault;
mod watch;
mod webhooks;
mod write;
mod written;

pub use client::{Apiserver, StartError, start};
pub use config::{
    AccountTokens, AuditLog, Authentication, Authorization, Cidr, Claims, Config, ConfigError, FrontProxy,
    KubeletClient, MemberCalls, MemberTxn, OidcProvider, Plugin, StoreConfig, StoreTls, Webhook,
};
pub use scheduler::{Asked, QUESTIONS_PATH};
pub use tls::TlsError;
