//! The parts of an incomplete checkpoint that a replica has applied.
//!
//! Each part goes into a draft of the next segment, so that no fetch or entry waits while a whole checkpoint is written.
//! The parts also stay in memory, because a committed checkpoint has to be stored even if its draft fails.

use crate::store::Disk;
use bytes::Bytes;
use enroute_log::{Draft, Error, Log};

#[derive(Default)]
pub(super) struct Parts {
    content: Vec<u8>,
    /// Has all of `content`.
    draft: Option<Draft>,
}

impl Parts {
    /// Adds a part, after which about `remaining` bytes follow.
    pub(super) fn push(&mut self, part: &[u8], remaining: u64, log: &mut Log, disk: &Disk) {
        if disk.monitor.is_space_scarce() {
            self.remove_draft();
        } else if self.content.is_empty() {
            self.draft = log.draft_segment().ok();
        }
        self.draft = self.draft.take().and_then(|draft| log.extend_draft(draft, &[Bytes::copy_from_slice(part)]).ok());
        self.content.reserve_exact(part.len() + remaining as usize);
        self.content.extend_from_slice(part);
    }

    /// Frees the draft's disk space. The checkpoint is then written whole.
    pub(super) fn remove_draft(&mut self) {
        self.draft = None;
    }

    /// Begins a segment with these parts and the last one. After an error, the call can be repeated.
    pub(super) fn begin_segment(&mut self, last: &[u8], log: &mut Log, disk: &Disk) -> Result<(), Error> {
        match self.draft.take().map(|draft| log.finish_draft(draft, &[Bytes::copy_from_slice(last)])) {
            None | Some(Err(Error::Full { .. })) => {}
            Some(begun) => return begun,
        }
        let length = self.content.len();
        self.content.extend_from_slice(last);
        disk.begin_segment(log, &self.content).inspect_err(|_| self.content.truncate(length))
    }
}
