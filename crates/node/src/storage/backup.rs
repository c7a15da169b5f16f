//! Copies a data directory, whether or not a broker runs in it.

use super::gaps::{self, Cause, PendingGap};
use super::{LOG_DIRECTORY, STATE_FILE, copy_owner, copy_owner_to_all, from_log, log_files, start_error, summaries};
use crate::NodeError;
use crate::storage::data_dir::{LOCK, create, failed, require_data_dir};
use enroute_broker::Position;
use serde::Serialize;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Marks a copy that is not complete. The process that writes the copy holds a lock on this file.
const INCOMPLETE: &str = "backup.incomplete";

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
/// written to `TARGET.partial`, verified, and only then renamed. It includes the broker's private key.
///
/// To restore it, start a broker with a copy of the backup as its data directory. That broker reports a gap for
/// whatever the original stored after the backup.
///
/// # Errors
/// [`NodeError::DataDir`], or [`NodeError::Damaged`] if the log is damaged. `target` is then unchanged.
pub fn backup(data_dir: impl AsRef<Path>, target: impl AsRef<Path>) -> Result<BackupReport, NodeError> {
    let source = data_dir.as_ref();
    refuse_incomplete(source)?;
    require_data_dir(source)?;
    let target =
        resolve_target(source, target.as_ref()).map_err(|error| failed("back up to", target.as_ref(), error))?;
    let mut partial = target.clone().into_os_string();
    partial.push(".partial");
    let partial = PathBuf::from(partial);
    let _lock = begin(&partial).map_err(|error| failed("create", &partial, error))?;
    let result = copy(source, &partial).and_then(|report| {
        finish(&partial, &target).map_err(|error| failed("create", &target, error))?;
        Ok(report)
    });
    if result.is_err() {
        // Whatever cannot be removed is still marked as incomplete.
        let _ = remove_partial(&partial);
    }
    result
}

pub(super) fn refuse_incomplete(data_dir: &Path) -> Result<(), NodeError> {
    if !data_dir.join(INCOMPLETE).exists() {
        return Ok(());
    }
    let reason = "it is a backup that was not completed; use a complete one".into();
    Err(NodeError::Damaged { path: data_dir.to_owned(), reason })
}

/// The absolute path of an acceptable target.
fn resolve_target(source: &Path, target: &Path) -> io::Result<PathBuf> {
    let target = std::path::absolute(target)?;
    let existing = target.ancestors().find(|path| path.exists()).unwrap_or(&target);
    if existing.canonicalize()?.starts_with(source.canonicalize()?) {
        return Err(io::Error::other("it is inside the data directory"));
    }
    if !target.exists() {
        return Ok(target.components().collect());
    }
    if target.read_dir()?.next().is_some() {
        return Err(io::Error::new(ErrorKind::AlreadyExists, "it is not empty; choose a new directory"));
    }
    target.canonicalize()
}

/// Creates the directory with its marker, in place of one that an interrupted backup has left.
fn begin(partial: &Path) -> io::Result<File> {
    let lock = |file: File| match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another backup is writing to it")),
        Err(fs::TryLockError::Error(error)) => Err(error),
    };
    if let Ok(marker) = File::open(partial.join(INCOMPLETE)) {
        let _marker = lock(marker)?;
        remove_partial(partial)?;
    }
    create(partial)?;
    if partial.read_dir()?.next().is_some() {
        return Err(io::Error::new(ErrorKind::AlreadyExists, "it exists and is not empty"));
    }
    let marker = lock(File::create_new(partial.join(INCOMPLETE))?)?;
    sync_directory(partial)?;
    Ok(marker)
}

/// Removes the marker last, so that an interruption leaves nothing that looks complete.
fn remove_partial(partial: &Path) -> io::Result<()> {
    for entry in partial.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != INCOMPLETE {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(partial)
}

fn finish(partial: &Path, target: &Path) -> io::Result<()> {
    fs::remove_file(partial.join(INCOMPLETE))?;
    sync_directory(partial)?;
    fs::rename(partial, target)?;
    target.parent().map_or(Ok(()), sync_directory)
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
        // A data directory that is a mount point has a `lost+found`, which only root can read.
        if entry.file_name().to_str().is_some_and(|name| is_skipped(name) || name == "lost+found") {
            continue;
        }
        let (from, to) = (entry.path(), target.join(entry.file_name()));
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

/// Windows cannot open a directory, and orders such changes by itself.
fn sync_directory(dir: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}
