//! One tenant's largest numbers are nobody else's concern.

use crate::unprivileged::Unprivileged;

const MOST: i32 = i32::MAX;

#[test]
fn controllers_reckon_with_the_largest_numbers_that_the_api_takes() {
    let user = Unprivileged::with_nodes(1);
    // It is the numbers that are tried, not so many pods.
    user.kubectl(&["create", "quota", "few", "--hard=pods=8"]);
    user.until_some(&["get", "quota", "few", "-o", "jsonpath={.status.used.pods}"]);
    let make = |kind: &str, name: &str, more: &str, of_pod: &str| {
        let pod = format!("metadata: {{labels: {{a: {name}}}}}, spec: {{{of_pod}containers: [{{name: c, image: i}}]}}");
        user.apply(&format!("---\n{{{kind}, metadata: {{name: {name}}}, spec: {{{more}, template: {{{pod}}}}}}}"));
    };
    let selects = |name: &str, replicas: i32| format!("replicas: {replicas}, selector: {{matchLabels: {{a: {name}}}}}");
    let says = |what: &str, path: &str, wanted: &str| {
        user.until(&["get", what, "-o", &format!("jsonpath={{{path}}}")], wanted)
    };

    let surge = format!("{}, strategy: {{rollingUpdate: {{maxSurge: {MOST}}}}}", selects("d", 1));
    make("apiVersion: apps/v1, kind: Deployment", "d", &surge, "");
    says("deployment/d", ".status.readyReplicas", "1");

    make(
        "apiVersion: batch/v1, kind: Job",
        "j",
        &format!("activeDeadlineSeconds: {}", i64::MAX),
        "restartPolicy: Never, ",
    );
    user.until_some(&["get", "job/j", "-o", "jsonpath={.status.startTime}"]);

    for name in ["s", "t"] {
        make("apiVersion: apps/v1, kind: StatefulSet", name, &selects(name, MOST), "nodeSelector: {a: none}, ");
        says(&format!("statefulset/{name}"), ".status.replicas", "1");
    }
    user.kubectl(&["create", "poddisruptionbudget", "b", "--selector=a in (s,t)", "--max-unavailable=1"]);
    says("poddisruptionbudget/b", ".status.expectedPods", &MOST.to_string());
}
