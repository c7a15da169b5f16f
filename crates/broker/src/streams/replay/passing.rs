//! Moves the live feeds past the events that they do not want, so that the deletion of those is no gap after a reconnect.
//!
//! A feed is sent this broker's own position in each source where it is behind. That is due:
//!
//! | stream | after |
//! | --- | --- |
//! | reliable | half of `stream_age`, a quarter of `stream_bytes`, or a source's advance without an event |
//! | durable | an hour, a quarter of `retention_size`, or a new segment of this broker's log |
//!
//! A durable source that is a leaf waits for a day instead of an hour, and is left out if a bookmark stands for it or its
//! position is dispensable.
//!
//! A new filter replaces a feed at any time between two rounds. The next feed therefore inherits the ranges that the last
//! one has **passed**, and their deletion is no gap if it precedes the new filters.

use super::{Key, Progress, Replay, Replays, Target};
use crate::context::{Context, Timer};
use crate::envelope::{FeedRequest, Origin, Stream, event_id};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::{BrokerId, Position, Time};
use enroute_covering::filter_covers;
use std::time::Duration;

/// While durable events pass or the archive grows, an idle reader gets its positions and its bookmark this often.
pub(super) const DURABLE_INTERVAL: Duration = Duration::from_hours(1);
const LEAF_INTERVAL: Duration = Duration::from_hours(24);
/// The least time between two rounds, if the links have no keep-alive interval.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The size of a log whose limit is not known.
const ASSUMED_RETENTION_SIZE: u64 = 1 << 30;
/// The size of an entry that a source has skipped.
const ASSUMED_ENTRY_BYTES: u64 = 1 << 10;
/// The most pairs of conjunctions that are compared between two feeds.
const MAX_COMPARED_PAIRS: usize = 1 << 16;

/// The traffic since the last round.
#[derive(Debug, Default)]
pub(super) struct Passing {
    /// The time of the last round, and of the last one that included the leaves.
    at: Time,
    leaves_at: Time,
    bytes: u64,
}

impl Replays {
    fn passing_limit(&self, cx: &Context) -> u64 {
        match self.stream {
            Stream::Reliable => cx.config.stream_bytes as u64 / 4,
            Stream::Durable => cx.config.retention_size.unwrap_or(ASSUMED_RETENTION_SIZE) / 4,
        }
    }

    /// Counts the bytes of an event that this broker has read or published.
    pub(super) fn count_passing(&mut self, bytes: u64, cx: &mut Context) {
        if self.feeds == 0 {
            return;
        }
        let before = self.passing.bytes;
        self.passing.bytes = before.saturating_add(bytes);
        if before == 0 {
            let interval = if self.stream == Stream::Reliable { cx.config.stream_age / 2 } else { DURABLE_INTERVAL };
            cx.timers.start(Timer::PassSources(self.stream), cx.now + interval);
        }
        if (before..self.passing.bytes).contains(&self.passing_limit(cx)) {
            self.pass_soon(cx);
        }
    }

    /// Notes that a source has moved this broker's cursor past some entries without an event.
    pub(crate) fn note_advance(&mut self, entries: u64, cx: &mut Context) {
        match self.stream {
            Stream::Reliable => self.pass_soon(cx),
            Stream::Durable => self.count_passing(entries.saturating_mul(ASSUMED_ENTRY_BYTES), cx),
        }
    }

    pub(crate) fn pass_soon(&mut self, cx: &mut Context) {
        if self.feeds > 0 {
            let earliest = self.passing.at + cx.config.keep_alive.max(MIN_INTERVAL);
            cx.timers.hasten(Timer::PassSources(self.stream), earliest.max(cx.now));
        }
    }

    /// Sends all feeds their positions. The last round before a stop includes all sources.
    pub(crate) fn pass_sources(&mut self, is_last: bool, base: &Base, net: &mut Network) {
        let now = net.cx.now;
        let has_leaves = self.stream == Stream::Reliable
            || is_last
            || self.passing.bytes >= self.passing_limit(&net.cx)
            || now >= self.passing.leaves_at + LEAF_INTERVAL;
        self.passing = Passing { at: now, leaves_at: if has_leaves { now } else { self.passing.leaves_at }, bytes: 0 };
        let is_due = |source: BrokerId| match source == net.cx.identity.id || net.router.knows(source) {
            true => true,
            false => has_leaves && !self.archive.covers(source),
        };
        let feeds = self.replays.iter().filter(|(_, it)| matches!(it.target, Target::Feed(..)) && it.has_room());
        let behind = feeds.flat_map(|(key, feed)| {
            let sources =
                feed.sources.iter().filter(|(source, it)| it.is_live && !it.is_dispensable && is_due(**source));
            sources.map(move |(source, _)| (key.clone(), *source))
        });
        for (key, source) in Vec::from_iter(behind) {
            self.pass_source(&key, source, base, net);
        }
    }

    /// Moves a feed to this broker's position in a source for which it is live.
    pub(super) fn pass_source(&mut self, key: &Key, source: BrokerId, base: &Base, net: &Network) {
        let origin = (source, self.stream);
        let progress = self.replays.get_mut(key).and_then(|feed| feed.sources.get_mut(&source));
        let Some(progress) = progress.filter(|it| it.is_live) else { return };
        let at = progress.offered_upto(origin, base, net);
        if std::mem::take(&mut progress.needs_mark) || progress.offset < at {
            progress.offset = at;
            self.send_position(key, event_id(source, at));
        }
    }

    /// The ends of the ranges after the positions of a request in which the running feed has found no match for its
    /// settled filter.
    pub(super) fn passed_ranges(
        &self,
        key: &Key,
        request: &FeedRequest,
        base: &Base,
        net: &Network,
    ) -> Vec<(BrokerId, Position)> {
        let is_comparable = |feed: &&Replay| {
            let pairs = feed.filter.conjunctions().len().saturating_mul(request.filter.conjunctions().len());
            self.stream == Stream::Durable && pairs <= MAX_COMPARED_PAIRS
        };
        let Some(feed) = self.replays.get(key).filter(is_comparable) else { return Vec::new() };
        let ends = request.after.iter().filter_map(|&(source, at)| {
            let progress = feed.sources.get(&source).filter(|it| it.is_live && it.offset == at)?;
            Some((source, progress.offered_upto((source, self.stream), base, net))).filter(|(_, end)| at < *end)
        });
        let ends = Vec::from_iter(ends);
        if ends.is_empty() || filter_covers(&feed.filter, &request.filter) { ends } else { Vec::new() }
    }
}

impl Progress {
    /// The position up to which a live replay has been offered the events of a source.
    fn offered_upto(&self, origin: Origin, base: &Base, net: &Network) -> Position {
        let read = match origin.0 == net.cx.identity.id {
            true => Some(base.sources.head(origin)),
            // A cursor that has not moved since the last response may be at a position that the source has lost.
            false => base.readers.cursors().get(&origin).map(|it| it.offset()).filter(|it| *it != self.passed),
        };
        self.offset.max(read.unwrap_or_default())
    }
}
