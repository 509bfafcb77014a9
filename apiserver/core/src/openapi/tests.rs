use super::*;

fn refs(value: &Value, out: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => {
            for (key, inner) in map {
                match (key.as_str(), inner) {
                    ("$ref", Value::String(target)) => {
                        out.insert(target.rsplit('/').next().unwrap_or("").to_owned());
                    }
                    _ => refs(inner, out),
                }
            }
        }
        Value::Array(list) => list.iter().for_each(|inner| refs(inner, out)),
        _ => {}
    }
}

#[test]
fn every_reference_is_defined() {
    for (group, versions) in discovery::groups(Offer::built_in(&RuntimeConfig::default())) {
        for version in versions {
            let document = v3(&RuntimeConfig::default(), group, version, &[]).expect("served");
            let mut targets = BTreeSet::new();
            refs(&document, &mut targets);
            let schemas = document["components"]["schemas"].as_object().expect("schemas");
            let missing: Vec<_> = targets.iter().filter(|t| !schemas.contains_key(*t)).collect();
            assert!(missing.is_empty(), "{group}/{version}: {missing:?}");
        }
    }
}

#[test]
fn patches_declare_field_validation() {
    let document = v3(&RuntimeConfig::default(), "apps", "v1", &[]).expect("served");
    let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    let names: Vec<_> =
        patch["parameters"].as_array().expect("parameters").iter().map(|p| p["name"].as_str()).collect();
    assert!(names.contains(&Some("fieldValidation")), "{names:?}");
    assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Deployment");
}

#[test]
fn the_older_paths_of_watches_are_told() {
    let document = v3(&RuntimeConfig::default(), "", "v1", &[]).expect("served");
    for (path, action, id) in [
        ("pods", "watchlist", "watchCoreV1PodListForAllNamespaces"),
        ("namespaces/{namespace}/pods", "watchlist", "watchCoreV1NamespacedPodList"),
        ("namespaces/{namespace}/pods/{name}", "watch", "watchCoreV1NamespacedPod"),
        ("nodes", "watchlist", "watchCoreV1NodeList"),
    ] {
        let get = &document["paths"][format!("/api/v1/watch/{path}")]["get"];
        assert_eq!([&get["x-kubernetes-action"], &get["operationId"]], [action, id]);
    }
    assert!(document["paths"].get("/api/v1/watch/componentstatuses").is_none());
    assert!(document["components"]["schemas"][schemas::WATCH_EVENT]["properties"].get("kind").is_none());
}

#[test]
fn merge_keys_are_shown() {
    let document = v3(&RuntimeConfig::default(), "", "v1", &[]).expect("served");
    let containers = &document["components"]["schemas"]["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(containers["x-kubernetes-list-type"], "map");
}

#[test]
fn fields_say_what_they_mean() {
    for document in [
        v3(&RuntimeConfig::default(), "", "v1", &[]).expect("served")["components"]["schemas"].take(),
        v2(&RuntimeConfig::default(), &[], &[])["definitions"].take(),
    ] {
        let spec = &document["io.k8s.api.core.v1.PodSpec"];
        assert_eq!(spec["description"], "PodSpec is a description of a pod.");
        assert!(spec["properties"]["affinity"]["description"].as_str().is_some_and(|text| text.contains("scheduling")));
    }
}

#[test]
fn the_revision_is_bumped_when_the_documents_change() {
    let config = RuntimeConfig::default();
    let mut all = v2(&config, &[], &[]).to_string();
    for (group, versions) in discovery::groups(Offer::built_in(&config)) {
        all.extend(versions.iter().filter_map(|version| Some(v3(&config, group, version, &[])?.to_string())));
    }
    assert_eq!(
        (REVISION, format!("{:X}", fnv(all.bytes()))),
        ("16", "4C1228AF44FE604".to_owned()),
        "change both, or neither"
    );
}
