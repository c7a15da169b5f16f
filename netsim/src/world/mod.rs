//! The simulated world: brokers, links, clients and a clock that jumps from one scheduled event to the next.
//!
//! A world does the work of the daemon's driver, with an event queue in place of sockets and a real clock. It draws
//! every duration from its seed and iterates only over ordered collections, so one seed gives one run.

mod actions;
pub(crate) mod clients;
pub(crate) mod convergence;
pub(crate) mod cpu;
pub(crate) mod driver;
pub(crate) mod network;
pub(crate) mod restrictions;
mod shared_filters;
pub(crate) mod storage;
mod warm_start;

use crate::experiment::compare::workload::Workload;
use crate::oracle::Oracle;
use crate::oracle::paths::{Graph, Paths};
use crate::report::counters::Tally;
use crate::report::incidents::Incidents;
use crate::report::latency::Clock;
use crate::report::load::Load;
use crate::world::clients::probes::Echoes;
use crate::world::clients::{Answer, Client};
use crate::world::cpu::Processor;
use crate::world::network::impairments::Flap;
use crate::world::network::leaf::Uplinks;
use crate::world::network::link::{Channel, Connection, Edge, Standing, draw};
use crate::world::shared_filters::SharedFilters;
use crate::world::storage::Disk;
use crate::world::storage::backup::Backup;
use crate::world::warm_start::{AtOnce, MOST_WORDS};
use crate::{
    Bounds, Capacity, Count, Dial, Domain, LinkPlan, LinkSettings, LinkTally, Order, Random, Settle, Ticket, seeded,
};
use enroute_broker::{
    Broker, BrokerId, ClientId, Config, EventId, Input, InputExt, LONG_WAY, Output, OutputExt, Status, Time,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io::Write;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

/// The configuration of a world.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The names of the brokers.
    pub brokers: Vec<String>,
    /// The links, as pairs of indices into `brokers`.
    pub links: Vec<[usize; 2]>,
    /// The leaves by index, each with its uplinks in dialling order.
    pub uplinks: BTreeMap<usize, Vec<usize>>,
    /// The clones by index, each with the broker whose identity it has. They must be started explicitly.
    pub clones: BTreeMap<usize, usize>,
    /// The default properties of the links.
    pub link: LinkSettings,
    /// The links with their own properties, by the indices of their ends in ascending order.
    pub own: BTreeMap<[usize; 2], LinkPlan>,
    /// The CPU cost of events, if any.
    pub capacity: Option<Capacity>,
    /// The brokers' timeouts and limits.
    pub config: Config,
    /// The number of log segments that a broker retains, or `None` for all.
    pub log_parts: Option<NonZeroUsize>,
    /// Whether brokers require signatures on relayed records.
    pub signed: bool,
    /// The restrictions of some brokers, which the others enforce.
    pub bounds: Bounds,
    /// The domain of random events and filters.
    pub domain: Domain,
    /// The random seed.
    pub seed: u64,
}

/// A broker's machine: the state that survives a crash, and the broker while it is up.
pub(crate) struct Host {
    pub(crate) name: Arc<str>,
    /// The peer id, which is the broker's name or, for a clone, that of the original.
    pub(crate) peer_id: Arc<str>,
    pub(crate) id: BrokerId,
    pub(crate) core: Option<Broker>,
    /// The number of starts. Events that were scheduled before the last start are ignored.
    pub(crate) life: u64,
    /// The largest incarnation that was ever stored.
    pub(crate) incarnation: u64,
    /// Every incarnation that it has had, including those that a restore has erased.
    pub(crate) used_incarnations: BTreeSet<u64>,
    /// Whether it has ever started below an earlier incarnation, so that it meets its own records.
    pub(crate) has_regressed: bool,
    pub(crate) start_nonce: u64,
    /// The number of dials since the start.
    pub(crate) dials: u64,
    /// The links whose initial dial has no outcome yet.
    pub(crate) untried: BTreeSet<usize>,
    pub(crate) disk: Disk,
    /// The copies of its data directory, by name.
    pub(crate) backups: BTreeMap<String, Backup>,
    /// Whether its log has lost its tail since the broker last started.
    pub(crate) is_rolled_back: bool,
    /// Whether it has ever been restored from a copy.
    pub(crate) was_restored: bool,
    /// Whether another machine has run with its identity.
    pub(crate) has_clone: bool,
    pub(crate) is_retention_scheduled: bool,
    /// Its clients that have a producer id.
    pub(crate) producers: BTreeSet<usize>,
    /// The dialling state, if the broker is a leaf.
    pub(crate) uplinks: Uplinks,
    /// The events that the broker buffers for its uplink.
    pub(crate) waiting: BTreeSet<EventId>,
    /// The copies that it had counted as dropped at the last convergence.
    pub(crate) written_off: u64,
    pub(crate) processor: Processor,
    /// The time at which its timer fires.
    wake: Option<Time>,
}

/// A scheduled event of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Happening {
    /// A broker's timer fires.
    Wake { host: usize, life: u64 },
    /// The oldest message in flight to one side of a connection arrives.
    Arrival {
        connection: u64,
        side: usize,
        channel: Channel,
        /// Whether the message only renews a lease.
        idle: bool,
    },
    /// One side of a connection completes its handshake.
    Up { connection: u64, side: usize },
    /// One side of a broken connection detects the failure.
    Down { connection: u64, side: usize },
    /// The other side has closed the connection, and all its messages have arrived.
    Ended { connection: u64, side: usize },
    /// The broker at one side of a link dials.
    Dial { edge: usize, side: usize, life: u64 },
    /// A leaf dials its next uplink.
    DialUplink { host: usize, life: u64, number: u64, slow: bool },
    /// One side of a connection measures the round trip.
    Probe { connection: u64, side: usize },
    /// A client connects or reconnects.
    Connect { client: usize, life: u64 },
    /// A link has been up long enough for the oracle to rely on it.
    Counted,
    /// A flapping link is cut or healed.
    Flap { edge: usize, flap: Flap },
    /// A stalled client resumes reading.
    ReadOn { client: usize, stall: u64 },
    /// A group member finishes its oldest event.
    Done { client: usize, session: ClientId },
    /// A consumer of a shared durable subscription finishes its oldest event.
    TaskDone { client: usize, session: ClientId },
    /// A client replies to the request with this publication number.
    Answers { session: ClientId, to: EventId, number: usize },
    /// A broker's disk completes its batch.
    Disk { host: usize, life: u64 },
    /// The driver checks a broker's retention limits.
    Retention { host: usize, life: u64 },
    /// A deferred operation runs.
    Order { number: u64 },
}

impl Happening {
    /// Whether this event prevents convergence while it is scheduled.
    fn is_work(self) -> bool {
        match self {
            Happening::Wake { .. } | Happening::Probe { .. } | Happening::Counted | Happening::Retention { .. } => {
                false
            }
            Happening::Arrival { idle, .. } => !idle,
            Happening::DialUplink { slow, .. } => !slow,
            Happening::Up { .. }
            | Happening::Down { .. }
            | Happening::Ended { .. }
            | Happening::Dial { .. }
            | Happening::Connect { .. }
            | Happening::Flap { .. }
            | Happening::ReadOn { .. }
            | Happening::Done { .. }
            | Happening::TaskDone { .. }
            | Happening::Answers { .. }
            | Happening::Disk { .. }
            | Happening::Order { .. } => true,
        }
    }
}

/// A simulated network of brokers and clients, with its oracle and measurements.
pub struct World {
    pub(crate) settings: Settings,
    pub(crate) random: Random,
    pub(crate) now: Time,
    pub(crate) queue: BTreeMap<(Time, u64), Happening>,
    /// Numbers the events, which orders those with the same time.
    scheduled: u64,
    /// The limit on scheduled events. Exceeding it is a violation and stops the simulation.
    most_happenings: u64,
    overrun: bool,
    /// The number of queued events that prevent convergence.
    pub(crate) work: usize,
    /// The time of the last activity other than idle timers.
    pub(crate) active: Time,
    pub(crate) hosts: Vec<Host>,
    pub(crate) edges: Vec<Edge>,
    pub(crate) connections: BTreeMap<u64, Connection>,
    pub(crate) next_connection: u64,
    pub(crate) clients: Vec<Client>,
    pub(crate) sessions: BTreeMap<ClientId, usize>,
    pub(crate) next_session: u64,
    pub(crate) open: BTreeMap<Ticket, Answer>,
    pub(crate) replies: BTreeMap<Ticket, enroute_broker::Reply>,
    pub(crate) oracle: Oracle,
    pub(crate) paths: Paths,
    pub(crate) tally: Tally,
    pub(crate) load: Load,
    pub(crate) clock: Clock,
    pub(crate) incidents: Incidents,
    /// The shared store of remote filters, after a warm start. Without it, each broker has its own.
    pub(crate) shared: Option<SharedFilters>,
    /// The bypass for control messages during a warm start.
    pub(crate) at_once: Option<AtOnce>,
    /// Whether the network has converged and nothing has changed since, so that no event may be lost.
    pub(crate) calm: bool,
    /// Like `calm`, but also true if round trips exceed the publish timeout.
    pub(crate) settled: bool,
    /// The index of each broker id, as of the last convergence.
    pub(crate) places: BTreeMap<BrokerId, usize>,
    pub(crate) calm_publications: u64,
    pub(crate) calm_crossings: u64,
    /// The links in the unions of the shortest paths of the same publications.
    pub(crate) calm_union: u64,
    /// The paths of the same publications, by their cost in percent of the shortest.
    pub(crate) stretch: BTreeMap<u64, u64>,
    /// The links that one shared tree would have used for them.
    pub(crate) calm_tree: u64,
    /// The subscriptions that were confirmed at their timeout.
    pub(crate) partial: u64,
    /// The probes for confirmed subscriptions, if they are enabled.
    pub(crate) echoes: Option<Echoes>,
    /// The number of brokers that have stopped because their identity is in use.
    pub(crate) in_use: u64,
    /// Whether a message was forged, after which brokers may report impersonation.
    pub(crate) forged: bool,
    /// The largest delay of any link beyond the default range, in microseconds.
    pub(crate) slowest: u64,
    /// The crashed brokers, with the time of the crash.
    pub(crate) down: BTreeMap<BrokerId, Time>,
    /// The time of the last repair of a cut link.
    pub(crate) healed_at: Time,
    /// The end of the last stall.
    pub(crate) stalled_until: Time,
    /// The results of the `settle` steps.
    pub(crate) settles: Vec<Settle>,
    /// The deferred operations.
    pub(crate) orders: BTreeMap<u64, Order>,
    /// The number of broker outputs until the next injected crash.
    pub(crate) until_crash: Option<u64>,
    /// The recording for comparisons, if it is enabled.
    pub(crate) workload: Option<Workload>,
    trace: Option<Box<dyn Write>>,
    progress: Option<Box<dyn FnMut(Time, usize)>>,
    outputs: Vec<Output>,
}

impl Settings {
    /// The ends of all links in the order of their indices: the core's links, followed by the leaves' uplinks.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = [usize; 2]> {
        let uplinks = self.uplinks.iter().flat_map(|(&leaf, above)| above.iter().map(move |&uplink| [leaf, uplink]));
        self.links.iter().copied().chain(uplinks)
    }
}

impl Host {
    /// Creates the machine of a broker that has not started yet.
    fn new(settings: &Settings, place: usize) -> Host {
        let known_as = &settings.brokers[*settings.clones.get(&place).unwrap_or(&place)];
        Host {
            name: settings.brokers[place].as_str().into(),
            peer_id: known_as.as_str().into(),
            id: BrokerId::of_peer(known_as),
            core: None,
            life: 0,
            incarnation: 0,
            used_incarnations: BTreeSet::new(),
            has_regressed: false,
            start_nonce: 0,
            dials: 0,
            untried: BTreeSet::new(),
            disk: Disk::new(settings.seed, place, settings.log_parts),
            backups: BTreeMap::new(),
            is_rolled_back: false,
            was_restored: false,
            has_clone: false,
            is_retention_scheduled: false,
            producers: BTreeSet::new(),
            uplinks: Uplinks::default(),
            waiting: BTreeSet::new(),
            written_off: 0,
            processor: Processor::default(),
            wake: None,
        }
    }
}

/// Creates the core's links, the leaves' uplinks and the self-dials, in that order.
fn edges(settings: &Settings, random: &mut Random) -> Vec<Edge> {
    let Settings { brokers, links, uplinks, link, own, .. } = settings;
    let mut edge = |hosts: [usize; 2], dials| {
        let pair = [hosts[0].min(hosts[1]), hosts[0].max(hosts[1])];
        Edge::new((link, own.get(&pair)), random, hosts, dials)
    };
    let mut edges: Vec<Edge> = settings.pairs().map(|hosts| edge(hosts, [true, link.dial == Dial::Both])).collect();
    for edge in &mut edges[links.len()..] {
        (edge.uplink, edge.dials) = (true, [true, false]);
    }
    if link.self_dials {
        let core = (0..brokers.len()).filter(|host| !uplinks.contains_key(host));
        edges.extend(core.map(|host| edge([host, host], [true, false])));
    }
    edges
}

impl World {
    /// Builds a world with all brokers down; see [`World::start_all`].
    pub fn new(settings: Settings) -> World {
        let mut random = seeded(settings.seed, "world");
        let mut hosts: Vec<Host> = (0..settings.brokers.len()).map(|place| Host::new(&settings, place)).collect();
        let edges = edges(&settings, &mut random);
        let [low, high] = settings.link.delay_us;
        let slowest = edges.iter().map(|edge| edge.delay).max().unwrap_or(0).saturating_sub(low.max(high));
        for (place, edge) in edges.iter().enumerate().filter(|(_, edge)| edge.uplink) {
            hosts[edge.hosts[0]].uplinks.edges.push(place);
        }
        World {
            tally: Tally { links: vec![LinkTally::default(); edges.len()], ..Tally::default() },
            load: Load::new(edges.len()),
            clock: Clock::default(),
            incidents: Incidents::default(),
            random,
            now: Time(0),
            queue: BTreeMap::new(),
            scheduled: 0,
            most_happenings: u64::MAX,
            overrun: false,
            work: 0,
            active: Time(0),
            hosts,
            edges,
            connections: BTreeMap::new(),
            next_connection: 0,
            clients: Vec::new(),
            sessions: BTreeMap::new(),
            next_session: 1,
            open: BTreeMap::new(),
            replies: BTreeMap::new(),
            oracle: Oracle::new(settings.bounds.clone()),
            paths: Paths::default(),
            shared: None,
            at_once: None,
            calm: false,
            settled: false,
            places: BTreeMap::new(),
            calm_publications: 0,
            calm_crossings: 0,
            calm_union: 0,
            stretch: BTreeMap::new(),
            calm_tree: 0,
            partial: 0,
            echoes: None,
            in_use: 0,
            forged: false,
            slowest,
            down: BTreeMap::new(),
            healed_at: Time(0),
            stalled_until: Time(0),
            settles: Vec::new(),
            orders: BTreeMap::new(),
            until_crash: None,
            workload: None,
            trace: None,
            progress: None,
            outputs: Vec::new(),
            settings,
        }
    }

    /// From now on, writes one line for each broker output, fault and link change.
    pub fn set_trace(&mut self, trace: Box<dyn Write>) {
        self.trace = Some(trace);
    }

    /// Sets a callback that gets the virtual time and the number of publications every few thousand simulation events.
    pub fn set_progress(&mut self, progress: Box<dyn FnMut(Time, usize)>) {
        self.progress = Some(progress);
    }

    /// Starts recording the workload.
    pub(crate) fn record_workload(&mut self) {
        self.workload = Some(Workload::default());
    }

    /// A copy of the recorded workload.
    pub(crate) fn take_workload(&self) -> Workload {
        self.workload.clone().unwrap_or_default()
    }

    /// The broker of each client.
    pub(crate) fn homes(&self) -> Vec<usize> {
        self.clients.iter().map(|client| client.host).collect()
    }

    /// Limits the number of simulation events. Exceeding the limit is a violation, because it suggests a message loop.
    pub fn set_most_happenings(&mut self, most: u64) {
        self.most_happenings = most;
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// The number of brokers, including those that are down.
    pub fn broker_count(&self) -> usize {
        self.hosts.len()
    }

    /// The number of links, including cut ones and excluding self-dials.
    pub fn link_count(&self) -> usize {
        self.edges.iter().filter(|edge| !edge.is_loop()).count()
    }

    /// The links that are cut, or those that are not.
    pub fn links(&self, cut: bool) -> Vec<usize> {
        (0..self.link_count()).filter(|&link| self.edges[link].cut == cut).collect()
    }

    /// The brokers that are up, or those that are down.
    pub fn brokers(&self, up: bool) -> Vec<usize> {
        (0..self.hosts.len()).filter(|&host| self.hosts[host].core.is_some() == up).collect()
    }

    /// The index of a broker in [`Settings::brokers`].
    pub fn broker(&self, name: &str) -> Option<usize> {
        self.hosts.iter().position(|host| *host.name == *name)
    }

    /// The index of the link between two brokers in [`Settings::links`].
    pub fn link_between(&self, a: usize, b: usize) -> Option<usize> {
        self.edges.iter().position(|edge| edge.hosts == [a, b] || edge.hosts == [b, a])
    }

    /// A broker's status, or `None` while it is down.
    pub fn status(&mut self, broker: usize) -> Option<Status> {
        self.hosts[broker].core.as_mut().map(|core| core.status())
    }

    /// The violations so far.
    pub fn complaints(&self) -> &[String] {
        self.oracle.book.complaints()
    }

    /// Control messages so far, by kind.
    pub fn control(&self) -> &BTreeMap<&'static str, Count> {
        &self.tally.control
    }

    pub(crate) fn complain(&mut self, complaint: String) {
        let now = self.now.0;
        self.oracle.book.complain(format!("at {now} us: {complaint}"));
    }

    pub(crate) fn schedule(&mut self, at: Time, happening: Happening) {
        if self.overrun {
            return;
        }
        self.queue.insert((at.max(self.now), self.scheduled), happening);
        self.scheduled += 1;
        self.work += usize::from(happening.is_work());
    }

    pub(crate) fn after(&mut self, range: [u64; 2]) -> Time {
        self.now + Duration::from_micros(draw(&mut self.random, range))
    }

    /// Runs the next scheduled event. Returns false if there is none.
    pub(crate) fn step(&mut self) -> bool {
        if self.scheduled > self.most_happenings {
            self.complain(format!(
                "the simulation exceeded {} steps, which suggests a message loop",
                self.most_happenings
            ));
            self.most_happenings = u64::MAX;
            (self.overrun, self.work) = (true, 0);
            self.queue.clear();
        }
        let Some(((at, number), happening)) = self.queue.pop_first() else { return false };
        self.now = at;
        self.oracle.book.tick();
        if happening.is_work() {
            self.work -= 1;
            self.active = at;
        }
        if number % 4_096 == 0
            && let Some(progress) = &mut self.progress
        {
            progress(at, self.oracle.publications());
        }
        match happening {
            Happening::Wake { host, life } => self.on_wake(host, life, at),
            Happening::Arrival { connection, side, channel, idle: _ } => self.on_arrival(connection, side, channel),
            Happening::Up { connection, side } => self.on_up(connection, side),
            Happening::Down { connection, side } => self.on_down(connection, side),
            Happening::Ended { connection, side } => self.on_ended(connection, side),
            Happening::Dial { edge, side, life } => self.on_dial(edge, side, life),
            Happening::DialUplink { host, life, number, slow: _ } => self.on_dial_uplink(host, life, number),
            Happening::Probe { connection, side } => self.on_probe(connection, side),
            Happening::Connect { client, life } => self.on_connect(client, life),
            Happening::Counted => self.count_links(),
            Happening::Flap { edge, flap } => self.on_flap(edge, flap),
            Happening::Done { client, session } => self.on_done(client, session),
            Happening::TaskDone { client, session } => self.on_task_done(client, session),
            Happening::ReadOn { client, stall } => self.on_read_on(client, stall),
            Happening::Answers { session, to, number } => self.on_answers(session, to, number),
            Happening::Disk { host, life } => self.on_disk(host, life),
            Happening::Retention { host, life } => self.on_retention_check(host, life),
            Happening::Order { number } => self.on_order(number),
        }
        true
    }

    fn on_wake(&mut self, host: usize, life: u64, at: Time) {
        if self.hosts[host].life == life && self.hosts[host].wake == Some(at) {
            self.hosts[host].wake = None;
            self.give(host, Input::Timer);
        }
    }

    fn on_arrival(&mut self, number: u64, side: usize, channel: Channel) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        if connection.broken.is_some() {
            return;
        }
        let link = Connection::link(number, side);
        let host = self.edges[connection.edge].hosts[side];
        // A leaf listens only to its current uplink.
        let (uplink, ignored) = (self.edges[connection.edge].uplink, connection.ends[side].standing != Standing::Up);
        let from = self.edges[connection.edge].hosts[1 - side];
        let other = &mut connection.ends[1 - side];
        let input = match channel {
            Channel::Control => other.control.arrive().map(|message| Input::Message { link, message }),
            Channel::Events => other.events.arrive().map(|frame| Input::Event { link, frame }),
        };
        if connection.is_over() {
            self.connections.remove(&number);
        }
        if let Some(Input::Event { frame, .. }) = &input {
            if let Some(workload) = &mut self.workload {
                workload.crossed(frame, [from, host]);
            }
            match (uplink, side == 0 && ignored) {
                (false, _) => self.oracle.arrived(self.hosts[host].id, frame, self.now),
                (true, false) => self.oracle.hop_arrived(host, frame, self.now),
                (true, true) => self.oracle.hop_lost(false, self.leaves_below(host), frame, self.now),
            }
        }
        let input = match input {
            Some(Input::Message { link, message }) => {
                self.believed(host, message).map(|message| Input::Message { link, message })
            }
            input => input,
        };
        if let Some(input) = input {
            self.give(host, input);
        }
    }

    /// Gives a broker an input and executes its outputs.
    pub(crate) fn give(&mut self, host: usize, input: Input) {
        let timer = matches!(input, Input::Timer);
        match &input {
            Input::LinkUp { .. } | Input::LinkDown { .. } => self.trace(host, &input),
            Input::PublishAs { event, .. } => {
                self.clock.published(event, self.now);
                self.take_in(host, event.as_bytes().len());
            }
            Input::Event { frame, .. } => self.take_in(host, frame.event.len()),
            _ => {}
        }
        self.drive(host, timer, |core, now, outputs| core.handle(input, now, outputs));
    }

    /// As [`World::give`], for an extension input.
    pub(crate) fn give_ext(&mut self, host: usize, input: InputExt) {
        self.trace(host, &input);
        self.drive(host, false, |core, now, outputs| core.handle_ext(input, now, outputs));
    }

    fn drive(&mut self, host: usize, timer: bool, handle: impl FnOnce(&mut Broker, Time, &mut Vec<Output>)) {
        let mut outputs = std::mem::take(&mut self.outputs);
        if let Some(core) = &mut self.hosts[host].core {
            // Simulate an insertion thread that finishes the matcher's insertions in time, or never.
            match self.scheduled % 7 {
                0 | 1 => core.put_off_insertions(),
                2 => core.take_insertions().into_iter().for_each(enroute_broker::Insertions::make),
                3 => drop(core.take_insertions()),
                _ => {}
            }
            handle(core, self.now, &mut outputs);
        }
        let outputs_ext = self.hosts[host].core.as_mut().map(Broker::take_outputs_ext).unwrap_or_default();
        if outputs_ext.iter().any(|output| matches!(output, OutputExt::Release { .. })) {
            self.oracle.gathered.release_keys(host);
        }
        for output in outputs.drain(..) {
            self.trace(host, &output);
            self.perform(host, output);
            if self.crashes_behind_this(host) {
                break;
            }
        }
        self.outputs = outputs;
        let is_up = self.hosts[host].core.is_some();
        for output in outputs_ext.iter().filter(|_| is_up) {
            self.trace(host, output);
            self.perform_ext(host, output);
        }
        self.tell_at_once(MOST_WORDS);
        self.note_waiting(host);
        self.publish_echoes();
        // A timer that asks for the current time again is delayed slightly, so that time always advances.
        let soonest = if timer { self.now + Duration::from_micros(1) } else { self.now };
        self.set_timer(host, soonest);
    }

    /// Schedules a broker's timer.
    fn set_timer(&mut self, number: usize, soonest: Time) {
        let host = &mut self.hosts[number];
        let Some(at) = host.core.as_ref().and_then(Broker::wake_at) else { return };
        let at = at.max(soonest);
        if host.wake.is_none_or(|wake| at < wake) {
            host.wake = Some(at);
            let life = host.life;
            self.schedule(at, Happening::Wake { host: number, life });
        }
    }

    /// Schedules the timer of a broker that has just started.
    pub(crate) fn restart_timer(&mut self, host: usize) {
        self.hosts[host].wake = None;
        self.set_timer(host, self.now);
    }

    /// Writes a trace line about a broker.
    pub(crate) fn trace(&mut self, host: usize, what: &dyn Debug) {
        let Some(trace) = &mut self.trace else { return };
        let written = writeln!(trace, "{} {} {what:?}", self.now.0, self.hosts[host].name);
        if let Err(error) = written {
            self.trace = None;
            self.complain(format!("the trace cannot be written: {error}"));
        }
    }

    /// Writes a trace line about a link.
    pub(crate) fn trace_link(&mut self, link: usize, what: &dyn Debug) {
        let [from, to] = self.edges[link].hosts;
        self.trace(from, &(what, self.hosts[to].name.clone()));
    }

    /// Notes a change that ends the converged period.
    pub(crate) fn disturb(&mut self) {
        (self.calm, self.settled) = (false, false);
        self.oracle.book.tick();
        self.oracle.disturb();
    }

    /// The core links that are up, with their costs.
    pub(crate) fn graph(&self) -> Graph {
        self.graph_of(|edge| !edge.uplink)
    }

    /// All links that are up, including uplinks.
    pub(crate) fn whole_graph(&self) -> Graph {
        self.graph_of(|_| true)
    }

    fn graph_of(&self, which: impl Fn(&Edge) -> bool) -> Graph {
        let links = self.connections.values().filter(|connection| connection.carries()).filter_map(|connection| {
            let edge = &self.edges[connection.edge];
            let is_long = edge.hosts.iter().any(|host| self.settings.bounds.contains_key(host));
            let cost = edge.cost() + if is_long { u64::from(LONG_WAY) } else { 0 };
            (!edge.is_loop() && which(edge)).then_some((edge.hosts, cost))
        });
        Graph::new(self.hosts.len(), links)
    }
}
