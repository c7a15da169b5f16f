//! Hubs that keep a copy of their leaves' durable events.

use super::clean_sessions;
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

const CONSUMER: u64 = 2;
const REPLAYER: u64 = 3;

/// The hubs `a` and `b`, and their leaves.
struct Fleet {
    world: World,
    /// The last bookmark that a client has received.
    bookmark: Vec<EventId>,
}

fn id(name: &str) -> BrokerId {
    BrokerId::of_peer(name)
}

impl Fleet {
    fn new(has_archive: bool) -> Fleet {
        let mut fleet = Fleet { world: World::new(), bookmark: Vec::new() };
        fleet.world.config.keep_alive = 60 * SECOND;
        fleet.world.config.archive = has_archive.then(ArchiveConfig::default);
        fleet.start_hub("a");
        fleet.start_hub("b");
        fleet
    }

    fn start_hub(&mut self, name: &str) {
        self.world.start_with_log(name);
        if ["a", "b"].iter().all(|hub| self.world.brokers.contains_key(&id(hub))) {
            self.world.link(id("a"), id("b"));
        }
        self.world.advance(SETTLE_TIME);
    }

    fn start_leaf(&mut self, name: &str, hub: &str) {
        let leaf = self.world.start_leaf_with_log(name);
        self.world.attach(leaf, id(hub));
        self.world.advance(SETTLE_TIME);
    }

    fn publish(&mut self, leaf: &str, x: i64) {
        self.world.publish_in(Mode::Durable, id(leaf), x);
        self.world.advance(SECOND);
    }

    fn stop(&mut self, name: &str) {
        self.world.input(id(name), Input::Stopping);
        self.world.brokers.remove(&id(name));
        self.world.run();
        self.world.kill(id(name));
        self.world.advance(SECOND);
    }

    fn lose_disk(&mut self, hub: &str) {
        self.world.kill(id(hub));
        self.world.disks.remove(&id(hub));
        self.world.advance(SECOND);
        self.start_hub(hub);
    }

    /// Lets retention delete all that a hub has stored. The restart empties its memory.
    fn expire(&mut self, hub: &str) {
        self.world.kill(id(hub));
        let disk = self.world.disks.get_mut(&id(hub)).expect("a log");
        disk.released = disk.end();
        self.start_hub(hub);
    }

    /// The events that a command brings a new client, and the number of its gaps.
    fn receive(&mut self, broker: &str, client: u64, command: Command) -> (Vec<i64>, usize) {
        self.world.command(id(broker), client, command);
        self.world.advance(2 * SETTLE_TIME);
        let received = (self.world.consumed(id(broker), client), self.world.gaps(id(broker), client).len());
        self.world.disconnect(id(broker), client);
        let inbox = self.world.inboxes.remove(&(id(broker), ClientId(client)));
        if let Some(Reply::Bookmark { ids, .. }) = inbox.and_then(|mut it| it.replies.remove(&0)) {
            self.bookmark = ids;
        }
        received
    }

    fn replay(&mut self, broker: &str) -> (Vec<i64>, usize) {
        self.receive(broker, REPLAYER, replay_command(HOUR, Vec::new()))
    }

    /// The backlog of the durable subscription at `shop`, which nobody acknowledges.
    fn backlog(&mut self) -> (Vec<i64>, usize) {
        self.receive("shop", CONSUMER, durable_subscription("all", "x > 0"))
    }

    /// A fleet in which `van` has published 1 before the subscription at `shop`, and 2 since `shop` has stopped.
    fn with_backlog() -> Fleet {
        let mut fleet = Fleet::new(true);
        fleet.start_leaf("van", "a");
        fleet.publish("van", 1);
        fleet.start_leaf("shop", "a");
        assert_eq!(fleet.backlog(), (vec![], 0));
        fleet.stop("shop");
        fleet.publish("van", 2);
        fleet
    }

    fn retire_van(&mut self) {
        self.world.demand(id("a"), 9, Command::RetireBroker { broker: id("van").to_string().into(), force: true });
    }

    fn backlog_at_b(&mut self) -> (Vec<i64>, usize) {
        self.receive("b", CONSUMER, durable_subscription("all", "x > 0"))
    }

    fn problems(&mut self, hub: &str) -> Vec<String> {
        self.world.broker(id(hub)).status_ext().problems.into_iter().map(|it| it.kind).collect()
    }
}

#[test]
fn a_leaf_gets_the_missed_mqtt_messages_of_another_leaf() {
    for hub in ["a", "b"] {
        let (mut fleet, shop) = (Fleet::new(true), id("shop"));
        fleet.start_leaf("van", "a");
        fleet.start_leaf("shop", "a");
        let world = &mut fleet.world;
        clean_sessions::subscribe(world, shop, CONSUMER, "x > 0");
        world.advance(SETTLE_TIME);
        clean_sessions::send(world, id("van"), [1]);
        world.advance(SECOND);
        world.cut(shop, id("a"));
        clean_sessions::send(world, id("van"), [2, 3]);
        world.advance(SETTLE_TIME);
        world.attach(shop, id(hub));
        for x in 4..=30 {
            clean_sessions::send(world, id("van"), [x]);
            world.advance(DELAY);
        }
        world.advance(2 * SETTLE_TIME);
        assert_eq!((world.values(shop, CONSUMER), world.gaps(shop, CONSUMER)), ((1..=30).collect(), &[][..]));
    }
}

#[test]
fn the_history_of_a_parked_leaf_survives_the_loss_of_either_disk() {
    let mut fleet = Fleet::with_backlog();
    fleet.stop("van");
    for hub in ["a", "b"] {
        fleet.lose_disk(hub);
        assert_eq!(fleet.replay(hub), (vec![1, 2], 0));
    }
    fleet.start_leaf("shop", "b");
    assert_eq!(fleet.replay("shop"), (vec![1, 2], 0));
}

#[test]
fn a_leaf_that_has_vanished_is_replayed_and_reported() {
    let mut fleet = Fleet::with_backlog();
    fleet.world.kill(id("van"));
    assert_eq!(fleet.replay("b"), (vec![1, 2], 1));
}

#[test]
fn a_run_without_events_leaves_a_parked_leaf_complete() {
    let mut fleet = Fleet::with_backlog();
    fleet.stop("van");
    fleet.start_leaf("van", "b");
    fleet.stop("van");
    assert_eq!(fleet.replay("a"), (vec![1, 2], 0));
}

#[test]
fn a_bookmark_holds_at_the_other_hub_and_after_a_lost_disk() {
    for (hub, is_lost) in [("a", false), ("b", false), ("a", true), ("b", true)] {
        let mut fleet = Fleet::with_backlog();
        fleet.stop("van");
        if is_lost {
            fleet.lose_disk(hub);
        }
        fleet.start_leaf("shop", hub);
        assert_eq!(fleet.backlog(), (vec![2], 0), "{hub} {is_lost}");
    }
}

#[test]
fn a_bookmark_holds_after_the_archive_is_turned_off() {
    let mut fleet = Fleet::with_backlog();
    fleet.stop("a");
    fleet.world.config.archive = None;
    fleet.start_hub("a");
    fleet.world.attach(id("van"), id("a"));
    fleet.publish("van", 3);
    fleet.start_leaf("shop", "a");
    assert_eq!(fleet.backlog(), (vec![2, 3], 0));
}

#[test]
fn retention_gives_a_bookmark_one_gap_and_sends_a_replay_to_the_sources() {
    let mut fleet = Fleet::with_backlog();
    fleet.expire("a");
    fleet.world.attach(id("van"), id("a"));
    fleet.publish("van", 3);
    assert_eq!(fleet.replay("a"), (vec![1, 2, 3], 0));
    fleet.start_leaf("shop", "a");
    assert_eq!(fleet.backlog(), (vec![3], 1));
    fleet.stop("van");
    assert_eq!(fleet.replay("a"), (vec![3], 1));
}

#[test]
fn retiring_a_leaf_is_a_gap_for_a_sleeping_reader_unless_it_has_said_goodbye() {
    for gaps in [0, 1] {
        let mut fleet = Fleet::with_backlog();
        if gaps == 0 {
            fleet.stop("van")
        } else {
            fleet.world.kill(id("van"))
        }
        fleet.world.advance(SECOND);
        let broker = id("van").to_string().into();
        fleet.world.demand(id("a"), 4, Command::RetireBroker { broker, force: true });
        fleet.start_leaf("shop", "b");
        assert_eq!(fleet.backlog(), (vec![2], gaps));
    }
}

#[test]
fn retiring_an_undrained_leaf_is_one_gap_for_a_replay_that_resumes_across_it() {
    let mut fleet = Fleet::with_backlog();
    let resume = |fleet: &mut Fleet| fleet.receive("a", REPLAYER, replay_command(HOUR, fleet.bookmark.clone()));
    assert_eq!(fleet.replay("a"), (vec![1, 2], 0));
    fleet.world.kill(id("van"));
    fleet.world.advance(SECOND);
    let broker = id("van").to_string().into();
    fleet.world.demand(id("a"), 4, Command::RetireBroker { broker, force: true });
    assert_eq!(resume(&mut fleet), (vec![], 1));
    assert_eq!(resume(&mut fleet), (vec![], 0));
    assert_eq!(fleet.replay("a"), (vec![1, 2], 0));
}

#[test]
fn a_leaf_that_keeps_unwanted_events_uploads_none_for_the_archive() {
    let mut fleet = Fleet::new(true);
    fleet.world.config.keep_unwanted_local = true;
    fleet.start_leaf("van", "a");
    fleet.publish("van", 1);
    assert_eq!(fleet.replay("b"), (vec![1], 0));
    fleet.stop("van");
    assert_eq!(fleet.replay("b"), (vec![], 1));
}

#[test]
fn a_failover_costs_a_leaf_the_same_in_a_larger_fleet_also_after_an_upgrade() {
    for has_archive in [true, false] {
        let [few, many] = [18, 36].map(|count| {
            let (mut fleet, names) = (Fleet::new(has_archive), (0..count).map(|n| format!("van{n}")));
            for name in names.clone() {
                fleet.start_leaf(&name, "a");
                fleet.world.subscribe_durably(id(&name), CONSUMER);
                fleet.world.await_subscribe(id(&name), 1, "plain", "x > 0");
                fleet.publish(&name, -1);
            }
            fleet.world.config.archive = Some(ArchiveConfig::default());
            for (old, new) in [("b", None), ("a", Some("b")), ("b", Some("a")), ("a", Some("b"))] {
                fleet.world.frame_bytes.clear();
                fleet.world.kill(id(old));
                for (name, hub) in names.clone().zip(new.into_iter().cycle()) {
                    fleet.world.attach(id(&name), id(hub));
                }
                fleet.world.advance(SETTLE_TIME);
                fleet.start_hub(old);
            }
            fleet.world.frame_bytes[&id("van0")]
        });
        // The timing can add one frame, whereas 18 more positions would take three times as much.
        assert!(many < few + 64, "{few} and {many} bytes");
    }
}

#[test]
fn health_warns_before_the_archive_fills_the_log() {
    let mut fleet = Fleet::new(true);
    let config = fleet.world.config.archive.as_mut().expect("it is set");
    (config.retention_size, config.history_age) = (10_000, 24 * HOUR);
    fleet.lose_disk("a");
    fleet.start_leaf("van", "a");
    fleet.publish("van", 1);
    assert_eq!(fleet.problems("a"), [""; 0]);
    for x in 2..20 {
        fleet.publish("van", x);
    }
    assert_eq!(fleet.problems("a"), ["archive_shortens_retention"]);
}

#[test]
fn retention_is_no_gap_for_a_leaf_that_has_been_idle() {
    let mut fleet = Fleet::new(true);
    fleet.start_leaf("van", "a");
    fleet.start_leaf("shop", "a");
    fleet.publish("a", -1);
    assert_eq!(fleet.backlog(), (vec![], 0));
    fleet.publish("a", -2);
    fleet.publish("van", -3);
    fleet.world.advance(HOUR);
    fleet.expire("a");
    fleet.world.attach(id("shop"), id("a"));
    assert_eq!(fleet.backlog(), (vec![], 0));
}

#[test]
fn a_returning_hubs_subscription_gets_a_parked_leafs_events_from_the_archive() {
    for (is_known, retires, crashes) in (0..8).map(|bits| (bits & 1 > 0, bits & 2 > 0, bits & 4 > 0)) {
        let mut fleet = Fleet::new(true);
        fleet.backlog_at_b();
        let leave =
            |fleet: &mut Fleet| if crashes { fleet.world.kill(id("b")) } else { fleet.world.cut(id("a"), id("b")) };
        if !is_known {
            leave(&mut fleet);
        }
        fleet.start_leaf("van", "a");
        // A crash loses the position after the unwanted events, so the scan has to reach back to them.
        for x in [1, -1, -1, -1] {
            fleet.publish("van", x);
        }
        if is_known {
            leave(&mut fleet);
        }
        for x in [2, 3, -1] {
            fleet.publish("van", x);
        }
        fleet.stop("van");
        if retires {
            fleet.retire_van();
        }
        if crashes {
            fleet.start_hub("b")
        } else {
            fleet.world.link(id("a"), id("b"))
        }
        assert_eq!(fleet.backlog_at_b(), (vec![1, 2, 3], 0), "{is_known} {retires} {crashes}");
        fleet.stop("b");
        fleet.start_hub("b");
        fleet.world.advance(HOUR);
        fleet.start_leaf("van", "a");
        fleet.publish("van", 4);
        assert_eq!(fleet.backlog_at_b(), (vec![1, 2, 3, 4], 0), "{is_known} {retires} {crashes}");
    }
}

#[test]
fn the_archive_serves_a_hubs_plain_subscribers_but_no_later_subscription() {
    let mut fleet = Fleet::new(true);
    fleet.world.await_subscribe(id("b"), 1, "s", "x > 0");
    fleet.start_leaf("van", "a");
    fleet.world.cut(id("a"), id("b"));
    fleet.publish("van", 1);
    fleet.stop("van");
    fleet.retire_van();
    fleet.world.link(id("a"), id("b"));
    fleet.world.advance(HOUR);
    assert_eq!((fleet.world.deliveries(id("b"), 1).len(), fleet.world.gaps(id("b"), 1).len()), (1, 0));
    fleet.start_leaf("truck", "a");
    fleet.publish("truck", 2);
    fleet.stop("truck");
    for _ in 0..2 {
        fleet.stop("b");
        fleet.start_hub("b");
        assert_eq!(fleet.backlog_at_b(), (vec![], 0));
    }
}

#[test]
fn a_hub_passes_a_hole_in_its_archive_only_when_the_leaf_is_retired() {
    let mut fleet = Fleet::new(true);
    fleet.backlog_at_b();
    fleet.start_leaf("van", "a");
    fleet.publish("van", 1);
    fleet.stop("b");
    fleet.publish("van", 2);
    fleet.expire("a");
    fleet.world.attach(id("van"), id("a"));
    fleet.world.advance(SETTLE_TIME);
    fleet.publish("van", 3);
    fleet.stop("van");
    fleet.start_hub("b");
    assert_eq!(fleet.backlog_at_b(), (vec![1], 0));
    fleet.retire_van();
    assert_eq!(fleet.backlog_at_b(), (vec![1, 3], 1));
}

#[test]
fn a_new_hub_archives_a_leaf_that_parks_within_its_first_second() {
    let mut fleet = Fleet::new(true);
    let (hub, van) = (fleet.world.start_with_log("lone"), fleet.world.start_leaf_with_log("van"));
    fleet.world.attach(van, hub);
    fleet.world.advance(SECOND / 4);
    fleet.world.publish_in(Mode::Durable, van, 1);
    fleet.world.advance(SECOND / 4);
    fleet.stop("van");
    assert_eq!(fleet.replay("lone"), (vec![1], 0));
}
