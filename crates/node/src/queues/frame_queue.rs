//! A queue of encoded frames. Encoding on entry means that a queued event does not keep its read buffer alive, and that
//! a writer takes a whole write without touching individual frames.

use bytes::{Buf, BytesMut};
use enroute_collections::prefetch_all;
use enroute_wire::{WireError, first_frame_size};
use std::collections::VecDeque;

/// The target size of a chunk. Only a single frame can exceed it. A chunk with its header still fits one frame of the
/// multiplexer, and a nearly full one is large enough for the transport to write it without waiting for more.
pub(super) const CHUNK_BYTES: usize = 62 << 10;
const MIN_CHUNK_CAPACITY: usize = 512;
/// A chunk of this size gets its full capacity in one step. Gradual growth would copy it repeatedly, and blocks of many
/// sizes are costly to allocate and free.
const RESERVE_THRESHOLD: usize = CHUNK_BYTES / 4;
/// A chunk's memory is prefetched this many bytes ahead of the write position.
const PREFETCH_DISTANCE: usize = 512;

/// A queue of frames, stored in chunks.
#[derive(Default)]
pub(crate) struct FrameQueue {
    /// No chunk is empty.
    chunks: VecDeque<Chunk>,
    frames: usize,
    bytes: usize,
    /// The size of the chunk that was taken last, as an estimate for the next one.
    last_size: usize,
}

/// Consecutive whole frames.
pub(crate) struct Chunk {
    pub(crate) bytes: BytesMut,
    pub(crate) frames: usize,
}

impl FrameQueue {
    pub(crate) fn frames(&self) -> usize {
        self.frames
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues the frame that `encode` appends. `size` is its approximate length.
    ///
    /// # Errors
    /// The error of `encode`, which must then have appended nothing.
    pub(crate) fn push(
        &mut self,
        size: usize,
        encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        match self.chunks.back_mut().filter(|chunk| chunk.bytes.len() + size <= CHUNK_BYTES) {
            Some(chunk) => {
                let before = chunk.bytes.len();
                if before + size >= RESERVE_THRESHOLD && chunk.bytes.capacity() - before < size {
                    chunk.bytes.reserve(CHUNK_BYTES - before);
                }
                encode(&mut chunk.bytes)?;
                // A chunk's memory was usually last in another core's cache, and the lock operation after this would
                // stall on it.
                let coming = chunk.bytes.spare_capacity_mut();
                prefetch_all(
                    coming.get(PREFETCH_DISTANCE..PREFETCH_DISTANCE + size.min(PREFETCH_DISTANCE)).unwrap_or_default(),
                );
                chunk.frames += 1;
                self.bytes += chunk.bytes.len() - before;
            }
            None => {
                let last_size = self.last_size.max(size);
                let capacity = if last_size >= RESERVE_THRESHOLD {
                    size.max(CHUNK_BYTES)
                } else {
                    last_size.max(MIN_CHUNK_CAPACITY)
                };
                let mut bytes = BytesMut::with_capacity(capacity);
                encode(&mut bytes)?;
                self.bytes += bytes.len();
                self.chunks.push_back(Chunk { bytes, frames: 1 });
            }
        }
        self.frames += 1;
        Ok(())
    }

    /// The `limit` for which [`FrameQueue::take`] returns the most frames that fit into `bytes`, and at least one.
    pub(crate) fn frames_within(&self, bytes: usize) -> usize {
        let Some(first) = self.chunks.front().filter(|first| first.bytes.len() > bytes) else { return usize::MAX };
        let mut frames = 0;
        let mut size = first_frame_size(&first.bytes);
        while size <= bytes {
            frames += 1;
            size += first_frame_size(&first.bytes[size..]);
        }
        frames.max(1)
    }

    /// Takes the oldest chunk, or its first `limit` frames.
    pub(crate) fn take(&mut self, limit: usize) -> Option<Chunk> {
        let first = self.chunks.front_mut().filter(|_| limit > 0)?;
        let taken = if first.frames <= limit {
            self.chunks.pop_front()?
        } else {
            let size = (0..limit).fold(0, |size, _| size + first_frame_size(&first.bytes[size..]));
            first.frames -= limit;
            Chunk { bytes: first.bytes.split_to(size), frames: limit }
        };
        self.last_size = taken.bytes.len();
        self.frames -= taken.frames;
        self.bytes -= taken.bytes.len();
        Some(taken)
    }

    /// Passes the oldest frame to `inspect` and drops it. Returns false if there is none.
    pub(crate) fn drop_oldest(&mut self, inspect: impl FnOnce(&[u8])) -> bool {
        let Some(first) = self.chunks.front_mut() else { return false };
        let size = first_frame_size(&first.bytes);
        inspect(&first.bytes[..size]);
        self.frames -= 1;
        self.bytes -= size;
        first.frames -= 1;
        if first.frames == 0 {
            self.chunks.pop_front();
        } else {
            first.bytes.advance(size);
        }
        true
    }

    pub(crate) fn clear(&mut self) {
        *self = FrameQueue::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_wire::ClientFrame;

    /// Queues a frame of 113 bytes with `number` as its request id.
    fn push(encoded: &mut FrameQueue, number: u64) {
        let request = enroute_types::RequestId(number);
        let frame = ClientFrame::Publish { request, event: vec![0; 100].into() };
        encoded.push(113, |out| frame.encode(out)).unwrap();
    }

    fn numbers(mut bytes: &[u8]) -> Vec<u64> {
        let mut numbers = Vec::new();
        while !bytes.is_empty() {
            numbers.push(u64::from_le_bytes(bytes[5..13].try_into().unwrap()));
            bytes = &bytes[first_frame_size(bytes)..];
        }
        numbers
    }

    #[test]
    fn frames_leave_in_order() {
        let mut encoded = FrameQueue::default();
        for number in 0..2_000 {
            push(&mut encoded, number);
        }
        let size = encoded.bytes() / 2_000;
        assert!(encoded.take(0).is_none());
        let some = encoded.take(3).unwrap();
        assert_eq!((numbers(&some.bytes), some.frames), (vec![0, 1, 2], 3));
        assert!(encoded.drop_oldest(|_| {}));
        let mut next = 4;
        while let Some(chunk) = encoded.take(usize::MAX) {
            assert!(chunk.bytes.len() < CHUNK_BYTES + size, "a piece is a write");
            assert_eq!(numbers(&chunk.bytes), (next..next + chunk.frames as u64).collect::<Vec<_>>());
            next += chunk.frames as u64;
            assert_eq!((encoded.frames(), encoded.bytes()), (2_000 - next as usize, (2_000 - next as usize) * size));
        }
        assert_eq!(next, 2_000);
        assert!(!encoded.drop_oldest(|_| {}));
    }

    #[test]
    fn chunks_are_not_reallocated() {
        for size in [100, 16_000, 70_000] {
            let mut encoded = FrameQueue::default();
            let frame = ClientFrame::Publish { request: enroute_types::RequestId(1), event: vec![0; size].into() };
            let push = |encoded: &mut FrameQueue| encoded.push(size + 13, |out| frame.encode(out)).unwrap();
            while encoded.chunks.len() < 2 {
                push(&mut encoded);
            }
            encoded.take(usize::MAX);
            for _ in 0..2_000 {
                push(&mut encoded);
            }
            // By now the queue expects full chunks.
            assert!(encoded.chunks.len() > 2);
            for chunk in encoded.chunks.iter().skip(1) {
                assert_eq!(chunk.bytes.capacity(), CHUNK_BYTES.max(size + 13));
            }
        }
    }

    #[test]
    fn an_encoding_error_leaves_the_queue_unchanged() {
        let mut encoded = FrameQueue::default();
        let failure = |_: &mut BytesMut| Err(WireError::EmptyFrame);
        assert!(encoded.push(1, failure).is_err());
        assert!(encoded.take(1).is_none());
        push(&mut encoded, 1);
        assert!(encoded.push(1, failure).is_err());
        assert_eq!((encoded.frames(), encoded.take(9).unwrap().frames), (1, 1));
    }
}
