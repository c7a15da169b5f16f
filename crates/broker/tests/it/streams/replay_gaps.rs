//! A replay is complete or reports a gap, at core brokers and at leaves.

use super::durable::{acknowledge_all, publish};
use super::eviction::{evict, seal};
use super::gaps::{LAYOUTS, Site};
use crate::support::{HOUR, Inbox, SECOND, SETTLE_TIME, event, parse, replay_command};
use enroute_broker::*;
use enroute_types::*;
use std::time::Duration;

const CLIENT: u64 = 7;

fn replay(site: &mut Site, since: Duration, after: Vec<EventId>) {
    site.world.inboxes.remove(&(site.reader, ClientId(CLIENT)));
    site.world.command(site.reader, CLIENT, replay_command(since, after));
    site.world.advance(SETTLE_TIME);
}

fn inbox(site: &Site) -> &Inbox {
    &site.world.inboxes[&(site.reader, ClientId(CLIENT))]
}

/// The replayed events, and the number of gaps that were reported before each `CaughtUp`.
fn replayed(site: &Site) -> (Vec<i64>, Vec<usize>) {
    (site.world.consumed(site.reader, CLIENT), inbox(site).gaps_when_caught_up.clone())
}

#[test]
fn a_replay_has_the_events_of_all_sources_and_continues_across_an_outage() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        publish(&mut site.world, site.reader, 1);
        site.publish([2, 0, 3]);
        replay(&mut site, HOUR, vec![]);
        assert_eq!(replayed(&site), (vec![1, 2, 3], vec![0]), "{layout:?}");
        site.publish([4]);
        site.world.cut(site.reader, site.hub);
        site.publish([5]);
        site.connect(site.reader);
        site.publish([6]);
        assert_eq!(replayed(&site), (vec![1, 2, 3, 4, 5, 6], vec![0]), "{layout:?}");
        assert_eq!(inbox(&site).gaps, [], "{layout:?}");
    }
}

#[test]
fn a_replay_that_starts_with_its_broker_waits_for_the_sources() {
    let mut site = Site::new(LAYOUTS[0]);
    site.world.kill(site.reader);
    site.publish([1]);
    site.world.start("reader");
    site.world.link(site.reader, site.hub);
    while site.world.brokers[&site.reader].members().filter(|(_, is_reachable)| *is_reachable).count() < 3 {
        site.world.advance(Duration::from_millis(1));
    }
    site.world.command(site.reader, CLIENT, replay_command(HOUR, vec![]));
    let is_caught_up = |site: &Site| site.world.inboxes.values().any(|inbox| !inbox.caught_up.is_empty());
    for _ in 0..10_000 {
        if !is_caught_up(&site) {
            site.world.advance(Duration::from_millis(1));
        }
    }
    assert_eq!(replayed(&site), (vec![1], vec![0]));
}

#[test]
fn an_unreachable_source_is_reported_before_the_replay_catches_up() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        site.world.cut(site.source, site.hub);
        replay(&mut site, HOUR, vec![]);
        assert_eq!(replayed(&site), (vec![], vec![1]), "{layout:?}");
        let gap = inbox(&site).gaps[0];
        assert!(gap.is_unreachable() && gap.after.origin == site.source, "{layout:?}");
        site.connect(site.source);
        assert_eq!(replayed(&site), (vec![1], vec![1]), "{layout:?}");
    }
}

#[test]
fn an_offline_leaf_replays_its_own_past_and_later_the_rest() {
    let mut site = Site::new(LAYOUTS[2]);
    site.publish([4]);
    publish(&mut site.world, site.reader, 1);
    site.world.cut(site.reader, site.hub);
    publish(&mut site.world, site.reader, 2);
    replay(&mut site, HOUR, vec![]);
    publish(&mut site.world, site.reader, 3);
    assert_eq!(replayed(&site), (vec![1, 2, 3], vec![1]));
    site.connect(site.reader);
    assert_eq!(replayed(&site), (vec![1, 2, 3, 4], vec![1]));
}

#[test]
fn a_replay_at_a_leaf_has_each_event_from_below_once() {
    let mut site = Site::new(LAYOUTS[2]);
    let device = site.world.start_leaf_with_log("device");
    site.world.attach(device, site.reader);
    site.world.advance(SETTLE_TIME);
    publish(&mut site.world, device, 1);
    replay(&mut site, HOUR, vec![]);
    publish(&mut site.world, device, 2);
    site.world.cut(site.reader, site.hub);
    site.world.advance(SECOND);
    assert_eq!(replayed(&site), (vec![1, 2], vec![0]));
    site.connect(site.reader);
    publish(&mut site.world, device, 3);
    site.world.advance(SETTLE_TIME);
    assert_eq!(replayed(&site), (vec![1, 2, 3], vec![0]));
}

#[test]
fn a_slow_client_of_a_leaf_gets_a_long_replay_at_its_own_pace() {
    let mut site = Site::new(LAYOUTS[2]);
    site.publish(1..=14_000);
    replay(&mut site, HOUR, vec![]);
    site.world.advance(10 * SETTLE_TIME);
    assert!(replayed(&site).0.len() < 14_000);
    for _ in 0..4 {
        acknowledge_all(&mut site.world, site.reader, CLIENT);
        site.world.advance(SETTLE_TIME);
    }
    assert_eq!(replayed(&site), ((1..=14_000).collect(), vec![0]));
}

#[test]
fn best_effort_events_go_to_the_driver_and_leave_the_window_to_durable_ones() {
    let mut site = Site::new(LAYOUTS[0]);
    replay(&mut site, HOUR, vec![]);
    for value in 1..=50_500 {
        site.world.publish(site.reader, 1, event("x", value));
    }
    site.publish([50_501]);
    site.world.advance(SETTLE_TIME);
    assert_eq!((inbox(&site).durable.len(), &inbox(&site).dropped[..]), (50_501, &[][..]));
}

#[test]
fn a_replay_that_starts_now_waits_for_an_unreachable_source_without_a_gap() {
    let mut site = Site::new(LAYOUTS[0]);
    site.publish([1]);
    replay(&mut site, HOUR, vec![]);
    site.world.cut(site.source, site.hub);
    site.world.advance(SETTLE_TIME);
    replay(&mut site, Duration::ZERO, vec![]);
    site.publish([2]);
    site.connect(site.source);
    site.world.advance(SETTLE_TIME);
    assert_eq!(replayed(&site), (vec![2], vec![0]));
}

#[test]
fn a_time_window_does_not_shrink_while_its_request_travels() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        site.world.publish_as(site.source, 1, Purpose::Event(Mode::Durable), event("x", 2));
        replay(&mut site, Duration::ZERO, vec![]);
        assert_eq!(replayed(&site), (vec![2], vec![0]), "{layout:?}");
    }
}

#[test]
fn a_time_window_counts_the_downtime_of_the_source() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        site.world.kill(site.source);
        site.world.advance(5 * HOUR);
        site.start(site.source);
        site.publish([2]);
        site.restart(site.source);
        for (since, expected) in [(HOUR, vec![2]), (6 * HOUR, vec![1, 2]), (Duration::MAX, vec![1, 2])] {
            replay(&mut site, since, vec![]);
            assert_eq!(replayed(&site), (expected, vec![0]), "{layout:?}");
        }
    }
}

#[test]
fn a_replay_after_an_id_that_is_unknown_or_deleted_reports_a_gap() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        let backup = site.backup();
        site.publish([2]);
        replay(&mut site, HOUR, vec![]);
        let [first, second] = [0, 1].map(|index| inbox(&site).durable[index].1.id);
        site.restore(backup);
        site.publish([3]);
        // A leaf has pushed event 2 to its hub, whose trail then reveals the loss to every reader.
        let is_recorded = layout.source_is_leaf;
        for (after, expected) in [(first, usize::from(is_recorded)), (second, 1)] {
            replay(&mut site, Duration::ZERO, vec![after]);
            assert_eq!(replayed(&site), (vec![3], vec![expected]), "{layout:?}");
        }
        let disk = site.world.disks.get_mut(&site.source).expect("a log");
        disk.released = disk.end();
        site.restart(site.source);
        site.publish([4]);
        replay(&mut site, Duration::ZERO, vec![first]);
        assert_eq!(replayed(&site), (vec![4], vec![1]), "{layout:?}");
    }
}

#[test]
fn a_recorded_loss_is_reported_only_to_the_windows_that_reach_it() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        site.world.advance(HOUR);
        site.publish([0]);
        site.world.advance(HOUR);
        site.restore_with_record(site.backup());
        site.world.advance(HOUR);
        site.publish([2]);
        site.restart(site.source);
        for (since, events, gaps) in [(5 * HOUR, vec![1, 2], 1), (3 * HOUR / 2, vec![2], 1), (HOUR / 2, vec![2], 0)] {
            replay(&mut site, since, vec![]);
            assert_eq!(replayed(&site), (events, vec![gaps]), "{since:?} {layout:?}");
        }
    }
}

#[test]
fn a_window_that_reaches_deleted_events_is_counted_as_a_gap() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.publish([1]);
        let disk = site.world.disks.get_mut(&site.source).expect("a log");
        disk.released = disk.end();
        site.restart(site.source);
        site.publish([2]);
        let before = site.world.status(site.reader).counters.gaps;
        replay(&mut site, HOUR, vec![]);
        assert_eq!(replayed(&site), (vec![2], vec![1]), "{layout:?}");
        assert_eq!(site.world.status(site.reader).counters.gaps, before + 1, "{layout:?}");
    }
}

#[test]
fn an_unreachable_source_is_counted_once_when_it_is_given_up() {
    for starts_early in [true, false] {
        let mut site = Site::new(LAYOUTS[0]);
        site.publish([1]);
        site.world.cut(site.source, site.hub);
        if starts_early {
            replay(&mut site, HOUR, vec![]);
            assert_eq!((inbox(&site).gaps.len(), site.world.status(site.reader).counters.gaps), (1, 0));
        }
        site.world.advance(HOUR);
        assert_eq!(site.world.status(site.reader).counters.gaps, u64::from(starts_early));
        for _ in 0..2 {
            replay(&mut site, 2 * HOUR, vec![]);
            assert_eq!((inbox(&site).gaps.len(), site.world.status(site.reader).counters.gaps), (1, 1));
        }
    }
}

#[test]
fn a_new_broker_that_starts_at_the_oldest_event_gets_no_gap_for_earlier_ones() {
    for layout in LAYOUTS {
        let mut site = Site::new(layout);
        site.world.kill(site.reader);
        site.publish([1]);
        let upto = seal(&mut site.world, site.source);
        evict(&mut site.world, site.source, upto);
        seal(&mut site.world, site.source);
        site.restart(site.source);
        site.publish([2]);
        site.world.advance(HOUR);
        site.world.disks.remove(&site.reader);
        site.start(site.reader);
        let mut call = |command| {
            let reply = site.world.call(site.reader, CLIENT, Command::Durable { name: "all".into(), command });
            site.world.advance(SETTLE_TIME);
            reply
        };
        let (filter, start, options) = (parse("x > 0"), StartPosition::Start, DurableOptions::default());
        assert!(matches!(call(DurableCommand::Create { filter, start, options }), Reply::InForce { .. }));
        let Reply::Durable(info) = call(DurableCommand::Show) else { panic!("no subscription") };
        assert_eq!((info.waiting, info.gaps), (1, 0), "{layout:?}");
    }
}

#[test]
fn a_source_is_no_longer_expected_after_a_week_without_contact() {
    const DAY: Duration = Duration::from_secs(86_400);
    for restarts in [false, true] {
        let mut site = Site::new(LAYOUTS[0]);
        site.world.subscribe_durably(site.reader, 1);
        site.publish([1]);
        // The time since the first contact does not count.
        site.world.advance(8 * DAY);
        site.world.kill(site.source);
        for (absence, gaps) in [(HOUR, 1), (7 * DAY, 0)] {
            site.world.advance(absence);
            if restarts {
                // This stores the running time.
                publish(&mut site.world, site.reader, 0);
                site.restart(site.reader);
            }
            replay(&mut site, HOUR, vec![]);
            assert_eq!(replayed(&site), (vec![], vec![gaps]), "after {absence:?}");
        }
        site.start(site.source);
        site.publish([2]);
        assert_eq!(replayed(&site).0, [2]);
    }
}
