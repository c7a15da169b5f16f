//! The simulated network and the fixtures that all tests share.

mod clients;
mod describe;
mod describe_stream;
mod disk;
pub(crate) mod peers;
mod world;

pub(crate) use disk::Disk;
pub(crate) use world::{DELAY, Inbox, Tampering, World, frame_bytes};

use bytes::Bytes;
use enroute_broker::Identity;
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_types::{BrokerId, Command, EventId, start_nonce};
use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
/// Longer than the longest retry delay of any protocol.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(12);

/// An event with one integer attribute.
pub(crate) fn event(attribute: &str, value: i64) -> Event {
    Event::builder().attribute(attribute, value).build().expect("an event")
}

pub(crate) fn decode(event: &Bytes) -> Event {
    Event::from_bytes(event.clone(), &Limits::default()).expect("an event")
}

/// The value of an integer attribute.
pub(crate) fn int(event: &Event, attribute: &str) -> i64 {
    let Some(ValueRef::Int(value)) = event.get(attribute) else { panic!("no integer {attribute} in {event:?}") };
    value
}

pub(crate) fn parse(filter: &str) -> Filter {
    Filter::parse(filter).expect("a filter")
}

/// The command that attaches an exclusive consumer to a durable subscription, and creates it if necessary.
pub(crate) fn durable_subscription(name: &str, filter: &str) -> Command {
    Command::SubscribeDurably { name: name.into(), filter: parse(filter), shared: None }
}

/// The command that starts the replay "past" for `x > 0`.
pub(crate) fn replay_command(since: Duration, after: Vec<EventId>) -> Command {
    Command::Replay { name: "past".into(), filter: parse("x > 0"), since, after }
}

pub(crate) fn identity(name: &str, incarnation: u64) -> Identity {
    Identity {
        id: BrokerId::of_peer(name),
        peer_id: name.into(),
        incarnation,
        start_nonce: start_nonce(0),
        addresses: vec![],
        invitation: None,
        letter_key: None,
    }
}

/// Two linked core brokers with one leaf each, and a third leaf below the second one. The brokers are returned in the
/// order of that chain.
pub(crate) fn with_leaves() -> (World, [BrokerId; 5]) {
    let mut world = World::new();
    let line = world.line(2);
    let [left, right, below] = ["left", "right", "below"].map(|name| world.start_leaf(name));
    world.attach(left, line[0]);
    world.attach(right, line[1]);
    world.run();
    world.attach(below, right);
    world.advance(SECOND);
    (world, [left, line[0], line[1], right, below])
}
