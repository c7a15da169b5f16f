//! The state of a reader in one stream.

use super::interruptions::{Interruption, Interruptions};
use crate::common::Backoff;
use crate::envelope::{Trail, is_same_run};
use crate::interest::Network;
use crate::streams::signals::Incoming;
use crate::{BrokerId, Gap, Position, Time};
use std::time::Duration;

/// A reader's progress in one stream.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// The broker to fetch from: the source itself, or the proxy of a leaf. `None` while there is no such broker.
    pub(super) proxy: Option<BrokerId>,
    /// The latest prompt. Its number is 0 if the source's current incarnation has sent none.
    pub(super) prompt: Position,
    /// The highest incarnation of the source that has sent a prompt.
    pub(super) prompted_in: u64,
    /// All events for this broker up to here have arrived. A resync keeps it, which prevents duplicates.
    pub(super) offset: Position,
    /// The positions at which the reader has left earlier runs of a durable stream.
    pub(super) trail: Trail,
    /// The incarnation that has last given its verdict on the trail, or that needed none.
    pub(super) verified_in: u64,
    /// The last gap, so that the source's record of the same loss is not reported again.
    pub(super) last_gap: Option<Gap>,
    /// When the cursor last moved, or its source was given up.
    pub(super) active_at: Option<Time>,
    /// When it last crossed a gap, and the highest end of its gaps.
    pub(super) lost: Option<(Time, Position)>,
    /// Whether events may be missing. Live events are ignored until the reader has caught up.
    pub(super) needs_catch_up: bool,
    /// The number of the last fetch.
    pub(super) last_fetch: u64,
    /// The response to that fetch, until it has ended or is known to be lost.
    pub(super) incoming: Option<Incoming>,
    /// Responses to fetches with a lower number are ignored.
    pub(super) first_valid_fetch: u64,
    /// The delay before the next retry of a fetch.
    pub(super) retry: Backoff,
    /// The bytes received since the last acknowledgement.
    pub(super) bytes: usize,
    pub(super) acked_at: Time,
    /// The source's downtime for the following events, and the fetch whose response announced it.
    pub(super) downtime: (Position, Duration),
    /// A prompt from a lower incarnation than the known one, and when it first arrived.
    pub(super) lower_prompt: Option<(Position, Time)>,
    /// Whether the stream has been read to its end at least once, in this run or an earlier one.
    pub(super) has_been_live: bool,
    /// The position at which that has last happened in this run.
    pub(super) caught_up_at: Option<Position>,
    /// The first event that this run has passed to the plain subscriptions and the leaves.
    pub(super) first_passed: Option<Position>,
    /// Whether the source has been reported as unreachable since it was last read to its end.
    pub(super) is_given_up: bool,
    /// The running time of that report, or of a later prompt.
    pub(super) given_up_at: Time,
    /// Whether the source's [absence](super::absence) has outlasted its timeout without being a gap.
    pub(super) is_awaited: bool,
    /// Whether the source is no longer expected to return.
    pub(super) is_dismissed: bool,
    /// Whether this run has learnt of the stream from the archive or the roster.
    pub(super) is_second_hand: bool,
    pub(super) ending: Option<Ending>,
    pub(super) interruptions: Interruptions,
}

/// The last run of a reliable stream that was read up to its goodbye.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) last: Position,
    /// When the cursor last moved in that run.
    pub(super) active_at: Option<Time>,
    /// The position at which the cursor has continued.
    pub(super) next: Position,
}

impl Cursor {
    /// A cursor that has to catch up from a position.
    pub(crate) fn after(offset: Position) -> Cursor {
        let (prompted_in, has_been_live) = (offset.incarnation, offset != Position::default());
        let mut cursor = Cursor {
            prompted_in,
            offset,
            needs_catch_up: true,
            first_valid_fetch: 1,
            has_been_live,
            ..Cursor::default()
        };
        cursor.interrupt(Time(0));
        cursor
    }

    pub(crate) fn prompt(&self) -> Position {
        self.prompt
    }

    /// Forgets the known prompt if a lower one has kept arriving for `timeout`. Such a prompt is not a
    /// delayed message: the source has lost its data directory's state and started with an earlier clock.
    pub(super) fn note_lower_prompt(&mut self, prompt: Position, now: Time, timeout: Duration) {
        match self.lower_prompt.filter(|(known, _)| *known == prompt) {
            Some((_, first)) if now.since(first) >= timeout => (self.prompt, self.verified_in) = Default::default(),
            Some(_) => {}
            None => self.lower_prompt = Some((prompt, now)),
        }
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up_at.is_some()
    }

    pub(crate) fn caught_up_at(&self) -> Option<Position> {
        self.caught_up_at
    }

    pub(crate) fn last_gap(&self) -> Option<Gap> {
        self.last_gap
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up
    }

    /// Whether the last known run of a reliable stream is over, and its end has been accounted for.
    pub(super) fn has_ended(&self) -> bool {
        self.prompt.number == 0 && (self.prompt != Position::default() || self.offset.number == 0)
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Whether an unreachable source is not expected to serve the events up to the cursor again.
    pub(crate) fn is_final(&self) -> bool {
        self.is_dismissed || self.ending.is_some_and(|it| it.next == self.offset)
    }

    /// The position after a run that has ended with a goodbye, if a leaf at `at` has missed none of it since `start`.
    pub(crate) fn after_ended_run(&self, at: Position, start: Time) -> Option<Position> {
        let has_all = |it: &Ending| at >= it.last || it.active_at < Some(start);
        self.ending.filter(|it| at != Position::default() && at < it.next && has_all(it)).map(|it| it.next)
    }

    pub(super) fn proxy(&self) -> Option<BrokerId> {
        self.proxy
    }

    /// The position up to which all events for this broker have arrived.
    pub(crate) fn offset(&self) -> Position {
        self.offset
    }

    /// Whether the cursor has to catch up, and has a prompt and a broker to fetch from. A source that has gone
    /// back to an earlier incarnation does not know the prompt.
    pub(super) fn needs_fetch(&self, source: BrokerId, net: &Network) -> bool {
        let has_gone_back = || net.router.topology().incarnation(source).is_some_and(|it| it < self.prompt.incarnation);
        self.needs_catch_up && self.prompt.number > 0 && self.proxy.is_some_and(|it| it != source || !has_gone_back())
    }

    /// Whether the source has yet to compare the trail with its log.
    pub(crate) fn awaits_verdict(&self) -> bool {
        self.prompt.number > 0 && self.verified_in != self.prompt.incarnation
    }

    /// Whether the cursor has been at its position before it was led back.
    pub(crate) fn is_rereading(&self) -> bool {
        self.trail.has_passed(self.offset)
    }

    /// Whether the cursor has moved on to a later run without reaching a position in an earlier one.
    pub(super) fn has_left_run_before(&self, at: Position) -> bool {
        at.incarnation < self.offset.incarnation && self.trail.positions().any(|end| is_same_run(end, at) && end < at)
    }

    /// Whether events or gaps may have been delivered since a time.
    pub(crate) fn is_active_since(&self, start: Time) -> bool {
        self.active_at >= Some(start) || self.lost.is_some_and(|(at, _)| at >= start)
    }

    /// The end of the gaps, if there has been one since a time.
    pub(crate) fn lost_since(&self, start: Time) -> Option<Position> {
        self.lost.filter(|(at, _)| *at >= start).map(|(_, until)| until)
    }

    /// Whether the source is given up, and that or a delivery has happened since a time.
    pub(crate) fn is_given_up_since(&self, start: Time) -> bool {
        self.is_given_up && self.is_active_since(start)
    }

    /// Whether a reliable run has ended with a goodbye, and may have had events since a time.
    pub(crate) fn has_ended_run_since(&self, start: Time) -> bool {
        self.ending.is_some_and(|it| it.active_at >= Some(start))
    }

    /// Moves the cursor, and returns whether it has left a run.
    pub(super) fn move_to(&mut self, at: Position, now: Time) -> bool {
        self.active_at = Some(now);
        let before = std::mem::replace(&mut self.offset, at);
        let has_left = at < before || !is_same_run(before, at);
        if has_left {
            self.trail.push(before);
        }
        has_left
    }

    pub(super) fn interrupt(&mut self, now: Time) {
        self.interruptions.begin(now, self.offset);
    }

    /// The interruption that includes a time, if the cursor has moved since.
    pub(crate) fn interruption_at(&self, time: Time) -> Option<Interruption> {
        self.interruptions.at(time).filter(|it| it.offset < self.offset && self.is_active_since(time))
    }

    pub(crate) fn resync(&mut self) {
        (self.needs_catch_up, self.incoming) = (true, None);
        self.first_valid_fetch = self.last_fetch + 1;
        self.retry = Backoff::INITIAL;
    }
}
