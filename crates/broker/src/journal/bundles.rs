//! The waiting entries that have outlived their segments.
//!
//! 1. A **bundle** is an entry with copies of waiting entries, each under its original position and time. Order, ids,
//!    acknowledgements and events in flight are therefore unaffected.
//! 2. A bundle has no effect until the entry of a [`Deletion`] lists it, so a crash can neither lose nor repeat an event.
//! 3. The listed bundles cover disjoint ranges of the deleted log, and [reads](super::reads) of backlogs go to them. A
//!    range that could not be read stays listed, so that its readers get a gap.
//! 4. The list names no owners. A subscription may have carried events if its cursor lies in the deleted log.

use super::entry::{decode, encode, read_entry, to_bytes};
use super::set_bundles::contents_of_set_bundle;
use super::weights::entry_size;
use super::{Entry, Eviction, Journal, Ledger, LogRecord, OnCommit, Subscription};
use crate::context::Context;
use crate::{Position, Time};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A bundle ends when it has this size, which is that of a session's read.
const BUNDLE_BYTES: usize = 64 << 10;
/// A smaller bundle counts for this size. That keeps the list, which each checkpoint holds, small beside the log.
const MIN_CHARGE_BYTES: u64 = 4 << 10;

/// The place and the contents of a bundle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// The position of its entry.
    pub(crate) at: Position,
    /// The original position of its last copy.
    pub(crate) last: Position,
    /// The time when that was stored.
    pub(crate) stored: Time,
    pub(crate) bytes: u64,
    /// At a leaf, the last of its own events that had not been uploaded.
    pub(crate) last_unsent: Position,
    /// The size of those events.
    pub(crate) unsent_bytes: u64,
    /// Whether it has an event of another broker, which a backfill would fetch again.
    pub(crate) has_remote_events: bool,
}

impl Bundle {
    /// The part of the budget that it takes.
    pub(crate) fn charge(&self) -> u64 {
        self.bytes.max(MIN_CHARGE_BYTES)
    }
}

/// A bundle that has not been appended yet.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    bundle: Bundle,
    copies: Vec<u8>,
}

impl Draft {
    /// Adds a copy of an entry that follows the others.
    pub(crate) fn push(&mut self, entry: &Entry, is_unsent: bool) {
        let Entry { at, stored, ref record, ref event } = *entry;
        encode(&(at, stored, &to_bytes(record, event.as_ref())), &mut self.copies);
        self.bundle.last = at;
        self.bundle.stored = stored;
        self.bundle.has_remote_events |= matches!(
            record,
            LogRecord::Received { .. } | LogRecord::ReceivedLate { .. } | LogRecord::Backfilled { .. }
        );
        if is_unsent {
            self.bundle.last_unsent = at;
            self.bundle.unsent_bytes += entry_size(record, event.as_ref());
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.copies.len() as u64
    }

    pub(crate) fn is_full(&self) -> bool {
        self.copies.len() >= BUNDLE_BYTES
    }
}

/// The entries that a [`Draft`] has encoded.
pub(super) fn unpack_copies(mut rest: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (at, stored, copy): (Position, Time, Bytes);
        ((at, stored, copy), rest) = decode(rest)?;
        let (record, event) = read_entry(&copy)?;
        entries.push(Entry { at, stored, record, event });
    }
    Some(entries)
}

/// The deletion of the log up to a position, with what survives it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) upto: Position,
    pub(crate) losses: Vec<Eviction>,
    /// The subscriptions with carried events, whose cursors move only to these positions. All others move to `upto`.
    pub(crate) cursors: BTreeMap<Arc<str>, Position>,
    /// The last deleted dead letter of each subscription that loses some.
    pub(crate) dead_letters: BTreeMap<Arc<str>, Position>,
    /// The bundles that replace the deleted part.
    pub(crate) bundles: Vec<Bundle>,
    /// Nobody needs the copies up to this position.
    pub(crate) obsolete: Position,
    /// See [`Carried::unsent_after`].
    pub(crate) unsent_after: Option<Position>,
}

impl Deletion {
    /// Whether a listed bundle stays so. `evicted_upto` is the end of the previous deletion.
    pub(crate) fn spares(&self, bundle: &Bundle, evicted_upto: Position) -> bool {
        self.obsolete < bundle.last && (self.upto < bundle.at || bundle.at <= evicted_upto)
    }
}

/// The part of the ledger that describes what is carried.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Carried {
    /// The listed bundles, in the order of their copies.
    pub(crate) bundles: Vec<Bundle>,
    /// Set while a leaf carries its unsent events. The bundles have all of them from after this position.
    pub(crate) unsent_after: Option<Position>,
    /// Whether retention has deleted unsent events, and no wait for the upload has reported that.
    pub(crate) has_lost_upload: bool,
    /// The entry of the last such report, which stands for all events before it.
    pub(crate) loss_reported_at: Position,
}

impl Carried {
    /// The bundles with copies after a position.
    pub(crate) fn after(&self, at: Position) -> &[Bundle] {
        &self.bundles[self.bundles.partition_point(|bundle| bundle.last <= at)..]
    }
}

impl Ledger {
    /// All listed bundles, in no order.
    pub(crate) fn bundles(&self) -> impl Iterator<Item = Bundle> {
        self.carried.bundles.iter().copied().chain(self.notes.bundles.after(Position::default()))
    }

    /// The bundle with the first copy after a position.
    pub(super) fn bundle_after(&self, at: Position) -> Option<Bundle> {
        let of_set = self.notes.bundles.after(at).next();
        self.carried.after(at).first().copied().into_iter().chain(of_set).min_by_key(|bundle| bundle.last)
    }

    pub(super) fn apply_deletion(&mut self, deletion: &Deletion) {
        let previous = std::mem::replace(&mut self.evicted_upto, deletion.upto);
        for (name, subscription) in &mut self.subscriptions {
            let passed = (Position::default(), deletion.cursors.get(name).copied().unwrap_or(deletion.upto));
            subscription.acked.add(passed);
            self.notes.failed_names.forget(name, passed);
        }
        for eviction in &deletion.losses {
            self.change(&eviction.name, |subscription| subscription.evict(eviction));
        }
        for (name, last) in &deletion.dead_letters {
            self.change(name, |it| it.details.redelivered_upto = it.details.redelivered_upto.max(*last));
        }
        let unreadable = deletion.bundles.iter().filter(|bundle| bundle.at <= deletion.upto);
        if let Some(last) = unreadable.map(|bundle| bundle.last).max() {
            self.subscriptions.values_mut().filter(|it| it.cursor() < last).for_each(Subscription::doubt_size);
        }
        self.notes.bundles.retain(|bundle| deletion.spares(bundle, previous));
        self.carried.bundles.retain(|bundle| deletion.spares(bundle, previous));
        self.carried.bundles.extend(&deletion.bundles);
        self.carried.bundles.sort_by_key(|bundle| bundle.last);
        self.carried.unsent_after = deletion.unsent_after;
    }
}

impl Journal {
    /// Appends a bundle, unless it is empty.
    pub(crate) fn append_bundle(&mut self, draft: Draft, cx: &mut Context) -> Option<Bundle> {
        let bytes = Some(draft.bytes()).filter(|bytes| *bytes > 0)?;
        self.append(&LogRecord::Bundle(draft.copies.into()), None, OnCommit::Nothing, cx);
        Some(Bundle { at: self.last_appended(), bytes, ..draft.bundle })
    }

    /// Records a deletion. If nothing survives it, its entry is one that release 0.1.7 reads too.
    pub(crate) fn append_deletion(&mut self, deletion: Deletion, cx: &mut Context) {
        let ledger = &self.ledger;
        let has_survivors = !deletion.bundles.is_empty()
            || deletion.unsent_after.is_some()
            || ledger.bundles().any(|bundle| deletion.spares(&bundle, ledger.evicted_upto));
        let has_carried = ledger.bundles().next().is_some() || ledger.carried.unsent_after.is_some();
        if has_survivors {
            self.append(&LogRecord::Carried(Box::new(deletion)), None, OnCommit::Nothing, cx);
        } else if has_carried || !ledger.subscriptions.is_empty() {
            let Deletion { upto, losses, .. } = deletion;
            self.append(&LogRecord::Evicted { upto, losses }, None, OnCommit::Nothing, cx);
        } else {
            // The next checkpoint stores it. An entry would keep an idle log turning.
            self.ledger.evicted_upto = deletion.upto;
        }
    }

    /// The copies in an entry, if it is a listed bundle.
    pub(crate) fn unpack_bundle(&self, entry: &Entry) -> Option<Vec<Entry>> {
        let entries = unpack_copies(match &entry.record {
            LogRecord::Bundle(copies) => copies,
            other => contents_of_set_bundle(other)?,
        })?;
        (self.ledger.bundle_after(super::before(entries.last()?.at))?.at == entry.at).then_some(entries)
    }

    /// Records that retention has deleted unsent events, or that a wait for the upload has reported that.
    pub(crate) fn record_lost_upload(&mut self, is_reported: bool, cx: &mut Context) {
        if self.ledger.carried.has_lost_upload == is_reported && self.records_lineage() {
            self.append(&LogRecord::UploadLost { is_reported }, None, OnCommit::Nothing, cx);
        }
    }
}
