//! A reliable event is acknowledged only if its loss would leave a trace: a marker, a declaration or a goodbye.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

/// A source that is a core broker or a leaf, with a subscriber at its neighbour and at a far broker.
struct Chain {
    world: World,
    is_leaf: bool,
    source: BrokerId,
    near: BrokerId,
    far: BrokerId,
}

impl Chain {
    fn new(is_leaf: bool, configure: impl FnOnce(&mut World)) -> Chain {
        let mut world = World::new();
        let [near, far] = ["near", "far"].map(|name| world.start(name));
        world.link(near, far);
        for broker in [near, far] {
            world.await_subscribe(broker, 1, "all", "x > 0");
        }
        world.config.name = "source".into();
        configure(&mut world);
        let mut chain = Chain { world, is_leaf, source: BrokerId::of_peer("source"), near, far };
        chain.start_source();
        chain
    }

    fn start_source(&mut self) {
        _ = if self.is_leaf { self.world.start_leaf("source") } else { self.world.start("source") };
        self.connect_source();
    }

    fn connect_source(&mut self) {
        match self.is_leaf {
            true => self.world.attach(self.source, self.near),
            false => self.world.link(self.source, self.near),
        }
        self.world.advance(SETTLE_TIME);
    }

    fn cut_far(&mut self) {
        self.world.cut(self.near, self.far);
        self.world.advance(SETTLE_TIME);
    }

    fn publish(&mut self, x: i64) {
        self.world.publish_in(Mode::Reliable, self.source, x);
        self.world.advance(SETTLE_TIME);
    }

    /// The numbers of gaps at the neighbour and at the far broker, after an hour.
    fn gaps(&mut self) -> [usize; 2] {
        self.world.advance(HOUR);
        [self.near, self.far].map(|broker| self.world.gaps(broker, 1).len())
    }
}

fn with_log(world: &mut World) {
    world.disks.entry(BrokerId::of_peer("source")).or_default();
}

/// Returns the message of the refusal.
fn assert_refused(world: &mut World, broker: BrokerId) -> String {
    let request = world.publish_as(broker, 9, Purpose::Event(Mode::Reliable), event("x", 1));
    let Reply::Refused(refusal) = world.answer(broker, 9, request) else { panic!("it is accepted") };
    assert_eq!(refusal.rejection().map(|it| it.kind), Some(RejectionKind::NotRecorded));
    refusal.to_string()
}

#[test]
fn an_event_whose_marker_is_not_stored_is_refused() {
    let Chain { mut world, source, near, .. } = Chain::new(false, with_log);
    world.disks.get_mut(&source).unwrap().is_full = true;
    for _ in 0..2 {
        assert!(assert_refused(&mut world, source).contains("check the disk"));
    }
    world.input(source, Input::StorageFailed { reason: "no space".into() });
    world.publish_in(Mode::Reliable, source, 2);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(near, 1), [2]);
}

#[test]
fn a_broker_without_a_log_refuses_its_first_event_while_it_is_cut_off() {
    for (is_leaf, outage) in [(false, None), (false, Some(HOUR)), (true, None), (true, Some(HOUR))] {
        let mut chain = Chain::new(is_leaf, |_| {});
        chain.world.mute(chain.source, chain.near);
        if let Some(outage) = outage {
            chain.world.cut(chain.source, chain.near);
            chain.world.advance(outage);
        }
        assert!(assert_refused(&mut chain.world, chain.source).contains("declare_reliable"));
        chain.world.cut(chain.source, chain.near);
        chain.connect_source();
        chain.publish(2);
        chain.world.cut(chain.source, chain.near);
        chain.publish(3);
        chain.connect_source();
        assert_eq!((chain.world.values(chain.far, 1), chain.gaps()), (vec![2, 3], [0, 0]), "{is_leaf} {outage:?}");
    }
}

#[test]
fn a_broker_that_is_alone_does_not_wait() {
    let mut world = World::new();
    let [source, peer] = ["source", "peer"].map(|name| {
        world.config.name = name.into();
        world.start(name)
    });
    world.link(source, peer);
    world.advance(SETTLE_TIME);
    world.stop(peer);
    for broker in [source, world.start("new"), world.start_leaf("leaf")] {
        let request = world.publish_as(broker, 9, Purpose::Event(Mode::Reliable), event("x", 1));
        assert!(matches!(world.reply(broker, 9, request), Some(Reply::Published(_))));
    }
}

#[test]
fn a_stream_that_is_declared_at_the_start_works_offline_and_its_crash_is_a_gap() {
    for is_leaf in [false, true] {
        let mut chain = Chain::new(is_leaf, |world| world.config.declares_reliable = true);
        chain.world.cut(chain.source, chain.near);
        chain.publish(1);
        chain.world.kill(chain.source);
        chain.start_source();
        assert_eq!(chain.gaps(), [1, 1], "{is_leaf}");
    }
}

#[test]
fn the_clean_stop_of_a_declared_stream_is_no_gap() {
    for (is_leaf, has_event) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut chain = Chain::new(is_leaf, |world| world.config.declares_reliable = true);
        for _ in 0..2 {
            if has_event {
                chain.publish(1);
            }
            chain.world.stop(chain.source);
            chain.world.advance(SECOND);
            chain.start_source();
        }
        chain.world.stop(chain.source);
        assert_eq!(chain.gaps(), [0, 0], "{is_leaf} {has_event}");
    }
}

#[test]
fn the_crash_of_a_broker_with_only_best_effort_events_is_no_gap() {
    for is_leaf in [false, true] {
        let mut chain = Chain::new(is_leaf, |_| {});
        chain.world.publish_in(Mode::BestEffort, chain.source, 1);
        chain.world.advance(SECOND);
        chain.world.kill(chain.source);
        chain.start_source();
        chain.world.kill(chain.source);
        assert_eq!(chain.gaps(), [0, 0], "{is_leaf}");
    }
}

#[test]
fn a_broker_that_was_cut_off_gets_a_gap_for_a_declared_run() {
    for is_leaf in [false, true] {
        for (is_clean, returns) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut chain = Chain::new(is_leaf, |_| {});
            chain.cut_far();
            chain.publish(1);
            match is_clean {
                true => chain.world.stop(chain.source),
                false => chain.world.kill(chain.source),
            }
            if returns {
                chain.start_source();
            }
            chain.world.link(chain.near, chain.far);
            assert_eq!(chain.gaps(), [usize::from(!is_clean), 1], "{is_leaf} {is_clean} {returns}");
        }
    }
}

#[test]
fn a_broker_that_joins_after_a_run_has_no_gap() {
    for (is_leaf, has_log) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut chain = Chain::new(is_leaf, if has_log { with_log } else { |_: &mut World| {} });
        chain.publish(1);
        chain.world.stop(chain.source);
        for broker in [chain.near, chain.far] {
            chain.world.kill(broker);
        }
        chain.world.advance(SECOND);
        for name in ["near", "far"] {
            let broker = chain.world.start(name);
            chain.world.await_subscribe(broker, 1, "all", "x > 0");
        }
        chain.world.link(chain.near, chain.far);
        chain.start_source();
        assert_eq!(chain.gaps(), [0, 0], "{is_leaf} {has_log}");
    }
}

#[test]
fn the_lost_goodbye_of_a_leaf_is_repeated() {
    for has_later_events in [false, true] {
        let mut chain = Chain::new(true, with_log);
        chain.cut_far();
        chain.publish(1);
        chain.world.mute(chain.source, chain.near);
        chain.world.stop(chain.source);
        chain.start_source();
        if has_later_events {
            chain.publish(2);
        }
        chain.world.link(chain.near, chain.far);
        assert_eq!(chain.gaps()[1], 1, "{has_later_events}");
    }
}

#[test]
fn a_source_that_overlooks_the_crash_of_a_reader_keeps_its_marker() {
    let mut world = World::new();
    let [source, reader] = [world.start_with_log("source"), world.start("reader")];
    world.link(source, reader);
    world.publish_in(Mode::Reliable, source, -1);
    world.advance(SETTLE_TIME);
    world.lose(reader, source);
    world.brokers.remove(&reader);
    world.start("reader");
    world.await_subscribe(reader, 1, "all", "x > 0");
    world.publish_in(Mode::Reliable, source, 1);
    world.advance(SETTLE_TIME);
    world.input(source, Input::Leaving);
    world.advance(SETTLE_TIME);
    world.stop(source);
    world.start("source");
    world.link(source, reader);
    world.advance(HOUR);
    assert_eq!(world.gaps(reader, 1).len(), 1);
}

/// A hub without a log and without other hubs, and two leaves with subscribers.
fn lone_hub() -> (World, BrokerId, [BrokerId; 2]) {
    let mut world = World::new();
    let hub = world.start("hub");
    let leaves = ["near", "far"].map(|name| world.start_leaf(name));
    for leaf in leaves {
        world.attach(leaf, hub);
        world.await_subscribe(leaf, 1, "all", "x > 0");
    }
    world.advance(SETTLE_TIME);
    (world, hub, leaves)
}

#[test]
fn a_lone_hub_refuses_its_first_event_until_a_leaf_knows_its_stream() {
    for is_noticed in [false, true] {
        let (mut world, hub, leaves) = lone_hub();
        for leaf in leaves {
            world.mute(leaf, hub);
            if is_noticed {
                world.cut(leaf, hub);
            }
        }
        assert_refused(&mut world, hub);
        if !is_noticed {
            world.cut(leaves[0], hub);
        }
        world.attach(leaves[0], hub);
        world.advance(SETTLE_TIME);
        world.publish_in(Mode::Reliable, hub, 2);
        world.advance(SETTLE_TIME);
        assert_eq!((world.values(leaves[0], 1), world.gaps(leaves[0], 1).len()), (vec![2], 0), "{is_noticed}");
    }
}

#[test]
fn one_leaf_tells_a_lone_hub_of_the_run_that_another_has_missed() {
    let (mut world, hub, [near, far]) = lone_hub();
    world.cut(far, hub);
    world.publish_in(Mode::Reliable, hub, 1);
    world.advance(SETTLE_TIME);
    world.kill(hub);
    world.start("hub");
    for leaf in [far, near] {
        world.attach(leaf, hub);
        world.advance(SETTLE_TIME);
    }
    assert_eq!([near, far].map(|leaf| world.gaps(leaf, 1).len()), [1, 1]);
}

#[test]
fn a_new_broker_reports_the_last_run_of_a_restarted_source_only_to_older_subscriptions() {
    let mut chain = Chain::new(false, with_log);
    let late = chain.world.start("late");
    chain.world.await_subscribe(late, 1, "older", "x > 0");
    chain.publish(1);
    chain.world.stop(chain.source);
    chain.world.advance(HOUR);
    chain.world.await_subscribe(late, 2, "younger", "x > 0");
    chain.world.advance(HOUR);
    chain.start_source();
    chain.world.link(late, chain.far);
    assert_eq!(chain.gaps(), [0, 0]);
    assert_eq!([1, 2].map(|client| chain.world.gaps(late, client).len()), [1, 0]);
}

#[test]
fn a_failed_log_refuses_only_the_events_that_its_durable_subscriptions_would_lose() {
    let Chain { mut world, source, near, .. } = Chain::new(false, with_log);
    world.await_command(source, 5, durable_subscription("own", "x = 1"));
    world.input(source, Input::StorageFailed { reason: "no space".into() });
    let request = world.publish_as(source, 9, Purpose::Event(Mode::Reliable), event("x", 1));
    assert!(matches!(world.answer(source, 9, request), Reply::Refused(Refusal::StorageFailed { .. })));
    world.publish_in(Mode::Reliable, source, 2);
    world.advance(SETTLE_TIME);
    assert_eq!(world.values(near, 1), [2]);
}
