//! A node in trouble: the runtime hangs, the API is away, the disk is full, a pod takes whatever it gets.
//! What runs beside that goes on.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::{Cluster, away, signal, text};
use crate::containers::{Machine, cluster_with_flags, cluster_with_image, curl, start_with_image};

/// Serves since when it runs, and `well` for so many seconds.
fn server(name: &str, seconds_well: u32) -> String {
    let script = format!(
        "mkdir /www; cut -d' ' -f1 /proc/uptime > /www/index.html; touch /www/well; \
         (sleep {seconds_well}; rm /www/well) & exec httpd -f -p 8080 -h /www"
    );
    let probe = json!({"httpGet": {"path": "/well", "port": 8080}, "periodSeconds": 1, "failureThreshold": 3});
    let container = json!({"name": "main", "image": "keelson.local/demo:1", "command": ["sh", "-c", script], "livenessProbe": probe});
    pod(name, &json!({"containers": [container]}))
}

fn pod(name: &str, spec: &Value) -> String {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    pod.to_string()
}

/// Starts it and returns where it answers.
fn start(cluster: &Cluster, name: &str, pod: &str) -> String {
    cluster.feed(&["apply", "-f", "-"], pod);
    cluster.ok(&["wait", "--for=condition=Ready", &format!("pod/{name}"), "--timeout=60s"]);
    let ip = cluster.ok(&["get", "pod", name, "-o", "jsonpath={.status.podIP}"]);
    format!("http://{ip}:8080/")
}

fn restarts(cluster: &Cluster, pod: &str) -> u32 {
    let count = ["get", "pod", pod, "-o", "jsonpath={.status.containerStatuses[0].restartCount}"];
    cluster.ok(&count).parse().expect("a number")
}

/// Answers of a server over some time, without repetitions.
fn answers(url: &str, time: Duration) -> Vec<String> {
    let (begun, mut seen) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        seen.push(curl(url));
        seen.dedup();
        std::thread::sleep(Duration::from_millis(200));
    }
    seen
}

#[test]
fn pods_outlast_a_runtime_that_hangs_and_an_api_that_is_away() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let calm = start(&cluster, "calm", &server("calm", 100_000));

    let containerd = cluster.pid("containerd");
    signal("-STOP", containerd);
    cluster.ok(&["run", "late", "--image=keelson.local/demo:1", "--restart=Never", "--", "echo", "here"]);
    assert_eq!(answers(&calm, Duration::from_secs(60)).len(), 1, "it answers all the time, and is the same");
    signal("-CONT", containerd);
    cluster.until(&["logs", "late"], |shown| shown == "here");
    assert_eq!(restarts(&cluster, "calm"), 0);

    // Probes go on without the API, and what they lead to is told later.
    let ill = start(&cluster, "ill", &server("ill", 10));
    let before = restarts(&cluster, "ill");
    let control_plane = cluster.pid("control-plane");
    signal("-STOP", control_plane);
    let seen = answers(&ill, Duration::from_secs(away(30)));
    let calmly = answers(&calm, Duration::from_secs(1));
    signal("-CONT", control_plane);
    let lives = seen.iter().filter(|answer| !answer.is_empty()).count();
    println!("without the API its probe ended it {} times", lives.saturating_sub(1));
    assert!(lives > 1, "it was restarted: {seen:?}");
    let count = ["get", "pod", "ill", "-o", "jsonpath={.status.containerStatuses[0].restartCount}"];
    cluster.until(&count, |count| count.parse().is_ok_and(|count: usize| count + 1 >= before as usize + lives));
    assert_eq!(calmly.len(), 1);
    assert_eq!(restarts(&cluster, "calm"), 0);
}

/// No apiserver gives a UID twice; a store that is restored, or mended by hand, does.
#[test]
fn objects_that_share_a_uid_come_back_or_were_never_seen_confuse_nothing() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let url = start(&cluster, "calm", &server("calm", 1000));
    let (life, key) = (curl(&url), |name| format!("/registry/core/pods/default/{name}"));
    let stored = cluster.etcdctl(&["get", "--print-value-only", &key("calm")]);

    cluster.etcdctl(&["put", &key("twin"), &stored.replacen(r#""name":"calm""#, r#""name":"twin""#, 1)]);
    let fate = ["get", "pod", "twin", "-o", "jsonpath={.status.phase} {.status.reason}"];
    cluster.until(&fate, |fate| fate == "Failed DuplicateUID");
    cluster.ok(&["delete", "pod", "twin", "--timeout=30s"]);

    // One that came while no agent ran, and is listed first.
    cluster.meanwhile_without_agent(|| {
        cluster.etcdctl(&["put", &key("a-twin"), &stored.replacen(r#""name":"calm""#, r#""name":"a-twin""#, 1)]);
    });
    cluster.until(&["get", "pods", "-o", "jsonpath={.items[*].status.phase}"], |fates| fates == "Failed Running");
    cluster.ok(&["delete", "pod", "a-twin", "--timeout=30s"]);

    let agent = cluster.pid("agent");
    signal("-STOP", agent);
    cluster.feed(&["create", "-f", "-"], &server("brief", 1000));
    cluster.until(&["get", "pod", "brief", "-o", "jsonpath={.spec.nodeName}"], |node| !node.is_empty());
    cluster.ok(&["delete", "pod", "brief", "--force"]);
    signal("-CONT", agent);
    assert_eq!(answers(&url, Duration::from_secs(3)), [life.as_str()], "neither's end was this one's");

    // It is back before its container has stopped.
    signal("-STOP", agent);
    cluster.etcdctl(&["del", &key("calm")]);
    cluster.etcdctl(&["put", &key("calm"), &stored]);
    signal("-CONT", agent);
    let page = ["exec", "calm", "--", "cat", "/www/index.html"];
    cluster.until(&page, |since| since.parse::<f64>().is_ok() && since != life);
    let pods = std::fs::read_dir(cluster.data().join("agent/pods")).expect("a folder");
    assert_eq!(pods.count(), 1, "nothing is left of the others");
}

/// A small disk in a folder, for as long as this lives.
pub(crate) struct SmallDisk(pub(crate) PathBuf);

impl SmallDisk {
    pub(crate) fn new(folder: PathBuf, megabytes: u32) -> Self {
        std::fs::create_dir_all(&folder).expect("a folder");
        let size = format!("size={megabytes}m");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&folder).output();
        let mounted = mounted.expect("mount");
        assert!(mounted.status.success(), "{}", text(&mounted));
        Self(folder)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a test that failed leaves pods on it, which its cluster ends afterwards.
        let _gone = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn a_full_disk_costs_the_pod_that_filled_it() {
    let _machine = Machine::take();
    let cluster = Cluster::new();
    let _disk = SmallDisk::new(cluster.data().join("agent"), 200);
    start_with_image(&cluster, &["--eviction-hard=nodefs.available<10%"]);
    let calm = start(&cluster, "calm", &server("calm", 1000));
    crate::limits::run(&cluster, "done", json!({"restartPolicy": "Never"}), "echo my log", json!({}));
    cluster.until(&["logs", "done"], |said| said == "my log");
    let greedy = json!({
        "containers": [{
            "name": "main",
            "image": "keelson.local/demo:1",
            "command": ["sh", "-c", "dd if=/dev/zero of=/room/all bs=1M; sleep 1000"],
            "volumeMounts": [{"name": "room", "mountPath": "/room"}],
        }],
        "volumes": [{"name": "room", "emptyDir": {}}],
    });
    cluster.feed(&["apply", "-f", "-"], &pod("greedy", &greedy));
    // What is left of pods that are over goes first.
    cluster.until(&["logs", "done"], |said| said != "my log");
    let reason = ["get", "pod", "greedy", "-o", "jsonpath={.status.reason}: {.status.message}"];
    let why = cluster.until(&reason, |reason| reason.starts_with("Evicted"));
    assert!(why.contains("low on resource: ephemeral-storage"), "{why}");
    let condition = "jsonpath={.items[0].status.conditions[?(@.type=='DiskPressure')].status}";
    cluster.until(&["get", "nodes", "-o", condition], |status| status == "True");
    assert_eq!(answers(&calm, Duration::from_secs(1)).len(), 1);
    assert_eq!(cluster.ok(&["exec", "calm", "--", "echo", "well"]).trim(), "well");
    assert_eq!(restarts(&cluster, "calm"), 0);
    assert!(cluster.keelson("down", &[]).status.success());
}

/// Ten megabytes of variables, of which each map holds a tenth.
fn words() -> String {
    let map = |number: usize| {
        let word = |at: usize| (format!("W{number}_{at}"), Value::from("x".repeat(100_000)));
        let data: serde_json::Map<String, Value> = (0..10).map(word).collect();
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("words-{number}")}, "data": data})
    };
    json!({"apiVersion": "v1", "kind": "List", "items": (0..10).map(map).collect::<Vec<_>>()}).to_string()
}

#[test]
fn a_pod_that_takes_all_harms_only_itself() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&["--agent-arg=pod-max-pids=200"]);
    let calm = start(&cluster, "calm", &server("calm", 1000));
    let create = |name: &str, spec: Value| cluster.feed(&["create", "-f", "-"], &pod(name, &spec));
    let alone = |command: &str, more: Value| {
        let mut container = json!({"name": "main", "image": "keelson.local/demo:1", "command": ["sh", "-c", command]});
        container.as_object_mut().expect("a map").extend(more.as_object().cloned().unwrap_or_default());
        json!({"containers": [container]})
    };
    create("noise", alone("yes $(head -c 3000 /dev/zero | tr '\\0' x)", json!({})));
    let begun = Instant::now();
    let little = json!({"resources": {"limits": {"cpu": "200m", "memory": "64Mi"}}});
    create("bomb", alone("b() { b | b & }; b; exec sleep 1000", little));
    cluster.feed(&["create", "-f", "-"], &words());
    let maps: Vec<Value> = (0..10).map(|n| json!({"configMapRef": {"name": format!("words-{n}")}})).collect();
    create("wordy", alone("sleep 1000", json!({"envFrom": maps})));

    let next = start(&cluster, "next", &server("next", 1000));
    assert_eq!(answers(&next, Duration::from_secs(1)).len(), 1);
    let why = ["get", "pod", "wordy", "-o", "jsonpath={.status.containerStatuses[0].state.waiting.message}"];
    cluster.until(&why, |why| why.contains("variables and arguments come to more than"));
    assert_eq!(answers(&calm, Duration::from_secs(40).saturating_sub(begun.elapsed())).len(), 1);
    assert!(cluster.ok(&["logs", "bomb", "--limit-bytes=10000"]).contains("can't fork"), "it has gone off");
    let io = cluster.ok(&["exec", "noise", "--", "cat", "/proc/1/io"]);
    let said: u64 = io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).expect("a count");
    println!("the noise was {} MB a second", said / 1_000_000 / begun.elapsed().as_secs());
    let written = Command::new("du").arg("-sm").arg(cluster.data().join("agent/logs")).output().expect("du");
    let megabytes = text(&written).split_whitespace().next().and_then(|size| size.parse::<u64>().ok());
    assert!(megabytes.is_some_and(|megabytes| megabytes < (said >> 21).min(1500)), "of {said} bytes: {written:?}");

    cluster.ok(&["delete", "pod", "noise", "bomb", "wordy", "--timeout=120s"]);
    assert_eq!((restarts(&cluster, "calm"), restarts(&cluster, "next")), (0, 0));
}

/// It is deleted when some of them run; with `KEELSON_CROWD=1000`, which takes minutes, when all do.
#[test]
fn a_pod_of_a_thousand_containers_harms_only_itself() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (calm, agent) = (start(&cluster, "calm", &server("calm", 10_000)), cluster.pid("agent"));
    // Nothing answers, and it is waited for.
    let probe = json!({"httpGet": {"port": 9}, "timeoutSeconds": 1000, "periodSeconds": 1});
    let one = |number| {
        let script = if number == 0 { "exec busybox nc -ll -p 9 -e sleep 1000" } else { "exec sleep 1000" };
        json!({"name": format!("c{number}"), "image": "keelson.local/demo:1", "command": ["sh", "-c", script],
            "readinessProbe": probe, "livenessProbe": probe})
    };
    let crowd = json!({"containers": (0..1000).map(one).collect::<Vec<Value>>()});
    cluster.feed(&["create", "-f", "-"], &pod("crowd", &crowd));
    let running = ["get", "pod", "crowd", "-o", "jsonpath={.status.containerStatuses[*].state.running.startedAt}"];
    // With 130 it has more probes under way than the node has actions.
    let most: usize = std::env::var("KEELSON_CROWD").map_or(130, |most| most.parse().expect("a number"));
    for least in (10..=most).step_by(10) {
        cluster.until(&running, |all| all.split_whitespace().count() >= least);
        assert!(!curl(&calm).is_empty(), "beside {least} containers");
    }

    let next = start(&cluster, "next", &server("next", 1000));
    assert_eq!(answers(&next, Duration::from_secs(5)).len(), 1);
    cluster.ok(&["delete", "pod", "crowd", &format!("--timeout={most}s")]);
    assert_eq!((restarts(&cluster, "calm"), restarts(&cluster, "next"), cluster.pid("agent")), (0, 0, agent));
}

#[test]
fn a_pod_that_kills_its_sandbox_gets_another() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let container = json!({"name": "main", "image": "keelson.local/demo:1", "command": ["sleep", "999"]});
    let first =
        start(&cluster, "rash", &pod("rash", &json!({"shareProcessNamespace": true, "containers": [container]})));
    // It may not live to hear the answer.
    cluster.kubectl(&["exec", "rash", "--", "sh", "-c", "kill 1"]);
    cluster.until(&["get", "events"], |events| events.contains("SandboxChanged"));
    let shown = "jsonpath={.status.containerStatuses[0].ready} http://{.status.podIP}:8080/";
    cluster.until(&["get", "pod", "rash", "-o", shown], |now| now.starts_with("true") && !now.ends_with(&first));
}
