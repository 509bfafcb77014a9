//! The identity a request acts under.

use std::collections::BTreeMap;

use api::names;
use serde_json::{Value, json};

/// The group of everybody who proved who he is.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Who has proven nothing, and his group.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group that may do everything.
pub const MASTERS: &str = "system:masters";
/// What a user's `extra` calls that by which he has proven himself.
pub const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// An authenticated user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// User name, such as `system:admin`.
    pub name: String,
    /// Unique id, if the authenticator knows one.
    pub uid: String,
    /// Groups, `system:authenticated` among them.
    pub groups: Vec<String>,
    /// What else the authenticator says, such as the pod that a token was made for.
    pub extra: BTreeMap<String, Vec<String>>,
    /// What he is told about his credential with each answer.
    pub warning: Option<&'static str>,
}

impl User {
    /// A user that proved who it is; unless who says so, such as a proxy in front, says that he is nobody.
    /// Source: apiserver `pkg/authentication/group/authenticated_group_adder.go`.
    pub fn authenticated(name: &str, groups: impl IntoIterator<Item = String>) -> Self {
        let mut groups: Vec<String> = groups.into_iter().collect();
        if name != ANONYMOUS && !groups.iter().any(|group| [AUTHENTICATED, UNAUTHENTICATED].contains(&group.as_str())) {
            groups.push(AUTHENTICATED.to_owned());
        }
        Self { name: name.to_owned(), groups, ..Self::default() }
    }

    /// Who has proven nothing.
    pub fn anonymous() -> Self {
        Self::authenticated(ANONYMOUS, [UNAUTHENTICATED.to_owned()])
    }

    /// A ServiceAccount. Source: apiserver `pkg/authentication/serviceaccount/util.go`.
    pub fn of_service_account(namespace: &str, name: &str, uid: &str) -> Self {
        let groups = ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        Self::authenticated(&service_account_name(namespace, name), groups).with_uid(uid)
    }

    /// The same user with a unique id.
    pub fn with_uid(mut self, uid: &str) -> Self {
        self.uid = uid.to_owned();
        self
    }

    /// Whether the user may do everything, whatever roles there are.
    pub fn is_master(&self) -> bool {
        self.groups.iter().any(|group| group == MASTERS)
    }

    /// The node of the pod that a service account's token was made for.
    pub fn associated_node(&self) -> Option<&str> {
        service_account(&self.name)?;
        match self.extra.get("authentication.kubernetes.io/node-name")?.as_slice() {
            [node] => Some(node),
            _ => None,
        }
    }

    /// As reviews show it: `authentication.k8s.io/v1` UserInfo.
    pub fn to_json(&self) -> Value {
        let mut info = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            info["uid"] = self.uid.as_str().into();
        }
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }
}

/// The user name of a ServiceAccount.
pub fn service_account_name(namespace: &str, name: &str) -> String {
    format!("{SERVICE_ACCOUNT}{namespace}:{name}")
}

/// Namespace and name of the ServiceAccount that a user name is of; `None` if it is somebody else's.
pub fn service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')?;
    (names::dns1123_label(namespace).is_empty() && names::dns1123_subdomain(name).is_empty())
        .then_some((namespace, name))
}
