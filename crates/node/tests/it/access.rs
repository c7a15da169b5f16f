//! Access rules for clients and leaf brokers.

use crate::raw::{RawPeer, client_hello, encode_client, next_frame};
use crate::support::{Rules, address, client, end_of, event, filter, message, start, take, within};
use enroute_client::{Builder, Client, ClientError, Keypair, Notice};
use enroute_node::{Denial, Mode, Node, Options, Refusal};
use enroute_types::{Command, Reply, RequestId};
use enroute_wire::{CLIENT_PROTOCOL, CLIENT_VERSIONS, ClientFrame, FrameReader, ServerFrame, Traffic};
use std::time::Duration;

fn rule(who: &str, rights: &str) -> String {
    format!("[[access.rule]]\nname = 'one'\nwho = ['{who}']\n{rights}\n")
}

async fn connect(node: &Node, keypair: &Keypair) -> Client {
    let builder = Builder::new(address(node)).keypair(keypair.clone()).reconnect(true);
    within("connect", builder.connect()).await.unwrap()
}

fn denial<T: std::fmt::Debug>(answer: Result<T, ClientError>) -> Denial {
    match answer {
        Err(ClientError::Refused(Refusal::NotPermitted(denial))) => *denial,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_rule_limits_its_client_and_unlisted_clients_are_refused() {
    let keypair = Keypair::generate_ed25519();
    let who = keypair.public().to_peer_id().to_string();
    let node = Rules::new(&rule(&who, "publish = 'n < 10'\nsubscribe = 'n > 0'")).node("access").await;
    let known = connect(&node, &keypair).await;
    within("subscribe", known.subscribe("some", filter("n > 5"))).await.unwrap();
    for mode in [Mode::BestEffort, Mode::Reliable, Mode::Durable] {
        within("publish", known.publish_as(mode, event(6))).await.unwrap();
        let refused = denial(within("publish", known.publish_as(mode, event(10))).await);
        assert_eq!((refused.rule.as_deref(), refused.may), (Some("one"), filter("n < 10")));
    }
    assert_eq!(take(&known, 3).await, [6, 6, 6]);
    let all = || filter("TRUE");
    let refusals = [
        denial(within("subscribe", known.subscribe("all", all())).await),
        denial(within("subscribe", known.consumer(all()).name("all")).await),
        denial(within("subscribe", known.consumer(all()).durable("all")).await),
        denial(within("join", known.consumer(all()).group("all")).await),
        denial(within("subscribe", known.consumer(all()).name("all").since(Duration::from_secs(60))).await),
    ];
    assert!(refusals.iter().all(|denial| denial.instead == Some(filter("n > 0"))), "{refusals:?}");
    denial(within("advertise", known.advertise("all", all())).await);
    denial(within("status", known.status()).await);
    assert!(within("forget", known.delete_durable("all")).await.unwrap_err().to_string().contains("does not own"));
    denial(within("reload", known.reload_access()).await);
    denial(within("ask", known.request_all(event(10))).await);

    let outsider = connect(&node, &Keypair::generate_ed25519()).await;
    let refused = denial(within("publish", outsider.publish(event(6))).await);
    assert_eq!(refused.rule, None);
    denial(within("subscribe", outsider.subscribe("some", filter("n > 5"))).await);
    denial(within("name", outsider.publisher("one")).await);
    let own = client(&node).await;
    let access = within("status", own.status()).await.unwrap().access;
    assert_eq!((access.rules, access.refused_publications, access.refused_subscriptions), (1, 7, 6));
}

#[tokio::test]
async fn a_narrowed_subscription_is_reported_and_enforced() {
    let node = Rules::new(&rule("user:ann", "subscribe = 'n > 0'\nnarrow = true")).node("narrow").await;
    let ann = within("connect", node.client_for(Some("ann"), Options::default())).await.unwrap();
    within("subscribe", ann.subscribe("some", filter("n < 10"))).await.unwrap();
    assert_eq!(ann.narrowed("some"), Some(filter("n > 0 AND n < 10")));
    within("subscribe", ann.subscribe("few", filter("n = 3"))).await.unwrap();
    assert_eq!(ann.narrowed("few"), None);
    let own = client(&node).await;
    for n in [0, 1, 10, 2] {
        within("publish", own.publish(event(n))).await.unwrap();
    }
    assert_eq!(take(&ann, 2).await, [1, 2]);
    let nobody = within("connect", node.client_for(None, Options::default())).await.unwrap();
    denial(within("subscribe", nobody.subscribe("some", filter("n = 1"))).await);
}

/// Each consumer of a shared durable subscription sets its filter for all of them.
#[tokio::test]
async fn a_shared_subscription_does_not_bypass_a_rule() {
    let node = Rules::new(&rule("user:ann", "subscribe = 'n > 0'\nowns = ['all']")).node("shared").await;
    let ann = within("connect", node.client_for(Some("ann"), Options::default())).await.unwrap();
    let mut hers = within("subscribe", ann.consumer(filter("n > 1")).durable("all").shared()).await.unwrap();
    let own = client(&node).await;
    within("publish", own.publish_as(Mode::Durable, event(2))).await.unwrap();
    within("an acknowledgement", message(&mut hers).await.ack()).await.unwrap();
    let mut all = within("subscribe", own.consumer(filter("TRUE")).durable("all").shared()).await.unwrap();
    for n in [-1, -2] {
        within("publish", own.publish_as(Mode::Durable, event(n))).await.unwrap();
    }
    // One of them was for her.
    let ended = end_of(&mut hers).await.to_string();
    assert!(ended.contains("access rule"), "{ended}");
    for _ in 0..2 {
        message(&mut all).await;
    }
}

#[tokio::test]
async fn a_leaf_brokers_rule_applies_to_its_clients() {
    let leaf_key = Keypair::generate_ed25519();
    let rights = "publish = 'n > 0'\nsubscribe = 'n < 10'";
    let parent = Rules::new(&rule(&leaf_key.public().to_peer_id().to_string(), rights)).node("parent").await;
    let leaf = start(Node::builder().leaf([address(&parent)]).keypair(leaf_key)).await;
    within("attached", leaf.joined(1)).await.unwrap();
    let (above, below) = (client(&parent).await, client(&leaf).await);
    within("subscribe", above.subscribe("all", filter("TRUE"))).await.unwrap();
    within("subscribe", below.subscribe("all", filter("TRUE"))).await.unwrap();
    for n in [-1, 12, 1] {
        within("publish", below.publish(event(n))).await.unwrap();
    }
    assert_eq!(take(&above, 2).await, [12, 1]);
    for n in [11, 2] {
        within("publish", above.publish(event(n))).await.unwrap();
    }
    assert_eq!(take(&below, 4).await, [-1, 12, 1, 2], "its own events, and what it may have");
    for n in [-1, 13, 3] {
        within("publish", below.publish_as(Mode::Reliable, event(n))).await.unwrap();
    }
    assert_eq!(take(&above, 4).await, [11, 2, 13, 3]);
}

#[tokio::test]
async fn a_reload_applies_to_existing_subscriptions() {
    let keypair = Keypair::generate_ed25519();
    let who = keypair.public().to_peer_id().to_string();
    let rules = Rules::new("");
    let node = rules.node("reload").await;
    let (known, own) = (connect(&node, &keypair).await, client(&node).await);
    for (name, wanted) in [("positive", "n > 0"), ("small", "n < 5")] {
        within("subscribe", known.subscribe(name, filter(wanted))).await.unwrap();
    }
    let mut stream = within("subscribe", known.consumer(filter("n = 2")).name("even")).await.unwrap();
    let mut durable = within("subscribe", known.consumer(filter("n < 5")).durable("kept")).await.unwrap();

    rules.set(&rule(&who, "subscribe = 'n > 0'\nowns = ['kept']\nlimits = { subscriptions = 1 }"));
    assert_eq!(node.reload_access().unwrap(), 1);
    let mut ended = Vec::new();
    while ended.len() < 2 {
        match within("a notice", known.next_notice()).await.unwrap() {
            Notice::Resubscribed { name, result } => {
                denial(result);
                ended.push(name.to_string());
            }
            other => panic!("{other:?}"),
        }
    }
    ended.sort();
    assert_eq!(ended, ["kept", "small"]);
    end_of(&mut durable).await;
    for n in [-1, 2, 3] {
        within("publish", own.publish(event(n))).await.unwrap();
    }
    assert_eq!(take(&known, 2).await, [2, 3], "the session goes on, with what is permitted");
    message(&mut stream).await;
    let refused = within("subscribe", known.subscribe("more", filter("n = 1"))).await.unwrap_err().to_string();
    assert!(refused.contains("'one'") && refused.contains("limit of 1"), "{refused}");

    rules.set(&rule(&who, "subscribe = 'n > 2'\nnarrow = true"));
    node.reload_access().unwrap();
    let mut judged = Vec::new();
    while judged.len() < 2 {
        match within("a notice", known.next_notice()).await.unwrap() {
            Notice::Resubscribed { name, result } => judged.push((name, result.is_ok())),
            other => panic!("{other:?}"),
        }
    }
    judged.sort();
    assert_eq!(judged, [("even".into(), false), ("positive".into(), true)]);
    assert_eq!(known.narrowed("positive"), Some(filter("n > 2")));
    end_of(&mut stream).await;
    rules.set(&rule(&who, "subscribe = 'TRUE'\nnarrow = true"));
    node.reload_access().unwrap();
    within("a notice", known.next_notice()).await.unwrap();
    assert_eq!(known.narrowed("positive"), None, "nothing is taken away any more");
    rules.set("[[access.rule]]");
    assert!(node.reload_access().is_err());
    denial(within("publish", known.publish(event(1))).await);
}

/// This library sends neither command, but the protocol has them.
#[tokio::test]
async fn the_rules_apply_to_the_short_forms_of_an_attachment_and_a_claim() {
    let node = Rules::new(&rule("*", "subscribe = 'n > 0'\nowns = ['a']")).node("short-forms").await;
    let commands = [
        Command::SubscribeDurably { name: "a".into(), filter: filter("n < 5"), shared: None },
        Command::Publisher { name: "a".into() },
    ];
    for command in commands {
        let frames = [client_hello(CLIENT_VERSIONS), ClientFrame::Request { request: RequestId(1), command }];
        let mut peer = RawPeer::connect(address(&node)).await;
        let mut stream = peer.open(CLIENT_PROTOCOL, &encode_client(&frames)).await;
        let mut reader = FrameReader::new(Traffic::ToClient);
        let reply = loop {
            let frame = ServerFrame::decode(next_frame(&mut stream, &mut reader).await).unwrap();
            if let ServerFrame::Reply { reply, .. } = frame {
                break reply;
            }
        };
        assert!(matches!(reply, Reply::Refused(Refusal::NotPermitted(_))), "{reply:?}");
    }
}
