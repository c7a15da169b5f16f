//! Lookup of the home of a durable subscription: the broker asks all reachable brokers whether they have one of that
//! name.
//!
//! Clients that look up a new name at several brokers at the same time must end up at the same home. A broker that has
//! told its client that there is no home therefore counts as about to have it. If two brokers ask each other at the
//! same time, the one with the lower id wins.
//!
//! A replicated broker is silent or unreachable for a few seconds during a failover, and may have the subscription
//! without having announced it. A lookup therefore waits up to [`FAILOVER_TIMEOUT`] for such a broker. Its successor
//! starts without links, and waits as long for the homes that its log remembers. The successor also does not know
//! which names its clients were about to create, so the other brokers remember the old leader's queries for it.

use super::homes::{Homes, send_query};
use super::schedule::Schedule;
use super::sessions::SessionStore;
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Timer};
use crate::envelope::{Announcement, Location, LookupMessage, asks_for_sessions, name_hash};
use crate::journal::{Journal, OnCommit};
use crate::overlay::interest::Network;
use crate::overlay::routing::FAILOVER_TIMEOUT;
use crate::{BrokerId, ClientId, Home, Refusal, RejectionKind, Reply, RequestId, Time};
use enroute_types::diagnostics::name_brokers;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Brokers that have not answered after this long, or longer on slow links, are asked once more.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The most queries of replicated brokers that are remembered.
const MAX_REMEMBERED_QUERIES: usize = 4_096;

fn lookup_timeout(net: &Network) -> Duration {
    LOOKUP_TIMEOUT.max(3 * net.longest_round_trip())
}

/// The lookups of this broker's clients, and its knowledge of other homes.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    pub(super) homes: Homes,
    last: u64,
    open: BTreeMap<u64, Lookup>,
    /// The names that local clients are about to create, each with the time when that assumption expires.
    expected: BTreeMap<Arc<str>, Time>,
    /// The latest queries of replicated brokers, oldest first.
    queries: VecDeque<RememberedQuery>,
}

#[derive(Debug)]
struct RememberedQuery {
    asker: BrokerId,
    incarnation: Option<u64>,
    name_hash: u64,
    until: Time,
}

#[derive(Debug)]
struct Lookup {
    client: ClientId,
    request: RequestId,
    name: Arc<str>,
    /// The brokers that have been asked and have not answered. `None` while this broker is still joining the network.
    pending: Option<BTreeSet<BrokerId>>,
    /// The brokers that have the subscription.
    here: Vec<BrokerId>,
    /// The brokers that are about to have it.
    soon: Vec<BrokerId>,
    /// The pending brokers that are involved in a failover or may be, each with the end of the wait for it.
    awaited: BTreeMap<BrokerId, Time>,
    until: Time,
    is_last_try: bool,
    /// Whether the client creates the subscription if it has no home.
    may_create: bool,
}

impl Lookups {
    pub(super) fn check_invariants(&self, schedule: &Schedule) -> Checked {
        for Lookup { name, pending, awaited, .. } in self.open.values() {
            let is_pending = |broker| pending.as_ref().is_some_and(|pending| pending.contains(broker));
            ensure!(awaited.keys().all(is_pending), "the lookup of {name} waits for a broker that owes no answer");
        }
        self.homes.check_invariants(schedule)
    }

    fn expects(&self, name: &str, now: Time) -> bool {
        self.expected.get(name).is_some_and(|until| *until > now)
    }

    fn remember_query(&mut self, asker: BrokerId, name: &str, net: &Network) {
        if self.queries.len() == MAX_REMEMBERED_QUERIES {
            self.queries.pop_front();
        }
        // A failover may begin some time after the query, and a lookup may then wait for it.
        let (incarnation, until) = (net.router.topology().incarnation(asker), net.cx.now + 2 * FAILOVER_TIMEOUT);
        self.queries.push_back(RememberedQuery { asker, incarnation, name_hash: name_hash(name), until });
    }

    /// Whether an earlier leader of a replicated broker has just looked up a name.
    fn has_predecessor_asked(&self, broker: BrokerId, name: &str, net: &Network) -> bool {
        let (incarnation, name_hash) = (net.router.topology().incarnation(broker), name_hash(name));
        let mut recent = self.queries.iter().rev().take_while(|query| net.cx.now < query.until);
        recent.any(|it| (it.asker, it.name_hash) == (broker, name_hash) && it.incarnation < incarnation)
    }

    /// Starts a client's lookup of the home of a durable subscription. The subscriptions of leaf brokers are not looked
    /// up.
    pub(crate) fn on_find_durable(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: Arc<str>,
        may_create: bool,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let timeout = lookup_timeout(net);
        // A leaf that has the subscription needs no network to say so.
        let is_at_leaf = net.interest.uplink.is_some() && journal.ledger().subscriptions.contains_key(&name);
        let waits_for_start = net.router.is_starting() && !is_at_leaf;
        let starting = if waits_for_start { net.cx.config.starting } else { Duration::ZERO };
        let until = net.cx.now + starting + timeout;
        let lookup = Lookup {
            client,
            request,
            name,
            pending: None,
            here: Vec::new(),
            soon: Vec::new(),
            awaited: BTreeMap::new(),
            until,
            is_last_try: false,
            may_create,
        };
        // Numbers start above the incarnation, so that answers to an earlier incarnation match no lookup.
        self.last = self.last.max(net.cx.identity.incarnation) + 1;
        let number = self.last;
        self.open.insert(number, lookup);
        net.cx.timers.start(Timer::LookupDeadline, until);
        if !waits_for_start {
            self.query_all(number, journal, net);
        }
    }

    /// Sends the lookups that clients have started while this broker was joining the network.
    pub(crate) fn send_pending_lookups(&mut self, journal: &mut Journal, net: &mut Network) {
        let numbers: Vec<u64> = self.open.keys().copied().collect();
        for number in numbers {
            self.query_all(number, journal, net);
        }
    }

    fn query_all(&mut self, number: u64, journal: &mut Journal, net: &mut Network) {
        let Some(Lookup { name, .. }) = self.open.get(&number) else { return };
        let is_here = net.interest.uplink.is_some()
            || journal.ledger().subscriptions.contains_key(name)
            || self.expects(name, net.cx.now) && self.homes.of(name).next().is_none();
        let others = net.router.topology().reachable().filter(|_| !is_here);
        let mut others: BTreeSet<BrokerId> = others.collect();
        let awaited = if is_here { BTreeMap::new() } else { awaited_brokers(journal, net) };
        others.extend(awaited.keys());
        if let Some(lookup) = self.open.get_mut(&number) {
            lookup.awaited = awaited;
        }
        self.query(number, others, journal, net);
    }

    /// Repeats the queries that wait for a broker which may have returned from a failover.
    pub(crate) fn repeat_lookups(&self, broker: BrokerId, net: &mut Network) {
        for (number, lookup) in self.open.iter().filter(|(_, it)| it.awaited.contains_key(&broker)) {
            send_query(*number, &lookup.name, &reachable_of([broker], net), net);
        }
    }

    fn query(&mut self, number: u64, others: BTreeSet<BrokerId>, journal: &mut Journal, net: &mut Network) {
        let Some(lookup) = self.open.get_mut(&number) else { return };
        let name = lookup.name.clone();
        lookup.pending = Some(others.clone());
        match others.is_empty() {
            true => self.end_lookup(number, journal, net),
            false => {
                // A broker that is not awaited may have lost its route only briefly.
                let (awaited, mut to): (BTreeSet<_>, _) = others.iter().partition(|it| lookup.awaited.contains_key(it));
                to.extend(reachable_of(awaited, net));
                send_query(number, &name, &to, net);
            }
        }
    }

    /// Whether a message announces a subscription that its sender was not known to have.
    pub(crate) fn announces_new_name(&self, from: BrokerId, message: &LookupMessage) -> bool {
        let LookupMessage::Query { number, .. } = message else { return false };
        Announcement::of(*number).is_some_and(|it| it.is_home && !self.homes.has(it.name_hash, from))
    }

    /// Handles a query or an answer from another broker.
    pub(crate) fn on_lookup(
        &mut self,
        from: BrokerId,
        message: LookupMessage,
        sessions: &SessionStore,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        match message {
            LookupMessage::Query { number, name } if let Some(announcement) = Announcement::of(number) => {
                self.homes.on_announcement(announcement, from);
                if announcement.is_home {
                    journal.note_remote_home(from, &mut net.cx);
                    journal.note_home_in_contact(from, &mut net.cx);
                } else if !self.homes.has_any(from) {
                    journal.forget_home(from);
                }
                self.answer_lookup(from, number, &name, sessions, journal, net);
            }
            LookupMessage::Query { number, name } => {
                if net.router.is_replicated(from) {
                    self.remember_query(from, &name, net);
                }
                if journal.defer(OnCommit::Lookup(from, number, name.clone()), &mut net.cx).is_some() {
                    self.answer_lookup(from, number, &name, sessions, journal, net);
                }
            }
            LookupMessage::Answer { number, location } if let Some(announcement) = Announcement::of(number) => {
                self.homes.on_announcement(Announcement { is_home: location == Location::Here, ..announcement }, from)
            }
            LookupMessage::Answer { number, location } => self.on_location(from, number, location, journal, net),
        }
    }

    pub(super) fn answer_lookup(
        &self,
        asker: BrokerId,
        number: u64,
        name: &str,
        sessions: &SessionStore,
        journal: &Journal,
        net: &mut Network,
    ) {
        let answer =
            LookupMessage::Answer { number, location: self.location_of(name, asker, sessions, journal, &net.cx) };
        net.router.send_control(SmallVec::from([asker]), answer.to_bytes(), &mut net.cx);
    }

    fn on_location(
        &mut self,
        from: BrokerId,
        number: u64,
        location: Location,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let Some(Lookup { name, .. }) = self.open.get(&number) else { return };
        let is_promised =
            location == Location::No && net.router.is_replicated(from) && self.has_predecessor_asked(from, name, net);
        let location = if is_promised { Location::Soon } else { location };
        let Some(lookup) = self.open.get_mut(&number) else { return };
        let Some(pending) = &mut lookup.pending else { return };
        if !pending.remove(&from) {
            return;
        }
        lookup.awaited.remove(&from);
        self.homes.learn(&lookup.name, from, location == Location::Here);
        match location {
            Location::Here => lookup.here.push(from),
            Location::Soon if lookup.may_create => lookup.soon.push(from),
            Location::Soon | Location::No => {}
        }
        // Once the home is found, a failover elsewhere must not delay the client.
        let is_absent = |it: &BrokerId| lookup.awaited.contains_key(it) && net.router.topology().route(*it).is_none();
        if pending.is_empty() || !lookup.here.is_empty() && pending.iter().all(is_absent) {
            self.end_lookup(number, journal, net);
        }
    }

    fn location_of(
        &self,
        name: &str,
        asker: BrokerId,
        sessions: &SessionStore,
        journal: &Journal,
        cx: &Context,
    ) -> Location {
        let open = &self.open;
        // If the asker has already answered this broker's lookup, this broker goes first. Otherwise the lower id does.
        let goes_first = |lookup: &Lookup| match &lookup.pending {
            // The asker's query has waited for a fence, and its later answer has claimed the name.
            Some(_) if journal.is_fenced(cx) && lookup.soon.contains(&asker) => false,
            Some(pending) => !pending.contains(&asker) || cx.identity.id < asker,
            None => false,
        };
        if !journal.has_log() {
            Location::No
        } else if journal.ledger().subscriptions.contains_key(name) || asks_for_sessions(name) && sessions.has_filters()
        {
            Location::Here
        } else if self.expects(name, cx.now)
            || open.values().any(|lookup| *lookup.name == *name && lookup.may_create && goes_first(lookup))
        {
            Location::Soon
        } else {
            Location::No
        }
    }

    pub(crate) fn on_lookup_due(&mut self, journal: &mut Journal, net: &mut Network) {
        let timeout = lookup_timeout(net);
        let due = self.open.iter().filter(|(_, lookup)| lookup.until <= net.cx.now);
        let due: Vec<u64> = due.map(|(number, _)| *number).collect();
        for number in due {
            let Some(lookup) = self.open.get_mut(&number) else { continue };
            let is_last_try = std::mem::replace(&mut lookup.is_last_try, true);
            let pending = lookup.pending.take().unwrap_or_default();
            let wait_until = lookup.awaited.values().copied().max().filter(|until| *until > net.cx.now);
            if is_last_try && wait_until.is_none() || pending.is_empty() || !lookup.here.is_empty() {
                self.end_lookup(number, journal, net);
            } else {
                let retry_at = net.cx.now + timeout;
                lookup.until = wait_until.filter(|_| is_last_try).map_or(retry_at, |until| until.min(retry_at));
                self.query(number, pending, journal, net);
            }
        }
        let next = self.open.values().map(|lookup| lookup.until).min();
        net.cx.timers.set(Timer::LookupDeadline, next);
    }

    fn end_lookup(&mut self, number: u64, journal: &mut Journal, net: &mut Network) {
        let Some(Lookup { client, request, name, here, soon, may_create, .. }) = self.open.remove(&number) else {
            return;
        };
        let is_not_found = here.is_empty();
        let found = if here.is_empty() { soon.into_iter().min().into_iter().collect() } else { here };
        let home = |broker: &BrokerId| {
            let record = net.router.topology().link_state(*broker)?;
            Some(Home { peer_id: record.peer_id.clone(), addresses: record.addresses.clone() })
        };
        let mut homes: Vec<Home> = found.iter().filter_map(home).collect();
        // Each broker that has answered "no" has been removed from the known homes.
        let is_elsewhere = !journal.ledger().subscriptions.contains_key(&name);
        let absent = self.homes.of(&name).next().filter(|_| is_elsewhere && is_not_found);
        let reply = match homes.len() {
            _ if let Some(home) = absent => {
                let home = name_brokers(&home.to_string(), |id| Some(&journal.roster_record(id)?.entry.name));
                Reply::Refused(RejectionKind::HomeUnreachable.refusal(format_args!(
                    "the durable subscription '{name}' is stored at broker {home}, which is unreachable"
                )))
            }
            0 | 1 => Reply::Home(homes.pop()),
            _ => {
                let brokers = homes.into_iter().map(|home| home.peer_id.to_string()).collect();
                Reply::Refused(Refusal::SeveralHomes { name: name.clone(), brokers })
            }
        };
        let timeout = lookup_timeout(net);
        let (now, expected) = (net.cx.now, &mut self.expected);
        expected.retain(|_, until| *until > now);
        if reply == Reply::Home(None) && journal.has_log() && may_create {
            expected.insert(name, now + timeout);
        }
        journal.reply_fenced(client, request, reply, &mut net.cx);
    }

    /// Cancels the lookups of a client that has disconnected.
    pub(super) fn cancel_lookups(&mut self, client: ClientId) {
        self.open.retain(|_, lookup| lookup.client != client);
    }
}

fn reachable_of(brokers: impl IntoIterator<Item = BrokerId>, net: &Network) -> BTreeSet<BrokerId> {
    brokers.into_iter().filter(|broker| net.router.topology().route(*broker).is_some()).collect()
}

/// The brokers whose answer a failover may delay, each with the end of the wait for it.
fn awaited_brokers(journal: &Journal, net: &Network) -> BTreeMap<BrokerId, Time> {
    let replicated = net.router.topology().reachable().filter(|broker| net.router.is_replicated(*broker));
    let mut awaited: BTreeMap<_, _> = replicated.map(|broker| (broker, net.cx.now + FAILOVER_TIMEOUT)).collect();
    awaited.extend(net.router.failing_over(&net.cx));
    let until = net.cx.started_at + FAILOVER_TIMEOUT;
    if journal.is_fenced(&net.cx) && net.cx.now < until {
        for home in journal.absent_homes(net) {
            // A failover of that home has begun after this start, and is awaited for longer.
            awaited.entry(home).or_insert(until);
        }
    }
    awaited
}
