//! Decides from the [roster](crate::streams::roster) whether the absence of a source is a gap.
//!
//! 1. A stream that has been read up to its source's goodbye lacks nothing. If it is reliable, it has ended.
//! 2. An absent leaf with a log is awaited without a gap.
//! 3. A source that is retired, or has been absent for longer than it is expected, is **dismissed**. It is then given
//!    up unless rule 1 applies, and replays no longer expect it. Its cursor stays, so that its return repeats nothing.
//! 4. The end of a run with reliable events is a gap if this broker was never offered its stream. The source cannot
//!    know that if it is a leaf, which sees only its proxy, or if it has no log.

use super::cursor::{Cursor, Discovery, Ending, Presence};
use super::{Readers, Skipped};
use crate::context::{Context, Timer};
use crate::envelope::{EndedRun, Origin, PositionKind, Stream};
use crate::journal::{Journal, RETIREMENT_TIME};
use crate::overlay::interest::Network;
use crate::streams::sources::Sources;
use crate::{BrokerId, Position, Time};
use std::collections::btree_map::Entry;
use std::time::Duration;

impl Cursor {
    /// Whether the reliable run with this start has been offered here, or lies in a reported gap. The prompt of a later
    /// run proves neither, because it can overtake the roster.
    fn has_heard_of(&self, start: Position) -> bool {
        let has_passed =
            self.restored > start || self.ending.is_some_and(|it| it.next > start) || self.lost_until > start;
        self.prompted_in == start.incarnation || self.prompted_in > start.incarnation && has_passed
    }
}

impl Readers {
    /// Ends a reliable stream without a gap, if it has been read up to the goodbye of its incarnation.
    pub(crate) fn end_at_goodbye(&mut self, source: BrokerId, journal: &Journal, cx: &Context) {
        let origin = (source, Stream::Reliable);
        let goodbye = journal.roster_record(source).and_then(|it| it.entry.goodbye);
        let Some((cursor, goodbye)) = self.cursors.get_mut(&origin).zip(goodbye) else { return };
        let next = Position::start_of(goodbye.incarnation.saturating_add(1));
        let has_all = match goodbye.heads[Stream::Reliable as usize] {
            head if head.is_entry() => cursor.offset.is_entry() && goodbye.is_reached(Stream::Reliable, cursor.offset),
            // A declared stream can end without an event.
            head => head.is_set() && cursor.prompt.incarnation == head.incarnation && !cursor.offset.is_entry(),
        };
        if cursor.prompt < next && has_all {
            cursor.ending = Some(Ending { last: cursor.offset, next });
            cursor.offset = next;
            self.close_run(source, next);
            let age = journal.roster_record(source).map(|it| it.age(cx)).unwrap_or_default();
            let has_had_events = goodbye.heads[Stream::Reliable as usize].is_entry();
            self.note_end(source, has_had_events.then(|| (next, cx.latest_publish_time(age))));
        }
    }

    /// Whether only the log knows a source's reliable stream, from a run before this incarnation.
    pub(crate) fn has_stored_run_before(&self, source: BrokerId, incarnation: u64) -> bool {
        self.cursors
            .get(&(source, Stream::Reliable))
            .is_some_and(|it| it.prompt.is_unset() && it.offset.is_entry() && it.offset.incarnation < incarnation)
    }

    /// Whether the roster may still show that a core broker has ended such a run cleanly while this broker was down.
    pub(crate) fn awaits_roster(&self, source: BrokerId, incarnation: u64, journal: &Journal) -> bool {
        self.has_stored_run_before(source, incarnation)
            && journal.roster_record(source).is_none_or(|it| !it.entry.is_leaf() && it.entry.incarnation < incarnation)
    }

    /// Moves a cursor that waits between two runs past one that has been accounted for without its prompt.
    pub(crate) fn pass_unheard_run(
        &mut self,
        source: BrokerId,
        run: EndedRun,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let origin = (source, Stream::Reliable);
        let is_stored = journal.ledger().offsets.contains_key(&origin);
        if is_stored {
            self.reliable.insert(source);
            self.cursors.entry(origin).or_insert_with(Cursor::unread);
        }
        if let Some(cursor) = self.cursors.get_mut(&origin).filter(|it| !it.prompt.is_entry() && !it.offset.is_entry())
        {
            cursor.offset = cursor.offset.max(run.next());
        }
        if is_stored {
            self.store_cursors_of(source, journal, cx);
        }
    }

    /// The reliable events of an ended run, if this broker has never been prompted for it.
    pub(crate) fn unheard_run(&self, source: BrokerId, run: EndedRun, cx: &Context) -> Option<Skipped> {
        let [start, end] = run.between;
        let cursor = self.cursors.get(&(source, Stream::Reliable));
        // That run may have begun with the gap of earlier ones, and then has cleared their marker.
        let between = [start.min(cursor.map(|it| it.offset).unwrap_or_default()), end];
        let skipped = Skipped { between, lost: None, latest: cx.latest_publish_time(run.age) };
        cursor.is_none_or(|it| !it.has_heard_of(start)).then_some(skipped)
    }

    /// The time for which a source may be absent, if its last run has declared a stream that has not been offered here.
    pub(crate) fn patience_with_declared_run(
        &self,
        source: BrokerId,
        journal: &Journal,
        cx: &Context,
    ) -> Option<Duration> {
        let entry = &journal.roster_record(source).filter(|_| source != cx.identity.id)?.entry;
        let prompted_in = self.cursors.get(&(source, Stream::Reliable)).map(|it| it.prompted_in);
        let is_unheard = entry.declared_run() == Some(entry.incarnation) && prompted_in < Some(entry.incarnation);
        is_unheard.then_some(if entry.is_leaf() { cx.config.stream_age } else { cx.config.grace })
    }

    /// Whether a source has said goodbye, and this broker needs no more of one of its streams.
    pub(super) fn is_drained(&self, (source, stream): Origin, journal: &Journal, cx: &Context) -> bool {
        let Some((record, goodbye)) = journal.roster_record(source).zip(journal.goodbye_of(source)) else {
            return false;
        };
        let head = goodbye.heads[stream as usize];
        match self.cursors.get(&(source, stream)) {
            Some(it) if stream == Stream::Reliable && it.has_ended() => it.offset > head,
            Some(it) => it.prompt.incarnation <= goodbye.incarnation && goodbye.is_reached(stream, it.offset),
            None if stream == Stream::Reliable && !head.is_entry() => true,
            None => head.is_unset() || record.age(cx) >= journal.subscribed_since(cx),
        }
    }

    /// Whether an absent broker is expected to return, and may have unread durable events from before a time. An earlier
    /// goodbye proves nothing, because the broker may have run offline since.
    pub(crate) fn awaits_absent_broker(&self, time: Time, journal: &Journal, net: &Network) -> bool {
        let cx = &net.cx;
        let absent = journal.ledger().roster.values().filter(|it| !it.is_online(net) && !it.entry.is_transient);
        // A site that sleeps for weeks must not prolong every merge of sessions.
        let mut expected = absent.filter(|it| !it.expected_for(cx).is_zero() && it.age(cx) < RETIREMENT_TIME);
        expected
            .any(|it| it.age(cx) > cx.now.since(time) || !self.is_drained((it.entry.id, Stream::Durable), journal, cx))
    }

    /// Whether a source has said goodbye, and this broker needs no more of either stream.
    pub(crate) fn has_drained(&self, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
        Stream::ALL.into_iter().all(|stream| self.is_drained((source, stream), journal, cx))
    }

    /// Whether the absence of an unreachable source is no gap. Dismisses the source, or schedules that.
    pub(super) fn excuse_absence(&mut self, origin: Origin, journal: &Journal, net: &mut Network) -> bool {
        self.end_at_goodbye(origin.0, journal, &net.cx);
        let is_drained = self.is_drained(origin, journal, &net.cx);
        let Some((cursor, record)) = self.cursors.get_mut(&origin).zip(journal.roster_record(origin.0)) else {
            return false;
        };
        let (is_absent, left) = (!record.is_online(net), record.expected_for(&net.cx));
        // The reliable events of an earlier incarnation cannot arrive any more. A leaf without a log returns from a
        // crash with a new key, which would not show that.
        let may_arrive = origin.1 == Stream::Durable
            || !record.entry.is_transient && record.entry.incarnation <= cursor.prompt.max(cursor.offset).incarnation;
        let is_excused = is_drained || is_absent && record.entry.is_leaf() && may_arrive;
        cursor.presence = match left.is_zero() {
            true if is_absent => Presence::Dismissed,
            false if is_excused => Presence::Awaited,
            true | false => Presence::Expected,
        };
        if cursor.is_awaited() {
            net.cx.timers.set(Timer::SourceUnreachable(origin), Some(net.cx.now + left));
        }
        is_drained || cursor.is_awaited()
    }

    /// Drops the cursor in a departed broker's reliable stream.
    pub(crate) fn forget_broker(&mut self, broker: BrokerId) {
        let origin = (broker, Stream::Reliable);
        if let Some(cursor) = self.cursors.remove(&origin) {
            self.by_proxy.remove(&(cursor.proxy.unwrap_or(broker), origin));
        }
        self.reliable.remove(&broker);
        self.held_prompts.remove(&broker);
        self.ends.forget(broker);
    }

    /// Gives a source that is connected again the usual time to offer its streams.
    pub(crate) fn on_source_returned(&mut self, source: BrokerId, sources: &Sources, net: &mut Network) {
        for origin in Stream::ALL.map(|stream| (source, stream)) {
            let was_awaited = self.cursors.get_mut(&origin).is_some_and(|it| it.expect_if(Presence::Awaited));
            if (was_awaited || origin.1 == Stream::Durable) && !self.is_source_reachable(origin, sources, net) {
                self.watch_source(origin, net);
            }
        }
    }

    /// Expects a dismissed source again if it is reachable. Returns whether it does.
    pub(crate) fn reinstate(&mut self, origin: Origin, sources: &Sources, net: &Network) -> bool {
        self.is_source_reachable(origin, sources, net)
            && self.cursors.get_mut(&origin).is_some_and(|it| it.expect_if(Presence::Dismissed))
    }

    /// Creates a cursor for an absent source's durable stream, unless there is one.
    pub(crate) fn expect_source(&mut self, source: BrokerId, net: &mut Network) {
        if let Entry::Vacant(entry) = self.cursors.entry((source, Stream::Durable)) {
            entry.insert(Cursor { discovery: Discovery::SecondHand, ..Cursor::unread() });
            self.watch_source((source, Stream::Durable), net);
        }
    }

    /// Moves the cursor of an absent source to the archive's next entry, unless a restore has led it back from there.
    pub(crate) fn accept_archived(
        &mut self,
        source: BrokerId,
        at: Position,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        let new = || Cursor { presence: Presence::of_unheard(journal.is_retired(source)), ..Cursor::unread() };
        let cursor = self.cursors.entry((source, Stream::Durable)).or_insert_with(new);
        let stored = journal.positions(cx).lineage.trails.get(&source);
        if let Some(stored) = stored.filter(|_| cursor.trail.is_empty() && cursor.offset.is_set()) {
            cursor.trail = stored.clone();
        }
        if cursor.trail.has_passed(at) {
            return false;
        }
        if cursor.move_to(at, cx.now) {
            self.store_cursor_trail((source, Stream::Durable), journal, cx);
        }
        true
    }
}
