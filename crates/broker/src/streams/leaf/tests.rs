use super::*;
use crate::envelope::event_id;
use crate::envelope::{FeedItem, Missed};
use crate::fixtures::{PEER, at, event, network};
use crate::journal::Journal;
use crate::streams::pacing::Pacer;
use enroute_filter::Conjunction;
use std::time::Duration;

#[test]
fn only_the_next_message_of_the_current_feed_is_accepted() {
    let (mut leaf, net) = (LeafStreams::default(), &mut network());
    for _ in 0..2 {
        leaf.request_feed(
            &Wanted(vec![(Time(0), &Conjunction::always())]),
            &Readers::default(),
            &Journal::default(),
            net,
        );
    }
    let orders = [(1, 1), (2, 1), (2, 3)].map(|(feed, number)| leaf.accept_in_feed(at(feed), number, &net.cx));
    assert_eq!(orders, [FeedOrder::Stale, FeedOrder::Next, FeedOrder::Broken]);
}

#[test]
fn a_feed_event_counts_once_and_includes_the_announced_downtime() {
    let (mut leaf, cx) = (LeafStreams::default(), &mut network().cx);
    let (readers, journal) = (&mut Readers::default(), &mut Journal::default());
    let age = Duration::from_secs(2);
    let event = FeedItem::Event { id: event_id(PEER, at(1)), age, event: event(1).as_bytes().clone() };
    let items = [FeedItem::Downtime { source: PEER, downtime: Duration::from_secs(60) }, event.clone(), event];
    assert_eq!(items.map(|item| leaf.apply_feed_item(&item, readers, journal, cx)), [false, true, false]);
    assert_eq!(leaf.total_age(age), Duration::from_secs(62));
}

#[test]
fn a_missed_event_that_has_arrived_meanwhile_is_not_a_gap() {
    let (mut leaf, pacer, net) = (LeafStreams::default(), &mut Pacer::default(), &mut network());
    let missed = Missed { source: PEER, after: at(3), until: at(4), first: Some(at(4)), age: Duration::ZERO };
    let (gap, _) = leaf.check_missed(Stream::Durable, missed, Concerned::Any, pacer, net).expect("a gap");
    assert!(leaf.accept_from_parent(gap.until, Stream::Durable, true, &mut net.cx));
    assert_eq!(leaf.check_missed(Stream::Durable, missed, Concerned::Any, pacer, net), None);
}
