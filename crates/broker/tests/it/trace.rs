//! Tracing: where an event would be delivered, and why other filters reject it.

use crate::support::{SECOND, World, event, parse};
use enroute_broker::*;
use enroute_types::*;

fn verdict(wants: bool, filter: &str, fails: &[&str]) -> Verdict {
    Verdict { wants, filter: Some(filter.into()), fails: fails.iter().map(ToString::to_string).collect() }
}

#[test]
fn a_trace_names_the_matches_and_the_failing_predicates() {
    let mut world = World::new();
    let line = world.line(4);
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, line[0]);
    world.publish(line[0], 1, event("z", 0));
    for (broker, filter) in
        [(line[0], "x > 5"), (line[2], "x > 1 AND x < 9"), (line[3], "x = 2 OR x > 7"), (leaf, "x < 3")]
    {
        world.subscribe(broker, 2, "s", filter);
    }
    world.advance(SECOND);
    let before = world.status(line[0]).counters;

    let trace = world.trace(line[0], 4);
    assert!(trace.complete);
    let [here] = &trace.subscriptions[..] else { panic!("{trace:?}") };
    assert_eq!((here.client, &*here.name, &here.verdict), (2, "s", &verdict(false, "x > 5", &["x > 5"])));
    let [below] = &trace.leaves[..] else { panic!("{trace:?}") };
    assert_eq!((&below.id, &below.verdict), (&leaf.to_string(), &verdict(false, "x < 3", &["x < 3"])));
    let of = |broker: BrokerId| trace.brokers.iter().find(|it| it.id == broker.to_string()).expect("it is listed");
    assert_eq!(of(line[1]).verdict, Verdict::default());
    assert_eq!(of(line[2]).verdict, verdict(true, "x > 1 AND x < 9", &[]));
    assert_eq!(of(line[2]).path, [line[1].to_string(), line[2].to_string()]);
    assert_eq!(of(line[3]).verdict, verdict(false, "x = 2 OR x > 7", &["x = 2 OR x > 7"]));

    assert_eq!(world.status(line[0]).counters, before, "nothing is sent");
    assert_eq!((world.deliveries(line[2], 2).len(), trace.brokers.len()), (0, 3));
}

#[test]
fn a_trace_at_a_leaf_shows_the_interest_of_its_parent() {
    let mut world = World::new();
    let line = world.line(2);
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, line[0]);
    world.publish(leaf, 1, event("z", 0));
    world.subscribe(line[1], 2, "s", "x > 5");
    world.advance(SECOND);
    for (value, wants) in [(7, true), (3, false)] {
        let parent = world.trace(leaf, value).parent.expect("it has one");
        let fails: &[&str] = if wants { &[] } else { &["x > 5"] };
        assert_eq!((parent.id, parent.verdict), (line[0].to_string(), verdict(wants, "x > 5", fails)), "{value}");
    }
}

#[test]
fn a_trace_names_the_closest_failing_filter() {
    for (filters, closest) in [
        (["x > 900 AND a IS NULL", "x > 60 AND b IS NULL"], "x > 60"),
        (["x > 60 AND b = 1", "x > 900"], "x > 900"),
        (["a = 1", "x > 900"], "x > 900"),
        (["enroute.revocation IS NOT NULL", "z = 1"], "z = 1"),
    ] {
        let mut world = World::new();
        let line = world.line(2);
        world.publish(line[0], 1, event("z", 0));
        for (broker, client) in [(line[0], 2), (line[1], 2)] {
            world.subscribe(broker, client, "far", filters[0]);
            world.subscribe(broker, client, "near", filters[1]);
        }
        world.advance(SECOND);
        let trace = world.trace(line[0], 50);
        assert_eq!(trace.brokers[0].verdict.fails, [closest], "{filters:?}");
        let here: Vec<&str> = trace.subscriptions.iter().map(|one| &*one.name).collect();
        assert_eq!(here, ["near", "far"], "{filters:?}");
    }
}

#[test]
fn expressions_are_ranked_by_distance_too() {
    let mut world = World::new();
    let line = world.line(1);
    for (name, filter) in [("far", "x * 2 > 901"), ("near", "x * 2 > 101"), ("never", "a * 2 > 0")] {
        world.subscribe(line[0], 2, name, filter);
    }
    let trace = world.trace(line[0], 50);
    assert_eq!(trace.subscriptions.iter().map(|one| &*one.name).collect::<Vec<_>>(), ["near", "far", "never"]);
}

#[test]
fn a_durable_subscription_is_explained_beside_many_closer_misses() {
    let mut world = World::new();
    let home = world.start_with_log("home");
    for (name, filter) in [("all", "x > 0"), ("mistyped", "x > 0 AND y > 1")] {
        world.await_command(
            home,
            1,
            Command::SubscribeDurably { name: name.into(), filter: parse(filter), shared: None },
        );
    }
    for client in 2..20 {
        world.subscribe(home, client, "near", "x > 5");
    }
    let mut trace = world.trace(home, 5);
    assert_eq!(trace.durable, ["all"]);
    trace.subscriptions.retain(|it| it.name != "near");
    let verdict = verdict(false, "x > 0 AND y > 1", &["y > 1"]);
    assert_eq!(trace.subscriptions, [SubscriptionTrace { client: 0, name: "mistyped".into(), verdict }]);
}

#[test]
fn a_group_is_explained_once_at_its_broker_and_also_at_others() {
    let mut world = World::new();
    let line = world.line(2);
    world.publish(line[0], 1, event("z", 0));
    for client in [2, 3] {
        let join = Command::Join { name: "resize".into(), filter: parse("x > 9"), sharing: MemberOptions::default() };
        world.await_command(line[1], client, join);
    }
    world.advance(SECOND);
    let verdict = verdict(false, "x > 9", &["x > 9"]);
    assert_eq!(world.trace(line[0], 5).brokers[0].verdict, verdict);
    assert_eq!(
        world.trace(line[1], 5).subscriptions,
        [SubscriptionTrace { client: 2, name: "resize".into(), verdict }]
    );
    assert_eq!(world.trace(line[0], 10).brokers[0].verdict, Verdict::default());
    assert_eq!(world.trace(line[1], 10).subscriptions, []);
}
