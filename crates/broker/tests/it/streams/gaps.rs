//! An acknowledged event is delivered or reported as a gap: after restores, with wrong clocks, and when its source
//! never returns.

use super::durable::publish;
use crate::support::{Disk, HOUR, SETTLE_TIME, World, durable_subscription, event, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::time::Duration;

const CONSUMER: u64 = 5;

/// The places of the source and the reader. A leaf attaches to the hub.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) source_is_leaf: bool,
    reader_is_leaf: bool,
}

pub(crate) const LAYOUTS: [Layout; 4] = [
    Layout { source_is_leaf: false, reader_is_leaf: false },
    Layout { source_is_leaf: true, reader_is_leaf: false },
    Layout { source_is_leaf: false, reader_is_leaf: true },
    Layout { source_is_leaf: true, reader_is_leaf: true },
];

/// A source of events and a reader, each linked to a hub.
pub(crate) struct Site {
    pub(crate) world: World,
    layout: Layout,
    pub(crate) hub: BrokerId,
    pub(crate) source: BrokerId,
    pub(crate) reader: BrokerId,
}

impl Site {
    pub(crate) fn new(layout: Layout) -> Site {
        let mut world = World::new();
        let hub = world.start_with_log("hub");
        let [source, reader] = ["source", "reader"].map(BrokerId::of_peer);
        // This leaves room for a clock that goes back.
        world.incarnations.insert(source, 100);
        let mut site = Site { world, layout, hub, source, reader };
        site.start(source);
        site.start(reader);
        site
    }

    /// Starts the source or the reader, and lets the network settle.
    pub(crate) fn start(&mut self, broker: BrokerId) {
        let name = if broker == self.source { "source" } else { "reader" };
        if self.is_leaf(broker) {
            self.world.start_leaf_with_log(name);
        } else {
            self.world.start_with_log(name);
        }
        self.connect(broker);
    }

    fn is_leaf(&self, broker: BrokerId) -> bool {
        if broker == self.source { self.layout.source_is_leaf } else { self.layout.reader_is_leaf }
    }

    pub(crate) fn connect(&mut self, broker: BrokerId) {
        if self.is_leaf(broker) {
            self.world.attach(broker, self.hub);
        } else {
            self.world.link(broker, self.hub);
        }
        self.world.advance(SETTLE_TIME);
    }

    pub(crate) fn restart(&mut self, broker: BrokerId) {
        self.world.kill(broker);
        self.start(broker);
    }

    pub(crate) fn publish(&mut self, values: impl IntoIterator<Item = i64>) {
        for value in values {
            publish(&mut self.world, self.source, value);
        }
        self.world.advance(SETTLE_TIME);
    }

    /// Attaches the consumer to the reader's durable subscription, which is created if necessary.
    fn consume(&mut self) {
        let command = durable_subscription("all", "x > 0");
        self.world.command(self.reader, CONSUMER, command);
        self.world.advance(SETTLE_TIME);
    }

    /// The events and the number of gaps that the consumer has got since it attached.
    fn consumed(&self) -> (Vec<i64>, usize) {
        (self.world.consumed(self.reader, CONSUMER), self.world.gaps(self.reader, CONSUMER).len())
    }

    /// Checks the events after one restore. The source's record of the loss can be a second gap.
    fn assert_restored(&self, events: &[i64]) {
        let gaps = self.world.gaps(self.reader, CONSUMER);
        assert_eq!(self.consumed().0, events, "{:?}", self.layout);
        assert!((1..=2).contains(&gaps.len()), "{:?}: {gaps:?}", self.layout);
    }

    pub(crate) fn backup(&self) -> Disk {
        self.world.disks[&self.source].clone()
    }

    pub(crate) fn restore(&mut self, backup: Disk) {
        self.world.kill(self.source);
        self.world.disks.insert(self.source, backup);
        self.start(self.source);
    }

    /// Restores a backup that is known to be one, so that the source records the loss of its tail.
    pub(crate) fn restore_with_record(&mut self, backup: Disk) {
        let after = backup.end();
        self.world.kill(self.source);
        self.world.disks.insert(self.source, backup);
        if self.layout.source_is_leaf {
            self.world.start_leaf_with_log("source");
        } else {
            self.world.start_with_log("source");
        }
        let until = Position { incarnation: self.world.brokers[&self.source].incarnation(), number: 0 };
        self.world.input(self.source, Input::LogGap { after, until });
        self.connect(self.source);
    }
}

/// Runs a test in each layout, with a consumer that has got event 1.
fn in_each_layout(test: impl Fn(&mut Site, Layout)) {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.consume();
        site.publish([1]);
        assert_eq!(site.consumed(), (vec![1], 0), "{layout:?}");
        test(&mut site, layout);
    }
}

#[test]
fn ordinary_restarts_report_no_gap() {
    in_each_layout(|site, layout| {
        for value in 2..5 {
            site.restart(site.source);
            site.restart(site.source);
            site.world.kill(site.reader);
            site.publish([value]);
            site.restart(site.source);
            site.start(site.reader);
        }
        site.consume();
        site.world.advance(HOUR);
        assert_eq!(site.consumed(), (vec![1, 2, 3, 4], 0), "{layout:?}");
    });
}

#[test]
fn a_reader_ahead_of_a_restored_copy_gets_a_gap_and_the_new_events() {
    for restarts_after_copy in [false, true] {
        in_each_layout(|site, _| {
            let backup = site.backup();
            if restarts_after_copy {
                site.restart(site.source);
            }
            site.publish([2]);
            site.world.kill(site.reader);
            site.publish([3]);
            site.restore(backup);
            site.publish([4]);
            site.start(site.reader);
            site.restart(site.source);
            site.restart(site.reader);
            site.publish([5]);
            site.consume();
            site.assert_restored(&[1, 2, 4, 5]);
        });
    }
}

#[test]
fn the_gap_after_a_clone_covers_what_the_original_published_meanwhile() {
    let mut site = Site::new(LAYOUTS[0]);
    site.consume();
    site.publish([1]);
    let clone = site.backup();
    site.world.cut(site.source, site.hub);
    let Reply::Published(skipped) = publish(&mut site.world, site.source, 2) else { panic!("refused") };
    let mut original = site.backup();
    site.restore(clone);
    site.publish([3]);
    original.measured_downtime = Some(Duration::ZERO);
    site.restore(original);
    site.publish([4]);
    // Lineage leads the reader back to the fork.
    assert_eq!(site.consumed().0, [1, 3, 2, 4]);
    assert!(site.world.gaps(site.reader, CONSUMER).iter().any(|gap| gap.after < skipped.id && skipped.id <= gap.until));
}

#[test]
fn an_emptied_data_directory_is_a_gap() {
    in_each_layout(|site, layout| {
        site.restore(Disk::default());
        site.publish([2]);
        assert_eq!(site.consumed(), (vec![1, 2], 1), "{layout:?}");
        assert_eq!(site.world.status(site.reader).counters.gaps, 1, "{layout:?}");
    });
}

#[test]
fn a_recorded_loss_is_reported_to_a_reader_that_was_before_it() {
    in_each_layout(|site, layout| {
        site.world.cut(site.reader, site.hub);
        site.publish([2]);
        let backup = site.backup();
        site.world.cut(site.source, site.hub);
        site.publish([3]);
        site.restore_with_record(backup);
        site.publish([4]);
        site.connect(site.reader);
        assert_eq!(site.consumed(), (vec![1, 2, 4], 1), "{layout:?}");
    });
}

#[test]
fn events_with_lower_positions_arrive_after_a_restore_with_an_earlier_clock() {
    in_each_layout(|site, _| {
        site.world.kill(site.source);
        // The other brokers forget the source, so nothing makes it choose a higher incarnation.
        site.world.advance(2 * site.world.config.grace);
        site.world.incarnations.insert(site.source, 50);
        site.restore(Disk::default());
        site.publish([2]);
        site.world.advance(2 * site.world.config.grace);
        site.publish([3]);
        site.assert_restored(&[1, 2, 3]);
        site.restart(site.reader);
        site.publish([4]);
        site.consume();
        site.assert_restored(&[1, 2, 3, 4]);
    });
}

#[test]
fn a_source_that_stays_away_is_reported_once_and_loses_nothing_if_it_returns() {
    in_each_layout(|site, layout| {
        site.world.cut(site.source, site.hub);
        site.publish([2]);
        site.world.advance(site.world.config.stream_age / 2);
        assert_eq!(site.consumed(), (vec![1], 0), "{layout:?}");
        let is_lost = layout.source_is_leaf;
        if is_lost {
            // The roster lets readers wait a week for a leaf, whose events then count as lost.
            site.world.advance(7 * 24 * HOUR);
        }
        site.world.advance(HOUR);
        // A leaf learns of a loss only when it asks about the delay.
        let expected = [(!is_lost || layout.reader_is_leaf).then_some(true), is_lost.then_some(false)];
        let expected: Vec<bool> = expected.into_iter().flatten().collect();
        let are_delays: Vec<bool> = site.world.gaps(site.reader, CONSUMER).iter().map(Gap::is_unreachable).collect();
        assert_eq!(are_delays, expected, "{layout:?}");
        assert_eq!(site.world.status(site.reader).counters.gaps, expected.len() as u64, "{layout:?}");
        site.restart(site.reader);
        site.world.advance(HOUR);
        site.connect(site.source);
        site.consume();
        assert_eq!(site.consumed(), (vec![1, 2], usize::from(is_lost)), "{layout:?}");
    });
}

#[test]
fn a_source_of_reliable_events_is_reported_when_it_is_forgotten() {
    let mut site = Site::new(LAYOUTS[0]);
    site.world.subscribe(site.reader, 1, "s", "x > 0");
    site.world.advance(SETTLE_TIME);
    site.world.publish_as(site.source, 1, Purpose::Event(Mode::Reliable), event("x", 1));
    site.world.advance(SETTLE_TIME);
    site.world.kill(site.source);
    site.world.advance(site.world.config.grace - SETTLE_TIME);
    assert_eq!(site.world.gaps(site.reader, 1), []);
    site.world.advance(2 * SETTLE_TIME);
    let last = site.world.deliveries(site.reader, 1)[0].0;
    assert!(matches!(site.world.gaps(site.reader, 1), [gap] if gap.is_unreachable() && gap.after == last));
}

#[test]
fn a_reader_whose_clock_stood_still_gets_the_events_of_a_new_source() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.consume();
        site.world.kill(site.reader);
        site.publish([1]);
        site.world.advance(HOUR);
        site.world.disks.get_mut(&site.reader).expect("a log").measured_downtime = Some(Duration::ZERO);
        site.start(site.reader);
        site.consume();
        assert_eq!(site.consumed(), (vec![1], 0), "{layout:?}");
    }
}

#[test]
fn a_restart_brings_no_events_from_before_the_subscription() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        site.world.advance(HOUR);
        site.consume();
        site.restart(site.reader);
        site.publish([2]);
        site.consume();
        assert_eq!(site.consumed(), (vec![2], 0), "{layout:?}");
    }
}

#[test]
fn an_overestimated_downtime_does_not_make_an_event_older_than_the_subscription() {
    in_each_layout(|site, layout| {
        site.world.cut(site.reader, site.hub);
        site.publish([2]);
        site.world.disks.get_mut(&site.source).expect("a log").measured_downtime = Some(48 * HOUR);
        site.restart(site.source);
        site.connect(site.reader);
        assert_eq!(site.consumed(), (vec![1, 2], 0), "{layout:?}");
    });
}

#[test]
fn the_downtime_of_the_source_counts_towards_ttl_and_age() {
    in_each_layout(|site, layout| {
        site.world.kill(site.reader);
        for (value, ttl) in [(2, 200), (3, 3_600)] {
            let event = Event::builder().attribute("x", value).attribute("enroute.ttl", ttl).build().expect("an event");
            site.world.publish_as(site.source, 1, Purpose::Event(Mode::Durable), event);
        }
        site.world.advance(SETTLE_TIME);
        site.world.kill(site.source);
        site.world.advance(Duration::from_secs(300));
        site.start(site.source);
        site.start(site.reader);
        site.consume();
        assert_eq!(site.consumed(), (vec![1, 3], 0), "{layout:?}");
        let age = site.world.inboxes[&(site.reader, ClientId(CONSUMER))].ages[1];
        assert!((300..400).contains(&age.as_secs()), "{age:?} {layout:?}");
    });
}

#[test]
fn the_time_at_an_offline_source_counts_towards_ttl_and_age() {
    in_each_layout(|site, layout| {
        site.world.cut(site.source, site.hub);
        for (value, ttl) in [(2, 20), (3, 3_600)] {
            let event = Event::builder().attribute("x", value).attribute("enroute.ttl", ttl).build().expect("an event");
            site.world.publish_as(site.source, 1, Purpose::Event(Mode::Durable), event);
        }
        site.world.advance(Duration::from_secs(30));
        site.connect(site.source);
        site.publish([4]);
        assert_eq!(site.consumed(), (vec![1, 3, 4], 0), "{layout:?}");
        let ages = &site.world.inboxes[&(site.reader, ClientId(CONSUMER))].ages;
        assert!(ages[1].as_secs() >= 29 && ages[2].as_secs() == 0, "{ages:?} {layout:?}");
    });
}

#[test]
fn a_burst_of_durable_subscriptions_at_a_leaf_shares_feed_requests_and_misses_nothing() {
    let mut site = Site::new(LAYOUTS[2]);
    site.world.advance(SETTLE_TIME);
    let before = site.world.crossings.len();
    for value in 1..=100 {
        let (name, filter) = (format!("s{value}").into(), parse(&format!("x = {value}")));
        site.world.command(site.reader, CONSUMER, Command::SubscribeDurably { name, filter, shared: None });
    }
    site.publish([100, 1]);
    let sent_up = site.world.crossings[before..].iter().filter(|(from, ..)| *from == site.reader).count();
    assert!(sent_up < 10, "{sent_up}");
    assert_eq!(site.consumed(), (vec![100, 1], 0));
}

#[test]
fn a_late_event_from_before_a_restore_reveals_the_loss() {
    let mut site = Site::new(LAYOUTS[0]);
    site.consume();
    site.publish([1]);
    let backup = site.backup();
    let previous = backup.end();
    site.restore(backup);
    // The message that announces the next event as live, as the source sent it before its restore.
    let header = [0xe5, 18].into_iter().chain([previous.incarnation, previous.number].map(u64::to_le_bytes).concat());
    let event = header.chain(event("x", 2).as_bytes().iter().copied()).collect();
    let id = EventId { origin: site.source, incarnation: previous.incarnation, sequence: previous.number + 1 };
    let frame = EventFrame { hop_limit: 1, destinations: [site.reader].into_iter().collect(), id, event };
    let link = LinkId(site.world.status(site.reader).links[0].link);
    site.world.input(site.reader, Input::Event { link, frame });
    site.publish([3]);
    // The reader has moved on to the new run before that event arrives.
    assert_eq!(site.consumed(), (vec![1, 3], 1));
}
