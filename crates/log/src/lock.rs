//! The file lock that gives one writer exclusive use of a log.

use crate::Error;
use std::fs::{File, TryLockError};
use std::path::Path;

/// Held until it is dropped.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Lock {
    pub(crate) fn take(dir: &Path) -> Result<Lock, Error> {
        let path = dir.join("lock");
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(Error::io("open", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(Lock(file)),
            Err(TryLockError::WouldBlock) => Err(Error::InUse { dir: dir.to_owned() }),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &path)(source)),
        }
    }
}

impl Drop for Lock {
    /// Closing the file is not enough, because a child process that is just being spawned may hold a copy of its
    /// descriptor.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_file_does_not_keep_the_lock() {
        let dir = enroute_testkit::TempDir::new("lock");
        let lock = Lock::take(&dir).unwrap();
        let _copy = lock.0.try_clone().unwrap();
        assert!(matches!(Lock::take(&dir), Err(Error::InUse { .. })));
        drop(lock);
        assert!(Lock::take(&dir).is_ok());
    }
}
