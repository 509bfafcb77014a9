//! `authorizer` in expressions: what the user of a write, or a service account, may do.
//!
//! `authorizer.group('apps').resource('deployments').namespace('a').check('delete').allowed()`, and
//! `authorizer.requestResource.check('mark').allowed()`. Each step is a map that the next one adds to.
//! Source: apiserver `pkg/cel/library/authz.go`.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use expressions::{Scope, Val};

use super::act::Act;
use crate::authorization::{Attributes, Denial, Selector};
use crate::user::User;

type Judge = dyn Fn(&User, &Attributes<'_>) -> Result<String, Denial> + Send + Sync;

/// Who says what users may do: why they may, or why not.
#[derive(Clone)]
pub struct Authorizer(pub Arc<Judge>);

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authorizer")
    }
}

/// What expressions may call of it.
const METHODS: [&str; 14] = [
    "serviceAccount",
    "group",
    "resource",
    "subresource",
    "namespace",
    "name",
    "path",
    "fieldSelector",
    "labelSelector",
    "check",
    "allowed",
    "reason",
    "errored",
    "error",
];

fn check<'a>(act: &Act<'_>, asked: &Val<'_>, verb: &str) -> Val<'a> {
    let names = [
        "group",
        "resource",
        "subresource",
        "namespace",
        "name",
        "path",
        "fieldSelector",
        "labelSelector",
        "serviceAccount",
    ];
    let said = names.map(|name| asked.field(name));
    let [group, resource, subresource, namespace, name, path, fields, labels, account] =
        said.each_ref().map(|said| said.as_ref().and_then(Val::as_str).unwrap_or(""));
    let mut wanted =
        Attributes { verb, group, resource, subresource, namespace, name: name.into(), path, ..Attributes::default() }
            .narrowed(fields);
    [wanted.fields, wanted.labels] = [fields, labels].map(|text| Selector::Text(text.into()));
    let account = account.split_once('/').map(|(namespace, name)| User::of_service_account(namespace, name, ""));
    let judged = act.authorizer.0(account.as_ref().unwrap_or(act.user), &wanted);
    let allowed = judged.is_ok();
    let (reason, error) = match judged {
        Ok(reason) | Err(Denial::Forbidden(reason) | Denial::Denied(reason)) => (reason, String::new()),
        Err(Denial::Unanswered(error)) => (String::new(), error),
    };
    Val::map([
        ("allowed", Val::plain(allowed)),
        ("reason", Val::plain(reason)),
        ("errored", Val::plain(!error.is_empty())),
        ("error", Val::plain(error)),
    ])
}

/// Lets expressions ask about the user of a write.
pub(super) fn add<'a>(scope: &mut Scope<'a>, &act: &Act<'a>) {
    let asked = [
        ("group", act.resource.group),
        ("resource", act.resource.name),
        ("subresource", act.subresource),
        ("namespace", act.namespace),
        ("name", act.name),
    ];
    scope.set(
        "authorizer",
        Ok(Val::map([("requestResource", Val::map(asked.map(|(name, value)| (name, Val::plain(value)))))])),
    );
    scope.methods = Some(Box::new(move |name, args| match args {
        _ if !METHODS.contains(&name) => None,
        [decision] => decision.field(name),
        [asked, verb] if name == "check" => Some(check(&act, asked, verb.as_str()?)),
        [Val::Map(asked), said @ ..] => {
            let mut asked = asked.clone();
            let said: Option<Vec<&str>> = said.iter().map(Val::as_str).collect();
            Rc::make_mut(&mut asked).insert(name.into(), Val::plain(said?.join("/")));
            Some(Val::Map(asked))
        }
        _ => None,
    }));
}
