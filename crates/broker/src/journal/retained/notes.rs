//! A map's records of forgotten deletions and of its peers, and the notes that store them.
//!
//! A **note** is the payload of an event without attributes, which is stored like a retained message in a record
//! or a checkpoint. Earlier releases skip an event without a topic. A missing note only makes a map keep more.

use super::super::entry::{decode, encode};
use crate::envelope::Forgotten;
use crate::{BrokerId, Position};
use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Released variants never change, and new ones are added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The whole state, in a checkpoint and after the first change.
    Horizon(Horizon),
    /// The messages that precede this note in a checkpoint are shared.
    AllShared,
    /// A parent has had the messages with these fingerprints.
    Shared(Vec<u64>),
    /// The map has forgotten at least this much.
    Forgotten(Forgotten),
    Checked(Checked),
    Began(u64),
    /// A broker may have copied from this map. Without a kind, it can do without the tombstones.
    Peer(BrokerId, Option<Dependent>),
    /// A check has removed a message.
    Removal,
}

/// A parent, and the time at which it began its map. It begins another one if it restarts without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ParentMap {
    pub(crate) broker: BrokerId,
    pub(crate) began: u64,
}

/// How far a leaf has compared its messages with its parent's. The leaf has no shared message up to the version `upto`
/// that the parent had replaced by the change `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) parent: ParentMap,
    pub(crate) at: Position,
    pub(crate) upto: u64,
}

/// A peer that learns of a deletion only from its tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Dependent {
    /// It was last seen while this broker ran an earlier release.
    Unknown,
    Core,
    /// It runs an earlier release, or is a leaf with such a broker below it.
    EarlierRelease,
}

/// The result of all notes, except those on single messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Horizon {
    pub(crate) forgotten: Forgotten,
    pub(crate) checked: Option<Checked>,
    /// The time at which this broker began to keep the map, in microseconds since 1970. It is 0 after an earlier release.
    pub(crate) began: u64,
    /// Whether a check has ever removed a message, which the cursor in an earlier parent's changes may have passed.
    pub(crate) has_removed: bool,
    /// Each of these also has a cursor.
    pub(crate) dependents: BTreeMap<BrokerId, Dependent>,
}

impl Note {
    pub(crate) fn to_event(&self) -> Event {
        let mut payload = Vec::new();
        encode(self, &mut payload);
        Event::builder().payload(payload).build().expect("the peers of a map and a page of fingerprints fit an event")
    }

    /// Returns `None` for the note of a later release.
    pub(super) fn of(event: &Event) -> Option<Note> {
        decode(&event.payload()).map(|(note, _)| note)
    }
}
