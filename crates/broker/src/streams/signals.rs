//! The margins of requests that begin at a time, and the signals that several owners send.

use super::pacing::Pacer;
use crate::common::FOREVER;
use crate::envelope::{Origin, Signal, Stream, StreamMessage, Verdict};
use crate::overlay::interest::Network;
use crate::{BrokerId, Time};
use std::time::Duration;

/// The least [`Margin`] of a request on a fast path.
pub(crate) const MIN_TRANSIT_MARGIN: Duration = Duration::from_secs(2);
/// The margin that the receiver adds to the first fetch of a cursor, and to a feed request without starts.
/// Senders rely on it, so it must never shrink.
pub(crate) const IMPLIED_MARGIN: Duration = Duration::from_secs(60);

/// The margin for the next request to a broker. `measured` follows from the last request that has exceeded its margin.
pub(crate) fn transit_margin(measured: Duration, to: BrokerId, net: &Network) -> Duration {
    measured.max(net.retry_delay(to, MIN_TRANSIT_MARGIN))
}

/// How much further than necessary a request reaches back in time, because its receiver measures from its arrival.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Margin {
    pub(crate) sent_at: Time,
    pub(crate) length: Duration,
}

impl Margin {
    /// The sum of the [`IMPLIED_MARGIN`] and the margin that the sender has `included` in `since`. A request for the whole
    /// past needs none.
    pub(crate) fn with_implied(since: Duration, included: Duration, now: Time) -> Option<Margin> {
        (since < FOREVER).then_some(Margin { sent_at: now, length: included + IMPLIED_MARGIN })
    }

    /// The time that the first answer has taken, if the request may have arrived later than the margin allows.
    pub(crate) fn exceeded_by(self, now: Time) -> Option<Duration> {
        Some(now.since(self.sent_at)).filter(|waited| *waited > self.length)
    }
}

pub(crate) fn send_standby(to: BrokerId, question: Option<u64>, pacer: &mut Pacer, net: &mut Network) {
    let message = StreamMessage::Signal(Signal::Standby(question));
    pacer.send_message(to, net.cx.own_stream(Stream::Durable), &message, net);
}

pub(crate) fn send_verdict(to: BrokerId, origin: Origin, verdict: Verdict, pacer: &mut Pacer, net: &mut Network) {
    pacer.send_message(to, origin, &StreamMessage::Signal(Signal::Verdict(verdict)), net);
}
