//! The bytes of every kind of frame, as recorded in `testdata/golden.txt`. They change only if the protocol does.

use crate::fixtures::{hello, link_state, unhex};
use crate::sample::{Sample, TRAFFIC};
use bytes::Bytes;
use enroute_filter::{Event, Filter, Limit, Limits, Value};
use enroute_types::{
    AnnouncedFilter, Attach, BrokerId, BrokerIncarnation, CloseReason, Command, ConsumerLimits, ControlBatch, Delivery,
    Denial, Detach, Digest, EventFrame, EventId, Gap, Home, Interest, InterestPart, LeafMessage, LinkEnd, LinkState,
    MemberOptions, Message, Mode, Payload, Purpose, Receipt, RecordVersions, Refusal, Reply, RequestId, Right, Role,
    Routed, RoutedBody, Scope, ScopeRecord, Version,
};
use enroute_wire::{
    ClientFrame, ClientHello, ControlFrame, DataFrame, DataHello, Goodbye, Hello, HelloAck, HelloRefused, Kind,
    RefusalCode, SIGNATURE, ServerFrame, ServerHello, ShortText, SlowSubscriber, VersionRange, seal_link_state,
    seal_scope,
};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/golden.txt");

/// The name of a case must not contain spaces.
fn cases() -> Vec<(String, Sample)> {
    let mut cases = Vec::new();
    let mut add = |name: &str, sample| cases.push((name.to_string(), sample));
    add("hello", Sample::Control(ControlFrame::Hello(hello())));
    // An answer must choose the highest common version, which is 2 with a broker of 0.1.7.
    let answer = || Hello { versions: VersionRange { min: 1, max: 2 }, ..hello() };
    add("hello-ack", Sample::Control(ControlFrame::HelloAck(HelloAck { version: 2, hello: answer() })));
    add("hello-spare", Sample::Control(ControlFrame::Hello(Hello { spare: true, ..hello() })));
    let invitation = Some(Bytes::from_static(b"invitation"));
    add("hello-invited", Sample::Control(ControlFrame::Hello(Hello { invitation, ..hello() })));
    add("hello-leaf", Sample::Control(ControlFrame::Hello(Hello { role: Role::Leaf, ..hello() })));
    let parent = Hello { role: Role::Parent, ..answer() };
    add("hello-ack-parent", Sample::Control(ControlFrame::HelloAck(HelloAck { version: 2, hello: parent })));
    for (name, code) in refusal_codes() {
        let refused = HelloRefused::new(code, "because");
        add(&format!("hello-refused-{name}"), Sample::Control(ControlFrame::HelloRefused(refused)));
    }
    add("keep-alive", Sample::Control(ControlFrame::KeepAlive));
    for (name, message) in messages() {
        add(&format!("message-{name}"), Sample::Control(ControlFrame::Message(message)));
    }
    for (name, message) in signed() {
        add(&format!("signed-{name}"), Sample::Control(ControlFrame::Message(message)));
    }
    for (name, message) in leaf_messages() {
        add(&format!("message-leaf-{name}"), Sample::Control(ControlFrame::Message(Message::Leaf(message))));
    }
    for (name, goodbye) in goodbyes() {
        add(&format!("goodbye-{name}"), Sample::Control(ControlFrame::Goodbye(goodbye)));
    }
    let data_hello = DataHello { dialled_by: BrokerId(0x1112131415161718), dial: 3 };
    add("data-hello", Sample::Data(DataFrame::Hello(data_hello)));
    for (name, destinations) in [("one", vec![7]), ("several", vec![0, 1, 0x90, 0x4000, 1 << 63, u64::MAX])] {
        let destinations = destinations.into_iter().map(BrokerId).collect();
        let frame = EventFrame { hop_limit: 0x1234, destinations, id: event_id(), event: event() };
        add(&format!("event-to-{name}"), Sample::Data(DataFrame::Event(frame)));
    }
    cases.extend(client_frames().into_iter().map(|(name, frame)| (name.into(), Sample::Client(frame))));
    cases.extend(server_frames().into_iter().map(|(name, frame)| (name.into(), Sample::Server(frame))));
    cases
}

fn refusal_codes() -> [(&'static str, RefusalCode); 7] {
    [
        ("version", RefusalCode::Version),
        ("not-allowed", RefusalCode::NotAllowed),
        ("oneself", RefusalCode::Oneself),
        ("shutting-down", RefusalCode::ShuttingDown),
        ("unreadable", RefusalCode::Unreadable),
        ("busy", RefusalCode::Busy),
        ("other", RefusalCode::Other(200)),
    ]
}

fn event_id() -> EventId {
    EventId { origin: BrokerId(0x0102030405060708), incarnation: 1_700_000_000_000, sequence: 42 }
}

fn event() -> Bytes {
    let event =
        Event::builder().attribute("kind", "flight").attribute("delay", Value::Int(61)).payload(b"pay".as_slice());
    event.build().unwrap().as_bytes().clone()
}

fn announced(bytes: &'static [u8]) -> AnnouncedFilter {
    AnnouncedFilter(Bytes::from_static(bytes))
}

fn version(sequence: u64) -> Version {
    Version { incarnation: 1_700_000_000_000, sequence }
}

fn messages() -> Vec<(&'static str, Message)> {
    let held = |origin| RecordVersions { origin: BrokerId(origin), links: version(9), scope: Version::default() };
    let link_state = LinkState {
        origin: BrokerId(0x0102030405060708),
        start_nonce: 250,
        version: version(251),
        starting: true,
        addresses: vec!["/ip4/127.0.0.1/tcp/4001".into()],
        links: vec![LinkEnd { neighbour: BrokerId(300), cost: 1, nonce: 70_000 }],
        ..link_state("12D3KooWpeer")
    };
    let scope =
        |scope| Message::Scope(ScopeRecord { origin: BrokerId(5), version: version(2), scope, seal: None }.into());
    let routed = |body| {
        let source = BrokerIncarnation { broker: BrokerId(5), incarnation: 6 };
        let destination = BrokerIncarnation { broker: BrokerId(7), incarnation: 8 };
        Message::Routed(ControlBatch(vec![Routed { source, destination, passed: 1, body, mac: None }]))
    };
    let data = |payload| routed(RoutedBody::Data { epoch: 1, sequence: 2, payload });
    let part = InterestPart {
        version: 3,
        whole: false,
        added: vec![announced(b"added"), announced(b"more")],
        removed: vec![announced(b"gone")],
        last: true,
        digest: Digest(0x0123456789abcdef0123456789abcdef),
    };
    vec![
        ("offer", Message::Offer { held: vec![held(5), held(u64::MAX)], last: true }),
        ("synced", Message::Synced),
        ("synced-ack", Message::SyncedAck),
        ("link-state", Message::LinkState(link_state.into())),
        ("scope-none", scope(Scope::Nobody)),
        ("scope-anything", scope(Scope::Anything)),
        ("scope-filters", scope(Scope::Filters(vec![announced(b"one"), announced(b"two")]))),
        ("routed-interest", data(Payload::Interest(Interest::new(4, part)))),
        ("routed-resync", data(Payload::Resync { version: 3 })),
        ("routed-ack", routed(RoutedBody::Ack { epoch: 1, received: 2 })),
        ("routed-restart", routed(RoutedBody::Restart { epoch: 1 })),
        ("routed-detach", data(Payload::Detach(detach()))),
    ]
}

/// Messages with dummy signatures and MACs.
fn signed() -> [(&'static str, Message); 4] {
    let sign = |_: &[u8]| [0x77; SIGNATURE];
    let peer_id: std::sync::Arc<str> = "12D3KooWpeer".into();
    let origin = BrokerId::of_peer(&peer_id);
    let links = LinkState {
        start_nonce: 250,
        version: version(251),

        invitation: Some(Bytes::from_static(b"invitation")),
        letter_key: Some([0x42; 32]),
        ..link_state(&peer_id)
    };
    let routed = |mac| {
        let source = BrokerIncarnation { broker: origin, incarnation: 6 };
        let destination = BrokerIncarnation { broker: BrokerId(7), incarnation: 8 };
        Routed { source, destination, passed: 1, body: RoutedBody::Ack { epoch: 1, received: 2 }, mac }
    };
    let scope = |scope| {
        let record = ScopeRecord { origin, version: version(2), scope, seal: None };
        Message::Scope(seal_scope(&record, &peer_id, sign).unwrap().into())
    };
    [
        ("letters", Message::Routed(ControlBatch(vec![routed(Some([0x66; 16])), routed(None)]))),
        ("link-state", Message::LinkState(seal_link_state(&links, sign).unwrap().into())),
        ("scope-anything", scope(Scope::Anything)),
        ("scope-filters", scope(Scope::Filters(vec![announced(b"one"), announced(b"two")]))),
    ]
}

fn detach() -> Detach {
    Detach { leaf: BrokerId(11), incarnation: 12, epoch: 13, path: vec![BrokerId(14), BrokerId(300)] }
}

fn leaf_messages() -> Vec<(&'static str, LeafMessage)> {
    let path = vec![BrokerId(14), BrokerId(300)];
    let part = InterestPart {
        version: 3,
        whole: true,
        added: vec![announced(b"added")],
        removed: Vec::new(),
        last: true,
        digest: Digest(5),
    };
    vec![
        ("attach", LeafMessage::Attach(Attach { epoch: 13, previous: path.clone(), table: 65_536 })),
        ("path", LeafMessage::Path(path)),
        ("interest", LeafMessage::Interest(Interest::new(4, part))),
        ("held", LeafMessage::Held { step: 3, brokers: 5, missing: vec![BrokerId(9)] }),
        ("scope", LeafMessage::Scope { version: 4, scope: Scope::Anything }),
        ("renew", LeafMessage::Renew { number: 7 }),
        ("lease", LeafMessage::Lease { number: 7, lasts_us: 2_000_000 }),
        ("revoke", LeafMessage::Revoke),
        ("detach", LeafMessage::Detach(detach())),
    ]
}

fn goodbyes() -> Vec<(&'static str, Goodbye)> {
    let clash = CloseReason::IdClash { id: BrokerId(1), held_by: "12D3a".into(), refused: "12D3b".into() };
    vec![
        ("shutting-down", Goodbye::ShuttingDown),
        ("violation", Goodbye::Closed(CloseReason::Violation("why".into()))),
        ("duplicate", Goodbye::Closed(CloseReason::Duplicate)),
        ("oneself", Goodbye::Closed(CloseReason::Oneself)),
        ("id-clash", Goodbye::Closed(clash)),
        ("old-incarnation", Goodbye::Closed(CloseReason::OldIncarnation)),
        ("no-path", Goodbye::Closed(CloseReason::NoPath)),
        ("cycle", Goodbye::Closed(CloseReason::Cycle)),
        ("moved", Goodbye::Closed(CloseReason::Moved)),
        ("full", Goodbye::Closed(CloseReason::Full { limit: 4_096 })),
        ("unreadable", Goodbye::Unreadable(ShortText::clip("why"))),
        ("silent", Goodbye::Silent),
        ("too-slow", Goodbye::TooSlow),
        ("other", Goodbye::Other(ShortText::clip("why"))),
    ]
}

fn client_frames() -> Vec<(&'static str, ClientFrame)> {
    let client_hello = |slow_subscriber| {
        let (versions, software) = (VersionRange { min: 1, max: 7 }, ShortText::clip("enroute 0.1.7"));
        ClientFrame::Hello(ClientHello { versions, slow_subscriber, software, invitation: None })
    };
    let request = |command| ClientFrame::Request { request: RequestId(300), command };
    let publish_as = |purpose| ClientFrame::PublishAs { request: RequestId(301), purpose, event: event() };
    let name = "late flights";
    let durably = |shared| request(Command::SubscribeDurably { name: name.into(), filter: Filter::always(), shared });
    let join = |sharing| request(Command::Join { name: name.into(), filter: Filter::always(), sharing });
    let (since, after, at) = (Duration::from_secs(7_200), vec![event_id()], event_id().into());
    let filter = Filter::parse("kind = 'flight' and delay >= 60 or kind = 'weather' and sky like 'fog%'").unwrap();
    vec![
        ("client-hello", client_hello(None)),
        ("client-hello-drop-oldest", client_hello(Some(SlowSubscriber::DropOldest))),
        ("client-hello-drop-newest", client_hello(Some(SlowSubscriber::DropNewest))),
        ("client-hello-disconnect", client_hello(Some(SlowSubscriber::Disconnect))),
        ("client-hello-push-back", client_hello(Some(SlowSubscriber::PushBack))),
        ("subscribe", request(Command::Subscribe { name: name.into(), filter })),
        ("unsubscribe", request(Command::Unsubscribe { name: name.into() })),
        ("advertise", request(Command::Advertise { name: name.into(), filter: Filter::always() })),
        ("unadvertise", request(Command::Unadvertise { name: name.into() })),
        ("publish", ClientFrame::Publish { request: RequestId(301), event: event() }),
        ("publish-reliably", publish_as(Purpose::Event(Mode::Reliable))),
        ("publish-durably", publish_as(Purpose::Event(Mode::Durable))),
        ("publish-numbered", publish_as(Purpose::Numbered(77))),
        ("ask", publish_as(Purpose::Request(0x0102030405060708))),
        ("answer", publish_as(Purpose::Answer(event_id()))),
        ("subscribe-durably", durably(None)),
        ("share-durably", durably(Some(ConsumerLimits { at_once: 1, within: Some(Duration::from_secs(30)) }))),
        ("join", join(MemberOptions { at_once: 1, by: Some("customer".into()) })),
        ("refuse", request(Command::Refuse { name: name.into(), at, reason: "out of paper".into() })),
        ("acknowledge", request(Command::Acknowledge { name: name.into(), upto: event_id().into() })),
        ("replay", request(Command::Replay { name: name.into(), filter: Filter::always(), since, after })),
        ("reload-access", request(Command::ReloadAccess)),
        ("find-durable", request(Command::FindDurable { name: name.into() })),
        ("forget", request(Command::Forget { name: name.into() })),
        ("publisher", request(Command::Publisher { name: name.into() })),
        ("status-request", ClientFrame::StatusRequest { request: RequestId(302) }),
        ("trace", ClientFrame::Trace { request: RequestId(303), event: event() }),
        ("credit", ClientFrame::Credit { deliveries: 256 }),
        ("client-keep-alive", ClientFrame::KeepAlive),
        ("client-goodbye", ClientFrame::Goodbye(Goodbye::ShuttingDown)),
    ]
}

fn server_frames() -> Vec<(&'static str, ServerFrame)> {
    let server_hello = ServerHello {
        version: 7,
        broker: BrokerId(0x0102030405060708),
        max_requests: 1024,
        limits: Limits::default()
            .lowered(Limit::Payload, 4096)
            .lowered(Limit::FilterText, 16 << 10)
            .lowered(Limit::Tokens, 1_000),
        software: ShortText::clip("enroute 0.1.7"),
    };
    let reply = |reply| ServerFrame::Reply { request: RequestId(300), reply };
    let refused = |refusal| reply(Reply::Refused(refusal));
    let receipt = Receipt { id: event_id(), destinations: 2, complete: true };
    let subscriptions = ["a".into(), "late flights".into()].into();
    let delivery = Delivery { id: event_id(), event: event(), subscriptions };
    let (at, age) = (event_id().into(), Duration::from_secs(60));
    let durable = ServerFrame::DurableDelivery { at, delivery: delivery.clone(), durable: true, age, tries: 2 };
    let denied = Refusal::NotPermitted(denial().into());
    let home = Home { peer_id: "12D3KooW".into(), addresses: vec!["/ip4/192.0.2.1/tcp/7440".into()] };
    let brokers = vec!["a".into(), "b".into()];
    vec![
        ("server-hello", ServerFrame::Hello(server_hello)),
        ("client-refused", ServerFrame::HelloRefused(HelloRefused::new(RefusalCode::Busy, "too many clients"))),
        ("reply-in-force", reply(Reply::InForce { brokers: 5 })),
        ("reply-partial", reply(Reply::Partial { missing: vec![BrokerId(1), BrokerId(u64::MAX)] })),
        ("reply-withdrawn", reply(Reply::Withdrawn)),
        ("reply-published", reply(Reply::Published(receipt))),
        ("receipts", ServerFrame::Receipts { first: RequestId(301), count: 3, receipt }),
        ("refused-not-advertised", refused(Refusal::NotAdvertised)),
        ("refused-unknown-name", refused(Refusal::UnknownName { name: "x".into() })),
        ("refused-limit", refused(Refusal::Limit { what: "clients".into(), limit: 65_536 })),
        ("refused-shutting-down", refused(Refusal::ShuttingDown)),
        ("refused-leaf", refused(Refusal::Leaf)),
        ("refused-nothing-stored", refused(Refusal::NothingStored)),
        ("refused-storage-failed", refused(Refusal::StorageFailed { reason: "no disk".into() })),
        ("refused-taken-over", refused(Refusal::TakenOver { name: "x".into() })),
        ("refused-reserved", refused(Refusal::Reserved)),
        ("refused-not-permitted", refused(denied.clone())),
        ("refused-wrong-rules", refused(Refusal::WrongRules { reason: "line 3".into() })),
        ("reply-reloaded", reply(Reply::Reloaded { rules: 3 })),
        ("narrowed", ServerFrame::Judged { name: "x".into(), left: Ok(Filter::always()), again: false }),
        ("ended", ServerFrame::Judged { name: "x".into(), left: Err(denied), again: true }),
        ("reply-stored", reply(Reply::Stored)),
        ("reply-no-home", reply(Reply::Home(None))),
        ("reply-home", reply(Reply::Home(Some(home)))),
        ("refused-several-homes", refused(Refusal::SeveralHomes { name: "x".into(), brokers })),
        ("reply-publisher", reply(Reply::Publisher { last: 77 })),
        ("status", ServerFrame::Status { request: RequestId(302), json: "{\"id\":\"1\"}".into() }),
        ("durable-delivery", durable),
        ("answered", ServerFrame::Answer { to: event_id(), event: event() }),
        ("answered-by-all", ServerFrame::Answer { to: event_id(), event: Bytes::new() }),
        ("taken-over", ServerFrame::TakenOver("late flights".into())),
        ("caught-up", ServerFrame::CaughtUp("late flights".into())),
        ("delivery", ServerFrame::Delivery(delivery)),
        ("server-goodbye", ServerFrame::Goodbye(Goodbye::TooSlow)),
        ("lost", ServerFrame::Lost { events: 300 }),
        ("gap", ServerFrame::Gap(Gap { after: EventId { sequence: 1, ..event_id() }, until: event_id() })),
        ("server-keep-alive", ServerFrame::KeepAlive),
    ]
}

fn denial() -> Denial {
    let denial = Denial::new("12D3KooW".into(), Some("sensors".into()), Right::Subscribe);
    denial.with_permitted(Filter::parse("a = 1").unwrap(), Some(Filter::parse("a = 1 AND b = 2").unwrap()))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn frames_have_the_recorded_bytes_and_are_read_from_them() {
    let mut text = String::from("# One frame a line, length and kind included. Rewritten by UPDATE_EXPECT=1.\n");
    for (name, sample) in cases() {
        writeln!(text, "{name} {}", hex(&sample.to_bytes())).unwrap();
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(FILE, &text).unwrap();
    }
    let recorded = std::fs::read_to_string(FILE).unwrap();
    for (now, before) in text.lines().zip(recorded.lines()) {
        assert_eq!(now, before);
    }
    assert_eq!(text.lines().count(), recorded.lines().count());
    for (line, (name, sample)) in recorded.lines().skip(1).zip(cases()) {
        let (_, bytes) = line.split_once(' ').unwrap();
        assert_eq!(Sample::from_bytes(sample.traffic(), &unhex(bytes)), Ok(sample), "{name}");
    }
}

#[test]
fn every_kind_is_recorded() {
    let recorded: BTreeSet<u8> = cases().iter().map(|(_, sample)| sample.to_bytes()[4]).collect();
    let all: BTreeSet<u8> = Kind::ALL.iter().map(|kind| *kind as u8).collect();
    assert_eq!(recorded, all);
    let places: BTreeSet<String> = cases().iter().map(|(_, sample)| sample.traffic().to_string()).collect();
    assert_eq!(places.len(), TRAFFIC.len());
}
