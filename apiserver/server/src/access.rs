//! Whether a request may be answered: who it is really for, and what that user may do.
//!
//! Decisions are made in `apiserver_core::authorization`, from copies of the roles and of what nodes' pods need, or by those of the
//! [`chain`] who are outside.
//! Source: apiserver `pkg/endpoints/filters/{authorization,impersonation}.go`.

mod chain;

use std::sync::Arc;
use std::time::Duration;

use api::resources::{self, Resource};
use api::status::{Status, aggregate};
use apiserver_core::authorization::impersonation::Mode;
use apiserver_core::authorization::node::{self, Relations};
use apiserver_core::authorization::rbac::{Policy, Rights, Rule};
use apiserver_core::authorization::{Attributes, Denial};
use apiserver_core::meta;
use apiserver_core::user::User;
use http::HeaderMap;
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::sync::SetOnce;

pub(crate) use self::chain::{Chain, look_after};
use self::chain::{Link, Outside};
use crate::app::App;
use crate::follow::{Follower, Seen};
use crate::large;
use crate::router::Target;
use crate::storage::StorageError;

pub(crate) const RBAC: &str = "rbac.authorization.k8s.io";

/// How long a node waits for what its pods need to be read, after a start.
const RELATIONS_WAIT: Duration = Duration::from_secs(30);

/// Who is asked, and what those within the server go by.
pub(crate) struct Access {
    chain: RwLock<Arc<Chain>>,
    policy: Arc<RwLock<Policy>>,
    /// They take all pods to know, which only nodes wait for. `None`: nodes have their roles alone.
    relations: Option<Arc<SetOnce<Arc<RwLock<Relations>>>>>,
}

/// What a user may do in a namespace, as far as the authorizers can list that.
pub(crate) struct Listed {
    /// By roles, if they count.
    pub(crate) rights: Option<Rights>,
    pub(crate) is_everything: bool,
    /// Those who can't.
    pub(crate) silent: Vec<&'static str>,
    /// As [`Policy::missing_roles`].
    pub(crate) missing_roles: Vec<String>,
}

fn kinds(names: &[(&str, &str)]) -> Vec<&'static Resource> {
    names.iter().filter_map(|(group, name)| resources::find(group, "v1", name)).collect()
}

fn decoded(bytes: Option<&[u8]>) -> Option<Value> {
    serde_json::from_slice(bytes?).ok()
}

fn take_role(policy: &mut Policy, seen: &Seen<'_>) {
    policy.set(seen.resource.name, seen.namespace, seen.name, decoded(seen.now).as_ref());
}

fn take_need(relations: &mut Relations, seen: &Seen<'_>) {
    match seen.resource.name {
        "pods" => relations.change_pod(seen.before, seen.now),
        "persistentvolumes" => relations.set_volume(seen.name, decoded(seen.now).as_ref()),
        other => relations.set_placed(other, seen.namespace, seen.name, seen.now),
    }
}

impl Access {
    /// Reads the roles, and begins to read what nodes' pods need; both are kept up to date from then on.
    pub(crate) async fn new(chain: Chain, follower: Follower) -> Result<Self, StorageError> {
        let roles = ["clusterroles", "clusterrolebindings", "roles", "rolebindings"].map(|name| (RBAC, name));
        let policy = follower.clone().follow(kinds(&roles), take_role).await?;
        let related = [
            ("", "pods"),
            ("", "persistentvolumes"),
            ("storage.k8s.io", "volumeattachments"),
            ("resource.k8s.io", "resourceslices"),
        ];
        let mut related = kinds(&related);
        related.extend(resources::find("certificates.k8s.io", "v1beta1", "podcertificaterequests"));
        let relations = chain.has(&Link::Node).then(|| follower.follow_later(related, take_need));
        Ok(Self { chain: RwLock::new(Arc::new(chain)), policy, relations })
    }

    fn chain(&self) -> Arc<Chain> {
        self.chain.read().clone()
    }

    /// Whether roles allow anything.
    pub(crate) fn heeds_roles(&self) -> bool {
        self.chain.read().has(&Link::Roles)
    }

    /// Why a user may do this, or why not; either may be empty. `None` if that takes [`Self::judge`], which may wait.
    pub(crate) fn judge_at_once(&self, user: &User, wanted: &Attributes<'_>) -> Option<Result<String, Denial>> {
        if user.is_master() {
            return Some(Ok(String::new()));
        }
        // Asked first: they may be read by the time that he is refused for the lack of them.
        let (is_early, mut denial) = (self.unread_for(user).is_some(), Denial::default());
        for link in &self.chain.read().links {
            if let Some(decision) = denial.hear(self.opinion(link, user, wanted).ok()?) {
                return Some(decision);
            }
        }
        (!is_early).then_some(Err(denial))
    }

    /// Why a user may do this, or why not.
    pub(crate) async fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, Denial> {
        match self.judge_at_once(user, wanted) {
            Some(decision) => decision,
            None => Box::pin(self.ask_all(user, wanted)).await,
        }
    }

    async fn ask_all(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, Denial> {
        if let Some(unread) = self.unread_for(user) {
            // If it takes too long, the refusal says so.
            let _ = tokio::time::timeout(RELATIONS_WAIT, unread.wait()).await;
        }
        let mut denial = Denial::default();
        for link in &self.chain().links {
            let opinion = match self.opinion(link, user, wanted) {
                Ok(opinion) => opinion,
                Err(outside) => outside.judge(user, wanted).await,
            };
            if let Some(decision) = denial.hear(opinion) {
                return decision;
            }
        }
        Err(denial)
    }

    /// What nodes' pods need, if the user is a node and that is still being read.
    fn unread_for(&self, user: &User) -> Option<&SetOnce<Arc<RwLock<Relations>>>> {
        self.relations.as_deref().filter(|relations| !relations.initialized() && node::name_of(user).is_some())
    }

    /// What an authorizer within the server says; of one outside, who is to be asked.
    fn opinion<'l>(
        &self,
        link: &'l Link,
        user: &User,
        wanted: &Attributes<'_>,
    ) -> Result<Result<String, Denial>, &'l Outside> {
        let opinion = match link {
            Link::Node => self.by_needs(user, wanted),
            Link::Roles => self.by_roles(user, wanted),
            Link::AlwaysAllow => Ok(String::new()),
            Link::AlwaysDeny => Err("Everything is forbidden.".to_owned()),
            Link::Outside(outside) => return Err(outside),
        };
        Ok(opinion.map_err(Denial::because))
    }

    fn by_needs(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, String> {
        let (node, relations) = node::name_of(user).zip(self.relations.as_ref()).ok_or_else(String::new)?;
        let relations = relations.get().ok_or("what the pods of nodes need has not been read yet")?;
        relations.read().allows(node, wanted).map(|()| String::new())
    }

    fn by_roles(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, String> {
        let policy = self.policy.read();
        policy.allows(user, wanted).ok_or_else(|| match &policy.missing_roles(user, wanted.namespace)[..] {
            [] => String::new(),
            missing => format!("RBAC: {}", aggregate(missing)),
        })
    }

    pub(crate) fn list(&self, user: &User, namespace: &str) -> Listed {
        let mut listed = Listed { rights: None, is_everything: false, silent: Vec::new(), missing_roles: Vec::new() };
        for link in &self.chain().links {
            match link {
                Link::Node => listed.silent.extend(node::name_of(user).map(|_| "node")),
                Link::Roles => {
                    let policy = self.policy.read();
                    listed.rights = Some(policy.rights(user, namespace));
                    listed.missing_roles = policy.missing_roles(user, namespace);
                }
                Link::AlwaysAllow => listed.is_everything = true,
                Link::AlwaysDeny => {}
                Link::Outside(_) if listed.silent.contains(&"webhook") => {}
                Link::Outside(_) => listed.silent.push("webhook"),
            }
        }
        listed
    }
}

/// Refuses what a user may not do.
pub(crate) async fn demand(app: &App, user: &User, wanted: &Attributes<'_>) -> Result<(), Status> {
    app.access.judge(user, wanted).await.map(drop).map_err(|denial| denial.refusal(user, wanted))
}

/// Refuses a request that its user may not make; else returns why he may.
pub(crate) async fn authorize(app: &App, user: &User, wanted: &Attributes<'_>) -> Result<String, Status> {
    let why = app.access.judge(user, wanted).await.map_err(|denial| denial.refusal(user, wanted))?;
    if let Some(verb) = further_verb(wanted) {
        demand(app, user, &Attributes { verb, ..wanted.clone() }).await?;
    }
    Ok(why)
}

/// Over a WebSocket these are begun by GET, and do as much as by POST. What another server's of these names take is its own matter.
fn further_verb(wanted: &Attributes<'_>) -> Option<&'static str> {
    let gets_pod = (wanted.verb, wanted.group, wanted.resource) == ("get", "", "pods");
    (gets_pod && matches!(wanted.subresource, "exec" | "attach" | "portforward")).then_some("create")
}

/// What the audit log says of that.
pub(crate) fn annotations(judged: &Result<String, Status>) -> [(String, String); 2] {
    [("decision", if judged.is_ok() { "allow" } else { "forbid" }), ("reason", judged.as_deref().unwrap_or(""))]
        .map(|(key, value)| (format!("authorization.k8s.io/{key}"), value.to_owned()))
}

const IMPERSONATE_EXTRA: &str = "impersonate-extra-";

/// Whom a request's headers say that it acts as; `None` if it acts as its own user.
fn asked_user(headers: &HeaderMap) -> Result<Option<User>, Status> {
    let texts = |name: &str| -> Vec<String> {
        headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
    };
    let first = |name| texts(name).into_iter().next().unwrap_or_default();
    let (name, uid, groups) = (first("impersonate-user"), first("impersonate-uid"), texts("impersonate-group"));
    let mut asked = User { name, uid, groups, ..User::default() };
    for header in headers.keys() {
        if let Some(key) = header.as_str().strip_prefix(IMPERSONATE_EXTRA) {
            let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy().into_owned();
            asked.extra.entry(key).or_default().extend(texts(header.as_str()));
        }
    }
    if !asked.name.is_empty() {
        Ok(Some(asked))
    } else if asked == User::default() {
        Ok(None)
    } else {
        Err(Status::bad_request("requested impersonation of attributes without impersonating a user"))
    }
}

/// The user that a request acts as by its headers, and in which way its own may do that; `None` if it acts as its own.
pub(crate) async fn impersonated(
    app: &App,
    own: &User,
    wanted: &Attributes<'_>,
    headers: &HeaderMap,
) -> Result<Option<(User, Mode)>, Status> {
    let Some(asked) = asked_user(headers)? else { return Ok(None) };
    let mut first_refusal = None;
    for mode in Mode::all(own, &asked) {
        match Box::pin(demand_mode(app, own, mode, &asked, wanted)).await {
            Ok(()) => return Ok(Some((mode.user(asked), mode))),
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    Err(first_refusal.unwrap_or_else(|| Status::internal("there is no way to impersonate")))
}

async fn demand_mode(app: &App, own: &User, mode: Mode, asked: &User, wanted: &Attributes<'_>) -> Result<(), Status> {
    for verb in [Some(wanted.verb), further_verb(wanted)] {
        if let Some(verb) = &verb.and_then(|verb| mode.verb_on(verb)) {
            demand(app, own, &Attributes { verb, ..wanted.clone() }).await?;
        }
    }
    for right in mode.rights(own, asked)? {
        demand(app, own, &right).await?;
    }
    Ok(())
}

/// Refuses a role or binding that would give away what its author doesn't have.
/// Source: `pkg/registry/rbac/escalation_check.go`, `*/policybased/storage.go`.
pub(crate) async fn check_grant(
    app: &App,
    user: &User,
    target: &Target,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let (resource, access) = (target.resource, &app.access);
    if user.is_master() {
        return Ok(());
    }
    // A role is aggregated into others by its labels, and kept from being restored by an annotation.
    if ["/rules", "/aggregationRule", "/roleRef", "/subjects", "/metadata/labels", "/metadata/annotations"]
        .iter()
        .all(|path| meta::at(old, path) == meta::at(new, path))
    {
        return Ok(());
    }
    let namespace = meta::namespace(new);
    let is_binding = new.get("roleRef").is_some();
    let role = |kind: &str| if kind == "ClusterRole" { "clusterroles" } else { "roles" };
    // Whoever may escalate, or bind that role, gives away what he likes.
    let (verb, asked, name) = if is_binding {
        ("bind", role(meta::text(new, "/roleRef/kind")), meta::text(new, "/roleRef/name"))
    } else {
        // As for `create`, a POST has no name.
        ("escalate", resource.name, target.name())
    };
    let wanted =
        Attributes { verb, group: RBAC, resource: asked, namespace, name: name.into(), ..Attributes::default() };
    if access.judge(user, &wanted).await.is_ok() {
        return Ok(());
    }
    let refuse = |why: &str| Err(Status::forbidden(resource.group, resource.name, meta::name(new), why));
    let everything = json!({"rules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}, {"verbs": ["*"], "nonResourceURLs": ["*"]}]});
    if old.get("aggregationRule").or(new.get("aggregationRule")).is_some()
        && !uncovered(access, user, "", &Rule::all_of(&everything)).await?.is_empty()
    {
        return refuse("must have cluster-admin privileges to use the aggregationRule");
    }
    if is_binding && namespace.is_empty() && asked == "roles" {
        return Err(Status::bad_request(format!(
            "a ClusterRoleBinding has no namespace in which to find the Role {name:?}"
        )));
    }
    let given = if is_binding {
        access.policy.read().rules_of(new).ok_or_else(|| Status::not_found(RBAC, resource.name, name))?
    } else {
        Rule::all_of(new).into()
    };
    let missing = uncovered(access, user, namespace, &given).await?;
    if missing.is_empty() {
        return Ok(());
    }
    let mut shown: Vec<String> = missing.iter().map(ToString::to_string).collect();
    shown.sort();
    let groups: Vec<String> = user.groups.iter().map(|group| format!("{group:?}")).collect();
    refuse(&format!(
        "user {:?} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        groups.join(" "),
        shown.join("\n")
    ))
}

/// What rules would give that a user doesn't have. It is found out without the lock: behind a change of roles that waited for that, all
/// requests would.
async fn uncovered(access: &Access, user: &User, namespace: &str, given: &[Rule]) -> Result<Vec<Rule>, Status> {
    /// Some milliseconds' worth.
    const EFFORT_USUAL: usize = 1 << 20;
    let rights = || access.policy.read().rights(user, namespace);
    if rights().effort(given) > EFFORT_USUAL {
        large::meet(large::BYTES_MIN).await?;
    }
    // As they are now: he may have waited long for his turn.
    Ok(rights().uncovered(given))
}
