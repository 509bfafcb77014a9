//! Quotas, with the controllers that count and the scheduler that makes claims.

use crate::cluster::text;
use crate::unprivileged::Unprivileged;

#[test]
fn a_namespace_uses_what_its_quota_leaves() {
    let user = Unprivileged::with_nodes(1);
    user.kubectl(&["create", "configmap", "earlier"]);
    user.kubectl(&["create", "quota", "few", "--hard=pods=3,count/configmaps=5"]);
    let used = |name: &str, count: &str| {
        user.until(&["get", "quota", "few", "-o", &format!("jsonpath={{.status.used.{name}}}")], count);
    };
    // With the one that every namespace has.
    used("count/configmaps", "2");
    user.kubectl(&["create", "deployment", "web", "--image=web:1", "--replicas=5"]);
    used("pods", "3");
    user.until(&["get", "deployment", "web", "-o", "jsonpath={.status.readyReplicas}"], "3");
    let failure =
        ["get", "deployment", "web", "-o", r#"jsonpath={.status.conditions[?(@.type=="ReplicaFailure")].reason}"#];
    user.until(&failure, "FailedCreate");
    let said = user.kubectl(&["describe", "replicaset", "web"]);
    assert!(said.contains("FailedCreate") && said.contains("exceeded quota: few"), "{said}");
    user.kubectl(&["patch", "quota", "few", "-p", r#"{"spec":{"hard":{"pods":"9"}}}"#]);
    user.kubectl(&["rollout", "status", "deployment/web", "--timeout=90s"]);
    used("pods", "5");
    user.until(&failure, "");
    user.kubectl(&["delete", "deployment", "web", "--cascade=foreground", "--timeout=30s"]);
    used("pods", "0");
}

#[test]
fn a_pod_on_a_lost_node_makes_room_for_another_once() {
    let user = Unprivileged::with_nodes(1);
    user.apply("---\n{apiVersion: v1, kind: Node, metadata: {name: lost}}");
    let pod = |name: &str| {
        let spec = "nodeName: lost, terminationGracePeriodSeconds: 1, containers: [{name: main, image: 'web:1'}]";
        user.apply(&format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{{spec}}}}}"));
    };
    let used = ["get", "quota", "one", "-o", "jsonpath={.status.used.pods} {.status.used.count/pods}"];
    pod("stuck");
    user.kubectl(&["delete", "pod", "stuck", "--wait=false"]);
    // It is counted at once, and again 5 s later.
    user.kubectl(&["create", "quota", "one", "--hard=pods=1,count/pods=9"]);
    user.until(&used, "0 1");
    pod("replacement");
    user.kubectl(&["delete", "pod", "stuck", "--force"]);
    assert_eq!(user.kubectl(&used), "1 1");
}

#[test]
fn a_cron_job_that_a_quota_holds_up_runs_later() {
    let user = Unprivileged::with_nodes(1);
    user.kubectl(&["create", "quota", "none", "--hard=count/jobs.batch=0"]);
    user.until(&["get", "quota", "none", "-o", "jsonpath={.status.used.*}"], "0");
    user.kubectl(&["create", "cronjob", "backup", "--image=web:1", "--schedule=@every 1s"]);
    user.until_some(&["get", "events", "--field-selector=reason=FailedCreate", "-o", "name"]);
    let last = ["get", "cronjob", "backup", "-o", "jsonpath={.status.lastScheduleTime}"];
    assert_eq!(user.kubectl(&last), "");
    user.kubectl(&["delete", "quota", "none"]);
    user.until_some(&last);
}

#[test]
fn claims_and_pods_share_the_quota_of_an_extended_resource() {
    let user = Unprivileged::with_nodes(1);
    let node = user.until_some(&["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"]);
    let object = |kind: &str, metadata: &str, spec: &str| {
        format!("---\n{{apiVersion: resource.k8s.io/v1, kind: {kind}, metadata: {{{metadata}}}, spec: {{{spec}}}}}")
    };
    let claim = |metadata: &str| {
        object("ResourceClaim", metadata, "devices: {requests: [{name: one, exactly: {deviceClassName: lamp}}]}")
    };
    let pool = "pool: {name: room, generation: 1, resourceSliceCount: 1}, devices: [{name: desk}]";
    user.apply(&object("ResourceSlice", "name: room", &format!("driver: example.org, nodeName: {node}, {pool}")));
    user.apply(&object("DeviceClass", "name: lamp", "extendedResourceName: example.org/lamp"));
    user.apply(&claim("name: earlier"));
    user.kubectl(&["create", "quota", "few", "--hard=requests.example.org/lamp=2"]);
    let used = ["get", "quota", "few", "-o", "jsonpath={.status.used.*}"];
    user.until(&used, "1");

    // The scheduler's claim for a pod takes nothing more, or there would be no room for it.
    let container = "{name: main, image: 'web:1', resources: {limits: {example.org/lamp: 1}}}";
    user.apply(&format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: reader}}, spec: {{containers: [{container}]}}}}"
    ));
    user.until(&["get", "pod", "reader", "-o", "jsonpath={.spec.nodeName}"], &node);
    assert_eq!(user.kubectl(&used), "2");

    user.kubectl(&["create", "role", "claimer", "--verb=create", "--resource=resourceclaims,resourceclaimtemplates"]);
    user.kubectl(&["create", "rolebinding", "ann", "--role=claimer", "--user=ann"]);
    let by_ann = |object: String| text(&user.try_kubectl(&["create", "--as=ann", "-f", &user.file(&object)]));
    let said = by_ann(claim("name: more"));
    assert!(said.contains("exceeded quota: few, requested: requests.example.org/lamp=1"), "{said}");
    let mark = "annotations: {resource.kubernetes.io/extended-resource-claim: 'true'}";
    let template = object("ResourceClaimTemplate", "name: more", &format!("metadata: {{{mark}}}, spec: {{}}"));
    for marked in [claim(&format!("name: more, {mark}")), template] {
        let said = by_ann(marked);
        assert!(said.contains("only who may create bindings"), "{said}");
    }
    user.kubectl(&["delete", "resourceclaim", "earlier"]);
    assert_eq!(by_ann(claim("name: more")).trim(), "resourceclaim.resource.k8s.io/more created");
}
