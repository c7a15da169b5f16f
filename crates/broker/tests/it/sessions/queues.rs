//! One session at its home.

use super::*;
use crate::support::{HOUR, durable_subscription, event};

fn publish_all(world: &mut World, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
    for x in values {
        publish(world, broker, Mode::Durable, event("x", x));
    }
    world.advance(SECOND);
}

fn restart(world: &mut World, broker: BrokerId) {
    world.kill(broker);
    world.start_with_log("core0");
}

#[test]
fn a_queue_keeps_its_order_and_numbers_through_filter_changes_and_restarts() {
    // The second amount passes through checkpoints.
    for padding in [0, 120] {
        let mut world = World::new();
        let [home] = cores(&mut world);
        let holder = Holder::resume(&mut world, home, "s");
        holder.update(&mut world, subscribe("low", "x < 10 AND x > 0"));
        holder.update(&mut world, subscribe("one", "x = 1"));
        publish_all(&mut world, home, [1, 2, 11]);
        holder.update(&mut world, subscribe("high", "x > 10"));
        holder.update(&mut world, change(|it| (it.remove, it.ack) = (vec!["low".into()], vec![2])));
        publish_all(&mut world, home, [3, 12]);
        assert_eq!(holder.take(&mut world), [(1, 1), (2, 2), (3, 12)]);
        publish_all(&mut world, home, vec![0; padding]);
        restart(&mut world, home);
        publish_all(&mut world, home, [13]);
        let holder = Holder::resume(&mut world, home, "s");
        world.advance(SECOND);
        assert_eq!(holder.state(&world).map(|it| (it.is_present, it.entries.len(), it.backlog)), Some((true, 2, 3)));
        assert_eq!(world.inboxes[&(home, holder.client)].tries, [1, 1, 0], "only the last is certainly new");
        assert_eq!(holder.take(&mut world), [(1, 1), (3, 12), (4, 13)]);
    }
}

#[test]
fn other_events_pass_in_order_only_while_there_is_a_holder() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, subscribe("all", "x > 0"));
    for (x, mode) in [(1, Mode::Durable), (2, Mode::BestEffort), (3, Mode::Durable)] {
        publish(&mut world, home, mode, event("x", x));
    }
    world.advance(SECOND);
    assert_eq!(holder.take(&mut world), [(1, 1), (0, 2), (2, 3)]);
    holder.update(&mut world, change(|it| it.ack = vec![1, 2]));
    holder.release(&mut world);
    publish(&mut world, home, Mode::BestEffort, event("x", 4));
    assert_eq!(Holder::resume(&mut world, home, "s").take(&mut world), []);
}

#[test]
fn a_broker_without_a_log_queues_in_memory_up_to_the_limit() {
    let mut world = World::new();
    let home = world.start("core0");
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, subscribe("all", "x > 0"));
    holder.update(&mut world, change(|it| it.max_queued = Some(2)));
    holder.release(&mut world);
    for x in 1..=3 {
        let event = Event::builder().attribute("x", x).attribute("mqtt.qos", 1).build().unwrap();
        publish(&mut world, home, Mode::BestEffort, event);
    }
    let holder = Holder::resume(&mut world, home, "s");
    assert_eq!((holder.take(&mut world), holder.state(&world).unwrap().lost), (vec![(1, 1), (2, 2)], 1));
    assert_eq!(world.broker(home).status_ext().counters.session_dropped, 1);
}

#[test]
fn a_new_subscription_gets_no_older_event_that_arrives_late() {
    let mut world = World::new();
    let [home, source] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, subscribe("low", "x = 1"));
    publish_all(&mut world, source, [1]);
    world.cut(home, source);
    publish_all(&mut world, source, [2, 1]);
    holder.send(&mut world, SessionCommand::Update(subscribe("high", "x = 2")));
    world.advance(SECOND);
    world.link(home, source);
    world.advance(5 * SECOND);
    publish_all(&mut world, source, [2]);
    restart(&mut world, home);
    let holder = Holder::resume(&mut world, home, "s");
    world.advance(SECOND);
    assert_eq!(holder.take(&mut world), [(1, 1), (2, 1), (3, 2)]);
}

#[test]
fn retention_counts_what_it_takes_from_a_queue_or_keeps_it() {
    for (policy, expected, lost) in
        [(RetentionPolicy::Evict, &[(3, 3)][..], 2), (RetentionPolicy::Refuse, &[(1, 1), (2, 2), (3, 3)], 0)]
    {
        let mut world = World::new();
        world.config.retention = policy;
        let [home] = cores(&mut world);
        Holder::resume(&mut world, home, "s").update(&mut world, subscribe("all", "x > 0"));
        publish_all(&mut world, home, [1, 2]);
        let upto = world.disks[&home].end();
        publish_all(&mut world, home, [3]);
        world.input(home, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
        world.advance(SECOND);
        restart(&mut world, home);
        let holder = Holder::resume(&mut world, home, "s");
        world.advance(SECOND);
        assert_eq!((&holder.take(&mut world)[..], holder.state(&world).unwrap().lost), (expected, lost));
    }
}

#[test]
fn retention_carries_a_short_queue_and_cuts_a_long_one() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    for (name, filter) in [("short", "x < 3"), ("long", "x > 0")] {
        Holder::resume(&mut world, home, name).update(&mut world, subscribe("all", filter));
    }
    restart(&mut world, home);
    for x in 1..=200 {
        publish_all(&mut world, home, [x]);
    }
    let keeping = Keeping { budget: 5_000, room: u64::MAX, may_copy: true, ..Keeping::default() };
    let upto = world.disks[&home].end();
    world.input(home, Input::RetentionDue { upto, is_over_size: true, keeping });
    world.advance(SECOND);
    assert_eq!(world.disks[&home].released, upto);
    restart(&mut world, home);
    let [short, long] = ["short", "long"].map(|name| Holder::resume(&mut world, home, name));
    world.advance(SECOND);
    assert_eq!((short.take(&mut world), short.state(&world).unwrap().lost), (vec![(1, 1), (2, 2)], 0));
    let lost = long.state(&world).unwrap().lost;
    assert!((50..150).contains(&lost), "{lost}");
    assert_eq!(long.take(&mut world)[0], (lost + 1, lost as i64 + 1));
}

#[test]
fn adoption_merges_backlogs_in_order_and_deletes_the_subscriptions() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    for (name, filter) in [("low", "x < 3"), ("high", "x > 1")] {
        let command = durable_subscription(name, filter);
        world.input(home, Input::Command { client: ClientId(1), request: RequestId(1), command });
    }
    world.input(home, Input::ClientDisconnected { client: ClientId(1) });
    publish_all(&mut world, home, [3, 2, 1]);
    let importer = Holder::open(&mut world, home, "s", OpenMode::Import, persistent());
    let mut adopt = subscribe("all", "x > 0");
    adopt.adopt = vec!["low".into(), "high".into(), "unknown".into()];
    importer.send(&mut world, SessionCommand::Update(adopt));
    // The first of these is appended during the scan.
    publish_all(&mut world, home, [4]);
    publish_all(&mut world, home, [5]);
    restart(&mut world, home);
    let holder = Holder::resume(&mut world, home, "s");
    world.advance(SECOND);
    assert_eq!(holder.take(&mut world), [(1, 3), (2, 2), (3, 1), (4, 4), (5, 5)]);
    assert_eq!(world.broker(home).status_ext().durable_subscriptions, 0);
}

#[test]
fn an_alarm_counts_downtime_and_repeats_until_it_is_handled() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, change(|it| it.alarm = Some(Some(HOUR))));
    holder.release(&mut world);
    world.kill(home);
    world.advance(HOUR - 60 * SECOND);
    world.start_with_log("core0");
    for (wait, is_due) in [(50, false), (15, true), (1, false), (10, true)] {
        let watcher = watch(&mut world, home);
        world.advance(wait * SECOND);
        assert_eq!(watcher.notice(&mut world), is_due.then(|| SessionNotice::Due(vec!["s".into()])));
        world.input(home, Input::ClientDisconnected { client: watcher.client });
    }
    let keeper = Holder::open(&mut world, home, "s", OpenMode::Maintain, SessionChange::default());
    assert!(keeper.state(&world).unwrap().idle > HOUR);
    assert_eq!(keeper.call(&mut world, SessionCommand::Delete(SessionChange::default())), Some(Reply::Stored));
    assert_eq!(world.broker(home).status_ext().sessions, 0);
}

#[test]
fn a_refused_change_has_no_effect() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    let mut too_many = subscribe("a", "x = 1");
    too_many.max_subscriptions = Some(0);
    let too_large = change(|it| it.put.push(("a".into(), SessionEntry::value(vec![0; 4 << 20]))));
    let filter = parse(&format!("x = '{}'", "a".repeat(200)));
    let entry = SessionEntry::subscription(vec![0; (3 << 20) - 100], filter, true);
    let too_large_with_filter = change(|it| it.put.push(("a".into(), entry)));
    for change in [too_many, too_large, too_large_with_filter] {
        let reply = holder.call(&mut world, SessionCommand::Release(change));
        assert!(matches!(reply, Some(Reply::Refused(Refusal::Limit { .. }))), "{reply:?}");
    }
    holder.release(&mut world);
    assert_eq!(Holder::resume(&mut world, home, "s").state(&world).unwrap().entries, []);
}

#[test]
fn a_full_disk_acknowledges_nothing_and_still_admits_clean_sessions() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    world.disks.get_mut(&home).unwrap().is_full = true;
    let holder = Holder::open(&mut world, home, "s", OpenMode::Clean, with_will());
    let publish = change(|it| it.publish = Some(event("x", 1)));
    assert_eq!(holder.call(&mut world, SessionCommand::Update(publish)), None);
    let large = change(|it| it.put.push(("a".into(), SessionEntry::value(vec![0; 2 << 20]))));
    let requests = [(); 40].map(|()| holder.send(&mut world, SessionCommand::Update(large.clone())));
    assert_eq!(holder.reply(&world, requests[0]), None);
    assert!(matches!(holder.reply(&world, requests[39]), Some(Reply::Refused(Refusal::Limit { .. }))));
}

#[test]
fn the_values_of_all_sessions_are_limited_so_that_they_fit_into_a_checkpoint() {
    let mut world = World::new();
    let home = world.start("core0");
    // The sessions share this value's memory.
    let value = SessionEntry::value(vec![0_u8; (3 << 20) - 1_024]);
    let large = || change(|it| it.put.push(("a".into(), value.clone())));
    let holders: Vec<_> = (0..128)
        .map(|number| Holder::open(&mut world, home, &format!("s{number}"), OpenMode::Clean, large()))
        .collect();
    let last = Holder::resume(&mut world, home, "last");
    let reply = last.call(&mut world, SessionCommand::Update(large()));
    assert!(matches!(reply, Some(Reply::Refused(Refusal::Limit { .. }))), "{reply:?}");
    holders[0].update(&mut world, large());
    holders[0].release(&mut world);
    last.update(&mut world, large());
}

#[test]
fn a_failed_log_does_not_confirm_a_subscription_of_a_persistent_session() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    world.input(home, Input::StorageFailed { reason: "the disk is broken".into() });
    let reply = holder.call(&mut world, SessionCommand::Update(subscribe("all", "x > 0")));
    assert!(matches!(reply, Some(Reply::Refused(Refusal::StorageFailed { .. }))), "{reply:?}");
    holder.release(&mut world);
}

#[test]
fn a_full_disk_lets_a_session_resume_with_its_queue_but_creates_no_persistent_one() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, subscribe("all", "x > 0"));
    holder.release(&mut world);
    publish_all(&mut world, home, [1, 2]);
    world.disks.get_mut(&home).unwrap().is_full = true;
    let new = Holder::claim(&mut world, home, "new", OpenMode::Resume, persistent());
    let holder = Holder::resume(&mut world, home, "s");
    assert_eq!(holder.call(&mut world, SessionCommand::Update(SessionChange::default())), None);
    assert_eq!((holder.take(&mut world), new.state(&world)), (vec![(1, 1), (2, 2)], None));
}

#[test]
fn the_status_lists_the_longest_queues_after_the_durable_subscriptions() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let command = durable_subscription("work", "x > 0");
    world.input(home, Input::Command { client: ClientId(1), request: RequestId(1), command });
    let names = (0..1_000).map(|number| (format!("s{number}"), "x > 1"));
    for (name, filter) in names.chain([("idle".to_owned(), "x > 2"), ("z".to_owned(), "x > 0")]) {
        let change = change(|it| (it.is_persistent, it.put) = (Some(true), subscribe("all", filter).put));
        Holder::claim(&mut world, home, &name, OpenMode::Resume, change);
    }
    world.advance(SECOND);
    publish_all(&mut world, home, [1, 2]);
    let listed = world.status(home).durable.subscriptions;
    let ends = [0, 999].map(|index| (&*listed[index].name, &*listed[index].filter, listed[index].waiting));
    assert_eq!((listed.len(), ends), (1_000, [("work", "x > 0", 2), ("z", "x > 0", 2)]));
    assert!(listed.iter().all(|it| it.waiting > 0));
    assert_eq!(world.broker(home).status_ext().durable.len(), 1);
}

#[test]
fn retained_qos_0_messages_only_pass_and_an_older_log_keeps_its_numbers() {
    let mut world = World::new();
    world.keeps_log_format_1 = true;
    let [home] = cores(&mut world);
    let publish_state_and_alarm = |world: &mut World, x| {
        let state = event("x", x).to_builder().attribute("mqtt.retain", true).build().unwrap();
        publish(world, home, Mode::Durable, state);
        publish_all(world, home, [x + 1]);
    };
    let holder = Holder::resume(&mut world, home, "s");
    holder.update(&mut world, subscribe("all", "x > 0"));
    publish_state_and_alarm(&mut world, 10);
    assert_eq!(holder.take(&mut world), [(1, 10), (2, 11)]);
    holder.update(&mut world, change(|it| it.ack = vec![1]));
    world.keeps_log_format_1 = false;
    for (x, expected) in [(20, &[(2, 11), (0, 20), (3, 21)][..]), (30, &[(2, 11), (3, 21), (0, 30), (4, 31)])] {
        restart(&mut world, home);
        let holder = Holder::resume(&mut world, home, "s");
        publish_state_and_alarm(&mut world, x);
        assert_eq!(holder.take(&mut world), expected);
    }
}

#[test]
fn a_change_is_confirmed_only_when_it_is_stored() {
    let mut world = World::new();
    let [broker] = cores(&mut world);
    let holder = Holder::resume(&mut world, broker, "device");
    holder.update(&mut world, change(|it| it.put.push(("first".into(), SessionEntry::value("1")))));
    world.disks.get_mut(&broker).expect("a log").is_full = true;
    let second = change(|it| it.put.push(("second".into(), SessionEntry::value("2"))));
    assert_eq!(holder.call(&mut world, SessionCommand::Update(second)), None);
}

#[test]
fn sessions_sets_and_stored_tables_share_the_room_in_a_checkpoint() {
    let mut world = World::new();
    let [home] = cores(&mut world);
    let filters = vec![NamedFilter::new("a", parse(&format!("x = '{}'", "a".repeat(2_000))))];
    world.demand(home, 1, Command::FilterSet { name: "set".into(), command: SetCommand::Put(filters.into()).into() });
    let command = DurableCommand::Create {
        filter: parse("x = 1"),
        start: StartPosition::End,
        options: DurableOptions::default(),
    };
    _ = world.call(home, 1, Command::Durable { name: "table".into(), command });
    world.kill(home);
    world.config.retained.max_bytes = (992 << 20) - 10_000;
    let [home] = cores(&mut world);

    let holder = Holder::resume(&mut world, home, "s");
    let value = |bytes| change(|it| it.put.push(("a".into(), SessionEntry::value(vec![0; bytes]))));
    let replace_rows = |world: &mut World, number, bytes| {
        let mut call = |command| world.call(home, 2, Command::State("table".into(), command));
        _ = call(StateCommand::Write(0, StateBytes(vec![0; bytes].into())));
        call(StateCommand::Commit(number, number))
    };
    holder.update(&mut world, value(2_000));
    assert!(matches!(replace_rows(&mut world, 1, 6_000), Reply::Refused(Refusal::Limit { .. })));
    assert!(matches!(replace_rows(&mut world, 1, 3_000), Reply::Count(1..600)));
    assert_eq!(replace_rows(&mut world, 2, 5_000), Reply::Count(0));
    let reply = holder.call(&mut world, SessionCommand::Update(value(3_000)));
    assert!(matches!(reply, Some(Reply::Refused(Refusal::Limit { .. }))), "{reply:?}");
    _ = world.call(home, 1, Command::Durable { name: "set".into(), command: DurableCommand::Delete });
    holder.update(&mut world, value(3_000));
}

#[test]
fn a_full_queue_to_a_leaf_drops_no_event_of_a_session_without_a_log() {
    let mut world = World::new();
    let hub = world.start("hub");
    let leaf = world.start_leaf("leaf");
    world.attach(leaf, hub);
    let link = world.newest_link();
    world.advance(5 * SECOND);
    world.await_subscribe(leaf, 2, "s", "x > 0");
    world.advance(5 * SECOND);
    let holder = Holder::resume(&mut world, hub, "device");
    let publish = |world: &mut World, x| holder.update(world, change(|it| it.publish = Some(event("x", x))));
    publish(&mut world, 1);
    world.overflow(hub, link, |world| publish(world, 2));
    publish(&mut world, 3);
    assert_eq!((world.values(leaf, 2), world.gaps(leaf, 2).len()), (vec![1, 2, 3], 0));
}
