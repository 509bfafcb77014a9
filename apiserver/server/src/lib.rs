//! The apiserver's shell: HTTPS, credentials, the store, watches.
//!
//! Decisions about objects are made in `apiserver-core`; here they meet the
//! network. Objects live in any etcd v3 store.
//!
//! Absences: no handler decides what an object may be; no request is answered
//! without credentials but for health and version, or where the settings say so, nor without its user being allowed it.

mod access;
mod admission;
mod aggregation;
mod app;
mod audit;
mod authn;
mod binding;
mod body;
mod bootstrap;
mod cached;
mod certificates;
mod claims;
mod client;
mod compact;
mod components;
pub mod config;
mod connections;
mod conversion;
mod create;
mod definitions;
mod delete;
mod docs;
mod entitled;
mod eviction;
mod follow;
mod front_proxy;
mod heartbeats;
mod held;
mod http;
mod hub;
mod indexed;
mod issuer;
mod judges;
mod kms;
mod kubelet;
mod large;
mod legacy_tokens;
mod list;
mod managed;
mod members;
mod metrics;
mod migration;
mod oidc;
mod outgoing;
mod providers;
mod proxy;
mod quotas;
mod read;
mod recent;
mod reload;
mod remote;
mod review;
mod roles;
mod router;
mod scale;
mod scheduler;
mod seats;
mod shared;
mod storage;
mod stretches;
mod tokens;
mod top;
mod vault;
mod watch;
mod webhooks;
mod websocket;
mod write;
mod written;

pub use client::{Apiserver, StartError, start};
pub use config::{
    AccountTokens, AuditLog, AuditWebhook, Auditing, Authentication, Authorization, Authorizer, AuthorizingWebhook,
    Cidr, Config, ConfigError, FrontProxy, KubeletClient, MemberCalls, MemberTxn, NamedCertificate, OidcProvider,
    Plugin, Prefix, Providers, RuntimeConfig, StoreConfig, StoreTls, TlsTerms, Webhook,
};
pub use migration::{Migrated, Migration, MigrationError, migrate};
pub use scheduler::{Asked, QUESTIONS_PATH};
pub use transport::tls::TlsError;
