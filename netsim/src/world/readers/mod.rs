//! Readers: applications with one subscription each, which reconnect and acknowledge by themselves. Each sends the
//! commands that the client library or a gateway sends for its [`ReaderKind`]. The
//! [contract](crate::oracle::contract) judges them.

mod check;
mod session;
mod tally;

use super::driver::has_data;
use crate::oracle::contract::ReaderModel;
use crate::oracle::durable::DurableId;
use crate::oracle::reliable::ReliableEvent;
use crate::{ReaderKind, World};
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter};
use enroute_types::{BrokerId, ClientId, Command, Delivery, Reply};
use session::{Reader, Request};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time for which a reader collects events before it acknowledges them, unless they fill its window.
const ACK_DELAY: Duration = Duration::from_millis(300);

/// The readers of a world.
#[derive(Default)]
pub(crate) struct Readers {
    by_name: BTreeMap<Arc<str>, Reader>,
    /// The reader of each connection so far.
    connections: BTreeMap<ClientId, Arc<str>>,
    /// Whether the report leaves them out. Counting their events takes time.
    pub(crate) are_unlisted: bool,
}

/// The fixed properties of a reader.
pub(crate) struct ReaderPlan {
    pub(crate) name: Arc<str>,
    pub(crate) kind: ReaderKind,
    pub(crate) filter: Filter,
    pub(crate) from_start: bool,
}

impl ReaderPlan {
    /// The name of its subscription, by which a broker recognises a table.
    fn subscription(&self) -> Arc<str> {
        if self.kind == ReaderKind::Table { format!("enroute.table.{}", self.name).into() } else { self.name.clone() }
    }
}

impl Readers {
    pub(crate) fn is_used(&self) -> bool {
        !self.by_name.is_empty()
    }

    pub(crate) fn owns(&self, client: ClientId) -> bool {
        self.connections.contains_key(&client)
    }

    /// The brokers of all readers.
    pub(crate) fn homes(&self) -> impl Iterator<Item = usize> {
        self.by_name.values().map(|it| it.host)
    }

    /// Whether a reader at a broker wants an event.
    pub(crate) fn wants(&self, host: usize, event: &Event) -> bool {
        self.by_name.values().any(|it| it.host == host && it.plan.filter.matches(event))
    }

    /// Whether a reader at a broker has asked for earlier events.
    pub(crate) fn reads_past(&self, host: usize) -> bool {
        self.by_name.values().any(|it| it.host == host && it.reads_past())
    }

    /// Whether a reader has had a source's delay on a subscription that has ended.
    pub(crate) fn has_orphaned_delay(&self, client: ClientId, source: BrokerId) -> bool {
        let delay = self.connections.get(&client).and_then(|name| self.by_name[name].delays.get(&source));
        delay.is_some_and(|it| it.is_orphaned)
    }

    pub(crate) fn has_stored(&self, host: usize) -> bool {
        self.by_name.values().any(|it| it.host == host && it.plan.kind.is_stored())
    }

    /// The stored subscriptions that were confirmed before a publication and match it.
    pub(crate) fn owed(&self, number: usize, event: &ReliableEvent) -> impl Iterator<Item = DurableId> {
        let stored = self.by_name.values().filter(|it| it.plan.kind.is_stored());
        let owed = stored.filter(move |it| it.model.precedes(number) && it.plan.filter.matches(&event.event));
        owed.map(|it| (it.host, it.plan.subscription()))
    }

    /// The reader whose current connection this is.
    fn on(&mut self, client: ClientId) -> Option<&mut Reader> {
        self.by_name.get_mut(self.connections.get(&client)?).filter(|it| it.connection.id == Some(client))
    }
}

impl World {
    pub(crate) fn start_reader(&mut self, host: usize, plan: ReaderPlan) {
        let name = plan.name.clone();
        let model = if plan.from_start { ReaderModel::from_start() } else { ReaderModel::default() };
        self.readers.by_name.insert(name.clone(), Reader::new(plan, host, model, self.now));
        self.connect_reader(&name);
    }

    /// Disconnects a reader, and connects it to a broker after a while.
    pub(crate) fn reconnect_reader(&mut self, name: String, host: Option<usize>, after: Duration) {
        if let Some(reader) = self.disconnect_reader(&name) {
            reader.host = host.unwrap_or(reader.host);
        }
        self.later(after, Box::new(move |world| world.connect_reader(&name)));
    }

    /// Moves a reader's durable subscription to the oldest event.
    pub(crate) fn rewind_reader(&mut self, name: &str) {
        if let Some(reader) = self.disconnect_reader(name) {
            reader.rewind();
        }
        self.connect_reader(name);
    }

    /// Connects the readers of a broker that has started.
    pub(crate) fn resume_readers(&mut self, host: usize) {
        let mut names = Vec::new();
        for reader in self.readers.by_name.values_mut().filter(|it| it.host == host) {
            reader.disconnect();
            names.push(reader.plan.name.clone());
        }
        for name in names {
            self.connect_reader(&name);
        }
    }

    /// Ends the connections of the readers of a broker that is leaving, and returns them.
    pub(crate) fn dismiss_readers(&mut self, host: usize) -> Vec<ClientId> {
        self.readers.by_name.values_mut().filter(|it| it.host == host).filter_map(Reader::disconnect).collect()
    }

    fn disconnect_reader(&mut self, name: &str) -> Option<&mut Reader> {
        self.oracle.disturb();
        let reader = self.readers.by_name.get_mut(name)?;
        if let (host, Some(client)) = (reader.host, reader.disconnect()) {
            self.feed(host, Input::ClientDisconnected { client });
        }
        self.readers.by_name.get_mut(name)
    }

    fn connect_reader(&mut self, name: &str) {
        // No handshake succeeds with a suspended machine, so a replay's age is computed afterwards.
        if let Some(host) = self.readers.by_name.get(name).map(|it| it.host).filter(|host| self.is_suspended(*host)) {
            let name = name.to_owned();
            return self.when_awake(host, move |world| world.connect_reader(&name));
        }
        let can_connect = |it: &&mut Reader| it.connection.id.is_none() && self.hosts[it.host].leaves_until.is_none();
        let Some(reader) = self.readers.by_name.get_mut(name).filter(can_connect) else { return };
        let (host, client) = (reader.host, self.clients.new_connection());
        let requests = reader.connect(client);
        self.readers.connections.insert(client, name.into());
        self.oracle.disturb();
        self.feed(host, Input::ClientConnected { client });
        for request in requests {
            self.send_from_reader(client, request);
        }
    }

    fn send_from_reader(&mut self, client: ClientId, purpose: Request) {
        let Some(host) = self.readers.on(client).map(|reader| reader.host) else { return };
        // A request's window of time ends when its broker reads it.
        let arrival = self.awake_at(host);
        let Some(reader) = self.readers.on(client) else { return };
        let awaits_sources = reader.awaits_sources_after(&purpose);
        let (request, command) = reader.begin(purpose, arrival);
        let is_alone =
            !matches!(command, Command::Acknowledge { .. } | Command::Replay { .. } | Command::Subscribe { .. });
        let input = Input::Command { client, request, command };
        if is_alone {
            self.feed_alone(host, input)
        } else {
            self.feed(host, input)
        }
        if awaits_sources {
            self.send_from_reader(client, Request::AwaitSources);
        }
    }

    pub(crate) fn on_reader_output(&mut self, client: ClientId, output: Output) {
        if let Output::Reply { reply: Reply::SourceComplete(source), .. } = output {
            self.check_completion(client, source);
        }
        let is_local = match &output {
            Output::Deliver { delivery, .. } | Output::DeliverDurably { delivery, .. } => self.is_local(delivery),
            _ => false,
        };
        let Some(reader) = self.readers.on(client) else { return };
        let next = match output {
            Output::Reply { request, reply, .. } if has_data(&reply) => reader.on_data(request, reply),
            Output::Reply { request, reply, .. } => reader.on_reply(request, &reply, self.oracle.publications()),
            Output::Deliver { delivery, .. } => {
                reader.on_plain_delivery(&delivery, is_local, &mut self.oracle).map(|()| None)
            }
            Output::DeliverDurably { at, delivery, durable, .. } => {
                if !reader.has_unacknowledged() {
                    let acknowledge = move |world: &mut World| world.acknowledge_for_reader(client);
                    self.scheduler.defer(self.now + ACK_DELAY, Box::new(acknowledge));
                }
                let source = self.hosts.iter().position(|it| it.id == delivery.id.origin);
                let is_between_leaves = self.net.is_leaf(reader.host) && source.is_some_and(|it| self.net.is_leaf(it));
                let is_early = is_local || !durable && is_between_leaves && !reader.plan.kind.is_stored();
                reader.on_delivery(at, &delivery, durable, is_early, &mut self.oracle).map(|()| None)
            }
            Output::Gap { gap, .. } => return reader.on_gap(gap, self.now, self.oracle.history.moment()),
            Output::CaughtUp { .. } => {
                reader.connection.is_caught_up = true;
                return;
            }
            output => Err(format!("got an unexpected output: {output:?}")),
        };
        let is_window_full = reader.is_window_full();
        match next {
            Ok(Some(request)) => self.send_from_reader(client, request),
            Ok(None) => {}
            Err(violation) => {
                let subject = reader.describe(&self.hosts);
                self.complain(format!("{subject} {violation}"));
            }
        }
        if is_window_full {
            self.acknowledge_for_reader(client);
        }
    }

    fn is_local(&mut self, delivery: &Delivery) -> bool {
        let number = self.oracle.number(delivery.id, &delivery.event);
        number.and_then(|it| self.oracle.reliable.get(it)).is_some_and(|event| self.site_of_local(event).is_some())
    }

    fn acknowledge_for_reader(&mut self, client: ClientId) {
        for request in self.readers.on(client).map(Reader::acknowledge).unwrap_or_default() {
            self.send_from_reader(client, request);
        }
    }
}
