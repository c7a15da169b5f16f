//! Shared durable subscriptions.

use super::durable::publish;
use crate::support::{SECOND, World, decode, int, parse};
use enroute_broker::*;
use enroute_filter::ValueRef;
use enroute_types::*;
use std::time::Duration;

/// Longer than a disk write, and shorter than the first redelivery delay.
const SOON: Duration = Duration::from_millis(50);

/// A broker with a log, whose clients share a durable subscription.
struct Home {
    world: World,
    broker: BrokerId,
}

impl Home {
    fn new() -> Home {
        let mut world = World::new();
        let broker = world.start_with_log("home");
        Home { world, broker }
    }

    fn attach_with(&mut self, client: u64, filter: &str, portion: ConsumerLimits) {
        let filter = parse(filter);
        let command = Command::SubscribeDurably { name: "all".into(), filter, shared: Some(portion) };
        assert!(matches!(self.world.await_command(self.broker, client, command), Reply::InForce { .. }));
    }

    /// Attaches a consumer with a window of `at_once` events.
    fn attach(&mut self, client: u64, at_once: u16) {
        self.attach_with(client, "x > 0", ConsumerLimits { at_once, within: None });
        self.world.advance(SOON);
    }

    fn publish(&mut self, values: impl IntoIterator<Item = i64>) {
        for value in values {
            publish(&mut self.world, self.broker, value);
        }
        self.world.advance(SOON);
    }

    /// A client's deliveries: each event's value and its number of earlier attempts.
    fn received(&self, client: u64) -> Vec<(i64, u8)> {
        let Some(inbox) = self.world.inboxes.get(&(self.broker, ClientId(client))) else { return Vec::new() };
        let value = |bytes: &bytes::Bytes| {
            let event = decode(bytes);
            int(&event, if event.get("x").is_some() { "x" } else { "failed.x" })
        };
        inbox.durable.iter().zip(&inbox.tries).map(|((_, delivery), tries)| (value(&delivery.event), *tries)).collect()
    }

    /// The values of a client's deliveries.
    fn values(&self, client: u64) -> Vec<i64> {
        self.received(client).into_iter().map(|(value, _)| value).collect()
    }

    fn position(&self, client: u64, value: i64) -> Position {
        let place = self.values(client).iter().rposition(|it| *it == value).expect("it has come");
        self.world.inboxes[&(self.broker, ClientId(client))].durable[place].0
    }

    fn ask(&mut self, client: u64, command: Command) -> Reply {
        let reply = self.world.await_command(self.broker, client, command);
        self.world.advance(SOON);
        reply
    }

    fn acknowledge(&mut self, client: u64, value: i64) -> Reply {
        let upto = self.position(client, value);
        self.ask(client, Command::Acknowledge { name: "all".into(), upto })
    }

    fn refuse(&mut self, client: u64, value: i64) -> Reply {
        let at = self.position(client, value);
        self.ask(client, Command::Refuse { name: "all".into(), at, reason: "out of paper".into() })
    }

    /// Disconnects a client abruptly.
    fn lose(&mut self, client: u64) {
        self.world.disconnect(self.broker, client);
        self.world.advance(SOON);
    }

    /// Kills and restarts the broker.
    fn restart(&mut self) {
        self.world.kill(self.broker);
        self.world.start("home");
        self.world.advance(SOON);
    }

    fn status(&mut self) -> DurableSubscriptionStatus {
        self.world.status(self.broker).durable.subscriptions.remove(0)
    }
}

#[test]
fn each_event_goes_to_one_consumer_and_is_acknowledged_individually() {
    let mut home = Home::new();
    for (client, at_once) in [(5, 2), (6, 2)] {
        home.attach(client, at_once);
    }
    home.publish(1..=6);
    assert_eq!((home.values(5), home.values(6)), (vec![1, 3], vec![2, 4]), "each has room for two");
    assert_eq!(home.acknowledge(5, 3), Reply::Stored);
    assert_eq!((home.values(5), home.values(6)), (vec![1, 3, 5], vec![2, 4]), "1 is not acknowledged with 3");
    home.restart();
    home.attach(7, 16);
    assert_eq!(home.values(7), [1, 2, 4, 5, 6]);
    assert!(home.received(7).iter().all(|(_, tries)| *tries > 0), "they may have been delivered before");
    let status = home.status();
    assert_eq!((status.waiting, status.takers, status.in_hand), (5, 1, 5));
    home.publish([7]);
    assert_eq!(home.received(7).last(), Some(&(7, 0)));
}

#[test]
fn the_events_of_a_disconnected_consumer_are_redelivered_immediately() {
    let mut home = Home::new();
    home.attach(5, 3);
    home.publish(1..=4);
    home.attach(6, 16);
    assert_eq!(home.received(6), [(4, 0)]);
    home.acknowledge(5, 2);
    home.lose(5);
    assert_eq!(home.received(6), [(4, 0), (1, 1), (3, 1)]);
    // Without consumers, the events wait for the next one.
    home.acknowledge(6, 4);
    home.lose(6);
    assert_eq!((home.status().taken, home.status().again, home.status().waiting), (false, 2, 2));
    home.attach(7, 16);
    assert_eq!(home.received(7), [(1, 2), (3, 2)]);
}

#[test]
fn however_long_one_event_takes_a_restart_repeats_no_other() {
    let mut home = Home::new();
    home.attach(5, 1);
    home.publish([1]);
    home.attach(6, 16);
    for value in 2..=200 {
        home.publish([value]);
        home.acknowledge(6, value);
    }
    home.restart();
    home.attach(7, 16);
    home.publish([201]);
    assert_eq!(home.values(7), [1, 201]);
}

#[test]
fn an_acknowledgement_is_valid_after_a_restart() {
    let mut home = Home::new();
    home.attach(5, 1);
    home.publish([1, 2]);
    let upto = home.position(5, 1);
    home.restart();
    // The consumer reconnects and acknowledges before the log has been read.
    home.attach_with(6, "x > 0", ConsumerLimits::default());
    assert_eq!(home.ask(6, Command::Acknowledge { name: "all".into(), upto }), Reply::Stored);
    assert_eq!((home.values(6), home.status().waiting), (vec![2], 1));
}

#[test]
fn a_nacked_event_is_redelivered_later_and_blocks_no_other() {
    let mut home = Home::new();
    home.attach(5, 1);
    home.publish(1..=3);
    assert_eq!(home.refuse(5, 1), Reply::Stored);
    assert_eq!(home.values(5), [1, 2]);
    home.world.advance(SECOND);
    home.acknowledge(5, 2);
    assert_eq!(home.received(5), [(1, 0), (2, 0), (1, 1)], "it comes before those that were never delivered");
    // A nack for another consumer's event has no effect, and a client that is not attached is refused.
    home.attach(6, 1);
    assert_eq!(home.refuse(6, 3), Reply::Stored);
    let at = home.position(5, 1);
    let refuse = Command::Refuse { name: "all".into(), at, reason: "".into() };
    assert_eq!(home.ask(7, refuse.clone()), Reply::Refused(Refusal::TakenOver { name: "all".into() }));
    assert_eq!(home.ask(6, refuse), Reply::Stored);
    home.acknowledge(5, 1);
    home.world.advance(SECOND);
    assert_eq!(home.status().waiting, 1, "3");
}

/// Nacks every delivery of an event, and returns the number of deliveries.
fn nack_until_dead_lettered(home: &mut Home, client: u64, value: i64) -> usize {
    for tries in 0.. {
        let came = home.values(client).iter().filter(|it| **it == value).count();
        if came == tries {
            return tries;
        }
        home.refuse(client, value);
        home.world.advance(Duration::from_secs(61));
    }
    unreachable!("numbers do not end")
}

#[test]
fn an_event_that_always_fails_becomes_a_dead_letter() {
    let mut home = Home::new();
    home.world.await_subscribe(home.broker, 1, "failed", "enroute.failed = 'all'");
    home.attach(5, 4);
    home.publish(1..=3);
    assert_eq!(nack_until_dead_lettered(&mut home, 5, 2), 16);
    let (_, event, _) = home.world.deliveries(home.broker, 1)[0].clone();
    assert_eq!(event.get("enroute.reason"), Some(ValueRef::String("out of paper")));
    assert_eq!((event.get("failed.x"), event.get("x")), (Some(ValueRef::Int(2)), None));
    assert_eq!(event.payload().len(), 200);
    home.acknowledge(5, 1);
    home.acknowledge(5, 3);
    assert_eq!((home.status().waiting, home.status().given_up), (0, 1));
    home.restart();
    home.attach(5, 4);
    assert_eq!((home.values(5), home.status().waiting), (vec![], 0), "it does not come again");
}

#[test]
fn a_dead_letter_is_not_dead_lettered_again() {
    let mut home = Home::new();
    home.attach_with(5, "TRUE", ConsumerLimits::default());
    home.publish([1]);
    // Sixteen attempts for the event, and sixteen for its dead letter.
    assert_eq!(nack_until_dead_lettered(&mut home, 5, 1), 32);
    assert_eq!((home.status().waiting, home.status().given_up), (0, 2));
}

#[test]
fn an_event_that_crashes_its_consumers_is_dead_lettered_alone() {
    let mut home = Home::new();
    home.attach(5, 16);
    home.publish(1..=3);
    // Each consumer that starts with event 2 disconnects.
    home.acknowledge(5, 1);
    for client in 6..22 {
        home.lose(client - 1);
        home.attach(client, 16);
    }
    assert_eq!(home.values(20), [2, 3]);
    assert_eq!(home.received(21), [(3, 16)]);
    assert_eq!(home.status().given_up, 1);
}

#[test]
fn a_consumer_that_times_out_gets_nothing_until_it_acknowledges() {
    let mut home = Home::new();
    home.attach_with(5, "x > 0", ConsumerLimits { at_once: 2, within: Some(Duration::from_secs(10)) });
    home.publish(1..=3);
    home.world.advance(Duration::from_secs(9));
    home.acknowledge(5, 1);
    home.world.advance(Duration::from_secs(9));
    home.attach(6, 1);
    assert_eq!((home.values(5), home.values(6)), (vec![1, 2, 3], vec![]), "its timeout restarts with each event");
    home.world.advance(Duration::from_secs(2));
    assert_eq!(home.received(6), [(2, 1)]);
    home.publish([4]);
    assert_eq!(home.values(5), [1, 2, 3]);
    // The first acknowledgement counts, even if the event has moved to another consumer.
    home.acknowledge(5, 2);
    assert_eq!((home.values(5), home.values(6)), (vec![1, 2, 3, 3], vec![2, 4]));
    home.acknowledge(6, 2);
    assert_eq!(home.status().waiting, 2);
}
