//! Simulated clients, their requests and the handling of replies.
//!
//! A client runs on its broker's machine, so requests and replies take no time. After a restart of its broker, it
//! reconnects and restores its subscriptions under the same names.

mod admin;
pub(crate) mod consumer;
mod delivery_check;
mod groups;
mod handles;
mod keys;
pub(crate) mod probes;
mod producers;
mod seek;
mod stalls;
mod steady;

use crate::experiment::compare::workload::WorkloadEntry;
use crate::oracle::durable::DurableId;
use crate::oracle::groups::Member;
use crate::world::clients::consumer::{Consumer, DurableRequest};
use crate::world::clients::groups::Memberships;
use crate::world::clients::producers::Producer;
use crate::{Verdict, World};
use enroute_broker::Input;
use enroute_filter::{Event, Filter};
use enroute_types::{ClientId, Command, EventId, Mode, Purpose, Refusal, RejectionKind, Reply, RequestId, Time};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A client, across all its connections.
#[derive(Default)]
pub(crate) struct Client {
    pub(crate) name: Arc<str>,
    /// The index of its broker.
    pub(crate) host: usize,
    pub(crate) session: Option<ClientId>,
    last_request: u64,
    /// The names of the subscription handles that its current connection has defined.
    handles: BTreeMap<u32, Arc<str>>,
    /// Whether it has published without an advertisement. That widens its broker's scope to "anything" until it
    /// disconnects or advertises.
    pub(crate) publishes_anything: bool,
    /// The subscriptions to restore after a reconnect, by name.
    pub(crate) subscriptions: BTreeMap<Arc<str>, Filter>,
    pub(crate) advertisements: BTreeMap<Arc<str>, Filter>,
    pub(crate) consumer: Consumer,
    pub(crate) memberships: Memberships,
    pub(crate) producer: Producer,
    pub(crate) queue: stalls::Queue,
    /// Whether a scenario step has disconnected it.
    away: bool,
}

/// The handle of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    client: ClientId,
    request: RequestId,
}

/// The context of a request that awaits its reply.
#[derive(Clone, Debug)]
pub(crate) enum PendingRequest {
    Subscription {
        number: u64,
        asked: Time,
    },
    Withdrawal {
        client: usize,
        name: Arc<str>,
    },
    Advertisement {
        asked: Time,
    },
    /// `allowed` says whether the event matches the client's advertisements.
    Publication {
        number: usize,
        host: usize,
        allowed: bool,
    },
    Durable(DurableRequest),
    /// The retirement of a broker, which is refused at a leaf and for a broker that is online.
    Retirement,
    /// The retirement of this broker without force.
    Dispensing(usize),
    /// A wait for the upload of the events that a leaf had acknowledged at the oracle's moment `asked`.
    Upload {
        host: usize,
        asked: u64,
    },
    /// A lookup of a durable subscription's home. `calm_at` is the time of the request, if the network had converged.
    Home {
        client: usize,
        name: Arc<str>,
        calm_at: Option<Time>,
        /// The oracle's moment of the request.
        asked: u64,
    },
    /// A client joins a group.
    Member(Member),
    /// A client claims its producer id.
    Producer {
        client: usize,
    },
    /// A replay is active.
    Replay {
        client: usize,
        placed: Time,
    },
    /// A request whose reply needs no check, such as a group acknowledgement.
    Done,
}

impl PendingRequest {
    /// The broker that replies even after the client has disconnected. A broker still sends a client's publications
    /// once it is synchronised, and completes pending writes.
    fn replier_after_disconnect(&self) -> Option<usize> {
        match self {
            PendingRequest::Publication { host, .. } => Some(*host),
            PendingRequest::Durable(about) if about.is_answered_after_disconnect() => Some(about.host()),
            _ => None,
        }
    }
}

/// All clients by number, with their connections and requests.
#[derive(Default)]
pub(crate) struct Clients {
    all: Vec<Client>,
    /// The clients of each broker.
    by_host: BTreeMap<usize, Vec<usize>>,
    /// The client of each open connection.
    sessions: BTreeMap<ClientId, usize>,
    last_session: u64,
    /// The unconfirmed seeks. Their subscriptions accept no other change, except for a deletion.
    seeks: BTreeMap<DurableId, seek::PendingSeek>,
    keys: keys::Keys,
    /// The requests that await a reply.
    pub(super) open: BTreeMap<Ticket, PendingRequest>,
    /// The replies that [`World::await_answer`] can still collect.
    pub(super) replies: BTreeMap<Ticket, Reply>,
}

impl Deref for Clients {
    type Target = [Client];

    fn deref(&self) -> &[Client] {
        &self.all
    }
}

impl DerefMut for Clients {
    fn deref_mut(&mut self) -> &mut [Client] {
        &mut self.all
    }
}

impl Clients {
    /// The client of an open connection.
    pub(crate) fn of(&self, session: ClientId) -> Option<usize> {
        self.sessions.get(&session).copied()
    }

    /// The clients of a broker.
    pub(crate) fn at(&self, host: usize) -> Vec<usize> {
        self.by_host.get(&host).cloned().unwrap_or_default()
    }

    pub(crate) fn are_all_connected(&self) -> bool {
        self.sessions.len() == self.all.len()
    }

    /// Allocates the id of a connection.
    pub(crate) fn new_connection(&mut self) -> ClientId {
        self.last_session += 1;
        ClientId(self.last_session)
    }

    /// The broker of each client.
    pub(crate) fn homes(&self) -> Vec<usize> {
        self.all.iter().map(|client| client.host).collect()
    }

    pub(crate) fn durable_id(&self, client: usize, name: &str) -> DurableId {
        (self.all[client].host, name.into())
    }

    /// Registers a request on a client's connection, if it has one.
    fn begin_request(&mut self, client: usize, answer: PendingRequest) -> Option<Ticket> {
        let client = &mut self.all[client];
        let session = client.session?;
        client.last_request += 1;
        let ticket = Ticket { client: session, request: RequestId(client.last_request) };
        self.open.insert(ticket, answer);
        Some(ticket)
    }
}

impl World {
    /// Adds a client to a broker and connects it if the broker is up. Clients are numbered from 0.
    pub fn add_client(&mut self, name: &str, host: usize) -> usize {
        let client = self.clients.len();
        self.clients.all.push(Client { name: name.into(), host, ..Client::default() });
        self.clients.by_host.entry(host).or_default().push(client);
        self.oracle.history.add_client();
        self.on_connect(client, self.hosts[host].generation);
        client
    }

    /// The number of clients.
    pub fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// The number of the client with this name.
    pub fn client(&self, name: &str) -> Option<usize> {
        self.clients.iter().position(|client| *client.name == *name)
    }

    /// The names of a client's subscriptions.
    pub fn subscriptions(&self, client: usize) -> Vec<Arc<str>> {
        self.clients[client].subscriptions.keys().cloned().collect()
    }

    /// The names of a client's advertisements.
    pub fn advertisements(&self, client: usize) -> Vec<Arc<str>> {
        self.clients[client].advertisements.keys().cloned().collect()
    }

    /// A client's delivery counts as of the last [`World::settle`].
    pub fn verdict(&self, client: usize) -> Verdict {
        self.oracle.history.verdicts()[client]
    }

    /// The sum of all clients' verdicts.
    pub fn total(&self) -> Verdict {
        self.oracle.history.total()
    }

    pub(crate) fn on_connect(&mut self, client: usize, generation: u64) {
        let host = self.clients[client].host;
        if self.hosts[host].generation != generation
            || !self.hosts[host].is_serving()
            || self.clients[client].session.is_some()
        {
            return;
        }
        if self.clients[client].away {
            return;
        }
        let session = self.clients.new_connection();
        self.clients[client].publishes_anything = false;
        self.clients[client].session = Some(session);
        self.clients.sessions.insert(session, client);
        self.feed(host, Input::ClientConnected { client: session });
        self.negotiate_handles(client, session);
        for (name, filter) in self.clients[client].advertisements.clone() {
            self.advertise(client, &name, filter);
        }
        for (name, filter) in self.clients[client].subscriptions.clone() {
            self.subscribe(client, &name, filter);
        }
        self.send_seeks(client);
        self.reattach(client);
        self.rejoin(client);
        self.resume_replay(client);
        self.resume_producer(client);
    }

    /// Disconnects the clients of a crashed broker.
    pub(crate) fn disconnect_clients(&mut self, host: usize) {
        for client in self.clients.at(host) {
            self.end_session(client);
            self.clients[client].producer.abandon();
        }
        // Their pending requests will never be answered.
        self.clients.open.retain(|_, answer| answer.replier_after_disconnect() != Some(host));
    }

    /// Ends the connections of the clients of a broker that is leaving, and returns them. The clients connect again
    /// when it starts.
    pub(crate) fn dismiss_clients(&mut self, host: usize) -> Vec<ClientId> {
        self.clients.at(host).into_iter().filter_map(|client| self.end_session(client)).collect()
    }

    fn end_session(&mut self, client: usize) -> Option<ClientId> {
        self.oracle.note_disconnect(self.home_of(client)?);
        let session = self.clients[client].session.take()?;
        self.clients.sessions.remove(&session);
        if let Some(workload) = &mut self.workload {
            workload.disconnected(client, &self.clients[client]);
        }
        self.clients
            .open
            .retain(|ticket, answer| ticket.client != session || answer.replier_after_disconnect().is_some());
        self.oracle.history.session_ends(client);
        self.detach(client, session);
        self.end_memberships(client);
        self.oracle.replays.disconnect(client);
        self.clients[client].producer.disconnect();
        self.clients[client].queue.end_stall();
        Some(session)
    }

    /// Disconnects a client until [`World::connect`].
    pub fn disconnect(&mut self, client: usize) {
        self.clients[client].away = true;
        self.oracle.disturb();
        if let Some(session) = self.end_session(client) {
            self.feed(self.clients[client].host, Input::ClientDisconnected { client: session });
        }
    }

    /// Reconnects a disconnected client and restores its subscriptions.
    pub fn connect(&mut self, client: usize) {
        if std::mem::take(&mut self.clients[client].away) {
            self.oracle.disturb();
            self.on_connect(client, self.hosts[self.clients[client].host].generation);
        }
    }

    /// Reconnects all disconnected clients.
    pub fn connect_all(&mut self) {
        for client in 0..self.clients.len() {
            self.connect(client);
        }
    }

    /// Adds or replaces a subscription. Returns `None` while the client is disconnected, and subscribes after the
    /// reconnect.
    pub fn subscribe(&mut self, client: usize, name: &str, filter: Filter) -> Option<Ticket> {
        self.oracle.disturb();
        let name: Arc<str> = name.into();
        self.clients[client].subscriptions.insert(name.clone(), filter.clone());
        self.clients[client].session?;
        self.note(|| WorkloadEntry::Subscribe { client, name: name.clone(), filter: filter.clone() });
        let number = self.oracle.history.request(client, name.clone(), filter.clone());
        // A suspended broker first handles the earlier publications, with the earlier filter.
        self.when_awake(self.clients[client].host, move |world| world.oracle.history.end_replaced(number));
        self.ask(client, PendingRequest::Subscription { number, asked: self.now }, Command::Subscribe { name, filter })
    }

    /// Withdraws a subscription.
    pub fn unsubscribe(&mut self, client: usize, name: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let name: Arc<str> = name.into();
        self.clients[client].subscriptions.remove(&name);
        self.clients[client].session?;
        self.note(|| WorkloadEntry::Unsubscribe { client, name: name.clone() });
        self.oracle.history.withdraw(client, &name);
        self.ask(client, PendingRequest::Withdrawal { client, name: name.clone() }, Command::Unsubscribe { name })
    }

    /// Withdraws all subscriptions of all clients.
    pub fn unsubscribe_all(&mut self) {
        for client in 0..self.clients.len() {
            for name in self.subscriptions(client) {
                self.unsubscribe(client, &name);
            }
        }
    }

    /// Adds or replaces an advertisement, in the manner of [`World::subscribe`].
    pub fn advertise(&mut self, client: usize, name: &str, filter: Filter) -> Option<Ticket> {
        self.oracle.disturb();
        let name: Arc<str> = name.into();
        self.clients[client].advertisements.insert(name.clone(), filter.clone());
        self.clients[client].publishes_anything = false;
        self.note_advertisements(client);
        self.ask(client, PendingRequest::Advertisement { asked: self.now }, Command::Advertise { name, filter })
    }

    /// Withdraws an advertisement.
    pub fn unadvertise(&mut self, client: usize, name: &str) -> Option<Ticket> {
        self.oracle.disturb();
        let name: Arc<str> = name.into();
        self.clients[client].advertisements.remove(&name);
        self.note_advertisements(client);
        self.ask(client, PendingRequest::Advertisement { asked: self.now }, Command::Unadvertise { name })
    }

    /// Publishes an event, with the publication's number as its payload. Returns `None` while the client is
    /// disconnected.
    pub fn publish(&mut self, client: usize, event: &Event) -> Option<Ticket> {
        self.publish_as(client, event, Mode::BestEffort)
    }

    /// Like [`World::publish`], with a delivery guarantee.
    pub fn publish_as(&mut self, client: usize, event: &Event, mode: Mode) -> Option<Ticket> {
        self.publish_for(client, event, Purpose::Event(mode))
    }

    pub(crate) fn publish_for(&mut self, client: usize, event: &Event, purpose: Purpose) -> Option<Ticket> {
        let (pending, event) = self.record_publication(client, event, purpose)?;
        let ticket = self.clients.begin_request(client, pending)?;
        let input = Input::PublishAs { client: ticket.client, request: ticket.request, purpose, event };
        self.feed(self.clients[client].host, input);
        Some(ticket)
    }

    /// Tells the oracle of a connected client's publication, and returns the numbered event.
    fn record_publication(
        &mut self,
        client: usize,
        event: &Event,
        purpose: Purpose,
    ) -> Option<(PendingRequest, Event)> {
        let Some(session) = self.clients[client].session else {
            self.oracle.skipped += 1;
            return None;
        };
        let host = self.clients[client].host;
        self.oracle.history.tick();
        // The oracle does not predict the paths to sessions, filter sets, readers and maps of retained messages.
        let is_message = self.mqtt.is_used() && event.get("topic").is_some();
        let is_predicted =
            !is_message && !self.filter_sets.is_used() && !self.readers.is_used() && !self.workers.is_used();
        let calm = self.oracle.calm && self.net.reaches_core(host) && is_predicted;
        let (number, event) = match purpose {
            Purpose::Event(Mode::Reliable) => self.oracle.publish_reliably(client, host, false, self.now, event),
            Purpose::Event(Mode::Durable) | Purpose::Numbered(_) => {
                self.oracle.publish_reliably(client, host, true, self.now, event)
            }
            _ => {
                let (number, event) = self.oracle.publish(client, host, self.now, calm, self.core_ancestors(), event);
                self.oracle.record_flooding(number, self.net.graph_with_leaves().flooding(host));
                (number, event)
            }
        };
        if !self.clients.are_all_connected() {
            self.note_disconnected_subscribers(number, host, &event);
        }
        if matches!(purpose, Purpose::Request(_)) {
            self.oracle.requests.ask(number, session);
        }
        self.clients[client].publishes_anything |= self.clients[client].advertisements.is_empty();
        let advertised = &self.clients[client].advertisements;
        let allowed = advertised.is_empty() || advertised.values().any(|filter| filter.matches(&event));
        if allowed {
            self.note_links();
            self.note(|| WorkloadEntry::Publish { client, event: event.clone() });
        }
        Some((PendingRequest::Publication { number, host, allowed }, event))
    }

    /// Sends a client's reply to a request.
    pub(crate) fn send_response(&mut self, client: usize, to: EventId, event: Event) {
        let Some(Ticket { client: session, request }) = self.clients.begin_request(client, PendingRequest::Done) else {
            return;
        };
        let input = Input::PublishAs { client: session, request, purpose: Purpose::Answer(to), event };
        self.feed(self.clients[client].host, input);
    }

    /// Sends a command, if the client is connected.
    pub(crate) fn ask(&mut self, client: usize, answer: PendingRequest, command: Command) -> Option<Ticket> {
        let ticket = self.clients.begin_request(client, answer)?;
        if let Command::Replay { .. } = command {
            self.audit_replay_request(ticket.client);
        }
        self.feed(
            self.clients[client].host,
            Input::Command { client: ticket.client, request: ticket.request, command },
        );
        Some(ticket)
    }

    /// Like [`World::ask`], for a command that a node handles alone.
    pub(super) fn ask_alone(&mut self, client: usize, answer: PendingRequest, command: Command) -> Option<Ticket> {
        let ticket = self.clients.begin_request(client, answer)?;
        let input = Input::Command { client: ticket.client, request: ticket.request, command };
        self.feed_alone(self.clients[client].host, input);
        Some(ticket)
    }

    pub(crate) fn note(&mut self, asked: impl FnOnce() -> WorkloadEntry) {
        if let Some(workload) = &mut self.workload {
            workload.asked.push(asked());
        }
    }

    /// Handles a notification, or a reply with stored data.
    pub(crate) fn on_data(&mut self, client: ClientId, request: RequestId, reply: &Reply) {
        match reply {
            Reply::Duplicate(id) => {
                let pending = self.clients.open.remove(&Ticket { client, request });
                self.on_duplicate(pending, *id);
            }
            Reply::Bookmark { ids, .. } => {
                if let Some(client) = self.clients.of(client) {
                    self.oracle.replays.bookmark(client, ids, self.now);
                }
            }
            // A retirement waits for the disk, which can outlast its client.
            Reply::Fleet(_) if !self.clients.sessions.contains_key(&client) => {}
            Reply::Synced(_) => self.on_reply(client, request, reply.clone()),
            Reply::Count(_) | Reply::Fleet(_) => self.on_reply(client, request, Reply::Stored),
            _ => self.complain(format!("an unexpected reply: {reply:?}")),
        }
    }

    pub(crate) fn on_reply(&mut self, client: ClientId, request: RequestId, reply: Reply) {
        let ticket = Ticket { client, request };
        let Some(answer) = self.clients.open.remove(&ticket) else {
            // A reply that waits for the disk is sent even if the client has disconnected meanwhile.
            let may_be_late =
                matches!(reply, Reply::Publisher { .. } | Reply::Home(_) | Reply::Synced(_) | Reply::Refused(_));
            if may_be_late && !self.clients.sessions.contains_key(&client) {
                return;
            }
            return self.complain(format!("a reply without a request: {client:?}, {request:?}, {reply:?}"));
        };
        if let PendingRequest::Publication { number, host, .. } = answer
            && (self.on_produced(host, number, &reply) || self.on_keyed_reply(number, &reply))
        {
            return;
        }
        match (&answer, &reply) {
            (PendingRequest::Retirement, Reply::Stored | Reply::Refused(_)) => {}
            (PendingRequest::Dispensing(_), Reply::Refused(_)) => self.oracle.history.count("retirements_refused"),
            (&PendingRequest::Dispensing(host), Reply::Stored) => _ = self.oracle.absences.dispensed.insert(host),
            (&PendingRequest::Upload { host, asked }, Reply::Stored) => self.check_confirmed_upload(host, asked),
            (&PendingRequest::Upload { host, asked }, Reply::Synced(_)) => self.check_sync(host, asked),
            (&PendingRequest::Upload { host, .. }, Reply::Refused(refusal)) => self.note_failed_call(host, refusal),
            (&PendingRequest::Subscription { number, asked }, Reply::InForce { .. }) => {
                self.check_prompt_reply(client, "a subscription", asked, self.settings.config.subscribe_wait);
                self.oracle.history.answer(number, true);
                self.queue_probe(number);
            }
            (&PendingRequest::Advertisement { asked }, Reply::InForce { .. }) => {
                self.check_prompt_reply(client, "an advertisement", asked, self.settings.config.publish_wait);
            }
            (PendingRequest::Withdrawal { client, name }, Reply::Withdrawn) => {
                self.oracle.history.withdrawn(*client, name)
            }
            (PendingRequest::Publication { number, host, allowed: true }, Reply::Published(receipt)) => {
                self.oracle.answered(*number, *receipt, self.now);
                self.note_receipt(*host, *number);
                if self.oracle.reliable.get(*number).is_none() {
                    self.check_published(*host, *number, receipt.id);
                }
                if let Some(workload) = &mut self.workload {
                    workload.answered(receipt.id, *host);
                }
            }
            (PendingRequest::Publication { number, allowed: false, .. }, Reply::Refused(Refusal::NotAdvertised))
            | (PendingRequest::Publication { number, .. }, Reply::Refused(Refusal::Leaf)) => {
                self.oracle.refused(*number, self.now);
            }
            (&PendingRequest::Publication { number, host, .. }, Reply::Refused(refusal))
                if refusal.rejection().is_some_and(|rejection| rejection.kind == RejectionKind::LogFull)
                    && self.refuses_when_full(host) =>
            {
                self.oracle.refused(number, self.now);
            }
            (&PendingRequest::Producer { client }, reply) => self.on_producer_claimed(client, reply),
            (&PendingRequest::Replay { client, placed }, Reply::InForce { .. } | Reply::Partial { .. }) => {
                self.oracle.replays.confirm(client, placed, self.oracle.history.moment());
            }
            // The log may have stored the event, which is then delivered after a restart.
            (&PendingRequest::Publication { host, .. }, Reply::Refused(Refusal::StorageFailed { .. }))
                if self.hosts[host].disk.has_failed() => {}
            (&PendingRequest::Publication { number, host, .. }, Reply::Refused(_))
                if self.may_lack_evidence(number) =>
            {
                self.oracle.gap_causes.declared.insert(host);
                self.oracle.refused(number, self.now);
            }
            (&PendingRequest::Subscription { number, .. }, Reply::Partial { .. }) => {
                self.oracle.history.answer(number, false);
                self.metrics.partial += 1;
            }
            (PendingRequest::Advertisement { .. }, Reply::Withdrawn | Reply::Partial { .. }) => {}
            (PendingRequest::Member(member), Reply::InForce { .. }) => {
                self.oracle.groups.answered(member, self.oracle.history.moment());
            }
            (PendingRequest::Member(_), Reply::Partial { .. }) => self.metrics.partial += 1,
            // A member that has left meanwhile has nothing to acknowledge, so a refusal is valid.
            (PendingRequest::Done, Reply::Withdrawn | Reply::Stored | Reply::Published(_) | Reply::Refused(_)) => {}
            (PendingRequest::Home { client, name, calm_at, asked }, reply) => {
                if *reply == Reply::Home(None) {
                    self.check_no_home(self.clients[*client].host, name, *asked);
                }
                self.on_home(*client, name, *calm_at, reply);
            }
            (PendingRequest::Durable(about), reply) => self.on_durable_reply(client, about, reply),
            _ => self.complain(format!("an unexpected reply: {answer:?}, {reply:?}")),
        }
        if !matches!(answer, PendingRequest::Publication { .. }) {
            self.clients.replies.insert(ticket, reply);
        }
    }
}
