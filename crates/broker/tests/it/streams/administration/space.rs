//! The reserve of a nearly full disk, and the room in the log.

use super::*;

#[test]
fn a_nearly_full_disk_refuses_events_but_not_acknowledgements() {
    let mut home = Home::new();
    let room = |home: &mut Home, bytes| home.world.input(home.id, Input::DiskRoom { bytes });
    let publish = |home: &mut Home, event| rejection(&home.publish_as(home.id, Purpose::Event(Mode::Durable), event));
    home.create("n > 0");
    room(&mut home, 1_000);
    home.publish([1, 2]);
    let large = order(3).payload(vec![0; 2_000]);
    assert_eq!(publish(&mut home, large), Some(RejectionKind::LogFull));
    room(&mut home, 1_000);
    assert_eq!(publish(&mut home, order(4)), Some(RejectionKind::LogFull), "it must not overtake the refused one");
    home.attach(1);
    home.ack(1, 2);
    room(&mut home, 1 << 20);
    home.publish([5]);
    assert_eq!((home.received(1), home.gaps(1)), (vec![1, 2, 5], 0));
    assert_eq!(home.status().counters.refused_log_full, 2);
}

#[test]
fn a_nearly_full_disk_leaves_durable_events_at_their_source() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.create("n > 0");
    home.attach(1);
    home.world.input(home.id, Input::DiskRoom { bytes: 0 });
    home.world.advance(SECOND);
    home.publish_as(other, Purpose::Event(Mode::Durable), order(1));
    home.world.advance(10 * SECOND);
    assert!(home.received(1).is_empty());
    home.world.input(home.id, Input::DiskRoom { bytes: 1 << 20 });
    home.world.advance(10 * SECOND);
    assert_eq!((home.received(1), home.gaps(1)), (vec![1], 0));
}

#[test]
fn health_warns_while_stored_rows_crowd_the_log() {
    let mut home = Home::new();
    home.world.config.retention_size = Some(4_000);
    home.restart();
    home.create("n > 0");
    for (number, bytes, problems) in [(1, 1_001, &["tables_shorten_retention"][..]), (2, 1_000, &[])] {
        let block = StateBytes(vec![0; bytes].into());
        for command in [StateCommand::Write(0, block), StateCommand::Commit(number, number)] {
            let _ = home.world.call(home.id, ADMIN, Command::State("orders".into(), command));
        }
        assert_eq!(home.problems(), problems);
    }
}
