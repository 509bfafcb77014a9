//! Images from a registry: Debian's docker-registry, on this machine.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::{Cluster, Running, signal, text};
use crate::containers::{Machine, cluster_with_image, demo_archive};
use crate::limits::shows;
use crate::ports::free_port;

/// The one user of the registry, with bcrypt's hash of `secret`.
const USERS: &str = "team:$2b$04$qzPM54nclmR45Cb/iZR0cuOYIi041qf0i6QagittwREjq1YZhS2KS\n";

/// A registry that ends with the test.
struct Registry {
    child: Running,
    port: u16,
    _dir: tempfile::TempDir,
}

impl Registry {
    fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().expect("a folder"), free_port());
        let users = dir.path().join("users");
        std::fs::write(&users, USERS).expect("written");
        let config = format!(
            "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:{port}\n\
             auth:\n  htpasswd:\n    realm: test\n    path: {}\n",
            dir.path().join("data").display(),
            users.display()
        );
        let file = dir.path().join("config.yml");
        std::fs::write(&file, config).expect("written");
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(&file).stdout(Stdio::null()).stderr(Stdio::null());
        let child = Running(command.spawn().expect("docker-registry is installed"));
        let deadline = Instant::now() + Duration::from_secs(20);
        while std::net::TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(Instant::now() < deadline, "the registry does not listen");
            std::thread::sleep(Duration::from_millis(20));
        }
        Self { child, port, _dir: dir }
    }

    /// Moves an image of the cluster's node here, and returns its name here.
    fn take(&self, cluster: &Cluster, local: &str, name: &str) -> String {
        let image = format!("localhost:{}/team/{name}", self.port);
        cluster.ctr(&["images", "tag", local, &image]);
        cluster.ctr(&["images", "push", "--plain-http", "--user=team:secret", &image]);
        cluster.ctr(&["images", "remove", &image, local]);
        image
    }

    /// Gives the cluster the secret `team`, which lets pods pull from here.
    fn admit(&self, cluster: &Cluster) {
        let server = format!("--docker-server=localhost:{}", self.port);
        let account = ["--docker-username=team", "--docker-password=secret"];
        cluster.ok(&[&["create", "secret", "docker-registry", "team", &server], &account[..]].concat());
    }
}

#[test]
fn an_image_is_pulled_from_a_registry() {
    let _machine = Machine::take();
    let registry = Registry::start();
    let cluster = Cluster::new();
    let archive = demo_archive(&cluster);
    cluster.up("containerd");
    let imported =
        cluster.keelson_plain(&["image", "import", &archive, "--data-dir", &cluster.data().display().to_string()]);
    assert!(text(&imported).contains("imported keelson.local/demo:1"), "{}", text(&imported));
    let image = registry.take(&cluster, "keelson.local/demo:1", "demo:2");
    registry.admit(&cluster);
    let secret = r#"--overrides={"spec": {"imagePullSecrets": [{"name": "team"}]}}"#;
    let pod = ["run", "pulled", "--restart=Never", "--image-pull-policy=Always", secret];
    let image_flag = format!("--image={image}");
    // A registry that takes its time is told of.
    signal("-STOP", registry.child.0.id().into());
    cluster.ok(&[&pod[..], &[&image_flag, "--", "sh", "-c", "echo pulled and run"]].concat());
    cluster.until(&["describe", "pod", "pulled"], |events| events.contains("Still pulling image"));
    // Nor does it keep pulling for a pod that was ended.
    let deadline = r#"--overrides={"spec": {"activeDeadlineSeconds": 5}}"#;
    cluster.ok(&["run", "late", "--restart=Never", deadline, &format!("{image_flag}-late")]);
    cluster.until(&["describe", "pod", "late"], |events| events.contains("the pod is ending"));
    shows(&cluster, "late", "{.status.phase} {.status.reason}", "Failed DeadlineExceeded");
    signal("-CONT", registry.child.0.id().into());
    cluster.until(&["get", "pod", "pulled", "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    assert_eq!(cluster.ok(&["logs", "pulled"]).trim(), "pulled and run");
    cluster.until(&["describe", "pod", "pulled"], |events| events.contains("including waiting). Image size: "));

    // The node has the image now, but only for who could have pulled it, whatever he calls it and whichever agent he asks.
    cluster.meanwhile_without_agent(|| ());
    cluster.ok(&["run", "stranger", "--restart=Never", "--image-pull-policy=IfNotPresent", &image_flag]);
    cluster.until(&["describe", "pod", "stranger"], |events| {
        events.contains("401 Unauthorized") || events.contains("authorization failed")
    });
    let by_id = format!("--image={}", cluster.ok(&["get", "pod", "pulled", "-o", "jsonpath={..imageID}"]));
    cluster.ok(&["run", "sly", "--restart=Never", "--image-pull-policy=Never", &by_id]);
    shows(&cluster, "sly", "{..waiting.reason}", "ErrImageNeverPull");
    cluster.ok(&["run", "friend", "--restart=Never", "--image-pull-policy=Never", secret, &image_flag, "--", "true"]);
    shows(&cluster, "friend", "{.status.phase}", "Succeeded");

    // What the node may pull is everybody's.
    let keys = cluster.ok(&[
        "get",
        "secret",
        "team",
        "-o",
        r#"go-template={{index .data ".dockerconfigjson" | base64decode}}"#,
    ]);
    std::fs::write(cluster.data().join("agent/config.json"), keys).expect("written");
    cluster.ok(&["run", "guest", "--restart=Never", &image_flag, "--", "true"]);
    shows(&cluster, "guest", "{.status.phase}", "Succeeded");

    // A tag that isn't there: said in the status, and tried again with back-off.
    let missing = format!("--image=localhost:{}/team/demo:none", registry.port);
    cluster.ok(&["run", "missing", "--restart=Never", secret, &missing]);
    let reason = ["get", "pod", "missing", "-o", "jsonpath={.status.containerStatuses[0].state.waiting.reason}"];
    cluster.until(&reason, |reason| reason == "ErrImagePull" || reason == "ImagePullBackOff");
    cluster.until(&reason, |reason| reason == "ImagePullBackOff");
    let message = ["get", "pod", "missing", "-o", "jsonpath={.status.containerStatuses[0].state.waiting.message}"];
    cluster.until(&message, |message| message.contains("not found"));
    cluster.ok(&["delete", "pods", "--all", "--timeout=30s"]);
}

/// A credential provider that knows the password if it is shown a token, and notes what it is asked.
const PROVIDER: &str = r#"#!/bin/sh
grep serviceAccountToken >> "$0.asked" && echo '{"kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
  "apiVersion": "credentialprovider.kubelet.k8s.io/v1", "auth": {"'$1'": {"username": "team", "password": "'$WORD'"}}}'
"#;

#[test]
fn a_program_of_the_node_has_credentials_for_some_service_accounts() {
    let _machine = Machine::take();
    let (registry, cluster) = (Registry::start(), cluster_with_image());
    let image = format!("--image={}", registry.take(&cluster, "keelson.local/demo:1", "demo:2"));
    let (folder, host) = (cluster.dir.path(), format!("localhost:{}", registry.port));
    let token = json!({"serviceAccountTokenAudience": "registry", "requireServiceAccount": true,
        "cacheType": "ServiceAccount", "requiredServiceAccountAnnotationKeys": ["role"]});
    let provider = json!({"name": "provider", "matchImages": [host], "args": [host], "defaultCacheDuration": "1h",
        "env": [{"name": "WORD", "value": "secret"}], "apiVersion": "credentialprovider.kubelet.k8s.io/v1", "tokenAttributes": token});
    std::fs::write(folder.join("providers"), json!({"providers": [provider]}).to_string()).expect("written");
    std::fs::write(folder.join("provider"), PROVIDER).expect("written");
    std::fs::set_permissions(folder.join("provider"), PermissionsExt::from_mode(0o755)).expect("a program");
    let flags = [("config", folder.join("providers")), ("bin-dir", folder.to_owned())]
        .map(|(flag, path)| format!("--agent-arg=image-credential-provider-{flag}={}", path.display()));
    cluster.restart_with(&flags.each_ref().map(String::as_str));
    let rule =
        json!({"apiGroups": [""], "resources": ["registry"], "verbs": ["request-serviceaccounts-token-audience"]});
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "pull"}, "rules": [rule]});
    cluster.feed(&["create", "-f", "-"], &role.to_string());
    cluster.ok(&["create", "clusterrolebinding", "pull", "--clusterrole=pull", "--group=system:nodes"]);
    cluster.ok(&["create", "serviceaccount", "team"]);
    cluster.ok(&["annotate", "serviceaccount", "team", "role=reader"]);

    let account = r#"--overrides={"spec": {"serviceAccountName": "team"}}"#;
    for name in ["first", "second"] {
        cluster.ok(&["run", name, "--restart=Never", "--image-pull-policy=Always", account, &image, "--", "true"]);
        shows(&cluster, name, "{.status.phase}", "Succeeded");
    }
    cluster.ok(&["run", "stranger", "--restart=Never", "--image-pull-policy=Never", &image]);
    shows(&cluster, "stranger", "{..waiting.reason}", "ErrImageNeverPull");
    let asked = std::fs::read_to_string(folder.join("provider.asked")).expect("noted");
    assert!(asked.lines().count() == 1 && asked.contains(r#"{"role":"reader"}"#), "once, for both: {asked}");
}

#[test]
fn a_full_disk_loses_the_images_that_nobody_uses_and_that_can_be_had_again() {
    let _machine = Machine::take();
    let (registry, cluster) = (Registry::start(), cluster_with_image());
    registry.admit(&cluster);
    for name in ["used", "idle"] {
        let (root, local) = (cluster.dir.path().join(name), format!("keelson.local/{name}:1"));
        std::fs::create_dir(&root).and_then(|()| std::fs::write(root.join(name), "")).expect("written");
        std::fs::copy("/bin/busybox", root.join("sleep")).expect("busybox-static is installed");
        let [archive, root] = [root.with_extension("tar"), root].map(|path| path.display().to_string());
        assert!(cluster.keelson_plain(&["image", "build", "--name", &local, "-o", &archive, &root]).status.success());
        cluster.ctr(&["images", "import", &archive]);
        let image = registry.take(&cluster, &local, &format!("{name}:1"));
        let spec = json!({"imagePullSecrets": [{"name": "team"}], "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": image, "command": ["/sleep", "999"]}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        cluster.feed(&["create", "-f", "-"], &pod.to_string());
        shows(&cluster, name, "{.status.phase}", "Running");
    }
    cluster.ok(&["delete", "pod", "idle", "--timeout=30s"]);
    let images = ["get", "nodes", "-o", "jsonpath={.items[0].status.images[*].names[*]}"];
    cluster.until(&images, |images| images.contains("team/idle"));

    let flags = ["image-gc-high-threshold=1", "image-gc-low-threshold=0", "minimum-image-ttl-duration=0s"];
    cluster.restart_with(&flags.map(|flag| format!("--agent-arg={flag}")).each_ref().map(String::as_str));
    let left = cluster.until(&images, |images| images.contains("team/used") && !images.contains("team/idle"));
    assert!(left.contains("keelson.local/demo:1") && left.contains("keelson.local/pause"), "{left}");
}
