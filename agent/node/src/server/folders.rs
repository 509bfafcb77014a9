//! Folders of volumes, which the control plane has made and removed: `PUT` and `DELETE` of `/volumes/NAME`.

use std::io;
use std::path::{Path, PathBuf};

use axum::extract::{Path as Named, State};
use axum::http::StatusCode;

use super::{Refusal, Shared};
use crate::volumes;

/// Where a node keeps volumes.
pub(crate) fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join("volumes")
}

/// A volume's folder; a name leads nowhere else.
fn place(shared: &Shared, name: &str) -> Result<PathBuf, Refusal> {
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || !name.bytes().all(is_name) {
        return Err(Refusal(StatusCode::BAD_REQUEST, format!("{name:?} is no name of a volume")));
    }
    Ok(folder(&shared.data_dir).join(name))
}

async fn work(path: PathBuf, what: &str, work: fn(&Path) -> io::Result<()>) -> Result<(), Refusal> {
    let shown = path.display().to_string();
    let done = tokio::task::spawn_blocking(move || work(&path)).await.map_err(io::Error::other).flatten();
    done.map_err(|error| Refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("{what} {shown}: {error}")))
}

/// Makes the folder, for every user: a pod's may be any.
pub(super) async fn make(State(shared): State<Shared>, Named(name): Named<String>) -> Result<(), Refusal> {
    let make = |path: &Path| {
        std::fs::create_dir_all(path)?;
        volumes::set_mode(path, 0o777)
    };
    work(place(&shared, &name)?, "making", make).await
}

/// Removes the folder and what is in it.
pub(super) async fn remove(State(shared): State<Shared>, Named(name): Named<String>) -> Result<(), Refusal> {
    work(place(&shared, &name)?, "removing", volumes::mounts::remove_tree).await
}
