//! The [bundles](super::bundles) that release 0.1.7 has stored. They have only messages of filter sets.
//!
//! Such a bundle is an edit of a set that does not exist. A note beside [`LogRecord::Evicted`] lists it, and that entry
//! begins with one placeholder for each carried set. The list keeps its stored form until retention has replaced its
//! bundles, because a replica of that release may have to read the checkpoint.

use super::bundles::{Bundle, Deletion};
use super::notes::Note;
use super::{Eviction, Ledger, LogRecord, before};
use crate::{Position, Time};
use bytes::Bytes;
use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The length of the name in the entry of a bundle. No set has such a long one.
const MARKER_BYTES: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SetBundle {
    at: Position,
    last: Position,
    shares: BTreeMap<Arc<str>, Share>,
}

/// The messages of one set in a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Share {
    first: Position,
    last: Position,
    /// The time when the first was stored.
    stored: Time,
    bytes: u64,
}

impl SetBundle {
    fn to_bundle(&self) -> Bundle {
        let stored = self.shares.values().map(|share| share.stored).max().unwrap_or_default();
        let bytes = self.shares.values().map(|share| share.bytes).sum();
        Bundle { at: self.at, last: self.last, stored, bytes, ..Bundle::default() }
    }

    fn may_be_needed(&self, ledger: &Ledger) -> bool {
        self.shares.iter().any(|(set, share)| {
            ledger.subscriptions.get(set).is_some_and(|it| it.acked.skip_acked(before(share.first)) < share.last)
        })
    }
}

/// The content of [`Note::Carried`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CarriedSets {
    /// The sets whose cursors stay in the deleted part of the log.
    sets: BTreeSet<Arc<str>>,
    bundles: Vec<SetBundle>,
}

/// The listed bundles, by the original positions of their last messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SetBundles(BTreeMap<Position, SetBundle>);

impl SetBundles {
    /// The bundles with messages after a position, in order.
    pub(super) fn after(&self, at: Position) -> impl Iterator<Item = Bundle> {
        self.0.range((Excluded(at), Unbounded)).map(|(_, bundle)| bundle.to_bundle())
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Bundle) -> bool) {
        self.0.retain(|_, bundle| is_kept(&bundle.to_bundle()));
    }
}

/// The encoded copies, if a record is such a bundle.
pub(super) fn contents_of_set_bundle(record: &LogRecord) -> Option<&Bytes> {
    match record {
        LogRecord::SetEdited { name, edits } if name.len() == MARKER_BYTES => edits.first()?.1.as_ref(),
        _ => None,
    }
}

impl Ledger {
    /// Applies [`LogRecord::Evicted`]. Without a note, nothing survives it.
    pub(super) fn apply_eviction(&mut self, upto: Position, losses: &[Eviction], note: Option<&Event>) {
        let (sets, bundles) = match note.and_then(Note::from_event) {
            Some(Note::Carried(CarriedSets { sets, bundles })) => (sets, bundles),
            _ => Default::default(),
        };
        let listed = std::mem::take(&mut self.notes.bundles.0);
        let losses = losses.iter().skip(sets.len()).cloned().collect();
        let cursors = sets.into_iter().map(|set| (set, Position::default())).collect();
        self.apply_deletion(&Deletion { upto, losses, cursors, obsolete: upto, ..Deletion::default() });
        let needed = listed.into_values().chain(bundles).filter(|it| it.at > upto && it.may_be_needed(self));
        self.notes.bundles.0 = needed.map(|bundle| (bundle.last, bundle)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{at, event, network};
    use crate::journal::entry::{encode, to_bytes};
    use crate::journal::{Entry, Journal, Settings};
    use enroute_filter::Filter;

    #[test]
    fn a_bundle_of_release_0_1_7_is_read_until_a_deletion_replaces_it() {
        let set: Arc<str> = "alerts".into();
        let mut ledger = Ledger::default();
        let created =
            LogRecord::SetCreated { name: set.clone(), within: Filter::always(), settings: Settings::default() };
        ledger.apply(at(1), &created, None);
        let share = Share { first: at(3), last: at(3), stored: Time(7), bytes: 5_000 };
        let bundle = SetBundle { at: at(12), last: at(3), shares: [(set.clone(), share)].into() };
        let note = Note::Carried(CarriedSets { sets: [set.clone()].into(), bundles: vec![bundle] }).to_event();
        let placeholder = Eviction { name: set.clone(), events: 9, expired: 0, dead_letters: 0, gap: None };
        ledger.apply(at(13), &LogRecord::Evicted { upto: at(10), losses: vec![placeholder] }, note.as_ref());
        let mut checkpoint = ledger.to_checkpoint();
        checkpoint.blocks.extend(ledger.note_blocks());
        let mut journal = Journal::open(&checkpoint.to_bytes(), at(13)).unwrap();
        let subscription = &journal.ledger().subscriptions[&set];
        assert_eq!((subscription.cursor(), subscription.details.evicted), (at(1), 0));

        let mut copies = Vec::new();
        encode(&(at(3), Time(7), to_bytes(&LogRecord::Published { publisher: None }, Some(&event(5)))), &mut copies);
        let edits = vec![(Arc::default(), Some(copies.into()))];
        let record = LogRecord::SetEdited { name: "-".repeat(MARKER_BYTES).into(), edits };
        let entry = Entry { at: at(12), stored: Time(9), record, event: None };
        let unpacked = journal.unpack_bundle(&entry).unwrap();
        assert_eq!(Vec::from_iter(unpacked.into_iter().map(|it| (it.at, it.event))), [(at(3), Some(event(5)))]);

        let replacement = Bundle { at: at(22), last: at(3), ..Bundle::default() };
        let deletion = Deletion { upto: at(20), bundles: vec![replacement], ..Deletion::default() };
        journal.append_deletion(deletion, &mut network().cx);
        assert_eq!(Vec::from_iter(journal.ledger().bundles()), [replacement]);
    }
}
