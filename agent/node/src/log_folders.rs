//! Pods' logs where collectors look for them, which know kubelet's layout:
//!
//! ```text
//!   /var/log/containers/POD_NAMESPACE_CONTAINER-ID.log ──► /var/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log
//!   the agent's logs/NAMESPACE_POD_UID ──────────────────► /var/log/pods/NAMESPACE_POD_UID
//! ```
//! The agent goes by its own link, and so removes nothing there that is another's. Without such a place the link is a folder.

use std::io;
use std::path::{Path, PathBuf};

use agent_core::runtime::Container;

use crate::spec::log_file;
use crate::volumes::names;

/// Makes a pod's folder, in `shared` if there is such a place.
pub(crate) fn make(own: &Path, shared: Option<&Path>) -> io::Result<()> {
    if let Some((shared, name)) = shared.zip(own.file_name()).filter(|_| own.symlink_metadata().is_err()) {
        std::fs::create_dir_all(own.parent().unwrap_or(own))?;
        std::os::unix::fs::symlink(shared.join(name), own)?;
    }
    std::fs::create_dir_all(std::fs::read_link(own).as_deref().unwrap_or(own))
}

/// Where a pod's logs really are, and the links to containers' logs; `None` if they are in the agent's folder.
fn places(own: &Path) -> Option<(PathBuf, PathBuf)> {
    let real = std::fs::read_link(own).ok()?;
    let links = real.parent()?.with_file_name("containers");
    Some((real, links))
}

/// Makes the link to a container's log.
pub(crate) fn link(own: &Path, container: &Container) -> io::Result<()> {
    let Some((real, links)) = places(own) else { return Ok(()) };
    let folder = real.file_name().unwrap_or_default().to_string_lossy();
    let mut parts = folder.split('_');
    let (namespace, pod) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    // A file's name has 255 bytes.
    let name = format!("{:.251}.log", format!("{pod}_{namespace}_{}-{}", container.name, container.id));
    std::fs::create_dir_all(&links)?;
    std::os::unix::fs::symlink(real.join(log_file(&container.name, container.attempt)), links.join(name))
}

/// Removes the links to a log of a pod's; of an empty path, to all.
pub(crate) fn unlink(own: &Path, log: &Path) -> io::Result<()> {
    let Some((real, links)) = places(own) else { return Ok(()) };
    let all = names(&links)?.into_iter().map(|name| links.join(name));
    all.filter(|link| std::fs::read_link(link).is_ok_and(|to| to.starts_with(real.join(log))))
        .try_for_each(std::fs::remove_file)
}

/// Removes all of a pod's logs.
pub(crate) fn remove(own: &Path) -> io::Result<()> {
    unlink(own, Path::new(""))?;
    for folder in places(own).map(|(real, _)| real).into_iter().chain([own.to_owned()]) {
        match std::fs::remove_dir_all(folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Removes the logs of the pods of an agent's folder, but of those whose UIDs are known.
///
/// # Errors
/// What the system refuses.
pub fn sweep_logs(data_dir: &Path, is_known: impl Fn(&str) -> bool) -> io::Result<()> {
    let logs = data_dir.join("logs");
    for name in names(&logs)? {
        // `NAMESPACE_NAME_UID`, none of which has that line in it. What has another form isn't the agent's.
        let parts: Vec<&str> = name.split('_').collect();
        if parts.len() == 3 && !is_known(parts[2]) {
            remove(&logs.join(&name))?;
        }
    }
    Ok(())
}
