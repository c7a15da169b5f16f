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
