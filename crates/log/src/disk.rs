//! The disk operations that can fail, as a trait, so that tests can inject faults.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};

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
        crate::platform::reserve(file, bytes)
    }
}

/// The disk as the operating system provides it.
#[derive(Clone, Copy, Debug)]
pub struct RealDisk;

impl Disk for RealDisk {}

/// Whether an error means that the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
