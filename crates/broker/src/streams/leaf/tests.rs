use super::*;
use crate::Time;
use crate::envelope::{FeedItem, event_id};
use crate::fixtures::{PEER, at, event, network};
use enroute_filter::Conjunction;
use std::time::Duration;

fn request(leaf: &mut LeafStreams, net: &mut Network) {
    let all = Conjunction::always();
    let wanted = Wanted(vec![(Time(0), &all)]);
    leaf.request_feed(Stream::Durable, &wanted, &Readers::default(), &Journal::default(), net);
}

#[test]
fn only_the_next_message_of_the_current_feed_is_accepted() {
    let (mut leaf, net) = (LeafStreams::default(), &mut network());
    request(&mut leaf, net);
    request(&mut leaf, net);
    let orders =
        [(1, 1), (2, 1), (2, 3)].map(|(feed, number)| leaf.accept_in_feed(Stream::Durable, at(feed), number, &net.cx));
    assert_eq!(orders, [FeedOrder::Stale, FeedOrder::Next, FeedOrder::Broken]);
}

#[test]
fn a_feed_event_counts_once_and_includes_the_announced_downtime() {
    let (mut leaf, net, readers) = (LeafStreams::default(), &mut network(), &mut Readers::default());
    request(&mut leaf, net);
    let age = Duration::from_secs(2);
    let event = FeedItem::Event { id: event_id(PEER, at(1)), age, event: event(1).as_bytes().clone() };
    let items = [FeedItem::Downtime { source: PEER, downtime: Duration::from_secs(60) }, event.clone(), event];
    let moves = items.map(|item| leaf.apply_feed_item(Stream::Durable, &item, readers, None, &mut net.cx));
    assert_eq!(moves, [false, true, false]);
    assert_eq!(leaf.total_age(Stream::Durable, age), Duration::from_secs(62));
}
