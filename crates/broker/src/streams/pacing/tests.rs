use super::*;
use crate::streams::fixtures::{PEER, at, network};

const DESTINATION: Destination = (PEER, Stream::Reliable);

/// Sends an event that fills a new window by itself.
fn send(pacer: &mut Pacer, flow: Flow, net: &mut Network) {
    let message = StreamMessage::Live { previous: at(0), event: vec![0; 64 << 10].into() };
    let (origin, id) = (net.cx.own_stream(Stream::Reliable), net.cx.next_event_id());
    pacer.send_in_order(Outgoing { to: PEER, origin, flow, id, message }, net);
}

fn with_waiting(flows: &[Flow], net: &mut Network) -> Pacer {
    let mut pacer = Pacer::default();
    pacer.assume(PEER, Time(u64::MAX));
    send(&mut pacer, Flow::Stream(PEER), net);
    for flow in flows {
        send(&mut pacer, *flow, net);
    }
    pacer
}

#[test]
fn flows_take_turns_when_an_echo_frees_the_window() {
    let (net, [a, b]) = (&mut network(), [at(1), at(2)].map(Flow::Replay));
    let mut pacer = with_waiting(&[a, a, b], net);
    assert_eq!(pacer.send_next(DESTINATION, net), None);
    for expected in [(a, false), (b, true), (a, true)] {
        assert!(pacer.on_echo(DESTINATION, pacer.last_probe, net));
        assert_eq!(pacer.send_next(DESTINATION, net), Some(expected));
    }
}

#[test]
fn the_messages_for_an_unreachable_broker_are_dropped_when_a_probe_times_out() {
    let net = &mut network();
    let mut pacer = with_waiting(&[Flow::Replay(at(1))], net);
    assert_eq!(pacer.outbox(DESTINATION).map(Outbox::queued_count), Some(1));
    assert_eq!(pacer.check_probe(PEER, Stream::Reliable, net), Dropped::Outbox);
    assert_eq!(pacer.outbox(DESTINATION).map(Outbox::queued_count), Some(0));
}
