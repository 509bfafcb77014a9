//! What an agent writes down for the next one, as JSON.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Writes a file whole or not at all, and makes its folder. On the way its name ends in `.next`.
pub(crate) fn write_note(file: &Path, what: &impl Serialize) -> io::Result<()> {
    std::fs::create_dir_all(file.parent().unwrap_or(file))?;
    let next = file.with_extension("next");
    let mut new = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
    new.write_all(&serde_json::to_vec(what)?)?;
    new.sync_all()?;
    std::fs::rename(next, file)
}

/// `None` if there is no such file. An error names one that is damaged.
pub(crate) fn read_note<T: DeserializeOwned>(file: &Path) -> io::Result<Option<T>> {
    match std::fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes?).map(Some).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged: {error}", file.display()))
        }),
    }
}
