//! Copies a log while its owner appends, adds segments and deletes them.
//!
//! The copy needs no lock. Committed bytes never change, and a segment is renamed before its file is reused. A segment
//! that still has its name after it was read was therefore read intact.

use crate::check::Report;
use crate::disk::RealDisk;
use crate::format::SEGMENT_HEADER_BYTES;
use crate::platform::{create_directory, private_file, sync_directory};
use crate::segment::{self, looks_truncated};
use crate::state::{State, StateFile};
use crate::window::Window;
use crate::write_buffer::PAGE_BYTES;
use crate::{Error, LogFiles};
use std::fs;
use std::io::{self, Write};
use std::path::Path;

impl LogFiles {
    /// Copies the log, which may be open, to an empty location, and returns the [check](LogFiles::check) of the copy.
    ///
    /// The copy has every entry that was committed before the call, unless retention deletes it meanwhile. It then
    /// also has the entries that were committed before that deletion. Damage in the original shows in the report.
    ///
    /// # Errors
    /// As [`LogFiles::check`].
    pub fn copy_to(&self, target: &LogFiles) -> Result<Report, Error> {
        self.copy_with(target, &mut |_| {})
    }

    /// `on_read` is called after each segment was read, which lets tests change the log at the worst moment.
    pub(crate) fn copy_with(&self, target: &LogFiles, on_read: &mut dyn FnMut(u64)) -> Result<Report, Error> {
        let before = self.read_state()?;
        create_directory(&target.dir).map_err(Error::io("create", &target.dir))?;
        let mut numbers = segment::numbers(&self.dir)?;
        // A listing can miss a segment that is added during it, and a later one cannot have the same gap.
        if numbers.windows(2).any(|pair| pair[0] + 1 != pair[1]) {
            numbers = segment::numbers(&self.dir)?;
        }
        let mut copied = Vec::new();
        let mut next = 0;
        // The owner saves what it still needs into the newest segment before it deletes one.
        while self.copy_segments(&numbers, next, &mut copied, target, on_read)? {
            let listed = segment::numbers(&self.dir)?;
            if listed == numbers {
                return Err(Error::io("read", &self.dir)(io::ErrorKind::NotFound.into()));
            }
            // The copy of the last segment may be incomplete by now.
            if let Some(last) = copied.pop() {
                remove(&segment::path(&target.dir, last))?;
                next = last;
            }
            numbers = listed;
            if numbers.first().is_some_and(|first| next < *first) {
                remove_all(&mut copied, target)?;
            }
        }
        sync_directory(&target.dir).map_err(Error::io("sync", &target.dir))?;
        if let Some((before, after)) = before.zip(self.read_state()?) {
            let state = State { first_segment: after.first_segment, oldest: after.oldest, ..before };
            StateFile::new(&target.state)
                .write_synced(&mut RealDisk, &state)
                .map_err(Error::io("write", &target.state))?;
        }
        target.check()
    }

    /// Copies the segments from the number `next` on. Returns whether retention has deleted one before it was read.
    fn copy_segments(
        &self,
        numbers: &[u64],
        next: u64,
        copied: &mut Vec<u64>,
        target: &LogFiles,
        on_read: &mut dyn FnMut(u64),
    ) -> Result<bool, Error> {
        let mut was_overtaken = false;
        for &number in numbers.iter().filter(|number| next <= **number) {
            let (from, to) = (segment::path(&self.dir, number), segment::path(&target.dir, number));
            let outcome = copy_segment(&from, &to, numbers.last() == Some(&number));
            on_read(number);
            if from.try_exists().map_err(Error::io("read", &from))? {
                outcome?;
                copied.push(number);
            } else {
                copied.extend(to.exists().then_some(number));
                // Retention deletes from the front, so the earlier segments are gone too.
                remove_all(copied, target)?;
                was_overtaken = true;
            }
        }
        Ok(was_overtaken)
    }
}

fn remove(path: &Path) -> Result<(), Error> {
    fs::remove_file(path).map_err(Error::io("remove", path))
}

fn remove_all(copied: &mut Vec<u64>, target: &LogFiles) -> Result<(), Error> {
    copied.drain(..).try_for_each(|number| remove(&segment::path(&target.dir, number)))
}

fn copy_segment(from: &Path, to: &Path, is_last: bool) -> Result<(), Error> {
    let end = if is_last { committed_end(from)? } else { None };
    let mut window = Window::open(from)?;
    let mut file = private_file().write(true).create_new(true).open(to).map_err(Error::io("write", to))?;
    let mut write = |piece: &[u8]| file.write_all(piece).map_err(Error::io("write", to));
    let length = window.read_pieces(0..end.unwrap_or(usize::MAX), &mut write)?;
    if end.is_some() {
        write(&vec![0; length.next_multiple_of(PAGE_BYTES as usize) - length])?;
    }
    file.sync_all().map_err(Error::io("write", to))
}

/// The offset after the last complete write of the last segment. Returns `None` for a damaged segment, which is copied
/// whole, for the check to find.
fn committed_end(path: &Path) -> Result<Option<usize>, Error> {
    let mut previous_end = None;
    loop {
        let mut window = Window::open(path)?;
        let Ok((header, seed)) = window.header()? else { return Ok(None) };
        let run = window.read_run(seed, SEGMENT_HEADER_BYTES + header.checkpoint_bytes as usize, header.stamp)?;
        let is_truncated = looks_truncated(window.file_bytes()?, window.byte_at(run.end)?);
        // A later commit means either that the writer overtook this read, or damage. Only damage is still there on the
        // next read.
        let later_commit = window.find_head(seed, run.end, |head| head.stamp.stored > run.stamp.stored)?;
        let is_suspect = is_truncated || later_commit.is_some();
        match previous_end.replace(run.end) {
            None if is_suspect => {}
            Some(previous) if is_suspect && previous == run.end => return Ok(None),
            _ => return Ok(Some(run.end)),
        }
    }
}
