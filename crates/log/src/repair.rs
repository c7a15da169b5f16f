//! Rewrites damaged segments from their readable writes.
//!
//! Each file is replaced atomically and the state file last, so an interrupted repair can be run again. If the disk has no
//! room for a copy, the file is overwritten instead. An interruption of that can lose more, which the next repair reports.

use crate::check::{Report, Salvage, Survey, head_at, intact_entries};
use crate::disk::{RealDisk, is_full};
use crate::format::{SegmentHeader, Stamp, VERSION, WRITE_HEADER_BYTES, WriteHeader};
use crate::lock::lock_log;
use crate::platform::{create_directory, sync_directory};
use crate::segment::{self, NEW_FILE, SPARE_FILE};
use crate::state::{State, StateFile};
use crate::write_buffer::PAGE_BYTES;
use crate::{Error, LogFiles, Position};
use crc32c::crc32c;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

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
        let path = |source: &Salvage| segment::path(&self.dir, source.number);
        let first = &sources[0];
        let read = |source: &Salvage| match source.checkpoint.is_some() || !source.runs.is_empty() {
            true => fs::read(path(source)),
            false => Ok(Vec::new()),
        };
        let write = |file: File, contents: &mut dyn FnMut(usize) -> io::Result<Vec<u8>>| {
            let mut bytes = contents(0)?;
            let checkpoint = bytes.get(first.checkpoint.clone().unwrap_or_default()).ok_or_else(changed)?;
            // A segment without a header may have had any format.
            let format = sources.iter().map(|source| source.format.unwrap_or(VERSION)).max().unwrap_or(VERSION);
            let mut output = SegmentWriter::create(file, format, first, checkpoint)?;
            for (index, source) in sources.iter().enumerate() {
                output.copy_writes(&if index == 0 { std::mem::take(&mut bytes) } else { contents(index)? }, source)?;
            }
            output.finish(next)
        };
        let existing = || sources.iter().filter(|source| path(source).exists());
        // These files may not exist.
        let _ = fs::remove_file(self.dir.join(SPARE_FILE));
        let copied = existing()
            .try_for_each(|source| keep_original(&path(source), originals, source.number))
            .and_then(|()| write(File::create(self.dir.join(NEW_FILE))?, &mut |index| read(&sources[index])));
        if copied.as_ref().is_err_and(is_full) {
            let mut contents = sources.iter().map(read).collect::<io::Result<Vec<_>>>()?;
            let kept = sources.iter().map(|source| segment::path(originals, source.number));
            for file in kept.chain(sources[1..].iter().rev().map(path)).chain([self.dir.join(NEW_FILE)]) {
                let _ = fs::remove_file(file);
            }
            let _ = fs::remove_dir(originals);
            let file = File::options().write(true).create(true).truncate(false).open(path(first))?;
            write(file, &mut |index| Ok(std::mem::take(&mut contents[index])))?;
            return sync_directory(&self.dir);
        }
        copied?;
        fs::rename(self.dir.join(NEW_FILE), path(first))?;
        sync_directory(&self.dir)?;
        for merged in sources[1..].iter().rev().filter(|source| path(source).exists()) {
            fs::remove_file(path(merged))?;
        }
        sync_directory(&self.dir)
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

struct SegmentWriter {
    file: BufWriter<File>,
    seed: u32,
    offset: u64,
    reached: Position,
}

impl SegmentWriter {
    fn create(file: File, format: u32, first: &Salvage, checkpoint: &[u8]) -> io::Result<SegmentWriter> {
        let (checkpoint_bytes, checkpoint_checksum) = (checkpoint.len() as u32, crc32c(checkpoint));
        let header = SegmentHeader {
            format,
            number: first.number,
            stamp: first.beginning,
            checkpoint_bytes,
            checkpoint_checksum,
        };
        let (mut bytes, seed) = header.encode();
        bytes.extend(checkpoint);
        let mut file = BufWriter::new(file);
        file.write_all(&bytes)?;
        Ok(SegmentWriter { file, seed, offset: bytes.len() as u64, reached: first.beginning.stored })
    }

    fn copy_writes(&mut self, bytes: &[u8], source: &Salvage) -> io::Result<()> {
        for run in &source.runs {
            let mut offset = run.start;
            while offset < run.end {
                let head = head_at(bytes, source.seed, offset).ok_or_else(changed)?;
                let entries = intact_entries(bytes, offset, &head).ok_or_else(changed)?;
                self.write(&head, entries)?;
                offset += WRITE_HEADER_BYTES + entries.len();
            }
        }
        Ok(())
    }

    fn write(&mut self, head: &WriteHeader, entries: &[u8]) -> io::Result<()> {
        self.file.write_all(&head.encode(self.seed, self.offset))?;
        self.file.write_all(entries)?;
        self.offset += (WRITE_HEADER_BYTES + entries.len()) as u64;
        self.reached = head.last;
        Ok(())
    }

    fn finish(mut self, next: Option<Stamp>) -> io::Result<()> {
        // Readers expect a segment to reach the start of the next one. A write without entries bridges the loss.
        if let Some(next) = next.filter(|next| next.stored > self.reached) {
            let stamp = Stamp { stored: self.reached, ..next };
            self.write(&WriteHeader { stamp, last: next.stored, length: 0, checksum: crc32c(&[]) }, &[])?;
        }
        let file = self.file.into_inner()?;
        // An overwritten file has old bytes after the last write.
        file.set_len(self.offset)?;
        file.set_len(self.offset.next_multiple_of(PAGE_BYTES))?;
        file.sync_all()
    }
}
