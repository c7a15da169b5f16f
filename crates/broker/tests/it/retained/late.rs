//! A subscription that begins while a new value is on its way gets that value, once.

use super::*;

/// Subscribes and looks up as a gateway does, and returns the payloads that arrive after the lookup.
fn follow(world: &mut World, broker: BrokerId, meanwhile: impl FnOnce(&mut World)) -> Vec<bytes::Bytes> {
    assert_eq!(world.call(broker, 2, Command::FollowRetained), Reply::Stored);
    world.subscribe(broker, 2, "mqtt", "topic = 'door'");
    assert_eq!(world.retained(broker), contents(&[("door", "old")]));
    meanwhile(world);
    world.advance(CONVERGENCE_TIME);
    world.deliveries(broker, 2).iter().map(|(_, event, _)| event.payload()).collect()
}

#[test]
fn a_value_from_before_the_subscription_arrives_by_any_route() {
    // Without a log, the message is best-effort, so only the comparison of the maps brings it.
    for (has_log, has_map) in [(true, true), (true, false), (false, true)] {
        let mut world = World::new();
        let reader = world.start_gateway("reader");
        let source = if has_log { world.start_with_log("source") } else { world.start("source") };
        if has_map {
            world.keep(source);
        }
        world.link(source, reader);
        world.retain(source, "door", "old");
        world.advance(CONVERGENCE_TIME);
        world.cut(source, reader);
        world.advance(10 * SECOND);
        world.retain(source, "door", "new");
        world.advance(10 * SECOND);
        assert_eq!(follow(&mut world, reader, |world| world.link(source, reader)), ["new"], "{has_log} {has_map}");
    }
}

#[test]
fn a_live_value_is_not_repeated() {
    let mut world = World::new();
    let [source, reader] = ["source", "reader"].map(|name| world.start_gateway(name));
    world.link(source, reader);
    world.retain(source, "door", "old");
    world.advance(CONVERGENCE_TIME);
    world.retain(source, "door", "new");
    assert_eq!(follow(&mut world, reader, |_| {}), ["new"]);
}
