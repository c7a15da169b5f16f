//! A signed record arrives unchanged, whichever broker forwards it.

use crate::fixtures::{link_state, part, reader_with};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_types::{
    AnnouncedFilter, BrokerId, BrokerIncarnation, Interest, LinkState, Message, Payload, Routed, RoutedBody, Scope,
    ScopeRecord, Version,
};
use enroute_wire::{
    Claim, ControlFrame, Kind, SIGNATURE, Traffic, WireError, encode_message, hash_of_part, mac_input, seal_link_state,
    seal_scope,
};
use std::collections::BTreeSet;
use std::sync::Arc;

const PEER: &str = "12D3KooWpeer";
const VERSION: Version = Version { incarnation: 1, sequence: 2 };

fn sign(_: &[u8]) -> [u8; SIGNATURE] {
    [7; SIGNATURE]
}

fn links() -> LinkState {
    let (addresses, invitation) = (vec!["/memory/1".into()], Some(Bytes::from_static(b"invitation")));
    LinkState { addresses, invitation, letter_key: Some([5; 32]), ..link_state(PEER) }
}

fn scope(scope: Scope) -> ScopeRecord {
    let record = ScopeRecord { origin: BrokerId::of_peer(PEER), version: VERSION, scope, seal: None };
    seal_scope(&record, &PEER.into(), sign).unwrap()
}

fn filters() -> Scope {
    Scope::Filters(vec![AnnouncedFilter(Bytes::from_static(b"one")), AnnouncedFilter(Bytes::from_static(b"two"))])
}

/// Returns the message as a neighbour decodes it.
fn forwarded(message: &Message) -> Result<Message, WireError> {
    let mut bytes = BytesMut::new();
    encode_message(message, &mut bytes)?;
    read(&bytes)
}

fn read(bytes: &[u8]) -> Result<Message, WireError> {
    let mut reader = reader_with(Traffic::Control, bytes);
    match ControlFrame::decode(&reader.next_frame()?.expect("a whole frame"))? {
        ControlFrame::Message(message) => Ok(message),
        other => panic!("{other:?}"),
    }
}

#[test]
fn unknown_signed_fields_are_forwarded() {
    let known = seal_link_state(&links(), sign).unwrap();
    let later: Bytes = [&known.seal.clone().unwrap()[..], b"something more"].concat().into();
    let record = Arc::new(LinkState { seal: Some(later.clone()), ..known.clone() });
    let Ok(Message::LinkState(read)) = forwarded(&Message::LinkState(record.clone())) else { panic!("a link state") };
    assert_eq!(read, record);
    let claim = Claim::of(&Message::LinkState(read)).unwrap();
    assert!(claim.signed.ends_with(b"something more") && *claim.peer_id == *PEER && claim.signature == sign(&[])[..]);
}

#[test]
fn a_placement_travels_in_the_signed_part_of_a_link_state() {
    let placement = enroute_types::Placement { region: Some("eu-west".into()), has_fixed_links: true };
    let sealed = Message::LinkState(enroute_wire::seal_placed_link_state(&links(), &placement, sign).unwrap().into());
    let Ok(Message::LinkState(arrived)) = forwarded(&sealed) else { panic!("a link state") };
    assert_eq!((enroute_wire::placement_of(&arrived), &arrived.letter_key), (Some(placement), &links().letter_key));
    assert_eq!(enroute_wire::placement_of(&seal_link_state(&links(), sign).unwrap()), None);
}

#[test]
fn a_scope_keeps_its_signature_without_its_filters() {
    let whole = scope(filters());
    let cut = ScopeRecord { scope: Scope::Anything, ..whole.clone() };
    let [whole, cut] = [whole, cut].map(|record| Message::Scope(record.into()));
    assert_eq!(forwarded(&cut).as_ref(), Ok(&cut));
    assert_eq!(Claim::of(&cut), Claim::of(&whole));
}

#[test]
fn filters_cannot_be_added_to_a_signed_scope() {
    let other = Scope::Filters(vec![AnnouncedFilter(Bytes::from_static(b"other"))]);
    for honest in [filters(), Scope::Nobody, Scope::Anything] {
        let forged = ScopeRecord { scope: other.clone(), ..scope(honest) };
        let error = forwarded(&Message::Scope(forged.into())).unwrap_err();
        assert!(matches!(&error, WireError::Malformed { kind: Kind::Signed, .. }), "{error}");
    }
}

#[test]
fn a_truncated_seal_is_refused() {
    let mut bytes = BytesMut::new();
    encode_message(&Message::Scope(scope(filters()).into()), &mut bytes).unwrap();
    for length in 6..bytes.len() {
        let mut cut = BytesMut::new();
        cut.put_u32_le(length as u32 - 4);
        cut.put_slice(&bytes[4..length]);
        assert!(read(&cut).is_err() || matches!(read(&cut), Ok(Message::Scope(it)) if it.scope == Scope::Anything));
    }
}

fn routed(body: RoutedBody) -> Routed {
    let incarnation = |broker| BrokerIncarnation { broker: BrokerId(broker), incarnation: 1 };
    Routed { source: incarnation(1), destination: incarnation(2), passed: 0, body, mac: None }
}

/// A MAC must cover every field of a message except its hop count.
#[test]
fn the_mac_input_covers_every_field() {
    let interest = |scope_version, version| {
        let payload = Payload::Interest(Interest { scope_version, part: part(0, 0, version) });
        routed(RoutedBody::Data { epoch: 1, sequence: 1, payload })
    };
    let base = routed(RoutedBody::Ack { epoch: 1, received: 1 });
    let later = |incarnation: BrokerIncarnation| BrokerIncarnation { incarnation: 2, ..incarnation };
    let others = [
        routed(RoutedBody::Ack { epoch: 2, received: 1 }),
        routed(RoutedBody::Ack { epoch: 1, received: 2 }),
        routed(RoutedBody::Restart { epoch: 1 }),
        interest(1, 1),
        interest(1, 2),
        interest(2, 1),
        Routed { source: later(base.source), ..base.clone() },
        Routed { destination: later(base.destination), ..base.clone() },
        Routed { source: base.destination, destination: base.source, ..base.clone() },
    ];
    let input = |routed: &Routed| mac_input(routed, |part| hash_of_part(part));
    let all: BTreeSet<Vec<u8>> = others.iter().chain([&base]).map(input).collect();
    assert_eq!(all.len(), others.len() + 1);
    assert_eq!(input(&Routed { passed: 7, mac: Some([1; 16]), ..base.clone() }), input(&base));
}
