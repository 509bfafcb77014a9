//! What may not change.

use super::*;

fn pod(more: Value) -> Value {
    merged(json!({"spec": {"containers": [{"name": "c", "image": "i"}]}}), &more)
}

#[test]
fn a_pod_changes_its_images_and_little_else() {
    let other = json!({"spec": {"containers": [{"name": "c", "image": "j"}]}});
    check_update(
        "Pod",
        pod(json!({})),
        Part::Main,
        merged(other, &json!({"metadata": {"labels": {"a": "b"}}})),
        expect!["fine"],
    );
    let old = pod(json!({"spec": {"activeDeadlineSeconds": 5, "tolerations": [{"key": "a", "operator": "Exists"}]}}));
    let change = json!({"spec": {"activeDeadlineSeconds": null, "tolerations": [], "schedulingGates": [{"name": "g"}], "hostname": "h"}});
    check_update(
        "Pod",
        old.clone(),
        Part::Main,
        change,
        expect![[r#"
            spec.activeDeadlineSeconds: Invalid value: null: must not update from a positive integer to nil value (Invalid)
            spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds (Forbidden)
            spec.schedulingGates[0].name: Forbidden: only deletion is allowed, but found new scheduling gate 'g' (Forbidden)
            spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative) (Forbidden)
        "#]],
    );
    check_update(
        "Pod",
        old,
        Part::Main,
        json!({"spec": {"activeDeadlineSeconds": null, "containers": []}}),
        expect![[r#"
            spec.containers: Required value (Required)
            spec.containers: Forbidden: pod updates may not add or remove containers (Forbidden)
        "#]],
    );
    let mirror = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}}});
    check_update(
        "Pod",
        pod(json!({})),
        Part::Main,
        mirror,
        expect![[r#"
            metadata.annotations[kubernetes.io/config.mirror]: Forbidden: may not add mirror pod annotation (Forbidden)
            metadata.annotations[kubernetes.io/config.mirror]: Invalid value: "x": must set spec.nodeName if mirror pod annotation is set (Invalid)
        "#]],
    );
}

#[test]
fn a_gated_pod_is_narrowed_down() {
    let old = pod(json!({"spec": {"schedulingGates": [{"name": "g"}], "nodeSelector": {"a": "b"}}}));
    let narrower = json!({"spec": {"schedulingGates": null, "nodeSelector": {"c": "d"}}});
    check_update("Pod", old.clone(), Part::Main, narrower, expect!["fine"]);
    check_update(
        "Pod",
        old,
        Part::Main,
        json!({"spec": {"nodeSelector": {"a": "c"}}}),
        expect![[r#"
            spec.nodeSelector: Invalid value: {"a":"c"}: only additions to spec.nodeSelector are allowed (no mutations or deletions) (Invalid)
        "#]],
    );
}

#[test]
fn a_gated_pod_that_fits_no_node_is_not_made_to_fit_some() {
    let with = |term: Value| {
        let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
        json!({"spec": {"schedulingGates": [{"name": "g"}], "affinity": {"nodeAffinity": required}}})
    };
    check_update(
        "Pod",
        pod(with(json!({}))),
        Part::Main,
        with(json!({"matchExpressions": [{"key": "a", "operator": "Exists"}]})),
        expect![[r#"
            spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]: Invalid value: {"matchExpressions":[{"key":"a","operator":"Exists"}]}: only additions are allowed (no mutations or deletions) (Invalid)
        "#]],
    );
}

#[test]
fn a_pod_gets_other_amounts_of_what_it_has() {
    let with =
        |resources: Value| json!({"spec": {"containers": [{"name": "c", "image": "i", "resources": resources}]}});
    let old = with(json!({"requests": {"cpu": "1"}, "limits": {"memory": "1Gi"}}));
    let after =
        |resources: Value, expected: Expect| check_update("Pod", old.clone(), Part::Resize, with(resources), expected);
    after(json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}), expect!["fine"]);
    after(
        json!({"requests": {"cpu": "1"}}),
        expect![[r#"
            spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed (Forbidden)
            spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed (Forbidden)
        "#]],
    );
    let disk =
        json!({"requests": {"cpu": "1", "memory": "1Gi", "ephemeral-storage": "1Gi"}, "limits": {"memory": "1Gi"}});
    after(
        disk,
        expect![[r#"
            spec: Forbidden: only cpu and memory resources are mutable (Forbidden)
        "#]],
    );
    after(
        json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}}),
        expect![[r#"
            spec: Invalid value: "Burstable": Pod QOS Class may not change as a result of resizing (Invalid)
        "#]],
    );
    let deaf = json!({"status": {"containerStatuses": [{"state": {"running": {}}}]}});
    let change = with(json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}));
    check_update(
        "Pod",
        merged(old.clone(), &deaf),
        Part::Resize,
        change,
        expect![[r#"
            spec: Forbidden: Pod running on node without support for resize (Forbidden)
        "#]],
    );
}

#[test]
fn a_container_for_debugging_is_added_and_stays() {
    let with = |list: Value| json!({"spec": {"ephemeralContainers": list}});
    let add = |list: Value, expected: Expect| {
        check_update("Pod", pod(json!({})), Part::EphemeralContainers, with(list), expected)
    };
    add(json!([{"name": "sh", "image": "busybox", "targetContainerName": "c"}]), expect!["fine"]);
    add(
        json!([{"name": "c", "image": "b", "targetContainerName": "x", "ports": [{"containerPort": 1}],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "x"}]}]),
        expect![[r#"
            spec.ephemeralContainers[0].name: Duplicate value: "c" (Duplicate)
            spec.ephemeralContainers[0].volumeMounts[0].name: Not found: "v" (NotFound)
            spec.ephemeralContainers[0].targetContainerName: Not found: "x" (NotFound)
            spec.ephemeralContainers[0].ports: Forbidden: cannot be set for an Ephemeral Container (Forbidden)
            spec.ephemeralContainers[0].volumeMounts[0].subPath: Forbidden: cannot be set for an Ephemeral Container (Forbidden)
        "#]],
    );
}

#[test]
fn what_others_go_by_stays() {
    let template = |label: &str| json!({"metadata": {"labels": {"a": label}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let own = |label: &str| json!({"spec": {"selector": {"matchLabels": {"a": label}}, "template": template(label)}});
    check_update(
        "Deployment",
        own("b"),
        Part::Main,
        own("c"),
        expect![[r#"
            spec.selector: Invalid value: {"matchLabels":{"a":"c"}}: field is immutable (Invalid)
        "#]],
    );
    check_update(
        "StatefulSet",
        own("b"),
        Part::Main,
        json!({"spec": {"serviceName": "x", "replicas": 3}}),
        expect![[r#"
            spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden (Forbidden)
        "#]],
    );
    let job = json!({"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}}});
    let change = json!({"spec": {"completions": 3, "parallelism": 2, "template": {"spec": {"hostname": "h"}}}});
    check_update(
        "Job",
        job,
        Part::Main,
        change,
        expect![[r#"
            spec.completions: Invalid value: 3: field is immutable (Invalid)
            spec.template: Invalid value: {"metadata":{"labels":{"batch.kubernetes.io/controller-uid":"u","batch.kubernetes.io/job-name":"x","controller-uid":"u","job-name":"x"}},"spec":{"containers":[{"image":"i","imagePullPolicy":"Always","name":"c","resources":{},"terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File"}],"dnsPolicy":"ClusterFirst","hostname":"h","restartPolicy":"Never","schedulerName":"default-scheduler","securityContext":{},"terminationGracePeriodSeconds":30}}: field is immutable (Invalid)
        "#]],
    );
    let role = json!({"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "a"}});
    check_update(
        "ClusterRoleBinding",
        role,
        Part::Main,
        json!({"roleRef": {"name": "b"}}),
        expect![[r#"
            roleRef: Invalid value: {"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"b"}: cannot change roleRef (Invalid)
        "#]],
    );
    let change = json!({"value": 2, "preemptionPolicy": "Never"});
    check_update(
        "PriorityClass",
        json!({"value": 1}),
        Part::Main,
        change,
        expect![[r#"
            preemptionPolicy: Invalid value: "Never": field is immutable (Invalid)
            value: Forbidden: may not be changed in an update. (Forbidden)
        "#]],
    );
    let frozen = json!({"immutable": true, "data": {"a": "1"}});
    check_update(
        "ConfigMap",
        frozen,
        Part::Main,
        json!({"immutable": null, "data": {"a": "2"}}),
        expect![[r#"
            immutable: Forbidden: field is immutable when `immutable` is set (Forbidden)
            data: Forbidden: field is immutable when `immutable` is set (Forbidden)
        "#]],
    );
    check_update(
        "Secret",
        json!({}),
        Part::Main,
        json!({"type": "other"}),
        expect![[r#"
            type: Invalid value: "other": field is immutable (Invalid)
        "#]],
    );
}

#[test]
fn storage_stays_where_it_is() {
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}});
    let size = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    check_update(
        "PersistentVolumeClaim",
        claim.clone(),
        Part::Main,
        size("3Gi"),
        expect![[r#"
            spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims (Forbidden)
        "#]],
    );
    let bound = merged(claim, &json!({"status": {"phase": "Bound", "capacity": {"storage": "2Gi"}}}));
    check_update("PersistentVolumeClaim", bound.clone(), Part::Main, size("3Gi"), expect!["fine"]);
    check_update(
        "PersistentVolumeClaim",
        bound,
        Part::Main,
        size("1Gi"),
        expect![[r#"
            spec.resources.requests.storage: Forbidden: field can not be less than status.capacity (Forbidden)
        "#]],
    );
    let volume =
        json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/a"}}});
    check_update(
        "PersistentVolume",
        volume,
        Part::Main,
        json!({"spec": {"hostPath": {"path": "/b"}}}),
        expect![[r#"
            spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation (Forbidden)
        "#]],
    );
    let class = json!({"provisioner": "a", "parameters": {"a": "b"}});
    let change = json!({"provisioner": "b", "parameters": null, "reclaimPolicy": "Retain", "volumeBindingMode": "WaitForFirstConsumer"});
    check_update(
        "StorageClass",
        class,
        Part::Main,
        change,
        expect![[r#"
            parameters: Invalid value: null: field is immutable (Invalid)
            provisioner: Invalid value: "b": field is immutable (Invalid)
            reclaimPolicy: Invalid value: "Retain": field is immutable (Invalid)
            volumeBindingMode: Invalid value: "WaitForFirstConsumer": field is immutable (Invalid)
        "#]],
    );
    let node = json!({"spec": {"podCIDRs": ["10.0.0.0/24"], "providerID": "a"}});
    check_update(
        "Node",
        node,
        Part::Main,
        json!({"spec": {"podCIDR": "10.0.1.0/24", "podCIDRs": ["10.0.1.0/24"], "providerID": "b"}}),
        expect![[r#"
            spec.podCIDRs: Forbidden: node updates may not change podCIDR except from "" to valid (Forbidden)
            spec.providerID: Forbidden: node updates may not change providerID except from "" to valid (Forbidden)
        "#]],
    );
    let service = json!({"spec": {"ports": [{"port": 1}], "clusterIP": "10.0.0.1"}});
    check_update(
        "Service",
        service,
        Part::Main,
        json!({"spec": {"clusterIP": "10.0.0.2"}}),
        expect![[r#"
            spec.clusterIPs[0]: Invalid value: ["10.0.0.2"]: may not change once set (Invalid)
        "#]],
    );
}

#[test]
fn nothing_more_is_waited_for_once_an_object_is_to_go() {
    let going = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.com/a"]}});
    let change = json!({"metadata": {"finalizers": ["example.com/a", "example.com/b"]}});
    check_update(
        "ConfigMap",
        going,
        Part::Main,
        change,
        expect![[r#"
        metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers []string{"example.com/b"} (Forbidden)
    "#]],
    );
}

#[test]
fn what_was_observed_is_written_though_the_rest_would_be_refused() {
    let status = json!({"status": {"phase": "Running"}, "spec": {"containers": null}});
    check_update("Pod", pod(json!({})), Part::Status, status, expect!["fine"]);
}

#[test]
fn a_fault_that_was_stored_under_laxer_rules_may_stay_and_no_other_come() {
    let (pods, mut old) = (resource("Pod"), pod(json!({"metadata": {"name": "p"}})));
    prepare_create(pods, "n", &moment(), &mut old).expect("a pod");
    old["spec"]["hostAliases"] = json!([{"ip": "010.0.0.1", "hostnames": ["a"]}]);
    let change = |part, change: Value| causes(prepare_update(pods, part, &old, &mut merged(old.clone(), &change)));
    let debugged = |image| json!({"spec": {"ephemeralContainers": [{"name": "e", "image": image}]}});
    assert_eq!(change(Part::Main, json!({"metadata": {"labels": {"a": "b"}}})), "fine");
    assert_eq!(change(Part::EphemeralContainers, debugged("i")), "fine");
    assert_eq!(
        change(Part::EphemeralContainers, debugged("")),
        "spec.ephemeralContainers[0].image: Required value (Required)\n"
    );

    let policies = resource("NetworkPolicy");
    let policy =
        |cidr| json!({"metadata": {"name": "p"}, "spec": {"ingress": [{"from": [{"ipBlock": {"cidr": cidr}}]}]}});
    let become_one_of = |cidr| causes(prepare_update(policies, Part::Main, &policy("10.0.0.1/24"), &mut policy(cidr)));
    assert_eq!(become_one_of("10.0.0.1/24"), "fine");
    assert!(become_one_of("10.0.0.2/24").starts_with("spec.ingress[0].from[0].ipBlock.cidr"));
}

#[test]
fn what_has_too_many_faults_to_compare_them_can_only_be_let_go() {
    let data: Value = (0..10_000).map(|number| (format!("no key {number}"), "")).collect();
    let old = json!({"metadata": {"name": "m", "finalizers": ["a.io/a"]}, "data": data});
    let change = |metadata: Value| {
        let mut new = merged(old.clone(), &json!({"metadata": metadata}));
        prepare_update(resource("ConfigMap"), Part::Main, &old, &mut new).is_ok()
    };
    assert_eq!(
        [json!({"finalizers": null}), json!({"finalizers": null, "labels": {"a": "b"}})].map(change),
        [true, false]
    );
}

#[test]
fn a_definition_keeps_rules_that_have_become_too_costly() {
    let ruled = |rule: &str| {
        let list = json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [{"rule": rule}]});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": list}}});
        json!({"spec": {"versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
    };
    let named = json!({"metadata": {"name": "boats.sea.example"},
        "spec": {"group": "sea.example", "scope": "Cluster", "names": {"plural": "boats", "kind": "Boat"}}});
    let (definitions, mut old) = (resource("CustomResourceDefinition"), merged(named, &ruled("true")));
    prepare_create(definitions, "", &moment(), &mut old).expect("a definition");
    let old = merged(old, &ruled("self.all(x, x.contains('a'))"));
    let told = |change: Value| causes(prepare_update(definitions, Part::Main, &old, &mut merged(old.clone(), &change)));
    assert_eq!(told(json!({"metadata": {"labels": {"a": "b"}}})), "fine");
    assert!(told(ruled("self.all(x, x.contains('b'))")).contains("exceeds budget"));
}
