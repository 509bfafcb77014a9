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
/// A step keeps its argument under its own name; `serviceAccount` keeps its second here.
const ACCOUNT_NAME: &str = "serviceAccountName";

fn check<'a>(act: &Act<'_>, asked: &Val<'_>, verb: &str) -> Val<'a> {
    let names = ["group", "resource", "subresource", "namespace", "name", "path", "fieldSelector", "labelSelector"];
    let said = names.map(|name| asked.field(name));
    let [group, resource, subresource, namespace, name, path, fields, labels] =
        said.each_ref().map(|said| said.as_ref().and_then(Val::as_str).unwrap_or(""));
    let mut wanted =
        Attributes { verb, group, resource, subresource, namespace, name: name.into(), path, ..Attributes::default() }
            .narrowed(fields);
    [wanted.fields, wanted.labels] = [fields, labels].map(|text| Selector::Text(text.into()));
    let account = asked.field("serviceAccount").zip(asked.field(ACCOUNT_NAME));
    let account =
        account.and_then(|(namespace, name)| Some(User::of_service_account(namespace.as_str()?, name.as_str()?, "")));
    let judged = act.authorizer.0(account.as_ref().unwrap_or(act.user), &wanted);
    let allowed = judged.is_ok();
    let (reason, error) = match judged {
        Ok(reason) => (reason, String::new()),
        Err(denial) => (denial.reason.clone(), denial.error()),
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
        // A step costs one: it shares its texts, and copies no map that is larger than steps make it.
        [Val::Map(asked), said @ ..] if asked.len() <= METHODS.len() => {
            let mut asked = asked.clone();
            for (key, text) in [name, ACCOUNT_NAME].into_iter().zip(said) {
                Rc::make_mut(&mut asked).insert(key.into(), text.as_str().is_some().then(|| text.clone())?);
            }
            Some(Val::Map(asked))
        }
        _ => None,
    }));
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// A step costs one, and a loop may keep what each has made.
    #[test]
    fn a_step_copies_nothing_that_may_be_large() {
        let pods = api::resources::find("", "v1", "pods").expect("pods");
        let (user, text) = (User::authenticated("ann", []), Value::from("a"));
        let authorizer = Authorizer(Arc::new(|user, _| Ok(user.name.to_string())));
        let act = Act {
            operation: "CREATE",
            resource: pods,
            subresource: "",
            namespace: "a",
            name: "p",
            user: &user,
            old: &Value::Null,
            new: &Value::Null,
            options: &Value::Null,
            versions: &[],
            shown: pods,
            namespace_object: &Value::Null,
            authorizer: &authorizer,
        };
        let mut scope = Scope::default();
        add(&mut scope, &act);
        scope.set("text", Ok(Val::of(&text, &Value::Null)));
        for step in ["authorizer.group(text)", "authorizer.serviceAccount(text, text)"] {
            let Ok(Val::Map(asked)) = scope.run(step) else { panic!("{step} makes no map") };
            for said in asked.values().filter_map(Val::as_str) {
                assert_eq!(Some(said.as_ptr()), text.as_str().map(str::as_ptr), "{step}");
            }
        }
        assert!(scope.run("dyn(lists.range(100).transformMap(i, n, n)).group('')").is_err());
        let who = scope.message(Some("authorizer.serviceAccount(text, 'robot').path('/').check('get').reason()"));
        assert_eq!(who.as_deref(), Some("system:serviceaccount:a:robot"));
    }
}
