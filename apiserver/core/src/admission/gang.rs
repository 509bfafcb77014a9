//! JobValidation: a gang's size can't change, so neither can the parallelism of the Job whose pods it has.
//!
//! Source: `plugin/pkg/admission/job`, KEP-5547.

use api::status::Status;
use serde_json::Value;

use crate::meta;

/// The group that a Job's pods join; empty if it names none.
pub fn named_by(job: &Value) -> &str {
    meta::text(job, "/spec/template/spec/schedulingGroup/podGroupName")
}

/// Whether a group was made for a Job that names none.
pub fn is_made_for(group: &Value, job: &Value) -> bool {
    let owners = meta::items(group, "/metadata/ownerReferences");
    owners.iter().any(|owner| owner["controller"] == true && owner["uid"] == meta::uid(job))
}

/// Judges a change of a Job's parallelism by a group that its pods are in.
///
/// # Errors
/// 403.
pub fn check(job: &Value, group: &Value) -> Result<(), Status> {
    if meta::at(group, "/spec/schedulingPolicy/gang").is_none() {
        return Ok(());
    }
    let why = format!("cannot change parallelism: its PodGroup {:?} is scheduled as a gang", meta::name(group));
    Err(Status::forbidden("batch", "jobs", meta::name(job), &why))
}
