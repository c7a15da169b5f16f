//! The archive: a hub's copy of the durable streams of all leaves, in its own log.
//!
//! 1. Leaves remain the sources. A hub fetches from its own leaves after its **head** for each, and [follows](follow)
//!    the other archiving hubs, whose entries arrive along a [tree]. An entry at or below the head is dropped, so each
//!    stream is stored once and in order.
//! 2. A source is **covered** if its events reach the archive. All others are **direct**: core brokers, leaves that
//!    keep unwanted events, and leaves below a hub without an archive. So are the leaves that the archive **lacks**,
//!    because it has no room or they have yet to [rejoin](crate::stream_dispatch). A hub confirms none of their events.
//! 3. Readers see only stored entries. A position in the log therefore stands for a position in every stream.
//! 4. A **bookmark** has such a position for each hub. A reader at the end of this archive has also passed all that has
//!    been copied from the others, so its bookmark is valid there too.
//! 5. The archive is **settled** once it has caught up with the reachable hubs after a start. Until then it asks no
//!    leaf, so a lost disk is refilled without using the uplinks. A new stream needs none, and is stored at once.

mod follow;
mod health;
mod invariants;
mod last_events;
mod progress;
mod serve;
mod stand_in;
mod tree;
mod turns;

pub(crate) use serve::COMPARISON_INTERVAL;

use crate::context::{Context, Timer};
use crate::envelope::{Age, ArchiveEntry, EntryKind, PositionKind};
use crate::journal::{Entry, Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position, Time};
use enroute_filter::Event;
use follow::Following;
use health::Growth;
use last_events::LastEvents;
use serve::Follower;
use stand_in::StandIn;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The memory for the latest entries.
const MAX_TAIL_BYTES: usize = 2 << 20;
/// An empty archive waits this long to hear of other hubs.
const DISCOVERY_TIME: Duration = Duration::from_secs(1);
/// The archive counts as settled when no hub has sent a page for this long.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Archive {
    is_active: bool,
    /// The time of the activation or of a later page, until the archive is settled.
    unsettled_since: Option<Time>,
    /// Whether it had no entry at its activation.
    was_empty: bool,
    covered: BTreeSet<BrokerId>,
    direct: BTreeSet<BrokerId>,
    /// The direct sources that should be covered.
    lacking: BTreeSet<BrokerId>,
    unstored: VecDeque<Item>,
    /// The stored heads of the sources that have unstored entries.
    stored_heads: BTreeMap<BrokerId, Position>,
    /// The leaves that have [rejoined](crate::stream_dispatch) with an entry that is not stored yet.
    rejoining: BTreeSet<BrokerId>,
    tail: Tail,
    hubs: BTreeMap<BrokerId, Hub>,
    /// The reachable ones of those, and the ones of these that get each new entry at once.
    reachable: BTreeSet<BrokerId>,
    neighbours: BTreeSet<BrokerId>,
    /// The last entry for whose arrival at the other hubs this one is responsible.
    to_compare: Position,
    /// The number of pages sent.
    rounds: u64,
    growth: Growth,
    pub(crate) stand_in: StandIn,
    pub(crate) last_events: LastEvents,
}

/// Another hub with an archive.
#[derive(Debug, Default)]
struct Hub {
    following: Following,
    follower: Follower,
}

/// An entry with its place in the log.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) at: Position,
    stored: Time,
    pub(crate) entry: ArchiveEntry,
    pub(crate) event: Option<Event>,
}

/// The latest stored entries.
#[derive(Debug, Default)]
struct Tail {
    /// The position of the entry before them.
    after: Position,
    /// A running time after which none is missing.
    complete_since: Time,
    items: VecDeque<Item>,
    bytes: usize,
    /// The hub from which the last entry was copied, and the position after which all have come from there.
    copied_from: Option<BrokerId>,
    copied_after: Position,
}

impl Item {
    pub(crate) fn of(Entry { at, record, event, .. }: Entry) -> Option<Item> {
        let LogRecord::Archived { entry, stored } = record else { return None };
        Some(Item { at, stored, entry: *entry, event })
    }

    pub(crate) fn age(&self, journal: &Journal, cx: &Context) -> Age {
        let (Age { running, downtime }, here) = (self.entry.age, cx.uptime().since(self.stored));
        let down_here = journal.age_with_downtime(self.at, self.stored, cx).saturating_sub(here);
        Age { running: running.saturating_add(here), downtime: downtime.saturating_add(down_here) }
    }

    fn bytes(&self) -> usize {
        size_of::<Item>() + self.event.as_ref().map_or(0, |event| event.as_bytes().len())
    }
}

impl Archive {
    /// The archive of a recovered log. It can be read even if it is never activated.
    pub(crate) fn open(journal: &Journal, cx: &Context) -> Archive {
        let (after, complete_since) = (journal.archive().entries.last, cx.uptime());
        let tail = Tail { after, complete_since, ..Tail::default() };
        Archive { tail, last_events: LastEvents::open(journal, cx), ..Archive::default() }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active
    }

    pub(crate) fn set_active(&mut self, is_active: bool, cx: &mut Context) {
        (self.is_active, self.unsettled_since) = (is_active, is_active.then_some(cx.now));
        (self.growth, self.stand_in) = (Growth::since(cx.now), StandIn::default());
        self.lacking.clear();
        self.was_empty = self.last().is_unset();
        cx.timers.set(Timer::SettleArchive, Some(cx.now));
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled_since.is_none()
    }

    /// Whether archived events may be on their way to this hub's own subscriptions.
    pub(crate) fn is_catching_up(&self) -> bool {
        let has_more = |id: &BrokerId| self.hubs[id].following.has_more || self.is_neighbour_catching_up(*id);
        !self.is_settled() || self.stand_in.is_busy() || self.reachable.iter().any(has_more)
    }

    /// Whether other hubs may have stored a backlog that this one has yet to copy.
    pub(crate) fn lags_behind_hubs(&self, journal: &Journal, cx: &Context) -> bool {
        let lags = |hub: &BrokerId| self.hubs[hub].following.has_more || journal.cannot_store(cx);
        self.is_active && (!self.is_settled() || self.reachable.iter().any(lags))
    }

    /// Settles the archive, or schedules the next attempt. Returns whether it is settled.
    pub(crate) fn try_settle(&mut self, net: &mut Network) -> bool {
        let Some(waited) = self.unsettled_since.map(|since| net.cx.now.since(since)) else { return true };
        let is_behind = self.reachable.iter().any(|id| !self.hubs[id].following.has_caught_up);
        let may_discover = self.was_empty && self.hubs.is_empty() && waited < DISCOVERY_TIME;
        if waited < SETTLE_TIMEOUT && (net.router.is_starting() || may_discover || is_behind) {
            net.cx.timers.set(Timer::SettleArchive, Some(net.cx.now + SETTLE_INTERVAL));
            return false;
        }
        self.unsettled_since = None;
        true
    }

    /// Whether the entries of a hub arrive without passing a third one.
    pub(crate) fn is_neighbour(&self, hub: BrokerId) -> bool {
        self.neighbours.contains(&hub)
    }

    pub(crate) fn covers(&self, source: BrokerId) -> bool {
        self.covered.contains(&source)
    }

    pub(crate) fn lacks(&self, source: BrokerId) -> bool {
        self.lacking.contains(&source)
    }

    pub(crate) fn set_lacking(&mut self, source: BrokerId, is_lacking: bool) {
        match is_lacking {
            true => self.lacking.insert(source),
            false => self.lacking.remove(&source),
        };
    }

    pub(crate) fn direct_sources(&self) -> impl Iterator<Item = BrokerId> {
        self.direct.iter().copied()
    }

    pub(crate) fn knows(&self, source: BrokerId) -> bool {
        self.covers(source) || self.direct.contains(&source)
    }

    /// Classifies a source, and returns whether it has ceased to be covered.
    pub(crate) fn set_covered(&mut self, source: BrokerId, is_covered: bool) -> bool {
        if is_covered {
            self.direct.remove(&source);
            self.covered.insert(source);
            return false;
        }
        self.direct.insert(source);
        self.covered.remove(&source)
    }

    /// The position of the last stored entry.
    pub(crate) fn last(&self) -> Position {
        self.tail.items.back().map_or(self.tail.after, |item| item.at)
    }

    /// The position in a source's stream up to which readers can get it from the archive.
    pub(crate) fn stored_head(&self, source: BrokerId, journal: &Journal) -> Position {
        self.stored_heads.get(&source).copied().unwrap_or_else(|| journal.archive().head(source).at)
    }

    /// Whether a source has gone back below its stored head, so that the head says nothing about a reader's position.
    pub(crate) fn has_diverged(&self, source: BrokerId, journal: &Journal) -> bool {
        journal.archive().head(source).has_diverged || self.rejoining.contains(&source)
    }

    /// The entries after a position, if they are all in memory.
    pub(crate) fn in_memory(&self, after: Position) -> Option<impl Iterator<Item = &Item>> {
        let items = &self.tail.items;
        (self.tail.after <= after).then(|| items.range(items.partition_point(|item| item.at <= after)..))
    }

    /// The position before the entries that were stored since a running time, if that is known without a read.
    pub(crate) fn position_at(&self, time: Time) -> Option<Position> {
        let Tail { after, complete_since, items, .. } = &self.tail;
        match items.partition_point(|item| item.stored < time) {
            0 => (*complete_since < time || after.is_unset()).then_some(*after),
            index => Some(items[index - 1].at),
        }
    }

    /// Appends an entry that continues its source's stream, unless the archive has it.
    pub(crate) fn append(
        &mut self,
        entry: ArchiveEntry,
        event: Option<Event>,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let head = journal.archive().head(entry.source);
        let (is_new, at) = match entry.kind {
            EntryKind::Unreachable => (!head.is_given_up, head.at),
            // A copy can arrive again after the leaf has rejoined.
            EntryKind::Diverged if entry.previous == entry.at => (!head.has_diverged && head.at <= entry.at, head.at),
            _ => (head.at < entry.at, entry.at),
        };
        if is_new && self.is_active {
            self.store(ArchiveEntry { previous: head.at, at, ..entry }, event, journal, cx);
        }
    }

    /// Records again that a source is given up, for the readers that have skipped the first record.
    pub(crate) fn repeat_absence(&mut self, source: BrokerId, journal: &mut Journal, cx: &mut Context) {
        let head = journal.archive().head(source);
        if head.is_given_up && self.is_active {
            let entry = ArchiveEntry::new(source, head.at, EntryKind::Unreachable, Age::default());
            self.store(ArchiveEntry { previous: head.at, ..entry }, None, journal, cx);
        }
    }

    fn store(&mut self, entry: ArchiveEntry, event: Option<Event>, journal: &mut Journal, cx: &mut Context) {
        self.stored_heads.entry(entry.source).or_insert(entry.previous);
        if entry.is_rejoin() {
            self.rejoining.insert(entry.source);
        }
        let stored = cx.uptime();
        let bytes = event.as_ref().map_or(0, |event| event.as_bytes().len());
        let record = LogRecord::Archived { entry: Box::new(entry), stored };
        journal.append(&record, event.as_ref(), OnCommit::Archived(bytes), cx);
        self.growth.add(journal.appended_bytes(), entry.age.total(), cx.now);
        self.unstored.push_back(Item {
            at: journal.last_appended(),
            stored,
            entry,
            event: event.map(|it| it.unshared()),
        });
    }

    /// Returns the next entry, which has been stored. The caller passes it to the readers and then commits it.
    pub(crate) fn take_stored(&mut self) -> Option<Item> {
        let item = self.unstored.pop_front()?;
        if item.entry.is_rejoin() {
            self.rejoining.remove(&item.entry.source);
        }
        Some(item)
    }

    pub(crate) fn commit(&mut self, item: Item, journal: &Journal) {
        let ArchiveEntry { source, at, .. } = item.entry;
        match journal.archive().head(source).last == item.at {
            true => self.stored_heads.remove(&source),
            false => self.stored_heads.insert(source, at),
        };
        self.last_events.note(&item);
        let copied_from = item.entry.via.map(|(hub, _)| hub);
        if copied_from.is_none() {
            self.to_compare = item.at;
        }
        if copied_from != self.tail.copied_from {
            self.tail.copied_from = copied_from;
            self.tail.copied_after = self.last();
        }
        let tail = &mut self.tail;
        tail.bytes += item.bytes();
        tail.items.push_back(item);
        while let Some(oldest) = tail.items.pop_front_if(|_| tail.bytes > MAX_TAIL_BYTES) {
            tail.bytes -= oldest.bytes();
            (tail.after, tail.complete_since) = (oldest.at, oldest.stored);
        }
    }
}
