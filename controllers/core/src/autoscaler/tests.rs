use super::*;
use serde_json::from_value;

const NOW: i64 = 1_800_000_000;

/// Some pods that asked for 100m each, and an autoscaler of them.
struct World {
    autoscaler: Arc<HorizontalPodAutoscaler>,
    replicas: i32,
    /// What each pod uses; `None`: nobody knows.
    uses: Vec<Option<&'static str>>,
    memory: Memory,
    now: i64,
    /// The reasons of events that warn.
    warnings: Vec<Value>,
}

fn pod(number: usize, age: i64) -> Arc<Pod> {
    let time = |at: i64| jiff::Timestamp::from_second(at).expect("a time").to_string();
    let container = json!({"name": "c", "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}}});
    let pod = json!({"metadata": {"name": format!("p{number}")}, "spec": {"containers": [container]}, "status": {
        "phase": "Running", "startTime": time(NOW - age),
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time(NOW - age)}]}});
    Arc::new(from_value(pod).expect("a Pod"))
}

impl World {
    fn new(spec: &Value, uses: &[Option<&'static str>]) -> Self {
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
        let mut object = json!({"metadata": {"name": "web", "namespace": "a"}, "spec": {"minReplicas": 1, "maxReplicas": 10,
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "metrics": [cpu]}});
        api::merge::merge_patch(&mut object["spec"], spec);
        let replicas = i32::try_from(uses.len()).unwrap_or(0);
        let autoscaler = from_value(object).expect("an autoscaler");
        Self { autoscaler, replicas, uses: uses.to_vec(), memory: Memory::default(), now: NOW, warnings: Vec::new() }
    }

    fn observed(&self) -> Observed {
        let sample = |(number, used): (usize, &Option<&str>)| {
            let containers = json!([{"name": "c", "usage": {"cpu": (*used)?, "memory": (*used)?}}]);
            let at = jiff::Timestamp::from_second(self.now).expect("a time").to_string();
            Some(
                json!({"metadata": {"name": format!("p{number}")}, "timestamp": at, "window": "15s", "containers": containers}),
            )
        };
        Observed {
            autoscaler: self.autoscaler.clone(),
            scale: Ok(Scale { replicas: self.replicas, version: "7".to_owned(), has_selector: true }),
            pods: (0..self.uses.len()).map(|number| pod(number, 3600)).collect(),
            rivals: Vec::new(),
            answers: questions(&self.autoscaler)
                .into_iter()
                .map(|question| (question, Ok(self.uses.iter().enumerate().filter_map(sample).collect())))
                .collect(),
            now: self.now,
        }
    }

    fn see(&mut self, observed: &Observed) -> i32 {
        for write in reconcile(observed, &mut self.memory) {
            match write {
                Write::PatchScale(target, patch) => {
                    assert_eq!(
                        (target.kind.as_str(), &patch["metadata"]["resourceVersion"]),
                        ("Deployment", &json!("7"))
                    );
                    self.replicas = from_value(patch["spec"]["replicas"].clone()).expect("a number");
                }
                Write::UpdateStatus(object) => self.autoscaler = from_value(object).expect("an autoscaler"),
                Write::Create(event) if event["type"] == "Warning" => self.warnings.push(event["reason"].clone()),
                Write::Create(event) => assert_eq!(event["reason"], "SuccessfulRescale"),
                other => panic!("unexpected {other:?}"),
            }
        }
        self.replicas
    }

    /// One look later by so many seconds.
    fn look(&mut self, later: i64) -> i32 {
        self.now += later;
        let observed = self.observed();
        self.see(&observed)
    }

    fn reason(&self, ty: &str) -> String {
        let conditions =
            self.autoscaler.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
        let found = conditions.into_iter().find(|condition| condition.type_ == ty);
        found.map(|one| format!("{} {}", one.status, one.reason.unwrap_or_default())).unwrap_or_default()
    }
}

#[test]
fn more_use_takes_more_pods() {
    let mut world = World::new(&json!({}), &[Some("80m"), Some("100m")]);
    assert_eq!(world.look(0), 4);
    assert_eq!(
        [world.reason("AbleToScale"), world.reason("ScalingActive")],
        ["True SucceededRescale", "True ValidMetricFound"]
    );
    let status = crate::write::json(&world.autoscaler.status);
    let current = json!({"averageUtilization": 90, "averageValue": "90m"});
    assert_eq!(status["currentMetrics"][0]["resource"]["current"], current);
    // Near enough.
    assert_eq!(World::new(&json!({}), &[Some("54m"), Some("54m")]).look(0), 2);
    assert_eq!(
        World::new(&json!({"behavior": {"scaleUp": {"tolerance": "50m"}}}), &[Some("54m"), Some("54m")]).look(0),
        3
    );
}

#[test]
fn two_autoscalers_do_not_fight_over_the_same_pods() {
    let mut world = World::new(&json!({}), &[Some("80m"), Some("100m")]);
    let replicas = world.see(&Observed { rivals: vec!["other".to_owned()], ..world.observed() });
    assert_eq!((replicas, world.reason("ScalingActive").as_str()), (2, "False AmbiguousSelector"));
    assert_eq!(world.look(15), 4);
}

#[test]
fn fewer_are_enough_only_after_a_while() {
    let mut world = World::new(&json!({}), &[Some("50m"), Some("50m"), Some("50m"), Some("50m")]);
    assert_eq!(world.look(0), 4);
    world.uses = vec![Some("10m"); 4];
    assert_eq!((world.look(60), world.reason("AbleToScale").as_str()), (4, "True ScaleDownStabilized"));
    assert_eq!(world.look(241), 1);
}

/// As after a restart of the controller.
#[test]
fn who_remembers_nothing_keeps_the_pods_for_a_while() {
    let mut world = World::new(&json!({}), &[Some("10m"); 4]);
    assert_eq!([0, 299, 1].map(|later| world.look(later)), [4, 4, 1]);
}

#[test]
fn behaviour_bounds_how_fast_it_goes() {
    let rules =
        json!({"policies": [{"type": "Pods", "value": 1, "periodSeconds": 60}], "stabilizationWindowSeconds": 0});
    let mut world =
        World::new(&json!({"behavior": {"scaleUp": rules, "scaleDown": rules}}), &[Some("100m"), Some("100m")]);
    assert_eq!((world.look(0), world.reason("ScalingLimited").as_str()), (3, "True ScaleUpLimit"));
    assert_eq!([world.look(30), world.look(31)], [3, 4]);
    world.uses = vec![Some("10m"); 4];
    assert_eq!([world.look(61), world.look(61)], [3, 2]);
    let off = json!({"behavior": {"scaleUp": {"selectPolicy": "Disabled"}}});
    assert_eq!(World::new(&off, &[Some("100m")]).look(0), 1);
}

#[test]
fn bounds_are_kept() {
    assert_eq!(World::new(&json!({"maxReplicas": 3}), &[Some("100m"), Some("100m")]).look(0), 3);
    assert_eq!(World::new(&json!({"maxReplicas": 1}), &[Some("50m"), Some("50m")]).look(0), 1);
    assert_eq!(World::new(&json!({"minReplicas": 5}), &[Some("50m")]).look(0), 5);
    let mut idle = World::new(&json!({}), &[]);
    assert_eq!((idle.look(0), idle.reason("ScalingActive").as_str()), (0, "False ScalingDisabled"));
}

/// A2.
#[test]
fn what_is_not_known_is_no_reason() {
    // As if it used nothing: three pods would do, and there are two.
    assert_eq!(World::new(&json!({}), &[Some("150m"), None]).look(0), 3);
    // As if it used all it may.
    let at_once = json!({"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}});
    assert_eq!(World::new(&at_once, &[Some("10m"), None]).look(0), 2);
    let mut blind = World::new(&json!({}), &[None, None]);
    assert_eq!((blind.look(0), blind.reason("ScalingActive").as_str()), (2, "False FailedGetResourceMetric"));
    let mut young = World::new(&json!({}), &[Some("200m"), Some("200m")]);
    let mut observed = young.observed();
    observed.pods[1] = pod(1, 5);
    assert_eq!(young.see(&observed), 4);
}

#[test]
fn averages_and_containers_are_targets_as_well() {
    let target = json!({"type": "AverageValue", "averageValue": "50Mi"});
    let memory = json!({"metrics": [{"type": "Resource", "resource": {"name": "memory", "target": target}}]});
    assert_eq!(World::new(&memory, &[Some("100Mi"), Some("100Mi")]).look(0), 4);
    let of = |container: &str| {
        let target = json!({"type": "Utilization", "averageUtilization": 50});
        json!({"metrics": [{"type": "ContainerResource", "containerResource": {"name": "cpu", "container": container, "target": target}}]})
    };
    assert_eq!(World::new(&of("c"), &[Some("100m"), Some("100m")]).look(0), 4);
    let mut other = World::new(&of("other"), &[Some("100m")]);
    assert_eq!((other.look(0), other.reason("ScalingActive").as_str()), (1, "False FailedGetContainerResourceMetric"));
}

#[test]
fn what_a_pod_requests_as_a_whole_comes_before_its_containers() {
    for container in [json!({"name": "c"}), json!({"name": "c", "resources": {"requests": {"cpu": "10m"}}})] {
        let mut world = World::new(&json!({}), &[Some("300m")]);
        let mut observed = world.observed();
        let spec = json!({"containers": [container], "resources": {"requests": {"cpu": "200m"}}});
        Arc::make_mut(&mut observed.pods[0]).spec = from_value(spec).expect("a spec");
        assert_eq!(world.see(&observed), 3);
    }
}

#[test]
fn without_a_scale_it_says_so() {
    let mut world = World::new(&json!({}), &[Some("100m")]);
    let observed = Observed { scale: Err("not found".to_owned()), ..world.observed() };
    world.see(&observed);
    assert_eq!(world.reason("AbleToScale"), "False FailedGetScale");
    assert_eq!(world.warnings, ["FailedGetScale"]);
}

#[test]
fn one_that_is_new_works_at_once_but_fails_only_after_a_while() {
    let made = |uses: &[Option<&'static str>]| {
        let mut world = World::new(&json!({}), uses);
        let now = jiff::Timestamp::from_second(NOW).expect("a time").to_string();
        Arc::make_mut(&mut world.autoscaler).metadata.creation_timestamp = from_value(now.into()).expect("a time");
        world
    };
    assert_eq!(made(&[Some("100m")]).look(0), 2);
    let mut blind = made(&[None]);
    blind.look(1);
    assert_eq!(blind.autoscaler.status, None);
    blind.look(EVERY);
    assert_eq!(blind.reason("ScalingActive"), "False FailedGetResourceMetric");
}

#[test]
fn a_metric_that_fails_is_warned_of_once_for_each_time() {
    let mut world = World::new(&json!({}), &[None]);
    for used in [None, None, Some("50m"), None] {
        world.uses = vec![used];
        world.look(EVERY);
    }
    assert_eq!(world.warnings, ["FailedGetResourceMetric"; 2]);
}

#[test]
fn what_adapters_measure_counts_as_well() {
    let replicas = |kind: &str, target: Value, values: &[&str]| {
        let source =
            json!({"metric": {"name": "m"}, "target": target, "describedObject": {"kind": "Ingress", "name": "i"}});
        let mut world = World::new(&json!({"metrics": [{"type": kind, kind.to_lowercase(): source}]}), &[None; 2]);
        let item = |(at, value)| json!({"describedObject": {"name": format!("p{at}")}, "value": value});
        let answer = (questions(&world.autoscaler).remove(0), Ok(values.iter().enumerate().map(item).collect()));
        world.see(&Observed { answers: [answer].into(), ..world.observed() })
    };
    let (each, all) =
        (|| json!({"type": "AverageValue", "averageValue": "10"}), || json!({"type": "Value", "value": "10"}));
    assert_eq!(replicas("External", each(), &["25", "10"]), 4, "a pod for each ten of all series");
    assert_eq!(replicas("External", each(), &["21"]), 2, "near enough");
    assert_eq!(replicas("External", each(), &[]), 2, "A2");
    assert_eq!(replicas("Object", all(), &["15"]), 3);
    assert_eq!(replicas("Pods", each(), &["30", "10"]), 4);
}

#[test]
fn what_many_metrics_need_is_asked_once_and_each_gets_its_own_answer() {
    let each = |value: &str| json!({"type": "AverageValue", "averageValue": value});
    let used = |name: &str| json!({"type": "Resource", "resource": {"name": name, "target": each("1")}});
    let queued = |queue: &str, value: &str| {
        let metric = json!({"name": "waiting", "selector": {"matchLabels": {"queue": queue}}});
        json!({"type": "External", "external": {"metric": metric, "target": each(value)}})
    };
    let metrics = [queued("b", "10"), used("cpu"), queued("a", "10"), used("memory"), queued("b", "20"), used("cpu")];
    let mut world = World::new(&json!({"metrics": metrics}), &[Some("1"); 2]);
    let of = |selector: &str| Question::External(Series { name: "waiting".into(), selector: Ok(selector.into()) });
    assert_eq!(questions(&world.autoscaler), [Question::Usage, of("queue=a"), of("queue=b")]);
    let mut observed = world.observed();
    observed.answers.insert(of("queue=a"), Ok(vec![json!({"value": "10"})]));
    observed.answers.insert(of("queue=b"), Ok(vec![json!({"value": "40"})]));
    assert_eq!(world.see(&observed), 4);
    let status = crate::write::json(&world.autoscaler.status);
    let told = status["currentMetrics"].as_array().into_iter().flatten();
    let told: Value = told.map(|metric| metric["external"]["current"]["averageValue"].clone()).collect();
    assert_eq!(told, json!(["20", null, "5", null, "20", null]));
}

#[test]
fn a_scaling_that_failed_is_told_so_and_counts_against_no_policy() {
    let policies = json!([{"type": "Pods", "value": 1, "periodSeconds": 600}]);
    let mut world = World::new(&json!({"behavior": {"scaleUp": {"policies": policies}}}), &[Some("200m"); 2]);
    let observed = world.observed();
    assert!(matches!(reconcile(&observed, &mut world.memory).first(), Some(Write::PatchScale(..))));
    let instead = not_rescaled(&observed, &mut world.memory, "no");
    let [Write::UpdateStatus(told), Write::Create(event)] = &instead[..] else { panic!("{instead:?}") };
    assert_eq!(event["reason"], "FailedRescale");
    assert_eq!(told["status"]["conditions"][0]["reason"], "FailedUpdateScale");
    assert_eq!(told["status"]["lastScaleTime"], Value::Null);
    assert_eq!(world.see(&observed), 3);
}
