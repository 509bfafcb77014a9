//! Who is to judge a kind of write.
//!
//! Problem. A policy engine makes hundreds of policies, and to read all their rules takes longer than the write that none names.
//! Idea.    That depends on the operation and the resource alone, so it is remembered until a policy or a webhook changes.

use std::collections::HashMap;
use std::sync::Arc;

use apiserver_core::admission::{Plugin, act};
use apiserver_core::{meta, storage_form};
use parking_lot::RwLock;
use serde_json::Value;

use super::{GROUP, MUTATING, Policies, VALIDATING};
use crate::admission::Known;
use crate::app::App;
use crate::review;
use crate::router::Target;

/// Kinds of writes that are remembered. All go when they are more: definitions come and go.
const KINDS_MAX: usize = 1024;

/// A policy, with a binding that makes it count.
#[derive(Debug)]
pub(super) struct Bound {
    pub(super) policy: Arc<Value>,
    pub(super) binding: Arc<Value>,
}

/// A webhook.
#[derive(Debug)]
pub(super) struct Hook {
    configuration: Arc<Value>,
    /// Its place in that.
    at: usize,
    /// Its place among all of its sort.
    pub(super) index: usize,
}

impl Hook {
    pub(super) fn settings(&self) -> &Value {
        &self.configuration["webhooks"][self.at]
    }

    /// The name of its configuration.
    pub(super) fn configuration(&self) -> &str {
        meta::name(&self.configuration)
    }
}

/// Those of one sort whose rules name a write.
#[derive(Debug)]
pub(super) struct Panel {
    pub(super) policies: Vec<Bound>,
    pub(super) hooks: Vec<Hook>,
}

impl Panel {
    /// `is_named` is given the rules of a policy or a webhook.
    fn of(
        known: &Known,
        (policies, bindings): Policies,
        hooks: &'static str,
        is_named: impl Fn(&[Value]) -> bool,
    ) -> Self {
        let bound = known.all_shared(bindings, "").filter_map(|binding| {
            let policy = known.get_shared(policies, "", meta::text(binding, "/spec/policyName"))?;
            let bound = || Bound { policy: policy.clone(), binding: binding.clone() };
            is_named(meta::items(policy, "/spec/matchConstraints/resourceRules")).then(bound)
        });
        let hooks =
            known.all_shared(hooks, "").flat_map(|of| (0..meta::items(of, "/webhooks").len()).map(move |at| (of, at)));
        let hooks = hooks.enumerate().map(|(index, (of, at))| Hook { configuration: of.clone(), at, index });
        let hooks = hooks.filter(|hook| is_named(meta::items(hook.settings(), "/rules")));
        Self { policies: bound.collect(), hooks: hooks.collect() }
    }

    fn is_empty(&self) -> bool {
        self.policies.is_empty() && self.hooks.is_empty()
    }
}

/// Both sorts.
#[derive(Debug)]
pub(super) struct Panels {
    pub(super) mutating: Panel,
    pub(super) validating: Panel,
}

impl Panels {
    /// `None` if nobody's rules name such a write.
    pub(super) fn of(app: &App, target: &Target, operation: &'static str) -> Option<Arc<Self>> {
        // Locked throughout, so that nothing is remembered of judges that have changed meanwhile.
        let known = app.known.read();
        if !known.has_judges() {
            return None;
        }
        let kind = [operation, target.resource.group, target.resource.name, target.subresource()];
        if let Some(found) = known.panels.0.read().get(&kind) {
            return found.clone();
        }
        let (found, mut all) = (Self::find(app, &known, target, operation).map(Arc::new), known.panels.0.write());
        if all.len() >= KINDS_MAX {
            all.clear();
        }
        all.insert(kind, found.clone());
        found
    }

    fn find(app: &App, known: &Known, target: &Target, operation: &str) -> Option<Self> {
        // Nobody could mend a judge who refuses that. So policies are judged by nobody, and webhooks by policies alone.
        let is_judge = target.resource.group == GROUP;
        if is_judge && !target.resource.name.ends_with("webhookconfigurations") {
            return None;
        }
        // Events are in two groups.
        let mut all = vec![target.resource];
        all.extend(target.custom.is_none().then(|| storage_form::versions(target.resource)).into_iter().flatten());
        let is_named = |rules: &[Value]| act::may_mean(rules, operation, &all, target.subresource());
        let mut mutating = Panel::of(known, MUTATING, "mutatingwebhookconfigurations", is_named);
        let mut validating = Panel::of(known, VALIDATING, "validatingwebhookconfigurations", is_named);
        // Source: `pkg/kubeapiserver/admission/exclusion`.
        let is_review = review::is_review(target.resource);
        mutating.policies.retain(|_| !is_review && app.admits(Plugin::MutatingAdmissionPolicy));
        validating.policies.retain(|_| !is_review && app.admits(Plugin::ValidatingAdmissionPolicy));
        mutating.hooks.retain(|_| !is_judge && app.admits(Plugin::MutatingAdmissionWebhook));
        validating.hooks.retain(|_| !is_judge && app.admits(Plugin::ValidatingAdmissionWebhook));
        (!mutating.is_empty() || !validating.is_empty()).then_some(Self { mutating, validating })
    }
}

/// The panels that were found, by operation, group, resource and subresource.
#[derive(Debug, Default)]
pub(crate) struct Remembered(RwLock<HashMap<[&'static str; 4], Option<Arc<Panels>>>>);
