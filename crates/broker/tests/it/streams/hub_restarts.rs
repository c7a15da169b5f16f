//! The plain subscriptions of a leaf get each event of another site once, or a gap, although their hub restarts.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const PLAIN: u64 = 1;

/// A hub without durable subscriptions, a site that publishes, and a leaf that subscribes to `x > 0`.
fn network() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let hub = world.start_with_log("hub");
    let [van, shop] = ["van", "shop"].map(|name| world.start_leaf_with_log(name));
    world.attach(van, hub);
    world.attach(shop, hub);
    world.await_subscribe(shop, PLAIN, "s", "x > 0");
    world.publish_in(Mode::Durable, van, 0);
    world.advance(SETTLE_TIME);
    (world, [hub, van, shop])
}

#[test]
fn a_backlog_from_before_the_restart_arrives_once() {
    for is_clean in [true, false] {
        let (mut world, [hub, van, shop]) = network();
        world.cut(van, hub);
        world.publish_in(Mode::Durable, van, 1);
        for _ in 0..2 {
            world.advance(HOUR);
            if is_clean {
                world.stop(hub)
            } else {
                world.kill(hub)
            }
            world.start_with_log("hub");
            world.attach(shop, hub);
            world.advance(HOUR);
            world.attach(van, hub);
            world.advance(SETTLE_TIME);
            assert_eq!((world.values(shop, PLAIN), world.gaps(shop, PLAIN)), (vec![1], &[][..]), "{is_clean}");
        }
    }
}

#[test]
fn a_crash_during_an_upload_hides_none_of_the_rest() {
    for (van_delay, shop_delay) in [(0, 0), (0, 60), (60, 0), (3_600, 0)] {
        let (mut world, [hub, van, shop]) = network();
        world.cut(van, hub);
        for x in [0; 1_000].into_iter().chain([1]) {
            world.publish_in(Mode::Durable, van, x);
        }
        world.advance(24 * HOUR);
        world.attach(van, hub);
        world.slow_down(van, hub, 16, SECOND);
        world.advance(8 * SECOND);
        assert!(world.values(shop, PLAIN).is_empty());
        world.kill(hub);
        world.start_with_log("hub");
        let mut order = [(van_delay, van), (shop_delay, shop)];
        order.sort();
        for (delay, leaf) in order {
            world.advance(Duration::from_secs(delay));
            world.attach(leaf, hub);
        }
        world.advance(HOUR);
        let (values, gaps) = (world.values(shop, PLAIN), world.gaps(shop, PLAIN).len());
        assert!(values == [1] || values.is_empty() && gaps == 1, "{van_delay}, {shop_delay}: {values:?}, {gaps}");
    }
}
