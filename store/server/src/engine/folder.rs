//! A member's folder: a part that is missing is never taken for a first start.

use std::fs::File;
use std::path::Path;

use raft::eraftpb::ConfState;
use store_core::replica::Log;

use super::OpenError;
use crate::restore::{PART, STATE};
use crate::state::State;
use crate::wal::{self, Wal};
use crate::{identity, private};

/// An empty file that says that there is a log. Beside it: the log may be on a disk of its own, which isn't mounted one day.
const HAS_LOG: &str = "has-log";
/// What etcd keeps its keys in.
const ETCDS: &str = "member/snap/db";

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> OpenError + '_ {
    move |source| OpenError::Folder { path: path.display().to_string(), source }
}

/// Opens the state, or makes a folder with an empty one.
pub(super) fn open_state(data_dir: &Path) -> Result<State, OpenError> {
    if !data_dir.join(identity::FILE).exists() {
        if data_dir.join(ETCDS).exists() {
            return Err(OpenError::Etcds(data_dir.display().to_string()));
        }
        // Clients would be shown an empty store in the place of their backup.
        if data_dir.join(PART).exists() && !data_dir.join(STATE).exists() {
            return Err(OpenError::Unfinished(data_dir.join(PART).display().to_string()));
        }
        // It would be founded again, and its log applied a second time.
        if data_dir.join(HAS_LOG).exists() || wal::is_there(&data_dir.join(wal::FOLDER)) {
            return Err(OpenError::Gone(data_dir.join(identity::FILE).display().to_string()));
        }
    }
    private::folder(data_dir).map_err(failed(data_dir))?;
    Ok(State::open(&data_dir.join(STATE))?)
}

/// Opens the log, or begins one if there never was any: in a new one, votes and acknowledged entries would be forgotten.
pub(super) fn open_log(data_dir: &Path, applied: (u64, u64), conf_state: ConfState) -> Result<(Wal, Log), OpenError> {
    let (folder, mark) = (data_dir.join(wal::FOLDER), data_dir.join(HAS_LOG));
    if mark.exists() && !wal::is_there(&folder) {
        return Err(OpenError::Gone(folder.display().to_string()));
    }
    let opened = wal::open(&folder, applied, conf_state)?;
    if !mark.exists() {
        File::create(&mark).and_then(|_| File::open(data_dir)?.sync_all()).map_err(failed(&mark))?;
    }
    Ok(opened)
}
