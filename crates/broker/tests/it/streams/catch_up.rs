//! Durable consumers that are behind share their reads of the log.

use crate::support::*;
use enroute_broker::*;
use enroute_filter::Limits;
use enroute_testkit::{Random, seed};
use enroute_types::*;
use std::time::Duration;

const TENANTS: u64 = 12;

/// A broker with one durable subscription for each tenant, whose events have `x / 1000` equal to its number.
struct Home {
    world: World,
    id: BrokerId,
    published: [Vec<i64>; TENANTS as usize],
}

impl Home {
    fn new() -> Home {
        let mut world = World::new();
        let id = world.start_with_log("home");
        let mut home = Home { world, id, published: Default::default() };
        for tenant in 0..TENANTS {
            home.attach(tenant, None);
            home.world.disconnect(id, tenant);
        }
        home.world.advance(SETTLE_TIME);
        home
    }

    fn attach(&mut self, tenant: u64, max_in_flight: Option<u16>) {
        let filter = parse(&format!("x >= {} AND x < {}", tenant * 1_000, (tenant + 1) * 1_000));
        let shared = max_in_flight.map(|at_once| ConsumerLimits { at_once, within: None });
        self.world.command(
            self.id,
            tenant,
            Command::SubscribeDurably { name: format!("t{tenant}").into(), filter, shared },
        );
    }

    /// One read returns about 20 of these events.
    fn publish(&mut self, tenants: impl IntoIterator<Item = u64>) {
        for tenant in tenants {
            let published = &mut self.published[tenant as usize];
            let x = tenant as i64 * 1_000 + published.len() as i64;
            published.push(x);
            let event = event("x", x).with_payload(&[7; 50_000], &Limits::default()).unwrap();
            let request = self.world.publish_as(self.id, 99, Purpose::Event(Mode::Durable), event);
            self.world.answer(self.id, 99, request);
        }
    }

    fn acknowledge_last(&mut self, tenant: u64) {
        if let Some(&(upto, _)) = self.world.inboxes.get(&(self.id, ClientId(tenant))).and_then(|it| it.durable.last())
        {
            self.world.command(self.id, tenant, Command::Acknowledge { name: format!("t{tenant}").into(), upto });
        }
    }

    fn has_all(&self, tenant: u64) -> bool {
        self.world.consumed(self.id, tenant) == self.published[tenant as usize]
    }

    fn entries_read(&mut self) -> usize {
        self.world.advance(SECOND);
        self.world.disks[&self.id].entries_read.take()
    }
}

#[test]
fn consumers_share_a_scan_whether_they_return_together_or_one_by_one() {
    for (pause, limit) in [(Duration::ZERO, 150), (Duration::from_millis(3), 190), (SECOND, 240)] {
        let mut home = Home::new();
        home.publish((0..120).rev().map(|n| n % TENANTS));
        for tenant in 0..TENANTS {
            home.attach(tenant, None);
            home.world.advance(pause);
        }
        let read = home.entries_read();
        assert!(read <= limit && (0..TENANTS).all(|tenant| home.has_all(tenant)), "{pause:?}: {read}");
    }
}

#[test]
fn the_entries_for_a_consumer_that_stays_away_are_dropped() {
    let mut home = Home::new();
    home.publish(0..4);
    let reads = [(0, SECOND), (1, SECOND), (2, 60 * SECOND), (3, SECOND)].map(|(tenant, pause)| {
        home.attach(tenant, None);
        home.world.advance(pause);
        assert!(home.has_all(tenant));
        home.entries_read() > 0
    });
    assert_eq!(reads, [true, true, false, true]);
}

#[test]
fn a_consumer_reads_only_where_its_backlog_is() {
    for (restarts, has_checkpoint) in [(false, false), (true, false), (true, true)] {
        let mut home = Home::new();
        // With more entries, the disk would ask for a checkpoint by itself.
        home.publish((0..32).map(|n| u64::from(n == 5)));
        home.world.input(home.id, Input::Stored { upto: home.world.disks[&home.id].end(), is_full: has_checkpoint });
        if restarts {
            home.world.kill(home.id);
            home.world.start("home");
        }
        home.attach(2, None);
        assert_eq!(home.entries_read(), 0, "an empty backlog");
        home.attach(1, None);
        assert!(home.entries_read() < 25);
        home.publish([1, 2]);
        assert!(home.has_all(1) && home.has_all(2));
    }
}

#[test]
fn a_checkpoint_of_either_format_covers_an_event_that_is_not_stored_yet() {
    for keeps_log_format_1 in [true, false] {
        let mut world = World::new();
        world.keeps_log_format_1 = keeps_log_format_1;
        let id = world.start_with_log("home");
        world.subscribe_durably(id, 1);
        world.disconnect(id, 1);
        world.advance(SETTLE_TIME);
        world.publish_as(id, 9, Purpose::Event(Mode::Durable), event("x", 1));
        world.input(id, Input::Stored { upto: world.disks[&id].end(), is_full: true });
        world.advance(SECOND);
        world.kill(id);
        world.start("home");
        world.subscribe_durably(id, 1);
        world.advance(SECOND);
        assert_eq!(world.consumed(id, 1), [1]);
    }
}

#[test]
fn consumers_with_the_same_filter_share_a_scan() {
    let mut home = Home::new();
    let (world, id) = (&mut home.world, home.id);
    let attach =
        |world: &mut World, client| world.command(id, client, durable_subscription(&format!("c{client}"), "x < 0"));
    for client in 0..50 {
        attach(world, client);
        world.disconnect(id, client);
    }
    for x in -700..0 {
        world.publish_as(id, 99, Purpose::Event(Mode::Durable), event("x", x));
    }
    world.advance(SECOND);
    for client in 0..50 {
        attach(world, client);
    }
    assert_eq!(home.entries_read(), 2 * 700, "one read for the first consumer, and one for all others");
    assert!((0..50).all(|client| home.world.consumed(id, client).into_iter().eq(-700..0)));
}

#[test]
fn a_read_without_an_answer_holds_up_only_the_consumers_that_need_it() {
    let mut home = Home::new();
    home.publish([0, 1]);
    let (command, now) = (durable_subscription("t0", "x >= 0 AND x < 1000"), home.world.now);
    let (input, mut ignored) = (Input::Command { client: ClientId(0), request: RequestId(0), command }, Vec::new());
    home.world.broker(home.id).process(input, now, &mut ignored);
    assert!(ignored.iter().any(|output| matches!(output, output::Output::Fetch { .. })));
    home.attach(1, None);
    home.world.advance(SETTLE_TIME);
    assert!(home.has_all(1));
}

/// Consumers of different speeds return at random times, while events arrive and retention deletes the log's start.
#[test]
fn each_consumer_gets_its_events_in_order_or_a_gap() {
    for seed in (seed(1)..).take(4) {
        let (mut home, mut random) = (Home::new(), Random(seed));
        let skewed = |random: &mut Random| random.below(TENANTS) * random.below(2);
        home.publish((0..60).map(|_| skewed(&mut random)));
        let (upto, deletable) = (home.world.disks[&home.id].end(), home.published.each_ref().map(Vec::len));
        home.publish((0..100).map(|_| skewed(&mut random)));
        let (starts, eviction) = ([(); TENANTS as usize].map(|()| random.below(30)), random.below(30));
        for step in 0..200 {
            if step == eviction {
                home.world
                    .input(home.id, Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
            }
            for tenant in 0..TENANTS {
                if step == starts[tenant as usize] {
                    home.attach(tenant, (tenant % 2 == 0).then_some(1));
                } else if !home.has_all(tenant) && (step > 40 || random.below(3) == 0) {
                    home.acknowledge_last(tenant);
                }
            }
            home.publish((step < 40 && step % 4 == 0).then(|| skewed(&mut random)));
            home.world.advance(Duration::from_millis(1));
        }
        for (tenant, (published, deletable)) in (0..).zip(home.published.iter().zip(deletable)) {
            let consumed = home.world.consumed(home.id, tenant);
            let early = consumed.strip_suffix(&published[deletable..]);
            assert!(early.is_some_and(|it| published[..deletable].starts_with(it)), "seed {seed}: {consumed:?}");
            assert!(home.has_all(tenant) || !home.world.gaps(home.id, tenant).is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn a_long_catch_up_runs_in_slices_when_the_driver_is_idle_or_after_a_pause() {
    let mut home = Home::new();
    home.world.input(home.id, Input::Idle);
    for (tenant, n) in (0..150).flat_map(|n| (0..TENANTS).map(move |tenant| (tenant, n))) {
        let x = tenant as i64 * 1_000 + n;
        home.published[tenant as usize].push(x);
        home.world.publish_as(home.id, 99, Purpose::Event(Mode::Durable), event("x", x));
    }
    home.world.advance(SECOND);
    for tenant in 0..TENANTS {
        home.attach(tenant, None);
    }
    let delivered = |home: &Home| (0..TENANTS).map(|tenant| home.world.consumed(home.id, tenant).len()).sum::<usize>();
    home.world.advance(Duration::from_millis(15));
    let first = delivered(&home);
    assert!((1..=512).contains(&first) && home.world.broker(home.id).has_idle_work(), "{first}");
    home.world.input(home.id, Input::Idle);
    assert!((1..=512).contains(&(delivered(&home) - first)));
    home.world.advance(SECOND);
    assert!((0..TENANTS).all(|tenant| home.has_all(tenant)) && !home.world.broker(home.id).has_idle_work());
}
