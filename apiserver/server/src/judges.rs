//! Whoever outside has a say in a write: policies and webhooks that may change it, then those that may refuse it.
//!
//! Each sees the object in the version that his rules name, and a Scale if that is what is written.
//! Source: apiserver `pkg/admission/plugin/webhook/{mutating,validating}/dispatcher.go`.

mod mutating;
mod panel;
mod questions;

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use api::decode::{BRANCHES_MAX, branches};
use api::resources::Resource;
use api::status::Status;
use apiserver_core::admission::act::Act;
use apiserver_core::admission::authorizer::Authorizer;
use apiserver_core::admission::webhook::{self, Place, Refusal};
use apiserver_core::admission::{Remarks, params, policy};
use apiserver_core::{meta, scale, storage_form};
use futures::future::{BoxFuture, join_all};
use serde_json::Value;

pub(crate) use self::panel::Remembered;
use self::panel::{Bound, Hook, Panels};
use self::questions::Questions;
use crate::app::{App, fresh_uid};
use crate::conversion::Decoded;
use crate::http::Call;
use crate::router::Target;
use crate::webhooks::{Asked, Failure, Sort};
use crate::{admission, body, conversion, definitions, large, webhooks};

pub(crate) const GROUP: &str = "admissionregistration.k8s.io";

/// The resources of policies and of their bindings.
type Policies = (&'static str, &'static str);
pub(crate) const MUTATING: Policies = ("mutatingadmissionpolicies", "mutatingadmissionpolicybindings");
pub(crate) const VALIDATING: Policies = ("validatingadmissionpolicies", "validatingadmissionpolicybindings");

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
    panels: Arc<Panels>,
}

impl<'a> Judges<'a> {
    /// `None` if nobody's rules name such a write.
    pub(crate) fn of(
        app: &'a Arc<App>,
        call: &'a Call,
        target: &'a Target,
        operation: &'static str,
    ) -> Option<Box<Self>> {
        let panels = Panels::of(app, target, operation)?;
        let versions = if let Some(custom) = &target.custom {
            custom.equivalents.to_vec()
        } else {
            let all = storage_form::versions(target.resource).into_iter();
            all.filter(|one| !app.config.runtime_config.is_off(one.group, one.version)).collect()
        };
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
            panels,
        }))
    }

    /// Shows them options that the server gives a deletion, whatever was asked for; but a collection's options are the same for
    /// all its objects. Source: `registry/rest` BeforeDelete, registry `store.go` DeleteCollection.
    pub(crate) fn show_options(&mut self, given: &Value) {
        if apiserver_core::request::parse(&self.call.path).is_some_and(|place| place.name.is_some()) {
            api::merge::merge_patch(&mut self.options, given);
        }
    }

    /// Selectors ask for a namespace's labels from its first moment, before the watch has told of it.
    async fn find_namespace(&self) -> Result<(), Status> {
        if self.namespace.get().is_none() {
            let found = admission::find(self.app, "", "namespaces", "", &self.target.namespace).await?;
            self.namespace.get_or_init(|| found.unwrap_or_default());
        }
        Ok(())
    }

    /// Before any of them is waited for. A write has each of its objects about twice.
    async fn prepare(&self, old: &Value, new: &Value) -> Result<(), Status> {
        large::keeps(|| 2 * (conversion::memory(old) + conversion::memory(new)));
        self.find_namespace().await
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

    /// In which version a judge is to see a write, if it `concerns` him.
    fn meant(
        &self,
        old: &Value,
        new: &Value,
        concerns: impl FnOnce(&Act<'_>) -> Option<&'static Resource>,
    ) -> Option<&'static Resource> {
        concerns(&self.act(&self.subject(old), &self.subject(new)))
    }

    /// What is there and what is to be, as he sees them.
    async fn show<'b>(&self, shown: &Resource, old: &'b Value, new: &'b Value) -> Result<[Cow<'b, Value>; 2], Status> {
        let own = self.target.resource;
        Ok([self.convert(self.subject(old), own, shown).await?, self.convert(self.subject(new), own, shown).await?])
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

    /// Asks those that may refuse the write: all policies, then all webhooks at once. The first refusal counts.
    pub(crate) fn validate<'b>(&'b self, old: &'b Value, new: &'b Value) -> BoxFuture<'b, Result<(), Status>> {
        Box::pin(async move {
            self.prepare(old, new).await?;
            let mut new = Cow::Borrowed(new);
            if self.operation == "UPDATE" {
                meta::set(new.to_mut(), "resourceVersion", meta::resource_version(old));
            }
            let (new, mut verdict) = (&*new, Ok(()));
            // Later ones still warn, and write into the audit log.
            for bound in &self.panels.validating.policies {
                verdict = verdict.and(self.validate_by(bound, old, new).await);
            }
            verdict?;
            let hooks = self.panels.validating.hooks.iter();
            let meant = hooks
                .filter_map(|hook| Some((hook, self.meant(old, new, |act| webhook::concerns(hook.settings(), act))?)));
            let asked =
                meant.enumerate().map(|(index, (hook, shown))| self.ask_to_validate(hook, index, shown, [old, new]));
            self.waiting_for(join_all(asked)).await.into_iter().collect()
        })
    }

    async fn validate_by(&self, Bound { policy, binding }: &Bound, old: &Value, new: &Value) -> Result<(), Status> {
        let Some(shown) = self.meant(old, new, |act| policy::concerns(policy, binding, act)) else { return Ok(()) };
        let [old, new] = self.show(shown, old, new).await?;
        let act = Act { shown, ..self.act(&old, &new) };
        let mut verdict = Ok(());
        for params in self.params(policy, binding, &act).await? {
            let judge = |params: &Value| {
                let mut remarks = Remarks::default();
                (policy::judge(policy, binding, &act, params, &mut remarks), remarks)
            };
            let params = params.object()?;
            let (judged, remarks) = self.questions.settle(|| judge(&params)).await;
            policy::gather(&mut self.call.remarks.lock(), remarks);
            verdict = verdict.and(judged);
        }
        verdict
    }

    async fn ask_to_validate(
        &self,
        hook: &Hook,
        index: usize,
        shown: &'static Resource,
        [old, new]: [&Value; 2],
    ) -> Result<(), Status> {
        let [old, new] = self.show(shown, old, new).await?;
        let act = Act { shown, ..self.act(&old, &new) };
        if self.questions.settle(|| webhook::is_asked(hook.settings(), &act)).await? {
            let place = Place { configuration: hook.configuration(), is_mutating: false, round: 0, index };
            self.ask(hook.settings(), place, &act).await?;
        }
        Ok(())
    }

    /// The time that webhooks take isn't this server's.
    async fn waiting_for<T>(&self, webhooks: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let answered = webhooks.await;
        self.call.remarks.lock().with_webhooks += begun.elapsed();
        answered
    }

    /// What a webhook makes of the object, if it changes it.
    async fn ask(&self, hook: &Value, place: Place<'_>, act: &Act<'_>) -> Result<Option<Value>, Status> {
        let (name, review, begun) =
            (meta::text(hook, "/name"), webhook::review(hook, act, fresh_uid()), Instant::now());
        // The latter as metrics call it.
        let (sort, kind) = if place.is_mutating { (Sort::Mutating, "admit") } else { (Sort::Validating, "validating") };
        let left = self.call.deadline.map(|deadline| deadline.duration_since(begun.into()));
        // Many answer with the review that they were sent.
        let branches = BRANCHES_MAX + branches(act.old) + branches(act.new);
        let asked = Asked { review: serde_json::to_vec(&review).map_err(Status::internal)?.into(), branches };
        let answer = webhooks::ask(self.app, sort, hook, asked, left).await.map_err(|failure| match failure {
            Failure::Broken(why) => Refusal::Broken(why),
            Failure::Excessive(why) => Refusal::Denied(webhook::unanswered(name, &why)),
        });
        let mut remarks = self.call.remarks.lock();
        let answered = answer.and_then(|answer| webhook::answered(name, place, &review, &answer, &mut remarks));
        place.note_call(name, matches!(&answered, Ok(Some(patched)) if patched != act.new), &mut remarks);
        let verdict = match answered {
            Ok(changed) => Ok(changed),
            Err(Refusal::Denied(status)) => Err(status),
            Err(Refusal::Broken(why)) if webhook::fails_open(hook) => {
                tracing::debug!(name, why, "a webhook was passed over");
                self.app.metrics.webhook_passed_over(name, kind);
                place.note_passed_over(name, &mut remarks);
                Ok(None)
            }
            Err(Refusal::Broken(why)) => Err(webhook::unanswered(name, &why)),
        };
        self.app.metrics.webhook_called([name, kind, self.operation], verdict.is_err(), begun.elapsed());
        verdict
    }

    /// The objects that a binding gives its policy as parameters; null if it takes none.
    async fn params(&self, policy: &Value, binding: &Value, act: &Act<'_>) -> Result<Vec<Decoded>, Status> {
        let none = || Ok(vec![Decoded::Tree(Value::Null)]);
        let Some(kind) = policy["spec"].get("paramKind") else { return none() };
        let Some(of_kind) = definitions::of_kind(self.app, kind) else { return params::unknown_kind(policy, act) };
        let Some(reference) = binding["spec"].get("paramRef") else { return none() };
        let found = match params::namespace(of_kind.resource, reference, act) {
            Ok(namespace) => match definitions::referred(self.app, kind, namespace, reference).await {
                // An author could bring that about, as he could a 429.
                Err(status) if status == conversion::too_large() => return Err(status),
                // Their conversion has failed; not a store that is away.
                Err(status) if status.code() == 500 && policy["spec"]["failurePolicy"] == "Ignore" => {
                    Err("they can't be read")
                }
                found => Ok(found?),
            },
            Err(why) => Err(why),
        };
        params::given(policy, binding, act, found)
    }
}
