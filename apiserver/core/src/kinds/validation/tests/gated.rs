use super::*;

#[test]
fn a_group_has_one_policy_and_keeps_it() {
    let gang = |count: i32| json!({"spec": {"schedulingPolicy": {"gang": {"minCount": count}}}});
    check(
        "PodGroup",
        gang(-1),
        expect![[r#"
        spec.schedulingPolicy.gang.minCount: Invalid value: -1: must be between 1 and 2147483647, inclusive (Invalid)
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
        spec.podGroupTemplates[1].schedulingPolicy: Invalid value: must specify exactly one of: `basic`, `gang` (Invalid)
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
