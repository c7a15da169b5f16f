//! The life of a request between brokers that know [signals](crate::envelope::Signal).
//!
//! 1. A request is never repeated because of a timeout, since its response may only be slow. The requester sends a
//!    query instead. If no response is in progress, the source says so after all messages that it has sent for the
//!    request. Only then does the requester know that something was lost.
//! 2. A response may be [a limited size](MAX_RESPONSE_SIZE) ahead of the requester's credit, so it continues without a
//!    pause for as long as the requester keeps up.
//! 3. A requester cancels a response that it no longer needs.

use super::pacing::Pacer;
use crate::envelope::{FetchResponse, Origin, Signal, Stream, StreamMessage, Verdict};
use crate::interest::Network;
use crate::{BrokerId, Time};
use std::time::Duration;

/// The most that a response sends beyond its credit, as a sum of [`size_of_event`].
pub(super) const MAX_RESPONSE_SIZE: u64 = 1 << 20;
/// A requester grants credit in steps of this size.
const CREDIT_STEP: u64 = MAX_RESPONSE_SIZE / 4;
/// A response that has begun is queried after at least this long without a message.
pub(super) const RESPONSE_SILENCE: Duration = Duration::from_secs(2);

/// The least [`Margin`] of a request on a fast path.
pub(super) const MIN_TRANSIT_MARGIN: Duration = Duration::from_secs(2);

/// The margin for the next request to a broker. `measured` follows from the last request that has exceeded its margin.
pub(super) fn transit_margin(measured: Duration, to: BrokerId, net: &Network) -> Duration {
    measured.max(net.retry_delay(to, MIN_TRANSIT_MARGIN))
}

/// The credit that an event needs. The minimum limits a response to 4,096 events.
pub(super) fn size_of_event(bytes: usize) -> u64 {
    bytes.max(256) as u64
}

pub(super) fn size_of_part(part: &FetchResponse) -> u64 {
    if part.event.is_empty() { 0 } else { size_of_event(part.event.len()) }
}

/// How much further than necessary a request reaches back in time, because its receiver measures from its arrival.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Margin {
    pub(super) sent_at: Time,
    pub(super) length: Duration,
}

impl Margin {
    /// The time that the first answer has taken, if the request may have arrived later than the margin allows.
    pub(super) fn exceeded_by(self, now: Time) -> Option<Duration> {
        Some(now.since(self.sent_at)).filter(|waited| *waited > self.length)
    }
}

/// A requester's record of a response that has not ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Incoming {
    /// The time of its last message.
    pub(super) heard_at: Option<Time>,
    received: u64,
    credited: u64,
}

impl Incoming {
    pub(super) fn note(&mut self, part: &FetchResponse, now: Time) {
        self.heard_at = Some(now);
        self.received += size_of_part(part);
    }

    /// The credit to grant now, if any.
    pub(super) fn take_credit(&mut self) -> Option<u64> {
        (self.received >= self.credited + CREDIT_STEP).then(|| {
            self.credited = self.received;
            self.received
        })
    }

    /// The time until which the last message from a broker shows that the response is progressing, if that is to come.
    pub(super) fn progresses_until(&self, from: BrokerId, net: &Network) -> Option<Time> {
        self.heard_at.map(|at| at + net.retry_delay(from, RESPONSE_SILENCE)).filter(|until| *until > net.cx.now)
    }
}

pub(super) fn send_standby(to: BrokerId, question: Option<u64>, pacer: &mut Pacer, net: &mut Network) {
    let message = StreamMessage::Signal(Signal::Standby(question));
    pacer.send_message(to, net.cx.own_stream(Stream::Durable), &message, net);
}

pub(super) fn send_verdict(to: BrokerId, origin: Origin, verdict: Verdict, pacer: &mut Pacer, net: &mut Network) {
    pacer.send_message(to, origin, &StreamMessage::Signal(Signal::Verdict(verdict)), net);
}
