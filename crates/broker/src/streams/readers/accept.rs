//! Decides which prompts, live events and responses a cursor accepts.

use super::cursor::{Completion, Cursor, Downtime, LeafDelay, Phase, Presence};
use super::{ACK_DELAY, ACK_THRESHOLD_BYTES, Readers};
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::{Age, FetchResponse, FetchStatus, LostRange, Origin, PositionKind, Stream, is_same_run};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::fetch::Credit;
use crate::streams::pacing::Pacer;
use crate::streams::signals::Margin;
use crate::{BrokerId, Gap, Position, Time};
use std::time::Duration;

/// The move of a cursor across lost events, which the caller has to report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Skipped {
    pub(crate) between: [Position; 2],
    pub(crate) lost: Option<LostRange>,
    /// The latest time at which the last of those events was published.
    pub(crate) latest: Time,
}

/// The effect of a prompt.
#[derive(Debug)]
pub(crate) enum Prompted {
    /// The cursor has this prompt or a later one.
    Already,
    /// The prompt reveals a reliable stream that has ended.
    TooLate(Skipped),
    /// The prompt replaces `known`, and the cursor has to catch up from `read`.
    Newly { known: Position, read: Position },
}

/// The move of a cursor to the position of a response message.
#[derive(Debug)]
pub(crate) struct Moved {
    pub(crate) from: Position,
    pub(crate) age: Age,
    /// Set for a gap that has not been reported before.
    pub(crate) skipped: Option<Skipped>,
    pub(crate) has_left_run: bool,
}

/// The reader's reaction to a message, once its event or gap has been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FollowUp {
    Nothing,
    Ack,
    AckLater,
    Credit(Credit),
    FetchMore,
    Resync,
    /// Ends the fetch. The caller [marks the cursor](Readers::mark_caught_up) first.
    GoLive,
    /// Restarts the timeout of an unreachable source, whose messages are still arriving.
    KeepWaiting,
}

impl Readers {
    /// The time for which a live event has waited at its leaf, as another proxy has announced it.
    pub(crate) fn leaf_delay(&self, origin: Origin, at: Position) -> Option<Duration> {
        let cursor = self.cursors.get(&origin)?;
        let LeafDelay { fetch, upto, length } = cursor.leaf_delay;
        (fetch == cursor.last_fetch && at <= upto).then_some(length)
    }

    /// Records the source of a prompt. Returns whether it is new, or `None` if there are too many sources.
    pub(crate) fn admit_source(&mut self, origin: Origin, journal: &mut Journal, net: &mut Network) -> Option<bool> {
        if !self.cursors.contains_key(&origin) && self.cursors.len() >= 2 * net.cx.config.brokers {
            return None;
        }
        let is_new = !self.cursors.contains_key(&origin) || self.is_source_retired(origin.0, journal, &net.cx);
        if origin.1 == Stream::Durable && origin.0 != net.cx.identity.id {
            journal.note_source(origin.0, &mut net.cx);
        }
        Some(is_new)
    }

    /// Applies the prompt of an admitted source to its cursor.
    pub(crate) fn accept_prompt(
        &mut self,
        origin: Origin,
        proxy: BrokerId,
        prompt: Position,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) -> Prompted {
        let (present, has_lineage) = (net.router.topology().incarnation(origin.0), net.is_confirmed(proxy));
        self.reliable.extend((origin.1 == Stream::Reliable).then_some(origin.0));
        let cursor = self.cursors.entry(origin).or_insert_with(Cursor::unread);
        cursor.given_up_at = cursor.given_up_at.and(Some(net.cx.uptime()));
        cursor.presence = Presence::Expected;
        let before = cursor.prompted_in;
        cursor.prompted_in = before.max(prompt.incarnation);
        // A restored source may repeat its incarnation. A former proxy may repeat its prompt, which means nothing.
        let is_other_run =
            !is_same_run(prompt, cursor.prompt) && (proxy == origin.0 || cursor.proxy.is_none_or(|it| it == proxy));
        let is_lower = prompt.incarnation < cursor.prompt.incarnation || prompt < cursor.prompt && is_other_run;
        let listed = journal.roster_record(origin.0).map(|record| &record.entry);
        if is_lower && present.is_none_or(|it| it == prompt.incarnation) {
            // No link state confirms the incarnation of a leaf broker, and its entry in the roster may be late.
            let timeout = if present.is_some() { net.cx.config.unreachable } else { net.cx.config.grace };
            let has_persisted = cursor.note_lower_prompt(prompt, net.cx.now) >= timeout;
            if has_persisted || listed.is_some_and(|entry| cursor.is_reset_listed(entry, proxy, prompt)) {
                cursor.forget_prompt();
            }
        }
        if prompt <= cursor.prompt {
            let ended = Position::start_of(cursor.prompt.incarnation);
            if prompt == cursor.prompt {
                // The source repeats its prompt until it gets a fetch, so a fetch may have been lost.
                self.fetch(origin, pacer, journal, net);
            } else if origin.1 == Stream::Reliable && before < prompt.incarnation && prompt < ended {
                // The first prompt of that incarnation has arrived after a later incarnation became known.
                let between = [Position { number: 0, ..prompt }, ended];
                return Prompted::TooLate(Skipped { between, lost: None, latest: net.cx.now });
            }
            return Prompted::Already;
        }
        let known = std::mem::replace(&mut cursor.prompt, prompt);
        cursor.lower_prompt = None;
        cursor.roster_revision = listed.map(|entry| entry.revision).unwrap_or_default();
        cursor.resync();
        if cursor.trail.is_empty() && origin.1 == Stream::Durable && (has_lineage || cursor.offset.is_set()) {
            cursor.trail = journal.positions(&net.cx).lineage.trails.get(&origin.0).cloned().unwrap_or_default();
        }
        let has_read = cursor.offset.is_set() || !cursor.trail.is_empty();
        if !(has_lineage && has_read && origin.1 == Stream::Durable) {
            cursor.verified_in = prompt.incarnation;
        } else if !is_same_run(known, prompt) && proxy == origin.0 {
            // A restored source may have repeated its incarnation.
            cursor.verified_in = 0;
        }
        let (before, read) = (cursor.proxy.replace(proxy), cursor.offset);
        self.by_proxy.remove(&(before.unwrap_or(proxy), origin));
        if proxy != origin.0 {
            self.by_proxy.insert((proxy, origin));
        }
        Prompted::Newly { known, read }
    }

    /// Ends the reliable stream of a source's earlier incarnations, and returns the range that may not have arrived.
    pub(crate) fn end_reliable(&mut self, source: BrokerId, incarnation: u64, now: Time) -> Option<Skipped> {
        let until = Position::start_of(incarnation);
        let cursor = self.cursors.get_mut(&(source, Stream::Reliable)).filter(|it| it.prompt < until)?;
        let after = cursor.offset;
        // A position without a prompt comes from the log.
        let had_stream = cursor.prompt.is_entry() || after.is_entry();
        // A response that has moved the cursor to a later run has already reported the end of this one.
        let has_gap = had_stream && after < until;
        if has_gap {
            cursor.offset = until;
        }
        self.close_run(source, until);
        has_gap.then_some(Skipped { between: [after, until], lost: None, latest: now })
    }

    /// Whether a position lies in a reliable run that has ended for this reader.
    pub(crate) fn has_closed(&self, origin: Origin, at: Position) -> bool {
        let cursor = self.cursors.get(&origin).filter(|it| origin.1 == Stream::Reliable && it.proxy.is_none());
        cursor.is_some_and(|it| it.has_ended() && at < it.prompt)
    }

    /// Makes the cursor in a reliable stream wait for the prompt of a run from `next` on. No broker serves it until then.
    pub(super) fn close_run(&mut self, source: BrokerId, next: Position) {
        let origin = (source, Stream::Reliable);
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.prompt = next;
            cursor.resync();
            self.by_proxy.remove(&(cursor.proxy.take().unwrap_or(source), origin));
        }
    }

    /// Accepts a live event of this size if it is new, the cursor has caught up, and no earlier event is missing.
    pub(crate) fn accept_live(
        &mut self,
        origin: Origin,
        [previous, at]: [Position; 2],
        bytes: usize,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<FollowUp> {
        let cursor = self.cursors.get_mut(&origin)?;
        cursor.review_drain(origin, net);
        if origin.1 == Stream::Durable
            && cursor.has_left_run_before(at)
            && cursor.proxy.is_some_and(|it| net.is_confirmed(it))
        {
            // The source has ended that run earlier, so it may have been restored. It learns that from the trail.
            cursor.trail.push(at);
            cursor.verified_in = 0;
            self.resync(origin, pacer, journal, net);
            return None;
        }
        if !cursor.accepts_live() {
            return None;
        } else if previous > cursor.offset || !journal.may_store(&net.cx) {
            self.resync(origin, pacer, journal, net);
            return None;
        } else if at <= cursor.offset {
            return None;
        }
        let has_left_run = cursor.move_to(at, net.cx.now);
        cursor.published_by = net.cx.now;
        cursor.bytes += bytes;
        let follow_up = if at.incarnation < cursor.prompt.incarnation {
            // The restarted source did not have this event for its response, so it must validate the new position.
            FollowUp::Resync
        } else if cursor.bytes >= ACK_THRESHOLD_BYTES {
            FollowUp::Ack
        } else {
            FollowUp::AckLater
        };
        let follow_up = cursor.while_draining(follow_up);
        if has_left_run {
            self.store_cursor_trail(origin, journal, &mut net.cx);
        }
        Some(follow_up)
    }

    /// Dates the event to which a cursor has just moved, and returns the latest time at which it can have been published.
    ///
    /// A pause that no clock has shown makes an age reach back too far. The order of the stream limits that, so a
    /// subscription that was old enough for one event of a stream is old enough for all later ones.
    pub(crate) fn date_event(&mut self, origin: Origin, age: Duration, cx: &Context) -> Time {
        let latest = cx.latest_publish_time(age).max(self.published_by(origin));
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.published_by = latest;
        }
        latest
    }

    /// The latest time at which the last event that a cursor has accepted can have been published.
    pub(crate) fn published_by(&self, origin: Origin) -> Time {
        self.cursors.get(&origin).map_or(Time(0), |cursor| cursor.published_by)
    }

    /// Applies one message of a response, or a reminder of the last position. Returns `None` if it is ignored.
    pub(crate) fn accept_response(
        &mut self,
        origin: Origin,
        part: &FetchResponse,
        journal: &Journal,
        net: &Network,
    ) -> Option<(Option<Moved>, FollowUp)> {
        let cx = &net.cx;
        let incarnation = cx.identity.incarnation;
        let may_store = journal.may_store(cx);
        let cursor = self.cursors.get_mut(&origin)?;
        cursor.review_drain(origin, net);
        if let Some(length) = part.delay() {
            cursor.leaf_delay = LeafDelay { fetch: cursor.last_fetch, upto: part.at, length };
            return None;
        }
        if part.fetch_id < (Position { incarnation, number: cursor.first_valid_fetch }) || !may_store {
            return None;
        }
        let exceeded = |margin: Margin| margin.exceeded_by(cx.now + cx.pauses.missed_since(margin.sent_at));
        if let Some(waited) = cursor.margin.take().and_then(exceeded) {
            // The fetch may have arrived so late that the response omits the first events of a subscription. Or it has
            // left out a pause that the source's time has shown since.
            cursor.measured_margin = 2 * waited;
            return Some((None, FollowUp::Resync));
        }
        if let Some(length) = part.downtime() {
            cursor.downtime = Downtime { fetch_id: part.fetch_id, length };
        }
        // The end of an earlier response is no reason to fetch while a later one is pending.
        let is_latest = cursor.pending_fetch().is_none_or(|it| it.number() == part.fetch_id.number);
        let credit = match &mut cursor.phase {
            Phase::Fetching(fetch) if is_latest => {
                fetch.note(part, cx.now);
                fetch.take_credit(part.fetch_id)
            }
            Phase::Fetching(_) | Phase::Behind | Phase::Live | Phase::Draining(_) => None,
        };
        let before = cursor.offset;
        let is_next = part.follows(before);
        let moved = is_next.then(|| {
            let has_left_run = cursor.move_to(part.at, cx.now);
            let is_known_loss =
                part.lost.zip(cursor.last_gap).is_some_and(|(lost, gap)| before < part.at && lost.repeats(gap));
            cursor.retry = Backoff::INITIAL;
            let downtime =
                if cursor.downtime.fetch_id == part.fetch_id { cursor.downtime.length } else { Duration::ZERO };
            let skipped =
                Skipped { between: [before, part.at], lost: part.lost, latest: cx.latest_publish_time(part.age) };
            let skipped = (part.status == FetchStatus::Gap && !is_known_loss).then_some(skipped);
            Moved { from: before, age: Age { running: part.age, downtime }, skipped, has_left_run }
        });
        let is_here = is_next || part.at <= before;
        let reminds = part.previous == part.at;
        let follow_up = match part.status {
            FetchStatus::CaughtUp if is_here => FollowUp::GoLive,
            FetchStatus::Continues if reminds && is_here => FollowUp::Ack,
            _ if !is_latest => FollowUp::Nothing,
            FetchStatus::Continues | FetchStatus::Gap if is_here => credit.map_or(FollowUp::Nothing, FollowUp::Credit),
            // The response has ended, or an earlier message is missing.
            _ => FollowUp::FetchMore,
        };
        if moved.is_some() || follow_up == FollowUp::GoLive {
            cursor.validated_under = cursor.prompt;
        }
        Some((moved, cursor.while_draining(follow_up)))
    }

    /// Lets a cursor accept live events. Returns whether its stream has been read to its end for the first time.
    pub(crate) fn mark_caught_up(&mut self, origin: Origin) -> bool {
        let Some(cursor) = self.cursors.get_mut(&origin) else { return false };
        cursor.phase = Phase::Live;
        cursor.given_up_at = None;
        std::mem::replace(&mut cursor.completion, Completion::At(cursor.offset)) == Completion::Never
    }

    pub(crate) fn follow_up(
        &mut self,
        origin: Origin,
        follow_up: FollowUp,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        match follow_up {
            FollowUp::Nothing => {}
            FollowUp::Ack => self.send_ack(origin, pacer, net),
            FollowUp::AckLater => _ = net.cx.timers.start(Timer::SendAck(origin.0, origin.1), net.cx.now + ACK_DELAY),
            FollowUp::Credit(credit) => {
                credit.grant(self.proxy_or_source(origin), origin, pacer, net);
                self.send_ack(origin, pacer, net);
            }
            FollowUp::FetchMore => self.fetch_more(origin, pacer, journal, net),
            FollowUp::Resync => self.resync(origin, pacer, journal, net),
            FollowUp::KeepWaiting => self.watch_source(origin, net),
            FollowUp::GoLive => {
                net.cx.timers.set(Timer::SourceUnreachable(origin), None);
                net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
                self.send_ack(origin, pacer, net);
            }
        }
    }

    /// Remembers a gap that is being reported.
    pub(crate) fn note_gap(&mut self, origin: Origin, gap: Gap) {
        if let Some(cursor) = self.cursors.get_mut(&origin) {
            cursor.last_gap = Some(gap);
            cursor.lost_until = cursor.lost_until.max(gap.until.into());
        }
    }
}
