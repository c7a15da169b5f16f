//! Compression of a link's events.
//!
//! Each direction has one DEFLATE stream that lasts as long as the link, so an attribute name is sent once and then
//! referred to. The stream is flushed after each write, and cut into [blocks](LinkFrame::Compressed). Uncompressed
//! events may travel between the blocks, so a writer can stop and resume compressing at any time.

use bytes::BytesMut;
use enroute_wire::{FrameReader, Kind, LinkFrame, MAX_BLOCK_BYTES, WireError};
use flate2::{Compress, Decompress, FlushCompress, FlushDecompress, Status};
use std::cell::RefCell;
use std::io;

/// Level 9 saves another 9 % of the flights' bytes, in several times the CPU time.
const LEVEL: u32 = 6;
/// The size of the length at the start of a frame.
const LENGTH_BYTES: usize = 4;
/// The bytes after the length that are delta-encoded. They cover the longest usual header, that of a fetch response.
const HEADER_BYTES: usize = 112;
/// The most that events are assumed to shrink. It limits the size of a write whose events turn out incompressible.
const MAX_EXPECTED_RATIO: usize = 12;
/// The size of each step of decompression.
const INFLATE_STEP_BYTES: usize = 16 << 10;
/// The bytes to which a link without its own context can refer. They are compressed again before each write.
const HISTORY_BYTES: usize = 2 << 10;

/// In automatic mode, only a write of this size creates the compression context. A parent that sends its many leaf
/// brokers little but acknowledgements then needs no memory for it.
pub const MIN_FIRST_COMPRESSED_BYTES: usize = 1 << 10;

thread_local! {
    static SHARED_CONTEXT: RefCell<Compress> = RefCell::new(new_deflate());
}

/// Replaces each byte of a frame's header by its difference from the previous frame's. Sequence numbers and positions
/// then become constant, which saves a third of the bytes of a small durable event.
struct HeaderDelta {
    previous: [u8; HEADER_BYTES],
    /// The offset within the current frame, and the length that follows the frame's first four bytes.
    offset: usize,
    length: [u8; LENGTH_BYTES],
}

impl HeaderDelta {
    fn new() -> HeaderDelta {
        HeaderDelta { previous: [0; HEADER_BYTES], offset: 0, length: [0; LENGTH_BYTES] }
    }

    fn encode(&mut self, bytes: &mut [u8]) {
        self.apply(bytes, |byte, previous| *byte = byte.wrapping_sub(std::mem::replace(previous, *byte)));
    }

    fn decode(&mut self, bytes: &mut [u8]) {
        self.apply(bytes, |byte, previous| {
            *byte = byte.wrapping_add(*previous);
            *previous = *byte;
        });
    }

    /// Transforms the next part of a sequence of frames, which may begin and end anywhere.
    fn apply(&mut self, mut bytes: &mut [u8], transform: impl Fn(&mut u8, &mut u8)) {
        while !bytes.is_empty() {
            let Some(done) = self.offset.checked_sub(LENGTH_BYTES) else {
                self.length[self.offset] = bytes[0];
                self.offset += 1;
                bytes = &mut bytes[1..];
                continue;
            };
            let left = u32::from_le_bytes(self.length) as usize - done;
            let count = left.min(bytes.len());
            let (part, rest) = bytes.split_at_mut(count);
            for (byte, previous) in part.iter_mut().zip(self.previous.iter_mut().skip(done)) {
                transform(byte, previous);
            }
            self.offset = if count == left { 0 } else { self.offset + count };
            bytes = rest;
        }
    }
}

fn new_deflate() -> Compress {
    Compress::new(flate2::Compression::new(LEVEL), false)
}

fn deflate_block(deflate: &mut Compress, part: &[u8]) -> io::Result<Vec<u8>> {
    // DEFLATE stores what it cannot compress, so one call always has room for everything.
    let mut block = Vec::with_capacity(part.len() + part.len() / 8 + 512);
    let before = deflate.total_in();
    deflate.compress_vec(part, &mut block, FlushCompress::Sync).map_err(io::Error::other)?;
    if deflate.total_in() - before != part.len() as u64 || block.len() == block.capacity() {
        return Err(io::Error::other("a compressed block exceeds its buffer"));
    }
    Ok(block)
}

/// The sender's state of a DEFLATE stream. The receiver cannot tell the two kinds apart.
enum Context {
    /// It takes about 300 KiB.
    Own(Compress),
    /// The thread's context is primed with the end of the stream, which the receiver has in its window too.
    Shared { history: Vec<u8> },
}

impl Context {
    fn compress(&mut self, part: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Context::Own(deflate) => deflate_block(deflate, part),
            Context::Shared { history } => SHARED_CONTEXT.with_borrow_mut(|deflate| {
                deflate.reset();
                deflate_block(deflate, history)?;
                let newest = &part[part.len().saturating_sub(HISTORY_BYTES)..];
                history.drain(..(history.len() + newest.len()).saturating_sub(HISTORY_BYTES));
                history.extend_from_slice(newest);
                deflate_block(deflate, part)
            }),
        }
    }
}

/// The sending end of a link.
pub struct Compressor {
    context: Context,
    headers: HeaderDelta,
    last_write: WriteSizes,
}

/// The bytes of a write before and after compression.
struct WriteSizes {
    plain: usize,
    compressed: usize,
}

impl Compressor {
    /// Creates a compressor that takes about 300 KiB.
    pub fn with_own_context() -> Compressor {
        Compressor::with(Context::Own(new_deflate()))
    }

    /// Creates a compressor that takes about 2 KiB, but is slower and compresses less.
    pub fn with_shared_context() -> Compressor {
        Compressor::with(Context::Shared { history: Vec::new() })
    }

    fn with(context: Context) -> Compressor {
        Compressor { context, headers: HeaderDelta::new(), last_write: WriteSizes { plain: 1, compressed: 1 } }
    }

    /// The number of bytes that will probably compress to `compressed` bytes.
    pub fn input_for(&self, compressed: usize) -> usize {
        let expected = compressed as u64 * self.last_write.plain as u64 / self.last_write.compressed as u64;
        expected.min(compressed.saturating_mul(MAX_EXPECTED_RATIO) as u64).min(MAX_BLOCK_BYTES as u64) as usize
    }

    /// Appends the blocks for whole event frames.
    ///
    /// # Errors
    /// If the DEFLATE library fails.
    pub fn compress(&mut self, frames: &[u8], out: &mut BytesMut) -> io::Result<()> {
        let start = out.len();
        for part in frames.chunks(MAX_BLOCK_BYTES) {
            let mut part = part.to_vec();
            self.headers.encode(&mut part);
            let block = self.context.compress(&part)?;
            LinkFrame::Compressed(block.into()).encode(out);
        }
        self.last_write = WriteSizes { plain: frames.len(), compressed: (out.len() - start).max(1) };
        Ok(())
    }
}

/// The receiver's context. It takes about 45 KiB.
pub struct Decompressor {
    inflate: Decompress,
    headers: HeaderDelta,
}

impl Default for Decompressor {
    fn default() -> Decompressor {
        Decompressor { inflate: Decompress::new(false), headers: HeaderDelta::new() }
    }
}

impl Decompressor {
    /// Expands a block into `frames`, and returns its original size.
    ///
    /// # Errors
    /// If the block is damaged or expands too far.
    pub fn decompress(&mut self, mut block: &[u8], frames: &mut FrameReader) -> Result<usize, WireError> {
        let invalid =
            |what: &str| WireError::Malformed { kind: Kind::Event, what: format!("a compressed block {what}") };
        let mut size = 0;
        loop {
            // A lone event needs only a small buffer, which the frames then keep alive.
            let room = frames.room((size + MAX_EXPECTED_RATIO * block.len()).clamp(1 << 10, INFLATE_STEP_BYTES));
            let (read_before, written_before) = (self.inflate.total_in(), self.inflate.total_out());
            match self.inflate.decompress(block, room, FlushDecompress::Sync) {
                Ok(Status::Ok | Status::BufError) => {}
                Ok(Status::StreamEnd) | Err(_) => return Err(invalid("is damaged")),
            }
            let read = (self.inflate.total_in() - read_before) as usize;
            let written = (self.inflate.total_out() - written_before) as usize;
            if read == 0 && written == 0 {
                return if block.is_empty() { Ok(size) } else { Err(invalid("is damaged")) };
            }
            size += written;
            if size > MAX_BLOCK_BYTES {
                return Err(invalid(&format!("expands to more than {MAX_BLOCK_BYTES} bytes")));
            }
            self.headers.decode(&mut room[..written]);
            frames.filled(written);
            block = &block[read..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Event;
    use enroute_types::{BrokerId, EventFrame, EventId};
    use enroute_wire::{DataFrame, Traffic, encode_event_frame};
    use rand::rngs::StdRng;
    use rand::{Rng, RngExt, SeedableRng};

    fn frame(sequence: u64, event: Vec<u8>) -> EventFrame {
        let id = EventId { origin: BrokerId(0x1234_5678_9abc), incarnation: 1 << 40, sequence };
        EventFrame { hop_limit: 20, destinations: [BrokerId(1 << 60)].into_iter().collect(), id, event: event.into() }
    }

    /// Both ends of a link.
    struct Pair(Compressor, Decompressor, FrameReader);

    impl Pair {
        fn new() -> Pair {
            Pair(Compressor::with_own_context(), Decompressor::default(), FrameReader::new(Traffic::Data))
        }

        /// Checks that one write arrives whole without any later one, and returns its size on the wire.
        fn send(&mut self, sent: &[EventFrame]) -> usize {
            let (mut bytes, mut blocks, mut wire) = (BytesMut::new(), BytesMut::new(), FrameReader::new(Traffic::Data));
            for frame in sent {
                encode_event_frame(frame, &mut bytes).unwrap();
            }
            self.0.compress(&bytes, &mut blocks).unwrap();
            wire.push(&blocks);
            while let Some(LinkFrame::Compressed(block)) = wire.next_link_frame().unwrap() {
                self.1.decompress(&block, &mut self.2).unwrap();
            }
            for frame in sent {
                let received = DataFrame::decode(self.2.next_frame().unwrap().expect("a whole frame")).unwrap();
                assert!(received == DataFrame::Event(frame.clone()), "event {}", frame.id.sequence);
            }
            assert_eq!(self.2.pending(), 0);
            blocks.len()
        }
    }

    #[test]
    fn events_of_any_size_and_content_survive() {
        let (mut pair, mut random) = (Pair::new(), StdRng::seed_from_u64(1));
        for _ in 0..60 {
            let mut event = |sequence| {
                let limit = [1, 200, 5_000, 150_000][random.random_range(0..4)];
                let mut bytes = vec![7; random.random_range(0..limit)];
                if random.random() {
                    random.fill_bytes(&mut bytes);
                }
                frame(sequence, bytes)
            };
            pair.send(&[event(1), event(2), event(3)]);
        }
    }

    #[test]
    fn links_that_share_a_context_keep_their_own_history() {
        let new = |_| Pair(Compressor::with_shared_context(), Decompressor::default(), FrameReader::new(Traffic::Data));
        let (mut pairs, mut random) = ((0..3).map(new).collect::<Vec<_>>(), StdRng::seed_from_u64(1));
        for size in [300, 1_500, 150_000, 700, 2_040, 400] {
            let events: Vec<Vec<u8>> = pairs.iter().map(|_| (0..size).map(|_| random.random()).collect()).collect();
            for repetition in 0..3 {
                for (pair, event) in pairs.iter_mut().zip(&events) {
                    let bytes = pair.send(&[frame(repetition, event.clone())]);
                    assert!(repetition == 0 || size > 1_500 || bytes < 60, "{bytes} of {size}");
                }
            }
        }
    }

    #[test]
    fn the_context_lasts_from_one_write_to_the_next() {
        let reading = |n: i64| {
            let event = Event::builder().attribute("sensor", "boiler-7").attribute("temperature", n % 9).build();
            frame(n as u64, event.unwrap().as_bytes().to_vec())
        };
        let mut pair = Pair::new();
        let sizes: Vec<usize> = (0..50).map(|n| pair.send(&[reading(n)])).collect();
        assert!(sizes[0] > 60 && sizes[49] < 30, "{sizes:?}");
        let burst: Vec<EventFrame> = (50..1_050).map(reading).collect();
        assert!(pair.send(&burst) < 3 * burst.len());
    }

    #[test]
    fn decompression_is_bounded_and_refuses_damage() {
        let mut bomb = Vec::with_capacity(1 << 20);
        let mut deflate = Compress::new(flate2::Compression::fast(), false);
        deflate.compress_vec(&vec![0; 4 << 20], &mut bomb, FlushCompress::Sync).unwrap();
        let mut frames = FrameReader::new(Traffic::Data);
        let error = Decompressor::default().decompress(&bomb, &mut frames).unwrap_err();
        assert!(error.to_string().contains("more than 65536 bytes") && frames.pending() <= MAX_BLOCK_BYTES, "{error}");
        // An invalid block type, and a final block.
        for block in [&[0x07, 0][..], &[0x03, 0]] {
            assert!(Decompressor::default().decompress(block, &mut frames).is_err(), "{block:?}");
        }
    }
}
