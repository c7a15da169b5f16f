//! Backs up a replica by copying its directory and detaching the copy.

use super::convert::copy_owner;
use super::directory::{IDENTITY, Identity, KEY, ROOT};
use super::state::{MANIFEST, STATE, log_files};
use super::{Directory, Disk, RaftLog};
use crate::Error;
use enroute_log::platform::is_mount_point;
use enroute_node::BackupReport;
use std::fs;
use std::path::{Path, PathBuf};

/// A running replica can purge or install a snapshot between two parts of the copy, which then do not fit together.
const ATTEMPTS: u32 = 3;
/// Marks the working directory as an incomplete backup, in which no broker starts.
const INCOMPLETE: &str = "backup.incomplete";

/// Copies the data of a replica, which may be running, to `target`, which must not exist or be empty. It blocks.
///
/// The result is a backup of a single broker, as [`enroute_node::backup`] makes it, with every entry that this replica
/// had stored before the call. A working copy in `TARGET.replica` needs the same space again meanwhile.
///
/// # Errors
/// [`Error::Damaged`], [`Error::Directory`], [`Error::Io`], [`Error::Node`]. `target` is then unchanged.
pub fn backup(data_dir: &Path, target: &Path) -> Result<BackupReport, Error> {
    let disk = Disk::real();
    Identity::read(&data_dir.join(ROOT))?.require_settled(data_dir)?;
    let work = working_directory(data_dir, target)?;
    let lock = Directory::lock(disk.clone(), &work)?;
    fs::write(work.join(INCOMPLETE), "").map_err(Error::io("write to", &work))?;
    let copy = work.join("copy");
    let mut detached = detached_copy(&disk, data_dir, &copy);
    for _ in 1..ATTEMPTS {
        detached = detached.or_else(|_| detached_copy(&disk, data_dir, &copy));
    }
    let report = detached.and_then(|()| {
        copy_owner(data_dir, &copy);
        Ok(enroute_node::backup(&copy, target)?)
    });
    // The marker goes last, so that the next backup recognizes what an interruption leaves.
    let removed = disk.remove(&copy);
    // Windows may not remove a directory while a file in it is open.
    drop(lock);
    let removed = removed.and_then(|()| disk.remove(&work));
    report.and_then(|report| removed.map(|()| report)).map_err(|mut error| {
        if let Error::Damaged { path, .. } | Error::Directory { path, .. } = &mut error
            && let Ok(inner) = path.strip_prefix(&copy)
        {
            *path = data_dir.join(inner);
        }
        error
    })
}

/// Checks the target before any work is done, and returns the directory beside it.
fn working_directory(data_dir: &Path, target: &Path) -> Result<PathBuf, Error> {
    let resolve = |path: &Path| path.canonicalize().map_err(Error::io("read", path));
    let target: PathBuf = std::path::absolute(target).map_err(Error::io("back up to", target))?.components().collect();
    if resolve(target.ancestors().find(|path| path.exists()).unwrap_or(&target))?.starts_with(resolve(data_dir)?) {
        return Err(Error::refused(&target, "it is inside the data directory", "choose another directory"));
    }
    if is_mount_point(&target) {
        let reason = "it is a mount point, and a replica's backup needs a working directory beside its target";
        return Err(Error::refused(&target, reason, "choose a new directory inside it"));
    }
    let work = target.with_added_extension("replica");
    let has_files = |path: &Path| path.read_dir().is_ok_and(|mut files| files.next().is_some());
    if has_files(&target) {
        return Err(Error::refused(&target, "it is not empty", "choose a new directory"));
    }
    if has_files(&work) && !work.join(INCOMPLETE).exists() {
        return Err(Error::refused(&work, "the backup needs this name, and it is not empty", "choose another target"));
    }
    Ok(work)
}

/// Copies the manifest before the two logs, which have to reach at least as far.
fn detached_copy(disk: &Disk, data_dir: &Path, copy: &Path) -> Result<(), Error> {
    let (from, to) = (data_dir.join(ROOT), copy.join(ROOT));
    disk.remove(copy)?;
    disk.create_dir(&to.join(STATE))?;
    for name in [Path::new(IDENTITY), Path::new(KEY), &Path::new(STATE).join(MANIFEST)] {
        fs::copy(from.join(name), to.join(name)).map_err(Error::io("copy", &from.join(name)))?;
    }
    // The Raft log comes first, because the replica may purge it during the much longer copy of the event log.
    let logs =
        [(RaftLog::files(&from), RaftLog::files(&to)), (log_files(&from.join(STATE)), log_files(&to.join(STATE)))];
    for (from, to) in logs {
        if let Some(damage) = from.copy_to(&to)?.damage.first() {
            return Err(Error::damaged(&damage.file, damage.reason));
        }
    }
    Directory::lock(disk.clone(), copy)?.detach().map(drop)
}
