//! Requests that are passed on, to another server or a pod: what gets through, and what must not.

use apiserver_server::FrontProxy;
use http::Method;
use serde_json::{Value, json};

use crate::access::{Caller, grant, rule};
use crate::aggregated::put_behind;
use crate::cluster::Cluster;
use crate::outside;
use crate::wire::{call, post};

const BOATS: &str = "/apis/sea.example/v1/namespaces/default/boats";

/// A cluster with a server behind it that tells what it got.
fn before_a_mirror() -> Cluster {
    let cluster = Cluster::told(&[], |config, place| {
        let names = |name: &str| vec![name.to_owned()];
        config.authentication.front_proxy = Some(FrontProxy {
            ca: place("ca.crt"),
            names: names("front"),
            user_headers: names("X-Corp-User"),
            group_headers: names("X-Corp-Group"),
            extra_prefixes: names("X-Corp-Extra-"),
        });
    });
    let address = outside::serve(cluster.dir.path(), |asked, body| match asked.uri.path().rsplit('/').next() {
        Some("moved") => json!({"@code": 302}),
        Some("large") => "x".repeat(1 << 20).into(),
        _ => {
            // Of a header that comes twice, the first.
            let headers = asked.headers.keys().map(|name| (name.as_str(), asked.headers[name].to_str().ok()));
            json!({"resources": [], "headers": headers.collect::<Value>(), "got": body.as_str().map(str::len)})
        }
    });
    put_behind(&cluster, address.port());
    Caller::with_certificate(&cluster, "admin").until(BOATS, 200);
    cluster
}

#[test]
fn the_other_side_cannot_send_a_client_elsewhere() {
    let cluster = before_a_mirror();
    let (admin, path) = (Caller::with_certificate(&cluster, "admin"), format!("{BOATS}/moved"));
    assert_eq!(admin.get(&path).0, 502);
    let (code, refusal) = admin.send(&["--http1.1", "-H", "Connection: Upgrade", "-H", "Upgrade: SPDY/3.1"], &path);
    assert!(code == 503 && refusal.to_string().contains("invalid upgrade response"), "{code} {refusal}");
}

/// To compress it, it would be held whole, however large.
#[test]
fn an_answer_is_passed_on_as_it_is() {
    let cluster = before_a_mirror();
    let head = cluster.dir.path().join("head").display().to_string();
    for version in ["--http1.1", "--http2"] {
        let arguments = [version, "-H", "Accept-Encoding: gzip", "-D", &head];
        let (_, body) = Caller::with_certificate(&cluster, "admin").send(&arguments, &format!("{BOATS}/large"));
        let head = std::fs::read_to_string(&head).expect("written");
        assert!(head.contains("content-length: 1048578") && body.as_str().map(str::len) == Some(1 << 20), "{head}");
    }
}

#[test]
fn a_proxy_takes_a_body_of_any_size() {
    let cluster = before_a_mirror();
    let file = cluster.dir.path().join("upload");
    std::fs::write(&file, json!("x".repeat(5_000_000)).to_string()).expect("written");
    for version in ["--http1.1", "--http2"] {
        let arguments = [version, "--data-binary", &format!("@{}", file.display())];
        let (_, told) = Caller::with_certificate(&cluster, "admin").send(&arguments, &format!("{BOATS}/b/proxy/files"));
        assert_eq!(told["got"], 5_000_000, "{told}");
    }
}

#[test]
fn the_other_side_is_told_where_a_request_came_from_and_nothing_of_its_connection() {
    let cluster = before_a_mirror();
    let said = ["X-Forwarded-For: 192.0.2.1", "Connection: X-Hop, X-Remote-User", "X-Hop: 1"].map(|one| ["-H", one]);
    let (_, told) =
        Caller::with_certificate(&cluster, "admin").send(&[&["--http1.1"][..], &said.concat()].concat(), BOATS);
    let got = ["x-forwarded-for", "x-hop", "x-remote-user"].map(|name| told["headers"][name].as_str());
    assert_eq!(got, [Some("192.0.2.1, 127.0.0.1"), None, Some("admin")]);
}

/// The other side is told to believe these headers of whoever has this server's certificate.
#[test]
fn a_client_cannot_tell_the_other_side_who_he_is() {
    let cluster = before_a_mirror();
    let names = ["x-corp-user", "x-corp-group", "x-corp-extra-scopes", "x-remote-extra-scopes", "x-corp-other"];
    let said = names.map(|name| format!("{name}: root"));
    let said: Vec<&str> = said.iter().flat_map(|one| ["-H", one]).collect();
    let (_, told) = Caller::with_certificate(&cluster, "admin").send(&said, BOATS);
    assert_eq!(names.map(|name| told["headers"][name].as_str()), [None, None, None, None, Some("root")]);
}

fn pod_at(cluster: &Cluster, name: &str, address: &str) {
    let pods = "/api/v1/namespaces/default/pods";
    post(cluster, pods, &json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}}));
    let (status, merge) = (json!({"status": {"podIP": address}}), [("content-type", "application/merge-patch+json")]);
    call(cluster, Method::PATCH, &format!("{pods}/{name}/status"), &merge, status.to_string().as_bytes());
}

/// The address is one that is never dialled: it is refused in other words once it has been chosen.
#[test]
fn a_service_leads_the_proxy_to_pods_alone() {
    const ADDRESS: &str = "239.1.1.1";
    let (cluster, ns) = (Cluster::start(), "/api/v1/namespaces/default");
    pod_at(&cluster, "there", ADDRESS);
    pod_at(&cluster, "elsewhere", "239.1.1.2");
    let answer = |(name, kind): (&str, &str)| {
        post(
            &cluster,
            &format!("{ns}/services"),
            &json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}}),
        );
        let endpoint =
            json!({"addresses": [ADDRESS], "targetRef": {"kind": kind, "namespace": "default", "name": name}});
        let slice = json!({"metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [endpoint]});
        let made = post(&cluster, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice);
        assert_eq!(made.0.as_u16(), 201, "{}", made.1);
        call(&cluster, Method::GET, &format!("{ns}/services/{name}/proxy/"), &[], b"").0.as_u16()
    };
    let targets = [("nothing", ""), ("gone", "Pod"), ("elsewhere", "Pod"), ("there", "Pod")];
    assert_eq!(targets.map(answer), [503, 503, 503, 400]);
}

#[test]
fn a_proxys_root_is_below_its_slash_for_who_reads() {
    let cluster = Cluster::start();
    pod_at(&cluster, "there", "192.0.2.1");
    let root = "/api/v1/namespaces/default/pods/there/proxy";
    assert_eq!([Method::GET, Method::HEAD].map(|method| call(&cluster, method, root, &[], b"").0.as_u16()), [301; 2]);
}

#[test]
fn what_a_browser_says_by_http2_arrives_as_http1_wants_it() {
    let cluster = before_a_mirror();
    let said = ["--http2", "-X", "POST", "-H", "Cookie: a=1", "-H", "Cookie: b=2"];
    let (_, told) = Caller::with_certificate(&cluster, "admin").send(&said, &format!("{BOATS}/b/proxy/x"));
    assert_eq!(["cookie", "content-length"].map(|name| told["headers"][name].as_str()), [Some("a=1; b=2"), Some("0")]);
}

/// As by KubeVirt's roles.
#[test]
fn another_servers_ports_are_forwarded_for_who_may_get_them() {
    let (cluster, alice) = (before_a_mirror(), json!({"kind": "User", "name": "alice"}));
    grant(&cluster, "sailor", alice, &[rule("get", "sea.example", "boats/portforward", &[])]);
    assert_eq!(Caller::with_token(&cluster, "s3cret").get(&format!("{BOATS}/b/portforward/22")).0, 200);
}
