//! History goes first: waiting events outlive their segments, unless the backlogs exceed their budget.

use super::*;
use crate::streams::eviction::{keeping, releases, seal, turn_log};
use RetentionPolicy::{Evict, Refuse};

const AMPLE: u64 = 1 << 20;

/// An order of about a kilobyte.
fn large(n: i64) -> EventBuilder {
    order(n).payload(vec![0; 950])
}

impl Home {
    fn turn(&mut self, keeping: Keeping) {
        turn_log(&mut self.world, self.id, keeping);
    }

    fn releases_all(&mut self, keeping: Keeping) -> bool {
        let upto = seal(&mut self.world, self.id);
        releases(&mut self.world, self.id, upto, keeping)
    }

    fn call_for(&mut self, name: &str, command: DurableCommand) -> Reply {
        self.world.call(self.id, ADMIN, Command::Durable { name: name.into(), command })
    }

    fn create_named(&mut self, name: &str, filter: &str) {
        let (start, options) = (StartPosition::End, DurableOptions::default());
        let reply = self.call_for(name, DurableCommand::Create { filter: parse(filter), start, options });
        assert!(matches!(reply, Reply::InForce { .. }), "{reply:?}");
    }

    fn waiting_for(&mut self, name: &str) -> u64 {
        let Reply::Durable(info) = self.call_for(name, DurableCommand::Show) else { panic!("no subscription") };
        info.waiting
    }

    /// Makes dead letters of these orders.
    fn give_up(&mut self, numbers: [i64; 2]) {
        self.share(1, 8, None);
        self.publish(numbers);
        for n in numbers {
            self.nack(1, n);
        }
        self.detach(1);
    }
}

#[test]
fn a_backlog_keeps_its_order_and_ids_through_turns_and_restarts() {
    for policy in [Evict, Refuse] {
        let mut home = Home::with_policy(policy);
        // Under `refuse`, a segment would also stay until a neighbour has passed it.
        let other = if policy == Evict { home.neighbour() } else { home.id };
        home.create("n > 0");
        let mut ids = Vec::new();
        for n in 1..=6 {
            ids.extend(home.publish_at(if n == 1 { other } else { home.id }, [order(n)]));
            home.publish([-n]);
            home.turn(keeping(AMPLE));
            if n % 2 == 0 {
                home.restart();
            }
        }
        home.attach(1);
        assert_eq!(Vec::from_iter(home.deliveries(1).iter().map(|(_, it)| it.id)), ids);
        assert_eq!((home.show().waiting, home.show().evicted, home.gaps(1)), (6, 0, 0));
        home.ack(1, 4);
        home.turn(keeping(AMPLE));
        home.restart();
        assert_eq!((home.peek(), home.show().waiting), (vec![5, 6], 2));
    }
}

#[test]
fn only_the_largest_backlog_loses_and_only_its_oldest_events() {
    let mut home = Home::new();
    home.create("n > 0");
    home.create_named("small", "n < 0");
    home.publish([-1, -2]);
    home.publish_at(home.id, (1..=15).map(large));
    home.turn(keeping(20_000));
    assert_eq!((home.show().evicted, home.problems()), (0, vec!["backlog_at_risk".to_owned()]));
    home.publish_at(home.id, (16..=30).map(large));
    home.restart();
    home.turn(keeping(20_000));
    let left = home.peek();
    assert!((19..=20).contains(&left.len()) && left == Vec::from_iter(left[0]..=30), "{left:?}");
    assert_eq!((home.show().waiting, home.show().evicted), (left.len() as u64, left[0] as u64 - 1));
    home.attach(1);
    assert_eq!((home.received(1), home.gaps(1), home.waiting_for("small")), (left, 1, 2));
}

#[test]
fn backlogs_count_together_but_a_shared_event_only_once() {
    for (filter, loses) in [("n > 0", false), ("n < 0", true)] {
        let mut home = Home::new();
        home.create("n > 0");
        home.create_named("other", filter);
        home.publish_at(home.id, (-15..=15).map(large));
        home.turn(keeping(20_000));
        // These make up for the copies.
        home.publish_at(home.id, [0; 10].map(large));
        home.turn(keeping(20_000));
        let waiting = [home.show().waiting, home.waiting_for("other")];
        assert!(waiting.iter().all(|it| if loses { (8..=10).contains(it) } else { *it == 15 }), "{waiting:?}");
    }
}

#[test]
fn under_refuse_a_backlog_beyond_the_budget_keeps_its_segment() {
    let mut home = Home::with_policy(Refuse);
    home.create("n > 0");
    home.publish_at(home.id, (1..=30).map(large));
    assert!(!home.releases_all(keeping(20_000)) && home.problems().contains(&"log_full".to_owned()));
    home.attach(1);
    home.ack(1, 15);
    assert!(home.releases_all(keeping(20_000)));
    assert_eq!((home.peek(), home.gaps(1)), (Vec::from_iter(16..=30), 0));
}

#[test]
fn an_erasure_takes_the_carried_events_that_are_old_enough() {
    let mut home = Home::new();
    let started = home.world.now;
    home.create("n > 0");
    home.publish([1, 2]);
    home.turn(keeping(AMPLE));
    let between = Time(0) + home.world.now.since(started) + SECOND;
    home.world.advance(2 * SECOND);
    home.publish([3]);
    home.turn(Keeping { erasure: Erasure::Before(between), ..keeping(AMPLE) });
    assert_eq!((home.peek(), home.show().evicted), (vec![3], 2));
    home.turn(Keeping { erasure: Erasure::Everything, ..keeping(AMPLE) });
    home.attach(1);
    assert_eq!((home.received(1), home.show().evicted, home.gaps(1)), (vec![], 3, 1));
}

#[test]
fn expired_events_are_not_carried() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish_at(home.id, [order(1), order(2).attribute("enroute.ttl", 1), order(3)]);
    home.world.advance(2 * SECOND);
    home.turn(keeping(AMPLE));
    assert_eq!((home.show().waiting, home.status().counters.expired), (2, 1));
    home.attach(1);
    assert_eq!((home.received(1), home.gaps(1), home.status().counters.expired), (vec![1, 3], 0, 1));
}

#[test]
fn a_segment_stays_until_its_waiting_events_can_be_copied() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish([1, 2]);
    assert!(!home.releases_all(Keeping { may_copy: false, ..keeping(AMPLE) }) && home.problems().is_empty());
    assert!(!home.releases_all(Keeping { room: 10, ..keeping(AMPLE) }));
    assert!(home.releases_all(keeping(AMPLE)));
    assert_eq!(home.peek(), [1, 2]);
}

#[test]
fn a_nearly_full_disk_takes_events_only_if_their_copies_do_not_fit() {
    let mut home = Home::new();
    home.create("n > 0");
    home.create_named("small", "n < 0");
    home.publish([-1, -2]);
    let first = seal(&mut home.world, home.id);
    home.publish_at(home.id, (1..=200).map(large));
    let cramped = Keeping { room: 100_000, segment_bytes: 250_000, ..keeping(AMPLE) };
    assert!(releases(&mut home.world, home.id, first, cramped) && home.show().waiting == 200);
    assert!(!home.releases_all(cramped) && home.releases_all(cramped));
    assert_eq!((home.peek().last(), home.show().waiting < 100, home.waiting_for("small")), (Some(&200), true, 2));
}

#[test]
fn acknowledged_events_do_not_count_towards_the_budget() {
    for (restarts, attaches) in [(false, false), (true, false), (true, true)] {
        let mut home = Home::new();
        home.create("n > 0");
        home.publish_at(home.id, (1..=10).map(|n| order(n).payload(vec![0; 10_000])));
        home.publish(11..=100);
        home.attach(1);
        home.ack(1, 10);
        home.detach(1);
        if restarts {
            home.restart();
        }
        // The count must also weigh the events that a consumer holds.
        if attaches {
            home.attach(1);
        }
        // After a restart, the first request only makes the broker count the backlog.
        assert!(home.releases_all(keeping(20_000)) || restarts && home.releases_all(keeping(20_000)));
        assert_eq!((home.show().waiting, home.show().evicted), (90, 0));
    }
}

#[test]
fn subscriptions_that_share_a_few_events_keep_them_beside_a_large_backlog() {
    let mut home = Home::new();
    home.create("n > 0");
    let names = Vec::from_iter((0..30).map(|number| format!("device-{number}")));
    for name in &names {
        home.create_named(name, "n < 0");
    }
    home.publish_at(home.id, (-2..=19).map(large));
    home.turn(keeping(20_000));
    home.publish_at(home.id, [0; 10].map(large));
    home.turn(keeping(20_000));
    assert!(names.iter().all(|name| home.waiting_for(name) == 2));
    assert!((10..19).contains(&home.show().waiting));
}

#[test]
fn a_nearly_full_disk_takes_no_dead_letters() {
    let mut home = Home::new();
    home.create_with("n > 0", StartPosition::End, options(|it| it.max_attempts = Some(1)));
    home.give_up([1, 2]);
    let upto = seal(&mut home.world, home.id);
    home.world.input(home.id, Input::RoomNeeded { upto, keeping: keeping(10) });
    home.world.advance(SECOND);
    assert_eq!((home.world.disks[&home.id].released, home.show().dead_letters), (Position::default(), 2));
}

#[test]
fn a_seek_keeps_the_carried_events_after_its_target() {
    let mut home = Home::new();
    home.create("n > 0");
    let ids = home.publish([1, 2, 3]);
    home.turn(keeping(AMPLE));
    home.publish([4]);
    for to in [StartPosition::Start, StartPosition::Ago(3_600 * SECOND)] {
        home.seek(to);
        assert_eq!(home.peek(), [1, 2, 3, 4], "{to:?}");
    }
    home.seek(StartPosition::Event(ids[1]));
    assert_eq!((home.peek(), home.show().waiting), (vec![2, 3, 4], 3));
}

#[test]
fn a_seek_that_would_fetch_carried_events_again_is_refused() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.create("n > 0");
    home.publish_at(other, [order(1)]);
    home.turn(keeping(AMPLE));
    let reply = home.call(DurableCommand::Seek { to: StartPosition::Start, force: true });
    assert_eq!((rejection(&reply), home.peek()), (Some(RejectionKind::InUse), vec![1]));
}

#[test]
fn dead_letters_are_carried_and_are_a_problem_until_they_are_redelivered_or_purged() {
    for (command, left) in
        [(DurableCommand::RedeliverDeadLetters, vec![3, 1, 2]), (DurableCommand::PurgeDeadLetters, vec![3])]
    {
        let mut home = Home::new();
        home.create_with("n > 0", StartPosition::End, options(|it| it.max_attempts = Some(1)));
        home.give_up([1, 2]);
        home.publish([3]);
        for _ in 0..2 {
            home.turn(keeping(AMPLE));
            home.restart();
        }
        assert_eq!(home.problems(), ["dead_letters"]);
        assert_eq!(home.call(command), Reply::Count(2));
        home.restart();
        assert_eq!((home.peek(), home.show().dead_letters, home.problems().len()), (left, 0, 0));
    }
}

#[test]
fn dead_letters_that_a_subscription_has_taken_are_no_problem() {
    let mut home = Home::new();
    home.create_with("n > 0", StartPosition::End, options(|it| it.max_attempts = Some(1)));
    home.create_named("failures", "enroute.failed = 'orders'");
    home.give_up([1, 2]);
    home.restart();
    assert_eq!((home.show().dead_letters, home.problems().len()), (2, 0));
    home.turn(keeping(AMPLE));
    home.restart();
    assert_eq!((home.show().dead_letters, home.problems().len()), (2, 0));
}

#[test]
fn a_backlog_is_a_problem_before_a_written_age_erases_it() {
    let mut world = World::new();
    world.config.retention_age = Some(100 * SECOND);
    let mut home = Home { id: world.start_with_log("home"), world };
    home.create("n > 0");
    home.publish([1]);
    let counts = [40, 20].map(|seconds| {
        home.world.advance(seconds * SECOND);
        home.show();
        home.problems().len()
    });
    assert_eq!(counts, [0, 1]);
}
