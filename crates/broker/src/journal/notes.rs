//! The state that is stored without a kind of entry of its own.
//!
//! A **note** is the payload of the event of an entry that stores no cursors. A checkpoint has all notes in its last
//! blocks, to which no section refers. A note that this release does not know is ignored.

use super::delays::is_delay_of;
use super::entry::{decode, encode};
use super::failed_names::FailedNames;
use super::set_bundles::{CarriedSets, SetBundles};
use super::{Journal, Ledger, LogRecord, OnCommit};
use crate::context::Context;
use crate::envelope::event_id;
use crate::envelope::{Origin, Profile};
use crate::{BrokerId, Gap, NameHash, Position};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The first byte of the block.
const BLOCK_FORMAT: u8 = 1;
/// The first byte of a further block, which has the position of [`Note::Uploaded`].
const UPLOADED_BLOCK: u8 = 2;
/// The same for the [sizes of the backlogs](super::weights).
const WEIGHTS_BLOCK: u8 = 3;

/// The result of all notes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) profiles: BTreeMap<BrokerId, Profile>,
    pub(crate) partial_outages: BTreeMap<Origin, PartialOutage>,
    pub(super) failed_names: FailedNames,
    pub(super) bundles: SetBundles,
    /// The sets that have had neither options nor filters.
    pub(super) provisional_sets: BTreeSet<Arc<str>>,
}

/// A delay that only some durable subscriptions have been given, or the loss of a source that is no longer expected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartialOutage {
    pub(crate) after: Position,
    /// The subscriptions that overlap this filter have the gap.
    pub(crate) filter: Arc<Filter>,
    /// Whether the delay has become a loss.
    pub(crate) is_lost: bool,
}

/// These variants never change, and the list is closed. An earlier release would skip a further variant, and so open the
/// log without that state. New state gets a [`LogRecord`] of its own, which such a release refuses.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Note {
    Profile(BrokerId, Box<Profile>),
    PartialOutage(Origin, Option<PartialOutage>),
    FailedNames {
        set: Arc<str>,
        at: Position,
        names: Vec<NameHash>,
    },
    Provisional {
        set: Arc<str>,
        is_provisional: bool,
    },
    /// It is the event of an eviction, which applies it.
    Carried(CarriedSets),
    /// The delay of a subscription has ended, so its next consumer needs no gap.
    DelayEnded {
        name: Arc<str>,
        source: BrokerId,
    },
    /// The stored position in a stream is no longer kept up to date.
    CursorWithdrawn(Origin),
    /// The broker was suspended for this long.
    Suspend(Duration),
    /// The core needs no event of this leaf up to this position.
    Uploaded(Position),
}

impl Note {
    pub(super) fn from_event(event: &Event) -> Option<Note> {
        Some(decode(&event.payload())?.0)
    }

    /// Returns `None` if it exceeds the limit of a payload.
    pub(super) fn to_event(&self) -> Option<Event> {
        let mut bytes = Vec::new();
        encode(self, &mut bytes);
        Event::builder().payload(bytes).build().ok()
    }
}

impl Ledger {
    pub(super) fn apply_note(&mut self, note: Note) {
        let notes = &mut self.notes;
        match note {
            Note::Profile(leaf, profile) => _ = notes.profiles.insert(leaf, *profile),
            Note::PartialOutage(origin, Some(outage)) => _ = notes.partial_outages.insert(origin, outage),
            Note::PartialOutage(origin, None) => {
                if let Some(lost) = notes.partial_outages.remove(&origin).filter(|it| it.is_lost) {
                    self.restore_tables(Gap::dismissed(event_id(origin.0, lost.after)));
                }
            }
            Note::FailedNames { set, at, names } => notes.failed_names.insert(set, at, names),
            Note::Provisional { set, is_provisional: true } => _ = notes.provisional_sets.insert(set),
            Note::Provisional { set, is_provisional: false } => _ = notes.provisional_sets.remove(&set),
            Note::Carried(_) => {}
            Note::DelayEnded { name, source } => {
                self.change(&name, |it| it.details.pending_gaps.retain(|gap| !is_delay_of(*gap, source)))
            }
            Note::CursorWithdrawn(origin) => _ = self.offsets.remove(&origin),
            Note::Suspend(length) => self.keys.postpone(length),
            Note::Uploaded(upto) => self.uploaded = upto,
        }
    }

    /// The last blocks of a checkpoint.
    pub(super) fn note_blocks(&self) -> impl Iterator<Item = Bytes> {
        let weights = to_block(WEIGHTS_BLOCK, &self.weights_block());
        [to_block(BLOCK_FORMAT, &self.notes), to_block(UPLOADED_BLOCK, &self.uploaded), weights].into_iter().flatten()
    }

    /// Reads one of those. That of a later release has no effect.
    pub(super) fn read_note_block(&mut self, block: &[u8]) {
        match block.split_first() {
            Some((&BLOCK_FORMAT, rest)) if let Some((notes, _)) = decode(rest) => self.notes = notes,
            Some((&UPLOADED_BLOCK, rest)) if let Some((upto, _)) = decode(rest) => self.uploaded = upto,
            Some((&WEIGHTS_BLOCK, rest)) if let Some((weights, _)) = decode(rest) => self.restore_weights(weights),
            Some(_) | None => {}
        }
    }
}

impl Notes {
    /// Drops the notes about sets that an entry makes obsolete.
    pub(super) fn forget_obsolete(&mut self, at: Position, record: &LogRecord) {
        let start = Position::default();
        match record {
            LogRecord::AckedRange { name, range, .. } => self.failed_names.forget(name, *range),
            LogRecord::Acknowledged { name, upto, .. } => self.failed_names.forget(name, (start, *upto)),
            LogRecord::Defined { name, seek: Some(_), .. } => self.failed_names.forget(name, (start, at)),
            LogRecord::SetEdited { name, .. } => _ = self.provisional_sets.remove(name),
            LogRecord::Deleted { name } => {
                self.failed_names.forget(name, (start, at));
                self.provisional_sets.remove(name);
            }
            _ => {}
        }
    }
}

/// A default value needs no block.
fn to_block<T: Serialize + Default + PartialEq>(kind: u8, value: &T) -> Option<Bytes> {
    (*value != T::default()).then(|| {
        let mut bytes = vec![kind];
        encode(value, &mut bytes);
        bytes.into()
    })
}

impl Journal {
    pub(super) fn append_note(&mut self, note: &Note, cx: &mut Context) {
        if let Some(event) = note.to_event() {
            self.append(&LogRecord::Cursors(Vec::new()), Some(&event), OnCommit::Nothing, cx);
        }
    }

    pub(crate) fn partial_outage(&self, origin: Origin) -> Option<&PartialOutage> {
        self.ledger.notes.partial_outages.get(&origin)
    }

    /// Records the start of a partial outage or a loss, or that its events have arrived.
    pub(crate) fn set_partial_outage(&mut self, origin: Origin, outage: Option<PartialOutage>, cx: &mut Context) {
        if self.partial_outage(origin) != outage.as_ref() {
            self.apply_note(Note::PartialOutage(origin, outage), cx);
        }
    }

    /// Removes the stored position in a stream, if there is one.
    pub(crate) fn withdraw_cursor(&mut self, origin: Origin, cx: &mut Context) {
        if self.ledger.offsets.contains_key(&origin) {
            self.apply_note(Note::CursorWithdrawn(origin), cx);
        }
    }

    /// Sets the position of [`Note::Uploaded`] for the next checkpoint.
    pub(crate) fn set_uploaded(&mut self, upto: Position) {
        self.ledger.uploaded = upto;
    }

    pub(crate) fn record_uploaded(&mut self, upto: Position, cx: &mut Context) {
        self.apply_note(Note::Uploaded(upto), cx);
    }

    /// Applies a note, and stores it if the log can.
    pub(super) fn apply_note(&mut self, note: Note, cx: &mut Context) {
        if self.records_lineage() { self.append_note(&note, cx) } else { self.ledger.apply_note(note) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::value::{Error, U32Deserializer};

    #[test]
    fn no_note_follows_the_nine_released_ones() {
        let refusal = Note::deserialize(U32Deserializer::<Error>::new(9)).unwrap_err();
        assert!(refusal.to_string().ends_with("variant index 0 <= i < 9"), "{refusal}");
    }
}
