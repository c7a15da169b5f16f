//! A delivery states how long its event has waited.

use crate::{filter, network_with_leaves, numbered, settle};
use enroute_netsim::{LinkSettings, Shape};
use enroute_types::Mode;
use std::time::Duration;

/// A leaf that has kept running pushes its event, and one that has crashed lets the readers fetch it.
#[test]
fn an_event_of_an_offline_leaf_has_its_age_at_every_consumer() {
    let (hub, far, site, other_site, seed) = (0, 2, 3, 4, 1);
    for crashes in [false, true] {
        let mut world = network_with_leaves(Shape::Line, 3, vec![vec![hub], vec![far]], seed, LinkSettings::default());
        let mut consumers = vec![hub, far];
        for &client in &consumers {
            world.subscribe(client, "plain", filter("n = 1"));
        }
        for (name, host, shares) in [("near", hub, false), ("far", far, true), ("below", other_site, false)] {
            let client = world.add_client(name, host);
            world.subscribe_durably(client, name, filter("n = 1"), shares);
            consumers.push(client);
        }
        // Groups receive no fetched events.
        if !crashes {
            let member = world.add_client("member", hub);
            world.join(member, "group", filter("n = 1"), None);
            consumers.push(member);
        }
        settle(&mut world, seed);
        world.publish_as(site, &numbered(0), Mode::Durable);
        settle(&mut world, seed);

        world.record_ages();
        world.cut(world.link_between(site, hub).expect("a link"));
        world.run_for(Duration::from_secs(20));
        let published = world.now();
        world.publish_as(site, &numbered(1), Mode::Durable);
        world.run_for(Duration::from_secs(1));
        if crashes {
            world.crash(site);
        }
        world.run_for(Duration::from_secs(60));
        if crashes {
            world.start(site);
        }
        world.heal_all();
        world.run_for(Duration::from_secs(60));
        for client in consumers {
            let ages = world.ages(client);
            let is_right = ages.iter().all(|(at, age)| at.since(published).abs_diff(*age) < Duration::from_secs(2));
            assert!(!ages.is_empty() && is_right, "client {client}, crash {crashes}: {published:?} and {ages:?}");
        }
    }
}
