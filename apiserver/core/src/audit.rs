//! The audit log: who asked for what, and what came of it.
//!
//! Source: `audit.k8s.io/v1`.

mod policy;

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};

pub use self::policy::{Level, Policy, Stage, Wanted};
use crate::admission::webhook;
use crate::authorization::impersonation::Mode;
use crate::meta;
use crate::request::ResourcePath;
use crate::user::User;

/// Of each text of a Status and of a reference, and the causes of a Status. A refusal repeats what was sent several times, and a few
/// of megabytes would push all else out of the files that are kept.
const TEXT_BYTES_MAX: usize = 8 << 10;
const CAUSES_MAX: usize = 32;

/// A request, as the log tells it.
#[derive(Debug)]
pub struct Entry<'a> {
    /// What is written of it.
    pub wanted: Wanted,
    /// How far it is.
    pub stage: Stage,
    /// A UID of its own.
    pub id: &'a str,
    /// Path and query.
    pub uri: &'a str,
    /// What was asked for.
    pub verb: &'a str,
    /// By whom.
    pub user: &'a User,
    /// Whom he acted as, if that is another, and how.
    pub impersonated: Option<&'a (User, Mode)>,
    /// Where he is, behind those that he says the request came by; none within the server.
    pub addresses: &'a [IpAddr],
    /// His program.
    pub agent: &'a str,
    /// The resource, if one was meant.
    pub place: Option<&'a ResourcePath>,
    /// What was sent, and what was answered; null if that isn't known or wanted.
    pub bodies: [Value; 2],
    /// The HTTP code of the answer.
    pub code: u16,
    /// When it came and when it was answered, RFC 3339 with microseconds.
    pub times: [&'a str; 2],
    /// What authorizers and admission had to say.
    pub annotations: BTreeMap<String, String>,
}

impl Entry<'_> {
    /// An Event of `audit.k8s.io/v1`.
    pub fn to_json(mut self) -> Value {
        self.annotations.retain(|key, _| self.wanted.level >= Level::Request || !key.starts_with(webhook::PATCHES));
        let mut event = json!({"kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": format!("{:?}", self.wanted.level),
            "auditID": self.id, "stage": format!("{:?}", self.stage), "requestURI": self.uri, "verb": self.verb,
            "user": if self.user.name.is_empty() { json!({}) } else { self.user.to_json() }});
        if let Some((user, mode)) = self.impersonated {
            event["impersonatedUser"] = user.to_json();
            if let Some(constraint) = mode.constraint() {
                event["authenticationMetadata"] = json!({"impersonationConstraint": constraint});
            }
        }
        if !self.addresses.is_empty() {
            event["sourceIPs"] = json!(self.addresses);
        }
        event["userAgent"] = self.agent.into();
        // A patch is no object: it is shown as it came.
        let ([sent, answered], is_object, omits) = (self.bodies, self.verb != "patch", self.wanted.omit_managed_fields);
        let (sent, mut answered) = (bare(sent, omits && is_object), bare(answered, omits));
        if let Some(place) = self.place {
            event["objectRef"] = reference(place, if is_object { &sent } else { &Value::Null });
            shorten(&mut event["objectRef"]);
        }
        let status = match &mut answered {
            told if told["kind"] == "Status" && told["apiVersion"] == "v1" => {
                shorten(told);
                let mut status = told.clone();
                if let Some(status) = status.as_object_mut() {
                    status.retain(|field, _| !matches!(field.as_str(), "kind" | "apiVersion"));
                    // That of a deletion that succeeded has none.
                    status.entry("code").or_insert(self.code.into());
                }
                status
            }
            _ => json!({"metadata": {}, "code": self.code}),
        };
        if self.stage != Stage::RequestReceived {
            event["responseStatus"] = status;
        }
        for (field, body, least) in
            [("requestObject", sent, Level::Request), ("responseObject", answered, Level::RequestResponse)]
        {
            if self.wanted.level >= least && !body.is_null() {
                event[field] = body;
            }
        }
        event["requestReceivedTimestamp"] = self.times[0].into();
        event["stageTimestamp"] = self.times[1].into();
        if !self.annotations.is_empty() {
            event["annotations"] = json!(self.annotations);
        }
        event
    }
}

fn shorten(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > TEXT_BYTES_MAX => {
            *text = format!("{}...TRUNCATED", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        }
        Value::Array(causes) => {
            causes.truncate(CAUSES_MAX);
            causes.iter_mut().for_each(shorten);
        }
        Value::Object(map) => map.values_mut().for_each(shorten),
        _ => {}
    }
}

fn bare(mut body: Value, omit_managed_fields: bool) -> Value {
    if omit_managed_fields {
        let items = body.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten();
        // What was sent may be anything.
        let of_items = items.filter_map(|item| item.get_mut("metadata")?.as_object_mut());
        of_items.for_each(|metadata| drop(metadata.remove("managedFields")));
        if let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    }
    body
}

fn reference(place: &ResourcePath, sent: &Value) -> Value {
    let name = place.name.as_deref().unwrap_or_else(|| meta::name(sent));
    let parts = [
        ("resource", place.resource.as_str()),
        ("namespace", place.namespace.as_deref().unwrap_or("")),
        ("name", name),
        ("uid", meta::uid(sent)),
        ("apiGroup", &place.group),
        ("apiVersion", &place.version),
        ("resourceVersion", meta::resource_version(sent)),
        ("subresource", place.subresource.as_deref().unwrap_or("")),
    ];
    parts
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(field, value)| (field.to_owned(), Value::from(value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request;

    #[test]
    fn owners_are_omitted_of_whatever_was_sent() {
        let sent = json!({"items": [1, "a", [], null, {"metadata": {"managedFields": []}}]});
        assert_eq!(bare(sent, true), json!({"items": [1, "a", [], null, {"metadata": {}}]}));
    }

    #[test]
    fn an_entry_is_an_event_of_upstreams() {
        let (place, user) = (request::parse("/apis/apps/v1/namespaces/a/deployments"), User::authenticated("eve", []));
        let object = json!({"kind": "Deployment", "metadata": {"name": "d", "managedFields": []}});
        let wanted = Wanted { level: Level::Request, omit_managed_fields: true, omitted: [false; 4] };
        let entry = Entry {
            wanted,
            stage: Stage::ResponseComplete,
            id: "1",
            uri: "/apis/apps/v1/namespaces/a/deployments?dryRun=All",
            verb: "create",
            user: &user,
            impersonated: None,
            addresses: &[],
            agent: "kubectl",
            place: place.as_ref(),
            bodies: [object.clone(), object],
            code: 201,
            annotations: Default::default(),
            times: ["2026-01-01T00:00:00.000000Z", "2026-01-01T00:00:00.002000Z"],
        };
        let event = entry.to_json();
        let reference =
            json!({"resource": "deployments", "namespace": "a", "name": "d", "apiGroup": "apps", "apiVersion": "v1"});
        assert_eq!(event["objectRef"], reference);
        assert_eq!(event["requestObject"], json!({"kind": "Deployment", "metadata": {"name": "d"}}));
        assert!(event.get("responseObject").is_none());
        assert_eq!(event["responseStatus"]["code"], 201);
    }
}
