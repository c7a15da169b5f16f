//! Client commands, and the status and trace of the broker. Each command goes to the subsystem that owns it.

use crate::envelope::reserved::PARENT;
use crate::status::{MAX_LISTED_ROOTS, predicate_status, root_status};
use crate::status::{broker_status, merging_status};
use crate::trace::{MAX_COMPARED, Tracer};
use crate::trace::{trace_brokers, trace_leaves, trace_parent};
use crate::{BrokerId, ClientId, Command, Refusal, Reply, RequestId, Status, StatusExt, Time, Trace};
use enroute_filter::Event;
use std::sync::Arc;

use crate::broker::Broker;

impl Broker {
    pub(super) fn on_command(&mut self, client: ClientId, request: RequestId, command: Command) {
        if let Err(refusal) = self.local.clients.admit_client(client, &self.net.cx) {
            return self.net.cx.refuse(client, request, refusal);
        }
        match command {
            Command::Subscribe { name, filter } => {
                self.local.clients.on_subscribe(client, request, name, filter, &mut self.net)
            }
            Command::Unsubscribe { name } => self.on_unsubscribe(client, request, name),
            Command::Advertise { name, filter } => {
                self.local.clients.on_advertise(client, request, name, filter, &mut self.net)
            }
            Command::Unadvertise { name } => self.local.clients.on_unadvertise(client, request, name, &mut self.net),
            Command::SubscribeDurably { name, filter, shared } => {
                self.streams.on_subscribe_durably(
                    (client, request),
                    &name,
                    filter,
                    shared,
                    &mut self.local,
                    &mut self.net,
                );
            }
            Command::Join { name, filter, sharing } => self.local.groups.on_join(
                (client, request),
                &name,
                filter,
                sharing,
                &mut self.local.requests,
                &mut self.net,
            ),
            Command::Acknowledge { name, upto } => {
                self.streams.on_acknowledge(client, request, &name, upto, &mut self.local, &mut self.net)
            }
            Command::Forget { name } => {
                self.streams.on_delete_durable(client, request, &name, &mut self.local, &mut self.net)
            }
            Command::FindDurable { name } => self.streams.storage.on_find_durable(client, request, name, &mut self.net),
            Command::Publisher { name } => {
                self.streams.on_claim_producer(client, request, name, &mut self.local, &mut self.net)
            }
            Command::Replay { name, filter, since, after } => {
                self.streams.on_replay((client, name), request, filter, since, after, &mut self.net);
            }
            Command::Refuse { name, at, reason } => {
                self.streams.storage.on_nack(client, request, &name, at, &reason, &mut self.net)
            }
            // The driver owns the access rules. If it has any, it handles this command itself.
            Command::ReloadAccess => {
                self.net.cx.reply(client, request, Reply::Reloaded { rules: 0 });
            }
        }
    }

    fn on_unsubscribe(&mut self, client: ClientId, request: RequestId, name: Arc<str>) {
        let Broker { net, local, streams, .. } = self;
        let has_ended = local.clients.unsubscribe(client, &name, net)
            || streams.end_replay(&(client, name.clone()), net)
            || local.groups.leave_group(client, &name, &mut local.requests, net)
            || streams.storage.detach_consumer(client, &name, net);
        net.cx.reply(
            client,
            request,
            if has_ended { Reply::Withdrawn } else { Reply::Refused(Refusal::UnknownName { name }) },
        );
    }

    pub(super) fn on_client_disconnected(&mut self, client: ClientId) {
        self.net.interest.drop_waits_of_client(client, &mut self.net.cx);
        self.streams.storage.on_client_disconnected(client, &mut self.net);
        self.streams.end_replays(client, &mut self.net);
        self.local.groups.leave_groups(client, &mut self.local.requests, &mut self.net);
        if self.local.clients.remove_client(client, &mut self.net) {
            self.collect_garbage();
        }
    }

    /// A snapshot of the broker's state. It takes O(links + brokers + their links), plus a few milliseconds for the
    /// predicates of a large forest.
    pub fn status(&mut self) -> Status {
        Status {
            brokers: self.net.router.topology().brokers().map(|broker| broker_status(broker, &self.net)).collect(),
            unsigned: self.net.router.topology().unsigned(),
            ..self.own_status()
        }
    }

    /// As [`Broker::status`], without the list of other brokers.
    pub fn own_status(&mut self) -> Status {
        Status {
            predicates: self.net.interest.local().predicates().into_iter().map(predicate_status).collect(),
            roots: self
                .net
                .interest
                .local()
                .clients()
                .largest_roots(MAX_LISTED_ROOTS)
                .iter()
                .flatten()
                .map(root_status)
                .collect(),
            ..self.brief_status()
        }
    }

    /// As [`Broker::own_status`], without the predicates and roots of the forest, which are slow to collect.
    pub fn brief_status(&mut self) -> Status {
        let (subscriptions, advertisements) = self.local.clients.filters();
        Status {
            id: self.net.cx.identity.id.to_string(),
            peer_id: self.net.cx.identity.peer_id.to_string(),
            incarnation: self.net.cx.identity.incarnation,
            starting: self.net.router.is_starting(),
            complete: self.net.interest.view_is_complete(&self.net.router, &self.net.cx),
            links: self.net.router.status(),
            brokers: Vec::new(),
            unsigned: 0,
            clients: self.local.clients.count() as u64,
            leaves: self.net.interest.leaves.status(),
            uplink: self
                .net
                .interest
                .uplink
                .as_ref()
                .map(|uplink| uplink.status(self.net.interest.remote().count(PARENT))),
            subscriptions: subscriptions as u64,
            forest_nodes: self.net.interest.local().clients().len() as u64,
            forest_roots: self.net.interest.local().root_count() as u64,
            announced: self.net.interest.announced_count() as u64,
            merging: merging_status(&self.net),
            predicates: Vec::new(),
            roots: Vec::new(),
            advertisements: advertisements as u64,
            scope: self.net.router.topology().scope(self.net.cx.identity.id).describe(),
            waiting_publications: (self.waiting.len() + self.streams.queued_publications()) as u64,
            parked_events: self.net.router.parked_events() as u64,
            reliable: self.streams.reliable_status(&self.net),
            durable: self.streams.storage.durable_status(&self.net.cx),
            groups: self.local.groups.status(),
            counters: self.net.cx.counters,
        }
    }

    /// The extension of [`Broker::status`]. It takes time in proportion to the number of durable subscriptions.
    /// Ages are those at the last input, so pass [`Input::Timer`](crate::Input::Timer) first.
    pub fn status_ext(&self) -> StatusExt {
        let mut status = StatusExt::default();
        status.counters = self.net.cx.counters_ext;
        self.streams.storage.add_storage_status(&mut status, &self.net);
        status
    }

    /// Explains where an event would go if it were published here now. `now` is as for [`Broker::handle`].
    ///
    /// This costs one match, plus a search for near misses in at most about 30,000 filters.
    pub fn trace(&mut self, event: &Event, now: Time) -> Trace {
        self.net.cx.now = self.net.cx.now.max(now);
        let brokers = self.net.router.topology().brokers().count() + self.net.interest.leaves.interests().count();
        let mut here = Tracer { event, left: MAX_COMPARED, brokers: 0 };
        let mut tracer = Tracer { event, left: MAX_COMPARED, brokers };
        let (slots, links) = self.local.clients.index.matches(event);
        let subscriptions =
            here.subscriptions(self.local.clients.subscriptions_at(&slots), self.local.clients.all_subscriptions());
        let wanting = self.net.interest.interested(event).iter().map(|owner| BrokerId(owner.0)).collect();
        Trace {
            complete: self.net.router.has_event_in_scope(event, &self.net.cx)
                && self.net.interest.view_is_complete_for(event, &self.net.router, &self.net.cx),
            subscriptions,
            durable: self.streams.storage.matching_durable_names(event),
            groups: self.local.groups.matching_group_names(event, &self.net),
            brokers: trace_brokers(&wanting, &mut tracer, &self.net),
            leaves: trace_leaves(&links, &mut tracer, &self.net),
            parent: trace_parent(&wanting, &mut tracer, &self.net),
        }
    }
}
