//! Flooding of link states.

use crate::support::peers::neighbour;
use crate::support::{SECOND, World, identity};
use enroute_broker::output::Output;
use enroute_broker::*;

#[test]
fn a_due_flood_skips_a_link_that_has_just_gone_down() {
    let config = Config::default();
    let due = Time(0) + config.coalesce;
    let mut broker = Broker::new(identity("a", 1), config, Time(0));
    for (link, name) in [(LinkId(1), "b"), (LinkId(2), "c")] {
        broker.process(Input::LinkUp { link, neighbour: neighbour(name, Role::Core) }, Time(0), &mut Vec::new());
    }
    let mut flooded_links = |now, input| -> Vec<u64> {
        let mut out = Vec::new();
        broker.process(input, now, &mut out);
        let link_of = |output| match output {
            Output::Send { link, message: Message::LinkState(_) } => Some(link.0),
            _ => None,
        };
        out.into_iter().filter_map(link_of).collect()
    };
    assert_eq!(flooded_links(Time(0), Input::Addresses(vec!["one".into()])), [1, 2]);
    assert_eq!(flooded_links(Time(0), Input::Addresses(vec!["two".into()])), [0; 0]);
    assert_eq!(flooded_links(due, Input::LinkDown { link: LinkId(1), unsent: vec![] }), [2]);
}

/// The costs in a broker's link state, as another broker knows it.
fn listed_costs(world: &mut World, of: BrokerId, at: BrokerId) -> Vec<u32> {
    world.run();
    let (record, _) = world.broker(at).members().find(|(record, _)| record.origin == of).unwrap();
    record.links.iter().map(|link| link.cost).collect()
}

#[test]
fn a_large_network_floods_new_links_together_unless_one_is_needed() {
    let mut world = World::new();
    let line = world.line(40);
    world.advance(5 * SECOND);
    for other in [10, 20] {
        world.link(line[0], line[other]);
        world.advance(SECOND / 2);
    }
    assert_eq!(listed_costs(&mut world, line[0], line[5]).len(), 1);
    world.advance(5 * SECOND);
    assert_eq!(listed_costs(&mut world, line[0], line[5]).len(), 3);

    world.link(line[0], line[39]);
    world.run();
    world.cut(line[29], line[30]);
    assert_eq!(listed_costs(&mut world, line[0], line[35]).len(), 4);
    assert_eq!(listed_costs(&mut world, line[39], line[5]).len(), 2);
}

#[test]
fn a_newcomer_costs_a_large_network_its_own_flood_and_that_of_its_neighbour() {
    let mut world = World::new();
    let line = world.line(40);
    world.advance(10 * SECOND);
    let received = |world: &mut World| world.status(line[39]).links[0].control_received;
    let before = received(&mut world);
    let start_nonce = world.nonce(BrokerId::of_peer("newcomer"));
    let newcomer = world.start_as(Identity { start_nonce, ..identity("newcomer", 1) }, Config::default());
    world.link(newcomer, line[0]);
    world.input(newcomer, Input::PeersTried);
    world.advance(10 * SECOND);
    assert_eq!(listed_costs(&mut world, newcomer, line[39]).len(), 1);
    assert_eq!(received(&mut world) - before, 2);
}

#[test]
fn the_neighbours_of_a_broker_do_not_send_its_link_state_to_each_other() {
    let mut world = World::new();
    let line = world.line(40);
    world.link(line[0], line[2]);
    world.advance(10 * SECOND);
    let received = |world: &mut World| world.status(line[1]).links.iter().map(|it| it.control_received).sum::<u64>();
    let before = received(&mut world);
    world.input(line[0], Input::Addresses(vec!["new".into()]));
    world.advance(SECOND);
    assert_eq!(received(&mut world) - before, 1);

    // The direct copy is lost with its link.
    world.input(line[0], Input::Addresses(vec!["newer".into()]));
    world.cut(line[0], line[1]);
    world.advance(SECOND);
    assert_eq!(world.broker(line[1]).link_state(line[0]).unwrap().addresses, ["newer"]);
}

#[test]
fn a_large_network_floods_corrected_costs_together() {
    let mut world = World::new();
    let line = world.line(40);
    let link = LinkId(world.status(line[0]).links[0].link);
    for milliseconds in [64, 32, 16, 8] {
        world.input(line[0], Input::RoundTrip { link, took: SECOND / 1_000 * milliseconds });
        world.advance(5 * SECOND);
        assert_eq!(listed_costs(&mut world, line[0], line[5]), [64]);
    }
    world.advance(60 * SECOND);
    assert_eq!(listed_costs(&mut world, line[0], line[5]), [8]);
}
