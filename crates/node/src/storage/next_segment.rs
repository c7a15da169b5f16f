//! Writes most of a large checkpoint in steps between commits, so that no receipt waits for all of it.
//!
//! A segment must begin with the state at its own start. The core is therefore asked twice: the first checkpoint
//! supplies a [prefix](Checkpoint::prefix), and the second adds what has changed while that was written.

use bytes::Bytes;
use enroute_broker::output::Checkpoint;
use enroute_log::{Draft, Error, Log};

/// The least size of a step.
const STEP_BYTES: u64 = 1 << 20;
/// A checkpoint that is written at once is encoded in this many batches, within these sizes. Each takes memory and a sync.
const BATCHES: usize = 8;
const MIN_BATCH_BYTES: usize = 2 << 20;
const MAX_BATCH_BYTES: usize = 16 << 20;

/// Begins a segment with a checkpoint, without holding all of its encoding in memory.
pub(super) fn write_whole(checkpoint: &Checkpoint, log: &mut Log) -> Result<(), Error> {
    let batch_bytes = (checkpoint.stream_size() / BATCHES).clamp(MIN_BATCH_BYTES, MAX_BATCH_BYTES);
    let mut draft = log.draft_segment()?;
    let mut batch = Vec::new();
    let mut bytes = 0;
    for piece in checkpoint.stream() {
        if bytes >= batch_bytes {
            draft = log.extend_draft(draft, &std::mem::take(&mut batch))?;
            bytes = 0;
        }
        bytes += piece.len();
        batch.push(piece);
    }
    log.finish_draft(draft, &batch)
}

pub(super) struct NextSegment {
    /// `None` after an error. The second checkpoint is then written whole, which reports an error that persists.
    draft: Option<Draft>,
    prefix: Vec<Bytes>,
    /// The number of its pieces that the draft has.
    written: usize,
    /// The size of the log at the last step.
    log_bytes: u64,
}

impl NextSegment {
    /// Returns `None` if the checkpoint should be written at once.
    pub(super) fn prepare(checkpoint: &Checkpoint, log: &Log) -> Option<NextSegment> {
        let prefix = checkpoint.prefix()?;
        Some(NextSegment { draft: Some(log.draft_segment().ok()?), prefix, written: 0, log_bytes: log.used_bytes() })
    }

    pub(super) fn has_steps(&self) -> bool {
        self.draft.is_some() && self.written < self.prefix.len()
    }

    /// Writes at least twice as much as the commits since the last step, which limits the growth of the last segment.
    pub(super) fn step(&mut self, log: &mut Log) {
        let first = self.written;
        let mut budget = STEP_BYTES.max(2 * log.used_bytes().saturating_sub(self.log_bytes));
        while let Some(piece) = self.prefix.get(self.written).filter(|_| budget > 0) {
            budget = budget.saturating_sub(piece.len() as u64);
            self.written += 1;
        }
        self.draft = self.draft.take().and_then(|it| log.extend_draft(it, &self.prefix[first..self.written]).ok());
        self.log_bytes = log.used_bytes();
    }

    /// Begins the segment with the second checkpoint. Returns `None` if that has to be written whole.
    pub(super) fn finish(self, checkpoint: &Checkpoint, log: &mut Log) -> Option<Result<(), Error>> {
        Some(log.finish_draft(self.draft?, &checkpoint.complete(&self.prefix[..self.written])?))
    }
}
