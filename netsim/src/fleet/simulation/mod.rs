//! Plays a fleet scenario in virtual time.
//!
//! A [`World`](crate::World) compares each step with the whole network, and its tiny log segments provoke faults. This
//! simulation predicts costs instead. It drives the same core as the daemon would, and checks only what clients see.
//! Both count the bytes of a link with the same [model](crate::wire).

mod clock;
mod gateway;
mod invitation;
mod log;
mod meter;
mod network;

use super::plan::Usage;
use super::report::Month;
use super::{Action, DRAIN_TIMEOUT, FleetReport, Measurement, Plan, script};
use crate::report::usage::HOURS_PER_MONTH;
use enroute_types::{EventFrame, Message};
use network::Network;
use std::time::Duration;

/// The time between the starts or stops of two brokers.
const STAGGER: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The monthly estimate simulates at most so many sites.
const ESTIMATED_SITES: usize = 10;
/// It measures so many hours, because a quiet uplink is pinged only every few.
const ESTIMATED_HOURS: usize = 6;

/// A message on a link.
enum Frame {
    Control(Message),
    Event(EventFrame),
}

/// Simulates the phases of a plan, and its everyday traffic.
pub fn simulate(plan: &Plan) -> FleetReport {
    let (mut network, mut phases) = (Network::new(plan), Vec::new());
    for (name, actions) in script(plan) {
        if network.ledger.is_good() {
            phases.push(measure(&mut network, name, actions));
        }
    }
    for broker in 0..plan.leaves().end {
        network.check_gaps(broker);
    }
    let mut simulated = network.ledger.outcome(phases);
    let month = plan.usage.map(|usage| estimate(plan, usage, &mut simulated.violations));
    FleetReport { leaves: plan.leaves().len(), simulated, real: None, month }
}

/// Extrapolates from a few sites, after their first hour.
fn estimate(plan: &Plan, usage: Usage, violations: &mut Vec<String>) -> Month {
    let mut sample = Plan { phases: Vec::new(), ..plan.clone() };
    sample.fleet.leaves = plan.fleet.leaves.min(ESTIMATED_SITES);
    let (mut network, hour) = (Network::new(&sample), script::hour(&sample, usage));
    let join = script(&sample).into_iter().flat_map(|(_, actions)| actions);
    let hours = std::iter::repeat_n(hour.clone(), ESTIMATED_HOURS).flatten().collect();
    let site_hours = (sample.fleet.leaves * ESTIMATED_HOURS) as f64;
    let [before, after] = [join.chain(hour).collect(), hours].map(|actions| {
        let log_bytes = measure(&mut network, "hour", actions).hubs[0].log_bytes;
        let traffic = network.traffic();
        let with_headers = traffic.iter().map(|it| it.with_headers()).sum();
        [traffic.iter().map(|it| it.bytes).sum(), with_headers, log_bytes]
    });
    violations.extend(network.ledger.outcome(Vec::new()).violations);
    let [site_megabytes, site_megabytes_with_headers, log_per_site] =
        std::array::from_fn(|it| (after[it] - before[it]) as f64 * HOURS_PER_MONTH / 1e6 / site_hours);
    let hub_log_megabytes = log_per_site * plan.fleet.leaves as f64;
    Month { usage, site_megabytes, site_megabytes_with_headers, hub_log_megabytes }
}

fn measure(network: &mut Network<'_>, name: &'static str, actions: Vec<Action>) -> Measurement {
    let bytes = |network: &mut Network<'_>| network.traffic().iter().map(|it| it.bytes).collect::<Vec<_>>();
    let (began, before) = (network.now, bytes(network));
    for action in actions {
        if network.ledger.is_good() {
            play(network, action);
        }
    }
    Measurement::new(name, network.now.since(began), &before, &bytes(network), network.take_usage())
}

fn play(network: &mut Network<'_>, action: Action) {
    match action {
        Action::Start(brokers) => {
            for broker in brokers {
                network.start(broker);
                network.run_for(STAGGER);
            }
        }
        Action::Stop(brokers) => {
            for broker in brokers {
                network.disconnect_client(broker);
                network.run_for(STAGGER);
                network.stop(broker);
            }
        }
        Action::Kill(broker) => network.kill(broker),
        Action::SetClock { site, error } => network.set_clock(site, error),
        Action::Suspend(sites) => sites.for_each(|site| network.suspend(site)),
        Action::Resume(sites) => {
            for site in sites {
                network.resume(site);
                network.run_for(STAGGER);
            }
        }
        Action::Skip(span) => network.skip(span),
        Action::Wipe(hub) => network.wipe(hub),
        Action::Reach { hub, is_reachable } => network.set_reachable(hub, is_reachable),
        Action::Publish { client, site } => network.publish(client, site),
        Action::Wait(span) => network.run_for(span),
        Action::Drain => {
            let deadline = network.now + DRAIN_TIMEOUT;
            while !network.ledger.is_drained() && network.ledger.is_good() {
                if network.now >= deadline {
                    network.ledger.time_out();
                }
                network.run_for(POLL_INTERVAL);
            }
        }
    }
}
