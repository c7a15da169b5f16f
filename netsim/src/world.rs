//! The world: brokers, links, clients and a clock that jumps from one happening to the next.
//!
//! A world does what a daemon's driver does, with a queue of happenings instead of sockets and a clock. It draws every
//! duration from its seed and iterates over nothing that is not ordered, so that one seed gives one run.

use crate::action::Order;
use crate::bounds::Bounds;
use crate::capacity::{Capacity, Processor};
use crate::client::{Answer, Client, Ticket};
use crate::delays::Clock;
use crate::directory::Backup;
use crate::disk::Disk;
use crate::echo::Echoes;
use crate::incidents::Incidents;
use crate::leaf::Uplinks;
use crate::link::{Channel, Connection, Dial, Edge, LinkSettings, Standing, draw};
use crate::load::Load;
use crate::oracle::Oracle;
use crate::paths::{Graph, Paths};
use crate::report::Settle;
use crate::rules::Flap;
use crate::settled::{AtOnce, MOST_WORDS};
use crate::shared::SharedFilters;
use crate::tally::{Count, LinkTally, Tally};
use crate::traffic::Domain;
use crate::workload::Workload;
use crate::{LinkPlan, Random, seeded};
use enroute_broker::{
    Broker, BrokerId, ClientId, Config, EventId, Input, InputExt, LONG_WAY, Output, OutputExt, Status, Time,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io::Write;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

/// What a world is made from.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Names of the brokers.
    pub brokers: Vec<String>,
    /// Links, as pairs of places in `brokers`.
    pub links: Vec<[usize; 2]>,
    /// The leaf brokers by their places in `brokers`, each with those of its uplinks in the order in which it tries them.
    pub uplinks: BTreeMap<usize, Vec<usize>>,
    /// Brokers that have the identity of another one, by their places; they start only when they are told to.
    pub clones: BTreeMap<usize, usize>,
    /// Properties of the links.
    pub link: LinkSettings,
    /// What links have of their own, by the places of their ends, the lower first.
    pub own: BTreeMap<[usize; 2], LinkPlan>,
    /// What events cost the brokers' processors; nothing if left out.
    pub capacity: Option<Capacity>,
    /// Times and bounds of the brokers.
    pub config: Config,
    /// So many parts of its log a broker keeps; all if there is no bound.
    pub log_parts: Option<NonZeroUsize>,
    /// Whether everything that brokers pass on must be signed.
    pub signed: bool,
    /// What some brokers may publish and get, to which the others hold them.
    pub bounds: Bounds,
    /// What random events and filters are about.
    pub domain: Domain,
    /// Everything random comes from this.
    pub seed: u64,
}

/// A broker's machine: what outlives a crash, and the broker while it is up.
pub(crate) struct Host {
    pub(crate) name: Arc<str>,
    /// The text that it is known by to others: its name, unless it is a clone.
    pub(crate) peer_id: Arc<str>,
    pub(crate) id: BrokerId,
    pub(crate) core: Option<Broker>,
    /// Counts the starts.
    pub(crate) life: u64,
    /// The largest incarnation that was ever stored.
    pub(crate) incarnation: u64,
    /// Every incarnation that it has had, including those that a restore has erased.
    pub(crate) used_incarnations: BTreeSet<u64>,
    /// Whether it has ever started below an earlier incarnation, so that it meets its own records.
    pub(crate) has_regressed: bool,
    pub(crate) start_nonce: u64,
    /// Counts the dials of this life.
    pub(crate) dials: u64,
    /// Links that it dialled at its start and whose outcome it does not know yet.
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
    /// Of a leaf's machine.
    pub(crate) uplinks: Uplinks,
    /// Events that wait in the broker on their way up.
    pub(crate) waiting: BTreeSet<EventId>,
    /// Copies that it had counted as lost in this life when the network last settled.
    pub(crate) written_off: u64,
    pub(crate) processor: Processor,
    /// When its timer rings.
    wake: Option<Time>,
}

/// Something that is going to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Happening {
    /// A broker's timer rings.
    Wake { host: usize, life: u64 },
    /// The first message in flight to a side of a connection arrives.
    Arrival {
        connection: u64,
        side: usize,
        channel: Channel,
        /// Whether it is no more than a sign of life.
        idle: bool,
    },
    /// The side of a connection has exchanged hellos.
    Up { connection: u64, side: usize },
    /// The side of a broken connection learns of it.
    Down { connection: u64, side: usize },
    /// The other side has closed the connection and all it had sent has arrived.
    Ended { connection: u64, side: usize },
    /// The broker at a side of a link dials.
    Dial { edge: usize, side: usize, life: u64 },
    /// A leaf's machine dials its next uplink.
    DialUplink { host: usize, life: u64, number: u64, slow: bool },
    /// The side of a connection measures how long it takes to the other side and back.
    Probe { connection: u64, side: usize },
    /// A client connects (again).
    Connect { client: usize, life: u64 },
    /// A link has been up for long enough to be counted on.
    Counted,
    /// A flapping link is cut or healed.
    Flap { edge: usize, flap: Flap },
    /// A client that has read nothing for a while reads on.
    ReadOn { client: usize, stall: u64 },
    /// A member of a group has done what it had first in hand.
    Done { client: usize, session: ClientId },
    /// A client has dealt with what it had first in hand of a shared durable subscription.
    TaskDone { client: usize, session: ClientId },
    /// A client answers a question, by the number of its publication.
    Answers { session: ClientId, to: EventId, number: usize },
    /// A broker's disk has done what it had begun.
    Disk { host: usize, life: u64 },
    /// The driver checks a broker's retention limits.
    Retention { host: usize, life: u64 },
    /// Something is done that was put off.
    Order { number: u64 },
}

impl Happening {
    /// Whether the network is at work while this is to come.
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

/// See the module's page.
pub struct World {
    pub(crate) settings: Settings,
    pub(crate) random: Random,
    pub(crate) now: Time,
    pub(crate) queue: BTreeMap<(Time, u64), Happening>,
    /// Numbers happenings, so that those of one time have an order.
    scheduled: u64,
    /// No more than so many happen; it is wrong if there would be more, and then nothing happens any more.
    most_happenings: u64,
    overrun: bool,
    /// How many happenings to come are work.
    pub(crate) work: usize,
    /// When something last happened that was more than an idle timer.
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
    /// Where brokers of a network that started at rest hold each other's interest; others each have a place of their own.
    pub(crate) shared: Option<SharedFilters>,
    /// What is there at once instead of going over links, while that is so.
    pub(crate) at_once: Option<AtOnce>,
    /// Whether the network has settled and nothing has changed since, so that nothing may be lost.
    pub(crate) calm: bool,
    /// Whether it has settled and nothing has changed since.
    pub(crate) settled: bool,
    /// Where brokers are in `hosts`, as of the last time the network was settled.
    pub(crate) places: BTreeMap<BrokerId, usize>,
    pub(crate) calm_publications: u64,
    pub(crate) calm_crossings: u64,
    /// Links in the unions of the shortest paths, for the same publications.
    pub(crate) calm_union: u64,
    /// Paths of the same publications, by their cost in percent of the least.
    pub(crate) stretch: BTreeMap<u64, u64>,
    /// Links that one tree for all would have used for them.
    pub(crate) calm_tree: u64,
    /// Subscriptions whose wait ran out.
    pub(crate) partial: u64,
    /// Where something that is wanted is published, in the moment in which a subscription is answered.
    pub(crate) echoes: Option<Echoes>,
    /// Brokers that went down because another one has their identity.
    pub(crate) in_use: u64,
    /// Whether somebody has said under a broker's name what it never said: then brokers may give notice of that.
    pub(crate) forged: bool,
    /// The most that any message has been delayed beyond what all links do, in microseconds.
    pub(crate) slowest: u64,
    /// Brokers that are down after a crash, and since when.
    pub(crate) down: BTreeMap<BrokerId, Time>,
    /// When a cut link was last made whole.
    pub(crate) healed_at: Time,
    /// When the last link that is stalled goes on.
    pub(crate) stalled_until: Time,
    /// What each settling found that a scenario asked for.
    pub(crate) settles: Vec<Settle>,
    /// What is to be done later.
    pub(crate) orders: BTreeMap<u64, Order>,
    /// Things that brokers do until one of them crashes behind that.
    pub(crate) until_crash: Option<u64>,
    /// What is asked and what becomes of it, if that is noted down.
    pub(crate) workload: Option<Workload>,
    trace: Option<Box<dyn Write>>,
    progress: Option<Box<dyn FnMut(Time, usize)>>,
    outputs: Vec<Output>,
}

impl Settings {
    /// The ends of the links of the core, then those of leaves to their uplinks: in this order all are numbered.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = [usize; 2]> {
        let uplinks = self.uplinks.iter().flat_map(|(&leaf, above)| above.iter().map(move |&uplink| [leaf, uplink]));
        self.links.iter().copied().chain(uplinks)
    }
}

impl Host {
    /// The machine of the broker with a place in the settings, not started yet.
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

/// The links of the core, then those of leaves to their uplinks, then dials of brokers to themselves.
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
    /// Builds the brokers, all down; see [`World::start_all`].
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

    /// Writes every output of every broker, every fault and every link that comes or goes, a line each, from now on.
    pub fn set_trace(&mut self, trace: Box<dyn Write>) {
        self.trace = Some(trace);
    }

    /// Calls this every few thousand happenings with the virtual time and the number of publications so far.
    pub fn set_progress(&mut self, progress: Box<dyn FnMut(Time, usize)>) {
        self.progress = Some(progress);
    }

    /// Notes down from now on what is asked and what becomes of each event.
    pub(crate) fn record_workload(&mut self) {
        self.workload = Some(Workload::default());
    }

    /// What has been noted down.
    pub(crate) fn take_workload(&self) -> Workload {
        self.workload.clone().unwrap_or_default()
    }

    /// For each client its broker.
    pub(crate) fn homes(&self) -> Vec<usize> {
        self.clients.iter().map(|client| client.host).collect()
    }

    /// Lets no more than so many things happen. A network that needs more does not come to rest, which is wrong.
    pub fn set_most_happenings(&mut self, most: u64) {
        self.most_happenings = most;
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// How many brokers there are, up or down.
    pub fn broker_count(&self) -> usize {
        self.hosts.len()
    }

    /// How many links there are, cut or not; dials of brokers to themselves not counted.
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

    /// The place of a broker in [`Settings::brokers`].
    pub fn broker(&self, name: &str) -> Option<usize> {
        self.hosts.iter().position(|host| *host.name == *name)
    }

    /// The place of the link between two brokers in [`Settings::links`].
    pub fn link_between(&self, a: usize, b: usize) -> Option<usize> {
        self.edges.iter().position(|edge| edge.hosts == [a, b] || edge.hosts == [b, a])
    }

    /// What a broker says of itself; none while it is down.
    pub fn status(&mut self, broker: usize) -> Option<Status> {
        self.hosts[broker].core.as_mut().map(|core| core.status())
    }

    /// What is wrong so far, in words: broken promises that are seen as they happen.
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

    /// The next thing happens, if anything is to come.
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
        // A leaf listens to its present uplink only.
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

    /// Gives a broker an input and does what it asks for.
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
            // Another thread makes the matcher's insertions in time, or never.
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
        // A timer that asks for the very moment it was given is let go on, but not for ever at one moment.
        let soonest = if timer { self.now + Duration::from_micros(1) } else { self.now };
        self.set_timer(host, soonest);
    }

    /// Lets a broker's timer ring when it wants.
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

    /// A broker has just started.
    pub(crate) fn restart_timer(&mut self, host: usize) {
        self.hosts[host].wake = None;
        self.set_timer(host, self.now);
    }

    /// A line in the trace about a broker.
    pub(crate) fn trace(&mut self, host: usize, what: &dyn Debug) {
        let Some(trace) = &mut self.trace else { return };
        let written = writeln!(trace, "{} {} {what:?}", self.now.0, self.hosts[host].name);
        if let Err(error) = written {
            self.trace = None;
            self.complain(format!("the trace cannot be written: {error}"));
        }
    }

    /// A line in the trace about a link.
    pub(crate) fn trace_link(&mut self, link: usize, what: &dyn Debug) {
        let [from, to] = self.edges[link].hosts;
        self.trace(from, &(what, self.hosts[to].name.clone()));
    }

    /// Something is about to change what the network must do.
    pub(crate) fn disturb(&mut self) {
        (self.calm, self.settled) = (false, false);
        self.oracle.book.tick();
        self.oracle.disturb();
    }

    /// The links of the core that are up, with what they cost.
    pub(crate) fn graph(&self) -> Graph {
        self.graph_of(|edge| !edge.uplink)
    }

    /// All links that are up, those of leaves to their uplinks among them.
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
