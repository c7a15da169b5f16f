//! Hands a subscription over from its [backfill](super) to the streams, or to the feed of a leaf.
//!
//! The streams keep moving while a backfill runs, and the subscription gets none of their durable events.
//!
//! 1. When the replay has caught up, the subscription gets a **history**: the first contact with a source now reaches
//!    back as far as the subscription does. A source that is met later thus brings its past in its stream.
//! 2. Every position that the streams have reached by then is **owed**, as is each matching event that they pass later.
//! 3. The backfill ends when its replay has reached all owed positions. An unreachable source keeps it open.
//! 4. A source that is retired before that is a gap. One that was retired before the request is a gap only
//!    [if it returns](super::retired).
//! 5. If a leaf's relay ends before an owed position, only its hub can tell whether the source is retired.

use super::retired::store_position;
use super::{Backfill, Backfills, Stage};
use crate::context::{Context, Waiter};
use crate::durable::consumers::Consumers;
use crate::durable::lower::Lower;
use crate::durable::schedule::{Schedule, Task};
use crate::durable::stores::Stores;
use crate::envelope::event_id;
use crate::envelope::{PositionKind, Stream, is_bookmark};
use crate::journal::{BackfillRange, Journal, LogRecord, OnCommit, is_table};
use crate::overlay::interest::Network;
use crate::streams::replay::{Key, Reach, Relay, RelayState};
use crate::{BrokerId, EventId, Gap, Position, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which an open backfill reviews all its sources.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);
/// The interval at which it stores its positions, each of which takes an entry.
const STORE_INTERVAL: Duration = Duration::from_secs(3_600);

/// A position that a backfill has to reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owed {
    upto: Position,
    /// The time by which the source is known to have had it.
    since: Time,
}

/// The owed position of each source. Those of a leaf include its bookmarks, which stand for many sources.
pub(super) type Debts = BTreeMap<BrokerId, Owed>;

fn reach(key: &Key, source: BrokerId, Owed { upto, since }: Owed, lower: &Lower, net: &Network) -> Reach {
    // A restore may have led the stream back. At a core broker, a verdict can also move it forward without any event.
    let current = lower.readers.cursors().get(&(source, Stream::Durable)).map_or(upto, |it| it.offset());
    let upto = if net.cx.config.leaf { upto.min(current) } else { current };
    lower.replays.reach(key, event_id(source, upto), since, (lower.readers, lower.sources, lower.journal), net)
}

/// Schedules the next review. Reviews fall on multiples of their interval, so that all backfills share one task.
pub(super) fn schedule_review(schedule: &mut Schedule, cx: &mut Context) {
    let time = Time((cx.now.0 + 1).next_multiple_of(REVIEW_INTERVAL.as_micros() as u64));
    schedule.add(time, Task::ReviewBackfills, cx);
}

impl Backfill {
    /// Whether a stream has passed events of this backfill that are available now.
    fn has_debts(&self, lower: &Lower, net: &Network) -> bool {
        let key = self.key();
        let is_behind = |(source, owed): (&BrokerId, &Owed)| reach(&key, *source, *owed, lower, net) == Reach::Behind;
        matches!(&self.stage, Stage::HandingOver(debts) if debts.iter().any(is_behind))
    }
}

impl Backfills {
    /// Records that a stream has passed an event which these subscriptions match, but have not been given.
    pub(crate) fn owe(&mut self, id: EventId, names: &[Arc<str>], now: Time) {
        for backfill in self.running.values_mut().filter(|_| !names.is_empty()) {
            if let Stage::HandingOver(debts) = &mut backfill.stage
                && names.contains(&backfill.name)
            {
                debts.insert(id.origin, Owed { upto: id.into(), since: now });
            }
        }
    }

    /// Whether the backfill of a subscription has yet to bring events that are available now.
    pub(crate) fn is_behind(&self, name: &str, lower: &Lower, net: &Network) -> bool {
        self.running.values().filter(|it| *it.name == *name).any(|backfill| {
            lower.replays.relay_of(&backfill.key()).is_some_and(Relay::is_behind) || backfill.has_debts(lower, net)
        })
    }

    /// Whether any backfill lacks events, even if the hub has not answered its request.
    pub(crate) fn is_any_incomplete(&self, lower: &Lower, net: &Network) -> bool {
        self.running.values().any(|backfill| {
            let relay = lower.replays.relay_of(&backfill.key());
            relay.is_some_and(|it| it.state() != RelayState::CaughtUp) || backfill.has_debts(lower, net)
        })
    }

    /// Moves each backfill to its next stage if it is ready. Returns whether any was.
    pub(super) fn advance_all(
        &mut self,
        consumers: &Consumers,
        stores: &mut Stores,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        let mut has_changes = false;
        for key in self.running.values().map(Backfill::key).collect::<Vec<_>>() {
            has_changes |= self.advance(&key, consumers, stores, lower, net);
        }
        has_changes
    }

    fn advance(
        &mut self,
        key @ (namespace, name): &Key,
        consumers: &Consumers,
        stores: &mut Stores,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        let Some(backfill) = self.running.get_mut(namespace) else { return false };
        match (&mut backfill.stage, lower.replays.relay_of(key).map(Relay::state)) {
            (Stage::Fetching, _) => return false,
            (Stage::CaughtUp, None) => self.begin_handover(key, stores, lower, net),
            // A feed without positions would bring the history a second time.
            (Stage::CaughtUp, Some(RelayState::CaughtUp)) if !lower.leaf_streams.is_feed_behind(net) => {
                self.begin_handover(key, stores, lower, net)
            }
            (Stage::CaughtUp, _) => return false,
            // One open debt is enough to keep waiting, so an input costs the same however many there are.
            (Stage::HandingOver(debts), _) => match debts.first_key_value() {
                Some((&source, &owed)) => return self.settle(key, source, owed, consumers, lower, net),
                None if is_delayed_table(name, net) => return false,
                None => self.conclude(key, lower, net),
            },
        }
        true
    }

    fn begin_handover(
        &mut self,
        key @ (namespace, name): &Key,
        stores: &mut Stores,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let Some((backfill, range)) = self.running.get_mut(namespace).zip(range_of(name, lower.journal)) else {
            return;
        };
        let passed = lower.durable_positions().filter(|(source, _)| *source != net.cx.identity.id);
        let debts: Debts = passed.map(|(source, upto)| (source, Owed { upto, since: net.cx.now })).collect();
        let is_open = |(source, owed): &(&BrokerId, &Owed)| reach(key, **source, **owed, lower, net) != Reach::Reached;
        let open: Debts = debts.iter().filter(is_open).map(|(source, owed)| (*source, *owed)).collect();
        if !open.is_empty() {
            let sources = open.iter().filter(|(_, owed)| !is_bookmark(owed.upto)).map(|(source, _)| *source);
            lower.replays.ask_relay_about(key, sources, net);
        }
        backfill.stage = Stage::HandingOver(open);
        lower.journal.note_history(range.since);
        stores.subscriptions.begin_history(name, range);
        if net.interest.uplink.is_some() {
            lower.leaf_streams.renew_feed(Stream::Durable, &mut net.cx);
        }
    }

    /// Removes a debt that is paid or lost, and returns whether it has.
    fn settle(
        &mut self,
        key @ (namespace, name): &Key,
        source: BrokerId,
        owed: Owed,
        consumers: &Consumers,
        lower: &mut Lower,
        net: &mut Network,
    ) -> bool {
        let reach = reach(key, source, owed, lower, net);
        if matches!(reach, Reach::Absent(_)) && !is_bookmark(owed.upto) {
            lower.replays.inquire_about(key, source, lower.pacer, net);
        }
        let Some(backfill) = self.running.get_mut(namespace) else { return false };
        let (Stage::HandingOver(debts), Reach::Reached | Reach::Retired(_)) = (&mut backfill.stage, reach) else {
            return false;
        };
        debts.remove(&source);
        let Reach::Retired(at) = reach else { return true };
        if has_left_before_start(name, source, lower.journal, &net.cx)
            || !could_match(name, event_id(source, at), lower.journal)
        {
            return true;
        }
        let was_expected = backfill.unreachable.contains(&source)
            || has_pending_gap(name, source, lower.journal)
            || is_retired_since_request(name, source, lower.journal, &net.cx);
        // A leaf gets no prompt that would show the source's return.
        if was_expected || net.cx.config.leaf && !is_bookmark(owed.upto) {
            let gap = Gap { after: event_id(source, at), until: event_id(source, owed.upto) };
            consumers.record_gap(name, gap, lower.journal, &mut net.cx);
        } else if at.is_unset() && !net.cx.config.leaf {
            backfill.retired.insert(source, owed);
        }
        true
    }

    /// Ends a backfill without debts, unless a retired source has returned meanwhile.
    fn conclude(&mut self, key @ (namespace, name): &Key, lower: &mut Lower, net: &mut Network) {
        let Some(backfill) = self.running.get_mut(namespace) else { return };
        let has_returned = |source: &BrokerId, owed: &mut Owed| !matches!(reach(key, *source, *owed, lower, net), Reach::Retired(at) if at.is_unset());
        let returned: Debts = backfill.retired.extract_if(.., has_returned).collect();
        if !returned.is_empty() {
            backfill.stage = Stage::HandingOver(returned);
            return;
        }
        for source in backfill.trails.keys() {
            backfill.extend_trail(*source, lower, net);
        }
        for source in std::mem::take(&mut backfill.retired).into_keys() {
            self.skip_history(name, source, lower.journal, &mut net.cx);
        }
        self.end(name, lower, net);
    }

    fn end(&mut self, name: &Arc<str>, lower: &mut Lower, net: &mut Network) {
        self.stop(name, lower, net);
        lower.journal.append(&LogRecord::BackfillEnded { name: name.clone() }, None, OnCommit::Nothing, &mut net.cx);
    }

    /// Settles the debts behind the first open one, and repeats the relays that cannot bring the rest.
    pub(crate) fn review(&mut self, consumers: &Consumers, stores: &mut Stores, lower: &mut Lower, net: &mut Network) {
        // A position counts only when the events before it are in the log.
        while self.run(consumers, stores, lower, net) {}
        let open = self.running.values().map(|it| (it.key(), it.stage.clone()));
        for (key, stage) in open.collect::<Vec<_>>() {
            let (namespace, _) = &key;
            if lower.replays.relay_of(&key).is_some_and(Relay::needs_new_request) {
                lower.replays.ask_relay_about(&key, [], net);
            }
            if let Stage::HandingOver(debts) = stage {
                for (source, owed) in debts {
                    self.settle(&key, source, owed, consumers, lower, net);
                }
                if let Some(backfill) = self.running.get_mut(namespace).filter(|it| it.next_store <= net.cx.now) {
                    backfill.next_store = net.cx.now + STORE_INTERVAL;
                    store_positions(&key, lower, &mut net.cx);
                }
            }
            schedule_review(stores.schedule, &mut net.cx);
        }
    }
}

fn range_of(name: &str, journal: &Journal) -> Option<BackfillRange> {
    journal.ledger().subscriptions.get(name)?.details.backfill.clone()
}

/// Whether a table waits for a source. Only an open backfill reports that again after a restart.
fn is_delayed_table(name: &Arc<str>, net: &Network) -> bool {
    is_table(name) && net.cx.delays.open.contains_key(&Waiter::Subscription(name.clone()))
}

/// Whether the log shows that a subscription has waited for a source, perhaps before a restart.
fn has_pending_gap(name: &str, source: BrokerId, journal: &Journal) -> bool {
    let mut gaps = journal.ledger().subscriptions.get(name).into_iter().flat_map(|it| &it.details.pending_gaps);
    gaps.rfind(|gap| gap.until.origin == source).is_some_and(|gap| gap.is_unreachable())
}

/// Whether the bound of an absent source permits a later event that a subscription matches.
pub(super) fn could_match(name: &str, after: EventId, journal: &Journal) -> bool {
    let events = journal.gap_filter(Gap::unreachable(after));
    journal.ledger().subscriptions.get(name).is_some_and(|it| events.concerns(&it.filter))
}

fn is_retired_since_request(name: &str, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
    let Some((range, record)) = range_of(name, journal).zip(journal.roster_record(source)) else { return false };
    journal.is_retired(source) && record.known_for(cx) < journal.lifetime(cx).saturating_sub(range.measured_at)
}

fn has_left_before_start(name: &str, source: BrokerId, journal: &Journal, cx: &Context) -> bool {
    let Some((range, record)) = range_of(name, journal).zip(journal.roster_record(source)) else { return false };
    range.length(journal.lifetime(cx)) < record.age(cx) && range.after.is_none_or(|id| id.origin != source)
}

/// Stores how far a backfill has read. A restart would otherwise return to its last matches, which retention may pass.
fn store_positions(key @ (_, name): &Key, lower: &mut Lower, cx: &mut Context) {
    let mut positions = lower.replays.replay_positions(key, lower.readers, lower.journal, cx);
    positions.extend(lower.replays.relay_of(key).into_iter().flat_map(Relay::positions));
    for (source, at) in positions {
        let stored = lower.journal.ledger().subscriptions.get(name).and_then(|it| it.details.backfilled.get(&source));
        if source != cx.identity.id && at.is_set() && stored < Some(&at) {
            store_position(name, event_id(source, at), lower.journal, cx);
        }
    }
}
