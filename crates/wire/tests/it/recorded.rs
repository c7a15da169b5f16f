//! Compatibility with version 0.1.0 as a core broker, as a leaf, and as the parent of a leaf.
//!
//! `testdata/promised` holds the frames that each of them sent, with their arrival times in virtual milliseconds. These
//! files must not change.

use crate::fixtures::{identity, unhex};
use crate::sample::Sample;
use enroute_broker::{
    Broker, ClientId, Command, Config, Input, LinkId, Message, Neighbour, Output, Reply, RequestId, Role, Time,
};
use enroute_filter::{Event, Filter, Limits, ValueRef};
use enroute_wire::{ControlFrame, DataFrame, Traffic};

const LINK: LinkId = LinkId(1);
const CLIENT: ClientId = ClientId(1);

/// A broker with a single neighbour and a single client.
struct TestBroker {
    broker: Broker,
    now_ms: u64,
    requests: u64,
    sent: Vec<Sample>,
    delivered: Vec<i64>,
    replies: Vec<Reply>,
}

impl TestBroker {
    /// Starts a broker and links it to its neighbour. `role` is its own role on that link.
    fn new(name: &str, role: Role, neighbour: &str, other_role: Role) -> TestBroker {
        let (own, other) = (identity(name), identity(neighbour));
        let dials = role == Role::Leaf || (role == Role::Core && own.id < other.id);
        let neighbour = Neighbour {
            broker: other.id,
            role: other_role,
            peer_id: other.peer_id,
            incarnation: other.incarnation,
            start_nonce: other.start_nonce,
            dialled_by: if dials { own.id } else { other.id },
            dial: 1,
            cost: 1,
            told_incarnation: own.incarnation,
        };
        let config = Config { leaf: role == Role::Leaf, ..Config::default() };
        let broker = Broker::new(own, config, Time(0));
        let (sent, delivered, replies) = (Vec::new(), Vec::new(), Vec::new());
        let mut end = TestBroker { broker, now_ms: 0, requests: 0, sent, delivered, replies };
        end.input(Input::LinkUp { link: LINK, neighbour });
        end.input(Input::PeersTried);
        end
    }

    /// Advances the time by one millisecond, and then delivers these frames.
    fn pass(&mut self, frames: impl IntoIterator<Item = Sample>) {
        self.now_ms += 1;
        if self.broker.wake_at().is_some_and(|wake| wake <= self.now()) {
            self.input(Input::Timer);
        }
        for frame in frames {
            self.input(match frame {
                Sample::Control(ControlFrame::Message(message)) => Input::Message { link: LINK, message },
                Sample::Data(DataFrame::Event(frame)) => Input::Event { link: LINK, frame },
                other => panic!("not an input of the core: {other:?}"),
            });
        }
    }

    fn command(&mut self, command: Command) {
        self.requests += 1;
        self.input(Input::Command { client: CLIENT, request: RequestId(self.requests), command });
    }

    fn subscribe(&mut self, filter: &str) {
        let filter = Filter::parse(filter).expect("a filter");
        self.command(Command::Subscribe { name: "s".into(), filter });
    }

    fn publish(&mut self, number: i64) {
        self.requests += 1;
        let event = Event::builder().attribute("n", number).build().expect("an event");
        self.input(Input::Publish { client: CLIENT, request: RequestId(self.requests), event });
    }

    fn now(&self) -> Time {
        Time(self.now_ms * 1_000)
    }

    fn input(&mut self, input: Input) {
        let mut outputs = Vec::new();
        self.broker.handle(input, self.now(), &mut outputs);
        for output in outputs {
            match output {
                Output::Send { message, .. } => {
                    assert!(was_known(&message), "a broker of then cannot read {message:?}");
                    self.sent.push(Sample::Control(ControlFrame::Message(message)));
                }
                Output::Forward { frame, .. } => self.sent.push(Sample::Data(DataFrame::Event(frame))),
                Output::Deliver { delivery, .. } => self.delivered.push(number(delivery.event)),
                Output::Reply { reply, .. } => self.replies.push(reply),
                Output::StoreIncarnation(_) => {}
                _ => panic!("{output:?}"),
            }
        }
    }

    /// The events that went to the neighbour.
    fn forwarded(&self) -> Vec<i64> {
        let events = self.sent.iter().filter_map(|frame| match frame {
            Sample::Data(DataFrame::Event(frame)) => Some(number(frame.event.clone())),
            _ => None,
        });
        events.collect()
    }
}

/// Whether version 0.1.0 knows such messages.
fn was_known(message: &Message) -> bool {
    match message {
        Message::Offer { .. }
        | Message::Synced
        | Message::SyncedAck
        | Message::LinkState(_)
        | Message::Scope(_)
        | Message::Routed(_)
        | Message::Leaf(_) => true,
    }
}

fn number(event: bytes::Bytes) -> i64 {
    match Event::from_bytes(event, &Limits::default()).expect("an event").get("n") {
        Some(ValueRef::Int(number)) => number,
        other => panic!("n is {other:?}"),
    }
}

/// Parses a recording into frames and their arrival times.
fn frames(recorded: &str) -> Vec<(u64, Sample)> {
    let frame = |line: &str| {
        let (time_ms, bytes) = line.split_once(' ').expect("a time and bytes");
        let bytes = unhex(bytes);
        let control = Sample::from_bytes(Traffic::Control, &bytes);
        let frame = control.or_else(|_| Sample::from_bytes(Traffic::Data, &bytes)).expect("it is still understood");
        (time_ms.parse().expect("a number"), frame)
    };
    recorded.lines().map(frame).collect()
}

/// The recorded neighbour subscribes to `n >= 0` until the fifth second, and publishes -2 and 2 in the third.
fn run_against(recorded: &str, role: Role, others: Role) {
    let mut today = TestBroker::new("today", role, "then", others);
    let mut frames = frames(recorded).into_iter().peekable();
    for now_ms in 1..=7_000 {
        match now_ms {
            1_000 => today.subscribe("n < 0"),
            3_000 => {
                today.publish(1);
                today.publish(-1);
            }
            6_000 => today.publish(3),
            _ => {}
        }
        let due = std::iter::from_fn(|| frames.next_if(|(time_ms, _)| *time_ms <= now_ms));
        today.pass(due.map(|(_, frame)| frame).collect::<Vec<_>>());
    }
    today.delivered.sort();
    assert_eq!((today.delivered.as_slice(), today.forwarded().as_slice()), (&[-2, -1][..], &[1][..]));
    assert!(matches!(today.replies[0], Reply::InForce { .. }), "{:?}", today.replies);
    let complete = today.replies[1..].iter().all(|reply| matches!(reply, Reply::Published(it) if it.complete));
    assert!(complete && today.replies.len() == 4, "{:?}", today.replies);
}

#[test]
fn an_old_core_broker_works_as_a_neighbour() {
    run_against(include_str!("../../testdata/promised/core.txt"), Role::Core, Role::Core);
}

#[test]
fn an_old_leaf_attaches_to_a_current_broker() {
    run_against(include_str!("../../testdata/promised/leaf.txt"), Role::Parent, Role::Leaf);
}

#[test]
fn a_current_leaf_attaches_to_an_old_broker() {
    run_against(include_str!("../../testdata/promised/parent.txt"), Role::Leaf, Role::Parent);
}
