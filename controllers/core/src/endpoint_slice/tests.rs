use super::*;
use serde_json::from_value;

fn service() -> Arc<Service> {
    let service = json!({"metadata": {"name": "web", "namespace": "a", "uid": "s"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http", "protocol": "TCP"}]}});
    Arc::new(from_value(service).expect("a Service"))
}

fn pod(index: usize, ready: bool) -> Arc<Pod> {
    let pod = json!({"metadata": {"name": format!("p{index}"), "namespace": "a", "uid": format!("u{index}"), "labels": {"app": "web"}},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"phase": "Running", "podIP": format!("10.0.{}.{}", index / 250, index % 250 + 1),
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]}});
    Arc::new(from_value(pod).expect("a Pod"))
}

fn apply(slices: &mut Vec<Arc<EndpointSlice>>, writes: Vec<Write>) {
    for write in writes {
        match write {
            Write::Create(mut object) => {
                object["metadata"]["name"] = format!("web-{}", slices.len()).into();
                slices.push(Arc::new(from_value(object).expect("a slice")));
            }
            Write::Update(object) => {
                let changed: EndpointSlice = from_value(object).expect("a slice");
                for slice in slices.iter_mut().filter(|s| s.metadata.name == changed.metadata.name) {
                    *slice = Arc::new(changed.clone());
                }
            }
            Write::Delete(target, ..) => slices.retain(|s| s.metadata.name.as_ref() != Some(&target.name)),
            other => panic!("unexpected {other:?}"),
        }
    }
}

#[test]
fn slices_that_run_empty_go_but_for_one() {
    let mut seen = Observed { service: service(), ..Observed::default() };
    for (pods, slices) in [(250, 3), (1, 1), (0, 1)] {
        seen.pods = (0..pods).map(|index| pod(index, true)).collect();
        let writes = reconcile(&seen);
        apply(&mut seen.slices, writes);
        assert_eq!((seen.slices.len(), reconcile(&seen)), (slices, Vec::new()));
    }
}

#[test]
fn a_slice_that_lost_its_owner_gets_it_back() {
    let mut seen = Observed { service: service(), pods: vec![pod(0, true)], ..Observed::default() };
    let writes = reconcile(&seen);
    apply(&mut seen.slices, writes);
    let sound = json(&*seen.slices[0]);
    Arc::make_mut(&mut seen.slices[0]).metadata.owner_references = None;
    assert_eq!(reconcile(&seen), [Write::Update(sound)]);
}

/// E4.
#[test]
fn a_change_of_ports_is_one_write_to_the_slice_that_is_there() {
    let mut seen = Observed { service: service(), pods: vec![pod(0, true)], ..Observed::default() };
    let writes = reconcile(&seen);
    apply(&mut seen.slices, writes);
    seen.service =
        changed(&*seen.service, &json!({"spec": {"ports": [{"port": 80, "targetPort": 81, "protocol": "TCP"}]}}));
    let writes = reconcile(&seen);
    assert!(matches!(&writes[..], [Write::Update(slice)] if slice["ports"][0]["port"] == 81), "{writes:?}");
    apply(&mut seen.slices, writes);
    assert_eq!(reconcile(&seen), []);
}

/// E1, E2, E3, and rest.
#[test]
fn many_pods_share_slices() {
    let mut pods: Vec<_> = (0..250).map(|i| pod(i, true)).collect();
    let mut slices = Vec::new();
    let look = |pods: &[Arc<Pod>], slices: &[Arc<EndpointSlice>]| {
        reconcile(&Observed { service: service(), pods: pods.to_vec(), slices: slices.to_vec(), ..Observed::default() })
    };
    let writes = look(&pods, &slices);
    apply(&mut slices, writes);
    let sizes = |slices: &[Arc<EndpointSlice>]| {
        slices.iter().map(|s| s.endpoints.as_ref().map_or(0, Vec::len)).collect::<Vec<_>>()
    };
    assert_eq!(sizes(&slices), [100, 100, 50]);
    assert!(look(&pods, &slices).is_empty());
    pods[7] = pod(7, false);
    let writes = look(&pods, &slices);
    assert_eq!(writes.len(), 1, "one pod's change is one slice's write");
    apply(&mut slices, writes);
    assert_eq!(sizes(&slices), [100, 100, 50]);
}

/// E1: a set of slices for each family; a pod without an address of the second is in those of the first alone.
#[test]
fn a_dual_stack_service_has_slices_of_both_families() {
    let mut service = Service::clone(&service());
    let families = |service: &mut Service, names: &[&str]| {
        service.spec.as_mut().expect("a spec").ip_families = Some(names.iter().map(ToString::to_string).collect());
    };
    families(&mut service, &["IPv6", "IPv4"]);
    let mut dual = Pod::clone(&pod(0, true));
    dual.status.as_mut().expect("a status").pod_ips = from_value(json!([{"ip": "10.0.0.1"}, {"ip": "fd00::1"}])).ok();
    let pods = vec![Arc::new(dual), pod(1, true)];
    let mut slices = Vec::new();
    let look = |service: &Service, slices: &[Arc<EndpointSlice>]| {
        let service = Arc::new(service.clone());
        reconcile(&Observed { service, pods: pods.clone(), slices: slices.to_vec(), ..Observed::default() })
    };
    let writes = look(&service, &slices);
    apply(&mut slices, writes);
    let shown = |slices: &[Arc<EndpointSlice>]| {
        let addresses = |slice: &EndpointSlice| -> Vec<String> {
            slice.endpoints.iter().flatten().flat_map(|endpoint| endpoint.addresses.clone()).collect()
        };
        slices.iter().map(|slice| format!("{} {}", slice.address_type, addresses(slice).join(" "))).collect::<Vec<_>>()
    };
    assert_eq!(shown(&slices), ["IPv4 10.0.0.1 10.0.0.2", "IPv6 fd00::1"]);
    assert_eq!(look(&service, &slices), []);
    // The Service gives its second family up.
    families(&mut service, &["IPv4"]);
    let writes = look(&service, &slices);
    apply(&mut slices, writes);
    assert_eq!(shown(&slices), ["IPv4 10.0.0.1 10.0.0.2"]);
}

#[test]
fn a_named_port_is_looked_up_in_the_pod() {
    let writes =
        reconcile(&Observed { service: service(), pods: vec![pod(0, true)], slices: vec![], ..Observed::default() });
    let [Write::Create(slice)] = writes.as_slice() else { panic!("{writes:?}") };
    assert_eq!(slice["ports"], json!([{"name": "", "protocol": "TCP", "port": 8080}]));
    assert_eq!(slice["endpoints"][0]["conditions"]["ready"], true);
}

#[test]
fn addresses_that_somebody_keeps_himself_are_copied() {
    let mut service = Service::clone(&service());
    service.spec.as_mut().expect("a spec").selector = None;
    let endpoints = json!({"metadata": {"name": "web"}, "subsets": [{"ports": [{"port": 5432}],
        "addresses": [{"ip": "192.0.2.1"}], "notReadyAddresses": [{"ip": "192.0.2.2", "hostname": "b"}]}]});
    let look = |endpoints: &Value, slices: Vec<Arc<EndpointSlice>>| {
        let endpoints = Some(Arc::new(from_value(endpoints.clone()).expect("endpoints")));
        reconcile(&Observed {
            service: Arc::new(service.clone()),
            pods: Vec::new(),
            slices,
            endpoints,
            ..Observed::default()
        })
    };
    let mut slices = Vec::new();
    apply(&mut slices, look(&endpoints, Vec::new()));
    let slice = json(&*slices[0]);
    assert_eq!(slice["metadata"]["labels"][MANAGED_BY], MIRROR);
    assert_eq!(
        slice["endpoints"][1],
        json!({"addresses": ["192.0.2.2"], "conditions": {"ready": false}, "hostname": "b"})
    );
    assert_eq!(look(&endpoints, slices.clone()), []);
    let mut skipped = endpoints;
    skipped["metadata"]["labels"] = json!({SKIP_MIRROR: "true"});
    assert!(matches!(look(&skipped, slices)[..], [Write::Delete(..)]));
}

fn changed<K: serde::Serialize + serde::de::DeserializeOwned>(object: &K, patch: &Value) -> Arc<K> {
    let mut object = json(object);
    api::merge::merge_patch(&mut object, patch);
    Arc::new(from_value(object).expect("the same kind"))
}

fn first_endpoints(observed: &Observed) -> Value {
    let writes = reconcile(observed);
    let [Write::Create(slice)] = writes.as_slice() else { panic!("{writes:?}") };
    slice["endpoints"].clone()
}

#[test]
fn a_pod_that_ends_serves_on_under_its_own_name() {
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "spec": {"hostname": "web-0", "subdomain": "web"}});
    let pods = vec![changed(&*pod(0, true), &ending)];
    let told = &first_endpoints(&Observed { service: service(), pods, ..Observed::default() })[0];
    assert_eq!(told["conditions"], json!({"ready": false, "serving": true, "terminating": true}));
    assert_eq!(told["hostname"], "web-0");
}

#[test]
fn endpoints_are_meant_for_their_node_or_shared_among_zones_by_processors() {
    let node = |(name, cpu): (&str, &str)| {
        let status = json!({"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": "True"}]});
        let node = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": name}}, "status": status});
        (name.to_owned(), from_value(node).expect("a Node"))
    };
    let hints = |wish: Value, kind: &str| {
        let (pods, nodes) = ((0..3).map(|index| pod(index, true)).collect(), [("n", "2"), ("m", "1")].map(node).into());
        let told =
            first_endpoints(&Observed { service: changed(&*service(), &wish), pods, nodes, ..Observed::default() });
        let mut names: Vec<_> = (0..3).filter_map(|at| told[at]["hints"][kind][0]["name"].as_str()).collect();
        names.sort_unstable();
        names.join(" ")
    };
    assert_eq!(hints(json!({"spec": {"trafficDistribution": "PreferSameNode"}}), "forNodes"), "n n n");
    let auto = json!({"metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}}});
    assert_eq!(hints(auto, "forZones"), "m n n");
}

/// The Endpoints are then whoever's who edits them, though they still bear the label of their maker.
#[test]
fn a_service_that_loses_its_selector_keeps_its_addresses() {
    let mut seen = Observed { service: service(), pods: vec![pod(0, true)], ..Observed::default() };
    let Some(Write::Create(made)) = endpoints::reconcile(&seen) else { panic!("they are made") };
    seen.endpoints = Some(from_value(made).expect("endpoints"));
    seen.service = changed(&*seen.service, &json!({"spec": {"selector": null}}));
    assert_eq!(first_endpoints(&seen)[0]["addresses"], json!(["10.0.0.1"]));
}

/// E1: on the node's network, a pod that ends and the one that follows it have one address.
#[test]
fn pods_that_share_an_address_are_both_there() {
    let twin = changed(&*pod(1, false), &json!({"status": {"podIP": "10.0.0.1"}}));
    let mut seen = Observed { service: service(), pods: vec![pod(0, true), twin], ..Observed::default() };
    let told = first_endpoints(&seen);
    assert_eq!([&told[0]["conditions"]["ready"], &told[1]["conditions"]["ready"]], [true, false]);
    let writes = reconcile(&seen);
    apply(&mut seen.slices, writes);
    assert_eq!(reconcile(&seen), []);
}

/// E1, E4: each has the Service's 300 KB of labels.
#[test]
fn large_slices_are_written_a_few_at_a_time() {
    let labels = Value::from_iter((0..5000).map(|number| (format!("{number:055}"), "")));
    let service = changed(&*service(), &json!({"metadata": {"labels": labels}}));
    let mut seen = Observed { service, pods: (0..1000).map(|index| pod(index, true)).collect(), ..Observed::default() };
    for change in [json!({}), json!({"spec": {"ports": [{"port": 81}]}}), json!({"metadata": {"labels": {"a": "b"}}})] {
        seen.service = changed(&*seen.service, &change);
        let counts = [(); 4].map(|()| {
            let writes = reconcile(&seen);
            let count = writes.len();
            apply(&mut seen.slices, writes);
            count
        });
        assert_eq!((counts, seen.slices.len()), ([4, 4, 2, 0], 10), "{change}");
    }
    seen.slices = vec![changed(&*seen.slices[0], &json!({"metadata": {"labels": {MANAGED_BY: MIRROR}}}))];
    assert!(matches!(reconcile(&seen)[..], [.., Write::Create(_)]), "a copy stays until all its successors are there");
}
