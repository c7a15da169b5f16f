//! Forwards routed control messages, and batches those that leave on one link in quick succession.
//!
//! A few messages are sent immediately. A link gets busy when many brokers answer a new publisher, or a publisher
//! acknowledges many of them. Further messages then wait briefly, so that their shared content crosses the link once in
//! a [`ControlBatch`].

use super::{ChannelEvent, Router};
use crate::context::{Context, Timer};
use crate::{ControlBatch, LinkId, MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, Message, Routed, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The hop limit of a message. It is far above the length of any real path.
const MAX_HOPS: u16 = 1_024;

/// The number of immediate sends on a link within [`Config::gather`](crate::Config::gather).
const MAX_IMMEDIATE_SENDS: u32 = 4;

/// The maximum encoded size of a batch with several messages. A received batch is mostly forwarded together, and
/// expands to at most [`MAX_BATCH_BYTES`] with its shared parts repeated. This limits amplification: a larger batch
/// makes a broker send at most four times its size on a link, and a smaller one at most twice.
const BATCH_BYTES: usize = 256 << 10;

/// The messages that are waiting to be sent on a link.
#[derive(Debug, Default)]
pub(super) struct PendingBatch {
    messages: Vec<Routed>,
    /// Upper bounds for the encoded size, and for the size with shared parts repeated.
    bytes: usize,
    unpacked: usize,
    /// The size bound of each distinct interest part, keyed by its address.
    parts: BTreeMap<usize, usize>,
    /// The end of the batching interval, the immediate sends left in it, and whether messages are waiting for its end.
    until: Time,
    immediate_sends: u32,
    waiting: bool,
}

impl PendingBatch {
    /// The size that a message would add to this batch.
    fn size_of(&self, message: &Routed) -> MessageSize {
        let alone = message.size_without_part();
        let Some(part) = message.body.part() else { return MessageSize { bytes: alone, unpacked: alone, part: None } };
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

    /// The time at which the batch should be sent.
    fn due(&mut self, now: Time, gather: Duration) -> Time {
        if now >= self.until {
            self.until = now + gather;
            // If messages had to wait in the last interval, more are likely to follow.
            self.immediate_sends = if std::mem::take(&mut self.waiting) { 0 } else { MAX_IMMEDIATE_SENDS };
            return now;
        }
        self.waiting = self.immediate_sends == 0;
        if self.waiting { self.until } else { now }
    }

    pub(super) fn take(&mut self) -> ControlBatch {
        self.immediate_sends = self.immediate_sends.saturating_sub(1);
        self.bytes = 0;
        self.unpacked = 0;
        self.parts.clear();
        ControlBatch(std::mem::take(&mut self.messages))
    }
}

/// The contribution of a message to the size of a batch.
struct MessageSize {
    /// An upper bound for the encoded size. A shared interest part counts only once.
    bytes: usize,
    /// An upper bound for the size including its interest part.
    unpacked: usize,
    /// The address and size bound of its interest part, if the batch does not have that part yet.
    part: Option<(usize, usize)>,
}

impl Router {
    /// Queues a message for its next hop. Without a route it is dropped, and its source retransmits it.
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

    fn send_batch(&mut self, id: LinkId, cx: &mut Context) {
        let messages = self.links.get_mut(id).map(|link| link.batch.take()).unwrap_or_default();
        if !messages.0.is_empty() {
            self.send(id, Message::Routed(messages), cx);
        }
    }

    /// Sends the batches that are due, and schedules the others.
    pub(crate) fn send_batches(&mut self, cx: &mut Context) {
        let now = cx.now;
        let gather = cx.config.gather;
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

    /// Ends the batching interval of a link.
    pub(crate) fn on_batch_due(&mut self, link: LinkId) {
        self.unsettled.batches.insert(link);
    }

    /// Forwards a routed message, or passes it to its channel if it is addressed to this broker.
    pub(crate) fn on_routed(&mut self, mut message: Routed, cx: &mut Context) -> Option<ChannelEvent> {
        if message.destination.broker == cx.identity.id {
            // A message that names this broker as its source is forged, but the neighbour that forwarded it is not to
            // blame.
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

    /// Adds a message at `now`. Returns the number of messages that are sent, or the time at which they will be.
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
        // Further messages wait too. After an interval without waiting, immediate sends resume.
        assert_eq!([111, 119].map(|now| add(&mut batch, now)), [Err(120); 2]);
        assert_eq!(add(&mut batch, 120), Ok(3));
        assert_eq!([131, 132].map(|now| add(&mut batch, now)), [Ok(1); 2]);
    }

    /// Adds these messages cyclically until the batch is full, and returns their number.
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
        // Each of the two parts is encoded once, but every use counts towards the expanded size.
        let two = [interest(&part(third)), interest(&part(third - 1_000))];
        assert_eq!(fill(&mut batch, &two), 12);
        batch.take();
        let many: Vec<Routed> = (0..9).map(|_| interest(&part(third))).collect();
        assert_eq!(fill(&mut batch, &many), 2);
        batch.take();
        assert_eq!(fill(&mut batch, &[ack(1)]), MAX_BATCH_MESSAGES);
    }
}
