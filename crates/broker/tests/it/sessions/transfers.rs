//! A superseded session hands its subscriptions and its queue to the session that has won.

use super::network::leaf;
use super::*;
use crate::support::{durable_subscription, event};

/// Creates the durable subscription in which release 0.1.1 stored a session's messages.
fn subscribe_as_before(world: &mut World, broker: BrokerId, filter: &str) {
    let command = durable_subscription("old", filter);
    world.input(broker, Input::Command { client: ClientId(1), request: RequestId(1), command });
    world.input(broker, Input::ClientDisconnected { client: ClientId(1) });
    world.advance(SECOND);
}

/// Converts that subscription, without waiting for the network.
fn convert(world: &mut World, broker: BrokerId, filter: &str) {
    let importer = Holder::open(world, broker, "s", OpenMode::Import, persistent());
    let mut adopt = subscribe(filter, filter);
    adopt.adopt = vec!["old".into()];
    importer.update(world, adopt);
    importer.release(world);
}

fn publish_all(world: &mut World, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
    for x in values {
        publish(world, broker, Mode::Durable, event("x", x));
    }
    world.advance(SECOND);
}

/// Creates a session whose stamp is above that of any import.
fn visit(world: &mut World, broker: BrokerId, mode: OpenMode, filter: &str) -> Holder {
    let holder = Holder::open(world, broker, "s", mode, persistent());
    holder.update(world, subscribe(filter, filter));
    holder
}

/// Takes and acknowledges everything that arrives.
fn drain(world: &mut World, holder: Holder) -> Vec<i64> {
    let mut all = Vec::new();
    loop {
        world.advance(SECOND);
        let (ack, values): (Vec<_>, Vec<_>) = holder.take(world).into_iter().unzip();
        if ack.is_empty() {
            return all;
        }
        holder.update(world, change(|it| it.ack = ack));
        all.extend(values);
    }
}

fn resume_and_drain(world: &mut World, broker: BrokerId) -> Vec<i64> {
    world.advance(5 * SECOND);
    let holder = Holder::resume(world, broker, "s");
    drain(world, holder)
}

/// The number of sessions at these brokers, and of the events that they have reported as lost.
fn totals(world: &mut World, brokers: &[BrokerId]) -> (u64, u64) {
    let status: Vec<_> = brokers.iter().map(|broker| world.broker(*broker).status_ext()).collect();
    (status.iter().map(|it| it.sessions).sum(), status.iter().map(|it| it.counters.session_dropped).sum())
}

#[test]
fn two_imported_sessions_become_one_with_each_event_once_and_in_order() {
    for order in [[0, 1], [1, 0]] {
        let mut world = World::new();
        let (brokers, filters) = (cores::<2>(&mut world), ["x < 4", "x > 2"]);
        for index in order {
            subscribe_as_before(&mut world, brokers[index], filters[index]);
        }
        for x in 1..=6 {
            publish_all(&mut world, brokers[x as usize % 2], [x]);
        }
        for index in order {
            convert(&mut world, brokers[index], filters[index]);
        }
        publish_all(&mut world, brokers[0], [0, 7]);
        assert_eq!(resume_and_drain(&mut world, brokers[0]), [1, 2, 3, 4, 5, 6, 0, 7], "{order:?}");
        assert_eq!(totals(&mut world, &brokers), (1, 0));
    }
}

#[test]
fn a_converted_backlog_joins_a_newer_session_and_survives_its_restart() {
    for (old_home, new_home) in [(0, 1), (2, 1), (0, 3), (2, 3)] {
        let mut world = World::new();
        let [a, b] = cores(&mut world);
        let brokers = [a, b, leaf(&mut world, "below a", a), leaf(&mut world, "below b", b)];
        subscribe_as_before(&mut world, brokers[old_home], "x > 0");
        publish_all(&mut world, a, 1..=1_100);
        visit(&mut world, brokers[new_home], OpenMode::Resume, "x > 0").release(&mut world);
        publish_all(&mut world, a, 1_101..=1_110);
        convert(&mut world, brokers[old_home], "x > 0");
        world.advance(5 * SECOND);
        assert_eq!(totals(&mut world, &brokers), (1, 0));
        if new_home == 1 {
            world.kill(b);
            world.start_with_log("core1");
            world.link(a, b);
        }
        assert_eq!(resume_and_drain(&mut world, a), Vec::from_iter(1..=1_110), "from {old_home} to {new_home}");
    }
}

#[test]
fn a_connected_client_is_disconnected_only_for_subscriptions_that_it_lacks() {
    for filter in ["x > 0", "x > 100"] {
        let mut world = World::new();
        let [a, b] = cores(&mut world);
        subscribe_as_before(&mut world, a, "x > 0");
        publish_all(&mut world, a, [1, 2]);
        let mut holder = visit(&mut world, b, OpenMode::Resume, filter);
        convert(&mut world, a, "x > 0");
        assert_eq!(holder.notice(&mut world).is_some(), filter != "x > 0");
        if filter != "x > 0" {
            holder = Holder::resume(&mut world, b, "s");
        }
        publish_all(&mut world, a, [3]);
        assert_eq!(drain(&mut world, holder), [1, 2, 3]);
    }
}

#[test]
fn a_clean_start_discards_the_converted_backlog_and_that_is_counted() {
    let mut world = World::new();
    let [a, b] = cores(&mut world);
    subscribe_as_before(&mut world, a, "x > 0");
    publish_all(&mut world, a, [1, 2]);
    visit(&mut world, b, OpenMode::Clean, "x > 0").release(&mut world);
    convert(&mut world, a, "x > 0");
    let holder = Holder::resume(&mut world, b, "s");
    assert_eq!((drain(&mut world, holder), holder.state(&world).unwrap().entries.len()), (vec![], 1));
    assert_eq!(totals(&mut world, &[a, b]), (1, 2));
}

#[test]
fn a_superseded_session_waits_for_the_events_of_an_unreachable_source() {
    let mut world = World::new();
    let [a, b, source] = cores(&mut world);
    subscribe_as_before(&mut world, a, "x > 0");
    publish_all(&mut world, source, [1]);
    world.cut(source, a);
    world.cut(source, b);
    publish_all(&mut world, source, [2]);
    world.advance(60 * SECOND);
    let holder = visit(&mut world, b, OpenMode::Resume, "x > 0");
    convert(&mut world, a, "x > 0");
    assert_eq!(drain(&mut world, holder), [1]);
    publish_all(&mut world, a, [3]);
    assert_eq!((drain(&mut world, holder), totals(&mut world, &[a, b])), (vec![3], (2, 0)));
    world.link(source, a);
    world.link(source, b);
    world.advance(5 * SECOND);
    assert_eq!((drain(&mut world, holder), totals(&mut world, &[a, b])), (vec![2], (1, 0)));
}

#[test]
fn a_transfer_survives_a_crash_of_either_home_at_any_moment() {
    for (crashed, delay) in (0..2).flat_map(|crashed| (0..12).map(move |delay| (crashed, delay))) {
        let mut world = World::new();
        let brokers @ [a, b] = cores(&mut world);
        subscribe_as_before(&mut world, a, "x > 0");
        publish_all(&mut world, a, [1, 2]);
        visit(&mut world, b, OpenMode::Resume, "x > 0").release(&mut world);
        publish_all(&mut world, a, [3]);
        world.cut(a, b);
        convert(&mut world, a, "x > 0");
        world.link(a, b);
        world.advance(delay * SECOND / 200);
        world.kill(brokers[crashed]);
        world.start_with_log(&format!("core{crashed}"));
        world.link(a, b);
        assert_eq!(resume_and_drain(&mut world, a), [1, 2, 3], "broker {crashed} after {delay} steps");
        assert_eq!(totals(&mut world, &brokers), (1, 0));
    }
}

#[test]
fn a_converted_session_that_is_resumed_in_a_partition_inherits_from_the_newer_one() {
    let mut world = World::new();
    let [a] = cores(&mut world);
    let site = leaf(&mut world, "site", a);
    subscribe_as_before(&mut world, site, "x > 0");
    publish_all(&mut world, a, [1]);
    visit(&mut world, a, OpenMode::Resume, "x < 0").release(&mut world);
    publish_all(&mut world, a, [-1]);
    world.cut(site, a);
    world.advance(60 * SECOND);
    convert(&mut world, site, "x > 0");
    Holder::resume(&mut world, site, "s").release(&mut world);
    world.attach(site, a);
    assert_eq!(resume_and_drain(&mut world, a), [1, -1]);
    // Both sessions have been claimed, so the older one stays for an aftermath.
    world.advance(3_600 * SECOND);
    assert_eq!(totals(&mut world, &[a, site]), (1, 0));
}

#[test]
fn a_superseded_session_waits_for_an_absent_site_whose_stream_is_unknown() {
    for is_at_leaf in [false, true] {
        let mut world = World::new();
        // A session counts as claimed only with a realistic clock.
        world.advance(100 * 86_400 * SECOND);
        let [hub] = cores(&mut world);
        let [site, van] = ["site", "van"].map(|name| leaf(&mut world, name, hub));
        visit(&mut world, if is_at_leaf { site } else { hub }, OpenMode::Resume, "x > 0").release(&mut world);
        world.cut(van, hub);
        publish_all(&mut world, van, [1]);
        world.advance(600 * SECOND);
        let other = world.start_with_log("other");
        world.advance(60 * SECOND);
        visit(&mut world, other, OpenMode::Resume, "x > 100").release(&mut world);
        world.link(other, hub);
        world.advance(3_600 * SECOND);
        world.attach(van, hub);
        world.advance(900 * SECOND);
        assert_eq!(totals(&mut world, &[hub, site, other]), (1, 0));
        assert_eq!(resume_and_drain(&mut world, other), [1], "at a leaf: {is_at_leaf}");
    }
}

/// A hub with a session for `x > 0`, and its leaf. A session counts as claimed only with a realistic clock.
fn hub_with_session(world: &mut World) -> [BrokerId; 2] {
    world.advance(100 * 86_400 * SECOND);
    let [hub] = cores(world);
    let van = leaf(world, "van", hub);
    visit(world, hub, OpenMode::Resume, "x > 0").release(world);
    [hub, van]
}

/// Starts a broker at which the client gets a second session, and connects it to the hub.
fn supersede_from_elsewhere(world: &mut World, hub: BrokerId) -> BrokerId {
    world.advance(600 * SECOND);
    let other = world.start_with_log("other");
    world.advance(60 * SECOND);
    visit(world, other, OpenMode::Resume, "x > 100").release(world);
    world.link(other, hub);
    world.advance(5 * SECOND);
    other
}

#[test]
fn an_event_that_both_sessions_receive_after_a_transfer_is_delivered_once() {
    let mut world = World::new();
    let [hub, van] = hub_with_session(&mut world);
    let other = supersede_from_elsewhere(&mut world, hub);
    let holder = Holder::resume(&mut world, other, "s");
    for (x, source) in (1..).zip([hub, van, other, van]) {
        publish_all(&mut world, source, [x]);
        assert_eq!(drain(&mut world, holder), [x]);
    }
    world.cut(other, hub);
    publish_all(&mut world, other, [5]);
    publish_all(&mut world, van, [6]);
    assert_eq!(drain(&mut world, holder), [5]);
    world.link(other, hub);
    assert_eq!(totals(&mut world, &[hub, other]), (2, 0));
    world.advance(900 * SECOND);
    assert_eq!((drain(&mut world, holder), totals(&mut world, &[hub, other])), (vec![6], (1, 0)));
}

#[test]
fn a_winner_that_stops_being_persistent_after_a_transfer_causes_no_loss() {
    let mut world = World::new();
    let [hub, van] = hub_with_session(&mut world);
    let other = supersede_from_elsewhere(&mut world, hub);
    let holder = Holder::resume(&mut world, other, "s");
    holder.update(&mut world, change(|it| it.is_persistent = Some(false)));
    publish_all(&mut world, van, [1]);
    assert_eq!((drain(&mut world, holder), totals(&mut world, &[hub, other])), (vec![1], (1, 0)));
}

#[test]
fn sessions_merge_and_resume_during_a_shortage_of_memory() {
    let mut world = World::new();
    let (brokers, filters) = (cores::<2>(&mut world), ["x < 4", "x > 2"]);
    for (broker, filter) in brokers.into_iter().zip(filters) {
        subscribe_as_before(&mut world, broker, filter);
        world.broker(broker).set_reached_memory_limit(Some(64 << 20));
    }
    publish_all(&mut world, brokers[0], 1..=6);
    for (broker, filter) in brokers.into_iter().zip(filters) {
        convert(&mut world, broker, filter);
    }
    publish_all(&mut world, brokers[0], [0, 7]);
    assert_eq!(resume_and_drain(&mut world, brokers[0]), [1, 2, 3, 4, 5, 6, 0, 7]);
    assert_eq!(totals(&mut world, &brokers), (1, 0));

    let is_refused = |reply| matches!(reply, Some(Reply::Refused(it)) if it.to_string().contains("memory_limit"));
    let holder = Holder::resume(&mut world, brokers[0], "s");
    holder.update(&mut world, subscribe(filters[0], "x < 3"));
    assert!(is_refused(holder.call(&mut world, SessionCommand::Update(subscribe("new", "y = 1")))));
    let newcomer = Holder::claim(&mut world, brokers[0], "new", OpenMode::Resume, persistent());
    world.advance(SECOND);
    assert!(is_refused(newcomer.reply(&world, newcomer.opening)));
}
