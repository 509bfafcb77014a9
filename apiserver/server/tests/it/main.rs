//! The apiserver as its users meet it: real kubectl, a real etcd behind it.

mod access;
mod aggregated;
mod binding;
mod checklist;
mod cluster;
mod conversion;
mod crowds;
mod custom;
mod elsewhere;
mod eviction;
mod gated;
mod identity;
mod judges;
mod kms;
mod kubectl;
mod outside;
mod programs;
mod quotas;
mod relay;
mod running;
mod scheduling;
mod settings;
mod unanswered;
mod upstream;
mod websocket;
mod wire;
