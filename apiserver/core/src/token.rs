//! Tokens of service accounts: what one is asked for, what it says, whom it proves.
//!
//! Signing and checking signatures is the shell's work, as is finding the objects that a token is bound to.
//! Source: `pkg/serviceaccount/claims.go`, `pkg/registry/core/serviceaccount/storage/token.go`; KEP-1205.

use std::collections::BTreeSet;

use api::status::{Cause, Status};
use serde_json::{Value, json};

use crate::admission::service_account::MOUNTED_SECONDS;
use crate::meta;
use crate::user::User;

const HOUR: i64 = 3600;
const SECONDS_MIN: i64 = 600;
const SECONDS_MAX: i64 = 1 << 32;
/// A mounted token holds this long although its hour is over: for clients that read it but once.
const EXTENDED: i64 = 365 * 24 * HOUR;
/// What is bound to an object that is being deleted holds this long after its grace period.
const AFTER_DELETION: i64 = 60;

/// An object that a token is bound to: with it the token ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    /// `pods`, `nodes` or `secrets`.
    pub resource: &'static str,
    /// Its name.
    pub name: String,
    /// Its uid; empty if any will do.
    pub uid: String,
}

/// What a TokenRequest asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Who shall take the token.
    pub audiences: Vec<String>,
    /// How long it is to hold.
    pub seconds: i64,
    /// What it is bound to.
    pub bound: Option<Bound>,
}

fn strings(list: &[Value]) -> Vec<String> {
    list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Gives a TokenRequest the lifetime that it has if it names none, for admission to see.
pub fn default(request: &mut Value) {
    if meta::at(request, "/spec/expirationSeconds").is_none() {
        meta::put(request, "/spec/expirationSeconds", HOUR.into());
    }
}

impl Wanted {
    /// Reads a TokenRequest; one without audiences is meant for the API itself.
    ///
    /// # Errors
    /// 422 for a duration or an object that can't be.
    pub fn of(request: &Value, own_audiences: &[String]) -> Result<Self, Status> {
        let invalid = |field: &str, why: String| {
            let cause = Cause::new("FieldValueInvalid", field, format!("Invalid value: {why}"));
            Err(Status::invalid("authentication.k8s.io", "TokenRequest", "", vec![cause]))
        };
        let seconds = meta::at(request, "/spec/expirationSeconds").and_then(Value::as_i64).unwrap_or(HOUR);
        if seconds < SECONDS_MIN {
            let why = format!("{seconds}: may not specify a duration less than 10 minutes");
            return invalid("spec.expirationSeconds", why);
        }
        if seconds > SECONDS_MAX {
            let why = format!("{seconds}: may not specify a duration larger than 2^32 seconds");
            return invalid("spec.expirationSeconds", why);
        }
        let bound = match meta::at(request, "/spec/boundObjectRef") {
            None => None,
            Some(reference) => {
                let kind = meta::text(reference, "/kind");
                let version = meta::text(reference, "/apiVersion");
                let (group, version) = version.split_once('/').unwrap_or(("", version));
                let resource = match (group, kind) {
                    ("", "Pod") => "pods",
                    ("", "Node") => "nodes",
                    ("", "Secret") => "secrets",
                    _ => {
                        return Err(Status::bad_request(format!(
                            "cannot bind token to object of type {group}/{version}, Kind={kind}"
                        )));
                    }
                };
                let text = |field: &str| meta::text(reference, field).to_owned();
                Some(Bound { resource, name: text("/name"), uid: text("/uid") })
            }
        };
        let audiences = strings(meta::items(request, "/spec/audiences"));
        Ok(Self { audiences: if audiences.is_empty() { own_audiences.to_vec() } else { audiences }, seconds, bound })
    }

    /// Makes it hold for so many seconds at most; returns a warning if more were asked for.
    pub fn shorten(&mut self, most: i64) -> Option<String> {
        let asked = self.seconds;
        self.seconds = asked.min(most);
        (asked > most).then(|| format!("requested expiration of {asked} seconds shortened to {most} seconds"))
    }
}

/// Who makes tokens, when, and how this one is called.
#[derive(Debug, Clone, Copy)]
pub struct Making<'a> {
    /// The issuer's URL.
    pub issuer: &'a str,
    /// Who takes tokens of the API itself.
    pub own_audiences: &'a [String],
    /// Whether a mounted token outlives its hour.
    pub extends: bool,
    /// Now, in seconds since the epoch.
    pub unix: i64,
    /// A fresh id.
    pub id: &'a str,
}

/// What a token says. `object` is what it is bound to, `node` the Node of the pod that it is bound to, if there is one.
///
/// # Errors
/// 400 or 409 if the object isn't the one that was meant, or a pod acts as another account.
pub fn claims(
    account: &Value,
    wanted: &Wanted,
    object: Option<&Value>,
    node: Option<&Value>,
    making: Making<'_>,
) -> Result<Value, Status> {
    let reference = |object: &Value| json!({"name": meta::name(object), "uid": meta::uid(object)});
    let mut own = json!({"namespace": meta::namespace(account), "serviceaccount": reference(account)});
    if let (Some(bound), Some(object)) = (&wanted.bound, object) {
        let (resource, name, uid) = (bound.resource, meta::name(object), meta::uid(object));
        if !bound.uid.is_empty() && bound.uid != uid {
            let why = format!(
                "the UID in the bound object reference ({}) does not match the UID in record. The object might have been deleted and then recreated",
                bound.uid
            );
            return Err(Status::conflict("", meta::text(object, "/kind"), name, &why));
        }
        if resource == "pods" && meta::text(object, "/spec/serviceAccountName") != meta::name(account) {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                meta::name(account)
            )));
        }
        own[resource.trim_end_matches('s')] = reference(object);
        let runs_on = meta::text(object, "/spec/nodeName");
        if resource == "pods" && !runs_on.is_empty() {
            own["node"] = node.map_or_else(|| json!({"name": runs_on}), reference);
        }
    }
    let mut ends = making.unix + wanted.seconds;
    // Without a pod whose end ends it, nothing but its time would.
    let is_mounted = wanted.seconds == MOUNTED_SECONDS && own.get("pod").is_some();
    if making.extends && is_mounted && wanted.audiences.iter().all(|one| making.own_audiences.contains(one)) {
        own["warnafter"] = ends.into();
        ends = making.unix + EXTENDED;
    }
    let subject = crate::user::service_account_name(meta::namespace(account), meta::name(account));
    Ok(json!({"aud": wanted.audiences, "exp": ends, "iat": making.unix, "iss": making.issuer, "jti": making.id,
        "kubernetes.io": own, "nbf": making.unix, "sub": subject}))
}

/// An object that must still be there for a token to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needed {
    /// Plural name, of the core group.
    pub resource: &'static str,
    /// Empty for nodes.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
}

impl Needed {
    /// What [`Needed::is_met`] looks at.
    pub const FIELDS: [&'static str; 4] = [
        "/metadata/uid",
        "/metadata/deletionTimestamp",
        "/metadata/deletionGracePeriodSeconds",
        "/metadata/finalizers",
    ];

    /// Whether what is stored under its name still is it.
    pub fn is_met(&self, found: Option<&Value>, unix: i64) -> bool {
        let Some(found) = found else { return false };
        let deleted = meta::field(found, "deletionTimestamp");
        let gone = api::time::parse(deleted).is_ok_and(|(seconds, _)| seconds + AFTER_DELETION < unix);
        // A pod's last mark has a new time, which is to bring no token back.
        let is_over = meta::deletion_grace(found) == Some(0) && meta::finalizers(found).is_empty();
        meta::uid(found) == self.uid && !gone && !is_over
    }
}

/// Whom a token proves, and what must still be there. The signature, the issuer, the times and the audience were checked.
/// `None` if it isn't a service account's.
pub fn user(claims: &Value) -> Option<(User, Vec<Needed>)> {
    let own = claims.get("kubernetes.io")?;
    let text = |path: &str| meta::text(own, path).to_owned();
    let (namespace, name, uid) = (text("/namespace"), text("/serviceaccount/name"), text("/serviceaccount/uid"));
    if claims.get("sub")?.as_str()? != crate::user::service_account_name(&namespace, &name) {
        return None;
    }
    let mut user = User::of_service_account(&namespace, &name, &uid);
    let mut needed = vec![Needed { resource: "serviceaccounts", namespace: namespace.clone(), name, uid }];
    let mut say = |key: &str, value: String| {
        user.extra.extend((!value.is_empty()).then(|| (format!("authentication.kubernetes.io/{key}"), vec![value])));
    };
    for (field, resource) in [("pod", "pods"), ("secret", "secrets"), ("node", "nodes")] {
        let (name, uid) = (text(&format!("/{field}/name")), text(&format!("/{field}/uid")));
        if name.is_empty() {
            continue;
        }
        if field != "secret" {
            say(&format!("{field}-name"), name.clone());
            say(&format!("{field}-uid"), uid.clone());
        }
        // A pod's node is told, not asked for: the pod may outlive its object for a while.
        if field != "node" || needed.len() == 1 {
            let namespace = if field == "node" { String::new() } else { namespace.clone() };
            needed.push(Needed { resource, namespace, name, uid });
        }
    }
    if let Some(id) = claims.get("jti").and_then(Value::as_str) {
        say("credential-id", format!("JTI={id}"));
    }
    Some((user, needed))
}

/// Those of the `wanted` audiences that a token is `meant` for. Whoever asks for a token or a review may name 100,000.
pub fn among(wanted: &[String], meant: &[impl AsRef<str>]) -> Vec<String> {
    let meant: BTreeSet<&str> = meant.iter().map(AsRef::as_ref).collect();
    wanted.iter().filter(|one| meant.contains(one.as_str())).cloned().collect()
}

/// Why a token that was signed here proves nobody to one of `audiences` at this second, for whoever has it reviewed.
pub fn objection(claims: &Value, audiences: &[String], unix: i64) -> String {
    let meant = strings(meta::items(claims, "/aud"));
    let go = |list: &[String]| Vec::from_iter(list.iter().map(|one| format!("{one:?}"))).join(" ");
    if among(audiences, &meant).is_empty() {
        format!("token audiences [{}] is invalid for the target audiences [{}]", go(&meant), go(audiences))
    } else if claims["exp"].as_i64().is_some_and(|ends| ends < unix) {
        "service account token has expired".to_owned()
    } else if claims["nbf"].as_i64().is_some_and(|begins| begins > unix) {
        "service account token is not valid yet".to_owned()
    } else {
        "service account token has been invalidated".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn account() -> Value {
        json!({"metadata": {"name": "robot", "namespace": "a", "uid": "u1"}})
    }

    fn pod() -> Value {
        json!({"metadata": {"name": "p", "uid": "u2"}, "spec": {"serviceAccountName": "robot"}})
    }

    fn made(request: Value, object: Option<&Value>) -> Result<Value, Status> {
        let audiences = ["https://api".to_owned()];
        let making = Making { issuer: "https://api", own_audiences: &audiences, extends: true, unix: NOW, id: "j" };
        claims(&account(), &Wanted::of(&request, &audiences)?, object, None, making)
    }

    #[test]
    fn a_token_proves_its_account_and_what_it_is_bound_to() {
        let request =
            json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": "p", "uid": "u2"}}});
        let claims = made(request, Some(&pod())).expect("valid");
        assert_eq!((claims["exp"].as_i64(), &claims["aud"]), (Some(NOW + 3600), &json!(["https://api"])));
        let (user, needed) = user(&claims).expect("an account");
        assert_eq!(user.name, "system:serviceaccount:a:robot");
        assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"]);
        assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["p"]);
        let resources: Vec<_> = needed.iter().map(|needed| needed.resource).collect();
        assert_eq!(resources, ["serviceaccounts", "pods"]);
        assert!(needed[0].is_met(Some(&account()), NOW));
        assert!(!needed[0].is_met(Some(&json!({"metadata": {"uid": "another"}})), NOW));
        assert!(!needed[0].is_met(None, NOW));
        let going = json!({"metadata": {"uid": "u2", "deletionTimestamp": "2027-01-15T08:00:00Z"}});
        assert!(needed[1].is_met(Some(&going), NOW) && !needed[1].is_met(Some(&going), NOW + 61));
        let mut over = going;
        over["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        assert!(!needed[1].is_met(Some(&over), NOW));
        over["metadata"]["finalizers"] = json!(["a.io/a"]);
        assert!(needed[1].is_met(Some(&over), NOW));
    }

    #[test]
    fn a_token_is_not_bound_to_what_is_not_meant() {
        let bound = |uid: &str| json!({"spec": {"boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": "p", "uid": uid}}});
        assert_eq!(made(bound("older"), Some(&pod())).expect_err("another pod").code(), 409);
        let mut others = pod();
        others["spec"]["serviceAccountName"] = "default".into();
        assert_eq!(made(bound("u2"), Some(&others)).expect_err("another account").code(), 400);
        let kind = json!({"spec": {"boundObjectRef": {"kind": "Service", "apiVersion": "v1", "name": "s"}}});
        assert_eq!(made(kind, None).expect_err("no such binding").code(), 400);
        assert_eq!(made(json!({"spec": {"expirationSeconds": 5}}), None).expect_err("too short").code(), 422);
    }

    /// Clients that read a mounted token once go on for a year, and are told to read it again.
    #[test]
    fn a_mounted_token_outlives_its_hour() {
        let mut request = json!({"spec": {"expirationSeconds": MOUNTED_SECONDS}});
        assert_eq!(made(request.clone(), None).expect("valid")["exp"], NOW + MOUNTED_SECONDS, "it is no pod's");
        request["spec"]["boundObjectRef"] = json!({"kind": "Pod", "apiVersion": "v1", "name": "p"});
        let claims = made(request.clone(), Some(&pod())).expect("valid");
        assert_eq!(claims["exp"], NOW + EXTENDED);
        assert_eq!(claims["kubernetes.io"]["warnafter"], NOW + MOUNTED_SECONDS);
        request["spec"]["audiences"] = json!(["vault"]);
        assert_eq!(made(request, Some(&pod())).expect("valid")["exp"], NOW + MOUNTED_SECONDS);
    }

    /// Pair by pair this would take minutes.
    #[test]
    fn of_many_audiences_those_that_were_meant_are_found_in_the_order_that_was_asked() {
        let names = |numbers: &mut dyn Iterator<Item = u32>| Vec::from_iter(numbers.map(|number| number.to_string()));
        let (wanted, meant) = (names(&mut (0..200_002).rev()), names(&mut (200_000..400_000)));
        assert_eq!(among(&wanted, &meant), ["200001", "200000"]);
    }

    #[test]
    fn who_signs_for_himself_alone_is_nobody() {
        assert_eq!(user(&json!({"sub": "system:admin", "kubernetes.io": {"namespace": "a"}})), None);
        assert_eq!(user(&json!({"sub": "system:admin"})), None);
    }
}
