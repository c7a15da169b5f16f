//! Rewrites damaged segments from their readable writes.
//!
//! Each file is replaced atomically and the state file last, so an interrupted repair can be run again. If the disk has no
//! room for a copy, the file is overwritten instead. An interruption of that can lose more, which the next repair reports.

use crate::check::{Report, Salvage, Survey};
use crate::disk::{RealDisk, is_full};
use crate::drain::Drain;
use crate::format::{SEGMENT_HEADER_BYTES, SegmentHeader, Stamp, VERSION, WRITE_HEADER_BYTES, WriteHeader};
use crate::lock::lock_log;
use crate::platform::{create_directory, sync_directory};
use crate::segment::{self, NEW_FILE, SPARE_FILE};
use crate::state::{State, StateFile};
use crate::write_buffer::PAGE_BYTES;
use crate::{Error, LogFiles, Position};
use crc32c::{Crc32cWriter, crc32c};
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

/// The size of the buffers for reading and for writing.
const BUFFER_BYTES: usize = 64 << 10;

impl LogFiles {
    /// Makes a damaged log usable again, with every entry that is still readable. An intact log is left unchanged.
    ///
    /// The original of each segment that changes is kept in the directory `originals`, if the disk has room.
    /// The repaired log no longer
    /// shows what it has lost, so store the losses of [`LogFiles::check`] first.
    ///
    /// # Errors
    /// As [`LogFiles::check`], and [`Error::InUse`].
    pub fn repair(&self, originals: &Path) -> Result<Report, Error> {
        create_directory(&self.dir).map_err(Error::io("create", &self.dir))?;
        let _lock = lock_log(&self.dir)?;
        let mut survey = Survey::of(self)?;
        if !survey.report.damage.is_empty() {
            if survey.segments.is_empty() {
                survey.segments.push(Salvage { number: 1, is_damaged: true, ..Salvage::default() });
            }
            self.rewrite_segments(&survey, originals).map_err(Error::io("repair", &self.dir))?;
            let written = StateFile::new(&self.state).write_synced(&mut RealDisk, &state_after(&survey));
            written.map_err(Error::io("write", &self.state))?;
        }
        Ok(survey.report)
    }

    fn rewrite_segments(&self, survey: &Survey<'_>, originals: &Path) -> io::Result<()> {
        let (sealed, active) = survey.segments.split_at(survey.base());
        for (segment, next) in sealed.iter().zip(&survey.segments[1..]) {
            if segment.is_damaged || segment.end.stored < next.beginning.stored {
                self.rewrite(std::slice::from_ref(segment), Some(next.beginning), originals)?;
            }
        }
        // Recovery reads only the last segment, so everything after the newest usable checkpoint has to be in it.
        if active.len() > 1 || active[0].is_damaged {
            self.rewrite(active, None, originals)?;
        }
        Ok(())
    }

    /// Replaces segments by one with the number and checkpoint of the first. `next` is the start of the following one.
    fn rewrite(&self, sources: &[Salvage], next: Option<Stamp>, originals: &Path) -> io::Result<()> {
        // This file may not exist.
        let _ = fs::remove_file(self.dir.join(SPARE_FILE));
        match self.write_copy(sources, next, originals) {
            Ok(()) => {
                fs::rename(self.dir.join(NEW_FILE), self.path_of(&sources[0]))?;
                sync_directory(&self.dir)?;
            }
            Err(error) if is_full(&error) => self.overwrite(sources, next, originals)?,
            Err(error) => return Err(error),
        }
        for merged in sources[1..].iter().rev().map(|source| self.path_of(source)).filter(|path| path.exists()) {
            fs::remove_file(merged)?;
        }
        sync_directory(&self.dir)
    }

    /// Keeps the originals, and writes their replacement under a temporary name.
    fn write_copy(&self, sources: &[Salvage], next: Option<Stamp>, originals: &Path) -> io::Result<()> {
        for source in sources.iter().filter(|source| self.path_of(source).exists()) {
            keep_original(&self.path_of(source), originals, source.number)?;
        }
        let mut output = SegmentWriter::create(File::create(self.dir.join(NEW_FILE))?, sources)?;
        output.copy_first(&self.path_of(&sources[0]), &sources[0])?;
        for source in sources[1..].iter().filter(|source| !source.runs.is_empty()) {
            output.copy_writes(&mut SegmentReader::new(File::open(self.path_of(source))?), source)?;
        }
        output.finish(next)
    }

    /// Writes the replacement over the first source, which needs no free space. A write of that source can only move
    /// towards the start of the file, so it replaces bytes that have been read. The others shrink as they are read.
    pub(crate) fn overwrite(&self, sources: &[Salvage], next: Option<Stamp>, originals: &Path) -> io::Result<()> {
        let kept = sources.iter().map(|source| segment::path(originals, source.number));
        let unusable = sources[1..].iter().filter(|source| source.runs.is_empty()).map(|source| self.path_of(source));
        // These files may not exist.
        for file in kept.chain(unusable).chain([self.dir.join(NEW_FILE)]) {
            let _ = fs::remove_file(file);
        }
        let _ = fs::remove_dir(originals);
        let path = self.path_of(&sources[0]);
        let file = File::options().write(true).create(true).truncate(false).open(&path)?;
        let mut output = SegmentWriter::create(file, sources)?;
        output.copy_first(&path, &sources[0])?;
        for source in sources[1..].iter().filter(|source| !source.runs.is_empty()) {
            output.copy_writes(&mut SegmentReader::new(Drain::open(&self.path_of(source))?), source)?;
        }
        output.finish(next)
    }

    fn path_of(&self, source: &Salvage) -> PathBuf {
        segment::path(&self.dir, source.number)
    }
}

fn state_after(survey: &Survey<'_>) -> State {
    let (first, active) = (&survey.segments[0], &survey.segments[survey.base()..]);
    let end = active.iter().rfind(|segment| !segment.runs.is_empty()).map_or(active[0].beginning, |last| last.end);
    // Running time must not go back, even though entries are lost.
    let time = survey.state.map(|state| state.stamp).filter(|stamp| stamp.running > end.running).unwrap_or(end);
    State {
        first_segment: first.number,
        last_segment: active[0].number,
        oldest: first.beginning.stored,
        stamp: Stamp { stored: end.stored, ..time },
        ..survey.state.unwrap_or_default()
    }
}

fn keep_original(path: &Path, originals: &Path, number: u64) -> io::Result<()> {
    create_directory(originals)?;
    let kept = segment::path(originals, number);
    if !kept.exists() && fs::hard_link(path, &kept).is_err() {
        fs::copy(path, &kept)?;
        // Windows syncs only a file that is open for writing.
        File::options().write(true).open(&kept)?.sync_all()?;
    }
    sync_directory(originals)
}

fn changed() -> io::Error {
    io::Error::other("a segment changed during the repair")
}

/// Reads a damaged segment from front to back.
struct SegmentReader<R> {
    file: BufReader<R>,
    offset: usize,
}

impl<R: Read> SegmentReader<R> {
    fn new(file: R) -> SegmentReader<R> {
        SegmentReader { file: BufReader::with_capacity(BUFFER_BYTES, file), offset: 0 }
    }

    /// Copies the bytes up to an offset.
    fn copy_until(&mut self, end: usize, to: &mut impl Write) -> io::Result<()> {
        let length = end.checked_sub(self.offset).ok_or_else(changed)? as u64;
        let copied = io::copy(&mut self.file.by_ref().take(length), to)?;
        self.offset = end;
        if copied == length { Ok(()) } else { Err(changed()) }
    }

    fn skip_until(&mut self, end: usize) -> io::Result<()> {
        self.copy_until(end, &mut io::sink())
    }

    /// Copies the bytes up to an offset, and verifies them.
    fn copy_verified(&mut self, end: usize, checksum: u32, to: impl Write) -> io::Result<()> {
        let mut to = Crc32cWriter::new(to);
        self.copy_until(end, &mut to)?;
        if to.crc32c() == checksum { Ok(()) } else { Err(changed()) }
    }

    fn read_head(&mut self, seed: u32) -> io::Result<WriteHeader> {
        let mut bytes = [0; WRITE_HEADER_BYTES];
        self.file.read_exact(&mut bytes)?;
        let head = WriteHeader::decode(&bytes, seed, self.offset as u64).ok_or_else(changed)?;
        self.offset += WRITE_HEADER_BYTES;
        Ok(head)
    }
}

struct SegmentWriter {
    file: BufWriter<File>,
    seed: u32,
    offset: u64,
    reached: Position,
}

impl SegmentWriter {
    /// Writes the header of the segment that replaces the sources.
    fn create(file: File, sources: &[Salvage]) -> io::Result<SegmentWriter> {
        let first = &sources[0];
        let header = SegmentHeader {
            // A segment without a header may have had any format.
            format: sources.iter().map(|source| source.format.unwrap_or(VERSION)).max().unwrap_or(VERSION),
            number: first.number,
            stamp: first.beginning,
            checkpoint_bytes: first.checkpoint.as_ref().map_or(0, |range| range.len() as u32),
            checkpoint_checksum: first.checkpoint_checksum,
        };
        let (bytes, seed) = header.encode();
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        file.write_all(&bytes)?;
        Ok(SegmentWriter { file, seed, offset: SEGMENT_HEADER_BYTES as u64, reached: first.beginning.stored })
    }

    /// Copies the checkpoint and the writes of the first source.
    fn copy_first(&mut self, path: &Path, source: &Salvage) -> io::Result<()> {
        if source.checkpoint.is_none() && source.runs.is_empty() {
            return Ok(());
        }
        let mut input = SegmentReader::new(File::open(path)?);
        if let Some(checkpoint) = &source.checkpoint {
            input.skip_until(checkpoint.start)?;
            input.copy_verified(checkpoint.end, source.checkpoint_checksum, &mut self.file)?;
            self.offset += checkpoint.len() as u64;
        }
        self.copy_writes(&mut input, source)
    }

    fn copy_writes(&mut self, input: &mut SegmentReader<impl Read>, source: &Salvage) -> io::Result<()> {
        for run in &source.runs {
            input.skip_until(run.start)?;
            while input.offset < run.end {
                let head = input.read_head(source.seed)?;
                self.write_head(&head)?;
                input.copy_verified(input.offset + head.length as usize, head.checksum, &mut self.file)?;
            }
        }
        Ok(())
    }

    /// Begins a write. Its entries must follow.
    fn write_head(&mut self, head: &WriteHeader) -> io::Result<()> {
        self.file.write_all(&head.encode(self.seed, self.offset))?;
        self.offset += WRITE_HEADER_BYTES as u64 + head.length;
        self.reached = head.last;
        Ok(())
    }

    fn finish(mut self, next: Option<Stamp>) -> io::Result<()> {
        // Readers expect a segment to reach the start of the next one. A write without entries bridges the loss.
        if let Some(next) = next.filter(|next| next.stored > self.reached) {
            let stamp = Stamp { stored: self.reached, ..next };
            self.write_head(&WriteHeader { stamp, last: next.stored, length: 0, checksum: crc32c(&[]) })?;
        }
        let file = self.file.into_inner()?;
        // An overwritten file has old bytes after the last write.
        file.set_len(self.offset)?;
        file.set_len(self.offset.next_multiple_of(PAGE_BYTES))?;
        file.sync_all()
    }
}
