//! A delay ends when its events have arrived. A loss stays, and concerns only those who may have wanted the events.

use super::eviction::{evict, seal};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

const PLAIN: u64 = 2;
const CONSUMER: u64 = 3;
const REPLAYER: u64 = 4;
const ADMIN: u64 = 5;
const READERS: [u64; 3] = [PLAIN, CONSUMER, REPLAYER];
const LATE: u64 = 6;
const DAY: std::time::Duration = std::time::Duration::from_hours(24);
const TABLE: &str = "enroute.table.rows";

fn id(name: &str) -> BrokerId {
    BrokerId::of_peer(name)
}

/// The hubs `far` and `near`, and their leaves `site` and `edge`.
struct Sides {
    world: World,
    source: &'static str,
    reader: &'static str,
}

/// Runs a test with the source at or below one hub and the reader at or below the other, with and without archives.
fn in_each_layout(test: impl Fn(&mut Sides)) {
    for has_archive in [false, true] {
        for (source, reader) in [("far", "near"), ("site", "near"), ("far", "edge"), ("site", "edge")] {
            println!("source {source}, reader {reader}, archive {has_archive}");
            let mut sides = Sides { world: World::new(), source, reader };
            sides.world.config.archive = has_archive.then(ArchiveConfig::default);
            for name in ["far", "near", "site", "edge"] {
                sides.start(name);
            }
            sides.join();
            test(&mut sides);
        }
    }
}

impl Sides {
    /// Starts a broker, and links it within its side.
    fn start(&mut self, name: &str) {
        let (hub, leaf) = if matches!(name, "far" | "site") { ("far", "site") } else { ("near", "edge") };
        if name == hub {
            self.world.start_with_log(name);
        } else {
            self.world.start_leaf_with_log(name);
        }
        if self.world.brokers.contains_key(&id(leaf)) {
            self.world.attach(id(leaf), id(hub));
        }
        self.world.advance(SETTLE_TIME);
    }

    fn crash(&mut self, name: &str) {
        self.world.kill(id(name));
        self.start(name);
    }

    fn join(&mut self) {
        self.world.link(id("far"), id("near"));
        self.world.advance(SETTLE_TIME);
    }

    fn split(&mut self) {
        self.world.cut(id("far"), id("near"));
    }

    fn outlast_timeouts(&mut self) {
        self.world.advance(self.world.config.stream_age + SETTLE_TIME);
    }

    fn publish(&mut self, mode: Mode, x: i64) {
        let request = self.world.publish_as(id(self.source), 1, Purpose::Event(mode), event("x", x));
        assert!(matches!(self.world.answer(id(self.source), 1, request), Reply::Published(_)));
        self.world.advance(SETTLE_TIME);
    }

    /// Starts one reader of each kind for `x > 0`.
    fn subscribe(&mut self) {
        self.world.subscribe(id(self.reader), PLAIN, "plain", "x > 0");
        self.world.command(id(self.reader), CONSUMER, durable_subscription(TABLE, "x > 0"));
        self.world.command(id(self.reader), REPLAYER, replay_command(HOUR, Vec::new()));
        self.world.advance(SETTLE_TIME);
    }

    /// Delivers event 1, and cuts event 2 off until its source is given up. An absent leaf never is.
    fn delay(&mut self, mode: Mode) {
        self.source = "far";
        self.subscribe();
        self.publish(mode, 1);
        self.split();
        self.outlast_timeouts();
        self.publish(mode, 2);
    }

    fn retire_far(&mut self) {
        let retire = Command::RetireBroker { broker: id("far").to_string().into(), force: true };
        self.world.demand(id("near"), ADMIN, retire);
        self.world.advance(SETTLE_TIME);
    }

    /// For each gap of a client, whether it is a delay.
    fn are_delays(&self, client: u64) -> Vec<bool> {
        self.world.gaps(id(self.reader), client).iter().map(Gap::is_unreachable).collect()
    }

    fn gaps(&self) -> [usize; 3] {
        READERS.map(|client| self.world.gaps(id(self.reader), client).len())
    }

    /// The number of events that a client had at each notice that the source is complete.
    fn completions(&self, client: u64) -> Vec<usize> {
        let all = &self.world.inboxes[&(id(self.reader), ClientId(client))].completions;
        all.iter().filter(|(source, _)| *source == id(self.source)).map(|(_, events)| *events).collect()
    }

    /// The table's losses and delays.
    fn table(&mut self) -> (u64, u64) {
        let status = self.world.broker(id(self.reader)).status_ext();
        let table = status.durable.iter().find(|it| it.name == TABLE).expect("the table");
        (table.gaps, table.delayed_sources)
    }

    fn is_degraded(&mut self, name: &str) -> bool {
        let status = self.world.broker(id(name)).status_ext();
        let counters = self.world.status(id(name)).counters;
        counters.gaps + counters.lost_no_path > status.counters.source_outages
            || status.problems.iter().any(|it| it.kind == "gap")
    }

    fn crash_source(&mut self) {
        self.crash(self.source);
        if self.source == "far" {
            self.join();
        }
    }
}

#[test]
fn each_outage_ends_after_its_events_for_every_reader() {
    for mode in [Mode::Durable, Mode::Reliable] {
        in_each_layout(|sides| {
            sides.delay(mode);
            // The second and third outage begin at the same position.
            for outages in 1..=3 {
                assert_eq!((sides.gaps(), sides.table()), ([outages; 3], (0, 1)), "{mode:?}");
                assert!(sides.is_degraded(sides.reader));
                sides.join();
                for client in READERS {
                    assert_eq!(sides.completions(client), vec![2; outages], "{mode:?}, client {client}");
                }
                assert_eq!(
                    (sides.table(), sides.is_degraded("near"), sides.is_degraded("edge")),
                    ((0, 0), false, false)
                );
                sides.split();
                sides.outlast_timeouts();
            }
        });
    }
}

#[test]
fn a_delay_and_its_end_survive_restarts_and_checkpoints() {
    in_each_layout(|sides| {
        sides.delay(Mode::Durable);
        for restarted in [sides.reader, "near", sides.reader] {
            sides.crash(restarted);
            assert_eq!(sides.table(), (0, 1));
            seal(&mut sides.world, id(sides.reader));
        }
        sides.join();
        sides.split();
        sides.crash(sides.reader);
        assert_eq!(sides.table(), (0, 0));
        sides.join();
        sides.subscribe();
        assert_eq!(sides.gaps()[1], 0, "the next consumer hears of no delay that has ended");
        assert_eq!(sides.world.consumed(id(sides.reader), CONSUMER), [1, 2]);
    });
}

#[test]
fn a_replay_learns_that_a_source_is_complete_even_on_another_connection() {
    in_each_layout(|sides| {
        sides.publish(Mode::Durable, 1);
        sides.split();
        sides.publish(Mode::Durable, 2);
        sides.subscribe();
        let reader = id(sides.reader);
        // The replay also reports the hub of a source, which may have begun a stream of its own.
        let gaps = sides.world.gaps(reader, REPLAYER).iter().filter(|gap| gap.after.origin == id(sides.source));
        let [&gap] = Vec::from_iter(gaps)[..] else { panic!("no single gap") };
        assert!(sides.completions(REPLAYER).is_empty());
        sides.join();
        assert_eq!(sides.completions(REPLAYER), [2]);
        sides.world.command(reader, ADMIN, replay_command(HOUR, Vec::new()));
        assert_eq!(sides.world.call(reader, ADMIN, Command::AwaitSources(vec![gap.after])), Reply::Stored);
        sides.world.advance(SETTLE_TIME);
        assert_eq!(sides.completions(ADMIN), [2]);
    });
}

#[test]
fn a_returning_route_does_not_complete_a_leaf_behind_a_dead_uplink() {
    let mut sides = Sides { world: World::new(), source: "site", reader: "near" };
    for name in ["far", "near", "site"] {
        sides.start(name);
    }
    sides.join();
    sides.publish(Mode::Durable, 1);
    sides.world.mute(id("site"), id("far"));
    sides.publish(Mode::Durable, 2);
    sides.world.command(id("near"), REPLAYER, replay_command(HOUR, Vec::new()));
    sides.world.advance(2 * SETTLE_TIME);
    assert_eq!(sides.world.gaps(id("near"), REPLAYER).len(), 1);

    sides.split();
    sides.world.advance(SETTLE_TIME);
    sides.join();
    assert!(sides.completions(REPLAYER).is_empty());

    sides.world.cut(id("site"), id("far"));
    sides.world.attach(id("site"), id("far"));
    sides.world.advance(SETTLE_TIME);
    assert_eq!(sides.completions(REPLAYER), [2]);
}

#[test]
fn every_gap_of_a_replay_at_an_offline_leaf_ends() {
    in_each_layout(|sides| {
        sides.reader = "edge";
        sides.publish(Mode::Durable, 1);
        sides.world.cut(id("edge"), id("near"));
        sides.subscribe();
        sides.world.attach(id("edge"), id("near"));
        sides.world.advance(SETTLE_TIME);
        let inbox = &sides.world.inboxes[&(id("edge"), ClientId(REPLAYER))];
        assert_eq!((inbox.gaps.len(), &inbox.completions[..]), (1, &[(id("near"), 1)][..]));
    });
}

#[test]
fn a_retirement_turns_a_delay_into_one_loss() {
    in_each_layout(|sides| {
        sides.delay(Mode::Durable);
        sides.world.command(id(sides.reader), LATE, durable_subscription("late", "x > 0"));
        sides.world.advance(SETTLE_TIME);
        assert_eq!(sides.world.broker(id(sides.reader)).status_ext().delayed_sources, 1);
        sides.retire_far();
        assert_eq!((sides.table(), sides.is_degraded(sides.reader)), ((1, 0), true));
        assert_eq!(sides.world.broker(id(sides.reader)).status_ext().delayed_sources, 0);
        for client in READERS {
            assert_eq!(sides.are_delays(client), [true, false], "client {client}");
        }
        assert_eq!(sides.are_delays(LATE).last(), Some(&false), "it is younger than the delay");
        assert!(READERS.iter().all(|client| sides.completions(*client).is_empty()));
        sides.crash(sides.reader);
        sides.subscribe();
        sides.outlast_timeouts();
        assert_eq!((sides.table(), sides.completions(CONSUMER)), ((1, 0), vec![]));
    });
}

#[test]
fn a_source_is_expected_for_the_history_age_and_a_table_recovers_after_that() {
    for (history_age, expected_days) in [(None, 7), (Some(DAY), 7), (Some(9 * DAY), 9)] {
        let mut sides = Sides { world: World::new(), source: "site", reader: "far" };
        sides.world.config.history_age = history_age;
        sides.start("far");
        sides.start("site");
        sides.subscribe();
        sides.publish(Mode::Durable, 1);
        sides.world.cut(id("site"), id("far"));
        sides.publish(Mode::Durable, 2);
        sides.world.kill(id("site"));
        sides.world.advance(expected_days * DAY - HOUR);
        assert_eq!((sides.gaps(), sides.table()), ([0; 3], (0, 0)), "{history_age:?}");
        sides.world.advance(2 * HOUR);
        assert_eq!((sides.are_delays(PLAIN), sides.table()), (vec![false], (1, 0)), "{history_age:?}");
        sides.crash("far");
        assert_eq!(sides.table(), (1, 0));
        sides.start("site");
        assert_eq!(sides.table(), (0, 0));
        sides.crash("far");
        assert_eq!(sides.table(), (0, 0));
    }
}

#[test]
fn the_delay_of_a_plain_subscription_is_a_loss_on_another_connection() {
    in_each_layout(|sides| {
        sides.delay(Mode::Durable);
        let reader = id(sides.reader);
        let [gap] = *sides.world.gaps(reader, PLAIN) else { panic!("no single gap") };
        sides.world.subscribe(reader, LATE, "plain", "x > 0");
        assert_eq!(sides.world.call(reader, LATE, Command::AwaitSources(vec![gap.after])), Reply::Stored);
        sides.join();
        assert_eq!((sides.are_delays(LATE), sides.completions(LATE)), (vec![false], vec![]));
    });
}

#[test]
fn only_the_acknowledgement_of_a_later_event_clears_a_gap() {
    let mut sides = Sides { world: World::new(), source: "site", reader: "far" };
    sides.start("far");
    sides.start("site");
    let hub = id("far");
    sides.world.subscribe_durably(hub, CONSUMER);
    // The gap spares this subscription, so the other one stores it alone.
    sides.world.await_command(hub, ADMIN, durable_subscription("spared", "x < 0"));
    sides.world.advertise(id("site"), "x > 0");
    sides.publish(Mode::Reliable, 1);
    sides.crash_source();
    let mut consumer = CONSUMER;
    for (next, gaps) in [(10, 1), (11, 0)] {
        let (upto, _) = *sides.world.inboxes[&(hub, ClientId(consumer))].durable.last().expect("an event");
        sides.world.await_command(hub, consumer, Command::Acknowledge { name: "all".into(), upto });
        sides.world.disconnect(hub, consumer);
        sides.world.subscribe_durably(hub, next);
        sides.publish(Mode::Durable, 2);
        assert_eq!(sides.world.gaps(hub, next).len(), gaps);
        consumer = next;
    }
}

#[test]
fn deleting_the_record_of_a_delay_is_no_loss() {
    for has_ended in [false, true] {
        in_each_layout(|sides| {
            sides.source = "far";
            sides.subscribe();
            sides.publish(Mode::Durable, 0);
            sides.split();
            sides.outlast_timeouts();
            if has_ended {
                sides.join();
            }
            let upto = seal(&mut sides.world, id(sides.reader));
            evict(&mut sides.world, id(sides.reader), upto);
            assert_eq!(sides.table(), (0, u64::from(!has_ended)));
        });
    }
}

#[test]
fn a_crash_concerns_only_the_readers_that_match_the_advertisements_of_its_run() {
    in_each_layout(|sides| {
        sides.subscribe();
        for has_checkpoint in [false, true] {
            sides.world.advertise(id(sides.source), "x < 0");
            sides.publish(Mode::Reliable, -1);
            if has_checkpoint {
                seal(&mut sides.world, id(sides.source));
                sides.world.advance(SECOND);
            }
            sides.crash_source();
        }
        assert!(["far", "near", "edge"].iter().all(|name| !sides.is_degraded(name)));
        sides.world.await_command(id(sides.reader), ADMIN, durable_subscription("alarms", "x = -1"));
        sides.crash_source();
        assert_eq!((sides.gaps(), sides.table()), ([0; 3], (0, 0)));
        assert_eq!(sides.world.gaps(id(sides.reader), ADMIN).len(), 1);
    });
}

#[test]
fn a_crash_concerns_the_readers_of_an_advertisement_that_never_reached_them() {
    in_each_layout(|sides| {
        sides.subscribe();
        sides.world.advertise(id(sides.source), "x < 0");
        sides.publish(Mode::Reliable, -1);
        sides.world.cut(id("far"), id(if sides.source == "far" { "near" } else { "site" }));
        sides.world.advertise(id(sides.source), "x = 1");
        sides.publish(Mode::Reliable, 1);
        sides.crash_source();
        assert_eq!((sides.gaps(), sides.table()), ([1; 3], (1, 0)));
    });
}

#[test]
fn the_outage_of_a_leaf_concerns_only_the_readers_that_match_the_advertisements() {
    for (source, crashes) in [("near", false), ("near", true), ("site", false), ("site", true)] {
        let mut sides = Sides { world: World::new(), source, reader: "edge" };
        let start_site = |world: &mut World| {
            world.start_leaf_with_log("site");
            world.attach(id("site"), id("near"));
        };
        sides.start("near");
        sides.start("edge");
        start_site(&mut sides.world);
        sides.world.subscribe(id("edge"), ADMIN, "alarms", "x = -1");
        sides.subscribe();
        sides.world.cut(id("edge"), id("near"));
        sides.world.advertise(id(source), "x < 0");
        sides.publish(Mode::Reliable, -1);
        if crashes {
            sides.world.kill(id(source));
            match source {
                "site" => start_site(&mut sides.world),
                _ => _ = sides.world.start_with_log(source),
            }
            sides.world.advance(SETTLE_TIME);
        }
        sides.world.attach(id("edge"), id("near"));
        sides.world.advance(SETTLE_TIME);
        assert_eq!((sides.gaps(), sides.table()), ([0; 3], (0, 0)), "{source}, {crashes}");
        let alarms = (sides.world.values(id("edge"), ADMIN), sides.world.gaps(id("edge"), ADMIN).len());
        assert_eq!(alarms, if crashes { (vec![], 1) } else { (vec![-1], 0) }, "{source}, {crashes}");
    }
}

#[test]
fn retained_maps_table_channels_and_revocations_are_no_audience() {
    let mut world = World::new();
    world.config.retained.is_kept_from_start = true;
    let (hub, leaf) = (world.start_with_log("hub"), world.start_leaf_with_log("leaf"));
    world.attach(leaf, hub);
    for filter in ["enroute.ask = 't'", "enroute.table = 't'", "enroute.revocation IS NOT NULL"] {
        world.await_subscribe(leaf, PLAIN, filter, filter);
    }
    world.publish_in(Mode::Durable, hub, 1);
    world.publish_in(Mode::Reliable, hub, 2);
    let upto = seal(&mut world, hub);
    evict(&mut world, hub, upto);
    world.kill(hub);
    world.start_with_log("hub");
    world.attach(leaf, hub);
    world.advance(SETTLE_TIME);
    assert_eq!([hub, leaf].map(|broker| world.status(broker).counters.gaps), [0, 0]);
}

#[test]
fn only_best_effort_events_count_as_lost_without_a_route() {
    for (mode, lost) in [(Mode::BestEffort, 1), (Mode::Reliable, 0), (Mode::Durable, 0)] {
        let mut world = World::new();
        let [source, transit, reader] = ["a", "b", "c"].map(|name| world.start_with_log(name));
        world.link(source, transit);
        world.link(transit, reader);
        world.subscribe(reader, PLAIN, "plain", "x > 0");
        world.publish_in(mode, source, 1);
        world.advance(SETTLE_TIME);
        world.publish_as(source, 9, Purpose::Event(mode), event("x", 2));
        world.cut(transit, reader);
        world.advance(SETTLE_TIME);
        let counted: u64 = [source, transit].map(|broker| world.status(broker).counters.lost_no_path).iter().sum();
        assert_eq!(counted, lost, "{mode:?}");
    }
}
