//! Decides when a leader asks its core for a checkpoint, and how the checkpoint travels.
//!
//! A segment must begin with the state at its own start, so no entry may overtake a checkpoint. For a large state, the
//! core is therefore asked twice, as on a single broker. The [prefix](Checkpoint::prefix) of the first checkpoint travels
//! between other batches, and entries wait only for what the second one adds.

use super::entry::{ENTRY_FORMAT, Record};
use super::pieces::{Pieces, size_of_all};
use super::proposer::BATCH_BYTES;
use super::room::Room;
use bytes::Bytes;
use enroute_broker::output::Checkpoint;
use enroute_log::Position;
use std::time::Duration;
use tokio::time::Instant;

/// The delay before the core is asked again for a checkpoint that did not fit on the disk.
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Checkpoints {
    pub(super) segment_bytes: u64,
    /// The format of the next checkpoint.
    format: u32,
    /// The format of the segment that the last checkpoint begins, until the core is notified.
    begun_format: Option<u32>,
    /// The time at which the core has to be asked.
    due_at: Option<Instant>,
    /// The prefix that a second checkpoint has yet to complete.
    prefix: Option<Vec<Bytes>>,
    /// The pieces that are not proposed yet.
    rest: Pieces,
    /// Whether the next record has to discard the prefix on all replicas.
    is_discard_due: bool,
    /// The bytes of the prefix that must be proposed before further entries.
    owed_bytes: usize,
}

impl Checkpoints {
    /// `format` is that of the last segment.
    pub(super) fn new(format: u32) -> Checkpoints {
        let segment_bytes = enroute_log::Settings::default().segment_bytes;
        Checkpoints {
            segment_bytes,
            format,
            begun_format: None,
            due_at: None,
            prefix: None,
            rest: Pieces::default(),
            is_discard_due: false,
            owed_bytes: 0,
        }
    }

    /// Notes that all members read a format. A newer one begins with a segment.
    pub(super) fn allow_format(&mut self, format: u32) {
        if format > self.format {
            self.format = format;
            self.request();
        }
    }

    pub(super) fn request(&mut self) {
        self.due_at = Some(Instant::now());
    }

    /// Whether the core has to be asked for a checkpoint now.
    pub(super) fn take_request(&mut self) -> bool {
        self.rest.is_empty() && self.due_at.take_if(|at| *at <= Instant::now()).is_some()
    }

    pub(super) fn take_begun_format(&mut self) -> Option<u32> {
        self.begun_format.take()
    }

    /// Takes a checkpoint from the core.
    pub(super) fn accept(&mut self, checkpoint: Checkpoint, room: &Room) {
        let earlier = self.prefix.take();
        let whole_bytes = checkpoint.stream_size();
        let (event_log_bytes, raft_log_bytes) =
            match earlier.as_ref().map(|prefix| (size_of_all(prefix), checkpoint.complete(prefix))) {
                None => {
                    self.prefix = checkpoint.prefix().filter(|_| room.fits_prefix(whole_bytes));
                    self.rest = self.prefix.clone().map_or_else(|| Pieces::whole(checkpoint, whole_bytes), Pieces::of);
                    self.owed_bytes = 0;
                    (whole_bytes, whole_bytes)
                }
                Some((prefix_bytes, Some(changes))) => {
                    let stored_bytes = prefix_bytes + size_of_all(&changes);
                    self.rest.extend(changes);
                    (stored_bytes, self.rest.bytes())
                }
                // Another prefix could become outdated as fast, and the last segment would grow without a limit.
                Some((_, None)) => {
                    (self.rest, self.is_discard_due) = (Pieces::whole(checkpoint, whole_bytes), true);
                    (whole_bytes, whole_bytes)
                }
            };
        if !room.fits_checkpoint(event_log_bytes + raft_log_bytes) {
            // The last segment grows meanwhile.
            self.prefix = None;
            self.rest = Pieces::default();
            self.is_discard_due = earlier.is_some();
            self.due_at = Some(Instant::now() + RETRY_DELAY);
        }
    }

    /// A prefix advances at least twice as fast as the entries, which limits the growth of the last segment.
    pub(super) fn note_entry(&mut self, bytes: usize) {
        self.owed_bytes = self.owed_bytes.saturating_add(2 * bytes);
    }

    pub(super) fn has_prefix(&self) -> bool {
        self.prefix.is_some()
    }

    pub(super) fn has_next(&self) -> bool {
        self.is_discard_due || !self.rest.is_empty()
    }

    /// Whether no request of the core may overtake the next record.
    pub(super) fn is_next_urgent(&self) -> bool {
        self.has_next() && (self.prefix.is_none() || self.owed_bytes >= BATCH_BYTES)
    }

    /// Passes the next record to `push`. `after` is the last position before it.
    pub(super) fn push_next(&mut self, after: Position, push: impl FnOnce(Record<'_>)) {
        let segment_bytes = self.segment_bytes;
        if std::mem::take(&mut self.is_discard_due) {
            return push(Record::DiscardParts);
        }
        // A checkpoint of the first format has no blocks, and so is one piece.
        if self.format < ENTRY_FORMAT
            && let Some(content) = self.rest.pop(usize::MAX)
        {
            return push(Record::Checkpoint { after, segment_bytes, content: &content });
        }
        let mut content = Vec::with_capacity(self.rest.bytes().min(BATCH_BYTES));
        while content.len() < BATCH_BYTES
            && let Some(piece) = self.rest.pop(BATCH_BYTES - content.len())
        {
            content.extend_from_slice(&piece);
        }
        self.owed_bytes = self.owed_bytes.saturating_sub(content.len());
        // The changes that complete a prefix usually fit in one part.
        let remaining = self.rest.bytes() + self.prefix.as_ref().map_or(0, |_| BATCH_BYTES);
        push(Record::CheckpointPart { after, segment_bytes, remaining: remaining as u64, content: &content });
        if remaining == 0 {
            // Only empty pieces can be left.
            (self.rest, self.begun_format) = (Pieces::default(), Some(self.format));
        } else if self.rest.is_empty() {
            self.request();
        }
    }
}
