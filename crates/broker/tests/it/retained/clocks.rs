//! Sites whose wall clocks are wrong.

use super::*;

const HOURS: i64 = 3_600;

fn hub() -> (World, BrokerId) {
    let mut world = World::new();
    let hub = world.start_gateway("hub");
    world.set_clock(hub, 0);
    world.config.retained.is_wanted_only = true;
    (world, hub)
}

fn start_site(world: &mut World, name: &str, offset_s: i64) -> BrokerId {
    let site = world.start_leaf_with_log(name);
    world.set_clock(site, offset_s);
    world.keep(site)
}

/// Publishes a message that expires in an hour, and is dated by a clock with this error.
fn report(world: &mut World, site: BrokerId, offset_s: i64, payload: &str) {
    let at = world.wall_time(offset_s).as_micros() as i64;
    world.publish_retained(site, undated("status", payload).attribute("mqtt.at", at).attribute("enroute.ttl", HOURS));
    world.advance(SECOND);
}

#[test]
fn a_replacement_s_status_replaces_its_predecessor_s_and_expires_on_time() {
    for (offset_s, is_offline) in [(-2 * HOURS, false), (-2 * HOURS, true), (-1_800_000_000, true), (2 * HOURS, false)]
    {
        let (mut world, hub) = hub();
        report(&mut world, hub, 0, "old");
        let site = start_site(&mut world, "site", offset_s);
        if is_offline {
            report(&mut world, site, offset_s, "new");
        }
        world.attach(site, hub);
        world.advance(SECOND);
        if !is_offline {
            report(&mut world, site, offset_s, "new");
        }
        for expected in [contents(&[("status", "new")]), contents(&[])] {
            world.advance(HOUR / 2 + CONVERGENCE_TIME);
            for broker in [site, hub] {
                assert_eq!(world.look_up(broker, Some("status")), expected, "{offset_s} {is_offline}");
            }
        }
    }
}

#[test]
fn a_status_from_1970_is_corrected_when_the_clock_is_set_before_the_uplink_is_up() {
    let (mut world, hub) = hub();
    report(&mut world, hub, 0, "old");
    let site = start_site(&mut world, "site", -1_800_000_000);
    report(&mut world, site, -1_800_000_000, "new");
    world.set_clock(site, 0);
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    for broker in [site, hub] {
        assert_eq!(world.look_up(broker, Some("status")), contents(&[("status", "new")]));
    }
}

#[test]
fn a_late_message_of_a_slow_site_arrives_once() {
    let (mut world, hub) = hub();
    let site = start_site(&mut world, "site", -HOURS / 2);
    world.advance(60 * SECOND);
    assert_eq!(world.call(hub, 2, Command::FollowRetained), Reply::Stored);
    world.await_subscribe(hub, 2, "mqtt", "topic = 'status'");
    world.advance(SECOND);
    world.retained(hub);
    report(&mut world, site, -HOURS / 2, "on");
    world.attach(site, hub);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(world.deliveries(hub, 2).len(), 1);
}
