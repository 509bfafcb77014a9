//! Keeps containers' logs bounded: one that is full is put aside and the runtime opens a new one; the oldest go.
//!
//! Source: kubelet `pkg/kubelet/logs/container_log_manager.go`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use k8s_cri::v1 as cri;
use tokio_util::sync::CancellationToken;

use crate::config::LogLimits;
use crate::cri::{CONTAINER_NAME, Cri, CriError, POD_NAME, POD_NAMESPACE, POD_UID};
use crate::spec;

/// Source: kubelet `containerLogMonitorInterval`.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// After one was full: it may be written faster than the disk can bear for ten seconds.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

pub(crate) async fn run(cri: Cri, data_dir: PathBuf, limits: LogLimits, shutdown: CancellationToken) {
    let mut pause = LOOK_EVERY;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let was_one_full = look(&cri, &data_dir, limits).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "logs could not be rotated");
            false
        });
        pause = if was_one_full { LOOK_AGAIN } else { LOOK_EVERY };
    }
}

/// Puts aside what is full; returns whether any was.
async fn look(cri: &Cri, data_dir: &Path, limits: LogLimits) -> Result<bool, CriError> {
    let state = cri::ContainerStateValue { state: cri::ContainerState::ContainerRunning as i32 };
    let filter = cri::ContainerFilter { state: Some(state), ..Default::default() };
    let running = cri.runtime().list_containers(cri::ListContainersRequest { filter: Some(filter) }).await?;
    let mut was_one_full = false;
    for container in running.into_inner().containers {
        let label = |key: &str| container.labels.get(key).map(String::as_str).unwrap_or_default();
        let attempt = container.metadata.as_ref().map_or(0, |m| m.attempt);
        let dir = spec::log_dir(data_dir, label(POD_NAMESPACE), label(POD_NAME), label(POD_UID));
        let path = dir.join(spec::log_file(label(CONTAINER_NAME), attempt));
        let is_new_wanted = put_aside_if_full(&path, limits).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "a log could not be put aside");
            false
        });
        if is_new_wanted {
            was_one_full = true;
            let request = cri::ReopenContainerLogRequest { container_id: container.id.clone() };
            if let Err(error) = cri.runtime().reopen_container_log(request).await {
                tracing::warn!(%error, path = %path.display(), "the runtime didn't open a new log: it is asked again");
                take_back(&path)
                    .unwrap_or_else(|error| tracing::warn!(%error, path = %path.display(), "nor is the old one back"));
            }
        }
    }
    Ok(was_one_full)
}

/// The files of a log: those that were put aside, the oldest first, then itself.
fn files(log: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(folder), Some(name)) = (log.parent(), log.file_name().and_then(|name| name.to_str())) else {
        return Ok(Vec::new());
    };
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let aside = format!("{name}.");
    let is_aside = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&aside));
    let mut found: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_aside).collect();
    // Their names end with the time.
    found.sort();
    found.extend(log.exists().then(|| log.to_owned()));
    Ok(found)
}

/// Returns whether the runtime is to open a new log: also if it didn't when the last one was put aside.
fn put_aside_if_full(log: &Path, limits: LogLimits) -> io::Result<bool> {
    match std::fs::metadata(log) {
        Ok(metadata) if metadata.len() <= limits.bytes_max => Ok(false),
        Ok(_) => put_aside(log, limits.files_max, Timestamp::now()).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(!files(log)?.is_empty()),
        Err(error) => Err(error),
    }
}

/// Renames a log, and removes the oldest, so that there are `files_max` with the one that the runtime opens next.
fn put_aside(log: &Path, files_max: usize, now: Timestamp) -> io::Result<()> {
    let mut name = log.as_os_str().to_owned();
    name.push(now.strftime(".%Y%m%d-%H%M%S").to_string());
    std::fs::rename(log, name)?;
    let old = files(log)?;
    let extra = (old.len() + 1).saturating_sub(files_max);
    old.iter().take(extra).try_for_each(std::fs::remove_file)
}

/// Gives the last one its name back, unless there is a new one. Its container may have ended, and then nobody would look again.
fn take_back(log: &Path) -> io::Result<()> {
    match files(log)?.pop() {
        // Unlike a renaming, this replaces none that has come meanwhile.
        Some(last) if last != log => std::fs::hard_link(&last, log).and_then(|()| std::fs::remove_file(last)),
        _ => Ok(()),
    }
}

/// Removes a log with all that was put aside of it.
pub(crate) fn remove(log: &Path) -> io::Result<()> {
    files(log)?.iter().try_for_each(std::fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A runtime that was restarted just then writes on into the old one.
    #[test]
    fn a_log_that_was_not_opened_anew_is_asked_for_again() {
        let dir = tempfile::tempdir().expect("a folder");
        let (log, limits) = (dir.path().join("0.log"), LogLimits { bytes_max: 3, files_max: 3 });
        std::fs::write(&log, "abc").expect("written");
        assert!(!put_aside_if_full(&dir.path().join("1.log"), limits).expect("looked at"), "another runtime's");
        assert!(!put_aside_if_full(&log, limits).expect("looked at"));
        std::fs::write(&log, "abcd").expect("written");
        assert!(put_aside_if_full(&log, limits).expect("put aside"));
        assert!(put_aside_if_full(&log, limits).expect("looked at"), "there is none");
        for _ in 0..2 {
            take_back(&log).expect("taken back");
            assert_eq!(files(&log).expect("a folder"), std::slice::from_ref(&log));
        }
        assert!(put_aside_if_full(&log, limits).expect("put aside"), "it is still full");
    }

    #[test]
    fn only_so_many_files_of_a_log_are_kept() {
        let dir = tempfile::tempdir().expect("a folder");
        let log = dir.path().join("0.log");
        for second in 0..4 {
            std::fs::write(&log, second.to_string()).expect("written");
            put_aside(&log, 3, Timestamp::from_second(second).expect("a time")).expect("put aside");
        }
        std::fs::write(&log, "now").expect("written");
        std::fs::write(dir.path().join("10.log"), "another's").expect("written");
        let texts: Vec<String> =
            files(&log).expect("a folder").iter().map(|file| std::fs::read_to_string(file).expect("text")).collect();
        assert_eq!(texts, ["2", "3", "now"]);
        remove(&log).expect("removed");
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 1);
    }
}
