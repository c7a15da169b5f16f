//! Gives a hub's own subscriptions the archived events of absent leaves.
//!
//! 1. An entry moves the cursor as a fetched event does, so the leaf's return repeats nothing.
//! 2. The cursor stops before a gap or a missing range, which the leaf may fill. If that is no longer expected, the
//!    cursor reports a gap and continues.
//! 3. The report on a retired leaf waits for the events that the archive has, or is about to copy.

use super::Streams;
use crate::context::Timer;
use crate::envelope::event_id;
use crate::envelope::{ArchiveEntry, EntryKind, Origin, PositionKind, Stream};
use crate::journal::ReadResult;
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::archive::{COMPARISON_INTERVAL, Item};
use crate::streams::base::base;
use crate::streams::readers::Skipped;
use crate::{BrokerId, Position};
use std::time::Duration;

/// Leaves gather for one pass during this time, and a paused pass resumes after it.
const STEP: Duration = Duration::from_millis(250);
/// The time for the first page of a hub that has more of a retired leaf.
const COPY_TIME: Duration = Duration::from_secs(5);

impl Streams {
    fn durable_offset(&self, leaf: BrokerId) -> Position {
        self.readers.cursors().get(&(leaf, Stream::Durable)).map(|it| it.offset()).unwrap_or_default()
    }

    /// Whether the archive has entries of an absent leaf after the cursor. A cursor advances even without
    /// subscriptions, because after a restart a later one would get all that it has left.
    fn needs_stand_in(&self, leaf: BrokerId, net: &Network) -> bool {
        let archive = &self.replays.archive;
        let journal = &self.journal;
        let offset = self.durable_offset(leaf);
        let head = archive.stored_head(leaf, journal);
        archive.covers(leaf)
            && offset < head
            // A deleted range can end after the leaf's last event.
            && !journal.goodbye_of(leaf).is_some_and(|it| it.incarnation >= head.incarnation && it.is_reached(Stream::Durable, offset))
            && journal.ledger().evicted_upto < journal.archive().head(leaf).last
            && !self.readers.is_source_reachable((leaf, Stream::Durable), &self.sources, net)
            && journal.roster_record(leaf).is_some_and(|record| {
                let is_recent = record.age(&net.cx) < journal.lifetime(&net.cx).max(journal.interested_since(&net.cx));
                !record.is_online(net) && (is_recent || offset.is_set())
            })
    }

    /// Schedules a scan if a source needs one, and returns whether it does.
    pub(super) fn check_stand_in(&mut self, source: BrokerId, net: &mut Network) -> bool {
        let is_needed = self.needs_stand_in(source, net);
        if is_needed {
            self.replays.archive.stand_in.add(source);
            net.cx.timers.start(Timer::StandIn, net.cx.now + STEP);
        }
        is_needed
    }

    pub(super) fn on_stand_in_due(&mut self, net: &mut Network) {
        let (last, archive) = (self.replays.archive.last(), &mut self.replays.archive);
        if archive.is_settled() && !self.journal.is_disk_behind(&net.cx) {
            archive.stand_in.read(last, &mut self.journal, &mut net.cx);
        }
        net.cx.timers.set(Timer::StandIn, archive.stand_in.is_busy().then_some(net.cx.now + STEP));
    }

    pub(super) fn on_read_for_stand_in(&mut self, found: ReadResult, local: &mut Recipients, net: &mut Network) {
        let Some(items) = self.replays.archive.stand_in.on_read(found) else { return };
        for item in items {
            let leaf = item.entry.source;
            if self.replays.archive.stand_in.is_scanning(leaf)
                && !(self.needs_stand_in(leaf, net) && self.stand_in(item, local, net))
            {
                self.replays.archive.stand_in.remove(leaf);
                self.readers.store_cursors_of(leaf, &mut self.journal, &mut net.cx);
            }
        }
        self.on_stand_in_due(net);
    }

    /// Delivers an entry if it is the next of its stream. Returns whether the pass can have further ones.
    fn stand_in(&mut self, item: Item, local: &mut Recipients, net: &mut Network) -> bool {
        let ArchiveEntry { source, previous, at, kind, .. } = item.entry;
        let (offset, age) = (self.durable_offset(source), item.age(&self.journal, &net.cx));
        if at <= offset || self.readers.is_abandoned(source, at) {
            return true;
        }
        let is_wanted = age.running <= self.journal.first_contact_span(Stream::Durable, &net.cx);
        let gap = match kind {
            _ if !is_wanted => None,
            EntryKind::Diverged => Some((at, None)),
            _ if offset < previous && self.replays.archive.stand_in.reach_back(source) => return false,
            EntryKind::Step => (offset < previous).then_some((previous, None)),
            EntryKind::Gap(lost) if previous <= offset => Some((at, lost)),
            _ => Some((at, None)),
        };
        let is_expected = self.journal.roster_record(source).is_some_and(|it| !it.expected_for(&net.cx).is_zero());
        if gap.is_some() && is_expected {
            return false;
        }
        if is_wanted {
            self.readers.expect_source(source, net);
        }
        if let Some((until, lost)) = gap {
            if !self.readers.accept_archived(source, until, &mut self.journal, &mut net.cx) {
                return false;
            }
            let skipped = Skipped { between: [offset, until], lost, latest: net.cx.latest_publish_time(age.running) };
            self.report_gap((source, Stream::Durable), skipped, local, net);
            self.replays.resume_live_replays(source, offset, base!(self), net);
        }
        if !self.readers.accept_archived(source, at, &mut self.journal, &mut net.cx) {
            return false;
        }
        if let Some(event) = item.event {
            self.deliver_fetched(
                event_id(source, at),
                Stream::Durable,
                event.as_bytes().clone(),
                Some(age),
                local,
                net,
            );
        }
        at < self.journal.archive().head(source).at
    }

    /// Schedules the report on a leaf that has just been retired, if the archive may still bring its events.
    pub(super) fn postpone_retirement(&mut self, leaf: BrokerId, net: &mut Network) -> bool {
        let (archive, head) = (&self.replays.archive, self.journal.archive().head(leaf).at);
        let hub = self.journal.roster_record(leaf).filter(|it| it.entry.is_leaf()).map(|it| it.entry.hub);
        let is_elsewhere = hub.is_some_and(|hub| archive.follows(hub))
            && self.journal.goodbye_of(leaf).is_some_and(|it| head < it.heads[Stream::Durable as usize]);
        // A stalled hub on the way delays the events until the next but one comparison.
        let is_relayed = |hub| !archive.is_neighbour(hub) && net.router.topology().route(hub).is_some();
        let bypass = if is_elsewhere && hub.is_some_and(is_relayed) { 2 * COMPARISON_INTERVAL } else { Duration::ZERO };
        let is_postponed =
            (self.check_stand_in(leaf, net) || is_elsewhere) && !self.readers.has_drained(leaf, &self.journal, &net.cx);
        if is_postponed {
            // With a stored cursor, the next run reports the leaf if this one ends first.
            self.readers.expect_source(leaf, net);
            self.readers.store_cursors_of(leaf, &mut self.journal, &mut net.cx);
            net.cx.timers.set(Timer::ReportRetired(leaf), Some(net.cx.now + bypass + COPY_TIME));
        }
        is_postponed
    }

    /// Gives an unreachable source up, but not while the archive may be about to bring its events.
    pub(super) fn on_unreachable_due(&mut self, origin: Origin, local: &Recipients, net: &mut Network) {
        let archive = &self.replays.archive;
        if origin.1 == Stream::Durable && archive.is_catching_up() && archive.covers(origin.0) {
            return net.cx.timers.set(Timer::SourceUnreachable(origin), Some(net.cx.now + COPY_TIME));
        }
        self.check_stand_in(origin.0, net);
        self.give_up_unheard_run(origin, local, net);
        self.on_give_up_due(origin, local, net);
    }

    /// Schedules a new record of the absence of a leaf that is given up, after a copy from another hub. Only the last entry
    /// of a source tells readers that it is unreachable.
    pub(super) fn review_absence(&self, leaf: BrokerId, net: &mut Network) {
        let origin = (leaf, Stream::Durable);
        if self.readers.cursors().get(&origin).is_some_and(|it| it.is_given_up() || it.is_final())
            && !self.readers.is_source_reachable(origin, &self.sources, net)
        {
            net.cx.timers.set(Timer::SourceUnreachable(origin), Some(net.cx.now + COPY_TIME));
        }
    }

    pub(super) fn on_retirement_due(&mut self, leaf: BrokerId, local: &Recipients, net: &mut Network) {
        if self.replays.archive.is_catching_up() {
            net.cx.timers.set(Timer::ReportRetired(leaf), Some(net.cx.now + COPY_TIME));
        } else if self.journal.is_retired(leaf) {
            self.report_retired(leaf, true, local, net);
        }
    }
}
