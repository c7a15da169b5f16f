//! Plays the phases of a fleet in the world of its scenario.

use super::device::Device;
use super::plan::Usage;
use super::report::Month;
use super::{Action, ClockError, DRAIN_TIMEOUT, FleetReport, Gaps, HUBS, HubUsage, Ledger, Measurement, Plan, script};
use crate::report::usage::HOURS_PER_MONTH;
use crate::wire::Volume;
use crate::world::storage::UNSET_CLOCK_S;
use crate::{Run, SuspendKind, World};
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::time::Duration;

/// The time between the starts or stops of two brokers.
const STAGGER: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A suspension ends with [`Action::Resume`], long before this time.
const LONGEST_SUSPENSION: Duration = Duration::from_hours(24 * 365);
/// The name of the copy that has a hub's data directory before its first start.
const EMPTY_DISK: &str = "empty";
/// The monthly estimate simulates at most so many sites.
const ESTIMATED_SITES: usize = 10;
/// It measures so many hours, because a quiet uplink is pinged only every few.
const ESTIMATED_HOURS: usize = 6;

/// Simulates the phases of a plan, and its everyday traffic. The phases write to the [trace](World::set_trace).
pub fn simulate(plan: &Plan, trace: Option<Box<dyn Write>>) -> FleetReport {
    let mut fleet = Fleet::new(plan);
    if let Some(trace) = trace {
        fleet.world.set_trace(trace);
    }
    let mut phases = Vec::new();
    for (name, actions) in script(plan) {
        if fleet.ledger.is_good() {
            phases.push(fleet.measure(name, actions));
        }
    }
    for broker in 0..plan.leaves().end {
        fleet.check_gaps(broker);
    }
    let mut simulated = fleet.ledger.outcome(phases);
    let month = plan.usage.map(|usage| estimate(plan, usage, &mut simulated.violations));
    FleetReport { leaves: plan.leaves().len(), simulated, real: None, month }
}

/// Extrapolates from a few sites, after their first hour.
fn estimate(plan: &Plan, usage: Usage, violations: &mut Vec<String>) -> Month {
    let mut sample = Plan { phases: Vec::new(), ..plan.clone() };
    sample.fleet.leaves = plan.fleet.leaves.min(ESTIMATED_SITES);
    let mut fleet = Fleet::new(&sample);
    let hour = script::hour(&sample, usage);
    let join = script(&sample).into_iter().flat_map(|(_, actions)| actions);
    let hours = std::iter::repeat_n(hour.clone(), ESTIMATED_HOURS).flatten().collect();
    let site_hours = (sample.fleet.leaves * ESTIMATED_HOURS) as f64;
    let [before, after] = [join.chain(hour).collect(), hours].map(|actions| {
        let log_bytes = fleet.measure("hour", actions).hubs[0].log_bytes;
        let traffic = fleet.traffic();
        let with_headers = traffic.iter().map(|it| it.with_headers()).sum();
        [traffic.iter().map(|it| it.bytes).sum(), with_headers, log_bytes]
    });
    violations.extend(fleet.ledger.outcome(Vec::new()).violations);
    let [site_megabytes, site_megabytes_with_headers, log_per_site] =
        std::array::from_fn(|it| (after[it] - before[it]) as f64 * HOURS_PER_MONTH / 1e6 / site_hours);
    let hub_log_megabytes = log_per_site * plan.fleet.leaves as f64;
    Month { usage, site_megabytes, site_megabytes_with_headers, hub_log_megabytes }
}

struct Fleet {
    world: World,
    leaves: Range<usize>,
    ledger: Ledger,
    /// The device of each running broker.
    devices: BTreeMap<usize, Device>,
    /// The bytes that each hub had stored when it last lost its disk.
    wiped_bytes: [u64; HUBS],
    /// The number of the world's complaints that the ledger has.
    complaints: usize,
}

impl Fleet {
    fn new(plan: &Plan) -> Fleet {
        let world = Run::new(plan.scenario(), plan.seed).and_then(Run::configure);
        let mut world = world.expect("a valid plan has a valid scenario");
        for host in &mut world.hosts {
            host.disk.is_steady = true;
        }
        for hub in 0..HUBS {
            world.backup(hub, EMPTY_DISK.into(), true);
        }
        let ledger = Ledger::new(plan);
        Fleet { world, leaves: plan.leaves(), ledger, devices: BTreeMap::new(), wiped_bytes: [0; HUBS], complaints: 0 }
    }

    fn measure(&mut self, name: &'static str, actions: Vec<Action>) -> Measurement {
        let bytes = |fleet: &mut Fleet| Vec::from_iter(fleet.traffic().iter().map(|it| it.bytes));
        let began = self.world.now();
        let before = bytes(self);
        let earlier_messages: [u64; HUBS] = std::array::from_fn(|hub| self.messages(hub));
        for action in actions {
            if self.ledger.is_good() {
                self.play(action);
            }
        }
        let hubs = std::array::from_fn(|hub| HubUsage {
            log_bytes: self.world.hosts[hub].disk.stored_bytes - self.wiped_bytes[hub],
            messages: Some(self.messages(hub) - earlier_messages[hub]),
            ..HubUsage::default()
        });
        Measurement::new(name, self.world.now().since(began), &before, &bytes(self), hubs)
    }

    /// The traffic so far of each leaf that compresses as a real one does.
    fn traffic(&mut self) -> Vec<Volume> {
        self.world.catch_up_wires();
        let World { hosts, net, metrics, .. } = &self.world;
        let uplinks = hosts[self.leaves.clone()].iter().map(|leaf| &leaf.uplinks.edges);
        let measured = uplinks.filter(|edges| net.has_own_contexts(edges[0]));
        measured.map(|edges| edges.iter().map(|edge| metrics.carried[*edge].volume).sum()).collect()
    }

    /// The messages that a hub has sent and received so far.
    fn messages(&self, hub: usize) -> u64 {
        self.world.net.edges_at[hub].iter().map(|edge| self.world.metrics.carried[*edge].messages).sum()
    }

    fn play(&mut self, action: Action) {
        match action {
            Action::Start(brokers) => brokers.for_each(|broker| self.start(broker)),
            Action::Stop(brokers) => {
                brokers.for_each(|broker| self.stop(broker));
                while self.world.has_background_stops() && self.ledger.is_good() {
                    self.run_for(POLL_INTERVAL);
                }
            }
            Action::Kill(broker) => {
                self.end(broker);
                self.world.crash(broker);
            }
            Action::SetClock { site, error } => self.world.set_clock(site, error.map_or(0, offset_s)),
            Action::Suspend(sites) => {
                for site in sites {
                    self.world.suspend(site, LONGEST_SUSPENSION, SuspendKind::Suspend);
                    self.ledger.set_suspended(site, true);
                }
            }
            Action::Resume(sites) => {
                for site in sites {
                    self.world.wake_machine(site);
                    self.ledger.set_suspended(site, false);
                    self.run_for(STAGGER);
                }
            }
            Action::Skip(span) => self.world.skip(span),
            Action::Wipe(hub) => {
                self.world.restore(hub, EMPTY_DISK);
                self.wiped_bytes[hub] = self.world.hosts[hub].disk.stored_bytes;
                self.ledger.lose_session(hub);
            }
            Action::Reach { hub, is_reachable } => {
                for leaf in self.leaves.clone() {
                    let link = self.world.hosts[leaf].uplinks.edges[hub];
                    if is_reachable { self.world.heal(link) } else { self.world.cut(link) }
                }
            }
            Action::Publish { client, site } => {
                let publication = self.ledger.publish(client, site);
                if let Some(device) = self.devices.get_mut(&client) {
                    device.publish(&publication, &mut self.world);
                }
            }
            Action::Wait(span) => self.run_for(span),
            Action::Drain => self.drain(),
        }
    }

    fn start(&mut self, broker: usize) {
        self.world.start(broker);
        self.ledger.set_running(broker, true);
        self.devices.insert(broker, Device::connect(broker, &mut self.world));
        self.run_for(STAGGER);
    }

    fn stop(&mut self, broker: usize) {
        if let Some(device) = self.devices.get_mut(&broker) {
            device.release_session(&mut self.world);
        }
        self.run_for(STAGGER);
        self.end(broker);
        self.world.stop_in_background(broker);
    }

    /// Checks the gaps of a broker that is about to end, and drops its device.
    fn end(&mut self, broker: usize) {
        self.check_gaps(broker);
        self.devices.remove(&broker);
        self.ledger.set_running(broker, false);
    }

    fn check_gaps(&mut self, broker: usize) {
        if let Some(core) = &mut self.world.hosts[broker].core {
            let gaps = Gaps { all: core.status().counters.gaps, delays: core.status_ext().counters.source_outages };
            self.ledger.check_gaps(broker, gaps);
        }
    }

    fn drain(&mut self) {
        let deadline = self.world.now() + DRAIN_TIMEOUT;
        while !self.ledger.is_drained() && self.ledger.is_good() {
            if self.world.now() >= deadline {
                self.ledger.time_out();
            }
            self.run_for(POLL_INTERVAL);
        }
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while let Some((broker, output)) = self.world.next_guest_output(end) {
            if let Some(device) = self.devices.get_mut(&broker) {
                device.handle(output, &mut self.ledger, &mut self.world);
            }
        }
        for complaint in &self.world.complaints()[self.complaints..] {
            self.ledger.add_violation(complaint.clone());
            self.complaints += 1;
        }
    }
}

fn offset_s(error: ClockError) -> i32 {
    match error {
        ClockError::Unset => UNSET_CLOCK_S,
        ClockError::Behind(span) => -(span.as_secs() as i32),
        ClockError::Ahead(span) => span.as_secs() as i32,
    }
}
