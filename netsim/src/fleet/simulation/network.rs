//! The brokers of a simulated fleet, and their connections. Each leaf dials a hub, and the second hub dials the first.

use super::Frame;
use super::clock::WallClock;
use super::gateway::Gateway;
use super::invitation::Invitation;
use super::log::Log;
use super::meter::Meter;
use crate::fleet::{ClockError, Gaps, HUBS, HubUsage, Ledger, Plan, name};
use crate::process::Process;
use crate::wire::Volume;
use crate::{Random, seeded};
use enroute_broker::output::Output;
use enroute_broker::{Broker, Identity, Input, LOG_FORMAT, Neighbour};
use enroute_types::{BrokerId, CloseReason, EventFrame, LinkId, Role, Time, start_nonce};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time that a disk takes for a write or a read.
const DISK_TIME: Duration = Duration::from_millis(1);
/// The one-way delay between the hubs.
const CORE_DELAY: Duration = Duration::from_micros(200);
/// The distance from the stored incarnation to the next, if the clock is behind.
const INCARNATION_STEP: u64 = 2;
/// The daemon's backoff between dials.
const FIRST_REDIAL_DELAY: Duration = Duration::from_millis(100);
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(5);
/// A meter's compression is slow and takes 600 KiB, so a larger fleet is measured on an even sample of its uplinks.
const MAX_METERS: usize = 100;

pub(super) struct Network<'a> {
    plan: &'a Plan,
    random: Random,
    pub(super) now: Time,
    pub(super) ledger: Ledger,
    hosts: Vec<Host>,
    /// The dialler and the listener of each open connection.
    links: BTreeMap<LinkId, [usize; 2]>,
    /// The future tasks by time and number, each with its broker and the incarnation that it is meant for.
    queue: BTreeMap<(Time, u64), (usize, u64, Task)>,
    /// The last number of a task or a link.
    last_number: u64,
}

#[derive(Default)]
struct Host {
    core: Option<Box<Process>>,
    incarnation: u64,
    /// The highest incarnation in its data directory.
    stored_incarnation: u64,
    start_nonce: u64,
    clock: WallClock,
    /// The invitation of a confined site.
    invitation: Option<Invitation>,
    suspension: Option<Suspension>,
    /// Whether leaves can connect to it.
    is_reachable: bool,
    links: BTreeSet<LinkId>,
    wake_at: Option<Time>,
    log: Log,
    gateway: Gateway,
    meter: Option<Meter>,
    messages: u64,
}

struct Suspension {
    since: Time,
    /// The tasks that have become due meanwhile.
    postponed: Vec<Task>,
}

enum Task {
    Feed(Box<Input>),
    Wake,
    Write,
    Dial { backoff: Duration },
}

/// The actions of a script.
impl<'a> Network<'a> {
    pub(super) fn new(plan: &'a Plan) -> Network<'a> {
        let mut hosts: Vec<Host> = (0..plan.leaves().end).map(|_| Host::default()).collect();
        for leaf in plan.leaves().step_by(plan.leaves().len().div_ceil(MAX_METERS)) {
            hosts[leaf].meter = Some(Meter::default());
        }
        for leaf in plan.leaves().filter(|_| plan.is_closed()) {
            hosts[leaf].invitation = Some(Invitation::of(leaf));
        }
        Network {
            plan,
            random: seeded(plan.seed, "fleet"),
            now: Time(0),
            ledger: Ledger::new(plan),
            hosts,
            links: Default::default(),
            queue: Default::default(),
            last_number: 0,
        }
    }

    pub(super) fn start(&mut self, broker: usize) {
        let (Host { clock, stored_incarnation, .. }, peer_id) = (&self.hosts[broker], name(broker));
        let (clock, shown) = (*clock, clock.read(self.now).as_millis() as u64);
        let incarnation = shown.max(stored_incarnation + INCARNATION_STEP);
        let start_nonce = start_nonce(self.random.random());
        let identity = Identity {
            id: BrokerId::of_peer(&peer_id),
            peer_id: peer_id.into(),
            incarnation,
            start_nonce,
            addresses: Vec::new(),
            invitation: None,
            letter_key: None,
        };
        let mut config = self.plan.config(broker);
        config.run.random = self.random.random();
        config.run.is_clock_behind = !clock.is_set(self.now) || shown < incarnation;
        let mut core = Process::start(self.now, |now| Broker::new(identity, config, now));
        show_clock(&mut core, clock, self.now);
        let host = &mut self.hosts[broker];
        host.core = Some(Box::new(core));
        host.incarnation = incarnation;
        host.start_nonce = start_nonce;
        host.is_reachable = true;
        host.wake_at = None;
        host.gateway = Gateway::start(broker, clock);
        host.stored_incarnation = incarnation;
        let recovered = host.log.recover(clock, self.now);
        self.ledger.set_running(broker, true);
        self.feed(broker, Input::Recovered(recovered));
        self.feed(broker, Input::LogFormat(LOG_FORMAT));
        if let Some(input) = self.hosts[broker].invitation.as_ref().map(Invitation::confinement) {
            self.feed(broker, input);
        }
        if broker > 0 {
            self.dial(broker, FIRST_REDIAL_DELAY);
        }
        self.feed_later(broker, self.delay(broker), Input::PeersTried);
    }

    pub(super) fn disconnect_client(&mut self, broker: usize) {
        self.hosts[broker].gateway.disconnect();
        self.submit_requests(broker);
    }

    pub(super) fn stop(&mut self, broker: usize) {
        self.feed(broker, Input::Stopping);
        self.hosts[broker].log.write(self.now);
        self.kill(broker);
    }

    pub(super) fn kill(&mut self, broker: usize) {
        self.check_gaps(broker);
        (self.hosts[broker].core, self.hosts[broker].is_reachable) = (None, false);
        self.ledger.set_running(broker, false);
        for link in self.hosts[broker].links.clone() {
            self.close(broker, link);
        }
    }

    pub(super) fn check_gaps(&mut self, broker: usize) {
        if let Some(core) = &mut self.hosts[broker].core {
            let gaps = Gaps { all: core.status().counters.gaps, delays: core.status_ext().counters.source_outages };
            self.ledger.check_gaps(broker, gaps);
        }
    }

    pub(super) fn set_clock(&mut self, site: usize, error: Option<ClockError>) {
        self.hosts[site].clock = error.map(|error| WallClock::with_error(error, self.now)).unwrap_or_default();
    }

    pub(super) fn suspend(&mut self, site: usize) {
        self.hosts[site].suspension = Some(Suspension { since: self.now, postponed: Vec::new() });
        self.ledger.set_suspended(site, true);
        for link in self.hosts[site].links.clone() {
            self.close(site, link);
            self.feed_later(site, Duration::ZERO, Input::LinkDown { link, unsent: Vec::new() });
        }
    }

    pub(super) fn resume(&mut self, site: usize) {
        let host = &mut self.hosts[site];
        let (Some(core), Some(Suspension { since, postponed })) = (&mut host.core, host.suspension.take()) else {
            return;
        };
        core.note_suspend(self.now.since(since), self.now);
        self.ledger.set_suspended(site, false);
        for task in postponed {
            self.run(site, task);
        }
    }

    /// Makes all clocks jump, which running brokers take for a suspend. The overdue tasks then run in their order.
    pub(super) fn skip(&mut self, span: Duration) {
        self.hosts.iter_mut().filter_map(|host| host.meter.as_mut()).for_each(|meter| meter.skip(span, self.now));
        self.now = self.now + span;
        let awake = self.hosts.iter_mut().filter(|host| host.suspension.is_none());
        awake.filter_map(|host| host.core.as_mut()).for_each(|core| core.note_suspend(span, self.now));
    }

    pub(super) fn wipe(&mut self, broker: usize) {
        (self.hosts[broker].log, self.hosts[broker].stored_incarnation) = (Log::default(), 0);
        self.ledger.lose_session(broker);
    }

    pub(super) fn set_reachable(&mut self, hub: usize, is_reachable: bool) {
        self.hosts[hub].is_reachable = is_reachable;
    }

    pub(super) fn publish(&mut self, client: usize, site: usize) {
        self.hosts[client].gateway.publish(&self.ledger.publish(client, site), self.now);
        self.submit_requests(client);
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), (broker, incarnation, task)) = next.remove_entry();
            self.now = self.now.max(at);
            let host = &mut self.hosts[broker];
            match &mut host.suspension {
                _ if host.incarnation != incarnation || host.core.is_none() => {}
                Some(suspension) => suspension.postponed.push(task),
                None => self.run(broker, task),
            }
        }
        self.now = end;
    }

    /// The traffic of each measured uplink so far.
    pub(super) fn traffic(&mut self) -> Vec<Volume> {
        self.hosts.iter_mut().filter_map(|host| Some(host.meter.as_mut()?.read(self.now))).collect()
    }

    /// The hubs' resources since the last call.
    pub(super) fn take_usage(&mut self) -> [HubUsage; HUBS] {
        std::array::from_fn(|hub| {
            let Host { log, messages, .. } = &mut self.hosts[hub];
            HubUsage { log_bytes: log.bytes, messages: Some(std::mem::take(messages)), ..HubUsage::default() }
        })
    }
}

fn show_clock(core: &mut Process, clock: WallClock, now: Time) {
    if let Some(latest) = clock.latest_incarnation(now) {
        core.set_latest_incarnation(latest, now);
    }
    core.set_wall_clock(clock.read(now), now);
}

/// The driver of each broker.
impl Network<'_> {
    fn schedule(&mut self, broker: usize, after: Duration, task: Task) {
        self.last_number += 1;
        self.queue.insert((self.now + after, self.last_number), (broker, self.hosts[broker].incarnation, task));
    }

    fn feed_later(&mut self, broker: usize, after: Duration, input: Input) {
        self.schedule(broker, after, Task::Feed(Box::new(input)));
    }

    fn submit_requests(&mut self, broker: usize) {
        for request in std::mem::take(&mut self.hosts[broker].gateway.outbox) {
            self.schedule(broker, Duration::ZERO, Task::Feed(Box::new(request)));
        }
    }

    fn run(&mut self, broker: usize, task: Task) {
        match task {
            Task::Feed(input) => self.feed(broker, *input),
            Task::Dial { backoff } => self.dial(broker, backoff),
            Task::Wake => {
                if self.hosts[broker].wake_at.take_if(|at| *at <= self.now).is_some() {
                    self.feed(broker, Input::Timer);
                }
            }
            Task::Write => {
                if let Some(upto) = self.hosts[broker].log.write(self.now) {
                    self.feed(broker, Input::Stored { upto, is_full: false });
                }
            }
        }
    }

    fn feed(&mut self, broker: usize, input: Input) {
        let (host, mut outputs) = (&mut self.hosts[broker], Vec::new());
        let Some(core) = &mut host.core else { return };
        show_clock(core, host.clock, self.now);
        core.process(input, self.now, &mut outputs);
        // Time advances even if a timer is always due.
        let due = core.wake_at().map(|at| at.max(Time(self.now.0 + 1)));
        if let Some(at) = due.filter(|&at| host.wake_at.is_none_or(|scheduled| at < scheduled)) {
            host.wake_at = Some(at);
            self.schedule(broker, at.since(self.now), Task::Wake);
        }
        for output in outputs {
            self.perform(broker, output);
        }
        self.submit_requests(broker);
    }

    fn perform(&mut self, broker: usize, output: Output) {
        let host = &mut self.hosts[broker];
        match output {
            Output::Send { link, message } => self.send(broker, link, Frame::Control(message)),
            Output::Forward { link, frame } => self.forward(broker, link, frame),
            Output::StoreIncarnation(incarnation) => host.stored_incarnation = host.stored_incarnation.max(incarnation),
            Output::CloseLink { reason: CloseReason::Violation(what), .. } => {
                self.ledger.complain(broker, format!("reports a protocol violation: {what}"));
            }
            Output::CloseLink { link, .. } => self.close(broker, link),
            Output::Append { at, entry } => {
                if host.log.append(at, entry, self.now) {
                    self.schedule(broker, DISK_TIME, Task::Write);
                }
            }
            Output::Fetch { read, after, bytes, filter } => {
                // A read follows the appends before it.
                let stored = host.log.write(self.now).map(|upto| Input::Stored { upto, is_full: false });
                let fetched = host.log.read(after, bytes, filter.as_ref());
                if let Some(stored) = stored {
                    self.feed_later(broker, Duration::ZERO, stored);
                }
                self.feed_later(broker, DISK_TIME, Input::Fetched { read, fetched });
            }
            // The ledger notices whether a warning concerns a message.
            Output::Checkpoint(_) | Output::Warning(_) | Output::Dropped { .. } => {}
            output => host.gateway.handle(output, &mut self.ledger, self.now),
        }
    }
}

/// Connections.
impl Network<'_> {
    fn delay(&self, dialler: usize) -> Duration {
        if dialler < HUBS { CORE_DELAY } else { self.plan.delay() }
    }

    fn redial(&mut self, dialler: usize, backoff: Duration) {
        let after = self.delay(dialler) + backoff.mul_f64(self.random.random_range(0.5..1.0));
        self.schedule(dialler, after, Task::Dial { backoff: (2 * backoff).min(MAX_REDIAL_DELAY) });
    }

    fn dial(&mut self, dialler: usize, backoff: Duration) {
        let (hub, roles) = match dialler < HUBS {
            true => (self.hosts[0].core.as_ref().map(|_| 0), [Role::Core; 2]),
            false => ((0..HUBS).find(|&hub| self.hosts[hub].is_reachable), [Role::Parent, Role::Leaf]),
        };
        let Some(hub) = hub else { return self.redial(dialler, backoff) };
        self.last_number += 1;
        let (link, delay) = (LinkId(self.last_number), self.delay(dialler));
        self.links.insert(link, [dialler, hub]);
        if let Some(meter) = &mut self.hosts[dialler].meter {
            meter.connect(self.plan, self.now);
        }
        for (own, other, role) in [(dialler, hub, roles[0]), (hub, dialler, roles[1])] {
            let neighbour = Neighbour {
                broker: BrokerId::of_peer(&name(other)),
                role,
                peer_id: name(other).into(),
                incarnation: self.hosts[other].incarnation,
                start_nonce: self.hosts[other].start_nonce,
                told_incarnation: self.hosts[own].incarnation,
                dialled_by: BrokerId::of_peer(&name(dialler)),
                dial: link.0,
                cost: 1,
            };
            self.hosts[own].links.insert(link);
            self.feed_later(own, delay, Input::LinkUp { link, neighbour });
            self.feed_later(own, delay, Input::RoundTrip { link, took: 2 * delay });
        }
        for input in self.hosts[dialler].invitation.as_ref().map(|it| it.rights(link)).unwrap_or_default() {
            self.schedule(hub, delay, Task::Feed(Box::new(input)));
        }
    }

    fn forward(&mut self, broker: usize, link: LinkId, frame: EventFrame) {
        let receiver = self.links.get(&link).map(|[dialler, _]| *dialler).filter(|dialler| *dialler != broker);
        let permitted = match receiver.and_then(|receiver| self.hosts[receiver].invitation.as_ref()) {
            Some(invitation) => invitation.filter_outbound(frame),
            None => Some(frame),
        };
        if let Some(frame) = permitted {
            self.send(broker, link, Frame::Event(frame));
        }
    }

    fn send(&mut self, broker: usize, link: LinkId, frame: Frame) {
        let Some(&ends) = self.links.get(&link) else { return };
        let side = usize::from(ends[1] == broker);
        if let Some(meter) = &mut self.hosts[ends[0]].meter {
            meter.count(side, &frame, self.now);
        }
        for end in ends {
            self.hosts[end].messages += 1;
        }
        let input = match frame {
            Frame::Control(message) => Input::Message { link, message },
            Frame::Event(frame) => Input::Event { link, frame },
        };
        self.feed_later(ends[1 - side], self.delay(ends[0]), input);
    }

    /// Closes a connection. The other end notices that after the messages in flight.
    fn close(&mut self, broker: usize, link: LinkId) {
        let Some([dialler, hub]) = self.links.remove(&link) else { return };
        if let Some(meter) = &mut self.hosts[dialler].meter {
            meter.disconnect(self.now);
        }
        self.hosts[dialler].links.remove(&link);
        self.hosts[hub].links.remove(&link);
        let other = if broker == hub { dialler } else { hub };
        self.feed_later(other, self.delay(dialler), Input::LinkDown { link, unsent: Vec::new() });
        self.redial(dialler, FIRST_REDIAL_DELAY);
    }
}
