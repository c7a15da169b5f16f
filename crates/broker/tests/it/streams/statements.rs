//! A path survives the loss of its statements, and one through an unsupported broker is refused.

use super::upload::{Reads, start_core};
use crate::support::*;
use bytes::Bytes;
use enroute_broker::*;
use enroute_types::*;
use std::sync::OnceLock;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const STATEMENT: u64 = 0x1efa_3f5f;
const STATEMENT_OF_0_1_7: u64 = 0x0efa_3f5f;
const STATEMENT_OF_0_1_6: u64 = 0x02fa_3f5f;

/// The place of the stated bits in a frame that is not packed.
fn place_of_bits(frame: &EventFrame) -> Option<usize> {
    frame.event.windows(8).position(|bytes| bytes == STATEMENT.to_le_bytes())
}

fn restate(mut frame: EventFrame, bits: u64) -> Option<EventFrame> {
    if let Some(place) = place_of_bits(&frame) {
        let mut bytes = frame.event.to_vec();
        bytes[place..place + 8].copy_from_slice(&bits.to_le_bytes());
        frame.event = Bytes::from(bytes);
    }
    Some(frame)
}

fn with_old_statement(frame: EventFrame) -> Option<EventFrame> {
    restate(frame, STATEMENT_OF_0_1_6)
}

/// Makes both ends of a path treat each other as release 0.1.7.
pub(super) fn without_plain_feeds(frame: EventFrame) -> Option<EventFrame> {
    restate(frame, STATEMENT_OF_0_1_7)
}

fn without_statement(frame: EventFrame) -> Option<EventFrame> {
    place_of_bits(&frame).is_none().then_some(frame)
}

/// A hub with a durable subscription, a leaf, and a lower leaf with one event that has not attached yet.
fn site() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let hub = start_core(&mut world, "hub", Reads::Durably);
    let upper = world.start_leaf_with_log("upper");
    world.attach(upper, hub);
    let lower = world.start_leaf_with_log("lower");
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, lower, 1);
    (world, [hub, upper, lower])
}

fn is_uploaded(world: &mut World, leaf: BrokerId) -> bool {
    let request = world.command(leaf, 7, Command::WaitUploaded { timeout_ms: 30_000 });
    world.advance(MINUTE);
    *world.reply(leaf, 7, request).expect("the call has ended") == Reply::Stored
}

fn finding(world: &mut World, broker: BrokerId) -> Option<String> {
    world.input(broker, Input::Timer);
    let problems = world.broker(broker).status_ext().problems;
    problems.into_iter().find(|it| it.kind == "broker_too_old").map(|it| it.cause)
}

fn is_attached(world: &mut World, leaf: BrokerId) -> bool {
    world.status(leaf).uplink.is_some_and(|uplink| uplink.link.is_some())
}

#[test]
fn a_path_recovers_from_the_loss_of_statements_answers_and_requests() {
    let losses: [Tampering; 2] = [without_statement, |_| None];
    for (is_upwards, loss) in [true, false].into_iter().flat_map(|it| losses.map(|loss| (it, loss))) {
        let (mut world, [hub, upper, lower]) = site();
        world.await_command(lower, 2, durable_subscription("commands", "y > 0"));
        let direction = if is_upwards { [upper, hub] } else { [hub, upper] };
        world.tampering.insert(direction, loss);
        world.attach(lower, upper);
        world.advance(10 * SECOND);
        world.tampering.clear();
        let request = world.publish_as(hub, 3, Purpose::Event(Mode::Durable), event("y", 5));
        world.answer(hub, 3, request);

        assert!(is_uploaded(&mut world, lower), "upwards: {is_upwards}");
        assert_eq!(world.consumed(hub, 1), [1]);
        assert_eq!(world.inboxes[&(lower, ClientId(2))].durable.len(), 1, "upwards: {is_upwards}");
        assert!(is_attached(&mut world, upper));
        assert_eq!(finding(&mut world, hub), None);
    }
}

#[test]
fn a_path_with_an_old_leaf_is_closed_before_anything_counts_as_uploaded() {
    let (mut world, [hub, upper, lower]) = site();
    world.tampering.insert([upper, hub], with_old_statement);
    world.attach(lower, upper);
    world.advance(SECOND);
    assert!(!is_attached(&mut world, upper));
    let cause = finding(&mut world, hub).expect("a problem");
    assert!(cause.contains(&format!("leaf {lower}")) && cause.contains("before 0.1.7"), "{cause}");
    assert!(!is_uploaded(&mut world, lower));

    world.tampering.clear();
    world.attach(upper, hub);
    world.advance(SECOND);
    // The lower leaf has closed its uplink, which had no path.
    assert!(!is_attached(&mut world, lower));
    world.attach(lower, upper);
    assert!(is_uploaded(&mut world, lower));
    assert_eq!(world.consumed(hub, 1), [1]);
    assert_eq!(finding(&mut world, hub), None);
}

#[test]
fn a_path_that_never_brings_a_statement_is_closed() {
    let (mut world, [hub, upper, lower]) = site();
    world.tampering.insert([upper, hub], without_statement);
    world.attach(lower, upper);
    world.advance(MINUTE);
    assert!(is_attached(&mut world, upper));
    world.advance(MINUTE);
    assert!(!is_attached(&mut world, upper));
    assert!(finding(&mut world, hub).is_some_and(|it| it.contains(&format!("leaf {lower} states no release"))));
    assert!(world.consumed(hub, 1).is_empty());
}

#[test]
fn a_late_statement_of_a_leaf_that_has_moved_is_no_finding() {
    static STATED: OnceLock<EventFrame> = OnceLock::new();
    let mut world = World::new();
    let (hub, other) = (start_core(&mut world, "hub", Reads::Durably), world.start_with_log("other"));
    world.link(hub, other);
    let leaf = world.start_leaf_with_log("leaf");
    world.tampering.insert([leaf, hub], |frame| {
        if place_of_bits(&frame).is_some() {
            STATED.get_or_init(|| frame.clone());
        }
        Some(frame)
    });
    world.attach(leaf, hub);
    let link = world.newest_link();
    world.advance(SETTLE_TIME);

    world.lose(leaf, hub);
    world.attach(leaf, other);
    world.advance(SECOND / 10);
    world.input(hub, Input::Event { link, frame: STATED.get().expect("a statement").clone() });
    assert_eq!(finding(&mut world, hub), None);
}

#[test]
fn a_leaf_leaves_a_parent_whose_hub_is_old() {
    let (mut world, [hub, upper, lower]) = site();
    world.tampering.insert([hub, upper], with_old_statement);
    world.attach(lower, upper);
    world.advance(SECOND);
    assert!(!is_attached(&mut world, lower));
    assert!(finding(&mut world, lower).is_some_and(|it| it.contains(&format!("core broker {hub}"))));
}

#[test]
fn a_distant_old_core_broker_is_reported_until_it_is_upgraded() {
    let mut world = World::new();
    let old = world.start_with_log("old");
    let middle = world.start("middle");
    let home = start_core(&mut world, "home", Reads::Durably);
    world.tampering.insert([middle, home], with_old_statement);
    world.link(old, middle);
    world.link(middle, home);
    world.advance(SETTLE_TIME);
    world.publish_in(Mode::Durable, old, 1);
    world.advance(HOUR);
    assert!(finding(&mut world, home).is_some_and(|it| it.contains(&format!("core broker {old}"))));

    world.tampering.clear();
    world.stop(old);
    world.start_with_log("old");
    world.link(old, middle);
    world.advance(MINUTE);
    assert_eq!(finding(&mut world, home), None);
}
