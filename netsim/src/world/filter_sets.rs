//! The users of filter sets. A broker's set has an editor, which repeats an edit that a crash has interrupted, and two
//! workers, which reject some messages, fail some names of others, and sometimes crash. Some rejections name a delay.

use crate::World;
use crate::oracle::filter_sets::SetOracle;
use crate::oracle::history::number_of;
use crate::oracle::require;
use crate::oracle::retries::{Retries, draw_retry};
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_filter::{Event, Filter, Limits};
use enroute_types::{
    Attachment, ClientId, Command, ConsumerLimits, Delivery, DurableCommand, DurableOptions, Nack, NameHash,
    NamedFilter, Position, Refusal, Reply, RequestId, SetCommand,
};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const WORKERS: usize = 2;
const MAX_WORK_MS: u64 = 200;
/// The time in which a repaired network must deliver all matches.
const DRAIN_TIME: Duration = Duration::from_secs(120);

/// The filter sets of a world, by broker.
#[derive(Default)]
pub(crate) struct FilterSets {
    sets: BTreeMap<usize, Set>,
    /// All connections so far.
    connections: BTreeSet<ClientId>,
    /// The purposes of all requests, by number.
    requests: Vec<Request>,
}

#[derive(Default)]
struct Set {
    oracle: SetOracle,
    retries: Retries,
    /// The unconfirmed edits. Only the first is in flight.
    edits: VecDeque<(Arc<str>, Option<Filter>)>,
    /// The editor's connection, while it has nothing in flight.
    idle_editor: Option<ClientId>,
    /// The connections to the broker's current run.
    connections: BTreeSet<ClientId>,
}

#[derive(Clone, Debug)]
enum Request {
    Create,
    Edit,
    Confirm,
    Acknowledge(Vec<(Position, Arc<str>)>),
    /// Rejects a message, apart from the names that are done.
    FailNames {
        at: Position,
        done: Vec<(Position, Arc<str>)>,
    },
    Other,
}

impl Set {
    /// Records a worker's success with some names, and returns each with its message.
    fn process(&mut self, at: Position, names: Vec<Arc<str>>) -> Vec<(Position, Arc<str>)> {
        let names: Vec<_> = names.into_iter().map(|name| (at, name)).collect();
        self.oracle.processed.extend(names.clone());
        names
    }
}

impl FilterSets {
    pub(crate) fn is_used(&self) -> bool {
        !self.sets.is_empty()
    }

    pub(crate) fn owns(&self, client: ClientId) -> bool {
        self.connections.contains(&client)
    }

    fn at(&mut self, host: usize) -> &mut Set {
        self.sets.entry(host).or_insert_with(|| Set { oracle: SetOracle::new(host), ..Set::default() })
    }

    fn request(&mut self, purpose: Request) -> RequestId {
        self.requests.push(purpose);
        RequestId(self.requests.len() as u64)
    }
}

fn name_of(host: usize) -> Arc<str> {
    format!("set-{host}").into()
}

/// Creates a set whose messages never become dead letters, which the other oracles would not expect.
fn create() -> SetCommand {
    let mut options = DurableOptions::default();
    (options.max_attempts, options.max_backoff) = (Some(u8::MAX), Some(Duration::from_secs(1)));
    SetCommand::Create { within: None, options }
}

impl World {
    /// Puts or removes a filter, after the earlier edits of this broker's set.
    pub(crate) fn edit_set(&mut self, host: usize, name: &str, filter: Option<Filter>) {
        let is_new = !self.filter_sets.sets.contains_key(&host);
        self.filter_sets.at(host).edits.push_back((name.into(), filter));
        if is_new {
            self.resume_set(host);
        } else if let Some(editor) = self.filter_sets.at(host).idle_editor.take() {
            self.send_next_edit(host, editor);
        }
    }

    /// Connects the editor to a broker that has started, if that has a set.
    pub(crate) fn resume_set(&mut self, host: usize) {
        let Some(set) = self.filter_sets.sets.get_mut(&host) else { return };
        (set.idle_editor, set.connections) = Default::default();
        set.retries = Retries::default();
        let editor = self.connect_to_set(host);
        self.send_to_set(host, editor, Request::Create, create());
    }

    fn connect_to_set(&mut self, host: usize) -> ClientId {
        let client = self.clients.new_connection();
        self.filter_sets.connections.insert(client);
        self.filter_sets.at(host).connections.insert(client);
        self.feed(host, Input::ClientConnected { client });
        client
    }

    fn send_to_set(&mut self, host: usize, client: ClientId, purpose: Request, command: SetCommand) {
        let command = Command::FilterSet { name: name_of(host), command: Box::new(command) };
        let request = self.filter_sets.request(purpose);
        self.oracle.disturb();
        self.feed_alone(host, Input::Command { client, request, command });
    }

    fn send_next_edit(&mut self, host: usize, editor: ClientId) {
        let set = self.filter_sets.at(host);
        let Some((name, filter)) = set.edits.front().cloned() else {
            set.idle_editor = Some(editor);
            return;
        };
        self.oracle.history.tick();
        set.oracle.edit(&name, filter.clone(), self.oracle.history.moment());
        let command = match filter {
            Some(filter) => SetCommand::Put(vec![NamedFilter::new(name, filter)].into()),
            None => SetCommand::Remove { name },
        };
        self.send_to_set(host, editor, Request::Edit, command);
    }

    fn start_set_worker(&mut self, host: usize) {
        let (client, request) = (self.connect_to_set(host), self.filter_sets.request(Request::Other));
        let mut attachment = Attachment::default();
        attachment.shared = Some(ConsumerLimits { at_once: 2, within: None });
        let command = Command::Durable { name: name_of(host), command: DurableCommand::Attach(attachment) };
        self.feed_alone(host, Input::Command { client, request, command });
    }

    pub(crate) fn on_set_output(&mut self, host: usize, client: ClientId, output: Output) {
        match output {
            _ if !self.filter_sets.at(host).connections.contains(&client) => {}
            Output::DeliverDurably { at, delivery, .. } => self.on_set_message(host, client, at, &delivery),
            // The client waits for the broker's restart.
            Output::Reply { request, reply: Reply::Refused(Refusal::StorageFailed { .. }), .. } => {
                if let Request::FailNames { at, .. } = self.filter_sets.requests[request.0 as usize - 1] {
                    self.filter_sets.at(host).retries.withdraw(at);
                }
            }
            // Only the oracle's count of the backlog excuses a missing match.
            Output::Gap { .. } => {}
            Output::Reply { request, reply: Reply::Stored | Reply::InForce { .. } | Reply::Partial { .. }, .. }
            | Output::Reply { request, reply: Reply::Count(_) | Reply::RefusedFilters(_), .. } => {
                self.on_set_reply(host, client, self.filter_sets.requests[request.0 as usize - 1].clone());
            }
            output => self.complain(format!("an unexpected output for a filter set: {output:?}")),
        }
    }

    fn on_set_reply(&mut self, host: usize, client: ClientId, purpose: Request) {
        let set = self.filter_sets.at(host);
        match purpose {
            Request::Create => {
                for _ in 0..WORKERS {
                    self.start_set_worker(host);
                }
                self.send_next_edit(host, client);
            }
            Request::Edit => self.send_to_set(host, client, Request::Confirm, SetCommand::Confirm),
            Request::Confirm => {
                let (name, _) = set.edits.pop_front().expect("an edit is in flight");
                set.oracle.confirm(&name, self.oracle.publications());
                self.oracle.history.count("set_edits");
                self.send_next_edit(host, client);
            }
            Request::Acknowledge(done) | Request::FailNames { done, .. } => set.oracle.acknowledged.extend(done),
            Request::Other => {}
        }
    }

    fn on_set_message(&mut self, host: usize, worker: ClientId, at: Position, delivery: &Delivery) {
        let event = Event::from_bytes(delivery.event.clone(), &Limits::default()).expect("a broker checks its events");
        let Some(number) = number_of(&event) else { return self.complain("a set delivered an unknown event".into()) };
        let (names, known) = (&delivery.subscriptions[1..], self.oracle.reliable.get(number));
        let checked = self.filter_sets.at(host).oracle.deliver(at, names, (number, &event), known);
        let checked = checked.and(self.filter_sets.at(host).retries.deliver(at, None, self.now));
        self.report(format_args!("for publication {number}, {}", name_of(host)), checked);
        let work = Duration::from_millis(self.random.random_range(0..MAX_WORK_MS));
        if self.hosts[host].disk.log.released_upto() >= Some(at) {
            self.oracle.history.count("set_messages_carried");
        }
        let names = names.to_vec();
        self.later(work, Box::new(move |world| world.settle_set_message(host, worker, at, names)));
    }

    fn settle_set_message(&mut self, host: usize, client: ClientId, at: Position, names: Vec<Arc<str>>) {
        let done = match self.random.random_range(0..10) {
            _ if !self.filter_sets.at(host).connections.contains(&client) => return,
            0 => {
                self.oracle.history.count("set_workers_crashed");
                self.filter_sets.at(host).connections.remove(&client);
                self.feed(host, Input::ClientDisconnected { client });
                return self.start_set_worker(host);
            }
            1 => return self.reject_set_message(host, client, Request::Other, at, None),
            2..6 => return self.fail_some_names(host, client, at, names),
            _ => self.filter_sets.at(host).process(at, names),
        };
        let request = self.filter_sets.request(Request::Acknowledge(done));
        let command = Command::Acknowledge { name: name_of(host), upto: at };
        self.feed(host, Input::Command { client, request, command });
    }

    fn fail_some_names(&mut self, host: usize, client: ClientId, at: Position, names: Vec<Arc<str>>) {
        let (failed, done): (Vec<_>, Vec<_>) = names.into_iter().partition(|_| self.random.random_bool(0.5));
        if !failed.is_empty() && !done.is_empty() {
            self.oracle.history.count("set_partial_failures");
        }
        let names = failed.iter().map(|name| NameHash::of(name)).collect();
        let purpose = Request::FailNames { at, done: self.filter_sets.at(host).process(at, done) };
        self.oracle.disturb();
        self.reject_set_message(host, client, purpose, at, Some(names));
    }

    fn reject_set_message(
        &mut self,
        host: usize,
        client: ClientId,
        purpose: Request,
        at: Position,
        names: Option<Vec<NameHash>>,
    ) {
        let mut nack = Nack::new(at, "not now", draw_retry(&mut self.retry_random));
        nack.names = names;
        self.filter_sets.at(host).retries.reject(at, nack.retry, self.now);
        let request = self.filter_sets.request(purpose);
        self.send_nack(host, client, request, name_of(host), nack);
    }

    /// Lets the workers finish, and checks that no match is missing.
    pub(crate) fn check_sets(&mut self) {
        self.run_for(DRAIN_TIME);
        self.check_workers();
        for host in self.filter_sets.sets.keys().copied().collect::<Vec<_>>() {
            let (set, name) = (&self.filter_sets.sets[&host], name_of(host));
            let listed =
                self.hosts[host].core.iter().flat_map(|core| core.status_ext().durable).find(|it| *it.name == *name);
            let is_done = listed.is_some_and(|it| (it.filters, it.waiting) == (Some(set.oracle.filter_count()), 0));
            let checked = require(is_done && set.edits.is_empty(), "lacks an edit or keeps a backlog");
            let events = self.oracle.reliable.acknowledged();
            let events = events.filter(|(_, it)| !self.log(host).has_discarded_message(&it.event, &name));
            let required: Vec<_> =
                events.map(|(number, it)| (number, it.id, set.oracle.required(number, it))).collect();
            self.report(&name, checked);
            for (number, id, filters) in required {
                for (filter, is_delivered) in filters {
                    self.oracle.history.count("set_matches_required");
                    if !is_delivered {
                        let event = id.map_or_else(String::new, |id| format!(", event {id}"));
                        self.complain(format!("{name} missed publication {number}{event} for its filter {filter}"));
                    }
                }
            }
        }
    }
}
