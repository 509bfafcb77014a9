//! Whoever outside has a say in a write: policies and webhooks that may change it, then those that may refuse it.
//!
//! Each sees the object in the version that his rules name, and a Scale if that is what is written.
//! Source: apiserver `pkg/admission/plugin/webhook/{mutating,validating}/dispatcher.go`.

mod questions;

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use api::decode::{self, Validation};
use api::resources::Resource;
use api::status::Status;
use apiserver_core::admission::act::{self, Act};
use apiserver_core::admission::authorizer::Authorizer;
use apiserver_core::admission::webhook::{self, Refusal};
use apiserver_core::admission::{Remarks, mutation, params, policy};
use apiserver_core::ownership::schema::Schema;
use apiserver_core::{meta, scale, storage_form};
use futures::future::{BoxFuture, join_all};
use serde_json::Value;

use self::questions::Questions;
use crate::app::{App, fresh_uid};
use crate::http::Call;
use crate::router::Target;
use crate::webhooks::Sort;
use crate::{admission, body, conversion, definitions, webhooks};

pub(crate) const GROUP: &str = "admissionregistration.k8s.io";

/// The resources of policies and of their bindings.
type Policies = (&'static str, &'static str);
pub(crate) const MUTATING: Policies = ("mutatingadmissionpolicies", "mutatingadmissionpolicybindings");
pub(crate) const VALIDATING: Policies = ("validatingadmissionpolicies", "validatingadmissionpolicybindings");

enum Judge {
    /// With a binding that makes it count.
    Policy(Value, Value),
    Webhook(Value),
}

impl Judge {
    fn concerns(&self, act: &Act<'_>) -> Option<&'static Resource> {
        match self {
            Self::Policy(policy, binding) => policy::concerns(policy, binding, act),
            Self::Webhook(hook) => webhook::concerns(hook, act),
        }
    }

    fn is_reinvoked(&self) -> bool {
        let settings = match self {
            Self::Policy(policy, _) => &policy["spec"],
            Self::Webhook(hook) => hook,
        };
        settings["reinvocationPolicy"] == "IfNeeded"
    }
}

/// One write, and who is to judge it.
pub(crate) struct Judges<'a> {
    app: &'a App,
    call: &'a Call,
    target: &'a Target,
    operation: &'static str,
    options: Value,
    versions: Vec<&'static Resource>,
    /// Read when it is first needed.
    namespace: OnceLock<Value>,
    authorizer: Authorizer,
    questions: Arc<Questions>,
    mutating: Vec<Judge>,
    validating: Vec<Judge>,
}

impl<'a> Judges<'a> {
    /// `None` if nobody's rules name such a write.
    pub(crate) fn of(
        app: &'a Arc<App>,
        call: &'a Call,
        target: &'a Target,
        operation: &'static str,
    ) -> Option<Box<Self>> {
        // Nobody could mend a judge who refuses that. So policies are judged by nobody, and webhooks by policies alone.
        let is_judge = target.resource.group == GROUP;
        if is_judge && !target.resource.name.ends_with("webhookconfigurations") || !app.known.read().has_judges() {
            return None;
        }
        let versions = if target.custom.is_some() {
            app.definitions.read().versions(target.resource)
        } else {
            storage_form::versions(target.resource)
        };
        let known = app.known.read();
        let is_named = |of: &Value, rules: &str| {
            act::may_mean(meta::items(of, rules), operation, target.resource.name, target.subresource())
        };
        let [mutating, validating] =
            [(MUTATING, "mutatingwebhookconfigurations"), (VALIDATING, "validatingwebhookconfigurations")].map(
                |((policies, bindings), configurations)| {
                    let bound = known.all(bindings, "").filter_map(|binding| {
                        let policy = known.get(policies, "", meta::text(binding, "/spec/policyName"))?;
                        is_named(policy, "/spec/matchConstraints/resourceRules")
                            .then(|| Judge::Policy(policy.clone(), binding.clone()))
                    });
                    let hooks =
                        known.all(configurations, "").flat_map(|configuration| meta::items(configuration, "/webhooks"));
                    bound
                        .chain(hooks.filter(|hook| !is_judge && is_named(hook, "/rules")).cloned().map(Judge::Webhook))
                        .collect::<Vec<_>>()
                },
            );
        if mutating.is_empty() && validating.is_empty() {
            return None;
        }
        let questions = Arc::new(Questions::new(app.clone()));
        let asked = questions.clone();
        let authorizer = Authorizer(Arc::new(move |user, wanted| asked.judge(user, wanted)));
        Some(Box::new(Self {
            app,
            call,
            target,
            operation,
            options: body::options(call, operation),
            versions,
            namespace: OnceLock::new(),
            authorizer,
            questions,
            mutating,
            validating,
        }))
    }

    /// Selectors ask for a namespace's labels from its first moment, before the watch has told of it.
    async fn find_namespace(&self) -> Result<(), Status> {
        if self.namespace.get().is_none() {
            let found = admission::find(self.app, "", "namespaces", "", &self.target.namespace).await?;
            self.namespace.get_or_init(|| found.unwrap_or_default());
        }
        Ok(())
    }

    fn act<'b>(&'b self, old: &'b Value, new: &'b Value) -> Act<'b> {
        Act {
            operation: self.operation,
            resource: self.target.resource,
            versions: &self.versions,
            shown: self.target.resource,
            subresource: self.target.subresource(),
            namespace: &self.target.namespace,
            name: self.target.name.as_deref().unwrap_or(meta::name(new)),
            user: &self.call.user,
            old,
            new,
            options: &self.options,
            namespace_object: self.namespace.get().unwrap_or(&Value::Null),
            authorizer: &self.authorizer,
        }
    }

    /// The object of the request: of `scale` that is a Scale.
    fn subject<'b>(&self, object: &'b Value) -> Cow<'b, Value> {
        if self.target.subresource() == "scale" {
            Cow::Owned(scale::scale_of(self.target.resource, object))
        } else {
            Cow::Borrowed(object)
        }
    }

    /// Lets policies, then webhooks change the object, one after another; each sees what the last one made. Those that want to
    /// be asked again if another changed something later are, once. Boxed: it is large and seldom needed.
    pub(crate) fn mutate<'b>(&'b self, old: &'b Value, new: &'b mut Value) -> BoxFuture<'b, Result<(), Status>> {
        Box::pin(async move {
            self.find_namespace().await?;
            let mut again = Vec::new();
            for judge in &self.mutating {
                if self.mutate_by(judge, old, new).await? && judge.is_reinvoked() {
                    again.push((judge, new.clone()));
                }
            }
            for (judge, seen) in again {
                if seen != *new {
                    self.mutate_by(judge, old, new).await?;
                }
            }
            Ok(())
        })
    }

    /// Whether it concerned him.
    async fn mutate_by(&self, judge: &Judge, old: &Value, new: &mut Value) -> Result<bool, Status> {
        let (target, [was, is]) = (self.target, [old, new].map(|object| self.subject(object)));
        let Some(shown) = judge.concerns(&self.act(&was, &is)) else { return Ok(false) };
        let (was, is) =
            (self.convert(was, target.resource, shown).await?, self.convert(is, target.resource, shown).await?);
        let (act, mut changed) = (Act { shown, ..self.act(&was, &is) }, None);
        match judge {
            Judge::Webhook(hook) => changed = self.waiting_for(self.ask(hook, Sort::Mutating, &act)).await?,
            Judge::Policy(policy, binding) => {
                for params in self.params(policy, binding, &act).await? {
                    let schema = if target.custom.is_some() { target.schema() } else { Schema::of_type(shown.ty) };
                    let act = Act { new: changed.as_ref().unwrap_or(&is), ..act };
                    let change = || mutation::change(policy, binding, &act, &params, schema);
                    changed = Some(self.questions.settle(change).await?);
                }
            }
        }
        let Some(mut changed) = changed.filter(|_| !is.is_null()) else { return Ok(true) };
        // What comes back is read as a body would be.
        let sent_as = target.sub.filter(|sub| sub.kind != shown.kind).unwrap_or(shown);
        decode::object(&mut changed, sent_as.ty, Validation::Ignore).map_err(Status::internal)?;
        let mut changed = self.convert(Cow::Owned(changed), shown, target.resource).await?.into_owned();
        if target.subresource() == "scale" {
            changed = scale::with_scale(target.resource, new, &changed)?;
        } else if sent_as.kind == shown.kind {
            body::prune(target, &mut changed, Validation::Ignore).map_err(Status::internal)?;
            target.default(&mut changed);
        }
        *new = changed;
        Ok(true)
    }

    async fn convert<'b>(
        &self,
        object: Cow<'b, Value>,
        from: &Resource,
        to: &Resource,
    ) -> Result<Cow<'b, Value>, Status> {
        if std::ptr::eq(from, to) || object["kind"] != from.kind {
            return Ok(object);
        }
        conversion::convert(self.app, self.target, object.into_owned(), from, to).await.map(Cow::Owned)
    }

    /// Asks those that may refuse the write: policies, then all webhooks at once. The first refusal counts.
    pub(crate) fn validate<'b>(&'b self, old: &'b Value, new: &'b Value) -> BoxFuture<'b, Result<(), Status>> {
        Box::pin(async move {
            self.find_namespace().await?;
            let (old, mut new) = (self.subject(old), self.subject(new));
            if self.operation == "UPDATE" {
                meta::set(new.to_mut(), "resourceVersion", meta::resource_version(&old));
            }
            let (policies, hooks) =
                self.validating.split_at(self.validating.partition_point(|judge| matches!(judge, Judge::Policy(..))));
            for judge in policies {
                self.validate_by(judge, &old, &new).await?;
            }
            let asked = join_all(hooks.iter().map(|judge| self.validate_by(judge, &old, &new)));
            self.waiting_for(asked).await.into_iter().collect()
        })
    }

    async fn validate_by(&self, judge: &Judge, old: &Value, new: &Value) -> Result<(), Status> {
        let (own, Some(shown)) = (self.target.resource, judge.concerns(&self.act(old, new))) else { return Ok(()) };
        let (old, new) =
            (self.convert(Cow::Borrowed(old), own, shown).await?, self.convert(Cow::Borrowed(new), own, shown).await?);
        let act = Act { shown, ..self.act(&old, &new) };
        match judge {
            Judge::Webhook(hook) => self.ask(hook, Sort::Validating, &act).await.map(drop),
            Judge::Policy(policy, binding) => {
                let all = self.params(policy, binding, &act).await?;
                let judge = || {
                    let mut remarks = Remarks::default();
                    let verdict =
                        all.iter().try_for_each(|params| policy::judge(policy, binding, &act, params, &mut remarks));
                    (verdict, remarks)
                };
                let (verdict, Remarks { warnings, annotations, .. }) = self.questions.settle(judge).await;
                let mut remarks = self.call.remarks.lock();
                remarks.warnings.extend(warnings);
                for (key, value) in annotations {
                    remarks.annotations.entry(key).or_insert(value);
                }
                verdict
            }
        }
    }

    /// The time that webhooks take isn't this server's.
    async fn waiting_for<T>(&self, webhooks: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let answered = webhooks.await;
        self.call.remarks.lock().with_webhooks += begun.elapsed();
        answered
    }

    /// What a webhook makes of the object, if it changes it.
    async fn ask(&self, hook: &Value, sort: Sort, act: &Act<'_>) -> Result<Option<Value>, Status> {
        if !self.questions.settle(|| webhook::is_asked(hook, act)).await? {
            return Ok(None);
        }
        let (name, review) = (meta::text(hook, "/name"), webhook::review(hook, act, &fresh_uid()));
        // As metrics call it.
        let (kind, begun) = (if sort == Sort::Mutating { "admit" } else { "validating" }, Instant::now());
        let answer = webhooks::ask(self.app, sort, hook, &review).await.map_err(Refusal::Broken);
        let verdict =
            match answer.and_then(|answer| webhook::answered(name, &review, &answer, &mut self.call.remarks.lock())) {
                Ok(changed) => Ok(changed),
                Err(Refusal::Denied(status)) => Err(status),
                Err(Refusal::Broken(why)) if webhook::fails_open(hook) => {
                    tracing::debug!(name, why, "a webhook was passed over");
                    self.app.metrics.webhook_passed_over(name, kind);
                    Ok(None)
                }
                Err(Refusal::Broken(why)) => Err(webhook::unanswered(name, &why)),
            };
        self.app.metrics.webhook_called([name, kind, self.operation], verdict.is_err(), begun.elapsed());
        verdict
    }

    /// The objects that a binding gives its policy as parameters; null if it takes none.
    async fn params(&self, policy: &Value, binding: &Value, act: &Act<'_>) -> Result<Vec<Value>, Status> {
        let Some(kind) = policy["spec"].get("paramKind") else { return Ok(vec![Value::Null]) };
        let Some(of_kind) = definitions::of_kind(self.app, kind) else { return params::unknown_kind(policy, act) };
        let Some(reference) = binding["spec"].get("paramRef") else { return Ok(vec![Value::Null]) };
        let found = match params::namespace(of_kind.resource, reference, act) {
            Ok(namespace) => Ok(definitions::objects(self.app, kind, namespace, reference).await?),
            Err(why) => Err(why),
        };
        params::given(policy, binding, act, found)
    }
}
