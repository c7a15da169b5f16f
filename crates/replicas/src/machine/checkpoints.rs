//! Decides when a leader asks its core for a checkpoint, and in which format the checkpoint travels.

use super::entry::{ENTRY_FORMAT, Record};
use super::proposer::BATCH_BYTES;
use bytes::Bytes;
use enroute_log::Position;
use std::collections::VecDeque;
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
    /// The rest of the checkpoint that is being proposed.
    rest: Option<VecDeque<Bytes>>,
}

impl Checkpoints {
    /// `format` is that of the last segment.
    pub(super) fn new(format: u32) -> Checkpoints {
        let segment_bytes = enroute_log::Settings::default().segment_bytes;
        Checkpoints { segment_bytes, format, begun_format: None, due_at: None, rest: None }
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

    /// Gives up a checkpoint. The last segment grows meanwhile.
    pub(super) fn postpone(&mut self) {
        self.due_at = Some(Instant::now() + RETRY_DELAY);
    }

    /// Whether the core has to be asked for a checkpoint now.
    pub(super) fn take_request(&mut self) -> bool {
        self.due_at.take_if(|at| *at <= Instant::now()).is_some()
    }

    pub(super) fn take_begun_format(&mut self) -> Option<u32> {
        self.begun_format.take()
    }

    pub(super) fn begin(&mut self, pieces: Vec<Bytes>) {
        self.rest = Some(pieces.into());
    }

    /// Whether a checkpoint has further records, which no other record may overtake.
    pub(super) fn is_incomplete(&self) -> bool {
        self.rest.is_some()
    }

    /// Passes the next record of the checkpoint to `push`. `after` is the last position before the checkpoint.
    pub(super) fn push_next(&mut self, after: Position, push: impl FnOnce(Record<'_>)) {
        let (Some(mut rest), segment_bytes) = (self.rest.take(), self.segment_bytes) else { return };
        if self.format < ENTRY_FORMAT {
            // A checkpoint of this format has no blocks, and so is one piece.
            return push(Record::Checkpoint { after, segment_bytes, content: &rest[0] });
        }
        let mut content = Vec::new();
        while let Some(piece) = rest.front_mut().filter(|_| content.len() < BATCH_BYTES) {
            content.extend_from_slice(&piece.split_to(piece.len().min(BATCH_BYTES - content.len())));
            rest.pop_front_if(|piece| piece.is_empty());
        }
        let remaining = rest.iter().map(|piece| piece.len() as u64).sum();
        push(Record::CheckpointPart { after, segment_bytes, remaining, content: &content });
        match rest.is_empty() {
            true => self.begun_format = Some(self.format),
            false => self.rest = Some(rest),
        }
    }
}
