//! The file lock that gives one writer exclusive use of a log.

use crate::Error;
use crate::platform::FileLock;
use std::fs::{File, TryLockError};
use std::path::Path;

/// Locks the log in `dir` until the result is dropped.
pub(crate) fn lock_log(dir: &Path) -> Result<FileLock, Error> {
    let path = dir.join("lock");
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    FileLock::take(file.map_err(Error::io("open", &path))?).map_err(|error| match error {
        TryLockError::WouldBlock => Error::InUse { dir: dir.to_owned() },
        TryLockError::Error(source) => Error::io("lock", &path)(source),
    })
}
