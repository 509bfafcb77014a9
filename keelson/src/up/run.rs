//! Components at work: started together, watched over, stopped in reverse.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use terminal::{tell, tell_aside};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::cluster::Layout;
use super::state::{self, State};
use super::supervise::{self, Component};
use super::{READY_MAX, runtime};

/// How long containers get to end when everything is stopped.
const PODS_GRACE: Duration = Duration::from_secs(3);
/// How long the runtime may take to stop all pods. `keelson down` waits twice as long for the whole cluster.
const PODS_MAX: Duration = Duration::from_secs(45);
/// Between two looks at the files that are kept.
const CHORES_EVERY: Duration = Duration::from_secs(5);

/// What runs from a folder.
pub(crate) struct Work {
    /// In the order of their start.
    pub(crate) plan: Vec<Component>,
    /// Port of the Kubernetes API; 0 if it is elsewhere.
    pub(crate) port: u16,
    /// Whether there are containers, to be ended with what they leave on the machine.
    pub(crate) containers: bool,
}

/// Starts this program with `arguments` in the background and waits until it says that it is ready.
pub(crate) async fn in_background(layout: &Layout, arguments: &[String], token: Option<&str>) -> Result<()> {
    use std::os::unix::process::CommandExt as _;
    if let Some(running) = state::running(layout)? {
        bail!("already running from {} as process {}; stop it with `keelson down`", layout.root.display(), running.pid);
    }
    let log_path = layout.log("up");
    let log = supervise::open_log(&log_path)?;
    log.set_len(0).with_context(|| format!("emptying {}", log_path.display()))?;
    let own = std::env::current_exe().context("finding this program's own file")?;
    let mut command = std::process::Command::new(own);
    command.args(arguments).arg("--data-dir").arg(&layout.root).envs(token.map(|token| (crate::join::TOKEN, token)));
    command.stdin(std::process::Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
    let mut child = command.spawn().context("starting in the background")?;
    let deadline = Instant::now() + READY_MAX + Duration::from_secs(10);
    let mut shown = 0;
    let mut show_more = || {
        let text = std::fs::read_to_string(&log_path).unwrap_or_default();
        let whole_lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        shown += whole_lines.skip(shown).map(tell).count();
    };
    while Instant::now() < deadline {
        let ended = child.try_wait().context("watching the background process")?;
        let is_ready = state::running(layout)?.is_some_and(|s| s.ready);
        show_more();
        if let Some(status) = ended {
            bail!("it did not start ({status}); its log is {}", log_path.display());
        }
        if is_ready {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("not ready after {READY_MAX:?}; it goes on trying in the background: see {}", log_path.display())
}

/// Runs everything until a signal comes. `ready` ends when it does its work, with what people are told then.
pub(crate) async fn watch_over(layout: &Layout, work: Work, ready: impl Future<Output = Result<String>>) -> Result<()> {
    let own = std::env::current_exe().context("finding this program's own file")?;
    let stop = CancellationToken::new();
    let signals = tokio::spawn(stop_on_signal(stop.clone()));
    let (reports, mut inbox) = mpsc::channel(64);
    let mut state = State::new(layout, work.port)?;
    let logs: Vec<_> = work.plan.iter().map(|component| component.log.clone()).chain([layout.log("up")]).collect();
    let mut running = Vec::new();
    // Each waits for what it needs by itself: starting together is what makes the start fast.
    for component in work.plan {
        let token = CancellationToken::new();
        let name = component.name.clone();
        let task = tokio::spawn(supervise::run(own.clone(), component, token.clone(), reports.clone()));
        running.push((name, token, task));
    }
    tokio::pin!(ready);
    let mut waiting = true;
    let mut outcome = Ok(());
    let mut chores = tokio::time::interval(CHORES_EVERY);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = chores.tick() => {
                logs.iter().for_each(|log| supervise::bound_log(log));
                state.catch_up();
            }
            Some(health) = inbox.recv() => {
                state.set(health, waiting);
                if waiting && let Some(failed) = state.hopeless() {
                    outcome = Err(anyhow!("{} ends as often as it is started: {}", failed.name, failed.last_end));
                    break;
                }
            }
            result = ready.as_mut(), if waiting => {
                waiting = false;
                match result {
                    Ok(told) => {
                        tell(told);
                        // Last: who waits in the background returns on it, with all that is shown.
                        state.ready()?;
                    }
                    Err(error) => {
                        tell_aside(format_args!("not ready: {error:#}"));
                        tell_aside(format_args!("logs are in {}; still trying, Ctrl-C stops everything", layout.logs().display()));
                    }
                }
            }
        }
    }
    tell("stopping");
    drop(inbox);
    // Reverse order: nothing loses what it depends on while it ends.
    for (name, token, task) in running.into_iter().rev() {
        if name == "containerd" {
            stop_pods(layout).await;
        }
        token.cancel();
        let _ = task.await;
    }
    if work.containers {
        runtime::tear_down(layout).await;
    }
    signals.abort();
    state.remove();
    tell("stopped");
    outcome
}

/// Stops what containerd runs; what it can't is ended without it.
async fn stop_pods(layout: &Layout) {
    let socket = layout.containerd().socket();
    let stopped = tokio::time::timeout(PODS_MAX, agent_node::stop_all(&socket, PODS_GRACE)).await;
    let why = match stopped {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!("{:#}", anyhow::Error::new(error)),
        Err(_) => format!("the runtime hasn't stopped all pods within {} s", PODS_MAX.as_secs()),
    };
    tell_aside(format_args!("{why}; ending their processes"));
    end_orphans(layout);
}

/// Ends containers that outlived the cluster that ran them. Returns how many pods had any.
pub(crate) fn end_orphans(layout: &Layout) -> usize {
    agent_node::end_orphans(&layout.containerd().socket()).unwrap_or_else(|error| {
        tell_aside(error);
        0
    })
}

async fn stop_on_signal(stop: CancellationToken) {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        tracing::error!("signals can't be received; stop the process with kill -9");
        return;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    stop.cancel();
}
