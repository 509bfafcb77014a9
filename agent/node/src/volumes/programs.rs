//! The node's programs that reach, format and mount disks.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

/// Formatting or checking a large disk takes minutes.
const RUN_MAX: Duration = Duration::from_secs(600);

/// Runs one to its end. No error repeats the arguments: there may be a password among them.
pub(super) async fn output(program: &str, arguments: &[&str]) -> Result<Output, String> {
    let ended = Command::new(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(RUN_MAX, ended).await.map_err(|_| format!("{program} took over {RUN_MAX:?}"))?;
    ended.map_err(|error| format!("running {program}, which the node must have for this volume: {error}"))
}

/// What one prints that succeeds, or ends with one of the `harmless` codes.
pub(super) async fn run(program: &str, arguments: &[&str], harmless: &[i32]) -> Result<String, String> {
    let Output { status, stdout, stderr } = output(program, arguments).await?;
    if status.success() || status.code().is_some_and(|code| harmless.contains(&code)) {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    Err(format!("{program} ended with {status}: {}", String::from_utf8_lossy(&stderr).trim()))
}

/// Mounts a file system of a kind at a folder, which is made.
pub(super) async fn mount(
    (kind, source): (&str, &str),
    options: &[String],
    is_read_only: bool,
    folder: &std::path::Path,
) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|error| format!("making {}: {error}", folder.display()))?;
    // The last option counts.
    let own = options.iter().map(String::as_str).chain(is_read_only.then_some("ro"));
    let options: Vec<&str> = ["defaults"].into_iter().chain(own).collect();
    run("mount", &["-t", kind, "-o", &options.join(","), "--", source, &folder.to_string_lossy()], &[]).await.map(drop)
}
