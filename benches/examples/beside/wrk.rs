//! Load by wrk, a client that is neither side's own.
//!
//! It shows no certificate, so it has a token. `keelson bench` makes the pods first that it reads, and one of them is what it posts.

use std::path::Path;

use anyhow::{Context as _, Result};
use tokio::process::Command;

use super::planes::{Plane, TOKEN, api_url};

const SCRIPT: &str = include_str!("wrk.lua");

/// wrk with a row's words, `create`, `get` or `list` and its connections; what it measured goes to `told`.
pub(crate) fn command(plane: &Plane, words: &str, told: &Path) -> Result<Command> {
    let (workload, connections) = words.split_once(' ').context("a workload and a number of connections")?;
    let script = plane.dir().join("wrk.lua");
    std::fs::write(&script, SCRIPT).with_context(|| format!("writing {}", script.display()))?;
    let mut wrk = Command::new("wrk");
    wrk.args(["--threads=1", "--duration=10s", "--timeout=10s", "--connections", connections, "--script"]).arg(script);
    wrk.args(["--header", &format!("Authorization: Bearer {TOKEN}"), &api_url(), "--", workload]);
    wrk.arg(told).arg(benches::api::pod("new-%d"));
    Ok(wrk)
}
