//! What must hold of the cluster before an object may be created or changed, and what the cluster adds to it.
//!
//! Each plugin decides in `apiserver_core::admission`; here it is given what it looks at, in upstream's order.

mod groups;
mod known;
mod optional;
mod plugins;
mod pods;

use std::sync::Arc;

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::admission::{
    Plugin, check_admin_access, check_growth, default_class, limit_ranger, node_restriction, priority, privileged,
    protect, taint,
};
use apiserver_core::authorization::node;
use apiserver_core::lifecycle;
use apiserver_core::ownership::managers;
use apiserver_core::user::User;
use apiserver_core::{kinds, meta, storage_form, stored};
use serde_json::Value;

pub(crate) use self::known::Known;
pub(crate) use self::plugins::Plugins;
pub(crate) use self::pods::label;
use crate::app::App;
use crate::http::Call;
use crate::judges::Judges;
use crate::managed::{self, with_owners};
use crate::read::storage_status;
use crate::router::Target;
use crate::storage::{Seen, Stored};
use crate::{access, definitions, entitled, large, read};

/// Checks that the namespace exists and isn't being emptied. It must be as returned when the object is written.
/// Source: Kubernetes' NamespaceLifecycle.
pub(crate) async fn on_create(
    app: &App,
    resource: &Resource,
    namespace: &str,
    name: &str,
) -> Result<Option<Seen>, Status> {
    if !resource.namespaced {
        return Ok(None);
    }
    let Some(namespaces) = resources::find("", "v1", "namespaces") else {
        return Err(Status::internal("the schema has no namespaces".to_owned()));
    };
    let key = storage_form::key(namespaces, "", namespace);
    let takes = |found: &Stored| stored::is_deleting(&found.value) == Some(false);
    if let Some(guess) = app.storage.guess(&key).filter(takes) {
        return Ok(Some(Seen { key, revision: guess.revision }));
    }
    let found = app.storage.get_to_guess(&key).await.map_err(storage_status)?;
    let found = found.ok_or_else(|| Status::not_found("", "namespaces", namespace))?;
    if !takes(&found) {
        return Err(Status::terminating(resource.group, resource.name, name, namespace));
    }
    Ok(Some(Seen { key, revision: found.revision }))
}

/// One write on its way in. Everybody who may change it has his turn before anybody who may refuse it looks.
pub(crate) struct Admission<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) call: &'a Call,
    pub(crate) target: &'a Target,
    operation: &'static str,
    /// `None` if nobody outside has a say: then that costs nothing.
    judges: Option<Box<Judges<'a>>>,
}

impl<'a> Admission<'a> {
    pub(crate) fn of(app: &'a Arc<App>, call: &'a Call, target: &'a Target, operation: &'static str) -> Self {
        Self { app, call, target, operation, judges: Judges::of(app, call, target, operation) }
    }

    pub(crate) fn has_judges(&self) -> bool {
        self.judges.is_some()
    }

    /// Has what is sent to a subresource judged, though it isn't stored; returns what the judges made of it.
    pub(crate) async fn sent(&self, sent: Value) -> Result<Value, Status> {
        self.check_sent(&sent).await?;
        self.judged(sent).await
    }

    /// What the plugins have against that.
    pub(crate) async fn check_sent(&self, sent: &Value) -> Result<(), Status> {
        let Target { resource, namespace, .. } = self.target;
        if self.operation == "CREATE" {
            let name = self.target.name.as_deref().unwrap_or(meta::name(sent));
            let seems_to_end = self.app.known.read().get("namespaces", "", namespace).is_some_and(meta::is_deleting);
            if seems_to_end {
                // It may have been made anew a moment ago.
                Box::pin(on_create(self.app, resource, namespace, name)).await?;
            }
            if let Some(node) = restricted(self.app, &self.call.user) {
                node_restriction::part(node, resource, self.target.subresource(), name)?;
            }
        }
        Ok(())
    }

    /// What webhooks and policies alone make of something that isn't stored.
    pub(crate) async fn judged(&self, sent: Value) -> Result<Value, Status> {
        let sent = self.mutate_sent(sent).await?;
        self.validate_sent(&sent).await.map(|()| sent)
    }

    /// The first half of [`Self::judged`].
    pub(crate) async fn mutate_sent(&self, mut sent: Value) -> Result<Value, Status> {
        if let Some(judges) = &self.judges {
            if sent.get("metadata").is_some() {
                lifecycle::set_namespace(self.target.resource, &self.target.namespace, &mut sent)?;
            }
            let again = judges.mutate(&Value::Null, &mut sent).await?;
            judges.mutate_again(again, &Value::Null, &mut sent).await?;
        }
        Ok(sent)
    }

    /// The second.
    pub(crate) async fn validate_sent(&self, sent: &Value) -> Result<(), Status> {
        let Some(judges) = &self.judges else { return Ok(()) };
        judges.validate(&Value::Null, sent).await
    }

    /// Adds what the cluster gives an object; `old` is null if it is new. Returns what it was before, if judges changed it.
    pub(crate) async fn mutate(&self, old: &Value, new: &mut Value) -> Result<Option<Value>, Status> {
        // Kubernetes looks at what a patch has made only once, after admission.
        self.call.warn(lifecycle::drop_repeated_owners(new, self.call.method == http::Method::PATCH));
        let is_pod = (self.target.resource.group, self.target.resource.name) == ("", "pods");
        let complete = async |new: &mut Value| match old {
            Value::Null => complete(self.app, &self.call.user, self.target, new).await,
            _ if is_pod => pods::amend(self.app, self.target, old, new).await,
            _ => Ok(()),
        };
        complete(new).await?;
        let Some(judges) = &self.judges else { return Ok(None) };
        self.target.default(new);
        let asked = new.clone();
        let again = judges.mutate(old, new).await?;
        if *new != asked {
            // A container that was added needs its token and its limits too.
            complete(new).await?;
        }
        judges.mutate_again(again, old, new).await?;
        self.call.warn(managers::restore(&asked, new));
        self.call.warn(lifecycle::drop_repeated_owners(new, true));
        if old.is_null() && self.target.resource.group == kinds::CERTIFICATES {
            // Who asks for a certificate is no judge's to say.
            complete(new).await?;
        }
        Ok((*new != asked).then_some(asked))
    }

    /// As [`Self::mutate`], of a new object whose `managedFields` are apart. Judges see them, and may change them.
    pub(crate) async fn mutate_new(&self, new: &mut Value, owned: &mut Option<String>) -> Result<(), Status> {
        if self.has_judges() {
            *new = with_owners(new.take(), owned.as_deref());
        }
        if self.mutate(&Value::Null, new).await?.is_some() {
            *owned = managed::as_json(&managers::read(new));
        }
        Ok(())
    }

    /// As [`Self::validate`], of such an object.
    pub(crate) async fn validate_new(&self, new: &Value, owned: Option<&str>) -> Result<(), Status> {
        let whole = self.has_judges().then(|| with_owners(new.clone(), owned));
        self.validate(&Value::Null, whole.as_ref().unwrap_or(new)).await
    }

    /// Why an object is refused that is `invalid`: a role or binding that gives too much away is told that first.
    pub(crate) async fn refusal(&self, invalid: Status, old: &Value, new: &Value) -> Status {
        // Of another namespace's roles he is told nothing.
        let is_in_place = meta::namespace(new) == self.target.namespace;
        if self.target.resource.group != access::RBAC || invalid.code() != 422 || !is_in_place {
            return invalid;
        }
        Box::pin(access::check_grant(self.app, &self.call.user, self.target, old, new)).await.err().unwrap_or(invalid)
    }

    /// Refuses a valid object that its author may not write, as it is to be stored.
    pub(crate) async fn validate(&self, old: &Value, new: &Value) -> Result<(), Status> {
        let Self { app, call, target, .. } = *self;
        if target.sub.is_none() {
            call.warn(kinds::warnings::of(target.resource, old, new));
        } else {
            call.warn(kinds::warnings::of_status(target.resource, new));
        }
        call.warn(target.custom.iter().flat_map(|custom| custom.warnings(old, new)));
        if !app.config.allows_privileged {
            privileged::check(target.resource, old, new)?;
        }
        entitled::check(app, call, target, old, new).await?;
        definitions::check_room(app, target.resource, old, new)?;
        match restricted(app, &call.user) {
            Some(node) if old.is_null() => {
                node_restriction::create(node, target.resource, new)?;
                Box::pin(vouch(app, node, target, new)).await?;
            }
            Some(node) => {
                node_restriction::part(node, target.resource, target.subresource(), target.name())?;
                node_restriction::update(node, target.resource, old, new)?;
            }
            None => {}
        }
        if (target.resource.group, target.resource.name) == ("", "namespaces")
            && app.admits(Plugin::PodSecurity)
            && app.plugins.pod_security.check_labels(old, new, &mut call.remarks.lock())?
        {
            call.warn(Box::pin(pods::survey(app, new)).await?);
        }
        if (target.resource.group, target.resource.name) == ("", "pods")
            && (old.is_null() || target.subresource() == "ephemeralcontainers")
            && app.admits(Plugin::ServiceAccount)
        {
            Box::pin(pods::check_secrets(app, &target.namespace, new)).await?;
        }
        if (target.resource.group, target.resource.name) == ("", "pods")
            && old.is_null()
            && (self.has_judges() || meta::at(new, "/spec/overhead").is_some())
        {
            Box::pin(pods::check_completed(app, new)).await?;
        }
        let allocates = target.resource.name == "resourceclaims" && old["status"]["allocation"].is_null();
        if allocates || !matches!(target.subresource(), "status" | "scale") {
            // Its labels say what is allowed in it, from its first moment.
            let is_known =
                !target.resource.namespaced || app.known.read().get("namespaces", "", &target.namespace).is_some();
            let young = if is_known { None } else { find(app, "", "namespaces", "", &target.namespace).await? };
            self.check(young.as_ref(), old, new)?;
        }
        if target.subresource() == "resize" && old["spec"] != new["spec"] {
            Box::pin(pods::check_resize(app, old, new)).await?;
        }
        groups::check(app, target, old, new).await?;
        if app.plugins.has_optional {
            Box::pin(optional::check(app, call, target, old, new)).await?;
        }
        match &self.judges {
            Some(judges) => judges.validate(old, new).await,
            None => Ok(()),
        }
    }

    /// The plugins that look at what an object asks for.
    fn check(&self, namespace: Option<&Value>, old: &Value, new: &Value) -> Result<(), Status> {
        let (Self { app, target, .. }, resource) = (self, self.target.resource);
        let known = app.known.read().get_shared("namespaces", "", &target.namespace).cloned();
        let namespace = namespace.or(known.as_deref()).unwrap_or(&Value::Null);
        let limit = || {
            if app.admits(Plugin::LimitRanger) {
                limit_ranger::check(resource, new, limit_ranges(app, &target.namespace).iter().map(Arc::as_ref))
            } else {
                Ok(())
            }
        };
        match (resource.group, resource.name) {
            ("", "pods") if old.is_null() || target.subresource() == "resize" => limit()?,
            // One that is beyond a range can still lose its finalizers.
            ("", "persistentvolumeclaims")
                if !meta::is_deleting(old) || old["spec"]["resources"] != new["spec"]["resources"] =>
            {
                limit()?;
                if app.admits(Plugin::PersistentVolumeClaimResize) && !old.is_null() {
                    let known = app.known.read();
                    check_growth(old, new, |class| known.get("storageclasses", "", class))?;
                }
            }
            (kinds::CERTIFICATES, "certificatesigningrequests")
                if old.is_null() && app.admits(Plugin::CertificateSubjectRestriction) =>
            {
                kinds::certificate::check_subject(new)?
            }
            ("scheduling.k8s.io", "priorityclasses") if app.admits(Plugin::Priority) => {
                priority::check_class(meta::name(new), new, app.known.read().all("priorityclasses", ""))?
            }
            ("resource.k8s.io", _) => check_admin_access(resource, old, new, namespace)?,
            _ => {}
        }
        if app.admits(Plugin::PodSecurity) {
            app.plugins.pod_security.admit(
                &self.call.user.name,
                resource,
                (old, new),
                namespace,
                &mut self.call.remarks.lock(),
            )?;
        }
        Ok(())
    }
}

/// Holds what a node creates against the objects that it names.
async fn vouch(app: &App, node: &str, target: &Target, new: &Value) -> Result<(), Status> {
    let (resource, namespace) = (target.resource, &target.namespace);
    let stored = async |of, namespace, name| fetch(app, "", of, namespace, name).await.map(Option::unwrap_or_default);
    match (resource.group, resource.name) {
        ("", "pods") => node_restriction::owned_by(resource, new, &stored("nodes", "", node).await?),
        (kinds::CERTIFICATES, "podcertificaterequests") => {
            let pod = stored("pods", namespace, meta::text(new, "/spec/podName")).await?;
            let account = stored("serviceaccounts", namespace, meta::text(new, "/spec/serviceAccountName")).await?;
            node_restriction::vouch(resource, new, [&stored("nodes", "", node).await?, &pod, &account])
        }
        _ => Ok(()),
    }
}

/// What the plugins give a new object. A second time they add only what is missing.
async fn complete(app: &App, user: &User, target: &Target, object: &mut Value) -> Result<(), Status> {
    let (resource, known) = (target.resource, || app.known.read());
    match (resource.group, resource.name) {
        ("", "pods") => pods::complete(app, target, object).await?,
        (kinds::CERTIFICATES, "certificatesigningrequests") => kinds::certificate::note_author(object, user),
        ("", "nodes") if app.admits(Plugin::TaintNodesByCondition) => taint(object),
        ("", "persistentvolumeclaims" | "persistentvolumes") => {
            if app.admits(Plugin::StorageObjectInUseProtection) {
                protect(resource, object);
            }
            if app.admits(Plugin::DefaultStorageClass) && resource.namespaced {
                default_class::of_claim(object, known().all("storageclasses", ""));
            }
        }
        ("storage.k8s.io", "volumeattributesclasses") if app.admits(Plugin::StorageObjectInUseProtection) => {
            protect(resource, object);
        }
        ("scheduling.k8s.io", "podgroups") if app.admits(Plugin::PodGroupProtection) => protect(resource, object),
        ("networking.k8s.io", "ingresses") if app.admits(Plugin::DefaultIngressClass) => {
            default_class::of_ingress(object, known().all("ingressclasses", ""));
        }
        _ => {}
    }
    Ok(())
}

/// Apart from the lock, which all writes need: a tenant's ranges and pods may be of any size.
fn limit_ranges(app: &App, namespace: &str) -> Vec<Arc<Value>> {
    app.known.read().all_shared("limitranges", namespace).cloned().collect()
}

/// An object by its name. The copy of what admission follows may be a moment behind: what isn't in it is looked for in the store.
pub(crate) async fn find(
    app: &App,
    group: &str,
    resource: &'static str,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, Status> {
    if name.is_empty() {
        return Ok(None);
    }
    if let Some(object) = app.known.read().get(resource, namespace, name) {
        return Ok(Some(object.clone()));
    }
    fetch(app, group, resource, namespace, name).await
}

async fn fetch(app: &App, group: &str, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>, Status> {
    let resource = ["v1", "v1alpha2"]
        .iter()
        .find_map(|version| resources::find(group, version, resource))
        .ok_or_else(|| Status::internal(format!("the schema has no {resource}")))?;
    let found = app.storage.get(&storage_form::key(resource, namespace, name)).await.map_err(storage_status)?;
    let Some(found) = found else { return Ok(None) };
    large::meet(found.value.len()).await?;
    read::decode(resource, &found).map(Some)
}

/// Namespaces without which a cluster is none. Source: `plugin/pkg/admission/namespace/lifecycle`.
const LASTING: [&str; 3] = ["default", "kube-system", "kube-public"];

/// Refuses a deletion that its author may not make.
pub(crate) fn check_delete(app: &App, user: &User, target: &Target, object: &Value) -> Result<(), Status> {
    if (target.resource.group, target.resource.name) == ("", "namespaces") && LASTING.contains(&target.name()) {
        return Err(Status::forbidden("", "namespaces", target.name(), "this namespace may not be deleted"));
    }
    if (target.resource.group, target.resource.name) == ("scheduling.k8s.io", "priorityclasses") {
        priority::check_class(target.name(), &Value::Null, std::iter::empty())?;
    }
    restricted(app, user).map_or(Ok(()), |node| node_restriction::delete(node, target.resource, object))
}

/// The node that a user is, if nodes are kept to what is theirs.
pub(crate) fn restricted<'a>(app: &App, user: &'a User) -> Option<&'a str> {
    node::name_of(user).filter(|_| app.admits(Plugin::NodeRestriction))
}
