//! What makes pods.

use super::*;

fn workload(spec: Value) -> Value {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let own = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    json!({"spec": merged(own, &spec)})
}

#[test]
fn a_selector_finds_its_own_pods() {
    check("Deployment", workload(json!({})), expect!["fine"]);
    check(
        "Deployment",
        workload(json!({"selector": {"matchLabels": {"a": "c"}}})),
        expect![[r#"
        spec.template.metadata.labels: Invalid value: {"a":"b"}: `selector` does not match template `labels` (Invalid)
    "#]],
    );
    check(
        "Deployment",
        workload(json!({ "selector": null })),
        expect![[r#"
            spec.selector: Required value (Required)
            spec.template.metadata.labels: Invalid value: {"a":"b"}: `selector` does not match template `labels` (Invalid)
        "#]],
    );
    check(
        "StatefulSet",
        workload(json!({"selector": {"matchLabels": null}})),
        expect![[r#"
        spec.selector: Invalid value: {}: empty selector is invalid for statefulset (Invalid)
    "#]],
    );
    let selector = json!({"matchExpressions": [{"key": "a", "operator": "In"}]});
    check(
        "DaemonSet",
        workload(json!({ "selector": selector })),
        expect![[r#"
        spec.selector.matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn' (Required)
    "#]],
    );
    check(
        "ReplicationController",
        json!({"spec": {"selector": {"a": "c"}}}),
        expect![[r#"
        spec.template: Required value (Required)
    "#]],
    );
}

#[test]
fn a_template_is_blamed_where_it_is() {
    let spec = json!({"restartPolicy": "Never", "activeDeadlineSeconds": 5, "containers": [{"name": "c"}],
        "ephemeralContainers": [{"name": "e", "image": "i"}]});
    let template = json!({"metadata": {"annotations": {"a b": ""}, "labels": {"c": "d e"}}, "spec": spec});
    check(
        "ReplicaSet",
        workload(json!({ "template": template })),
        expect![[r#"
        spec.template.labels: Invalid value: "d e": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?') (Invalid)
        spec.template.annotations: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
        spec.template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod template (Forbidden)
        spec.template.spec.containers[0].image: Required value (Required)
        spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always" (NotSupported)
        spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicaSet is not Supported (Forbidden)
    "#]],
    );
}

#[test]
fn updates_get_somewhere() {
    let rolling = json!({"maxUnavailable": 0, "maxSurge": "0%"});
    check(
        "Deployment",
        workload(json!({"strategy": {"rollingUpdate": rolling}, "replicas": -1})),
        expect![[r#"
        spec.replicas: Invalid value: -1: must be greater than or equal to 0 (Invalid)
        spec.strategy.rollingUpdate.maxUnavailable: Invalid value: 0: may not be 0 when `maxSurge` is 0 (Invalid)
    "#]],
    );
    let rolling = json!({"maxUnavailable": "x", "maxSurge": "101%"});
    check(
        "Deployment",
        workload(json!({"strategy": {"rollingUpdate": rolling}})),
        expect![[r#"
            spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "x": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%') (Invalid)
        "#]],
    );
    let strategy = json!({"type": "Recreate", "rollingUpdate": {"maxSurge": 1}});
    let spec = json!({"strategy": strategy, "minReadySeconds": 5, "progressDeadlineSeconds": 5});
    check(
        "Deployment",
        workload(spec),
        expect![[r#"
        spec.progressDeadlineSeconds: Invalid value: 5: must be greater than minReadySeconds (Invalid)
        spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate' (Forbidden)
    "#]],
    );
    check(
        "Deployment",
        workload(json!({"strategy": {"type": "Blue"}})),
        expect![[r#"
        spec.strategy: Unsupported value: {"type":"Blue"}: supported values: "Recreate", "RollingUpdate" (NotSupported)
    "#]],
    );
    let strategy = json!({"type": "OnDelete", "rollingUpdate": {"partition": 1}});
    let spec = json!({"updateStrategy": strategy, "podManagementPolicy": "Any",
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Keep"}});
    check(
        "StatefulSet",
        workload(spec),
        expect![[r#"
            spec.podManagementPolicy: Invalid value: "Any": must be 'OrderedReady' or 'Parallel' (Invalid)
            spec.updateStrategy.rollingUpdate: Invalid value: {"partition":1}: only allowed for updateStrategy 'RollingUpdate' (Invalid)
            spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: "Keep": supported values: "Retain", "Delete" (NotSupported)
        "#]],
    );
    check(
        "StatefulSet",
        workload(json!({"updateStrategy": {"type": "Blue"}})),
        expect![[r#"
        spec.updateStrategy: Invalid value: {"type":"Blue"}: must be 'RollingUpdate' or 'OnDelete' (Invalid)
    "#]],
    );
    let rolling = json!({"maxUnavailable": 0, "maxSurge": 0});
    check(
        "DaemonSet",
        workload(json!({"updateStrategy": {"rollingUpdate": rolling}})),
        expect![[r#"
        spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0 (Required)
    "#]],
    );
    let rolling = json!({"maxUnavailable": 1, "maxSurge": 1});
    check(
        "DaemonSet",
        workload(json!({"updateStrategy": {"rollingUpdate": rolling}})),
        expect![[r#"
        spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero (Invalid)
    "#]],
    );
    check(
        "DaemonSet",
        workload(json!({"updateStrategy": {"type": "Blue"}})),
        expect![[r#"
            spec.updateStrategy: Unsupported value: {"type":"Blue"}: supported values: "RollingUpdate", "OnDelete" (NotSupported)
        "#]],
    );
}

#[test]
fn a_stateful_sets_claims_are_volumes() {
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let mounts = json!([{"name": "data", "mountPath": "/a"}, {"name": "other", "mountPath": "/b"}]);
    let containers = json!([{"name": "c", "image": "i", "volumeMounts": mounts}]);
    let spec = json!({"volumeClaimTemplates": [claim], "template": {"spec": {"containers": containers}}});
    check(
        "StatefulSet",
        workload(spec),
        expect![[r#"
        spec.template.spec.containers[0].volumeMounts[1].name: Not found: "other" (NotFound)
    "#]],
    );
}

fn job(spec: Value) -> Value {
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    merged(json!({ "template": template }), &spec)
}

#[test]
fn jobs_end() {
    check(
        "Job",
        json!({"spec": job(json!({"template": {"spec": {"restartPolicy": null}}}))}),
        expect![[r#"
        spec.template.spec.restartPolicy: Required value: valid values: "OnFailure", "Never" (Required)
    "#]],
    );
    let spec = job(json!({"completionMode": "Indexed", "parallelism": -1, "backoffLimit": -1, "maxFailedIndexes": 1}));
    check(
        "Job",
        json!({ "spec": spec }),
        expect![[r#"
        spec.parallelism: Invalid value: -1: must be greater than or equal to 0 (Invalid)
        spec.backoffLimit: Invalid value: -1: must be greater than or equal to 0 (Invalid)
        spec.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified (Required)
        spec.completions: Required value: when completion mode is Indexed (Required)
    "#]],
    );
    let spec = job(json!({"completionMode": "Often", "backoffLimitPerIndex": 1, "podReplacementPolicy": "Never"}));
    check(
        "Job",
        json!({ "spec": spec }),
        expect![[r#"
        spec.completionMode: Unsupported value: "Often": supported values: "NonIndexed", "Indexed" (NotSupported)
        spec.podReplacementPolicy: Unsupported value: "Never": supported values: "Failed", "TerminatingOrFailed" (NotSupported)
    "#]],
    );
    let codes = |operator: &str, values: Value| json!({"operator": operator, "values": values, "containerName": "x"});
    let rules = json!([{"action": ""}, {"action": "FailIndex", "onExitCodes": codes("In", json!([1, 0, 1]))},
        {"action": "Wait", "onExitCodes": codes("Is", json!([])), "onPodConditions": [{"type": "a b", "status": "Yes"}]}]);
    let policy = json!({"podFailurePolicy": {"rules": rules}, "template": {"spec": {"restartPolicy": "OnFailure"}}});
    check(
        "Job",
        json!({"spec": job(policy)}),
        expect![[r#"
        spec.podFailurePolicy.rules[0].action: Required value: valid values: ["Count" "FailIndex" "FailJob" "Ignore"] (Required)
        spec.podFailurePolicy.rules[0]: Invalid value: specifying one of OnExitCodes and OnPodConditions is required (Invalid)
        spec.podFailurePolicy.rules[1].action: Invalid value: "FailIndex": requires the backoffLimitPerIndex to be set (Invalid)
        spec.podFailurePolicy.rules[1].onExitCodes.containerName: Invalid value: "x": must be one of the container or initContainer names in the pod template (Invalid)
        spec.podFailurePolicy.rules[1].onExitCodes.values[1]: Invalid value: 0: must not be 0 for the In operator (Invalid)
        spec.podFailurePolicy.rules[1].onExitCodes.values[2]: Duplicate value: 1 (Duplicate)
        spec.podFailurePolicy.rules[1].onExitCodes.values: Invalid value: [1,0,1]: must be ordered (Invalid)
        spec.podFailurePolicy.rules[2].action: Unsupported value: "Wait": supported values: "Count", "FailIndex", "FailJob", "Ignore" (NotSupported)
        spec.podFailurePolicy.rules[2].onExitCodes.operator: Unsupported value: "Is": supported values: "In", "NotIn" (NotSupported)
        spec.podFailurePolicy.rules[2].onExitCodes.containerName: Invalid value: "x": must be one of the container or initContainer names in the pod template (Invalid)
        spec.podFailurePolicy.rules[2].onExitCodes.values: Invalid value: []: at least one value is required (Invalid)
        spec.podFailurePolicy.rules[2].onPodConditions[0].type: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
        spec.podFailurePolicy.rules[2].onPodConditions[0].status: Unsupported value: "Yes": supported values: "False", "True", "Unknown" (NotSupported)
        spec.podFailurePolicy.rules[2]: Invalid value: specifying both OnExitCodes and OnPodConditions is not supported (Invalid)
        spec.template.spec.restartPolicy: Invalid value: "OnFailure": only "Never" is supported when podFailurePolicy is specified (Invalid)
    "#]],
    );
}

#[test]
fn what_runs_at_times_says_when() {
    let spec = |more: Value| json!({"spec": merged(json!({"schedule": "* * * * *", "jobTemplate": {"spec": job(json!({}))}}), &more)});
    check(
        "CronJob",
        spec(json!({"schedule": "often", "timeZone": "Mars/Base", "concurrencyPolicy": "Any"})),
        expect![[r#"
            spec.timeZone: Invalid value: "Mars/Base": unknown time zone Mars/Base (Invalid)
            spec.concurrencyPolicy: Unsupported value: "Any": supported values: "Allow", "Forbid", "Replace" (NotSupported)
            spec.schedule: Invalid value: "often": expected exactly 5 fields, found 1: [often] (Invalid)
        "#]],
    );
    let template = json!({"spec": {"selector": {}, "manualSelector": true}});
    check(
        "CronJob",
        spec(json!({"schedule": "", "timeZone": "", "jobTemplate": template})),
        expect![[r#"
            spec.timeZone: Invalid value: "": timeZone must be nil or non-empty string (Invalid)
            spec.schedule: Required value (Required)
            spec.jobTemplate.spec.selector: Invalid value: {}: `selector` will be auto-generated (Invalid)
            spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: "nil", "false" (NotSupported)
        "#]],
    );
    check(
        "CronJob",
        merged(spec(json!({})), &json!({"metadata": {"name": "a".repeat(53)}})),
        expect![[r#"
        metadata.name: Invalid value: "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa": must be no more than 52 characters (Invalid)
    "#]],
    );
}
