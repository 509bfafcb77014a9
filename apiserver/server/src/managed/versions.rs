//! Owners in versions that name fields differently: a write is converted for each, and its steps are taken there
//! (`apiserver_core::ownership::versions`).
//!
//! Nothing is converted while all owners write one version, which is the rule.

use std::collections::BTreeSet;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::ownership::schema::Schema;
use apiserver_core::ownership::{self, Conflicts, Manager, Managers, Set, managers, versions};
use apiserver_core::{meta, storage_form};
use serde_json::Value;

use crate::app::App;
use crate::conversion;
use crate::router::Target;

/// Whether the target's versions may name fields differently.
pub(crate) fn differ(target: &Target) -> bool {
    versions::differ(target.resource) || conversion::has_webhook(target)
}

/// All versions of the target's resource, by their `apiVersion`.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub(crate) app: &'a App,
    pub(crate) target: &'a Target,
}

impl<'a> Versions<'a> {
    /// Whether a manager has other names for fields than the target. One whose version is no more is taken to have the same.
    pub(crate) fn is_foreign(self, manager: &Manager) -> bool {
        differ(self.target)
            && manager.api_version != self.target.resource.api_version()
            && self.schema(&manager.api_version).is_some()
    }

    fn built_in(self, version: &str) -> Option<&'static Resource> {
        storage_form::versions(self.target.resource).into_iter().find(|resource| resource.api_version() == version)
    }

    fn schema(self, version: &str) -> Option<Schema<'a>> {
        match &self.target.custom {
            Some(custom) => custom.schema_of(version).map(Schema::CustomObject),
            None => self.built_in(version).map(|resource| Schema::of_type(resource.ty)),
        }
    }

    /// The target's, and those that somebody writes, with their schemas.
    fn written(self, owners: &Managers) -> Vec<(String, Schema<'a>)> {
        let own = self.target.resource.api_version();
        let all: BTreeSet<&String> = owners.keys().map(|manager| &manager.api_version).chain([&own]).collect();
        all.into_iter().filter_map(|version| Some((version.clone(), self.schema(version)?))).collect()
    }

    /// Objects of any versions in one, without their owners.
    async fn convert<const N: usize>(self, objects: [&Value; N], version: &str) -> Result<[Value; N], Status> {
        let mut objects = objects.map(Value::clone).to_vec();
        for object in &mut objects {
            meta::unset(object, "managedFields");
            if let [Some(from), Some(to)] = [meta::text(object, "/apiVersion"), version].map(|v| self.built_in(v)) {
                storage_form::convert(from, to, object);
            }
        }
        if let Some(custom) = &self.target.custom {
            objects = conversion::bring(self.app, custom, objects, version).await?;
        }
        objects.try_into().map_err(|_| Status::internal("a conversion has lost an object"))
    }

    /// Takes what a write changes from the foreign among its owners. Returns what of it they had wanted otherwise.
    pub(crate) async fn yield_changes(self, change: [&Value; 2], owners: &mut Managers) -> Result<Conflicts, Status> {
        let (own, mut conflicts) = (self.target.resource.api_version(), Conflicts::default());
        for (version, schema) in self.written(owners).into_iter().filter(|(version, _)| *version != own) {
            let [old, new] = self.convert(change, &version).await?;
            conflicts.extend(versions::yield_changes(schema, &version, [&old, &new], owners));
        }
        Ok(conflicts)
    }

    /// Removes what its author applied `before`, in that `version`, and nobody owns now in any.
    ///
    /// All of it is taken out, and the rest goes from version to version, in each of which its owners get back what is theirs.
    pub(crate) async fn prune(
        self,
        merged: &mut Value,
        (version, before): (&str, &Set),
        owners: &Managers,
    ) -> Result<(), Status> {
        let own = self.target.resource.api_version();
        let (version, schema) = self.schema(version).map_or((&*own, self.target.schema()), |schema| (version, schema));
        let owned_in = |version: &str| {
            versions::owned_by(
                owners,
                |who| if self.is_foreign(who) { who.api_version == version } else { version == own },
            )
        };
        let [mut whole] = self.convert([&*merged], version).await?;
        let mut pruned = whole.clone();
        ownership::prune(schema, &mut pruned, before, owned_in(version));
        if pruned == whole {
            return Ok(());
        }
        for (other, schema) in self.written(owners).into_iter().filter(|(other, _)| other != version) {
            let [mut restored, less] = self.convert([&*merged, &pruned], &other).await?;
            let all = versions::places(schema, &restored);
            let kept = versions::left(schema, &restored, &less).union(&owned_in(&other));
            ownership::prune(schema, &mut restored, &all, kept);
            pruned = restored;
        }
        // What was only lost on the way was never his to remove.
        let [less] = self.convert([&pruned], version).await?;
        let kept = versions::left(schema, &whole, &less);
        ownership::prune(schema, &mut whole, before, kept);
        [*merged] = self.convert([&whole], &own).await?;
        if let Some(custom) = &self.target.custom {
            // A webhook may write more than the version has.
            custom.prune(merged).map_err(Status::internal)?;
            custom.drop_nulls(merged);
        }
        Ok(())
    }

    /// Brings the owners in `new` up to date after a write that is no apply. Such a one doesn't fail for their sake.
    pub(crate) async fn note(self, old: &Value, new: &mut Value) {
        let before = managers::read(new);
        let mut owners = before.clone();
        if let Err(error) = self.yield_changes([old, &*new], &mut owners).await {
            tracing::warn!(%error, key = self.target.key(), "who wrote another version keeps fields that may have changed");
        }
        if owners != before {
            managers::write(new, &owners);
        }
    }
}
