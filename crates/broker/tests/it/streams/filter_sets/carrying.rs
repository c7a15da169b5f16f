//! The backlog of a set outlives its segments. Under `refuse`, it does so whatever its size while it has a worker.

use super::*;
use crate::streams::eviction::{keeping, releases, turn_log};
use RetentionPolicy::{Evict, Refuse};

impl Home {
    /// A set with three messages in a first segment, whose end is returned too.
    fn with_backlog(policy: RetentionPolicy, retention_size: u64) -> (Home, Position) {
        let mut world = World::new();
        (world.config.retention, world.config.retention_size) = (policy, Some(retention_size));
        let mut home = Home { id: world.start_with_log("home"), world };
        home.put(&["a", "b"], "x > 0");
        for x in 1..=3 {
            home.publish(x);
        }
        let upto = seal(&mut home.world, home.id);
        (home, upto)
    }

    fn keeping(&self) -> Keeping {
        keeping(self.world.config.retention_size.unwrap() / 2)
    }

    fn delete_whole_log(&mut self) {
        let keeping = self.keeping();
        turn_log(&mut self.world, self.id, keeping);
    }

    /// Returns whether the broker releases a segment that is due.
    fn releases(&mut self, upto: Position) -> bool {
        let keeping = self.keeping();
        releases(&mut self.world, self.id, upto, keeping)
    }

    fn accepts(&mut self, x: i64) -> bool {
        let request = self.world.publish_as(self.id, 9, Purpose::Event(Mode::Durable), event("x", x));
        matches!(self.world.answer(self.id, 9, request), Reply::Published(_))
    }
}

#[test]
fn messages_keep_their_order_and_their_positions() {
    for policy in [Evict, Refuse] {
        let (mut home, first) = Home::with_backlog(policy, 1 << 20);
        home.publish(4);
        home.consume(1);
        assert!(home.releases(first) && home.releases(first), "a driver may ask twice");
        home.ack(1, 1);
        home.fail(1, home.position(1, 2), &["b"]);
        home.delete_whole_log();
        home.delete_whole_log();
        home.publish(5);
        home.restart(0);
        let peeked = home.manage(EDITOR, DurableCommand::Peek { limit: 9 });
        assert!(matches!(&peeked, Reply::Events(it) if it.len() == 4 && it[1].matched.len() == 1), "{peeked:?}");
        assert_eq!(home.consume(2), ["1 a b", "3 b", "4 a b", "5 a b"]);
        assert_eq!((home.show().waiting, home.show().gaps, home.world.gaps(home.id, 2).len()), (4, 0, 0));
    }
}

#[test]
fn a_crash_at_any_step_neither_loses_nor_repeats_a_message() {
    for lost in 0..=2 {
        let (mut home, first) = Home::with_backlog(Refuse, 1 << 20);
        home.consume(1);
        assert!(home.releases(first));
        home.world.disks.get_mut(&home.id).unwrap().released = Position::default();
        home.restart(lost);
        home.consume(2);
        assert!(home.releases(first));
        home.delete_whole_log();
        home.restart(0);
        assert_eq!(home.consume(3), ["1 a b", "2 a b", "3 a b"], "{lost}");
    }
}

#[test]
fn a_full_log_accepts_output_once_a_worker_attaches_but_no_further_matches() {
    let (mut home, _) = Home::with_backlog(Refuse, 2_000);
    assert!((0..27).all(|_| home.accepts(1)));
    let first = seal(&mut home.world, home.id);
    assert!(!home.releases(first) && !home.accepts(0));
    home.consume(1);
    assert!(home.accepts(0) && !home.accepts(4));
    let second = seal(&mut home.world, home.id);
    assert!(!home.releases(second), "an idle log is not copied in circles");
    assert!((0..40).all(|_| home.accepts(0)) && home.releases(second));
    for index in 0..30 {
        home.ack(1, index);
    }
    home.world.advance(2 * SECOND);
    assert!(home.accepts(4));
}

#[test]
fn without_a_worker_only_a_backlog_beyond_the_budget_keeps_the_log() {
    let (mut home, first) = Home::with_backlog(Refuse, 20_000);
    assert!(home.releases(first));
    assert!((0..300).all(|_| home.accepts(1)));
    home.restart(0);
    let second = seal(&mut home.world, home.id);
    assert!(!home.releases(second) && !home.accepts(0));
    assert_eq!((home.consume(2)[..3].join(", "), home.accepts(0)), ("1 a b, 2 a b, 3 a b".into(), true));
}

#[test]
fn a_lost_bundle_is_a_gap() {
    let (mut home, first) = Home::with_backlog(Refuse, 1 << 20);
    home.consume(1);
    assert!(home.releases(first));
    home.world.disks.get_mut(&home.id).unwrap().released = seal(&mut home.world, home.id);
    home.publish(4);
    home.restart(0);
    assert_eq!(home.consume(2), ["4 a b"]);
    assert!(!home.world.gaps(home.id, 2).is_empty());
}
