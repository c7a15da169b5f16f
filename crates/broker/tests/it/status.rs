//! A broker's status.

use crate::support::World;

#[test]
fn the_own_status_has_the_forest_but_no_other_brokers() {
    let mut world = World::new();
    let line = world.line(2);
    world.await_subscribe(line[0], 1, "s", "x > 0");
    let broker = world.broker(line[0]);
    let (whole, own) = (broker.status(), broker.own_status());
    assert_eq!((own.predicates.len(), own.roots.len(), own.brokers.len()), (1, 1, 0));
    assert_eq!((whole.predicates, whole.roots, whole.brokers.len()), (own.predicates, own.roots, 2));
}
