//! The messages with which two brokers [synchronise](crate::mqtt::retained) their retained messages.
//!
//! The body is the control marker, the kind, and then numbers of eight bytes each. An entry ends with its event, and a
//! lookup with its topic filter.

use super::reserved::CONTROL_MARKER;
use super::reserved::retained_kind::{ACK, ANNOUNCE, CHECK, ENTRY, FOUND, LACKING, LOOKUP, OFFER, PULL};
use crate::Position;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A place in the sequence of changes of one broker's map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeCursor {
    /// A hash of the reader's rights, or 0 if it may read everything. Under other rights the position is void, because
    /// changes before it were withheld.
    pub(crate) rights: u64,
    pub(crate) at: Position,
}

/// The state of a broker's map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MapSummary {
    /// Its latest change.
    pub(crate) head: ChangeCursor,
    /// The sum of the fingerprints of its entries.
    pub(crate) digest: u64,
    /// From a leaf: it wants to look topics up instead of pulling. From its parent: agreed.
    pub(crate) is_on_demand: bool,
    pub(crate) horizon: HorizonSummary,
}

/// The deletions of which a map has no tombstones any more. The default means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forgotten {
    /// The highest version among them, or among those of a peer.
    pub(crate) version: u64,
    /// The last of them among the map's changes.
    pub(crate) at: Position,
}

/// The part of a summary that lets maps forget deletions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HorizonSummary {
    /// Whether a crash would take back none of the entries.
    pub(crate) is_stored: bool,
    /// Whether the sender knows a broker of an earlier release, which needs all tombstones.
    pub(crate) knows_earlier_release: bool,
    /// Whether the sender is a leaf that holds back the messages which no client wants.
    pub(crate) withholds: bool,
    /// The sender's wall clock, in microseconds since 1970. Stated only to a leaf.
    pub(crate) time: u64,
    /// The sender's cursor in the receiver's changes. Not stated to a parent.
    pub(crate) passed: Position,
    /// Not stated to a parent.
    pub(crate) forgotten: Forgotten,
    /// The time at which the sender began to keep its map. Not stated to a parent.
    pub(crate) began: u64,
}

/// The reason for which an entry is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// It answers the pull or the lookup with this number.
    Request(u64),
    Unasked,
    /// The same, but the original event is on its way too, so that leaves need no copy.
    UnaskedWithEvent,
}

/// A message of the synchronisation protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RetainedMessage {
    Announce(MapSummary),
    /// Acknowledges an announcement. `own` is `None` if the sender keeps no map.
    Ack {
        head: ChangeCursor,
        own: Option<MapSummary>,
    },
    /// Requests the entries with the fingerprints in `wanted`, and then an offer of about `max_bytes` of entries.
    Pull {
        request: u64,
        after: ChangeCursor,
        max_bytes: u64,
        wanted: Vec<u64>,
    },
    /// One entry. The event is empty if a driver has withheld it.
    Entry {
        occasion: Occasion,
        version: u64,
        event: Bytes,
    },
    Offer(Offer),
    /// Requests the entries for a topic filter from a slot on, that have changed since `after`, except those
    /// with the fingerprints in `known`.
    Lookup {
        request: u64,
        from: u64,
        after: ChangeCursor,
        known: Vec<u64>,
        pattern: String,
    },
    /// Ends the response to a lookup, after `sent` entries. `next` is the first slot of the next page.
    Found {
        request: u64,
        sent: u64,
        next: Option<u64>,
        head: ChangeCursor,
        forgotten: Forgotten,
    },
    /// Asks the parent which of these entries it lacks.
    Check {
        request: u64,
        fingerprints: Vec<u64>,
    },
    Lacking(Lacking),
}

/// The response to a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lacking {
    pub(crate) request: u64,
    /// The version up to which a message may be lacking because it was deleted. `None` if the sender's map is incomplete.
    pub(crate) forgotten_upto: Option<u64>,
    /// Whether the entries that are not listed would outlast the sender's process.
    pub(crate) is_confirmation: bool,
    pub(crate) fingerprints: Vec<u64>,
}

/// The end of the response to a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    pub(crate) request: u64,
    /// The number of entries that were sent before this message.
    pub(crate) sent: u64,
    /// The fingerprints of the entries that changed after the pull's cursor and up to `upto`.
    pub(crate) fingerprints: Vec<u64>,
    pub(crate) upto: ChangeCursor,
    /// Whether `upto` is the latest change.
    pub(crate) is_end: bool,
}

const ENTRY_HEADER_BYTES: usize = 2 + 2 * 8;

impl ChangeCursor {
    fn numbers(self) -> [u64; 3] {
        [self.rights, self.at.incarnation, self.at.number]
    }

    fn of([rights, incarnation, number]: [u64; 3]) -> ChangeCursor {
        ChangeCursor { rights, at: Position { incarnation, number } }
    }
}

impl Occasion {
    fn number(self) -> u64 {
        match self {
            Occasion::Request(request) => request,
            Occasion::Unasked => 0,
            Occasion::UnaskedWithEvent => u64::MAX,
        }
    }

    fn of(number: u64) -> Occasion {
        let reserved = [Occasion::Unasked, Occasion::UnaskedWithEvent].into_iter().find(|it| it.number() == number);
        reserved.unwrap_or(Occasion::Request(number))
    }
}

/// Leaves out the zeros at the end of optional numbers.
fn trimmed(numbers: &[u64]) -> &[u64] {
    &numbers[..numbers.iter().rposition(|number| *number != 0).map_or(0, |last| last + 1)]
}

/// The inverse of [`trimmed`].
fn padded<const N: usize>(numbers: &[u64]) -> [u64; N] {
    std::array::from_fn(|index| numbers.get(index).copied().unwrap_or(0))
}

impl Forgotten {
    fn numbers(self) -> [u64; 3] {
        [self.version, self.at.incarnation, self.at.number]
    }

    fn of([version, incarnation, number]: [u64; 3]) -> Forgotten {
        Forgotten { version, at: Position { incarnation, number } }
    }

    /// The deletions that are among these or the others.
    pub(crate) fn union(self, other: Forgotten) -> Forgotten {
        Forgotten { version: self.version.max(other.version), at: self.at.max(other.at) }
    }
}

impl HorizonSummary {
    /// The flags in the first number.
    const IS_PRESENT: u64 = 1;
    const IS_STORED: u64 = 2;
    const KNOWS_EARLIER_RELEASE: u64 = 4;
    const WITHHOLDS: u64 = 8;

    fn numbers(self) -> [u64; 8] {
        let flags = Self::IS_PRESENT
            | (u64::from(self.is_stored) * Self::IS_STORED)
            | (u64::from(self.knows_earlier_release) * Self::KNOWS_EARLIER_RELEASE)
            | (u64::from(self.withholds) * Self::WITHHOLDS);
        let [version, incarnation, number] = self.forgotten.numbers();
        [flags, self.time, self.began, self.passed.incarnation, self.passed.number, version, incarnation, number]
    }

    fn of([flags, time, began, incarnation, number, forgotten @ ..]: [u64; 8]) -> Option<HorizonSummary> {
        (flags & Self::IS_PRESENT != 0).then_some(HorizonSummary {
            is_stored: flags & Self::IS_STORED != 0,
            knows_earlier_release: flags & Self::KNOWS_EARLIER_RELEASE != 0,
            withholds: flags & Self::WITHHOLDS != 0,
            time,
            passed: Position { incarnation, number },
            forgotten: Forgotten::of(forgotten),
            began,
        })
    }
}

impl MapSummary {
    fn numbers(self) -> Vec<u64> {
        let horizon = self.horizon.numbers();
        let optional = [&[u64::from(self.is_on_demand)][..], &horizon].concat();
        [&self.head.numbers()[..], &[self.digest], trimmed(&optional)].concat()
    }

    fn of(numbers: &[u64]) -> Option<MapSummary> {
        let (head, rest) = numbers.split_first_chunk()?;
        Some(MapSummary {
            head: ChangeCursor::of(*head),
            digest: *rest.first()?,
            is_on_demand: rest.get(1) == Some(&1),
            horizon: HorizonSummary::of(padded(rest.get(2..).unwrap_or_default()))?,
        })
    }
}

impl RetainedMessage {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let (kind, numbers, event): (u8, Vec<u64>, &[u8]) = match self {
            RetainedMessage::Announce(summary) => (ANNOUNCE, summary.numbers(), &[]),
            RetainedMessage::Ack { head, own } => {
                (ACK, [&head.numbers()[..], &own.map(MapSummary::numbers).unwrap_or_default()].concat(), &[])
            }
            RetainedMessage::Pull { request, after, max_bytes, wanted } => {
                (PULL, [&after.numbers()[..], &[*request, *max_bytes], wanted].concat(), &[])
            }
            RetainedMessage::Entry { occasion, version, event } => (ENTRY, vec![occasion.number(), *version], event),
            RetainedMessage::Offer(Offer { request, sent, fingerprints, upto, is_end }) => {
                (OFFER, [&upto.numbers()[..], &[*request, *sent, u64::from(*is_end)], fingerprints].concat(), &[])
            }
            RetainedMessage::Lookup { request, from, after, known, pattern } => (
                LOOKUP,
                [&after.numbers()[..], &[*request, *from, known.len() as u64], known].concat(),
                pattern.as_bytes(),
            ),
            RetainedMessage::Found { request, sent, next, head, forgotten } => {
                let page = [*request, *sent, next.unwrap_or(0)];
                (FOUND, [&head.numbers(), &page, trimmed(&forgotten.numbers())].concat(), &[])
            }
            RetainedMessage::Check { request, fingerprints } => (CHECK, [&[*request][..], fingerprints].concat(), &[]),
            RetainedMessage::Lacking(Lacking { request, forgotten_upto, is_confirmation, fingerprints }) => {
                let is_complete = u64::from(forgotten_upto.is_some());
                let header = [*request, is_complete, forgotten_upto.unwrap_or(0), u64::from(*is_confirmation)];
                (LACKING, [&header[..], fingerprints].concat(), &[])
            }
        };
        let mut body = Vec::with_capacity(2 + 8 * numbers.len() + event.len());
        body.extend([CONTROL_MARKER, kind]);
        body.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        body.extend(event);
        body.into()
    }

    pub(super) fn read(body: &Bytes) -> Option<RetainedMessage> {
        let kind = *body.get(1)?;
        let header = body.get(2..if kind == ENTRY { ENTRY_HEADER_BYTES } else { body.len() })?;
        let numbers: Vec<u64> = header.as_chunks().0.iter().map(|number| u64::from_le_bytes(*number)).collect();
        match (kind, &numbers[..]) {
            (ENTRY, &[request, version]) => {
                let event = body.slice(ENTRY_HEADER_BYTES..);
                return Some(RetainedMessage::Entry { occasion: Occasion::of(request), version, event });
            }
            (CHECK, &[request, ref fingerprints @ ..]) => {
                return Some(RetainedMessage::Check { request, fingerprints: fingerprints.to_vec() });
            }
            (LACKING, &[request, is_complete, version, confirms, ref fingerprints @ ..]) => {
                let lacking = Lacking {
                    request,
                    forgotten_upto: (is_complete != 0).then_some(version),
                    is_confirmation: confirms != 0,
                    fingerprints: fingerprints.to_vec(),
                };
                return Some(RetainedMessage::Lacking(lacking));
            }
            _ => {}
        }
        let (cursor, rest) = numbers.split_first_chunk()?;
        let cursor = ChangeCursor::of(*cursor);
        match (kind, rest) {
            (ANNOUNCE, _) => MapSummary::of(&numbers).map(RetainedMessage::Announce),
            (ACK, _) => Some(RetainedMessage::Ack { head: cursor, own: MapSummary::of(rest) }),
            (PULL, &[request, max_bytes, ref wanted @ ..]) => {
                Some(RetainedMessage::Pull { request, after: cursor, max_bytes, wanted: wanted.to_vec() })
            }
            (OFFER, &[request, sent, is_end, ref fingerprints @ ..]) => {
                let fingerprints = fingerprints.to_vec();
                Some(RetainedMessage::Offer(Offer { request, sent, fingerprints, upto: cursor, is_end: is_end != 0 }))
            }
            (LOOKUP, &[request, from, count, ref rest @ ..]) => {
                let known = rest.get(..usize::try_from(count).ok()?)?.to_vec();
                let pattern = str::from_utf8(&header[8 * (6 + known.len())..]).ok()?.to_owned();
                Some(RetainedMessage::Lookup { request, from, after: cursor, known, pattern })
            }
            (FOUND, &[request, sent, next, ref forgotten @ ..]) => Some(RetainedMessage::Found {
                request,
                sent,
                next: (next > 0).then_some(next),
                head: cursor,
                forgotten: Forgotten::of(padded(forgotten)),
            }),
            _ => None,
        }
    }
}

/// Splits an entry into its event and the same message without it.
pub(super) fn split_entry(body: &Bytes) -> Option<(Bytes, Bytes)> {
    let is_entry = body.starts_with(&[CONTROL_MARKER, ENTRY]) && body.len() >= ENTRY_HEADER_BYTES;
    is_entry.then(|| (body.slice(ENTRY_HEADER_BYTES..), body.slice(..ENTRY_HEADER_BYTES)))
}

/// If a frame's body carries a copy of a retained message, returns the same body without that message. A driver passes
/// it to the core in place of a copy that the sender may not publish. Otherwise the core would request it again.
pub fn without_retained(body: &Bytes) -> Option<Bytes> {
    split_entry(body).map(|(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unasked_entries_have_their_released_numbers() {
        assert_eq!([0, u64::MAX].map(Occasion::of), [Occasion::Unasked, Occasion::UnaskedWithEvent]);
    }

    #[test]
    fn messages_round_trip_and_truncated_ones_do_not_panic() {
        let head = ChangeCursor::of([1, 2, 3]);
        let summary = MapSummary {
            head: ChangeCursor::of([4, 5, 6]),
            digest: 7,
            is_on_demand: false,
            horizon: HorizonSummary::default(),
        };
        let horizon = HorizonSummary::of([15, 10, 11, 12, 13, 14, 15, 16]).expect("a horizon");
        for message in [
            RetainedMessage::Announce(summary),
            RetainedMessage::Announce(MapSummary { is_on_demand: true, ..summary }),
            RetainedMessage::Lookup {
                request: 8,
                from: 9,
                after: head,
                known: vec![10],
                pattern: "plant/+/state".into(),
            },
            RetainedMessage::Announce(MapSummary { horizon, ..summary }),
            RetainedMessage::Found { request: 8, sent: 9, next: Some(10), head, forgotten: Forgotten::default() },
            RetainedMessage::Found { request: 8, sent: 9, next: None, head, forgotten: Forgotten::of([10, 11, 12]) },
            RetainedMessage::Check { request: 8, fingerprints: vec![9, 10] },
            RetainedMessage::Lacking(Lacking {
                request: 8,
                forgotten_upto: Some(0),
                is_confirmation: true,
                fingerprints: vec![9],
            }),
            RetainedMessage::Lacking(Lacking {
                request: 8,
                forgotten_upto: None,
                is_confirmation: false,
                fingerprints: Vec::new(),
            }),
            RetainedMessage::Ack { head, own: None },
            RetainedMessage::Ack { head, own: Some(summary) },
            RetainedMessage::Pull { request: 8, after: head, max_bytes: 9, wanted: vec![10, 11] },
            RetainedMessage::Entry { occasion: Occasion::Request(8), version: 9, event: "an event".into() },
            RetainedMessage::Offer(Offer { request: 8, sent: 9, fingerprints: vec![10], upto: head, is_end: true }),
        ] {
            let body = message.to_bytes();
            for length in 0..body.len() {
                assert_ne!(RetainedMessage::read(&body.slice(..length)).as_ref(), Some(&message));
            }
            assert_eq!(RetainedMessage::read(&body), Some(message));
        }
    }
}
