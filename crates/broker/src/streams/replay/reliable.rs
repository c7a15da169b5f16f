//! The rules by which a reliable feed differs from a durable one, because a reliable stream ends with its run.
//!
//! 1. A feed has a position in every source whose bound may concern it, and no state for any other.
//! 2. A live feed gets what this broker's cursor gets: its gaps, and the start of the next run after a goodbye.
//! 3. Any other feed gets a gap for an ended run, unless it is at the goodbye, or has no position and begins after
//!    the end. The gap moves the position.
//! 4. Between two runs, a feed that is where the cursor is becomes live without a fetch. It then has the events of the
//!    next run even if that is too short for a fetch.
//! 5. A position in a run of which this broker has never heard is a delay, and a loss when the source is forgotten.
//! 6. The leaves of a hub without a log and without other hubs are the only witnesses of its stream. They get an entry
//!    in place of its start, which would not show that the run can have had events.

use super::source_read::Fetching;
use super::{Key, Progress, Replay, Replays};
use crate::context::{Context, Timer};
use crate::envelope::{Absence, EndedRun, FeedGap, FeedItem, PositionKind, RosterState, Stream, event_id, is_same_run};
use crate::journal::RETIREMENT_TIME;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::gaps::Cause;
use crate::streams::pacing::{Flow, Pacer};
use crate::streams::readers::{Cursor, End, Supply};
use crate::streams::signals::IMPLIED_MARGIN;
use crate::{BrokerId, Gap, Position, Time};
use std::time::Duration;

impl Replay {
    /// Whether the first fetch of a cursor finds all events of the window. It reaches back to this broker's start, and by
    /// the implied margin beyond it.
    pub(super) fn is_within_reach_of_cursor(&self, cx: &Context) -> bool {
        self.window_length(cx) <= cx.now.since(cx.started_at) + IMPLIED_MARGIN / 2
    }
}

impl Replays {
    /// Applies rule 1 to a source that a replay does not know yet.
    pub(super) fn needs_source(&self, key: &Key, source: BrokerId, base: &Base, net: &Network) -> bool {
        let Some(replay) = self.replays.get(key).filter(|it| it.target.leaf().is_none_or(|(leaf, _)| leaf != source))
        else {
            return false;
        };
        let run = || base.readers.open_run(source, base.sources, net).map(Position::start_of).unwrap_or_default();
        if self.stream == Stream::Durable {
            // The archive brings the events of a leaf whose invitation turns out to be wider.
            return !self.archive.covers(source) || replay.may_want_from(source, base, net);
        }
        replay.is_concerned(Gap::unreachable(event_id(source, run())), base.journal, net)
    }

    /// Applies rule 2 to a gap of this broker's cursor.
    pub(crate) fn pass_gap(
        &mut self,
        source: BrokerId,
        [after, until]: [Position; 2],
        latest: Time,
        base: &Base,
        net: &mut Network,
    ) {
        for key in self.askers_of(source) {
            let progress = self.replays.get_mut(&key).and_then(|replay| replay.sources.get_mut(&source));
            let Some(progress) = progress.filter(|it| it.is_live) else { continue };
            let (before, leads_back) = (progress.offset, until < after);
            // The feed's own fetch has been faster than the cursor.
            if !leads_back && before.is_entry() && is_same_run(before, until) && until <= before {
                continue;
            }
            progress.offset = if leads_back { until } else { until.max(before) };
            let after = if is_same_run(before, after) { after.max(before) } else { after };
            let gap = FeedGap { after, until: event_id(source, until), age: net.cx.now.since(latest), lost: None };
            self.report_scoped_gap(&key, gap, base, net);
        }
    }

    /// Applies rule 3 to the feeds that have begun before a run, and may have passed it before this broker learnt of it.
    /// `spares_live` leaves out those that get the gap of this broker's cursor.
    pub(crate) fn report_unheard_run(
        &mut self,
        source: BrokerId,
        run: EndedRun,
        spares_live: bool,
        base: &Base,
        net: &mut Network,
    ) {
        for key in self.askers_of(source) {
            let Some(replay) = self.replays.get_mut(&key) else { continue };
            let is_in_window = run.age < replay.window_length(&net.cx);
            let Some(progress) = replay.sources.get_mut(&source) else { continue };
            let after = progress.requested;
            if after <= run.between[0] && (after.is_set() || is_in_window) && !(spares_live && progress.is_live) {
                progress.offset = progress.offset.max(run.next());
                let gap = FeedGap { after, until: event_id(source, run.next()), age: run.age, lost: None };
                self.report_scoped_gap(&key, gap, base, net);
            }
        }
    }

    /// Applies rule 6 to the stream that this broker has declared.
    pub(crate) fn mark_own_stream(&mut self, cx: &mut Context) {
        let own = cx.identity.id;
        let start = Position::start_of(cx.identity.incarnation);
        if self.own_mark.is_some_and(|mark| mark.incarnation == start.incarnation) {
            return;
        }
        self.own_mark = Some(cx.next_event_id());
        for key in self.askers_of(own) {
            if self.replays[&key].sources.get(&own).is_some_and(|it| it.offset == start) {
                self.send_position(&key, event_id(own, start));
            }
        }
    }

    /// Applies rules 2 and 3 to all feeds, because a run of a source has ended.
    pub(crate) fn on_end_of_run(&mut self, source: BrokerId, base: &mut Base, net: &mut Network) {
        for key in self.askers_of(source) {
            self.pass_source(&key, source, base, net);
        }
        self.add_replay_source(source, base, net);
    }

    /// Applies rules 3 and 4 to a feed that is about to fetch. Returns whether the source has a run to fetch from.
    pub(super) fn pass_ended_runs(&mut self, key: &Key, source: BrokerId, base: &Base, net: &mut Network) -> bool {
        let open_run = base.readers.open_run(source, base.sources, net);
        let Some(replay) = self.replays.get(key) else { return false };
        let is_idle = |it: &&Progress| !it.is_live && matches!(it.read.fetching, Fetching::Idle);
        let Some(before) = replay.sources.get(&source).filter(is_idle).map(|it| it.offset) else { return false };
        let window = replay.window_length(&net.cx);
        let is_within_reach = replay.is_within_reach_of_cursor(&net.cx);
        let mut at = base.readers.after_goodbye(source, before, base.journal).unwrap_or(before);
        // A source that runs reports the rest of an earlier run itself.
        let end = match at.is_entry() {
            true if open_run.is_some() => None,
            true => base.readers.end_of_run(source, at, base.journal, net),
            false => base.readers.last_end(source, base.journal, net),
        };
        let end = end.filter(|end| at < end.next && open_run.is_none_or(|run| end.next.incarnation <= run));
        match end {
            Some(End { next, age }) if at.is_set() || age < window => {
                self.report_scoped_gap(
                    key,
                    FeedGap { after: at, until: event_id(source, next), age, lost: None },
                    base,
                    net,
                );
                at = next;
            }
            // The feed of a restarted leaf reaches back further, and must not find that run then.
            Some(End { next, .. }) if open_run.is_none() => {
                at = next;
                self.send_position(key, event_id(source, at));
            }
            _ if at != before => self.send_position(key, event_id(source, at)),
            _ => {}
        }
        let read = base.readers.cursors().get(&(source, Stream::Reliable)).map(Cursor::offset).unwrap_or_default();
        let is_declared = base.readers.lacks_declared_run(source, at, base.journal, net);
        let follows = source != net.cx.identity.id && !is_declared && at == read && (at.is_set() || is_within_reach);
        if let Some(progress) = self.replays.get_mut(key).and_then(|replay| replay.sources.get_mut(&source)) {
            progress.offset = at;
            progress.is_reported &= at == before;
            progress.is_live = follows && open_run.is_none();
        }
        if open_run.is_none() && !follows && (at.is_entry() || is_declared) {
            self.await_unheard_run(key, source, base, net);
        }
        open_run.is_some()
    }

    /// Applies rule 5. A source has [`Config::grace`](crate::Config) to appear, from the start of its absence or of this
    /// broker's run. A leaf that connects only briefly could not outlast a wait that begins with its feed.
    fn await_unheard_run(&mut self, key: &Key, source: BrokerId, base: &Base, net: &mut Network) {
        let Some(replay) = self.replays.get(key) else { return };
        let cx = &net.cx;
        let record = base.journal.roster_record(source);
        let running = cx.now.since(cx.started_at);
        let absent = match record {
            _ if net.router.topology().route(source).is_some() => Duration::ZERO,
            Some(record) if record.is_online(net) => Duration::ZERO,
            Some(record) => record.age(cx).min(running),
            None => running,
        };
        let left = cx.config.grace.saturating_sub(absent.max(cx.now.since(replay.created)));
        let may_sleep = record.is_some_and(|it| it.entry.is_leaf() && !it.entry.is_transient);
        let is_awaited = may_sleep && record.is_some_and(|it| !it.expected_for(cx).is_zero());
        if left.is_zero() && !is_awaited {
            self.report_unreachable(key, source, Cause::Absence, base, net);
        }
        let next = if left.is_zero() { net.cx.config.grace } else { left };
        // Each review visits all feeds, so those of one second share it.
        net.cx.timers.hasten(Timer::ReviewUnheardRuns, Time((net.cx.now + next).0.next_multiple_of(1_000_000)));
    }

    /// Applies rules 3 to 5 again to the feeds that wait for a source.
    pub(crate) fn review_unheard_runs(&mut self, base: &mut Base, net: &mut Network) {
        self.drop_all_forgotten_sources(base, net);
        let waiting = self.replays.iter().flat_map(|(key, replay)| {
            let idle = replay.sources.iter().filter(|(_, it)| !it.is_live);
            idle.map(|(source, _)| (key.clone(), *source))
        });
        for (key, source) in Vec::from_iter(waiting) {
            self.pass_ended_runs(&key, source, base, net);
        }
    }

    /// Whether a feed's position leaves room for events of a source that is away.
    pub(super) fn may_lack_run(&self, key: &Key, source: BrokerId, base: &Base, net: &Network) -> bool {
        let progress = self.replays.get(key).and_then(|replay| replay.sources.get(&source));
        progress.is_some_and(|it| {
            it.offset.is_entry() || base.readers.lacks_declared_run(source, it.offset, base.journal, net)
        }) || base.readers.open_run(source, base.sources, net).is_some()
    }

    /// Lets a leaf drop its positions in the sources that the network has forgotten.
    pub(super) fn drop_forgotten_sources(&mut self, key: &Key, base: &Base, net: &Network) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let forgotten = replay.sources.extract_if(.., |source, _| is_forgotten(*source, base, net));
        for (source, progress) in Vec::from_iter(forgotten) {
            if progress.offset.is_entry() {
                self.send_item(key, FeedItem::Unreachable(Absence { source, age: Duration::ZERO, is_lost: true }));
            }
            self.send_item(key, FeedItem::Dispensable(event_id(source, progress.offset)));
        }
    }

    pub(crate) fn drop_all_forgotten_sources(&mut self, base: &Base, net: &Network) {
        for key in Vec::from_iter(self.replays.keys().cloned()) {
            self.drop_forgotten_sources(&key, base, net);
        }
    }

    /// Whether a connected leaf has yet to be sent reliable events that only this process has.
    pub(crate) fn lack_own_events(&self, pacer: &Pacer, net: &Network) -> bool {
        self.replays.values().any(|replay| {
            let Some(((leaf, feed), own)) = replay.target.leaf().zip(replay.sources.get(&net.cx.identity.id)) else {
                return false;
            };
            let is_queued = pacer.outbox((leaf, Stream::Reliable)).is_some_and(|it| it.has_queued(Flow::Feed(feed)));
            self.has_own_events && (is_queued || !own.is_live) && net.interest.leaves.link_to_source(leaf).is_some()
        })
    }

    /// The state of a source for a reliable feed.
    pub(super) fn reliable_supply(&self, key: &Key, source: BrokerId, base: &Base, net: &Network) -> Supply {
        let is_live = self.replays.get(key).and_then(|it| it.sources.get(&source)).is_none_or(|it| it.is_live);
        if is_forgotten(source, base, net) {
            Supply::Lost
        } else if !self.may_lack_run(key, source, base, net) {
            Supply::Complete
        } else if is_live {
            base.readers.supply((source, Stream::Reliable), base.sources, base.journal, net)
        } else {
            base.readers.supply((source, Stream::Reliable), base.sources, base.journal, net).max(Supply::Delayed)
        }
    }

    /// Tells the live feeds that this broker's run is over, and passes all their messages to the links before those close.
    pub(crate) fn end_own_run(&mut self, is_complete: bool, base: &mut Base, net: &mut Network) {
        let own = net.cx.identity.id;
        let next = event_id(own, Position::start_of(net.cx.identity.incarnation.saturating_add(1)));
        for key in self.askers_of(own) {
            if is_complete && self.replays[&key].sources.get(&own).is_some_and(|it| it.is_live) {
                self.send_position(&key, next);
            }
        }
        self.send_unsent(base.pacer, net);
        for (leaf, _) in self.replays.values().filter_map(|replay| replay.target.leaf()) {
            base.pacer.flush((leaf, Stream::Reliable), net);
        }
    }
}

/// Whether the network has forgotten a source. An unreachable hub may have met one that this broker has not.
fn is_forgotten(source: BrokerId, base: &Base, net: &Network) -> bool {
    let is_unknown = source != net.cx.identity.id
        && base.journal.roster_record(source).is_none()
        && !base.readers.cursors().contains_key(&(source, Stream::Reliable))
        && !net.router.knows(source);
    let mut cores = base.journal.ledger().roster.values().filter(|it| !it.entry.is_leaf());
    is_unknown
        && net.cx.uptime().since(Time(0)) >= RETIREMENT_TIME
        && cores.all(|it| it.is_online(net) || matches!(it.entry.state, RosterState::Stopped | RosterState::Retired))
}
