//! What CRI is told of pods.

use super::*;
use crate::features;
use serde_json::json;

fn node() -> NodeFacts {
    NodeFacts {
        name: "n1".to_owned(),
        unsafe_sysctls: Vec::new(),
        group_driver: Driver::Cgroupfs,
        kernel: Kernel::default(),
        has_apparmor: false,
        mounts_images: false,
        has_strict_groups: true,
        has_own_cpus: false,
        host: Host::at("192.0.2.1"),
        data_dir: PathBuf::from("/data"),
        dns_servers: Vec::new(),
        cluster_domain: "cluster.local".to_owned(),
        resolv_conf: PathBuf::from("/etc/resolv.conf"),
        manifests: None,
        pod_logs: None,
        memory_bytes: 1 << 30,
        allocatable: Amounts { milli_cpus: 2000, memory: 1 << 30, disk: 1 << 40 },
        huge_pages: HugePages::parse("hugepages-2048kB", "8").into_iter().collect(),
        processes_max: None,
    }
}

fn pod(spec: serde_json::Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec}))
        .expect("a pod")
}

fn build(pod: &Pod, env: &[(&str, &str)]) -> cri::ContainerConfig {
    build_on(&node(), pod, env)
}

fn build_on(node: &NodeFacts, pod: &Pod, env: &[(&str, &str)]) -> cri::ContainerConfig {
    let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let equipment = Equipment::default();
    let made = Made {
        equipment: &equipment,
        attempt: 2,
        image_id: "sha256:1",
        image_user: &ImageUser::Number(0),
        env: &env,
        volumes: &["v", "part"].map(|name| (name.to_owned(), Path::new("/data").join(name))).into(),
        sub_paths: &BTreeMap::new(),
        hosts_file: Path::new("/data/hosts"),
        target: None,
        recursive: &BTreeSet::from([0]),
        users: features::has_own_users(pod).then_some(Range { first: 65_536 }),
    };
    container(pod, &pod.spec.as_ref().expect("a spec").containers[0], node, &made)
}

#[test]
fn commands_are_expanded_and_mounts_named() {
    let pod = pod(json!({"containers": [{
        "name": "c", "image": "img:1", "command": ["echo", "$(A)-$(B)"],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": true}],
    }]}));
    let config = build(&pod, &[("A", "x")]);
    assert_eq!(config.command, ["echo", "x-$(B)"]);
    let mounts: Vec<String> =
        config.mounts.iter().map(|m| format!("{} <- {}", m.container_path, m.host_path)).collect();
    assert_eq!(
        mounts,
        ["/v <- /data/v", "/etc/hosts <- /data/hosts", "/dev/termination-log <- /data/pods/u/containers/c/2"]
    );
    assert_eq!(config.log_path, "c/2.log");
    assert_eq!(config.annotations.get(IMAGE).map(String::as_str), Some("img:1"));
}

#[test]
fn a_pod_may_have_users_of_its_own() {
    let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true});
    let mut pod = pod(json!({"hostUsers": false, "containers": [{"name": "c", "volumeMounts": [mount]}]}));
    let of = |config: &cri::ContainerConfig| {
        let security = config.linux.clone().and_then(|linux| linux.security_context).expect("a context");
        security.namespace_options.and_then(|options| options.userns_options)
    };
    let own = build(&pod, &[]);
    let users = of(&own).expect("its own");
    assert_eq!((users.uids[0].host_id, users.uids[0].length, &users.gids), (65_536, 65_536, &users.uids));
    assert!(own.mounts.iter().all(|mount| mount.uid_mappings == users.uids && mount.gid_mappings == users.gids));
    assert_eq!(own.mounts.iter().map(|mount| mount.recursive_read_only).collect::<Vec<_>>(), [true, false, false]);
    pod.spec.as_mut().expect("a spec").host_users = None;
    let shared = build(&pod, &[]);
    assert!(of(&shared).is_none() && shared.mounts[0].uid_mappings.is_empty());
}

#[test]
fn large_pages_are_bounded_also_if_nobody_asked() {
    let limit = |limits: serde_json::Value| {
        let pod = pod(json!({"containers": [{"name": "c", "resources": {"limits": limits}}]}));
        build(&pod, &[]).linux.and_then(|linux| linux.resources).expect("resources").hugepage_limits
    };
    let of = |limit| vec![cri::HugepageLimit { page_size: "2MB".to_owned(), limit }];
    assert_eq!(limit(json!({"hugepages-2Mi": "4Mi"})), of(4 << 20));
    assert_eq!(limit(json!({})), of(0));
}

#[test]
fn a_volume_may_be_a_device() {
    let pod = pod(json!({
        "containers": [{"name": "c", "volumeDevices": [{"name": "v", "devicePath": "/dev/disk"}]}],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}}],
    }));
    let devices = build(&pod, &[]).devices;
    let shown: Vec<_> =
        devices.iter().map(|d| format!("{} <- {} {}", d.container_path, d.host_path, d.permissions)).collect();
    assert_eq!(shown, ["/dev/disk <- /data/v r"]);
}

#[test]
fn a_containers_own_security_outranks_the_pods() {
    let pod = pod(json!({
        "securityContext": {"runAsUser": 1000, "fsGroup": 7, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "c", "securityContext": {"runAsUser": 5, "allowPrivilegeEscalation": false}}],
    }));
    let security = build(&pod, &[]).linux.and_then(|l| l.security_context).expect("a context");
    assert_eq!(security.run_as_user.map(|u| u.value), Some(5));
    assert_eq!(security.supplemental_groups, [7]);
    assert!(security.no_new_privs);
    assert_eq!(security.seccomp.map(|s| s.profile_type), Some(0));
    assert!(!security.masked_paths.is_empty());
}

fn place() -> Place {
    Place { attempt: 0, host_name: "p".to_owned(), resolver: Resolver::default(), users: None }
}

#[test]
fn ports_of_the_node_lead_to_the_pods_own() {
    let ports = json!([{"containerPort": 80, "hostPort": 8080, "hostIP": "192.0.2.1"}, {"containerPort": 81},
        {"containerPort": 53, "hostPort": 53, "protocol": "UDP"}]);
    let pod = |on_host: bool| pod(json!({"hostNetwork": on_host, "containers": [{"name": "c", "ports": ports}]}));
    let shown = |pod: &Pod| -> Vec<String> {
        let ports = sandbox(pod, place(), &node()).port_mappings.into_iter();
        ports.map(|p| format!("{}:{} to {} by {}", p.host_ip, p.host_port, p.container_port, p.protocol)).collect()
    };
    assert_eq!(shown(&pod(false)), ["192.0.2.1:8080 to 80 by 0", ":53 to 53 by 1"]);
    assert_eq!(shown(&pod(true)), [""; 0]);
}

#[test]
fn a_pod_on_the_hosts_network_has_no_other() {
    let pod = pod(json!({"hostNetwork": true, "containers": [{"name": "c"}]}));
    let config = sandbox(&pod, place(), &node());
    let options = config.linux.and_then(|l| l.security_context).and_then(|s| s.namespace_options).expect("options");
    assert_eq!(options.network, cri::NamespaceMode::Node as i32);
}

#[test]
fn a_runtime_that_can_is_told_to_mount_whole_images() {
    let volumes = ["v", "part"].map(|name| json!({"name": name, "image": {"reference": "tools:1"}}));
    let mounts = json!([{"name": "v", "mountPath": "/w"}, {"name": "part", "mountPath": "/p", "subPath": "bin"}]);
    let pod = pod(json!({"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]}));
    let sources = |node: NodeFacts| {
        let mounts = build_on(&node, &pod, &[]).mounts.into_iter().take(2);
        mounts.map(|mount| (mount.image.map(|image| image.image), mount.host_path.is_empty())).collect::<Vec<_>>()
    };
    let runtime =
        |name, version| NodeFacts { mounts_images: agent_core::runtime::mounts_images(name, version), ..node() };
    assert_eq!(sources(runtime("containerd", "1.6.20~ds1")), [(None, false), (None, false)]);
    for (name, version) in [("containerd", "v2.1.4"), ("cri-o", "1.34.0")] {
        assert_eq!(sources(runtime(name, version)), [(Some("tools:1".to_owned()), true), (None, false)]);
    }
}

#[test]
fn a_runtime_that_checks_signatures_is_told_the_images_name_beside_its_id() {
    let config = build(&pod(json!({"containers": [{"name": "c", "image": "web:1"}]})), &[]);
    assert!(config.image.is_some_and(|it| it.user_specified_image == "web:1" && it.image != "web:1"));
}

#[test]
fn only_what_is_a_pods_own_gets_its_label() {
    let mounts = json!([{"name": "v", "mountPath": "/v"}, {"name": "part", "mountPath": "/node"}]);
    let volumes = json!([{"name": "v", "secret": {}}, {"name": "part", "hostPath": {"path": "/data/part"}}]);
    let config = build(&pod(json!({"volumes": volumes, "containers": [{"name": "c", "volumeMounts": mounts}]})), &[]);
    let kept = config.mounts.iter().filter(|mount| !mount.selinux_relabel).map(|mount| mount.container_path.as_str());
    assert_eq!(kept.collect::<Vec<_>>(), ["/node"]);
}

#[test]
fn a_sandbox_is_told_its_size_and_has_the_runtimes_profile() {
    let container = json!({"name": "c", "resources": {"limits": {"memory": "64Mi"}}});
    let pod = pod(json!({"containers": [container], "overhead": {"memory": "1Mi"}}));
    let place = Place { attempt: 0, host_name: String::new(), resolver: Resolver::parse(""), users: None };
    let linux = sandbox(&pod, place, &node()).linux.expect("Linux");
    let sizes = [linux.resources, linux.overhead].map(|size| size.expect("told").memory_limit_in_bytes >> 20);
    let profile = linux.security_context.and_then(|context| context.seccomp).expect("a profile").profile_type();
    assert_eq!((sizes, profile), ([64, 1], cri::security_profile::ProfileType::RuntimeDefault));
}

#[test]
fn a_sandbox_gets_the_small_ones_of_too_many_labels_and_annotations() {
    let mut pod = pod(json!({"containers": []}));
    pod.metadata.labels = Some((0..6000).map(|number| (format!("{number:060}"), String::new())).collect());
    pod.metadata.annotations = Some([("a".into(), "x".repeat(200_000)), ("z".into(), "small".into())].into());
    let config = sandbox(&pod, place(), &node());
    assert_eq!(config.annotations.keys().collect::<Vec<_>>(), ["z"]);
    assert!(config.labels.len() < 200 && config.labels[POD_UID] == "u");
}

#[test]
fn a_container_is_not_made_that_would_fill_the_runtimes_list() {
    let is_taken = |names| {
        let limits: BTreeMap<_, _> = (0..names).map(|n| (format!("kubernetes.io/x{n}"), "0")).collect();
        let spec = serde_json::from_value(json!({"name": "c", "resources": {"limits": limits}})).expect("a container");
        check_listed(&spec).is_ok()
    };
    assert_eq!([100, 5000].map(is_taken), [true, false]);
}
