//! Control messages between one broker and many others share batches on each link.

use crate::support::{DELAY, SECOND, World, event};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const PUBLISHERS: usize = 40;

/// A converged star: the subscriber's broker and all publishers' brokers are linked to a hub.
fn star() -> (World, BrokerId, BrokerId, Vec<BrokerId>) {
    let mut world = World::new();
    let [subscriber, hub] = ["subscriber", "hub"].map(|name| world.start(name));
    world.link(subscriber, hub);
    let publishers: Vec<BrokerId> = (0..PUBLISHERS).map(|number| world.start(&format!("publisher {number}"))).collect();
    for &publisher in &publishers {
        world.link(publisher, hub);
    }
    for &publisher in &publishers {
        world.advertise(publisher, "x >= 0");
    }
    world.run();
    world.advance(SECOND);
    (world, subscriber, hub, publishers)
}

/// The number of control messages that `broker` has received from its neighbour `from`.
fn received(world: &mut World, broker: BrokerId, from: BrokerId) -> u64 {
    let links = world.status(broker).links;
    links.iter().find(|link| link.neighbour == from.to_string()).expect("neighbours").control_received
}

#[test]
fn a_subscription_and_its_acknowledgements_are_batched() {
    let (mut world, subscriber, hub, publishers) = star();
    let (to_hub, to_subscriber) = (received(&mut world, hub, subscriber), received(&mut world, subscriber, hub));
    let request = world.subscribe(subscriber, 1, "s", "x > 5");
    world.advance(3 * DELAY);
    assert_eq!(world.reply(subscriber, 1, request), None, "the acknowledgements are under way");
    assert_eq!(world.answer(subscriber, 1, request), Reply::InForce { brokers: PUBLISHERS as u32 });
    assert_eq!(received(&mut world, hub, subscriber), to_hub + 1);
    let came = received(&mut world, subscriber, hub) - to_subscriber;
    assert!((2..=8).contains(&came), "{came} messages bring {PUBLISHERS} acknowledgements");
    for publisher in publishers {
        world.publish(publisher, 1, event("x", 6));
    }
    world.run();
    assert_eq!(world.deliveries(subscriber, 1).len(), PUBLISHERS);
}

/// A pending batch needs no retransmission when its link is replaced, fails or is closed.
#[test]
fn the_batch_of_a_lost_link_is_rerouted_immediately() {
    for fate in ["replaced", "cut", "closed"] {
        let mut world = World::new();
        world.config.gather = Duration::from_millis(100);
        let [one, other, near, hub, publisher] = ["one", "other", "near", "hub", "publisher"].map(|it| world.start(it));
        for (from, to, cost) in
            [(one, near, 1), (other, near, 1), (near, hub, 1), (hub, publisher, 1), (near, publisher, 9)]
        {
            world.link_with_cost(from, to, cost);
        }
        world.advertise(publisher, "x >= 0");
        world.run();
        world.advance(SECOND);
        let resent = |world: &mut World| [one, other].map(|broker| world.status(broker).counters.resent);
        let before = resent(&mut world);
        let mut requests = Vec::new();
        for number in 0..4 {
            let (name, filter) = (format!("s{number}"), format!("x = {number}"));
            requests.extend([one, other].map(|broker| (broker, world.subscribe(broker, 1, &name, &filter))));
        }
        // At the broker where the paths join, some messages have been forwarded and some are still batched.
        let carried = received(&mut world, hub, near);
        world.advance(DELAY * 5 / 2);
        assert_eq!(received(&mut world, hub, near), carried + 4);
        match fate {
            "replaced" => world.link(near, hub),
            "cut" => world.cut(near, hub),
            _ => {
                let links = world.status(near).links;
                let to_hub = links.iter().find(|link| link.neighbour == hub.to_string()).expect("neighbours");
                let message = Message::Leaf(LeafMessage::Revoke);
                world.input(near, Input::Message { link: LinkId(to_hub.link), message });
            }
        }
        world.advance(Duration::from_millis(350));
        for (broker, request) in requests {
            assert_eq!(world.reply(broker, 1, request), Some(&Reply::InForce { brokers: 1 }), "{fate}");
        }
        assert_eq!(resent(&mut world), before, "{fate}");
    }
}

/// A message whose source is its destination can come from anywhere. It does not close the link, and the rest of its
/// batch is processed.
#[test]
fn a_control_message_from_its_own_destination_is_ignored() {
    let (mut world, subscriber, hub, publishers) = star();
    let life = |broker| BrokerIncarnation { broker, incarnation: world.brokers[&broker].incarnation() };
    let letter = |source| {
        let body = RoutedBody::Data { epoch: 99, sequence: 1, payload: Payload::Resync { version: 1 } };
        Routed { source: life(source), destination: life(subscriber), passed: 0, body, mac: None }
    };
    let letters = ControlBatch(vec![letter(subscriber), letter(publishers[0])]);
    let to_hub = world.status(subscriber).links[0].link;
    let said = world.outputs_of(subscriber, Input::Message { link: LinkId(to_hub), message: Message::Routed(letters) });
    assert_eq!((said.matches("got 99:1").count(), said.contains("closes")), (1, false), "{said}");
    assert_eq!(world.status(subscriber).links.len(), 1);
    assert_eq!(world.await_subscribe(subscriber, 1, "s", "x > 5"), Reply::InForce { brokers: PUBLISHERS as u32 });
    assert_eq!(world.status(hub).links.len(), PUBLISHERS + 1);
}
