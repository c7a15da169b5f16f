//! Leaves that copy only the retained messages that they want.

use super::*;

/// A hub and two sites.
fn sites(is_wanted_only: bool) -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let hub = world.start_gateway("hub");
    world.config.keep_alive = 60 * SECOND;
    (world.config.retained.is_wanted_only, world.config.keep_unwanted_local) = (is_wanted_only, true);
    let [north, south] = ["north", "south"].map(|name| start_site(&mut world, name, hub));
    // Each site confirms the end of the hub's first fetch.
    world.advance(30 * SECOND);
    (world, [hub, north, south])
}

fn start_site(world: &mut World, name: &str, parent: BrokerId) -> BrokerId {
    let leaf = world.start_leaf_with_log(name);
    world.keep(leaf);
    world.attach(leaf, parent);
    world.publish_in(Mode::Durable, leaf, 0);
    world.advance(10 * SECOND);
    leaf
}

/// Subscribes as a gateway does for a clean session.
fn subscribe(world: &mut World, broker: BrokerId, filter: &str) {
    assert_eq!(world.call(broker, 2, Command::FollowRetained), Reply::Stored);
    world.subscribe(broker, 2, "mqtt", filter);
}

fn payloads(world: &World, broker: BrokerId) -> Vec<bytes::Bytes> {
    world.deliveries(broker, 2).iter().map(|(_, event, _)| event.payload()).collect()
}

#[test]
fn an_unwanted_topic_leaves_its_site_rarely_and_enters_no_other() {
    let (mut world, [hub, north, south]) = sites(true);
    world.crossings.clear();
    for number in 0..100 {
        world.retain(north, "camera", &number.to_string());
        world.retain(hub, "other", "");
        world.advance(SECOND);
    }
    // At each of its four checkpoints, the site twice sends its position and a question, and gets an answer.
    assert!(world.crossings.len() <= 4 * 2 * 3, "{:?}", world.crossings);
    assert_eq!(world.retained(hub), contents(&[]));
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(hub), contents(&[("camera", "99")]));
    assert!(world.crossings.iter().all(|(_, to, _)| *to != south));

    world.kill(hub);
    for number in 100..300 {
        world.retain(north, "camera", &number.to_string());
    }
    world.start_gateway("hub");
    world.attach(north, hub);
    assert!(world.frames_in(60 * SECOND) < 50);
    assert_eq!(world.retained(hub), contents(&[("camera", "299")]));
}

#[test]
fn a_wanted_message_travels_immediately_and_serves_during_an_outage() {
    for filter in ["topic = 'door'", "mqtt.retain = TRUE"] {
        let (mut world, [hub, north, south]) = sites(true);
        world.await_subscribe(south, 2, "s", filter);
        world.retain(north, "door", "open");
        world.advance(SECOND);
        assert_eq!(payloads(&world, south), ["open"]);
        world.cut(south, hub);
        for broker in [hub, south] {
            assert_eq!(world.retained(broker), contents(&[("door", "open")]));
        }
    }
}

#[test]
fn a_lookup_fetches_only_the_changes_of_its_topics() {
    let (mut world, [hub, north, _]) = sites(true);
    for number in 0..200 {
        world.retain(hub, &format!("{}/{number}", number % 2), &"x".repeat(2_000));
    }
    assert_eq!(world.look_up(north, Some("0/#")).len(), 100);
    world.retain(hub, "0/0", "");
    world.retain(hub, "0/2", "new");
    world.advance(CONVERGENCE_TIME);
    world.crossings.clear();
    let found = world.look_up(north, Some("0/+"));
    assert_eq!((found.len(), &*found["0/2"], world.crossings.len()), (99, "new", 4));
    world.mute(north, hub);
    assert_eq!(world.retained(north), found);

    world.kill(north);
    world.config.retained.is_wanted_only = false;
    start_site(&mut world, "north", hub);
    assert_eq!(world.retained(north).len(), 199);
}

#[test]
fn a_subscriber_gets_the_latest_value_after_an_outage() {
    let (mut world, [hub, north, _]) = sites(true);
    let lower = start_site(&mut world, "lower", north);
    for leaf in [north, lower] {
        subscribe(&mut world, leaf, "topic = 'setpoint'");
        world.await_subscribe(leaf, 3, "s", "topic = 'setpoint'");
        assert_eq!(world.look_up(leaf, Some("setpoint")), contents(&[]));
    }
    world.cut(north, hub);
    world.retain(hub, "setpoint", "1");
    world.retain(hub, "setpoint", "2");
    world.advance(SECOND);
    world.attach(north, hub);
    world.advance(10 * SECOND);
    assert_eq!([payloads(&world, north), payloads(&world, lower)], [["1", "2"], ["1", "2"]]);
    assert_eq!([north, lower].map(|leaf| world.deliveries(leaf, 3).len()), [2, 2], "other clients get no copies");
}

#[test]
fn a_lower_leaf_without_the_setting_gets_everything() {
    let (mut world, [hub, north, _]) = sites(true);
    world.retain(hub, "before", "1");
    world.config.retained.is_wanted_only = false;
    let lower = start_site(&mut world, "lower", north);
    world.retain(hub, "after", "2");
    world.advance(SECOND);
    assert_eq!(world.retained(lower), world.retained(hub));
}

#[test]
fn health_names_the_setting_where_messages_are_unwanted() {
    let (mut world, [hub, north, south]) = sites(false);
    world.await_subscribe(south, 2, "s", "topic = 'camera'");
    for _ in 0..21 {
        world.retain(hub, "camera", &"x".repeat(50_000));
    }
    world.advance(SECOND);
    let is_named = |leaf| world.broker(leaf).status_ext().problems.iter().any(|it| it.kind == "retained_unwanted");
    assert_eq!([north, south].map(is_named), [true, false]);
}

#[test]
fn a_withheld_value_reaches_a_later_subscriber_at_another_site() {
    let (mut world, [_, north, south]) = sites(true);
    world.retain(north, "door", "open");
    world.advance(SECOND);
    subscribe(&mut world, south, "topic = 'door'");
    world.advance(CONVERGENCE_TIME);
    assert_eq!(payloads(&world, south), ["open"]);
}

#[test]
fn a_repeated_lookup_of_thousands_of_topics_fetches_none() {
    let (mut world, [hub, north, _]) = sites(true);
    for number in 0..2_100 {
        world.publish(hub, 1, undated(&number.to_string(), "x").build().unwrap());
    }
    world.advance(10 * SECOND);
    assert_eq!(world.retained(north).len(), 2_100);
    world.crossings.clear();
    assert_eq!((world.retained(north).len(), world.crossings.len()), (2_100, 4));
}

#[test]
fn a_site_sends_a_withheld_value_when_a_subscriber_appears_anywhere() {
    for (place, is_nested, is_offline) in (0..16).map(|n| (n % 4, n & 4 > 0, n & 8 > 0)) {
        let (mut world, [hub, north, south]) = sites(true);
        let source = if is_nested { start_site(&mut world, "lower", north) } else { north };
        (world.config.retained.is_wanted_only, world.config.keep_unwanted_local) = (false, false);
        let other = world.start_gateway("other");
        world.link(hub, other);
        let broker = [hub, other, south, start_site(&mut world, "full", other)][place];
        for (topic, payload) in [("door", "shut"), ("door", "open"), ("camera", "dark")] {
            world.retain(source, topic, payload);
        }
        if is_offline {
            world.cut(north, hub);
        }
        world.advance(100 * SECOND);
        subscribe(&mut world, broker, "topic = 'door'");
        assert_eq!(world.look_up(broker, Some("door")), contents(&[]));
        if is_offline {
            world.attach(north, hub);
        }
        if is_offline && is_nested {
            world.advance(SECOND);
            world.attach(source, north);
        }
        world.advance(2 * SECOND);
        // After an outage, the stream may bring the original events as well.
        let received = payloads(&world, broker);
        assert!(
            received == ["open"] || is_offline && received.ends_with(&["open".into()]),
            "{place} {is_nested}: {received:?}"
        );
        assert!(is_offline || world.retained(hub) == contents(&[("door", "open")]));
        world.advance(2 * CONVERGENCE_TIME);
        assert_eq!(payloads(&world, broker), received);
    }
}

#[test]
fn a_subscriber_that_finds_withheld_values_by_its_lookup_gets_no_second_copies() {
    let (mut world, [hub, north, _]) = sites(true);
    for number in 0..10 {
        world.retain(north, &number.to_string(), &"x".repeat(50_000));
    }
    world.advance(SECOND);
    subscribe(&mut world, hub, "topic IS NOT NULL");
    world.advance(SECOND);
    assert_eq!((world.retained(hub).len(), payloads(&world, hub).len()), (10, 0));
}
