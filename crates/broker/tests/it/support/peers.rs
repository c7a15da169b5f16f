//! Fake peers. They exist only as the inputs that a test gives to a real broker, and never respond by themselves.

use super::{World, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;
use std::sync::Arc;

pub(crate) const LINK: LinkId = LinkId(500);
/// The random part of a fake peer's start nonce. No real broker of a test has it.
const FAKE_START: u16 = 30_000;

/// The handshake data of a fake peer in its first incarnation.
pub(crate) fn neighbour(name: &str, role: Role) -> Neighbour {
    Neighbour {
        broker: BrokerId::of_peer(name),
        role,
        peer_id: name.into(),
        incarnation: 1,
        start_nonce: start_nonce(FAKE_START),
        dialled_by: BrokerId::of_peer(name),
        dial: 1,
        cost: 1,
        told_incarnation: 1,
    }
}

pub(crate) fn send(world: &mut World, broker: BrokerId, message: LeafMessage) -> String {
    send_on(world, broker, LINK, message)
}

pub(crate) fn attach(epoch: u64) -> LeafMessage {
    LeafMessage::Attach(Attach { epoch, previous: Vec::new(), table: 100 })
}

/// A world that can name the fake peers in transcripts.
fn world_of_names() -> World {
    let mut world = World::new();
    for name in ["parent", "leaf", "below", "second", "far"] {
        world.names.insert(BrokerId::of_peer(name), name.to_owned());
    }
    world
}

/// A core broker with a fake leaf below it.
pub(crate) fn core_with_fake_leaf() -> (World, BrokerId) {
    let mut world = world_of_names();
    let core = world.start("core");
    link_fake(&mut world, core, LINK, "leaf", Role::Leaf);
    assert!(send(&mut world, core, attach(1)).contains("path to the core [core]"));
    (world, core)
}

/// A leaf broker with a fake parent above it.
pub(crate) fn leaf_with_fake_parent() -> (World, BrokerId) {
    let mut world = world_of_names();
    let leaf = world.start_leaf("leaf");
    link_fake(&mut world, leaf, LINK, "parent", Role::Parent);
    let path = LeafMessage::Path(vec![BrokerId::of_peer("parent")]);
    assert!(send(&mut world, leaf, path).contains("whole interest 1"));
    (world, leaf)
}

fn announced(text: &str) -> AnnouncedFilter {
    AnnouncedFilter::of(&parse(text).conjunctions()[0])
}

/// A full sync in one step, with a correct digest.
pub(crate) fn full_interest(version: u64, scope_version: u64, filters: &[&str]) -> Interest {
    let added: Vec<AnnouncedFilter> = filters.iter().map(|text| announced(text)).collect();
    let digest = added.iter().fold(Digest::default(), Digest::with);
    let part = InterestPart { version, whole: true, added, removed: Vec::new(), last: true, digest };
    Interest::new(scope_version, part)
}

/// Applies a change to an interest without correcting its digest.
pub(crate) fn modified(mut interest: Interest, change: impl FnOnce(&mut InterestPart)) -> Interest {
    change(Arc::make_mut(&mut interest.part));
    interest
}

pub(crate) fn frame(origin: &str, to: &str, event: &Event) -> EventFrame {
    let id = EventId { origin: BrokerId::of_peer(origin), incarnation: 1, sequence: 1 };
    EventFrame {
        hop_limit: 1,
        destinations: [BrokerId::of_peer(to)].into_iter().collect(),
        id,
        event: event.as_bytes().clone(),
    }
}

pub(crate) fn message(message: LeafMessage) -> Input {
    Input::Message { link: LINK, message: Message::Leaf(message) }
}

pub(crate) fn arrival(frame: EventFrame) -> Input {
    Input::Event { link: LINK, frame }
}

/// Delivers a fake peer's message on a link, and returns the broker's outputs.
pub(crate) fn send_on(world: &mut World, broker: BrokerId, link: LinkId, message: LeafMessage) -> String {
    world.outputs_of(broker, Input::Message { link, message: Message::Leaf(message) })
}

pub(crate) fn held(step: u64) -> LeafMessage {
    LeafMessage::Held { step, brokers: 0, missing: Vec::new() }
}

pub(crate) fn data(source: BrokerId, destination: BrokerId, epoch: u64, sequence: u64, payload: Payload) -> Routed {
    let life = |broker| BrokerIncarnation { broker, incarnation: 1 };
    let body = RoutedBody::Data { epoch, sequence, payload };
    Routed { source: life(source), destination: life(destination), passed: 0, body, mac: None }
}

/// The first link state of a broker without links.
pub(crate) fn link_state(name: &str) -> LinkState {
    LinkState {
        origin: BrokerId::of_peer(name),
        peer_id: name.into(),
        start_nonce: start_nonce(FAKE_START),
        version: Version { incarnation: 1, sequence: 1 },
        starting: false,
        addresses: vec![],
        links: vec![],
        invitation: None,
        letter_key: None,
        seal: None,
    }
}

/// Brings up a link from a fake peer.
pub(crate) fn link_fake(world: &mut World, to: BrokerId, link: LinkId, name: &str, role: Role) {
    world.input(to, Input::LinkUp { link, neighbour: neighbour(name, role) });
}

/// Links a fake core broker and completes the link's sync. The fake's link state is still missing.
pub(crate) fn link_mute(world: &mut World, to: BrokerId) -> (BrokerId, LinkId) {
    let mute = BrokerId::of_peer("mute");
    world.names.insert(mute, "mute".into());
    link_fake(world, to, LINK, "mute", Role::Core);
    for message in [Message::Offer { held: vec![], last: true }, Message::Synced, Message::SyncedAck] {
        world.input(to, Input::Message { link: LINK, message });
    }
    assert!(world.status(to).links.iter().all(|link| link.in_sync));
    (mute, LINK)
}

/// The link state of the fake core broker, which lists its link.
pub(crate) fn mute_link_state(world: &World, mute: BrokerId, to: BrokerId) -> Message {
    let nonce = world.brokers[&to].link_nonce(mute).expect("a link");
    let links = vec![LinkEnd { neighbour: to, cost: 1, nonce }];
    Message::LinkState(Arc::new(LinkState { links, ..link_state("mute") }))
}

/// As [`link_mute`], followed by the link state that makes the fake broker reachable.
pub(crate) fn join_mute(world: &mut World, to: BrokerId) -> (BrokerId, LinkId) {
    let (mute, link) = link_mute(world, to);
    let message = mute_link_state(world, mute, to);
    world.input(to, Input::Message { link, message });
    (mute, link)
}
