//! A connection whose other end has gone without a word, as when a machine loses its power or a firewall forgets it.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Running};

/// Passes connections on to a port, and returns its own. Those that are open when `era` changes stay so, and carry nothing.
fn relay(to: u16, era: Arc<AtomicU32>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let carry = |mut from: TcpStream, mut to: TcpStream, era: Arc<AtomicU32>| {
        let (born, mut bytes) = (era.load(Ordering::SeqCst), [0; 4096]);
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            if era.load(Ordering::SeqCst) == born && to.write_all(&bytes[..count]).is_err() {
                return;
            }
        }
    };
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", to)) else { return };
            for ends in [[&near, &far], [&far, &near]] {
                let ([from, to], era) = (ends.map(|end| end.try_clone().expect("a socket")), era.clone());
                std::thread::spawn(move || carry(from, to, era));
            }
        }
    });
    port
}

#[test]
fn a_node_is_heard_again_after_its_connection_fell_silent() {
    let (cluster, era) = (Cluster::new(), Arc::<AtomicU32>::default());
    cluster.up("none");
    let [direct, relayed] = [cluster.port, relay(cluster.port, era.clone())].map(|port| format!("127.0.0.1:{port}"));
    let kubeconfig = std::fs::read_to_string(cluster.data().join("kubeconfig")).expect("a kubeconfig");
    std::fs::write(cluster.dir.path().join("relayed"), kubeconfig.replace(&direct, &relayed)).expect("written");
    let mut agent = Command::new(env!("CARGO_BIN_EXE_keelson"));
    agent.args(["agent", "--kubeconfig=relayed", "--data-dir=agent", "--node-ip=127.0.0.1", "--hollow-nodes=1"]);
    let _agent = Running(agent.current_dir(cluster.dir.path()).spawn().expect("keelson"));
    let renewed = ["-n", "kube-node-lease", "get", "lease", "hollow-0", "-o", "jsonpath={.spec.renewTime}"];
    let last = cluster.until(&renewed, |time| time.ends_with('Z'));

    era.fetch_add(1, Ordering::SeqCst);
    let begun = Instant::now();
    while cluster.ok(&renewed) == last {
        assert!(begun.elapsed() < Duration::from_secs(120), "the node is lost for good");
        std::thread::sleep(Duration::from_secs(1));
    }
    println!("it was heard again after {:?}", begun.elapsed());
}
