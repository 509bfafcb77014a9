//! Role-based access control: what roles allow, and whom bindings give them to.
//!
//! Problem. Each request asks whether any of thousands of bindings allows it.
//! Idea.    Bindings are found by whom they name: a user is asked for under its own name and those of its groups.
//!
//! Invariants
//!   R1  Nothing is refused: what no rule allows is somebody else's to allow.
//!   R2  Nobody gives away what he doesn't have ([`Rights::uncovered`]).
//! Source: `plugin/pkg/auth/authorizer/rbac/rbac.go`, `pkg/registry/rbac/validation/rule.go`.

mod rights;
mod rule;
#[cfg(test)]
mod tests;

pub use rights::Rights;
pub use rule::Rule;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;

use super::Attributes;
use crate::meta;
use crate::user::{self, User};

/// Whom a binding names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Subject {
    User(String),
    Group(String),
}

/// The role that a binding gives.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RoleRef {
    /// A ClusterRole, else a Role of the binding's namespace.
    is_cluster: bool,
    name: Arc<str>,
}

/// The bindings of one namespace, or of the cluster.
#[derive(Debug, Default)]
struct Bindings {
    subjects: HashMap<String, Vec<Subject>>,
    /// By whom they name, then by their own name. Names are shared: they have no bound, nor has the number of subjects.
    given: HashMap<Subject, BTreeMap<Arc<str>, RoleRef>>,
}

impl Bindings {
    fn set(&mut self, name: &str, binding: Option<(Vec<Subject>, RoleRef)>) {
        for subject in self.subjects.remove(name).unwrap_or_default() {
            if let Some(roles) = self.given.get_mut(&subject) {
                roles.remove(name);
                if roles.is_empty() {
                    self.given.remove(&subject);
                }
            }
        }
        let Some((subjects, role)) = binding else { return };
        let shared = Arc::<str>::from(name);
        for subject in &subjects {
            self.given.entry(subject.clone()).or_default().insert(shared.clone(), role.clone());
        }
        self.subjects.insert(name.to_owned(), subjects);
    }
}

/// Every role and binding of a cluster.
#[derive(Debug, Default)]
pub struct Policy {
    /// By namespace, empty for ClusterRoles, and name.
    roles: HashMap<(String, String), Role>,
    /// By namespace, empty for ClusterRoleBindings.
    bindings: HashMap<String, Bindings>,
}

#[derive(Debug)]
struct Role {
    rules: Arc<[Rule]>,
    /// What these take.
    bytes: usize,
}

impl Role {
    fn of(object: &Value) -> Self {
        let rules = Rule::all_of(object);
        Self { bytes: rules.iter().map(Rule::bytes).sum(), rules: rules.into() }
    }
}

/// The bindings and roles that were met on the way through a user's. While they are small, each counts as often as it is given, as
/// in Kubernetes; then once. Else a thousand small bindings would make each of his requests a thousand times the work.
#[derive(Default)]
struct Met {
    bytes: usize,
    addresses: BTreeSet<usize>,
}

impl Met {
    fn counts(&mut self, address: usize, bytes: usize) -> bool {
        const SMALL_BYTES_MAX: usize = 128 << 10;
        self.bytes = self.bytes.saturating_add(bytes);
        self.bytes <= SMALL_BYTES_MAX || self.addresses.insert(address)
    }
}

/// A role that a user has, and from whom.
struct Held<'a> {
    /// `None` if there is none of that name.
    role: Option<&'a Role>,
    binding: &'a str,
    namespace: &'a str,
    reference: &'a RoleRef,
    subject: &'a Subject,
}

impl Held<'_> {
    /// As `kubectl auth can-i` and audit logs show it.
    fn reason(&self) -> String {
        let binding = match self.namespace {
            "" => format!("ClusterRoleBinding {:?}", self.binding),
            namespace => format!("RoleBinding \"{}/{namespace}\"", self.binding),
        };
        let kind = if self.reference.is_cluster { "ClusterRole" } else { "Role" };
        let subject = match self.subject {
            Subject::Group(name) => format!("Group {name:?}"),
            Subject::User(name) => match user::service_account(name) {
                Some((namespace, name)) => format!("ServiceAccount \"{name}/{namespace}\""),
                None => format!("User {name:?}"),
            },
        };
        format!("RBAC: allowed by {binding} of {kind} {:?} to {subject}", self.reference.name)
    }
}

impl Policy {
    /// Takes in a Role, ClusterRole, RoleBinding or ClusterRoleBinding as it is now; `None` if it is gone.
    /// `resource` is the plural name.
    pub fn set(&mut self, resource: &str, namespace: &str, name: &str, object: Option<&Value>) {
        if matches!(resource, "roles" | "clusterroles") {
            let place = (namespace.to_owned(), name.to_owned());
            match object {
                Some(object) => self.roles.insert(place, Role::of(object)),
                None => self.roles.remove(&place),
            };
            return;
        }
        let binding = object.map(|object| (subjects(object, namespace), role_ref(object)));
        let bindings = self.bindings.entry(namespace.to_owned()).or_default();
        bindings.set(name, binding);
        if bindings.subjects.is_empty() {
            self.bindings.remove(namespace);
        }
    }

    /// The rules of the role that a binding refers to; `None` if there is no such role.
    pub fn rules_of(&self, binding: &Value) -> Option<Arc<[Rule]>> {
        self.role(meta::namespace(binding), &role_ref(binding)).map(|role| role.rules.clone())
    }

    fn role(&self, namespace: &str, role: &RoleRef) -> Option<&Role> {
        let namespace = if role.is_cluster { "" } else { namespace };
        self.roles.get(&(namespace.to_owned(), role.name.to_string()))
    }

    /// What a user may do in a namespace, or at the cluster's scope if that is empty. The cluster's bindings come first.
    fn held<'a>(&'a self, user: &User, namespace: &'a str) -> impl Iterator<Item = Held<'a>> {
        let mut names = vec![Subject::User(user.name.clone())];
        names.extend(user.groups.iter().cloned().map(Subject::Group));
        let scopes = [""].into_iter().chain((!namespace.is_empty()).then_some(namespace));
        let bindings = scopes.filter_map(|scope| Some((scope, self.bindings.get(scope)?)));
        let given = bindings.flat_map(move |(scope, bindings)| {
            // Who asks for a review names groups as he likes, and as often.
            let mut named = BTreeSet::new();
            let found = names.iter().filter_map(|subject| bindings.given.get_key_value(subject));
            let found = Vec::from_iter(found.filter(|(subject, _)| named.insert(*subject)));
            found.into_iter().flat_map(move |(subject, roles)| roles.iter().map(move |one| (scope, subject, one)))
        });
        let mut met = Met::default();
        given.filter_map(move |(namespace, subject, (binding, reference))| {
            let is_new = met.counts(binding.as_ptr().addr(), reference.name.len());
            let role = is_new.then(|| self.role(namespace, reference))?;
            let held = Held { role, binding, namespace, reference, subject };
            role.is_none_or(|role| met.counts(std::ptr::from_ref(role).addr(), role.bytes)).then_some(held)
        })
    }

    /// Why a user may do this; `None` if no rule says so (R1).
    pub fn allows(&self, user: &User, wanted: &Attributes<'_>) -> Option<String> {
        let mut held = self.held(user, wanted.namespace);
        let allows = |role: &Role| role.rules.iter().any(|rule| rule.allows(wanted));
        held.find(|held| held.role.is_some_and(allows)).map(|held| held.reason())
    }

    /// Some of the roles that a user is given and that aren't there, as he is told of them: a misspelt one is often why he is refused.
    pub fn missing_roles(&self, user: &User, namespace: &str) -> Vec<String> {
        const TOLD_MAX: usize = 16;
        let mut told = Vec::new();
        for Held { reference, .. } in self.held(user, namespace).filter(|held| held.role.is_none()).take(TOLD_MAX) {
            let kind = if reference.is_cluster { "clusterrole" } else { "role" };
            let name: String = reference.name.chars().take(253).collect();
            let missing = format!("{kind}.rbac.authorization.k8s.io {name:?} not found");
            if !told.contains(&missing) {
                told.push(missing);
            }
        }
        told
    }

    /// All that a user may do in a namespace.
    pub fn rights(&self, user: &User, namespace: &str) -> Rights {
        Rights(self.held(user, namespace).filter_map(|held| Some(held.role?.rules.clone())).collect())
    }
}

fn role_ref(binding: &Value) -> RoleRef {
    RoleRef {
        is_cluster: meta::text(binding, "/roleRef/kind") == "ClusterRole",
        name: meta::text(binding, "/roleRef/name").into(),
    }
}

fn subjects(binding: &Value, own_namespace: &str) -> Vec<Subject> {
    let subject = |subject: &Value| {
        let name = meta::text(subject, "/name");
        match meta::text(subject, "/kind") {
            "User" => Some(Subject::User(name.to_owned())),
            "Group" => Some(Subject::Group(name.to_owned())),
            "ServiceAccount" => {
                let namespace = match meta::text(subject, "/namespace") {
                    "" => own_namespace,
                    namespace => namespace,
                };
                Some(Subject::User(user::service_account_name(namespace, name)))
            }
            _ => None,
        }
    };
    meta::items(binding, "/subjects").iter().filter_map(subject).collect()
}
