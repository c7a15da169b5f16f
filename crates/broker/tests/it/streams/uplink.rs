//! An uplink carries only what its own site needs.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

fn hub() -> (World, BrokerId) {
    let mut world = World::new();
    let hub = world.start_with_log("hub");
    (world, hub)
}

fn join(world: &mut World, name: &str, parent: BrokerId) -> BrokerId {
    let leaf = world.start_leaf_with_log(name);
    world.attach(leaf, parent);
    world.advance(SETTLE_TIME);
    leaf
}

/// Publishes durable events, and then begins to count frames.
fn publish(world: &mut World, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
    for value in values {
        world.publish_in(Mode::Durable, broker, value);
    }
    world.advance(SETTLE_TIME);
    world.crossings.clear();
}

/// The frames on the links of a leaf, once the network has settled.
fn frames(world: &mut World, leaf: BrokerId) -> usize {
    world.advance(SETTLE_TIME);
    world.crossings.iter().filter(|(from, to, _)| *from == leaf || *to == leaf).count()
}

#[test]
fn a_new_or_changed_subscription_downloads_no_history() {
    for (name, is_nested) in [("new", false), ("new", true), ("old", false)] {
        let (mut world, hub) = hub();
        let parent = if is_nested { join(&mut world, "middle", hub) } else { hub };
        let leaf = join(&mut world, "leaf", parent);
        world.await_command(leaf, 1, durable_subscription("old", "x < 0"));
        world.disconnect(leaf, 1);
        publish(&mut world, hub, 1..=100);
        let mut attachment = Attachment::default();
        attachment.filter = Some(parse("x > 0"));
        attachment.change = FilterChange::Force;
        world.await_command(
            leaf,
            2,
            Command::Durable { name: name.into(), command: DurableCommand::Attach(attachment) },
        );
        assert!(frames(&mut world, leaf) < 20);
        // The position has passed the skipped events, so a restart does not bring them either.
        world.kill(leaf);
        publish(&mut world, hub, [101]);
        join(&mut world, "leaf", parent);
        world.await_command(leaf, 3, durable_subscription(name, "x > 0"));
        assert!(frames(&mut world, leaf) < 30);
        assert_eq!(world.consumed(leaf, 3), [101]);
    }
}

#[test]
fn each_subscription_of_an_offline_leaf_keeps_its_own_backlog() {
    let (mut world, hub) = hub();
    let leaf = join(&mut world, "leaf", hub);
    world.await_command(leaf, 1, durable_subscription("old", "x < 0"));
    world.advance(SETTLE_TIME);
    world.cut(leaf, hub);
    publish(&mut world, hub, -1..=100);
    world.subscribe_durably(leaf, 2);
    publish(&mut world, hub, [101, -2]);
    world.attach(leaf, hub);
    assert!(frames(&mut world, leaf) < 30);
    assert_eq!((world.consumed(leaf, 1), world.consumed(leaf, 2)), (vec![-1, -2], vec![101]));
}

#[test]
fn a_delayed_request_skips_no_event_of_its_subscription() {
    let (mut world, hub) = hub();
    let leaf = join(&mut world, "leaf", hub);
    publish(&mut world, hub, [1]);
    world.delay = 5 * SECOND;
    world.command(leaf, 2, durable_subscription("all", "x > 0"));
    world.advance(SECOND);
    world.publish_in(Mode::Durable, hub, 2);
    world.advance(5 * SETTLE_TIME);
    assert_eq!(world.consumed(leaf, 2).last(), Some(&2));
}

#[test]
fn a_feed_for_many_subscriptions_brings_no_unrelated_events() {
    let (mut world, hub) = hub();
    let leaf = join(&mut world, "leaf", hub);
    for n in 1_000..1_300 {
        world.command(leaf, n, durable_subscription(&format!("s{n}"), &format!("x = {n} AND y{n} IS NULL")));
    }
    publish(&mut world, hub, []);
    world.await_command(leaf, 2, durable_subscription("uncovered", "x = 2000"));
    publish(&mut world, hub, []);
    for x in (1..=100).chain([1_100, 2_000]) {
        world.publish_in(Mode::Durable, hub, x);
    }
    assert!(frames(&mut world, leaf) < 20);
    assert_eq!((world.consumed(leaf, 1_100), world.consumed(leaf, 2)), (vec![1_100], vec![2_000]));
}

/// A metered leaf that publishes, after 200 subscriptions of the hub, of which client 1 has `x = 1`.
fn metered_site(keep_unwanted_local: bool) -> (World, BrokerId, BrokerId) {
    let (mut world, hub) = hub();
    (world.config.keep_alive, world.config.keep_unwanted_local) = (60 * SECOND, keep_unwanted_local);
    let leaf = join(&mut world, "leaf", hub);
    publish(&mut world, leaf, [0]);
    world.await_subscribe(hub, 1, "s", "x = 1");
    for n in 1..200 {
        world.await_subscribe(hub, 2, &format!("s{n}"), &format!("topic = '{n:050}'"));
    }
    (world, hub, leaf)
}

fn filters_at_leaf(world: &mut World, hub: BrokerId) -> u64 {
    world.advance(SETTLE_TIME);
    world.status(hub).leaves[0].told
}

#[test]
fn a_metered_leaf_gets_the_filters_of_others_only_while_they_pay() {
    let (mut world, hub, leaf) = metered_site(false);
    assert_eq!(filters_at_leaf(&mut world, hub), 1);
    world.cut(leaf, hub);
    world.attach(leaf, hub);
    assert_eq!(filters_at_leaf(&mut world, hub), 1, "a new link starts without the filters");
    for x in [1].into_iter().chain([2; 1_500]).chain([1]) {
        world.await_publish(leaf, 9, event("x", x));
    }
    assert_eq!((filters_at_leaf(&mut world, hub), world.values(hub, 1)), (200, vec![1, 1]));
}

#[test]
fn a_metered_leaf_with_a_narrow_scope_must_earn_a_search_of_very_many_filters() {
    let (mut world, hub) = hub();
    for n in 0..10_001 {
        world.subscribe(hub, 2, &format!("s{n}"), &format!("x = {}", n + 10));
    }
    world.config.keep_alive = 60 * SECOND;
    let leaf = join(&mut world, "leaf", hub);
    world.await_command(leaf, 9, Command::Advertise { name: "few".into(), filter: parse("x < 12") });
    assert_eq!(filters_at_leaf(&mut world, hub), 1);
    for _ in 0..300 {
        world.await_publish(leaf, 9, event("x", 2));
    }
    assert_eq!(filters_at_leaf(&mut world, hub), 2);
}

#[test]
fn a_leaf_of_a_large_fleet_gets_filters_only_after_unwanted_uploads() {
    let (mut world, hub) = hub();
    world.config.keep_alive = 60 * SECOND;
    let leaves: Vec<BrokerId> = (0..33).map(|n| join(&mut world, &format!("leaf{n}"), hub)).collect();
    publish(&mut world, leaves[0], [0]);
    for x in [1, 3] {
        world.await_subscribe(hub, 1, &format!("s{x}"), &format!("x = {x}"));
    }
    assert_eq!(filters_at_leaf(&mut world, hub), 1);
    for _ in 0..300 {
        world.await_publish(leaves[0], 9, event("x", 2));
    }
    world.await_subscribe(hub, 1, "s5", "x = 5");
    world.await_publish(leaves[0], 9, event("x", 5));
    assert_eq!((filters_at_leaf(&mut world, hub), world.values(hub, 1)), (3, vec![5]));
}

#[test]
fn a_leaf_that_depends_on_the_real_filters_gets_them() {
    let (mut world, hub, _) = metered_site(true);
    assert_eq!(filters_at_leaf(&mut world, hub), 200);
    let causes: [fn(&mut World, BrokerId); 3] = [
        |world, leaf| world.broker(leaf).watch(WatchId(1), parse("x = 2")),
        |world, leaf| _ = world.interested(leaf, 2),
        |world, leaf| {
            world.config.keep_unwanted_local = true;
            let lower = join(world, "lower", leaf);
            publish(world, lower, [0]);
        },
    ];
    for cause in causes {
        let (mut world, hub, leaf) = metered_site(false);
        cause(&mut world, leaf);
        assert_eq!(filters_at_leaf(&mut world, hub), 200);
    }
}

/// Starts a leaf that advertises `x < 0` and publishes one such event.
fn sensor(world: &mut World, name: &str, hub: BrokerId) -> BrokerId {
    let leaf = join(world, name, hub);
    world.await_command(leaf, 9, Command::Advertise { name: "readings".into(), filter: parse("x < 0") });
    publish(world, leaf, [-1]);
    leaf
}

#[test]
fn a_restart_keeps_the_scope_of_the_stored_events() {
    let (mut world, hub) = hub();
    let leaf = sensor(&mut world, "leaf", hub);
    for scope in ["x < 0", "anything"] {
        world.kill(leaf);
        join(&mut world, "leaf", hub);
        assert_eq!(world.status(hub).leaves[0].scope, scope);
        publish(&mut world, leaf, [1]);
    }
}

#[test]
fn a_replay_that_starts_now_costs_other_leaves_nothing() {
    let (mut world, hub) = hub();
    let [reader, standby, source] = ["reader", "standby", "source"].map(|name| join(&mut world, name, hub));
    publish(&mut world, source, [1]);
    world.advance(HOUR / 60);
    for broker in [hub, reader] {
        world.command(broker, 3, replay_command(std::time::Duration::ZERO, vec![]));
    }
    assert_eq!([standby, source].map(|leaf| frames(&mut world, leaf)), [0, 0]);
    publish(&mut world, source, [2]);
    publish(&mut world, standby, [3]);
    assert_eq!([hub, reader].map(|broker| world.consumed(broker, 3)), [[2, 3], [2, 3]]);
}

#[test]
fn a_feed_asks_no_unrelated_source_until_its_scope_widens() {
    let (mut world, hub) = hub();
    let sensor = sensor(&mut world, "sensor", hub);
    let leaf = join(&mut world, "leaf", hub);
    world.crossings.clear();
    world.subscribe_durably(leaf, 2);
    assert_eq!(frames(&mut world, sensor), 0);
    world.cut(leaf, hub);
    world.disconnect(sensor, 9);
    publish(&mut world, sensor, [1]);
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(leaf, 2), world.gaps(leaf, 2)), (vec![1], &[][..]));
}

#[test]
fn a_silent_leaf_delays_only_the_first_replay() {
    for start in [join, sensor] {
        let (mut world, hub) = hub();
        let leaf = start(&mut world, "leaf", hub);
        world.mute(leaf, hub);
        for (client, wait) in [(3, 2 * SETTLE_TIME), (4, 4 * SECOND)] {
            world.command(hub, client, replay_command(HOUR, vec![]));
            world.advance(wait);
            assert_eq!(world.inboxes[&(hub, ClientId(client))].gaps_when_caught_up, [1]);
        }
    }
}

#[test]
fn reconnecting_costs_the_same_among_any_number_of_unrelated_sources() {
    let costs = [1, 8].map(|sensors| {
        let (mut world, hub) = hub();
        for n in 0..sensors {
            sensor(&mut world, &format!("sensor{n}"), hub);
        }
        let leaf = join(&mut world, "leaf", hub);
        world.subscribe_durably(leaf, 2);
        world.advance(SETTLE_TIME);
        world.cut(leaf, hub);
        world.frame_bytes.clear();
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        world.frame_bytes[&leaf]
    });
    assert_eq!(costs[0], costs[1]);
}
