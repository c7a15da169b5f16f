//! The table of pending reads from the log. Those of backlogs also find the copies in [bundles](super::bundles).

use super::{Journal, ReadResult, before};
use crate::common::Charge;
use crate::common::invariants::{Checked, MAX_ABANDONED_READS, ensure};
use crate::context::Context;
use crate::output::Output;
use crate::{After, BrokerId, Fetched, Position, Time};
use std::collections::BTreeMap;

/// The owner that gets the result of a read, and keeps its own details under the read's number.
///
/// The table has no filters. An owner names its filter only when the input ends, because a subscription can change after
/// its read has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadOwner {
    /// A source's response to a fetch.
    Response,
    /// The same for a leaf's response to its proxy, which also gets the unsent events in bundles.
    Upload,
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
    /// The start of its time window, if that has turned out to lie in the deleted log.
    since: Time,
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
        let _charge = cx.reader_memory.is_limited().then(|| cx.reader_memory.charge(bytes));
        let place = self.place_to_read(owner, after);
        self.fetch(self.reads.last, Read { owner, after, since: Time(0), bytes, place, _charge }, cx);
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
                ReadOwner::Response | ReadOwner::Upload | ReadOwner::ArchiveScan | ReadOwner::Session => continue,
                ReadOwner::Follower(_) | ReadOwner::StandIn => 1,
                ReadOwner::Consumers | ReadOwner::BacklogScan | ReadOwner::Scan => 2 * self.ledger.subscriptions.len(),
            };
            ensure!(count <= awaited + MAX_ABANDONED_READS, "{count} reads from the log are pending for {owner:?}");
        }
        Ok(())
    }

    fn place_to_read(&self, owner: ReadOwner, after: After) -> Place {
        let After::Position(at) = after else { return Place::Log(after) };
        let bundle = match owner {
            ReadOwner::Consumers | ReadOwner::BacklogScan | ReadOwner::Session => self.ledger.bundle_after(at),
            ReadOwner::Upload if let Some(complete_after) = self.ledger.carried.unsent_after => {
                let at = at.max(complete_after);
                self.ledger.carried.after(at).iter().find(|bundle| at < bundle.last_unsent).copied()
            }
            _ => return Place::Log(after),
        };
        let rest = Place::Log(After::Position(at.max(self.ledger.evicted_upto)));
        bundle.map_or(rest, |bundle| Place::Bundle { at: bundle.at, last: bundle.last })
    }

    /// Makes a leaf's read by time a read of its bundles, if the window reaches into the deleted log.
    fn continue_window_in_bundles(&self, read: &mut Read, fetched: &Fetched) {
        let carried = &self.ledger.carried;
        if let (ReadOwner::Upload, After::Ran(since), Some(complete_after)) =
            (read.owner, read.after, carried.unsent_after)
            && fetched.lost.is_some_and(|lost| lost <= self.ledger.evicted_upto)
        {
            // The log has its times in milliseconds.
            read.since = Time(since.0 - since.0 % 1_000);
            let older = carried.after(complete_after).iter().rfind(|bundle| bundle.stored < read.since);
            read.after = After::Position(older.map(|bundle| bundle.last).unwrap_or_default());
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
        let mut read = self.reads.pending.remove(&number)?;
        self.continue_window_in_bundles(&mut read, &fetched);
        let place = self.place_to_read(read.owner, read.after);
        if place != read.place {
            self.fetch(number, Read { place, ..read }, cx);
            return None;
        }
        let mut found = self.decode_read(fetched, cx);
        let After::Position(after) = read.after else { return Some((read.owner, found)) };
        // Without entries or a loss, the read has failed, and its owner repeats it.
        let has_failed = found.lost.is_none() && found.entries.is_empty();
        let mut misses_start = true;
        if let Place::Bundle { at, last } = place
            && !has_failed
        {
            let copies = found.entries.first().filter(|entry| entry.at == at).and_then(|it| self.unpack_bundle(it));
            let lost = copies.is_none().then(|| (last, cx.uptime()));
            let mut entries = copies.unwrap_or_default();
            misses_start = entries.first().is_none_or(|first| read.since <= first.stored);
            entries.retain(|entry| after < entry.at && read.since <= entry.stored);
            found = ReadResult { entries, is_end: false, lost };
        }
        // The bundles have only some of the events before this position, so an upload skips them all.
        if let Some(complete_after) = self.ledger.carried.unsent_after.filter(|it| after < *it)
            && read.owner == ReadOwner::Upload
            && (!has_failed || found.is_end)
        {
            found.entries.retain(|entry| complete_after < entry.at);
            let stored = found.entries.first().map_or(cx.uptime(), |entry| entry.stored);
            found.lost = found.lost.or(misses_start.then_some((complete_after, stored)));
        }
        Some((read.owner, found))
    }
}
