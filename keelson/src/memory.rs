//! How little memory a process holds: the allocator's switches, and huge pages.

use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result};

/// A variable that mimalloc reads, and its value.
pub(crate) type Switch = (&'static str, &'static str);

/// Arenas that are touched in advance are backed by huge pages: 12 MB where a member of an idle store needs 2 MB.
pub(crate) const LAZY_ARENAS: Switch = ("MIMALLOC_ARENA_EAGER_COMMIT", "0");
/// Memory that isn't used goes back to the kernel after a second. After 10 ms, the default, a busy server had it back three times
/// for each pod, page by page, which took a tenth of its time.
pub(crate) const PURGE_LATER: Switch = ("MIMALLOC_PURGE_DELAY", "1000");
/// Later is only when more is freed beside it: an agent at rest kept 10 MB that its pods had needed to start.
pub(crate) const PURGE_AT_ONCE: Switch = ("MIMALLOC_PURGE_DELAY", "0");

/// Becomes this program again with those switches set that aren't: they are read before `main`. Returns if all are.
///
/// # Errors
/// If the program can't be run again.
pub(crate) fn switch(switches: &[Switch]) -> Result<()> {
    let missing: Vec<Switch> = switches.iter().copied().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let own = std::env::current_exe().context("finding this program's own file")?;
    let mut arguments = std::env::args_os();
    let mut again = std::process::Command::new(&own);
    // Under the name `etcd` it is the store.
    again.arg0(arguments.next().unwrap_or_else(|| own.clone().into())).args(arguments);
    Err(again.envs(missing).exec()).with_context(|| format!("running {}", own.display()))
}

/// Pages of two MiB would be held for a few KiB in use: a fifth of a member's memory, and no faster. Children inherit this, so it
/// isn't for those who start the container runtime.
pub(crate) fn without_huge_pages() {
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::info!(%error, "huge pages can't be turned off for this process; it will take more memory");
    }
}
