//! Administration of durable subscriptions: filter changes, seek, retention, ordering keys, dead letters and producers.

mod backlogs;
mod space;

use crate::support::{SECOND, World, decode, durable_subscription, int, parse};
use enroute_broker::*;
use enroute_filter::{Event, EventBuilder};
use enroute_types::*;
use std::time::Duration;

const SOON: Duration = Duration::from_millis(50);
const ADMIN: u64 = 99;
const PRODUCER: u64 = 98;

/// A network with the home of the subscription "orders".
struct Home {
    world: World,
    id: BrokerId,
}

fn order(n: i64) -> EventBuilder {
    Event::builder().attribute("n", n)
}

fn number_in(event: &bytes::Bytes) -> i64 {
    int(&decode(event), "n")
}

fn rejection(reply: &Reply) -> Option<RejectionKind> {
    let Reply::Refused(refusal) = reply else { return None };
    refusal.rejection().map(|rejection| rejection.kind)
}

fn options(change: impl FnOnce(&mut DurableOptions)) -> DurableOptions {
    let mut options = DurableOptions::default();
    change(&mut options);
    options
}

impl Home {
    fn with_policy(retention: RetentionPolicy) -> Home {
        let mut world = World::new();
        world.config.retention = retention;
        let id = world.start_with_log("home");
        Home { world, id }
    }

    fn new() -> Home {
        Home::with_policy(RetentionPolicy::Evict)
    }

    /// Links another broker with a log.
    fn neighbour(&mut self) -> BrokerId {
        let other = self.world.start_with_log("other");
        self.world.link(other, self.id);
        self.world.advance(3 * SECOND);
        other
    }

    fn restart(&mut self) {
        self.world.kill(self.id);
        self.world.start("home");
        self.world.advance(SOON);
    }

    fn call_as(&mut self, client: u64, command: DurableCommand) -> Reply {
        let answer = self.world.call(self.id, client, Command::Durable { name: "orders".into(), command });
        self.world.advance(SOON);
        answer
    }

    fn call(&mut self, command: DurableCommand) -> Reply {
        self.call_as(ADMIN, command)
    }

    fn create_with(&mut self, text: &str, start: StartPosition, options: DurableOptions) {
        let reply = self.call(DurableCommand::Create { filter: parse(text), start, options });
        assert!(matches!(reply, Reply::InForce { .. }), "{reply:?}");
    }

    fn create(&mut self, text: &str) {
        self.create_with(text, StartPosition::End, DurableOptions::default());
    }

    fn attach_with(&mut self, client: u64, change: impl FnOnce(&mut Attachment)) -> Reply {
        let mut attachment = Attachment::default();
        change(&mut attachment);
        self.call_as(client, DurableCommand::Attach(attachment))
    }

    fn attach(&mut self, client: u64) {
        assert!(matches!(self.attach_with(client, |_| {}), Reply::InForce { .. }));
    }

    fn share(&mut self, client: u64, at_once: u16, within: Option<Duration>) {
        let reply = self.attach_with(client, |it| it.shared = Some(ConsumerLimits { at_once, within }));
        assert!(matches!(reply, Reply::InForce { .. }), "{reply:?}");
    }

    fn detach(&mut self, client: u64) {
        self.world.disconnect(self.id, client);
    }

    fn seek(&mut self, to: StartPosition) {
        assert_eq!(self.call(DurableCommand::Seek { to, force: true }), Reply::Stored);
        self.world.advance(3 * SECOND);
    }

    fn show(&mut self) -> DurableInfo {
        let Reply::Durable(info) = self.call(DurableCommand::Show) else { panic!("no subscription") };
        *info
    }

    fn peek(&mut self) -> Vec<i64> {
        let Reply::Events(events) = self.call(DurableCommand::Peek { limit: 1_000 }) else { panic!("no events") };
        events.iter().map(|peeked| number_in(&peeked.event)).collect()
    }

    fn publish_as(&mut self, broker: BrokerId, purpose: Purpose, event: EventBuilder) -> Reply {
        let request = self.world.publish_as(broker, PRODUCER, purpose, event.build().unwrap());
        self.world.answer(broker, PRODUCER, request)
    }

    fn publish_at(&mut self, broker: BrokerId, events: impl IntoIterator<Item = EventBuilder>) -> Vec<EventId> {
        let store = |event| match self.publish_as(broker, Purpose::Event(Mode::Durable), event) {
            Reply::Published(receipt) => receipt.id,
            other => panic!("{other:?}"),
        };
        let ids = events.into_iter().map(store).collect();
        self.world.advance(SOON);
        ids
    }

    fn publish(&mut self, numbers: impl IntoIterator<Item = i64>) -> Vec<EventId> {
        self.publish_at(self.id, numbers.into_iter().map(order))
    }

    fn deliveries(&self, client: u64) -> &[(Position, Delivery)] {
        self.world.inboxes.get(&(self.id, ClientId(client))).map_or(&[], |inbox| &inbox.durable)
    }

    fn received(&self, client: u64) -> Vec<i64> {
        self.deliveries(client).iter().map(|(_, delivery)| number_in(&delivery.event)).collect()
    }

    fn gaps(&self, client: u64) -> usize {
        self.world.gaps(self.id, client).len()
    }

    fn position(&self, client: u64, n: i64) -> Position {
        self.deliveries(client).iter().rfind(|(_, delivery)| number_in(&delivery.event) == n).expect("delivered").0
    }

    fn ack(&mut self, client: u64, n: i64) {
        let upto = self.position(client, n);
        self.world.command(self.id, client, Command::Acknowledge { name: "orders".into(), upto });
        self.world.advance(Duration::from_millis(5));
    }

    fn nack(&mut self, client: u64, n: i64) {
        let at = self.position(client, n);
        self.world.command(self.id, client, Command::Refuse { name: "orders".into(), at, reason: "no".into() });
        self.world.advance(Duration::from_millis(5));
    }

    fn end(&self) -> Position {
        self.world.disks[&self.id].end()
    }

    /// Reports that the log up to a position exceeds the size limit, and returns whether the broker releases it.
    fn retain(&mut self, upto: Position) -> bool {
        self.world.input(self.id, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
        self.world.advance(SOON);
        self.world.disks[&self.id].released == upto
    }

    fn status(&self) -> StatusExt {
        self.world.brokers[&self.id].status_ext()
    }

    fn problems(&self) -> Vec<String> {
        self.status().problems.into_iter().map(|problem| problem.kind).collect()
    }
}

#[test]
fn a_filter_that_could_discard_the_backlog_needs_force() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish(1..=4);
    let narrow = |change| move |it: &mut Attachment| (it.filter, it.change) = (Some(parse("n > 2")), change);
    assert_eq!(rejection(&home.attach_with(1, narrow(FilterChange::Safe))), Some(RejectionKind::FilterChange));
    assert_eq!((home.received(1), home.peek()), (vec![], vec![1, 2, 3, 4]));
    assert_eq!(rejection(&home.attach_with(1, narrow(FilterChange::Force))), None);
    assert_eq!((home.received(1), home.show().waiting, home.status().counters.discarded), (vec![3, 4], 2, 2));
    home.restart();
    assert_eq!(home.show().waiting, 2);
}

#[test]
fn a_consumer_may_only_widen_a_filter_and_an_update_changes_it_while_unused() {
    let mut home = Home::new();
    home.create("n > 5");
    home.share(1, 8, None);
    let with =
        |text| move |it: &mut Attachment| (it.filter, it.shared) = (Some(parse(text)), Some(ConsumerLimits::default()));
    assert_eq!(rejection(&home.attach_with(2, with("n < 0"))), Some(RejectionKind::FilterChange));
    let narrow = || DurableCommand::Update {
        filter: Some(parse("n > 7")),
        options: DurableOptions::default(),
        change: FilterChange::Safe,
    };
    assert_eq!(rejection(&home.call_as(2, narrow())), Some(RejectionKind::FilterChange));
    home.detach(1);
    for mistyped in ["n > 7", "m > 5"] {
        assert_eq!(rejection(&home.attach_with(2, with(mistyped))), Some(RejectionKind::FilterChange));
    }
    assert_eq!(home.show().filter, "n > 5");
    assert_eq!(rejection(&home.call_as(2, narrow())), None);
    home.publish([6, 8]);
    assert_eq!(rejection(&home.attach_with(3, with("n > 0"))), None);
    assert_eq!((home.received(3), home.show().waiting), (vec![6, 8], 2));
}

#[test]
fn an_acknowledgement_does_not_hide_events_that_are_being_stored() {
    let mut home = Home::new();
    home.create("n > 0");
    home.attach(1);
    home.publish([1]);
    home.world.publish_as(home.id, PRODUCER, Purpose::Event(Mode::Durable), order(2).build().unwrap());
    home.ack(1, 1);
    assert_eq!(home.show().waiting, 1);
}

#[test]
fn attaching_without_a_filter_never_creates() {
    let reply = Home::new().attach_with(1, |_| {});
    assert_eq!(reply, Reply::Refused(Refusal::UnknownName { name: "orders".into() }));
}

#[test]
fn a_consumer_reads_its_backlog_while_the_disk_is_full() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish(1..=2);
    home.world.disks.get_mut(&home.id).unwrap().is_full = true;
    home.world.publish_as(home.id, PRODUCER, Purpose::Event(Mode::Durable), order(3).build().unwrap());
    home.attach(1);
    assert_eq!(home.received(1), [1, 2]);
}

#[test]
fn seek_and_purge_move_the_cursor_and_survive_a_restart() {
    let mut home = Home::new();
    home.create("n > 0");
    let ids = home.publish(1..=3);
    home.world.advance(100 * SECOND);
    home.publish(4..=5);
    assert_eq!(home.call(DurableCommand::Purge), Reply::Count(5));
    for (to, backlog) in [
        (StartPosition::Event(ids[1]), vec![2, 3, 4, 5]),
        (StartPosition::Ago(60 * SECOND), vec![4, 5]),
        (StartPosition::End, vec![]),
        (StartPosition::Start, vec![1, 2, 3, 4, 5]),
    ] {
        home.seek(to);
        assert_eq!((home.peek(), home.show().waiting), (backlog.clone(), backlog.len() as u64), "{to:?}");
        home.restart();
        assert_eq!((home.peek(), home.show().waiting), (backlog.clone(), backlog.len() as u64), "{to:?}");
    }
    home.attach(1);
    let busy = home.call(DurableCommand::Seek { to: StartPosition::End, force: false });
    assert_eq!(rejection(&busy), Some(RejectionKind::InUse));
    let to = StartPosition::Event(EventId { sequence: 999, ..ids[0] });
    let unknown = home.call(DurableCommand::Seek { to, force: true });
    assert_eq!((rejection(&unknown), home.received(1)), (Some(RejectionKind::InvalidArgument), vec![1, 2, 3, 4, 5]));
}

#[test]
fn a_subscription_that_starts_in_the_past_gets_the_events_of_all_brokers_once() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.publish([100]);
    let ids = home.publish_at(other, (1..=3).map(order));
    home.world.advance(3 * SECOND);
    home.create_with("n > 0", StartPosition::Start, DurableOptions::default());
    home.publish_at(other, (4..=5).map(order));
    home.world.advance(3 * SECOND);
    home.publish_at(other, [order(6)]);
    let info = home.show();
    assert_eq!((home.peek(), info.waiting, info.gaps, info.is_backfilling), (vec![100, 1, 2, 3, 4, 5, 6], 7, 0, false));
    home.seek(StartPosition::Start);
    assert_eq!(home.peek(), [100, 1, 2, 3, 4, 5, 6]);
    home.seek(StartPosition::Event(ids[2]));
    assert_eq!(home.peek(), [3, 4, 5, 6]);
}

#[test]
fn a_seek_to_an_event_that_only_another_subscription_has_fetched_skips_no_later_one() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.create("n > 1");
    let ids = home.publish_at(other, (1..=3).map(order));
    home.world.advance(3 * SECOND);
    let (start, options) = (StartPosition::Start, DurableOptions::default());
    let command = DurableCommand::Create { filter: parse("n = 1"), start, options };
    let command = Command::Durable { name: "audit".into(), command };
    home.world.input(home.id, Input::Command { client: ClientId(1), request: RequestId(1), command });
    home.world.advance(3 * SECOND);
    home.seek(StartPosition::Event(ids[0]));
    assert_eq!(home.peek(), [2, 3]);
}

#[test]
fn a_backfill_resumes_after_a_crash() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.publish_at(other, (1..=3).map(order));
    home.world.advance(3 * SECOND);
    let (start, options) = (StartPosition::Start, DurableOptions::default());
    let command = DurableCommand::Create { filter: parse("n > 0"), start, options };
    let command = Command::Durable { name: "orders".into(), command };
    home.world.input(home.id, Input::Command { client: ClientId(1), request: RequestId(1), command });
    home.world.advance(Duration::from_millis(9));
    home.restart();
    home.world.link(other, home.id);
    assert!(home.show().is_backfilling);
    home.publish_at(other, [order(4)]);
    home.world.advance(10 * SECOND);
    assert_eq!((home.peek(), home.show().is_backfilling), (vec![1, 2, 3, 4], false));
}

#[test]
fn eviction_is_counted_and_reported_until_a_consumer_acknowledges() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish([1, 2, -1]);
    let upto = home.end();
    home.publish([3]);
    assert!(home.retain(upto));
    assert_eq!((home.status().counters.evicted, home.problems()), (2, vec!["events_evicted".to_owned()]));
    home.restart();
    let info = home.show();
    assert_eq!((info.waiting, info.evicted, info.gaps), (1, 2, 1));
    home.attach(1);
    assert_eq!((home.received(1), home.gaps(1)), (vec![3], 1));
    home.ack(1, 3);
    home.attach(2);
    assert_eq!(home.gaps(2), 0);
}

#[test]
fn retention_reports_no_gap_to_a_subscription_that_lost_nothing() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish([-1, -2]);
    let upto = home.end();
    home.publish([1]);
    assert!(home.retain(upto));
    home.restart();
    home.attach(1);
    assert_eq!((home.received(1), home.gaps(1), home.problems().len()), (vec![1], 0, 0));
}

#[test]
fn the_refuse_policy_stops_publishers_until_the_oldest_events_are_acknowledged() {
    let mut home = Home::with_policy(RetentionPolicy::Refuse);
    home.create("n > 0");
    home.publish([1, 2]);
    let upto = home.end();
    assert!(!home.retain(upto));
    let refused = home.publish_as(home.id, Purpose::Event(Mode::Durable), order(3));
    assert_eq!((rejection(&refused), home.problems()), (Some(RejectionKind::LogFull), vec!["log_full".to_owned()]));
    home.publish_as(home.id, Purpose::Event(Mode::Reliable), order(4));
    home.attach(1);
    home.ack(1, 1);
    assert!(!home.retain(upto));
    home.ack(1, 2);
    assert!(home.retain(upto));
    home.publish([5]);
    assert_eq!((home.received(1), home.gaps(1)), (vec![1, 2, 5], 1), "the event that was not durable is reported");
    assert_eq!((home.status().counters.evicted, home.problems().len()), (0, 0));
}

#[test]
fn the_refuse_policy_keeps_events_for_a_subscription_whose_broker_is_down() {
    let mut home = Home::with_policy(RetentionPolicy::Refuse);
    let other = home.neighbour();
    let subscribe = durable_subscription("remote", "n > 0");
    home.world.command(other, 1, subscribe.clone());
    home.world.advance(SECOND);
    home.world.kill(other);
    home.world.advance(600 * SECOND);
    home.publish([1, 2]);
    let upto = home.end();
    home.restart();
    assert!(!home.retain(upto));
    home.neighbour();
    home.world.command(other, 1, subscribe);
    home.world.advance(10 * SECOND);
    assert_eq!((home.world.inboxes[&(other, ClientId(1))].durable.len(), home.retain(upto)), (2, true));
}

#[test]
fn two_full_brokers_that_keep_events_for_each_other_drain() {
    let mut home = Home::with_policy(RetentionPolicy::Refuse);
    let other = home.neighbour();
    let subscribe = durable_subscription("remote", "n < 0");
    home.world.command(other, 1, subscribe);
    home.create("n > 0");
    home.world.advance(SECOND);
    home.world.cut(other, home.id);
    home.publish([-1]);
    home.publish_at(other, [order(1)]);
    let (upto, other_upto) = (home.end(), home.world.disks[&other].end());
    home.world.input(other, Input::RetentionDue { upto: other_upto, is_over_size: true, keeping: Keeping::default() });
    assert!(!home.retain(upto));
    home.world.link(other, home.id);
    home.world.advance(20 * SECOND);
    assert_eq!((home.peek(), home.retain(upto)), (vec![1], true));
}

#[test]
fn a_gap_goes_to_each_new_member_until_a_later_event_is_acknowledged() {
    let mut home = Home::new();
    home.create("n > 0");
    let after = home.end();
    home.restart();
    home.world.input(home.id, Input::LogGap { after, until: Position { incarnation: 2, number: 0 } });
    home.world.advance(SOON);
    home.share(1, 8, None);
    home.detach(1);
    home.share(2, 8, None);
    home.publish([1]);
    home.ack(2, 1);
    home.share(3, 8, None);
    assert_eq!([1, 2, 3].map(|client| home.gaps(client)), [1, 1, 0]);
}

#[test]
fn the_gap_for_an_event_that_a_full_log_dropped_survives_a_restart() {
    let mut home = Home::with_policy(RetentionPolicy::Refuse);
    home.create("n > 0");
    home.publish([1]);
    assert!(!home.retain(home.end()));
    home.publish_as(home.id, Purpose::Event(Mode::Reliable), order(2));
    home.world.advance(SOON);
    home.restart();
    home.attach(1);
    assert_eq!((home.received(1), home.gaps(1)), (vec![1], 1));
}

#[test]
fn a_source_that_is_down_is_reported_after_a_restart() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.publish_at(other, [order(1)]);
    home.world.advance(3 * SECOND);
    home.publish([2]);
    home.world.kill(other);
    home.restart();
    home.create_with("n > 0", StartPosition::Start, DurableOptions::default());
    home.world.advance(15 * SECOND);
    assert_eq!((home.peek(), home.show().gaps), (vec![2], 1));
}

#[test]
fn a_seek_to_an_event_that_another_broker_never_published_is_refused() {
    let mut home = Home::new();
    let other = home.neighbour();
    home.create("n > 0");
    let id = home.publish_at(other, [order(1)])[0];
    home.world.advance(3 * SECOND);
    let to = StartPosition::Event(EventId { sequence: 9_999, ..id });
    let refused = home.call(DurableCommand::Seek { to, force: false });
    assert_eq!((rejection(&refused), home.peek()), (Some(RejectionKind::InvalidArgument), vec![1]));
}

#[test]
fn a_lost_range_of_the_log_is_reported_once() {
    let mut home = Home::new();
    home.create("n > 0");
    let after = home.end();
    for _ in 0..2 {
        home.restart();
        home.world.input(home.id, Input::LogGap { after, until: Position { incarnation: 2, number: 0 } });
        home.world.advance(SOON);
    }
    home.attach(1);
    assert_eq!((home.gaps(1), home.show().gaps), (1, 1));
}

#[test]
fn expired_events_leave_the_backlog_and_downtime_counts_towards_their_age() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish_at(home.id, [order(1).attribute("enroute.ttl", 10), order(2).attribute("enroute.ttl", 1_000)]);
    home.world.kill(home.id);
    home.world.advance(60 * SECOND);
    home.restart();
    home.attach(1);
    assert_eq!((home.received(1), home.show().waiting, home.status().counters.expired), (vec![2], 1, 1));
}

#[test]
fn a_key_is_delivered_one_event_at_a_time_and_holds_up_no_other_key() {
    let mut home = Home::new();
    home.create_with("n > 0", StartPosition::End, options(|it| it.key = Some("customer".into())));
    home.share(1, 8, None);
    home.publish_at(
        home.id,
        [(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(n, key)| order(n).attribute("customer", key)),
    );
    assert_eq!(home.received(1), [1, 3]);
    home.nack(1, 1);
    home.ack(1, 3);
    assert_eq!(home.received(1), [1, 3, 4], "2 waits for the redelivery of 1");
    home.detach(1);
    home.share(2, 8, None);
    home.world.advance(SECOND);
    assert_eq!(home.received(2), [4, 1]);
    home.ack(2, 1);
    assert_eq!(home.received(2), [4, 1, 2]);
}

#[test]
fn the_keys_of_a_stuck_consumer_move_to_others() {
    let mut home = Home::new();
    home.create_with("n > 0", StartPosition::End, options(|it| it.key = Some("n".into())));
    home.share(1, 1, None);
    home.share(2, 100, None);
    home.publish(1..=20);
    assert!(home.received(2).len() < 19, "some keys belong to the first consumer");
    home.world.advance(3 * SECOND);
    assert_eq!((home.received(1).len(), home.received(2).len()), (1, 19));
    home.world.advance(60 * SECOND);
    home.world.input(home.id, Input::Timer);
    assert_eq!(home.problems(), ["consumer_stalled"]);
}

#[test]
fn an_event_on_which_all_consumers_hang_does_not_stop_later_ones() {
    let mut home = Home::new();
    home.create("n > 0");
    home.share(1, 4, Some(SECOND));
    home.share(2, 4, Some(SECOND));
    home.publish([1]);
    home.world.advance(10 * SECOND);
    home.publish([2]);
    assert_eq!((home.received(1), home.received(2)), (vec![1, 2], vec![1]));
}

#[test]
fn attempts_and_backoff_are_settings_and_dead_letters_are_redelivered_once() {
    let mut home = Home::new();
    home.create_with(
        "n > 0",
        StartPosition::End,
        options(|it| (it.max_attempts, it.backoff) = (Some(2), Some(5 * SECOND))),
    );
    home.restart();
    home.share(1, 8, None);
    home.publish([1]);
    home.nack(1, 1);
    home.world.advance(4 * SECOND);
    assert_eq!(home.received(1), [1]);
    home.world.advance(2 * SECOND);
    home.nack(1, 1);
    let info = home.show();
    assert_eq!((home.received(1), info.waiting, info.dead_letters), (vec![1, 1], 0, 1));
    home.restart();
    for count in [1, 0] {
        assert_eq!(home.call(DurableCommand::RedeliverDeadLetters), Reply::Count(count));
        home.restart();
        assert_eq!((home.peek(), home.show().waiting, home.show().dead_letters), (vec![1], 1, 0));
    }
    assert!(matches!(home.call(DurableCommand::Purge), Reply::Count(_)));
    home.seek(StartPosition::Start);
    assert_eq!(home.peek(), [1], "a rewind does not bring back the purged redelivery");
    let update = DurableCommand::Update {
        filter: None,
        options: options(|it| it.max_attempts = Some(0)),
        change: FilterChange::Safe,
    };
    assert_eq!(rejection(&home.call(update)), Some(RejectionKind::InvalidArgument));
}

#[test]
fn a_redelivery_includes_the_dead_letters_that_wait_for_the_disk() {
    let mut home = Home::new();
    home.create_with("n > 0", StartPosition::End, options(|it| it.max_attempts = Some(1)));
    home.share(1, 8, None);
    home.publish([1]);
    let at = home.position(1, 1);
    home.world.command(home.id, 1, Command::Refuse { name: "orders".into(), at, reason: "no".into() });
    while home.world.status(home.id).counters.given_up == 0 {
        home.world.advance(Duration::from_micros(100));
    }
    assert_eq!(home.call(DurableCommand::RedeliverDeadLetters), Reply::Count(1));
    assert_eq!(home.received(1), [1, 1]);
}

#[test]
fn a_backlog_is_read_once_however_few_events_a_consumer_takes_at_a_time() {
    let mut home = Home::new();
    home.create("n > 0");
    home.publish(1..=300);
    home.share(1, 1, None);
    for n in 1..=300 {
        home.ack(1, n);
    }
    let read = home.world.disks[&home.id].entries_read.get();
    assert!(read < 700, "{read} entries for 300 events and their acknowledgements");
}

#[test]
fn the_probe_of_a_starting_gateway_does_not_wait_for_a_full_disk() {
    let mut home = Home::new();
    home.create("n > 0");
    home.world.disks.get_mut(&home.id).unwrap().is_full = true;
    home.restart();
    let answer = home.world.call(home.id, ADMIN, Command::DescribeProducer { name: "".into() });
    assert_eq!(answer, Reply::Producer(None));
}

#[test]
fn a_producer_leaves_no_hole_unless_it_asks_to() {
    let mut home = Home::new();
    let describe = |home: &mut Home| {
        let answer = home.world.call(home.id, ADMIN, Command::DescribeProducer { name: "meter".into() });
        let Reply::Producer(info) = answer else { panic!("{answer:?}") };
        info.map(|info| (info.last, info.digest))
    };
    home.world.command(home.id, PRODUCER, Command::Publisher { name: "meter".into() });
    let produce = |home: &mut Home, n| rejection(&home.publish_as(home.id, Purpose::Numbered(n as u64), order(n)));
    assert_eq!([2, 1, 3, 2].map(|n| produce(&mut home, n).is_some()), [true, false, true, false]);
    home.restart();
    let digest = (1..=2).fold(0, |digest, n| chain_digest(digest, order(n).build().unwrap().as_bytes()));
    assert_eq!(describe(&mut home), Some((2, Some(digest))));
    home.world.command(home.id, PRODUCER, Command::Publisher { name: "meter".into() });
    assert_eq!(home.world.call(home.id, PRODUCER, Command::AllowSequenceGaps), Reply::Stored);
    assert_eq!((produce(&mut home, 9), describe(&mut home)), (None, Some((9, None))));
    assert_eq!(home.world.call(home.id, ADMIN, Command::DeleteProducer { name: "meter".into() }), Reply::Stored);
    home.restart();
    assert_eq!(describe(&mut home), None);
}

#[test]
fn a_lookup_is_refused_while_the_home_is_unreachable_and_not_after_a_deletion() {
    let mut home = Home::new();
    home.create("n > 0");
    let other = home.neighbour();
    let find = |home: &mut Home| {
        home.world.cut(other, home.id);
        home.world.await_command(other, 1, Command::FindDurable { name: "orders".into() })
    };
    assert_eq!(rejection(&find(&mut home)), Some(RejectionKind::HomeUnreachable));
    home.world.link(other, home.id);
    home.world.advance(3 * SECOND);
    home.world.command(home.id, ADMIN, Command::Forget { name: "orders".into() });
    home.world.advance(SECOND);
    assert_eq!(find(&mut home), Reply::Home(None));
}

#[test]
fn two_homes_are_a_problem_until_one_is_deleted() {
    let mut home = Home::new();
    home.create("n > 0");
    let other = home.neighbour();
    home.world.command(other, 1, durable_subscription("orders", "n > 0"));
    home.world.advance(SECOND);
    assert_eq!(home.problems(), ["two_homes"]);
    assert_eq!(home.world.brokers[&other].status_ext().problems.len(), 1);
    home.world.command(other, 1, Command::Forget { name: "orders".into() });
    home.world.advance(SECOND);
    assert_eq!(home.problems().len(), 0);
}

#[test]
fn the_list_has_all_subscriptions_in_pages() {
    let mut home = Home::new();
    for n in 0..1_001 {
        let command =
            Command::SubscribeDurably { name: format!("s{n:04}").into(), filter: parse("n > 0"), shared: None };
        home.world.command(home.id, 1, command);
    }
    let mut list = |after| match home.world.call(home.id, ADMIN, Command::ListDurable { after }) {
        Reply::DurablePage(page) => page,
        other => panic!("{other:?}"),
    };
    let first = list(None);
    let second = list(first.next);
    assert_eq!((first.subscriptions.len(), &*second.subscriptions[0].name, second.next), (1_000, "s1000", None));
}
