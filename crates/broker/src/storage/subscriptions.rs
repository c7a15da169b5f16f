//! Durable subscriptions: what they gather stands in the log, and whoever takes it reads it from there.
//!
//! A client that has taken all that was gathered gets new events as soon as they are stored. One that has much to acknowledge
//! gets no more until it has acknowledged some; the rest is then read from the log.
//!
//! Several clients may share one. Each event then goes to one of them, the one with the least to do, and is acknowledged by itself.
//! `tries.rs` has what becomes of events that their taker cannot deal with.

use super::consumer::Consumer;
use super::done::before;
use super::{Entry, Found, Read, Then, What};
use crate::broker::Broker;
use crate::takers::is_over;
use crate::{After, ClientId, Delivery, EventId, Gap, Output, Portion, Position, Refusal, Reply, RequestId, Time};
use enroute_filter::{Event, Filter};
use std::sync::Arc;

/// Durable subscriptions of a broker.
const MOST: usize = 65_536;

impl Broker {
    /// Those that the log knows of are placed.
    pub(super) fn begin_subscriptions(&mut self) {
        let subscriptions = self.storage.ledger.subscriptions.iter();
        let subscriptions: Vec<_> = subscriptions.map(|(name, it)| (name.clone(), it.filter.clone())).collect();
        for (name, filter) in subscriptions {
            self.place_durable(&name, &filter);
        }
    }

    /// Places a durable subscription, or gives it another filter.
    pub(super) fn place_durable(&mut self, name: &Arc<str>, filter: &Arc<Filter>) {
        let id = self.new_subscription_id();
        let replaced = self.storage.subscriptions.insert(id, name.clone(), filter);
        self.interest_replaced(&[(id, filter.clone())], replaced.as_slice());
    }

    pub(super) fn remove_durable(&mut self, name: &Arc<str>) {
        let removed = self.storage.subscriptions.remove(name);
        self.interest_replaced(&[], removed.as_slice());
    }

    /// The durable subscriptions that want an event, which waits for them from now on.
    pub(super) fn gather(&mut self, event: &Event, stored: Time) -> Vec<Arc<str>> {
        let names = self.storage.subscriptions.that_want(event);
        self.count_waiting(&names, stored);
        names
    }

    pub(super) fn count_waiting(&mut self, names: &[Arc<str>], stored: Time) {
        for name in names {
            self.storage.ledger.subscriptions.get_mut(name).into_iter().for_each(|it| it.gather(stored));
        }
    }

    pub(crate) fn on_subscribe_durably(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        shared: Option<Portion>,
    ) {
        if let Err(refusal) = self.check_storage(0) {
            return self.refuse(client, request, refusal);
        }
        let placed = self.storage.ledger.subscriptions.get(name).map(|it| it.filter.clone());
        if placed.is_none() && self.storage.ledger.subscriptions.len() >= MOST {
            let refusal = Refusal::Limit { what: "durable subscriptions of this broker".into(), limit: MOST as u64 };
            return self.refuse(client, request, refusal);
        }
        let filter = Arc::new(filter);
        if placed.as_ref() == Some(&filter) {
            self.begin_taking(name, client, shared);
            return self.when_stored(Then::Force(client, request, filter));
        }
        self.store_reached();
        if placed.is_none() {
            self.storage.placed.insert(name.clone(), self.now);
        }
        self.place_durable(name, &filter);
        let what = What::Subscribed { name: name.clone(), filter: Filter::clone(&filter) };
        self.append(&what, None, Then::Force(client, request, filter));
        self.ask_for_feed();
        self.begin_taking(name, client, shared);
    }

    /// A client takes what a durable subscription gathers, beginning with what is not acknowledged: besides others if all of them
    /// share it, else in their place.
    fn begin_taking(&mut self, name: &Arc<str>, client: ClientId, shared: Option<Portion>) {
        self.stop_taking(client, name);
        let Some(subscription) = self.storage.ledger.subscriptions.get(name) else { return };
        self.storage.users.entry(client).or_default().takes.insert(name.clone());
        let before = self.storage.consumers.remove(name);
        let (joined, replaced) = match before {
            Some(consumer) if consumer.is_shared && shared.is_some() => (Some(consumer), None),
            other => (None, other),
        };
        let begin = subscription.done.behind(Position::default());
        let mut consumer = joined.unwrap_or_else(|| Consumer::new(shared.is_some(), begin));
        // Who takes it alone may have as much as there is room for.
        let portion = shared.unwrap_or(Portion { at_once: u16::MAX, within: None });
        consumer.add(client, portion, self.now);
        self.storage.consumers.insert(name.clone(), consumer);
        let replaced = replaced.iter().flat_map(Consumer::clients);
        self.out.extend(replaced.map(|client| Output::TakenOver { client, name: name.clone() }));
        self.watch_taker(client, name);
        self.read_on(name);
    }

    /// Reads what has not been handed over yet, or is to be so again, if somebody has room.
    pub(super) fn read_on(&mut self, name: &Arc<str>) {
        let stored = self.storage.stored;
        let Some(subscription) = self.storage.ledger.subscriptions.get(name) else { return };
        let Some(consumer) = self.storage.consumers.get_mut(name) else { return };
        consumer.reached = subscription.done.behind(consumer.reached);
        if consumer.reached >= stored && consumer.clients().next().is_some() {
            consumer.is_live = true;
        }
        if consumer.reading.is_none()
            && let Some(after) = consumer.reads_behind()
        {
            let read = self.fetch(Read::Subscription(name.clone()), After::Position(after));
            self.storage.consumers.get_mut(name).into_iter().for_each(|it| it.reading = Some(read));
        }
    }

    /// A piece of the log has been read for a durable subscription. It is of no use if that has been taken anew since.
    pub(super) fn on_found_for_durable(&mut self, name: &Arc<str>, read: u64, found: Found) {
        let Some(consumer) = self.storage.consumers.get_mut(name).filter(|it| it.reading == Some(read)) else { return };
        consumer.reading = None;
        // There is more than that: the disk does not give it just now.
        let is_more = consumer.reached < self.storage.stored || consumer.owes();
        let is_stuck = found.is_end && found.entries.is_empty() && is_more;
        if is_stuck && found.lost.is_none() {
            return self.read_later(name);
        }
        if let Some((lost, _)) = found.lost {
            self.lose_upto(name, lost);
        }
        for entry in found.entries {
            let Some(consumer) = self.storage.consumers.get_mut(name) else { break };
            if !consumer.is_due(entry.at) {
                continue;
            }
            if !consumer.has_room_for(entry.at) {
                break;
            }
            consumer.reached = consumer.reached.max(entry.at);
            self.hand_over_found(name, entry);
        }
        self.read_on(name);
    }

    /// The log has forgotten what stood there up to a position.
    fn lose_upto(&mut self, name: &Arc<str>, lost: Position) {
        let Some(consumer) = self.storage.consumers.get_mut(name) else { return };
        let again = consumer.again_upto(lost);
        let after = again.first().map_or(consumer.reached, |first| before(*first).min(consumer.reached));
        consumer.reached = consumer.reached.max(lost);
        let [after, until] = [after, lost].map(|at| self.own_id(at));
        self.tell_takers(name, Gap { after, until });
        again.into_iter().for_each(|at| self.end_event(name, at));
    }

    /// Hands over what has been read, if it is an event that is wanted, and that nobody has dealt with.
    fn hand_over_found(&mut self, name: &Arc<str>, Entry { at, stored, what, event }: Entry) {
        let id = match what {
            What::Published { .. } => self.own_id(at),
            What::Received { too_new, .. } if too_new.contains(name) => return,
            What::Received { id, .. } => id,
            What::Missing(gap) => return self.tell_takers(name, gap),
            _ => return,
        };
        let Some(subscription) = self.storage.ledger.subscriptions.get(name) else { return };
        let is_wanted =
            |event: &Event| subscription.filter.matches(event) && !is_over(event, self.running().since(stored));
        match event.filter(|event| !subscription.done.has(at) && is_wanted(event)) {
            Some(event) => self.hand_to(name, (at, stored), id, &event),
            None if self.storage.consumers.get(name).is_some_and(|it| it.is_again(at)) => {
                self.end_event(name, at);
            }
            None => {}
        }
    }

    fn tell_takers(&mut self, name: &Arc<str>, gap: Gap) {
        let clients = self.storage.consumers.get(name).into_iter().flat_map(Consumer::clients);
        self.out.extend(clients.map(|client| Output::Gap { client, gap }));
    }

    pub(super) fn own_id(&self, at: Position) -> EventId {
        EventId { origin: self.identity.id, incarnation: at.incarnation, sequence: at.number }
    }

    /// An event is stored that these durable subscriptions want.
    pub(super) fn hand_over(&mut self, at: Position, id: EventId, event: &Event, names: &[Arc<str>]) {
        let now = self.running();
        for name in names {
            let Some(consumer) = self.storage.consumers.get_mut(name).filter(|it| it.is_live) else { continue };
            if consumer.has_room_for(at) && !consumer.owes() {
                self.hand_to(name, (at, now), id, event);
            } else {
                consumer.is_live = false;
            }
        }
    }

    fn hand_to(&mut self, name: &Arc<str>, (at, stored): (Position, Time), id: EventId, event: &Event) {
        let Some(consumer) = self.storage.consumers.get_mut(name) else { return };
        if let Some(reason) = consumer.has_failed(at) {
            return self.set_aside(name, at, (id, event), &reason);
        }
        // Nobody knows what has been handed over in an earlier life.
        let before = u8::from(consumer.is_shared && at <= self.storage.recovered);
        let given = consumer.give((at, stored), event.as_bytes().len(), before, self.now);
        let Some((client, tries)) = given else { return };
        self.counters.delivered += 1;
        let delivery = Delivery { id, event: event.as_bytes().clone(), subscriptions: [name.clone()].into() };
        let age = self.running().since(stored);
        self.out.push(Output::DeliverDurably { client, at, delivery, durable: true, age, tries });
    }

    pub(crate) fn on_acknowledge(&mut self, client: ClientId, request: RequestId, name: &Arc<str>, upto: Position) {
        let is_here =
            self.acknowledge_replay(&(client, name.clone()), upto) || self.acknowledge_share(client, name, upto);
        if is_here {
            return self.out.push(Output::Reply { client, request, reply: Reply::Stored });
        }
        if let Err(refusal) = self.check_durable(name) {
            return self.refuse(client, request, refusal);
        }
        let Some(what) = self.acknowledge_durable(client, name, upto) else {
            return self.refuse(client, request, Refusal::TakenOver { name: name.clone() });
        };
        self.append(&what, None, Then::Reply(client, request, Reply::Stored));
        self.read_on(name);
    }

    /// What is to be stored of an acknowledgement; none if the client does not take the subscription.
    fn acknowledge_durable(&mut self, client: ClientId, name: &Arc<str>, at: Position) -> Option<What> {
        let consumer = self.storage.consumers.get_mut(name).filter(|it| it.has(client))?;
        if consumer.is_shared {
            return Some(self.finish_event(Some(client), name, at));
        }
        // A client that speaks of another broker's events must not end those that are still to come here.
        let at = at.min(self.storage.stored);
        let events = consumer.acknowledge_upto(client, at, self.now);
        let next = consumer.oldest();
        // Once all is done, so are events that were over.
        let events = if consumer.is_live && next.is_none() { u64::MAX } else { events };
        Some(What::Acknowledged { name: name.clone(), upto: at, done: Vec::new(), events, next })
    }

    fn check_durable(&self, name: &Arc<str>) -> Result<(), Refusal> {
        self.check_storage(0)?;
        match self.storage.ledger.subscriptions.contains_key(name) {
            true => Ok(()),
            false => Err(Refusal::UnknownName { name: name.clone() }),
        }
    }

    pub(crate) fn on_forget(&mut self, client: ClientId, request: RequestId, name: &Arc<str>) {
        match self.check_durable(name) {
            // Its end may not be stored yet: a crash would bring it back.
            Err(refusal @ Refusal::UnknownName { .. }) => {
                return self.when_stored(Then::Reply(client, request, Reply::Refused(refusal)));
            }
            Err(refusal) => return self.refuse(client, request, refusal),
            Ok(()) => {}
        }
        self.remove_durable(name);
        let consumer = self.storage.consumers.remove(name);
        let others = consumer.iter().flat_map(Consumer::clients).filter(|it| *it != client);
        self.out.extend(others.map(|client| Output::TakenOver { client, name: name.clone() }));
        self.append(&What::Forgotten { name: name.clone() }, None, Then::Reply(client, request, Reply::Stored));
        self.ask_for_feed();
    }

    /// Events that durable subscriptions may have wanted cannot be had any more.
    pub(crate) fn keep_gap(&mut self, gap: Gap) {
        if !self.storage.subscriptions.is_empty() && self.check_storage(0).is_ok() {
            self.append(&What::Missing(gap), None, Then::Gap(gap));
        }
    }

    /// A gap is stored: who has got all up to there is told.
    pub(super) fn hand_gap_over(&mut self, at: Position, gap: Gap) {
        for consumer in self.storage.consumers.values_mut().filter(|consumer| consumer.is_live) {
            consumer.reached = consumer.reached.max(at);
            self.out.extend(consumer.clients().map(|client| Output::Gap { client, gap }));
        }
    }

    /// A client takes no more of a durable subscription, which goes on. Says whether it did.
    pub(crate) fn stop_taking(&mut self, client: ClientId, name: &Arc<str>) -> bool {
        self.take_back(client, name, false)
    }

    /// What a client has and has not acknowledged is for others. It may have gone without a word.
    fn take_back(&mut self, client: ClientId, name: &Arc<str>, without_a_word: bool) -> bool {
        let Some(consumer) = self.storage.consumers.get_mut(name).filter(|it| it.has(client)) else { return false };
        if consumer.is_shared {
            consumer.remove(client, without_a_word);
            self.read_on(name);
        } else {
            self.storage.consumers.remove(name);
        }
        true
    }

    /// A client has gone: what it has not acknowledged is for the next one, and so is its name.
    pub(crate) fn end_taking(&mut self, client: ClientId) {
        self.forget_searches(client);
        let Some(user) = self.storage.users.remove(&client) else { return };
        user.takes.iter().for_each(|name| _ = self.take_back(client, name, true));
        if let Some(name) = user.publishes_as
            && self.storage.publishing.get(&name) == Some(&client)
        {
            self.storage.publishing.remove(&name);
        }
    }
}
