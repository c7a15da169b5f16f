//! Routed control on its way: messages that leave over one link soon after each other leave in one batch.
//!
//! Few go at once. When many go over a link, since many answer a new publisher or a publisher acknowledges what many
//! have said, the rest waits for a moment for what follows: what messages have in common then goes over the link once
//! ([`ControlBatch`]).

use super::Router;
use crate::context::Context;
use crate::context::Timer;
use crate::routing::ChannelEvent;
use crate::{ControlBatch, LinkId, MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, Message, Routed, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Brokers that a message may pass; far more than on any path that tables would choose.
const MAX_HOPS: u16 = 1_024;

/// How often messages go at once over a link within [`Config::gather`](crate::Config::gather).
const MAX_IMMEDIATE_SENDS: u32 = 4;

/// Bytes of messages that go together, unless a single one has more. What comes together mostly goes on together, and
/// that is never more than [`MAX_BATCH_BYTES`] with each part as often as it is named: who sends more than this makes
/// nobody send over a link more than four times as much, and who sends less not more than twice as much.
const BATCH_BYTES: usize = 256 << 10;

/// Messages that are about to go over a link.
#[derive(Debug, Default)]
pub(super) struct PendingBatch {
    messages: Vec<Routed>,
    /// The most that they take as they are written, and would take with all that each says in it.
    bytes: usize,
    unpacked: usize,
    /// The most that the parts of interests in them take, by their addresses.
    parts: BTreeMap<usize, usize>,
    /// The end of the time of gathering, how often messages may still go at once before it, and whether some wait for
    /// it.
    until: Time,
    immediate_sends: u32,
    waiting: bool,
}

impl PendingBatch {
    /// What a message would add.
    fn size_of(&self, message: &Routed) -> MessageSize {
        let (alone, part) = (message.size_without_part(), message.body.part());
        let Some(part) = part else { return MessageSize { bytes: alone, unpacked: alone, part: None } };
        let address = Arc::as_ptr(part).addr();
        match self.parts.get(&address) {
            Some(size) => MessageSize { bytes: alone, unpacked: alone + size, part: None },
            None => {
                let size = part.size();
                MessageSize { bytes: alone + size, unpacked: alone + size, part: Some((address, size)) }
            }
        }
    }

    fn has_room_for(&self, more: &MessageSize) -> bool {
        self.messages.is_empty()
            || (self.messages.len() < MAX_BATCH_MESSAGES
                && self.bytes + more.bytes <= BATCH_BYTES
                && self.unpacked + more.unpacked <= MAX_BATCH_BYTES)
    }

    fn push(&mut self, message: Routed, more: MessageSize) {
        self.bytes += more.bytes;
        self.unpacked += more.unpacked;
        self.parts.extend(more.part);
        self.messages.push(message);
    }

    /// When they are to go.
    fn due(&mut self, now: Time, gather: Duration) -> Time {
        if now >= self.until {
            self.until = now + gather;
            // After some that had to wait, more are likely to follow.
            self.immediate_sends = if std::mem::take(&mut self.waiting) { 0 } else { MAX_IMMEDIATE_SENDS };
            return now;
        }
        self.waiting = self.immediate_sends == 0;
        if self.waiting { self.until } else { now }
    }

    pub(super) fn take(&mut self) -> ControlBatch {
        self.immediate_sends = self.immediate_sends.saturating_sub(1);
        (self.bytes, self.unpacked) = (0, 0);
        self.parts.clear();
        ControlBatch(std::mem::take(&mut self.messages))
    }
}

/// What a message adds to others.
struct MessageSize {
    /// The most that it adds to what is written. A part of an interest that others say too is written once.
    bytes: usize,
    /// The most that it would add with all that it says in it.
    unpacked: usize,
    /// The part of an interest in it, if it is the first that has it: its address, and the most that it takes.
    part: Option<(usize, usize)>,
}

impl Router {
    /// Sends a message towards its destination. Without a next hop it is dropped: its source sends it again.
    pub(super) fn forward_control(&mut self, message: Routed, cx: &mut Context) {
        let route = self.topology.route(message.destination.broker);
        let Some(id) = route.and_then(|route| self.links.to(route.next_hop)) else { return };
        let Some(batch) = self.links.get(id).map(|link| &link.batch) else { return };
        let mut more = batch.size_of(&message);
        if !batch.has_room_for(&more) {
            self.send_batch(id, cx);
            more = PendingBatch::default().size_of(&message);
        }
        if let Some(link) = self.links.get_mut(id) {
            link.batch.push(message, more);
            self.unsettled.batches.insert(id);
        }
    }

    /// Sends what has gathered for a link.
    fn send_batch(&mut self, id: LinkId, cx: &mut Context) {
        let messages = self.links.get_mut(id).map(|link| link.batch.take()).unwrap_or_default();
        if !messages.0.is_empty() {
            self.send(id, Message::Routed(messages), cx);
        }
    }

    /// Sends what has gathered for links, or leaves it for a moment for what follows.
    pub(crate) fn send_batches(&mut self, cx: &mut Context) {
        let (now, gather) = (cx.now, cx.config.gather);
        while let Some(id) = self.unsettled.batches.pop_first() {
            let Some(due) = self.links.get_mut(id).map(|link| link.batch.due(now, gather)) else { continue };
            if due <= now {
                cx.timers.set(Timer::SendBatch(id), None);
                self.send_batch(id, cx);
            } else {
                cx.timers.set(Timer::SendBatch(id), Some(due));
            }
        }
    }

    /// The time of gathering for a link is over.
    pub(crate) fn on_batch_due(&mut self, link: LinkId) {
        self.unsettled.batches.insert(link);
    }

    /// Forwards a routed message, or passes it to its channel if it is addressed to this broker.
    pub(crate) fn on_routed(&mut self, mut message: Routed, cx: &mut Context) -> Option<ChannelEvent> {
        if message.destination.broker == cx.identity.id {
            // A message that names this broker as its source is forged, but the neighbour that forwarded it is not to blame.
            return if message.source.broker == cx.identity.id { None } else { self.on_control(message, cx) };
        }
        if message.passed < MAX_HOPS {
            message.passed += 1;
            self.forward_control(message, cx);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnnouncedFilter, BrokerId, BrokerIncarnation, Digest, Interest, InterestPart, Payload, RoutedBody};

    const GATHER: Duration = Duration::from_micros(10);

    fn message(body: RoutedBody) -> Routed {
        let life = |broker| BrokerIncarnation { broker: BrokerId(broker), incarnation: 1 };
        Routed { source: life(1), destination: life(2), passed: 0, body, mac: None }
    }

    fn ack(received: u64) -> Routed {
        message(RoutedBody::Ack { epoch: 1, received })
    }

    fn interest(part: &Arc<InterestPart>) -> Routed {
        let payload = Payload::Interest(Interest { scope_version: 1, part: part.clone() });
        message(RoutedBody::Data { epoch: 1, sequence: 1, payload })
    }

    fn part(bytes: usize) -> Arc<InterestPart> {
        let (added, removed) = (vec![AnnouncedFilter(vec![0; bytes].into())], Vec::new());
        Arc::new(InterestPart { version: 1, whole: true, added, removed, last: true, digest: Digest::default() })
    }

    /// Adds a message at a time, and says how many go then, or when they will.
    fn add(batch: &mut PendingBatch, now: u64) -> Result<usize, u64> {
        let more = batch.size_of(&ack(now));
        batch.push(ack(now), more);
        let due = batch.due(Time(now), GATHER);
        if due <= Time(now) { Ok(batch.take().0.len()) } else { Err(due.0) }
    }

    #[test]
    fn few_messages_are_sent_immediately_and_many_are_batched() {
        let mut batch = PendingBatch::default();
        for now in 100..100 + u64::from(MAX_IMMEDIATE_SENDS) {
            assert_eq!(add(&mut batch, now), Ok(1));
        }
        assert_eq!([104, 105, 109].map(|now| add(&mut batch, now)), [Err(110); 3]);
        assert_eq!((batch.due(Time(110), GATHER), batch.take().0.len()), (Time(110), 3));
        // More follow, and wait; when none has had to, all is as it was.
        assert_eq!([111, 119].map(|now| add(&mut batch, now)), [Err(120); 2]);
        assert_eq!(add(&mut batch, 120), Ok(3));
        assert_eq!([131, 132].map(|now| add(&mut batch, now)), [Ok(1); 2]);
    }

    /// How many of these, over and over, are added before there is no room.
    fn fill(batch: &mut PendingBatch, messages: &[Routed]) -> usize {
        let mut messages = messages.iter().cycle().take(2 * MAX_BATCH_MESSAGES);
        let fits = |message: &&Routed| {
            let more = batch.size_of(message);
            let fits = batch.has_room_for(&more);
            if fits {
                batch.push((*message).clone(), more);
            }
            fits
        };
        messages.by_ref().take_while(fits).count()
    }

    #[test]
    fn a_batch_is_limited_and_counts_shared_parts_once() {
        let (mut batch, third) = (PendingBatch::default(), BATCH_BYTES / 3);
        assert_eq!(fill(&mut batch, &[interest(&part(2 * BATCH_BYTES))]), 1, "a single one may be large");
        batch.take();
        // Each of the same two is written once, but what they say is all reckoned with.
        let two = [interest(&part(third)), interest(&part(third - 1_000))];
        assert_eq!(fill(&mut batch, &two), 12);
        batch.take();
        let many: Vec<Routed> = (0..9).map(|_| interest(&part(third))).collect();
        assert_eq!(fill(&mut batch, &many), 2);
        batch.take();
        assert_eq!(fill(&mut batch, &[ack(1)]), MAX_BATCH_MESSAGES);
    }
}
