//! The frames that a client must receive: replies to its requests, and all others that are never dropped.

use super::{INTERNAL_REQUEST, WriteBatch};
use enroute_client_core::memory::{IDLE_CAPACITY, Untaken};
use enroute_types::{Receipt, RequestId};
use enroute_wire::{ServerFrame, WireError};
use std::collections::VecDeque;
use tokio::sync::OwnedSemaphorePermit;

/// A write takes no further replies once it has this size.
const MAX_WRITE_BYTES: usize = 64 << 10;
/// The same limit for frames that are not encoded.
const MAX_TYPED_FRAMES: usize = 256;
/// The capacity of a queue that has grown only once.
const FEW_FRAMES: usize = 4;

/// The frames in the order in which they are written.
#[derive(Default)]
pub(super) struct ReplyQueue {
    waiting: VecDeque<QueuedFrame>,
    /// The total size of the queued responses from other clients.
    event_bytes: usize,
}

/// A frame, with what is released when it leaves.
pub(super) struct QueuedFrame {
    pub(super) frame: ServerFrame,
    /// The permit that the next frame of its kind waits for.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
    /// Set for a delivery that the core counts as a reader's.
    pub(super) untaken: Option<Untaken>,
}

impl From<ServerFrame> for QueuedFrame {
    fn from(frame: ServerFrame) -> QueuedFrame {
        QueuedFrame { frame, _permit: None, untaken: None }
    }
}

impl QueuedFrame {
    /// Whether this is a delivery whose event has a buffer of its own, which all its recipients can share.
    pub(super) fn is_shareable(&self) -> bool {
        let is_of_session =
            matches!(&self.frame, ServerFrame::DurableDelivery { delivery, .. } if delivery.subscriptions.is_empty());
        is_of_session || self.untaken.is_some()
    }
}

impl ReplyQueue {
    /// Queues a frame. Returns whether the queue was empty.
    pub(super) fn push(&mut self, queued: impl Into<QueuedFrame>) -> bool {
        let queued = queued.into();
        if let ServerFrame::Answer { event, .. } = &queued.frame {
            self.event_bytes += event.len();
        }
        // Most clients of a gateway never have more than one frame here.
        if self.waiting.capacity() == 0 {
            self.waiting.reserve_exact(1);
        }
        self.waiting.push_back(queued);
        self.waiting.len() == 1
    }

    /// Queues receipts, merged with the last frame if they continue it. Returns whether the queue was empty.
    pub(super) fn push_receipts(&mut self, Receipts { first, count, receipt }: Receipts) -> bool {
        let last = self.waiting.back_mut().map(|answer| &mut answer.frame);
        if let Some(ServerFrame::Receipts { first: begun, count: so_far, receipt: before }) = last
            && (Receipts { first: *begun, count: *so_far, receipt: *before }).is_followed_by(first, &receipt)
            && let Some(total_bytes) = so_far.checked_add(count)
        {
            *so_far = total_bytes;
            return false;
        }
        self.push(ServerFrame::Receipts { first, count, receipt })
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn frames(&self) -> impl Iterator<Item = &QueuedFrame> {
        self.waiting.iter()
    }

    /// Takes the oldest frame if it is a durable delivery.
    pub(super) fn pop_delivery(&mut self) -> Option<QueuedFrame> {
        let is_delivery = |queued: &mut QueuedFrame| matches!(queued.frame, ServerFrame::DurableDelivery { .. });
        let queued = self.waiting.pop_front_if(is_delivery)?;
        self.shrink_if_empty();
        Some(queued)
    }

    fn shrink_if_empty(&mut self) {
        if self.waiting.is_empty() {
            self.waiting.shrink_to(IDLE_CAPACITY);
        }
    }

    pub(super) fn is_at_shareable_delivery(&self) -> bool {
        self.waiting.front().is_some_and(QueuedFrame::is_shareable)
    }

    pub(super) fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// Adds one write's worth of frames to a batch. Returns the number of durable deliveries among them.
    /// For a client in this process, it stops at a shareable delivery, which goes straight to the inbox.
    ///
    /// # Errors
    /// A frame cannot be encoded. It is discarded.
    pub(super) fn take(&mut self, batch: &mut WriteBatch, is_in_process: bool) -> Result<u64, WireError> {
        let mut deliveries = 0;
        while batch.replies.len() < MAX_WRITE_BYTES
            && batch.frames.len() < MAX_TYPED_FRAMES
            && !(is_in_process && self.is_at_shareable_delivery())
            && let Some(QueuedFrame { frame, .. }) = self.waiting.pop_front()
        {
            match &frame {
                ServerFrame::Receipts { count, .. } => batch.answered += *count as usize,
                ServerFrame::Answer { event, .. } => self.event_bytes -= event.len(),
                ServerFrame::DurableDelivery { .. } => deliveries += 1,
                ServerFrame::Reply { request: enroute_wire::NOTIFICATION, .. }
                | ServerFrame::Lost { .. }
                | ServerFrame::Gap(_)
                | ServerFrame::TakenOver(_)
                | ServerFrame::CaughtUp(_)
                | ServerFrame::Judged { .. } => {}
                _ => batch.answered += 1,
            }
            batch.add(frame, is_in_process)?;
        }
        if deliveries > 0 {
            self.shrink_if_empty();
        }
        // Most clients of a gateway get a few replies and no more. The queue of a busy one has grown, and stays.
        if is_in_process && batch.answered > 0 && self.waiting.is_empty() && self.waiting.capacity() <= FEW_FRAMES {
            self.waiting = VecDeque::new();
        }
        Ok(deliveries)
    }
}

/// The receipts of consecutive publications, which differ only in their request ids and sequence numbers.
#[derive(Clone, Copy)]
pub(crate) struct Receipts {
    pub(super) first: RequestId,
    pub(crate) count: u32,
    pub(super) receipt: Receipt,
}

impl Receipts {
    pub(crate) fn one(request: RequestId, receipt: Receipt) -> Receipts {
        Receipts { first: request, count: 1, receipt }
    }

    /// Whether a receipt continues this run.
    #[inline]
    pub(crate) fn is_followed_by(&self, request: RequestId, receipt: &Receipt) -> bool {
        let mut expected = self.receipt;
        expected.id.sequence = expected.id.sequence.wrapping_add(self.count.into());
        self.first.0.checked_add(self.count.into()) == Some(request.0)
            && request != INTERNAL_REQUEST
            && *receipt == expected
    }
}
