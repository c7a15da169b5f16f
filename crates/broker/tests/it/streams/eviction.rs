//! Retention reports the deletion of wanted events, and of nothing else.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

/// Ends the current segment, and returns its last position.
pub(super) fn seal(world: &mut World, broker: BrokerId) -> Position {
    world.advance(SETTLE_TIME);
    let upto = world.disks[&broker].end();
    world.input(broker, Input::Stored { upto, is_full: true });
    upto
}

pub(super) fn evict(world: &mut World, broker: BrokerId, upto: Position) {
    world.input(broker, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
    world.advance(SETTLE_TIME);
    assert_eq!(world.disks[&broker].released, upto);
}

/// The terms of a driver whose disk has room.
pub(super) fn keeping(budget: u64) -> Keeping {
    Keeping { budget, room: u64::MAX, may_copy: true, ..Keeping::default() }
}

/// Returns whether a broker releases its log up to a position that exceeds the size limit.
pub(super) fn releases(world: &mut World, broker: BrokerId, upto: Position, keeping: Keeping) -> bool {
    world.input(broker, Input::RetentionDue { upto, is_over_size: true, keeping });
    world.advance(SETTLE_TIME);
    world.disks[&broker].released == upto
}

/// Lets a broker delete its whole log.
pub(super) fn turn_log(world: &mut World, broker: BrokerId, keeping: Keeping) {
    let upto = seal(world, broker);
    assert!(releases(world, broker, upto, keeping));
}

#[test]
fn a_wider_filter_does_not_hide_the_eviction_of_a_later_event() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    world.subscribe_durably(broker, 1);
    world.disconnect(broker, 1);
    world.publish_in(Mode::Durable, broker, -1);
    // A drained subscription would move to the end of the log instead.
    world.publish_in(Mode::Durable, broker, 1);
    world.subscribe_durably(broker, 1);
    world.advance(SECOND);
    let command = DurableCommand::Update {
        filter: Some(parse("x > -5")),
        options: Default::default(),
        change: FilterChange::Safe,
    };
    _ = world.call(broker, 2, Command::Durable { name: "all".into(), command });
    world.advance(SECOND);
    let (upto, _) = world.inboxes[&(broker, ClientId(1))].durable[0];
    world.await_command(broker, 1, Command::Acknowledge { name: "all".into(), upto });
    let first = seal(&mut world, broker);
    world.publish_in(Mode::Durable, broker, -2);
    let second = seal(&mut world, broker);
    assert_eq!(world.consumed(broker, 1), [1, -2]);
    evict(&mut world, broker, first);
    assert_eq!(world.gaps(broker, 1), []);
    evict(&mut world, broker, second);
    assert_eq!(world.gaps(broker, 1).len(), 1);
}

#[test]
fn a_wider_filter_of_a_drained_subscription_matches_no_earlier_event() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    world.subscribe_durably(broker, 1);
    world.disconnect(broker, 1);
    world.publish_in(Mode::Durable, broker, -1);
    world.await_command(broker, 1, durable_subscription("all", "x > -5"));
    world.publish_in(Mode::Durable, broker, -2);
    world.advance(SECOND);
    assert_eq!(world.consumed(broker, 1), [-2]);
}

#[test]
fn a_deleted_segment_is_a_gap_only_if_it_had_an_unread_event() {
    for unread in [0, 1] {
        let mut world = World::new();
        let [source, reader] = ["source", "reader"].map(|name| world.start_with_log(name));
        world.link(source, reader);
        world.subscribe_durably(reader, 1);
        world.publish_in(Mode::Durable, source, 1);
        world.advance(SETTLE_TIME);
        world.cut(source, reader);
        world.await_command(source, 1, durable_subscription("other", "x < 0"));
        if unread > 0 {
            world.publish_in(Mode::Durable, source, 2);
        }
        let upto = seal(&mut world, source);
        world.kill(source);
        world.start_with_log("source");
        world.publish_in(Mode::Durable, source, 3);
        evict(&mut world, source, upto);
        world.link(source, reader);
        world.advance(SETTLE_TIME);
        assert_eq!((world.consumed(reader, 1), world.gaps(reader, 1).len()), (vec![1, 3], unread));
    }
}

#[test]
fn an_old_loss_in_a_tables_history_is_no_gap_for_other_subscriptions() {
    let mut world = World::new();
    let late = world.start_with_log("late");
    world.publish_in(Mode::Durable, late, 1);
    let upto = seal(&mut world, late);
    evict(&mut world, late, upto);
    world.publish_in(Mode::Durable, late, 2);
    world.advance(HOUR);
    let home = world.start_with_log("home");
    let table = |command| Command::Durable { name: "table".into(), command };
    _ = world.call(home, 2, Command::State("table".into(), StateCommand::Read(0)));
    let (filter, start) = (parse("x > 0"), StartPosition::Ago(2 * HOUR));
    _ = world.call(home, 2, table(DurableCommand::Create { filter, start, options: Default::default() }));
    world.subscribe_durably(home, 1);
    world.advance(SETTLE_TIME);
    world.link(home, late);
    world.advance(SETTLE_TIME);
    let Reply::Durable(info) = world.call(home, 2, table(DurableCommand::Show)) else { panic!("no table") };
    assert_eq!((info.gaps, info.waiting, world.gaps(home, 1).len()), (1, 1, 0));
}
