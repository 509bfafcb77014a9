//! What is refused, as clients are told: each cause's field, reason and message.

mod declared;
mod gated;
mod known;
mod networking;
mod pods;
mod update;
mod workloads;

use expect_test::{Expect, expect};
use serde_json::{Value, json};

use crate::lifecycle::{Moment, Part, prepare_create, prepare_update};

fn moment() -> Moment {
    Moment { now: "2026-01-01T00:00:00Z".to_owned(), unix: 1_767_225_600, uid: "u".to_owned(), random: [0; 5] }
}

fn resource(kind: &str) -> &'static api::resources::Resource {
    let preferred = ["v2", "v1", "v1beta1", "v1alpha3", "v1alpha2", "v1alpha1"];
    let all = || api::resources::all().iter().filter(|one| one.kind == kind && one.ty.is_some());
    preferred
        .iter()
        .find_map(|version| all().find(|one| one.version == *version && one.group != "events.k8s.io"))
        .unwrap_or_else(|| panic!("no resource has the kind {kind}"))
}

fn causes(answer: Result<(), api::status::Status>) -> String {
    let Err(status) = answer else { return "fine".to_owned() };
    let status = status.to_json();
    assert_eq!((&status["code"], &status["reason"]), (&json!(422), &json!("Invalid")), "{status}");
    let line = |cause: &Value| {
        let part = |name: &str| cause[name].as_str().unwrap_or_default().to_owned();
        format!("{}: {} ({})\n", part("field"), part("message"), part("reason").replace("FieldValue", ""))
    };
    status["details"]["causes"].as_array().into_iter().flatten().map(line).collect()
}

fn merged(mut object: Value, more: &Value) -> Value {
    api::merge::merge_patch(&mut object, more);
    object
}

/// Creates an object, with its defaults, as clients do.
fn check(kind: &str, object: Value, expected: Expect) {
    let (resource, mut object) = (resource(kind), merged(json!({"metadata": {"name": "x"}}), &object));
    let namespace = if resource.namespaced { "default" } else { "" };
    expected.assert_eq(&causes(prepare_create(resource, namespace, &moment(), &mut object)));
}

/// Creates an object, which must succeed, and changes it.
fn check_update(kind: &str, object: Value, part: Part, change: Value, expected: Expect) {
    let (resource, mut old) = (resource(kind), merged(json!({"metadata": {"name": "x"}}), &object));
    let namespace = if resource.namespaced { "default" } else { "" };
    prepare_create(resource, namespace, &moment(), &mut old).unwrap_or_else(|status| panic!("{}", status.to_json()));
    // What only the cluster itself says.
    let told =
        ["status", "metadata"].into_iter().filter_map(|field| Some((field.to_owned(), object.get(field)?.clone())));
    let old = merged(old, &Value::Object(told.collect()));
    let mut new = merged(old.clone(), &change);
    expected.assert_eq(&causes(prepare_update(resource, part, &old, &mut new)));
}

#[test]
fn metadata_has_a_form() {
    let metadata = json!({"name": "Bad_Name", "labels": {"a b": "c d"}, "annotations": {"/": ""},
        "finalizers": ["x y"], "ownerReferences": [{"kind": "Pod", "name": "p", "uid": "u"}]});
    check(
        "ConfigMap",
        json!({"metadata": metadata}),
        expect![[r#"
            metadata.name: Invalid value: "Bad_Name": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            metadata.labels: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
            metadata.labels: Invalid value: "c d": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?') (Invalid)
            metadata.annotations: Invalid value: "/": prefix part must be non-empty (Invalid)
            metadata.annotations: Invalid value: "/": name part must be non-empty (Invalid)
            metadata.annotations: Invalid value: "/": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
            metadata.ownerReferences.apiVersion: Invalid value: "": version must not be empty (Invalid)
            metadata.finalizers: Invalid value: "x y": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
            metadata.finalizers[0]: Invalid value: "x y": name is neither a standard finalizer name nor is it fully qualified (Invalid)
        "#]],
    );
    let owner = |name: &str| json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name, "controller": true});
    check(
        "ConfigMap",
        json!({"metadata": {"ownerReferences": [owner("a"), owner("b")]}}),
        expect![[r#"
        metadata.ownerReferences: Invalid value: [{"apiVersion":"v1","controller":true,"kind":"Pod","name":"a","uid":"a"},{"apiVersion":"v1","controller":true,"kind":"Pod","name":"b","uid":"b"}]: Only one reference can have Controller set to true. Found "true" in references for Pod/a and Pod/b (Invalid)
    "#]],
    );
    check(
        "ConfigMap",
        json!({"metadata": {"name": null}}),
        expect![[r#"
        metadata.name: Required value: name or generateName is required (Required)
    "#]],
    );
    check(
        "ConfigMap",
        json!({"metadata": {"annotations": {"a": "x".repeat(262_144)}}}),
        expect![[r#"
        metadata.annotations: Too long: may not be more than 262144 bytes (TooLong)
    "#]],
    );
}

#[test]
fn contents_have_keys_and_a_size() {
    let large = "a".repeat(1024 * 1024 + 1);
    check(
        "ConfigMap",
        json!({"data": {"a": large}}),
        expect![[r#"
        []: Too long: may not be more than 1048576 bytes (TooLong)
    "#]],
    );
    // Base64: these are three quarters as many bytes.
    check("Secret", json!({"data": {"a": large}}), expect!["fine"]);
    check(
        "ConfigMap",
        json!({"data": {"a": "1", "a b": ""}, "binaryData": {"a": "MQ==", "..": ""}}),
        expect![[r#"
        data[a]: Invalid value: "a": duplicate of key present in binaryData (Invalid)
        data[a b]: Invalid value: "a b": a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+') (Invalid)
        binaryData[..]: Invalid value: "..": must not be '..' (Invalid)
    "#]],
    );
    check(
        "Secret",
        json!({"type": "kubernetes.io/tls", "data": {"tls.crt": ""}}),
        expect![[r#"
        data[tls.key]: Required value (Required)
    "#]],
    );
    check(
        "Secret",
        json!({"type": "kubernetes.io/basic-auth"}),
        expect![[r#"
        data[username]: Required value (Required)
        data[password]: Required value (Required)
    "#]],
    );
    check(
        "Secret",
        json!({"type": "kubernetes.io/service-account-token"}),
        expect![[r#"
        metadata.annotations[kubernetes.io/service-account.name]: Required value (Required)
    "#]],
    );
    check(
        "Secret",
        json!({"type": "kubernetes.io/dockerconfigjson"}),
        expect![[r#"
        data[.dockerconfigjson]: Required value (Required)
    "#]],
    );
}

#[test]
fn storage_has_a_size_and_a_way_to_use_it() {
    check(
        "PersistentVolumeClaim",
        json!({"spec": {"accessModes": ["Often"], "volumeMode": "Raw"}}),
        expect![[r#"
        spec.accessModes: Unsupported value: "Often": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod" (NotSupported)
        spec.resources[storage]: Required value (Required)
        spec.volumeMode: Unsupported value: "Raw": supported values: "Block", "Filesystem" (NotSupported)
    "#]],
    );
    let spec = json!({"accessModes": ["ReadWriteOncePod", "ReadOnlyMany"], "storageClassName": "A",
        "resources": {"requests": {"storage": "0"}}, "dataSource": {"kind": "Snapshot", "name": ""}});
    check(
        "PersistentVolumeClaim",
        json!({"spec": spec}),
        expect![[r#"
            spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes (Forbidden)
            spec.resources[storage]: Invalid value: "0": must be greater than zero (Invalid)
            spec.storageClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
        "#]],
    );
    check(
        "PersistentVolume",
        json!({"spec": {}}),
        expect![[r#"
        spec.accessModes: Required value (Required)
        spec.capacity: Required value (Required)
        spec.capacity: Unsupported value: null: supported values: "storage" (NotSupported)
        spec: Required value: must specify a volume type (Required)
    "#]],
    );
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": ""},
        "hostPath": {"path": "/a/../b"}, "persistentVolumeReclaimPolicy": "Keep"});
    check(
        "PersistentVolume",
        json!({"spec": spec}),
        expect![[r#"
        spec.local: Forbidden: may not specify more than 1 volume type (Forbidden)
        spec.persistentVolumeReclaimPolicy: Unsupported value: "Keep": supported values: "Delete", "Recycle", "Retain" (NotSupported)
        spec.hostPath.path: Invalid value: "/a/../b": must not contain '..' (Invalid)
    "#]],
    );
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": ""}});
    check(
        "PersistentVolume",
        json!({"spec": spec}),
        expect![[r#"
        spec.nodeAffinity: Required value: Local volume requires node affinity (Required)
        spec.local.path: Required value (Required)
    "#]],
    );
    check(
        "StorageClass",
        json!({"reclaimPolicy": "Recycle", "volumeBindingMode": "Later"}),
        expect![[r#"
            provisioner: Required value (Required)
            volumeBindingMode: Unsupported value: "Later": supported values: "Immediate", "WaitForFirstConsumer" (NotSupported)
            reclaimPolicy: Unsupported value: "Recycle": supported values: "Delete", "Retain" (NotSupported)
        "#]],
    );
    check(
        "StorageClass",
        json!({"provisioner": "a b"}),
        expect![[r#"
        provisioner: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
    "#]],
    );
}

#[test]
fn what_a_namespace_may_use_can_be_counted() {
    let hard = json!({"pods": "1500m", "cpu": "-1", "bananas": "1", "example.com/gpu": "2", "count/pods": "3"});
    let spec = json!({"hard": hard, "scopes": ["Terminating", "NotTerminating", "Often"]});
    check(
        "ResourceQuota",
        json!({"spec": spec}),
        expect![[r#"
        spec.hard[bananas]: Invalid value: "bananas": must be a standard resource type or fully qualified (Invalid)
        spec.hard[bananas]: Invalid value: "bananas": must be a standard resource for quota (Invalid)
        spec.hard[cpu]: Invalid value: "-1": must be greater than or equal to 0 (Invalid)
        spec.hard[pods]: Invalid value: "1500m": must be an integer (Invalid)
        spec.scopes: Invalid value: ["Terminating","NotTerminating","Often"]: unsupported scope (Invalid)
        spec.scopes: Invalid value: ["Terminating","NotTerminating","Often"]: conflicting scopes (Invalid)
    "#]],
    );
    let limits = json!([{"type": "Pod", "default": {"cpu": "1"}}, {"type": "Pod"}, {"type": "Node"},
        {"type": "Container", "min": {"cpu": "3", "storage": "1"}, "max": {"cpu": "2"}, "default": {"cpu": "1"},
            "defaultRequest": {"cpu": "4"}}]);
    check(
        "LimitRange",
        json!({"spec": {"limits": limits}}),
        expect![[r#"
        spec.limits[0].default: Forbidden: may not be specified when `type` is 'Pod' (Forbidden)
        spec.limits[1].type: Duplicate value: "Pod" (Duplicate)
        spec.limits[2].type: Invalid value: "Node": must be a standard limit type or fully qualified (Invalid)
        spec.limits[3].min[storage]: Invalid value: "storage": must be a standard resource for containers (Invalid)
        spec.limits[3].defaultRequest[storage]: Invalid value: "storage": must be a standard resource for containers (Invalid)
        spec.limits[3].min[cpu]: Invalid value: "3": min value 3 is greater than max value 2 (Invalid)
        spec.limits[3].defaultRequest[cpu]: Invalid value: "4": default request value 4 is greater than max value 2 (Invalid)
        spec.limits[3].defaultRequest[cpu]: Invalid value: "4": default request value 4 is greater than default limit value 1 (Invalid)
        spec.limits[3].default[cpu]: Invalid value: "3": min value 3 is greater than default value 1 (Invalid)
    "#]],
    );
}

#[test]
fn policies_make_sense() {
    let selector = json!({"matchLabels": {"a": "b c"}});
    let spec = json!({"minAvailable": "1", "maxUnavailable": "101%", "selector": selector});
    check(
        "PodDisruptionBudget",
        json!({"spec": spec}),
        expect![[r#"
        spec.selector.matchLabels: Invalid value: "b c": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?') (Invalid)
        spec: Invalid value: {"maxUnavailable":"101%","minAvailable":"1","selector":{"matchLabels":{"a":"b c"}}}: minAvailable and maxUnavailable cannot be both set (Invalid)
        spec.minAvailable: Invalid value: "1": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%') (Invalid)
        spec.maxUnavailable: Invalid value: "101%": must not be greater than 100% (Invalid)
    "#]],
    );
    check(
        "PodDisruptionBudget",
        json!({"spec": {"minAvailable": -1, "unhealthyPodEvictionPolicy": "x"}}),
        expect![[r#"
        spec.unhealthyPodEvictionPolicy: Unsupported value: "x": supported values: "AlwaysAllow", "IfHealthyBudget" (NotSupported)
        spec.minAvailable: Invalid value: -1: must be greater than or equal to 0 (Invalid)
    "#]],
    );
    check(
        "PriorityClass",
        json!({"metadata": {"name": "system-x"}, "value": 2_000_000_000}),
        expect![[r#"
            metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error: system-x is not a known system priority class (Forbidden)
        "#]],
    );
    check(
        "RuntimeClass",
        json!({"handler": ""}),
        expect![[r#"
            handler: Required value (Required)
        "#]],
    );
    check(
        "Lease",
        json!({"spec": {"leaseDurationSeconds": 0, "leaseTransitions": -1}}),
        expect![[r#"
        spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0 (Invalid)
        spec.leaseTransitions: Invalid value: -1: must be greater than or equal to 0 (Invalid)
    "#]],
    );
    check(
        "CertificateSigningRequest",
        json!({"spec": {"signerName": "x", "expirationSeconds": 1}}),
        expect![[r#"
            spec.request: Invalid value: null: PEM block type must be CERTIFICATE REQUEST (Invalid)
            spec.signerName: Invalid value: "x": must be a fully qualified domain and path of the form 'example.com/signer-name' (Invalid)
            spec.usages: Required value (Required)
            spec.expirationSeconds: Invalid value: 1: may not specify a duration less than 600 seconds (10 minutes) (Invalid)
        "#]],
    );
    let event = json!({"involvedObject": {"kind": "Pod", "namespace": "other"}});
    check(
        "Event",
        event,
        expect![[r#"
        involvedObject.namespace: Invalid value: "other": does not match event.namespace (Invalid)
    "#]],
    );
    let slice = json!({"addressType": "IPv5", "endpoints": [{"addresses": []}]});
    check(
        "EndpointSlice",
        slice,
        expect![[r#"
        addressType: Unsupported value: "IPv5": supported values: "FQDN", "IPv4", "IPv6" (NotSupported)
        endpoints[0].addresses: Required value: must contain at least 1 address (Required)
    "#]],
    );
    let spec = json!({"taints": [{"key": "a", "effect": "NoSchedule"}, {"key": "a", "effect": "NoSchedule"}, {"key": "b"}],
        "podCIDRs": ["10.0.0.0/24", "10.0.1.0/24"]});
    check(
        "Node",
        json!({"spec": spec}),
        expect![[r#"
        metadata.taints[1]: Duplicate value: {"effect":"NoSchedule","key":"a"}: taints must be unique by key and effect pair (Duplicate)
        metadata.taints[2].effect: Required value (Required)
        spec.podCIDRs: Invalid value: ["10.0.0.0/24","10.0.1.0/24"]: may specify no more than one CIDR for each IP family (Invalid)
    "#]],
    );
}

#[test]
fn autoscalers_have_something_to_go_by() {
    let spec = json!({"minReplicas": 3, "maxReplicas": 2, "scaleTargetRef": {"kind": "Deployment"}});
    check(
        "HorizontalPodAutoscaler",
        json!({"spec": spec}),
        expect![[r#"
            spec.scaleTargetRef.apiVersion: Invalid value: "": apiVersion must specify API group (Invalid)
            spec.maxReplicas: Invalid value: 2: must be greater than or equal to `minReplicas` (Invalid)
            spec.scaleTargetRef.name: Required value (Required)
        "#]],
    );
    let metrics = json!([{"type": "Cpu"}, {"type": "Resource"},
        {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization"}}, "pods": {}},
        {"type": "Pods", "pods": {"metric": {"name": ""}, "target": {"type": "Share", "averageValue": "-1"}}}]);
    let rules = json!({"selectPolicy": "Any", "stabilizationWindowSeconds": 4000,
        "policies": [{"type": "Nodes", "value": 0, "periodSeconds": 2000}]});
    let spec = json!({"maxReplicas": 2, "scaleTargetRef": {"kind": "Deployment", "name": "x"}, "metrics": metrics,
        "behavior": {"scaleUp": rules}});
    check(
        "HorizontalPodAutoscaler",
        json!({"spec": spec}),
        expect![[r#"
            spec.scaleTargetRef.apiVersion: Invalid value: "": apiVersion must specify API group (Invalid)
            spec.behavior.scaleUp.selectPolicy: Unsupported value: "Any": supported values: "Disabled", "Max", "Min" (NotSupported)
            spec.behavior.scaleUp.stabilizationWindowSeconds: Invalid value: 4000: must be less than or equal to 3600 (Invalid)
            spec.behavior.scaleUp.policies[0].value: Invalid value: 0: must be greater than zero (Invalid)
            spec.behavior.scaleUp.policies[0].periodSeconds: Invalid value: 2000: must be less than or equal to 1800 (Invalid)
            spec.behavior.scaleUp.policies[0].type: Unsupported value: "Nodes": supported values: "Percent", "Pods" (NotSupported)
            spec.metrics[0].type: Unsupported value: "Cpu": supported values: "ContainerResource", "External", "Object", "Pods", "Resource" (NotSupported)
            spec.metrics[1].resource: Required value: must populate information for the given metric source (Required)
            spec.metrics[2].pods: Forbidden: must populate the given metric source only (Forbidden)
            spec.metrics[2].pods.target.type: Required value: must specify a metric target type (Required)
            spec.metrics[2].pods.target.type: Invalid value: "": must be either Utilization, Value, or AverageValue (Invalid)
            spec.metrics[2].pods.target.averageValue: Required value: must specify a positive target averageValue (Required)
            spec.metrics[2].pods.metric.name: Required value: must specify a metric name (Required)
            spec.metrics[3].pods.target.type: Invalid value: "Share": must be either Utilization, Value, or AverageValue (Invalid)
            spec.metrics[3].pods.target.averageValue: Invalid value: "-1": must be positive (Invalid)
            spec.metrics[3].pods.metric.name: Required value: must specify a metric name (Required)
        "#]],
    );
}

#[test]
fn roles_and_their_bindings_are_whole() {
    let rules = json!([{"resources": ["pods"], "apiGroups": [""]}, {"verbs": ["get"]},
        {"verbs": ["get"], "nonResourceURLs": ["/x"]}]);
    check(
        "Role",
        json!({"rules": rules}),
        expect![[r#"
        rules[0].verbs: Required value: verbs must contain at least one value (Required)
        rules[1].apiGroups: Required value: resource rules must supply at least one api group (Required)
        rules[1].resources: Required value: resource rules must supply at least one resource (Required)
        rules[2].nonResourceURLs: Invalid value: ["/x"]: namespaced rules cannot apply to non-resource URLs (Invalid)
    "#]],
    );
    let subjects = json!([{"kind": "ServiceAccount", "name": "s"}, {"kind": "Robot"}]);
    check(
        "ClusterRoleBinding",
        json!({"roleRef": {"kind": "Role", "name": "x"}, "subjects": subjects}),
        expect![[r#"
            roleRef.kind: Unsupported value: "Role": supported values: "ClusterRole" (NotSupported)
            subjects[0].namespace: Required value (Required)
            subjects[1].name: Required value (Required)
            subjects[1].kind: Unsupported value: "Robot": supported values: "ServiceAccount", "User", "Group" (NotSupported)
        "#]],
    );
}

#[test]
fn webhooks_are_asked_about_something_by_somebody() {
    let rule = json!({"operations": ["*", "PATCH"], "apiGroups": [""], "apiVersions": [], "resources": []});
    let hook = json!({"name": "a.b", "timeoutSeconds": 31, "rules": [rule], "clientConfig": {},
        "admissionReviewVersions": ["v2"], "sideEffects": "Some", "failurePolicy": "Wait"});
    check(
        "ValidatingWebhookConfiguration",
        json!({"webhooks": [hook, {"name": "a.b"}]}),
        expect![[r#"
        webhooks[1].name: Duplicate value: "a.b" (Duplicate)
        webhooks[0].name: Invalid value: "a.b": should be a domain with at least three segments separated by dots (Invalid)
        webhooks[0].sideEffects: Unsupported value: "Some": supported values: "None", "NoneOnDryRun" (NotSupported)
        webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds (Invalid)
        webhooks[0].clientConfig: Required value: exactly one of url or service is required (Required)
        webhooks[0].admissionReviewVersions: Invalid value: ["v2"]: must include at least one of v1, v1beta1 (Invalid)
        webhooks[0].failurePolicy: Unsupported value: "Wait": supported values: "Fail", "Ignore" (NotSupported)
        webhooks[0].rules[0].operations: Invalid value: ["*","PATCH"]: if '*' is present, must not specify other operations (Invalid)
        webhooks[0].rules[0].apiVersions: Required value (Required)
        webhooks[0].rules[0].operations[1]: Unsupported value: "PATCH": supported values: "*", "CONNECT", "CREATE", "DELETE", "UPDATE" (NotSupported)
        webhooks[0].rules[0].resources: Required value (Required)
        webhooks[1].name: Invalid value: "a.b": should be a domain with at least three segments separated by dots (Invalid)
        webhooks[1].sideEffects: Required value: must specify one of None, NoneOnDryRun (Required)
        webhooks[1].clientConfig: Required value: exactly one of url or service is required (Required)
        webhooks[1].admissionReviewVersions: Required value: must specify one of v1, v1beta1 (Required)
    "#]],
    );
}

#[test]
fn devices_are_asked_for_by_name() {
    let requests = json!([{"name": "A"}, {"name": "b", "firstAvailable": [{"name": "", "deviceClassName": ""}]}]);
    check(
        "ResourceClaim",
        json!({"spec": {"devices": {"requests": requests}}}),
        expect![[r#"
            spec.devices.requests[0].name: Invalid value: "A": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
            spec.devices.requests[0]: Required value: exactly one of `exactly` or `firstAvailable` is required (Required)
            spec.devices.requests[1].firstAvailable[0].name: Invalid value: "": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
            spec.devices.requests[1].firstAvailable[0].deviceClassName: Required value (Required)
        "#]],
    );
}
