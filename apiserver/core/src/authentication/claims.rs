//! From a token's claims to a user: each part of him is a claim or an expression in CEL, and rules may refuse either.
//!
//! Source: apiserver `plugin/pkg/authenticator/token/oidc/oidc.go`.

use api::names;
use expressions::{Scope, Type, Val, check};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::strict::{self, demand};
use crate::user::{CREDENTIAL_ID, User};

/// Where the parts of a user come from.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mappings {
    username: Mapping,
    groups: Mapping,
    uid: Mapping,
    extra: Vec<Extra>,
}

/// A claim or an expression; or neither.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mapping {
    claim: String,
    /// It must be given, if only as empty: without one a provider can name the cluster's own users and groups.
    prefix: Option<String>,
    expression: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Extra {
    key: String,
    value_expression: String,
}

/// A claim and its value, or an expression of `claims` and what is told if it doesn't hold.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct ClaimRule {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

/// An expression of `user`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserRule {
    expression: String,
    #[serde(default)]
    message: String,
}

impl Mappings {
    /// Empty if groups come from an expression, or from nowhere.
    pub(super) fn groups_claim(&self) -> &str {
        &self.groups.claim
    }

    /// The user, in no groups but those that the claims give him.
    pub(super) fn user(&self, claims: &Value, rules: &[ClaimRule]) -> Result<User, String> {
        let (seen, mut scope) = (as_go_reads(claims), Scope::default());
        scope.set("claims", Ok(Val::of(&seen, &Value::Null)));
        rules.iter().try_for_each(|rule| rule.hold(claims, &mut scope))?;
        let name = self.username.text("username", claims, &mut scope)?;
        demand(!name.is_empty(), "the username is empty")?;
        let is_unverified = claims.get("email_verified").is_some_and(|verified| verified != true);
        demand(self.username.claim != "email" || !is_unverified, &format!("nobody verified the address {name:?}"))?;
        let mut groups = texts("groups", self.groups.value(claims, &mut scope)?)?;
        // By an empty text an expression says "none".
        groups.retain(|group| !group.is_empty() || !self.groups.claim.is_empty());
        let mut user = User {
            name: self.username.prefixed(&name),
            groups: groups.iter().map(|group| self.groups.prefixed(group)).collect(),
            ..User::default()
        };
        if self.uid.is_given() {
            user.uid = self.uid.text("uid", claims, &mut scope)?;
        }
        // By this the audit log tells a user's tokens apart.
        let id = claims["jti"].as_str().filter(|id| !id.is_empty());
        user.extra.extend(id.map(|id| (CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")])));
        for Extra { key, value_expression } in &self.extra {
            let mut values = texts(key, evaluate(value_expression, &mut scope)?)?;
            values.retain(|value| !value.is_empty());
            user.extra.extend((!values.is_empty()).then(|| (key.clone(), values)));
        }
        Ok(user)
    }

    pub(super) fn check(&self, rules: &[ClaimRule]) -> Result<(), String> {
        demand(self.username.is_given(), ".claimMappings.username: needs a claim or an expression")?;
        for (field, mapping) in [("username", &self.username), ("groups", &self.groups), ("uid", &self.uid)] {
            mapping.check(field != "uid").map_err(|fault| format!(".claimMappings.{field}{fault}"))?;
        }
        strict::each(".claimMappings.extra", &self.extra, Extra::check)?;
        let others =
            self.extra.iter().map(|extra| &extra.value_expression).chain(rules.iter().map(|rule| &rule.expression));
        let is_verified = others
            .chain([&self.username.expression])
            .any(|text| expressions::selects(text, "claims", "email_verified"));
        demand(
            is_verified || !expressions::selects(&self.username.expression, "claims", "email"),
            ".claimMappings.username.expression: takes claims.email, and no expression looks at claims.email_verified",
        )
    }
}

impl Mapping {
    fn is_given(&self) -> bool {
        !self.claim.is_empty() || !self.expression.is_empty()
    }

    /// Null if there is none.
    fn value(&self, claims: &Value, scope: &mut Scope<'_>) -> Result<Value, String> {
        match (self.claim.as_str(), self.expression.as_str()) {
            ("", "") => Ok(Value::Null),
            ("", expression) => evaluate(expression, scope),
            (claim, _) => Ok(claims[claim].clone()),
        }
    }

    fn text(&self, what: &str, claims: &Value, scope: &mut Scope<'_>) -> Result<String, String> {
        match self.value(claims, scope)? {
            Value::String(text) => Ok(text),
            _ => Err(format!("{what}: {}{} is missing, or no string", self.claim, self.expression)),
        }
    }

    fn prefixed(&self, name: &str) -> String {
        [self.prefix.as_deref().unwrap_or(""), name].concat()
    }

    fn check(&self, has_prefix: bool) -> Result<(), String> {
        demand(self.claim.is_empty() || self.expression.is_empty(), ": has both a claim and an expression")?;
        match (has_prefix && !self.claim.is_empty(), &self.prefix) {
            (true, None) => Err(r#".prefix: is needed with a claim; "" is none"#.to_owned()),
            (false, Some(_)) if self.is_given() => {
                Err(".prefix: is only for the claim of a username or of groups".to_owned())
            }
            _ if self.expression.is_empty() => Ok(()),
            _ => of_claims(".expression", &self.expression).map(drop),
        }
    }
}

impl Extra {
    fn check(&self, earlier: &[Self]) -> Result<(), String> {
        let (domain, path) = self.key.split_once('/').unwrap_or_default();
        let is_path = !path.is_empty() && names::dns1123_subdomain(domain).is_empty();
        demand(
            is_path && self.key == self.key.to_lowercase(),
            ".key: must be in lower case, and like example.com/name",
        )?;
        // Nodes and pods are trusted by such keys.
        let is_reserved = [".k8s.io", ".kubernetes.io"].iter().any(|own| format!(".{domain}").ends_with(own));
        demand(!is_reserved, ".key: k8s.io and kubernetes.io are reserved")?;
        demand(earlier.iter().all(|other| other.key != self.key), ".key: is named twice")?;
        of_claims(".valueExpression", &self.value_expression).map(drop)
    }
}

impl ClaimRule {
    fn hold(&self, claims: &Value, scope: &mut Scope<'_>) -> Result<(), String> {
        let Self { claim, required_value, expression, message } = self;
        if claim.is_empty() {
            return hold(expression, message, scope);
        }
        demand(claims[claim] == *required_value, &format!("the claim {claim:?} is not {required_value:?}"))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match [&self.claim, &self.required_value, &self.expression, &self.message].map(|text| !text.is_empty()) {
            [true, _, false, false] => Ok(()),
            [false, false, true, _] => is_rule(&of_claims(".expression", &self.expression)?),
            _ => Err(": is either a claim and its requiredValue, or an expression and its message".to_owned()),
        }
    }
}

impl UserRule {
    pub(super) fn hold(rules: &[Self], user: &User) -> Result<(), String> {
        let seen = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        let mut scope = Scope::default();
        scope.set("user", Ok(Val::of(&seen, &Value::Null)));
        rules.iter().try_for_each(|rule| hold(&rule.expression, &rule.message, &mut scope))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let (text, texts) = (json!({"type": "string"}), json!({"type": "array", "items": {"type": "string"}}));
        let schema = json!({"type": "object", "properties": {"username": text, "uid": text, "groups": texts,
            "extra": {"type": "object", "additionalProperties": texts}}});
        let known = check::expression(&self.expression, &[("user", Type::of(&schema))]);
        is_rule(&known.map_err(|why| format!(".expression: {why}"))?.ty)
    }
}

/// The type of an expression that may speak of `claims`.
fn of_claims(field: &str, expression: &str) -> Result<Type<'static>, String> {
    let claims = Type::generic("map", [Type::named("string"), Type::DYN]);
    check::expression(expression, &[("claims", claims)]).map(|known| known.ty).map_err(|why| format!("{field}: {why}"))
}

fn is_rule(ty: &Type<'_>) -> Result<(), String> {
    demand(ty.may_be(&["bool"]), &format!(".expression: must be a bool, not {ty}"))
}

fn hold(expression: &str, message: &str, scope: &mut Scope<'_>) -> Result<(), String> {
    demand(evaluate(expression, scope)? == true, &format!("'{expression}' doesn't hold. {message}"))
}

fn evaluate(expression: &str, scope: &mut Scope<'_>) -> Result<Value, String> {
    scope.json(expression).map_err(|why| format!("'{expression}' fails: {why}"))
}

/// Of one text, a list of them, or null.
fn texts(what: &str, value: Value) -> Result<Vec<String>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(one) => Ok(vec![one]),
        other => serde_json::from_value(other).map_err(|_| format!("{what}: is neither a string nor a list of them")),
    }
}

/// Every number is a double there, and expressions are written for that.
fn as_go_reads(value: &Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().into(),
        Value::Array(list) => list.iter().map(as_go_reads).collect(),
        Value::Object(map) => map.iter().map(|(name, inner)| (name.clone(), as_go_reads(inner))).collect(),
        other => other.clone(),
    }
}
