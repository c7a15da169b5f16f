//! Many hubs in regions: the copies between their archives, and the news of their leaves.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::ops::RangeInclusive;
use std::time::Duration;

const CONSUMER: u64 = 2;
const REPLAYER: u64 = 3;
/// This outlasts two comparisons of the hubs' positions.
const BYPASS_TIME: Duration = Duration::from_secs(22);

/// Hubs with archives, and the leaf "van" at the last one.
struct Fleet {
    world: World,
    /// In the order of their ids, so the first is the root of the tree. Hub `n` is in region `n % regions`.
    hubs: Vec<BrokerId>,
    regions: usize,
    van: BrokerId,
}

impl Fleet {
    fn new(count: usize, regions: usize) -> Fleet {
        let mut world = World::new();
        world.config.keep_alive = 60 * SECOND;
        world.config.archive = Some(ArchiveConfig::default());
        let names = (0..count).map(|n| format!("hub-{n}"));
        world.names.extend(names.map(|name| (BrokerId::of_peer(&name), name)));
        let hubs = Vec::from_iter(world.names.keys().copied());
        let mut fleet = Fleet { world, hubs, regions, van: BrokerId::of_peer("van") };
        (0..count).for_each(|hub| fleet.start(hub));
        fleet.world.advance(SETTLE_TIME);
        fleet.start_leaf("van", count - 1);
        fleet.publish(1..=1, 0);
        fleet.world.advance(BYPASS_TIME);
        fleet.world.archived_copies.clear();
        fleet
    }

    /// Starts a hub, and links it to all that run.
    fn start(&mut self, hub: usize) {
        let id = self.hubs[hub];
        self.world.config.placement.region = Some(format!("r{}", hub % self.regions).into());
        self.world.start_with_log(&self.world.names[&id].clone());
        self.world.config.placement.region = None;
        for &other in self.hubs.iter().filter(|other| **other != id) {
            if self.world.brokers.contains_key(&other) {
                self.world.link(id, other);
            }
        }
    }

    fn start_leaf(&mut self, name: &str, hub: usize) -> BrokerId {
        let leaf = self.world.start_leaf_with_log(name);
        self.world.attach(leaf, self.hubs[hub]);
        self.world.advance(SETTLE_TIME);
        leaf
    }

    /// Publishes ten events a second.
    fn publish(&mut self, values: RangeInclusive<i64>, bytes: usize) {
        for x in values {
            let event = event("x", x).to_builder().payload(vec![0; bytes]).build().expect("an event");
            self.world.publish_as(self.van, 9, Purpose::Event(Mode::Durable), event);
            self.world.advance(SECOND / 10);
        }
    }

    /// The events of the stopped van that a hub has.
    fn archived(&mut self, hub: usize) -> Vec<i64> {
        let hub = self.hubs[hub];
        // Without the van's goodbye, the replay would be told that it may have more.
        self.world.advance(SECOND);
        self.world.inboxes.remove(&(hub, ClientId(REPLAYER)));
        self.world.command(hub, REPLAYER, replay_command(HOUR, Vec::new()));
        self.world.advance(SECOND);
        self.world.disconnect(hub, REPLAYER);
        // A dead hub may have begun a stream of its own.
        assert!(
            self.world
                .gaps(hub, REPLAYER)
                .iter()
                .all(|gap| !self.world.is_running(gap.after.origin) && gap.after.origin != self.van)
        );
        self.world.consumed(hub, REPLAYER)
    }

    fn copies(&self) -> usize {
        self.world.archived_copies.values().sum()
    }

    fn copies_between_regions(&self) -> usize {
        let region = |id| self.hubs.iter().position(|hub| hub == id).map(|hub| hub % self.regions);
        let crossing = self.world.archived_copies.iter().filter(|([from, to], _)| region(from) != region(to));
        crossing.map(|(_, copies)| copies).sum()
    }

    /// The pairs of hubs in different regions.
    fn crossings(&self) -> Vec<[BrokerId; 2]> {
        let pairs = (0..self.hubs.len()).flat_map(|high| (0..high).map(move |low| [low, high]));
        let apart = pairs.filter(|[low, high]| low % self.regions != high % self.regions);
        apart.map(|pair| pair.map(|hub| self.hubs[hub])).collect()
    }
}

#[test]
fn each_hub_receives_an_event_once_and_each_region_too() {
    for (count, regions) in [(2, 1), (6, 2), (12, 1), (12, 6)] {
        let mut fleet = Fleet::new(count, regions);
        fleet.publish(2..=21, 0);
        fleet.world.advance(BYPASS_TIME);
        assert_eq!(fleet.copies_between_regions(), 20 * (regions - 1), "{count} in {regions}");
        // A copy for another region may first travel to the active link, and from there to its hub.
        assert!(fleet.copies() <= 20 * (count - 1 + 2 * (regions - 1)), "{count} in {regions}: {}", fleet.copies());
        fleet.world.stop(fleet.van);
        for hub in 0..count {
            assert_eq!(fleet.archived(hub), Vec::from_iter(1..=21), "hub {hub} of {count} in {regions}");
        }
    }
}

#[test]
fn hubs_that_have_everything_send_each_other_nothing() {
    let mut fleet = Fleet::new(6, 2);
    fleet.world.stop(fleet.van);
    fleet.world.advance(3 * BYPASS_TIME);
    fleet.world.crossings.clear();
    fleet.world.advance(3 * BYPASS_TIME);
    assert_eq!(fleet.world.crossings, []);
}

#[test]
fn the_tree_closes_after_the_death_of_any_hub() {
    for dead in 0..5 {
        let mut fleet = Fleet::new(6, 2);
        fleet.publish(2..=5, 0);
        fleet.world.kill(fleet.hubs[dead]);
        fleet.publish(6..=9, 0);
        fleet.world.advance(SECOND);
        fleet.world.stop(fleet.van);
        for hub in (0..6).filter(|hub| *hub != dead) {
            assert_eq!(fleet.archived(hub), Vec::from_iter(1..=9), "hub {hub} without hub {dead}");
        }
    }
}

#[test]
fn a_stalled_hub_is_bypassed() {
    for stalled in [0, 1] {
        let mut fleet = Fleet::new(6, 2);
        fleet.world.disks.get_mut(&fleet.hubs[stalled]).expect("a log").is_full = true;
        fleet.publish(2..=5, 0);
        fleet.world.stop(fleet.van);
        fleet.world.advance(BYPASS_TIME);
        for hub in 2..6 {
            assert_eq!(fleet.archived(hub), Vec::from_iter(1..=5), "hub {hub} beside hub {stalled}");
        }
    }
}

#[test]
fn a_hub_that_returns_copies_its_backlog_about_once() {
    for (hub, has_lost_disk) in [(0, false), (0, true), (4, false), (4, true)] {
        let mut fleet = Fleet::new(12, 6);
        fleet.world.kill(fleet.hubs[hub]);
        fleet.publish(2..=101, 0);
        fleet.world.stop(fleet.van);
        fleet.world.advance(BYPASS_TIME);
        if has_lost_disk {
            fleet.world.disks.remove(&fleet.hubs[hub]);
        }
        fleet.world.archived_copies.clear();
        fleet.start(hub);
        fleet.world.advance(2 * BYPASS_TIME);
        assert_eq!(fleet.archived(hub), Vec::from_iter(1..=101));
        let id = fleet.hubs[hub];
        let received: usize = fleet.world.archived_copies.iter().filter(|([_, to], _)| *to == id).map(|it| it.1).sum();
        assert!(received <= 2 * 101, "hub {hub}, lost disk {has_lost_disk}: {received}");
    }
}

#[test]
fn a_new_hub_copies_the_archive_at_once() {
    for hub in 0..11 {
        let mut fleet = Fleet::new(12, 6);
        fleet.world.stop(fleet.van);
        // After their restart, the others have not heard from it.
        fleet.hubs.clone().into_iter().for_each(|id| fleet.world.kill(id));
        fleet.world.disks.remove(&fleet.hubs[hub]);
        (0..12).filter(|other| *other != hub).for_each(|other| fleet.start(other));
        fleet.world.advance(SETTLE_TIME);
        fleet.start(hub);
        fleet.world.advance(2 * SECOND);
        assert_eq!(fleet.archived(hub), [1], "hub {hub}");
    }
}

#[test]
fn a_reader_moves_to_any_hub_without_a_loss_or_a_repeat() {
    for hub in 0..6 {
        let mut fleet = Fleet::new(6, 2);
        let shop = fleet.start_leaf("shop", 4);
        fleet.world.subscribe_durably(shop, CONSUMER);
        fleet.publish(2..=5, 0);
        fleet.world.cut(shop, fleet.hubs[4]);
        fleet.publish(6..=9, 0);
        fleet.world.stop(fleet.van);
        fleet.world.attach(shop, fleet.hubs[hub]);
        fleet.world.advance(SETTLE_TIME);
        assert_eq!(fleet.world.consumed(shop, CONSUMER), Vec::from_iter(2..=9), "at hub {hub}");
        assert_eq!(fleet.world.gaps(shop, CONSUMER), []);
    }
}

#[test]
fn a_bookmark_follows_the_hubs_that_send_no_pages() {
    let mut fleet = Fleet::new(6, 2);
    // The position in the archive of a hub that restarts moves to another run.
    fleet.world.kill(fleet.hubs[3]);
    fleet.start(3);
    fleet.world.advance(2 * BYPASS_TIME);
    fleet.publish(2..=5, 0);
    fleet.world.stop(fleet.van);
    fleet.world.advance(5 * SECOND);
    fleet.archived(4);
    let inbox = fleet.world.inboxes.get_mut(&(fleet.hubs[4], ClientId(REPLAYER))).expect("a replay");
    let Some(Reply::Bookmark { ids, .. }) = inbox.replies.remove(&0) else { panic!("no bookmark") };
    assert_eq!(ids.len(), 6);
    for hub in fleet.hubs.clone() {
        // Only its own part of the bookmark tells a hub how far the reader is.
        let own = ids.iter().filter(|id| id.origin.0 == !hub.0).copied().collect();
        fleet.world.command(hub, CONSUMER, replay_command(HOUR, own));
        fleet.world.advance(SECOND);
        assert_eq!(fleet.world.consumed(hub, CONSUMER), [0; 0], "at {}", fleet.world.names[&hub]);
    }
}

/// The events fill 40 % of the link, so the regions recover only if the backlog crosses it about once.
#[test]
fn two_regions_recover_on_a_narrow_link_while_publishing_continues() {
    let mut fleet = Fleet::new(6, 2);
    for [one, other] in fleet.crossings() {
        fleet.world.cut(one, other);
    }
    fleet.publish(2..=600, 1_200);
    let [near, far] = [fleet.hubs[2], fleet.hubs[3]];
    fleet.world.slow_down(near, far, 256, SECOND / 10);
    fleet.world.link(near, far);
    fleet.publish(601..=1_800, 1_200);
    let bytes = fleet.world.slow_link(near, far).expect("a slow link").bytes;
    assert!(bytes < 1_800 * 1_300 * 13 / 10, "{bytes}");
    fleet.world.stop(fleet.van);
    fleet.world.advance(SECOND);
    fleet.world.cut(near, far);
    fleet.world.command(fleet.hubs[4], REPLAYER, replay_command(2 * SECOND, Vec::new()));
    fleet.world.advance(SECOND);
    assert_eq!(fleet.world.consumed(fleet.hubs[4], REPLAYER).last(), Some(&1_800));
}

fn presence(world: &mut World, hub: BrokerId, leaf: BrokerId) -> Option<Presence> {
    let Reply::Fleet(brokers) = world.call(hub, 4, Command::ListFleet { after: None }) else { panic!() };
    brokers.into_iter().find(|it| it.id == leaf.to_string()).map(|it| it.state)
}

#[test]
fn the_news_of_a_leaf_reaches_each_hub_about_once() {
    let mut fleet = Fleet::new(12, 1);
    fleet.world.crossings.clear();
    let shop = fleet.start_leaf("shop", 11);
    let is_hub = |id| fleet.hubs.contains(id);
    let frames = fleet.world.crossings.iter().filter(|(from, to, _)| is_hub(from) && is_hub(to)).count();
    // Each of the other hubs acknowledges at most two batches.
    assert!(frames <= 11 * 4, "{frames}");
    for hub in fleet.hubs.clone() {
        assert_eq!(presence(&mut fleet.world, hub, shop), Some(Presence::Online));
    }
}

#[test]
fn quiet_links_send_the_news_that_a_dead_hub_has_not_passed_on() {
    let mut fleet = Fleet::new(6, 1);
    fleet.world.stop(fleet.van);
    fleet.world.kill(fleet.hubs[0]);
    fleet.world.advance(SECOND);
    let at_own_hub = presence(&mut fleet.world, fleet.hubs[5], fleet.van);
    assert_ne!(at_own_hub, Some(Presence::Online));
    for hub in 1..5 {
        assert_eq!(presence(&mut fleet.world, fleet.hubs[hub], fleet.van), at_own_hub, "at hub {hub}");
    }
}
