//! Acting as another user: which rights that takes, and who one is then.
//!
//! There are two ways. The verb `impersonate` lets one do all that the other may. A constrained [`Mode`] takes a right to the
//! identity, `impersonate:MODE`, and one to the deed, `impersonate-on:MODE:VERB`.
//! Source: KEP-5284, apiserver `pkg/endpoints/filters/impersonation`.

use api::names;
use api::status::Status;

use super::Attributes;
use crate::user::{self, ANONYMOUS, AUTHENTICATED, MASTERS, UNAUTHENTICATED, User};

const GROUP: &str = "authentication.k8s.io";

/// A way to act as another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A pod as the node that it runs on.
    AssociatedNode,
    /// As a node.
    ArbitraryNode,
    /// As a service account.
    ServiceAccount,
    /// As anybody else, with groups, a UID and extras.
    UserInfo,
    /// As anybody, whatever for.
    Unconstrained,
}

fn node(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:node:").filter(|name| names::dns1123_subdomain(name).is_empty())
}

impl Mode {
    /// The ways in which `own` could act as `asked`, the narrowest first. `asked` is what the request's headers say, and no more.
    pub fn all(own: &User, asked: &User) -> impl Iterator<Item = Self> + use<> {
        let (node, is_account) = (node(asked), user::service_account(&asked.name).is_some());
        // The groups of nodes and accounts aren't the asker's to choose.
        let is_name_alone = asked.uid.is_empty() && asked.groups.is_empty() && asked.extra.is_empty();
        let modes = [
            (Self::AssociatedNode, is_name_alone && node.is_some() && node == own.associated_node()),
            (Self::ArbitraryNode, is_name_alone && node.is_some()),
            (Self::ServiceAccount, is_name_alone && is_account),
            (Self::UserInfo, node.is_none() && !is_account),
            (Self::Unconstrained, true),
        ];
        modes.into_iter().filter_map(|(mode, applies)| applies.then_some(mode))
    }

    /// The verb of the right to an identity, unless it is unconstrained.
    pub fn constraint(self) -> Option<&'static str> {
        match self {
            Self::AssociatedNode => Some("impersonate:associated-node"),
            Self::ArbitraryNode => Some("impersonate:arbitrary-node"),
            Self::ServiceAccount => Some("impersonate:serviceaccount"),
            Self::UserInfo => Some("impersonate:user-info"),
            Self::Unconstrained => None,
        }
    }

    /// The verb that one needs on what a request of `verb` is about.
    pub fn verb_on(self, verb: &str) -> Option<String> {
        self.constraint().map(|constraint| format!("{}:{verb}", constraint.replacen(':', "-on:", 1)))
    }

    /// The rights to an identity: to its name, UID, groups and extras.
    ///
    /// # Errors
    /// 403 for what no right allows in this mode.
    pub fn rights<'a>(self, own: &User, asked: &'a User) -> Result<Vec<Attributes<'a>>, Status> {
        let (verb, group) = self.constraint().map_or(("impersonate", ""), |verb| (verb, GROUP));
        let right = |group, resource, name: &'a str| Attributes {
            verb,
            group,
            resource,
            name: name.into(),
            ..Attributes::default()
        };
        let mut rights = vec![match (self, node(asked), user::service_account(&asked.name)) {
            (Self::AssociatedNode, ..) => right(group, "nodes", "*"),
            (Self::ArbitraryNode, Some(node), _) => right(group, "nodes", node),
            (_, _, Some((namespace, name))) => Attributes { namespace, ..right(group, "serviceaccounts", name) },
            _ => right(group, "users", &asked.name),
        }];
        rights.extend((!asked.uid.is_empty()).then(|| right(GROUP, "uids", &asked.uid)));
        rights.extend(asked.groups.iter().map(|name| right(group, "groups", name)));
        for (key, values) in &asked.extra {
            rights.extend(
                values.iter().map(|value| Attributes { subresource: key, ..right(GROUP, "userextras", value) }),
            );
        }
        let mut barred = rights.iter().filter_map(|right| Some(right.refusal(own, objection(right)?)));
        match barred.next().filter(|_| self != Self::Unconstrained) {
            Some(refusal) => Err(refusal),
            None => Ok(rights),
        }
    }

    /// Who one is then.
    #[must_use]
    pub fn user(self, mut asked: User) -> User {
        if matches!(self, Self::AssociatedNode | Self::ArbitraryNode) {
            asked.groups = vec!["system:nodes".to_owned()];
        } else if let Some((namespace, name)) = user::service_account(&asked.name).filter(|_| asked.groups.is_empty()) {
            asked.groups = User::of_service_account(namespace, name, "").groups;
        }
        let has = |wanted: &str| asked.groups.iter().any(|group| group == wanted);
        let everybody = if asked.name == ANONYMOUS || has(UNAUTHENTICATED) { UNAUTHENTICATED } else { AUTHENTICATED };
        if !has(everybody) {
            asked.groups.push(everybody.to_owned());
        }
        asked
    }
}

/// Why nobody has a right in a constrained mode, whatever his roles say.
fn objection(right: &Attributes<'_>) -> Option<&'static str> {
    let is_domain_prefixed = || {
        let (domain, path) = right.subresource.split_once('/').unwrap_or_default();
        names::dns1123_subdomain(domain).is_empty() && !path.is_empty() && !path.contains(char::is_uppercase)
    };
    match (right.resource, &*right.name) {
        ("groups", "") => Some("impersonating the empty string group is not allowed"),
        ("groups", MASTERS) => Some("impersonating the system:masters group is not allowed"),
        ("userextras", "") => Some("impersonating the empty string value in extra is not allowed"),
        ("userextras", _) if !is_domain_prefixed() => Some("impersonating an invalid key in extra is not allowed"),
        _ => None,
    }
}
