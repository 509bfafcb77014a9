//! The authorizers in their order, as flags or a file name them.

use std::mem::discriminant;
use std::path::Path;
use std::sync::Arc;

use apiserver_core::authorization::configuration::{self, Authorizer, Webhook};
use apiserver_core::authorization::{Attributes, Denial};
use apiserver_core::meta;
use apiserver_core::user::User;
use serde_json::{Value, json};

use crate::app::App;
use crate::config::{Authorization, ConfigError, read_yaml};
use crate::reload;
use crate::remote::{Question, Remote};

const SETTING: &str = "authorization";

/// All who are asked.
pub(crate) struct Chain {
    /// The file that named them; null if flags did.
    said: Value,
    pub(super) links: Vec<Link>,
}

/// An [`Authorizer`] who can be asked.
pub(super) enum Link {
    Node,
    Roles,
    AlwaysAllow,
    AlwaysDeny,
    Outside(Box<Outside>),
}

pub(super) struct Outside {
    settings: Webhook,
    remote: Remote,
}

impl Chain {
    pub(crate) async fn read(settings: &Authorization) -> Result<Self, ConfigError> {
        match settings {
            Authorization::Chain(authorizers) => Self::of(Value::Null, authorizers.clone()).await,
            Authorization::File(file) => Self::of_file(file, read_yaml(SETTING, file)?).await,
        }
    }

    async fn of_file(file: &Path, said: Value) -> Result<Self, ConfigError> {
        let authorizers = configuration::read(&said).map_err(|why| ConfigError::of_file(SETTING, file, why))?;
        Self::of(said, authorizers).await
    }

    async fn of(said: Value, authorizers: Vec<Authorizer>) -> Result<Self, ConfigError> {
        let mut links = Vec::new();
        for authorizer in authorizers {
            links.push(match authorizer {
                Authorizer::Node => Link::Node,
                Authorizer::Roles => Link::Roles,
                Authorizer::AlwaysAllow => Link::AlwaysAllow,
                Authorizer::AlwaysDeny => Link::AlwaysDeny,
                Authorizer::Webhook(settings) => Link::Outside(Box::new(Outside::new(settings).await?)),
            });
        }
        Ok(Self { said, links })
    }

    /// Whether it has one of that sort.
    pub(super) fn has(&self, sort: &Link) -> bool {
        self.links.iter().any(|link| discriminant(link) == discriminant(sort))
    }

    /// The one that its file names now, if that has changed. As in Kubernetes only webhooks may come and go: a file that is half
    /// written mustn't take roles away.
    async fn successor(&self, file: &Path, said: Value) -> Result<Option<Self>, ConfigError> {
        if said == self.said {
            return Ok(None);
        }
        let next = Self::of_file(file, said).await?;
        let within = [Link::Node, Link::Roles, Link::AlwaysAllow, Link::AlwaysDeny];
        if within.iter().any(|sort| next.has(sort) != self.has(sort)) {
            return Err(ConfigError::of_file(SETTING, file, "only webhooks may come and go without a restart"));
        }
        Ok(Some(next))
    }
}

/// Follows the file until shutdown.
pub(crate) async fn look_after(app: Arc<App>) {
    let (access, Authorization::File(file)) = (&app.access, &app.config.authorization) else { return };
    let take = |said| async move {
        let next = access.chain().successor(file, said).await?;
        Ok(next.map(|next| *access.chain.write() = Arc::new(next)).is_some())
    };
    reload::follow(&app.shutdown, SETTING, file, take).await;
}

impl Outside {
    async fn new(settings: Webhook) -> Result<Self, ConfigError> {
        let question = Question {
            api_version: format!("authorization.k8s.io/{}", settings.version),
            kind: "SubjectAccessReview",
            verdict: "allowed",
            lasts: settings.remembered,
            timeout: settings.timeout,
        };
        Ok(Self { remote: Remote::new("authorization webhook", &settings.kubeconfig, question).await?, settings })
    }

    /// Why a user may do this, or why not. Source: apiserver `plugin/pkg/authorizer/webhook`.
    pub(super) async fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, Denial> {
        let status = self.ask(user, wanted).await.map_err(|why| {
            tracing::warn!(why, "asking what a user may do");
            Denial::unanswered(format!("webhook: {why}"), self.settings.fails_closed)
        })?;
        let reason = meta::text(&status, "/reason").to_owned();
        match (status["allowed"] == true, status["denied"] == true) {
            (true, false) => Ok(reason),
            (false, is_final) => Err(Denial { is_final, ..Denial::because(reason) }),
            (true, true) => {
                let fault = "webhook subject access review returned both allow and deny response";
                Err(Denial { reason, ..Denial::unanswered(fault, true) })
            }
        }
    }

    /// The status of his answer; null if it doesn't concern him.
    async fn ask(&self, user: &User, wanted: &Attributes<'_>) -> Result<Value, String> {
        let mut spec = wanted.to_review();
        let User { name, groups, uid, extra, .. } = user;
        for (field, value, is_empty) in [
            ("user", json!(name), name.is_empty()),
            ("groups", json!(groups), groups.is_empty()),
            ("uid", json!(uid), uid.is_empty()),
            ("extra", json!(extra), extra.is_empty()),
        ] {
            if !is_empty {
                spec[field] = value;
            }
        }
        if !self.settings.concerns(&spec)? {
            return Ok(Value::Null);
        }
        // The first version of the API called them so.
        if self.settings.version == "v1beta1"
            && let Some(groups) = meta::take(&mut spec, "/groups")
        {
            spec["group"] = groups;
        }
        self.remote.ask(spec).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn those_within_the_server_may_change_places_and_neither_come_nor_go() {
        let said = |sorts: &[&str]| {
            let all: Value = sorts.iter().map(|sort| json!({"type": sort, "name": sort.to_lowercase()})).collect();
            json!({"kind": "AuthorizationConfiguration", "authorizers": all})
        };
        let file = Path::new("file");
        let first = Chain::of_file(file, said(&["Node", "RBAC"])).await.expect("a chain");
        for (sorts, is_news) in [
            (&["Node", "RBAC"][..], Some(false)),
            (&["RBAC", "Node"], Some(true)),
            (&["Node"], None),
            (&["Node", "RBAC", "AlwaysAllow"], None),
        ] {
            assert_eq!(first.successor(file, said(sorts)).await.ok().map(|next| next.is_some()), is_news, "{sorts:?}");
        }
    }
}
