//! The file operations that differ between operating systems. The node and the replicas use them too.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Options that create a file that only its owner can access. On Windows it inherits the rights of its directory.
pub fn private_file() -> OpenOptions {
    #[cfg_attr(not(unix), expect(unused_mut))]
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates a directory and its missing parents, which only their owner can access. The directory may exist.
pub fn create_directory(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

/// An exclusive lock on a file. Dropping it releases the lock and closes the file.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks a file without waiting.
    pub fn take(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock().map(|()| FileLock(file))
    }
}

impl Drop for FileLock {
    /// Closing the file is not enough, because a child process that is just being spawned may hold a copy of its
    /// descriptor.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// An open directory. Opening it before a change means that a lack of file descriptors cannot leave the change unsynced.
pub(crate) struct Directory(Option<File>);

impl Directory {
    pub(crate) fn open(dir: &Path) -> io::Result<Directory> {
        // Windows cannot open a directory, and orders its changes by itself.
        cfg!(unix).then(|| File::open(dir)).transpose().map(Directory)
    }

    /// See [`sync_directory`].
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), File::sync_all).map_err(name_unsupported_sync)
    }
}

/// Makes the creation, renaming and removal of a directory's files durable.
pub fn sync_directory(dir: &Path) -> io::Result<()> {
    Directory::open(dir)?.sync()
}

/// Some shared folders refuse to sync a directory, with an error that says only "Invalid argument".
fn name_unsupported_sync(error: io::Error) -> io::Error {
    if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) {
        return error;
    }
    let reason = "the file system does not support syncing a directory";
    io::Error::new(error.kind(), format!("{reason}: {error}; use a directory on a local disk"))
}

/// Whether a directory is the root of a mounted file system, which cannot be renamed or replaced.
#[cfg(unix)]
pub fn is_mount_point(dir: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    // A bind mount can be on the same device as its parent.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        let status = statx(CWD, dir, AtFlags::empty(), StatxFlags::empty());
        if status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return true;
        }
    }
    matches!((dir.metadata(), dir.join("..").metadata()), (Ok(own), Ok(parent)) if own.dev() != parent.dev())
}

/// Whether a directory is the root of a drive, which cannot be renamed or replaced.
#[cfg(not(unix))]
pub fn is_mount_point(dir: &Path) -> bool {
    dir.canonicalize().is_ok_and(|dir| dir.parent().is_none())
}

#[cfg(target_os = "linux")]
pub(crate) fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        done => Ok(done?),
    }
}

/// On other systems a segment allocates space as it grows.
#[cfg(not(target_os = "linux"))]
pub(crate) fn reserve(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}

/// Drops a file from the page cache, which would hide damage on the disk from the next read.
#[cfg(target_os = "linux")]
pub(crate) fn evict(path: &Path) {
    if let Ok(file) = File::open(path) {
        // This is only advice, and the read reports a file that cannot be used.
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn evict(_: &Path) {}

/// Whether a change of a file's content could also change a file of another name.
#[cfg(unix)]
pub(crate) fn may_have_other_links(metadata: &std::fs::Metadata) -> bool {
    std::os::unix::fs::MetadataExt::nlink(metadata) > 1
}

/// The standard library cannot count the links here.
#[cfg(not(unix))]
pub(crate) fn may_have_other_links(_: &std::fs::Metadata) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Linux's process file system has no sync operation.
    #[cfg(target_os = "linux")]
    #[test]
    fn an_unsupported_directory_sync_is_named() {
        let error = sync_directory(Path::new("/proc")).unwrap_err().to_string();
        assert!(error.contains("does not support syncing a directory") && error.contains("os error 22"), "{error}");
    }

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = enroute_testkit::TempDir::new("lock");
        let take =
            || FileLock::take(File::options().read(true).append(true).create(true).open(dir.join("lock")).unwrap());
        let lock = take().unwrap();
        let _copy = lock.0.try_clone().unwrap();
        assert!(matches!(take(), Err(TryLockError::WouldBlock)));
        drop(lock);
        assert!(take().is_ok());
    }

    #[test]
    fn a_full_disk_is_still_recognized() {
        assert!(crate::disk::is_full(&name_unsupported_sync(ErrorKind::StorageFull.into())));
    }
}
