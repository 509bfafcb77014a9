//! Errors as Kubernetes tells them: `meta/v1` Status.
//!
//! Clients act on reason and code, people read the message: all three are
//! upstream's. Source: apimachinery `pkg/api/errors/errors.go`.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use serde_json::{Map, Value, json};

/// One fault of an invalid object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    reason: &'static str,
    field: String,
    message: String,
}

impl Cause {
    /// A fault: its reason (`FieldValueInvalid`), the field's path, what is wrong.
    pub fn new(reason: &'static str, field: impl Into<String>, message: impl Into<String>) -> Self {
        Self { reason, field: field.into(), message: message.into() }
    }

    /// A fault whose reason follows from how its message begins. Source: `field.ErrorType.String`.
    pub fn worded(field: impl Into<String>, message: impl Into<String>) -> Self {
        let message = message.into();
        let reason = match message.split(':').next() {
            Some("Required value") => "FieldValueRequired",
            Some("Forbidden") => "FieldValueForbidden",
            Some("Unsupported value") => "FieldValueNotSupported",
            Some("Duplicate value") => "FieldValueDuplicate",
            Some("Too long") => "FieldValueTooLong",
            Some("Too many") => "FieldValueTooMany",
            _ => "FieldValueInvalid",
        };
        Self::new(reason, field, message)
    }

    /// What kind of fault it is.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        self.reason
    }

    fn to_json(&self) -> Value {
        json!({"reason": self.reason, "message": self.message, "field": self.field})
    }

    /// Where the fault is.
    #[must_use]
    pub fn field(&self) -> &str {
        &self.field
    }

    /// The same fault of a part that stands at a place.
    #[must_use]
    pub fn below(self, place: &str) -> Self {
        // Go's name of no field.
        let is_whole = matches!(self.field.as_str(), "" | "<nil>");
        let field = if is_whole { place.to_owned() } else { format!("{place}.{}", self.field) };
        Self { field, ..self }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// A refusal or failure. Its text is the message. One pointer wide, as an error should be.
#[derive(Debug, Clone, PartialEq)]
pub struct Status(Box<Content>);

#[derive(Debug, Clone, PartialEq)]
struct Content {
    code: u16,
    reason: Cow<'static, str>,
    message: String,
    details: Map<String, Value>,
    continue_token: Option<String>,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Status {}

/// Faults in one text: one as it is, several in brackets. Source: apimachinery `pkg/util/errors`.
#[must_use]
pub fn aggregate(faults: &[String]) -> String {
    match faults {
        [one] => one.clone(),
        all => format!("[{}]", all.join(", ")),
    }
}

/// `deployments.apps`, or `pods` in the core group.
fn qualified(group: &str, resource: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

impl Status {
    fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self(Box::new(Content { code, reason: reason.into(), message, details: Map::new(), continue_token: None }))
    }

    fn about(mut self, group: &str, resource: &str, name: &str) -> Self {
        for (field, value) in [("name", name), ("group", group), ("kind", resource)] {
            if !value.is_empty() {
                self.0.details.insert(field.to_owned(), value.into());
            }
        }
        self
    }

    /// Clients repeat a request by themselves if they are told when: 0 tells nothing.
    #[must_use]
    pub fn retry_after(mut self, seconds: u32) -> Self {
        if seconds > 0 {
            self.0.details.insert("retryAfterSeconds".to_owned(), seconds.into());
        }
        self
    }

    /// The same, with what it was about before its message.
    #[must_use]
    pub fn context(mut self, what: &str) -> Self {
        self.0.message = format!("{what}: {}", self.0.message);
        self
    }

    /// 404: the object isn't there.
    #[must_use]
    pub fn not_found(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} {name:?} not found", qualified(group, resource));
        Self::new(404, "NotFound", message).about(group, resource, name)
    }

    /// 404: nothing is served there.
    #[must_use]
    pub fn not_found_generic(message: impl Into<String>) -> Self {
        Self::new(404, "NotFound", message)
    }

    /// 409: an object of the name is there already.
    #[must_use]
    pub fn already_exists(group: &str, resource: &str, name: &str) -> Self {
        let message = format!("{} {name:?} already exists", qualified(group, resource));
        Self::new(409, "AlreadyExists", message).about(group, resource, name)
    }

    /// 409: the object isn't as the writer thought.
    #[must_use]
    pub fn conflict(group: &str, resource: &str, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {why}", qualified(group, resource));
        Self::new(409, "Conflict", message).about(group, resource, name)
    }

    /// 409: an apply would change what others own. `causes` are fields, and who owns each.
    #[must_use]
    pub fn apply_conflict(message: String, causes: Vec<(String, String)>) -> Self {
        let status = Self::new(409, "Conflict", message);
        let cause = |(field, message)| Cause { reason: "FieldManagerConflict", field, message };
        causes.into_iter().map(cause).fold(status, |status, cause| status.with_cause(&cause))
    }

    /// Tells a cause that is about no field.
    #[must_use]
    pub fn because(mut self, reason: &str, why: &str) -> Self {
        self.0.details.insert("causes".to_owned(), json!([{"reason": reason, "message": why}]));
        self
    }

    /// Tells one cause more.
    #[must_use]
    pub fn with_cause(mut self, cause: &Cause) -> Self {
        let causes = self.0.details.entry("causes").or_insert_with(|| json!([]));
        if let Some(causes) = causes.as_array_mut() {
            causes.push(cause.to_json());
        }
        self
    }

    /// 422: the object's content is at fault. `kind` is the object's kind.
    #[must_use]
    pub fn invalid(group: &str, kind: &str, name: &str, causes: Vec<Cause>) -> Self {
        let mut seen = HashSet::new();
        let texts: Vec<String> = causes.iter().map(Cause::to_string).filter(|text| seen.insert(text.clone())).collect();
        let list = aggregate(&texts);
        let message = format!("{} {name:?} is invalid: {list}", qualified(group, kind));
        let mut status = Self::new(422, "Invalid", message).about(group, kind, name);
        status.0.details.insert("causes".to_owned(), causes.iter().map(Cause::to_json).collect());
        status
    }

    /// One refusal of an invalid object with the faults that two checks have found. Of other refusals the first counts.
    #[must_use]
    pub fn and(mut self, other: &Self) -> Self {
        fn parts(message: &str) -> Option<(&str, &str)> {
            let (object, list) = message.split_once(" is invalid: ")?;
            Some((object, list.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(list)))
        }
        let Content { message, details, .. } = &mut *self.0;
        if let Some(((object, first), (_, second))) = parts(message).zip(parts(&other.0.message))
            && let Some((Value::Array(causes), Value::Array(more))) =
                details.get_mut("causes").zip(other.0.details.get("causes"))
        {
            *message = format!("{object} is invalid: [{first}, {second}]");
            causes.extend_from_slice(more);
        }
        self
    }

    /// 403: a namespace takes nothing more because it is to go. Clients tell it by its cause.
    #[must_use]
    pub fn terminating(group: &str, resource: &str, name: &str, namespace: &str) -> Self {
        let why = format!("unable to create new content in namespace {namespace} because it is being terminated");
        let mut status = Self::forbidden(group, resource, name, &why);
        let cause = Cause::new(
            "NamespaceTerminating",
            "metadata.namespace",
            format!("namespace {namespace} is being terminated"),
        );
        status.0.details.insert("causes".to_owned(), json!([cause.to_json()]));
        status
    }

    /// 422: a request's options are at fault.
    #[must_use]
    pub fn invalid_options(kind: &str, why: &str) -> Self {
        let (field, message) = why.split_once(": ").unwrap_or(("", why));
        Self::invalid("meta.k8s.io", kind, "", vec![Cause::worded(field, message)])
    }

    /// 400: the request can't be understood.
    #[must_use]
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 401: nobody knows who is asking.
    #[must_use]
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(401, "Unauthorized", message)
    }

    /// 403: not allowed. Without a name a collection is meant, without a resource a path.
    #[must_use]
    pub fn forbidden(group: &str, resource: &str, name: &str, why: &str) -> Self {
        let message = match (resource, name) {
            ("", _) => format!("forbidden: {why}"),
            (_, "") => format!("{} is forbidden: {why}", qualified(group, resource)),
            _ => format!("{} {name:?} is forbidden: {why}", qualified(group, resource)),
        };
        Self::new(403, "Forbidden", message).about(group, resource, name)
    }

    /// A refusal in the words of an admission policy; `reason` is what it wants clients to act on, `Invalid` if empty.
    #[must_use]
    pub fn refused_by_policy(group: &str, resource: &str, name: &str, why: &str, reason: &str) -> Self {
        let (code, reason) = match reason {
            "Unauthorized" => (401, "Unauthorized"),
            "Forbidden" => (403, "Forbidden"),
            "RequestEntityTooLarge" => (413, "RequestEntityTooLarge"),
            _ => (422, "Invalid"),
        };
        let mut status = Self::forbidden(group, resource, name, why);
        (status.0.code, status.0.reason) = (code, reason.into());
        status.0.details.insert("causes".to_owned(), json!([{"message": why}]));
        status
    }

    /// 403: a mutating policy couldn't do its work.
    #[must_use]
    pub fn failed_policy(group: &str, resource: &str, name: &str, why: &str, reason: &str) -> Self {
        let mut status = Self::refused_by_policy(group, resource, name, why, reason);
        (status.0.code, status.0.message) = (403, why.to_owned());
        status
    }

    /// A refusal in the words of an admission webhook, which `told` it as a Status.
    #[must_use]
    pub fn refused_by_webhook(told: &Value, message: impl Into<String>) -> Self {
        let code = told["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or(0);
        let mut status = Self::new(code.max(400), "", message);
        status.0.reason = told["reason"].as_str().unwrap_or("").to_owned().into();
        status.0.details = told["details"].as_object().cloned().unwrap_or_default();
        status
    }

    /// 422 without causes, as Kubernetes has it of a JSON patch that doesn't fit.
    #[must_use]
    pub fn unprocessable(message: impl Into<String>) -> Self {
        Self::new(422, "Invalid", message)
    }

    /// 410: the revision asked for is gone; list anew.
    #[must_use]
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// The same 410 with a token by which the list can go on, inconsistently.
    #[must_use]
    pub fn with_continue(mut self, token: String) -> Self {
        self.0.continue_token = Some(token);
        self
    }

    /// 504: not within the time; try again after some seconds.
    #[must_use]
    pub fn timeout(message: impl Into<String>, retry_seconds: u32) -> Self {
        Self::new(504, "Timeout", message).retry_after(retry_seconds)
    }

    /// 504: a revision that the store hasn't reached, so perhaps another store's.
    #[must_use]
    pub fn too_large_version(asked: i64, current: i64) -> Self {
        let status = Self::timeout(format!("Timeout: Too large resource version: {asked}, current: {current}"), 1);
        status.because("ResourceVersionTooLarge", "Too large resource version")
    }

    /// 405 for a verb that a resource doesn't have.
    #[must_use]
    pub fn method_not_allowed(group: &str, resource: &str, verb: &str) -> Self {
        let message = format!("{verb} is not supported on resources of kind {:?}", qualified(group, resource));
        Self::new(405, "MethodNotAllowed", message).about(group, resource, "")
    }

    /// 405 for a method that a path doesn't have.
    #[must_use]
    pub fn method_not_allowed_generic() -> Self {
        Self::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
    }

    /// 406: no answer of the kind that was asked for.
    #[must_use]
    pub fn not_acceptable(message: impl Into<String>) -> Self {
        Self::new(406, "NotAcceptable", message)
    }

    /// 415: a body of an unknown kind.
    #[must_use]
    pub fn unsupported_media_type(message: impl Into<String>) -> Self {
        Self::new(415, "UnsupportedMediaType", message)
    }

    /// 413: too large a body.
    #[must_use]
    pub fn request_entity_too_large(message: impl fmt::Display) -> Self {
        Self::new(413, "RequestEntityTooLarge", format!("Request entity too large: {message}"))
    }

    /// 429: too much at once.
    #[must_use]
    pub fn too_many_requests(message: impl Into<String>, retry_seconds: u32) -> Self {
        Self::new(429, "TooManyRequests", message).retry_after(retry_seconds)
    }

    /// 500: our fault.
    #[must_use]
    pub fn internal(why: impl fmt::Display) -> Self {
        let message = format!("Internal error occurred: {why}");
        let mut status = Self::new(500, "InternalError", message);
        status.0.details.insert("causes".to_owned(), json!([{"message": why.to_string()}]));
        status
    }

    /// 500 without a reason, as Kubernetes has it of what is applied and can't be read.
    #[must_use]
    pub fn untyped(why: impl Into<String>) -> Self {
        Self::new(500, "", why)
    }

    /// 503: not now.
    #[must_use]
    pub fn service_unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    /// The HTTP code.
    #[must_use]
    pub fn code(&self) -> u16 {
        self.0.code
    }

    /// The reason, which clients act on.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.0.reason
    }

    /// Whether it says that an object of the name is there already.
    #[must_use]
    pub fn is_already_exists(&self) -> bool {
        self.0.reason == "AlreadyExists"
    }

    /// After how many seconds to try again, if that may help.
    #[must_use]
    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.0.details.get("retryAfterSeconds").and_then(Value::as_u64).and_then(|s| u32::try_from(s).ok())
    }

    /// The Status object.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let metadata = match &self.0.continue_token {
            Some(token) => json!({"continue": token}),
            None => json!({}),
        };
        let mut out = json!({"kind": "Status", "apiVersion": "v1", "metadata": metadata, "status": "Failure",
            "message": self.0.message});
        if !self.0.reason.is_empty() {
            out["reason"] = self.reason().into();
        }
        if !self.0.details.is_empty() {
            out["details"] = self.0.details.clone().into();
        }
        out["code"] = self.0.code.into();
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_upstreams() {
        assert_eq!(Status::not_found("apps", "deployments", "web").to_string(), r#"deployments.apps "web" not found"#);
        let causes = vec![
            Cause::new("FieldValueRequired", "spec.a", "Required value"),
            Cause::new("FieldValueRequired", "spec.b", "Required value"),
        ];
        let invalid = Status::invalid("", "Pod", "p", causes);
        assert_eq!(invalid.to_string(), r#"Pod "p" is invalid: [spec.a: Required value, spec.b: Required value]"#);
        assert_eq!(invalid.to_json()["details"]["causes"][1]["field"], "spec.b");
        assert_eq!(invalid.to_json()["code"], 422);
    }
}
