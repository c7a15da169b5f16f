//! Catch-up and replays on slow and distant links: their bytes, their duration, and the delay of other events.

use super::durable::acknowledge_all;
use crate::support::{HOUR, SECOND, SETTLE_TIME, World, event, frame_bytes, replay_command};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Rates in kbit/s and round trips in milliseconds.
const LINKS: [(u64, u64); 5] = [(16, 100), (16, 3_000), (64, 600), (1_000, 100), (1_000, 3_000)];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Direction {
    BetweenCores,
    FromLeaf,
    ToLeaf,
}

const DIRECTIONS: [Direction; 3] = [Direction::BetweenCores, Direction::FromLeaf, Direction::ToLeaf];

/// A hub and a site at the ends of a slow link. The reader's durable subscription has received the source's event 1.
struct Site {
    world: World,
    hub: BrokerId,
    site: BrokerId,
    source: BrokerId,
    reader: BrokerId,
    direction: Direction,
    kbit: u64,
    round_trip: Duration,
    text_bytes: usize,
    /// The size of the published events in plain frames.
    needed: u64,
}

impl Site {
    fn new(direction: Direction, (kbit, round_trip): (u64, u64)) -> Site {
        let mut world = World::new();
        let (hub, round_trip) = (world.start_with_log("hub"), Duration::from_millis(round_trip));
        let is_core = direction == Direction::BetweenCores;
        let site = if is_core { world.start_with_log("site") } else { world.start_leaf_with_log("site") };
        world.slow_down(hub, site, kbit, round_trip);
        let (source, reader) = if direction == Direction::ToLeaf { (hub, site) } else { (site, hub) };
        let mut site =
            Site { world, hub, site, source, reader, direction, kbit, round_trip, text_bytes: 550, needed: 0 };
        site.connect();
        site.world.advance(3 * SETTLE_TIME);
        site.world.subscribe_durably(reader, 2);
        site.world.advance(SETTLE_TIME);
        site.publish(1..=1);
        site.world.advance(5 * SETTLE_TIME);
        assert_eq!(site.world.consumed(reader, 2), [1]);
        site.start_measuring();
        site
    }

    fn connect(&mut self) {
        match self.direction {
            Direction::BetweenCores => self.world.link(self.site, self.hub),
            Direction::FromLeaf | Direction::ToLeaf => self.world.attach(self.site, self.hub),
        }
    }

    fn cut(&mut self) {
        self.world.cut(self.site, self.hub);
    }

    fn start_measuring(&mut self) {
        self.world.slow_link(self.hub, self.site).expect("a slow link").bytes = 0;
        self.needed = 0;
    }

    fn publish(&mut self, values: RangeInclusive<i64>) {
        for x in values {
            let event = Event::builder().attribute("x", x).attribute("text", "t".repeat(self.text_bytes));
            let event = event.build().expect("an event");
            self.needed += frame_bytes(event.as_bytes());
            self.world.publish_as(self.source, 9, Purpose::Event(Mode::Durable), event);
        }
        self.world.advance(Duration::from_millis(10));
    }

    /// Publishes about 40 s of the link's time, and returns the last value.
    fn publish_backlog(&mut self) -> i64 {
        let last = (self.kbit as i64 * 8).min(4_000);
        self.publish(2..=last);
        last
    }

    fn count(&self, broker: BrokerId, client: u64) -> usize {
        self.world.inboxes.get(&(broker, ClientId(client))).map_or(0, |inbox| inbox.durable.len())
    }

    /// Advances time by about a tenth of a second, in which the clients acknowledge what they have.
    fn step(&mut self, readers: &[BrokerId]) {
        self.world.advance(SECOND / 10);
        for &reader in readers {
            acknowledge_all(&mut self.world, reader, 3);
            let last = self.world.inboxes.get(&(reader, ClientId(2))).and_then(|inbox| inbox.durable.last());
            if let Some(&(upto, _)) = last {
                self.world.command(reader, 2, Command::Acknowledge { name: "all".into(), upto });
            }
        }
    }

    /// Runs until a client at each reader has all events, and checks the time and the bytes that this takes.
    fn expect_transfer(&mut self, readers: &[BrokerId], client: u64, last: i64) {
        let (start, link_time) = (self.world.now, Duration::from_millis(self.needed * 8 / self.kbit));
        let limit = link_time.mul_f64(1.25) + 16 * self.round_trip + 2 * SECOND;
        while readers.iter().any(|reader| self.count(*reader, client) < last as usize) {
            let count = self.count(readers[0], client);
            assert!(self.world.now.since(start) < limit, "{}: {count} of {last} events in {limit:?}", self.describe());
            self.step(readers);
        }
        self.expect_each_once(readers, client, last);
    }

    fn expect_each_once(&mut self, readers: &[BrokerId], client: u64, last: i64) {
        self.world.advance(3 * SETTLE_TIME);
        for &reader in readers {
            assert!(self.world.consumed(reader, client).into_iter().eq(1..=last), "{}", self.describe());
            // A source that stays away for ten minutes is reported, although nothing is lost.
            assert!(self.world.gaps(reader, client).iter().all(|gap| gap.is_unreachable()));
        }
        let (sent, needed) = (self.world.slow_link(self.hub, self.site).expect("a slow link").bytes, self.needed);
        assert!(sent * 10 <= needed * 12, "{}: {sent} bytes for {needed}", self.describe());
    }

    fn describe(&self) -> String {
        format!("{:?} at {} kbit/s and {:?}", self.direction, self.kbit, self.round_trip)
    }
}

#[test]
fn a_backlog_fills_the_link_and_crosses_it_once() {
    for (direction, link) in DIRECTIONS.into_iter().flat_map(|direction| LINKS.map(|link| (direction, link))) {
        let mut site = Site::new(direction, link);
        site.cut();
        let last = site.publish_backlog();
        site.connect();
        site.expect_transfer(&[site.reader], 2, last);

        site.world.crossings.clear();
        site.world.advance(HOUR / 4);
        assert_eq!(site.world.crossings, [], "{}: the link is idle", site.describe());
    }
}

#[test]
fn a_burst_of_live_events_crosses_the_link_once() {
    for direction in DIRECTIONS {
        for link in LINKS {
            let mut site = Site::new(direction, link);
            site.world.await_subscribe(site.reader, 1, "plain", "x > 0");
            let last = site.publish_backlog();
            site.expect_transfer(&[site.reader], 2, last);
            assert!(site.world.values(site.reader, 1).into_iter().eq(2..=last), "{}", site.describe());
        }
    }
}

#[test]
fn a_replay_fills_the_link_and_crosses_it_once() {
    for (direction, link) in DIRECTIONS.into_iter().flat_map(|direction| LINKS.map(|link| (direction, link))) {
        let mut site = Site::new(direction, link);
        site.cut();
        let last = site.publish_backlog();
        site.connect();
        site.expect_transfer(&[site.reader], 2, last);
        // The events are only in the source's log by then.
        site.world.advance(HOUR / 3);
        site.world.slow_link(site.hub, site.site).expect("a slow link").bytes = 0;
        site.world.command(site.reader, 3, replay_command(HOUR, vec![]));
        site.expect_transfer(&[site.reader], 3, last);
    }
}

#[test]
fn a_replay_at_another_core_broker_crosses_a_distant_uplink_once() {
    let mut site = Site::new(Direction::FromLeaf, (16, 3_000));
    let other = site.world.start_with_log("other");
    site.world.link(site.hub, other);
    site.text_bytes = 6_000;
    site.publish(2..=6);
    site.world.advance(HOUR / 3);
    site.world.slow_link(site.hub, site.site).expect("a slow link").bytes = 0;
    site.world.command(other, 3, replay_command(HOUR, vec![]));
    site.expect_transfer(&[other], 3, 6);
}

#[test]
fn a_backlog_from_the_log_arrives_in_windows_of_ten_seconds() {
    for direction in DIRECTIONS {
        let mut site = Site::new(direction, (256, 100));
        site.cut();
        site.publish(2..=3_000);
        site.world.advance(HOUR / 3);
        // These are still in memory, and a leaf pushes them without a request.
        site.publish(3_001..=6_000);
        let limit = site.needed * 13 / 10 / (10 * 32_000) + 1;
        for window in 0.. {
            if site.count(site.reader, 2) == 6_000 {
                break;
            }
            assert!(window < limit, "{}: {} events in {limit} windows", site.describe(), site.count(site.reader, 2));
            site.connect();
            for _ in 0..100 {
                site.step(&[site.reader]);
            }
            site.cut();
            site.world.advance(5 * SECOND);
        }
        site.expect_each_once(&[site.reader], 2, 6_000);
    }
}

#[test]
fn the_backlog_of_a_leaf_crosses_its_uplink_once_for_all_readers() {
    let mut site = Site::new(Direction::FromLeaf, (256, 600));
    let others = ["near", "far"].map(|name| site.world.start_with_log(name));
    site.world.slow_down(others[0], others[1], 10_000, SECOND / 2);
    site.world.link(site.hub, others[0]);
    site.world.link(others[0], others[1]);
    site.world.advance(SETTLE_TIME);
    for other in others {
        site.world.subscribe_durably(other, 2);
    }
    site.cut();
    site.publish(1..=5_000);
    site.world.advance(HOUR / 3);
    site.connect();
    site.expect_transfer(&others, 2, 5_000);
}

#[test]
fn a_fresh_event_does_not_wait_behind_a_backlog() {
    for (direction, mode) in DIRECTIONS.into_iter().flat_map(|it| [(it, Mode::default()), (it, Mode::Reliable)]) {
        let mut site = Site::new(direction, (1_000, 100));
        site.world.await_subscribe(site.reader, 1, "alarms", "alarm = 1");
        site.cut();
        site.publish(2..=4_000);
        site.connect();
        site.world.advance(5 * SECOND);
        for count in 1..=5 {
            site.world.publish_as(site.source, 9, Purpose::Event(mode), event("alarm", 1));
            // The first reliable event also has to start its stream.
            site.world.advance(if count == 1 { SECOND } else { SECOND / 2 });
            assert_eq!(site.world.deliveries(site.reader, 1).len(), count, "{}, {mode:?}", site.describe());
        }
        assert!(site.count(site.reader, 2) < 2_000, "the backlog is still being sent");
    }
}

#[test]
fn an_event_that_takes_minutes_is_sent_once() {
    for direction in DIRECTIONS {
        let mut site = Site::new(direction, (16, 600));
        site.cut();
        site.text_bytes = 60_000;
        site.publish(2..=4);
        site.world.advance(HOUR / 3);
        site.connect();
        site.expect_transfer(&[site.reader], 2, 4);
        site.world.slow_link(site.hub, site.site).expect("a slow link").bytes = 0;
        site.world.command(site.reader, 3, replay_command(HOUR, vec![]));
        site.expect_transfer(&[site.reader], 3, 4);
    }
}

#[test]
fn a_catch_up_between_core_brokers_survives_lost_messages() {
    let mut site = Site::new(Direction::BetweenCores, (256, 100));
    site.cut();
    let last = site.publish_backlog();
    site.connect();
    site.world.advance(3 * SECOND);
    site.world.command(site.reader, 3, replay_command(HOUR, vec![]));
    for _ in 0..40 {
        site.world.advance(5 * SECOND);
        site.world.drop_frames_in_flight();
    }
    site.world.advance(5 * SETTLE_TIME);
    for client in [2, 3] {
        assert!(site.world.consumed(site.reader, client).into_iter().eq(1..=last), "client {client}");
    }
}

#[test]
fn the_backlog_for_a_leaf_crosses_the_core_once_although_the_uplink_keeps_failing() {
    let mut site = Site::new(Direction::ToLeaf, (64, 100));
    site.source = site.world.start_with_log("far");
    site.world.slow_down(site.source, site.hub, 100_000, SECOND / 100);
    site.world.link(site.source, site.hub);
    site.world.advance(SETTLE_TIME);
    site.publish(2..=2);
    site.world.advance(SETTLE_TIME);
    site.cut();
    site.world.advance(SECOND);
    site.publish(3..=500);
    for _ in 0..6 {
        site.connect();
        site.world.advance(10 * SECOND);
        site.cut();
    }
    site.expect_each_once(&[site.reader], 2, 500);
    let sent = site.world.slow_link(site.source, site.hub).expect("a measured link").bytes;
    assert!(sent * 10 <= site.needed * 12, "{sent} bytes for {}", site.needed);
}

#[test]
fn both_ends_show_a_backlog_until_it_has_arrived() {
    for direction in DIRECTIONS {
        let mut site = Site::new(direction, (64, 600));
        site.cut();
        let last = site.publish_backlog() as usize;
        site.world.advance(3 * SETTLE_TIME);
        let shown = |site: &mut Site| {
            let show = Command::Durable { name: "all".into(), command: DurableCommand::Show };
            let Reply::Durable(info) = site.world.call(site.reader, 4, show) else { panic!("no subscription") };
            let problems = site.world.broker(site.source).status_ext().problems;
            (info.is_catching_up, problems.iter().any(|problem| problem.kind == "uplink_backlog"))
        };
        let is_from_leaf = direction == Direction::FromLeaf;
        assert_eq!(shown(&mut site), (false, is_from_leaf), "{direction:?}");
        site.connect();
        site.world.advance(15 * SECOND);
        assert_eq!(shown(&mut site), (true, is_from_leaf), "{direction:?}");
        site.world.advance(5 * SETTLE_TIME);
        assert_eq!((shown(&mut site), site.count(site.reader, 2)), ((false, false), last), "{direction:?}");
    }
}

#[test]
fn a_replay_waits_for_the_first_events_of_a_distant_leaf() {
    for (published, is_muted) in [(0, false), (3, false), (3, true)] {
        let mut world = World::new();
        let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf_with_log("leaf"));
        world.slow_down(hub, leaf, 64, 3 * SECOND);
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
        if is_muted {
            world.mute(hub, leaf);
        }
        for x in 1..=published {
            world.publish_in(Mode::Durable, leaf, x);
        }
        world.command(hub, 3, replay_command(HOUR, vec![]));
        let start = world.now;
        while world.inboxes.get(&(hub, ClientId(3))).is_none_or(|inbox| inbox.caught_up.is_empty()) {
            assert!(world.now.since(start) < 5 * SETTLE_TIME, "the replay does not catch up");
            world.advance(SECOND / 10);
        }
        let expected = if is_muted { (0, 1) } else { (published as usize, 0) };
        assert_eq!((world.consumed(hub, 3).len(), world.gaps(hub, 3).len()), expected);
    }
}
