//! Forwarding control messages: everything received fits into outgoing frames, with little amplification.

use crate::fixtures::{decode_batch, encode_batch, identity, link_state, part};
use enroute_broker::output::Output;
use enroute_broker::{Broker, Config, Input, Neighbour};
use enroute_types::{
    BrokerId, BrokerIncarnation, ControlBatch, Detach, Interest, InterestPart, LinkEnd, LinkId, LinkState,
    MAX_BATCH_MESSAGES, Message, Payload, Role, Routed, RoutedBody, Time,
};
use enroute_wire::MAX_CONTROL;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::sync::Arc;

/// The number of the hub's links. The first neighbour sends arbitrary messages, and the others are their destinations.
const LINKS: u64 = 4;

fn name(number: u64) -> String {
    format!("neighbour {number}")
}

fn id(number: u64) -> BrokerId {
    BrokerId::of_peer(&name(number))
}

fn handle(broker: &mut Broker, input: Input) -> Vec<Output> {
    let mut out = Vec::new();
    broker.process(input, Time(0), &mut out);
    out
}

/// A neighbour on its `dial`-th connection attempt.
fn dialled(number: u64, dial: u64) -> Neighbour {
    Neighbour {
        broker: id(number),
        role: Role::Core,
        peer_id: name(number).into(),
        incarnation: 1,
        start_nonce: 1,
        dialled_by: id(number),
        dial,
        cost: 1,
        told_incarnation: 1,
    }
}

/// A broker whose links are all synchronized.
fn hub() -> Broker {
    let me = BrokerId::of_peer("hub");
    let mut broker = Broker::new(identity("hub"), Config::default(), Time(0));
    for number in 0..LINKS {
        let (link, neighbour) = (LinkId(number), id(number));
        handle(&mut broker, Input::LinkUp { link, neighbour: dialled(number, 1) });
        let nonce = broker.link_nonce(neighbour).expect("it is linked");
        let record = LinkState { links: vec![LinkEnd { neighbour: me, cost: 1, nonce }], ..link_state(&name(number)) };
        for message in [
            Message::Offer { held: Vec::new(), last: true },
            Message::Synced,
            Message::SyncedAck,
            Message::LinkState(record.into()),
        ] {
            let out = handle(&mut broker, Input::Message { link, message });
            assert!(!out.iter().any(|output| matches!(output, Output::CloseLink { .. })), "{out:?}");
        }
    }
    broker
}

fn routed(to: u64, passed: u16, payload: Payload) -> Routed {
    let (source, destination) =
        (BrokerIncarnation { broker: id(0), incarnation: 1 }, BrokerIncarnation { broker: id(to), incarnation: 1 });
    Routed { source, destination, passed, body: RoutedBody::Data { epoch: 4, sequence: 5, payload }, mac: None }
}

fn interest(to: u64, part: &Arc<InterestPart>) -> Routed {
    routed(to, 0, Payload::Interest(Interest { scope_version: 1, part: part.clone() }))
}

fn detach(to: u64, brokers: usize) -> Routed {
    routed(to, 0, Payload::Detach(Detach { leaf: BrokerId(7), incarnation: 1, epoch: 1, path: path(brokers) }))
}

/// Sends frames from the first neighbour, and returns the number of forwarded messages. Every decodable message must
/// reach its link in a valid frame, and no link may get more than four times the bytes received.
fn forward(frames: Vec<Vec<u8>>) -> usize {
    let mut broker = hub();
    let (mut received, mut expected) = (0, 0);
    let (mut sent, mut forwarded) = (vec![0; LINKS as usize], 0);
    let mut out = Vec::new();
    for content in frames {
        let size = content.len();
        let Ok(messages) = decode_batch(content) else { continue };
        expected += messages.iter().filter(|routed| routed.passed < 1_024).count();
        received += size;
        let message = Message::Routed(ControlBatch(messages));
        out.extend(handle(&mut broker, Input::Message { link: LinkId(0), message }));
    }
    broker.process(Input::Timer, Time(1_000_000_000), &mut out);
    for output in out {
        match output {
            Output::Send { link, message: Message::Routed(messages) } => {
                let bytes = encode_batch(&messages.0).expect("what is passed on can be written");
                assert!(decode_batch(bytes.clone()).is_ok(), "and read");
                sent[link.0 as usize] += bytes.len();
                forwarded += messages.0.len();
            }
            Output::CloseLink { .. } => panic!("{output:?}"),
            _ => {}
        }
    }
    assert_eq!(forwarded, expected, "none is left behind");
    for bytes in sent {
        assert!(bytes <= 4 * received + 1_000, "{bytes} bytes of {received}");
    }
    forwarded
}

#[test]
fn a_large_part_for_many_does_not_become_many_large_parts() {
    for bytes in [10_000, 40_000, 63_000, 70_000, 130_000, 260_000, 700_000] {
        let two = [part(1, bytes, 1), part(1, bytes * 2 / 3, 2)];
        for count in [1, 2, 3, 5, 15, 16, 40, MAX_BATCH_MESSAGES] {
            for links in 1..LINKS {
                let same = (0..count as u64).map(|number| interest(1 + number % links, &two[0]));
                forward(encode_batch(&same.collect::<Vec<_>>()).into_iter().collect());
                let either = (0..count).map(|number| interest(1 + number as u64 % links, &two[number % 2]));
                forward(encode_batch(&either.collect::<Vec<_>>()).into_iter().collect());
            }
        }
    }
}

/// A batch's size is computed with the longest integers, so a batch within its own limit never exceeds that of a frame.
#[test]
fn every_valid_batch_fits_into_a_frame() {
    let incarnation = |number: u64| BrokerIncarnation {
        broker: BrokerId(u64::MAX - number),
        incarnation: number % 2 * (u64::MAX / 2),
    };
    let body = |payload| RoutedBody::Data { epoch: u64::MAX, sequence: u64::MAX, payload };
    let fits = |messages: Vec<Routed>| {
        encode_batch(&messages).inspect_err(|error| assert!(error.to_string().contains("at once"), "{error}")).is_ok()
    };
    for count in [1, 2, 30, 300, MAX_BATCH_MESSAGES as u64] {
        let messages = |payload: &dyn Fn(usize) -> Payload, size: usize| {
            let routed = |number: u64| Routed {
                source: incarnation(2 * number),
                destination: incarnation(2 * number + 1),
                passed: u16::MAX,
                body: body(payload(size)),
                mac: None,
            };
            (0..count).map(routed).collect::<Vec<_>>()
        };
        let leaf = |size| Detach { leaf: BrokerId(u64::MAX), incarnation: u64::MAX, epoch: u64::MAX, path: path(size) };
        let payloads: [&dyn Fn(usize) -> Payload; 4] = [
            &|size| Payload::Detach(leaf(size)),
            &|size| interest_of(&part(1, size, u64::MAX)),
            &|size| interest_of(&part(size / 300, 300, u64::MAX)),
            &|size| interest_of(&part(size, 0, u64::MAX)),
        ];
        for payload in payloads {
            let (mut most, mut too_many) = (0, MAX_CONTROL / count as usize + 1);
            while too_many - most > 1 {
                let size = (most + too_many) / 2;
                if fits(messages(payload, size)) { most = size } else { too_many = size }
            }
            assert!(most > 0 || count as usize == MAX_BATCH_MESSAGES);
        }
    }
}

/// Empty filters and long paths have no filter bytes, but must still count towards a batch's size.
#[test]
fn batches_without_filter_bytes_still_fit_into_a_frame() {
    let none = encode_batch(&[interest(1, &part(200_000, 0, 1))]);
    assert_eq!(forward(vec![none.expect("within the limits"); 8]), 8);
    let paths = encode_batch(&[detach(1, 50_000)]);
    assert_eq!(forward(vec![paths.expect("within the limits"); 8]), 8);
}

fn path(brokers: usize) -> Vec<BrokerId> {
    vec![BrokerId(u64::MAX); brokers]
}

fn interest_of(part: &Arc<InterestPart>) -> Payload {
    Payload::Interest(Interest { scope_version: u64::MAX, part: part.clone() })
}

#[test]
fn parts_of_the_usual_sizes_are_forwarded() {
    // Brokers cut parts at 64 KiB of filters, from many of the smallest to one of the largest.
    for (filters, bytes) in [(1, 64 << 10), (1_000, 65), (32 << 10, 2), (13_000, 5)] {
        let part = part(filters, bytes, 1);
        for links in 1..LINKS {
            let messages: Vec<Routed> = (0..3).map(|number| interest(1 + number % links, &part)).collect();
            assert_eq!(forward(vec![encode_batch(&messages).expect("within the limits"); 3]), 9);
        }
    }
}

fn any_message(parts: usize) -> impl Strategy<Value = (u64, u16, usize)> {
    (1..LINKS, prop_oneof![0..4_u16, 248..253_u16, 1_020..1_026_u16], 0..parts)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn any_batch_is_forwarded_without_amplification(
        parts in vec((0..2_000_usize, prop_oneof![Just(0_usize), 0..300_usize, 0..3_000_usize]), 1..8),
        frames in vec(vec(any_message(8), 1..300), 1..4),
    ) {
        let parts: Vec<Arc<InterestPart>> =
            parts.iter().zip(1..).map(|(&(filters, bytes), version)| part(filters, bytes, version)).collect();
        let frames = frames.into_iter().filter_map(|messages| {
            let messages: Vec<Routed> = (messages.into_iter())
                .map(|(to, passed, place)| routed(to, passed, interest_of(&parts[place % parts.len()])))
                .collect();
            encode_batch(&messages).ok()
        });
        forward(frames.collect());
    }

    #[test]
    fn messages_are_forwarded_in_order_and_on_time_while_links_are_replaced(
        steps in vec((prop_oneof![0..50_u64, 0..3_000_u64], 0..10_u8, vec(1..LINKS, 1..12)), 1..80),
    ) {
        let mut forwarder = Forwarder::new();
        for (pause, action, destinations) in steps {
            forwarder.wait(Time(forwarder.now.0 + pause));
            if action == 0 {
                forwarder.replace(destinations[0]);
            } else {
                forwarder.forward(destinations);
            }
        }
        forwarder.wait(Time(forwarder.now.0 + 10_000));
        for (number, waiting) in forwarder.waiting.iter().enumerate() {
            prop_assert!(waiting.is_empty(), "{} never went to {}", waiting.len(), number);
        }
    }
}

/// Tracks messages through a broker whose links are replaced over time.
struct Forwarder {
    broker: Broker,
    now: Time,
    sequence: u64,
    dials: u64,
    /// The neighbour of each link.
    links: Vec<u64>,
    /// For each neighbour, the messages that have not been forwarded yet, with their arrival times.
    waiting: Vec<VecDeque<(u64, Time)>>,
}

impl Forwarder {
    fn new() -> Forwarder {
        let waiting = vec![VecDeque::new(); LINKS as usize];
        Forwarder { broker: hub(), now: Time(0), sequence: 0, dials: 1, links: (0..LINKS).collect(), waiting }
    }

    fn input(&mut self, input: Input) {
        let mut out = Vec::new();
        self.broker.process(input, self.now, &mut out);
        for output in out {
            let Output::Send { link, message: Message::Routed(messages) } = output else { continue };
            let number = self.links[link.0 as usize];
            assert_eq!(self.links.iter().rposition(|&it| it == number), Some(link.0 as usize), "the link in use");
            for routed in messages.0 {
                let (sequence, at) = self.waiting[number as usize].pop_front().expect("it was sent once");
                assert_eq!(routed.body, RoutedBody::Restart { epoch: sequence });
                assert!(self.now.since(at) <= Config::default().gather);
            }
        }
    }

    /// Advances the time, firing the broker's timers.
    fn wait(&mut self, until: Time) {
        while let Some(at) = self.broker.wake_at().filter(|&at| at <= until) {
            self.now = self.now.max(at);
            self.input(Input::Timer);
        }
        self.now = until;
    }

    fn replace(&mut self, number: u64) {
        self.dials += 1;
        let link = LinkId(self.links.len() as u64);
        self.links.push(number);
        self.input(Input::LinkUp { link, neighbour: dialled(number, self.dials) });
    }

    fn forward(&mut self, destinations: Vec<u64>) {
        let messages = destinations.into_iter().map(|to| {
            self.sequence += 1;
            self.waiting[to as usize].push_back((self.sequence, self.now));
            Routed { body: RoutedBody::Restart { epoch: self.sequence }, ..detach(to, 0) }
        });
        let message = Message::Routed(ControlBatch(messages.collect()));
        self.input(Input::Message { link: LinkId(0), message });
    }
}
