//! Stored sessions during the failover of a replicated broker.

use super::*;

/// The replicated broker "set", its neighbour and its leaf, each with a gateway.
fn network() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let brokers = [world.start_replicated("set"), world.start_with_log("other"), world.start_leaf_with_log("leaf")];
    for broker in brokers {
        watch(&mut world, broker);
    }
    join(&mut world, brokers);
    world.advance(15 * SECOND);
    (world, brokers)
}

fn join(world: &mut World, [set, other, leaf]: [BrokerId; 3]) {
    world.link(set, other);
    world.attach(leaf, set);
}

fn start_successor(world: &mut World) {
    let set = world.start("set");
    watch(world, set);
}

#[test]
fn a_session_and_its_queue_survive_a_failover() {
    let (mut world, brokers @ [set, ..]) = network();
    let device = Holder::resume(&mut world, set, "device");
    device.update(&mut world, subscribe("all", "x > 0"));
    world.publish_in(Mode::Durable, set, 7);
    world.kill(set);
    start_successor(&mut world);
    // It need not wait for the former peers, because the session is here.
    let device = Holder::resume(&mut world, set, "device");
    join(&mut world, brokers);
    world.advance(SECOND);
    assert!(device.is_present(&world));
    assert_eq!(device.take(&mut world), [(1, 7)]);
}

#[test]
fn a_deposed_leader_opens_no_session_and_lets_no_peer_create_one() {
    for (place, mode) in [(0, OpenMode::Resume), (0, OpenMode::Clean), (1, OpenMode::Resume), (2, OpenMode::Resume)] {
        for is_deposed in [false, true] {
            let (mut world, brokers) = network();
            world.disks.get_mut(&brokers[0]).unwrap().is_full = is_deposed;
            let change = if mode == OpenMode::Clean { SessionChange::default() } else { persistent() };
            let device = Holder::claim(&mut world, brokers[place], "device", mode, change);
            world.advance(9 * SECOND);
            assert_eq!(device.state(&world).is_none(), is_deposed, "{place}, {mode:?}");
        }
    }
}

#[test]
fn a_claim_during_a_failover_finds_a_session_that_it_has_not_heard_of() {
    for (home, asker) in [(0, 1), (0, 2), (1, 0)] {
        let (mut world, brokers @ [set, other, leaf]) = network();
        world.mute(set, other);
        world.mute(set, leaf);
        let mut options = OpenSession::default();
        (options.mode, options.change, options.fresh_if_unreachable) = (OpenMode::Resume, persistent(), true);
        let first = new_client(&mut world, brokers[home]);
        first.send(&mut world, SessionCommand::Open { name: "device".into(), options, clock_ms: 1 });
        world.advance(5 * SECOND);
        first.release(&mut world);
        world.kill(set);
        start_successor(&mut world);
        let second = Holder::claim(&mut world, brokers[asker], "device", OpenMode::Resume, persistent());
        world.advance(6 * SECOND);
        join(&mut world, brokers);
        world.advance(3 * SECOND);
        let state = second.state(&world).expect("it is open");
        assert_eq!((state.is_present, state.home), (true, brokers[home]), "{home}, {asker}");
    }
}

#[test]
fn new_sessions_wait_only_ten_seconds_for_a_set_that_stays_down() {
    let (mut world, [set, other, leaf]) = network();
    world.kill(set);
    world.advance(10 * SECOND);
    for broker in [other, leaf] {
        assert!(!Holder::resume(&mut world, broker, "device").is_present(&world));
    }
}
