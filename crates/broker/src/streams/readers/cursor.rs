//! The state of a reader in one stream.
//!
//! A cursor has two independent states: its [`Phase`] in the stream, and the [`Presence`] of its source.
//! `docs/design/streams.md` draws their transitions.

use super::shared::ResponseStart;
use crate::common::Backoff;
use crate::envelope::{PositionKind, Revision, RosterEntry, RosterState, Trail, is_same_run};
use crate::overlay::interest::Network;
use crate::streams::fetch::Fetch;
use crate::streams::signals::Margin;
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
    /// The prompt under which a response has last moved or confirmed `offset`.
    pub(super) validated_under: Position,
    /// The last gap, so that the source's record of the same loss is not reported again.
    pub(super) last_gap: Option<Gap>,
    /// The highest end of a gap.
    pub(super) lost_until: Position,
    /// The position that an earlier run has stored.
    pub(super) restored: Position,
    /// When the cursor last moved, or its source was given up.
    pub(super) active_at: Option<Time>,
    /// The latest time at which the last event can have been published. No later one in the stream is older.
    pub(super) published_by: Time,
    pub(super) phase: Phase,
    /// The number of the last fetch.
    pub(super) last_fetch: u64,
    /// Responses to fetches with a lower number are ignored.
    pub(super) first_valid_fetch: u64,
    pub(super) response_start: Option<ResponseStart>,
    /// The margin of a fetch without a position, until its response begins.
    pub(super) margin: Option<Margin>,
    /// Twice the time that the response to the last late fetch has taken.
    pub(super) measured_margin: Duration,
    /// The delay before the next retry of a fetch.
    pub(super) retry: Backoff,
    /// The bytes received since the last acknowledgement.
    pub(super) bytes: usize,
    pub(super) acked_at: Time,
    pub(super) downtime: Downtime,
    pub(super) leaf_delay: LeafDelay,
    pub(super) lower_prompt: Option<LowerPrompt>,
    /// The revision of the source's entry in the roster when `prompt` arrived.
    pub(super) roster_revision: Revision,
    pub(super) completion: Completion,
    pub(super) presence: Presence,
    /// Set if the source has been reported as unreachable since it was last read to its end: the running time of that
    /// report, or of a later prompt.
    pub(super) given_up_at: Option<Time>,
    pub(super) discovery: Discovery,
    pub(super) ending: Option<Ending>,
}

/// How a cursor gets its next event.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Phase {
    /// Events may be missing. The cursor fetches as soon as it has a prompt, a verdict and acknowledged filters.
    #[default]
    Behind,
    /// The response to the last fetch has neither ended nor is known to be lost.
    Fetching(Fetch),
    /// The cursor has caught up, and accepts live events.
    Live,
    /// The proxy has lost its route. The cursor accepts the messages that are [still in flight](super::draining).
    Draining(Drain),
}

/// The state of a cursor whose proxy has lost its route.
#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    /// Whether the response to the last fetch has caught up, so that live events follow.
    pub(super) is_live: bool,
    /// Whether the proxy has stopped cleanly.
    pub(super) has_left: bool,
}

/// The way in which a reader treats a source's [absence](super::absence).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Presence {
    /// The source is reachable, or is given up if it stays away beyond its timeout.
    #[default]
    Expected,
    /// Its absence has outlasted that timeout, and the roster excuses it.
    Awaited,
    /// It is no longer expected to return.
    Dismissed,
}

impl Presence {
    /// The presence of a source that has not been heard from in this run.
    pub(super) fn of_unheard(is_retired: bool) -> Presence {
        if is_retired { Presence::Dismissed } else { Presence::Expected }
    }
}

/// When a stream was last read to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Completion {
    #[default]
    Never,
    /// The cursor has started at a position that an earlier run has stored.
    EarlierRun,
    /// In this run, at this position.
    At(Position),
}

/// How this run has learnt of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Discovery {
    /// From its source, or from what an earlier run has stored.
    #[default]
    Direct,
    /// From the archive or the roster.
    SecondHand,
}

/// The source's downtime for the following events of one response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Downtime {
    pub(super) fetch_id: Position,
    pub(super) length: Duration,
}

/// The time for which the live events up to a position have waited at their leaf.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeafDelay {
    /// The number of the fetch that it has followed. It ends with the next one, because a restore can repeat positions.
    pub(super) fetch: u64,
    pub(super) upto: Position,
    pub(super) length: Duration,
}

/// A prompt from a lower incarnation than the known one.
#[derive(Clone, Copy, Debug)]
pub(super) struct LowerPrompt {
    prompt: Position,
    first_seen_at: Time,
}

/// The last run of a reliable stream that was read up to its goodbye.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) last: Position,
    /// The position at which the cursor has continued.
    pub(super) next: Position,
}

impl Cursor {
    /// A cursor that has to catch up from a position.
    pub(crate) fn after(offset: Position) -> Cursor {
        let completion = if offset.is_unset() { Completion::Never } else { Completion::EarlierRun };
        Cursor {
            prompted_in: offset.incarnation,
            offset,
            restored: offset,
            first_valid_fetch: 1,
            completion,
            ..Cursor::default()
        }
    }

    /// A cursor whose first fetch begins at a time.
    pub(super) fn unread() -> Cursor {
        Cursor::after(Position::default())
    }

    pub(crate) fn prompt(&self) -> Position {
        self.prompt
    }

    /// Whether the roster shows that a lower prompt is no delayed message: the leaf has connected to that proxy with
    /// that incarnation, after it has had all that have prompted this broker.
    pub(super) fn is_reset_listed(&self, entry: &RosterEntry, proxy: BrokerId, prompt: Position) -> bool {
        let is_current = entry.is_leaf()
            && entry.state == RosterState::Connected
            && entry.hub == proxy
            && entry.incarnation == prompt.incarnation;
        let is_newer = entry.revision > self.roster_revision && entry.revision.incarnation >= self.prompted_in;
        // The roster may not know yet of the incarnation that has ended a reliable stream without a prompt.
        let has_other_prompt = self.prompt.is_entry() || prompt.incarnation < self.prompted_in;
        is_current && is_newer && has_other_prompt
    }

    /// Notes a lower prompt, and returns the time for which such prompts have kept arriving in ascending order.
    pub(super) fn note_lower_prompt(&mut self, prompt: Position, now: Time) -> Duration {
        let first_seen_at = self.lower_prompt.filter(|known| known.prompt <= prompt).map_or(now, |it| it.first_seen_at);
        self.lower_prompt = Some(LowerPrompt { prompt, first_seen_at });
        now.since(first_seen_at)
    }

    /// Forgets the known prompt, because the source has lost its data directory's state and started with an earlier clock.
    pub(super) fn forget_prompt(&mut self) {
        self.prompt = Position::default();
        self.verified_in = 0;
    }

    /// The position, if the source has validated it under this prompt of this proxy.
    pub(crate) fn validated_offset(&self, proxy: BrokerId, prompt: Position) -> Option<Position> {
        let is_current = self.proxy == Some(proxy) && self.prompt == prompt;
        (is_current && self.validated_under == prompt && !self.awaits_verdict()).then_some(self.offset)
    }

    pub(crate) fn caught_up_at(&self) -> Option<Position> {
        match self.completion {
            Completion::At(at) => Some(at),
            Completion::Never | Completion::EarlierRun => None,
        }
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live)
    }

    pub(crate) fn accepts_live(&self) -> bool {
        matches!(self.phase, Phase::Live | Phase::Draining(Drain { is_live: true, .. }))
    }

    pub(super) fn pending_fetch(&self) -> Option<Fetch> {
        match self.phase {
            Phase::Fetching(fetch) => Some(fetch),
            Phase::Behind | Phase::Live | Phase::Draining(_) => None,
        }
    }

    /// Expects the source again if it has this presence, and returns whether it had.
    pub(super) fn expect_if(&mut self, presence: Presence) -> bool {
        let applies = self.presence == presence;
        if applies {
            self.presence = Presence::Expected;
        }
        applies
    }

    pub(crate) fn last_gap(&self) -> Option<Gap> {
        self.last_gap
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.given_up_at.is_some()
    }

    /// Whether the last known run of a reliable stream is over, and its end has been accounted for.
    pub(super) fn has_ended(&self) -> bool {
        // The link state of a run can close the earlier ones before its prompt arrives, and a stored position lies in it.
        !self.prompt.is_entry() && (self.offset < self.prompt || !self.offset.is_entry())
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.presence == Presence::Awaited
    }

    /// Whether an unreachable source is not expected to serve the events up to the cursor again.
    pub(crate) fn is_final(&self) -> bool {
        self.presence == Presence::Dismissed || self.ending.is_some_and(|it| it.next == self.offset)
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
        !self.is_live() && self.prompt.is_entry() && self.proxy.is_some_and(|it| it != source || !has_gone_back())
    }

    /// Whether the source has yet to compare the trail with its log.
    pub(crate) fn awaits_verdict(&self) -> bool {
        self.prompt.is_entry() && self.verified_in != self.prompt.incarnation
    }

    /// Whether the cursor has been at its position before it was led back.
    pub(crate) fn is_rereading(&self) -> bool {
        self.trail.has_passed(self.offset)
    }

    /// Whether the cursor has moved on to a later run without reaching a position in an earlier one.
    pub(super) fn has_left_run_before(&self, at: Position) -> bool {
        at.incarnation < self.offset.incarnation && self.trail.positions().any(|end| is_same_run(end, at) && end < at)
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

    pub(crate) fn resync(&mut self) {
        self.phase = Phase::Behind;
        self.first_valid_fetch = self.last_fetch + 1;
        self.retry = Backoff::INITIAL;
    }
}
