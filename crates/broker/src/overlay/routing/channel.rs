//! Reliable end-to-end channels between core brokers. They deliver control messages exactly once and in order.
//!
//! The sender numbers its channel with an epoch, and starts a higher one when either broker restarts or purges the
//! other. That drops the messages in flight, so the channel's user must send its full state again. The receiver
//! acknowledges cumulatively, once its leased leaves have the content too. The sender retransmits after a timeout, and
//! immediately when the route changes.
//!
//! A timeout does not prove a loss, because a thin link can take minutes for one window. The sender therefore repeats a
//! large window only after a probe has confirmed the loss. A probe is a message with sequence 0, which receivers of
//! every release discard and acknowledge. It follows the window on the same path, so its acknowledgement covers every
//! message that was not lost.

use super::Router;
use crate::context::{Context, Timer};
use crate::{BrokerId, BrokerIncarnation, Payload, Routed, RoutedBody};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of messages in flight on a channel. With frames of 64 KiB, this limits its share of a link's
/// queue.
pub(crate) const CHANNEL_WINDOW: usize = 16;

/// A window up to this size is retransmitted without a probe, which would save little and cost a round trip.
const MAX_UNPROBED_BYTES: usize = 512;

/// Both directions of the channel with one broker. There is one per broker and most are idle, so an idle one holds only
/// a few numbers.
#[derive(Debug, Default)]
pub(super) struct Channel {
    /// The incarnation of the other broker.
    incarnation: u64,
    epoch: u64,
    sent: u64,
    their_epoch: u64,
    received: u64,
    /// `None` while the channel is idle.
    pending: Option<Box<Pending>>,
}

/// The buffered messages of a channel.
#[derive(Debug, Default)]
struct Pending {
    /// The unacknowledged messages. The first [`CHANNEL_WINDOW`] are in flight, and the others wait.
    unacknowledged: VecDeque<Payload>,
    in_flight: usize,
    /// The current retransmission delay. It is zero until the timer is set.
    resend_delay: Duration,
    /// Whether a probe has been sent since the last acknowledgement.
    is_probing: bool,
    /// The received messages that wait for an earlier one.
    out_of_order: BTreeMap<u64, Payload>,
}

impl Pending {
    /// Doubles the delay after a retransmission or a probe.
    fn back_off(&mut self, is_probing: bool, cx: &Context) {
        self.resend_delay = (self.resend_delay * 2).clamp(cx.config.resend, cx.config.resend_max);
        self.is_probing = is_probing;
    }
}

impl Channel {
    /// The sequence of the last message that the other broker has acknowledged.
    pub(super) fn acknowledged(&self) -> u64 {
        self.sent - self.unacknowledged() as u64
    }

    /// The number of unacknowledged messages, in flight or waiting.
    pub(super) fn unacknowledged(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.unacknowledged.len())
    }

    fn in_flight(&self) -> usize {
        self.pending.as_ref().map_or(0, |pending| pending.in_flight)
    }

    /// Whether the messages in flight are too large to be retransmitted on suspicion.
    fn needs_probe(&self) -> bool {
        let size = |payload: &Payload| if let Payload::Interest(interest) = payload { interest.part.size() } else { 0 };
        let bytes = |pending: &Pending| pending.unacknowledged.iter().take(pending.in_flight).map(size).sum();
        self.pending.as_deref().map_or(0, bytes) > MAX_UNPROBED_BYTES
    }

    /// Queues a message and returns its sequence.
    fn push(&mut self, payload: Payload) -> u64 {
        self.pending.get_or_insert_default().unacknowledged.push_back(payload);
        self.sent += 1;
        self.sent
    }

    /// Moves waiting messages into the window, and returns them.
    fn next_messages(&mut self) -> Vec<RoutedBody> {
        let Some(pending) = &mut self.pending else { return Vec::new() };
        let from = pending.in_flight;
        pending.in_flight = pending.unacknowledged.len().min(CHANNEL_WINDOW);
        self.bodies(from)
    }

    /// The messages in flight, starting at an index.
    fn bodies(&self, from: usize) -> Vec<RoutedBody> {
        let Some(pending) = &self.pending else { return Vec::new() };
        let epoch = self.epoch;
        let first = self.acknowledged() + 1;
        let body = |index: usize| RoutedBody::Data {
            epoch,
            sequence: first + index as u64,
            payload: pending.unacknowledged[index].clone(),
        };
        (from..pending.in_flight).map(body).collect()
    }

    /// Handles an acknowledgement. Returns false if it acknowledges nothing new.
    fn acknowledge(&mut self, received: u64) -> bool {
        let fresh = received.min(self.sent).saturating_sub(self.acknowledged()) as usize;
        if let Some(pending) = &mut self.pending {
            pending.unacknowledged.drain(..fresh);
            pending.in_flight = pending.in_flight.saturating_sub(fresh);
        }
        self.release_if_idle();
        fresh > 0
    }

    /// Handles a message, and returns the payloads that are now in order.
    fn receive(&mut self, sequence: u64, payload: Payload) -> Vec<Payload> {
        if sequence <= self.received || sequence > self.received + CHANNEL_WINDOW as u64 {
            return Vec::new();
        }
        let mut ready = Vec::new();
        if sequence == self.received + 1 {
            self.received += 1;
            ready.push(payload);
        } else {
            self.pending.get_or_insert_default().out_of_order.insert(sequence, payload);
        }
        while let Some(pending) = &mut self.pending
            && let Some(payload) = pending.out_of_order.remove(&(self.received + 1))
        {
            self.received += 1;
            ready.push(payload);
        }
        self.release_if_idle();
        ready
    }

    fn reset_backoff(&mut self) {
        if let Some(pending) = &mut self.pending {
            pending.resend_delay = Duration::ZERO;
            pending.is_probing = false;
        }
    }

    /// Starts a new epoch of the incoming direction, and drops its buffered messages.
    fn restart_receiving(&mut self, epoch: u64) {
        self.their_epoch = epoch;
        self.received = 0;
        if let Some(pending) = &mut self.pending {
            pending.out_of_order.clear();
        }
        self.release_if_idle();
    }

    /// Starts a new epoch of the outgoing direction, and drops its unacknowledged messages.
    fn restart_sending(&mut self, epoch: u64) {
        self.epoch = epoch;
        self.sent = 0;
        if let Some(pending) = &mut self.pending {
            **pending = Pending { out_of_order: std::mem::take(&mut pending.out_of_order), ..Pending::default() };
        }
        self.release_if_idle();
    }

    fn release_if_idle(&mut self) {
        self.pending.take_if(|pending| pending.unacknowledged.is_empty() && pending.out_of_order.is_empty());
    }
}

/// The result of a routed message, as far as it concerns other subsystems.
#[derive(Debug)]
pub(crate) enum ChannelEvent {
    /// Payloads are ready, in order. The caller handles them and then acknowledges `received`.
    Data { epoch: u64, received: u64, is_new_epoch: bool, payloads: Vec<Payload> },
    /// The sender has acknowledged more messages.
    Acknowledged,
    /// The sender asked for a new epoch, so all unacknowledged messages to it were dropped.
    Restarted,
    /// The sender acknowledged an epoch that another broker with this identity must have opened.
    Impersonated,
}

impl Router {
    /// Sends a message on the channel to a known broker, and returns its sequence.
    pub(crate) fn send_reliably(&mut self, to: BrokerId, payload: Payload, cx: &mut Context) -> u64 {
        let sequence = self.channel(to).push(payload);
        self.send_window(to, cx);
        sequence
    }

    /// The channel with a broker's current incarnation, which is created if necessary.
    fn channel(&mut self, with: BrokerId) -> &mut Channel {
        let incarnation = self.topology.incarnation(with).unwrap_or(0);
        let channel = self.channels.entry(with).or_default();
        if channel.epoch == 0 || channel.incarnation != incarnation {
            self.last_epoch += 1;
            *channel = Channel { incarnation, epoch: self.last_epoch, ..Channel::default() };
        }
        channel
    }

    /// Restarts the outgoing direction of a channel. The caller must send its full state again.
    pub(crate) fn restart_channel(&mut self, with: BrokerId, cx: &mut Context) {
        self.last_epoch += 1;
        let epoch = self.last_epoch;
        self.channel(with).restart_sending(epoch);

        cx.timers.set(Timer::Resend(with), None);
    }

    fn send_window(&mut self, to: BrokerId, cx: &mut Context) {
        for body in self.channel(to).next_messages() {
            self.send_routed(to, body, cx);
        }
        self.schedule_resend(to, cx);
    }

    fn schedule_resend(&mut self, to: BrokerId, cx: &mut Context) {
        let first = cx.config.resend.max(3 * self.round_trip(to, cx));
        let now = cx.now;
        let pending = self.channel(to).pending.as_mut().filter(|pending| pending.in_flight > 0);
        let resend_delay = pending.map(|pending| {
            pending.resend_delay = pending.resend_delay.max(first);
            pending.resend_delay
        });
        match resend_delay {
            None => cx.timers.set(Timer::Resend(to), None),
            Some(resend_delay) => _ = cx.timers.start(Timer::Resend(to), now + resend_delay),
        }
    }

    /// Retransmits a small window, or probes for the loss of a large one.
    pub(crate) fn on_resend_due(&mut self, to: BrokerId, cx: &mut Context) {
        let channel = self.channels.get_mut(&to).filter(|it| it.needs_probe() && self.topology.route(to).is_some());
        let Some(Channel { epoch, pending: Some(pending), .. }) = channel else { return self.resend(to, cx) };
        pending.back_off(true, cx);
        let probe = RoutedBody::Data { epoch: *epoch, sequence: 0, payload: Payload::Resync { version: 0 } };
        self.send_routed(to, probe, cx);
        self.schedule_resend(to, cx);
    }

    /// Retransmits the messages in flight to a broker. Without a route, [`Router::on_path_changed`] does that later.
    pub(crate) fn resend(&mut self, to: BrokerId, cx: &mut Context) {
        cx.timers.set(Timer::Resend(to), None);
        let Some(channel) = self.channels.get_mut(&to) else { return };
        if channel.in_flight() == 0 || self.topology.route(to).is_none() {
            return;
        }
        if let Some(pending) = &mut channel.pending {
            pending.back_off(false, cx);
        }
        for body in channel.bodies(0) {
            cx.counters.resent += 1;
            self.send_routed(to, body, cx);
        }
        self.schedule_resend(to, cx);
    }

    pub(crate) fn send_routed(&mut self, destination: BrokerId, body: RoutedBody, cx: &mut Context) {
        let source = BrokerIncarnation { broker: cx.identity.id, incarnation: cx.identity.incarnation };
        let incarnation = self.topology.incarnation(destination).unwrap_or(0);
        let destination = BrokerIncarnation { broker: destination, incarnation };
        self.forward_control(Routed { source, destination, passed: 0, body, mac: None }, cx);
    }

    /// Handles a control message that is addressed to this broker.
    pub(super) fn on_control(&mut self, message: Routed, cx: &mut Context) -> Option<ChannelEvent> {
        let from = message.source.broker;
        // Messages from or for another incarnation are dropped. The sender retransmits those that are still valid.
        let present = message.destination.incarnation == cx.identity.incarnation
            && self.topology.incarnation(from) == Some(message.source.incarnation);
        if !present {
            return None;
        }
        match message.body {
            RoutedBody::Data { epoch, sequence, payload } => self.on_data(from, epoch, sequence, payload, cx),
            RoutedBody::Ack { epoch, received } => self.on_ack(from, epoch, received, cx),
            RoutedBody::Restart { epoch } => (self.channel(from).epoch == epoch).then(|| {
                self.restart_channel(from, cx);
                ChannelEvent::Restarted
            }),
        }
    }

    fn on_data(
        &mut self,
        from: BrokerId,
        epoch: u64,
        sequence: u64,
        payload: Payload,
        cx: &mut Context,
    ) -> Option<ChannelEvent> {
        let channel = self.channel(from);
        if epoch < channel.their_epoch {
            return None;
        }
        let is_new_epoch = epoch > channel.their_epoch;
        if is_new_epoch {
            if sequence != 1 {
                self.send_routed(from, RoutedBody::Restart { epoch }, cx);
                return None;
            }
            channel.restart_receiving(epoch);
        }
        let payloads = channel.receive(sequence, payload);
        Some(ChannelEvent::Data { epoch, received: channel.received, is_new_epoch, payloads })
    }

    fn on_ack(&mut self, from: BrokerId, epoch: u64, received: u64, cx: &mut Context) -> Option<ChannelEvent> {
        let channel = self.channel(from);
        if epoch > channel.epoch {
            return Some(ChannelEvent::Impersonated);
        }
        if channel.epoch != epoch {
            return None;
        }
        if !channel.acknowledge(received) {
            if channel.pending.as_ref().is_some_and(|pending| pending.is_probing) {
                self.resend(from, cx);
            } else if channel.needs_probe() {
                // This answers a probe for earlier messages. More such answers may follow, and must not be taken for
                // the answer to a new probe.
                cx.timers.set(Timer::Resend(from), None);
                self.schedule_resend(from, cx);
            }
            return None;
        }
        channel.reset_backoff();
        cx.timers.set(Timer::Resend(from), None);
        self.send_window(from, cx);
        Some(ChannelEvent::Acknowledged)
    }

    pub(crate) fn drop_channel(&mut self, with: BrokerId, cx: &mut Context) {
        self.channels.remove(&with);

        cx.timers.set(Timer::Resend(with), None);
    }

    /// Retransmits immediately after the route to a broker has changed, because messages may be lost on the old one.
    pub(crate) fn on_path_changed(&mut self, to: BrokerId, cx: &mut Context) {
        if let Some(channel) = self.channels.get_mut(&to) {
            channel.reset_backoff();
            self.resend(to, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_leaves_later_messages_in_flight() {
        let mut channel = Channel::default();
        for version in 1..=3 {
            channel.push(Payload::Resync { version });
        }
        channel.next_messages();
        assert!(channel.acknowledge(1));
        assert_eq!((channel.acknowledged(), channel.in_flight()), (1, 2));
    }
}
