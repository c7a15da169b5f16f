//! The second scan of a [sweep](super::sweep), which copies the waiting entries of a segment into
//! [bundles](crate::journal::Bundle). That includes the entries in the segment's own bundles.
//!
//! 1. An entry waits if it is in a subscription's backlog or a session's queue, is a dead letter, or is an event that a
//!    leaf has yet to upload. It is copied once, however many owners it has.
//! 2. An expired event is not copied, unless a consumer or a session refers to it.
//! 3. Copying frees no room in a log that consists of backlogs. After one budget of copies, further ones therefore wait
//!    for other entries, and the log exceeds its limit meanwhile. Under `evict`, it does so by at most the budget.

use super::budget::Plan;
use super::consumers::Consumers;
use super::sessions::SessionStore;
use super::subscriptions::SubscriptionStore;
use super::sweep::Sweep;
use crate::common::is_expired;
use crate::context::Context;
use crate::journal::{Bundle, Draft, Entry, Journal, LogRecord, Weight, before, entry_size, retained_filter};
use crate::overlay::interest::Network;
use crate::{Position, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The bytes that may be copied for each byte of other entries.
const COPIES_PER_BYTE: u64 = 4;
/// An idle log may copy one budget in this time, so that its history still expires.
const BUDGET_INTERVAL: Duration = Duration::from_hours(24);

/// The state of the scan.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The subscriptions that keep events from before the end of the segment.
    pub(super) backlogs: BTreeMap<Arc<str>, Rest>,
    /// Those that keep dead letters, each with the position after which it does.
    dead_letters: BTreeMap<Arc<str>, Position>,
    /// Nobody keeps an entry up to this position.
    pub(super) obsolete: Position,
    /// The copies of the segment's own entries that fill no bundle yet.
    draft: Draft,
    /// While the disk lacks room, the bundles wait here until all are known to fit. Unlisted ones would waste that room.
    held: Vec<Draft>,
    held_bytes: u64,
    /// Whether the copies have exceeded the room.
    pub(super) has_overflowed: bool,
    pub(super) bundles: Vec<Bundle>,
    /// The places of the segment's bundles that have been read.
    unpacked: BTreeSet<Position>,
    /// The ranges of the segment that could not be read.
    unreadable: Vec<Bundle>,
    /// The last event that a leaf loses before it has uploaded it.
    pub(super) last_lost_unsent: Position,
}

/// The part of a backlog that is not cut.
#[derive(Debug)]
pub(super) struct Rest {
    /// It begins after this position.
    pub(super) after: Position,
    pub(super) first_copy: Option<Position>,
    /// The events that were left out.
    pub(super) expired: Weight,
}

/// The owners that know which entries wait.
pub(super) struct Owners<'a> {
    pub(super) subscriptions: &'a mut SubscriptionStore,
    pub(super) consumers: &'a mut Consumers,
    pub(super) sessions: &'a mut SessionStore,
}

impl Copies {
    /// The bundles and the ranges of the segment that are needed, but could not be read.
    pub(super) fn unreadable_bundles(&self, upto: Position, journal: &Journal) -> Vec<Bundle> {
        let unread = self.needed_bundles(upto, journal).filter(|bundle| !self.unpacked.contains(&bundle.at));
        unread.chain(self.unreadable.iter().copied().filter(|range| self.obsolete < range.last)).collect()
    }

    /// The bundles in the segment that may have a waiting entry.
    fn needed_bundles(&self, upto: Position, journal: &Journal) -> impl Iterator<Item = Bundle> {
        let is_needed = move |it: &Bundle| journal.evicted_upto() < it.at && it.at <= upto && self.obsolete < it.last;
        journal.ledger().bundles().filter(is_needed)
    }
}

impl Plan {
    /// Whether an owner may keep an entry from before the end of the segment.
    pub(super) fn may_copy_any(&self, sessions: &SessionStore, journal: &Journal) -> bool {
        let upto = self.due.upto;
        let ledger = journal.ledger();
        let has_rest = ledger.subscriptions.iter().any(|(name, it)| {
            let has_backlog =
                it.waiting > 0 && it.backlog_range(ledger.last_missing).is_some_and(|(after, _)| after < upto);
            let has_dead_letters = it.details.dead_letters > 0 && it.details.redelivered_upto < upto;
            has_backlog && self.backlogs.get(name).is_none_or(|cut| cut.upto < upto)
                || has_dead_letters && self.dead_letters.get(name).is_none_or(|cut| cut.upto < upto)
        });
        has_rest
            || self.erased < upto && sessions.has_queued_upto(upto)
            || self.unsent.is_some_and(|unsent| unsent.cut < upto)
    }
}

impl Sweep {
    /// Finds the owners that keep entries. Returns the range of the segment that has those, which may be empty.
    pub(super) fn begin_copying(&mut self, sessions: &SessionStore, journal: &Journal) -> (Position, Position) {
        let upto = self.upto();
        let ledger = journal.ledger();
        let mut ranges = Vec::from_iter(sessions.queued_range(upto));
        for (name, subscription) in &ledger.subscriptions {
            if let Some((after, last)) = subscription.backlog_range(ledger.last_missing)
                && let after = after.max(self.cut_of_backlog(name))
                && after < last.min(upto)
            {
                let rest = Rest { after, first_copy: None, expired: Weight::default() };
                self.copies.backlogs.insert(name.clone(), rest);
                ranges.push((after, last));
            }
            if subscription.details.dead_letters > 0
                && let after = subscription.details.redelivered_upto.max(self.cut_of_dead_letters(name))
                && let last = subscription.weights.last_dead_letter.unwrap_or(upto)
                && after < last.min(upto)
                // Only a dead letter from after the plan can lack a cut when nothing may be copied.
                && self.plan.due.may_copy(journal)
            {
                self.copies.dead_letters.insert(name.clone(), after);
                ranges.push((after, last));
            }
        }
        let unsent = self.plan.unsent;
        let starts = ranges.iter().map(|(after, _)| *after).chain(unsent.map(|it| it.after.max(it.cut)));
        self.copies.obsolete = starts.min().unwrap_or(upto);
        if let Some(unsent) = unsent {
            // The scan also visits the part that is cut, because that may have only local and expired events.
            ranges.push((unsent.after, upto));
            let cut = ledger.carried.after(unsent.after).iter().take_while(|bundle| bundle.last <= unsent.cut);
            self.copies.last_lost_unsent = cut.map(|bundle| bundle.last_unsent).max().unwrap_or_default();
        }
        ranges.extend(self.copies.needed_bundles(upto, journal).map(|bundle| (before(bundle.at), bundle.at)));
        ranges.retain(|(_, last)| ledger.evicted_upto < *last);
        let after = ranges.iter().map(|(after, _)| *after).min().unwrap_or(upto);
        let last = ranges.iter().map(|(_, last)| *last).max().unwrap_or(upto);
        (after.max(ledger.evicted_upto), last.min(upto))
    }

    /// Lists the range after one position and up to another as a bundle that cannot be read.
    pub(super) fn skip_unreadable(
        &mut self,
        after: Position,
        (lost, stored): (Position, Time),
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<()> {
        self.end_bundle(journal, cx)?;
        let last = lost.min(self.upto());
        let mut range = Bundle { at: last, last, stored, ..Bundle::default() };
        match self.plan.unsent.filter(|it| it.after < last && journal.may_have_published(after.max(it.after), last)) {
            Some(unsent) if last <= unsent.cut => self.copies.last_lost_unsent = last,
            Some(_) => range.last_unsent = last,
            None => {}
        }
        self.copies.unreadable.push(range);
        Some(())
    }

    /// Copies an entry if it waits, or those in it if it is a bundle. Returns `None` if the disk has no room.
    pub(super) fn copy(
        &mut self,
        entry: &Entry,
        owners: &mut Owners,
        journal: &mut Journal,
        net: &mut Network,
    ) -> Option<()> {
        self.note_gap(entry, journal);
        if let Some(copies) = journal.unpack_bundle(entry) {
            self.copies.unpacked.insert(entry.at);
            // A bundle covers one range of the log, so the copies of different bundles stay apart.
            let mut draft = Draft::default();
            for copy in &copies {
                if let Some(is_unsent) = self.examine(copy, owners, journal, net) {
                    draft.push(copy, is_unsent);
                }
            }
            return self.append(draft, journal, &mut net.cx);
        }
        if let Some(is_unsent) = self.examine(entry, owners, journal, net) {
            self.copies.draft.push(entry, is_unsent);
        }
        if self.copies.draft.is_full() { self.end_bundle(journal, &mut net.cx) } else { Some(()) }
    }

    /// Appends the copies that are left at the end of the scan.
    pub(super) fn end_copying(&mut self, journal: &mut Journal, cx: &mut Context) -> Option<()> {
        self.end_bundle(journal, cx)?;
        let held = self.copies.held.drain(..);
        self.copies.bundles.extend(held.filter_map(|draft| journal.append_bundle(draft, cx)));
        Some(())
    }

    fn end_bundle(&mut self, journal: &mut Journal, cx: &mut Context) -> Option<()> {
        let draft = std::mem::take(&mut self.copies.draft);
        self.append(draft, journal, cx)
    }

    fn append(&mut self, draft: Draft, journal: &mut Journal, cx: &mut Context) -> Option<()> {
        let due = self.plan.due;
        if draft.bytes() == 0 {
            return Some(());
        }
        self.copies.has_overflowed = self.copies.held_bytes + draft.bytes() > due.keeping.room;
        // Publishers take from the same room.
        let needed = journal.appended_bytes() - self.appended_bytes + self.copies.held_bytes + draft.bytes();
        if !due.may_copy(journal) || needed > due.keeping.room {
            return None;
        }
        if due.lacks_room() {
            self.copies.held_bytes += draft.bytes();
            self.copies.held.push(draft);
        } else {
            self.copies.bundles.extend(journal.append_bundle(draft, cx));
        }
        Some(())
    }

    /// Applies rules 1 and 2. For an entry that waits, it returns whether a leaf has yet to upload it.
    fn examine(&mut self, entry: &Entry, owners: &mut Owners, journal: &mut Journal, net: &Network) -> Option<bool> {
        let event = entry.event.as_ref().filter(|_| self.copies.obsolete < entry.at || self.plan.unsent.is_some())?;
        let bytes = entry_size(&entry.record, Some(event));
        if let Some((name, ..)) = entry.record.as_dead_letter() {
            let after = *self.copies.dead_letters.get(name)?;
            let details = &journal.ledger().subscriptions.get(name)?.details;
            if entry.at <= after.max(details.redelivered_upto) {
                return None;
            }
            journal.sample_dead_letter(name, bytes);
            return Some(false);
        }
        let is_unsent = self.keeps_for_upload(entry, journal, net);
        let is_queued = owners.sessions.weigh_queued(entry.at, bytes);
        let mut backlogs = match self.copies.backlogs.is_empty() {
            true => Vec::new(),
            false => owners.subscriptions.backlogs_with(entry, journal, &net.cx),
        };
        backlogs.retain(|it| self.copies.backlogs.get(&it.name).is_some_and(|rest| rest.after < entry.at));
        let is_kept = is_unsent
            || is_queued
            || backlogs.iter().any(|it| !is_expired(event, it.age) || owners.consumers.is_open(&it.name, entry.at));
        for name in backlogs.into_iter().map(|it| it.name) {
            let rest = self.copies.backlogs.get_mut(&name)?;
            if is_kept {
                rest.first_copy = Some(rest.first_copy.map_or(entry.at, |first| first.min(entry.at)));
                journal.sample_backlog(&name, bytes);
            } else {
                rest.expired.add(bytes);
                // Its consumers would remove the event from the backlog a second time.
                owners.consumers.pause(&name, self.plan.due.upto);
            }
        }
        is_kept.then_some(is_unsent)
    }

    /// Whether a leaf keeps an entry for its upload. It notes the loss of one that is cut.
    fn keeps_for_upload(&mut self, entry: &Entry, journal: &Journal, net: &Network) -> bool {
        let unsent = self.plan.unsent.filter(|it| it.after < entry.at);
        let own = entry.event.as_ref().filter(|_| matches!(entry.record, LogRecord::Published { .. }));
        let Some((unsent, event)) = unsent.zip(own) else { return false };
        // An expired retained message still replaces the one before it.
        let has_expired = is_expired(event, journal.age_with_downtime(entry.at, entry.stored, &net.cx))
            && !retained_filter().matches(event);
        if has_expired || net.interest.is_local(event) {
            return false;
        }
        if entry.at <= unsent.cut {
            self.copies.last_lost_unsent = self.copies.last_lost_unsent.max(entry.at);
        }
        unsent.cut < entry.at
    }

    /// Whether a leaf loses an event that it has not uploaded, by the plan or through damage.
    pub(super) fn loses_unsent(&self, uploaded: Position, journal: &Journal) -> bool {
        let unreadable = self.copies.unreadable_bundles(self.upto(), journal);
        let last = unreadable.iter().map(|it| it.last_unsent).fold(self.copies.last_lost_unsent, Position::max);
        self.plan.unsent.is_some_and(|unsent| unsent.after.max(uploaded) < last)
    }
}

/// Applies rule 3.
#[derive(Debug, Default)]
pub(super) struct Debt {
    /// The copied bytes that other entries have not made up for.
    bytes: u64,
    /// The journal's appended bytes when `bytes` was current.
    appended: u64,
    /// The time then.
    updated_at: Time,
}

impl Debt {
    /// Deducts the entries and the time since the last call, and returns whether further copies must wait.
    pub(super) fn exceeds(&mut self, budget: u64, journal: &Journal, cx: &Context) -> bool {
        let of_time = budget as f64 * cx.now.since(self.updated_at).div_duration_f64(BUDGET_INTERVAL);
        let of_entries = COPIES_PER_BYTE * journal.appended_bytes().saturating_sub(self.appended);
        self.bytes = self.bytes.saturating_sub(of_entries + of_time as u64);
        self.appended = self.appended.max(journal.appended_bytes());
        self.updated_at = cx.now;
        self.bytes > budget
    }

    /// Adds the bundles of a sweep, which must not count as other entries.
    pub(super) fn add(&mut self, bundles: &[Bundle]) {
        self.bytes += bundles.iter().map(Bundle::charge).sum::<u64>();
        self.appended += bundles.iter().map(|bundle| bundle.bytes).sum::<u64>();
    }
}
