//! Three members of the store serve one request after the other.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{READY_MAX, profiles_of, program, under_callgrind};
use crate::must;

/// Of each of these loads.
pub(super) const REQUESTS: u64 = 2000;
const LOADS: [&str; 3] = ["watch", "update --clients=1 --watchers=1 --prev-kv", "range --clients=1"];

/// It is asked to end when dropped: of one that is killed, callgrind says nothing.
struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        if must(Command::new("kill").arg(self.0.id().to_string())).is_ok() {
            let _ = self.0.wait();
        }
    }
}

/// What callgrind says of all three.
pub(super) fn profile(dir: &Path) -> Result<String> {
    let urls = free_urls(6)?;
    let (clients, peers) = urls.split_at(3);
    let members = (0..3).map(|at| start(dir, at, &clients[at], peers)).collect::<Result<Vec<_>>>()?;
    let load = |words: &str, requests: u64| {
        let mut command = Command::new(program());
        command.args(["bench", "store"]).args(words.split(' ')).args(["--quiet", "--key-space=100", "--seconds=300"]);
        command.args(["--endpoints", &clients.join(","), "--total", &requests.to_string()]).stdout(Stdio::null());
        command
    };
    let begun = Instant::now();
    while !load("put --clients=1", 3).output()?.status.success() {
        ensure!(begun.elapsed() < READY_MAX, "the store takes no puts; logs are in {}", dir.display());
        std::thread::sleep(Duration::from_secs(1));
    }
    for words in LOADS {
        println!("== {words}");
        must(&mut load(words, REQUESTS))?;
    }
    drop(members);
    profiles_of(dir, "store")
}

fn free_urls(count: usize) -> Result<Vec<String>> {
    let taken = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    taken.iter().map(|listener| Ok(format!("http://{}", listener.local_addr()?))).collect()
}

fn start(dir: &Path, at: usize, client: &str, peers: &[String]) -> Result<Member> {
    let (name, peer) = (format!("m{at}"), &peers[at]);
    let cluster: Vec<String> = peers.iter().enumerate().map(|(at, url)| format!("m{at}={url}")).collect();
    let mut command = under_callgrind(dir, &[]);
    command.args(["store", "--name", &name, "--data-dir", &name, "--initial-cluster", &cluster.join(",")]);
    command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
    command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--election-timeout=5000"]);
    Ok(Member(command.stderr(File::create(dir.join(name + ".log"))?).spawn()?))
}
