//! Access reviews: whether the question is one.
//!
//! Source: `pkg/apis/authorization/validation`.

use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use crate::authorization::Attributes;
use crate::meta;

/// What a review asks about.
///
/// # Errors
/// 422 unless it is one thing, of somebody, and in the review's own namespace if it has one.
pub fn asked<'a>(resource: &Resource, review: &'a Value) -> Result<Attributes<'a>, Status> {
    let (spec, mut causes) = (&review["spec"], Vec::new());
    let mut refuse = |field: &str, why: &str| {
        let value = meta::at(review, &format!(".{field}").replace('.', "/")).unwrap_or(&Value::Null);
        causes.push(Cause::worded(field, format!("Invalid value: {value}: {why}")));
    };
    let wanted = Attributes::of_review(spec);
    match &wanted {
        None if spec.get("resourceAttributes").is_some() => {
            refuse("spec.nonResourceAttributes", "cannot be specified in combination with resourceAttributes")
        }
        None => refuse(
            "spec.resourceAttributes",
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        ),
        Some(wanted) if resource.namespaced && wanted.namespace != meta::namespace(review) => {
            refuse("spec.resourceAttributes.namespace", "must match metadata.namespace")
        }
        Some(_) => {}
    }
    if !resource.name.starts_with("self")
        && meta::text(spec, "/user").is_empty()
        && meta::items(spec, "/groups").is_empty()
    {
        refuse("spec.user", "at least one of user or group must be specified");
    }
    if !meta::name(review).is_empty() {
        refuse("metadata", "must be empty");
    }
    wanted.filter(|_| causes.is_empty()).ok_or_else(|| Status::invalid(resource.group, "", "", causes))
}
