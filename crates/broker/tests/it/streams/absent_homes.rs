//! A refusing leaf waits for an absent core broker only if that could want its events.

use super::upload::{Reads, Site, start_core};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;

/// It matches none of the events that these tests publish, unless they say so.
const UNRELATED: &str = "x > 1000";

#[derive(Clone, Copy, Debug)]
enum Departure {
    Crash,
    Stop,
    Cut,
}

#[derive(Clone, Copy, Debug)]
enum Stored {
    Subscription,
    Session,
    Set,
}

fn put_in_set(world: &mut World, broker: BrokerId, filters: &[String]) {
    let filters: Vec<_> = filters.iter().map(|it| NamedFilter::new(it.as_str(), parse(it))).collect();
    let command = Command::FilterSet { name: "set".into(), command: SetCommand::Put(filters.into()).into() };
    assert_eq!(world.call(broker, 1, command), Reply::RefusedFilters(Vec::new()));
}

fn open_session(world: &mut World, broker: BrokerId, filter: &str) {
    let mut options = OpenSession::default();
    options.change.is_persistent = Some(true);
    options.change.put.push(("key".into(), SessionEntry::subscription("", parse(filter), true)));
    let open = SessionCommand::Open { name: "phone".into(), options, clock_ms: 1 };
    world.demand(broker, 1, Command::Session { handle: 1, command: Box::new(open) });
}

impl Site {
    fn refusing() -> Site {
        Site::new(RetentionPolicy::Refuse, Reads::Durably)
    }

    /// Starts the core broker "office", or restarts it.
    fn start_office(&mut self) -> BrokerId {
        let office = self.world.start_with_log("office");
        self.world.link(office, self.hub);
        self.world.advance(SETTLE_TIME);
        office
    }

    fn add_office(&mut self, stored: Stored, filter: &str) -> BrokerId {
        let office = self.start_office();
        match stored {
            Stored::Subscription => _ = self.world.await_command(office, 1, durable_subscription("billing", filter)),
            Stored::Session => open_session(&mut self.world, office, filter),
            Stored::Set => put_in_set(&mut self.world, office, &[filter.into()]),
        }
        self.world.advance(SETTLE_TIME);
        office
    }

    fn remove(&mut self, broker: BrokerId, departure: Departure) {
        match departure {
            Departure::Crash => self.world.kill(broker),
            Departure::Stop => self.world.stop(broker),
            Departure::Cut => self.world.cut(broker, self.hub),
        }
    }

    /// A site whose office has an unrelated subscription, and left an hour ago.
    fn without_office(departure: Departure) -> (Site, BrokerId) {
        let mut site = Site::refusing();
        let office = site.add_office(Stored::Subscription, UNRELATED);
        site.remove(office, departure);
        site.world.advance(HOUR);
        (site, office)
    }

    /// Publishes a segment, and returns whether the leaf deletes it.
    fn gets_rid_of(&mut self, values: std::ops::RangeInclusive<i64>) -> bool {
        let upto = self.publish(values);
        self.releases_within(10, upto)
    }

    /// Creates a subscription that starts with the oldest event.
    fn backfill(&mut self, home: BrokerId, filter: &str) {
        let (start, options) = (StartPosition::Start, DurableOptions::default());
        let command = DurableCommand::Create { filter: parse(filter), start, options };
        let reply = self.world.call(home, 2, Command::Durable { name: "past".into(), command });
        assert!(matches!(reply, Reply::InForce { .. } | Reply::Partial { .. }), "{reply:?}");
        self.world.advance(SECOND);
    }

    fn restart_hub(&mut self) {
        self.world.kill(self.hub);
        start_core(&mut self.world, "hub", Reads::Durably);
        self.connect();
    }
}

#[test]
fn an_absent_home_is_awaited_from_the_first_event_that_it_wants() {
    for stored in [Stored::Subscription, Stored::Session, Stored::Set] {
        for departure in [Departure::Crash, Departure::Stop, Departure::Cut] {
            // The hub purges the broker in between.
            for absence in [SECOND, HOUR] {
                let case = format!("{stored:?}, {departure:?}, {absence:?}");
                let mut site = Site::refusing();
                let office = site.add_office(stored, UNRELATED);
                site.remove(office, departure);
                site.world.advance(absence);
                assert!(site.gets_rid_of(2..=5), "{case}");
                // The goodbye of a broker that has only sessions ends its time as a home.
                if matches!((stored, departure), (Stored::Session, Departure::Stop)) {
                    continue;
                }
                let unwanted = site.publish(6..=9);
                let wanted = site.publish(1_001..=1_001);
                assert!(site.releases_within(10, unwanted), "{case}");
                assert!(!site.releases_within(120, wanted), "{case}");
                site.assert_problem("log_full", &format!("({office}) is absent"));
            }
        }
    }
}

#[test]
fn an_event_that_a_home_has_received_but_not_stored_is_kept() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    site.world.disks.get_mut(&office).expect("a log").is_full = true;
    site.world.publish_in(Mode::Durable, site.leaf, 1_001);
    site.world.advance(SECOND);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(!site.gets_rid_of(2..=5));
}

#[test]
fn a_home_that_has_confirmed_its_events_is_not_awaited() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    assert!(site.gets_rid_of(1_001..=1_003));
    site.world.kill(office);
    assert!(site.gets_rid_of(2..=5));
}

#[test]
fn a_broker_without_subscriptions_is_not_awaited_before_its_purge() {
    let mut site = Site::refusing();
    let office = site.start_office();
    site.world.kill(office);
    assert!(site.gets_rid_of(2..=5));
}

#[test]
fn a_filter_that_is_created_or_widened_during_a_cut_gets_a_gap() {
    for name in ["billing", "new"] {
        let (mut site, office) = Site::without_office(Departure::Cut);
        site.world.disconnect(office, 1);
        site.world.await_command(office, 2, durable_subscription(name, "x > 0"));
        site.world.advance(SECOND);
        let upto = site.publish(2..=5);
        assert!(site.releases_within(10, upto));
        // No broker has the events in its memory after this.
        site.world.advance(HOUR);
        site.world.link(office, site.hub);
        site.world.advance(SETTLE_TIME);
        site.publish(6..=6);
        assert_eq!(site.world.consumed(office, 2), [6], "{name}");
        let is_loss = |gap: &Gap| !gap.is_unreachable() && Position::from(gap.until) == upto;
        assert!(site.world.gaps(office, 2).iter().any(is_loss), "{name}: {:?}", site.world.gaps(office, 2));
    }
}

#[test]
fn a_home_that_has_begun_to_fetch_with_a_new_filter_is_awaited() {
    let (mut site, office) = Site::without_office(Departure::Cut);
    site.world.await_command(office, 2, durable_subscription("new", "x > 0"));
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    site.world.advance(SECOND);
    site.world.disks.get_mut(&office).expect("a log").is_full = true;
    site.world.link(office, site.hub);
    site.world.advance(SETTLE_TIME);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(!site.gets_rid_of(-5..=-1));
}

#[test]
fn a_backfill_that_has_not_reached_a_site_is_awaited() {
    for is_asleep in [true, false] {
        let mut site = Site::refusing();
        let office = site.add_office(Stored::Subscription, UNRELATED);
        site.world.publish_in(Mode::Durable, site.leaf, 2);
        // The event leaves the hub's memory.
        site.world.advance(HOUR);
        match is_asleep {
            true => site.restart_offline(),
            false => site.world.mute(site.leaf, site.hub),
        }
        site.backfill(office, "x = 2");
        site.world.cut(office, site.hub);
        site.restart_offline();
        site.connect();
        assert!(!site.gets_rid_of(3..=5), "{is_asleep}");
        site.world.link(office, site.hub);
        site.world.advance(SETTLE_TIME);
        site.world.await_command(office, 3, durable_subscription("past", "x = 2"));
        site.world.advance(SETTLE_TIME);
        assert_eq!(site.world.consumed(office, 3), [2], "{is_asleep}");
    }
}

#[test]
fn a_backfill_that_has_ended_without_an_event_is_not_awaited() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    site.world.publish_in(Mode::Durable, site.leaf, 2);
    site.backfill(office, UNRELATED);
    site.world.kill(office);
    assert!(site.gets_rid_of(3..=5));
}

#[test]
fn a_new_subscription_does_not_hold_up_a_sleeping_site_whose_events_are_confirmed() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    assert!(site.gets_rid_of(2..=5));
    site.restart_offline();
    site.world.await_command(office, 2, durable_subscription("new", UNRELATED));
    site.world.advance(SECOND);
    site.world.kill(office);
    site.connect();
    assert!(site.gets_rid_of(6..=9));
}

#[test]
fn a_filter_from_a_cut_gets_a_gap_for_a_site_that_has_joined_meanwhile() {
    let (mut site, office) = Site::without_office(Departure::Cut);
    site.world.await_command(office, 2, durable_subscription("new", "x > 0"));
    site.world.config.retention = RetentionPolicy::Refuse;
    site.leaf = site.world.start_leaf_with_log("second");
    site.connect();
    assert!(site.gets_rid_of(2..=5));
    site.world.advance(HOUR);
    site.world.link(office, site.hub);
    site.world.advance(SETTLE_TIME);
    let gaps = site.world.gaps(office, 2);
    assert!(gaps.iter().any(|gap| !gap.is_unreachable() && gap.until.origin == site.leaf), "{gaps:?}");
}

#[test]
fn a_subscription_at_a_leaf_of_a_stopped_home_gets_a_gap() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    let branch = site.world.start_leaf_with_log("branch");
    site.world.attach(branch, office);
    site.world.await_command(branch, 1, durable_subscription("local", "x = 7"));
    site.world.advance(SETTLE_TIME);
    site.world.cut(branch, office);
    site.world.advance(HOUR);
    site.world.stop(office);
    site.world.advance(HOUR);
    assert!(site.gets_rid_of(7..=7));
    site.world.advance(HOUR);
    site.start_office();
    site.world.attach(branch, office);
    site.world.advance(SETTLE_TIME);
    let gaps = site.world.gaps(branch, 1);
    assert!(gaps.iter().any(|gap| !gap.is_unreachable() && gap.until.origin == site.leaf), "{gaps:?}");
}

#[test]
fn a_site_that_sleeps_is_not_held_up() {
    let (mut site, _) = Site::without_office(Departure::Stop);
    for wake in 1..=3 {
        site.restart_offline();
        let upto = site.publish(wake * 10 - 8..=wake * 10 + 1);
        site.restart_offline();
        // The hub's scope becomes empty meanwhile.
        site.world.advance(HOUR);
        site.connect();
        assert!(site.releases_within(10, upto), "at wake {wake}");
    }
    site.assert_consumed(site.hub, 1..=31);
    site.restart_offline();
    let wanted = site.publish(1_001..=1_001);
    site.restart_offline();
    site.connect();
    assert!(!site.releases_within(120, wanted));
}

#[test]
fn the_filters_outlast_a_scope_that_becomes_empty_before_the_purge() {
    for (x, is_wanted) in [(2, false), (1_001, true)] {
        let mut site = Site::refusing();
        let office = site.add_office(Stored::Subscription, UNRELATED);
        site.restart_offline();
        site.world.advance(Config::default().narrowing - Config::default().grace / 2);
        site.world.kill(office);
        site.world.advance(HOUR);
        site.connect();
        assert_eq!(site.gets_rid_of(x..=x), !is_wanted);
    }
}

#[test]
fn a_site_that_joins_during_the_absence_is_not_held_up() {
    let (mut site, _) = Site::without_office(Departure::Crash);
    site.world.config.retention = RetentionPolicy::Refuse;
    site.leaf = site.world.start_leaf_with_log("second");
    site.connect();
    assert!(site.gets_rid_of(2..=5));
    assert!(!site.gets_rid_of(1_001..=1_001));
}

#[test]
fn a_restarted_hub_waits_until_it_has_met_the_home_again() {
    let (mut site, office) = Site::without_office(Departure::Crash);
    site.restart_hub();
    let upto = site.publish(2..=5);
    assert!(!site.releases_within(120, upto));
    site.start_office();
    assert!(site.releases_within(10, upto));
    site.world.kill(office);
    assert!(site.gets_rid_of(6..=9));
}

#[test]
fn a_hub_that_restarts_below_an_idle_site_learns_what_the_home_has_stored() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    assert!(site.gets_rid_of(2..=5));
    site.restart_hub();
    site.world.link(office, site.hub);
    site.world.advance(HOUR);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(site.gets_rid_of(6..=9));
}

#[test]
fn events_that_have_passed_another_hub_count_as_wanted() {
    let mut site = Site::refusing();
    let second = site.add_core("second", Reads::Plainly);
    let office = site.add_office(Stored::Subscription, "x = -1001");
    site.world.link(office, second);
    site.world.advance(SETTLE_TIME);
    site.world.kill(office);
    site.world.cut(site.leaf, site.hub);
    site.world.attach(site.leaf, second);
    // The first hub does not subscribe to this event.
    site.world.publish_in(Mode::Durable, site.leaf, -1_001);
    site.publish(2..=2);
    site.world.cut(site.leaf, second);
    site.connect();
    let upto = site.publish(3..=5);
    assert!(!site.releases_within(120, upto));
    site.assert_problem("log_full", &format!("({office}) is absent"));
}

#[test]
fn events_that_a_leaf_withholds_count_as_wanted() {
    let mut site = Site::refusing();
    site.world.config.keep_unwanted_local = true;
    site.restart_offline();
    site.world.config.keep_unwanted_local = false;
    site.connect();
    let office = site.add_office(Stored::Subscription, "x < 0");
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(!site.gets_rid_of(-1..=2));
}

#[test]
fn events_outside_the_scope_that_a_home_has_answered_count_as_wanted() {
    let mut world = World::new();
    let hub = start_core(&mut world, "hub", Reads::Durably);
    world.config.retention = RetentionPolicy::Refuse;
    let leaf = world.start_leaf_with_log("leaf");
    world.config.retention = RetentionPolicy::Evict;
    let mut site = Site { world, hub, leaf, policy: RetentionPolicy::Refuse };
    site.connect();
    let advertise = |filter: &str| Command::Advertise { name: filter.into(), filter: parse(filter) };
    site.world.await_command(leaf, 9, advertise("x < 100"));
    // The hub does not learn this filter, because it does not overlap the scope.
    let office = site.add_office(Stored::Subscription, UNRELATED);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(site.gets_rid_of(1..=5));
    site.world.await_command(leaf, 9, advertise("x >= 100"));
    assert!(!site.gets_rid_of(1_001..=1_001));
}

#[test]
fn a_home_is_not_awaited_for_events_that_it_may_not_receive() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, "x > 0");
    let bound = Bound { publish: parse("TRUE"), subscribe: parse(UNRELATED) };
    site.world.input(site.hub, Input::Bound { broker: office, bound: Some(Arc::new(bound)) });
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(site.gets_rid_of(2..=5));
    assert!(!site.gets_rid_of(1_001..=1_001));
}

#[test]
fn the_subscriptions_at_the_leaves_of_a_crashed_home_count() {
    let mut site = Site::refusing();
    let office = site.add_office(Stored::Subscription, UNRELATED);
    let branch = site.world.start_leaf_with_log("branch");
    site.world.attach(branch, office);
    site.world.await_command(branch, 1, durable_subscription("local", "x = 7"));
    site.world.advance(SETTLE_TIME);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!(site.gets_rid_of(2..=5));
    assert!(!site.gets_rid_of(7..=7));
}

#[test]
fn many_filters_of_an_absent_home_are_covered_within_the_memory_limit() {
    const SHARE: usize = 400_000;
    let mut world = World::new();
    world.config.remote_filter_bytes = Some(SHARE);
    let mut site = Site::in_world(world, RetentionPolicy::Refuse, Reads::Durably);
    let office = site.add_office(Stored::Set, UNRELATED);
    let filters: Vec<String> = (0..300).map(|n| format!("x = {} AND y{n} IS NULL", 500 + n)).collect();
    put_in_set(&mut site.world, office, &filters);
    site.world.advance(SETTLE_TIME);
    let memory = |site: &mut Site| site.world.broker(site.hub).status_ext().remote_filter_bytes as usize;
    assert!(memory(&mut site) > SHARE / 4);
    site.world.kill(office);
    site.world.advance(HOUR);
    assert!((1..=SHARE / 4).contains(&memory(&mut site)));
    assert!(site.gets_rid_of(2..=5));
    assert!(!site.gets_rid_of(700..=700));
    site.world.advance(8 * 24 * HOUR);
    assert_eq!(memory(&mut site), 0);
}
