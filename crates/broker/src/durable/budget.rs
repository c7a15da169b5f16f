//! Decides which waiting entries go with a segment. All others are [carried](super::carrying).
//!
//! 1. The **owners** of waiting entries are the subscriptions, the dead letters of each, all sessions together, and a leaf's upload.
//! 2. An owner keeps everything while its estimated size is within the **level**, which is at first the whole budget.
//! 3. Estimates count a shared event once for each owner, so their sum alone proves nothing. When the copies themselves
//!    exceed the budget too, the level falls until the sum has shrunk in proportion. The largest owners lose first.
//! 4. An owner above the level loses its oldest entries, but none beyond the segment. Under `refuse` it keeps the segment
//!    instead, unless it is a subscription's dead letters. A nearly full disk takes nothing from anyone.
//! 5. An erasure takes the old entries of all owners. Under `refuse`, it takes only dead letters.
//! 6. A worker's output goes into the log that holds its backlog, and would be refused until the worker had consumed
//!    that. Under `refuse`, a set with a worker is therefore carried whatever its size, and may become [full](full_sets).
//! 7. If the disk has turned out to lack room for the copies of a segment, that room is the budget.

use super::consumers::Consumers;
use super::sessions::SessionStore;
use crate::context::Context;
use crate::journal::{Bundle, Journal, Ledger, Subscription, fair_level};
use crate::overlay::interest::Network;
use crate::streams::sources::Sources;
use crate::{Erasure, Keeping, Position, RetentionPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A disk without room lowers the budget no further than this.
const MIN_BUDGET_BYTES: u64 = 64 << 10;

/// The reason why the driver wants to delete a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pressure {
    #[default]
    Age,
    Size,
    /// The disk is nearly full, although the log is within its limits. That evicts nothing under either policy.
    Disk,
}

/// The driver's request to delete the segment that ends at a position.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Due {
    pub(crate) upto: Position,
    pub(crate) pressure: Pressure,
    pub(crate) keeping: Keeping,
}

impl Due {
    /// Whether publishers are refused if the segment stays.
    pub(super) fn would_refuse(&self, cx: &Context) -> bool {
        self.pressure == Pressure::Size && cx.config.retention == RetentionPolicy::Refuse
    }

    pub(super) fn may_copy(&self, journal: &Journal) -> bool {
        self.keeping.may_copy && journal.records_lineage()
    }

    /// Whether the disk may be unable to take the copies.
    pub(super) fn lacks_room(&self) -> bool {
        self.keeping.room < self.keeping.segment_bytes
    }

    /// Whether rule 6 applies to a subscription.
    pub(super) fn carries_whole(&self, name: &str, consumers: &Consumers, journal: &Journal, cx: &Context) -> bool {
        let can_copy = self.may_copy(journal) && !self.lacks_room();
        self.would_refuse(cx) && can_copy && journal.is_set(name) && consumers.has_any(name)
    }
}

/// The oldest entries of an owner, which it loses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    /// The owner has nothing up to this position.
    pub(super) after: Position,
    /// It loses everything up to this position.
    pub(super) upto: Position,
    /// It loses further entries until it has lost this many bytes.
    pub(super) bytes: u64,
}

/// The events of a leaf that are not known to be stored elsewhere.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsent {
    /// The leaf has all that follow this position.
    pub(super) after: Position,
    /// It loses those up to this position.
    pub(super) cut: Position,
}

/// The losses that the deletion of a segment requires.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) due: Due,
    /// Under `refuse`, a loss keeps the segment.
    pub(super) policy: RetentionPolicy,
    pub(super) backlogs: BTreeMap<Arc<str>, Cut>,
    pub(super) dead_letters: BTreeMap<Arc<str>, Cut>,
    /// All sessions lose their events up to this position.
    pub(super) erased: Position,
    /// The size beyond which an owner loses further ones.
    pub(super) level: u64,
    pub(super) unsent: Option<Unsent>,
    /// The position up to which a leaf had uploaded its events.
    pub(super) uploaded: Position,
    /// Whether the segment stays for the dead letters that it would take.
    spares_dead_letters: bool,
}

impl Plan {
    /// `is_cramped` is whether rule 7 applies.
    pub(super) fn new(
        due: Due,
        is_cramped: bool,
        consumers: &Consumers,
        sessions: &SessionStore,
        sources: &Sources,
        journal: &Journal,
        net: &Network,
    ) -> Plan {
        let Due { upto, pressure, keeping } = due;
        let ledger = journal.ledger();
        let may_copy = due.may_copy(journal);
        let is_postponed = !may_copy && keeping.budget > 0 && keeping.erasure != Erasure::Everything;
        let keeps_segment = pressure == Pressure::Disk || is_postponed;
        let policy = if keeps_segment { RetentionPolicy::Refuse } else { net.cx.config.retention };
        let budget = match is_cramped {
            _ if !may_copy => 0,
            true => keeping.budget.min(keeping.room.max(MIN_BUDGET_BYTES)),
            false => keeping.budget,
        };
        let too_old = match keeping.erasure {
            _ if budget == 0 => upto,
            Erasure::Everything => upto,
            Erasure::Before(time) => {
                ledger.bundles().filter(|it| it.stored < time).map(|it| it.last).max().unwrap_or_default()
            }
            Erasure::Nothing => Position::default(),
        };
        let erased = if policy == RetentionPolicy::Evict || budget == 0 { too_old } else { Position::default() };
        let unsent_after = unsent_after(upto, sources, journal, net);
        let unsent_bytes = unsent_after.map_or(0, |after| unsent_bytes(after, journal));
        let level = level(budget, is_cramped, unsent_bytes, sessions, journal);
        let cut = |after: Position, erased: Position, size: u64| {
            let bytes = size.saturating_sub(level);
            (after < erased || after < upto && bytes > 0).then_some(Cut { after, upto: erased, bytes })
        };
        let backlog_cut = |(name, it): (&Arc<str>, &Subscription)| {
            let (after, _) = it.backlog_range(ledger.last_missing)?;
            let cut = cut(after, erased, it.backlog_bytes())?;
            (!due.carries_whole(name, consumers, journal, &net.cx)).then(|| (name.clone(), cut))
        };
        let dead_letter_cut = |(name, it): (&Arc<str>, &Subscription)| {
            let cut = cut(it.details.redelivered_upto, too_old, it.dead_letter_bytes())?;
            (it.details.dead_letters > 0).then(|| (name.clone(), cut))
        };
        let dead_letters: BTreeMap<_, _> = ledger.subscriptions.iter().filter_map(dead_letter_cut).collect();
        let unsent = unsent_after.map(|after| {
            let cut = unsent_cut(after, unsent_bytes.saturating_sub(level), upto, ledger);
            Unsent { after, cut: cut.max(erased) }
        });
        Plan {
            due,
            policy,
            backlogs: ledger.subscriptions.iter().filter_map(backlog_cut).collect(),
            spares_dead_letters: keeps_segment && keeping.budget > 0 && !dead_letters.is_empty(),
            dead_letters,
            erased,
            level,
            unsent,
            uploaded: sources.uploaded(),
        }
    }

    /// The subscriptions that would lose events by a size that has to be counted first.
    pub(super) fn rough_backlogs(&self, journal: &Journal) -> Vec<Arc<str>> {
        // Until its count ends, a changed subscription has the size of its previous backlog.
        let is_unknown = |it: &Subscription| it.has_rough_size() || it.details.needs_count;
        let is_rough = |name: &Arc<str>| journal.ledger().subscriptions.get(name).is_some_and(is_unknown);
        let by_size = self.backlogs.iter().filter(|(_, cut)| cut.bytes > 0 && cut.upto < self.due.upto);
        by_size.map(|(name, _)| name).filter(|name| is_rough(name)).cloned().collect()
    }

    /// Whether an owner other than a subscription would lose an entry that keeps the segment under `refuse`.
    pub(super) fn takes_from_others(
        &self,
        sessions: &SessionStore,
        sources: &Sources,
        journal: &Journal,
        cx: &Context,
    ) -> bool {
        self.spares_dead_letters
            || sessions.queued_bytes() > self.level && sessions.has_queued_upto(self.due.upto)
            || sessions.has_queued_upto(self.erased)
            || self.unsent.is_some_and(|it| sources.lacks_upload(it.cut, journal, cx))
    }
}

/// At a leaf that may have unsent events up to a position: the position after which it still has them all.
fn unsent_after(upto: Position, sources: &Sources, journal: &Journal, net: &Network) -> Option<Position> {
    let ledger = journal.ledger();
    if net.interest.uplink.is_none() || !ledger.publishes || !sources.lacks_upload(upto, journal, &net.cx) {
        return None;
    }
    let evicted = Some(ledger.evicted_upto).filter(|upto| sources.lacks_upload(*upto, journal, &net.cx));
    Some(ledger.carried.unsent_after.or(evicted).unwrap_or_default().max(sources.uploaded()))
}

fn unsent_bytes(after: Position, journal: &Journal) -> u64 {
    let bundles = journal.ledger().carried.after(after).iter().filter(|bundle| after < bundle.last_unsent);
    let carried: u64 = bundles.map(|bundle| bundle.unsent_bytes).sum();
    carried + journal.uploadable_bytes_after(after.max(journal.evicted_upto()))
}

/// The position up to which a leaf loses its unsent events, to be rid of `excess` bytes. It loses whole bundles.
fn unsent_cut(after: Position, mut excess: u64, upto: Position, ledger: &Ledger) -> Position {
    let mut cut = Position::default();
    for bundle in ledger.carried.after(after).iter().filter(|bundle| after < bundle.last_unsent) {
        if excess > 0 {
            cut = bundle.last;
            excess = excess.saturating_sub(bundle.unsent_bytes);
        }
    }
    if excess > 0 { upto } else { cut }
}

/// The sizes of the backlogs and the dead letters of all subscriptions.
pub(super) fn subscription_sizes(ledger: &Ledger) -> impl Iterator<Item = u64> {
    ledger.subscriptions.values().flat_map(|it| [it.backlog_bytes(), it.dead_letter_bytes()])
}

/// The part of the budget that small bundles take besides their copies.
pub(super) fn padding_bytes(ledger: &Ledger) -> u64 {
    charged_bundles(ledger).map(|bundle| bundle.charge() - bundle.bytes).sum()
}

/// The bundles in the log. The ranges that were unreadable stay listed, but take no room and must cost no further events.
fn charged_bundles(ledger: &Ledger) -> impl Iterator<Item = Bundle> {
    ledger.bundles().filter(|bundle| ledger.evicted_upto < bundle.at)
}

/// Applies rules 2, 3 and 7.
fn level(budget: u64, is_cramped: bool, unsent_bytes: u64, sessions: &SessionStore, journal: &Journal) -> u64 {
    let ledger = journal.ledger();
    let charged: u64 = charged_bundles(ledger).map(|bundle| bundle.charge()).sum();
    if charged <= budget && !is_cramped {
        return budget;
    }
    let sizes: Vec<u64> = subscription_sizes(ledger).chain([sessions.queued_bytes(), unsent_bytes]).collect();
    if is_cramped {
        return fair_level(sizes, budget);
    }
    let total: u64 = sizes.iter().sum();
    let in_proportion = (total as f64 * budget as f64 / charged as f64) as u64;
    let target = in_proportion.max(budget.saturating_sub(padding_bytes(ledger)));
    if total <= target { budget } else { fair_level(sizes, target).min(budget) }
}

/// The sets that accept no events under `refuse`. If the sets that rule 6 has carried exceed half of the log together,
/// they are those with more than an equal part of that.
pub(super) fn full_sets(consumers: &Consumers, journal: &Journal, cx: &Context) -> BTreeSet<Arc<str>> {
    let Some(limit) = cx.config.retention_size.filter(|_| cx.config.retention == RetentionPolicy::Refuse) else {
        return BTreeSet::new();
    };
    let ledger = journal.ledger();
    let is_carried = |it: &Subscription| {
        it.set.is_some() && it.backlog_range(ledger.last_missing).is_some_and(|(after, _)| after < ledger.evicted_upto)
    };
    let sets = ledger.subscriptions.iter().filter(|(name, it)| is_carried(it) && consumers.has_any(name));
    let sizes: Vec<_> = sets.map(|(name, it)| (name, it.backlog_bytes())).collect();
    let total: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
    let budget = limit / 2;
    let is_full = |bytes: u64| budget < total && budget / (sizes.len() as u64) < bytes;
    sizes.iter().filter(|(_, bytes)| is_full(*bytes)).map(|(name, _)| Arc::clone(name)).collect()
}
