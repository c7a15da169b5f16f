//! Durable events and subscriptions in fixed scenarios. `netsim explore` covers random ones.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, durable_subscription, event, parse, replay_command};
use enroute_broker::*;
use enroute_filter::{Event, Limits};
use enroute_types::*;
use std::time::Duration;

fn publish_as(world: &mut World, broker: BrokerId, number: Option<u64>, value: i64) -> u64 {
    let event = event("x", value).with_payload(&[7; 200], &Limits::default()).expect("a small event");
    let purpose = number.map_or(Purpose::Event(Mode::Durable), Purpose::Numbered);
    world.publish_as(broker, 1, purpose, event)
}

pub(crate) fn publish(world: &mut World, broker: BrokerId, value: i64) -> Reply {
    let request = publish_as(world, broker, None, value);
    world.answer(broker, 1, request)
}

/// Acknowledges a client's deliveries except for the last `but`.
fn acknowledge(world: &mut World, broker: BrokerId, client: u64, but: usize) -> Reply {
    let durable = &world.inboxes[&(broker, ClientId(client))].durable;
    let upto = durable[durable.len() - 1 - but].0;
    world.await_command(broker, client, Command::Acknowledge { name: "all".into(), upto })
}

/// Acknowledges all deliveries of a client's replay.
pub(crate) fn acknowledge_all(world: &mut World, broker: BrokerId, client: u64) {
    let last = world.inboxes.get(&(broker, ClientId(client))).and_then(|inbox| inbox.durable.last());
    if let Some(&(upto, _)) = last {
        world.command(broker, client, Command::Acknowledge { name: "past".into(), upto });
    }
}

/// A line of three brokers with logs. A subscriber at the far end has received the first event.
fn line_with_subscriber() -> (World, Vec<BrokerId>) {
    let mut world = World::new();
    world.config.stream_bytes = 4_096;
    let line: Vec<BrokerId> = ["b0", "b1", "b2"].map(|name| world.start_with_log(name)).into();
    for pair in line.windows(2) {
        world.link(pair[0], pair[1]);
    }
    world.advance(SETTLE_TIME);
    world.await_subscribe(line[2], 1, "s", "x > 0");
    publish(&mut world, line[0], 1);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1]);
    (world, line)
}

/// Restarts a broker and links it to its neighbour again.
fn restart(world: &mut World, broker: BrokerId, neighbour: BrokerId) {
    let name = world.names[&broker].clone();
    world.kill(broker);
    world.advance(SECOND);
    assert_eq!(world.start(&name), broker);
    world.link(broker, neighbour);
    world.advance(SETTLE_TIME);
}

/// Otherwise a crash could undo what the reply has confirmed.
#[test]
fn creation_and_deletion_are_confirmed_only_when_stored() {
    let mut world = World::new();
    let broker = world.start_with_log("home");
    world.advance(SETTLE_TIME);
    let place = durable_subscription("all", "x > 0");
    for command in [place, Command::Forget { name: "all".into() }] {
        let asked = [1, 2].map(|client| (client, world.command(broker, client, command.clone())));
        let answers = |world: &World| asked.map(|(client, request)| world.reply(broker, client, request).is_some());
        assert_eq!(answers(&world), [false, false], "{command:?}");
        world.advance(SETTLE_TIME);
        assert_eq!(answers(&world), [true, true], "{command:?}");
    }
}

#[test]
fn an_event_is_sent_only_when_stored_and_then_survives_a_crash() {
    let (mut world, line) = line_with_subscriber();
    let request = publish_as(&mut world, line[0], None, 2);
    assert_eq!(world.reply(line[0], 1, request), None, "it is not stored yet");
    world.kill(line[0]);
    world.start("b0");
    world.link(line[0], line[1]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1], "the event was never acknowledged");
    assert!(matches!(publish(&mut world, line[0], 3), Reply::Published(_)));
    world.drop_all_in_flight();
    restart(&mut world, line[0], line[1]);
    publish(&mut world, line[0], 4);
    world.advance(SETTLE_TIME);
    assert_eq!((world.values(line[2], 1), world.gaps(line[2], 1)), (vec![1, 3, 4], &[][..]));
}

#[test]
fn events_evicted_from_memory_are_read_from_the_log() {
    let (mut world, line) = line_with_subscriber();
    world.cut(line[1], line[2]);
    for value in 2..=1_000 {
        publish(&mut world, line[0], value);
    }
    restart(&mut world, line[0], line[1]);
    for value in 1_001..=1_010 {
        publish(&mut world, line[0], value);
    }
    world.link(line[1], line[2]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), (1..=1_010).collect::<Vec<_>>());
    assert!(world.gaps(line[2], 1).is_empty());
}

#[test]
fn a_durable_subscription_retains_events_without_a_consumer() {
    let (mut world, line) = line_with_subscriber();
    assert!(matches!(world.subscribe_durably(line[2], 5), Reply::InForce { .. }));
    publish(&mut world, line[0], 2);
    world.advance(SETTLE_TIME);
    publish(&mut world, line[2], 3);
    world.publish(line[1], 1, event("x", 4));
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), [2, 3, 4]);
    assert_eq!(acknowledge(&mut world, line[2], 5, 1), Reply::Stored);
    world.disconnect(line[2], 5);
    publish(&mut world, line[0], 5);
    world.advance(SETTLE_TIME);
    restart(&mut world, line[2], line[1]);
    publish(&mut world, line[0], 6);
    world.advance(SETTLE_TIME);
    world.subscribe_durably(line[2], 6);
    publish(&mut world, line[0], 7);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 6), [4, 5, 6, 7]);
    assert!(world.inboxes[&(line[2], ClientId(6))].gaps.is_empty());
}

#[test]
fn events_published_while_the_home_is_down_arrive_later() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    world.kill(line[2]);
    for value in 2..300 {
        publish(&mut world, line[0], value);
    }
    // This broker publishes its first durable events while the subscriber's broker is down.
    for value in 300..310 {
        publish(&mut world, line[1], value);
    }
    world.start("b2");
    world.link(line[2], line[1]);
    world.advance(SETTLE_TIME);
    world.subscribe_durably(line[2], 5);
    world.advance(SETTLE_TIME);
    let mut got = world.consumed(line[2], 5);
    got.sort_unstable();
    assert_eq!(got, (2..310).collect::<Vec<_>>());
}

#[test]
fn reliable_events_are_stored_once_across_restarts_of_the_home() {
    let (mut world, line) = line_with_subscriber();
    let publish_reliably = |world: &mut World, value| {
        world.publish_in(Mode::Reliable, line[0], value);
        world.advance(SETTLE_TIME);
    };
    world.subscribe_durably(line[2], 5);
    publish_reliably(&mut world, 2);
    assert_eq!(acknowledge(&mut world, line[2], 5, 0), Reply::Stored);
    restart(&mut world, line[2], line[1]);
    publish_reliably(&mut world, 3);
    world.subscribe_durably(line[2], 6);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 6), [3]);
}

#[test]
fn attaching_twice_in_quick_succession_delivers_no_duplicates() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    world.disconnect(line[2], 5);
    for value in 2..=4 {
        publish(&mut world, line[2], value);
    }
    for _ in 0..2 {
        world.command(line[2], 6, durable_subscription("all", "x > 0"));
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 6), [2, 3, 4]);
}

#[test]
fn a_short_run_does_not_reset_the_recorded_downtime() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    world.kill(line[2]);
    // The stopped broker has never read this source.
    publish(&mut world, line[1], 2);
    world.advance(Duration::from_secs(300));
    world.start("b2");
    world.advance(SETTLE_TIME);
    publish(&mut world, line[2], 3);
    restart(&mut world, line[2], line[1]);
    world.subscribe_durably(line[2], 5);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), [3, 2]);
}

#[test]
fn a_new_durable_subscription_gets_no_older_events_across_restarts() {
    let (mut world, line) = line_with_subscriber();
    for value in 2..=4 {
        publish(&mut world, line[0], value);
    }
    world.advance(SETTLE_TIME);
    world.kill(line[2]);
    world.start("b2");
    world.command(line[2], 5, durable_subscription("all", "x > 0"));
    world.link(line[2], line[1]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), [0; 0]);
    restart(&mut world, line[2], line[1]);
    publish(&mut world, line[0], 5);
    world.subscribe_durably(line[2], 5);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), [5]);
}

#[test]
fn a_crash_brings_no_events_from_before_the_subscription() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    restart(&mut world, line[2], line[1]);
    world.subscribe_durably(line[2], 5);
    publish(&mut world, line[0], 2);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), [2]);
}

#[test]
fn a_leaf_gets_no_duplicates_when_its_parent_restarts() {
    let (mut world, line) = line_with_subscriber();
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, line[2]);
    world.await_subscribe(leaf, 1, "s", "x > 0");
    publish(&mut world, line[0], 2);
    world.advance(SETTLE_TIME);
    world.kill(line[2]);
    world.start("b2");
    world.attach(leaf, line[2]);
    world.advance(Duration::from_secs(90));
    publish(&mut world, line[0], 3);
    world.link(line[2], line[1]);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(leaf, 1), [2, 3]);
}

#[test]
fn a_client_that_disconnects_before_the_write_gets_no_reply() {
    let (mut world, line) = line_with_subscriber();
    let request = world.command(line[2], 5, durable_subscription("all", "x > 0"));
    world.disconnect(line[2], 5);
    world.advance(SETTLE_TIME);
    assert_eq!(world.reply(line[2], 5, request), None);
}

#[test]
fn unacknowledged_deliveries_are_limited_by_the_window() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    for value in 2..=5_000 {
        publish(&mut world, line[2], value);
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5).len(), 4_096);
    acknowledge(&mut world, line[2], 5, 0);
    for value in 5_001..=5_010 {
        publish(&mut world, line[2], value);
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 5), (2..=5_010).collect::<Vec<_>>());
}

#[test]
fn acknowledging_a_future_position_discards_no_later_event() {
    let mut world = World::new();
    let broker = world.start_with_log("a");
    world.subscribe_durably(broker, 2);
    let upto = Position { incarnation: u64::MAX >> 1, number: 1 };
    assert_eq!(world.await_command(broker, 2, Command::Acknowledge { name: "all".into(), upto }), Reply::Stored);
    world.disconnect(broker, 2);
    publish(&mut world, broker, 1);
    world.subscribe_durably(broker, 3);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(broker, 3), [1]);
}

#[test]
fn a_later_client_takes_over() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    publish(&mut world, line[2], 2);
    world.subscribe_durably(line[2], 6);
    publish(&mut world, line[2], 3);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(line[2], 5), world.consumed(line[2], 6)), (vec![2], vec![2, 3]));
    assert_eq!(*world.inboxes[&(line[2], ClientId(5))].taken_over[0], *"all");
    assert_eq!(acknowledge(&mut world, line[2], 5, 0), Reply::Refused(Refusal::TakenOver { name: "all".into() }));
}

#[test]
fn a_named_producer_resumes_after_its_last_event() {
    let (mut world, line) = line_with_subscriber();
    let publisher =
        |world: &mut World, client| world.await_command(line[0], client, Command::Publisher { name: "import".into() });
    assert_eq!(publisher(&mut world, 1), Reply::Publisher { last: 0 });
    for number in 1..=4 {
        let request = publish_as(&mut world, line[0], Some(number), number as i64 + 1);
        world.answer(line[0], 1, request);
    }
    restart(&mut world, line[0], line[1]);
    assert_eq!(publisher(&mut world, 1), Reply::Publisher { last: 4 });
    for number in 3..=6 {
        let request = publish_as(&mut world, line[0], Some(number), number as i64 + 1);
        assert!(matches!(world.answer(line[0], 1, request), Reply::Published(_)));
    }
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(publisher(&mut world, 9), Reply::Publisher { last: 6 });
    let request = publish_as(&mut world, line[0], Some(7), 7);
    assert_eq!(world.answer(line[0], 1, request), Reply::Refused(Refusal::TakenOver { name: "import".into() }));
}

#[test]
fn durable_operations_are_refused_without_a_log() {
    let mut world = World::new();
    let broker = world.start("b");
    assert_eq!(publish(&mut world, broker, 1), Reply::Refused(Refusal::NothingStored));
    assert_eq!(world.subscribe_durably(broker, 1), Reply::Refused(Refusal::NothingStored));
}

#[test]
fn a_failed_disk_stops_only_durable_operations() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[0], 5);
    let request = publish_as(&mut world, line[0], None, 2);
    let refusal = Refusal::StorageFailed { reason: "the disk is broken".into() };
    world.input(line[0], Input::StorageFailed { reason: "the disk is broken".into() });
    assert_eq!(world.answer(line[0], 1, request), Reply::Refused(refusal.clone()));
    assert_eq!(publish(&mut world, line[0], 3), Reply::Refused(refusal));
    assert!(matches!(world.await_publish(line[0], 1, event("x", 4)), Reply::Published(_)));
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(line[2], 1), [1, 4]);
    // Events for a durable subscription are not buffered in memory instead.
    publish(&mut world, line[2], 5);
    world.advance(SETTLE_TIME);
    assert_eq!((world.consumed(line[0], 5), world.status(line[0]).durable.unstored_bytes), (vec![], 0));
}

/// Starts a replay that reaches back by `since`, or resumes after the given events.
pub(crate) fn replay(world: &mut World, broker: BrokerId, client: u64, since: Duration, after: Vec<EventId>) {
    assert!(matches!(world.await_command(broker, client, replay_command(since, after)), Reply::InForce { .. }));
}

#[test]
fn a_replay_starts_at_a_time_or_after_an_event() {
    let (mut world, line) = line_with_subscriber();
    for value in 2..=100 {
        publish(&mut world, line[0], value);
    }
    world.advance(SETTLE_TIME);
    let now = world.now;
    for value in 101..=1_000 {
        publish(&mut world, line[0], value);
    }
    let since = world.now.since(now) + SECOND;
    replay(&mut world, line[2], 7, since, vec![]);
    publish(&mut world, line[0], 1_001);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 7), (101..=1_001).collect::<Vec<_>>());
    assert_eq!(world.inboxes[&(line[2], ClientId(7))].caught_up.len(), 1);
    // Replay at the source itself, after a known event.
    let known = world.deliveries(line[2], 1)[499].0;
    replay(&mut world, line[0], 8, Duration::ZERO, vec![known]);
    publish(&mut world, line[0], 1_002);
    assert_eq!(world.consumed(line[0], 8), (501..=1_002).collect::<Vec<_>>());
}

#[test]
fn a_slow_client_gets_a_whole_replay_at_its_own_pace() {
    let (mut world, line) = line_with_subscriber();
    for value in 2..=9_000 {
        publish(&mut world, line[0], value);
    }
    replay(&mut world, line[2], 7, HOUR, vec![]);
    world.advance(SETTLE_TIME);
    let mut got = world.consumed(line[2], 7).len();
    assert!((4_096..9_000).contains(&got), "{got}");
    // In the second round the client has caught up, but is too slow for the live events.
    for last in [9_001, 14_000] {
        for value in got.max(9_000) as i64 + 1..=last {
            publish(&mut world, line[0], value);
        }
        world.advance(SETTLE_TIME);
        while got < last as usize {
            let upto = world.inboxes[&(line[2], ClientId(7))].durable[got - 1].0;
            assert_eq!(
                world.await_command(line[2], 7, Command::Acknowledge { name: "past".into(), upto }),
                Reply::Stored
            );
            world.advance(SETTLE_TIME);
            let before = std::mem::replace(&mut got, world.consumed(line[2], 7).len());
            assert!(got > before, "it has stopped at {got}");
        }
    }
    assert_eq!(world.consumed(line[2], 7), (1..=14_000).collect::<Vec<_>>());
}

#[test]
fn expired_events_are_not_delivered_from_the_log() {
    let (mut world, line) = line_with_subscriber();
    world.subscribe_durably(line[2], 5);
    world.disconnect(line[2], 5);
    for (value, life) in [(2, 1), (3, 3_600)] {
        let event = Event::builder().attribute("x", value).attribute("enroute.ttl", life).build().expect("an event");
        world.publish_as(line[0], 1, Purpose::Event(Mode::Durable), event);
    }
    world.advance(SETTLE_TIME);
    let waiting = |world: &mut World| {
        let status = world.status(line[2]).durable.subscriptions.remove(0);
        (status.waiting, status.oldest_seconds.is_some())
    };
    assert_eq!(waiting(&mut world), (2, true));
    world.subscribe_durably(line[2], 6);
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(line[2], 6), [3]);
    acknowledge(&mut world, line[2], 6, 0);
    assert_eq!(waiting(&mut world), (0, false));
}

#[test]
fn a_lookup_finds_the_home_of_a_durable_subscription() {
    let mut world = World::new();
    let line = world.line(1);
    let [home, other] = ["home", "other"].map(|name| world.start_with_log(name));
    world.link(line[0], home);
    world.link(line[0], other);
    world.advance(SETTLE_TIME);
    let find = |world: &mut World, broker, name: &str| match world.await_command(
        broker,
        9,
        Command::FindDurable { name: name.into() },
    ) {
        Reply::Home(home) => Ok(home.map(|home| home.peer_id.to_string())),
        Reply::Refused(refusal) => Err(refusal.to_string()),
        reply => panic!("{reply:?}"),
    };
    assert_eq!(find(&mut world, line[0], "all"), Ok(None));
    // The lookup expires, since this client never creates the subscription.
    world.advance(SETTLE_TIME);
    world.subscribe_durably(home, 1);
    assert_eq!(find(&mut world, line[0], "all"), Ok(Some("home".into())));
    assert_eq!(find(&mut world, other, "all"), Ok(Some("home".into())));
    assert_eq!(find(&mut world, other, "al"), Ok(None));
    assert_eq!(find(&mut world, home, "all"), Ok(None), "it is here");

    world.subscribe_durably(other, 1);
    let refused = find(&mut world, line[0], "all").unwrap_err();
    assert!(refused.contains("home") && refused.contains("other"), "{refused}");
    world.mute(line[0], other);
    assert_eq!(find(&mut world, line[0], "all"), Ok(Some("home".into())), "who says nothing does not count");
}

#[test]
fn a_log_that_cannot_be_read_for_a_while_is_read_again_after_a_pause() {
    let mut world = World::new();
    let broker = world.start_with_log("b");
    world.subscribe_durably(broker, 2);
    world.disconnect(broker, 2);
    publish(&mut world, broker, 1);
    world.unreadable.insert(broker, 0);
    world.subscribe_durably(broker, 3);
    world.advance(Duration::from_secs(30));
    assert!(world.consumed(broker, 3).is_empty());
    assert!((2..10).contains(&world.unreadable[&broker]), "{} times", world.unreadable[&broker]);
    world.unreadable.clear();
    world.advance(SETTLE_TIME);
    assert_eq!(world.consumed(broker, 3), [1]);
}

#[test]
fn concurrent_lookups_agree_on_one_home() {
    let mut world = World::new();
    let brokers = ["a", "b", "c"].map(|name| world.start_with_log(name));
    world.link(brokers[0], brokers[1]);
    world.link(brokers[1], brokers[2]);
    world.advance(SETTLE_TIME);
    let find = Command::FindDurable { name: "all".into() };
    let find_everywhere = |world: &mut World| {
        let asked = brokers.map(|broker| (broker, world.command(broker, 9, find.clone())));
        asked.map(|(broker, request)| match world.answer(broker, 9, request) {
            Reply::Home(home) => home.map_or(world.names[&broker].clone(), |home| home.peer_id.to_string()),
            reply => panic!("{reply:?}"),
        })
    };
    let homes = find_everywhere(&mut world);
    assert!(homes.iter().all(|home| *home == homes[0]), "{homes:?}");
    // Later lookups get the same home, even before the subscription exists.
    assert_eq!(find_everywhere(&mut world), homes);
}

#[test]
fn a_broker_without_a_log_is_never_chosen_as_home() {
    let mut world = World::new();
    let [without, with] = [world.start("a"), world.start_with_log("b")];
    world.link(without, with);
    world.advance(SETTLE_TIME);
    for broker in [without, with] {
        assert_eq!(
            world.await_command(broker, 9, Command::FindDurable { name: "all".into() }),
            Reply::Home(None),
            "asked at {}",
            world.names[&broker]
        );
    }
}

#[test]
fn a_list_names_a_home_that_is_down_until_it_counts_as_retired() {
    let mut world = World::new();
    let [asked, home] = ["asked", "home"].map(|name| world.start_with_log(name));
    world.link(asked, home);
    world.subscribe_durably(home, 1);
    world.advance(10 * 24 * HOUR);
    let absent_homes = |world: &mut World| match world.call(asked, 1, Command::ListDurable { after: None }) {
        Reply::DurablePage(page) => page.absent_homes,
        other => panic!("{other:?}"),
    };
    assert_eq!(absent_homes(&mut world), []);
    world.kill(home);
    world.kill(asked);
    world.start("asked");
    assert_eq!(absent_homes(&mut world), [home]);
    world.advance(7 * 24 * HOUR);
    assert_eq!(absent_homes(&mut world), []);
}

#[test]
fn an_exclusive_consumer_can_limit_its_unacknowledged_events() {
    let mut world = World::new();
    let home = world.start_with_log("home");
    let mut attachment = Attachment::default();
    (attachment.filter, attachment.max_in_flight) = (Some(parse("x > 0")), Some(2));
    let attach = Command::Durable { name: "all".into(), command: DurableCommand::Attach(attachment) };
    assert!(matches!(world.call(home, 1, attach), Reply::InForce { .. }));
    for value in 1..=5 {
        publish(&mut world, home, value);
    }
    assert_eq!(world.consumed(home, 1), [1, 2]);
    let upto = world.inboxes[&(home, ClientId(1))].durable[1].0;
    world.command(home, 1, Command::Acknowledge { name: "all".into(), upto });
    world.advance(SECOND);
    assert_eq!(world.consumed(home, 1), [1, 2, 3, 4]);
}
