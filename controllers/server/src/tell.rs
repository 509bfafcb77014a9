//! Telling people what was done for a workload. Nothing depends on it: what can't be told is lost.

use controllers_core::report;
use controllers_core::write::Write;
use futures::future::join_all;
use http::{Method, Request};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::execute::{ExecuteError, JSON, MERGE, Made, Writer, has_code, send, text};
use crate::names;

/// Events of one look at a workload; nobody reads more. Source: client-go's spam filter.
const TOLD_MAX: usize = 25;

/// What is to be told of a write that was made, or failed.
pub(crate) fn event(writer: &Writer, write: &Write, made: &Made, error: Option<&ExecuteError>) -> Option<Value> {
    let subject = writer.subject.as_ref()?;
    let error = error.map(ExecuteError::to_string);
    let name = match write {
        Write::Create(object) => match text(object, "/metadata/name") {
            "" => made.created.last().map_or("", String::as_str),
            name => name,
        },
        Write::Delete(target, ..) => &target.name,
        _ => "",
    };
    let now = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default().to_string();
    report::event(subject, write, error.as_deref().map_or(Ok(name), Err), &now)
}

/// Writes events, all at once.
pub(crate) async fn tell(writer: &Writer, events: Vec<Value>) {
    let all = events.iter().take(TOLD_MAX).map(|event| tell_one(writer, event));
    for error in join_all(all).await.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "an event wasn't written");
    }
}

/// What was said before is counted.
async fn tell_one(writer: &Writer, event: &Value) -> Result<(), ExecuteError> {
    let collection = writer.kinds.collection("v1", "Event", text(event, "/metadata/namespace"))?;
    let error = match send(&writer.client, Method::POST, &collection, JSON, event).await {
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    if !has_code(&error, 409) {
        return Err(error);
    }
    let path = names::below(&collection, text(event, "/metadata/name"))?;
    let known: Value = writer.client.request(Request::get(&path).body(Vec::new())?).await?;
    let count = known["count"].as_i64().unwrap_or(1).saturating_add(1);
    let patch = json!({"count": count, "lastTimestamp": event["lastTimestamp"]});
    send(&writer.client, Method::PATCH, &path, MERGE, &patch).await.map(drop)
}
