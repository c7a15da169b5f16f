//! Reads a whole log, and finds its damage and every write that is still readable.

use crate::format::{HeaderError, SEGMENT_HEADER_BYTES, SegmentHeader, Stamp, VERSION, WriteHeader, first_position};
use crate::segment::{self, MISSING, TRUNCATED, looks_truncated};
use crate::state::State;
use crate::window::Window;
use crate::write_buffer::WRITE_BYTES;
use crate::{Entry, Error, LogFiles, Position};
use crc32c::crc32c;
use std::ops::Range;
use std::path::PathBuf;

/// A larger jump in the segment numbers comes from a foreign file, not from lost segments.
const MAX_MISSING_SEGMENTS: u64 = 65_536;

/// The result of reading a whole log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of segment files.
    pub segments: u64,
    /// The number of readable entries.
    pub entries: u64,
    /// The position of the last readable entry.
    pub newest: Position,
    /// Whether the state file holds the closing record of a clean stop.
    pub was_closed: bool,
    /// Whether the log ends with an incomplete write. That write was never acknowledged, so it is not damage.
    pub is_torn: bool,
    /// The damage. The log is intact if there is none.
    pub damage: Vec<Damage>,
    /// The ranges of entries that cannot be recovered, in order.
    pub losses: Vec<Loss>,
    /// Whether the newest checkpoint is lost, so that recovery has to start from an earlier one.
    pub uses_earlier_checkpoint: bool,
    /// Whether recovery lacks something: entries after its checkpoint, or any checkpoint at all.
    pub is_recovery_incomplete: bool,
}

/// One damaged place.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The segment.
    pub file: PathBuf,
    /// The offset of the damage in the file.
    pub offset: u64,
    /// A description.
    pub reason: &'static str,
}

/// A range of lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// The last position before the loss.
    pub after: Position,
    /// The last position that may be lost, or `None` if the end of the log is lost.
    pub until: Option<Position>,
}

/// The usable parts of one segment.
#[derive(Default)]
pub(crate) struct Salvage {
    /// `None` if the header is unreadable.
    pub(crate) format: Option<u32>,
    pub(crate) number: u64,
    pub(crate) seed: u32,
    pub(crate) beginning: Stamp,
    /// The location of the checkpoint, if it is intact.
    pub(crate) checkpoint: Option<Range<usize>>,
    /// The checksum of an intact checkpoint, and otherwise that of an empty one, which is zero.
    pub(crate) checkpoint_checksum: u32,
    /// Runs of consecutive intact writes.
    pub(crate) runs: Vec<Range<usize>>,
    /// The stamp after the last intact write.
    pub(crate) end: Stamp,
    pub(crate) is_damaged: bool,
}

/// A [`Report`], and the details that a repair needs.
pub(crate) struct Survey<'a> {
    files: &'a LogFiles,
    pub(crate) state: Option<State>,
    pub(crate) report: Report,
    /// One for each number from the first existing segment to the last.
    pub(crate) segments: Vec<Salvage>,
    /// The position up to which entries are accounted for, as readable or as lost.
    pub(crate) reached: Stamp,
}

impl LogFiles {
    /// Reads the whole log and verifies every checksum. It changes nothing. The log must not be open for writing.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::Io`]; [`Error::Damaged`] only for a file that cannot belong to this log.
    pub fn check(&self) -> Result<Report, Error> {
        Survey::of(self).map(|survey| survey.report)
    }

    /// As [`LogFiles::check`], and passes on what the log would recover after a repair: its checkpoint, and then the
    /// entries of each later write. Only this project's driver uses it, and it may change.
    #[doc(hidden)]
    pub fn check_and_read(
        &self,
        take_checkpoint: impl FnOnce(Vec<u8>),
        mut take_entries: impl FnMut(Vec<Entry>),
    ) -> Result<Report, Error> {
        let survey = Survey::of(self)?;
        let is_intact = survey.report.damage.is_empty();
        let first = if is_intact { survey.segments.len().saturating_sub(1) } else { survey.base() };
        let active = &survey.segments[first..];
        let open = |segment: &Salvage| Window::open(&segment::path(&self.dir, segment.number));
        if let Some(base) = active.first()
            && let Some(range) = base.checkpoint.clone()
        {
            take_checkpoint(open(base)?.copy(range)?);
        }
        for segment in active {
            for run in &segment.runs {
                open(segment)?.read_writes(segment.seed, run.clone(), &mut take_entries)?;
            }
        }
        Ok(survey.report)
    }
}

impl Survey<'_> {
    pub(crate) fn of(files: &LogFiles) -> Result<Survey<'_>, Error> {
        let (state, numbers) = (files.read_state()?, segment::numbers(&files.dir)?);
        let was_closed = state.is_some_and(|state| state.is_closed);
        let report = Report { segments: numbers.len() as u64, was_closed, ..Report::default() };
        let mut survey = Survey { files, state, report, segments: Vec::new(), reached: Stamp::default() };
        let (first, last) = (numbers.first().copied().unwrap_or(0), numbers.last().copied().unwrap_or(0));
        let start = state.filter(|state| state.knows_start(last) && (state.first_segment <= first || first == 0));
        if let Some(state) = start {
            survey.reached.stored = state.oldest;
            if state.first_segment < first {
                survey.note_damage(state.first_segment, 0, MISSING);
            }
        }
        let is_end_missing = state.is_some_and(|state| state.last_segment > last);
        for &number in &numbers {
            survey.add_missing_before(number)?;
            survey.scan(number, number == first && start.is_none(), number == last && !is_end_missing)?;
        }
        if let Some(state) = state.filter(|_| is_end_missing) {
            survey.note_damage(state.first_segment.max(last + 1), 0, MISSING);
            survey.lose_end();
        }
        survey.assess_recovery(is_end_missing);
        Ok(survey)
    }

    /// The index of the segment whose checkpoint recovery starts from. A repair leaves an empty checkpoint in place of
    /// a lost one, so an empty one counts only at the start of the log.
    pub(crate) fn base(&self) -> usize {
        let has_checkpoint = |segment: &Salvage| segment.checkpoint.as_ref().is_some_and(|bytes| !bytes.is_empty());
        self.segments.iter().rposition(has_checkpoint).unwrap_or(0)
    }

    fn assess_recovery(&mut self, is_end_missing: bool) {
        if self.report.damage.is_empty() {
            return;
        }
        let index = self.base();
        let Some(base) = self.segments.get(index) else {
            self.report.is_recovery_incomplete = true;
            return;
        };
        let lacks_checkpoint = base.checkpoint.is_none() && base.number > 1;
        let is_after_base = |loss: &Loss| loss.until.is_none_or(|until| until > base.beginning.stored);
        self.report.uses_earlier_checkpoint = is_end_missing || index + 1 < self.segments.len();
        self.report.is_recovery_incomplete = lacks_checkpoint || self.report.losses.iter().any(is_after_base);
    }

    fn add_missing_before(&mut self, number: u64) -> Result<(), Error> {
        let next = self.segments.last().map_or(number, |previous| previous.number + 1);
        if number - next > MAX_MISSING_SEGMENTS {
            let cure = "its number is far beyond those of the other segments; move the file away".into();
            return Err(Error::Damaged { file: segment::path(&self.files.dir, number), offset: 0, cure });
        }
        for number in next..number {
            self.push(number);
            self.note_damage(number, 0, MISSING);
        }
        Ok(())
    }

    /// Reads one segment. With `is_start`, nothing is known about earlier entries. With `is_last`, a write may be torn.
    fn scan(&mut self, number: u64, is_start: bool, is_last: bool) -> Result<(), Error> {
        let path = segment::path(&self.files.dir, number);
        let mut window = Window::open(&path)?;
        let first_write = match window.header()? {
            Err(HeaderError::Newer(version)) => return Err(Error::NewerFormat { file: path, version, known: VERSION }),
            Ok((header, seed)) if header.stamp.stored >= self.reached.stored => {
                if !is_start {
                    self.end_previous_segment(header.stamp.stored);
                }
                self.reached = header.stamp;
                self.push(number).seed = seed;
                self.current().format = Some(header.format);
                Some(self.check_checkpoint(&header, &mut window)?)
            }
            Ok(_) | Err(HeaderError::Damaged) => {
                self.push(number).seed = guess_seed(&mut window)?;
                self.note_damage(number, 0, "the header is unreadable");
                None
            }
        };
        let end = self.scan_writes(&mut window, first_write, is_last)?;
        let file_bytes = window.file_bytes()?;
        let is_truncated = match self.state {
            Some(state) => state.stamp.stored > self.reached.stored,
            None => first_write.is_none() || looks_truncated(file_bytes, window.byte_at(end)?),
        };
        if is_last && is_truncated {
            self.note_damage(number, end.min(file_bytes as usize), TRUNCATED);
            self.lose_end();
        }
        Ok(())
    }

    /// The next segment says that entries up to `stored` precede it.
    fn end_previous_segment(&mut self, stored: Position) {
        if stored > self.reached.stored {
            if let Some(previous) = self.segments.last().filter(|previous| !previous.is_damaged) {
                let (number, end) = (previous.number, previous.runs.last().map_or(SEGMENT_HEADER_BYTES, |run| run.end));
                self.note_damage(number, end, TRUNCATED);
            }
            self.lose_until(stored);
        }
    }

    /// Returns the offset of the first write.
    fn check_checkpoint(&mut self, header: &SegmentHeader, window: &mut Window) -> Result<usize, Error> {
        let (number, end) = (self.current().number, SEGMENT_HEADER_BYTES + header.checkpoint_bytes as usize);
        if header.number != number {
            self.note_damage(number, 0, "the file has the name of another segment");
        }
        if window.checksum(SEGMENT_HEADER_BYTES..end)? == Some(header.checkpoint_checksum) {
            self.current().checkpoint = Some(SEGMENT_HEADER_BYTES..end);
            self.current().checkpoint_checksum = header.checkpoint_checksum;
        } else {
            self.note_damage(number, SEGMENT_HEADER_BYTES, "the checkpoint is unreadable");
        }
        Ok(end)
    }

    /// Collects the intact writes, and returns the offset after the last one.
    fn scan_writes(&mut self, window: &mut Window, first_write: Option<usize>, is_last: bool) -> Result<usize, Error> {
        let (number, seed) = (self.current().number, self.current().seed);
        let mut offset = first_write.unwrap_or(0);
        loop {
            let run = window.read_run(seed, offset, self.reached)?;
            if run.end > offset {
                self.current().runs.push(offset..run.end);
                self.current().end = run.stamp;
                self.reached = run.stamp;
                offset = run.end;
                self.report.entries += run.entries;
                self.report.newest = run.stamp.stored;
            }
            let reached = self.reached.stored;
            let Some((nearest, nearest_head)) = window.find_head(seed, offset, |head| head.last > reached)? else {
                return Ok(offset);
            };
            if is_last && first_write.is_some() && !self.was_acknowledged(window, seed, nearest)? {
                self.report.is_torn = true;
                return Ok(offset);
            }
            let Some((next, first)) = find_intact_write(window, seed, nearest, reached)? else {
                if is_last && self.state.is_none_or(|state| state.stamp.stored <= reached) {
                    self.note_damage(number, offset, TRUNCATED);
                    self.lose_end();
                }
                return Ok(offset);
            };
            if offset > 0 {
                self.note_damage(number, offset, "a write is unreadable");
            }
            // A commit is split only after a write of full size, so a nearby write that follows `reached` skips
            // nothing.
            if next != nearest || nearest_head.stamp.stored > reached || next - offset >= WRITE_BYTES {
                self.lose_until(Position { number: first.number.saturating_sub(1), ..first });
            }
            offset = next;
        }
    }

    /// Whether the state file, or a later commit from `offset` on, proves that an unreadable write was acknowledged.
    fn was_acknowledged(&self, window: &mut Window, seed: u32, offset: usize) -> Result<bool, Error> {
        let reached = self.reached.stored;
        if self.state.is_some_and(|state| state.stamp.stored > reached) {
            return Ok(true);
        }
        Ok(window.find_head(seed, offset, |head| head.last > reached && head.stamp.stored > reached)?.is_some())
    }

    fn push(&mut self, number: u64) -> &mut Salvage {
        self.segments.push(Salvage { number, beginning: self.reached, end: self.reached, ..Salvage::default() });
        self.current()
    }

    fn current(&mut self) -> &mut Salvage {
        self.segments.last_mut().expect("a segment is being scanned")
    }

    fn note_damage(&mut self, number: u64, offset: usize, reason: &'static str) {
        if let Some(segment) = self.segments.last_mut().filter(|segment| segment.number == number) {
            segment.is_damaged = true;
        }
        let damage = Damage { file: segment::path(&self.files.dir, number), offset: offset as u64, reason };
        if self.report.damage.last() != Some(&damage) {
            self.report.damage.push(damage);
        }
    }

    fn lose_until(&mut self, until: Position) {
        if until > self.reached.stored {
            self.report.losses.push(Loss { after: self.reached.stored, until: Some(until) });
        }
    }

    fn lose_end(&mut self) {
        if self.report.losses.last().is_none_or(|loss| loss.until.is_some()) {
            self.report.losses.push(Loss { after: self.reached.stored, until: None });
        }
    }
}

/// The offset and the first position of the next intact write whose entries all follow `reached`.
fn find_intact_write(
    window: &mut Window,
    seed: u32,
    mut offset: usize,
    reached: Position,
) -> Result<Option<(usize, Position)>, Error> {
    let is_later = |head: &WriteHeader| head.last > reached;
    while let Some((at, head)) = window.find_head(seed, offset, is_later)? {
        if let Some(first) = window.intact_entries(at, &head)?.and_then(first_position)
            && first > reached
        {
            return Ok(Some((at, first)));
        }
        offset = at + 1;
    }
    Ok(None)
}

/// The seed of a segment with a damaged header. Either the stored checksum or the fields are usually still intact.
fn guess_seed(window: &mut Window) -> Result<u32, Error> {
    let header = window.read(0, SEGMENT_HEADER_BYTES)?;
    let Some((fields, rest)) = header.split_at_checked(SEGMENT_HEADER_BYTES - 4) else { return Ok(0) };
    let stored = rest.first_chunk().map_or(0, |checksum| u32::from_le_bytes(*checksum));
    let computed = crc32c(fields);
    Ok(if window.find_head(stored, 0, |_| true)?.is_some() { stored } else { computed })
}
