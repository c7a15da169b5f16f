//! Client commands, and the status and trace of the broker. Each command goes to the subsystem that owns it.

use crate::broker::Broker;
use crate::context::Receiver;
use crate::envelope::reserved::PARENT;
use crate::mqtt::retained::Find;
use crate::mqtt::sessions::Layers;
use crate::status::{MAX_LISTED_ROOTS, broker_status, describe_scope, merging_status, predicate_status, root_status};
use crate::streams::{Namespace, ReplayOptions, ReplayRequest, Selection};
use crate::trace::{Tracer, durable_misses, group_misses, trace_brokers, trace_leaves, trace_parent, traced};
use crate::{
    BrokerId, ClientId, Command, FleetBroker, Nack, Refusal, Reply, RequestId, Retry, SitePlace, Status, StatusExt,
    Time, Trace,
};
use enroute_filter::{Event, Filter};
use std::sync::Arc;

impl Broker {
    pub(super) fn on_command(
        &mut self,
        client: ClientId,
        request: RequestId,
        command: Command,
        readable: Option<Filter>,
    ) {
        let Broker { net, local, streams, sessions, retained, .. } = self;
        // A gateway needs the retained messages even if the broker has no room for another client.
        let needs_admission = !matches!(command, Command::KeepRetained | Command::FindRetained(_));
        if needs_admission && let Err(refusal) = local.clients.admit_client(client, &net.cx) {
            return net.cx.refuse(client, request, refusal);
        }
        match command {
            Command::Subscribe { name, filter } => {
                local.clients.on_subscribe(client, request, name.clone(), filter, net);
                if net.cx.config.leaf {
                    streams.on_subscribed(client, &name, local, &mut net.cx);
                }
                streams.with_rewinds(local, |rewinds, lower| rewinds.on_subscribed(client, &name, lower, net));
            }
            Command::Unsubscribe { name } => self.on_unsubscribe(client, request, name),
            Command::Advertise { name, filter } => local.clients.on_advertise(client, request, name, filter, net),
            Command::Unadvertise { name } => local.clients.on_unadvertise(client, request, name, net),
            Command::SubscribeDurably { name, filter, shared } => {
                streams.on_subscribe_durably((client, request), &name, filter, shared, net);
            }
            Command::Join { name, filter, sharing } => {
                local.groups.on_join((client, request), &name, filter, sharing, &mut local.requests, net)
            }
            Command::Acknowledge { name, upto } => streams.on_acknowledge(client, request, &name, upto, local, net),
            Command::Forget { name } => streams.on_delete_durable(client, request, &name, net),
            Command::FindDurable { name } => {
                streams.durables.lookups.on_find_durable(client, request, name, true, &mut streams.journal, net)
            }
            Command::Publisher { name } => streams.on_claim_producer(client, request, name, net),
            Command::Replay { name, filter, since, after } => {
                let selection = Selection::after_events(filter, since, after);
                let options = ReplayOptions::for_client(&selection);
                let replay = ReplayRequest { receiver: Receiver::Client(client), name, selection, options };
                streams.on_replay(replay, request, net);
            }
            Command::Refuse { name, at, reason } => {
                let nack = Nack::new(at, &reason, Retry::Backoff);
                streams.durables.on_nack((client, request), &name, &nack, &mut streams.journal, net)
            }
            // The driver owns the access rules. If it has any, it handles this command itself.
            Command::ReloadAccess => net.cx.reply(client, request, Reply::Reloaded { rules: 0 }),
            Command::KeepRetained => {
                retained.activate(streams, local, net);
                retained.reply_when_caught_up(client, request);
            }
            Command::FindRetained(query) => retained.find(Find { client, request, query, readable }, streams, net),
            Command::Session { .. } | Command::ListSessions { .. } | Command::WatchSessions => {
                if let Err(refusal) = sessions.on_command(client, request, command, &mut Layers { streams, local, net })
                {
                    net.cx.refuse(client, request, refusal);
                }
            }
            command => {
                if let Err(refusal) = streams.on_command((client, request), command, readable.as_ref(), local, net) {
                    streams.journal.refuse_fenced(client, request, refusal, &mut net.cx);
                }
            }
        }
    }

    fn on_unsubscribe(&mut self, client: ClientId, request: RequestId, name: Arc<str>) {
        let Broker { net, local, streams, .. } = self;
        let has_ended = local.clients.unsubscribe(client, &name, net)
            || streams.end_replay(&(Namespace::of_client(client), name.clone()), net)
            || local.groups.leave_group(client, &name, &mut local.requests, net)
            || streams.durables.detach_consumer(client, &name, &mut streams.journal, net);
        streams.on_unsubscribed(&mut net.cx);
        if local.clients.postponed.contains_key(&client) && !local.clients.has_subscriptions(client) {
            streams.with_rewinds(local, |rewinds, lower| rewinds.end(client, lower, net));
        }
        let reply = if has_ended { Reply::Withdrawn } else { Reply::Refused(Refusal::UnknownName { name }) };
        net.cx.reply(client, request, reply);
    }

    pub(super) fn on_client_disconnected(&mut self, client: ClientId) {
        self.overtaking.on_disconnected(client);
        self.sessions.on_client_disconnected(client, &self.net);
        let Broker { net, local, streams, .. } = self;
        net.interest.drop_waits_of_client(client, &mut net.cx);
        streams.durables.on_client_disconnected(client, &mut streams.journal, net);
        streams.end_replays(client, net);
        streams.with_rewinds(local, |rewinds, lower| rewinds.end(client, lower, net));
        streams.on_unsubscribed(&mut net.cx);
        streams.cancel_upload_calls(client, net);
        net.cx.delays.forget_client(client);
        local.groups.leave_groups(&[client], &mut local.requests, net);
        if local.clients.remove_client(client, net) {
            self.collect_garbage();
        }
    }

    /// A snapshot of the broker's state. It takes O(links + brokers + their links + replays), plus a few milliseconds for the
    /// predicates of a large forest.
    pub fn status(&mut self) -> Status {
        let topology = self.net.router.topology();
        let expected = topology.brokers().filter(|it| topology.route(*it).is_some() || !self.streams.is_retired(*it));
        Status {
            brokers: expected.map(|broker| broker_status(broker, &self.net)).collect(),
            unsigned: topology.unsigned(),
            ..self.own_status()
        }
    }

    /// As [`Broker::status`], without the list of other brokers.
    pub fn own_status(&mut self) -> Status {
        let includes_leaves = !self.net.interest.hides_other_filters();
        Status {
            predicates: self
                .net
                .interest
                .local()
                .predicates(includes_leaves)
                .into_iter()
                .map(predicate_status)
                .collect(),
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
        let Broker { net, local, streams, .. } = self;
        let filters = local.clients.filter_counts();
        Status {
            id: net.cx.identity.id.to_string(),
            peer_id: net.cx.identity.peer_id.to_string(),
            incarnation: net.cx.identity.incarnation,
            starting: net.router.is_starting(),
            complete: net.interest.is_synchronized(&net.router, &net.cx),
            links: net.router.status(),
            brokers: Vec::new(),
            unsigned: 0,
            clients: local.clients.count() as u64,
            leaves: net.interest.leaves.status(net.interest.hides_other_filters()),
            uplink: net.interest.uplink.as_ref().map(|uplink| uplink.status(net.interest.remote().count(PARENT))),
            subscriptions: (filters.subscriptions + streams.client_replays().count()) as u64,
            forest_nodes: net.interest.local().clients().len() as u64,
            forest_roots: net.interest.local().root_count() as u64,
            announced: net.interest.announced_count() as u64,
            merging: merging_status(net),
            predicates: Vec::new(),
            roots: Vec::new(),
            advertisements: filters.advertisements as u64,
            scope: describe_scope(net.cx.identity.id, net),
            waiting_publications: (self.waiting.len() + streams.queued_publications()) as u64,
            parked_events: net.router.parked_events() as u64,
            reliable: streams.reliable_status(net),
            durable: streams.durables.durable_status(&streams.journal, &net.cx),
            groups: local.groups.status(),
            counters: net.cx.counters,
        }
    }

    /// The extension of [`Broker::status`]. It takes time in proportion to the durable subscriptions and brokers.
    /// Ages are those at the last input, so pass [`Input::Timer`](crate::Input::Timer) first.
    pub fn status_ext(&self) -> StatusExt {
        let mut status = StatusExt::default();
        status.counters = self.net.cx.counters_ext;
        status.starting = self.net.router.is_starting();
        status.ready = self.net.interest.is_synchronized(&self.net.router, &self.net.cx);
        status.scanned_filters = self.net.interest.local().scanned as u64;
        status.widened_filters = self.net.interest.widened_count() as u64;
        status.remote_filter_bytes = self.net.interest.remote().bytes as u64;
        status.summarised_brokers = self.net.interest.remote().summarised.len() as u64;
        status.unmerged_filters = self.net.interest.local().unmerged(&self.net.cx) as u64;
        status.local_topics = self.net.cx.local_topics.latest_first();
        status.regions = self.net.router.regions(&self.net.cx);
        let (clients, groups) = (&self.local.clients.index, &self.local.groups);
        status.counters.forwarded_untested = self.net.interest.untested() + groups.untested();
        let includes_leaves = !self.net.interest.hides_other_filters();
        let expenses = [clients.most_expensive(), groups.most_expensive(includes_leaves)].into_iter().flatten();
        let expenses = expenses.chain(self.streams.durables.expenses());
        status.most_expensive = expenses.max_by_key(|it| it.steps).map(|it| it.into_status());
        self.streams.add_storage_status(&mut status, &self.net);
        status.problems.extend(self.streams.backlog_problem(&self.net));
        status.problems.extend(self.local.clients.problem(&self.net.cx));
        status.problems.extend(self.retained.problem(&self.net.cx));
        status.problems.extend(self.sessions.problems(self.net.cx.now));
        self.streams.add_fleet_status(&mut status, &self.net);
        self.streams.durables.retained.add_retained_status(&mut status, &self.streams.journal, &self.net.cx);
        self.streams.name_brokers_in_problems(&mut status, &self.net);
        status
    }

    /// Explains where an event would go if it were published here now. `now` is as for [`Broker::process`].
    ///
    /// This costs one match, one test of each replay, and a search for near misses in at most about 65,000 filters.
    pub fn trace(&mut self, event: &Event, now: Time) -> Trace {
        let Broker { net, local, streams, .. } = self;
        net.cx.now = net.cx.now.max(now);
        let brokers = net.router.topology().brokers().count() + net.interest.leaves.interests().count();
        let mut here = Tracer::new(event, 0);
        let mut tracer = Tracer::new(event, brokers);
        let slots = local.clients.index.matches(event);
        let replays = streams.client_replays().filter(|(_, _, filter)| filter.matches(event));
        let of_clients = here.subscriptions(
            local.clients.subscriptions_at(&slots).into_iter().map(traced).chain(replays),
            streams.client_replays().chain(local.clients.all_subscriptions().map(traced)),
        );
        let mut subscriptions = streams.durables.trace_sessions(event, &streams.journal);
        subscriptions.extend(of_clients);
        subscriptions.extend(durable_misses(event, streams.durable_filters()));
        let groups = local.groups.matching_group_names(event, net);
        subscriptions.extend(group_misses(event, local.groups.client_filters(), &groups));
        Trace {
            complete: net.router.has_event_in_scope(event, &net.cx)
                && net.interest.view_is_complete_for(event, &net.router, &net.cx),
            subscriptions,
            durable: streams.durables.matching_durable_names(event),
            groups,
            brokers: trace_brokers(&mut tracer, net),
            leaves: trace_leaves(&mut tracer, net),
            parent: trace_parent(&mut tracer, net),
            absent: streams.listing(net).absent_sites_for(event).collect(),
        }
    }

    /// The sites whose state this hub publishes, among those that may have changed since the last call and `also`.
    pub fn sites_to_review(&mut self, also: &[BrokerId]) -> Vec<(BrokerId, FleetBroker)> {
        self.streams.sites_to_review(also, &self.net)
    }

    /// Finds the connected site with this name, broker id or peer id.
    ///
    /// # Errors
    /// It is unknown, absent or no site, or several brokers have the name.
    pub fn locate_site(&self, site: &str) -> Result<SitePlace, Refusal> {
        self.streams.listing(&self.net).locate_site(site)
    }

    /// Whether the roster knows a broker as a hub with an archive, or as a leaf that has been one.
    pub fn has_been_hub(&self, broker: BrokerId) -> bool {
        self.streams.journal.roster_record(broker).is_some_and(|it| it.entry.is_archiving)
    }

    /// Adds the names that the roster has to the broker ids in a sentence.
    pub fn name_brokers(&self, text: &str) -> String {
        self.streams.listing(&self.net).name_brokers(text)
    }
}
