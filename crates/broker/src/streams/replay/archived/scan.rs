//! Brings a replay to the end of the archive, from memory or with filtered reads from the log.

use super::{Detachment, Phase};
use crate::common::FOREVER;
use crate::common::PeerFilter;
use crate::context::Context;
use crate::envelope::{FeedGap, PositionKind, Stream, to_bookmark};
use crate::journal::{Journal, READ_BYTES, ReadOwner, ReadResult};
use crate::overlay::interest::Network;
use crate::streams::archive::Item;
use crate::streams::base::Base;
use crate::streams::replay::fetch::START_MARGIN;
use crate::streams::replay::{Key, Progress, Replay, Replays, Target};
use crate::streams::shared::before;
use crate::{After, BrokerId, Position, Time};
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

/// The end of a visit of entries.
enum Visit {
    Complete,
    /// The replay has no room.
    Paused,
    /// Its [search](super::search) has moved it back.
    Rewound,
}

impl Replay {
    /// The age of the earliest start of a feed's filters, if each has one.
    fn earliest_start(&self) -> Option<Duration> {
        Some(self.starts.earliest(|filter| !filter.conjunctions().is_empty())).filter(|start| *start < FOREVER)
    }

    /// The age of the oldest entry that the replay needs if it has no bookmark.
    fn reach(&self, cx: &Context) -> Duration {
        self.earliest_start().map_or(self.since, |start| self.since.min(start + START_MARGIN))
            + cx.longest_since(self.created)
    }

    /// The running time at which a pass without a bookmark begins.
    pub(super) fn scan_start(&self, cx: &Context) -> Time {
        let repeated = self.reading.as_ref().and_then(|it| it.search.start);
        repeated.unwrap_or_else(|| before(cx.uptime(), self.reach(cx)))
    }

    /// Whether the rest of the scan may cross entries that damage has taken.
    fn may_reach_damage(&self, journal: &Journal, cx: &Context) -> bool {
        let damaged = journal.archive().damaged_upto;
        match self.reading.as_ref().and_then(|it| it.at) {
            Some(at) => at < damaged,
            None => journal.ledger().evicted_upto < damaged && self.reach(cx) >= cx.now.since(cx.started_at),
        }
    }
}

impl Replays {
    /// Scans further, if the replay is behind and has room.
    pub(in crate::streams::replay) fn scan_archive(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        self.begin_scan(key, base, net);
        let Some(replay) = self.replays.get_mut(key).filter(|it| it.can_read()) else { return };
        let start = replay.scan_start(&net.cx);
        let Some(reading) = replay.reading.as_mut().filter(|it| it.phase == Phase::Behind) else { return };
        reading.at = reading.at.or_else(|| self.archive.position_at(start));
        let Some(at) = reading.at.filter(|at| self.archive.in_memory(*at).is_some()) else {
            let read = base.journal.start_read(
                ReadOwner::ArchiveScan,
                reading.at.map_or(After::Ran(start), After::Position),
                READ_BYTES.min(net.cx.reader_memory.portion()),
                &mut net.cx,
            );
            reading.phase = Phase::Reading(read);
            self.scans.insert(read, (key.clone(), self.archive.last()));
            return;
        };
        match self.visit_all(key, self.archive.last(), Self::walk_memory(key, at), base, net) {
            Visit::Paused => {}
            Visit::Complete if !self.search_at_end(key, base, net) => self.end_scan(key, base, net),
            Visit::Complete | Visit::Rewound => self.scan_archive(key, base, net),
        }
    }

    /// Returns the source of a replay's entries in memory after a position. It looks only as far as the replay gets.
    fn walk_memory(key: &Key, mut after: Position) -> impl FnMut(&Replays) -> Option<Item> {
        move |replays| {
            let replay = replays.replays.get(key)?;
            let wants_all = replay.sought().is_some();
            let is_wanted = |item: &&Item| wants_all || item.event.as_ref().is_none_or(|event| replay.accepts(event));
            let item = replays.archive.in_memory(after)?.find(is_wanted)?;
            after = item.at;
            Some(item.clone())
        }
    }

    /// Chooses the start of a new replay.
    fn begin_scan(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let is_new = replay.earliest_start().is_some();
        let Some(reading) = replay.reading.as_mut().filter(|it| it.phase == Phase::New) else { return };
        let own = reading.given.get(&net.cx.identity.id).filter(|_| !is_new);
        reading.at = own.and_then(|at| base.journal.place_of(*at, &net.cx));
        // An archive that is being refilled does not know yet which of its entries the reader has passed elsewhere.
        if !self.archive.is_settled() && reading.at.is_none_or(|at| at.is_unset()) {
            return;
        }
        (reading.phase, reading.relies_on_bookmark) = (Phase::Behind, reading.at.is_some());
        if reading.at.is_none() && !is_new {
            // A position can precede the start in time.
            let lags = |(source, it): &(&BrokerId, &Progress)| {
                it.offset.is_set() && it.offset < self.archive.stored_head(**source, base.journal)
            };
            reading.search.sought = replay.sources.iter().filter(lags).map(|(source, _)| *source).collect();
        }
        if reading.relies_on_bookmark && replay.may_reach_damage(base.journal, &net.cx) {
            self.on_entries_lost(key, base.journal.archive().damaged_upto, base, net);
        }
        self.update_askers(key);
    }

    /// Visits the entries up to a position while the replay has room.
    fn visit_all(
        &mut self,
        key: &Key,
        end: Position,
        mut next: impl FnMut(&Replays) -> Option<Item>,
        base: &mut Base,
        net: &mut Network,
    ) -> Visit {
        while let Some(item) = next(self) {
            if !self.replays.get(key).is_some_and(|replay| replay.can_read()) {
                return Visit::Paused;
            } else if self.search_at(key, &item.entry, base, net) {
                return Visit::Rewound;
            }
            self.cross_damage(key, item.at, base, net);
            self.visit(key, &item, base, net);
            self.move_scan(key, item.at);
        }
        self.cross_damage(key, end, base, net);
        self.move_scan(key, end);
        Visit::Complete
    }

    /// Handles the damage before the next position of a scan without a bookmark. If the sources were detached any
    /// earlier, the entries that the filter has skipped would look like holes.
    fn cross_damage(&mut self, key: &Key, next: Position, base: &mut Base, net: &mut Network) {
        let replay = self.replays.get(key).filter(|it| it.may_reach_damage(base.journal, &net.cx));
        let Some(reading) = replay.and_then(|it| it.reading.as_ref()).filter(|it| !it.relies_on_bookmark) else {
            return;
        };
        let index = base.journal.archive();
        let ranges = base.journal.log_history().gaps.range(..next.min(index.damaged_upto));
        let crossed = ranges
            .filter(|(after, until)| reading.at < Some(**until) && index.entries.may_lie_between(**after, **until));
        if let Some(until) = crossed.map(|(_, until)| index.damaged_upto.min(*until)).max() {
            self.on_entries_lost(key, until, base, net);
        }
    }

    fn move_scan(&mut self, key: &Key, at: Position) {
        if let Some(reading) = self.replays.get_mut(key).and_then(|replay| replay.reading.as_mut()) {
            reading.at = reading.at.max(Some(at));
        }
    }

    /// Makes a replay live, and adds the sources that it has to ask.
    fn end_scan(&mut self, key: &Key, base: &mut Base, net: &mut Network) {
        let Some(Replay { reading: Some(reading), sources, target, .. }) = self.replays.get_mut(key) else { return };
        reading.phase = Phase::Live;
        if let Target::Relay(leaf, _) = *target
            && !reading.asks_all
        {
            // A relay must not catch up without the events that have passed this broker, and still await the archive.
            let head = |source| self.archive.stored_head(source, base.journal);
            self.unarchived.retain(|&source| self.archive.is_behind_cursor(source, base));
            for &source in &self.unarchived {
                if source != leaf
                    && let Entry::Vacant(entry) = reading.detached.entry(source)
                {
                    entry.insert(Detachment::Shortcut);
                    let progress = sources.entry(source).or_insert(Progress::by_time());
                    progress.offset = progress.offset.max(head(source));
                    self.askers.insert(key.clone());
                }
            }
        }
        let asked: Vec<BrokerId> = if reading.asks_all || !self.archive.is_active() {
            base.readers.durable_sources(base.sources, base.journal, &net.cx).collect()
        } else {
            let own = base.sources.serves(net.cx.own_stream(Stream::Durable)).then_some(net.cx.identity.id);
            self.archive
                .direct_sources()
                .filter(|it| !base.readers.is_source_retired(*it, base.journal, &net.cx))
                .chain(own)
                .collect()
        };
        for source in asked {
            self.add_source(key, source, base, net);
        }
    }

    /// The filter of a read, if that is for a scan which needs only the matching entries.
    pub(crate) fn filter_of_scan(&self, read: u64) -> Option<Arc<PeerFilter>> {
        let replay = self.replays.get(&self.scans.get(&read)?.0).filter(|it| it.sought().is_none())?;
        Some(Arc::new(PeerFilter::new(replay.filter.clone())))
    }

    pub(crate) fn on_read_for_scan(&mut self, read: u64, found: ReadResult, base: &mut Base, net: &mut Network) {
        let Some((key, last)) = self.scans.remove(&read) else { return };
        let reading = self.replays.get_mut(&key).and_then(|replay| replay.reading.as_mut());
        let Some(reading) = reading.filter(|it| it.phase == Phase::Reading(read)) else { return };
        reading.phase = Phase::Behind;
        let Some(end) = found.end(last) else { return self.check_replay_soon(&key, &mut net.cx) };
        if let Some((until, _)) = found.lost {
            reading.search.is_exhausted |= reading.at.is_none();
            // A repeated pass begins before the entries that the other sources need.
            let is_needed = reading.at.is_some() || reading.search.start.is_none();
            if is_needed && base.journal.archive().entries.may_lie_between(reading.at.unwrap_or_default(), until) {
                self.on_entries_lost(&key, until, base, net);
            }
            self.move_scan(&key, until);
        }
        let mut items = found.entries.into_iter().filter_map(Item::of);
        self.visit_all(&key, end, |_| items.next(), base, net);
        self.resume_replay(&key, base, net);
    }

    /// Handles the loss of entries between a replay's position and `until`.
    fn on_entries_lost(&mut self, key: &Key, until: Position, base: &mut Base, net: &mut Network) {
        let Some(Replay { reading: Some(reading), sources, target, .. }) = self.replays.get_mut(key) else { return };
        let (own, after) = (net.cx.identity.id, reading.at.unwrap_or_default());
        if reading.relies_on_bookmark {
            let (after, until) = (to_bookmark(own, after).into(), to_bookmark(own, until));
            return self.report_gap(key, FeedGap { after, until, age: Duration::ZERO, lost: None }, base.journal, net);
        }
        for (&source, head) in
            base.journal.archive().heads.iter().filter(|(_, it)| it.first <= until && after < it.last)
        {
            if target.leaf().is_none_or(|(leaf, _)| leaf != source)
                && !reading.search.sought.contains(&source)
                && (until < head.last || !base.readers.is_source_retired(source, base.journal, &net.cx))
                && sources.entry(source).or_insert(Progress::by_time()).offset < head.at
            {
                reading.detach(source);
            }
        }
        self.update_askers(key);
    }
}
