//! Which expressions of a policy are warned of, and in which words.

use expect_test::{Expect, expect};
use serde_json::json;

use super::*;

fn policy(spec: Value) -> ValidatingAdmissionPolicy {
    serde_json::from_value(json!({"metadata": {"name": "p", "generation": 2}, "spec": spec})).expect("a policy")
}

fn of(group: &str, resources: &[&str]) -> Value {
    json!({"resourceRules": [{"apiGroups": [group], "apiVersions": ["v1"], "resources": resources}]})
}

fn validations(expressions: &[&str]) -> Value {
    expressions.iter().map(|text| json!({"expression": text})).collect()
}

/// Holds the warnings against what is expected, and sees that a policy that has them is left alone.
fn check(spec: Value, definitions: &[Value], expected: Expect) {
    let Some(Write::UpdateStatus(written)) = reconcile(&policy(spec), definitions) else { panic!("no status") };
    let checked: ValidatingAdmissionPolicy = serde_json::from_value(written).expect("a policy");
    assert_eq!(reconcile(&checked, definitions), None);
    let warnings = checked.status.and_then(|status| status.type_checking).expect("checked").expression_warnings;
    let lines = warnings.into_iter().flatten().map(|one| format!("{}\n{}", one.field_ref, one.warning));
    expected.assert_eq(&lines.collect::<String>());
}

#[test]
fn each_expression_is_held_against_each_kind() {
    let validations = json!([
        {"expression": "object.spec.replicas > 1", "messageExpression": "'only ' + oldObject.spec.replicas"},
        {"expression": "variables.first.image.startsWith(params.data.registry)"},
        {"expression": "variables.first.imgae == namespaceObject.metadata.name"},
    ]);
    let spec = json!({
        "matchConstraints": of("apps", &["deployments", "daemonsets", "deployments/scale", "nothings"]),
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "first", "expression": "object.spec.template.spec.containers[0]"}],
        "validations": validations,
    });
    check(
        spec,
        &[],
        expect![[r#"
            spec.validations[0].expression
            apps/v1, Kind=DaemonSet: ERROR: <input>:1:12: undefined field 'replicas'
             | object.spec.replicas > 1
             | ...........^
            spec.validations[0].messageExpression
            apps/v1, Kind=DaemonSet: ERROR: <input>:1:25: undefined field 'replicas'
             | 'only ' + oldObject.spec.replicas
             | ........................^

            apps/v1, Kind=Deployment: ERROR: <input>:1:9: found no matching overload for '_+_' applied to '(string, int)'
             | 'only ' + oldObject.spec.replicas
             | ........^
            spec.validations[2].expression
            apps/v1, Kind=DaemonSet: ERROR: <input>:1:16: undefined field 'imgae'
             | variables.first.imgae == namespaceObject.metadata.name
             | ...............^

            apps/v1, Kind=Deployment: ERROR: <input>:1:16: undefined field 'imgae'
             | variables.first.imgae == namespaceObject.metadata.name
             | ...............^
        "#]],
    );
}

#[test]
fn what_may_be_anything_is_no_fault() {
    let amounts = "object.spec.containers.all(c, quantity(c.resources.limits.cpu).isLessThan(quantity('1')))";
    let deep = "object.spec.versions[0].schema.openAPIV3Schema.properties.spec.type == 'object'";
    for (constraints, text) in [
        (of("", &["pods"]), amounts),
        (of("apiextensions.k8s.io", &["customresourcedefinitions"]), deep),
        (of("*", &["deployments"]), "object.nothing == 1"),
    ] {
        check(json!({"matchConstraints": constraints, "validations": validations(&[text])}), &[], expect![""]);
    }
}

#[test]
fn custom_kinds_have_their_definitions_fields_and_whole_metadata() {
    let tender = json!({"type": "object", "x-kubernetes-embedded-resource": true});
    let spec = json!({"type": "object", "properties": {"masts": {"type": "integer"}, "tender": tender}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let definition = json!({"spec": {"group": "sea.example", "names": {"plural": "boats", "kind": "Boat"},
        "versions": [{"name": "v1", "served": true, "schema": schema}]}});
    let texts = [
        "object.metadata.labels == object.spec.tender.metadata.labels",
        "object.spec.masts > '1'",
        "params.spec.sails > 1",
    ];
    let spec = json!({"matchConstraints": of("sea.example", &["boats"]), "validations": validations(&texts),
        "paramKind": {"apiVersion": "sea.example/v1", "kind": "Boat"}});
    assert!(needs_definitions(&policy(spec.clone())));
    let kinds = [
        ("sea.example", "boats", ""),
        ("sea.example", "", "Boat"),
        ("sea.example", "rafts", "Raft"),
        ("", "boats", "Boat"),
    ];
    let named = kinds.map(|(group, plural, kind)| names(&policy(spec.clone()), group, plural, kind));
    assert_eq!(named, [true, true, false, false]);
    assert!(!needs_definitions(&policy(json!({"matchConstraints": of("", &["pods"])}))));
    check(spec.clone(), &[], expect![""]);
    check(
        spec,
        &[definition],
        expect![[r#"
            spec.validations[1].expression
            sea.example/v1, Kind=Boat: ERROR: <input>:1:19: found no matching overload for '_>_' applied to '(int, string)'
             | object.spec.masts > '1'
             | ..................^
            spec.validations[2].expression
            sea.example/v1, Kind=Boat: ERROR: <input>:1:12: undefined field 'sails'
             | params.spec.sails > 1
             | ...........^
        "#]],
    );
}
