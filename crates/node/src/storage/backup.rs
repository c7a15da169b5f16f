//! Copies a data directory, whether or not a broker runs in it.

use super::gaps::{self, Cause, PendingGap};
use super::{LOG_DIRECTORY, STATE_FILE, copy_owner_to_all, from_log, log_files, start_error, summaries};
use crate::NodeError;
use crate::platform::{copy_owner, is_replaceable, make_private};
use crate::storage::data_dir::{LOCK, create, failed, require_data_dir};
use enroute_log::platform::{FileLock, sync_directory};
use enroute_types::Position;
use serde::Serialize;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Marks a copy that is not complete. The process that writes the copy holds a lock on this file.
const INCOMPLETE: &str = "backup.incomplete";
/// The root of an empty file system has this directory, which only root can read.
const LOST_AND_FOUND: &str = "lost+found";

/// The result of [`backup`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BackupReport {
    /// The number of log entries in the backup.
    pub entries: u64,
    /// The position of the last one. A broker that is restored from the backup reports everything after it as a gap.
    pub newest: Position,
}

/// Copies a data directory to `target`, which must not exist or be empty. The broker may be running. It blocks.
///
/// The backup has every durable event that was acknowledged before the call and that retention has not deleted. It is
/// written to `TARGET.partial`, verified, and only then renamed. A mount point cannot be replaced, so it is written in
/// place, and has the file `backup.incomplete` until the end. The backup includes the broker's private key.
///
/// To restore it, start a broker with a copy of the backup as its data directory. That broker reports a gap for
/// whatever the original stored after the backup.
///
/// # Errors
/// [`NodeError::DataDir`], or [`NodeError::Damaged`] if the log is damaged. `target` then has no new files.
pub fn backup(data_dir: impl AsRef<Path>, target: impl AsRef<Path>) -> Result<BackupReport, NodeError> {
    let source = data_dir.as_ref();
    refuse_incomplete(source)?;
    require_data_dir(source)?;
    let target = target.as_ref();
    let target = Target::resolve(source, target).map_err(|error| failed("back up to", target, error))?;
    let marker = target.begin().map_err(|error| failed("create", &target.work, error))?;
    match copy(source, &target.work) {
        Ok(report) => target.finish(marker).map(|()| report).map_err(|error| failed("create", &target.path, error)),
        Err(error) => {
            // Whatever cannot be removed is still marked as incomplete.
            let _ = target.discard(marker);
            Err(error)
        }
    }
}

pub(super) fn refuse_incomplete(data_dir: &Path) -> Result<(), NodeError> {
    if !data_dir.join(INCOMPLETE).exists() {
        return Ok(());
    }
    let reason = "it is a backup that was not completed; use a complete one".into();
    Err(NodeError::Damaged { path: data_dir.to_owned(), reason })
}

/// The place of a backup.
struct Target {
    /// The data directory.
    source: PathBuf,
    path: PathBuf,
    /// The directory that is written. It equals `path` if that cannot be replaced.
    work: PathBuf,
}

impl Target {
    fn resolve(source: &Path, target: &Path) -> io::Result<Target> {
        let mut path: PathBuf = std::path::absolute(target)?.components().collect();
        let existing = path.ancestors().find(|path| path.exists()).unwrap_or(&path);
        if existing.canonicalize()?.starts_with(source.canonicalize()?) {
            return Err(io::Error::other("it is inside the data directory"));
        }
        let source = source.to_owned();
        if path.exists() {
            let not_empty = || io::Error::new(ErrorKind::AlreadyExists, "it is not empty; choose a new directory");
            if !is_replaceable(&path) {
                let is_interrupted = path.join(INCOMPLETE).exists();
                let entries = contents(&path)?;
                let target = Target { source, work: path.clone(), path };
                let is_usable = entries.iter().all(|entry| is_interrupted && target.may_have_written(entry));
                return if is_usable { Ok(target) } else { Err(not_empty()) };
            }
            if path.read_dir()?.next().is_some() {
                return Err(not_empty());
            }
            path = path.canonicalize()?;
        }
        Ok(Target { source, work: path.with_added_extension("partial"), path })
    }

    fn finish(&self, marker: FileLock) -> io::Result<()> {
        let finished = remove_marker(&self.work, marker).and_then(|()| sync_directory(&self.work)).and_then(|()| {
            if self.work == self.path {
                return Ok(());
            }
            fs::rename(&self.work, &self.path)?;
            self.path.parent().map_or(Ok(()), sync_directory)
        });
        if finished.is_err() {
            let marker = File::create(self.work.join(INCOMPLETE));
            let _ = marker.and_then(|marker| self.discard(FileLock::take(marker)?));
        }
        finished
    }

    /// Removes the marker last, so that an interruption leaves nothing that looks complete.
    fn discard(&self, marker: FileLock) -> io::Result<()> {
        self.clear()?;
        remove_marker(&self.work, marker)?;
        if self.work == self.path { Ok(()) } else { fs::remove_dir(&self.work) }
    }

    /// Creates the directory with its marker, or empties one that an interrupted backup has left. Returns the locked marker.
    fn begin(&self) -> io::Result<FileLock> {
        let work = &self.work;
        let path = work.join(INCOMPLETE);
        let lock = |file: File| match FileLock::take(file) {
            // A backup that has just finished has removed its marker.
            Ok(marker) if path.exists() => Ok(marker),
            Ok(_) | Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another backup is writing to it")),
            Err(fs::TryLockError::Error(error)) => Err(error),
        };
        if let Ok(marker) = File::open(&path) {
            let marker = lock(marker)?;
            make_private(work);
            return self.clear().map(|()| marker);
        }
        create(work)?;
        if !contents(work)?.is_empty() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "it exists and is not empty"));
        }
        let marker = lock(File::create_new(&path)?)?;
        make_private(work);
        sync_directory(work)?;
        Ok(marker)
    }

    /// Whether a backup may have written an entry of the directory. Others can use a volume too.
    fn may_have_written(&self, entry: &fs::DirEntry) -> bool {
        let name = entry.file_name();
        let stem = name.to_str().map(|name| name.strip_suffix(".new").unwrap_or(name));
        let is_created = stem.is_some_and(|stem| [LOG_DIRECTORY, STATE_FILE, gaps::FILE].contains(&stem));
        self.work != self.path || is_created || self.source.join(name).exists()
    }

    fn clear(&self) -> io::Result<()> {
        let entries = contents(&self.work)?;
        entries.iter().filter(|entry| self.may_have_written(entry)).try_for_each(|entry| {
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path()),
                false => fs::remove_file(entry.path()),
            }
        })
    }
}

/// The entries of a directory, except for the marker and what belongs to the file system.
fn contents(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut entries = dir.read_dir()?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name() != INCOMPLETE && entry.file_name() != LOST_AND_FOUND);
    Ok(entries)
}

/// Closes the marker too, because Windows may keep a removed file in its directory while it is open.
fn remove_marker(work: &Path, _marker: FileLock) -> io::Result<()> {
    fs::remove_file(work.join(INCOMPLETE))
}

fn copy(source: &Path, target: &Path) -> Result<BackupReport, NodeError> {
    // A running broker deletes these once its log has them, so they are read before the log.
    let mut pending = gaps::read(source)?;
    let report = copy_log(source, target)?;
    let is_skipped = |name: &str| [LOCK, LOG_DIRECTORY, STATE_FILE, gaps::FILE, summaries::DIRECTORY].contains(&name);
    copy_directory(source, target, &is_skipped)?;
    pending.push(PendingGap { cause: Cause::Restore, after: report.newest, until: None });
    gaps::write(target, &pending)?;
    for name in [LOG_DIRECTORY, STATE_FILE, gaps::FILE] {
        copy_owner_to_all(source, &target.join(name));
    }
    Ok(report)
}

fn copy_log(source: &Path, target: &Path) -> Result<BackupReport, NodeError> {
    if !log_files(source).exist() {
        return Ok(BackupReport::default());
    }
    let report = log_files(source).copy_to(&log_files(target))?;
    if let Some(damage) = report.damage.first() {
        let file = source.join(damage.file.strip_prefix(target).unwrap_or(&damage.file));
        let error = enroute_log::Error::Damaged { file, offset: damage.offset, cure: damage.reason.into() };
        return Err(start_error(error, source));
    }
    Ok(BackupReport { entries: report.entries, newest: from_log(report.newest) })
}

/// Copies files with their modes. Symbolic links are followed, so that the backup does not depend on other files.
fn copy_directory(source: &Path, target: &Path, is_skipped: &dyn Fn(&str) -> bool) -> Result<(), NodeError> {
    let entries = source.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
    for entry in entries.map_err(|error| failed("read", source, error))? {
        if entry.file_name().to_str().is_some_and(|name| is_skipped(name) || name == LOST_AND_FOUND) {
            continue;
        }
        let from = entry.path();
        let to = target.join(entry.file_name());
        if from.is_dir() {
            create(&to).map_err(|error| failed("create", &to, error))?;
            copy_directory(&from, &to, &|_| false)?;
        } else {
            copy_file(&from, &to).map_err(|error| failed("copy", &from, error))?;
        }
    }
    copy_owner(source, target);
    sync_directory(target).map_err(|error| failed("sync", target, error))
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let opened = from.metadata().and_then(|metadata| metadata.is_file().then(|| File::open(from)).transpose());
    let mut input = match opened {
        Ok(Some(input)) => input,
        // A socket or pipe has no content, and a temporary file may be gone by now.
        Ok(None) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let mut output = File::create_new(to)?;
    output.set_permissions(input.metadata()?.permissions())?;
    io::copy(&mut input, &mut output)?;
    copy_owner(from, to);
    output.sync_all()
}
