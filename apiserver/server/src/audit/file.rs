//! The audit log's file, and those that it was before.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tokio::sync::mpsc;

use super::Waiting;
use crate::config::AuditLog;

/// How earlier files are called between their names' beginning and end.
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.6f";

/// The file, and when it is put aside for another.
pub(super) struct Log {
    settings: AuditLog,
    file: BufWriter<File>,
    bytes: u64,
}

impl Log {
    pub(super) fn open(settings: &AuditLog) -> std::io::Result<Self> {
        if settings.file == Path::new("-") {
            let file = BufWriter::new(File::from(std::io::stdout().as_fd().try_clone_to_owned()?));
            return Ok(Self { settings: AuditLog { bytes_max: 0, ..settings.clone() }, file, bytes: 0 });
        }
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&settings.file)?;
        let bytes = file.metadata()?.len();
        Ok(Self { settings: settings.clone(), file: BufWriter::new(file), bytes })
    }

    /// Writes until nobody sends any more.
    pub(super) fn keep(mut self, mut lines: mpsc::UnboundedReceiver<Waiting>) {
        while let Some(first) = lines.blocking_recv() {
            let mut written = Ok(());
            for (line, _room) in std::iter::once(first).chain(std::iter::from_fn(|| lines.try_recv().ok())) {
                written = written.and_then(|()| self.write(&line));
            }
            if let Err(error) = written.and_then(|()| self.file.flush()) {
                tracing::error!(%error, file = %self.settings.file.display(), "the audit log can't be written");
            }
        }
    }

    fn write(&mut self, line: &str) -> std::io::Result<()> {
        if self.settings.bytes_max > 0 && self.bytes > 0 && self.bytes + line.len() as u64 >= self.settings.bytes_max {
            self.file.flush()?;
            // Somebody may have moved or deleted it. That must not cost every line from now on.
            if let Err(error) = self.put_aside() {
                tracing::warn!(%error, file = %self.settings.file.display(), "a full audit log can't be put aside");
            }
            // If it is still the full one, that is tried again after as much more.
            *self = Self { bytes: 0, ..Self::open(&self.settings)? };
        }
        self.bytes += line.len() as u64 + 1;
        writeln!(self.file, "{line}")
    }

    /// Renames the file by the time, and removes the oldest of those that were.
    fn put_aside(&self) -> std::io::Result<()> {
        let (folder, start, end) = self.aside();
        let time = jiff::Timestamp::now().strftime(TIME);
        std::fs::rename(&self.settings.file, folder.join(format!("{start}{time}{end}")))?;
        let entries = std::fs::read_dir(&folder)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        // Others may lie here that are called alike.
        let is_ours = |name: &String| {
            let time = name.strip_prefix(&start).and_then(|rest| rest.strip_suffix(&end));
            time.is_some_and(|time| jiff::civil::DateTime::strptime(TIME, time).is_ok())
        };
        let mut earlier: Vec<String> = entries.filter(is_ours).collect();
        earlier.sort();
        let extra = match self.settings.backups_max {
            0 => 0,
            most => earlier.len().saturating_sub(most),
        };
        earlier.iter().take(extra).try_for_each(|name| std::fs::remove_file(folder.join(name)))
    }

    /// The folder of earlier files, and how their names begin and end.
    fn aside(&self) -> (PathBuf, String, String) {
        let path = &self.settings.file;
        let part =
            |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default();
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let end = path.extension().map(|end| format!(".{}", end.to_string_lossy())).unwrap_or_default();
        (folder.to_path_buf(), format!("{}-", part(path.file_stem())), end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_is_put_aside_and_the_oldest_go() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("audit.log");
        // Not ours, though it is called alike.
        std::fs::write(dir.path().join("audit-2025.log"), "notes\n").expect("a file");
        let settings = AuditLog { policy: PathBuf::new(), file: file.clone(), bytes_max: 10, backups_max: 2 };
        let mut log = Log::open(&settings).expect("a log");
        for line in ["first", "second", "third", "fourth", "fifth"] {
            log.write(line).expect("written");
        }
        log.file.flush().expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("a log"), "fifth\n");
        let mode = std::os::unix::fs::PermissionsExt::mode(&file.metadata().expect("a file").permissions());
        assert_eq!(mode & 0o777, 0o600, "it may hold what was sent");
        let mut all: Vec<PathBuf> =
            std::fs::read_dir(dir.path()).expect("a folder").flatten().map(|e| e.path()).collect();
        all.sort();
        let texts: Vec<String> = all.iter().map(|path| std::fs::read_to_string(path).expect("a log")).collect();
        assert_eq!(texts, ["notes\n", "third\n", "fourth\n", "fifth\n"]);
    }

    #[test]
    fn a_log_that_was_taken_away_is_begun_anew() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("audit.log");
        let settings = AuditLog { policy: PathBuf::new(), file: file.clone(), bytes_max: 10, backups_max: 2 };
        let mut log = Log::open(&settings).expect("a log");
        log.write("first").expect("written");
        std::fs::remove_file(&file).expect("deleted");
        log.write("second").and_then(|()| log.file.flush()).expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("a log"), "second\n");
    }

    #[test]
    fn a_dash_names_no_file() {
        let settings = AuditLog { policy: PathBuf::new(), file: "-".into(), bytes_max: 10, backups_max: 1 };
        let log = Log::open(&settings).expect("a log");
        assert!(std::fs::remove_file("-").is_err(), "a file of that name was made");
        assert_eq!(log.settings.bytes_max, 0, "standard output can't be put aside");
    }

    #[test]
    fn a_log_without_a_size_is_never_put_aside() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("audit.log");
        let settings = AuditLog { policy: PathBuf::new(), file: file.clone(), bytes_max: 0, backups_max: 1 };
        let mut log = Log::open(&settings).expect("a log");
        ["a", "b", "c"].into_iter().try_for_each(|line| log.write(line)).expect("written");
        log.file.flush().expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("a log"), "a\nb\nc\n");
    }
}
