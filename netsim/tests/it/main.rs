//! Checks the network's invariants against the oracle, with fixed seeds.

mod ages;
mod backlogs;
mod casts_and_nesting;
mod compare;
mod confirmations;
mod crashes;
mod deletions;
mod documents;
mod durable;
mod explore;
mod failover;
mod faults;
mod figures;
mod filter_sets;
mod first_runs;
mod fleet;
mod groups;
mod import;
mod import_fleet;
mod later;
mod leaves;
mod long_runs;
#[cfg(unix)]
mod manual;
mod many_fields;
mod mesh;
mod mqtt;
mod operations;
mod ordinary;
mod planning;
mod random;
mod recordings;
mod recovery;
mod replays;
mod reports;
mod retries;
mod scenarios;
mod seek;
mod shared_filters;
mod shared_replays;
mod sites;
mod spoofing;
mod wakes;
mod warm_start;
mod wide_filters;

use enroute_broker::Config;
use enroute_filter::{Event, Filter};
use enroute_netsim::{
    Chaos, Dial, LinkSettings, Report, Run, Scenario, Settings, Shape, Topology, Traffic, World, seeded,
};
use std::cell::RefCell;
use std::io::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// This exceeds the longest retry delay.
const QUIET_PERIOD: Duration = Duration::from_secs(6);
/// The time limit for convergence.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time limit for a reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeouts that are short enough to expire in a test, and long enough to cover a restart.
fn config() -> Config {
    Config { grace: Duration::from_secs(10), narrowing: Duration::from_secs(20), ..Config::default() }
}

/// A converged network with one client on each broker.
fn network(shape: Shape, brokers: usize, seed: u64, link: LinkSettings) -> World {
    network_with_leaves(shape, brokers, Vec::new(), seed, link)
}

/// Like `network`, with leaves. `uplinks` has the indices of each leaf's uplinks.
fn network_with_leaves(shape: Shape, core: usize, uplinks: Vec<Vec<usize>>, seed: u64, link: LinkSettings) -> World {
    let topology = Topology::new(shape, core);
    let mut brokers = topology.names().expect("good names");
    brokers.extend((0..uplinks.len()).map(|leaf| format!("l{leaf}")));
    let count = brokers.len();
    let mut world = World::new(Settings {
        brokers,
        links: topology.edges(&mut seeded(seed, "topology")).expect("good links"),
        uplinks: (core..).zip(uplinks).collect(),
        link,
        config: config(),
        seed,
        ..Settings::default()
    });
    world.start_all();
    for broker in 0..count {
        world.add_client(&format!("c{broker}"), broker);
    }
    settle(&mut world, seed);
    world
}

/// Links that are dialled from both ends, and brokers that dial themselves.
fn double_dialled() -> LinkSettings {
    LinkSettings { dial: Dial::Both, self_dials: true, ..LinkSettings::default() }
}

/// Lets the world converge, and panics with the seed on a timeout or a violation.
fn settle(world: &mut World, seed: u64) -> Duration {
    let took =
        world.settle(QUIET_PERIOD, SETTLE_TIMEOUT).unwrap_or_else(|unsettled| panic!("seed {seed}: {unsettled}"));
    assert_good(world, seed);
    took
}

/// Panics with the seed if there has been a violation.
fn assert_good(world: &World, seed: u64) {
    let (total, complaints) = (world.total(), world.complaints());
    let broken = total.missed + total.duplicates + total.wrong;
    assert!(broken == 0 && complaints.is_empty(), "seed {seed}: {total:?}\n{}", complaints.join("\n"));
}

/// Publishes from every client in turn.
fn publish_in_turn(world: &mut World, seed: u64, events: usize) {
    let mut traffic = Traffic::new(seeded(seed, "events"));
    for number in 0..events {
        world.publish(number % world.client_count(), &traffic.event());
        world.run_for(Duration::from_micros(500));
    }
}

/// Checks that the tables equal a fresh build after temporary state has expired, and are empty after all clients
/// unsubscribe.
fn finish(world: &mut World, seed: u64) {
    world.run_for(Duration::from_secs(40));
    settle(world, seed);
    world.check_fresh();
    assert_good(world, seed);
    world.unsubscribe_all();
    settle(world, seed);
    world.check_empty();
    assert_good(world, seed);
}

/// Checks that without faults every required event arrives, over the shortest paths only.
fn check_without_faults(mut world: World, seed: u64) {
    Chaos { actions: 300, gap_us: 20_000, ..Chaos::without_faults() }.run(&mut world, seed, 0);
    settle(&mut world, seed);
    publish_in_turn(&mut world, seed, 200);
    settle(&mut world, seed);
    let total = world.total();
    assert_eq!(total.lost(), 0, "seed {seed}: lost without a fault: {total:?}");
    assert!(total.received > 100, "seed {seed}: too little to show anything: {total:?}");
    finish(&mut world, seed);
}

/// Checks that faults cause no duplicates and only explained losses, and that nothing is lost after their repair.
fn check_with_faults(mut world: World, seed: u64, chaos: &Chaos) {
    chaos.run(&mut world, seed, 0);
    world.heal_all();
    world.start_all();
    settle(&mut world, seed);
    let before = world.total();
    publish_in_turn(&mut world, seed, 200);
    settle(&mut world, seed);
    let after = world.total();
    assert_eq!(after.lost(), before.lost(), "seed {seed}: lost after the faults");
    assert!(after.received > before.received, "seed {seed}: too little to show anything: {after:?}");
    finish(&mut world, seed);
}

fn filter(text: &str) -> Filter {
    Filter::parse(text).expect("a good filter")
}

/// An event with the attribute `n`.
fn numbered(number: i64) -> Event {
    Event::builder().attribute("n", number).build().expect("a small event")
}

/// Runs the text of a scenario.
fn run_text(text: &str, seed: u64) -> Report {
    let report = Scenario::parse(text).and_then(|scenario| Run::new(scenario, seed)?.run());
    report.unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Runs the text of a scenario that must have no violation.
fn run_clean(text: &str, seed: u64) -> Report {
    let report = run_text(text, seed);
    assert!(report.is_good(), "{report}");
    report
}

/// Reads a scenario from a directory of this package.
fn read_scenario(folder: &str, name: &str) -> Scenario {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join(name);
    Scenario::read(&path).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Runs a scenario file with its own seed. It must have no violation.
fn run_file(folder: &str, name: &str) -> Report {
    let scenario = read_scenario(folder, name);
    let seed = scenario.seed;
    let report = Run::new(scenario, seed).and_then(Run::run).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(report.is_good(), "{name}: {report}");
    report
}

/// Finishes a run, and returns its report and its trace.
fn run_traced(mut run: Run) -> (Report, Vec<u8>) {
    let kept = TraceBuffer::default();
    run.world_mut().set_trace(Box::new(kept.clone()));
    (run.run().expect("a valid scenario"), kept.0.take())
}

/// A trace buffer that can be read after the world has taken ownership of it.
#[derive(Clone, Default)]
struct TraceBuffer(Rc<RefCell<Vec<u8>>>);

impl Write for TraceBuffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.borrow_mut().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
