//! ServiceAccount: every pod acts as an account, and is given a token that proves it.
//!
//! Source: `plugin/pkg/admission/serviceaccount/admission.go`.

use std::collections::HashSet;

use api::status::Status;
use serde_json::{Value, json};

use super::append;
use crate::authorization::node;
use crate::meta;

const MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME: &str = "kube-api-access-";
/// Seconds that a mounted token is asked for: an hour, and what tells such tokens from others of an hour.
pub const MOUNTED_SECONDS: i64 = 3607;

/// Whether the pod is a copy of one that runs without the API; it has no account.
pub fn is_mirror(pod: &Value) -> bool {
    meta::string_map(pod, "/metadata/annotations").any(|(key, _)| key == "kubernetes.io/config.mirror")
}

/// The account that a pod names or, if none, has.
pub fn account_of(pod: &Value) -> &str {
    match (meta::text(pod, "/spec/serviceAccountName"), meta::text(pod, "/spec/serviceAccount")) {
        ("", "") => "default",
        ("", older) => older,
        (name, _) => name,
    }
}

/// The refusal of a pod whose account isn't there.
pub fn without_account(pod: &Value, namespace: &str) -> Status {
    let account = account_of(pod);
    let why = format!("error looking up service account {namespace}/{account}: serviceaccount {account:?} not found");
    Status::forbidden("", "pods", meta::called(pod), &why)
}

/// Gives a pod its account, the account's pull secrets and a token. `random` makes the volume's name.
pub fn admit(pod: &mut Value, account: &Value, random: [u8; 5]) {
    let name = meta::name(account).to_owned();
    pod["spec"]["serviceAccountName"] = name.as_str().into();
    pod["spec"]["serviceAccount"] = name.into();

    let automount = |object: &Value| object.get("automountServiceAccountToken").and_then(Value::as_bool);
    if automount(&pod["spec"]).or_else(|| automount(account)).unwrap_or(true) {
        mount_token(pod, random);
    }
    if meta::items(pod, "/spec/imagePullSecrets").is_empty() {
        let secrets = meta::items(account, "/imagePullSecrets").to_vec();
        append(&mut pod["spec"], "imagePullSecrets", secrets);
    }
}

/// An account may say that its pods use only the secrets it lists. A mirror pod has neither an account nor secrets.
///
/// # Errors
/// 403.
pub fn check(pod: &Value, account: &Value) -> Result<(), Status> {
    let said = account["metadata"]["annotations"]["kubernetes.io/enforce-mountable-secrets"].as_str();
    // Go's `ParseBool`.
    let is_strict = matches!(said, Some("1" | "t" | "T" | "true" | "True" | "TRUE"));
    if !is_strict && !is_mirror(pod) {
        return Ok(());
    }
    let names =
        |list| HashSet::<&str>::from_iter(meta::items(account, list).iter().filter_map(|one| one["name"].as_str()));
    let (mountable, pulling) = (names("/secrets"), names("/imagePullSecrets"));
    let is_listed =
        |what: &str, name: &str| if what == node::PULL_SECRETS { &pulling } else { &mountable }.contains(name);
    let mut sources = meta::items(pod, "/spec/volumes").iter().flat_map(|one| meta::items(one, "/projected/sources"));
    let mut why = (is_mirror(pod) && sources.any(|source| source.get("serviceAccountToken").is_some()))
        .then(|| "a mirror pod may not use ServiceAccountToken volume projections".to_owned());
    node::references(pod, |what, name| match what {
        "secrets" | node::PULL_SECRETS if is_mirror(pod) => {
            why = Some("a mirror pod may not reference secrets".to_owned())
        }
        "serviceaccounts" if is_mirror(pod) => why = Some("a mirror pod may not reference service accounts".to_owned()),
        "secrets" | node::PULL_SECRETS if !is_listed(what, name) => {
            why = Some(format!(
                "secret {name:?} is not allowed because service account {} does not reference that secret",
                meta::name(account)
            ));
        }
        _ => {}
    });
    why.map_or(Ok(()), |why| Err(Status::forbidden("", "pods", meta::name(pod), &why)))
}

fn mount_token(pod: &mut Value, random: [u8; 5]) {
    let existing = meta::items(pod, "/spec/volumes").iter().map(|v| meta::text(v, "/name"));
    // One with a longer name is refused later; each container would have had a copy by then.
    let existing = existing.into_iter().find(|name| name.starts_with(VOLUME) && name.len() <= 63).map(str::to_owned);
    let volume = existing.clone().unwrap_or_else(|| api::names::generate(VOLUME, random));
    let mut mounted = false;
    for list in ["initContainers", "containers"] {
        for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if !meta::items(container, "/volumeMounts").iter().any(|mount| meta::text(mount, "/mountPath") == MOUNT) {
                let mount = json!({"name": volume, "readOnly": true, "mountPath": MOUNT});
                append(container, "volumeMounts", vec![mount]);
                mounted = true;
            }
        }
    }
    if mounted && existing.is_none() {
        append(&mut pod["spec"], "volumes", vec![token_volume(&volume)]);
    }
}

/// The token, the cluster's CA and the pod's namespace: what clients in a cluster look for.
fn token_volume(name: &str) -> Value {
    let ca = json!({"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]});
    let namespace = json!({"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}});
    json!({"name": name, "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"expirationSeconds": MOUNTED_SECONDS, "path": "token"}},
        {"configMap": ca},
        {"downwardAPI": {"items": [namespace]}},
    ]}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(spec: Value) -> Value {
        json!({"metadata": {"name": "p"}, "spec": spec})
    }

    #[test]
    fn a_pod_gets_a_token_where_clients_look_for_it() {
        let account = json!({"metadata": {"name": "robot"}, "imagePullSecrets": [{"name": "registry"}]});
        let own = json!({"name": "mine", "mountPath": MOUNT});
        let containers = json!([{"name": "a"}, {"name": "b", "volumeMounts": [own]}]);
        let mut given = pod(json!({"containers": containers}));
        admit(&mut given, &account, [1; 5]);
        let spec = &given["spec"];
        assert_eq!(spec["serviceAccountName"], "robot");
        assert_eq!(spec["imagePullSecrets"][0]["name"], "registry");
        let volume = spec["volumes"][0]["name"].as_str().expect("a volume");
        assert!(volume.starts_with(VOLUME) && volume.len() == VOLUME.len() + 5, "{volume}");
        assert_eq!(
            spec["containers"][0]["volumeMounts"],
            json!([{"name": volume, "readOnly": true, "mountPath": MOUNT}])
        );
        assert_eq!(spec["containers"][1]["volumeMounts"].as_array().map(Vec::len), Some(1));
        let mut again = given.clone();
        admit(&mut again, &account, [2; 5]);
        assert_eq!(again, given);
    }

    #[test]
    fn whoever_wants_no_token_gets_none() {
        let account = json!({"metadata": {"name": "default"}, "automountServiceAccountToken": false});
        let mut silent = pod(json!({"containers": [{"name": "a"}]}));
        admit(&mut silent, &account, [1; 5]);
        assert_eq!(silent["spec"].get("volumes"), None);
        let mut asking = pod(json!({"automountServiceAccountToken": true, "containers": [{"name": "a"}]}));
        admit(&mut asking, &account, [1; 5]);
        assert!(asking["spec"].get("volumes").is_some());
    }

    #[test]
    fn an_account_may_keep_its_pods_to_its_secrets() {
        let annotations = json!({"kubernetes.io/enforce-mountable-secrets": "true"});
        let account = json!({"metadata": {"name": "r", "annotations": annotations}, "secrets": [{"name": "mine"}]});
        let with =
            |secret: &str| pod(json!({"volumes": [{"name": "v", "secret": {"secretName": secret}}], "containers": []}));
        assert!(check(&with("mine"), &account).is_ok());
        let refused = check(&with("theirs"), &account).expect_err("not listed");
        assert!(refused.to_string().contains("does not reference that secret"), "{refused}");
    }
}
