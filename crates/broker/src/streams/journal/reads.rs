//! The table of pending reads from the log.

use super::Journal;
use crate::context::Context;
use crate::output::Output;
use crate::{After, BrokerId};
use std::collections::BTreeMap;

/// The owner that gets the result of a read, and keeps its own details under the read's number.
///
/// The table has no filters. An owner names its filter only when the input ends, because a subscription can change after
/// its read has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOwner {
    /// A source's response to a fetch.
    Response,
    /// A replay that reads the archive.
    ArchiveScan,
    /// The hub that gets a page of the archive.
    Follower(BrokerId),
    /// The archive, in place of absent leaves.
    StandIn,
    Session,
    Consumers,
    /// A scan for a task other than delivery.
    Scan,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    pending: BTreeMap<u64, ReadOwner>,
    last: u64,
}

impl Journal {
    /// Starts a read from the log, and returns its number.
    pub(crate) fn start_read(&mut self, owner: ReadOwner, after: After, bytes: usize, cx: &mut Context) -> u64 {
        self.reads.last += 1;
        let read = self.reads.last;
        self.reads.pending.insert(read, owner);
        cx.out.push(Output::Fetch { read, after, bytes, filter: None });
        read
    }

    pub(crate) fn owner_of_read(&self, read: u64) -> Option<ReadOwner> {
        self.reads.pending.get(&read).copied()
    }

    /// Ends a read whose result has arrived, and returns its owner.
    pub(crate) fn finish_read(&mut self, read: u64) -> Option<ReadOwner> {
        self.reads.pending.remove(&read)
    }
}
