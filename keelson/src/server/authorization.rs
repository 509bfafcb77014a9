//! Who may do what: kube-apiserver's flags for it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apiserver_server::{Authorization, Authorizer, AuthorizingWebhook};
use clap::{Args, ValueEnum};

use crate::store_args::duration;

/// The flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthorizationArgs {
    /// Who is asked whether a request may be answered, in this order; the first who allows it, or is against it, decides
    #[arg(long, value_name = "MODES", default_value = "Node,RBAC", value_delimiter = ',')]
    authorization_mode: Vec<Mode>,
    /// Where the webhook is, as a kubeconfig. Unless the modes say otherwise he is asked last
    #[arg(long, value_name = "FILE")]
    authorization_webhook_config_file: Option<PathBuf>,
    /// Version of the SubjectAccessReviews that he is asked by
    #[arg(long, value_name = "VERSION", default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    authorization_webhook_version: String,
    /// How long his yes is remembered
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    authorization_webhook_cache_authorized_ttl: Duration,
    /// How long any other answer of his
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    authorization_webhook_cache_unauthorized_ttl: Duration,
    /// The same with any number of webhooks, each with its conditions: an `AuthorizationConfiguration`, whose webhooks may change
    /// while the server runs; instead of the other --authorization-…
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "authorization_mode", "authorization_webhook_config_file", "authorization_webhook_version",
        "authorization_webhook_cache_authorized_ttl", "authorization_webhook_cache_unauthorized_ttl",
    ])]
    authorization_config: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "verbatim")]
enum Mode {
    Node,
    #[value(name = "RBAC")]
    Roles,
    Webhook,
    AlwaysAllow,
    AlwaysDeny,
}

impl AuthorizationArgs {
    /// What they say together.
    pub(super) fn settings(&self) -> Result<Authorization> {
        if let Some(file) = &self.authorization_config {
            return Ok(Authorization::File(file.clone()));
        }
        let mut modes = self.authorization_mode.clone();
        if self.authorization_webhook_config_file.is_some() && !modes.contains(&Mode::Webhook) {
            modes.push(Mode::Webhook);
        }
        let is_unasked = modes.iter().skip_while(|mode| **mode != Mode::AlwaysAllow).any(|mode| *mode == Mode::Webhook);
        ensure!(
            !is_unasked,
            "behind AlwaysAllow nobody would ask the webhook: say --authorization-mode=Node,RBAC,Webhook"
        );
        modes.into_iter().map(|mode| self.authorizer(mode)).collect::<Result<_>>().map(Authorization::Chain)
    }

    fn authorizer(&self, mode: Mode) -> Result<Authorizer> {
        let needs = "--authorization-mode has Webhook, which needs --authorization-webhook-config-file";
        Ok(match mode {
            Mode::Node => Authorizer::Node,
            Mode::Roles => Authorizer::Roles,
            Mode::AlwaysAllow => Authorizer::AlwaysAllow,
            Mode::AlwaysDeny => Authorizer::AlwaysDeny,
            Mode::Webhook => Authorizer::Webhook(AuthorizingWebhook {
                kubeconfig: self.authorization_webhook_config_file.clone().context(needs)?,
                version: self.authorization_webhook_version.clone(),
                timeout: AuthorizingWebhook::TIMEOUT_MAX,
                remembered: [
                    self.authorization_webhook_cache_authorized_ttl,
                    self.authorization_webhook_cache_unauthorized_ttl,
                ],
                fails_closed: false,
                conditions: Vec::new(),
            }),
        })
    }
}
