//! What a client must get: answers to its requests, and all else that is never dropped.

use super::{INTERNAL_REQUEST, WriteBatch};
use enroute_broker::{Receipt, RequestId};
use enroute_wire::{ServerFrame, WireError};
use std::collections::VecDeque;
use tokio::sync::OwnedSemaphorePermit;

/// Up to this many bytes of answers are put into one write.
const MAX_WRITE_BYTES: usize = 64 << 10;

/// In the order in which they are written.
#[derive(Default)]
pub(super) struct ReplyQueue {
    waiting: VecDeque<Answer>,
    /// Bytes of events among these that answer requests of the client.
    event_bytes: usize,
}

/// An answer, and what the next one like it waits for.
struct Answer {
    frame: ServerFrame,
    _permit: Option<OwnedSemaphorePermit>,
}

impl ReplyQueue {
    /// Appends an answer; whether it is the first to wait.
    pub(super) fn push(&mut self, frame: ServerFrame, permit: Option<OwnedSemaphorePermit>) -> bool {
        if let ServerFrame::Answer { event, .. } = &frame {
            self.event_bytes += event.len();
        }
        self.waiting.push_back(Answer { frame, _permit: permit });
        self.waiting.len() == 1
    }

    /// Appends receipts; whether they are the first to wait. Receipts that continue each other become one frame.
    pub(super) fn push_receipts(&mut self, Receipts { first, count, receipt }: Receipts) -> bool {
        let last = self.waiting.back_mut().map(|answer| &mut answer.frame);
        if let Some(ServerFrame::Receipts { first: begun, count: so_far, receipt: before }) = last
            && (Receipts { first: *begun, count: *so_far, receipt: *before }).is_followed_by(first, &receipt)
            && let Some(total_bytes) = so_far.checked_add(count)
        {
            *so_far = total_bytes;
            return false;
        }
        self.push(ServerFrame::Receipts { first, count, receipt }, None)
    }

    /// Answers that wait.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Bytes of events that wait and answer requests of the client.
    pub(super) fn event_bytes(&self) -> usize {
        self.event_bytes
    }

    /// Puts a write's worth of answers into a batch. Gives how many durable deliveries are among them.
    ///
    /// # Errors
    /// An answer that cannot be encoded, which is left out.
    pub(super) fn take(&mut self, batch: &mut WriteBatch) -> Result<u64, WireError> {
        let mut deliveries = 0;
        while batch.replies.len() < MAX_WRITE_BYTES
            && let Some(Answer { frame, .. }) = self.waiting.pop_front()
        {
            match &frame {
                ServerFrame::Receipts { count, .. } => batch.answered += *count as usize,
                ServerFrame::Answer { event, .. } => self.event_bytes -= event.len(),
                ServerFrame::DurableDelivery { .. } => deliveries += 1,
                ServerFrame::Lost { .. }
                | ServerFrame::Gap(_)
                | ServerFrame::TakenOver(_)
                | ServerFrame::CaughtUp(_)
                | ServerFrame::Judged { .. } => {}
                _ => batch.answered += 1,
            }
            frame.encode(&mut batch.replies)?;
        }
        Ok(deliveries)
    }
}

/// The receipts of publications that follow each other. They differ from the first in their numbers alone.
#[derive(Clone, Copy)]
pub(crate) struct Receipts {
    pub(super) first: RequestId,
    pub(crate) count: u32,
    receipt: Receipt,
}

impl Receipts {
    pub(crate) fn one(request: RequestId, receipt: Receipt) -> Receipts {
        Receipts { first: request, count: 1, receipt }
    }

    /// Whether a receipt is the next one of these.
    #[inline]
    pub(crate) fn is_followed_by(&self, request: RequestId, receipt: &Receipt) -> bool {
        let mut expected = self.receipt;
        expected.id.sequence = expected.id.sequence.wrapping_add(self.count.into());
        self.first.0.checked_add(self.count.into()) == Some(request.0)
            && request != INTERNAL_REQUEST
            && *receipt == expected
    }
}
