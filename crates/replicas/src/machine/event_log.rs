//! The stored part of the state machine: the broker's ordinary log, its small files and its times. All calls block.
//!
//! Only the log is written between snapshots. After a restart, the other state is that of the last snapshot, and the
//! log may be ahead of it. Applying an entry again therefore skips the positions and the segments that the log has.

use super::entry::{Batch, Command, ENTRY_FORMAT, FIRST_FORMAT, Record};
use super::parts::Parts;
use super::sequencer::{Progress, Sequencer};
use crate::Error;
use crate::lineage::Lineage;
use crate::store::{self, Contents, LineageNote, Manifest, SnapshotFiles, StateFiles};
use bytes::{Buf, BufMut, Bytes};
use enroute_broker::Recovered;
use enroute_log::{After, Error as LogError, Log, Position, Settings};
use enroute_node::replication::{LaterEntries, downtime_between, from_log, summary_settings};
use std::collections::BTreeMap;
use std::time::Duration;

/// The segment size until a leader's node or a checkpoint names the configured one.
const INITIAL_SEGMENT_BYTES: u64 = 1 << 20;
/// The version of the state in a snapshot's manifest; see [`EventLog::encode_state`].
const STATE_FORMAT: u8 = 1;
/// The size of that state without the lineage, which a stored state may lack.
const FIXED_STATE_BYTES: usize = 1 + 7 * 8;

/// The times of the last applied entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    /// The set's clock, in milliseconds since 1970. It never goes back, so that a leader whose clock is behind cannot
    /// make its successor see a long downtime, which would expire events and sessions.
    pub(super) clock: u64,
    pub(super) running: Duration,
    /// The downtime that no entry or checkpoint records yet.
    pub(super) downtime: Duration,
}

pub(super) struct EventLog {
    store: StateFiles,
    /// This is dropped first, because its draft must not outlive the lock of the log.
    parts: Parts,
    pub(super) log: Log,
    pub(super) times: Times,
    /// The highest incarnation that any tenure has used or may use.
    pub(super) incarnation: u64,
    pub(super) files: BTreeMap<String, Bytes>,
    /// The position up to which retention may delete.
    pub(super) released: Position,
    /// The last position in the log, committed or not.
    appended: Position,
    /// The last position of the snapshot or of a later entry. It is behind `appended` while a restart repeats entries.
    applied: Position,
    /// The position after which the entries of the last segment begin.
    segment_start: Position,
    segment_bytes: u64,
    /// All entries that this replica knows to be committed. After a restart, the log may not have the last ones yet.
    pub(super) lineage: Lineage,
    note: LineageNote,
}

impl EventLog {
    /// Opens the log, and returns the state of the last snapshot.
    pub(super) fn open(store: StateFiles) -> Result<(EventLog, Sequencer), Error> {
        let (mut log, mut found, opening) = store.open_log(Settings { segment_bytes: INITIAL_SEGMENT_BYTES })?;
        log.keep_summaries(summary_settings(&store.dir()));
        let manifest = store.manifest();
        let (mut lineage, applied) = (lineage_of(&manifest, &store)?, manifest.last_position());
        for entry in log.reader().entries(After::Position(applied)) {
            lineage.note(entry?.position);
        }
        let (note, noted) = LineageNote::open(&store.dir());
        lineage.keep_longer(noted);
        let Contents { incarnation, files, machine } = manifest.contents;
        let (progress, times, released) = if machine.is_empty() {
            // A new or converted directory continues from its log.
            let times = Times { clock: found.clock, running: found.running, downtime: opening.downtime };
            (Progress::default(), times, Position::default())
        } else {
            decode_state(&machine).ok_or_else(|| Error::Directory {
                path: store.dir(),
                reason: "its snapshot has a newer format".into(),
                hint: "use a newer release".into(),
            })?
        };
        let segment_start = match found.after_checkpoint.next().transpose()? {
            Some(first) => Position { number: first.position.number.saturating_sub(1), ..first.position },
            None => log.newest(),
        };
        let appended = log.newest();
        let event_log = EventLog {
            store,
            log,
            times,
            incarnation,
            files,
            released,
            appended,
            applied,
            segment_start,
            parts: Parts::default(),
            segment_bytes: INITIAL_SEGMENT_BYTES,
            lineage,
            note,
        };
        Ok((event_log, Sequencer::new(manifest.meta, progress)))
    }

    /// Applies a command that the [`Sequencer`] has admitted. After [`LogError::Full`], the call can be repeated.
    /// Returns whether the command was a checkpoint.
    pub(super) fn apply(&mut self, command: &Command) -> Result<bool, LogError> {
        match command {
            Command::Begin { clock } => {
                let Times { clock: stopped, downtime, .. } = self.times;
                self.times.clock = stopped.max(*clock);
                self.times.downtime = downtime_between(stopped, self.times.clock, downtime);
                self.incarnation = self.incarnation.saturating_add(1).max(*clock);
                self.parts = Parts::default();
                Ok(false)
            }
            Command::Batch(batch) => self.apply_batch(batch),
            Command::Unread => unreachable!("the sequencer admits no such command"),
        }
    }

    fn apply_batch(&mut self, batch: &Batch) -> Result<bool, LogError> {
        (self.times.clock, self.times.running) = (batch.header.clock, batch.header.running);
        let mut is_checkpoint = false;
        for record in batch.records() {
            match record {
                Record::Append { at, entry } => {
                    if self.applied < self.appended && self.appended < at {
                        return Err(self.store.report_divergence());
                    }
                    self.applied = self.applied.max(at);
                    self.lineage.note(at);
                    if at > self.appended {
                        self.log.append(at, entry)?;
                        self.appended = at;
                    }
                    // The first entry of a tenure records the downtime, and so does a checkpoint.
                    self.times.downtime = Duration::ZERO;
                }
                Record::Checkpoint { after, segment_bytes, content } => {
                    self.set_segment_bytes(segment_bytes);
                    self.begin_segment(after, content, FIRST_FORMAT)?;
                    (self.times.downtime, is_checkpoint) = (Duration::ZERO, true);
                }
                Record::CheckpointPart { remaining: remaining @ 1.., content, .. } => {
                    self.parts.push(content, remaining, &mut self.log, self.store.disk())?;
                    return Ok(false);
                }
                Record::DiscardParts => self.parts = Parts::default(),
                Record::CheckpointPart { after, segment_bytes, remaining: 0, content } => {
                    self.set_segment_bytes(segment_bytes);
                    self.begin_segment(after, content, ENTRY_FORMAT)?;
                    (self.times.downtime, is_checkpoint) = (Duration::ZERO, true);
                }
                Record::Release { upto } => self.released = self.released.max(upto),
                Record::Incarnation(incarnation) => self.incarnation = self.incarnation.max(incarnation),
                Record::File { name, content } => {
                    self.files.insert(name.to_owned(), Bytes::copy_from_slice(content));
                }
            }
        }
        if self.log.uncommitted_bytes() > 0 {
            self.note.write(&self.lineage);
        }
        self.log.end_batch(self.times.clock, self.times.running);
        // A leader notices a full segment only after a commit.
        let commit_bytes = self.store.disk().limits.commit_bytes as u64;
        if self.log.uncommitted_bytes() as u64 >= commit_bytes.min(self.segment_bytes / 4) {
            self.commit()?;
        }
        Ok(is_checkpoint)
    }

    /// Completes a checkpoint, unless the log has it already. After an error, the call can be repeated.
    fn begin_segment(&mut self, after: Position, last_part: &[u8], format: u32) -> Result<(), LogError> {
        self.commit()?;
        if self.appended <= after && (self.log.active_since().is_some() || self.log.format() < format) {
            if self.appended < after {
                let cure = "entries before a checkpoint are missing".to_owned();
                return Err(LogError::Damaged { file: self.store.dir(), offset: 0, cure });
            }
            self.log.raise_format(format);
            self.parts.begin_segment(last_part, &mut self.log, self.store.disk())?;
            self.segment_start = after;
        }
        self.parts = Parts::default();
        Ok(())
    }

    pub(super) fn set_segment_bytes(&mut self, segment_bytes: u64) {
        self.segment_bytes = segment_bytes;
        self.log.set_settings(Settings { segment_bytes });
    }

    pub(super) fn commit(&mut self) -> Result<(), LogError> {
        self.log.commit(self.times.clock, self.times.running)?;
        self.log.summarise();
        self.measure_space();
        Ok(())
    }

    pub(super) fn measure_space(&self) {
        self.store.disk().measure_space(&self.store.dir(), &self.log);
    }

    /// Frees the disk space that the log can do without.
    pub(super) fn free_space(&mut self) {
        // If these fail, the attempt after the disk has room again reports why.
        let _ = self.delete_released();
        let _ = self.parts.move_to_memory();
        self.log.remove_spare();
        self.measure_space();
    }

    /// Deletes the segments that retention has released, unless a snapshot needs them. Returns whether any are gone.
    pub(super) fn delete_released(&mut self) -> Result<bool, Error> {
        let before = Position { number: self.released.number.saturating_add(1), ..self.released };
        let oldest = self.log.oldest();
        if self.log.oldest_segment().is_some_and(|segment| segment.before <= before) {
            self.store.delete_before(&mut self.log, before)?;
        }
        Ok(self.log.oldest() != oldest)
    }

    /// The state from which a node starts. Commit first.
    pub(super) fn recover(&self) -> Result<(Recovered, LaterEntries), LogError> {
        let after_checkpoint = self.log.reader().entries(After::Position(self.segment_start));
        let (entries, later) = LaterEntries::split_off(&self.log, after_checkpoint)?;
        let recovered = Recovered {
            checkpoint: self.log.read_checkpoint()?.into(),
            entries,
            stored: from_log(self.log.newest()),
            ran: self.times.running,
            away: self.times.downtime,
        };
        Ok((recovered, later))
    }

    /// Stores a snapshot of the state that all of the sequencer's admitted commands have produced. Commit first.
    pub(super) fn save_snapshot(&self, sequencer: &Sequencer) -> Result<SnapshotFiles, Error> {
        let machine = self.encode_state(sequencer.progress);
        let contents = Contents { incarnation: self.incarnation, files: self.files.clone(), machine };
        self.store.save_snapshot(&self.log, sequencer.meta.clone(), contents)
    }

    /// Encodes [`STATE_FORMAT`] and seven little-endian numbers of 8 bytes: the tenure plus 1 (or 0), the number of its
    /// last batch, the clock, the running time, the downtime and the released position. Times are milliseconds.
    /// The lineage follows in bincode.
    fn encode_state(&self, Progress { tenure, number }: Progress) -> Bytes {
        let Times { clock, running, downtime } = self.times;
        let (running, downtime) = (running.as_millis() as u64, downtime.as_millis() as u64);
        let tenure = tenure.map_or(0, |tenure| tenure + 1);
        let mut state = vec![STATE_FORMAT];
        for number in [tenure, number, clock, running, downtime, self.released.life, self.released.number] {
            state.put_u64_le(number);
        }
        store::put(&mut state, &self.lineage);
        state.into()
    }

    /// Commits and closes the log, with the times from which a detached broker continues.
    pub(super) fn close(mut self) -> Result<(), LogError> {
        self.parts = Parts::default();
        self.commit()?;
        self.log.set_downtime(self.times.downtime);
        self.log.close(self.times.clock, self.times.running)
    }
}

pub(super) fn lineage_of(snapshot: &Manifest, store: &StateFiles) -> Result<Lineage, Error> {
    match snapshot.contents.machine.get(FIXED_STATE_BYTES..) {
        None | Some([]) => Ok(Lineage::ending_at(snapshot.last_position())),
        Some(mut encoded) => store::take(&mut encoded, &store.dir()),
    }
}

fn decode_state(mut state: &[u8]) -> Option<(Progress, Times, Position)> {
    state.try_get_u8().ok().filter(|format| *format == STATE_FORMAT)?;
    let mut next = || state.try_get_u64_le().ok();
    let progress = Progress { tenure: next()?.checked_sub(1), number: next()? };
    let times =
        Times { clock: next()?, running: Duration::from_millis(next()?), downtime: Duration::from_millis(next()?) };
    Some((progress, times, Position { life: next()?, number: next()? }))
}
