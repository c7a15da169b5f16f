use super::*;
use crate::fixtures::{PEER, at, event, network};
use crate::streams::fetch::{MAX_RESPONSE_SIZE, size_of_event};
use enroute_filter::Filter;
use std::time::Duration;

/// The lower owners, and the status and position of each message for a local requester.
#[derive(Default)]
struct Surroundings {
    journal: Journal,
    pacer: Pacer,
    received: Vec<(FetchStatus, u64)>,
}

impl Surroundings {
    fn outlets(&mut self) -> Outlets<'_> {
        Outlets { journal: &mut self.journal, pacer: &mut self.pacer, requester: &mut self.received }
    }

    /// Sources whose reliable stream has had this many events.
    fn publish(&mut self, events: i64, net: &mut Network) -> Sources {
        let mut sources = Sources::default();
        for n in 1..=events {
            sources.publish_in_stream(Stream::Reliable, net.cx.next_event_id(), &event(n), &mut self.outlets(), net);
        }
        sources
    }
}

impl LocalRequester for Vec<(FetchStatus, u64)> {
    fn is_waiting(&self, _: u64) -> bool {
        true
    }

    fn on_response(&mut self, part: FetchResponse, _: &mut Sources, _: &mut Pacer, _: &mut Journal, _: &mut Network) {
        self.push((part.status, part.at.number));
    }
}

#[test]
fn a_response_reports_the_evicted_events_and_brings_the_matching_ones() {
    let (mut around, net) = (Surroundings::default(), &mut network());
    net.cx.config.stream_bytes = 3 * event(1).as_bytes().len();
    let (origin, filter) = (net.cx.own_stream(Stream::Reliable), Filter::parse("n = 5").unwrap());
    let response = Response::new(origin.0, origin, at(1), Some(filter.into()), at(1));
    around.publish(6, net).begin_response(response, Duration::ZERO, &mut around.outlets(), net);
    assert_eq!(around.received, [(FetchStatus::Gap, 3), (FetchStatus::Continues, 5), (FetchStatus::CaughtUp, 6)]);
}

/// Sources with a response to `PEER` that has used up its credit.
fn with_paused_response(around: &mut Surroundings, net: &mut Network) -> (Sources, Origin) {
    let (mut sources, origin) = (around.publish(20_000, net), net.cx.own_stream(Stream::Reliable));
    around.pacer.pace(PEER);
    let response = Response::new(PEER, origin, at(1), Some(Filter::always().into()), at(1));
    sources.begin_response(response, Duration::ZERO, &mut around.outlets(), net);
    (sources, origin)
}

#[test]
fn credit_without_echoes_does_not_fill_the_outbox() {
    let (mut around, net) = (Surroundings::default(), &mut network());
    let (mut sources, origin) = with_paused_response(&mut around, net);
    for _ in 0..10 {
        sources.on_credit(PEER, origin, Request::Replay(at(1)), u64::MAX, &mut around.outlets(), net);
    }
    let queued = around.pacer.outbox((PEER, origin.1)).expect("an outbox").queued(Flow::Replay(at(1))).count();
    assert_eq!(queued as u64, MAX_RESPONSE_SIZE / size_of_event(0));
}

#[test]
fn a_paused_response_ends_with_its_outbox() {
    let endings: [fn(&mut Sources, &mut Outlets, &mut Network); 4] = [
        |sources, outlets, net| sources.on_route_changed(PEER, outlets, net),
        |sources, outlets, net| sources.on_probe_due(PEER, Stream::Reliable, outlets, net),
        |sources, outlets, net| sources.forget_path(outlets.pacer, outlets.journal, &mut net.cx),
        |sources, outlets, _| sources.forget_peer(PEER, outlets.pacer),
    ];
    for end in endings {
        let (mut around, net) = (Surroundings::default(), &mut network());
        let (mut sources, origin) = with_paused_response(&mut around, net);
        assert!(sources.find_response(PEER, origin, Request::Replay(at(1))).is_some());
        end(&mut sources, &mut around.outlets(), net);
        assert!(sources.find_response(PEER, origin, Request::Replay(at(1))).is_none());
    }
}

/// Otherwise a slow link would carry nothing but copies of the same response.
#[test]
fn a_retried_fetch_waits_for_the_pending_response_of_a_leaf() {
    let (mut sources, mut around, net) = (Sources::default(), Surroundings::default(), &mut network());
    let mut fetches_after = |seconds: u64, number: u64, after: u64| {
        net.cx.now = Time(0) + Duration::from_secs(seconds);
        let response = Response::new(BrokerId(8), (PEER, Stream::Durable), at(number), None, at(after));
        sources.fetch_from_leaf(response, Duration::ZERO, &mut around.outlets(), net);
        sources.leaf_fetches.last_number
    };
    assert_eq!([fetches_after(0, 1, 7), fetches_after(1, 2, 7), fetches_after(2, 3, 8)], [1, 1, 2]);
    assert_eq!(fetches_after(30, 4, 7), 2);
}

#[test]
fn a_response_of_a_leaf_that_lacks_its_first_message_is_not_passed_on() {
    let passed_on = [7, 8].map(|previous| {
        let (mut sources, mut around, net) = (Sources::default(), Surroundings::default(), &mut network());
        let origin = (PEER, Stream::Durable);
        sources.start_proxy(origin, at(1), at(20), &mut around.outlets(), net);
        let response = Response::new(net.cx.identity.id, origin, at(1), Some(Filter::always().into()), at(7));
        sources.fetch_from_leaf(response, Duration::ZERO, &mut around.outlets(), net);
        let empty = FetchResponse::of_downtime(net.cx.own_position(1), Duration::ZERO);
        let part = FetchResponse { previous: at(previous), at: at(9), event: event(9).as_bytes().clone(), ..empty };
        sources.on_leaf_response(origin, 1, part, &mut around.outlets(), net);
        around.received
    });
    assert_eq!(passed_on, [vec![(FetchStatus::Continues, 9)], vec![]]);
}
