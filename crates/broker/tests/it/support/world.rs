//! A small simulated network in virtual time.

use super::describe::{describe, describe_for_streams};
use super::{Disk, SECOND, identity};
use enroute_broker::output::Output;
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The default one-way delay of a link.
pub(crate) const DELAY: Duration = Duration::from_millis(10);

/// Changes or drops a frame.
pub(crate) type Tampering = fn(EventFrame) -> Option<EventFrame>;

/// An input in flight to a broker.
enum InFlight {
    Control(Message),
    Event(EventFrame),
    /// The log has stored all entries up to this position.
    Stored(Position),
    /// A log read with its number, its start, its size limit and its filter.
    Read(u64, After, usize, Option<ReadFilter>),
}

/// The invariants are checked after each of the first inputs. Further checks would make a long backlog take quadratic time.
const CHECKED_INPUTS: u64 = 2_000;

/// The latency of a disk read or write.
const DISK_LATENCY: Duration = Duration::from_millis(2);

/// The size on a link of an event frame with this body.
pub(crate) fn frame_bytes(body: &[u8]) -> u64 {
    45 + body.len() as u64
}

/// Whether a frame carries a control message instead of an event.
pub(super) fn is_control(frame: &EventFrame) -> bool {
    frame.id.sequence >= 3 << 62 || is_housekeeping(&frame.event)
}

/// A connection between two brokers: the link number at each end.
#[derive(Clone, Copy)]
struct Connection {
    ends: [(BrokerId, LinkId); 2],
    /// Whether the connection drops all traffic although at least one end still uses it.
    lost: bool,
}

/// The properties and the traffic of a link with a limited rate.
#[derive(Clone, Copy, Default)]
pub(crate) struct SlowLink {
    bytes_per_second: u64,
    round_trip: Duration,
    /// The bytes of the event frames that have arrived, in both directions.
    pub(crate) bytes: u64,
}

/// The outputs that a client has received.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) deliveries: Vec<(EventId, Event, Vec<Arc<str>>)>,
    pub(crate) replies: BTreeMap<u64, Reply>,
    pub(crate) gaps: Vec<Gap>,
    /// The subscriptions that are to end because postponed events are lost.
    pub(crate) failed: Vec<Arc<str>>,
    /// The sources that were reported as complete again, each with the number of events until then.
    pub(crate) completions: Vec<(BrokerId, usize)>,
    /// The deliveries that need an acknowledgement, with their positions.
    pub(crate) durable: Vec<(Position, Delivery)>,
    /// The tokens of those that the client has not taken.
    pub(crate) untaken: Vec<DeliveryToken>,
    /// The number of earlier attempts for each entry of `durable`.
    pub(crate) tries: Vec<u8>,
    /// The age of each entry of `durable`.
    pub(crate) ages: Vec<Duration>,
    /// Whether its queue is full, and the durable deliveries that it has therefore not taken.
    pub(crate) is_full: bool,
    pub(crate) postponed: Vec<(EventId, Time)>,
    /// The sizes of the reports of dropped events.
    pub(crate) dropped: Vec<u64>,
    /// The number of gaps that had been reported at each `CaughtUp`.
    pub(crate) gaps_when_caught_up: Vec<usize>,
    pub(crate) taken_over: Vec<Arc<str>>,
    pub(crate) caught_up: Vec<Arc<str>>,
    /// The replies to the client's requests, with their tokens. `None` marks the end of the replies.
    pub(crate) answers: Vec<(u64, Option<Event>)>,
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) now: Time,
    /// The one-way delay of all links. It must not shrink while messages are in flight.
    pub(crate) delay: Duration,
    /// The additional delay of control messages, which real links carry on a separate stream. It must not shrink either.
    pub(crate) control_delay: Duration,
    /// The further delay of scopes, which can take another path than link states.
    pub(crate) scope_delay: Duration,
    pub(crate) brokers: BTreeMap<BrokerId, Broker>,
    pub(crate) names: BTreeMap<BrokerId, String>,
    pub(crate) incarnations: BTreeMap<BrokerId, u64>,
    /// The brokers whose log reads fail, with the number of attempts.
    pub(crate) unreadable: BTreeMap<BrokerId, u64>,
    /// Whether the next broker that starts has yet to try its peers.
    pub(crate) is_dialling: bool,
    /// Whether the brokers that start from now on keep their logs in format 1.
    pub(crate) keeps_log_format_1: bool,
    /// The placements of the brokers that have a region. A real driver sends them with the link states.
    placements: BTreeMap<BrokerId, Placement>,
    /// The number of starts so far, which identifies a run.
    starts: u64,
    slow_links: BTreeMap<[BrokerId; 2], SlowLink>,
    /// The time at which one end of a slow link has sent all that is queued.
    busy_until: BTreeMap<LinkId, Time>,
    connections: Vec<Connection>,
    /// The links to leaves whose queues are full, each with the frames that wait behind the stalled backlog.
    full_queues: BTreeMap<LinkId, (DroppedCopies, Vec<EventFrame>)>,
    /// The inputs in flight with their broker and link, ordered by arrival time and then by the order of sending.
    in_flight: BTreeMap<(Time, u64), (BrokerId, LinkId, InFlight)>,
    sent: u64,
    inputs: u64,
    last_link: u64,
    dials: u64,
    pub(super) last_request: u64,
    pub(crate) inboxes: BTreeMap<(BrokerId, ClientId), Inbox>,
    /// The token of the next delivery.
    token: Option<DeliveryToken>,
    pub(crate) peak_reader_bytes: BTreeMap<BrokerId, usize>,
    pub(crate) notices: Vec<(BrokerId, Notice)>,
    pub(crate) in_use: BTreeSet<BrokerId>,
    /// Every event copy that crossed a link: from, to, event.
    pub(crate) crossings: Vec<(BrokerId, BrokerId, EventId)>,
    /// The events in the pages of archives that have crossed each link, by its ends in the direction of travel.
    pub(crate) archived_copies: BTreeMap<[BrokerId; 2], usize>,
    /// The bytes in the bodies of the event frames that each broker has sent and received.
    pub(crate) frame_bytes: BTreeMap<BrokerId, usize>,
    /// One line per output while a transcript is recorded.
    pub(crate) transcript: Option<Vec<String>>,
    /// Whether that transcript shows the messages of streams, in place of those of the other protocols.
    pub(crate) records_streams: bool,
    pub(crate) config: Config,
    /// The logs of the brokers that have one; they outlive crashes.
    pub(crate) disks: BTreeMap<BrokerId, Disk>,
    pub(crate) replicated: BTreeSet<BrokerId>,
    /// The function that changes or drops the event frames on a link, by its ends in the direction of travel.
    pub(crate) tampering: BTreeMap<[BrokerId; 2], Tampering>,
    /// The time that the monotonic clock of each paused machine has missed.
    lags: BTreeMap<BrokerId, Duration>,
}

impl World {
    pub(crate) fn nonce(&self, broker: BrokerId) -> u64 {
        let incarnation = self.incarnations.get(&broker).copied().unwrap_or(0);
        match self.replicated.contains(&broker) {
            true => replicated_start_nonce(incarnation as u16),
            false => start_nonce(incarnation as u16),
        }
    }

    pub(crate) fn new() -> World {
        World { delay: DELAY, ..World::default() }
    }

    /// Starts the next incarnation of a core broker. Its configured peers count as tried immediately.
    pub(crate) fn start(&mut self, name: &str) -> BrokerId {
        self.start_with(name, self.config.clone())
    }

    /// As [`World::start`], for a leaf broker.
    pub(crate) fn start_leaf(&mut self, name: &str) -> BrokerId {
        self.start_with(name, Config { leaf: true, ..self.config.clone() })
    }

    fn start_with(&mut self, name: &str, config: Config) -> BrokerId {
        let id = BrokerId::of_peer(name);
        *self.incarnations.entry(id).or_insert(0) += 1;
        let identity = Identity { start_nonce: self.nonce(id), ..identity(name, self.incarnations[&id]) };
        self.start_as(identity, config);
        if let Some(recovered) = self.disks.get_mut(&id).map(|disk| disk.recover(self.now)) {
            self.input(id, Input::Recovered(recovered));
            if !self.keeps_log_format_1 {
                self.input(id, Input::LogFormat(LOG_FORMAT));
            }
        }
        if !std::mem::take(&mut self.is_dialling) {
            self.input(id, Input::PeersTried);
        }
        id
    }

    /// As [`World::start`], with a log.
    pub(crate) fn start_with_log(&mut self, name: &str) -> BrokerId {
        self.disks.entry(BrokerId::of_peer(name)).or_default();
        self.start(name)
    }

    /// As [`World::start_with_log`], for a broker that is replicated from now on.
    pub(crate) fn start_replicated(&mut self, name: &str) -> BrokerId {
        self.replicated.insert(BrokerId::of_peer(name));
        self.start_with_log(name)
    }

    /// As [`World::start_leaf`], with a log.
    pub(crate) fn start_leaf_with_log(&mut self, name: &str) -> BrokerId {
        self.disks.entry(BrokerId::of_peer(name)).or_default();
        self.start_leaf(name)
    }

    /// Starts a broker under any identity.
    pub(crate) fn start_as(&mut self, identity: Identity, mut config: Config) -> BrokerId {
        let id = identity.id;
        self.names.insert(identity.id, identity.peer_id.to_string());
        self.starts += 1;
        config.run.random = self.starts;
        if config.placement.region.is_some() {
            self.placements.insert(id, config.placement.clone());
        }
        self.brokers.insert(id, Broker::new(identity, config, self.now));
        id
    }

    /// Stops a broker cleanly: its last messages arrive, and its last entries are stored.
    pub(crate) fn stop(&mut self, id: BrokerId) {
        self.input(id, Input::Stopping);
        self.brokers.remove(&id);
        self.run();
        self.kill(id);
    }

    pub(crate) fn is_running(&self, id: BrokerId) -> bool {
        self.brokers.contains_key(&id)
    }

    /// Crashes a broker. Its neighbours detect the dead links immediately.
    pub(crate) fn kill(&mut self, id: BrokerId) {
        self.brokers.remove(&id);
        self.drop_in_flight(id, LinkId(0));
        self.inboxes.retain(|&(broker, _), _| broker != id);
        let (dead, alive): (Vec<_>, Vec<_>) =
            self.connections.iter().copied().partition(|connection| connection.ends.iter().any(|end| end.0 == id));
        self.connections = alive;
        for connection in dead {
            for (broker, link) in connection.ends {
                self.drop_in_flight(broker, link);
                if broker != id {
                    self.input(broker, Input::LinkDown { link, unsent: vec![] });
                }
            }
        }
    }

    /// A connection dialled by `from` comes up at both ends.
    pub(crate) fn link(&mut self, from: BrokerId, to: BrokerId) {
        self.link_with_cost(from, to, 1);
    }

    pub(crate) fn link_with_cost(&mut self, from: BrokerId, to: BrokerId, cost: u32) {
        self.connect(from, to, cost, [Role::Core, Role::Core]);
    }

    /// A leaf's connection to an uplink comes up at both ends.
    pub(crate) fn attach(&mut self, leaf: BrokerId, parent: BrokerId) {
        self.connect(leaf, parent, 1, [Role::Leaf, Role::Parent]);
    }

    /// The link of the latest connection, at the broker that was dialled.
    pub(crate) fn newest_link(&self) -> LinkId {
        LinkId(self.last_link)
    }

    fn connect(&mut self, from: BrokerId, to: BrokerId, cost: u32, roles: [Role; 2]) {
        self.dials += 1;
        self.last_link += 2;
        let ends = [(from, LinkId(self.last_link - 1)), (to, LinkId(self.last_link))];
        self.connections.push(Connection { ends, lost: false });
        for ((end, link), (other, _), role) in [(ends[0], ends[1], roles[1]), (ends[1], ends[0], roles[0])] {
            let neighbour = Neighbour {
                broker: other,
                role,
                peer_id: self.names[&other].as_str().into(),
                incarnation: self.brokers[&other].incarnation(),
                start_nonce: self.nonce(other),
                dialled_by: from,
                dial: self.dials,
                cost,
                told_incarnation: self.brokers[&end].incarnation(),
            };
            self.input(end, Input::LinkUp { link, neighbour });
            if let Some(took) = self.slow_link(from, to).map(|slow| slow.round_trip) {
                self.input(end, Input::RoundTrip { link, took });
            }
        }
    }

    /// Limits the connections between two brokers. Each direction has one queue for all messages.
    pub(crate) fn slow_down(&mut self, a: BrokerId, b: BrokerId, kbit_per_second: u64, round_trip: Duration) {
        let slow = SlowLink { bytes_per_second: kbit_per_second * 125, round_trip, bytes: 0 };
        self.slow_links.insert([a.min(b), a.max(b)], slow);
    }

    pub(crate) fn slow_link(&mut self, a: BrokerId, b: BrokerId) -> Option<&mut SlowLink> {
        self.slow_links.get_mut(&[a.min(b), a.max(b)])
    }

    /// Runs `during` while the queue of a link to a leaf is full and stalled.
    pub(crate) fn overflow(&mut self, parent: BrokerId, link: LinkId, during: impl FnOnce(&mut World)) {
        self.full_queues.insert(link, Default::default());
        during(self);
        let (mut dropped, waiting) = self.full_queues.remove(&link).expect("it is still full");
        for frame in waiting {
            let frame = dropped.complete(&frame, self.now).unwrap_or(frame);
            self.transmit(parent, link, InFlight::Event(frame));
        }
    }

    /// Breaks all connections between two brokers. Messages in flight are lost, and both ends notice immediately.
    pub(crate) fn cut(&mut self, a: BrokerId, b: BrokerId) {
        let joins = |connection: &Connection| connection.ends.iter().all(|end| end.0 == a || end.0 == b);
        let (dead, alive): (Vec<_>, Vec<_>) = self.connections.iter().copied().partition(joins);
        self.connections = alive;
        for (broker, link) in dead.into_iter().flat_map(|connection| connection.ends) {
            self.drop_in_flight(broker, link);
            self.input(broker, Input::LinkDown { link, unsent: vec![] });
        }
    }

    /// Makes `a` detect its connection to `b` as dead. `b` does not notice, and its messages are lost.
    pub(crate) fn lose(&mut self, a: BrokerId, b: BrokerId) {
        let joins = |connection: &Connection| connection.ends.iter().all(|end| end.0 == a || end.0 == b);
        for connection in self.connections.iter_mut().filter(|connection| joins(connection)) {
            connection.lost = true;
        }
        let lost: Vec<Connection> = self.connections.iter().copied().filter(joins).collect();
        for (broker, link) in lost.into_iter().flat_map(|connection| connection.ends) {
            self.drop_in_flight(broker, link);
            if broker == a {
                self.input(a, Input::LinkDown { link, unsent: vec![] });
            }
        }
    }

    /// Drops all inputs in flight.
    pub(crate) fn drop_all_in_flight(&mut self) {
        self.in_flight.clear();
    }

    /// Drops the event frames in flight.
    pub(crate) fn drop_frames_in_flight(&mut self) {
        self.in_flight.retain(|_, (_, _, what)| !matches!(what, InFlight::Event(_)));
    }

    /// Silently drops all further traffic between two brokers.
    pub(crate) fn mute(&mut self, a: BrokerId, b: BrokerId) {
        for connection in &mut self.connections {
            connection.lost |= connection.ends.iter().all(|end| end.0 == a || end.0 == b);
        }
    }

    fn drop_in_flight(&mut self, broker: BrokerId, link: LinkId) {
        self.in_flight.retain(|_, (to, over, _)| (*to, *over) != (broker, link));
    }

    /// Runs until nothing is in flight. Timers that expire meanwhile fire too.
    pub(crate) fn run(&mut self) {
        while let Some(&(at, _)) = self.in_flight.keys().next() {
            self.run_until(at);
        }
    }

    /// Advances virtual time while a broker without links is paused, like a virtual machine. It must not restart later.
    pub(crate) fn pause(&mut self, id: BrokerId, span: Duration) {
        let broker = self.brokers.remove(&id).expect("it runs");
        self.advance(span);
        self.brokers.insert(id, broker);
        *self.lags.entry(id).or_default() += span;
    }

    /// Advances virtual time while a broker without links is suspended. Its clock includes that time.
    pub(crate) fn suspend(&mut self, id: BrokerId, span: Duration) {
        let mut broker = self.brokers.remove(&id).expect("it runs");
        self.advance(span);
        broker.note_suspend(span, self.time_at(id));
        self.brokers.insert(id, broker);
    }

    fn lag(&self, id: BrokerId) -> Duration {
        self.lags.get(&id).copied().unwrap_or_default()
    }

    fn time_at(&self, id: BrokerId) -> Time {
        Time(self.now.0 - self.lag(id).as_micros() as u64)
    }

    /// The time since 1970 on a clock with this error. The world begins in 2027.
    pub(crate) fn wall_time(&self, offset_s: i64) -> Duration {
        Duration::from_secs(1_800_000_000u64.saturating_add_signed(offset_s)) + self.now.since(Time(0))
    }

    pub(crate) fn set_clock(&mut self, id: BrokerId, offset_s: i64) {
        let (time, now) = (self.wall_time(offset_s), self.time_at(id));
        self.broker(id).set_wall_clock(time, now);
    }

    /// Advances virtual time.
    pub(crate) fn advance(&mut self, span: Duration) {
        self.run_until(self.now + span);
    }

    fn run_until(&mut self, end: Time) {
        loop {
            let arrival = self.in_flight.keys().next().map(|&(at, _)| at);
            let wake =
                self.brokers.iter().filter_map(|(&id, broker)| Some((broker.wake_at()? + self.lag(id), id))).min();
            match (arrival, wake) {
                (Some(at), wake) if at <= end && wake.is_none_or(|(wake, _)| at <= wake) => {
                    let (_, (broker, link, what)) = self.in_flight.pop_first().expect("there is a first");
                    self.now = self.now.max(at);
                    let input = match what {
                        InFlight::Control(message) => Input::Message { link, message },
                        InFlight::Event(frame) => {
                            if let Some(slow) = self.peer_of(broker, link).and_then(|it| self.slow_link(it.0, broker)) {
                                slow.bytes += frame_bytes(&frame.event);
                            }
                            Input::Event { link, frame }
                        }
                        InFlight::Stored(upto) => self.store(broker, upto),
                        InFlight::Read(read, after, bytes, filter) => {
                            let fetched = match self.unreadable.get_mut(&broker) {
                                Some(_) if filter.as_ref().is_some_and(|it| it.is_optional()) => Fetched::default(),
                                Some(tries) => {
                                    *tries += 1;
                                    Fetched { end: true, ..Fetched::default() }
                                }
                                None => self.disks[&broker].read(after, bytes, filter),
                            };
                            Input::Fetched { read, fetched }
                        }
                    };
                    self.input(broker, input);
                }
                (_, Some((at, broker))) if at <= end => {
                    self.now = self.now.max(at);
                    self.input(broker, Input::Timer);
                }
                (_, _) => break,
            }
        }
        self.now = self.now.max(end);
    }

    pub(crate) fn input(&mut self, id: BrokerId, input: Input) {
        let (now, mut out) = (self.time_at(id), Vec::new());
        let Some(broker) = self.brokers.get_mut(&id) else { return };
        match input {
            Input::Message { link, message: Message::LinkState(record) }
                if self.placements.contains_key(&record.origin) =>
            {
                let placement = self.placements[&record.origin].clone();
                broker.process(Input::PlacedLinkState { link, record, placement }, now, &mut out);
            }
            input => broker.process(input, now, &mut out),
        }
        self.dispatch(id, out);
    }

    fn dispatch(&mut self, id: BrokerId, out: Vec<Output>) {
        self.inputs += 1;
        if self.inputs <= CHECKED_INPUTS {
            assert_eq!(self.brokers[&id].check_invariants(), Ok(()), "at {}", self.names[&id]);
        }
        if self.config.reader_bytes.is_some() {
            let peak = self.peak_reader_bytes.entry(id).or_default();
            *peak = self.brokers[&id].stored_memory().readers.max(*peak);
        }
        for output in out {
            self.output(id, output);
        }
    }

    fn output(&mut self, id: BrokerId, output: Output) {
        if self.transcript.is_some() {
            let line = match self.records_streams {
                true => describe_for_streams(self, id, &output),
                false => Some(describe(self, id, &output)),
            };
            self.transcript.get_or_insert_default().extend(line);
        }
        match output {
            Output::Send { link, message } => self.transmit(id, link, InFlight::Control(message)),
            Output::Forward { link, frame } => match self.full_queues.get_mut(&link) {
                None => self.transmit(id, link, InFlight::Event(frame)),
                Some((dropped, waiting)) => match dropped.on_overflow(Role::Leaf, &frame, self.now) {
                    Overflow::Keep => waiting.push(frame),
                    Overflow::Drop => {}
                    Overflow::Replace(frames) => waiting.extend(frames),
                },
            },
            Output::Deliver { client, delivery } => {
                let event =
                    Event::from_bytes(delivery.event, &self.config.limits).expect("delivered events are checked");
                let inbox = self.inboxes.entry((id, client)).or_default();
                inbox.deliveries.push((delivery.id, event, delivery.subscriptions.to_vec()));
            }
            Output::Reply { client, reply: Reply::SourceComplete(source), .. } => {
                let inbox = self.inboxes.entry((id, client)).or_default();
                inbox.completions.push((source, inbox.deliveries.len() + inbox.durable.len()));
            }
            Output::Reply { client, request, reply } => {
                self.inboxes.entry((id, client)).or_default().replies.insert(request.0, reply);
            }
            Output::Token(token) => self.token = Some(token),
            Output::DeliverDurably { client, at, delivery, tries, age, .. } => {
                let inbox = self.inboxes.entry((id, client)).or_default();
                inbox.untaken.extend(self.token.take());
                inbox.durable.push((at, delivery));
                inbox.tries.push(tries);
                inbox.ages.push(age);
            }
            Output::Answer { client, to, event } => {
                let event = (!event.is_empty()).then(|| Event::from_bytes(event, &self.config.limits));
                let event = event.transpose().expect("answers are checked");
                self.inboxes.entry((id, client)).or_default().answers.push((to.incarnation, event));
            }
            Output::TakenOver { client, name } => {
                self.inboxes.entry((id, client)).or_default().taken_over.push(name);
            }
            Output::CaughtUp { client, name } => {
                let inbox = self.inboxes.entry((id, client)).or_default();
                inbox.caught_up.push(name);
                inbox.gaps_when_caught_up.push(inbox.gaps.len());
            }
            Output::Append { at, entry } => {
                let now = self.time_at(id);
                let disk = self.disks.get_mut(&id).expect("it has a log");
                let ran = disk.began.1 + now.since(disk.began.0);
                disk.entries.push(LogEntry { at, ran, bytes: entry });
                if !disk.is_full {
                    self.sent += 1;
                    self.in_flight.insert((self.now + DISK_LATENCY, self.sent), (id, LinkId(0), InFlight::Stored(at)));
                }
            }
            Output::Checkpoint(checkpoint) => {
                let disk = self.disks.get_mut(&id).expect("it has a log");
                (disk.checkpoint, disk.counted, disk.stored) =
                    (checkpoint.to_bytes(), disk.entries.len(), disk.entries.len());
            }
            Output::Fetch { read, after, bytes, filter } => {
                self.sent += 1;
                let reading = InFlight::Read(read, after, bytes, filter);
                self.in_flight.insert((self.now + DISK_LATENCY, self.sent), (id, LinkId(0), reading));
            }
            Output::Gap { client, gap } => self.inboxes.entry((id, client)).or_default().gaps.push(gap),
            Output::CloseLink { link, reason: _ } => self.close(id, link),
            Output::StoreIncarnation(incarnation) => {
                self.incarnations.insert(id, incarnation);
            }
            Output::IdentityInUse => {
                self.in_use.insert(id);
            }
            Output::Notice(notice) => self.notices.push((id, notice)),
            Output::FanOutWithAge { id: event_id, event, recipients, dated, .. } => {
                for (client, matched) in recipients {
                    let inbox = self.inboxes.entry((id, client)).or_default();
                    let MatchedSubscriptions::Names(names) = matched else { panic!("no client uses handles") };
                    match inbox.is_full {
                        true => inbox.postponed.push((event_id, dated)),
                        false => inbox.deliveries.push((event_id, event.clone(), names.to_vec())),
                    }
                }
            }
            Output::Rewound { client, id: event_id, event, subscriptions, .. } => {
                self.inboxes.entry((id, client)).or_default().deliveries.push((event_id, event, subscriptions.to_vec()))
            }
            Output::RewindFailed { client, subscription } => {
                self.inboxes.entry((id, client)).or_default().failed.push(subscription)
            }
            Output::Dropped { client, events } => self.inboxes.entry((id, client)).or_default().dropped.push(events),
            Output::Release { upto } => self.disks.get_mut(&id).expect("it has a log").released = upto,
            _ => {}
        }
    }

    /// Completes the writes that a full disk has held up.
    pub(crate) fn complete_writes(&mut self, id: BrokerId) {
        let stored = self.store(id, self.disks[&id].entries.last().expect("it has written").at);
        self.input(id, stored);
    }

    /// Completes the writes up to a position.
    fn store(&mut self, id: BrokerId, upto: Position) -> Input {
        let disk = self.disks.get_mut(&id).expect("it has a log");
        disk.written = self.now;
        disk.stored = disk.stored.max(disk.entries.partition_point(|entry| entry.at <= upto));
        Input::Stored { upto, is_full: disk.stored >= disk.counted + 50 }
    }

    /// Closes a connection from one end. The other end notices immediately.
    fn close(&mut self, id: BrokerId, link: LinkId) {
        let Some(index) = self.connections.iter().position(|connection| connection.ends.contains(&(id, link))) else {
            return;
        };
        let connection = self.connections.remove(index);
        for (broker, link) in connection.ends {
            if broker != id || connection.ends[0].0 == connection.ends[1].0 {
                self.input(broker, Input::LinkDown { link, unsent: vec![] });
            }
        }
    }

    pub(crate) fn peer_of(&self, id: BrokerId, link: LinkId) -> Option<(BrokerId, LinkId)> {
        let connection = self.connections.iter().find(|connection| connection.ends.contains(&(id, link)))?;
        connection.ends.iter().copied().find(|&end| end != (id, link))
    }

    fn transmit(&mut self, from: BrokerId, link: LinkId, mut what: InFlight) {
        let lost = |connection: &Connection| connection.lost && connection.ends.contains(&(from, link));
        let Some((to, over)) = self.peer_of(from, link) else { return };
        if self.connections.iter().any(lost) {
            return;
        }
        if let (InFlight::Event(frame), Some(tamper)) = (&what, self.tampering.get(&[from, to])) {
            let Some(frame) = tamper(frame.clone()) else { return };
            what = InFlight::Event(frame);
        }
        let mut bytes = 40;
        if let InFlight::Event(frame) = &what {
            self.crossings.push((from, to, frame.id));
            *self.archived_copies.entry([from, to]).or_default() +=
                archived_events_of(&frame.event, &mut Vec::new()).len();
            for end in [from, to] {
                *self.frame_bytes.entry(end).or_default() += frame.event.len();
            }
            bytes = frame_bytes(&frame.event);
        }
        let mut arrival = self.now + self.delay;
        if matches!(what, InFlight::Control(Message::Scope(_))) {
            arrival = arrival + self.scope_delay;
        }
        if let Some(slow) = self.slow_link(from, to).copied() {
            let busy_until = self.busy_until.entry(link).or_default();
            *busy_until = self.now.max(*busy_until) + Duration::from_micros(bytes * 1_000_000 / slow.bytes_per_second);
            arrival = *busy_until + slow.round_trip / 2;
        }
        let extra = if matches!(what, InFlight::Control(_)) { self.control_delay } else { Duration::ZERO };
        self.sent += 1;
        self.in_flight.insert((arrival + extra, self.sent), (to, over, what));
    }

    pub(crate) fn status(&mut self, broker: BrokerId) -> Status {
        self.broker(broker).status()
    }

    pub(crate) fn broker(&mut self, id: BrokerId) -> &mut Broker {
        self.brokers.get_mut(&id).expect("a running broker")
    }

    pub(crate) fn start_recording(&mut self) {
        self.transcript = Some(Vec::new());
    }

    /// Stops recording and returns the outputs, one per line.
    pub(crate) fn take_recording(&mut self) -> String {
        self.transcript.take().unwrap_or_default().join("\n")
    }

    /// Gives a broker an input and returns its outputs, one per line.
    pub(crate) fn outputs_of(&mut self, broker: BrokerId, input: Input) -> String {
        self.start_recording();
        self.input(broker, input);
        self.take_recording()
    }

    /// Starts a line of linked brokers and lets it converge.
    pub(crate) fn line(&mut self, length: usize) -> Vec<BrokerId> {
        let brokers: Vec<BrokerId> = (0..length).map(|index| self.start(&format!("b{index}"))).collect();
        for pair in brokers.windows(2) {
            self.link(pair[0], pair[1]);
        }
        self.run();
        self.advance(SECOND);
        brokers
    }
}
