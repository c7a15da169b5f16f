//! The reader's side of a log's lineage: it presents its trail, and follows the verdict.

use super::Readers;
use super::cursor::Cursor;
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{Origin, PositionKind, Signal, Stream, StreamMessage, Trail, Verdict, Witness};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Position, Time};
use std::time::Duration;

/// A reachable source that has a durable stream prompts its readers within this time, or three round trips.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(3);

impl Readers {
    /// Whether this broker knows that a source has had a durable stream.
    pub(crate) fn knows_stream_of(&self, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
        self.cursors.contains_key(&(source, Stream::Durable))
            || journal.positions(cx).lineage.trails.contains_key(&source)
    }

    /// The core broker to ask, if a reachable source has had a durable stream, but its current run does not serve it
    /// here. The hub of a leaf asks that leaf at once, but only if it knows the stream itself.
    fn unprompting_broker(&self, source: BrokerId, journal: &Journal, net: &Network) -> Option<BrokerId> {
        let topology = net.router.topology();
        let (broker, run) = match journal.roster_record(source).filter(|it| it.entry.is_leaf() && it.is_online(net)) {
            Some(leaf) => (leaf.entry.hub, Some(leaf.entry.incarnation)),
            None => (source, topology.incarnation(source)),
        };
        let is_prompted = self.cursors.get(&(source, Stream::Durable)).map(|it| it.prompt.incarnation) == run;
        let is_other = broker != net.cx.identity.id && topology.route(broker).is_some();
        (!is_prompted && is_other && self.knows_stream_of(source, journal, &net.cx)).then_some(broker)
    }

    /// Starts to wait for the prompt of a source that has restarted or has become reachable.
    pub(crate) fn expect_prompt(&self, source: BrokerId, journal: &Journal, net: &mut Network) {
        if let Some(broker) = self.unprompting_broker(source, journal, net) {
            let due = net.cx.now + net.retry_delay(broker, PROMPT_TIMEOUT);
            net.cx.timers.set(Timer::Prompt(source), Some(due));
        }
    }

    pub(crate) fn on_prompt_due(&mut self, source: BrokerId, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        if let Some(broker) = self.unprompting_broker(source, journal, net) {
            request_prompt(source, broker, pacer, net);
        }
    }

    /// Asks a source to compare this broker's trail with its log, and repeats that while the source is reachable.
    pub(super) fn present_trail(&mut self, origin: Origin, proxy: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let (reader, timer) = (net.cx.identity.id, Timer::RetryFetch(origin.0, origin.1));
        let is_reachable = proxy == reader || net.router.topology().route(proxy).is_some();
        let Some(cursor) = self.cursors.get_mut(&origin).filter(|_| is_reachable) else {
            return net.cx.timers.set(timer, None);
        };
        let retry = net.retry_delay(if proxy == reader { origin.0 } else { proxy }, cursor.retry.advance());
        net.cx.timers.set(timer, Some(net.cx.now + retry));
        let witness = Witness { reader, prompt: cursor.prompt, at: cursor.offset, trail: cursor.trail.recent() };
        pacer.send_message(proxy, origin, &StreamMessage::Signal(Signal::Witness(witness)), net);
    }

    /// Moves a cursor as the source's verdict says. Returns false if the cursor does not wait for that verdict.
    pub(crate) fn accept_verdict(&mut self, from: BrokerId, origin: Origin, verdict: &Verdict, now: Time) -> bool {
        let is_asked = |it: &&mut Cursor| (it.proxy, it.prompt, it.offset) == (Some(from), verdict.prompt, verdict.at);
        let Some(cursor) = self.cursors.get_mut(&origin).filter(is_asked).filter(|it| it.awaits_verdict()) else {
            return false;
        };
        cursor.verified_in = cursor.prompt.incarnation;
        cursor.retry = Backoff::INITIAL;
        cursor.last_gap = None;
        if verdict.at.is_unset() {
            // The first fetch begins at a time, so later positions do not continue this trail.
            cursor.trail = Trail::default();
        }
        if let Some(resume) = verdict.resume {
            cursor.move_to(resume, now);
        }
        true
    }

    /// Moves the cursor of a leaf's feed. A leaf presents no trail, but keeps one to recognise repeated events. The
    /// `journal` is given if the positions are stored.
    pub(crate) fn move_feed_cursor(
        &mut self,
        origin: Origin,
        at: Position,
        journal: Option<&mut Journal>,
        cx: &mut Context,
    ) {
        self.reliable.extend((origin.1 == Stream::Reliable).then_some(origin.0));
        let cursor = self.cursors.entry(origin).or_insert_with(|| Cursor::after(at));
        let Some(journal) = journal.filter(|_| origin.1 == Stream::Durable) else {
            cursor.move_to(at, cx.now);
            return;
        };
        if cursor.trail.is_empty()
            && let Some(stored) = journal.positions(cx).lineage.trails.get(&origin.0)
        {
            cursor.trail = stored.clone();
        }
        if cursor.move_to(at, cx.now) && !cursor.trail.is_empty() {
            journal.store_trail(origin.0, &cursor.trail, cx);
        }
    }

    /// Stores the trail of a durable stream, including the run that the cursor has entered. The event at the cursor is
    /// not stored yet, so the trail ends before it.
    pub(crate) fn store_cursor_trail(&self, origin: Origin, journal: &mut Journal, cx: &mut Context) {
        if let Some(cursor) = self.cursors.get(&origin).filter(|_| origin.1 == Stream::Durable) {
            let trail = cursor
                .trail
                .positions()
                .chain([Position { number: cursor.offset.number.saturating_sub(1), ..cursor.offset }])
                .collect();
            journal.store_trail(origin.0, &trail, cx);
        }
    }

    /// Extends a trail back to the runs that only a backfill has read. A source that is restored to one of them would
    /// otherwise take this broker for a new reader, and repeat their events. `served_in` is the incarnation that has
    /// served the backfill.
    pub(crate) fn prepend_runs(
        &mut self,
        source: BrokerId,
        read: &Trail,
        served_in: Option<u64>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let origin = (source, Stream::Durable);
        let Some(cursor) = self.cursors.get_mut(&origin) else { return };
        // A restore can begin a lower run, which the cursor must not take for read.
        let is_current = cursor.is_live()
            && net.router.topology().incarnation(source).is_none_or(|it| it == cursor.prompt.incarnation);
        let is_same_log =
            (is_current || served_in == Some(cursor.validated_under.incarnation)) && read.positions().is_sorted();
        let mut ends = Vec::from_iter(cursor.trail.positions());
        // The order of incarnations shows the place of a run, unless a restore has led the cursor back.
        let ascends = ends.is_sorted();
        let lowest = ends.iter().map(|it| it.incarnation).fold(cursor.offset.incarnation, u64::min);
        let limit = if ascends { cursor.offset.incarnation } else { lowest };
        let earlier =
            Vec::from_iter(read.positions().filter(|it| it.incarnation < limit && !cursor.trail.has_passed(*it)));
        if is_same_log && !earlier.is_empty() {
            ends.splice(..0, earlier);
            if ascends {
                ends.sort_unstable();
            }
            cursor.trail = ends.into_iter().collect();
            self.store_cursor_trail(origin, journal, &mut net.cx);
        }
    }

    /// Stores a trail before the cursor replaces the log's only record of how far it has read an earlier run.
    pub(super) fn store_end_of_run(&self, origin: Origin, journal: &mut Journal, cx: &mut Context) {
        if let Some((cursor, &end)) = self.cursors.get(&origin).zip(journal.ledger().offsets.get(&origin))
            && cursor.trail.has_passed(end)
            && journal.positions(cx).lineage.trails.get(&origin.0).is_some_and(|stored| !stored.has_passed(end))
        {
            self.store_cursor_trail(origin, journal, cx);
        }
    }

    /// Moves the position in a stream forward. Returns false if it had been reached already.
    pub(crate) fn advance(
        &mut self,
        origin: Origin,
        at: Position,
        journal: Option<&mut Journal>,
        cx: &mut Context,
    ) -> bool {
        let is_new = self.cursors.get(&origin).is_none_or(|cursor| cursor.offset() < at);
        if is_new {
            self.move_feed_cursor(origin, at, journal, cx);
        }
        is_new
    }
}

/// Makes a source offer its durable stream, even if it was restored from before the first event. Any fetch does.
/// It is sent `to` the source, or to the hub of a leaf.
pub(crate) fn request_prompt(source: BrokerId, to: BrokerId, pacer: &mut Pacer, net: &mut Network) {
    let none = Position::default();
    let fetch = StreamMessage::Fetch {
        prompt: none,
        fetch_id: none,
        after: none,
        since: Duration::ZERO,
        stated: net.cx.statement(),
    };
    pacer.send_message(to, (source, Stream::Durable), &fetch, net);
}
