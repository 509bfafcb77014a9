//! Folders and files that hold keys and values are their owner's alone, as etcd's.

use std::fs::{DirBuilder, File};
use std::io::Result;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Makes a folder, durably, and those above it as anybody would. One that is there stays as it is; returns whether it is new.
pub(crate) fn folder(path: &Path) -> Result<bool> {
    if path.is_dir() {
        return Ok(false);
    }
    let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::fs::create_dir_all(above)?;
    DirBuilder::new().mode(0o700).create(path)?;
    // One that may be written but not read can't be synced.
    File::open(above).map_or(Ok(()), |above| above.sync_all())?;
    Ok(true)
}

/// Makes an empty file for a backup that only its owner can read, in place of any other of its name.
///
/// # Errors
/// What the system says.
pub fn file(path: &Path) -> Result<File> {
    // One that is there would keep its mode, and may be a link. If it stays, that is told below.
    let _ = std::fs::remove_file(path);
    File::options().write(true).create_new(true).mode(0o600).open(path)
}
