//! A leaf's receiver for the numbered messages of one feed or relay.
//!
//! It accepts each number once and in order. A missing message is never repeated: the leaf requests a new feed or relay
//! after its positions, with a new receiver.

use crate::Position;
use crate::envelope::{Age, FeedItem};
use std::time::Duration;

/// The messages are acknowledged in batches of this number or this size. A window holds at least 16 batches.
const ACK_BATCH: u64 = 256;
const ACK_BATCH_BYTES: usize = 1 << 20;

/// See the [module documentation](self).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NumberedReceiver {
    received: u64,
    acknowledged: u64,
    /// The size of the events since that acknowledgement.
    bytes: usize,
    /// The source's downtime for the following events.
    downtime: Duration,
}

/// The number of messages that a feed or relay has brought.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlowProgress {
    pub(crate) feed: Position,
    pub(crate) received: u64,
}

impl NumberedReceiver {
    /// The number of accepted messages.
    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    pub(crate) fn is_next(&self, number: u64) -> bool {
        number == self.received + 1
    }

    /// Counts the next message.
    pub(crate) fn accept(&mut self) {
        self.received += 1;
    }

    /// Records the size or the downtime of the item in that message.
    pub(crate) fn note(&mut self, item: &FeedItem) {
        self.bytes += item.bytes();
        if let FeedItem::Downtime { downtime, .. } = item {
            self.downtime = *downtime;
        }
    }

    /// The age of an event, from the part that its message states.
    pub(crate) fn age(&self, running: Duration) -> Age {
        Age { running, downtime: self.downtime }
    }

    /// The number to acknowledge, if a batch is complete.
    pub(crate) fn take_ack(&mut self) -> Option<u64> {
        (self.received >= self.acknowledged + ACK_BATCH || self.bytes >= ACK_BATCH_BYTES).then(|| {
            (self.acknowledged, self.bytes) = (self.received, 0);
            self.received
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::event_id;
    use crate::fixtures::{PEER, at};

    #[test]
    fn a_batch_is_acknowledged_once_when_it_has_enough_messages_or_bytes() {
        let mut receiver = NumberedReceiver::default();
        let mut receive = |bytes: usize| {
            receiver.accept();
            receiver.note(&FeedItem::Event {
                id: event_id(PEER, at(1)),
                age: Duration::ZERO,
                event: vec![0; bytes].into(),
            });
            receiver.take_ack()
        };
        let sizes = [1; ACK_BATCH as usize + 1].into_iter().chain([ACK_BATCH_BYTES, 1]);
        assert_eq!(sizes.filter_map(&mut receive).collect::<Vec<_>>(), [ACK_BATCH, ACK_BATCH + 2]);
    }
}
