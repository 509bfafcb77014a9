//! Quotas: reads all that one counts.

use api::usage::Kind;
use controllers_core::queue::Key;
use controllers_core::quota;
use http::Request;
use serde_json::Value;

use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::owner::Worked;

/// Objects asked for at once. Their JSON is held whole, and each may have a megabyte and more.
const PAGE: u32 = 100;
/// After a quota was first counted, it is again: an apiserver that didn't know of it yet may have let something by.
const AGAIN_MS: u64 = 5_000;

/// Counts what a quota bounds at `unix`, in seconds, unless it is gone.
pub(crate) async fn keep(writer: Writer, key: Key, namespace: String, name: String, unix: i64) -> Worked {
    let worked = |made, result, again| Worked { key, made, result, again };
    match recount(&writer, &namespace, &name, unix).await {
        Ok(None) => worked(Made::default(), Ok(()), None),
        Ok(Some(write)) => {
            let (made, result) = execute(&writer, &[write]).await;
            worked(made, result, Some(AGAIN_MS))
        }
        Err(error) => worked(Made::default(), Err(error), None),
    }
}

async fn recount(
    writer: &Writer,
    namespace: &str,
    name: &str,
    unix: i64,
) -> Result<Option<controllers_core::Write>, ExecuteError> {
    let path = format!("/api/v1/namespaces/{namespace}/resourcequotas/{name}");
    // First the quota: whatever is written later changes its version.
    let quota: Value = match writer.client.request(Request::get(path).body(Vec::new())?).await {
        Ok(quota) => quota,
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let (mut count, mut classes) = (quota::Count::default(), Vec::new());
    if quota::needs_classes(&quota) {
        each_object(writer, "/apis/resource.k8s.io/v1/deviceclasses", |class| classes.push(class)).await?;
    }
    for (group, plural) in quota::counted_kinds(&quota) {
        // Nothing is used of what nobody serves.
        let kind = (group.as_str(), plural.as_str());
        let Some(path) = collection(writer, kind, namespace).await? else { continue };
        each_object(writer, &path, |object| count.add(&quota, kind, &[object], &classes, unix)).await?;
    }
    Ok(quota::reconcile(&quota, &count))
}

async fn each_object(writer: &Writer, path: &str, mut take: impl FnMut(Value)) -> Result<(), ExecuteError> {
    let mut next = String::new();
    loop {
        let request = Request::get(format!("{path}?limit={PAGE}&continue={next}")).body(Vec::new())?;
        let page = writer.client.request_text(request).await?;
        match quota::each_of_page(&page, &mut take).map_err(kube::Error::SerdeError)? {
            Some(token) => next = token,
            None => return Ok(()),
        }
    }
}

/// Where a kind's objects of a namespace are; `None` if nobody serves it.
async fn collection(writer: &Writer, kind: Kind<'_>, namespace: &str) -> Result<Option<String>, ExecuteError> {
    let is_it = |resource: &&api::resources::Resource| {
        resource.subresource.is_none() && (resource.group, resource.name) == kind && resource.namespaced
    };
    let (api_version, kind) = match api::resources::all().iter().find(is_it) {
        Some(resource) => (resource.api_version(), resource.kind.to_owned()),
        None => {
            let (group, plural) = kind;
            let found = writer.kinds.read_definition(&writer.client, &format!("{plural}.{group}")).await?;
            let found = found.map(|custom| custom.resource).filter(|found| found.group == group);
            let Some(found) = found else { return Ok(None) };
            (found.api_version, found.kind)
        }
    };
    writer.kinds.collection(&api_version, &kind, namespace).map(Some)
}
