//! The messages of groups. They are the bodies of event frames, which forwarding brokers do not decode.
//!
//! # Layout
//!
//! An assignment has these fields, in order:
//!
//! - the byte that all [control messages](crate::is_control) start with, and a byte for the kind;
//! - the event's id (three numbers), the chooser and the chosen broker, with eight bytes for each number;
//! - the number of attempts, in one byte;
//! - the length of the group's name, in one byte, and the name;
//! - the number of brokers that have returned it as unwanted, in one byte, and their ids, with eight bytes each;
//! - the event.
//!
//! A [keyed](crate::groups) assignment that is to be confirmed has its own two kinds, and eight bytes of the key's hash
//! before the event. A confirmation has the id of the event, the chooser, and then the group's name. A probe and its
//! answer have the key's hash, and then the bytes of a confirmation.

use super::reserved::CONTROL_MARKER;
use super::reserved::group_kind::*;
use crate::{BrokerId, EventId, Time};
use bytes::Bytes;
use enroute_filter::{Event, Limits};
use std::sync::Arc;
use std::time::Duration;

/// The most brokers that [`Assignment::unwanted_at`] has room for in a frame.
pub(crate) const MAX_UNWANTED: usize = 64;
/// The size of the header before the group's name.
const HEADER_BYTES: usize = 2 + 5 * 8 + 2;

/// The largest size of an event for a group, which leaves room for the header in a frame.
pub(crate) fn max_group_event_bytes() -> usize {
    super::max_event_bytes() - 1_024
}

/// Whether an assignment is being delivered, or why it is being returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AssignmentKind {
    /// It is meant for a member at the receiving broker.
    Deliver,
    /// It is returned because no member had room.
    Full,
    /// It is returned because no member is left.
    Gone,
    /// It is returned because it matches only the announced filter, which is wider than the members' own.
    Unwanted,
}

/// A run is a sequence of assignments of one key that a sender gives to one holder without interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Run {
    /// No earlier assignment of the key is in flight.
    Start,
    /// Earlier assignments of the key are in flight to the same holder.
    Continue,
}

/// Identifies an assignment without its event. On the wire it is the confirmation of that assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    pub(crate) id: EventId,
    pub(crate) group: Arc<str>,
    pub(crate) chooser: BrokerId,
}

impl Ticket {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let EventId { origin, incarnation, sequence } = self.id;
        let numbers = [origin.0, incarnation, sequence, self.chooser.0].into_iter().flat_map(u64::to_le_bytes);
        [CONTROL_MARKER, CONFIRMATION].into_iter().chain(numbers).chain(self.group.bytes()).collect()
    }

    pub(crate) fn read(body: &[u8]) -> Option<Ticket> {
        let (numbers, name) = body.strip_prefix(&[CONTROL_MARKER, CONFIRMATION])?.split_at_checked(4 * 8)?;
        let numbers: [[u8; 8]; 4] = numbers.as_chunks().0.try_into().ok()?;
        let [origin, incarnation, sequence, chooser] = numbers.map(u64::from_le_bytes);
        let id = EventId { origin: BrokerId(origin), incarnation, sequence };
        Some(Ticket { id, group: std::str::from_utf8(name).ok()?.into(), chooser: BrokerId(chooser) })
    }
}

/// The chooser's query whether a broker still has an assignment, or that broker's answer that it does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) ticket: Ticket,
    /// The hash of the assignment's ordering key.
    pub(crate) key: u64,
    pub(crate) is_answer: bool,
}

impl Probe {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let kind = if self.is_answer { ABSENT } else { PROBE };
        [CONTROL_MARKER, kind].into_iter().chain(self.key.to_le_bytes()).chain(self.ticket.to_bytes()).collect()
    }

    pub(crate) fn read(body: &[u8]) -> Option<Probe> {
        let [CONTROL_MARKER, kind @ (PROBE | ABSENT), rest @ ..] = body else { return None };
        let (key, ticket) = rest.split_first_chunk()?;
        Some(Probe { ticket: Ticket::read(ticket)?, key: u64::from_le_bytes(*key), is_answer: *kind == ABSENT })
    }
}

/// An event for one member of a group. It exists once in the whole network: it moves, and is never copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) id: EventId,
    pub(crate) group: Arc<str>,
    /// The broker that selects its destination, and selects again if it is returned.
    pub(crate) chooser: BrokerId,
    /// The broker that was selected last.
    pub(crate) chosen: BrokerId,
    /// The number of attempts to place it so far.
    pub(crate) attempts: u8,
    /// The brokers that have returned it as unwanted.
    pub(crate) unwanted_at: Vec<BrokerId>,
    pub(crate) event: Event,
    /// The hash of the event's value of the ordering key, if the group has one.
    pub(crate) key: Option<u64>,
    /// Set if the sender waits for a confirmation.
    pub(crate) run: Option<Run>,
    /// The age of a durable event at a time of this broker's clock. It is not sent to other brokers.
    pub(crate) age: Option<(Duration, Time)>,
}

impl Assignment {
    pub(crate) fn ticket(&self) -> Ticket {
        Ticket { id: self.id, group: self.group.clone(), chooser: self.chooser }
    }

    pub(crate) fn to_bytes(&self, assignment_kind: AssignmentKind) -> Bytes {
        let keyed = self.run.zip(self.key).filter(|_| assignment_kind == AssignmentKind::Deliver);
        let kind = match assignment_kind {
            AssignmentKind::Deliver => match keyed {
                Some((Run::Start, _)) => START_RUN,
                Some((Run::Continue, _)) => CONTINUE_RUN,
                None => DELIVER,
            },
            AssignmentKind::Full => FULL,
            AssignmentKind::Gone => GONE,
            AssignmentKind::Unwanted => UNWANTED,
        };
        let name = self.group.as_bytes();
        let event = self.event.as_bytes();
        let mut bytes = Vec::with_capacity(HEADER_BYTES + name.len() + event.len());
        bytes.extend([CONTROL_MARKER, kind]);
        let EventId { origin, incarnation, sequence } = self.id;
        let numbers = [origin.0, incarnation, sequence, self.chooser.0, self.chosen.0];
        bytes.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        bytes.extend([self.attempts, name.len() as u8]);
        bytes.extend(name);
        bytes.push(self.unwanted_at.len() as u8);
        bytes.extend(self.unwanted_at.iter().flat_map(|broker| broker.0.to_le_bytes()));
        bytes.extend(keyed.into_iter().flat_map(|(_, key)| key.to_le_bytes()));
        bytes.extend(event);
        bytes.into()
    }

    /// Decodes an assignment. Returns `None` for any other message, or if the event is invalid.
    pub(crate) fn read(body: &Bytes, limits: &Limits) -> Option<(AssignmentKind, Assignment)> {
        let (assignment_kind, run) = match body.first_chunk()? {
            [CONTROL_MARKER, DELIVER] => (AssignmentKind::Deliver, None),
            [CONTROL_MARKER, START_RUN] => (AssignmentKind::Deliver, Some(Run::Start)),
            [CONTROL_MARKER, CONTINUE_RUN] => (AssignmentKind::Deliver, Some(Run::Continue)),
            [CONTROL_MARKER, FULL] => (AssignmentKind::Full, None),
            [CONTROL_MARKER, GONE] => (AssignmentKind::Gone, None),
            [CONTROL_MARKER, UNWANTED] => (AssignmentKind::Unwanted, None),
            _ => return None,
        };
        let number = |place: usize| Some(u64::from_le_bytes(*body.get(2 + 8 * place..)?.first_chunk()?));
        let id = EventId { origin: BrokerId(number(0)?), incarnation: number(1)?, sequence: number(2)? };
        let chooser = BrokerId(number(3)?);
        let chosen = BrokerId(number(4)?);
        let attempts = *body.get(HEADER_BYTES - 2)?;
        let length = usize::from(*body.get(HEADER_BYTES - 1)?);
        let group = std::str::from_utf8(body.get(HEADER_BYTES..HEADER_BYTES + length)?).ok()?.into();
        let (count, rest) = body.get(HEADER_BYTES + length..)?.split_first()?;
        let (brokers, _) = rest.split_at_checked(8 * usize::from(*count))?.0.as_chunks::<8>();
        let unwanted_at = brokers.iter().map(|id| BrokerId(u64::from_le_bytes(*id))).collect();
        let rest = body.slice(HEADER_BYTES + length + 1 + 8 * usize::from(*count)..);
        let (key, event) = match run {
            Some(_) => (Some(u64::from_le_bytes(*rest.first_chunk()?)), rest.slice(8..)),
            None => (None, rest),
        };
        let event = Event::from_bytes(event, limits).ok()?;
        Some((
            assignment_kind,
            Assignment { id, group, chooser, chosen, attempts, unwanted_at, event, key, run, age: None },
        ))
    }
}

/// A message of the group protocol.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GroupMessage {
    Assignment(AssignmentKind, Assignment),
    Confirmation(Ticket),
    Probe(Probe),
}

impl GroupMessage {
    pub(super) fn read(body: &Bytes, limits: &Limits) -> Option<GroupMessage> {
        let assignment = Assignment::read(body, limits)
            .map(|(assignment_kind, assignment)| GroupMessage::Assignment(assignment_kind, assignment));
        assignment
            .or_else(|| Ticket::read(body).map(GroupMessage::Confirmation))
            .or_else(|| Probe::read(body).map(GroupMessage::Probe))
    }
}

/// The id, the group and the event in the body of a frame that carries an event to a group member, or returns it.
pub fn group_event_of(body: &Bytes, limits: &Limits) -> Option<(EventId, Arc<str>, Event)> {
    Assignment::read(body, limits).map(|(_, assignment)| (assignment.id, assignment.group, assignment.event))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_rejected() {
        let id = EventId { origin: BrokerId(1), incarnation: 2, sequence: 3 };
        let (event, limits) = (Event::builder().attribute("x", 1).build().unwrap(), Limits::default());
        let (chooser, chosen) = (BrokerId(7 << 60), BrokerId(9));
        let assignment = Assignment {
            id,
            group: "jobs".into(),
            chooser,
            chosen,
            attempts: 3,
            unwanted_at: vec![chosen, chooser],
            event,
            key: None,
            run: None,
            age: None,
        };
        assert_eq!(Ticket::read(&assignment.ticket().to_bytes()), Some(assignment.ticket()));
        let plain = [AssignmentKind::Deliver, AssignmentKind::Full, AssignmentKind::Gone, AssignmentKind::Unwanted]
            .map(|assignment_kind| (assignment_kind, assignment.clone()));
        let keyed = [Run::Start, Run::Continue]
            .map(|run| (AssignmentKind::Deliver, Assignment { key: Some(5), run: Some(run), ..assignment.clone() }));
        for (assignment_kind, assignment) in plain.into_iter().chain(keyed) {
            let bytes = assignment.to_bytes(assignment_kind);
            assert_eq!(Assignment::read(&bytes, &limits), Some((assignment_kind, assignment.clone())));
            for length in 0..bytes.len() {
                assert_eq!(Assignment::read(&bytes.slice(..length), &limits), None);
            }
        }
        assert_eq!(Assignment::read(&Bytes::from_static(&[CONTROL_MARKER, 0]), &limits), None);
    }
}
