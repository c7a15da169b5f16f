//! Client ids that belong to a site.

use super::network::leaf;
use super::*;
use crate::support::{HOUR, event};

const ID: &str = r#"mqtt "" "telegraf""#;

fn site(world: &mut World, name: &str, parent: BrokerId) -> BrokerId {
    world.config.client_ids = ClientIds::Site;
    let site = leaf(world, name, parent);
    world.config.client_ids = ClientIds::Network;
    site
}

fn problems(world: &mut World, broker: BrokerId) -> Vec<String> {
    world.input(broker, Input::ClientDisconnected { client: ClientId(99) });
    world.broker(broker).status_ext().problems.into_iter().map(|problem| problem.kind).collect()
}

#[test]
fn each_site_has_its_own_client_ids_but_shares_other_names() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let brokers = [hub, site(&mut world, "north", hub), site(&mut world, "south", hub)];
    world.crossings.clear();
    for name in [ID, &format!("mqtt {}", "0f".repeat(32))] {
        let holders = brokers.map(|broker| Holder::resume(&mut world, broker, name));
        world.advance(5 * SECOND);
        assert!(holders.iter().all(|it| !it.is_present(&world) && it.notice(&mut world).is_none()));
    }
    assert_eq!(world.crossings, []);
    let members = brokers.map(|broker| Holder::open(&mut world, broker, "g $share 1", OpenMode::Shared, persistent()));
    assert_eq!(members.map(|it| it.state(&world).unwrap().home), [hub; 3]);
}

#[test]
fn a_site_with_a_silent_uplink_opens_sessions_at_once_also_at_its_lower_leaves() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let top = site(&mut world, "top", hub);
    let lower = leaf(&mut world, "lower", top);
    Holder::resume(&mut world, lower, ID).release(&mut world);
    world.cut(top, hub);
    world.attach(top, hub);
    world.advance(SECOND);
    assert!(!Holder::resume(&mut world, hub, ID).is_present(&world));
    world.mute(top, hub);
    Holder::claim(&mut world, top, "g $share 1", OpenMode::Shared, persistent());
    world.advance(20 * SECOND);
    let claims = [(top, ID), (top, r#"mqtt "" "a""#), (lower, r#"mqtt "" "b""#)]
        .map(|(broker, name)| Holder::claim(&mut world, broker, name, OpenMode::Resume, persistent()));
    world.advance(SECOND / 10);
    assert_eq!(claims.map(|claim| claim.is_present(&world)), [true, false, false]);
}

#[test]
fn a_session_keeps_its_queue_while_the_setting_is_switched_on_and_off() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let edge = leaf(&mut world, "edge", hub);
    let holder = Holder::resume(&mut world, edge, ID);
    holder.update(&mut world, subscribe("all", "x > 0"));
    holder.release(&mut world);
    world.kill(edge);
    publish(&mut world, hub, Mode::Durable, event("x", 1));
    site(&mut world, "edge", hub);
    let holder = Holder::resume(&mut world, edge, ID);
    world.advance(5 * SECOND);
    assert_eq!(holder.take(&mut world), [(1, 1)]);
    holder.release(&mut world);
    let other = Holder::resume(&mut world, hub, ID);
    assert!(!other.is_present(&world), "the site has withdrawn the name");
    other.release(&mut world);

    world.kill(edge);
    leaf(&mut world, "edge", hub);
    world.advance(HOUR);
    assert_eq!([hub, edge].map(|broker| world.broker(broker).status_ext().sessions), [1, 0]);
    let merged = Holder::resume(&mut world, edge, ID);
    world.advance(SECOND);
    assert_eq!(merged.take(&mut world), [(1, 1)]);
}

#[test]
fn a_session_outside_a_new_site_neither_blocks_its_client_nor_ends() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let edge = leaf(&mut world, "edge", hub);
    for broker in [hub, edge] {
        Holder::resume(&mut world, broker, ID).release(&mut world);
    }
    world.kill(edge);
    site(&mut world, "edge", hub);
    assert!(!Holder::resume(&mut world, edge, ID).is_present(&world));
    assert!(Holder::resume(&mut world, hub, ID).is_present(&world));
}

#[test]
fn the_wills_of_a_restarted_site_do_not_wait_for_its_parent() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let edge = site(&mut world, "edge", hub);
    Holder::open(&mut world, edge, ID, OpenMode::Clean, with_will());
    world.kill(edge);
    world.config.client_ids = ClientIds::Site;
    world.start_leaf_with_log("edge");
    let watcher = watch(&mut world, edge);
    world.advance(4 * SECOND);
    assert_eq!(watcher.notice(&mut world), Some(SessionNotice::Due(vec![ID.into()])));
}

#[test]
fn repeated_evictions_and_a_silent_uplink_are_problems_without_the_setting() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let [north, south] = ["north", "south"].map(|name| leaf(&mut world, name, hub));
    for _ in 0..5 {
        assert!(problems(&mut world, north).is_empty());
        for broker in [north, south] {
            Holder::open(&mut world, broker, ID, OpenMode::Clean, SessionChange::default());
        }
    }
    assert_eq!(problems(&mut world, north), ["client_id_conflict"]);
    world.advance(HOUR);
    world.mute(north, hub);
    Holder::claim(&mut world, north, ID, OpenMode::Clean, SessionChange::default());
    world.advance(8 * SECOND);
    assert_eq!(problems(&mut world, north), ["connects_delayed"]);
}

fn records_often(world: &mut World, broker: BrokerId) -> bool {
    let now = world.now;
    world.broker(broker).idle_record_interval(now).is_none()
}

#[test]
fn an_idle_site_appends_nothing_and_its_sessions_never_expire_early() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let (edge, plain) = (site(&mut world, "edge", hub), leaf(&mut world, "plain", hub));
    assert_eq!([hub, edge, plain].map(|it| records_often(&mut world, it)), [true, false, false]);
    for broker in [edge, plain] {
        let holder = Holder::resume(&mut world, broker, ID);
        holder.update(&mut world, subscribe("all", "x > 0"));
        holder.update(&mut world, change(|it| it.alarm = Some(Some(HOUR))));
    }
    world.advance(60 * SECOND);
    assert_eq!([edge, plain].map(|it| records_often(&mut world, it)), [false, true]);
    let end = world.disks[&edge].end();
    world.advance(HOUR);
    assert_eq!(world.disks[&edge].end(), end);

    world.kill(edge);
    world.disks.get_mut(&edge).unwrap().measured_downtime = Some(3 * HOUR);
    site(&mut world, "edge", hub);
    let idle = Holder::resume(&mut world, edge, ID).state(&world).unwrap().idle;
    assert_eq!(idle.as_secs() / 60, 0);
}

#[test]
fn a_site_s_downtime_does_not_count_for_a_device_that_had_disconnected() {
    let mut world = World::new();
    let [hub] = cores(&mut world);
    let edge = site(&mut world, "edge", hub);
    let holder = Holder::resume(&mut world, edge, ID);
    holder.update(&mut world, change(|it| it.alarm = Some(Some(HOUR))));
    holder.release(&mut world);
    for _ in 0..2 {
        world.advance(600 * SECOND);
        publish(&mut world, edge, Mode::Durable, event("x", 1));
        world.advance(SECOND);
        world.kill(edge);
        world.disks.get_mut(&edge).unwrap().measured_downtime = Some(240 * HOUR);
        site(&mut world, "edge", hub);
    }
    let idle = Holder::resume(&mut world, edge, ID).state(&world).unwrap().idle;
    assert_eq!(idle.as_secs() / 60, 20);
}

#[test]
fn an_expiry_with_waiting_messages_is_a_problem_only_if_a_limit_has_cut_the_session_short() {
    let expired = Event::builder().attribute("x", 1).attribute("enroute.ttl", 1).build().unwrap();
    let cases = [
        (expired, OpenMode::Maintain, true, 0),
        (event("x", 1), OpenMode::Maintain, true, 1),
        (event("x", 1), OpenMode::Maintain, false, 1),
        (event("x", 1), OpenMode::Resume, true, 1),
    ];
    for (waiting, mode, is_cut_short, lost) in cases {
        let mut world = World::new();
        let [hub] = cores(&mut world);
        let holder = Holder::resume(&mut world, hub, ID);
        holder.update(&mut world, subscribe("all", "x > 0"));
        holder.update(&mut world, change(|it| it.alarm = Some(Some(HOUR / 2))));
        holder.release(&mut world);
        publish(&mut world, hub, Mode::Durable, waiting);
        world.advance(HOUR);
        let gateway = Holder::open(&mut world, hub, ID, mode, SessionChange::default());
        let deletion = change(|it| it.alarm = is_cut_short.then_some(Some(HOUR / 2)));
        assert_eq!(gateway.call(&mut world, SessionCommand::Delete(deletion)), Some(Reply::Stored));
        let status = world.broker(hub).status_ext();
        assert_eq!((status.counters.session_expired, status.counters.session_dropped), (lost, 0));
        let kinds: Vec<_> = status.problems.iter().map(|it| &*it.kind).collect();
        assert_eq!(kinds, Vec::from_iter((is_cut_short && lost > 0).then_some("session_expired")));
    }
}

#[test]
fn a_leaf_records_its_running_time_until_its_events_have_expired() {
    for has_checkpoint in [false, true] {
        let mut world = World::new();
        let [hub] = cores(&mut world);
        let edge = site(&mut world, "edge", hub);
        publish(&mut world, edge, Mode::Durable, event("enroute.ttl", 400));
        world.advance(SECOND);
        world.input(edge, Input::Stored { upto: world.disks[&edge].end(), is_full: has_checkpoint });
        world.kill(edge);
        site(&mut world, "edge", hub);
        for expected in [true, false] {
            world.advance(300 * SECOND);
            assert_eq!(records_often(&mut world, edge), expected);
        }
    }
}
