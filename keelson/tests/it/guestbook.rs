//! The example with a database, as a person tries it: every kind of workload, volumes, names, a policy and an Ingress.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, text};
use crate::containers::{Machine, example};

const SPACE: [&str; 2] = ["-n", "guestbook"];

/// What the Ingress answers to a browser that looks for `guestbook.local`.
fn browse(node: &str, path: &str, arguments: &[&str]) -> String {
    let (place, url) = (format!("guestbook.local:80:{node}"), format!("http://guestbook.local{path}"));
    let mut curl = Command::new("curl");
    curl.args(["-s", "--max-time", "5", "--resolve", &place, &url]).args(arguments);
    String::from_utf8_lossy(&curl.output().expect("curl").stdout).into_owned()
}

#[test]
fn people_sign_a_guestbook_that_forgets_nothing() {
    let _machine = Machine::take();
    let cluster = Cluster::new();
    let archive = cluster.dir.path().join("guestbook.tar").display().to_string();
    let built =
        Command::new(example("guestbook/build")).args([env!("CARGO_BIN_EXE_keelson"), &archive]).output().expect("sh");
    assert!(built.status.success(), "{}", text(&built));
    let data = cluster.data().display().to_string();
    let imported = cluster.keelson_plain(&["image", "import", &archive, "--data-dir", &data]);
    assert!(imported.status.success(), "{}", text(&imported));
    cluster.up("containerd");
    let ok = |arguments: &[&str]| cluster.ok(&[&SPACE, arguments].concat());
    ok(&["apply", "-f", &example("guestbook/guestbook.yaml")]);
    ok(&["rollout", "status", "statefulset/db", "--timeout=90s"]);
    ok(&["wait", "--for=condition=complete", "job/tables", "--timeout=60s"]);
    ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    // Nobody waits for the night.
    ok(&["patch", "cronjob", "backup", "-p", r#"{"spec": {"schedule": "* * * * *"}}"#]);
    let scheduled = Instant::now();
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"]);

    let shown = |wanted: &str| {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let page = browse(&node, "/", &[]);
            if page.contains(wanted) {
                return;
            }
            assert!(Instant::now() < deadline, "no {wanted:?} in {page:?}");
        }
    };
    shown("served by web-");
    // Signed as a form does it, by somebody who tries his luck.
    let words = "words=we'); drop table entries; <b>--";
    let answer = browse(&node, "/cgi-bin/index.cgi", &["-i", "--data-urlencode", words]);
    assert!(answer.contains("303 See Other"), "{answer}");
    shown("<li>we'); drop table entries; &lt;b>--");
    ok(&["delete", "pod", "db-0"]);
    ok(&["rollout", "status", "statefulset/db", "--timeout=60s"]);
    shown("drop table entries");

    let job = loop {
        let jobs = ok(&["get", "jobs", "-o", "name"]);
        if let Some(job) = jobs.lines().find(|job| job.contains("/backup-")) {
            break job.to_owned();
        }
        assert!(scheduled.elapsed() < Duration::from_secs(120), "no backup was made: {jobs}");
        std::thread::sleep(Duration::from_secs(1));
    };
    ok(&["wait", "--for=condition=complete", &job, "--timeout=90s"]);
    assert!(ok(&["logs", &job]).contains(".sql"));
    let count = "PGPASSWORD=change-me psql -h db-0.db -U postgres -Atc 'select count(*) from disks where free_kib > 0'";
    let ask = [&SPACE, &["exec", "db-0", "--", "sh", "-c", count][..]].concat();
    cluster.until(&ask, |rows| rows == "1");
}
