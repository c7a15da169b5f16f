//! The next segment, while it has its temporary name. Recovery deletes such a file, so the log can commit meanwhile.

use crate::Error;
use crate::disk::Disk;
use crate::format::{SEGMENT_HEADER_BYTES, SegmentHeader, Stamp};
use crate::segment::{NEW_FILE, SPARE_FILE, Segment, path};
use crc32c::{crc32c, crc32c_append};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The pieces of a checkpoint are gathered into writes of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// An incomplete segment; see [`Log::draft_segment`](crate::Log::draft_segment). Dropping it frees its space.
#[derive(Debug)]
pub struct Draft {
    file: Arc<File>,
    name: TemporaryName,
    /// The length and the checksum of the checkpoint so far.
    length: usize,
    checksum: u32,
}

/// The pieces that a [`Draft`] had at some moment. They stay readable, and keep their space, after the draft has ended.
#[derive(Debug)]
pub struct Drafted {
    file: Arc<File>,
    path: PathBuf,
    length: usize,
    checksum: u32,
}

impl Drafted {
    /// Reads the pieces from the disk, and verifies them.
    ///
    /// # Errors
    /// [`Error::Io`], also if they have changed.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        let (mut file, mut content) = (&*self.file, vec![0; self.length]);
        let read = file.seek(SeekFrom::Start(SEGMENT_HEADER_BYTES as u64)).and_then(|_| file.read_exact(&mut content));
        let verified = read.and_then(|()| match crc32c(&content) == self.checksum {
            true => Ok(content),
            false => Err(io::Error::other("its checksum is wrong")),
        });
        verified.map_err(Error::io("read", &self.path))
    }
}

#[derive(Debug)]
struct TemporaryName {
    dir: PathBuf,
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        // A complete segment has been renamed.
        let _ = fs::remove_file(self.dir.join(NEW_FILE));
    }
}

impl Draft {
    /// Opens the spare file, or creates a file if there is none.
    pub(crate) fn open(dir: &Path) -> io::Result<Draft> {
        let new = dir.join(NEW_FILE);
        // The spare file may not exist.
        let _ = fs::rename(dir.join(SPARE_FILE), &new);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&new)?;
        Ok(Draft { file: Arc::new(file), name: TemporaryName { dir: dir.to_owned() }, length: 0, checksum: 0 })
    }

    /// The pieces so far.
    pub fn drafted(&self) -> Drafted {
        let (file, path) = (Arc::clone(&self.file), self.name.dir.join(NEW_FILE));
        Drafted { file, path, length: self.length, checksum: self.checksum }
    }

    /// The length of the checkpoint with these further pieces.
    pub(crate) fn length_with(&self, pieces: &[&[u8]]) -> usize {
        self.length + pieces.iter().map(|piece| piece.len()).sum::<usize>()
    }

    /// Writes and syncs further pieces of the checkpoint.
    pub(crate) fn extend(&mut self, disk: &mut dyn Disk, pieces: &[&[u8]]) -> io::Result<()> {
        self.write(disk, pieces)?;
        disk.sync(&self.file)
    }

    fn write(&mut self, disk: &mut dyn Disk, pieces: &[&[u8]]) -> io::Result<()> {
        let (mut chunks, mut buffer) = (pieces.iter().flat_map(|it| it.chunks(WRITE_BYTES)).peekable(), Vec::new());
        while let Some(chunk) = chunks.next() {
            buffer.extend_from_slice(chunk);
            if buffer.len() >= WRITE_BYTES || chunks.peek().is_none() {
                disk.write(&self.file, (SEGMENT_HEADER_BYTES + self.length) as u64, &buffer)?;
                (self.length, self.checksum) = (self.length + buffer.len(), crc32c_append(self.checksum, &buffer));
                buffer.clear();
            }
        }
        Ok(())
    }

    /// Adds the rest of the checkpoint and the header, and renames the segment. The caller must sync the directory.
    pub(crate) fn finish(
        mut self,
        disk: &mut dyn Disk,
        format: u32,
        number: u64,
        stamp: Stamp,
        rest: &[&[u8]],
        reserve_bytes: u64,
    ) -> io::Result<(Segment, Arc<File>)> {
        let reserve_bytes = reserve_bytes.max((SEGMENT_HEADER_BYTES + self.length_with(rest)) as u64);
        if self.file.metadata()?.len() > reserve_bytes {
            self.file.set_len(reserve_bytes)?;
        }
        disk.reserve(&self.file, reserve_bytes)?;
        self.write(disk, rest)?;
        let (checkpoint_bytes, checkpoint_checksum) = (self.length as u32, self.checksum);
        let header = SegmentHeader { format, number, stamp, checkpoint_bytes, checkpoint_checksum };
        let (bytes, seed) = header.encode();
        disk.write(&self.file, 0, &bytes)?;
        disk.sync(&self.file)?;
        fs::rename(self.name.dir.join(NEW_FILE), path(&self.name.dir, number))?;
        Ok((Segment::new(&header, seed, reserve_bytes), self.file))
    }
}
