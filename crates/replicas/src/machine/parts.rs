//! The parts of an incomplete checkpoint that a replica has applied.
//!
//! Each part goes into a draft of the next segment, so that no fetch or entry waits while a whole checkpoint is written.
//! A committed checkpoint has to be stored even if its draft fails. Only then do the parts move into memory.

use crate::store::Disk;
use bytes::Bytes;
use enroute_log::{Draft, Drafted, Error, Log};

#[derive(Default)]
pub(super) struct Parts {
    /// The parts on the disk, which outlast the failure of their draft.
    drafted: Option<Drafted>,
    draft: Option<Draft>,
    /// The parts, once there is no draft.
    in_memory: Vec<u8>,
}

impl Parts {
    /// Adds a part, after which about `remaining` bytes follow. After an error, the call can be repeated.
    pub(super) fn push(&mut self, part: &[u8], remaining: u64, log: &mut Log, disk: &Disk) -> Result<(), Error> {
        if disk.monitor.is_space_scarce() {
            self.draft = None;
        } else if self.drafted.is_none() && self.in_memory.is_empty() {
            self.draft = log.draft_segment().ok();
        }
        self.draft = self.draft.take().and_then(|draft| log.extend_draft(draft, &[Bytes::copy_from_slice(part)]).ok());
        if let Some(draft) = &self.draft {
            self.drafted = Some(draft.drafted());
            return Ok(());
        }
        self.move_to_memory()?;
        self.in_memory.reserve_exact(part.len() + remaining as usize);
        self.in_memory.extend_from_slice(part);
        Ok(())
    }

    /// Frees the draft's disk space. The checkpoint is then written whole.
    pub(super) fn move_to_memory(&mut self) -> Result<(), Error> {
        self.draft = None;
        if let Some(drafted) = &self.drafted {
            self.in_memory = drafted.read()?;
            self.drafted = None;
        }
        Ok(())
    }

    /// Begins a segment with these parts and the last one. After an error, the call can be repeated.
    pub(super) fn begin_segment(&mut self, last: &[u8], log: &mut Log, disk: &Disk) -> Result<(), Error> {
        match self.draft.take().map(|draft| log.finish_draft(draft, &[Bytes::copy_from_slice(last)])) {
            None | Some(Err(Error::Full { .. })) => {}
            Some(begun) => return begun,
        }
        self.move_to_memory()?;
        let length = self.in_memory.len();
        self.in_memory.reserve_exact(last.len());
        self.in_memory.extend_from_slice(last);
        disk.begin_segment(log, &self.in_memory).inspect_err(|_| self.in_memory.truncate(length))
    }
}
