//! Carries the waiting messages of sets out of a segment that the size limit makes due.
//!
//! A worker's output goes into the log that holds its backlog, and is often far larger. It would therefore evict that
//! backlog, or be refused until the worker has consumed it.
//!
//! 1. Only the sets of workers are carried. Other backlogs are evicted or keep their segments.
//! 2. The carried backlogs have a **budget** of half the log. Under `evict`, a set that exceeds it is not carried. Under
//!    `refuse`, it is **full**: it is still carried, but the events that it matches are refused.
//! 3. Copying frees no room in a log that consists of backlogs. After one budget of copies, further ones therefore wait
//!    for other entries, and the log exceeds its limit meanwhile.

use super::consumers::Consumers;
use crate::context::Context;
use crate::journal::{Carried, Entry, Journal};
use crate::{Position, RetentionPolicy};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The bytes that may be copied for each byte of other entries.
const COPIES_PER_BYTE: u64 = 4;

fn budget(cx: &Context) -> Option<u64> {
    cx.config.retention_size.map(|bytes| bytes / 2)
}

/// The sets whose messages up to a position are to be carried.
pub(super) fn sets_to_carry(
    upto: Position,
    consumers: &Consumers,
    journal: &Journal,
    cx: &Context,
) -> BTreeSet<Arc<str>> {
    let mut sets = BTreeSet::new();
    let Some(mut room) = budget(cx).filter(|_| journal.is_logging() && !journal.is_disk_full()) else { return sets };
    let behind = journal.ledger().subscriptions.iter();
    let behind = behind.filter(|(_, it)| it.set.is_some() && it.waiting > 0 && it.cursor() < upto);
    if cx.config.retention == RetentionPolicy::Refuse {
        return behind.map(|(name, _)| name).filter(|name| consumers.has_any(name)).cloned().collect();
    }
    let (carried, mut sizes) = (journal.carried_backlogs(), Vec::new());
    for (name, set) in behind {
        let age = carried.get(name).map(|it| cx.uptime().since(it.stored));
        if age.zip(cx.config.retention_age).is_none_or(|(age, limit)| age < limit) {
            // Both sizes outlast a worker that restarts, and a set that has had no worker has neither.
            let estimate = consumers.mean_bytes(name).map(|mean| mean.saturating_mul(set.waiting));
            sizes.extend(estimate.max(carried.get(name).map(|it| it.bytes)).map(|bytes| (bytes, name)));
        }
    }
    sizes.sort_unstable();
    for (bytes, name) in sizes {
        let Some(rest) = room.checked_sub(bytes) else { break };
        room = rest;
        sets.insert(name.clone());
    }
    sets
}

/// The sets that accept no events. If the budget is exceeded, they are those with more than an equal part of it.
pub(super) fn full_sets(consumers: &Consumers, journal: &Journal, cx: &Context) -> BTreeSet<Arc<str>> {
    let mut carried = journal.carried_backlogs();
    carried.retain(|name, _| cx.config.retention == RetentionPolicy::Refuse && consumers.has_any(name));
    let (total, count) = (carried.values().map(|it| it.bytes).sum(), carried.len() as u64);
    carried.retain(|_, it| budget(cx).is_some_and(|budget| budget < total && budget / count < it.bytes));
    carried.into_keys().collect()
}

/// Copies messages, and limits the rate of that.
#[derive(Debug, Default)]
pub(super) struct Copier {
    /// The copied bytes that other entries have not made up for.
    debt: u64,
    /// The journal's appended bytes when `debt` was current.
    appended: u64,
}

impl Copier {
    fn current_debt(&self, journal: &Journal) -> u64 {
        self.debt.saturating_sub(COPIES_PER_BYTE * (journal.appended_bytes() - self.appended))
    }

    pub(super) fn must_wait(&self, journal: &Journal, cx: &Context) -> bool {
        budget(cx).is_some_and(|budget| self.current_debt(journal) > budget)
    }

    /// Copies the waiting messages among some entries, including those in bundles. Returns `None` without room.
    pub(super) fn copy(
        &mut self,
        entries: Vec<Entry>,
        carried: &mut Carried,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<()> {
        // A bundle covers one range of the log, so the messages of different bundles stay apart.
        let mut ranges: Vec<_> = entries.iter().filter_map(|entry| journal.unpack_bundle(entry)).collect();
        ranges.push(entries);
        for mut messages in ranges {
            messages.retain(|entry| {
                let set = entry.record.as_queued().map(|it| &it.set).filter(|set| carried.sets.contains(*set));
                set.and_then(|set| journal.ledger().subscriptions.get(set)).is_some_and(|it| !it.acked.has(entry.at))
            });
            let debt = self.current_debt(journal);
            let bundles = journal.append_bundles(&messages, cx)?;
            self.debt = debt + bundles.iter().map(|bundle| bundle.bytes()).sum::<u64>();
            self.appended = journal.appended_bytes();
            carried.bundles.extend(bundles);
        }
        Some(())
    }
}
