//! A machine that goes down and waits for its pods. logind is played here, on a bus of its own.

use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use zbus::connection::Builder;

use crate::cluster::{Cluster, text};
use crate::containers::{Machine, demo_archive};

/// Gives out locks; the other ends are kept to see when they are given back.
#[derive(Clone, Default)]
struct Login(Arc<Mutex<Vec<std::io::PipeReader>>>);

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl Login {
    fn inhibit(&self, what: &str, who: &str, _why: &str, mode: &str) -> zbus::OwnedFd {
        assert_eq!((what, who, mode), ("shutdown", "keelson", "delay"));
        let (reader, writer) = std::io::pipe().expect("a pipe");
        self.0.lock().expect("whole").push(reader);
        OwnedFd::from(writer).into()
    }

    #[zbus(property, name = "InhibitDelayMaxUSec")]
    fn inhibit_delay_max_usec(&self) -> u64 {
        60_000_000
    }
}

struct Bus(Child);

impl Drop for Bus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn bus(dir: &Path) -> (Bus, String) {
    let (config, socket) = (dir.join("bus.conf"), dir.join("bus"));
    let text = format!(
        r#"<busconfig><type>system</type><listen>unix:path={}</listen><auth>EXTERNAL</auth><policy context="default">
        <allow user="*"/><allow own="*"/><allow send_destination="*"/><allow send_type="signal"/><allow receive_type="signal"/>
        <allow send_requested_reply="true"/><allow receive_requested_reply="true"/></policy></busconfig>"#,
        socket.display()
    );
    std::fs::write(&config, text).expect("written");
    let daemon = Command::new("dbus-daemon").arg("--nofork").arg("--config-file").arg(config).spawn();
    let daemon = Bus(daemon.expect("dbus-daemon"));
    let deadline = Instant::now() + Duration::from_secs(10);
    while !socket.exists() {
        assert!(Instant::now() < deadline, "no bus");
        std::thread::sleep(Duration::from_millis(10));
    }
    (daemon, format!("unix:path={}", socket.display()))
}

/// A pod that takes a moment to end.
fn slow(name: &str, more: &str) -> String {
    let command = "trap 'sleep 1; exit 0' TERM; sleep 1234 & wait";
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  {more}\n  containers:\n  - {{name: main, \
         image: 'keelson.local/demo:1', command: [sh, -c, \"{command}\"]}}\n---\n"
    )
}

#[test]
fn a_machine_that_goes_down_waits_until_its_pods_have_ended() {
    let _machine = Machine::take();
    let cluster = Cluster::new();
    let (_bus, address) = bus(cluster.dir.path());
    let (login, runtime) = (Login::default(), tokio::runtime::Runtime::new().expect("a runtime"));
    let connection = runtime.block_on(async {
        let builder = Builder::address(address.as_str()).name("org.freedesktop.login1");
        builder.serve_at("/org/freedesktop/login1", login.clone()).build().await.expect("on the bus")
    });
    let archive = demo_archive(&cluster);
    let data = cluster.data().display().to_string();
    assert!(cluster.keelson_plain(&["image", "import", &archive, "--data-dir", &data]).status.success());
    let grace = ["--agent-arg=shutdown-grace-period=30s", "--agent-arg=shutdown-grace-period-critical-pods=10s"];
    let mut up = cluster.up_command();
    up.arg("--detach").args(grace).env("DBUS_SYSTEM_BUS_ADDRESS", &address);
    let output = up.output().expect("keelson");
    assert!(output.status.success(), "{}", text(&output));

    cluster
        .feed(&["apply", "-f", "-"], &(slow("usual", "") + &slow("needed", "priorityClassName: system-node-critical")));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/usual", "pod/needed", "--timeout=30s"]);
    let mut lock = login.0.lock().expect("whole").pop().expect("the node holds the machine up");
    let (path, interface) = ("/org/freedesktop/login1", "org.freedesktop.login1.Manager");
    let told = connection.emit_signal(None::<&str>, path, interface, "PrepareForShutdown", &true);
    runtime.block_on(told).expect("told");
    lock.read_to_end(&mut Vec::new()).expect("the machine may go on");

    let ended = |pod: &str| {
        let path = "jsonpath={.status.reason} {.status.containerStatuses[0].state.terminated.finishedAt}";
        let said = cluster.until(&["get", "pod", pod, "-o", path], |said| said.starts_with("Terminated 20"));
        said.split(' ').nth(1).expect("a time").to_owned()
    };
    assert!(ended("usual") < ended("needed"), "{} {}", ended("usual"), ended("needed"));
    let ready = "jsonpath={.items[0].status.conditions[?(@.type=='Ready')].message}";
    cluster.until(&["get", "nodes", "-o", ready], |said| said == "node is shutting down");
}
