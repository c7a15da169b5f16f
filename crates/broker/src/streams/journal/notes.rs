//! The state that releases before 0.1.4 do not know, stored so that they can still open the log.
//!
//! A **note** is the payload of the event of an entry that stores no cursors. A checkpoint has all notes in a last
//! block, to which no section refers. An earlier release ignores both, and without them a gap only reaches more readers.

use super::entry::{decode, encode};
use super::{Journal, LogRecord, OnCommit};
use crate::context::Context;
use crate::envelope::{Origin, Profile};
use crate::{BrokerId, Position};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first byte of the block.
const BLOCK_FORMAT: u8 = 1;

/// The result of all notes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) profiles: BTreeMap<BrokerId, Profile>,
    pub(crate) partial_outages: BTreeMap<Origin, PartialOutage>,
}

/// A gap without an end that only some durable subscriptions have been given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartialOutage {
    pub(crate) after: Position,
    /// The subscriptions that overlap this filter have the gap.
    pub(crate) filter: Arc<Filter>,
    /// Whether the delay has become a loss.
    pub(crate) is_lost: bool,
}

/// Released variants never change.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Note {
    Profile(BrokerId, Box<Profile>),
    PartialOutage(Origin, Option<PartialOutage>),
}

impl Notes {
    /// Applies the note in an entry's event. One of a later release has no effect.
    pub(super) fn apply(&mut self, event: &Event) {
        if let Some((note, _)) = decode(&event.payload()) {
            self.insert(note);
        }
    }

    fn insert(&mut self, note: Note) {
        match note {
            Note::Profile(leaf, profile) => _ = self.profiles.insert(leaf, *profile),
            Note::PartialOutage(origin, Some(outage)) => _ = self.partial_outages.insert(origin, outage),
            Note::PartialOutage(origin, None) => _ = self.partial_outages.remove(&origin),
        }
    }

    pub(super) fn to_block(&self) -> Option<Bytes> {
        (*self != Notes::default()).then(|| {
            let mut bytes = vec![BLOCK_FORMAT];
            encode(self, &mut bytes);
            bytes.into()
        })
    }

    pub(super) fn from_block(block: &[u8]) -> Option<Notes> {
        Some(decode(block.strip_prefix(&[BLOCK_FORMAT])?)?.0)
    }
}

impl Journal {
    pub(super) fn append_note(&mut self, note: &Note, cx: &mut Context) {
        let mut bytes = Vec::new();
        encode(note, &mut bytes);
        if let Ok(event) = Event::builder().payload(bytes).build() {
            self.append(&LogRecord::Cursors(Vec::new()), Some(&event), OnCommit::Nothing, cx);
        }
    }

    pub(crate) fn partial_outage(&self, origin: Origin) -> Option<&PartialOutage> {
        self.ledger.notes.partial_outages.get(&origin)
    }

    /// Records the start or the loss of a partial outage, or that its events have arrived.
    pub(crate) fn set_partial_outage(&mut self, origin: Origin, outage: Option<PartialOutage>, cx: &mut Context) {
        let note = Note::PartialOutage(origin, outage);
        if self.records_lineage(cx) { self.append_note(&note, cx) } else { self.ledger.notes.insert(note) }
    }
}
