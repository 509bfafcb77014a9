//! A copy of the objects that admission looks at, a moment behind the store.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::resources;
use apiserver_core::admission::topology;
use serde_json::Value;

use crate::follow::{Follower, Seen};
use crate::judges;
use crate::storage::StorageError;

const ACCOUNT_BYTES_MAX: usize = 8 << 10;

/// What gives somebody outside a say: webhooks, and policies that are bound.
const JUDGES: [(&str, &str); 4] = [
    ("admissionregistration.k8s.io", "mutatingwebhookconfigurations"),
    ("admissionregistration.k8s.io", "validatingwebhookconfigurations"),
    ("admissionregistration.k8s.io", "mutatingadmissionpolicybindings"),
    ("admissionregistration.k8s.io", "validatingadmissionpolicybindings"),
];

/// The objects that admission looks at.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// By resource and namespace, then by name.
    objects: HashMap<(&'static str, String), BTreeMap<String, Arc<Value>>>,
    /// Of the policies and webhooks among them, as they are now.
    pub(crate) panels: judges::Remembered,
}

impl Known {
    fn take(&mut self, seen: &Seen<'_>) {
        if seen.resource.group == judges::GROUP {
            self.panels = judges::Remembered::default();
        }
        let place = (seen.resource.name, seen.namespace.to_owned());
        let object = seen.now.and_then(|bytes| match seen.resource.name {
            // There are many of them, and they change often: only where they are is kept.
            "nodes" => topology::of_node(bytes),
            // Any tenant may make them, and as a tree one takes up to fifty times its bytes. Who needs it finds it in the store.
            "serviceaccounts" if bytes.len() > ACCOUNT_BYTES_MAX => None,
            _ => serde_json::from_slice(bytes).ok(),
        });
        let objects = self.objects.entry(place.clone()).or_default();
        match object {
            Some(object) => objects.insert(seen.name.to_owned(), Arc::new(object)),
            None => objects.remove(seen.name),
        };
        if objects.is_empty() {
            self.objects.remove(&place);
        }
    }

    /// Whether somebody outside has a say in writes.
    pub(crate) fn has_judges(&self) -> bool {
        JUDGES.iter().any(|(_, resource)| self.objects.contains_key(&(*resource, String::new())))
    }

    pub(crate) fn all(&self, resource: &'static str, namespace: &str) -> impl Iterator<Item = &Value> + Clone {
        self.all_shared(resource, namespace).map(Arc::as_ref)
    }

    pub(crate) fn get(&self, resource: &'static str, namespace: &str, name: &str) -> Option<&Value> {
        self.get_shared(resource, namespace, name).map(Arc::as_ref)
    }

    /// For who keeps them beyond the lock.
    pub(crate) fn all_shared(
        &self,
        resource: &'static str,
        namespace: &str,
    ) -> impl Iterator<Item = &Arc<Value>> + Clone {
        self.objects.get(&(resource, namespace.to_owned())).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn get_shared(&self, resource: &'static str, namespace: &str, name: &str) -> Option<&Arc<Value>> {
        self.objects.get(&(resource, namespace.to_owned()))?.get(name)
    }

    /// Reads all there is to know; it is kept up to date from then on.
    pub(crate) async fn follow(follower: Follower) -> Result<Arc<parking_lot::RwLock<Self>>, StorageError> {
        let kinds = [
            ("", "serviceaccounts"),
            ("", "limitranges"),
            ("", "resourcequotas"),
            ("", "namespaces"),
            ("", "nodes"),
            ("scheduling.k8s.io", "priorityclasses"),
            ("storage.k8s.io", "storageclasses"),
            ("networking.k8s.io", "ingressclasses"),
            ("networking.k8s.io", "servicecidrs"),
            ("node.k8s.io", "runtimeclasses"),
            ("resource.k8s.io", "deviceclasses"),
            ("admissionregistration.k8s.io", "mutatingadmissionpolicies"),
            ("admissionregistration.k8s.io", "validatingadmissionpolicies"),
        ];
        let kinds =
            kinds.iter().chain(&JUDGES).filter_map(|(group, name)| resources::find(group, "v1", name)).collect();
        follower.follow(kinds, Self::take).await
    }
}
