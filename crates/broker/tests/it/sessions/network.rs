//! Claims across brokers and leaves.

use super::*;
use crate::support::{HOUR, event};

pub(super) fn leaf(world: &mut World, name: &str, parent: BrokerId) -> BrokerId {
    let leaf = world.start_leaf_with_log(name);
    watch(world, leaf);
    world.attach(leaf, parent);
    world.advance(SECOND);
    leaf
}

fn rejection(reply: Option<Reply>) -> Option<RejectionKind> {
    let Some(Reply::Refused(refusal)) = reply else { return None };
    refusal.rejection().map(|rejection| rejection.kind)
}

#[test]
fn a_session_at_a_nested_leaf_is_taken_over_from_a_leaf_of_another_broker() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    let (site, other) = (leaf(&mut world, "site", a), leaf(&mut world, "other", b));
    let home = leaf(&mut world, "home", site);
    let old = Holder::resume(&mut world, home, "s");
    old.update(&mut world, subscribe("all", "x > 0"));
    publish(&mut world, b, Mode::Durable, event("x", 1));
    world.advance(2 * SECOND);
    let new = Holder::claim(&mut world, other, "s", OpenMode::Resume, persistent());
    world.advance(SECOND);
    assert_eq!(old.notice(&mut world), Some(SessionNotice::TakenOver { handle: 1, is_clean: false }));
    assert_eq!(new.state(&world), None, "it waits for the release");
    old.release(&mut world);
    assert_eq!(new.state(&world).map(|it| (it.is_present, it.home)), Some((true, home)));
    new.update(&mut world, change(|it| it.publish = Some(event("x", 2))));
    assert_eq!(new.take(&mut world), [(1, 1), (2, 2)]);
    world.cut(site, a);
    world.advance(SECOND);
    assert!(matches!(new.notice(&mut world), Some(SessionNotice::Ended { .. })));
}

#[test]
fn a_holder_that_does_not_release_is_fenced() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    let old = Holder::open(&mut world, a, "s", OpenMode::Clean, with_will());
    let new = Holder::open(&mut world, b, "s", OpenMode::Clean, SessionChange::default());
    assert!(matches!(old.notice(&mut world), Some(SessionNotice::Ended { reason: Refusal::TakenOver { .. }, .. })));
    let will = change(|it| it.publish = Some(event("x", 1)));
    assert!(matches!(old.call(&mut world, SessionCommand::Release(will)), Some(Reply::Refused(_))));
    assert_eq!(new.state(&world).map(|it| (it.is_present, it.entries.len())), Some((false, 1)));
    assert_eq!([a, b].map(|broker| world.broker(broker).status_ext().sessions), [0, 1]);
}

#[test]
fn concurrent_claims_of_a_new_name_create_one_session() {
    let mut world = World::new();
    let brokers: [_; 3] = cores(&mut world);
    let claims = brokers.map(|broker| Holder::claim(&mut world, broker, "s", OpenMode::Resume, persistent()));
    world.advance(8 * SECOND);
    assert_eq!(claims.iter().filter(|claim| !claim.is_present(&world)).count(), 1);
    assert_eq!(claims.iter().filter(|claim| claim.notice(&mut world).is_none()).count(), 1);
}

#[test]
fn an_unreachable_home_blocks_only_its_sessions_until_a_clean_start() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    Holder::resume(&mut world, a, "s").release(&mut world);
    world.kill(a);
    world.kill(b);
    world.start_with_log("core1");
    let (blocked, unrelated) =
        ["s", "t"].map(|name| Holder::claim(&mut world, b, name, OpenMode::Resume, persistent())).into();
    world.advance(SECOND / 10);
    assert!(!unrelated.is_present(&world));
    world.advance(9 * SECOND);
    assert_eq!(blocked.reply(&world, blocked.opening), None);
    world.advance(2 * SECOND);
    assert_eq!(rejection(blocked.reply(&world, blocked.opening)), Some(RejectionKind::HomeUnreachable));
    // The old session must end although its successor has ended first.
    Holder::open(&mut world, b, "s", OpenMode::Clean, SessionChange::default()).release(&mut world);
    world.start_with_log("core0");
    world.link(a, b);
    world.advance(SECOND);
    assert_eq!(world.broker(a).status_ext().sessions, 0);
    assert!(!Holder::resume(&mut world, a, "s").is_present(&world));
}

#[test]
fn a_broker_that_returns_reports_only_the_sessions_that_have_not_moved() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    for name in ["moved", "dead"] {
        Holder::open(&mut world, a, name, OpenMode::Clean, with_will());
    }
    world.kill(a);
    Holder::open(&mut world, b, "moved", OpenMode::Clean, with_will());
    world.start_with_log("core0");
    let watcher = watch(&mut world, a);
    world.advance(60 * SECOND);
    assert_eq!(watcher.notice(&mut world), None, "the other broker has not answered");
    world.link(a, b);
    world.advance(SECOND);
    assert_eq!(watcher.notice(&mut world), Some(SessionNotice::Due(vec!["dead".into()])));
}

#[test]
fn a_broker_that_returns_waits_for_its_leaf_but_not_for_long() {
    for (returns, expected) in [(true, &["dead"][..]), (false, &["dead", "moved"])] {
        let mut world = World::new();
        let [a] = cores(&mut world);
        let site = leaf(&mut world, "site", a);
        for name in ["moved", "dead"] {
            Holder::open(&mut world, a, name, OpenMode::Clean, with_will());
        }
        world.advance(SECOND);
        world.kill(a);
        Holder::open(&mut world, site, "moved", OpenMode::Clean, with_will());
        world.start_with_log("core0");
        let watcher = watch(&mut world, a);
        world.advance(20 * SECOND);
        if returns {
            world.attach(site, a);
        }
        world.advance(if returns { SECOND } else { 21 * SECOND });
        assert_eq!(
            watcher.notice(&mut world),
            Some(SessionNotice::Due(expected.iter().map(|it| (*it).into()).collect()))
        );
    }
}

#[test]
fn the_holders_of_a_shared_session_take_turns_and_inherit_unacknowledged_events() {
    let mut world = World::new();
    let brokers: [_; 2] = cores(&mut world);
    let [first, second] = brokers.map(|broker| Holder::open(&mut world, broker, "s", OpenMode::Shared, persistent()));
    second.update(&mut world, subscribe("all", "x > 0"));
    for x in 1..=4 {
        publish(&mut world, brokers[0], Mode::Durable, event("x", x));
    }
    world.advance(SECOND);
    assert_eq!([first, second].map(|holder| holder.take(&mut world)), [[(1, 1), (3, 3)], [(2, 2), (4, 4)]]);
    second.update(&mut world, change(|it| it.ack = vec![2]));
    second.release(&mut world);
    assert_eq!(first.take(&mut world), [(4, 4)]);
}

#[test]
fn a_leaf_hears_nothing_of_other_claims_and_idle_links_carry_nothing() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    let site = leaf(&mut world, "site", a);
    Holder::resume(&mut world, site, "own").release(&mut world);
    world.crossings.clear();
    for (broker, name) in [(a, "s"), (b, "s"), (b, "t")] {
        Holder::resume(&mut world, broker, name).release(&mut world);
    }
    assert!(world.crossings.iter().all(|(from, to, _)| ![from, to].contains(&&site)));
    world.crossings.clear();
    world.advance(HOUR);
    assert_eq!(world.crossings, []);
}

#[test]
fn a_leaf_with_a_silent_uplink_still_opens_sessions_and_the_later_claim_wins() {
    let mut world = World::new();
    let [a] = cores(&mut world);
    let site = leaf(&mut world, "site", a);
    let old = Holder::open(&mut world, a, "s", OpenMode::Clean, with_will());
    world.mute(site, a);
    let new = Holder::claim(&mut world, site, "s", OpenMode::Clean, with_will());
    world.advance(8 * SECOND);
    assert!(!new.is_present(&world));
    world.cut(site, a);
    world.attach(site, a);
    world.advance(SECOND);
    assert!(matches!(old.notice(&mut world), Some(SessionNotice::Ended { .. })));
    assert_eq!(new.notice(&mut world), None);
}

#[test]
fn a_leaf_with_a_silent_uplink_resumes_its_own_sessions_and_replaces_no_other() {
    let mut world = World::new();
    let [a] = cores(&mut world);
    let site = leaf(&mut world, "site", a);
    for (home, name) in [(a, "other"), (site, "own")] {
        Holder::resume(&mut world, home, name).release(&mut world);
    }
    world.mute(site, a);
    let [other, own] =
        ["other", "own"].map(|name| Holder::claim(&mut world, site, name, OpenMode::Resume, persistent()));
    world.advance(12 * SECOND);
    assert!(own.is_present(&world));
    assert_eq!(rejection(other.reply(&world, other.opening)), Some(RejectionKind::HomeUnreachable));
}

#[test]
fn a_restricted_leaf_cannot_take_a_session() {
    let mut world = World::new();
    let [a] = cores(&mut world);
    let holder = Holder::resume(&mut world, a, "s");
    let restricted = leaf(&mut world, "restricted", a);
    let link = LinkId(world.status(a).leaves[0].link);
    world.input(a, Input::LeafTrust { link, is_restricted: true });
    let claim = Holder::claim(&mut world, restricted, "s", OpenMode::Resume, persistent());
    world.advance(SECOND / 10);
    assert!(!claim.is_present(&world));
    assert_eq!(holder.notice(&mut world), None);
}

#[test]
fn a_home_that_stays_away_for_a_month_is_forgotten() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    Holder::resume(&mut world, a, "s").release(&mut world);
    world.kill(a);
    world.advance(29 * 24 * HOUR);
    let blocked = Holder::claim(&mut world, b, "s", OpenMode::Resume, persistent());
    world.advance(2 * 24 * HOUR);
    assert_eq!(rejection(blocked.reply(&world, blocked.opening)), Some(RejectionKind::HomeUnreachable));
    assert!(!Holder::resume(&mut world, b, "s").is_present(&world));
}

#[test]
fn a_claim_continues_as_soon_as_routes_avoid_a_paused_broker() {
    let mut world = World::new();
    let [a, paused, b] = cores(&mut world);
    world.cut(a, b);
    world.link_with_cost(a, b, 1_000_000);
    world.advance(5 * SECOND);
    world.mute(a, paused);
    world.mute(b, paused);
    let claim = Holder::claim(&mut world, a, "s", OpenMode::Resume, persistent());
    world.advance(7 * SECOND);
    assert_eq!(claim.state(&world), None);
    world.kill(paused);
    world.advance(2 * SECOND);
    assert!(!claim.is_present(&world));
}

#[test]
fn a_claim_needs_no_second_attempt_when_the_silent_broker_becomes_unreachable() {
    let mut world = World::new();
    let [a, paused] = cores(&mut world);
    world.mute(a, paused);
    let claim = Holder::claim(&mut world, a, "s", OpenMode::Resume, persistent());
    world.advance(7 * SECOND / 2);
    assert_eq!(claim.state(&world), None);
    world.kill(paused);
    world.advance(Duration::from_millis(24));
    assert!(!claim.is_present(&world));
}

#[test]
fn retiring_a_nested_leaf_frees_its_sessions_at_every_broker() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    let [depot, van] = ["depot", "van"].map(|name| world.start_leaf_with_log(name));
    for (leaf, parent) in [(depot, a), (van, depot)] {
        world.attach(leaf, parent);
        world.advance(SECOND);
    }
    Holder::resume(&mut world, van, "s").release(&mut world);
    world.kill(van);
    let blocked = Holder::claim(&mut world, depot, "s", OpenMode::Resume, persistent());
    world.advance(60 * SECOND);
    assert_eq!(rejection(blocked.reply(&world, blocked.opening)), Some(RejectionKind::HomeUnreachable));
    world.demand(b, 1, Command::RetireBroker { broker: "van".into(), force: true });
    world.advance(SECOND);
    assert!(!Holder::resume(&mut world, depot, "s").is_present(&world));
}
