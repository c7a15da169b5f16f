//! The oracle for durable subscriptions. Each subscription belongs to its broker, independently of its consumers.
//!
//! An acknowledged durable event that was published after the subscription's confirmation must have reached a consumer
//! when the network converges, despite any crash. Other matching events may be delivered. An event that a consumer has
//! acknowledged is never redelivered. Any other is redelivered to the next consumer with the same log position. Each
//! consumer receives events in log order, and those of one publisher and guarantee in publication order. An event that
//! had reached the broker before the network last converged without the subscription must not be delivered.
//!
//! A change of the filter releases only the events that the new filter does not match. The module
//! [`loss`](crate::oracle::loss) has the rule for events that a log has lost, and [`volatile`] that for reliable events.

pub(crate) mod seek;
mod volatile;

use super::archive::{is_lost_by_archive, is_reported_by_archive};
use super::backlogs::Owner;
use crate::oracle::history::History;
use crate::oracle::loss::{Excuse, Log};
use crate::oracle::reliable::{ReliableEvent, ReliableOracle};
use crate::oracle::shared::SharedDeliveries;
use crate::oracle::sources::{self, Sources};
use crate::oracle::unjudged::Awaited;
use crate::{Bounds, is_permitted};
use enroute_filter::{Event, Filter};
use enroute_types::{EventId, Gap, Position, Time};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The index of a broker, and the name of a durable subscription there.
pub(crate) type DurableId = (usize, Arc<str>);

/// One delivery from a durable subscription.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// The event's position in the broker's log.
    pub(crate) at: Position,
    /// The number of earlier deliveries.
    pub(crate) tries: u8,
}

/// The oracle's model of a durable subscription.
#[derive(Clone, Debug)]
struct Subscription {
    filter: Filter,
    /// The client that attached last.
    client: usize,
    /// The moment from which it must retain events.
    answered: Option<u64>,
    /// Its previous filters, oldest first, each with the moment at which it became active.
    earlier_filters: Vec<(Filter, Option<u64>)>,
    /// The log position of each delivered publication, by number.
    delivered: BTreeMap<usize, Position>,
    /// The stored acknowledgements, each with the moment of its reply.
    acknowledged: Vec<(Position, u64)>,
    /// The publications that are no longer owed: they were purged, skipped, or acknowledged before the log lost its
    /// tail.
    finished: BTreeSet<usize>,
    /// The last requested acknowledgement. If the broker crashed before its reply, it may or may not be stored.
    requested_ack: Position,
    /// The publications that the client's verdict counts.
    judged: BTreeSet<usize>,
    /// The consumers by connection. There is at most one unless the subscription is shared.
    consumers: BTreeMap<u64, ConsumerState>,
    /// The state of each event, if the subscription is shared.
    shared: Option<SharedDeliveries>,
    /// The gaps that were reported to its consumers.
    gaps: Vec<Gap>,
    /// The publications that it had received before a gap for the whole past of their restored source.
    repeatable: BTreeSet<usize>,
    /// If it starts with the oldest event: the moment of its creation or of that seek.
    backfill: Option<u64>,
    /// Whether the oracle may not know all of its earlier deliveries, because a restore has brought it back.
    is_adopted: bool,
    /// Whether it has been confirmed with any filter.
    is_placed: bool,
    is_on_leaf: bool,
    /// Events from before this point predate the subscription.
    before: Cutoff,
    /// The moment at which its last seek was confirmed, or 0.
    moved: u64,
    /// The target of that seek, if it was an event.
    first_event: Option<EventId>,
    /// The moment at which that event was published.
    first_published: u64,
}

/// A moment of convergence, and the sources whose events had arrived by then. It is not the latest one, because a
/// broker learns only periodically of the events that do not match.
#[derive(Clone, Debug, Default)]
struct Cutoff {
    moment: u64,
    sources: Sources,
}

/// The deliveries to one consumer.
#[derive(Clone, Debug, Default)]
struct ConsumerState {
    delivered: BTreeSet<usize>,
    last: Position,
    /// The last publication of each publisher, with durable events tracked separately.
    last_of: BTreeMap<(usize, bool), usize>,
}

/// The models of all durable subscriptions.
#[derive(Debug, Default)]
pub(crate) struct DurableOracle {
    subscriptions: BTreeMap<DurableId, Subscription>,
    /// The cutoff for new subscriptions at each broker, as of the last convergence.
    settled: BTreeMap<usize, Cutoff>,
    /// The time and moment of a recent convergence. `long_ago` is the moment of an earlier one that is old enough as a
    /// cutoff.
    recent: (Time, u64),
    long_ago: u64,
    /// The subscriptions with a pending deletion. They may survive if their broker crashes before the reply.
    ending: BTreeSet<DurableId>,
    /// The changes of the deleted subscriptions of a name. Each deletion counts as one.
    earlier_changes: BTreeMap<DurableId, usize>,
}

impl DurableOracle {
    /// Records that a client attaches to a subscription, which is created if needed.
    pub(crate) fn attach(
        &mut self,
        place: &DurableId,
        is_on_leaf: bool,
        client: usize,
        connection: u64,
        filter: &Filter,
        shares: bool,
    ) {
        let before = self.settled.get(&place.0).filter(|_| !self.ending.contains(place));
        let new = || Subscription::new(filter, client, is_on_leaf, before.cloned().unwrap_or_default());
        let subscription = self.subscriptions.entry(place.clone()).or_insert_with(new);
        subscription.set_filter(filter);
        if shares && subscription.shared.is_none() {
            subscription.shared = Some(SharedDeliveries::default());
            if let Some(shared) = subscription.shared.as_mut().filter(|_| subscription.is_adopted) {
                shared.crash();
            }
        }
        subscription.client = client;
        if !shares {
            subscription.consumers.clear();
        }
        subscription.session_ends(connection);
        subscription.consumers.insert(connection, ConsumerState::default());
    }

    /// Records the confirmation of an attachment, unless the filter has changed meanwhile, even if back again.
    pub(crate) fn answered(
        &mut self,
        place: &DurableId,
        connection: u64,
        filter: &Filter,
        changes: usize,
        moment: u64,
    ) {
        let is_current = self.filter_changes(place) == changes;
        let is_meant = |it: &&mut Subscription| it.has_consumer(connection) && it.filter == *filter && is_current;
        let subscription = self.subscriptions.get_mut(place).filter(is_meant);
        if let Some(subscription) = subscription {
            subscription.answered.get_or_insert(moment);
            subscription.is_placed = true;
        }
    }

    /// Whether a connection is a consumer of a subscription.
    pub(crate) fn has_consumer(&self, place: &DurableId, connection: u64) -> bool {
        self.subscriptions.get(place).is_some_and(|it| it.has_consumer(connection))
    }

    /// Detaches a closed connection from all subscriptions.
    pub(crate) fn session_ends(&mut self, connection: u64) {
        for it in self.subscriptions.values_mut() {
            it.session_ends(connection);
        }
    }

    /// The state of a subscription's events, if it is shared.
    pub(crate) fn shared(&mut self, place: &DurableId) -> Option<&mut SharedDeliveries> {
        self.subscriptions.get_mut(place)?.shared.as_mut()
    }

    /// Records a gap notification for all subscriptions of a connection.
    pub(crate) fn gap(&mut self, connection: u64, gap: Gap) {
        let consumer = self.subscriptions.values_mut().filter(|it| it.has_consumer(connection));
        for it in consumer {
            it.gaps.push(gap);
        }
    }

    /// Lets a broker repeat a source's events if a gap shows that a restore has made it read that log again.
    pub(crate) fn allow_repeats(&mut self, connection: u64, gap: Gap, reliable: &ReliableOracle) {
        if gap.after.incarnation <= 1 && gap.until.incarnation == Gap::OPEN_INCARNATION {
            let is_covered = |number: &&usize| reliable.get(**number).is_some_and(|event| event.is_in(&gap));
            for it in self.subscriptions.values_mut().filter(|it| it.has_consumer(connection)) {
                it.repeatable.extend(it.delivered.keys().filter(is_covered));
            }
        }
    }

    /// Records a broker's crash. Until the network converges, events that it had read or published may be delivered to
    /// new subscriptions.
    pub(crate) fn crash(&mut self, host: usize, is_leaf: bool) {
        self.settled.remove(&host);
        sources::remove(self.settled.values_mut().map(|settled| &mut settled.sources), host);
        for ((home, _), subscription) in &mut self.subscriptions {
            // A restarted broker underestimates the age of its earlier events.
            sources::remove(std::iter::once(&mut subscription.before.sources), host);
            if *home == host && (is_leaf || !subscription.is_placed) {
                // A restarted leaf recognises only the earlier events that matched its subscriptions.
                subscription.before = Cutoff::default();
            }
            if let Some(shared) = subscription.shared.as_mut().filter(|_| *home == host) {
                shared.crash();
            }
        }
    }

    /// Notes that a broker has lost everything that it stored from a moment on. `stored` has its remaining entries.
    /// Returns the number of events that were owed to the subscriptions whose definitions are lost.
    pub(crate) fn roll_back(
        &mut self,
        host: usize,
        moment: u64,
        stored: &BTreeSet<Position>,
        reliable: &ReliableOracle,
    ) -> u64 {
        let survives = |it: &Subscription| it.answered.is_some_and(|answered| answered.max(it.moved) < moment);
        let lost = self.subscriptions.extract_if(.., |(home, _), it| *home == host && !survives(it));
        let owed = |it: Subscription| {
            let is_open = |number: &usize| !it.has_done(*number) && !it.judged.contains(number);
            reliable.acknowledged().filter(|(number, event)| it.is_owed(event) && is_open(number)).count() as u64
        };
        let undetectable = lost.map(|(_, it)| owed(it)).sum();
        for (_, subscription) in self.subscriptions.iter_mut().filter(|((home, _), _)| *home == host) {
            subscription.roll_back(moment, stored);
        }
        undetectable
    }

    /// Registers a subscription that a restored broker has, unless it is known.
    pub(crate) fn adopt(&mut self, place: &DurableId, is_on_leaf: bool, client: usize, filter: &Filter) {
        let new =
            || Subscription { is_adopted: true, ..Subscription::new(filter, client, is_on_leaf, Cutoff::default()) };
        self.subscriptions.entry(place.clone()).or_insert_with(new);
    }

    /// Notes that a subscription which starts with the oldest event has been created.
    pub(crate) fn starts_with_oldest(&mut self, place: &DurableId, filter: &Filter, moment: u64) {
        let is_unchanged = |it: &&mut Subscription| it.filter == *filter && it.earlier_filters.is_empty();
        if let Some(subscription) = self.subscriptions.get_mut(place).filter(is_unchanged) {
            subscription.answered.get_or_insert(moment);
            subscription.backfill = Some(moment);
        }
    }

    /// Releases a subscription from all events that have been published so far.
    pub(crate) fn purge(&mut self, place: &DurableId, reliable: &ReliableOracle) {
        if let Some(subscription) = self.subscriptions.get_mut(place) {
            subscription.finished.extend(reliable.numbers());
            if let Some(shared) = &mut subscription.shared {
                shared.release_keys();
            }
        }
    }

    /// Notes that retention may have discarded events that are in flight at a broker.
    pub(crate) fn release_keys(&mut self, host: usize) {
        let local = self.subscriptions.iter_mut().filter(|((home, _), _)| *home == host);
        for shared in local.filter_map(|(_, subscription)| subscription.shared.as_mut()) {
            shared.release_keys();
        }
    }

    /// The filter of a subscription, if its broker has confirmed it.
    pub(crate) fn confirmed_filter(&self, place: &DurableId) -> Option<&Filter> {
        self.subscriptions.get(place).filter(|it| it.answered.is_some()).map(|it| &it.filter)
    }

    /// The moment at which a subscription was confirmed with its current filter.
    pub(crate) fn confirmed_at(&self, place: &DurableId) -> Option<u64> {
        self.subscriptions.get(place)?.answered
    }

    /// Whether a subscription has been asked for, and its deletion has not been confirmed.
    pub(crate) fn may_exist(&self, place: &DurableId) -> bool {
        self.subscriptions.contains_key(place) || self.ending.contains(place)
    }

    /// A waiting event that a new filter would discard: it is in the broker's log, and no consumer has acknowledged it.
    pub(crate) fn discarded_by(
        &self,
        place: &DurableId,
        filter: &Filter,
        reliable: &ReliableOracle,
        log: Log<'_>,
    ) -> Option<usize> {
        let subscription = self.subscriptions.get(place)?;
        let is_acknowledged = |number| match (&subscription.shared, subscription.delivered.get(&number)) {
            _ if subscription.finished.contains(&number) => true,
            (Some(shared), Some(at)) => shared.is_done(*at),
            (None, Some(at)) => *at <= subscription.requested_ack,
            (_, None) => false,
        };
        let is_discarded = |(number, event): &(usize, &ReliableEvent)| {
            let is_waiting =
                subscription.is_owed(event) && !is_acknowledged(*number) && log.has_for(&event.event, &place.1);
            // After a seek, only a backfill's copy of another broker's event counts, and its source may have none.
            let mut gaps = subscription.gaps.iter().filter(|gap| event.is_in(gap));
            let is_refetched = event.is_older(subscription.moved) && gaps.clone().next().is_some()
                || subscription.backfill.is_some_and(|moment| event.is_older(moment));
            // A backfill also brings the new events, and a seek discards the copies of the one before it.
            let has_backfill = subscription.backfill.is_some() || subscription.first_event.is_some();
            let is_lost = has_backfill && gaps.any(|gap| !gap.is_unreachable());
            let lacks_copy = event.id.is_some_and(|id| id.origin != log.broker)
                && (is_lost || is_refetched && !log.has_backfilled(&event.event, &place.1));
            let is_reported = || log.reports(event, &Owner::Subscription(place.1.clone()), &[], &subscription.gaps);
            is_waiting && !lacks_copy && !filter.matches(&event.event) && !is_reported()
        };
        reliable.acknowledged().find(is_discarded).map(|(number, _)| number)
    }

    /// Notes that a broker has accepted a new filter.
    pub(crate) fn change_filter(&mut self, place: &DurableId, filter: &Filter) {
        if let Some(subscription) = self.subscriptions.get_mut(place) {
            subscription.set_filter(filter);
        }
    }

    /// Notes that a changed filter is active, unless a later change has replaced it.
    pub(crate) fn filter_is_active(&mut self, place: &DurableId, filter: &Filter, changes: usize, moment: u64) {
        let is_unchanged = self.filter_changes(place) == changes;
        let is_current = |it: &&mut Subscription| it.filter == *filter && is_unchanged;
        if let Some(subscription) = self.subscriptions.get_mut(place).filter(is_current) {
            subscription.answered.get_or_insert(moment);
        }
    }

    /// The number of times that the filter of a name has changed, or its subscription was deleted.
    pub(crate) fn filter_changes(&self, place: &DurableId) -> usize {
        let earlier = self.earlier_changes.get(place).copied().unwrap_or_default();
        earlier + self.subscriptions.get(place).map_or(0, |it| it.earlier_filters.len())
    }

    /// Records the request for a cumulative acknowledgement.
    pub(crate) fn acknowledge(&mut self, place: &DurableId, upto: Position) {
        if let Some(it) = self.subscriptions.get_mut(place) {
            it.requested_ack = it.requested_ack.max(upto);
        }
    }

    /// Records that a cumulative acknowledgement is stored.
    pub(crate) fn acknowledged(&mut self, place: &DurableId, upto: Position, moment: u64) {
        if let Some(subscription) = self.subscriptions.get_mut(place).filter(|it| it.acknowledged_upto() < upto) {
            subscription.acknowledged.push((upto, moment));
        }
    }

    /// Records the request to delete a subscription.
    pub(crate) fn forget(&mut self, place: &DurableId) {
        self.earlier_changes.insert(place.clone(), self.filter_changes(place) + 1);
        self.subscriptions.remove(place);
        self.ending.insert(place.clone());
    }

    /// Records that a deletion is stored.
    pub(crate) fn forgotten(&mut self, place: &DurableId) {
        self.ending.remove(place);
    }

    /// The existing subscriptions, each with its last client and its filter.
    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = (&DurableId, usize, &Filter)> {
        self.subscriptions.iter().map(|(place, it)| (place, it.client, &it.filter))
    }

    /// The brokers with a subscription whose backfill may still wait for a source that it has reported as unreachable.
    pub(crate) fn homes_awaiting_sources(&self) -> impl Iterator<Item = usize> {
        let may_wait = |it: &Subscription| {
            (it.backfill.is_some() || it.first_event.is_some()) && it.gaps.iter().any(|gap| gap.is_unreachable())
        };
        self.subscriptions.iter().filter(move |(_, it)| may_wait(it)).map(|((host, _), _)| *host)
    }

    /// The brokers with a subscription that matches an event.
    pub(crate) fn homes(&self, event: &Event) -> impl Iterator<Item = usize> {
        self.subscriptions.iter().filter(|(_, it)| it.filter.matches(event)).map(|((host, _), _)| *host)
    }

    /// Whether any filter of a broker's subscriptions has matched an event.
    pub(super) fn has_wanted(&self, host: usize, event: &Event) -> bool {
        let local = self.subscriptions.iter().filter(|((home, _), _)| *home == host);
        local.flat_map(|(_, it)| it.filters()).any(|(filter, _)| filter.matches(event))
    }

    /// Whether a subscription of a broker has asked for earlier events.
    pub(super) fn reads_past(&self, host: usize) -> bool {
        self.subscriptions.iter().any(|((home, _), it)| *home == host && (it.backfill.is_some() || it.moved > 0))
    }

    /// The subscriptions that were confirmed before a publication, have not moved since, and still need it.
    pub(super) fn owed(&self, number: usize, event: &ReliableEvent) -> impl Iterator<Item = DurableId> {
        let is_owed = move |it: &Subscription| {
            let began = it.moved.max(it.backfill.unwrap_or_default());
            it.is_owed(event) && !event.is_older(began) && !it.finished.contains(&number)
        };
        self.subscriptions.iter().filter(move |(_, it)| is_owed(it)).map(|(place, _)| place.clone())
    }

    /// The promised deliveries that have neither happened nor been judged.
    pub(super) fn awaited(&self, reliable: &ReliableOracle, bounds: &Bounds) -> impl Iterator<Item = Awaited> {
        self.subscriptions.iter().flat_map(move |((host, _), it)| {
            let is_open = move |number: &usize| {
                !it.delivered.contains_key(number) && !it.finished.contains(number) && !it.judged.contains(number)
            };
            let awaited = reliable.acknowledged().filter(move |(number, event)| is_open(number) && it.is_owed(event));
            let awaited = awaited.filter(move |(_, event)| is_permitted(bounds, [event.host, *host], &event.event));
            let has_consumer = !it.consumers.is_empty();
            awaited.map(move |(_, event)| Awaited { ends: [event.host, *host], has_consumer })
        })
    }

    /// The first confirmation since which all filters of a subscription have matched an event.
    pub(super) fn matches_since(&self, place: &DurableId, event: &Event) -> Option<u64> {
        let filters = self.subscriptions.get(place)?.filters();
        filters.take_while(|(filter, _)| filter.matches(event)).filter_map(|(_, answered)| answered).last()
    }

    /// Records and checks the delivery of an event from a position in the broker's log.
    pub(crate) fn delivered(
        &mut self,
        place: &DurableId,
        connection: u64,
        number: usize,
        promised: Option<&ReliableEvent>,
        Attempt { at, tries }: Attempt,
        history: &mut History,
    ) {
        let (host, name) = place;
        let mut complain =
            |what: &str| history.complain(format!("publication {number} {what} for {name} at broker {host}"));
        let Some(subscription) = self.subscriptions.get_mut(place).filter(|it| it.has_consumer(connection)) else {
            return complain("was delivered to a detached consumer");
        };
        if at <= subscription.acknowledged_upto() {
            complain("was redelivered after its acknowledgement");
        }
        let before = subscription.delivered.insert(number, at).filter(|before| *before != at);
        // A restarted leaf does not know which best-effort events it had received.
        let in_one_incarnation = before.is_none_or(|before| before.incarnation == at.incarnation);
        let is_guaranteed = !subscription.is_on_leaf || promised.is_some() || in_one_incarnation;
        let is_guaranteed = is_guaranteed && !subscription.repeatable.contains(&number);
        if before.is_some() && is_guaranteed {
            complain("was stored twice");
        }
        let Some(consumer) = subscription.consumers.get_mut(&connection) else { return };
        match &mut subscription.shared {
            Some(shared) => shared.deliver(at, connection, tries).unwrap_or_else(&mut complain),
            None if !consumer.delivered.insert(number) && is_guaranteed || at <= consumer.last => {
                complain("was delivered out of log order")
            }
            None => {}
        }
        consumer.last = at;
        if let Some(promised) = promised {
            let is_old = promised.is_durable && promised.is_older(subscription.before.moment);
            if is_old && subscription.before.sources.contains(&promised.host) {
                complain("predates the subscription but was delivered");
            }
            // An event that was published after the target follows it, even if a restore has lowered its id. So
            // can one that a restore has brought back since.
            let first = subscription
                .first_event
                .filter(|_| promised.revived.unwrap_or(promised.asked) <= subscription.first_published);
            if first.and_then(|first| seek::compare(promised, first)).is_some_and(Ordering::is_lt) {
                complain("precedes the target of a seek but was delivered");
            }
            let last = consumer.last_of.insert(promised.order(), number);
            if last.is_some_and(|last| last > number)
                && is_guaranteed
                && promised.revived.is_none()
                && subscription.shared.is_none()
            {
                complain("was delivered out of its publisher's order");
            }
        }
    }

    /// Judges the subscriptions of a converged network. `joins` says whether there is a path between two brokers.
    pub(crate) fn judge(
        &mut self,
        (reliable, bounds): (&ReliableOracle, &Bounds),
        joins: impl Fn(usize, usize) -> bool,
        logs: &[Log<'_>],
        now: Time,
        min_cutoff_age: Duration,
        history: &mut History,
    ) {
        self.judge_volatile(reliable, bounds, &joins, logs, history);
        let (at, moment) = self.recent;
        if now.since(at) > min_cutoff_age {
            (self.recent, self.long_ago) = ((now, history.moment()), moment);
        }
        let all = Vec::from_iter(reliable.durable_sources());
        for (host, sources) in
            sources::reachable(logs.len(), &all, &joins).into_iter().enumerate().filter(|_| !all.is_empty())
        {
            self.settled.insert(host, Cutoff { moment: self.long_ago, sources });
        }
        for ((host, name), subscription) in &mut self.subscriptions {
            if subscription.consumers.is_empty() {
                continue;
            }
            let client = subscription.client;
            let must = reliable.acknowledged().filter(|(_, it)| subscription.is_owed(it) && joins(it.host, *host));
            let must = must.filter(|(_, it)| is_permitted(bounds, [it.host, *host], &it.event));
            let must: BTreeMap<usize, &ReliableEvent> = must.collect();
            for (&number, promised) in &must {
                if subscription.has_done(number) {
                    continue;
                }
                let excuse = subscription.excuse(promised, *host, &Owner::Subscription(name.clone()), logs, reliable);
                let excuse = excuse.filter(|it| !matches!(it, Excuse::Undetectable(loss) if !loss.needs_restore()));
                let is_new = u64::from(excuse.is_some() && subscription.judged.insert(number));
                let verdict = history.verdict_mut(client);
                if let Some(Excuse::Undetectable(loss)) = excuse {
                    history.excuse(loss, is_new);
                } else if excuse.is_some() {
                    verdict.expected += is_new;
                    verdict.lost_and_told += is_new;
                } else {
                    verdict.missed += 1;
                    history.complain(format!(
                        "durable publication {number} was not delivered or reported for {name} at broker {host}"
                    ));
                }
            }
            for &number in subscription.delivered.keys().filter(|&&number| subscription.judged.insert(number)) {
                let verdict = history.verdict_mut(client);
                verdict.expected += u64::from(must.contains_key(&number));
                verdict.received += u64::from(must.contains_key(&number));
                verdict.optional += u64::from(!must.contains_key(&number));
            }
        }
    }
}

impl Subscription {
    fn new(filter: &Filter, client: usize, is_on_leaf: bool, before: Cutoff) -> Subscription {
        Subscription {
            filter: filter.clone(),
            client,
            answered: None,
            earlier_filters: Vec::new(),
            delivered: BTreeMap::new(),
            acknowledged: Vec::new(),
            finished: BTreeSet::new(),
            requested_ack: Position::default(),
            judged: BTreeSet::new(),
            consumers: BTreeMap::new(),
            shared: None,
            gaps: Vec::new(),
            repeatable: BTreeSet::new(),
            backfill: None,
            is_adopted: false,
            is_placed: false,
            is_on_leaf,
            before,
            moved: 0,
            first_event: None,
            first_published: 0,
        }
    }

    fn set_filter(&mut self, filter: &Filter) {
        if self.filter != *filter {
            self.earlier_filters.push((std::mem::replace(&mut self.filter, filter.clone()), self.answered.take()));
        }
    }

    fn acknowledged_upto(&self) -> Position {
        self.acknowledged.last().map_or(Position::default(), |(upto, _)| *upto)
    }

    /// Forgets what its broker stored from a moment on. `stored` has the remaining entries.
    fn roll_back(&mut self, moment: u64, stored: &BTreeSet<Position>) {
        let finished: Vec<usize> = self.delivered.keys().copied().filter(|&number| self.has_done(number)).collect();
        self.finished.extend(finished);
        self.delivered.retain(|_, at| stored.contains(at));
        self.acknowledged.retain(|(_, replied)| *replied < moment);
        self.requested_ack = self.acknowledged_upto();
        self.before = Cutoff::default();
        if let Some(shared) = &mut self.shared {
            shared.roll_back(moment);
        }
    }

    fn has_consumer(&self, connection: u64) -> bool {
        self.consumers.contains_key(&connection)
    }

    fn session_ends(&mut self, connection: u64) {
        self.consumers.remove(&connection);
        if let Some(shared) = &mut self.shared {
            shared.end(connection);
        }
    }

    /// Whether a publication has reached the current consumer or has been acknowledged.
    fn has_done(&self, number: usize) -> bool {
        let at = self.delivered.get(&number);
        match &self.shared {
            _ if self.finished.contains(&number) => true,
            Some(shared) => at.is_some_and(|at| shared.is_done(*at)),
            None => {
                self.consumers.values().any(|consumer| consumer.delivered.contains(&number))
                    || at.is_some_and(|at| *at <= self.requested_ack)
            }
        }
    }

    /// Whether a durable event must be delivered.
    fn is_owed(&self, event: &ReliableEvent) -> bool {
        let is_backfilled = self.backfill.is_some() && self.filters().all(|(filter, _)| filter.matches(&event.event));
        is_backfilled || self.follows_confirmation(event)
    }

    /// Whether an event was published while the subscription was active, and has matched every filter since then.
    fn follows_confirmation(&self, event: &ReliableEvent) -> bool {
        let mut matching = self.filters().take_while(|(filter, _)| filter.matches(&event.event));
        matching.any(|(_, answered)| answered.is_some_and(|moment| !event.is_older(moment)))
    }

    /// Its filters from the current one back, each with the moment at which it became active.
    fn filters(&self) -> impl Iterator<Item = (&Filter, Option<u64>)> {
        let earlier = self.earlier_filters.iter().rev().map(|(filter, answered)| (filter, *answered));
        std::iter::once((&self.filter, self.answered)).chain(earlier)
    }

    /// The excuse for the loss of an event by its source or by the subscription's own broker.
    fn excuse(
        &self,
        event: &ReliableEvent,
        home: usize,
        owner: &Owner,
        logs: &[Log<'_>],
        reliable: &ReliableOracle,
    ) -> Option<Excuse> {
        let source = &logs[event.host];
        // A backfill starts with the oldest event that is retained.
        if self.backfill.is_some_and(|moment| event.is_older(moment)) && source.has_retired(event) {
            return Some(Excuse::Reported);
        }
        if event.host == home {
            // Retention may have deleted the record of the loss, and reported that instead.
            let is_replaced =
                source.lost(event).is_some() && source.reports(event, owner, &[source.broker], &self.gaps);
            let excuse =
                source.excuse(event, &self.gaps, reliable, |_| false).or(is_replaced.then_some(Excuse::Reported));
            let is_taken = |id: EventId| source.lost(event).is_none() || source.losses.has_taken(owner, id.into());
            return excuse.filter(|_| event.id.is_none_or(is_taken));
        }
        let has_lost = |log: &&Log<'_>| {
            // The gap of an archive replaces the record of the source's loss, as it does for a connected consumer.
            let may_report = log.broker == source.broker || log.has_lost_archive_of(source.broker);
            may_report && source.lost(event).is_some() || is_lost_by_archive(event, &[**log])
        };
        let lost_at: Vec<_> = logs.iter().filter(has_lost).map(|log| log.broker).collect();
        let is_reported =
            logs[home].reports(event, owner, &lost_at, &self.gaps) || is_reported_by_archive(event, &self.gaps, logs);
        let at_home = (is_reported || reliable.is_given_up(event, &self.gaps)).then_some(Excuse::Reported);
        at_home.or_else(|| source.excuse(event, &self.gaps, reliable, |number| self.delivered.contains_key(&number)))
    }
}
