//! The messages that carry one event to several readers.

use super::fields::{Header, Numbers};
use super::{FetchResponse, FetchStatus, micros};
use crate::envelope::reserved::stream_kind::{SHARED_LIVE, SHARED_RESPONSE};
use crate::{BrokerId, Position};
use bytes::Bytes;
use std::time::Duration;

/// An event for several readers that are behind. It names none of their fetches, which would outweigh a small event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedResponse {
    pub(crate) previous: Position,
    /// The readers that have another predecessor.
    pub(crate) others: Vec<(BrokerId, Position)>,
    pub(crate) at: Position,
    pub(crate) age: Duration,
    pub(crate) event: Bytes,
}

impl SharedResponse {
    /// The message that this stands for in the response to one reader's fetch.
    pub(crate) fn into_part(self, reader: BrokerId, fetch_id: Position) -> FetchResponse {
        let previous = predecessor_of(reader, self.previous, &self.others);
        let empty = FetchResponse::empty(fetch_id, previous, self.at, FetchStatus::Continues);
        FetchResponse { age: self.age, event: self.event, ..empty }
    }
}

/// The predecessor that a shared message gives a reader.
pub(crate) fn predecessor_of(reader: BrokerId, previous: Position, others: &[(BrokerId, Position)]) -> Position {
    others.iter().find(|(other, _)| *other == reader).map_or(previous, |(_, own)| *own)
}

/// The XOR of two positions, which is small if they are close. It is its own inverse.
fn difference(one: Position, other: Position) -> Position {
    Position { incarnation: one.incarnation ^ other.incarnation, number: one.number ^ other.number }
}

impl Header {
    pub(super) fn write_shared_live(&self, previous: Position, others: &[(BrokerId, Position)], event: &[u8]) -> Bytes {
        self.write(SHARED_LIVE, &[previous], [], &self.list_and_event(previous, others, event))
    }

    pub(super) fn write_shared_response(&self, shared: &SharedResponse) -> Bytes {
        let positions = [shared.previous, difference(shared.at, shared.previous)];
        let rest = self.list_and_event(shared.previous, &shared.others, &shared.event);
        self.write(SHARED_RESPONSE, &positions, [micros(shared.age)], &rest)
    }

    fn list_and_event(&self, previous: Position, others: &[(BrokerId, Position)], event: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(others.len() as u64, &mut bytes);
        for (reader, own) in others {
            let Position { incarnation, number } = difference(*own, previous);
            bytes.extend(reader.0.to_le_bytes());
            self.put(incarnation, &mut bytes);
            self.put(number, &mut bytes);
        }
        bytes.extend(event);
        bytes
    }
}

impl Numbers {
    /// Reads the readers whose predecessors differ from `previous`. The length of the body limits their number.
    pub(super) fn predecessors(&mut self, previous: Position) -> Option<Vec<(BrokerId, Position)>> {
        let mut others = Vec::new();
        for _ in 0..self.number()? {
            let reader = BrokerId(self.fixed()?);
            others.push((reader, difference(self.position()?, previous)));
        }
        Some(others)
    }

    pub(super) fn shared_response(mut self) -> Option<SharedResponse> {
        let previous = self.position()?;
        let at = difference(self.position()?, previous);
        let age = self.duration()?;
        let others = self.predecessors(previous)?;
        Some(SharedResponse { previous, others, at, age, event: self.rest })
    }
}
