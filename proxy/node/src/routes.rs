//! Keeps the kernel's ways to the pods of other nodes in step with the nodes that there are.

use std::net::IpAddr;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Client};
use proxy_core::node::Cidr;
use proxy_core::routes::{self, Routes, TUNNEL};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::RunError;
use crate::mirror::Mirror;
use crate::owner::{at, interrupted};

/// By which number the kernel knows our ways; not one of those that /etc/iproute2/rt_protos names.
const PROTOCOL: u8 = 75;
/// How long the first of several changes waits for the others.
const COALESCE: Duration = Duration::from_millis(50);
/// When ways are tried again that the kernel refused.
const AGAIN: Duration = Duration::from_secs(30);

/// The command that speaks to the kernel: beside nft, wherever that runs.
fn ip(nft_command: &[String]) -> Command {
    let (program, arguments) = match nft_command {
        [program, arguments @ .., _] => (program.as_str(), [arguments, &["ip".to_owned()]].concat()),
        _ => ("ip", Vec::new()),
    };
    let mut command = Command::new(program);
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    command.args(arguments).env("PATH", path).kill_on_drop(true);
    command
}

/// The kernel's routes of both families that are so.
async fn show(nft_command: &[String], which: &[&str]) -> std::io::Result<String> {
    let mut shown = String::new();
    for family in ["-4", "-6"] {
        let output = ip(nft_command).args([family, "route", "show"]).args(which).output().await?;
        shown.push_str(&String::from_utf8_lossy(&output.stdout));
    }
    Ok(shown)
}

/// Has the kernel carry all commands out, whatever becomes of each; what it said of those that failed.
async fn tell(nft_command: &[String], commands: &[String]) -> std::io::Result<String> {
    let mut child = ip(nft_command)
        .args(["-force", "-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(format!("{}\n", commands.join("\n")).as_bytes()).await?;
    }
    let output = child.wait_with_output().await?;
    Ok(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// Works until shutdown.
pub(crate) async fn run(
    client: Client,
    own: Vec<IpAddr>,
    pods: Vec<Cidr>,
    nft_command: &[String],
    shutdown: &CancellationToken,
) -> Result<(), RunError> {
    let mut events = pin!(watcher(Api::<Node>::all(client), watcher::Config::default()).default_backoff());
    let (mut nodes, mut due) = (Mirror::new(), None);
    loop {
        let changed = tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            event = events.next() => match event.ok_or(RunError::WatchEnded("nodes"))? {
                Ok(event) => nodes.hear(event),
                Err(error) => interrupted("nodes", &error),
            },
            () = at(due) => {
                let wanted = |links: &[Cidr]| routes::wanted(&own, links, nodes.all().into_iter().flatten());
                due = keep(wanted, &pods, nft_command).await.then(|| Instant::now() + AGAIN);
                false
            }
        };
        if changed {
            // Never later than it was: among many nodes some change all the time.
            due = due.into_iter().chain([Instant::now() + COALESCE]).min();
        }
    }
}

/// Brings the kernel's ways in step; whether to try again.
async fn keep(wanted: impl FnOnce(&[Cidr]) -> Routes, pods: &[Cidr], nft_command: &[String]) -> bool {
    let told = async {
        let wanted = wanted(&routes::links(&show(nft_command, &[]).await?));
        let held = routes::read(&show(nft_command, &["proto", &PROTOCOL.to_string()]).await?);
        let mut commands = routes::commands(&held, &wanted, PROTOCOL);
        let has_tunnel = ip(nft_command).args(["link", "show", TUNNEL]).output().await?.status.success();
        match (has_tunnel, routes::need_tunnel(&wanted)) {
            (false, true) => commands = [routes::open_tunnel(pods), commands].concat(),
            (true, false) => commands.push(format!("link del {TUNNEL}")),
            _ => {}
        }
        if commands.is_empty() { Ok(String::new()) } else { tell(nft_command, &commands).await }
    };
    match told.await {
        Ok(complaint) if complaint.is_empty() => false,
        Ok(complaint) => {
            tracing::warn!(complaint, "pods of some nodes can't be reached");
            true
        }
        Err(error) => {
            tracing::warn!(%error, "the ways to other nodes' pods can't be kept");
            true
        }
    }
}

/// Removes all of our ways.
pub(crate) async fn cleanup(nft_command: &[String]) {
    // Where nobody can run `ip` there is none.
    let _ = keep(|_| Routes::new(), &[], nft_command).await;
}
