//! Reads and writes the fields of stream messages, in their fixed or packed form.

use super::{FeedRequest, FeedStart, FetchResponse, FetchStatus, MAX_HEADER_BYTES, Stream, micros};
use crate::envelope::Statement;
use crate::envelope::reserved::CONTROL_MARKER;
use crate::envelope::reserved::stream_kind::{DURABLE_FLAG, NAMED_FLAG, PACKED_DURABLE, PACKED_RELIABLE};
use crate::envelope::{LostRange, for_request};
use crate::{BrokerId, Position};
use bytes::{Buf, Bytes};
use std::time::Duration;

/// Reads the numbers of a message.
pub(in crate::envelope) struct Numbers {
    pub(in crate::envelope) rest: Bytes,
    pub(super) is_packed: bool,
}

impl Numbers {
    pub(super) fn fixed(&mut self) -> Option<u64> {
        self.rest.try_get_u64_le().ok()
    }

    pub(in crate::envelope) fn number(&mut self) -> Option<u64> {
        if !self.is_packed {
            return self.fixed();
        }
        let length = 1 + self.rest.iter().take(10).position(|byte| *byte < 0x80)?;
        let number = self.rest[..length].iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f));
        self.rest.advance(length);
        Some(number)
    }

    pub(in crate::envelope) fn position(&mut self) -> Option<Position> {
        Some(Position { incarnation: self.number()?, number: self.number()? })
    }

    /// Reads a position for which 0.0 stands for none.
    pub(in crate::envelope) fn optional_position(&mut self) -> Option<Option<Position>> {
        self.position().map(|at| (at != Position::default()).then_some(at))
    }

    pub(in crate::envelope) fn duration(&mut self) -> Option<Duration> {
        self.number().map(Duration::from_micros)
    }

    /// Reads a statement, which the sender may have omitted.
    pub(in crate::envelope) fn statement(&mut self) -> Statement {
        Statement(self.number().unwrap_or(0))
    }

    pub(super) fn response(mut self, status: u8) -> Option<FetchResponse> {
        let fetch_id = self.position()?;
        let previous = self.position()?;
        let mut at = self.position()?;
        let age = self.duration()?;
        if self.is_packed {
            at.incarnation = at.incarnation.wrapping_add(previous.incarnation);
            at.number = at.number.wrapping_add(previous.number);
        }
        let status = FetchStatus::ALL[usize::from(status)];
        let lost = if status == FetchStatus::Gap { LostRange::read(&mut self) } else { None };
        Some(FetchResponse { fetch_id, previous, at, age, status, event: self.rest, lost })
    }
}

/// The part of the header that all kinds share.
pub(super) struct Header {
    pub(super) named: Option<BrokerId>,
    pub(super) stream: Stream,
    pub(super) is_packed: bool,
}

impl Header {
    /// Encodes a message from its positions, further numbers and trailing bytes.
    pub(super) fn write(
        &self,
        kind: u8,
        positions: &[Position],
        more: impl IntoIterator<Item = u64>,
        rest: &[u8],
    ) -> Bytes {
        let (packed, stream_flag) = match self.stream {
            Stream::Reliable => (PACKED_RELIABLE, 0),
            Stream::Durable => (PACKED_DURABLE, DURABLE_FLAG),
        };
        let mut bytes = Vec::with_capacity(MAX_HEADER_BYTES + rest.len());
        bytes.push(CONTROL_MARKER);
        bytes.extend(self.is_packed.then_some(packed));
        bytes.push(kind + stream_flag + if self.named.is_some() { NAMED_FLAG } else { 0 });
        if let Some(broker) = self.named {
            bytes.extend(broker.0.to_le_bytes());
        }
        let numbers = positions.iter().flat_map(|position| [position.incarnation, position.number]);
        for number in numbers.chain(more) {
            self.put(number, &mut bytes);
        }
        bytes.extend(rest);
        bytes.into()
    }

    pub(super) fn put(&self, mut number: u64, bytes: &mut Vec<u8>) {
        if !self.is_packed {
            return bytes.extend(number.to_le_bytes());
        }
        while number >= 0x80 {
            bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        bytes.push(number as u8);
    }

    pub(super) fn write_request(&self, kind: u8, request: &FeedRequest) -> Bytes {
        let mut filters = FeedStart::write_all(&request.starts);
        filters.extend_from_slice(&for_request(&request.filter).to_bytes());
        self.write(kind, &[], request.numbers(), &filters)
    }

    pub(super) fn write_response(&self, kind: u8, part: &FetchResponse) -> Bytes {
        let FetchResponse { fetch_id, previous, mut at, age, status, ref event, lost } = *part;
        if self.is_packed {
            at.incarnation = at.incarnation.wrapping_sub(previous.incarnation);
            at.number = at.number.wrapping_sub(previous.number);
        }
        let more = [micros(age)].into_iter().chain(lost.into_iter().flat_map(LostRange::numbers));
        self.write(kind + status as u8, &[fetch_id, previous, at], more, event)
    }
}
