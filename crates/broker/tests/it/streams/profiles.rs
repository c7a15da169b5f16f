//! Sites that their invitations confine: their profiles in the roster, and the audience of their gaps.
//!
//! A site with the number `n` may publish the values from `100 * n` to `100 * n + 99`.

use super::eviction::evict;
use crate::support::*;
use enroute_broker::*;
use enroute_testkit::{Random, seed};
use enroute_types::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const VAN: &str = "x BETWEEN 100 AND 199";
const SHOP: &str = "x BETWEEN 200 AND 299";
const BOTH: &str = "x BETWEEN 100 AND 299";
const ADMIN: u64 = 8;
const DAY: u64 = 86_400;
/// Longer than the time after which a source is given up.
const NAP: Duration = Duration::from_secs(720);

/// The brokers with readers: both hubs, and a leaf of each that may read everything.
const READERS: [&str; 4] = ["a", "b", "office", "depot"];
/// For the events of each site, a broker has a plain subscriber, a durable one and a replay, in this order.
const CLIENTS: [(&str, [u64; 3]); 2] = [(VAN, [11, 12, 13]), (SHOP, [21, 22, 23])];

fn id(name: &str) -> BrokerId {
    BrokerId::of_peer(name)
}

fn invitation(filter: &str) -> LeafInvitation {
    let filter = Some(parse(filter));
    LeafInvitation { issued_at: 1, expires_at: 365 * DAY, team: None, publish: filter.clone(), subscribe: filter }
}

/// The hubs `a` and `b`, and their leaves.
struct Fleet {
    world: World,
}

impl Fleet {
    fn new(has_archive: bool) -> Fleet {
        let mut fleet = Fleet { world: World::new() };
        fleet.world.config.keep_alive = 60 * SECOND;
        fleet.world.config.archive = has_archive.then(ArchiveConfig::default);
        fleet.start("a");
        fleet.start("b");
        fleet.link_hubs();
        fleet
    }

    /// A fleet with all readers, in which `van` has published 101.
    fn with_readers(has_archive: bool) -> Fleet {
        let mut fleet = Fleet::new(has_archive);
        for (leaf, hub, filter) in [("van", "a", VAN), ("office", "a", "TRUE"), ("depot", "b", "TRUE")] {
            fleet.start(leaf);
            fleet.connect(leaf, hub, filter);
        }
        for reader in READERS {
            fleet.subscribe(reader);
        }
        fleet.publish("van", 101);
        fleet
    }

    fn start(&mut self, name: &str) {
        self.world.config.name = name.into();
        // An event that `van` deletes from its log is then lost.
        self.world.config.durable_cache_bytes = (name == "van").then_some(0);
        if ["a", "b"].contains(&name) {
            self.world.start_with_log(name)
        } else {
            self.world.start_leaf_with_log(name)
        };
    }

    fn link_hubs(&mut self) {
        self.world.link(id("a"), id("b"));
        self.world.advance(SETTLE_TIME);
    }

    fn restart_hub(&mut self, hub: &str) {
        self.world.kill(id(hub));
        self.start(hub);
        self.link_hubs();
    }

    fn tell(&mut self, hub: &str, change: Membership) {
        self.world.input(id(hub), Input::Membership(Box::new(change)));
    }

    /// Connects a leaf whose invitation has one filter for both rights.
    fn dial(&mut self, leaf: &str, hub: &str, filter: &str) {
        self.world.attach(id(leaf), id(hub));
        let link = self.world.newest_link();
        self.world.input(id(hub), Input::LeafRights { link, readable: vec![parse(filter)] });
        self.tell(hub, Membership::Admitted { link, invitation: Some(invitation(filter)) });
    }

    fn connect(&mut self, leaf: &str, hub: &str, filter: &str) {
        self.dial(leaf, hub, filter);
        self.world.advance(SETTLE_TIME);
    }

    fn refuse(&mut self, leaf: &str, hub: &str, invitation: Option<LeafInvitation>) {
        let (peer_id, name, reason) = (leaf.into(), leaf.into(), "no rule\nlists it".into());
        self.tell(hub, Membership::Refused { peer_id, name, invitation, reason });
        self.world.advance(SETTLE_TIME);
    }

    fn subscribe(&mut self, broker: &str) {
        for (filter, [plain, consumer, replayer]) in CLIENTS {
            self.world.await_subscribe(id(broker), plain, "plain", filter);
            self.world.await_command(id(broker), consumer, durable_subscription(filter, filter));
            self.world.await_command(id(broker), replayer, replay(filter));
        }
        self.world.advance(SETTLE_TIME);
    }

    fn publish(&mut self, leaf: &str, x: i64) {
        self.world.publish_in(Mode::Durable, id(leaf), x);
        self.world.advance(SECOND);
    }

    /// Makes a leaf lose an event that it has published offline, and then publish 100.
    fn lose_event(&mut self, leaf: &str, x: i64) {
        self.publish(leaf, x);
        let end = self.world.disks[&id(leaf)].end();
        self.publish(leaf, 100);
        evict(&mut self.world, id(leaf), end);
    }

    fn retire(&mut self, hub: &str, leaf: &str) {
        self.world.advance(SECOND);
        self.world.demand(id(hub), ADMIN, Command::RetireBroker { broker: leaf.into(), force: true });
        self.world.advance(NAP);
    }

    /// Whether each client of a broker has had a gap.
    fn gaps(&self, broker: &str) -> [[bool; 3]; 2] {
        CLIENTS.map(|(_, clients)| clients.map(|client| !self.world.gaps(id(broker), client).is_empty()))
    }

    fn stored_gaps(&mut self, broker: &str, name: &str) -> u64 {
        let show = Command::Durable { name: name.into(), command: DurableCommand::Show };
        let Reply::Durable(info) = self.world.call(id(broker), ADMIN, show) else { panic!("no subscription") };
        info.gaps
    }

    /// The gaps that one retirement causes. A leaf has a delay until it has asked its hub about the source.
    fn gaps_of_retirement(broker: &str) -> u64 {
        if ["a", "b"].contains(&broker) { 1 } else { 2 }
    }

    /// The number of gaps of a new replay.
    fn replay_gaps(&mut self, broker: &str, filter: &str) -> usize {
        self.world.command(id(broker), ADMIN, replay(filter));
        self.world.advance(4 * SETTLE_TIME);
        self.world.disconnect(id(broker), ADMIN);
        self.world.inboxes.remove(&(id(broker), ClientId(ADMIN))).expect("a reply").gaps_when_caught_up[0]
    }

    fn listed(&mut self, hub: &str, leaf: &str) -> Option<FleetBroker> {
        let Reply::Fleet(all) = self.world.call(id(hub), ADMIN, Command::ListFleet { after: None }) else {
            panic!("no roster")
        };
        all.into_iter().find(|it| it.id == id(leaf).to_string())
    }

    fn checkpoint(&mut self, broker: &str) {
        self.world.input(id(broker), Input::Stored { upto: self.world.disks[&id(broker)].end(), is_full: true });
        self.world.run();
    }

    fn problem(&mut self, broker: &str, kind: &str) -> Option<String> {
        self.world.input(id(broker), Input::Timer);
        let problems = self.world.broker(id(broker)).status_ext().problems;
        problems.into_iter().find(|it| it.kind == kind).map(|it| it.cause)
    }
}

fn replay(filter: &str) -> Command {
    Command::Replay { name: "past".into(), filter: parse(filter), since: 24 * HOUR, after: Vec::new() }
}

const ONLY_VAN: [[bool; 3]; 2] = [[true; 3], [false; 3]];
const EVERYBODY: [[bool; 3]; 2] = [[true; 3]; 2];

#[test]
fn a_retired_site_is_a_gap_only_for_the_readers_of_its_events() {
    for has_archive in [true, false] {
        let mut fleet = Fleet::with_readers(has_archive);
        fleet.world.kill(id("van"));
        for reader in READERS {
            assert_eq!([VAN, SHOP].map(|it| fleet.replay_gaps(reader, it)), [1, 0], "{reader} {has_archive}");
        }
        fleet.retire("b", "van");
        assert_eq!(READERS.map(|it| fleet.gaps(it)), [ONLY_VAN; 4], "{has_archive}");
    }
}

#[test]
fn lost_events_are_a_gap_only_for_their_readers() {
    for has_archive in [true, false] {
        let mut fleet = Fleet::with_readers(has_archive);
        fleet.world.cut(id("van"), id("a"));
        fleet.lose_event("van", 102);
        fleet.connect("van", "a", VAN);
        fleet.publish("van", 103);
        assert_eq!(READERS.map(|it| fleet.gaps(it)), [ONLY_VAN; 4], "{has_archive}");
        assert_eq!(READERS.map(|it| fleet.world.consumed(id(it), 12)), [[101, 100, 103]; 4]);
    }
}

#[test]
fn the_crash_of_a_site_with_reliable_events_is_a_gap_only_for_their_readers() {
    let mut fleet = Fleet::with_readers(true);
    fleet.world.publish_in(Mode::Reliable, id("van"), 102);
    fleet.world.advance(SETTLE_TIME);
    fleet.world.kill(id("van"));
    fleet.start("van");
    fleet.connect("van", "a", VAN);
    fleet.world.advance(NAP);
    assert_eq!(READERS.map(|it| fleet.gaps(it)), [ONLY_VAN; 4]);
}

#[test]
fn a_site_that_may_not_read_another_hears_nothing_of_it_whatever_it_subscribes_to() {
    for (has_archive, sleeps) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut fleet = Fleet::with_readers(has_archive);
        fleet.start("shop");
        fleet.connect("shop", "b", SHOP);
        fleet.world.await_subscribe(id("shop"), 1, "plain", "x < 0 OR x > 101");
        fleet.world.await_command(id("shop"), 2, durable_subscription("all", "x < 0 OR x > 101"));
        fleet.world.advance(SETTLE_TIME);
        if sleeps {
            fleet.world.cut(id("shop"), id("b"));
        }
        fleet.world.kill(id("van"));
        fleet.retire("a", "van");
        if sleeps {
            fleet.connect("shop", "b", SHOP);
        }
        fleet.world.advance(NAP);
        let gaps = [1, 2].map(|client| fleet.world.gaps(id("shop"), client).len());
        assert_eq!((gaps, fleet.problem("shop", "gap")), ([0, 0], None), "{has_archive} {sleeps}");
    }
}

#[test]
fn a_restart_neither_repeats_nor_spreads_the_gap_of_a_retired_site() {
    for (broker, has_checkpoint) in [("a", true), ("a", false), ("office", true), ("office", false)] {
        let mut fleet = Fleet::with_readers(false);
        fleet.world.kill(id("van"));
        fleet.retire("a", "van");
        if has_checkpoint {
            fleet.checkpoint(broker);
        }
        if broker == "a" {
            fleet.restart_hub("a");
        } else {
            fleet.world.kill(id(broker));
            fleet.start(broker);
        }
        fleet.connect("office", "a", "TRUE");
        fleet.world.advance(NAP);
        assert_eq!(
            [VAN, SHOP].map(|name| fleet.stored_gaps(broker, name)),
            [Fleet::gaps_of_retirement(broker), 0],
            "{broker} {has_checkpoint}"
        );
    }
}

#[test]
fn a_table_counts_the_loss_although_its_leaf_restarts_during_the_delay() {
    let mut fleet = Fleet::with_readers(true);
    let tables = [VAN, SHOP].map(|filter| (format!("{TABLE_SUBSCRIPTION_PREFIX}{filter}"), filter));
    for (name, filter) in &tables {
        fleet.world.await_command(id("office"), 31, durable_subscription(name, filter));
    }
    fleet.world.advance(SETTLE_TIME);
    fleet.world.kill(id("van"));
    fleet.world.advance(SECOND);
    fleet.world.demand(id("a"), ADMIN, Command::RetireBroker { broker: "van".into(), force: true });
    while fleet.world.gaps(id("office"), 31).is_empty() {
        fleet.world.advance(Duration::from_millis(1));
    }
    fleet.world.cut(id("office"), id("a"));
    fleet.world.advance(SECOND);
    assert_eq!(fleet.stored_gaps("office", &tables[0].0), 0);
    fleet.world.kill(id("office"));
    fleet.start("office");
    fleet.connect("office", "a", "TRUE");
    fleet.world.advance(NAP);
    assert_eq!(tables.map(|(name, _)| fleet.stored_gaps("office", &name)), [1, 0]);
}

#[test]
fn a_sleeping_reader_gets_the_gap_although_its_hub_has_copied_events_since_the_retirement() {
    let mut fleet = Fleet::with_readers(true);
    fleet.world.cut(id("depot"), id("b"));
    fleet.world.cut(id("a"), id("b"));
    fleet.publish("van", 102);
    fleet.world.cut(id("van"), id("a"));
    fleet.publish("van", 103);
    fleet.retire("b", "van");
    fleet.retire("a", "van");
    fleet.link_hubs();
    fleet.world.advance(NAP);
    fleet.connect("depot", "b", "TRUE");
    assert_eq!(fleet.world.consumed(id("depot"), 12), [101, 102]);
    assert_eq!([VAN, SHOP].map(|name| fleet.stored_gaps("depot", name)), [Fleet::gaps_of_retirement("depot"), 0]);
}

#[test]
fn a_run_without_a_known_invitation_is_a_gap_for_everybody() {
    let mut fleet = Fleet::with_readers(true);
    fleet.world.stop(id("van"));
    fleet.start("van");
    // The driver reports no admission, so the hub records no invitation.
    fleet.world.attach(id("van"), id("a"));
    fleet.world.advance(SETTLE_TIME);
    fleet.world.kill(id("van"));
    fleet.retire("a", "van");
    assert_eq!(READERS.map(|it| fleet.gaps(it)), [EVERYBODY; 4]);
}

#[test]
fn a_site_that_was_unrestricted_is_confined_from_its_next_run_on() {
    for (restarts, expected) in [(true, ONLY_VAN), (false, EVERYBODY)] {
        let mut fleet = Fleet::with_readers(true);
        fleet.world.cut(id("van"), id("a"));
        fleet.connect("van", "a", "TRUE");
        if restarts {
            fleet.world.stop(id("van"));
            fleet.start("van");
        }
        fleet.world.cut(id("van"), id("a"));
        fleet.connect("van", "a", VAN);
        fleet.publish("van", 102);
        fleet.world.kill(id("van"));
        fleet.retire("a", "van");
        assert_eq!(READERS.map(|it| fleet.gaps(it)), [expected; 4], "{restarts}");
    }
}

#[test]
fn a_wider_invitation_brings_the_gap_to_the_readers_that_were_spared() {
    for has_archive in [true, false] {
        let mut fleet = Fleet::with_readers(has_archive);
        fleet.world.kill(id("van"));
        fleet.retire("a", "van");
        fleet.world.cut(id("depot"), id("b"));
        fleet.refuse("van", "a", Some(invitation(BOTH)));
        fleet.connect("depot", "b", "TRUE");
        fleet.world.advance(NAP);
        for reader in READERS {
            let counts = [VAN, SHOP].map(|name| fleet.stored_gaps(reader, name));
            assert_eq!(counts, [Fleet::gaps_of_retirement(reader), 1], "{reader} {has_archive}");
        }
        assert_eq!(["a", "b"].map(|it| fleet.gaps(it)), [EVERYBODY; 2], "{has_archive}");
    }
}

#[test]
fn a_wider_renewal_counts_before_the_site_presents_it() {
    let mut fleet = Fleet::with_readers(true);
    fleet.tell("a", Membership::Renewals(vec![("van".into(), invitation(BOTH))]));
    fleet.world.kill(id("van"));
    fleet.retire("b", "van");
    assert_eq!(READERS.map(|it| fleet.gaps(it)), [EVERYBODY; 4]);
}

#[test]
fn a_wider_renewal_counts_although_the_hub_had_it_before_it_knew_the_site() {
    let mut fleet = Fleet::new(true);
    fleet.tell("a", Membership::Renewals(vec![("van".into(), invitation(BOTH))]));
    fleet.start("van");
    fleet.connect("van", "a", VAN);
    fleet.subscribe("a");
    fleet.publish("van", 101);
    fleet.world.kill(id("van"));
    fleet.retire("a", "van");
    assert_eq!(fleet.gaps("a"), [[true; 3]; 2]);
}

#[test]
fn a_revoked_key_cannot_spread_its_gap() {
    let mut fleet = Fleet::with_readers(true);
    fleet.world.kill(id("van"));
    fleet.tell("a", Membership::Revoked { peer_id: "van".into(), at: 2 });
    fleet.retire("a", "van");
    fleet.refuse("van", "a", None);
    fleet.world.advance(NAP);
    assert_eq!(READERS.map(|it| fleet.gaps(it)[1]), [[false; 3]; 4]);
}

#[test]
fn a_hub_that_has_not_heard_of_a_wider_invitation_spares_nobody_a_loss() {
    for (has_archive, restarts) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut fleet = Fleet::with_readers(has_archive);
        fleet.world.cut(id("van"), id("a"));
        if restarts {
            fleet.world.kill(id("van"));
            fleet.start("van");
        }
        fleet.lose_event("van", 202);
        fleet.dial("van", "a", BOTH);
        fleet.world.cut(id("a"), id("b"));
        fleet.world.advance(SETTLE_TIME);
        fleet.link_hubs();
        fleet.world.advance(NAP);
        assert_eq!(READERS.map(|it| fleet.gaps(it)[1]), [[true; 3]; 4], "{has_archive} {restarts}");
    }
}

#[test]
fn both_hubs_know_a_site_and_remember_it_across_a_restart() {
    for has_checkpoint in [true, false] {
        let mut fleet = Fleet::new(true);
        fleet.start("van");
        fleet.connect("van", "a", VAN);
        fleet.world.kill(id("van"));
        fleet.world.cut(id("a"), id("b"));
        fleet.refuse("van", "b", Some(invitation(VAN)));
        fleet.refuse("new", "a", Some(invitation(SHOP)));
        fleet.refuse("unknown", "a", None);
        fleet.link_hubs();
        for hub in ["a", "b"] {
            if has_checkpoint {
                fleet.checkpoint(hub);
            }
            fleet.world.kill(id(hub));
        }
        for hub in ["a", "b"] {
            fleet.start(hub);
            for (leaf, filter, by) in [("van", VAN, "b"), ("new", SHOP, "a")] {
                let it = fleet.listed(hub, leaf).expect("it is listed");
                let (terms, refusal) = (it.invitation.expect("an invitation"), it.last_refusal.expect("a refusal"));
                assert_eq!(
                    (&*it.name, it.peer_id.as_deref(), it.standing),
                    (leaf, Some(leaf), Some(Standing::Refused))
                );
                assert_eq!((terms.publish, terms.expires_at), (Some(parse(filter).to_string()), 365 * DAY));
                assert_eq!((refusal.hub, &*refusal.reason), (id(by).to_string(), "no rule\u{fffd}lists it"));
            }
            assert_eq!(fleet.listed(hub, "unknown"), None);
        }
        fleet.link_hubs();
        fleet.start("van");
        fleet.connect("van", "a", VAN);
        fleet.world.kill(id("van"));
        fleet.world.advance(SETTLE_TIME);
        let van = fleet.listed("b", "van").expect("it is listed");
        assert_eq!(
            (van.state, van.standing, van.last_refusal.is_some()),
            (Presence::Overdue, Some(Standing::Valid), true)
        );
    }
}

#[test]
fn a_site_that_keeps_redialling_does_not_fill_the_log() {
    let mut fleet = Fleet::new(true);
    fleet.refuse("van", "a", Some(invitation(VAN)));
    fleet.refuse("van", "b", Some(invitation(VAN)));
    let ends = |fleet: &Fleet| ["a", "b"].map(|hub| fleet.world.disks[&id(hub)].end());
    let before = ends(&fleet);
    for hub in ["a", "b"].repeat(10) {
        fleet.refuse("van", hub, Some(invitation(VAN)));
    }
    assert_eq!(ends(&fleet), before);
}

#[test]
fn one_problem_covers_all_invitations_that_need_a_renewal() {
    let mut fleet = Fleet::new(true);
    for site in ["van", "shop", "kiosk"] {
        fleet.start(site);
        fleet.connect(site, "a", VAN);
        fleet.world.kill(id(site));
    }
    fleet.world.advance(SETTLE_TIME);
    let mut on_day = |day: u64, change: Option<Membership>| {
        let now = fleet.world.now;
        fleet.world.broker(id("b")).set_wall_clock(Duration::from_secs(day * DAY), now);
        match change {
            Some(change) => fleet.tell("b", change),
            None if day == 367 => fleet.retire("b", "kiosk"),
            None => {}
        }
        let FleetStatus { expiring, expired, revoked, .. } = fleet.world.broker(id("b")).status_ext().fleet;
        ([expiring, expired, revoked], fleet.problem("b", "site_invitation_expiring").unwrap_or_default())
    };
    assert_eq!(on_day(350, None), ([0, 0, 0], String::new()));
    let (counts, cause) = on_day(352, None);
    assert!(counts == [3, 0, 0] && cause.contains("within 14 days, and those of 2 other sites"), "{counts:?} {cause}");
    assert_eq!(on_day(366, Some(Membership::Revoked { peer_id: "van".into(), at: 0 })).0, [0, 3, 0]);
    assert_eq!(on_day(366, Some(Membership::Revoked { peer_id: "van".into(), at: 1 })).0, [0, 2, 1]);
    let renewals =
        Membership::Renewals([("shop".into(), LeafInvitation { expires_at: 700 * DAY, ..invitation(VAN) })].into());
    assert_eq!(on_day(366, Some(renewals)), ([0, 1, 1], "the invitation of site 'kiosk' has expired".into()));
    assert_eq!(on_day(367, None), ([0, 0, 1], String::new()));
}

#[test]
fn the_hubs_know_the_backlog_of_a_site_on_a_slow_link() {
    let mut fleet = Fleet::new(true);
    let backlog = |fleet: &mut Fleet| fleet.listed("b", "truck").and_then(|it| it.backlog).expect("a report");
    fleet.start("truck");
    fleet.world.slow_down(id("truck"), id("a"), 2, SECOND);
    fleet.connect("truck", "a", VAN);
    fleet.world.advance(60 * SECOND);
    assert_eq!(backlog(&mut fleet), 0);
    for _ in 0..600 {
        fleet.world.publish_in(Mode::Durable, id("truck"), 101);
    }
    fleet.world.advance(70 * SECOND);
    assert!((100..600).contains(&backlog(&mut fleet)), "{}", backlog(&mut fleet));
    fleet.world.cut(id("truck"), id("a"));
    fleet.world.advance(NAP);
    assert!(backlog(&mut fleet) >= 100);
    // The hub's cursor and its archive now fetch the same events from the log.
    fleet.world.kill(id("truck"));
    fleet.start("truck");
    fleet.connect("truck", "a", VAN);
    fleet.world.advance(90 * SECOND);
    assert!((100..600).contains(&backlog(&mut fleet)), "{}", backlog(&mut fleet));
    fleet.world.advance(2 * NAP);
    assert_eq!(backlog(&mut fleet), 0);
}

/// A random schedule in which `van` changes its hub and its rights, loses events and is finally retired, while hubs and
/// readers crash or are cut off.
struct Schedule {
    fleet: Fleet,
    random: Random,
    /// The hub of each connected leaf.
    hubs: BTreeMap<&'static str, &'static str>,
    are_hubs_linked: bool,
    rights: &'static str,
    may_widen: bool,
    published: BTreeSet<i64>,
}

impl Schedule {
    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        *self.random.pick(options)
    }

    fn disconnect(&mut self, leaf: &'static str) {
        if let Some(hub) = self.hubs.remove(leaf) {
            self.fleet.world.cut(id(leaf), id(hub));
        }
    }

    fn connect(&mut self, leaf: &'static str) {
        self.disconnect(leaf);
        let hub = self.pick(&["a", "b"]);
        self.fleet.dial(leaf, hub, if leaf == "van" { self.rights } else { "TRUE" });
        self.hubs.insert(leaf, hub);
    }

    fn set_hub_link(&mut self, is_linked: bool) {
        match (std::mem::replace(&mut self.are_hubs_linked, is_linked), is_linked) {
            (false, true) => self.fleet.world.link(id("a"), id("b")),
            (true, false) => self.fleet.world.cut(id("a"), id("b")),
            _ => {}
        }
    }

    fn next_value(&mut self) -> i64 {
        let base = if self.rights == BOTH { self.pick(&[100, 200]) } else { 100 };
        let value = base + 2 + self.published.len() as i64;
        self.published.insert(value);
        value
    }

    fn step(&mut self) {
        let leaf = self.pick(&["van", "van", "office", "depot"]);
        match self.random.below(10) {
            0 | 1 => {
                let x = self.next_value();
                self.fleet.world.publish_in(Mode::Durable, id("van"), x);
            }
            2 => {
                self.disconnect("van");
                let x = self.next_value();
                self.fleet.lose_event("van", x);
                self.connect("van");
            }
            3 => self.disconnect(leaf),
            4 | 5 => self.connect(leaf),
            6 => self.set_hub_link(!self.are_hubs_linked),
            7 => {
                let broker = self.pick(&["a", "b", "van", "office", "depot"]);
                self.fleet.world.kill(id(broker));
                self.fleet.start(broker);
                self.hubs.retain(|leaf, hub| *leaf != broker && *hub != broker);
                self.are_hubs_linked &= !["a", "b"].contains(&broker);
            }
            8 if self.may_widen => {
                self.rights = self.pick(&[VAN, BOTH]);
                self.connect("van");
                // A hub that crashes before it has stored an invitation has never known it.
                self.fleet.world.advance(Duration::from_millis(5));
            }
            _ => self.fleet.world.drop_frames_in_flight(),
        }
        let pause = self.pick(&[1, 15, 45, 200, 5_000]);
        self.fleet.world.advance(Duration::from_millis(pause));
    }

    /// Returns the durable subscriptions that lack an event without a gap, or have a gap without a cause.
    fn play(seed: u64) -> Vec<String> {
        let mut it = Schedule {
            fleet: Fleet::with_readers(!seed.is_multiple_of(4)),
            random: Random(seed),
            hubs: [("van", "a"), ("office", "a"), ("depot", "b")].into(),
            are_hubs_linked: true,
            rights: VAN,
            may_widen: !seed.is_multiple_of(3),
            published: BTreeSet::new(),
        };
        for _ in 0..25 {
            it.step();
        }
        it.disconnect("van");
        it.fleet.world.kill(id("van"));
        it.fleet.world.advance(SETTLE_TIME);
        let hub = it.pick(&["a", "b"]);
        it.fleet.retire(hub, "van");
        it.set_hub_link(true);
        it.fleet.world.advance(SETTLE_TIME);
        it.fleet.retire(hub, "van");
        it.connect("office");
        it.connect("depot");
        it.fleet.world.advance(NAP);
        let mut faults = Vec::new();
        for (reader, (name, [_, consumer, _])) in
            READERS.into_iter().flat_map(|it| CLIENTS.map(|clients| (it, clients)))
        {
            it.fleet.world.await_command(id(reader), consumer, durable_subscription(name, name));
            it.fleet.world.advance(SETTLE_TIME);
            let received = it.fleet.world.consumed(id(reader), consumer);
            let wanted = it.published.iter().filter(|x| parse(name).matches(&event("x", **x)));
            let missing: Vec<_> = wanted.filter(|x| !received.contains(x)).collect();
            let gaps = it.fleet.world.gaps(id(reader), consumer);
            let has_false_gap = name == SHOP && !it.may_widen && gaps.iter().any(Gap::is_unreachable);
            if !missing.is_empty() && gaps.is_empty() || has_false_gap {
                faults.push(format!("seed {seed}: '{name}' at {reader} lacks {missing:?}, and has the gaps {gaps:?}"));
            }
        }
        faults
    }
}

#[test]
fn under_faults_and_changing_rights_every_event_is_delivered_or_reported() {
    let first = seed(0);
    assert_eq!((first..first + 60).flat_map(Schedule::play).collect::<Vec<_>>(), Vec::<String>::new());
}
