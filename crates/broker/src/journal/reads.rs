//! The table of pending reads from the log. Those of backlogs also find the messages in [bundles](super::bundles).

use super::{Journal, READ_BYTES, ReadResult, before};
use crate::common::Charge;
use crate::common::invariants::{Checked, MAX_ABANDONED_READS, ensure};
use crate::context::Context;
use crate::output::Output;
use crate::{After, BrokerId, Fetched, Position};
use std::collections::BTreeMap;

/// The owner that gets the result of a read, and keeps its own details under the read's number.
///
/// The table has no filters. An owner names its filter only when the input ends, because a subscription can change after
/// its read has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// A scan of backlogs for a task other than delivery.
    BacklogScan,
    /// A scan of the entries that the log still has.
    Scan,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    pending: BTreeMap<u64, Read>,
    last: u64,
}

#[derive(Debug)]
struct Read {
    owner: ReadOwner,
    after: After,
    bytes: usize,
    place: Place,
    /// The room for its result. Readers that start together thus get ever smaller reads.
    _charge: Option<Charge>,
}

/// The place where a read finds its first entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Log(After),
    Bundle { at: Position, last: Position },
}

impl Journal {
    /// Starts a read from the log, and returns its number.
    pub(crate) fn start_read(&mut self, owner: ReadOwner, after: After, bytes: usize, cx: &mut Context) -> u64 {
        self.reads.last += 1;
        // Only retention has larger reads, one at a time.
        let is_charged = cx.reader_memory.is_limited() && bytes <= READ_BYTES;
        let _charge = is_charged.then(|| cx.reader_memory.charge(bytes));
        let place = self.place_to_read(owner, after);
        self.fetch(self.reads.last, Read { owner, after, bytes, place, _charge }, cx);
        self.reads.last
    }

    /// Checks the number of reads of each kind of owner, unless that kind checks its own.
    pub(super) fn check_reads(&self) -> Checked {
        let mut counts = BTreeMap::<ReadOwner, usize>::new();
        for read in self.reads.pending.values() {
            *counts.entry(read.owner).or_default() += 1;
        }
        for (owner, count) in counts {
            let awaited = match owner {
                ReadOwner::Response | ReadOwner::ArchiveScan | ReadOwner::Session => continue,
                ReadOwner::Follower(_) | ReadOwner::StandIn => 1,
                ReadOwner::Consumers | ReadOwner::BacklogScan | ReadOwner::Scan => 2 * self.ledger.subscriptions.len(),
            };
            ensure!(count <= awaited + MAX_ABANDONED_READS, "{count} reads from the log are pending for {owner:?}");
        }
        Ok(())
    }

    fn place_to_read(&self, owner: ReadOwner, after: After) -> Place {
        let bundles = &self.ledger.notes.bundles;
        match (owner, after) {
            (ReadOwner::Consumers | ReadOwner::BacklogScan, After::Position(after)) if !bundles.is_empty() => {
                let rest = Place::Log(After::Position(after.max(self.ledger.evicted_upto)));
                bundles.after(after).map_or(rest, |bundle| Place::Bundle { at: bundle.at, last: bundle.last })
            }
            _ => Place::Log(after),
        }
    }

    fn fetch(&mut self, number: u64, read: Read, cx: &mut Context) {
        let (after, bytes) = match read.place {
            Place::Log(after) => (after, read.bytes),
            Place::Bundle { at, .. } => (After::Position(before(at)), 1),
        };
        self.reads.pending.insert(number, read);
        cx.out.push(Output::Fetch { read: number, after, bytes, filter: None });
    }

    /// The owner whose filter applies to a read. No filter applies to a bundle.
    pub(crate) fn owner_of_read(&self, read: u64) -> Option<ReadOwner> {
        self.reads.pending.get(&read).filter(|read| matches!(read.place, Place::Log(_))).map(|read| read.owner)
    }

    /// Returns the owner and the result of a read. If its entries have moved meanwhile, it starts again instead.
    pub(crate) fn finish_read(
        &mut self,
        number: u64,
        fetched: Fetched,
        cx: &mut Context,
    ) -> Option<(ReadOwner, ReadResult)> {
        let read = self.reads.pending.remove(&number)?;
        let place = self.place_to_read(read.owner, read.after);
        if place != read.place {
            self.fetch(number, Read { place, ..read }, cx);
            return None;
        }
        let mut found = self.decode_read(fetched, cx);
        // Without entries or a loss, the read has failed, and its owner repeats it.
        if let (Place::Bundle { at, last }, After::Position(after)) = (place, read.after)
            && (found.lost.is_some() || !found.entries.is_empty())
        {
            let messages = found.entries.first().filter(|entry| entry.at == at).and_then(|it| self.unpack_bundle(it));
            let lost = messages.is_none().then(|| (last, cx.uptime()));
            let entries = messages.into_iter().flatten().filter(|message| message.at > after).collect();
            found = ReadResult { entries, is_end: false, lost };
        }
        Some((read.owner, found))
    }
}
