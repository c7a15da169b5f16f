//! The reading of one stream by fetches with a filter, from a position or from a time. It does not know its receiver.

use crate::common::Backoff;
use crate::context::Context;
use crate::envelope::{Age, FetchResponse, FetchStatus, LostRange, Origin, PositionKind, barrier, with_response_limit};
use crate::overlay::interest::Network;
use crate::streams::fetch::{Credit, Fetch, MAX_RESPONSE_SIZE};
use crate::streams::signals::{Margin, transit_margin};
use crate::{BrokerId, Position, Time};
use bytes::Bytes;
use std::time::Duration;

const MAX_MEASURED_MARGIN: Duration = Duration::from_secs(30);

/// See the [module documentation](self). The caller keeps the position, because live events and the archive move it too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SourceRead {
    pub(super) fetching: Fetching,
    /// The time of the last fetch, or of the last message of its response.
    pub(super) active_at: Time,
    pub(super) barrier: Barrier,
    pub(super) retry: Backoff,
    /// The margin of the last fetch beyond the window.
    margin: Margin,
    /// The source's downtime for the following events of the pending fetch.
    downtime: Duration,
}

/// The state of the last fetch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Fetching {
    #[default]
    Idle,
    Open(Fetch),
    /// The response to the fetch with this number has ended behind the broker's cursor. The next fetch is sent when
    /// this one's timer expires.
    Resting(u64),
}

impl Fetching {
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Fetching::Idle => None,
            Fetching::Open(fetch) => Some(fetch.number()),
            Fetching::Resting(number) => Some(number),
        }
    }

    pub(super) fn is_open(self) -> bool {
        matches!(self, Fetching::Open(_))
    }
}

/// The state of the [barrier] that precedes the first fetch from a leaf broker's stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Barrier {
    #[default]
    NotSent,
    /// The first attempt was made, or the proxy last reported progress, at this time.
    Sent(Time),
    Done,
}

/// A fetch that is about to be sent.
pub(super) struct Opened {
    pub(super) number: u64,
    pub(super) after: Position,
    /// How much further than necessary it has to reach back in time.
    pub(super) margin: Duration,
    pub(super) timeout: Duration,
}

/// The result of one message of a response.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// The barrier has been answered, so the next fetch can ask for events.
    PastBarrier,
    /// The fetch has to be replaced, because it was late or a message is missing.
    Repeat,
    /// The message is in order. It has found something if it moves the position.
    Read(Option<Found>, Sequel),
}

/// The move to the position of a message.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) at: Position,
    pub(super) age: Age,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Event(Bytes),
    Position,
    Gap(Option<LostRange>),
}

/// What follows a message.
#[derive(Debug)]
pub(super) enum Sequel {
    /// Further messages, and the credit that is due for them.
    More(Option<Credit>),
    /// The response ends at this position. `is_all` says whether the source had no further events.
    End { at: Position, is_all: bool },
}

impl SourceRead {
    /// Opens a fetch after `offset` from the broker that serves a stream.
    pub(super) fn open(
        &mut self,
        (source, _): Origin,
        proxy: BrokerId,
        mut number: u64,
        offset: Position,
        needs_barrier: bool,
        net: &Network,
    ) -> Opened {
        let now = net.cx.now;
        let portion = net.cx.reader_memory.portion() as u64;
        if proxy != net.cx.identity.id && portion < MAX_RESPONSE_SIZE {
            number = with_response_limit(number, portion);
        }
        self.fetching = Fetching::Open(Fetch::with_filter(number));
        self.downtime = Duration::ZERO;
        self.active_at = now;
        self.margin = Margin { sent_at: now, length: transit_margin(self.margin.length, source, net) };
        self.barrier = match self.barrier {
            _ if !needs_barrier => Barrier::Done,
            Barrier::NotSent => Barrier::Sent(now),
            unchanged => unchanged,
        };
        let after = if self.barrier == Barrier::Done { offset } else { barrier(number) };
        Opened { number, after, margin: self.margin.length, timeout: net.retry_delay(proxy, self.retry.advance()) }
    }

    /// Takes a message for a reader at `offset`. A fetch that `must_be_on_time` is repeated if it may have arrived after
    /// its margin, and only a reader that `keeps_up` grants credit.
    pub(super) fn on_message(
        &mut self,
        part: FetchResponse,
        offset: Position,
        must_be_on_time: bool,
        keeps_up: bool,
        cx: &Context,
    ) -> Outcome {
        let now = cx.now;
        self.active_at = now;
        let is_end = matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp);
        if self.barrier != Barrier::Done {
            return self.on_answer_to_barrier(is_end, now);
        }
        let Fetching::Open(fetch) = &mut self.fetching else { return Outcome::Nothing };
        let begins_by_time = must_be_on_time && offset.is_unset() && fetch.heard_at().is_none();
        // The fetch has left out a pause that the source's time has shown since.
        let paused = cx.pauses.missed_since(self.margin.sent_at);
        if let Some(waited) = self.margin.exceeded_by(now + paused).filter(|_| begins_by_time) {
            self.margin.length = 2 * waited;
            return Outcome::Repeat;
        }
        fetch.note(&part, now);
        let credit = if keeps_up { fetch.take_credit(part.fetch_id) } else { None };
        if let Some(downtime) = part.downtime() {
            self.downtime = downtime;
            return Outcome::Nothing;
        }
        if part.previous > offset {
            return Outcome::Repeat;
        }
        let sequel = match is_end {
            true => Sequel::End { at: part.at.max(offset), is_all: part.status == FetchStatus::CaughtUp },
            false => Sequel::More(credit),
        };
        Outcome::Read(part.follows(offset).then(|| self.take(part)), sequel)
    }

    fn on_answer_to_barrier(&mut self, is_end: bool, now: Time) -> Outcome {
        if !is_end {
            self.barrier = Barrier::Sent(now);
            return Outcome::Nothing;
        }
        self.barrier = Barrier::Done;
        self.retry = Backoff::INITIAL;
        // The barrier has measured the round trip to the leaf, which only its proxy knows otherwise.
        self.margin.length = (2 * now.since(self.margin.sent_at)).min(MAX_MEASURED_MARGIN);
        Outcome::PastBarrier
    }

    fn take(&mut self, part: FetchResponse) -> Found {
        self.retry = Backoff::INITIAL;
        let content = match part.status {
            FetchStatus::Gap => Content::Gap(part.lost),
            _ if part.event.is_empty() => Content::Position,
            _ => Content::Event(part.event),
        };
        Found { at: part.at, age: Age { running: part.age, downtime: self.downtime }, content }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::Stream;
    use crate::fixtures::{PEER, at, network};

    fn opened(offset: Position, needs_barrier: bool, net: &Network) -> SourceRead {
        let mut read = SourceRead::default();
        read.open((PEER, Stream::Durable), PEER, 1, offset, needs_barrier, net);
        read
    }

    #[test]
    fn a_missing_message_or_a_late_start_repeats_the_fetch() {
        let mut net = network();
        let part = FetchResponse::empty(at(1), at(4), at(5), FetchStatus::Continues);
        let outcome = opened(at(3), false, &net).on_message(part, at(3), true, true, &net.cx);
        assert!(matches!(outcome, Outcome::Repeat), "{outcome:?}");

        let none = Position::default();
        let mut read = opened(none, false, &net);
        net.cx.now = net.cx.now + Duration::from_secs(60);
        let part = FetchResponse::empty(at(1), none, at(5), FetchStatus::CaughtUp);
        let outcome = read.on_message(part, none, true, true, &net.cx);
        assert!(matches!(outcome, Outcome::Repeat), "{outcome:?}");
    }

    #[test]
    fn the_end_of_a_response_passes_a_barrier_and_moves_nothing() {
        let net = network();
        let part = FetchResponse::empty(at(1), at(3), at(5), FetchStatus::CaughtUp);
        let outcome = opened(at(3), true, &net).on_message(part, at(3), true, true, &net.cx);
        assert!(matches!(outcome, Outcome::PastBarrier), "{outcome:?}");
    }
}
