//! The full queue of a link to a leaf, which drops copies and keeps the messages of feeds.

use super::clean_sessions;
use super::statements::without_plain_feeds;
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const PLAIN: u64 = 2;
const DURABLE: u64 = 3;

/// A hub, a leaf and a lower leaf. Each leaf has a plain and a durable subscriber, which have received event 1.
struct Site {
    world: World,
    hub: BrokerId,
    leaves: [BrokerId; 2],
    /// The link to each leaf, at its parent.
    links: [(BrokerId, LinkId); 2],
}

impl Site {
    fn new(mode: Mode) -> Site {
        Site::with_path(mode, false)
    }

    fn with_path(mode: Mode, is_old: bool) -> Site {
        let mut world = World::new();
        let hub = world.start_with_log("hub");
        let leaves = ["upper", "lower"].map(|name| world.start_leaf_with_log(name));
        if is_old {
            world.tampering.insert([leaves[0], hub], without_plain_feeds);
        }
        let links = [(leaves[0], hub), (leaves[1], leaves[0])].map(|(leaf, parent)| {
            world.attach(leaf, parent);
            world.advance(SETTLE_TIME);
            (parent, world.newest_link())
        });
        for (leaf, name) in leaves.into_iter().zip(["upper", "lower"]) {
            world.await_subscribe(leaf, PLAIN, "s", "x > 0");
            world.await_command(leaf, DURABLE, durable_subscription(name, "x > 0"));
        }
        world.advance(SETTLE_TIME);
        world.publish_in(mode, hub, 1);
        world.advance(SETTLE_TIME);
        Site { world, hub, leaves, links }
    }

    /// Publishes events 2 to 4 while the queue to one leaf is full. No event follows them.
    fn overflow(&mut self, level: usize, mode: Mode) {
        let (parent, link) = self.links[level];
        self.world.overflow(parent, link, |world| {
            (2..=4).for_each(|x| world.publish_in(mode, self.hub, x));
            world.advance(SECOND);
        });
        self.world.advance(SETTLE_TIME);
    }

    /// The number of events in each gap of a client.
    fn gap_sizes(&self, leaf: BrokerId, client: u64) -> Vec<u64> {
        self.world.gaps(leaf, client).iter().map(|gap| gap.until.sequence - gap.after.sequence).collect()
    }
}

#[test]
fn all_subscribers_below_a_full_queue_get_their_events() {
    for (mode, level) in [(Mode::Reliable, 0), (Mode::Reliable, 1), (Mode::Durable, 0), (Mode::Durable, 1)] {
        let mut site = Site::new(mode);
        clean_sessions::subscribe(&mut site.world, site.leaves[1], 4, "x > 0");
        site.world.advance(SETTLE_TIME);
        site.overflow(level, mode);
        for leaf in site.leaves {
            assert_eq!([site.world.values(leaf, PLAIN), site.world.consumed(leaf, DURABLE)], [[1, 2, 3, 4]; 2]);
            assert_eq!(site.world.status(leaf).counters.gaps, 0, "{mode:?} {level}");
        }
        assert_eq!(site.world.values(site.leaves[1], 4), [2, 3, 4]);
    }
}

#[test]
fn without_a_reliable_feed_the_dropped_copies_are_one_gap() {
    for level in 0..2 {
        let mut site = Site::with_path(Mode::Reliable, true);
        site.overflow(level, Mode::Reliable);
        site.world.publish_in(Mode::Reliable, site.hub, 5);
        site.world.advance(SETTLE_TIME);
        for (index, leaf) in site.leaves.into_iter().enumerate() {
            let expected = if index < level { (vec![1, 2, 3, 4, 5], vec![]) } else { (vec![1, 5], vec![3]) };
            assert_eq!((site.world.values(leaf, PLAIN), site.gap_sizes(leaf, PLAIN)), expected, "{level}");
            assert_eq!((site.world.consumed(leaf, DURABLE), site.gap_sizes(leaf, DURABLE)), expected, "{level}");
        }
    }
}

#[test]
fn a_dropped_copy_that_is_also_a_message_of_the_feed_is_fetched_again() {
    let mut site = Site::with_path(Mode::Durable, true);
    site.overflow(0, Mode::Durable);
    for leaf in site.leaves {
        assert_eq!([site.world.values(leaf, PLAIN), site.world.consumed(leaf, DURABLE)], [[1, 2, 3, 4]; 2]);
        assert_eq!(site.world.status(leaf).counters.gaps, 0);
    }
}

#[test]
fn a_replay_gets_the_events_from_its_relay_without_a_gap() {
    let mut site = Site::new(Mode::Durable);
    let leaf = site.leaves[0];
    site.world.await_command(leaf, 4, replay_command(Duration::ZERO, Vec::new()));
    site.world.advance(SETTLE_TIME);
    site.overflow(0, Mode::Durable);
    assert_eq!((site.world.consumed(leaf, 4), site.gap_sizes(leaf, 4)), (vec![2, 3, 4], vec![]));
}

#[test]
fn best_effort_events_and_later_subscriptions_get_no_gap() {
    let mut site = Site::with_path(Mode::Reliable, true);
    site.overflow(0, Mode::BestEffort);
    let leaf = site.leaves[0];
    assert_eq!(site.world.gaps(leaf, PLAIN), []);
    site.world.overflow(site.hub, site.links[0].1, |world| {
        world.publish_in(Mode::Reliable, site.hub, 5);
        world.advance(SECOND);
        world.await_subscribe(leaf, 4, "s", "x > 0");
    });
    site.world.advance(SETTLE_TIME);
    assert_eq!([PLAIN, 4].map(|client| site.world.gaps(leaf, client).len()), [1, 0]);
}
