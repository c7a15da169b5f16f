//! The clients of this broker: their subscriptions and advertisements.

mod audience;
mod deliver;
mod index;
mod insertions;
mod names;
mod owners;
mod postponed;
mod tracked;

pub(crate) use deliver::{DeliveryCounts, Passage};
pub(crate) use index::{ANY_TIME, Subscription};
pub use insertions::Insertions;
pub(crate) use postponed::Postponed;

use super::interest::{Interests, Network, Requester};
use super::routing::part_contains;
use crate::common::CleanupBudget;
use crate::context::{Context, Received, Receiver};
use crate::envelope::uses_reserved_attribute;
use crate::output::{Output, put};
use crate::{
    BrokerId, ClientId, Delivery, EventId, Gap, MatchedSubscriptions, Position, Problem, Refusal, Reply, RequestId,
    Time,
};
use enroute_collections::{Order, prefetch_all};
use enroute_covering::RootChange;
use enroute_filter::{Event, Filter};
use index::{Name, Slot, SubscriptionIndex};
use names::Names;
use owners::{Holder, Recipient};
use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::sync::Arc;

/// The bytes of a filter that do not count towards its weight. Short filters are limited by their number.
const SHORT_FILTER_BYTES: usize = 256;
/// The maximum [weight](weight_of) of one client's filters. Each byte takes about six bytes of memory.
const MAX_CLIENT_WEIGHT: usize = 32 << 20;
/// The maximum weight of all clients' filters.
const MAX_TOTAL_WEIGHT: usize = 96 << 20;

/// One client.
#[derive(Debug, Default)]
struct Client {
    subscriptions: Names,
    /// The subscriptions that have asked for missed messages.
    retrieving: BTreeSet<Arc<str>>,
    /// At a leaf, the earlier filters of its subscriptions.
    replaced: BTreeMap<Arc<str>, tracked::Replaced>,
    /// For each source, the last [postponed] events that no replay has found.
    skipped: BTreeMap<BrokerId, Gap>,
    /// Whether it receives late copies of retained messages.
    follows_retained: bool,
    /// Whether its deliveries may list [`Handles`](crate::Handles) instead of names.
    uses_handles: bool,
    /// The owner id in the scope and the filter of each advertisement, by name.
    advertisements: BTreeMap<Arc<str>, (u64, Arc<Filter>)>,
    /// Whether it publishes without having advertised.
    publishes_anything: bool,
    /// Whether it has published any event.
    has_published: bool,
    /// The [weight](weight_of) of its filters.
    weight: usize,
}

impl Client {
    fn names(&self) -> usize {
        self.subscriptions.len() + self.advertisements.len()
    }

    fn may_publish(&self, event: &Event) -> bool {
        let mut parts = self.advertisements.values().flat_map(|(_, filter)| filter.conjunctions());
        self.advertisements.is_empty() || parts.any(|part| part_contains(part, event))
    }
}

/// The subscriptions and advertisements of a disconnected client that have not been removed yet.
struct DepartedClient {
    subscriptions: Box<dyn Iterator<Item = Slot> + Send>,
    advertisements: btree_map::IntoValues<Arc<str>, (u64, Arc<Filter>)>,
    /// The average [weight](weight_of) of its filters.
    weight: usize,
}

/// The numbers of filters of all clients.
#[derive(Default)]
pub(crate) struct FilterCounts {
    pub(crate) subscriptions: usize,
    pub(crate) advertisements: usize,
}

/// All clients, and the index of their subscriptions and of the leaves' filters.
#[derive(Default)]
pub(crate) struct Clients {
    clients: BTreeMap<ClientId, Client>,
    departed: VecDeque<DepartedClient>,
    pub(crate) index: SubscriptionIndex,
    /// Whether the driver understands [`Output::FanOut`].
    pub(crate) uses_fan_out: bool,
    pub(crate) postponed: BTreeMap<ClientId, Postponed>,
    /// For each source, the start of its last gap that has ended in another run.
    interrupted_runs: BTreeMap<BrokerId, Position>,
    /// The [weight](weight_of) of all clients' filters.
    weight: usize,
}

impl Clients {
    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn filter_counts(&self) -> FilterCounts {
        let mut counts = FilterCounts::default();
        for client in self.clients.values() {
            counts.subscriptions += client.subscriptions.len();
            counts.advertisements += client.advertisements.len();
        }
        counts
    }

    /// Delivers an event once to each client with a matching subscription that existed at `latest`. Returns the number
    /// of those clients.
    fn deliver(&mut self, id: EventId, event: &Event, latest: Time, cx: &mut Context) -> usize {
        let Context { out, queues, .. } = cx;
        let mut recipients = Vec::new();
        let before = out.len();
        let mut internal = 0;
        let shares = |count| self.uses_fan_out && count > 1;
        let mut share = |recipient, count: usize| {
            recipients.reserve_exact(count - recipients.len());
            recipients.push(recipient);
        };
        let audience = self.index.receivers(
            event,
            latest,
            self.uses_fan_out && self.departed.is_empty(),
            #[inline(always)]
            |receiver, count| match receiver {
                Recipient::Client(client, _) | Recipient::Handles(client, _)
                    if !self.departed.is_empty() && !self.clients.contains_key(&client) => {}
                Recipient::Client(client, _) if let Receiver::Internal(to) = Receiver::of(client) => {
                    queues.push(to, Received::Copy { id, event: event.as_bytes().clone() });
                    internal += 1;
                }
                Recipient::Client(client, names) if shares(count) => {
                    share((client, MatchedSubscriptions::Names(names)), count);
                }
                Recipient::Handles(client, handles) if shares(count) => {
                    share((client, MatchedSubscriptions::Handles(Box::new(handles))), count);
                }
                Recipient::Client(client, subscriptions) => {
                    let event = event.as_bytes().clone();
                    put(out, || Output::Deliver { client, delivery: Delivery { id, event, subscriptions } });
                }
                Recipient::Handles(client, handles) => {
                    let event = event.as_bytes().clone();
                    put(out, || Output::DeliverByHandles { client, id, event, handles });
                }
            },
        );
        let recipients = audience.unwrap_or(recipients);
        let clients = out.len() - before + recipients.len() + internal;
        if !recipients.is_empty() {
            out.push(Output::FanOut { id, event: event.clone(), recipients });
        }
        clients
    }

    /// The subscriptions in these slots, sorted, without those of disconnected clients.
    pub(crate) fn subscriptions_at(&self, slots: &[Slot]) -> Vec<(ClientId, &Subscription)> {
        let subscriptions = slots.iter().map(|slot| (self.index.client(*slot), &self.index[*slot]));
        let mut subscriptions: Vec<_> = subscriptions.filter(|(client, _)| self.clients.contains_key(client)).collect();
        subscriptions.order_by_key(|(client, it)| (*client, it.name.text()));
        subscriptions
    }

    pub(crate) fn all_subscriptions(&self) -> impl Iterator<Item = (ClientId, &Subscription)> {
        let slots = self.clients.values().flat_map(|client| client.subscriptions.slots());
        slots.map(|slot| (self.index.client(slot), &self.index[slot]))
    }

    fn adjust_weight(&mut self, client: ClientId, more: usize, less: usize) {
        let client = self.clients.entry(client).or_default();
        client.weight = client.weight + more - less;
        self.weight = self.weight + more - less;
    }

    fn insert_subscription(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        filter: &Arc<Filter>,
        now: Time,
        interests: &mut Interests,
    ) -> RootChange {
        let Client { subscriptions: names, uses_handles, .. } = self.clients.entry(client).or_default();
        // A replacement inherits the creation time, and so the right to events that were published before it.
        let created_at = names.get(name, &self.index).map_or(now, |replaced| self.index[replaced].created_at);
        let subscription =
            Subscription { name: Name::new(name.clone(), names.len()), created_at, filter: Filter::clone(filter) };
        let slot = self.index.insert(Holder { client, uses_handles: *uses_handles }, subscription);
        let replaced = names.insert(name, slot, &self.index);
        let replaced = replaced.map(|replaced| self.index.remove(replaced));
        interests.change(&[(slot.forest_id(), filter.clone())], replaced.as_slice())
    }

    pub(crate) fn on_client_connected(&mut self, client: ClientId) {
        self.clients.entry(client).or_default();
    }

    pub(crate) fn use_handles(&mut self, client: ClientId) {
        if let Some(client) = self.clients.get_mut(&client) {
            client.uses_handles = true;
        }
    }

    /// Removes a client, and queues its filters for garbage collection. Returns false if it is not known.
    pub(crate) fn remove_client(&mut self, id: ClientId, net: &mut Network) -> bool {
        let Some(client) = self.clients.remove(&id) else { return false };
        self.weight -= client.weight;
        let weight = client.weight / client.names().max(1);
        self.departed.push_back(DepartedClient {
            subscriptions: Box::new(client.subscriptions.into_slots()),
            advertisements: client.advertisements.into_values(),
            weight,
        });
        if client.publishes_anything {
            net.interest.retire_anything(&mut net.cx);
        }
        true
    }

    /// Removes subscriptions and advertisements of disconnected clients until the budget is spent.
    pub(crate) fn collect_client_filters(&mut self, budget: &mut CleanupBudget, net: &mut Network) {
        let mut subscriptions = Vec::new();
        let mut advertisements = Vec::new();
        while !budget.is_spent()
            && let Some(departed) = self.departed.front_mut()
        {
            if let Some(slot) = departed.subscriptions.next() {
                let (id, filter) = self.index.remove(slot);
                budget.spend(filter.conjunctions().len(), departed.weight);
                subscriptions.push((id, filter));
            } else if let Some((number, filter)) = departed.advertisements.next() {
                budget.spend(filter.conjunctions().len(), departed.weight);
                advertisements.push((number, filter));
            } else {
                self.departed.pop_front();
            }
        }
        net.interest.replace_subscriptions(&[], &subscriptions, &mut net.router, &mut net.cx);
        for (number, filter) in advertisements {
            net.interest.retire_advertisement(number, filter.conjunctions(), &mut net.cx);
        }
    }

    /// Registers a client if it is new, unless the limit for clients is reached.
    pub(crate) fn admit_client(&mut self, client: ClientId, cx: &Context) -> Result<(), Refusal> {
        let limit = cx.config.clients;
        if !self.clients.contains_key(&client) && self.count() >= limit {
            return Err(Refusal::Limit { what: "clients of this broker".into(), limit: limit as u64 });
        }
        self.on_client_connected(client);
        Ok(())
    }

    /// The problem to report while new clients are refused.
    pub(crate) fn problem(&self, cx: &Context) -> Option<Problem> {
        let limit = cx.config.clients;
        (self.count() >= limit).then(|| {
            let cause = format!("the broker has reached its limit of {limit} clients");
            Problem::new("client_limit", cause, "raise the limit of open files, or move clients to other brokers")
        })
    }

    /// Checks the limits for a new or replacing filter, and adds its weight.
    fn admit_filter(
        &mut self,
        id: ClientId,
        filter: &Filter,
        replaced: Option<&Filter>,
        cx: &Context,
    ) -> Result<(), Refusal> {
        if uses_reserved_attribute(filter) {
            return Err(Refusal::Reserved);
        }
        let client = &self.clients[&id];
        let more = weight_of(filter);
        let less = replaced.map_or(0, weight_of);
        let names = client.names() + usize::from(replaced.is_none());
        let [weight, of_all] = [client.weight, self.weight].map(|weight| weight + more - less);
        for (what, found, limit) in [
            ("subscriptions and advertisements of one client", names, cx.config.names_per_client),
            ("bytes of one client's long filters", weight, MAX_CLIENT_WEIGHT),
            ("bytes of all clients' long filters", of_all, MAX_TOTAL_WEIGHT),
        ] {
            if found > limit && (replaced.is_none() || more > less) {
                return Err(Refusal::Limit { what: what.into(), limit: limit as u64 });
            }
        }
        self.adjust_weight(id, more, less);
        Ok(())
    }

    pub(crate) fn on_subscribe(
        &mut self,
        id: ClientId,
        request: RequestId,
        name: Arc<str>,
        filter: Filter,
        net: &mut Network,
    ) {
        let replaced = self.clients[&id].subscriptions.get(&name, &self.index);
        let replaced = replaced.map(|slot| self.index[slot].filter.clone());
        let receiver = Receiver::of(id);
        if let Err(refusal) = self.admit_filter(id, &filter, replaced.as_ref(), &net.cx) {
            return match receiver {
                Receiver::Client(client) => net.cx.refuse(client, request, refusal),
                Receiver::Internal(subsystem) => net.cx.queues.push(subsystem, Received::Reply),
            };
        }
        if let Some(old) = replaced.filter(|_| net.cx.config.leaf) {
            self.clients.entry(id).or_default().replaced.entry(name.clone()).or_default().push((old, net.cx.now));
        }
        self.note_start(id, net.cx.now);
        let filter = Arc::new(filter);
        let roots = self.insert_subscription(id, &name, &filter, net.cx.now, &mut net.interest);
        net.interest.clients_interest_changed(&roots, &mut net.router, &mut net.cx);
        net.interest.resync_if_partial(&mut net.cx);
        net.interest.await_propagation(Requester::of(receiver, request), filter, &net.router, &mut net.cx);
    }

    /// Removes a plain subscription. Returns false if the client has none of that name.
    pub(crate) fn unsubscribe(&mut self, id: ClientId, name: &str, net: &mut Network) -> bool {
        let Clients { clients, index, .. } = self;
        let Some(slot) = clients.get_mut(&id).and_then(|client| client.subscriptions.remove(name, index)) else {
            return false;
        };
        let client = clients.entry(id).or_default();
        client.retrieving.remove(name);
        client.replaced.remove(name);
        let removed = self.index.remove(slot);
        self.adjust_weight(id, 0, weight_of(&removed.1));
        net.interest.replace_subscriptions(&[], &[removed], &mut net.router, &mut net.cx);
        true
    }

    pub(crate) fn on_advertise(
        &mut self,
        id: ClientId,
        request: RequestId,
        name: Arc<str>,
        filter: Filter,
        net: &mut Network,
    ) {
        let replaced = self.clients[&id].advertisements.get(&name).map(|(_, filter)| Arc::clone(filter));
        if let Err(refusal) = self.admit_filter(id, &filter, replaced.as_deref(), &net.cx) {
            return net.cx.refuse(id, request, refusal);
        }
        net.cx.ids.last_filter += 1;
        let number = net.cx.ids.last_filter;
        let filter = Arc::new(filter);
        let client = self.clients.entry(id).or_default();
        let replaced = client.advertisements.insert(name, (number, filter.clone()));
        let published_anything = std::mem::take(&mut client.publishes_anything);
        net.interest.widen_scope(number, filter.conjunctions(), &mut net.router, &mut net.cx);
        if let Some((replaced, filter)) = replaced {
            net.interest.retire_advertisement(replaced, filter.conjunctions(), &mut net.cx);
        }
        if published_anything {
            net.interest.retire_anything(&mut net.cx);
        }
        net.interest.await_view(Requester::Client(id, request), &net.router, &mut net.cx);
    }

    pub(crate) fn on_unadvertise(&mut self, id: ClientId, request: RequestId, name: Arc<str>, net: &mut Network) {
        let advertisements = self.clients.get_mut(&id).map(|client| &mut client.advertisements);
        let Some((number, filter)) = advertisements.and_then(|advertisements| advertisements.remove(&name)) else {
            return net.cx.refuse(id, request, Refusal::UnknownName { name });
        };
        self.adjust_weight(id, 0, weight_of(&filter));
        if self.clients[&id].has_published {
            net.interest.retire_advertisement(number, filter.conjunctions(), &mut net.cx);
        } else {
            net.interest.drop_advertisement(number, filter.conjunctions(), &mut net.router, &mut net.cx);
        }
        net.cx.out.push(Output::Reply { client: id, request, reply: Reply::Withdrawn });
    }

    /// Checks that a client may publish an event, and widens the scope if it has no advertisement.
    #[inline]
    pub(crate) fn admit_event(&mut self, id: ClientId, event: &Event, net: &mut Network) -> Result<(), Refusal> {
        net.cx.counters_ext.with_hidden_values += u64::from(event.has_hidden_values());
        if self.clients.get(&id).is_some_and(|client| client.publishes_anything) {
            return Ok(());
        }
        self.admit_first_or_advertised(id, event, net)
    }

    #[inline(never)]
    fn admit_first_or_advertised(&mut self, id: ClientId, event: &Event, net: &mut Network) -> Result<(), Refusal> {
        self.admit_client(id, &net.cx)?;
        let client = self.clients.entry(id).or_default();
        if !client.may_publish(event) {
            return Err(Refusal::NotAdvertised);
        }
        client.has_published = true;
        if client.advertisements.is_empty() && !client.publishes_anything {
            client.publishes_anything = true;
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
        }
        Ok(())
    }

    /// Prefetches the memory that inserting these subscriptions will need.
    pub(crate) fn prefetch_subscriptions(&self, id: ClientId, coming: &[(&str, &Filter)], net: &mut Network) {
        let Some(client) = self.clients.get(&id) else { return };
        for (name, _) in coming {
            client.subscriptions.prefetch(name);
        }
        let filters: Vec<&Filter> = coming.iter().map(|(_, filter)| *filter).collect();
        let conjunctions: Vec<_> = filters.iter().filter_map(|filter| filter.conjunctions().first()).collect();
        // Another thread has decoded the filters, so they are not in this core's cache.
        let constraints = conjunctions.iter().flat_map(|conjunction| conjunction.constraints().iter().take(8));
        for constraint in constraints {
            prefetch_all(std::slice::from_ref(constraint.test()));
        }
        self.index.prefetch_insertions(id, &filters);
        net.interest.prefetch(&conjunctions);
    }
}

/// The weight of a filter: its encoded size beyond [`SHORT_FILTER_BYTES`].
fn weight_of(filter: &Filter) -> usize {
    if filter.bytes_at_most() <= SHORT_FILTER_BYTES {
        0
    } else {
        filter.to_bytes().len().saturating_sub(SHORT_FILTER_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::envelope::reserved::INTAKE_CLIENT;

    #[test]
    fn a_fan_out_lists_all_clients_except_the_intake() {
        let mut clients = Clients { uses_fan_out: true, ..Clients::default() };
        let mut net = Network::for_test("a", Config::default());
        for client in [ClientId(1), ClientId(2), INTAKE_CLIENT] {
            clients.on_client_connected(client);
            clients.on_subscribe(client, RequestId(1), "all".into(), Filter::always(), &mut net);
        }
        let (id, event) = (net.cx.next_event_id(), Event::builder().build().expect("an event"));
        net.cx.out.clear();
        assert_eq!(clients.deliver(id, &event, ANY_TIME, &mut net.cx), 3);
        assert!(matches!(net.cx.queues.intake[..], [.., Received::Copy { .. }]), "{:?}", net.cx.queues);
        let [Output::FanOut { recipients, .. }] = &net.cx.out[..] else { panic!("{:?}", net.cx.out) };
        assert_eq!(*recipients, [1, 2].map(|id| (ClientId(id), MatchedSubscriptions::Names(["all".into()].into()))));
    }

    #[test]
    fn a_departed_client_gets_no_events_while_its_filters_await_cleanup() {
        let (mut clients, mut net) = (Clients::default(), Network::for_test("a", Config::default()));
        for client in [ClientId(1), ClientId(2)] {
            clients.on_client_connected(client);
            clients.on_subscribe(client, RequestId(1), "all".into(), Filter::always(), &mut net);
        }
        assert!(clients.remove_client(ClientId(1), &mut net));
        let (id, event) = (net.cx.next_event_id(), Event::builder().build().expect("an event"));
        net.cx.out.clear();
        clients.deliver(id, &event, ANY_TIME, &mut net.cx);
        assert!(matches!(net.cx.out[..], [Output::Deliver { client: ClientId(2), .. }]), "{:?}", net.cx.out);
        assert_eq!(clients.index.len(), 2);
        clients.collect_client_filters(&mut CleanupBudget::default(), &mut net);
        assert_eq!(clients.index.len(), 1);
    }
}
