//! Those who may change a write: policies, then webhooks, one after another, and a second round for who wants one.

use std::borrow::Cow;

use api::decode::{self, Validation};
use api::resources::Resource;
use api::status::Status;
use apiserver_core::admission::act::Act;
use apiserver_core::admission::mutation::{self, Kind};
use apiserver_core::admission::policy;
use apiserver_core::admission::webhook::{self, Place};
use apiserver_core::scale;
use futures::future::BoxFuture;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{Bound, Hook, Judges};
use crate::body;

/// Who had his turn and wants another: a policy in any case, a webhook if the object isn't as it left it.
pub(crate) struct Again<'a> {
    policies: Vec<&'a Bound>,
    hooks: Vec<(&'a Hook, [u8; 32])>,
}

fn digest(object: &Value) -> [u8; 32] {
    Sha256::digest(object.to_string()).into()
}

fn is_reinvoked(settings: &Value) -> bool {
    settings["reinvocationPolicy"] == "IfNeeded"
}

impl Judges<'_> {
    /// The first round; each sees what the last one made. Boxed: it is large and seldom needed.
    pub(crate) fn mutate<'own: 'b, 'b>(
        &'own self,
        old: &'b Value,
        new: &'b mut Value,
    ) -> BoxFuture<'b, Result<Again<'own>, Status>> {
        Box::pin(async move {
            self.prepare(old, new).await?;
            let mut policies = self.change_by_all(self.panels.mutating.policies.iter().collect(), old, new).await?;
            policies.retain(|bound| is_reinvoked(&bound.policy["spec"]));
            let mut hooks = Vec::new();
            for hook in &self.panels.mutating.hooks {
                if self.patch_by(hook, 0, old, new).await? && is_reinvoked(hook.settings()) {
                    hooks.push((hook, digest(new)));
                }
            }
            Ok(Again { policies, hooks })
        })
    }

    /// The second and last.
    pub(crate) fn mutate_again<'b>(
        &'b self,
        again: Again<'b>,
        old: &'b Value,
        new: &'b mut Value,
    ) -> BoxFuture<'b, Result<(), Status>> {
        Box::pin(async move {
            self.change_by_all(again.policies, old, new).await?;
            for (hook, left) in again.hooks {
                if left != digest(new) {
                    self.patch_by(hook, 1, old, new).await?;
                }
            }
            Ok(())
        })
    }

    /// Returns those that had their turn. Whom a write concerns is decided before any has changed it.
    async fn change_by_all<'b>(
        &self,
        all: Vec<&'b Bound>,
        old: &Value,
        new: &mut Value,
    ) -> Result<Vec<&'b Bound>, Status> {
        let (mut meant, mut done) = (Vec::new(), Vec::new());
        for bound in all {
            let shown = self.meant(old, new, |act| policy::concerns(&bound.policy, &bound.binding, act));
            meant.extend(shown.map(|shown| (bound, shown)));
        }
        for (bound, shown) in meant {
            if let Some(changed) = self.change_by(bound, shown, old, new).await? {
                self.take_back(shown, changed, new).await?;
                done.push(bound);
            }
        }
        Ok(done)
    }

    /// What a policy makes of the object, with each of its parameters; `None` if its conditions hold with none.
    async fn change_by(
        &self,
        Bound { policy, binding }: &Bound,
        shown: &'static Resource,
        old: &Value,
        new: &Value,
    ) -> Result<Option<Value>, Status> {
        if new.is_null() {
            return Ok(None);
        }
        let ([old, new], sent_as) = (self.show(shown, old, new).await?, self.sent_as(shown));
        let custom = self.target.custom.as_ref().filter(|_| sent_as.ty.is_none()).and_then(|own| own.equivalent(shown));
        let kind = custom.as_ref().map_or(Kind::Own(sent_as), Kind::Custom);
        let (act, mut changed) = (Act { shown, ..self.act(&old, &new) }, None);
        for params in self.params(policy, binding, &act).await? {
            let (params, act) = (params.object()?, Act { new: changed.as_ref().unwrap_or(&*new), ..act });
            let made = self.questions.settle(|| mutation::change(policy, binding, &act, &params, kind)).await?;
            changed = made.or(changed);
        }
        Ok(changed)
    }

    /// Whether the webhook was asked.
    async fn patch_by(&self, hook: &Hook, round: usize, old: &Value, new: &mut Value) -> Result<bool, Status> {
        let settings = hook.settings();
        let Some(shown) = self.meant(old, new, |act| webhook::concerns(settings, act)) else { return Ok(false) };
        let [was, is] = self.show(shown, old, new).await?;
        let act = Act { shown, ..self.act(&was, &is) };
        if !self.questions.settle(|| webhook::is_asked(settings, &act)).await? {
            return Ok(false);
        }
        let place = Place { configuration: hook.configuration(), is_mutating: true, round, index: hook.index };
        if let Some(changed) = self.waiting_for(self.ask(settings, place, &act)).await?.filter(|_| !is.is_null()) {
            self.take_back(shown, changed, new).await?;
        }
        Ok(true)
    }

    /// Whose kind it is that judges see: some subresources take one of their own.
    fn sent_as(&self, shown: &'static Resource) -> &'static Resource {
        self.target.sub.filter(|sub| sub.kind != shown.kind).unwrap_or(shown)
    }

    /// Reads what a judge made as a body would be read.
    async fn take_back(&self, shown: &'static Resource, mut changed: Value, new: &mut Value) -> Result<(), Status> {
        let (target, sent_as) = (self.target, self.sent_as(shown));
        mutation::check_size(&changed)?;
        decode::object(&mut changed, sent_as.ty, Validation::Ignore).map_err(Status::internal)?;
        let mut changed = self.convert(Cow::Owned(changed), shown, target.resource).await?.into_owned();
        if target.subresource() == "scale" {
            changed = scale::with_scale(target.resource, new, &changed)?;
        } else if sent_as.kind == shown.kind {
            body::prune(target, &mut changed, Validation::Ignore).map_err(Status::internal)?;
            target.default(&mut changed);
        }
        *new = changed;
        Ok(())
    }
}
