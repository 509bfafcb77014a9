//! How little memory a process holds: the allocator's settings, huge pages, and code that is done with.

use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result};

/// The variable that jemalloc reads, under the prefix of its crate. Source: jemalloc(3), "Tuning".
const SETTINGS: &str = "_RJEM_MALLOC_CONF";

/// For servers. What isn't used goes back to the kernel after a second, also while nothing happens. Sooner, a busy one would have it
/// back three times for each pod, page by page, which takes a tenth of its time.
pub(crate) const BUSY: &str = "background_thread:true,max_background_threads:1,dirty_decay_ms:1000";
/// For the apiserver, whose large requests go from thread to thread: what one has freed would wait in each of four arenas a core.
/// So all share one, with eight locks for each of the small sizes. The pages of a tree that is freed become one stretch, and by default
/// none is cut up for what is 64 times smaller: the next tree would take new pages, while these wait for their second to end.
/// The factor is 2^20, and not 2^64 for "any": jemalloc 5.4 also shifts a size by it, and would then join no large stretches at all.
pub(crate) const WANDERING: &str = "background_thread:true,max_background_threads:1,dirty_decay_ms:1000,narenas:1,\
    bin_shards:1-14336:8,lg_extent_max_active_fit:20";
/// For controllers, whose threads free what others have decoded: in one arena that is used again sooner.
pub(crate) const SHARING: &str = "background_thread:true,dirty_decay_ms:1000,narenas:1";
/// For a node's agent, which mostly waits: the same, and its threads keep nothing for themselves.
pub(crate) const FRUGAL: &str = "background_thread:true,dirty_decay_ms:1000,narenas:1,tcache:false";

/// Becomes this program again with these settings, which are read before `main`. Returns if it was given any.
///
/// # Errors
/// If the program can't be run again.
pub(crate) fn tune(settings: &str) -> Result<()> {
    if std::env::var_os(SETTINGS).is_some() {
        return Ok(());
    }
    let own = std::env::current_exe().context("finding this program's own file")?;
    let mut arguments = std::env::args_os();
    let mut again = std::process::Command::new(&own);
    // Its name may say what it is.
    again.arg0(arguments.next().unwrap_or_else(|| own.clone().into())).args(arguments);
    Err(again.env(SETTINGS, settings).exec()).with_context(|| format!("running {}", own.display()))
}

/// Pages of two MiB would be held for a few KiB in use: a fifth of a member's memory, and no faster. Children inherit this, so it
/// isn't for those who start the container runtime.
pub(crate) fn without_huge_pages() {
    // Elsewhere only what asks for them gets them, as the store's log does.
    let policy = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").unwrap_or_default();
    if !policy.contains("[madvise]")
        && let Err(error) = nix::sys::prctl::set_thp_disable(true)
    {
        tracing::info!(%error, "huge pages can't be turned off for this process; it will take more memory");
    }
}

/// Unmaps the pages of code and constants that were used so far; those that are used again come back from the kernel's cache. To get
/// here took 4 MB that an agent never runs again: RocksDB's and C++'s initialisers, and the readers of arguments and YAML.
#[allow(unsafe_code, reason = "madvise takes addresses")]
pub(crate) fn forget_start() {
    for (start, end) in unchanged(&std::fs::read_to_string("/proc/self/smaps").unwrap_or_default()) {
        // SAFETY: the pages are a file's, can't be written and never were, so what is read there stays the same. Nothing that is
        // mapped by now is ever unmapped: the program loads no libraries and maps no files.
        if unsafe { libc::madvise(start as *mut libc::c_void, end - start, libc::MADV_DONTNEED) } != 0 {
            tracing::debug!(error = %std::io::Error::last_os_error(), "code that only the start needed stays in memory");
        }
    }
}

/// The addresses of mappings that hold what their file does, and can't be written. Source: proc_pid_smaps(5).
fn unchanged(smaps: &str) -> Vec<(usize, usize)> {
    let address = |text| usize::from_str_radix(text, 16).ok();
    let (mut found, mut mapping) = (Vec::new(), None);
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [range, "r--p" | "r-xp", _, _, _, file, ..] if file.starts_with('/') => {
                mapping = range.split_once('-').and_then(|(start, end)| address(start).zip(address(end)));
            }
            // Relocations are written before their pages are protected.
            ["Anonymous:", size, _] => found.extend(mapping.take().filter(|_| size == "0")),
            ["Swap:", size, _] if size != "0" => return Vec::new(),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_file_has_too_is_forgotten() {
        let mapping = |range: &str, rights: &str, file: &str, own: u32| {
            format!("{range} {rights} 00000000 fe:00 7 {file}\nRss: 8 kB\nAnonymous: {own} kB\nSwap: 0 kB\n")
        };
        let smaps = [
            mapping("1000-3000", "r-xp", "/bin/keelson", 0),
            mapping("3000-4000", "r--p", "/bin/keelson", 4),
            mapping("4000-5000", "rw-p", "/bin/keelson", 0),
            mapping("5000-6000", "r-xp", "[vdso]", 0),
        ];
        assert_eq!(unchanged(&smaps.concat()), [(0x1000, 0x3000)]);
        assert_eq!(unchanged(&smaps.concat().replace("Swap: 0", "Swap: 4")), [], "what was changed may lie there");
        // It runs on.
        forget_start();
    }
}
