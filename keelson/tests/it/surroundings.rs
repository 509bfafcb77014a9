//! What a machine does to a program that runs for long: its output is lost, its disk fills up, its file is replaced.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Running, kill, text};
use crate::flags::{Member, etcdctl};

const KEELSON: &str = env!("CARGO_BIN_EXE_keelson");

/// Where nothing can be written, as on a disk without room.
fn full() -> File {
    File::options().write(true).open("/dev/full").expect("a device")
}

/// A pipe whose reader has gone.
fn unread() -> Stdio {
    std::io::pipe().expect("a pipe").1.into()
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "not within a minute: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The command that runs a small cluster in the foreground.
fn up(program: impl AsRef<OsStr>, cluster: &Cluster) -> Command {
    let mut up = Command::new(program);
    up.args(["up", "--runtime", "hollow", "--store-members", "1"]).args(cluster.port_flags());
    up.arg("--data-dir").arg(cluster.data());
    up
}

fn until_it_serves(cluster: &Cluster) {
    until("the API serves", || cluster.kubectl(&["get", "namespace", "default"]).status.success());
}

#[test]
fn a_cluster_is_watched_over_and_removed_though_nobody_reads_of_it() {
    let cluster = Cluster::new();
    let _up = Running(up(KEELSON, &cluster).stdout(unread()).stderr(unread()).spawn().expect("keelson"));
    until_it_serves(&cluster);
    kill(cluster.pid("control-plane"));
    until_it_serves(&cluster);

    for command in ["status", "token"] {
        let cut_short = cluster.keelson_command(command).stdout(unread()).output().expect("keelson");
        assert!(cut_short.status.success(), "{}", text(&cut_short));
        let lost = cluster.keelson_command(command).stdout(full()).output().expect("keelson");
        assert_eq!(lost.status.code(), Some(1), "{}", text(&lost));
        assert!(text(&lost).contains("writing to standard output: No space left"), "{}", text(&lost));
    }
    let down = cluster.keelson_command("down").arg("--purge").stdout(unread()).output().expect("keelson");
    assert!(down.status.success() && !cluster.data().exists(), "{}", text(&down));
}

/// Behind that line nobody reads its stderr any more.
fn until_it_says(member: &mut Member, words: &'static str) {
    let mut lines = member.said();
    let reader = std::thread::spawn(move || lines.any(|line| line.contains(words)));
    until(words, || reader.is_finished());
    assert!(reader.join().expect("read"), "it ended without: {words}");
}

#[test]
fn a_member_serves_without_its_log() {
    let dir = tempfile::tempdir().expect("a folder");
    let (mut member, url) = Member::start(dir.path(), &["--log-outputs", "stderr,/dev/full"]);
    until_it_says(&mut member, "keelson: lines of the log are lost: writing /dev/full: No space left");
    let put = || etcdctl(&["--endpoints", &url], &["put", "key", "value"], "").0;
    until("the member serves", put);
    speak_wrongly(&url);
    assert!(put());
}

/// Has a member log a line of some 170 bytes, and sees that it goes on behind it.
fn speak_wrongly(url: &str) {
    let mut client = TcpStream::connect(url.trim_start_matches("http://")).expect("a connection");
    client.set_read_timeout(Some(Duration::from_secs(60))).expect("a deadline");
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\0\0\0\0\0\0").expect("sent");
    let mut heard = Vec::new();
    client.read_to_end(&mut heard).expect("an end in order");
    assert!(heard.windows(6).any(|head| head == [7, 0, 0, 0, 0, 0]), "no GOAWAY in {heard:?}");
}

#[test]
fn a_member_does_not_wait_for_who_reads_its_log_and_says_what_he_missed() {
    let dir = tempfile::tempdir().expect("a folder");
    let (mut member, url) = Member::start(dir.path(), &[]);
    let put = || etcdctl(&["--endpoints", &url], &["put", "key", "value"], "").0;
    until("the member serves", put);
    (0..8000).for_each(|_| speak_wrongly(&url));
    assert!(put());
    until_it_says(&mut member, "lines of this log were dropped");
}

#[test]
fn what_ends_after_an_upgrade_is_started_from_the_new_file() {
    let cluster = Cluster::new();
    let installed = cluster.dir.path().join("keelson");
    // By another process: a file that this one had open for writing can't be run while another test forks.
    let install = || assert!(Command::new("install").arg(KEELSON).arg(&installed).status().expect("install").success());
    install();
    let started = up(&installed, &cluster).arg("--detach").output().expect("keelson");
    assert!(started.status.success(), "{}", text(&started));
    install();
    kill(cluster.pid("control-plane"));
    until_it_serves(&cluster);
}

#[test]
fn a_cluster_outlives_a_state_file_that_cannot_be_written() {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &["--store-members", "1"]);
    let (member, draft) = (cluster.pid("store-1"), cluster.data().join("state.tmp"));
    std::os::unix::fs::symlink("/dev/full", &draft).expect("a link");
    kill(member);
    cluster.ok(&["create", "configmap", "meanwhile"]);
    assert_eq!(cluster.pid("store-1"), member);

    std::fs::remove_file(draft).expect("removed");
    until("the file has the new process", || ![0, member].contains(&cluster.pid("store-1")));
}

#[test]
fn the_log_of_what_runs_on_is_put_aside_when_it_is_large() {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &["--store-members", "1"]);
    let log = cluster.data().join("logs/store-1.log");
    File::options().append(true).open(&log).and_then(|mut log| log.write_all(&[b'\n'; 17 << 20])).expect("written");
    until("it is emptied", || log.metadata().expect("a log").len() < 1 << 20);
    assert_eq!(log.with_extension("log.1").metadata().expect("the older one").len(), 16 << 20);
}

#[test]
fn an_argument_that_is_no_text_is_named() {
    let refused = Command::new(KEELSON).args(["status", "--data-dir"]).arg(OsStr::from_bytes(b"/\xff")).output();
    assert_eq!(text(&refused.expect("keelson")), "keelson: the argument \"/\\xFF\" isn't UTF-8\n");
}
