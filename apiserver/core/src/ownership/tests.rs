use proptest::prelude::*;
use serde_json::json;

use super::*;

const NOW: &str = "2027-01-15T08:00:00Z";

fn manager(name: &str, operation: Operation) -> Manager {
    Manager { operation, name: name.to_owned(), api_version: "apps/v1".to_owned(), subresource: String::new() }
}

fn deployments() -> Schema<'static> {
    Schema::of_type(api::schema::kind_type("apps", "v1", "Deployment"))
}

/// An object and its managers, as the store has them.
#[derive(Debug, Clone, Default, PartialEq)]
struct Stored {
    object: Value,
    managers: Managers,
}

impl Stored {
    fn apply(&mut self, name: &str, applied: &Value, force: bool) -> Result<(), Conflicts> {
        let manager = manager(name, Operation::Apply);
        let writer = Writer { manager: &manager, now: NOW };
        self.object = apply(deployments(), &self.object, applied, &mut self.managers, writer, force)?;
        Ok(())
    }

    fn update(&mut self, name: &str, new: Value) {
        let manager = manager(name, Operation::Update);
        update(deployments(), &self.object, &new, &mut self.managers, Writer { manager: &manager, now: NOW });
        self.object = new;
    }

    fn owned(&self, name: &str) -> Vec<String> {
        self.managers
            .iter()
            .filter(|(manager, _)| manager.name == name)
            .flat_map(|(_, owned)| owned.set.paths())
            .collect()
    }
}

fn with(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

#[test]
fn whoever_creates_owns_what_he_wrote() {
    let mut stored = Stored::default();
    let containers =
        json!([{"name": "c", "image": "a", "ports": [{"containerPort": 80, "protocol": "TCP"}], "resources": {}}]);
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": containers}});
    let mut object = with(json!({"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template,
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}));
    object["metadata"]["labels"] = json!({"app": "web"});
    stored.update("kubectl", object);
    let mut written = json!({"metadata": {}});
    managers::write(&mut written, &stored.managers);
    let port = r#"k:{"containerPort":80,"protocol":"TCP"}"#;
    // As kube-apiserver writes it.
    let fields = json!({
        "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
        "f:spec": {"f:replicas": {}, "f:selector": {},
            "f:strategy": {"f:rollingUpdate": {".": {}, "f:maxSurge": {}}, "f:type": {}},
            "f:template": {"f:metadata": {"f:labels": {".": {}, "f:app": {}}},
                "f:spec": {"f:containers": {r#"k:{"name":"c"}"#: {".": {}, "f:image": {}, "f:name": {}, "f:resources": {},
                    "f:ports": {".": {}, port: {".": {}, "f:containerPort": {}, "f:protocol": {}}}}}}}}});
    assert_eq!(
        written["metadata"]["managedFields"],
        json!([{"manager": "kubectl", "operation": "Update",
        "apiVersion": "apps/v1", "time": NOW, "fieldsType": "FieldsV1", "fieldsV1": fields}])
    );
    assert_eq!(managers::read(&written), stored.managers);
}

#[test]
fn changing_what_another_applied_is_a_conflict_unless_forced() {
    let mut stored = Stored::default();
    stored.apply("ops", &with(json!({"replicas": 1, "paused": true})), false).expect("new");
    let other = with(json!({"replicas": 2}));
    let conflicts = stored.apply("dev", &other, false).expect_err("ops owns it");
    let status = conflicts.to_status();
    assert_eq!(status.to_string(), r#"Apply failed with 1 conflict: conflict with "ops": .spec.replicas"#);
    let cause =
        json!({"reason": "FieldManagerConflict", "message": "conflict with \"ops\"", "field": ".spec.replicas"});
    assert_eq!((status.code(), &status.to_json()["details"]["causes"][0]), (409, &cause));
    assert_eq!(stored.object["spec"]["replicas"], 1);
    // The same value is no conflict: both own it.
    stored.apply("dev", &with(json!({"replicas": 1})), false).expect("agreed");
    assert_eq!(stored.owned("ops"), [".spec.paused", ".spec.replicas"]);
    assert_eq!(stored.owned("dev"), [".spec.replicas"]);
    stored.apply("dev", &other, true).expect("forced");
    assert_eq!((stored.owned("ops"), &stored.object["spec"]["replicas"]), (vec![".spec.paused".to_owned()], &json!(2)));
    // An update needs no force.
    stored.update("scaler", with(json!({"replicas": 3, "paused": true})));
    assert_eq!((stored.owned("dev"), stored.owned("scaler")), (vec![], vec![".spec.replicas".to_owned()]));
    let text = stored.apply("dev", &other, false).expect_err("scaler's").to_status().to_string();
    assert!(text.ends_with("conflict with \"scaler\" using apps/v1: .spec.replicas"), "{text}");
}

#[test]
fn what_is_no_longer_applied_goes_unless_somebody_else_wants_it() {
    let container = |name: &str| json!({"name": name, "image": "i"});
    let template = |containers: Value| with(json!({"template": {"spec": {"containers": containers}}}));
    let mut stored = Stored::default();
    stored.apply("a", &template(json!([container("x"), container("y"), container("z")])), false).expect("new");
    stored.apply("b", &template(json!([container("y")])), false).expect("the same");
    // A default that nobody applied goes with its container alone.
    let mut defaulted = stored.object.clone();
    defaulted["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Always".into();
    stored.object = defaulted;
    stored.apply("a", &template(json!([container("x")])), false).expect("less");
    let left = &stored.object["spec"]["template"]["spec"]["containers"];
    assert_eq!(left, &json!([{"name": "x", "image": "i", "imagePullPolicy": "Always"}, container("y")]));
    stored.apply("b", &template(json!([])), false).expect("nothing");
    assert_eq!(stored.object["spec"]["template"]["spec"]["containers"].as_array().map(Vec::len), Some(1));
}

#[test]
fn applied_elements_keep_their_order_and_others_their_place() {
    let finalizers = |list: &[&str]| json!({"metadata": {"name": "web", "finalizers": list}});
    let mut live = finalizers(&["a", "b", "c", "d"]);
    merge::into(deployments(), &mut live, &finalizers(&["x", "c", "b"]));
    assert_eq!(live["metadata"]["finalizers"], json!(["a", "x", "c", "d", "b"]));
    merge::into(deployments(), &mut live, &finalizers(&["y", "c", "a"]));
    assert_eq!(live["metadata"]["finalizers"], json!(["x", "y", "c", "d", "b", "a"]));
}

#[test]
fn old_updates_are_put_together() {
    let mut stored = Stored { object: with(json!({})), ..Stored::default() };
    for index in 0..14 {
        let mut next = stored.object.clone();
        next["metadata"]["labels"][format!("l{index:02}")] = "x".into();
        stored.update(&format!("m{index:02}"), next);
    }
    assert_eq!(stored.managers.len(), UPDATERS_MAX);
    assert_eq!(stored.owned(ANCIENT).len(), 6, "five labels, and that there are labels");
    assert_eq!(stored.owned("m13"), [".metadata.labels.l13"]);
}

#[test]
fn the_only_updater_of_a_version_keeps_its_name() {
    let lone = Manager { api_version: "apps/v1beta1".to_owned(), ..manager("first", Operation::Update) };
    let others = (0..UPDATERS_MAX).map(|number| manager(&format!("m{number}"), Operation::Update));
    let mut all: Managers = others.chain([lone.clone()]).map(|one| (one, managers::Owned::default())).collect();
    keep_few(&mut all);
    assert_eq!(all.len(), UPDATERS_MAX);
    assert!(all.contains_key(&lone) && all.contains_key(&manager(ANCIENT, Operation::Update)));
}

#[test]
fn updates_of_subresources_are_put_together_too() {
    let (mut old, mut all, mut list) = (with(json!({})), Managers::new(), Vec::new());
    for count in 1..=UPDATERS_MAX + 2 {
        let (mut new, name) = (old.clone(), format!("m{count:02}"));
        new["metadata"]["annotations"][&name] = "x".into();
        let author = Manager { subresource: "status".to_owned(), ..manager(&name, Operation::Update) };
        let writer = Writer { manager: &author, now: NOW };
        update(deployments(), &old, &new, &mut all, writer);
        assert_eq!(all.len(), count.min(UPDATERS_MAX));
        let is_all = changed::note(&mut list, &compare::objects(deployments(), &old, &new), writer);
        assert_eq!(is_all, count <= UPDATERS_MAX);
        old = new;
    }
    assert!(all.contains_key(&manager(ANCIENT, Operation::Update)), "it is of no subresource");
}

#[test]
fn what_is_told_of_conflicts_is_bounded_and_all_are_counted() {
    let labelled = |value: &str| {
        let mut object = with(json!({}));
        object["metadata"]["labels"] = (0..1000).map(|number| (number.to_string(), value)).collect();
        object
    };
    let mut stored = Stored::default();
    stored.apply(&"long".repeat(25_000), &labelled("a"), false).expect("new");
    let told = stored.apply("other", &labelled("b"), false).expect_err("conflicts").to_status().to_json();
    assert!(told["message"].as_str().is_some_and(|text| text.starts_with("Apply failed with 1000 conflicts")));
    assert!(told.to_string().len() < 2 * CONFLICTS_BYTES_MAX);
}

/// Random specs: scalars, a map, an atomic list, keyed lists in each other.
fn spec() -> impl Strategy<Value = Value> {
    let small = || 0..3_i64;
    let container = (prop::sample::select(vec!["x", "y", "z"]), small(), prop::option::of(small())).prop_map(
        |(name, image, port)| {
            let mut container = json!({"name": name, "image": image.to_string()});
            if let Some(port) = port {
                container["ports"] = json!([{"containerPort": port + 1, "protocol": "TCP"}]);
                container["args"] = json!([port.to_string()]);
            }
            container
        },
    );
    let labels = prop::collection::btree_map(prop::sample::select(vec!["a", "b", "c"]), small(), 0..3);
    let containers = prop::collection::vec(container, 0..4);
    (prop::option::of(small()), prop::option::of(any::<bool>()), labels, containers).prop_map(
        |(replicas, paused, labels, mut containers)| {
            let mut seen = Vec::new();
            containers.retain(|c| {
                !seen.contains(&c["name"]) && {
                    seen.push(c["name"].clone());
                    true
                }
            });
            let mut spec = json!({});
            if let Some(replicas) = replicas {
                spec["replicas"] = replicas.into();
            }
            if let Some(paused) = paused {
                spec["paused"] = paused.into();
            }
            if !labels.is_empty() {
                let labels: BTreeMap<&str, String> =
                    labels.into_iter().map(|(key, value)| (key, value.to_string())).collect();
                spec["template"]["metadata"]["labels"] = json!(labels);
            }
            if !containers.is_empty() {
                spec["template"]["spec"]["containers"] = containers.into();
            }
            with(spec)
        },
    )
}

/// Whether all that is applied is there.
fn holds(schema: Schema<'_>, object: &Value, applied: &Value) -> bool {
    let mut merged = object.clone();
    merge::into(schema, &mut merged, applied);
    merged == *object
}

#[derive(Debug, Clone)]
enum Act {
    Apply(usize, Value, bool),
    Update(usize, Value),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        3 => (0..3_usize, spec(), any::<bool>()).prop_map(|(who, object, force)| Act::Apply(who, object, force)),
        1 => (0..3_usize, spec()).prop_map(|(who, object)| Act::Update(who, object)),
    ]
}

const NAMES: [&str; 3] = ["a", "b", "c"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    /// O1 to O4, whatever was written before.
    #[test]
    fn appliers_get_what_they_want_and_take_nothing_from_others(acts in prop::collection::vec(act(), 1..12)) {
        let mut stored = Stored::default();
        for act in acts {
            let before = stored.clone();
            let (who, applied, force) = match act {
                Act::Update(who, new) => {
                    stored.update(NAMES[who], new);
                    continue;
                }
                Act::Apply(who, applied, force) => (NAMES[who], applied, force),
            };
            if let Err(conflicts) = stored.apply(who, &applied, force) {
                prop_assert!(!force);
                prop_assert_eq!(&stored, &before);
                // By force it works, and takes from others no more than was at issue.
                stored.apply(who, &applied, true).expect("forced");
                for (manager, owned) in before.managers.iter().filter(|(manager, _)| manager.name != who) {
                    let after = stored.managers.get(manager).map(|owned| owned.set.clone()).unwrap_or_default();
                    let lost = owned.set.minus(&after);
                    let gone = compare::objects(deployments(), &before.object, &stored.object).removed;
                    prop_assert!(lost.minus(&conflicts.fields()).minus(&gone).is_empty(), "{:?}", lost.paths());
                }
            }
            // O1.
            prop_assert!(holds(deployments(), &stored.object, &applied), "{} lacks some of {}", stored.object, applied);
            let own = Manager { name: who.to_owned(), ..manager("", Operation::Apply) };
            let owned = stored.managers.get(&own).map(|owned| owned.set.clone()).unwrap_or_default();
            prop_assert_eq!(&owned, &compare::fields(deployments(), &applied).without_identity());
            // O3.
            let once = stored.clone();
            stored.apply(who, &applied, false).expect("the same again");
            prop_assert_eq!(&stored, &once);
            // O4: a lone owner that applies nothing leaves nothing.
            let mut alone = Stored::default();
            alone.apply(who, &applied, false).expect("new");
            alone.apply(who, &with(json!({})), false).expect("less");
            prop_assert!(alone.object["spec"].as_object().is_none_or(serde_json::Map::is_empty), "{}", alone.object);
        }
    }

    /// The short way of an update says the same as the long one.
    #[test]
    fn what_changed_is_noted_in_place(acts in prop::collection::vec(act(), 1..12)) {
        let mut stored = Stored::default();
        for act in acts {
            let (who, new) = match act {
                Act::Apply(who, applied, _) => {
                    stored.apply(NAMES[who], &applied, true).expect("forced");
                    continue;
                }
                Act::Update(who, new) => (NAMES[who], new),
            };
            let mut written = json!({});
            managers::write(&mut written, &stored.managers);
            let mut list = written["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
            let (writer, difference) = (manager(who, Operation::Update), compare::objects(deployments(), &stored.object, &new));
            let is_all = changed::note(&mut list, &difference, Writer { manager: &writer, now: NOW });
            prop_assert!(is_all);
            stored.update(who, new);
            let mut expected = json!({});
            managers::write(&mut expected, &stored.managers);
            let expected = expected["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
            prop_assert_eq!(list, expected);
        }
    }

    /// The short way to a new object's owner says the same as the long one.
    #[test]
    fn a_new_object_is_its_authors(mut object in spec(), ports in prop::collection::vec(0..3_i64, 0..4)) {
        object["metadata"]["labels"] = json!({"a\"b": "x", "app": "web"});
        object["metadata"]["uid"] = "u".into();
        object["status"] = json!({"conditions": [{"type": "a", "lastUpdateTime": NOW}]});
        object["spec"]["strategy"] = json!({"type": "Recreate"});
        let ports: Vec<Value> = ports.iter().map(|port| json!({"containerPort": port, "hostIP": null})).collect();
        object["spec"]["template"]["spec"]["initContainers"] = json!([{"name": "i", "ports": ports, "resources": {}}]);
        let manager = manager("kubectl", Operation::Update);
        let mut managers = Managers::new();
        update(deployments(), &Value::Null, &object, &mut managers, Writer { manager: &manager, now: NOW });
        let written = created::managed_fields(deployments(), &object, &manager, NOW).expect("something is owned");
        let written: Value = serde_json::from_str(&written).expect("JSON");
        let mut expected = json!({});
        managers::write(&mut expected, &managers);
        prop_assert_eq!(&written, &expected["metadata"]["managedFields"]);
    }

    /// Who wants different things may come in any order.
    #[test]
    fn the_order_of_independent_appliers_does_not_matter(mut one in spec(), mut other in spec(), whose in any::<[bool; 3]>()) {
        for (field, is_ones) in ["replicas", "paused", "template"].into_iter().zip(whose) {
            let not_his = if is_ones { &mut other } else { &mut one };
            not_his["spec"].as_object_mut().expect("a spec").remove(field);
        }
        let (mut first, mut second) = (Stored::default(), Stored::default());
        first.apply("a", &one, false).expect("new");
        first.apply("b", &other, false).expect("independent");
        second.apply("b", &other, false).expect("new");
        second.apply("a", &one, false).expect("independent");
        // Not their times: who comes second and changes nothing has none.
        let fields = |stored: &Stored| Vec::from_iter(stored.managers.iter().map(|(who, owned)| (who.clone(), owned.set.clone())));
        prop_assert_eq!(fields(&first), fields(&second));
        prop_assert_eq!(compare::objects(deployments(), &first.object, &second.object), Difference::default());
    }
}
