//! Members out of backups: what `snapshot restore` and `snapshot status` do.

use std::path::{Path, PathBuf};

use store_core::membership::Members;
use store_core::wire::BackupHeader;

use crate::backup::{BackupError, beside, io, rename_durably, unpack};
use crate::config::{Config, digest};
use crate::identity::{self, Identity};
use crate::private;
use crate::state::State;

/// The state's folder in a member's.
pub(crate) const STATE: &str = "state";
/// Where in a member's folder all is made before it takes its place.
pub(crate) const PART: &str = "restoring";

/// What a backup holds, as `etcdctl snapshot status` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupStatus {
    /// Hash of all keys with their history.
    pub hash: u32,
    /// The newest revision.
    pub revision: i64,
    /// Keys that are there at it.
    pub keys: u64,
    /// Bytes of the file.
    pub size: u64,
}

/// How a member is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// By how much the revision is raised, so that clients that saw later ones don't see it go back.
    pub bump_revision: i64,
}

/// Reads a backup as a whole and says what it holds.
///
/// # Errors
/// [`BackupError`].
pub fn status(path: &Path) -> Result<BackupStatus, BackupError> {
    let size = std::fs::metadata(path).map_err(io(path))?.len();
    let ending = format!(".{:08x}.unpacked", rand::random::<u32>());
    // Temporary files are often in memory, which is no place for gigabytes. But backups may lie where nothing can be written.
    let folder = new_folder(beside(path, &ending))
        .or_else(|_| new_folder(std::env::temp_dir().join(format!("keelson{ending}"))))?;
    let result = (|| {
        let generation = folder.join("1");
        std::fs::create_dir(&generation).map_err(io(&generation))?;
        let BackupHeader { revision, keys, .. } = unpack(path, &generation)?;
        let state = State::open(&folder)?;
        let hashed = state.hash_kv(0).map_err(|_| crate::StateError::Damaged("its keys can't be hashed"))?;
        Ok(BackupStatus { hash: hashed.hash, revision, keys, size })
    })();
    let _ = std::fs::remove_dir_all(&folder);
    result
}

/// One that is there isn't ours to remove.
fn new_folder(path: PathBuf) -> Result<PathBuf, BackupError> {
    let is_new = private::folder(&path).map_err(io(&path))?;
    if is_new { Ok(path) } else { Err(BackupError::Occupied(path.display().to_string())) }
}

/// Makes the folder of a member out of a backup: of a new cluster that begins with the backup's keys.
///
/// Every member of it is restored from the same file, with settings of its own. One that begins otherwise is of another cluster.
///
/// # Errors
/// [`BackupError`]; then the folder has the whole state or none of it.
pub fn restore(path: &Path, config: &Config, options: &RestoreOptions) -> Result<BackupHeader, BackupError> {
    config.validate_founding()?;
    let target = &config.data_dir;
    let is_new = private::folder(target).map_err(io(target))?;
    // Inside: the folder may be a disk of its own, and keeps its owner and mode.
    let part = target.join(PART);
    let is_spared = |entry: std::fs::DirEntry| entry.file_name() == "lost+found" || entry.file_name() == PART;
    if !std::fs::read_dir(target).map_err(io(target))?.all(|entry| entry.is_ok_and(is_spared)) {
        return Err(BackupError::Occupied(target.display().to_string()));
    }
    if !private::folder(&part).map_err(io(&part))? {
        return Err(BackupError::Unfinished(part.display().to_string()));
    }
    let result = fill(path, &part, config, options).and_then(|header| {
        // The state first: a member that finds no identity founds the same cluster with it.
        [STATE, identity::FILE].iter().try_for_each(|name| rename_durably(&part.join(name), &target.join(name)))?;
        Ok(header)
    });
    let _ = std::fs::remove_dir_all(&part);
    if is_new && result.is_err() {
        // Only if it is empty: a member may have been started in it meanwhile.
        let _ = std::fs::remove_dir(target);
    }
    result
}

fn fill(path: &Path, part: &Path, config: &Config, options: &RestoreOptions) -> Result<BackupHeader, BackupError> {
    let (folder, generation) = (part.join(STATE), part.join(STATE).join("1"));
    private::folder(&folder).and_then(|_| std::fs::create_dir(&generation)).map_err(io(&generation))?;
    let header = unpack(path, &generation)?;
    let members = Members::new(cluster_id(config, &header, options), config.founders());
    let state = State::open(&folder)?;
    state.restore(&members, options.bump_revision)?;
    let id = members.iter().find(|member| member.name == config.name).map_or(0, |member| member.id);
    identity::write(&part.join(identity::FILE), &Identity { id, folder: identity::new_folder(), members })?;
    Ok(header)
}

/// All founders' logs begin with the same index and term, so raft takes their states for the same. Only the number of the cluster
/// keeps those apart that began with other keys, or with none.
fn cluster_id(config: &Config, header: &BackupHeader, options: &RestoreOptions) -> u64 {
    let origin = [header.cluster_id, header.index, header.term];
    let content = [header.keys, header.revision.cast_unsigned(), options.bump_revision.cast_unsigned()];
    digest([config.cluster_id()].into_iter().chain(origin).chain(content).map(|word| word.to_be_bytes().to_vec()))
}
