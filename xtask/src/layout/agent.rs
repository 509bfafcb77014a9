//! An agent takes some pods through their lives.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{READY_MAX, profiles_of, program, under_callgrind};
use crate::{must, root};

/// Long enough for all that an agent does regularly.
const REST: Duration = Duration::from_secs(15);
/// Only the agent is followed, and the supervisor that starts it.
const FOLLOWED: [&str; 2] = [
    "--trace-children-skip-by-arg=store,server,ingress,containerd",
    "--trace-children-skip=*/nft,*/ip,*/iptables,*/ctr",
];

/// What callgrind says of an agent's life.
pub(super) fn profile(dir: &Path) -> Result<String> {
    let keelson = || {
        let mut command = Command::new(program());
        command.current_dir(dir);
        command
    };
    must(keelson().args(["image", "demo", "demo.tar"]))?;
    must(keelson().args(["image", "import", "demo.tar", "--data-dir=data"]))?;
    let mut up = under_callgrind(dir, &FOLLOWED).args(["up", "--data-dir=data"]).stdout(Stdio::null()).spawn()?;
    let lived = live(dir);
    must(keelson().args(["down", "--data-dir=data", "--purge"]))?;
    up.wait()?;
    lived?;
    profiles_of(dir, "agent")
}

/// Has the README's example and a pod of its own come, run and go, and the node's metrics read.
fn live(dir: &Path) -> Result<()> {
    let kubectl = |arguments: &str| {
        let mut command = Command::new("kubectl");
        command.current_dir(root()).env("KUBECONFIG", dir.join("data/kubeconfig")).args(arguments.split(' '));
        command
    };
    let begun = Instant::now();
    while !kubectl("wait --for=condition=Ready nodes --all").output()?.status.success() {
        ensure!(begun.elapsed() < READY_MAX, "no node is ready; logs are in {}", dir.display());
        std::thread::sleep(Duration::from_secs(1));
    }
    must(&mut kubectl("apply -f examples/web.yaml"))?;
    // Enough for tables to grow and requests to wait for each other.
    must(&mut kubectl("-n web scale deployment/web --replicas=36"))?;
    must(&mut kubectl("-n web wait --for=jsonpath={.status.readyReplicas}=36 deployment/web --timeout=180s"))?;
    must(&mut kubectl("-n web scale deployment/web --replicas=3"))?;
    must(&mut kubectl("-n web wait --for=condition=Available deployment/web --timeout=120s"))?;
    let node = String::from_utf8(kubectl("get nodes -o jsonpath={.items[0].metadata.name}").output()?.stdout)?;
    // The second connection resumes the first.
    for _ in 0..2 {
        kubectl(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics")).output()?;
    }
    must(&mut kubectl("run plain --image=keelson.local/demo:1 -- sleep 1000"))?;
    std::thread::sleep(REST);
    must(&mut kubectl("delete pod plain --force"))?;
    must(&mut kubectl("delete -f examples/web.yaml"))
}
