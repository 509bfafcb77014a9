//! Claims to volumes: where their content comes from.

use serde_json::Value;

use crate::meta;

/// The annotation that came before `storageClassName`.
pub(super) const CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// The one that came before a volume's `mountOptions`.
pub(super) const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";

/// What a claim's content may come from by the older of its two fields.
const KNOWN: [(&str, &str); 2] = [("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot")];

/// A claim says by two fields where its content comes from: one that says it by one of them says it by both, and the older
/// one knows volumes and snapshots alone. What is changed later isn't forgotten, but refused.
/// Source: `pkg/api/persistentvolumeclaim/util.go` DropDisabledFields, NormalizeDataSources.
pub(crate) fn settle_sources(claim: &mut Value, had_none: bool) {
    let Some(spec) = claim.get_mut("spec").and_then(Value::as_object_mut) else { return };
    let is_known = |source: &Value| KNOWN.contains(&(meta::text(source, "/apiGroup"), meta::text(source, "/kind")));
    if had_none && !spec.contains_key("dataSourceRef") && spec.get("dataSource").is_some_and(|source| !is_known(source))
    {
        spec.remove("dataSource");
    }
    match (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned()) {
        (Some(source), None) => drop(spec.insert("dataSourceRef".to_owned(), source)),
        (None, Some(mut source)) if meta::text(&source, "/namespace").is_empty() => {
            // The older type has no such field.
            meta::take(&mut source, "/namespace");
            spec.insert("dataSource".to_owned(), source);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_source_stands_in_both_fields() {
        let settled = |spec: Value| {
            let mut claim = json!({"spec": spec});
            settle_sources(&mut claim, true);
            claim["spec"].take()
        };
        let snapshot = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"});
        let both = json!({"dataSource": snapshot, "dataSourceRef": snapshot});
        assert_eq!(settled(json!({"dataSource": snapshot})), both);
        assert_eq!(settled(json!({"dataSourceRef": snapshot})), both);
        assert_eq!(settled(json!({"dataSource": {"kind": "Other", "name": "o"}})), json!({}));
        let elsewhere = json!({"dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "c", "namespace": "n"}});
        assert_eq!(settled(elsewhere.clone()), elsewhere);
    }
}
