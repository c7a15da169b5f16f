//! Brokers that sleep, vanish, retire or share a key.

use crate::support::{HOUR, SECOND, SETTLE_TIME, World, identity, int, replay_command};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const PLAIN: u64 = 1;
const CONSUMER: u64 = 2;
const REPLAYER: u64 = 3;
const ADMIN: u64 = 4;
/// Longer than the time after which a source is given up.
const NAP: Duration = Duration::from_secs(720);

/// The place of the broker `van`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Core,
    Leaf,
    /// Below the leaf `depot`.
    Nested,
}

const PLACES: [Place; 3] = [Place::Core, Place::Leaf, Place::Nested];
/// The brokers with subscribers: two core brokers and a leaf of the first.
const READERS: [&str; 3] = ["hub", "far", "shop"];

struct Fleet {
    world: World,
    place: Place,
}

fn id(name: &str) -> BrokerId {
    BrokerId::of_peer(name)
}

impl Fleet {
    /// A network whose readers have received the durable event 1 from `van`, and did not want its next one.
    fn new(place: Place) -> Fleet {
        let mut fleet = Fleet { world: World::new(), place };
        fleet.world.config.keep_alive = 60 * SECOND;
        for name in ["hub", "far", "shop", "depot", "van"] {
            fleet.start(name);
        }
        for reader in READERS.map(id) {
            fleet.world.await_subscribe(reader, PLAIN, "s", "x > 0");
            fleet.world.subscribe_durably(reader, CONSUMER);
        }
        fleet.publish(Mode::Durable, 1);
        fleet.publish(Mode::Durable, -1);
        fleet
    }

    fn is_core(&self, name: &str) -> bool {
        matches!((name, self.place), ("hub" | "far", _) | ("van", Place::Core))
    }

    fn start(&mut self, name: &str) {
        self.world.config.name = format!("{name}-1");
        if self.is_core(name) {
            self.world.start_with_log(name)
        } else {
            self.world.start_leaf_with_log(name)
        };
        self.connect(name);
    }

    fn parent(&self, name: &str) -> BrokerId {
        id(if (name, self.place) == ("van", Place::Nested) { "depot" } else { "hub" })
    }

    fn connect(&mut self, name: &str) {
        match name {
            "hub" => {}
            _ if self.is_core(name) => self.world.link(id(name), id("hub")),
            _ => self.world.attach(id(name), self.parent(name)),
        }
        self.world.advance(SETTLE_TIME);
    }

    fn cut(&mut self, name: &str) {
        self.world.cut(id(name), self.parent(name));
        self.world.advance(SECOND);
    }

    fn publish(&mut self, mode: Mode, x: i64) {
        self.world.publish_in(mode, id("van"), x);
        self.world.advance(SETTLE_TIME);
    }

    fn stop(&mut self, name: &str) {
        self.world.stop(id(name));
        self.world.advance(SECOND);
    }

    fn van_at(&mut self, broker: &str) -> FleetBroker {
        let listed = self.world.call(id(broker), ADMIN, Command::ListFleet { after: None });
        let Reply::Fleet(brokers) = listed else { panic!("{listed:?}") };
        brokers.into_iter().find(|it| it.id == id("van").to_string()).expect("it is listed")
    }

    /// Returns whether the broker was drained.
    fn retire(&mut self, at: &str, broker: &str) -> Result<bool, RejectionKind> {
        let reply = self.world.call(id(at), ADMIN, Command::RetireBroker { broker: broker.into(), force: true });
        self.world.advance(SETTLE_TIME);
        match reply {
            Reply::Fleet(retired) => Ok(retired[0].is_drained),
            Reply::Refused(refusal) => Err(refusal.rejection().expect("a rejection").kind),
            other => panic!("{other:?}"),
        }
    }

    /// The numbers of gaps of each reader's plain subscriber and consumer.
    fn gaps(&self) -> [[usize; 2]; 3] {
        READERS.map(|reader| [PLAIN, CONSUMER].map(|client| self.world.gaps(id(reader), client).len()))
    }

    /// The same without the delays. A leaf's durable subscriptions have one until it has asked its hub about the source.
    fn losses(&self) -> [[usize; 2]; 3] {
        let losses =
            |reader, client| self.world.gaps(id(reader), client).iter().filter(|it| !it.is_unreachable()).count();
        READERS.map(|reader| [PLAIN, CONSUMER].map(|client| losses(reader, client)))
    }

    fn consumed(&self) -> [Vec<i64>; 3] {
        READERS.map(|reader| self.world.consumed(id(reader), CONSUMER))
    }

    /// The number of gaps of a replay at the hub.
    fn replay_gaps(&mut self, after: Vec<EventId>) -> usize {
        self.world.command(id("hub"), REPLAYER, replay_command(HOUR, after));
        self.world.advance(SETTLE_TIME);
        self.world.disconnect(id("hub"), REPLAYER);
        let inbox = self.world.inboxes.remove(&(id("hub"), ClientId(REPLAYER))).expect("a reply");
        inbox.gaps[..inbox.gaps_when_caught_up[0]].iter().filter(|gap| gap.after.origin == id("van")).count()
    }

    fn last_id(&self) -> EventId {
        self.world.deliveries(id("hub"), PLAIN).last().expect("an event").0
    }

    fn reports_duplicate(&mut self, broker: &str) -> bool {
        self.world.input(id(broker), Input::Timer);
        self.world.broker(id(broker)).status_ext().problems.iter().any(|it| it.kind == "duplicate_key")
    }
}

#[test]
fn a_broker_sleeps_and_wakes_without_a_gap() {
    for place in PLACES {
        let mut fleet = Fleet::new(place);
        for x in [Some(2), None, Some(3)] {
            for x in x.into_iter().flat_map(|x| [x, -x]) {
                fleet.publish(Mode::Reliable, x);
            }
            fleet.stop("van");
            fleet.world.advance(NAP);
            let van = fleet.van_at("far");
            assert_eq!((&*van.name, van.state, van.is_drained), ("van-1", Presence::Asleep, true), "{place:?} {x:?}");
            assert_eq!(van.absent_seconds.map(|it| it / 60), Some(12));
            fleet.start("van");
            assert_eq!(fleet.van_at("far").state, Presence::Online);
            fleet.cut("shop");
            fleet.connect("shop");
        }
        fleet.world.advance(NAP);
        assert_eq!(fleet.gaps(), [[0; 2]; 3], "{place:?}");
        assert_eq!(fleet.consumed(), [[1, 2, 3]; 3], "{place:?}");
    }
}

#[test]
fn a_vanished_leaf_is_awaited_but_a_core_broker_is_a_gap() {
    for place in PLACES {
        let mut fleet = Fleet::new(place);
        fleet.cut("van");
        fleet.publish(Mode::Durable, 2);
        fleet.world.advance(NAP);
        assert_eq!(fleet.van_at("far").state, Presence::Overdue);
        fleet.connect("van");
        assert_eq!(fleet.gaps(), [[usize::from(place == Place::Core); 2]; 3], "{place:?}");
        assert_eq!(fleet.consumed(), [[1, 2]; 3], "{place:?}");
    }
}

#[test]
fn the_feed_of_a_returning_leaf_reports_a_sleeper_only_for_missed_events() {
    for is_missed in [false, true] {
        let mut fleet = Fleet::new(Place::Leaf);
        fleet.publish(Mode::Reliable, 2);
        fleet.cut("shop");
        if is_missed {
            fleet.publish(Mode::Reliable, 3);
        }
        fleet.stop("van");
        fleet.world.advance(NAP);
        fleet.connect("shop");
        fleet.world.advance(NAP);
        assert_eq!(fleet.gaps()[2], [usize::from(is_missed); 2]);
    }
}

#[test]
fn reliable_events_that_a_reader_lacks_at_the_goodbye_are_a_gap() {
    for place in PLACES {
        let mut fleet = Fleet::new(place);
        fleet.publish(Mode::Reliable, 2);
        fleet.cut("far");
        fleet.publish(Mode::Reliable, 3);
        fleet.stop("van");
        fleet.connect("far");
        fleet.start("van");
        fleet.world.advance(NAP);
        assert_eq!(fleet.gaps(), [[0; 2], [1; 2], [0; 2]], "{place:?}");
    }
}

#[test]
fn retiring_is_a_gap_unless_the_broker_was_drained_and_a_return_repeats_nothing() {
    for (place, is_clean) in PLACES.into_iter().flat_map(|place| [(place, true), (place, false)]) {
        let mut fleet = Fleet::new(place);
        if is_clean {
            fleet.stop("van")
        } else {
            fleet.cut("van")
        }
        assert_eq!(fleet.retire("far", "van-1"), Ok(is_clean));
        assert_eq!(fleet.retire("hub", &id("van").to_string()), Ok(is_clean));
        assert_eq!(fleet.replay_gaps(vec![fleet.last_id()]), 0);
        fleet.world.advance(NAP);
        fleet.cut("shop");
        fleet.connect("shop");
        if is_clean {
            fleet.start("van")
        } else {
            fleet.connect("van")
        }
        fleet.publish(Mode::Durable, 2);
        let lost = usize::from(!is_clean);
        assert_eq!(
            (fleet.losses(), fleet.gaps()),
            ([[lost; 2]; 3], [[lost; 2], [lost; 2], [lost, 2 * lost]]),
            "{place:?} {is_clean}"
        );
        assert_eq!(fleet.consumed(), [[1, 2]; 3], "{place:?} {is_clean}");
        fleet.cut("van");
        assert_eq!((fleet.van_at("far").state, fleet.replay_gaps(vec![])), (Presence::Overdue, 1));
    }
}

#[test]
fn a_reader_that_was_away_learns_what_a_retirement_has_cost_it() {
    let mut fleet = Fleet::new(Place::Leaf);
    fleet.cut("far");
    fleet.cut("shop");
    fleet.publish(Mode::Durable, 2);
    fleet.stop("van");
    assert_eq!(fleet.retire("hub", "van"), Ok(true));
    fleet.connect("far");
    fleet.connect("shop");
    assert_eq!(fleet.losses(), [[0; 2], [1; 2], [1; 2]]);
}

#[test]
fn a_replay_reports_a_sleeper_unless_it_resumes_at_the_goodbye() {
    let mut fleet = Fleet::new(Place::Leaf);
    let first = fleet.last_id();
    fleet.publish(Mode::Durable, 2);
    fleet.stop("van");
    assert_eq!([vec![], vec![first], vec![fleet.last_id()]].map(|after| fleet.replay_gaps(after)), [1, 1, 0]);
}

#[test]
fn after_a_week_a_leaf_is_no_longer_expected_even_across_a_restart() {
    for is_clean in [true, false] {
        let mut fleet = Fleet::new(Place::Leaf);
        let token = vec![fleet.last_id()];
        if is_clean {
            fleet.stop("van")
        } else {
            fleet.world.kill(id("van"))
        }
        // These entries make the hub write a checkpoint.
        for _ in 0..60 {
            fleet.world.publish_in(Mode::Durable, id("hub"), -1);
        }
        fleet.world.advance(4 * 24 * HOUR);
        fleet.world.kill(id("hub"));
        fleet.start("hub");
        fleet.world.subscribe_durably(id("hub"), CONSUMER);
        fleet.world.advance(NAP);
        assert_eq!(fleet.van_at("hub").state, if is_clean { Presence::Asleep } else { Presence::Overdue });
        assert_eq!((fleet.gaps()[0][1], fleet.replay_gaps(token.clone())), (0, 1));
        fleet.world.advance(4 * 24 * HOUR);
        assert_eq!((fleet.gaps()[0][1], fleet.replay_gaps(token)), (usize::from(!is_clean), 0));
        assert_eq!(fleet.van_at("hub").state, Presence::Overdue);
    }
}

#[test]
fn only_a_core_broker_retires_and_only_an_absent_broker() {
    let mut fleet = Fleet::new(Place::Nested);
    assert_eq!(fleet.retire("far", "van-1"), Err(RejectionKind::InUse));
    assert_eq!(fleet.retire("far", "lorry"), Err(RejectionKind::InvalidArgument));
    fleet.stop("van");
    assert_eq!(fleet.retire("shop", "van-1"), Err(RejectionKind::Unsupported));
    // The replacement has the same name, and another key.
    let replacement = fleet.world.start_leaf("replacement");
    fleet.connect("replacement");
    fleet.cut("replacement");
    assert_eq!(fleet.retire("far", "van-1"), Err(RejectionKind::InvalidArgument));
    fleet.world.attach(replacement, id("far"));
    fleet.world.advance(SETTLE_TIME);
    assert_eq!(fleet.retire("far", "van-1"), Ok(true));
    let status = fleet.world.broker(id("hub")).status_ext().fleet;
    assert_eq!((status.online, status.asleep, status.overdue, status.retired), (5, 0, 0, 1));
}

#[test]
fn a_retirement_on_the_other_side_of_a_partition_is_undone() {
    for place in PLACES {
        let mut fleet = Fleet::new(place);
        fleet.cut("far");
        assert_eq!(fleet.retire("far", "van"), Ok(false));
        fleet.connect("far");
        assert_eq!(fleet.gaps(), [[0; 2], [1; 2], [0; 2]], "{place:?}");
        fleet.cut("van");
        assert_eq!(fleet.van_at("far").state, Presence::Overdue, "{place:?}");
    }
}

#[test]
fn a_retired_core_broker_is_not_listed_as_unreachable() {
    let mut fleet = Fleet::new(Place::Core);
    let unreachable = |fleet: &mut Fleet| {
        let status = fleet.world.brokers.get_mut(&id("far")).expect("it runs").status();
        status.brokers.iter().filter(|it| !it.reachable).count()
    };
    fleet.cut("van");
    assert_eq!(unreachable(&mut fleet), 1);
    assert_eq!(fleet.retire("hub", "van"), Ok(false));
    assert_eq!(unreachable(&mut fleet), 0);
}

#[test]
fn retiring_frees_the_name_of_a_durable_subscription() {
    let mut fleet = Fleet::new(Place::Core);
    fleet.world.await_command(id("van"), CONSUMER, crate::support::durable_subscription("own", "x > 0"));
    fleet.stop("van");
    assert_eq!(fleet.van_at("far").durable_subscriptions, Some(1));
    let find = Command::FindDurable { name: "own".into() };
    assert!(matches!(fleet.world.await_command(id("far"), ADMIN, find.clone()), Reply::Refused(_)));
    assert_eq!(fleet.retire("hub", "van"), Ok(true));
    assert_eq!(fleet.world.await_command(id("far"), ADMIN, find), Reply::Home(None));
}

#[test]
fn a_lost_change_of_the_roster_is_repeated() {
    let mut fleet = Fleet::new(Place::Leaf);
    fleet.world.kill(id("van"));
    for _ in 0..20 {
        fleet.world.advance(Duration::from_millis(5));
        fleet.world.drop_frames_in_flight();
    }
    assert_eq!(fleet.van_at("far").state, Presence::Online);
    fleet.world.advance(SETTLE_TIME);
    assert_eq!(fleet.van_at("far").state, Presence::Overdue);
}

#[test]
fn a_second_leaf_with_the_same_key_is_reported_but_a_restart_is_not() {
    for (place, parent, incarnation) in
        [(Place::Leaf, "hub", 0), (Place::Leaf, "far", 9), (Place::Nested, "depot", 0), (Place::Nested, "hub", 9)]
    {
        for is_first_running in [true, false] {
            let mut fleet = Fleet::new(place);
            if !is_first_running {
                fleet.world.mute(id("van"), fleet.parent("van"));
            }
            // The world runs one broker for each key, so the copy only sends its first messages.
            let first = fleet.world.brokers.remove(&id("van")).expect("it runs");
            fleet.world.start_as(identity("van", incarnation), Config { leaf: true, ..Config::default() });
            fleet.world.attach(id("van"), id(parent));
            fleet.world.brokers.insert(id("van"), first);
            fleet.world.advance(SECOND);
            assert_eq!(
                ["hub", "van"].map(|it| fleet.reports_duplicate(it)),
                [is_first_running; 2],
                "{place:?} {parent}"
            );
            fleet.world.cut(id("van"), id(parent));
            fleet.world.advance(NAP);
            assert!(!fleet.reports_duplicate("hub"));
        }
    }
}

#[test]
fn a_new_leafs_reliable_run_is_a_gap_only_where_subscribers_were_cut_off() {
    let mut fleet = Fleet::new(Place::Leaf);
    fleet.cut("far");
    fleet.start("new");
    fleet.world.publish_in(Mode::Reliable, id("new"), 2);
    fleet.world.advance(SETTLE_TIME);
    fleet.stop("new");
    fleet.connect("far");
    let later = fleet.world.start_with_log("later");
    fleet.world.subscribe_durably(later, CONSUMER);
    fleet.world.link(later, id("hub"));
    fleet.world.advance(SETTLE_TIME);
    assert_eq!(["hub", "far", "later"].map(|name| fleet.world.gaps(id(name), CONSUMER).len()), [0, 1, 0]);
}

#[test]
fn a_restarted_hub_knows_that_a_leaf_has_read_a_sleepers_whole_reliable_run() {
    let mut fleet = Fleet::new(Place::Leaf);
    fleet.publish(Mode::Reliable, 2);
    fleet.stop("van");
    fleet.stop("hub");
    fleet.start("hub");
    fleet.connect("shop");
    fleet.start("van");
    fleet.publish(Mode::Reliable, 3);
    assert_eq!((fleet.gaps()[2], &fleet.consumed()[2][..]), ([0, 0], &[1, 2, 3][..]));
}

#[test]
fn a_replay_gets_a_delayed_reliable_event_only_if_that_is_newer() {
    let mut fleet = Fleet::new(Place::Core);
    fleet.cut("van");
    fleet.publish(Mode::Reliable, 2);
    fleet.world.command(id("hub"), REPLAYER, replay_command(HOUR, Vec::new()));
    fleet.publish(Mode::Reliable, 3);
    fleet.connect("van");
    let mut received = fleet.world.consumed(id("hub"), REPLAYER);
    received.extend(fleet.world.deliveries(id("hub"), REPLAYER).iter().map(|it| int(&it.1, "x")));
    received.sort_unstable();
    assert_eq!(received, [1, 3]);
}

#[test]
fn a_stored_table_learns_how_old_the_events_of_an_absent_site_can_be() {
    let lag = |fleet: &mut Fleet| {
        let _ = fleet.world.call(id("far"), ADMIN, Command::State("rows".into(), StateCommand::Read(0)));
        let show = Command::Durable { name: "rows".into(), command: DurableCommand::Show };
        let Reply::Durable(info) = fleet.world.call(id("far"), ADMIN, show) else { panic!("no subscription") };
        info.source_lag.map(|lag| lag.as_secs() / 3_600)
    };
    for place in PLACES {
        let mut fleet = Fleet::new(place);
        fleet.world.await_command(id("far"), ADMIN, crate::support::durable_subscription("rows", "x > 0"));
        fleet.world.advance(NAP);
        assert_eq!(lag(&mut fleet), Some(0), "{place:?}");
        fleet.world.stop(id("van"));
        fleet.world.advance(200 * HOUR + NAP);
        assert_eq!(lag(&mut fleet), Some(200), "{place:?}");
        fleet.start("van");
        fleet.world.advance(NAP);
        assert_eq!(lag(&mut fleet), Some(0), "{place:?}");
        fleet.world.kill(id("van"));
        fleet.world.advance(NAP);
        assert_eq!(lag(&mut fleet), None, "{place:?}");
    }
}

#[test]
fn only_a_departed_broker_without_a_log_leaves_the_checkpoint() {
    let mut fleet = Fleet::new(Place::Leaf);
    let job = fleet.world.start_leaf("job");
    fleet.world.attach(job, id("hub"));
    fleet.world.advance(NAP);
    fleet.world.publish_in(Mode::Reliable, job, 2);
    fleet.world.advance(NAP);
    fleet.world.stop(job);
    fleet.world.stop(id("van"));
    for is_job_known in [true, false] {
        fleet.world.advance(100 * HOUR);
        for core in ["hub", "far"].map(id) {
            fleet.world.input(core, Input::Stored { upto: fleet.world.disks[&core].end(), is_full: true });
            fleet.world.run();
            let checkpoint = &fleet.world.disks[&core].checkpoint;
            let is_known = |broker: BrokerId| checkpoint.windows(8).any(|it| it == broker.0.to_le_bytes());
            assert_eq!([job, id("van")].map(is_known), [is_job_known, true]);
        }
    }
    fleet.start("van");
    fleet.world.advance(NAP);
    assert_eq!(fleet.world.consumed(id("far"), CONSUMER), [1, 2]);
}

#[test]
fn a_gap_names_its_source_at_every_core_broker() {
    let mut fleet = Fleet::new(Place::Core);
    fleet.cut("van");
    fleet.world.advance(NAP);
    for broker in ["hub", "far"] {
        let problems = fleet.world.broker(id(broker)).status_ext().problems;
        assert!(problems.iter().any(|it| it.kind == "gap" && it.cause.contains("broker van-1 (")), "{problems:?}");
    }
}
