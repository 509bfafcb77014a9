//! Bodies as clients send them, well and badly.

use super::*;
use expect_test::{Expect, expect};

fn check_json(kind: (&str, &str, &str), text: &str, validation: Validation, expected: Expect) {
    let ty = crate::schema::kind_type(kind.0, kind.1, kind.2);
    assert!(ty.is_some(), "{kind:?}");
    let shown = match json(text.as_bytes(), ty, validation) {
        Ok(decoded) => format!("{} {:?}", decoded.object, decoded.warnings),
        Err(error) => format!("error: {error}"),
    };
    expected.assert_eq(&shown);
}

const DEPLOYMENT: (&str, &str, &str) = ("apps", "v1", "Deployment");
const POD: (&str, &str, &str) = ("", "v1", "Pod");

#[test]
fn a_small_document_does_not_become_a_large_one() {
    let aliased = |times| format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(times));
    assert!(yaml(aliased(10).as_bytes(), None, Validation::Strict).is_ok());
    let refusal = yaml(aliased(100).as_bytes(), None, Validation::Strict).expect_err("ten megabytes");
    assert!(refusal.to_string().contains("excessive aliasing"), "{refusal}");

    let empty = format!(r#"{{"spec":{{"containers":[{}{{}}]}}}}"#, "{},".repeat(PARTS_MAX));
    check_json(POD, &empty, Validation::Ignore, expect!["error: an object may have 65536 objects in it"]);

    let repeated = format!(r#"{{"{}":{{"a":1,"a":2}}}}"#, "x".repeat(100_000));
    let told = json(repeated.as_bytes(), None, Validation::Warn).expect("an object").warnings;
    assert_eq!(told, [format!("duplicate field \"{}.a\"", "x".repeat(NAME_CHARS_MAX))]);
}

/// Its parts are counted only once it is a tree, and those of a patch or a custom object never.
#[test]
fn no_encoding_makes_a_tree_of_any_size() {
    for (objects, is_refused) in [(BRANCHES_MAX / FULL_OBJECT - 10, false), (BRANCHES_MAX / FULL_OBJECT, true)] {
        let some = |count| Value::from(vec![serde_json::json!({"uid": "u"}); count]);
        let text = some(objects).to_string();
        // Half of them are messages, and half JSON within one.
        let metadata = serde_json::json!({"ownerReferences": some(objects / 2)});
        let revision = serde_json::json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "data": some(objects / 2)});
        let protobuf = crate::protobuf::encode_object(&revision).expect("protobuf");
        let patch = format!(r#"[{{"op":"add","path":"/a","value":{text}}}]"#);
        let faults = [
            json(format!(r#"{{"a":{text}}}"#).as_bytes(), None, Validation::Ignore).err().map(|e| e.to_string()),
            yaml(format!("a: {text}").as_bytes(), None, Validation::Ignore).err().map(|e| e.to_string()),
            crate::protobuf::decode_object(&protobuf).err().map(|e| e.to_string()),
            crate::merge::json_patch(&mut serde_json::json!({}), patch.as_bytes()).err().map(|e| e.to_string()),
        ];
        let are_told = faults.each_ref().map(|fault| Some(fault.as_ref()?.contains(&TooBranched.to_string())));
        assert_eq!(are_told, [is_refused.then_some(true); 4], "{faults:?}");
        assert_eq!(branches(&revision) > BRANCHES_MAX, is_refused);
    }
}

#[test]
fn unknown_fields_are_dropped_told_or_refused() {
    let text = r#"{"spec":{"foo":1,"replicas":2,"template":{"spec":{"containers":[{"name":"c","imagee":"x"}]}}}}"#;
    check_json(
        DEPLOYMENT,
        text,
        Validation::Ignore,
        expect![[r#"{"spec":{"replicas":2,"template":{"spec":{"containers":[{"name":"c"}]}}}} []"#]],
    );
    check_json(
        DEPLOYMENT,
        text,
        Validation::Warn,
        expect![[
            r#"{"spec":{"replicas":2,"template":{"spec":{"containers":[{"name":"c"}]}}}} ["unknown field \"spec.foo\"", "unknown field \"spec.template.spec.containers[0].imagee\""]"#
        ]],
    );
    check_json(
        DEPLOYMENT,
        text,
        Validation::Strict,
        expect![[
            r#"error: strict decoding error: unknown field "spec.foo", unknown field "spec.template.spec.containers[0].imagee""#
        ]],
    );
}

#[test]
fn findings_come_in_the_order_of_the_document() {
    let expected = expect![[r#"{} ["unknown field \"zone\"", "unknown field \"area\""]"#]];
    check_json(POD, r#"{"zone":1,"area":2}"#, Validation::Warn, expected);
}

#[test]
fn duplicates_are_found_and_the_last_wins() {
    let text = r#"{"spec":{"replicas":1,"replicas":2}}"#;
    check_json(
        DEPLOYMENT,
        text,
        Validation::Warn,
        expect![[r#"{"spec":{"replicas":2}} ["duplicate field \"spec.replicas\""]"#]],
    );
}

#[test]
fn types_are_checked_with_gos_words() {
    check_json(
        DEPLOYMENT,
        r#"{"spec":{"replicas":"2"}}"#,
        Validation::Ignore,
        expect!["error: json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32"],
    );
    check_json(
        DEPLOYMENT,
        r#"{"spec":[]}"#,
        Validation::Ignore,
        expect!["error: json: cannot unmarshal array into Go struct field Deployment.spec of type v1.DeploymentSpec"],
    );
    check_json(
        DEPLOYMENT,
        r#"{"spec":{"replicas":1.5}}"#,
        Validation::Ignore,
        expect![
            "error: json: cannot unmarshal number 1.5 into Go struct field DeploymentSpec.spec.replicas of type int32"
        ],
    );
}

#[test]
fn values_take_their_canonical_form() {
    let text = r#"{"metadata":{"creationTimestamp":null,"labels":{"a":null}},"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":0.5,"memory":"1024Mi"}}}]},"status":{"startTime":"2026-01-01T02:00:00+02:00"}}"#;
    check_json(
        POD,
        text,
        Validation::Strict,
        expect![[
            r#"{"metadata":{"labels":{"a":""}},"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":"500m","memory":"1Gi"}}}]},"status":{"startTime":"2026-01-01T00:00:00Z"}} []"#
        ]],
    );
}

#[test]
fn numbers_keep_their_last_digit() {
    for number in ["9.204938554384977", "0.0009522444552911937"] {
        assert_eq!(serde_json::from_str::<Value>(number).expect("JSON").to_string(), number);
    }
}

#[test]
fn a_letter_that_was_cut_loses_nothing_but_itself() {
    let event = serde_json::json!({"apiVersion": "v1", "kind": "Event", "message": "paid in €"});
    let cut = |bytes: Vec<u8>| Vec::from_iter(bytes.into_iter().map(|byte| if byte == 0xac { b'.' } else { byte }));
    let in_json = json(&cut(event.to_string().into()), None, Validation::Strict).expect("JSON").object;
    let bytes = cut(crate::protobuf::encode_object(&event).expect("an event"));
    for read in [in_json, crate::protobuf::decode_object(&bytes).expect("protobuf")] {
        assert_eq!(read["message"], "paid in \u{fffd}.");
    }
}

#[test]
fn yaml_is_read_too() {
    let ty = crate::schema::kind_type("", "v1", "ConfigMap");
    let decoded = yaml(b"kind: ConfigMap\ndata:\n  a: \"1\"\n", ty, Validation::Strict).expect("valid");
    assert_eq!(decoded.object.to_string(), r#"{"data":{"a":"1"},"kind":"ConfigMap"}"#);
    assert!(yaml(b"a: [", ty, Validation::Ignore).is_err());
}

#[test]
fn depth_is_bounded() {
    let deep = "[".repeat(100_000);
    assert!(json(deep.as_bytes(), None, Validation::Ignore).is_err());
}

#[test]
fn yaml_duplicates_are_found_too() {
    let ty = crate::schema::kind_type("", "v1", "ConfigMap");
    let text = b"kind: ConfigMap\ndata:\n  a: x\ndata:\n  b: y\n  b: z\n";
    let error = yaml(text, ty, Validation::Strict).expect_err("refused");
    let told = r#"line 6: key "b" already set in map, line 5: key "data" already set in map"#;
    assert_eq!(error.to_string(), format!("strict decoding error: {told}"));
    assert_eq!(
        yaml(text, ty, Validation::Ignore).expect("dropped").object.to_string(),
        r#"{"data":{"b":"z"},"kind":"ConfigMap"}"#
    );
}

/// Aliases, deep nesting and several documents are bounded or refused, never a panic.
#[test]
fn hostile_yaml_is_refused() {
    let ty = crate::schema::kind_type("", "v1", "ConfigMap");
    for text in ["[".repeat(100_000), "a: 1\n---\nb: 2\n".to_owned(), "{[a]: 1}".to_owned(), String::new()] {
        assert!(yaml(text.as_bytes(), ty, Validation::Ignore).is_err(), "{:.20}", text);
    }
}

#[test]
fn resource_lists_keep_thousandths() {
    let text = r#"{"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":"0.0001"}}}]}}"#;
    check_json(
        POD,
        text,
        Validation::Strict,
        expect![[r#"{"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":"1m"}}}]}} []"#]],
    );
}

/// One such definition in the store, and no client of Go could list any.
#[test]
fn the_schema_of_a_lists_items_is_checked_like_any_other() {
    let ty = crate::schema::kind_type("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let decode = |schema: &str| {
        let text = format!(r#"{{"spec":{{"versions":[{{"schema":{{"openAPIV3Schema":{schema}}}}}]}}}}"#);
        let decoded = json(text.as_bytes(), ty, Validation::Strict).ok()?;
        Some(decoded.object["spec"]["versions"][0]["schema"]["openAPIV3Schema"].to_string())
    };
    for wrong in [r#"{"maxLength":"9"}"#, r#"[{"required":true}]"#, "9"] {
        assert_eq!(decode(&format!(r#"{{"items":{wrong}}}"#)), None);
        assert_eq!(decode(&format!(r#"{{"additionalProperties":{wrong}}}"#)), None);
    }
    assert_eq!(decode(r#"{"items":{"maxLength":9,"unknown":1}}"#).as_deref(), Some(r#"{"items":{"maxLength":9}}"#));
    assert!(decode(r#"{"additionalProperties":true}"#).is_some());
}
