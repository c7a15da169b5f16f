//! Encodes a ledger in pieces, which share its large values instead of copying them.

use super::entry::CONFIGURATION;
use crate::common::{Deferred, Piece};
use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use bytes::{Bytes, BytesMut};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

/// A shorter value takes less memory as a copy than as a piece.
const MIN_SHARED_BYTES: usize = 256;
/// The size of the buffers for everything else. A single growing buffer would need twice its content while it moves.
const BUFFER_BYTES: usize = 32 << 10;

/// The concatenation of the pieces is the ordinary encoding.
#[derive(Default)]
pub(super) struct Pieces<'a> {
    finished: Vec<Piece>,
    buffer: BytesMut,
    expected: VecDeque<&'a Bytes>,
}

impl<'a> Pieces<'a> {
    pub(super) fn encode(&mut self, value: &impl Serialize) {
        bincode::serde::encode_into_writer(value, self, CONFIGURATION).expect("writing to memory cannot fail");
    }

    /// Encodes a value that contains these parts, in this order.
    pub(super) fn encode_sharing(&mut self, value: &impl Serialize, parts: impl Iterator<Item = &'a Bytes>) {
        self.expected.extend(parts.filter(|part| part.len() >= MIN_SHARED_BYTES));
        self.encode(value);
        debug_assert!(self.expected.is_empty(), "a part was copied");
    }

    pub(super) fn defer(&mut self, part: Arc<dyn Deferred>) {
        self.end_piece();
        self.finished.push(Piece::Deferred(part));
    }

    pub(super) fn finish(mut self) -> Vec<Piece> {
        self.end_piece();
        self.finished
    }

    fn end_piece(&mut self) {
        if !self.buffer.is_empty() {
            self.finished.push(self.buffer.split().freeze().into());
        }
    }
}

impl Writer for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if let Some(part) = self.expected.pop_front_if(|part| std::ptr::eq(&part[..], bytes)) {
            self.end_piece();
            self.finished.push(part.clone().into());
            return Ok(());
        }
        if self.buffer.len() + bytes.len() > self.buffer.capacity() {
            self.end_piece();
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES.max(bytes.len()));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pieces_are_the_ordinary_encoding_and_share_the_large_values() {
        let values: Vec<Bytes> = (0..1_000).map(|number| vec![number as u8; number % 300].into()).collect();
        let (mut pieces, mut whole) = (Pieces::default(), Vec::new());
        pieces.encode_sharing(&values, values.iter());
        super::super::entry::encode(&values, &mut whole);
        let pieces: Vec<Bytes> = pieces.finish().iter().map(Piece::to_bytes).collect();
        assert_eq!(pieces.concat(), whole);
        for value in &values {
            assert_eq!(pieces.iter().any(|it| it.as_ptr() == value.as_ptr()), value.len() >= MIN_SHARED_BYTES);
        }
    }
}
