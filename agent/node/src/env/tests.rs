//! Environments, made of pods and of what the API answers.

use super::*;

#[test]
fn a_service_is_shown_as_docker_links_were() {
    let service: Service = serde_json::from_value(serde_json::json!({
        "metadata": {"name": "my-web"},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80, "protocol": "TCP"}]},
    }))
    .expect("a service");
    let text: Vec<String> = service_variables(&service).into_iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(
        text.join("\n"),
        "MY_WEB_SERVICE_HOST=10.96.0.7\nMY_WEB_SERVICE_PORT=80\nMY_WEB_PORT=tcp://10.96.0.7:80\n\
         MY_WEB_SERVICE_PORT_HTTP=80\nMY_WEB_PORT_80_TCP=tcp://10.96.0.7:80\nMY_WEB_PORT_80_TCP_PROTO=tcp\n\
         MY_WEB_PORT_80_TCP_PORT=80\nMY_WEB_PORT_80_TCP_ADDR=10.96.0.7"
    );
}

/// It connects, and never answers.
#[tokio::test]
async fn a_files_pod_starts_without_an_api_that_hangs() {
    let hangs = |_: http::Request<kube::client::Body>| {
        std::future::pending::<Result<http::Response<kube::client::Body>, std::io::Error>>()
    };
    let client = Client::new(tower::service_fn(hangs), "default");
    let pod = serde_json::json!({"metadata": {"uid": "1", "annotations": {"kubernetes.io/config.source": "file"}}});
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    let container = Container { name: "c".to_owned(), ..Container::default() };
    let facts = Facts { host_ips: &[], pod_ips: &[], allocatable: Amounts::default(), data_dir: Path::new("") };
    let known = Environments::default();
    assert_eq!(known.resolve(&client, &pod, &container, &facts).await.expect("variables"), BTreeMap::new());
    let another = Pod::default();
    assert!(matches!(known.resolve(&client, &another, &container, &facts).await, Err(EnvError::Silent)));
}

#[tokio::test]
async fn variables_that_double_each_other_end_before_the_memory_does() {
    let unasked = |_: http::Request<kube::client::Body>| async {
        Err::<http::Response<kube::client::Body>, _>(std::io::Error::other("nothing is to be asked"))
    };
    let client = Client::new(tower::service_fn(unasked), "default");
    let facts = Facts { host_ips: &[], pod_ips: &[], allocatable: Amounts::default(), data_dir: Path::new("") };
    for (doublings, arguments, fits) in [(20, 1, true), (20, 10, false), (60, 0, false)] {
        let values = ["x"].into_iter().chain(std::iter::repeat_n("$(V)$(V)", doublings));
        let env: Vec<_> = values.map(|value| serde_json::json!({"name": "V", "value": value})).collect();
        let container = serde_json::json!({"env": env, "args": vec!["$(V)"; arguments]});
        let container = serde_json::from_value(container).expect("a container");
        let resolved = resolve(&client, &Pod::default(), &container, &facts, Some(Variables::new())).await;
        assert_eq!(resolved.is_ok(), fits, "{doublings} doublings, {arguments} arguments");
    }
}

#[test]
fn resource_fields_are_divided_and_rounded_up() {
    let pod: Pod = serde_json::from_value(serde_json::json!({
        "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "250m", "memory": "64Mi"}}}]},
    }))
    .expect("a pod");
    let container = &pod.spec.as_ref().expect("a spec").containers[0];
    let ask = |resource: &str, divisor: &str| {
        let field = ResourceFieldSelector {
            resource: resource.to_owned(),
            divisor: Some(k8s_openapi::apimachinery::pkg::api::resource::Quantity(divisor.to_owned())),
            container_name: None,
        };
        resource_field(&pod, container, &field, Amounts { milli_cpus: 2000, memory: 1 << 30, disk: 0 })
            .expect("a value")
    };
    assert_eq!(ask("limits.cpu", "1"), "1");
    assert_eq!(ask("limits.cpu", "1m"), "250");
    assert_eq!(ask("limits.memory", "1Mi"), "64");
    assert_eq!(ask("requests.memory", "0"), (64 << 20).to_string());
}

fn field(pod: &Pod, path: &str) -> String {
    let facts = Facts { host_ips: &[], pod_ips: &[], allocatable: Amounts::default(), data_dir: Path::new("") };
    pod_field(pod, &ObjectFieldSelector { field_path: path.to_owned(), api_version: None }, &facts).expect("a field")
}

#[test]
fn an_annotation_is_the_same_alone_and_among_all() {
    let pod = serde_json::json!({"metadata": {"creationTimestamp": "2020-01-02T03:04:05Z", "annotations": {"a": "1"}}});
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    let alone = |key: &str| format!("{key}={:?}", field(&pod, &format!("metadata.annotations['{key}']")));
    let all = ["a", "kubernetes.io/config.seen", "kubernetes.io/config.source"].map(alone).join("\n");
    assert_eq!(all, field(&pod, "metadata.annotations"));
    assert_eq!(
        all,
        "a=\"1\"\nkubernetes.io/config.seen=\"2020-01-02T03:04:05.000000000Z\"\nkubernetes.io/config.source=\"api\""
    );
    assert_eq!(field(&pod, "metadata.annotations['b']"), "");
}

/// Copies can't be counted, so they are the measure of time, on whatever machine.
#[test]
fn a_field_costs_no_copy_of_all_annotations() {
    let mut pod = Pod::default();
    pod.metadata.annotations = Some((0..25_000).map(|n| (n.to_string(), String::new())).collect());
    let least = |work: &dyn Fn()| {
        let once = |_| {
            let begun = Instant::now();
            work();
            begun.elapsed()
        };
        (0..10).map(once).min().expect("ten times")
    };
    let copy = least(&|| drop(std::hint::black_box(pod.clone())));
    for path in ["metadata.name", "metadata.labels['a']", "metadata.annotations['7']"] {
        let took = least(&|| drop(field(&pod, path)));
        assert!(took * 10 < copy, "{path} took {took:?}, a copy {copy:?}");
    }
}

/// An API whose namespaces have one service, with a long name and so many ports.
fn api_with_ports(count: usize) -> Client {
    let answer = move |request: http::Request<kube::client::Body>| async move {
        let ports: Vec<_> = (1..=count).map(|port| serde_json::json!({"port": port})).collect();
        let spec = serde_json::json!({"clusterIP": "10.96.0.7", "ports": ports});
        let list = serde_json::json!({"metadata": {}, "items": [{"metadata": {"name": "s".repeat(60)}, "spec": spec}]});
        let text = if request.uri().path().ends_with("/services") { list.to_string() } else { "{}".to_owned() };
        Ok::<_, std::io::Error>(http::Response::new(kube::client::Body::from(text.into_bytes())))
    };
    Client::new(tower::service_fn(answer), "default")
}

#[tokio::test]
async fn links_to_services_end_at_the_bound_of_all_variables() {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some("default".to_owned());
    let count = async |ports| services(&api_with_ports(ports), &pod).await.map(|all| all.len());
    assert_eq!(count(1000).await.expect("variables"), 4003);
    assert!(count(20_000).await.expect_err("too many").to_string().contains("enableServiceLinks"));
}

#[tokio::test]
async fn links_to_services_count_with_a_containers_own_variables() {
    let facts = Facts { host_ips: &[], pod_ips: &[], allocatable: Amounts::default(), data_dir: Path::new("") };
    let container = Container { args: Some(vec!["x".repeat(3 << 20)]), ..Container::default() };
    for (mebibytes, fits) in [(2, true), (4, false)] {
        let links = Variables::from([("S_PORT".to_owned(), "x".repeat(mebibytes << 20))]);
        let resolved = resolve(&api_with_ports(0), &Pod::default(), &container, &facts, Some(links)).await;
        assert_eq!(resolved.is_ok(), fits, "{mebibytes} MiB of links");
    }
}
