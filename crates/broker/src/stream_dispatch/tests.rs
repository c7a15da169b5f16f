use super::*;
use crate::envelope::event_id;
use crate::fixtures::{PEER, at};
use crate::{ClientId, Config, Position, RequestId};
use enroute_filter::{Event, Filter};

#[test]
fn a_late_prompt_for_an_ended_reliable_stream_is_reported_once() {
    let (mut streams, mut net) = (Streams::default(), Network::for_test("reader", Config::default()));
    let (source, mut local) = (BrokerId(7), Recipients::default());
    local.clients.on_client_connected(ClientId(1));
    local.clients.on_subscribe(ClientId(1), RequestId(1), "all".into(), Filter::always(), &mut net);
    let origin = (source, Stream::Reliable);
    streams.on_prompt(origin, source, Position { incarnation: 1, number: 1 }, &local, &mut net);
    // The link state of incarnation 3 overtakes the prompt of incarnation 2.
    streams.end_reliable_stream(source, 3, &local, &mut net);
    assert_eq!(net.cx.counters.gaps, 1);
    for _ in 0..2 {
        streams.on_prompt(origin, source, Position { incarnation: 2, number: 1 }, &local, &mut net);
        assert_eq!(net.cx.counters.gaps, 2);
    }
}

#[test]
fn a_proxy_reads_the_live_events_of_its_leaf_up_to_the_first_missing_one() {
    let (mut streams, mut net) = (Streams::default(), Network::for_test("proxy", Config::default()));
    let (origin, mut local) = ((PEER, Stream::Reliable), Recipients::default());
    let event = Event::builder().build().expect("an event").as_bytes().clone();
    streams.sources.start_proxy(origin, at(1 << 32), at(0), outlets!(streams), &mut net);
    while streams.take_loopback(&mut local, &mut net) {}
    let offsets = [1, 2, 4].map(|number| {
        let id = event_id(PEER, at(number));
        streams.sources.on_leaf_event(origin, id, at(number - 1), event.clone(), &mut streams.pacer, &mut net);
        while streams.take_loopback(&mut local, &mut net) {}
        streams.readers.cursors()[&origin].offset()
    });
    assert_eq!(offsets, [at(1), at(2), at(2)]);
}

#[test]
fn an_event_that_another_lane_has_overtaken_is_no_duplicate() {
    let (mut streams, mut net) = (Streams::default(), Network::for_test("leaf", Config::default()));
    let (mut local, id) = (Recipients::default(), |number: u64| event_id(BrokerId(8), at(number)));
    let event = Event::builder().build().expect("an event").as_bytes().clone();
    assert!(net.cx.is_new_event(id(1_000_000)));
    let seen_again = [1, 1, 1_000_000, 2_000_000].map(|number| {
        streams.on_copy_from_parent(Stream::Durable, id(number), event.clone(), None, &mut local, &mut net);
        net.cx.counters.seen_again
    });
    assert_eq!(seen_again, [0, 1, 2, 2]);
    assert_eq!([1_000_001, 2_000_000].map(|number| net.cx.is_new_event(id(number))), [true, false]);
}
