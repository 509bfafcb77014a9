//! Kinds and rules that came after 1.34, which no recorded answer speaks of.

use super::*;

#[test]
fn a_group_has_one_policy_and_keeps_it() {
    let gang = |count: i32| json!({"spec": {"schedulingPolicy": {"gang": {"minCount": count}}}});
    check(
        "PodGroup",
        gang(-1),
        expect![[r#"
            spec.schedulingPolicy.gang.minCount: Invalid value: -1: must be greater than or equal to 1 (Invalid)
        "#]],
    );
    check_update(
        "PodGroup",
        gang(2),
        Part::Main,
        gang(3),
        expect![[r#"
        spec.schedulingPolicy: Invalid value: {"gang":{"minCount":3}}: field is immutable (Invalid)
    "#]],
    );
    let templates = json!([{"name": "a", "schedulingPolicy": {"basic": {}}}, {"name": "a"}]);
    check(
        "Workload",
        json!({"spec": {"podGroupTemplates": templates}}),
        expect![[r#"
            spec.podGroupTemplates[1]: Duplicate value: "a" (Duplicate)
            spec.podGroupTemplates[1].schedulingPolicy: Invalid value: "": must specify one of: `basic`, `gang` (Invalid)
        "#]],
    );
}

#[test]
fn pools_and_versions_are_named() {
    check(
        "ResourcePoolStatusRequest",
        json!({"spec": {"driver": "a.io", "poolName": "a/b", "limit": 1001}}),
        expect![[r#"
            spec.limit: Invalid value: 1001: must be between 1 and 1000, inclusive (Invalid)
        "#]],
    );
    check(
        "StorageVersionMigration",
        json!({"spec": {}}),
        expect![[r#"
        spec.resource.resource: Required value (Required)
    "#]],
    );
}

#[test]
fn a_slice_has_devices_or_what_they_share() {
    let slice = |more: Value| {
        let spec = json!({"driver": "a.io", "nodeName": "n", "pool": {"name": "p", "resourceSliceCount": 1}});
        json!({"spec": merged(spec, &more)})
    };
    let part = json!({"counterSet": "s", "counters": {"memory": {"value": "1"}}});
    let parts = |count: usize| {
        (0..count).map(|at| json!({"name": format!("d{at}"), "consumesCounters": [part]})).collect::<Vec<_>>()
    };
    check("ResourceSlice", slice(json!({"devices": parts(64)})), expect!["fine"]);
    check(
        "ResourceSlice",
        slice(json!({"devices": parts(65)})),
        expect![[r#"
        spec.devices: Too many: 65: must have at most 64 items (TooMany)
    "#]],
    );
    let both =
        json!({"devices": [{"name": "d", "consumesCounters": [part, part, {}]}], "sharedCounters": [{"name": "s"}]});
    check(
        "ResourceSlice",
        slice(both),
        expect![[r#"
        spec: Invalid value: "": only one of `sharedCounters` or `devices` is allowed (Invalid)
        spec.devices[0].consumesCounters[1]: Duplicate value: "s" (Duplicate)
        spec.devices[0].consumesCounters: Too many: 3: must have at most 2 items (TooMany)
        spec.devices[0].consumesCounters[2].counterSet: Required value (Required)
        spec.devices[0].consumesCounters[2].counters: Required value (Required)
        spec.sharedCounters[0].counters: Required value (Required)
    "#]],
    );
}

#[test]
fn a_job_without_pods_is_given_other_resources_and_nothing_else() {
    let template = |image: &str, cpu: &str| {
        let container = json!({"name": "c", "image": image, "resources": {"requests": {"cpu": cpu}}});
        json!({"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}})
    };
    let job = |status: Value| merged(template("i", "1"), &json!({"spec": {"suspend": true}, "status": status}));
    let stopped = json!({"startTime": "2026-01-01T00:00:00Z", "conditions": [{"type": "Suspended", "status": "True"}]});
    for status in [json!({}), stopped.clone()] {
        check_update("Job", job(status), Part::Main, template("i", "2"), expect!["fine"]);
    }
    let blamed = |status: Value, change: Value| {
        let (resource, mut old) = (resource("Job"), merged(job(Value::Null), &json!({"metadata": {"name": "x"}})));
        prepare_create(resource, "default", &moment(), &mut old).expect("a Job");
        old["status"] = status;
        causes(prepare_update(resource, Part::Main, &old, &mut merged(old.clone(), &change)))
    };
    assert!(blamed(json!({}), template("other", "1")).starts_with("spec.template.spec: "));
    assert!(blamed(merged(stopped, &json!({"active": 1})), template("i", "2")).starts_with("spec.template: "));
}

#[test]
fn faults_below_a_long_key_do_not_fill_the_memory() {
    let policy = json!({"default": "1", "validValues": vec!["1"; 1000]});
    let device = json!({"name": "d", "allowMultipleAllocations": true, "capacity": {"k".repeat(100_000): {"value": "1", "requestPolicy": policy}}});
    let mut slice = json!({"metadata": {"name": "x"}, "spec": {"devices": [device]}});
    let told = causes(prepare_create(resource("ResourceSlice"), "", &moment(), &mut slice));
    assert!((100_000..2 << 20).contains(&told.len()), "{} bytes", told.len());
}

#[test]
fn a_node_declares_its_features_in_order() {
    let declared = |features: Value, expected: Expect| {
        check_update("Node", json!({}), Part::Status, json!({"status": {"declaredFeatures": features}}), expected);
    };
    declared(json!(["A", "B/c2"]), expect!["fine"]);
    declared(
        json!(["B", "A", "A", "C-"]),
        expect![[r#"
            status.declaredFeatures[1]: Invalid value: "A": list must be sorted alphabetically (Invalid)
            status.declaredFeatures[2]: Duplicate value: "A" (Duplicate)
            status.declaredFeatures[3]: Invalid value: "C-": invalid feature name "C-": must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes (Invalid)
        "#]],
    );
}

#[test]
fn a_pod_keeps_the_resources_that_it_has_as_a_whole() {
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}});
    let old = json!({"spec": {"containers": [container], "resources": {"requests": {"cpu": "1"}}}});
    let expected = expect![[r#"
        spec.resources: Forbidden: pod-level resources cannot be removed (Forbidden)
    "#]];
    check_update("Pod", old, Part::Resize, json!({"spec": {"resources": null}}), expected);
}

#[test]
fn what_is_said_of_a_device_s_health_is_neither_empty_nor_long() {
    let container =
        json!({"name": "c", "image": "i", "resources": {"requests": {"a.io/b": "1"}, "limits": {"a.io/b": "1"}}});
    let device =
        |bytes: usize| json!({"resourceID": bytes.to_string(), "health": "Unhealthy", "message": "x".repeat(bytes)});
    let devices = [0, 1024, 1025].map(device);
    let status = json!({"name": "c", "allocatedResourcesStatus": [{"name": "a.io/b", "resources": devices}]});
    let expected = expect![[r#"
        status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].message: Required value: must be non-empty if specified (Required)
        status.containerStatuses[0].allocatedResourcesStatus[0].resources[2].message: Too long: may not be more than 1024 bytes (TooLong)
    "#]];
    let old = json!({"spec": {"containers": [container]}});
    check_update("Pod", old, Part::Status, json!({"status": {"containerStatuses": [status]}}), expected);
}

#[test]
fn what_a_pod_tells_its_signer_is_under_a_domain() {
    let notes = json!({"a.io/B": "", "bare": ""});
    let source = json!({"signerName": "a.io/b", "keyType": "ED25519", "keyPath": "k", "userAnnotations": notes});
    let volume = json!({"name": "v", "projected": {"sources": [{"podCertificate": source}]}});
    check(
        "Pod",
        json!({"spec": {"containers": [{"name": "c", "image": "i"}], "volumes": [volume]}}),
        expect![[r#"
        spec.volumes[0].projected.sources[0].podCertificate.userAnnotations: Invalid value: "bare": must be a domain-prefixed key (such as "acme.io/foo") (Invalid)
    "#]],
    );
}

#[test]
fn a_question_about_pools_is_answered_once() {
    let answered = |count: i32| json!({"spec": {"driver": "a.io"}, "status": {"poolCount": count}});
    check_update(
        "ResourcePoolStatusRequest",
        json!({"spec": {"driver": "a.io"}}),
        Part::Status,
        answered(0),
        expect!["fine"],
    );
    check_update(
        "ResourcePoolStatusRequest",
        answered(0),
        Part::Status,
        answered(1),
        expect![[r#"
        status: Invalid value: field is immutable (Invalid)
    "#]],
    );
}

#[test]
fn a_migration_ends_once() {
    let at = |version: &str, states: &[&str]| {
        let holds =
            |state| json!({"type": state, "status": "True", "reason": "So", "lastTransitionTime": moment().now});
        let status = json!({"resourceVersion": version, "conditions": Vec::from_iter(states.iter().map(holds))});
        json!({"spec": {"resource": {"resource": "pods"}}, "status": status})
    };
    let check = |old, new, expected| check_update("StorageVersionMigration", old, Part::Status, new, expected);
    check(at("7", &["Running"]), at("7", &["Succeeded"]), expect!["fine"]);
    check(
        at("7", &["Succeeded"]),
        at("8", &["Running", "Failed", "Failed"]),
        expect![[r#"
        status.conditions[2].type: Duplicate value: "Failed" (Duplicate)
        status.resourceVersion: Invalid value: "8": field is immutable (Invalid)
        status.conditions: Invalid value: only one of Running, Succeeded and Failed may be true (Invalid)
        status.conditions: Invalid value: Succeeded condition cannot be set to false once it is true (Invalid)
    "#]],
    );
}
