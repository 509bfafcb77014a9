//! Definitions, and the objects that they allow.

use serde_json::json;

use super::*;

fn definition(schema: Value) -> Value {
    let column =
        json!({"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Ready\")].status"});
    let version = |name: &str, storage: bool| {
        json!({"name": name, "served": true, "storage": storage,
        "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}, "additionalPrinterColumns": [column]})
    };
    json!({"metadata": {"name": "boats.sea.example"}, "spec": {"group": "sea.example", "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat", "shortNames": ["bt"]}, "versions": [version("v1", true), version("v1beta1", false)]}})
}

fn schema() -> Value {
    json!({"type": "object", "properties": {"spec": {"type": "object", "required": ["sails"],
        "x-kubernetes-validations": [{"rule": "self.sails <= self.masts * 3", "message": "too many sails"},
            {"rule": "self.masts >= oldSelf.masts", "message": "masts stay"}],
        "properties": {"sails": {"type": "integer", "minimum": 0}, "masts": {"type": "integer", "default": 1},
            "name": {"type": "string", "pattern": "^[A-Z]", "maxLength": 5},
            "rig": {"type": "string", "enum": ["sloop", "ketch"]},
            "crew": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["role"],
                "items": {"type": "object", "required": ["role"], "properties": {"role": {"type": "string"}, "size": {"type": "integer", "default": 1}}}},
            "notes": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}}})
}

fn served() -> Vec<Arc<Version>> {
    let mut definition = definition(schema());
    normalize(&mut definition);
    finish(&mut definition);
    accept_names(&mut definition, std::iter::empty(), "2026-01-01T00:00:00Z");
    assert_eq!(validate(&definition), []);
    versions(&definition)
}

fn boat(spec: Value) -> Value {
    json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "b"}, "spec": spec})
}

#[test]
fn a_definition_is_a_resource_in_each_version() {
    let served = served();
    let names: Vec<String> = served.iter().map(|version| version.resource.api_version()).collect();
    assert_eq!(names, ["sea.example/v1", "sea.example/v1beta1"]);
    let [stored, other] = [served[0].resource, served[1].resource];
    assert!(std::ptr::eq(crate::storage_form::storage_resource(other), crate::storage_form::storage_resource(stored)));
    assert_eq!((stored.singular, stored.short_names.as_slice()), ("boat", &["bt"][..]));
    assert_eq!(served[0].subresource("status").map(|status| status.kind), Some("Boat"));
    // The same definition again is the same resource.
    assert!(std::ptr::eq(self::served()[0].resource, stored));
    assert!(versions(&definition(schema())).is_empty(), "it wasn't accepted yet");
}

#[test]
fn unknown_fields_go_and_defaults_come() {
    let version = &served()[0];
    let mut object = boat(json!({"sails": 2, "color": "red", "crew": [{"role": "cook", "x": 1}], "notes": {"any": 1}}));
    assert_eq!(
        version.prune(&mut object).expect("an object"),
        [r#"unknown field "spec.color""#, r#"unknown field "spec.crew[0].x""#]
    );
    version.complete(Part::Main, None, &mut object).expect("valid");
    let expected = json!({"sails": 2, "masts": 1, "crew": [{"role": "cook", "size": 1}], "notes": {"any": 1}});
    assert_eq!(object["spec"], expected);
}

#[test]
fn faults_read_as_upstreams() {
    let version = &served()[0];
    let fault = |spec: Value| {
        let refused = version.complete(Part::Main, None, &mut boat(spec)).expect_err("invalid").to_json();
        ["field", "message"].map(|part| refused["details"]["causes"][0][part].as_str().expect("a cause")).join(": ")
    };
    assert_eq!(fault(json!({})), "spec.sails: Required value");
    assert_eq!(
        fault(json!({"sails": "two"})),
        r#"spec.sails: Invalid value: "string": spec.sails in body must be of type integer: "string""#
    );
    assert_eq!(
        fault(json!({"sails": -1})),
        "spec.sails: Invalid value: -1: spec.sails in body should be greater than or equal to 0"
    );
    assert_eq!(
        fault(json!({"sails": 1, "rig": "yawl"})),
        r#"spec.rig: Unsupported value: "yawl": supported values: "sloop", "ketch""#
    );
    assert_eq!(
        fault(json!({"sails": 1, "name": "ab"})),
        r#"spec.name: Invalid value: "ab": spec.name in body should match '^[A-Z]'"#
    );
    assert_eq!(fault(json!({"sails": 1, "name": "Abcdef"})), "spec.name: Too long: may not be more than 5 bytes");
    let crew = json!([{"role": "cook"}, {"role": "cook"}]);
    assert_eq!(fault(json!({"sails": 1, "crew": crew})), r#"spec.crew[1]: Duplicate value: {"role":"cook"}"#);
}

#[test]
fn rules_see_the_object_and_what_it_was() {
    let version = &served()[0];
    let refused = version.complete(Part::Main, None, &mut boat(json!({"sails": 4}))).expect_err("one mast");
    assert!(refused.to_string().ends_with("spec: Invalid value: too many sails"), "{refused}");
    let old = boat(json!({"sails": 4, "masts": 2}));
    assert!(version.complete(Part::Main, Some(&old), &mut boat(json!({"sails": 4, "masts": 3}))).is_ok());
    let refused =
        version.complete(Part::Main, Some(&old), &mut boat(json!({"sails": 1, "masts": 1}))).expect_err("a mast less");
    assert!(refused.to_string().contains("masts stay"), "{refused}");
}

#[test]
fn a_definition_that_cannot_be_served_is_refused() {
    let mut wrong = definition(json!({"type": "object", "properties": {"a": {"type": "string", "pattern": "("}}}));
    wrong["metadata"]["name"] = "boat.sea.example".into();
    wrong["spec"]["versions"][1]["storage"] = true.into();
    let causes = misnamed(&wrong).into_iter().chain(validate(&wrong));
    let text: Vec<String> = causes.map(|cause| format!("{cause:?}")).collect();
    let text = text.join("\n");
    for part in ["metadata.name", "exactly one version", "valid regular expression"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    let unparsed = definition(json!({"type": "object", "x-kubernetes-validations": [{"rule": "self.a =="}]}));
    assert!(validate(&unparsed).iter().any(|cause| cause.to_string().contains("compilation failed")));
}

#[test]
fn faults_below_a_long_key_do_not_fill_the_memory() {
    let element = json!({"type": "integer", "minimum": 1, "x-kubernetes-validations": [{"rule": "self > 0"}]});
    let schema = json!({"type": "object", "additionalProperties": {"type": "array", "items": element}});
    let object = json!({"k".repeat(100_000): vec![0; 10_000]});
    let sets = json!({"additionalProperties": {"items": {"x-kubernetes-list-type": "set", "items": {}}}});
    let twice = lists::faults(&sets, &json!({"k".repeat(100_000): vec![[0, 0]; 10_000]}));
    for found in [check::faults(&schema, &object, None, ""), rules::broken(&schema, &object, None), twice] {
        assert!((1000..5000).contains(&found.len()), "{} causes", found.len());
    }
}

#[test]
fn many_faults_below_one_long_name_are_refused_in_few_words() {
    let untyped: serde_json::Map<String, Value> = (0..2000).map(|name| (format!("p{name}"), json!({}))).collect();
    let schema =
        json!({"type": "object", "properties": {"n".repeat(100_000): {"type": "object", "properties": untyped}}});
    let causes = validate(&json!({"spec": {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": schema}}]}}));
    assert!(causes.len() < 20 && causes.iter().any(|cause| cause.reason() == "FieldValueTooLong"));
}

#[test]
fn bytes_are_served_as_they_are_unless_the_schema_would_change_them() {
    let served = served();
    let bytes = |spec: &Value, version: &str| stored::encode(&boat(spec.clone()), version, "Boat", None);
    let whole = json!({"sails": 2, "masts": 1, "crew": [{"role": "cook", "size": 1}], "notes": {"any": [null]}});
    for version in &served {
        let as_served = |spec: Value| version.as_served(&bytes(&spec, "sea.example/v1"));
        assert_eq!(as_served(whole.clone()), Some(bytes(&whole, &version.resource.api_version())));
        assert_eq!(as_served(json!({"sails": 2})), None, "a default is missing");
        assert_eq!(as_served(json!({"masts": 1, "crew": [{"size": 1, "age": 3}]})), None, "a field is unknown");
        assert_eq!(as_served(json!({"masts": 1, "name": null})), None);
        assert_eq!(version.as_served(&bytes(&whole, "sea.example/v0")), None, "nobody knows that schema");
    }
}

/// Each as `type=status reason: message`, once its names were looked at.
fn conditions(definition: &mut Value) -> Vec<String> {
    accept_names(definition, std::iter::empty(), "2027-01-01T00:00:00Z");
    let shown = |one| {
        let [ty, status, reason, message] =
            ["/type", "/status", "/reason", "/message"].map(|path| meta::text(one, path));
        format!("{ty}={status} {reason}: {message}")
    };
    meta::items(definition, "/status/conditions").iter().map(shown).collect()
}

#[test]
fn a_definition_is_established_once_its_converter_can_be_trusted_and_from_then_on() {
    let mut definition = definition(schema());
    for (bundle, established) in [
        ("Cg==", "Established=False InvalidCABundle: The conversion webhook CABundle is invalid"),
        ("", "Established=True InitialNamesAccepted: the initial names have been accepted"),
        ("Cg==", "Established=True InitialNamesAccepted: the initial names have been accepted"),
    ] {
        meta::put(&mut definition, BUNDLE, bundle.into());
        assert_eq!(conditions(&mut definition), ["NamesAccepted=True NoConflicts: no conflicts found", established]);
    }
}

/// Or its scope could change over its objects, and its end would leave them in the store.
#[test]
fn a_definition_that_waits_for_its_ca_stays_served_when_it_asks_for_a_name_that_is_taken() {
    let (mut definition, other) = (definition(schema()), json!({"shortNames": ["taken"]}));
    meta::put(&mut definition, BUNDLE, "Cg==".into());
    for (name, is_accepted, served) in [("taken", false, false), ("free", true, true), ("taken", false, true)] {
        definition["spec"]["names"]["shortNames"] = json!([name]);
        accept_names(&mut definition, [&other].into_iter(), "now");
        assert_eq!((meta::has_condition(&definition, "NamesAccepted"), is_served(&definition)), (is_accepted, served));
    }
}

#[test]
fn a_definition_in_a_group_of_kubernetes_shows_whether_it_was_approved() {
    let mut definition = definition(schema());
    definition["spec"]["group"] = "sea.k8s.io".into();
    for (said, shown) in [
        ("unapproved yet", r#"False UnapprovedAnnotation: not approved: "unapproved yet""#),
        ("https://a.b/c", "True ApprovedAnnotation: approved in https://a.b/c"),
    ] {
        definition["metadata"]["annotations"]["api-approved.kubernetes.io"] = said.into();
        assert_eq!(conditions(&mut definition)[2..], [format!("KubernetesAPIApprovalPolicyConformant={shown}")]);
    }
}

/// Its end would be that of all NetworkPolicies.
#[test]
fn a_definition_in_a_built_in_group_is_refused_and_serves_nothing() {
    let mut definition = definition(schema());
    definition["metadata"] = json!({"name": "networkpolicies.networking.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    definition["spec"]["group"] = "networking.k8s.io".into();
    definition["spec"]["names"]["plural"] = "networkpolicies".into();
    normalize(&mut definition);
    finish(&mut definition);
    accept_names(&mut definition, std::iter::empty(), "2026-01-01T00:00:00Z");
    let told: Vec<String> = validate(&definition).iter().map(Cause::to_string).collect();
    assert_eq!(
        told,
        [r#"spec.group: Invalid value: "networking.k8s.io": the server has this group itself; choose another"#]
    );
    assert!(versions(&definition).is_empty());
}

/// Source: the reference of `ValidationRule.rule`, on concatenation.
#[test]
fn the_sum_of_sets_is_a_set_and_lists_with_keys_are_merged_by_them() {
    let set = json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "integer"}});
    let keyed = schema()["properties"]["spec"]["properties"]["crew"].clone();
    let crews =
        [json!([{"role": "cook", "size": 1}]), json!([{"role": "mate", "size": 3}, {"role": "cook", "size": 2}])];
    for (mut list, [old, new], merged) in [
        (set, [json!([2]), json!([1, 2])], "(oldSelf + self).map(one, one) == [2, 1]"),
        (keyed, crews, "(oldSelf + self).map(one, one.size) == [2, 3]"),
    ] {
        list["x-kubernetes-validations"] = json!([{"rule": merged}, {"rule": "oldSelf + self == self"},
            {"rule": "size(self + oldSelf + self) == size(self)"}]);
        assert_eq!(rules::broken(&list, &new, Some(&old)), []);
    }
}

/// Twelve kilobytes would make a trillion values.
#[test]
fn defaults_within_defaults_end() {
    let inner = |inner, _| json!({"type": "object", "properties": {"a": {"type": "array", "default": vec![json!({}); 1000], "items": inner}}});
    let of_depth = |depth| {
        let mut definition = definition((0..depth).fold(json!({"type": "object"}), inner));
        accept_names(&mut definition, std::iter::empty(), "2026-01-01T00:00:00Z");
        versions(&definition).remove(0)
    };
    assert!(of_depth(1).fill(&mut json!({})).is_ok());
    assert_eq!(of_depth(4).complete(Part::Main, None, &mut json!({})).map_err(|refusal| refusal.code()), Err(413));
    assert!(of_depth(4).conform(&mut json!({})).is_err_and(|error| error.to_string().contains("the defaults")));
}

#[test]
fn no_list_of_a_definition_is_long() {
    for list in ["/spec/versions", "/spec/names/shortNames", "/spec/versions/1/additionalPrinterColumns"] {
        let mut definition = definition(schema());
        let long = definition.pointer_mut(list).expect("a list");
        *long = vec![long[0].clone(); 129].into();
        let told = Vec::from_iter(validate(&definition).iter().map(Cause::to_string));
        assert!(told.iter().any(|cause| cause.ends_with("Too many: 129: must have at most 128 items")), "{told:?}");
    }
}

#[test]
fn all_unknown_fields_go_and_a_thousand_are_told() {
    let mut odd = boat((0..5000).map(|number| (format!("u{number}"), 0)).collect());
    assert_eq!(served()[0].prune(&mut odd).map(|gone| gone.len()).ok(), Some(1000));
    assert_eq!(odd["spec"], json!({}));
}

/// Why an object with such a list is refused, where its elements have this schema.
fn refusal_of_list(items: &Value, list: Vec<Value>) -> Option<String> {
    let schema = json!({"type": "object", "properties": {"list": {"type": "array", "items": items}}});
    let mut object = json!({"list": list});
    let unfilled = super::schema::fill(&schema, &mut object).err().map(|why| why.to_string());
    unfilled.or_else(|| Some(check::faults(&schema, &object, None, "").first()?.to_string()))
}

#[test]
fn a_schema_does_not_multiply_the_work_on_a_list_without_a_bound() {
    let properties = Value::from_iter((0..2000).map(|name: u32| (name.to_string(), json!({"type": "string"}))));
    let deep = (0..90).fold(json!(0), |inner, _| json!({"": inner}));
    for (items, element, told) in [
        (json!({"allOf": vec![json!({"minimum": 0}); 500]}), json!(0), "too long"),
        (json!({"not": {"anyOf": vec![json!({"minimum": 1}); 100]}}), json!(0), "too long"),
        (json!({"enum": Vec::from_iter((0..10_000).rev())}), json!(9999), "too long"),
        (json!({"properties": properties}), json!({}), "places to look at"),
        (json!({"properties": {"a": {"default": deep}}}), json!({}), "65536 objects"),
    ] {
        assert_eq!(refusal_of_list(&items, vec![element.clone(); 100]), None);
        let refusal = refusal_of_list(&items, vec![element; 50_000]);
        assert!(refusal.as_ref().is_some_and(|why| why.contains(told)), "{refusal:?}");
    }
}

#[test]
fn a_list_that_is_as_long_as_the_store_takes_is_checked() {
    let either = json!({"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]});
    assert_eq!(refusal_of_list(&either, vec![json!(80); 500_000]), None);
}

#[test]
fn a_definition_is_refused_for_what_all_its_objects_would_pay() {
    let refusal = |spec: Value| {
        let mut definition = definition(json!({"type": "object", "properties": {"spec": spec}}));
        normalize(&mut definition);
        finish(&mut definition);
        validate(&definition).first().map(ToString::to_string).unwrap_or_default()
    };
    let keyed = |bytes: usize| {
        let key = json!({"type": "string", "default": "a".repeat(bytes)});
        json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["key"],
            "items": {"type": "object", "properties": {"key": key}}})
    };
    let patterns = |count: u32| {
        let one = |name: u32| (name.to_string(), json!({"type": "string", "pattern": format!(r"\pL{{900}}{name}")}));
        json!({"type": "object", "properties": Value::from_iter((0..count).map(one))})
    };
    assert_eq!([keyed(400), patterns(2)].map(refusal), ["", ""]);
    assert!(refusal(keyed(600)).contains("512 bytes together with their defaults"));
    assert!(refusal(patterns(100)).contains("too large together"));
}

/// What is wrong with a definition that has this schema, once it was changed so.
fn refusals(schema: Value, change: impl FnOnce(&mut Value)) -> Vec<Cause> {
    let mut definition = definition(schema);
    change(&mut definition);
    normalize(&mut definition);
    finish(&mut definition);
    validate(&definition)
}

/// Whether that is all, and no reason to refuse a stored definition whose versions stay as they are.
fn is_beyond(causes: &[Cause], why: &str) -> bool {
    matches!(causes, [only] if only.to_string().contains(why) && is_of_cost(only))
}

fn with_rules(rules: impl Iterator<Item = String>) -> Value {
    json!({"type": "object", "x-kubernetes-validations": Vec::from_iter(rules.map(|rule| json!({"rule": rule})))})
}

#[test]
fn the_patterns_of_all_rules_have_one_budget() {
    let rule = |name| format!("''.matches('(?i){name}{}')", "[a-ž]".repeat(30));
    assert_eq!(refusals(with_rules((0..2).map(rule)), |_| ()), []);
    assert!(is_beyond(&refusals(with_rules((2..9).map(rule)), |_| ()), "patterns of its rules"));
}

#[test]
fn the_different_rules_of_a_definition_are_not_long_together() {
    let rule = |name| format!("'{name}{}' != ''", "a".repeat(9000));
    assert_eq!(refusals(with_rules((0..30).map(|_| rule(0))), |_| ()), []);
    assert!(is_beyond(&refusals(with_rules((0..30).map(rule)), |_| ()), "its different rules"));
}

#[test]
fn what_stays_of_a_definition_for_good_is_small() {
    let with = |place: &str, bytes: usize| {
        refusals(schema(), |definition| {
            let scale = json!({"specReplicasPath": ".spec.a", "statusReplicasPath": ".status.a"});
            let version = &mut definition["spec"]["versions"][1];
            version["subresources"]["scale"] = scale;
            version["additionalPrinterColumns"][0]["description"] = "".into();
            definition["status"] = json!({"acceptedNames": {"singular": ""}});
            *definition.pointer_mut(place).expect("a text") = format!(".spec.{}", "a".repeat(bytes)).into();
        })
    };
    for place in ["additionalPrinterColumns/0/description", "subresources/scale/specReplicasPath"] {
        let place = format!("/spec/versions/1/{place}");
        assert_eq!(with(&place, 60_000), []);
        assert!(is_beyond(&with(&place, 70_000), "its columns"), "{place}");
    }
    let told = with("/status/acceptedNames/singular", 70_000);
    assert_eq!(Vec::from_iter(told.iter().map(Cause::field)), ["status.acceptedNames"]);
}
