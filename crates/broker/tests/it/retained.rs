//! The map of retained messages: storage, limits, rights and replication. netsim tests it under random faults.

mod clocks;
mod demand;
mod forgotten;
mod late;
mod memory;
mod sweep;

use crate::support::{HOUR, SECOND, World, decode, parse};
use enroute_broker::*;
use enroute_filter::{Event, EventBuilder, Filter};
use enroute_types::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Longer than the delay of any announcement and a few retries.
const CONVERGENCE_TIME: Duration = Duration::from_secs(900);

/// A retained message without a time. An empty payload deletes.
fn undated(topic: &str, payload: &str) -> EventBuilder {
    let levels = topic.split('/').zip(1..);
    let event = levels.fold(Event::builder(), |event, (text, level)| event.attribute(format!("topic.l{level}"), text));
    event.attribute("topic", topic).attribute("mqtt.retain", true).payload(payload.to_owned())
}

fn contents(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(topic, payload)| (topic.to_string(), payload.to_string())).collect()
}

impl World {
    /// Does what a gateway does at its start, without waiting.
    fn keep(&mut self, broker: BrokerId) -> BrokerId {
        let command = Command::KeepRetained;
        self.input(broker, Input::Command { client: ClientId(1), request: RequestId(0), command });
        broker
    }

    fn start_gateway(&mut self, name: &str) -> BrokerId {
        let broker = self.start_with_log(name);
        self.keep(broker)
    }

    fn publish_retained(&mut self, broker: BrokerId, event: EventBuilder) -> Reply {
        let mode = if self.disks.contains_key(&broker) { Mode::Durable } else { Mode::BestEffort };
        let request = self.publish_as(broker, 1, Purpose::Event(mode), event.build().expect("an event"));
        self.answer(broker, 1, request)
    }

    fn try_retain(&mut self, broker: BrokerId, topic: &str, payload: &str) -> Reply {
        self.advance(Duration::from_micros(1));
        self.publish_retained(broker, undated(topic, payload).attribute("mqtt.at", self.now.0 as i64))
    }

    fn retain(&mut self, broker: BrokerId, topic: &str, payload: &str) {
        let reply = self.try_retain(broker, topic, payload);
        assert!(matches!(reply, Reply::Published(_)), "{reply:?}");
    }

    fn retained(&mut self, broker: BrokerId) -> BTreeMap<String, String> {
        self.look_up(broker, None)
    }

    fn look_up(&mut self, broker: BrokerId, pattern: Option<&str>) -> BTreeMap<String, String> {
        let (mut query, mut all) = (RetainedQuery::new(Filter::always(), pattern), BTreeMap::new());
        loop {
            let reply = self.call(broker, 1, Command::FindRetained(query.clone()));
            let Reply::Retained(page) = reply else { panic!("{reply:?}") };
            for event in page.events.iter().map(decode) {
                let topic = event.get("topic").and_then(|topic| topic.as_str()).expect("a topic").to_owned();
                assert_eq!(all.insert(topic, String::from_utf8_lossy(&event.payload()).into_owned()), None);
            }
            let Some(next) = page.next else { return all };
            query.from = next;
        }
    }

    /// Takes a checkpoint, and lets retention delete the whole log before it.
    fn turn_log_over(&mut self, broker: BrokerId) {
        self.advance(SECOND / 10);
        let upto = self.disks[&broker].end();
        self.input(broker, Input::Stored { upto, is_full: true });
        self.input(broker, Input::RetentionDue { upto, is_over_size: false, keeping: Keeping::default() });
        self.advance(SECOND / 10);
    }

    fn frames_in(&mut self, span: Duration) -> usize {
        let before = self.crossings.len();
        self.advance(span);
        self.crossings.len() - before
    }
}

#[test]
fn acknowledged_messages_survive_a_crash_and_retention() {
    let mut world = World::new();
    let a = world.start_gateway("a");
    for (topic, payload) in [("kept", "old"), ("kept", "new"), ("deleted", "old"), ("deleted", "")] {
        world.retain(a, topic, payload);
    }
    world.turn_log_over(a);
    assert_ne!(world.disks[&a].released, Position::default());
    world.retain(a, "last", "1");
    world.kill(a);
    world.start_gateway("a");
    assert_eq!(world.retained(a), contents(&[("kept", "new"), ("last", "1")]));

    // A run without a gateway carries the map along.
    world.kill(a);
    world.start_with_log("a");
    world.publish_in(Mode::Durable, a, 1);
    world.turn_log_over(a);
    world.kill(a);
    world.start_gateway("a");
    assert_eq!(world.retained(a), contents(&[("kept", "new"), ("last", "1")]));
}

#[test]
fn the_log_of_an_earlier_release_is_migrated_before_retention_deletes_it() {
    let mut world = World::new();
    // A broker without a map stores retained messages as release 0.1.1 did: as durable events only.
    let a = world.start_with_log("a");
    for (topic, payload) in [("old", "1"), ("deleted", "2"), ("deleted", ""), ("expired", "3")] {
        world.retain(a, topic, payload);
    }
    let expiring = undated("expired", "4").attribute("mqtt.at", world.now.0 as i64).attribute("enroute.ttl", 60);
    world.publish_retained(a, expiring);
    world.advance(30 * 24 * HOUR);
    world.retain(a, "recent", "5");
    let upto = world.disks[&a].end();
    world.kill(a);

    world.config.retained.is_kept_from_start = true;
    world.start_with_log("a");
    world.input(a, Input::RetentionDue { upto, is_over_size: false, keeping: Keeping::default() });
    assert_eq!(world.disks[&a].released, Position::default());
    assert_eq!(world.call(a, 1, Command::KeepRetained), Reply::Stored);
    world.turn_log_over(a);
    assert!(world.disks[&a].released >= upto);
    world.kill(a);
    world.start_with_log("a");
    assert_eq!(world.retained(a), contents(&[("old", "1"), ("recent", "5")]));
}

#[test]
fn an_offline_leaf_migrates_its_own_log_once() {
    let mut world = World::new();
    let leaf = world.start_leaf_with_log("leaf");
    world.retain(leaf, "a", "1");
    let entries_read = [0, 1].map(|_| {
        world.advance(SECOND);
        world.kill(leaf);
        world.start_leaf_with_log("leaf");
        assert_eq!(world.call(leaf, 1, Command::KeepRetained), Reply::Stored);
        assert_eq!(world.retained(leaf), contents(&[("a", "1")]));
        world.disks[&leaf].entries_read.take()
    });
    assert!(entries_read[0] > 0 && entries_read[1] == 0, "{entries_read:?}");
}

#[test]
fn a_gateway_catches_up_with_a_broker_without_a_map_which_stores_nothing() {
    let mut world = World::new();
    let (a, plain) = (world.start_gateway("a"), world.start_with_log("plain"));
    world.link(a, plain);
    world.advance(SECOND);
    world.retain(plain, "live", "1");
    world.advance(10 * SECOND);
    world.kill(a);
    for payload in ["2", "3"] {
        world.publish_retained(plain, undated("undated", payload));
    }
    world.start_gateway("a");
    world.link(a, plain);
    world.advance(10 * SECOND);
    assert_eq!(world.retained(a), contents(&[("live", "1"), ("undated", "3")]));
    assert_eq!(world.broker(plain).status_ext().retained, RetainedStatus::default());
    world.retain(a, "own", "4");
    world.advance(SECOND);
    assert_eq!(world.frames_in(HOUR), 0);
}

#[test]
fn a_leaf_gets_only_the_latest_of_what_it_has_missed_and_is_silent_while_idle() {
    let mut world = World::new();
    let (a, hub, leaf) = (world.start_gateway("a"), world.start("hub"), world.start_leaf_with_log("leaf"));
    world.keep(leaf);
    world.link(a, hub);
    world.attach(leaf, hub);
    for n in 0..300 {
        world.retain(a, &format!("t/{n}"), "first");
    }
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(leaf).len(), 300);
    assert_eq!(world.frames_in(HOUR), 0);

    world.kill(leaf);
    for n in 0..100 {
        world.retain(a, "t/7", &n.to_string());
    }
    world.advance(CONVERGENCE_TIME);
    world.start_leaf_with_log("leaf");
    world.keep(leaf);
    let before = world.crossings.len();
    world.attach(leaf, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(leaf)["t/7"], "99");
    let on_uplink = world.crossings[before..].iter().filter(|(from, to, _)| *from == leaf || *to == leaf).count();
    assert!(on_uplink < 16, "{on_uplink} frames");
}

#[test]
fn a_new_gateway_downloads_the_map_once_and_then_reports_that_it_has_caught_up() {
    let mut world = World::new();
    let line = world.line(3);
    for &broker in &line {
        world.keep(broker);
    }
    world.advance(SECOND);
    for n in 0..1_000 {
        world.retain(line[0], &format!("t/{n}"), "value");
    }
    world.advance(CONVERGENCE_TIME);
    let (new, before) = (world.start("new"), world.crossings.len());
    world.link(new, line[1]);
    world.run();
    assert_eq!(world.call(new, 1, Command::KeepRetained), Reply::Stored);
    assert_eq!(world.retained(new).len(), 1_000);
    let received = world.crossings[before..].iter().filter(|(_, to, _)| *to == new).count();
    assert!(received < 1_100, "{received} frames");
}

#[test]
fn a_parent_keeps_the_map_only_for_a_leaf_that_may_read() {
    let mut world = World::new();
    let (a, hub, leaf) = (world.start_gateway("a"), world.start("hub"), world.start_leaf("leaf"));
    world.link(a, hub);
    world.attach(leaf, hub);
    world.advance(SECOND);
    world.retain(a, "t", "1");
    let link = LinkId(world.status(hub).leaves[0].link);
    world.input(hub, Input::LeafRights { link, readable: vec![Filter::never()] });
    world.keep(leaf);
    world.advance(CONVERGENCE_TIME);
    assert_eq!((world.broker(hub).status_ext().retained.messages, world.frames_in(HOUR)), (0, 0));
    world.input(hub, Input::LeafRights { link, readable: Vec::new() });
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(leaf), contents(&[("t", "1")]));
}

#[test]
fn a_confined_leaf_keeps_its_local_topics_to_itself() {
    let mut world = World::new();
    let (hub, leaf) = (world.start_gateway("hub"), world.start_leaf_with_log("leaf"));
    let bound = Bound { publish: parse("topic.l1 = 'van'"), subscribe: Filter::always() };
    world.input(leaf, Input::KeepForbiddenLocal(Some(Arc::new(bound))));
    world.keep(leaf);
    world.retain(leaf, "lamp/offline", "1");
    world.attach(leaf, hub);
    world.advance(SECOND);
    for topic in ["lamp/online", "van/status"] {
        world.retain(leaf, topic, "1");
    }
    world.advance(CONVERGENCE_TIME);
    assert_eq!((world.retained(hub), world.retained(leaf).len()), (contents(&[("van/status", "1")]), 3));
    world.retain(leaf, "lamp/online", "2");
    assert_eq!(world.frames_in(HOUR), 0);
}

#[test]
fn wrong_clocks_and_forged_attributes_take_no_topic_from_its_publisher() {
    let mut world = World::new();
    let (a, b) = (world.start_gateway("a"), world.start_gateway("b"));
    let now = world.now;
    world.broker(b).set_wall_clock(1_000 * HOUR, now);
    world.link(a, b);
    world.advance(SECOND);
    let ahead = (1_000 * HOUR).as_micros() as i64;
    for (broker, time, payload) in [(b, ahead, "ahead"), (a, 1, "behind"), (a, i64::MAX, "forged"), (b, ahead, "last")]
    {
        world.publish_retained(broker, undated("t", payload).attribute("mqtt.at", time));
        assert_eq!(world.retained(broker)["t"], payload);
        world.advance(SECOND);
        assert_eq!([a, b].map(|broker| world.retained(broker)["t"].clone()), [payload; 2]);
    }
    let other_levels = Event::builder().attribute("topic", "t").attribute("topic.l1", "u");
    world.publish_retained(a, other_levels.attribute("mqtt.retain", true).payload("false levels"));
    assert_eq!(world.retained(a), contents(&[("t", "last")]));
}

#[test]
fn bounds_apply_in_both_directions_and_a_wider_one_brings_the_rest() {
    let mut world = World::new();
    let (a, guest) = (world.start_gateway("a"), world.start_gateway("guest"));
    for (broker, topic) in [(a, "public/1"), (a, "private/1"), (guest, "guest/1"), (guest, "private/2")] {
        world.retain(broker, topic, "x");
    }
    let bound = Bound { publish: parse("topic.l1 = 'guest'"), subscribe: parse("topic.l1 = 'public'") };
    world.input(a, Input::Bound { broker: guest, bound: Some(Arc::new(bound)) });
    world.link(a, guest);
    world.advance(CONVERGENCE_TIME);
    let topics = |world: &mut World, broker| world.retained(broker).into_keys().collect::<Vec<_>>();
    assert_eq!(topics(&mut world, a), ["guest/1", "private/1", "public/1"]);
    assert_eq!(topics(&mut world, guest), ["guest/1", "private/2", "public/1"]);
    world.await_publish(a, 1, undated("private/3", "x").build().expect("an event"));
    assert_eq!(world.frames_in(HOUR), 0);
    world.input(a, Input::Bound { broker: guest, bound: None });
    world.advance(SECOND);
    assert_eq!(topics(&mut world, guest), ["guest/1", "private/1", "private/2", "private/3", "public/1"]);
}

#[test]
fn a_full_map_evicts_tombstones_then_refuses_and_drops_and_a_higher_limit_repairs_it() {
    let mut world = World::new();
    let large = world.start_gateway("large");
    world.config.retained.max_messages = 2;
    let small = world.start_gateway("small");
    for (topic, payload) in [("a", "1"), ("gone", ""), ("b", "2"), ("a", "3")] {
        world.retain(small, topic, payload);
    }
    assert!(matches!(world.try_retain(small, "c", "4"), Reply::Refused(Refusal::Limit { limit: 2, .. })));
    world.retain(large, "d", "5");
    world.link(small, large);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(small), contents(&[("a", "3"), ("b", "2")]));
    let StatusExt { retained, problems, .. } = world.broker(small).status_ext();
    assert!(retained.refused == 1 && retained.dropped > 0 && retained.evicted_tombstones > 0, "{retained:?}");
    assert!(problems.iter().any(|problem| problem.kind == "retained_full"));
    assert_eq!(world.frames_in(HOUR), 0);

    world.turn_log_over(large);
    world.kill(small);
    world.config.retained.max_messages = 10;
    world.start_gateway("small");
    world.link(small, large);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.retained(small), contents(&[("a", "3"), ("b", "2"), ("d", "5")]));
}

#[test]
fn a_gateway_without_a_log_recovers_its_map_and_passes_it_on() {
    let mut world = World::new();
    let (a, b) = (world.start_gateway("a"), world.start_gateway("b"));
    world.retain(a, "kept", "1");
    for (payload, expected) in [("2", &[("kept", "1"), ("t", "2")][..]), ("", &[("kept", "1")])] {
        world.retain(a, "t", payload);
        let volatile = world.start("volatile");
        world.keep(volatile);
        for other in [a, b] {
            world.link(volatile, other);
            world.advance(CONVERGENCE_TIME);
            world.cut(volatile, other);
        }
        assert_eq!([volatile, b].map(|broker| world.retained(broker)), [contents(expected), contents(expected)]);
        world.kill(volatile);
    }
}
