//! A leaf broker that keeps the events outside its invitation local, and whose clients subscribe to anything.

use crate::support::{HOUR, SETTLE_TIME, World, durable_subscription, event, parse, replay_command};
use enroute_broker::*;
use enroute_types::*;
use std::sync::Arc;

const MODES: [Mode; 3] = [Mode::BestEffort, Mode::Reliable, Mode::Durable];

/// Two core brokers, and a leaf below the first that may publish and receive `x >= 100`. Each has a plain subscriber as
/// client 2, and a durable one as client 4.
struct Site {
    world: World,
    core: [BrokerId; 2],
    leaf: BrokerId,
}

fn bound() -> Arc<Bound> {
    Arc::new(Bound { publish: parse("x >= 100"), subscribe: parse("x >= 100") })
}

impl Site {
    fn new() -> Site {
        let mut world = World::new();
        let core = ["a", "b"].map(|name| world.start_with_log(name));
        world.link(core[0], core[1]);
        let leaf = world.start_leaf_with_log("leaf");
        world.input(leaf, Input::KeepForbiddenLocal(Some(bound())));
        let mut site = Site { world, core, leaf };
        site.attach();
        for (broker, name) in [(core[0], "a"), (core[1], "b"), (leaf, "leaf")] {
            site.world.await_subscribe(broker, 2, "all", "x > 0");
            site.world.await_command(broker, 4, durable_subscription(name, "x > 0"));
        }
        site.publish(Mode::Durable, leaf, [100]);
        site
    }

    fn attach(&mut self) {
        self.world.attach(self.leaf, self.core[0]);
        let link = LinkId(self.world.status(self.core[0]).leaves[0].link);
        self.world.input(self.core[0], Input::LeafBound { link, bound: bound() });
        self.world.advance(SETTLE_TIME);
    }

    fn publish(&mut self, mode: Mode, broker: BrokerId, values: impl IntoIterator<Item = i64>) {
        values.into_iter().for_each(|value| self.world.publish_in(mode, broker, value));
        self.world.advance(SETTLE_TIME);
    }

    /// The number of frames on the uplink, in both directions, since the last call.
    fn take_uplink_frames(&mut self) -> usize {
        self.world.crossings.drain(..).filter(|(from, to, _)| [from, to].contains(&&self.leaf)).count()
    }

    fn assert_no_loss(&self) {
        for broker in self.core.into_iter().chain([self.leaf]) {
            for client in [2, 4] {
                let gaps = self.world.gaps(broker, client);
                assert!(gaps.iter().all(Gap::is_unreachable), "{gaps:?}");
            }
        }
    }
}

#[test]
fn local_events_reach_the_site_and_cost_the_uplink_nothing() {
    for mode in MODES {
        let mut site = Site::new();
        site.take_uplink_frames();
        site.publish(mode, site.leaf, [1, 2]);
        assert_eq!(site.take_uplink_frames(), 0, "{mode:?}");
        site.publish(mode, site.leaf, [101, 3]);
        let Site { world, core, leaf } = &mut site;
        assert_eq!([world.values(*leaf, 2), world.consumed(*leaf, 4)], [[100, 1, 2, 101, 3]; 2], "{mode:?}");
        for broker in *core {
            assert_eq!([world.values(broker, 2), world.consumed(broker, 4)], [[100, 101]; 2], "{mode:?}");
        }
        site.assert_no_loss();
    }
}

#[test]
fn only_a_replay_at_the_site_finds_local_events() {
    let mut site = Site::new();
    site.publish(Mode::Durable, site.leaf, [1, 101, 2]);
    for broker in [site.core[0], site.core[1], site.leaf] {
        site.world.command(broker, 3, replay_command(HOUR, vec![]));
    }
    site.world.advance(SETTLE_TIME);
    site.publish(Mode::Durable, site.leaf, [3, 102]);
    assert_eq!(site.world.consumed(site.leaf, 3), [100, 1, 101, 2, 3, 102]);
    for broker in site.core {
        assert_eq!((site.world.consumed(broker, 3), site.world.gaps(broker, 3)), (vec![100, 101, 102], &[][..]));
    }
}

#[test]
fn local_events_before_and_during_an_outage_cause_no_gap() {
    for mode in MODES {
        let mut site = Site::new();
        site.publish(mode, site.leaf, [101, 1]);
        site.world.advance(HOUR);
        site.world.cut(site.leaf, site.core[0]);
        site.publish(mode, site.leaf, [2, 102, 3]);
        site.attach();
        site.world.stop(site.leaf);
        site.world.advance(HOUR);
        for broker in site.core {
            assert_eq!(site.world.consumed(broker, 4), [100, 101, 102], "{mode:?}");
        }
        site.assert_no_loss();
    }
}

#[test]
fn a_subscription_beyond_the_invitation_downloads_nothing_and_misses_nothing() {
    for mode in MODES {
        let mut site = Site::new();
        // The feed gets its first position in that source.
        site.publish(mode, site.core[1], [1]);
        site.take_uplink_frames();
        site.publish(mode, site.core[1], [1, 2]);
        assert_eq!(site.take_uplink_frames(), 0, "{mode:?}");
        site.publish(mode, site.core[1], [101]);
        site.world.cut(site.leaf, site.core[0]);
        site.publish(mode, site.core[1], [3]);
        site.attach();
        site.publish(mode, site.core[1], [102]);
        assert_eq!([site.world.values(site.leaf, 2), site.world.consumed(site.leaf, 4)], [[100, 101, 102]; 2]);
        site.assert_no_loss();
    }
}

#[test]
fn the_local_events_of_a_lower_leaf_end_at_the_site() {
    for mode in MODES {
        let mut site = Site::new();
        let lower = site.world.start_leaf_with_log("lower");
        site.world.attach(lower, site.leaf);
        site.world.advance(SETTLE_TIME);
        for values in [[1, 101], [2, 102]] {
            site.publish(mode, lower, values);
        }
        assert_eq!(site.world.values(site.leaf, 2), [100, 1, 101, 2, 102], "{mode:?}");
        assert_eq!(site.world.consumed(site.core[1], 4), [100, 101, 102], "{mode:?}");
        site.assert_no_loss();
    }
}

#[test]
fn a_local_reply_does_not_reach_a_remote_requester() {
    let Site { mut world, core, leaf } = Site::new();
    for (token, reply) in [(1, 1), (2, 200)] {
        world.publish_as(core[0], 7, Purpose::Request(token), event("x", 101));
        world.advance(SETTLE_TIME);
        let request = world.deliveries(leaf, 2).last().expect("the request").0;
        world.publish_as(leaf, 2, Purpose::Answer(request), event("x", reply));
        world.advance(SETTLE_TIME);
    }
    let answers = world.inboxes[&(core[0], ClientId(7))].answers.iter().filter_map(|(_, answer)| answer.clone());
    assert_eq!(answers.collect::<Vec<_>>(), [event("x", 200)]);
}

#[test]
fn a_trace_agrees_with_forwarding_in_both_directions() {
    let mut site = Site::new();
    let (hub, leaf) = (site.core[0], site.leaf);
    for (from, to, value) in [(hub, leaf, 1), (hub, leaf, 101), (leaf, hub, 2), (leaf, hub, 102)] {
        site.publish(Mode::BestEffort, from, [value]);
        let trace = site.world.trace(from, value);
        let verdict = &trace.leaves.first().or(trace.parent.as_ref()).expect("a neighbour").verdict;
        assert_eq!(verdict.wants, site.world.values(to, 2).contains(&value), "{value}");
        assert_eq!(verdict.fails.concat(), if value < 100 { "x >= 100" } else { "" });
    }
}
