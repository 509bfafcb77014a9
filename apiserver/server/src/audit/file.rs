//! The audit log's file, and those that it was before.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::Waiting;
use crate::app::unix_now;
use crate::config::AuditLog;

/// How earlier files are called between their names' beginning and end.
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.6f";
const DAY_SECONDS: i64 = 24 * 60 * 60;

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
        if let Err(error) = Self::remove_oldest(settings) {
            tracing::warn!(%error, file = %settings.file.display(), "earlier audit logs can't be removed");
        }
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&settings.file)?;
        let bytes = file.metadata()?.len();
        Ok(Self { settings: settings.clone(), file: BufWriter::new(file), bytes })
    }

    /// Writes lines, until there are no more for now.
    pub(super) fn take(&mut self, lines: impl Iterator<Item = Waiting>) {
        let mut written = Ok(());
        for (line, _room) in lines {
            written = written.and_then(|()| self.write(&line));
        }
        if let Err(error) = written.and_then(|()| self.file.flush()) {
            tracing::error!(%error, file = %self.settings.file.display(), "the audit log can't be written");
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

    /// Renames the file by the time.
    fn put_aside(&self) -> std::io::Result<()> {
        let (folder, start, end) = Self::aside(&self.settings.file);
        let time = jiff::Timestamp::now().strftime(TIME);
        std::fs::rename(&self.settings.file, folder.join(format!("{start}{time}{end}")))
    }

    /// Removes the earlier files that are too many or too old.
    fn remove_oldest(settings: &AuditLog) -> std::io::Result<()> {
        let (folder, start, end) = Self::aside(&settings.file);
        let entries = std::fs::read_dir(&folder)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        // Others may lie here that are called alike.
        let dated = |name: String| {
            let time = jiff::civil::DateTime::strptime(TIME, name.strip_prefix(&start)?.strip_suffix(&end)?).ok()?;
            Some((jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_second(), name))
        };
        let mut earlier: Vec<(i64, String)> = entries.filter_map(dated).collect();
        earlier.sort();
        let extra = match settings.backups_max {
            0 => 0,
            most => earlier.len().saturating_sub(most),
        };
        let expired = match i64::from(settings.days_max) {
            0 => 0,
            days => earlier.partition_point(|(time, _)| unix_now() - time > days * DAY_SECONDS),
        };
        earlier.iter().take(extra.max(expired)).try_for_each(|(_, name)| std::fs::remove_file(folder.join(name)))
    }

    /// The folder of earlier files, and how their names begin and end.
    fn aside(path: &Path) -> (PathBuf, String, String) {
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
        let settings = AuditLog { file: file.clone(), bytes_max: 10, backups_max: 2, days_max: 0 };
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
        let settings = AuditLog { file: file.clone(), bytes_max: 10, backups_max: 2, days_max: 0 };
        let mut log = Log::open(&settings).expect("a log");
        log.write("first").expect("written");
        std::fs::remove_file(&file).expect("deleted");
        log.write("second").and_then(|()| log.file.flush()).expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("a log"), "second\n");
    }

    #[test]
    fn earlier_logs_go_when_their_days_are_over() {
        let dir = tempfile::tempdir().expect("a folder");
        let earlier = [31, 29].map(|days: i64| {
            let time = jiff::Timestamp::from_second(unix_now() - days * DAY_SECONDS).expect("a time");
            let path = dir.path().join(format!("audit-{}.log", time.strftime(TIME)));
            std::fs::write(&path, "").expect("a file");
            path
        });
        for (days_max, left) in [(0, [true, true]), (u32::MAX, [true, true]), (30, [false, true])] {
            let file = dir.path().join("audit.log");
            let settings = AuditLog { file, bytes_max: 10, backups_max: 2, days_max };
            Log::open(&settings).expect("a log");
            assert_eq!(earlier.each_ref().map(|path| path.exists()), left, "{days_max}");
        }
    }

    #[test]
    fn a_dash_names_no_file() {
        let settings = AuditLog { file: "-".into(), bytes_max: 10, backups_max: 1, days_max: 0 };
        let log = Log::open(&settings).expect("a log");
        assert!(std::fs::remove_file("-").is_err(), "a file of that name was made");
        assert_eq!(log.settings.bytes_max, 0, "standard output can't be put aside");
    }

    #[test]
    fn a_log_without_a_size_is_never_put_aside() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("audit.log");
        let settings = AuditLog { file: file.clone(), bytes_max: 0, backups_max: 1, days_max: 0 };
        let mut log = Log::open(&settings).expect("a log");
        ["a", "b", "c"].into_iter().try_for_each(|line| log.write(line)).expect("written");
        log.file.flush().expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("a log"), "a\nb\nc\n");
    }
}
