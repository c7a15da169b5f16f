//! A requester's side of one fetch. Cursors, replays and proxies all follow the same rules:
//!
//! 1. A timeout does not show that a response is lost, since it may only be slow. The requester therefore sends a
//!    query. If no response is in progress, the source says so after all messages that it has sent for the
//!    fetch. Only then does the requester know that something was lost. A fetch from a source that has sent nothing
//!    yet is repeated instead.
//! 2. A response may be [a limited size](MAX_RESPONSE_SIZE) ahead of the requester's credit, so it continues without a
//!    pause for as long as the requester keeps up.
//! 3. A requester cancels a response that it no longer needs.
//!
//! Each requester keeps its own position and timer, because they decide differently what follows a response.

use super::pacing::Pacer;
use crate::context::Context;
use crate::envelope::{FetchResponse, Origin, Request, Signal};
use crate::overlay::interest::Network;
use crate::{BrokerId, Position, Time};
use std::time::Duration;

/// The most that a response queues, as a sum of [`size_of_event`]. Only a cursor's may send more beyond its credit.
pub(crate) const MAX_RESPONSE_SIZE: u64 = 1 << 20;
/// A requester grants credit in steps of this size.
const CREDIT_STEP: u64 = MAX_RESPONSE_SIZE / 4;
/// A response that has begun is queried after at least this long without a message.
pub(crate) const RESPONSE_SILENCE: Duration = Duration::from_secs(2);

/// The credit that an event needs. The minimum limits a response to 4,096 events.
pub(crate) fn size_of_event(bytes: usize) -> u64 {
    bytes.max(256) as u64
}

pub(crate) fn size_of_part(part: &FetchResponse) -> u64 {
    if part.event.is_empty() { 0 } else { size_of_event(part.event.len()) }
}

/// A fetch whose response has not ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    kind: fn(Position) -> Request,
    number: u64,
    /// The time of the response's last message.
    heard_at: Option<Time>,
    received: u64,
    credited: u64,
}

/// The step after a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The response is progressing, so the next timeout is at this time.
    Wait(Time),
    Query,
    /// Nothing can tell whether the response is on its way, so another fetch replaces this one.
    Repeat,
}

/// Credit that the requester grants once it has delivered the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Credit {
    request: Request,
    size: u64,
}

impl Fetch {
    /// The fetch of a cursor, which gets the events that match its broker's interest.
    pub(crate) fn of_cursor(number: u64) -> Fetch {
        Fetch { kind: Request::Fetch, number, heard_at: None, received: 0, credited: 0 }
    }

    /// A fetch that brings its own filter.
    pub(crate) fn with_filter(number: u64) -> Fetch {
        Fetch { kind: Request::Replay, ..Fetch::of_cursor(number) }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn request(&self, cx: &Context) -> Request {
        (self.kind)(cx.own_position(self.number))
    }

    pub(crate) fn heard_at(&self) -> Option<Time> {
        self.heard_at
    }

    /// Records a message of the response.
    pub(crate) fn note(&mut self, part: &FetchResponse, now: Time) {
        self.heard_at = Some(now);
        self.received += size_of_part(part);
    }

    /// The credit for the response with this id, if some is due.
    pub(crate) fn take_credit(&mut self, id: Position) -> Option<Credit> {
        (self.received >= self.credited + CREDIT_STEP).then(|| {
            self.credited = self.received;
            Credit { request: (self.kind)(id), size: self.received }
        })
    }

    /// Applies rule 1 to a fetch from a broker.
    pub(crate) fn on_timeout(&self, from: BrokerId, can_query: bool, net: &Network) -> Step {
        match self.heard_at.map(|at| at + net.retry_delay(from, RESPONSE_SILENCE)) {
            Some(until) if net.cx.now < until => Step::Wait(until),
            _ if can_query => Step::Query,
            _ => Step::Repeat,
        }
    }

    pub(crate) fn query(&self, to: BrokerId, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        pacer.send_signal(to, origin, Signal::Query(self.request(&net.cx)), net);
    }
}

impl Credit {
    pub(crate) fn grant(self, to: BrokerId, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        pacer.send_signal(to, origin, Signal::Credit(self.request, self.size), net);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::FetchStatus;
    use crate::fixtures::{at, network};

    #[test]
    fn a_fetch_is_queried_only_after_silence_and_grants_credit_in_steps() {
        let (mut net, mut fetch, source) = (network(), Fetch::with_filter(3), BrokerId(9));
        assert_eq!(
            [true, false].map(|can_query| fetch.on_timeout(source, can_query, &net)),
            [Step::Query, Step::Repeat]
        );
        let event = vec![1; CREDIT_STEP as usize / 2].into();
        let part = FetchResponse { event, ..FetchResponse::empty(at(3), at(1), at(2), FetchStatus::Continues) };
        let credits = [(); 3].map(|()| {
            fetch.note(&part, net.cx.now);
            fetch.take_credit(part.fetch_id)
        });
        assert_eq!(credits, [None, Some(Credit { request: Request::Replay(at(3)), size: CREDIT_STEP }), None]);
        let Step::Wait(until) = fetch.on_timeout(source, true, &net) else { panic!("the response is progressing") };
        net.cx.now = until;
        assert_eq!(fetch.on_timeout(source, true, &net), Step::Query);
    }
}
