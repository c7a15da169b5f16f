//! Records and messages forged in another broker's name are refused and counted, and have no effect.

use crate::raw::{RawPeer, goodbyes, link_in, send_messages};
use crate::support::{
    address, assert_delivers, can_reach, client, event, fast_forward, filter, linked, linked_to, listening, loopback,
    now, plain, refusal_of, start, take, unresponsive, until, within,
};
use enroute_client::{Builder, ClientError};
use enroute_node::{Invitation, Invited, Multiaddr, Node, Refusal, Settings};
use enroute_types::{
    BrokerId, BrokerIncarnation, CloseReason, ControlBatch, Digest, Interest, InterestPart, LinkEnd, LinkState,
    Message, Payload, Routed, RoutedBody, Scope, ScopeRecord, Version,
};
use enroute_wire::{BROKER_VERSIONS, Goodbye, seal_link_state, seal_scope};
use libp2p::identity::Keypair;
use std::sync::Arc;
use std::time::Duration;

/// A forger never synchronizes its link, and subscriptions wait for it until that link times out.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// The records of a later incarnation of a broker, without links or publishers.
fn later_incarnation(peer_id: &str, incarnation: u64) -> (LinkState, ScopeRecord) {
    let (origin, version) = (BrokerId::of_peer(peer_id), Version { incarnation: incarnation + 1, sequence: 1 });
    let links = LinkState {
        origin,
        peer_id: peer_id.into(),
        start_nonce: 1,
        version,
        starting: false,
        addresses: vec![],
        links: vec![],
        invitation: None,
        letter_key: None,
        seal: None,
    };
    (links, ScopeRecord { origin, version, scope: Scope::Nobody, seal: None })
}

#[tokio::test]
async fn a_neighbour_that_forwards_forged_records_is_disconnected() {
    let node = listening().await;
    let victim = linked_to(&node).await;
    linked(&node, &[&victim]).await;
    let status = victim.status().await.expect("it runs");
    let (links, scope) = later_incarnation(&status.broker.peer_id, status.broker.incarnation);
    let key = Keypair::generate_ed25519();
    let sign = |words: &[u8]| key.sign(words).unwrap().try_into().unwrap();
    let peer_id: Arc<str> = status.broker.peer_id.as_str().into();
    let forgeries = [
        Message::LinkState(seal_link_state(&links, sign).unwrap().into()),
        Message::Scope(seal_scope(&scope, &peer_id, sign).unwrap().into()),
    ];
    for forgery in forgeries {
        let mut forger = RawPeer::connect(address(&node)).await;
        let (mut control, _data) = link_in(&mut forger, BROKER_VERSIONS).await;
        send_messages(&mut control, [forgery]).await;
        assert!(matches!(goodbyes(&mut control).await.last(), Some(Goodbye::Closed(CloseReason::Violation(_)))));
        assert!(refusal_of(&node, forger.id).await.refused_records > 0);
    }
    linked(&node, &[&victim]).await;
    assert_eq!(victim.status().await.expect("it runs").broker.incarnation, status.broker.incarnation);
    assert_delivers(&client(&node).await, &client(&victim).await, 1).await;
}

#[tokio::test]
async fn unsigned_records_are_ignored() {
    let node = listening().await;
    let victim = linked_to(&node).await;
    linked(&node, &[&victim]).await;
    let mut forger = RawPeer::connect(address(&node)).await;
    let (mut control, _data) = link_in(&mut forger, BROKER_VERSIONS).await;
    for named in [&node, &victim] {
        let status = named.status().await.expect("it runs");
        let (links, scope) = later_incarnation(&status.broker.peer_id, status.broker.incarnation);
        send_messages(&mut control, [Message::LinkState(links.into()), Message::Scope(scope.into())]).await;
    }
    let status = until(&node, "all lies", |status| status.refused_records == 4).await;
    assert!(status.refused.iter().any(|refused| refused.peer_id == forger.id.to_string()), "{:?}", status.refused);
    assert_eq!((status.broker.brokers.len(), status.broker.unsigned), (2, 0));
    fast_forward(&node, HEARTBEAT_TIMEOUT).await;
    linked(&victim, &[&node]).await;
    assert_delivers(&client(&node).await, &client(&victim).await, 1).await;
}

#[tokio::test]
async fn a_forged_message_cannot_withdraw_an_interest() {
    for mac in [Some([7; 16]), None] {
        let node = listening().await;
        let victim = linked_to(&node).await;
        linked(&node, &[&victim]).await;
        let [publisher, subscriber] = [client(&node).await, client(&victim).await];
        assert_delivers(&publisher, &subscriber, 1).await;
        let mut lives = Vec::new();
        for node in [&victim, &node] {
            let status = node.status().await.expect("it runs");
            lives.push(BrokerIncarnation { broker: node.id(), incarnation: status.broker.incarnation });
        }
        // An interest answers a scope, and scopes are numbered from 1.
        let nothing = |number| {
            let (version, digest) = (1 << 40, Digest::default());
            let part = InterestPart { version, whole: true, added: vec![], removed: vec![], last: true, digest };
            let payload = Payload::Interest(Interest::new(number, part));
            let body = RoutedBody::Data { epoch: 1 << 40, sequence: number, payload };
            Routed { source: lives[0], destination: lives[1], passed: 0, body, mac }
        };
        let forgeries = Message::Routed(ControlBatch((1..=3).map(nothing).collect()));
        let mut forger = RawPeer::connect(address(&node)).await;
        let (mut control, _data) = link_in(&mut forger, BROKER_VERSIONS).await;
        send_messages(&mut control, [forgeries]).await;
        until(&node, "all lies", |status| status.refused_records == 3).await;
        let receipt = within("publish", publisher.publish(event(1))).await.expect("published");
        assert_eq!(receipt.destinations, 1);
        assert_eq!(take(&subscriber, 1).await, [1]);
    }
}

/// The link states of invented brokers, each linked to all others and signed with its own key.
fn invented(count: usize, address: &Multiaddr) -> Vec<Message> {
    let keys: Vec<Keypair> = (0..count).map(|_| Keypair::generate_ed25519()).collect();
    let names: Vec<String> = keys.iter().map(|key| key.public().to_peer_id().to_string()).collect();
    let mut ids: Vec<BrokerId> = names.iter().map(|name| BrokerId::of_peer(name)).collect();
    ids.sort_unstable();
    let record = |(key, name): (&Keypair, &String)| {
        let (mut record, _) = later_incarnation(name, 0);
        let others = ids.iter().filter(|id| **id != record.origin);
        record.links = others.map(|&neighbour| LinkEnd { neighbour, cost: 1, nonce: 1 }).collect();
        record.addresses = vec![address.to_string()];
        let sealed = seal_link_state(&record, |words| key.sign(words).unwrap().try_into().unwrap());
        Message::LinkState(sealed.unwrap().into())
    };
    keys.iter().zip(&names).map(record).collect()
}

#[tokio::test]
async fn invented_members_are_kept_out_or_of_no_consequence() {
    for closed in [true, false] {
        let (friend, forger) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
        let friend_id = friend.public().to_peer_id().to_string();
        let builder = Node::builder().listen(loopback());
        let listed = [&friend, &forger].map(|key| key.public().to_peer_id()).into_iter().filter(|_| closed);
        let node = start(listed.fold(builder, |builder, peer| builder.allow(peer))).await;
        let friend = start(plain().keypair(friend).peer(address(&node))).await;
        linked(&node, &[&friend]).await;
        let mut forger = RawPeer::connect_as(forger, address(&node)).await;
        let (mut control, _data) = link_in(&mut forger, BROKER_VERSIONS).await;
        let (_listener, nowhere) = unresponsive();
        send_messages(&mut control, invented(20, &nowhere)).await;
        let status = until(&node, "all lies", |status| match closed {
            true => status.refused_records == 20,
            false => status.broker.brokers.len() == 22,
        });
        // In an open network they become known, but only real neighbours enter the address book.
        let members = status.await.members;
        assert!(members.iter().all(|member| member.peer_id == friend_id), "{members:?}");
        fast_forward(&node, HEARTBEAT_TIMEOUT).await;
        assert_delivers(&client(&node).await, &client(&friend).await, 1).await;
    }
}

#[tokio::test]
async fn a_record_without_a_valid_peer_id_is_refused() {
    let node = listening().await;
    let mut forger = RawPeer::connect(address(&node)).await;
    let (mut control, _data) = link_in(&mut forger, BROKER_VERSIONS).await;
    let (links, _) = later_incarnation("any text that has the wanted hash", 1);
    send_messages(&mut control, [Message::LinkState(links.into())]).await;
    let status = until(&node, "the refusal", |status| status.refused_records == 1).await;
    assert_eq!(status.broker.brokers.len(), 1);
}

#[tokio::test]
async fn admission_is_not_transitive() {
    let [closed_key, middle_key] = [0; 2].map(|_| Keypair::generate_ed25519());
    let middle = start(plain().keypair(middle_key.clone())).await;
    let guest = linked_to(&middle).await;
    linked(&middle, &[&guest]).await;
    let closed = Node::builder().keypair(closed_key).allow(middle_key.public().to_peer_id()).mesh(false);
    let closed = start(closed.peer(address(&middle))).await;
    can_reach(&closed, &[&middle]).await;
    let status = refusal_of(&closed, guest.peer_id()).await;
    assert_eq!(status.broker.brokers.len(), 2, "{:?}", status.broker.brokers);
    // No operation waits for the guest, and no event goes to it.
    let [publisher, member, outsider] = [client(&closed).await, client(&middle).await, client(&guest).await];
    within("subscribe", outsider.subscribe("all", "n > 0".parse().unwrap())).await.expect("subscribed");
    assert_delivers(&publisher, &member, 1).await;
    let receipt = within("publish", publisher.publish(event(1))).await.expect("published");
    assert!(receipt.complete && receipt.destinations == 1, "{receipt:?}");
}

/// Starts a member of a closed network. `bound` holds the publish and subscribe filters of its invitation.
async fn member(network: &Keypair, peer: Option<&Node>, role: Invited, bound: Option<[&str; 2]>) -> Node {
    let keypair = Keypair::generate_ed25519();
    let mut invitation = Invitation::new(network, keypair.public().to_peer_id(), role, now(), 1);
    let filters = bound.map(|filters| filters.map(filter));
    (invitation.publish, invitation.subscribe) = filters.map(|[publish, subscribe]| (publish, subscribe)).unzip();
    let mut settings = Settings::default();
    settings.invitation = Some(invitation.sign(network).expect("a key can sign"));
    let builder = Node::builder().settings(settings).keypair(keypair).listen(loopback()).mesh(false);
    let builder = match (peer.map(address), role) {
        (Some(peer), Invited::Leaf) => builder.leaf([peer]),
        (Some(peer), _) => builder.peer(peer),
        (None, _) => builder,
    };
    start(builder).await
}

#[tokio::test]
async fn other_brokers_enforce_the_filters_of_an_invitation() {
    for role in [Invited::Core, Invited::Leaf] {
        let network = Keypair::generate_ed25519();
        let middle = member(&network, None, Invited::Core, None).await;
        let far = member(&network, Some(&middle), Invited::Core, None).await;
        linked(&middle, &[&far]).await;
        let bound = Some(["n < 10", "n >= 10 AND n < 20"]);
        let forger = member(&network, Some(&middle), role, bound).await;
        match role {
            Invited::Leaf => _ = until(&middle, "the leaf", |status| status.broker.leaves.len() == 1).await,
            _ => can_reach(&far, &[&middle, &forger]).await,
        }
        // No rule applies to an in-process client, so this one behaves like a compromised broker.
        let [near, away, lying] = [client(&middle).await, client(&far).await, client(&forger).await];
        for client in [&near, &away, &lying] {
            within("subscribe", client.subscribe("all", filter("n > 0"))).await.expect("subscribed");
        }
        for n in [5, 25, 15, 16] {
            within("publish", away.publish(event(n))).await.expect("published");
        }
        assert_eq!((take(&near, 4).await, take(&away, 4).await), (vec![5, 25, 15, 16], vec![5, 25, 15, 16]));
        assert_eq!(take(&lying, 2).await, [15, 16], "{role:?}");
        for n in [25, 15, 5] {
            within("publish", lying.publish(event(n))).await.expect("published");
        }
        assert_eq!((take(&near, 1).await, take(&away, 1).await), (vec![5], vec![5]), "{role:?}");
        let status = middle.status().await.expect("it runs");
        assert_eq!(status.broker.counters.not_permitted + status.access.refused_publications, 2, "{role:?}");

        // An honest broker refuses its other clients immediately.
        let honest = within("connect", Builder::new(address(&forger)).connect()).await.expect("connected");
        let refused = within("publish", honest.publish(event(25))).await.expect_err("it may not");
        let Err(unheard) = within("subscribe", honest.subscribe("all", filter("TRUE"))).await else { panic!("it may") };
        for (error, may) in [(refused, "n < 10"), (unheard, "n >= 10 AND n < 20")] {
            let ClientError::Refused(Refusal::NotPermitted(denial)) = error else { panic!("{error}") };
            assert_eq!((denial.rule.as_deref(), denial.may), (Some("invitation"), filter(may)));
        }
    }
}
