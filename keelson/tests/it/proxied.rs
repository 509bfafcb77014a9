//! A cluster on a machine that reaches the world by a proxy alone.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{self, Receiver};

use serde_json::json;

use crate::cluster::{Cluster, text};

/// A proxy that refuses all, until the test's process ends; and the first line of each request.
fn refusing_proxy() -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, (tell, asked)) = (listener.local_addr().expect("an address"), mpsc::channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            // The test, or the client, may have ended.
            let _ = tell.send(head.into_iter().next().unwrap_or_default());
            let _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
        }
    });
    (address, asked)
}

#[test]
fn only_what_lies_outside_is_asked_through_the_proxy() {
    let (cluster, (proxy, asked)) = (Cluster::new(), refusing_proxy());
    let mut up = cluster.up_command();
    up.args(["--runtime=hollow", "--detach"]);
    let up = up.env("HTTPS_PROXY", format!("http://ann:secret@{proxy}")).env("NO_PROXY", ".invalid").output();
    let up = up.expect("keelson");
    assert!(up.status.success(), "{}", text(&up));
    cluster.ok(&["create", "deployment", "web", "--image=web"]);
    cluster.until(&["get", "deployment", "web", "-o", "jsonpath={.status.readyReplicas}"], |ready| ready == "1");

    let refusal_by = |host: &str| {
        let hooks = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "outside"},
            "webhooks": [{"name": format!("of.{host}"), "clientConfig": {"url": format!("https://{host}/judge")},
                "sideEffects": "None", "admissionReviewVersions": ["v1"],
                "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}]}]});
        cluster.feed(&["apply", "-f", "-"], &hooks.to_string());
        cluster.until(&["create", "secret", "generic", "s", "--dry-run=server"], |said| said.contains(host))
    };
    let refusal = refusal_by("hook.invalid");
    assert_eq!(asked.try_iter().collect::<Vec<_>>(), [""; 0], "{refusal}");
    let refusal = refusal_by("hook.example");
    assert!(refusal.contains(&format!("the proxy http://{proxy}")) && !refusal.contains("ann:secret"), "{refusal}");
    assert_eq!(asked.try_recv().as_deref(), Ok("CONNECT hook.example:443 HTTP/1.1"));
}
