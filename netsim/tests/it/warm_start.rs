//! A warm start gives the same network as a cold start, and behaves the same afterwards.

use crate::{assert_good, config, publish_in_turn, settle};
use enroute_filter::Filter;
use enroute_netsim::{LinkSettings, Settings, Shape, Topology, Traffic, World, seeded};
use std::time::Duration;

/// All temporary state has expired after this time.
const EXPIRY: Duration = Duration::from_secs(30);

fn settled(shape: Shape, brokers: usize, seed: u64, link: LinkSettings) -> World {
    let topology = Topology::new(shape, brokers);
    let mut names = topology.names().expect("good names");
    names.extend(["leaf".into(), "leaf of the leaf".into()]);
    let mut world = World::new(Settings {
        brokers: names,
        links: topology.edges(&mut seeded(seed, "topology")).expect("good links"),
        uplinks: [(brokers, vec![0, 1]), (brokers + 1, vec![brokers])].into(),
        link,
        config: config(),
        seed,
        ..Settings::default()
    });
    world.start_settled();
    let mut traffic = Traffic::new(seeded(seed, "filters"));
    for broker in 0..world.broker_count() {
        let client = world.add_client(&format!("c{broker}"), broker);
        world.subscribe(client, "s", traffic.filter());
        if broker % 5 == 1 {
            let filter = if broker == 1 { Filter::always() } else { traffic.broad_filter() };
            world.advertise(client, "a", filter);
        }
    }
    // Later subscriptions and advertisements propagate normally.
    world.end_warm_start();
    world.subscribe(0, "later", traffic.filter());
    world.advertise(2, "later", traffic.broad_filter());
    world
}

#[test]
fn a_warm_start_equals_a_cold_start() {
    for (seed, shape) in (1..).zip([Shape::Random, Shape::Ring, Shape::Star, Shape::Clique, Shape::Random]) {
        let link = LinkSettings { cost: [1, 3], measured: seed == 5, ..LinkSettings::default() };
        let mut world = settled(shape, 14, seed, link);
        settle(&mut world, seed);
        world.check_fresh();
        assert_good(&world, seed);
        publish_in_turn(&mut world, seed, 40);
        settle(&mut world, seed);
        world.check_fresh();
        assert_good(&world, seed);
        assert!(world.total().received > 0, "some subscription matches");
    }
}

#[test]
fn a_network_recovers_normally_after_a_warm_start() {
    for seed in 1..4 {
        let mut world = settled(Shape::Random, 14, seed, LinkSettings::default());
        publish_in_turn(&mut world, seed, 20);
        settle(&mut world, seed);
        // One broker stays down, another restarts, and a link is cut.
        world.crash(3);
        world.crash(4);
        world.cut(5);
        world.run_for(Duration::from_secs(1));
        world.start(4);
        publish_in_turn(&mut world, seed, 20);
        world.run_for(EXPIRY);
        settle(&mut world, seed);
        world.check_fresh();
        assert_good(&world, seed);
        world.heal(5);
        world.start(3);
        publish_in_turn(&mut world, seed, 20);
        settle(&mut world, seed);
        world.check_fresh();
        assert_good(&world, seed);
    }
}
