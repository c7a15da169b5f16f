//! Random topologies and schedules: invariants 3 to 7 and 11.

use crate::{check_with_faults, check_without_faults, double_dialled, network, settle};
use enroute_netsim::{Chaos, LinkSettings, Shape, World};
use enroute_testkit::size;

const SHAPES: [Shape; 6] = [Shape::Line, Shape::Ring, Shape::Star, Shape::Tree, Shape::Clique, Shape::Random];

/// A network whose shape, size and link properties depend on the seed.
fn world(seed: u64) -> World {
    let shape = SHAPES[seed as usize % SHAPES.len()];
    let brokers = 4 + (seed as usize * 5) % 9;
    let link = match seed % 4 {
        0 => LinkSettings::default(),
        1 => double_dialled(),
        2 => LinkSettings { cost: [1, 5], jitter_us: 5_000, ..LinkSettings::default() },
        _ => LinkSettings { bandwidth: Some(50_000), detection_us: [0, 2_000_000], ..double_dialled() },
    };
    let mut world = network(shape, brokers, seed, link);
    for broker in 0..brokers {
        world.add_client(&format!("d{broker}"), broker);
    }
    world
}

#[test]
fn without_faults_events_arrive_once_over_the_shortest_paths() {
    for seed in 0..size(6, 12) {
        check_without_faults(world(seed), seed);
    }
}

#[test]
fn faults_cause_no_duplicates_and_only_explained_losses() {
    let chaos = Chaos { actions: 500, gap_us: 60_000, ..Chaos::default() };
    for seed in 100..size(106, 112) {
        check_with_faults(world(seed), seed, &chaos);
    }
}

#[test]
fn unrepaired_faults_still_explain_every_loss() {
    for seed in 200..204 {
        let mut world = world(seed);
        let chaos = Chaos { actions: 400, gap_us: 20_000, cut: 15, heal: 10, crash: 5, restart: 5, ..Chaos::default() };
        for round in 0..3 {
            chaos.run(&mut world, seed, round);
            settle(&mut world, seed);
        }
        let total = world.total();
        assert!(total.lost() > 0 && total.received > 0, "seed {seed}: not stormy: {total:?}");
    }
}
