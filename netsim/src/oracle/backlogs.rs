//! The oracle's own count of the bytes that wait in a broker's log, and its rule for who may lose them.
//!
//! The count follows the log's events, definitions and acknowledgements, and uses none of the broker's sizes. It is an
//! upper bound, because it includes the events that have expired or that a newer subscription skips.
//!
//! 1. An owner may lose events only if all waiting entries together exceed half of the budget. A shared entry counts once.
//!    Each bundle in the log adds its **padding**, by which it falls short of 4 KiB.
//! 2. The owner must exceed half of an equal share of what that padding leaves of the budget. A subscription, or its
//!    dead letters, must still do so before each further entry that it loses.
//! 3. It loses only its oldest entries.

use super::{Checked, require};
use enroute_broker::{Effect, LogEntry};
use enroute_filter::{Event, Filter};
use enroute_types::Position;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The least part of the budget that a bundle takes.
pub(super) const BUNDLE_CHARGE_BYTES: u64 = 4 << 10;
/// The most that a copy adds to the size of an entry.
const COPY_OVERHEAD_BYTES: u64 = 32;

/// The unit for which the budget is shared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// A durable subscription or a filter set.
    Subscription(Arc<str>),
    DeadLetters(Arc<str>),
    /// All sessions together.
    Sessions,
    /// The events that a leaf has published.
    Upload,
}

/// The backlogs of one log.
#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    /// The entries with events that retention has not deleted, or has carried.
    entries: BTreeMap<Position, Stored>,
    /// The size of each bundle that retention has not deleted.
    bundles: BTreeMap<Position, u64>,
    subscriptions: BTreeMap<Arc<str>, Subscription>,
    sessions: BTreeMap<Arc<str>, Session>,
    deleted_upto: Position,
    /// The number of entries that each owner may lose with the segment that is due.
    allowances: BTreeMap<Owner, u64>,
    /// Whether the allowances reflect the last entry.
    is_assessed: bool,
}

#[derive(Debug)]
struct Stored {
    event: Event,
    bytes: u64,
    /// Without one, the event is for all that match it.
    owner: Option<Owner>,
    is_own: bool,
    /// The last bundle with a copy of it.
    bundle: Option<Position>,
}

#[derive(Debug)]
struct Subscription {
    filter: Option<Filter>,
    cursor: Position,
    /// The acknowledged entries after the cursor.
    acknowledged: BTreeSet<Position>,
    /// All entries up to this one are among those, so a cumulative acknowledgement need not add them again.
    acknowledged_upto: Position,
    dead_letters_after: Position,
}

#[derive(Debug, Default)]
struct Session {
    filters: BTreeMap<Arc<str>, Arc<Filter>>,
    queue: VecDeque<Position>,
    acknowledged: BTreeSet<u64>,
}

/// The course of the log.
impl Backlogs {
    /// Counts a log again, whose segments up to a position are deleted.
    pub(super) fn of_log(entries: impl Iterator<Item = LogEntry>, deleted_upto: Position) -> Backlogs {
        let mut backlogs = Backlogs::default();
        // A lost tail can take the record of a deletion, and the broker then still counts that segment.
        let mut recorded_upto = Position::default();
        for LogEntry { at, bytes, .. } in entries {
            for effect in Effect::of_entry(at, &bytes) {
                if let Effect::Deletion { upto, .. } = effect {
                    recorded_upto = upto;
                }
                backlogs.apply(at, bytes.len() as u64, effect);
            }
        }
        backlogs.delete(deleted_upto.min(recorded_upto));
        backlogs
    }

    /// Applies an effect of the entry with this position and size.
    pub(super) fn apply(&mut self, at: Position, bytes: u64, effect: Effect) {
        self.is_assessed = false;
        let stored =
            |event, owner, is_own| Stored { event, bytes: bytes + COPY_OVERHEAD_BYTES, owner, is_own, bundle: None };
        match effect {
            Effect::Event { event, is_own } => {
                for session in self.sessions.values_mut().filter(|it| it.filters.values().any(|it| it.matches(&event)))
                {
                    session.queue.push_back(at);
                }
                self.entries.insert(at, stored(event, None, is_own));
            }
            Effect::Queued { name, event } => {
                self.entries.insert(at, stored(event, Some(Owner::Subscription(name)), false));
            }
            Effect::DeadLetter { name, event } => {
                self.entries.insert(at, stored(event, Some(Owner::DeadLetters(name)), false));
            }
            Effect::Redelivered { name, upto } => {
                self.subscriptions.entry(name).and_modify(|it| it.dead_letters_after = upto);
            }
            Effect::Defined { name, filter, cursor } => {
                let acknowledged = BTreeSet::new();
                let acknowledged_upto = Position::default();
                let new = Subscription {
                    filter: filter.clone(),
                    cursor: at,
                    acknowledged,
                    acknowledged_upto,
                    dead_letters_after: at,
                };
                let subscription = self.subscriptions.entry(name).or_insert(new);
                subscription.filter = subscription.filter.take().and(filter);
                if let Some(cursor) = cursor {
                    subscription.cursor = cursor;
                    subscription.acknowledged.clear();
                    subscription.acknowledged_upto = Position::default();
                }
            }
            Effect::Deleted { name } => _ = self.subscriptions.remove(&name),
            Effect::Acknowledged { name, after, upto } => {
                self.subscriptions.entry(name).and_modify(|it| {
                    let earlier = self.entries.range(..=upto).rev().map(|(at, _)| *at);
                    let start = after.max(it.acknowledged_upto);
                    it.acknowledged.extend(earlier.take_while(|at| start < *at));
                    if after <= it.acknowledged_upto {
                        it.acknowledged_upto = it.acknowledged_upto.max(upto.min(at));
                    }
                });
            }
            Effect::Session { name, filters, acked, merged } => {
                self.sessions.entry(name).or_default().change(filters, acked, merged);
            }
            Effect::SessionEnded { name } => _ = self.sessions.remove(&name),
            Effect::SessionLoss { name, after, upto } => {
                for (_, session) in self.sessions.iter_mut().filter(|(it, _)| name.as_ref().is_none_or(|n| n == *it)) {
                    session.queue.retain(|at| *at <= after || upto < *at);
                }
            }
            Effect::Bundle(copies) => {
                self.bundles.insert(at, bytes);
                for copy in copies {
                    self.entries.entry(copy).and_modify(|it| it.bundle = Some(at));
                }
            }
            Effect::Loss { name, dead_letters, .. } => {
                if let Some(last) = self.last_of_oldest(&Owner::DeadLetters(name.clone()), dead_letters) {
                    self.subscriptions.entry(name).and_modify(|it| it.dead_letters_after = last);
                }
            }
            Effect::Deletion { upto, cursors } => {
                for (name, subscription) in &mut self.subscriptions {
                    subscription.cursor = subscription.cursor.max(cursors.get(name).copied().unwrap_or(upto));
                }
            }
        }
    }

    /// Notes that the segments up to a position are gone.
    pub(super) fn delete(&mut self, upto: Position) {
        self.deleted_upto = upto;
        self.entries.retain(|at, it| upto < it.bundle.unwrap_or(*at));
        self.bundles.retain(|at, _| upto < *at);
        self.allowances.clear();
        self.is_assessed = false;
    }
}

impl Session {
    fn change(&mut self, filters: Vec<(Arc<str>, Option<Arc<Filter>>)>, acked: Vec<u64>, merged: Vec<Position>) {
        for (key, filter) in filters {
            match filter {
                Some(filter) => self.filters.insert(key, filter),
                None => self.filters.remove(&key),
            };
        }
        // Devices acknowledge in order.
        for sequence in acked {
            self.queue.pop_front_if(|_| self.acknowledged.insert(sequence));
        }
        self.queue.extend(merged);
    }
}

/// The count.
impl Backlogs {
    /// The entries that a subscription, its dead letters or the sessions wait for, oldest first.
    pub(crate) fn waiting(&self, owner: &Owner) -> impl Iterator<Item = (Position, &Event)> {
        let waits = move |at: &Position, entry: &Stored| match owner {
            Owner::Subscription(name) => self.subscriptions.get(name).is_some_and(|it| {
                let matches = || it.filter.as_ref().is_some_and(|filter| filter.matches(&entry.event));
                it.cursor < *at
                    && !it.acknowledged.contains(at)
                    && entry.owner.as_ref().map_or_else(matches, |only| only == owner)
            }),
            Owner::DeadLetters(name) => {
                entry.owner.as_ref() == Some(owner)
                    && self.subscriptions.get(name).is_some_and(|it| it.dead_letters_after < *at)
            }
            Owner::Sessions => self.sessions.values().any(|session| session.queue.contains(at)),
            Owner::Upload => entry.is_own,
        };
        self.entries.iter().filter(move |(at, entry)| waits(at, entry)).map(|(at, entry)| (*at, &entry.event))
    }

    /// The last position among this number of an owner's oldest entries.
    pub(super) fn last_of_oldest(&self, owner: &Owner, count: u64) -> Option<Position> {
        self.waiting(owner).take(count as usize).last().map(|(at, _)| at)
    }

    /// Whether an owner waits for an entry that only a bundle has.
    pub(super) fn is_carried(&self, owner: &Owner) -> bool {
        self.waiting(owner).next().is_some_and(|(at, _)| at <= self.deleted_upto)
    }

    /// The same for one session.
    pub(super) fn is_session_carried(&self, name: &str) -> bool {
        self.sessions.get(name).and_then(|it| it.queue.front()).is_some_and(|at| *at <= self.deleted_upto)
    }

    /// Whether a subscription waits for an entry after a position.
    pub(super) fn has_waiting_after(&self, name: &Arc<str>, after: Position) -> bool {
        self.waiting(&Owner::Subscription(name.clone())).any(|(at, _)| after < at)
    }

    pub(super) fn has_bundles(&self) -> bool {
        !self.bundles.is_empty()
    }

    pub(super) fn filter_of(&self, name: &str) -> Option<&Filter> {
        self.subscriptions.get(name)?.filter.as_ref()
    }

    /// Applies rules 1 and 2 to the present backlogs. A leaf is known to have uploaded its events up to `uploaded`.
    ///
    /// An allowance lasts until the deletion, because acknowledgements may arrive after the broker has made its plan.
    pub(super) fn assess(&mut self, budget: u64, uploaded: Option<Position>) {
        if std::mem::replace(&mut self.is_assessed, true) {
            return;
        }
        let names = self.subscriptions.keys().cloned();
        let owners = names.flat_map(|name| [Owner::Subscription(name.clone()), Owner::DeadLetters(name)]);
        let with_entries = |owner: Owner| {
            let after = uploaded.filter(|_| owner == Owner::Upload);
            let entries: Vec<Position> =
                self.waiting(&owner).map(|(at, _)| at).filter(|at| after < Some(*at)).collect();
            (!entries.is_empty()).then_some((owner, entries))
        };
        let owners = owners.chain([Owner::Sessions]).chain(uploaded.map(|_| Owner::Upload));
        let backlogs: Vec<(Owner, Vec<Position>)> = owners.filter_map(with_entries).collect();
        let all: BTreeSet<Position> = backlogs.iter().flat_map(|(_, entries)| entries).copied().collect();
        let bytes: u64 = all.iter().map(|at| self.entries[at].bytes).sum();
        let padding: u64 = self.bundles.values().map(|bytes| BUNDLE_CHARGE_BYTES.saturating_sub(*bytes)).sum();
        if bytes + padding <= budget / 2 {
            return;
        }
        let half_share = budget.saturating_sub(padding) / 2 / backlogs.len().max(1) as u64;
        for (owner, entries) in backlogs {
            let mut kept = 0;
            let is_kept = |at: &&Position| {
                kept += self.entries[*at].bytes;
                kept <= half_share
            };
            let excess = entries.iter().rev().skip_while(is_kept).count() as u64;
            let allowance = self.allowances.entry(owner).or_default();
            *allowance = excess.max(*allowance);
        }
    }

    /// Whether an owner may lose this number of entries.
    pub(super) fn may_lose(&self, owner: &Owner, entries: u64) -> bool {
        entries <= self.allowances.get(owner).copied().unwrap_or_default()
    }

    /// Checks a loss of entries that follow a position.
    pub(super) fn check_loss(&self, owner: &Owner, entries: u64, after: Position) -> Checked {
        require(self.may_lose(owner, entries), "has lost entries within its share of the budget")?;
        require(self.waiting(owner).next().is_none_or(|(at, _)| after < at), "has lost entries other than its oldest")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of each entry, as it is counted.
    const BYTES: u64 = 1_000;
    const START: Position = Position { incarnation: 0, number: 0 };

    fn position(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn owner(name: &str) -> Owner {
        Owner::Subscription(name.into())
    }

    /// Subscriptions that are named after their filters, and then one event for each letter, from position 1 on.
    fn backlogs(filters: &[&str], events: &str) -> Backlogs {
        let mut backlogs = Backlogs::default();
        for name in filters {
            let filter = Filter::parse(&format!("{name} = 1")).ok();
            backlogs.apply(position(0), 0, Effect::Defined { name: (*name).into(), filter, cursor: None });
        }
        for (number, letter) in (1..).zip(events.chars()) {
            let event = Event::builder().attribute(letter.to_string(), 1).attribute("every", 1).build().unwrap();
            backlogs.apply(position(number), BYTES - COPY_OVERHEAD_BYTES, Effect::Event { event, is_own: true });
        }
        backlogs
    }

    fn allowance(mut backlogs: Backlogs, name: &str, budget: u64) -> u64 {
        backlogs.assess(budget, None);
        (1..).take_while(|entries| backlogs.check_loss(&owner(name), *entries, START).is_ok()).count() as u64
    }

    #[test]
    fn history_and_acknowledged_events_excuse_no_loss() {
        assert_eq!(allowance(backlogs(&["a"], "aaaaaxxxxxxxxxxxxxxx"), "a", 10 * BYTES), 0);
        let mut acknowledged = backlogs(&["a"], "aaaaaaaaaa");
        acknowledged.apply(position(11), 0, Effect::Acknowledged { name: "a".into(), after: START, upto: position(5) });
        assert_eq!(allowance(acknowledged, "a", 10 * BYTES), 0);
    }

    #[test]
    fn a_shared_event_counts_once() {
        assert_eq!(allowance(backlogs(&["a", "every"], "aaaaa"), "a", 10 * BYTES), 0);
    }

    #[test]
    fn only_a_large_owner_may_lose_events_and_not_all_of_them() {
        let allowances = ["a", "b"].map(|name| allowance(backlogs(&["a", "b"], "aabbbbbbbbbb"), name, 8 * BYTES));
        assert_eq!(allowances, [0, 8]);
    }

    #[test]
    fn a_small_bundle_counts_until_it_is_deleted() {
        for (deleted_upto, expected) in [(1, 1), (2, 0)] {
            let mut backlogs = backlogs(&["a"], "axa");
            backlogs.apply(position(2), BYTES, Effect::Bundle(Vec::new()));
            backlogs.delete(position(deleted_upto));
            assert_eq!(allowance(backlogs, "a", 4 * BYTES), expected);
        }
    }

    #[test]
    fn a_loss_must_begin_with_the_oldest_event() {
        let mut backlogs = backlogs(&["a"], "aaaaaaaaaa");
        backlogs.assess(4 * BYTES, None);
        assert_eq!(backlogs.check_loss(&owner("a"), 1, position(0)), Ok(()));
        assert!(backlogs.check_loss(&owner("a"), 1, position(1)).unwrap_err().contains("oldest"));
    }
}
