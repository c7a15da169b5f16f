//! What the log asks of the disk where it can fail. Tests put a disk in its place that does.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

/// Writes to segments. The provided methods are those of a real disk.
pub(crate) trait Disk: Send {
    /// Writes all of `bytes` at `offset`.
    fn write(&mut self, mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(bytes)
    }

    /// Returns when all that was written is on the disk.
    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    /// Takes room for the first `bytes` of the file, where the system can do that.
    fn reserve(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        reserve(file, bytes)
    }
}

pub(crate) struct RealDisk;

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

/// Elsewhere a segment takes its room as it grows.
#[cfg(not(target_os = "linux"))]
fn reserve(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}

/// Returns when files that were created, renamed or removed in `dir` are so on the disk.
pub(crate) fn sync_directory(dir: &Path) -> io::Result<()> {
    // Windows cannot open a directory, and orders such changes by itself.
    if cfg!(unix) { File::open(dir)?.sync_all() } else { Ok(()) }
}

/// Whether the disk took nothing for lack of room.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
