//! Consecutive short best-effort publications in one buffer.
//!
//! The application's thread copies each event into the buffer and frees it, and the session's thread reads the buffer
//! in order. That is much cheaper than loading and freeing each event on the session's thread.

use crate::connection::request::Outgoing;
use crate::publish::receipts::Ticket;
use bytes::Bytes;
use enroute_collections::prefetch_all;
use enroute_filter::{Event, Limits};
use enroute_types::Purpose;

/// The capacity of a batch.
const MAX_BYTES: usize = 16 << 10;
/// The buffer is prefetched this many bytes ahead of the write position.
const PREFETCH_DISTANCE: usize = 512;
/// The size of the header before each event: its ticket and its length.
const HEADER_BYTES: usize = 8;

/// A buffer of encoded events, each with its ticket.
pub(crate) struct PublishBatch {
    bytes: Vec<u8>,
    /// The read position.
    taken: usize,
}

impl PublishBatch {
    /// Creates a batch, which has space for any short event.
    pub(crate) fn new() -> PublishBatch {
        PublishBatch { bytes: Vec::with_capacity(MAX_BYTES), taken: 0 }
    }

    #[inline]
    pub(crate) fn has_room_for(&self, event: &[u8]) -> bool {
        self.bytes.len() + HEADER_BYTES + event.len() <= MAX_BYTES
    }

    #[inline]
    pub(crate) fn push(&mut self, ticket: Ticket, event: &[u8]) {
        self.bytes.extend_from_slice([ticket.0, event.len() as u32].map(u32::to_ne_bytes).as_flattened());
        self.bytes.extend_from_slice(event);
        prefetch_all(
            self.bytes.spare_capacity_mut().get(PREFETCH_DISTANCE..PREFETCH_DISTANCE + event.len()).unwrap_or_default(),
        );
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.taken == self.bytes.len()
    }

    /// Takes the oldest publication.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<(Ticket, &[u8])> {
        let (head, rest) = self.bytes[self.taken..].split_first_chunk::<HEADER_BYTES>()?;
        let [ticket, length] = [0, 1].map(|word| u32::from_ne_bytes(head.as_chunks().0[word]));
        self.taken += HEADER_BYTES + length as usize;
        Some((Ticket(ticket), &rest[..length as usize]))
    }

    /// Returns the remaining publications one by one.
    pub(crate) fn unbatch(mut self) -> impl Iterator<Item = Outgoing> {
        std::iter::from_fn(move || {
            let (ticket, bytes) = self.pop()?;
            let event = Event::from_bytes(Bytes::copy_from_slice(bytes), &Limits::default());
            let event = event.expect("these are the bytes of an event");
            Some(Outgoing { purpose: Purpose::default(), event, ticket, claim: None })
        })
    }
}
