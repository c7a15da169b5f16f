use super::*;
use crate::envelope::FetchResponse;
use crate::fixtures::{PEER, at, network};

const DESTINATION: Destination = (PEER, Stream::Reliable);

/// Sends an event that fills a new window by itself.
fn send(pacer: &mut Pacer, flow: Flow, net: &mut Network) {
    let message = StreamMessage::Live { previous: at(0), event: vec![0; 64 << 10].into() };
    let (origin, id) = (net.cx.own_stream(Stream::Reliable), net.cx.next_event_id());
    pacer.send_in_order(Outgoing { to: PEER, origin, flow, id, message }, net);
}

fn with_waiting(flows: &[Flow], net: &mut Network) -> Pacer {
    let mut pacer = Pacer::default();
    pacer.pace(PEER);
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
    for expected in [None, Some((PEER, b)), Some((PEER, a))] {
        assert!(pacer.on_echo(DESTINATION, pacer.last_probe, net));
        assert_eq!(pacer.send_next(DESTINATION, net), Some(Drained::from_iter(expected)));
    }
}

#[test]
fn the_messages_for_an_unreachable_broker_are_dropped_when_a_probe_times_out() {
    let net = &mut network();
    let mut pacer = with_waiting(&[Flow::Replay(at(1))], net);
    assert_eq!(pacer.outbox(DESTINATION).map(Outbox::queued_count), Some(1));
    assert!(pacer.check_probe(PEER, Stream::Reliable, net));
    assert_eq!(pacer.outbox(DESTINATION).map(Outbox::queued_count), Some(0));
}

#[test]
fn an_announced_delay_does_not_keep_a_companion_from_sharing_an_event() {
    let (net, mut pacer, other) = (&mut network(), Pacer::default(), BrokerId(8));
    let (origin, id, since) = (net.cx.own_stream(Stream::Durable), net.cx.next_event_id(), net.cx.now);
    let outgoing = |to, message| Outgoing { to, origin, flow: Flow::Stream(origin.0), id, message };
    let live = |to| {
        let message = StreamMessage::Live { previous: at(0), event: Bytes::from_static(b"event") };
        Waiting { outgoing: outgoing(to, message), since, companions: Some([PEER, other].into()) }
    };
    let delay = StreamMessage::FetchResponse(FetchResponse::of_delay(id.into(), Duration::from_secs(9)));
    pacer.pace(PEER);
    let outbox = pacer.outbox_mut((PEER, Stream::Durable)).unwrap();
    outbox.push(Waiting { outgoing: outgoing(PEER, delay), since, companions: None });
    outbox.push(live(PEER));
    pacer.send_waiting_live(live(other), net);
    assert_eq!(pacer.outbox((PEER, Stream::Durable)).map(Outbox::queued_count), Some(0));
}
