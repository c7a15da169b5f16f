//! The simulated world: brokers, links, clients and a clock that jumps from one scheduled event to the next.
//!
//! A world does the work of the daemon's driver, with an event queue in place of sockets and a real clock. It draws
//! every duration from its seed and iterates only over ordered collections, so one seed gives one run.

pub(crate) mod absence;
mod actions;
mod background_stop;
pub(crate) mod clients;
pub(crate) mod convergence;
pub(crate) mod cpu;
pub(crate) mod driver;
pub(crate) mod failover;
mod filter_sets;
mod guests;
mod invariants;
pub(crate) mod mqtt;
pub(crate) mod network;
pub(crate) mod profile;
pub(crate) mod readers;
pub(crate) mod restrictions;
mod scheduler;
mod shared_filters;
pub(crate) mod storage;
mod suspend;
mod tombstones;
mod warm_start;
pub(crate) mod workers;

use crate::experiment::compare::workload::Workload;
use crate::oracle::Oracle;
use crate::oracle::replays::ClockJump;
use crate::process::Process;
use crate::report::metrics::Metrics;
use crate::wire::Channel;
use crate::{Bounds, Capacity, Count, Domain, LinkPlan, LinkSettings, Random, seeded};
use background_stop::BackgroundStop;
use clients::Clients;
use clients::probes::Probes;
use cpu::Cpu;
use enroute_broker::output::Output;
use enroute_broker::{Config, Decoded, Input};
use enroute_types::{BrokerId, EventId, LeafMessage, Message, Status, Time};
use failover::Deposed;
use filter_sets::FilterSets;
use guests::Guests;
use invariants::InvariantChecks;
use mqtt::Mqtt;
use network::Network;
use network::leaf::Uplinks;
use network::link::{Connection, EndState, draw};
use profile::Profile;
use readers::Readers;
use scheduler::Scheduler;
use shared_filters::SharedFilters;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::io::Write;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use storage::Disk;
use storage::backup::Backup;
use warm_start::{Bypass, MAX_BYPASS_MESSAGES};

pub(crate) use scheduler::SimEvent;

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
    /// Whether every broker has an invitation.
    pub closed: bool,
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
    pub(crate) core: Option<Process>,
    /// The number of starts. Events that were scheduled before the last start are ignored.
    pub(crate) generation: u64,
    /// Set while it has begun an orderly stop and still forwards: the time at which it closes its links at the latest.
    pub(crate) leaves_until: Option<Time>,
    /// Whether its core has stopped, and its links still carry its last messages.
    pub(crate) is_stopping: bool,
    /// The setting `archive`.
    pub(crate) has_archive: bool,
    pub(crate) profile: Profile,

    /// The largest incarnation that was ever stored.
    pub(crate) incarnation: u64,
    /// Every incarnation that it has had, including those that a restore has erased.
    pub(crate) used_incarnations: BTreeSet<u64>,
    /// Whether it has ever started below an earlier incarnation, so that it meets its own records.
    pub(crate) has_regressed: bool,
    pub(crate) start_nonce: u64,
    pub(crate) run: enroute_broker::RunConfig,
    /// The publications that a restore has removed from its log, and that another broker still remembers.
    pub(crate) witnessed: BTreeSet<usize>,
    /// The time of its last restore.
    pub(crate) restored_at: Time,
    /// The incarnations that had no log or whose disk has failed.
    pub(crate) runs_without_log: BTreeSet<u64>,
    /// The time of the first link of each incarnation.
    pub(crate) first_links: BTreeMap<u64, Time>,
    /// The ended incarnations whose reliable events have left no evidence, as of the last convergence.
    pub(crate) unmarked: BTreeSet<u64>,
    /// The time at which its last run has ended.
    pub(crate) ended_at: Time,
    /// The forward steps of its wall clock since its last start. Only the next start takes them for downtime.
    pub(crate) clock_jumps: Vec<ClockJump>,
    /// The pauses that preceded the first link of a run, while its clock was unset or fast, or a core broker's was slow.
    pub(crate) hidden_pauses: Vec<[Time; 2]>,
    /// The pauses with a useful clock that still wait for that link.
    pub(crate) first_pauses: Vec<[Time; 2]>,
    pub(crate) is_replicated: bool,
    /// The highest incarnation that it has stored before a jump, which may never have happened.
    pub(crate) reserved_incarnation: u64,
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
    /// Whether such a copy was older than all the runs that its readers remember.
    pub(crate) has_outrun_trails: bool,
    /// Whether another machine has run with its identity.
    pub(crate) has_clone: bool,
    /// Its ended incarnations that were below one which others may know.
    pub(crate) superseded: std::collections::BTreeSet<u64>,
    /// Its current incarnation, if it has started with that below an earlier one.
    pub(crate) regressed: Option<u64>,
    /// The time of the next check of its retention limits.
    pub(crate) retention_check: Option<Time>,
    /// Its clients that have a producer id.
    pub(crate) producers: BTreeSet<usize>,
    /// The dialling state, if the broker is a leaf.
    pub(crate) uplinks: Uplinks,
    /// The events that the broker buffers for its uplink.
    pub(crate) waiting: BTreeSet<EventId>,
    /// The copies that it had counted as dropped at the last convergence.
    pub(crate) dropped_copies: u64,
    pub(crate) cpu: Cpu,
    suspension: Option<suspend::Suspension>,
    /// The end of its machine's last suspension.
    pub(crate) woke_at: Time,
    /// The time at which its timer fires.
    wake: Option<Time>,
}

/// A simulated network of brokers and clients, with its oracle and measurements.
pub struct World {
    pub(crate) settings: Settings,
    /// The filters in the invitations of a closed network's leaves.
    invitations: restrictions::Bounds,
    pub(crate) random: Random,
    /// The workers draw their retries from this stream, so that those shift no other draw.
    pub(crate) retry_random: Random,
    pub(crate) now: Time,
    scheduler: Scheduler,
    invariant_checks: InvariantChecks,
    pub(crate) hosts: Vec<Host>,
    /// The leaders of replicated brokers that still run beside their successors.
    pub(crate) deposed: BTreeMap<u64, Deposed>,
    /// The scheduled stops that are under way, by broker.
    background_stops: BTreeMap<usize, BackgroundStop>,
    pub(crate) net: Network,
    pub(crate) clients: Clients,
    guests: Guests,
    pub(crate) mqtt: Mqtt,
    pub(crate) filter_sets: FilterSets,
    pub(crate) readers: Readers,
    pub(crate) workers: workers::Workers,
    pub(crate) oracle: Oracle,
    pub(crate) metrics: Metrics,
    /// The shared store of remote filters, after a warm start. Without it, each broker has its own.
    shared: Option<SharedFilters>,
    /// The bypass for control messages during a warm start.
    bypass: Option<Bypass>,
    /// The probes for confirmed subscriptions, if they are enabled.
    probes: Option<Probes>,
    /// The number of broker outputs until the next injected crash.
    until_crash: Option<u64>,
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
    /// Whether the broker accepts connections.
    pub(crate) fn is_serving(&self) -> bool {
        self.core.is_some() && self.leaves_until.is_none()
    }

    /// Creates the machine of a broker that has not started yet.
    fn new(settings: &Settings, place: usize) -> Host {
        let known_as = &settings.brokers[*settings.clones.get(&place).unwrap_or(&place)];
        Host {
            name: settings.brokers[place].as_str().into(),
            peer_id: known_as.as_str().into(),
            id: BrokerId::of_peer(known_as),
            core: None,
            generation: 0,
            leaves_until: None,
            is_stopping: false,
            has_archive: false,
            profile: Profile::default(),
            incarnation: 0,
            used_incarnations: BTreeSet::new(),
            has_regressed: false,
            start_nonce: 0,
            run: Default::default(),
            witnessed: BTreeSet::new(),
            restored_at: Time(0),
            runs_without_log: BTreeSet::new(),
            first_links: BTreeMap::new(),
            unmarked: BTreeSet::new(),
            ended_at: Time(0),
            clock_jumps: Vec::new(),
            hidden_pauses: Vec::new(),
            first_pauses: Vec::new(),
            is_replicated: false,
            reserved_incarnation: 0,
            dials: 0,
            untried: BTreeSet::new(),
            disk: Disk::new(settings.seed, place, settings.log_parts),
            backups: BTreeMap::new(),
            is_rolled_back: false,
            was_restored: false,
            has_outrun_trails: false,
            has_clone: false,
            superseded: Default::default(),
            regressed: None,
            retention_check: None,
            producers: BTreeSet::new(),
            uplinks: Uplinks::default(),
            waiting: BTreeSet::new(),
            dropped_copies: 0,
            cpu: Cpu::default(),
            suspension: None,
            woke_at: Time(0),
            wake: None,
        }
    }
}

impl World {
    /// Builds a world with all brokers down; see [`World::start_all`].
    pub fn new(mut settings: Settings) -> World {
        let invitations = restrictions::guard_invitations(&mut settings);
        let mut random = seeded(settings.seed, "world");
        let mut hosts: Vec<Host> = (0..settings.brokers.len()).map(|place| Host::new(&settings, place)).collect();
        let net = Network::new(&settings, &mut random);
        for (place, edge) in net.edges.iter().enumerate().filter(|(_, edge)| edge.uplink) {
            hosts[edge.hosts[0]].uplinks.edges.push(place);
        }
        World {
            random,
            retry_random: seeded(settings.seed, "retries"),
            now: Time(0),
            scheduler: Scheduler::default(),
            invariant_checks: InvariantChecks::default(),
            hosts,
            deposed: BTreeMap::new(),
            background_stops: BTreeMap::new(),
            metrics: Metrics::new(net.edges.len()),
            net,
            clients: Clients::default(),
            guests: Guests::default(),
            mqtt: Mqtt::default(),
            filter_sets: FilterSets::default(),
            readers: Readers::default(),
            workers: workers::Workers::default(),
            oracle: Oracle::new(settings.bounds.clone()),
            shared: None,
            bypass: None,
            probes: None,
            until_crash: None,
            workload: None,
            trace: None,
            progress: None,
            outputs: Vec::new(),
            invitations,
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

    /// Limits the number of simulation events. Exceeding the limit is a violation, because it suggests a message loop.
    pub fn set_max_events(&mut self, limit: u64) {
        self.scheduler.limit = Some(limit);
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
        self.net.edges.iter().filter(|edge| !edge.is_loop()).count()
    }

    /// The links that are cut, or those that are not.
    pub fn links(&self, cut: bool) -> Vec<usize> {
        (0..self.link_count()).filter(|&link| self.net.edges[link].cut == cut).collect()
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
        self.net.edges.iter().position(|edge| edge.hosts == [a, b] || edge.hosts == [b, a])
    }

    /// A broker's status, or `None` while it is down.
    pub fn status(&mut self, broker: usize) -> Option<Status> {
        self.hosts[broker].core.as_mut().map(|core| core.status())
    }

    /// The violations so far.
    pub fn complaints(&self) -> &[String] {
        self.oracle.history.complaints()
    }

    /// Control messages so far, by kind.
    pub fn control(&self) -> &BTreeMap<&'static str, Count> {
        &self.metrics.control
    }

    pub(crate) fn complain(&mut self, complaint: String) {
        let now = self.now.0;
        self.oracle.history.complain(format!("at {now} us: {complaint}"));
    }

    /// Records the violation of a rule, if there is one.
    pub(crate) fn report(&mut self, subject: impl Display, checked: Result<(), impl Display>) {
        if let Err(violation) = checked {
            self.complain(format!("{subject} {violation}"));
        }
    }

    pub(crate) fn schedule(&mut self, at: Time, event: SimEvent) {
        self.scheduler.push(at.max(self.now), event);
    }

    pub(crate) fn after(&mut self, range: [u64; 2]) -> Time {
        self.now + Duration::from_micros(draw(&mut self.random, range))
    }

    /// Runs the next scheduled event. Returns false if there is none.
    pub(crate) fn step(&mut self) -> bool {
        if let Some(limit) = self.scheduler.stop_at_limit() {
            self.complain(format!("the simulation exceeded {limit} steps, which suggests a message loop"));
        }
        let Some((at, number, event)) = self.scheduler.pop() else { return false };
        // An event is overdue after a skip.
        self.now = self.now.max(at);
        self.oracle.history.tick();
        if number % 4_096 == 0
            && let Some(progress) = &mut self.progress
        {
            progress(at, self.oracle.publications());
        }
        if !self.hold_back(event, at) {
            self.handle(event, at);
        }
        self.continue_background_stops();
        true
    }

    /// Runs an event that was scheduled for a time.
    fn handle(&mut self, event: SimEvent, at: Time) {
        match event {
            SimEvent::Wake { host, generation } => self.on_wake(host, generation, at),
            SimEvent::Arrival { connection, side, channel, idle: _ } => self.on_arrival(connection, side, channel),
            SimEvent::Transmit { connection } => self.on_transmit(connection),
            SimEvent::SilenceEnds { edge } => self.on_silence_ends(edge),
            SimEvent::Up { connection, side } => self.on_up(connection, side),
            SimEvent::Down { connection, side } => self.on_down(connection, side),
            SimEvent::Ended { connection, side } => self.on_ended(connection, side),
            SimEvent::Dial { edge, side, generation } | SimEvent::SlowDial { edge, side, generation } => {
                self.on_dial(edge, side, generation)
            }
            SimEvent::Decide { host, generation } => self.on_decide(host, generation),
            SimEvent::DialUplink { host, generation, number, slow: _ } => self.on_dial_uplink(host, generation, number),
            SimEvent::Probe { connection, side } => self.on_probe(connection, side),
            SimEvent::Connect { client, generation } => self.on_connect(client, generation),
            SimEvent::LinkTrusted => self.net.record_reachability(self.now),
            SimEvent::Flap { edge, flap } => self.on_flap(edge, flap),
            SimEvent::MemberDone { client, session } => self.on_member_done(client, session),
            SimEvent::ConsumerDone { client, session } => self.on_consumer_done(client, session),
            SimEvent::Respond { session, to, number } => self.on_respond(session, to, number),
            SimEvent::Disk { host, generation } => self.on_disk(host, generation),
            SimEvent::Retention { host, generation } => self.on_retention_check(host, generation, at),
            SimEvent::Order { number } => {
                if let Some(order) = self.scheduler.deferred.remove(&number) {
                    order(self);
                }
            }
        }
    }

    fn on_wake(&mut self, host: usize, generation: u64, at: Time) {
        if self.hosts[host].generation == generation && self.hosts[host].wake == Some(at) {
            self.hosts[host].wake = None;
            self.feed(host, Input::Timer);
        }
    }

    fn on_arrival(&mut self, number: u64, side: usize, channel: Channel) {
        let Some(connection) = self.net.connections.get_mut(&number) else { return };
        if connection.broken.is_some() {
            return;
        }
        let link = Connection::link(number, side);
        let host = self.net.edges[connection.edge].hosts[side];
        // A leaf listens only to its current uplink.
        let (uplink, ignored) = (self.net.edges[connection.edge].uplink, connection.ends[side].state != EndState::Up);
        let (edge, from) = (connection.edge, self.net.edges[connection.edge].hosts[1 - side]);
        let other = &mut connection.ends[1 - side];
        let transit = other.events.next_start().unwrap_or(self.now)..self.now;
        let input = match channel {
            Channel::Control => other.control.arrive().map(|message| Input::Message { link, message }),
            Channel::Events => other.next_event(self.now).map(|frame| Input::Event { link, frame }),
        };
        if let Some((usage, input)) = self.oracle.link_usage.as_mut().zip(input.as_ref()) {
            usage.count_arrival(connection.edge, input);
        }
        if connection.is_over() {
            self.net.remove_connection(number);
        }
        if let Some(Input::Event { frame, .. }) = &input {
            self.count_recovery_copy(edge, frame);
            self.metrics.count_arrival((edge, &self.net.edges[edge]), 1 - side, frame, transit);
            if let Some(workload) = &mut self.workload {
                workload.crossed(frame, [from, host]);
            }
            match (uplink, side == 0 && ignored) {
                _ if self.hosts[host].is_stopping => self.lose_event(edge, 1 - side, frame),
                (false, _) => self.oracle.arrived(self.hosts[host].id, frame, self.now),
                (true, false) => self.oracle.leaf_link_arrived(host, frame, self.now),
                (true, true) => self.oracle.leaf_link_lost(false, self.net.leaves_below(host), frame, self.now),
            }
        }
        let input = match input {
            Some(Input::Message { link, message }) => {
                if let Message::Leaf(LeafMessage::Path(path)) = &message {
                    self.oracle.reliable.hubs.set(host, path.last().copied(), self.now);
                }
                self.authenticate(host, message).map(|message| Input::Message { link, message })
            }
            Some(Input::Event { link, frame }) if uplink && side == 1 => {
                self.apply_publish_rule(from, frame).map(|frame| Input::Event { link, frame })
            }
            input => input,
        };
        if let Some(input) = input {
            self.feed(host, input);
        }
    }

    /// Gives a broker an input and executes its outputs.
    pub(crate) fn feed(&mut self, host: usize, input: Input) {
        if self.is_suspended(host) {
            return self.when_awake(host, move |world| world.feed(host, input));
        }
        if let Input::LinkUp { .. } | Input::LinkDown { .. } | Input::Message { message: Message::LinkState(_), .. } =
            input
        {
            self.note_topology_input(host);
        }
        if let Input::Message { link, message: Message::LinkState(record) } = &input
            && let Some(placement) = self.placement(record.origin).cloned()
        {
            let input = Input::PlacedLinkState { link: *link, record: record.clone(), placement };
            return self.drive(host, false, |core, now, outputs| core.process(input, now, outputs));
        }
        let timer = matches!(input, Input::Timer);
        match &input {
            Input::LinkUp { .. } | Input::LinkDown { .. } => self.trace(host, &input),
            Input::PublishAs { event, .. } => {
                self.mark_logs();
                self.metrics.count_publication(event, self.now);
                self.charge_input(host, event.as_bytes().len());
            }
            Input::Event { frame, .. } => self.charge_input(host, frame.event.len()),
            _ => {}
        }
        let turn = self.scheduler.scheduled % 5;
        self.drive(host, timer, |core, now, outputs| {
            // The node matches some events in advance, and continues a catch-up whenever it has no other input.
            if turn == 0 {
                core.match_batch(std::slice::from_ref(&input), 1);
            }
            core.process(input, now, outputs);
            while turn != 1 && core.has_idle_work() {
                core.process(Input::Idle, now, outputs);
            }
        });
    }

    /// As [`World::feed`], for an input that a node handles alone. No event is matched in advance, and no idle work follows.
    pub(crate) fn feed_alone(&mut self, host: usize, input: Input) {
        if self.is_suspended(host) {
            return self.when_awake(host, move |world| world.feed_alone(host, input));
        }
        self.trace(host, &input);
        self.drive(host, false, |core, now, outputs| core.process(input, now, outputs));
    }

    fn drive(&mut self, host: usize, timer: bool, handle: impl FnOnce(&mut Process, Time, &mut Vec<Output>)) {
        let mut outputs = std::mem::take(&mut self.outputs);
        if let Some(core) = &mut self.hosts[host].core {
            // Simulate an insertion thread that finishes the matcher's insertions in time, or never.
            match self.scheduler.scheduled % 7 {
                0 | 1 => core.defer_insertions(),
                2 => {
                    if let Some(insertions) = core.take_insertions() {
                        insertions.make();
                    }
                }
                3 => drop(core.take_insertions()),
                _ => {}
            }
            handle(core, self.now, &mut outputs);
        }
        self.check_invariants(host);
        self.postpone_deliveries(&mut outputs);
        self.note_ages(host, &outputs);
        self.resolve_handles(&mut outputs);
        if outputs.iter().any(crate::oracle::bundles::deletes_segment) {
            self.oracle.durable.release_keys(host);
        }
        for output in outputs.drain(..) {
            self.trace(host, &Decoded(&output));
            let is_counted = !driver::is_administrative(&output);
            self.perform(host, output);
            if is_counted && self.count_down_to_crash(host) {
                break;
            }
        }
        self.outputs = outputs;
        self.flush_bypass(MAX_BYPASS_MESSAGES);
        self.note_waiting(host);
        self.publish_probes();
        // A timer that asks for the current time again is delayed slightly, so that time always advances.
        let soonest = if timer { self.now + Duration::from_micros(1) } else { self.now };
        self.set_timer(host, soonest);
    }

    /// Schedules a broker's timer.
    fn set_timer(&mut self, number: usize, soonest: Time) {
        let host = &mut self.hosts[number];
        let Some(at) = host.core.as_ref().and_then(Process::wake_at) else { return };
        let at = at.max(soonest);
        if host.wake.is_none_or(|wake| at < wake) {
            host.wake = Some(at);
            let generation = host.generation;
            self.schedule(at, SimEvent::Wake { host: number, generation });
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
        let [from, to] = self.net.edges[link].hosts;
        self.trace(from, &(what, self.hosts[to].name.clone()));
    }
}
