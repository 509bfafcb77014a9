//! Whoever outside has a say in a write: webhooks that may change it, then policies and webhooks that may refuse it.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/{mutating,validating}/dispatcher.go`.

use std::sync::Arc;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::admission::act::Act;
use apiserver_core::admission::authorizer::Authorizer;
use apiserver_core::admission::webhook::{self, Allowed, Refusal};
use apiserver_core::admission::{mutation, policy};
use apiserver_core::meta;
use apiserver_core::user::User;
use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::Value;

use crate::app::{App, fresh_uid};
use crate::router::Target;
use crate::{access, definitions, webhooks};

const GROUP: &str = "admissionregistration.k8s.io";

/// The resources of policies and of their bindings.
type Policies = (&'static str, &'static str);
const MUTATING: Policies = ("mutatingadmissionpolicies", "mutatingadmissionpolicybindings");
const VALIDATING: Policies = ("validatingadmissionpolicies", "validatingadmissionpolicybindings");

/// One write, and who is to judge it.
pub(crate) struct Judges<'a> {
    app: &'a App,
    user: &'a User,
    target: &'a Target,
    operation: &'static str,
    dry_run: bool,
    namespace: Value,
    authorizer: Authorizer,
    warnings: Mutex<Vec<String>>,
}

/// Has what is sent to a subresource judged, though it isn't stored; returns what the judges made of it.
pub(crate) async fn judge_sent(
    app: &Arc<App>,
    user: &User,
    target: &Target,
    operation: &'static str,
    dry_run: bool,
    sent: Value,
) -> Result<Value, Status> {
    let Some(judges) = Judges::of(app, user, target, operation, dry_run) else { return Ok(sent) };
    // Boxed: it is large and seldom needed, and a request may have hundreds of bindings.
    Box::pin(async move {
        let sent = judges.mutate(&Value::Null, sent).await?;
        judges.validate(&Value::Null, &sent).await.map(|()| sent)
    })
    .await
}

impl<'a> Judges<'a> {
    /// `None` if nobody has a say: then the write costs nothing more.
    pub(crate) fn of(
        app: &'a Arc<App>,
        user: &'a User,
        target: &'a Target,
        operation: &'static str,
        dry_run: bool,
    ) -> Option<Self> {
        // What judges can't be judged: nobody could mend it.
        if target.resource.group == GROUP {
            return None;
        }
        let known = app.known.read();
        if !known.has_judges() {
            return None;
        }
        let namespace = known.get("namespaces", "", &target.namespace).cloned().unwrap_or_default();
        let asked = app.clone();
        let authorizer = Authorizer(Arc::new(move |user, wanted| access::judge(&asked, user, wanted)));
        Some(Self { app, user, target, operation, dry_run, namespace, authorizer, warnings: Mutex::default() })
    }

    /// What the client is to be warned of.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    fn act<'b>(&'b self, old: &'b Value, new: &'b Value) -> Act<'b> {
        let object = if new.is_null() { old } else { new };
        Act {
            operation: self.operation,
            resource: self.target.resource,
            subresource: self.target.sub.and_then(|sub| sub.subresource).unwrap_or(""),
            namespace: &self.target.namespace,
            name: if self.target.name().is_empty() { meta::name(object) } else { self.target.name() },
            user: self.user,
            old,
            new,
            dry_run: self.dry_run,
            namespace_object: &self.namespace,
            authorizer: &self.authorizer,
        }
    }

    /// The webhooks of all configurations of a resource, in the order of their names.
    fn hooks(&self, resource: &'static str) -> Vec<Value> {
        let known = self.app.known.read();
        let configurations = known.all(resource, "");
        configurations.flat_map(|configuration| meta::items(configuration, "/webhooks")).cloned().collect()
    }

    async fn ask(&self, hook: &Value, act: &Act<'_>, shown: &'static Resource) -> Result<Allowed, Status> {
        let (name, id) = (meta::text(hook, "/name"), fresh_uid());
        let answer = webhooks::ask(self.app, hook, &webhook::review(act, shown, &id)).await;
        let answer = answer.map_err(Refusal::Broken);
        match answer.and_then(|answer| webhook::answered(name, act, shown, &id, &answer)) {
            Ok(allowed) => {
                self.warnings.lock().extend(allowed.warnings.iter().cloned());
                Ok(allowed)
            }
            Err(Refusal::Denied(status)) => Err(status),
            Err(Refusal::Broken(why)) if webhook::fails_open(hook) => {
                tracing::debug!(name, why, "a webhook was passed over");
                Ok(Allowed::default())
            }
            Err(Refusal::Broken(why)) => Err(webhook::unanswered(name, &why)),
        }
    }

    /// Lets policies, then webhooks change the object, one after another; each sees what the last one made. Those that want to
    /// be asked again if another changed something later are, once.
    pub(crate) async fn mutate(&self, old: &Value, mut new: Value) -> Result<Value, Status> {
        for (policy, binding) in self.pairs(MUTATING, &self.act(old, &new)) {
            // What an earlier one made may make it another's business.
            if !policy::concerns(&policy, &binding, &self.act(old, &new)) {
                continue;
            }
            for params in self.params(&policy, &binding).await? {
                new = mutation::change(&policy, &binding, &self.act(old, &new), &params, self.target.schema())?;
            }
        }
        let hooks = self.hooks("mutatingwebhookconfigurations");
        let mut again: Vec<(&Value, Value)> = Vec::new();
        for hook in &hooks {
            self.mutate_by(hook, old, &mut new).await?;
            if meta::text(hook, "/reinvocationPolicy") == "IfNeeded" {
                again.push((hook, new.clone()));
            }
        }
        for (hook, seen) in again {
            if seen != new {
                self.mutate_by(hook, old, &mut new).await?;
            }
        }
        Ok(new)
    }

    async fn mutate_by(&self, hook: &Value, old: &Value, new: &mut Value) -> Result<(), Status> {
        let changed = {
            let act = self.act(old, new);
            match webhook::concerns(hook, &act)? {
                Some(shown) => self.ask(hook, &act, shown).await?.object,
                None => None,
            }
        };
        if let Some(changed) = changed {
            *new = changed;
        }
        Ok(())
    }

    /// Asks those that may refuse the write, all at once; the first refusal counts.
    pub(crate) async fn validate(&self, old: &Value, new: &Value) -> Result<(), Status> {
        let act = self.act(old, new);
        self.policies(&act).await?;
        let hooks = self.hooks("validatingwebhookconfigurations");
        let asked = hooks.iter().map(async |hook| match webhook::concerns(hook, &act)? {
            Some(shown) => self.ask(hook, &act, shown).await.map(drop),
            None => Ok(()),
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Policies that concern a write, each with a binding that makes it count.
    fn pairs(&self, (policies, bindings): Policies, act: &Act<'_>) -> Vec<(Value, Value)> {
        let known = self.app.known.read();
        let pairs = known.all(bindings, "").filter_map(|binding| {
            let policy = known.get(policies, "", meta::text(binding, "/spec/policyName"))?;
            policy::concerns(policy, binding, act).then(|| (policy.clone(), binding.clone()))
        });
        pairs.collect()
    }

    async fn policies(&self, act: &Act<'_>) -> Result<(), Status> {
        let concerned = self.pairs(VALIDATING, act);
        for (policy, binding) in &concerned {
            for params in self.params(policy, binding).await? {
                let judged = policy::judge(policy, binding, act, &params);
                self.warnings.lock().extend(judged.warnings);
                if let Some(status) = judged.denied {
                    return Err(status);
                }
            }
        }
        Ok(())
    }

    /// The objects that a binding gives its policy as parameters; null if it takes none.
    async fn params(&self, policy: &Value, binding: &Value) -> Result<Vec<Value>, Status> {
        let (Some(kind), Some(reference)) = (policy["spec"].get("paramKind"), binding["spec"].get("paramRef")) else {
            return Ok(vec![Value::Null]);
        };
        let namespace = match meta::text(reference, "/namespace") {
            "" => self.target.namespace.as_str(),
            namespace => namespace,
        };
        let found = definitions::objects(self.app, kind, namespace, reference).await?;
        if found.is_empty() && meta::text(reference, "/parameterNotFoundAction") != "Allow" {
            let why = format!(
                "policy '{}' with binding '{}' denied request: no params found for policy binding with `Deny` parameterNotFoundAction",
                meta::name(policy),
                meta::name(binding)
            );
            let resource = self.target.resource;
            return Err(Status::forbidden(resource.group, resource.name, self.target.name(), &why));
        }
        Ok(found)
    }
}
