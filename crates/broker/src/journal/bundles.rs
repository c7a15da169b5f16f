//! The messages of sets that have outlived their segments.
//!
//! 1. A **bundle** is an entry with copies of waiting messages, each under its original position and time. Order,
//!    acknowledgements and messages in flight are therefore unaffected.
//! 2. A bundle has no effect until the entry of an eviction lists it, so a crash can neither lose nor repeat a message.
//! 3. The listed bundles cover disjoint ranges of the deleted log, and [reads](super::reads) of backlogs go to them.
//!
//! A bundle is stored as an edit of a set that does not exist. The eviction begins with one loss for each carried set,
//! which the reader skips by count.

use super::entry::{decode, encode, read_entry, to_bytes};
use super::notes::Note;
use super::{Entry, Eviction, Journal, Ledger, LogRecord, OnCommit, before};
use crate::context::Context;
use crate::{Gap, Position, Time};
use bytes::Bytes;
use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The length of the name in the entry of a bundle. No set has such a long one.
const MARKER_BYTES: usize = 256;
/// A bundle ends when it has this size.
const BUNDLE_BYTES: usize = 256 << 10;
/// The size that a share counts for besides its messages. It keeps the index small beside the log.
const SHARE_OVERHEAD_BYTES: u64 = 4 << 10;

/// The place and the contents of a bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// The position of its entry.
    pub(super) at: Position,
    /// The original position of its last message.
    pub(super) last: Position,
    shares: BTreeMap<Arc<str>, Share>,
}

/// The messages of one set in a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    first: Position,
    last: Position,
    /// The time when the first was stored.
    pub(crate) stored: Time,
    pub(crate) bytes: u64,
}

impl Bundle {
    pub(crate) fn bytes(&self) -> u64 {
        self.shares.values().map(|share| share.bytes).sum()
    }

    /// The shares that may still have a waiting message.
    fn waiting<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = (&'a Arc<str>, &'a Share)> {
        self.shares.iter().filter(|(set, share)| {
            ledger.subscriptions.get(*set).is_some_and(|it| it.acked.skip_acked(before(share.first)) < share.last)
        })
    }
}

/// The part of the backlogs that survives an eviction.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Carried {
    /// The sets whose cursors stay in the deleted part of the log.
    pub(crate) sets: BTreeSet<Arc<str>>,
    /// The bundles that replace the segment.
    pub(crate) bundles: Vec<Bundle>,
}

/// The listed bundles, by the original positions of their last messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bundles(BTreeMap<Position, Bundle>);

impl Bundles {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bundle with the first message after a position.
    pub(super) fn after(&self, at: Position) -> Option<&Bundle> {
        self.0.range((Excluded(at), Unbounded)).next().map(|(_, bundle)| bundle)
    }
}

impl Ledger {
    /// Applies [`LogRecord::Evicted`], whose `note` lists what was carried.
    pub(super) fn apply_eviction(&mut self, upto: Position, losses: &[Eviction], note: Option<&Event>) {
        let Carried { sets, bundles } = match note.and_then(Note::from_event) {
            Some(Note::Carried(carried)) => carried,
            _ => Carried::default(),
        };
        self.evicted_upto = upto;
        for (name, subscription) in self.subscriptions.iter_mut().filter(|(name, _)| !sets.contains(*name)) {
            subscription.acked.add((Position::default(), upto));
            self.notes.failed_names.forget(name, (Position::default(), upto));
        }
        // The first losses are placeholders for the carried sets.
        for eviction in losses.iter().skip(sets.len()) {
            self.change(&eviction.name, |subscription| subscription.evict(eviction));
        }
        let all = std::mem::take(&mut self.notes.bundles.0).into_values().chain(bundles);
        let needed = all.filter(|bundle| bundle.at > upto && bundle.waiting(self).next().is_some());
        self.notes.bundles.0 = needed.map(|bundle| (bundle.last, bundle)).collect();
    }
}

impl Journal {
    /// Records the deletion of the log up to a position. Returns the sets that still have messages from that part.
    pub(crate) fn append_eviction(
        &mut self,
        upto: Position,
        losses: Vec<Eviction>,
        mut carried: Carried,
        cx: &mut Context,
    ) -> BTreeSet<Arc<str>> {
        let bundles = self.ledger.notes.bundles.0.values().filter(|it| it.at > upto).chain(&carried.bundles);
        let waiting: BTreeSet<_> = bundles.flat_map(|it| it.waiting(&self.ledger)).map(|(set, _)| set).collect();
        carried.sets.retain(|set| waiting.contains(set));
        let placeholder = |name: &Arc<str>| {
            let gap = Some(Gap { after: cx.own_id(self.ledger.subscriptions[name].cursor()), until: cx.own_id(upto) });
            Eviction { name: name.clone(), events: 0, expired: 0, dead_letters: 0, gap }
        };
        let losses = carried.sets.iter().map(placeholder).chain(losses).collect();
        let sets = carried.sets.clone();
        let note = (!sets.is_empty()).then(|| Note::Carried(carried).to_event()).flatten();
        self.append(&LogRecord::Evicted { upto, losses }, note.as_ref(), OnCommit::Nothing, cx);
        if note.is_some() { sets } else { BTreeSet::new() }
    }

    /// Appends bundles with some messages, which are in order. Returns `None` if the disk has no room for all.
    pub(crate) fn append_bundles(&mut self, messages: &[Entry], cx: &mut Context) -> Option<Vec<Bundle>> {
        let mut bundles = Vec::new();
        let mut bundle = Bundle::default();
        let mut bytes = Vec::new();
        for (index, &Entry { at, stored, ref record, ref event }) in messages.iter().enumerate() {
            let copy = to_bytes(record, event.as_ref());
            encode(&(at, stored, &copy), &mut bytes);
            let empty = Share { first: at, last: at, stored, bytes: SHARE_OVERHEAD_BYTES };
            let share = bundle.shares.entry(record.as_queued()?.set.clone()).or_insert(empty);
            (share.last, share.bytes) = (at, share.bytes + copy.len() as u64);
            if bytes.len() >= BUNDLE_BYTES || index + 1 == messages.len() {
                self.check_space(bytes.len(), cx).ok()?;
                let edits = vec![(Arc::default(), Some(std::mem::take(&mut bytes).into()))];
                self.append(
                    &LogRecord::SetEdited { name: "-".repeat(MARKER_BYTES).into(), edits },
                    None,
                    OnCommit::Nothing,
                    cx,
                );
                bundles.push(Bundle { at: self.last_appended(), last: at, ..std::mem::take(&mut bundle) });
            }
        }
        Some(bundles)
    }

    /// The messages of an entry, if it is a listed bundle.
    pub(crate) fn unpack_bundle(&self, entry: &Entry) -> Option<Vec<Entry>> {
        let mut rest: &[u8] = match &entry.record {
            LogRecord::SetEdited { name, edits } if name.len() == MARKER_BYTES => edits.first()?.1.as_ref()?,
            _ => return None,
        };
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let (at, stored, copy): (Position, Time, Bytes);
            ((at, stored, copy), rest) = decode(rest)?;
            let (record, event) = read_entry(&copy)?;
            messages.push(Entry { at, stored, record, event });
        }
        (self.ledger.notes.bundles.0.get(&messages.last()?.at)?.at == entry.at).then_some(messages)
    }

    /// For each set with waiting messages in bundles, the sum of its shares.
    pub(crate) fn carried_backlogs(&self) -> BTreeMap<Arc<str>, Share> {
        let mut sums = BTreeMap::new();
        for (set, share) in self.ledger.notes.bundles.0.values().flat_map(|bundle| bundle.waiting(&self.ledger)) {
            let sum = sums.entry(set.clone()).or_insert(Share { bytes: 0, ..*share });
            (sum.last, sum.bytes) = (share.last, sum.bytes + share.bytes);
        }
        sums
    }
}
