use super::*;
use proptest::prelude::*;
use seeded_bugs::assert_noticed;
use serde_json::json;

fn check(kind: (&str, &str), mut object: Value, patch: Value, expected: Value) {
    let ty = crate::schema::kind_type(kind.0, "v1", kind.1);
    let result = strategic(ty.unwrap_or_else(|| panic!("{kind:?}")), &mut object, &patch);
    assert_eq!(result.map(|()| object), Ok(expected), "patch {patch}");
}

fn pod(containers: Value) -> Value {
    json!({"spec": {"containers": containers}})
}

#[test]
fn containers_merge_by_name() {
    check(
        ("", "Pod"),
        pod(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "1"}])),
        pod(json!([{"name": "b", "image": "2"}, {"name": "c", "image": "3"}])),
        pod(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "2"}, {"name": "c", "image": "3"}])),
    );
}

#[test]
fn an_element_that_is_deleted_may_be_added_again() {
    check(
        ("", "Pod"),
        pod(json!([{"name": "a", "image": "1"}, {"name": "b"}, {"name": "a", "image": "2"}])),
        pod(json!([{"name": "a", "$patch": "delete"}, {"name": "a", "stdin": true}, {"name": "a", "tty": true}])),
        pod(json!([{"name": "a", "stdin": true, "tty": true}, {"name": "b"}])),
    );
}

/// Clients put deletions last, also when they drop one of two elements with the same key.
#[test]
fn a_deletion_spares_what_its_own_patch_brings() {
    let env = |env: Value| pod(json!([{"name": "c", "env": env}]));
    check(
        ("", "Pod"),
        env(json!([{"name": "A", "value": "1"}, {"name": "A", "value": "2"}])),
        env(json!([{"name": "A", "value": "3"}, {"name": "A", "$patch": "delete"}])),
        env(json!([{"name": "A", "value": "3"}])),
    );
}

#[test]
fn a_small_patch_cannot_go_through_a_long_list_without_end() {
    let again = pod(vec![json!({"name": "a", "env": [{"name": "x"}]}); 100].into());
    let pods = crate::schema::kind_type("", "v1", "Pod").expect("pods");
    let refusal = strategic(pods, &mut pod(json!([{"name": "a"}])), &again).expect_err("too often");
    assert_eq!(refusal.to_string(), "containers names its elements again more than 16 times");

    let steps = vec![json!({"op": "add", "path": "/list/0", "value": 0}); 2000];
    let refusal = json_patch(&mut json!({"list": vec![0; 100_000]}), json!(steps).to_string().as_bytes());
    assert!(refusal.is_err_and(|why| why.to_string().ends_with("send it in parts")));
}

#[test]
fn a_long_name_is_not_read_again_for_each_element_that_goes_before_it() {
    let finalizers = |all: &[String]| json!({"metadata": {"finalizers": all}});
    let [short, long] = [1, 1 << 20].map(|bytes| {
        let all = Vec::from_iter((0..100_000).map(|number: u32| number.to_string()).chain(["x".repeat(bytes)]));
        let (new, old) = all.split_at(100_000);
        let began = std::time::Instant::now();
        check(("", "Pod"), finalizers(old), finalizers(new), finalizers(&all));
        began.elapsed()
    });
    assert!(long < 20 * short, "{long:?} with a long name, {short:?} without");
}

#[test]
fn directives_delete_replace_and_order() {
    let two = json!([{"name": "a", "image": "1"}, {"name": "b", "image": "1"}]);
    check(
        ("", "Pod"),
        pod(two.clone()),
        pod(json!([{"name": "a", "$patch": "delete"}])),
        pod(json!([{"name": "b", "image": "1"}])),
    );
    check(
        ("", "Pod"),
        pod(two.clone()),
        pod(json!([{"$patch": "replace"}, {"name": "z"}])),
        pod(json!([{"name": "z"}])),
    );
    check(
        ("", "Pod"),
        pod(two),
        json!({"spec": {"$setElementOrder/containers": [{"name": "b"}, {"name": "a"}], "containers": [{"name": "b", "image": "2"}]}}),
        pod(json!([{"name": "b", "image": "2"}, {"name": "a", "image": "1"}])),
    );
    check(
        ("", "Pod"),
        json!({"metadata": {"finalizers": ["a", "b"]}}),
        json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "finalizers": ["c"]}}),
        json!({"metadata": {"finalizers": ["c", "b"]}}),
    );
}

/// Ports are merged by their numbers alone, and a name server has one for two protocols.
#[test]
fn a_list_that_was_not_there_is_taken_whole() {
    let ports = json!([{"containerPort": 53, "protocol": "TCP"}, {"containerPort": 53, "protocol": "UDP"}]);
    let with_ports = pod(json!([{"name": "a", "ports": ports}]));
    check(("", "Pod"), pod(json!([{"name": "a"}])), with_ports.clone(), with_ports);
}

#[test]
fn retained_keys_drop_the_others() {
    check(
        ("apps", "Deployment"),
        json!({"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}}),
        json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}}),
        json!({"spec": {"strategy": {"type": "Recreate"}}}),
    );
}

#[test]
fn nulls_remove_and_maps_merge() {
    check(
        ("", "ConfigMap"),
        json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "data": {"x": "1"}}),
        json!({"metadata": {"labels": {"a": null, "c": "3"}}, "data": null}),
        json!({"metadata": {"labels": {"b": "2", "c": "3"}}}),
    );
}

#[test]
fn an_element_without_its_key_is_refused() {
    let ty = crate::schema::kind_type("", "v1", "Pod").expect("Pod");
    assert!(strategic(ty, &mut pod(json!([{"name": "a"}])), &pod(json!([{"image": "x"}]))).is_err());
}

#[test]
fn a_json_patch_is_applied_whole_or_not_at_all() {
    let mut object = json!({"a": 1});
    let patch = br#"[{"op":"replace","path":"/a","value":2},{"op":"test","path":"/a","value":3}]"#;
    assert!(matches!(json_patch(&mut object, patch), Err(PatchError::Test(_))));
    assert_eq!(object, json!({"a": 1}));
}

#[test]
fn a_json_patch_counts_lists_from_their_ends_too() {
    let patched = |op: &str, path: &str| {
        let mut object = json!({"-1": [1, [2]]});
        let patch = json!([{"op": op, "path": path, "from": "/-1/-2", "value": 2}]);
        json_patch(&mut object, patch.to_string().as_bytes()).ok().map(|_| object["-1"].take())
    };
    assert_eq!(patched("add", "/-1/-1"), Some(json!([1, [2], 2])));
    assert_eq!(patched("add", "/-1/-3"), Some(json!([2, 1, [2]])));
    assert_eq!(patched("add", "/-1/-1/-"), Some(json!([1, [2, 2]])));
    assert_eq!(patched("replace", "/-1/-1"), Some(json!([1, 2])));
    assert_eq!(patched("remove", "/-1/-1/-1"), Some(json!([1, []])));
    assert_eq!(patched("test", "/-1/-1/-1"), Some(json!([1, [2]])));
    assert_eq!(patched("copy", "/-1/1/-1"), Some(json!([1, [2, 1]])));
    assert_eq!(patched("move", "/-1/-"), Some(json!([[2], 1])));
    assert_eq!(patched("move", "/-1/-1"), Some(json!([[2], 1])));
    assert_eq!(patched("move", "/-1/-1/-2"), Some(json!([[1, 2]])));
    assert_eq!([patched("add", "/-1/-4"), patched("replace", "/-1/-3")], [None, None]);
}

/// Found by fuzzing: undoing this one panicked in the library.
#[test]
fn a_json_patch_that_moves_the_root_is_refused_and_changes_nothing() {
    let before = json!({"a": [1, 2], "b": {"c": "d"}});
    let mut object = before.clone();
    let patch = br#"[{"op": "add", "path": "/b/e", "value": "d"}, {"op": "move", "from": "/a/0", "path": ""},
        {"op": "move", "from": "/a/0", "path": "/f"}]"#;
    assert!(matches!(json_patch(&mut object, patch), Err(PatchError::Rejected(_))));
    assert_eq!(object, before);
}

/// Each copy puts the object into itself: what is nested too deeply takes the stack of whoever walks it.
#[test]
fn a_json_patch_that_nests_without_an_end_is_stopped() {
    let copies: Vec<Value> = (0..200).map(|_| json!({"op": "copy", "from": "", "path": "/a"})).collect();
    let mut object = json!({"a": 1});
    let refused = json_patch(&mut object, &serde_json::to_vec(&copies).unwrap()).unwrap_err();
    assert!(refused.to_string().contains("127 levels"), "{refused}");
    assert_eq!(object, json!({"a": 1}));
    json_patch(&mut object, &serde_json::to_vec(&copies[..126]).unwrap()).unwrap();
    assert!(serde_json::from_str::<Value>(&object.to_string()).is_ok(), "what is allowed is read again");
}

/// Each copy doubles the object.
#[test]
fn a_json_patch_that_copies_copies_is_stopped() {
    let before = json!({"a": "x".repeat(1000)});
    let copies: Vec<Value> = (0..40).map(|at| json!({"op": "copy", "from": "", "path": format!("/{at}")})).collect();
    let mut object = before.clone();
    let refused = json_patch(&mut object, &serde_json::to_vec(&copies).unwrap()).unwrap_err();
    assert!(refused.to_string().contains("exceeding the limit 3145728"), "{refused}");
    assert_eq!(object, before);
}

fn tree() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), any::<bool>().prop_map(Value::from), "[ab]{0,2}".prop_map(Value::from)];
    leaf.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[abc]", inner, 0..4).prop_map(|m| Value::Object(m.into_iter().collect())),
        ]
    })
}

/// What a merge may get wrong.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Bug {
    /// What the patch says is null stays.
    PassesOverNulls,
    /// Objects within the object are replaced.
    IsShallow,
}

fn without_nulls(patch: &Value) -> Value {
    let Value::Object(members) = patch else { return patch.clone() };
    let some = members.iter().filter(|(_, value)| !value.is_null());
    Value::Object(some.map(|(key, value)| (key.clone(), without_nulls(value))).collect())
}

/// A patch as Go reads it: no object within a list has a null.
fn as_go_reads(patch: &Value, is_in_list: bool) -> Value {
    match patch {
        Value::Array(list) => list.iter().map(|one| as_go_reads(one, true)).collect(),
        Value::Object(members) => {
            let some = members.iter().filter(|(_, value)| !(is_in_list && value.is_null()));
            some.map(|(key, value)| (key.clone(), as_go_reads(value, is_in_list))).collect()
        }
        _ => patch.clone(),
    }
}

/// The library's merge.
fn merge_of_the_library(object: &mut Value, patch: &Value, bug: Option<Bug>) {
    match (bug, object.as_object_mut(), patch.as_object()) {
        (Some(Bug::PassesOverNulls), ..) => return json_patch::merge(object, &without_nulls(patch)),
        (Some(Bug::IsShallow), Some(members), Some(patch)) => members.retain(|key, _| !patch.contains_key(key)),
        _ => {}
    }
    json_patch::merge(object, patch);
}

fn is_the_librarys((mut object, patch): (Value, Value), bug: Option<Bug>) -> Result<(), TestCaseError> {
    let mut reference = object.clone();
    merge_of_the_library(&mut reference, &as_go_reads(&patch, false), bug);
    merge_patch(&mut object, &patch);
    prop_assert_eq!(object, reference);
    Ok(())
}

/// A pod, or with `directives` a patch of one, from so few names that the two meet.
fn some_pod(directives: bool) -> impl Strategy<Value = Value> {
    let named = |most| prop::collection::vec((0..4_u8, 0..3_u8), 0..most);
    let once_each = |mut list: Vec<(u8, u8)>| {
        let mut seen = std::collections::BTreeSet::new();
        list.retain(|(name, _)| seen.insert(*name));
        list.into_iter()
    };
    (named(5), named(4), named(4)).prop_map(move |(containers, env, labels)| {
        let item = |field: &str, (name, value): (u8, u8)| match value {
            0 if directives => json!({"name": name.to_string(), "$patch": "delete"}),
            _ => json!({"name": name.to_string(), field: value.to_string()}),
        };
        let mut containers: Vec<Value> = once_each(containers).map(|one| item("image", one)).collect();
        if let Some(first) = containers.first_mut().filter(|first| first.get("image").is_some()) {
            first["env"] = once_each(env).map(|one| (one.0, one.1 + 1)).map(|one| item("value", one)).collect();
        }
        let finalizers: Vec<String> = once_each(labels.clone()).map(|(name, _)| name.to_string()).collect();
        let label =
            |(name, value): (u8, u8)| (name.to_string(), json!((value > 0 || !directives).then(|| value.to_string())));
        let labels: serde_json::Map<String, Value> = once_each(labels).map(label).collect();
        json!({"metadata": {"labels": labels, "finalizers": finalizers}, "spec": {"containers": containers}})
    })
}

proptest! {
    /// A client that doesn't know whether its patch arrived sends it again.
    #[test]
    fn a_strategic_patch_changes_nothing_the_second_time(mut pod in some_pod(false), patch in some_pod(true)) {
        let ty = crate::schema::kind_type("", "v1", "Pod").expect("pods are known");
        prop_assert_eq!(strategic(ty, &mut pod, &patch), Ok(()));
        let once = pod.clone();
        prop_assert_eq!(strategic(ty, &mut pod, &patch), Ok(()));
        prop_assert_eq!(pod, once);
    }

    /// Our merge patch is the library's, but for nulls within lists.
    #[test]
    fn merge_patch_is_rfc_7396(case in (tree(), tree())) {
        is_the_librarys(case, None)?;
    }
}

/// A library that merges otherwise is found.
#[test]
fn a_wrong_merge_is_noticed() {
    assert_noticed(&[Bug::PassesOverNulls, Bug::IsShallow], &(tree(), tree()), is_the_librarys);
}

#[test]
fn a_patch_of_too_many_operations_is_too_large() {
    let code = |count| {
        let patch = Value::from(vec![json!({"op": "add", "path": "/a", "value": 1}); count]).to_string();
        json_patch(&mut json!({}), patch.as_bytes()).map_err(|error| error.to_status().code())
    };
    assert_eq!([OPERATIONS_MAX, OPERATIONS_MAX + 1].map(code), [Ok(vec![]), Err(413)]);
}

/// Each copy doubles the list: nine make 190 KB of JSON, and 20 MB of a tree.
#[test]
fn a_small_patch_does_not_copy_a_small_object_into_a_large_one() {
    let patched = |objects: usize, copies: usize| {
        let patch = Value::from(vec![json!({"op": "copy", "from": "/a", "path": "/a/-"}); copies]);
        json_patch(&mut json!({"a": vec![json!({"": 0}); objects]}), patch.to_string().as_bytes())
    };
    assert_eq!([patched(50, 7), patched(50_000, 1)], [Ok(vec![]), Ok(vec![])]);
    assert!(patched(50, 9).is_err_and(|why| why.to_string().contains("too many objects")));
}
