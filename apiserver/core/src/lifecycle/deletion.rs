//! An object's end: grace periods, finalizers and preconditions (L2, L4).

use api::resources::Resource;
use api::status::Status;
use serde_json::Value;

use super::Moment;
use crate::options::{DeleteOptions, Propagation};
use crate::{kinds, meta};

/// What a deletion does.
#[derive(Debug, Clone, PartialEq)]
pub enum Deletion {
    /// The object goes now.
    Remove,
    /// The object is marked and stays until its finalizers or its node let it go.
    Mark(Box<Value>),
    /// It is marked already and nothing changes.
    Nothing,
}

/// Decides what a deletion does to a stored object.
///
/// # Errors
/// 409 if a precondition doesn't hold.
pub fn decide_delete(
    resource: &Resource,
    options: &DeleteOptions,
    moment: &Moment,
    object: &Value,
) -> Result<Deletion, Status> {
    check_preconditions(resource, options, object)?;
    // It has its last mark, and its first deleter may have been told that it is gone: no policy holds it back.
    if is_pod(resource) && is_finished(resource, object) {
        return Ok(Deletion::Remove);
    }
    let mut marked = object.clone();
    let own = kinds::deletion_finalizer(resource).filter(|_| !meta::is_deleting(object));
    // In Kubernetes a definition's first deletion takes no policy. Here who wants its dependents kept doesn't lose them.
    let takes_policy = own.is_none() || options.propagation == Some(Propagation::Orphan);
    let wanted = takes_policy && add_finalizer(resource, options, &mut marked);
    if let Some(own) = own.filter(|own| !meta::finalizers(object).contains(own)) {
        let mut all: Vec<String> = meta::finalizers(&marked).into_iter().map(str::to_owned).collect();
        all.push(own.to_owned());
        meta::set(&mut marked, "finalizers", all);
    }
    let held = !meta::finalizers(&marked).is_empty() || kinds::holds_itself(resource, object);
    if meta::is_deleting(object) {
        // L2: a grace period can only be shortened, and only by who names another.
        let remaining = meta::deletion_grace(object).unwrap_or(0);
        let grace = options.grace_period_seconds.map_or(remaining, |asked| asked.min(remaining));
        if grace == 0 && !held {
            return Ok(Deletion::Remove);
        }
        // What is on its way otherwise than by finalizers takes no other policy.
        let is_on_its_way = remaining > 0 || kinds::holds_itself(resource, object);
        if grace == remaining && (is_on_its_way || !wanted) {
            return Ok(Deletion::Nothing);
        }
        set_deletion(&mut marked, moment, grace);
        return Ok(Deletion::Mark(Box::new(marked)));
    }
    let grace = kinds::grace(resource, options.grace_period_seconds, object);
    if grace == 0 && !held && !kinds::is_marked_first(resource) {
        return Ok(Deletion::Remove);
    }
    set_deletion(&mut marked, moment, grace);
    kinds::on_mark(resource, object, &mut marked);
    Ok(Deletion::Mark(Box::new(marked)))
}

/// What is written of a pod before [`Deletion::Remove`], so that its watchers see it end now and with no grace; `None` if it has none
/// already, and of any other kind. It [is finished](is_finished): nobody can keep it, and whoever writes to it next removes it.
/// Source: registry `store.go` updateForGracefulDeletionAndFinalizers.
pub fn last_mark(resource: &Resource, options: &DeleteOptions, moment: &Moment, object: &Value) -> Option<Value> {
    let has_no_grace = meta::is_deleting(object) && meta::deletion_grace(object).unwrap_or(0) == 0;
    if !is_pod(resource) || has_no_grace {
        return None;
    }
    let mut marked = object.clone();
    add_finalizer(resource, options, &mut marked);
    set_deletion(&mut marked, moment, 0);
    meta::set(&mut marked, "deletionTimestamp", moment.now.as_str());
    Some(marked)
}

/// The seconds that the first deletion of a pod gives it, whatever was asked for; `None` of any other deletion.
pub fn first_grace(resource: &Resource, options: &DeleteOptions, object: &Value) -> Option<i64> {
    let is_first = is_pod(resource) && !meta::is_deleting(object);
    is_first.then(|| kinds::grace(resource, options.grace_period_seconds, object))
}

fn is_pod(resource: &Resource) -> bool {
    (resource.group, resource.name) == ("", "pods")
}

/// Whether an object is the one that a deletion means.
///
/// # Errors
/// 409 if a precondition doesn't hold.
pub fn check_preconditions(resource: &Resource, options: &DeleteOptions, object: &Value) -> Result<(), Status> {
    let check = |what: &str, wanted: &Option<String>, have: &str, since: &str| match wanted {
        Some(wanted) if wanted != have => {
            let why = format!(
                "the {what} in the precondition ({wanted}) does not match the {what} in record ({have}). The object might have been {since}"
            );
            Err(Status::conflict(resource.group, resource.kind, meta::name(object), &why))
        }
        _ => Ok(()),
    };
    check("UID", &options.uid, meta::uid(object), "deleted and then recreated")?;
    check("ResourceVersion", &options.resource_version, meta::resource_version(object), "modified")
}

/// Finalizers that a propagation policy asks for; the garbage collector removes them.
/// Returns whether the list changed. Source: registry `store.go` deletionFinalizersForGarbageCollection.
fn add_finalizer(resource: &Resource, options: &DeleteOptions, object: &mut Value) -> bool {
    let wanted = match options.propagation {
        // Nobody would remove it.
        _ if !kinds::is_collected(resource) => None,
        Some(Propagation::Foreground) => Some("foregroundDeletion"),
        Some(Propagation::Orphan) => Some("orphan"),
        Some(Propagation::Background) => None,
        None => {
            let kept = meta::finalizers(object).into_iter().find(|f| matches!(*f, "foregroundDeletion" | "orphan"));
            match kept {
                Some("orphan") => Some("orphan"),
                Some(_) => Some("foregroundDeletion"),
                None => (kinds::orphans_by_default(resource) && !meta::is_deleting(object)).then_some("orphan"),
            }
        }
    };
    let (of_policies, others): (Vec<&str>, Vec<&str>) =
        meta::finalizers(object).into_iter().partition(|f| matches!(*f, "foregroundDeletion" | "orphan"));
    // They keep their places: a JSON patch removes one by its index.
    if of_policies == wanted.as_slice() {
        return false;
    }
    let after: Vec<String> = others.into_iter().chain(wanted).map(str::to_owned).collect();
    if after.is_empty() {
        meta::unset(object, "finalizers");
    } else {
        meta::set(object, "finalizers", after);
    }
    true
}

/// Marks an object as deleted after so many seconds, counted from when that was first asked for (L2). A grace that is shortened to
/// less than has passed ends now, with a second to stop in unless none was asked for. An end that has passed stays: the tokens that
/// are bound to the object hold until a minute after it, and would hold anew.
fn set_deletion(object: &mut Value, moment: &Moment, grace: i64) {
    let marked = api::time::parse(meta::field(object, "deletionTimestamp")).ok().map(|(at, _)| at);
    let asked = marked.map_or(moment.unix, |at| at.saturating_sub(meta::deletion_grace(object).unwrap_or(0)).max(0));
    let (end, grace) = match (asked.saturating_add(grace), marked) {
        (end, Some(marked)) if end < moment.unix => (marked.min(moment.unix), grace.min(1)),
        (end, _) => (end, grace),
    };
    let at = jiff::Timestamp::from_second(end).unwrap_or(jiff::Timestamp::MAX);
    meta::set(object, "deletionTimestamp", at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    meta::set(object, "deletionGracePeriodSeconds", grace);
    if let Some(generation) = meta::metadata(object).and_then(|m| m.get("generation")).and_then(Value::as_i64)
        && marked.is_none()
    {
        meta::set(object, "generation", generation.saturating_add(1));
    }
}

/// L4: whether an object that was just updated is now to be removed.
pub fn is_finished(resource: &Resource, object: &Value) -> bool {
    meta::is_deleting(object)
        && meta::finalizers(object).is_empty()
        && !kinds::holds_itself(resource, object)
        && meta::deletion_grace(object).unwrap_or(0) == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_definition_is_marked_with_a_time_and_its_finalizer_alone_unless_it_is_to_orphan() {
        let resource = api::resources::find("apiextensions.k8s.io", "v1", "customresourcedefinitions").expect("a kind");
        let moment = Moment { now: String::new(), unix: 0, uid: String::new(), random: [0; 5] };
        for (policy, finalizers) in
            [(Propagation::Foreground, vec![kinds::CLEANUP]), (Propagation::Orphan, vec!["orphan", kinds::CLEANUP])]
        {
            let options = DeleteOptions { propagation: Some(policy), ..DeleteOptions::default() };
            let decided = decide_delete(resource, &options, &moment, &json!({"metadata": {"generation": 1}}));
            let Ok(Deletion::Mark(marked)) = decided else { panic!("not marked by {policy:?}") };
            let wanted =
                json!({"generation": 1, "deletionTimestamp": "1970-01-01T00:00:00Z", "finalizers": finalizers});
            assert_eq!(marked["metadata"], wanted);
        }
    }

    #[test]
    fn a_pod_with_its_last_mark_takes_no_finalizer() {
        let pods = api::resources::find("", "v1", "pods").expect("a kind");
        let moment = Moment { now: "1970-01-01T00:00:00Z".to_owned(), unix: 0, uid: String::new(), random: [0; 5] };
        let marked = last_mark(pods, &DeleteOptions::default(), &moment, &json!({"metadata": {}})).expect("a mark");
        for policy in [Propagation::Foreground, Propagation::Orphan] {
            let options = DeleteOptions { propagation: Some(policy), ..DeleteOptions::default() };
            assert_eq!(decide_delete(pods, &options, &moment, &marked), Ok(Deletion::Remove));
        }
    }

    /// L2.
    #[test]
    fn a_grace_that_is_shortened_ends_no_earlier_than_now_and_no_later_than_it_did() {
        let shortened = |later, grace| {
            let at = |unix| Moment { now: String::new(), unix, uid: String::new(), random: [0; 5] };
            let mut pod = json!({"metadata": {}});
            set_deletion(&mut pod, &at(0), 30);
            set_deletion(&mut pod, &at(later), grace);
            format!("{} {:?}", &meta::field(&pod, "deletionTimestamp")[17..], meta::deletion_grace(&pod))
        };
        let all = [(3, 5), (9, 5), (9, 0), (40, 0)].map(|(later, grace)| shortened(later, grace));
        assert_eq!(all, ["05Z Some(5)", "09Z Some(1)", "09Z Some(0)", "30Z Some(0)"]);
    }
}
