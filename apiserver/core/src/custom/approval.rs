//! Who defines something in one of Kubernetes' own groups says where that was agreed on, or that it wasn't.
//!
//! Source: KEP-2337; `apiextensions-apiserver/pkg/controller/apiapproval`.

use api::status::Cause;
use expressions::url;
use serde_json::Value;

use crate::meta;

const KEY: &str = "api-approved.kubernetes.io";

/// What a definition says; `None` if its group is anybody's.
fn said(definition: &Value) -> Option<&str> {
    let group = format!(".{}", meta::text(definition, "/spec/group"));
    let is_protected = group.ends_with(".k8s.io") || group.ends_with(".kubernetes.io");
    is_protected.then(|| definition["metadata"]["annotations"][KEY].as_str().unwrap_or(""))
}

/// Such a one is refused, and if it is stored all the same, serves nothing: its objects would lie among the built-in ones, and
/// those would go with it. kube-apiserver takes it, and answers 404 for it.
pub(super) fn is_in_a_built_in_group(definition: &Value) -> bool {
    let group = meta::text(definition, "/spec/group");
    // Any other is refused for lack of a dot.
    group.contains('.') && api::resources::group_versions().iter().any(|own| own.group == group)
}

fn is_admission(said: &str) -> bool {
    said.starts_with("unapproved")
}

/// What is wrong with what it says.
pub(super) fn check(definition: &Value) -> Option<Cause> {
    if is_in_a_built_in_group(definition) {
        let why =
            format!("Invalid value: {}: the server has this group itself; choose another", definition["spec"]["group"]);
        return Some(Cause::worded("spec.group", why));
    }
    let must = format!("protected groups must have approval annotation {KEY:?}");
    let why = match said(definition)? {
        "" => format!("Required value: {must}"),
        said if is_admission(said) => return None,
        said if url::parse(said).is_ok_and(|url| !url.scheme.is_empty() && !url.host.is_empty()) => return None,
        said => format!("Invalid value: {said:?}: {must} with either a URL or a reason starting with \"unapproved\""),
    };
    let why = format!("{why}, see https://github.com/kubernetes/enhancements/pull/1111");
    Some(Cause::worded(format!("metadata.annotations[{KEY}]"), why))
}

/// Says it again in a condition, once it has passed [`check`].
pub(super) fn note(definition: &mut Value, now: &str) {
    let (holds, reason, message) = match said(definition) {
        None => return,
        Some(said) if is_admission(said) => (false, "UnapprovedAnnotation", format!("not approved: {said:?}")),
        Some(said) => (true, "ApprovedAnnotation", format!("approved in {said}")),
    };
    meta::set_condition(definition, ("KubernetesAPIApprovalPolicyConformant", holds), reason, &message, now);
}
