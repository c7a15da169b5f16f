//! The disk operations that can fail, as a trait, so that tests can inject faults.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

/// Writes to segments and to the state file. The provided methods are those of a real disk.
pub trait Disk: Send {
    /// Writes all of `bytes` at `offset`.
    fn write(&mut self, mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(bytes)
    }

    /// Returns when all written data is durable.
    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    /// Preallocates the first `bytes` of the file, if the system supports that.
    fn reserve(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        reserve(file, bytes)
    }
}

/// The disk as the operating system provides it.
#[derive(Clone, Copy, Debug)]
pub struct RealDisk;

impl Disk for RealDisk {}

#[cfg(target_os = "linux")]
fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        done => Ok(done?),
    }
}

/// On other systems a segment allocates space as it grows.
#[cfg(not(target_os = "linux"))]
fn reserve(_: &File, _: u64) -> io::Result<()> {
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

/// An open directory. Opening it before a change means that a lack of file descriptors cannot leave the change unsynced.
pub(crate) struct Directory(Option<File>);

impl Directory {
    pub(crate) fn open(dir: &Path) -> io::Result<Directory> {
        // Windows cannot open a directory, and orders its changes by itself.
        cfg!(unix).then(|| File::open(dir)).transpose().map(Directory)
    }

    /// Makes the creation, renaming and removal of its files durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), File::sync_all)
    }
}

/// See [`Directory::sync`].
pub(crate) fn sync_directory(dir: &Path) -> io::Result<()> {
    Directory::open(dir)?.sync()
}

/// Whether an error means that the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
