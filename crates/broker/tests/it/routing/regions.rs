//! The status of a region that has no reachable broker.

use crate::support::{HOUR, SETTLE_TIME, World};
use enroute_broker::*;

fn start_in(world: &mut World, region: &str, name: &str) -> BrokerId {
    world.config.placement.region = Some(region.into());
    world.start_with_log(name)
}

/// A line of one broker in `eu` and two in `us`. Only the last has a name, and so an entry in the roster.
fn two_regions() -> (World, [BrokerId; 3]) {
    let mut world = World::new();
    let home = start_in(&mut world, "eu", "home");
    let gateway = start_in(&mut world, "us", "gateway");
    world.config.name = "ohio".into();
    let inner = start_in(&mut world, "us", "inner");
    world.link(home, gateway);
    world.link(gateway, inner);
    world.advance(SETTLE_TIME);
    (world, [home, gateway, inner])
}

fn causes(world: &mut World, at: BrokerId) -> Vec<String> {
    let problems = world.broker(at).status_ext().problems.into_iter();
    problems.filter(|it| it.kind == "region_unreachable").map(|it| it.cause).collect()
}

fn regions(world: &mut World, at: BrokerId) -> Vec<String> {
    world.broker(at).status_ext().regions.into_iter().map(|it| it.name).collect()
}

#[test]
fn a_region_is_a_problem_until_one_of_its_brokers_returns() {
    let (mut world, [home, gateway, inner]) = two_regions();
    world.cut(home, gateway);
    for span in [SETTLE_TIME, HOUR] {
        world.advance(span);
        assert!(matches!(&causes(&mut world, home)[..], [cause] if cause.contains("'us'") && cause.contains("ohio")));
        assert!(matches!(&causes(&mut world, inner)[..], [cause] if cause.contains("'eu'")));
        assert_eq!(regions(&mut world, inner), ["eu", "us"]);
    }
    world.kill(inner);
    world.link(home, gateway);
    world.advance(SETTLE_TIME);
    assert!(causes(&mut world, home).is_empty() && causes(&mut world, gateway).is_empty());
}

#[test]
fn retiring_or_renaming_its_brokers_removes_a_region() {
    let (mut world, [home, gateway, inner]) = two_regions();
    world.kill(gateway);
    world.kill(inner);
    world.advance(HOUR);
    world.demand(home, 1, Command::RetireBroker { broker: gateway.to_string().into(), force: true });
    assert!(matches!(&causes(&mut world, home)[..], [cause] if !cause.contains(&gateway.to_string())));
    start_in(&mut world, "usa", "inner");
    world.link(home, inner);
    world.advance(SETTLE_TIME);
    assert!(causes(&mut world, home).is_empty());
    assert_eq!(regions(&mut world, home), ["eu", "usa"]);
}

#[test]
fn a_region_that_has_stopped_in_order_is_no_problem() {
    let (mut world, [home, gateway, inner]) = two_regions();
    world.input(gateway, Input::Leaving);
    world.input(inner, Input::Leaving);
    world.advance(SETTLE_TIME);
    // The second goodbye has no route.
    world.stop(gateway);
    world.stop(inner);
    for span in [SETTLE_TIME, HOUR] {
        world.advance(span);
        assert!(causes(&mut world, home).is_empty());
        assert_eq!(regions(&mut world, home), ["eu", "us"]);
    }
}
