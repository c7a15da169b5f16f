//! Brokers and clients of other versions.

use crate::sample::Sample;
use bytes::{BufMut, Bytes, BytesMut};
use enroute_types::BrokerId;
use enroute_wire::{
    BROKER_VERSIONS, CLIENT_VERSIONS, ClientFrame, ClientHello, ControlFrame, DataFrame, Frame, Hello, HelloAck,
    HelloRefused, Kind, MAX_TEXT, RefusalCode, ServerFrame, ShortText, Traffic, VersionRange, WireError,
    explain_old_broker, refuse_old_client,
};

fn hello(versions: VersionRange) -> Hello {
    Hello { versions, keep_alive_ms: 0, ..crate::fixtures::hello() }
}

fn frame(kind: Kind, content: &[u8]) -> Frame {
    Frame { kind, content: Bytes::copy_from_slice(content) }
}

#[test]
fn the_highest_common_version_is_spoken() {
    let range = |min, max| VersionRange { min, max };
    assert_eq!(range(1, 3).highest_common(range(2, 5)), Ok(3));
    assert_eq!(range(2, 5).highest_common(range(1, 3)), Ok(3));
    assert_eq!(range(1, 9).highest_common(range(4, 4)), Ok(4));
    assert_eq!(range(1, 1).highest_common(range(1, 1)), Ok(1));
    let (ours, theirs) = (range(1, 2), range(3, 4));
    assert_eq!(ours.highest_common(theirs), Err(WireError::NoCommonVersion { ours, theirs }));
    assert_eq!(theirs.highest_common(ours), Err(WireError::NoCommonVersion { ours: theirs, theirs: ours }));
}

/// A future hello may contain anything after its range, so only the range may be decoded.
#[test]
fn a_hello_without_a_common_version_is_refused_by_its_range_alone() {
    let theirs = VersionRange { min: 70, max: 90 };
    let content = [70, 0, 90, 0, 0xff, 0xff];
    let broker = ControlFrame::decode(&frame(Kind::Hello, &content)).unwrap_err();
    assert_eq!(broker, WireError::NoCommonVersion { ours: BROKER_VERSIONS, theirs });
    let client = ClientFrame::decode(frame(Kind::ClientHello, &content)).unwrap_err();
    assert_eq!(client, WireError::NoCommonVersion { ours: CLIENT_VERSIONS, theirs });

    let refused = HelloRefused::from(&broker);
    assert_eq!(refused.code, RefusalCode::Version);
    let reason =
        "no common protocol version: this side speaks 70 to 90, the other 2 to 3; upgrade the older of the two";
    assert_eq!(refused.text.as_str(), reason);
    let sample = Sample::Control(ControlFrame::HelloRefused(refused));
    assert_eq!(Sample::from_bytes(Traffic::Control, &sample.to_bytes()), Ok(sample));
}

#[test]
fn other_errors_refuse_a_hello_as_unreadable() {
    let error = ControlFrame::decode(&frame(Kind::Hello, &[2, 0, 2, 0, 5])).unwrap_err();
    assert_eq!(error, WireError::Truncated { kind: Kind::Hello, what: "broker id" });
    let refused = HelloRefused::from(&error);
    assert_eq!(refused.code, RefusalCode::Unreadable);
    assert_eq!(refused.text.as_str(), "a hello frame that ends within its broker id");
}

#[test]
fn a_reversed_range_is_malformed() {
    let error = ControlFrame::decode(&frame(Kind::Hello, &[2, 0, 1, 0])).unwrap_err();
    assert!(matches!(error, WireError::Malformed { kind: Kind::Hello, .. }), "{error}");
}

#[test]
fn unknown_fields_at_the_end_of_a_hello_are_skipped() {
    let invitation = Some(Bytes::from_static(b"invitation"));
    let newer = Hello { invitation, ..hello(VersionRange { min: 1, max: 40 }) };
    let mut bytes = Sample::Control(ControlFrame::Hello(newer.clone())).to_bytes().split_off(5);
    bytes.extend_from_slice(b"and more");
    assert_eq!(ControlFrame::decode(&frame(Kind::Hello, &bytes)), Ok(ControlFrame::Hello(newer)));
}

#[test]
fn a_hello_without_a_role_is_that_of_a_core_broker() {
    let core = hello(BROKER_VERSIONS);
    let mut bytes = Sample::Control(ControlFrame::Hello(core.clone())).to_bytes().split_off(5);
    assert!(bytes.ends_with(&[0; 6]));
    for (length, what) in [(4, "what it wants to hear"), (1, "that it can do without the link")] {
        bytes.truncate(bytes.len() - length);
        let read = ControlFrame::decode(&frame(Kind::Hello, &bytes));
        assert_eq!(read, Ok(ControlFrame::Hello(core.clone())), "it does not say {what}");
    }
    bytes.truncate(bytes.len() - 1);
    assert_eq!(ControlFrame::decode(&frame(Kind::Hello, &bytes)), Ok(ControlFrame::Hello(core)));
    bytes.put_u8(3);
    let error = ControlFrame::decode(&frame(Kind::Hello, &bytes)).unwrap_err();
    assert_eq!(error, WireError::Malformed { kind: Kind::Hello, what: "unknown role 3".into() });
    bytes.truncate(bytes.len() - 1);
    bytes.extend_from_slice(&[0, 2]);
    let error = ControlFrame::decode(&frame(Kind::Hello, &bytes)).unwrap_err();
    assert_eq!(error, WireError::Malformed { kind: Kind::Hello, what: "2 is neither yes nor no".into() });
}

#[test]
fn an_answer_must_choose_the_highest_common_version() {
    let ack = HelloAck { version: 2, hello: hello(VersionRange { min: 1, max: 3 }) };
    let bytes = Sample::Control(ControlFrame::HelloAck(ack)).to_bytes();
    let error = Sample::from_bytes(Traffic::Control, &bytes).unwrap_err();
    assert_eq!(error.to_string(), "a malformed hello acknowledgement frame: version 2 was chosen instead of 3");
    let error = ServerFrame::decode(frame(Kind::ServerHello, &(CLIENT_VERSIONS.max + 1).to_le_bytes())).unwrap_err();
    assert!(matches!(error, WireError::NoCommonVersion { .. }), "{error}");
}

#[test]
fn a_broker_with_more_limits_than_are_known_is_understood() {
    let mut content = BytesMut::new();
    content.put_u16_le(CLIENT_VERSIONS.max);
    content.put_u64_le(77);
    content.put_u32_le(8);
    content.put_u8(200);
    for index in 0..200 {
        content.put_u64_le(index);
    }
    content.put_u16_le(0);
    let ServerFrame::Hello(hello) = ServerFrame::decode(frame(Kind::ServerHello, &content)).unwrap() else {
        panic!("not a hello")
    };
    assert_eq!(hello.broker, BrokerId(77));
    assert_eq!(hello.limits.maximum(enroute_filter::Limit::ALL[3]), 3);
}

#[test]
fn texts_of_hellos_are_bounded() {
    let mut content = Sample::Control(ControlFrame::Hello(hello(BROKER_VERSIONS))).to_bytes().split_off(5);
    content.truncate(44);
    content.put_u16_le(MAX_TEXT as u16 + 1);
    content.extend_from_slice(&[b'x'; MAX_TEXT + 1]);
    let expected = WireError::TextTooLong { kind: Kind::Hello, what: "software", found: MAX_TEXT + 1, limit: MAX_TEXT };
    assert_eq!(ControlFrame::decode(&frame(Kind::Hello, &content)), Err(expected));
}

#[test]
fn event_frames_of_other_versions_and_modes_are_refused() {
    let decode = |content: &[u8]| DataFrame::decode(frame(Kind::Event, content)).unwrap_err();
    assert_eq!(decode(&[2]), WireError::EventVersion { found: 2, known: 1 });
    assert_eq!(decode(&[1, 1]), WireError::EventMode { found: 1, known: 0 });
    assert!(matches!(decode(&[1, 0, 2]), WireError::Malformed { .. }));
}

/// Slots and extensions that a later version may write are skipped.
#[test]
fn slots_and_extensions_are_skipped() {
    let mut content = BytesMut::from(&[1, 0, 1, 9, 0, 2, 5, 0, 4, 0xac, 0x02, 3, b'e', b'x', b't'][..]);
    for number in 1..=3 {
        content.put_u64_le(number);
    }
    content.extend_from_slice(b"event");
    let DataFrame::Event(event) = DataFrame::decode(frame(Kind::Event, &content)).unwrap() else {
        panic!("not an event")
    };
    assert_eq!(event.hop_limit, 9);
    assert_eq!(event.destinations[..], [BrokerId(5), BrokerId(9)]);
    assert_eq!((event.id.origin, event.id.incarnation, event.id.sequence), (BrokerId(1), 2, 3));
    assert_eq!(event.event.as_ref(), b"event");
}

fn client_hello(max: u16, software: &str) -> Frame {
    let versions = VersionRange { min: 1, max };
    let hello = ClientHello { versions, slow_subscriber: None, software: ShortText::clip(software), invitation: None };
    let mut bytes = BytesMut::new();
    ClientFrame::Hello(hello).encode(&mut bytes).unwrap();
    frame(Kind::ClientHello, &bytes[5..])
}

#[test]
fn an_old_client_is_named_and_told_to_upgrade() {
    let refused = refuse_old_client(&client_hello(6, "enroute 0.1.5")).unwrap();
    let text = "the client (enroute 0.1.5) is too old: it speaks protocol version 6, and this broker needs version 7; \
                upgrade it to 0.1.7 or later";
    assert_eq!(refused, HelloRefused::new(RefusalCode::Version, text));
    assert_eq!(refuse_old_client(&client_hello(7, "enroute 0.1.7")), None);

    let refused = refuse_old_client(&client_hello(1, &"€\n".repeat(MAX_TEXT))).unwrap();
    let text = refused.text.as_str();
    assert!(text.ends_with("or later") && !text.contains('\n'), "{text}");
}

#[test]
fn only_the_refusal_of_an_old_broker_is_reworded() {
    let refusal = |range: &str| {
        let text =
            format!("no common protocol version: this side speaks 7, the other {range}; upgrade the older of the two");
        HelloRefused::new(RefusalCode::Version, text)
    };
    for (range, version) in [("1", 1), ("1 to 6", 6)] {
        let text = format!(
            "the broker is too old: it speaks protocol version {version}, and this client needs version 7; upgrade it \
             to 0.1.7 or later"
        );
        assert_eq!(explain_old_broker(refusal(range)), HelloRefused::new(RefusalCode::Version, text));
    }
    for other in [refusal("8 to 9"), HelloRefused::new(RefusalCode::Busy, "too many clients")] {
        assert_eq!(explain_old_broker(other.clone()), other);
    }
}
